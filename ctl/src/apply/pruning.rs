//! Decides which of the objects that are no longer declared may be deleted.

use std::collections::BTreeSet;

use saturn_proto::report::KeyReport;

use super::inventory::Object;

/// The tenants that a set of files is about. Other files with the same name may manage the rest.
#[derive(Clone, Default)]
pub(crate) struct Mentions {
    /// The tenants with a folder or a document, such as a rule file.
    pub(super) documents: BTreeSet<String>,
    /// The tenants in cluster settings files, and `None` if these have defaults or a key for all tenants. Without any such
    /// file, there is no set.
    pub(super) settings: Option<BTreeSet<Option<String>>>,
}

impl Mentions {
    /// Whether the files are responsible for the settings and keys of a tenant, or for those of all tenants.
    fn has_settings_of(&self, tenant: Option<&str>) -> bool {
        self.settings.as_ref().is_some_and(|mentioned| {
            mentioned.contains(&tenant.map(str::to_owned))
                || tenant.is_some_and(|name| self.documents.contains(name))
        })
    }

    fn includes(&self, old: &Object, keys: &[KeyReport]) -> bool {
        match old {
            Object::Setting(..)
            | Object::Ingest(_)
            | Object::BlockedQuery(..)
            | Object::RuleSource(..)
            | Object::AgentConfig(..) => self.has_settings_of(old.tenant()),
            // A key that no longer exists only leaves the inventory.
            Object::Key(id) => keys.iter().find(|key| key.id == *id).is_none_or(|key| match &key.tenants {
                Some(tenants) => tenants.iter().all(|tenant| self.has_settings_of(Some(tenant))),
                None => self.has_settings_of(None),
            }),
            _ => old.tenant().is_some_and(|tenant| self.documents.contains(tenant)),
        }
    }
}

/// Which of the objects that are no longer declared are deleted.
#[derive(Clone, Default)]
pub(crate) enum Prune {
    #[default]
    Nothing,
    All,
    /// The objects of the tenants that the files mention.
    Mentioned(Mentions),
    /// Dashboards or rule groups of independent sources, each with its own rule namespace. A mistake in one does not hold up the others.
    BySource {
        /// The groups of the sources that could not be read.
        invalid: Vec<Object>,
    },
}

impl Prune {
    /// `keys` are those of the cluster.
    pub(super) fn includes(&self, old: &Object, keys: &[KeyReport]) -> bool {
        match self {
            Self::Nothing => false,
            Self::All => true,
            Self::Mentioned(mentions) => mentions.includes(old, keys),
            Self::BySource { invalid } => !invalid.iter().any(|new| self.may_replace(new, old)),
        }
    }

    /// Whether `old` must stay if `new` cannot be stored.
    pub(super) fn may_replace(&self, new: &Object, old: &Object) -> bool {
        match (self, new, old) {
            (
                Self::BySource { .. },
                Object::RuleGroup(new_tenant, new_source, new_name),
                Object::RuleGroup(tenant, source, name),
            ) => {
                // A renamed source keeps the names of its groups.
                new_source == source || (new_tenant == tenant && new_name == name)
            }
            (Self::BySource { .. }, Object::Dashboard(new_tenant, _), Object::Dashboard(tenant, _)) => {
                new_tenant == tenant
            }
            // Rules can move to another tenant, or become an SLO. But a revocation waits only for another key.
            _ => matches!(new, Object::Key(_)) == matches!(old, Object::Key(_)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(tenant: &str, source: &str, name: &str) -> Object {
        Object::RuleGroup(tenant.into(), source.into(), name.into())
    }

    #[test]
    fn a_failed_source_keeps_only_the_groups_that_it_may_replace() {
        let new = group("a", "shop/web", "errors");
        let prune = Prune::BySource { invalid: vec![new.clone()] };
        for (old, is_kept) in [
            (group("a", "shop/web", "former"), true),
            (group("former", "shop/web", "errors"), true),
            (group("a", "shop/former", "errors"), true),
            (group("a", "shop/till", "latency"), false),
            (group("b", "mail/web", "errors"), false),
        ] {
            assert_eq!(prune.may_replace(&new, &old), is_kept, "{old}");
            assert_eq!(prune.includes(&old, &[]), !is_kept, "{old}");
            assert!(Prune::All.may_replace(&new, &old));
        }
    }

    #[test]
    fn only_a_rejected_key_delays_a_revocation() {
        let old = Object::Key("1".into());
        assert!(Prune::All.may_replace(&Object::Key("2".into()), &old));
        assert!(!Prune::All.may_replace(&group("a", "b", "c"), &old));
    }
}
