//! Process and allocator metrics.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use saturn_cluster::encode_metric;

/// The standard metrics of a process, read from /proc when scraped.
#[derive(Debug)]
pub(crate) struct ProcessMetrics;

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let Ok(process) = procfs::process::Process::myself() else { return Ok(()) };
        let Ok(stat) = process.stat() else { return Ok(()) };
        let ticks = procfs::ticks_per_second() as f64;
        let cpu = ConstCounter::new((stat.utime + stat.stime) as f64 / ticks);
        encode_metric(
            &mut encoder,
            "process_cpu_seconds",
            "Total user and system CPU time in seconds",
            &cpu,
        )?;
        let resident = ConstGauge::new(stat.rss.saturating_mul(procfs::page_size()));
        encode_metric(
            &mut encoder,
            "process_resident_memory_bytes",
            "Resident memory size in bytes",
            &resident,
        )?;
        let descriptors = ConstGauge::new(process.fd_count().unwrap_or_default() as u64);
        let started =
            procfs::boot_time_secs().map_or(0, |boot| boot + stat.starttime / procfs::ticks_per_second());
        let help = "Start time of the process in Unix seconds";
        encode_metric(&mut encoder, "process_start_time_seconds", help, &ConstGauge::new(started))?;
        encode_metric(&mut encoder, "process_open_fds", "Open file descriptors", &descriptors)?;
        encode_allocator(&mut encoder)
    }
}

/// Encodes the allocator's statistics. RocksDB and the Rust code share jemalloc.
fn encode_allocator(encoder: &mut DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
    use tikv_jemalloc_ctl::{Access, AsName as _, epoch, stats};
    // The statistics are updated only when the epoch advances.
    if epoch::advance().is_err() {
        return Ok(());
    }
    let gauges = [
        ("allocated", "Bytes allocated by the program and not yet freed", stats::allocated::read()),
        (
            "active",
            "Bytes in active allocator pages; the excess over the allocated bytes is fragmentation",
            stats::active::read(),
        ),
        (
            "resident",
            "Bytes of memory pages that the allocator holds, used or unused",
            stats::resident::read(),
        ),
    ];
    for (name, help, bytes) in gauges {
        let Ok(bytes) = bytes else { continue };
        encode_metric(
            encoder,
            &format!("saturn_allocator_{name}_bytes"),
            help,
            &ConstGauge::new(bytes as u64),
        )?;
    }

    // Arena 4096 stands for the sum of all.
    let counts = [b"stats.arenas.4096.small.nrequests\0", b"stats.arenas.4096.large.nrequests\0"];
    let allocations: u64 = counts.iter().filter_map(|count| Access::<u64>::read(count.name()).ok()).sum();
    let help = "Memory allocations of the program";
    encode_metric(encoder, "saturn_allocator_allocations", help, &ConstCounter::new(allocations))
}
