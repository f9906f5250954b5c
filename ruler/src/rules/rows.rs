//! Encodes a group's state as key-value entries with JSON values, so that a store rewrites only the entries
//! that an evaluation changed.
//!
//! ```text
//! slot                time of the last evaluation
//! abandoned           series of removed rules
//! rule/N              health of the rule at index N
//! alert/N/HASH        an alert of that rule
//! series/N/HASH       a series that the rule writes
//! ```

use saturn_model::{Labels, TimestampMs};
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

use super::alert::Alert;
use super::group::Group;
use super::serial::Pairs;
use super::state::{AlertChange, Changes, GroupState, RuleState, SeriesChange};

/// Maximum number of series per rule that are stored as entries. Further series get no stale markers after a
/// change of shard leader, so queries see them until the lookback ends.
const SERIES_KEPT_MAX: usize = 10_000;

/// The key and new value of an entry. `None` deletes the entry.
pub type StateRow = (String, Option<String>);

fn put(key: String, value: &impl Serialize) -> StateRow {
    (key, Some(serde_json::to_string(value).expect("plain data can be written")))
}

fn labels_key(kind: &str, rule: usize, labels: &Labels) -> String {
    format!("{kind}/{rule}/{:032x}", xxh3_128(labels.as_encoded().as_bytes()))
}

fn alert_row(rule: usize, labels: &Labels, alert: Option<&Alert>) -> StateRow {
    let key = labels_key("alert", rule, labels);
    match alert {
        Some(alert) => put(key, alert),
        None => (key, None),
    }
}

fn series_row(rule: usize, labels: &Labels, is_written: bool) -> StateRow {
    let key = labels_key("series", rule, labels);
    if is_written { put(key, &Pairs(labels.clone())) } else { (key, None) }
}

impl Changes {
    /// The entries to write and delete for these changes. The evaluation time comes last, so that a caller
    /// that writes in batches completes the evaluation with the last batch.
    pub fn rows(&self) -> Vec<StateRow> {
        let alerts = self.alerts.iter();
        let alerts =
            alerts.map(|AlertChange { rule, labels, after, .. }| alert_row(*rule, labels, after.as_ref()));
        let series = self.series.iter().take(SERIES_KEPT_MAX);
        let series =
            series.map(|SeriesChange { rule, labels, is_written }| series_row(*rule, labels, *is_written));
        let health = self.health.iter().map(|(rule, health)| put(format!("rule/{rule}"), health));
        let slot = [("abandoned".to_owned(), None), put("slot".to_owned(), &self.slot)];
        alerts.chain(series).chain(health).chain(slot).collect()
    }
}

impl GroupState {
    /// Encodes the whole state as entries.
    pub fn rows(&self) -> Vec<StateRow> {
        let mut rows = Vec::new();
        for (place, rule) in self.rules.iter().enumerate() {
            rows.extend(rule.alerts.values().map(|alert| alert_row(place, &alert.labels, Some(alert))));
            rows.extend(
                rule.series.iter().take(SERIES_KEPT_MAX).map(|labels| series_row(place, labels, true)),
            );
            rows.push(put(format!("rule/{place}"), &rule.health));
        }
        if !self.abandoned.is_empty() {
            let sets = self.abandoned.iter().take(SERIES_KEPT_MAX);
            rows.push(put("abandoned".to_owned(), &sets.cloned().map(Pairs).collect::<Vec<_>>()));
        }
        rows.extend(self.last_slot.map(|slot| put("slot".to_owned(), &slot)));
        rows
    }

    /// Decodes the state from entries. Entries that this version does not know are ignored.
    ///
    /// # Errors
    /// Fails if a value is corrupt.
    pub fn from_rows<'a>(
        group: &Group,
        rows: impl IntoIterator<Item = (&'a str, &'a [u8])>,
    ) -> Result<Self, serde_json::Error> {
        let mut state = Self::new(group);
        for (key, text) in rows {
            let (kind, rest) = key.split_once('/').unwrap_or((key, ""));
            let place = rest.split('/').next().and_then(|place| place.parse::<usize>().ok());
            let rule: Option<&mut RuleState> = place.and_then(|place| state.rules.get_mut(place));
            match (kind, rule) {
                ("slot", _) => state.last_slot = Some(read::<TimestampMs>(text)?),
                ("abandoned", _) => {
                    let sets: Vec<Pairs> = read(text)?;
                    state.abandoned = sets.into_iter().map(|Pairs(labels)| labels).collect();
                }
                ("rule", Some(rule)) => rule.health = read(text)?,
                ("alert", Some(rule)) => {
                    let alert: Alert = read(text)?;
                    rule.alerts.insert(alert.labels.clone(), alert);
                }
                ("series", Some(rule)) => {
                    let Pairs(labels) = read(text)?;
                    rule.series.insert(labels);
                }
                _ => {}
            }
        }
        Ok(state)
    }
}

fn read<T: DeserializeOwned>(text: &[u8]) -> Result<T, serde_json::Error> {
    serde_json::from_slice(text)
}
