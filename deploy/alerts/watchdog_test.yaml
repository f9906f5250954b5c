# promtool test rules watchdog_test.yaml
rule_files: [watchdog.yaml]
evaluation_interval: 1m

tests:
  - name: Watchdog always fires, even without metrics
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 0m
        exp_samples:
          - {labels: 'ALERTS{alertname="Watchdog", alertstate="firing", severity="none"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1d
        exp_samples:
          - {labels: 'ALERTS{alertname="Watchdog", alertstate="firing", severity="none"}', value: 1}
