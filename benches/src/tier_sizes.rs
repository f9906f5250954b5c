//! Measures the disk usage of each downsampling tier.

use std::path::Path;

use anyhow::Result;
use prometheus_client::registry::Registry;
use saturn_model::{FingerprintCache, TenantId, Tier, TimestampMs};
use saturn_storage::{Engine, EngineOptions, OfflineInspector, Retention, RetentionPolicy};

use crate::Fleet;
use crate::engine::{FINGERPRINTS_MAX, append, split_by_shard};
use crate::load::TENANT;

const DAY: i64 = 24 * 3_600_000;
/// The start of a UTC day.
const START: i64 = 1_767_225_600_000;

/// Stores a day of a fleet with all tiers in `dir`. Returns the bytes of the raw samples, and then those of each tier, finest
/// first.
///
/// # Errors
/// Fails if the engine fails.
pub async fn measure_tier_sizes(
    fleet: &Fleet,
    interval_ms: i64,
    has_sketches: bool,
    dir: &Path,
) -> Result<Vec<u64>> {
    let default = RetentionPolicy { samples: None, tiers: [None; Tier::COUNT], has_sketches };
    let options =
        EngineOptions { retention: Retention { default, ..Retention::default() }, ..EngineOptions::new(dir) };
    let engine = Engine::open(options, &mut Registry::default())?;

    let tenant = TenantId::new(TENANT)?;
    let fingerprints = FingerprintCache::new(FINGERPRINTS_MAX);
    for body in &fleet.backfill_load_every(interval_ms, 0..1, START).requests {
        append(engine.clone(), split_by_shard(body, &tenant, &fingerprints)?).await?;
    }
    engine.flush()?;
    engine.maintain(TimestampMs(START + 3 * DAY))?;
    engine.close()?;
    drop(engine);

    let stats = OfflineInspector::open(dir, &Default::default())?.stats()?;
    let raw = stats.data_bytes - stats.tier_bytes.iter().sum::<u64>();
    Ok([raw].into_iter().chain(Tier::finest_first().map(|tier| stats.tier_bytes[tier.index()])).collect())
}
