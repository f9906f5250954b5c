//! Encodes a group's state as key-value entries with JSON values, so that a store rewrites only the entries
//! that an evaluation changed.
//!
//! ```text
//! slot                time of the last evaluation
//! abandoned           series of rules whose labels were changed
//! rule/N              health of the rule at index N
//! alert/N/HASH        an alert of that rule
//! provisional/N/HASH  a provisional alert of that rule
//! resumes/N           the time up to which the rule is skipped
//! series/N/HASH       a series that the rule writes
//! ```

use saturn_model::{Labels, TimestampMs};
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

use super::alert::RuleAlert;
use super::group::RuleGroup;
use super::serial::Pairs;
use super::state::{AlertChange, GroupChanges, GroupState, RuleState, SeriesChange};

/// Maximum number of series per rule that are stored as entries. Further series get no stale markers after a
/// change of shard leader, so queries see them until the lookback ends.
pub(super) const STORED_SERIES_MAX: usize = 10_000;

/// The key and new value of an entry. `None` deletes the entry.
pub type GroupStateEntry = (String, Option<String>);

fn put(key: String, value: &impl Serialize) -> GroupStateEntry {
    (key, Some(serde_json::to_string(value).expect("plain data can be written")))
}

fn labels_key(kind: &str, rule: usize, labels: &Labels) -> String {
    format!("{kind}/{rule}/{:032x}", xxh3_128(labels.as_encoded().as_bytes()))
}

fn alert_entry(rule: usize, labels: &Labels, alert: Option<&RuleAlert>) -> GroupStateEntry {
    let key = labels_key("alert", rule, labels);
    match alert {
        Some(alert) => put(key, alert),
        None => (key, None),
    }
}

pub(super) fn provisional_entry(rule: usize, alert: &RuleAlert) -> GroupStateEntry {
    put(labels_key("provisional", rule, &alert.labels), alert)
}

fn series_entry(rule: usize, labels: &Labels, is_written: bool) -> GroupStateEntry {
    let key = labels_key("series", rule, labels);
    if is_written { put(key, &Pairs(labels.clone())) } else { (key, None) }
}

impl GroupChanges {
    /// The entries to write and delete for these changes. The evaluation time comes last, so that a caller
    /// that writes in batches completes the evaluation with the last batch.
    pub fn entries(&self) -> Vec<GroupStateEntry> {
        let alerts = self.alerts.iter();
        let alerts =
            alerts.map(|AlertChange { rule, labels, after, .. }| alert_entry(*rule, labels, after.as_ref()));
        let series = self.series.iter().take(STORED_SERIES_MAX);
        let series =
            series.map(|SeriesChange { rule, labels, is_written }| series_entry(*rule, labels, *is_written));
        let health = self.health.iter().map(|(rule, health)| put(format!("rule/{rule}"), health));
        let eval_time = [("abandoned".to_owned(), None), put("slot".to_owned(), &self.eval_time)];
        let confirmed =
            self.confirmed.iter().map(|(rule, labels)| (labels_key("provisional", *rule, labels), None));
        alerts.chain(confirmed).chain(series).chain(health).chain(eval_time).collect()
    }
}

impl GroupState {
    /// Encodes the whole state as entries.
    pub fn entries(&self) -> Vec<GroupStateEntry> {
        let mut entries = Vec::new();
        for (index, rule) in self.rules.iter().enumerate() {
            entries.extend(rule.alerts.values().map(|alert| alert_entry(index, &alert.labels, Some(alert))));
            entries.extend(
                rule.series.iter().take(STORED_SERIES_MAX).map(|labels| series_entry(index, labels, true)),
            );
            entries.extend(rule.provisional.values().map(|alert| provisional_entry(index, alert)));
            entries.extend(rule.resumes_after.map(|time| put(format!("resumes/{index}"), &time)));
            entries.push(put(format!("rule/{index}"), &rule.health));
        }
        if !self.orphaned_series.is_empty() {
            let sets = self.orphaned_series.iter().take(STORED_SERIES_MAX);
            entries.push(put("abandoned".to_owned(), &sets.cloned().map(Pairs).collect::<Vec<_>>()));
        }
        entries.extend(self.time_entry());
        entries
    }

    /// The entry with the time of the last evaluation, if there was one.
    pub fn time_entry(&self) -> Option<GroupStateEntry> {
        self.last_evaluation.map(|eval_time| put("slot".to_owned(), &eval_time))
    }

    /// Decodes the state from entries. Entries that this version does not know are ignored.
    ///
    /// # Errors
    /// Fails if a value is corrupt.
    pub fn from_entries<'a>(
        group: &RuleGroup,
        entries: impl IntoIterator<Item = (&'a str, &'a [u8])>,
    ) -> Result<Self, serde_json::Error> {
        let mut state = Self::new(group);
        for (key, text) in entries {
            let (kind, rest) = key.split_once('/').unwrap_or((key, ""));
            let index = rest.split('/').next().and_then(|index| index.parse::<usize>().ok());
            let rule: Option<&mut RuleState> = index.and_then(|index| state.rules.get_mut(index));
            match (kind, rule) {
                ("slot", _) => state.last_evaluation = Some(decode::<TimestampMs>(text)?),
                ("abandoned", _) => {
                    let sets: Vec<Pairs> = decode(text)?;
                    state.orphaned_series = sets.into_iter().map(|Pairs(labels)| labels).collect();
                }
                ("rule", Some(rule)) => rule.health = decode(text)?,
                ("alert", Some(rule)) => {
                    let alert: RuleAlert = decode(text)?;
                    rule.alerts.insert(alert.labels.clone(), alert);
                }
                ("provisional", Some(rule)) => {
                    let alert: RuleAlert = decode(text)?;
                    rule.provisional.insert(alert.labels.clone(), alert);
                }
                ("resumes", Some(rule)) => rule.resumes_after = Some(decode(text)?),
                ("series", Some(rule)) => {
                    let Pairs(labels) = decode(text)?;
                    rule.series.insert(labels);
                }
                _ => {}
            }
        }
        Ok(state)
    }
}

fn decode<T: DeserializeOwned>(text: &[u8]) -> Result<T, serde_json::Error> {
    serde_json::from_slice(text)
}
