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

/// The ingestion delays that this node has observed.
pub struct IngestDelays {
    /// The start of the current period, and the histograms of the current and the previous period.
    counted: Mutex<(Instant, [HashMap<TenantId, DelayHistogram>; 2])>,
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
            counted: Mutex::new((Instant::now(), Default::default())),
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
        self.counted.lock().1 = Default::default();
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
        let seconds = usize::try_from(age_ms / 1000).unwrap_or(0);
        if seconds >= WAIT_SECONDS_MAX {
            self.late.get_or_create(&TenantLabel { tenant: tenant.to_string() }).inc_by(late as u64);
        }
        let mut counted = self.counted.lock();
        let (since, times) = &mut *counted;
        if since.elapsed() > PERIOD {
            *since = Instant::now();
            times.swap(0, 1);
            times[0].clear();
        }
        if !times[0].contains_key(tenant) {
            times[0].insert(tenant.clone(), DelayHistogram::default());
        }
        let counts = times[0].get_mut(tenant).expect("it is there");
        counts[seconds.min(WAIT_SECONDS_MAX - 1)] += 1;
    }

    /// The histograms of those tenants that have recent writes.
    pub fn histograms(&self, tenants: &[TenantId]) -> HashMap<TenantId, DelayHistogram> {
        let counted = self.counted.lock();
        let mut found = HashMap::new();
        for times in &counted.1 {
            for (tenant, counts) in tenants.iter().filter_map(|tenant| times.get_key_value(tenant)) {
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
