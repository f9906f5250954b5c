//! Obtains the placement under which the node serves: it loads its own from an earlier run, forms one as the
//! bootstrap node, or fetches one from a member.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use saturn_proto::peer::FounderRequest;
use saturn_replication::{PersistGuard, PlacementHandle};
use saturn_ring::{
    ClusterId, FormationDecision, FormationView, Member, NodeId, Placement, PlacementMember, WaitReason,
    check_formation_proposal, decide_formation, fill_cells,
};
use saturn_storage::Engine;
use tokio::sync::watch;
use uuid::Uuid;

use crate::joining::seeds::Seeds;
use crate::joining::{JoinContext, RestartRequired};
use crate::membership::data_dir::{DataDir, NodeRole};
use crate::membership::gossip::{GossipRequest, GossipView};
use crate::peers::placements;
use crate::peers::replica::AppendLocks;
use crate::shards::deletions;

/// How long a member may take to respond to a formation proposal.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// If a node finds itself among nodes of another cluster within this time after its start, it leaves.
const FOREIGN_CLUSTER_WITHIN: Duration = Duration::from_secs(60);

/// Returns the placement to serve under and the locks that guard appends. A changed placement is in force
/// once this node has applied the deletions of its shards; appends are blocked meanwhile.
pub(crate) async fn establish(
    context: &JoinContext,
    engine: &Engine,
) -> anyhow::Result<(Arc<PlacementHandle>, AppendLocks)> {
    let placement = match context.data.placement_file().load()? {
        Some(placement) => placement,
        None => form_or_pull(context).await?,
    };
    check_shard_count(&placement, context)?;
    let announce = GossipRequest::SetPlacement(placement.cluster, placement.version);
    context.gossip.send(announce).await.context("the gossip task stopped unexpectedly")?;
    let file = Arc::clone(&context.data.placement_writer);
    *file.lock() = context.data.placement_file();
    let (engine, me) = (engine.clone(), context.me.id.clone());
    let losses = Arc::clone(&context.data.losses);
    // A salvage may have taken the storage back to before some deletions.
    tokio::task::block_in_place(|| deletions::apply(&engine, &me, &losses, &placement))?;

    let append_locks = AppendLocks::new();
    let locks = append_locks.clone();
    let persist = move |placement: &Placement| {
        let mut guard: PersistGuard = None;
        if deletions::prepare(&engine, &me, placement)? {
            guard = Some(Box::new(locks.lock_all()));
            deletions::apply(&engine, &me, &losses, placement)?;
        }
        file.lock().save(placement)?;
        Ok(guard)
    };
    Ok((Arc::new(PlacementHandle::new(placement, persist)), append_locks))
}

/// A flag cannot change what was fixed when the cluster formed. An error is better than a silently ignored flag.
fn check_shard_count(placement: &Placement, context: &JoinContext) -> anyhow::Result<()> {
    let (wanted, formed) = (context.shards, placement.initial_shard_count());
    ensure!(
        wanted == formed,
        "--cluster.shards is {wanted}, but cluster {} was formed with {formed}: set it to {formed}, and add \
         shards with `saturnctl ring shards` (err-saturn-shard-count-mismatch)",
        placement.cluster
    );
    Ok(())
}

async fn form_or_pull(context: &JoinContext) -> anyhow::Result<Placement> {
    let mut view = context.view.clone();
    loop {
        let snapshot = view.borrow_and_update().clone();
        let seeds = context.seeds.borrow().clone();
        if let Some(placement) = step(context, &seeds, &snapshot).await? {
            return Ok(placement);
        }
        let changed = tokio::time::timeout(Duration::from_millis(500), view.changed()).await;
        if let Ok(Err(_)) = changed {
            // The gossip task closes its channels one after the other.
            context.gossip.closed().await;
            bail!("the gossip task stopped unexpectedly");
        }
    }
}

/// Runs one round of the formation rules. Returns a placement, or `None` if another round is needed.
async fn step(context: &JoinContext, seeds: &Seeds, view: &GossipView) -> anyhow::Result<Option<Placement>> {
    let snapshot = FormationView {
        now: context.started.elapsed(),
        me: &context.me,
        placement_version: 0,
        join: &seeds.addresses,
        expected: context.expected,
        replication_factor: context.replication_factor,
        members: view.members.iter().collect(),
    };
    let wait = |new: String| {
        context.waiting_for.send_if_modified(|text| {
            let changed = *text != new;
            *text = new;
            changed
        });
        Ok(None)
    };
    match decide_formation(&snapshot) {
        FormationDecision::Pull(holders) => Ok(pull(context, &holders).await),
        FormationDecision::Form(_) if !seeds.unresolved.is_empty() => {
            wait(format!("waiting for names in --cluster.join to resolve: {}", seeds.unresolved.join(", ")))
        }
        FormationDecision::Form(alive) => {
            let members = match propose_formation(context, &alive, view).await {
                Ok(members) => members,
                Err(objection) => {
                    let why = "waiting for all members to agree on the bootstrap node";
                    return wait(format!("{why}: {objection}"));
                }
            };
            let (alive, wanted) = (members.len(), snapshot.required_members());
            if alive < wanted {
                return wait(WaitReason::ForMembers { alive, wanted }.to_string());
            }
            context.is_initial_member.store(true, Ordering::Release);
            let cluster = ClusterId(Uuid::new_v4());
            let placement = Placement::form(cluster, &members, context.shards, context.replication_factor)?;
            context.data.placement_file().replace(&placement)?;
            tracing::info!(%cluster, members = members.len(), shards = context.shards, "cluster formed");
            Ok(Some(placement))
        }
        FormationDecision::Formed => Ok(None),
        FormationDecision::Wait(reason) => wait(reason.to_string()),
    }
}

/// Proposes to all other live nodes that this node forms the cluster. Returns the nodes that will store
/// samples, or the first objection. They are grouped into cells.
async fn propose_formation(
    context: &JoinContext,
    alive: &[PlacementMember],
    view: &GossipView,
) -> Result<Vec<PlacementMember>, String> {
    let request = &FounderRequest {
        founder: context.me.id.to_string(),
        members: alive.iter().map(|member| member.id.to_string()).collect(),
    };
    let calls = alive.iter().map(|member| async move {
        let id = &member.id;
        if *id == context.me.id {
            return Ok((context.role == NodeRole::Member).then_some(member));
        }
        let address = view.member(id).ok_or_else(|| format!("{id} is no longer known"))?.member.grpc_addr;
        let mut client = context.connections.control(address);
        let reply = tokio::time::timeout(PROPOSAL_TIMEOUT, client.agree_on_founder(request.clone())).await;
        let reply = reply.map_err(|_| format!("{id} is not responding at {address}"))?;
        let reply = reply.map_err(|status| format!("{id}: {}", status.message()))?.into_inner();
        if reply.objection.is_empty() {
            Ok((!reply.stores_nothing).then_some(member))
        } else {
            Err(reply.objection)
        }
    });
    let replies = futures::future::try_join_all(calls).await?;
    let mut members = Vec::from_iter(replies.into_iter().flatten().cloned());
    fill_cells(&mut members, context.replication_factor);
    Ok(members)
}

/// Handles another node's proposal to form the cluster. The error is this node's objection.
pub(crate) fn handle_formation_proposal(
    me: &Member,
    view: &GossipView,
    version: u64,
    request: &FounderRequest,
) -> Result<(), String> {
    let members: Result<Vec<NodeId>, _> = request.members.iter().map(|id| NodeId::new(id)).collect();
    let snapshot = FormationView {
        now: Duration::ZERO,
        me,
        placement_version: version,
        join: &[],
        expected: 0,
        replication_factor: 1,
        members: view.members.iter().collect(),
    };
    match (NodeId::new(&request.founder), members) {
        (Ok(bootstrap_node), Ok(members)) => check_formation_proposal(&snapshot, &bootstrap_node, &members),
        _ => Err("the request has an invalid node name".to_owned()),
    }
}

/// Fetches the placement from the first of `holders` that responds.
async fn pull(context: &JoinContext, holders: &[Member]) -> Option<Placement> {
    for holder in holders {
        let placement = match placements::fetch(context.connections.reader(holder.grpc_addr), None).await {
            Ok(Some(placement)) => placement,
            Ok(None) => continue,
            Err(error) => {
                tracing::info!(from = %holder.id, %error, "cannot fetch the placement from a member");
                continue;
            }
        };
        match context.data.placement_file().replace(&placement) {
            Ok(()) => {
                tracing::info!(cluster = %placement.cluster, from = %holder.id, "joined the cluster");
                return Some(placement);
            }
            Err(e) => {
                tracing::warn!(
                    from = %holder.id, error = format!("{e:#}"),
                    "cannot store the placement received from a member"
                )
            }
        }
    }
    None
}

/// Returns an error if the members in the join list belong to another cluster. If this node's cluster was
/// never confirmed, because its bootstrap node stopped too early, the node discards that cluster and joins
/// the others.
pub(crate) async fn watch_for_foreign_cluster(
    placement: Arc<PlacementHandle>,
    (me, data): (Member, DataDir),
    started: Instant,
    mut view: watch::Receiver<GossipView>,
) -> anyhow::Result<()> {
    while started.elapsed() < FOREIGN_CLUSTER_WITHIN {
        let placement = placement.load();
        {
            let view = view.borrow_and_update();
            let others = placement.members.iter().filter(|member| member.id != me.id);
            let has_live_member = others.clone().any(|member| view.is_alive(&member.id));
            if has_live_member {
                return Ok(());
            }
            if let Some(foreign) = &view.foreign {
                if !data.was_member() {
                    tracing::warn!(
                        mine = %placement.cluster, theirs = %foreign.cluster,
                        "no other member joined the cluster that this node formed; joining their cluster \
                         instead"
                    );
                    data.remove_placement()?;
                    return Err(RestartRequired.into());
                }
                bail!(
                    "the data directory belongs to cluster {}, but the node at {} belongs to cluster {}: \
                     check --cluster.join and --data-dir; to join that cluster, start this node with an \
                     empty --data-dir (err-saturn-wrong-cluster)",
                    placement.cluster,
                    foreign.address,
                    foreign.cluster
                );
            }
        }
        if let Ok(Err(_)) = tokio::time::timeout(Duration::from_secs(1), view.changed()).await {
            return Ok(());
        }
    }
    Ok(())
}
