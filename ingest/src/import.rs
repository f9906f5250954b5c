//! The bulk import API, which stores history as segments, past the head, the WAL, the HA tracker and live limits.
//!
//! A batch has some series of one day. `batch.rs` validates and relabels them. Then the replicas report what they have of
//! these series, `reconcile.rs` removes that, and the rest is encoded once and stored on a quorum. A quorum decides what is
//! new, because a replica that has missed a live sample would let an imported one take its place.
//!
//! `counts.rs` serves the verification, and `progress.rs` keeps the checkpoints of clients. `copied.rs` stores the history
//! that a tenant's other region sends.

mod batch;
pub(crate) mod copied;
mod counts;
pub(crate) mod day_lease;
pub(crate) mod progress;
mod reconcile;
mod rounding;
mod samples;
pub(crate) mod tier_marks;

use axum::Router;
use axum::routing::{get, post};
use saturn_api::{Filtering, Permission, RouteGroup};
use saturn_cluster::imports::protocol::{COUNTS_PATH, LIST_PATH, PROGRESS_PATH, SAMPLES_PATH};
use saturn_ring::AccessScope;

use crate::state::Ingest;

const JSON_BYTES_MAX: usize = 512 << 10;

impl Ingest {
    /// The routes of the bulk import API.
    pub fn import_routes(&self) -> Vec<RouteGroup> {
        let group = |scope, filtering, routes: Router<Ingest>| {
            RouteGroup::new(Permission::Tenant(scope), filtering, routes.with_state(self.clone()))
        };
        let samples = Router::new().route(SAMPLES_PATH, post(samples::import));
        let progress = Router::new().route(PROGRESS_PATH, get(progress::checkpoints).post(progress::save));
        let reads =
            Router::new().route(COUNTS_PATH, post(counts::count)).route(LIST_PATH, get(progress::list));
        vec![
            group(AccessScope::Write, Filtering::Applied, samples).unmetered(),
            group(AccessScope::Write, Filtering::Applied, progress).body_limit(JSON_BYTES_MAX),
            group(AccessScope::Read, Filtering::Rejected, reads).body_limit(JSON_BYTES_MAX),
        ]
    }
}
