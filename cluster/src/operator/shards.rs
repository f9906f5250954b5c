//! Operator commands for shards: their owners, their digests, and manual repair.

use saturn_model::{Fingerprint, Labels, ShardId, TenantId, TimestampMs};
use saturn_proto::report::{
    HistoryEntry, MoveProgress, OwnerReport, OwnersReport, RepairReport, ShardReport, SlotMoveReport,
    TenantShard, TenantShardsReport,
};
use saturn_ring::{MoveStep, NodeId, Placement, ShardRecord};
use sha2::{Digest as _, Sha256};

use crate::handle::{Cluster, ClusterError};
use crate::joining::stage::ServingState;
use crate::metadata::leader_client::LeaderClient;
use crate::operator::ring_status::liveness_text;
use crate::runtime::clock;
use crate::shards::transfer::{DigestScope, RemoteDigests, WindowDigests};

impl Cluster {
    /// All shards, or one.
    ///
    /// # Errors
    /// If there is no such shard.
    pub fn shards(&self, only: Option<u16>) -> Result<Vec<ShardReport>, ClusterError> {
        let leader_client = &self.leader_client()?;
        let placement = leader_client.placement.load();
        let wanted = check_shard(only, &placement)?;
        let incoming =
            self.0.stage.borrow().serving().map(|serving| serving.mover.status()).unwrap_or_default();
        let report = |(shard, record): (ShardId, &ShardRecord)| {
            let progress = incoming.iter().find(|status| status.shard == shard).map(|status| MoveProgress {
                seconds: status.since.as_secs_f64(),
                bytes: status.progress.bytes,
                samples: status.progress.samples,
                windows_done: status.progress.windows_done,
                windows_total: status.progress.windows_total,
            });
            shard_report(leader_client, shard, record, progress)
        };
        let all = (0..).map(ShardId).zip(&placement.shards);
        Ok(all.filter(|(shard, _)| wanted.is_none_or(|wanted| wanted == *shard)).map(report).collect())
    }

    /// A digest of this node's copy of a shard. Reads all of it.
    ///
    /// # Errors
    /// If that fails.
    pub async fn digest(&self, shard: u16) -> Result<String, ClusterError> {
        let transfers = self.serving()?.mover.transfers();
        let (shard, all) = (ShardId(shard), DigestScope::all());
        let digests =
            futures::try_join!(transfers.local_digests(shard, &all), transfers.local_days(shard, &all));
        let (windows, days) = digests.map_err(|error| ClusterError::Unavailable(error.to_string()))?;
        Ok(combined_digest(&RemoteDigests { windows, days, is_incomplete: false }.by_window_or_day()))
    }

    /// Compares this node's shards, or one of them, with the other replicas, and copies missing samples from
    /// these. Reads all of the data. The node also does this by itself every quarter of an hour, for recent
    /// samples older than half a minute, and in turn for samples older than a day.
    ///
    /// # Errors
    /// If there is no such shard.
    pub async fn repair(&self, only: Option<u16>) -> Result<RepairReport, ClusterError> {
        let ServingState { leader_client, mover, .. } = &*self.serving()?;
        let (shard, clock) = (check_shard(only, &leader_client.placement.load())?, &self.0.node.clock);
        let repairer = self.0.repairer(leader_client, mover.transfers());
        let repaired = repairer.compare_all(shard, TimestampMs(clock.now_ms())).await;
        Ok(RepairReport { shards: repaired.shards, failed: repaired.failed, taken: repaired.copied })
    }

    /// Returns the shard and the owners of a series.
    ///
    /// # Errors
    ///
    /// If this node does not serve yet.
    pub fn owners(&self, tenant: &TenantId, labels: &Labels) -> Result<OwnersReport, ClusterError> {
        let ServingState { leader_client, handles, .. } = &*self.serving()?;
        let placement = leader_client.placement.load();
        let fingerprint = Fingerprint::of(tenant, labels.as_encoded());
        let time_ms = self.when_shard_size_applies(&placement, tenant);
        let shard = handles.coordinator.tenant(tenant).write_shards.at(time_ms).shard_of(fingerprint);
        let record = placement.record(shard).expect("a series goes to a shard of the placement");
        let view = leader_client.groups.control().view();
        let view = view.borrow();
        let zone = |id: &NodeId| placement.members.iter().find(|m| m.id == *id).map(|m| m.zone.to_string());
        let owner = |id: &NodeId, role: String| OwnerReport {
            node: id.to_string(),
            zone: zone(id).unwrap_or_default(),
            state: view.member(id).map_or("unknown", |state| liveness_text(state.liveness)).into(),
            role,
        };
        let slots = record.slots.iter().enumerate().map(|(slot, id)| owner(id, format!("slot {slot}")));
        let incoming = record.moving.iter().map(|m| owner(&m.to, format!("moving to slot {}", m.slot)));
        Ok(OwnersReport {
            tenant: tenant.to_string(),
            series: format!("{labels}"),
            fingerprint: format!("{:032x}", fingerprint.0),
            shard: shard.0,
            epoch: record.epoch.0,
            owners: slots.chain(incoming).collect(),
        })
    }

    /// Now, or a few seconds ahead after a change of the tenant's shard size, so that reports show it at once.
    fn when_shard_size_applies(&self, placement: &Placement, tenant: &TenantId) -> i64 {
        let earlier = &placement.tenants.shard_size_record(Some(tenant)).earlier_shard_sizes;
        earlier.iter().map(|size| size.until_ms).fold(self.0.node.clock.now_ms(), i64::max)
    }

    /// The shards that a tenant's series are written to, and those that queries read.
    ///
    /// # Errors
    /// If this node does not serve yet.
    pub fn shards_of(&self, tenant: &TenantId) -> Result<TenantShardsReport, ClusterError> {
        let ServingState { leader_client, handles, .. } = &*self.serving()?;
        let handle = handles.coordinator.tenant(tenant);
        let placement = leader_client.placement.load();
        let time_ms = self.when_shard_size_applies(&placement, tenant);
        let shard = |shard| {
            let record = placement.record(shard)?;
            let nodes = record.slots.iter().map(ToString::to_string).collect();
            let written = handle.write_shards.at(time_ms).contains(shard);
            Some(TenantShard { shard: shard.0, written, epoch: record.epoch.0, nodes })
        };
        Ok(TenantShardsReport {
            tenant: tenant.as_str().to_owned(),
            shards: placement.shard_count(),
            placement: handle.read_shards.ids().into_iter().filter_map(shard).collect(),
        })
    }
}

/// Validates an optional shard number.
pub(super) fn check_shard(only: Option<u16>, placement: &Placement) -> Result<Option<ShardId>, ClusterError> {
    match only {
        Some(shard) if shard >= placement.shard_count() => {
            let count = placement.shard_count();
            Err(ClusterError::NotFound(format!(
                "shard {shard} does not exist: the cluster has {count} shards"
            )))
        }
        only => Ok(only.map(ShardId)),
    }
}

fn shard_report(
    leader_client: &LeaderClient,
    shard: ShardId,
    record: &ShardRecord,
    progress: Option<MoveProgress>,
) -> ShardReport {
    let meta = leader_client.groups.shard_meta(shard).unwrap_or_default();
    let status = leader_client.groups.status(shard.into());
    let leader = status.and_then(|status| leader_client.groups.name_of(status.leader));
    let history = meta.history.iter().map(|change| HistoryEntry {
        at: clock::rfc3339(change.at_ms),
        version: change.record.epoch.0,
        what: describe(&change.record),
    });
    ShardReport {
        shard: shard.0,
        epoch: record.epoch.0,
        slots: record.slots.iter().map(NodeId::to_string).collect(),
        moving: record.moving.as_ref().map(|moving| SlotMoveReport {
            slot: moving.slot,
            to: moving.to.to_string(),
            step: step_text(moving.step).into(),
            progress,
        }),
        leader: leader.map(|leader| leader.to_string()),
        sealed_windows: meta.sealed.keys().filter(|window| meta.is_sealed(**window)).count(),
        deletions: record.deletions.len(),
        digest: None,
        history: history.collect(),
    }
}

/// One digest of all windows.
fn combined_digest(digests: &WindowDigests) -> String {
    let hash = digests.iter().fold(Sha256::new(), |hash, (window, digest)| {
        hash.chain_update(window.0.to_le_bytes()).chain_update(digest)
    });
    hex::encode(hash.finalize())
}

fn step_text(step: MoveStep) -> &'static str {
    match step {
        MoveStep::Begun => "begun",
        MoveStep::Activated => "activated",
    }
}

fn describe(record: &ShardRecord) -> String {
    let slots: Vec<&str> = record.slots.iter().map(NodeId::as_str).collect();
    match &record.moving {
        None => format!("held by {}", slots.join(", ")),
        Some(moving) => format!(
            "held by {}; slot {} to {}: {}",
            slots.join(", "),
            moving.slot,
            moving.to,
            step_text(moving.step)
        ),
    }
}
