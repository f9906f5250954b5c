//! The head index: the inverted index of one shard's in-memory series and their labels.
//!
//! Label pairs are stored once per tenant and node (`index/symbols.rs`). A series is a record of pair IDs
//! (`index/records.rs`), and each pair has a posting list of ordinals (`index/postings.rs`). Postings are per
//! tenant, so no tenant can reach another's series. Ordinals are assigned in order of arrival and never
//! reused.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, Labels, Matcher, TenantId};

use crate::error::StorageError;
use crate::segments::keys::SeriesKey;
use crate::wire::Reader;

mod postings;
mod projection;
mod records;
mod symbols;
mod tenant;
#[cfg(test)]
mod tests;

pub(crate) use projection::Projection;
use records::{Cursor, Record, Records};
pub(crate) use symbols::{Dictionary, INSTANCE, Strings, host_of};
pub(crate) use tenant::TenantIndex;
use tenant::is_literal;

/// The in-memory series of one shard.
#[derive(Debug, Default)]
pub(crate) struct Index {
    dictionary: Arc<Dictionary>,
    records: Records,
    ordinals: RoaringBitmap,
    tenants: Vec<TenantIndex>,
    /// The position of each tenant in `tenants`.
    positions: HashMap<TenantId, u32>,
}

/// An indexed series: its identity and labels, without its samples.
#[derive(Debug)]
pub(crate) struct Series<'a> {
    tenant: &'a TenantIndex,
    record: Cow<'a, Record>,
}

impl Series<'_> {
    pub(crate) fn ordinal(&self) -> u32 {
        self.record.ordinal
    }

    pub(crate) fn tenant(&self) -> &TenantId {
        &self.tenant.tenant
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        self.record.fingerprint()
    }

    pub(crate) fn labels(&self) -> Labels {
        self.tenant.symbols.labels(&self.record.pairs)
    }

    pub(crate) fn some_labels(&self, projection: &mut Projection<'_>) -> Labels {
        projection.labels(&self.tenant.symbols, &self.record.pairs)
    }

    /// Calls `read` with the name of the metric, which may be empty.
    pub(crate) fn with_metric<T>(&self, read: impl FnOnce(&str) -> T) -> T {
        with_metric(self.tenant, &self.record, read)
    }

    /// The sort key of the series within segments.
    pub(crate) fn key(&self) -> SeriesKey {
        key_of(self.tenant, &self.record)
    }
}

/// A cursor for looking up several series; see [`Index::lookups`].
#[derive(Debug)]
pub(crate) struct Lookups<'a> {
    index: &'a Index,
    cursor: Cursor<'a>,
}

impl Lookups<'_> {
    /// The sort key of a series within segments, if it is in the index.
    pub(crate) fn key(&mut self, ordinal: u32) -> Option<SeriesKey> {
        let record = self.cursor.find(ordinal)?;
        Some(key_of(&self.index.tenants[record.tenant as usize], record))
    }

    /// The labels of a series, if it is in the index.
    pub(crate) fn labels(&mut self, ordinal: u32, projection: &mut Projection<'_>) -> Option<Labels> {
        let record = self.cursor.find(ordinal)?;
        Some(projection.labels(&self.index.tenants[record.tenant as usize].symbols, &record.pairs))
    }
}

fn key_of(tenant: &TenantIndex, record: &Record) -> SeriesKey {
    with_metric(tenant, record, |metric| SeriesKey::new(metric, record.fingerprint()))
}

fn with_metric<T>(tenant: &TenantIndex, record: &Record, read: impl FnOnce(&str) -> T) -> T {
    match record.metric {
        Some(at) => tenant.symbols.with_strings(record.pairs[at as usize], |_, metric| read(metric)),
        None => read(""),
    }
}

impl Index {
    /// An index without series, whose pairs are kept in `dictionary`.
    pub(crate) fn new(dictionary: &Arc<Dictionary>) -> Self {
        Self { dictionary: Arc::clone(dictionary), ..Self::default() }
    }

    /// The series with this ordinal, if it is in the index.
    pub(crate) fn get(&self, ordinal: u32) -> Option<Series<'_>> {
        let record = self.records.cursor().find(ordinal)?.clone();
        Some(Series { tenant: &self.tenants[record.tenant as usize], record: Cow::Owned(record) })
    }

    /// Calls `each` for those of `ordinals` that are in the index, ascending.
    pub(crate) fn each(&self, ordinals: &RoaringBitmap, mut each: impl FnMut(Series<'_>)) {
        let mut cursor = self.records.cursor();
        for ordinal in ordinals {
            if let Some(record) = cursor.find(ordinal) {
                let tenant = &self.tenants[record.tenant as usize];
                each(Series { tenant, record: Cow::Borrowed(record) });
            }
        }
    }

    /// Returns a cursor for lookups, which are cheapest in ascending order.
    pub(crate) fn lookups(&self) -> Lookups<'_> {
        Lookups { index: self, cursor: self.records.cursor() }
    }

    /// The ordinals of all series in the index.
    pub(crate) fn ordinals(&self) -> &RoaringBitmap {
        &self.ordinals
    }

    /// The number of series in the index.
    pub(crate) fn len(&self) -> u64 {
        self.records.len() as u64
    }

    /// Returns the keys and ordinals of these series in segment order. Series that are not in the index are
    /// omitted.
    pub(crate) fn in_key_order(&self, ordinals: impl Iterator<Item = u32>) -> Vec<(SeriesKey, u32)> {
        let mut lookups = self.lookups();
        let mut keys: Vec<(SeriesKey, u32)> =
            ordinals.filter_map(|ordinal| Some((lookups.key(ordinal)?, ordinal))).collect();
        keys.sort_unstable();
        keys
    }

    /// Adds the label names of those of `series` that are in the index.
    pub(crate) fn names_of(&self, tenant: &TenantId, series: &RoaringBitmap, names: &mut Strings) {
        if let Some(tenant) = self.tenant(tenant) {
            tenant.names_of(series, &self.records, names);
        }
    }

    /// Adds the values of label `name` of those of `series` that are in the index.
    pub(crate) fn values_of(
        &self,
        tenant: &TenantId,
        series: &RoaringBitmap,
        name: &str,
        values: &mut Strings,
    ) {
        let Some(tenant) = self.tenant(tenant) else { return };
        let name = tenant.symbols.name_ids(&[name]);

        let mut all = Vec::new();
        let mut own = Vec::new();
        self.each(series, |series| {
            tenant.symbols.select_pairs(&series.record.pairs, &name, &mut own);
            all.extend_from_slice(&own);
        });
        tenant.symbols.for_each(&all, |_, _, value| {
            if !values.contains(value) {
                values.insert(value.to_owned());
            }
        });
    }

    /// The position of a tenant, which is added if it is new.
    pub(crate) fn tenant_position(&mut self, tenant: &TenantId) -> u32 {
        self.position_of(tenant).unwrap_or_else(|| {
            let position = u32::try_from(self.tenants.len()).expect("fewer than 2^32 tenants");
            self.tenants.push(TenantIndex::new(tenant.clone(), self.dictionary.tenant(tenant)));
            self.positions.insert(tenant.clone(), position);
            position
        })
    }

    /// The position of a tenant, if it has ever had series in this index.
    pub(crate) fn position_of(&self, tenant: &TenantId) -> Option<u32> {
        self.positions.get(tenant).copied()
    }

    /// The tenant at a position.
    pub(crate) fn tenant_at(&self, position: u32) -> &TenantId {
        &self.tenants[position as usize].tenant
    }

    /// Adds a series of the tenant at this position. Its ordinal must be above all others.
    pub(crate) fn add(&mut self, tenant: u32, ordinal: u32, fingerprint: Fingerprint, labels: &Labels) {
        let at = &mut self.tenants[tenant as usize];
        let mut pairs = Vec::with_capacity(16);
        at.symbols.intern(labels, &mut pairs);
        let metric = at.symbols.metric_position(&pairs).and_then(|at| u32::try_from(at).ok());
        self.add_record(&Record { ordinal, tenant, fingerprint: fingerprint.0, metric, pairs });
    }

    fn add_record(&mut self, record: &Record) {
        self.tenants[record.tenant as usize].add(record.ordinal, &record.pairs);
        self.ordinals.insert(record.ordinal);
        self.records.push(record);
    }

    /// All tenants, in the order of their positions.
    pub(crate) fn tenant_ids(&self) -> impl ExactSizeIterator<Item = &TenantId> {
        self.tenants.iter().map(|tenant| &tenant.tenant)
    }

    /// Appends the records of these series, for a checkpoint.
    pub(crate) fn save_records(&self, series: &RoaringBitmap, out: &mut Vec<u8>) {
        let mut previous = Record::default();
        self.each(series, |series| {
            records::encode(out, &previous, &series.record);
            previous.copy_from(&series.record);
        });
    }

    /// Adds the series of [`Index::save_records`], and passes the ordinal, tenant position and fingerprint of each to
    /// `each`. [`Index::count_references`] must follow.
    pub(crate) fn load_records(
        &mut self,
        reader: &mut Reader<'_>,
        mut each: impl FnMut(u32, u32, Fingerprint),
    ) -> Option<()> {
        let mut record = Record::default();
        let mut last = self.ordinals.max();
        while !reader.is_empty() {
            records::decode(reader, &mut record)?;
            if record.tenant as usize >= self.tenants.len() || Some(record.ordinal) <= last {
                return None;
            }

            self.add_record(&record);
            each(record.ordinal, record.tenant, record.fingerprint());
            last = Some(record.ordinal);
        }
        Some(())
    }

    /// Registers the pairs of all loaded series in the dictionary. Returns `None` if it lacks one.
    pub(crate) fn count_references(&self) -> Option<()> {
        self.tenants.iter().try_for_each(TenantIndex::count_references)
    }

    /// Whether the matchers that list their values exclude all of the tenant's series. Runs no regular expression.
    pub(crate) fn literals_exclude_all(&self, tenant: &TenantId, matchers: &[Matcher]) -> bool {
        let literals = Vec::from_iter(matchers.iter().filter(|matcher| is_literal(matcher)));
        self.tenant(tenant).is_none_or(|own| own.matching_literals(&literals).is_empty())
    }

    /// Removes series from the index.
    pub(crate) fn remove(&mut self, removed: &RoaringBitmap) {
        let mut pairs = vec![Vec::new(); self.tenants.len()];
        self.records.remove(removed, |record| pairs[record.tenant as usize].extend_from_slice(&record.pairs));
        self.ordinals -= removed;
        for (tenant, pairs) in self.tenants.iter_mut().zip(pairs) {
            if !tenant.all().is_disjoint(removed) {
                tenant.remove(removed, pairs);
            }
        }
    }

    /// Minimizes the memory use of the bitmaps and postings.
    pub(crate) fn optimize(&mut self) {
        self.ordinals.optimize();
        for tenant in &mut self.tenants {
            tenant.optimize();
        }
    }

    /// The tenants that have series here.
    pub(crate) fn tenants(&self) -> impl Iterator<Item = &TenantIndex> {
        self.tenants.iter().filter(|tenant| !tenant.all().is_empty())
    }

    pub(crate) fn tenant(&self, tenant: &TenantId) -> Option<&TenantIndex> {
        self.position_of(tenant).map(|position| &self.tenants[position as usize])
    }

    /// The tenant's series that satisfy all matchers, among those that are in the index throughout the call.
    ///
    /// A regular expression can take arbitrarily long, and appends of all tenants need the lock. So it is
    /// released while values are matched. The candidates are chosen before that, and keep their pair IDs.
    pub(crate) fn matching(
        index: &RwLock<Self>,
        tenant: &TenantId,
        matchers: &[Matcher],
    ) -> Result<RoaringBitmap, StorageError> {
        // Matchers that also accept series without the label come last, because they can only remove series.
        let mut ordered: Vec<&Matcher> = matchers.iter().collect();
        ordered.sort_by_key(|matcher| (!is_literal(matcher), matcher.matches_empty()));
        let literal_count = ordered.partition_point(|matcher| is_literal(matcher));
        let (literals, patterns) = ordered.split_at_mut(literal_count);
        let (mut found, symbols) = match index.read().tenant(tenant) {
            Some(own) => (own.matching_literals(literals), Arc::clone(&own.symbols)),
            None => return Ok(RoaringBitmap::new()),
        };

        // A label with few values has few postings to read, and leaves fewer series for the next.
        if patterns.len() > 1 && !found.is_empty() {
            patterns
                .sort_by_cached_key(|matcher| (matcher.matches_empty(), symbols.value_count(matcher.name())));
        }
        for matcher in patterns {
            if found.is_empty() {
                break;
            }
            let (selected, wanted) = (symbols.selected(matcher)?, !matcher.matches_empty());
            let index = index.read();
            let Some(own) = index.tenant(tenant) else { return Ok(RoaringBitmap::new()) };
            own.retain_selected(&mut found, &selected, wanted, &index.records);
        }
        Ok(found)
    }

    /// Calls `each` for every label pair that occurs on any of `series`, with its tenant and the series that
    /// have it. Also calls it once per tenant with `None` and all of the tenant's series among `series`.
    pub(crate) fn each_pair_of(
        &self,
        series: &RoaringBitmap,
        mut each: impl FnMut(&TenantId, Option<(&str, &str)>, RoaringBitmap),
    ) {
        for tenant in self.tenants.iter().filter(|tenant| !tenant.all().is_disjoint(series)) {
            each(&tenant.tenant, None, tenant.all() & series);
            tenant.each_pair_of(series, &self.records, |name, value, ordinals| {
                each(&tenant.tenant, Some((name, value)), ordinals);
            });
        }
    }

    /// Approximate memory use in bytes, excluding the dictionary.
    pub(crate) fn bytes(&self) -> usize {
        let tenants: usize = self.tenants.iter().map(TenantIndex::bytes).sum();
        self.records.bytes() + self.ordinals.serialized_size() + tenants
    }
}
