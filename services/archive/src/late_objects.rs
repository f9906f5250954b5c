//! Archives the late samples of a day as objects of their windows, so that the day's own object stays.
//!
//! Together, these objects have all samples of the day. The next rewrite of the day replaces all of them.

use std::sync::Arc;

use anyhow::Result;
use saturn_ring::ArchivedObject;
use saturn_storage::{ArchivedDay, DayState, SelectedRows, StorageError};

use crate::error::ArchiveError;
use crate::index::{ArchiveSpan, new_name, objects_in, pending_deletions};
use crate::object_upload::{self, FetchDay, LateSpec, ObjectSpec, UploadOutcome};
use crate::upload::{Archiver, ShardGroup};
use crate::view::pages_of;

/// A day is rewritten once its late samples reach one in this many of its samples.
const LATE_SHARE: u64 = 20;

impl<G: ShardGroup> Archiver<'_, G> {
    /// Whether the archive lacks at most a few late samples of a day.
    pub(crate) fn lacks_only_late_samples(&self, day: &DayState) -> bool {
        let span = ArchiveSpan::day(day.start.0);
        let Some(whole) = self.index.objects.get(&span.key()) else { return false };
        let windows = objects_in(&self.index, span.range()).into_iter().filter(|(span, _)| !span.is_day());
        let archived: u64 = windows.map(|(_, object)| object.samples).sum();

        // A Parquet table has a whole day.
        self.round.parquet_tenants.is_empty()
            && !whole.has_shortened_keys()
            && self.has_compacted_samples(day, whole)
            && archived.max(day.late_samples) < whole.samples / LATE_SHARE
    }

    /// Whether the archive is known to have all but the late samples of a day. `whole` is the object of that day.
    fn has_compacted_samples(&self, day: &DayState, whole: &ArchivedObject) -> bool {
        let span = ArchiveSpan::day(day.start.0);
        if let Some(compared) = self.state.compacted.get(&span) {
            return *compared == (day.compacted_version, self.revision_of(span));
        }

        // This leader is new. Samples are downsampled only once they are archived.
        let checksum = if day.is_downsampled { 0 } else { whole.hash };
        day.compacted_checksum == Some(checksum) && pending_deletions(&self.index, span, whole).is_empty()
    }

    /// Records that the archive has the compacted samples of a day.
    pub(crate) fn mark_compacted(&mut self, day: &DayState) {
        let span = ArchiveSpan::day(day.start.0);
        self.state.compacted.insert(span, (day.compacted_version, self.revision_of(span)));
    }

    /// Uploads the late samples of a day. Returns `false` if the day must be rewritten after all.
    pub(crate) async fn archive_late_samples(&mut self, day: &DayState) -> Result<bool> {
        let span = ArchiveSpan::day(day.start.0);
        for start in day.late_windows.keys() {
            match self.archive_late_window(span, ArchiveSpan::window(start.0)).await {
                Ok(true) => self.mark_compacted(day),
                Ok(false) => return Ok(false),
                Err(error) if ArchiveError::is_unreadable_object(&error) => return Ok(false),
                Err(error) => return Err(error),
            }
        }

        // A compaction may have moved late samples into the day meanwhile.
        let days = self.round.engine.days(self.round.shard);
        Ok(days.iter().any(|now| now.start == day.start && now.compacted_version == day.compacted_version))
    }

    /// Replaces the object of a window with its union with the late samples, if those add any. Returns `false` if they
    /// conflict with the object of the day.
    async fn archive_late_window(&mut self, day: ArchiveSpan, span: ArchiveSpan) -> Result<bool> {
        self.group.fetch_missing_samples(span).await?;

        let key = span.key();
        let existing = self.index.objects.get(&key);
        let mut replaced = Vec::new();
        if let Some(object) = existing {
            replaced.push(
                self.round.view.load(span, object, pending_deletions(&self.index, span, object)).await?,
            );
        }

        let has_deleted = replaced.iter().any(|object| !object.deletions.is_empty());
        let replaced_hash = existing.filter(|_| !has_deleted).map(|object| object.hash);
        let spec = ObjectSpec {
            name: new_name(self.round.shard, &key, self.round.writer),
            engine: self.round.engine.clone(),
            shard: self.round.shard,
            span,
            storage_class: None,
            late: Some(LateSpec { fetch: self.page_fetcher(day), replaced_hash }),
            replaced: Arc::new(replaced),
            deleted_through: self.deletions.through,
            samples_min: existing.map_or(0, |object| object.samples),
        };

        match object_upload::upload(self.round.view.bucket(), spec).await? {
            UploadOutcome::Object(object) => {
                self.group.reach("archive: uploaded");
                self.group.report_uploaded(&object);
                self.replace(&[], Some((&key, object))).await?;
                self.group.reach("archive: named");
                Ok(true)
            }
            UploadOutcome::Empty => Ok(true),
            UploadOutcome::Conflict | UploadOutcome::Shrunk(_) => Ok(false),
        }
    }

    /// Returns a function that reads pages from the object of a day, and blocks.
    fn page_fetcher(&self, day: ArchiveSpan) -> Box<FetchDay> {
        let view = Arc::clone(self.round.view);
        let object = self.index.objects[&day.key()].clone();
        let deletions = pending_deletions(&self.index, day, &object);

        Box::new(move |wanted: &ArchivedDay| {
            let reading = view.rows_of(&object, |all| pages_of(all, day, &object, wanted));
            let rows = view.runtime().block_on(reading).map_err(|error| StorageError::Unavailable {
                action: "read the archive".into(),
                source: error.into(),
            })?;
            Ok(SelectedRows { start: day.start, rows, deletions: deletions.clone() })
        })
    }
}
