//! Stores the segments of a bulk import (`history/segments.rs`), in the steps of `import.rs`. All shards share the table files
//! and the synced writes.
//!
//! A raw day segment has no downsampled data, so its day is compacted once it is quiet.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use saturn_model::{Fingerprint, Labels, SeriesColumns, ShardId, TenantId};

use super::pages::{PageReceiver, damaged};
use super::{Importer, IncomingSeries, invalid, rows, take_ordinals};
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::downsampled_days::{self, TierTables};
use crate::history::lookup::{day_at, ordinals_of};
use crate::history::segments::ReceivedHistory;
use crate::rocks::IndexWrite;
use crate::segments::days;
use crate::segments::keys::{CompactionScope, SegmentKey, SeriesRow, Window};
use crate::segments::live::{self, Replacement, SegmentChange};
use crate::segments::writer::LazyTable;

/// The part of a bulk import that belongs to one shard.
#[derive(Clone, Copy, Debug)]
pub struct ShardHistory<'a> {
    /// The shard.
    pub shard: ShardId,
    /// The last deletion that the caller knows. Nothing is imported if the shard has applied another one.
    pub deleted_through: u64,
    /// The result of [`HistoryEncoder::finish_shard`](crate::HistoryEncoder::finish_shard).
    pub segments: &'a [u8],
}

/// One shard's import in progress.
struct ShardImport<'a> {
    importer: Importer<'a>,
    received: ReceivedHistory<'a>,
}

/// See `Engine::import_history`.
pub(crate) fn import(
    store: &Store,
    tenant: &TenantId,
    time_ms: i64,
    shards: &[ShardHistory<'_>],
) -> Result<(), StorageError> {
    store.wal().check()?;
    store.check_disk()?;
    if !shards.is_sorted_by(|a, b| a.shard < b.shard) {
        return Err(invalid("the shards of an import are not sorted".into()));
    }

    let day = day_at(time_ms)?;
    let mut imports = Vec::with_capacity(shards.len());
    for ShardHistory { shard, deleted_through, segments } in shards.iter().copied() {
        let received = ReceivedHistory::parse(segments, day).ok_or_else(|| damaged("invalid sections"))?;
        let importer = Importer {
            store,
            shard: store.shard(shard),
            deleted_through,
            ordinals: HashMap::new(),
            aliases: HashMap::new(),
        };
        imports.push(ShardImport { importer, received });
    }

    let labels = imports.iter().flat_map(|import| import.received.labels());
    let metrics = labels.map(|labels| labels.metric_name().to_owned()).collect();

    let mut next_segment = store.next_segment.lock();
    imports.iter().try_for_each(|import| import.importer.check_deletions())?;
    let number = *next_segment;
    *next_segment += 1 + downsampled_days::NUMBERS;
    assign_ordinals(store, tenant, day, &mut imports, *next_segment)?;
    store.failpoint("import: number reserved")?;

    let mut writer = HistoryWriter {
        store,
        tenant,
        day,
        number,
        raw: BTreeMap::new(),
        tiers: TierTables::new(store, day.window, number + 1),
        changes: Vec::new(),
        index: Vec::new(),
    };
    for import in imports {
        writer.add(import)?;
    }
    writer.commit(&metrics)
}

/// Gives each series an ordinal that it already has, or a new one.
fn assign_ordinals(
    store: &Store,
    tenant: &TenantId,
    day: CompactionScope,
    imports: &mut [ShardImport<'_>],
    next_segment: u64,
) -> Result<(), StorageError> {
    let mut new_series: Vec<Vec<Fingerprint>> = Vec::with_capacity(imports.len());
    for ShardImport { importer, received } in imports.iter_mut() {
        let series =
            Vec::from_iter(received.labels().map(|labels| Fingerprint::of(tenant, labels.as_encoded())));
        let mut new = Vec::new();
        for (fingerprint, ordinals) in
            series.iter().zip(ordinals_of(store, &importer.shard, tenant, day, &series)?)
        {
            match ordinals.first() {
                Some(first) => _ = importer.ordinals.insert(*fingerprint, *first),
                None if importer.aliases.contains_key(fingerprint) => {}
                None => new.push(*fingerprint),
            }
            importer.aliases.insert(*fingerprint, ordinals);
        }
        new_series.push(new);
    }

    let wanted = imports.iter().zip(&new_series).map(|(import, new)| (&*import.importer.shard, new.len()));
    let firsts = take_ordinals(store, &Vec::from_iter(wanted), next_segment)?;

    for ((import, new), first) in imports.iter_mut().zip(new_series).zip(firsts) {
        store.known_series.with(tenant, import.importer.shard.id, |known| {
            for (fingerprint, ordinal) in new.into_iter().zip(first..) {
                known.insert(fingerprint, ordinal);
                import.importer.ordinals.insert(fingerprint, ordinal);
            }
        });
    }
    Ok(())
}

/// Writes the table files of an import, and collects its changes.
struct HistoryWriter<'a> {
    store: &'a Store,
    tenant: &'a TenantId,
    day: CompactionScope,
    /// The number of the raw segments.
    number: u64,
    raw: BTreeMap<Window, LazyTable<'a>>,
    tiers: TierTables<'a>,
    changes: Vec<SegmentChange>,
    index: Vec<IndexWrite>,
}

impl HistoryWriter<'_> {
    fn add(&mut self, ShardImport { importer, received }: ShardImport<'_>) -> Result<(), StorageError> {
        let Self { store, day, number, .. } = *self;
        let shard = &importer.shard;
        let mut replacement = Replacement::default();
        let mut windows = Vec::new();

        for segment in received.raw {
            let CompactionScope { span, window } = segment.scope;
            let mut series =
                Vec::from_iter(segment.labels.into_iter().map(|labels| self.incoming(&importer, labels)));
            importer.use_ordinals_of_day(day.window, &mut series);

            let new_table = || LazyTable::new(&store.rocks, store.table_path(window, number), window);
            let table = self.raw.entry(window).or_insert_with(new_table);
            let mut pages =
                PageReceiver::new(SegmentKey { window, segment: number, shard: shard.id }, span, &series);
            for page in segment.pages {
                pages.add(page, table)?;
            }
            replacement.added.push(Arc::new(pages.finish(segment.checksums)?));
            windows.push((window, series));
        }

        let mut series = Vec::new();
        for exported in received.downsampled {
            series.push(IncomingSeries {
                tier_data: exported.tier_data,
                ..self.incoming(&importer, exported.columns.labels)
            });
        }
        let (merged, replaced) = importer.with_own_downsampled(day.window, &mut series)?;
        if !merged.is_empty() {
            let written = self.tiers.add(shard.id, &merged)?;
            let own = days::downsampled_of(&shard.segments_and_tombstones().0, day.window);
            let (changed, left) = days::without_series(&own, &replaced);
            replacement.removed = changed;
            replacement.added.extend(left.into_iter().chain(written.segments));
            replacement.tiers_added = written.tier_data;
            windows.push((day.window, series));
        }

        self.index.extend(rows(shard, &windows));
        self.changes.push(live::prepare_change(store, Arc::clone(shard), replacement));
        Ok(())
    }

    fn incoming(&self, importer: &Importer<'_>, labels: Labels) -> IncomingSeries {
        let fingerprint = Fingerprint::of(self.tenant, labels.as_encoded());
        let ordinal = importer.ordinals[&fingerprint];
        let row =
            SeriesRow { shard: importer.shard.id, ordinal, fingerprint, tenant: self.tenant.clone(), labels };
        IncomingSeries { ordinal, row, samples: SeriesColumns::default(), tier_data: Vec::new() }
    }

    fn commit(self, metrics: &BTreeSet<String>) -> Result<(), StorageError> {
        let Self { store, tenant, raw, tiers, changes, index, .. } = self;
        let mut paths = tiers.finish()?;
        for table in raw.into_values() {
            let (path, bytes) = table.finish()?.expect("a segment has a page");
            store.metrics.imported_bytes.inc_by(bytes);
            paths.push(path);
        }
        if paths.is_empty() {
            return Ok(());
        }

        store.failpoint("import: pages written")?;
        store.rocks.ingest(paths)?;
        store.failpoint("import: ingested")?;
        live::commit_with(store, &changes, index)?;
        store.failpoint("import: committed")?;

        let mut first_ms = i64::MAX;
        let mut last_ms = i64::MIN;
        for change in &changes {
            for segment in &change.added {
                change.shard.invalidate_recent_writes(segment.last_ms);
                store.metrics.imported_samples.inc_by(segment.samples);
                first_ms = first_ms.min(segment.first_ms);
                last_ms = last_ms.max(segment.last_ms);
            }
            store.written_windows.record(change.added.iter().map(|segment| segment.key.window));
        }
        live::apply(store, changes);

        store.changes.record(tenant, first_ms);
        store.recent_backfills.record(tenant, first_ms, store.options.clock.now_ms());
        for metric in metrics {
            store.watches.record_import(tenant, metric, first_ms, last_ms);
        }
        Ok(())
    }
}
