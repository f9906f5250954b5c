//! Compares the blocked queries, rule sources and agent configurations of tenants with the cluster.

use std::collections::BTreeMap;

use anyhow::Context as _;
use reqwest::Method;
use saturn_formats::fleet::FleetReport;
use saturn_formats::yaml;
use saturn_proto::report::TenantReport;
use serde_json::Value;

use super::compare::{changes, is_secret};
use super::{Plan, Request};
use crate::api::ApiClient;
use crate::apply::declared::Declared;
use crate::apply::inventory::{Object, QueryPattern};
use crate::apply::settings::AgentRollout;
use crate::{agents, tenant};

/// The stored and the declared object as the diff shows them, and the request that turns one into the other.
type Difference = Option<([Option<String>; 2], Request)>;

impl Plan {
    pub(super) async fn compare_tenant_objects(
        &mut self,
        api: &ApiClient,
        declared: &Declared,
        pruned: &[Object],
    ) -> anyhow::Result<()> {
        let has_blocked =
            changes(declared, pruned).any(|(object, _)| matches!(object, Object::BlockedQuery(..)));
        // Only this list tells a tenant's own rules from those of all tenants.
        let tenants: Vec<TenantReport> =
            if has_blocked { api.admin_report(tenant::TENANTS, &[]).await? } else { Vec::new() };

        for (object, new) in changes(declared, pruned) {
            let difference = match object {
                Object::BlockedQuery(tenant, pattern) => Ok(blocked_query(&tenants, tenant, pattern, new)),
                Object::RuleSource(tenant, source) => rule_source(api, tenant, source, new.is_some()).await,
                Object::AgentConfig(tenant, name) => agent_config(api, tenant, name, new).await,
                _ => continue,
            };
            match difference.with_context(|| format!("cannot read the {object}"))? {
                Some((texts, request)) => self.push(object, Some(object.clone()), texts, request),
                None => self.unchanged += usize::from(new.is_some()),
            }
        }
        Ok(())
    }
}

fn blocked_query(
    tenants: &[TenantReport],
    tenant: &Option<String>,
    pattern: &QueryPattern,
    reason: Option<&String>,
) -> Difference {
    let (kind, text) = pattern.parameter();
    let mut rules =
        tenants.iter().filter(|report| report.tenant == *tenant).flat_map(|report| &report.blocked_queries);
    let is_regex = matches!(pattern, QueryPattern::Regex(_));
    let old = rules.find(|rule| rule.pattern == text && rule.is_regex == is_regex).map(|rule| &rule.reason);

    let mut form = vec![(kind, text.to_owned())];
    form.extend(tenant.clone().map(|tenant| ("tenant", tenant)));
    form.extend(reason.map(|reason| ("reason", reason.clone())));
    let path = format!("{}/{}", tenant::BLOCKED_QUERIES, if reason.is_some() { "add" } else { "remove" });
    let texts = [old, reason].map(|reason| reason.map(|reason| format!("reason: {reason}\n")));
    (old != reason).then_some((texts, Request::Admin(path, form)))
}

async fn rule_source(
    api: &ApiClient,
    tenant: &str,
    source: &str,
    is_wanted: bool,
) -> anyhow::Result<Difference> {
    let path = tenant::rule_sources_path(tenant)?;
    let is_stored = api.admin_report::<Vec<String>>(&path, &[]).await?.iter().any(|stored| stored == source);

    let request = Request::Admin(path, vec![(if is_wanted { "add" } else { "remove" }, source.to_owned())]);
    let texts = [is_stored, is_wanted].map(|exists| exists.then(|| format!("{source}\n")));
    Ok((is_stored != is_wanted).then_some((texts, request)))
}

async fn agent_config(
    api: &ApiClient,
    tenant: &str,
    name: &str,
    new: Option<&String>,
) -> anyhow::Result<Difference> {
    let new: Option<AgentRollout> = new.map(|json| serde_json::from_str(json)).transpose()?;
    let fleet: FleetReport =
        api.report_with(agents::PATH, Some(tenant), &[("limit", "1".to_owned())]).await?;
    let stored =
        fleet.configs.iter().rfind(|config| config.id.rsplit_once('@').is_some_and(|(own, _)| own == name));
    let old = match stored {
        Some(config) => {
            let stored: Value = api.report_with(&agents::config_path(name, &[]), Some(tenant), &[]).await?;
            Some((&config.selector, stored["text"].as_str().unwrap_or_default().to_owned()))
        }
        None => None,
    };
    let wanted = new.as_ref().map(|new| (&new.labels, new.text.clone()));
    if old == wanted {
        return Ok(None);
    }

    let texts = [old, wanted].map(|config| config.map(|(labels, text)| describe_config(labels, &text)));
    let tenant = tenant.to_owned();
    let Some(AgentRollout { labels, step, at_once, text }) = new else {
        let path = agents::config_path(name, &[]);
        return Ok(Some((
            texts,
            Request::Tenant { method: Method::DELETE, path, tenant, body: String::new() },
        )));
    };
    let mut parameters =
        Vec::from_iter(labels.iter().map(|(name, value)| ("label", format!("{name}={value}"))));
    parameters.extend(step.map(|step| ("step", step)));
    parameters.push(("at_once", at_once.to_string()));
    let path = agents::config_path(name, &parameters);
    Ok(Some((texts, Request::Tenant { method: Method::POST, path, tenant, body: text })))
}

fn describe_config(labels: &BTreeMap<String, String>, text: &str) -> String {
    let config = yaml::read_document(text).map(|root| yaml::documents::format(&root, is_secret));
    format!("# labels: {labels:?}\n{}", config.unwrap_or_default())
}
