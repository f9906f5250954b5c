# promtool test rules saturn_days_test.yaml
#
# Tests that span a day or more. Evaluating all rules every minute for that long would be slow.
rule_files: [saturn.yaml]
evaluation_interval: 10m

tests:
  - name: SaturnDiskFillsUp fires when free space shrinks steadily
    interval: 10m
    input_series:
      - {series: 'saturn_storage_disk_free_bytes{job="s", instance="a"}', values: '100000000000-200000000x300'}
      - {series: 'saturn_storage_disk_free_bytes{job="s", instance="b"}', values: '100000000000x300'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40h
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDiskFillsUp", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnRetentionWaits ignores short delays
    interval: 4m
    input_series:
      - {series: 'saturn_storage_retention_waiting_segments{job="s", instance="a"}', values: '3x400'}
      - {series: 'saturn_storage_retention_waiting_segments{job="s", instance="b"}', values: '3x60 0x10 3x330'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 23h, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 26h
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnRetentionWaits", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnVersionsDiffer ignores a one-hour upgrade
    interval: 1m
    input_series:
      - {series: 'saturn_build_info{job="s", instance="a", version="1"}', values: '1x1500'}
      - {series: 'saturn_build_info{job="s", instance="b", version="2"}', values: '1x1500'}
      - {series: 'saturn_build_info{job="good", instance="a", version="1"}', values: '1x60 stale'}
      - {series: 'saturn_build_info{job="good", instance="a", version="2"}', values: '_x60 1x1440'}
      - {series: 'saturn_build_info{job="good", instance="b", version="2"}', values: '1x1500'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 23h, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1441m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnVersionsDiffer", alertstate="firing", severity="ticket", job="s"}', value: 1}

  - name: archive alerts fire for lost objects and an unfinished restore
    interval: 10m
    input_series:
      - {series: 'saturn_archive_lost_objects{job="s", instance="a"}', values: '0x72 1x10'}
      - {series: 'saturn_archive_restoring{job="s", instance="a"}', values: '1x30 0x52'}
      - {series: 'saturn_archive_restoring{job="s", instance="b"}', values: '1x82'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 11h, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 13h
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnArchiveLostObjects", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnRestoreUnfinished", alertstate="firing", severity="ticket", job="s", instance="b"}', value: 1}

  - name: forecasts fire for ten days left, but not for a hundred
    interval: 10m
    input_series:
      - {series: 'saturn_storage_disk_free_bytes{job="s", instance="a"}', values: '2000-1x500'}
      - {series: 'saturn_storage_disk_free_bytes{job="s", instance="b"}', values: '15000-1x500'}
      - {series: 'saturn_storage_series_max{job="s", instance="a"}', values: '2000x500'}
      - {series: 'saturn_storage_series{job="s", instance="a"}', values: '0+1x500'}
      - {series: 'saturn_storage_series_max{job="s", instance="b"}', values: '+Inf+0x500'}
      - {series: 'saturn_storage_series{job="s", instance="b"}', values: '0+100x500'}
      - {series: 'saturn_tenant_limit_usage_ratio{job="s", instance="a", tenant="t", limit="series_max"}', values: '0+0.0005x250'}
      - {series: 'saturn_tenant_limit_usage_ratio{job="s", instance="b", tenant="t", limit="series_max"}', values: '_x250 0.125+0.0005x250'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3d, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 80h
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDiskForecast", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnSeriesForecast", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnTenantLimitForecast", alertstate="firing", severity="ticket", job="s", tenant="t", limit="series_max"}', value: 1}

  - name: SaturnCellsMissing fires for a cluster that was not converted
    interval: 5m
    input_series:
      - {series: 'saturn_ring_cells{job="s", instance="a"}', values: '1x300'}
      - {series: 'saturn_ring_possible_cells{job="s", instance="a"}', values: '4x300'}
      - {series: 'saturn_ring_cells{job="good", instance="a"}', values: '4x300'}
      - {series: 'saturn_ring_possible_cells{job="good", instance="a"}', values: '4x300'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 23h, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 24h10m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnCellsMissing", alertstate="firing", severity="ticket", job="s"}', value: 1}
