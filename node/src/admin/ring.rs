//! Admin API of the ring: shard placement, member changes, repair and recovery.
//!
//! Changes and shard digests need the cluster secret (`saturn_proto::operator`) or an admin key. A change
//! that would lose data or a quorum is rejected unless `force=true` is given.

use axum::extract::{RawPathParams, State};
use axum::response::Response;
use saturn_api::{ApiError, Caller, Params, Permission, Tenant, Warnings, success_of};
use saturn_cluster::{Force, clock};
use saturn_model::{Labels, LabelsBuilder, MatchOp, Matcher};
use saturn_ring::{MemberChange, MemberStatus, NodeId, SHARDS_MAX};

use super::AdminState;

/// `POST /api/v1/admin/ring/ACTION`: `drain`, `undrain` and `forget` of `node`, `replace` of `old` by `new`,
/// `replication` with `factor`, `cells` with any number of `cell`, `shards` with `count`, `pause`, `resume`.
/// Responds with the resulting plan.
pub(crate) async fn change(
    State(admin): State<AdminState>,
    path: RawPathParams,
    params: Params,
) -> Result<Response, ApiError> {
    let action = path.iter().find(|(name, _)| *name == "action").map_or("", |(_, action)| action);
    let change = change_from(&admin, action, &params)?;
    let force = if params.flag("force")? { Force::Yes } else { Force::No };
    let report = admin.state.cluster()?.change_members(change, force).await?;
    tracing::info!(action, "changed the cluster membership on operator request");
    Ok(success_of(&report, &Warnings::default()))
}

/// `POST /api/v1/admin/recover`: forms a new cluster from the surviving nodes. `lost` must name all other
/// members, separated by commas. With `dry_run=true` it only returns the plan.
pub(crate) async fn recover(State(admin): State<AdminState>, params: Params) -> Result<Response, ApiError> {
    let cluster = admin.state.cluster()?;
    if params.flag("dry_run")? {
        return Ok(success_of(&cluster.plan_recovery().await?, &Warnings::default()));
    }
    let lost: Vec<&str> =
        params.get("lost").unwrap_or_default().split(',').filter(|id| !id.is_empty()).collect();
    let report = cluster.recover(&lost).await?;
    tracing::warn!(?lost, "formed a new cluster from the surviving nodes on operator request");
    Ok(success_of(&report, &Warnings::default()))
}

/// `POST /api/v1/admin/repair`: compares this node's shards, or only `shard`, with the other replicas, and copies
/// missing samples from them.
pub(crate) async fn repair(State(admin): State<AdminState>, params: Params) -> Result<Response, ApiError> {
    let report = admin.state.cluster()?.repair(shard_in(&params)?).await?;
    Ok(success_of(&report, &Warnings::default()))
}

/// `POST /api/v1/admin/clock/confirm`: confirms that this node's clock is correct after a jump.
pub(crate) async fn confirm_clock(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    admin.clock.confirm();
    Ok(success_of(&clock::rfc3339(clock::unix_ms()), &Warnings::default()))
}

fn node(params: &Params, name: &'static str) -> Result<NodeId, ApiError> {
    let text = params.get(name).ok_or_else(|| ApiError::parameter(name, "missing, expected a node ID"))?;
    NodeId::new(text).map_err(|e| ApiError::parameter(name, &e.to_string()))
}

fn change_from(admin: &AdminState, action: &str, params: &Params) -> Result<MemberChange, ApiError> {
    Ok(match action {
        "drain" => MemberChange::SetStatus(node(params, "node")?, MemberStatus::Draining),
        "undrain" => MemberChange::SetStatus(node(params, "node")?, MemberStatus::Active),
        "forget" => MemberChange::Remove(node(params, "node")?),
        "replace" => MemberChange::Replace { old: node(params, "old")?, new: node(params, "new")? },
        "replication" => {
            let factor = params.get("factor").and_then(|factor| factor.parse().ok());
            let wrong = || ApiError::parameter("factor", "expected a replication factor of 1, 3 or 5");
            MemberChange::SetReplicationFactor(factor.ok_or_else(wrong)?)
        }
        "cells" => {
            let node =
                |id: &str| NodeId::new(id.trim()).map_err(|e| ApiError::parameter("cell", &e.to_string()));
            let cells = params.all("cell").map(|cell| cell.split(',').map(node).collect());
            MemberChange::FormCells(cells.collect::<Result<_, _>>()?)
        }
        "shards" => {
            let count = params.get("count").and_then(|count| count.parse().ok());
            let wrong =
                || ApiError::parameter("count", &format!("expected a number of shards up to {SHARDS_MAX}"));
            MemberChange::AddShards(admin.state.cluster()?.plan_generation(count.ok_or_else(wrong)?)?)
        }
        "pause" => MemberChange::Pause(true),
        "resume" => MemberChange::Pause(false),
        other => {
            return Err(ApiError::not_found(format!(
                "unknown action {other:?}: expected drain, undrain, forget, replace, replication, cells, \
                 shards, pause or resume"
            )));
        }
    })
}

/// `GET /api/v1/status/ring/plan`: the moves that have not begun yet; or with `action` and its parameters, the
/// moves that this action would cause.
pub(crate) async fn plan(State(admin): State<AdminState>, params: Params) -> Result<Response, ApiError> {
    let change = params.get("action").map(|action| change_from(&admin, action, &params)).transpose()?;
    Ok(success_of(&admin.state.cluster()?.plan(change).await?, &Warnings::default()))
}

/// `GET /api/v1/status/ring/history`: the changes of the member list, oldest first.
pub(crate) async fn history(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    Ok(success_of(&admin.state.cluster()?.history()?, &Warnings::default()))
}

/// `GET /api/v1/status/shards`: all shards, or only `shard`. With `digest=true` the response includes digests
/// of this node's data. Computing them reads all of it, so only operators may request them.
pub(crate) async fn shards(
    State(admin): State<AdminState>,
    caller: Caller,
    params: Params,
) -> Result<Response, ApiError> {
    let is_digest_wanted = params.flag("digest")?;
    if is_digest_wanted {
        caller.check(Permission::Operate)?;
    }
    let cluster = admin.state.cluster()?;
    let mut reports = cluster.shards(shard_in(&params)?)?;
    if is_digest_wanted {
        for report in &mut reports {
            report.digest = Some(cluster.digest(report.shard).await?);
        }
    }
    Ok(success_of(&reports, &Warnings::default()))
}

/// The parameter `shard`, if given.
pub(super) fn shard_in(params: &Params) -> Result<Option<u16>, ApiError> {
    let shard = params.get("shard").map(str::parse::<u16>).transpose();
    shard.map_err(|_| ApiError::parameter("shard", "expected a shard number"))
}

/// `GET /api/v1/status/ring/owners`: the nodes that hold the series whose labels `match[]` gives.
pub(crate) async fn owners(
    State(admin): State<AdminState>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let selectors = params.selectors()?;
    let [selector] = &selectors[..] else {
        return Err(ApiError::bad_data("match[] must be given once, with all labels of one series"));
    };
    let report = admin.state.cluster()?.owners(&tenant.id, &labels_of(selector)?)?;
    Ok(success_of(&report, &Warnings::default()))
}

/// Converts a selector of equality matchers to labels.
fn labels_of(selector: &[Matcher]) -> Result<Labels, ApiError> {
    let mut labels = LabelsBuilder::new();
    for matcher in selector {
        if matcher.op() != MatchOp::Equal {
            let text = format!(
                "label {} must be matched with =, because match[] must name one series by all its \
                     labels",
                matcher.name()
            );
            return Err(ApiError::bad_data(text));
        }
        labels.set(matcher.name(), matcher.value());
    }
    Ok(labels.build())
}
