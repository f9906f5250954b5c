//! The authenticated caller of a request, and its permissions.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use saturn_model::{TenantId, TenantSelector};
use saturn_proto::audit::AuditEntry;
use saturn_ring::{AccessScope, ApiKey, CRITICAL, Grant, TENANTS_MAX, TenantLabel};

use crate::auth::permission::Permission;
use crate::client::client_address;
use crate::error::ApiError;

const DEFAULT_TENANTS_MAX: usize = 1000;

/// The identity and grants of the client that sent a request.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The name in the audit log.
    pub name: String,
    /// The name of its API key, or an empty string.
    key_name: String,
    grants: Vec<Grant>,
    pub(crate) authentication: Authentication,
    /// The id of the API key, and its settings.
    key: Option<(String, BTreeMap<String, u64>)>,
}

/// How the caller authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authentication {
    /// No credentials.
    None,
    /// A credential that can be revoked.
    Credential,
    /// The cluster secret.
    Secret,
}

impl Caller {
    /// An unauthenticated caller, where anonymous access is allowed.
    pub(crate) fn anonymous(grant: Grant) -> Self {
        Self {
            name: "anonymous".into(),
            key_name: String::new(),
            grants: vec![grant],
            authentication: Authentication::None,
            key: None,
        }
    }

    /// A caller with a credential. `name` appears in the audit log.
    pub(crate) fn authenticated(name: String, grants: Vec<Grant>) -> Self {
        Self { name, key_name: String::new(), grants, authentication: Authentication::Credential, key: None }
    }

    /// A caller with an API key.
    pub(crate) fn with_api_key(id: String, key: ApiKey) -> Self {
        let caller = Self::authenticated(format!("key {id}"), vec![key.grant]);
        Self { key: Some((id, key.settings)), key_name: key.name, ..caller }
    }

    /// A caller with the cluster secret.
    pub(crate) fn operator() -> Self {
        Self {
            name: "operator".into(),
            key_name: String::new(),
            grants: vec![Grant::everything()],
            authentication: Authentication::Secret,
            key: None,
        }
    }

    /// The caller of a request that has passed the pipeline's guard.
    pub fn of(request: &Parts) -> &Self {
        request.extensions.get().expect("all routes are behind a guard")
    }

    /// Begins the audit entry of one of the caller's requests.
    pub(crate) fn audit_entry(&self, request: &Parts) -> AuditEntry {
        AuditEntry {
            who: self.name.clone(),
            key_name: self.key_name.clone(),
            from: client_address(request),
            what: format!("{} {}", request.method, request.uri.path()),
            ..AuditEntry::default()
        }
    }

    /// The id and the settings of the caller's API key.
    pub(crate) fn key(&self) -> Option<(&str, &BTreeMap<String, u64>)> {
        self.key.as_ref().map(|(id, settings)| (id.as_str(), settings))
    }

    pub(crate) fn has_grant(&self, grant: &Grant) -> bool {
        self.grants.contains(grant)
    }

    /// Whether the caller's requests have priority under overload.
    pub fn is_critical(&self) -> bool {
        self.key().is_some_and(|(_, settings)| settings.get(CRITICAL).is_some_and(|value| *value != 0))
    }

    /// The grant of the caller's API key, if it has a tenant label.
    pub fn grant_with_tenant_label(&self) -> Option<(&Grant, &TenantLabel)> {
        self.grants.iter().find_map(|grant| Some((grant, grant.tenant_label.as_deref()?)))
    }

    /// The number of tenants at which the caller's tenant label creates no more.
    pub fn tenants_max(&self) -> usize {
        let own = self.key().and_then(|(_, settings)| usize::try_from(*settings.get(TENANTS_MAX)?).ok());
        own.unwrap_or(DEFAULT_TENANTS_MAX)
    }

    /// Whether any of the caller's grants is restricted to some series.
    pub(crate) fn has_selectors(&self) -> bool {
        self.grants.iter().any(|grant| !grant.selectors.is_empty())
    }

    /// The selectors of the series that the caller may read in a tenant. Empty if it may read all series.
    pub(crate) fn selectors(&self, tenant: &TenantId) -> Vec<String> {
        let grants = || {
            self.grants
                .iter()
                .filter(|grant| grant.scopes.contains(&AccessScope::Read) && grant.covers(tenant))
        };
        if grants().any(|grant| grant.selectors.is_empty()) {
            return Vec::new();
        }
        grants().flat_map(|grant| &grant.selectors).collect::<BTreeSet<_>>().into_iter().cloned().collect()
    }

    /// The union of the tenants for which the caller has a scope. With `is_whole`, only grants that are not
    /// restricted to some series count.
    fn grant_for(&self, scope: AccessScope, is_whole: bool) -> Option<Grant> {
        let counts =
            |grant: &&Grant| grant.scopes.contains(&scope) && (!is_whole || grant.selectors.is_empty());
        with_all_tenants(self.grants.iter().filter(counts))
    }

    /// The union of the tenants for which the caller has any scope.
    pub(crate) fn all_grants(&self) -> Option<Grant> {
        with_all_tenants(self.grants.iter())
    }

    /// Whether the caller may read all series of all tenants that a selector can select.
    pub fn reads_all_selected(&self, selector: &TenantSelector) -> bool {
        match selector.name() {
            Some(tenant) => self.reads_all_of(tenant),
            None => self.grant_for(AccessScope::Read, true).is_some_and(|grant| grant.covers_all()),
        }
    }

    /// Whether the caller may read all series of a tenant.
    pub fn reads_all_of(&self, tenant: &TenantId) -> bool {
        self.grant_for(AccessScope::Read, true).is_some_and(|grant| grant.covers(tenant))
    }

    /// The caller's scopes, each with its tenants. `None` means all tenants.
    pub(crate) fn scopes(&self) -> BTreeMap<&'static str, Option<BTreeSet<TenantId>>> {
        let of = |scope: AccessScope| Some((scope.name(), self.grant_for(scope, false)?.tenants));
        AccessScope::ALL.into_iter().filter_map(of).collect()
    }

    /// Checks a permission. Returns the grant that gives it, which names the allowed tenants.
    pub fn check(&self, permission: Permission) -> Result<Grant, ApiError> {
        let Some(scope) = permission.scope() else { return Ok(Grant::everything()) };
        let is_for_all = !matches!(permission, Permission::Tenant(_) | Permission::AnyTenant(_));
        let grants = [Some(scope), scope.included_in()].map(|scope| self.grant_for(scope?, is_for_all));
        let grant =
            with_all_tenants(grants.iter().flatten()).filter(|grant| !is_for_all || grant.covers_all());
        // Without this rule, a web page on the same host could change the cluster on behalf of its visitor.
        let is_enough = permission != Permission::Operate || self.authentication != Authentication::None;
        grant.filter(|_| is_enough).ok_or_else(|| {
            let needs = match permission {
                Permission::Public | Permission::Tenant(_) | Permission::AnyTenant(_) => {
                    format!("the scope {}", scope.name())
                }
                Permission::Cluster(AccessScope::Metrics) => "the scope metrics".to_owned(),
                Permission::Cluster(_) if self.has_selectors() => {
                    format!("the scope {} for all tenants, without selectors", scope.name())
                }
                Permission::Cluster(_) => format!("the scope {} for all tenants", scope.name()),
                Permission::Operate => {
                    "the cluster secret (saturnctl --secret-file), or the scope admin for all tenants"
                        .to_owned()
                }
            };
            let text =
                format!("permission denied: {} needs {needs} (err-saturn-permission-denied)", self.name);
            if self.authentication == Authentication::None {
                ApiError::unauthorized(text)
            } else {
                ApiError::forbidden(text)
            }
        })
    }
}

/// The first of the grants, with the tenants of all.
fn with_all_tenants<'a>(mut grants: impl Iterator<Item = &'a Grant>) -> Option<Grant> {
    let mut all = grants.next()?.clone();
    for grant in grants {
        all.tenants = all.tenants.zip(grant.tenants.as_ref()).map(|(mut all, more)| {
            all.extend(more.iter().cloned());
            all
        });
    }
    Some(all)
}

/// All scopes, except `admin` if the cluster has a secret.
pub(crate) fn default_grant(has_secret: bool) -> Grant {
    let mut grant = Grant::everything();
    if has_secret {
        grant.scopes.remove(&AccessScope::Admin);
    }
    grant
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Ok(Self::of(parts).clone())
    }
}
