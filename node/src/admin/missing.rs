//! Admin API of missing ranges. Only the replica that lacks a range knows its progress, so all members are asked.

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Params, Warnings, success_of};
use saturn_cluster::{AcceptedLoss, Json, NodeState, Service, ServiceCall, ServiceResult, encode_json};
use saturn_proto::report::MissingRangeReport;
use serde::{Deserialize, Serialize};

use super::AdminState;
use super::ring::shard_in;

pub(crate) const SERVICE: Service = Service::new("missing ranges");

/// A request to a member. It responds with the ranges concerned.
#[derive(Serialize, Deserialize)]
pub(crate) enum MissingRequest {
    ListMissing,
    AcceptMissing(AcceptedLoss),
}

type Ranges = Vec<MissingRangeReport>;

pub(crate) async fn handle(
    state: NodeState,
    Json(request): Json<MissingRequest>,
    _: ServiceCall,
) -> ServiceResult {
    let cluster = &state.serving()?.cluster;
    Ok(encode_json(&match request {
        MissingRequest::ListMissing => cluster.own_missing_ranges(),
        MissingRequest::AcceptMissing(accepted) => cluster.accept_loss(accepted).await?,
    }))
}

/// `GET /api/v1/status/shards/missing`: the time ranges that replicas lack.
pub(crate) async fn list(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    let cluster = admin.state.cluster()?;
    let mut ranges = cluster.recorded_missing_ranges();
    ranges.iter_mut().for_each(|range| range.reason = Some("the node does not respond".to_owned()));

    for (node, response) in cluster.call_members_json::<Ranges>(SERVICE, &MissingRequest::ListMissing).await?
    {
        if let Ok(own) = response {
            ranges.retain(|range| range.node != node.as_str());
            ranges.extend(own);
        }
    }
    Ok(respond(ranges))
}

/// `POST /api/v1/admin/shards/accept_loss`: gives up the missing ranges that have no source, or with `force` all of them.
/// `shard` limits that to one shard. Responds with the ranges.
pub(crate) async fn accept_loss(
    State(admin): State<AdminState>,
    params: Params,
) -> Result<Response, ApiError> {
    let cluster = admin.state.cluster()?;
    let accepted = AcceptedLoss { shard: shard_in(&params)?, is_forced: params.flag("force")? };
    cluster.shards(accepted.shard)?;

    let mut ranges = Vec::new();
    for (node, response) in
        cluster.call_members_json::<Ranges>(SERVICE, &MissingRequest::AcceptMissing(accepted)).await?
    {
        let failed = |error| {
            ApiError::unavailable(format!("cannot accept the loss on {node}: {error}; repeat the request"))
        };
        ranges.extend(response.map_err(failed)?);
    }
    Ok(respond(ranges))
}

fn respond(mut ranges: Ranges) -> Response {
    ranges.sort_by(|a, b| (a.shard, &a.node, a.start_ms).cmp(&(b.shard, &b.node, b.start_ms)));
    success_of(&ranges, &Warnings::default())
}
