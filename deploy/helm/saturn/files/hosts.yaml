# Alert rules for hosts, based on the metrics of saturn-agent, node_exporter or windows_exporter. Runbooks: docs/alerts.md.
#
# severity: page    services on the host are failing or will fail within hours. Respond immediately.
#           ticket  no impact yet. Respond on the next working day.
#           info    informational. Route it to a chat channel or drop it.
groups:
  - name: hosts
    rules:
      # Services are affected.
      - alert: HostDown
        # Covers jobs that scraped an exporter of host metrics in the last 4 days, so that the alert lasts through a weekend.
        expr: |
          up == 0
            and on (cluster, namespace, job)
              present_over_time((group by (cluster, namespace, job) (node_exporter_build_info or windows_exporter_build_info))[4d:5m])
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Host {{ $labels.instance }} is down
          description: Prometheus has failed to scrape host {{ $labels.instance }} for 5 minutes. The host, its network or its exporter is down.
          runbook_url: docs/alerts.md#hostdown

      - alert: HostSilent
        # The cluster keeps writing this series for 7 days, or until the host is retired.
        expr: time() - saturn_agent_last_seen_timestamp_seconds > 120
        for: 3m
        labels: {severity: page}
        annotations:
          summary: Host {{ $labels.instance }} is not reporting
          description: The last heartbeat from the agent on host {{ $labels.instance }} arrived {{ $value | humanizeDuration }} ago. The host, its network or the agent is down.
          runbook_url: docs/alerts.md#hostsilent

      - alert: HostDiskFull
        # A full /boot only blocks upgrades, so it is left to HostDiskFillsUp.
        expr: |
          (
            node_filesystem_avail_bytes{fstype!="tmpfs", mountpoint!~"/boot.*"} / node_filesystem_size_bytes < 0.01
            or
            node_filesystem_avail_bytes{fstype!="tmpfs", mountpoint!~"/boot.*"} / node_filesystem_size_bytes < 0.1
              and predict_linear(node_filesystem_avail_bytes[4h], 4 * 3600) < 0
          )
            and node_filesystem_readonly == 0
          or
          windows_logical_disk_free_bytes{volume!~"HarddiskVolume.*"} / windows_logical_disk_size_bytes < 0.01
          or
          windows_logical_disk_free_bytes{volume!~"HarddiskVolume.*"} / windows_logical_disk_size_bytes < 0.1
            and predict_linear(windows_logical_disk_free_bytes[4h], 4 * 3600) < 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.mountpoint }}{{ $labels.volume }} on {{ $labels.instance }} is full or will be full within 4 hours"
          description: File system {{ $labels.mountpoint }}{{ $labels.volume }} on host {{ $labels.instance }} has {{ $value | humanizePercentage }} free space. Writes to it fail when it is full.
          runbook_url: docs/alerts.md#hostdiskfull

      - alert: HostDiskReadOnly
        # Some file systems are always read-only. Alert only if it was writable in the last 4 days.
        expr: |
          node_filesystem_readonly == 1
            and ignoring (device_error) min_over_time(node_filesystem_readonly[4d:30m]) == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.mountpoint }} on {{ $labels.instance }} has become read-only"
          description: File system {{ $labels.mountpoint }} on host {{ $labels.instance }} is no longer writable. The kernel remounts a file system read-only after disk errors.
          runbook_url: docs/alerts.md#hostdiskreadonly

      - alert: HostConntrackFull
        expr: node_nf_conntrack_entries / node_nf_conntrack_entries_limit > 0.9
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Conntrack table of {{ $labels.instance }} is almost full
          description: The connection tracking table of host {{ $labels.instance }} is {{ $value | humanizePercentage }} full. When it is full, the kernel drops new connections.
          runbook_url: docs/alerts.md#hostconntrackfull

      # No impact yet.
      - alert: HostDiskFillsUp
        expr: |
          (
            node_filesystem_avail_bytes{fstype!="tmpfs"} / node_filesystem_size_bytes < 0.05
            or
            node_filesystem_avail_bytes{fstype!="tmpfs"} / node_filesystem_size_bytes < 0.3
              and predict_linear(node_filesystem_avail_bytes[1d], 2 * 86400) < 0
          )
            and node_filesystem_readonly == 0
          or
          windows_logical_disk_free_bytes{volume!~"HarddiskVolume.*"} / windows_logical_disk_size_bytes < 0.05
          or
          windows_logical_disk_free_bytes{volume!~"HarddiskVolume.*"} / windows_logical_disk_size_bytes < 0.3
            and predict_linear(windows_logical_disk_free_bytes[1d], 2 * 86400) < 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.mountpoint }}{{ $labels.volume }} on {{ $labels.instance }} is almost full or will be full within 2 days"
          description: File system {{ $labels.mountpoint }}{{ $labels.volume }} on host {{ $labels.instance }} has {{ $value | humanizePercentage }} free space.
          runbook_url: docs/alerts.md#hostdiskfillsup

      - alert: HostInodesShort
        expr: |
          node_filesystem_files_free{fstype!="tmpfs"} / node_filesystem_files < 0.1
            and node_filesystem_readonly == 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.mountpoint }} on {{ $labels.instance }} is running out of inodes"
          description: File system {{ $labels.mountpoint }} on host {{ $labels.instance }} has {{ $value | humanizePercentage }} free inodes. Without inodes, no files can be created, even if there is free space.
          runbook_url: docs/alerts.md#hostinodesshort

      - alert: HostMemoryShort
        # Low memory is harmless without memory pressure. Not every kernel reports pressure.
        expr: |
          node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes < 0.05
            unless rate(node_pressure_memory_waiting_seconds_total[15m]) < 0.01
          or
          windows_memory_available_bytes / windows_memory_physical_total_bytes < 0.05
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is low on memory"
          description: Host {{ $labels.instance }} has {{ $value | humanizePercentage }} of its memory available. Processes slow down and may be OOM-killed.
          runbook_url: docs/alerts.md#hostmemoryshort

      - alert: HostDiskForecast
        # The value is the number of days left. A trend needs three days of history. Unlike the straight line,
        # the median daily change ignores a clean-up.
        expr: |
          (
            node_filesystem_avail_bytes{fstype!="tmpfs"}
              / (quantile_over_time(0.5, (node_filesystem_avail_bytes{fstype!="tmpfs"} offset 1d - node_filesystem_avail_bytes{fstype!="tmpfs"})[6d:1h]) > 0) < 14
            or
            node_filesystem_avail_bytes{fstype!="tmpfs"}
              / (-86400 * deriv(node_filesystem_avail_bytes{fstype!="tmpfs"}[7d:1h]) > 0) < 14
          )
            and count_over_time(node_filesystem_avail_bytes{fstype!="tmpfs"}[7d:1h]) > 72
        for: 6h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.mountpoint }} on {{ $labels.instance }} will be full within two weeks"
          description: 'At the trend of the last week, file system {{ $labels.mountpoint }} on host {{ $labels.instance }} will be full in {{ $value | printf "%.0f" }} days.'
          runbook_url: docs/alerts.md#hostdiskforecast

      - alert: HostMemoryForecast
        expr: |
          (
            node_memory_MemAvailable_bytes
              / (quantile_over_time(0.5, (node_memory_MemAvailable_bytes offset 1d - node_memory_MemAvailable_bytes)[6d:1h]) > 0) < 14
            or
            node_memory_MemAvailable_bytes
              / (-86400 * deriv(node_memory_MemAvailable_bytes[7d:1h]) > 0) < 14
          )
            and count_over_time(node_memory_MemAvailable_bytes[7d:1h]) > 72
        for: 6h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} will run out of memory within two weeks"
          description: 'At the trend of the last week, host {{ $labels.instance }} will have no available memory in {{ $value | printf "%.0f" }} days.'
          runbook_url: docs/alerts.md#hostmemoryforecast

      - alert: HostMemoryKills
        expr: increase(node_vmstat_oom_kill[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: OOM kills on {{ $labels.instance }}
          description: In the last hour, the kernel of host {{ $labels.instance }} killed processes because the host or a container ran out of memory.
          runbook_url: docs/alerts.md#hostmemorykills

      - alert: HostOverloaded
        expr: node_load15 / count without (cpu, mode) (node_cpu_seconds_total{mode="idle"}) > 2
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is overloaded"
          description: The load average of host {{ $labels.instance }} has been high for an hour and is now {{ $value | humanize }} per CPU core.
          runbook_url: docs/alerts.md#hostoverloaded

      - alert: HostClockWrong
        expr: |
          abs(node_time_seconds - timestamp(node_time_seconds)) > 1
            or node_timex_sync_status == 0 and node_timex_maxerror_seconds >= 16
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: Clock of {{ $labels.instance }} is wrong or not synchronized
          description: The clock of host {{ $labels.instance }} differs from the clock of Prometheus by more than a second, or is not synchronized with a time server.
          runbook_url: docs/alerts.md#hostclockwrong

      - alert: HostServiceFailed
        # On Windows, services with a delayed or triggered start stop by themselves when they are idle.
        expr: |
          node_systemd_unit_state{state="failed"} == 1
          or
          label_replace(windows_service_state{state="stopped"} == 1, "name", "$1", "service", "(.+)")
            and ignoring (state, start_mode, name) windows_service_start_mode{start_mode="auto"} == 1
            and on (cluster, namespace, job, instance, service) windows_service_info{delayed_start="false", trigger_start="false"}
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.name }} on {{ $labels.instance }} has failed"
          description: The service {{ $labels.name }} on host {{ $labels.instance }} has been down for 15 minutes.
          runbook_url: docs/alerts.md#hostservicefailed

      - alert: HostAgentLosesSamples
        expr: increase(saturn_agent_samples_total{result!="sent"}[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: Agent on {{ $labels.instance }} is losing samples ({{ $labels.result }})
          description: In the last hour, the agent on host {{ $labels.instance }} failed to deliver {{ $value | humanize }} samples to {{ $labels.receiver }} (result {{ $labels.result }}).
          runbook_url: docs/alerts.md#hostagentlosessamples

      - alert: HostAgentSpoolFails
        expr: saturn_agent_spool_usable == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Agent on {{ $labels.instance }} cannot write to its spool
          description: The agent on host {{ $labels.instance }} buffers samples in memory only. A restart during an outage loses them.
          runbook_url: docs/alerts.md#hostagentspoolfails

      - alert: HostNetworkErrors
        # Tunnels count packets to absent peers as errors.
        expr: |
          (rate(node_network_receive_errs_total{device!~"(tap|tun|veth|wg).*"}[10m]) + rate(node_network_transmit_errs_total[10m]))
            / (rate(node_network_receive_packets_total[10m]) + rate(node_network_transmit_packets_total[10m])) > 0.01
          or
          (rate(windows_net_packets_received_errors_total[10m]) + rate(windows_net_packets_outbound_errors_total[10m]))
            / (rate(windows_net_packets_received_total[10m]) + rate(windows_net_packets_sent_total[10m])) > 0.01
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: Network interface {{ $labels.device }}{{ $labels.nic }} on {{ $labels.instance }} has errors
          description: Interface {{ $labels.device }}{{ $labels.nic }} on host {{ $labels.instance }} has had a high packet error rate for an hour, currently {{ $value | humanizePercentage }}. Connections are slow.
          runbook_url: docs/alerts.md#hostnetworkerrors

      - alert: HostRaidDegraded
        expr: |
          node_md_disks_required - ignoring (state) node_md_disks{state="active"} > 0
            or node_zfs_zpool_state{state!="online"} == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: RAID {{ $labels.device }}{{ $labels.zpool }} on {{ $labels.instance }} is degraded
          description: A disk of RAID {{ $labels.device }}{{ $labels.zpool }} on host {{ $labels.instance }} has failed or is missing. Another disk failure may cause data loss.
          runbook_url: docs/alerts.md#hostraiddegraded

      - alert: HostTooHot
        # Some sensors have no limit, and report 0 or another low number.
        expr: node_hwmon_temp_celsius > (node_hwmon_temp_crit_celsius > 40) - 5
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is overheating"
          description: Sensor {{ $labels.sensor }} of {{ $labels.chip }} on host {{ $labels.instance }} reads {{ $value | humanize }} °C, close to its critical temperature. The host may throttle or shut down.
          runbook_url: docs/alerts.md#hosttoohot

      - alert: HostFileDescriptorsShort
        expr: node_filefd_allocated / node_filefd_maximum > 0.8
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is running out of file descriptors"
          description: Host {{ $labels.instance }} uses {{ $value | humanizePercentage }} of the kernel's file descriptor limit. At the limit, processes cannot open files or connections.
          runbook_url: docs/alerts.md#hostfiledescriptorsshort

      # Informational.
      - alert: HostRebooted
        # The second condition excludes new hosts.
        expr: |
          node_boot_time_seconds > time() - 3600
            and node_boot_time_seconds offset 1h
          or
          windows_system_boot_time_timestamp > time() - 3600
            and windows_system_boot_time_timestamp offset 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has rebooted"
          description: Host {{ $labels.instance }} booted at {{ $value | humanizeTimestamp }}.
          runbook_url: docs/alerts.md#hostrebooted
