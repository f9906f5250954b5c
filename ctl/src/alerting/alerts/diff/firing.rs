//! Reads the times at which alerts fired: those of Saturn's rules, and those that another system has recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::ensure;
use jiff::Timestamp;
use rangemap::RangeSet;
use serde::Deserialize;

use crate::api::ApiClient;
use crate::time::unix_seconds;

/// A range query may have 11,000 steps.
const STEPS_PER_QUERY: i64 = 10_000;

pub(super) type Labels = BTreeMap<String, String>;

/// The times at which each alert fired, in Unix milliseconds.
#[derive(Debug, Default, PartialEq)]
pub(super) struct FiringTimes(pub(super) BTreeMap<Labels, RangeSet<i64>>);

impl FiringTimes {
    fn add(&mut self, labels: &Labels, times: Range<i64>, within: &Range<i64>) {
        let times = times.start.max(within.start)..times.end.min(within.end);
        if !times.is_empty() {
            self.0.entry(labels.clone()).or_default().insert(times);
        }
    }

    /// Merges the alerts that differ only in these labels.
    pub(super) fn without(self, ignored: &[String]) -> Self {
        let mut merged = Self::default();
        for (mut labels, times) in self.0 {
            labels.retain(|name, _| !ignored.contains(name));
            merged.0.entry(labels).or_default().extend(times);
        }
        merged
    }
}

#[derive(Deserialize)]
struct Series {
    metric: Labels,
    values: Vec<(f64, String)>,
}

/// Reads the series `ALERTS`, which rules in shadow mode do not write.
pub(super) async fn of_alerts_series(
    api: &ApiClient,
    tenant: Option<&str>,
    range: &Range<i64>,
    step_ms: i64,
) -> anyhow::Result<FiringTimes> {
    let mut firing = FiringTimes::default();
    let query_ms = step_ms.saturating_mul(STEPS_PER_QUERY);
    for start in range.clone().step_by(usize::try_from(query_ms)?) {
        let parameters = [
            ("query", r#"group without (alertstate) (ALERTS{alertstate="firing"})"#.to_owned()),
            ("start", unix_seconds(start)),
            ("end", unix_seconds(range.end.min(start.saturating_add(query_ms - step_ms)))),
            ("step", unix_seconds(step_ms)),
        ];
        let result = api.query("/api/v1/query_range", tenant, &parameters).await?.data["result"].take();

        for Series { metric, values } in serde_json::from_value::<Vec<Series>>(result)? {
            for (seconds, _) in values {
                let time_ms = (seconds * 1000.0).round() as i64;
                firing.add(&metric, time_ms..time_ms + step_ms, range);
            }
        }
    }
    Ok(firing)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct History {
    events: Vec<Event>,
    is_truncated: bool,
}

#[derive(Deserialize)]
struct Event {
    time: Timestamp,
    event: String,
    labels: Labels,
}

/// Reads the alert history. An alert without events is found by its current state, so the events are read up to now.
pub(super) async fn of_rules(
    api: &ApiClient,
    tenant: Option<&str>,
    range: &Range<i64>,
) -> anyhow::Result<FiringTimes> {
    let rules = api.get("/api/v1/rules", tenant, &[("type", "alert".to_owned())]).await?.data;
    let list = |value: &serde_json::Value| value.as_array().cloned().unwrap_or_default();
    let rules = list(&rules["groups"]).into_iter().flat_map(|group| list(&group["rules"]));
    let alerts = rules.flat_map(|rule| list(&rule["alerts"])).filter(|alert| alert["state"] == "firing");
    let firing_now = alerts.map(|mut alert| serde_json::from_value(alert["labels"].take()));

    let events = events_since(api, tenant, range.start).await?;
    Ok(replay(&events, firing_now.collect::<Result<_, _>>()?, range))
}

/// Returns the events, oldest first.
async fn events_since(api: &ApiClient, tenant: Option<&str>, start_ms: i64) -> anyhow::Result<Vec<Event>> {
    let mut all = Vec::new();
    let mut end_ms = None;
    loop {
        let mut parameters = vec![("start", unix_seconds(start_ms))];
        parameters.extend(end_ms.map(|end_ms| ("end", unix_seconds(end_ms))));
        let History { mut events, is_truncated } =
            api.report_with("/api/v1/alerts/history", tenant, &parameters).await?;

        // A response may end among the events of one time, so the next request reads all of those again.
        let oldest = events.last().map(|event| event.time).filter(|_| is_truncated);
        events.retain(|event| Some(event.time) != oldest);
        ensure!(
            !is_truncated || !events.is_empty(),
            "too many alerts changed at the same time to read their history"
        );
        all.append(&mut events);
        end_ms = oldest.map(Timestamp::as_millisecond);
        if end_ms.is_none() {
            all.reverse();
            return Ok(all);
        }
    }
}

fn replay(events: &[Event], firing_now: BTreeSet<Labels>, range: &Range<i64>) -> FiringTimes {
    let mut firing = FiringTimes::default();
    // `None` for an alert that does not fire.
    let mut since = BTreeMap::<&Labels, Option<i64>>::new();
    for Event { time, event, labels } in events {
        let time_ms = time.as_millisecond();
        match event.as_str() {
            "firing" => _ = since.entry(labels).or_default().get_or_insert(time_ms),
            "pending" | "resolved" | "cleared" => {
                let before_events = (event == "resolved").then_some(range.start);
                if let Some(start) = since.insert(labels, None).unwrap_or(before_events) {
                    firing.add(labels, start..time_ms, range);
                }
            }
            _ => {}
        }
    }

    for labels in &firing_now {
        since.entry(labels).or_insert(Some(range.start));
    }
    for (labels, start) in since {
        firing.add(labels, start.unwrap_or(range.end)..range.end, range);
    }
    firing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_that_began_before_the_range_or_outlast_it_are_found() -> anyhow::Result<()> {
        let named = |name: &str| Labels::from([("alertname".to_owned(), name.to_owned())]);
        let mut events = Vec::new();
        for (time_ms, event, name) in [
            (20, "resolved", "Early"),
            (30, "pending", "Brief"),
            (35, "cleared", "Brief"),
            (40, "firing", "Late"),
            (45, "notified", "Always"),
            (150, "firing", "After"),
        ] {
            events.push(Event {
                time: Timestamp::from_millisecond(time_ms)?,
                event: event.into(),
                labels: named(name),
            });
        }

        let found = replay(&events, ["Always", "Late", "After"].map(named).into(), &(10..100));
        let expected = [("Always", 10..100), ("Early", 10..20), ("Late", 40..100)];
        assert_eq!(found, FiringTimes(expected.map(|(name, times)| (named(name), [times].into())).into()));
        Ok(())
    }
}
