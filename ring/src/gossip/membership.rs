//! Membership: SWIM gossip (foca) with encrypted packets, without IO.
//!
//! The caller owns the socket, the clock and the randomness: it passes in packets and the time since start,
//! and carries out the returned [`MembershipAction`]s. The same inputs give the same actions.
//!
//! This module adds the following to foca:
//! - Every packet is encrypted ([`crate::gossip::encryption`]), and carries its sender's placement version
//!   and durable WAL position.
//! - Hello packets go to seed addresses without a known member: every second while the node is alone, and for
//!   as long as a seed is not among the members. This also heals partitions.
//! - Dead members stay listed, and suspected members are notified so that they can refute the suspicion. Foca
//!   spreads a suspicion only a few times, so a member that missed it would stay suspected forever.
//! - A node that others declared dead rejoins with a higher boot number, at most once a second.
//! - A node id belongs to one process. The process that has used it for some seconds keeps it against new
//!   processes, whether these have a copy of its data directory or another one. If both have just started,
//!   the later boot wins. The other process is notified, and reports the conflict.
//!
//! Invariant: gossip influences only the order in which nodes are called, never shard ownership.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use foca::{AccumulatingRuntime, Foca, NoCustomBroadcast, OwnedNotification, PeriodicParams, PostcardCodec};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

use crate::gossip::action::{
    ConflictWinner, DroppedPackets, MembershipAction, MembershipConfig, MembershipEvent,
};
use crate::gossip::encryption::{
    Decryptor, DropReason, ENCRYPTION_BYTES, Encryptor, KeyRing, PACKET_BYTES_MAX,
};
use crate::gossip::envelope::{Body, ENVELOPE_BYTES, Envelope};
use crate::gossip::member::Identity;
use crate::{ClusterId, DurablePosition, Liveness, Member, MemberState, NodeId};

/// Pause between hellos while no other member is known.
const HELLO_ALONE: Duration = Duration::from_secs(1);
/// Pause between hellos to seeds that are not among the members.
const HELLO_MISSING: Duration = Duration::from_secs(10);
/// Shortest time between two attempts of this node to rejoin.
const REJOIN_PAUSE: Duration = Duration::from_secs(1);
/// After this time since its start, a process defends its node id against others.
const SETTLED_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of times that a process defends its node id. The limit ends a conflict in which both
/// processes defend it.
const DEFENCES_MAX: u32 = 3;
/// Minimum interval between two reports of the same conflict.
const REPORT_PAUSE: Duration = Duration::from_secs(60);
/// Cluster size that foca's timing is tuned for.
const CLUSTER_SIZE: NonZeroU32 = NonZeroU32::new(20).expect("not zero");
/// Maximum size of a packet from foca.
const SWIM_BYTES_MAX: NonZeroUsize =
    NonZeroUsize::new(PACKET_BYTES_MAX - ENCRYPTION_BYTES - ENVELOPE_BYTES).expect("not zero");
/// Interval between requests for the member list of a random member, and between attempts to reach two dead
/// members.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(10);

type Timer = foca::Timer<Identity>;

/// A member's state and the identity that it gossips under.
struct MemberEntry {
    identity: Identity,
    incarnation: foca::Incarnation,
    /// Whether the member was recently notified that it is suspected.
    notified: bool,
    /// The highest durable WAL position that the member has reported.
    durable: Option<DurablePosition>,
    state: MemberState,
}

/// The gossip state machine of one node. It consumes packets and timer ticks, and produces
/// [`MembershipAction`]s.
pub struct Membership {
    foca: Foca<Identity, PostcardCodec, Xoshiro256PlusPlus, NoCustomBroadcast>,
    runtime: AccumulatingRuntime<Identity>,
    encryptor: Encryptor,
    decryptor: Decryptor,
    /// The cluster that this node belongs to; it is in every packet.
    cluster: Option<ClusterId>,
    /// The first cluster that contacted this node while it had none. All others are foreign from then on.
    tentative_cluster: Option<ClusterId>,
    placement_version: u64,
    durable: DurablePosition,
    seeds: Vec<SocketAddr>,
    members: BTreeMap<NodeId, MemberEntry>,
    /// Due time, timer (foca orders those that are due together), sequence number.
    timers: BinaryHeap<Reverse<(Duration, Timer, u64)>>,
    timer_sequence: u64,
    /// Whether some member knows this node under its current identity. If not, foca pauses.
    connected: bool,
    hello_at: Duration,
    /// When to rejoin, and with which boot number.
    rejoin_at: Option<(Duration, u64)>,
    rejoined_at: Option<Duration>,
    left: bool,
    dropped: DroppedPackets,
    foreign_reported: Option<(ClusterId, Duration)>,
    conflict_reported: Option<(Member, Duration)>,
    /// The time from which this process defends its node id.
    settled_at: Duration,
    /// Number of times that it has defended the id.
    defences: u32,
}

impl Membership {
    /// A node that knows only its seeds. `now` is the time since the process started, as everywhere here.
    /// Nothing is sent before the first [`Self::handle_tick`], which is due at once.
    pub fn new(config: MembershipConfig, now: Duration) -> Self {
        let MembershipConfig { me, boot, keys, seeds, boot_nonce, rng_seed, cluster, placement_version } =
            config;
        let identity = Identity { boot, member: me.clone() };
        let rng = Xoshiro256PlusPlus::seed_from_u64(rng_seed);
        let state = MemberState {
            member: me.clone(),
            liveness: Liveness::Alive,
            since: now,
            placement_version: Some(placement_version),
        };
        Self {
            foca: Foca::new(identity.clone(), swim_config(), rng, PostcardCodec),
            runtime: AccumulatingRuntime::new(),
            encryptor: Encryptor::new(&keys, boot_nonce),
            decryptor: Decryptor::new(keys, boot_nonce),
            cluster,
            tentative_cluster: None,
            placement_version,
            durable: DurablePosition::default(),
            seeds,
            members: BTreeMap::from([(
                me.id,
                MemberEntry { identity, incarnation: 0, notified: false, durable: None, state },
            )]),
            timers: BinaryHeap::new(),
            timer_sequence: 0,
            connected: false,
            hello_at: now,
            rejoin_at: None,
            rejoined_at: None,
            left: false,
            dropped: DroppedPackets::default(),
            foreign_reported: None,
            conflict_reported: None,
            settled_at: now + SETTLED_AFTER,
            defences: 0,
        }
    }

    /// Handles a packet that arrived from `from`.
    pub fn handle_packet(
        &mut self,
        now: Duration,
        from: SocketAddr,
        packet: &[u8],
        out: &mut Vec<MembershipAction>,
    ) {
        if self.left {
            return;
        }
        if let Err(reason) = self.receive(now, from, packet, out) {
            tracing::debug!(%from, reason = reason.as_str(), "dropped a gossip packet");
            let has_event = matches!(
                reason,
                DropReason::ForeignCluster | DropReason::NameConflict | DropReason::FromMyself
            );
            if self.dropped.get(reason) == 0 && !has_event {
                out.push(MembershipAction::Event(MembershipEvent::PacketDropped { from, reason }));
            }
            self.dropped.increment(reason);
        }
        self.drain_runtime(now, out);
    }

    /// Runs the timers that are due at `now`.
    pub fn handle_tick(&mut self, now: Duration, out: &mut Vec<MembershipAction>) {
        if self.left {
            return;
        }
        while let Some(Reverse((due, _, _))) = self.timers.peek() {
            if *due > now {
                break;
            }
            if let Some(Reverse((_, timer, _))) = self.timers.pop()
                && let Err(error) = self.foca.handle_timer(timer, &mut self.runtime)
            {
                tracing::debug!(%error, "a gossip timer fired too late");
            }
        }
        self.drain_runtime(now, out);
        if now >= self.hello_at {
            self.send_hellos(now, out);
        }
    }

    /// Returns when [`Self::handle_tick`] is due next. Any other call may change this time.
    pub fn next_tick(&self) -> Duration {
        if self.left {
            return Duration::MAX;
        }
        let timer = self.timers.peek().map_or(Duration::MAX, |Reverse((due, _, _))| *due);
        let rejoin = self.rejoin_at.map_or(Duration::MAX, |(at, _)| at);
        timer.min(rejoin).min(self.hello_at)
    }

    /// Replaces the keys: packets are encrypted with the first and decrypted with any of them.
    pub fn set_keys(&mut self, keys: KeyRing) {
        self.encryptor.set_keys(&keys);
        self.decryptor.set_keys(keys);
    }

    /// Sets the cluster id, after the cluster has formed or this node has joined it.
    pub fn set_cluster_id(&mut self, cluster: ClusterId) {
        self.cluster = Some(cluster);
    }

    /// Sets the version of the placement that this node holds. Every packet carries it.
    pub fn set_placement_version(&mut self, version: u64) {
        self.placement_version = version;
        if let Some(me) = self.members.get_mut(&self.foca.identity().member.id) {
            me.state.placement_version = Some(version);
        }
    }

    /// Sets the durable position of this node's log; others learn it from every packet.
    pub fn set_durable_position(&mut self, position: DurablePosition) {
        self.durable = position;
    }

    /// Replaces the seed addresses, for example after their names were resolved again.
    pub fn set_seeds(&mut self, seeds: Vec<SocketAddr>) {
        self.seeds = seeds;
    }

    /// Announces to a few members that this node is leaving. Afterwards the node ignores all packets and
    /// sends none.
    pub fn leave(&mut self, now: Duration, out: &mut Vec<MembershipAction>) {
        if self.left {
            return;
        }
        self.left = true;
        if let Err(error) = self.foca.leave_cluster(&mut self.runtime) {
            tracing::debug!(%error, "cannot notify the cluster that this node is leaving");
        }
        self.drain_runtime(now, out);
    }

    /// This node.
    pub fn me(&self) -> &Member {
        &self.foca.identity().member
    }

    /// Returns all members seen since the process started, including this node, ordered by id.
    pub fn members(&self) -> impl Iterator<Item = &MemberState> {
        self.members.values().map(|known| &known.state)
    }

    /// Returns the state of one member.
    pub fn member(&self, id: &NodeId) -> Option<&MemberState> {
        self.members.get(id).map(|known| &known.state)
    }

    /// Whether a node is alive; suspected nodes do not count.
    pub fn is_alive(&self, id: &NodeId) -> bool {
        self.member(id).is_some_and(|state| state.liveness == Liveness::Alive)
    }

    /// Returns the counts of dropped packets.
    pub fn dropped(&self) -> DroppedPackets {
        self.dropped
    }

    fn receive(
        &mut self,
        now: Duration,
        from: SocketAddr,
        packet: &[u8],
        out: &mut Vec<MembershipAction>,
    ) -> Result<(), DropReason> {
        let decrypted = self.decryptor.decrypt(packet)?;
        self.check_cluster(now, from, decrypted.cluster, out)?;
        let envelope = Envelope::decode(&decrypted.payload).ok_or(DropReason::Malformed)?;
        match envelope.body {
            Body::Swim(data) => {
                self.receive_swim(now, data, (envelope.placement_version, envelope.durable), out)
            }
            Body::Hello(identity) => self.receive_hello(now, identity, out),
            Body::Outdated(known) => self.receive_outdated(now, &known, out),
            Body::Suspected(suspect, incarnation) => self.receive_suspicion(suspect, incarnation),
        }
    }

    fn check_cluster(
        &mut self,
        now: Duration,
        from: SocketAddr,
        theirs: Option<ClusterId>,
        out: &mut Vec<MembershipAction>,
    ) -> Result<(), DropReason> {
        // A sender without a cluster may be about to join this one.
        let Some(theirs) = theirs else { return Ok(()) };
        let mine = self.cluster.unwrap_or_else(|| *self.tentative_cluster.get_or_insert(theirs));
        if mine == theirs {
            return Ok(());
        }
        let reported =
            self.foreign_reported.is_some_and(|(cluster, at)| cluster == theirs && now < at + REPORT_PAUSE);
        if !reported {
            self.foreign_reported = Some((theirs, now));
            out.push(MembershipAction::Event(MembershipEvent::ForeignCluster { from, cluster: theirs }));
        }
        Err(DropReason::ForeignCluster)
    }

    fn receive_swim(
        &mut self,
        now: Duration,
        data: &[u8],
        (version, durable): (u64, DurablePosition),
        out: &mut Vec<MembershipAction>,
    ) -> Result<(), DropReason> {
        let header = postcard::take_from_bytes::<foca::Header<Identity>>(data);
        let sender = header.map_err(|_| DropReason::Malformed)?.0.src;
        if sender.member.id == self.foca.identity().member.id {
            return self.handle_duplicate_id(now, sender, out);
        }
        if let Some(known) = self.members.get(&sender.member.id)
            && known.identity.supersedes(&sender)
        {
            let outdated = Body::Outdated(known.identity.clone());
            self.send(sender.member.gossip_addr, &outdated, out);
            return Ok(());
        }
        let was_alone = self.foca.num_members() == 0;
        if let Err(error) = self.foca.handle_data(data, &mut self.runtime) {
            tracing::debug!(%error, node = %sender.member.id, "dropped an invalid gossip message");
            return Err(DropReason::Malformed);
        }
        if was_alone && self.foca.num_members() > 0 {
            // On first contact, request the sender's member list.
            self.announce(sender.clone());
        }
        self.refresh(now);
        if let Some(known) = self.members.get_mut(&sender.member.id)
            && known.identity == sender
        {
            let member = sender.member;
            if known.durable < Some(durable) {
                known.durable = Some(durable);
                let (member, position) = (member.clone(), durable);
                out.push(MembershipAction::Event(MembershipEvent::DurablePosition { member, position }));
            }
            if known.state.placement_version != Some(version) {
                known.state.placement_version = Some(version);
                out.push(MembershipAction::Event(MembershipEvent::PlacementVersion { member, version }));
            }
        }
        Ok(())
    }

    /// Handles a hello. Its sender knows this node's address but not its id, and wants to join or to check
    /// that it is still a member.
    fn receive_hello(
        &mut self,
        now: Duration,
        sender: Identity,
        out: &mut Vec<MembershipAction>,
    ) -> Result<(), DropReason> {
        if sender.member.id == self.foca.identity().member.id {
            return self.handle_duplicate_id(now, sender, out);
        }
        if let Some(known) = self.members.get(&sender.member.id) {
            let dead = known.identity == sender && known.state.liveness == Liveness::Down;
            if dead || known.identity.supersedes(&sender) {
                let outdated = Body::Outdated(known.identity.clone());
                self.send(sender.member.gossip_addr, &outdated, out);
                return Ok(());
            }
        }
        // The announcement introduces this node to the sender, which replies with its member list.
        self.announce(sender);
        Ok(())
    }

    /// Handles a packet from another identity with this node's id.
    fn handle_duplicate_id(
        &mut self,
        now: Duration,
        other: Identity,
        out: &mut Vec<MembershipAction>,
    ) -> Result<(), DropReason> {
        let mine = self.foca.identity().clone();
        if other.supersedes(&mine) {
            return self.receive_outdated(now, &other, out);
        }
        if other != mine {
            let to = other.member.gossip_addr;
            self.send(to, &Body::Outdated(mine.clone()), out);
        }
        if is_same_instance(&other, &mine) {
            return Ok(());
        }
        self.report_conflict(now, other.member, ConflictWinner::Myself, out);
        Err(DropReason::NameConflict)
    }

    /// Handles a report that the cluster knows this node's id under the identity `known`.
    fn receive_outdated(
        &mut self,
        now: Duration,
        known: &Identity,
        out: &mut Vec<MembershipAction>,
    ) -> Result<(), DropReason> {
        let mine = self.foca.identity();
        if known.member.id != mine.member.id || mine.supersedes(known) {
            return Ok(()); // Meant for another node, or outdated.
        }
        if is_same_instance(known, mine) {
            // This is our own identity, declared dead; or that of our earlier process, whose clock was ahead.
            self.schedule_rejoin(now, known.boot.saturating_add(1));
            return Ok(());
        }
        let winner = if now >= self.settled_at && self.defences < DEFENCES_MAX {
            // Only one attempt to rejoin at a time, however many packets report the other identity.
            if self.rejoin_at.is_none() {
                self.defences += 1;
            }
            self.schedule_rejoin(now, known.boot.saturating_add(1));
            ConflictWinner::Myself
        } else {
            ConflictWinner::Other
        };
        self.report_conflict(now, known.member.clone(), winner, out);
        Err(DropReason::NameConflict)
    }

    /// Another member considers this node dead: foca refutes that with a higher incarnation.
    fn receive_suspicion(
        &mut self,
        suspect: Identity,
        incarnation: foca::Incarnation,
    ) -> Result<(), DropReason> {
        if suspect != *self.foca.identity() {
            return Ok(()); // Meant for another node, or outdated.
        }
        let suspect = foca::Member::new(suspect, incarnation, foca::State::Suspect);
        let refuted = self.foca.apply_many(std::iter::once(suspect), true, &mut self.runtime);
        refuted.map_err(|_| DropReason::Malformed)
    }

    /// Notifies suspected members of the suspicion, each at most once until the next [`Self::send_hellos`].
    fn notify_suspects(&mut self, out: &mut Vec<MembershipAction>) {
        let mut suspects = Vec::new();
        for known in self.members.values_mut() {
            if known.state.liveness == Liveness::Suspect && !known.notified {
                known.notified = true;
                suspects.push((known.identity.clone(), known.incarnation));
            }
        }
        for (suspect, incarnation) in suspects {
            let to = suspect.member.gossip_addr;
            self.send(to, &Body::Suspected(suspect, incarnation), out);
        }
    }

    fn report_conflict(
        &mut self,
        now: Duration,
        other: Member,
        winner: ConflictWinner,
        out: &mut Vec<MembershipAction>,
    ) {
        let reported = self
            .conflict_reported
            .as_ref()
            .is_some_and(|(member, at)| *member == other && now < *at + REPORT_PAUSE);
        if !reported {
            self.conflict_reported = Some((other.clone(), now));
            out.push(MembershipAction::Event(MembershipEvent::NameConflict { other, winner }));
        }
    }

    fn schedule_rejoin(&mut self, now: Duration, boot: u64) {
        let earliest = self.rejoined_at.map_or(now, |at| now.max(at + REJOIN_PAUSE));
        let (at, planned) = self.rejoin_at.unwrap_or((earliest, boot));
        self.rejoin_at = Some((at, planned.max(boot)));
    }

    fn rejoin(&mut self, now: Duration, boot: u64, out: &mut Vec<MembershipAction>) {
        self.rejoined_at = Some(now);
        let identity = Identity { boot, member: self.foca.identity().member.clone() };
        if let Err(error) = self.foca.change_identity(identity, &mut self.runtime) {
            tracing::debug!(%error, "cannot announce this node's new identity");
        }
        self.connected = false;
        self.hello_at = now;
        out.push(MembershipAction::Event(MembershipEvent::Rejoining));
    }

    fn announce(&mut self, to: Identity) {
        if let Err(error) = self.foca.announce(to, &mut self.runtime) {
            tracing::debug!(%error, "cannot announce this node");
        }
    }

    /// Looks for members at the seeds' addresses. While no member talks to this node, it also tries the addresses
    /// of all members that it considers alive.
    fn send_hellos(&mut self, now: Duration, out: &mut Vec<MembershipAction>) {
        self.hello_at = now + if self.connected { HELLO_MISSING } else { HELLO_ALONE };
        let mut known: BTreeSet<SocketAddr> = BTreeSet::from([self.foca.identity().member.gossip_addr]);
        known.extend(self.foca.iter_members().map(|entry| entry.id().member.gossip_addr));
        let mut to: BTreeSet<SocketAddr> = self.seeds.iter().copied().collect();
        if self.connected {
            to.retain(|seed| !known.contains(seed));
        } else {
            to.extend(known);
            to.remove(&self.foca.identity().member.gossip_addr);
        }
        let hello = Body::Hello(self.foca.identity().clone());
        for to in to {
            self.send(to, &hello, out);
        }
        self.members.values_mut().for_each(|known| known.notified = false);
        self.notify_suspects(out);
    }

    fn send(&mut self, to: SocketAddr, body: &Body<'_>, out: &mut Vec<MembershipAction>) {
        let (placement_version, durable) = (self.placement_version, self.durable);
        let payload = Envelope::encode(placement_version, durable, body);
        out.push(MembershipAction::Send { to, packet: self.encryptor.encrypt(self.cluster, &payload) });
    }

    /// Processes foca's pending notifications, packets and timers, and rejoins if that is due.
    fn drain_runtime(&mut self, now: Duration, out: &mut Vec<MembershipAction>) {
        loop {
            while let Some(notification) = self.runtime.to_notify() {
                self.handle_notification(now, notification, out);
            }
            while let Some((to, data)) = self.runtime.to_send() {
                self.send(to.member.gossip_addr, &Body::Swim(&data), out);
            }
            while let Some((after, timer)) = self.runtime.to_schedule() {
                self.timer_sequence += 1;
                self.timers.push(Reverse((now + after, timer, self.timer_sequence)));
            }
            match self.rejoin_at {
                Some((at, boot)) if at <= now && !self.left => {
                    self.rejoin_at = None;
                    self.rejoin(now, boot, out);
                }
                _ => break,
            }
        }
        self.refresh(now);
        if !self.left {
            self.notify_suspects(out);
        }
    }

    fn handle_notification(
        &mut self,
        now: Duration,
        notification: OwnedNotification<Identity>,
        out: &mut Vec<MembershipAction>,
    ) {
        let event = match notification {
            OwnedNotification::MemberUp(identity) => MembershipEvent::Up(identity.member),
            OwnedNotification::MemberDown(identity) => MembershipEvent::Down(identity.member),
            OwnedNotification::Rename(old, new) => {
                MembershipEvent::Replaced { old: old.member, new: new.member }
            }
            OwnedNotification::Active => {
                self.connected = true;
                return;
            }
            OwnedNotification::Idle => {
                self.connected = false;
                self.hello_at = self.hello_at.min(now + HELLO_ALONE);
                return;
            }
            OwnedNotification::Defunct => {
                self.connected = false;
                self.schedule_rejoin(now, self.foca.identity().boot.saturating_add(1));
                return;
            }
            OwnedNotification::Rejoin(_) => return,
        };
        out.push(MembershipAction::Event(event));
    }

    /// Updates `members` from foca's list. Foca forgets dead members after a day, and so does this.
    fn refresh(&mut self, now: Duration) {
        let my_id = self.foca.identity().member.id.clone();
        let mut listed = 1;
        for entry in self.foca.iter_membership_state() {
            let identity = entry.id();
            if identity.member.id == my_id {
                continue; // An earlier process of this node.
            }
            listed += 1;
            let liveness = match entry.state() {
                foca::State::Alive => Liveness::Alive,
                foca::State::Suspect => Liveness::Suspect,
                foca::State::Down => Liveness::Down,
            };
            match self.members.get_mut(&identity.member.id) {
                Some(known) if known.identity == *identity => {
                    known.incarnation = entry.incarnation();
                    if known.state.liveness != liveness {
                        known.state.liveness = liveness;
                        known.state.since = now;
                        known.notified = false;
                    }
                }
                _ => {
                    let member = identity.member.clone();
                    let state = MemberState { member, liveness, since: now, placement_version: None };
                    let incarnation = entry.incarnation();
                    let identity = identity.clone();
                    let known = MemberEntry { identity, incarnation, notified: false, durable: None, state };
                    self.members.insert(entry.id().member.id.clone(), known);
                }
            }
        }
        if let Some(me) = self.members.get_mut(&my_id) {
            me.identity = self.foca.identity().clone();
        }
        if self.members.len() > listed {
            let foca = &self.foca;
            let is_listed = |id: &NodeId| foca.iter_membership_state().any(|m| m.id().member.id == *id);
            self.members.retain(|id, _| *id == my_id || is_listed(id));
        }
    }
}

/// Whether both identities belong to the same data directory at the same address, so that they cannot be two
/// running processes.
fn is_same_instance(a: &Identity, b: &Identity) -> bool {
    a.member.generation == b.member.generation && a.member.gossip_addr == b.member.gossip_addr
}

fn swim_config() -> foca::Config {
    let one = NonZeroUsize::MIN;
    let two = one.saturating_add(1);
    foca::Config {
        max_packet_size: SWIM_BYTES_MAX,
        periodic_announce: Some(PeriodicParams { frequency: ANNOUNCE_EVERY, num_members: one }),
        periodic_announce_to_down_members: Some(PeriodicParams {
            frequency: ANNOUNCE_EVERY,
            num_members: two,
        }),
        ..foca::Config::new_lan(CLUSTER_SIZE)
    }
}
