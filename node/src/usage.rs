//! Usage accounting for limits and billing. Every minute, each node writes its counts as series of a
//! dedicated tenant, so usage is as durable as samples and can be queried with PromQL.
//!
//! `saturn_usage_samples`, `saturn_usage_queries`, `saturn_usage_read_samples`, and by limit
//! `saturn_usage_refused_requests` and `saturn_usage_refused_samples`, count the last minute.
//! `saturn_usage_series` and `saturn_usage_hosts` are gauges. All have the labels `tenant` and `node`; the
//! active series of a tenant are the sum over all nodes. `usage/groups.rs` records the usage by label, and
//! `usage/reads.rs` which metrics are read.

pub(crate) mod api;
mod disk;
pub(crate) mod groups;
pub(crate) mod limits;
pub(crate) mod reads;
mod report;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_api::{ApiError, LabelFilters, Limiter};
use saturn_cluster::{Intervals, NodeContext, Serving, TenantUsage, UsageMeter};
use saturn_ingest::Appender;
use saturn_model::{Labels, Limits, METRIC_NAME, TenantId, TimestampMs};
use saturn_promql::{SampleValue, Value, VectorSample};
use saturn_query_frontend::{
    CacheMode, QueryApi, QueryContext, QueryRequest, QueryResponse, QueryTime, ReadResolution,
};

/// The tenant that holds the usage series.
pub(crate) const USAGE_TENANT: &str = "saturn-usage";
/// Rejected requests and samples, by limit.
const REFUSED_REQUESTS: &str = "saturn_usage_refused_requests";
const REFUSED_SAMPLES: &str = "saturn_usage_refused_samples";
const MINUTE_MS: i64 = 60_000;
/// How long a failed write is retried.
const RETRY_MS: i64 = 3_600_000;
/// How often the disk usage of tenants is estimated, unless their settings change.
const DISK_USAGE_INTERVAL: Duration = Duration::from_secs(600);

fn usage_tenant() -> TenantId {
    TenantId::new(USAGE_TENANT).expect("a valid name")
}

fn usage_context() -> QueryContext {
    QueryContext {
        tenants: vec![usage_tenant()],
        limits: Limits::default(),
        is_pattern: false,
        merged_into: None,
        is_critical: false,
        caller: "usage".into(),
        counts_as_usage: false,
        blocked_queries: Vec::new(),
    }
}

/// Records the usage that this node sees, and reports that of the cluster.
pub(crate) struct UsageRecorder {
    pub(crate) node: NodeContext,
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) queries: QueryApi,
    pub(crate) appender: Appender,
    pub(crate) limit_usage: limits::LimitUsage,
}

impl UsageRecorder {
    /// Writes the usage series every minute. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let tenant = usage_tenant();
        let mut meter = UsageMeter::default();
        let mut unwritten: Vec<VectorSample> = Vec::new();
        let (mut measured, mut stored) = ((Arc::default(), Instant::now()), HashMap::new());
        let interval_ms = i64::try_from(Intervals::get().usage.as_millis()).unwrap_or(MINUTE_MS);
        loop {
            let now_ms = self.node.clock.now_ms();
            let rest = interval_ms - now_ms.rem_euclid(interval_ms);
            tokio::time::sleep(Duration::from_millis(rest.unsigned_abs())).await;
            let Ok(serving) = self.node.state.serving() else { continue };
            // Samples that may be stored already are resent unchanged, so that nothing counts twice.
            unwritten.retain(|sample| sample.timestamp.0 > now_ms - RETRY_MS);
            let time = TimestampMs(now_ms + rest);
            let held = tokio::task::block_in_place(|| meter.measure(&serving.cluster)).unwrap_or_default();
            unwritten.extend(self.samples(&serving, &held, time));
            unwritten.extend(self.group_samples(&serving, held, time).await);
            match self.appender.append(&tenant, &unwritten).await {
                Ok(()) => unwritten.clear(),
                Err(error) => {
                    tracing::info!(%error, "cannot record tenant usage; retrying in 1m");
                }
            }
            let settings = serving.coordinator.tenants();
            if !Arc::ptr_eq(&settings, &measured.0) || measured.1.elapsed() > DISK_USAGE_INTERVAL {
                stored = self.stored_bytes(&serving, &settings).await;
                self.limiter.set_stored(stored.clone());
                measured = (settings, Instant::now());
            }
            self.report_limit_usage(&serving, &stored).await;
        }
    }

    /// Queries the usage tenant. An incomplete result is an error.
    async fn query(&self, text: String, time: QueryTime) -> Result<Value, ApiError> {
        self.query_as(usage_context(), text, time).await
    }

    /// The float samples of an instant query in the usage tenant.
    async fn query_at(&self, text: String, time: TimestampMs) -> Result<Vec<(Labels, f64)>, ApiError> {
        let Value::Vector(samples) = self.query(text, QueryTime::Instant(time)).await? else {
            return Ok(Vec::new());
        };
        let float = |sample: VectorSample| match sample.value {
            SampleValue::Float(value) => Some((sample.labels, value)),
            SampleValue::Histogram(_) => None,
        };
        Ok(samples.into_iter().filter_map(float).collect())
    }

    /// Runs a query. An incomplete result is an error.
    pub(crate) async fn query_as(
        &self,
        context: QueryContext,
        text: String,
        time: QueryTime,
    ) -> Result<Value, ApiError> {
        Ok(self.complete_response(context, text, time).await?.value)
    }

    async fn complete_response(
        &self,
        context: QueryContext,
        text: String,
        time: QueryTime,
    ) -> Result<QueryResponse, ApiError> {
        let request = QueryRequest {
            context,
            text,
            time,
            timeout: None,
            lookback_ms: None,
            cache: CacheMode::Use,
            age_max: Duration::ZERO,
            resolution: ReadResolution::Auto,
            filters: LabelFilters::default(),
            is_part: false,
            plans: None,
        };
        let response = self.queries.global_view().query(request, &BTreeSet::new()).await?;
        match response.missing.first() {
            Some(warning) => Err(ApiError::unavailable(warning.clone())),
            None => Ok(response),
        }
    }

    fn samples(
        &self,
        serving: &Serving,
        held: &BTreeMap<TenantId, TenantUsage>,
        time: TimestampMs,
    ) -> Vec<VectorSample> {
        let node = serving.cluster.id().as_str();
        let sample_of = |tenant: &TenantId, name: &str, limit: Option<&str>, value: f64| {
            let labels = [(METRIC_NAME, name), ("node", node), ("tenant", tenant.as_str())];
            let labels = labels.into_iter().chain(limit.map(|limit| ("limit", limit)));
            let labels = Labels::from_pairs(labels).expect("valid names");
            VectorSample { labels, timestamp: time, value: SampleValue::Float(value) }
        };
        let sample = |tenant: &TenantId, name: &str, value: f64| sample_of(tenant, name, None, value);
        let mut samples = Vec::new();
        for (tenant, usage) in self.limiter.take_usage() {
            let counts = [
                ("saturn_usage_samples", usage.samples),
                ("saturn_usage_queries", usage.queries),
                ("saturn_usage_read_samples", usage.read_samples),
            ];
            let counts = counts.into_iter().filter(|(_, count)| *count > 0);
            samples.extend(counts.map(|(name, count)| sample(&tenant, name, count as f64)));
            for (limit, refused) in &usage.rejected {
                let counts = [(REFUSED_REQUESTS, refused.requests), (REFUSED_SAMPLES, refused.samples)];
                let counts = counts.into_iter().filter(|(_, count)| *count > 0);
                samples
                    .extend(counts.map(|(name, count)| sample_of(&tenant, name, Some(limit), count as f64)));
            }
        }
        for (tenant, held) in held {
            samples.push(sample(tenant, "saturn_usage_series", held.series));
            samples.push(sample(tenant, "saturn_usage_hosts", held.hosts as f64));
        }
        samples
    }
}
