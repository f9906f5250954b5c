//! Operator commands that plan and commit changes of the member list. A change that would lose data or a
//! quorum is rejected unless it is forced.

use saturn_proto::report::{HistoryEntry, PlanReport, PlannedMoveReport};
use saturn_ring::{
    ClusterCommand, ClusterMeta, Liveness, MemberChange, MemberError, MemberStatus, NodeId, Placement,
    PlannedMove, ShardRecord,
};

use crate::clock;
use crate::core::{Cluster, Force, Refusal};
use crate::membership::levels::LEVEL_OF_REPLICATION;
use crate::metadata::authority::Authority;

impl Cluster {
    /// Returns whether an `Authorization` header proves that the client knows a secret of the cluster.
    pub fn is_operator(&self, header: &[u8]) -> bool {
        self.0.token.is_operator(header)
    }

    /// Returns the keys that sign browser cookies. The first signs new cookies, and all are accepted.
    pub fn cookie_keys(&self) -> Vec<[u8; 32]> {
        self.0.token.cookie_keys()
    }

    /// Commits a change of the member list; returns the resulting plan. If a node replaces itself, it gets the
    /// new data directory that gossip has reported.
    ///
    /// # Errors
    /// If the change would do harm and is not forced, or if it is invalid.
    pub async fn change_members(&self, change: MemberChange, force: Force) -> Result<PlanReport, Refusal> {
        let authority = &self.authority()?;
        let change = resolved(authority, change)?;
        let changes_replication = matches!(change, MemberChange::Replicate(_));
        if changes_replication && self.0.neighbours.spoken().level() < LEVEL_OF_REPLICATION {
            let text = "the replication factor cannot change until all members run this version of saturn";
            return Err(Refusal::Unavailable(text.into()));
        }
        let report = self.plan_of(authority, Some(&change)).await?;
        if !report.losses.is_empty() && force == Force::No {
            let losses = report.losses.join("; ");
            return Err(Refusal::Harmful(format!(
                "refused, because data would be lost: {losses}; add force=true (saturnctl: --force) to do it anyway"
            )));
        }
        if let MemberChange::Forget(id) = &change
            && force == Force::Yes
        {
            authority.change_members(MemberChange::Stand(id.clone(), MemberStatus::Draining)).await?;
        }
        authority.change_members(change).await?;
        Ok(report)
    }

    /// Returns the moves that have not begun yet, or those that a change of the member list would cause.
    ///
    /// # Errors
    ///
    /// If the change is invalid.
    pub async fn plan(&self, change: Option<MemberChange>) -> Result<PlanReport, Refusal> {
        let authority = &self.authority()?;
        let change = change.map(|change| resolved(authority, change)).transpose()?;
        self.plan_of(authority, change.as_ref()).await
    }

    async fn plan_of(
        &self,
        authority: &Authority,
        change: Option<&MemberChange>,
    ) -> Result<PlanReport, Refusal> {
        let placement = authority.placement.load();
        let (then, losses) = after(authority, &placement, change)?;
        let moves = then.plan().map_err(|e| Refusal::Invalid(e.to_string()))?;
        let owned = placement.slots_of(&authority.me).max(1) as u64;
        let engine = self.0.node.engine.clone();
        let disk_bytes = tokio::task::spawn_blocking(move || engine.stats().disk_bytes).await;
        let bytes = disk_bytes.unwrap_or_default() / owned * moves.len() as u64;
        let mut targets: Vec<&NodeId> = moves.iter().map(|planned| &planned.to).collect();
        targets.sort();
        targets.dedup();
        let rate = self.0.options.moves_rate.get();
        let rate = rate.map(|rate| rate.get() as f64 * targets.len().max(1) as f64);
        Ok(PlanReport {
            bytes,
            seconds: rate.map(|rate| bytes as f64 / rate),
            risks: risks_of(authority, &placement, &then, &moves),
            losses,
            moves: moves.into_iter().map(move_report).collect(),
        })
    }

    /// Returns the changes of the member list, oldest first.
    ///
    /// # Errors
    ///
    /// If this node is not in the member list's Raft group.
    pub fn history(&self) -> Result<Vec<HistoryEntry>, Refusal> {
        let Some(meta) = self.authority()?.groups.cluster_meta() else {
            let text = "this node does not store the history of the member list: ask another member";
            return Err(Refusal::Unavailable(text.into()));
        };
        let entry = |change: &saturn_ring::ClusterChange| HistoryEntry {
            at: clock::rfc3339(change.at_ms),
            version: change.version,
            what: change.what.clone(),
        };
        Ok(meta.history.iter().map(entry).collect())
    }
}

/// Turns a node's replacement by itself into a renewal of its data directory.
fn resolved(authority: &Authority, change: MemberChange) -> Result<MemberChange, Refusal> {
    match change {
        MemberChange::Replace { old, new } if old == new => renewal(authority, new),
        other => Ok(other),
    }
}

/// Replaces the data directory that the cluster knows of a node with the one that gossip has reported.
fn renewal(authority: &Authority, id: NodeId) -> Result<MemberChange, Refusal> {
    let placement = authority.placement.load();
    let listed = placement.members.iter().find(|member| member.id == id);
    let Some(former) = listed.map(|member| member.generation) else {
        return Err(Refusal::Invalid(MemberError::NoSuchMember(id).to_string()));
    };
    let view = authority.groups.control().view();
    let heard = view.borrow().member(&id).map(|state| state.member.generation);
    match heard.filter(|generation| *generation != former) {
        Some(generation) => Ok(MemberChange::Renew { id, former, generation }),
        None => Err(Refusal::Harmful(format!(
            "no other data directory of {id} is known: start {id} with an empty --data-dir, then repeat this \
             command"
        ))),
    }
}

/// Returns the placement with the member list after a change, and the data losses that the change causes.
fn after(
    authority: &Authority,
    placement: &Placement,
    change: Option<&MemberChange>,
) -> Result<(Placement, Vec<String>), Refusal> {
    let mut then = placement.clone();
    let Some(change) = change else { return Ok((then, Vec::new())) };
    let invalid = |error: MemberError| Refusal::Invalid(error.to_string());
    let mut meta = ClusterMeta {
        version: placement.version,
        replication_factor: placement.replication_factor,
        members: placement.members.clone(),
        ..ClusterMeta::default()
    };
    let losses = match change {
        MemberChange::Renew { id, .. } => quorums_lost(authority, placement, id),
        MemberChange::Forget(id) => {
            let losses = losses_of(authority, placement, id);
            // A node that is removed by force is drained first.
            if !losses.is_empty() {
                let drain = MemberChange::Stand(id.clone(), MemberStatus::Draining);
                meta.apply(ClusterCommand { at_ms: 0, change: drain }).map_err(invalid)?;
            }
            losses
        }
        _ => Vec::new(),
    };
    meta.apply(ClusterCommand { at_ms: clock::unix_ms(), change: change.clone() }).map_err(invalid)?;
    (then.members, then.replication_factor) = (meta.members, meta.replication_factor);
    Ok((then, losses))
}

fn move_report(planned: PlannedMove) -> PlannedMoveReport {
    let PlannedMove { shard, slot, from, to } = planned;
    PlannedMoveReport { shard: shard.0, slot, from: from.to_string(), to: to.to_string() }
}

/// The losses if a node that still holds slots is removed.
fn losses_of(authority: &Authority, placement: &Placement, id: &NodeId) -> Vec<String> {
    let held = placement.shards.iter().filter(|record| record.is_writer(id)).count();
    if held == 0 {
        return Vec::new();
    }
    let mut losses = vec![format!("{id} still holds {held} shards, and these replicas would be lost")];
    losses.extend(quorums_lost(authority, placement, id));
    losses
}

/// Describes the quorums that are lost if a node's copies are gone.
fn quorums_lost(authority: &Authority, placement: &Placement, id: &NodeId) -> Vec<String> {
    let view = authority.groups.control().view();
    let view = view.borrow();
    let is_lost = |record: &&ShardRecord| {
        record.slots.iter().filter(|node| *node != id && view.is_alive(node)).count() < record.quorum()
    };
    let held = placement.shards.iter().filter(|record| record.is_writer(id));
    match held.filter(is_lost).count() {
        0 => Vec::new(),
        shards => vec![format!(
            "{shards} shards would have no quorum, and the data that only {id} has would be lost"
        )],
    }
}

/// The risks while the moves are in progress.
fn risks_of(
    authority: &Authority,
    placement: &Placement,
    then: &Placement,
    moves: &[PlannedMove],
) -> Vec<String> {
    let view = authority.groups.control().view();
    let view = view.borrow();
    let is_down = |node: &NodeId| view.member(node).is_none_or(|state| state.liveness == Liveness::Down);
    let mut risks = Vec::new();
    if then.replication_factor == 1 && placement.replication_factor > 1 {
        risks.push(
            "with one replica, a lost disk loses its samples, and a node that is down makes queries fail"
                .into(),
        );
    }
    let is_thin =
        |planned: &&PlannedMove| placement.shards[usize::from(planned.shard.0)].slots.iter().any(is_down);
    let thin = moves.iter().filter(is_thin).count();
    if thin > 0 {
        risks.push(format!(
            "{thin} moves are of shards with a replica down: these shards take no writes if another \
             replica fails before the moves finish"
        ));
    }
    let absent = moves.iter().filter(|planned| is_down(&planned.to)).count();
    if absent > 0 {
        risks.push(format!("{absent} moves wait for nodes that are down"));
    }
    risks
}
