//! Syncs PrometheusRule objects and the dashboards in ConfigMaps into tenants. The groups of a PrometheusRule get the
//! namespace `NAMESPACE/NAME`.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use anyhow::ensure;
use saturn_formats::kubernetes::Warnings;
use serde_json::{Value, json};

use super::events::{full_name, report};
use crate::api::ApiClient;
use crate::apply::declared::Declared;
use crate::apply::inventory::Object;
use crate::apply::pruning::Prune;
use crate::documents::{Input, InputFile};
use crate::kubernetes::client::KubernetesClient;
use crate::kubernetes::release::{RuleSync, TenantPerNamespace};
use crate::kubernetes::workload::text;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Rules,
    Dashboards,
}

impl Kind {
    /// The name of the task, and of its inventory.
    pub(super) fn task(self) -> &'static str {
        if self == Self::Rules { "rules" } else { "dashboards" }
    }

    fn path(self) -> &'static str {
        if self == Self::Rules {
            "/apis/monitoring.coreos.com/v1/prometheusrules"
        } else {
            "/api/v1/configmaps"
        }
    }

    /// The parts of an object that an Event refers to. The items of a list may lack their kind.
    fn reference(self, object: &Value) -> Value {
        let (version, kind) = if self == Self::Rules {
            ("monitoring.coreos.com/v1", "PrometheusRule")
        } else {
            ("v1", "ConfigMap")
        };
        json!({"apiVersion": version, "kind": kind, "metadata": object["metadata"]})
    }
}

/// The state of the sync of one kind.
pub(super) struct Syncer<'a> {
    kind: Kind,
    settings: &'a RuleSync,
    per_namespace: Option<&'a TenantPerNamespace>,
    /// The hash of the objects that were stored last.
    synced: Option<u64>,
    /// The errors of the last attempt, each with a reference to its object, or with null.
    errors: Vec<(Value, String)>,
    warnings: Warnings,
}

impl<'a> Syncer<'a> {
    pub(super) fn new(
        kind: Kind,
        settings: &'a RuleSync,
        per_namespace: Option<&'a TenantPerNamespace>,
    ) -> Self {
        Self {
            kind,
            settings,
            per_namespace,
            synced: None,
            errors: Vec::new(),
            warnings: Warnings::default(),
        }
    }

    /// An invalid or rejected object keeps what it had, and does not hold up the others.
    pub(super) async fn sync(&mut self, api: &ApiClient, inventory: &str) -> anyhow::Result<()> {
        let kubernetes = KubernetesClient::new()?;
        let selector = &self.settings.selector;
        // An API server that does not serve the kind at the moment says nothing about the objects.
        let Some(versions) = kubernetes.list_metadata(self.kind.path(), selector).await? else {
            return Ok(());
        };

        if self.synced != Some(hash(&versions)) {
            let Some(objects) = kubernetes.list(self.kind.path(), selector).await? else { return Ok(()) };
            self.store(api, inventory, &objects).await?;
        }

        let mut errors: Vec<String> = self.errors.iter().map(|(_, error)| error.clone()).collect();
        errors.extend(report(&kubernetes, &mut self.warnings, &self.errors).await);
        ensure!(errors.is_empty(), "{}", errors.join("; "));
        Ok(())
    }

    async fn store(&mut self, api: &ApiClient, inventory: &str, objects: &[Value]) -> anyhow::Result<()> {
        let (declared, invalid) = self.read(objects);
        let rejections = super::apply(api, &declared, inventory, Prune::BySource { invalid }).await?;
        // A rejection may end without a change of the object, for example with a higher limit.
        self.synced = rejections.is_empty().then(|| hash(objects));

        for rejection in rejections {
            let object =
                objects.iter().find(|object| rejection.contains(&format!(" {}/", full_name(object))));
            self.errors
                .push((object.map(|object| self.kind.reference(object)).unwrap_or_default(), rejection));
        }
        Ok(())
    }

    /// Returns the contents of the valid objects, and what the others may have declared. Records their errors.
    fn read(&mut self, objects: &[Value]) -> (Declared, Vec<Object>) {
        self.errors.clear();
        let mut all = Declared::default();
        let mut invalid = Vec::new();
        for object in objects {
            let tenant = self.settings.tenant_of(&text(&object["metadata"]["namespace"]), self.per_namespace);
            let input = Input { files: self.files(object, &tenant), ..Input::default() };
            let added = Declared::read(&input).and_then(|mut declared| {
                // Anyone who can create a ConfigMap could otherwise change settings and keys.
                ensure!(
                    self.kind == Kind::Rules || declared.has_only_dashboards(),
                    "ConfigMap {}: expected only dashboards",
                    full_name(object)
                );
                declared.set_tenant(&tenant)?;
                all.merge(declared)
            });

            if let Err(error) = added {
                self.errors.push((self.kind.reference(object), format!("{error:#}").replace('\n', " ")));
                invalid.extend(self.possible_contents(object, &tenant));
            }
        }
        (all, invalid)
    }

    fn files(&self, object: &Value, tenant: &str) -> Vec<InputFile> {
        let name = full_name(object);
        let file = |path: String, content: String| InputFile {
            path: path.into(),
            below: None,
            bytes: content.into(),
        };
        if self.kind == Kind::Dashboards {
            let entries = object["data"].as_object().into_iter().flatten();
            let dashboards = entries.filter(|(key, _)| key.to_lowercase().ends_with(".json"));
            return dashboards
                .map(|(key, json)| file(format!("ConfigMap {name}: {key}"), text(json)))
                .collect();
        }

        let mut groups = groups_of(object);
        for group in groups.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
            for (key, value) in &self.settings.group_defaults {
                group.entry(key).or_insert_with(|| value.clone());
            }
        }
        if let Some(own) = self.per_namespace.filter(|_| tenant == self.settings.tenant) {
            for group in groups.as_array_mut().into_iter().flatten().filter(|group| group.is_object()) {
                group["source_tenants"] = json!([tenant, own.pattern()]);
                group["merge_tenants"] = true.into();
            }
        }
        vec![file(format!("PrometheusRule {name}"), json!({"namespace": name, "groups": groups}).to_string())]
    }

    /// The empty name stands for contents whose names are unreadable.
    fn possible_contents(&self, object: &Value, tenant: &str) -> Vec<Object> {
        if self.kind == Kind::Dashboards {
            return vec![Object::Dashboard(tenant.to_owned(), String::new())];
        }

        let groups = object["spec"]["groups"].as_array().into_iter().flatten();
        let names = groups.filter_map(|group| group["name"].as_str()).chain([""]);
        names.map(|group| Object::RuleGroup(tenant.to_owned(), full_name(object), group.to_owned())).collect()
    }
}

fn hash(objects: &[Value]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for object in objects {
        ["uid", "resourceVersion"].map(|key| object["metadata"][key].as_str()).hash(&mut hasher);
    }
    hasher.finish()
}

/// The Prometheus Operator treats empty durations as unset, and charts render them for unset values.
fn groups_of(object: &Value) -> Value {
    let remove_empty = |settings: &mut Value, keys: [&str; 2]| {
        if let Some(settings) = settings.as_object_mut() {
            settings.retain(|key, value| value != "" || !keys.contains(&key.as_str()));
        }
    };

    let mut groups = object["spec"]["groups"].clone();
    for group in groups.as_array_mut().into_iter().flatten() {
        remove_empty(group, ["interval", "query_offset"]);
        for rule in group.get_mut("rules").and_then(Value::as_array_mut).into_iter().flatten() {
            remove_empty(rule, ["for", "keep_firing_for"]);
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The valid and the invalid contents, and the errors.
    fn read(kind: Kind, per_namespace: Option<&TenantPerNamespace>, objects: &[Value]) -> [Vec<String>; 3] {
        let namespace_tenants = [("mail".into(), "b".into())].into();
        let settings = RuleSync {
            selector: String::new(),
            tenant: "a".into(),
            namespace_tenants,
            group_defaults: [].into(),
        };
        let mut syncer = Syncer::new(kind, &settings, per_namespace);
        let (declared, invalid) = syncer.read(objects);
        [
            declared.objects().map(ToString::to_string).collect(),
            invalid.iter().map(ToString::to_string).collect(),
            syncer.errors.into_iter().map(|(_, error)| error).collect(),
        ]
    }

    fn rule(namespace: &str, name: &str, query: &str) -> Value {
        let groups = json!([{"name": "g", "rules": [{"alert": "A", "expr": query}]}]);
        json!({"metadata": {"namespace": namespace, "name": name}, "spec": {"groups": groups}})
    }

    fn per_namespace() -> TenantPerNamespace {
        TenantPerNamespace { prefix: "ns-".into(), trusted_namespaces: vec!["monitoring".into()] }
    }

    #[test]
    fn groups_get_the_defaults_that_they_do_not_set() {
        let defaults = json!({"shadow": true, "name": "other"});
        let settings =
            json!({"selector": "", "tenant": "a", "namespaceTenants": {}, "groupDefaults": defaults});
        let settings: RuleSync = serde_json::from_value(settings).unwrap();

        let files = Syncer::new(Kind::Rules, &settings, None).files(&rule("shop", "r", "up"), "a");
        let group = saturn_ruler::rules::parse_rule_bytes(&files[0].bytes).unwrap().groups.remove(0);
        assert!(group.is_shadow && group.name == "g");
    }

    #[test]
    fn empty_durations_are_unset() {
        let rule = json!({"alert": "A", "expr": "up", "for": "", "keep_firing_for": ""});
        let groups = json!([{"name": "g", "interval": "", "query_offset": "", "rules": [rule]}]);
        let object = json!({"metadata": {"namespace": "shop", "name": "r"}, "spec": {"groups": groups}});

        let [valid, _, errors] = read(Kind::Rules, None, &[object]);
        assert_eq!((valid.len(), errors), (1, Vec::new()));
    }

    #[test]
    fn an_invalid_object_is_named_and_the_others_are_kept() {
        let [valid, invalid, errors] =
            read(Kind::Rules, None, &[rule("mail", "bad", "("), rule("mail", "good", "up")]);
        assert_eq!(valid, ["rule group mail/good/g of tenant b"]);
        assert_eq!(invalid[0], "rule group mail/bad/g of tenant b");
        assert!(errors[0].contains("PrometheusRule mail/bad:1:"), "{errors:?}");
    }

    #[test]
    fn rules_go_to_the_tenant_of_their_namespace_unless_it_is_trusted() {
        let objects = ["monitoring", "mail", "shop"].map(|namespace| rule(namespace, "r", "up"));
        let [valid, ..] = read(Kind::Rules, Some(&per_namespace()), &objects);
        let tenants: Vec<_> = valid.iter().filter_map(|group| group.rsplit(' ').next()).collect();
        assert_eq!(tenants, ["a", "b", "ns-shop"]);
    }

    #[test]
    fn a_config_map_declares_only_dashboards() {
        let config_map = |name: &str, json: Value| json!({"metadata": {"namespace": "shop", "name": name}, "data": {"a.json": json.to_string(), "README": "a"}});
        let objects = [
            config_map("good", json!({"uid": "orders", "title": "Orders", "panels": []})),
            config_map("bad", json!({"tenants": {"other": {"settings": {"retention": "1d"}}}})),
        ];

        let [valid, _, errors] = read(Kind::Dashboards, Some(&per_namespace()), &objects);
        assert!(valid.len() == 1 && valid[0].ends_with("orders of tenant ns-shop"), "{valid:?}");
        assert_eq!(errors, ["ConfigMap shop/bad: expected only dashboards"]);
    }
}
