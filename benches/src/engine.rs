//! In-process benchmark of the storage engine: from request bytes to compacted segments, without HTTP,
//! replication or other processes.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use prometheus_client::registry::Registry;
use saturn_formats::prometheus::remote_write::{self, TimeSeries};
use saturn_formats::snappy;
use saturn_model::{
    Fingerprint, FingerprintCache, Labels, MatchOp, Matcher, Selection, ShardBatch, ShardId, TenantId, Tier,
    TimestampMs, append_label_pair,
};
use saturn_storage::{Engine, EngineOptions, OfflineInspector};
use tokio::task::JoinSet;

use crate::Load;
use crate::load::TENANT;
use crate::usage::{disk_bytes, process_cpu_seconds, written_bytes};

/// Number of shards in the engine, equal to a node's default.
pub(crate) const SHARDS: u16 = 64;

/// Maximum number of requests in flight.
const IN_FLIGHT_MAX: usize = 8;

/// Interval between flushes, in milliseconds of data time.
const FLUSH_INTERVAL_MS: i64 = 30 * 60_000;

/// Time after the last sample at which every window is closed, in milliseconds.
const CLOSED_AFTER_MS: i64 = 3 * 24 * 3_600_000;

/// Capacity of the fingerprint cache, in series. A gateway uses such a cache too.
pub(crate) const FINGERPRINTS_MAX: usize = 4 << 20;

/// Maximum decompressed request size, in bytes.
const REQUEST_BYTES_MAX: usize = 256 << 20;

/// CPU and disk cost of running a load through the engine.
#[derive(Debug, Clone, PartialEq)]
pub struct EngineResult {
    /// Number of samples, including stale markers.
    pub samples: u64,
    /// CPU time of this process from request bytes to durable samples, in seconds.
    pub append_cpu_seconds: f64,
    /// CPU time of the flushes, in seconds.
    pub flush_cpu_seconds: f64,
    /// CPU time of the compactions, in seconds.
    pub compaction_cpu_seconds: f64,
    /// Total bytes written to disk.
    pub written_bytes: u64,
    /// Size of the data directory after the final flush, in bytes. Closed windows are already compacted at
    /// this point.
    pub flushed_bytes: u64,
    /// Size of the data directory after all compactions, in bytes.
    pub compacted_bytes: u64,
    /// The part of `compacted_bytes` that holds samples.
    pub compacted_data_bytes: u64,
    /// The part of `compacted_data_bytes` in the 30-minute and in the 6-hour downsampling tier.
    pub downsampled_bytes: (u64, u64),
    /// The part of `compacted_bytes` that holds the index.
    pub compacted_index_bytes: u64,
}

/// One request, split into per-shard batches.
pub(crate) struct SplitRequest {
    request: Vec<u8>,
    batches: Vec<ShardBatch>,
    /// For each batch and series, the series' byte range in the request.
    ranges: Vec<Vec<(u32, u32)>>,
    samples: u64,
    end_ms: i64,
}

/// Runs a load through an engine in `dir`. Flushes every half hour of data time, compacts after each flush,
/// and verifies every sample at the end.
pub async fn measure_engine(load: &Load, dir: &Path) -> Result<EngineResult> {
    let engine = open(dir)?;
    let tenant = TenantId::new(TENANT)?;
    let written_before = written_bytes("self")?;
    let mut result = EngineResult {
        samples: 0,
        append_cpu_seconds: 0.0,
        flush_cpu_seconds: 0.0,
        compaction_cpu_seconds: 0.0,
        written_bytes: 0,
        flushed_bytes: 0,
        compacted_bytes: 0,
        compacted_data_bytes: 0,
        downsampled_bytes: (0, 0),
        compacted_index_bytes: 0,
    };
    let (mut tasks, mut next_flush) = (JoinSet::new(), i64::MIN);
    let fingerprints = FingerprintCache::new(FINGERPRINTS_MAX);
    let mut started = process_cpu_seconds("self")?;
    for body in &load.requests {
        let batches = split_by_shard(body, &tenant, &fingerprints)?;
        result.samples += batches.samples;
        let end_ms = batches.end_ms;
        if tasks.len() >= IN_FLIGHT_MAX {
            tasks.join_next().await.context("tasks run")???;
        }
        tasks.spawn(append(engine.clone(), batches));
        if end_ms >= next_flush {
            while let Some(done) = tasks.join_next().await {
                done??;
            }
            if next_flush > i64::MIN {
                result.append_cpu_seconds += process_cpu_seconds("self")? - started;
                flush_and_compact(&engine, end_ms, &mut result)?;
                started = process_cpu_seconds("self")?;
            }
            next_flush = end_ms + FLUSH_INTERVAL_MS;
        }
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    result.append_cpu_seconds += process_cpu_seconds("self")? - started;
    flush_and_compact(&engine, load.end_ms, &mut result)?;
    // Close the engine first, so that RocksDB releases the space that it preallocated for its log.
    engine.close()?;
    drop(engine);
    result.flushed_bytes = disk_bytes(dir)?;
    let engine = open(dir)?;
    let before = process_cpu_seconds("self")?;
    engine.maintain(TimestampMs(load.end_ms + CLOSED_AFTER_MS))?;
    result.compaction_cpu_seconds += process_cpu_seconds("self")? - before;
    check_samples(&engine, load, &tenant)?;
    engine.close()?;
    drop(engine);
    result.written_bytes = written_bytes("self")? - written_before;
    result.compacted_bytes = disk_bytes(dir)?;
    let stats = OfflineInspector::open(dir, &Default::default())?.stats()?;
    result.downsampled_bytes = Tier::STANDARD.map(|tier| stats.tier_bytes[tier.index()]).into();
    (result.compacted_data_bytes, result.compacted_index_bytes) = (stats.data_bytes, stats.index_bytes);
    Ok(result)
}

/// Returns the size of a stopped node's data directory after a full flush, and after full compaction.
pub(crate) fn measure_data_dir(data_dir: &Path) -> Result<(u64, u64)> {
    let dir = data_dir.join("storage");
    let engine = open(&dir)?;
    engine.flush()?;
    engine.close()?;
    drop(engine);
    let flushed = disk_bytes(data_dir)?;
    let engine = open(&dir)?;
    engine.maintain(TimestampMs(saturn_chaos_tests::now_ms() + CLOSED_AFTER_MS))?;
    engine.close()?;
    drop(engine);
    Ok((flushed, disk_bytes(data_dir)?))
}

fn open(dir: &Path) -> Result<Engine> {
    let mut options = EngineOptions::new(dir);
    // Only explicit flushes are wanted.
    options.flush_interval = Duration::from_secs(24 * 3600);
    Ok(Engine::open(options, &mut Registry::default())?)
}

fn flush_and_compact(engine: &Engine, now_ms: i64, result: &mut EngineResult) -> Result<()> {
    let before = process_cpu_seconds("self")?;
    engine.flush()?;
    let between = process_cpu_seconds("self")?;
    engine.maintain(TimestampMs(now_ms))?;
    result.flush_cpu_seconds += between - before;
    result.compaction_cpu_seconds += process_cpu_seconds("self")? - between;
    Ok(())
}

/// Parses a request, fingerprints the label sets and splits the series by shard, as a gateway does.
pub(crate) fn split_by_shard(
    body: &[u8],
    tenant: &TenantId,
    fingerprints: &FingerprintCache,
) -> Result<SplitRequest> {
    let request = snappy::decompress(body, REQUEST_BYTES_MAX)?;
    let mut batch_by_shard = vec![None; usize::from(SHARDS)];
    let (mut batches, mut ranges, mut samples, mut end_ms) = (Vec::new(), Vec::new(), 0, i64::MIN);
    let tenant_cache = fingerprints.for_tenant(tenant, &saturn_model::Limits::default());
    let mut request_cache = tenant_cache.for_request();
    let (mut labels, mut encoded) = (Vec::new(), String::new());
    remote_write::walk_request(&request, |series| {
        let key = series.label_bytes().map(|bytes| request_cache.key(bytes));
        let fingerprint = match key.and_then(|key| request_cache.get(key)) {
            Some(fingerprint) => fingerprint,
            None => {
                series.labels_into(&mut labels)?;
                encoded.clear();
                for (name, value) in &labels {
                    append_label_pair(&mut encoded, name, value);
                }
                let fingerprint = Fingerprint::of(tenant, &encoded);
                key.into_iter().for_each(|key| request_cache.put(key, fingerprint));
                fingerprint
            }
        };
        let shard = fingerprint.shard(SHARDS);
        let at = *batch_by_shard[usize::from(shard.0)].get_or_insert_with(|| {
            let mut batch = ShardBatch::new(tenant.clone(), shard);
            batch.reserve(request.len() / 200 / usize::from(SHARDS) + 1);
            batches.push(batch);
            ranges.push(Vec::new());
            batches.len() - 1
        });
        batches[at].push_series(fingerprint);
        ranges[at].push(series.range());
        series.walk_samples(|sample| {
            batches[at].push_sample(sample);
            samples += 1;
            end_ms = end_ms.max(sample.timestamp.0);
        })?;
        Ok(())
    })?;
    request_cache.finish();
    Ok(SplitRequest { request, batches, ranges, samples, end_ms })
}

/// Appends the batches, then resends with labels the series that the engine does not know yet.
pub(crate) async fn append(engine: Engine, split: SplitRequest) -> Result<()> {
    let batches: Vec<Arc<ShardBatch>> = split.batches.into_iter().map(Arc::new).collect();
    let outcomes = engine.append(batches.clone()).await?;
    let mut retries = Vec::new();
    for ((batch, outcome), ranges) in batches.iter().zip(outcomes).zip(&split.ranges) {
        if !outcome.unknown.is_empty() {
            let labels_of = |series: u32| {
                let series =
                    TimeSeries::at(&split.request, ranges[series as usize]).expect("it was found there");
                let mut labels = Vec::new();
                series.labels_into(&mut labels).expect("it was walked before");
                Labels::from_pairs(labels).expect("the load is valid")
            };
            retries.push(Arc::new(batch.subset_with_labels(&outcome.unknown, labels_of)));
        }
    }
    if !retries.is_empty() {
        engine.append(retries).await?;
    }
    Ok(())
}

/// Checks that the engine holds exactly the samples of the load, bit for bit.
fn check_samples(engine: &Engine, load: &Load, tenant: &TenantId) -> Result<()> {
    let fingerprints = FingerprintCache::new(FINGERPRINTS_MAX);
    let mut expected: HashMap<Fingerprint, Vec<(i64, u64)>> = HashMap::new();
    for body in &load.requests {
        for batch in split_by_shard(body, tenant, &fingerprints)?.batches {
            for (_, fingerprint, timestamps, values) in batch.series() {
                let samples = timestamps.iter().copied().zip(values.iter().map(|value| value.to_bits()));
                expected.entry(fingerprint).or_default().extend(samples);
            }
        }
    }
    let selection = Selection {
        tenant: tenant.clone(),
        matchers: vec![Matcher::new("__name__", MatchOp::NotEqual, "")?],
        start: TimestampMs(i64::MIN),
        end: TimestampMs(i64::MAX),
        windows: None,
    };
    for shard in 0..SHARDS {
        for series in engine.select(ShardId(shard), &selection, usize::MAX)? {
            let fingerprint = Fingerprint::of(tenant, series.labels.as_encoded());
            let mut samples = expected.remove(&fingerprint).context("a series that was not sent")?;
            samples.sort_unstable();
            samples.dedup();
            let stored = series.timestamps.iter().copied().zip(series.values.iter().map(|v| v.to_bits()));
            ensure!(stored.eq(samples), "the samples of {} differ", series.labels);
        }
    }
    ensure!(expected.values().all(Vec::is_empty), "{} series are missing", expected.len());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LoadOptions;

    #[tokio::test]
    async fn load_round_trips_through_engine() -> Result<()> {
        let options =
            LoadOptions { series: 300, rounds: 500, series_per_request: 100, end_ms: 1_700_000_000_000 };
        let dir = tempfile::tempdir()?;
        let result = measure_engine(&Load::encode(&options), dir.path()).await?;
        assert_eq!(result.samples, 150_000);
        assert!(result.written_bytes > 0 && result.compacted_bytes > 0);
        Ok(())
    }
}
