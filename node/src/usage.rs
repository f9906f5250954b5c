//! Usage accounting for limits and billing. Every minute, each node writes its counts as series of a
//! dedicated tenant, so usage is as durable as samples and can be queried with PromQL.
//!
//! `saturn_usage_samples`, `saturn_usage_queries`, `saturn_usage_read_samples`, and by limit
//! `saturn_usage_refused_requests` and `saturn_usage_refused_samples`, count the last minute.
//! `saturn_usage_series` and `saturn_usage_hosts` are gauges. All have the labels `tenant` and `node`; the
//! active series of a tenant are the sum over all nodes. `usage/reads.rs` records which metrics are read.

pub(crate) mod api;
pub(crate) mod limits;
pub(crate) mod reads;
mod report;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_api::{ApiError, LabelFilters, Limiter};
use saturn_cluster::{Intervals, NodeContext, Serving, clock};
use saturn_ingest::Appender;
use saturn_model::{Labels, Limits, METRIC_NAME, TenantId, TimestampMs};
use saturn_promql::{SampleValue, Value, VectorSample};
use saturn_query_frontend::{
    CacheMode, QueryApi, QueryContext, QueryRequest, QueryResponse, QueryTime, ReadResolution,
};
use saturn_ring::{RETENTION, TenantConfigs, TenantSetting};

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
/// The longest time range over which usage is summed.
const RANGE_MS_MAX: u64 = 10 * 365 * 24 * 3_600_000;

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
            unwritten.extend(self.samples(&serving, TimestampMs(now_ms + rest)));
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

    /// Estimates the disk usage of the tenants that have a limit: the samples written within their retention,
    /// times the mean sample size on this node. Tenants whose query fails are omitted.
    async fn stored_bytes(&self, serving: &Serving, settings: &TenantConfigs) -> HashMap<TenantId, u64> {
        let stats = serving.engine.stats();
        let sample_bytes =
            if stats.disk_samples == 0 { 1.0 } else { stats.disk_bytes as f64 / stats.disk_samples as f64 };
        let held = serving.cluster.tenant_usage().unwrap_or_default().into_iter().map(|held| held.tenant);
        let tenants: BTreeSet<TenantId> = settings.records.keys().cloned().chain(held).collect();
        let retention = TenantSetting::by_name(RETENTION).expect("it is in the table");
        let mut found = HashMap::new();
        for tenant in tenants {
            if limits::limit_of(settings, &tenant, "stored_bytes_max") == u64::MAX {
                continue;
            }
            let retention_ms = settings.value(Some(&tenant), retention).min(RANGE_MS_MAX);
            let text =
                format!("sum(sum_over_time(saturn_usage_samples{{tenant=\"{tenant}\"}}[{retention_ms}ms]))");
            // The latest usage sample may be slightly ahead of this clock.
            let time = QueryTime::Instant(TimestampMs(clock::unix_ms() + MINUTE_MS));
            match self.query(text, time).await {
                Ok(Value::Vector(samples)) => {
                    let count = samples.first().map_or(0.0, |sample| match sample.value {
                        SampleValue::Float(count) => count,
                        SampleValue::Histogram(_) => 0.0,
                    });
                    found.insert(tenant, (count * sample_bytes) as u64);
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::info!(
                        %tenant, error = error.into_plain().1,
                        "cannot determine the stored size of a tenant"
                    )
                }
            }
        }
        found
    }

    /// Queries the usage tenant. An incomplete result is an error.
    async fn query(&self, text: String, time: QueryTime) -> Result<Value, ApiError> {
        self.query_as(usage_context(), text, time).await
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

    fn samples(&self, serving: &Serving, time: TimestampMs) -> Vec<VectorSample> {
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
        for held in serving.cluster.tenant_usage().unwrap_or_default() {
            samples.push(sample(&held.tenant, "saturn_usage_series", held.series));
            samples.push(sample(&held.tenant, "saturn_usage_hosts", held.hosts as f64));
        }
        samples
    }
}
