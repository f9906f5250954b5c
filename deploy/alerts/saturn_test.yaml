# promtool test rules saturn_test.yaml
#
# Each test checks the complete set of firing alerts, and includes healthy series that must not fire.
rule_files: [saturn.yaml]
evaluation_interval: 1m

tests:
  - name: SaturnClusterDown fires only if all nodes are down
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

  - name: SaturnShardsWithoutQuorum ignores the view of a partitioned node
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

  - name: SaturnWritesFail fires at 10% but not at 1%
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

  - name: SaturnCanaryFails ignores a single failed check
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

  - name: SaturnDiskFull fires for a full disk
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

  - name: SaturnSeriesRefused ignores a short burst
    interval: 1m
    input_series:
      - {series: 'saturn_storage_refused_series_total{job="s", instance="a"}', values: '0+5x30'}
      - {series: 'saturn_storage_refused_series_total{job="s", instance="b"}', values: '0 5x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnSeriesRefused", alertstate="firing", severity="page", job="s", instance="a"}', value: 1}

  - name: SaturnTenantLimited ignores a short burst
    interval: 1m
    input_series:
      - {series: 'saturn_tenant_refused_samples_total{job="s", instance="a", tenant="web", limit="series_max"}', values: '0+50x30'}
      - {series: 'saturn_tenant_refused_requests_total{job="s", instance="a", tenant="db", limit="write_rate_max"}', values: '0 5x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnTenantLimited", alertstate="firing", severity="ticket", job="s", tenant="web", limit="series_max"}', value: 1}

  - name: SaturnWritesRejected ignores bursts, retried requests and the limits of SaturnTenantLimited
    interval: 1m
    input_series:
      - {series: 'saturn_tenant_rejected_writes_total{job="s", instance="a", tenant="web", reason="key_expired"}', values: '0+5x30'}
      - {series: 'saturn_tenant_rejected_writes_total{job="s", instance="a", tenant="web", reason="past_max"}', values: '0 5x30'}
      - {series: 'saturn_tenant_rejected_writes_total{job="s", instance="a", tenant="web", reason="unavailable"}', values: '0+5x30'}
      - {series: 'saturn_tenant_rejected_writes_total{job="s", instance="a", tenant="web", reason="series_max"}', values: '0+5x30'}
    alert_rule_test:
      - alertname: SaturnWritesRejected
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: ticket, job: s, tenant: web, reason: key_expired}
            exp_annotations:
              summary: Writes of tenant web are rejected (key_expired)
              description: For 15 minutes, cluster s has rejected samples or write requests for the reason key_expired. Senders do not retry them, so the samples are lost.
              runbook_url: docs/alerts.md#saturnwritesrejected
    promql_expr_test:
      - expr: ALERTS{alertname="SaturnWritesRejected"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnWritesRejected", alertstate="pending", severity="ticket", job="s", tenant="web", reason="key_expired"}', value: 1}

  - name: SaturnApiKeyExpires fires once for a key with 13 days left, but not with 15
    interval: 1m
    input_series:
      - {series: 'saturn_api_key_expiry_timestamp_seconds{job="s", instance="a", key="k1", secret="current"}', values: '1127400x70'}
      - {series: 'saturn_api_key_expiry_timestamp_seconds{job="s", instance="b", key="k1", secret="current"}', values: '1127400x70'}
      - {series: 'saturn_api_key_expiry_timestamp_seconds{job="s", instance="a", key="k2", secret="current"}', values: '1300200x70'}
    alert_rule_test:
      - alertname: SaturnApiKeyExpires
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: ticket, job: s, key: k1, secret: current}
            exp_annotations:
              summary: API key k1 is in use and expires soon
              description: Clients use the current secret of key k1, which expires in 13d 0h 0m 0s. Requests with an expired secret fail, and Prometheus drops their samples.
              runbook_url: docs/alerts.md#saturnapikeyexpires
    promql_expr_test:
      - expr: ALERTS{alertname="SaturnApiKeyExpires"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnApiKeyExpires", alertstate="pending", severity="ticket", job="s", key="k1", secret="current"}', value: 1}

  - name: SaturnDataLost fires while a missing range has no source
    interval: 1m
    input_series:
      - {series: 'saturn_node_unrecoverable_ranges{job="s", instance="a"}', values: '0x5 2x10 0x5'}
      - {series: 'saturn_node_unrecoverable_ranges{job="s", instance="b"}', values: '0x7 1 0x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 18m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDataLost", alertstate="firing", severity="page", job="s", instance="a"}', value: 1}

  - name: SaturnNodeDown ignores other jobs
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

  - name: SaturnNewShardsPending fires for shards that do not start
    interval: 1m
    input_series:
      - {series: 'saturn_ring_pending_shards{job="s", instance="a"}', values: '64x40'}
      - {series: 'saturn_ring_pending_shards{job="good", instance="a"}', values: '64 0x39'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnNewShardsPending", alertstate="firing", severity="ticket", job="s"}', value: 1}

  - name: SaturnReplicasMissing fires for a node that is not scraped but not for a restart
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

  - name: SaturnMembersUnreachable fires for a partial partition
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

  - name: SaturnDiskImpaired ignores a short stall
    interval: 1m
    input_series:
      - {series: 'saturn_node_disk_impaired{job="s", instance="a"}', values: '1x30'}
      - {series: 'saturn_node_disk_impaired{job="s", instance="b"}', values: '1x2 0x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDiskImpaired", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnLeadersFlapping ignores a failover
    interval: 1m
    input_series:
      - {series: 'saturn_node_elections_won_total{job="s", instance="a"}', values: '0+1x70'}
      - {series: 'saturn_node_elections_won_total{job="s", instance="b"}', values: '0 20x70'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 55m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnLeadersFlapping", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnLeaderTaskFails ignores a failover
    interval: 1m
    input_series:
      - {series: 'saturn_leader_task_failures_total{job="s", instance="a", task="fleet"}', values: '0+12x40'}
      - {series: 'saturn_leader_task_failures_total{job="s", instance="b", task="fleet"}', values: '0 3x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnLeaderTaskFails", alertstate="firing", severity="ticket", job="s", instance="a", task="fleet"}', value: 1}

  - name: SaturnNodeRestarts ignores upgrades and other jobs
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

  - name: SaturnLogFailed fires when the write-ahead log fails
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

  - name: SaturnDiskSlow fires if 20% of syncs are slow but not if 1% are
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

  - name: SaturnDiskFillsUp fires with six days left but not with eight
    interval: 4m
    input_series:
      - {series: 'saturn_storage_disk_until_full_seconds{job="s", instance="b"}', values: '700000x30'}
      - {series: 'saturn_storage_disk_until_full_seconds{job="s", instance="c"}', values: '520000x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 90m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDiskFillsUp", alertstate="firing", severity="ticket", job="s", instance="c"}', value: 1}

  - name: listener and Kafka alerts ignore a single failure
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

  - name: alerts on discarded samples ignore a single conflict, but not a skipped record
    interval: 1m
    input_series:
      - {series: 'saturn_tenant_conflicting_samples_total{job="s", instance="a", tenant="web"}', values: '0+5x30'}
      - {series: 'saturn_tenant_conflicting_samples_total{job="s", instance="a", tenant="db"}', values: '0 1x30'}
      - {series: 'saturn_node_ha_unchecked_samples_total{job="s", instance="a"}', values: '0+5x30'}
      - {series: 'saturn_node_ha_unchecked_samples_total{job="s", instance="b"}', values: '0 5x30'}
      - {series: 'saturn_node_kafka_skipped_records_total{job="s", instance="a"}', values: '0 1x30'}
      - {series: 'saturn_node_kafka_skipped_records_total{job="s", instance="b"}', values: '0x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnSamplesConflict", alertstate="firing", severity="ticket", job="s", tenant="web"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnHaGapsUnchecked", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnKafkaRecordsSkipped", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: an import is stalled only if none of its batches is accepted
    interval: 1m
    input_series:
      - {series: 'saturn_import_batches_total{job="s", instance="a", outcome="delayed"}', values: '0+5x30'}
      - {series: 'saturn_import_batches_total{job="t", instance="a", outcome="delayed"}', values: '0+5x30'}
      - {series: 'saturn_import_batches_total{job="t", instance="b", outcome="accepted"}', values: '0+1x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnImportStalled", alertstate="firing", severity="ticket", job="s"}', value: 1}

  - name: alerts on unrecognized data and unverified credentials ignore a single write
    interval: 1m
    input_series:
      - {series: 'saturn_node_write_warnings_total{job="s", instance="a"}', values: '0+5x20'}
      - {series: 'saturn_node_write_warnings_total{job="t", instance="b"}', values: '0 1x20'}
      - {series: 'saturn_auth_unverified_writes_total{job="s", instance="a"}', values: '0+5x20'}
      - {series: 'saturn_auth_unverified_writes_total{job="s", instance="b"}', values: '0 1x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnWritesUnrecognized", alertstate="firing", severity="ticket", job="s"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnWritesUnverified", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnPushdownFailing ignores occasional fallbacks
    interval: 1m
    input_series:
      - {series: 'saturn_query_frontend_scans_total{job="s", instance="a"}', values: '0+100x35'}
      - {series: 'saturn_query_frontend_scans_total{job="s", instance="b"}', values: '0+100x35'}
      - {series: 'saturn_query_frontend_scan_fallbacks_total{job="s", instance="a"}', values: '0+50x35'}
      - {series: 'saturn_query_frontend_scan_fallbacks_total{job="s", instance="b"}', values: '0+5x35'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 33m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnPushdownFailing", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnArchiveBehind fires after hours without progress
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

  - name: SaturnDiskLostData fires only for recent losses
    interval: 1m
    input_series:
      - {series: 'saturn_node_disk_losses_total{job="s", instance="a"}', values: '0x5 1x10'}
      - {series: 'saturn_node_disk_losses_total{job="s", instance="b"}', values: '1x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnDiskLostData", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnDataDamaged fires for corruption found by a scrub or a query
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

  - name: SaturnSamplesMissing ignores restores and ranges that are filled in time
    interval: 5m
    input_series:
      - {series: 'saturn_node_missing_ranges{job="s", instance="a", cause="new_disk"}', values: '9x20'}
      - {series: 'saturn_node_missing_ranges{job="s", instance="b", cause="new_disk"}', values: '9x5 0x15'}
      - {series: 'saturn_node_missing_ranges{job="s", instance="b", cause="restore"}', values: '9x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 55m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnSamplesMissing", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnArchiveLagging fires only beyond a configured maximum lag
    interval: 1m
    input_series:
      - {series: 'saturn_archive_covered_timestamp_seconds{job="s", instance="a"}', values: '60x300'}
      - {series: 'saturn_archive_lag_max_seconds{job="s", instance="a"}', values: '300x300'}
      - {series: 'saturn_archive_covered_timestamp_seconds{job="s", instance="b"}', values: '0+60x300'}
      - {series: 'saturn_archive_lag_max_seconds{job="s", instance="b"}', values: '300x300'}
      - {series: 'saturn_archive_covered_timestamp_seconds{job="s", instance="c"}', values: '60x300'}
      - {series: 'saturn_archive_lag_max_seconds{job="s", instance="c"}', values: '14400x300'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 280m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnArchiveLagging", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnNodeBehind ignores a node that catches up within minutes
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

  - name: SaturnQueriesFail ignores invalid queries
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

  - name: SaturnMemoryShort ignores a single rejection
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

  - name: SaturnConnectionsRefused ignores a short burst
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

  - name: SaturnFlushFails ignores a single failure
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

  - name: SaturnCheckpointFails ignores a single failure
    interval: 1m
    input_series:
      - {series: 'saturn_storage_checkpoint_failures_total{job="s", instance="a"}', values: '0x9 1x19 4x9'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnCheckpointFails", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnCompactionBehind ignores a node that catches up
    interval: 5m
    input_series:
      - {series: 'saturn_storage_compactions_pending{job="s", instance="a"}', values: '3x160'}
      - {series: 'saturn_storage_compactions_pending{job="s", instance="b"}', values: '3x79 0 3x79'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 13h
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnCompactionBehind", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnClockWrong fires for untrusted and skewed clocks but not after recovery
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

  - name: SaturnCertificateExpires fires with 13 days left but not with 15 or without a certificate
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

  - name: SaturnEncryptionKeyInvalid fires for a key file that would stop the start
    interval: 1m
    input_series:
      - {series: 'saturn_encryption_key_file_valid{job="s", instance="a"}', values: '0x10'}
      - {series: 'saturn_encryption_key_file_valid{job="s", instance="b"}', values: '0x2 1x8'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnEncryptionKeyInvalid", alertstate="firing", severity="page", job="s", instance="a"}', value: 1}

  - name: SaturnEncryptionIncomplete fires when plain files stay
    interval: 1m
    input_series:
      - {series: 'saturn_encryption_plain_files{job="s", instance="a"}', values: '3x70'}
      - {series: 'saturn_encryption_plain_files{job="s", instance="b"}', values: '500-1x70'}
      - {series: 'saturn_encryption_plain_files{job="s", instance="c"}', values: '0x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnEncryptionIncomplete", alertstate="firing", severity="ticket", job="s", instance="a"}', value: 1}

  - name: SaturnCredentialCheckFails ignores a short failure, and SaturnCertificateExpires covers regions
    interval: 1m
    input_series:
      - {series: 'saturn_credential_valid{job="s", instance="a", kind="peers"}', values: '0x70'}
      - {series: 'saturn_credential_valid{job="s", instance="b", kind="peers"}', values: '1x60 0x10'}
      - {series: 'saturn_credential_expiry_timestamp_seconds{job="s", instance="a", kind="region", name="us"}', values: '86400x70'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnCredentialCheckFails", alertstate="firing", severity="ticket", job="s", instance="a", kind="peers"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnCertificateExpires", alertstate="firing", severity="ticket", job="s", instance="a", kind="region", name="us"}', value: 1}

  - name: SaturnReloadFailed fires for an invalid file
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

  - name: SaturnAuditEntriesLost fires for lost entries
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

  - name: SaturnRulesLate fires per tenant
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

  - name: SaturnRulesNotRecovered ignores the usual wait for a backlog
    interval: 1m
    input_series:
      - {series: 'saturn_rule_groups_recovering{job="s", instance="a", tenant="web"}', values: '3x20'}
      - {series: 'saturn_rule_groups_recovering{job="s", instance="a", tenant="db"}', values: '3x11 0x9'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnRulesNotRecovered", alertstate="firing", severity="page", job="s", tenant="web"}', value: 1}

  - name: SaturnRuleGroupQuarantined fires per tenant
    interval: 1m
    input_series:
      - {series: 'saturn_rule_groups_quarantined{job="s", instance="a", tenant="web"}', values: '0x4 1x5'}
      - {series: 'saturn_rule_groups_quarantined{job="s", instance="a", tenant="db"}', values: '0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnRuleGroupQuarantined", alertstate="firing", severity="page", job="s", tenant="web"}', value: 1}

  - name: SaturnWorkBlocked ignores a single rejection
    interval: 1m
    input_series:
      - {series: 'saturn_blocked_total{job="s", instance="a", setting="alerts_bytes_max"}', values: '0+1x20'}
      - {series: 'saturn_blocked_total{job="s", instance="a", setting="work_steps_max"}', values: '1 2x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 18m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnWorkBlocked", alertstate="firing", severity="ticket", job="s", setting="alerts_bytes_max"}', value: 1}

  - name: SaturnNotificationsFail ignores occasional failures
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

  - name: SaturnRegionUnreachable and SaturnStandbyLagging ignore a short partition
    interval: 1m
    input_series:
      - {series: 'saturn_region_up{job="s", instance="a", peer="us"}', values: '0x20'}
      - {series: 'saturn_region_up{job="s", instance="b", peer="us"}', values: '1x20'}
      - {series: 'saturn_region_up{job="s", instance="a", peer="ap"}', values: '1x15 0x4'}
      - {series: 'saturn_region_replication_lag_seconds{job="s", instance="a", tenant="t", peer="us", role="primary"}', values: '30+60x20'}
      - {series: 'saturn_region_replication_lag_seconds{job="s", instance="a", tenant="u", peer="ap", role="primary"}', values: '30x15 90+60x4'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnRegionUnreachable", alertstate="firing", severity="page", job="s", peer="us"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnStandbyLagging", alertstate="firing", severity="ticket", job="s", peer="us", tenant="t"}', value: 1}

  - name: SaturnStandbyNotVerified gives a comparison a day
    interval: 1m
    input_series:
      - {series: 'saturn_region_verification_overdue_seconds{job="s", instance="a", tenant="t", peer="us"}', values: '86400+60x20'}
      - {series: 'saturn_region_verification_overdue_seconds{job="s", instance="a", tenant="u", peer="us"}', values: '0+60x20'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnStandbyNotVerified", alertstate="firing", severity="ticket", job="s", peer="us", tenant="t"}', value: 1}

  - name: SaturnFlagIgnored waits for a change to be applied
    interval: 1m
    input_series:
      - {series: 'saturn_node_ignored_flags{job="s", instance="a"}', values: '1x70'}
      - {series: 'saturn_node_ignored_flags{job="t", instance="a"}', values: '1x10 0x60'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnFlagIgnored", alertstate="firing", severity="ticket", job="s"}', value: 1}

  - name: annotations include the node and the value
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
              summary: 64 shards in cluster s have no quorum
              description: Too many replicas of 64 shards are down. Writes to these shards fail, and query results may be incomplete.
              runbook_url: docs/alerts.md#saturnshardswithoutquorum
      - alertname: SaturnCertificateExpires
        eval_time: 1h
        exp_alerts:
          - exp_labels: {severity: ticket, job: s, instance: a}
            exp_annotations:
              summary: A certificate of a expires soon
              description: A certificate of node a expires in 12d 23h 0m 0s. After that, TLS connections from clients or other nodes will fail.
              runbook_url: docs/alerts.md#saturncertificateexpires

  - name: aggregation and SLO alerts fire for lasting problems
    interval: 1m
    input_series:
      - {series: 'saturn_aggregation_samples_total{job="s", instance="a", tenant="t"}', values: '0+1000x60'}
      - {series: 'saturn_aggregation_late_samples_total{job="s", instance="a", tenant="t"}', values: '0+20x60'}
      - {series: 'saturn_aggregation_samples_total{job="s", instance="a", tenant="good"}', values: '0+1000x60'}
      - {series: 'saturn_aggregation_late_samples_total{job="s", instance="a", tenant="good"}', values: '0+1x60'}
      - {series: 'saturn_aggregation_failed_writes_total{job="s", instance="a", tenant="t"}', values: '0+1x60'}
      - {series: 'saturn_slo_backfills_failing{job="s", instance="a", tenant="t"}', values: '1x60'}
      - {series: 'saturn_rule_recomputation_lag_seconds{job="s", instance="a", tenant="t"}', values: '0+60x60'}
      - {series: 'saturn_rule_recomputation_lag_seconds{job="s", instance="a", tenant="good"}', values: '30x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 31m
        exp_samples:
          - {labels: 'ALERTS{alertname="SaturnAggregationLate", alertstate="firing", severity="ticket", job="s", tenant="t"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnAggregationFails", alertstate="firing", severity="ticket", job="s", tenant="t"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnSloBackfillFails", alertstate="firing", severity="ticket", job="s", tenant="t"}', value: 1}
          - {labels: 'ALERTS{alertname="SaturnRecomputationLagging", alertstate="firing", severity="ticket", job="s", tenant="t"}', value: 1}
