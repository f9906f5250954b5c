//! Scans tenants that have some series in common, as when a series has moved from one to another. The copies are in
//! unrelated shards, so this node reads and merges their samples, a few series at a time.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use saturn_cluster::tasks::read_blocking;
use saturn_model::{Fingerprint, Labels, SampleBudget, Selection, SeriesColumns, TenantId};
use saturn_replication::{ListBounds, ReadPosition, Subset};

use crate::error::QueryError;
use crate::scans::job::ScanError;
use crate::scans::part::{Feed, Part, ScanContext};
use crate::scans::quorum::{FIRST_READ_SERIES, READ_SAMPLES_MAX, READ_SERIES_MAX, note_gaps};

/// Scans the part's selection in all these tenants. Returns `false`, and reads no samples, if each series is in only one.
pub(crate) async fn scan(
    part: &Arc<Part>,
    tenants: &[&TenantId],
    position: Option<&ReadPosition>,
) -> Result<bool, ScanError> {
    let ScanContext { job, serving, .. } = &*part.context;
    let budget = Arc::new(SampleBudget::new(0, job.bytes_max, &part.context.memory()));
    let mut tenants_of: HashMap<Labels, Vec<&TenantId>> = HashMap::new();
    for tenant in tenants {
        let bounds = ListBounds { limit: usize::MAX, budget: &budget };
        let listed = serving.coordinator.series(&selection_in(part, tenant), bounds).await;
        for labels in note_gaps(part, listed.map_err(QueryError::from)?).items {
            tenants_of.entry(labels).or_default().push(tenant);
        }
    }
    // An incomplete listing proves nothing, and only a result can report that.
    if tenants_of.values().all(|tenants| tenants.len() == 1) && part.gaps.lock().shards.is_empty() {
        return Ok(false);
    }

    let mut groups: BTreeMap<Vec<&TenantId>, Vec<Labels>> = BTreeMap::new();
    for (labels, tenants) in tenants_of {
        groups.entry(tenants).or_default().push(labels);
    }
    for (tenants, series) in &groups {
        let mut open = &series[..];
        let mut size = FIRST_READ_SERIES;
        while !open.is_empty() {
            let (some, rest) = open.split_at(size.min(open.len()));
            let samples = scan_series(part, tenants, some, position).await?;
            size = (READ_SAMPLES_MAX / 2 * some.len() / samples.max(1)).clamp(1, READ_SERIES_MAX);
            open = rest;
        }
    }
    Ok(true)
}

/// Only complete copies can be merged, so the selection has no windows.
fn selection_in(part: &Part, tenant: &TenantId) -> Selection {
    Selection { tenant: tenant.clone(), windows: None, ..part.context.job.selection.clone() }
}

/// Returns the number of samples that it has read.
async fn scan_series(
    part: &Arc<Part>,
    tenants: &[&TenantId],
    series: &[Labels],
    position: Option<&ReadPosition>,
) -> Result<usize, ScanError> {
    let ScanContext { job, serving, .. } = &*part.context;
    let coordinator = &serving.coordinator;
    let budget = Arc::new(SampleBudget::new(usize::MAX, job.bytes_max, &part.context.memory()));
    let mut copies = Vec::new();
    for tenant in tenants {
        let fingerprints = series.iter().map(|labels| Fingerprint::of(tenant, labels.as_encoded())).collect();
        let shards = coordinator.tenant(tenant).read_shards.ids().into_iter().collect();
        let subset = Subset { shards, series: Some(Arc::new(fingerprints)) };

        let selection = selection_in(part, tenant);
        let found = coordinator.select_subset(&selection, &subset, job.series_max, &budget, position).await;
        copies.extend(note_gaps(part, found.map_err(QueryError::from)?));
    }

    let samples = copies.iter().map(SeriesColumns::weight).sum();
    let part = Arc::clone(part);
    read_blocking(move || evaluate(&part, copies)).await.map_err(QueryError::from)??;
    Ok(samples)
}

fn evaluate(part: &Part, mut copies: Vec<SeriesColumns>) -> Result<(), ScanError> {
    copies.sort_by(|a, b| a.labels.cmp(&b.labels));

    let mut feed = Feed::new(part);
    for same in copies.chunk_by_mut(|a, b| a.labels == b.labels) {
        let (merged, others) = same.split_first_mut().expect("a chunk is not empty");
        for other in others {
            merged.merge_copy(other);
        }
        feed.add(Fingerprint::of(&part.context.job.selection.tenant, merged.labels.as_encoded()), merged)?;
    }
    feed.finish()
}
