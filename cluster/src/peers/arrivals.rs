//! Tracks which series of a tenant have just received samples on this node, so that alerting rules can skip the others.
//!
//! An append only leaves a reference to its batch. The rules that ask do the work, and tracking ends when they stop.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use parking_lot::Mutex;
use saturn_model::{Fingerprint, Labels, ShardBatch, TenantId, TimestampMs};

/// How long an arrival is remembered, and a tenant is tracked after the last question.
const MEMORY_MS: i64 = 5_000;
/// With more than these, a tenant is no longer tracked until the next question, and nothing is known before that.
const WAITING_SAMPLES_MAX: usize = 1 << 18;
const SERIES_MAX: usize = 1 << 20;
/// With more new series, matching them would cost more than it saves.
const NEW_SERIES_MAX: usize = 1024;

/// The recent appends of the tenants that rules ask about.
#[derive(Default)]
pub struct Arrivals(Mutex<HashMap<TenantId, Tracked>>);

struct Tracked {
    asked_at: Instant,
    /// The batches that are not in the index yet.
    waiting: Vec<Arc<ShardBatch>>,
    waiting_samples: usize,
    index: Arc<Mutex<Index>>,
}

/// The time of an arrival is that at which a query can first see it, or later.
struct Index {
    /// No arrival after this time is missing.
    complete_after: TimestampMs,
    series: HashMap<Fingerprint, TimestampMs>,
    /// The series that this node did not know.
    new: VecDeque<(TimestampMs, Labels)>,
}

/// The samples that have arrived after some time.
pub struct Arrived<'a> {
    index: &'a Index,
    after: TimestampMs,
}

impl Arrived<'_> {
    /// Whether a series has received any.
    pub fn has(&self, series: Fingerprint) -> bool {
        self.index.series.get(&series).is_some_and(|at| *at > self.after)
    }

    /// The labels of the new series among them.
    pub fn new_series(&self) -> Vec<&Labels> {
        self.index.new.iter().filter(|(at, _)| *at > self.after).map(|(_, labels)| labels).collect()
    }
}

impl Arrivals {
    /// Records batches that queries can see.
    pub(crate) fn record(&self, batches: &[Arc<ShardBatch>]) {
        let mut tenants = self.0.lock();
        if tenants.is_empty() {
            return;
        }
        for batch in batches {
            let shared = batch.series_tenants.chunk_by(PartialEq::eq).map(|same| &same[0]);
            for tenant in shared.chain((!batch.is_shared()).then_some(&batch.tenant)) {
                let Some(tracked) = tenants.get_mut(tenant) else { continue };
                tracked.waiting.push(Arc::clone(batch));
                tracked.waiting_samples += batch.sample_count();

                let is_unused = tracked.asked_at.elapsed() > Duration::from_millis(MEMORY_MS.unsigned_abs());
                if is_unused || tracked.waiting_samples > WAITING_SAMPLES_MAX {
                    tenants.remove(tenant);
                }
            }
        }
    }

    /// Lets `look` see the samples that have arrived after a time, or whose timestamps follow it. Returns `None` if they are
    /// not all known. Blocks.
    pub fn inspect<T>(
        &self,
        tenant: &TenantId,
        after: TimestampMs,
        now: TimestampMs,
        look: impl FnOnce(Arrived<'_>) -> T,
    ) -> Option<T> {
        let shared =
            Arc::clone(&self.0.lock().entry(tenant.clone()).or_insert_with(|| Tracked::new(now)).index);
        // In this order, no batch is on its way to the index while another rule looks at that.
        let mut index = shared.lock();
        let waiting = {
            let mut tenants = self.0.lock();
            let tracked = tenants.get_mut(tenant).filter(|tracked| Arc::ptr_eq(&tracked.index, &shared))?;
            tracked.asked_at = Instant::now();
            tracked.waiting_samples = 0;
            std::mem::take(&mut tracked.waiting)
        };

        waiting.iter().for_each(|batch| index.add(batch, now));
        index.forget_old(now);
        (after >= index.complete_after).then(|| look(Arrived { index: &index, after }))
    }
}

impl Tracked {
    fn new(now: TimestampMs) -> Self {
        let index = Index { complete_after: now, series: HashMap::default(), new: VecDeque::new() };
        Self {
            asked_at: Instant::now(),
            waiting: Vec::new(),
            waiting_samples: 0,
            index: Arc::new(Mutex::new(index)),
        }
    }
}

impl Index {
    fn add(&mut self, batch: &ShardBatch, now: TimestampMs) {
        let newest = batch.timestamps.iter().copied().max().unwrap_or(now.0);
        // Other rules may have begun to look at this millisecond.
        let at = TimestampMs(newest.clamp(now.0 + 1, now.0 + MEMORY_MS));
        for series in &batch.fingerprints {
            self.series.entry(*series).and_modify(|known| *known = at.max(*known)).or_insert(at);
        }

        self.new.extend(batch.labels.iter().map(|(_, labels)| (at, labels.clone())));
        let excess = self.new.len().saturating_sub(NEW_SERIES_MAX);
        self.complete_after = self.new.drain(..excess).map(|(at, _)| at).fold(self.complete_after, Ord::max);
    }

    fn forget_old(&mut self, now: TimestampMs) {
        let until = match self.series.len() {
            ..=SERIES_MAX if now.0 - self.complete_after.0 < 2 * MEMORY_MS => return,
            ..=SERIES_MAX => TimestampMs(now.0 - MEMORY_MS),
            _ => TimestampMs(now.0 + MEMORY_MS),
        };
        self.series.retain(|_, at| *at > until);
        self.new.retain(|(at, _)| *at > until);
        self.complete_after = until;
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::{Sample, ShardId};

    use super::*;

    struct Node {
        arrivals: Arrivals,
        tenant: TenantId,
    }

    impl Node {
        fn new() -> Self {
            Self { arrivals: Arrivals::default(), tenant: TenantId::new("a").unwrap() }
        }

        fn append(&self, series: u128, time_ms: i64, new_series: usize) {
            let mut batch = ShardBatch::new(self.tenant.clone(), ShardId(0));
            batch.push_series(Fingerprint(series));
            batch.push_sample(Sample { timestamp: TimestampMs(time_ms), value: 1.0 });
            batch.labels = vec![(0, Labels::empty()); new_series];
            self.arrivals.record(&[Arc::new(batch)]);
        }

        /// Whether the series 1 and 2 have samples, and the number of new series.
        fn since(&self, after_ms: i64, now_ms: i64) -> Option<([bool; 2], usize)> {
            self.arrivals.inspect(&self.tenant, TimestampMs(after_ms), TimestampMs(now_ms), |arrived| {
                ([1, 2].map(|series| arrived.has(Fingerprint(series))), arrived.new_series().len())
            })
        }
    }

    #[test]
    fn a_sample_counts_until_a_query_can_have_seen_it() {
        let node = Node::new();
        assert_eq!(node.since(0, 1000), None);
        node.append(1, 0, 0);
        node.append(2, 3500, 1);

        assert_eq!(node.since(1000, 1500), Some(([true, true], 1)));
        assert_eq!(node.since(3000, 4000), Some(([false, true], 1)));
        assert_eq!(node.since(4000, 5000), Some(([false, false], 0)));
    }

    #[test]
    fn nothing_is_known_about_times_whose_arrivals_were_dropped() {
        let node = Node::new();
        node.since(0, 1000);
        node.append(1, 0, NEW_SERIES_MAX + 1);
        assert_eq!(node.since(1000, 1500), None);
        assert_eq!(node.since(2000, 3000), Some(([false, false], 0)));
        assert_eq!(node.since(3000, 20_000), None);

        (0..=WAITING_SAMPLES_MAX).for_each(|_| node.append(1, 0, 0));
        assert_eq!(node.since(20_000, 21_000), None);
    }
}
