//! Describes an audited request in words: its action, its object and its tenants.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::{FromRequestParts, MatchedPath, RawPathParams};
use axum::http::request::Parts;
use parking_lot::Mutex;
use saturn_model::TenantId;

use crate::endpoint::Endpoint;

/// The parameters that name the object of a request whose path does not.
pub(super) const OBJECT_PARAMETERS: [&str; 8] =
    ["node", "old", "user", "match", "match[]", "fingerprint", "query", "regex"];

/// Lets a handler tell the audit log what only it knows.
#[derive(Clone, Default)]
pub struct AuditNote(Arc<Mutex<Description>>);

#[derive(Clone, Default)]
pub(super) struct Description {
    pub(super) action: String,
    pub(super) object: String,
    /// Separated by `|`.
    pub(super) tenants: String,
    /// Replaces the values of `match[]`.
    pub(super) selectors: Option<String>,
}

impl AuditNote {
    /// Begins with the summary of the request's endpoint, and with the names in its path.
    pub(super) async fn of_request(parts: &mut Parts, endpoints: &[Endpoint]) -> Self {
        let mut description = Description { action: summary(parts, endpoints), ..Description::default() };
        let params = RawPathParams::from_request_parts(parts, &()).await;

        let mut names = Vec::new();
        for (name, value) in params.iter().flatten() {
            match name {
                "tenant" | "account" => {}
                "action" => description.action += &format!(": {value}"),
                _ => names.push(value),
            }
        }
        description.object = names.join("/");
        Self(Arc::new(Mutex::new(description)))
    }

    /// Names the object of the request.
    pub fn set_object(&self, name: String) {
        self.0.lock().object = name;
    }

    /// Names the tenants that the request concerns.
    pub fn set_tenants<'a>(&self, tenants: impl IntoIterator<Item = &'a TenantId>) {
        self.0.lock().tenants = Vec::from_iter(tenants.into_iter().map(TenantId::as_str)).join("|");
    }

    /// Records this text instead of the request's selectors, which name something that must not be kept.
    pub fn conceal_selectors(&self, text: String) {
        self.0.lock().selectors = Some(text);
    }

    pub(super) fn description(&self) -> Description {
        self.0.lock().clone()
    }
}

impl<S: Sync> FromRequestParts<S> for AuditNote {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.get().cloned().unwrap_or_default())
    }
}

/// The first clause of the summary of a request's endpoint. The route may have a prefix.
fn summary(parts: &Parts, endpoints: &[Endpoint]) -> String {
    let route = parts.extensions.get().map_or("", MatchedPath::as_str);
    let of_method = endpoints.iter().filter(|endpoint| endpoint.methods.contains(&parts.method));
    let paths = of_method.flat_map(|endpoint| endpoint.paths.iter().map(|path| (path, endpoint.summary)));
    let found = paths.filter(|(path, _)| route.ends_with(path.as_str())).max_by_key(|(path, _)| path.len());

    let summary = found.map_or("", |(_, summary)| summary.trim_end_matches('.'));
    summary.split_once(", and ").map_or(summary, |(first, _)| first).to_owned()
}
