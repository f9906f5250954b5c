//! The routes that concern one node.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use saturn_api::parameters::{count, flag, text};
use saturn_api::{Endpoint, Routes, TEXT};
use saturn_proto::report::{NodeReport, QueryReport, ReloadReport, RepairReport, RingReport};

use super::AdminRoutes;
use crate::admin::{queries, ring, status, storage};
use crate::process::exposition::MetricFamily;

/// Health probes for load balancers.
pub(super) fn probes() -> AdminRoutes {
    let recovered = [flag("recovered", "Also fails while the node copies back lost data.")];
    let ready = Endpoint::get(
        "/-/ready",
        "Succeeds if the node can serve reads and writes, and else fails with 503.",
    );
    let mimir_ready = Endpoint::get("/ready", "Like `/-/ready`, with Mimir's text `ready`.");

    Routes::new()
        .route(status::ready, ready.parameters(&recovered))
        .route(status::mimir_ready, mimir_ready.parameters(&recovered))
        .route(status::healthy, Endpoint::get("/-/healthy", "Succeeds while the process runs."))
        .each(|endpoint| endpoint.manual("operate/monitoring.md").returns_media(TEXT))
}

pub(super) fn metrics() -> AdminRoutes {
    let endpoint = Endpoint::get("/metrics", "Returns the node's own metrics.")
        .manual("reference/metrics.md")
        .returns_media(TEXT)
        .returns_media("application/openmetrics-text");
    Routes::new().route(status::metrics, endpoint)
}

pub(super) fn reload() -> AdminRoutes {
    let endpoint = Endpoint::post_or_put("/-/reload", "Reloads the node's settings.")
        .manual("operate/configuration.md")
        .returns::<ReloadReport>();
    Routes::new().route(status::reload, endpoint)
}

pub(super) fn version() -> AdminRoutes {
    let endpoint = Endpoint::get(
        "/api/v1/status/buildinfo",
        "Returns the version, by which clients detect the server type.",
    );
    Routes::new().route(status::buildinfo, endpoint.returns::<status::BuildInfo>())
}

pub(super) fn status() -> AdminRoutes {
    let runtime = Endpoint::get("/api/v1/status/runtimeinfo", "Describes the process, as in Prometheus.");
    let config =
        Endpoint::get("/api/v1/status/config", "Returns the effective settings as a configuration file.");
    let flags = Endpoint::get("/api/v1/status/flags", "Returns the effective settings by flag.");
    let node =
        Endpoint::get("/api/v1/status/node", "Returns the node's health and size, for `saturnctl doctor`.");
    let problems = Endpoint::get("/api/v1/notifications", "Lists the problems that `/-/ready` names.");
    let metrics = Endpoint::get("/api/v1/status/self_metrics", "Returns the node's own metrics as JSON.")
        .parameters(&[text("metric_name_pattern", "A regular expression for their names.")]);
    let members =
        Endpoint::get("/api/v1/status/ring", "Lists the members and their shards, as the node sees them.");
    let running =
        Endpoint::get("/api/v1/status/queries", "Lists the node's running, recent and slow queries.");

    Routes::new()
        .route(status::runtimeinfo, runtime.returns::<status::RuntimeInfo>())
        .route(status::config, config.returns::<status::EffectiveConfig>())
        .route(status::flags, flags.returns::<BTreeMap<String, String>>())
        .route(status::node, node.returns::<NodeReport>())
        .route(status::notifications, problems.returns::<Vec<status::Notification>>())
        .route(status::self_metrics, metrics.returns::<Vec<MetricFamily>>())
        .route(status::ring, members.returns::<RingReport>())
        .route(queries::list, running.returns::<Vec<QueryReport>>())
}

pub(super) fn operations() -> AdminRoutes {
    let kill = Endpoint::post("/api/v1/admin/queries/{id}/kill", "Cancels a query that runs on the node.")
        .parameters(&[text("id", "The ID of the query.").in_path()])
        .returns::<String>();
    let repair = Endpoint::post(
        "/api/v1/admin/repair",
        "Copies the samples that the node lacks from the other replicas.",
    )
    .parameters(&[count("shard", "Repairs only this shard.")])
    .returns::<RepairReport>();
    let clock = Endpoint::post(
        "/api/v1/admin/clock/confirm",
        "Confirms the node's clock after a jump, and returns its time.",
    )
    .returns::<String>();

    Routes::new().route(queries::kill, kill).route(ring::repair, repair).route(ring::confirm_clock, clock)
}

/// The TSDB admin endpoints of Prometheus, and similarly expensive ones.
pub(super) fn storage() -> AdminRoutes {
    let clean = Endpoint::post_or_put(
        "/api/v1/admin/tsdb/clean_tombstones",
        "Frees the space of deleted samples on all nodes.",
    );
    let flush =
        Endpoint::post_or_put("/api/v1/admin/tsdb/flush", "Writes the samples in the node's memory to disk.");
    let compact =
        Endpoint::post_or_put("/api/v1/admin/tsdb/compact", "Runs retention and compaction on the node.")
            .manual("concepts/storage.md#compaction");
    let scrub =
        Endpoint::post_or_put("/api/v1/admin/tsdb/scrub", "Verifies the checksums of all data on the node.")
            .manual("operate/monitoring.md#scrub")
            .returns::<storage::ScrubReport>();

    Routes::new()
        .route(storage::clean_tombstones, clean)
        .route(storage::flush, flush)
        .route(storage::compact, compact)
        .each(|endpoint| endpoint.returns_status(StatusCode::NO_CONTENT))
        .route(storage::scrub, scrub)
}
