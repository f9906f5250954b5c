//! The routes of the ring, the archive, and the reports that merge those of all nodes.

use saturn_api::parameters::{DRY_RUN, Parameter, choice, count, duration, flag, text, time};
use saturn_api::{Endpoint, Routes};
use saturn_proto::report::{
    ArchiveReport, HistoryEntry, MissingRangeReport, OwnersReport, PlanReport, QueryCostsReport,
    RecoveryReport, RejectionsReport, RestorePlanReport, ShardReport,
};

use super::AdminRoutes;
use crate::admin::{archive, missing, query_costs, rejections, ring};

const ACTION: Parameter = choice(
    "action",
    &["drain", "undrain", "forget", "replace", "replication", "cells", "shards", "pause", "resume"],
    "The change of the ring.",
);
const CHANGE: [Parameter; 6] = [
    text("node", "The node to `drain`, `undrain` or `forget`."),
    text("old", "The node to `replace`."),
    text("new", "Its replacement."),
    count("factor", "For `replication`, the replication factor."),
    text("cell", "For `cells`, the nodes of one cell, separated by commas.").repeated(),
    count("count", "For `shards`, the new number of shards."),
];
const SHARD: Parameter = count("shard", "Limits the request to this shard.");
const RESTORE: [Parameter; 8] = [
    time("time", "The time of the state to restore. Default: the latest."),
    duration(
        "samples",
        "Raw samples that are older stay in the archive, and are read from there. Default: `30d`.",
    ),
    text("tenant", "Restores only this tenant."),
    text("match[]", "Restores only these of its series.").repeated(),
    time("start", "Restores only samples from this time."),
    time("end", "Restores only samples until this time."),
    flag("read_only", "Leaves the archive to the cluster that owns it."),
    flag("with_settings", "Also replaces settings, keys, rules and dashboards."),
];

pub(super) fn ring_status() -> AdminRoutes {
    let plan = Endpoint::get(
        "/api/v1/status/ring/plan",
        "Lists the moves that have not begun, or that a change would cause.",
    )
    .parameters(&[ACTION])
    .parameters(&CHANGE)
    .returns::<PlanReport>();
    let history =
        Endpoint::get("/api/v1/status/ring/history", "Lists the changes of the member list, oldest first.")
            .returns::<Vec<HistoryEntry>>();
    let owners = Endpoint::get(
        "/api/v1/status/ring/owners",
        "Returns the nodes that hold a series of the request's tenant.",
    )
    .parameters(&[text("match[]", "All labels of the series.").required().example("up")])
    .returns::<OwnersReport>();
    let shards = Endpoint::get("/api/v1/status/shards", "Lists the shards with their replicas.")
        .parameters(&[
            SHARD,
            flag("digest", "Adds digests of the node's data. Requires `admin` for all tenants."),
        ])
        .returns::<Vec<ShardReport>>();
    let missing = Endpoint::get("/api/v1/status/shards/missing", "Lists the time ranges that replicas lack.")
        .manual("concepts/replication.md#missing-ranges")
        .returns::<Vec<MissingRangeReport>>();

    Routes::new()
        .route(ring::plan, plan)
        .route(ring::history, history)
        .route(ring::owners, owners)
        .route(ring::shards, shards)
        .route(missing::list, missing)
}

fn rejections_endpoint(path: &str, summary: &'static str) -> Endpoint {
    Endpoint::get(path, summary)
        .manual("operate/troubleshooting.md#where-are-my-samples")
        .parameters(&[
            time("start", "Lists the senders with a rejection since then. Default: a day ago."),
            count("limit", "The maximum number of records. Default: 200. Maximum: 1,000."),
        ])
        .returns::<RejectionsReport>()
}

pub(super) fn own_rejections() -> AdminRoutes {
    let endpoint =
        rejections_endpoint("/api/v1/rejections", "Lists the rejected writes of the request's tenants.");
    Routes::new().route(rejections::of_tenants, endpoint)
}

pub(super) fn activity() -> AdminRoutes {
    let rejected =
        rejections_endpoint("/api/v1/status/rejections", "Lists the rejected writes of all tenants.");
    let costs = Endpoint::get("/api/v1/status/query_costs", "Lists the most expensive queries.")
        .manual("operate/monitoring.md#slow-and-expensive-queries")
        .parameters(&[
            choice("sort", &["duration", "count", "samples", "memory"], "The cost. Default: `duration`."),
            duration("last", "The period. Default and maximum: `24h`."),
            text("tenant", "Lists only the queries of this tenant."),
            count("limit", "The maximum number of queries. Default: 20. Maximum: 200."),
        ])
        .returns::<QueryCostsReport>();
    let archive = Endpoint::get(
        "/api/v1/status/archive",
        "Returns the contents of the archive, and each node's progress.",
    )
    .manual("operate/backup.md")
    .returns::<ArchiveReport>();

    Routes::new()
        .route(rejections::of_all, rejected)
        .route(query_costs::list, costs)
        .route(archive::status, archive)
}

pub(super) fn ring_changes() -> AdminRoutes {
    let change =
        Endpoint::post("/api/v1/admin/ring/{action}", "Changes the ring, and returns the resulting plan.")
            .manual("operate/scaling.md")
            .parameters(&[ACTION.in_path(), flag("force", "Makes a change that loses data or a quorum.")])
            .parameters(&CHANGE)
            .returns::<PlanReport>();
    let recover = Endpoint::post(
        "/api/v1/admin/recover",
        "Forms a new cluster from the nodes that survived the loss of a majority.",
    )
    .parameters(&[text("lost", "All other members, separated by commas."), DRY_RUN])
    .returns::<RecoveryReport>();
    let accept = Endpoint::post(
        "/api/v1/admin/shards/accept_loss",
        "Gives up the missing ranges that have no source.",
    )
    .manual("concepts/replication.md#missing-ranges")
    .parameters(&[SHARD, flag("force", "Gives up all missing ranges.")])
    .returns::<Vec<MissingRangeReport>>();

    Routes::new()
        .route(ring::change, change)
        .route(ring::recover, recover)
        .route(missing::accept_loss, accept)
}

pub(super) fn archive_changes() -> AdminRoutes {
    let restore = Endpoint::post("/api/v1/admin/archive/restore", "Starts a restore.")
        .manual("operate/backup.md#restore")
        .parameters(&RESTORE)
        .returns::<()>();
    let plan = Endpoint::post("/api/v1/admin/archive/restore/plan", "Returns the plan of a restore.")
        .parameters(&RESTORE)
        .returns::<RestorePlanReport>();
    let save = Endpoint::post("/api/v1/admin/archive/save", "Starts to bring the archive up to date.")
        .manual("operate/backup.md")
        .parameters(&[
            flag("all", "Includes the windows that are not over."),
            flag("accept_loss", "Replaces objects that the store has lost with the nodes' samples."),
            text("damaged", "An object to replace.").repeated(),
        ])
        .returns::<ArchiveReport>();

    Routes::new()
        .route(archive::restore, restore)
        .route(archive::plan_restore, plan)
        .route(archive::save, save)
}
