//! The operator command that deletes series in the whole cluster.

use futures::future::BoxFuture;
use prost::Message as _;
use saturn_model::{Selection, ShardId, format_bytes};
use saturn_proto::convert;
use tokio::time::Instant;
use uuid::Uuid;

use crate::handle::{Cluster, ClusterError};
use crate::joining::stage::ServingState;
use crate::shards::deletions::{COMMIT_TIMEOUT, commit, commit_in_shard, late_shards, selectors_bytes_max};

/// Fails if selections are too large for one deletion.
pub(super) fn check_size(selections: &[Selection], shards: u16) -> Result<(), ClusterError> {
    let length: usize = selections.iter().map(|s| convert::selection_to_message(s).encoded_len()).sum();
    let length_max = selectors_bytes_max(shards);
    if length <= length_max {
        return Ok(());
    }
    Err(ClusterError::Invalid(format!(
        "the selectors total {}, over the limit of {}: split them into several requests",
        format_bytes(length as u64),
        format_bytes(length_max as u64)
    )))
}

impl Cluster {
    /// A number that grows whenever this node learns of a deletion in any shard.
    pub fn deletion_stamp(&self) -> u64 {
        let Ok(leader_client) = self.leader_client() else { return 0 };
        leader_client.placement.load().shards.iter().map(|record| record.deleted_through().0).sum()
    }

    /// Deletes the selected samples on all replicas of all shards. Repeating a deletion is safe.
    ///
    /// # Errors
    /// If some of it is not deleted everywhere yet, or if the selectors are too long.
    #[inline(never)]
    pub fn delete_series<'a>(
        &'a self,
        selections: &'a [Selection],
    ) -> BoxFuture<'a, Result<(), ClusterError>> {
        Box::pin(async move {
            let ServingState { leader_client, handles, .. } = &*self.serving()?;
            let placement = leader_client.placement.load();
            check_size(selections, placement.shard_count())?;

            for selection in selections {
                self.record_cut_periods(selection).await?;
            }
            let (records, undecided) = commit(leader_client, selections).await;
            let missing = handles.coordinator.push_records(&records).await;
            let late = late_shards(&records, &missing);
            tracing::info!(
                shards = records.len(),
                undecided = undecided.len(),
                missing = missing.len(),
                "deleted series"
            );
            let lacks_shards =
                records.iter().any(|(_, record)| record.members_version_min > placement.version);
            if undecided.is_empty() && late.is_empty() && !lacks_shards {
                return Ok(());
            }
            let mut text = "the series are not yet deleted on all replicas; repeat the request".to_owned();
            if lacks_shards {
                text += ": shards were added meanwhile";
            }
            if let Some((shard, why)) = undecided.first() {
                text += &format!(
                    ": {} shards could not commit the deletion, for example shard {shard}: {why}",
                    undecided.len()
                );
            }
            if let Some(shard) = late.first() {
                let named: Vec<String> =
                    missing.iter().map(|(node, why)| format!("{node} ({why})")).collect();
                text += &format!(
                    ": {} shards, for example shard {shard}, are waiting for nodes that will delete the series \
                 later: {}",
                    late.len(),
                    named.join(", ")
                );
            }
            Err(ClusterError::Unavailable(text))
        })
    }

    /// Commits a deletion in one shard that another writer of the archive has made, and applies it on this node.
    ///
    /// # Errors
    /// If the shard's group has no quorum, or too many deletions are unfinished.
    pub async fn repeat_deletion(
        &self,
        shard: ShardId,
        id: Uuid,
        selections: Vec<Selection>,
    ) -> anyhow::Result<()> {
        let leader_client = self.leader_client()?;
        let record =
            commit_in_shard(&leader_client, shard, id, &selections, Instant::now() + COMMIT_TIMEOUT).await?;
        tokio::task::spawn_blocking(move || leader_client.placement.adopt(shard, record)).await??;
        Ok(())
    }
}
