//! Admin API of API keys: `GET /api/v1/admin/keys` lists them, `POST` creates one, and
//! `POST /api/v1/admin/keys/ID/ACTION` changes one.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use saturn_api::{ApiError, AuditNote, Params, Warnings, check_selectors, success_of};
use saturn_cluster::{Cluster, DeclaredKey, IssuedKey, clock};
use saturn_model::TenantId;
use saturn_proto::report::{KeyReport, NewKeyReport, RevokedKeyReport};
use saturn_ring::{AccessScope, ApiKey, Grant, TenantChanges, TenantLabel, TenantSetting};
use schemars::JsonSchema;
use serde::Serialize;

use super::{AdminState, tenants};

/// Maximum length of a key's name.
const NAME_CHARS_MAX: usize = 200;
const ID_BYTES_MAX: usize = 32;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct PutKeyReport {
    /// Whether the key differs from the stored one.
    is_changed: bool,
    has_tenant_label: bool,
}

/// `GET /api/v1/admin/keys`: all keys, without their secrets. `lastUsed` is the last use on this node.
pub(crate) async fn list(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    let keys = admin.state.cluster()?.keys()?;
    let used = admin.authenticator.key_uses();
    let report = |(id, key): (&String, &ApiKey)| KeyReport {
        id: id.clone(),
        name: key.name.clone(),
        scopes: key.grant.scopes.iter().map(|scope| scope.name().to_owned()).collect(),
        tenants: key.grant.tenants.as_ref().map(|all| all.iter().map(ToString::to_string).collect()),
        created: clock::rfc3339(key.created_ms),
        selectors: key.grant.selectors.clone(),
        tenant_label: key.grant.tenant_label.as_ref().map(|label| label.name.clone()),
        tenant_prefix: key.grant.tenant_label.as_ref().map(|label| label.prefix.clone()),
        expires: key.expires_ms.map(clock::rfc3339),
        last_used: used.get(id).copied().map(clock::rfc3339),
        settings: key
            .settings
            .iter()
            .map(|(name, value)| (name.clone(), format_setting(name, *value)))
            .collect(),
    };
    Ok(success_of(&keys.iter().map(report).collect::<Vec<_>>(), &Warnings::default()))
}

/// `POST /api/v1/admin/keys`: creates a key called `name` with each `scope`, for each `tenant` or for
/// `all_tenants=true`. It expires after `expires`, if given, and reads only series that match a `selector`,
/// if there are any. `tenant_label` and `tenant_prefix` choose the tenant of each series that it writes.
pub(crate) async fn create(
    State(admin): State<AdminState>,
    audit: AuditNote,
    params: Params,
) -> Result<Response, ApiError> {
    let (name, grant) = name_and_grant(&params)?;
    let lifetime = duration_parameter(&params, "expires")?;
    let new = admin.state.cluster()?.create_key(name.clone(), grant, lifetime).await?;
    audit.set_object(format!("{name} ({})", new.id));
    Ok(success_of(&new_key_report(new), &Warnings::default()))
}

fn name_and_grant(params: &Params) -> Result<(String, Grant), ApiError> {
    let name = params.get("name").map(str::trim).unwrap_or_default();
    if name.is_empty() || name.chars().count() > NAME_CHARS_MAX || name.chars().any(char::is_control) {
        let text = format!("expected a descriptive name of up to {NAME_CHARS_MAX} characters");
        return Err(ApiError::parameter("name", &text));
    }
    let selectors = params.all("selector").map(str::to_owned).collect();
    let scopes = scopes(params)?;
    let tenant_label = tenant_label(params, &scopes)?.map(Box::new);
    let tenants = tenants(params, &scopes)?;
    let grant = Grant { scopes, tenants, selectors, tenant_label };
    check_selectors(&grant.selectors).map_err(|reason| ApiError::parameter("selector", &reason))?;
    // Rules can read all series, and writes are not restricted.
    if !grant.selectors.is_empty() && grant.scopes != [AccessScope::Read].into() {
        return Err(ApiError::parameter("selector", "a key with selectors can only have the scope read"));
    }
    Ok((name.to_owned(), grant))
}

/// Creates or changes a key whose secret the client has chosen. Returns whether it differs from the stored key.
async fn put(cluster: &Cluster, id: &str, params: &Params) -> Result<bool, ApiError> {
    if !(1..=ID_BYTES_MAX).contains(&id.len()) || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(ApiError::bad_data(format!(
            "invalid key ID: expected up to {ID_BYTES_MAX} letters and digits"
        )));
    }
    let digest = params.get("digest").and_then(|text| BASE64_STANDARD.decode(text).ok()?.try_into().ok());
    let digest = digest
        .ok_or_else(|| ApiError::parameter("digest", "expected the SHA-256 of the secret in Base64"))?;
    let (name, grant) = name_and_grant(params)?;
    let overlap = duration_parameter(params, "overlap")?.unwrap_or_default();
    let expires_ms = match params.get("expires_at") {
        Some("never") => Some(None),
        _ => params.time("expires_at")?.map(|time| Some(time.0)),
    };
    let settings = match params.get("set").or(params.get("unset")) {
        Some(_) => tenants::changes(params, TenantSetting::key_setting)?,
        None => TenantChanges::new(),
    };

    let declared = DeclaredKey { name, grant, digest, overlap, expires_ms, settings };
    let Some(key) = cluster.changed_key(id, declared)? else { return Ok(false) };
    if !params.flag("dry_run")? {
        cluster.put_key(id, key).await?;
    }
    Ok(true)
}

/// `POST /api/v1/admin/keys/ID/ACTION`: `rotate` gives the key a new secret and accepts the old one for
/// `overlap`; `revoke` revokes it, after that time; `set` changes its settings with `set=NAME=VALUE` or `unset=NAME`. `put`
/// creates or changes it, with the parameters for a new key and the `digest` of its secret.
pub(crate) async fn change(
    State(admin): State<AdminState>,
    Path((id, action)): Path<(String, String)>,
    audit: AuditNote,
    params: Params,
) -> Result<Response, ApiError> {
    let cluster = admin.state.cluster()?;
    if let Some(key) = cluster.keys()?.get(&id) {
        audit.set_object(format!("{} ({id})", key.name));
        audit.set_tenants(key.grant.tenants.iter().flatten());
    }
    if action != "put" {
        params.reject_dry_run()?;
    }

    match action.as_str() {
        "rotate" => {
            let overlap = duration_parameter(&params, "overlap")?.unwrap_or_default();
            Ok(success_of(&new_key_report(cluster.rotate_key(&id, overlap).await?), &Warnings::default()))
        }
        "revoke" => {
            let unaware = match duration_parameter(&params, "overlap")?.filter(|time| !time.is_zero()) {
                Some(overlap) => cluster.replace_key(&id, overlap).await?,
                None => cluster.revoke_key(&id).await?,
            };
            let unaware = unaware.iter().map(ToString::to_string).collect();
            Ok(success_of(&RevokedKeyReport { id, unaware }, &Warnings::default()))
        }
        "set" => {
            cluster.set_key(&id, tenants::changes(&params, TenantSetting::key_setting)?).await?;
            list(State(admin)).await
        }
        "put" => {
            let is_changed = put(&cluster, &id, &params).await?;
            let has_tenant_label = params.get("tenant_label").is_some();
            Ok(success_of(&PutKeyReport { is_changed, has_tenant_label }, &Warnings::default()))
        }
        other => {
            Err(ApiError::not_found(format!("unknown action {other:?}: expected rotate, revoke, set or put")))
        }
    }
}

/// Formats the value of a setting.
fn format_setting(name: &str, value: u64) -> String {
    TenantSetting::key_setting(name).map_or_else(|| value.to_string(), |setting| setting.format_value(value))
}

fn new_key_report(IssuedKey { id, token }: IssuedKey) -> NewKeyReport {
    NewKeyReport { id, key: token }
}

fn scopes(params: &Params) -> Result<BTreeSet<AccessScope>, ApiError> {
    let named = |name: &str| {
        let expected = AccessScope::ALL.map(AccessScope::name).join(", ");
        let unknown =
            || ApiError::parameter("scope", &format!("unknown scope {name:?}: expected {expected}"));
        AccessScope::from_name(name).ok_or_else(unknown)
    };
    let scopes: BTreeSet<AccessScope> = params.all("scope").map(named).collect::<Result<_, _>>()?;
    if scopes.is_empty() {
        return Err(ApiError::parameter("scope", "missing, expected at least one scope"));
    }
    Ok(scopes)
}

/// The tenants of a new key. `None` means all tenants.
fn tenants(params: &Params, scopes: &BTreeSet<AccessScope>) -> Result<Option<BTreeSet<TenantId>>, ApiError> {
    let named = |name| TenantId::new(name).map_err(|error| ApiError::parameter("tenant", &error.to_string()));
    let tenants: BTreeSet<TenantId> = params.all("tenant").map(named).collect::<Result<_, _>>()?;
    Grant::choose_tenants(scopes, tenants, params.flag("all_tenants")?)
        .map_err(|reason| ApiError::parameter("tenant", reason))
}

fn tenant_label(params: &Params, scopes: &BTreeSet<AccessScope>) -> Result<Option<TenantLabel>, ApiError> {
    let [name, prefix] = ["tenant_label", "tenant_prefix"].map(|name| params.get(name));
    if name.is_none() && prefix.is_none() {
        return Ok(None);
    }

    let label = TenantLabel {
        name: name.unwrap_or_default().to_owned(),
        prefix: prefix.unwrap_or_default().to_owned(),
    };
    label.check(scopes).map_err(ApiError::bad_data)?;
    Ok(Some(label))
}

fn duration_parameter(params: &Params, name: &'static str) -> Result<Option<Duration>, ApiError> {
    let Some(ms) = params.duration_ms(name)? else { return Ok(None) };
    let ms = u64::try_from(ms).map_err(|_| ApiError::parameter(name, "expected a positive duration"))?;
    Ok(Some(Duration::from_millis(ms)))
}
