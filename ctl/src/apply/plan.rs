//! Compares the declared objects with the cluster, and makes the changes.

mod compare;
mod keys;
mod tenant_objects;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::Context as _;
use reqwest::Method;
use saturn_proto::report::KeyReport;
use serde::Serialize;
use serde_json::Value;
use similar::TextDiff;

use super::declared::{Declared, tenant_field};
use super::inventory::{Inventory, Object};
use super::pruning::Prune;
use crate::access::key::KEYS;
use crate::api::{ApiClient, ApiError};
use crate::tenant::expiry;
use crate::terminal::output::print_stderr;

pub(crate) struct PlanOptions<'a> {
    /// The name of the inventory.
    pub(crate) name: &'a str,
    pub(crate) prune: Prune,
    /// Whether declared objects of other inventories move to this one.
    pub(crate) takes_over: bool,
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
    /// `None` for the replication factor and settings, which the cluster has validated in advance.
    #[serde(skip)]
    target: Option<Object>,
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
    /// The same for settings by which stored samples may expire. `is_listed` says that the plan lists those.
    Settings { path: String, form: Vec<(&'static str, String)>, is_listed: bool },
    /// A document for a path of a tenant's API.
    Tenant { method: Method, path: String, tenant: String, body: String },
}

/// The changes that may make stored samples expire. For any other, the user is asked when the server refuses it.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Consent {
    #[default]
    Nothing,
    /// Those of [`Plan::expiring`].
    Listed,
    All,
}

/// The changes that make the cluster match the files.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) changes: Vec<AppliedChange>,
    pub(super) unchanged: usize,
    pub(crate) warnings: Vec<String>,
    /// A message for each object that cannot be pruned.
    pub(super) errors: Vec<String>,
    /// A line for each period that would delete stored samples.
    pub(super) expiring: Vec<String>,
    pub(super) consent: Consent,
    /// Why the declared replication factor is not part of the plan.
    pub(crate) kept_replication: Option<String>,
    /// The name of the inventory. `None` if the credentials do not allow using it.
    inventory: Option<String>,
    /// The objects to add to the inventory before the changes, and to remove from it after them.
    added: Vec<Object>,
    removed: Vec<Object>,
    /// The objects of the inventory that the files no longer declare.
    undeclared: BTreeSet<Object>,
    /// The objects to remove from other inventories, by name, so that each has one owner.
    taken_over: BTreeMap<String, Vec<Object>>,
    prune: Prune,
}

impl Plan {
    /// Reads the cluster's state. The cluster validates the settings and keys, but nothing is changed.
    pub(crate) async fn new(
        api: &ApiClient,
        declared: &Declared,
        options: &PlanOptions<'_>,
    ) -> anyhow::Result<Self> {
        let mut plan = Self { prune: options.prune.clone(), ..Self::default() };
        let inventory = Inventory(api, options.name);
        let applied = match inventory.objects().await {
            Ok(objects) => {
                plan.inventory = Some(options.name.to_owned());
                objects
            }
            Err(error) if matches!(options.prune, Prune::Nothing) && is(&error, ApiError::is_forbidden) => {
                plan.warnings.push(
                    "these objects cannot be pruned later, which needs the cluster secret or an admin key"
                        .into(),
                );
                BTreeSet::new()
            }
            Err(error) => return Err(error),
        };
        let others = if plan.inventory.is_some() { inventory.others().await? } else { BTreeMap::new() };

        let keys = keys::read_keys(declared)?;
        let wanted: BTreeSet<Object> =
            declared.objects.keys().cloned().chain(keys.keys().cloned().map(Object::Key)).collect();
        plan.added = wanted.difference(&applied).cloned().collect();
        plan.undeclared = applied.difference(&wanted).cloned().collect();
        if options.takes_over {
            plan.take_over(&wanted, &others);
        } else {
            plan.added.retain(|object| !others.values().any(|owned| owned.contains(object)));
        }
        let has_keys =
            |objects: &BTreeSet<Object>| objects.iter().any(|object| matches!(object, Object::Key(_)));
        let stored_keys: Vec<KeyReport> = if has_keys(&wanted) || has_keys(&applied) {
            api.admin_report(KEYS, &[]).await?
        } else {
            Vec::new()
        };
        // A key whose optional file is missing is still declared.
        let is_read = |name: &String| keys.values().any(|form| form[0].1 == *name);
        for key in &stored_keys {
            if declared.keys.contains_key(&key.name) && !is_read(&key.name) {
                plan.undeclared.remove(&Object::Key(key.id.clone()));
            }
        }
        let pruned = plan.select_pruned(declared, &others, &stored_keys);

        if let Some(factor) = declared.replication_factor {
            plan.compare_replication(api, factor, options.may_lower_replication)
                .await
                .context("replication_factor")?;
        }
        plan.compare_settings(api, declared, &pruned).await?;
        plan.compare_tenant_objects(api, declared, &pruned).await?;
        plan.compare_keys(api, keys, &stored_keys).await?;
        plan.prune_keys(declared, &stored_keys, &pruned);
        plan.compare_documents(api, declared, &pruned).await?;
        // Deletions come last, so that they can wait for their replacements, and the alerts of a renamed group keep firing.
        plan.changes.sort_by_key(|change| change.action == ApplyAction::Delete);
        Ok(plan)
    }

    /// Returns a new object that these files have so far declared for `tenant`.
    pub(super) fn moved_from(&self, tenant: &str) -> Option<&Object> {
        self.added.iter().find(|&new| {
            let mut old = new.clone();
            if let Some(field) = tenant_field(&mut old) {
                tenant.clone_into(field);
            }
            self.undeclared.contains(&old)
        })
    }

    fn take_over(&mut self, wanted: &BTreeSet<Object>, others: &BTreeMap<String, BTreeSet<Object>>) {
        for (name, objects) in others {
            for object in objects.intersection(wanted) {
                self.warnings.push(format!("the {object} is taken over from the files named {name}"));
                self.taken_over.entry(name.clone()).or_default().push(object.clone());
            }
        }
    }

    /// Returns those of the undeclared objects that are to be deleted.
    fn select_pruned(
        &mut self,
        declared: &Declared,
        others: &BTreeMap<String, BTreeSet<Object>>,
        keys: &[KeyReport],
    ) -> Vec<Object> {
        let outside = self.undeclared.iter().filter(|object| !self.prune.includes(object, keys)).count();
        if let Some(name) = &self.inventory
            && outside > 0
            && matches!(self.prune, Prune::Mentioned(_))
        {
            self.warnings.push(format!(
                "objects of tenants that the files do not mention are kept ({outside}). If no other files manage \
                 them, --name {name} prunes them too"
            ));
        }

        let mut pruned = Vec::new();
        for object in &self.undeclared {
            if matches!(self.prune, Prune::Nothing) {
                self.warnings.push(format!("the {object} is no longer in the files; --prune deletes it"));
            }
            if !self.prune.includes(object, keys) {
                continue;
            }
            if let Some(unreadable) = declared.unreadable.first() {
                self.errors.push(format!(
                    "the {object} is not pruned, because it may be in unreadable input: correct that, or pass \
                     --skip-unreadable if it is for another program ({unreadable})"
                ));
                continue;
            }

            self.removed.push(object.clone());
            // Files that are applied without --name or --prune share an object with its owner.
            match others.iter().find(|(_, objects)| objects.contains(object)) {
                Some((name, _)) => {
                    self.warnings.push(format!("the {object} is left to the files named {name}"))
                }
                None => pruned.push(object.clone()),
            }
        }
        pruned
    }

    /// Adds a change from `old` to `new`, which are the texts that the diff shows.
    fn push(
        &mut self,
        object: impl fmt::Display,
        target: Option<Object>,
        [old, new]: [Option<String>; 2],
        request: Request,
    ) {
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
        self.changes.push(AppliedChange { action, object: object.to_string(), diff, request, target });
    }

    /// Makes the changes, and calls `done` after each. Returns a message for each change that the cluster
    /// rejected, for example because of a tenant's limit. Those stop only the deletion of what they may replace.
    pub(crate) async fn execute<'a>(
        &'a self,
        api: &ApiClient,
        mut done: impl FnMut(&'a AppliedChange),
    ) -> anyhow::Result<Vec<String>> {
        let inventory = self.inventory.as_deref().map(|name| Inventory(api, name));
        if let Some(inventory) = &inventory {
            inventory.add(self.added.iter().map(Object::encode)).await?;
        }
        for (name, objects) in &self.taken_over {
            Inventory(api, name).remove(objects.iter().map(Object::encode)).await?;
        }

        let mut errors = self.errors.clone();
        let mut rejected: Vec<&Object> = Vec::new();
        let mut removed: BTreeSet<&Object> = self.removed.iter().collect();
        for change in &self.changes {
            if let Some(old) = change.target.as_ref().filter(|_| change.action == ApplyAction::Delete)
                && let Some(new) = rejected.iter().find(|new| self.prune.may_replace(new, old))
            {
                errors.push(format!("the {old} is not pruned, because the rejected {new} may replace it"));
                removed.remove(old);
                continue;
            }

            match send(api, &change.request, self.consent).await.with_context(|| format!("cannot {change}")) {
                Ok(()) => done(change),
                Err(error) if is(&error, ApiError::is_rejection) => {
                    errors.push(format!("{error:#}"));
                    match &change.target {
                        Some(old) if change.action == ApplyAction::Delete => _ = removed.remove(old),
                        Some(new) => rejected.push(new),
                        None => removed.retain(|object| !matches!(object, Object::Setting(..))),
                    }
                }
                Err(error) => return Err(error),
            }
        }

        if let Some(inventory) = inventory {
            inventory.remove(removed.into_iter().map(Object::encode)).await?;
        }
        Ok(errors)
    }
}

fn is(error: &anyhow::Error, kind: fn(&ApiError) -> bool) -> bool {
    error.downcast_ref().is_some_and(kind)
}

async fn send(api: &ApiClient, request: &Request, consent: Consent) -> anyhow::Result<()> {
    match request {
        Request::Admin(path, form) => _ = api.admin_post::<Value>(path, form).await?,
        Request::Settings { path, form, is_listed } => {
            let is_confirmed = consent == Consent::All || (consent == Consent::Listed && *is_listed);
            expiry::post::<Value>(api, path, form, is_confirmed).await?;
        }
        Request::Tenant { method, path, tenant, body } => {
            let response = api.request_plain((method.clone(), path), Some(tenant), body.clone()).await?;
            if response.starts_with("warning: ") {
                print_stderr(&format!("{}\n", response.trim_end()));
            }
        }
    }
    Ok(())
}
