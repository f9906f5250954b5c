//! Rate limits and usage counters of tenants and API keys.
//!
//! Samples are charged after they have been counted, and a subject may send no more while its balance is
//! negative (`token_bucket.rs`). A rejection is therefore cheap, because the body is not read, and no single
//! request is too large for a rate.
//!
//! A limit applies to the whole cluster. Each node reports its demand to the leader of a shard that follows
//! from the subject's name, and learns the demand on all nodes (`demand.rs`). If that is near the limit, each
//! node allows its proportional share.

mod account;
mod metrics;
pub(crate) mod reads;
mod shares;

use std::collections::HashMap;
use std::time::Instant;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_model::TenantId;
use saturn_replication::{RefusedNewSeries, Tenant};

use crate::access::caller::Caller;
use crate::api::error::ApiError;
use account::Account;

pub(crate) use account::{Allowance, Good, Payer};
pub(crate) use metrics::Counted;
use metrics::TenantMetrics;
pub(crate) use shares::{COMPARED_EVERY, Offer, Offers};

/// Maximum `Retry-After` of a rejection.
const WAIT_SECONDS_MAX: f64 = 60.0;

/// A tenant or API key has exceeded a limit.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct OverQuota {
    text: String,
    /// The `Retry-After` value, in seconds.
    pub(crate) wait_seconds: u64,
}

impl From<OverQuota> for ApiError {
    fn from(error: OverQuota) -> Self {
        Self::too_many_for(error.text, error.wait_seconds)
    }
}

/// The subjects that a request is charged to, each with its limit.
pub(crate) struct Bill {
    tenant: TenantId,
    good: Good,
    payers: Vec<(Payer, Allowance)>,
}

impl Bill {
    /// The charge for samples that a socket listener or Kafka consumer writes to a tenant.
    pub(crate) fn of_tenant(tenant: &Tenant, good: Good) -> Self {
        let payers = vec![(Payer::Tenant(tenant.id.clone()), Allowance::of_tenant(&tenant.limits, good))];
        Self { tenant: tenant.id.clone(), good, payers }
    }

    /// The charge for a request of a caller: the tenant, and the API key if it has its own limit.
    pub(crate) fn new(tenant: &Tenant, caller: &Caller, good: Good) -> Self {
        let mut bill = Self::of_tenant(tenant, good);
        bill.payers.extend(caller.key().and_then(|(id, settings)| {
            let allowance = Allowance::of_key(settings, good)?;
            Some((Payer::Key(id.to_owned()), allowance))
        }));
        bill
    }
}

/// The rate limiters and usage counters of all tenants and API keys on this node.
pub(crate) struct Quotas {
    accounts: Mutex<HashMap<(Payer, Good), Account>>,
    metrics: TenantMetrics,
    offers: Offers,
    /// The estimated disk usage of the tenants that have a storage limit.
    stored: Mutex<HashMap<TenantId, u64>>,
}

impl Quotas {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let (metrics, offers) = (TenantMetrics::new(registry), Offers::default());
        Self { accounts: Mutex::default(), metrics, offers, stored: Mutex::default() }
    }

    /// Checks the rate limits of all subjects of a charge.
    ///
    /// # Errors
    ///
    /// If a subject's balance is negative.
    pub(crate) fn admit(&self, bill: &Bill) -> Result<(), OverQuota> {
        let mut accounts = self.accounts.lock();
        for (payer, allowance) in &bill.payers {
            let now = Instant::now();
            let account = accounts.entry((payer.clone(), bill.good));
            let account = account.or_insert_with(|| Account::new(*allowance, now));
            let Err(wait_seconds) = account.admit(*allowance, now) else { continue };
            drop(accounts);
            self.metrics.refuse(&bill.tenant, bill.good.limit());
            let (rate, limit, what) = (allowance.rate, bill.good.limit(), bill.good.text());
            let raise = match payer {
                Payer::Tenant(tenant) => format!("saturnctl tenant set --tenant {tenant} {limit}=..."),
                Payer::Key(id) => format!("saturnctl key set {id} {limit}=..."),
            };
            let text = format!(
                "{payer} is over its limit of {rate} {what} per second ({limit}): send less, or raise the limit with \
                 `{raise}`"
            );
            return Err(OverQuota { text, wait_seconds: wait_seconds.clamp(1.0, WAIT_SECONDS_MAX) as u64 });
        }
        Ok(())
    }

    /// Checks a tenant's storage limit.
    ///
    /// # Errors
    ///
    /// If the tenant has too much data on disk.
    pub(crate) fn check_stored(&self, tenant: &Tenant) -> Result<(), OverQuota> {
        let max = tenant.limits.stored_bytes_max;
        if max == u64::MAX {
            return Ok(());
        }
        let stored = self.stored.lock().get(&tenant.id).copied().unwrap_or(0);
        if stored <= max {
            return Ok(());
        }
        self.metrics.refuse(&tenant.id, "stored_bytes_max");
        let text = format!(
            "tenant {} has {stored} bytes of samples on disk, over its limit of {max} (tenant setting \
             stored_bytes_max): shorten its retention, delete series, or raise the limit",
            tenant.id
        );
        Err(OverQuota { text, wait_seconds: WAIT_SECONDS_MAX as u64 })
    }

    /// Updates the disk usage of tenants.
    pub(crate) fn set_stored(&self, stored: HashMap<TenantId, u64>) {
        *self.stored.lock() = stored;
    }

    /// Deducts an amount from all subjects of a charge.
    pub(crate) fn charge(&self, bill: &Bill, amount: usize) {
        self.metrics.count(&bill.tenant, bill.good, amount as u64);
        let mut accounts = self.accounts.lock();
        for (payer, _) in &bill.payers {
            if let Some(account) = accounts.get_mut(&(payer.clone(), bill.good)) {
                account.charge(amount as f64);
            }
        }
    }

    /// Counts the samples that a query has read.
    pub(crate) fn count_read(&self, tenant: &TenantId, samples: u64) {
        self.metrics.count_read(tenant, samples);
    }

    /// Returns the usage of each tenant since the last call.
    pub(crate) fn take_counted(&self) -> Vec<(TenantId, Counted)> {
        self.metrics.take_counted()
    }

    /// Counts new series of a tenant that a limit rejected.
    pub(crate) fn count_refused_series(&self, tenant: &TenantId, refused: &[RefusedNewSeries]) {
        for refused in refused {
            self.metrics.refuse_samples(tenant, &refused.limit, refused.samples as u64);
        }
    }

    /// Returns this node's demand since the last call, where it is significant for a limit. Also removes idle
    /// buckets.
    pub(crate) fn offered(&self) -> Vec<Offer> {
        let now = Instant::now();
        let mut accounts = self.accounts.lock();
        accounts.retain(|_, account| !account.is_forgotten(now));
        self.metrics.keep(|tenant| {
            [Good::Samples, Good::Queries]
                .iter()
                .any(|good| accounts.contains_key(&(Payer::Tenant(tenant.clone()), *good)))
        });
        let offers = accounts.iter_mut().filter_map(|((payer, good), account)| {
            let per_second = account.take_offered(now)?;
            Some(Offer { payer: payer.clone(), good: *good, per_second })
        });
        offers.collect()
    }

    /// Sets this node's share of each limit from its own demand and the cluster's total.
    pub(crate) fn share(&self, offers: &[Offer], totals: &[f64]) {
        let mut accounts = self.accounts.lock();
        for (offer, total) in offers.iter().zip(totals) {
            if let Some(account) = accounts.get_mut(&(offer.payer.clone(), offer.good)) {
                account.share(offer.per_second, *total);
            }
        }
    }

    /// The demand that other nodes have reported to this one.
    pub(crate) fn offers(&self) -> &Offers {
        &self.offers
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use saturn_model::Limits;

    use super::*;

    /// A write of 1,000 samples takes 0.8 ms of a core (`make excess`).
    const TWO_PERCENT_OF_A_WRITE: Duration = Duration::from_micros(16);

    #[test]
    fn limits_cost_less_than_two_percent_of_a_write() {
        const REQUESTS: u32 = 20_000;
        let quotas = Quotas::new(&mut Registry::default());
        let tenants: Vec<TenantId> =
            (0..500).map(|i| TenantId::new(&format!("team-{i}")).expect("valid")).collect();
        let limits = Limits::default();
        let begun = Instant::now();
        for tenant in tenants.iter().cycle().take(REQUESTS as usize) {
            let allowance = Allowance::of_tenant(&limits, Good::Samples);
            let payers = vec![(Payer::Tenant(tenant.clone()), allowance)];
            let bill = Bill { tenant: tenant.clone(), good: Good::Samples, payers };
            quotas.admit(&bill).expect("far below the limit");
            quotas.charge(&bill, 1000);
        }
        let each = begun.elapsed() / REQUESTS;
        assert!(each < TWO_PERCENT_OF_A_WRITE, "{each:?}");
    }
}
