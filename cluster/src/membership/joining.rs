//! How this node comes to belong to a cluster.
//!
//! [`establish`] returns the placement under which the node serves: its own from an earlier run, the one that it
//! forms as the founder, or the one that it fetches from a member. If the data directory does not fit the
//! cluster, the node stops with an error that says why.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use saturn_proto::peer::confirm_reply::Verdict;
use saturn_proto::peer::{ConfirmReply, ConfirmRequest, FounderRequest, PullPlacementRequest};
use saturn_replication::{Held, PlacementHandle};
use saturn_ring::{
    ClusterId, DurablePosition, FormationDecision, FormationView, Generation, Liveness, Member, MemberChange,
    MemberError, MemberState, NodeId, Placement, PlacementMember, ShardRecord, WaitReason, agrees, decide,
};
use saturn_storage::Engine;
use tokio::sync::{mpsc, watch};
use uuid::Uuid;

use crate::membership::durability::{LostShards, Positions, position_from};
use crate::membership::gossip::{GossipRequest, View};
use crate::membership::identity::{DataDir, Role};
use crate::metadata::authority::Authority;
use crate::metadata::raft::format::LEVEL;
use crate::metadata::raft::{GroupId, ProposeError, Voter};
use crate::peers::clients::Connections;
use crate::peers::replica::Admission;
use crate::peers::wire;
use crate::shards::deletions;

/// How often names of the join list are looked up while members are missing.
const RESOLVE_SOON: Duration = Duration::from_secs(5);
/// How often else: their addresses may change.
const RESOLVE_EVERY: Duration = Duration::from_secs(60);
/// How long a look-up may take.
const RESOLVE_WITHIN: Duration = Duration::from_secs(5);
/// How long a member may take to say whether it agrees.
const AGREE_WITHIN: Duration = Duration::from_secs(2);
/// Time between two questions for the remembered position of this node's log.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// How long the other replicas must know only this process under its name before it takes the place of a lost data directory.
/// A process that has the name already defends it within that time.
const VOUCHED_FOR: Duration = Duration::from_secs(10);
/// Time between two attempts to be confirmed.
const CONFIRM_EVERY: Duration = Duration::from_millis(300);
/// How long a member may take to hand over its placement.
const PULL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node waits for the remembered position from members that gossip does not report as down.
const REMEMBER_WITHIN: Duration = Duration::from_secs(2);
/// How long if gossip has heard of nobody yet.
const ANYBODY_WITHIN: Duration = Duration::from_secs(10);
/// How long a node waits before it changes its generation after a loss. If its data directory is a copy and the
/// original still runs, gossip reports that within this time, and this node ends.
const BEFORE_RENEWAL: Duration = Duration::from_secs(10);
/// If a node finds itself among nodes of another cluster within this time after its start, it leaves.
const STRANGERS_WITHIN: Duration = Duration::from_secs(60);

/// What joining needs to know.
pub(crate) struct Joining {
    pub(crate) role: Role,
    pub(crate) me: Member,
    pub(crate) data: DataDir,
    /// Where the join list leads to.
    pub(crate) seeds: watch::Receiver<Seeds>,
    /// How many members a new cluster must have; 0: unknown.
    pub(crate) expected: usize,
    /// Whether this node helps to form the cluster.
    pub(crate) is_founder: Arc<AtomicBool>,
    pub(crate) replication_factor: u8,
    pub(crate) shards: u16,
    /// Share of data that this node should hold, relative to the others of its zone.
    pub(crate) weight: u32,
    pub(crate) started: Instant,
    pub(crate) view: watch::Receiver<View>,
    pub(crate) gossip: mpsc::Sender<GossipRequest>,
    pub(crate) connections: Arc<Connections>,
    /// Told why the node is not ready yet.
    pub(crate) waiting_for: watch::Sender<String>,
    pub(crate) positions: Arc<Positions>,
}

/// Where the join list leads to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seeds {
    /// All addresses of all entries.
    pub(crate) addresses: Vec<SocketAddr>,
    /// Entries that never led anywhere.
    pub(crate) unresolved: Vec<String>,
}

/// Resolves the names of the join list again and again: their addresses change, and a name may have many members'
/// addresses.
pub(crate) struct Names {
    join: Vec<String>,
    me: Member,
    /// What each entry last led to.
    found: Vec<Vec<SocketAddr>>,
}

impl Names {
    pub(crate) fn new(join: Vec<String>, me: Member) -> Self {
        Self { found: vec![Vec::new(); join.len()], join, me }
    }

    /// Resolves all entries in parallel. An entry that cannot be resolved keeps its previous addresses.
    pub(crate) async fn look_up(&mut self) -> Seeds {
        let look_up = |entry| tokio::time::timeout(RESOLVE_WITHIN, tokio::net::lookup_host(entry));
        let answers = futures::future::join_all(self.join.iter().map(look_up)).await;
        let is_ipv6 = self.me.gossip_addr.is_ipv6();
        for ((entry, found), answer) in self.join.iter().zip(&mut self.found).zip(answers) {
            let error = match answer {
                Ok(Ok(addresses)) => {
                    // A host may have addresses of the other family, too, on which nobody listens.
                    let (alike, others): (Vec<_>, Vec<_>) =
                        addresses.partition(|address| address.is_ipv6() == is_ipv6);
                    *found = if alike.is_empty() { others } else { alike };
                    continue;
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no answer within {RESOLVE_WITHIN:?}"),
            };
            tracing::info!(entry, error, "cannot resolve an entry of --cluster.join");
        }
        let mut addresses: Vec<SocketAddr> = self.found.iter().flatten().copied().collect();
        addresses.sort_unstable();
        addresses.dedup();
        let never = self.join.iter().zip(&self.found).filter(|(_, found)| found.is_empty());
        Seeds { addresses, unresolved: never.map(|(entry, _)| entry.clone()).collect() }
    }

    /// Goes on for ever, more often while members are missing.
    pub(crate) async fn follow(
        mut self,
        seeds: watch::Sender<Seeds>,
        view: watch::Receiver<View>,
        gossip: mpsc::Sender<GossipRequest>,
    ) {
        if self.join.is_empty() {
            return std::future::pending().await;
        }
        loop {
            let now = self.look_up().await;
            let are_all_there = {
                let view = view.borrow();
                let is_alive = |state: &&MemberState| state.liveness != Liveness::Down;
                let alive: BTreeSet<SocketAddr> =
                    view.members.iter().filter(is_alive).map(|state| state.member.gossip_addr).collect();
                alive.len() > 1 && now.addresses.iter().all(|seed| alive.contains(seed))
            };
            if *seeds.borrow() != now {
                if gossip.send(GossipRequest::SetSeeds(now.addresses.clone())).await.is_err() {
                    return; // The node ends.
                }
                seeds.send_replace(now);
            }
            tokio::time::sleep(if are_all_there { RESOLVE_EVERY } else { RESOLVE_SOON }).await;
        }
    }
}

/// Returns the placement to serve under and the lock that gates appends. A changed placement is in force once
/// this node has carried out the deletions of its shards; appends are locked out meanwhile.
pub(crate) async fn establish(
    joining: &Joining,
    engine: &Engine,
    lost_shards: &Arc<LostShards>,
) -> anyhow::Result<(Arc<PlacementHandle>, Admission)> {
    let placement = match joining.data.load_placement()? {
        Some(placement) => placement,
        None => form_or_pull(joining).await?,
    };
    check_shape(&placement, joining)?;
    let announce = GossipRequest::SetPlacement(placement.cluster, placement.version);
    joining.gossip.send(announce).await.context("the gossip task stopped unexpectedly")?;
    let (data, engine, me) = (joining.data.clone(), engine.clone(), joining.me.id.clone());
    let lost_shards = Arc::clone(lost_shards);
    let admission = Admission::new(placement.shard_count());
    let door = admission.clone();
    let persist = move |placement: &Placement| {
        let mut held: Held = None;
        if deletions::prepare(&engine, &me, placement)? {
            held = Some(Box::new(door.close()));
            deletions::carry_out(&engine, &me, &lost_shards, placement)?;
        }
        data.save_placement(placement)?;
        Ok(held)
    };
    Ok((Arc::new(PlacementHandle::new(placement, persist)), admission))
}

/// A flag cannot change what was fixed when the cluster formed. An error is better than a silently ignored flag.
fn check_shape(placement: &Placement, joining: &Joining) -> anyhow::Result<()> {
    let (wanted, formed) = (joining.shards, placement.shard_count());
    ensure!(
        wanted == formed,
        "--cluster.shards is {wanted}, but cluster {} was formed with {formed}, which cannot be changed: set it to \
         {formed}",
        placement.cluster
    );
    Ok(())
}

/// Asks the members for the durable position of this node's log, before the node does anything else. Returns an
/// error if the disk has lost data: the node then restarts under a new generation, see `durability.rs`.
pub(crate) async fn recall(placement: &Placement, joining: &Joining) -> anyhow::Result<()> {
    let recovered = joining.positions.recovered();
    let remembered = if joining.data.was_member() { remembered(placement, joining).await } else { None };
    let Some(remembered) = remembered.filter(|remembered| *remembered > recovered) else {
        joining.positions.judged();
        return Ok(());
    };
    tracing::error!(
        %remembered, found = %recovered,
        "the disk lost acknowledged data: other members remember a later durable position of this node's \
         log than the one found. Either the disk does not keep what it reports as synced, or an older \
         copy replaced the data directory. This node restarts and copies the missing data from the other \
         replicas before it answers reads"
    );
    joining.waiting_for.send_replace("the disk lost acknowledged data; restarting to repair it".to_owned());
    tokio::time::sleep(BEFORE_RENEWAL).await;
    joining.data.note_loss()?;
    Err(StartAgain.into())
}

/// The node must restart: its data directory has a new generation, or its storage had stopped and can be
/// reopened.
#[derive(Debug, thiserror::Error)]
#[error("this node must restart")]
pub struct StartAgain;

/// The highest position of this data directory that any member remembers.
async fn remembered(placement: &Placement, joining: &Joining) -> Option<DurablePosition> {
    let started = Instant::now();
    let others = placement.members.iter().map(|member| &member.id).filter(|id| **id != joining.me.id);
    let mut silent: BTreeSet<&NodeId> = others.collect();
    let (mut remembered, mut was_heard) = (None, false);
    while !silent.is_empty() {
        let view = joining.view.borrow().clone();
        silent.retain(|id| view.member(id).is_none_or(|state| state.liveness != Liveness::Down));
        let known: Vec<&MemberState> = silent.iter().filter_map(|id| view.member(id)).collect();
        was_heard |= !known.is_empty();
        let replies = known.iter().map(|state| ask(placement.cluster, &state.member, joining));
        let replies = futures::future::join_all(replies).await;
        for (state, reply) in known.iter().zip(replies) {
            if let Ok(reply) = reply {
                remembered = remembered.max(reply.remembered.as_ref().map(position_from));
                silent.remove(&state.member.id);
            }
        }
        if started.elapsed() > if was_heard { REMEMBER_WITHIN } else { ANYBODY_WITHIN } {
            break;
        }
        if !silent.is_empty() {
            joining.waiting_for.send_replace(
                "waiting for the other members to report the last durable position of this node's log"
                    .to_owned(),
            );
            tokio::time::sleep(ASK_EVERY).await;
        }
    }
    remembered
}

/// What a member says about this node.
async fn ask(cluster: ClusterId, member: &Member, joining: &Joining) -> Result<ConfirmReply, tonic::Status> {
    let mut client = joining.connections.control(member.grpc_addr);
    let message = ConfirmRequest {
        cluster: bytes::Bytes::copy_from_slice(cluster.0.as_bytes()),
        node: joining.me.id.to_string(),
        generation: bytes::Bytes::copy_from_slice(joining.me.generation.0.as_bytes()),
        speaks: LEVEL,
    };
    let reply = tokio::time::timeout(REMEMBER_WITHIN, client.confirm(message)).await;
    let reply = reply.map_err(|_| tonic::Status::deadline_exceeded("no answer"))??;
    Ok(reply.into_inner())
}

/// Returns when the cluster has confirmed this node, with this very disk, as a member. The node serves nothing
/// before that. A node that is not in the member list joins it.
pub(crate) async fn become_member(
    authority: &Authority,
    joining: &Joining,
    lost_shards: &LostShards,
) -> anyhow::Result<()> {
    let former = joining.data.load_losses()?.former.map(Generation);
    let mut vouched_since = None;
    loop {
        let placement = authority.placement.load();
        let listed = placement.members.iter().find(|member| member.id == joining.me.id);
        let wanted = PlacementMember {
            weight: joining.weight,
            ..listed.cloned().unwrap_or_else(|| PlacementMember::from(&joining.me))
        };
        let wanted =
            PlacementMember { zone: joining.me.zone.clone(), generation: joining.me.generation, ..wanted };
        let why = match listed {
            None if joining.data.was_member() => bail!(forgotten(&joining.me.id)),
            Some(listed) if *listed == wanted => match confirm(authority).await {
                Ok(()) => {
                    if stands_in(authority, joining) {
                        tracing::warn!(
                            "this data directory replaces a lost one; copying its data from the other \
                             replicas"
                        );
                        joining.data.note_stand_in()?;
                        lost_shards.stand_in();
                    }
                    return joining.data.remember_membership();
                }
                Err(Unconfirmed::No(reason)) => bail!(reason),
                Err(Unconfirmed::Unknown(why)) => why,
            },
            Some(listed) if Some(listed.generation) == former => {
                let (id, generation) = (listed.id.clone(), wanted.generation);
                let renew = MemberChange::Renew { id, former: listed.generation, generation };
                match authority.change_members(renew).await {
                    Ok(()) => "its data directory was just registered again".to_owned(),
                    Err(ProposeError::Refused(reason)) => bail!(reason),
                    Err(error) => error.to_string(),
                }
            }
            Some(listed) if listed.generation != wanted.generation && !joining.data.was_member() => {
                take_place(authority, joining, listed.generation, &mut vouched_since).await?
            }
            _ => match authority.change_members(MemberChange::Register(wanted)).await {
                Ok(()) => "it was just added to the member list".to_owned(),
                Err(ProposeError::Refused(reason)) => bail!(reason),
                Err(error) => error.to_string(),
            },
        };
        joining.waiting_for.send_replace(format!("waiting for the cluster to confirm this node: {why}"));
        tokio::time::sleep(CONFIRM_EVERY).await;
    }
}

/// Has this new data directory take the place of a lost one, if the other replicas have all that the lost one held, and
/// have vouched for this node for long enough. Until then, or until the operator decides, the node waits. Returns for what.
async fn take_place(
    authority: &Authority,
    joining: &Joining,
    former: Generation,
    vouched_since: &mut Option<Instant>,
) -> anyhow::Result<String> {
    let (placement, me) = (authority.placement.load(), &authority.me);
    let held = || placement.shards.iter().filter(|record| record.is_writer(me));
    let is_only_copy =
        |record: &ShardRecord| record.slots.iter().filter(|node| *node == me).count() >= record.quorum();
    let mut others: BTreeSet<&NodeId> =
        held().flat_map(ShardRecord::holders).filter(|node| *node != me).collect();
    let view = joining.view.borrow().clone();
    let known: Vec<&Member> =
        others.iter().filter_map(|id| view.member(id)).map(|state| &state.member).collect();
    let replies = known.iter().map(|member| ask(placement.cluster, member, joining));
    for (member, reply) in known.iter().zip(futures::future::join_all(replies).await) {
        if reply.is_ok_and(|reply| reply.vouches) {
            others.remove(&member.id);
        }
    }
    if !others.is_empty() {
        *vouched_since = None;
    }
    let why = if held().any(is_only_copy) {
        "it held the only replica of some samples".to_owned()
    } else if !others.is_empty() {
        let others: Vec<&str> = others.into_iter().map(NodeId::as_str).collect();
        format!("{} must be up and complete first", others.join(", "))
    } else if vouched_since.get_or_insert_with(Instant::now).elapsed() < VOUCHED_FOR {
        return Ok("its data directory will take the place of the lost one in a moment".to_owned());
    } else {
        let renew = MemberChange::Renew { id: me.clone(), former, generation: joining.me.generation };
        return match authority.change_members(renew).await {
            Ok(()) => Ok("its data directory was just registered in place of the lost one".to_owned()),
            Err(ProposeError::Refused(reason)) => bail!(reason),
            Err(error) => Ok(error.to_string()),
        };
    };
    Ok(format!(
        "the cluster knows {me} with another data directory, and {why}: start {me} with that directory; if it is lost, run \
         `saturnctl ring replace {me} {me}`, which needs a majority of the nodes"
    ))
}

/// Returns when the cluster has answered this frontend.
pub(crate) async fn become_frontend(authority: &Authority, joining: &Joining) -> anyhow::Result<()> {
    let me = &joining.me.id;
    if joining.data.was_member() {
        bail!(
            "the data directory holds samples of a member, but --roles=frontend stores none: start this \
             node with an empty --data-dir and another --node.id"
        );
    }
    loop {
        let why = match ask_leader(authority).await {
            Ok(reply) if reply.verdict() == Verdict::NotAMember => {
                match adopt_from(authority, &reply).await {
                    Ok(()) => return Ok(()),
                    Err(why) => why,
                }
            }
            Ok(_) => {
                bail!("node {me} is a member that stores samples: start this node with another --node.id")
            }
            Err(Unconfirmed::No(reason)) => bail!(reason),
            Err(Unconfirmed::Unknown(why)) => why,
        };
        joining.waiting_for.send_replace(format!("waiting for the cluster to answer this node: {why}"));
        tokio::time::sleep(CONFIRM_EVERY).await;
    }
}

/// Whether this new directory holds slots that a lost one held before. Other new nodes hold no slots, except for
/// the founders.
fn stands_in(authority: &Authority, joining: &Joining) -> bool {
    let placement = authority.placement.load();
    let is_founder = placement.version == 1 || joining.is_founder.load(Ordering::Acquire);
    let fills_slots = placement.shards.iter().any(|record| record.slots.contains(&authority.me));
    !joining.data.was_member() && !is_founder && fills_slots
}

pub(crate) fn forgotten(me: &NodeId) -> String {
    format!(
        "node {me} was removed from the cluster: to join it again, start the node with an empty --data-dir"
    )
}

/// Why a node is not confirmed.
enum Unconfirmed {
    /// It is not the member that it says it is.
    No(String),
    /// Nobody could say.
    Unknown(String),
}

/// Asks the cluster whether this node is the member that it claims to be.
async fn confirm(authority: &Authority) -> Result<(), Unconfirmed> {
    let reply = ask_leader(authority).await?;
    match reply.verdict() {
        Verdict::NotAMember => Err(Unconfirmed::No(forgotten(&authority.me))),
        Verdict::OtherGeneration => {
            let error = MemberError::OtherGeneration(authority.me.clone());
            Err(Unconfirmed::No(error.to_string()))
        }
        Verdict::Unknown | Verdict::Member => {
            adopt_from(authority, &reply).await.map_err(Unconfirmed::Unknown)
        }
    }
}

/// Adopts the placement from the leader of the member list.
async fn adopt_from(authority: &Authority, reply: &ConfirmReply) -> Result<(), String> {
    let theirs = wire::placement_from_bytes(&reply.placement).map_err(|error| error.to_string())?;
    authority.adopt(theirs).await.map(drop).map_err(|error| format!("{error:#}"))
}

/// The verdict of the member list's leader about this node; never [`Verdict::Unknown`].
async fn ask_leader(authority: &Authority) -> Result<ConfirmReply, Unconfirmed> {
    let placement = authority.placement.load();
    let control = authority.groups.control();
    let mut last = "no member is reachable".to_owned();
    for member in &placement.members {
        let reply = if member.id == authority.me {
            judge(authority, &authority.me, (authority.voter, LEVEL)).await
        } else {
            let Ok(mut client) = control.client(&member.id) else { continue };
            let message = ConfirmRequest {
                cluster: bytes::Bytes::copy_from_slice(placement.cluster.0.as_bytes()),
                node: authority.me.to_string(),
                generation: bytes::Bytes::copy_from_slice(authority.voter.0.as_bytes()),
                speaks: LEVEL,
            };
            match tokio::time::timeout(PULL_TIMEOUT, client.confirm(message)).await {
                Ok(Ok(reply)) => reply.into_inner(),
                Ok(Err(status)) => {
                    last = format!("{}: {}", member.id, status.message());
                    continue;
                }
                Err(_) => {
                    last = format!("{}: no answer", member.id);
                    continue;
                }
            }
        };
        if reply.spoken > LEVEL {
            return Err(Unconfirmed::No(format!(
                "the cluster uses metadata level {}, but this version of saturn supports only level \
                 {LEVEL}: upgrade this node",
                reply.spoken
            )));
        }
        if reply.verdict() != Verdict::Unknown {
            return Ok(reply);
        }
        last = "the member list has no leader yet".to_owned();
    }
    Err(Unconfirmed::Unknown(last))
}

/// Whether a node is a member. Only the leader of the member list can say.
pub(crate) async fn judge(
    Authority { groups, placement, .. }: &Authority,
    node: &NodeId,
    (voter, speaks): (Voter, u32),
) -> ConfirmReply {
    if groups.linearize(GroupId::CLUSTER).await.is_err() {
        return ConfirmReply::default();
    }
    let Some(meta) = groups.cluster_meta().filter(|meta| meta.version > 0) else {
        return ConfirmReply::default();
    };
    if speaks < meta.speaks {
        tracing::warn!(
            %node, speaks, cluster = meta.speaks,
            "refused a node that runs an older version of saturn: upgrade it"
        );
        return ConfirmReply { spoken: meta.speaks, ..ConfirmReply::default() };
    }
    let verdict = match meta.member(node) {
        None => Verdict::NotAMember,
        Some(member) if Voter::from(member) != voter => Verdict::OtherGeneration,
        Some(_) => Verdict::Member,
    };
    let placement = wire::placement_to_bytes(&placement.load());
    ConfirmReply { verdict: verdict.into(), placement, spoken: meta.speaks, ..ConfirmReply::default() }
}

async fn form_or_pull(joining: &Joining) -> anyhow::Result<Placement> {
    let mut view = joining.view.clone();
    loop {
        let seen = view.borrow_and_update().clone();
        let seeds = joining.seeds.borrow().clone();
        if let Some(placement) = step(joining, &seeds, &seen).await? {
            return Ok(placement);
        }
        let changed = tokio::time::timeout(Duration::from_millis(500), view.changed()).await;
        if let Ok(Err(_)) = changed {
            // Its last ends are closed one after the other.
            joining.gossip.closed().await;
            bail!("the gossip task stopped unexpectedly");
        }
    }
}

/// Looks once at the other members. Returns a placement, or `None` for another round.
async fn step(joining: &Joining, seeds: &Seeds, view: &View) -> anyhow::Result<Option<Placement>> {
    let seen = FormationView {
        now: joining.started.elapsed(),
        me: &joining.me,
        placement_version: 0,
        join: &seeds.addresses,
        expected: joining.expected,
        replication_factor: joining.replication_factor,
        members: view.members.iter().collect(),
    };
    let wait = |new: String| {
        joining.waiting_for.send_if_modified(|text| {
            let changed = *text != new;
            *text = new;
            changed
        });
        Ok(None)
    };
    match decide(&seen) {
        FormationDecision::Pull(holders) => Ok(pull(joining, &holders).await),
        FormationDecision::Form(_) if !seeds.unresolved.is_empty() => {
            wait(format!("waiting for names in --cluster.join to resolve: {}", seeds.unresolved.join(", ")))
        }
        FormationDecision::Form(alive) => {
            let members = match ask_to_found(joining, &alive, view).await {
                Ok(members) => members,
                Err(objection) => {
                    let why = "waiting for all members to agree on the node that forms the cluster";
                    return wait(format!("{why}: {objection}"));
                }
            };
            let (alive, wanted) = (members.len(), seen.wanted());
            if alive < wanted {
                return wait(WaitReason::ForMembers { alive, wanted }.to_string());
            }
            joining.is_founder.store(true, Ordering::Release);
            let cluster = ClusterId(Uuid::new_v4());
            let placement = Placement::form(cluster, &members, joining.shards, joining.replication_factor)?;
            joining.data.save_placement(&placement)?;
            tracing::info!(%cluster, members = members.len(), shards = joining.shards, "cluster formed");
            Ok(Some(placement))
        }
        FormationDecision::Formed => Ok(None),
        FormationDecision::Wait(reason) => wait(reason.to_string()),
    }
}

/// Asks all others whether this node may form the cluster. Returns the nodes that will store samples, or the
/// first objection.
async fn ask_to_found(
    joining: &Joining,
    alive: &[PlacementMember],
    view: &View,
) -> Result<Vec<PlacementMember>, String> {
    let request = &FounderRequest {
        founder: joining.me.id.to_string(),
        members: alive.iter().map(|member| member.id.to_string()).collect(),
    };
    let ask = alive.iter().map(|member| async move {
        let id = &member.id;
        if *id == joining.me.id {
            return Ok((joining.role == Role::Member).then_some(member));
        }
        let address = view.member(id).ok_or_else(|| format!("{id} is not known any more"))?.member.grpc_addr;
        let mut client = joining.connections.control(address);
        let reply = tokio::time::timeout(AGREE_WITHIN, client.agree_on_founder(request.clone())).await;
        let reply = reply.map_err(|_| format!("{id} does not answer at {address}"))?;
        let reply = reply.map_err(|status| format!("{id}: {}", status.message()))?.into_inner();
        if reply.objection.is_empty() {
            Ok((!reply.stores_nothing).then_some(member))
        } else {
            Err(reply.objection)
        }
    });
    let members = futures::future::try_join_all(ask).await?;
    Ok(members.into_iter().flatten().cloned().collect())
}

/// Whether this node lets another one form the cluster; the error says why not.
pub(crate) fn answer_founder(
    me: &Member,
    view: &View,
    version: u64,
    request: &FounderRequest,
) -> Result<(), String> {
    let members: Result<Vec<NodeId>, _> = request.members.iter().map(|id| NodeId::new(id)).collect();
    let seen = FormationView {
        now: Duration::ZERO,
        me,
        placement_version: version,
        join: &[],
        expected: 0,
        replication_factor: 1,
        members: view.members.iter().collect(),
    };
    match (NodeId::new(&request.founder), members) {
        (Ok(founder), Ok(members)) => agrees(&seen, &founder, &members),
        _ => Err("the request has an invalid node name".to_owned()),
    }
}

/// Fetches the placement from the first of `holders` that answers.
async fn pull(joining: &Joining, holders: &[Member]) -> Option<Placement> {
    for holder in holders {
        let mut client = joining.connections.reader(holder.grpc_addr);
        let call = client.pull_placement(PullPlacementRequest::default());
        let reply = match tokio::time::timeout(PULL_TIMEOUT, call).await {
            Ok(Ok(reply)) => reply.into_inner(),
            Ok(Err(e)) => {
                tracing::info!(from = %holder.id, error = %e, "cannot fetch the placement from a member");
                continue;
            }
            Err(_) => {
                tracing::info!(from = %holder.id, "cannot fetch the placement from a member: no answer");
                continue;
            }
        };
        let stored = wire::placement_from_bytes(&reply.placement).map_err(anyhow::Error::from);
        match stored.and_then(|placement| joining.data.save_placement(&placement).map(|()| placement)) {
            Ok(placement) => {
                tracing::info!(cluster = %placement.cluster, from = %holder.id, "joined the cluster");
                return Some(placement);
            }
            Err(e) => {
                tracing::warn!(
                    from = %holder.id, error = format!("{e:#}"),
                    "cannot store the placement that a member sent"
                )
            }
        }
    }
    None
}

/// Returns an error if the members in the join list belong to another cluster. If nobody ever confirmed this
/// node's cluster, because its founder ended too early, the node forgets that cluster and joins the others.
pub(crate) async fn watch_for_strangers(
    placement: Arc<PlacementHandle>,
    (me, data): (Member, DataDir),
    started: Instant,
    mut view: watch::Receiver<View>,
) -> anyhow::Result<()> {
    while started.elapsed() < STRANGERS_WITHIN {
        let placement = placement.load();
        {
            let view = view.borrow_and_update();
            let others = placement.members.iter().filter(|member| member.id != me.id);
            let among_friends = others.clone().any(|member| view.is_alive(&member.id));
            if among_friends {
                return Ok(());
            }
            if let Some(foreign) = &view.foreign {
                if !data.was_member() {
                    tracing::warn!(
                        mine = %placement.cluster, theirs = %foreign.cluster,
                        "no other member joined the cluster that this node formed; joining the cluster of \
                         the others"
                    );
                    data.forget_placement()?;
                    return Err(StartAgain.into());
                }
                bail!(
                    "the data directory belongs to cluster {}, but the node at {} belongs to cluster {}: \
                     check --cluster.join and --data-dir; to join that cluster, start this node with an \
                     empty --data-dir",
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
