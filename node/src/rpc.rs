//! Finds the service for a request from another node.
//!
//! Requests do not name their service, so it follows from their encoding. Nodes of different releases exchange
//! these requests during an upgrade, so the encodings must not change.

use std::collections::BTreeMap;

use saturn_ingest::{AGGREGATION_REQUEST_PREFIX, GROUP_REQUEST_PREFIX, REQUEST_PREFIX};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::admin::{forwarding, inventories};
use crate::fleet;

pub(crate) const ADMIN: &str = "admin";
pub(crate) const ALERTING: &str = "alerting";
pub(crate) const ARCHIVER: &str = "archiver";
pub(crate) const DASHBOARDS: &str = "dashboards";
pub(crate) const FLEET: &str = "fleet";
pub(crate) const INGEST: &str = "ingest";
pub(crate) const INVENTORIES: &str = "inventories";
pub(crate) const RATE_LIMITS: &str = "rate limits";
pub(crate) const REGIONS: &str = "regions";
pub(crate) const TENANT_DELETION: &str = "tenant deletion";

/// The part of a request about a tenant's documents that says which documents.
#[derive(Deserialize)]
struct DocumentsRequest<'a> {
    #[serde(borrow)]
    request: &'a RawValue,
}

/// Returns the name of the service that handles a request.
pub(crate) fn route(body: &[u8]) -> &'static str {
    if let Some(body) = body.strip_prefix(REQUEST_PREFIX) {
        let is_fleet =
            matches!(postcard::from_bytes::<(&str, u32)>(body), Ok((_, fleet::wire::REQUEST_VARIANT)));
        return if is_fleet { FLEET } else { INGEST };
    }
    let prefixes = [
        (GROUP_REQUEST_PREFIX, INGEST),
        (AGGREGATION_REQUEST_PREFIX, INGEST),
        (forwarding::REQUEST_PREFIX, ADMIN),
        (inventories::REQUEST_PREFIX, INVENTORIES),
        (saturn_regions::REQUEST_PREFIX, REGIONS),
    ];
    if let Some((_, service)) = prefixes.into_iter().find(|(prefix, _)| body.starts_with(prefix)) {
        return service;
    }
    match serde_json::from_slice(body).ok().and_then(variant) {
        Some(("Offers", _)) => RATE_LIMITS,
        Some(("PurgeTenant", _)) => TENANT_DELETION,
        Some(("Archive" | "AcceptArchiveLoss" | "Restore" | "Release", _)) => ARCHIVER,
        Some(("Desk", content)) if is_about_dashboards(content) => DASHBOARDS,
        _ => ALERTING,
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
            ("ingest 1\n\x01a\x00", INGEST),
            ("ingest 1\n\x01a\x01", INGEST),
            ("pushgateway 1\n\x0a\x01a", INGEST),
            ("aggregation 1\n\x0a\x01a", INGEST),
            ("admin 1\n\x0a\x03GET", ADMIN),
            ("inventory 1\n\x0a\x01a", INVENTORIES),
            ("ingest 1\n\x01a\x02\x07\"Clear\"", FLEET),
            (r#"{"Offers":{"from":"n","offers":[]}}"#, RATE_LIMITS),
            (r#"{"Archive":true}"#, ARCHIVER),
            (r#""AcceptArchiveLoss""#, ARCHIVER),
            (r#"{"Restore":{}}"#, ARCHIVER),
            (r#"{"Release":{"shards":[1],"before":0}}"#, ARCHIVER),
            (r#"{"Desk":{"tenant":"a","request":{"Dashboards":"List"}}}"#, DASHBOARDS),
            (r#"{"Desk":{"tenant":"Dashboards","request":{"Group":"Dashboards"}}}"#, ALERTING),
            (r#"{"Desk":{"tenant":"a","request":"Rules"}}"#, ALERTING),
            (r#""Busy""#, ALERTING),
        ] {
            assert_eq!(route(body.as_bytes()), service, "{body:?}");
        }
    }
}
