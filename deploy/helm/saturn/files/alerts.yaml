# Alert rules for Saturn. What each one means and what to do: docs/alerts.md.
#
# A cluster is what shares the labels cluster, namespace and job; those that you do not have do not matter.
# severity: page    clients are affected or samples are being lost: wake somebody.
#           ticket  nobody notices yet: look at it on the next working day.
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
          summary: No node of cluster {{ $labels.job }} answers
          description: Prometheus reached nodes of cluster {{ $labels.job }} within the last day, and reaches none of them now. Writes and queries fail, unless only Prometheus is cut off.
          runbook_url: docs/alerts.md#saturnclusterdown

      - alert: SaturnShardsWithoutQuorum
        expr: min by (cluster, namespace, job) (saturn_ring_shards_without_quorum) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Cluster {{ $labels.job }} refuses writes to {{ $value }} shards
          description: So many nodes are down that {{ $value }} shards have no quorum. They take no writes, and queries may lack samples.
          runbook_url: docs/alerts.md#saturnshardswithoutquorum

      - alert: SaturnWritesFail
        expr: |
          sum by (cluster, namespace, job) (rate(saturn_node_write_requests_total{outcome=~"unavailable|abandoned"}[5m]))
            / sum by (cluster, namespace, job) (rate(saturn_node_write_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Cluster {{ $labels.job }} refuses {{ $value | humanizePercentage }} of all writes
          description: The nodes answer {{ $value | humanizePercentage }} of all write requests with 5xx, or so late that senders give up. Senders keep these samples and repeat the requests until their buffers are full.
          runbook_url: docs/alerts.md#saturnwritesfail

      - alert: SaturnCanaryFails
        expr: |
          sum without (outcome) (rate(saturn_canary_checks_total{outcome!="visible"}[10m]))
            / sum without (outcome) (rate(saturn_canary_checks_total[10m])) > 0.5
        labels: {severity: page}
        annotations:
          summary: Samples written through {{ $labels.instance }} cannot be read on another node
          description: Node {{ $labels.instance }} writes test samples and asks another node for them. {{ $value | humanizePercentage }} of these checks failed within 10 minutes.
          runbook_url: docs/alerts.md#saturncanaryfails

      - alert: SaturnDiskFull
        expr: saturn_storage_disk_full == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The disk of {{ $labels.instance }} is full
          description: Node {{ $labels.instance }} refuses writes because less than 64 MiB are free on its disk. The other nodes hold as much, and may follow soon.
          runbook_url: docs/alerts.md#saturndiskfull

      - alert: SaturnSeriesRefused
        expr: rate(saturn_storage_refused_series_total[5m]) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} refuses new series"
          description: Node {{ $labels.instance }} holds as many series as its memory allows, and refuses {{ $value | humanize }} new ones a second. Senders drop their samples.
          runbook_url: docs/alerts.md#saturnseriesrefused

      - alert: SaturnDataLost
        expr: saturn_node_possible_losses_total > 0
        labels: {severity: page}
        annotations:
          summary: Acknowledged samples of {{ $value }} shards are lost
          description: Several replicas of {{ $value }} shards lost data at the same time. Node {{ $labels.instance }} could not copy everything back, and its log names the shards.
          runbook_url: docs/alerts.md#saturndatalost

      # Nobody notices yet.
      - alert: SaturnNodeDown
        expr: up == 0 and on (cluster, namespace, job, instance) last_over_time(saturn_build_info[1d])
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} is down
          description: Node {{ $labels.instance }} of {{ $labels.job }} has not answered Prometheus for 15 minutes. The other nodes do its work. If one more fails, writes may stop.
          runbook_url: docs/alerts.md#saturnnodedown

      - alert: SaturnReplicasMissing
        # If Prometheus knows which node is down, SaturnNodeDown names it.
        expr: |
          max by (cluster, namespace, job) (saturn_ring_under_replicated_shards) > 0
            unless on (cluster, namespace, job) up == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} shards of cluster {{ $labels.job }} have a replica down"
          description: A node that holds replicas of {{ $value }} shards has been down for 15 minutes, and Prometheus does not scrape it. `saturnctl ring status` names it.
          runbook_url: docs/alerts.md#saturnreplicasmissing

      - alert: SaturnMembersUnreachable
        expr: saturn_node_unreachable_members > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} other nodes"
          description: Node {{ $labels.instance }} gets no answer from {{ $value }} nodes that others can reach. The network or a firewall between them is broken.
          runbook_url: docs/alerts.md#saturnmembersunreachable

      - alert: SaturnNodeRestarts
        expr: |
          changes(process_start_time_seconds[1h]) > 2
            and on (cluster, namespace, job, instance) last_over_time(saturn_build_info[1h])
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} restarts again and again
          description: Node {{ $labels.instance }} has started {{ $value }} times within an hour.
          runbook_url: docs/alerts.md#saturnnoderestarts

      - alert: SaturnLogFailed
        expr: saturn_storage_wal_failed == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot write to its disk"
          description: Node {{ $labels.instance }} has taken no writes for 5 minutes because its write-ahead log failed. The other replicas take them.
          runbook_url: docs/alerts.md#saturnlogfailed

      - alert: SaturnDiskFillsUp
        expr: saturn_storage_disk_until_full_seconds < 7 * 86400 or predict_linear(saturn_storage_disk_free_bytes[1d], 2 * 86400) < 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within a week
          description: The free space on the disk of node {{ $labels.instance }} has shrunk for a day. If it goes on like this, the node refuses writes within a week.
          runbook_url: docs/alerts.md#saturndiskfillsup

      - alert: SaturnDiskSlow
        expr: histogram_quantile(0.9, rate(saturn_storage_wal_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: The disk of {{ $labels.instance }} is slow
          description: One in ten syncs of the write-ahead log of {{ $labels.instance }} takes {{ $value | humanizeDuration }} or more, and writes wait for them.
          runbook_url: docs/alerts.md#saturndiskslow

      - alert: SaturnDiskLostData
        expr: increase(saturn_node_disk_losses_total[1d]) > 0 or saturn_node_lost_shards > 0
        labels: {severity: ticket}
        annotations:
          summary: The disk of {{ $labels.instance }} lost acknowledged data
          description: Node {{ $labels.instance }} started with less data than it had acknowledged. It copies the missing samples from the other replicas.
          runbook_url: docs/alerts.md#saturndisklostdata

      - alert: SaturnDataDamaged
        expr: saturn_storage_scrub_damage > 0 or increase(saturn_storage_corrupt_reads_total[1d]) > 0
        labels: {severity: ticket}
        annotations:
          summary: Files of {{ $labels.instance }} are damaged
          description: Node {{ $labels.instance }} found data on its disk whose checksums are wrong. The other replicas answer for it.
          runbook_url: docs/alerts.md#saturndatadamaged

      - alert: SaturnNodeBehind
        expr: saturn_node_behind == 1
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not catch up"
          description: Node {{ $labels.instance }} missed writes, and has not managed for 30 minutes to copy them from the other replicas.
          runbook_url: docs/alerts.md#saturnnodebehind

      - alert: SaturnQueriesFail
        expr: |
          sum by (cluster, namespace, job) (rate(saturn_query_frontend_queries_total{outcome=~"failed|incomplete"}[5m]))
            / sum by (cluster, namespace, job) (rate(saturn_query_frontend_queries_total[5m])) > 0.05
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanizePercentage }} of all queries to cluster {{ $labels.job }} fail or lack samples"
          description: "{{ $value | humanizePercentage }} of all queries end with an error, or with a warning that samples may be missing. Alert rules that ask {{ $labels.job }} may not fire."
          runbook_url: docs/alerts.md#saturnqueriesfail

      - alert: SaturnTenantLimited
        expr: |
          (sum by (cluster, namespace, job, tenant, limit) (rate(saturn_tenant_refused_samples_total[5m]))
            or sum by (cluster, namespace, job, tenant, limit) (rate(saturn_tenant_refused_requests_total[5m]))) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Tenant {{ $labels.tenant }} is over its limit {{ $labels.limit }}
          description: For 15 minutes, cluster {{ $labels.job }} has refused a part of what tenant {{ $labels.tenant }} sends or asks, because of {{ $labels.limit }}.
          runbook_url: docs/alerts.md#saturntenantlimited

      - alert: SaturnMemoryShort
        expr: rate(saturn_node_request_memory_refused_total[5m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has too little memory for its requests"
          description: For 15 minutes, node {{ $labels.instance }} has made queries wait or refused requests, because they need more memory than is left.
          runbook_url: docs/alerts.md#saturnmemoryshort

      - alert: SaturnConnectionsRefused
        expr: rate(saturn_http_connections_refused_total[5m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has too many connections"
          description: Node {{ $labels.instance }} closes {{ $value | humanize }} new connections a second at once, because it has as many as it may have.
          runbook_url: docs/alerts.md#saturnconnectionsrefused

      - alert: SaturnFlushFails
        expr: increase(saturn_storage_flush_failures_total[1h]) + increase(saturn_storage_merge_failures_total[1h]) >= 3
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot move samples from memory to files"
          description: "{{ $value | humanize }} flushes and merges of node {{ $labels.instance }} failed within an hour. Its memory and its write-ahead log grow."
          runbook_url: docs/alerts.md#saturnflushfails

      - alert: SaturnDatagramsLost
        expr: rate(saturn_node_lost_datagrams_total[5m]) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} loses datagrams"
          description: A listener of node {{ $labels.instance }} does not keep up, and the kernel drops {{ $value | humanize }} datagrams a second. Their samples are lost.
          runbook_url: docs/alerts.md#saturndatagramslost

      - alert: SaturnKafkaFails
        expr: rate(saturn_node_kafka_failures_total[5m]) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot read from Kafka"
          description: For 10 minutes, node {{ $labels.instance }} has failed to read a topic. Records wait there for as long as the topic keeps them.
          runbook_url: docs/alerts.md#saturnkafkafails

      - alert: SaturnArchiveBehind
        expr: time() - saturn_archive_done_timestamp_seconds > 3 * 3600
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot archive samples"
          description: "Node {{ $labels.instance }} could not bring the archive up to date for {{ $value | humanizeDuration }}. Old samples stay on the nodes until it can."
          runbook_url: docs/alerts.md#saturnarchivebehind

      - alert: SaturnArchiveLostObjects
        expr: saturn_archive_lost_objects > 0
        labels: {severity: ticket}
        annotations:
          summary: "The archive has lost objects of {{ $labels.instance }}'s shards"
          description: "The store has lost or damaged {{ $value }} objects whose raw samples are no longer on the nodes."
          runbook_url: docs/alerts.md#saturnarchivelostobjects

      - alert: SaturnRestoreUnfinished
        expr: saturn_archive_restoring == 1
        for: 12h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has not finished its restore"
          description: "Node {{ $labels.instance }} has been restoring from the archive for 12 hours. Queries of older samples may be incomplete."
          runbook_url: docs/alerts.md#saturnrestoreunfinished

      - alert: SaturnRetentionWaits
        expr: saturn_storage_retention_waiting_segments > 0
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: Old samples on {{ $labels.instance }} are not deleted
          description: For a day, samples on node {{ $labels.instance }} were too old, but wait for a merge that keeps a few of them. They take space until then.
          runbook_url: docs/alerts.md#saturnretentionwaits

      - alert: SaturnClockWrong
        expr: saturn_node_clock_doubted == 1 or saturn_node_clock_majority_ahead_seconds != 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: The clock of {{ $labels.instance }} is wrong
          description: The clock of node {{ $labels.instance }} jumped, or differs from that of most nodes by more than a minute. While it is in doubt, the node deletes no old samples.
          runbook_url: docs/alerts.md#saturnclockwrong

      - alert: SaturnCertificateExpires
        expr: |
          (saturn_web_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
            or saturn_node_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: A certificate of {{ $labels.instance }} expires soon
          description: A certificate of node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. After that, clients or other nodes refuse to talk to it.
          runbook_url: docs/alerts.md#saturncertificateexpires

      - alert: SaturnReloadFailed
        expr: saturn_node_config_last_reload_successful == 0 or saturn_web_config_valid == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not accept its changed configuration"
          description: Node {{ $labels.instance }} found an error in a configuration file, and continues with the settings it had before.
          runbook_url: docs/alerts.md#saturnreloadfailed

      - alert: SaturnAuditEntriesLost
        expr: increase(saturn_audit_entries_lost_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: The audit log of {{ $labels.instance }} has gaps
          description: Node {{ $labels.instance }} could not write {{ $value | humanize }} entries of its audit log within an hour.
          runbook_url: docs/alerts.md#saturnauditentrieslost

      - alert: SaturnRulesLate
        expr: max by (cluster, namespace, job, tenant) (saturn_rule_lag_seconds) > 120
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Rules of tenant {{ $labels.tenant }} are evaluated late
          description: Rules of tenant {{ $labels.tenant }} are {{ $value | humanizeDuration }} behind. Its alerts come that much later.
          runbook_url: docs/alerts.md#saturnruleslate

      - alert: SaturnNotificationsFail
        expr: |
          sum by (cluster, namespace, job, integration) (rate(saturn_notifications_total{outcome!="delivered"}[10m]))
            / sum by (cluster, namespace, job, integration) (rate(saturn_notifications_total[10m])) > 0.5
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Notifications by {{ $labels.integration }} do not arrive
          description: "{{ $value | humanizePercentage }} of all attempts to notify by {{ $labels.integration }} have failed for 10 minutes."
          runbook_url: docs/alerts.md#saturnnotificationsfail

      - alert: SaturnVersionsDiffer
        expr: count by (cluster, namespace, job) (count by (cluster, namespace, job, version) (saturn_build_info)) > 1
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: Cluster {{ $labels.job }} runs {{ $value }} versions of Saturn
          description: Its nodes have run {{ $value }} different versions for a day. An upgrade did not reach all of them.
          runbook_url: docs/alerts.md#saturnversionsdiffer
