//! Finds erased series in the alert history, the notifier's records and the state of rule groups.
//!
//! An active alert is not removed. It resolves once its series are deleted, so its receivers learn of its end.

use saturn_cluster::store::parts;
use saturn_cluster::{EntryErasure, ErasableEntries};
use saturn_model::{ErasedSeries, METRIC_NAME, MatchOp, ShardId};
use saturn_ruler::alertmanager::matchers::{MatcherSyntax, parse_matchers};
use saturn_ruler::alertmanager::state::{NotifierRecord, StoredAlert};
use saturn_ruler::rules::{AlertState, RuleAlert};

use crate::leader::LedShards;
use crate::stored::{Event, state_key};

const REMOVE: EntryErasure = EntryErasure::Replace(None);

/// Whether a label set is erased. That of an alert counts as a series of `ALERTS`.
fn is_erased<'a, N, V>(series: &ErasedSeries, labels: impl IntoIterator<Item = (&'a N, &'a V)>) -> bool
where
    N: AsRef<str> + ?Sized + 'a,
    V: AsRef<str> + ?Sized + 'a,
{
    let pairs = labels.into_iter().map(|(name, value)| (name.as_ref(), value.as_ref()));
    let pairs = Vec::from_iter(pairs.chain([(METRIC_NAME, "ALERTS")]));
    series.contains(|wanted| pairs.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value))
}

fn in_event(series: &ErasedSeries, value: &[u8]) -> Option<EntryErasure> {
    let event: Event = serde_json::from_slice(value).ok()?;
    is_erased(series, &event.labels).then_some(REMOVE)
}

fn in_notifier(series: &ErasedSeries, value: &[u8]) -> Option<EntryErasure> {
    let notification =
        || EntryErasure::WaitFor("its alerts to resolve, and their notifications to be sent".to_owned());
    match serde_json::from_slice(value).ok()? {
        NotifierRecord::Alert(StoredAlert { labels, groups, .. }) => {
            is_erased(series, &labels).then(|| if groups.is_empty() { REMOVE } else { notification() })
        }
        NotifierRecord::Group(group) => is_erased(series, &group.labels).then(notification),
        NotifierRecord::Delivery(delivery) => {
            let mut alerts = delivery.notifications.iter().flat_map(|notification| &notification.alerts);
            alerts.any(|alert| is_erased(series, &alert.labels)).then(notification)
        }
        NotifierRecord::LogEntry(entry) => {
            // The key is that of the route, a colon, and the labels of the group.
            let mut candidates =
                entry.group_key.match_indices(":{").map(|(at, _)| &entry.group_key[at + 1..]);
            let labels = candidates.find_map(|text| parse_matchers(text, MatcherSyntax::Either).ok())?;
            is_erased(series, labels.iter().map(|label| (label.name(), label.value()))).then_some(REMOVE)
        }
        NotifierRecord::Silence(silence) => {
            let equalities = silence.matchers.iter().filter(|matcher| matcher.op() == MatchOp::Equal);
            is_erased(series, equalities.map(|matcher| (matcher.name(), matcher.value()))).then_some(REMOVE)
        }
        NotifierRecord::Acknowledgement(_) | NotifierRecord::RateLimit(_) => None,
    }
}

fn in_group_state(series: &ErasedSeries, group: &str, value: &[u8]) -> Option<EntryErasure> {
    type Pairs = Vec<(String, String)>;
    let evaluation =
        || EntryErasure::WaitFor(format!("the rule group {group:?} to no longer return the series"));
    if let Ok(RuleAlert { labels, state, .. }) = serde_json::from_slice(value) {
        let is_resolved = matches!(state, AlertState::Resolved { .. });
        return is_erased(series, labels.iter()).then(|| if is_resolved { REMOVE } else { evaluation() });
    }

    // The group ends its recorded series with stale markers.
    let one = serde_json::from_slice::<Pairs>(value).map(|pairs| vec![pairs]);
    let recorded: Vec<Pairs> = one.or_else(|_| serde_json::from_slice(value)).ok()?;
    let is_among = |pairs: &Pairs| {
        !pairs.is_empty() && is_erased(series, pairs.iter().map(|(name, value)| (name, value)))
    };
    recorded.iter().any(is_among).then(evaluation)
}

impl ErasableEntries for LedShards {
    fn erase(&self, key: &str, value: &[u8], series: &ErasedSeries) -> Option<EntryErasure> {
        match &Vec::from_iter(parts(key).iter().map(String::as_str))[..] {
            ["event", ..] => in_event(series, value),
            ["desk", _, "notifier", ..] => in_notifier(series, value),
            ["group", _, _, group, ..] if state_key(key).is_some() => in_group_state(series, group, value),
            _ => None,
        }
    }

    fn reload(&self, shard: ShardId, keys: &[String]) {
        // The history is not held in memory.
        if let Some(leader) = self.get(shard).filter(|_| keys.iter().any(|key| !key.starts_with("event/"))) {
            leader.store.mark_stale();
        }
    }
}
