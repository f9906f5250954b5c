//! Health and readiness reports of this node.

use std::collections::BTreeMap;

use saturn_proto::report::RingReport;

use crate::clock;
use crate::core::{Cluster, Refusal};
use crate::membership::pressure::ClientWrite;
use crate::peers::tls::NodeTls;

/// The health of a node, as far as it concerns the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Health {
    /// Why the node's storage rejects writes, if it does.
    pub storage_problem: Option<String>,
    /// The time since which the node may lack writes that the others have, in RFC 3339.
    pub behind_since: Option<String>,
    /// Shards that are not read from this node until its disk is repaired from the others.
    pub lost_shards: usize,
    /// Members that gossip reports alive but that do not respond to this node, with the start time and the
    /// reason.
    pub unreachable: BTreeMap<String, String>,
    /// The recent share of TCP segments that its host retransmitted, if it is large.
    pub resent_segments_ratio: Option<f64>,
    /// When its certificate for other nodes expires, in Unix seconds.
    pub certificate_expires: Option<i64>,
}

impl Cluster {
    /// The report behind `/api/v1/status/ring`.
    pub fn report(&self) -> RingReport {
        self.0.ring.report()
    }

    /// Returns this node's health.
    pub fn health(&self) -> Health {
        let neighbours = &self.0.neighbours;
        Health {
            storage_problem: neighbours.storage_problem(),
            behind_since: neighbours.behind().since_ms().map(clock::rfc3339),
            lost_shards: self.0.lost_shards.shards().len(),
            unreachable: neighbours.unreachable(),
            resent_segments_ratio: neighbours.packets().lost(),
            certificate_expires: self.0.options.tls.as_ref().map(NodeTls::expires),
        }
    }

    /// Checks whether clients should use this node. Returns warnings about problems that do not prevent that.
    ///
    /// # Errors
    ///
    /// If the node is not ready, with the reason.
    pub fn check_ready(&self) -> Result<Vec<String>, Refusal> {
        self.serving()?;
        if !self.0.ring.reaches_a_quorum() {
            return Err(Refusal::Unavailable(
                "too few members are reachable: this node refuses writes and gives incomplete answers to \
                 queries"
                    .into(),
            ));
        }
        let (neighbours, health) = (&self.0.neighbours, self.health());
        let mut remarks = Vec::new();
        if let Some(problem) = health.storage_problem {
            let problem = format!("this node's storage takes no writes: {problem}");
            // If the others have the same problem, this node should still get queries.
            if neighbours.has_healthy() && neighbours.has_storage_stopped() {
                return Err(Refusal::Unavailable(problem));
            }
            remarks.push(problem);
        }
        let behind = |since| {
            format!("This node may miss writes since {since}; it copies them from the other replicas.")
        };
        remarks.extend(health.behind_since.map(behind));
        Ok(remarks)
    }

    /// Marks a client's write as in progress until the returned value is dropped: if this node's clients have to
    /// wait, the other nodes slow down for it.
    pub fn client_write(&self) -> ClientWrite<'_> {
        self.0.neighbours.pressure().begin()
    }
}
