//! Starts a trace for the requests that ask for one, and for a sample of the others.

use std::sync::atomic::{AtomicU64, Ordering};

use axum::extract::{MatchedPath, Request};
use saturn_cluster::spans;
use tracing::Span;

/// Chooses the requests that are traced without a `traceparent` header.
pub(crate) struct Sampling {
    /// One in this many requests is traced. Zero disables sampling.
    one_in: u64,
    requests: AtomicU64,
}

impl Sampling {
    pub(crate) fn new(one_in: u64) -> Self {
        Self { one_in, requests: AtomicU64::new(0) }
    }

    /// The span of a request, if it is traced.
    pub(crate) fn span(&self, request: &Request) -> Span {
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
