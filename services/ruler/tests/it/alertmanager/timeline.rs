//! Replays a recorded hour of notifications on a simulated clock.

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_model::{MatchOp, TimestampMs};
use saturn_ruler::alertmanager::config::{AlertmanagerConfig, Channel};
use saturn_ruler::alertmanager::matchers::LabelSet;
use saturn_ruler::alertmanager::notifier::{
    DeliveryOutcome, Notifier, NotifierSettings, PostedAlert, SilenceRequest,
};
use saturn_ruler::alertmanager::state::{Delivery, NotifierRecord, NotifierState, StateChange};
use serde_json::{Value, json};

/// The start time of a simulation.
const START_MS: i64 = 1_700_000_000_000;

/// Whether the notifier is rebuilt from its stored records after each step.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Failover {
    Never,
    AfterEachStep,
}

/// A minimal server that commits changes, applies them and sends deliveries.
pub(super) struct Server {
    pub(super) notifier: Notifier,
    config: Arc<AlertmanagerConfig>,
    settings: NotifierSettings,
    failover: Failover,
}

impl Server {
    pub(super) fn new(config: &str, settings: NotifierSettings, failover: Failover) -> Self {
        let config = Arc::new(AlertmanagerConfig::parse(config).expect("valid"));
        let notifier = Notifier::new(Arc::clone(&config), settings.clone(), NotifierState::default());
        Self { notifier, config, settings, failover }
    }

    /// Commits changes, passing them through JSON as a replicated log would.
    pub(super) fn commit(&mut self, changes: Vec<StateChange>) {
        let log = serde_json::to_string(&changes).expect("changes can be written");
        self.notifier.apply(serde_json::from_str::<Vec<StateChange>>(&log).expect("changes can be read"));
        if self.failover == Failover::AfterEachStep {
            self.restart();
        }
    }

    /// Simulates a failover: rebuilds the notifier from the committed records alone.
    pub(super) fn restart(&mut self) {
        let records: Vec<&NotifierRecord> = self.notifier.state().records().collect();
        let saved = serde_json::to_string(&records).expect("rows can be written");
        let state = NotifierState::from_records(
            serde_json::from_str::<Vec<NotifierRecord>>(&saved).expect("rows can be read"),
        );
        self.notifier = Notifier::new(Arc::clone(&self.config), self.settings.clone(), state);
    }

    /// Advances the clock to `end`, and takes the outcome of each delivery from `respond`.
    pub(super) fn run(
        &mut self,
        end: TimestampMs,
        mut respond: impl FnMut(TimestampMs, &Delivery) -> DeliveryOutcome,
    ) {
        let mut steps = 0;
        while let Some(wake) = self.notifier.next_wake().filter(|wake| *wake < end) {
            steps += 1;
            assert!(steps < 100_000, "the notifier always wants to be woken at {wake:?}");
            self.commit(self.notifier.tick(wake));
            for delivery in self.notifier.take_deliveries(wake) {
                let outcome = respond(wake, &delivery);
                self.commit(self.notifier.record_outcome(wake, &delivery.id, &outcome));
            }
        }
    }
}

pub(super) fn at(seconds: f64) -> TimestampMs {
    TimestampMs(START_MS + (seconds * 1000.0).round() as i64)
}

/// The path of the receiver's URL.
fn path(server: &Server, delivery: &Delivery) -> String {
    let integration = server.config.receiver(&delivery.target.receiver).expect("known").integrations.iter();
    let webhook = integration.filter(|integration| integration.channel.kind() == delivery.target.kind);
    match &webhook.clone().nth(delivery.target.index).expect("known").channel {
        Channel::Webhook(webhook) => {
            let url = webhook.url.value.reveal();
            url[url.find(".com").expect("a host") + 4..].to_owned()
        }
        other => format!("/{}", other.kind()),
    }
}

/// The status that a mock receiver returns. `/fail/500/4` returns 500 four times, and then 200.
fn status(path: &str, calls: usize) -> u16 {
    let parts: Vec<&str> = path.split('/').collect();
    match parts.as_slice() {
        [_, "fail", code, times] if calls <= times.parse().expect("a number") => {
            code.parse().expect("a code")
        }
        _ => 200,
    }
}

fn delivery_summary(delivery: &Delivery) -> (Value, Value, Value) {
    let notification = &delivery.notifications[0];
    let state = |resolved: bool| if resolved { "resolved" } else { "firing" };
    let name = |labels: &LabelSet| labels.get("i").unwrap_or(&labels["alertname"]).clone();
    let alerts: BTreeMap<String, &str> = notification
        .alerts
        .iter()
        .map(|alert| (name(&alert.labels), state(alert.resolved_at.is_some())))
        .collect();
    let all_resolved = notification.alerts.iter().all(|alert| alert.resolved_at.is_some());
    (json!(state(all_resolved)), json!(notification.reason.as_str()), json!(alerts))
}

/// Feeds a recorded event to the notifier.
pub(super) fn feed(server: &mut Server, event: &Value) {
    let now = at(event["t"].as_f64().expect("a time"));
    let labels = |value: &Value| serde_json::from_value::<LabelSet>(value.clone()).expect("labels");
    if let Some(silence) = event.get("silence") {
        let matchers =
            labels(silence).into_iter().map(|(name, value)| (name, MatchOp::Equal, value)).collect();
        let wanted = SilenceRequest {
            id: String::new(),
            matchers,
            starts_at: now,
            ends_at: TimestampMs(now.0 + event["seconds"].as_i64().expect("a number") * 1000),
            created_by: "ann".into(),
            comment: "known".into(),
        };
        let (_, changes) = server.notifier.set_silence(now, &wanted, "s1").expect("a valid silence");
        server.commit(changes);
    } else {
        let resolved = event.get("resolve").is_some();
        let alert = PostedAlert {
            labels: labels(event.get("fire").or(event.get("resolve")).expect("an alert")),
            ends_at: Some(if resolved { now } else { TimestampMs(now.0 + 600_000) }),
            starts_at: (!resolved).then_some(now),
            generator_url: "http://p/graph".into(),
            ..PostedAlert::default()
        };
        server.commit(server.notifier.receive(now, [alert]));
    }
}

fn replay(failover: Failover) {
    let file = super::recorded("recorded/notification-timeline.json");
    let settings = NotifierSettings { resolve_suppressed: false, ..NotifierSettings::default() };
    let mut server = Server::new(file["config"].as_str().expect("a text"), settings, failover);
    let events = file["events"].as_array().expect("a list");
    let (mut calls, mut sent) = (BTreeMap::<String, usize>::new(), Vec::new());
    let last = events.iter().map(|event| event["t"].as_f64().expect("a time")).fold(0.0, f64::max);
    let inputs = events.iter().filter(|event| event.get("out").is_none());
    for event in inputs.map(Some).chain([None]) {
        let now = at(event.map_or(last + 0.5, |event| event["t"].as_f64().expect("a time")));
        let known =
            Server::new(file["config"].as_str().expect("a text"), NotifierSettings::default(), failover);
        server.run(now, |now, delivery| {
            let path = path(&known, delivery);
            let calls = calls.entry(path.clone()).or_default();
            *calls += 1;
            let status = status(&path, *calls);
            sent.push((now, path, status, delivery.attempts, delivery_summary(delivery)));
            match status {
                200 => DeliveryOutcome::Delivered { receipt: None },
                500.. => DeliveryOutcome::Retry { after_ms: None, sent: 0 },
                _ => DeliveryOutcome::Failed,
            }
        });
        let Some(event) = event else {
            break;
        };
        feed(&mut server, event);
    }
    compare(events, sent);
}

type SentRequest = (TimestampMs, String, u16, u32, (Value, Value, Value));

fn compare(events: &[Value], mut sent: Vec<SentRequest>) {
    let (mut checks, mut failures) = (0, Vec::new());
    for event in events.iter().filter(|event| event.get("out").is_some()) {
        checks += 1;
        let time = at(event["t"].as_f64().expect("a time"));
        let want = (event["status"].clone(), event["reason"].clone(), event["alerts"].clone());
        let found = sent.iter().position(|(at, path, status, attempts, seen)| {
            // Retry backoffs are random, so only the order of retries is compared.
            let in_time = *attempts > 0 || (at.0 - time.0).abs() <= 100;
            in_time && event["out"] == **path && event["answered"] == *status && *seen == want
        });
        match found {
            Some(place) => drop(sent.remove(place)),
            None => failures.push(format!("missing: {event}")),
        }
    }
    let unexpected = |(at, path, status, _, seen): &SentRequest| {
        format!("unexpected: {:.2} {path} {status} {seen:?}", (at.0 - START_MS) as f64 / 1000.0)
    };
    failures.extend(sent.iter().map(unexpected));
    super::finish(&failures, checks, 27);
}

#[test]
fn conformance_timeline() {
    replay(Failover::Never);
}

#[test]
fn conformance_timeline_with_failover_at_each_step() {
    replay(Failover::AfterEachStep);
}
