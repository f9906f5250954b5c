//! Records what a query needs, and warns if ingest rules remove it.

use std::collections::BTreeSet;

use saturn_model::{Matcher, MetricAliases, Selection, TenantId};
use saturn_promql::ast::Expr;

use crate::error::QueryError;
use crate::frontend::{Frontend, QueryRequest, QueryTime, SeriesSource};
use crate::label_usage::{LabelUsage, SelectorUsage, selector_usages};
use crate::tenants::select_tenants;

/// Maximum number of warnings about one query.
const WARNINGS_MAX: usize = 10;

/// The ingest settings of tenants, as far as they concern queries.
pub trait IngestRules: Send + Sync {
    /// A warning if an ingest rule removes the metric of a selector, or one of the given labels.
    fn removal_warning(&self, tenant: &TenantId, matchers: &[Matcher], labels: &[&str]) -> Option<String>;

    /// The renamed metrics of a tenant.
    fn aliases(&self, tenant: &TenantId) -> MetricAliases;
}

impl<S: SeriesSource> Frontend<S> {
    /// Records the selectors of a query as read. Returns the warnings about those that ingest rules affect.
    pub(crate) fn note_needs(&self, request: &QueryRequest, expr: &Expr) -> Vec<String> {
        let QueryRequest { context, filters, time, .. } = request;
        if !context.counts_as_usage {
            return Vec::new();
        }

        let of_filters = LabelUsage::of_matchers(filters.alternatives().iter().flatten());
        let mut warnings = BTreeSet::new();
        for selector in selector_usages(expr) {
            let mut usage = selector.metric_usage(matches!(time, QueryTime::Instant(_)));
            usage.labels = usage.labels.union(&of_filters);

            for matchers in filters.apply(selector.matchers) {
                let (tenants, matchers) = select_tenants(&context.tenants, context.is_federated(), &matchers);
                for tenant in tenants {
                    self.queried_metrics.observe(tenant, &matchers, &usage);
                    if let Ok(Some(of_aliases)) = self.source.aliases(tenant).selector_of_aliases(&matchers) {
                        self.queried_metrics.observe(tenant, &of_aliases, &usage);
                    }
                    if warnings.len() < WARNINGS_MAX {
                        warnings.extend(self.removal_warning(tenant, &matchers, &selector));
                    }
                }
            }
        }
        Vec::from_iter(warnings)
    }

    /// Adds to the selections of a listing those for the aliases of their metrics.
    pub(crate) fn with_aliases(&self, mut selections: Vec<Selection>) -> Result<Vec<Selection>, QueryError> {
        for selection in selections.clone() {
            let matchers = self.source.aliases(&selection.tenant).selector_of_aliases(&selection.matchers);
            let matchers = matchers.map_err(|error| QueryError::Execution(error.to_string()))?;
            selections.extend(matchers.map(|matchers| Selection { matchers, ..selection }));
        }
        Ok(selections)
    }

    /// The warnings that a query would get about the ingest rules of a tenant.
    pub(crate) fn removal_warnings(&self, tenant: &TenantId, expr: &Expr) -> BTreeSet<String> {
        let selectors = selector_usages(expr);
        let warnings =
            selectors.iter().filter_map(|selector| self.removal_warning(tenant, selector.matchers, selector));
        warnings.take(WARNINGS_MAX).collect()
    }

    fn removal_warning(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        selector: &SelectorUsage<'_>,
    ) -> Option<String> {
        // `pod=""` asks for the aggregate, and `pod=~".*"` is the value All of a dashboard variable.
        let needs_label =
            |matcher: &&Matcher| !matcher.matches_empty() || !["", ".*"].contains(&matcher.value());
        let selected = matchers.iter().filter(needs_label).map(Matcher::name);
        let labels = Vec::from_iter(selected.chain(selector.grouped_by.iter().map(String::as_str)));
        self.source.removal_warning(tenant, matchers, &labels)
    }
}
