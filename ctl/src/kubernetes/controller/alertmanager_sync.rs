//! Syncs AlertmanagerConfig objects into the Alertmanager configurations of their namespaces' tenants.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use reqwest::header::{ETAG, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use reqwest::{Method, StatusCode};
use saturn_formats::kubernetes::Warnings;
use saturn_formats::yaml;
use saturn_model::TimestampMs;
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use serde_json::{Value, json};

use super::alertmanager_spec::{Reference, references, translate};
use super::events::{full_name, report};
use crate::alerting::alerts::files::ConfigBundle;
use crate::alerting::alerts::fragments::{Composed, Fragment};
use crate::alerting::alerts::live::CONFIGURATION;
use crate::api::ApiClient;
use crate::apply::inventory::Inventory;
use crate::kubernetes::client::KubernetesClient;
use crate::kubernetes::release::{RuleSync, TenantPerNamespace};
use crate::kubernetes::workload::text;
use crate::terminal::output::print_stderr;
use crate::time;

const OBJECTS: &str = "/apis/monitoring.coreos.com/v1alpha1/alertmanagerconfigs";
/// The base for a tenant without a configuration of its own.
const NO_BASE: &str = "{route: {receiver: none}, receivers: [{name: none}]}";
const DISABLED: &str =
    "Saturn uses AlertmanagerConfig objects only with monitoring.alertmanagerConfigs.enabled";

/// The state of the sync.
pub(super) struct AlertmanagerSyncer<'a> {
    pub(super) settings: &'a RuleSync,
    pub(super) per_namespace: Option<&'a TenantPerNamespace>,
    /// If false, the objects only get an Event, and leave the configurations.
    pub(super) is_enabled: bool,
    pub(super) warnings: Warnings,
}

/// The configuration of a tenant.
struct Stored {
    bundle: ConfigBundle,
    /// `None` if there is none.
    tag: Option<HeaderValue>,
}

impl AlertmanagerSyncer<'_> {
    /// An invalid object keeps what it had, and does not hold up the others.
    pub(super) async fn sync(&mut self, api: &ApiClient, inventory: &str) -> anyhow::Result<()> {
        let kubernetes = KubernetesClient::new()?;
        let Some(mut objects) = kubernetes.list(OBJECTS, &self.settings.selector).await? else {
            return Ok(());
        };
        if !self.is_enabled {
            let notes =
                Vec::from_iter(objects.drain(..).map(|object| (reference(&object), DISABLED.to_owned())));
            let failures = report(&kubernetes, &mut self.warnings, &notes).await;
            ensure!(failures.is_empty(), "{}", failures.join("; "));
        }

        // The inventory has the tenants whose configurations may have fragments.
        let inventory = Inventory(api, inventory);
        let known = inventory.entries().await?;
        let mut tenants = BTreeMap::from_iter(known.iter().map(|tenant| (tenant.clone(), Vec::new())));
        for object in &objects {
            let tenant = self.settings.tenant_of(&text(&object["metadata"]["namespace"]), self.per_namespace);
            tenants.entry(tenant).or_default().push(object);
        }
        inventory.add(BTreeSet::from_iter(tenants.keys().cloned()).difference(&known).cloned()).await?;

        let mut errors = Vec::new();
        for (tenant, objects) in tenants {
            match sync_tenant(api, &kubernetes, &tenant, &objects).await {
                Ok(_) if objects.is_empty() => inventory.remove([tenant]).await?,
                Ok(invalid) => errors.extend(invalid),
                Err(error) => {
                    // Together, the objects may exceed a limit of the tenant.
                    let affected = objects.iter().map(|object| reference(object)).chain([Value::Null]);
                    errors.extend(affected.map(|object| (object, format!("tenant {tenant}: {error:#}"))));
                }
            }
        }

        let failures = report(&kubernetes, &mut self.warnings, &errors).await;
        let mut errors = Vec::from_iter(errors.into_iter().map(|(_, error)| error).chain(failures));
        errors.dedup();
        ensure!(errors.is_empty(), "{}", errors.join("; "));
        Ok(())
    }
}

fn reference(object: &Value) -> Value {
    json!({"apiVersion": "monitoring.coreos.com/v1alpha1", "kind": "AlertmanagerConfig", "metadata": object["metadata"]})
}

/// Returns the errors of the invalid objects.
async fn sync_tenant(
    api: &ApiClient,
    kubernetes: &KubernetesClient,
    tenant: &str,
    objects: &[&Value],
) -> anyhow::Result<Vec<(Value, String)>> {
    let stored = Stored::read(api, tenant).await?;
    let old = Composed::split(&stored.bundle.alertmanager_config)?;
    let mut new = Composed { base: old.base.clone(), fragments: BTreeMap::new() };
    let mut errors = Vec::new();
    for object in objects {
        let name = full_name(object);
        let checked = read_fragment(kubernetes, object).await.and_then(|fragment| {
            let alone =
                Composed { base: old.base.clone(), fragments: [(name.clone(), fragment.clone())].into() };
            TenantAlertmanagerConfig::parse(&stored.with(&alone)?, TimestampMs(time::now_ms()))?;
            Ok(fragment)
        });
        let fragment = checked.map_err(|error| {
            errors.push((
                reference(object),
                format!("AlertmanagerConfig {name}: {error:#}").replace('\n', " "),
            ));
        });
        new.fragments
            .extend(fragment.ok().or(old.fragments.get(&name).cloned()).map(|fragment| (name, fragment)));
    }

    if new.join() != old.join() {
        stored.replace(api, tenant, &new).await?;
        print_stderr(&format!("update the AlertmanagerConfig objects of tenant {tenant}\n"));
    }
    Ok(errors)
}

async fn read_fragment(kubernetes: &KubernetesClient, object: &Value) -> anyhow::Result<Fragment> {
    let [namespace, name] = ["namespace", "name"].map(|key| text(&object["metadata"][key]));
    let mut spec = object["spec"].clone();
    let mut found = Vec::new();
    references(&mut spec, &mut found);
    for (reference, place) in found {
        *place = read_entry(kubernetes, &namespace, &reference).await?.trim().into();
    }
    translate(&namespace, &name, &spec)
}

async fn read_entry(
    kubernetes: &KubernetesClient,
    namespace: &str,
    reference: &Reference,
) -> anyhow::Result<String> {
    let Reference { resource, name, key } = reference;
    // The name must not lead out of the namespace.
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|next| next.is_ascii_alphanumeric() || "-.".contains(next));
    ensure!(is_valid, "{name:?} is no valid name for {resource}");

    let object = kubernetes.get(&format!("/api/v1/namespaces/{namespace}/{resource}/{name}")).await?;
    let object = object.with_context(|| format!("{resource}/{name} does not exist"))?;
    let entry =
        object["data"][key].as_str().with_context(|| format!("{resource}/{name} has no key {key}"))?;
    Ok(if *resource == "secrets" {
        String::from_utf8(BASE64_STANDARD.decode(entry)?)?
    } else {
        entry.to_owned()
    })
}

impl Stored {
    async fn read(api: &ApiClient, tenant: &str) -> anyhow::Result<Self> {
        let request = api.request(Method::GET, CONFIGURATION, Some(tenant));
        let response = request.send().await.map_err(|error| api.unreachable(error))?;
        if response.status() == StatusCode::NOT_FOUND {
            let bundle =
                ConfigBundle { alertmanager_config: NO_BASE.to_owned(), template_files: BTreeMap::new() };
            return Ok(Self { bundle, tag: None });
        }
        let response = response.error_for_status()?;
        let tag = response.headers().get(ETAG).context("the configuration has no entity tag")?.clone();
        Ok(Self { bundle: yaml::from_str(&response.text().await?)?, tag: Some(tag) })
    }

    /// The upload of another configuration with the same templates.
    fn with(&self, config: &Composed) -> anyhow::Result<String> {
        Ok(serde_saphyr::to_string(&ConfigBundle {
            alertmanager_config: config.join(),
            ..self.bundle.clone()
        })?)
    }

    /// Fails if the configuration has changed since it was read.
    async fn replace(&self, api: &ApiClient, tenant: &str, new: &Composed) -> anyhow::Result<()> {
        let request = if new.join() == Composed::split(NO_BASE)?.join() {
            api.request(Method::DELETE, CONFIGURATION, Some(tenant))
        } else {
            api.request(Method::POST, CONFIGURATION, Some(tenant)).body(self.with(new)?)
        };
        let request = match &self.tag {
            Some(tag) => request.header(IF_MATCH, tag),
            None => request.header(IF_NONE_MATCH, "*"),
        };

        let response = request.send().await.map_err(|error| api.unreachable(error))?;
        if !response.status().is_success() {
            bail!("cannot store the Alertmanager configuration: {}", response.text().await?.trim());
        }
        Ok(())
    }
}
