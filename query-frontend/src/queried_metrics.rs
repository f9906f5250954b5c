//! Tracks which metrics and labels readers ask for, so that unused ones can be found. What they get does not matter: the
//! selector of an alert usually matches nothing until the incident.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::{METRIC_NAME, MatchOp, Matcher, Selection, TenantId};
use saturn_promql::quote;
use saturn_proto::region::list_request::Kind;

use crate::label_usage::{LabelUsage, MetricUsage};

/// A target is recorded once per interval, and again when a reader needs more of it.
const RECORD_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum number of targets per tenant and interval. Further ones count as a read of everything.
const TARGETS_MAX: usize = 10_000;
/// A target is stored as a label value. A longer one is widened.
const TEXT_BYTES_MAX: usize = 1000;
/// The only label whose values narrow a selector without a metric name. A job keeps its metrics, whereas an incident
/// brings new values of other labels.
const JOB: &str = "job";

/// The metrics that a selector may read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReadTarget {
    /// The metric with this name.
    Metric(String),
    /// The metrics with a series that matches this selector. It has only matchers on the name, or none that selects a name.
    Selector(String),
}

impl ReadTarget {
    /// The targets that cover all series that match, including future ones.
    pub fn of(matchers: &[Matcher]) -> Vec<Self> {
        let names = || matchers.iter().filter(|matcher| selects_names(matcher));
        if let Some(metrics) = names().find_map(Matcher::literal_values) {
            let target = |metric: &String| match metric.len() {
                ..=TEXT_BYTES_MAX => Self::Metric(metric.clone()),
                _ => Self::everything(),
            };
            return metrics.iter().map(target).collect();
        }

        let selector = if names().next().is_some() {
            selector_of(names().map(text_of))
        } else {
            let has_value = |matcher: &&Matcher| !matcher.matches_empty();
            let widened = |matcher: &Matcher| match matcher.name() {
                JOB => text_of(matcher),
                _ => presence_of(matcher),
            };
            selector_of(matchers.iter().filter(has_value).map(widened))
        };
        vec![if selector.len() <= TEXT_BYTES_MAX { Self::Selector(selector) } else { Self::everything() }]
    }

    fn everything() -> Self {
        Self::Selector("{}".to_owned())
    }
}

/// Whether a matcher selects some metrics by their names.
pub fn selects_names(matcher: &Matcher) -> bool {
    matcher.name() == METRIC_NAME && !matcher.matches_empty() && !accepts_any_name(matcher)
}

fn accepts_any_name(matcher: &Matcher) -> bool {
    matcher.name() == METRIC_NAME && matcher.matches("-")
}

/// The matcher for the series that have a label.
pub fn has_label(name: &str) -> Matcher {
    Matcher::new(name, MatchOp::NotEqual, "").expect("no regular expression")
}

fn text_of(matcher: &Matcher) -> String {
    format!("{}{}{}", quote(matcher.name()), matcher.op(), quote(matcher.value()))
}

fn presence_of(matcher: &Matcher) -> String {
    format!("{}!=\"\"", quote(matcher.name()))
}

fn selector_of(matchers: impl Iterator<Item = String>) -> String {
    format!("{{{}}}", Vec::from_iter(matchers.collect::<BTreeSet<_>>()).join(","))
}

/// The reads of each tenant in its current interval.
#[derive(Default)]
pub(crate) struct QueriedMetrics(Mutex<HashMap<TenantId, TenantReads>>);

struct TenantReads {
    since: Instant,
    usages: HashMap<ReadTarget, MetricUsage>,
    /// The targets whose usage has not been recorded yet.
    new: HashSet<ReadTarget>,
}

impl TenantReads {
    fn add(&mut self, target: ReadTarget, usage: &MetricUsage) {
        let known = self.usages.get(&target);
        if known.is_none() && self.usages.len() >= TARGETS_MAX && target != ReadTarget::everything() {
            return self.add(ReadTarget::everything(), &MetricUsage::ALL);
        }

        let both = known.map_or_else(|| usage.clone(), |known| known.union(usage));
        if known != Some(&both) {
            self.usages.insert(target.clone(), both);
            self.new.insert(target);
        }
    }
}

impl QueriedMetrics {
    /// Notes a read of samples or exemplars.
    pub(crate) fn observe(&self, tenant: &TenantId, matchers: &[Matcher], usage: &MetricUsage) {
        // The target may also cover gauges, whose rates nobody asks for.
        let is_nameless_rate = usage.rate_range_ms.is_some() && !matchers.iter().any(selects_names);
        let usage = if is_nameless_rate { MetricUsage::ALL } else { usage.clone() };
        let targets = ReadTarget::of(matchers);

        let mut tenants = self.0.lock();
        let new = || TenantReads { since: Instant::now(), usages: HashMap::new(), new: HashSet::new() };
        let reads = tenants.entry(tenant.clone()).or_insert_with(new);
        for target in targets {
            reads.add(target, &usage);
        }
    }

    /// Notes a listing, with the `label` whose values it asks for. Editors list the names of all metrics and labels,
    /// which is no reason to keep any.
    pub(crate) fn observe_listing(&self, selection: &Selection, kind: Kind, label: &str) {
        let mut matchers = selection.matchers.clone();
        matchers.retain(|matcher| !accepts_any_name(matcher));
        let has_names = matchers.iter().any(selects_names);

        let usage = match kind {
            Kind::LabelValues if has_names || label != METRIC_NAME => {
                matchers.push(has_label(label));
                MetricUsage::of_listing(LabelUsage::of_matchers(&matchers))
            }
            Kind::LabelNames if has_names => MetricUsage::ALL,
            Kind::Series if !matchers.iter().all(Matcher::matches_empty) => MetricUsage::ALL,
            Kind::Exemplars => MetricUsage::ALL,
            _ => return,
        };
        self.observe(&selection.tenant, &matchers, &usage);
    }

    /// Returns the reads that have not been recorded yet.
    pub(crate) fn take(&self) -> Vec<(TenantId, ReadTarget, MetricUsage)> {
        let mut taken = Vec::new();
        self.0.lock().retain(|tenant, TenantReads { since, usages, new }| {
            for target in new.drain() {
                let usage = usages[&target].clone();
                taken.push((tenant.clone(), target, usage));
            }
            since.elapsed() < RECORD_INTERVAL
        });
        taken
    }
}

#[cfg(test)]
mod tests {
    use saturn_promql::parse_label_filter;

    use super::*;

    fn selection(selector: &str) -> Selection {
        let matchers = parse_label_filter(selector).expect(selector);
        Selection { matchers, ..Selection::whole_tenant(TenantId::new("t").expect("valid")) }
    }

    fn taken(reads: &QueriedMetrics) -> String {
        let describe = |(_, target, usage): (_, ReadTarget, MetricUsage)| {
            let (ReadTarget::Metric(text) | ReadTarget::Selector(text)) = target;
            format!("{text} {};", usage.labels).replace('"', "'")
        };
        reads.take().into_iter().map(describe).collect::<BTreeSet<_>>().into_iter().collect()
    }

    fn rate(labels: &str, range_ms: i64) -> MetricUsage {
        MetricUsage { labels: LabelUsage::parse(labels), rate_range_ms: Some(range_ms) }
    }

    #[test]
    fn a_target_is_recorded_again_only_if_more_is_needed() {
        let reads = QueriedMetrics::default();
        let long = format!("{{__name__=~'{}.*'}}", "x".repeat(TEXT_BYTES_MAX));
        for (selector, usage, expected) in [
            ("x{a='never'}", rate("by:a", 60_000), "x by:a;"),
            ("x{a='other'}", rate("by:", 120_000), ""),
            ("x{a='other'}", rate("by:", 30_000), "x by:a;"),
            ("{__name__=~'x|y'}", rate("by:b", 60_000), "x by:a,b;y by:b;"),
            ("{__name__=~'z.*', a='1'}", rate("by:a", 60_000), "{'__name__'=~'z.*'} by:a;"),
            ("{job='j', a=~'5..', b!='x'}", rate("by:a", 60_000), "{'a'!='','job'='j'} ;"),
            (long.as_str(), MetricUsage::ALL, "{} ;"),
        ] {
            let Selection { tenant, matchers, .. } = selection(selector);
            reads.observe(&tenant, &matchers, &usage);
            assert_eq!(taken(&reads), expected, "{selector}");
        }
    }

    #[test]
    fn listings_count_unless_they_browse_all_names() {
        for (kind, selector, label, expected) in [
            (Kind::LabelValues, "x{a='1'}", "b", "x by:a,b;"),
            (Kind::LabelValues, "{job='j'}", "b", "{'b'!='','job'='j'} by:b,job;"),
            (Kind::LabelValues, "{__name__=~'x|y'}", METRIC_NAME, "x by:;y by:;"),
            (Kind::LabelValues, "{__name__=~'.+', job='j'}", METRIC_NAME, ""),
            (Kind::LabelNames, "x{a='1'}", "", "x ;"),
            (Kind::LabelNames, "{job='j'}", "", ""),
            (Kind::Series, "{job='j'}", "", "{'job'='j'} ;"),
            (Kind::Series, "{__name__!=''}", "", ""),
            (Kind::Exemplars, "x{a='1'}", "", "x ;"),
        ] {
            let reads = QueriedMetrics::default();
            reads.observe_listing(&selection(selector), kind, label);
            assert_eq!(taken(&reads), expected, "{kind:?} {selector}");
        }
    }

    #[test]
    fn too_many_targets_count_as_everything() {
        let reads = QueriedMetrics::default();
        for number in 0..TARGETS_MAX + 100 {
            let Selection { tenant, matchers, .. } = selection(&format!("x{number}{{a='1'}}"));
            reads.observe(&tenant, &matchers, &rate("by:", 60_000));
        }

        let all = reads.take();
        assert_eq!(all.len(), TARGETS_MAX + 1);
        assert!(
            all.iter()
                .any(|(_, target, usage)| *target == ReadTarget::everything() && *usage == MetricUsage::ALL)
        );
    }
}
