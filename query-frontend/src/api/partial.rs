//! Decides whether an incomplete result is an error, or is returned with a warning.

use saturn_api::{ApiError, Params, Tenants};
use saturn_replication::{Completeness, Tenant};

use crate::fanout::{describe_missing, no_shard_responded};

/// Whether a request accepts an incomplete result. It must ask for one, and its tenants must allow that.
#[derive(Clone, Copy)]
pub(super) struct PartialResponse<'a> {
    is_allowed_by_tenant: bool,
    params: &'a Params,
}

impl<'a> PartialResponse<'a> {
    pub(super) fn of(tenants: &Tenants, params: &'a Params) -> Self {
        Self { is_allowed_by_tenant: tenants.limiting().all(|tenant| tenant.limits.partial_response), params }
    }

    pub(super) fn of_tenant(tenant: &Tenant, params: &'a Params) -> Self {
        Self { is_allowed_by_tenant: tenant.limits.partial_response, params }
    }

    /// Fails if something is missing, and only a complete result is acceptable.
    pub(super) fn check(self, missing: &[String]) -> Result<(), ApiError> {
        if self.is_allowed_by_tenant || missing.is_empty() {
            return self.params.check_complete(missing);
        }
        Err(ApiError::unavailable(format!(
            "the tenant setting partial_response=no requires a complete result: {}",
            missing.join("; ")
        )))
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
    fn a_request_must_ask_for_partial_results_and_cannot_overrule_its_tenant() {
        let missing = ["shard 1 has no quorum".to_owned()];
        for (query, is_accepted) in [
            ("", false),
            ("partial_response=", false),
            ("partial_response=False", false),
            ("partial_response=maybe", false),
            ("partial_response=true", true),
            ("deny_partial_response=", false),
            ("deny_partial_response=1", false),
            ("deny_partial_response=0", true),
            ("partial_response=true&deny_partial_response=1", false),
            ("partial_response=false&deny_partial_response=0", false),
        ] {
            let params = Params::from_iter(form_urlencoded::parse(query.as_bytes()).into_owned());
            let allowed = PartialResponse { is_allowed_by_tenant: true, params: &params };
            let denied = PartialResponse { is_allowed_by_tenant: false, params: &params };

            assert_eq!(allowed.check(&missing).is_ok(), is_accepted, "{query}");
            assert!(denied.check(&missing).is_err_and(|error| error.is_unavailable()), "{query}");
            assert!(allowed.check(&[]).is_ok() && denied.check(&[]).is_ok(), "{query}");
        }
    }
}
