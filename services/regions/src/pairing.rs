//! Keeps the two regions of a replicated tenant in step. In each of them, the leader of the tenant's shard reads the
//! state of the peer and follows it. `Replication::after_seeing` has the rules for roles and terms.

use saturn_api::{RegionCall, RegionLink, encode_message};
use saturn_cluster::store::{ShardStore, put};
use saturn_cluster::{ClusterError, Serving, replication_from_message, replication_message};
use saturn_model::{MemoryPool, SampleBudget, Selection, TenantId, WireError};
use saturn_proto::region::node_request::Request;
use saturn_proto::region::{Empty, Refresh, State};
use saturn_replication::{Completeness, ListBounds};
use saturn_ring::{Replication, ReplicationRole};

use crate::error::{ReplicationError, Result};
use crate::report::Received;
use crate::state::{CALL_TIMEOUT, Replicator, call_members, open_store, random_id, replication_of};

/// A write that was admitted before a primary stepped down is stored within this time.
const WRITES_END_MS: i64 = 2000;
/// Identifies the refusal of a home region that has stopped the replication.
const STOPPED: &str = "err-saturn-region-stopped";

/// The state of a tenant's peer.
pub(crate) struct PeerState {
    pub(crate) replication: Option<Replication>,
    sent_ms: i64,
    received_ms: i64,
    pub(crate) problem: String,
    /// See [`saturn_cluster::Cluster::region_mark`].
    cluster: u64,
}

impl PeerState {
    /// The value of [`Replication::peer_cluster`].
    fn peer_cluster(&self, serving: &Serving) -> u64 {
        if serving.cluster.region_mark() == 0 { 0 } else { self.cluster }
    }
}

/// Fetches the state of a tenant in another region.
pub(crate) async fn fetch_state(link: &RegionLink, tenant: &TenantId) -> Result<PeerState> {
    let State { replication, sent_ms, received_ms, problem, cluster } =
        link.call(RegionCall::get("state", tenant, CALL_TIMEOUT)).await?;
    let replication = replication.map(replication_from_message).transpose()?;
    let mut deleted = replication.iter().flat_map(|state| state.recent_deletions.iter().flatten());
    if deleted.any(|selection| selection.tenant != *tenant) {
        return Err(
            WireError::Invalid(format!("region {} sent a deletion of another tenant", link.name())).into()
        );
    }
    Ok(PeerState { replication, sent_ms, received_ms, problem, cluster })
}

/// Updates the state of a tenant, unless its replication was stopped or replaced since `before`.
pub(crate) async fn update(
    serving: &Serving,
    (tenant, before): (&TenantId, &Replication),
    change: impl Fn(&Replication) -> Replication,
) -> Result<Replication> {
    let updated = serving.cluster.update_replication(tenant, |state| match state {
        Some(state) if state.id == before.id => Ok(Some(change(state))),
        _ => Err(ClusterError::Unsafe(format!("the replication of tenant {tenant} was stopped"))),
    });
    Ok(updated.await?.expect("the update keeps the state"))
}

impl Replicator {
    /// This region's state of a tenant whose shard this node leads.
    pub(crate) async fn state(&self, serving: &Serving, tenant: &TenantId) -> Result<State> {
        let Ok(before) = replication_of(serving, tenant) else { return Ok(State::default()) };
        let (sent_ms, problem) =
            if before.is_primary() { self.sent(serving, tenant, &before).await? } else { (0, None) };
        // Read afterwards, the state includes all deletions up to `sent_ms`.
        let state = replication_of(serving, tenant)?;
        Ok(State {
            sent_ms: if state.peer_id == before.peer_id { sent_ms } else { 0 },
            received_ms: Received::read(serving, tenant, &state),
            replication: Some(replication_message(&state)),
            problem: problem.unwrap_or_else(|| self.pair(tenant).problem.lock().clone()),
            cluster: serving.cluster.region_mark(),
        })
    }

    /// Asks the peer to read this region's state now.
    pub(crate) async fn refresh_peer(&self, link: &RegionLink, tenant: &TenantId) -> Result<()> {
        let body = encode_message(&Refresh { from: self.name()?.to_owned() });
        let Empty {} = link.call(RegionCall::post("refresh", tenant, body, CALL_TIMEOUT)).await?;
        Ok(())
    }

    /// Reads the state of the region `from` now. If the tenant is not replicated here, this region becomes its standby.
    pub(crate) async fn refresh(&self, serving: &Serving, tenant: &TenantId, from: &str) -> Result<()> {
        if replication_of(serving, tenant).is_err() {
            return self.become_standby(serving, tenant, from).await;
        }
        self.follow_peer(serving, tenant).await
    }

    async fn become_standby(&self, serving: &Serving, tenant: &TenantId, from: &str) -> Result<()> {
        let name = self.name()?;
        // The primary takes this as a refusal, because this region has changed nothing.
        let fetching = async { fetch_state(&*self.regions.link(from)?, tenant).await };
        let fetched = fetching.await.map_err(|error| ReplicationError::Conflict(error.to_string()))?;
        let peer_cluster = fetched.peer_cluster(serving);
        let primary = fetched.replication.filter(|primary| primary.is_primary() && primary.peer == name);
        let primary = primary.ok_or_else(|| {
            ReplicationError::Conflict(format!(
                "region {from} does not replicate tenant {tenant} to region {name}"
            ))
        })?;

        // A rebuilt home region may have received samples from clients again. It returns them to the primary.
        let is_home = primary.home == name;
        let is_same_cluster =
            primary.peer_cluster != 0 && primary.peer_cluster == serving.cluster.region_mark();
        let is_rebuilt_home = is_home && !is_same_cluster;
        if !is_rebuilt_home && self.has_data(serving, tenant).await? {
            return Err(ReplicationError::Conflict(if is_home {
                format!("the replication of the tenant was stopped here ({STOPPED})")
            } else {
                format!(
                    "tenant {tenant} has its own data here, which a copy would mix with: delete the tenant in region {name} first"
                )
            }));
        }

        let standby = Replication::standby_of(&primary, from, random_id(), self.node.clock.now_ms());
        let standby = Replication { is_returning: is_home, peer_cluster, ..standby };
        serving
            .cluster
            .update_replication(tenant, |state| Ok(Some(state.unwrap_or(&standby).clone())))
            .await?;
        tracing::info!(%tenant, primary = from, "this region is now the standby of a tenant");
        Ok(())
    }

    async fn has_data(&self, serving: &Serving, tenant: &TenantId) -> Result<bool> {
        let budget = SampleBudget::new(usize::MAX, usize::MAX, &MemoryPool::unlimited()).into();
        let everything = Selection::whole_tenant(tenant.clone());
        let series = serving.coordinator.series(&everything, ListBounds { limit: 1, budget: &budget }).await;
        let series = series.ok().filter(|series| matches!(series.completeness, Completeness::Complete));
        let series =
            series.ok_or_else(|| ReplicationError::Unavailable("some shards have no quorum".into()))?;
        let store = open_store(serving, serving.tenant_shard(tenant)).await?;
        Ok(!series.value.items.is_empty() || !self.node.export_documents(&store, tenant).await?.is_empty())
    }

    /// Reads the state of a tenant's peer, follows it, and records any problem.
    pub(crate) async fn follow_peer(&self, serving: &Serving, tenant: &TenantId) -> Result<()> {
        let pair = self.pair(tenant);
        let _following = pair.following.lock().await;
        let outcome = self.follow(serving, tenant).await;
        let problem = outcome.as_ref().map_or_else(ToString::to_string, Clone::clone);
        if std::mem::replace(&mut *pair.problem.lock(), problem.clone()).is_empty() && !problem.is_empty() {
            tracing::info!(%tenant, problem, "the replication of a tenant is held up; retrying");
        }
        outcome.map(drop)
    }

    /// Returns the problem of the senders, if there is one.
    async fn follow(&self, serving: &Serving, tenant: &TenantId) -> Result<String> {
        let store = open_store(serving, serving.tenant_shard(tenant)).await?;
        let own = self.end_overdue_handover(serving, tenant).await?;
        let own = apply_deletions(serving, tenant, own).await?;

        let link = self.regions.link(&own.peer)?;
        let began_ms = self.node.clock.now_ms();
        let fetched = fetch_state(&link, tenant).await?;
        let of_peer =
            (!fetched.problem.is_empty()).then(|| format!("region {}: {}", own.peer, fetched.problem));
        *self.pair(tenant).peer_problem.lock() = of_peer.unwrap_or_default();
        let Some(peer) = &fetched.replication else {
            return self.follow_unpaired(serving, tenant, &own, &link).await.map(|()| String::new());
        };

        let state = self.adopt(serving, (tenant, &own), peer, fetched.peer_cluster(serving)).await?;
        // The peer's times are about these two copies only once it has seen this one.
        let is_in_step = (peer.term, peer.peer_id) == (state.term, state.id);
        if state.is_primary() {
            if is_in_step && !peer.is_primary() {
                record_received(serving, &store, (tenant, &state), fetched.received_ms).await?;
            }
            return Ok(self.sent(serving, tenant, &state).await?.1.unwrap_or_default());
        }

        let completes = state.may_complete_handover(peer, self.node.clock.now_ms());
        if peer.term == state.term && peer.is_primary() || completes {
            self.copy_documents(&store, tenant, &link).await?;
        }
        if is_in_step && peer.is_primary() && !state.is_returning {
            record_received(serving, &store, (tenant, &state), fetched.sent_ms.min(began_ms)).await?;
        }

        if completes {
            let received_ms = Received::read(serving, tenant, &state);
            let complete = |state: &Replication, now_ms| {
                state
                    .may_complete_handover(peer, now_ms)
                    .then(|| state.with_completed_handover(now_ms, received_ms))
            };
            self.promote(serving, (tenant, &state), complete).await?;
        } else if state.is_returning && (peer.is_primary() || peer.role == ReplicationRole::Promoting) {
            return self.end_return(serving, tenant, &state).await;
        }
        Ok(String::new())
    }

    /// Rolls back a handover whose deadline has passed. Returns the current state.
    pub(crate) async fn end_overdue_handover(
        &self,
        serving: &Serving,
        tenant: &TenantId,
    ) -> Result<Replication> {
        let own = replication_of(serving, tenant)?;
        let now_ms = self.node.clock.now_ms();
        if !own.is_handover_overdue(now_ms) {
            return Ok(own);
        }

        tracing::info!(%tenant, "the handover of a tenant has timed out, and is rolled back");
        let end = |state: &Replication| {
            if state.is_handover_overdue(now_ms) { state.without_handover() } else { state.clone() }
        };
        update(serving, (tenant, &own), end).await
    }

    /// Follows a peer that does not replicate the tenant.
    async fn follow_unpaired(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        own: &Replication,
        link: &RegionLink,
    ) -> Result<()> {
        if !own.is_primary() {
            return Err(ReplicationError::Conflict(format!(
                "region {} no longer replicates the tenant: promote this copy with `saturnctl region failover`, or delete the tenant",
                own.peer
            )));
        }

        let outcome = self.refresh_peer(link, tenant).await;
        if !outcome.as_ref().is_err_and(|error| error.to_string().contains(STOPPED)) {
            return outcome;
        }
        serving
            .cluster
            .update_replication(tenant, |state| Ok(state.filter(|state| state.id != own.id).cloned()))
            .await?;
        tracing::info!(%tenant, home = own.peer, "the home region has stopped the replication, so this copy is now independent");
        Ok(())
    }

    /// Takes the role and the deletions that follow from the state of the peer. Returns the new state.
    async fn adopt(
        &self,
        serving: &Serving,
        (tenant, own): (&TenantId, &Replication),
        peer: &Replication,
        peer_cluster: u64,
    ) -> Result<Replication> {
        if peer.pair_id != own.pair_id {
            return Err(ReplicationError::Conflict(format!(
                "region {} has a copy from another replication of the tenant: delete the tenant in one region",
                own.peer
            )));
        }

        let follow = |state: &Replication| Replication {
            peer_cluster,
            ..state.after_seeing(peer, self.node.clock.now_ms())
        };
        let state = update(serving, (tenant, own), follow).await?;
        if own.is_primary() && !state.is_primary() {
            tracing::info!(%tenant, primary = state.peer, "this region has stepped down to be the standby of a tenant");
        } else if own.handover.is_yielding && state.is_primary() {
            tracing::info!(%tenant, "a handover was rolled back, and this region is the primary of a tenant again");
        }
        apply_deletions(serving, tenant, state).await
    }

    /// Notes when a former primary has sent all its samples. Returns the problem of the senders, if there is one.
    async fn end_return(&self, serving: &Serving, tenant: &TenantId, state: &Replication) -> Result<String> {
        let (returned_ms, problem) = self.sent(serving, tenant, state).await?;
        let end = |now: &Replication| {
            let is_returning = now.is_returning && returned_ms < now.since_ms + WRITES_END_MS;
            Replication { is_returning, ..now.clone() }
        };
        update(serving, (tenant, state), end).await?;
        Ok(problem.unwrap_or_default())
    }

    /// Makes this region the primary with the state that `promoted` returns, unless a promotion has happened since `before`.
    pub(crate) async fn promote(
        &self,
        serving: &Serving,
        (tenant, before): (&TenantId, &Replication),
        promoted: impl Fn(&Replication, i64) -> Option<Replication>,
    ) -> Result<()> {
        let is_ready = |state: &Replication| {
            !state.is_primary() && state.term == before.term && state.deletions_done == state.deletions
        };
        let promote = |state: &Replication| {
            let next = promoted(state, self.node.clock.now_ms()).filter(|_| is_ready(state));
            next.unwrap_or_else(|| state.clone())
        };
        if !update(serving, (tenant, before), promote).await?.is_primary() {
            return Err(ReplicationError::Unavailable(
                "this region is still applying a deletion or a change of roles: try again".into(),
            ));
        }
        tracing::info!(%tenant, "this region is now the primary of a tenant");
        Ok(())
    }
}

/// In a standby, applies the deletions that it has learned of. Returns the new state.
async fn apply_deletions(serving: &Serving, tenant: &TenantId, state: Replication) -> Result<Replication> {
    if state.is_primary() || state.deletions_done == state.deletions {
        return Ok(state);
    }
    let pending = state.deletions_after(state.deletions_done).ok_or_else(|| {
        ReplicationError::Conflict(
            "this copy has missed deletions: delete the tenant here to copy it again".into(),
        )
    })?;
    for drained in call_members::<Empty>(serving, Some(tenant), Request::Drain(state.deletions)).await? {
        drained?;
    }
    for selections in pending {
        serving.cluster.delete_series(selections).await?;
    }
    let done = |now: &Replication| {
        let deletions_done = if now.term == state.term { state.deletions } else { now.deletions_done };
        Replication { deletions_done, ..now.clone() }
    };
    update(serving, (tenant, &state), done).await
}

async fn record_received(
    serving: &Serving,
    store: &ShardStore,
    (tenant, state): (&TenantId, &Replication),
    at_ms: i64,
) -> Result<()> {
    if at_ms > Received::read(serving, tenant, state) {
        let received = Received { of: (state.id, state.peer_id), at_ms };
        store.commit(vec![put(Received::key(tenant), &received)]).await?;
    }
    Ok(())
}
