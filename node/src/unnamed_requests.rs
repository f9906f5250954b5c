//! Finds the service for a request from a node of release 0.3.0 or earlier, which does not name it.
//!
//! This list is frozen. New services need no entry, because those releases do not call them.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

/// The part of a request about a tenant's documents that says which documents.
#[derive(Deserialize)]
struct DocumentsRequest<'a> {
    #[serde(borrow)]
    request: &'a RawValue,
}

/// Returns the name of the service that handles a request.
pub(crate) fn route(body: &[u8]) -> &'static str {
    if let Some(body) = body.strip_prefix(b"ingest 1\n") {
        let is_fleet = matches!(postcard::from_bytes::<(&str, u32)>(body), Ok((_, 2)));
        return if is_fleet { "fleet" } else { "ingest" };
    }
    for service in ["pushgateway", "aggregation", "admin", "inventory", "regions"] {
        if body.strip_prefix(service.as_bytes()).is_some_and(|rest| rest.starts_with(b" 1\n")) {
            return service;
        }
    }
    match serde_json::from_slice(body).ok().and_then(variant) {
        Some(("Offers", _)) => "rate limits",
        Some(("PurgeTenant", _)) => "tenant deletion",
        Some(("Archive" | "AcceptArchiveLoss" | "Restore" | "Release", _)) => "archiver",
        Some(("Desk", content)) if is_about_dashboards(content) => "dashboards",
        _ => "alerting",
    }
}

fn is_about_dashboards(content: &RawValue) -> bool {
    let documents = serde_json::from_str::<DocumentsRequest<'_>>(content.get());
    documents.is_ok_and(|documents| matches!(variant(documents.request), Some(("Dashboards", _))))
}

/// The name and the content of an enum variant in serde's JSON encoding.
fn variant(json: &RawValue) -> Option<(&str, &RawValue)> {
    let unit = || Some((serde_json::from_str(json.get()).ok()?, RawValue::NULL));
    unit().or_else(|| serde_json::from_str::<BTreeMap<&str, &RawValue>>(json.get()).ok()?.pop_first())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_requests_reach_their_services() {
        for (body, service) in [
            ("ingest 1\n\x01a\x00", "ingest"),
            ("ingest 1\n\x01a\x01", "ingest"),
            ("pushgateway 1\n\x0a\x01a", "pushgateway"),
            ("aggregation 1\n\x0a\x01a", "aggregation"),
            ("admin 1\n\x0a\x03GET", "admin"),
            ("inventory 1\n\x0a\x01a", "inventory"),
            ("ingest 1\n\x01a\x02\x07\"Clear\"", "fleet"),
            (r#"{"Offers":{"from":"n","offers":[]}}"#, "rate limits"),
            (r#"{"Archive":true}"#, "archiver"),
            (r#""AcceptArchiveLoss""#, "archiver"),
            (r#"{"Restore":{}}"#, "archiver"),
            (r#"{"Release":{"shards":[1],"before":0}}"#, "archiver"),
            (r#"{"Desk":{"tenant":"a","request":{"Dashboards":"List"}}}"#, "dashboards"),
            (r#"{"Desk":{"tenant":"Dashboards","request":{"Group":"Dashboards"}}}"#, "alerting"),
            (r#"{"Desk":{"tenant":"a","request":"Rules"}}"#, "alerting"),
            (r#""Busy""#, "alerting"),
        ] {
            assert_eq!(route(body.as_bytes()), service, "{body:?}");
        }
    }
}
