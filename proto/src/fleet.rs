//! What agents and the cluster tell each other besides samples, and what operators see of it. All of it is JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Where agents send a [`Heartbeat`].
pub const HEARTBEAT_PATH: &str = "/api/v1/agents/heartbeat";
/// Has the value `replay` in a request with samples that have waited. A busy node refuses these first.
pub const LANE_HEADER: &str = "x-saturn-lane";
/// In the answer to a write: the receiver takes samples in any order, and replay at so many times real time.
pub const REPLAY_RATE_HEADER: &str = "x-saturn-replay-rate";

/// What an agent says about itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Heartbeat {
    /// The label `instance` of its host.
    pub name: String,
    /// Tells two hosts with one name apart.
    pub boot_id: String,
    /// The labels that it adds to all series.
    pub labels: BTreeMap<String, String>,
    /// Its version, and the host's system, kernel, CPUs, memory and addresses.
    pub facts: BTreeMap<String, String>,
    /// Until the next heartbeat, at most.
    pub interval_ms: u32,
    /// How far its clock is ahead of the cluster's.
    pub clock_offset_ms: i64,
    /// Targets whose last scrape succeeded.
    pub targets_up: usize,
    /// The other targets.
    pub targets_down: usize,
    /// Samples in its spool.
    pub waiting_samples: u64,
    /// Size of its spool.
    pub spool_bytes: u64,
    /// The first few things that are wrong.
    pub problems: Vec<String>,
    /// Whether it takes remote configurations.
    pub takes_config: bool,
    /// The id of the remote configuration that it runs.
    pub running: Option<String>,
    /// Whether that has yet to prove itself.
    pub is_on_probation: bool,
    /// The last one that it did not keep.
    pub refused: Option<RefusedConfig>,
    /// The host is taken away for good.
    pub retires: bool,
}

/// A remote configuration that an agent did not keep.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RefusedConfig {
    /// See [`Offer::id`].
    pub id: String,
    /// In words.
    pub reason: String,
}

/// The answer to a heartbeat.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HeartbeatAnswer {
    /// The cluster's time.
    pub now_ms: i64,
    /// `None`: the agent is to run its own file alone.
    pub offer: Option<Offer>,
}

/// A version of a remote configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Offer {
    /// `NAME@VERSION`.
    pub id: String,
    /// YAML. An agent that runs it or has refused it does not get it again.
    pub text: String,
}

/// What the cluster knows about an agent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AgentReport {
    /// What it said last.
    #[serde(flatten)]
    pub heartbeat: Heartbeat,
    /// When that was.
    pub last_seen_ms: i64,
    /// Whether it has missed two heartbeats.
    pub is_silent: bool,
    /// Set by operators. They win over its labels.
    pub tags: BTreeMap<String, String>,
    /// The id of the remote configuration that it is to run.
    pub offered: Option<String>,
}

/// Some of a tenant's agents, those with trouble first, and its remote configurations.
#[derive(Debug, Serialize, Deserialize)]
pub struct FleetReport {
    /// As many as were asked for.
    pub agents: Vec<AgentReport>,
    /// How many there are of those that were asked for.
    pub total: usize,
    /// How many of them are silent.
    pub silent: usize,
    /// By their names.
    pub configs: Vec<ConfigReport>,
}

/// How far the latest version of a remote configuration has come.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigReport {
    /// See [`Offer::id`].
    pub id: String,
    /// The labels, tags or facts of the agents that it is for.
    pub selector: BTreeMap<String, String>,
    /// Who wrote it.
    pub by: String,
    /// `1 agent`, `1 %`, `10 %`, `100 %`, `done` or `stopped`.
    pub state: String,
    /// Why it stopped.
    pub reason: Option<String>,
    /// Agents that it is for.
    pub agents: usize,
    /// Those that run it.
    pub running: usize,
    /// Those that refused it, or fell silent with it.
    pub failed: usize,
}
