//! Tracks how late samples arrive, by tenant. Rules wait this long before they evaluate, so that they see all
//! samples.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use saturn_model::TenantId;

use super::batch_builder::Batches;

/// Maximum time that rules wait, in seconds.
const WAIT_SECONDS_MAX: usize = 30;
/// The wait for tenants without recent writes.
const DEFAULT_WAIT_MS: i64 = 3_000;
/// A request with older samples is a backfill, which rules do not wait for.
const BACKFILL_AGE_MS: i64 = 600_000;
/// After this long without a request that is too late for rules, the next one begins another backlog.
const LATE_RUN_GAP_MS: i64 = 120_000;
/// A request is counted for one to two of these periods.
const PERIOD: Duration = Duration::from_secs(300);

/// A histogram of requests by the age of their oldest sample, in whole seconds. The last bucket includes all
/// older ones.
pub type DelayHistogram = [u32; WAIT_SECONDS_MAX];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TenantLabel {
    tenant: String,
}

/// The samples of one tenant in a request.
struct Arrival {
    oldest_ms: i64,
    /// The number of those that are too late for rules.
    late: usize,
}

/// Selects the requests in a histogram.
#[derive(Clone, Copy, Debug)]
pub enum CountedRequests {
    /// These show whether rules have missed samples.
    All,
    /// Without the backlog of a sender that has reconnected, which does not predict the delay of later samples.
    Usual,
}

/// The histograms of one tenant in one period.
#[derive(Default)]
struct TenantDelays {
    all: DelayHistogram,
    usual: DelayHistogram,
}

/// A tenant's requests that were too late for rules. A long gap, or a request with older samples, begins another run.
struct LateRun {
    /// The arrival of the first request.
    first_ms: i64,
    /// The arrival of the last request.
    last_ms: i64,
    /// The oldest sample.
    oldest_ms: i64,
}

/// The requests of the last two periods.
struct RecentRequests {
    period_start: Instant,
    /// The current period, and the previous one.
    periods: [HashMap<TenantId, TenantDelays>; 2],
    late_runs: HashMap<TenantId, LateRun>,
}

impl RecentRequests {
    fn new() -> Self {
        Self { period_start: Instant::now(), periods: Default::default(), late_runs: HashMap::new() }
    }

    fn count(&mut self, tenant: &TenantId, oldest_ms: i64, now_ms: i64) {
        if self.period_start.elapsed() > PERIOD {
            self.period_start = Instant::now();
            self.periods.swap(0, 1);
            self.periods[0].clear();
            self.late_runs.retain(|_, run| now_ms - run.last_ms <= LATE_RUN_GAP_MS);
        }

        let seconds = usize::try_from(now_ms.saturating_sub(oldest_ms) / 1000).unwrap_or(0);
        if seconds >= WAIT_SECONDS_MAX {
            self.extend_late_run(tenant, oldest_ms, now_ms);
        }
        // A sender that stays behind soon sends samples that are newer than its first late request.
        let is_backlog =
            self.late_runs.get(tenant).is_some_and(|run| oldest_ms < run.first_ms && run.first_ms <= now_ms);

        let current = &mut self.periods[0];
        if !current.contains_key(tenant) {
            current.insert(tenant.clone(), TenantDelays::default());
        }
        let delays = current.get_mut(tenant).expect("it is there");
        let bucket = seconds.min(WAIT_SECONDS_MAX - 1);
        delays.all[bucket] += 1;
        delays.usual[bucket] += u32::from(!is_backlog);
    }

    fn extend_late_run(&mut self, tenant: &TenantId, oldest_ms: i64, now_ms: i64) {
        if let Some(run) = self.late_runs.get_mut(tenant)
            && (now_ms - run.last_ms).abs() <= LATE_RUN_GAP_MS
            && oldest_ms >= run.oldest_ms
        {
            run.last_ms = now_ms;
        } else {
            self.late_runs.insert(tenant.clone(), LateRun { first_ms: now_ms, last_ms: now_ms, oldest_ms });
        }
    }
}

/// The ingestion delays that this node has observed.
pub struct IngestDelays {
    recent: Mutex<RecentRequests>,
    late: Family<TenantLabel, Counter>,
    /// The end of the last outage, and the time until which older samples count as its backlog.
    outage_end_ms: AtomicI64,
    backlog_until_ms: AtomicI64,
    /// When each tenant last wrote samples of that backlog.
    backlogs: Mutex<HashMap<TenantId, i64>>,
}

impl IngestDelays {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let late = Family::default();
        let help = "Samples that arrived more than 30s after their timestamp, too late for rule evaluation";
        registry.register("saturn_rule_late_samples", help, late.clone());
        Self {
            recent: Mutex::new(RecentRequests::new()),
            late,
            outage_end_ms: AtomicI64::new(i64::MIN),
            backlog_until_ms: AtomicI64::new(i64::MIN),
            backlogs: Mutex::default(),
        }
    }

    /// Records the end of an outage. Requests that were delayed by it say nothing about the usual delays,
    /// and would make rules wait longer for minutes.
    pub fn expect_backlog(&self, outage_end_ms: i64, until_ms: i64) {
        self.outage_end_ms.store(outage_end_ms, Ordering::Relaxed);
        self.backlog_until_ms.store(until_ms, Ordering::Relaxed);
        self.recent.lock().periods = Default::default();
        self.backlogs.lock().clear();
    }

    /// When each tenant last wrote samples from before the end of the last outage, in Unix milliseconds.
    pub fn backlogs(&self) -> HashMap<TenantId, i64> {
        self.backlogs.lock().clone()
    }

    /// Records the delay of a write request for each of its tenants.
    pub(crate) fn observe(&self, batches: &Batches, now_ms: i64) {
        let late_before_ms = now_ms - WAIT_SECONDS_MAX as i64 * 1000;
        let mut arrivals = foldhash::HashMap::default();
        for write in &batches.shards {
            write.batch.visit_timestamps(|tenant, timestamps| {
                let Some(oldest_ms) = timestamps.iter().copied().min() else { return };
                let arrival = arrivals.entry(tenant).or_insert(Arrival { oldest_ms, late: 0 });
                arrival.oldest_ms = arrival.oldest_ms.min(oldest_ms);
                if oldest_ms < late_before_ms {
                    arrival.late += timestamps.iter().filter(|time_ms| **time_ms < late_before_ms).count();
                }
            });
        }

        for (tenant, arrival) in arrivals {
            self.observe_tenant(tenant, arrival, now_ms);
        }
    }

    fn observe_tenant(&self, tenant: &TenantId, Arrival { oldest_ms, late }: Arrival, now_ms: i64) {
        if oldest_ms < self.outage_end_ms.load(Ordering::Relaxed)
            && now_ms < self.backlog_until_ms.load(Ordering::Relaxed)
        {
            self.backlogs.lock().insert(tenant.clone(), now_ms);
            return;
        }
        let age_ms = now_ms.saturating_sub(oldest_ms);
        if age_ms > BACKFILL_AGE_MS {
            return;
        }
        if age_ms >= WAIT_SECONDS_MAX as i64 * 1000 {
            self.late.get_or_create(&TenantLabel { tenant: tenant.to_string() }).inc_by(late as u64);
        }
        self.recent.lock().count(tenant, oldest_ms, now_ms);
    }

    /// The histograms of those tenants that have recent writes.
    pub fn histograms(
        &self,
        tenants: &[TenantId],
        requests: CountedRequests,
    ) -> HashMap<TenantId, DelayHistogram> {
        let recent = self.recent.lock();
        let mut found = HashMap::new();
        for period in &recent.periods {
            for (tenant, delays) in tenants.iter().filter_map(|tenant| period.get_key_value(tenant)) {
                let counts = match requests {
                    CountedRequests::All => &delays.all,
                    CountedRequests::Usual => &delays.usual,
                };
                add_delays(found.entry(tenant.clone()).or_default(), counts);
            }
        }
        found
    }
}

/// Adds one histogram to another.
pub fn add_delays(counts: &mut DelayHistogram, more: &DelayHistogram) {
    for (count, more) in counts.iter_mut().zip(more) {
        *count = count.saturating_add(*more);
    }
}

/// The wait that covers 99% of the requests.
pub fn rule_wait_ms(counts: &DelayHistogram) -> i64 {
    let all: u64 = counts.iter().map(|count| u64::from(*count)).sum();
    if all == 0 {
        return DEFAULT_WAIT_MS;
    }
    let mut arrived = 0;
    let seconds = counts.iter().position(|count| {
        arrived += u64::from(*count);
        arrived * 100 >= all * 99
    });
    (seconds.unwrap_or(0) as i64 + 1) * 1000
}

/// The percentage of requests that arrive too late for rules.
pub fn late_percent(counts: &DelayHistogram) -> f64 {
    let all: u64 = counts.iter().map(|count| u64::from(*count)).sum();
    f64::from(counts[WAIT_SECONDS_MAX - 1]) * 100.0 / all.max(1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    /// Records five minutes of a punctual sender, and the requests that `late` lists as their arrival times and ages.
    fn delays_with(late: impl IntoIterator<Item = (i64, i64)>, requests: CountedRequests) -> DelayHistogram {
        let delays = IngestDelays::new(&mut Registry::default());
        let tenant = TenantId::new("a").unwrap();
        let punctual = (0..300).map(|second| (second * 1000, 500));
        let mut all = Vec::from_iter(punctual.chain(late));
        all.sort_by_key(|(now_ms, _)| *now_ms);

        for (now_ms, age_ms) in all {
            delays.observe_tenant(&tenant, Arrival { oldest_ms: now_ms - age_ms, late: 0 }, now_ms);
        }
        delays.histograms(std::slice::from_ref(&tenant), requests)[&tenant]
    }

    /// Ten minutes of requests, which arrive within 600 ms.
    fn backlog(at_ms: i64) -> impl Iterator<Item = (i64, i64)> {
        (0..600).map(move |number| (at_ms + number, (600 - number) * 1000))
    }

    #[test]
    fn backlogs_are_reported_but_do_not_prolong_the_wait() {
        let two_backlogs = || [(0, 40_000)].into_iter().chain(backlog(MINUTE)).chain(backlog(4 * MINUTE));
        assert_eq!(rule_wait_ms(&delays_with(two_backlogs(), CountedRequests::Usual)), 1000);
        assert!(late_percent(&delays_with(two_backlogs(), CountedRequests::All)) > 50.0);
    }

    #[test]
    fn rules_wait_for_senders_that_stay_late() {
        let always_late = (0..300).map(|second| (second * 1000, 2 * MINUTE));
        assert_eq!(rule_wait_ms(&delays_with(always_late, CountedRequests::Usual)), 30_000);

        let once_a_minute = (0..5).map(|minute| (minute * MINUTE, MINUTE - 1000));
        assert_eq!(rule_wait_ms(&delays_with(once_a_minute, CountedRequests::Usual)), 30_000);

        let slower_after_a_backlog = backlog(0).chain((1..300).map(|second| (second * 1000, 12_500)));
        assert_eq!(rule_wait_ms(&delays_with(slower_after_a_backlog, CountedRequests::Usual)), 13_000);
    }

    #[test]
    fn the_wait_covers_nearly_all_requests() {
        let mut counts = DelayHistogram::default();
        assert_eq!(rule_wait_ms(&counts), DEFAULT_WAIT_MS);
        (counts[0], counts[4]) = (99, 1);
        assert_eq!(rule_wait_ms(&counts), 1000);
        counts[4] = 2;
        assert_eq!(rule_wait_ms(&counts), 5000);
        assert_eq!(late_percent(&counts), 0.0);
        add_delays(&mut counts, &[100; WAIT_SECONDS_MAX]);
        assert_eq!(rule_wait_ms(&counts), 30_000);
        assert!((late_percent(&counts) - 3.22).abs() < 0.01, "{}", late_percent(&counts));
    }
}
