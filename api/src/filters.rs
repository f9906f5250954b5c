//! Restricts requests to some series: by the credential, by a header (`label_policy.rs`), and by the
//! parameters `extra_label` and `extra_filters[]`, which a proxy may set.
//!
//! An endpoint either applies them or rejects the request. Rejecting is the default: see [`Filtering`].

use axum::extract::Request;
use saturn_formats::decoders::isolation::{
    self, EXTRA_FILTERS, EXTRA_LABEL, IsolationError, LABEL_POLICY_HEADER,
};
use saturn_model::{MatchOp, Matcher};
use saturn_promql::parse_label_filter;
use saturn_ring::AccessScope;

use super::error::ApiError;
use crate::auth::caller::Caller;
use crate::auth::permission::Permission;
use crate::auth::tenant::ResolvedTenants;
use crate::label_filters::LabelFilters;
use crate::label_policy;

/// Whether a group of endpoints applies or rejects label filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filtering {
    /// The handlers apply the filters, or they neither show nor change data of a tenant.
    Applied,
    /// A request with a filter is rejected: here if it is in the URL, and by `Params` if it is in the form.
    Rejected,
}

impl Filtering {
    /// Rejects the isolation parameters and headers that the routes cannot apply.
    pub(crate) fn enforce(self, permission: Permission, request: &mut Request) -> Result<(), ApiError> {
        let is_read = permission == Permission::Tenant(AccessScope::Read);
        let applies_policy = is_read && self == Self::Applied;
        isolation::check_headers(|name| {
            !(applies_policy && name == LABEL_POLICY_HEADER) && request.headers().contains_key(name)
        })?;
        if let Some(filters) = is_read.then(|| access_filters(request)).transpose()?.flatten() {
            if !applies_policy {
                return Err(ApiError::forbidden(
                    "permission denied: these credentials are restricted to some series, which this endpoint \
                     cannot apply (err-saturn-permission-denied)",
                ));
            }
            request.extensions_mut().insert(filters);
        }
        if self == Self::Rejected {
            let query = request.uri().query().unwrap_or_default();
            isolation::reject_filters(form_urlencoded::parse(query.as_bytes()).map(|(name, _)| name))?;
            request.extensions_mut().insert(self);
        }
        Ok(())
    }
}

/// The filters that the credential and the header impose on a read, if there are any.
fn access_filters(request: &Request) -> Result<Option<LabelFilters>, ApiError> {
    let extensions = request.extensions();
    let (caller, tenants): (&Caller, &ResolvedTenants) =
        extensions.get().zip(extensions.get()).expect("the tenants are resolved first");
    if !caller.has_selectors() && !request.headers().contains_key(LABEL_POLICY_HEADER) {
        return Ok(None);
    }
    let tenants: Vec<_> = tenants.get()?.iter().map(|tenant| &tenant.id).collect();
    let mut policies = label_policy::of_header(request.headers(), &tenants)?;
    let lists = |tenant| (tenant, [caller.selectors(tenant), policies.remove(tenant).unwrap_or_default()]);
    let filters = label_policy::filters(&tenants.into_iter().map(lists).collect::<Vec<_>>())?;
    Ok(Some(filters).filter(|filters| !filters.is_unrestricted()))
}

impl From<IsolationError> for ApiError {
    fn from(error: IsolationError) -> Self {
        Self::bad_data(error.to_string())
    }
}

/// Narrows `filters` by the request's parameters: a series must have all extra labels, and match one of the
/// extra filters.
pub(crate) fn narrow(filters: LabelFilters, pairs: &[(String, String)]) -> Result<LabelFilters, ApiError> {
    let (mut labels, mut selectors) = (Vec::new(), Vec::new());
    let too_many = || {
        let max = LabelFilters::ALTERNATIVES_MAX;
        ApiError::parameter(EXTRA_FILTERS[0], &format!("filters exceed the limit of {max} alternatives"))
    };
    for (name, text) in pairs {
        if name == EXTRA_LABEL {
            let (name, value) = isolation::split_label(text)?;
            labels.push(Matcher::new(name, MatchOp::Equal, value).expect("no regular expression"));
        } else if EXTRA_FILTERS.contains(&name.as_str()) {
            if selectors.len() == LabelFilters::ALTERNATIVES_MAX {
                return Err(too_many());
            }
            selectors.push(parse_label_filter(text).map_err(|e| ApiError::parameter(name, &e.to_string()))?);
        }
    }
    let filters = if selectors.is_empty() { Some(filters) } else { filters.and_any(&selectors) };
    filters.and_then(|filters| filters.and_any(&[labels])).ok_or_else(too_many)
}
