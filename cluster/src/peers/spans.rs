//! Request tracing across nodes. A request is traced if its client asks for that. Each node that takes part
//! records spans, and calls between nodes carry the W3C `traceparent` header.
//!
//! Nodes buffer their latest spans, and any node can fetch those of a trace.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use http::HeaderMap;
use http::header::{HeaderName, HeaderValue};
use opentelemetry::Context;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator as _};
use opentelemetry::trace::{TraceContextExt as _, TraceId};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Span as Started, SpanData, SpanProcessor};
use parking_lot::Mutex;
use saturn_proto::peer;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// The name of a request's root span. Other spans are recorded only inside one.
pub const REQUEST: &str = "request";
/// Maximum number of buffered spans, and maximum number of characters in each.
const BUFFERED_MAX: usize = 20_000;
const TEXT_MAX: usize = 300;

/// The span buffer. It is global, like the process's log.
static BUFFER: Mutex<VecDeque<(TraceId, peer::Span)>> = Mutex::new(VecDeque::new());

/// A span processor that buffers finished spans.
#[derive(Debug)]
pub struct SpanBuffer;

impl SpanProcessor for SpanBuffer {
    fn on_start(&self, _: &mut Started, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        let mut buffer = BUFFER.lock();
        if buffer.len() == BUFFERED_MAX {
            buffer.pop_front();
        }
        buffer.push_back((span.span_context.trace_id(), message(&span)));
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

fn message(span: &SpanData) -> peer::Span {
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let mut text = span.name.to_string();
    for attribute in &span.attributes {
        let _ = write!(text, " {}={}", attribute.key, attribute.value);
    }
    peer::Span {
        id: u64::from_be_bytes(span.span_context.span_id().to_bytes()),
        parent: u64::from_be_bytes(span.parent_span_id.to_bytes()),
        text: truncated(text),
        start_us: span.start_time.duration_since(UNIX_EPOCH).map_or(0, micros),
        duration_us: span.end_time.duration_since(span.start_time).map_or(0, micros),
    }
}

/// Truncates a span's description, because a selector can be as long as a query.
fn truncated(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(TEXT_MAX) {
        text.truncate(end);
        text.push_str("...");
    }
    text
}

/// Returns the buffered spans of a trace.
pub(crate) fn buffered(trace: &[u8]) -> Vec<peer::Span> {
    let buffer = BUFFER.lock();
    let of_trace = buffer.iter().filter(|(id, _)| id.to_bytes() == trace);
    of_trace.map(|(_, span)| span.clone()).collect()
}

struct HeaderExtractor<'a>(&'a HeaderMap);

impl Extractor for HeaderExtractor<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}

struct HeaderInjector<'a>(&'a mut HeaderMap);

impl Injector for HeaderInjector<'_> {
    fn set(&mut self, key: &str, value: String) {
        if let (Ok(name), Ok(value)) = (key.parse::<HeaderName>(), HeaderValue::try_from(value)) {
            self.0.insert(name, value);
        }
    }
}

/// Starts a request span if the headers ask for tracing. Otherwise returns a disabled span.
pub fn from_headers(headers: &HeaderMap, name: impl FnOnce() -> String) -> Span {
    if !headers.contains_key("traceparent") {
        return Span::none();
    }
    let parent = TraceContextPropagator::new().extract(&HeaderExtractor(headers));
    if !parent.span().span_context().is_sampled() {
        return Span::none();
    }
    let span = begin(&name());
    // This cannot fail, because the span has not started yet.
    let _ = span.set_parent(parent);
    span
}

/// Starts the span of a request that is traced regardless of its headers.
pub fn begin(name: &str) -> Span {
    tracing::info_span!(REQUEST, otel.name = name, otel.kind = "server", status = tracing::field::Empty)
}

/// Whether the current request is traced.
pub(crate) fn is_traced() -> bool {
    // The registry also has the spans that no layer records.
    Span::current().context().span().span_context().is_valid()
}

/// Adds the current trace context to the headers of a call, if the request is traced.
pub(crate) fn inject_context(headers: &mut HeaderMap) {
    let span = Span::current();
    if !span.is_none() {
        TraceContextPropagator::new().inject_context(&span.context(), &mut HeaderInjector(headers));
    }
}

/// Returns a span's trace id and span id.
pub fn ids(span: &Span) -> (TraceId, u64) {
    let context = span.context();
    let ids = context.span().span_context().clone();
    (ids.trace_id(), u64::from_be_bytes(ids.span_id().to_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn span_descriptions_are_truncated() {
        assert_eq!(truncated("é".repeat(TEXT_MAX)), "é".repeat(TEXT_MAX));
        assert_eq!(truncated("é".repeat(TEXT_MAX + 1)), "é".repeat(TEXT_MAX) + "...");
    }

    #[test]
    fn only_sampled_requests_are_traced() {
        let headers = |value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("traceparent", HeaderValue::from_static(value));
            headers
        };
        let name = || unreachable!("nobody needs the name");
        assert!(from_headers(&HeaderMap::new(), name).is_none());
        for not_sampled in ["00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00", "nonsense"] {
            assert!(from_headers(&headers(not_sampled), name).is_none(), "{not_sampled}");
        }
    }
}
