//! The steps that a request passes before its handler, in their order. They are one middleware, because each layer
//! would allocate its own future and a clone of the layers below it.

use std::sync::Arc;

use axum::extract::{FromRequestParts as _, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::FutureExt as _;
use tracing::{Instrument as _, Span};

use crate::auth::caller::Caller;
use crate::auth::permission::Permission;
use crate::auth::tenant::Tenants;
use crate::error::ApiError;
use crate::filters::Filtering;
use crate::guard::Guard;
use crate::limits::Charge;
use crate::limits::token_bucket::Resource;
use crate::metering::Metering;
use crate::sampling::Sampling;

/// The steps of one group of routes.
pub(super) struct Steps {
    pub(super) sampling: Option<Arc<Sampling>>,
    pub(super) guard: Guard,
    pub(super) metering: Option<Metering>,
    pub(super) filtering: Filtering,
    /// Whether the routes belong to the admin API, and that is disabled.
    pub(super) is_disabled: bool,
    pub(super) is_rate_limited: bool,
}

impl Steps {
    pub(super) async fn run(State(steps): State<Arc<Self>>, request: Request, next: Next) -> Response {
        let span = steps.sampling.as_ref().map_or_else(Span::none, |sampling| sampling.span(&request));
        let response = steps.admit(request, next).instrument(span.clone()).await;
        span.record("status", response.status().as_u16());
        response
    }

    async fn admit(self: &Arc<Self>, request: Request, next: Next) -> Response {
        let (mut parts, body) = request.into_parts();
        if self.guard.permission != Permission::Public
            && let Err(denial) = self.guard.admit(&mut parts).await
        {
            return denial;
        }

        let audit = |request| Arc::clone(self).audit(request, next);
        match &self.metering {
            Some(metering) => metering.apply((parts, body), audit).await.into_response(),
            None => audit(Request::from_parts(parts, body)).await,
        }
    }

    async fn audit(self: Arc<Self>, request: Request, next: Next) -> Response {
        let is_audited = self.guard.permission.is_administration() && !request.method().is_safe();
        let handle = |request| self.handle(request, next).map(IntoResponse::into_response);
        if is_audited { Box::pin(self.guard.audit(request, handle)).await } else { handle(request).await }
    }

    async fn handle(&self, mut request: Request, next: Next) -> Result<Response, ApiError> {
        self.filtering.enforce(self.guard.permission, &mut request)?;
        if self.is_disabled {
            return Err(ApiError::admin_disabled());
        }
        if self.is_rate_limited {
            request = self.limit_queries(request).await?;
        }
        Ok(next.run(request).await)
    }

    /// Rejects a query if one of its tenants or its API key is over the rate limit.
    async fn limit_queries(&self, request: Request) -> Result<Request, ApiError> {
        let (mut parts, body) = request.into_parts();
        let tenants = Tenants::from_request_parts(&mut parts, &()).await?;
        let caller = Caller::from_request_parts(&mut parts, &()).await?;
        for tenant in tenants.limiting() {
            let charge = Charge::new(tenant, &caller, Resource::Queries);
            self.guard.limiter.admit(&charge)?;
            self.guard.limiter.charge(&charge, 1);
        }
        Ok(Request::from_parts(parts, body))
    }
}
