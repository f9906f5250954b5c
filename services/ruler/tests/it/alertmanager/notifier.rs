//! Tests of the notifier's extensions to Alertmanager and of its behaviour during failovers.

use std::sync::Arc;

use saturn_model::{MatchOp, TimestampMs};
use saturn_ruler::alertmanager::check::{timeline, warnings};
use saturn_ruler::alertmanager::config::AlertmanagerConfig;
use saturn_ruler::alertmanager::matchers::LabelSet;
use saturn_ruler::alertmanager::notifier::{DeliveryOutcome, NotifierSettings, PostedAlert, SilenceRequest};
use saturn_ruler::alertmanager::state::{Acknowledgement, AcknowledgementSubject, Delivery};

use super::timeline::{Failover, Server, at};

pub(super) const CONFIG: &str = "
route: {receiver: a, group_by: [alertname], group_wait: 2s, group_interval: 6s, repeat_interval: 15s}
receivers:
  - name: a
    webhook_configs: [{url: 'http://x.example.com/hook'}]
";

pub(super) fn posted(name: &str, ends_at: Option<TimestampMs>) -> PostedAlert {
    let labels = LabelSet::from([("alertname".to_owned(), name.to_owned())]);
    PostedAlert { labels, ends_at, ..PostedAlert::default() }
}

pub(super) fn server(config: &str) -> Server {
    Server::new(config, NotifierSettings::default(), Failover::Never)
}

/// Advances the clock and returns the deliveries as pairs of seconds and reason.
pub(super) fn run(server: &mut Server, until: f64) -> Vec<(i64, &'static str)> {
    let mut seen = Vec::new();
    server.run(at(until), |now, delivery| {
        seen.push(((now.0 - at(0.0).0) / 1000, delivery.notifications[0].reason.as_str()));
        DeliveryOutcome::Delivered { receipt: None }
    });
    seen
}

pub(super) fn post(server: &mut Server, now: f64, alert: PostedAlert) {
    server.commit(server.notifier.receive(at(now), [alert]));
}

#[test]
fn silenced_resolution_is_sent_to_previously_notified_targets() {
    let mut server = server(CONFIG);
    post(&mut server, 0.0, posted("X", None));
    assert_eq!(run(&mut server, 3.0), [(2, "first notification")]);
    let wanted = SilenceRequest {
        id: String::new(),
        matchers: vec![("alertname".into(), MatchOp::Regex, "X|Y".into())],
        starts_at: at(3.0),
        ends_at: at(100.0),
        created_by: "ann".into(),
        comment: "known".into(),
    };
    let (_, changes) = server.notifier.set_silence(at(3.0), &wanted, "s").expect("valid");
    server.commit(changes);
    post(&mut server, 3.0, posted("Y", None));
    assert_eq!(run(&mut server, 30.0), [], "silenced alerts are not repeated");
    post(&mut server, 30.0, posted("X", Some(at(30.0))));
    post(&mut server, 30.0, posted("Y", Some(at(30.0))));
    assert_eq!(run(&mut server, 60.0), [(32, "all alerts resolved")], "nobody knows of Y");
    assert_eq!(
        server.notifier.next_wake(),
        Some(at(32.0 + 30.0)),
        "only the memory of the notification is left"
    );
}

#[test]
fn acknowledged_groups_are_not_repeated() {
    let mut server = server(CONFIG);
    post(&mut server, 0.0, posted("X", None));
    run(&mut server, 3.0);
    let id = saturn_ruler::template::fingerprint(&posted("X", None).labels);
    let acknowledgement = Acknowledgement {
        subject: AcknowledgementSubject::Alert(id),
        by: "ann".into(),
        comment: "on it".into(),
        at: at(3.0),
        until: at(40.0),
    };
    server.commit(server.notifier.acknowledge(acknowledgement.clone()).expect("the alert exists"));
    assert_eq!(run(&mut server, 50.0), [(44, "repeat interval elapsed")], "from 40 s on nobody takes care");
    let nothing =
        Acknowledgement { subject: AcknowledgementSubject::Group("none".into()), ..acknowledgement };
    assert_eq!(server.notifier.acknowledge(nothing), None);
}

#[test]
fn failover_resends_with_the_same_id() {
    let mut server = server(CONFIG);
    post(&mut server, 0.0, posted("X", None));
    let now = at(2.0);
    assert_eq!(server.notifier.take_deliveries(now), [], "nothing is sent before it is committed");
    server.commit(server.notifier.tick(now));
    let sent = server.notifier.take_deliveries(now);
    assert_eq!(sent.len(), 1);
    assert_eq!(server.notifier.take_deliveries(now), [], "one node sends once");
    server.restart();
    let again = server.notifier.take_deliveries(at(3.0));
    assert_eq!(again, sent, "the outcome was not committed");
    server.commit(server.notifier.record_outcome(
        at(3.0),
        &again[0].id,
        &DeliveryOutcome::Delivered { receipt: None },
    ));
    server.restart();
    assert_eq!(server.notifier.take_deliveries(at(4.0)), []);
    assert_eq!(run(&mut server, 9.0), []);
}

#[test]
fn slow_failover_or_late_outcome_keeps_the_id() {
    let mut server = server(CONFIG);
    post(&mut server, 0.0, posted("X", None));
    server.commit(server.notifier.tick(at(2.0)));
    let sent = server.notifier.take_deliveries(at(2.0));
    assert!(sent[0].deadline < at(30.0));
    server.restart();
    server.commit(server.notifier.tick(at(60.0)));
    assert_eq!(server.notifier.take_deliveries(at(60.0)), sent);
    server.commit(server.notifier.tick(at(120.0)));
    server.commit(server.notifier.record_outcome(
        at(120.0),
        &sent[0].id,
        &DeliveryOutcome::Delivered { receipt: None },
    ));
    server.commit(server.notifier.tick(at(121.0)));
    assert_eq!(server.notifier.take_deliveries(at(121.0)), [], "the late outcome counts");
}

#[test]
fn rate_limit_combines_emails_and_queues_webhooks() {
    let config = "
global: {smtp_smarthost: 'h:25', smtp_from: a@x.org}
route: {receiver: a, group_by: [alertname], group_wait: 0s}
receivers:
  - name: a
    webhook_configs: [{url: 'http://x.example.com/hook'}]
    email_configs: [{to: b@x.org}]
";
    let mut server = server(config);
    let settings = NotifierSettings { per_second: 1, burst: 1, ..NotifierSettings::default() };
    server.notifier.configure(Arc::new(AlertmanagerConfig::parse(config).expect("valid")), settings);
    let alerts = (0..100).map(|number| posted(&format!("X{number}"), None));
    server.commit(server.notifier.receive(at(0.0), alerts));
    let mut sent: Vec<(TimestampMs, Delivery)> = Vec::new();
    server.run(at(120.0), |now, delivery| {
        sent.push((now, delivery.clone()));
        DeliveryOutcome::Delivered { receipt: None }
    });
    let count = |kind: &str| sent.iter().filter(|(_, delivery)| delivery.target.kind == kind).count();
    assert_eq!((count("webhook"), count("email")), (100, 2));
    let reports = |kind: &str| -> usize {
        sent.iter()
            .filter(|(_, delivery)| delivery.target.kind == kind)
            .map(|(_, sent)| sent.notifications.len())
            .sum()
    };
    assert_eq!((reports("webhook"), reports("email")), (100, 100), "none is lost");
    let at_once = sent.iter().filter(|(now, delivery)| *now == at(0.0) && delivery.target.kind == "webhook");
    assert_eq!(at_once.count(), 50);
    assert_eq!(sent.last().map(|(now, _)| *now), Some(at(1.0)), "the queue moves by 50 a second");
}

#[test]
fn config_reload_sends_no_duplicates() {
    let mut server = server(CONFIG);
    post(&mut server, 0.0, posted("X", None));
    run(&mut server, 3.0);
    let changed =
        CONFIG.replace("group_by: [alertname]", "group_by: [alertname], routes: [{matchers: [a=b]}]");
    server.notifier.configure(
        Arc::new(AlertmanagerConfig::parse(&changed).expect("valid")),
        NotifierSettings::default(),
    );
    server.commit(server.notifier.regroup(at(4.0)));
    assert_eq!(run(&mut server, 19.0), []);
    assert_eq!(run(&mut server, 21.0), [(20, "repeat interval elapsed")]);
}

#[test]
fn alert_resolves_after_resolve_timeout() {
    let mut server = server(CONFIG);
    post(&mut server, 0.0, posted("X", None));
    let reasons: Vec<&str> = run(&mut server, 400.0).into_iter().map(|(_, reason)| reason).collect();
    assert_eq!(reasons.last(), Some(&"all alerts resolved"));
}

#[test]
fn config_check_says_if_nobody_is_notified() {
    let config = AlertmanagerConfig::parse("{route: {receiver: a}, receivers: [{name: a}]}").expect("valid");
    let events = timeline(&Arc::new(config), &LabelSet::new(), at(0.0));
    assert!(matches!(&events[..], [only] if only.description.starts_with("nobody is notified")));
}

#[test]
fn config_check_shows_the_notification_timeline() {
    let config = Arc::new(AlertmanagerConfig::parse(CONFIG).expect("valid"));
    let labels = LabelSet::from([("alertname".to_owned(), "X".to_owned())]);
    let shown: Vec<String> = timeline(&config, &labels, at(0.0)).iter().map(ToString::to_string).collect();
    let want = [
        "      0s  alert 1 fires",
        "      2s  a by webhook: firing 1 (first notification)",
        "      3s  alert 2 fires",
        "      8s  a by webhook: firing 1 2 (new alerts added)",
        "     26s  a by webhook: firing 1 2 (repeat interval elapsed)",
        "     27s  alert 1 ends",
        "     27s  alert 2 ends",
        "     32s  a by webhook: resolved 1 2 (all alerts resolved)",
    ];
    assert_eq!(shown, want);
    let warnings = warnings(&config);
    assert_eq!(
        warnings,
        ["repeat_interval 15s is only checked every group_interval (6s), so notifications repeat every 18s"]
    );
}

#[test]
fn new_receiver_is_notified_of_existing_alerts_after_group_wait() {
    let mut server = server(
        "{route: {receiver: nobody, group_by: [alertname], group_wait: 1s}, receivers: [{name: nobody}]}",
    );
    post(&mut server, 0.0, posted("X", None));
    assert_eq!(run(&mut server, 10.0), []);
    server
        .notifier
        .configure(Arc::new(AlertmanagerConfig::parse(CONFIG).expect("valid")), NotifierSettings::default());
    server.commit(server.notifier.regroup(at(10.0)));
    assert_eq!(run(&mut server, 20.0), [(12, "first notification")]);
}
