# Alert rules for Saturn. Runbooks: docs/alerts.md.
#
# The labels cluster, namespace and job identify a cluster. You do not need to set all three.
# severity: page    clients are affected or samples are being lost. Respond immediately.
#           ticket  no impact yet. Respond on the next working day.
groups:
  - name: saturn
    rules:
      # Clients are affected.
      - alert: SaturnClusterDown
        expr: |
          count by (cluster, namespace, job) (last_over_time(saturn_build_info[1d]))
            unless count by (cluster, namespace, job) (saturn_build_info)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: All nodes of cluster {{ $labels.job }} are down
          description: Prometheus cannot scrape any node of cluster {{ $labels.job }}. Unless only Prometheus is cut off, writes and queries are failing.
          runbook_url: docs/alerts.md#saturnclusterdown

      - alert: SaturnShardsWithoutQuorum
        expr: min by (cluster, namespace, job) (saturn_ring_shards_without_quorum) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} shards in cluster {{ $labels.job }} have no quorum"
          description: Too many replicas of {{ $value }} shards are down. Writes to these shards fail, and query results may be incomplete.
          runbook_url: docs/alerts.md#saturnshardswithoutquorum

      - alert: SaturnWritesFail
        expr: |
          sum by (cluster, namespace, job) (rate(saturn_node_write_requests_total{outcome=~"unavailable|abandoned"}[5m]))
            / sum by (cluster, namespace, job) (rate(saturn_node_write_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of writes to cluster {{ $labels.job }} are failing"
          description: "{{ $value | humanizePercentage }} of write requests return 5xx or time out on the client. Clients retry them until their buffers are full."
          runbook_url: docs/alerts.md#saturnwritesfail

      - alert: SaturnCanaryFails
        expr: |
          sum without (outcome) (rate(saturn_canary_checks_total{outcome!="visible"}[10m]))
            / sum without (outcome) (rate(saturn_canary_checks_total[10m])) > 0.5
        labels: {severity: page}
        annotations:
          summary: Canary checks through {{ $labels.instance }} are failing
          description: Node {{ $labels.instance }} writes canary samples and reads them back through another node. {{ $value | humanizePercentage }} of these checks failed in the last 10 minutes.
          runbook_url: docs/alerts.md#saturncanaryfails

      - alert: SaturnDiskFull
        expr: saturn_storage_disk_full == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Disk of {{ $labels.instance }} is full
          description: Node {{ $labels.instance }} rejects writes because its disk has less than 64 MiB free. The other nodes store a similar amount and may be full soon.
          runbook_url: docs/alerts.md#saturndiskfull

      - alert: SaturnSeriesRefused
        expr: rate(saturn_storage_refused_series_total[5m]) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is rejecting new series"
          description: Node {{ $labels.instance }} has reached its series limit and rejects {{ $value | humanize }} new series per second. Clients drop these samples.
          runbook_url: docs/alerts.md#saturnseriesrefused

      - alert: SaturnDataLost
        expr: saturn_node_unrecoverable_ranges > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Acknowledged samples may be lost in {{ $value }} time ranges
          description: Node {{ $labels.instance }} lacks samples of which neither another replica nor the archive has an intact copy. Queries of these times fail.
          runbook_url: docs/alerts.md#saturndatalost

      # No impact yet.
      - alert: SaturnNodeDown
        expr: up == 0 and on (cluster, namespace, job, instance) last_over_time(saturn_build_info[1d])
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} is down
          description: Prometheus has failed to scrape node {{ $labels.instance }} of {{ $labels.job }} for 15 minutes. The other nodes serve its shards. If another node fails, writes may stop.
          runbook_url: docs/alerts.md#saturnnodedown

      - alert: SaturnReplicasMissing
        # SaturnNodeDown covers nodes that are Prometheus targets.
        expr: |
          max by (cluster, namespace, job) (saturn_ring_under_replicated_shards) > 0
            unless on (cluster, namespace, job) up == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} shards in cluster {{ $labels.job }} are under-replicated"
          description: A node with replicas of {{ $value }} shards has been down for 15 minutes and is not a Prometheus target. Run `saturnctl ring status` to identify it.
          runbook_url: docs/alerts.md#saturnreplicasmissing

      - alert: SaturnCellsMissing
        expr: max by (cluster, namespace, job) (saturn_ring_possible_cells - saturn_ring_cells) > 0
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: Cluster {{ $labels.job }} could have {{ $value }} more cells
          description: More pairs of failed nodes can stop writes than necessary. Run `saturnctl ring plan cells` to preview the change.
          runbook_url: docs/alerts.md#saturncellsmissing

      - alert: SaturnNewShardsPending
        expr: min by (cluster, namespace, job) (saturn_ring_pending_shards) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} new shards in cluster {{ $labels.job }} cannot receive samples"
          description: The shards were added 30 minutes ago, but some shard has not confirmed them. Run `saturnctl ring status` to find shards without a quorum.
          runbook_url: docs/alerts.md#saturnnewshardspending

      - alert: SaturnMembersUnreachable
        expr: saturn_node_unreachable_members > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} other nodes"
          description: Node {{ $labels.instance }} cannot reach {{ $value }} nodes that the rest of the cluster can reach. Check the network and firewalls between them.
          runbook_url: docs/alerts.md#saturnmembersunreachable

      - alert: SaturnDiskImpaired
        expr: saturn_node_disk_impaired > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not lead shards because of its disk"
          description: The disk of node {{ $labels.instance }} hangs, fails or is much slower than those of the other nodes, which have taken over its rules and notifications.
          runbook_url: docs/alerts.md#saturndiskimpaired

      - alert: SaturnLeadersFlapping
        expr: increase(saturn_node_elections_won_total[5m]) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} keeps taking over shards"
          description: Node {{ $labels.instance }} has won elections every few minutes for an hour. Each one briefly delays rules, notifications, HA pairs and deltas.
          runbook_url: docs/alerts.md#saturnleadersflapping

      - alert: SaturnLeaderTaskFails
        expr: increase(saturn_leader_task_failures_total[5m]) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "The task {{ $labels.task }} keeps failing on {{ $labels.instance }}"
          description: Node {{ $labels.instance }} cannot complete the periodic task {{ $labels.task }} in shards that it leads.
          runbook_url: docs/alerts.md#saturnleadertaskfails

      - alert: SaturnNodeRestarts
        expr: |
          changes(process_start_time_seconds[1h]) > 2
            and on (cluster, namespace, job, instance) last_over_time(saturn_build_info[1h])
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} is restarting repeatedly
          description: Node {{ $labels.instance }} has restarted {{ $value }} times in the last hour.
          runbook_url: docs/alerts.md#saturnnoderestarts

      - alert: SaturnLogFailed
        expr: saturn_storage_wal_failed == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Write-ahead log of {{ $labels.instance }} has failed
          description: Node {{ $labels.instance }} has rejected writes for 5 minutes because it cannot write its write-ahead log. The other replicas accept them.
          runbook_url: docs/alerts.md#saturnlogfailed

      - alert: SaturnDiskFillsUp
        expr: saturn_storage_disk_until_full_seconds < 7 * 86400 or predict_linear(saturn_storage_disk_free_bytes[1d], 2 * 86400) < 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: Disk of {{ $labels.instance }} will be full within a week
          description: At the growth rate of the last day, the disk of node {{ $labels.instance }} will be full within a week. The node will then reject writes.
          runbook_url: docs/alerts.md#saturndiskfillsup

      - alert: SaturnDiskForecast
        # The value is the number of days left. A trend needs three days of history. Unlike the straight line,
        # the median daily change ignores a clean-up.
        expr: |
          (
            saturn_storage_disk_free_bytes
              / (quantile_over_time(0.5, (saturn_storage_disk_free_bytes offset 1d - saturn_storage_disk_free_bytes)[6d:1h]) > 0) < 14
            or
            saturn_storage_disk_free_bytes
              / (-86400 * deriv(saturn_storage_disk_free_bytes[7d:1h]) > 0) < 14
          )
            and count_over_time(saturn_storage_disk_free_bytes[7d:1h]) > 72
        for: 6h
        labels: {severity: ticket}
        annotations:
          summary: "Disk of {{ $labels.instance }} will be full within two weeks"
          description: 'At the trend of the last week, the disk of node {{ $labels.instance }} will be full in {{ $value | printf "%.0f" }} days.'
          runbook_url: docs/alerts.md#saturndiskforecast

      - alert: SaturnSeriesForecast
        expr: |
          (
            ((saturn_storage_series_max < Inf) - saturn_storage_series)
              / (quantile_over_time(0.5, (((saturn_storage_series_max offset 1d < Inf) - saturn_storage_series offset 1d) - ((saturn_storage_series_max < Inf) - saturn_storage_series))[6d:1h]) > 0) < 14
            or
            ((saturn_storage_series_max < Inf) - saturn_storage_series)
              / (-86400 * deriv(((saturn_storage_series_max < Inf) - saturn_storage_series)[7d:1h]) > 0) < 14
          )
            and count_over_time(((saturn_storage_series_max < Inf) - saturn_storage_series)[7d:1h]) > 72
        for: 6h
        labels: {severity: ticket}
        annotations:
          summary: "Memory of {{ $labels.instance }} will be full of series within two weeks"
          description: 'At the trend of the last week, node {{ $labels.instance }} will reject new series in {{ $value | printf "%.0f" }} days.'
          runbook_url: docs/alerts.md#saturnseriesforecast

      - alert: SaturnTenantLimitForecast
        expr: |
          (
            (1 - max by (job, tenant, limit) (saturn_tenant_limit_usage_ratio))
              / (quantile_over_time(0.5, ((1 - max by (job, tenant, limit) (saturn_tenant_limit_usage_ratio offset 1d)) - (1 - max by (job, tenant, limit) (saturn_tenant_limit_usage_ratio)))[6d:1h]) > 0) < 14
            or
            (1 - max by (job, tenant, limit) (saturn_tenant_limit_usage_ratio))
              / (-86400 * deriv((1 - max by (job, tenant, limit) (saturn_tenant_limit_usage_ratio))[7d:1h]) > 0) < 14
          )
            and count_over_time((1 - max by (job, tenant, limit) (saturn_tenant_limit_usage_ratio))[7d:1h]) > 72
        for: 6h
        labels: {severity: ticket}
        annotations:
          summary: "Tenant {{ $labels.tenant }} will reach {{ $labels.limit }} within two weeks"
          description: 'At the trend of the last week, tenant {{ $labels.tenant }} will reach its limit {{ $labels.limit }} in {{ $value | printf "%.0f" }} days.'
          runbook_url: docs/alerts.md#saturntenantlimitforecast

      - alert: SaturnDiskSlow
        expr: histogram_quantile(0.9, rate(saturn_storage_wal_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Disk of {{ $labels.instance }} is slow
          description: The p90 fsync latency of the write-ahead log on {{ $labels.instance }} is {{ $value | humanizeDuration }}. Writes wait for these syncs.
          runbook_url: docs/alerts.md#saturndiskslow

      - alert: SaturnDiskLostData
        expr: increase(saturn_node_disk_losses_total[1d]) > 0
        labels: {severity: ticket}
        annotations:
          summary: Disk of {{ $labels.instance }} lost acknowledged data
          description: Node {{ $labels.instance }} started with less data than it had acknowledged. It copies the missing samples from the other replicas.
          runbook_url: docs/alerts.md#saturndisklostdata

      - alert: SaturnDataDamaged
        expr: saturn_storage_scrub_damage > 0 or increase(saturn_storage_corrupt_reads_total[1d]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has corrupt data files"
          description: Node {{ $labels.instance }} found checksum errors on its disk. It fetches the affected data again.
          runbook_url: docs/alerts.md#saturndatadamaged

      - alert: SaturnSamplesMissing
        expr: sum without (cause) (saturn_node_missing_ranges{cause!~"restore|reimport"}) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} lacks samples"
          description: Node {{ $labels.instance }} has lacked samples for an hour, now in {{ $value }} time ranges. These have fewer copies than they should.
          runbook_url: docs/alerts.md#saturnsamplesmissing

      - alert: SaturnNodeBehind
        expr: saturn_node_behind == 1
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is not catching up"
          description: Node {{ $labels.instance }} missed writes and has not caught up with the other replicas for 30 minutes.
          runbook_url: docs/alerts.md#saturnnodebehind

      - alert: SaturnQueriesFail
        expr: |
          sum by (cluster, namespace, job) (rate(saturn_query_frontend_queries_total{outcome=~"failed|incomplete"}[5m]))
            / sum by (cluster, namespace, job) (rate(saturn_query_frontend_queries_total[5m])) > 0.05
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanizePercentage }} of queries to cluster {{ $labels.job }} fail or are incomplete"
          description: "{{ $value | humanizePercentage }} of queries return an error or a warning that samples may be missing. Alert rules that query {{ $labels.job }} may not fire."
          runbook_url: docs/alerts.md#saturnqueriesfail

      - alert: SaturnTenantLimited
        expr: |
          (sum by (cluster, namespace, job, tenant, limit) (rate(saturn_tenant_refused_samples_total[5m]))
            or sum by (cluster, namespace, job, tenant, limit) (rate(saturn_tenant_refused_requests_total[5m]))) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Tenant {{ $labels.tenant }} exceeds its limit {{ $labels.limit }}
          description: For 15 minutes, cluster {{ $labels.job }} has rejected requests or samples of tenant {{ $labels.tenant }} because of the limit {{ $labels.limit }}.
          runbook_url: docs/alerts.md#saturntenantlimited

      # SaturnTenantLimited covers the rate, storage and series limits, and senders retry while a node is unavailable.
      - alert: SaturnWritesRejected
        expr: |
          sum by (cluster, namespace, job, tenant, reason) (rate(saturn_tenant_rejected_writes_total{
            reason!~".*write_rate_max|stored_bytes_max|series_.*|hosts_max|storage.max-series|downsampled|tenant_label|tenants_max|unavailable"
          }[5m])) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Writes{{ with $labels.tenant }} of tenant {{ . }}{{ end }} are rejected ({{ $labels.reason }})
          description: For 15 minutes, cluster {{ $labels.job }} has rejected samples or write requests for the reason {{ $labels.reason }}. Senders do not retry them, so the samples are lost.
          runbook_url: docs/alerts.md#saturnwritesrejected

      - alert: SaturnSamplesConflict
        expr: sum by (cluster, namespace, job, tenant) (rate(saturn_tenant_conflicting_samples_total[5m])) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Tenant {{ $labels.tenant }} sends conflicting samples
          description: For 15 minutes, series of tenant {{ $labels.tenant }} have received different values for the same timestamp. Only the larger value is kept.
          runbook_url: docs/alerts.md#saturnsamplesconflict

      - alert: SaturnImportStalled
        expr: |
          sum by (cluster, namespace, job) (rate(saturn_import_batches_total{outcome="delayed"}[5m])) > 0
          unless sum by (cluster, namespace, job) (rate(saturn_import_batches_total{outcome="accepted"}[5m])) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: An import of history makes no progress
          description: For 10 minutes, the cluster has delayed all batches of imports. By default, an import gives up after 30 minutes.
          runbook_url: docs/alerts.md#saturnimportstalled

      - alert: SaturnHaGapsUnchecked
        expr: rate(saturn_node_ha_unchecked_samples_total[5m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot fill the gaps of HA pairs"
          description: Node {{ $labels.instance }} deduplicates {{ $value | humanize }} samples per second without checking for gaps. If the elected replica misses scrapes, they stay missing.
          runbook_url: docs/alerts.md#saturnhagapsunchecked

      - alert: SaturnAggregationLate
        expr: |
          sum by (job, tenant) (rate(saturn_aggregation_late_samples_total[5m]))
            / sum by (job, tenant) (rate(saturn_aggregation_samples_total[5m])) > 0.01
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Input of the aggregation rules of tenant {{ $labels.tenant }} is late"
          description: '{{ $value | humanizePercentage }} of the samples that tenant {{ $labels.tenant }} aggregates and drops arrive after their aggregate was written.'
          runbook_url: docs/alerts.md#saturnaggregationlate

      - alert: SaturnAggregationFails
        expr: sum by (job, tenant) (increase(saturn_aggregation_failed_writes_total[15m])) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Aggregates of tenant {{ $labels.tenant }} are not stored"
          description: 'Outputs of the aggregation rules of tenant {{ $labels.tenant }} were rejected or could not be written. Their input is not stored either.'
          runbook_url: docs/alerts.md#saturnaggregationfails

      - alert: SaturnSloBackfillFails
        expr: sum by (job, tenant) (saturn_slo_backfills_failing) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "SLOs of tenant {{ $labels.tenant }} lack their history"
          description: 'The backfill of {{ $value }} SLOs of tenant {{ $labels.tenant }} fails, so their error budgets cover only a part of their period.'
          runbook_url: docs/alerts.md#saturnslobackfillfails

      - alert: SaturnRecomputationLagging
        expr: max by (job, tenant) (saturn_rule_recomputation_lag_seconds) > 900
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Derived series of tenant {{ $labels.tenant }} lack late samples"
          description: 'The recomputation of tenant {{ $labels.tenant }} has not caught up for {{ $value | humanizeDuration }}, so its SLOs, aggregates or recorded series may be wrong.'
          runbook_url: docs/alerts.md#saturnrecomputationlagging

      - alert: SaturnMemoryShort
        expr: rate(saturn_node_request_memory_refused_total[5m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is low on request memory"
          description: For 15 minutes, node {{ $labels.instance }} has delayed queries or rejected requests because its request memory is exhausted.
          runbook_url: docs/alerts.md#saturnmemoryshort

      - alert: SaturnConnectionsRefused
        expr: rate(saturn_http_connections_refused_total[5m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has reached its connection limit"
          description: Node {{ $labels.instance }} rejects {{ $value | humanize }} new connections per second.
          runbook_url: docs/alerts.md#saturnconnectionsrefused

      - alert: SaturnFlushFails
        expr: increase(saturn_storage_flush_failures_total[1h]) + increase(saturn_storage_merge_failures_total[1h]) >= 3
        labels: {severity: ticket}
        annotations:
          summary: Flushes or compactions are failing on {{ $labels.instance }}
          description: "{{ $value | humanize }} flushes and compactions failed on node {{ $labels.instance }} in the last hour. Its memory usage and write-ahead log keep growing."
          runbook_url: docs/alerts.md#saturnflushfails

      - alert: SaturnCheckpointFails
        expr: increase(saturn_storage_checkpoint_failures_total[1h]) >= 3
        labels: {severity: ticket}
        annotations:
          summary: Head checkpoints are failing on {{ $labels.instance }}
          description: "{{ $value | humanize }} head checkpoints failed on node {{ $labels.instance }} in the last hour. Its next start will take longer."
          runbook_url: docs/alerts.md#saturncheckpointfails

      - alert: SaturnCompactionBehind
        expr: saturn_storage_compactions_pending > 0
        for: 12h
        labels: {severity: ticket}
        annotations:
          summary: Compaction is behind on {{ $labels.instance }}
          description: "Node {{ $labels.instance }} has not caught up with its compactions for 12 hours, and {{ $value }} are pending. Queries get slower, and old samples are neither downsampled nor archived as whole days."
          runbook_url: docs/alerts.md#saturncompactionbehind

      - alert: SaturnDatagramsLost
        expr: rate(saturn_node_lost_datagrams_total[5m]) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is dropping datagrams"
          description: A listener on node {{ $labels.instance }} cannot keep up, and the kernel drops {{ $value | humanize }} datagrams per second. Their samples are lost.
          runbook_url: docs/alerts.md#saturndatagramslost

      - alert: SaturnKafkaFails
        expr: rate(saturn_node_kafka_failures_total[5m]) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot read from Kafka"
          description: Node {{ $labels.instance }} has failed to read a Kafka topic for 10 minutes. Unread records are safe until the topic's retention expires.
          runbook_url: docs/alerts.md#saturnkafkafails

      - alert: SaturnKafkaRecordsSkipped
        expr: increase(saturn_node_kafka_skipped_records_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} skips Kafka records"
          description: Node {{ $labels.instance }} could not decode {{ $value | humanize }} Kafka records in the last hour, and has committed their offsets.
          runbook_url: docs/alerts.md#saturnkafkarecordsskipped

      - alert: SaturnWritesUnrecognized
        expr: sum by (cluster, namespace, job) (rate(saturn_node_write_warnings_total[10m])) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Writes to cluster {{ $labels.job }} have unrecognized data
          description: Their samples are stored, but unknown keys are ignored. Series may lack labels, and different series may merge.
          runbook_url: docs/alerts.md#saturnwritesunrecognized

      - alert: SaturnWritesUnverified
        expr: rate(saturn_auth_unverified_writes_total[5m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot verify the credentials of writes"
          description: Node {{ $labels.instance }} responds with 503 to {{ $value | humanize }} writes per second. Senders retry them until their buffers are full.
          runbook_url: docs/alerts.md#saturnwritesunverified

      - alert: SaturnPushdownFailing
        expr: rate(saturn_query_frontend_scan_fallbacks_total[10m]) / rate(saturn_query_frontend_scans_total[10m]) > 0.2
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: Queries on {{ $labels.instance }} fetch raw samples
          description: "{{ $value | humanizePercentage }} of its scans were declined by the storing node, or stalled there. Results are correct, but slower."
          runbook_url: docs/alerts.md#saturnpushdownfailing

      - alert: SaturnArchiveBehind
        expr: time() - saturn_archive_done_timestamp_seconds > 3 * 3600
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot archive samples"
          description: Node {{ $labels.instance }} has not been able to update the archive for {{ $value | humanizeDuration }}. Old samples stay on the nodes until they are archived.
          runbook_url: docs/alerts.md#saturnarchivebehind

      - alert: SaturnArchiveLagging
        expr: time() - saturn_archive_covered_timestamp_seconds > (saturn_archive_lag_max_seconds < 4 * 3600)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} exceeds the archive's maximum lag"
          description: The archive lacks the last {{ $value | humanizeDuration }} of the shards that node {{ $labels.instance }} leads.
          runbook_url: docs/alerts.md#saturnarchivelagging

      - alert: SaturnArchiveLostObjects
        expr: saturn_archive_lost_objects > 0
        labels: {severity: ticket}
        annotations:
          summary: Archive objects for the shards of {{ $labels.instance }} are lost
          description: "{{ $value }} objects are missing or corrupt in object storage, and their raw samples are no longer on the nodes."
          runbook_url: docs/alerts.md#saturnarchivelostobjects

      - alert: SaturnRestoreUnfinished
        expr: saturn_archive_restoring == 1
        for: 12h
        labels: {severity: ticket}
        annotations:
          summary: Restore on {{ $labels.instance }} has not finished
          description: Node {{ $labels.instance }} has been restoring from the archive for 12 hours. Queries for older samples may be incomplete.
          runbook_url: docs/alerts.md#saturnrestoreunfinished

      - alert: SaturnRetentionWaits
        expr: saturn_storage_retention_waiting_segments > 0
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: Retention is delayed on {{ $labels.instance }}
          description: Expired samples on node {{ $labels.instance }} have been waiting to be downsampled or archived for a day. They use disk space until then.
          runbook_url: docs/alerts.md#saturnretentionwaits

      - alert: SaturnClockWrong
        expr: saturn_node_clock_doubted == 1 or saturn_node_clock_majority_ahead_seconds != 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: Clock of {{ $labels.instance }} is wrong
          description: The clock of node {{ $labels.instance }} jumped, or differs from most other nodes by more than a minute. The node suspends retention while its clock is untrusted.
          runbook_url: docs/alerts.md#saturnclockwrong

      - alert: SaturnCertificateExpires
        expr: |
          (saturn_web_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
            or saturn_node_certificate_expiry_timestamp_seconds - time() < 14 * 86400
            or saturn_credential_expiry_timestamp_seconds{kind=~"region|issuer"} - time() < 14 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: A certificate of {{ $labels.instance }} expires soon
          description: A certificate of node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. After that, TLS connections from clients or other nodes will fail.
          runbook_url: docs/alerts.md#saturncertificateexpires

      - alert: SaturnCredentialCheckFails
        expr: saturn_credential_valid == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot make new connections of the kind {{ $labels.kind }}"
          description: A certificate, key or token issuer of node {{ $labels.instance }} no longer works. Open connections and cached keys may hide that until the next restart.
          runbook_url: docs/alerts.md#saturncredentialcheckfails

      - alert: SaturnEncryptionKeyInvalid
        expr: saturn_encryption_key_file_valid == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} would not start with its encryption key file"
          description: The key file of node {{ $labels.instance }} does not open its data directory any more. The node works until its next restart.
          runbook_url: docs/alerts.md#saturnencryptionkeyinvalid

      - alert: SaturnEncryptionIncomplete
        expr: saturn_encryption_plain_files > 0 and delta(saturn_encryption_plain_files[1h]) >= 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} still has files without encryption"
          description: Node {{ $labels.instance }} has {{ $value }} plain files from before encryption was turned on, and their number does not fall.
          runbook_url: docs/alerts.md#saturnencryptionincomplete

      - alert: SaturnApiKeyExpires
        expr: min by (cluster, namespace, job, key, secret) (saturn_api_key_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: API key {{ $labels.key }} is in use and {{ if gt $value 0.0 }}expires soon{{ else }}has expired{{ end }}
          description: Clients use the {{ $labels.secret }} secret of key {{ $labels.key }}, which {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}. Requests with an expired secret fail, and Prometheus drops their samples.
          runbook_url: docs/alerts.md#saturnapikeyexpires

      - alert: SaturnReloadFailed
        expr: saturn_node_config_last_reload_successful == 0 or saturn_web_config_valid == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Configuration reload failed on {{ $labels.instance }}
          description: Node {{ $labels.instance }} found an error in a configuration file and keeps using its previous configuration.
          runbook_url: docs/alerts.md#saturnreloadfailed

      - alert: SaturnAuditEntriesLost
        expr: increase(saturn_audit_entries_lost_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: Audit log of {{ $labels.instance }} is missing entries
          description: Node {{ $labels.instance }} failed to write {{ $value | humanize }} audit log entries in the last hour.
          runbook_url: docs/alerts.md#saturnauditentrieslost

      - alert: SaturnRulesLate
        expr: max by (cluster, namespace, job, tenant) (saturn_rule_lag_seconds) > 120
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Rule evaluation for tenant {{ $labels.tenant }} is delayed
          description: Rule evaluation for tenant {{ $labels.tenant }} is {{ $value | humanizeDuration }} behind schedule. Its alerts are delayed by the same amount.
          runbook_url: docs/alerts.md#saturnruleslate

      - alert: SaturnRulesNotRecovered
        expr: sum by (cluster, namespace, job, tenant) (saturn_rule_groups_recovering) > 0
        for: 15m
        labels: {severity: page}
        annotations:
          summary: Rules of tenant {{ $labels.tenant }} have not recovered from an outage
          description: '{{ $value }} rule groups of tenant {{ $labels.tenant }} record no series, resolve no alerts and do not detect missing data.'
          runbook_url: docs/alerts.md#saturnrulesnotrecovered

      - alert: SaturnRuleGroupQuarantined
        expr: sum by (cluster, namespace, job, tenant) (saturn_rule_groups_quarantined) > 0
        labels: {severity: page}
        annotations:
          summary: A rule group of tenant {{ $labels.tenant }} is quarantined
          description: '{{ $value }} rule groups of tenant {{ $labels.tenant }} repeatedly crashed a node and are not evaluated. Their alerts neither fire nor resolve.'
          runbook_url: docs/alerts.md#saturnrulegroupquarantined

      - alert: SaturnWorkBlocked
        expr: sum by (cluster, namespace, job, setting) (rate(saturn_blocked_total[10m])) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: The setting {{ $labels.setting }} keeps blocking requests, rules or notifications
          description: The setting {{ $labels.setting }} has been blocking requests, rule evaluations or notifications for 15 minutes. Run saturnctl doctor to see whose.
          runbook_url: docs/alerts.md#saturnworkblocked

      - alert: SaturnNotificationsFail
        expr: |
          sum by (cluster, namespace, job, integration) (rate(saturn_notifications_total{outcome!="delivered"}[10m]))
            / sum by (cluster, namespace, job, integration) (rate(saturn_notifications_total[10m])) > 0.5
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Notifications via {{ $labels.integration }} are failing
          description: "{{ $value | humanizePercentage }} of notification attempts via {{ $labels.integration }} failed in the last 10 minutes."
          runbook_url: docs/alerts.md#saturnnotificationsfail

      - alert: SaturnRegionUnreachable
        expr: min by (cluster, namespace, job, peer) (saturn_region_up) == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Cluster {{ $labels.job }} cannot reach region {{ $labels.peer }}
          description: At least one node has been unable to reach region {{ $labels.peer }} for 5 minutes. Queries across regions are incomplete, and their rules fail.
          runbook_url: docs/alerts.md#saturnregionunreachable

      - alert: SaturnStandbyLagging
        expr: max by (cluster, namespace, job, tenant, peer) (saturn_region_replication_lag_seconds) > 300
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The standby of tenant {{ $labels.tenant }} is behind
          description: A failover of tenant {{ $labels.tenant }} would lose the last {{ $value | humanizeDuration }} of its data.
          runbook_url: docs/alerts.md#saturnstandbylagging

      - alert: SaturnStandbyNotVerified
        expr: max by (cluster, namespace, job, tenant, peer) (saturn_region_verification_overdue_seconds) > 86400
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The standby of tenant {{ $labels.tenant }} is not verified
          description: The comparison of the two copies of tenant {{ $labels.tenant }} was due {{ $value | humanizeDuration }} ago, and has not ended.
          runbook_url: docs/alerts.md#saturnstandbynotverified

      - alert: SaturnFlagIgnored
        expr: max by (cluster, namespace, job) (saturn_node_ignored_flags) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: Cluster {{ $labels.job }} does not use a configured value
          description: A node sets a replication factor or a tenant setting that differs from the one that the cluster uses. Run saturnctl doctor to see which.
          runbook_url: docs/alerts.md#saturnflagignored

      - alert: SaturnVersionsDiffer
        expr: count by (cluster, namespace, job) (count by (cluster, namespace, job, version) (saturn_build_info)) > 1
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: Cluster {{ $labels.job }} runs {{ $value }} versions of Saturn
          description: The nodes have been running {{ $value }} different versions for a day. An upgrade is incomplete.
          runbook_url: docs/alerts.md#saturnversionsdiffer
