//! Distributes changes of tenant settings and API keys, and applies them on every node.
//!
//! Group 0 commits the changes (`ring/src/records/tenants.rs`) together with the member list. Its leader
//! pushes them to all nodes at once, instead of waiting until these compare placements. It switches writes to
//! a new shuffle shard size only when enough nodes know it, so that no query can miss a shard. Every node
//! passes the storage-related settings to its storage engine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_model::{Limits, Matcher, TenantId};
use saturn_replication::PlacementHandle;
use saturn_ring::{
    DURABILITY, FOR_EVER, Keys, MemberChange, NodeId, Placement, TenantSetting, Tenants, UNLIMITED,
};
use saturn_storage::{Durability, Engine, Ladder, PerTenant, Retention, SeriesLimits, SeriesRetention};

use crate::clock::{self, Clock};
use crate::membership::levels::LEVEL;
use crate::membership::neighbours::Neighbours;
use crate::metadata::authority::Authority;
use crate::metadata::raft::GroupId;

/// Interval between checks for changed settings.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The shorter interval before the settings are initialised, because a new cluster waits for that.
pub(crate) const LOOK_SOON: Duration = Duration::from_millis(50);
/// Maximum time that a new cluster waits for the settings to be initialised.
const DECIDED_WITHIN: Duration = Duration::from_secs(5);
/// Pause after a change could not be committed.
const TRY_AGAIN: Duration = Duration::from_secs(1);
/// How long to wait for live nodes that cannot be reached.
const TELL_WITHIN: Duration = Duration::from_secs(10);
/// Interval between checks whether queries can read fewer shards.
const NARROW_EVERY: Duration = Duration::from_secs(60);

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

/// Logs the flags of this node that are ignored, because the cluster has other values.
pub(crate) fn name_ignored(flags: &[TenantFlag], tenants: &Tenants) {
    if !tenants.is_decided() {
        return;
    }
    for TenantFlag { flag, tenant, setting, value } in flags {
        let name = |tenant: &Option<TenantId>| tenant.as_ref().map_or("", TenantId::as_str).to_owned();
        let (here, cluster) = match setting.and_then(TenantSetting::named) {
            Some(setting) => (setting.text(*value), setting.text(tenants.value(tenant.as_ref(), setting))),
            None => (name(tenant), name(&tenants.unnamed)),
        };
        if here != cluster {
            tracing::warn!(
                flag,
                tenant = name(tenant),
                here,
                cluster,
                "ignoring a flag, because the cluster has another value: remove the flag, or change the \
                 cluster's value with saturnctl tenant set"
            );
        }
    }
}

/// Waits until the cluster has initialised its tenant settings. The wait is limited, because members of older
/// releases cannot initialise them.
pub(crate) async fn decided(placement: &PlacementHandle) {
    let began = Instant::now();
    while !placement.load().tenants.is_decided() && began.elapsed() < DECIDED_WITHIN {
        tokio::time::sleep(LOOK_SOON).await;
    }
}

/// Returns one shard's share of a series limit, with a margin because hashing gives some shards more series
/// than others.
fn part_of_shard(series: u64, shards: u64) -> u64 {
    if shards <= 1 || series == UNLIMITED {
        return series;
    }
    let part = series.div_ceil(shards);
    part + 2 * part.isqrt()
}

/// Passes retention, durability and series limits to the storage engine.
fn apply(
    engine: &Engine,
    tenants: &Tenants,
    shards: u16,
    selector: fn(&str) -> Result<Vec<Matcher>, String>,
) {
    let value = |tenant, name| {
        let setting = TenantSetting::named(name).expect("the table has both");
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
    let limits = |limits: Limits, written: u16| {
        let shards = if written == 0 { shards } else { written.min(shards) };
        SeriesLimits {
            series: part_of_shard(limits.series_max, shards.into()),
            per_metric: part_of_shard(limits.series_per_metric_max, shards.into()),
            hosts: limits.hosts_max,
        }
    };
    let of = |tenant: &TenantId| limits(tenants.limits(tenant), tenants.spread(tenant).written);
    let default = limits(tenants.default_limits(), tenants.default.spread.unwrap_or_default().now.written);
    engine.set_tenants(
        retention_of(tenants, selector),
        PerTenant { default: synced(None), tenants: durability },
        PerTenant {
            default,
            tenants: tenants.records.keys().map(|tenant| (tenant.clone(), of(tenant))).collect(),
        },
    );
}

/// Builds the retention of all tenants and of their per-series overrides.
fn retention_of(tenants: &Tenants, read_selector: fn(&str) -> Result<Vec<Matcher>, String>) -> Retention {
    let kept = |ms: u64| (ms != FOR_EVER).then(|| Duration::from_millis(ms));
    let ladder = |[samples, half_hours, quarter_days, five_minutes]: [u64; 4]| Ladder {
        samples: kept(samples),
        half_hours: kept(half_hours),
        quarter_days: kept(quarter_days),
        five_minutes: Duration::from_millis(five_minutes),
    };
    let default = ladder(tenants.kept(None));
    let own = tenants.records.keys().map(|tenant| (tenant.clone(), ladder(tenants.kept(Some(tenant)))));
    let series = tenants.kept_of_series().into_iter().filter_map(|(tenant, selector, kept)| {
        // The selector was validated when it was set.
        let matchers = read_selector(selector).ok()?;
        Some(SeriesRetention { tenant: tenant.clone(), matchers, ladder: ladder(kept) })
    });
    Retention {
        default,
        tenants: own.filter(|(_, ladder)| *ladder != default).collect(),
        series: series.collect(),
    }
}

/// Returns the other live nodes: members and frontends.
pub(crate) fn present(authority: &Authority, neighbours: &Neighbours, placement: &Placement) -> Vec<NodeId> {
    let view = authority.groups.control().view();
    let view = view.borrow();
    let nodes = placement.members.iter().map(|member| member.id.clone()).chain(neighbours.frontends());
    nodes.filter(|id| *id != authority.me && view.is_alive(id)).collect()
}

/// Sends the current placement to nodes, and returns those that have stored it.
pub(crate) async fn tell(authority: &Authority, placement: &Placement, nodes: Vec<NodeId>) -> Vec<NodeId> {
    let control = authority.groups.control();
    let pushes = nodes
        .into_iter()
        .map(|node| async move { control.push_placement(&node, placement).await.map(|()| node) });
    let missed = |error: &_| tracing::debug!(error, "cannot send the tenant settings to a node");
    futures::future::join_all(pushes)
        .await
        .into_iter()
        .filter_map(|told| told.inspect_err(missed).ok())
        .collect()
}

/// The progress of pushing one version of the settings and keys to the other nodes.
struct Told {
    tenants: Arc<Tenants>,
    keys: Arc<Keys>,
    since: Instant,
    nodes: BTreeSet<NodeId>,
}

impl Told {
    /// Starts with only this node having these settings.
    fn nobody(tenants: &Arc<Tenants>, keys: &Arc<Keys>, me: &NodeId) -> Self {
        let (tenants, keys) = (Arc::clone(tenants), Arc::clone(keys));
        Self { tenants, keys, since: Instant::now(), nodes: BTreeSet::from([me.clone()]) }
    }

    fn is_about(&self, placement: &Placement) -> bool {
        Arc::ptr_eq(&self.tenants, &placement.tenants) && Arc::ptr_eq(&self.keys, &placement.keys)
    }
}

/// The background task that applies tenant settings locally and, on the leader of the member list,
/// distributes them.
pub(crate) struct Keeper {
    authority: Authority,
    neighbours: Arc<Neighbours>,
    clock: Arc<Clock>,
    engine: Engine,
    /// The settings from this node's flags.
    own: Arc<Tenants>,
    selector: fn(&str) -> Result<Vec<Matcher>, String>,
    /// The settings that were last passed to the storage engine.
    applied: Option<Arc<Tenants>>,
    told: Told,
    narrowed: Instant,
}

impl Keeper {
    pub(crate) fn new(
        authority: Authority,
        neighbours: Arc<Neighbours>,
        clock: Arc<Clock>,
        engine: Engine,
        own: Arc<Tenants>,
        selector: fn(&str) -> Result<Vec<Matcher>, String>,
    ) -> Self {
        let (told, now) = (Told::nobody(&Arc::default(), &Arc::default(), &authority.me), Instant::now());
        Self { authority, neighbours, clock, engine, own, selector, applied: None, told, narrowed: now }
    }

    /// Runs forever.
    pub(crate) async fn run(mut self) {
        loop {
            let placement = self.authority.placement.load();
            let is_decided = placement.tenants.is_decided();
            let now = if is_decided { &placement.tenants } else { &self.own };
            if self.applied.as_ref().is_none_or(|applied| !Arc::ptr_eq(applied, now)) {
                apply(&self.engine, now, placement.shard_count(), self.selector);
                self.applied = Some(Arc::clone(now));
            }
            let leads = self.authority.groups.status(GroupId::CLUSTER).is_some_and(|standing| standing.leads);
            if leads && let Err(error) = self.lead(&placement).await {
                tracing::info!(error, "cannot apply the tenant settings everywhere yet; trying again");
                tokio::time::sleep(TRY_AGAIN).await;
            }
            tokio::time::sleep(if is_decided { LOOK_EVERY } else { LOOK_SOON }).await;
        }
    }

    /// Runs the duties of the member list's leader.
    async fn lead(&mut self, placement: &Placement) -> Result<(), String> {
        let tenants = &placement.tenants;
        if self.neighbours.spoken().level() < LEVEL {
            // Until all members support this release's metadata version, this node writes the version that
            // the oldest of them can read.
            if !self.neighbours.all_speak(&placement.members) {
                return Ok(());
            }
            self.decide(clock::unix_ms(), MemberChange::Speak(LEVEL)).await?;
            tracing::info!(level = LEVEL, "all members now use this level of metadata");
            return Ok(());
        }
        if !tenants.is_decided() {
            return self.decide(clock::unix_ms(), MemberChange::DecideTenants((*self.own).clone())).await;
        }
        self.tell(placement).await;
        if tenants.is_spreading() && self.is_known(placement) {
            return self.decide(self.clock.latest_ms(), MemberChange::UseSpreads(tenants.widened)).await;
        }
        if self.narrowed.elapsed() > NARROW_EVERY {
            self.narrowed = Instant::now();
            let now_ms = self.clock.retention_ms();
            if !tenants.narrowable(now_ms).is_empty() {
                return self.decide(now_ms, MemberChange::NarrowReads).await;
            }
        }
        Ok(())
    }

    async fn decide(&self, at_ms: i64, change: MemberChange) -> Result<(), String> {
        self.authority.change_members_at(at_ms, change).await.map_err(|error| error.to_string())
    }

    /// Sends the current settings and keys to all live nodes.
    async fn tell(&mut self, placement: &Placement) {
        if !self.told.is_about(placement) {
            self.told = Told::nobody(&placement.tenants, &placement.keys, &self.authority.me);
        }
        let told = tell(&self.authority, placement, self.missing(placement)).await;
        self.told.nodes.extend(told);
    }

    /// Returns the live nodes that have not received the settings yet.
    fn missing(&self, placement: &Placement) -> Vec<NodeId> {
        let mut missing = present(&self.authority, &self.neighbours, placement);
        missing.retain(|node| !self.told.nodes.contains(node));
        missing
    }

    /// Returns whether enough nodes have the new settings. Every quorum of a shard then includes one of them,
    /// which rejects queries from nodes that do not.
    fn is_known(&self, placement: &Placement) -> bool {
        let Told { since, nodes: knowing, .. } = &self.told;
        let is_fenced = placement.shards.iter().all(|record| {
            let known = record.slots.iter().filter(|node| knowing.contains(*node)).count();
            let is_known_to_target = record.moving.as_ref().is_none_or(|moving| knowing.contains(&moving.to));
            known + record.quorum() > record.slots.len() && is_known_to_target
        });
        is_fenced && (since.elapsed() > TELL_WITHIN || self.missing(placement).is_empty())
    }
}
