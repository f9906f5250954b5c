//! Rule groups as Grafana reads and saves them.
//!
//! Grafana rejects a response with a key that it does not know, and saves what it has read. So it gets only the keys that its
//! editor uses, and a group that it saves keeps its other settings.

use std::convert::Infallible;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::header::USER_AGENT;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use saturn_api::{ApiError, Precondition, TextBody, entity_tag};
use saturn_model::work;
use saturn_ruler::rules::{Rule, RuleGroup, parse_group};

use crate::stored::StoredGroup;

/// The client of the configuration API.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Client {
    Grafana,
    Other,
}

impl<S: Sync> FromRequestParts<S> for Client {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        // Grafana passes on a parameter of its own API. Its user agent can be configured.
        let has_parameter =
            parts.uri.query().unwrap_or_default().split('&').any(|pair| pair.starts_with("subtype="));
        let has_name =
            parts.headers.get(USER_AGENT).is_some_and(|name| name.as_bytes().starts_with(b"Grafana/"));
        Ok(if has_parameter || has_name { Self::Grafana } else { Self::Other })
    }
}

impl Client {
    /// The part of a group that this client can read.
    pub(super) fn view(self, group: RuleGroup) -> RuleGroup {
        if self == Self::Other {
            return group;
        }
        let RuleGroup { name, interval_ms, source_tenants, rules, .. } = group;
        RuleGroup { name, interval_ms, source_tenants, rules, ..RuleGroup::default() }
    }
}

/// A request to store a group.
pub(super) struct GroupEdit {
    pub(super) client: Client,
    pub(super) precondition: Precondition,
    pub(super) text: String,
}

impl<S: Send + Sync> FromRequest<S> for GroupEdit {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let (mut parts, body) = request.into_parts();
        let Ok(client) = Client::from_request_parts(&mut parts, state).await;
        let precondition =
            Precondition::from_request_parts(&mut parts, state).await.map_err(ApiError::into_response)?;
        let TextBody(text) = TextBody::from_request(Request::from_parts(parts, body), state).await?;
        Ok(Self { client, precondition, text })
    }
}

impl GroupEdit {
    /// Adds the settings that Grafana has not seen. The edit then fails if those change meanwhile.
    pub(super) fn keep_hidden_settings(
        &mut self,
        groups: &[(StoredGroup, RuleGroup)],
        namespace: &str,
    ) -> Result<(), ApiError> {
        // The tenant store reports the errors of an invalid group.
        let Ok(saved) = parse_group(&self.text) else { return Ok(work::check()?) };
        let Some((stored, original)) = original(groups, namespace, &saved)? else { return Ok(()) };
        self.text = saved.to_yaml_with_settings_of(original);

        if self.precondition.is_none() && stored.name.namespace == namespace && original.name == saved.name {
            let tag = entity_tag(stored.document.text.as_deref().unwrap_or_default());
            self.precondition = Precondition::OneOf(vec![tag]);
        }
        Ok(())
    }
}

/// The stored group that Grafana is saving as `saved`. To rename or move a group, Grafana saves its rules under the new name, and
/// then deletes the old group.
fn original<'a>(
    stored: &'a [(StoredGroup, RuleGroup)],
    namespace: &str,
    saved: &RuleGroup,
) -> Result<Option<&'a (StoredGroup, RuleGroup)>, ApiError> {
    let same_name =
        stored.iter().find(|(stored, group)| stored.name.namespace == namespace && group.name == saved.name);
    if same_name.is_some() {
        return Ok(same_name);
    }

    let mut copies = Vec::from_iter(stored.iter().filter(|(_, group)| has_same_rules(group, saved)));
    // A rename keeps the namespace, and a move keeps the name.
    let is_near = |(stored, group): &&(StoredGroup, RuleGroup)| {
        stored.name.namespace == namespace || group.name == saved.name
    };
    if copies.iter().any(is_near) {
        copies.retain(is_near);
    }
    let mut same_rules = copies.into_iter();
    let Some(first) = same_rules.next() else { return Ok(None) };
    let result = |(_, group): &(StoredGroup, RuleGroup)| saved.to_yaml_with_settings_of(group);
    match same_rules.find(|other| result(other) != result(first)) {
        None => Ok(Some(first)),
        Some(other) => {
            let [first, other] =
                [first, other].map(|(stored, group)| format!("{}/{}", stored.name.namespace, group.name));
            Err(ApiError::conflict(format!(
                "the groups {first} and {other} have these rules, with different settings that Grafana does not show: \
                 rename the group in its file, and run `saturnctl rules load`"
            )))
        }
    }
}

/// Grafana can reorder the rules while it renames a group.
fn has_same_rules(one: &RuleGroup, other: &RuleGroup) -> bool {
    let is_same = |a: &Rule, b: &Rule| {
        a.name == b.name && a.expr.trim() == b.expr.trim() && a.labels == b.labels && a.kind == b.kind
    };
    one.rules.len() == other.rules.len()
        && one.rules.iter().all(|rule| other.rules.iter().any(|candidate| is_same(rule, candidate)))
}
