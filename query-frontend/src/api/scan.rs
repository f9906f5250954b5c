//! Reads all samples of a selection in bounded memory.
//!
//! A read that exceeds its budget is split, first by metric name and then by time. The samples of a series
//! can therefore come in several parts, which are in time order.

use std::collections::BTreeSet;
use std::sync::Arc;

use saturn_api::ApiError;
use saturn_model::{
    Labels, METRIC_NAME, MatchOp, Matcher, OverBudget, QueryWindows, SampleBudget, Selection, SeriesColumns,
    TimestampMs,
};
use saturn_replication::{ListBounds, ReadError, Tenant};

use super::QueryApi;
use crate::admission::QueryContext;
use crate::error::QueryError;
use crate::fanout::{describe_lag, describe_missing, describe_unread};

/// Maximum number of samples of a read that can be split further.
const PART_SAMPLES_MAX: usize = 4_000_000;
/// A time range is split into this many. Each read that turns out too large is wasted, so this is more than 2.
const SPLIT_PARTS: i64 = 8;
/// A read of at most this time range is not split, and may use the tenant's whole budget.
const RANGE_MIN_MS: i64 = 1000;

/// One read of a scan.
#[derive(Clone)]
struct Read {
    /// The index of the selector.
    selector: usize,
    /// The metric to which the selector is narrowed.
    metric: Option<String>,
    first_ms: i64,
    last_ms: i64,
}

/// The series of one read.
pub(crate) struct ScanPart {
    pub(crate) series: Vec<SeriesColumns>,
    /// The memory reservation of the series.
    pub(crate) budget: Arc<SampleBudget>,
}

/// A sequence of reads that together return each selected sample once.
pub(crate) struct Scan {
    api: QueryApi,
    tenant: Arc<Tenant>,
    selectors: Vec<Vec<Matcher>>,
    /// The remaining reads, with the next one last.
    pending: Vec<Read>,
}

impl Scan {
    /// Prepares a scan of the samples from `first_ms` to `last_ms`, both inclusive.
    pub(crate) fn new(
        api: QueryApi,
        tenant: Arc<Tenant>,
        selectors: Vec<Vec<Matcher>>,
        (first_ms, last_ms): (i64, i64),
    ) -> Self {
        let pending =
            (0..selectors.len()).rev().map(|selector| Read { selector, metric: None, first_ms, last_ms });
        Self { api, tenant, pending: pending.collect(), selectors }
    }

    /// Returns the next part that has samples. A result that is incomplete is an error.
    pub(crate) async fn next(&mut self) -> Result<Option<ScanPart>, ApiError> {
        while let Some(read) = self.pending.pop() {
            let timeout = self.tenant.limits.query_timeout;
            let _permit = self.api.frontend.admit(&QueryContext::of_tenant(&self.tenant)).await?;
            let part = tokio::time::timeout(timeout, self.read_or_split(&read)).await;
            let part = part.map_err(|_| QueryError::Timeout { stage: "series retrieval" })??;
            if let Some(part) = part.filter(|part| !part.series.is_empty()) {
                return Ok(Some(part));
            }
        }
        Ok(None)
    }

    fn selection(&self, read: &Read) -> Selection {
        let named = |metric: &String| {
            Matcher::new(METRIC_NAME, MatchOp::Equal, metric).expect("no regular expression")
        };
        Selection {
            tenant: self.tenant.id.clone(),
            matchers: self.selectors[read.selector]
                .iter()
                .cloned()
                .chain(read.metric.iter().map(named))
                .collect(),
            start: TimestampMs(read.first_ms),
            end: TimestampMs(read.last_ms),
            windows: Some(QueryWindows::for_raw_samples(read.first_ms, read.last_ms)),
        }
    }

    /// Returns `None` if the read is too large, and smaller ones have replaced it.
    async fn read_or_split(&mut self, read: &Read) -> Result<Option<ScanPart>, ApiError> {
        let (serving, selection, limits) =
            (self.api.state.serving()?, self.selection(read), &self.tenant.limits);
        let can_split = read.metric.is_none() || read.last_ms - read.first_ms > RANGE_MIN_MS;
        let samples_max = limits.query_samples_max.min(if can_split { PART_SAMPLES_MAX } else { usize::MAX });
        let budget =
            Arc::new(SampleBudget::new(samples_max, limits.query_memory_max, &self.api.frontend.memory));
        let response = serving.coordinator.select(&selection, limits.query_series_max, &budget, None).await;
        let response = match response {
            Err(ReadError::OverBudget(OverBudget::Samples { .. } | OverBudget::Bytes { .. }))
                if can_split =>
            {
                drop(budget);
                let smaller = self.split(read).await?;
                self.pending.extend(smaller.into_iter().rev());
                return Ok(None);
            }
            response => response?,
        };
        let missing = describe_missing(&response.completeness).into_iter().next();
        let missing = missing.or_else(|| describe_unread(&response.value));
        let missing = missing.or_else(|| describe_lag(&self.tenant, &selection).pop());
        if let Some(text) = missing {
            return Err(ApiError::unavailable(text));
        }
        let earlier = &self.selectors[..read.selector];
        let series = response
            .value
            .into_iter()
            .filter(|series| !earlier.iter().any(|other| matches(other, &series.labels)));
        // Downsampled data is read in whole periods, so trim it to the range.
        let mut series: Vec<_> = series.collect();
        for series in &mut series {
            series.clip(read.first_ms, read.last_ms, false);
        }
        series.retain(|series| !series.is_empty());

        self.api
            .limiter
            .count_read(&self.tenant.id, series.iter().map(|series| series.weight() as u64).sum());
        Ok(Some(ScanPart { series, budget }))
    }

    async fn split(&self, read: &Read) -> Result<Vec<Read>, ApiError> {
        if read.metric.is_some() {
            let ranges = split_range(read.first_ms, read.last_ms, self.api.clock.now_ms());
            return Ok(ranges
                .into_iter()
                .map(|(first_ms, last_ms)| Read { first_ms, last_ms, ..read.clone() })
                .collect());
        }
        // The series are listed instead of their names, so that the series limit applies to the whole selector.
        let (serving, limit) = (self.api.state.serving()?, self.tenant.limits.query_series_max);
        let (selection, budget) = (
            Selection { windows: None, ..self.selection(read) },
            self.api.frontend.budget(&self.tenant.limits),
        );
        let response = serving.coordinator.series(&selection, ListBounds { limit, budget: &budget }).await?;
        if let Some(text) = describe_missing(&response.completeness).into_iter().next() {
            return Err(ApiError::unavailable(text));
        }
        // The limit applies to each shard, so the merged list can be longer.
        if response.value.truncated || response.value.items.len() > limit {
            return Err(ApiError::execution(format!(
                "selector matches more than {limit} series (tenant setting query_series_max) \
                 (err-saturn-query-series-limit)"
            )));
        }
        let metrics: BTreeSet<&str> = response.value.items.iter().map(Labels::metric_name).collect();
        Ok(metrics
            .into_iter()
            .map(|metric| Read { metric: Some(metric.to_owned()), ..read.clone() })
            .collect())
    }
}

fn matches(selector: &[Matcher], labels: &Labels) -> bool {
    selector.iter().all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default()))
}

/// Splits a time range. The parts before 1970 and after `now_ms` rarely have samples, so they stay whole.
fn split_range(first_ms: i64, last_ms: i64, now_ms: i64) -> Vec<(i64, i64)> {
    let (from, until) = match (first_ms.max(0), last_ms.min(now_ms) + 1) {
        (from, until) if from < until => (from, until),
        _ => (first_ms, last_ms + 1),
    };
    let cuts = (0..=SPLIT_PARTS).map(|part| from + (until - from) * part / SPLIT_PARTS);
    let cuts = Vec::from_iter(cuts.chain([first_ms, last_ms + 1]).collect::<BTreeSet<_>>());
    cuts.windows(2).map(|pair| (pair[0], pair[1] - 1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_cover_a_range_without_overlap() {
        let (now_ms, far_ms) = (1_800_000_000_000, 9_000_000_000_000_000);
        for (first, last) in [(-far_ms, far_ms), (5, 6), (-9000, -1), (now_ms, far_ms), (now_ms + 1, far_ms)]
        {
            let parts = split_range(first, last, now_ms);
            assert!(parts.len() > 1 && parts.iter().all(|(first, last)| first <= last), "{parts:?}");
            assert_eq!((parts[0].0, parts[parts.len() - 1].1), (first, last));
            assert!(parts.windows(2).all(|pair| pair[0].1 + 1 == pair[1].0), "{parts:?}");
        }
    }
}
