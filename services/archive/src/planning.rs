//! Finds the days and windows whose objects must be written.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use saturn_model::{Selection, WINDOW_MS};
use saturn_ring::{ArchiveCatalogue, ArchiveDeletion, ArchiveIndex, ArchivedObject, IMPORTED_TIERS_PREFIX};
use saturn_storage::{ArchiveBackend as _, ArchivedRow, has_selected_series};

use crate::error::ArchiveError;
use crate::index::{
    ArchiveSpan, DAY_MS, StoreWrite, changed_write, deletion_write, objects_in, pending_deletions,
    sample_objects, selections_for, with_late_objects, with_objects,
};
use crate::upload::{Archiver, DueSpan, LocalSpan, ShardGroup};

/// How long after its end a window or day is archived. Most late samples have arrived by then.
const GRACE_MS: i64 = 3_600_000;
/// Limits on the finished deletions that the index keeps, for a cluster that takes the archive back and for the plans of
/// restores.
const HISTORY_MS: i64 = 30 * DAY_MS;
const HISTORY_MAX: usize = 100;

/// The result of a search for series in an object.
#[derive(PartialEq, Eq)]
pub(crate) enum Search {
    NoMatch,
    MayMatch,
    Offline,
}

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

    /// The spans whose objects lack samples, contain deleted samples, or are lost. Returns the latest first.
    /// Days that an import is adding to are only reported.
    pub(crate) async fn due_spans(&mut self) -> Result<Vec<DueSpan>> {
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

            let has_import = self.unarchived_import(span)?.is_some();
            // A node keeps samples raw until the archive has them.
            let may_lack_samples = local.has_raw || has_import || self.has_lost_object(span);
            if !may_lack_samples && self.state.offline.contains_key(&span) {
                continue;
            }

            let needs_rewrite = !self.is_intact(span) || has_import;
            let is_late =
                !needs_rewrite && local.day.as_ref().is_some_and(|day| self.lacks_only_late_samples(day));
            let is_current = match self.state.compared.get(&span) {
                _ if needs_rewrite => false,
                Some(compared) if *compared == versions => true,
                _ if is_late => local.day.as_ref().is_some_and(|day| day.late_windows.is_empty()),
                _ if !self.index.objects.contains_key(&span.key()) => false,
                compared => match self.contains_local_data(span, &local, compared.is_none()).await {
                    Err(error) if self.is_store_down(&error).await => return Err(error),
                    // The upload will hit the same error and report it.
                    has_all => has_all.unwrap_or(false),
                },
            };
            if is_current {
                self.mark_current(span, &local);
            } else {
                due.push(DueSpan { span, local, is_late, may_lack_samples });
            }
        }

        self.group.report_importing(importing.into_iter().map(ArchiveSpan::key).collect());
        Ok(due)
    }

    /// Records that the archive has this node's data of a span.
    pub(crate) fn mark_current(&mut self, span: ArchiveSpan, local: &LocalSpan) {
        self.state.compared.insert(span, (local.version, self.revision_of(span)));
        if let Some(day) = &local.day {
            self.mark_compacted(day);
        }
    }

    pub(crate) fn has_lost_object(&self, span: ArchiveSpan) -> bool {
        objects_in(&self.index, span.range())
            .iter()
            .any(|(_, object)| self.round.view.unreadable(object).is_some())
    }

    /// Whether no object of a span is lost, or has samples whose deletion is due.
    pub(crate) fn is_intact(&self, span: ArchiveSpan) -> bool {
        let is_waiting = |deletion: &ArchiveDeletion| {
            self.round
                .deletions_wait_from_ms
                .zip(deletion.at_ms)
                .is_some_and(|(from_ms, at_ms)| from_ms <= at_ms)
        };
        let due = || self.index.deletions.values().filter(|deletion| !is_waiting(deletion));

        !self.has_lost_object(span)
            && objects_in(&self.index, span.range()).into_iter().all(|(span, object)| {
                due().all(|deletion| selections_for(deletion, span, object).next().is_none())
            })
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
    pub(crate) fn spans(&self) -> BTreeMap<ArchiveSpan, LocalSpan> {
        let is_over =
            |span: &ArchiveSpan| span.end.0 + GRACE_MS <= self.round.now_ms.min(self.round.retention_ms);
        let mut spans: BTreeMap<ArchiveSpan, LocalSpan> = sample_objects(&self.index)
            .map(|(span, _)| (with_late_objects(&self.index, span), LocalSpan::default()))
            .collect();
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
                let has_raw = !day.raw_windows.is_empty();
                spans.insert(span, LocalSpan { version: day.version, has_raw, day: Some(day) });
                continue;
            }
            let windows =
                day.raw_windows.into_iter().map(|(start, version)| (ArchiveSpan::window(start.0), version));
            spans.extend(
                windows
                    .filter(|(window, _)| self.round.includes_open_windows || is_over(window))
                    .map(|(window, version)| (window, LocalSpan { version, has_raw: true, day: None })),
            );
        }
        spans.retain(|span, _| self.retention_cutoff() < span.end.0);
        spans
    }

    /// Whether the objects of a span contain all of this node's data in it. `is_first` says whether this leader
    /// compares them for the first time.
    async fn contains_local_data(
        &self,
        span: ArchiveSpan,
        local: &LocalSpan,
        is_first: bool,
    ) -> Result<bool> {
        // Samples are downsampled only once they are archived, so a new leader need not read years of objects.
        let is_downsampled = local.day.as_ref().is_some_and(|day| day.is_downsampled);
        let is_raw_decisive = is_first || !is_downsampled;
        if is_raw_decisive && (!local.has_raw || self.has_same_hashes(span, is_downsampled).await?) {
            return Ok(true);
        }

        let (stored, lost) = self.load(span.range()).await?;
        let engine = self.round.engine.clone();
        let shard = self.round.shard;
        let compare = move || engine.snapshot(shard).adds_to((span.start, span.end), &stored);
        Ok(lost.is_empty() && !tokio::task::spawn_blocking(compare).await??)
    }

    /// Whether checksums show that the objects of a span have this node's raw samples. Downloads no samples.
    async fn has_same_hashes(&self, span: ArchiveSpan, is_downsampled: bool) -> Result<bool> {
        let objects = objects_in(&self.index, span.range());
        // A sample that was deleted and written again only seems to be there.
        if objects.iter().any(|(span, object)| !pending_deletions(&self.index, *span, object).is_empty()) {
            return Ok(false);
        }

        let engine = self.round.engine.clone();
        let shard = self.round.shard;
        let is_comparable = !is_downsampled && objects.iter().all(|(_, object)| object.hash != 0);
        let checksum = objects.iter().fold(0, |sum: u64, (_, object)| sum.wrapping_add(object.hash));
        if is_comparable && engine.checksum_of(shard, span.range()) == Some(checksum) {
            return Ok(true);
        }

        let [(_, object)] = objects[..] else { return Ok(false) };
        let rows = self.round.view.stream(object).await?;
        let compare = move || engine.snapshot(shard).has_same_hashes((span.start, span.end), &rows);
        Ok(tokio::task::spawn_blocking(compare).await??)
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
                    if !selections.is_empty() && self.search(object, selections).await? != Search::NoMatch {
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

    /// Looks in an object for series that the selections match.
    pub(crate) async fn search(&self, object: &ArchivedObject, selections: Vec<Selection>) -> Result<Search> {
        let mut kinds = vec![ArchivedRow::Names];
        kinds.extend((object.downsampled_series != Some(0)).then_some(ArchivedRow::Downsampled));

        let searching = async {
            let rows = self.round.view.stream(object).await?;
            let search = move || has_selected_series(&rows, &kinds, &selections);
            anyhow::Ok(tokio::task::spawn_blocking(search).await??)
        };
        match searching.await {
            Ok(false) => Ok(Search::NoMatch),
            Err(error) if ArchiveError::is_offline_object(&error) => Ok(Search::Offline),
            Err(error) if self.is_store_down(&error).await => Err(error),
            Ok(true) | Err(_) => Ok(Search::MayMatch),
        }
    }
}
