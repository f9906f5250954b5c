//! Scans series that are stored more than once: in several tenants, or under the aliases of a metric. The copies are in
//! unrelated shards, so this node reads and merges their samples, a few series at a time.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use saturn_cluster::tasks::read_blocking;
use saturn_model::{
    Fingerprint, Labels, METRIC_NAME, MetricAliases, QueryWindows, SampleBudget, Selection, SeriesColumns,
    TenantId,
};
use saturn_replication::{ListBounds, ReadPosition, Subset};

use crate::error::QueryError;
use crate::scans::job::ScanError;
use crate::scans::part::{Feed, Part, ScanContext};
use crate::scans::quorum::{FIRST_READ_SERIES, READ_SAMPLES_MAX, READ_SERIES_MAX, note_gaps};

/// A series of the result, and where it is stored: the index of each selection, with the labels that it has there.
struct Copies {
    labels: Labels,
    stored: Vec<(usize, Labels)>,
}

/// Scans the part's selection in these tenants. Returns `false`, and reads no samples, if each series is stored once, under
/// the selected name.
pub(crate) async fn scan(
    part: &Arc<Part>,
    tenants: &[(&TenantId, MetricAliases)],
    position: Option<&ReadPosition>,
) -> Result<bool, ScanError> {
    let wanted = &part.context.job.selection;
    let budget = Arc::new(SampleBudget::new(0, part.context.job.bytes_max, &part.context.memory()));
    let mut selections = Vec::new();
    let mut found: HashMap<Labels, Vec<(usize, Labels)>> = HashMap::new();

    for (tenant, aliases) in tenants {
        let Some(names) = aliases.selected_by(&wanted.matchers) else { continue };
        let matchers = aliases.selector_of_aliases(&wanted.matchers);
        let matchers =
            matchers.map_err(|error| QueryError::Execution(error.to_string()))?.unwrap_or_default();
        let selection = Selection { tenant: (*tenant).clone(), matchers, ..wanted.clone() };
        for stored in list(part, &selection, &budget).await? {
            // A selector that lists several names of a metric gets each sample once.
            let is_selected = |name: &&str| names.contains(name);
            if let Some(name) = aliases
                .of(stored.metric_name())
                .find(is_selected)
                .filter(|_| !is_selected(&stored.metric_name()))
            {
                let labels = stored.to_builder().set(METRIC_NAME, name).build();
                found.entry(labels).or_default().push((selections.len(), stored.clone()));
            }
        }
        selections.push(selection);
    }

    // An incomplete listing proves nothing, and only a result can report that.
    let is_complete = || part.gaps.lock().shards.is_empty();
    let has_aliased = !found.is_empty();
    if !has_aliased && tenants.len() == 1 && is_complete() {
        return Ok(false);
    }
    for (tenant, _) in tenants {
        let selection = Selection { tenant: (*tenant).clone(), ..wanted.clone() };
        for labels in list(part, &selection, &budget).await? {
            found.entry(labels.clone()).or_default().push((selections.len(), labels));
        }
        selections.push(selection);
    }
    if !has_aliased && found.values().all(|stored| stored.len() == 1) && is_complete() {
        return Ok(false);
    }

    let series = Vec::from_iter(found.into_iter().map(|(labels, stored)| Copies { labels, stored }));
    let reader = Reader { part, selections: &selections, position };
    let mut open = &series[..];
    let mut size = FIRST_READ_SERIES;
    while !open.is_empty() {
        let (some, rest) = open.split_at(size.min(open.len()));
        let samples = reader.scan_series(some).await?;
        size = (READ_SAMPLES_MAX / 2 * some.len() / samples.max(1)).clamp(1, READ_SERIES_MAX);
        open = rest;
    }
    Ok(true)
}

async fn list(
    part: &Part,
    selection: &Selection,
    budget: &Arc<SampleBudget>,
) -> Result<Vec<Labels>, QueryError> {
    let selection = Selection { windows: None, ..selection.clone() };
    let listed =
        part.context.serving.coordinator.series(&selection, ListBounds { limit: usize::MAX, budget }).await?;
    Ok(note_gaps(part, listed).items)
}

struct Reader<'a> {
    part: &'a Arc<Part>,
    selections: &'a [Selection],
    position: Option<&'a ReadPosition>,
}

impl Reader<'_> {
    /// Returns the number of samples that it has read.
    async fn scan_series(&self, series: &[Copies]) -> Result<usize, ScanError> {
        let ScanContext { job, .. } = &*self.part.context;
        let budget = Arc::new(SampleBudget::new(usize::MAX, job.bytes_max, &self.part.context.memory()));
        // Only complete copies can be merged exactly.
        let has_several = series.iter().any(|copies| copies.stored.len() > 1);
        let Selection { start, end, windows, .. } = job.selection;
        let complete = windows.map(|_| QueryWindows::for_raw_samples(start.0, end.0));
        let merged = self.read(series, if has_several { complete } else { windows }, &budget).await?;

        let samples = merged.iter().map(SeriesColumns::weight).sum();
        let part = Arc::clone(self.part);
        read_blocking(move || evaluate(&part, &merged)).await.map_err(QueryError::from)??;
        Ok(samples)
    }

    async fn read(
        &self,
        series: &[Copies],
        windows: Option<QueryWindows>,
        budget: &Arc<SampleBudget>,
    ) -> Result<Vec<SeriesColumns>, QueryError> {
        let ScanContext { job, serving, .. } = &*self.part.context;
        let mut wanted: BTreeMap<usize, HashMap<&Labels, &Labels>> = BTreeMap::new();
        for Copies { labels, stored } in series {
            for (index, stored) in stored {
                wanted.entry(*index).or_default().insert(stored, labels);
            }
        }

        let mut merged: BTreeMap<&Labels, SeriesColumns> = BTreeMap::new();
        for (index, results_of) in wanted {
            let selection = Selection { windows, ..self.selections[index].clone() };
            let fingerprint = |stored: &&Labels| Fingerprint::of(&selection.tenant, stored.as_encoded());
            let subset = Subset {
                shards: serving.coordinator.tenant(&selection.tenant).read_shards.ids().into_iter().collect(),
                series: Some(Arc::new(results_of.keys().map(fingerprint).collect())),
            };

            let found = serving
                .coordinator
                .select_subset(&selection, &subset, job.series_max, budget, self.position)
                .await?;
            for copy in note_gaps(self.part, found) {
                if let Some(labels) = results_of.get(&copy.labels) {
                    let first = || SeriesColumns { labels: (*labels).clone(), ..copy.clone() };
                    merged.entry(labels).and_modify(|known| known.merge_copy(&copy)).or_insert_with(first);
                }
            }
        }
        Ok(merged.into_values().collect())
    }
}

fn evaluate(part: &Part, all: &[SeriesColumns]) -> Result<(), ScanError> {
    let mut feed = Feed::new(part);
    for series in all {
        feed.add(Fingerprint::of(&part.context.job.selection.tenant, series.labels.as_encoded()), series)?;
    }
    feed.finish()
}
