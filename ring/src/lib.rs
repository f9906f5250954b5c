//! Cluster membership and shard placement, as state machines without IO.
//!
//! - [`NodeId`], [`Zone`], [`Generation`], [`ClusterId`], [`Epoch`]: identifiers.
//! - [`Membership`]: tracks live members by gossip in encrypted packets ([`KeyRing`], [`DropReason`]).
//! - [`Placement`], [`ShardRecord`], [`fence`]: the owners of shards, and the check that rejects requests
//!   with an outdated epoch.
//! - [`fill_cells`]: groups the nodes into cells, which hold the same shards.
//! - [`PlacementUpdate`], [`SettingsLog`]: a placement with only the tenants and keys that have changed.
//! - [`ClusterMeta`], [`ShardMeta`]: the replicated state of the cluster and of each shard.
//! - [`Placement::plan`], [`RebalanceAction`]: the moves that a changed member list requires, and their
//!   scheduling.
//! - [`IncomingMove`], [`ReplicaCleanup`]: receiving a shard, and deleting the copy of a shard that moved
//!   away.
//! - [`RepairRound`]: comparing replicas and copying missing samples.
//! - [`RaftReconciler`]: decides when Raft groups elect leaders. [`VoterChoice`]: chooses their voters.
//! - [`TenantConfigs`], [`ShuffleShard`], [`ApiKeys`]: tenant settings, the shards of a tenant, and API keys.
//! - [`decide_formation`]: decides how a new cluster forms its placement.
//!
//! Callers pass in the time and random numbers, so a test can replay a whole cluster from one seed
//! (`tests/it/`).

pub mod failpoints;
mod formation;
mod gossip;
mod ids;
mod ownership;
mod reconciler;
mod records;
#[cfg(test)]
mod testing;
mod voters;

pub use formation::{
    FormationDecision, FormationView, WaitReason, check_formation_proposal, decide_formation,
};
pub use gossip::action::{
    ConflictWinner, DroppedPackets, MembershipAction, MembershipConfig, MembershipEvent,
};
pub use gossip::encryption::{
    BOOT_NONCE_BYTES, DropReason, ENCRYPTION_BYTES, KeyRing, KeyRingError, PACKET_BYTES_MAX, REPLAY_WINDOW,
};
pub use gossip::member::{DurablePosition, Liveness, Member, MemberState};
pub use gossip::membership::Membership;
pub use ids::{ClusterId, Epoch, Generation, InvalidName, NodeId, Zone};
pub use ownership::cells::{CellError, count_cells, fill_cells};
pub use ownership::placement::{MemberStatus, Placement, PlacementError, PlacementMember};
pub use ownership::plan::PlannedMove;
pub use ownership::rebalance::RebalanceAction;
pub use ownership::recovery::{RecoveryPlan, Survivor};
pub use ownership::shuffle_sharding::{SeriesClass, ShuffleShard, ShuffleShardSize, WriteShards};
pub use ownership::update::PlacementUpdate;
pub use reconciler::{
    ElectionEvent, GroupObservation, RaftReconciler, ReconcileAction, should_bootstrap_group,
};
pub use records::api_keys::{
    AccessScope, ApiKey, ApiKeys, Grant, KeyChange, KeyError, SecretDigest, TenantLabel,
};
pub use records::archive_index::{
    ArchiveCatalogue, ArchiveDeletion, ArchiveIndex, ArchivedObject, IMPORTED_TIERS_PREFIX,
};
pub use records::cluster_meta::{
    ClusterChange, ClusterCommand, ClusterMeta, LARGE_CLUSTER_VERSION, MemberChange, MemberError,
    REPLICATION_FACTORS, SAFE_DEFAULTS_VERSION,
};
pub use records::concealing::conceal_erased;
pub use records::missing::{
    ALL_TIME, HEALING_VERSION, LossCause, MissingChange, MissingRange, MissingRanges, TimeRanges,
};
pub use records::moves::{CleanupStep, IncomingMove, IncomingMoveStep, ReplicaCleanup};
pub use records::record::{
    AccessKind, DELETIONS_MAX, Deletion, FenceDecision, MoveError, MoveStep, PendingDeletions, ShardRecord,
    SlotMove, fence,
};
pub use records::record_step::RecordStep;
pub use records::region_changes::RegionChange;
pub use records::regions::{
    CopyState, EventOrder, Handover, Promotion, Region, Replication, ReplicationRole, TimedDeletion,
};
pub use records::repair::{ComparisonOutcome, RepairRound};
pub use records::revoked_sessions::{RevocationError, SESSION_LIFETIME_MS_MAX};
pub use records::settings_log::{SettingsLog, SettingsRow};
pub use records::shard_generations::{SHARDS_MAX, ShardCountError, ShardGeneration, ShardGenerations};
pub use records::shard_meta::{RecordChange, SealedWindow, ShardCommand, ShardMeta};
pub use records::tenant_controls::TenantControl;
pub use records::tenant_retention::{Retentions, is_retention};
pub use records::tenants::{
    BlockedQuery, DELETION_MARGIN_MS, EarlierShardSize, TenantChanges, TenantConfigs, TenantRecord,
    TenantShardSize, WidenedDeletion,
};
pub use saturn_model::settings::{
    ARCHIVE_RETENTION, CRITICAL, DELAY_WRITES, DURABILITY, FOREVER, KEY_SETTINGS, NAMING, PARQUET_EXPORT,
    QUANTILE_SKETCHES, RETENTION, RETENTION_6H, RETENTION_30M, SERIES_PER_GROUP_MAX, SHARDS,
    STANDBY_VERIFY_INTERVAL, SUSPENDED, SettingUnit, TENANT_SETTINGS, TENANTS_MAX, TenantSetting, UNLIMITED,
    USAGE_LABEL, split_selector,
};
pub use voters::{GroupMembers, VoterChoice, has_majority, is_needed_for_majority};
