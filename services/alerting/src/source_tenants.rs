//! The other tenants that a rule group reads. The group must wait for their samples as for those of its own tenant.

use std::collections::BTreeSet;

use saturn_cluster::NodeState;
use saturn_model::{TenantId, TenantSelector};
use saturn_ruler::rules::RuleGroup;

#[derive(Default)]
pub(crate) struct SourceTenants(BTreeSet<TenantSelector>);

impl SourceTenants {
    /// Skips invalid entries, which fail the evaluation.
    pub(crate) fn of<'a>(groups: impl IntoIterator<Item = &'a RuleGroup>) -> Self {
        let entries = groups.into_iter().flat_map(|group| &group.source_tenants);
        Self(entries.filter_map(|text| TenantSelector::new(text).ok()).collect())
    }

    pub(crate) fn has_patterns(&self) -> bool {
        self.0.iter().any(TenantSelector::is_pattern)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &TenantId> {
        self.0.iter().filter_map(TenantSelector::name)
    }

    /// The largest value of these tenants.
    pub(crate) fn max<'a, T: Copy + Ord + 'a>(
        &self,
        values: impl IntoIterator<Item = (&'a TenantId, &'a T)>,
    ) -> Option<T> {
        if self.0.is_empty() {
            return None;
        }
        let own = values.into_iter().filter(|(tenant, _)| self.0.iter().any(|source| source.matches(tenant)));
        own.map(|(_, value)| *value).max()
    }

    /// Lists the tenants, or only the named ones if the patterns cannot be resolved now.
    pub(crate) async fn list(&self, state: &NodeState) -> BTreeSet<TenantId> {
        let selected = saturn_api::select_tenants(state, &self.0, None).await;
        selected.unwrap_or_else(|_| self.names().cloned().collect())
    }
}
