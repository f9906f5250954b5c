# Alert rules for hosts, over the metrics of saturn-agent or node_exporter. What each one means and what to do: docs/alerts.md.
#
# severity: page    programs on the host fail, or will within hours: wake somebody.
#           ticket  nobody notices yet: look at it on the next working day.
#           info    for the record: send it to nobody, or to a chat room.
groups:
  - name: hosts
    rules:
      # Programs fail.
      - alert: HostDown
        # A job is one of hosts if node_exporter has answered in it within the last 4 days, so that the alert outlasts a weekend.
        expr: |
          up == 0
            and on (cluster, namespace, job)
              present_over_time((group by (cluster, namespace, job) (node_exporter_build_info))[4d:5m])
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Host {{ $labels.instance }} is down
          description: Host {{ $labels.instance }} has not answered Prometheus for 5 minutes. The host, the network to it, or only node_exporter is down.
          runbook_url: docs/alerts.md#hostdown

      - alert: HostSilent
        # The cluster goes on writing this series, for 7 days or until the host is retired.
        expr: time() - saturn_agent_last_seen_timestamp_seconds > 120
        for: 3m
        labels: {severity: page}
        annotations:
          summary: Host {{ $labels.instance }} is silent
          description: The agent on host {{ $labels.instance }} was last heard {{ $value | humanizeDuration }} ago. The host, the network from it, or only the agent is down.
          runbook_url: docs/alerts.md#hostsilent

      - alert: HostDiskFull
        # A full /boot only stops upgrades: HostDiskFillsUp reports it.
        expr: |
          (
            node_filesystem_avail_bytes{fstype!="tmpfs", mountpoint!~"/boot.*"} / node_filesystem_size_bytes < 0.01
            or
            node_filesystem_avail_bytes{fstype!="tmpfs", mountpoint!~"/boot.*"} / node_filesystem_size_bytes < 0.1
              and predict_linear(node_filesystem_avail_bytes[4h], 4 * 3600) < 0
          )
            and node_filesystem_readonly == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.mountpoint }} on {{ $labels.instance }} is full, or will be within 4 hours"
          description: The file system {{ $labels.mountpoint }} on host {{ $labels.instance }} has {{ $value | humanizePercentage }} of its space left. Programs that write there fail when it is full.
          runbook_url: docs/alerts.md#hostdiskfull

      - alert: HostDiskReadOnly
        # Some file systems are always read-only. This one was writable within the last 4 days.
        expr: |
          node_filesystem_readonly == 1
            and ignoring (device_error) min_over_time(node_filesystem_readonly[4d:30m]) == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.mountpoint }} on {{ $labels.instance }} has become read-only"
          description: Programs cannot write to the file system {{ $labels.mountpoint }} on host {{ $labels.instance }}. The kernel makes a file system read-only when its disk returns errors.
          runbook_url: docs/alerts.md#hostdiskreadonly

      - alert: HostConntrackFull
        expr: node_nf_conntrack_entries / node_nf_conntrack_entries_limit > 0.9
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} will soon drop new connections"
          description: The connection tracking table of host {{ $labels.instance }} is {{ $value | humanizePercentage }} full. When it is full, the kernel drops the packets of new connections.
          runbook_url: docs/alerts.md#hostconntrackfull

      # Nobody notices yet.
      - alert: HostDiskFillsUp
        expr: |
          (
            node_filesystem_avail_bytes{fstype!="tmpfs"} / node_filesystem_size_bytes < 0.05
            or
            node_filesystem_avail_bytes{fstype!="tmpfs"} / node_filesystem_size_bytes < 0.3
              and predict_linear(node_filesystem_avail_bytes[1d], 2 * 86400) < 0
          )
            and node_filesystem_readonly == 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.mountpoint }} on {{ $labels.instance }} is almost full, or will be full within 2 days"
          description: The file system {{ $labels.mountpoint }} on host {{ $labels.instance }} has {{ $value | humanizePercentage }} of its space left.
          runbook_url: docs/alerts.md#hostdiskfillsup

      - alert: HostInodesShort
        expr: |
          node_filesystem_files_free{fstype!="tmpfs"} / node_filesystem_files < 0.1
            and node_filesystem_readonly == 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.mountpoint }} on {{ $labels.instance }} can hold few more files"
          description: The file system {{ $labels.mountpoint }} on host {{ $labels.instance }} has {{ $value | humanizePercentage }} of its inodes left. Without inodes, programs cannot create files, even if there is free space.
          runbook_url: docs/alerts.md#hostinodesshort

      - alert: HostMemoryShort
        # Little free memory does no harm while no program waits for it. Not every kernel measures the waiting.
        expr: |
          node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes < 0.05
            unless rate(node_pressure_memory_waiting_seconds_total[15m]) < 0.01
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has too little memory"
          description: Host {{ $labels.instance }} has {{ $value | humanizePercentage }} of its memory left. Programs become slow, and the kernel may kill some.
          runbook_url: docs/alerts.md#hostmemoryshort

      - alert: HostMemoryKills
        expr: increase(node_vmstat_oom_kill[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: The kernel of {{ $labels.instance }} killed programs for their memory
          description: Within the last hour, the kernel of host {{ $labels.instance }} killed processes because the host or a container ran out of memory.
          runbook_url: docs/alerts.md#hostmemorykills

      - alert: HostOverloaded
        expr: node_load15 / count without (cpu, mode) (node_cpu_seconds_total{mode="idle"}) > 2
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has more work than its processors can do"
          description: For an hour, {{ $value | humanize }} processes per processor core of host {{ $labels.instance }} have been running or waiting.
          runbook_url: docs/alerts.md#hostoverloaded

      - alert: HostClockWrong
        expr: |
          abs(node_time_seconds - timestamp(node_time_seconds)) > 1
            or node_timex_sync_status == 0 and node_timex_maxerror_seconds >= 16
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: The clock of {{ $labels.instance }} is wrong or not synchronised
          description: The clock of host {{ $labels.instance }} differs from that of Prometheus by more than a second, or no time server corrects it.
          runbook_url: docs/alerts.md#hostclockwrong

      - alert: HostServiceFailed
        expr: node_systemd_unit_state{state="failed"} == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.name }} on {{ $labels.instance }} has failed"
          description: The systemd unit {{ $labels.name }} on host {{ $labels.instance }} has failed, and systemd does not start it again.
          runbook_url: docs/alerts.md#hostservicefailed

      - alert: HostAgentLosesSamples
        expr: increase(saturn_agent_samples_total{result!="sent"}[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: Samples of {{ $labels.instance }} were {{ $labels.result }}
          description: '{{ $value | humanize }} samples of the agent on host {{ $labels.instance }} were {{ $labels.result }} in the last hour, and have not reached {{ $labels.receiver }}.'
          runbook_url: docs/alerts.md#hostagentlosessamples

      - alert: HostAgentSpoolFails
        expr: saturn_agent_spool_usable == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: The agent on {{ $labels.instance }} cannot write its spool
          description: The agent on host {{ $labels.instance }} keeps samples only in memory. A restart during an outage loses them.
          runbook_url: docs/alerts.md#hostagentspoolfails

      - alert: HostNetworkErrors
        # Tunnels count packets to absent peers as errors.
        expr: |
          (rate(node_network_receive_errs_total{device!~"(tap|tun|veth|wg).*"}[10m]) + rate(node_network_transmit_errs_total[10m]))
            / (rate(node_network_receive_packets_total[10m]) + rate(node_network_transmit_packets_total[10m])) > 0.01
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: The network interface {{ $labels.device }} of {{ $labels.instance }} has errors
          description: For an hour, {{ $value | humanizePercentage }} of the packets of {{ $labels.device }} on host {{ $labels.instance }} have been damaged. Connections are slow.
          runbook_url: docs/alerts.md#hostnetworkerrors

      - alert: HostRaidDegraded
        expr: |
          node_md_disks_required - ignoring (state) node_md_disks{state="active"} > 0
            or node_zfs_zpool_state{state!="online"} == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: RAID {{ $labels.device }}{{ $labels.zpool }} on {{ $labels.instance }} lacks a disk
          description: A disk of RAID {{ $labels.device }}{{ $labels.zpool }} on host {{ $labels.instance }} has failed or is missing. If another one fails, the data may be lost.
          runbook_url: docs/alerts.md#hostraiddegraded

      - alert: HostTooHot
        # Some sensors have no limit, and report 0 or another low number.
        expr: node_hwmon_temp_celsius > (node_hwmon_temp_crit_celsius > 40) - 5
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is too hot"
          description: Sensor {{ $labels.sensor }} of {{ $labels.chip }} on host {{ $labels.instance }} measures {{ $value | humanize }} °C, close to the limit of the hardware. The host becomes slow, and may switch itself off.
          runbook_url: docs/alerts.md#hosttoohot

      - alert: HostFileDescriptorsShort
        expr: node_filefd_allocated / node_filefd_maximum > 0.8
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has too many open files"
          description: The programs on host {{ $labels.instance }} have opened {{ $value | humanizePercentage }} of the files that the kernel allows. At the limit, no program can open a file or a connection.
          runbook_url: docs/alerts.md#hostfiledescriptorsshort

      # For the record.
      - alert: HostRebooted
        # Without the second line, each new host would be reported.
        expr: |
          node_boot_time_seconds > time() - 3600
            and node_boot_time_seconds offset 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has restarted"
          description: Host {{ $labels.instance }} started at {{ $value | humanizeTimestamp }}.
          runbook_url: docs/alerts.md#hostrebooted
