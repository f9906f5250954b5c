//! Health and readiness reports of this node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use saturn_model::ShardId;
use saturn_proto::report::{BlockedReport, RingReport};

use crate::handle::{Cluster, ClusterError};
use crate::membership::backpressure::ClientWriteGuard;
use crate::membership::disk_monitor::HUNG_AFTER;
use crate::peers::tls::NodeTls;
use crate::runtime::clock;

/// The health of a node, as far as it concerns the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterHealth {
    /// Why the node's storage rejects writes, if it does.
    pub storage_problem: Option<String>,
    /// The latency of the last probe of its disk, or `None` if that failed.
    pub disk_latency: Option<Duration>,
    /// Set if its disk hangs, or is much slower than those of the other members.
    pub disk_problem: Option<String>,
    /// The time since which the node may lack writes that the others have, in RFC 3339.
    pub lagging_since: Option<String>,
    /// Shards in which this node has lost data that it has yet to repair.
    pub lost_shards: usize,
    /// Members that gossip reports alive but that do not respond to this node, with the start time and the
    /// reason.
    pub unreachable: BTreeMap<String, String>,
    /// The recent share of TCP segments that its host retransmitted, if it is large.
    pub resent_segments_ratio: Option<f64>,
    /// When its certificate for other nodes expires, in Unix seconds.
    pub certificate_expires: Option<i64>,
    /// Descriptions of its flags that have no effect.
    pub ignored_flags: Vec<String>,
}

impl Cluster {
    /// The report behind `/api/v1/status/ring`.
    pub fn report(&self) -> RingReport {
        self.0.ring.report()
    }

    /// Returns this node's health.
    pub fn health(&self) -> ClusterHealth {
        let peer_health = &self.0.peer_health;
        let disk_latency = peer_health.disk().probes().latest();
        ClusterHealth {
            disk_latency,
            disk_problem: self.disk_problem(),
            storage_problem: peer_health.storage_problem(),
            lagging_since: peer_health.catch_up().since_ms().map(clock::rfc3339),
            lost_shards: self.0.healing.lost_shards(),
            unreachable: peer_health.unreachable(),
            resent_segments_ratio: peer_health.packet_loss().high_ratio(),
            certificate_expires: self.0.options.tls.as_ref().map(NodeTls::expires),
            ignored_flags: self.0.ring.ignored_flags().iter().map(ToString::to_string).collect(),
        }
    }

    fn disk_problem(&self) -> Option<String> {
        let condition = self.0.peer_health.condition();
        let seconds = self.0.peer_health.disk().probes().slowest().unwrap_or_default().as_secs_f64();
        let problem = if condition.is_disk_hung {
            "hangs"
        } else if condition.is_disk_slow {
            "is much slower than those of the other nodes"
        } else {
            return None;
        };
        Some(format!("the disk {problem}: a recent probe has taken {seconds:.1}s (err-saturn-disk-slow)"))
    }

    /// Why rules and notifications cannot work for some shards, as far as this node sees.
    pub fn quorum_problem(&self) -> Option<String> {
        if self.serving().is_err() {
            return Some(format!("it cannot join the cluster: {}", self.waiting_for()));
        }

        let mut unusable = self.0.peer_health.impairments().borrow().unusable_disks.clone();
        unusable.extend(self.0.peer_health.rejecting_writes());
        let shards = self.0.ring.unavailable_shards(&unusable).len();
        (shards > 0).then(|| format!("for {shards} shards, too few replicas are reachable and accept writes"))
    }

    /// Records that `setting`, a flag or a tenant setting, has blocked something on this node.
    pub fn record_blocked(&self, setting: &'static str, subject: &str) {
        self.0.blocked.record(setting, subject);
    }

    /// The requests and rules that this node has blocked in the last day.
    pub fn blocked(&self) -> Vec<BlockedReport> {
        self.0.blocked.report()
    }

    /// The shards for which this node does not reach a quorum with working disks.
    pub fn unavailable_shards(&self) -> BTreeSet<ShardId> {
        let unusable = self.0.peer_health.impairments().borrow().unusable_disks.clone();
        self.0.ring.unavailable_shards(&unusable)
    }

    /// Checks whether clients should use this node. Returns warnings about problems that do not prevent that.
    ///
    /// # Errors
    ///
    /// If the node is not ready, with the reason.
    pub fn check_ready(&self) -> Result<Vec<String>, ClusterError> {
        self.serving()?;
        if !self.0.ring.reaches_a_quorum() {
            return Err(ClusterError::Unavailable(
                "too few members are reachable: this node rejects writes and returns incomplete query \
                 results (err-saturn-members-unreachable)"
                    .into(),
            ));
        }
        let (peer_health, health) = (&self.0.peer_health, self.health());
        let mut warnings = Vec::new();
        if let Some(problem) = health.storage_problem {
            let problem = format!("this node's storage rejects writes: {problem}");
            // If the others have the same problem, this node should still get queries.
            if peer_health.has_healthy() && peer_health.has_storage_stopped() {
                return Err(ClusterError::Unavailable(problem));
            }
            warnings.push(problem);
        }
        if let Some(problem) = health.disk_problem {
            let has_hung = peer_health.disk().probes().slowest() >= Some(HUNG_AFTER);
            if has_hung && peer_health.condition().is_disk_slow {
                return Err(ClusterError::Unavailable(problem));
            }
            warnings.push(problem);
        }
        let lagging = |since| {
            format!(
                "This node may be missing writes since {since}; it is catching up from the other replicas."
            )
        };
        warnings.extend(health.lagging_since.map(lagging));
        Ok(warnings)
    }

    /// Marks a client's write as in progress until the returned value is dropped: if this node's clients have to
    /// wait, the other nodes slow down for it.
    pub fn client_write(&self) -> ClientWriteGuard<'_> {
        self.0.peer_health.backpressure().begin()
    }
}
