//! The stored records of erasures: `erasures/open/ID` until all copies are done, and then `erasures/done/TIME-ID`.

use saturn_cluster::families::{Backup, KeyFamily, Quota, Standby, family};
use saturn_cluster::store::{ShardStore, StoreError, put, remove};
use saturn_model::{ErasedSeries, TenantId};
use saturn_proto::report::{ErasedCopyReport, ErasureReport};
use saturn_ring::NodeId;
use serde::{Deserialize, Serialize};

pub(crate) const ENTRIES: KeyFamily =
    family("erasures/*/*", Quota::BoundedBy("10,000 finished erasures"), Backup::OnChange, Standby::Local);
const OPEN: &str = "erasures/open/";
const DONE: &str = "erasures/done/";
const DONE_MAX: usize = 10_000;

/// The names of the copies.
pub(super) const SAMPLES: &str = "samples";
pub(super) const ALERTS: &str = "alerts";
pub(super) const ARCHIVE: &str = "archive";
pub(super) const NODE_PREFIX: &str = "node ";
pub(super) const REGION_PREFIX: &str = "region ";

pub(super) fn node_copy(node: &NodeId) -> String {
    format!("{NODE_PREFIX}{node}")
}

/// An erasure in one region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Erasure {
    pub(super) series: ErasedSeries,
    pub(super) report: ErasureReport,
    /// The number of the tenant's replicated deletions once rules could no longer write the series.
    pub(super) deletions: u64,
    /// A hash of the last restores of all shards when the samples were deleted.
    pub(super) restores: u64,
}

impl Erasure {
    /// An erasure that has not reached any of these copies.
    pub(super) fn new(series: ErasedSeries, report: ErasureReport, copies: &[String]) -> Self {
        let report =
            ErasureReport { tenant: series.tenant.to_string(), finished: None, copies: Vec::new(), ..report };
        let mut erasure = Self { series, report, deletions: 0, restores: 0 };
        erasure.update_copies(copies);
        erasure
    }

    /// Adds the copies that are new, and leaves out the nodes and standbys that were removed before their turn.
    pub(super) fn update_copies(&mut self, current: &[String]) {
        let copies = &mut self.report.copies;
        let may_leave = |name: &str| name.starts_with(NODE_PREFIX) || name.starts_with(REGION_PREFIX);
        copies
            .retain(|copy| copy.finished.is_some() || !may_leave(&copy.name) || current.contains(&copy.name));
        for name in current {
            if copies.iter().all(|copy| copy.name != *name) {
                copies.push(ErasedCopyReport { name: name.clone(), finished: None, waiting_for: None });
            }
        }
    }

    pub(super) fn is_done(&self, name: &str) -> bool {
        self.report.copies.iter().all(|copy| copy.name != name || copy.finished.is_some())
    }

    /// The first copy in this region that is not done.
    pub(super) fn next_local_copy(&self) -> Option<&ErasedCopyReport> {
        self.report
            .copies
            .iter()
            .find(|copy| copy.finished.is_none() && !copy.name.starts_with(REGION_PREFIX))
    }
}

pub(super) fn open(store: &ShardStore) -> Result<Vec<Erasure>, StoreError> {
    store.values(OPEN)
}

/// The erasures of a tenant, or of all, oldest first.
pub(super) fn all(store: &ShardStore, tenant: Option<&TenantId>) -> Result<Vec<Erasure>, StoreError> {
    let mut all: Vec<Erasure> = [store.values(DONE)?, open(store)?].concat();
    all.retain(|erasure| tenant.is_none_or(|tenant| erasure.series.tenant == *tenant));
    all.sort_by(|a, b| a.report.requested.cmp(&b.report.requested));
    Ok(all)
}

/// Stores a new erasure, and returns it. A repeated request gets the erasure that the first one has begun.
pub(super) async fn add(store: &ShardStore, new: &Erasure) -> Result<Erasure, StoreError> {
    let is_same = |known: &Erasure| {
        known.report.id == new.report.id || known.series == new.series && !known.is_done(ALERTS)
    };
    if let Some(known) = open(store)?.into_iter().find(is_same) {
        return Ok(known);
    }
    save(store, new).await.map(|()| new.clone())
}

pub(super) async fn save(store: &ShardStore, erasure: &Erasure) -> Result<(), StoreError> {
    let ErasureReport { id, finished, .. } = &erasure.report;
    let Some(finished) = finished else {
        return store.commit(vec![put(format!("{OPEN}{id}"), erasure)]).await;
    };

    let oldest = store.scan(DONE)?.into_iter().rev().skip(DONE_MAX - 1).map(|(key, _)| remove(key));
    let moved = [put(format!("{DONE}{finished}-{id}"), erasure), remove(format!("{OPEN}{id}"))];
    store.commit(moved.into_iter().chain(oldest).collect()).await
}
