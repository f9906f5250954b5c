//! A router whose routes all have a description.

use axum::Router;
use axum::handler::Handler;
use axum::middleware::map_request;
use axum::routing::{MethodRouter, on};
use tower_http::CompressionLevel;
use tower_http::compression::CompressionLayer;

use crate::dry_run::{self, DryRunCheck};
use crate::endpoint::Endpoint;

/// Handlers with their endpoints. An endpoint defines both the route and its part of the OpenAPI document.
pub struct Routes<S = ()> {
    router: Router<S>,
    pub(crate) endpoints: Vec<Endpoint>,
}

impl<S: Clone + Send + Sync + 'static> Default for Routes<S> {
    fn default() -> Self {
        Self { router: Router::new(), endpoints: Vec::new() }
    }
}

impl<S: Clone + Send + Sync + 'static> Routes<S> {
    /// Creates an empty set of routes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Serves `handler` at all paths of the endpoint.
    #[must_use]
    pub fn route<T: 'static>(self, handler: impl Handler<T, S>, endpoint: Endpoint) -> Self {
        let handler = on(endpoint.method_filter(), handler);
        let handler = match endpoint.dry_run_check() {
            DryRunCheck::None => handler,
            DryRunCheck::Url => handler.route_layer(map_request(dry_run::reject_in_url)),
            DryRunCheck::UrlAndForm => handler.route_layer(map_request(dry_run::reject_in_url_or_form)),
        };
        self.insert(&handler, endpoint)
    }

    fn insert(mut self, handler: &MethodRouter<S>, endpoint: Endpoint) -> Self {
        for path in &endpoint.paths {
            self.router = self.router.route(path, handler.clone());
        }
        self.endpoints.push(endpoint);
        self
    }

    /// Adds other routes.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.router = self.router.merge(other.router);
        self.endpoints.extend(other.endpoints);
        self
    }

    /// Provides the state of the handlers.
    pub fn with_state(self, state: S) -> Routes {
        Routes { router: self.router.with_state(state), endpoints: self.endpoints }
    }

    /// Lets `add_layer` wrap the handlers. It must not add routes.
    #[must_use]
    pub fn layered(self, add_layer: impl FnOnce(Router<S>) -> Router<S>) -> Self {
        Self { router: add_layer(self.router), ..self }
    }

    /// Changes the description of each endpoint, for a parameter or response that they share.
    ///
    /// # Panics
    ///
    /// If `describe` changes the paths or the check of `dry_run`, which are already routed.
    #[must_use]
    pub fn each(mut self, mut describe: impl FnMut(Endpoint) -> Endpoint) -> Self {
        for endpoint in std::mem::take(&mut self.endpoints) {
            let routed = endpoint.paths.clone();
            let check = endpoint.dry_run_check();

            let described = describe(endpoint);
            assert_eq!(described.paths, routed, "aliases must be set before the endpoint is routed");
            assert_eq!(described.dry_run_check(), check, "so must the body and `dry_run` of {routed:?}");
            self.endpoints.push(described);
        }
        self
    }

    /// The handlers, without their descriptions.
    pub fn into_router(self) -> Router<S> {
        self.router
    }
}

/// Compresses the responses of these routes if the client accepts that.
pub fn form_routes<S: Clone + Send + Sync + 'static>(routes: Routes<S>) -> Routes<S> {
    let compression = CompressionLayer::new().gzip(true).zstd(true).quality(CompressionLevel::Fastest);
    routes.layered(|router| router.layer(compression))
}
