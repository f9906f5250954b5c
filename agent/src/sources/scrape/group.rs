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

use crate::client::{self, HttpClient};
use crate::clock::hash;
use crate::config::agent::GroupConfig as Settings;
use crate::output::Output;

/// The path at which an agent serves its group name and its own name.
pub(crate) const MEMBER_PATH: &str = "/-/member";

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

    async fn probe(&self, client: &HttpClient, group: &str, peer: SocketAddr) -> anyhow::Result<()> {
        let request = client.get(&format!("http://{peer}{MEMBER_PATH}").try_into()?).await?;
        let (peer_group, name): (String, String) = client::json(client::send(request).await?).await?;
        self.last_seen.borrow_mut().extend((peer_group == group).then(|| (name, Instant::now())));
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
                        .map(|address| self.probe(&client, &settings.name, address)),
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
