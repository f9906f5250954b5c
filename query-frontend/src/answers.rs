//! Remembers answers to range queries, so that a dashboard that refreshes computes its newest steps only.
//!
//! A step is taken from an earlier answer if no sample up to its time has changed since then. The source knows that: late samples,
//! deletions and moved shards all count. Only complete answers are remembered.
//!
//! Of equal queries at the same time the first runs alone. The others wait for its answer, and then compute what has changed since.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use saturn_model::{Cache, SeriesColumns, TenantId, TimestampMs};
use saturn_promql::Annotations;
use tokio::sync::Semaphore;

use crate::filters::LabelFilters;

/// See the module's description. `M`: a moment of the source.
pub(crate) struct Answers<M> {
    known: Mutex<Cache<Question, Arc<Answer<M>>>>,
    running: Running,
}

/// The queries that run, by their first and last step. A semaphore closes when its query is over.
type Running = Arc<Mutex<HashMap<(Question, (i64, i64)), Arc<Semaphore>>>>;

/// Equal queries wait as long as this exists.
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
    /// Where the steps lie between two multiples of their distance.
    pub(crate) phase_ms: i64,
    pub(crate) lookback_ms: i64,
}

/// What was answered, and when its samples were read.
#[derive(Debug)]
pub(crate) struct Answer<M> {
    pub(crate) moment: M,
    pub(crate) steps: Steps,
}

/// The results of some steps.
#[derive(Clone, Debug)]
pub(crate) struct Steps {
    /// The first and the last one.
    pub(crate) steps: (i64, i64),
    /// Sorted by labels.
    pub(crate) series: Vec<SeriesColumns>,
    pub(crate) annotations: Annotations,
}

impl<M> Answers<M> {
    /// They take at most so many bytes.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { known: Mutex::new(Cache::new(bytes_max)), running: Running::default() }
    }

    /// Waits until no equal query runs. `None`: one did, and its answer may be known now.
    pub(crate) async fn first(&self, question: &Question, steps: (i64, i64)) -> Option<First> {
        let query = (question.clone(), steps);
        let over = match self.running.lock().entry(query.clone()) {
            Entry::Occupied(running) => Arc::clone(running.get()),
            Entry::Vacant(free) => {
                free.insert(Arc::new(Semaphore::new(0)));
                return Some(First { running: Arc::clone(&self.running), query });
            }
        };
        // It has no permits, so this only ends when it closes.
        let _closed = over.acquire().await;
        None
    }

    pub(crate) fn get(&self, question: &Question) -> Option<Arc<Answer<M>>> {
        self.known.lock().get(question).map(Arc::clone)
    }

    /// Remembers an answer instead of an earlier one to the same question. `bytes`: about what the series take.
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
        // The copy is made without the lock.
        let is_taken = self.known.lock().takes(bytes);
        if is_taken {
            let answer = Arc::new(Answer { moment, steps: steps() });
            self.known.lock().insert(question, answer, bytes);
        }
    }
}

impl Steps {
    /// Those from `first` on and before `unchanged_before`, at most until `last`; nothing, if there are none.
    ///
    /// If there are annotations and the range is another one, the last step is left to be computed, which can confirm them.
    pub(crate) fn part(
        &self,
        (first, last): (i64, i64),
        step_ms: i64,
        unchanged_before: TimestampMs,
    ) -> Option<Self> {
        // The last step that still holds.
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

/// Adds steps that are later than all others. Both are sorted by labels.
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
