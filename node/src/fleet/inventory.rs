//! The agent inventory of one tenant, or one partition of it, and its remote configurations. This module does no
//! I/O.
//!
//! A heartbeat changes only memory. The stored entries hold what the next leader cannot learn from
//! heartbeats: which agents exist, their labels and tags, and since when they are silent. A new leader treats
//! all other agents as just seen, so an outage of the cluster does not make hosts look down.

mod handover;
mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use saturn_formats::fleet::{AgentReport, ConfigOffer, FleetReport, Heartbeat, HeartbeatResponse};
use saturn_model::SeriesColumns;
use saturn_ruler::rules::CATCH_UP_MS_MAX;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::listing::Listing;
use super::partitions::{PartitionRequest, PartitionStatus, Partitions};
use super::rollout::{Rollout, RolloutSpec, Version, selects};
use super::series;

const FORGOTTEN_AFTER_MS: i64 = 7 * 86_400_000;
/// The heartbeat interval that is assumed until an agent reports its own.
const INTERVAL_MS: u32 = 60_000;
const CONFIGS_MAX: usize = 32;
/// Size limit of the agents' entries in one partition. Data that is only in memory counts a sixteenth.
const BYTES_MAX: usize = 16 << 20;

type Pairs = BTreeMap<String, String>;

/// A request to the leader of an inventory.
#[derive(Serialize, Deserialize)]
pub(crate) enum FleetRequest {
    #[serde(rename = "Hear")]
    Heartbeat(Box<Heartbeat>),
    List(Listing),
    /// An empty value removes a tag.
    Tag(String, Pairs),
    Retire(String),
    GetConfig(String),
    SetConfig(String, RolloutSpec),
    DeleteConfig(String),
    /// Removes all agents and configurations.
    Clear,
    /// A request from the primary partition to another one, since metadata version 10.
    Partition(PartitionRequest),
    /// Returns the documents for a standby region. This and the following ones exist since metadata version 12.
    Export,
    CopyConfig(String, Option<Box<Rollout>>),
    CopyAgent(String, Option<TaggedAgent>),
}

/// What a standby knows of an agent.
#[derive(Serialize, Deserialize)]
pub(crate) struct TaggedAgent {
    labels: Pairs,
    tags: Pairs,
}

impl FleetRequest {
    /// The agent that the request is about, if there is one.
    pub(crate) fn agent(&self) -> Option<&str> {
        match self {
            Self::Heartbeat(heartbeat) => Some(&heartbeat.name),
            Self::Tag(name, _) | Self::Retire(name) | Self::CopyAgent(name, _) => Some(name),
            _ => None,
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct StoredConfig {
    /// `NAME@VERSION`.
    id: String,
}

/// The response to a [`FleetRequest`], as the `data` of the HTTP response.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum FleetResponse {
    Heartbeat(HeartbeatResponse),
    List(FleetReport),
    Config(ConfigOffer),
    ConfigStored(StoredConfig),
    Status(PartitionStatus),
    Documents(BTreeMap<String, String>),
    Done {},
}

/// The reason why an inventory rejects a request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum InventoryError {
    NotFound(String),
    OverLimit(String),
    /// Another partition has the agent.
    Moved,
}

/// The stored entry of an agent: its labels, its tags, and when it was last seen if it is silent.
fn stored(agent: &AgentReport) -> (&Pairs, &Pairs, Option<i64>) {
    (&agent.heartbeat.labels, &agent.tags, agent.is_silent.then_some(agent.last_seen_ms))
}

fn encode_agent(agent: &AgentReport) -> String {
    json!(stored(agent)).to_string()
}

fn decode_agent(name: &str, entry: &[u8], now_ms: i64) -> serde_json::Result<Arc<AgentReport>> {
    let (labels, tags, last_seen_ms): (Pairs, Pairs, Option<i64>) = serde_json::from_slice(entry)?;
    let heartbeat =
        Heartbeat { name: name.to_owned(), labels, interval_ms: INTERVAL_MS, ..Heartbeat::default() };
    let (is_silent, last_seen_ms) = (last_seen_ms.is_some(), last_seen_ms.unwrap_or(now_ms));
    Ok(AgentReport { heartbeat, tags, is_silent, last_seen_ms, offered: None }.into())
}

#[derive(Default)]
struct Agent {
    report: Arc<AgentReport>,
    /// The boot id before the last reboot.
    former_boot_id: Option<String>,
    bytes: usize,
}

/// The agents and remote configurations of one tenant.
#[derive(Default)]
pub(crate) struct Inventory {
    agents: BTreeMap<String, Agent>,
    /// Agents as they were before they left or changed their labels, until their series have stale markers.
    ended: BTreeMap<String, Arc<AgentReport>>,
    configs: BTreeMap<String, Rollout>,
    /// The last version of any configuration. Versions are never reused, because agents remember which ones
    /// they rejected.
    pub(crate) last_version: u64,
    bytes: usize,
    /// The keys of the entries that have not been stored yet.
    changed: BTreeSet<String>,
    pub(crate) partitions: Partitions,
}

impl Inventory {
    /// Loads an entry that a previous leader stored.
    pub(crate) fn load(&mut self, key: &str, entry: &[u8], now_ms: i64) -> serde_json::Result<()> {
        match key.split_once('/') {
            Some(("configs", name)) => {
                _ = self.configs.insert(name.to_owned(), serde_json::from_slice(entry)?)
            }
            Some(("agents", name)) => {
                let (report, bytes) = (decode_agent(name, entry, now_ms)?, key.len() + entry.len());
                self.agents.insert(name.to_owned(), Agent { report, bytes, former_boot_id: None });
                self.bytes += bytes;
            }
            Some(("ended", name)) => {
                _ = self.ended.insert(name.to_owned(), decode_agent(name, entry, now_ms)?)
            }
            Some(("partitions", _)) => self.partitions.stored = serde_json::from_slice(entry)?,
            _ => {}
        }
        Ok(())
    }

    /// Returns the changed entries by key. `None` removes an entry.
    pub(crate) fn take_changes(&mut self) -> Vec<(String, Option<String>)> {
        let changed = std::mem::take(&mut self.changed);
        let entry = |key: &str| match key.split_once('/')? {
            ("agents", name) => Some(encode_agent(&self.agents.get(name)?.report)),
            ("ended", name) => Some(encode_agent(self.ended.get(name)?)),
            ("partitions", _) => self.partitions.encode(),
            (_, name) => Some(json!(self.configs.get(name)?).to_string()),
        };
        changed.iter().map(|key| (key.clone(), entry(key))).collect()
    }

    /// Whether a request adds an agent, a tag or a configuration.
    pub(crate) fn grows_by(&self, request: &FleetRequest) -> bool {
        match request {
            FleetRequest::Heartbeat(heartbeat) => {
                !heartbeat.retires && !self.agents.contains_key(&heartbeat.name)
            }
            FleetRequest::Tag(_, tags) => tags.values().any(|value| !value.is_empty()),
            FleetRequest::SetConfig(..)
            | FleetRequest::CopyConfig(_, Some(_))
            | FleetRequest::CopyAgent(_, Some(_)) => true,
            _ => false,
        }
    }

    pub(crate) fn handle(
        &mut self,
        request: FleetRequest,
        agents_max: u64,
        now_ms: i64,
    ) -> Result<FleetResponse, InventoryError> {
        if !self.serves(&request) {
            return Err(InventoryError::Moved);
        }
        let missing = |what: &str, name: &str| InventoryError::NotFound(format!("{what} {name:?} not found"));
        match request {
            FleetRequest::Partition(request) => return self.handle_partition_request(request),
            FleetRequest::Heartbeat(heartbeat) => {
                return Ok(FleetResponse::Heartbeat(self.heartbeat(*heartbeat, agents_max, now_ms)?));
            }
            FleetRequest::List(listing) => return Ok(FleetResponse::List(self.report(&listing))),
            FleetRequest::GetConfig(name) => {
                let Version { id, spec } =
                    &self.configs.get(&name).ok_or_else(|| missing("configuration", &name))?.latest;
                return Ok(FleetResponse::Config(ConfigOffer { id: id.clone(), text: spec.text.clone() }));
            }
            FleetRequest::Tag(name, mut tags) => {
                let agent = self.agents.get(&name).ok_or_else(|| missing("agent", &name))?;
                let mut report = AgentReport::clone(&agent.report);
                report.tags.append(&mut tags);
                report.tags.retain(|_, value| !value.is_empty());
                self.put(report)?;
            }
            FleetRequest::Retire(name) => self.retire(&name).ok_or_else(|| missing("agent", &name))?,
            FleetRequest::SetConfig(name, _)
                if self.configs.len() >= CONFIGS_MAX && !self.configs.contains_key(&name) =>
            {
                return Err(InventoryError::OverLimit(format!(
                    "the tenant has reached the limit of {CONFIGS_MAX} agent configurations: delete one \
                     first"
                )));
            }
            FleetRequest::SetConfig(name, spec) => {
                self.last_version += 1;
                let (id, before) = (format!("{name}@{}", self.last_version), self.configs.remove(&name));
                self.changed.insert(format!("configs/{name}"));
                self.configs.insert(name, Rollout::new(Version { id: id.clone(), spec }, before, now_ms));
                return Ok(FleetResponse::ConfigStored(StoredConfig { id }));
            }
            FleetRequest::Export => return Ok(FleetResponse::Documents(self.export())),
            FleetRequest::CopyConfig(name, rollout) => self.copy_config(name, rollout),
            FleetRequest::CopyAgent(name, agent) => self.copy_agent(name, agent, now_ms)?,
            FleetRequest::Clear => {
                self.remove_agents(|_| true);
                self.confirm_ended(&self.ended());
                self.replace_configs(BTreeMap::new());
                self.forget_partitions();
            }
            FleetRequest::DeleteConfig(name) => {
                self.configs.remove(&name).ok_or_else(|| missing("configuration", &name))?;
                self.changed.insert(format!("configs/{name}"));
            }
        }
        Ok(FleetResponse::Done {})
    }

    fn put(&mut self, report: AgentReport) -> Result<(), InventoryError> {
        let (key, entry, before) = (
            format!("agents/{}", report.heartbeat.name),
            saturn_cluster::encode_json(&stored(&report)),
            self.agents.get(&report.heartbeat.name),
        );
        let bytes = key.len() + entry.len() + saturn_cluster::encode_json(&report).len() / 16;
        let all_bytes = self.bytes + bytes - before.map_or(0, |before| before.bytes);
        // Known agents have room to grow, so that new agents cannot make them look silent.
        if all_bytes > if before.is_some() { BYTES_MAX } else { BYTES_MAX / 8 * 7 } {
            return Err(InventoryError::OverLimit(
                "the tenant's agent inventory is full: retire agents, or reduce their labels".into(),
            ));
        }
        self.changed
            .extend(before.is_none_or(|before| stored(&before.report) != stored(&report)).then_some(key));
        if before.is_some_and(|Agent { report: before, .. }| {
            (&before.heartbeat.labels, &before.tags) != (&report.heartbeat.labels, &report.tags)
        }) {
            self.end_series(&report.heartbeat.name);
        }
        let agent = self.agents.entry(report.heartbeat.name.clone()).or_default();
        if agent.report.heartbeat.boot_id != report.heartbeat.boot_id {
            agent.former_boot_id = Some(agent.report.heartbeat.boot_id.clone());
        }
        (agent.report, agent.bytes, self.bytes) = (report.into(), bytes, all_bytes);
        Ok(())
    }

    /// Records that an agent's series needs a stale marker, in case the leader changes before it is written.
    fn end_series(&mut self, name: &str) {
        if let Some(agent) = self.agents.get(name).filter(|_| !self.ended.contains_key(name)) {
            self.ended.insert(name.to_owned(), Arc::clone(&agent.report));
            self.changed.insert(format!("ended/{name}"));
        }
    }

    /// The former states of agents whose series still need stale markers.
    pub(crate) fn ended(&self) -> Vec<Arc<AgentReport>> {
        self.ended.values().cloned().collect()
    }

    /// Records that the series of these agents have their stale markers.
    pub(crate) fn confirm_ended(&mut self, ended: &[Arc<AgentReport>]) {
        for name in ended.iter().map(|agent| &agent.heartbeat.name) {
            self.changed.extend(self.ended.remove(name).map(|_| format!("ended/{name}")));
        }
    }

    fn retire(&mut self, name: &str) -> Option<()> {
        self.end_series(name);
        self.remove(name)
    }

    fn remove(&mut self, name: &str) -> Option<()> {
        self.bytes -= self.agents.remove(name)?.bytes;
        self.changed.insert(format!("agents/{name}"));
        Some(())
    }

    fn remove_agents(&mut self, is_removed: impl Fn(&str) -> bool) {
        let names: Vec<String> = self.agents.keys().filter(|name| is_removed(name)).cloned().collect();
        names.iter().for_each(|name| _ = self.remove(name));
    }

    fn replace_configs(&mut self, configs: BTreeMap<String, Rollout>) {
        let before = std::mem::replace(&mut self.configs, configs);
        self.changed.extend(before.keys().chain(self.configs.keys()).map(|name| format!("configs/{name}")));
    }

    pub(crate) fn is_selected(&self, name: &str, selector: &Pairs) -> bool {
        self.agents.get(name).is_some_and(|agent| selects(selector, &agent.report))
    }

    fn reports(&self) -> impl Iterator<Item = &AgentReport> {
        self.agents.values().map(|agent| &*agent.report)
    }

    /// The version that an agent should run. The longest selector wins, then the first name.
    fn version_for(&self, agent: &AgentReport, can_be_canary: bool) -> Option<&Version> {
        let versions =
            self.configs.values().rev().filter_map(|rollout| rollout.version_for(agent, can_be_canary));
        versions.max_by_key(|version| version.spec.selector.len())
    }

    fn heartbeat(
        &mut self,
        mut heartbeat: Heartbeat,
        agents_max: u64,
        now_ms: i64,
    ) -> Result<HeartbeatResponse, InventoryError> {
        if heartbeat.retires {
            self.retire(&heartbeat.name);
            return Ok(HeartbeatResponse { now_ms, offer: None, host_tags: None, sampling: None });
        }
        let known = self.agents.get(&heartbeat.name);
        if known.is_none() && !self.partitions.has_room(self.agents.len() as u64, agents_max) {
            return Err(InventoryError::OverLimit(format!(
                "the tenant has reached the limit of {agents_max} agents: retire unused agents, or raise \
                 the tenant setting hosts_max (err-saturn-agent-limit)"
            )));
        }
        if known.is_some_and(|known| known.former_boot_id.as_ref() == Some(&heartbeat.boot_id)) {
            heartbeat.problems.push("two hosts use this name: set agent.instance on one of them".into());
        }
        let tags = known.map(|known| known.report.tags.clone()).unwrap_or_default();
        let mut report =
            AgentReport { heartbeat, tags, last_seen_ms: now_ms, is_silent: false, offered: None };
        let is_primary = self.partitions.is_primary();
        let offer = self.version_for(&report, is_primary).map(|version| version.offer(&report));
        report.offered = offer.as_ref().map(|offer| offer.id.clone());
        for (name, rollout) in self.configs.iter_mut().filter(|_| is_primary) {
            if report.offered.as_ref() == Some(&rollout.latest.id)
                && rollout.set_canary(&report.heartbeat.name, now_ms)
            {
                self.changed.insert(format!("configs/{name}"));
            }
        }

        let host_tags = Some(report.tags.clone());
        self.put(report).map(|()| HeartbeatResponse { now_ms, offer, host_tags, sampling: None })
    }

    fn report(&self, listing: &Listing) -> FleetReport {
        let agents: Vec<_> = self.reports().filter(|agent| listing.matches(agent)).collect();
        FleetReport {
            total: agents.len(),
            silent: agents.iter().filter(|agent| agent.is_silent).count(),
            agents: listing.page(agents),
            configs: self.configs.values().map(|rollout| rollout.report(self.reports())).collect(),
        }
    }

    /// Treats every agent as unchanged during an outage of the cluster. Returns the samples that say so to
    /// the rules which catch up on that time.
    pub(crate) fn bridge(&mut self, outage_ms: Range<i64>) -> Vec<SeriesColumns> {
        // The first evaluation that is caught up needs an earlier sample.
        let start = outage_ms.start.max(outage_ms.end - CATCH_UP_MS_MAX - i64::from(INTERVAL_MS));
        let times: Vec<i64> = (start..outage_ms.end).step_by(INTERVAL_MS as usize).collect();
        let series = |Agent { report, .. }: &mut Agent| {
            if !report.is_silent && report.last_seen_ms < outage_ms.end {
                Arc::make_mut(report).last_seen_ms = outage_ms.end;
            }
            series::last_seen_at(report, &times)
        };
        self.agents.values_mut().map(series).collect()
    }

    /// Marks agents as silent, and forgets those that have been silent for long.
    pub(crate) fn expire(&mut self, now_ms: i64) {
        let mut forgotten = Vec::new();
        for (name, Agent { report, .. }) in &mut self.agents {
            let silent_ms = now_ms - report.last_seen_ms;
            if silent_ms > 2 * i64::from(report.heartbeat.interval_ms) && !report.is_silent {
                Arc::make_mut(report).is_silent = true;
                self.changed.insert(format!("agents/{name}"));
            }
            forgotten.extend((silent_ms > FORGOTTEN_AFTER_MS).then(|| name.clone()));
        }
        forgotten.iter().for_each(|name| _ = self.retire(name));
    }

    /// Advances the rollouts. `others` has the status of the other partitions that responded.
    pub(crate) fn advance_rollouts(&mut self, others: &BTreeMap<u16, PartitionStatus>, now_ms: i64) {
        let is_complete = self.partitions.handed_over().all(|partition| others.contains_key(&partition));
        for (name, rollout) in &mut self.configs {
            let own = rollout.tally(self.agents.values().map(|agent| &*agent.report));
            let tallies = others.values().filter_map(|status| status.tallies.get(&rollout.latest.id));
            let tally = tallies.fold(own, |all, tally| all.add(tally));
            self.changed
                .extend(rollout.advance(tally, is_complete, now_ms).then(|| format!("configs/{name}")));
        }
    }

    /// All agents. The copies are shared, so this takes little time.
    pub(crate) fn snapshot(&self) -> Vec<Arc<AgentReport>> {
        self.agents.values().map(|agent| Arc::clone(&agent.report)).collect()
    }
}

#[cfg(test)]
mod tests {
    use saturn_formats::fleet::RejectedConfig;
    use saturn_model::STALE_NAN_BITS;

    use super::*;
    use crate::fleet::series::AgentSeries;

    fn heartbeat(number: usize) -> Heartbeat {
        Heartbeat {
            name: format!("h{number}"),
            interval_ms: INTERVAL_MS,
            takes_config: true,
            ..Heartbeat::default()
        }
    }

    /// Rolls out a version that the first `tolerated` agents accept. Returns how many agents ran it in each
    /// minute.
    fn roll_out(inventory: &mut Inventory, agents: &mut [Heartbeat], tolerated: usize) -> Vec<usize> {
        let spec = RolloutSpec {
            text: "t".into(),
            selector: Pairs::new(),
            by: "me".into(),
            step_ms: 120_000,
            is_at_once: false,
        };
        let id =
            json!(inventory.handle(FleetRequest::SetConfig("c".into(), spec), 0, 0).expect("room"))["id"]
                .as_str()
                .map(str::to_owned);
        let (mut counts, mut takers) = (Vec::new(), 0);
        for now_ms in (0..10).map(|minute| minute * 60_000) {
            for agent in agents.iter_mut() {
                let offer = inventory.heartbeat(agent.clone(), 1000, now_ms).expect("room").offer;
                let Some(offer) = offer.filter(|offer| !offer.text.is_empty()) else { continue };
                takers += 1;
                if takers > tolerated && Some(&offer.id) == id.as_ref() {
                    agent.refused = Some(RejectedConfig { id: offer.id, reason: "no".into() });
                } else {
                    agent.running = Some(offer.id);
                }
            }
            inventory.expire(now_ms);
            inventory.advance_rollouts(&BTreeMap::new(), now_ms);
            counts.push(agents.iter().filter(|agent| agent.running == id).count());
        }
        counts.dedup();
        counts
    }

    #[test]
    fn a_good_version_reaches_all_in_steps_and_a_bad_one_is_rolled_back() {
        let (mut inventory, mut agents) =
            (Inventory::default(), (0..1000).map(heartbeat).collect::<Vec<_>>());
        let counts = roll_out(&mut inventory, &mut agents, 1000);
        assert!(matches!(counts[..], [1, 3..25, 70..130, 1000]), "{counts:?}");
        assert_eq!(roll_out(&mut inventory, &mut agents, 2), [1, 2, 0]);
        assert!(agents.iter().all(|agent| agent.running.as_deref() == Some("c@1")));
        let report = &inventory.report(&Listing::default()).configs[0];
        assert!(report.state == "stopped" && report.failed < 25, "{report:?}");
    }

    #[test]
    fn an_agent_that_reports_to_the_other_region_stops_no_rollout() {
        let mut inventory = Inventory::default();
        let spec = RolloutSpec {
            text: "t".into(),
            selector: Pairs::new(),
            by: "me".into(),
            step_ms: 120_000,
            is_at_once: true,
        };
        inventory.handle(FleetRequest::SetConfig("c".into(), spec), 0, 0).expect("room");
        assert!(inventory.heartbeat(heartbeat(0), 1, 0).expect("room").offer.is_some());

        inventory.stand_by(1000);
        inventory.expire(600_000);
        inventory.advance_rollouts(&BTreeMap::new(), 600_000);
        assert!(inventory.heartbeat(heartbeat(0), 1, 600_000).expect("room").offer.is_some());
    }

    #[test]
    fn the_next_leader_remembers_silent_agents_for_a_week() {
        let (mut first, mut next) = <(Inventory, Inventory)>::default();
        for (number, now_ms) in [(0, 5000), (1, 200_000)] {
            first.heartbeat(heartbeat(number), 2, now_ms).expect("room");
        }
        assert!(first.heartbeat(heartbeat(2), 2, 0).is_err());
        first.expire(200_000);
        first.take_changes().iter().for_each(|(key, entry)| {
            next.load(key, entry.as_ref().expect("new").as_bytes(), 900_000).expect("valid")
        });
        let mut series = AgentSeries::default();
        assert_eq!(
            series.samples(&next.snapshot()).iter().map(|(_, seconds)| *seconds).collect::<Vec<_>>(),
            [5.0, 900.0]
        );
        next.heartbeat(heartbeat(1), 2, FORGOTTEN_AFTER_MS).expect("known");
        next.expire(FORGOTTEN_AFTER_MS + 6000);
        assert_eq!(next.take_changes()[0], ("agents/h0".to_owned(), None));
        assert_eq!(series.samples(&next.snapshot())[1].1.to_bits(), STALE_NAN_BITS);
    }

    #[test]
    fn the_next_leader_ends_the_series_of_retired_and_relabeled_agents() {
        let (mut first, mut next) = <(Inventory, Inventory)>::default();
        (0..3).for_each(|number| _ = first.heartbeat(heartbeat(number), 3, 0).expect("room"));
        let tag = FleetRequest::Tag("h1".into(), [("team".into(), "db".into())].into());
        for request in [FleetRequest::Retire("h0".into()), tag] {
            first.handle(request, 3, 0).expect("known");
        }
        for (key, entry) in first.take_changes() {
            entry.iter().for_each(|entry| next.load(&key, entry.as_bytes(), 0).expect("valid"));
        }
        let mut series = AgentSeries::written_before(&next.snapshot(), &next.ended());
        // Markers are repeated until a write succeeds.
        for _ in 0..2 {
            let mut stale: Vec<_> = (series.samples(&next.snapshot()).iter())
                .filter(|(_, value)| value.to_bits() == STALE_NAN_BITS)
                .map(|(labels, _)| (labels.get("instance").map(str::to_owned), labels.get("team").is_some()))
                .collect();
            stale.sort();
            assert_eq!(stale, [(Some("h0".into()), false), (Some("h1".into()), false)]);
        }
        series.confirm_written();
        next.confirm_ended(&next.ended());
        assert_eq!(series.samples(&next.snapshot()).len(), 2);
        assert_eq!(next.take_changes(), ["ended/h0", "ended/h1"].map(|key| (key.to_owned(), None)));
    }

    #[test]
    fn a_large_inventory_repeats_unchanged_samples_on_every_fourth_write() {
        let (mut inventory, mut series) = <(Inventory, AgentSeries)>::default();
        (0..1000).for_each(|number| _ = inventory.heartbeat(heartbeat(number), 1000, 0).expect("room"));
        let counts = [true, true, true, true, true, false, true, true].map(|is_stored| {
            inventory.heartbeat(heartbeat(0), 1000, 1000).expect("known");
            let count = series.samples(&inventory.snapshot()).len();
            if is_stored {
                series.confirm_written();
            }
            count
        });
        assert_eq!(counts, [1000, 1, 1, 1, 1000, 1, 1000, 1]);
    }

    #[test]
    fn an_outage_neither_silences_nor_revives_an_agent() {
        let mut inventory = Inventory::default();
        for (number, now_ms) in [(0, 5000), (1, 190_000)] {
            inventory.heartbeat(heartbeat(number), 2, now_ms).expect("room");
        }
        inventory.expire(200_000);
        let values: Vec<_> =
            inventory.bridge(200_000..350_000).into_iter().map(|series| series.values).collect();
        assert_eq!(values, [[5.0, 5.0, 5.0], [200.0, 260.0, 320.0]]);
        inventory.expire(355_000);
        assert_eq!(inventory.report(&Listing::default()).silent, 1);
    }
}
