//! Label-based access control: the selectors of a credential, and Mimir's header `X-Prom-Label-Policy`.
//!
//! A series is visible if it matches one selector of the credential and one policy of its tenant.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use percent_encoding::percent_decode_str;
use saturn_formats::decoders::isolation::LABEL_POLICY_HEADER;
use saturn_model::{MatchOp, Matcher, TenantId};
use saturn_promql::parse_label_filter;

use crate::error::ApiError;
use crate::label_filters::{LabelFilters, TENANT_LABEL};

/// Maximum number of selectors of an API key or a role.
const SELECTORS_MAX: usize = 20;

/// Checks the selectors of an API key or a role.
///
/// # Errors
///
/// With the reason why one of them is invalid.
pub fn check_selectors(selectors: &[String]) -> Result<(), String> {
    if selectors.len() > SELECTORS_MAX {
        return Err(format!("{} selectors exceed the limit of {SELECTORS_MAX}", selectors.len()));
    }
    selectors.iter().try_for_each(|text| parse(text).map(drop))
}

fn parse(text: &str) -> Result<Vec<Matcher>, String> {
    let matchers = parse_label_filter(text).map_err(|error| format!("invalid selector {text:?}: {error}"))?;
    if matchers.is_empty() {
        return Err(format!("invalid selector {text:?}: expected at least one matcher"));
    }
    if matchers.iter().any(|matcher| matcher.name().ends_with(TENANT_LABEL)) {
        return Err(format!("invalid selector {text:?}: it cannot use the label {TENANT_LABEL}"));
    }
    Ok(matchers)
}

/// The policies in the header, by tenant. Each is `TENANT:SELECTOR` with a percent-encoded selector.
pub(crate) fn of_header(
    headers: &HeaderMap,
    tenants: &[&TenantId],
) -> Result<BTreeMap<TenantId, Vec<String>>, ApiError> {
    let invalid =
        |reason: &str| ApiError::bad_data(format!("invalid header {LABEL_POLICY_HEADER}: {reason}"));
    let mut policies: BTreeMap<TenantId, Vec<String>> = BTreeMap::new();
    for value in headers.get_all(LABEL_POLICY_HEADER) {
        for policy in String::from_utf8_lossy(value.as_bytes()).split(',') {
            let (name, selector) = policy
                .trim()
                .split_once(':')
                .ok_or_else(|| invalid("expected TENANT:SELECTOR, with a percent-encoded selector"))?;
            // Ignoring a policy with a misspelled tenant would disclose all series.
            let tenant = tenants.iter().find(|tenant| tenant.as_str() == name);
            let tenant =
                tenant.ok_or_else(|| invalid(&format!("{name:?} is not a tenant of this request")))?;
            policies
                .entry((*tenant).clone())
                .or_default()
                .push(percent_decode_str(selector).decode_utf8_lossy().into_owned());
        }
    }
    Ok(policies)
}

/// Builds the filters of a request. For each tenant, a series must match one selector of each non-empty list.
pub(crate) fn filters(by_tenant: &[(&TenantId, [Vec<String>; 2])]) -> Result<LabelFilters, ApiError> {
    let is_uniform = by_tenant.windows(2).all(|pair| pair[0].1 == pair[1].1);
    let mut alternatives = Vec::new();
    for (tenant, lists) in by_tenant.iter().take(if is_uniform { 1 } else { usize::MAX }) {
        let mut filters = LabelFilters::default();
        for list in lists.iter().filter(|list| !list.is_empty()) {
            let selectors: Result<Vec<_>, _> = list.iter().map(|text| parse(text)).collect();
            filters = filters.and_any(&selectors.map_err(ApiError::bad_data)?).ok_or_else(too_many)?;
        }
        let of_tenant =
            Matcher::new(TENANT_LABEL, MatchOp::Equal, tenant.as_str()).ok().filter(|_| !is_uniform);
        alternatives.extend(filters.apply(of_tenant.as_slice()));
    }
    LabelFilters::default().and_any(&alternatives).ok_or_else(too_many)
}

fn too_many() -> ApiError {
    ApiError::bad_data(format!(
        "label policies exceed the limit of {} alternatives",
        LabelFilters::ALTERNATIVES_MAX
    ))
}
