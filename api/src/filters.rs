//! The parameters `extra_label` and `extra_filters[]`, with which a proxy restricts a client to some series.
//!
//! An endpoint either applies them or rejects the request. Rejecting is the default: see [`Filtering`].

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use saturn_formats::decoders::isolation::{self, EXTRA_FILTERS, EXTRA_LABEL, IsolationError};
use saturn_model::{MatchOp, Matcher};
use saturn_promql::parse_label_filter;

use super::error::ApiError;
use crate::label_filters::LabelFilters;

/// Whether a group of endpoints applies or rejects label filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filtering {
    /// The handlers apply the filters, or they neither show nor change data of a tenant.
    Applied,
    /// A request with a filter is rejected: here if it is in the URL, and by `Params` if it is in the form.
    Rejected,
}

impl Filtering {
    /// Middleware that rejects the isolation parameters and headers that the routes cannot apply.
    pub(crate) async fn enforce(
        State(filtering): State<Self>,
        mut request: Request,
        next: Next,
    ) -> Result<Response, ApiError> {
        isolation::check_headers(|name| request.headers().contains_key(name))?;
        if filtering == Self::Rejected {
            let query = request.uri().query().unwrap_or_default();
            isolation::reject_filters(form_urlencoded::parse(query.as_bytes()).map(|(name, _)| name))?;
            request.extensions_mut().insert(filtering);
        }
        Ok(next.run(request).await)
    }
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
