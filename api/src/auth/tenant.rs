//! Finds the tenant of a request.
//!
//! The tenant can be in the headers `X-Scope-OrgID` and `THANOS-TENANT`, in the user name of basic authentication, and in the path
//! (`/t/<tenant>/`, or VictoriaMetrics's `/insert/<account>/` and `/select/<account>/`); if there are several, they must agree.
//! The caller's credential must cover it. Without any, it is the
//! only tenant of the credential, or the cluster's default tenant. Queries can name several tenants, `a|b`, and
//! patterns, which select those that the credential covers: `~team-*`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use saturn_cluster::NodeState;
use saturn_formats::decoders::isolation::TENANT_HEADERS;
use saturn_model::{TenantId, TenantSelector};
use saturn_ring::Grant;

use super::caller::Caller;
use crate::error::ApiError;

/// Tenant headers of VictoriaMetrics. Saturn reads its tenants only from the path.
const NUMBERED_TENANT_HEADERS: [&str; 2] = ["AccountID", "ProjectID"];
/// Separates the tenants of a federated query.
const SEPARATOR: char = '|';
/// Maximum number of tenants of a request.
const TENANTS_MAX: usize = 2000;

/// The tenant of a request, with its settings.
pub struct Tenant(pub Arc<saturn_replication::Tenant>);

/// The distinct tenants of a query. There is at least one.
pub struct Tenants {
    all: Vec<Arc<saturn_replication::Tenant>>,
    is_pattern: bool,
    /// The number of tenants at the beginning whose limits apply.
    limiting: usize,
    is_critical: bool,
    caller: String,
}

impl Tenants {
    /// The tenants of a query that another node forwarded, or of a rule.
    pub fn forwarded(
        all: Vec<Arc<saturn_replication::Tenant>>,
        caller_name: String,
        is_critical: bool,
    ) -> Self {
        Self { limiting: all.len(), all, is_pattern: false, is_critical, caller: caller_name }
    }

    /// Sets whether a pattern has selected the tenants.
    #[must_use]
    pub fn with_pattern(self, is_pattern: bool) -> Self {
        Self { is_pattern, ..self }
    }

    /// Whether a pattern has selected the tenants.
    pub fn is_pattern(&self) -> bool {
        self.is_pattern
    }

    /// Iterates over the tenants.
    pub fn iter(&self) -> impl Iterator<Item = &saturn_replication::Tenant> {
        self.all.iter().map(|tenant| &**tenant)
    }

    /// Iterates over the tenants whose query limits apply.
    pub fn limiting(&self) -> impl Iterator<Item = &saturn_replication::Tenant> {
        self.iter().take(self.limiting)
    }

    /// The name of the caller.
    pub fn caller(&self) -> &str {
        &self.caller
    }

    /// Whether the caller's requests have priority under overload.
    pub fn is_critical(&self) -> bool {
        self.is_critical
    }

    /// Whether the request may have several tenants.
    pub fn is_federated(&self) -> bool {
        self.all.len() > 1 || self.is_pattern
    }

    /// The tenant with `id`, which must be one of these tenants.
    pub fn get(&self, id: &TenantId) -> &saturn_replication::Tenant {
        self.all.iter().find(|tenant| tenant.id == *id).expect("it is one of them")
    }
}

/// The result of tenant resolution, stored in the request's extensions.
#[derive(Clone)]
pub(crate) struct ResolvedTenants {
    all: Result<Vec<Arc<saturn_replication::Tenant>>, ApiError>,
    is_pattern: bool,
    limiting: usize,
}

impl ResolvedTenants {
    pub(crate) fn get(&self) -> Result<&[Arc<saturn_replication::Tenant>], ApiError> {
        self.all.as_deref().map_err(Clone::clone)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<saturn_replication::Tenant>> {
        self.all.iter().flatten()
    }

    pub(crate) fn names(&self) -> String {
        self.iter().map(|tenant| tenant.id.as_str()).collect::<Vec<_>>().join("|")
    }
}

impl<S: Sync> FromRequestParts<S> for Tenants {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let ResolvedTenants { all, is_pattern, limiting } =
            parts.extensions.get().expect("all routes are behind a guard");
        let caller: Option<&Caller> = parts.extensions.get();
        let is_critical = caller.is_some_and(Caller::is_critical);
        let caller_name = caller.map(|caller| caller.name.clone()).unwrap_or_default();
        Ok(Self {
            all: all.clone()?,
            is_pattern: *is_pattern,
            limiting: *limiting,
            is_critical,
            caller: caller_name,
        })
    }
}

impl<S: Sync> FromRequestParts<S> for Tenant {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Self::of(parts)
    }
}

impl Tenant {
    /// The tenant of a request that has passed the pipeline's guard.
    ///
    /// # Errors
    ///
    /// If the request has several tenants, or one that it cannot use now.
    pub fn of(request: &Parts) -> Result<Self, ApiError> {
        let tenants: &ResolvedTenants = request.extensions.get().expect("all routes are behind a guard");
        match tenants.get()? {
            [only] if !tenants.is_pattern => Ok(Self(Arc::clone(only))),
            _ => Err(only_one_tenant()),
        }
    }
}

pub(crate) fn only_one_tenant() -> ApiError {
    ApiError::bad_data("this endpoint accepts only one tenant")
}

/// Returns the tenant names and patterns of a request, after checking that the grant covers the names. An empty set means the
/// default tenant. `copy_of` finds the granted tenant that stands for another name.
pub(crate) async fn requested_names(
    parts: &mut Parts,
    grant: &Grant,
    from_user: Option<String>,
    copy_of: impl Fn(&TenantId) -> Option<TenantId>,
) -> Result<BTreeSet<TenantSelector>, ApiError> {
    let path = RawPathParams::from_request_parts(parts, &()).await.ok();
    let in_path = |wanted| path.as_ref()?.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value);
    let of_account = in_path("account").map(account_tenant).transpose()?;
    let from_path = of_account.or_else(|| in_path("tenant").map(str::to_owned));
    let [mimir, thanos] = TENANT_HEADERS.map(|name| from_header(&parts.headers, name));
    let sources = [
        ("the X-Scope-OrgID header", mimir?),
        ("the THANOS-TENANT header", thanos?),
        ("the basic authentication username", from_user),
        ("the path", from_path),
    ];
    let Some(text) = agreed_name(&sources)? else {
        let numbered = NUMBERED_TENANT_HEADERS.into_iter().find(|name| parts.headers.contains_key(*name));
        if let Some(name) = numbered.filter(|_| grant.tenants.is_none()) {
            return Err(ApiError::bad_data(format!(
                "header {name} is not supported: set the tenant in the X-Scope-OrgID header"
            )));
        }
        return match &grant.tenants {
            Some(tenants) if tenants.len() != 1 => Err(ApiError::bad_data(
                "credentials are valid for several tenants: select one with the X-Scope-OrgID header \
                 (err-saturn-tenant-required)",
            )),
            only => Ok(only.iter().flatten().cloned().map(TenantSelector::Name).collect()),
        };
    };
    let names: Result<BTreeSet<_>, _> = text.split(SEPARATOR).map(TenantSelector::new).collect();
    let names = names.map_err(|error| ApiError::bad_data(error.to_string()))?;
    check_count(names.len())?;
    let forbidden = names.iter().filter_map(TenantSelector::name).find(|name| !grant.covers(name));
    match forbidden.cloned() {
        None => Ok(names),
        Some(other)
            if names.len() == 1
                && let Some(copy) = copy_of(&other) =>
        {
            Ok([TenantSelector::Name(copy)].into())
        }
        Some(other) if names.len() > 1 => Err(ApiError::bad_data(format!(
            "credentials are not valid for tenant {other} (err-saturn-tenant-forbidden)"
        ))),
        Some(other) => Err(ApiError::forbidden(format!(
            "credentials are not valid for tenant {other} (err-saturn-tenant-forbidden)"
        ))),
    }
}

/// The only tenant of a grant, if it is the copy of a tenant that is called `name` in its home region. After a failover, the
/// clients of that region still send this name.
pub(crate) fn granted_copy(state: &NodeState, grant: &Grant, name: &TenantId) -> Option<TenantId> {
    let only = grant.tenants.as_ref().filter(|tenants| tenants.len() == 1)?.first()?;
    let tenant = state.serving().ok()?.coordinator.tenant(only);
    (tenant.replication.as_ref()?.home_tenant(only) == name).then(|| only.clone())
}

fn check_count(tenants: usize) -> Result<(), ApiError> {
    if tenants > TENANTS_MAX {
        return Err(ApiError::bad_data(format!("request exceeds the limit of {TENANTS_MAX} tenants")));
    }
    Ok(())
}

/// The tenants that the selectors name, and those of `permitted` that their patterns match. `None` permits all.
///
/// # Errors
///
/// If there are none or too many, or if they cannot be listed.
pub async fn select_tenants(
    state: &NodeState,
    selectors: &BTreeSet<TenantSelector>,
    permitted: Option<&BTreeSet<TenantId>>,
) -> Result<BTreeSet<TenantId>, ApiError> {
    let Some(pattern) = selectors.iter().find(|selector| selector.is_pattern()) else {
        return Ok(selectors.iter().filter_map(TenantSelector::name).cloned().collect());
    };

    let selected = state.cluster()?.select_tenants(selectors, permitted).await?;
    if selected.is_empty() {
        return Err(ApiError::bad_data(format!(
            "no permitted tenant matches {pattern}: `*` stands for any text"
        )));
    }
    check_count(selected.len())?;
    Ok(selected)
}

/// The name of a VictoriaMetrics tenant `ACCOUNT[:PROJECT]`. The project defaults to 0, and a tenant name
/// cannot contain a colon, so `7` and `7:0` are the tenant `7`, and `7:2` is `7-2`.
fn account_tenant(text: &str) -> Result<String, ApiError> {
    let (account, project) = text.split_once(':').unwrap_or((text, "0"));
    match (account.parse::<u32>(), project.parse::<u32>()) {
        (Ok(account), Ok(0)) => Ok(account.to_string()),
        (Ok(account), Ok(project)) => Ok(format!("{account}-{project}")),
        _ => Err(ApiError::bad_data(format!(
            "invalid tenant {:?} in the path: expected the numbers ACCOUNT or ACCOUNT:PROJECT; for a tenant \
             name, use the prefix /t/TENANT",
            format!("{text:.80}")
        ))),
    }
}

/// Looks up the current settings of the tenants, and rejects suspended ones unless `may_be_suspended`.
pub(crate) async fn resolve(
    selectors: &BTreeSet<TenantSelector>,
    grant: &Grant,
    state: &NodeState,
    may_be_suspended: bool,
) -> ResolvedTenants {
    let named: BTreeSet<&TenantId> = selectors.iter().filter_map(TenantSelector::name).collect();
    // The dashboards of a platform team must not depend on the limits of every other team, or use them up.
    let limiting = if grant.tenants.is_none() && !named.is_empty() { named.len() } else { usize::MAX };

    let find = async {
        let names = select_tenants(state, selectors, grant.tenants.as_ref()).await?;
        let coordinator = &state.serving()?.coordinator;
        let mut tenants: Vec<_> = names.iter().map(|name| coordinator.tenant(name)).collect();
        tenants.sort_by_key(|tenant| !named.contains(&tenant.id));
        if tenants.is_empty() {
            let default = coordinator.tenants().default_tenant.clone();
            let default = default.expect("the flags of a node name one, and so does the cluster");
            tenants.push(coordinator.tenant(&default));
        }

        match tenants.iter().find(|tenant| tenant.is_suspended && !may_be_suspended) {
            None => Ok(tenants),
            Some(tenant) => Err(ApiError::forbidden(suspension_message(&tenant.id))),
        }
    };
    ResolvedTenants {
        all: find.await,
        limiting,
        is_pattern: selectors.iter().any(TenantSelector::is_pattern),
    }
}

/// The error for the requests of a suspended tenant.
pub fn suspension_message(id: &TenantId) -> String {
    format!(
        "tenant {id} is suspended: resume it with `saturnctl tenant resume {id}` (err-saturn-tenant-suspended)"
    )
}

/// Returns the tenant name if all sources that give one agree. A proxy that checks one of the sources can
/// rely on this.
fn agreed_name<'a>(sources: &'a [(&str, Option<String>)]) -> Result<Option<&'a str>, ApiError> {
    let mut named = sources.iter().filter_map(|(source, name)| Some((source, name.as_deref()?)));
    let Some((source, name)) = named.next() else { return Ok(None) };
    match named.find(|(_, other)| *other != name) {
        None => Ok(Some(name)),
        Some((other_source, other)) => Err(ApiError::bad_data(format!(
            "conflicting tenants: {name:?} in {source}, {other:?} in {other_source}; set only one"
        ))),
    }
}

fn from_header(headers: &HeaderMap, name: &str) -> Result<Option<String>, ApiError> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(ApiError::bad_data(format!("more than one {name} header")));
    }
    let text =
        value.to_str().map_err(|_| ApiError::bad_data(format!("{name} contains invalid characters")))?;
    Ok(Some(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use axum::extract::Request;
    use axum::http::StatusCode;

    use super::*;

    #[test]
    fn accounts_and_projects_map_to_tenant_names() {
        for (text, name) in [("0", "0"), ("7:0", "7"), ("007", "7"), ("7:2", "7-2")] {
            assert_eq!(account_tenant(text).ok().as_deref(), Some(name));
        }
        for text in ["multitenant", "1|2", "1:", "1:2:3", "-1", "4294967296"] {
            assert!(account_tenant(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sources_that_disagree_are_rejected() {
        let named = |header: Option<&str>, path: Option<&str>| {
            let sources = [("the header", header.map(Into::into)), ("the path", path.map(Into::into))];
            agreed_name(&sources).map(|name| name.map(str::to_owned)).map_err(|e| e.into_plain().1)
        };
        assert_eq!(named(None, None), Ok(None));
        assert_eq!(named(Some("a"), None), Ok(Some("a".into())));
        assert_eq!(named(Some("a"), Some("a")), Ok(Some("a".into())));
        let text = named(Some("b"), Some("a")).expect_err("two tenants");
        assert!(text.contains("\"b\" in the header, \"a\" in the path"), "{text}");
    }

    #[tokio::test]
    async fn a_header_can_only_narrow_what_the_credential_allows() {
        let names = |names: &[&str]| -> BTreeSet<TenantSelector> {
            names.iter().map(|name| TenantSelector::new(name).expect("valid")).collect()
        };
        let ask = async |granted: Option<&[&str]>, header: Option<&str>| {
            let tenants =
                granted.map(|all| all.iter().map(|name| TenantId::new(name).expect("valid")).collect());
            let grant = Grant { tenants, ..Grant::everything() };
            let mut request = Request::new(());
            if let Some(header) = header {
                request.headers_mut().insert("x-scope-orgid", header.parse().expect("text"));
            }
            let mut parts = request.into_parts().0;
            requested_names(&mut parts, &grant, None, |_| None).await.map_err(|error| error.into_plain().0)
        };
        assert_eq!(ask(None, None).await, Ok(names(&[])));
        assert_eq!(ask(None, Some("b|a|b")).await, Ok(names(&["a", "b"])));
        assert_eq!(ask(Some(&["a"]), None).await, Ok(names(&["a"])));
        assert_eq!(ask(Some(&["a", "b"]), None).await, Err(StatusCode::BAD_REQUEST));
        assert_eq!(ask(Some(&["a", "b"]), Some("b")).await, Ok(names(&["b"])));
        assert_eq!(ask(Some(&["a"]), Some("b")).await, Err(StatusCode::FORBIDDEN));
        assert_eq!(ask(Some(&["a"]), Some("a|b")).await, Err(StatusCode::BAD_REQUEST));
        assert_eq!(ask(None, Some("a|")).await, Err(StatusCode::BAD_REQUEST));
    }
}
