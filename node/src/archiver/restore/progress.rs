//! The progress of the latest restore on this node.

use std::collections::HashMap;

use saturn_archive::ArchiveError;
use saturn_archive::restore::Import;
use saturn_model::Days;
use saturn_proto::report::{MissingState, RestoreReport};
use saturn_ring::LossCause;
use uuid::Uuid;

use super::job::RestoreJob;
use crate::archiver::Archiver;

/// The objects that this node has come across since it started.
#[derive(Debug, Default)]
pub(in crate::archiver) struct RestoreProgress {
    id: Option<Uuid>,
    /// By name, with the number of samples once they are imported.
    objects: HashMap<String, Option<u64>>,
    /// Those that wait for a thaw, with the start of their day or window.
    offline: HashMap<String, i64>,
}

impl RestoreProgress {
    pub(in crate::archiver) fn begin(&mut self, id: Uuid) {
        if self.id != Some(id) {
            *self = Self { id: Some(id), ..Self::default() };
        }
    }

    pub(super) fn expect_objects(&mut self, id: Uuid, imports: &[Import]) {
        self.begin(id);
        imports.iter().for_each(|import| _ = self.objects.entry(import.object.name.clone()).or_default());
    }

    pub(super) fn count_object(&mut self, import: &Import, samples: u64) {
        self.objects.insert(import.object.name.clone(), Some(samples));
        self.offline.remove(&import.object.name);
    }

    pub(super) fn await_thaw(&mut self, import: &Import) {
        self.offline.insert(import.object.name.clone(), import.span.start.0);
    }
}

impl Archiver {
    /// The state of the restore, unless there has been none since this node started.
    pub(in crate::archiver) fn restore_report(&self) -> Option<RestoreReport> {
        let cluster = &self.state.serving().ok()?.cluster;
        // In this order, a job that is merged in between has its ranges.
        let jobs = cluster
            .held_shards()
            .ok()?
            .into_iter()
            .filter_map(|shard| Some((shard.0, RestoreJob::read(cluster, shard).ok()??)));
        let unmerged: HashMap<u16, Option<String>> =
            jobs.filter(|(_, job)| !job.is_merged).map(|(shard, job)| (shard, job.error)).collect();
        let mut ranges = cluster.own_missing_ranges();
        ranges.retain(|range| LossCause::from_name(&range.cause).is_some_and(LossCause::is_restore));

        let progress = self.restores.lock();
        if progress.id.is_none() && ranges.is_empty() && unmerged.is_empty() {
            return None;
        }
        ranges.retain(|range| !unmerged.contains_key(&range.shard));

        let is_running = unmerged.values().any(Option::is_none)
            || ranges.iter().any(|range| range.state == MissingState::Fetching);
        let reasons =
            unmerged.into_values().flatten().chain(ranges.into_iter().filter_map(|range| range.reason));
        // The reason of a range names only its own days.
        let offline = Days::from_iter(progress.offline.values().copied());
        let describe = |reason: String| match reason.contains(ArchiveError::OFFLINE_CODE)
            && !offline.is_empty()
        {
            true => format!(
                "{}; the restore will resume automatically. To work without these days, run `saturnctl shard accept-loss \
                 --force`, and restore again after a thaw",
                ArchiveError::Offline(offline.to_string())
            ),
            false => format!("{reason}; the restore will resume automatically"),
        };
        Some(RestoreReport {
            is_running,
            objects: progress.objects.len() as u64,
            done: progress.objects.values().flatten().count() as u64,
            samples: progress.objects.values().flatten().sum(),
            error: reasons.min().filter(|_| !is_running).map(describe),
        })
    }
}
