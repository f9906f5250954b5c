//! Admin API of the sessions of users who sign in with single sign-on or a token.

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Params, Warnings, success_of};
use saturn_cluster::clock;
use saturn_proto::report::RevocationReport;

use super::AdminState;

fn revocations(admin: &AdminState) -> Result<Vec<RevocationReport>, ApiError> {
    let tenants = admin.state.serving()?.coordinator.tenants();
    let report = |(user, at_ms): (&str, i64)| RevocationReport {
        user: user.to_owned(),
        revoked: clock::rfc3339(at_ms),
    };
    Ok(tenants.revoked_sessions().map(report).collect())
}

/// `GET /api/v1/admin/sessions/revocations`: the users whose sessions were revoked.
pub(super) async fn list(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    Ok(success_of(&revocations(&admin)?, &Warnings::default()))
}

/// `POST /api/v1/admin/sessions/revocations`: ends the sessions of `user`, and returns all revocations.
pub(super) async fn revoke(State(admin): State<AdminState>, params: Params) -> Result<Response, ApiError> {
    let user = params.get("user").unwrap_or_default().trim();
    // The audit log puts the kind of caller before the name.
    let name = user.strip_prefix("person ").or_else(|| user.strip_prefix("subject ")).unwrap_or(user);
    admin.state.cluster()?.revoke_sessions(name).await?;
    Ok(success_of(&revocations(&admin)?, &Warnings::default()))
}
