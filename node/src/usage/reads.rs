//! The records of what readers have asked for.
//!
//! A series `saturn_usage_metric_read` has a sample in each hour in which a node has served such a read. Its label `metric`
//! or `selector` says what was read, and `labels` which labels were needed, unless all were. If the readers have summed
//! rates, `range` has their shortest range in milliseconds.

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_api::{ApiError, Params};
use saturn_cluster::{Intervals, clock};
use saturn_model::work::{self, WorkBudget};
use saturn_model::{Labels, METRIC_NAME, MatchOp, Matcher, Selection, TenantId, TimestampMs};
use saturn_promql::{SampleValue, Value, VectorSample, parse_selector};
use saturn_query_frontend::{LabelUsage, MetricUsage, QueryTime, ReadTarget, has_label, selects_names};

use super::{MINUTE_MS, RETRY_MS, UsageRecorder, usage_tenant};

const METRIC_READ: &str = "saturn_usage_metric_read";
/// New reads are written this often within the interval of the other usage series, so that a recommendation does not miss them.
const WRITES_PER_INTERVAL: u32 = 60;
/// Maximum number of different selectors that are resolved. Further ones count as reads of all metrics.
const SELECTORS_MAX: usize = 1000;
/// The same for selectors without a metric name, each of which needs a count of all series.
const COUNTS_MAX: usize = 100;

/// The records of a tenant. Unlike the counts, which are needed for billing, they are deleted with the tenant.
pub(crate) fn queried_metrics(tenant: &TenantId) -> Selection {
    let equal = |(name, value)| Matcher::new(name, MatchOp::Equal, value).expect("no regular expression");
    let matchers = [(METRIC_NAME, METRIC_READ), ("tenant", tenant.as_str())].map(equal).into();
    Selection { matchers, ..Selection::whole_tenant(usage_tenant()) }
}

fn encode(tenant: &TenantId, target: &ReadTarget, usage: &MetricUsage) -> Labels {
    let (metric, selector) = match target {
        ReadTarget::Metric(metric) => (metric.as_str(), ""),
        ReadTarget::Selector(selector) => ("", selector.as_str()),
    };
    let labels = usage.labels.to_string();
    let range = usage.rate_range_ms.map(|ms| ms.to_string()).unwrap_or_default();

    let pairs = [
        (METRIC_NAME, METRIC_READ),
        ("labels", &labels),
        ("metric", metric),
        ("range", &range),
        ("selector", selector),
        ("tenant", tenant.as_str()),
    ];
    Labels::from_pairs(pairs).expect("sorted names")
}

fn decode(labels: &Labels) -> (ReadTarget, MetricUsage) {
    let label = |name| labels.get(name).unwrap_or_default();
    let target = match label("selector") {
        "" => ReadTarget::Metric(label("metric").to_owned()),
        selector => ReadTarget::Selector(selector.to_owned()),
    };
    (
        target,
        MetricUsage {
            labels: LabelUsage::parse(label("labels")),
            rate_range_ms: label("range").parse().ok(),
        },
    )
}

/// The reads of a tenant in some time.
pub(crate) struct RecordedReads {
    /// The active metrics that may have been read.
    pub(crate) metrics: BTreeMap<String, MetricUsage>,
    /// The start of the records in Unix milliseconds.
    pub(crate) since: Option<i64>,
}

impl UsageRecorder {
    /// Writes the reads that this node serves. Never returns.
    pub(crate) async fn record_reads(self: Arc<Self>) {
        let interval = Intervals::get().usage;
        let mut unwritten: BTreeMap<Labels, TimestampMs> = BTreeMap::new();
        loop {
            tokio::time::sleep(interval / WRITES_PER_INTERVAL).await;
            let now = TimestampMs(self.node.clock.now_ms());
            unwritten.retain(|_, time| time.0 > now.0 - RETRY_MS);
            let Ok(cluster) = self.node.state.cluster() else { continue };
            for (tenant, target, usage) in self.queries.take_queried_metrics() {
                if !cluster.is_deleting(&tenant) {
                    unwritten.insert(encode(&tenant, &target, &usage), now);
                }
            }
            if unwritten.is_empty() {
                continue;
            }

            let sample = |(labels, time): (&Labels, &TimestampMs)| VectorSample {
                labels: labels.clone(),
                timestamp: *time,
                value: SampleValue::Float(1.0),
            };
            let samples = Vec::from_iter(unwritten.iter().map(sample));
            match self.appender.append(&usage_tenant(), &samples).await {
                Ok(()) => unwritten.clear(),
                Err(error) => {
                    tracing::info!(%error, "cannot record which metrics are read; retrying in 1m");
                    tokio::time::sleep(interval).await;
                }
            }
        }
    }

    /// Whether a tenant's reads were already recorded `last_ms` ago.
    pub(crate) async fn covers_reads(&self, tenant: &TenantId, last_ms: i64) -> Result<bool, ApiError> {
        // The range bridges an outage at that time. `vector` looks a minute ahead.
        let offset_ms = last_ms.saturating_add(MINUTE_MS);
        let earlier =
            format!("last_over_time(saturn_usage_series{{tenant=\"{tenant}\"}}[7d] offset {offset_ms}ms)");
        Ok(!self.vector(earlier).await?.is_empty())
    }

    async fn vector(&self, text: String) -> Result<Vec<VectorSample>, ApiError> {
        // The latest sample may be slightly ahead of this clock.
        let now = QueryTime::Instant(TimestampMs(clock::unix_ms() + MINUTE_MS));
        match self.query(text, now).await? {
            Value::Vector(samples) => Ok(samples),
            _ => Ok(Vec::new()),
        }
    }
}

/// Finds the active metrics of a tenant that readers may need.
pub(crate) struct MetricFinder<'a> {
    recorder: &'a UsageRecorder,
    tenant: &'a TenantId,
    active: Vec<&'a str>,
    by_selector: BTreeMap<String, Vec<&'a str>>,
    counts: usize,
}

impl<'a> MetricFinder<'a> {
    pub(crate) fn new(
        recorder: &'a UsageRecorder,
        tenant: &'a TenantId,
        active: &'a [(String, u64)],
    ) -> Self {
        let mut active = Vec::from_iter(active.iter().map(|(metric, _)| metric.as_str()));
        active.sort_unstable();
        Self { recorder, tenant, active, by_selector: BTreeMap::new(), counts: 0 }
    }

    /// The reads of the last `last_ms`.
    pub(crate) async fn recorded_reads(&mut self, last_ms: i64) -> Result<RecordedReads, ApiError> {
        let tenant = self.tenant;
        let of = |name: &str| format!("{name}{{tenant=\"{tenant}\"}}");
        let read = format!("last_over_time({}[{last_ms}ms])", of(METRIC_READ));
        let known = format!("min_over_time(min(timestamp({}))[{last_ms}ms:1h])", of("saturn_usage_series"));

        let mut metrics = BTreeMap::<String, MetricUsage>::new();
        for sample in self.recorder.vector(read).await? {
            let (target, usage) = decode(&sample.labels);
            for metric in self.find(&target, &usage).await? {
                let all = metrics.entry(metric.to_owned()).or_insert_with(|| usage.clone());
                *all = all.union(&usage);
            }
        }

        let since = self.recorder.vector(known).await?.first().and_then(|sample| match sample.value {
            SampleValue::Float(seconds) => Some((seconds * 1000.0) as i64),
            SampleValue::Histogram(_) => None,
        });
        Ok(RecordedReads { metrics, since })
    }

    /// The metrics that a reader of a target needs.
    pub(crate) async fn find(
        &mut self,
        target: &ReadTarget,
        usage: &MetricUsage,
    ) -> Result<Vec<&'a str>, ApiError> {
        let selector = match target {
            ReadTarget::Metric(metric) => return Ok(Vec::from_iter(self.active_name(metric))),
            ReadTarget::Selector(selector) => selector,
        };
        if !self.by_selector.contains_key(selector) && self.by_selector.len() < SELECTORS_MAX {
            let found = self.resolve(selector).await?.unwrap_or_else(|| self.active.clone());
            self.by_selector.insert(selector.clone(), found);
        }

        let Some(found) = self.by_selector.get(selector) else { return Ok(self.active.clone()) };
        // `up` is always kept, and has all values of the labels of targets.
        let lists_targets = usage.is_listing() && !selector.contains(METRIC_NAME) && found.contains(&"up");
        Ok(if lists_targets { vec!["up"] } else { found.clone() })
    }

    fn active_name(&self, metric: &str) -> Option<&'a str> {
        self.active.binary_search(&metric).ok().map(|at| self.active[at])
    }

    /// The metrics of a selector. `None` stands for all, also if finding out is too expensive.
    async fn resolve(&mut self, selector: &str) -> Result<Option<Vec<&'a str>>, ApiError> {
        let limits = self.recorder.node.state.serving()?.coordinator.tenant(self.tenant).limits.work();
        let budget = WorkBudget::standalone(limits);
        let Ok(matchers) = budget.enter(|| parse_selector(selector)) else { return Ok(None) };
        if matchers.iter().any(selects_names) {
            let matches =
                |metric: &&str| matchers.iter().all(|matcher| matcher.matches_within_budget(metric));
            let found = budget.enter(|| {
                let found = Vec::from_iter(self.active.iter().copied().filter(matches));
                work::check().ok().map(|()| found)
            });
            tokio::task::yield_now().await;
            return Ok(found);
        }

        let found = self.count(matchers.clone()).await?;
        if found.as_ref().is_some_and(Vec::is_empty) {
            // The job may start later, with metrics that other jobs have too.
            return self.count(matchers.iter().map(|matcher| has_label(matcher.name())).collect()).await;
        }
        Ok(found)
    }

    async fn count(&mut self, matchers: Vec<Matcher>) -> Result<Option<Vec<&'a str>>, ApiError> {
        if self.counts == COUNTS_MAX {
            return Ok(None);
        }

        self.counts += 1;
        let tenant = self.recorder.node.state.serving()?.coordinator.tenant(self.tenant);
        let counts = self.recorder.queries.count_by_metric(&tenant, &Params::from_iter([]), matchers).await?;
        Ok(Some(counts.series_by_metric.iter().filter_map(|(metric, _)| self.active_name(metric)).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_read_back() {
        let tenant = TenantId::new("t").expect("valid");
        let rate = MetricUsage { labels: LabelUsage::parse("by:a"), rate_range_ms: Some(30_000) };
        for record in
            [(ReadTarget::Metric("x".into()), rate), (ReadTarget::Selector("{}".into()), MetricUsage::ALL)]
        {
            assert_eq!(decode(&encode(&tenant, &record.0, &record.1)), record);
        }
    }
}
