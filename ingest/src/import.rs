//! The bulk import API, which stores history as segments, past the head, the WAL, the HA tracker and live limits.
//!
//! A batch has some series of one day. `batch.rs` validates and relabels them. Then the replicas report what they have of
//! these series, `reconcile.rs` removes that, and the rest is encoded once and stored on a quorum. A quorum decides what is
//! new, because a replica that has missed a live sample would let an imported one take its place. On request,
//! `replace.rs` lets the batch win instead.
//!
//! `counts.rs` serves the verification, and `progress.rs` keeps the checkpoints of clients. `copied.rs` stores the history
//! that a tenant's other region sends.

mod batch;
pub(crate) mod copied;
mod counts;
pub(crate) mod day_lease;
pub(crate) mod progress;
mod reconcile;
mod replace;
mod rounding;
mod samples;
pub(crate) mod tier_marks;

use std::collections::BTreeMap;

use saturn_api::parameters::{DRY_RUN, count, flag, text};
use saturn_api::{Endpoint, Filtering, Permission, RouteGroup, Routes};
use saturn_cluster::imports::protocol::{
    BATCH_TYPE, BatchReport, COUNTS_PATH, CountReport, CountRequest, ImportStatus, LIST_PATH, PROGRESS_PATH,
    ProgressUpdate, SAMPLES_PATH,
};
use saturn_ring::AccessScope;

use crate::protocols::EXTRA_LABEL;
use crate::state::Ingest;

const JSON_BYTES_MAX: usize = 512 << 10;

impl Ingest {
    /// The routes of the bulk import API.
    pub fn import_routes(&self) -> Vec<RouteGroup> {
        let group = |scope, filtering, routes: Routes<Ingest>| {
            let routes = routes.each(|endpoint| endpoint.manual("migrate/history.md"));
            RouteGroup::new(Permission::Tenant(scope), filtering, routes.with_state(self.clone()))
        };
        vec![
            group(AccessScope::Write, Filtering::Applied, sample_routes()).unmetered(),
            group(AccessScope::Write, Filtering::Applied, progress_routes()).body_limit(JSON_BYTES_MAX),
            group(AccessScope::Read, Filtering::Rejected, read_routes()).body_limit(JSON_BYTES_MAX),
        ]
    }
}

fn sample_routes() -> Routes<Ingest> {
    let endpoint = Endpoint::post(SAMPLES_PATH, "Stores a batch of one day for `saturnctl import`.")
        .parameters(&[
            count("day", "The start of the day in UTC, in Unix milliseconds.").required(),
            flag(
                "interleave",
                "Adds samples between those of another writer, instead of only filling its gaps.",
            ),
            flag("replace", "Replaces stored samples. The batch must have all samples that its series have on this day."),
            count("start", "With `replace`: the first millisecond that the batch covers, if it is after the start of the day."),
            count("end", "With `replace`: the last millisecond that it covers, if it is before the end of the day."),
            flag("rounded", "The source has rounded the values."),
            DRY_RUN,
            EXTRA_LABEL,
        ])
        .body(BATCH_TYPE)
        .returns::<BatchReport>();
    Routes::new().route(samples::import, endpoint)
}

fn progress_routes() -> Routes<Ingest> {
    let checkpoints = Endpoint::get(PROGRESS_PATH, "Returns the checkpoints of an import.")
        .parameters(&[text("name", "The name of the import.").required()])
        .returns::<BTreeMap<String, String>>();
    let save = Endpoint::post(PROGRESS_PATH, "Saves the status and checkpoints of an import.")
        .json_body::<ProgressUpdate>()
        .returns::<()>();
    Routes::new().route(progress::checkpoints, checkpoints).route(progress::save, save)
}

fn read_routes() -> Routes<Ingest> {
    let count = Endpoint::post(COUNTS_PATH, "Counts the samples of a day by metric.")
        .json_body::<CountRequest>()
        .returns::<CountReport>();
    let list =
        Endpoint::get(LIST_PATH, "Lists the tenant's last 256 imports.").returns::<Vec<ImportStatus>>();
    Routes::new().route(counts::count, count).route(progress::list, list)
}
