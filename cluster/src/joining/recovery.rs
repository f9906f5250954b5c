//! A node's part in forming a new cluster after the loss of a majority (`operator/recovery.rs` coordinates it).
//!
//! The node stores the plan in `recovery.json` and restarts. Before it contacts any other node, it replaces its Raft log and its placement,
//! and then removes the file. Each step can be repeated after a crash. The former Raft log stays in `raft.before-recovery`.

use std::fs;
use std::sync::Arc;

use anyhow::Context as _;
use saturn_ring::{Member, RecoveryPlan, Survivor};
use saturn_storage::GroupLog;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::joining::stage::LocalNode;
use crate::membership::data_dir::DataDir;
use crate::membership::peer_health::PeerHealth;
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::reseed::reseed;
use crate::runtime::files::{remove, replace_file};
use crate::runtime::state_files;
use crate::shards::deletions;
use crate::shards::healing::state::HealingState;

/// A request of the coordinating node to each node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RecoveryStep {
    /// Only report the state.
    Report,
    /// Store the plan.
    Store(Box<RecoveryPlan>),
    /// Remove the plan, because another node could not store it.
    Discard,
    /// Restart, and apply the plan.
    Restart,
}

/// The state of a node before a recovery.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RecoveryStatus {
    /// `None` for a frontend, and for a node with a new data directory.
    pub(crate) survivor: Option<Survivor>,
    /// Since when the node may have missed writes (Unix milliseconds).
    #[serde(rename = "behind_since_ms")]
    pub(crate) lagging_since_ms: Option<i64>,
    /// The number of shards that it had not finished copying after it lost its disk.
    pub(crate) incomplete_shards: usize,
}

/// Carries out the recovery steps on this node.
#[derive(Clone)]
pub(crate) struct RecoveryParticipant {
    pub(crate) me: Member,
    pub(crate) data: DataDir,
    pub(crate) peer_health: Arc<PeerHealth>,
    pub(crate) healing: Arc<HealingState>,
    /// Notified when the node must restart.
    pub(crate) restart: Arc<Notify>,
}

impl RecoveryParticipant {
    pub(crate) fn run_step(
        &self,
        leader_client: &LeaderClient,
        step: &RecoveryStep,
    ) -> anyhow::Result<RecoveryStatus> {
        match step {
            RecoveryStep::Report => {}
            RecoveryStep::Store(recovery) => {
                let file = self.data.recovery_path();
                replace_file(&file, &self.data.encryption.encode_line(&file, serde_json::to_vec(recovery)?)?)?
            }
            RecoveryStep::Discard => remove(&self.data.recovery_path())?,
            RecoveryStep::Restart => self.restart.notify_one(),
        }
        let survivor = self.data.was_member().then(|| Survivor {
            id: self.me.id.clone(),
            generation: self.me.generation,
            placement: (*leader_client.placement.load()).clone(),
            applied: leader_client.groups.applied(),
        });
        Ok(RecoveryStatus {
            survivor,
            lagging_since_ms: self.peer_health.catch_up().since_ms(),
            incomplete_shards: self.healing.lost_shards(),
        })
    }
}

/// Applies a stored plan, if there is one. Blocks.
pub(crate) fn apply(LocalNode { me, data, engine, .. }: &LocalNode) -> anyhow::Result<()> {
    let file = data.recovery_path();
    if !file.exists() {
        return Ok(());
    }
    let bytes = fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?;
    let recovery: RecoveryPlan = state_files::decode_line(&file, &bytes, &data.encryption)
        .with_context(|| format!("{} is damaged", file.display()))?;
    let (raft, placement) = (data.raft_path(), &recovery.placement);
    let new = data.new_raft_path();
    let former = raft.with_extension("before-recovery");
    // This marker file says that `new` was written completely.
    let written = raft.with_extension(format!("recovered-{}", placement.cluster));
    if !written.exists() {
        remove(&new)?;
        remove(&former)?;
        let open = |path| GroupLog::open(path, &data.encryption);
        futures::executor::block_on(reseed(
            open(&raft)?,
            open(&new)?,
            (&me.id, me.generation.into()),
            &recovery,
        ))?;
        GroupLog::copy_files(&raft, &former)?;
        replace_file(&written, b"")?;
    }
    if new.exists() {
        data.replace_raft_log()?;
    }
    data.losses.forget_former()?;
    deletions::apply(engine, &me.id, &data.losses, placement)?;
    data.placement_file().replace(placement)?;
    remove(&file)?;
    remove(&written)?;
    tracing::warn!(
        former = %recovery.former, cluster = %placement.cluster,
        "this node is now a member of a recovered cluster"
    );
    Ok(())
}
