//! The objects that `saturnctl apply` manages, and the inventories in which the cluster lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures::{StreamExt as _, TryStreamExt as _};

use crate::api::ApiClient;

const PATH: &str = "/api/v1/admin/inventories";
const CONCURRENT_READS: usize = 8;
/// Number of entries that one request changes.
const ENTRIES_PER_REQUEST: usize = 200;

/// An object that can be pruned. The first field of most is the tenant, and `None` stands for the defaults.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Object {
    Setting(Option<String>, String),
    Ingest(Option<String>),
    /// A key by its ID.
    Key(String),
    Alertmanager(String),
    /// A group by its namespace and name.
    RuleGroup(String, String, String),
    /// An SLO by `SERVICE/NAME`.
    Slo(String, String),
    Dashboard(String, String),
    Links(String),
    BlockedQuery(Option<String>, QueryPattern),
    /// Another tenant, or a pattern, that the rules may query.
    RuleSource(String, String),
    /// A remote configuration by its name.
    AgentConfig(String, String),
}

/// The queries that a rule blocks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QueryPattern {
    Query(String),
    Regex(String),
}

impl QueryPattern {
    /// Its name and value in the API.
    pub(super) fn parameter(&self) -> (&'static str, &str) {
        match self {
            Self::Query(text) => ("query", text),
            Self::Regex(text) => ("regex", text),
        }
    }
}

impl Object {
    /// `None` for keys and defaults.
    pub(super) fn tenant(&self) -> Option<&str> {
        match self {
            Self::Setting(tenant, _) | Self::Ingest(tenant) | Self::BlockedQuery(tenant, _) => {
                tenant.as_deref()
            }
            Self::Key(_) => None,
            Self::Alertmanager(tenant)
            | Self::RuleGroup(tenant, ..)
            | Self::Slo(tenant, _)
            | Self::Dashboard(tenant, _)
            | Self::RuleSource(tenant, _)
            | Self::AgentConfig(tenant, _)
            | Self::Links(tenant) => Some(tenant),
        }
    }

    /// The entry in an inventory: a JSON list of the kind and the fields.
    pub(super) fn encode(&self) -> String {
        fn or_empty(tenant: &Option<String>) -> &str {
            tenant.as_deref().unwrap_or_default()
        }
        let parts: Vec<&str> = match self {
            Self::Setting(tenant, name) => vec!["setting", or_empty(tenant), name],
            Self::Ingest(tenant) => vec!["ingest", or_empty(tenant)],
            Self::Key(id) => vec!["key", id],
            Self::Alertmanager(tenant) => vec!["alertmanager", tenant],
            Self::RuleGroup(tenant, namespace, name) => vec!["rules", tenant, namespace, name],
            Self::Links(tenant) => vec!["links", tenant],
            Self::Slo(tenant, id) => vec!["slo", tenant, id],
            Self::Dashboard(tenant, uid) => vec!["dashboard", tenant, uid],
            Self::BlockedQuery(tenant, pattern) => {
                let (kind, text) = pattern.parameter();
                vec![kind, or_empty(tenant), text]
            }
            Self::RuleSource(tenant, source) => vec!["source", tenant, source],
            Self::AgentConfig(tenant, name) => vec!["agents", tenant, name],
        };
        serde_json::Value::from(parts).to_string()
    }

    /// Returns `None` for an entry that a newer version wrote.
    pub(super) fn decode(entry: &str) -> Option<Self> {
        let parts: Vec<String> = serde_json::from_str(entry).ok()?;
        let unless_empty = |tenant: &String| Some(tenant.clone()).filter(|tenant| !tenant.is_empty());
        let (kind, fields) = parts.split_first()?;
        Some(match (&kind[..], fields) {
            ("setting", [tenant, name]) => Self::Setting(unless_empty(tenant), name.clone()),
            ("ingest", [tenant]) => Self::Ingest(unless_empty(tenant)),
            ("key", [id]) => Self::Key(id.clone()),
            ("alertmanager", [tenant]) => Self::Alertmanager(tenant.clone()),
            ("rules", [tenant, namespace, name]) => {
                Self::RuleGroup(tenant.clone(), namespace.clone(), name.clone())
            }
            ("links", [tenant]) => Self::Links(tenant.clone()),
            ("slo", [tenant, id]) => Self::Slo(tenant.clone(), id.clone()),
            ("dashboard", [tenant, uid]) => Self::Dashboard(tenant.clone(), uid.clone()),
            ("query", [tenant, text]) => {
                Self::BlockedQuery(unless_empty(tenant), QueryPattern::Query(text.clone()))
            }
            ("regex", [tenant, text]) => {
                Self::BlockedQuery(unless_empty(tenant), QueryPattern::Regex(text.clone()))
            }
            ("source", [tenant, source]) => Self::RuleSource(tenant.clone(), source.clone()),
            ("agents", [tenant, name]) => Self::AgentConfig(tenant.clone(), name.clone()),
            _ => return None,
        })
    }
}

/// Names a tenant, or the defaults.
pub(super) fn owner(tenant: Option<&str>) -> String {
    tenant.map_or_else(|| "all tenants".to_owned(), |tenant| format!("tenant {tenant}"))
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting(tenant, name) => write!(
                f,
                "setting {} of {}",
                saturn_ring::TenantSetting::shown_name(name),
                owner(tenant.as_deref())
            ),
            Self::Ingest(tenant) => write!(f, "ingest settings of {}", owner(tenant.as_deref())),
            Self::Key(id) => write!(f, "key {id}"),
            Self::Alertmanager(tenant) => write!(f, "Alertmanager configuration of tenant {tenant}"),
            Self::RuleGroup(tenant, namespace, name) => {
                write!(f, "rule group {namespace}/{name} of tenant {tenant}")
            }
            Self::Links(tenant) => write!(f, "link templates of tenant {tenant}"),
            Self::Slo(tenant, id) => write!(f, "SLO {id} of tenant {tenant}"),
            Self::Dashboard(tenant, uid) => write!(f, "dashboard {uid} of tenant {tenant}"),
            Self::BlockedQuery(tenant, pattern) => {
                write!(f, "blocked query {:?} of {}", pattern.parameter().1, owner(tenant.as_deref()))
            }
            Self::RuleSource(tenant, source) => write!(f, "rule source {source} of tenant {tenant}"),
            Self::AgentConfig(tenant, name) => write!(f, "agent configuration {name} of tenant {tenant}"),
        }
    }
}

/// Validates the name of an inventory, which becomes part of a URL.
pub(super) fn parse_name(text: &str) -> Result<String, String> {
    let is_valid = text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|next| next.is_ascii_alphanumeric() || "._-".contains(next));
    is_valid.then(|| text.to_owned()).ok_or_else(|| "expected letters, digits, '.', '_' and '-'".to_owned())
}

/// A named set of strings that the cluster stores.
pub(crate) struct Inventory<'a>(pub(crate) &'a ApiClient, pub(crate) &'a str);

impl Inventory<'_> {
    fn path(&self) -> String {
        format!("{PATH}/{}", self.1)
    }

    pub(crate) async fn entries(&self) -> anyhow::Result<BTreeSet<String>> {
        self.0.admin_report(&self.path(), &[]).await
    }

    pub(super) async fn objects(&self) -> anyhow::Result<BTreeSet<Object>> {
        Ok(self.entries().await?.iter().filter_map(|entry| Object::decode(entry)).collect())
    }

    /// The objects of all other inventories, by name.
    pub(super) async fn others(&self) -> anyhow::Result<BTreeMap<String, BTreeSet<Object>>> {
        let names: Vec<String> = self.0.admin_report(PATH, &[]).await?;

        let reads = names.into_iter().filter(|name| name != self.1).map(async |name| {
            let objects = Inventory(self.0, &name).objects().await?;
            anyhow::Ok((name, objects))
        });
        futures::stream::iter(reads).buffer_unordered(CONCURRENT_READS).try_collect().await
    }

    pub(crate) async fn add(&self, entries: impl IntoIterator<Item = String>) -> anyhow::Result<()> {
        self.change(entries.into_iter().map(|entry| ("add", entry)).collect()).await
    }

    pub(crate) async fn remove(&self, entries: impl IntoIterator<Item = String>) -> anyhow::Result<()> {
        self.change(entries.into_iter().map(|entry| ("remove", entry)).collect()).await
    }

    async fn change(&self, form: Vec<(&str, String)>) -> anyhow::Result<()> {
        for part in form.chunks(ENTRIES_PER_REQUEST) {
            self.0.admin_post::<()>(&self.path(), part).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_keep_their_stored_form() {
        for entry in [
            r#"["setting","","retention"]"#,
            r#"["ingest","a"]"#,
            r#"["key","1f"]"#,
            r#"["alertmanager","a"]"#,
            r#"["rules","a","b/c","d"]"#,
            r#"["slo","a","b/c"]"#,
            r#"["dashboard","a","u"]"#,
            r#"["query","","up"]"#,
            r#"["regex","a","u."]"#,
            r#"["source","a","~b*"]"#,
            r#"["agents","a","db"]"#,
        ] {
            assert_eq!(Object::decode(entry).expect(entry).encode(), entry);
        }
        assert_eq!(Object::decode(r#"["future","a"]"#), None);
    }
}
