//! Finds erased series in the alert history, the notifier's records and the state of rule groups.
//!
//! An active alert is not removed. It resolves once its series are deleted, so its receivers learn of its end.

use saturn_cluster::clock::unix_ms;
use saturn_cluster::store::parts;
use saturn_cluster::{EntryErasure, ErasableEntries};
use saturn_model::{ErasedSeries, METRIC_NAME, MatchOp, Matcher, ShardId};
use saturn_ruler::alertmanager::matchers::{Matcher as AlertMatcher, MatcherSyntax, parse_matchers};
use saturn_ruler::alertmanager::silences::Silence;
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
        NotifierRecord::Silence(silence) => in_silence(series, &silence, unix_ms()),
        NotifierRecord::Acknowledgement(_) | NotifierRecord::RateLimit(_) => None,
    }
}

/// Removes a silence that concerns only erased series. One that also concerns others must end first, if it names an erased value.
fn in_silence(series: &ErasedSeries, silence: &Silence, now_ms: i64) -> Option<EntryErasure> {
    let on_label = |erased: &Matcher| {
        let name = erased.name().to_owned();
        silence.matchers.iter().filter(move |own| own.name() == name)
    };
    let is_implied = |erased: &Matcher| {
        let is_positive = |op| matches!(op, MatchOp::Equal | MatchOp::Regex);
        on_label(erased).any(|own| {
            is_positive(own.op())
                && listed_values(own).is_some_and(|all| all.iter().all(|value| erased.matches(value)))
        })
    };
    if series.selectors.iter().any(|selector| selector.iter().all(is_implied)) {
        return Some(REMOVE);
    }

    let is_named = |erased: &Matcher| {
        erased.is_concealed()
            && on_label(erased).filter_map(listed_values).flatten().any(|value| erased.matches(&value))
    };
    let names_value =
        series.selectors.iter().any(|selector| matches!(&selector[..], [only] if is_named(only)));
    names_value.then(|| match silence.ends_at.0 <= now_ms {
        true => REMOVE,
        false => EntryErasure::WaitFor(format!(
            "the silence {} to end, which names the series among others",
            silence.id
        )),
    })
}

/// The values that a matcher of a silence lists, whether it selects or excludes them.
fn listed_values(matcher: &AlertMatcher) -> Option<Vec<String>> {
    let op = if matches!(matcher.op(), MatchOp::Equal | MatchOp::NotEqual) {
        MatchOp::Equal
    } else {
        MatchOp::Regex
    };
    Matcher::new(matcher.name(), op, matcher.value()).ok()?.literal_values().map(<[String]>::to_vec)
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

#[cfg(test)]
mod tests {
    use saturn_model::{TenantId, TimestampMs};

    use super::*;

    fn effect(selector: &str, silenced: &str, now_ms: i64) -> Option<bool> {
        let matchers = saturn_promql::parse_selector(selector).unwrap();
        let selectors = vec![matchers.iter().map(|matcher| matcher.concealed().unwrap()).collect()];
        let silence = Silence {
            id: String::new(),
            matchers: parse_matchers(silenced, MatcherSyntax::Either).unwrap(),
            starts_at: TimestampMs(0),
            ends_at: TimestampMs(10),
            updated_at: TimestampMs(0),
            created_by: String::new(),
            comment: String::new(),
        };
        let series = ErasedSeries { tenant: TenantId::new("shop").unwrap(), selectors };
        in_silence(&series, &silence, now_ms).map(|effect| effect == REMOVE)
    }

    #[test]
    fn a_silence_of_other_series_stays_in_effect() {
        assert_eq!(effect(r#"{c="a"}"#, r#"{c="a",env="dev"}"#, 5), Some(true));
        assert_eq!(effect(r#"{c=~"a|b"}"#, r#"{c=~"b|a"}"#, 5), Some(true));
        assert_eq!(effect(r#"{env="dev",c!="keeper"}"#, r#"{env="dev"}"#, 5), None);
        assert_eq!(effect(r#"{c="a"}"#, r#"{c="b"}"#, 5), None);
        for shared in [r#"{c=~"a|b"}"#, r#"{c!="a"}"#] {
            assert_eq!([5, 10].map(|now_ms| effect(r#"{c="a"}"#, shared, now_ms)), [Some(false), Some(true)]);
        }
    }
}
