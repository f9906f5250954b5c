//! The cluster-wide demand for a rate limit, as the nodes report it to the leader of a shard.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_ring::NodeId;
use serde::{Deserialize, Serialize};

use super::{Good, Payer};

/// Time between two reports.
pub(crate) const COMPARED_EVERY: Duration = Duration::from_secs(3);
/// How long a report is valid.
const VALID_FOR: Duration = Duration::from_secs(8);

/// The rate at which a subject requests a resource from one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) payer: Payer,
    pub(crate) good: Good,
    pub(crate) per_second: f64,
}

/// The latest report of each node, with its time.
type ByNode = HashMap<NodeId, (Instant, f64)>;

/// The reports that this node has received as a shard leader.
#[derive(Default)]
pub(crate) struct Offers(Mutex<HashMap<(Payer, Good), ByNode>>);

impl Offers {
    /// Records a node's report. Returns the total demand on all nodes, in the same order.
    pub(crate) fn compare(&self, node: &NodeId, offers: Vec<Offer>) -> Vec<f64> {
        let now = Instant::now();
        let mut all = self.0.lock();
        all.retain(|_, nodes| {
            nodes.retain(|_, (at, _)| now.duration_since(*at) < VALID_FOR);
            !nodes.is_empty()
        });
        let total = |Offer { payer, good, per_second }| {
            let nodes = all.entry((payer, good)).or_default();
            nodes.insert(node.clone(), (now, per_second));
            nodes.values().map(|(_, per_second)| per_second).sum()
        };
        offers.into_iter().map(total).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_counts_once() {
        let offers = Offers::default();
        let tell = |node, per_second| {
            let payer = Payer::Key("k".into());
            let node = NodeId::new(node).expect("valid");
            offers.compare(&node, vec![Offer { payer, good: Good::Samples, per_second }])
        };
        assert_eq!(tell("a", 5.0), [5.0]);
        assert_eq!(tell("b", 7.0), [12.0]);
        assert_eq!(tell("a", 1.0), [8.0]);
    }
}
