//! Tests alerts with several sources, late alerts, and the ends of suppressed alerts.

use saturn_ruler::alertmanager::notifier::{AlertSource, DeliveryOutcome, PostedAlert};

use super::notifier::{CONFIG, post, posted, run, server};
use super::timeline::{Server, at};

const FIRST: &str = "first notification";
const RESOLVED: &str = "all alerts resolved";

fn rules(group: &str, is_late: bool) -> AlertSource {
    AlertSource::Rules { group: group.to_owned(), is_late }
}

/// An alert that has been firing since second 0, with the time of its evaluation as an annotation.
fn evaluated(second: f64, ends_at: f64) -> PostedAlert {
    let annotations = [("at".to_owned(), second.to_string())].into();
    PostedAlert {
        annotations,
        starts_at: Some(at(0.0)),
        evaluated_at: Some(at(second)),
        ..posted("X", Some(at(ends_at)))
    }
}

fn send(server: &mut Server, source: &AlertSource, now: f64, alert: PostedAlert) {
    server.commit(server.notifier.receive_from(source, at(now), [alert]));
}

#[test]
fn an_alert_resolves_when_its_last_source_ends_it() {
    let (a, b, client) = (rules("a", false), rules("b", false), AlertSource::Client);
    for [first, last] in [[&a, &b], [&a, &client], [&client, &a]] {
        let mut server = server(CONFIG);
        [first, last].into_iter().for_each(|source| send(&mut server, source, 0.0, evaluated(0.0, 3600.0)));
        assert_eq!(run(&mut server, 3.0), [(2, FIRST)]);
        send(&mut server, first, 3.0, evaluated(2.0, 3.0));
        server.restart();
        assert_eq!(run(&mut server, 10.0), []);
        send(&mut server, last, 10.0, evaluated(9.0, 10.0));
        assert_eq!(run(&mut server, 15.0), [(14, RESOLVED)]);
    }
}

#[test]
fn rules_end_their_alerts_across_an_upgrade_and_a_rollback() {
    for [first, last] in
        [[AlertSource::Unknown, rules("a", false)], [rules("a", false), AlertSource::Unknown]]
    {
        let mut server = server(CONFIG);
        send(&mut server, &first, 0.0, evaluated(0.0, 3600.0));
        run(&mut server, 3.0);
        send(&mut server, &last, 3.0, evaluated(2.0, 3.0));
        assert_eq!(run(&mut server, 10.0), [(8, RESOLVED)]);
    }
}

#[test]
fn notifications_have_the_annotations_of_the_latest_evaluation() {
    let (mut server, source, mut seen) = (server(CONFIG), rules("a", false), Vec::new());
    send(&mut server, &source, 0.0, evaluated(0.0, 3600.0));
    assert_eq!(
        server.notifier.receive_from(&source, at(1.0), [evaluated(0.0, 3601.0)]),
        [],
        "nothing is new"
    );
    server.commit(server.notifier.tick(at(2.0)));
    send(&mut server, &source, 2.0, evaluated(2.0, 3602.0));
    send(&mut server, &source, 2.0, evaluated(0.0, 3602.0));
    send(&mut server, &AlertSource::Client, 2.0, evaluated(9.0, 3602.0));
    server.run(at(6.0), |_, delivery| {
        seen.push(delivery.notifications[0].alerts[0].annotations["at"].clone());
        DeliveryOutcome::Retry { after_ms: Some(3000), sent: 0 }
    });
    assert_eq!(seen, ["0", "2"]);
}

#[test]
fn an_incident_from_a_catch_up_is_reported_once() {
    for (duration, expected) in [(20.0, &[(60, FIRST), (62, RESOLVED)][..]), (1.0, &[])] {
        let (mut server, mut seen) = (server(CONFIG), Vec::new());
        for (group, now) in [("old", 60.0), ("new", 70.0)] {
            send(&mut server, &rules(group, true), now, evaluated(0.0, 3600.0));
            send(&mut server, &rules(group, true), now, evaluated(0.0, duration));
            seen.extend(run(&mut server, now + 9.0));
        }
        assert_eq!(seen, expected);
    }
}

#[test]
fn an_outage_gives_a_posted_alert_another_lifetime() {
    for (until_max, resolved_at) in [(100.0, 20), (12.0, 14)] {
        let mut server = server(CONFIG);
        post(&mut server, 0.0, posted("X", Some(at(7.0))));
        run(&mut server, 3.0);
        for _ in 0..2 {
            server.commit(server.notifier.extend_alerts(at(3.0)..at(8.0), at(until_max)));
        }
        assert_eq!(run(&mut server, 30.0), [(resolved_at, RESOLVED)]);
    }
}

#[test]
fn the_end_of_an_inhibited_alert_is_reported() {
    let mut server = server(&format!(
        "{CONFIG}inhibit_rules: [{{source_matchers: [alertname=Down], target_matchers: [alertname!=Down]}}]"
    ));
    post(&mut server, 0.0, posted("X", Some(at(10.0))));
    run(&mut server, 3.0);
    post(&mut server, 3.0, posted("Down", None));
    post(&mut server, 3.0, posted("Unreported", Some(at(10.0))));
    assert_eq!(run(&mut server, 20.0), [(5, FIRST), (14, RESOLVED)]);
}

#[test]
fn a_muted_route_reports_the_end_of_the_whole_incident() {
    let config = |interval: &str| {
        let route = "group_by: [], routes: [{mute_time_intervals: [t]}]";
        CONFIG.replace("group_by: [alertname]", route)
            + &format!("time_intervals: [{{name: t, time_intervals: [{interval}]}}]")
    };
    let (mut unmuted, mut muted, mut seen) =
        (server(&config("{years: ['1999']}")), server(&config("{}")), Vec::new());
    post(&mut unmuted, 0.0, posted("X", Some(at(5.0))));
    post(&mut unmuted, 0.0, posted("Y", Some(at(25.0))));
    assert_eq!(run(&mut unmuted, 3.0), [(2, FIRST)]);
    muted.notifier = unmuted.notifier;
    muted.restart();
    muted.run(at(60.0), |now, delivery| {
        seen.push((now, delivery.notifications[0].reason.as_str(), delivery.notifications[0].alerts.len()));
        DeliveryOutcome::Delivered { receipt: None }
    });
    assert_eq!(seen, [(at(26.0), RESOLVED, 2)]);
}
