//! Backfill benchmark: bulk ingestion of old samples into the storage engine.
//!
//! Compares three cases: appending to an empty engine, appending to an engine whose head holds newer samples
//! of the same series, and importing through the replica import path.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use prometheus_client::registry::Registry;
use saturn_model::{FingerprintCache, ShardId, TenantId, TimestampMs, WINDOW_MS};
use saturn_storage::{Engine, EngineOptions, ExportScope, StorageError};

use crate::Load;
use crate::engine::{FINGERPRINTS_MAX, SHARDS, append, split_by_shard};
use crate::load::TENANT;
use crate::usage::process_cpu_seconds;

/// Head size that triggers a flush, in bytes. It is small so that many flushes happen.
const HEAD_BYTES_MAX: usize = 32 << 20;
/// Delay before retrying an append that was rejected because of overload.
const RETRY_AFTER: Duration = Duration::from_millis(5);
/// Size of the samples in one export chunk, in bytes, and the number of chunks imported together.
const CHUNK_BYTES: usize = 4 << 20;
const CHUNKS_PER_IMPORT: usize = 8;

/// Cost of one backfill method.
#[derive(Debug, Clone, PartialEq)]
pub struct BackfillCost {
    /// Number of backfilled samples, excluding the live ones.
    pub samples: u64,
    /// CPU time of this process, in seconds, from request bytes (or from the source engine) to segments.
    pub cpu_seconds: f64,
    /// Peak size of the head, in bytes.
    pub head_bytes_max: u64,
}

/// Costs of the three backfill methods.
#[derive(Debug, Clone, PartialEq)]
pub struct BackfillResult {
    /// Appending to an empty engine.
    pub into_empty: BackfillCost,
    /// Appending to an engine that holds newer samples of the same series.
    pub beside_live: BackfillCost,
    /// Importing from the first engine, through the replica import path, into another engine that holds such
    /// newer samples.
    pub by_import: BackfillCost,
}

/// Backfills `old` into three engines in `dir`, two of which already hold `live` in their head.
///
/// # Errors
/// Fails if an engine fails, or if the engines end up with different backfilled samples.
pub async fn measure_backfill(live: &Load, old: &Load, dir: &Path) -> Result<BackfillResult> {
    let first = open(&dir.join("alone"))?;
    let into_empty = send_and_flush(&first, old).await?;
    let second = open(&dir.join("beside-live"))?;
    send(&second, live).await?;
    let beside_live = send_and_flush(&second, old).await?;
    let third = open(&dir.join("by-door"))?;
    send(&third, live).await?;
    let in_memory = third.stats().head_samples;
    let by_import = import_all_shards(&first, &third)?;
    ensure!(in_memory == live.samples && third.stats().head_samples == in_memory, "memory was disturbed");
    let window = |ms: i64| ms.div_euclid(WINDOW_MS);
    for start in window(old.end_ms - old.span_ms)..window(old.end_ms) {
        for shard in (0..SHARDS).map(ShardId) {
            let digest = |engine: &Engine| engine.digest(shard, TimestampMs(start * WINDOW_MS));
            let want = digest(&first)?;
            ensure!(digest(&second)? == want && digest(&third)? == want, "shard {shard} differs");
        }
    }
    Ok(BackfillResult { into_empty, beside_live, by_import })
}

fn open(dir: &Path) -> Result<Engine> {
    let options = EngineOptions {
        flush_head_bytes_max: HEAD_BYTES_MAX,
        flush_interval: Duration::from_secs(24 * 3600),
        maintenance_interval: Duration::from_secs(24 * 3600),
        ..EngineOptions::new(dir)
    };
    Ok(Engine::open(options, &mut Registry::default())?)
}

/// Appends the load and flushes it.
async fn send_and_flush(engine: &Engine, load: &Load) -> Result<BackfillCost> {
    let started = process_cpu_seconds("self")?;
    let head_bytes_max = send(engine, load).await?;
    engine.flush()?;
    let cpu_seconds = process_cpu_seconds("self")? - started;
    Ok(BackfillCost { samples: load.samples, cpu_seconds, head_bytes_max })
}

/// Appends the load. Returns the peak head size, in bytes.
async fn send(engine: &Engine, load: &Load) -> Result<u64> {
    let tenant = TenantId::new(TENANT)?;
    let fingerprints = FingerprintCache::new(FINGERPRINTS_MAX);
    let mut head_bytes_max = 0;
    for body in &load.requests {
        while let Err(error) = append(engine.clone(), split_by_shard(body, &tenant, &fingerprints)?).await {
            ensure!(is_overload(&error), error);
            tokio::time::sleep(RETRY_AFTER).await;
        }
        head_bytes_max = head_bytes_max.max(engine.stats().head_bytes);
    }
    Ok(head_bytes_max)
}

fn is_overload(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(StorageError::Overloaded { .. }))
}

/// Exports all shards of `from` and imports them into `to`.
fn import_all_shards(from: &Engine, to: &Engine) -> Result<BackfillCost> {
    let started = process_cpu_seconds("self")?;
    let mut cost = BackfillCost { samples: 0, cpu_seconds: 0.0, head_bytes_max: to.stats().head_bytes };
    for shard in (0..SHARDS).map(ShardId) {
        let snapshot = from.snapshot(shard);
        let mut importer = to.importer(shard, 0)?;
        let mut export = snapshot.export(ExportScope::Shard, None, CHUNK_BYTES)?;
        loop {
            let chunks = export.by_ref().take(CHUNKS_PER_IMPORT).collect::<Result<Vec<_>, _>>()?;
            if chunks.is_empty() {
                break;
            }
            cost.samples += importer.ingest(&chunks)?.samples;
            cost.head_bytes_max = cost.head_bytes_max.max(to.stats().head_bytes);
        }
    }
    cost.cpu_seconds = process_cpu_seconds("self")? - started;
    Ok(cost)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LoadOptions;

    #[tokio::test]
    async fn all_backfill_methods_store_the_same_samples() -> Result<()> {
        let load = |rounds, end_ms| {
            Load::encode(&LoadOptions { series: 100, rounds, series_per_request: 100, end_ms })
        };
        let (live, old) = (load(50, 1_700_000_000_000), load(1000, 1_690_000_000_000));
        let dir = tempfile::tempdir()?;
        let cost = measure_backfill(&live, &old, dir.path()).await?;
        assert_eq!((cost.into_empty.samples, cost.by_import.samples), (100_000, 100_000));
        assert!(cost.by_import.head_bytes_max > 0, "{cost:?}");
        Ok(())
    }
}
