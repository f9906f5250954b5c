//! Checks of the certificates between nodes, and the revocation of users' sessions.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use saturn_proto::report::{CredentialKind, CredentialReport};
use saturn_ring::{MemberChange, TenantConfigs};

use crate::handle::{Cluster, ClusterError};
use crate::peers::tls::NodeTls;
use crate::runtime::clock;

/// The number of peers whose turn it is in a round. As many that have failed are tried again.
const PEERS_PER_ROUND: usize = 3;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes new handshakes with the other nodes, a few at a time.
#[derive(Default)]
pub struct PeerHandshakes {
    turn: usize,
    failed: BTreeMap<String, rustls::Error>,
}

impl PeerHandshakes {
    /// Runs a round. Returns `None` if the nodes do not use TLS.
    pub async fn check(&mut self, cluster: &Cluster) -> Option<CredentialReport> {
        let tls = cluster.0.options.tls.as_ref()?;
        let peers = cluster.live_addresses();
        self.failed.retain(|id, _| peers.contains_key(id));

        let in_turn = peers.keys().cycle().skip(self.turn % peers.len().max(1)).take(PEERS_PER_ROUND);
        let chosen = in_turn.chain(self.failed.keys().take(PEERS_PER_ROUND));
        let chosen = BTreeMap::from_iter(chosen.map(|id| (id.clone(), peers[id])));
        self.turn += PEERS_PER_ROUND;

        let probe =
            async |(id, address)| (id, tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.probe(address)).await);
        for (id, outcome) in futures::future::join_all(chosen.into_iter().map(probe)).await {
            match outcome {
                Ok(Err(error)) => self.failed.insert(id, error),
                _ => self.failed.remove(&id),
            };
        }

        let problem =
            self.failed.iter().next().map(|(id, error)| format!("a new connection to {id} fails: {error}"));
        Some(CredentialReport { kind: CredentialKind::Peers, name: String::new(), problem, expires: None })
    }
}

impl Cluster {
    /// The state of the files in `--cluster.tls-dir`, if that is set.
    pub fn certificate_report(&self) -> Option<CredentialReport> {
        self.0.options.tls.as_ref().map(NodeTls::report)
    }

    /// The gRPC addresses of the other live members.
    fn live_addresses(&self) -> BTreeMap<String, SocketAddr> {
        let me = self.0.node.me.id.as_str();
        let live =
            self.report().members.into_iter().filter(|member| member.state == "alive" && member.id != me);
        live.filter_map(|member| Some((member.id, member.grpc_address?.parse().ok()?))).collect()
    }

    /// Whether a session that a user got at this time is revoked. A node that waits for the others knows the
    /// revocations from before its restart.
    pub fn is_session_revoked(&self, user: &str, issued_ms: i64) -> bool {
        self.leader_client()
            .is_ok_and(|client| client.placement.load().tenants.is_session_revoked(user, issued_ms))
    }

    /// Ends the sessions and tokens that a user has got so far. Returns when that is in force.
    ///
    /// # Errors
    ///
    /// If it is not in force yet.
    pub async fn revoke_sessions(&self, user: &str) -> Result<(), ClusterError> {
        let now_ms = clock::unix_ms();
        let changes = self.leader_client()?.placement.load().tenants.session_revocation(user, now_ms);
        let changes = changes.map_err(|error| ClusterError::Invalid(error.to_string()))?;

        let is_done = |tenants: &TenantConfigs| tenants.is_session_revoked(user, now_ms);
        self.commit_and_wait(MemberChange::SetTenant { tenant: None, changes }, is_done).await
    }
}
