//! Merges the responses of several replicas into one result.
//!
//! The functions are pure, and the result does not depend on the order of the responses. If replicas have
//! different samples for the same timestamp, `saturn_model::resolve` decides.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hash;

use saturn_model::{Exemplar, Labels, LimitedList, MetricMetadata, SeriesColumns, SeriesExemplars};

use crate::{LabelItems, LabelsResponse};

/// Merges the responses into one series per label set, in any order.
pub(crate) fn merge_series(responses: Vec<Vec<SeriesColumns>>) -> Vec<SeriesColumns> {
    let mut merged: Vec<SeriesColumns> = Vec::with_capacity(responses.first().map_or(0, Vec::len));
    let mut index_of: HashMap<Labels, usize> = HashMap::with_capacity(merged.capacity());
    for series in responses.into_iter().flatten() {
        match index_of.entry(series.labels.clone()) {
            Entry::Occupied(entry) => {
                merged[*entry.get()].merge_copy(&series);
            }
            Entry::Vacant(entry) => {
                entry.insert(merged.len());
                merged.push(series);
            }
        }
    }
    merged
}

/// Joins the series of different shards, sorted by labels. A series can be in several shards after the tenant's
/// number of shards has changed.
pub(crate) fn join_series(shards: Vec<Vec<SeriesColumns>>) -> Vec<SeriesColumns> {
    let mut joined = Vec::with_capacity(shards.iter().map(Vec::len).sum());
    shards.into_iter().for_each(|mut series| joined.append(&mut series));
    // This moves each series only once, which matters because they are large. The parts of a series are joined in
    // the order of time.
    joined.sort_by_cached_key(|series| (series.labels.clone(), series.timestamps.first().copied()));
    joined.dedup_by(|later, first| {
        let same = later.labels == first.labels;
        if same {
            first.merge_copy(later);
        }
        same
    });
    joined
}

/// Returns the distinct label sets, sorted.
pub(crate) fn merge_label_sets(responses: Vec<LabelsResponse>) -> LimitedList<Labels> {
    merge_listed(responses, |items| match items {
        LabelItems::Series(sets) => sets,
        _ => Vec::new(),
    })
}

/// Returns the distinct metadata entries, sorted by metric.
pub(crate) fn merge_metadata(responses: Vec<LabelsResponse>) -> LimitedList<MetricMetadata> {
    merge_listed(responses, |items| match items {
        LabelItems::Metadata(metadata) => metadata,
        _ => Vec::new(),
    })
}

/// Returns the distinct exemplars, sorted by series and timestamp.
pub(crate) fn merge_exemplars(responses: Vec<LabelsResponse>) -> Vec<SeriesExemplars> {
    let mut merged: BTreeMap<Labels, BTreeSet<Exemplar>> = BTreeMap::new();
    for response in responses {
        if let LabelItems::Exemplars(series) = response.items {
            for SeriesExemplars { labels, exemplars } in series {
                merged.entry(labels).or_default().extend(exemplars);
            }
        }
    }
    let series = |(labels, exemplars): (Labels, BTreeSet<Exemplar>)| SeriesExemplars {
        labels,
        exemplars: exemplars.into_iter().collect(),
    };
    merged.into_iter().map(series).collect()
}

fn merge_listed<T: Ord + Hash>(
    responses: Vec<LabelsResponse>,
    items: fn(LabelItems) -> Vec<T>,
) -> LimitedList<T> {
    let truncated = responses.iter().any(|response| response.truncated);
    // Each replica has the same items, and sorting their copies would take longer than hashing them.
    let distinct: foldhash::HashSet<T> =
        responses.into_iter().flat_map(|response| items(response.items)).collect();
    let mut items = Vec::from_iter(distinct);
    items.sort_unstable();
    LimitedList { items, truncated }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(name: &str, samples: &[(i64, f64)]) -> SeriesColumns {
        SeriesColumns::floats(
            Labels::from_pairs([("__name__", name)]).expect("valid"),
            samples.iter().map(|(t, _)| *t).collect(),
            samples.iter().map(|(_, v)| *v).collect(),
        )
    }

    fn view(merged: &[SeriesColumns]) -> Vec<(&str, &[i64], &[f64])> {
        merged.iter().map(|s| (s.labels.metric_name(), &s.timestamps[..], &s.values[..])).collect()
    }

    #[test]
    fn series_from_several_shards_is_merged() {
        let series = |name: &str, times: &[i64]| {
            let labels = Labels::from_pairs([("__name__", name)]).expect("valid");
            let values = times.iter().map(|time| *time as f64).collect();
            SeriesColumns::floats(labels, times.to_vec(), values)
        };
        let shards = vec![
            vec![series("b", &[1, 3]), series("a", &[7])],
            vec![series("b", &[2, 3])],
            vec![series("c", &[5]), series("b", &[0])],
        ];
        let joined = join_series(shards);
        let found: Vec<_> = joined.iter().map(|s| (s.labels.metric_name(), s.timestamps.clone())).collect();
        assert_eq!(found, [("a", vec![7]), ("b", vec![0, 1, 2, 3]), ("c", vec![5])]);
    }

    #[test]
    fn responses_merge_in_any_order() {
        let a = vec![series("up", &[(1, 1.0), (3, 3.0)]), series("b", &[(1, 1.0)])];
        let b = vec![series("a", &[(5, 5.0)]), series("up", &[(2, 2.0), (3, 4.0)])];
        let merge = |responses| join_series(vec![merge_series(responses)]);
        let merged = merge(vec![a.clone(), b.clone()]);
        let expected: [(&str, &[i64], &[f64]); 3] =
            [("a", &[5], &[5.0]), ("b", &[1], &[1.0]), ("up", &[1, 2, 3], &[1.0, 2.0, 4.0])];
        assert_eq!(view(&merged), expected);
        assert_eq!(view(&merge(vec![b, a])), expected);
        assert!(merge_series(Vec::new()).is_empty());
    }

    #[test]
    fn exemplars_and_metadata_are_merged() {
        let exemplar = |time| Exemplar {
            timestamp: saturn_model::TimestampMs(time),
            value: f64::NAN,
            labels: Labels::empty(),
        };
        let response = |items| LabelsResponse { items, truncated: false };
        let of = |name: &str, times: &[i64]| SeriesExemplars {
            labels: Labels::from_pairs([("__name__", name)]).expect("valid"),
            exemplars: times.iter().map(|time| exemplar(*time)).collect(),
        };
        let responses = [vec![of("b", &[2, 3]), of("a", &[1])], vec![of("b", &[1, 3])]];
        let merged = merge_exemplars(responses.map(|all| response(LabelItems::Exemplars(all))).into());
        assert_eq!(merged, [of("a", &[1]), of("b", &[1, 2, 3])]);

        let metadata = |metric: &str, help: &str| MetricMetadata {
            metric: metric.into(),
            kind: saturn_model::MetricType::Gauge,
            help: help.into(),
            unit: String::new(),
        };
        let responses =
            [vec![metadata("b", "x")], vec![metadata("b", "x"), metadata("a", "y"), metadata("b", "y")]];
        let merged = merge_metadata(responses.map(|all| response(LabelItems::Metadata(all))).into());
        assert_eq!(merged.items, [metadata("a", "y"), metadata("b", "x"), metadata("b", "y")]);
    }

    #[test]
    fn label_sets_are_merged() {
        let set = |name: &str| Labels::from_pairs([("__name__", name)]).expect("valid");
        let sets = |names: &[&str], truncated| LabelsResponse {
            items: LabelItems::Series(names.iter().map(|name| set(name)).collect()),
            truncated,
        };
        let merged = merge_label_sets(vec![sets(&["b", "a"], false), sets(&["b"], false)]);
        assert_eq!((merged.items, merged.truncated), (vec![set("a"), set("b")], false));
        assert!(merge_label_sets(vec![sets(&["b"], false), sets(&["b"], true)]).truncated);
    }
}
