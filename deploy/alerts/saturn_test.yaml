# promtool test rules saturn_test.yaml
#
# Each test asks which alerts fire, so it also shows that no other one does. Beside what is wrong there is something that is not.
rule_files: [saturn.yaml]
evaluation_interval: 1m

tests:
  - name: no node of a cluster answers, and one of another cluster does
    interval: 1m
    input_series:
      - {series: 'saturn_build_info{job="gone", instance="a", version="1"}', values: '1x10 stale'}
      - {series: 'saturn_build_info{job="good", instance="a", version="1"}', values: '1x60'}
      - {series: 'saturn_build_info{job="good", instance="b", version="1"}', values: '1x10 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnClusterDown", alertstate="firing", severity="page", job="gone"}', value: 1}

  - name: two of three nodes are down; one node that is cut off does not count
    interval: 1m
    input_series:
      - {series: 'saturn_ring_shards_without_quorum{job="s", instance="a"}', values: '64x10'}
      - {series: 'saturn_ring_shards_without_quorum{job="good", instance="a"}', values: '64x10'}
      - {series: 'saturn_ring_shards_without_quorum{job="good", instance="b"}', values: '0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 1m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnShardsWithoutQuorum", alertstate="firing", severity="page", job="s"}', value: 1}

  - name: a tenth of all writes fails; one in a hundred does not matter
    interval: 1m
    input_series:
      - {series: 'saturn_node_write_requests_total{job="s", instance="a", outcome="stored"}', values: '0+90x20'}
      - {series: 'saturn_node_write_requests_total{job="s", instance="a", outcome="unavailable"}', values: '0+10x20'}
      - {series: 'saturn_node_write_requests_total{job="good", outcome="stored"}', values: '0+99x20'}
      - {series: 'saturn_node_write_requests_total{job="good", outcome="unavailable"}', values: '0+1x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnWritesFail", alertstate="firing", severity="page", job="s"}', value: 1}

  - name: samples through one node do not arrive; another node missed one
    interval: 1m
    input_series:
      - {series: 'saturn_canary_checks_total{job="s", instance="a", outcome="visible"}', values: '100x30'}
      - {series: 'saturn_canary_checks_total{job="s", instance="a", outcome="missing"}', values: '0+6x30'}
      - {series: 'saturn_canary_checks_total{job="s", instance="b", outcome="visible"}', values: '0+6x30'}
      - {series: 'saturn_canary_checks_total{job="s", instance="b", outcome="failed"}', values: '0 1x29'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnCanaryFails", alertstate="firing", severity="page", job="s", instance="a"}', value: 1}

  - name: one disk is full
    interval: 1m
    input_series:
      - {series: 'saturn_storage_disk_full{job="s", instance="a"}', values: '0 1x10'}
      - {series: 'saturn_storage_disk_full{job="s", instance="b"}', values: '0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 1m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDiskFull", alertstate="firing", severity="page", job="s", instance="a"}', value: 1}

  - name: one node refuses new series; another one did so for a moment
    interval: 1m
    input_series:
      - {series: 'saturn_storage_refused_series_total{job="s", instance="a"}', values: '0+5x30'}
      - {series: 'saturn_storage_refused_series_total{job="s", instance="b"}', values: '0 5x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnSeriesRefused", alertstate="firing", severity="page", job="s", instance="a"}', value: 1}

  - name: a tenant has too many series; another one was over a rate for a moment
    interval: 1m
    input_series:
      - {series: 'saturn_tenant_refused_samples_total{job="s", instance="a", tenant="web", limit="series_max"}', values: '0+50x30'}
      - {series: 'saturn_tenant_refused_requests_total{job="s", instance="a", tenant="db", limit="write_rate_max"}', values: '0 5x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnTenantLimited", alertstate="firing", severity="ticket", job="s", tenant="web", limit="series_max"}', value: 1}

  - name: shards lost data for good
    interval: 1m
    input_series:
      - {series: 'saturn_node_possible_losses_total{job="s", instance="a"}', values: '0x5 2x10'}
      - {series: 'saturn_node_possible_losses_total{job="s", instance="b"}', values: '0x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDataLost", alertstate="firing", severity="page", job="s", instance="a"}', value: 1}

  - name: a node of Saturn is down; another program is none of our business
    interval: 1m
    input_series:
      - {series: 'up{job="s", instance="a"}', values: '1x5 0x30'}
      - {series: 'saturn_build_info{job="s", instance="a", version="1"}', values: '1x5 stale'}
      - {series: 'up{job="s", instance="b"}', values: '1x40'}
      - {series: 'saturn_build_info{job="s", instance="b", version="1"}', values: '1x40'}
      - {series: 'saturn_ring_under_replicated_shards{job="s", instance="b"}', values: '0x5 64x30'}
      - {series: 'up{job="other", instance="a"}', values: '0x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 22m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnNodeDown", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: a node is down that Prometheus does not know; in another cluster one only restarts
    interval: 1m
    input_series:
      - {series: 'up{job="s", instance="b"}', values: '1x30'}
      - {series: 'saturn_ring_under_replicated_shards{job="s", instance="b"}', values: '64x30'}
      - {series: 'saturn_ring_under_replicated_shards{job="good", instance="b"}', values: '64x3 0x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnReplicasMissing", alertstate="firing", severity="ticket", job="s"}', value: 1}

  - name: one node does not reach another
    interval: 1m
    input_series:
      - {series: 'saturn_node_unreachable_members{job="s", instance="a"}', values: '1x30'}
      - {series: 'saturn_node_unreachable_members{job="s", instance="b"}', values: '0x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnMembersUnreachable", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: a node restarts every ten minutes; another one was upgraded, and another program does what it likes
    interval: 1m
    input_series:
      - {series: 'saturn_build_info{job="s", instance="a", version="1"}', values: '1x60'}
      - {series: 'process_start_time_seconds{job="s", instance="a"}', values: '0x9 600x9 1200x9 1800x9'}
      - {series: 'saturn_build_info{job="s", instance="b", version="1"}', values: '1x60'}
      - {series: 'process_start_time_seconds{job="s", instance="b"}', values: '0x9 600x50'}
      - {series: 'process_start_time_seconds{job="other"}', values: '0+60x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnNodeRestarts", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: one node cannot write its log
    interval: 1m
    input_series:
      - {series: 'saturn_storage_wal_failed{job="s", instance="a"}', values: '1x10'}
      - {series: 'saturn_storage_wal_failed{job="s", instance="b"}', values: '1x2 0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnLogFailed", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: a fifth of all syncs takes 200 ms; on another disk one in a hundred does
    interval: 1m
    input_series:
      - {series: 'saturn_storage_wal_fsync_duration_seconds_bucket{job="s", instance="a", le="0.1024"}', values: '0+80x40'}
      - {series: 'saturn_storage_wal_fsync_duration_seconds_bucket{job="s", instance="a", le="0.2048"}', values: '0+100x40'}
      - {series: 'saturn_storage_wal_fsync_duration_seconds_bucket{job="s", instance="a", le="+Inf"}', values: '0+100x40'}
      - {series: 'saturn_storage_wal_fsync_duration_seconds_bucket{job="s", instance="b", le="0.1024"}', values: '0+99x40'}
      - {series: 'saturn_storage_wal_fsync_duration_seconds_bucket{job="s", instance="b", le="0.2048"}', values: '0+100x40'}
      - {series: 'saturn_storage_wal_fsync_duration_seconds_bucket{job="s", instance="b", le="+Inf"}', values: '0+100x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDiskSlow", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: one disk lasts for eight days, another one for six
    interval: 4m
    input_series:
      - {series: 'saturn_storage_disk_until_full_seconds{job="s", instance="b"}', values: '700000x30'}
      - {series: 'saturn_storage_disk_until_full_seconds{job="s", instance="c"}', values: '520000x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 90m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDiskFillsUp", alertstate="firing", severity="ticket", job="s", instance="c"}', value: 1}

  - name: the sources of one node keep failing, those of another one failed once
    interval: 1m
    input_series:
      - {series: 'saturn_node_lost_datagrams_total{job="s", instance="a"}', values: '0+5x20'}
      - {series: 'saturn_node_lost_datagrams_total{job="s", instance="b"}', values: '0 5x19'}
      - {series: 'saturn_node_kafka_failures_total{job="s", instance="a"}', values: '0+5x20'}
      - {series: 'saturn_node_kafka_failures_total{job="s", instance="b"}', values: '0 5x19'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDatagramsLost", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnKafkaFails", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: one node archives, another one has not for hours
    interval: 10m
    input_series:
      - {series: 'saturn_archive_done_timestamp_seconds{job="s", instance="a"}', values: '600x60'}
      - {series: 'saturn_archive_done_timestamp_seconds{job="s", instance="b"}', values: '0+600x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3h, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4h
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnArchiveBehind", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: a node starts with less than it had acknowledged; another one did so long ago
    interval: 1m
    input_series:
      - {series: 'saturn_node_disk_losses_total{job="s", instance="a"}', values: '0x5 1x10'}
      - {series: 'saturn_node_disk_losses_total{job="s", instance="b"}', values: '1x15'}
      - {series: 'saturn_node_lost_shards{job="s", instance="b"}', values: '0x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDiskLostData", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: a scrub finds damage on one node, a query on another
    interval: 1m
    input_series:
      - {series: 'saturn_storage_scrub_damage{job="s", instance="a"}', values: '0x5 3x10'}
      - {series: 'saturn_storage_corrupt_reads_total{job="s", instance="b"}', values: '0x5 1x10'}
      - {series: 'saturn_storage_scrub_damage{job="s", instance="c"}', values: '0x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDataDamaged", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnDataDamaged", alertstate="firing", severity="ticket", job="s", instance="b"}', value: 1}

  - name: a node does not catch up; another one did within minutes
    interval: 1m
    input_series:
      - {series: 'saturn_node_behind{job="s", instance="a"}', values: '1x40'}
      - {series: 'saturn_node_behind{job="s", instance="b"}', values: '1x5 0x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 29m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 31m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnNodeBehind", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: a tenth of all queries lacks samples; clients that ask nonsense do not matter
    interval: 1m
    input_series:
      - {series: 'saturn_query_frontend_queries_total{job="s", instance="a", outcome="complete"}', values: '0+90x40'}
      - {series: 'saturn_query_frontend_queries_total{job="s", instance="a", outcome="incomplete"}', values: '0+10x40'}
      - {series: 'saturn_query_frontend_queries_total{job="good", outcome="complete"}', values: '0+50x40'}
      - {series: 'saturn_query_frontend_queries_total{job="good", outcome="refused"}', values: '0+50x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnQueriesFail", alertstate="firing", severity="ticket", job="s"}', value: 1}

  - name: requests find too little memory all the time; on another node one did
    interval: 1m
    input_series:
      - {series: 'saturn_node_request_memory_refused_total{job="s", instance="a"}', values: '0+2x30'}
      - {series: 'saturn_node_request_memory_refused_total{job="s", instance="b"}', values: '0 1x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnMemoryShort", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: a node closes connections all the time; another one closed some at once
    interval: 1m
    input_series:
      - {series: 'saturn_http_connections_refused_total{job="s", instance="a"}', values: '0+2x30'}
      - {series: 'saturn_http_connections_refused_total{job="s", instance="b"}', values: '0 9x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnConnectionsRefused", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: flushes and merges fail again and again; on another node once
    interval: 1m
    input_series:
      - {series: 'saturn_storage_flush_failures_total{job="s", instance="a"}', values: '0x9 1x9 2x20'}
      - {series: 'saturn_storage_merge_failures_total{job="s", instance="a"}', values: '0x29 1x9'}
      - {series: 'saturn_storage_flush_failures_total{job="s", instance="b"}', values: '0x9 1x29'}
      - {series: 'saturn_storage_merge_failures_total{job="s", instance="b"}', values: '0x38'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnFlushFails", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: one node does not trust its clock, another one is two minutes late, a third one recovered by itself
    interval: 1m
    input_series:
      - {series: 'saturn_node_clock_doubted{job="s", instance="a"}', values: '1x70'}
      - {series: 'saturn_node_clock_majority_ahead_seconds{job="s", instance="b"}', values: '120x70'}
      - {series: 'saturn_node_clock_doubted{job="s", instance="c"}', values: '1x50 0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 61m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnClockWrong", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnClockWrong", alertstate="firing", severity="ticket", job="s", instance="b"}', value: 1}

  - name: certificates end in 13 days; others in 15, or do not exist
    interval: 1m
    input_series:
      - {series: 'saturn_web_certificate_expiry_timestamp_seconds{job="s", instance="a"}', values: '1123200x70'}
      - {series: 'saturn_node_certificate_expiry_timestamp_seconds{job="s", instance="b"}', values: '1123200x70'}
      - {series: 'saturn_web_certificate_expiry_timestamp_seconds{job="s", instance="b"}', values: '0x70'}
      - {series: 'saturn_node_certificate_expiry_timestamp_seconds{job="s", instance="c"}', values: '1296000x70'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 61m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnCertificateExpires", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnCertificateExpires", alertstate="firing", severity="ticket", job="s", instance="b"}', value: 1}

  - name: a changed file is wrong on one node
    interval: 1m
    input_series:
      - {series: 'saturn_node_config_last_reload_successful{job="s", instance="a"}', values: '0x10'}
      - {series: 'saturn_node_config_last_reload_successful{job="s", instance="b"}', values: '1x10'}
      - {series: 'saturn_web_config_valid{job="s", instance="c"}', values: '0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnReloadFailed", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnReloadFailed", alertstate="firing", severity="ticket", job="s", instance="c"}', value: 1}

  - name: entries of one audit log are lost
    interval: 1m
    input_series:
      - {series: 'saturn_audit_entries_lost_total{job="s", instance="a"}', values: '0x5 2x10'}
      - {series: 'saturn_audit_entries_lost_total{job="s", instance="b"}', values: '0x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnAuditEntriesLost", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: rules of one tenant are late
    interval: 1m
    input_series:
      - {series: 'saturn_rule_lag_seconds{job="s", instance="a", tenant="web"}', values: '300x20'}
      - {series: 'saturn_rule_lag_seconds{job="s", instance="b", tenant="db"}', values: '5x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnRulesLate", alertstate="firing", severity="page", job="s", tenant="web"}', value: 1}

  - name: a webhook gets nothing; a few mails are late
    interval: 1m
    input_series:
      - {series: 'saturn_notifications_total{job="s", instance="a", integration="webhook", outcome="retried"}', values: '0+5x30'}
      - {series: 'saturn_notifications_total{job="s", instance="a", integration="email", outcome="retried"}', values: '0+1x30'}
      - {series: 'saturn_notifications_total{job="s", instance="a", integration="email", outcome="delivered"}', values: '0+9x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnNotificationsFail", alertstate="firing", severity="page", job="s", integration="webhook"}', value: 1}

  - name: the texts name the node and the value
    interval: 1m
    input_series:
      - {series: 'saturn_ring_shards_without_quorum{job="s", instance="a"}', values: '64x10'}
      - {series: 'saturn_node_certificate_expiry_timestamp_seconds{job="s", instance="a"}', values: '1123200x70'}
    alert_rule_test:
      - alertname: SaturnShardsWithoutQuorum
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: page, job: s}
            exp_annotations:
              summary: Cluster s refuses writes to 64 shards
              description: So many nodes are down that 64 shards have no quorum. They take no writes, and queries may lack samples.
              runbook_url: docs/alerts.md#saturnshardswithoutquorum
      - alertname: SaturnCertificateExpires
        eval_time: 1h
        exp_alerts:
          - exp_labels: {severity: ticket, job: s, instance: a}
            exp_annotations:
              summary: A certificate of a expires soon
              description: A certificate of node a expires in 12d 23h 0m 0s. After that, clients or other nodes refuse to talk to it.
              runbook_url: docs/alerts.md#saturncertificateexpires
