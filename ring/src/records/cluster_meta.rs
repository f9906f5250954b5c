//! Cluster-wide metadata: the members and their status, the tenant settings, and the API keys.
//!
//! This is the state machine of Raft group 0. It is pure and deterministic.

use std::collections::VecDeque;
use std::sync::Arc;

use saturn_model::TenantId;
use serde::{Deserialize, Serialize};

use super::missing::HEALING_VERSION;
use super::region_changes::RegionChange;
use super::tenant_controls::TenantControl;
use super::tenant_retention::is_retention;
use crate::ownership::cells;
use crate::records::api_keys;
use crate::{
    ApiKeys, CellError, Generation, KeyChange, KeyError, MemberStatus, NodeId, Placement, PlacementMember,
    SettingsLog, ShardCountError, ShardGeneration, TenantChanges, TenantConfigs,
};

/// The first metadata version with cells, shard generations, tenants and keys stored as rows, and partitioned
/// agent inventories.
pub const LARGE_CLUSTER_VERSION: u32 = 10;
/// The first metadata version with the scopes `metrics` and `alerts`, and the retired secrets of API keys.
/// From this version on, a change of retention begins a new epoch of a replicated tenant.
pub const SAFE_DEFAULTS_VERSION: u32 = 13;
/// Number of changes of the member list that are kept.
const HISTORY_MAX: usize = 256;

/// The cluster's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMeta {
    /// Grows with every change of the member list; 0 before the first command.
    pub version: u64,
    /// Number of slots of each shard.
    pub replication_factor: u8,
    /// The members, sorted by id.
    pub members: Vec<PlacementMember>,
    /// Whether rebalancing is paused: shards stay where they are, even if the member list requires moves.
    pub is_paused: bool,
    /// Recent changes, oldest first.
    pub history: VecDeque<ClusterChange>,
    /// The metadata version that all members support. Version 1 has no field for it.
    #[serde(skip)]
    pub metadata_version: u32,
    /// The tenant settings, since metadata version 2.
    #[serde(skip)]
    pub tenants: Arc<TenantConfigs>,
    /// The API keys, since metadata version 3.
    #[serde(skip)]
    pub keys: Arc<ApiKeys>,
    /// The tenants and keys that recent versions changed.
    #[serde(skip)]
    pub settings_log: SettingsLog,
}

/// An entry in the history of the cluster metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterChange {
    /// Time of the change (Unix milliseconds), by the clock of the proposing node.
    pub at_ms: i64,
    /// The member list's version after the change.
    pub version: u64,
    /// Human-readable description.
    #[serde(rename = "what")]
    pub description: String,
}

/// A proposed change of the cluster metadata, with its timestamp.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterCommand {
    /// Time of the proposal (Unix milliseconds), by the clock of the proposing node.
    pub at_ms: i64,
    /// The proposed change.
    pub change: MemberChange,
}

/// A change of the cluster metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// The first member list. Changes nothing if there already is one.
    #[serde(rename = "Found")]
    Bootstrap {
        /// Number of slots of each shard.
        replication_factor: u8,
        /// The members.
        members: Vec<PlacementMember>,
    },
    /// A node joins, or a member reports a new zone or weight.
    Register(PlacementMember),
    /// A node is drained, or gets its share of shards again.
    #[serde(rename = "Stand")]
    SetStatus(NodeId, MemberStatus),
    /// One node takes the place of another, which is drained.
    Replace {
        /// The node to drain.
        old: NodeId,
        /// The replacement.
        new: NodeId,
    },
    /// Removes a node from the cluster.
    #[serde(rename = "Forget")]
    Remove(NodeId),
    /// Pauses or resumes rebalancing.
    Pause(bool),
    /// A member's disk lost acknowledged data, including its Raft logs. From now on it is another voter, and
    /// copies the missing data from the other replicas.
    Renew {
        /// The member.
        id: NodeId,
        /// The previous generation of its data directory.
        former: Generation,
        /// The new generation.
        generation: Generation,
    },
    /// Raises the metadata version, once all members support it. From then on that version may be written.
    #[serde(rename = "Speak")]
    SetMetadataVersion(u32),
    /// Initialises the tenant settings from the flags of a node. Changes nothing if they are already
    /// initialised.
    #[serde(rename = "DecideTenants")]
    InitTenants(TenantConfigs),
    /// New settings of a tenant, or new defaults.
    SetTenant {
        /// The tenant, or `None` for the defaults.
        tenant: Option<TenantId>,
        /// The changed settings.
        changes: TenantChanges,
    },
    /// Enough nodes have this version of the member list, and so query the new shards of each tenant: writes may
    /// go there.
    #[serde(rename = "UseSpreads")]
    ApplyShardSizes(u64),
    /// Queries stop reading shards in which a tenant's samples have expired.
    NarrowReads,
    /// The API key of this id is created or changed.
    ChangeKey(String, KeyChange),
    /// Changes the replication factor. Shards follow one by one.
    #[serde(rename = "Replicate")]
    SetReplicationFactor(u8),
    /// New ingest settings of a tenant, or of all that have none.
    SetIngest(Option<TenantId>, String),
    /// Changes a tenant's blocked queries, or deletes it.
    ControlTenant(TenantControl),
    /// Groups the nodes into cells: each listed group, and then as many as the other nodes can form.
    FormCells(Vec<Vec<NodeId>>),
    /// Adds shards, which queries read from now on.
    AddShards(ShardGeneration),
    /// Lets writes use the added shards.
    StartShards {
        /// The number of shards of the pending generation.
        shards: u16,
        /// The first sample time that uses them (Unix milliseconds).
        from_ms: i64,
    },
    /// Changes the regions, or a tenant's replication.
    ChangeRegions(RegionChange),
}

/// The supported replication factors. An even number tolerates no more failures than the odd number below it.
pub const REPLICATION_FACTORS: [u8; 3] = [1, 3, 5];

/// Error for a rejected change of the cluster metadata.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum MemberError {
    /// The node is not a member.
    #[error("{0} is not a member of the cluster")]
    NoSuchMember(NodeId),
    /// The node's data directory is not the one in the member list.
    #[error(
        "{0} is registered with a data directory of another generation: start {0} with that directory, or \
         with an empty one if it is lost"
    )]
    OtherGeneration(NodeId),
    /// The shards would have fewer nodes than replicas.
    #[error("only {left} nodes would hold shards, too few for a replication factor of {replication_factor}")]
    TooFewNodes {
        /// Number of nodes that would hold shards.
        left: usize,
        /// Number of nodes needed.
        replication_factor: u8,
    },
    /// The node must be drained or replaced before it is removed.
    #[error("{0} still owns shards; drain or replace it first")]
    NotDrained(NodeId),
    /// A node cannot replace itself.
    #[error("{0} cannot replace itself")]
    #[serde(rename = "Itself")]
    SelfReplacement(NodeId),
    /// The change of an API key is invalid.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The replication factor is not supported.
    #[error("the replication factor cannot change from {from} to {to}: expected 1, 3 or 5")]
    ReplicationFactor {
        /// The current factor.
        from: u8,
        /// The requested factor.
        to: u8,
    },
    /// The cells are invalid.
    #[error(transparent)]
    Cell(#[from] CellError),
    /// The number of shards cannot change.
    #[error(transparent)]
    ShardCount(#[from] ShardCountError),
}

impl ClusterMeta {
    /// Applies a command.
    ///
    /// # Errors
    /// If it is invalid; then nothing changes. Every replica returns the same error.
    pub fn apply(&mut self, command: ClusterCommand) -> Result<(), MemberError> {
        let ClusterCommand { at_ms, change } = command;
        let (tenants, keys, had_cells) =
            (Arc::clone(&self.tenants), Arc::clone(&self.keys), self.has_cells());
        let description = self.change(at_ms, change)?;
        let Some(description) = description else {
            // Settings must not change without a new version.
            (self.tenants, self.keys) = (tenants, keys);
            return Ok(());
        };
        self.version += 1;
        self.members.sort();
        if had_cells {
            cells::fill_cells(&mut self.members, self.replication_factor);
        }
        self.settings_log.record(self.version, (&tenants, &keys), (&self.tenants, &self.keys));
        self.history.push_back(ClusterChange { at_ms, version: self.version, description });
        while self.history.len() > HISTORY_MAX {
            self.history.pop_front();
        }
        Ok(())
    }

    /// A member by its id.
    pub fn member(&self, id: &NodeId) -> Option<&PlacementMember> {
        self.members.iter().find(|member| member.id == *id)
    }

    fn has_cells(&self) -> bool {
        self.members.iter().any(|member| member.cell.is_some())
    }

    /// Applies a change. Returns its description, or `None` if nothing changed.
    fn change(&mut self, at_ms: i64, change: MemberChange) -> Result<Option<String>, MemberError> {
        match change {
            MemberChange::Bootstrap { replication_factor, members } => {
                if self.version > 0 {
                    return Ok(None);
                }
                let description = format!("formed with {} nodes", members.len());
                (self.replication_factor, self.members) = (replication_factor, members);
                Ok(Some(description))
            }
            MemberChange::Register(member) => self.register(member),
            MemberChange::SetStatus(id, status) => {
                let mut members = self.members.clone();
                let member = find(&mut members, &id)?;
                if member.standing == status {
                    return Ok(None);
                }
                member.standing = status;
                self.set_members(members)?;
                let verb = if status == MemberStatus::Draining { "drained" } else { "undrained" };
                Ok(Some(format!("{id} is {verb}")))
            }
            MemberChange::Replace { old, new } => self.replace(old, &new),
            MemberChange::Remove(id) => {
                let mut members = self.members.clone();
                if find(&mut members, &id)?.standing == MemberStatus::Active {
                    return Err(MemberError::NotDrained(id));
                }
                members.retain(|member| member.id != id);
                self.members = members;
                Ok(Some(format!("{id} was removed")))
            }
            MemberChange::Pause(is_paused) => {
                if self.is_paused == is_paused {
                    return Ok(None);
                }
                self.is_paused = is_paused;
                Ok(Some(if is_paused { "rebalancing is paused" } else { "rebalancing is resumed" }.into()))
            }
            MemberChange::SetMetadataVersion(metadata_version) => {
                if metadata_version <= self.metadata_version {
                    return Ok(None);
                }
                self.metadata_version = metadata_version;
                Ok(Some(format!("all members use metadata level {metadata_version}")))
            }
            MemberChange::Renew { id, former, generation } => {
                let member = find(&mut self.members, &id)?;
                if member.generation == generation {
                    return Ok(None);
                }
                if member.generation != former {
                    return Err(MemberError::OtherGeneration(id));
                }
                member.generation = generation;
                Ok(Some(format!("{id} lost acknowledged data and copies it from the other replicas")))
            }
            MemberChange::ChangeKey(id, change) => Ok(self.change_key(at_ms, &id, change)?),
            MemberChange::FormCells(listed) => Ok(self.form_cells(&listed)?),
            MemberChange::AddShards(generation) => {
                let mut generations = self.tenants.generations.clone();
                let description = generations.add(generation, self.version + 1, |(id, directory)| {
                    self.member(id).is_some_and(|member| member.generation == *directory)
                })?;
                Arc::make_mut(&mut self.tenants).generations = generations;
                Ok(description)
            }
            MemberChange::SetReplicationFactor(to) => self.set_replication_factor(to),
            tenant_change => Ok(self.change_tenants(at_ms, tenant_change)),
        }
    }

    /// Applies a change of an API key. Returns its description, or `None` if nothing changed.
    fn change_key(&mut self, at_ms: i64, id: &str, change: KeyChange) -> Result<Option<String>, KeyError> {
        let retires_secrets = self.metadata_version >= SAFE_DEFAULTS_VERSION;
        let before = self.keys.get(id).cloned();
        if let KeyChange::Create(key) = &change
            && retires_secrets
            && self.tenants.revives_secret(before.as_ref(), &key.digest)
        {
            return Err(KeyError::Retired(id.to_owned()));
        }

        let is_large = self.metadata_version >= LARGE_CLUSTER_VERSION;
        let keys_max = if is_large { api_keys::KEYS_MAX } else { api_keys::FORMER_KEYS_MAX };
        let description = api_keys::change(Arc::make_mut(&mut self.keys), keys_max, id, change)?;

        let after = self.keys.get(id);
        if retires_secrets && (before.is_some() || after.is_some_and(|key| key.former.is_some())) {
            Arc::make_mut(&mut self.tenants).retire_secrets(before.as_ref(), after, at_ms);
        }
        Ok(description)
    }

    /// Applies a change of the tenant settings. Returns its description, or `None` if nothing changed.
    fn change_tenants(&mut self, at_ms: i64, change: MemberChange) -> Option<String> {
        let version = self.version + 1;
        let tenants = Arc::make_mut(&mut self.tenants);
        match change {
            MemberChange::InitTenants(decided) if !tenants.is_initialized() => {
                *tenants = decided;
                Some("the cluster now decides the tenant settings".into())
            }
            MemberChange::SetTenant { tenant, changes } => {
                let before = tenants.clone();
                let description = tenants.set(tenant.as_ref(), &changes, version);
                if self.metadata_version >= SAFE_DEFAULTS_VERSION
                    && changes.keys().any(|name| is_retention(name))
                {
                    tenants.begin_epochs_after_retention_change(&before, tenant.as_ref());
                }
                description
            }
            MemberChange::SetIngest(tenant, text) => tenants.set_ingest(tenant.as_ref(), text),
            MemberChange::ControlTenant(control) => {
                if let TenantControl::BeginDeletion(tenant) = &control {
                    let removed = api_keys::remove_tenant(Arc::make_mut(&mut self.keys), tenant);
                    if self.metadata_version >= SAFE_DEFAULTS_VERSION {
                        removed.iter().for_each(|key| tenants.retire_secrets(Some(key), None, at_ms));
                    }
                }
                tenants.control(control, at_ms, version)
            }
            MemberChange::ApplyShardSizes(widened) => {
                let before = tenants.clone();
                let description = tenants.apply_shard_sizes(widened, at_ms);
                if self.metadata_version >= HEALING_VERSION {
                    tenants.record_shard_size_changes(&before, at_ms);
                }
                description
            }
            MemberChange::StartShards { shards, from_ms } => tenants.generations.start(shards, from_ms),
            MemberChange::ChangeRegions(change) => tenants.change_regions(change),
            MemberChange::NarrowReads => tenants.narrow_reads(at_ms),
            _ => None,
        }
    }

    fn set_replication_factor(&mut self, to: u8) -> Result<Option<String>, MemberError> {
        let from = self.replication_factor;
        if from == to {
            return Ok(None);
        }
        if [from, to].iter().any(|factor| !REPLICATION_FACTORS.contains(factor)) {
            return Err(MemberError::ReplicationFactor { from, to });
        }
        Self::check_enough_nodes(&self.members, to)?;
        if self.has_cells() {
            cells::regroup(&mut self.members, to, &[])?;
        }
        self.replication_factor = to;
        Ok(Some(format!("the replication factor is {to} instead of {from}")))
    }

    fn replace(&mut self, old: NodeId, new: &NodeId) -> Result<Option<String>, MemberError> {
        if old == *new {
            return Err(MemberError::SelfReplacement(old));
        }
        let mut members = self.members.clone();
        let leaving = find(&mut members, &old)?;
        leaving.standing = MemberStatus::Draining;
        let replaced = leaving.replaces.clone().unwrap_or_else(|| old.clone());
        let (zone, cell) = (leaving.zone.clone(), leaving.cell);
        let coming = find(&mut members, new)?;
        (coming.standing, coming.replaces) = (MemberStatus::Active, Some(replaced));
        let same_zone = coming.zone == zone;
        coming.cell = cell.filter(|_| same_zone).or(coming.cell);
        self.set_members(members)?;
        let note = if same_zone { "" } else { ", from another zone" };
        Ok(Some(format!("{old} was replaced by {new}{note}")))
    }

    fn form_cells(&mut self, listed: &[Vec<NodeId>]) -> Result<Option<String>, CellError> {
        if self.replication_factor == 1 {
            return Err(CellError::SingleReplica);
        }
        let before = self.members.clone();
        cells::regroup(&mut self.members, self.replication_factor, listed)?;
        let (count, _) = cells::count_cells(&self.members, self.replication_factor);
        Ok((self.members != before).then(|| format!("the number of cells is now {count}")))
    }

    fn register(&mut self, new: PlacementMember) -> Result<Option<String>, MemberError> {
        let Some(known) = self.members.iter_mut().find(|member| member.id == new.id) else {
            let description = format!("{} of zone {} joined", new.id, new.zone);
            self.members.push(new);
            return Ok(Some(description));
        };
        if known.generation != new.generation {
            return Err(MemberError::OtherGeneration(new.id));
        }
        if (&known.zone, known.weight) == (&new.zone, new.weight) {
            return Ok(None);
        }
        let description = format!("{} now has zone {} and weight {}", new.id, new.zone, new.weight);
        known.cell = known.cell.filter(|_| known.zone == new.zone);
        (known.zone, known.weight) = (new.zone, new.weight);
        Ok(Some(description))
    }

    /// Adopts a changed list if enough nodes remain.
    fn set_members(&mut self, members: Vec<PlacementMember>) -> Result<(), MemberError> {
        Self::check_enough_nodes(&members, self.replication_factor)?;
        self.members = members;
        Ok(())
    }

    /// Each replica of a shard needs a node of its own.
    fn check_enough_nodes(members: &[PlacementMember], replication_factor: u8) -> Result<(), MemberError> {
        let left = members.iter().filter(|member| member.holds_shards()).count();
        let is_enough = left >= usize::from(replication_factor);
        is_enough.then_some(()).ok_or(MemberError::TooFewNodes { left, replication_factor })
    }
}

fn find<'a>(members: &'a mut [PlacementMember], id: &NodeId) -> Result<&'a mut PlacementMember, MemberError> {
    let found = members.iter_mut().find(|member| member.id == *id);
    found.ok_or_else(|| MemberError::NoSuchMember(id.clone()))
}

impl Placement {
    /// The metadata voters: up to five nodes, from as many zones as possible, and draining nodes only if there
    /// are no others. A function of the member list.
    pub fn metadata_voters(members: &[PlacementMember]) -> Vec<NodeId> {
        let mut sorted: Vec<&PlacementMember> = members.iter().collect();
        sorted.sort_by_key(|member| (member.standing, &member.id));
        let mut metadata_voters: Vec<&PlacementMember> = Vec::new();
        let voter_count = match sorted.iter().filter(|member| member.standing == MemberStatus::Active).count()
        {
            0 => sorted.len().min(METADATA_VOTERS_MAX),
            active => active.min(METADATA_VOTERS_MAX),
        };
        // An even number tolerates no more failures than the odd one below.
        let voter_count =
            if voter_count % 2 == 0 { voter_count.saturating_sub(1).max(1) } else { voter_count };
        while metadata_voters.len() < voter_count {
            let voters_in_zone = |zone| metadata_voters.iter().filter(|member| member.zone == zone).count();
            let free = sorted.iter().filter(|member| !metadata_voters.contains(member));
            let next =
                free.min_by_key(|member| (member.standing, voters_in_zone(member.zone.clone()), &member.id));
            metadata_voters.push(next.expect("there are at least as many members as seats"));
        }
        let mut ids: Vec<NodeId> = metadata_voters.into_iter().map(|member| member.id.clone()).collect();
        ids.sort();
        ids
    }
}

/// Maximum number of metadata voters: two of them may fail.
const METADATA_VOTERS_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::testing::{member, node};

    fn cluster(members: &[(&str, &str)]) -> ClusterMeta {
        let mut meta = ClusterMeta::default();
        let members = members.iter().map(|(name, zone)| member(name, zone)).collect();
        meta.apply(at(MemberChange::Bootstrap { replication_factor: 3, members })).expect("founds");
        meta
    }

    fn at(change: MemberChange) -> ClusterCommand {
        ClusterCommand { at_ms: 1, change }
    }

    #[test]
    fn member_that_lost_data_gets_a_new_generation() {
        let mut meta = cluster(&[("a", "x"), ("b", "y"), ("c", "z")]);
        let generation = |number| Generation(Uuid::from_u128(number));
        let renew = |former, new| MemberChange::Renew {
            id: node("b"),
            former: generation(former),
            generation: generation(new),
        };
        meta.apply(at(renew(0, 7))).expect("it is what the cluster knows");
        assert_eq!((meta.version, meta.member(&node("b")).expect("there").generation), (2, generation(7)));
        meta.apply(at(renew(0, 7))).expect("says nothing the second time");
        assert_eq!(meta.version, 2);
        let refused = meta.apply(at(renew(0, 8)));
        assert_eq!(refused, Err(MemberError::OtherGeneration(node("b"))));
    }

    #[test]
    fn the_replication_factor_changes_if_there_are_nodes_for_it() {
        let mut meta = cluster(&[("a", "x"), ("b", "y"), ("c", "z")]);
        let too_few = MemberError::TooFewNodes { left: 3, replication_factor: 5 };
        assert_eq!(meta.apply(at(MemberChange::SetReplicationFactor(5))), Err(too_few));
        let even = MemberError::ReplicationFactor { from: 3, to: 2 };
        assert_eq!(meta.apply(at(MemberChange::SetReplicationFactor(2))), Err(even));
        meta.apply(at(MemberChange::SetReplicationFactor(3))).expect("nothing changes");
        assert_eq!(meta.version, 1);
        meta.apply(at(MemberChange::SetReplicationFactor(1))).expect("possible");
        assert_eq!((meta.version, meta.replication_factor), (2, 1));
    }

    #[test]
    fn members_join_drain_and_leave() {
        let mut meta = cluster(&[("a", "x"), ("b", "y"), ("c", "z")]);
        let mut apply = |change| meta.apply(at(change));
        let too_few = MemberError::TooFewNodes { left: 2, replication_factor: 3 };
        assert_eq!(apply(MemberChange::SetStatus(node("a"), MemberStatus::Draining)), Err(too_few));
        apply(MemberChange::Register(member("d", "x"))).expect("joins");
        apply(MemberChange::Register(member("d", "x"))).expect("says nothing new");
        let stranger = PlacementMember { generation: Generation(Uuid::max()), ..member("d", "x") };
        assert_eq!(apply(MemberChange::Register(stranger)), Err(MemberError::OtherGeneration(node("d"))));
        assert_eq!(apply(MemberChange::Remove(node("a"))), Err(MemberError::NotDrained(node("a"))));
        apply(MemberChange::Replace { old: node("a"), new: node("d") }).expect("replaces");
        assert_eq!(
            apply(MemberChange::SetStatus(node("e"), MemberStatus::Active)),
            Err(MemberError::NoSuchMember(node("e")))
        );
        apply(MemberChange::Remove(node("a"))).expect("forgets");
        let moved = PlacementMember { weight: 50, ..member("b", "w") };
        apply(MemberChange::Register(moved)).expect("changes its zone");
        assert_eq!((meta.version, meta.members.len()), (5, 3));
        assert_eq!(meta.member(&node("d")).expect("there").replaces, Some(node("a")));
        let words: Vec<&str> = meta.history.iter().map(|change| change.description.as_str()).collect();
        assert_eq!(
            words,
            [
                "formed with 3 nodes",
                "d of zone x joined",
                "a was replaced by d",
                "a was removed",
                "b now has zone w and weight 50"
            ]
        );
    }

    #[test]
    fn metadata_voters_are_odd_and_spread() {
        let names = |members: &[(&str, &str)]| {
            let members: Vec<_> = members.iter().map(|(name, zone)| member(name, zone)).collect();
            Placement::metadata_voters(&members).iter().map(|id| id.as_str().to_owned()).collect::<String>()
        };
        assert_eq!(names(&[("a", "x")]), "a");
        assert_eq!(names(&[("a", "x"), ("b", "x")]), "a");
        assert_eq!(names(&[("a", "x"), ("b", "x"), ("c", "y"), ("d", "z")]), "acd");
        let six = [("a", "x"), ("b", "x"), ("c", "x"), ("d", "y"), ("e", "y"), ("f", "z")];
        assert_eq!(names(&six), "abdef");
    }
}
