//! Decides whether an incomplete result is returned with a warning, or is an error.

use saturn_api::{ApiError, Params, Tenants};
use saturn_replication::{Completeness, Tenant};

use crate::fanout::{describe_missing, no_shard_responded};

/// Whether a request accepts an incomplete result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PartialResponse {
    Allowed,
    DeniedByRequest,
    DeniedByTenant,
}

impl PartialResponse {
    pub(super) fn of(tenants: &Tenants, params: &Params) -> Self {
        Self::new(tenants.limiting().all(|tenant| tenant.limits.partial_response), params)
    }

    pub(super) fn of_tenant(tenant: &Tenant, params: &Params) -> Self {
        Self::new(tenant.limits.partial_response, params)
    }

    /// `partial_response` is the parameter of Thanos, and `deny_partial_response` that of VictoriaMetrics.
    fn new(is_allowed_by_tenant: bool, params: &Params) -> Self {
        let is_false =
            |text: &str| ["0", "f", "false", "no"].iter().any(|word| text.eq_ignore_ascii_case(word));
        let is_denied = params.get("partial_response").is_some_and(is_false)
            || params.get("deny_partial_response").is_some_and(|text| !is_false(text));

        if !is_allowed_by_tenant {
            Self::DeniedByTenant
        } else if is_denied {
            Self::DeniedByRequest
        } else {
            Self::Allowed
        }
    }

    /// Fails if something is missing, and only a complete result is acceptable.
    pub(super) fn check(self, missing: &[String]) -> Result<(), ApiError> {
        let cause = match self {
            _ if missing.is_empty() => return Ok(()),
            Self::Allowed => return Ok(()),
            Self::DeniedByRequest => "",
            Self::DeniedByTenant => "the tenant setting partial_response=no requires a complete result: ",
        };
        Err(ApiError::unavailable(format!("{cause}{}", missing.join("; "))))
    }

    /// The warnings about what a read of `shards` shards does not cover. Fails if no shard responded, or if only a
    /// complete result is acceptable.
    pub(super) fn missing(self, completeness: &Completeness, shards: usize) -> Result<Vec<String>, ApiError> {
        let missing = describe_missing(completeness);
        if no_shard_responded(completeness, shards) {
            return Err(ApiError::unavailable(missing.join("; ")));
        }

        self.check(&missing)?;
        Ok(missing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_can_deny_partial_results_but_cannot_overrule_its_tenant() {
        for (name, value, expected) in [
            ("deny_partial_response", "1", PartialResponse::DeniedByRequest),
            ("deny_partial_response", "true", PartialResponse::DeniedByRequest),
            ("deny_partial_response", "0", PartialResponse::Allowed),
            ("deny_partial_response", "", PartialResponse::Allowed),
            ("partial_response", "False", PartialResponse::DeniedByRequest),
            ("partial_response", "true", PartialResponse::Allowed),
        ] {
            let params = Params::from_iter([(name.to_owned(), value.to_owned())]);
            assert_eq!(PartialResponse::new(true, &params), expected, "{name}={value}");
            assert_eq!(PartialResponse::new(false, &params), PartialResponse::DeniedByTenant);
        }
    }
}
