//! Finds the days and windows whose objects must be written.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use saturn_model::{Selection, WINDOW_MS};
use saturn_ring::{ArchiveCatalogue, ArchiveIndex, ArchivedObject, IMPORTED_TIERS_PREFIX};
use saturn_storage::{ArchiveBackend as _, ArchivedRow, has_selected_series};

use crate::index::{
    ArchiveSpan, DAY_MS, StoreWrite, changed_write, deletion_write, objects_in, pending_deletions,
    sample_objects, selections_for, with_objects,
};
use crate::upload::{Archiver, ShardGroup};

/// How long after its end a window or day is archived. Most late samples have arrived by then.
const GRACE_MS: i64 = 3_600_000;
/// Limits on the finished deletions that the index keeps, for a cluster that takes the archive back and for the plans of
/// restores.
const HISTORY_MS: i64 = 30 * DAY_MS;
const HISTORY_MAX: usize = 100;

/// Whether a catalogue lists all deletions that were made since a time.
pub fn lists_deletions_since(catalogue: &ArchiveCatalogue, since_ms: i64) -> bool {
    let times = catalogue.index.deletions.values().filter_map(|deletion| deletion.at_ms);
    let is_full = times.filter(|made_ms| *made_ms > since_ms).count() >= HISTORY_MAX;
    catalogue.shards.is_some() && !is_full && since_ms >= catalogue.at_ms - HISTORY_MS
}

/// The time before which a regular round at `now_ms` archives all samples.
pub fn due_before(now_ms: i64) -> i64 {
    (now_ms - GRACE_MS).div_euclid(WINDOW_MS) * WINDOW_MS
}

/// The state of this node's data in a span.
#[derive(Clone, Copy, Debug, Default)]
struct LocalSpan {
    version: u64,
    has_raw: bool,
    is_downsampled: bool,
}

impl<G: ShardGroup> Archiver<'_, G> {
    /// Samples before this time are beyond the archive's retention.
    pub(crate) fn retention_cutoff(&self) -> i64 {
        let retention_period_ms = self
            .round
            .view
            .retention()
            .map(|retention| i64::try_from(retention.as_millis()).unwrap_or(i64::MAX));
        retention_period_ms.map_or(i64::MIN, |retention_period_ms| {
            self.round.retention_ms.saturating_sub(retention_period_ms)
        })
    }

    /// The spans whose objects lack samples, contain deleted samples, or are lost. Returns the latest first,
    /// each with the version of this node's data. Days that an import is adding to are only reported.
    pub(crate) async fn due_spans(&mut self) -> Result<Vec<(ArchiveSpan, u64)>> {
        let mut due = Vec::new();
        let mut importing = BTreeSet::new();
        for (span, local) in self.spans().into_iter().rev() {
            let versions = (local.version, self.revision_of(span));

            // Each round would upload such a day again.
            if !self.round.includes_imports && self.round.engine.is_importing(self.round.shard, span.start) {
                if self.state.compared.get(&span) != Some(&versions) {
                    importing.insert(ArchiveSpan::day(span.start.0.div_euclid(DAY_MS) * DAY_MS));
                }
                continue;
            }

            let objects = objects_in(&self.index, span.range());
            let is_intact = objects.iter().all(|(span, object)| {
                self.round.view.unreadable(object).is_none()
                    && pending_deletions(&self.index, *span, object).is_empty()
            });
            let is_current = match (self.state.compared.get(&span), self.index.objects.get(&span.key())) {
                _ if !is_intact || self.unarchived_import(span)?.is_some() => false,
                (Some(compared), _) if *compared == versions => true,
                (_, None) => false,
                (compared, Some(object)) => {
                    match self.contains_local_data(span, object, local, compared.is_none()).await {
                        Err(error) if self.is_store_down(&error).await => return Err(error),
                        // The upload will hit the same error and report it.
                        has_all => has_all.unwrap_or(false),
                    }
                }
            };
            if is_current {
                self.state.compared.insert(span, versions);
            } else {
                due.push((span, local.version));
            }
        }

        self.group.report_importing(importing.into_iter().map(ArchiveSpan::key).collect());
        Ok(due)
    }

    /// If downsampled data was imported into a day since its last upload, returns the entry to write after the next one.
    pub(crate) fn unarchived_import(&self, span: ArchiveSpan) -> Result<Option<StoreWrite>> {
        if !span.is_day() {
            return Ok(None);
        }

        let imported_key = format!("{IMPORTED_TIERS_PREFIX}{}", span.start.0);
        let mut entries = BTreeMap::from_iter(self.group.entries(&imported_key)?);
        let key = format!("{imported_key}/archived").into_bytes();
        let value = entries.remove(imported_key.as_bytes());
        Ok((value != entries.remove(&key)).then_some(StoreWrite { key, value }))
    }

    /// The spans that have an object, or should have one.
    fn spans(&self) -> BTreeMap<ArchiveSpan, LocalSpan> {
        let is_over =
            |span: &ArchiveSpan| span.end.0 + GRACE_MS <= self.round.now_ms.min(self.round.retention_ms);
        let mut spans: BTreeMap<ArchiveSpan, LocalSpan> =
            sample_objects(&self.index).map(|(span, _)| (span, LocalSpan::default())).collect();
        let days = self.round.engine.days(self.round.shard);
        // A day that expired here before its compaction still becomes one object.
        let windows = spans
            .keys()
            .filter(|span| !span.is_day())
            .map(|window| ArchiveSpan::day(window.start.0.div_euclid(DAY_MS) * DAY_MS));
        let expired: BTreeSet<ArchiveSpan> =
            windows.filter(|span| is_over(span) && days.iter().all(|day| day.start != span.start)).collect();
        for span in expired {
            objects_in(&self.index, span.range()).iter().for_each(|(window, _)| _ = spans.remove(window));
            spans.insert(span, LocalSpan::default());
        }
        for day in days {
            let span = ArchiveSpan::day(day.start.0);
            if spans.contains_key(&span) || is_over(&span) && (day.is_compacted || day.is_downsampled) {
                objects_in(&self.index, span.range()).iter().for_each(|(window, _)| _ = spans.remove(window));
                spans.insert(
                    span,
                    LocalSpan {
                        version: day.version,
                        has_raw: !day.raw_windows.is_empty(),
                        is_downsampled: day.is_downsampled,
                    },
                );
                continue;
            }
            let windows =
                day.raw_windows.into_iter().map(|(start, version)| (ArchiveSpan::window(start.0), version));
            spans.extend(
                windows.filter(|(window, _)| self.round.includes_open_windows || is_over(window)).map(
                    |(window, version)| (window, LocalSpan { version, has_raw: true, is_downsampled: false }),
                ),
            );
        }
        spans.retain(|span, _| self.retention_cutoff() < span.end.0);
        spans
    }

    /// Whether an object contains all of this node's data in its span. `is_first` says whether this leader
    /// compares them for the first time.
    async fn contains_local_data(
        &self,
        span: ArchiveSpan,
        object: &ArchivedObject,
        local: LocalSpan,
        is_first: bool,
    ) -> Result<bool> {
        let (engine, shard, times) = (self.round.engine.clone(), self.round.shard, (span.start, span.end));
        // Samples are downsampled only once they are archived, so a new leader need not read years of objects.
        if is_first || !local.is_downsampled {
            if !local.has_raw {
                return Ok(true);
            }
            let is_comparable = object.hash != 0 && !local.is_downsampled;
            if is_comparable && engine.checksum_of(shard, span.range()) == Some(object.hash) {
                return Ok(true);
            }

            let rows = self.round.view.stream(object).await?;
            let engine = engine.clone();
            if tokio::task::spawn_blocking(move || engine.snapshot(shard).has_same_hashes(times, &rows))
                .await??
            {
                return Ok(true);
            }
        }
        let stored = self.round.view.load(span, object, pending_deletions(&self.index, span, object)).await?;
        Ok(!tokio::task::spawn_blocking(move || engine.snapshot(shard).adds_to(times, &[stored])).await??)
    }

    /// Records for each deletion which objects still contain its series, and removes old deletions that are
    /// applied everywhere.
    pub(crate) async fn narrow_deletions(&mut self) -> Result<()> {
        let history_from_ms = self.history_from_ms();
        for (key, known) in self.index.deletions.clone() {
            let mut deletion = with_objects(&self.index, &known);
            deletion.at_ms = known.at_ms.or(Some(self.round.now_ms));
            deletion.revision = known.revision.or(Some(self.index.revision() + 1));
            if known.objects.is_none() {
                let mut affected = BTreeSet::new();
                for (span, object) in sample_objects(&self.index).collect::<Vec<_>>() {
                    let selections: Vec<Selection> = selections_for(&known, span, object).cloned().collect();
                    if !selections.is_empty() && self.may_contain(object, selections).await? {
                        affected.insert(object.revision);
                    }
                }
                deletion.objects = Some(affected);
            }
            // While the shard's record lists the deletion, it would be added again as a new one.
            let is_unsettled =
                self.deletions.unsettled.iter().any(|unsettled| unsettled.epoch.0 == known.number);
            let is_history = deletion.id.is_some() && deletion.at_ms >= Some(history_from_ms);
            let left = Some(deletion).filter(|left| is_unsettled || is_history || !left.is_finished());
            if left.as_ref() == Some(&known) || known.number > self.deletions.through {
                continue;
            }
            let mut index = ArchiveIndex { changed: self.index.revision() + 1, ..self.index.clone() };
            let rows = vec![deletion_write(&key, left.as_ref()), changed_write(index.changed)];
            match left {
                Some(left) => index.deletions.insert(key, left),
                None => index.deletions.remove(&key),
            };
            self.write(rows, index).await?;
        }
        Ok(())
    }

    /// The time of the oldest finished deletion that is kept.
    fn history_from_ms(&self) -> i64 {
        let mut times: Vec<i64> =
            self.index.deletions.values().filter_map(|deletion| deletion.at_ms).collect();
        times.sort_unstable();
        let by_count = times.len().checked_sub(HISTORY_MAX).map_or(i64::MIN, |oldest| times[oldest]);
        by_count.max(self.round.retention_ms - HISTORY_MS)
    }

    /// Whether an object may contain series that the selections match.
    async fn may_contain(&self, object: &ArchivedObject, selections: Vec<Selection>) -> Result<bool> {
        let mut kinds = vec![ArchivedRow::Names];
        kinds.extend((object.downsampled_series != Some(0)).then_some(ArchivedRow::Downsampled));

        let searching = async {
            let rows = self.round.view.stream(object).await?;
            let search = move || has_selected_series(&rows, &kinds, &selections);
            anyhow::Ok(tokio::task::spawn_blocking(search).await??)
        };
        match searching.await {
            Ok(contains) => Ok(contains),
            Err(error) if self.is_store_down(&error).await => Err(error),
            Err(_) => Ok(true),
        }
    }
}
