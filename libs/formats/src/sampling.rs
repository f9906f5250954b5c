//! Adaptive sampling: leaves steady values out of the collections of one source.
//!
//! Twice within the lookback, a collection stays complete. Between those, two kinds of samples are left out:
//!
//! - A gauge that is within the tolerance of the value last sent.
//! - A counter of the host that is still zero. When it first rises, the zeros of the last lookback follow, so that `rate` and
//!   `increase` see the samples that they would have seen. After that, it is always sent.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use saturn_model::{Labels, MetricType};

use crate::decoders::Point;
use crate::decoders::collection::{ABSENT, Collection, Dictionary, DictionaryEntry};
use crate::fleet::SamplingPolicy;

/// Besides `up`, the gauges whose trend or threshold a shipped alert watches. It would fire at other times.
const ALERTING_GAUGES: [&str; 13] = [
    "up",
    "kubelet_volume_stats_available_bytes",
    "node_filefd_allocated",
    "node_filesystem_avail_bytes",
    "node_filesystem_files_free",
    "node_hwmon_temp_celsius",
    "node_load15",
    "node_memory_MemAvailable_bytes",
    "node_nf_conntrack_entries",
    "node_timex_maxerror_seconds",
    "saturn_storage_disk_free_bytes",
    "windows_logical_disk_free_bytes",
    "windows_memory_available_bytes",
];
const HOST_PREFIXES: [&str; 2] = ["node_", "windows_"];
/// The parts of a histogram or summary are only right together, also if their type is not declared.
const HISTOGRAM_SUFFIXES: [&str; 3] = ["_bucket", "_sum", "_count"];
/// Values of this size that are not bytes are mostly Unix times, of which one percent is half a year.
const TOLERATED_MAX: f64 = 1e9;

/// When the samples of a series are sent.
#[derive(Clone, Copy)]
enum Rule {
    Always,
    Gauge { sent: f64, is_bytes: bool },
    Zero { since_ms: i64 },
}

impl Rule {
    fn of(series: &DictionaryEntry, policy: &SamplingPolicy, now_ms: i64) -> Self {
        let name = series.labels.metric_name();
        let is_exempt = ALERTING_GAUGES.contains(&name)
            || policy.except_metrics.iter().any(|matcher| matcher.matches(name))
            || HISTOGRAM_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
            || series.labels.get("quantile").is_some();
        let is_of_host = HOST_PREFIXES.iter().any(|prefix| name.starts_with(prefix));

        match series.metadata.as_ref().map_or(MetricType::Unknown, |family| family.kind) {
            _ if is_exempt => Self::Always,
            MetricType::Gauge | MetricType::Info | MetricType::StateSet if !name.ends_with("_total") => {
                Self::Gauge { sent: ABSENT, is_bytes: name.contains("_bytes") }
            }
            MetricType::Counter | MetricType::Unknown if is_of_host => Self::Zero { since_ms: now_ms },
            _ => Self::Always,
        }
    }
}

/// The timing of an agent.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The next collection may take this long, even if the last ones were closer together.
    pub interval_ms: i64,
    /// How long a collection may wait for its request.
    pub send_every_ms: i64,
}

/// The state of adaptive sampling for one source.
#[derive(Default)]
pub struct Sampler {
    dictionary: Option<Arc<Dictionary>>,
    /// Whether `rules` follow the current policy.
    is_current: bool,
    rules: Vec<Rule>,
    /// The time of the last complete collection. `None` if the receiver may lack any value.
    complete_ms: Option<i64>,
    last_ms: i64,
    /// The times of the other collections within the lookback.
    thinned_ms: VecDeque<i64>,
}

impl Sampler {
    /// Leaves the next collection complete, because the receiver may lack earlier samples.
    pub fn require_complete(&mut self) {
        self.complete_ms = None;
    }

    /// Must be called when the policy changes.
    pub fn forget_policy(&mut self) {
        self.is_current = false;
    }

    /// Removes the steady samples from a regular collection. Returns the earlier zeros of the counters that have risen for
    /// the first time.
    pub fn thin(
        &mut self,
        collection: &mut Collection,
        policy: &SamplingPolicy,
        pace: Pace,
    ) -> Option<Collection> {
        self.adopt_dictionary(collection, policy);
        let is_complete = self.advance(collection.time_ms, policy, pace) || collection.includes_metadata;
        if is_complete {
            self.complete_ms = Some(collection.time_ms);
        }

        let mut zeros = Vec::new();
        let mut details = collection.details.iter().peekable();
        for (at, (rule, value)) in self.rules.iter_mut().zip(&mut collection.values).enumerate() {
            let is_plain = details.next_if(|(of, _)| *of == at).is_none();
            let is_steady = match *rule {
                Rule::Always => false,
                Rule::Gauge { sent, is_bytes } => {
                    let is_tolerated = value.is_finite() && (is_bytes || value.abs() < TOLERATED_MAX);
                    let is_near = value.to_bits() == sent.to_bits()
                        || is_tolerated && (*value - sent).abs() <= policy.tolerance * value.abs();
                    let is_steady = is_plain && is_near && !is_complete;
                    if !is_steady {
                        *rule = Rule::Gauge { sent: if is_plain { *value } else { ABSENT }, is_bytes };
                    }
                    is_steady
                }
                Rule::Zero { .. } if is_plain && *value == 0.0 => !is_complete,
                Rule::Zero { since_ms } => {
                    let skipped = self.thinned_ms.iter().filter(|time_ms| **time_ms > since_ms);
                    zeros.extend(
                        skipped
                            .map(|time_ms| (collection.dictionary.series(at), Point::float(*time_ms, 0.0))),
                    );
                    *rule = Rule::Always;
                    false
                }
            };
            if is_steady {
                *value = ABSENT;
            }
        }

        self.thinned_ms.extend((!is_complete).then_some(collection.time_ms));
        (!zeros.is_empty()).then(|| Collection {
            is_regular: false,
            ..Collection::from_points(collection.source, collection.time_ms, zeros)
        })
    }

    fn adopt_dictionary(&mut self, collection: &Collection, policy: &SamplingPolicy) {
        if self.is_current
            && self.dictionary.as_ref().is_some_and(|known| known.id() == collection.dictionary.id())
        {
            return;
        }

        // Counters keep what is known of them.
        let before = self.dictionary.replace(Arc::clone(&collection.dictionary));
        let labels = before.iter().flat_map(|dictionary| dictionary.iter()).map(|series| series.labels);
        let known: HashMap<Labels, Rule> = labels
            .zip(self.rules.iter().copied())
            .filter(|(_, rule)| !matches!(rule, Rule::Gauge { .. }))
            .collect();
        let rule_of = |series: DictionaryEntry| match Rule::of(&series, policy, collection.time_ms) {
            new @ Rule::Zero { .. } => known.get(&series.labels).copied().unwrap_or(new),
            new => new,
        };
        self.rules = collection.dictionary.iter().map(rule_of).collect();
        self.is_current = true;
        self.require_complete();
    }

    /// Moves on to a collection, and returns whether it must be complete.
    fn advance(&mut self, time_ms: i64, policy: &SamplingPolicy, pace: Pace) -> bool {
        let step_ms = time_ms - std::mem::replace(&mut self.last_ms, time_ms);
        self.thinned_ms.retain(|thinned_ms| (1..=policy.lookback_ms).contains(&(time_ms - thinned_ms)));

        // `rate` needs two samples within the lookback. The remaining fifth is for delays.
        let gap_ms_max = (policy.lookback_ms - pace.send_every_ms) * 2 / 5;
        let next_ms = time_ms + step_ms.max(pace.interval_ms);
        step_ms <= 0 || self.complete_ms.is_none_or(|complete_ms| next_ms - complete_ms > gap_ms_max)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use saturn_model::{MatchOp, Matcher, MetricMetadata};

    use super::*;

    const INTERVAL_MS: i64 = 15_000;
    const LOOKBACK_MS: i64 = 300_000;

    /// The samples of the first series that reach the receiver, by the number of their collection. From collection
    /// `grows_at` on, the source has a second series.
    fn received(name: &str, kind: MetricType, values: &[f64], grows_at: usize) -> BTreeMap<usize, f64> {
        let except_metrics = vec![Matcher::new("__name__", MatchOp::Regex, "exempt_.*").unwrap()];
        let policy = SamplingPolicy { tolerance: 0.01, lookback_ms: LOOKBACK_MS, except_metrics };
        let series = |name: &str| DictionaryEntry {
            metadata: Some(
                MetricMetadata { metric: name.into(), kind, help: String::new(), unit: String::new() }.into(),
            ),
            ..DictionaryEntry::new(Labels::from_pairs([("__name__", name)]).unwrap())
        };

        let (mut sampler, mut received) = (Sampler::default(), BTreeMap::new());
        for (at, value) in values.iter().enumerate() {
            let time_ms = (at as i64 + 1) * INTERVAL_MS;
            let names = [name, "new"].into_iter().take(if at < grows_at { 1 } else { 2 });
            let mut collection = Collection::from_points(
                0,
                time_ms,
                names.map(|name| (series(name), Point::float(time_ms, *value))),
            );
            let zeros =
                sampler.thin(&mut collection, &policy, Pace { interval_ms: INTERVAL_MS, send_every_ms: 0 });
            for one in zeros.iter().chain([&collection]) {
                for at in
                    (0..one.values.len()).filter(|at| one.dictionary.series(*at).labels.metric_name() == name)
                {
                    let Point { time_ms, value: Some(value), .. } = one.point(at) else { continue };
                    assert!(received.insert((time_ms / INTERVAL_MS - 1) as usize, value.sum()).is_none());
                }
            }
        }
        received
    }

    #[test]
    fn only_gauges_and_the_unused_counters_of_hosts_are_thinned() {
        use MetricType::{Counter, Gauge, Histogram, Unknown};
        for (name, kind, value, is_thinned) in [
            ("queue_length", Gauge, 5.0, true),
            ("node_drops_total", Counter, 0.0, true),
            ("node_netstat_Tcp_InErrs", Unknown, 0.0, true),
            ("node_drops_total", Counter, 5.0, false),
            ("errors_total", Counter, 0.0, false),
            ("errors_total", Gauge, 0.0, false),
            ("node_job_seconds_bucket", Histogram, 0.0, false),
            ("node_job_seconds_count", Gauge, 0.0, false),
            ("queue_length", Unknown, 5.0, false),
            ("up", Gauge, 1.0, false),
            ("exempt_length", Gauge, 5.0, false),
        ] {
            let times = Vec::from_iter(received(name, kind, &[value; 17], usize::MAX).into_keys());
            assert_eq!(
                times,
                if is_thinned { vec![0, 8, 16] } else { Vec::from_iter(0..17) },
                "{name} {kind:?}"
            );
        }
    }

    #[test]
    fn times_have_no_tolerance() {
        let values = [1.8e9, 1.8e9 + 1.0];
        let count = |name| received(name, MetricType::Gauge, &values, usize::MAX).len();
        assert_eq!(["last_success", "free_bytes"].map(count), [2, 1]);
    }

    proptest! {
        #[test]
        fn a_gauge_is_always_recent_and_within_the_tolerance(
            values in prop::collection::vec(prop_oneof![20 => 99.0..101.0, 1 => any::<f64>(), 1 => Just(f64::INFINITY)], 1..60),
            grows_at in 0..60_usize,
        ) {
            let received = received("load", MetricType::Gauge, &values, grows_at);
            for (at, value) in values.iter().enumerate() {
                let (sent_at, sent) = received.range(..=at).next_back().unwrap();
                let is_near = sent.to_bits() == value.to_bits() || value.is_finite() && (sent - value).abs() <= 0.01 * value.abs();
                prop_assert!(at - sent_at < 8 && is_near, "{at}: {sent} for {value}");
            }
        }

        #[test]
        fn a_counter_has_every_sample_from_a_lookback_before_its_first_rise(rises_at in 0..50_usize, grows_at in 0..60_usize) {
            // It is reset to zero later.
            let values = Vec::from_iter((0..70).map(|at| if (rises_at..55).contains(&at) { 3.0 } else { 0.0 }));
            let received = received("node_drops_total", MetricType::Counter, &values, grows_at);
            let first = rises_at.saturating_sub((LOOKBACK_MS / INTERVAL_MS) as usize);
            prop_assert_eq!(Vec::from_iter(received.range(first..).map(|(_, value)| *value)), &values[first..]);
        }
    }
}
