//! Parquet export of hourly aggregates, for tenants that enable it: `open/tenant=T/day=D/shard-N.parquet`.
//!
//! An hour has the same bounds as in PromQL: `x[1h]` evaluated at its end. Only the increase of counters
//! differs: it is measured from the previous sample, so that the hours add up to the total increase.

use std::collections::{BTreeMap, BTreeSet};

use std::ops::RangeInclusive;

use saturn_model::{SeriesColumns, ShardId, TenantId, is_retraction, is_stale_nan};
use saturn_storage::{Engine, StorageError, StoredObject};

use crate::error::ArchiveError;
use crate::file_upload::FileUpload;
use crate::index::{ArchiveSpan, DAY_MS};
use crate::parquet_writer::ParquetWriter;
use crate::view::ArchiveView;

const HOUR_MS: i64 = 3_600_000;
/// How far to look back for the last sample before an hour.
const LOOKBACK_MS: i64 = 5 * 60_000;
const COLUMNS: [&str; 6] = ["count", "min", "max", "avg", "last", "increase"];

/// The object name of a tenant's table for one shard and day.
pub(crate) fn name(tenant: &TenantId, shard: ShardId, day: ArchiveSpan) -> String {
    let day = day.key().replace("day/", "day=");
    format!("open/tenant={tenant}/{day}/shard-{:04}.parquet", shard.0)
}

/// The aggregates of one hour of samples.
#[derive(Clone, Copy, Debug, PartialEq)]
struct HourAggregates {
    end_ms: i64,
    count: f64,
    min: f64,
    max: f64,
    sum: f64,
    last: f64,
    increase: f64,
}

/// The hourly aggregates of a series from `start` on. Earlier samples only provide the previous counter
/// value.
fn hours(columns: &SeriesColumns, start: i64) -> Vec<HourAggregates> {
    let mut hours: Vec<HourAggregates> = Vec::new();
    let mut before: Option<f64> = None;
    let samples = columns.timestamps.iter().copied().zip(columns.values.iter().copied());
    for (time, value) in samples.filter(|(_, value)| !is_stale_nan(*value) && !is_retraction(*value)) {
        let rise = before.map_or(0.0, |before| if value < before { value } else { value - before });
        before = Some(value);
        if time <= start {
            continue;
        }
        let end_ms = (time + HOUR_MS - 1).div_euclid(HOUR_MS) * HOUR_MS;
        match hours.last_mut().filter(|hour| hour.end_ms == end_ms) {
            Some(hour) => {
                hour.count += 1.0;
                hour.min = hour.min.min(value);
                hour.max = hour.max.max(value);
                hour.sum += value;
                hour.last = value;
                hour.increase += rise;
            }
            None => {
                let (min, max, sum, last) = (value, value, value, value);
                hours.push(HourAggregates { end_ms, count: 1.0, min, max, sum, last, increase: rise });
            }
        }
    }
    hours
}

/// The time range that the tables of a day need: the first hour needs a sample before midnight, and the last
/// includes the next midnight.
pub(crate) fn range(day: ArchiveSpan) -> RangeInclusive<i64> {
    day.start.0 - LOOKBACK_MS..=day.start.0 + DAY_MS
}

/// Writes the tables of a day, one for each of `tenants` that has samples. The caller must complete their uploads.
/// `archived` are the objects in the day's [`range`]. Blocks.
pub(crate) fn tables(
    view: &ArchiveView,
    engine: &Engine,
    (shard, day): (ShardId, ArchiveSpan),
    archived: &[StoredObject],
    tenants: &BTreeSet<TenantId>,
) -> Result<BTreeMap<TenantId, FileUpload>, StorageError> {
    let invalid = |error: ArchiveError| StorageError::Invalid { reason: error.to_string() };
    let mut tables: BTreeMap<TenantId, ParquetWriter<FileUpload>> = BTreeMap::new();
    let start = day.start.0;
    engine.snapshot(shard).each_series(range(day), archived, |tenant, columns| {
        if !tenants.contains(tenant) {
            return Ok(());
        }
        for hour in hours(columns, start) {
            let table = match tables.get_mut(tenant) {
                Some(table) => table,
                None => {
                    let file = FileUpload::start(view.bucket(), name(tenant, shard, day), view.runtime());
                    let new = ParquetWriter::new(file, &COLUMNS).map_err(invalid)?;
                    tables.entry(tenant.clone()).or_insert(new)
                }
            };
            let HourAggregates { end_ms, count, min, max, sum, last, increase } = hour;
            let labels = columns.labels.iter().filter(|(name, _)| *name != "__name__");
            let numbers = [count, min, max, sum / count, last, increase];
            table.push(end_ms, columns.labels.metric_name(), labels, &numbers).map_err(invalid)?;
        }
        Ok(())
    })?;
    let finished = tables.into_iter().map(|(tenant, table)| Ok((tenant, table.finish().map_err(invalid)?)));
    finished.collect()
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;

    #[test]
    fn hours_match_promql_and_increases_add_up() {
        let minute = 60_000;
        let samples = [(-2, 10.0), (0, 12.0), (1, 13.0), (60, 20.0), (61, 5.0), (120, 9.0)];
        let (times, values) = samples.map(|(at, value)| (at * minute, value)).into_iter().unzip();
        let hours = hours(&SeriesColumns::floats(Labels::default(), times, values), 0);
        let of = |hour: &HourAggregates| {
            [hour.end_ms as f64 / HOUR_MS as f64, hour.count, hour.min, hour.max, hour.last, hour.increase]
        };
        assert_eq!(
            hours.iter().map(of).collect::<Vec<_>>(),
            [[1.0, 2.0, 13.0, 20.0, 20.0, 8.0], [2.0, 2.0, 5.0, 9.0, 9.0, 9.0]]
        );
    }
}
