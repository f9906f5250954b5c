//! Removes erased series from the bucket, in the two steps that follow the rewrite of their objects.
//!
//! First, each shard *seals* its archive: it writes a catalogue that lists no object with these series. Then it *purges* all
//! earlier catalogues, and the objects that only those list. A restore chooses its time by the catalogues of shard 0. So that
//! shard is sealed last and purged first, and every time that remains has a catalogue in all shards.

use std::collections::{BTreeSet, HashSet};

use anyhow::{Context as _, Result, ensure};
use saturn_model::{Days, Matcher};
use saturn_ring::{ArchiveCatalogue, ArchiveDeletion, ArchiveIndex, conceal_erased};
use serde::{Deserialize, Serialize};

use crate::catalogue::{self, Catalogue};
use crate::error::ArchiveError;
use crate::index::{
    changed_write, deletion_write, listed_write, remove_replaced_write, sample_objects, selections_for,
    shard_directory,
};
use crate::upload::{ArchiveLeaderState, ArchiveRound, Archiver, RowsUpload, ShardGroup};

/// Maximum number of entries in one write to the shard store.
const WRITES_MAX: usize = 1000;

/// A step of an erasure in one shard.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum ErasureStep {
    /// Fails while the shard cannot be sealed.
    Check,
    /// Writes a catalogue without the series.
    Seal,
    /// Deletes all that precedes the catalogue with this revision.
    Purge(u64),
}

fn is_erasure(deletion: &ArchiveDeletion) -> bool {
    deletion.selections.iter().flat_map(|selection| &selection.matchers).any(Matcher::is_concealed)
}

impl ArchiveRound<'_> {
    /// Runs a step instead of a round. Returns the revision of the latest catalogue.
    ///
    /// # Errors
    /// If a round must rewrite objects first, or if the store or the group fails.
    pub async fn erase<G: ShardGroup>(self, group: &G, step: ErasureStep) -> Result<u64> {
        let state = &mut ArchiveLeaderState::default();
        let mut archiver = self.open(group, state).await?;
        let is_rewritten =
            archiver.index.deletions.values().all(|deletion| deletion.is_finished() || !is_erasure(deletion));
        ensure!(!archiver.precedes_own_revisions(), "it has not been archived yet");

        match step {
            ErasureStep::Check | ErasureStep::Seal if !is_rewritten => {
                let offline = archiver.offline_days_to_erase().await;
                ensure!(offline.is_empty(), ArchiveError::Offline(offline.to_string()));
                anyhow::bail!("its objects are not yet rewritten")
            }
            ErasureStep::Check => {}
            ErasureStep::Seal => archiver.seal().await?,
            ErasureStep::Purge(revision) => archiver.purge(revision).await?,
        }
        Ok(archiver.index.listed)
    }
}

impl<G: ShardGroup> Archiver<'_, G> {
    async fn offline_days_to_erase(&self) -> Days {
        let erasures = || self.index.deletions.values().filter(|deletion| is_erasure(deletion));
        let affected = sample_objects(&self.index).filter(|(span, object)| {
            erasures().any(|erasure| selections_for(erasure, *span, object).next().is_some())
        });
        self.days_to_thaw(Vec::from_iter(affected.map(|(span, _)| span))).await
    }

    async fn seal(&mut self) -> Result<()> {
        self.check_store().await?;
        self.conceal_earlier_deletions().await?;
        self.archive_shard_store(RowsUpload::Always).await?;

        let changed = self.index.revision() + 1;
        self.write(vec![changed_write(changed)], ArchiveIndex { changed, ..self.index.clone() }).await?;
        self.write_catalogue().await
    }

    async fn conceal_earlier_deletions(&mut self) -> Result<()> {
        let erasures = self.index.deletions.values().filter(|deletion| is_erasure(deletion));
        let erasures = Vec::from_iter(erasures.flat_map(|deletion| deletion.selections.clone()));

        let (mut index, mut writes) = (self.index.clone(), Vec::new());
        for (key, deletion) in &mut index.deletions {
            if conceal_erased(&mut deletion.selections, &erasures) {
                writes.push(deletion_write(key, Some(deletion)));
            }
        }
        if writes.is_empty() { Ok(()) } else { self.write(writes, index).await }
    }

    async fn purge(&mut self, revision: u64) -> Result<()> {
        let ArchiveRound { shard, view, .. } = self.round;
        let listing = view.bucket().list(&shard_directory(shard)).await?;
        // If this succeeds, the listing has no upload of a later leader.
        self.group.write_entries(vec![listed_write(self.index.listed)]).await?;
        self.check_still_owner().await?;

        let revisions = catalogue::revisions_in(&listing, shard);
        let (first, _) =
            revisions.range(revision..).next().context("the store does not list the new catalogue yet")?;
        let first = Catalogue::read(view.bucket(), shard, *first).await?;
        let earlier =
            revisions.range(..first.revision).map(|(revision, _)| catalogue::name_of(shard, *revision));
        view.bucket().delete(earlier.collect()).await?;

        let mut index = self.index.clone();
        let is_earlier = |name: &String, _: &mut i64| first.content.index.replaced.contains_key(name);
        let replaced = Vec::from_iter(index.replaced.extract_if(.., is_earlier).map(|(name, _)| name));
        let needed: HashSet<&String> =
            index.objects.values().map(|object| &object.name).chain(index.replaced.keys()).collect();
        let catalogues = ArchiveCatalogue::prefix(shard);
        let unneeded = listing
            .iter()
            .map(|found| &found.name)
            .filter(|name| !needed.contains(name) && !name.starts_with(&catalogues));
        let garbage = BTreeSet::from_iter(unneeded.chain(&replaced).cloned());
        view.bucket().delete(Vec::from_iter(garbage)).await?;

        let writes = Vec::from_iter(replaced.iter().map(|name| remove_replaced_write(name)));
        for some in writes.chunks(WRITES_MAX) {
            self.group.write_entries(some.to_vec()).await?;
        }
        self.index = index;
        Ok(())
    }
}
