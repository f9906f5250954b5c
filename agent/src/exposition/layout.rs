//! Caches the mapping from the lines of an exposition to series. It stays valid as long as the exposition
//! keeps its shape.

use std::cell::RefCell;
use std::collections::HashSet;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use foldhash::fast::FixedState;
use saturn_formats::collection::{ABSENT, Collection, Dictionary, DictionaryEntry, SampleDetail};
use saturn_formats::prometheus::relabel::LabelMap;
use saturn_model::{Buckets, CUSTOM_BUCKETS_SCHEMA, CountKind, Histogram, Labels};

use super::series::{ExposedSeries, RelatedLines};
use super::{Exposition, NO_TIME};

/// Interns the entries of all long-lived dictionaries, because many targets of one kind have nearly the same
/// entries. The second field is the pool's size after the last sweep.
#[derive(Default)]
pub(crate) struct DictionaryPool(RefCell<(HashSet<Arc<DictionaryEntry>>, usize)>);

impl DictionaryPool {
    pub(crate) fn dictionary(&self, series: Vec<DictionaryEntry>) -> Arc<Dictionary> {
        let (entries, swept) = &mut *self.0.borrow_mut();
        if entries.len() > *swept + *swept / 2 {
            entries.retain(|entry| Arc::strong_count(entry) > 1);
            *swept = entries.len();
        }
        Arc::new(Dictionary::with_pool(series, entries))
    }
}

/// Converts a label map to labels, dropping those with an empty name or value.
pub(crate) fn labels_of(map: &LabelMap<'_>) -> Labels {
    let pairs = map.iter().map(|(name, value)| (&name[..], &value[..]));
    Labels::from_pairs(pairs.filter(|(name, _)| !name.is_empty())).expect("a map has each name once")
}

/// The dictionary for one exposition shape, and the line that supplies each series' value.
pub(crate) struct Layout {
    shape_hash: u64,
    pub(crate) dictionary: Arc<Dictionary>,
    lines: Box<[u32]>,
    /// The additional lines of a series, by ascending series index.
    related: Box<[(usize, RelatedLines)]>,
    /// Hashes of the exemplars in the previous collection. Targets repeat an exemplar until they have a new
    /// one.
    exemplars: HashSet<u64>,
}

/// The series of an exposition that survive relabelling, with their final labels.
#[derive(Default)]
pub(crate) struct SelectedSeries {
    series: Vec<DictionaryEntry>,
    lines: Vec<u32>,
    related: Vec<(usize, RelatedLines)>,
}

impl SelectedSeries {
    pub(crate) fn push(&mut self, labels: Labels, exposed: ExposedSeries) {
        if exposed.related != RelatedLines::default() {
            self.related.push((self.lines.len(), exposed.related));
        }
        self.lines.push(exposed.line as u32);
        self.series.push(DictionaryEntry {
            labels,
            metadata: exposed.metadata,
            is_tracked: !exposed.has_time,
        });
    }
}

impl Layout {
    /// Creates a layout. The caller must append the values of `added` to each collection.
    pub(crate) fn new(
        exposition: &Exposition,
        SelectedSeries { mut series, lines, related }: SelectedSeries,
        added: Vec<DictionaryEntry>,
        pool: &DictionaryPool,
    ) -> Self {
        series.extend(added);
        Self {
            shape_hash: exposition.shape_hash(),
            dictionary: pool.dictionary(series),
            lines: lines.into(),
            related: related.into(),
            exemplars: HashSet::new(),
        }
    }

    pub(crate) fn matches(&self, exposition: &Exposition) -> bool {
        self.shape_hash == exposition.shape_hash()
    }

    /// Builds the collection for an exposition that matches this layout.
    pub(crate) fn collection(&mut self, exposition: &Exposition, source: u64, time_ms: i64) -> Collection {
        let mut values = Vec::with_capacity(self.dictionary.iter().len());
        values.extend(self.lines.iter().map(|line| exposition.values[*line as usize]));
        let mut collection = Collection::new(source, Arc::clone(&self.dictionary), time_ms, values);
        if exposition.details.is_empty() && self.related.is_empty() {
            return collection;
        }
        let detail_of = |line: usize| {
            exposition
                .details
                .binary_search_by_key(&line, |(line, _)| *line)
                .ok()
                .map(|at| &exposition.details[at].1)
        };
        let (mut related, before) = (self.related.iter().peekable(), std::mem::take(&mut self.exemplars));
        for (at, line) in self.lines.iter().enumerate() {
            let mut detail = detail_of(*line as usize).cloned().unwrap_or_default();
            if let Some((_, related)) = related.next_if(|(index, _)| *index == at) {
                detail.start_ms =
                    related.start.map_or(detail.start_ms, |line| (exposition.values[line] * 1000.0) as i64);
                if detail.histogram.is_none() && !related.buckets.is_empty() {
                    detail.histogram = custom_buckets(exposition, related).map(Arc::new);
                    let of_buckets = related.buckets.iter().filter_map(|(_, line)| detail_of(*line));
                    detail.exemplars = of_buckets.flat_map(|bucket| bucket.exemplars.clone()).collect();
                    collection.values[at] =
                        detail.histogram.as_ref().map_or(ABSENT, |histogram| histogram.sum);
                }
            }
            detail.exemplars.retain_mut(|exemplar| {
                let hash = FixedState::default().hash_one((
                    at,
                    exemplar.timestamp,
                    exemplar.value.to_bits(),
                    &exemplar.labels,
                ));
                if exemplar.timestamp.0 == NO_TIME {
                    exemplar.timestamp.0 = detail.time_ms.unwrap_or(time_ms);
                }
                self.exemplars.insert(hash) && !before.contains(&hash)
            });
            if detail != SampleDetail::default() {
                collection.details.push((at, detail));
            }
        }
        collection
    }
}

/// Converts a classic histogram to a native one with custom buckets. Returns `None` if its counts are
/// inconsistent.
fn custom_buckets(exposition: &Exposition, lines: &RelatedLines) -> Option<Histogram> {
    let mut buckets: Vec<_> =
        lines.buckets.iter().map(|(bound, line)| (*bound, exposition.values[*line])).collect();
    buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
    buckets.dedup_by_key(|(bound, _)| *bound);
    let counts = buckets.iter().scan(0.0, |below, (_, count)| Some(count - std::mem::replace(below, *count)));
    let histogram = Histogram {
        schema: CUSTOM_BUCKETS_SCHEMA,
        count: buckets.last()?.1,
        sum: lines.sum.map_or(0.0, |line| exposition.values[line]),
        positive: Buckets::from_indexed((0..).zip(counts)),
        custom_values: buckets
            .iter()
            .map(|(bound, _)| *bound)
            .filter(|bound| *bound != f64::INFINITY)
            .collect(),
        ..Histogram::default()
    };
    histogram.validate(CountKind::Float).ok()
}
