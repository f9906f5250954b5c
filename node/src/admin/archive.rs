//! Admin API of the archive: status, save and restore.

use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Params, Warnings, success_of};
use saturn_proto::report::{ArchiveNodeReport, ArchiveReport};

use super::AdminState;
use crate::archiver::{ArchiveRequest, Archiver, RestoreOptions, SERVICE};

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
/// With `accept_loss`, objects that the store has lost are replaced with the nodes' samples.
pub(crate) async fn save(State(admin): State<AdminState>, params: Params) -> Result<Response, ApiError> {
    let accepts_loss = params.get("accept_loss") == Some("true");
    report(&admin, if accepts_loss { ArchiveRequest::AcceptLoss } else { ArchiveRequest::Report(true) }).await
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
pub(crate) async fn restore(State(admin): State<AdminState>, params: Params) -> Result<Response, ApiError> {
    let (archiver, serving) = (archiver(&admin)?, admin.state.serving()?);
    let at_ms = params.time("time")?.map(|time| time.0);
    let samples = params.duration_ms("samples")?.unwrap_or(DEFAULT_RAW_AGE_MS);
    let samples = Duration::from_millis(u64::try_from(samples).unwrap_or(0));
    let [is_read_only, with_settings] =
        ["read_only", "with_settings"].map(|name| params.get(name) == Some("true"));
    let plan =
        archiver.plan_restore(&serving, RestoreOptions { at_ms, samples, is_read_only, with_settings }).await;
    let plan = plan.map_err(|error| ApiError::unavailable(format!("cannot restore: {error:#}")))?;
    for (node, response) in
        serving.cluster.call_members_json::<()>(SERVICE, &ArchiveRequest::Restore(plan)).await?
    {
        if let Err(error) = response {
            return Err(ApiError::unavailable(format!("cannot start the restore on {node}: {error}")));
        }
    }
    Ok(success_of(&(), &Warnings::default()))
}
