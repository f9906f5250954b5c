//! The series that record when each agent was last seen, and what it reported. This module does no I/O.

use std::collections::HashSet;
use std::sync::Arc;

use saturn_formats::fleet::AgentReport;
use saturn_model::{Labels, LabelsBuilder, METRIC_NAME, STALE_NAN_BITS, SeriesColumns};

const LAST_SEEN: &str = "saturn_agent_last_seen_timestamp_seconds";

fn labels_of(agent: &AgentReport) -> LabelsBuilder {
    let mut labels = LabelsBuilder::new();
    agent.heartbeat.labels.iter().chain(&agent.tags).for_each(|(name, value)| _ = labels.set(name, value));
    labels.set("instance", &agent.heartbeat.name).set("job", "saturn-agent");
    labels
}

/// The samples that say when an agent was last seen, for each of `times`.
pub(super) fn last_seen_at(agent: &AgentReport, times: &[i64]) -> SeriesColumns {
    let values = times.iter().map(|time| (agent.last_seen_ms.min(*time) / 1000) as f64).collect();
    SeriesColumns::floats(labels_of(agent).set(METRIC_NAME, LAST_SEEN).build(), times.to_vec(), values)
}

/// The series that were written last.
#[derive(Default)]
pub(super) struct AgentSeries(HashSet<Labels>);

impl AgentSeries {
    /// The samples of all agents, including silent ones, and stale markers for the series that ended since the
    /// last call.
    pub(super) fn samples(&mut self, agents: &[Arc<AgentReport>]) -> Vec<(Labels, f64)> {
        let mut samples = Vec::new();
        for agent in agents {
            let (AgentReport { heartbeat, last_seen_ms, is_silent, .. }, mut labels) =
                (&**agent, labels_of(agent));
            samples.push((labels.set(METRIC_NAME, LAST_SEEN).build(), (last_seen_ms / 1000) as f64));
            if !is_silent && !heartbeat.facts.is_empty() {
                let offset = heartbeat.clock_offset_ms as f64 / 1000.0;
                samples.push((labels.set(METRIC_NAME, "saturn_agent_clock_offset_seconds").build(), offset));
                let facts =
                    ["version", "os", "kernel", "arch"].map(|name| heartbeat.facts.get_key_value(name));
                facts.into_iter().flatten().for_each(|(name, value)| _ = labels.set(name, value));
                samples.push((labels.set(METRIC_NAME, "saturn_agent_info").build(), 1.0));
            }
        }
        let before =
            std::mem::replace(&mut self.0, samples.iter().map(|(labels, _)| labels.clone()).collect());
        samples.extend(
            before.difference(&self.0).map(|labels| (labels.clone(), f64::from_bits(STALE_NAN_BITS))),
        );
        samples
    }

    /// Forgets the series of agents that another partition has taken over, so that they get no stale marker.
    pub(super) fn forget(&mut self, is_moved: impl Fn(&str) -> bool) {
        self.0.retain(|labels| !labels.get("instance").is_some_and(&is_moved));
    }
}
