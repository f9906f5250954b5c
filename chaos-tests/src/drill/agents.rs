//! Two agents that know the nodes of both regions. One of them stays on the last release.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::deployment::{Deployment, Region};
use crate::load::probe::samples_of;
use crate::{Agent, Endpoint, now_ms};

const NAMES: [&str; 2] = ["upgraded", "old"];
/// Two intervals, and some jitter.
const RESTART_GAP_MS_MAX: i64 = 11_000;

pub(super) struct Agents {
    agents: Vec<Agent>,
    /// When the first one was restarted with the new release.
    upgraded_ms: Option<i64>,
}

impl Agents {
    pub(super) fn start(deployment: &Deployment, tenant: &str) -> Result<Self> {
        let key_file = deployment.dir.join("agent.key");
        std::fs::write(&key_file, deployment.key(tenant))?;
        let mut endpoints = Vec::new();
        for (priority, region) in Region::ALL.into_iter().enumerate() {
            let cluster = deployment.cluster(region);
            endpoints.extend(
                (0..cluster.size()).map(|node| json!({"url": cluster.url(node), "priority": priority})),
            );
        }

        let mut agents = Vec::new();
        for name in NAMES {
            let mut agent = Agent::new(json!({"agent": {
                "instance": name, "tenant": tenant, "endpoints": endpoints, "interval": "5s", "containers": "off",
                "bearer_token_file": key_file, "tls_config": {"ca_file": deployment.ca_file()},
            }}))?;
            let mut old = Command::new(deployment.old_server.with_file_name("saturn-agent"));
            agent.restart_as(old.args(agent.command().get_args()))?;
            agents.push(agent);
        }
        Ok(Self { agents, upgraded_ms: None })
    }

    pub(super) fn upgrade_one(&mut self) -> Result<()> {
        self.upgraded_ms = Some(now_ms());
        self.agents[0].restart()
    }

    /// Fails unless every collection until `end_ms` is stored. A counter rises by the same step with each.
    pub(super) async fn check(&self, endpoint: &Endpoint, end_ms: i64) -> Result<()> {
        for name in NAMES {
            let rounds =
                samples_of(endpoint, &format!("saturn_agent_rounds_total{{instance='{name}'}}")).await?;
            let last_ms = rounds.last().context("no collection")?.0;
            ensure!(last_ms >= end_ms, "the samples of agent {name} end at {last_ms}");

            // After a restart, the counter begins again. A busy agent may skip a collection, which it does not count.
            let step = rounds[0].1;
            for pair in rounds.windows(2).filter(|pair| pair[0].0 < end_ms) {
                let (before_ms, before) = pair[0];
                let (after_ms, after) = pair[1];
                let is_upgrade = name == NAMES[0]
                    && self.upgraded_ms.is_some_and(|ms| (before_ms..=after_ms).contains(&ms));
                let expected = if is_upgrade { step } else { before + step };
                ensure!(after == expected, "agent {name} has the collections {pair:?}");
                ensure!(
                    !is_upgrade || after_ms - before_ms <= RESTART_GAP_MS_MAX,
                    "its upgrade lost samples: {pair:?}"
                );
            }
        }
        Ok(())
    }

    pub(super) async fn check_fleet(&self, endpoint: &Endpoint) -> Result<()> {
        let fleet = endpoint.data("/api/v1/agents", &[]).await?;
        ensure!(fleet["total"] == self.agents.len(), "the fleet is {fleet}");
        Ok(())
    }
}
