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
use saturn_model::{Cache, SeriesColumns, TenantId, TimestampMs};
use saturn_promql::Annotations;
use tokio::sync::Semaphore;

use crate::filters::LabelFilters;

/// Cached results of range queries. `M` is the source's read position.
pub(crate) struct Answers<M> {
    known: Mutex<Cache<Question, Arc<Answer<M>>>>,
    running: Running,
}

/// The queries in flight, by cache key and first and last step. A semaphore closes when its query ends.
type Running = Arc<Mutex<HashMap<(Question, (i64, i64)), Arc<Semaphore>>>>;

/// Marks a query as in flight. Identical queries wait until the guard is dropped.
pub(crate) struct First {
    running: Running,
    query: (Question, (i64, i64)),
}

impl Drop for First {
    fn drop(&mut self) {
        if let Some(over) = self.running.lock().remove(&self.query) {
            over.close();
        }
    }
}

/// The cache key: everything that decides the result of a step, apart from the samples. The source compares the tenants' shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Question {
    pub(crate) tenants: Vec<TenantId>,
    pub(crate) text: String,
    pub(crate) filters: LabelFilters,
    /// Whether downsampled data is bypassed.
    pub(crate) reads_raw_samples: bool,
    pub(crate) age_max: Duration,
    pub(crate) step_ms: i64,
    /// Offset of the steps from the multiples of `step_ms`.
    pub(crate) phase_ms: i64,
    pub(crate) lookback_ms: i64,
}

/// A cached result, and the position at which its samples were read.
#[derive(Debug)]
pub(crate) struct Answer<M> {
    pub(crate) moment: M,
    pub(crate) steps: Steps,
}

/// The results of consecutive steps.
#[derive(Clone, Debug)]
pub(crate) struct Steps {
    /// Timestamps of the first and the last step.
    pub(crate) steps: (i64, i64),
    /// Sorted by labels.
    pub(crate) series: Vec<SeriesColumns>,
    pub(crate) annotations: Annotations,
}

impl<M> Answers<M> {
    /// Creates a cache of at most `bytes_max` bytes.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { known: Mutex::new(Cache::new(bytes_max)), running: Running::default() }
    }

    /// Marks the query as in flight. If an identical query is in flight already, waits for its end and
    /// returns `None`: its result may then be in the cache.
    pub(crate) async fn first(&self, question: &Question, steps: (i64, i64)) -> Option<First> {
        let query = (question.clone(), steps);
        let over = match self.running.lock().entry(query.clone()) {
            Entry::Occupied(running) => Arc::clone(running.get()),
            Entry::Vacant(free) => {
                free.insert(Arc::new(Semaphore::new(0)));
                return Some(First { running: Arc::clone(&self.running), query });
            }
        };
        // The semaphore has no permits, so this returns only when it closes.
        let _closed = over.acquire().await;
        None
    }

    pub(crate) fn get(&self, question: &Question) -> Option<Arc<Answer<M>>> {
        self.known.lock().get(question).map(Arc::clone)
    }

    /// Caches a result, replacing any result with the same key. `bytes` is the approximate size of the
    /// series.
    pub(crate) fn remember(
        &self,
        question: Question,
        bytes: usize,
        moment: M,
        steps: impl FnOnce() -> Steps,
    ) {
        let bytes = bytes
            + size_of::<Answer<M>>()
            + 2 * (size_of::<Question>() + question.text.len() + question.filters.bytes());
        // The result is copied without holding the lock.
        let is_taken = self.known.lock().takes(bytes);
        if is_taken {
            let answer = Arc::new(Answer { moment, steps: steps() });
            self.known.lock().insert(question, answer, bytes);
        }
    }
}

impl Steps {
    /// Returns the cached steps from `first` to `last` that are earlier than `unchanged_before`, or `None` if
    /// there are none.
    ///
    /// If the result has annotations and the range differs, the last step is left out, so that computing it
    /// can confirm the annotations.
    pub(crate) fn part(
        &self,
        (first, last): (i64, i64),
        step_ms: i64,
        unchanged_before: TimestampMs,
    ) -> Option<Self> {
        // The last step that is still valid.
        let mut unchanged = unchanged_before.0.saturating_sub(1).min(self.steps.1).min(last);
        let is_same_range = (first, last) == self.steps && unchanged == last;
        if !is_same_range && !self.annotations.is_empty() {
            if self.annotations.count_steps() {
                return None;
            }
            unchanged = unchanged.min(last - step_ms);
        }
        if self.steps.0 > first || unchanged < first {
            return None;
        }
        let last = unchanged - (unchanged - first) % step_ms;
        let series = self.series.iter().map(|series| series.between(first, last));
        Some(Self {
            steps: (first, last),
            series: series.filter(|series| !series.is_empty()).collect(),
            annotations: self.annotations.clone(),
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
    fn steps_hold_until_something_changed() {
        let steps = [10, 20, 30, 40];
        let answer = Steps {
            steps: (10, 40),
            series: vec![series("x", &steps), series("y", &steps[..1])],
            annotations: Annotations::default(),
        };
        let part = |asked, unchanged| answer.part(asked, 10, TimestampMs(unchanged));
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
    async fn equal_queries_wait_for_the_first() {
        let question = Question::default();
        let answers = Answers::<()>::new(1000);
        let first = answers.first(&question, (0, 40)).await.expect("nobody else asks");
        assert!(answers.first(&question, (0, 50)).await.is_some(), "other steps are another query");
        let begun = tokio::time::Instant::now();
        let end_first = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            drop(first);
        };
        let (second, third, ()) =
            tokio::join!(answers.first(&question, (0, 40)), answers.first(&question, (0, 40)), end_first);
        assert!(second.is_none() && third.is_none());
        assert_eq!(begun.elapsed(), Duration::from_secs(3));
        assert!(answers.first(&question, (0, 40)).await.is_some(), "it is over");
    }

    #[test]
    fn later_steps_join_their_series() {
        let earlier = vec![series("b", &[1]), series("c", &[1, 2])];
        let later = vec![series("a", &[3]), series("b", &[3]), series("d", &[3])];
        let joined = join(earlier, later);
        assert_eq!(times(&joined), [("a", &[3][..]), ("b", &[1, 3]), ("c", &[1, 2]), ("d", &[3])]);
    }
}
