//! An index of the rules on this node. Through it, a moved rule finds its predecessor and its successor, and a
//! group that catches up finds the rules whose output it reads.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use saturn_model::work::{self, OverWork};
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ruler::recompute::TimeRanges;
use saturn_ruler::rules::{
    GroupState, RecordingDefinition, RuleGroup, RuleKey, RuleKind, RuleSnapshot, Schedule,
};
use serde::{Deserialize, Serialize};

use crate::stored::GroupName;
use crate::timing::Timing;

/// Maximum number of results for one key on one node, with and without their state.
const WITH_STATE_MAX: usize = 16;
const WITHOUT_STATE_MAX: usize = 256;

/// A group that this node evaluates, or the rules that were recently removed from one.
pub(crate) struct IndexedGroup {
    pub(crate) name: GroupName,
    pub(crate) rules: RuleGroup,
    /// See [`Timing`].
    pub(crate) schedule: Schedule,
    pub(crate) ticks: Schedule,
    pub(crate) is_removed: bool,
    pub(crate) progress: Mutex<GroupProgress>,
    /// The intervals that wait to be recomputed.
    pub(crate) pending: Mutex<TimeRanges>,
}

/// How far a group has been evaluated.
#[derive(Clone)]
pub(crate) struct GroupProgress {
    pub(crate) state: Arc<GroupState>,
    /// Evaluations continue after this time.
    pub(crate) cursor: TimestampMs,
    /// Whether the Alertmanager has all alerts of `state`.
    pub(crate) is_sent: bool,
}

/// A search by a group among the rules of its tenant.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RuleSearch {
    pub(crate) group: GroupName,
    pub(crate) keys: BTreeSet<RuleKey>,
}

/// A rule that matches a key.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FoundRule {
    pub(crate) snapshot: RuleSnapshot,
    /// Whether its group has the name of the one that searches.
    pub(crate) is_in_same_group: bool,
    pub(crate) is_removed: bool,
    pub(crate) is_sent: bool,
    pub(crate) next_evaluation: TimestampMs,
    /// Set for a recording rule that was found by its output.
    pub(crate) definition: Option<RecordingDefinition>,
    /// Only a group with the same source tenants can compute that definition.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) source_tenants: Vec<String>,
    /// The intervals that its group is about to recompute.
    #[serde(default, skip_serializing_if = "TimeRanges::is_empty")]
    pub(crate) pending: TimeRanges,
}

/// One node's response to a [`RuleSearch`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SearchResult {
    pub(crate) rules: Vec<FoundRule>,
    /// The shards whose groups were searched.
    pub(crate) shards: Vec<ShardId>,
}

/// A key, the number of a registration, and the index of a rule in that group.
type IndexKey = (RuleKey, u64, usize);

#[derive(Default)]
pub(crate) struct RuleIndex {
    tenants: Mutex<HashMap<TenantId, BTreeMap<IndexKey, Arc<IndexedGroup>>>>,
    registrations: AtomicU64,
}

/// Keeps a group in the index until it is dropped.
pub(crate) struct Registration {
    index: Arc<RuleIndex>,
    group: Arc<IndexedGroup>,
    keys: Vec<IndexKey>,
}

impl RuleIndex {
    pub(crate) fn register(self: &Arc<Self>, group: IndexedGroup) -> Registration {
        let (group, number) = (Arc::new(group), self.registrations.fetch_add(1, Ordering::Relaxed));
        let mut keys = Vec::new();
        for (index, rule) in group.rules.rules.iter().enumerate() {
            let own = group.rules.related_keys(rule).into_iter().chain(group.rules.output_keys(rule));
            keys.extend(own.map(|key| (key, number, index)));
        }
        let entries = keys.iter().map(|key| (*key, Arc::clone(&group)));
        self.tenants.lock().entry(group.name.tenant.clone()).or_default().extend(entries);
        Registration { index: Arc::clone(self), group, keys }
    }

    /// Returns the matching rules: those of the searching group first, and then the most recently changed.
    pub(crate) fn search(&self, search: &RuleSearch) -> Result<Vec<FoundRule>, OverWork> {
        let mut found = Vec::new();
        for key in search.keys.iter().copied() {
            let matching: Vec<_> = {
                let tenants = self.tenants.lock();
                let Some(rules) = tenants.get(&search.group.tenant) else { break };
                let all = rules.range((key, 0, 0)..=(key, u64::MAX, usize::MAX)).rev();
                let (own, others): (Vec<_>, Vec<_>) = all.partition(|(_, group)| group.name == search.group);
                let others_max =
                    if matches!(key, RuleKey::Output(_)) { WITHOUT_STATE_MAX } else { WITH_STATE_MAX };
                let selected = own.into_iter().chain(others.into_iter().take(others_max));
                selected.map(|((.., index), group)| (*index, Arc::clone(group))).collect()
            };
            for (index, group) in matching {
                let rule = group.found(key, index, &search.group);
                // The copy is then encoded.
                work::reserve_bytes(
                    3 * (rule.snapshot.state.bytes()
                        + group.rules.rules[index].query.len()
                        + size_of::<FoundRule>()),
                )?;
                found.push(rule);
            }
        }
        Ok(found)
    }
}

impl IndexedGroup {
    pub(crate) fn timing(&self) -> Timing {
        Timing { schedule: self.schedule, ticks: self.ticks }
    }

    fn found(&self, key: RuleKey, index: usize, searching: &GroupName) -> FoundRule {
        let rule = &self.rules.rules[index];
        let schedule = self.timing().of_rule(&self.rules, rule);
        let interval_ms = schedule.interval_ms;
        let GroupProgress { state, cursor, is_sent } = self.progress.lock().clone();
        // The last ticks may have evaluated only the alerting rules.
        let cursor = if schedule == self.ticks { cursor } else { schedule.at_or_before(cursor) };
        let is_computable = rule.kind == RuleKind::Recording && self.rules.reads_stored_labels();
        let definition = (matches!(key, RuleKey::Output(_)) && is_computable).then(|| {
            let labels = self
                .rules
                .labels_of(rule)
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()));
            RecordingDefinition {
                name: rule.name.clone(),
                query: rule.query.clone(),
                labels: labels.collect(),
                external_labels: self.rules.external_labels.clone(),
                interval_ms,
            }
        });
        FoundRule {
            snapshot: RuleSnapshot::new(key, &state.rules[index], cursor, interval_ms),
            is_in_same_group: self.name == *searching,
            is_removed: self.is_removed,
            is_sent,
            next_evaluation: schedule.next_after(cursor),
            source_tenants: if definition.is_some() { self.rules.source_tenants.clone() } else { Vec::new() },
            pending: self.pending.lock().clone(),
            definition,
        }
    }
}

impl Deref for Registration {
    type Target = IndexedGroup;

    fn deref(&self) -> &IndexedGroup {
        &self.group
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut tenants = self.index.tenants.lock();
        let Some(rules) = tenants.get_mut(&self.group.name.tenant) else { return };
        self.keys.iter().for_each(|key| _ = rules.remove(key));
        if rules.is_empty() {
            tenants.remove(&self.group.name.tenant);
        }
    }
}
