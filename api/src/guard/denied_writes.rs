//! Records the writes that are denied before they reach their handler, for the key and tenant that they concern.
//!
//! A tenant's readers see these records, so a request counts only for a tenant of its own credentials.

use axum::http::request::Parts;
use saturn_cluster::{NodeState, clock};
use saturn_model::{TenantId, TenantSelector};

use crate::auth::authenticator::Identity;
use crate::auth::caller::Caller;
use crate::auth::key_uses::{Lapse, LapsedKey};
use crate::auth::tenant;
use crate::error::ApiError;
use crate::rejections::reason::RejectionReason;
use crate::rejections::{RejectedWrite, RejectionLog, WriteSender};

/// A denied write request.
pub(super) struct DeniedWrite<'a> {
    pub(super) log: &'a RejectionLog,
    pub(super) state: &'a NodeState,
    pub(super) request: &'a mut Parts,
}

impl DeniedWrite<'_> {
    /// Records the error of a caller, or of a request with unknown credentials.
    pub(super) async fn record(self, identity: Option<&Identity>, error: &ApiError) {
        let (status, message) = error.clone().into_plain();
        let reason = RejectionReason::of_request(&message, status.is_server_error());
        self.record_as(identity, reason, message).await;
    }

    /// Records a key that is no longer valid. Its client is not told why.
    pub(super) async fn record_lapsed(self, LapsedKey { id, key, lapse }: LapsedKey, user: Option<String>) {
        let time = |ms: Option<i64>| ms.map(clock::rfc3339).unwrap_or_default();
        let (reason, message) = match lapse {
            Lapse::Expired => (RejectionReason::KEY_EXPIRED, format!("expired at {}", time(key.expires_ms))),
            Lapse::Revoked => (RejectionReason::KEY_REVOKED, "was revoked".to_owned()),
            Lapse::Rotated => {
                let until = time(key.former.map(|(_, until_ms)| until_ms));
                (
                    RejectionReason::KEY_ROTATED,
                    format!("was rotated, and its previous secret expired at {until}"),
                )
            }
        };

        let message = format!("key {id} {message}");
        self.record_as(Some(&(Caller::with_api_key(id, key), user)), reason, message).await;
    }

    async fn record_as(mut self, identity: Option<&Identity>, reason: RejectionReason, message: String) {
        let tenant = match identity {
            Some(identity) => self.tenant(identity).await,
            None => None,
        };

        let sender = WriteSender::of_request(identity.map(|(caller, _)| caller), self.request);
        self.log.record(&sender, RejectedWrite::whole(tenant, reason, message));
    }

    /// The only tenant of the credentials, or the one of them that the request selects.
    async fn tenant(&mut self, (caller, user): &Identity) -> Option<TenantId> {
        let grant = caller.all_grants()?;
        if let Some(only) = grant.tenants.as_ref().filter(|tenants| tenants.len() == 1) {
            return only.first().cloned();
        }

        let names = tenant::requested_names(self.request, &grant, user.clone(), |_| None).await.ok()?;
        let serving = self.state.serving().ok()?;
        let configs = serving.coordinator.tenants();
        let tenant = match Vec::from_iter(names).as_slice() {
            [] => return configs.default_tenant.clone(),
            [TenantSelector::Name(name)] => name.clone(),
            _ => return None,
        };

        // Credentials for all tenants can name any number that do not exist.
        let exists = configs.records.contains_key(&tenant) || serving.cluster.is_tenant_listed(&tenant);
        (exists || !grant.covers_all()).then_some(tenant)
    }
}
