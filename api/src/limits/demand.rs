//! The cluster-wide demand for a rate limit, as the nodes report it to the leader of a shard.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_ring::NodeId;
use serde::{Deserialize, Serialize};

use crate::limits::token_bucket::{Resource, Subject};

/// Time between two reports.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// How long a report is valid.
const VALID_FOR: Duration = Duration::from_secs(8);

/// The rate at which a subject requests a resource from one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Demand {
    #[serde(rename = "payer")]
    pub(crate) subject: Subject,
    #[serde(rename = "good")]
    pub(crate) resource: Resource,
    pub(crate) per_second: f64,
}

/// The latest report of each node, with its time.
type ByNode = HashMap<NodeId, (Instant, f64)>;

/// The reports that this node has received as a shard leader.
#[derive(Default)]
pub(crate) struct DemandTable(Mutex<HashMap<(Subject, Resource), ByNode>>);

impl DemandTable {
    /// Records a node's report. Returns the total demand on all nodes, in the same order.
    pub(crate) fn report(&self, node: &NodeId, demands: Vec<Demand>) -> Vec<f64> {
        let now = Instant::now();
        let mut all = self.0.lock();
        all.retain(|_, nodes| {
            nodes.retain(|_, (at, _)| now.duration_since(*at) < VALID_FOR);
            !nodes.is_empty()
        });
        let total = |Demand { subject, resource, per_second }| {
            let nodes = all.entry((subject, resource)).or_default();
            nodes.insert(node.clone(), (now, per_second));
            nodes.values().map(|(_, per_second)| per_second).sum()
        };
        demands.into_iter().map(total).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_counts_once() {
        let demands = DemandTable::default();
        let report = |node, per_second| {
            let subject = Subject::Key("k".into());
            let node = NodeId::new(node).expect("valid");
            demands.report(&node, vec![Demand { subject, resource: Resource::Samples, per_second }])
        };
        assert_eq!(report("a", 5.0), [5.0]);
        assert_eq!(report("b", 7.0), [12.0]);
        assert_eq!(report("a", 1.0), [8.0]);
    }
}
