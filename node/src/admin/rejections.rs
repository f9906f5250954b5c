//! Status API of the writes that any node has rejected.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Params, REJECTION_EXAMPLES_MAX, Tenants, success_of};
use saturn_cluster::{Json, Service, ServiceCall, ServiceResult, clock, encode_json};
use saturn_model::TenantId;
use saturn_proto::report::{RejectionReport, RejectionsReport};
use serde::{Deserialize, Serialize};

use super::AdminState;
use super::members::{self, Collected};

pub(crate) const SERVICE: Service = Service::new("rejections");
/// By default, the records with a rejection within this time are listed.
const RECENT_MS: i64 = 24 * 3_600_000;
const LIMIT_DEFAULT: usize = 200;
const LIMIT_MAX: usize = 1000;

/// Asks a node for its latest records.
#[derive(Serialize, Deserialize)]
pub(crate) struct RejectionsRequest {
    /// `None` for all tenants.
    tenants: Option<Vec<TenantId>>,
    start_ms: i64,
}

/// `GET /api/v1/rejections`: the rejected writes of the request's tenants.
pub(super) async fn of_tenants(
    State(admin): State<AdminState>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let tenants = tenants.iter().map(|tenant| tenant.id.clone()).collect();
    list(&admin, Some(tenants), &params).await
}

/// `GET /api/v1/status/rejections`: those of all tenants, and those without a tenant.
pub(super) async fn of_all(State(admin): State<AdminState>, params: Params) -> Result<Response, ApiError> {
    list(&admin, None, &params).await
}

async fn list(
    admin: &AdminState,
    tenants: Option<Vec<TenantId>>,
    params: &Params,
) -> Result<Response, ApiError> {
    let start_ms = params.time("start")?.map_or_else(|| clock::unix_ms() - RECENT_MS, |time| time.0);
    let limit = members::limit(params, LIMIT_DEFAULT, LIMIT_MAX)?;

    let cluster = admin.state.cluster()?;
    let request = RejectionsRequest { tenants, start_ms };
    let Collected { responses, missing_nodes, mut warnings } =
        members::collect::<RejectionsReport>(&cluster, SERVICE, &request, "rejections").await?;
    let report = merge(responses.into_iter().map(|(_, report)| report), limit);
    if report.is_truncated {
        warnings.warnings.push("only the latest rejections are listed".to_owned());
    }
    Ok(success_of(&RejectionsReport { missing_nodes, ..report }, &warnings))
}

/// Returns the records of this node.
pub(crate) async fn handle(
    admin: AdminState,
    request: Json<RejectionsRequest>,
    _: ServiceCall,
) -> ServiceResult {
    let RejectionsRequest { tenants, start_ms } = request.0;
    let configs = admin.state.serving()?.coordinator.tenants();
    let log = &admin.limiter.rejections;
    log.forget_deleted(|tenant| configs.deleted_at_ms(tenant));

    let mut report = merge([log.report(tenants.as_deref(), start_ms)], LIMIT_MAX);
    for record in &mut report.rejections {
        record.key_name = record.key.as_ref().and_then(|id| admin.authenticator.key_name(id));
    }
    Ok(encode_json(&report))
}

/// Adds up the records with the same tenant, sender and reason, and keeps the latest.
fn merge(reports: impl IntoIterator<Item = RejectionsReport>, limit: usize) -> RejectionsReport {
    let (mut all, mut is_truncated) = (Vec::new(), false);
    for report in reports {
        is_truncated |= report.is_truncated;
        all.extend(report.rejections);
    }
    all.sort_by_key(|record| Reverse(record.last_ms));

    let mut merged = BTreeMap::new();
    for record in all {
        let key = (record.tenant.clone(), record.sender.clone(), record.reason.clone());
        match merged.get_mut(&key) {
            Some(later) => add_earlier(later, record),
            None => _ = merged.insert(key, record),
        }
    }

    let mut rejections: Vec<RejectionReport> = merged.into_values().collect();
    rejections.sort_by_key(|record| Reverse(record.last_ms));
    is_truncated |= rejections.len() > limit;
    rejections.truncate(limit);
    RejectionsReport { rejections, is_truncated, missing_nodes: Vec::new() }
}

fn add_earlier(total: &mut RejectionReport, earlier: RejectionReport) {
    total.requests += earlier.requests;
    total.samples += earlier.samples;
    total.first_ms = total.first_ms.min(earlier.first_ms);
    for example in earlier.examples {
        if total.examples.len() < REJECTION_EXAMPLES_MAX && !total.examples.contains(&example) {
            total.examples.push(example);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_of_nodes_add_up() {
        let of_node = |reason: &str, first_ms, last_ms: i64| {
            let (reason, address) = (reason.to_owned(), last_ms.to_string());
            let record =
                RejectionReport { reason, address, first_ms, last_ms, samples: 2, ..Default::default() };
            RejectionsReport { rejections: vec![record], ..RejectionsReport::default() }
        };
        let nodes = || [of_node("b", 1, 5), of_node("a", 6, 7), of_node("b", 3, 9)];

        let latest = merge(nodes(), 1);
        let [record] = &latest.rejections[..] else { panic!("{latest:?}") };
        assert_eq!((record.samples, record.first_ms, record.last_ms, &record.address[..]), (4, 1, 9, "9"));
        assert!(latest.is_truncated && !merge(nodes(), 2).is_truncated);
    }
}
