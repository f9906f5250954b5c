//! Scans series whose samples come from a quorum of replicas, a few at a time. This works with nodes of any version,
//! and with whichever replicas respond.

use std::sync::Arc;

use saturn_cluster::tasks::read_blocking;
use saturn_model::{Fingerprint, SampleBudget, SeriesColumns, ShardId};
use saturn_replication::{Completeness, ListBounds, ReadError, ReadPosition, ReadResult, Subset};
use tracing::{Instrument as _, info_span};

use crate::error::QueryError;
use crate::scans::job::ScanError;
use crate::scans::owners::Located;
use crate::scans::part::{Feed, Part, ScanContext};

/// Maximum number of samples in one read, unless it has a single series.
pub(super) const READ_SAMPLES_MAX: usize = 1 << 20;
/// Maximum number of series that one read names.
pub(super) const READ_SERIES_MAX: usize = 1 << 14;
/// The number of series that the first read names. Their samples tell how many fit into the next.
pub(super) const FIRST_READ_SERIES: usize = 64;
/// After a read that was too large, the following ones are smaller by this factor.
const SHRINK_FACTOR: usize = 4;

/// Scans all series of a part.
pub(crate) async fn scan(part: &Arc<Part>, position: Option<&ReadPosition>) -> Result<(), ScanError> {
    let mut open = &part.shards[..];
    let mut size = open.len();
    while !open.is_empty() {
        let (shards, rest) = open.split_at(size.min(open.len()));
        let subset = Subset { shards: shards.iter().copied().collect(), series: None };
        if read(part, &subset, position).await?.is_some() {
            open = rest;
        } else if shards.len() > 1 {
            size = shards.len().div_ceil(SHRINK_FACTOR);
        } else {
            scan_series(part, list_series(part, open, position).await?, position).await?;
            break;
        }
    }

    scan_series(part, part.context.owners.divided(&part.shards), position).await
}

/// The series that are only in one of these shards.
async fn list_series(
    part: &Part,
    shards: &[ShardId],
    position: Option<&ReadPosition>,
) -> Result<Vec<Located>, ScanError> {
    let ScanContext { job, owners, serving, .. } = &*part.context;
    let budget = Arc::new(SampleBudget::new(0, job.bytes_max, &part.context.memory()));
    let bounds = ListBounds { limit: job.series_max, budget: &budget };
    let located = serving.coordinator.locate(&job.selection, shards, bounds, position).await;

    let mut whole = Vec::new();
    for (series, shard) in note_gaps(part, located.map_err(QueryError::from)?) {
        if owners.is_whole(series, &[shard])? {
            whole.push((series, vec![shard]));
        }
    }
    Ok(whole)
}

/// Scans these series.
pub(crate) async fn scan_series(
    part: &Arc<Part>,
    mut series: Vec<Located>,
    position: Option<&ReadPosition>,
) -> Result<(), ScanError> {
    // Each read should search few shards.
    series.sort_unstable_by(|a, b| a.1.cmp(&b.1));

    let mut open = &series[..];
    let mut size = FIRST_READ_SERIES;
    while !open.is_empty() {
        let (some, rest) = open.split_at(size.min(open.len()));
        let subset = Subset {
            shards: some.iter().flat_map(|(_, shards)| shards).copied().collect(),
            series: Some(Arc::new(some.iter().map(|(series, _)| *series).collect())),
        };
        let reading =
            read(part, &subset, position).instrument(info_span!("merge replicas", series = some.len()));
        if let Some(samples) = reading.await? {
            open = rest;
            size = (READ_SAMPLES_MAX / 2 * some.len() / samples.max(1)).clamp(1, READ_SERIES_MAX);
        } else {
            size = some.len().div_ceil(SHRINK_FACTOR);
        }
    }
    Ok(())
}

/// Reads and evaluates a subset. Returns the number of its samples, or `None` if it is too large, and can be divided.
async fn read(
    part: &Arc<Part>,
    subset: &Subset,
    position: Option<&ReadPosition>,
) -> Result<Option<usize>, ScanError> {
    let ScanContext { job, serving, .. } = &*part.context;
    let is_divisible = subset.series.as_ref().is_none_or(|series| series.len() > 1);
    let samples_max = if is_divisible { READ_SAMPLES_MAX } else { usize::MAX };
    let budget = Arc::new(SampleBudget::new(samples_max, job.bytes_max, &part.context.memory()));

    let series = match serving
        .coordinator
        .select_subset(&job.selection, subset, job.series_max, &budget, position)
        .await
    {
        Ok(result) => note_gaps(part, result),
        Err(ReadError::OverBudget(_)) if is_divisible => return Ok(None),
        Err(error) => return Err(QueryError::from(error).into()),
    };

    let samples = series.iter().map(SeriesColumns::weight).sum();
    let part = Arc::clone(part);
    let whole_shards = subset.series.is_none().then(|| Vec::from_iter(subset.shards.iter().copied()));
    read_blocking(move || evaluate(&part, series, whole_shards.as_deref()))
        .await
        .map_err(QueryError::from)??;
    Ok(Some(samples))
}

/// If the series are all those of `whole_shards`, some may belong to other parts.
fn evaluate(part: &Part, all: Vec<SeriesColumns>, whole_shards: Option<&[ShardId]>) -> Result<(), ScanError> {
    let ScanContext { job, owners, .. } = &*part.context;
    let mut feed = Feed::new(part);
    for series in all {
        let fingerprint = Fingerprint::of(&job.selection.tenant, series.labels.as_encoded());
        if whole_shards.map_or(Ok(true), |shards| owners.is_whole(fingerprint, shards))? {
            feed.add(fingerprint, &series)?;
        }
    }
    feed.finish()
}

pub(super) fn note_gaps<T>(part: &Part, result: ReadResult<T>) -> T {
    if let Completeness::Partial { missing } = result.completeness {
        part.gaps.lock().shards.extend(missing);
    }
    result.value
}
