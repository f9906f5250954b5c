//! Shards targets across a group of agents by rendezvous hashing. The agents probe each other directly, so
//! sharding works while the cluster is unreachable.
//!
//! Two agents that cannot reach each other both scrape a target with the same timestamps, and the storage
//! keeps one sample.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures::future::join_all;
use http::StatusCode;

use crate::client::{self, HttpClient};
use crate::clock::hash;
use crate::config::agent::GroupConfig as Settings;
use crate::health::Health;
use crate::output::Output;
use crate::server;

/// The path at which an agent serves its group name and its own name.
pub(crate) const MEMBER_PATH: &str = "/-/member";

/// The response header with the number of the agent's service discoveries that have not succeeded yet.
const UNDISCOVERED: &str = "saturn-undiscovered";

/// The response at [`MEMBER_PATH`].
pub(crate) fn describe_member(group: &str, output: &Output) -> server::Response {
    let body = serde_json::json!([group, output.config.agent.instance]).to_string();
    let mut response = server::response(StatusCode::OK, "application/json", body);
    response.headers_mut().insert(UNDISCOVERED, output.health.undiscovered().len().into());
    response
}

pub(super) struct AgentGroup {
    own_name: String,
    /// A quarter of the shortest scrape interval. A peer counts as dead after three of these, so its targets
    /// miss at most one scrape.
    probe_interval: Duration,
    last_seen: RefCell<HashMap<String, Instant>>,
}

impl AgentGroup {
    pub(super) fn new(own_name: &str, shortest_interval: Duration) -> Self {
        Self {
            own_name: own_name.to_owned(),
            probe_interval: shortest_interval / 4,
            last_seen: RefCell::default(),
        }
    }

    pub(super) fn owns(&self, target: u64) -> bool {
        let rank = |member: &str| hash(&[member, &target.to_string()]);
        self.last_seen.borrow().iter().all(|(other, last_seen)| {
            last_seen.elapsed() > 3 * self.probe_interval || rank(other) <= rank(&self.own_name)
        })
    }

    async fn probe(
        &self,
        client: &HttpClient,
        group: &str,
        peer: SocketAddr,
        health: &Health,
    ) -> anyhow::Result<()> {
        let request = client.get(&format!("http://{peer}{MEMBER_PATH}").try_into()?).await?;
        let response = client::send(request).await?;
        let undiscovered =
            response.headers().get(UNDISCOVERED).and_then(|count| count.to_str().ok()?.parse().ok());
        let (peer_group, name): (String, String) = client::json(response).await?;
        if peer_group != group {
            return Ok(());
        }

        // A peer that knows fewer targets would not scrape its share of them.
        if undiscovered.is_some_and(|count: usize| count > health.undiscovered().len()) {
            self.last_seen.borrow_mut().remove(&name);
        } else {
            self.last_seen.borrow_mut().insert(name, Instant::now());
        }
        Ok(())
    }

    pub(super) async fn run(&self, settings: &Settings, output: &Output) {
        let client = HttpClient::new(&Default::default());
        loop {
            let next = tokio::time::Instant::now() + self.probe_interval;
            let probes = settings.peers.iter().map(async |peer| {
                let addresses =
                    output.health.record(&format!("peer {peer}"), tokio::net::lookup_host(peer).await);
                join_all(
                    addresses
                        .into_iter()
                        .flatten()
                        .map(|address| self.probe(&client, &settings.name, address, &output.health)),
                )
                .await
            });
            let _ = tokio::time::timeout_at(next, join_all(probes)).await;
            self.last_seen.borrow_mut().retain(|name, last_seen| {
                *name != self.own_name && last_seen.elapsed() <= 3 * self.probe_interval
            });
            output.health.set("group_members", (self.last_seen.borrow().len() + 1) as f64);
            tokio::time::sleep_until(next).await;
        }
    }
}
