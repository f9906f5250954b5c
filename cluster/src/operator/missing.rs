//! Operator commands for missing ranges: listing them, accepting their loss, and marking those of a restore.

use std::ops::Range;
use std::sync::Arc;

use saturn_model::ShardId;
use saturn_proto::report::MissingRangeReport;
use saturn_ring::{Epoch, LossCause, MissingChange, MissingRange, MissingRanges, TimeRanges};

use crate::handle::{Cluster, ClusterError};
use crate::operator::shards::check_shard;
use crate::shards::healing::archive::ArchiveSource;
use crate::shards::healing::state::{OwnRange, report_of};

/// The missing ranges whose loss an operator accepts.
#[derive(Clone, Copy, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct AcceptedLoss {
    /// Only those of this shard.
    pub shard: Option<u16>,
    /// Also those that may still be filled.
    pub is_forced: bool,
}

fn unavailable(error: &anyhow::Error) -> ClusterError {
    ClusterError::Unavailable(format!("{error:#}"))
}

impl Cluster {
    /// Lets this node fill missing ranges from the archive.
    pub fn set_archive(&self, archive: Arc<dyn ArchiveSource>) {
        self.0.healing.archive.get_or_init(|| archive);
    }

    /// This node's missing ranges, with their progress.
    pub fn own_missing_ranges(&self) -> Vec<MissingRangeReport> {
        self.0.healing.reports()
    }

    /// As [`Cluster::own_missing_ranges`], for one shard.
    pub fn own_missing_ranges_of(&self, shard: ShardId) -> Vec<MissingRangeReport> {
        self.0.healing.reports_of(shard)
    }

    /// The missing ranges of all nodes that the records list, without their progress.
    pub fn recorded_missing_ranges(&self) -> Vec<MissingRangeReport> {
        let Ok(leader_client) = self.leader_client() else { return Vec::new() };
        let placement = leader_client.placement.load();
        let records = (0..).map(ShardId).zip(&placement.shards);
        records
            .flat_map(|(shard, record)| record.missing.iter().map(move |missing| report_of(shard, missing)))
            .collect()
    }

    /// The missing ranges in a shard's record.
    pub fn missing_ranges(&self, shard: ShardId) -> MissingRanges {
        let placement = self.leader_client().ok().map(|leader_client| leader_client.placement.load());
        placement.and_then(|placement| Some(placement.record(shard)?.missing.clone())).unwrap_or_default()
    }

    /// Gives up missing ranges of this node, so that it counts as complete. Returns them.
    ///
    /// # Errors
    /// If there is no such shard, or a shard's group has no quorum.
    pub async fn accept_loss(&self, accepted: AcceptedLoss) -> Result<Vec<MissingRangeReport>, ClusterError> {
        let (leader_client, healing) = (&self.serving()?.leader_client, &self.0.healing);
        let only = check_shard(accepted.shard, &leader_client.placement.load())?;

        let mut reports = Vec::new();
        for shard in
            healing.incomplete_shards().into_iter().filter(|shard| only.is_none_or(|only| only == *shard))
        {
            let ranges: Vec<OwnRange> =
                if accepted.is_forced { healing.own_ranges(shard) } else { healing.without_source(shard) };
            healing.clear(leader_client, shard, &ranges).await.map_err(|error| unavailable(&error))?;

            let merged: MissingRanges = ranges.into_iter().map(|own| own.missing).collect();
            for missing in merged.iter() {
                tracing::warn!(%shard, range = ?missing.range, cause = missing.cause.name(), "accepted the loss of samples");
                reports.push(report_of(shard, missing));
            }
        }
        Ok(reports)
    }

    /// The number of ranges that replicas have yet to restore from the archive.
    pub fn restoring_ranges(&self) -> usize {
        let Ok(leader_client) = self.leader_client() else { return 0 };
        let placement = leader_client.placement.load();
        placement
            .shards
            .iter()
            .flat_map(|record| record.missing.iter())
            .filter(|missing| missing.cause.is_restore())
            .count()
    }

    /// The time before which all acknowledged samples lie.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn sample_time_limit(&self) -> Result<i64, ClusterError> {
        Ok(self.leader_client()?.placement.load().tenants.sample_time_limit(self.0.node.clock.now_ms()))
    }

    /// Makes all replicas of a shard restore these times. `cause` says whether queries of them warn meanwhile.
    ///
    /// # Errors
    /// If the shard's group has no quorum.
    pub async fn mark_for_restore(
        &self,
        shard: ShardId,
        times: &TimeRanges,
        cause: LossCause,
    ) -> Result<(), ClusterError> {
        if times.is_empty() {
            return Ok(());
        }

        let leader_client = self.leader_client()?;
        let mut marked = Vec::new();
        // A move that begins meanwhile inherits the ranges.
        for node in
            leader_client.placement.load().record(shard).into_iter().flat_map(|record| record.writers())
        {
            let lacking = |range: &Range<i64>| MissingRange {
                node: node.clone(),
                range: range.clone(),
                cause,
                since: Epoch::default(),
            };
            marked.extend(times.iter().map(lacking));
        }

        let record = leader_client.change_missing(shard, MissingChange::Add(marked)).await;
        let record = record.map_err(|error| unavailable(&error))?;
        if record.writers().all(|node| record.missing.of(node).next().is_some()) {
            return Ok(());
        }
        Err(ClusterError::Unavailable(format!("shard {shard} has just moved")))
    }

    /// Removes the ranges that were lost with a majority of the nodes, because a restore has taken their place.
    ///
    /// # Errors
    /// If the shard's group has no quorum.
    pub async fn clear_recovery_ranges(&self, shard: ShardId) -> Result<(), ClusterError> {
        let missing = self.missing_ranges(shard);
        let lost: Vec<MissingRange> =
            missing.iter().filter(|missing| missing.cause == LossCause::Recovery).cloned().collect();
        if !lost.is_empty() {
            let cleared = self.leader_client()?.change_missing(shard, MissingChange::Clear(lost)).await;
            cleared.map_err(|error| unavailable(&error))?;
        }
        Ok(())
    }

    /// Records that this node lacks its samples before a time, because an earlier release has not finished a restore.
    ///
    /// # Errors
    /// If that cannot be stored.
    pub fn record_unfinished_restore(&self, before_ms: i64) -> anyhow::Result<()> {
        for shard in self.held_shards()? {
            self.0.node.data.losses.add(shard, i64::MIN..before_ms, LossCause::Restore)?;
        }
        Ok(())
    }
}
