//! Deletes series of a replicated tenant in both regions. `saturn_ring` has the rules for their order.
//!
//! The state of the replication has only the last deletions. Both regions also keep a log of them, for a copy that is
//! restored from a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::Arc;

use axum::http::StatusCode;
use saturn_api::{ApiError, Params, RegionCall, check_region_request};
use saturn_cluster::store::{ShardStore, key, put, remove};
use saturn_cluster::{ClusterError, EntryErasure, ErasableEntries, Serving};
use saturn_model::{ErasedSeries, Selection, ShardId, TenantId, WireError};
use saturn_proto::region::Empty;
use saturn_proto::region::node_request::Request;
use saturn_ring::{Replication, TimedDeletion, conceal_erased};

use crate::coverage::begin_epoch;
use crate::documents::{DocumentHashes, fetch_changes};
use crate::error::Result;
use crate::peer::{CALL_TIMEOUT, Peer};
use crate::state::{KEY_ROOT, Replicator, call_members, replication_of, update};

/// Maximum number of deletions in the log.
const LOGGED_MAX: usize = 10_000;
/// A primary accepts samples of its peer again after this time, if the node that was deleting has failed.
const RUNNING_MS_MAX: i64 = 120_000;

impl Replicator {
    /// Deletes samples of a tenant, and records the deletion for its standby.
    ///
    /// # Errors
    ///
    /// If this region is the standby, or the deletion is not complete. The caller can repeat it.
    pub async fn delete_series(
        self: &Arc<Self>,
        tenant: &TenantId,
        selections: &[Selection],
    ) -> std::result::Result<(), ApiError> {
        let serving = self.node.state.serving()?;
        if let Some(state) = &serving.coordinator.tenant(tenant).replication {
            if let Some(error) = state.standby_error(tenant) {
                return Err(ApiError::conflict(error));
            }
            if !state.has_room_for_deletion() {
                return Err(ApiError::unavailable(format!(
                    "nothing was deleted, because too many deletions wait for the standby in region {}: see `saturnctl region ls`",
                    state.peer
                )));
            }
        }

        let deletion = TimedDeletion { at_ms: self.unique_time_ms(), selections: selections.to_vec() };
        let this = Arc::clone(self);
        let tenant = tenant.clone();
        // The deletion is recorded even if the client disconnects.
        let deleting = tokio::spawn(async move { this.delete_as_primary(&serving, &tenant, deletion).await });
        Ok(deleting.await.map_err(|error| ApiError::internal(error.to_string()))??)
    }

    /// Fetches the erasures that the other region of a tenant has for it, as JSON. Returns `None` if it is of a release that
    /// cannot erase.
    ///
    /// # Errors
    ///
    /// If the tenant is not replicated, or the region does not respond.
    pub async fn erasures_of_peer(
        &self,
        serving: &Serving,
        tenant: &TenantId,
    ) -> std::result::Result<Option<String>, String> {
        let state = replication_of(serving, tenant).map_err(|error| error.to_string())?;
        let peer = self.peer(tenant, &state).map_err(|error| error.to_string())?;
        match peer.link.call(RegionCall::get("erasures", &peer.tenant, CALL_TIMEOUT)).await {
            Err(error) if error.status == Some(StatusCode::NOT_FOUND) => Ok(None),
            response => response.map(Some).map_err(|error| error.to_string()),
        }
    }

    /// Checks that a request of another region is meant for this one.
    ///
    /// # Errors
    ///
    /// If it is not, or has another version of the protocol.
    pub fn check_request(&self, params: &Params) -> std::result::Result<(), ApiError> {
        check_region_request(params, self.regions.name()?)
    }

    /// The current time, but later than that of this node's last deletion.
    fn unique_time_ms(&self) -> i64 {
        let mut last_ms = self.last_deletion_ms.lock();
        *last_ms = self.node.clock.now_ms().max(*last_ms + 1);
        *last_ms
    }

    async fn delete_as_primary(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        deletion: TimedDeletion,
    ) -> std::result::Result<(), ClusterError> {
        let deadline_ms = self.unique_time_ms() + RUNNING_MS_MAX;
        if let Ok(state) = replication_of(serving, tenant) {
            refuse_samples(serving, tenant, &state, deadline_ms).await?;
        }

        let deleted = if deletion.selections.is_empty() {
            Ok(())
        } else {
            serving.cluster.delete_series(&deletion.selections).await
        };
        // After a partial deletion, the senders restore in the standby what is left here.
        let has_begun = !matches!(deleted, Err(ClusterError::Invalid(_)));
        let record = |state: Option<&Replication>| {
            let Some(state) = state else { return Ok(None) };
            if let Some(error) = state.standby_error(tenant) {
                return Err(ClusterError::Unsafe(error));
            }

            let is_recorded = state.kept_deletions().contains(&deletion);
            let mut next =
                if has_begun && !is_recorded { state.with_deletion(deletion.clone()) } else { state.clone() };
            next.order.running_deletions.retain(|running_ms| *running_ms != deadline_ms);
            Ok(Some(next))
        };
        if replication_of(serving, tenant).is_ok() {
            serving.cluster.update_replication(tenant, record).await?;
        }
        deleted
    }

    /// In a primary, applies the deletions that only the standby has.
    pub(crate) async fn repeat_deletions(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        own: &Replication,
        standby: &Replication,
    ) -> Result<()> {
        for deletion in own.deletions_to_repeat(standby) {
            // It is recorded even if it fails, and would then not be repeated.
            delete_locally(serving, &deletion.selections).await?;
            self.delete_as_primary(serving, tenant, deletion).await?;
        }
        Ok(())
    }
}

/// Keeps the peer from returning samples between a deletion and its record.
async fn refuse_samples(
    serving: &Serving,
    tenant: &TenantId,
    own: &Replication,
    deadline_ms: i64,
) -> std::result::Result<(), ClusterError> {
    let mark = |state: &Replication| {
        let mut next = state.clone();
        let running = &mut next.order.running_deletions;
        running.retain(|running_ms| *running_ms != deadline_ms && *running_ms > deadline_ms - RUNNING_MS_MAX);
        running.push(deadline_ms);
        next
    };
    serving.cluster.update_replication(tenant, |state| Ok(state.map(mark))).await?;

    // A node that does not respond cannot hold up the deletion.
    let _ = call_members::<Empty>(serving, Some(tenant), Request::Drain(own.deletions)).await;
    Ok(())
}

/// Deletes any number of selections in this region only.
pub(crate) async fn delete_locally(serving: &Serving, mut selections: &[Selection]) -> Result<()> {
    let mut count = selections.len();
    while !selections.is_empty() {
        let (some, rest) = selections.split_at(count.min(selections.len()));
        match serving.cluster.delete_series(some).await {
            Ok(()) => selections = rest,
            Err(ClusterError::Invalid(_)) if some.len() > 1 => count = some.len() / 2,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// In a standby, applies the deletions that it has learned of. Returns the new state.
pub(crate) async fn apply_deletions(
    serving: &Serving,
    store: &ShardStore,
    peer: &Peer,
    state: Replication,
) -> Result<Replication> {
    let tenant = &peer.own_tenant;
    add_to_log(store, tenant, state.kept_deletions()).await?;
    if state.is_primary() || state.deletions_done == state.deletions {
        return Ok(state);
    }

    for drained in call_members::<Empty>(serving, Some(tenant), Request::Drain(state.deletions)).await? {
        drained?;
    }
    let pending = state.deletions_after(state.deletions_done);
    if pending.is_none() {
        copy_log(store, peer).await?;
        delete_locally(serving, &logged_selections(store, tenant, ..)?).await?;
        begin_epoch(serving, tenant, &state).await?;
    }
    for deletion in pending.unwrap_or_default() {
        delete_locally(serving, &state.selections_to_apply(deletion)).await?;
    }

    let done = |now: &Replication| {
        if now.term == state.term { now.with_deletions_done(state.deletions) } else { now.clone() }
    };
    update(serving, tenant, &state, done).await
}

impl ErasableEntries for Replicator {
    fn erase(&self, key: &str, value: &[u8], series: &ErasedSeries) -> Option<EntryErasure> {
        let mut deletion: TimedDeletion =
            key.starts_with(&log_prefix(&series.tenant)).then(|| serde_json::from_slice(value).ok())??;
        let has_changed = conceal_erased(&mut deletion.selections, &series.selections());
        has_changed.then(|| EntryErasure::Replace(put(key.to_owned(), &deletion).value))
    }

    /// The log is not held in memory.
    fn reload(&self, _: ShardId, _: &[String]) {}
}

fn log_prefix(tenant: &TenantId) -> String {
    key([KEY_ROOT, tenant.as_str(), "deletions", ""])
}

pub(crate) async fn add_to_log(
    store: &ShardStore,
    tenant: &TenantId,
    deletions: Vec<TimedDeletion>,
) -> Result<()> {
    let prefix = log_prefix(tenant);
    let mut entries = Vec::new();
    for deletion in deletions.into_iter().filter(|deletion| deletion.at_ms > 0) {
        let key = format!("{prefix}{:020}", deletion.at_ms);
        if store.scan(&key)?.is_empty() {
            entries.push(put(key, &deletion));
        }
    }
    if entries.is_empty() {
        return Ok(());
    }

    let logged = store.scan(&prefix)?;
    let surplus = (logged.len() + entries.len()).saturating_sub(LOGGED_MAX);
    entries.extend(logged.into_iter().take(surplus).map(|(key, _)| remove(key)));
    Ok(store.commit(entries).await?)
}

/// The log as documents for the peer.
pub(crate) fn export_log(store: &ShardStore, tenant: &TenantId) -> Result<BTreeMap<String, String>> {
    let prefix = log_prefix(tenant);
    let document = |(key, value): (String, Vec<u8>)| {
        (key[prefix.len()..].to_owned(), String::from_utf8_lossy(&value).into_owned())
    };
    Ok(store.scan(&prefix)?.into_iter().map(document).collect())
}

/// Adds the peer's log to that of this region.
pub(crate) async fn copy_log(store: &ShardStore, peer: &Peer) -> Result<()> {
    add_to_log(store, &peer.own_tenant, fetch_log(peer).await?).await
}

/// The deletions in this region's log that a primary with the state `theirs` lacks, or may announce again.
pub(crate) async fn unshared_in_log(
    store: &ShardStore,
    peer: &Peer,
    theirs: &Replication,
) -> Result<Vec<TimedDeletion>> {
    let shared = BTreeSet::from_iter(fetch_log(peer).await?.into_iter().map(|deletion| deletion.at_ms));
    let forgotten_ms = shared.first().copied().filter(|_| shared.len() >= LOGGED_MAX).unwrap_or(0);

    let mut own: Vec<TimedDeletion> = store.values(&log_prefix(&peer.own_tenant))?;
    own.retain(|own| {
        theirs.order.deletion_times.contains(&own.at_ms)
            || own.at_ms > forgotten_ms && !shared.contains(&own.at_ms)
    });
    Ok(own)
}

async fn fetch_log(peer: &Peer) -> Result<Vec<TimedDeletion>> {
    let mut deletions = Vec::new();
    for (_, content) in fetch_changes(peer, "deletions", DocumentHashes::new()).await? {
        let invalid =
            |error| WireError::Invalid(format!("region {} sent an invalid deletion: {error}", peer.name()));
        let mut deletion: TimedDeletion =
            serde_json::from_str(&content.unwrap_or_default()).map_err(invalid)?;
        peer.localize(&mut deletion.selections)?;
        deletions.push(deletion);
    }
    Ok(deletions)
}

/// What the logged deletions of a period have removed, as far as another copy can tell.
pub(crate) fn logged_selections(
    store: &ShardStore,
    tenant: &TenantId,
    period: impl RangeBounds<i64>,
) -> Result<Vec<Selection>> {
    let mut logged: Vec<TimedDeletion> = store.values(&log_prefix(tenant))?;
    logged.retain(|deletion| period.contains(&deletion.at_ms));
    Ok(logged.into_iter().flat_map(|deletion| deletion.for_other_writer().selections).collect())
}
