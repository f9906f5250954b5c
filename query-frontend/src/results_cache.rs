//! Results cache for range queries, so that a dashboard refresh computes only its newest steps.
//!
//! A cached step is used if no sample up to its time has changed since it was computed. The source reports
//! such changes, including late samples, deletions and moved shards. Only complete results are cached.
//!
//! Identical concurrent queries are deduplicated: the first one runs, and the others wait for its result and
//! then compute only the steps that have changed since.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use saturn_api::LabelFilters;
use saturn_model::{BoundedCache, MetricAliases, SeriesColumns, TenantId, TimestampMs};
use saturn_promql::Annotations;
use tokio::sync::Semaphore;

/// Cached results of range queries. `M` is the source's read position.
pub(crate) struct ResultsCache<M> {
    results: Mutex<BoundedCache<CacheKey, Arc<CachedResult<M>>>>,
    running: InFlight,
}

/// The queries in flight, by cache key and first and last step. A semaphore closes when its query ends.
type InFlight = Arc<Mutex<HashMap<(CacheKey, (i64, i64)), Arc<Semaphore>>>>;

/// Marks a query as in flight. Identical queries wait until the guard is dropped.
pub(crate) struct InFlightGuard {
    running: InFlight,
    query: (CacheKey, (i64, i64)),
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if let Some(done) = self.running.lock().remove(&self.query) {
            done.close();
        }
    }
}

/// The cache key: everything that decides the result of a step, apart from the samples. The source compares the tenants' shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct CacheKey {
    pub(crate) tenants: Vec<TenantId>,
    pub(crate) is_federated: bool,
    pub(crate) merged_into: Option<TenantId>,
    pub(crate) aliases: Vec<(TenantId, MetricAliases)>,
    pub(crate) text: String,
    pub(crate) filters: LabelFilters,
    /// Whether downsampled data is bypassed.
    pub(crate) reads_raw_samples: bool,
    pub(crate) age_max: Duration,
    pub(crate) step_ms: i64,
    /// Offset of the steps from the multiples of `step_ms`.
    pub(crate) phase_ms: i64,
    pub(crate) lookback_ms: i64,
    pub(crate) subquery_step_ms: i64,
}

/// A cached result, and the position at which its samples were read.
#[derive(Debug)]
pub(crate) struct CachedResult<M> {
    pub(crate) position: M,
    pub(crate) steps: StepResults,
}

/// The results of consecutive steps.
#[derive(Clone, Debug)]
pub(crate) struct StepResults {
    /// Timestamps of the first and the last step.
    pub(crate) steps: (i64, i64),
    /// Sorted by labels.
    pub(crate) series: Vec<SeriesColumns>,
    pub(crate) annotations: Annotations,
}

impl<M> ResultsCache<M> {
    /// Creates a cache of at most `bytes_max` bytes.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { results: Mutex::new(BoundedCache::new(bytes_max)), running: InFlight::default() }
    }

    /// Marks the query as in flight. If an identical query is in flight already, waits for its end and
    /// returns `None`: its result may then be in the cache.
    pub(crate) async fn deduplicate(&self, key: &CacheKey, steps: (i64, i64)) -> Option<InFlightGuard> {
        let query = (key.clone(), steps);
        let done = match self.running.lock().entry(query.clone()) {
            Entry::Occupied(running) => Arc::clone(running.get()),
            Entry::Vacant(free) => {
                free.insert(Arc::new(Semaphore::new(0)));
                return Some(InFlightGuard { running: Arc::clone(&self.running), query });
            }
        };
        // The semaphore has no permits, so this returns only when it closes.
        let _closed = done.acquire().await;
        None
    }

    pub(crate) fn get(&self, key: &CacheKey) -> Option<Arc<CachedResult<M>>> {
        self.results.lock().get(key).map(Arc::clone)
    }

    /// Caches a result, replacing any result with the same key. `bytes` is the approximate size of the
    /// series and the annotations.
    pub(crate) fn insert(
        &self,
        key: CacheKey,
        bytes: usize,
        position: M,
        steps: impl FnOnce() -> StepResults,
    ) {
        let bytes = bytes
            + size_of::<CachedResult<M>>()
            + 2 * (size_of::<CacheKey>() + key.text.len() + key.filters.bytes());
        // The result is copied without holding the lock.
        let fits = self.results.lock().accepts(bytes);
        if fits {
            let result = Arc::new(CachedResult { position, steps: steps() });
            self.results.lock().insert(key, result, bytes);
        }
    }
}

impl StepResults {
    /// Returns the cached steps from `first` to `last` that are earlier than `unchanged_before`, or `None` if
    /// there are none.
    ///
    /// If the range differs and it is unknown which steps have caused an annotation, the last step is left out, so that
    /// computing it can confirm the annotation.
    pub(crate) fn reusable(
        &self,
        (first, last): (i64, i64),
        step_ms: i64,
        unchanged_before: TimestampMs,
    ) -> Option<Self> {
        // The last step that is still valid.
        let mut unchanged = unchanged_before.0.saturating_sub(1).min(self.steps.1).min(last);
        let is_same_range = (first, last) == self.steps && unchanged == last;
        if !is_same_range && self.annotations.has_unknown_steps() {
            unchanged = unchanged.min(last - step_ms);
        }
        if self.steps.0 > first || unchanged < first {
            return None;
        }
        let last = unchanged - (unchanged - first) % step_ms;
        let annotations =
            if is_same_range { self.annotations.clone() } else { self.annotations.between(first, last)? };

        let series = self.series.iter().map(|series| series.between(first, last));
        Some(Self {
            steps: (first, last),
            series: series.filter(|series| !series.is_empty()).collect(),
            annotations,
        })
    }
}

/// Appends the steps of `later` to the series of `earlier`. Both are sorted by labels.
pub(crate) fn join(earlier: Vec<SeriesColumns>, later: Vec<SeriesColumns>) -> Vec<SeriesColumns> {
    let mut joined = Vec::with_capacity(earlier.len().max(later.len()));
    let mut later = later.into_iter().peekable();
    for mut series in earlier {
        while let Some(new) = later.next_if(|new| new.labels < series.labels) {
            joined.push(new);
        }
        if let Some(more) = later.next_if(|more| more.labels == series.labels) {
            series.merge(&more.timestamps, &more.values);
            series.merge_histograms(&more.histograms.timestamps, &more.histograms.values);
        }
        joined.push(series);
    }
    joined.extend(later);
    joined
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;

    fn series(name: &str, times: &[i64]) -> SeriesColumns {
        let labels = Labels::from_pairs([("a", name)]).expect("sorted");
        SeriesColumns::floats(labels, times.to_vec(), times.iter().map(|time| *time as f64).collect())
    }

    fn times(series: &[SeriesColumns]) -> Vec<(&str, &[i64])> {
        series
            .iter()
            .map(|series| (series.labels.get("a").unwrap_or_default(), &series.timestamps[..]))
            .collect()
    }

    #[test]
    fn cached_steps_are_valid_until_samples_change() {
        let steps = [10, 20, 30, 40];
        let result = StepResults {
            steps: (10, 40),
            series: vec![series("x", &steps), series("y", &steps[..1])],
            annotations: Annotations::default(),
        };
        let part = |asked, unchanged| result.reusable(asked, 10, TimestampMs(unchanged));
        let all = part((10, 40), i64::MAX).expect("everything holds");
        assert_eq!((all.steps, times(&all.series)), ((10, 40), vec![("x", &steps[..]), ("y", &[10])]));
        let some = part((20, 100), 40).expect("the step at the changed sample does not hold");
        assert_eq!((some.steps, times(&some.series)), ((20, 30), vec![("x", &[20, 30][..])]));
        assert_eq!(part((20, 30), 41).map(|part| part.steps), Some((20, 30)));
        assert!(part((0, 40), i64::MAX).is_none(), "the first step is missing");
        assert!(part((20, 40), 20).is_none() && part((50, 60), i64::MAX).is_none());
        assert!(part((20, 40), i64::MIN).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn identical_queries_wait_for_the_first() {
        let key = CacheKey::default();
        let cache = ResultsCache::<()>::new(1000);
        let first = cache.deduplicate(&key, (0, 40)).await.expect("nobody else asks");
        assert!(cache.deduplicate(&key, (0, 50)).await.is_some(), "other steps are another query");
        let begun = tokio::time::Instant::now();
        let end_first = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            drop(first);
        };
        let (second, third, ()) =
            tokio::join!(cache.deduplicate(&key, (0, 40)), cache.deduplicate(&key, (0, 40)), end_first);
        assert!(second.is_none() && third.is_none());
        assert_eq!(begun.elapsed(), Duration::from_secs(3));
        assert!(cache.deduplicate(&key, (0, 40)).await.is_some(), "it is over");
    }

    #[test]
    fn later_steps_join_their_series() {
        let earlier = vec![series("b", &[1]), series("c", &[1, 2])];
        let later = vec![series("a", &[3]), series("b", &[3]), series("d", &[3])];
        let joined = join(earlier, later);
        assert_eq!(times(&joined), [("a", &[3][..]), ("b", &[1, 3]), ("c", &[1, 2]), ("d", &[3])]);
    }
}
