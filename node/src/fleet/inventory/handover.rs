//! An inventory's side of partitioning: handing over agents, and exchanging configurations and counts.

use saturn_cluster::encode_json;
use saturn_formats::fleet::AgentReport;
use xxhash_rust::xxh3::xxh3_64;

use super::{BYTES_MAX, FleetRequest, FleetResponse, Inventory, InventoryError};
use crate::fleet::partitions::{
    PartitionRequest, PartitionStatus, Partitions, StoredPartitions, partition_of,
};
use crate::fleet::rollout::{Rollout, Tally};

/// A smaller inventory stays whole, because each partition has a fixed cost.
const SPLIT_AT_AGENTS: usize = 2000;
const STATE_KEY: &str = "partitions/state";

impl Inventory {
    pub(super) fn serves(&self, request: &FleetRequest) -> bool {
        match (request, self.partitions.is_primary()) {
            (FleetRequest::Partition(_), true) => false,
            (request, true) => !request.agent().is_some_and(|name| self.partitions.is_moved(name)),
            (FleetRequest::Partition(PartitionRequest::Open { .. }) | FleetRequest::Clear, false) => true,
            (_, false) => self.partitions.stored.opened_ms.is_some(),
        }
    }

    pub(super) fn handle_partition_request(
        &mut self,
        request: PartitionRequest,
    ) -> Result<FleetResponse, InventoryError> {
        match request {
            PartitionRequest::Open { at_ms, .. } if Some(at_ms) < self.partitions.stored.opened_ms => {
                return Err(InventoryError::Moved);
            }
            PartitionRequest::Open { at_ms, .. } if Some(at_ms) == self.partitions.stored.opened_ms => {}
            PartitionRequest::Open { at_ms, agents, configs } => {
                self.remove_agents(|_| true);
                agents.into_iter().try_for_each(|agent| self.put(agent))?;
                self.replace_configs(configs);
                (self.partitions.stored.opened_ms, self.partitions.configs_ms) = (Some(at_ms), at_ms);
                self.changed.insert(STATE_KEY.into());
            }
            PartitionRequest::SetConfigs { at_ms, .. } if at_ms < self.partitions.configs_ms => {}
            PartitionRequest::SetConfigs { at_ms, configs } => {
                self.replace_configs(configs);
                self.partitions.configs_ms = at_ms;
            }
            PartitionRequest::Status { agents_elsewhere } => {
                self.partitions.agents_elsewhere = agents_elsewhere;
                let tallies =
                    self.configs.values().map(|rollout| (rollout.latest.id.clone(), self.tally(rollout)));
                let (agents, configs_hash) = (self.agents.len() as u64, self.configs_hash());
                return Ok(FleetResponse::Status(PartitionStatus {
                    agents,
                    configs_hash,
                    tallies: tallies.collect(),
                }));
            }
        }
        Ok(FleetResponse::Done {})
    }

    /// The tally of a rollout, with a candidate if it has no canary.
    fn tally(&self, rollout: &Rollout) -> Tally {
        let would_run = |agent: &&AgentReport| {
            !agent.is_silent
                && self.version_for(agent, true).is_some_and(|version| version.id == rollout.latest.id)
        };
        let mut tally = rollout.tally(self.reports());
        if rollout.needs_canary() {
            tally.candidate = self.reports().find(would_run).map(|agent| agent.heartbeat.name.clone());
        }
        tally
    }

    pub(crate) fn configs_hash(&self) -> u64 {
        xxh3_64(&encode_json(&self.configs))
    }

    pub(crate) fn configs_request(&self, at_ms: i64) -> FleetRequest {
        FleetRequest::Partition(PartitionRequest::SetConfigs { at_ms, configs: self.configs.clone() })
    }

    /// The status request for each partition that was handed over.
    pub(crate) fn status_requests(&self) -> Vec<(u16, FleetRequest)> {
        let request = |partition| {
            let agents_elsewhere = self.agents.len() as u64 + self.partitions.agents_besides(partition);
            (partition, FleetRequest::Partition(PartitionRequest::Status { agents_elsewhere }))
        };
        self.partitions.handed_over().map(request).collect()
    }

    /// Records the status of a partition.
    pub(crate) fn record_status(&mut self, partition: u16, status: &PartitionStatus) {
        self.set_size(partition, status.agents);
    }

    fn set_size(&mut self, partition: u16, agents: u64) {
        self.partitions.sizes.insert(partition, agents);
        self.partitions.agents_elsewhere = self.partitions.agents_besides(0);
    }

    /// The partitions that the primary should hand over now.
    pub(crate) fn due_handovers(&self) -> Vec<u16> {
        let Partitions { count, stored: StoredPartitions { handed_over, .. }, .. } = &self.partitions;
        let is_large =
            self.agents.len() >= SPLIT_AT_AGENTS || self.bytes >= BYTES_MAX / 4 || !handed_over.is_empty();
        (1..*count).filter(|partition| is_large && !handed_over.contains(partition)).collect()
    }

    fn reports_of(&self, partition: u16) -> impl Iterator<Item = &AgentReport> {
        self.reports()
            .filter(move |agent| partition_of(&agent.heartbeat.name, self.partitions.count) == partition)
    }

    /// The request that hands over a partition.
    pub(crate) fn open_request(&self, partition: u16, at_ms: i64) -> FleetRequest {
        let (agents, configs) = (self.reports_of(partition).cloned().collect(), self.configs.clone());
        FleetRequest::Partition(PartitionRequest::Open { at_ms, agents, configs })
    }

    /// Records whether another leader serves a partition. This must be stored before its agents are removed.
    pub(crate) fn set_handed_over(&mut self, partition: u16, is_handed_over: bool) {
        self.set_size(partition, self.reports_of(partition).count() as u64);
        let handed_over = &mut self.partitions.stored.handed_over;
        if is_handed_over {
            handed_over.insert(partition)
        } else {
            handed_over.remove(&partition)
        };
        self.changed.insert(STATE_KEY.into());
    }

    /// Removes the agents that were handed over.
    pub(crate) fn remove_moved_agents(&mut self) {
        let (handed_over, count) = (self.partitions.stored.handed_over.clone(), self.partitions.count);
        self.remove_agents(|name| handed_over.contains(&partition_of(name, count)));
    }

    pub(super) fn forget_partitions(&mut self) {
        self.changed.extend(self.partitions.encode().map(|_| STATE_KEY.into()));
        self.partitions = Partitions::new(self.partitions.index, self.partitions.count);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use saturn_formats::fleet::{Heartbeat, RejectedConfig};
    use serde_json::json;

    use super::*;
    use crate::fleet::listing::Listing;
    use crate::fleet::rollout::RolloutSpec;

    const AGENTS: usize = SPLIT_AT_AGENTS;

    fn heartbeat(number: usize) -> Heartbeat {
        Heartbeat {
            name: format!("h{number}"),
            interval_ms: 60_000,
            takes_config: true,
            ..Heartbeat::default()
        }
    }

    /// Four partitions, of which the primary has all agents.
    fn whole() -> Vec<Inventory> {
        let new = |index| Inventory { partitions: Partitions::new(index, 4), ..Inventory::default() };
        let mut all: Vec<Inventory> = (0..4).map(new).collect();
        for number in 0..AGENTS {
            assert!(all[0].due_handovers().is_empty());
            all[0].heartbeat(heartbeat(number), u64::MAX, 0).unwrap();
        }
        all
    }

    fn split() -> Vec<Inventory> {
        let mut all = whole();
        for partition in all[0].due_handovers() {
            let open = all[0].open_request(partition, 1);
            all[usize::from(partition)].handle(open, 0, 0).unwrap();
            all[0].set_handed_over(partition, true);
            all[0].remove_moved_agents();
        }
        all
    }

    fn tick(all: &mut [Inventory], now_ms: i64) {
        let mut statuses = BTreeMap::new();
        for (partition, request) in all[0].status_requests() {
            let Ok(FleetResponse::Status(status)) = all[usize::from(partition)].handle(request, 0, 0) else {
                panic!()
            };
            all[0].record_status(partition, &status);
            statuses.insert(partition, status);
        }
        all[0].advance_rollouts(&statuses, now_ms);
        for partition in 1..4 {
            let request = all[0].configs_request(now_ms + 1);
            all[partition].handle(request, 0, 0).unwrap();
        }
    }

    fn owner<'a>(all: &'a mut [Inventory], name: &str) -> &'a mut Inventory {
        &mut all[usize::from(partition_of(name, 4))]
    }

    #[test]
    fn exactly_one_partition_serves_an_agent_and_keeps_its_tags() {
        let mut all = whole();
        let name = (0..).map(|number| format!("h{number}")).find(|name| partition_of(name, 4) == 1).unwrap();
        let tag = |value: &str| FleetRequest::Tag(name.clone(), [("t".into(), value.into())].into());
        assert!(matches!(all[1].handle(tag("a"), 0, 0), Err(InventoryError::Moved)));
        // The response to the first attempt is lost, and its request arrives again after the second.
        let [first, late] = [(); 2].map(|()| all[0].open_request(1, 10));
        all[1].handle(first, 0, 0).unwrap();
        all[0].handle(tag("b"), 0, 0).unwrap();
        let second = all[0].open_request(1, 20);
        all[1].handle(second, 0, 0).unwrap();
        all[0].set_handed_over(1, true);
        assert!(all[1].handle(late, 0, 0).is_err());

        for (index, inventory) in (0..).zip(&mut all) {
            let entries = inventory.take_changes();
            *inventory = Inventory { partitions: Partitions::new(index, 4), ..Inventory::default() };
            for (key, entry) in entries {
                entry.into_iter().for_each(|entry| inventory.load(&key, entry.as_bytes(), 0).unwrap());
            }
            inventory.remove_moved_agents();
        }
        assert!(matches!(all[0].handle(tag("c"), 0, 0), Err(InventoryError::Moved)));
        assert_eq!(all[1].agents[&name].report.tags["t"], "b");
        assert_eq!((all[0].agents.len() + all[1].agents.len(), all[0].due_handovers()), (AGENTS, vec![2, 3]));
    }

    #[test]
    fn agent_limit_covers_all_partitions() {
        let mut all = split();
        let register = |all: &mut [Inventory], numbers: std::ops::Range<usize>, limit: usize| {
            let new = numbers.map(heartbeat);
            new.filter(|new| owner(all, &new.name).heartbeat(new.clone(), limit as u64, 0).is_ok()).count()
        };
        tick(&mut all, 0);
        assert_eq!(register(&mut all, AGENTS..3000, AGENTS), 0);
        assert_eq!(register(&mut all, AGENTS..3000, 3000), 1000);
        let burst = register(&mut all, 3000..9000, 4000);
        assert!((1000..=1500).contains(&burst), "{burst}");
    }

    /// Rolls out a version to the agents outside the primary. Returns how many of them ran it in each minute.
    fn roll_out(tolerated: usize) -> (Vec<usize>, String) {
        let (mut all, mut agents) = (split(), (0..AGENTS).map(heartbeat).collect::<Vec<_>>());
        agents.iter_mut().for_each(|agent| agent.takes_config = partition_of(&agent.name, 4) != 0);
        let spec = RolloutSpec {
            text: "t".into(),
            selector: [].into(),
            by: "me".into(),
            step_ms: 120_000,
            is_at_once: false,
        };
        all[0].handle(FleetRequest::SetConfig("c".into(), spec), 0, 0).unwrap();
        let (mut counts, mut takers) = (Vec::new(), 0);
        for now_ms in (0..14).map(|minute| minute * 60_000) {
            for agent in &mut agents {
                let offer =
                    owner(&mut all, &agent.name).heartbeat(agent.clone(), u64::MAX, now_ms).unwrap().offer;
                let Some(offer) = offer.filter(|offer| !offer.text.is_empty()) else { continue };
                takers += 1;
                if takers > tolerated {
                    agent.refused = Some(RejectedConfig { id: offer.id, reason: "no".into() });
                } else {
                    agent.running = Some(offer.id);
                }
            }
            tick(&mut all, now_ms);
            counts.push(agents.iter().filter(|agent| agent.running.is_some()).count());
        }
        counts.dedup();
        (counts, json!(all[0].report(&Listing::default()).configs[0].state).to_string())
    }

    #[test]
    fn rollouts_span_partitions_and_begin_with_one_agent() {
        let (counts, state) = roll_out(AGENTS);
        assert!(
            matches!(counts[..], [0, 1, 5..35, 110..190, 1400..1600]) && state == r#""done""#,
            "{counts:?} {state}"
        );
        assert_eq!(roll_out(2), (vec![0, 1, 2], r#""stopped""#.to_owned()));
    }
}
