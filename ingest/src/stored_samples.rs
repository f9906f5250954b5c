//! Reads the stored samples of given series from a quorum, for a shard leader that has no state about them.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use saturn_formats::decoders::PointValue;
use saturn_model::{Labels, Limits, MatchOp, Matcher, SampleBudget, Selection, SeriesColumns, TimestampMs};
use saturn_replication::Completeness;

use crate::batch_builder::allowed_times;
use crate::error::IngestError;
use crate::writer::TenantWriter;

/// Maximum number of series per read.
const SERIES_PER_READ: usize = 250;
/// A read filters by a label only if the pattern of its values is at most this long.
const PATTERN_BYTES_MAX: usize = 32 << 10;

/// The samples of a series in ascending order, without stale markers.
pub(crate) type Samples = Vec<(i64, PointValue)>;

/// Reads all samples from `from_ms` on. Series without any are omitted.
pub(crate) async fn read(
    writer: &TenantWriter,
    series: BTreeSet<&Labels>,
    from_ms: i64,
) -> Result<Vec<(Labels, Samples)>, IngestError> {
    let (series, mut found) = (Vec::from_iter(series), Vec::new());
    for some in series.chunks(SERIES_PER_READ) {
        let wanted: HashSet<&Labels> = some.iter().copied().collect();
        let selected = select(writer, matchers(some), from_ms).await?;
        let own = selected.iter().filter(|series| wanted.contains(&series.labels));
        found.extend(own.map(|series| (series.labels.clone(), samples_of(series))));
    }
    Ok(found)
}

async fn select(
    writer: &TenantWriter,
    matchers: Vec<Matcher>,
    from_ms: i64,
) -> Result<Vec<SeriesColumns>, IngestError> {
    let end = TimestampMs(*allowed_times(&writer.tenant.limits, writer.ingest.clock.latest_ms()).end());
    let selection = Selection {
        tenant: writer.tenant.id.clone(),
        matchers,
        start: TimestampMs(from_ms),
        end,
        windows: None,
    };
    // The tenant's limits apply only to its queries.
    let limits = Limits::default();
    let memory = writer.ingest.memory.low_priority();
    let budget = Arc::new(SampleBudget::new(limits.query_samples_max, limits.query_memory_max, &memory));
    let failed = |reason: &str| {
        IngestError::unavailable(format!("cannot read the earlier samples of the series: {reason}"))
    };
    let coordinator = &writer.serving.coordinator;
    let found = coordinator.select(&selection, limits.query_series_max, &budget, None).await;
    let found = found.map_err(|error| failed(&error.to_string()))?;
    match found.completeness {
        Completeness::Complete => Ok(found.value),
        Completeness::Partial { .. } => Err(failed("some shards have no quorum")),
    }
}

fn samples_of(series: &SeriesColumns) -> Samples {
    let floats = series.timestamps.iter().copied().zip(series.values.iter().copied().map(PointValue::Float));
    let histograms = &series.histograms;
    let histograms = histograms
        .timestamps
        .iter()
        .copied()
        .zip(histograms.values.iter().cloned().map(PointValue::Histogram));
    let mut samples: Samples = floats.chain(histograms).filter(|(_, value)| !value.is_stale()).collect();
    samples.sort_by_key(|(time_ms, _)| *time_ms);
    samples
}

/// Matchers that select all of these series, and few others.
fn matchers(series: &[&Labels]) -> Vec<Matcher> {
    let of_name = |name: &str| {
        let values: BTreeSet<&str> =
            series.iter().map(|labels| labels.get(name).unwrap_or_default()).collect();
        let pattern = values.into_iter().map(regex_syntax::escape).collect::<Vec<_>>().join("|");
        (pattern.len() <= PATTERN_BYTES_MAX).then(|| Matcher::new(name, MatchOp::Regex, &pattern).ok())?
    };
    series.first().into_iter().flat_map(|first| first.iter()).filter_map(|(name, _)| of_name(name)).collect()
}
