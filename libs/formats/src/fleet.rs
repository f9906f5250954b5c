//! JSON messages of fleet management: agent heartbeats, remote configurations, and the reports for operators.

use std::collections::BTreeMap;

use saturn_model::Matcher;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where agents send a [`Heartbeat`].
pub const HEARTBEAT_PATH: &str = "/api/v1/agents/heartbeat";
/// The header that has the value `replay` in requests from the replay queue. A busy node rejects these first.
pub const QUEUE_HEADER: &str = "x-saturn-lane";
/// The header in which an agent sends its name, escaped to ASCII, for the rate limit per agent.
pub const AGENT_HEADER: &str = "x-saturn-agent";
/// A response header of writes. It says that the receiver accepts out-of-order samples, and gives the allowed
/// replay rate as a multiple of real time.
pub const REPLAY_RATE_HEADER: &str = "x-saturn-replay-rate";

/// The status that an agent reports periodically.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Heartbeat {
    /// The `instance` label of its host.
    pub name: String,
    /// Distinguishes two hosts with the same name.
    pub boot_id: String,
    /// The labels that it adds to all series.
    pub labels: BTreeMap<String, String>,
    /// Its version, and the host's system, kernel, CPUs, memory and addresses.
    pub facts: BTreeMap<String, String>,
    /// Maximum time until the next heartbeat.
    pub interval_ms: u32,
    /// How far its clock is ahead of the cluster's.
    pub clock_offset_ms: i64,
    /// Targets whose last scrape succeeded.
    pub targets_up: usize,
    /// Targets whose last scrape failed.
    pub targets_down: usize,
    /// Samples in its spool.
    pub waiting_samples: u64,
    /// Size of its spool.
    pub spool_bytes: u64,
    /// Its first few current problems.
    pub problems: Vec<String>,
    /// Whether it accepts remote configurations.
    pub takes_config: bool,
    /// The id of the remote configuration that it runs.
    pub running: Option<String>,
    /// Whether that configuration is still in its trial period.
    pub is_on_probation: bool,
    /// The last remote configuration that it rejected.
    pub refused: Option<RejectedConfig>,
    /// Whether the host is being decommissioned.
    pub retires: bool,
}

/// A remote configuration that an agent rejected or rolled back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "RefusedConfig")]
#[schemars(rename = "RejectedConfig")]
pub struct RejectedConfig {
    /// `NAME@VERSION`.
    pub id: String,
    /// A human-readable reason.
    pub reason: String,
}

/// The response to a heartbeat.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[serde(rename = "HeartbeatAnswer")]
#[schemars(rename = "HeartbeatResponse")]
pub struct HeartbeatResponse {
    /// The cluster's time.
    pub now_ms: i64,
    /// The remote configuration to run. With `None`, the agent runs only its local file.
    pub offer: Option<ConfigOffer>,
    /// The tags that the agent adds to its samples. With `None`, it keeps those that it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_tags: Option<BTreeMap<String, String>>,
    /// How the agent may leave out steady samples. With `None`, it sends all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sampling: Option<SamplingPolicy>,
}

/// The bounds of adaptive sampling for an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SamplingPolicy {
    /// By which share of a gauge's value the last sample may differ from it.
    pub tolerance: f64,
    /// How far the tenant's queries and aggregation rules look back for a sample.
    pub lookback_ms: i64,
    /// Metrics whose name matches any of these keep all samples.
    #[schemars(with = "Vec<BTreeMap<String, String>>")]
    pub except_metrics: Vec<Matcher>,
}

/// A version of a remote configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Offer")]
#[schemars(rename = "ConfigOffer")]
pub struct ConfigOffer {
    /// `NAME@VERSION`.
    pub id: String,
    /// The configuration as YAML. It is not sent again to an agent that runs it or has rejected it.
    pub text: String,
}

/// The cluster's record of one agent.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct AgentReport {
    /// Its last heartbeat.
    #[serde(flatten)]
    pub heartbeat: Heartbeat,
    /// The time of that heartbeat.
    pub last_seen_ms: i64,
    /// Whether it has missed two heartbeats.
    pub is_silent: bool,
    /// Tags set by operators. They take precedence over its labels.
    pub tags: BTreeMap<String, String>,
    /// The id of the remote configuration that it is to run.
    pub offered: Option<String>,
}

/// A list of a tenant's agents, those with problems first, and the tenant's remote configurations.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FleetReport {
    /// The matching agents, up to the requested limit.
    pub agents: Vec<AgentReport>,
    /// Total number of matching agents.
    pub total: usize,
    /// Number of matching agents that have missed two heartbeats.
    pub silent: usize,
    /// The remote configurations, sorted by name.
    pub configs: Vec<ConfigReport>,
}

/// The rollout progress of the latest version of a remote configuration.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigReport {
    /// `NAME@VERSION`.
    pub id: String,
    /// The labels, tags or facts that select its agents.
    pub selector: BTreeMap<String, String>,
    /// Its author.
    pub by: String,
    /// `1 agent`, `1 %`, `10 %`, `100 %`, `done` or `stopped`.
    pub state: String,
    /// The reason why the rollout stopped.
    pub reason: Option<String>,
    /// Number of agents that it selects.
    pub agents: usize,
    /// Number of those that run it.
    pub running: usize,
    /// Number of those that rejected it, or stopped sending heartbeats while running it.
    pub failed: usize,
}
