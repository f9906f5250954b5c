//! The routes of the built-in Alertmanager.

use axum::http::StatusCode;
use saturn_api::parameters::{PRECONDITIONS, Parameter, flag, text};
use saturn_api::{Endpoint, Routes, YAML};
use saturn_ruler::alertmanager::api::types::{
    AlertmanagerError, AlertmanagerStatus, CreatedSilence, GettableAlert, GettableGroup, GettableReceiver,
    GettableSilence, PostableAlert, PostableSilence,
};

use super::{AlertingRoutes, FROM_REPLICA};
use crate::api::{alertmanager, history, receivers, test_notification};
use crate::rpc::RoutePreview;

const OK: StatusCode = StatusCode::OK;
const CONFIG_PATH: &str = "/am/api/v1/alerts";
const SILENCE_PATH: &str = "/api/v2/silence/{id}";

const SILENCE: Parameter = text("id", "The UUID of the silence.").in_path();
const FILTER: Parameter = text("filter", "A matcher for the labels.").repeated();
const ALERT_FILTERS: [Parameter; 6] = [
    FILTER,
    text("receiver", "A regular expression for the receivers."),
    flag("active", "With `false`, omits the alerts that nothing suppresses."),
    flag("silenced", "With `false`, omits silenced alerts."),
    flag("inhibited", "With `false`, omits inhibited alerts."),
    flag("muted", "With `false`, omits muted alerts."),
];
const LABELS: Parameter = text("label", "`NAME=VALUE`, a label of the alert.").repeated();
const RESOLVED: Parameter = flag("resolved", "Sends the test alert as resolved.");

/// Prometheus and amtool call `/api/v2` at the root, and Grafana below a prefix.
fn of_api_v2(endpoint: Endpoint) -> Endpoint {
    endpoint.also_below(&["/alertmanager", "/am/alertmanager"]).fails_with::<AlertmanagerError>()
}

pub(super) fn reads() -> AlertingRoutes {
    let api_v2 = [
        Endpoint::get("/api/v2/status", "Returns the Alertmanager configuration without its secrets.")
            .returns_json::<AlertmanagerStatus>(OK),
        Endpoint::get("/api/v2/receivers", "Lists the names of the receivers.")
            .returns_json::<Vec<GettableReceiver>>(OK),
        Endpoint::get("/api/v2/alerts", "Lists the firing alerts, as in Alertmanager.")
            .parameters(&ALERT_FILTERS)
            .returns_json::<Vec<GettableAlert>>(OK),
        Endpoint::get("/api/v2/alerts/groups", "Lists the alerts by notification group.")
            .parameters(&ALERT_FILTERS)
            .returns_json::<Vec<GettableGroup>>(OK),
        Endpoint::get("/api/v2/silences", "Lists the silences.")
            .parameters(&[FILTER, text("creator", "Lists only the silences of these authors.").repeated()])
            .returns_json::<Vec<GettableSilence>>(OK),
        Endpoint::get(SILENCE_PATH, "Returns a silence.")
            .parameters(&[SILENCE])
            .returns_json::<GettableSilence>(OK)
            .returns_status(StatusCode::NOT_FOUND),
    ];
    let build_info = Endpoint::get(
        "/am/api/v1/status/buildinfo",
        "Names the application `Grafana Mimir`, which Grafana requires to create a tenant's first contact point.",
    )
    .returns::<alertmanager::AlertmanagerBuild>();
    let receivers =
        Endpoint::get("/api/v1/alerts/receivers", "Lists the receivers, and whether a route uses them.")
            .returns::<receivers::Receivers>();
    let route = Endpoint::get(
        "/api/v1/alerts/route",
        "Returns the receivers of an alert, and when they are notified.",
    )
    .parameters(&[LABELS])
    .returns::<RoutePreview>();

    api_v2
        .into_iter()
        .fold(Routes::new(), |routes, endpoint| routes.route(alertmanager::read, of_api_v2(endpoint)))
        .route(alertmanager::build_info, build_info)
        .route(receivers::list, receivers)
        .route(history::route, route)
}

pub(super) fn writes() -> AlertingRoutes {
    let endpoint = Endpoint::post("/api/v2/alerts", "Receives alerts, as in Alertmanager.")
        .json_body::<Vec<PostableAlert>>()
        .returns_status(OK);
    Routes::new().route(alertmanager::post_alerts, of_api_v2(endpoint))
}

pub(super) fn management() -> AlertingRoutes {
    let silence = Endpoint::post(
        "/api/v2/silences",
        "Creates or updates a silence. Its `ETag` is its quoted `updatedAt`.",
    )
    .parameters(&PRECONDITIONS)
    .parameters(&[text("new_id", "A UUID for a new silence, so that a retry does not create a second one.")])
    .json_body::<PostableSilence>()
    .returns_json::<CreatedSilence>(OK);
    let expire = Endpoint::delete(SILENCE_PATH, "Expires a silence.")
        .parameters(&[SILENCE])
        .returns_status(OK)
        .returns_status(StatusCode::NOT_FOUND);

    let show = Endpoint::get(
        CONFIG_PATH,
        "Returns the Alertmanager configuration and templates as in Mimir, with an `ETag`.",
    )
    .parameters(&[FROM_REPLICA])
    .returns_media(YAML);
    let set = Endpoint::post(
        CONFIG_PATH,
        "Stores the Alertmanager configuration and templates. The response has a line for each warning.",
    )
    .manual("alerting/alertmanager.md")
    .parameters(&PRECONDITIONS)
    .body(YAML)
    .returns_status(StatusCode::CREATED);
    let remove = Endpoint::delete(CONFIG_PATH, "Deletes the Alertmanager configuration and templates.")
        .parameters(&PRECONDITIONS)
        .returns_status(OK);

    let check =
        Endpoint::post("/api/v1/alerts/check", "Validates an Alertmanager configuration without storing it.")
            .parameters(&[
                text("receiver", "Also sends a test notification to this receiver."),
                LABELS,
                RESOLVED,
            ])
            .body(YAML)
            .returns::<receivers::ConfigCheck>();
    let test = Endpoint::post("/api/v1/alerts/test", "Sends a test notification.")
        .manual("alerting/receivers.md")
        .parameters(&[text("receiver", "The name of the receiver.").required(), LABELS, RESOLVED])
        .returns::<test_notification::TestResults>();

    Routes::new()
        .route(alertmanager::post_silence, of_api_v2(silence))
        .route(alertmanager::delete_silence, of_api_v2(expire))
        .route(alertmanager::show, show)
        .route(alertmanager::set, set)
        .route(alertmanager::remove, remove)
        .route(receivers::check, check)
        .route(test_notification::send, test)
}
