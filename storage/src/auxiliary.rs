//! Storage of a shard's exemplars and metadata (auxiliary data). `docs/internals/data-format.md` shows the same tables.
//!
//! They are held in memory, within [`AuxiliaryLimits`], and are as durable as samples: they are in the WAL
//! when they are acknowledged, and from the next flush on in rows of the `notes` column family. A changed row
//! is rewritten as a whole.
//!
//! | key field | bytes | | value, of `e` | value, of `m` |
//! |---|---|---|---|---|
//! | `e` or `m` | 1 | | length and encoded labels of the series | per metadata, the newest first: type (1), |
//! | shard | 2 | | per exemplar, ascending: time (8), value (8), | length and text of help, of unit |
//! | tenant | n | | length and encoded labels | |
//! | 0 | 1 | | | |
//! | fingerprint (16), or the metric's name | n | | | |
//!
//! The newest exemplars by timestamp are kept, so their order of arrival does not matter. Metadata is deleted
//! only with its tenant: a metric keeps its few most recent distinct entries.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use parking_lot::Mutex;
use saturn_model::varint::put_varint;
use saturn_model::{
    Exemplar, Fingerprint, Labels, Matcher, MetricMetadata, MetricType, Selection, SeriesExemplars, ShardId,
    TenantId, TimestampMs, work,
};

use crate::engine::fair_limit;
use crate::error::{StorageError, check_cancelled};
use crate::wire::Reader;

/// Maximum number of exemplars per series, so that a busy series does not displace all others.
const EXEMPLARS_PER_SERIES_MAX: usize = 512;
/// Maximum number of distinct metadata entries per metric.
const METADATA_PER_METRIC_MAX: usize = 8;
const EXEMPLARS_ROW: u8 = b'e';
const METADATA_ROW: u8 = b'm';

/// Per-tenant limits on the exemplars and the metrics with metadata in one shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AuxiliaryLimits {
    pub(crate) exemplars: usize,
    pub(crate) metrics: usize,
    /// The memory for the exemplars of all tenants, which they share by `fair_limit.rs`.
    pub(crate) exemplar_bytes: u64,
    /// The same for metadata.
    pub(crate) metadata_bytes: u64,
}

/// Approximate memory use in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Sizes {
    exemplars: u64,
    metadata: u64,
}

/// The memory of a series with exemplars, an exemplar and a metadata entry besides their text: mostly nodes of trees.
const SERIES_BYTES: usize = 500;
const EXEMPLAR_BYTES: usize = 120;
const METADATA_BYTES: usize = 400;

fn series_bytes(labels: &Labels) -> u64 {
    (SERIES_BYTES + labels.as_encoded().len()) as u64
}

fn exemplar_bytes(exemplar: &Exemplar) -> u64 {
    (EXEMPLAR_BYTES + exemplar.size_bytes()) as u64
}

fn metadata_bytes(entries: &[MetricMetadata]) -> u64 {
    entries.iter().map(|entry| (METADATA_BYTES + entry.metric.len() + entry.size_bytes()) as u64).sum()
}

/// The exemplars and metadata of one shard.
#[derive(Debug, Default)]
pub(crate) struct AuxiliaryStore {
    tenants: HashMap<TenantId, TenantAuxiliary>,
    /// The rows that changed since the last flush began.
    changed: BTreeSet<AuxiliaryKey>,
    /// The sum of the tenants' sizes.
    sizes: Sizes,
}

/// Identifies a row: the exemplars of one series, or the metadata of one metric.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AuxiliaryKey {
    Exemplars(TenantId, Fingerprint),
    Metadata(TenantId, String),
}

/// A row of the `notes` column family. A row without a value is a deletion.
#[derive(Clone, Debug)]
pub(crate) struct AuxiliaryRow {
    pub(crate) id: AuxiliaryKey,
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Vec<u8>>,
}

/// Counts of exemplars and metadata entries that the limits dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DropCounts {
    /// Exemplars that were evicted because there were too many.
    pub(crate) exemplars: u64,
    /// Metadata entries that were ignored because too many metrics have metadata, or for lack of memory.
    pub(crate) metadata: u64,
}

/// Exported exemplars and metadata of one tenant in one shard. See `Engine::export_auxiliary`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedAuxiliary {
    /// The shard.
    pub shard: ShardId,
    /// The tenant that owns the data.
    pub tenant: TenantId,
    /// The exemplars, grouped by series.
    pub exemplars: Vec<SeriesExemplars>,
    /// The metadata, grouped by metric, newest first.
    pub metadata: Vec<MetricMetadata>,
}

#[derive(Debug, Default)]
struct TenantAuxiliary {
    series: HashMap<Fingerprint, (Labels, BTreeSet<Exemplar>)>,
    /// Index of the exemplars by timestamp and series, for evicting the oldest first.
    by_time: BTreeSet<(TimestampMs, Fingerprint)>,
    exemplars: usize,
    metadata: BTreeMap<String, Vec<MetricMetadata>>,
    sizes: Sizes,
}

impl AuxiliaryStore {
    /// Whether the exemplar is already stored.
    pub(crate) fn has_exemplar(&self, tenant: &TenantId, series: Fingerprint, exemplar: &Exemplar) -> bool {
        let known = self.tenants.get(tenant).and_then(|auxiliary| auxiliary.series.get(&series));
        known.is_some_and(|(_, exemplars)| exemplars.contains(exemplar))
    }

    /// Whether the metadata is already stored.
    pub(crate) fn has_metadata(&self, tenant: &TenantId, metadata: &MetricMetadata) -> bool {
        let known = self.tenants.get(tenant).and_then(|auxiliary| auxiliary.metadata.get(&metadata.metric));
        known.is_some_and(|known| known.contains(metadata))
    }

    /// Adds an exemplar of a series.
    pub(crate) fn add_exemplar(
        &mut self,
        tenant: &TenantId,
        (series, labels): (Fingerprint, &Labels),
        exemplar: Exemplar,
        limits: AuxiliaryLimits,
        dropped: &mut DropCounts,
    ) {
        let Self { tenants, changed, sizes } = self;
        let auxiliary = tenants.entry(tenant.clone()).or_default();
        let others = sizes.exemplars - auxiliary.sizes.exemplars;
        if !auxiliary.insert_exemplar(series, labels, exemplar) {
            return;
        }
        changed.insert(AuxiliaryKey::Exemplars(tenant.clone(), series));
        if auxiliary.series[&series].1.len() > EXEMPLARS_PER_SERIES_MAX {
            auxiliary.drop_oldest_of(series);
            dropped.exemplars += 1;
        }

        let is_too_large = |own: u64| fair_limit::is_reached(own, others + own, limits.exemplar_bytes);
        while (auxiliary.exemplars > limits.exemplars || is_too_large(auxiliary.sizes.exemplars))
            && let Some((_, oldest)) = auxiliary.by_time.first().copied()
        {
            auxiliary.drop_oldest_of(oldest);
            changed.insert(AuxiliaryKey::Exemplars(tenant.clone(), oldest));
            dropped.exemplars += 1;
        }
        sizes.exemplars = others + auxiliary.sizes.exemplars;
    }

    /// Adds metadata that a client sent, as the newest entry of its metric.
    pub(crate) fn add_metadata(
        &mut self,
        tenant: &TenantId,
        metadata: MetricMetadata,
        limits: AuxiliaryLimits,
        dropped: &mut DropCounts,
    ) {
        self.change_metadata(tenant, metadata, limits, dropped, |known, metadata| {
            known.retain(|other| *other != metadata);
            known.insert(0, metadata);
            known.truncate(METADATA_PER_METRIC_MAX);
            true
        });
    }

    /// Adds metadata from another replica, after the existing entries.
    pub(crate) fn import_metadata(
        &mut self,
        tenant: &TenantId,
        metadata: MetricMetadata,
        limits: AuxiliaryLimits,
        dropped: &mut DropCounts,
    ) {
        self.change_metadata(tenant, metadata, limits, dropped, |known, metadata| {
            let is_added = known.len() < METADATA_PER_METRIC_MAX && !known.contains(&metadata);
            known.extend(is_added.then_some(metadata));
            is_added
        });
    }

    /// Lets `add` put metadata among the entries of its metric, if the limits allow that. It returns whether they have changed.
    fn change_metadata(
        &mut self,
        tenant: &TenantId,
        metadata: MetricMetadata,
        limits: AuxiliaryLimits,
        dropped: &mut DropCounts,
        add: impl FnOnce(&mut Vec<MetricMetadata>, MetricMetadata) -> bool,
    ) {
        let auxiliary = self.tenants.entry(tenant.clone()).or_default();
        let is_new = !auxiliary.metadata.contains_key(&metadata.metric);
        if is_new && auxiliary.metadata.len() >= limits.metrics
            || fair_limit::is_reached(auxiliary.sizes.metadata, self.sizes.metadata, limits.metadata_bytes)
        {
            dropped.metadata += 1;
            return;
        }

        let key = AuxiliaryKey::Metadata(tenant.clone(), metadata.metric.clone());
        let known = auxiliary.metadata.entry(metadata.metric.clone()).or_default();
        let before = metadata_bytes(known);
        if add(known, metadata) {
            self.changed.insert(key);
        }
        for sizes in [&mut auxiliary.sizes, &mut self.sizes] {
            sizes.metadata = sizes.metadata + metadata_bytes(known) - before;
        }
    }

    /// Exports all exemplars and metadata, in chunks of about `chunk_bytes`.
    pub(crate) fn export(&self, shard: ShardId, chunk_bytes: usize) -> Vec<ExportedAuxiliary> {
        let mut chunks: Vec<ExportedAuxiliary> = Vec::new();
        for (tenant, auxiliary) in &self.tenants {
            let empty = || ExportedAuxiliary {
                shard,
                tenant: tenant.clone(),
                exemplars: Vec::new(),
                metadata: Vec::new(),
            };
            let (mut chunk, mut bytes) = (empty(), 0);
            for (labels, exemplars) in auxiliary.series.values() {
                let mut begun = false;
                for exemplar in exemplars {
                    if !begun {
                        bytes += labels.as_encoded().len();
                        let exemplars = Vec::new();
                        chunk.exemplars.push(SeriesExemplars { labels: labels.clone(), exemplars });
                    }
                    begun = true;
                    bytes += exemplar.size_bytes();
                    let own = chunk.exemplars.last_mut().expect("it was just begun");
                    own.exemplars.push(exemplar.clone());
                    if bytes >= chunk_bytes {
                        chunks.push(std::mem::replace(&mut chunk, empty()));
                        (bytes, begun) = (0, false);
                    }
                }
            }
            for metadata in auxiliary.metadata.values().flatten() {
                bytes += metadata.size_bytes();
                chunk.metadata.push(metadata.clone());
                if bytes >= chunk_bytes {
                    chunks.push(std::mem::replace(&mut chunk, empty()));
                    bytes = 0;
                }
            }
            if !chunk.exemplars.is_empty() || !chunk.metadata.is_empty() {
                chunks.push(chunk);
            }
        }
        chunks
    }

    /// The exemplars of a selection. Appends of all tenants need the lock, so regular expressions are matched
    /// without it.
    pub(crate) fn select_exemplars(
        store: &Mutex<Self>,
        selection: &Selection,
    ) -> Result<Vec<SeriesExemplars>, StorageError> {
        let Selection { tenant, matchers, start, end, windows: _ } = selection;
        let (literals, others): (Vec<_>, Vec<_>) =
            matchers.iter().cloned().partition(|matcher| matcher.literal_values().is_some());
        let mut found = store.lock().exemplars(tenant, &literals, (*start, *end));
        found.retain(|series| !work::is_cancelled() && satisfies(&series.labels, &others));
        check_cancelled()?;
        Ok(found)
    }

    /// The exemplars from `start` to `end`, both inclusive, of the tenant's series that satisfy all matchers.
    fn exemplars(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        (start, end): (TimestampMs, TimestampMs),
    ) -> Vec<SeriesExemplars> {
        let Some(auxiliary) = self.tenants.get(tenant) else { return Vec::new() };
        let matching = auxiliary.series.values().filter(|(labels, _)| satisfies(labels, matchers));
        let found = matching.map(|(labels, exemplars)| SeriesExemplars {
            labels: labels.clone(),
            exemplars: exemplars.iter().filter(|e| (start..=end).contains(&e.timestamp)).cloned().collect(),
        });
        found.filter(|found| !found.exemplars.is_empty()).collect()
    }

    /// The metadata of one metric, or of at most `limit` of the tenant's metrics in name order, and whether
    /// there are more.
    pub(crate) fn metadata(
        &self,
        tenant: &TenantId,
        metric: Option<&str>,
        limit: usize,
    ) -> (Vec<MetricMetadata>, bool) {
        let Some(auxiliary) = self.tenants.get(tenant) else { return (Vec::new(), false) };
        let Some(metric) = metric else {
            let some = auxiliary.metadata.values().take(limit).flatten().cloned();
            return (some.collect(), auxiliary.metadata.len() > limit);
        };
        (auxiliary.metadata.get(metric).cloned().unwrap_or_default(), false)
    }

    /// Removes the exemplars from `start` to `end`, both inclusive, of the tenant's series that satisfy all
    /// matchers. Returns how many there were.
    pub(crate) fn delete_exemplars(&mut self, selection: &Selection) -> usize {
        let Selection { tenant, matchers, start, end, windows: _ } = selection;
        let Self { tenants, changed, sizes } = self;
        let Some(auxiliary) = tenants.get_mut(tenant) else { return 0 };
        let (mut deleted, mut freed) = (0, 0);
        auxiliary.series.retain(|fingerprint, (labels, exemplars)| {
            if satisfies(labels, matchers) {
                for gone in exemplars.extract_if(.., |exemplar| (start..=end).contains(&&exemplar.timestamp))
                {
                    deleted += 1;
                    freed += exemplar_bytes(&gone);
                    auxiliary.by_time.remove(&(gone.timestamp, *fingerprint));
                    changed.insert(AuxiliaryKey::Exemplars(tenant.clone(), *fingerprint));
                }
            }
            freed += if exemplars.is_empty() { series_bytes(labels) } else { 0 };
            !exemplars.is_empty()
        });
        auxiliary.exemplars -= deleted;
        auxiliary.sizes.exemplars -= freed;
        sizes.exemplars -= freed;
        deleted
    }

    /// Deletes all metadata of a tenant. Returns the number of metrics that had some.
    pub(crate) fn delete_metadata(&mut self, tenant: &TenantId) -> usize {
        let Some(auxiliary) = self.tenants.get_mut(tenant) else { return 0 };
        let metrics = std::mem::take(&mut auxiliary.metadata).into_keys();
        let count = metrics.len();
        self.sizes.metadata -= std::mem::take(&mut auxiliary.sizes.metadata);
        self.changed.extend(metrics.map(|metric| AuxiliaryKey::Metadata(tenant.clone(), metric)));
        count
    }

    /// Whether a flush has something to write.
    pub(crate) fn is_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Takes the rows that changed since the last call.
    pub(crate) fn take_changed(&mut self, shard: ShardId) -> Vec<AuxiliaryRow> {
        let changed = std::mem::take(&mut self.changed);
        changed.into_iter().map(|id| self.row(shard, id)).collect()
    }

    /// The rows that changed since the last flush began.
    pub(crate) fn changed_rows(&self, shard: ShardId) -> Vec<AuxiliaryRow> {
        self.changed.iter().map(|id| self.row(shard, id.clone())).collect()
    }

    /// Marks rows as changed again, after a failed write.
    pub(crate) fn mark_changed(&mut self, rows: &[AuxiliaryRow]) {
        self.changed.extend(rows.iter().map(|row| row.id.clone()));
    }

    fn row(&self, shard: ShardId, id: AuxiliaryKey) -> AuxiliaryRow {
        let (kind, tenant, name): (u8, &TenantId, &[u8]) = match &id {
            AuxiliaryKey::Exemplars(tenant, series) => (EXEMPLARS_ROW, tenant, &series.0.to_be_bytes()),
            AuxiliaryKey::Metadata(tenant, metric) => (METADATA_ROW, tenant, metric.as_bytes()),
        };
        let [high, low] = shard.0.to_be_bytes();
        let mut key = vec![kind, high, low];
        key.extend_from_slice(tenant.as_str().as_bytes());
        key.push(0);
        key.extend_from_slice(name);
        let auxiliary = self.tenants.get(tenant);
        let value = match &id {
            AuxiliaryKey::Exemplars(_, series) => auxiliary.and_then(|auxiliary| {
                let (labels, exemplars) = auxiliary.series.get(series)?;
                let mut value = Vec::new();
                put_string(&mut value, labels.as_encoded());
                exemplars.iter().for_each(|exemplar| put_exemplar(&mut value, exemplar));
                Some(value)
            }),
            AuxiliaryKey::Metadata(_, metric) => auxiliary.and_then(|auxiliary| {
                let mut value = Vec::new();
                auxiliary.metadata.get(metric)?.iter().for_each(|known| put_metadata(&mut value, known));
                Some(value)
            }),
        };
        AuxiliaryRow { id, key, value }
    }

    /// Restores a row at startup. Returns `None` if it is corrupt.
    pub(crate) fn restore(&mut self, key: &RowKey<'_>, value: &[u8]) -> Option<()> {
        let auxiliary = self.tenants.entry(key.tenant.clone()).or_default();
        let mut reader = Reader::new(value);
        match key.kind {
            EXEMPLARS_ROW => {
                let series = Fingerprint(u128::from_be_bytes(key.name.try_into().ok()?));
                let labels = Labels::from_encoded(reader.string()?).ok()?;
                let before = auxiliary.sizes.exemplars;
                while !reader.is_empty() {
                    auxiliary.insert_exemplar(series, &labels, take_exemplar(&mut reader)?);
                }
                self.sizes.exemplars += auxiliary.sizes.exemplars - before;
            }
            METADATA_ROW => {
                let metric = std::str::from_utf8(key.name).ok()?;
                let mut all = Vec::new();
                while !reader.is_empty() {
                    all.push(take_metadata(&mut reader, metric)?);
                }
                auxiliary.sizes.metadata += metadata_bytes(&all);
                self.sizes.metadata += metadata_bytes(&all);
                auxiliary.metadata.insert(metric.to_owned(), all);
            }
            _ => return None,
        }
        Some(())
    }
}

impl TenantAuxiliary {
    /// Returns whether the exemplar is new.
    fn insert_exemplar(&mut self, series: Fingerprint, labels: &Labels, exemplar: Exemplar) -> bool {
        let (_, exemplars) = self.series.entry(series).or_insert_with(|| {
            self.sizes.exemplars += series_bytes(labels);
            (labels.clone(), BTreeSet::new())
        });
        let (time, bytes) = (exemplar.timestamp, exemplar_bytes(&exemplar));
        let is_new = exemplars.insert(exemplar);
        if is_new {
            self.by_time.insert((time, series));
            self.exemplars += 1;
            self.sizes.exemplars += bytes;
        }
        is_new
    }

    fn drop_oldest_of(&mut self, series: Fingerprint) {
        let (labels, exemplars) = self.series.get_mut(&series).expect("a series with a time has exemplars");
        let gone = exemplars.pop_first().expect("a series that is there has exemplars");
        self.exemplars -= 1;
        self.sizes.exemplars -= exemplar_bytes(&gone);
        if exemplars.first().is_none_or(|next| next.timestamp != gone.timestamp) {
            self.by_time.remove(&(gone.timestamp, series));
        }
        if exemplars.is_empty() {
            self.sizes.exemplars -= series_bytes(labels);
            self.series.remove(&series);
        }
    }
}

/// The parsed key of a row.
#[derive(Debug)]
pub(crate) struct RowKey<'a> {
    kind: u8,
    pub(crate) shard: ShardId,
    tenant: TenantId,
    name: &'a [u8],
}

impl<'a> RowKey<'a> {
    /// Parses a key. Returns `None` if it is corrupt.
    pub(crate) fn read(key: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(key);
        let kind = reader.u8()?;
        let shard = ShardId(reader.array().map(u16::from_be_bytes)?);
        let end = reader.rest().iter().position(|byte| *byte == 0)?;
        let tenant = TenantId::new(std::str::from_utf8(reader.take(end)?).ok()?).ok()?;
        Some(Self { kind, shard, tenant, name: &reader.rest()[1..] })
    }
}

/// The key prefixes of a shard's rows.
pub(crate) fn prefixes(shard: ShardId) -> [Vec<u8>; 2] {
    let [high, low] = shard.0.to_be_bytes();
    [EXEMPLARS_ROW, METADATA_ROW].map(|kind| vec![kind, high, low])
}

fn satisfies(labels: &Labels, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default()))
}

pub(crate) fn put_string(out: &mut Vec<u8>, text: &str) {
    put_varint(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

pub(crate) fn put_exemplar(out: &mut Vec<u8>, exemplar: &Exemplar) {
    out.extend_from_slice(&exemplar.timestamp.0.to_le_bytes());
    out.extend_from_slice(&exemplar.value.to_bits().to_le_bytes());
    put_string(out, exemplar.labels.as_encoded());
}

pub(crate) fn take_exemplar(reader: &mut Reader<'_>) -> Option<Exemplar> {
    let (timestamp, value) = (TimestampMs(reader.i64()?), f64::from_bits(reader.u64()?));
    let labels = Labels::from_encoded(reader.string()?).ok()?;
    Some(Exemplar { timestamp, value, labels })
}

/// Appends a metadata entry without the metric's name.
pub(crate) fn put_metadata(out: &mut Vec<u8>, metadata: &MetricMetadata) {
    out.push(metadata.kind.number());
    put_string(out, &metadata.help);
    put_string(out, &metadata.unit);
}

pub(crate) fn take_metadata(reader: &mut Reader<'_>, metric: &str) -> Option<MetricMetadata> {
    let kind = MetricType::from_number(u64::from(reader.u8()?));
    let (help, unit) = (reader.string()?.to_owned(), reader.string()?.to_owned());
    Some(MetricMetadata { metric: metric.to_owned(), kind, help, unit })
}

#[cfg(test)]
mod tests;
