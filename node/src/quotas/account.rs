//! Token bucket for one tenant or API key and one resource on this node.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use saturn_model::{Limits, TenantId};
use serde::{Deserialize, Serialize};

/// The burst of the query rate limit, in seconds of the rate.
const QUERIES_SAVED_SECONDS: u64 = 10;
/// Demand below this fraction of the rate is not reported to other nodes.
const WORTH_TELLING: f64 = 0.01;
/// From this fraction of the rate on, the nodes divide the limit among themselves.
const NEAR_LIMIT: f64 = 0.8;
/// Each node allows at least this fraction of the limit, so that a client can switch nodes.
const SHARE_MIN: f64 = 0.05;
/// A bucket is removed after this long without a request.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

/// A rate-limited resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Good {
    Samples,
    Queries,
}

impl Good {
    /// The name of the setting that limits the resource.
    pub(super) fn limit(self) -> &'static str {
        match self {
            Self::Samples => "write_rate_max",
            Self::Queries => "query_rate_max",
        }
    }

    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Samples => "samples",
            Self::Queries => "queries",
        }
    }
}

/// The tenant or API key that a limit applies to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Payer {
    Tenant(TenantId),
    /// The id of an API key.
    Key(String),
}

impl Payer {
    /// The subject's name as a tenant id, for choosing a shard. A key id is a valid tenant id.
    pub(crate) fn as_tenant(&self) -> TenantId {
        match self {
            Self::Tenant(tenant) => tenant.clone(),
            Self::Key(id) => TenantId::new(id).expect("ids of keys are letters and digits"),
        }
    }
}

impl fmt::Display for Payer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tenant(tenant) => write!(f, "tenant {tenant}"),
            Self::Key(id) => write!(f, "key {id}"),
        }
    }
}

/// A rate and its burst.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Allowance {
    /// Units per second.
    pub(super) rate: f64,
    /// The capacity of the bucket.
    saved: f64,
}

impl Allowance {
    pub(super) fn of_tenant(limits: &Limits, good: Good) -> Self {
        let (rate, saved) = match good {
            Good::Samples => (limits.write_rate_max, limits.write_burst_max),
            Good::Queries => {
                (limits.query_rate_max, limits.query_rate_max.saturating_mul(QUERIES_SAVED_SECONDS))
            }
        };
        Self { rate: rate as f64, saved: saved as f64 }
    }

    /// The limit of an API key, or `None` if it has none of its own.
    pub(super) fn of_key(settings: &BTreeMap<String, u64>, good: Good) -> Option<Self> {
        let rate = *settings.get(good.limit())?;
        let saved = match good {
            Good::Samples => settings.get("write_burst_max").copied().unwrap_or(rate.saturating_mul(60)),
            Good::Queries => rate.saturating_mul(QUERIES_SAVED_SECONDS),
        };
        Some(Self { rate: rate as f64, saved: saved as f64 })
    }
}

/// A token bucket whose balance may become negative.
#[derive(Debug)]
pub(super) struct Account {
    /// The available tokens.
    balance: f64,
    allowance: Allowance,
    /// The time of the last refill.
    earned: Instant,
    /// The fraction of the cluster's limit that this node allows.
    share: f64,
    /// The amount requested since `reported`, including rejected requests.
    offered: f64,
    told: Instant,
    /// Moving average of the amount per request.
    typical: f64,
    /// The time of the last request.
    used: Instant,
}

impl Account {
    pub(super) fn new(allowance: Allowance, now: Instant) -> Self {
        let (share, offered, typical) = (1.0, 0.0, 1.0);
        Self {
            balance: allowance.saved,
            allowance,
            earned: now,
            share,
            offered,
            told: now,
            typical,
            used: now,
        }
    }

    /// Admits a request, or returns the number of seconds to wait.
    pub(super) fn admit(&mut self, allowance: Allowance, now: Instant) -> Result<(), f64> {
        self.allowance = allowance;
        let rate = allowance.rate * self.share;
        let earned = rate * now.duration_since(self.earned).as_secs_f64();
        self.balance = (self.balance + earned).min(allowance.saved * self.share);
        (self.earned, self.used) = (now, now);
        if self.balance > 0.0 {
            return Ok(());
        }
        self.offered += self.typical;
        Err((-self.balance / rate).ceil() + 1.0)
    }

    pub(super) fn charge(&mut self, amount: f64) {
        self.balance -= amount;
        self.offered += amount;
        self.typical += (amount - self.typical) / 10.0;
    }

    pub(super) fn is_forgotten(&self, now: Instant) -> bool {
        now.duration_since(self.used) > FORGOTTEN_AFTER
    }

    /// The demand per second since the last call, if it is significant.
    pub(super) fn take_offered(&mut self, now: Instant) -> Option<f64> {
        let seconds = now.duration_since(self.told).as_secs_f64().max(0.001);
        let per_second = std::mem::take(&mut self.offered) / seconds;
        self.told = now;
        if per_second < self.allowance.rate * WORTH_TELLING {
            self.share = 1.0;
            return None;
        }
        Some(per_second)
    }

    /// Sets the share from the demand per second on this node and on all nodes.
    pub(super) fn share(&mut self, here: f64, total: f64) {
        let is_near = total > self.allowance.rate * NEAR_LIMIT;
        self.share = if is_near { (here / total).clamp(SHARE_MIN, 1.0) } else { 1.0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWANCE: Allowance = Allowance { rate: 10.0, saved: 100.0 };

    /// Sends a request of 5 units every 100 ms, and returns the accepted amount.
    fn flood(account: &mut Account, from: Instant, seconds: u32) -> f64 {
        let mut taken = 0.0;
        for tenth in 0..seconds * 10 {
            let now = from + Duration::from_millis(u64::from(tenth) * 100);
            if account.admit(ALLOWANCE, now).is_ok() {
                account.charge(5.0);
                taken += 5.0;
            }
        }
        taken
    }

    #[test]
    fn who_saved_up_may_send_more_and_then_gets_the_rate() {
        let start = Instant::now();
        let mut account = Account::new(ALLOWANCE, start);
        let taken = flood(&mut account, start, 20);
        assert!((295.0..=310.0).contains(&taken), "{taken}");
        let wait = account.admit(ALLOWANCE, start + Duration::from_secs(20));
        assert!(wait.is_ok_and(|()| true) || wait.is_err_and(|wait| wait <= 2.0), "{wait:?}");
        account.charge(1000.0);
        let wait = account.admit(ALLOWANCE, start + Duration::from_secs(20)).expect_err("it is in debt");
        assert!((99.0..=102.0).contains(&wait), "{wait}");
    }

    #[test]
    fn nodes_divide_a_limit_by_what_is_offered_to_them() {
        let start = Instant::now();
        let mut account = Account::new(ALLOWANCE, start);
        account.charge(150.0);
        let offered = account.take_offered(start + Duration::from_secs(3)).expect("it matters");
        assert_eq!(offered, 50.0);
        account.share(offered, 200.0);
        let taken = flood(&mut account, start + Duration::from_secs(30), 20);
        assert!((45.0..=80.0).contains(&taken), "a quarter of the limit: {taken}");
        account.share(5.0, 7.0);
        assert_eq!(account.share, 1.0);
        assert_eq!(account.take_offered(start + Duration::from_secs(99_999)), None);
    }
}
