//! What all endpoints share, whoever their audience is: `params.rs` in, `answer.rs` or `error.rs` out.

pub(crate) mod error;
pub(crate) mod filters;
pub(crate) mod params;
pub(crate) mod response;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use tower_http::CompressionLevel;
use tower_http::compression::CompressionLayer;

/// Maximum size of a form body.
pub(crate) const FORM_BYTES_MAX: usize = 1 << 20;

/// Limits the bodies of these routes to the size of a form, and compresses their responses if the client
/// accepts that.
pub(crate) fn form_routes<S: Clone + Send + Sync + 'static>(routes: Router<S>) -> Router<S> {
    let compression = CompressionLayer::new().gzip(true).zstd(true).quality(CompressionLevel::Fastest);
    routes.layer(DefaultBodyLimit::max(FORM_BYTES_MAX)).layer(compression)
}
