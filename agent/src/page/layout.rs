//! Caches the mapping from the lines of an exposition to series. It stays valid as long as the exposition
//! keeps its shape.

use std::cell::RefCell;
use std::collections::HashSet;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use foldhash::fast::FixedState;
use saturn_model::{Buckets, CUSTOM_BUCKETS_SCHEMA, CountKind, Histogram, Labels};
use saturn_proto::prometheus::relabel::LabelMap;
use saturn_proto::rounds::{ABSENT, Detail, Dictionary, Round, Series};

use super::series::{Exposed, MoreLines};
use super::{NO_TIME, Page};

/// Interns the entries of all long-lived dictionaries, because many targets of one kind have nearly the same
/// entries. The second field is the pool's size after the last sweep.
#[derive(Default)]
pub(crate) struct Pool(RefCell<(HashSet<Arc<Series>>, usize)>);

impl Pool {
    pub(crate) fn dictionary(&self, series: Vec<Series>) -> Arc<Dictionary> {
        let (entries, swept) = &mut *self.0.borrow_mut();
        if entries.len() > *swept + *swept / 2 {
            entries.retain(|entry| Arc::strong_count(entry) > 1);
            *swept = entries.len();
        }
        Arc::new(Dictionary::sharing(series, entries))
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
    more: Box<[(usize, MoreLines)]>,
    /// Hashes of the exemplars in the previous collection. Targets repeat an exemplar until they have a new
    /// one.
    exemplars: HashSet<u64>,
}

/// The series of an exposition that survive relabelling, with their final labels.
#[derive(Default)]
pub(crate) struct Kept {
    series: Vec<Series>,
    lines: Vec<u32>,
    more: Vec<(usize, MoreLines)>,
}

impl Kept {
    pub(crate) fn push(&mut self, labels: Labels, exposed: Exposed) {
        if exposed.more != MoreLines::default() {
            self.more.push((self.lines.len(), exposed.more));
        }
        self.lines.push(exposed.line as u32);
        self.series.push(Series { labels, metadata: exposed.metadata, is_tracked: !exposed.has_time });
    }
}

impl Layout {
    /// Creates a layout. The caller must append the values of `added` to each collection.
    pub(crate) fn new(
        page: &Page,
        Kept { mut series, lines, more }: Kept,
        added: Vec<Series>,
        pool: &Pool,
    ) -> Self {
        series.extend(added);
        Self {
            shape_hash: page.shape_hash(),
            dictionary: pool.dictionary(series),
            lines: lines.into(),
            more: more.into(),
            exemplars: HashSet::new(),
        }
    }

    pub(crate) fn fits(&self, page: &Page) -> bool {
        self.shape_hash == page.shape_hash()
    }

    /// Builds the collection for an exposition that matches this layout.
    pub(crate) fn round(&mut self, page: &Page, source: u64, time_ms: i64) -> Round {
        let mut values = Vec::with_capacity(self.dictionary.iter().len());
        values.extend(self.lines.iter().map(|line| page.values[*line as usize]));
        let mut round = Round::new(source, Arc::clone(&self.dictionary), time_ms, values);
        if page.details.is_empty() && self.more.is_empty() {
            return round;
        }
        let detail_of = |line: usize| {
            page.details.binary_search_by_key(&line, |(line, _)| *line).ok().map(|at| &page.details[at].1)
        };
        let (mut more, before) = (self.more.iter().peekable(), std::mem::take(&mut self.exemplars));
        for (at, line) in self.lines.iter().enumerate() {
            let mut detail = detail_of(*line as usize).cloned().unwrap_or_default();
            if let Some((_, more)) = more.next_if(|(place, _)| *place == at) {
                detail.start_ms =
                    more.start.map_or(detail.start_ms, |line| (page.values[line] * 1000.0) as i64);
                if detail.histogram.is_none() && !more.buckets.is_empty() {
                    detail.histogram = custom_buckets(page, more).map(Arc::new);
                    let of_buckets = more.buckets.iter().filter_map(|(_, line)| detail_of(*line));
                    detail.exemplars = of_buckets.flat_map(|bucket| bucket.exemplars.clone()).collect();
                    round.values[at] = detail.histogram.as_ref().map_or(ABSENT, |histogram| histogram.sum);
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
            if detail != Detail::default() {
                round.details.push((at, detail));
            }
        }
        round
    }
}

/// Converts a classic histogram to a native one with custom buckets. Returns `None` if its counts are
/// inconsistent.
fn custom_buckets(page: &Page, lines: &MoreLines) -> Option<Histogram> {
    let mut buckets: Vec<_> =
        lines.buckets.iter().map(|(bound, line)| (*bound, page.values[*line])).collect();
    buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
    buckets.dedup_by_key(|(bound, _)| *bound);
    let counts = buckets.iter().scan(0.0, |below, (_, count)| Some(count - std::mem::replace(below, *count)));
    let histogram = Histogram {
        schema: CUSTOM_BUCKETS_SCHEMA,
        count: buckets.last()?.1,
        sum: lines.sum.map_or(0.0, |line| page.values[line]),
        positive: Buckets::from_indexed((0..).zip(counts)),
        custom_values: buckets
            .iter()
            .map(|(bound, _)| *bound)
            .filter(|bound| *bound != f64::INFINITY)
            .collect(),
        ..Histogram::default()
    };
    histogram.admit(CountKind::Float).ok()
}
