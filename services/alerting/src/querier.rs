//! Runs the queries of rules.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use saturn_api::{Caller, LabelFilters, Tenants, WorkPool, select_tenants};
use saturn_cluster::{NodeState, Serving};
use saturn_model::{MemoryPool, TenantId, TenantSelector, TimestampMs};
use saturn_promql::StandingPlans;
use saturn_query_frontend::{
    CacheMode, GlobalView, QueryContext, QueryError, QueryRequest, QueryResponse, QueryTime, ReadResolution,
    StoredSeries,
};
use saturn_ruler::rules::{RuleGroup, RuleQueryResult};

/// A query of a rule.
pub(crate) struct RuleQuery<'a> {
    pub(crate) text: &'a str,
    pub(crate) time: QueryTime,
    /// `None` for the default lookback.
    pub(crate) lookback_ms: Option<i64>,
    /// The result may lack samples that were written within this time.
    pub(crate) age_max: Duration,
    /// The user on whose behalf the query runs, if it is not part of a scheduled evaluation.
    pub(crate) caller: Option<&'a Caller>,
    /// Whether nobody waits for the result, so that the query needs no priority.
    pub(crate) is_background: bool,
    pub(crate) cache: CacheMode,
    /// The group whose source tenants and regions are queried. With `None`, the query reads the tenant's own data.
    pub(crate) sources: Option<&'a RuleGroup>,
    /// The plans of its group, if this is the query of a rule.
    pub(crate) plans: Option<&'a Arc<StandingPlans>>,
}

impl<'a> RuleQuery<'a> {
    /// A query that sees all acknowledged samples, with the default lookback.
    pub(crate) fn new(text: &'a str, time: QueryTime) -> Self {
        Self {
            text,
            time,
            lookback_ms: None,
            age_max: Duration::ZERO,
            caller: None,
            is_background: false,
            cache: CacheMode::Use,
            sources: None,
            plans: None,
        }
    }

    /// Makes the query read the sources of a group.
    pub(crate) fn of_group(self, group: &'a RuleGroup) -> Self {
        Self { sources: Some(group), ..self }
    }

    pub(crate) fn instant(text: &'a str, time: TimestampMs) -> Self {
        Self::new(text, QueryTime::Instant(time))
    }
}

/// Runs rule queries through the query frontend.
pub(crate) struct Querier {
    pub(crate) state: NodeState,
    pub(crate) view: Arc<GlobalView>,
    pub(crate) pool: WorkPool,
    pub(crate) memory: MemoryPool,
}

impl Querier {
    pub(crate) fn stored(&self) -> StoredSeries<'_> {
        StoredSeries { state: &self.state, memory: &self.memory }
    }

    /// The tenants and regions that a group queries. Fails unless its tenant is allowed to query them.
    pub(crate) fn sources(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        group: &RuleGroup,
    ) -> Result<(BTreeSet<TenantSelector>, BTreeSet<String>), String> {
        let tenants: Result<BTreeSet<_>, _> =
            group.source_tenants.iter().map(|text| TenantSelector::new(text)).collect();
        let mut tenants = tenants.map_err(|error| format!("source_tenants: {error}"))?;
        // The rules of a copy with another name come from its home region.
        if tenants.remove(&TenantSelector::Name(self.view.regions.global_name(tenant))) {
            tenants.insert(TenantSelector::Name(tenant.clone()));
        }

        let configs = serving.coordinator.tenants();
        let is_allowed = |source: &TenantSelector| {
            source.name() == Some(tenant)
                || configs.rule_sources(tenant).any(|allowed| allowed.covers(source))
        };
        if let Some(source) = tenants.iter().find(|source| !is_allowed(source)) {
            let quoted = if source.is_pattern() { format!("'{source}'") } else { source.to_string() };
            return Err(format!(
                "source_tenants: the rules of tenant {tenant} may not query tenant {source}: an operator can allow \
                 that with `saturnctl tenant rule-sources {tenant} --add {quoted}` (err-saturn-rule-source-forbidden)"
            ));
        }
        if tenants.is_empty() {
            tenants.insert(TenantSelector::Name(tenant.clone()));
        }
        if !group.source_regions.is_empty() && tenants.iter().any(TenantSelector::is_pattern) {
            return Err("source_tenants: a pattern cannot be combined with source_regions".to_owned());
        }
        if group.merge_tenants && !group.source_regions.is_empty() {
            return Err("merge_tenants cannot be combined with source_regions".to_owned());
        }
        let regions = self.view.regions.select(group.source_regions.iter().map(String::as_str));
        Ok((tenants, regions.map_err(|reason| format!("source_regions: {reason}"))?))
    }

    pub(crate) async fn query(&self, tenant: &TenantId, query: RuleQuery<'_>) -> RuleQueryResult {
        let serving = match self.state.serving() {
            Ok(serving) => serving,
            Err(error) => return RuleQueryResult::Incomplete(error.to_string()),
        };
        let (sources, regions) = match query.sources.filter(|group| group.has_sources()) {
            None => ([TenantSelector::Name(tenant.clone())].into(), BTreeSet::new()),
            Some(group) => match self.sources(&serving, tenant, group) {
                Ok(sources) => sources,
                Err(reason) => return RuleQueryResult::Failed(reason),
            },
        };
        let is_pattern = sources.iter().any(TenantSelector::is_pattern);
        let sources = match select_tenants(&self.state, &sources, None).await {
            Ok(sources) => sources,
            Err(error) if error.is_unavailable() => return RuleQueryResult::Incomplete(error.into_plain().1),
            Err(error) => {
                return RuleQueryResult::Failed(format!("source_tenants: {}", error.into_plain().1));
            }
        };
        let sources: Vec<_> = sources.iter().map(|source| serving.coordinator.tenant(source)).collect();
        let tenant = serving.coordinator.tenant(tenant);
        if let Some(suspended) = sources.iter().chain([&tenant]).find(|tenant| tenant.is_suspended) {
            return RuleQueryResult::Failed(format!("tenant {} is suspended", suspended.id));
        }
        // A standby lacks the latest samples.
        if let Some(reason) =
            sources.iter().find_map(|source| source.standby_error()).filter(|_| regions.is_empty())
        {
            return RuleQueryResult::Incomplete(reason);
        }
        // Rules do not wait for dashboards, because a missed alert is worse than a slow graph.
        let is_critical = !query.is_background && query.caller.is_none_or(Caller::is_critical);
        let caller = query.caller.map_or("rules", |caller| &caller.name).to_owned();
        let mut context = QueryContext::of_request(
            &Tenants::forwarded(sources, caller, is_critical).with_pattern(is_pattern),
        );
        context.merged_into = query.sources.filter(|group| group.merge_tenants).map(|_| tenant.id.clone());
        // Otherwise, restricting one team would break the alerts about all teams.
        if is_pattern {
            let own = QueryContext::of_tenant(&tenant);
            context.limits = own.limits;
            context.blocked_queries = own.blocked_queries;
        }
        context.limits.evaluation_interval = tenant.limits.evaluation_interval;

        let request = QueryRequest {
            context,
            text: query.text.to_owned(),
            time: query.time,
            timeout: None,
            lookback_ms: query.lookback_ms,
            cache: query.cache,
            age_max: query.age_max,
            resolution: ReadResolution::Auto,
            filters: LabelFilters::default(),
            is_part: false,
            plans: query.plans.cloned(),
        };
        let budget = self.pool.budget(&tenant.id, tenant.limits.work());
        let response = Arc::clone(&budget).scope(self.view.query(request, &regions)).await;
        if let Some(setting) = budget.exceeded().and_then(|error| error.setting()) {
            self.state.record_blocked(setting, &format!("rules of tenant {}", tenant.id));
        }
        match response {
            Ok(QueryResponse { value, missing, .. }) if missing.is_empty() => {
                RuleQueryResult::Complete(value)
            }
            Ok(QueryResponse { missing, .. }) => RuleQueryResult::Incomplete(missing.join("; ")),
            Err(
                error @ (QueryError::Invalid { .. }
                | QueryError::InvalidRange(_)
                | QueryError::Execution(_)
                | QueryError::Blocked(_)),
            ) => RuleQueryResult::Failed(error.to_string()),
            // These errors say nothing about the data.
            Err(error) => RuleQueryResult::Incomplete(error.to_string()),
        }
    }
}
