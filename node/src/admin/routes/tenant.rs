//! The routes that configure and delete tenants.

use axum::http::StatusCode;
use saturn_api::parameters::{DRY_RUN, LABEL_FILTERS, Parameter, choice, flag, text, time};
use saturn_api::{Endpoint, Routes};
use saturn_proto::report::{TenantReport, TenantShardsReport};

use super::AdminRoutes;
use crate::admin::{storage, tenants};

const TENANT: Parameter = text("name", "The tenant.").in_path();
const CONDITIONS: &str = "reference/http-api.md#conditional-changes";
const CONFIRM: Parameter = flag(
    "confirm",
    "Makes the change even if stored samples expire by it. Otherwise it then fails with 409.",
);
const SETTING_CHANGES: [Parameter; 7] = [
    TENANT,
    text("set", "`NAME=VALUE`.").repeated().example("series_max=1000000"),
    text("unset", "A setting to reset.").repeated(),
    text("expect", "`NAME=VALUE`. Fails with 409 unless `GET` returns this value.").repeated(),
    CONFIRM,
    DRY_RUN,
    text(
        "assume",
        "`TENANT:set:NAME=VALUE` or `TENANT:unset:NAME`, with an empty tenant for the defaults. A dry run assumes \
         that this change was made before.",
    )
    .repeated()
    .example(":set:retention=1y"),
];
const INGEST_CHANGES: [Parameter; 5] = [
    TENANT,
    text("text", "The new settings, as YAML."),
    flag("reset", "Removes the settings."),
    text("expect_text", "Fails with 409 unless these settings are in effect."),
    CONFIRM,
];

pub(super) fn settings() -> AdminRoutes {
    let list = Endpoint::get(
        "/api/v1/admin/tenants",
        "Lists the default settings, and then the tenants with their own.",
    )
    .returns::<Vec<TenantReport>>();
    let show = Endpoint::get("/api/v1/admin/tenants/{name}", "Returns all settings of a tenant.")
        .parameters(&[TENANT])
        .returns::<TenantReport>();
    let change = |path, summary| {
        Endpoint::post(path, summary)
            .manual(CONDITIONS)
            .parameters(&SETTING_CHANGES)
            .returns::<TenantReport>()
    };
    let ingest = |endpoint: Endpoint| endpoint.manual("ingest/relabeling.md").returns::<String>();
    let get_ingest = |path, summary| ingest(Endpoint::get(path, summary)).parameters(&[TENANT]);
    let set_ingest = |path, summary| ingest(Endpoint::post(path, summary)).parameters(&INGEST_CHANGES);

    Routes::new()
        .route(tenants::list, list)
        .route(tenants::show, show)
        .route(tenants::change, change("/api/v1/admin/tenants", "Changes the default settings."))
        .route(tenants::change, change("/api/v1/admin/tenants/{name}", "Changes the settings of a tenant."))
        .route(
            tenants::ingest,
            get_ingest("/api/v1/admin/ingest", "Returns the default ingest settings as YAML."),
        )
        .route(
            tenants::ingest,
            get_ingest("/api/v1/admin/ingest/{name}", "Returns a tenant's ingest settings as YAML."),
        )
        .route(
            tenants::set_ingest,
            set_ingest("/api/v1/admin/ingest", "Replaces the default ingest settings."),
        )
        .route(
            tenants::set_ingest,
            set_ingest("/api/v1/admin/ingest/{name}", "Replaces a tenant's ingest settings."),
        )
}

/// The routes that restrict what tenants may query.
pub(super) fn rules() -> AdminRoutes {
    const SOURCES_PATH: &str = "/api/v1/admin/tenants/{name}/rule_sources";

    let sources = Endpoint::get(SOURCES_PATH, "Lists the other tenants that a tenant's rules may query.");
    let change_sources = Endpoint::post(SOURCES_PATH, "Changes the tenants that a tenant's rules may query.")
        .manual("alerting/rules.md#query-other-tenants-and-regions")
        .parameters(&[
            text("add", "A tenant to add.").repeated(),
            text("remove", "A tenant to remove.").repeated(),
        ]);
    let block = Endpoint::post("/api/v1/admin/blocked_queries/{action}", "Blocks or unblocks queries.")
        .manual("operate/tenant-isolation.md#block-a-query")
        .parameters(&[
            choice("action", &["add", "remove"], "Whether to block or to unblock.").in_path(),
            text("query", "The query."),
            text("regex", "A regular expression for queries, instead of `query`."),
            text("reason", "The explanation for users."),
            text("tenant", "The tenant. Default: all."),
            text(
                "expect_reason",
                "Fails with 409 unless the query is blocked with this reason, or if empty, is not blocked.",
            ),
        ])
        .returns::<TenantReport>();

    Routes::new()
        .route(tenants::rule_sources, sources)
        .route(tenants::change_rule_sources, change_sources)
        .each(|endpoint| endpoint.parameters(&[TENANT]).returns::<Vec<String>>())
        .route(tenants::change_blocked_queries, block)
}

pub(super) fn shards() -> AdminRoutes {
    let endpoint =
        Endpoint::get("/api/v1/admin/tenants/{name}/shards", "Lists the shards that a tenant uses.");
    Routes::new().route(tenants::shards, endpoint.parameters(&[TENANT]).returns::<TenantShardsReport>())
}

pub(super) fn series_deletion() -> AdminRoutes {
    let endpoint = Endpoint::post_or_put(
        "/api/v1/admin/tsdb/delete_series",
        "Deletes samples of the tenant on all replicas.",
    )
    .manual("operate/deletion.md#delete-series")
    .parameters(&[
        text("match[]", "A series selector.").required().repeated(),
        time("start", "The first sample to delete."),
        time("end", "The last one."),
    ])
    .parameters(&LABEL_FILTERS)
    .returns_status(StatusCode::NO_CONTENT);
    Routes::new().route(storage::delete_series, endpoint)
}

pub(super) fn deletion() -> AdminRoutes {
    let endpoint = Endpoint::post(
        "/api/v1/admin/tenants/{name}/delete",
        "Deletes all data of a tenant, and suspends it.",
    )
    .manual("concepts/multi-tenancy.md#delete-a-tenant")
    .parameters(&[TENANT, DRY_RUN])
    .returns::<TenantReport>();
    Routes::new().route(tenants::delete, endpoint)
}
