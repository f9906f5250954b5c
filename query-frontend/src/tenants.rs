//! Tenant federation, as in Mimir: in a query over several tenants, the label `__tenant_id__` names the
//! tenant of each series, and matchers can select by it.

use saturn_model::{Labels, Matcher, TenantId};

pub(crate) use saturn_api::TENANT_LABEL;

/// The name of [`TENANT_LABEL`] in results if a tenant's own series already have it.
pub(crate) const OWN_TENANT_LABEL: &str = "original___tenant_id__";

/// Returns the tenants that the matchers on [`TENANT_LABEL`] select, and the remaining matchers. Unless
/// the request is federated, the label has no special meaning.
pub(crate) fn select_tenants<'a>(
    tenants: &'a [TenantId],
    is_federated: bool,
    matchers: &[Matcher],
) -> (Vec<&'a TenantId>, Vec<Matcher>) {
    if !is_federated {
        return (tenants.iter().collect(), matchers.to_vec());
    }
    let (about_tenants, others): (Vec<&Matcher>, Vec<&Matcher>) =
        matchers.iter().partition(|matcher| matcher.name() == TENANT_LABEL);
    let is_chosen = |tenant: &&TenantId| about_tenants.iter().all(|matcher| matcher.matches(tenant.as_str()));
    let own = |matcher: &Matcher| match matcher.name() {
        OWN_TENANT_LABEL => matcher.renamed(TENANT_LABEL),
        _ => matcher.clone(),
    };
    (tenants.iter().filter(is_chosen).collect(), others.into_iter().map(own).collect())
}

/// Adds the tenant label to the labels of a series.
pub(crate) fn with_tenant_label(labels: &Labels, tenant: &TenantId) -> Labels {
    let mut marked = labels.to_builder();
    if let Some(own) = labels.get(TENANT_LABEL) {
        marked.set(OWN_TENANT_LABEL, own);
    }
    marked.set(TENANT_LABEL, tenant.as_str()).build()
}

#[cfg(test)]
mod tests {
    use saturn_model::MatchOp;

    use super::*;

    #[test]
    fn matchers_select_tenants_unless_there_is_only_one() {
        let tenants = ["a", "b"].map(|name| TenantId::new(name).expect("valid"));
        let matcher = |name, op, value| Matcher::new(name, op, value).expect("valid");
        let up = matcher("__name__", MatchOp::Equal, "up");
        let not_a = matcher(TENANT_LABEL, MatchOp::NotEqual, "a");
        let both = [up.clone(), not_a];
        assert_eq!(select_tenants(&tenants, true, &both), (vec![&tenants[1]], vec![up.clone()]));
        assert_eq!(select_tenants(&tenants[..1], false, &both), (vec![&tenants[0]], both.to_vec()));
        let own = matcher(OWN_TENANT_LABEL, MatchOp::Equal, "x");
        let asked = matcher(TENANT_LABEL, MatchOp::Equal, "x");
        assert_eq!(select_tenants(&tenants, true, &[own]).1, [asked]);
    }

    #[test]
    fn a_label_of_the_same_name_is_kept() {
        let labels = Labels::from_pairs([(TENANT_LABEL, "x"), ("job", "j")]).expect("valid");
        let marked = with_tenant_label(&labels, &TenantId::new("a").expect("valid"));
        assert_eq!((marked.get(TENANT_LABEL), marked.get(OWN_TENANT_LABEL)), (Some("a"), Some("x")));
    }
}
