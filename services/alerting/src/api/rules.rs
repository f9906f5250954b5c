//! Rules API: rules and their states in Prometheus's format, and the configuration API of Mimir and Cortex.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use saturn_api::{ApiError, AuditNote, Caller, Params, Precondition, Tenant, Tenants, Warnings, success_of};
use saturn_cluster::Rejection;
use saturn_ingest::{CountedRequests, DelayHistogram, late_percent};
use saturn_model::{TenantId, work};
use saturn_ruler::aggregation::AGGREGATION_NAMESPACE;
use saturn_ruler::rules::{
    EvaluationTiming, GroupState, GroupView, RuleGroup, RulesFilter, alerts_response, namespaces_to_yaml,
    parse_group, rules_response,
};
use saturn_ruler::slo::SLO_NAMESPACE;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::grafana::{Client, GroupEdit};
use super::{error_response, plain, requested_consistency, tagged_yaml, yaml};
use crate::rpc::{AlertingRequest, GroupReport, TenantRequest};
use crate::service::Alerting;
use crate::source_tenants::SourceTenants;
use crate::stored::{GroupName, StoredGroup};
use crate::tenant_store::replica::{ReadConsistency, read_tenant_store};

/// Percentage of late write requests from which the response carries a warning.
const LATE_PERCENT_MAX: f64 = 1.0;
/// Memory of a parsed rule and of its part of a response, besides its text.
const PARSED_RULE_BYTES: usize = 2 << 10;
/// A new group may take this long to reach the leader of its shard.
const ASSIGNMENT_MS: i64 = 5000;

/// A rule group with its evaluation state.
pub(super) struct GroupWithState {
    tenant: TenantId,
    pub(super) stored: StoredGroup,
    pub(super) group: RuleGroup,
    pub(super) state: GroupState,
    timings: Vec<EvaluationTiming>,
    interval_ms: i64,
}

impl GroupWithState {
    fn view(&self) -> GroupView<'_> {
        GroupView {
            file: &self.stored.name.namespace,
            group: &self.group,
            interval_ms: self.interval_ms,
            state: &self.state,
            timings: &self.timings,
        }
    }
}

impl Alerting {
    pub(crate) async fn stored_groups(
        &self,
        tenant: &TenantId,
        consistency: ReadConsistency,
    ) -> Result<Vec<(StoredGroup, RuleGroup)>, ApiError> {
        let groups: Vec<StoredGroup> =
            read_tenant_store(&self.notification, tenant, TenantRequest::Rules, consistency).await?;
        let mut parsed = Vec::new();
        for stored in groups {
            let text = stored.document.text.as_deref().unwrap_or_default();
            if let Ok(group) = work::unmetered(|| parse_group(text)) {
                work::reserve_bytes(PARSED_RULE_BYTES * group.rules.len() + 4 * text.len())?;
                parsed.push((stored, group));
            }
            // Other tenants get a turn, and a cancelled request ends.
            tokio::task::yield_now().await;
        }
        Ok(parsed)
    }

    /// All rule groups of a tenant, each with its namespace.
    ///
    /// # Errors
    ///
    /// If the tenant's shard has no leader.
    pub async fn rule_groups(&self, tenant: &TenantId) -> Result<Vec<(String, RuleGroup)>, ApiError> {
        let groups = self.stored_groups(tenant, ReadConsistency::Leader).await?;
        Ok(groups.into_iter().map(|(stored, group)| (stored.name.namespace, group)).collect())
    }

    fn removal_warnings(&self, tenant: &TenantId, group: &RuleGroup) -> Vec<String> {
        let removals = self.evaluation.querier.removal_warnings(tenant, group);
        removals.iter().map(|removal| format!("rule group {}: {removal}", group.name)).collect()
    }

    /// The groups of all tenants of a request. With several tenants, each namespace begins with `TENANT/`.
    async fn groups_of_all(&self, tenants: &Tenants) -> Result<(Vec<GroupWithState>, Warnings), ApiError> {
        let (mut all, mut warnings) = (Vec::new(), Warnings::default());
        for tenant in tenants.iter() {
            let (mut groups, own) = self.groups_with_state(&tenant.id).await?;
            if tenants.is_federated() {
                groups
                    .iter_mut()
                    .for_each(|group| group.stored.name.namespace.insert_str(0, &format!("{}/", tenant.id)));
            }
            all.append(&mut groups);
            warnings.warnings.extend(own.warnings);
            warnings.missing.extend(own.missing);
        }
        Ok((all, warnings))
    }

    /// The tenant's groups with their states. A group that no node currently evaluates has an initial state.
    pub(super) async fn groups_with_state(
        &self,
        tenant: &TenantId,
    ) -> Result<(Vec<GroupWithState>, Warnings), ApiError> {
        let request = AlertingRequest::States(tenant.clone());
        let reading = async {
            let groups = self.stored_groups(tenant, ReadConsistency::Leader).await;
            let sources = SourceTenants::of(groups.iter().flatten().map(|(_, group)| group));
            let mut inputs = sources.list(&self.client.state).await;
            inputs.insert(tenant.clone());
            (groups, self.client.delays(Vec::from_iter(inputs), CountedRequests::All).await)
        };
        let ((groups, delays), states) =
            tokio::join!(reading, self.client.call_all::<Vec<GroupReport>>(&request));

        let (reports, mut missing) = states?;
        let mut reports: BTreeMap<GroupName, GroupReport> =
            reports.into_iter().flatten().map(|report| (report.name.clone(), report)).collect();
        let mut unreported = 0;
        let default_interval_ms =
            self.client.state.serving()?.coordinator.tenant(tenant).limits.evaluation_interval_ms();
        let with_state = |(stored, group): (StoredGroup, RuleGroup)| {
            let report = reports.remove(&stored.name);
            unreported +=
                usize::from(report.is_none() && self.now().0 - stored.document.at.0 > ASSIGNMENT_MS);
            let report = report.filter(|report| report.version == stored.document.version);
            let (state, timings) = match report {
                Some(report) => (report.state, report.timings),
                None => (GroupState::new(&group), Vec::new()),
            };
            let interval_ms = group.interval_ms.unwrap_or(default_interval_ms);
            GroupWithState { tenant: tenant.clone(), stored, group, state, timings, interval_ms }
        };
        let with_state: Vec<GroupWithState> = groups?.into_iter().map(with_state).collect();
        if unreported == 0 {
            // Other nodes have taken over the groups of the nodes that did not respond.
            missing.clear();
        } else {
            missing.push(format!(
                "the alerts of {unreported} rule groups are missing, because no node has loaded them yet"
            ));
        }
        let mut warnings = Vec::new();
        if !with_state.is_empty() {
            warnings.extend(delays.get(tenant).and_then(late_samples_warning));
            let of_sources =
                delays.iter().filter(|(source, _)| *source != tenant).filter_map(|(source, counts)| {
                    Some(format!("source tenant {source}: {}", late_samples_warning(counts)?))
                });
            warnings.extend(of_sources.min());
        }
        Ok((with_state, Warnings { warnings, missing, ..Warnings::default() }))
    }
}

/// A warning if rules miss samples that arrive too late.
fn late_samples_warning(counts: &DelayHistogram) -> Option<String> {
    let percent = late_percent(counts);
    (percent >= LATE_PERCENT_MAX).then(|| {
        format!(
            "{percent:.0}% of recent write requests contained samples at least 30s old, which rule \
             evaluations miss: check the clients' clocks and queues, or set query_offset for these rules"
        )
    })
}

/// `GET /api/v1/rules`
pub(crate) async fn rules(
    State(alerting): State<Arc<Alerting>>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let filter = RulesFilter::from_parameters(params.pairs())
        .map_err(|error| ApiError::bad_data(error.to_string()))?;
    let (with_state, mut warnings) = alerting.groups_of_all(&tenants).await?;
    // The rules themselves are complete, and those without a state have the health `unknown`.
    if !params.flag("exclude_alerts").unwrap_or_default() {
        params.check_complete(&warnings.missing)?;
    }
    // Clients take a warning here for an incomplete list.
    for GroupWithState { tenant, group, .. } in &with_state {
        warnings.infos.extend(alerting.removal_warnings(tenant, group));
        tokio::task::yield_now().await;
    }

    let views: Vec<GroupView<'_>> = with_state.iter().map(GroupWithState::view).collect();
    let response = rules_response(&views, &filter).map_err(|error| ApiError::bad_data(error.to_string()))?;
    Ok(success_of(&response, &warnings))
}

/// `GET /api/v1/alerts`
pub(crate) async fn alerts(
    State(alerting): State<Arc<Alerting>>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let (with_state, warnings) = alerting.groups_of_all(&tenants).await?;
    params.check_complete(&warnings.missing)?;
    let views: Vec<GroupView<'_>> = with_state.iter().map(GroupWithState::view).collect();
    Ok(success_of(&alerts_response(&views), &warnings))
}

/// The tenant's groups as YAML, by namespace. `None` if there are none.
async fn listed(
    alerting: &Arc<Alerting>,
    tenant: &TenantId,
    namespace: Option<&str>,
    client: Client,
    params: &Params,
) -> Result<Option<Response>, ApiError> {
    // Tools that sync all namespaces would delete the generated groups. Grafana shows unlisted ones as being deleted.
    let is_listed = |own: &str| match namespace {
        Some(wanted) => own == wanted,
        None => client == Client::Grafana || generator_of(own).is_none(),
    };
    let groups = alerting.stored_groups(tenant, requested_consistency(params)).await?.into_iter();
    let groups = groups.filter(|(stored, _)| is_listed(&stored.name.namespace));
    let groups = Vec::from_iter(groups.map(|(stored, group)| (stored.name.namespace, client.view(group))));

    let mut namespaces: BTreeMap<&str, Vec<&RuleGroup>> = BTreeMap::new();
    for (namespace, group) in &groups {
        namespaces.entry(namespace).or_default().push(group);
    }
    Ok((!namespaces.is_empty()).then(|| yaml(namespaces_to_yaml(&namespaces))))
}

/// `GET /config/v1/rules`
pub(crate) async fn all_as_mimir(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    client: Client,
    params: Params,
) -> Result<Response, ApiError> {
    let listed = listed(&alerting, &tenant.id, None, client, &params).await?;
    Ok(listed.unwrap_or_else(|| yaml("{}\n".into())))
}

/// `GET /rules`
pub(crate) async fn all_as_cortex(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    client: Client,
    params: Params,
) -> Result<Response, ApiError> {
    Ok(listed(&alerting, &tenant.id, None, client, &params).await?.unwrap_or_else(no_groups))
}

/// The command that manages a namespace of generated groups.
fn generator_of(namespace: &str) -> Option<&'static str> {
    match namespace {
        SLO_NAMESPACE => Some("saturnctl slo"),
        AGGREGATION_NAMESPACE => Some("saturnctl tenant ingest"),
        _ => None,
    }
}

fn check_editable(namespace: &str) -> Result<(), ApiError> {
    generator_of(namespace).map_or(Ok(()), |command| {
        Err(ApiError::bad_data(format!(
            "the groups in namespace {namespace} are generated: change them with `{command}`"
        )))
    })
}

fn no_groups() -> Response {
    plain(StatusCode::NOT_FOUND, "no rule groups found")
}

/// The response of Mimir and Cortex to a stored change.
#[derive(Serialize, JsonSchema)]
pub(super) struct Accepted {
    status: &'static str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

fn accepted(warnings: Vec<String>) -> Response {
    (StatusCode::ACCEPTED, axum::Json(Accepted { status: "success", warnings })).into_response()
}

/// The namespace in a path, which may also contain the tenant.
#[derive(Deserialize)]
pub(super) struct NamespacePath {
    namespace: String,
}

/// The namespace and group in a path.
#[derive(Deserialize)]
pub(super) struct GroupPath {
    namespace: String,
    group: String,
}

pub(super) async fn show_namespace(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    Path(NamespacePath { namespace }): Path<NamespacePath>,
    client: Client,
    params: Params,
) -> Result<Response, ApiError> {
    Ok(listed(&alerting, &tenant.id, Some(&namespace), client, &params).await?.unwrap_or_else(no_groups))
}

pub(super) async fn set_group(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    Path(NamespacePath { namespace }): Path<NamespacePath>,
    caller: Caller,
    audit: AuditNote,
    mut edit: GroupEdit,
) -> Result<Response, ApiError> {
    check_editable(&namespace)?;
    if edit.client == Client::Grafana {
        let groups = alerting.stored_groups(&tenant.id, ReadConsistency::Leader).await?;
        edit.keep_hidden_settings(&groups, &namespace)?;
    }
    let GroupEdit { text, precondition, .. } = edit;
    if let Err(rejection) = check_sources(&alerting, &tenant.id, &caller, &text)? {
        return Ok(error_response(rejection));
    }

    let request = TenantRequest::SetRules {
        namespace: namespace.clone(),
        text: text.clone(),
        by: caller.name,
        precondition,
    };
    if let Err(rejection) = alerting.client.call_tenant_store::<()>(&tenant.id, request).await? {
        return Ok(error_response(rejection));
    }

    // The tenant store has parsed it within a budget.
    let group = work::unmetered(|| parse_group(&text).ok());
    if let Some(group) = &group {
        audit.set_object(format!("{namespace}/{}", group.name));
    }
    let group = group.filter(|_| alerting.evaluation.querier.has_ingest_rules(&tenant.id));
    let warnings = group.map(|group| alerting.removal_warnings(&tenant.id, &group)).unwrap_or_default();
    Ok(accepted(warnings))
}

/// Checks that both the tenant and the caller may query the sources of a group. The tenant store reports other errors.
fn check_sources(
    alerting: &Alerting,
    tenant: &TenantId,
    caller: &Caller,
    text: &str,
) -> Result<Result<(), Rejection>, ApiError> {
    // A key can only be spelled differently with an escape sequence.
    let may_have_sources = text.contains("source_") || text.contains('\\');
    let group = may_have_sources.then(|| parse_group(text).ok()).flatten();
    // The tenant store has its own budget, and could accept a group that was too expensive to check.
    work::check()?;
    let Some(group) = group else { return Ok(Ok(())) };
    let rejected = |status, message| Ok(Err(Rejection { status, message }));
    match alerting.evaluation.querier.sources(&*alerting.client.state.serving()?, tenant, &group) {
        Err(message) => rejected(400, message),
        Ok((sources, _)) => {
            match sources
                .iter()
                .find(|source| source.name() != Some(tenant) && !caller.reads_all_selected(source))
            {
                Some(source) => rejected(
                    403,
                    format!(
                        "source_tenants: {} may not read all series of tenant {source} (err-saturn-rule-source-forbidden)",
                        caller.name
                    ),
                ),
                None => Ok(Ok(())),
            }
        }
    }
}

pub(super) async fn delete_namespace(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    Path(NamespacePath { namespace }): Path<NamespacePath>,
    caller: Caller,
) -> Result<Response, ApiError> {
    check_editable(&namespace)?;
    let request = TenantRequest::DeleteRules {
        namespace,
        group: None,
        by: caller.name,
        precondition: Precondition::None,
    };
    let deleted: usize = alerting.client.call_tenant_store(&tenant.id, request).await??;
    Ok(if deleted > 0 {
        accepted(Vec::new())
    } else {
        plain(StatusCode::NOT_FOUND, "group namespace does not exist")
    })
}

pub(super) async fn show_group(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    Path(GroupPath { namespace, group: name }): Path<GroupPath>,
    client: Client,
    params: Params,
) -> Result<Response, ApiError> {
    let groups = alerting.stored_groups(&tenant.id, requested_consistency(&params)).await?;
    let found =
        groups.into_iter().find(|(stored, group)| stored.name.namespace == namespace && group.name == name);
    let missing = || plain(StatusCode::NOT_FOUND, "group does not exist");
    Ok(found
        .map_or_else(missing, |(stored, group)| tagged_yaml(client.view(group).to_yaml(), &stored.document)))
}

pub(super) async fn delete_group(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    Path(GroupPath { namespace, group }): Path<GroupPath>,
    caller: Caller,
    precondition: Precondition,
) -> Result<Response, ApiError> {
    check_editable(&namespace)?;
    let request = TenantRequest::DeleteRules { namespace, group: Some(group), by: caller.name, precondition };
    alerting.client.call_tenant_store::<usize>(&tenant.id, request).await??;
    Ok(accepted(Vec::new()))
}
