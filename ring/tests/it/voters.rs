//! Issues random ring commands while nodes are down, and checks that no Raft group loses its live majority. The member
//! list, the rebalancer, the moves and the choice of voters are those of the server.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use saturn_ring::{
    ClusterCommand, ClusterId, ClusterMeta, Generation, IncomingMove, IncomingMoveStep, MemberChange,
    MemberStatus, NodeId, Placement, PlacementMember, RebalanceAction, RecordStep, VoterChoice, Zone,
    has_majority, is_needed_for_majority,
};
use uuid::Uuid;

const SEEDS: u64 = 150;
const COMMANDS: [&str; 10] =
    ["join", "drain", "undrain", "replace", "remove", "renew", "pause", "replication", "cells", "shards"];

type Voters = BTreeSet<Generation>;

struct World {
    random: Xoshiro256PlusPlus,
    meta: ClusterMeta,
    placement: Placement,
    desired: Placement,
    /// The voters of the member list, and then those of each shard.
    groups: Vec<Voters>,
    running: Voters,
    directories: u128,
    /// The planted defect: leaders take all nodes for alive.
    ignores_liveness: bool,
}

fn member(number: u128) -> PlacementMember {
    let id = NodeId::new(&format!("n{number}")).expect("valid");
    let zone = Zone::new(&format!("z{}", number % 3)).expect("valid");
    PlacementMember::new(id, Generation(Uuid::from_u128(number)), zone)
}

impl World {
    fn new(seed: u64, ignores_liveness: bool) -> Self {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let replication_factor: u8 = if seed.is_multiple_of(2) { 3 } else { 5 };
        let directories = u128::from(replication_factor + random.random_range(0..3));
        let members: Vec<PlacementMember> = (1..=directories).map(member).collect();
        let placement =
            Placement::form(ClusterId(Uuid::nil()), &members, 4, replication_factor).expect("formed");

        let mut world = Self {
            random,
            running: members.iter().map(|member| member.generation).collect(),
            meta: ClusterMeta::default(),
            desired: placement.clone(),
            placement,
            groups: Vec::new(),
            directories,
            ignores_liveness,
        };
        assert!(world.commit(MemberChange::Bootstrap { replication_factor, members }));
        world
    }

    fn wanted_voters(&self, group: usize) -> Voters {
        let names = match group {
            0 => Placement::metadata_voters(&self.meta.members),
            _ => self.placement.shards[group - 1].voters(),
        };
        names.iter().filter_map(|id| self.meta.member(id)).map(|member| member.generation).collect()
    }

    fn is_up(&self, id: &NodeId) -> bool {
        self.meta.member(id).is_some_and(|member| self.running.contains(&member.generation))
    }

    fn available_groups(&self) -> BTreeSet<usize> {
        let is_available =
            |group: &usize| has_majority(&self.groups[*group], |node| self.running.contains(&node));
        (0..self.groups.len()).filter(is_available).collect()
    }

    fn any_member(&mut self) -> PlacementMember {
        self.meta.members[self.random.random_range(0..self.meta.members.len())].clone()
    }

    fn commit(&mut self, change: MemberChange) -> bool {
        let version = self.meta.version;
        if self.meta.apply(ClusterCommand { at_ms: 0, change }).is_err() || self.meta.version == version {
            return false;
        }

        self.placement.members.clone_from(&self.meta.members);
        self.placement.replication_factor = self.meta.replication_factor;
        self.placement.tenants.clone_from(&self.meta.tenants);
        self.placement.add_first_records();
        self.desired = self.placement.desired().expect("the list has enough nodes");
        while self.groups.len() <= self.placement.shards.len() {
            self.groups.push(self.wanted_voters(self.groups.len()));
        }
        true
    }

    fn start_empty_node(&mut self) -> PlacementMember {
        self.directories += 1;
        let new = member(self.directories);
        self.running.insert(new.generation);
        new
    }

    fn change_of(&mut self, command: &str) -> Option<MemberChange> {
        let PlacementMember { id, generation: former, .. } = self.any_member();
        Some(match command {
            "join" => MemberChange::Register(self.start_empty_node()),
            "drain" => MemberChange::SetStatus(id, MemberStatus::Draining),
            "undrain" => MemberChange::SetStatus(id, MemberStatus::Active),
            "replace" => MemberChange::Replace { old: id, new: self.any_member().id },
            // Removing a node with shards needs --force, which accepts the loss of quorums.
            "remove" if self.placement.shards.iter().any(|record| record.is_writer(&id)) => return None,
            "remove" => MemberChange::Remove(id),
            "renew" if self.is_up(&id) => return None,
            "renew" => MemberChange::Renew { id, former, generation: self.start_empty_node().generation },
            "pause" => MemberChange::Pause(self.random.random_range(0..3) == 0),
            "replication" => MemberChange::SetReplicationFactor([1, 3, 3, 5][self.random.random_range(0..4)]),
            "cells" => MemberChange::FormCells(Vec::new()),
            _ => MemberChange::AddShards(self.placement.plan_generation(8).ok()?),
        })
    }

    /// Starts or stops a member, unless that costs a group its majority.
    fn toggle_node(&mut self) {
        let node = self.any_member().generation;
        let before = self.available_groups();
        if !self.running.remove(&node) || !self.available_groups().is_superset(&before) {
            self.running.insert(node);
        }
    }

    fn live_holders(&self, shard: usize) -> BTreeSet<NodeId> {
        self.placement.shards[shard].holders().filter(|node| self.is_up(node)).cloned().collect()
    }

    fn commit_step(&mut self, shard: usize, step: &RecordStep) {
        if self.available_groups().contains(&(shard + 1))
            && let Ok(next) = self.placement.shards[shard].apply_step(step)
        {
            self.placement.shards[shard] = next;
        }
    }

    fn rebalance(&mut self) {
        let mut actions = self.placement.resolve_stuck_moves(&self.desired, |node| !self.is_up(node));
        if !self.meta.is_paused {
            let plan = self.placement.plan_towards(&self.desired);
            actions.extend(self.placement.shards_to_resize());
            actions.extend(self.placement.moves_to_begin(&plan, |node| self.is_up(node)));
        }

        for (shard, action) in actions {
            let shard = usize::from(shard.0);
            let step = match action {
                RebalanceAction::Begin { slot, to } => RecordStep::Begin { slot, to },
                RebalanceAction::Abort => RecordStep::Abort,
                RebalanceAction::Resize(slots) => RecordStep::Resize { slots },
                RebalanceAction::Finish => RecordStep::Finish { fenced: self.live_holders(shard) },
            };
            self.commit_step(shard, &step);
        }
    }

    fn next_step_of_move(&self, shard: usize) -> Option<RecordStep> {
        let record = &self.placement.shards[shard];
        let target = record.moving.as_ref().map(|moving| &moving.to).filter(|node| self.is_up(node))?;
        let mut incoming = IncomingMove::new(target, record.clone())?;
        loop {
            match incoming.next() {
                IncomingMoveStep::Fence => incoming.record_fenced(self.live_holders(shard)).ok()?,
                IncomingMoveStep::Fetch(_) => incoming.record_fetched(),
                IncomingMoveStep::Propose(step) => return Some(step),
            }
        }
    }

    fn reconcile(&mut self, group: usize) {
        let choice = VoterChoice {
            members: &self.meta.members,
            current: &self.groups[group],
            is_live: &|node| self.ignores_liveness || self.running.contains(&node),
        };
        let next = match group {
            0 => choice.of_member_list(),
            _ => choice.of_shard(&self.placement.shards[group - 1]),
        };
        if let Some(next) = next {
            self.groups[group] = next.voters;
        }
    }

    fn removed_nodes(&self) -> Vec<Generation> {
        let is_member = |node: &Generation| self.meta.members.iter().any(|member| member.generation == *node);
        self.running.iter().copied().filter(|node| !is_member(node)).collect()
    }

    /// One pass of the background tasks. Leaders change their voters only in some passes.
    fn advance(&mut self) {
        for node in self.removed_nodes() {
            let is_live = |other| self.running.contains(&other);
            if !self.groups.iter().any(|voters| is_needed_for_majority(node, voters, is_live)) {
                self.running.remove(&node);
            }
        }

        self.rebalance();
        for shard in 0..self.placement.shards.len() {
            if let Some(step) = self.next_step_of_move(shard) {
                self.commit_step(shard, &step);
            }
        }
        for group in self.available_groups() {
            if self.random.random() {
                self.reconcile(group);
            }
        }
    }

    /// Returns the commands that took effect while a member was down, or the first violation.
    fn run(mut self) -> Result<Vec<&'static str>, String> {
        let mut issued = Vec::new();
        for _ in 0..30 {
            self.toggle_node();
            let has_member_down = self.meta.members.iter().any(|member| !self.is_up(&member.id));
            let before = self.available_groups();

            let command = COMMANDS[self.random.random_range(0..COMMANDS.len())];
            if self.change_of(command).is_some_and(|change| self.commit(change)) && has_member_down {
                issued.push(command);
            }
            for _ in 0..self.random.random_range(1..8) {
                self.advance();
                if let Some(group) = before.difference(&self.available_groups()).next() {
                    return Err(format!("group {group} lost its majority after {issued:?}"));
                }
            }
        }

        self.running.extend(self.meta.members.iter().map(|member| member.generation));
        for group in self.available_groups() {
            self.reconcile(group);
            if self.groups[group] != self.wanted_voters(group) {
                return Err(format!("group {group} keeps its substitutes although all nodes are up"));
            }
        }
        Ok(issued)
    }
}

#[test]
fn no_ring_command_costs_a_group_its_live_majority() {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for seed in 0..SEEDS {
        for command in World::new(seed, false).run().unwrap_or_else(|error| panic!("seed {seed}: {error}")) {
            *counts.entry(command).or_default() += 1;
        }
    }
    assert!(COMMANDS.iter().all(|command| counts.get(command) >= Some(&10)), "{counts:?}");
}

#[test]
fn voters_that_ignore_liveness_lose_their_majority() {
    let loses = |seed| World::new(seed, true).run().is_err_and(|error| error.contains("lost its majority"));
    assert!((0..SEEDS).any(loses));
}
