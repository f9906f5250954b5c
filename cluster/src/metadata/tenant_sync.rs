//! Distributes changes of tenant settings and API keys, and applies them on every node.
//!
//! Group 0 commits the changes (`ring/src/records/tenants.rs`) together with the member list. Its leader
//! pushes them to all nodes at once, instead of waiting until these compare placements. It switches writes to
//! a new shuffle shard size only when enough nodes know it, so that no query can miss a shard. Every node
//! passes the storage-related settings to its storage engine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use saturn_model::{Matcher, TenantId};
use saturn_replication::PlacementHandle;
use saturn_ring::{
    ApiKeys, DURABILITY, FOREVER, MemberChange, NodeId, Placement, Retentions, SERIES_PER_GROUP_MAX,
    TenantChanges, TenantConfigs, TenantSetting, UNLIMITED,
};
use saturn_storage::{
    Durability, Engine, PerTenant, Retention, RetentionPolicy, SeriesLimits, SeriesRetention, SeriesSketches,
    UsageLabel,
};

use crate::membership::metadata_version::{OLDEST_VERSION, SUPPORTED_VERSION};
use crate::membership::peer_health::PeerHealth;
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::{GroupId, ProposeError};
use crate::metadata::series_retention::{self, Rule};
use crate::runtime::clock::{self, Clock};

/// Interval between checks for changed settings.
pub(crate) const POLL_EVERY: Duration = Duration::from_millis(250);
/// The shorter interval before the settings are initialised, because a new cluster waits for that.
pub(crate) const POLL_FAST: Duration = Duration::from_millis(50);
/// Maximum time that a new cluster waits for the settings to be initialised.
const INIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a change could not be committed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long to wait for live nodes that cannot be reached.
const PUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks whether queries can read fewer shards.
const NARROW_EVERY: Duration = Duration::from_secs(60);
/// Series limits are divided among a new generation's shards this long after its start. The older shards have
/// evicted the series that moved by then.
const SERIES_LIMITS_DELAY_MS: i64 = 86_400_000;

/// A tenant setting that was given as a command-line flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantFlag {
    /// The flag without its dashes.
    pub flag: &'static str,
    /// The tenant; `None`: the default of all tenants.
    pub tenant: Option<TenantId>,
    /// Name of the setting; `None`: the flag names the tenant of requests that do not name one.
    pub setting: Option<&'static str>,
    /// The flag's value.
    pub value: u64,
}

/// Waits until the cluster has initialised its tenant settings. The wait is limited, so that the node also serves
/// while the member list has no leader.
pub(crate) async fn wait_until_initialized(placement: &PlacementHandle) {
    let began = Instant::now();
    while !placement.load().tenants.is_initialized() && began.elapsed() < INIT_TIMEOUT {
        tokio::time::sleep(POLL_FAST).await;
    }
}

/// Returns one shard's share of a series limit, with a margin because hashing gives some shards more series
/// than others.
pub fn per_shard_limit(series: u64, shards: u64) -> u64 {
    if shards <= 1 || series == UNLIMITED {
        return series;
    }
    let part = series.div_ceil(shards);
    part + 2 * part.isqrt()
}

/// The parsers of the tenant settings that this crate stores as text.
#[derive(Clone, Copy, Debug)]
pub struct SettingParsers {
    /// Parses a PromQL series selector.
    pub selector: fn(&str) -> Result<Vec<Matcher>, String>,
    /// Parses one whose matchers may all match the empty string.
    pub label_filter: fn(&str) -> Result<Vec<Matcher>, String>,
    /// Finds the series that ingest settings retain for a short time, each selector with that time.
    pub retained_inputs: fn(&str) -> Vec<RetainedInput>,
}

type RetainedInput = (Vec<Matcher>, Duration);

/// Passes retention, durability and series limits to the storage engine.
fn apply_to_storage(engine: &Engine, tenants: &TenantConfigs, shards: u16, parsers: SettingParsers) {
    let value = |tenant, name| {
        let setting = TenantSetting::by_name(name).expect("it is in the table");
        tenants.value(tenant, setting)
    };
    let synced = |tenant| {
        if value(tenant, DURABILITY) == 0 { Durability::Fsync } else { Durability::Interval }
    };
    let with_own = |name| {
        let has_own = move |tenant: &&TenantId| tenants.own_value(Some(tenant), name).is_some();
        tenants.records.keys().filter(has_own)
    };
    let durability: BTreeMap<TenantId, Durability> =
        with_own(DURABILITY).map(|tenant| (tenant.clone(), synced(Some(tenant)))).collect();
    let share = |tenant: Option<&TenantId>, limit: u64| {
        let default = || tenants.default.shard_size.unwrap_or_default().current;
        let written = tenant.map_or_else(default, |tenant| tenants.shard_size(tenant)).written;
        per_shard_limit(limit, if written == 0 { shards } else { written.min(shards) }.into())
    };
    let limits = |tenant| SeriesLimits {
        series: share(tenant, value(tenant, "series_max")),
        per_metric: share(tenant, value(tenant, "series_per_metric_max")),
        hosts: value(tenant, "hosts_max"),
    };
    engine.set_tenants(
        retention_of(tenants, parsers),
        PerTenant { default: synced(None), tenants: durability },
        per_tenant(tenants, limits),
    );
    engine.set_usage_labels(per_tenant(tenants, |tenant| {
        let mut label = usage_label_of(tenants, tenant, parsers)?;
        let limits = label.overrides.iter_mut().map(|(_, limit)| limit).chain([&mut label.series_max]);
        limits.for_each(|limit| *limit = share(tenant, *limit));
        Some(label)
    }));

    let deduplicates = |tenant| value(tenant, "dedup_interval") > 0;
    let own = with_own("dedup_interval").map(|tenant| (tenant.clone(), deduplicates(Some(tenant))));
    engine.set_expected_conflicts(PerTenant { default: deduplicates(None), tenants: own.collect() });
}

fn per_tenant<'a, T>(configs: &'a TenantConfigs, of: impl Fn(Option<&'a TenantId>) -> T) -> PerTenant<T> {
    let own = configs.records.keys().map(|tenant| (tenant.clone(), of(Some(tenant))));
    PerTenant { tenants: own.collect(), default: of(None) }
}

/// The usage label of a tenant, with the limits of its groups in the whole cluster.
pub(crate) fn usage_label_of(
    configs: &TenantConfigs,
    tenant: Option<&TenantId>,
    parsers: SettingParsers,
) -> Option<UsageLabel> {
    let setting = TenantSetting::by_name(SERIES_PER_GROUP_MAX).expect("it is in the table");
    let parsed = |(selector, limit)| Some(((parsers.label_filter)(selector).ok()?, limit));
    let name = configs.usage_label(tenant)?;
    // An override is for another label if the default one has changed since.
    let is_for_label =
        |(matchers, _): &(Vec<Matcher>, u64)| matchers.iter().all(|matcher| matcher.name() == name);
    Some(UsageLabel {
        name: name.into(),
        series_max: configs.value(tenant, setting),
        overrides: configs.group_limits(tenant).filter_map(parsed).filter(is_for_label).collect(),
    })
}

/// Builds the retention of all tenants and of their per-series overrides.
pub(crate) fn retention_of(tenants: &TenantConfigs, parsers: SettingParsers) -> Retention {
    let retention = |ms: u64| (ms != FOREVER).then(|| Duration::from_millis(ms));
    let policy = |tenant: Option<&TenantId>, Retentions { raw, tiers }| RetentionPolicy {
        samples: retention(raw),
        tiers: tiers.map(retention),
        has_sketches: tenants.has_sketches(tenant),
    };
    let of_tenant = |tenant| policy(tenant, tenants.retentions(tenant));
    let default = of_tenant(None);
    let own = tenants.records.keys().map(|tenant| (tenant.clone(), of_tenant(Some(tenant))));

    // The selectors were validated when they were set.
    let selectors = tenants.series_retentions();
    let series = selectors.chunk_by(|one, next| one.0 == next.0).flat_map(|of_tenant| {
        let tenant = of_tenant[0].0;
        let rules = of_tenant.iter().filter_map(|(_, selector, retentions)| {
            Some(Rule { matchers: (parsers.selector)(selector).ok()?, retentions: *retentions })
        });
        series_retention::resolve(rules).into_iter().map(move |Rule { matchers, retentions }| {
            SeriesRetention { tenant: tenant.clone(), matchers, policy: policy(Some(tenant), retentions) }
        })
    });
    let sketches = tenants.series_sketches().into_iter().filter_map(|(tenant, selector, has_sketches)| {
        Some(SeriesSketches {
            tenant: tenant.clone(),
            matchers: (parsers.selector)(selector).ok()?,
            has_sketches,
        })
    });
    let inputs = tenants.records.keys().flat_map(|tenant| {
        let retained = (parsers.retained_inputs)(tenants.ingest(Some(tenant))).into_iter();
        retained.map(|(matchers, retention)| SeriesRetention {
            tenant: tenant.clone(),
            matchers,
            policy: RetentionPolicy::raw_only(Some(retention)),
        })
    });
    Retention {
        default,
        tenants: own.filter(|(_, tiers)| *tiers != default).collect(),
        series: inputs.chain(series).collect(),
        sketches: sketches.collect(),
    }
}

/// Stores the [tiers that `changes` must not shorten](TenantConfigs::tiers_to_keep). Call it before they are committed.
pub(crate) async fn keep_tiers(
    leader_client: &LeaderClient,
    tenant: Option<&TenantId>,
    changes: &TenantChanges,
) -> Result<(), ProposeError> {
    for (owner, tiers) in leader_client.placement.load().tenants.tiers_to_keep(tenant, changes) {
        leader_client.change_members(MemberChange::SetTenant { tenant: Some(owner), changes: tiers }).await?;
    }
    Ok(())
}

/// Returns the other live nodes: members and frontends.
pub(crate) fn live_peers(
    leader_client: &LeaderClient,
    peer_health: &PeerHealth,
    placement: &Placement,
) -> Vec<NodeId> {
    let view = leader_client.groups.control().view();
    let view = view.borrow();
    let nodes = placement.members.iter().map(|member| member.id.clone()).chain(peer_health.frontends());
    nodes.filter(|id| *id != leader_client.me && view.is_alive(id)).collect()
}

/// Sends the current placement to nodes, and returns those that have stored it.
#[inline(never)]
pub(crate) fn push_placement<'a>(
    leader_client: &'a LeaderClient,
    placement: &'a Placement,
    nodes: Vec<NodeId>,
) -> BoxFuture<'a, Vec<NodeId>> {
    Box::pin(async move {
        let control = leader_client.groups.control();
        let pushes = nodes
            .into_iter()
            .map(|node| async move { control.push_placement(&node, placement).await.map(|()| node) });
        let missed = |error: &_| tracing::debug!(error, "cannot send the tenant settings to a node");
        futures::future::join_all(pushes)
            .await
            .into_iter()
            .filter_map(|pushed| pushed.inspect_err(missed).ok())
            .collect()
    })
}

/// The progress of pushing one version of the settings and keys to the other nodes.
struct PushProgress {
    tenants: Arc<TenantConfigs>,
    keys: Arc<ApiKeys>,
    since: Instant,
    nodes: BTreeSet<NodeId>,
}

impl PushProgress {
    /// Starts with only this node having these settings.
    fn new(tenants: &Arc<TenantConfigs>, keys: &Arc<ApiKeys>, me: &NodeId) -> Self {
        let (tenants, keys) = (Arc::clone(tenants), Arc::clone(keys));
        Self { tenants, keys, since: Instant::now(), nodes: BTreeSet::from([me.clone()]) }
    }

    fn is_current(&self, placement: &Placement) -> bool {
        Arc::ptr_eq(&self.tenants, &placement.tenants) && Arc::ptr_eq(&self.keys, &placement.keys)
    }
}

/// The background task that applies tenant settings locally and, on the leader of the member list,
/// distributes them.
pub(crate) struct TenantSync {
    leader_client: LeaderClient,
    peer_health: Arc<PeerHealth>,
    clock: Arc<Clock>,
    engine: Engine,
    /// The settings from this node's flags.
    from_flags: Arc<TenantConfigs>,
    parsers: SettingParsers,
    /// The settings that were last passed to the storage engine, with the number of shards.
    applied: Option<(Arc<TenantConfigs>, u16)>,
    pushed: PushProgress,
    narrowed: Instant,
}

impl TenantSync {
    pub(crate) fn new(
        leader_client: LeaderClient,
        peer_health: Arc<PeerHealth>,
        clock: Arc<Clock>,
        engine: Engine,
        own: Arc<TenantConfigs>,
        parsers: SettingParsers,
    ) -> Self {
        let (pushed, now) =
            (PushProgress::new(&Arc::default(), &Arc::default(), &leader_client.me), Instant::now());
        Self {
            leader_client,
            peer_health,
            clock,
            engine,
            from_flags: own,
            parsers,
            applied: None,
            pushed,
            narrowed: now,
        }
    }

    /// Runs forever.
    pub(crate) async fn run(mut self) {
        loop {
            let placement = self.leader_client.placement.load();
            let is_decided = placement.tenants.is_initialized();
            let now = if is_decided { &placement.tenants } else { &self.from_flags };
            let shards = placement.shard_count_at(self.clock.now_ms() - SERIES_LIMITS_DELAY_MS);
            if self
                .applied
                .as_ref()
                .is_none_or(|applied| !Arc::ptr_eq(&applied.0, now) || applied.1 != shards)
            {
                apply_to_storage(&self.engine, now, shards, self.parsers);
                self.applied = Some((Arc::clone(now), shards));
            }
            self.upgrade_storage().await;
            let is_leader =
                self.leader_client.groups.status(GroupId::CLUSTER).is_some_and(|status| status.is_leader);
            if is_leader && let Err(error) = self.lead(&placement).await {
                tracing::info!(error, "cannot apply the tenant settings on all nodes yet; retrying");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            tokio::time::sleep(if is_decided { POLL_EVERY } else { POLL_FAST }).await;
        }
    }

    /// Switches to the latest storage format once no member can be rolled back.
    async fn upgrade_storage(&self) {
        if self.peer_health.metadata_version().get() >= SUPPORTED_VERSION && !self.engine.has_latest_format()
        {
            let engine = self.engine.clone();
            // After a failed write, the node restarts.
            let _ = tokio::task::spawn_blocking(move || engine.use_latest_format()).await;
        }
    }

    /// Runs the duties of the member list's leader.
    async fn lead(&mut self, placement: &Placement) -> Result<(), String> {
        let tenants = &placement.tenants;
        let current = self.peer_health.metadata_version().get();
        // A member that is down must not keep the others from serving. It has to return with a supported release.
        let without_all =
            (current > 0 && self.peer_health.check_peer_versions().is_ok()).then_some(OLDEST_VERSION);
        let version = self.peer_health.common_version(&placement.members).or(without_all).unwrap_or(current);
        if version > current && version >= OLDEST_VERSION {
            self.commit(clock::unix_ms(), MemberChange::SetMetadataVersion(version)).await?;
            tracing::info!(version, "upgraded the cluster metadata version");
            return Ok(());
        }
        if current < OLDEST_VERSION {
            return Ok(());
        }
        if !tenants.is_initialized() {
            return self
                .commit(clock::unix_ms(), MemberChange::InitTenants((*self.from_flags).clone()))
                .await;
        }
        self.push(placement).await;
        if tenants.has_pending_shard_sizes() && self.is_widely_known(placement) {
            return self
                .commit(self.clock.latest_ms(), MemberChange::ApplyShardSizes(tenants.widened_version))
                .await;
        }
        if self.narrowed.elapsed() > NARROW_EVERY {
            self.narrowed = Instant::now();
            let now_ms = self.clock.retention_ms();
            if !tenants.narrowable(now_ms).is_empty() {
                return self.commit(now_ms, MemberChange::NarrowReads).await;
            }
        }
        Ok(())
    }

    async fn commit(&self, at_ms: i64, change: MemberChange) -> Result<(), String> {
        self.leader_client.change_members_at(at_ms, change).await.map_err(|error| error.to_string())
    }

    /// Sends the current settings and keys to all live nodes.
    async fn push(&mut self, placement: &Placement) {
        if !self.pushed.is_current(placement) {
            self.pushed = PushProgress::new(&placement.tenants, &placement.keys, &self.leader_client.me);
        }
        let pushed = push_placement(&self.leader_client, placement, self.missing(placement)).await;
        self.pushed.nodes.extend(pushed);
    }

    /// Returns the live nodes that have not received the settings yet.
    fn missing(&self, placement: &Placement) -> Vec<NodeId> {
        let mut missing = live_peers(&self.leader_client, &self.peer_health, placement);
        missing.retain(|node| !self.pushed.nodes.contains(node));
        missing
    }

    /// Returns whether enough nodes have the new settings. Every quorum of a shard then includes one of them,
    /// which rejects queries from nodes that do not.
    fn is_widely_known(&self, placement: &Placement) -> bool {
        let PushProgress { since, nodes: informed, .. } = &self.pushed;
        let is_fenced = placement.shards.iter().all(|record| {
            let known = record.slots.iter().filter(|node| informed.contains(*node)).count();
            let is_known_to_target =
                record.moving.as_ref().is_none_or(|moving| informed.contains(&moving.to));
            known + record.quorum() > record.slots.len() && is_known_to_target
        });
        is_fenced && (since.elapsed() > PUSH_TIMEOUT || self.missing(placement).is_empty())
    }
}
