//! Operator commands that plan and commit changes of the member list. A change that would lose data or a
//! quorum is rejected unless it is forced.

use std::collections::BTreeMap;

use saturn_proto::report::{HistoryEntry, PlanReport, PlannedMoveReport};
use saturn_ring::{
    ClusterCommand, ClusterMeta, Liveness, MemberChange, MemberError, MemberStatus, NodeId, Placement,
    PlannedMove, ShardRecord,
};

use crate::handle::{Cluster, ClusterError, Force};
use crate::metadata::leader_client::LeaderClient;
use crate::runtime::clock;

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
    pub async fn change_members(
        &self,
        change: MemberChange,
        force: Force,
    ) -> Result<PlanReport, ClusterError> {
        let leader_client = &self.leader_client()?;
        let change = resolve_change(leader_client, change)?;
        let report = self.plan_of(leader_client, Some(&change)).await?;
        if !report.losses.is_empty() && force == Force::No {
            let losses = report.losses.join("; ");
            return Err(ClusterError::Unsafe(format!(
                "the change was rejected because data would be lost: {losses}; add force=true (saturnctl: \
                 --force) to apply it anyway (err-saturn-unsafe-change)"
            )));
        }
        if let MemberChange::Remove(id) = &change
            && force == Force::Yes
        {
            leader_client.change_members(MemberChange::SetStatus(id.clone(), MemberStatus::Draining)).await?;
        }
        leader_client.change_members(change).await?;
        Ok(report)
    }

    /// Returns the moves that have not begun yet, or those that a change of the member list would cause.
    ///
    /// # Errors
    ///
    /// If the change is invalid.
    pub async fn plan(&self, change: Option<MemberChange>) -> Result<PlanReport, ClusterError> {
        let leader_client = &self.leader_client()?;
        let change = change.map(|change| resolve_change(leader_client, change)).transpose()?;
        self.plan_of(leader_client, change.as_ref()).await
    }

    async fn plan_of(
        &self,
        leader_client: &LeaderClient,
        change: Option<&MemberChange>,
    ) -> Result<PlanReport, ClusterError> {
        let placement = leader_client.placement.load();
        let (planned_placement, losses) = simulate_change(leader_client, &placement, change)?;
        let moves = planned_placement.plan().map_err(|e| ClusterError::Invalid(e.to_string()))?;
        let owned = placement.slots_of(&leader_client.me).max(1) as u64;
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
            risks: risks_of(leader_client, &placement, &planned_placement, &moves),
            losses,
            shards_from: matches!(change, Some(MemberChange::AddShards(_)))
                .then(|| clock::rfc3339(placement.tenants.next_generation_start(self.0.node.clock.now_ms()))),
            cells: cells_of(&planned_placement),
            moves: moves.into_iter().map(move_report).collect(),
        })
    }

    /// Returns the changes of the member list, oldest first.
    ///
    /// # Errors
    ///
    /// If this node is not in the member list's Raft group.
    pub fn history(&self) -> Result<Vec<HistoryEntry>, ClusterError> {
        let Some(meta) = self.leader_client()?.groups.cluster_meta() else {
            let text = "this node does not store the membership history: send the request to another member";
            return Err(ClusterError::Unavailable(text.into()));
        };
        let entry = |change: &saturn_ring::ClusterChange| HistoryEntry {
            at: clock::rfc3339(change.at_ms),
            version: change.version,
            what: shown_description(&change.description),
        };
        Ok(meta.history.iter().map(entry).collect())
    }
}

/// Turns a node's replacement by itself into a renewal of its data directory.
fn resolve_change(leader_client: &LeaderClient, change: MemberChange) -> Result<MemberChange, ClusterError> {
    match change {
        MemberChange::Replace { old, new } if old == new => renewal(leader_client, new),
        other => Ok(other),
    }
}

/// Replaces the data directory that the cluster knows of a node with the one that gossip has reported.
fn renewal(leader_client: &LeaderClient, id: NodeId) -> Result<MemberChange, ClusterError> {
    let placement = leader_client.placement.load();
    let listed = placement.members.iter().find(|member| member.id == id);
    let Some(former) = listed.map(|member| member.generation) else {
        return Err(ClusterError::Invalid(MemberError::NoSuchMember(id).to_string()));
    };
    let view = leader_client.groups.control().view();
    let reported = view.borrow().member(&id).map(|state| state.member.generation);
    match reported.filter(|generation| *generation != former) {
        Some(generation) => Ok(MemberChange::Renew { id, former, generation }),
        None => Err(ClusterError::Unsafe(format!(
            "{id} has not registered a new data directory: start {id} with an empty --data-dir, then repeat \
             this command"
        ))),
    }
}

/// Returns the placement with the member list after a change, and the data losses that the change causes.
fn simulate_change(
    leader_client: &LeaderClient,
    placement: &Placement,
    change: Option<&MemberChange>,
) -> Result<(Placement, Vec<String>), ClusterError> {
    let mut planned_placement = placement.clone();
    let Some(change) = change else { return Ok((planned_placement, Vec::new())) };
    let invalid = |error: MemberError| ClusterError::Invalid(error.to_string());
    let mut meta = ClusterMeta {
        version: placement.version,
        replication_factor: placement.replication_factor,
        members: placement.members.clone(),
        tenants: placement.tenants.clone(),
        ..ClusterMeta::default()
    };
    let losses = match change {
        MemberChange::Renew { id, .. } => quorums_lost(leader_client, placement, id),
        MemberChange::Remove(id) => {
            let losses = losses_of(leader_client, placement, id);
            // A node that is removed by force is drained first.
            if !losses.is_empty() {
                let drain = MemberChange::SetStatus(id.clone(), MemberStatus::Draining);
                meta.apply(ClusterCommand { at_ms: 0, change: drain }).map_err(invalid)?;
            }
            losses
        }
        _ => Vec::new(),
    };
    meta.apply(ClusterCommand { at_ms: clock::unix_ms(), change: change.clone() }).map_err(invalid)?;
    (planned_placement.members, planned_placement.replication_factor) =
        (meta.members, meta.replication_factor);
    planned_placement.tenants = meta.tenants;
    planned_placement.add_first_records();
    Ok((planned_placement, losses))
}

/// The nodes of each cell.
fn cells_of(placement: &Placement) -> Vec<Vec<String>> {
    let mut cells: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for member in placement.members.iter().filter(|_| placement.replication_factor > 1) {
        member.cell.into_iter().for_each(|cell| cells.entry(cell).or_default().push(member.id.to_string()));
    }
    cells.into_values().collect()
}

fn move_report(planned: PlannedMove) -> PlannedMoveReport {
    let PlannedMove { shard, slot, from, to } = planned;
    PlannedMoveReport { shard: shard.0, slot, from: from.to_string(), to: to.to_string() }
}

/// The losses if a node that still holds slots is removed.
fn losses_of(leader_client: &LeaderClient, placement: &Placement, id: &NodeId) -> Vec<String> {
    let held = placement.shards.iter().filter(|record| record.is_writer(id)).count();
    if held == 0 {
        return Vec::new();
    }
    let mut losses = vec![format!("{id} still holds {held} shards, and these replicas would be lost")];
    losses.extend(quorums_lost(leader_client, placement, id));
    losses
}

/// Describes the quorums that are lost if a node's copies are gone.
fn quorums_lost(leader_client: &LeaderClient, placement: &Placement, id: &NodeId) -> Vec<String> {
    let view = leader_client.groups.control().view();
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
    leader_client: &LeaderClient,
    placement: &Placement,
    planned_placement: &Placement,
    moves: &[PlannedMove],
) -> Vec<String> {
    let view = leader_client.groups.control().view();
    let view = view.borrow();
    let is_down = |node: &NodeId| view.member(node).is_none_or(|state| state.liveness == Liveness::Down);
    let mut risks = Vec::new();
    if planned_placement.replication_factor == 1 && placement.replication_factor > 1 {
        risks.push(
            "with one replica, a disk failure loses samples, and queries fail while any node is down".into(),
        );
    }
    let is_degraded =
        |planned: &&PlannedMove| placement.shards[usize::from(planned.shard.0)].slots.iter().any(is_down);
    let degraded = moves.iter().filter(is_degraded).count();
    if degraded > 0 {
        risks.push(format!(
            "{degraded} moves affect shards with a replica down: these shards reject writes if another \
             replica fails before the moves finish"
        ));
    }
    let absent = moves.iter().filter(|planned| is_down(&planned.to)).count();
    if absent > 0 {
        risks.push(format!("{absent} moves are waiting for nodes that are down"));
    }
    risks
}

/// Descriptions are part of the replicated state, so they are corrected here. A drain is recorded when it begins.
fn shown_description(description: &str) -> String {
    match description.split_once(' ') {
        Some((node, "is drained")) => format!("{node} started draining"),
        Some((node, "is undrained")) => format!("{node} stopped draining"),
        _ => with_shown_names(description),
    }
}

/// Gives the settings in a stored description the names that operators use. Tenant names and selectors stay as they are.
fn with_shown_names(description: &str) -> String {
    let of_tenant = |(subject, _): &(&str, &str)| subject.starts_with("tenant ") || *subject == "all tenants";
    let Some((subject, changes)) = description.split_once(": ").filter(of_tenant) else {
        return description.to_owned();
    };

    let mut is_in_selector = false;
    let changes = changes.split(", ").map(|change| {
        let (name, rest) = change.split_at(change.find(['=', '{', ' ']).unwrap_or(0));
        let name =
            if is_in_selector { name.to_owned() } else { saturn_ring::TenantSetting::shown_name(name) };
        is_in_selector = (is_in_selector || rest.starts_with('{')) && !rest.contains('}');
        name + rest
    });
    format!("{subject}: {}", Vec::from_iter(changes).join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_renames_only_settings() {
        let stored =
            r#"tenant open_table: open_table=yes, retention_half_hours{a="open_table", open_table="b"}=9d"#;
        let shown =
            r#"tenant open_table: parquet_export=yes, retention_30m{a="open_table", open_table="b"}=9d"#;
        assert_eq!(with_shown_names(stored), shown);
    }
}
