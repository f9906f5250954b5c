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
use saturn_ring::Scope;
use tracing::{Instrument as _, Span};

use crate::access::{Access, Right, sign_in};
use crate::alerting::{self, Alerting};
use crate::api::filters::Filtering::{self, Applied, Rejected};
use crate::ingest::{self, Ingest};
use crate::operator::{self, Operator};
use crate::prometheus::{self, Queries, absent};
use crate::ui;

/// Routes by the right that they ask for, and by what they do with label filters.
type Groups = Vec<(Right, Filtering, Router)>;

/// What all endpoints need.
pub(crate) struct Endpoints {
    pub(crate) access: Access,
    pub(crate) ingest: Ingest,
    pub(crate) queries: Queries,
    pub(crate) alerting: Arc<Alerting>,
    pub(crate) operator: Operator,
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
        let span = spans::wanted_by(request.headers(), name);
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
            .map(|(right, filtering, routes)| access.guard(right, filtering.enforce(routes)));
        guarded.fold(Router::new(), Router::merge)
    };
    let top = merged(pages(&endpoints));
    let api = merged(api(endpoints));
    top.merge(api.clone())
        .nest("/prometheus", api.clone())
        .nest("/api/prom", api.clone())
        .nest("/t/{tenant}", api)
        .fallback(operator::status::not_found)
        .layer(middleware::from_fn_with_state(sampling, trace))
}

/// What a listener for OpenTelemetry answers.
pub(crate) fn otlp_router(Endpoints { access, ingest, .. }: &Endpoints) -> Router {
    let routes = ingest::protocols::otlp_routes().with_state(ingest.clone());
    access.guard(Right::Tenant(Scope::Write), Applied.enforce(routes))
}

/// The routes that exist only at the root.
fn pages(Endpoints { access, operator, alerting, .. }: &Endpoints) -> Groups {
    vec![
        (Right::Nothing, Applied, ui::routes()),
        (Right::Nothing, Applied, sign_in::routes(Arc::clone(&access.credentials))),
        (Right::Nothing, Applied, operator::routes::probes(operator.clone())),
        (Right::Nothing, Rejected, alerting::api::links(Arc::clone(alerting))),
        (Right::Cluster(Scope::Read), Rejected, operator::routes::metrics(operator.clone())),
        (Right::Operate, Rejected, operator::routes::reload(operator.clone())),
    ]
}

fn api(Endpoints { access, ingest, queries, alerting, operator }: Endpoints) -> Groups {
    let deletion = access.if_enabled(operator::routes::deletion(operator.clone()));
    let storage = access.if_enabled(operator::routes::storage(operator.clone()).merge(absent::snapshots()));
    vec![
        (Right::Tenant(Scope::Write), Applied, ingest::protocols::routes(ingest.clone())),
        (Right::Tenant(Scope::Write), Rejected, ingest::agents::sending(ingest.clone())),
        (Right::Tenant(Scope::Read), Rejected, ingest::agents::reading(ingest.clone())),
        (Right::Tenant(Scope::Admin), Rejected, ingest::agents::managing(ingest)),
        (Right::Nothing, Applied, ingest::protocols::greetings()),
        (Right::Tenant(Scope::Read), Applied, prometheus::routes::routes(queries.clone())),
        (Right::Tenant(Scope::Read), Rejected, prometheus::routes::reports(queries)),
        (Right::Tenant(Scope::Read), Applied, absent::routes()),
        (Right::Tenant(Scope::Read), Rejected, alerting::api::reading(Arc::clone(&alerting))),
        (Right::Tenant(Scope::Write), Rejected, alerting::api::sending(Arc::clone(&alerting))),
        (Right::Tenant(Scope::Rules), Rejected, alerting::api::managing(alerting)),
        (Right::Tenant(Scope::Read), Applied, operator::routes::version()),
        (Right::Tenant(Scope::Read), Rejected, operator::routes::of_tenant(operator.clone())),
        (Right::Tenant(Scope::Admin), Applied, deletion),
        (Right::Cluster(Scope::Read), Rejected, operator::routes::status(operator.clone())),
        (Right::Cluster(Scope::Read), Rejected, absent::of_storage()),
        (Right::Cluster(Scope::Admin), Rejected, storage),
        (Right::Operate, Rejected, operator::routes::changes(operator)),
    ]
}

/// The paths with their methods and permissions, as table rows for the reference documentation.
#[cfg(test)]
pub(crate) async fn table(endpoints: Endpoints) -> String {
    use tower::ServiceExt as _;

    let mut rows = std::collections::BTreeSet::new();
    for (right, _, routes) in pages(&endpoints).into_iter().chain(api(endpoints)) {
        let needs = match right {
            Right::Nothing => "nothing".to_owned(),
            Right::Tenant(scope) => format!("`{}`", scope.name()),
            Right::Cluster(scope) => format!("`{}` for all tenants", scope.name()),
            Right::Operate => "the cluster secret, or `admin` for all tenants".to_owned(),
        };
        // A router shows its paths only in its debug form.
        let shown = format!("{routes:?}");
        let routes = routes.layer(middleware::from_fn(async |_: Request, _: Next| "no handler runs"));
        for path in shown.split('"').filter(|path| path.starts_with('/')) {
            // A router lists its methods when it rejects another one.
            let request = Request::trace(path.replace(['{', '}', '*'], "")).body(axum::body::Body::empty());
            let Ok(answer) = routes.clone().oneshot(request.expect("valid")).await;
            if let Some(methods) = answer.headers().get("allow").and_then(|methods| methods.to_str().ok()) {
                rows.insert(format!(
                    "| `{path}` | {} | {needs} |\n",
                    methods.replace(",HEAD", "").replace(',', ", ")
                ));
            }
        }
    }
    rows.into_iter().collect()
}
