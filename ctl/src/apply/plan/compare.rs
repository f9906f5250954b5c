//! Compares the replication factor, settings and documents with the cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use reqwest::Method;
use saturn_formats::yaml;
use saturn_proto::report::{PlanReport, RingReport, TenantReport};
use serde_json::Value;

use super::{Plan, Request, is};
use crate::alerting::alerts::{files::ConfigBundle, fragments::Composed, live::CONFIGURATION, secret_files};
use crate::alerting::rules;
use crate::api::{ApiClient, ApiError};
use crate::apply::declared::Declared;
use crate::apply::inventory::{Object, owner};
use crate::cluster::ring;
use crate::{dashboard, documents, links, slo, tenant};

/// The diff hides the values of Alertmanager keys that contain one of these words.
const SECRET_WORDS: [&str; 10] = [
    "username",
    "chat_id",
    "password",
    "secret",
    "key",
    "token",
    "url",
    "credentials",
    "headers",
    "webhook_id",
];

impl Plan {
    pub(super) async fn compare_replication(
        &mut self,
        api: &ApiClient,
        wanted: u8,
        may_lower: bool,
    ) -> anyhow::Result<()> {
        let current = api.report::<RingReport>(ring::STATUS).await?.replication_factor;
        if wanted == current {
            self.unchanged += 1;
        } else if wanted < current && !may_lower {
            self.kept_replication = Some(format!(
                "the replication factor stays {current}. To lower it, run `saturnctl ring replication {wanted}`"
            ));
        } else {
            let factor = ("factor", wanted.to_string());
            let parameters = [("action", "replication".to_owned()), factor.clone()];
            api.report_with::<PlanReport>("/api/v1/status/ring/plan", None, &parameters).await?;
            let request = Request::Admin("/api/v1/admin/ring/replication".into(), vec![factor]);
            self.push(
                "replication factor",
                None,
                [current, wanted].map(|factor| Some(format!("{factor}\n"))),
                request,
            );
        }
        Ok(())
    }

    /// The settings of a tenant change together, because they constrain each other.
    pub(super) async fn compare_settings(
        &mut self,
        api: &ApiClient,
        declared: &Declared,
        pruned: &[Object],
    ) -> anyhow::Result<()> {
        let mut forms: BTreeMap<Option<&str>, Vec<(&str, String)>> = BTreeMap::new();
        for (object, text) in changes(declared, pruned) {
            if let Object::Setting(tenant, name) = object {
                let parameter =
                    text.map_or_else(|| ("unset", name.clone()), |text| ("set", format!("{name}={text}")));
                forms.entry(tenant.as_deref()).or_default().push(parameter);
            }
        }

        // A tenant gets its own values before the defaults change, and returns to the defaults afterwards. So no
        // retention is shorter in between.
        let mut forms = Vec::from_iter(forms);
        forms.sort_by_key(|(tenant, form)| match tenant {
            None => 1,
            Some(_) if form.iter().any(|(action, _)| *action == "unset") => 2,
            Some(_) => 0,
        });
        let mut earlier: Vec<(Option<&str>, String)> = Vec::new();
        for (tenant, form) in forms {
            let object = format!("settings of {}", owner(tenant));
            let old = own_settings(&tenant::settings_of(api, tenant).await?);
            let assumed = earlier.iter().filter(|(other, _)| other.is_none() || tenant.is_none());
            let preview = form.iter().cloned().chain(assumed.map(|(_, change)| ("assume", change.clone())));
            let proposed = tenant::preview(api, tenant, &Vec::from_iter(preview))
                .await
                .with_context(|| object.clone())?;
            let new = own_settings(&proposed);
            if old == new {
                self.unchanged += 1;
                continue;
            }

            let prefix = tenant.unwrap_or_default();
            earlier.extend(form.iter().map(|(action, text)| (tenant, format!("{prefix}:{action}:{text}"))));
            let is_listed = !proposed.expiring.is_empty();
            self.expiring.extend(proposed.expiring.iter().map(|line| format!("{object}: {line}")));
            let request = Request::Settings { path: tenant::settings_path(tenant)?, form, is_listed };
            self.push(object, None, [Some(old), Some(new)], request);
        }
        self.compare_ingest(api, declared, pruned).await
    }

    async fn compare_ingest(
        &mut self,
        api: &ApiClient,
        declared: &Declared,
        pruned: &[Object],
    ) -> anyhow::Result<()> {
        // A tenant without its own settings shows the defaults, so it looks unchanged when those change.
        let is_ingest = |(object, _): &(&Object, _)| matches!(object, Object::Ingest(_));
        let (all, mut do_defaults_change): (BTreeMap<_, _>, _) =
            (changes(declared, pruned).filter(is_ingest).collect(), false);
        for (object, text) in all {
            let Object::Ingest(tenant) = object else { continue };
            let path = tenant::ingest_path(tenant.as_deref())?;
            let current: String = api.admin_report(&path, &[]).await?;
            if text == Some(&current) && !do_defaults_change {
                self.unchanged += 1;
                continue;
            }
            do_defaults_change |= tenant.is_none();
            let parameter = text.map_or(("reset", "true".to_owned()), |text| ("text", text.clone()));
            self.push(
                object,
                Some(object.clone()),
                [Some(current), text.cloned()],
                Request::Settings { path, form: vec![parameter], is_listed: false },
            );
        }
        Ok(())
    }

    /// Compares Alertmanager configurations, rule groups, SLOs and dashboards.
    pub(super) async fn compare_documents(
        &mut self,
        api: &ApiClient,
        declared: &Declared,
        pruned: &[Object],
    ) -> anyhow::Result<()> {
        let (mut groups, mut listed) = (BTreeMap::new(), BTreeSet::new());
        for (object, new) in changes(declared, pruned) {
            let mut new = new.cloned();
            let get = async |path: &str, tenant: &str| match api
                .request_plain((Method::GET, path), Some(tenant), String::new())
                .await
            {
                Err(error) if is(&error, ApiError::is_not_found) => Ok(None),
                outcome => outcome.map(Some).with_context(|| format!("cannot read the {object}")),
            };
            let (tenant, [to_store, to_delete], old) = match object {
                Object::Alertmanager(tenant) => {
                    let old = get(CONFIGURATION, tenant).await?;
                    let old = old.map(|stored| align_configurations(&stored, &mut new)).transpose()?;
                    (tenant, [CONFIGURATION; 2].map(str::to_owned), old)
                }
                Object::RuleGroup(tenant, namespace, name) => {
                    if listed.insert(tenant) {
                        let listing = get(rules::files::ALL_RULES, tenant).await?.unwrap_or_default();
                        for (namespace, group) in rules::files::parse_listing(&listing)? {
                            groups.insert(
                                Object::RuleGroup(tenant.clone(), namespace, group.name.clone()),
                                group.to_yaml(),
                            );
                        }
                    }
                    let paths =
                        [rules::live::path(namespace, None)?, rules::live::path(namespace, Some(name))?];
                    (tenant, paths, groups.remove(object))
                }
                Object::Links(tenant) => {
                    (tenant, [links::PATH; 2].map(str::to_owned), get(links::PATH, tenant).await?)
                }
                Object::Slo(tenant, id) => {
                    let path = format!("{}/{id}", slo::PATH);
                    let old = get(&path, tenant).await?;
                    (tenant, [slo::PATH.to_owned(), path], old)
                }
                Object::Dashboard(tenant, uid) => {
                    let path = dashboard::path_of(uid);
                    let response: Option<Value> =
                        get(&path, tenant).await?.as_deref().map(serde_json::from_str).transpose()?;
                    // A built-in dashboard has version 0, and cannot be deleted.
                    let stored = response.filter(|response| response["data"]["version"] != 0);
                    (
                        tenant,
                        [dashboard::PATH.to_owned(), path],
                        stored.map(|response| response["data"]["dashboard"].to_string()),
                    )
                }
                _ => continue,
            };
            if old == new {
                self.unchanged += usize::from(new.is_some());
                continue;
            }
            let (method, path) =
                if new.is_some() { (Method::POST, to_store) } else { (Method::DELETE, to_delete) };
            let request = Request::Tenant {
                method,
                path,
                tenant: tenant.clone(),
                body: new.clone().unwrap_or_default(),
            };
            let texts = [old, new].map(|text| text.map(|text| shown(object, &text)));
            self.push(object, Some(object.clone()), texts, request);
        }
        Ok(())
    }
}

/// Returns a stored Alertmanager configuration in the format of the declared one. That keeps the stored fragments, and
/// becomes the stored text if it differs only in the values of missing files.
fn align_configurations(stored: &str, declared: &mut Option<String>) -> anyhow::Result<String> {
    let mut old: ConfigBundle = yaml::from_str(stored)?;
    old.alertmanager_config = old.alertmanager_config.trim_start_matches('\n').to_owned();
    if let Some(text) = declared {
        let mut new: ConfigBundle = yaml::from_str(text)?;
        let fragments = Composed::split(&old.alertmanager_config)?.fragments;
        if !fragments.is_empty() {
            new.alertmanager_config =
                Composed { fragments, ..Composed::split(&new.alertmanager_config)? }.join();
        }
        if secret_files::matches(&old.alertmanager_config, &new.alertmanager_config) {
            new.alertmanager_config.clone_from(&old.alertmanager_config);
        }
        *text = serde_saphyr::to_string(&new)?;
    }
    Ok(serde_saphyr::to_string(&old)?)
}

/// The declared objects with their texts, and then the pruned ones without.
pub(super) fn changes<'a>(
    declared: &'a Declared,
    pruned: &'a [Object],
) -> impl Iterator<Item = (&'a Object, Option<&'a String>)> {
    let wanted = declared.objects.iter().map(|(object, declaration)| (object, Some(&declaration.text)));
    wanted.chain(pruned.iter().map(|object| (object, None)))
}

/// The settings that a tenant, or the defaults, do not inherit.
fn own_settings(report: &TenantReport) -> String {
    let origin = if report.tenant.is_some() { "tenant" } else { "all tenants" };
    let own = report.settings.iter().filter(|setting| setting.origin == origin);
    own.map(|setting| format!("{}: {}\n", setting.name, setting.value)).collect()
}

/// A document as the diff shows it.
fn shown(object: &Object, text: &str) -> String {
    match object {
        Object::Dashboard(..) => {
            serde_json::from_str::<Value>(text).map(|json| format!("{json:#}\n")).unwrap_or_default()
        }
        Object::Alertmanager(_) => without_secrets(text).unwrap_or_default(),
        _ => text.to_owned(),
    }
}

pub(super) fn is_secret(key: &str) -> bool {
    SECRET_WORDS.iter().any(|word| key.contains(word))
}

fn without_secrets(bundle: &str) -> Option<String> {
    let ConfigBundle { alertmanager_config, template_files } = yaml::from_str(bundle).ok()?;
    let root = yaml::read_document(&alertmanager_config).ok()?;
    let config = documents::yaml::format(&root, is_secret);
    Some(template_files.iter().fold(config, |text, (name, template)| format!("{text}# {name}\n{template}\n")))
}
