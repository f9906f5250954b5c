//! The routes of rules, alerts and SLOs.

mod alertmanager;

use std::sync::Arc;

use axum::http::StatusCode;
use saturn_api::parameters::{
    PARTIAL_RESPONSE, PRECONDITIONS, Parameter, choice, count, duration, flag, text, time,
};
use saturn_api::{Endpoint, Filtering, HTML, Permission, RouteGroup, Routes, TEXT, YAML, form_routes};
use saturn_ring::AccessScope;
use saturn_ruler::rules::{AlertsResponse, RulesResponse};

use super::{acknowledge, alert, backfill, explain, history, notifications, rules, slos};
use crate::ack_link;
use crate::service::Alerting;

type AlertingRoutes = Routes<Arc<Alerting>>;

/// Maximum body size of a request that posts alerts.
const ALERTS_BYTES_MAX: usize = 16 << 20;

const NAMESPACE: Parameter = text("namespace", "The namespace of the rule group.");
const GROUP: Parameter = text("group", "The name of the rule group.");
const FROM_REPLICA: Parameter =
    flag("partial_response", "If the shard has no leader, returns a replica's copy, which may be outdated.");
const ACKNOWLEDGEMENT: [Parameter; 2] = [
    text("comment", "A note for the history."),
    duration("for", "How long repeat notifications are paused. Default: `1d`."),
];
const EVENTS: [Parameter; 4] = [
    text("match[]", "A selector for the labels.").repeated(),
    time("start", "The start of the time range. Default: a day before its end."),
    time("end", "Its end. Default: now."),
    count("limit", "The maximum number of events."),
];

impl Alerting {
    /// The routes of the rules and Alertmanager APIs.
    pub fn routes(self: &Arc<Self>) -> Vec<RouteGroup> {
        let group = |permission, routes: AlertingRoutes| {
            RouteGroup::new(permission, Filtering::Rejected, routes.with_state(Arc::clone(self)))
        };
        let reads = rule_states().merge(alerts()).merge(slo_reads()).merge(alertmanager::reads());
        let management = [rule_groups(), rule_operations(), annotation_changes(), slo_changes()];
        let management = management.into_iter().fold(alertmanager::management(), Routes::merge);

        vec![
            group(Permission::Public, form_routes(links())).root_only(),
            group(Permission::Tenant(AccessScope::Read), form_routes(reads)),
            group(Permission::Tenant(AccessScope::Alerts), alertmanager::writes())
                .body_limit(ALERTS_BYTES_MAX),
            group(Permission::Tenant(AccessScope::Rules), form_routes(management)),
        ]
    }
}

/// The routes of acknowledgement links in notifications.
fn links() -> AlertingRoutes {
    let link = [text("link", "The token of the link.").required().in_url()];
    let show = Endpoint::get(ack_link::PATH, "Shows the page behind a notification's acknowledgement link.")
        .parameters(&link)
        .returns_media(HTML);
    let submit = Endpoint::post(ack_link::PATH, "Acknowledges the alerts of a notification's link.")
        .parameters(&link)
        .parameters(&[text("by", "The name of the person.").required()])
        .parameters(&ACKNOWLEDGEMENT)
        .returns_media(TEXT);
    Routes::new().route(acknowledge::show, show).route(acknowledge::submit, submit)
}

fn rule_states() -> AlertingRoutes {
    let rules = Endpoint::get("/api/v1/rules", "Lists the rule groups with their state, as in Prometheus.")
        .manual("alerting/rules.md")
        .parameters(&[
            choice("type", &["alert", "record"], "Lists only rules of this type."),
            text("rule_name[]", "Lists only rules with one of these names.").repeated(),
            text("rule_group[]", "Lists only these groups.").repeated(),
            text("file[]", "Lists only these namespaces.").repeated(),
            text("match[]", "A selector for the labels of the rules.").repeated(),
            flag("exclude_alerts", "Omits the active alerts."),
            count("group_limit", "The number of groups per page."),
            text("group_next_token", "The `groupNextToken` of the previous page."),
        ])
        .parameters(&PARTIAL_RESPONSE)
        .returns::<RulesResponse>();
    let active = Endpoint::get("/api/v1/alerts", "Lists the pending and firing alerts, as in Prometheus.")
        .parameters(&PARTIAL_RESPONSE)
        .returns::<AlertsResponse>();
    let why =
        Endpoint::get("/api/v1/alerts/why", "Explains each evaluation of an alerting rule in a time range.")
            .parameters(&[
                NAMESPACE.required(),
                GROUP.required(),
                text("rule", "The name of the rule.").required(),
                count("index", "Its position in the group, if several rules have that name."),
                time("start", "The start of the time range. Default: an hour before its end."),
                time("end", "Its end. Default: now."),
            ])
            .returns::<explain::Explanations>();

    Routes::new().route(rules::rules, rules).route(rules::alerts, active).route(explain::explain_alert, why)
}

fn alerts() -> AlertingRoutes {
    let one = Endpoint::get(
        "/api/v1/alert/{fingerprint}",
        "Returns one alert with its rule, notifications and history.",
    )
    .manual("alerting/incidents.md#the-page-of-an-alert")
    .parameters(&[
        text("fingerprint", "The fingerprint of its labels, in hexadecimal.").in_path(),
        time("start", "Makes the history begin a week before this time."),
    ])
    .parameters(&PARTIAL_RESPONSE)
    .returns::<alert::AlertDetails>();
    let status = Endpoint::get(
        "/api/v1/alerts/notifications",
        "Lists the failing receivers and the acknowledged alerts.",
    )
    .returns::<notifications::NotificationReport>();
    let events = Endpoint::get("/api/v1/alerts/history", "Lists the events of alerts, newest first.")
        .parameters(&EVENTS)
        .parameters(&PARTIAL_RESPONSE)
        .returns::<history::History>();
    let annotations = Endpoint::get("/api/v1/annotations", "Lists the annotations of graphs, newest first.")
        .parameters(&EVENTS)
        .parameters(&PARTIAL_RESPONSE)
        .returns::<history::History>();

    Routes::new()
        .route(alert::show, one)
        .route(notifications::status, status)
        .route(history::history, events)
        .route(history::annotations, annotations)
}

fn annotation_changes() -> AlertingRoutes {
    let add = Endpoint::post("/api/v1/annotations", "Adds an annotation, such as a deployment.")
        .parameters(&[
            text("text", "Its text.").required(),
            text("label", "`NAME=VALUE`.").repeated(),
            time("time", "Its time. Default: now."),
        ])
        .returns::<history::AddedAnnotation>();
    let delete = Endpoint::delete("/api/v1/annotations", "Deletes the annotations in a time range.")
        .parameters(&[
            time("start", "The start of the range.").required(),
            time("end", "Its end.").required(),
        ])
        .returns::<history::DeletedAnnotations>();

    Routes::new().route(history::annotate, add).route(history::delete_annotations, delete)
}

/// The configuration API of Mimir and Cortex.
fn rule_groups() -> AlertingRoutes {
    let of_namespace = |new: fn(&str, &'static str) -> Endpoint, rest: &str, summary| {
        let [mimir, cortex, api] = ["/config/v1/rules", "/rules", "/api/v1/rules"]
            .map(|prefix| format!("{prefix}/{{namespace}}{rest}"));
        new(&mimir, summary).aliases(&[&cortex, &api]).parameters(&[NAMESPACE.in_path(), GROUP.in_path()])
    };
    let all = Endpoint::get("/config/v1/rules", "Returns all rule groups by namespace, as in Mimir.");
    let all_or_error =
        Endpoint::get("/rules", "Returns all rule groups, or 404 if there are none, as in Cortex.");
    let reads = Routes::new()
        .route(rules::all_as_mimir, all)
        .route(rules::all_as_cortex, all_or_error)
        .route(
            rules::show_namespace,
            of_namespace(Endpoint::get, "", "Returns the rule groups of a namespace."),
        )
        .route(
            rules::show_group,
            of_namespace(Endpoint::get, "/{group}", "Returns a rule group, with an `ETag`."),
        )
        .each(|endpoint| endpoint.parameters(&[FROM_REPLICA]).returns_media(YAML));

    let set = of_namespace(Endpoint::post, "", "Stores a rule group.").manual("alerting/rules.md").body(YAML);
    let changes = Routes::new()
        .route(rules::set_group, set)
        .route(rules::delete_group, of_namespace(Endpoint::delete, "/{group}", "Deletes a rule group."))
        .each(|endpoint| endpoint.parameters(&PRECONDITIONS))
        .route(
            rules::delete_namespace,
            of_namespace(Endpoint::delete, "", "Deletes the rule groups of a namespace."),
        )
        .each(|endpoint| endpoint.returns_json::<rules::Accepted>(StatusCode::ACCEPTED));
    reads.merge(changes)
}

fn rule_operations() -> AlertingRoutes {
    let alerts = [
        text("match", "A selector for their labels."),
        text("fingerprint", "Instead of `match`, selects exactly this alert."),
    ];
    let begin = Endpoint::post("/api/v1/alerts/acknowledge", "Acknowledges alerts.")
        .parameters(&alerts)
        .parameters(&[text("by", "The name of the person. Default: the caller.")])
        .parameters(&ACKNOWLEDGEMENT)
        .returns::<acknowledge::AcknowledgedCount>();
    let end = Endpoint::post("/api/v1/alerts/unacknowledge", "Ends the acknowledgement of alerts.")
        .parameters(&alerts)
        .returns::<acknowledge::AcknowledgedCount>();
    let backfill = Endpoint::post(
        "/api/v1/alerting/backfill",
        "Evaluates recording rules over the past, for a few seconds.",
    )
    .parameters(&[
        NAMESPACE.required(),
        GROUP.required(),
        count("rule", "The position of one rule in the group, from 0. Default: all recording rules."),
        flag(
            "events",
            "Of an SLO, backfills only the events. Its ratios need those of the period before their range.",
        ),
        time("start", "The start of the time range, or the `next` of the previous response.").required(),
        time("end", "Its end.").required(),
    ])
    .returns::<backfill::BackfillProgress>();
    let versions = Endpoint::get(
        "/api/v1/alerting/versions",
        "Lists the versions of a rule group, or without parameters of the Alertmanager configuration.",
    )
    .parameters(&[NAMESPACE, GROUP])
    .returns::<history::ConfigVersions>();

    Routes::new()
        .route(acknowledge::begin, begin)
        .route(acknowledge::end, end)
        .route(backfill::backfill, backfill)
        .route(history::versions, versions)
}

const SLO_PATH: &str = "/api/v1/slos/{service}/{name}";
const SLO: [Parameter; 2] =
    [text("service", "The service of the SLO.").in_path(), text("name", "Its name.").in_path()];

fn slo_reads() -> AlertingRoutes {
    let list = Endpoint::get("/api/v1/slos", "Lists the SLOs with their state.")
        .manual("alerting/slos.md")
        .parameters(&[
            text("service", "Lists only the SLOs of this service."),
            text("name", "Lists only the SLOs with this name."),
            time("time", "The time of the state. Default: now."),
            time(
                "since",
                "With `time`, the attainment is that since this time, instead of that of the SLO's period.",
            ),
        ])
        .parameters(&PARTIAL_RESPONSE)
        .returns::<slos::SloStatuses>();
    let show = Endpoint::get(SLO_PATH, "Returns an SLO in Sloth's format, with an `ETag`.")
        .parameters(&SLO)
        .parameters(&[FROM_REPLICA])
        .returns_media(YAML);
    Routes::new().route(slos::list, list).route(slos::show, show)
}

fn slo_changes() -> AlertingRoutes {
    let set = Endpoint::post("/api/v1/slos", "Stores SLOs. If one is invalid, none is stored.")
        .manual("alerting/slos.md")
        .body(YAML);
    let delete =
        Endpoint::delete(SLO_PATH, "Deletes an SLO, and keeps its recorded series.").parameters(&SLO);

    Routes::new()
        .route(slos::set, set)
        .route(slos::delete, delete)
        .each(|endpoint| endpoint.parameters(&PRECONDITIONS).returns::<slos::ChangedSlos>())
}
