//! Cross-origin resource sharing (CORS): lets the pages of other origins read the API's responses.
//!
//! Browsers are never allowed to use their own credentials, such as cookies and cached passwords. A page must
//! send an `Authorization` header. Whether it may change data is decided by [`SitePolicy`](crate::SitePolicy).

use std::time::Duration;

use axum::Router;
use axum::http::{HeaderName, HeaderValue, Method, header};
use saturn_model::{MatcherError, compile_anchored_regex};
use tower_http::cors::{AllowOrigin, CorsLayer};

/// The request headers that pages may set. `X-Forwarded-Host` must not be among them, because a page could
/// then pass for the node's own.
const REQUEST_HEADERS: [&str; 8] = [
    "authorization",
    "cache-control",
    "content-encoding",
    "content-type",
    "thanos-tenant",
    "x-prom-label-policy",
    "x-prometheus-remote-write-version",
    "x-scope-orgid",
];
/// How long a browser may cache the response to a preflight request.
const PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(600);

/// The origins whose pages may read responses. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CorsPolicy {
    /// A valid regular expression.
    origin_pattern: Option<String>,
}

impl CorsPolicy {
    /// Allows the origins that match a regular expression as a whole.
    ///
    /// # Errors
    ///
    /// If the regular expression is invalid.
    pub fn new(origin_pattern: &str) -> Result<Self, MatcherError> {
        compile_anchored_regex(origin_pattern)?;
        Ok(Self { origin_pattern: Some(origin_pattern.to_owned()) })
    }

    /// Adds the CORS headers to all responses of a router. Preflight requests carry no credentials, so they are
    /// answered before authentication.
    pub fn apply(&self, router: Router) -> Router {
        let Some(pattern) = &self.origin_pattern else { return router };
        let regex = compile_anchored_regex(pattern).expect("the constructor compiled it");
        let is_allowed =
            move |origin: &HeaderValue, _: &_| origin.to_str().is_ok_and(|text| regex.is_match(text));
        router.layer(
            CorsLayer::new()
                .allow_origin(AllowOrigin::predicate(is_allowed))
                .allow_methods([Method::GET, Method::POST, Method::PUT, Method::DELETE])
                .allow_headers(REQUEST_HEADERS.map(HeaderName::from_static))
                .expose_headers([header::DATE, header::RETRY_AFTER])
                .max_age(PREFLIGHT_MAX_AGE),
        )
    }
}
