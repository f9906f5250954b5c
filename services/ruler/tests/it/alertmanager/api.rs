//! Replays recorded requests to API v2 and compares the responses.

use saturn_model::TimestampMs;
use saturn_ruler::alertmanager::api::{self, ApiResponse, WriteResponse};
use saturn_ruler::alertmanager::notifier::{AlertSource, DeliveryOutcome, NotifierSettings};
use serde_json::{Value, json};

use super::timeline::{Failover, Server, at, feed};

/// The time of the requests, in seconds since the start of the recording.
const REQUESTED_AT: f64 = 10.02;

/// The start of the recording. The timestamps in the requests are shifted relative to it.
const RECORDED_START: &str = "2026-12-17T13:33:27.115Z";

/// Converts a timestamp of the recording to simulated time.
fn to_simulated_time(text: &str) -> Option<String> {
    let time: jiff::Timestamp = text.parse().ok()?;
    let start: jiff::Timestamp = RECORDED_START.parse().expect("a time");
    let moved = at(0.0).0 + time.as_millisecond() - start.as_millisecond();
    Some(jiff::Timestamp::from_millisecond(moved).expect("in range").to_string())
}

/// Replaces timestamps, and maps recorded silence ids to those of the simulation.
fn translate(value: &Value, ids: &[(String, String)], time: &dyn Fn(&str) -> Option<String>) -> Value {
    match value {
        Value::String(text) => {
            let id = ids.iter().find(|(recorded, _)| recorded == text).map(|(_, ours)| ours.clone());
            id.or_else(|| time(text)).unwrap_or_else(|| text.clone()).into()
        }
        Value::Array(items) => items.iter().map(|item| translate(item, ids, time)).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| (name.clone(), translate(value, ids, time))).collect()
        }
        other => other.clone(),
    }
}

fn without_times(value: &Value, ids: &[(String, String)]) -> Value {
    translate(value, ids, &|text| text.parse::<jiff::Timestamp>().is_ok().then(|| "<time>".to_owned()))
}

fn parameters(query: &str) -> Vec<(String, String)> {
    let decode = |text: &str| text.replace("%3D", "=").replace("%22", "\"");
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), decode(value))).collect()
}

fn call(
    server: &Server,
    method: &str,
    path: &str,
    body: &Value,
    now: TimestampMs,
    new_id: &str,
) -> WriteResponse {
    let notifier = &server.notifier;
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let parameters = parameters(query);
    let path = path.strip_prefix("/api/v2/").expect("a path of the API");
    match (method, path) {
        ("GET", "alerts") => api::get_alerts(notifier, &parameters, now).into(),
        ("GET", "alerts/groups") => api::get_groups(notifier, &parameters, now).into(),
        ("GET", "receivers") => api::get_receivers(notifier).into(),
        ("GET", "silences") => api::get_silences(notifier, &parameters, now).into(),
        ("POST", "silences") => api::post_silence(notifier, body, now, new_id),
        ("POST", "alerts") => api::post_alerts(notifier, &AlertSource::Client, body, now),
        ("GET", path) => api::get_silence(notifier, path.trim_start_matches("silence/"), now).into(),
        (_, path) => api::delete_silence(notifier, path.trim_start_matches("silence/"), now),
    }
}

#[test]
fn conformance_responses() {
    let timeline = super::recorded("recorded/notification-timeline.json");
    let calls = super::recorded("recorded/alertmanager-api.json");
    let config = timeline["config"].as_str().expect("a text");
    let mut server = Server::new(config, NotifierSettings::default(), Failover::Never);
    let events = timeline["events"].as_array().expect("a list").iter();
    for event in events.filter(|event| event.get("out").is_none() && event["t"].as_f64() < Some(REQUESTED_AT))
    {
        server.run(at(event["t"].as_f64().expect("a time")), |_, _| DeliveryOutcome::Delivered {
            receipt: None,
        });
        feed(&mut server, event);
    }
    server.run(at(REQUESTED_AT), |_, _| DeliveryOutcome::Delivered { receipt: None });
    let calls = calls.as_array().expect("a list");
    let (mut ids, mut failures) = (Vec::new(), Vec::new());
    // The recording refers to the timeline's silence by its recorded id.
    ids.push(("042256fa-0382-42d3-83a7-4fbb77301750".to_owned(), "s1".to_owned()));
    for (place, recorded_call) in calls.iter().enumerate() {
        let now = TimestampMs(at(REQUESTED_AT).0 + i64::try_from(place).expect("few"));
        let (method, path) = (
            recorded_call["method"].as_str().expect("a text"),
            recorded_call["path"].as_str().expect("a text"),
        );
        let path = ids.iter().fold(path.to_owned(), |path, (recorded, ours)| path.replace(recorded, ours));
        let body = translate(&recorded_call["request"], &ids, &to_simulated_time);
        let new_id = format!("{place:08}-0000-4000-8000-000000000000");
        let WriteResponse { response: ApiResponse { status, body }, changes } =
            call(&server, method, &path, &body, now, &new_id);
        server.commit(changes);
        let body = body.unwrap_or(json!(""));
        if let (Some(recorded), Some(ours)) =
            (recorded_call["response"]["silenceID"].as_str(), body["silenceID"].as_str())
            && !ids.iter().any(|(known, _)| known == recorded)
        {
            ids.push((recorded.to_owned(), ours.to_owned()));
        }
        let want = without_times(&recorded_call["response"], &ids);
        let got = without_times(&body, &[]);
        if recorded_call["status"] != status || got != want {
            failures.push(format!(
                "{method} {path}\n got {status} {got}\nwant {} {want}",
                recorded_call["status"]
            ));
        }
    }
    super::finish(&failures, calls.len(), 32);
}
