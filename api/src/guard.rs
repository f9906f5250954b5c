//! The step that authenticates a request, resolves its tenants, and records it in the audit log.

pub(crate) mod audit_note;
mod denied_writes;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::WWW_AUTHENTICATE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use saturn_model::{TenantSelector, shorten_message};
use saturn_proto::audit::AuditEntry;
use saturn_ring::{AccessScope, Grant};

use self::audit_note::{AuditNote, Description, OBJECT_PARAMETERS};
use self::denied_writes::DeniedWrite;
use crate::auth::authenticator::{Authenticator, Identity};
use crate::auth::caller::{Authentication, Caller};
use crate::auth::permission::Permission;
use crate::auth::tenant::{ResolvedTenants, Tenant};
use crate::auth::{sign_in, tenant};
use crate::endpoint::Endpoint;
use crate::error::{ApiError, CHALLENGE};
use crate::form::FormUsed;
use crate::limits::Limiter;

/// Builds the response to a denied request with these headers.
pub(crate) type DenialFormat = fn(&HeaderMap, ApiError) -> Response;

/// The settings of this step for one group of routes.
pub(crate) struct Guard {
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) permission: Permission,
    pub(crate) admits_suspended: bool,
    pub(crate) denial_format: DenialFormat,
    /// Their summaries describe the actions in the audit log.
    pub(crate) endpoints: Vec<Endpoint>,
}

impl Guard {
    /// Adds the caller and the tenants to a request, for the extractors of the handlers. Rejects it if the caller lacks
    /// the permission.
    pub(crate) async fn admit(&self, parts: &mut Parts) -> Result<(), Response> {
        let (identity, error) = match self.authenticator.authenticate(parts, self.permission).await {
            Err(error) => (None, error),
            Ok(identity) => match self.authorize(&identity.0, parts).await {
                Err(error) => (Some(identity), error),
                Ok(grant) => {
                    let resolved = self.resolve_tenants(parts, identity, &grant).await;
                    return resolved.map_err(|error| (self.denial_format)(&parts.headers, error));
                }
            },
        };

        self.authenticator.count_unverified(self.permission, &error);
        Box::pin(self.record_denied(parts, identity.as_ref(), &error)).await;
        Err(self.denial(parts, error))
    }

    async fn resolve_tenants(
        &self,
        parts: &mut Parts,
        identity: Identity,
        grant: &Grant,
    ) -> Result<(), ApiError> {
        if !matches!(self.permission, Permission::AnyTenant(_)) {
            let tenants = self.tenants(parts, &identity, grant).await;
            let tenants = tenants.map(|tenants| _ = parts.extensions.insert(tenants));
            // The handler responds to a tenant that it cannot use, in the format of its protocol.
            if self.permission.is_write()
                && let Err(error) = tenants.clone().and_then(|()| Tenant::of(parts))
            {
                Box::pin(self.record_denied(parts, Some(&identity), &error)).await;
            }
            tenants?;
        }

        parts.extensions.insert(identity.0);
        Ok(())
    }

    /// Records a request in the audit log, with its outcome.
    pub(crate) async fn audit<F: Future<Output = Response>>(
        &self,
        request: Request,
        next: impl FnOnce(Request) -> F,
    ) -> Response {
        let (mut parts, body) = request.into_parts();
        // The metering has read the body already, within its limit.
        let form = match axum::body::to_bytes(body, usize::MAX).await {
            Ok(form) => form,
            Err(error) => {
                return ApiError::bad_data(format!("cannot read the parameters: {error}")).into_response();
            }
        };
        let uri = parts.uri.clone();
        let form_used = FormUsed::default();
        parts.extensions.insert(form_used.clone());
        let note = AuditNote::of_request(&mut parts, &self.endpoints).await;
        parts.extensions.insert(note.clone());
        let tenants = parts.extensions.get().filter(|_| matches!(self.permission, Permission::Tenant(_)));
        let own_tenants = tenants.map(ResolvedTenants::names);
        let entry = Caller::of(&parts).audit_entry(&parts);
        let response = next(Request::from_parts(parts, Body::from(form.clone()))).await;

        // Documents have a version history that names their authors.
        let in_body = form_urlencoded::parse(if form_used.get() { &form } else { b"" });
        let parameters = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).chain(in_body);
        let mut parameters = Vec::from_iter(parameters);
        let Description { action, object, tenants, selectors } = note.description();
        if let Some(selectors) = selectors {
            parameters.retain(|(name, _)| name != "match[]");
            parameters.push(("match[]".into(), selectors.into()));
        }

        let named = parameters.iter().find(|(name, _)| OBJECT_PARAMETERS.contains(&&**name));
        let entry = AuditEntry {
            action,
            object: named.filter(|_| object.is_empty()).map_or(object, |(_, value)| value.to_string()),
            tenant: own_tenants.unwrap_or(tenants),
            with: shorten_message(
                Vec::from_iter(parameters.iter().map(|(name, value)| format!("{name}={value}"))).join(" "),
            ),
            status: response.status().as_u16(),
            ..entry
        };
        self.authenticator.audit.record(entry).await;
        response
    }

    async fn authorize(&self, caller: &Caller, parts: &Parts) -> Result<Grant, ApiError> {
        let grant = caller.check(self.permission);
        if grant.is_err() && self.permission.is_write() {
            self.authenticator.freshness.confirm_grant(caller).await?;
        }
        let grant = grant.inspect_err(|error| self.authenticator.record_denial(caller, parts, error))?;
        let checked = self.authenticator.sites.check_origin(parts, self.permission);
        checked.map_err(|error| self.authenticator.reject_site(&error))?;
        if self.permission.is_administration() {
            let is_revocable = caller.authentication == Authentication::Credential;
            if is_revocable && self.authenticator.state.cluster()?.is_cut_off() {
                return Err(ApiError::unavailable(
                    "cannot verify credentials: this node has not reached a majority of the cluster for \
                     over a minute; use another node or the cluster secret (err-saturn-auth-unavailable)",
                ));
            }
        }
        Ok(grant)
    }

    async fn tenants(
        &self,
        parts: &mut Parts,
        (caller, user_tenant): &Identity,
        grant: &Grant,
    ) -> Result<ResolvedTenants, ApiError> {
        let (authenticator, permission) = (&self.authenticator, self.permission);
        let count = |error: &ApiError| authenticator.count_unverified(permission, error);
        let copy_of = |name: &_| tenant::granted_copy(&authenticator.state, grant, name);
        let names = tenant::requested_names(parts, grant, user_tenant.clone(), copy_of).await;
        if names.is_err() && permission.is_write() {
            authenticator.freshness.confirm_grant(caller).await.inspect_err(count)?;
        }
        let names = names.inspect_err(|error| authenticator.record_denial(caller, parts, error))?;

        if permission != Permission::Tenant(AccessScope::Read) && names.iter().any(TenantSelector::is_pattern)
        {
            return Err(tenant::only_one_tenant());
        }

        // Operators can still work with suspended tenants, and a tenant label may choose others.
        let may_be_suspended = self.admits_suspended
            || caller.authentication == Authentication::Secret
            || permission.scope() == Some(AccessScope::Admin)
            || (permission.is_write() && grant.tenant_label.is_some());
        let mut tenants = tenant::resolve(&names, grant, &authenticator.state, may_be_suspended).await;
        if permission.is_write() && tenants.get().is_err_and(|error| !error.is_unavailable()) {
            // The tenant may have been resumed.
            authenticator.freshness.refresh().await.inspect_err(count)?;
            tenants = tenant::resolve(&names, grant, &authenticator.state, may_be_suspended).await;
        }
        Ok(tenants)
    }

    /// Records the use of a key that is no longer valid, and the rejection of a write.
    async fn record_denied(&self, request: &mut Parts, identity: Option<&Identity>, error: &ApiError) {
        let lapsed = if identity.is_none() { self.authenticator.lapsed_key(request) } else { None };
        if !self.permission.is_write() {
            return;
        }

        let denied = DeniedWrite { log: &self.limiter.rejections, state: &self.authenticator.state, request };
        match lapsed {
            Some((key, user_tenant)) => denied.record_lapsed(key, user_tenant).await,
            None => denied.record(identity, error).await,
        }
    }

    /// The response to a denied request. A browser without credentials is redirected to the sign-in.
    fn denial(&self, parts: &Parts, error: ApiError) -> Response {
        if let Some(redirect) =
            sign_in::redirect(&self.authenticator, parts).filter(|_| error.is_unauthorized())
        {
            return redirect.into_response();
        }
        let mut response = (self.denial_format)(&parts.headers, error);
        if response.status() == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(WWW_AUTHENTICATE, CHALLENGE);
        }
        // With this header, a browser would open its own password dialog instead of the web UI's sign-in form.
        if parts.headers.get("sec-fetch-dest").is_some_and(|dest| dest == "empty") {
            response.headers_mut().remove(WWW_AUTHENTICATE);
        }
        response
    }
}
