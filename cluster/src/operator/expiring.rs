//! Finds the stored samples that a change of tenant settings would make expire, so that it can ask for consent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use saturn_model::{
    Matcher, MemoryPool, SampleBudget, Selection, TenantId, Tier, TimestampMs, format_duration,
};
use saturn_replication::{Completeness, ListBounds};
use saturn_ring::{ARCHIVE_RETENTION, RETENTION, TenantConfigs, TenantSetting};
use saturn_storage::{Retention, RetentionPolicy};

use crate::handle::{Cluster, ClusterError};
use crate::metadata::tenant_sync::retention_of;
use crate::peers::coordinator::Coordinator;
use crate::runtime::clock::rfc3339;

/// Maximum number of series that one check lists. If there are more, some of them are taken to expire.
const SERIES_MAX: usize = 1000;
/// The search ends once it has this many findings.
const FINDINGS_MAX: usize = 20;
/// The number of tenants that are checked at once.
const CONCURRENCY: usize = 8;
/// With a date, the key of an archived day in a shard store.
const ARCHIVED_DAYS: &str = "archive/objects/day/";

/// Whether a change of settings may make stored samples expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The change fails if any would.
    Refused,
    /// The operator has agreed to it.
    Confirmed,
}

/// A retention period that gets shorter. `None` means forever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Shortening {
    before: Option<Duration>,
    after: Duration,
}

/// The periods that get shorter from one policy to another, each with the names of its settings.
fn shortenings(before: RetentionPolicy, after: RetentionPolicy) -> BTreeMap<Shortening, Vec<String>> {
    let mut shorter: BTreeMap<Shortening, Vec<String>> = BTreeMap::new();
    let mut compare = |name, before: Option<Duration>, after: Option<Duration>| {
        if let Some(after) = after.filter(|after| before.is_none_or(|before| *after < before)) {
            shorter.entry(Shortening { before, after }).or_default().push(name);
        }
    };

    compare(RETENTION.to_owned(), before.samples, after.samples);
    for tier in Tier::ALL.into_iter().filter(|tier| before.has_tier(*tier)) {
        compare(
            TenantSetting::shown_name(tier.setting()),
            before.tier_retention(tier),
            after.tier_retention(tier),
        );
    }
    shorter
}

/// A tenant's series that satisfy the matchers, unless an earlier rule has them.
#[derive(Clone, Copy)]
struct Rule<'a> {
    matchers: &'a [Matcher],
    policy: RetentionPolicy,
}

fn rules<'a>(retention: &'a Retention, tenant: &TenantId) -> Vec<Rule<'a>> {
    let of_series = retention.series.iter().filter(|series| series.tenant == *tenant);
    let of_series = of_series.map(|series| Rule { matchers: &series.matchers, policy: series.policy });
    of_series.chain([Rule { matchers: &[], policy: retention.of_tenant(tenant) }]).collect()
}

/// Series that may be kept for a shorter time.
struct Candidate {
    matchers: Vec<Matcher>,
    shortening: Shortening,
    settings: Vec<String>,
}

/// The retention of all tenants before and after a change.
struct RetentionChange {
    before: Retention,
    after: Retention,
    now_ms: i64,
}

impl RetentionChange {
    /// A series stays with its rule, unless that is removed or another one is added.
    fn candidates(&self, tenant: &TenantId) -> Vec<Candidate> {
        let before = rules(&self.before, tenant);
        let after = rules(&self.after, tenant);
        let lacks =
            |rules: &[Rule<'_>], rule: &Rule<'_>| rules.iter().all(|other| other.matchers != rule.matchers);

        let mut candidates = Vec::new();
        for old in &before {
            for new in &after {
                let is_same = old.matchers == new.matchers;
                if !is_same && !lacks(&after, old) && !lacks(&before, new) {
                    continue;
                }
                let matchers =
                    if is_same { old.matchers.to_vec() } else { [old.matchers, new.matchers].concat() };
                for (shortening, settings) in shortenings(old.policy, new.policy) {
                    candidates.push(Candidate { matchers: matchers.clone(), shortening, settings });
                }
            }
        }
        candidates
    }

    /// Describes the periods of a tenant that have samples which would expire.
    async fn findings(
        &self,
        coordinator: &Coordinator,
        tenant: TenantId,
    ) -> Result<Vec<String>, ClusterError> {
        let ago = |period: Duration| {
            TimestampMs(
                self.now_ms.saturating_sub(i64::try_from(period.as_millis()).unwrap_or(i64::MAX)).max(0),
            )
        };

        let mut findings = Vec::new();
        for Candidate { matchers, shortening, settings } in self.candidates(&tenant) {
            let selection = Selection {
                tenant: tenant.clone(),
                matchers,
                start: shortening.before.map_or(TimestampMs(0), ago),
                end: ago(shortening.after),
                windows: None,
            };
            let budget = Arc::new(SampleBudget::new(usize::MAX, usize::MAX, &MemoryPool::unlimited()));
            let listing = coordinator.series(&selection, ListBounds { limit: SERIES_MAX, budget: &budget });
            let found = listing.await.map_err(|error| ClusterError::Unavailable(error.to_string()))?;

            let is_affected = |labels| {
                shortenings(self.before.of_series(&tenant, labels), self.after.of_series(&tenant, labels))
                    .contains_key(&shortening)
            };
            if found.value.truncated || found.value.items.iter().any(is_affected) {
                findings.push(describe(&selection, shortening, &settings));
            } else if found.completeness != Completeness::Complete {
                let finding = describe(&selection, shortening, &settings);
                findings.push(format!("{finding}, and some shards cannot be checked"));
            }
        }
        Ok(findings)
    }
}

fn describe(selection: &Selection, shortening: Shortening, settings: &[String]) -> String {
    let matchers = Vec::from_iter(selection.matchers.iter().map(|matcher| format!("{matcher:?}")));
    let series =
        if matchers.is_empty() { String::new() } else { format!(", series {{{}}}", matchers.join(",")) };
    format!(
        "tenant {}{series}: {}: {} instead of {}",
        selection.tenant,
        settings.join(", "),
        format_duration(shortening.after),
        shortening.before.map_or_else(|| "forever".to_owned(), format_duration),
    )
}

impl Cluster {
    /// Describes the stored samples that would expire if the settings of `subject`, or the defaults, became `after`.
    pub(super) async fn expiring(
        &self,
        subject: Option<&TenantId>,
        before: &TenantConfigs,
        after: &TenantConfigs,
    ) -> Result<Vec<String>, ClusterError> {
        let coordinator = &self.serving()?.handles.coordinator;
        let change = RetentionChange {
            before: retention_of(before, self.0.options.parsers),
            after: retention_of(after, self.0.options.parsers),
            now_ms: crate::runtime::clock::unix_ms(),
        };

        let mut tenants: BTreeSet<TenantId> = match subject {
            Some(tenant) => [tenant.clone()].into(),
            None => after.records.keys().cloned().collect(),
        };
        if subject.is_none() && !shortenings(change.before.default, change.after.default).is_empty() {
            tenants.extend(self.tenants_with_samples().await?);
        }

        let mut checks = futures::stream::iter(tenants)
            .map(|tenant| change.findings(coordinator, tenant))
            .buffered(CONCURRENCY);
        let mut findings = Vec::new();
        while findings.len() < FINDINGS_MAX
            && let Some(of_tenant) = checks.try_next().await?
        {
            findings.extend(of_tenant);
        }
        findings.dedup();
        findings.extend(self.expiring_in_archive(before, after, change.now_ms).await?);
        Ok(findings)
    }

    /// The same for the samples that only the archive has. Its index does not name tenants, so any day counts.
    async fn expiring_in_archive(
        &self,
        before: &TenantConfigs,
        after: &TenantConfigs,
        now_ms: i64,
    ) -> Result<Vec<String>, ClusterError> {
        let (earlier, mut limits) = (before.archive_retentions(), after.archive_retentions());
        let is_own = |configs: &TenantConfigs, tenant: &TenantId| {
            configs.own_value(Some(tenant), ARCHIVE_RETENTION).is_some()
        };
        limits.retain(|tenant, ms| {
            earlier.get(tenant).is_none_or(|earlier_ms| *ms < *earlier_ms)
                || is_own(after, tenant) && !is_own(before, tenant)
        });
        if limits.is_empty() {
            return Ok(Vec::new());
        }

        let mut days = BTreeSet::new();
        for shard in self.held_shards()? {
            days.extend(self.read_entries(shard, ARCHIVED_DAYS)?.into_iter().next().map(|(key, _)| key));
        }
        limits.retain(|tenant, ms| {
            let on_nodes_ms = before.retentions(Some(tenant)).longest();
            let oldest = rfc3339(now_ms.saturating_sub_unsigned(on_nodes_ms.max(*ms)).max(0));
            days.first().is_some_and(|day| day[..] < *format!("{ARCHIVED_DAYS}{oldest}").as_bytes())
        });

        let known = if limits.is_empty() { Vec::new() } else { self.tenants_with_samples().await? };
        let describe = |(tenant, ms): (TenantId, u64)| {
            format!("tenant {tenant}: {ARCHIVE_RETENTION}: {}", format_duration(Duration::from_millis(ms)))
        };
        Ok(limits
            .into_iter()
            .filter(|(tenant, _)| known.contains(tenant))
            .map(describe)
            .take(FINDINGS_MAX)
            .collect())
    }

    /// Fails if stored samples would expire without the operator's consent.
    pub(super) async fn check_expiry(
        &self,
        subject: Option<&TenantId>,
        after: &TenantConfigs,
        expiry: Expiry,
    ) -> Result<(), ClusterError> {
        if expiry == Expiry::Confirmed {
            return Ok(());
        }
        let before = self.serving()?.handles.coordinator.tenants();
        let findings = self.expiring(subject, &before, after).await?;
        if findings.is_empty() {
            return Ok(());
        }
        Err(ClusterError::Unsafe(format!(
            "the change would delete stored samples ({}): confirm it with --yes or confirm=true \
             (err-saturn-samples-would-expire)",
            findings.join("; ")
        )))
    }

    /// The directory learns of a tenant only some seconds after its first write, so this node's own are added.
    async fn tenants_with_samples(&self) -> Result<Vec<TenantId>, ClusterError> {
        let engine = self.serving()?.handles.replica.engine.clone();
        let listing = tokio::task::spawn_blocking(move || {
            engine
                .tenants_in_memory()
                .into_iter()
                .chain(engine.tenants_on_disk().unwrap_or_default())
                .collect()
        });
        let mut tenants: Vec<TenantId> =
            listing.await.map_err(|error| ClusterError::Unavailable(error.to_string()))?;
        tenants.extend(self.listed_tenants().await?.iter().cloned());
        Ok(tenants)
    }
}
