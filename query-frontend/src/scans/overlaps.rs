//! Scans series that are stored more than once: in several tenants, or under the aliases of a metric. The copies are in
//! unrelated shards, so this node reads and merges their samples, a few series at a time.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use saturn_cluster::tasks::read_blocking;
use saturn_model::{
    Fingerprint, Labels, METRIC_NAME, MetricAliases, RETRACTION_BITS, SampleBudget, Selection, SeriesColumns,
    TenantId, is_stale_nan,
};
use saturn_replication::{ListBounds, ReadPosition, Subset};

use crate::error::QueryError;
use crate::scans::job::ScanError;
use crate::scans::part::{Feed, Part, ScanContext};
use crate::scans::quorum::{FIRST_READ_SERIES, READ_SAMPLES_MAX, READ_SERIES_MAX, note_gaps};

/// How long a sample counts as the value of its series by default.
const LOOKBACK_MS: i64 = 300_000;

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
        let merged = self.read(series, &budget).await?;

        let samples = merged.iter().map(SeriesColumns::weight).sum();
        let part = Arc::clone(self.part);
        read_blocking(move || evaluate(&part, &merged)).await.map_err(QueryError::from)??;
        Ok(samples)
    }

    async fn read(
        &self,
        series: &[Copies],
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
            let selection = &self.selections[index];
            let fingerprint = |stored: &&Labels| Fingerprint::of(&selection.tenant, stored.as_encoded());
            let subset = Subset {
                shards: serving.coordinator.tenant(&selection.tenant).read_shards.ids().into_iter().collect(),
                series: Some(Arc::new(results_of.keys().map(fingerprint).collect())),
            };

            let found = serving
                .coordinator
                .select_subset(selection, &subset, job.series_max, budget, self.position)
                .await?;
            for copy in note_gaps(self.part, found) {
                let Some(&labels) = results_of.get(&copy.labels) else { continue };
                match merged.entry(labels) {
                    Entry::Occupied(mut known) => merge(known.get_mut(), copy),
                    Entry::Vacant(place) => {
                        _ = place.insert(SeriesColumns { labels: labels.clone(), ..copy })
                    }
                }
            }
        }
        Ok(merged.into_values().collect())
    }
}

/// The end of one copy does not end the series while the other one continues.
fn merge(known: &mut SeriesColumns, mut other: SeriesColumns) {
    let markers = [overtaken_markers(known, &other), overtaken_markers(&other, known)];
    for (series, markers) in [&mut *known, &mut other].into_iter().zip(markers) {
        markers.into_iter().for_each(|at| series.values[at] = f64::from_bits(RETRACTION_BITS));
        series.remove_retractions();
    }
    known.merge_copy(&other);
}

/// The positions of the stale markers at whose times `other` has a value.
fn overtaken_markers(series: &SeriesColumns, other: &SeriesColumns) -> Vec<usize> {
    let has_value = |time_ms: i64| {
        let latest = other.timestamps.partition_point(|own_ms| *own_ms <= time_ms).checked_sub(1);
        latest
            .is_some_and(|at| time_ms - other.timestamps[at] < LOOKBACK_MS && !is_stale_nan(other.values[at]))
    };
    let follows_gap = |at: usize| series.omitted.counts.get(at).is_some_and(|count| *count > 0);
    let is_overtaken = |at: &usize| {
        is_stale_nan(series.values[*at]) && !follows_gap(*at) && has_value(series.timestamps[*at])
    };
    (0..series.values.len()).filter(is_overtaken).collect()
}

fn evaluate(part: &Part, all: &[SeriesColumns]) -> Result<(), ScanError> {
    let mut feed = Feed::new(part);
    for series in all {
        feed.add(Fingerprint::of(&part.context.job.selection.tenant, series.labels.as_encoded()), series)?;
    }
    feed.finish()
}

#[cfg(test)]
mod tests {
    use saturn_model::STALE_NAN_BITS;

    use super::*;

    #[test]
    fn only_the_last_copy_to_end_ends_the_series() {
        let stale = f64::from_bits(STALE_NAN_BITS);
        let mut old = SeriesColumns::floats(Labels::empty(), vec![10, 30], vec![1.0, stale]);
        merge(&mut old, SeriesColumns::floats(Labels::empty(), vec![20, 40], vec![2.0, stale]));
        assert_eq!(old.timestamps, [10, 20, 40]);
        assert!(is_stale_nan(old.values[2]));
    }
}
