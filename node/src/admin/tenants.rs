//! Admin API of tenant settings: `GET` shows them, and `POST` changes them.
//!
//! `/api/v1/admin/tenants` has the defaults for all tenants, and `/api/v1/admin/tenants/NAME` the settings of
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use axum::extract::{Path, RawPathParams, State};
use axum::response::Response;
use saturn_api::{ApiError, Params, Warnings, parse_setting, success_of};
use saturn_cluster::{Expiry, Serving};
use saturn_ingest::parse_settings;
use saturn_model::{TenantId, TenantSelector};
use saturn_query_frontend::blocked_query;
use saturn_ring::{SettingUnit, TenantChanges, TenantConfigs, TenantSetting, USAGE_LABEL, is_retention};

use super::{AdminState, conditions};
use crate::tenant_deletion;

/// How long a request waits for a deletion to finish.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(100);
/// Maximum size of a rule that blocks queries. Every node holds those of all tenants.
const BLOCKED_QUERY_BYTES_MAX: usize = 20 << 10;
const RULE_SOURCES_MAX: usize = 2000;

/// `GET /api/v1/admin/tenants`: the defaults, and then the tenants with their own values.
pub(crate) async fn list(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    Ok(success_of(&admin.state.cluster()?.tenants()?, &Warnings::default()))
}

/// `GET /api/v1/admin/tenants/NAME`: all settings of the tenant.
pub(crate) async fn show(State(admin): State<AdminState>, path: RawPathParams) -> Result<Response, ApiError> {
    let tenant = tenant_in(&path)?;
    Ok(success_of(&admin.state.cluster()?.tenant(tenant.as_ref())?, &Warnings::default()))
}

/// `POST` to either path: `set=NAME=VALUE` sets a value, and `unset=NAME` resets it to the default. Responds
/// with the new settings once all members have applied them. With `dry_run=true`, nothing is changed. With
/// `expect=NAME=VALUE`, the change is made only if that setting still has this value.
pub(crate) async fn change(
    State(admin): State<AdminState>,
    path: RawPathParams,
    params: Params,
) -> Result<Response, ApiError> {
    let (tenant, cluster) = (tenant_in(&path)?, admin.state.cluster()?);
    let changes = changes(&params, TenantSetting::by_name)?;
    let _turn = conditions::begin(&admin, &params).await?;
    conditions::check_values(&params, &cluster.tenant(tenant.as_ref())?)?;

    let before = admin.state.serving()?.coordinator.tenants();
    let has_retention = changes.keys().any(|name| is_retention(name));
    let after = has_retention.then(|| before.with_changes_keeping_tiers(tenant.as_ref(), &changes));

    let mut report = if params.flag("dry_run")? {
        cluster.preview_tenant(&assumed(&params)?, tenant.as_ref(), &changes).await?
    } else {
        cluster.set_tenant(tenant.clone(), changes, expiry(&params)?).await?;
        cluster.tenant(tenant.as_ref())?
    };
    if let Some(after) = after {
        report.projected_disk = admin.usage.project_disk(tenant.as_ref(), &before, &after).await;
    }
    Ok(success_of(&report, &Warnings::default()))
}

/// `POST /api/v1/admin/tenants/NAME/delete`: deletes all data of the tenant, and leaves it suspended. With
/// `dry_run=true`, only checks that this is possible.
pub(crate) async fn delete(
    State(admin): State<AdminState>,
    path: RawPathParams,
    params: Params,
) -> Result<Response, ApiError> {
    let (tenant, cluster) = (tenant_in(&path)?.expect("the route has a name"), admin.state.cluster()?);
    cluster.check_tenant_deletion()?;
    let configs = admin.state.serving()?.coordinator.tenants();
    if let Some(state) = configs.replication(&tenant).filter(|state| state.is_primary()) {
        return Err(ApiError::conflict(format!(
            "tenant {tenant} has a standby in region {}: run `saturnctl region replicate {tenant} --stop`, and then \
             delete the tenant in both regions",
            state.peer
        )));
    }
    if !params.flag("dry_run")? {
        if !cluster.is_deleting(&tenant) {
            cluster.begin_tenant_deletion(&tenant).await?;
        }
        let began = Instant::now();
        while cluster.is_deleting(&tenant) {
            if began.elapsed() > DELETION_WAIT_MAX {
                return Err(ApiError::unavailable(
                    "the deletion has begun, and continues in the background once all shards are available; \
                     see `saturnctl doctor` (err-saturn-change-pending)",
                ));
            }
            tokio::time::sleep(tenant_deletion::POLL_INTERVAL).await;
        }
    }
    Ok(success_of(&cluster.tenant(Some(&tenant))?, &Warnings::default()))
}

/// `POST /api/v1/admin/blocked_queries/ACTION`: `add` blocks the `query`, or the queries that match `regex`,
/// with a `reason`. `remove` unblocks them. Without a `tenant`, the rule applies to all tenants. With
/// `expect_reason`, the change is made only if the rule still has this reason, or is absent if that is empty.
pub(crate) async fn change_blocked_queries(
    State(admin): State<AdminState>,
    path: RawPathParams,
    params: Params,
) -> Result<Response, ApiError> {
    let tenant = params
        .get("tenant")
        .map(TenantId::new)
        .transpose()
        .map_err(|error| ApiError::parameter("tenant", &error.to_string()))?;
    let (name, pattern) = match (params.get("query"), params.get("regex")) {
        (Some(query), None) => ("query", query),
        (None, Some(regex)) => ("regex", regex),
        _ => return Err(ApiError::bad_data("expected either query or regex")),
    };
    let (reason, cluster) = (params.get("reason").unwrap_or("no reason was given"), admin.state.cluster()?);
    if pattern.len() + reason.len() > BLOCKED_QUERY_BYTES_MAX {
        return Err(ApiError::bad_data(format!(
            "{name} and reason exceed the limit of {BLOCKED_QUERY_BYTES_MAX} bytes"
        )));
    }
    let rule = blocked_query(pattern, name == "regex", reason)
        .map_err(|reason| ApiError::parameter(name, &reason))?;
    let _turn = conditions::begin(&admin, &params).await?;
    conditions::check_reason(&params, &rule.pattern, &cluster.tenant(tenant.as_ref())?)?;

    match path.iter().find(|(key, _)| *key == "action").map_or("", |(_, action)| action) {
        "add" => cluster.block_query(tenant.clone(), rule).await?,
        "remove" => cluster.unblock_query(tenant.clone(), &rule.pattern).await?,
        other => {
            return Err(ApiError::not_found(format!("unknown action {other:?}: expected add or remove")));
        }
    }
    Ok(success_of(&cluster.tenant(tenant.as_ref())?, &Warnings::default()))
}

/// `GET /api/v1/admin/tenants/NAME/rule_sources`: the other tenants that the tenant's rules may query.
pub(crate) async fn rule_sources(
    State(admin): State<AdminState>,
    path: RawPathParams,
) -> Result<Response, ApiError> {
    let (tenant, configs) =
        (tenant_in(&path)?.expect("the route has a name"), admin.state.serving()?.coordinator.tenants());
    Ok(success_of(&Vec::from_iter(configs.rule_sources(&tenant)), &Warnings::default()))
}

/// `POST` to the same path: `add=TENANT` and `remove=TENANT` change them.
pub(crate) async fn change_rule_sources(
    State(admin): State<AdminState>,
    path: RawPathParams,
    params: Params,
) -> Result<Response, ApiError> {
    let (tenant, serving) = (tenant_in(&path)?.expect("the route has a name"), admin.state.serving()?);
    let named = |name| {
        params
            .all(name)
            .map(TenantSelector::new)
            .collect::<Result<BTreeSet<_>, _>>()
            .map_err(|error| ApiError::parameter(name, &error.to_string()))
    };
    let (mut sources, removed) = (named("add")?, named("remove")?);
    sources.extend(serving.coordinator.tenants().rule_sources(&tenant).cloned());
    sources.retain(|source| source.name() != Some(&tenant) && !removed.contains(source));
    if sources.len() > RULE_SOURCES_MAX {
        return Err(ApiError::bad_data(format!(
            "the rules of a tenant can query at most {RULE_SOURCES_MAX} other tenants"
        )));
    }
    serving.cluster.set_rule_sources(&tenant, sources).await?;
    rule_sources(State(admin), path).await
}

/// `GET /api/v1/admin/ingest[/NAME]`: the effective ingest settings, as YAML.
pub(crate) async fn ingest(
    State(admin): State<AdminState>,
    path: RawPathParams,
) -> Result<Response, ApiError> {
    let tenants = admin.state.serving()?.coordinator.tenants();
    Ok(success_of(&tenants.ingest(tenant_in(&path)?.as_ref()), &Warnings::default()))
}

/// `POST /api/v1/admin/ingest[/NAME]`: `text` replaces the settings, and `reset=true` removes them. With
/// `expect_text`, the change is made only if they still have that text.
pub(crate) async fn set_ingest(
    State(admin): State<AdminState>,
    path: RawPathParams,
    params: Params,
) -> Result<Response, ApiError> {
    let text = params.get("text").or(params.flag("reset")?.then_some(""));
    let text =
        text.ok_or_else(|| ApiError::bad_data("no change requested: expected text=YAML or reset=true"))?;
    let (tenant, serving) = (tenant_in(&path)?, admin.state.serving()?);
    let _turn = conditions::begin(&admin, &params).await?;
    conditions::check_text(&params, serving.coordinator.tenants().ingest(tenant.as_ref()))?;

    store_ingest(&serving, tenant, text, expiry(&params)?).await?;
    ingest(State(admin.clone()), path).await
}

/// Validates and stores the ingest settings of a tenant, or the default ones.
pub(crate) async fn store_ingest(
    serving: &Serving,
    tenant: Option<TenantId>,
    text: &str,
    expiry: Expiry,
) -> Result<(), ApiError> {
    let (settings, rules) = parse_settings(text).map_err(|error| ApiError::bad_data(error.to_string()))?;
    // A node that does not know a key would reject all writes of the tenant.
    if settings.adaptive_sampling.is_some() || !settings.metric_aliases.is_empty() {
        let what = "cannot use adaptive_sampling or metric_aliases";
        serving.cluster.require_version(saturn_ring::SAFE_DEFAULTS_VERSION, what)?;
    }
    if let Some(interval_ms) = rules.all().iter().map(|rule| rule.interval_ms).min() {
        let for_all =
            || ApiError::bad_data("aggregation rules cannot be set for all tenants: name one tenant");
        let min = serving.coordinator.tenant(tenant.as_ref().ok_or_else(for_all)?).limits.rule_interval_min;
        if u128::from(interval_ms.unsigned_abs()) < min.as_millis() {
            let min = saturn_model::format_duration(min);
            return Err(ApiError::bad_data(format!(
                "the interval of an aggregation rule is below the limit of {min} (tenant setting rule_interval_min) \
                 (err-saturn-rule-group-limit)"
            )));
        }
    }
    Ok(serving.cluster.set_ingest(tenant, text, expiry).await?)
}

fn expiry(params: &Params) -> Result<Expiry, ApiError> {
    Ok(if params.flag("confirm")? { Expiry::Confirmed } else { Expiry::Refused })
}

/// Parses the parameters `set=NAME=VALUE` and `unset=NAME`. `named` looks up a setting.
pub(super) fn changes(
    params: &Params,
    named: fn(&str) -> Option<&'static TenantSetting>,
) -> Result<TenantChanges, ApiError> {
    let mut changes = TenantChanges::new();
    for pair in params.all("set") {
        changes.extend([setting(pair, named)?]);
    }
    changes.extend(params.all("unset").map(|name| (TenantSetting::stored_name(name), None)));
    if changes.is_empty() {
        return Err(ApiError::bad_data("no change requested: expected set=NAME=VALUE or unset=NAME"));
    }
    Ok(changes)
}

/// Parses `NAME=VALUE`.
fn setting(
    pair: &str,
    named: fn(&str) -> Option<&'static TenantSetting>,
) -> Result<(String, Option<u64>), ApiError> {
    // The name may contain a selector with further equals signs.
    let Some((name, text)) = pair.rsplit_once('=') else {
        return Err(ApiError::parameter("set", &format!("expected NAME=VALUE, not {pair:?}")));
    };
    let stored = TenantSetting::stored_name(name);
    // The cluster rejects an unknown name and lists the valid ones, so its value does not matter.
    let value = named(&stored).map_or(Ok(0), |setting| value(name, text, setting.unit))?;
    let is_label = stored.starts_with(USAGE_LABEL) && value == 1;
    Ok((if is_label { TenantConfigs::usage_label_name(text) } else { stored }, Some(value)))
}

/// The changes that a dry run assumes, by tenant.
fn assumed(params: &Params) -> Result<BTreeMap<Option<TenantId>, TenantChanges>, ApiError> {
    let mut assumed: BTreeMap<_, TenantChanges> = BTreeMap::new();
    for text in params.all("assume") {
        let invalid = || {
            ApiError::parameter(
                "assume",
                &format!("expected TENANT:set:NAME=VALUE or TENANT:unset:NAME, not {text:?}"),
            )
        };
        let (tenant, change) = text.split_once(':').ok_or_else(invalid)?;
        let tenant =
            (!tenant.is_empty()).then(|| TenantId::new(tenant)).transpose().map_err(|_| invalid())?;
        let (name, value) = match change.split_once(':') {
            Some(("set", pair)) => setting(pair, TenantSetting::by_name)?,
            Some(("unset", name)) => (TenantSetting::stored_name(name), None),
            _ => return Err(invalid()),
        };
        assumed.entry(tenant).or_default().insert(name, value);
    }
    Ok(assumed)
}

/// `GET /api/v1/admin/tenants/{name}/shards`: the shards that a tenant's writes and queries use.
pub(crate) async fn shards(
    State(admin): State<AdminState>,
    Path(name): Path<String>,
) -> Result<Response, ApiError> {
    let tenant = TenantId::new(&name).map_err(|e| ApiError::parameter("name", &e.to_string()))?;
    Ok(success_of(&admin.state.cluster()?.shards_of(&tenant)?, &Warnings::default()))
}

fn tenant_in(path: &RawPathParams) -> Result<Option<TenantId>, ApiError> {
    let name = path.iter().find(|(key, _)| *key == "name").map(|(_, name)| name);
    let tenant = name.map(TenantId::new).transpose();
    tenant.map_err(|error| ApiError::bad_data(error.to_string()))
}

/// Parses the value of a setting.
fn value(name: &str, text: &str, unit: SettingUnit) -> Result<u64, ApiError> {
    parse_setting(unit, text).map_err(|expected| {
        ApiError::parameter("set", &format!("invalid value {text:?} for {name}: expected {expected}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_change_the_settings_that_they_stand_for() {
        let read = |pairs: [(&str, &str); 4]| {
            let params = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into_iter().collect();
            changes(&params, TenantSetting::by_name).expect("valid")
        };
        assert_eq!(
            read([
                ("set", "retention_5m=7d"),
                ("set", "retention_30m{a=\"b\"}=1y"),
                ("unset", "retention_6h"),
                ("set", "parquet_export=yes")
            ]),
            read([
                ("set", "retention_five_minutes=7d"),
                ("set", "retention_half_hours{a=\"b\"}=1y"),
                ("unset", "retention_quarter_days"),
                ("set", "open_table=yes")
            ])
        );
    }

    #[test]
    fn values_are_read_as_they_are_shown() {
        for (name, text, wanted) in [
            ("retention", "30d", 30 * 86_400_000),
            ("retention", "forever", u64::MAX),
            ("query_timeout", "90s", 90_000),
            ("durability", "interval", 1),
            ("shards", "16", 16),
            ("series_max", "unlimited", u64::MAX),
            ("suspended", "yes", 1),
            ("naming", "victoriametrics", 1),
        ] {
            let setting = TenantSetting::by_name(name).expect(name);
            let read = value(name, text, setting.unit).expect(text);
            assert_eq!((read, setting.format_value(read)), (wanted, text.to_owned()));
        }
        for (name, text) in [
            ("retention", "long"),
            ("durability", "maybe"),
            ("shards", "-1"),
            ("suspended", "1"),
            ("naming", "vm"),
        ] {
            let unit = TenantSetting::by_name(name).expect(name).unit;
            let text = value(name, text, unit).expect_err(text).into_plain().1;
            assert!(text.contains(name) && text.contains("expected"), "{text}");
        }
    }
}
