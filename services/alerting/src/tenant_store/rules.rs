//! Stores a tenant's rule groups, and assigns them to the shards that evaluate them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use saturn_cluster::documents::{Document, RequestError};
use saturn_cluster::store::key;
use saturn_model::{Limits, ShardId, format_bytes, format_duration};
use saturn_ring::SAFE_DEFAULTS_VERSION;
use saturn_ruler::aggregation::{AGGREGATION_NAMESPACE, GeneratedGroup};
use saturn_ruler::rules::{RuleFileError, parse_group};

use super::{TenantState, TenantStore};
use crate::config::RETRY_INTERVAL;
use crate::stored::{GroupName, StoredGroup};

/// Maximum size of a rule group.
const GROUP_BYTES_MAX: usize = 256 << 10;
/// Maximum number of rule groups per tenant.
const GROUPS_MAX: usize = 10_000;
/// Number of shards to which rules are assigned concurrently.
const ASSIGN_CONCURRENCY: usize = 16;
/// Maximum number of errors in the response to an invalid group.
const ERRORS_MAX: usize = 10;

/// The author of the groups that are generated from aggregation rules.
const GENERATOR: &str = "ingest settings";

impl TenantStore {
    pub(super) async fn set_rules(
        &self,
        state: &mut TenantState,
        namespace: &str,
        text: &str,
        by: &str,
        limits: &Limits,
    ) -> Result<(), RequestError> {
        if text.len() > GROUP_BYTES_MAX {
            let text = format!(
                "rule group of {} exceeds the limit of {}: split it into smaller groups \
                 (err-saturn-rule-group-limit)",
                format_bytes(text.len() as u64),
                format_bytes(GROUP_BYTES_MAX as u64)
            );
            return Err(RequestError::rejected(400, text));
        }
        let group = parse_group(text).map_err(|errors| {
            let mut texts: Vec<String> =
                errors.iter().take(ERRORS_MAX).map(RuleFileError::to_string).collect();
            texts.extend(
                (errors.len() > ERRORS_MAX).then(|| format!("and {} more errors", errors.len() - ERRORS_MAX)),
            );
            RequestError::rejected(400, texts.join(", "))
        })?;

        let group_key = (namespace.to_owned(), group.name);
        let old = state.rules.get(&group_key).and_then(|document| document.text.as_deref());
        let live = state.rules.values().filter(|document| document.text.is_some()).count();
        if old.is_none() && live >= GROUPS_MAX {
            return Err(RequestError::rejected(
                400,
                format!(
                    "tenant has reached the limit of {live} rule groups: merge or delete groups \
                     (err-saturn-rule-group-limit)"
                ),
            ));
        }
        // A client may repeat a request whose response was lost.
        if old == Some(text) {
            return Ok(());
        }
        if group.alert_interval_ms.is_some() {
            let supported = self.store.require_version(SAFE_DEFAULTS_VERSION, "cannot use alert_interval");
            supported.map_err(|error| RequestError::rejected(503, error.to_string()))?;
        }
        let interval = group.interval_ms.map(|ms| Duration::from_millis(ms.unsigned_abs()));
        if let Some(interval) = interval.filter(|interval| *interval < limits.rule_interval_min) {
            self.context
                .client
                .state
                .record_blocked("rule_interval_min", &format!("rule groups of tenant {}", self.tenant));
            let [interval, min] = [interval, limits.rule_interval_min].map(format_duration);
            return Err(RequestError::rejected(
                400,
                format!(
                    "interval {interval} is below the limit of {min} (tenant setting rule_interval_min) \
                 (err-saturn-rule-group-limit)"
                ),
            ));
        }
        let (version, at) = (state.next_version(), self.context.now());
        self.store_rules(
            state,
            group_key,
            Document { version, at, by: by.to_owned(), text: Some(text.to_owned()) },
        )
        .await
    }

    /// Deletes one group or all groups of a namespace, and returns their number.
    pub(super) async fn delete_rules(
        &self,
        state: &mut TenantState,
        namespace: &str,
        group: Option<&str>,
        by: &str,
    ) -> Result<usize, RequestError> {
        let is_selected =
            |key: &(String, String)| key.0 == namespace && group.is_none_or(|group| group == key.1);
        let live = state.rules.iter().filter(|(key, document)| is_selected(key) && document.text.is_some());
        let group_keys: Vec<_> = live.map(|(key, _)| key.clone()).collect();
        let (count, at) = (group_keys.len(), self.context.now());
        for group_key in group_keys {
            let document = Document { version: state.next_version(), at, by: by.to_owned(), text: None };
            self.store_rules(state, group_key, document).await?;
        }
        Ok(count)
    }

    /// Returns true also if the store is busy, and cannot tell.
    pub(crate) fn may_have_aggregation_groups(&self) -> bool {
        self.state.try_lock().ok().is_none_or(|state| aggregation_groups(&state.rules).next().is_some())
    }

    /// Replaces the generated groups of aggregation rules. A standby gets them from its primary.
    pub(crate) async fn set_aggregation_groups(
        &self,
        groups: Vec<GeneratedGroup>,
    ) -> Result<(), RequestError> {
        if self.standby_error().is_some() || self.store.is_deleting(&self.tenant) {
            return Ok(());
        }
        let (state, limits) = (&mut *self.state.lock().await, self.store.limits(&self.tenant)?);
        let removed =
            aggregation_groups(&state.rules).filter(|name| groups.iter().all(|group| group.name != **name));
        for name in removed.cloned().collect::<Vec<_>>() {
            self.delete_rules(state, AGGREGATION_NAMESPACE, Some(&name), GENERATOR).await?;
        }
        for group in groups {
            self.set_rules(state, AGGREGATION_NAMESPACE, &group.text, GENERATOR, &limits).await?;
        }
        Ok(())
    }

    async fn store_rules(
        &self,
        state: &mut TenantState,
        group_key: (String, String),
        document: Document,
    ) -> Result<(), RequestError> {
        let (path, stored) = (rules_path(&group_key.0, &group_key.1), self.stored(&group_key, &document));
        self.documents().replace(&path, &stored, &document, state.rules.get(&group_key)).await?;
        state.rules.insert(group_key.clone(), document);
        state.unassigned.insert(group_key);
        self.rules_changed.notify_one();
        Ok(())
    }

    pub(super) fn stored(&self, (namespace, group): &(String, String), document: &Document) -> StoredGroup {
        let name =
            GroupName { tenant: self.tenant.clone(), namespace: namespace.clone(), group: group.clone() };
        StoredGroup { name, document: document.clone() }
    }

    /// Assigns changed groups to their evaluators, and retries until each has been accepted.
    pub(super) async fn assign_rules(&self) {
        loop {
            let mut shards: BTreeMap<ShardId, Vec<StoredGroup>> = BTreeMap::new();
            {
                let state = self.state.lock().await;
                let count = self
                    .context
                    .client
                    .state
                    .serving()
                    .map(|serving| serving.initial_shard_count(&self.tenant));
                for group_key in &state.unassigned {
                    let stored = self.stored(group_key, &state.rules[group_key]);
                    if let Ok(count) = count {
                        shards.entry(stored.name.shard(count)).or_default().push(stored);
                    }
                }
                if state.unassigned.is_empty() {
                    drop(state);
                    self.rules_changed.notified().await;
                    continue;
                }
            }
            let assigned = futures::stream::iter(shards).map(|(shard, groups)| async move {
                match self.context.client.assign(shard, groups.clone()).await {
                    Ok(()) => groups,
                    Err(error) => {
                        tracing::info!(
                            tenant = %self.tenant, %error,
                            "cannot assign new rule groups to their shards; retrying"
                        );
                        Vec::new()
                    }
                }
            });
            let assigned: Vec<StoredGroup> =
                assigned.buffer_unordered(ASSIGN_CONCURRENCY).collect::<Vec<_>>().await.concat();
            let mut state = self.state.lock().await;
            for StoredGroup { name, document } in assigned {
                let group_key = (name.namespace, name.group);
                if state.rules.get(&group_key) == Some(&document) {
                    state.unassigned.remove(&group_key);
                }
            }
            let is_done = state.unassigned.is_empty();
            drop(state);
            if !is_done {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// The names of the groups that were generated from aggregation rules. Version 0.2.0 let users store groups in the same
/// namespace.
fn aggregation_groups(rules: &BTreeMap<(String, String), Document>) -> impl Iterator<Item = &String> {
    let groups = rules.range((AGGREGATION_NAMESPACE.to_owned(), String::new())..);
    let groups = groups.take_while(|((namespace, _), _)| namespace == AGGREGATION_NAMESPACE);
    groups
        .filter(|(_, document)| document.text.is_some() && document.by == GENERATOR)
        .map(|((_, name), _)| name)
}

/// The key of a rule group, relative to the tenant.
pub(super) fn rules_path(namespace: &str, group: &str) -> String {
    key(["rules", namespace, group])
}

#[cfg(test)]
mod tests {
    use saturn_model::TimestampMs;

    use super::*;

    #[test]
    fn only_generated_groups_are_replaced() {
        let group = |name: &str, by: &str| {
            let document =
                Document { version: 1, at: TimestampMs(0), by: by.into(), text: Some(String::new()) };
            ((AGGREGATION_NAMESPACE.to_owned(), name.to_owned()), document)
        };
        let rules = [group("generated", GENERATOR), group("own", "operator")].into();
        assert_eq!(Vec::from_iter(aggregation_groups(&rules)), ["generated"]);
    }
}
