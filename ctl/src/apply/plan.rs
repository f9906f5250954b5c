//! Compares the declared objects with the cluster, and makes the changes.

mod compare;

use std::collections::BTreeSet;
use std::fmt;

use anyhow::Context as _;
use reqwest::Method;
use serde::Serialize;
use serde_json::Value;
use similar::TextDiff;

use super::declared::Declared;
use super::inventory::{Inventory, Object};
use crate::api::{ApiClient, ApiError};
use crate::terminal::output::print_stderr;

/// Which of the objects that are no longer declared are deleted.
#[derive(Clone, Copy)]
pub(crate) enum Prune<'a> {
    Nothing,
    All,
    /// All but the rule groups in these namespaces.
    Except(&'a BTreeSet<String>),
}

pub(crate) struct PlanOptions<'a> {
    /// The name of the inventory.
    pub(crate) name: &'a str,
    pub(crate) prune: Prune<'a>,
    pub(crate) may_lower_replication: bool,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum ApplyAction {
    Create,
    Update,
    Delete,
}

/// One change of the cluster.
#[derive(Serialize)]
pub(crate) struct AppliedChange {
    action: ApplyAction,
    object: String,
    /// A unified diff, without secrets.
    pub(super) diff: String,
    #[serde(skip)]
    request: Request,
}

impl fmt::Display for AppliedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = match self.action {
            ApplyAction::Create => "create",
            ApplyAction::Update => "update",
            ApplyAction::Delete => "delete",
        };
        write!(f, "{action} {}", self.object)
    }
}

enum Request {
    /// A form for a path of the admin API.
    Admin(String, Vec<(&'static str, String)>),
    /// A document for a path of a tenant's API.
    Tenant { method: Method, path: String, tenant: String, body: String },
}

/// The changes that make the cluster match the files.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) changes: Vec<AppliedChange>,
    pub(super) unchanged: usize,
    pub(crate) warnings: Vec<String>,
    /// A line for each retention that gets shorter.
    pub(crate) shorter_retention: String,
    /// The name of the inventory. `None` if the credentials do not allow using it.
    inventory: Option<String>,
    /// The objects to add to the inventory before the changes, and to remove from it after them.
    added: Vec<Object>,
    removed: Vec<Object>,
}

impl Plan {
    /// Reads the cluster's state. The cluster validates the settings and keys, but nothing is changed.
    pub(crate) async fn new(
        api: &ApiClient,
        declared: &Declared,
        options: &PlanOptions<'_>,
    ) -> anyhow::Result<Self> {
        let mut plan = Self::default();
        let applied: BTreeSet<Object> = match Inventory(api, options.name).entries().await {
            Ok(entries) => {
                plan.inventory = Some(options.name.to_owned());
                entries.iter().filter_map(|entry| Object::decode(entry)).collect()
            }
            Err(error) if matches!(options.prune, Prune::Nothing) && is(&error, ApiError::is_forbidden) => {
                plan.warnings.push(
                    "these objects cannot be pruned later, which needs the cluster secret or an admin key"
                        .into(),
                );
                BTreeSet::new()
            }
            Err(error) if is(&error, ApiError::is_not_found) => {
                return Err(
                    error.context("the node runs an older version without `apply`: upgrade the cluster")
                );
            }
            Err(error) => return Err(error),
        };
        let keys = compare::read_keys(declared)?;
        let wanted: BTreeSet<Object> =
            declared.objects.keys().cloned().chain(keys.keys().cloned().map(Object::Key)).collect();
        let (pruned, kept): (Vec<Object>, Vec<Object>) =
            applied.difference(&wanted).cloned().partition(|object| match (options.prune, object) {
                (Prune::Nothing, _) => false,
                (Prune::Except(namespaces), Object::RuleGroup(_, namespace, _)) => {
                    !namespaces.contains(namespace)
                }
                _ => true,
            });
        if matches!(options.prune, Prune::Nothing) {
            plan.warnings.extend(
                kept.iter()
                    .map(|object| format!("the {object} is no longer in the files; --prune deletes it")),
            );
        }
        if let Some(factor) = declared.replication_factor {
            plan.compare_replication(api, factor, options.may_lower_replication)
                .await
                .context("replication_factor")?;
        }
        plan.compare_settings(api, declared, &pruned).await?;
        plan.compare_keys(api, keys, &pruned).await?;
        plan.compare_documents(api, declared, &pruned).await?;
        (plan.added, plan.removed) = (wanted.difference(&applied).cloned().collect(), pruned);
        Ok(plan)
    }

    /// Adds a change from `old` to `new`, which are the texts that the diff shows.
    fn push(&mut self, object: impl fmt::Display, [old, new]: [Option<String>; 2], request: Request) {
        let action = match (&old, &new) {
            (None, _) => ApplyAction::Create,
            (_, None) => ApplyAction::Delete,
            _ => ApplyAction::Update,
        };
        let (old, new) = (old.unwrap_or_default(), new.unwrap_or_default());
        let diff =
            match TextDiff::from_lines(&old, &new).unified_diff().missing_newline_hint(false).to_string() {
                diff if diff.is_empty() => "(only hidden values or formatting differ)\n".to_owned(),
                diff => diff,
            };
        self.changes.push(AppliedChange { action, object: object.to_string(), diff, request });
    }

    /// Makes the changes, and calls `done` after each. Returns a message for each change that the cluster
    /// rejected, for example because of a tenant's limit. Those do not stop the others.
    pub(crate) async fn execute<'a>(
        &'a self,
        api: &ApiClient,
        mut done: impl FnMut(&'a AppliedChange),
    ) -> anyhow::Result<Vec<String>> {
        let inventory = self.inventory.as_deref().map(|name| Inventory(api, name));
        if let Some(inventory) = &inventory {
            inventory.add(self.added.iter().map(Object::encode)).await?;
        }
        let mut rejections = Vec::new();
        for change in &self.changes {
            match send(api, &change.request).await.with_context(|| format!("cannot {change}")) {
                Ok(()) => done(change),
                Err(error) if is(&error, ApiError::is_rejection) => rejections.push(format!("{error:#}")),
                Err(error) => return Err(error),
            }
        }
        if let Some(inventory) = inventory.filter(|_| rejections.is_empty()) {
            inventory.remove(self.removed.iter().map(Object::encode)).await?;
        }
        Ok(rejections)
    }
}

fn is(error: &anyhow::Error, kind: fn(&ApiError) -> bool) -> bool {
    error.downcast_ref().is_some_and(kind)
}

async fn send(api: &ApiClient, request: &Request) -> anyhow::Result<()> {
    match request {
        Request::Admin(path, form) => _ = api.admin_post::<Value>(path, form).await?,
        Request::Tenant { method, path, tenant, body } => {
            let response = api.request_plain((method.clone(), path), Some(tenant), body.clone()).await?;
            if response.starts_with("warning: ") {
                print_stderr(&format!("{}\n", response.trim_end()));
            }
        }
    }
    Ok(())
}
