//! Rule groups as Grafana reads and saves them.
//!
//! Grafana rejects a response with a key that it does not know, and saves what it has read. So it gets only the keys that its
//! editor uses, and a group that it saves keeps its other settings.

use std::convert::Infallible;

use axum::extract::FromRequestParts;
use axum::http::header::USER_AGENT;
use axum::http::request::Parts;
use saturn_api::ApiError;
use saturn_ruler::rules::RuleGroup;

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

/// The stored group that Grafana is saving as `saved`. To rename or move a group, Grafana saves its rules under the new name, and
/// then deletes the old group.
pub(super) fn original<'a>(
    stored: &'a [(StoredGroup, RuleGroup)],
    namespace: &str,
    saved: &RuleGroup,
) -> Result<Option<&'a (StoredGroup, RuleGroup)>, ApiError> {
    let same_name =
        stored.iter().find(|(stored, group)| stored.name.namespace == namespace && group.name == saved.name);
    if same_name.is_some() {
        return Ok(same_name);
    }

    let saved_rules = sorted_rules(saved);
    let mut same_rules = stored.iter().filter(|(_, group)| sorted_rules(group) == saved_rules);
    let Some(first) = same_rules.next() else { return Ok(None) };
    let result = |(_, group): &(StoredGroup, RuleGroup)| saved.to_yaml_with_settings_of(group);
    match same_rules.find(|other| result(other) != result(first)) {
        None => Ok(Some(first)),
        Some(other) => {
            let [first, other] =
                [first, other].map(|(stored, group)| format!("{}/{}", stored.name.namespace, group.name));
            Err(ApiError::conflict(format!(
                "the groups {first} and {other} have these rules, with different settings that Grafana does not show: \
                 make this change with `saturnctl rules`"
            )))
        }
    }
}

fn sorted_rules(group: &RuleGroup) -> Vec<[&str; 2]> {
    let mut rules = Vec::from_iter(group.rules.iter().map(|rule| [rule.name.as_str(), rule.expr.trim()]));
    rules.sort_unstable();
    rules
}
