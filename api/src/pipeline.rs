//! The request pipeline: groups of routes, and the steps that their requests pass before the handler.
//!
//! Two limits apply inside the handlers instead. Writes call the [`Limiter`] and their admission queue
//! themselves, because each protocol has its own error format, and Kafka and socket sources share that path.
//! The query frontend applies the query timeout, because it also covers rule evaluations.

mod steps;

use std::sync::Arc;

use axum::Router;
use axum::http::Uri;
use axum::middleware::from_fn_with_state;
use axum::response::IntoResponse as _;
use saturn_ring::AccessScope;

use self::steps::Steps;
use crate::auth::authenticator::Authenticator;
use crate::auth::permission::Permission;
use crate::auth::tenant::Tenants;
use crate::auth::{command_line, sign_in, whoami};
use crate::endpoint::{Endpoint, TEXT};
use crate::error::ApiError;
use crate::filters::Filtering;
use crate::form::FORM_BYTES_MAX;
use crate::guard::{DenialFormat, Guard};
use crate::limits::Limiter;
use crate::metering::Metering;
use crate::parameters::text;
use crate::routes::Routes;
use crate::sampling::Sampling;
use crate::work_pool::WorkPool;

/// The prefixes below which every route of the API also exists. Grafana's recording rules keep the path of a data source's
/// URL only if it ends like the last one.
const PREFIXES: [&str; 4] = ["/prometheus", "/api/prom", "/t/{tenant}", "/t/{tenant}/prometheus"];

/// The prefixes of VictoriaMetrics's cluster version below which the routes with this permission also exist.
/// Proxies grant access by these prefixes, so each has only its own kind of routes.
fn account_prefixes(permission: Permission) -> &'static [&'static str] {
    match permission {
        // The public routes with prefixes are those that InfluxDB clients call before they write.
        Permission::Tenant(AccessScope::Write | AccessScope::Alerts) | Permission::Public => {
            &["/insert/{account}", "/insert/{account}/prometheus", "/insert/prometheus"]
        }
        Permission::Tenant(AccessScope::Read) => &["/select/{account}/prometheus", "/select/prometheus"],
        _ => &[],
    }
}

/// Whether the admin endpoints are enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminApi {
    /// The endpoints work.
    Enabled,
    /// The endpoints return Prometheus's error for a disabled admin API.
    Disabled,
}

/// Routes that need the same permission and the same steps.
pub struct RouteGroup {
    pub(crate) permission: Permission,
    /// The routes, without any step of the pipeline.
    pub(crate) routes: Routes,
    filtering: Filtering,
    pub(crate) is_root_only: bool,
    pub(crate) needs_admin_api: bool,
    is_rate_limited: bool,
    /// `None` if the handlers read their bodies themselves.
    body_bytes_max: Option<usize>,
    is_light: bool,
    admits_suspended: bool,
    denial_format: DenialFormat,
}

impl RouteGroup {
    /// Creates a group that exists at the root and below each prefix.
    pub fn new(permission: Permission, filtering: Filtering, routes: Routes) -> Self {
        Self {
            permission,
            routes,
            filtering,
            is_root_only: false,
            needs_admin_api: false,
            admits_suspended: false,
            denial_format: |_, error| error.into_response(),
            is_rate_limited: false,
            body_bytes_max: Some(FORM_BYTES_MAX),
            is_light: !matches!(permission, Permission::Tenant(_)),
        }
    }

    /// Accepts bodies of up to this size instead of 1 MiB.
    #[must_use]
    pub fn body_limit(self, bytes_max: usize) -> Self {
        Self { body_bytes_max: Some(bytes_max), ..self }
    }

    /// Gives the handlers their bodies unread, and no work budget. They must bound their own memory and CPU
    /// time.
    #[must_use]
    pub fn unmetered(self) -> Self {
        Self { body_bytes_max: None, ..self }
    }

    /// Passes the requests of suspended tenants to the handlers, which must not reveal or change their data.
    #[must_use]
    pub fn with_suspended_tenants(self) -> Self {
        Self { admits_suspended: true, ..self }
    }

    /// Responds to denied requests in the format of another protocol than the Prometheus API.
    #[must_use]
    pub fn denying_as(self, denial_format: DenialFormat) -> Self {
        Self { denial_format, ..self }
    }

    /// Runs requests with simple parameters on the async threads. The handlers must move other work off them.
    #[must_use]
    pub fn light(self) -> Self {
        Self { is_light: true, ..self }
    }

    /// Serves the routes only at the root.
    #[must_use]
    pub fn root_only(self) -> Self {
        Self { is_root_only: true, ..self }
    }

    /// Serves the routes only if the admin API is enabled.
    #[must_use]
    pub fn admin_api(self) -> Self {
        Self { needs_admin_api: true, ..self }
    }

    /// Charges each request to the query rate limits of its tenants and its API key.
    #[must_use]
    pub fn rate_limited(self) -> Self {
        Self { is_rate_limited: true, ..self }
    }
}

/// Builds routers from groups of routes.
pub struct Pipeline {
    /// Identifies callers.
    pub authenticator: Arc<Authenticator>,
    /// Holds the rate limits.
    pub limiter: Arc<Limiter>,
    /// Runs the handlers.
    pub pool: WorkPool,
    /// Whether the admin endpoints are enabled.
    pub admin_api: AdminApi,
}

impl Pipeline {
    /// The endpoints of the pipeline itself: signing in and out, and the base URLs of the API.
    pub fn routes(&self) -> Vec<RouteGroup> {
        let routes = sign_in::routes().merge(command_line::routes()).merge(whoami::routes());
        let routes = routes.with_state(Arc::clone(&self.authenticator));
        vec![RouteGroup::new(Permission::Public, Filtering::Applied, routes).root_only(), base_url_routes()]
    }

    /// Builds the router of the HTTP listener. One in `traced_one_in` requests is traced without asking for it.
    pub fn router(&self, groups: Vec<RouteGroup>, traced_one_in: u64) -> Router {
        let (mut root, mut api) = (Router::new(), Router::new());
        let sampling = Arc::new(Sampling::new(traced_one_in));
        let with_steps = |group| self.with_steps(group, Some(Arc::clone(&sampling)));
        for group in groups {
            if group.is_root_only {
                root = root.merge(with_steps(group));
            } else {
                let prefixes = account_prefixes(group.permission);
                let routes = with_steps(group);
                root = prefixes.iter().fold(root, |root, prefix| root.nest(prefix, routes.clone()));
                api = api.merge(routes);
            }
        }
        let router = PREFIXES.iter().fold(root, |router, prefix| router.nest(prefix, api.clone())).merge(api);
        router.fallback(not_found)
    }

    /// Builds the router of a listener with only this group, whose requests are not traced.
    pub fn untraced_router(&self, group: RouteGroup) -> Router {
        self.with_steps(group, None)
    }

    fn with_steps(&self, group: RouteGroup, sampling: Option<Arc<Sampling>>) -> Router {
        let guard = Guard {
            authenticator: Arc::clone(&self.authenticator),
            limiter: Arc::clone(&self.limiter),
            permission: group.permission,
            admits_suspended: group.admits_suspended,
            denial_format: group.denial_format,
            endpoints: group.routes.endpoints.clone(),
        };
        let is_audited = group.permission.is_administration();
        let metering = group.body_bytes_max.map(|body_bytes_max| Metering {
            pool: self.pool.clone(),
            state: self.authenticator.state.clone(),
            body_bytes_max,
            is_of_tenant: matches!(group.permission, Permission::Tenant(_)),
            is_administration: is_audited,
            is_light: group.is_light,
        });
        assert!(!is_audited || metering.is_some(), "the audit log reads bodies, so they need a limit");
        let steps = Steps {
            sampling,
            guard,
            metering,
            filtering: group.filtering,
            is_disabled: group.needs_admin_api && self.admin_api == AdminApi::Disabled,
            is_rate_limited: group.is_rate_limited,
        };
        group.routes.into_router().layer(from_fn_with_state(Arc::new(steps), Steps::run))
    }
}

/// Some clients test their connection with a request for the base URL, where Prometheus has its web UI.
fn base_url_routes() -> RouteGroup {
    let read = Permission::Tenant(AccessScope::Read);
    let paths =
        Vec::from_iter(PREFIXES.iter().chain(account_prefixes(read)).map(|prefix| format!("{prefix}/")));
    let endpoint = Endpoint::get(&paths[0], "Confirms that a base URL and its credentials work.")
        .aliases(&Vec::from_iter(paths[1..].iter().map(String::as_str)))
        .parameters(&[
            text("tenant", "The tenant.").in_path(),
            text("account", "The tenant, as `NUMBER` or `NUMBER:NUMBER` like in VictoriaMetrics.").in_path(),
        ])
        .returns_media(TEXT);
    let routes = Routes::new().route(base_url, endpoint);
    RouteGroup::new(read, Filtering::Applied, routes).root_only().light()
}

async fn base_url(_: Tenants) -> &'static str {
    "Saturn serves the Prometheus API below this URL, at api/v1/.\n"
}

async fn not_found(uri: Uri) -> ApiError {
    ApiError::not_found(format!("no endpoint at {}", uri.path()))
}
