//! The canary's read check: tests whether a sample that was written through this node can be read through
//! another one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use saturn_model::{MemoryPool, SampleBudget, Selection, format_duration};
use saturn_proto::{convert, peer};
use saturn_replication::Completeness;
use saturn_ring::NodeId;

use crate::handle::Cluster;
use crate::peers::coordinator::Coordinator;

/// How long another node may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of series and samples that the check reads.
const RESULTS_MAX: usize = 100;

/// Whether a client of this node would find any of these samples.
pub(crate) async fn find(
    coordinator: &Coordinator,
    selection: &Selection,
    memory: &MemoryPool,
) -> Result<bool, String> {
    let budget = Arc::new(SampleBudget::new(RESULTS_MAX, usize::MAX, memory));
    let result =
        coordinator.select(selection, RESULTS_MAX, &budget, None).await.map_err(|error| error.to_string())?;
    if result.value.iter().any(|series| !series.timestamps.is_empty()) {
        return Ok(true);
    }
    match result.completeness {
        Completeness::Complete => Ok(false),
        Completeness::Partial { missing } => Err(format!("{} shards have no quorum", missing.len())),
    }
}

impl Cluster {
    /// Returns whether a client of another node would find these samples. `turn` selects the node
    /// round-robin, and a node that is alone checks itself.
    ///
    /// # Errors
    ///
    /// If the other node could not run the check.
    pub async fn find_through_another(&self, turn: usize, selection: &Selection) -> Result<bool, String> {
        let serving = self.serving().map_err(|error| error.to_string())?;
        let placement = serving.leader_client.placement.load();
        let others: Vec<NodeId> = {
            let view = self.0.view.borrow();
            let others = placement.members.iter().map(|member| &member.id);
            others.filter(|id| **id != self.0.node.me.id && view.is_alive(id)).cloned().collect()
        };
        let Some(other) = others.get(turn % others.len().max(1)) else {
            return find(&serving.handles.coordinator, selection, &self.0.node.memory).await;
        };
        let request = peer::FindRequest {
            cluster: Bytes::copy_from_slice(placement.cluster.0.as_bytes()),
            selection: Some(convert::selection_to_message(selection)),
        };
        let mut client = serving.leader_client.groups.control().client(other)?;
        match tokio::time::timeout(RESPONSE_TIMEOUT, client.find(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner().found),
            Ok(Err(status)) => Err(format!("{other}: {}", status.message())),
            Err(_) => Err(format!("{other} did not respond within {}", format_duration(RESPONSE_TIMEOUT))),
        }
    }
}
