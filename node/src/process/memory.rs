//! Computes the memory budget of requests: the memory that the node may use, minus what the rest of the node
//! holds.
//!
//! The rest of the node (series, samples before a flush, caches) grows and shrinks. The allocator reports the
//! memory in use, and the budget knows what requests have taken; the difference is the rest of the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use saturn_cluster::encode_metric;
use saturn_model::MemoryPool;
use saturn_storage::EngineOptions;
use tikv_jemalloc_ctl::{Access as _, AsName as _, background_thread, epoch, stats};

/// Tenths of the usable memory that requests and the rest of the node share. The remainder is for memory that is
/// freed but not returned yet, for stacks, and for growth between two measurements.
const USED_TENTHS: u64 = 8;
/// Requests always get at least one part in this many of the usable memory, so that some of them succeed.
const REQUESTS_MIN_PART: u64 = 16;
/// Time between two measurements.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);

/// Makes the allocator return pages one second after their last use instead of ten, so that the rest of the host
/// can use what a request freed. Call this before other threads start.
pub(crate) fn tune_allocator() {
    const DECAY_MS: isize = 1000;
    // If this fails, memory is only returned later.
    let _ = background_thread::write(true);
    for setting in [&b"arenas.dirty_decay_ms\0"[..], &b"arena.0.dirty_decay_ms\0"[..]] {
        let _ = setting.name().write(DECAY_MS);
    }
}

/// Keeps the limit of `memory` up to date. Never returns. `usable_bytes` is the node's memory limit, or 0 if
/// that is unknown.
pub(crate) async fn watch(memory: MemoryPool, usable_bytes: Arc<AtomicU64>) {
    loop {
        let usable = usable_bytes.load(Ordering::Relaxed);
        if let Some(in_use) = bytes_in_use().filter(|_| usable > 0) {
            memory.set_bytes_max(for_requests(usable, in_use, memory.reserved() as u64));
        }
        tokio::time::sleep(MEASURE_INTERVAL).await;
    }
}

/// The size of the allocator's active pages.
fn bytes_in_use() -> Option<u64> {
    epoch::advance().ok()?;
    stats::active::read().ok().map(|bytes| bytes as u64)
}

fn for_requests(usable: u64, in_use: u64, taken: u64) -> usize {
    let others = in_use.saturating_sub(taken);
    let left = (usable / 10 * USED_TENTHS).saturating_sub(others).max(usable / REQUESTS_MIN_PART);
    usize::try_from(left).unwrap_or(usize::MAX)
}

/// Exports the budget as metrics.
#[derive(Debug)]
pub(crate) struct MemoryMetrics(pub(crate) MemoryPool);

impl Collector for MemoryMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let memory = &self.0;
        let help = "Bytes of memory held by queries, request bodies, responses and connections";
        encode_metric(
            &mut encoder,
            "saturn_node_request_memory_bytes",
            help,
            &ConstGauge::new(memory.reserved() as u64),
        )?;
        let help = "Current limit on the bytes of memory that requests may hold";
        encode_metric(
            &mut encoder,
            "saturn_node_request_memory_max_bytes",
            help,
            &ConstGauge::new(memory.bytes_max() as u64),
        )?;
        let help = "Memory reservations by requests that were rejected";
        let name = "saturn_node_request_memory_refused";
        encode_metric(&mut encoder, name, help, &ConstCounter::new(memory.rejections()))
    }
}

/// Exposes the limits that forecasts compare the usage of a node with. Without a limit, the value is infinite.
pub(crate) fn register_limits(
    registry: &mut Registry,
    memory_bytes_max: Option<u64>,
    storage: &EngineOptions,
) {
    let finite = |limit: u64| Some(limit).filter(|limit| *limit < u64::MAX);
    for (name, help, limit) in [
        ("saturn_node_memory_max_bytes", "Memory that the node may use", memory_bytes_max),
        (
            "saturn_storage_series_max",
            "Limit on the series in memory",
            finite(storage.series_max.min(storage.series_memory.series)),
        ),
        (
            "saturn_storage_series_max_bytes",
            "Limit on the memory for the labels of the series",
            finite(storage.series_memory.bytes),
        ),
    ] {
        registry.register(name, help, ConstGauge::new(limit.map_or(f64::INFINITY, |limit| limit as f64)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_get_what_the_rest_of_the_node_leaves() {
        assert_eq!(for_requests(1000, 0, 0), 800);
        assert_eq!(for_requests(1000, 500, 300), 600, "the others hold 200");
        assert_eq!(for_requests(1000, 100, 300), 800, "taken and not used yet");
        assert_eq!(for_requests(1600, 1600, 0), 100);
        assert!(bytes_in_use().expect("the allocator counts") > 0);
    }
}
