//! Syncs PrometheusRule objects into tenants. The groups of an object get the namespace `NAMESPACE/NAME`.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use anyhow::ensure;
use serde_json::{Value, json};

use crate::api::ApiClient;
use crate::apply::declared::Declared;
use crate::apply::inventory::Object;
use crate::apply::pruning::Prune;
use crate::documents::{Input, InputFile};
use crate::kubernetes::client::KubernetesClient;
use crate::kubernetes::release::RuleSync;

const PATH: &str = "/apis/monitoring.coreos.com/v1/prometheusrules";

/// The hash of the objects that were synced last, and the errors of the invalid ones.
pub(super) type Synced = Option<(u64, Vec<String>)>;

/// An invalid or rejected object keeps the groups that it had, and does not hold up the others.
pub(super) async fn sync(
    api: &ApiClient,
    (settings, inventory): (&RuleSync, &str),
    synced: &mut Synced,
) -> anyhow::Result<()> {
    // An API server that does not serve the kind at the moment says nothing about the objects.
    let Some(objects) = KubernetesClient::new()?.list(PATH, &settings.selector).await? else { return Ok(()) };

    let mut hasher = DefaultHasher::new();
    objects.iter().for_each(|object| {
        ["uid", "resourceVersion"].map(|key| object["metadata"][key].as_str()).hash(&mut hasher)
    });
    if synced.as_ref().is_none_or(|(hash, _)| *hash != hasher.finish()) {
        let (declared, invalid, errors) = read(settings, &objects);
        super::apply(api, &declared, inventory, Prune::BySource { invalid }).await?;
        *synced = Some((hasher.finish(), errors));
    }
    let errors = synced.as_ref().map(|(_, errors)| errors.join("; ")).unwrap_or_default();
    ensure!(errors.is_empty(), "{errors}");
    Ok(())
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

/// Returns the groups of the valid objects, and the groups and errors of the others.
fn read(settings: &RuleSync, objects: &[Value]) -> (Declared, Vec<Object>, Vec<String>) {
    let (mut all, mut invalid, mut errors) = (Declared::default(), Vec::new(), Vec::new());
    for object in objects {
        let [namespace, name] =
            ["namespace", "name"].map(|key| object["metadata"][key].as_str().unwrap_or_default());
        let (tenant, name) = (
            settings.namespace_tenants.get(namespace).unwrap_or(&settings.tenant),
            format!("{namespace}/{name}"),
        );
        let bytes = json!({"namespace": name, "groups": groups_of(object)}).to_string().into();
        let file = InputFile { path: format!("PrometheusRule {name}").into(), below: None, bytes };
        let input = Input { files: vec![file], ..Input::default() };
        let added = Declared::read(&input).and_then(|mut declared| {
            declared.set_tenant(tenant)?;
            all.merge(declared)
        });
        if let Err(error) = added {
            errors.push(format!("{error:#}").replace('\n', " "));
            let groups = object["spec"]["groups"].as_array().into_iter().flatten();
            // The empty name stands for groups whose names are unreadable.
            for group in groups.filter_map(|group| group["name"].as_str()).chain([""]) {
                invalid.push(Object::RuleGroup(tenant.clone(), name.clone(), group.to_owned()));
            }
        }
    }
    (all, invalid, errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_durations_are_unset() {
        let rule = json!({"alert": "A", "expr": "up", "for": "", "keep_firing_for": ""});
        let groups = json!([{"name": "g", "interval": "", "query_offset": "", "rules": [rule]}]);
        let object = json!({"metadata": {"namespace": "shop", "name": "r"}, "spec": {"groups": groups}});
        let settings = RuleSync { selector: String::new(), tenant: "a".into(), namespace_tenants: [].into() };

        let (declared, _, errors) = read(&settings, &[object]);
        assert_eq!((declared.objects().count(), errors), (1, Vec::new()));
    }

    #[test]
    fn an_invalid_object_is_named_and_the_others_are_kept() {
        let object = |name: &str, query: &str| {
            let groups = json!([{"name": "g", "rules": [{"alert": "A", "expr": query}]}]);
            json!({"metadata": {"namespace": "shop", "name": name}, "spec": {"groups": groups}})
        };
        let settings = RuleSync {
            selector: String::new(),
            tenant: "a".into(),
            namespace_tenants: [("shop".into(), "b".into())].into(),
        };
        let (declared, invalid, errors) = read(&settings, &[object("bad", "("), object("good", "up")]);
        assert_eq!(
            declared.objects().map(ToString::to_string).collect::<Vec<_>>(),
            ["rule group shop/good/g of tenant b"]
        );
        assert!(
            invalid[0].to_string() == "rule group shop/bad/g of tenant b"
                && errors[0].contains("PrometheusRule shop/bad:1:"),
            "{errors:?}"
        );
    }
}
