//! Cost recommendations: drop rules for the metrics that nothing reads, and aggregation rules for the counters whose
//! readers need only some labels.
//!
//! `readers.rs` finds what dashboards, rules and recorded queries need. This file compares that with the active series,
//! and `settings.rs` adds the chosen recommendations to the ingest settings.

pub(crate) mod api;
mod readers;
mod retention;
mod settings;

use std::collections::BTreeSet;
use std::sync::Arc;

use saturn_aggregation::RETAINED_PREFIX;
use saturn_alerting::Alerting;
use saturn_api::{ApiError, Params, WorkPool};
use saturn_cluster::clock;
use saturn_formats::prometheus::relabel::{LabelMap, relabel};
use saturn_ingest::effective_settings;
use saturn_model::{METRIC_NAME, TenantId, TimestampMs};
use saturn_promql::{SampleValue, Value, format_duration, quote};
use saturn_query_frontend::{LabelUsage, QueryContext, QueryTime};
use schemars::JsonSchema;
use serde::Serialize;

use self::readers::Readers;
use crate::dashboards::Dashboards;
use crate::usage::UsageRecorder;

/// Metrics that Saturn's own pages and functions need, or that it writes without relabeling.
const ALWAYS_KEPT: [&str; 9] = [
    "up",
    "target_info",
    "ALERTS",
    "ALERTS_FOR_STATE",
    "traces_service_graph_request_total",
    "traces_service_graph_request_failed_total",
    "traces_service_graph_request_server_seconds",
    "traces_service_graph_request_server_seconds_sum",
    "traces_service_graph_request_server_seconds_count",
];
/// Maximum number of metrics that are examined for an aggregation, the largest first.
const AGGREGATIONS_MAX: usize = 50;
/// An aggregation is recommended if it removes at least this many series, and half of them.
const SAVED_SERIES_MIN: u64 = 10;
/// The range of a rate must cover this many intervals of an aggregate, besides its delay.
const INTERVALS_PER_RANGE_MIN: i64 = 3;
/// The usual scrape intervals in seconds, and the time in which the samples of a series are counted to find its own.
const INTERVALS: [i64; 6] = [5, 10, 15, 30, 60, 120];
const SAMPLED_SECONDS: i64 = 120;

/// Computes recommendations.
pub(crate) struct Recommender {
    pub(crate) usage: Arc<UsageRecorder>,
    pub(crate) alerting: Arc<Alerting>,
    pub(crate) dashboards: Arc<Dashboards>,
    pub(crate) pool: WorkPool,
}

/// A change that saves series of one metric.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Recommendation {
    metric: String,
    /// `None` if the metric is dropped.
    aggregation: Option<Aggregation>,
    series: u64,
    saved_series: u64,
    /// Some of the dashboards and rule groups that read the metric.
    readers: Vec<String>,
}

/// The keys of an aggregation rule that depend on the metric.
#[derive(Clone, Debug, Serialize, JsonSchema)]
struct Aggregation {
    /// `by` or `without`.
    grouping: &'static str,
    labels: BTreeSet<String>,
    output: &'static str,
    interval: String,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "RecommendationsReport")]
struct Report {
    /// The tenant's active series.
    series: u64,
    /// The start of the records of queries.
    since: Option<String>,
    /// Whether the records cover the whole period. Otherwise a drop is applied only if its metric is named.
    covers_period: bool,
    /// The largest saving first.
    recommendations: Vec<Recommendation>,
}

impl Recommender {
    /// Recommends changes that no reader of the last `last_ms` would notice. It examines at most `aggregations_max`
    /// metrics for an aggregation.
    async fn recommend(
        self: &Arc<Self>,
        tenant: &TenantId,
        last_ms: i64,
        aggregations_max: usize,
    ) -> Result<Report, ApiError> {
        let (this, own) = (Arc::clone(self), tenant.clone());
        self.pool.run(tenant, async move { this.analyze(&own, last_ms, aggregations_max).await }).await
    }

    async fn analyze(
        &self,
        tenant: &TenantId,
        last_ms: i64,
        aggregations_max: usize,
    ) -> Result<Report, ApiError> {
        let serving = self.usage.node.state.serving()?;
        let counts = self
            .usage
            .queries
            .count_by_metric(&serving.coordinator.tenant(tenant), &Params::from_iter([]), Vec::new())
            .await?;
        let (settings, rules) = effective_settings(&serving.coordinator.tenants(), tenant)
            .map_err(|error| ApiError::internal(error.to_string()))?;
        let (mut readers, since) = Readers::find(
            &self.usage,
            &self.alerting,
            &self.dashboards,
            tenant,
            &counts.series_by_metric,
            last_ms,
        )
        .await?;
        let context = QueryContext {
            caller: "recommendations".into(),
            counts_as_usage: false,
            ..QueryContext::of_tenant(&serving.coordinator.tenant(tenant))
        };
        // Series stay active for a while after a rule has begun to drop them.
        let is_handled = |metric: &str| {
            let mut labels: LabelMap<'_> = [(METRIC_NAME.into(), metric.into())].into_iter().collect();
            let is_dropped = !relabel(&settings.metric_relabel_configs, &mut labels);
            is_dropped
                || metric.starts_with(RETAINED_PREFIX)
                || !rules.of_metric(metric).is_empty()
                || rules.writer_of(metric).is_some()
        };
        let (mut recommendations, mut examined) = (Vec::new(), 0);
        for (metric, series) in counts.series_by_metric {
            if ALWAYS_KEPT.contains(&&*metric) || readers.recorded.contains(&metric) || is_handled(&metric) {
                continue;
            }
            let Some(read) = readers.metrics.remove(&metric) else {
                recommendations.push(Recommendation {
                    metric,
                    aggregation: None,
                    series,
                    saved_series: series,
                    readers: Vec::new(),
                });
                continue;
            };
            // Without a reader of its rate, the metric may be a gauge.
            let Some(range_ms) = read.usage.rate_range_ms else { continue };
            let usage = read.usage.labels.union(&readers.of_filters);
            if usage == LabelUsage::ALL || series <= SAVED_SERIES_MIN || examined == aggregations_max {
                continue;
            }
            examined += 1;
            if let Some((aggregation, saved_series)) =
                self.aggregation(&context, &metric, usage, range_ms).await?
            {
                let readers = read.names.into_iter().collect();
                recommendations.push(Recommendation {
                    metric,
                    aggregation: Some(aggregation),
                    series,
                    saved_series,
                    readers,
                });
            }
        }
        recommendations.sort_by(|a, b| (b.saved_series, &a.metric).cmp(&(a.saved_series, &b.metric)));
        let covers_period = self.usage.covers_reads(tenant, last_ms).await?;
        Ok(Report { series: counts.series, since: since.map(clock::rfc3339), covers_period, recommendations })
    }

    /// The rule that keeps the needed labels of a metric, and the series that it saves, if that is worthwhile and
    /// leaves enough samples for a rate over `range_ms`.
    async fn aggregation(
        &self,
        context: &QueryContext,
        metric: &str,
        usage: LabelUsage,
        range_ms: i64,
    ) -> Result<Option<(Aggregation, u64)>, ApiError> {
        let (grouping, labels) = match usage {
            LabelUsage::By(labels) => ("by", labels),
            LabelUsage::Without(labels) => ("without", labels),
        };
        let time = QueryTime::Instant(TimestampMs(self.usage.node.clock.now_ms()));
        let number = async |text: String| {
            let Value::Vector(samples) = self.usage.query_as(context.clone(), text, time).await? else {
                return Ok(0);
            };
            Ok::<_, ApiError>(match samples.first().map(|sample| &sample.value) {
                Some(SampleValue::Float(value)) => *value as u64,
                _ => 0,
            })
        };
        let (selector, names) =
            (format!("{{{}}}", quote(metric)), Vec::from_iter(labels.iter().map(quote)).join(","));
        let series = number(format!("count({selector})")).await?;
        let saved =
            series.saturating_sub(number(format!("count(count {grouping} ({names}) ({selector}))")).await?);
        if saved < SAVED_SERIES_MIN.max(series / 2) {
            return Ok(None);
        }
        let output = match number(format!("count(histogram_count({selector}))")).await? {
            0 => "total",
            histograms if histograms == series => "histogram",
            _ => return Ok(None),
        };

        // The aggregate gets the resolution of the input.
        let samples = number(format!("max(count_over_time({selector}[{SAMPLED_SECONDS}s]))")).await?;
        let measured = SAMPLED_SECONDS / i64::try_from(samples.max(1)).unwrap_or(1);
        let seconds =
            INTERVALS.into_iter().min_by_key(|usual| usual.abs_diff(measured)).unwrap_or(SAMPLED_SECONDS);
        let min_ms = context.limits.rule_interval_min_ms();
        let interval_ms = seconds * 1000;
        if interval_ms < min_ms || range_ms < INTERVALS_PER_RANGE_MIN * interval_ms + settings::DELAY_MS {
            return Ok(None);
        }
        Ok(Some((Aggregation { grouping, labels, output, interval: format_duration(interval_ms) }, saved)))
    }
}
