//! Blocking HTTP requests with streamed responses, and their retries.

use std::io::{self, BufRead, Read};
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes};
use reqwest::{RequestBuilder, StatusCode};
use tokio::runtime::Handle;

use crate::api::ApiClient;
use crate::terminal::output::print_stderr;

/// A request fails if the server sends nothing for this long. A response as a whole may take a day.
const SILENCE_MAX: Duration = Duration::from_secs(300);
const REQUEST_MAX: Duration = Duration::from_hours(24);
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A failure is reported once it has lasted this long.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// How long the first request to a server is retried. Its address may simply be wrong.
pub(super) const FIRST_CONTACT: Duration = Duration::from_secs(1);

/// Waits for a future. The thread must have entered the runtime.
pub(super) fn block_on<T>(future: impl Future<Output = T>) -> T {
    Handle::current().block_on(future)
}

/// A request that did not succeed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct HttpError {
    pub(super) kind: Failure,
    message: String,
    retry_after: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Unreachable,
    /// The connection ended before the response did, or the response is invalid.
    Interrupted,
    Status(StatusCode),
}

impl HttpError {
    pub(super) fn new(kind: Failure, message: String) -> Self {
        Self { kind, message, retry_after: None }
    }

    pub(super) fn interrupted(server: &ApiClient, reason: impl std::fmt::Display) -> Self {
        Self::new(
            Failure::Interrupted,
            format!("cannot read the response from {}: {reason}", server.address()),
        )
    }

    pub(super) fn status(&self) -> Option<u16> {
        if let Failure::Status(status) = self.kind { Some(status.as_u16()) } else { None }
    }

    /// Whether the same request may succeed later.
    pub(super) fn is_temporary(&self) -> bool {
        matches!(self.status(), None | Some(408 | 429 | 500 | 502..))
    }

    /// Whether the server is down or overloaded, regardless of the request.
    pub(super) fn is_outage(&self) -> bool {
        self.kind == Failure::Unreachable || matches!(self.status(), Some(429 | 502 | 503))
    }

    /// Whether a request for less data may succeed.
    pub(super) fn is_over_limit(&self) -> bool {
        let names_limit = ["limit", "exceed", "too many"].iter().any(|word| self.message.contains(word));
        matches!(self.status(), Some(413 | 504)) || names_limit && !self.is_outage()
    }
}

/// Sends a request, and returns the body of a successful response.
pub(super) fn send(server: &ApiClient, request: RequestBuilder) -> Result<Body, HttpError> {
    let sent =
        block_on(async { tokio::time::timeout(SILENCE_MAX, request.timeout(REQUEST_MAX).send()).await });
    let response = sent.map_err(|_| HttpError::interrupted(server, "it timed out"))?.map_err(|error| {
        let kind = if error.is_connect() || error.is_builder() {
            Failure::Unreachable
        } else {
            Failure::Interrupted
        };
        HttpError::new(kind, format!("{:#}", server.unreachable(error)))
    })?;

    let status = response.status();
    let body = Body { response, chunk: Bytes::new() };
    if status.is_success() {
        return Ok(body);
    }

    let retry_after = body.header("retry-after").parse().ok().map(Duration::from_secs);
    let mut text = Vec::new();
    let _ = body.take(16 << 10).read_to_end(&mut text);
    let text = String::from_utf8_lossy(&text);
    let json: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
    let message =
        format!("{} returned {status}: {}", server.address(), json["error"].as_str().unwrap_or(&text).trim());
    Err(HttpError { kind: Failure::Status(status), message, retry_after })
}

/// The body of a response.
pub(super) struct Body {
    response: reqwest::Response,
    chunk: Bytes,
}

impl Body {
    pub(super) fn header(&self, name: &str) -> &str {
        self.response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub(super) fn into_bytes(self, bytes_max: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if self.take(bytes_max as u64).read_to_end(&mut bytes)? == bytes_max {
            return Err(io::Error::other("it exceeds the size limit"));
        }
        Ok(bytes)
    }
}

impl BufRead for Body {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.chunk.is_empty() {
            let next = block_on(async { tokio::time::timeout(SILENCE_MAX, self.response.chunk()).await })?;
            let Some(chunk) = next.map_err(|_| io::Error::other("the connection was closed"))? else { break };
            self.chunk = chunk;
        }
        Ok(&self.chunk)
    }

    fn consume(&mut self, len: usize) {
        self.chunk.advance(len);
    }
}

impl Read for Body {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.fill_buf()?.read(out)?;
        self.consume(len);
        Ok(len)
    }
}

/// Paces the attempts of one request.
pub(super) struct Backoff {
    limit: Duration,
    failing_since: Option<Instant>,
    pause: Duration,
    has_reported: bool,
}

impl Backoff {
    pub(super) fn new(limit: Duration) -> Self {
        Self { limit, failing_since: None, pause: FIRST_PAUSE, has_reported: false }
    }

    /// Waits for the next attempt, or returns the error once it has lasted too long.
    pub(super) fn wait(&mut self, error: HttpError) -> Result<(), HttpError> {
        let failing_for = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        if failing_for >= self.limit {
            return Err(error);
        }
        if failing_for >= REPORT_AFTER && !std::mem::replace(&mut self.has_reported, true) {
            print_stderr(&format!("retrying: {error}\n"));
        }

        std::thread::sleep(
            error.retry_after.unwrap_or(self.pause).max(FIRST_PAUSE).min(self.limit - failing_for),
        );
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        Ok(())
    }
}

/// Repeats an attempt after temporary errors, for up to `limit`.
pub(super) fn retry<T>(
    limit: Duration,
    mut attempt: impl FnMut() -> Result<T, HttpError>,
) -> Result<T, HttpError> {
    let mut backoff = Backoff::new(limit);
    loop {
        match attempt() {
            Err(error) if error.is_temporary() => backoff.wait(error)?,
            outcome => return outcome,
        }
    }
}
