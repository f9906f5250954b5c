//! An HTTP request to a receiver.

use saturn_model::work;
use serde::Serialize;

use super::super::config::Secret;
use super::PayloadError;
use crate::template::to_go_json;

/// An HTTP request to a receiver, without the headers of its `http_config`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HttpRequest {
    /// `GET`, `POST` or `PUT`.
    pub method: &'static str,
    /// The URL. It is secret because it often contains a key.
    pub url: Secret,
    /// Header names and values.
    pub headers: Vec<(String, Secret)>,
    /// The body. It is secret because it may contain a key.
    pub body: Secret,
    /// The request timeout, if the receiver configures one.
    pub timeout_ms: Option<i64>,
}

impl HttpRequest {
    /// A `GET` request.
    pub fn get(url: Secret) -> Self {
        Self { method: "GET", url, headers: Vec::new(), body: Secret::default(), timeout_ms: None }
    }

    /// A `POST` request with a JSON body.
    pub fn post(url: Secret, body: &impl Serialize) -> Result<Self, PayloadError> {
        let body = to_go_json(body)
            .map_err(|error| PayloadError::Invalid(format!("cannot encode the request body: {error}")))?;
        Self::with_body(url, "application/json", body + "\n")
    }

    /// A `POST` request with a URL-encoded form.
    pub fn form(
        url: Secret,
        pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Result<Self, PayloadError> {
        Self::with_body(url, "application/x-www-form-urlencoded", encode_form(pairs))
    }

    fn with_body(url: Secret, content_type: &str, body: String) -> Result<Self, PayloadError> {
        // Each part of a split message repeats the other fields.
        work::charge_bytes(url.reveal().len() + body.len())?;
        Ok(Self { method: "POST", body: Secret::new(body), ..Self::get(url) }
            .with_header("Content-Type", content_type))
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), Secret::new(value)));
        self
    }

    pub(super) fn with_timeout(mut self, timeout_ms: i64) -> Self {
        self.timeout_ms = (timeout_ms > 0).then_some(timeout_ms);
        self
    }
}

/// Encodes a form or a query string.
pub fn encode_form(pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

/// Appends a path to a URL, with one slash between them.
pub(super) fn join_url(base: &str, path: &str) -> String {
    format!("{}/{path}", base.trim_end_matches('/'))
}
