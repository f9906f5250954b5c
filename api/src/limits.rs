//! Rate limits and usage counters of tenants and API keys.
//!
//! Samples are charged after they have been counted, and a subject may send no more while its balance is
//! negative (`token_bucket.rs`). A rejection is therefore cheap, because the body is not read, and no single
//! request is too large for a rate.
//!
//! A limit applies to the whole cluster. Each node reports its demand to the leader of a shard that follows
//! from the subject's name, and learns the demand on all nodes (`demand.rs`). If that is near the limit, each
//! node allows its proportional share.

pub(crate) mod demand;
pub(crate) mod metrics;
pub(crate) mod service;
pub(crate) mod token_bucket;

use std::collections::HashMap;
use std::time::Instant;

use axum::http::request::Parts;
use metrics::TenantMetrics;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_formats::fleet::AGENT_HEADER;
use saturn_model::{TenantId, format_bytes};
use saturn_replication::{RejectedNewSeries, Tenant};
use token_bucket::TokenBucket;

use crate::auth::caller::Caller;
use crate::client::client_address;
use crate::error::ApiError;
use crate::limits::demand::{Demand, DemandTable};
use crate::limits::metrics::TenantUsage;
use crate::limits::token_bucket::{Rate, Resource, Subject};
use crate::rejections::RejectionLog;

/// Maximum `Retry-After` of a rejection.
const WAIT_SECONDS_MAX: f64 = 60.0;

/// A tenant or API key has exceeded a limit.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct LimitExceeded {
    message: String,
    /// The `Retry-After` value, in seconds.
    pub wait_seconds: u64,
}

impl From<LimitExceeded> for ApiError {
    fn from(error: LimitExceeded) -> Self {
        Self::too_many_for(error.message, error.wait_seconds)
    }
}

/// The subjects that a request is charged to, each with its limit.
pub struct Charge {
    tenant: TenantId,
    resource: Resource,
    subjects: Vec<(Subject, Rate)>,
}

impl Charge {
    /// The charge for samples that a socket listener or Kafka consumer writes to a tenant.
    pub fn of_tenant(tenant: &Tenant, resource: Resource) -> Self {
        let subjects = vec![(Subject::Tenant(tenant.id.clone()), Rate::of_tenant(&tenant.limits, resource))];
        Self { tenant: tenant.id.clone(), resource, subjects }
    }

    /// The charge for a request of a caller: the tenant, and the API key if it has its own limit.
    pub fn new(tenant: &Tenant, caller: &Caller, resource: Resource) -> Self {
        let mut charge = Self::of_tenant(tenant, resource);
        charge.subjects.extend(Self::of_key(tenant, caller, resource).subjects);
        charge
    }

    /// The charge for the API key alone. Its rejections are counted for `tenant`.
    pub fn of_key(tenant: &Tenant, caller: &Caller, resource: Resource) -> Self {
        let subject = caller.key().and_then(|(id, settings)| {
            let limit_rate = Rate::of_key(settings, resource)?;
            Some((Subject::Key(id.to_owned()), limit_rate))
        });
        Self { tenant: tenant.id.clone(), resource, subjects: Vec::from_iter(subject) }
    }
}

/// The rate limiters and usage counters of all tenants and API keys on this node.
pub struct Limiter {
    buckets: Mutex<HashMap<(Subject, Resource), TokenBucket>>,
    /// The number of agents among the buckets, by tenant.
    agent_counts: Mutex<HashMap<TenantId, u64>>,
    metrics: TenantMetrics,
    demands: DemandTable,
    /// The estimated disk usage of the tenants that have a storage limit.
    stored: Mutex<HashMap<TenantId, u64>>,
    /// The writes that were rejected, by a limit or for any other reason.
    pub rejections: RejectionLog,
}

impl Limiter {
    /// Creates a limiter, and registers its metrics.
    pub fn new(registry: &mut Registry) -> Self {
        let (metrics, demands) = (TenantMetrics::new(registry), DemandTable::default());
        Self {
            buckets: Mutex::default(),
            agent_counts: Mutex::default(),
            metrics,
            demands,
            stored: Mutex::default(),
            rejections: RejectionLog::new(registry),
        }
    }

    /// Adds the agent that sent a write to its charge, if the tenant limits each agent. Clients without an
    /// agent name count by their address. Clients choose their names, so those beyond `hosts_max` share one
    /// limit.
    pub fn add_agent(&self, charge: &mut Charge, tenant: &Tenant, request: &Parts) {
        let Some(rate) = Rate::of_agent(&tenant.limits) else { return };
        let name = request
            .headers
            .get(AGENT_HEADER)
            .map(|name| format!("{:.255}", String::from_utf8_lossy(name.as_bytes())));
        let mut agent = (
            Subject::Agent(tenant.id.clone(), name.unwrap_or_else(|| client_address(request))),
            charge.resource,
        );
        if !self.buckets.lock().contains_key(&agent) {
            let mut counts = self.agent_counts.lock();
            let count = counts.entry(tenant.id.clone()).or_default();
            if *count < tenant.limits.hosts_max {
                *count += 1;
            } else {
                agent.0 = Subject::Agent(tenant.id.clone(), "(others)".to_owned());
            }
        }
        // The agent is checked first, so that its rejected requests do not count as the tenant's demand.
        charge.subjects.insert(0, (agent.0, rate));
    }

    /// Checks the rate limits of all subjects of a charge.
    ///
    /// # Errors
    ///
    /// If a subject's balance is negative.
    pub fn admit(&self, charge: &Charge) -> Result<(), LimitExceeded> {
        let mut buckets = self.buckets.lock();
        for (subject, limit_rate) in &charge.subjects {
            let now = Instant::now();
            let bucket = buckets.entry((subject.clone(), charge.resource));
            let bucket = bucket.or_insert_with(|| TokenBucket::new(*limit_rate, now));
            let Err(wait_seconds) = bucket.admit(*limit_rate, now) else { continue };
            drop(buckets);
            let limit = match subject {
                Subject::Tenant(_) => charge.resource.limit(),
                Subject::Key(_) => charge.resource.key_limit(),
                Subject::Agent(..) => "agent_write_rate_max",
            };
            self.metrics.count_rejected_request(&charge.tenant, limit);
            let (rate, what) = (limit_rate.per_second, charge.resource.unit());
            let raise = match subject {
                Subject::Tenant(tenant) | Subject::Agent(tenant, _) => {
                    format!("saturnctl tenant set --tenant {tenant} {limit}=...")
                }
                Subject::Key(id) => format!("saturnctl key set {id} {limit}=..."),
            };
            let text = format!(
                "{subject} exceeded its rate limit of {rate} {what} per second ({limit}): reduce the rate, \
                 or raise the limit with `{raise}` (err-saturn-rate-limit)"
            );
            return Err(LimitExceeded {
                message: text,
                wait_seconds: wait_seconds.clamp(1.0, WAIT_SECONDS_MAX) as u64,
            });
        }
        Ok(())
    }

    /// Checks a tenant's storage limit.
    ///
    /// # Errors
    ///
    /// If the tenant has too much data on disk.
    pub fn check_stored(&self, tenant: &Tenant) -> Result<(), LimitExceeded> {
        let max = tenant.limits.stored_bytes_max;
        if max == u64::MAX {
            return Ok(());
        }
        let stored = self.stored.lock().get(&tenant.id).copied().unwrap_or(0);
        if stored <= max {
            return Ok(());
        }
        self.metrics.count_rejected_request(&tenant.id, "stored_bytes_max");
        let (stored, max) = (format_bytes(stored), format_bytes(max));
        let text = format!(
            "tenant {} stores {stored} of samples, exceeding its limit of {max} (tenant setting \
             stored_bytes_max): shorten its retention, delete series or raise the limit \
             (err-saturn-storage-limit)",
            tenant.id
        );
        Err(LimitExceeded { message: text, wait_seconds: WAIT_SECONDS_MAX as u64 })
    }

    /// Updates the disk usage of tenants.
    pub fn set_stored(&self, stored: HashMap<TenantId, u64>) {
        *self.stored.lock() = stored;
    }

    /// Deducts an amount from all subjects of a charge, and counts it as the tenant's usage.
    pub fn charge(&self, charge: &Charge, amount: usize) {
        self.metrics.count(&charge.tenant, charge.resource, amount as u64);
        self.charge_rate(charge, amount);
    }

    /// Deducts an amount from all subjects of a charge, without counting it as usage.
    pub fn charge_rate(&self, charge: &Charge, amount: usize) {
        let mut buckets = self.buckets.lock();
        for (subject, _) in &charge.subjects {
            if let Some(bucket) = buckets.get_mut(&(subject.clone(), charge.resource)) {
                bucket.charge(amount as f64);
            }
        }
    }

    /// Counts the samples that a query has read.
    pub fn count_read(&self, tenant: &TenantId, samples: u64) {
        self.metrics.count_read(tenant, samples);
    }

    /// Returns the usage of each tenant since the last call.
    pub fn take_usage(&self) -> Vec<(TenantId, TenantUsage)> {
        self.metrics.take_usage()
    }

    /// Counts new series that a limit rejected. They belong to `tenant` unless they name another.
    pub fn count_rejected_series(&self, tenant: &TenantId, rejected: &[RejectedNewSeries]) {
        for rejected in rejected {
            let tenant = rejected.tenant.as_ref().unwrap_or(tenant);
            self.metrics.count_rejected_samples(tenant, &rejected.limit, rejected.samples as u64);
        }
    }

    /// Returns this node's demand since the last call, where it is significant for a limit. Also removes idle
    /// buckets.
    pub(crate) fn take_demand(&self) -> Vec<Demand> {
        let now = Instant::now();
        let mut buckets = self.buckets.lock();
        buckets.retain(|_, bucket| !bucket.is_idle(now));
        let mut agent_counts: HashMap<TenantId, u64> = HashMap::new();
        for (subject, _) in buckets.keys() {
            if let Subject::Agent(tenant, _) = subject {
                *agent_counts.entry(tenant.clone()).or_default() += 1;
            }
        }
        *self.agent_counts.lock() = agent_counts;
        self.metrics.retain(|tenant| {
            [Resource::Samples, Resource::Queries, Resource::ImportedSamples]
                .iter()
                .any(|resource| buckets.contains_key(&(Subject::Tenant(tenant.clone()), *resource)))
        });
        let demands = buckets.iter_mut().filter_map(|((subject, resource), bucket)| {
            let per_second = bucket.take_demand(now)?;
            Some(Demand { subject: subject.clone(), resource: *resource, per_second })
        });
        demands.collect()
    }

    /// Sets this node's share of each limit from its own demand and the cluster's total.
    pub(crate) fn set_shares(&self, demands: &[Demand], totals: &[f64]) {
        let mut buckets = self.buckets.lock();
        for (demand, total) in demands.iter().zip(totals) {
            if let Some(bucket) = buckets.get_mut(&(demand.subject.clone(), demand.resource)) {
                bucket.set_share(demand.per_second, *total);
            }
        }
    }

    /// The demand that other nodes have reported to this one.
    pub(crate) fn demands(&self) -> &DemandTable {
        &self.demands
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use saturn_model::Limits;

    use super::*;

    /// A write of 1,000 samples takes 0.8 ms of a core (`make faults NAME=excess`).
    const TWO_PERCENT_OF_A_WRITE: Duration = Duration::from_micros(16);

    #[test]
    fn limits_cost_less_than_two_percent_of_a_write() {
        const REQUESTS: u32 = 20_000;
        let limiter = Limiter::new(&mut Registry::default());
        let tenants: Vec<TenantId> =
            (0..500).map(|i| TenantId::new(&format!("team-{i}")).expect("valid")).collect();
        let limits = Limits::default();
        let begun = Instant::now();
        for tenant in tenants.iter().cycle().take(REQUESTS as usize) {
            let limit_rate = Rate::of_tenant(&limits, Resource::Samples);
            let subjects = vec![(Subject::Tenant(tenant.clone()), limit_rate)];
            let charge = Charge { tenant: tenant.clone(), resource: Resource::Samples, subjects };
            limiter.admit(&charge).expect("far below the limit");
            limiter.charge(&charge, 1000);
        }
        let each = begun.elapsed() / REQUESTS;
        assert!(each < TWO_PERCENT_OF_A_WRITE, "{each:?}");
    }
}
