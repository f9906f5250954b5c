//! Member registration: the cluster confirms that this node is a member with this data directory, and that
//! its disk has lost no data.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::bail;
use saturn_proto::peer::confirm_reply::Verdict;
use saturn_proto::peer::{ConfirmReply, ConfirmRequest};
use saturn_ring::{
    ClusterId, DurablePosition, Generation, Liveness, Member, MemberChange, MemberError, MemberState, NodeId,
    Placement, PlacementMember, ShardRecord,
};

use crate::joining::{Joining, PULL_TIMEOUT, StartAgain};
use crate::membership::durability::{LostShards, position_from};
use crate::membership::identity::forgotten;
use crate::membership::levels::LEVEL;
use crate::metadata::authority::Authority;
use crate::metadata::raft::{GroupId, ProposeError, Voter};
use crate::peers::wire;

/// Interval between requests for the remembered WAL position of this node.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// How long the other replicas must know only this process under its id before it replaces a lost data
/// directory. A process that already has the id defends it within that time.
const VOUCHED_FOR: Duration = Duration::from_secs(10);
/// Time between two attempts to be confirmed.
const CONFIRM_EVERY: Duration = Duration::from_millis(300);
/// How long a node waits for the remembered position from members that gossip does not report as down.
const REMEMBER_WITHIN: Duration = Duration::from_secs(2);
/// How long it waits if gossip has not reported any member yet.
const ANYBODY_WITHIN: Duration = Duration::from_secs(10);
/// How long a node waits before it changes its generation after a loss. If its data directory is a copy and the
/// original still runs, gossip reports that within this time, and this node ends.
const BEFORE_RENEWAL: Duration = Duration::from_secs(10);

/// Requests the last durable WAL position of this node from the members, before the node does anything else.
/// Returns an error if the disk has lost data: the node then restarts under a new generation, see
/// `durability.rs`.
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

/// Requests a member's view of this node.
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

/// Returns when the cluster has confirmed this node, with this data directory, as a member. The node serves
/// nothing before that. A node that is not in the member list joins it.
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

/// Registers this new data directory in place of a lost one, once the other replicas have all its data and
/// have vouched for this node for long enough. Until then, or until the operator decides, the node waits.
/// Returns the reason for waiting.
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
         `saturnctl ring replace {me} {me}`, which needs a majority of the nodes, or else `saturnctl ring recover`"
    ))
}

/// Returns when the cluster has accepted this node as a frontend.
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

/// Returns whether this new directory holds slots that a lost one held before. Other new nodes hold no slots,
/// except for the initial members.
fn stands_in(authority: &Authority, joining: &Joining) -> bool {
    let placement = authority.placement.load();
    let is_founder = placement.version == 1 || joining.is_founder.load(Ordering::Acquire);
    let fills_slots = placement.shards.iter().any(|record| record.slots.contains(&authority.me));
    !joining.data.was_member() && !is_founder && fills_slots
}

/// The reason why a node is not confirmed.
enum Unconfirmed {
    /// The cluster does not know the node as the member that it claims to be.
    No(String),
    /// No member could decide.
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

/// Requests the verdict of the member list's leader about this node. It is never [`Verdict::Unknown`].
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

/// Decides whether a node is a member. Only the leader of the member list gives a verdict.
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
