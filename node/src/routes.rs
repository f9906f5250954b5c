//! The route table of the HTTP listener: every group of endpoints with the permission that it requires.
//!
//! Every path of the API also exists below `/prometheus`, `/api/prom` and `/t/<tenant>`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use saturn_cluster::spans;
use saturn_ring::AccessScope;
use tracing::{Instrument as _, Span};
use saturn_alerting as alerting;
use saturn_ingest as ingest;
use saturn_alerting::Alerting;
use saturn_api::Filtering::{self, Applied, Rejected};
use saturn_api::{AccessControl, Permission, sign_in};
use saturn_ingest::Ingest;
use saturn_query_frontend::{api as prometheus, QueryApi, unsupported};

use crate::admin::{self, AdminState};
use crate::ui;



/// Routes by the right that they ask for, and by what they do with label filters.
type Groups = Vec<(Permission, Filtering, Router)>;

/// What all endpoints need.
pub(crate) struct Endpoints {
    pub(crate) access: AccessControl,
    pub(crate) ingest: Ingest,
    pub(crate) queries: QueryApi,
    pub(crate) alerting: Arc<Alerting>,
    pub(crate) operator: AdminState,
}

/// Which requests are traced though nobody asked for it.
struct Sampling {
    /// 0: none.
    one_in: u64,
    requests: AtomicU64,
}

impl Sampling {
    /// The span of a request, if it is traced.
    fn span(&self, request: &Request) -> Span {
        let name = || {
            let path = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
            format!("{} {path}", request.method())
        };
        let span = spans::from_headers(request.headers(), name);
        if !span.is_none() || self.one_in == 0 {
            return span;
        }
        let is_chosen = self.requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(self.one_in);
        if is_chosen { spans::begin(&name()) } else { span }
    }
}

async fn trace(State(sampling): State<Arc<Sampling>>, request: Request, next: Next) -> Response {
    let span = sampling.span(&request);
    let response = next.run(request).instrument(span.clone()).await;
    span.record("status", response.status().as_u16());
    response
}

/// All routes. One request in `traced_one_in` is traced without being asked.
pub(crate) fn router(endpoints: Endpoints, traced_one_in: u64) -> Router {
    let sampling = Arc::new(Sampling { one_in: traced_one_in, requests: AtomicU64::new(0) });
    let access = endpoints.access.clone();
    let merged = |groups: Groups| {
        let guarded = groups
            .into_iter()
            .map(|(permission, filtering, routes)| access.guard(permission, filtering.enforce(routes)));
        guarded.fold(Router::new(), Router::merge)
    };
    let top = merged(root_routes(&endpoints));
    let api = merged(api(endpoints));
    top.merge(api.clone())
        .nest("/prometheus", api.clone())
        .nest("/api/prom", api.clone())
        .nest("/t/{tenant}", api)
        .fallback(admin::status::not_found)
        .layer(middleware::from_fn_with_state(sampling, trace))
}

/// What a listener for OpenTelemetry answers.
pub(crate) fn otlp_router(Endpoints { access, ingest, .. }: &Endpoints) -> Router {
    let routes = ingest::protocols::otlp_routes().with_state(ingest.clone());
    access.guard(Permission::Tenant(AccessScope::Write), Applied.enforce(routes))
}

/// The routes that exist only at the root.
fn root_routes(Endpoints { access, operator, alerting, .. }: &Endpoints) -> Groups {
    vec![
        (Permission::Public, Applied, ui::routes()),
        (Permission::Public, Applied, sign_in::routes(Arc::clone(&access.authenticator))),
        (Permission::Public, Applied, admin::routes::probes(operator.clone())),
        (Permission::Public, Rejected, alerting::api::link_routes(Arc::clone(alerting))),
        (Permission::Cluster(AccessScope::Read), Rejected, admin::routes::metrics(operator.clone())),
        (Permission::Operate, Rejected, admin::routes::reload(operator.clone())),
    ]
}

fn api(Endpoints { access, ingest, queries, alerting, operator }: Endpoints) -> Groups {
    let deletion = access.if_enabled(admin::routes::deletion(operator.clone()));
    let storage =
        access.if_enabled(admin::routes::storage(operator.clone()).merge(unsupported::snapshot_routes()));
    vec![
        (Permission::Tenant(AccessScope::Write), Applied, ingest::protocols::routes(ingest.clone())),
        (Permission::Tenant(AccessScope::Write), Rejected, ingest::agents::write_routes(ingest.clone())),
        (Permission::Tenant(AccessScope::Read), Rejected, ingest::agents::read_routes(ingest.clone())),
        (Permission::Tenant(AccessScope::Admin), Rejected, ingest::agents::admin_routes(ingest)),
        (Permission::Public, Applied, ingest::protocols::influx_probe_routes()),
        (Permission::Tenant(AccessScope::Read), Applied, prometheus::routes::routes(queries.clone())),
        (Permission::Tenant(AccessScope::Read), Rejected, prometheus::routes::reports(queries)),
        (Permission::Tenant(AccessScope::Read), Applied, unsupported::routes()),
        (Permission::Tenant(AccessScope::Read), Rejected, alerting::api::read_routes(Arc::clone(&alerting))),
        (
            Permission::Tenant(AccessScope::Write),
            Rejected,
            alerting::api::write_routes(Arc::clone(&alerting)),
        ),
        (Permission::Tenant(AccessScope::Rules), Rejected, alerting::api::management_routes(alerting)),
        (Permission::Tenant(AccessScope::Read), Applied, admin::routes::version()),
        (Permission::Tenant(AccessScope::Read), Rejected, admin::routes::of_tenant(operator.clone())),
        (Permission::Tenant(AccessScope::Admin), Applied, deletion),
        (Permission::Cluster(AccessScope::Read), Rejected, admin::routes::status(operator.clone())),
        (Permission::Cluster(AccessScope::Read), Rejected, unsupported::storage_routes()),
        (Permission::Cluster(AccessScope::Admin), Rejected, storage),
        (Permission::Operate, Rejected, admin::routes::changes(operator)),
    ]
}

/// The paths with their methods and permissions, as table rows for the reference documentation.
#[cfg(test)]
pub(crate) async fn table(endpoints: Endpoints) -> String {
    use tower::ServiceExt as _;

    let mut rows = std::collections::BTreeSet::new();
    for (permission, _, routes) in root_routes(&endpoints).into_iter().chain(api(endpoints)) {
        let needs = match permission {
            Permission::Public => "nothing".to_owned(),
            Permission::Tenant(scope) => format!("`{}`", scope.name()),
            Permission::Cluster(scope) => format!("`{}` for all tenants", scope.name()),
            Permission::Operate => "the cluster secret, or `admin` for all tenants".to_owned(),
        };
        // A router shows its paths only in its debug form.
        let shown = format!("{routes:?}");
        let routes = routes.layer(middleware::from_fn(async |_: Request, _: Next| "no handler runs"));
        for path in shown.split('"').filter(|path| path.starts_with('/')) {
            // A router lists its methods when it rejects another one.
            let request = Request::trace(path.replace(['{', '}', '*'], "")).body(axum::body::Body::empty());
            let Ok(response) = routes.clone().oneshot(request.expect("valid")).await;
            if let Some(methods) = response.headers().get("allow").and_then(|methods| methods.to_str().ok()) {
                rows.insert(format!(
                    "| `{path}` | {} | {needs} |\n",
                    methods.replace(",HEAD", "").replace(',', ", ")
                ));
            }
        }
    }
    rows.into_iter().collect()
}
