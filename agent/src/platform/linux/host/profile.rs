//! Assigns host metrics to the collection profiles. Names omit the `node_` prefix, and a trailing `*` matches
//! any suffix.

use crate::config::agent::Profile;

/// The metrics that common alerts and the node mixin use.
const SMALL: &str = "\
    scrape_collector_success nf_conntrack_entries nf_conntrack_entries_limit cpu_seconds_total disk_io_now \
    disk_io_time_seconds_total disk_io_time_weighted_seconds_total disk_read_bytes_total \
    disk_read_time_seconds_total disk_reads_completed_total disk_write_time_seconds_total \
    disk_writes_completed_total disk_written_bytes_total filefd_allocated filefd_maximum filesystem_avail_bytes \
    filesystem_device_error filesystem_files filesystem_files_free filesystem_readonly filesystem_size_bytes load1 \
    load15 load5 memory_Buffers_bytes memory_Cached_bytes memory_MemAvailable_bytes memory_MemFree_bytes \
    memory_MemTotal_bytes memory_Slab_bytes memory_SwapFree_bytes memory_SwapTotal_bytes \
    network_receive_bytes_total network_receive_drop_total network_receive_errs_total \
    network_receive_packets_total network_transmit_bytes_total network_transmit_drop_total \
    network_transmit_errs_total network_transmit_packets_total os_info pressure_cpu_waiting_seconds_total \
    pressure_io_waiting_seconds_total pressure_memory_waiting_seconds_total boot_time_seconds \
    context_switches_total procs_blocked procs_running textfile_scrape_error time_seconds timex_maxerror_seconds \
    timex_offset_seconds timex_sync_status uname_info vmstat_oom_kill vmstat_pgmajfault \
    bonding_* edac_correctable_errors_total edac_uncorrectable_errors_total hwmon_temp_* md_disks* md_state \
    systemd_* textfile_* zfs_zpool_state";

/// The metrics that no common dashboard shows.
const ONLY_FULL: &str = "\
    entropy_pool_size_bits memory_Balloon_bytes memory_FileHugePages_bytes memory_FilePmdMapped_bytes \
    memory_SecPageTables_bytes network_address_assign_type network_carrier_down_changes_total \
    network_carrier_up_changes_total network_device_id network_dormant network_flags network_iface_id \
    network_iface_link network_iface_link_mode network_name_assign_type network_net_dev_group \
    network_protocol_type netstat_UdpLite6_InErrors netstat_UdpLite_InErrors os_version selinux_enabled \
    time_zone_offset_seconds \
    nf_conntrack_stat_* time_clocksource_* timex_pps_*";

/// The smallest profile that includes a metric.
pub(crate) fn of(metric: &str) -> Profile {
    let Some(name) = metric.strip_prefix("node_") else { return Profile::Small };
    let is_in = |list: &str| {
        list.split(' ').any(|one| one.strip_suffix('*').map_or(one == name, |start| name.starts_with(start)))
    };
    match (is_in(SMALL), is_in(ONLY_FULL)) {
        (true, _) => Profile::Small,
        (_, true) => Profile::Full,
        _ => Profile::Standard,
    }
}
