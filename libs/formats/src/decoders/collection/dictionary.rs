//! Dictionaries, which hold the series of a collection. Labels that all series have are stored once, so that
//! the rest can be shared between targets of one kind.

use std::collections::HashSet;
use std::sync::Arc;

use saturn_model::varint::put_varint;
use saturn_model::{Labels, MetricMetadata, MetricType, WireError};
use xxhash_rust::xxh3::xxh3_128;

use super::reader::{Reader, put_bytes};

/// Flags of a series.
const TRACKED: u8 = 1;
const NEW_METADATA: u8 = 2;
const SAME_METADATA: u8 = 4;
/// Approximate memory of a series without its strings.
const SERIES_BYTES: usize = 160;

/// One entry of a dictionary.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DictionaryEntry {
    /// The labels, including the metric name.
    pub labels: Labels,
    /// The metadata of the metric.
    pub metadata: Option<Arc<MetricMetadata>>,
    /// Whether it gets a stale marker when it vanishes.
    pub is_tracked: bool,
}

impl DictionaryEntry {
    /// Creates a tracked series without metadata.
    pub fn new(labels: Labels) -> Self {
        Self { labels, metadata: None, is_tracked: true }
    }
}

/// The series of a collection, in the order of its values. A hash of its content identifies it.
#[derive(Debug)]
pub struct Dictionary {
    id: u128,
    pub(super) common: Labels,
    /// The series without the common labels.
    pub(super) entries: Box<[Arc<DictionaryEntry>]>,
}

impl Dictionary {
    /// Creates a dictionary of these series, in their order.
    pub fn new(series: Vec<DictionaryEntry>) -> Self {
        Self::with_pool(series, &mut HashSet::new())
    }

    /// Creates a dictionary that reuses equal entries from `pool`, and adds its other entries to it.
    pub fn with_pool(series: Vec<DictionaryEntry>, pool: &mut HashSet<Arc<DictionaryEntry>>) -> Self {
        let first = series.first().map(|first| first.labels.clone()).unwrap_or_default();
        let is_common =
            |(name, value): &(&str, &str)| series.iter().all(|one| one.labels.get(name) == Some(value));
        let common: Vec<_> = first.iter().filter(is_common).collect();
        let entries = series.into_iter().map(|one| {
            let own = Labels::from_pairs(one.labels.iter().filter(|pair| !common.contains(pair)));
            let entry = DictionaryEntry { labels: own.expect("a part of valid labels is valid"), ..one };
            pool.get(&entry).cloned().unwrap_or_else(|| {
                let entry = Arc::new(entry);
                pool.insert(Arc::clone(&entry));
                entry
            })
        });
        let entries = entries.collect();
        let unnamed = Self {
            id: 0,
            entries,
            common: Labels::from_pairs(common).expect("a part of valid labels is valid"),
        };
        Self { id: xxh3_128(&unnamed.to_bytes()), ..unnamed }
    }

    /// Returns the dictionary's id, which is the hash of its encoding.
    pub fn id(&self) -> u128 {
        self.id
    }

    /// Returns the labels that all series have.
    pub fn common_labels(&self) -> &Labels {
        &self.common
    }

    /// Returns all labels of the series at index `at`, sorted.
    pub(super) fn labels(&self, at: usize) -> impl Iterator<Item = (&str, &str)> {
        let (mut own, mut common) =
            (self.entries[at].labels.iter().peekable(), self.common.iter().peekable());
        std::iter::from_fn(move || {
            let Some((next, _)) = own.peek() else { return common.next() };
            common.next_if(|(name, _)| name == next);
            common.next_if(|(name, _)| name < next).or_else(|| own.next())
        })
    }

    /// Returns the series at index `at`, with all of its labels.
    pub fn series(&self, at: usize) -> DictionaryEntry {
        let labels = Labels::from_pairs(self.labels(at)).expect("each name comes once");
        DictionaryEntry { labels, ..DictionaryEntry::clone(&self.entries[at]) }
    }

    /// All series.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = DictionaryEntry> {
        (0..self.entries.len()).map(|at| self.series(at))
    }

    /// The metadata of each run of series.
    pub(super) fn metadata(&self) -> impl Iterator<Item = &MetricMetadata> {
        self.entries.chunk_by(|a, b| a.metadata == b.metadata).filter_map(|run| run[0].metadata.as_deref())
    }

    /// Encodes the dictionary for the spool and the compact protocol.
    pub fn to_bytes(&self) -> Vec<u8> {
        let (mut out, mut before) = (Vec::new(), &None);
        put_varint(&mut out, self.entries.len() as u64);
        put_bytes(&mut out, self.common.as_encoded().as_bytes());
        for entry in &self.entries {
            put_bytes(&mut out, entry.labels.as_encoded().as_bytes());
            let flags = if entry.is_tracked { TRACKED } else { 0 };
            match entry.metadata.as_deref() {
                None => out.push(flags),
                Some(_) if entry.metadata == *before => out.push(flags | SAME_METADATA),
                Some(MetricMetadata { metric, kind, help, unit }) => {
                    out.extend([flags | NEW_METADATA, kind.number()]);
                    [metric, help, unit].iter().for_each(|text| put_bytes(&mut out, text.as_bytes()));
                }
            }
            before = &entry.metadata;
        }
        out
    }

    /// Estimates the memory that an encoded dictionary takes once it is decoded.
    pub(super) fn size_bytes(bytes: &[u8]) -> Result<usize, WireError> {
        Ok(bytes.len() + (Reader::new(bytes).count()? + 1) * SERIES_BYTES)
    }

    /// Inverse of [`Self::to_bytes`].
    ///
    /// # Errors
    /// If the bytes are damaged.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let (count, common) = (reader.count()?, reader.labels()?);
        let (mut entries, mut metadata) = (Vec::new(), None);
        for _ in 0..count {
            let (labels, [flags]) = (reader.labels()?, reader.array()?);
            if flags & NEW_METADATA != 0 {
                let kind = MetricType::from_number(reader.number()?);
                let [metric, help, unit] =
                    [reader.string()?, reader.string()?, reader.string()?].map(str::to_owned);
                metadata = Some(Arc::new(MetricMetadata { metric, kind, help, unit }));
            } else if flags & SAME_METADATA == 0 {
                metadata = None;
            }
            entries.push(Arc::new(DictionaryEntry {
                labels,
                metadata: metadata.clone(),
                is_tracked: flags & TRACKED != 0,
            }));
        }
        Ok(Self { id: xxh3_128(bytes), common, entries: entries.into() })
    }
}
