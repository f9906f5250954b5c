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

use crate::client::{self, Client};
use crate::clock::hash;
use crate::config::agent::Group as Settings;
use crate::outlet::Outlet;

/// The path at which an agent serves its group name and its own name.
pub(crate) const MEMBER_PATH: &str = "/-/member";

pub(super) struct Group {
    me: String,
    /// A quarter of the shortest scrape interval. A peer counts as dead after three of these, so its targets
    /// miss at most one scrape.
    look_every: Duration,
    heard: RefCell<HashMap<String, Instant>>,
}

impl Group {
    pub(super) fn new(me: &str, shortest_interval: Duration) -> Self {
        Self { me: me.to_owned(), look_every: shortest_interval / 4, heard: RefCell::default() }
    }

    pub(super) fn owns(&self, target: u64) -> bool {
        let rank = |member: &str| hash(&[member, &target.to_string()]);
        self.heard
            .borrow()
            .iter()
            .all(|(other, heard)| heard.elapsed() > 3 * self.look_every || rank(other) <= rank(&self.me))
    }

    async fn ask(&self, client: &Client, group: &str, peer: SocketAddr) -> anyhow::Result<()> {
        let request = client.get(&format!("http://{peer}{MEMBER_PATH}").try_into()?).await?;
        let (its_group, name): (String, String) = client::json(client::send(request).await?).await?;
        self.heard.borrow_mut().extend((its_group == group).then(|| (name, Instant::now())));
        Ok(())
    }

    pub(super) async fn follow(&self, settings: &Settings, outlet: &Outlet) {
        let client = Client::new(&Default::default());
        loop {
            let next = tokio::time::Instant::now() + self.look_every;
            let asking = settings.peers.iter().map(async |peer| {
                let addresses =
                    outlet.health.note(&format!("peer {peer}"), tokio::net::lookup_host(peer).await);
                join_all(
                    addresses.into_iter().flatten().map(|address| self.ask(&client, &settings.name, address)),
                )
                .await
            });
            let _ = tokio::time::timeout_at(next, join_all(asking)).await;
            self.heard
                .borrow_mut()
                .retain(|name, heard| *name != self.me && heard.elapsed() <= 3 * self.look_every);
            outlet.health.set("group_members", (self.heard.borrow().len() + 1) as f64);
            tokio::time::sleep_until(next).await;
        }
    }
}
