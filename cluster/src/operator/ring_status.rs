//! The ring report for operators and `/metrics`, which combines the placement, gossip and peer health.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Error as FmtError;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use saturn_model::ShardId;
use saturn_proto::report::{MemberReport, RingReport};
use saturn_ring::{
    Liveness, MemberState, MemberStatus, NodeId, Placement, PlacementMember, ShardRecord, SlotMove,
    count_cells,
};
use tokio::sync::watch;

use crate::joining::stage::{ClusterOptions, JoinStage, LocalNode};
use crate::membership::gossip::GossipView;
use crate::membership::peer_health::PeerHealth;
use crate::metadata::raft::{GroupId, RaftGroups};
use crate::operator::ignored_flags::{IgnoredFlag, ignored_flags};
use crate::runtime::metrics::encode_metric;

/// Builds the ring report on demand.
#[derive(Clone, derive_more::Debug)]
#[debug("RingStatus")]
pub(crate) struct RingStatus {
    view: watch::Receiver<GossipView>,
    stage: watch::Receiver<JoinStage>,
    peer_health: Arc<PeerHealth>,
    /// Wall-clock time of the process's start, to which gossip's times are relative.
    started: jiff::Timestamp,
    /// The operator's settings, shown until the cluster is formed.
    options: Arc<ClusterOptions>,
    planned: PlannedMoves,
}

/// The number of moves that a placement needs. It is cached, because planning takes up to a second for hundreds
/// of nodes.
#[derive(Clone, Default)]
pub(crate) struct PlannedMoves(Arc<Mutex<Option<CachedPlan>>>);

/// A placement and its number of planned moves.
type CachedPlan = (Arc<Placement>, Option<usize>);

impl PlannedMoves {
    /// Returns the number of planned moves, or `None` if there are too few members for the placement.
    fn count(&self, placement: &Arc<Placement>) -> Option<usize> {
        let mut last = self.0.lock();
        if let Some((known, moves)) = &*last
            && Arc::ptr_eq(known, placement)
        {
            return *moves;
        }
        let moves = placement.plan().ok().map(|plan| {
            // After a change of the replication factor, the last step of a shard is no move.
            let is_last = |(shard, _): &(ShardId, _)| plan.iter().all(|planned| planned.shard != *shard);
            plan.len() + placement.shards_to_resize().iter().filter(|resize| is_last(resize)).count()
        });
        *last = Some((Arc::clone(placement), moves));
        moves
    }
}

impl RingStatus {
    pub(crate) fn new(
        view: watch::Receiver<GossipView>,
        stage: watch::Receiver<JoinStage>,
        peer_health: Arc<PeerHealth>,
        node: &LocalNode,
        options: &ClusterOptions,
    ) -> Self {
        let up = jiff::SignedDuration::try_from(node.started.elapsed()).unwrap_or_default();
        Self {
            view,
            stage,
            peer_health,
            started: jiff::Timestamp::now() - up,
            options: Arc::new(options.clone()),
            planned: PlannedMoves::default(),
        }
    }

    fn placement(&self) -> Option<Arc<Placement>> {
        self.stage.borrow().placement().map(|handle| handle.load())
    }

    fn groups(&self) -> Option<Arc<RaftGroups>> {
        self.stage.borrow().leader_client().map(|leader_client| Arc::clone(&leader_client.groups))
    }

    pub(crate) fn report(&self) -> RingReport {
        let view = self.view.borrow().clone();
        let loaded = self.placement();
        let placement = loaded.as_deref();
        let registered: BTreeMap<&NodeId, &PlacementMember> =
            placement.iter().flat_map(|p| &p.members).map(|m| (&m.id, m)).collect();
        // A node that was removed and is not alive is not reported.
        let is_relevant = |state: &&MemberState| {
            let is_member = placement.is_none() || registered.contains_key(&state.member.id);
            is_member || state.liveness == Liveness::Alive
        };
        let gossiped: BTreeMap<&NodeId, &MemberState> =
            view.members.iter().filter(is_relevant).map(|state| (&state.member.id, state)).collect();
        let ids: BTreeSet<&NodeId> = registered.keys().chain(gossiped.keys()).copied().collect();
        let mut stalled = self.peer_health.stalled_voters();
        stalled.retain(|(shard, node)| {
            placement.and_then(|p| p.record(*shard)).is_some_and(|record| record.slots.contains(node))
        });
        let members = ids.into_iter().map(|id| {
            let (state, member) = (gossiped.get(id), registered.get(id));
            let mut report = self.member_report(id, state.copied(), member.copied(), placement);
            let count = stalled.iter().filter(|(_, node)| node == id).count();
            report.problems.extend((count > 0).then(|| {
                format!("it lacks the rules, alerts and other Raft state of {count} of its shards")
            }));
            report
        });
        let alive = alive_replicas(&view, placement);
        let is_under_replicated = |(shard, (alive, slots, _)): &(u16, &(usize, usize, usize))| {
            alive < slots || stalled.iter().any(|(stalled, _)| stalled.0 == *shard)
        };
        let (cells, possible_cells) =
            placement.map_or((0, 0), |p| count_cells(&p.members, p.replication_factor));
        let generations = placement.iter().flat_map(|placement| &placement.tenants.generations.0);
        let generations = generations.map(|generation| saturn_proto::report::ShardGenerationReport {
            shards_before: generation.shards_before(),
            shards: generation.shards,
            from: generation.from_ms.map(crate::runtime::clock::rfc3339),
        });
        RingReport {
            shard_generations: generations.collect(),
            cells,
            possible_cells,
            cluster: placement.map(|p| p.cluster.to_string()),
            placement_version: placement.map_or(0, |p| p.version),
            replication_factor: placement.map_or(self.options.replication_factor, |p| p.replication_factor),
            shards: placement.map_or(self.options.shards, Placement::shard_count),
            under_replicated_shards: (0..).zip(&alive).filter(is_under_replicated).count(),
            replicas_without_state: stalled.len(),
            shards_without_quorum: alive.iter().filter(|(alive, _, quorum)| alive < quorum).count(),
            moves_under_way: placement
                .map_or(0, |p| p.shards.iter().filter(|record| record.moving.is_some()).count()),
            moves_planned: loaded.as_ref().map_or(Some(0), |placement| self.planned.count(placement)),
            is_paused: self
                .groups()
                .and_then(|groups| groups.cluster_meta())
                .is_some_and(|meta| meta.is_paused),
            leader: self.leader(&view),
            metadata_voters: self.metadata_voters(),
            members: members.collect(),
        }
    }

    pub(crate) fn ignored_flags(&self) -> Vec<IgnoredFlag> {
        self.placement().map(|placement| ignored_flags(&self.options, &placement)).unwrap_or_default()
    }

    /// Whether this node can reach a quorum of the replicas of any shard.
    pub(crate) fn reaches_a_quorum(&self) -> bool {
        let Some(placement) = self.placement() else { return false };
        let view = self.view.borrow().clone();
        let unreachable = self.peer_health.unreachable();
        let is_reached = |id: &NodeId| view.is_alive(id) && !unreachable.contains_key(id.as_str());
        let reached = |record: &ShardRecord| record.slots.iter().filter(|id| is_reached(id)).count();
        placement.shards.iter().any(|record| reached(record) >= record.quorum())
    }

    /// Whether too few replicas of a shard are up, as far as gossip knows.
    pub(crate) fn lacks_quorum(&self, shard: ShardId) -> bool {
        let placement = self.placement();
        let alive = alive_replicas(&self.view.borrow(), placement.as_deref());
        alive.get(usize::from(shard.0)).is_some_and(|(alive, _, quorum)| alive < quorum)
    }

    /// The shards of which this node reaches too few replicas besides the `excluded` ones. Heartbeats notice that
    /// sooner than gossip.
    pub(crate) fn unavailable_shards(&self, excluded: &BTreeSet<NodeId>) -> BTreeSet<ShardId> {
        let Some(placement) = self.placement() else { return BTreeSet::new() };
        let unreachable = self.peer_health.unreachable();
        let mut up = members_up(&self.view.borrow(), &placement);
        up.retain(|id| !unreachable.contains_key(id.as_str()) && !excluded.contains(*id));
        let shards = (0..).map(ShardId).zip(&placement.shards);
        shards
            .filter(|(_, record)| record.slots.iter().filter(|id| up.contains(id)).count() < record.quorum())
            .map(|(shard, _)| shard)
            .collect()
    }

    /// Raft remembers a leader until there is another one, also if it is down or has lost its majority.
    fn leader(&self, view: &GossipView) -> Option<String> {
        let groups = self.groups()?;
        let leader = groups.name_of(groups.status(GroupId::CLUSTER)?.leader)?.to_string();
        let is_down = |id: &String| {
            view.members
                .iter()
                .any(|state| state.member.id.as_str() == id && state.liveness == Liveness::Down)
        };

        let voters = self.metadata_voters();
        let down = voters.iter().filter(|id| is_down(id)).count();
        (!is_down(&leader) && 2 * down < voters.len().max(1)).then_some(leader)
    }

    fn metadata_voters(&self) -> Vec<String> {
        let Some(groups) = self.groups() else { return Vec::new() };
        let status = groups.status(GroupId::CLUSTER);
        let voters = status.map(|status| status.voters).unwrap_or_default().into_iter();
        let names = voters.filter_map(|voter| groups.name_of(Some(voter)));
        let mut metadata_voters: Vec<String> = names.map(|id| id.to_string()).collect();
        metadata_voters.sort();
        metadata_voters
    }

    fn member_report(
        &self,
        id: &NodeId,
        state: Option<&MemberState>,
        registered: Option<&PlacementMember>,
        placement: Option<&Placement>,
    ) -> MemberReport {
        let since = state.and_then(|s| {
            let since = jiff::SignedDuration::try_from(s.since).ok()?;
            Some(self.started.checked_add(since).ok()?.round(jiff::Unit::Second).ok()?.to_string())
        });
        let zone = registered.map(|r| r.zone.to_string());
        let generation = registered.map(|r| r.generation.to_string());
        let from_gossip = |text: fn(&MemberState) -> String| state.map(text);
        let shards_owned = placement.map_or(0, |p| p.slots_of(id));
        let shards_coming = count_moves(placement, |_, moving| moving.to == *id);
        let is_draining = registered.is_some_and(|registered| registered.standing == MemberStatus::Draining);
        MemberReport {
            id: id.to_string(),
            zone: zone.or(from_gossip(|s| s.member.zone.to_string())).unwrap_or_default(),
            cell: registered
                .and_then(|r| r.cell)
                .filter(|_| placement.is_some_and(|p| p.replication_factor > 1)),
            state: state_text(state, registered).into(),
            shards_owned,
            shards_coming,
            shards_leaving: count_moves(placement, |record, moving| {
                record.slots.get(usize::from(moving.slot)) == Some(id)
            }),
            standing: match registered {
                None if self.peer_health.is_frontend(id) => "frontend".into(),
                registered => status_text(registered).into(),
            },
            is_drained: is_draining && shards_owned + shards_coming == 0,
            weight: registered.map_or(0, |registered| registered.weight),
            since,
            generation: generation.or(from_gossip(|s| s.member.generation.to_string())).unwrap_or_default(),
            version: self.peer_health.version(id),
            http_address: from_gossip(|s| s.member.http_addr.to_string()),
            grpc_address: from_gossip(|s| s.member.grpc_addr.to_string()),
            gossip_address: from_gossip(|s| s.member.gossip_addr.to_string()),
            problems: self.peer_health.problems(id),
        }
    }
}

fn count_moves(placement: Option<&Placement>, counts: impl Fn(&ShardRecord, &SlotMove) -> bool) -> usize {
    let records = placement.iter().flat_map(|placement| &placement.shards);
    records.filter(|record| record.moving.as_ref().is_some_and(|moving| counts(record, moving))).count()
}

fn status_text(registered: Option<&PlacementMember>) -> &'static str {
    match registered.map(|registered| registered.standing) {
        None => "stranger",
        Some(MemberStatus::Active) => "active",
        Some(MemberStatus::Draining) => "draining",
    }
}

/// Per shard: replicas alive, slots, quorum.
fn alive_replicas(view: &GossipView, placement: Option<&Placement>) -> Vec<(usize, usize, usize)> {
    let Some(placement) = placement else { return Vec::new() };
    let up = members_up(view, placement);
    let count = |slots: &[NodeId]| slots.iter().filter(|id| up.contains(id)).count();
    let shards = placement.shards.iter();
    shards.map(|record| (count(&record.slots), record.slots.len(), record.quorum())).collect()
}

fn members_up<'a>(view: &GossipView, placement: &'a Placement) -> BTreeSet<&'a NodeId> {
    // A node that runs with another data directory is not a replica until the cluster has accepted it.
    let is_up = |member: &&PlacementMember| {
        view.is_alive(&member.id)
            && view.member(&member.id).is_some_and(|state| state.member.generation == member.generation)
    };
    placement.members.iter().filter(is_up).map(|member| &member.id).collect()
}

fn state_text(state: Option<&MemberState>, registered: Option<&PlacementMember>) -> &'static str {
    let Some(state) = state else { return "unknown" };
    if registered.is_some_and(|r| r.generation != state.member.generation) {
        return "replaced";
    }
    liveness_text(state.liveness)
}

/// Returns the name of a liveness state in reports.
pub(crate) fn liveness_text(liveness: Liveness) -> &'static str {
    match liveness {
        Liveness::Alive => "alive",
        Liveness::Suspect => "suspect",
        Liveness::Down => "down",
    }
}

impl Collector for RingStatus {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), FmtError> {
        let report = self.report();
        let states = ["alive", "suspect", "down", "unknown", "replaced"];
        let mut family =
            encoder.encode_descriptor("saturn_ring_members", "Members by state", None, MetricType::Gauge)?;
        for state in states {
            let count = report.members.iter().filter(|m| m.state == state).count();
            let gauge = ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX));
            gauge.encode(family.encode_family(&[("state", state)])?)?;
        }
        for (name, help, count) in [
            ("saturn_ring_moves_under_way", "Shards that are moving to another node", report.moves_under_way),
            (
                "saturn_ring_under_replicated_shards",
                "Shards with a replica down",
                report.under_replicated_shards,
            ),
            ("saturn_ring_shards_without_quorum", "Shards without a quorum", report.shards_without_quorum),
            ("saturn_ring_shards", "Shards in the cluster", report.shards.into()),
            (
                "saturn_ring_pending_shards",
                "Added shards that cannot receive samples yet",
                report.pending_shards().into(),
            ),
            ("saturn_ring_cells", "Complete cells; a cluster without cells counts as one", report.cells),
            (
                "saturn_ring_possible_cells",
                "Complete cells that the members could form",
                report.possible_cells,
            ),
            (
                "saturn_node_ignored_flags",
                "Flags that have no effect, because the cluster has stored another value",
                self.ignored_flags().len(),
            ),
        ] {
            let gauge = ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX));
            encode_metric(&mut encoder, name, help, &gauge)?;
        }
        let mut family = encoder.encode_descriptor(
            "saturn_ring_dropped_packets",
            "Dropped gossip packets by reason",
            None,
            MetricType::Counter,
        )?;
        for (reason, count) in self.view.borrow().dropped.iter() {
            let counter = ConstCounter::new(count);
            counter.encode(family.encode_family(&[("reason", reason.as_str())])?)?;
        }
        self.encode_leadership(&mut encoder)
    }
}

impl RingStatus {
    fn encode_leadership(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), FmtError> {
        let groups = self.groups();
        let led_shards = groups.as_ref().map_or(0, |groups| groups.leaderships().len());
        let relayed = self.peer_health.impairments().borrow().relays.len();
        let disk_latency = self.peer_health.disk().probes().slowest().unwrap_or_default();
        for (name, help, value) in [
            ("saturn_node_led_shards", "Shards whose Raft groups this node leads", led_shards as f64),
            (
                "saturn_node_relayed_members",
                "Members that this node calls through another node",
                relayed as f64,
            ),
            (
                "saturn_node_disk_probe_seconds",
                "Duration of the slowest of the last ten disk probes and the one in progress",
                disk_latency.as_secs_f64(),
            ),
            (
                "saturn_node_disk_impaired",
                "1 if the disk fails, or is much slower than those of the other members",
                f64::from(self.peer_health.condition().is_disk_impaired()),
            ),
        ] {
            encode_metric(encoder, name, help, &ConstGauge::new(value))?;
        }

        let elections = ConstCounter::new(groups.map_or(0, |groups| groups.tracker().terms_led()));
        let help = "Times that this node became the leader of a Raft group";
        encode_metric(encoder, "saturn_node_elections_won", help, &elections)
    }
}

#[cfg(test)]
mod tests {
    use saturn_ring::{ClusterId, Generation, Zone};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_moves_of_a_placement_are_planned_once() {
        let member = |i: u128| PlacementMember {
            id: NodeId::new(&format!("n{i}")).expect("valid"),
            generation: Generation(Uuid::from_u128(i + 1)),
            zone: Zone::new(&format!("z{}", i % 3)).expect("valid"),
            weight: PlacementMember::WEIGHT,
            standing: MemberStatus::Active,
            replaces: None,
            cell: None,
        };
        let members: Vec<PlacementMember> = (0..6).map(member).collect();
        let placement = || Placement::form(ClusterId(Uuid::nil()), &members, 16, 3).expect("formed");
        let (one, other, planned) = (Arc::new(placement()), Arc::new(placement()), PlannedMoves::default());
        assert_eq!(planned.count(&one), Some(0));
        *planned.0.lock() = Some((Arc::clone(&one), Some(7)));
        assert_eq!(
            [planned.count(&one), planned.count(&other)],
            [Some(7), Some(0)],
            "what is known is not planned again"
        );
    }
}
