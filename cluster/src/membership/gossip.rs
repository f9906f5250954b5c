//! The gossip task, which drives the membership state machine over a UDP socket.
//!
//! One task owns the state machine and the socket. All others read the [`GossipView`] that it publishes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::bail;
use saturn_ring::{
    ClusterId, ConflictWinner, DropReason, DroppedPackets, KeyRing, Liveness, Member, MemberState,
    Membership, MembershipAction, MembershipEvent, NodeId,
};
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, watch};

use crate::membership::durability::DurablePositions;

/// Largest datagram that is read; gossip packets are at most 1,400 bytes.
const DATAGRAM_BYTES_MAX: usize = 2048;

/// If another process turns out to use this node's id within this time after the start, the node ends.
const YIELD_ID_WITHIN: Duration = Duration::from_secs(60);

/// A snapshot of the gossip state, as of the last change.
#[derive(Clone, Default)]
pub(crate) struct GossipView {
    /// All members seen so far, including this node, sorted by id.
    pub(crate) members: Arc<[MemberState]>,
    /// Counts of dropped packets, by reason.
    pub(crate) dropped: DroppedPackets,
    /// A node with the same secret that belongs to another cluster, if one was seen.
    pub(crate) foreign: Option<ForeignNode>,
}

/// The address and cluster id of a node of another cluster.
#[derive(Clone, Debug)]
pub(crate) struct ForeignNode {
    pub(crate) address: SocketAddr,
    pub(crate) cluster: ClusterId,
}

impl GossipView {
    /// Returns the member `id`, if gossip has seen it.
    pub(crate) fn member(&self, id: &NodeId) -> Option<&MemberState> {
        self.members.get(self.members.binary_search_by(|state| state.member.id.cmp(id)).ok()?)
    }

    /// Whether `id` is considered alive. Suspected nodes still are.
    pub(crate) fn is_alive(&self, id: &NodeId) -> bool {
        self.member(id).is_some_and(|state| state.liveness != Liveness::Down)
    }

    /// Returns the live nodes that are not in `known`.
    pub(crate) fn alive_besides(&self, known: &[NodeId]) -> Vec<NodeId> {
        let alive = self.members.iter().filter(|state| state.liveness == Liveness::Alive);
        alive.map(|state| &state.member.id).filter(|id| !known.contains(id)).cloned().collect()
    }
}

/// A command for the gossip task.
pub(crate) enum GossipRequest {
    /// The node now belongs to this cluster and holds this version of its placement.
    SetPlacement(ClusterId, u64),
    /// The join list now resolves to these addresses.
    SetSeeds(Vec<SocketAddr>),
    /// The cluster's secrets have changed.
    SetKeys(KeyRing),
    /// Announce that the node leaves, and stop.
    Leave,
}

/// Runs until [`GossipRequest::Leave`] or until the socket fails.
pub(crate) async fn run(
    mut membership: Membership,
    socket: UdpSocket,
    started: Instant,
    mut commands: mpsc::Receiver<GossipRequest>,
    (view, positions): (watch::Sender<GossipView>, Arc<DurablePositions>),
) -> anyhow::Result<()> {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    let mut actions = Vec::new();
    let mut leaving = false;
    let me = membership.me().clone();
    membership.set_durable_position(positions.own());
    membership.handle_tick(started.elapsed(), &mut actions);
    loop {
        let duplicate = perform(&mut actions, &membership, &socket, &view, &positions).await;
        if leaving {
            return Ok(());
        }
        if let Some(duplicate) = duplicate.filter(|_| started.elapsed() < YIELD_ID_WITHIN) {
            bail!(duplicate_id_error(&me, &duplicate));
        }
        let wait = membership.next_tick().saturating_sub(started.elapsed()).max(Duration::from_millis(1));
        tokio::select! {
            received = socket.recv_from(&mut buffer) => match received {
                Ok((len, mut from)) => {
                    // A socket for both IP families reports IPv4 senders as IPv6 addresses.
                    from.set_ip(from.ip().to_canonical());
                    membership.handle_packet(started.elapsed(), from, &buffer[..len], &mut actions);
                }
                // Linux reports the ICMP error of an earlier packet here. The peer is down, but the socket is
                // fine.
                Err(e) if e.kind() == std::io::ErrorKind::ConnectionRefused => {}
                Err(e) => return Err(anyhow::Error::new(e).context("the gossip socket failed")),
            },
            () = tokio::time::sleep(wait) => membership.handle_tick(started.elapsed(), &mut actions),
            command = commands.recv() => match command {
                Some(GossipRequest::SetPlacement(cluster, version)) => {
                    membership.set_cluster_id(cluster);
                    membership.set_placement_version(version);
                }
                Some(GossipRequest::SetSeeds(seeds)) => membership.set_seeds(seeds),
                Some(GossipRequest::SetKeys(keys)) => membership.set_keys(keys),
                Some(GossipRequest::Leave) | None => {
                    membership.leave(started.elapsed(), &mut actions);
                    leaving = true;
                }
            },
        }
        // Packets carry the new position from the next turn on.
        membership.set_durable_position(positions.own());
    }
}

/// Returns the error message for a newly started node that stops because another process keeps its id.
fn duplicate_id_error(me: &Member, duplicate: &Member) -> String {
    let Member { id, gossip_addr, .. } = duplicate;
    if me.generation == duplicate.generation {
        return format!(
            "node {id} already runs at {gossip_addr}, and this data directory is a copy of that node's. A \
             copy lacks later writes and must not replace the original: start this node with an empty \
             --data-dir and another --node.id, or stop that process first (err-saturn-duplicate-node-id)"
        );
    }
    format!(
        "node {id} already runs at {gossip_addr}, with another data directory (generation {}, this one is \
         {}): start this node with another --node.id, or stop that process first \
         (err-saturn-duplicate-node-id)",
        duplicate.generation, me.generation
    )
}

/// Carries out the state machine's actions: sends packets, logs events, and publishes the view. Returns the
/// process that has taken this node's id, if any.
async fn perform(
    actions: &mut Vec<MembershipAction>,
    membership: &Membership,
    socket: &UdpSocket,
    view: &watch::Sender<GossipView>,
    positions: &DurablePositions,
) -> Option<Member> {
    let (mut foreign, mut duplicate) = (None, None);
    for action in actions.drain(..) {
        match action {
            MembershipAction::Send { to, packet } => {
                // Gossip is best effort: the protocol repeats lost packets.
                if let Err(e) = socket.send_to(&packet, to).await {
                    tracing::debug!(%to, error = %e, "cannot send a gossip packet");
                }
            }
            MembershipAction::Event(event) => {
                log_event(&event);
                if let MembershipEvent::NameConflict { other, winner: ConflictWinner::Other } = &event {
                    duplicate = Some(other.clone());
                }
                match event {
                    MembershipEvent::ForeignCluster { from, cluster } => {
                        foreign = Some(ForeignNode { address: from, cluster });
                    }
                    MembershipEvent::DurablePosition { member, position } => {
                        positions.observe(&member.id, member.generation, position);
                    }
                    _ => {}
                }
            }
        }
    }
    let dropped = membership.dropped();
    view.send_if_modified(|view| {
        // Unauthenticated clients can cause dropped packets, so these must not wake other tasks.
        view.dropped = dropped;
        if view.members.iter().eq(membership.members()) && foreign.is_none() {
            return false;
        }
        view.members = membership.members().cloned().collect();
        view.foreign = foreign.or(view.foreign.take());
        true
    });
    duplicate
}

fn log_event(event: &MembershipEvent) {
    match event {
        MembershipEvent::Up(member) => {
            tracing::info!(
                node = %member.id, zone = %member.zone, address = %member.gossip_addr,
                "member is up"
            );
        }
        MembershipEvent::Down(member) => {
            tracing::info!(
                node = %member.id, zone = %member.zone, address = %member.gossip_addr,
                "member is down"
            );
        }
        MembershipEvent::Replaced { new, .. } => {
            tracing::info!(node = %new.id, zone = %new.zone, address = %new.gossip_addr, "member restarted or rejoined");
        }
        MembershipEvent::PlacementVersion { member, version } => {
            tracing::debug!(node = %member.id, version, "member reported the version of its placement");
        }
        // Too frequent to log.
        MembershipEvent::DurablePosition { .. } => {}
        MembershipEvent::ForeignCluster { from, cluster } => {
            tracing::warn!(
                %from, %cluster,
                "dropped a gossip packet from another cluster; check --cluster.join on both nodes"
            );
        }
        MembershipEvent::PacketDropped { from, reason } => log_drop(*from, *reason),
        MembershipEvent::NameConflict { other, winner: ConflictWinner::Myself } => {
            tracing::warn!(
                address = %other.gossip_addr,
                "another process uses this node's id, and the cluster ignores that process: stop it or \
                 give it another --node.id"
            );
        }
        MembershipEvent::NameConflict { other, winner: ConflictWinner::Other } => {
            tracing::error!(
                address = %other.gossip_addr,
                "another process uses this node's id, and the cluster ignores this node: stop one of them \
                 or give it another --node.id"
            );
        }
        MembershipEvent::Rejoining => {
            tracing::info!("the other members considered this node down; rejoining")
        }
    }
}

/// Explains the first packet that was dropped for a reason; the others are in `saturn_ring_dropped_packets_total`.
fn log_drop(from: SocketAddr, reason: DropReason) {
    let why = match reason {
        DropReason::UnknownKey => {
            "it is encrypted with a secret that this node does not have: compare the secret files of the \
             nodes"
        }
        DropReason::Tampered => "it was altered in transit, or its sender does not know the cluster secret",
        DropReason::Version => "it comes from an incompatible version of saturn",
        DropReason::Replayed => "it is a replay of an earlier packet",
        DropReason::Length | DropReason::Malformed => "it is not a valid gossip packet",
        DropReason::ForeignCluster | DropReason::NameConflict | DropReason::FromMyself => {
            "it is addressed to another node"
        }
    };
    let reason_text = reason.as_str();
    match reason {
        DropReason::UnknownKey | DropReason::Tampered | DropReason::Version => {
            tracing::warn!(
                %from, reason = reason_text, why,
                "dropped a gossip packet; further ones with this reason are only counted"
            );
        }
        _ => {
            tracing::info!(
                %from, reason = reason_text, why,
                "dropped a gossip packet; further ones with this reason are only counted"
            );
        }
    }
}
