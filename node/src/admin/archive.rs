//! Admin API of the archive: status, save and restore.

use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Params, Warnings, success_of};
use saturn_cluster::{CallError, ClusterError};
use saturn_model::{Selection, TenantId};
use saturn_proto::report::{ArchiveNodeReport, ArchiveReport};

use super::AdminState;
use crate::archiver::{
    ArchiveRequest, Archiver, RestoreConflict, RestoreOptions, RestoreScope, SERVICE, SaveOptions,
};

/// Default maximum age of the raw samples that are restored.
const DEFAULT_RAW_AGE_MS: i64 = 30 * 86_400_000;

fn archiver(admin: &AdminState) -> Result<&Archiver, ApiError> {
    let missing = || {
        ApiError::bad_data(
            "no archive is configured: set --archive.url on all nodes (err-saturn-archive-not-configured)",
        )
    };
    admin.archiver.as_deref().ok_or_else(missing)
}

/// `GET /api/v1/status/archive`: the contents of the archive, and the progress of each node.
pub(crate) async fn status(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    report(&admin, ArchiveRequest::Report(false)).await
}

/// `POST /api/v1/admin/archive/save`: starts to bring the archive up to date, without waiting for the end.
/// With `accept_loss`, objects that the store has lost are replaced with the nodes' samples. With `all`, windows that are
/// not over are included. Each `damaged` names an object to replace.
pub(crate) async fn save(State(admin): State<AdminState>, params: Params) -> Result<Response, ApiError> {
    let options = SaveOptions {
        accepts_loss: params.flag("accept_loss")?,
        includes_open_windows: params.flag("all")?,
        damaged: params.all("damaged").map(str::to_owned).collect(),
    };
    report(&admin, options.into()).await
}

async fn report(admin: &AdminState, request: ArchiveRequest) -> Result<Response, ApiError> {
    let (url, is_encrypted) = archiver(admin)?.location();
    let mut nodes = Vec::new();
    for (node, response) in admin.state.cluster()?.call_members_json(SERVICE, &request).await? {
        let node = node.to_string();
        nodes.push(response.unwrap_or_else(|error| ArchiveNodeReport {
            node,
            error: Some(error.to_string()),
            ..Default::default()
        }));
    }
    Ok(success_of(&ArchiveReport { url, is_encrypted, nodes }, &Warnings::default()))
}

/// `POST /api/v1/admin/archive/restore`: restores the latest state of the archive, or that of `time`. Of days
/// older than `samples`, only downsampled data is restored; their raw samples are read from the archive.
/// `tenant`, `match[]`, `start` and `end` limit it to some samples.
pub(crate) async fn restore(State(admin): State<AdminState>, params: Params) -> Result<Response, ApiError> {
    let (archiver, serving) = (archiver(&admin)?, admin.state.serving()?);
    let options = restore_options(&params)?;

    admin.replicator.announce_archive_restore(&serving).await?;
    archiver.start_restore(&serving, options).await.map_err(cannot_restore)?;
    Ok(success_of(&(), &Warnings::default()))
}

/// `POST /api/v1/admin/archive/restore/plan`: what a restore with these parameters would do. Changes nothing.
pub(crate) async fn plan_restore(
    State(admin): State<AdminState>,
    params: Params,
) -> Result<Response, ApiError> {
    let (archiver, serving) = (archiver(&admin)?, admin.state.serving()?);
    let plan =
        archiver.describe_restore(&serving, &restore_options(&params)?).await.map_err(cannot_restore)?;
    Ok(success_of(&plan, &Warnings::default()))
}

fn cannot_restore(error: anyhow::Error) -> ApiError {
    let message = format!("cannot restore: {error:#}");
    if is_conflict(&error) { ApiError::conflict(message) } else { ApiError::unavailable(message) }
}

/// Whether this node or the leader of a shard has rejected the restore, so that a retry cannot help.
fn is_conflict(error: &anyhow::Error) -> bool {
    let cluster_error = match error.downcast_ref() {
        Some(CallError::Cluster(inner)) => Some(inner),
        _ => error.downcast_ref(),
    };

    match cluster_error {
        Some(ClusterError::Unavailable(_)) => false,
        Some(_) => true,
        None => error.is::<RestoreConflict>(),
    }
}

fn restore_options(params: &Params) -> Result<RestoreOptions, ApiError> {
    let samples = params.duration_ms("samples")?.unwrap_or(DEFAULT_RAW_AGE_MS);
    let options = RestoreOptions {
        at_ms: params.time("time")?.map(|time| time.0),
        samples: Duration::from_millis(u64::try_from(samples).unwrap_or(0)),
        is_read_only: params.flag("read_only")?,
        with_settings: params.flag("with_settings")?,
        scope: restore_scope(params)?,
    };
    if options.with_settings && !options.scope.is_everything() {
        return Err(ApiError::parameter(
            "with_settings",
            "settings cannot be restored together with only some samples",
        ));
    }
    Ok(options)
}

fn restore_scope(params: &Params) -> Result<RestoreScope, ApiError> {
    let start = params.time("start")?.map_or(i64::MIN, |start| start.0);
    let end = params.time("end")?.map_or(i64::MAX, |end| end.0);
    if end < start {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }

    let tenant = params.get("tenant").map(TenantId::new).transpose();
    let tenant = tenant.map_err(|error| ApiError::parameter("tenant", &error.to_string()))?;
    let series = match (tenant.map(Selection::whole_tenant), params.selectors()?) {
        (None, selectors) if !selectors.is_empty() => {
            return Err(ApiError::parameter("match[]", "a selector needs a tenant"));
        }
        (Some(all), selectors) if !selectors.is_empty() => {
            selectors.into_iter().map(|matchers| Selection { matchers, ..all.clone() }).collect()
        }
        (all, _) => Vec::from_iter(all),
    };
    Ok(RestoreScope { series, times: start..end.saturating_add(1) })
}
