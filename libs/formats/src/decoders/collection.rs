//! Collections: all values of one source at one timestamp, stored apart from the labels of their series.
//!
//! The agent gathers, spools and sends collections. `dictionary.rs` has the labels, and `row.rs` encodes the
//! values of one collection as a row. This file frames rows and dictionaries as requests of the compact
//! protocol, and `remote_write.rs` builds requests for any other receiver. `docs/internals/data-format.md` has the byte
//! tables.

mod dictionary;
mod reader;
mod remote_write;
mod row;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

pub use dictionary::{Dictionary, DictionaryEntry};
use reader::{Reader, put_bytes};
pub use remote_write::{remote_write_1, remote_write_2};
use saturn_model::{Exemplar, Histogram, Labels, append_label_pair};

use crate::decoders::points::{DecodeError, Point, PointValue, Points, Temporality};

/// The value of a series that has no sample in a collection: a NaN that no calculation produces.
pub const ABSENT: f64 = f64::from_bits(0x7ff0_0000_0000_0003);
/// The HTTP path of the compact protocol.
pub const COMPACT_PATH: &str = "/api/v1/agent/rows";
/// The content type of the compact protocol.
pub const COMPACT_CONTENT_TYPE: &str = "application/vnd.saturn.rows.v1";

/// The record types in a request of the compact protocol.
const CACHED_DICTIONARY: u8 = 1;
const TRANSIENT_DICTIONARY: u8 = 2;
const ROW: u8 = 3;

/// All values of one source, such as a scrape target or the host, at one timestamp.
#[derive(Clone, Debug)]
pub struct Collection {
    /// Identifies the source. The collections of one source keep their order.
    pub source: u64,
    /// The series, in the order of `values`.
    pub dictionary: Arc<Dictionary>,
    /// The time of the collection, in Unix milliseconds.
    pub time_ms: i64,
    /// One value for each series. For a histogram, its sum.
    pub values: Vec<f64>,
    /// Extra data of some samples, by series index in ascending order.
    pub details: Vec<(usize, SampleDetail)>,
    /// Whether more collections of these series follow on a schedule.
    pub is_regular: bool,
    /// Whether the metadata of the series is sent with this collection.
    pub includes_metadata: bool,
}

/// The optional parts of a sample, which few samples have.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SampleDetail {
    /// The sample's own timestamp, if it differs from the collection's.
    pub time_ms: Option<i64>,
    /// The start timestamp of a cumulative value, or 0 if it is unknown.
    pub start_ms: i64,
    /// The native histogram, which replaces the float value.
    pub histogram: Option<Arc<Histogram>>,
    /// The sample's exemplars.
    pub exemplars: Vec<Exemplar>,
}

fn is_absent(value: f64) -> bool {
    value.to_bits() == ABSENT.to_bits()
}

impl Collection {
    /// Creates a regular collection of float values.
    pub fn new(source: u64, dictionary: Arc<Dictionary>, time_ms: i64, values: Vec<f64>) -> Self {
        Self {
            source,
            dictionary,
            time_ms,
            values,
            details: Vec::new(),
            is_regular: true,
            includes_metadata: false,
        }
    }

    /// Creates a regular collection from these points.
    pub fn from_points(
        source: u64,
        time_ms: i64,
        points: impl IntoIterator<Item = (DictionaryEntry, Point)>,
    ) -> Self {
        let (mut all, mut values, mut details) = (Vec::new(), Vec::new(), Vec::new());
        for (series, point) in points {
            values.push(point.value.as_ref().map_or(ABSENT, PointValue::sum));
            let detail = SampleDetail {
                time_ms: Some(point.time_ms).filter(|own| *own != time_ms),
                start_ms: point.start_ms,
                histogram: if let Some(PointValue::Histogram(histogram)) = point.value {
                    Some(histogram)
                } else {
                    None
                },
                exemplars: point.exemplars,
            };
            if detail != SampleDetail::default() {
                details.push((all.len(), detail));
            }
            all.push(series);
        }
        Self { details, ..Self::new(source, Arc::new(Dictionary::new(all)), time_ms, values) }
    }

    /// Returns the number of series that have a sample.
    pub fn samples(&self) -> usize {
        self.values.iter().filter(|value| !is_absent(**value)).count()
    }

    fn detail(&self, at: usize) -> Option<&SampleDetail> {
        self.details.binary_search_by_key(&at, |(at, _)| *at).ok().map(|found| &self.details[found].1)
    }

    /// Returns the point of the series at index `at`.
    pub fn point(&self, at: usize) -> Point {
        let SampleDetail { time_ms, start_ms, histogram, exemplars } =
            self.detail(at).cloned().unwrap_or_default();
        let number = self.values[at];
        let value =
            (!is_absent(number)).then(|| histogram.map_or(PointValue::Float(number), PointValue::Histogram));
        let kind = if start_ms == 0 { Temporality::Unspecified } else { Temporality::Cumulative };
        Point {
            time_ms: time_ms.unwrap_or(self.time_ms),
            start_ms,
            value,
            temporality: kind,
            exemplars,
            ..Point::default()
        }
    }

    /// Returns a collection of the samples at `indexes`, whose series are in `dictionary`.
    #[must_use]
    pub fn subset_with(
        &self,
        dictionary: Arc<Dictionary>,
        indexes: impl Iterator<Item = usize> + Clone,
    ) -> Self {
        let values = indexes.clone().map(|at| self.values[at]).collect();
        let details = indexes.enumerate().filter_map(|(new, old)| Some((new, self.detail(old)?.clone())));
        Self { dictionary, values, details: details.collect(), ..*self }
    }

    /// Returns a collection of the samples at `indexes`, with a new single-use dictionary.
    #[must_use]
    pub fn subset(&self, indexes: impl Iterator<Item = usize> + Clone) -> Self {
        let dictionary = Dictionary::new(indexes.clone().map(|at| self.dictionary.series(at)).collect());
        Self { is_regular: false, ..self.subset_with(Arc::new(dictionary), indexes) }
    }

    fn add_to(&self, points: &mut Points) -> Result<(), DecodeError> {
        let mut labels = String::new();
        for at in 0..self.values.len() {
            labels.clear();
            self.dictionary.labels(at).for_each(|(name, value)| append_label_pair(&mut labels, name, value));
            points.push_encoded(&labels, self.point(at))?;
        }
        for metadata in self.dictionary.metadata().take_while(|_| self.includes_metadata) {
            points.charge(metadata.size_bytes())?;
            points.metadata.insert(metadata.metric.clone(), metadata.clone());
        }
        Ok(())
    }
}

/// A receiver's cache of dictionaries.
pub trait DictionaryStore {
    /// Returns the dictionary with this id.
    fn get(&self, id: u128) -> Option<Arc<Dictionary>>;
    /// Caches a dictionary that takes about `bytes` of memory.
    fn insert(&self, dictionary: &Arc<Dictionary>, bytes: usize);
}

/// A store that caches nothing.
impl DictionaryStore for () {
    fn get(&self, _: u128) -> Option<Arc<Dictionary>> {
        None
    }

    fn insert(&self, _: &Arc<Dictionary>, _: usize) {}
}

/// Encodes a request of the compact protocol. It includes the dictionaries that the receiver lacks, and the
/// single-use ones.
pub fn encode_compact(collections: &[Collection], is_missing: impl Fn(u128) -> bool) -> Vec<u8> {
    let mut out = Vec::new();
    let mut latest: HashMap<u128, &[f64]> = HashMap::new();
    for collection in collections {
        let id = collection.dictionary.id();
        let before = latest.insert(id, &collection.values);
        if before.is_none() && (!collection.is_regular || is_missing(id)) {
            out.push(if collection.is_regular { CACHED_DICTIONARY } else { TRANSIENT_DICTIONARY });
            put_bytes(&mut out, &collection.dictionary.to_bytes());
        }
        out.push(ROW);
        put_bytes(
            &mut out,
            &[&id.to_le_bytes()[..], &collection.to_row(before.unwrap_or_default())].concat(),
        );
    }
    out
}

/// Decodes a request of the compact protocol into `points`. Rows without a known dictionary are skipped, and
/// the ids of those dictionaries are returned.
///
/// # Errors
///
/// If the request is malformed or becomes too large.
pub fn decode_compact(
    body: &[u8],
    store: &dyn DictionaryStore,
    points: &mut Points,
) -> Result<HashSet<u128>, DecodeError> {
    let (mut reader, mut missing) = (Reader::new(body), HashSet::new());
    let mut latest: HashMap<u128, (Arc<Dictionary>, Vec<f64>)> = HashMap::new();
    while !reader.is_empty() {
        let ([kind], bytes) = (reader.array()?, reader.bytes()?);
        if let (ROW, Some((id, row))) = (kind, bytes.split_first_chunk()) {
            let id = u128::from_le_bytes(*id);
            points.charge(bytes.len() * size_of::<f64>())?;
            let Some((dictionary, before)) =
                latest.remove(&id).or_else(|| Some((store.get(id)?, Vec::new())))
            else {
                missing.insert(id);
                continue;
            };
            let collection = Collection::from_row(dictionary, row, &before)?;
            collection.add_to(points)?;
            latest.insert(id, (collection.dictionary, collection.values));
        } else if kind == CACHED_DICTIONARY || kind == TRANSIENT_DICTIONARY {
            let size = Dictionary::size_bytes(bytes)?;
            points.charge(size)?;
            let dictionary = Arc::new(Dictionary::from_bytes(bytes)?);
            if kind == CACHED_DICTIONARY {
                store.insert(&dictionary, size);
            }
            latest.insert(dictionary.id(), (dictionary, Vec::new()));
        } else {
            return Err(reader.malformed("unknown record type: expected a row or a dictionary").into());
        }
    }
    Ok(missing)
}

/// Returns each of the points with its series.
pub fn series_of(points: &Points) -> impl Iterator<Item = (DictionaryEntry, Point)> {
    let described: HashMap<_, _> =
        points.metadata.iter().map(|(name, one)| (name.as_str(), Arc::new(one.clone()))).collect();
    points.iter().filter_map(move |(labels, point)| {
        let labels = Labels::from_encoded(labels).ok()?;
        let families =
            ["", "_total", "_bucket", "_sum", "_count"].map(|end| labels.metric_name().strip_suffix(end));
        let metadata = families.into_iter().find_map(|family| described.get(family?)).cloned();
        Some((DictionaryEntry { metadata, ..DictionaryEntry::new(labels) }, point.clone()))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use saturn_model::{Buckets, MemoryPool, MetricMetadata, MetricType, STALE_NAN_BITS, TimestampMs};

    use super::*;
    use crate::decoders::IngestFormat;

    fn empty_points() -> Points {
        Points::new(Arc::default(), 0, (1 << 24, MemoryPool::unlimited().empty_reservation()))
    }

    fn labels(at: usize) -> Labels {
        let number = at.to_string();
        Labels::from_pairs([("__name__", "m"), ("A", &number), ("job", "j"), ("z", &number)]).expect("valid")
    }

    /// `kind` chooses the detail of a sample.
    fn collection(time_ms: i64, samples: &[(f64, u8)]) -> Collection {
        let metadata = MetricMetadata {
            metric: "m".into(),
            kind: MetricType::Counter,
            help: "h".into(),
            unit: String::new(),
        };
        let points = samples.iter().enumerate().map(|(at, (value, kind))| {
            let mut point = Point::float(time_ms, *value);
            match kind {
                0 => point.time_ms -= 7,
                1 => point.start_ms = 5,
                2 => point.value = None,
                3 => point.exemplars.push(Exemplar {
                    timestamp: TimestampMs(3),
                    value: 1.5,
                    labels: labels(9),
                }),
                4 => {
                    let positive = Buckets::from_indexed([(3, 2.0)]);
                    point.value = Some(PointValue::Histogram(Arc::new(Histogram {
                        count: 2.0,
                        sum: 9.0,
                        positive,
                        ..Histogram::default()
                    })));
                }
                _ => {}
            }
            (
                DictionaryEntry {
                    metadata: Some(Arc::new(metadata.clone())),
                    ..DictionaryEntry::new(labels(at))
                },
                point,
            )
        });
        Collection { includes_metadata: true, ..Collection::from_points(1, time_ms, points) }
    }

    /// All samples and exemplars, in an order that does not depend on the protocol.
    fn lines(points: &Points, start_ms: fn(&Point) -> i64) -> Vec<String> {
        let mut lines = Vec::new();
        for (labels, point) in points.iter() {
            let sample = |value: &PointValue| {
                format!("{labels} {} {} {value:?} {}", point.time_ms, start_ms(point), value.sum().to_bits())
            };
            lines.extend(point.value.iter().map(sample));
            lines.extend(point.exemplars.iter().map(|exemplar| format!("{labels} {exemplar:?}")));
        }
        lines.sort();
        lines
    }

    fn value() -> impl Strategy<Value = f64> {
        prop_oneof![
            any::<u64>().prop_map(f64::from_bits),
            any::<i64>().prop_map(|whole| whole as f64),
            any::<i32>().prop_map(|hundredths| f64::from(hundredths) / 100.0),
            prop::sample::select(vec![0.0, -0.0, 1.0, f64::INFINITY, f64::from_bits(STALE_NAN_BITS)]),
        ]
    }

    proptest! {
        #[test]
        fn all_protocols_carry_the_same_bits(samples in prop::collection::vec(prop::collection::vec((value(), 0..12_u8), 8..11), 1..6)) {
            let collections: Vec<_> = (100..).zip(&samples).map(|(time, samples)| collection(time, samples)).collect();
            let (mut expected, mut rows, mut first, mut second) = (empty_points(), empty_points(), empty_points(), empty_points());
            collections.iter().try_for_each(|round| round.add_to(&mut expected))?;
            let body = super::encode_compact(&collections, |_| true);
            prop_assert!(decode_compact(&body, &(), &mut rows)?.is_empty());
            IngestFormat::RemoteWrite.decode(&remote_write_1(&collections), &mut first)?;
            IngestFormat::RemoteWrite2.decode(&remote_write_2(&collections), &mut second)?;
            prop_assert_eq!(lines(&first, |_| 0), lines(&expected, |_| 0));
            for points in [&rows, &second] {
                prop_assert_eq!(lines(points, |point| point.start_ms), lines(&expected, |point| point.start_ms));
            }
            for points in [rows, first, second] {
                prop_assert_eq!((points.skipped.count, &points.metadata["m"].help[..]), (0, "h"));
            }
        }

        #[test]
        fn damaged_requests_do_not_panic(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let mut body = encode_compact(&[collection(9, &[(1.0, 0), (0.1, 1), (2.0, 3), (3.0, 4)])], |_| true);
            *at.get_mut(&mut body) = byte;
            let _ = decode_compact(&body, &(), &mut empty_points());
        }
    }

    #[test]
    fn a_row_has_the_documented_bytes_and_an_unchanged_value_costs_a_bit() {
        let round = collection(1, &[(3.0, 9), (0.0, 9), (0.01, 9)]);
        assert_eq!(round.to_row(&[]), [2, 1, 0b101, 24, 81]);
        assert_eq!(round.to_row(&round.values), [2, 1, 0]);
    }

    #[test]
    fn targets_that_share_entries_keep_their_own_labels() {
        let mut pool = HashSet::new();
        let collections = [("instance", "0"), ("instance", "b"), ("zone", "c")].map(|(name, value)| {
            let series =
                [0, 1].map(|at| DictionaryEntry::new(labels(at).to_builder().set(name, value).build()));
            Collection::new(1, Dictionary::with_pool(series.into(), &mut pool).into(), 1, vec![1.0, 2.0])
        });
        let (mut first, mut second) = (empty_points(), empty_points());
        IngestFormat::RemoteWrite.decode(&remote_write_1(&collections), &mut first).expect("valid");
        IngestFormat::RemoteWrite2.decode(&remote_write_2(&collections), &mut second).expect("valid");
        assert_eq!((pool.len(), lines(&second, |_| 0)), (2, lines(&first, |_| 0)));
    }

    #[test]
    fn missing_dictionaries_are_named() {
        let collections = [collection(1, &[(3.0, 9)])];
        let body = encode_compact(&collections, |_| false);
        assert_eq!(
            decode_compact(&body, &(), &mut empty_points()).expect("valid"),
            [collections[0].dictionary.id()].into()
        );
    }
}
