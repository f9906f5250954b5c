//! Replicated deletions: a deletion is committed to the shard's record, and each node applies it to its
//! storage before that record is in force there.

use std::time::Duration;

use anyhow::Context as _;
use futures::StreamExt as _;
use saturn_model::{Selection, ShardId, format_duration};
use saturn_ring::{
    ALL_TIME, ArchiveDeletion, ArchiveIndex, DELETIONS_MAX, Epoch, LossCause, MoveError, NodeId,
    PendingDeletions, Placement, ShardRecord,
};
use saturn_storage::{AgreedDeletions, Engine, StorageError};
use tokio::time::Instant;
use uuid::Uuid;

use crate::membership::losses::LocalLosses;
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::{MetaCommand, ProposeError, StoreCommand, StoreEntry};
use crate::runtime::clock;

/// Most bytes that the selectors of one deletion may take.
const SELECTORS_BYTES_MAX: usize = 4096;
/// Maximum size of all deletions in the records of all shards. Records keep them until they are done, and nodes
/// send each other all records in one message (`wire::MESSAGE_BYTES_MAX`).
const RECORDS_BYTES_MAX: usize = 32 << 20;
/// Number of shards that commit a deletion concurrently.
const COMMITS_AT_ONCE: usize = 64;
/// Timeout for the commits of all shards.
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause before a deletion is proposed again to a shard whose list of deletions is full.
const FULL_RETRY: Duration = Duration::from_millis(500);

/// Returns the maximum size of one deletion in a cluster of `shards` shards.
pub(crate) fn selectors_bytes_max(shards: u16) -> usize {
    SELECTORS_BYTES_MAX.min(RECORDS_BYTES_MAX / DELETIONS_MAX / usize::from(shards))
}

/// Commits a deletion in every shard, because the tenant's series may have been in other shards before.
/// Returns the new records, and the shards that failed with their errors.
pub(crate) async fn commit(
    leader_client: &LeaderClient,
    selections: &[Selection],
) -> (Vec<(ShardId, ShardRecord)>, Vec<(ShardId, String)>) {
    let id = Uuid::new_v4();
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    let shards = (0..leader_client.placement.load().shard_count()).map(ShardId);
    let commits = futures::stream::iter(shards).map(|shard| async move {
        (shard, commit_in_shard(leader_client, shard, id, selections, deadline).await)
    });
    let (mut records, mut failed) = (Vec::new(), Vec::new());
    let mut commits = commits.buffer_unordered(COMMITS_AT_ONCE);
    while let Some((shard, outcome)) = commits.next().await {
        match outcome {
            Ok(record) => records.push((shard, record)),
            Err(error) => failed.push((shard, error.to_string())),
        }
    }
    (records, failed)
}

/// Commits a deletion in one shard. The leader removes applied deletions from the record in the background, so
/// deletions in quick succession can fill it. If all replicas are alive, this waits until there is room.
pub(crate) async fn commit_in_shard(
    leader_client: &LeaderClient,
    shard: ShardId,
    id: Uuid,
    selections: &[Selection],
    deadline: Instant,
) -> Result<ShardRecord, ProposeError> {
    let timed_out = |_| {
        let timeout = format_duration(COMMIT_TIMEOUT);
        ProposeError::Unavailable(format!("no response from a majority within {timeout}"))
    };
    let will_have_room = || {
        let placement = leader_client.placement.load();
        placement.record(shard).is_some_and(|record| leader_client.are_replicas_alive(record))
    };
    // A rejection reaches other nodes only as text.
    let full = MoveError::TooManyDeletions.to_string();
    loop {
        let proposal = leader_client.delete(shard, id, selections.to_vec());
        let outcome = tokio::time::timeout_at(deadline, proposal).await.map_err(timed_out)?;
        let is_full = matches!(&outcome, Err(ProposeError::Rejected(text)) if *text == full);
        if !is_full || !will_have_room() || Instant::now() + 2 * FULL_RETRY >= deadline {
            return outcome;
        }
        tokio::time::sleep(FULL_RETRY).await;
    }
}

/// The shards in which too many nodes have not deleted yet: these could still form a quorum for a read, and
/// return deleted samples.
pub(crate) fn late_shards(records: &[(ShardId, ShardRecord)], missing: &[(NodeId, String)]) -> Vec<ShardId> {
    let is_late = |record: &ShardRecord| {
        let done = record.writers().filter(|node| missing.iter().all(|(missing, _)| missing != *node));
        !record.is_in_force(&done.cloned().collect())
    };
    records.iter().filter(|(_, record)| is_late(record)).map(|(shard, _)| *shard).collect()
}

/// Stores the deletions of a shard's record in its shard store, if the shard has an archive. The archive
/// needs them until it has rewritten its objects, which may be long after the record has dropped them.
///
/// # Errors
///
/// If this node does not lead the group, or there is no majority.
pub(crate) async fn record_for_archive(
    leader_client: &LeaderClient,
    shard: ShardId,
    record: &ShardRecord,
) -> anyhow::Result<()> {
    leader_client.groups.linearize(shard.into()).await?;
    let entries = |prefix: &str| leader_client.groups.store_entries(shard, prefix.as_bytes());
    if entries(ArchiveIndex::LISTED_KEY)?.is_empty() {
        return Ok(());
    }
    let mut new = Vec::new();
    for deletion in &record.deletions {
        let deletion = ArchiveDeletion { at_ms: Some(clock::unix_ms()), ..deletion.into() };
        let key = format!("{}{}", ArchiveDeletion::KEY_PREFIX, deletion.key());
        if entries(&key)?.is_empty() {
            new.push(StoreEntry { key: key.into_bytes(), value: Some(serde_json::to_vec(&deletion)?) });
        }
    }
    let term = leader_client.groups.leadership(shard).context("this node does not lead the shard")?.term;
    // One store entry per proposal, because the selectors of all deletions may be too large for one log
    // entry.
    for entry in new {
        leader_client
            .groups
            .propose(shard.into(), MetaCommand::Store(StoreCommand { term, entries: vec![entry] }))
            .await?;
    }
    Ok(())
}

/// Applies the deletions of a placement before it is adopted, in the shards that this node stores. Each
/// deletion is applied exactly once, even after a crash, because the storage remembers the last one. No
/// append that was admitted under an older record may be in progress: it could store deleted samples again.
/// Blocks.
///
/// If this copy missed deletions that are already removed from the record, it can never catch up on them. It
/// is dropped and fetched again, unless it is the only one.
///
/// # Errors
///
/// If the storage fails. The placement must then not be adopted.
pub(crate) fn apply(
    engine: &Engine,
    me: &NodeId,
    losses: &LocalLosses,
    placement: &Placement,
) -> Result<(), StorageError> {
    let mut agreed = Vec::new();
    for (shard, record, pending) in pending_deletions(engine, me, placement) {
        let (done, settled) = (engine.deleted_through(shard), record.settled.0);
        // An empty copy, as on a new disk, has nothing to drop and nothing that could reappear.
        let has_missed = pending.missed && engine.holds_shard(shard);
        if has_missed && record.holders().all(|node| node == me) {
            tracing::error!(
                %shard, done, settled,
                "this node's data directory is an older copy that missed deletions, and no other node has a \
                 record of them: deleted samples may reappear"
            );
        } else if has_missed {
            tracing::info!(
                %shard, done, settled,
                "dropping an old copy of a shard that missed deletions; fetching the shard again"
            );
            if !record.is_fetching(me) && !losses.affects_all_shards() {
                let recorded = losses.add(shard, ALL_TIME, LossCause::OlderSnapshot);
                recorded.map_err(|error| StorageError::Unavailable {
                    action: "record a loss".into(),
                    source: error.into(),
                })?;
            }
            engine.drop_shards(&[shard])?;
        }
        let PendingDeletions { through, selections, .. } = pending;
        agreed.push(AgreedDeletions { shard, through: through.0, selections });
    }
    if agreed.is_empty() {
        return Ok(());
    }
    let shards = agreed.len();
    let series = engine.delete_agreed(agreed)?;
    tracing::info!(shards, series, "applied committed deletions");
    Ok(())
}

/// Whether the storage has samples of a shard that lack deletions which no record lists any more.
pub(crate) fn has_missed(engine: &Engine, me: &NodeId, placement: &Placement) -> bool {
    pending_deletions(engine, me, placement)
        .any(|(shard, _, pending)| pending.missed && engine.holds_shard(shard))
}

/// Returns whether there are deletions to apply. If so, this flushes the head first: appends are blocked
/// during [`apply`], which then has little left to flush. Blocks.
///
/// # Errors
///
/// If the storage fails.
pub(crate) fn prepare(engine: &Engine, me: &NodeId, placement: &Placement) -> Result<bool, StorageError> {
    let mut is_any = false;
    for (shard, _, pending) in pending_deletions(engine, me, placement) {
        is_any = true;
        for selection in &pending.selections {
            if !engine.series(shard, selection, 1)?.items.is_empty() {
                return engine.flush().map(|()| true);
            }
        }
    }
    Ok(is_any)
}

fn pending_deletions<'a>(
    engine: &'a Engine,
    me: &'a NodeId,
    placement: &'a Placement,
) -> impl Iterator<Item = (ShardId, &'a ShardRecord, PendingDeletions)> {
    let records = (0..).map(ShardId).zip(&placement.shards);
    records.filter_map(|(shard, record)| {
        Some((shard, record, record.pending_deletions(me, Epoch(engine.deleted_through(shard)))?))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use prometheus_client::registry::Registry;
    use saturn_model::{Fingerprint, Labels, Sample, ShardBatch, TenantId, TimestampMs};
    use saturn_ring::ClusterId;
    use saturn_storage::EngineOptions;

    use super::*;

    const SHARD: ShardId = ShardId(0);

    fn node(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
    }

    fn tenant() -> TenantId {
        TenantId::new("demo").expect("valid")
    }

    fn until(end: i64) -> Selection {
        let (start, end) = (TimestampMs(i64::MIN), TimestampMs(end));
        Selection { tenant: tenant(), matchers: Vec::new(), start, end, windows: None }
    }

    /// A storage with samples at 0 to 9 ms.
    async fn engine(dir: &std::path::Path) -> Engine {
        let engine = Engine::open(EngineOptions::new(dir), &mut Registry::default()).expect("opens");
        let labels = Labels::from_pairs([("__name__", "m")]).expect("valid");
        let mut batch = ShardBatch::new(tenant(), SHARD);
        batch.push_series(Fingerprint::of(&tenant(), labels.as_encoded()));
        (0..10).for_each(|ms| batch.push_sample(Sample { timestamp: TimestampMs(ms), value: 1.0 }));
        batch.labels.push((0, labels));
        engine.append(vec![Arc::new(batch)]).await.expect("stored");
        engine
    }

    fn losses(dir: &std::path::Path) -> LocalLosses {
        LocalLosses::open(dir, &node("a"), Default::default()).expect("opens")
    }

    fn sample_count(engine: &Engine) -> usize {
        let found = engine.select(SHARD, &until(i64::MAX), 10).expect("selected");
        found.iter().map(|series| series.timestamps.len()).sum()
    }

    fn placement(record: &ShardRecord) -> Placement {
        Placement {
            cluster: ClusterId(Uuid::nil()),
            version: 1,
            replication_factor: 1,
            members: Vec::new(),
            shards: vec![record.clone()],
            tenants: Arc::default(),
            keys: Arc::default(),
            settings_log: Default::default(),
        }
    }

    fn deleted(record: &ShardRecord, id: u128, end: i64) -> ShardRecord {
        record.delete(Uuid::from_u128(id), vec![until(end)]).expect("deletes")
    }

    #[tokio::test]
    async fn each_replica_applies_a_deletion_once() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let engine = engine(dir.path()).await;
        let first = deleted(&ShardRecord::stable(Epoch(4), vec![node("a")]), 1, 3);
        apply(&engine, &node("b"), &losses(dir.path()), &placement(&first)).expect("nothing to do");
        assert_eq!((sample_count(&engine), engine.deleted_through(SHARD)), (10, 0));
        for _ in 0..2 {
            apply(&engine, &node("a"), &losses(dir.path()), &placement(&first)).expect("deletes");
            assert_eq!((sample_count(&engine), engine.deleted_through(SHARD)), (6, 5));
        }
        let second = deleted(&first, 2, 5);
        apply(&engine, &node("a"), &losses(dir.path()), &placement(&second)).expect("deletes");
        assert_eq!((sample_count(&engine), engine.deleted_through(SHARD)), (4, 6));
        let settled = second.settle(&[node("a")].into()).expect("settles");
        apply(&engine, &node("a"), &losses(dir.path()), &placement(&settled)).expect("nothing to do");
        assert_eq!((sample_count(&engine), engine.deleted_through(SHARD)), (4, 6));
    }

    #[tokio::test]
    async fn stale_copy_is_dropped_if_it_missed_deletions() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let engine = engine(dir.path()).await;
        let stable = ShardRecord::stable(Epoch(4), vec![node("a")]);
        let settled = deleted(&stable, 1, 3).settle(&[node("a")].into()).expect("settles");
        let begun = settled.begin(0, &node("b")).expect("begins");
        apply(&engine, &node("b"), &losses(dir.path()), &placement(&begun)).expect("drops");
        assert_eq!((sample_count(&engine), engine.deleted_through(SHARD)), (0, 5));
    }

    #[tokio::test]
    async fn a_replica_that_missed_deletions_is_dropped_unless_it_is_the_only_one() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let engine = engine(dir.path()).await;
        let stable = ShardRecord::stable(Epoch(4), vec![node("a")]);
        let settled = deleted(&stable, 1, 3).settle(&[node("a")].into()).expect("settles");
        apply(&engine, &node("a"), &losses(dir.path()), &placement(&deleted(&settled, 2, 5)))
            .expect("deletes what it can");
        assert_eq!((sample_count(&engine), engine.deleted_through(SHARD)), (4, 7));

        let again = deleted(&settled, 2, 5).settle(&[node("a")].into()).expect("settles");
        let again = deleted(&again, 3, 7).settle(&[node("a")].into()).expect("settles");
        let replicated = ShardRecord { slots: ["a", "b", "c"].map(node).to_vec(), ..again };
        apply(&engine, &node("a"), &losses(dir.path()), &placement(&replicated)).expect("drops");
        assert_eq!((sample_count(&engine), engine.deleted_through(SHARD)), (0, 9));
        assert!(losses(dir.path()).lacks(SHARD, &(0..1)));
    }
}
