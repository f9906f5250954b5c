//! Records what a query needs, and warns if ingest rules remove it.

use std::collections::BTreeSet;
use std::sync::Arc;

use saturn_model::{Matcher, TenantId};
use saturn_promql::ast::Expr;

use crate::frontend::{Frontend, QueryRequest, QueryTime, SeriesSource};
use crate::label_usage::{LabelUsage, SelectorUsage, selector_usages};
use crate::tenants::select_tenants;

/// Maximum number of warnings about one query.
const WARNINGS_MAX: usize = 10;

/// Returns a warning if an ingest rule of a tenant removes the metric of a selector, or one of the given labels.
pub type RemovalCheck = Arc<dyn Fn(&TenantId, &[Matcher], &[&str]) -> Option<String> + Send + Sync>;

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
                    if warnings.len() < WARNINGS_MAX {
                        warnings.extend(self.removal_warning(tenant, &matchers, &selector));
                    }
                }
            }
        }
        Vec::from_iter(warnings)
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
