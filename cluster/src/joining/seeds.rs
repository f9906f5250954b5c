//! Resolves the entries of `--cluster.join` to seed addresses.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use saturn_model::format_duration;
use saturn_ring::{Liveness, Member, MemberState};
use tokio::sync::{mpsc, watch};

use crate::membership::gossip::{GossipRequest, GossipView};

/// How often names of the join list are looked up while members are missing.
const RESOLVE_SOON: Duration = Duration::from_secs(5);
/// How often they are looked up otherwise, because their addresses may change.
const RESOLVE_EVERY: Duration = Duration::from_secs(60);
/// How long a look-up may take.
const RESOLVE_WITHIN: Duration = Duration::from_secs(5);

/// The resolved join list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seeds {
    /// All addresses of all entries.
    pub(crate) addresses: Vec<SocketAddr>,
    /// Entries that have never resolved.
    pub(crate) unresolved: Vec<String>,
}

/// Resolves the names of the join list periodically. Their addresses change, and one name may resolve to many
/// members.
pub(crate) struct SeedResolver {
    join: Vec<String>,
    me: Member,
    /// The last addresses of each entry.
    resolved: Vec<Vec<SocketAddr>>,
}

impl SeedResolver {
    pub(crate) fn new(join: Vec<String>, me: Member) -> Self {
        Self { resolved: vec![Vec::new(); join.len()], join, me }
    }

    /// Resolves all entries in parallel. An entry that cannot be resolved keeps its previous addresses.
    pub(crate) async fn resolve(&mut self) -> Seeds {
        let look_up = |entry| tokio::time::timeout(RESOLVE_WITHIN, tokio::net::lookup_host(entry));
        let results = futures::future::join_all(self.join.iter().map(look_up)).await;
        let is_ipv6 = self.me.gossip_addr.is_ipv6();
        for ((entry, resolved), result) in self.join.iter().zip(&mut self.resolved).zip(results) {
            let error = match result {
                Ok(Ok(addresses)) => {
                    // A host may also have addresses of the other IP family, on which no node listens.
                    let (same_family, others): (Vec<_>, Vec<_>) =
                        addresses.partition(|address| address.is_ipv6() == is_ipv6);
                    *resolved = if same_family.is_empty() { others } else { same_family };
                    continue;
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {}", format_duration(RESOLVE_WITHIN)),
            };
            tracing::info!(entry, error, "cannot resolve an entry of --cluster.join");
        }
        let mut addresses: Vec<SocketAddr> = self.resolved.iter().flatten().copied().collect();
        addresses.sort_unstable();
        addresses.dedup();
        let never = self.join.iter().zip(&self.resolved).filter(|(_, resolved)| resolved.is_empty());
        Seeds { addresses, unresolved: never.map(|(entry, _)| entry.clone()).collect() }
    }

    /// Resolves the names forever, more often while members are missing.
    pub(crate) async fn run(
        mut self,
        seeds: watch::Sender<Seeds>,
        view: watch::Receiver<GossipView>,
        gossip: mpsc::Sender<GossipRequest>,
    ) {
        if self.join.is_empty() {
            return std::future::pending().await;
        }
        loop {
            let now = self.resolve().await;
            let are_all_there = {
                let view = view.borrow();
                let is_alive = |state: &&MemberState| state.liveness != Liveness::Down;
                let alive: BTreeSet<SocketAddr> =
                    view.members.iter().filter(is_alive).map(|state| state.member.gossip_addr).collect();
                alive.len() > 1 && now.addresses.iter().all(|seed| alive.contains(seed))
            };
            if *seeds.borrow() != now {
                if gossip.send(GossipRequest::SetSeeds(now.addresses.clone())).await.is_err() {
                    return; // The node is stopping.
                }
                seeds.send_replace(now);
            }
            tokio::time::sleep(if are_all_there { RESOLVE_EVERY } else { RESOLVE_SOON }).await;
        }
    }
}
