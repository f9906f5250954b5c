//! Compares the declared API keys with those of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use saturn_proto::report::KeyReport;
use saturn_ring::ApiKey;
use serde_json::Value;

use super::{Plan, Request};
use crate::access::key::KEYS;
use crate::api::ApiClient;
use crate::apply::declared::Declared;
use crate::apply::inventory::Object;
use crate::apply::settings::KeyForm;
use crate::time;

/// Reads the files of the keys. Returns their parameters by ID.
pub(super) fn read_keys(declared: &Declared) -> anyhow::Result<BTreeMap<String, KeyForm>> {
    let mut keys = BTreeMap::new();
    for (name, key) in &declared.keys {
        if let Some((id, form)) = key.read(name).with_context(|| format!("keys.{name}"))? {
            ensure!(keys.insert(id.clone(), form).is_none(), "keys.{name}: another key has the same ID {id}");
        }
    }
    Ok(keys)
}

impl Plan {
    pub(super) async fn compare_keys(
        &mut self,
        api: &ApiClient,
        keys: BTreeMap<String, KeyForm>,
        stored: &[KeyReport],
    ) -> anyhow::Result<()> {
        for (id, form) in keys {
            let (path, object) = (format!("{KEYS}/{id}/put"), format!("key {id} ({})", form[0].1));
            let preview = [&form[..], &[("dry_run", "true".to_owned())]].concat();
            let preview: Value = api.admin_post(&path, &preview).await.with_context(|| object.clone())?;
            if preview["isChanged"] == false {
                self.unchanged += 1;
                continue;
            }
            let old = stored.iter().find(|key| key.id == id).map(|key| describe_key(key, &form));
            self.push(
                object,
                Some(Object::Key(id)),
                [old, Some(describe_form(&form))],
                Request::Admin(path, form),
            );
        }
        Ok(())
    }

    /// Revokes keys. One whose name has passed to another key stays valid for the overlap, and a later run deletes it.
    pub(super) fn prune_keys(&mut self, declared: &Declared, stored: &[KeyReport], pruned: &[Object]) {
        for key in stored.iter().filter(|key| pruned.contains(&Object::Key(key.id.clone()))) {
            let name = key.name.strip_suffix(ApiKey::REPLACED).unwrap_or(&key.name);
            let expires = key.expires.as_ref().and_then(|text| text.parse::<Timestamp>().ok());
            let is_valid = expires.is_none_or(|time| time > Timestamp::now());
            let overlap = declared.keys.get(name).map(|successor| &successor.overlap);
            let overlap = overlap.filter(|text| is_valid && time::duration(text).is_ok());

            let (object, mut description) =
                (Object::Key(key.id.clone()), format!("key {} ({})", key.id, key.name));
            if let Some(overlap) = overlap {
                self.removed.retain(|removed| *removed != object);
                description += &format!(" after {overlap}");
                if name != key.name {
                    continue;
                }
            }
            let form = Vec::from_iter(overlap.map(|overlap| ("overlap", overlap.clone())));
            let request = Request::Admin(format!("{KEYS}/{}/revoke", key.id), form);
            self.push(description, Some(object), [Some(describe_key(key, &KeyForm::new())), None], request);
        }
    }
}

/// Its expiry time and settings are left out unless `declared` changes them.
fn describe_key(key: &KeyReport, declared: &KeyForm) -> String {
    let mut form = vec![("name", key.name.clone())];
    form.extend(key.tenants.is_none().then(|| ("all_tenants", "true".to_owned())));
    for (name, values) in [
        ("scope", &key.scopes),
        ("tenant", &key.tenants.clone().unwrap_or_default()),
        ("selector", &key.selectors),
        ("tenant_label", &Vec::from_iter(key.tenant_label.clone())),
        ("tenant_prefix", &Vec::from_iter(key.tenant_prefix.clone())),
    ] {
        form.extend(values.iter().map(|value| (name, value.clone())));
    }

    let has = |parameter: &str| declared.iter().any(|(name, _)| *name == parameter);
    if has("expires_at") {
        form.push(("expires_at", key.expires.clone().unwrap_or_else(|| "never".to_owned())));
    }
    if has("set") || has("unset") {
        form.extend(key.settings.iter().map(|(name, value)| ("set", format!("{name}={value}"))));
    }
    describe_form(&form)
}

fn describe_form(form: &KeyForm) -> String {
    let shown = form.iter().filter(|(name, _)| !["digest", "overlap", "unset"].contains(name));
    BTreeSet::from_iter(shown.map(|(name, value)| format!("{name}: {value}\n"))).into_iter().collect()
}
