//! Merges posted alerts with their stored versions. An alert belongs to all of its sources, and resolves when
//! the last one ends it.

use saturn_model::TimestampMs;
use serde::{Deserialize, Serialize};

use super::super::state::StoredAlert;

/// The name of the API's clients among an alert's sources. They count as one, as in Alertmanager.
const CLIENTS: &str = "";

/// The sender of an alert.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertSource {
    /// A node of an older release, which does not name the source. It replaces all other sources.
    #[default]
    Unknown,
    /// A client of the API.
    Client,
    /// A rule group of the tenant.
    Rules {
        /// An id of the group.
        group: String,
        /// Whether the group is catching up, so that the alert's end may follow at once.
        is_late: bool,
    },
}

impl AlertSource {
    /// Whether the source is not named.
    pub fn is_unknown(&self) -> bool {
        *self == Self::Unknown
    }
}

impl StoredAlert {
    /// The time at which the last rule ends the alert.
    pub(super) fn end_by_rules(&self) -> Option<TimestampMs> {
        self.sources.iter().filter(|(source, _)| *source != CLIENTS).map(|(_, end)| *end).max()
    }

    fn set_source(&mut self, source: &str, ends_at: TimestampMs) {
        self.sources.insert(source.to_owned(), ends_at);
        self.ends_at = self.sources.values().copied().max().unwrap_or(ends_at);
    }

    /// Gives the sources that could not renew the alert between `start` and `end` another lifetime to do so.
    /// Returns `None` if none needs it.
    pub(super) fn extended(
        &self,
        start: TimestampMs,
        end: TimestampMs,
        until_max: TimestampMs,
    ) -> Option<Self> {
        let extend = |ends_at: TimestampMs| {
            let lifetime = ends_at.0.saturating_sub(self.updated_at.0);
            let is_affected = lifetime > 0 && self.updated_at < end && ends_at > start;
            if is_affected {
                TimestampMs(end.0.saturating_add(lifetime)).min(until_max).max(ends_at)
            } else {
                ends_at
            }
        };
        (extend(self.ends_at) != self.ends_at).then(|| Self {
            ends_at: extend(self.ends_at),
            updated_at: end,
            sources: self
                .sources
                .iter()
                .map(|(source, ends_at)| (source.clone(), extend(*ends_at)))
                .collect(),
            ..self.clone()
        })
    }
}

/// Returns the alert to store, or `None` if nothing worth storing has changed.
pub(super) fn merge(
    old: Option<&StoredAlert>,
    new: StoredAlert,
    source: &AlertSource,
    now: TimestampMs,
) -> Option<StoredAlert> {
    let is_held_by_rules = |old: &StoredAlert| old.end_by_rules() > Some(now) || !old.unreported.is_empty();
    match (source, old) {
        (AlertSource::Rules { group, .. }, _) => merge_from_rules(old, new, group, now),
        (AlertSource::Client, Some(old)) if is_held_by_rules(old) => {
            let mut alert = StoredAlert { updated_at: now, ..old.clone() };
            alert.set_source(CLIENTS, new.ends_at);
            Some(alert)
        }
        (AlertSource::Client, _) => {
            let mut alert = merge_overlapping(old, new, now);
            alert.set_source(CLIENTS, alert.ends_at);
            Some(alert)
        }
        (AlertSource::Unknown, _) => Some(merge_overlapping(old, new, now)),
    }
}

fn merge_from_rules(
    old: Option<&StoredAlert>,
    mut new: StoredAlert,
    group: &str,
    now: TimestampMs,
) -> Option<StoredAlert> {
    let (ends_at, is_firing) = (new.ends_at, !new.is_resolved(now));
    if let Some(old) = old {
        // An alert without sources was stored by an older release, and any rule takes it over.
        let previous = old.sources.get(group).copied().or(old.sources.is_empty().then_some(old.ends_at));
        if !is_firing && previous <= Some(now) {
            return None;
        }
        (new.groups, new.unreported) = (old.groups.clone(), old.unreported.clone());
        if !old.is_resolved(now) || !old.unreported.is_empty() {
            new.starts_at = new.starts_at.min(old.starts_at);
            let sources = old.sources.iter().filter(|(_, end)| **end > now || !is_firing);
            new.sources = sources.map(|(source, end)| (source.clone(), *end)).collect();
        }
        // After a failover, a rule sends the annotations that it stored when the alert began.
        if new.evaluated_at < old.evaluated_at {
            (new.annotations, new.evaluated_at) = (old.annotations.clone(), old.evaluated_at);
        }
        // Rules resend alerts often. A renewal is stored only after a quarter of the alert's lifetime.
        let lasts = old
            .sources
            .get(group)
            .is_some_and(|end| *end <= ends_at && end.0 - now.0 > (ends_at.0 - now.0) / 4 * 3);
        let is_same = (&new.annotations, new.starts_at, &new.generator_url)
            == (&old.annotations, old.starts_at, &old.generator_url);
        if is_firing && lasts && is_same {
            return None;
        }
    }
    new.set_source(group, ends_at);
    Some(new)
}

/// Merges as Alertmanager does. If the time ranges overlap, they are one alert with the earlier start time.
fn merge_overlapping(old: Option<&StoredAlert>, mut new: StoredAlert, now: TimestampMs) -> StoredAlert {
    let Some(old) = old else {
        return new;
    };
    new.groups.clone_from(&old.groups);
    let within = |time: TimestampMs| time > old.starts_at && time < old.ends_at;
    if !within(new.ends_at) && !within(new.starts_at) {
        return new;
    }
    new.starts_at = new.starts_at.min(old.starts_at);
    // A later end time is kept if it was explicit, but not if it came from `resolve_timeout`.
    let keeps_end = if new.is_resolved(now) { old.is_resolved(now) } else { !old.times_out };
    if keeps_end {
        new.ends_at = new.ends_at.max(old.ends_at);
    }
    new
}
