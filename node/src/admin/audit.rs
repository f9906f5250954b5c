//! Admin API that searches the audit logs of all nodes.

use std::cmp::Reverse;

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, AuditLog, AuditMatches, AuditSearch, Params, success_of};
use saturn_cluster::{Json, Service, ServiceCall, ServiceError, ServiceResult, encode_json};
use saturn_proto::report::AuditSearchReport;

use super::AdminState;
use super::members::{self, Collected};

pub(crate) const SERVICE: Service = Service::new("audit log");
const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;
const TERM_BYTES_MAX: usize = 500;

/// `GET /api/v1/admin/audit`: the latest entries from `start` to `end` that match `actor`, `tenant`, `action`,
/// `object` and `text`.
pub(super) async fn search(State(admin): State<AdminState>, params: Params) -> Result<Response, ApiError> {
    let (cluster, search) = (admin.state.cluster()?, conditions(&params)?);
    let Collected { responses, mut missing_nodes, mut warnings } =
        members::collect::<AuditMatches>(&cluster, SERVICE, &search, "audit entries").await?;

    let (mut entries, mut is_truncated) = (Vec::new(), false);
    for (node, found) in responses {
        entries.extend(found.entries);
        is_truncated |= found.is_truncated;
        if found.damaged_lines > 0 {
            let text = "has lines that are not entries: check it with `saturnctl audit verify`";
            warnings.warnings.push(format!("the audit log of node {node} {text}"));
        }
        if found.is_unfinished {
            warnings
                .missing
                .push(format!("node {node} had no time to search its older entries: narrow the time range"));
            missing_nodes.push(node);
        }
    }

    entries.sort_by_key(|(time, _)| Reverse(*time));
    is_truncated |= entries.len() > search.limit;
    if is_truncated {
        warnings.warnings.push(format!("only the latest {} matching entries are listed", search.limit));
    }
    let entries = entries.into_iter().take(search.limit).map(|(_, entry)| entry).collect();
    Ok(success_of(&AuditSearchReport { entries, is_truncated, missing_nodes }, &warnings))
}

fn conditions(params: &Params) -> Result<AuditSearch, ApiError> {
    let start_ms = params.time("start")?.map(|time| time.0);
    let end_ms = params.time("end")?.map(|time| time.0);
    if start_ms.zip(end_ms).is_some_and(|(start_ms, end_ms)| end_ms < start_ms) {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }

    let term = |name: &str| match params.get(name).unwrap_or_default() {
        term if term.len() <= TERM_BYTES_MAX => Ok(term.to_owned()),
        _ => Err(ApiError::parameter(name, &format!("expected at most {TERM_BYTES_MAX} bytes"))),
    };
    Ok(AuditSearch {
        start_ms,
        end_ms,
        actor: term("actor")?,
        tenant: term("tenant")?,
        action: term("action")?,
        object: term("object")?,
        text: term("text")?,
        limit: members::limit(params, LIMIT_DEFAULT, LIMIT_MAX)?,
    })
}

/// Searches the log of this node.
pub(crate) async fn handle(log: AuditLog, search: Json<AuditSearch>, _: ServiceCall) -> ServiceResult {
    Ok(encode_json(&log.search(search.0).await.map_err(ServiceError::unavailable)?))
}
