//! The exchange of demand between nodes, which makes a rate limit apply to the whole cluster.

use std::collections::HashMap;
use std::sync::Arc;

use saturn_cluster::{Cluster, Json, NodeContext, NodeState, Service, encode_json};
use saturn_model::ShardId;
use saturn_ring::NodeId;
use serde::{Deserialize, Serialize};

use crate::limits::Limiter;
use crate::limits::demand::{Demand, REPORT_INTERVAL};

const SERVICE: Service = Service::new("rate limits");

/// A request to the rate limit service of another node.
#[derive(Debug, Serialize, Deserialize)]
enum RateLimitRequest {
    /// Reports a node's demand to the leader of the subjects' shard. The response is the cluster-wide demand
    /// for each entry.
    #[serde(rename = "Offers")]
    ReportDemand {
        from: NodeId,
        #[serde(rename = "offers")]
        demands: Vec<Demand>,
    },
}

/// Divides each rate limit among the nodes in proportion to their demand.
pub struct RateLimitService {
    state: NodeState,
    limiter: Arc<Limiter>,
}

impl RateLimitService {
    /// Creates the service for this node's limiter.
    pub fn new(node: &NodeContext, limiter: Arc<Limiter>) -> Self {
        node.services.register(SERVICE, &limiter, |limiter, Json(request), _| async move {
            let RateLimitRequest::ReportDemand { from, demands } = request;
            Ok(encode_json(&limiter.demands().report(&from, demands)))
        });
        Self { state: node.state.clone(), limiter }
    }

    /// Reports this node's demand periodically, and updates its shares of the limits. Never returns.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let demands = self.limiter.take_demand();
            let Ok(serving) = self.state.serving() else { continue };
            let mut by_shard: HashMap<ShardId, Vec<Demand>> = HashMap::new();
            for demand in demands {
                by_shard.entry(serving.tenant_shard(&demand.subject.as_tenant())).or_default().push(demand);
            }
            let reports =
                by_shard.into_iter().map(|(shard, demands)| self.report(&serving.cluster, shard, demands));
            futures::future::join_all(reports).await;
        }
    }

    async fn report(&self, cluster: &Cluster, shard: ShardId, demands: Vec<Demand>) {
        let request = RateLimitRequest::ReportDemand { from: cluster.id().clone(), demands: demands.clone() };
        // Without a response, this node keeps its current shares.
        if let Ok(totals) = cluster.call_leader_json::<Vec<f64>>(SERVICE, shard, &request).await {
            self.limiter.set_shares(&demands, &totals);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_keep_their_released_encoding() {
        let json = r#"{"Offers":{"from":"n1","offers":[{"payer":{"Tenant":"a"},"good":"Samples","per_second":2.5},{"payer":{"Key":"k"},"good":"Queries","per_second":1.0}]}}"#;
        let request: RateLimitRequest = serde_json::from_str(json).expect("valid");
        assert_eq!(encode_json(&request), json);
    }
}
