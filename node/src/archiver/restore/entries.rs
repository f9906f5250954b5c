//! Restores the rules, silences, dashboards and other entries of a shard store.
//!
//! A shard gets them with its first restore, or if the operator asks for the settings. If the first restore was of an
//! earlier time, one of a later time brings the changes in between, except where this cluster has made its own.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use saturn_archive::{Catalogue, Catalogues, PREFIX, StoreWrite};
use saturn_cluster::ClusterSettings;
use saturn_cluster::families::Backup;
use serde::{Deserialize, Serialize};

use super::job::{RestoreJob, entry_write, read_entry};
use crate::archiver::group::LedShard;

const ADOPTED: &str = "archive/adopted";

/// The value of [`ADOPTED`].
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Adopted {
    /// The revision of the catalogue whose entries the shard has got, or 0.
    revision: u64,
    /// The highest revision before the first restore.
    highest: u64,
}

type Entries = BTreeMap<Vec<u8>, Vec<u8>>;

impl LedShard<'_> {
    /// `chosen` is the catalogue of the restored state, if it has been read.
    pub(super) async fn restore_entries(
        &self,
        job: &RestoreJob,
        catalogues: &Catalogues<'_>,
        chosen: Option<Catalogue>,
    ) -> Result<()> {
        let options = &job.request.options;
        if !job.is_first && !options.with_settings {
            return if options.scope.is_everything() {
                self.catch_up_entries(job, chosen).await
            } else {
                Ok(())
            };
        }

        let chosen = match chosen {
            None if options.at_ms.is_none() && !job.is_first => catalogues.latest().await?,
            chosen => chosen,
        };
        let (archived, current) =
            (self.archived_entries(job, chosen.as_ref()).await?, self.current_entries()?);
        let mut wanted = archived.clone();
        match (job.is_first, job.request.is_foreign) {
            (true, true) => wanted = current.clone().into_iter().chain(archived).collect(),
            // The cluster has lost this shard, and may have stored new entries since.
            (true, false) => wanted.extend(current.clone()),
            (false, _) => {}
        }

        let highest = if job.is_first { catalogues.highest() } else { 0 };
        let adopted = Adopted { revision: chosen.map_or(0, |chosen| chosen.revision), highest };
        self.write_entries_and_mark(&current, &wanted, adopted).await
    }

    async fn catch_up_entries(&self, job: &RestoreJob, chosen: Option<Catalogue>) -> Result<()> {
        let Some(adopted) = read_entry::<Adopted>(&self.serving.cluster, self.lead.shard, ADOPTED)? else {
            return Ok(());
        };
        let revision = match job.request.options.at_ms {
            Some(_) => chosen.map_or(0, |chosen| chosen.revision),
            None => adopted.highest,
        };
        if revision <= adopted.revision || revision > adopted.highest {
            return Ok(());
        }
        let Some(later) = self.read_if_kept(revision).await? else { return Ok(()) };
        let earlier = self.read_if_kept(adopted.revision).await?;
        self.catch_up_settings(earlier.as_ref(), &later).await?;

        let before = self.archived_entries(job, earlier.as_ref()).await?;
        let after = self.archived_entries(job, Some(&later)).await?;
        let current = self.current_entries()?;
        let mut wanted = current.clone();
        for key in before.keys().chain(after.keys()).filter(|key| current.get(*key) == before.get(*key)) {
            match after.get(key) {
                Some(value) => wanted.insert(key.clone(), value.clone()),
                None => wanted.remove(key),
            };
        }
        self.write_entries_and_mark(&current, &wanted, Adopted { revision, ..adopted }).await
    }

    async fn catch_up_settings(&self, earlier: Option<&Catalogue>, later: &Catalogue) -> Result<()> {
        let read = async |catalogue: &Catalogue| -> Result<Option<ClusterSettings>> {
            let stored = catalogue.settings(self.archiver.view.bucket()).await?;
            Ok(stored.map(|stored| serde_json::from_slice(&stored)).transpose()?)
        };
        let Some(earlier) = earlier else { return Ok(()) };
        if let Some((earlier, later)) = read(earlier).await?.zip(read(later).await?) {
            self.serving.cluster.import_settings(&later.changed_since(&earlier)).await?;
        }
        Ok(())
    }

    /// Catalogues are removed after a week.
    async fn read_if_kept(&self, revision: u64) -> Result<Option<Catalogue>> {
        match Catalogue::read(self.archiver.view.bucket(), self.lead.shard, revision).await {
            Err(saturn_archive::ArchiveError::NotFound(_)) => Ok(None),
            read => Ok(Some(read?)),
        }
    }

    async fn archived_entries(&self, job: &RestoreJob, catalogue: Option<&Catalogue>) -> Result<Entries> {
        let Some(catalogue) = catalogue else { return Ok(Entries::new()) };
        let mut entries = Entries::from_iter(catalogue.entries(self.archiver.view.bucket()).await?);
        if job.request.options.is_read_only {
            // A drill must send no notifications.
            let families = self.archiver.services.families();
            entries.retain(|key, _| families.backup_of(key) != Backup::NotForDrills);
        }
        Ok(entries)
    }

    fn current_entries(&self) -> Result<Entries> {
        let entries = self.serving.cluster.read_entries(self.lead.shard, "")?;
        Ok(entries.into_iter().filter(|(key, _)| !key.starts_with(PREFIX.as_bytes())).collect())
    }

    async fn write_entries_and_mark(
        &self,
        current: &Entries,
        wanted: &Entries,
        adopted: Adopted,
    ) -> Result<()> {
        let keys: BTreeSet<&Vec<u8>> = current.keys().chain(wanted.keys()).collect();
        let changed = keys.into_iter().filter(|key| current.get(*key) != wanted.get(*key));
        let writes = changed.map(|key| StoreWrite { key: key.clone(), value: wanted.get(key).cloned() });
        self.write_in_batches(writes.chain([entry_write(ADOPTED, &adopted)]).collect()).await
    }
}
