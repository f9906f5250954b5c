//! The description of an HTTP endpoint: its paths, parameters, bodies and responses.

use axum::http::{Method, StatusCode};
use axum::routing::MethodFilter;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::dry_run::DryRunCheck;
use crate::parameters::{DRY_RUN, Parameter};
use crate::response::success_schema;

/// The media type of JSON.
pub const JSON: &str = "application/json";
/// The media type of YAML.
pub const YAML: &str = "application/yaml";
/// The media type of plain text.
pub const TEXT: &str = "text/plain";
/// The media type of web pages.
pub const HTML: &str = "text/html";
/// The media type of Protocol Buffers.
pub const PROTOBUF: &str = "application/x-protobuf";

/// One format of a request or response body.
#[derive(Clone, Copy)]
pub(crate) struct Content {
    pub(crate) media_type: &'static str,
    /// `None` unless the body is JSON, or JSON lines.
    pub(crate) schema: Option<fn(&mut SchemaGenerator) -> Schema>,
}

impl Content {
    pub(crate) fn json<T: JsonSchema>() -> Self {
        Self { media_type: JSON, schema: Some(SchemaGenerator::subschema_for::<T>) }
    }

    pub(crate) fn media(media_type: &'static str) -> Self {
        Self { media_type, schema: None }
    }
}

/// Describes what one handler serves. Any endpoint can also fail with an [`crate::ApiError`] or plain text.
#[derive(Clone)]
#[must_use]
pub struct Endpoint {
    pub(crate) methods: &'static [Method],
    /// In the syntax of the router. The first is the main path, and the others are its aliases.
    pub(crate) paths: Vec<String>,
    pub(crate) summary: &'static str,
    pub(crate) manual: Option<&'static str>,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) bodies: Vec<Content>,
    /// A status appears once for each of its formats.
    pub(crate) responses: Vec<(StatusCode, Option<Content>)>,
    /// The error formats of the endpoint's protocol.
    pub(crate) errors: Vec<Content>,
}

impl Endpoint {
    /// Creates an endpoint. The summary is a sentence in Markdown.
    pub fn new(methods: &'static [Method], path: &str, summary: &'static str) -> Self {
        Self {
            methods,
            paths: vec![path.to_owned()],
            summary,
            manual: None,
            parameters: Vec::new(),
            bodies: Vec::new(),
            responses: Vec::new(),
            errors: Vec::new(),
        }
    }

    /// An endpoint for `GET`.
    pub fn get(path: &str, summary: &'static str) -> Self {
        Self::new(&[Method::GET], path, summary)
    }

    /// An endpoint for `POST`.
    pub fn post(path: &str, summary: &'static str) -> Self {
        Self::new(&[Method::POST], path, summary)
    }

    /// An endpoint for `DELETE`.
    pub fn delete(path: &str, summary: &'static str) -> Self {
        Self::new(&[Method::DELETE], path, summary)
    }

    /// An endpoint for `GET` and `POST`.
    pub fn get_or_post(path: &str, summary: &'static str) -> Self {
        Self::new(const { &[Method::GET, Method::POST] }, path, summary)
    }

    /// An endpoint for `POST` and `PUT`.
    pub fn post_or_put(path: &str, summary: &'static str) -> Self {
        Self::new(const { &[Method::POST, Method::PUT] }, path, summary)
    }

    /// Also serves the endpoint at these paths.
    pub fn aliases(mut self, paths: &[&str]) -> Self {
        self.paths.extend(paths.iter().map(ToString::to_string));
        self
    }

    /// Also serves the endpoint below each prefix.
    pub fn also_below(mut self, prefixes: &[&str]) -> Self {
        for prefix in prefixes {
            self.paths.push(format!("{prefix}{}", self.paths[0]));
        }
        self
    }

    /// Links to the page of the manual that explains the endpoint. The path is relative to `docs/`.
    pub fn manual(self, page: &'static str) -> Self {
        Self { manual: Some(page), ..self }
    }

    /// Adds parameters.
    pub fn parameters(mut self, parameters: &[Parameter]) -> Self {
        self.parameters.extend_from_slice(parameters);
        self
    }

    /// Accepts a body that has no JSON schema.
    pub fn body(mut self, media_type: &'static str) -> Self {
        self.bodies.push(Content::media(media_type));
        self
    }

    /// Accepts a JSON body.
    pub fn json_body<T: JsonSchema>(mut self) -> Self {
        self.bodies.push(Content::json::<T>());
        self
    }

    /// Responds with 200, and with a `T` as the `data` of Prometheus's envelope.
    pub fn returns<T: JsonSchema>(self) -> Self {
        self.response(StatusCode::OK, Some(Content { media_type: JSON, schema: Some(success_schema::<T>) }))
    }

    /// Responds with JSON that has no envelope.
    pub fn returns_json<T: JsonSchema>(self, status: StatusCode) -> Self {
        self.response(status, Some(Content::json::<T>()))
    }

    /// Responds with 200, and JSON lines that are each a `T`.
    pub fn returns_lines<T: JsonSchema>(self) -> Self {
        self.response(
            StatusCode::OK,
            Some(Content { media_type: "application/x-ndjson", ..Content::json::<T>() }),
        )
    }

    /// Responds with 200, and a body that has no JSON schema.
    pub fn returns_media(self, media_type: &'static str) -> Self {
        self.response(StatusCode::OK, Some(Content::media(media_type)))
    }

    /// Responds with a status whose body is empty, or only for people.
    pub fn returns_status(self, status: StatusCode) -> Self {
        self.response(status, None)
    }

    fn response(mut self, status: StatusCode, content: Option<Content>) -> Self {
        self.responses.push((status, content));
        self
    }

    /// Reports some errors as this JSON.
    pub fn fails_with<T: JsonSchema>(mut self) -> Self {
        self.errors.push(Content::json::<T>());
        self
    }

    /// Reports some errors in this media type.
    pub fn fails_with_media(mut self, media_type: &'static str) -> Self {
        self.errors.push(Content::media(media_type));
        self
    }

    pub(crate) fn dry_run_check(&self) -> DryRunCheck {
        let has_dry_run = self.parameters.iter().any(|parameter| parameter.name == DRY_RUN.name);
        if has_dry_run || self.methods.contains(&Method::GET) {
            DryRunCheck::None
        } else if self.bodies.is_empty() {
            DryRunCheck::UrlAndForm
        } else {
            DryRunCheck::Url
        }
    }

    pub(crate) fn method_filter(&self) -> MethodFilter {
        let filters = self.methods.iter().filter_map(|method| MethodFilter::try_from(method.clone()).ok());
        filters.reduce(MethodFilter::or).expect("an endpoint has a method")
    }
}
