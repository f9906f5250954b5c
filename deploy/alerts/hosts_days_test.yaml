# promtool test rules hosts_days_test.yaml
#
# Tests that span a day or more. Evaluating all rules every minute for that long would be slow.
rule_files: [hosts.yaml]
evaluation_interval: 10m

tests:
  - name: HostDown ignores other jobs and reboots
    interval: 1m
    input_series:
      - {series: 'up{job="node", instance="a"}', values: '1x10 0x1600'}
      - {series: 'up{job="node", instance="b"}', values: '1x10 0x3 1x1600'}
      - {series: 'up{job="alone", instance="c"}', values: '1x10 0x1600'}
      - {series: 'up{job="other", instance="a"}', values: '0x1600'}
      - {series: 'node_exporter_build_info{job="node", instance="a", version="1"}', values: '1x10 stale'}
      - {series: 'node_exporter_build_info{job="node", instance="b", version="1"}', values: '1x1600'}
      - {series: 'node_exporter_build_info{job="alone", instance="c", version="1"}', values: '1x10 stale'}
    promql_expr_test:
      # It still fires on the next day.
      - expr: ALERTS{alertstate="firing"}
        eval_time: 25h
        exp_samples:
          - {labels: 'ALERTS{alertname="HostDown", alertstate="firing", severity="page", job="alone", instance="c"}', value: 1}
          - {labels: 'ALERTS{alertname="HostDown", alertstate="firing", severity="page", job="node", instance="a"}', value: 1}

  - name: HostDiskReadOnly ignores file systems that were always read-only
    interval: 1m
    input_series:
      - {series: 'node_filesystem_readonly{instance="a", mountpoint="/", device_error=""}', values: '0x60 _x1600'}
      - {series: 'node_filesystem_readonly{instance="a", mountpoint="/", device_error="broken"}', values: '_x61 1x1600'}
      - {series: 'node_filesystem_readonly{instance="b", mountpoint="/image"}', values: '1x1600'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 25h
        exp_samples:
          - {labels: 'ALERTS{alertname="HostDiskReadOnly", alertstate="firing", severity="page", instance="a", mountpoint="/", device_error="broken"}', value: 1}

  - name: forecasts fire for ten days left, but not for a hundred
    interval: 10m
    input_series:
      - {series: 'node_filesystem_avail_bytes{instance="a", mountpoint="/"}', values: '2000-1x500'}
      - {series: 'node_filesystem_avail_bytes{instance="b", mountpoint="/"}', values: '15000-1x500'}
      - {series: 'node_memory_MemAvailable_bytes{instance="a"}', values: '2000-1x500'}
      - {series: 'node_memory_MemAvailable_bytes{instance="b"}', values: '2000x500'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3d, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 80h
        exp_samples:
          - {labels: 'ALERTS{alertname="HostDiskForecast", alertstate="firing", severity="ticket", instance="a", mountpoint="/"}', value: 1}
          - {labels: 'ALERTS{alertname="HostMemoryForecast", alertstate="firing", severity="ticket", instance="a"}', value: 1}

  - name: a forecast ignores a clean-up, but not what a daily rotation frees
    interval: 10m
    input_series:
      - {series: 'node_filesystem_avail_bytes{instance="a", mountpoint="/"}', values: '1000-1x250 1750-1x250'}
      - {series: 'node_filesystem_avail_bytes{instance="b", mountpoint="/"}', values: '1500-1x143 1500-1x143 1500-1x143 1500-1x143'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 80h
        exp_samples:
          - {labels: 'ALERTS{alertname="HostDiskForecast", alertstate="firing", severity="ticket", instance="a", mountpoint="/"}', value: 1}
