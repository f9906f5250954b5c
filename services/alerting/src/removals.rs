//! Finds the rules whose input an ingest rule removes.

use std::collections::BTreeSet;

use saturn_model::{TenantId, work};
use saturn_promql::parse;
use saturn_ruler::rules::RuleGroup;

use crate::querier::Querier;

impl Querier {
    /// Whether the rules of a tenant may be affected, which saves parsing them.
    pub(crate) fn has_ingest_rules(&self, tenant: &TenantId) -> bool {
        let Ok(serving) = self.state.serving() else { return false };
        let configs = serving.coordinator.tenants();
        !configs.ingest(Some(tenant)).is_empty() || configs.rule_sources(tenant).next().is_some()
    }

    /// The warnings about the ingest rules of the tenants that a group reads by name.
    pub(crate) fn removal_warnings(&self, tenant: &TenantId, group: &RuleGroup) -> BTreeSet<String> {
        let mut warnings = BTreeSet::new();
        let serving = self.state.serving().ok().filter(|_| self.has_ingest_rules(tenant));
        let Some((sources, _)) = serving.and_then(|serving| self.sources(&serving, tenant, group).ok())
        else {
            return warnings;
        };

        for rule in &group.rules {
            // The rule was within its budget when it was stored.
            let Ok(expr) = work::unmetered(|| parse(&rule.query)) else { continue };
            for source in sources.iter().filter_map(|source| source.name()) {
                warnings.extend(self.view.removal_warnings(source, &expr));
            }
        }
        warnings
    }
}
