//! The documents of an inventory that a standby region gets: `configs/NAME` and, for agents with tags, `tags/NAME`.

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_formats::fleet::{AgentReport, Heartbeat};
use serde_json::json;

use super::{FleetRequest, INTERVAL_MS, Inventory, InventoryError, TaggedAgent};
use crate::fleet::rollout::Rollout;

impl FleetRequest {
    /// The request that stores or removes a document. `None` if it is invalid.
    pub(crate) fn import(path: &str, content: Option<&str>) -> Option<Self> {
        Some(match path.split_once('/')? {
            ("configs", name) => {
                Self::CopyConfig(name.to_owned(), content.map(serde_json::from_str).transpose().ok()?)
            }
            ("tags", name) => {
                Self::CopyAgent(name.to_owned(), content.map(serde_json::from_str).transpose().ok()?)
            }
            _ => return None,
        })
    }
}

impl Inventory {
    /// The documents of this partition.
    pub(super) fn export(&self) -> BTreeMap<String, String> {
        let configs = self.configs.iter().filter(|_| self.partitions.is_primary());
        let configs = configs.map(|(name, rollout)| (format!("configs/{name}"), json!(rollout).to_string()));

        let document = |agent: &AgentReport| {
            let tagged = TaggedAgent { labels: agent.heartbeat.labels.clone(), tags: agent.tags.clone() };
            (format!("tags/{}", agent.heartbeat.name), json!(tagged).to_string())
        };
        configs.chain(self.reports().filter(|agent| !agent.tags.is_empty()).map(document)).collect()
    }

    pub(super) fn copy_config(&mut self, name: String, rollout: Option<Box<Rollout>>) {
        self.changed.insert(format!("configs/{name}"));
        let Some(rollout) = rollout else {
            self.configs.remove(&name);
            return;
        };

        let version = rollout.latest.id.rsplit('@').next().and_then(|number| number.parse().ok());
        self.last_version = self.last_version.max(version.unwrap_or(0));
        self.configs.insert(name, *rollout);
    }

    pub(super) fn copy_agent(
        &mut self,
        name: String,
        agent: Option<TaggedAgent>,
        now_ms: i64,
    ) -> Result<(), InventoryError> {
        let Some(TaggedAgent { labels, tags }) = agent else {
            self.remove(&name);
            return Ok(());
        };

        let heartbeat = Heartbeat { name, labels, interval_ms: INTERVAL_MS, ..Heartbeat::default() };
        self.put(AgentReport { heartbeat, tags, last_seen_ms: now_ms, is_silent: false, offered: None })
    }

    /// Treats the agents as just seen, because their heartbeats go to the primary region. After a failover, those that still
    /// report there must not stop a rollout by their silence, so they count as not reached.
    pub(crate) fn stand_by(&mut self, now_ms: i64) {
        self.bridge(now_ms..now_ms);
        for agent in self.agents.values_mut().filter(|agent| agent.report.offered.is_some()) {
            Arc::make_mut(&mut agent.report).offered = None;
            self.changed.insert(format!("agents/{}", agent.report.heartbeat.name));
        }
    }
}
