# promtool test rules hosts_test.yaml
#
# Each test checks the complete set of firing alerts, and includes healthy series that must not fire.
rule_files: [hosts.yaml]
evaluation_interval: 1m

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
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostDown", alertstate="firing", severity="page", job="alone", instance="c"}', value: 1}
          - {labels: 'ALERTS{alertname="HostDown", alertstate="firing", severity="page", job="node", instance="a"}', value: 1}

  - name: HostDiskFull fires for full and fast-filling disks but not for a one-time increase
    interval: 1m
    input_series:
      - {series: 'node_filesystem_avail_bytes{instance="full", mountpoint="/"}', values: '50x240 0x20'}
      - {series: 'node_filesystem_size_bytes{instance="full", mountpoint="/"}', values: '100x260'}
      - {series: 'node_filesystem_readonly{instance="full", mountpoint="/"}', values: '0x260'}
      - {series: 'node_filesystem_avail_bytes{instance="fast", mountpoint="/"}', values: '22-0.05x260'}
      - {series: 'node_filesystem_size_bytes{instance="fast", mountpoint="/"}', values: '100x260'}
      - {series: 'node_filesystem_readonly{instance="fast", mountpoint="/"}', values: '0x260'}
      - {series: 'node_filesystem_avail_bytes{instance="upgraded", mountpoint="/"}', values: '9.5x230 7x30'}
      - {series: 'node_filesystem_size_bytes{instance="upgraded", mountpoint="/"}', values: '100x260'}
      - {series: 'node_filesystem_readonly{instance="upgraded", mountpoint="/"}', values: '0x260'}
      - {series: 'node_filesystem_avail_bytes{instance="upgraded", mountpoint="/boot"}', values: '50x230 0x30'}
      - {series: 'node_filesystem_size_bytes{instance="upgraded", mountpoint="/boot"}', values: '100x260'}
      - {series: 'node_filesystem_readonly{instance="upgraded", mountpoint="/boot"}', values: '0x260'}
      - {series: 'node_filesystem_avail_bytes{instance="image", mountpoint="/image"}', values: '0x260'}
      - {series: 'node_filesystem_size_bytes{instance="image", mountpoint="/image"}', values: '100x260'}
      - {series: 'node_filesystem_readonly{instance="image", mountpoint="/image"}', values: '1x260'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing", severity="page"}', eval_time: 240m, exp_samples: []}
      - expr: ALERTS{alertstate="firing", severity="page"}
        eval_time: 250m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostDiskFull", alertstate="firing", severity="page", instance="fast", mountpoint="/"}', value: 1}
          - {labels: 'ALERTS{alertname="HostDiskFull", alertstate="firing", severity="page", instance="full", mountpoint="/"}', value: 1}

  - name: HostDiskFillsUp fires for filling and almost full disks but not for stable ones
    interval: 1m
    input_series:
      - {series: 'node_filesystem_avail_bytes{instance="grows", mountpoint="/"}', values: '33-0.025x200'}
      - {series: 'node_filesystem_size_bytes{instance="grows", mountpoint="/"}', values: '100x200'}
      - {series: 'node_filesystem_readonly{instance="grows", mountpoint="/"}', values: '0x200'}
      - {series: 'node_filesystem_avail_bytes{instance="little", mountpoint="/boot"}', values: '50x120 4x80'}
      - {series: 'node_filesystem_size_bytes{instance="little", mountpoint="/boot"}', values: '100x200'}
      - {series: 'node_filesystem_readonly{instance="little", mountpoint="/boot"}', values: '0x200'}
      - {series: 'node_filesystem_avail_bytes{instance="steady", mountpoint="/"}', values: '20x200'}
      - {series: 'node_filesystem_size_bytes{instance="steady", mountpoint="/"}', values: '100x200'}
      - {series: 'node_filesystem_readonly{instance="steady", mountpoint="/"}', values: '0x200'}
      - {series: 'node_filesystem_avail_bytes{instance="memory", mountpoint="/run", fstype="tmpfs"}', values: '0x200'}
      - {series: 'node_filesystem_size_bytes{instance="memory", mountpoint="/run", fstype="tmpfs"}', values: '100x200'}
      - {series: 'node_filesystem_readonly{instance="memory", mountpoint="/run", fstype="tmpfs"}', values: '0x200'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 175m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 190m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostDiskFillsUp", alertstate="firing", severity="ticket", instance="grows", mountpoint="/"}', value: 1}
          - {labels: 'ALERTS{alertname="HostDiskFillsUp", alertstate="firing", severity="ticket", instance="little", mountpoint="/boot"}', value: 1}

  - name: HostDiskReadOnly ignores file systems that were always read-only
    interval: 1m
    input_series:
      - {series: 'node_filesystem_readonly{instance="a", mountpoint="/", device_error=""}', values: '0x60 _x1600'}
      - {series: 'node_filesystem_readonly{instance="a", mountpoint="/", device_error="broken"}', values: '_x61 1x1600'}
      - {series: 'node_filesystem_readonly{instance="b", mountpoint="/image"}', values: '1x1600'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 61m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostDiskReadOnly", alertstate="firing", severity="page", instance="a", mountpoint="/", device_error="broken"}', value: 1}

  - name: HostConntrackFull fires near the limit
    interval: 1m
    input_series:
      - {series: 'node_nf_conntrack_entries{instance="a"}', values: '95x20'}
      - {series: 'node_nf_conntrack_entries_limit{instance="a"}', values: '100x20'}
      - {series: 'node_nf_conntrack_entries{instance="b"}', values: '95x3 70x17'}
      - {series: 'node_nf_conntrack_entries_limit{instance="b"}', values: '100x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostConntrackFull", alertstate="firing", severity="page", instance="a"}', value: 1}

  - name: HostInodesShort ignores file systems without an inode limit
    interval: 1m
    input_series:
      - {series: 'node_filesystem_files_free{instance="a", mountpoint="/"}', values: '5x100'}
      - {series: 'node_filesystem_files{instance="a", mountpoint="/"}', values: '100x100'}
      - {series: 'node_filesystem_readonly{instance="a", mountpoint="/"}', values: '0x100'}
      - {series: 'node_filesystem_files_free{instance="b", mountpoint="/"}', values: '20x100'}
      - {series: 'node_filesystem_files{instance="b", mountpoint="/"}', values: '100x100'}
      - {series: 'node_filesystem_readonly{instance="b", mountpoint="/"}', values: '0x100'}
      - {series: 'node_filesystem_files_free{instance="btrfs", mountpoint="/"}', values: '0x100'}
      - {series: 'node_filesystem_files{instance="btrfs", mountpoint="/"}', values: '0x100'}
      - {series: 'node_filesystem_readonly{instance="btrfs", mountpoint="/"}', values: '0x100'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 61m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostInodesShort", alertstate="firing", severity="ticket", instance="a", mountpoint="/"}', value: 1}

  - name: HostMemoryShort fires under memory pressure or without pressure metrics
    interval: 1m
    input_series:
      - {series: 'node_memory_MemAvailable_bytes{instance="waits"}', values: '3x60'}
      - {series: 'node_memory_MemTotal_bytes{instance="waits"}', values: '100x60'}
      - {series: 'node_pressure_memory_waiting_seconds_total{instance="waits"}', values: '0+12x60'}
      - {series: 'node_memory_MemAvailable_bytes{instance="unknown"}', values: '3x60'}
      - {series: 'node_memory_MemTotal_bytes{instance="unknown"}', values: '100x60'}
      - {series: 'node_memory_MemAvailable_bytes{instance="good"}', values: '3x60'}
      - {series: 'node_memory_MemTotal_bytes{instance="good"}', values: '100x60'}
      - {series: 'node_pressure_memory_waiting_seconds_total{instance="good"}', values: '7x60'}
      - {series: 'node_memory_MemAvailable_bytes{instance="free"}', values: '50x60'}
      - {series: 'node_memory_MemTotal_bytes{instance="free"}', values: '100x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostMemoryShort", alertstate="firing", severity="ticket", instance="unknown"}', value: 1}
          - {labels: 'ALERTS{alertname="HostMemoryShort", alertstate="firing", severity="ticket", instance="waits"}', value: 1}

  - name: HostMemoryKills fires only for recent OOM kills
    interval: 1m
    input_series:
      - {series: 'node_vmstat_oom_kill{instance="a"}', values: '2x30 3x90'}
      - {series: 'node_vmstat_oom_kill{instance="b"}', values: '2x120'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostMemoryKills", alertstate="firing", severity="ticket", instance="a"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 100m, exp_samples: []}

  - name: HostOverloaded ignores a host that is merely busy
    interval: 1m
    input_series:
      - {series: 'node_load15{instance="a"}', values: '5x100'}
      - {series: 'node_cpu_seconds_total{instance="a", cpu="0", mode="idle"}', values: '0x100'}
      - {series: 'node_cpu_seconds_total{instance="a", cpu="1", mode="idle"}', values: '0x100'}
      - {series: 'node_load15{instance="b"}', values: '3x100'}
      - {series: 'node_cpu_seconds_total{instance="b", cpu="0", mode="idle"}', values: '0x100'}
      - {series: 'node_cpu_seconds_total{instance="b", cpu="1", mode="idle"}', values: '0x100'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 61m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostOverloaded", alertstate="firing", severity="ticket", instance="a"}', value: 1}

  - name: HostClockWrong fires for skewed and unsynchronized clocks
    interval: 1m
    input_series:
      - {series: 'node_time_seconds{instance="late"}', values: '-5+60x100'}
      - {series: 'node_time_seconds{instance="alone"}', values: '0.1+60x100'}
      - {series: 'node_timex_sync_status{instance="alone"}', values: '0x100'}
      - {series: 'node_timex_maxerror_seconds{instance="alone"}', values: '16x100'}
      - {series: 'node_time_seconds{instance="good"}', values: '0.1+60x100'}
      - {series: 'node_timex_sync_status{instance="good"}', values: '1x100'}
      - {series: 'node_timex_maxerror_seconds{instance="good"}', values: '0.02x100'}
      # Its time server was briefly unreachable.
      - {series: 'node_timex_sync_status{instance="soon"}', values: '0x100'}
      - {series: 'node_timex_maxerror_seconds{instance="soon"}', values: '2x100'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 61m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostClockWrong", alertstate="firing", severity="ticket", instance="alone"}', value: 1}
          - {labels: 'ALERTS{alertname="HostClockWrong", alertstate="firing", severity="ticket", instance="late"}', value: 1}

  - name: HostServiceFailed ignores stopped units
    interval: 1m
    input_series:
      - {series: 'node_systemd_unit_state{instance="a", name="nginx.service", state="failed"}', values: '1x30'}
      - {series: 'node_systemd_unit_state{instance="a", name="nginx.service", state="active"}', values: '0x30'}
      - {series: 'node_systemd_unit_state{instance="a", name="cron.service", state="failed"}', values: '0x30'}
      - {series: 'node_systemd_unit_state{instance="a", name="cron.service", state="inactive"}', values: '1x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostServiceFailed", alertstate="firing", severity="ticket", instance="a", name="nginx.service", state="failed"}', value: 1}

  - name: HostNetworkErrors ignores rare errors and tunnels
    interval: 1m
    input_series:
      - {series: 'node_network_receive_errs_total{instance="a", device="eth0"}', values: '0+20x100'}
      - {series: 'node_network_transmit_errs_total{instance="a", device="eth0"}', values: '0x100'}
      - {series: 'node_network_receive_packets_total{instance="a", device="eth0"}', values: '0+500x100'}
      - {series: 'node_network_transmit_packets_total{instance="a", device="eth0"}', values: '0+500x100'}
      - {series: 'node_network_receive_errs_total{instance="a", device="eth1"}', values: '0x100'}
      - {series: 'node_network_transmit_errs_total{instance="a", device="eth1"}', values: '0+1x100'}
      - {series: 'node_network_receive_packets_total{instance="a", device="eth1"}', values: '0+500x100'}
      - {series: 'node_network_transmit_packets_total{instance="a", device="eth1"}', values: '0+500x100'}
      - {series: 'node_network_receive_errs_total{instance="a", device="wg0"}', values: '0x100'}
      - {series: 'node_network_transmit_errs_total{instance="a", device="wg0"}', values: '0+5x100'}
      - {series: 'node_network_receive_packets_total{instance="a", device="wg0"}', values: '0x100'}
      - {series: 'node_network_transmit_packets_total{instance="a", device="wg0"}', values: '0x100'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 62m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostNetworkErrors", alertstate="firing", severity="ticket", instance="a", device="eth0"}', value: 1}

  - name: HostRaidDegraded fires for md and ZFS
    interval: 1m
    input_series:
      - {series: 'node_md_disks_required{instance="a", device="md0"}', values: '2x30'}
      - {series: 'node_md_disks{instance="a", device="md0", state="active"}', values: '1x30'}
      - {series: 'node_md_disks{instance="a", device="md0", state="failed"}', values: '1x30'}
      - {series: 'node_md_disks_required{instance="a", device="md1"}', values: '2x30'}
      - {series: 'node_md_disks{instance="a", device="md1", state="active"}', values: '2x30'}
      - {series: 'node_md_disks{instance="a", device="md1", state="failed"}', values: '0x30'}
      - {series: 'node_zfs_zpool_state{instance="a", zpool="tank", state="degraded"}', values: '1x30'}
      - {series: 'node_zfs_zpool_state{instance="a", zpool="tank", state="online"}', values: '0x30'}
      - {series: 'node_zfs_zpool_state{instance="a", zpool="root", state="degraded"}', values: '0x30'}
      - {series: 'node_zfs_zpool_state{instance="a", zpool="root", state="online"}', values: '1x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostRaidDegraded", alertstate="firing", severity="ticket", instance="a", device="md0"}', value: 1}
          - {labels: 'ALERTS{alertname="HostRaidDegraded", alertstate="firing", severity="ticket", instance="a", zpool="tank", state="degraded"}', value: 1}

  - name: HostTooHot ignores warm sensors and sensors without a limit
    interval: 1m
    input_series:
      - {series: 'node_hwmon_temp_celsius{instance="a", chip="cpu0", sensor="temp1"}', values: '97x30'}
      - {series: 'node_hwmon_temp_crit_celsius{instance="a", chip="cpu0", sensor="temp1"}', values: '100x30'}
      - {series: 'node_hwmon_temp_celsius{instance="a", chip="cpu1", sensor="temp1"}', values: '80x30'}
      - {series: 'node_hwmon_temp_crit_celsius{instance="a", chip="cpu1", sensor="temp1"}', values: '100x30'}
      - {series: 'node_hwmon_temp_celsius{instance="a", chip="board", sensor="temp1"}', values: '30x30'}
      - {series: 'node_hwmon_temp_crit_celsius{instance="a", chip="board", sensor="temp1"}', values: '0x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostTooHot", alertstate="firing", severity="ticket", instance="a", chip="cpu0", sensor="temp1"}', value: 1}

  - name: HostFileDescriptorsShort fires near the limit
    interval: 1m
    input_series:
      - {series: 'node_filefd_allocated{instance="a"}', values: '900x30'}
      - {series: 'node_filefd_maximum{instance="a"}', values: '1000x30'}
      - {series: 'node_filefd_allocated{instance="b"}', values: '900x30'}
      - {series: 'node_filefd_maximum{instance="b"}', values: '9.2e18x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostFileDescriptorsShort", alertstate="firing", severity="ticket", instance="a"}', value: 1}

  - name: HostRebooted ignores new hosts
    interval: 1m
    input_series:
      - {series: 'node_boot_time_seconds{instance="a"}', values: '-99999x89 5400x110'}
      - {series: 'node_boot_time_seconds{instance="b"}', values: '-99999x200'}
      - {series: 'node_boot_time_seconds{instance="new"}', values: '_x90 5400x110'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 89m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 91m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostRebooted", alertstate="firing", severity="info", instance="a"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 155m, exp_samples: []}

  - name: agent alerts fire for missing heartbeats, lost samples and spool failures but not for reboots
    interval: 1m
    input_series:
      - {series: 'saturn_agent_last_seen_timestamp_seconds{instance="a"}', values: '0+60x10 600x20'}
      - {series: 'saturn_agent_last_seen_timestamp_seconds{instance="b"}', values: '0+60x16 960x3 1260+60x10'}
      - {series: 'saturn_agent_samples_total{instance="b", result="sent"}', values: '0+100x30'}
      - {series: 'saturn_agent_samples_total{instance="b", result="dropped"}', values: '0x30'}
      - {series: 'saturn_agent_samples_total{instance="c", result="refused"}', values: '0+1x30'}
      - {series: 'saturn_agent_spool_usable{instance="b"}', values: '1x30'}
      - {series: 'saturn_agent_spool_usable{instance="d"}', values: '0x30'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="HostSilent", alertstate="firing", severity="page", instance="a"}', value: 1}
          - {labels: 'ALERTS{alertname="HostAgentLosesSamples", alertstate="firing", severity="ticket", instance="c", result="refused"}', value: 1}
          - {labels: 'ALERTS{alertname="HostAgentSpoolFails", alertstate="firing", severity="ticket", instance="d"}', value: 1}

  - name: Windows hosts have the same alerts
    interval: 1m
    input_series:
      - {series: 'windows_logical_disk_free_bytes{instance="a", volume="C:"}', values: '0x100'}
      - {series: 'windows_logical_disk_size_bytes{instance="a", volume="C:"}', values: '100x100'}
      - {series: 'windows_logical_disk_free_bytes{instance="a", volume="D:"}', values: '20x100'}
      - {series: 'windows_logical_disk_size_bytes{instance="a", volume="D:"}', values: '100x100'}
      - {series: 'windows_logical_disk_free_bytes{instance="a", volume="HarddiskVolume1"}', values: '0x100'}
      - {series: 'windows_logical_disk_size_bytes{instance="a", volume="HarddiskVolume1"}', values: '100x100'}
      - {series: 'windows_memory_available_bytes{instance="a"}', values: '4x100'}
      - {series: 'windows_memory_physical_total_bytes{instance="a"}', values: '100x100'}
      - {series: 'windows_net_packets_received_errors_total{instance="a", nic="e"}', values: '0+5x100'}
      - {series: 'windows_net_packets_outbound_errors_total{instance="a", nic="e"}', values: '0x100'}
      - {series: 'windows_net_packets_received_total{instance="a", nic="e"}', values: '0+100x100'}
      - {series: 'windows_net_packets_sent_total{instance="a", nic="e"}', values: '0+100x100'}
      - {series: 'windows_system_boot_time_timestamp{instance="a"}', values: '-9000x70 4200x30'}
      - {series: 'windows_service_state{instance="a", service="sql", state="stopped"}', values: '1x100'}
      - {series: 'windows_service_start_mode{instance="a", service="sql", start_mode="auto"}', values: '1x100'}
      - {series: 'windows_service_info{instance="a", service="sql", delayed_start="false", trigger_start="false"}', values: '1x100'}
      - {series: 'windows_service_state{instance="a", service="update", state="stopped"}', values: '1x100'}
      - {series: 'windows_service_start_mode{instance="a", service="update", start_mode="auto"}', values: '1x100'}
      - {series: 'windows_service_info{instance="a", service="update", delayed_start="true", trigger_start="false"}', values: '1x100'}
      - {series: 'windows_service_state{instance="a", service="fax", state="stopped"}', values: '1x100'}
      - {series: 'windows_service_start_mode{instance="a", service="fax", start_mode="manual"}', values: '1x100'}
      - {series: 'windows_service_info{instance="a", service="fax", delayed_start="false", trigger_start="false"}', values: '1x100'}
    promql_expr_test:
      - expr: count by (alertname, volume, name, nic) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="HostDiskFull", volume="C:"}', value: 1}
          - {labels: '{alertname="HostDiskFillsUp", volume="C:"}', value: 1}
          - {labels: '{alertname="HostMemoryShort"}', value: 1}
          - {labels: '{alertname="HostNetworkErrors", nic="e"}', value: 1}
          - {labels: '{alertname="HostRebooted"}', value: 1}
          - {labels: '{alertname="HostServiceFailed", name="sql"}', value: 1}
