//! Forms a new cluster from the surviving nodes after the loss of a majority. `recovery.rs` has each node's part.

use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use saturn_proto::peer::RecoverRequest;
use saturn_proto::report::RecoveryReport;
use saturn_ring::{ClusterId, Liveness, NodeId, RecoveryPlan, Survivor};
use uuid::Uuid;

use crate::handle::{Cluster, ClusterError};
use crate::joining::recovery::{RecoveryStatus, RecoveryStep};
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::reseed::FORMER_CLUSTER_KEY;
use crate::runtime::clock;

/// How long a node may take for a step.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

impl Cluster {
    /// Returns the plan of a recovery. Changes nothing.
    ///
    /// # Errors
    ///
    /// If the cluster has its majority, or a live node does not respond.
    pub async fn plan_recovery(&self) -> Result<RecoveryReport, ClusterError> {
        Ok(self.prepare_recovery(&self.leader_client()?).await?.1)
    }

    /// Has all nodes that are up restart as a new cluster. `lost`: the members that the operator has declared lost.
    ///
    /// # Errors
    /// Those of [`Cluster::plan_recovery`]; if other members are lost than `lost`; or if a node cannot store the plan.
    pub async fn recover(&self, lost: &[&str]) -> Result<RecoveryReport, ClusterError> {
        let leader_client = &self.leader_client()?;
        let (recovery, report, nodes) = self.prepare_recovery(leader_client).await?;
        if lost.len() != report.lost.len() || !report.lost.iter().all(|id| lost.contains(&id.as_str())) {
            return Err(ClusterError::Unsafe(format!(
                "nothing was changed: confirm the loss of exactly these nodes with lost={}",
                report.lost.join(",")
            )));
        }
        if let Err(error) =
            self.run_recovery_step(leader_client, &nodes, RecoveryStep::Store(Box::new(recovery))).await
        {
            let discarded = self.run_recovery_step(leader_client, &nodes, RecoveryStep::Discard).await;
            let advice = discarded.map_or(
                "repeat the command, or remove recovery.json from that node's data directory",
                |_| "nothing was changed",
            );
            return Err(ClusterError::Unavailable(format!("{error}; {advice}")));
        }
        // This node is the last one, because it must reach the others.
        let others: Vec<NodeId> = nodes.into_iter().filter(|node| *node != leader_client.me).collect();
        let restarted = self.run_recovery_step(leader_client, &others, RecoveryStep::Restart).await;
        self.run_recovery_step(leader_client, std::slice::from_ref(&leader_client.me), RecoveryStep::Restart)
            .await?;
        restarted.map_err(|error| {
            ClusterError::Unavailable(format!("{error}; restart that node to finish the recovery"))
        })?;
        Ok(report)
    }

    /// The cluster from which this one was recovered, if it was.
    pub fn former_cluster(&self) -> Option<ClusterId> {
        let entries = self
            .held_shards()
            .ok()?
            .into_iter()
            .filter_map(|shard| self.read_entries(shard, FORMER_CLUSTER_KEY).ok());
        entries.flatten().find_map(|(_, value)| Uuid::from_slice(&value).ok()).map(ClusterId)
    }

    /// Returns the plan, its description, and the nodes that are up.
    async fn prepare_recovery(
        &self,
        leader_client: &LeaderClient,
    ) -> Result<(RecoveryPlan, RecoveryReport, Vec<NodeId>), ClusterError> {
        let members = self.0.view.borrow().members.clone();
        let others = members
            .iter()
            .filter(|state| state.liveness != Liveness::Down && state.member.id != leader_client.me);
        let nodes: Vec<NodeId> =
            others.map(|state| state.member.id.clone()).chain([leader_client.me.clone()]).collect();
        let states = self.run_recovery_step(leader_client, &nodes, RecoveryStep::Report).await?;
        let survivors: Vec<Survivor> = states.iter().filter_map(|state| state.survivor.clone()).collect();
        let no_survivor =
            || ClusterError::Invalid("no running node has the data directory of a cluster member".into());
        let lost_until_ms =
            leader_client.placement.load().tenants.sample_time_limit(self.0.node.clock.now_ms());
        let recovery = RecoveryPlan::plan(ClusterId(Uuid::new_v4()), &survivors, lost_until_ms)
            .ok_or_else(no_survivor)?;
        if !recovery.is_needed() {
            let text = "the cluster has a majority and needs no recovery: replace a lost node with \
                 `saturnctl ring replace`";
            return Err(ClusterError::Unsafe(text.into()));
        }
        let report = RecoveryReport {
            former_cluster: recovery.former.to_string(),
            survivors: recovery.placement.members.iter().map(|member| member.id.to_string()).collect(),
            lost: recovery.lost_nodes.iter().map(NodeId::to_string).collect(),
            replication_factor: recovery.placement.replication_factor,
            former_replication_factor: leader_client.placement.load().replication_factor,
            losses: losses(&recovery, &states),
        };
        Ok((recovery, report, nodes))
    }

    /// Runs a step on all `nodes`. Returns the first error, after all have responded.
    async fn run_recovery_step(
        &self,
        leader_client: &LeaderClient,
        nodes: &[NodeId],
        step: RecoveryStep,
    ) -> Result<Vec<RecoveryStatus>, ClusterError> {
        let step = &step;
        let on = async |node: &NodeId| {
            let state = if *node == leader_client.me {
                self.0.participant().run_step(leader_client, step)
            } else {
                call_step(leader_client, node, step).await
            };
            state.map_err(|error| {
                ClusterError::Unavailable(format!("{node} cannot take part in the recovery yet: {error:#}"))
            })
        };
        futures::future::join_all(nodes.iter().map(on)).await.into_iter().collect()
    }
}

async fn call_step(
    leader_client: &LeaderClient,
    node: &NodeId,
    step: &RecoveryStep,
) -> anyhow::Result<RecoveryStatus> {
    let mut client = leader_client.groups.control().client(node).map_err(anyhow::Error::msg)?;
    let cluster = Bytes::copy_from_slice(leader_client.placement.load().cluster.0.as_bytes());
    let call = client.recover(RecoverRequest { cluster, step: serde_json::to_vec(step)?.into() });
    let reply = tokio::time::timeout(STEP_TIMEOUT, call).await.context("no response")?;
    let reply = reply.map_err(|status| anyhow::anyhow!("{}", status.message()))?;
    Ok(serde_json::from_slice(&reply.into_inner().state)?)
}

/// The data that is or may be missing in the new cluster.
fn losses(recovery: &RecoveryPlan, states: &[RecoveryStatus]) -> Vec<String> {
    let (lost, shards) = (recovery.lost_shards.len(), recovery.placement.shard_count());
    let mut losses = Vec::new();
    if lost > 0 {
        losses.push(format!(
            "{lost} of {shards} shards have no surviving replica: their samples, rules, silences and \
             dashboards are lost, unless an archive has them"
        ));
    }
    if recovery.shards_without_quorum > lost {
        losses.push(format!(
            "{} of {shards} shards may lack recent samples, deletions and rule changes that only the lost \
             nodes acknowledged",
            recovery.shards_without_quorum - lost
        ));
    }
    if recovery.member_list_lacks_quorum {
        losses.push(
            "recent changes to tenants and API keys may be missing, so a recently revoked key may work again"
                .into(),
        );
    }
    for state in states {
        let Some(Survivor { id, .. }) = &state.survivor else { continue };
        if state.incomplete_shards > 0 {
            losses.push(format!(
                "{id} had not finished copying {} shards after it lost data",
                state.incomplete_shards
            ));
        }
        if let Some(since_ms) = state.lagging_since_ms {
            losses.push(format!(
                "{id} has not caught up with the other replicas since {}",
                clock::rfc3339(since_ms)
            ));
        }
    }
    losses
}
