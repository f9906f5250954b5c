//! Archive cleanup: compares a shard's index with the store, and removes expired and replaced objects.

use std::collections::HashMap;
use std::time::Instant;

use anyhow::Result;

use crate::bucket::ListedObject;
use crate::catalogue::{self, Catalogue};
use crate::index::{
    ArchiveSpan, remove_replaced_write, replaced_write, sample_objects, shard_directory, term_of,
    with_late_objects,
};
use crate::parquet_export;
use crate::upload::{ArchiveRound, Archiver, ShardGroup};
use crate::view::format_error;

/// How long replaced objects are retained. This limits how far back a restore can go.
const REPLACED_RETENTION_MS: i64 = 7 * 86_400_000;
/// Maximum number of replaced objects that are deleted per round.
const DELETED_PER_ROUND_MAX: usize = 1000;

/// The error of a group that lost its entries, or never had them restored. It must not start over, because its next
/// catalogue would drop objects.
#[derive(Debug, thiserror::Error)]
#[error(
    "archive is at catalogue revision {highest}, but this cluster only knows revision {known}: run `saturnctl archive \
     restore` (err-saturn-archive-restore-required)"
)]
struct RestoreRequired {
    highest: u64,
    known: u64,
}

impl<G: ShardGroup> Archiver<'_, G> {
    /// Lists the store if that is due, and records the objects that it has lost.
    pub(crate) async fn check_store(&mut self) -> Result<Option<Vec<ListedObject>>> {
        if !self.state.is_listing_due() && !self.precedes_own_revisions() {
            return Ok(None);
        }
        let ArchiveRound { shard, view, .. } = self.round;
        let listing = view.bucket().list(&shard_directory(shard)).await?;
        let highest = catalogue::revisions_in(&listing, shard).into_keys().next_back().unwrap_or(0);
        self.check_latest_catalogue(highest).await?;

        let sizes: HashMap<&str, u64> =
            listing.iter().map(|found| (found.name.as_str(), found.bytes)).collect();
        view.record_listing(&self.index, &sizes);
        for (_, object) in self.index.objects.iter().filter(|(key, _)| ArchiveSpan::of_key(key).is_none()) {
            match view.bucket().read(&object.name).await {
                Err(error) if error.is_unreadable() => view.suspect(&object.name, error.to_string()),
                read => drop(read?),
            }
        }
        self.state.listed = Some(Instant::now());
        self.state.offline.clear();
        self.state.unmoved.retain(|_, failure| failure.is_none());
        Ok(Some(listing))
    }

    /// Fails if the latest catalogue is not this group's, and requests a new one if it is unreadable.
    async fn check_latest_catalogue(&mut self, highest: u64) -> Result<()> {
        let ArchiveRound { shard, view, writer: (cluster, _), .. } = self.round;
        let known = self.index.revision();
        anyhow::ensure!(highest <= known, RestoreRequired { highest, known });
        if self.index.listed == 0 {
            return Ok(());
        }

        match Catalogue::read(view.bucket(), shard, highest.max(self.index.listed)).await {
            Ok(latest) => {
                let is_merged = latest.content.cluster == cluster
                    || self.index.is_unlisted() && highest <= self.index.listed;
                anyhow::ensure!(
                    is_merged || !self.precedes_own_revisions(),
                    RestoreRequired { highest, known }
                );
                Ok(())
            }
            // A new revision gets a new catalogue.
            Err(error) if error.is_unreadable() => self.replace(&[], None).await,
            Err(error) => Err(error.into()),
        }
    }

    /// Reads back an object that is chosen at random. The view records whether it is damaged.
    pub(crate) async fn scrub(&self) {
        let objects: Vec<_> = sample_objects(&self.index).collect();
        let random = uuid::Uuid::new_v4().as_u128() as u32 as usize;
        if let Some((span, object)) = random.checked_rem(objects.len()).map(|at| objects[at]) {
            let _ = self.round.view.load(span, object, Vec::new()).await;
        }
    }

    /// Deletes Parquet tables. If the store refuses, the cleanup tries again.
    pub(crate) async fn remove_tables(&mut self, names: Vec<String>) -> Result<()> {
        let bucket = self.round.view.bucket();
        for name in names {
            if !bucket.exists(&name).await? {
                continue;
            }
            if let Err(error) = bucket.delete(vec![name.clone()]).await {
                self.state.cleanup_error = Some(format_error(&error));
                let mut index = self.index.clone();
                index.replaced.insert(name.clone(), 0);
                self.write(vec![replaced_write(&name, 0)], index).await?;
            }
        }
        Ok(())
    }

    /// Keeps the cleanup from deleting a Parquet table that is written again.
    pub(crate) async fn keep_table(&mut self, name: &str) -> Result<()> {
        if !self.index.replaced.contains_key(name) {
            return Ok(());
        }
        let mut index = self.index.clone();
        index.replaced.remove(name);
        self.write(vec![remove_replaced_write(name)], index).await
    }

    /// Applies the archive's own retention.
    pub(crate) async fn expire(&mut self) -> Result<()> {
        let spans = sample_objects(&self.index).map(|(span, _)| span);
        let is_old =
            |span: &ArchiveSpan| with_late_objects(&self.index, *span).end.0 <= self.retention_cutoff();
        let old: Vec<ArchiveSpan> = spans.filter(is_old).collect();
        if old.is_empty() {
            return Ok(());
        }
        let ArchiveRound { shard, parquet_tenants: ref table_tenants, .. } = self.round;
        let days = old.iter().filter(|span| span.is_day());
        let tables: Vec<String> = days
            .flat_map(|day| table_tenants.iter().map(|tenant| parquet_export::name(tenant, shard, *day)))
            .collect();
        self.remove_tables(tables).await?;
        self.replace(&old.iter().map(|span| span.key()).collect::<Vec<_>>(), None).await
    }

    /// Deletes objects that were replaced more than a week ago, and old objects that no index refers to.
    pub(crate) async fn clean(&mut self, listing: &[ListedObject]) -> Result<()> {
        let before_ms = self.round.retention_ms - REPLACED_RETENTION_MS;
        let replaced = self.index.replaced.iter().filter(|(_, at_ms)| **at_ms < before_ms);
        let replaced: Vec<String> =
            replaced.map(|(name, _)| name.clone()).take(DELETED_PER_ROUND_MAX).collect();
        let garbage = [replaced.clone(), self.unreferenced(listing, before_ms)].concat();
        self.state.cleanup_error = None;
        if garbage.is_empty() {
            return Ok(());
        }

        self.check_still_owner().await?;
        if let Err(error) = self.round.view.bucket().delete(garbage).await {
            self.state.cleanup_error = Some(format_error(&error));
            return Ok(());
        }

        let writes: Vec<_> = replaced.iter().map(|name| remove_replaced_write(name)).collect();
        let mut index = self.index.clone();
        index.replaced.retain(|name, _| !replaced.contains(name));
        if writes.is_empty() { Ok(()) } else { self.write(writes, index).await }
    }

    /// The objects and catalogues from before `before_ms` that no restore needs.
    fn unreferenced(&self, listing: &[ListedObject], before_ms: i64) -> Vec<String> {
        let ArchiveRound { shard, writer: (cluster, own_term), .. } = self.round;
        let is_orphan = |name: &str| {
            term_of(name, cluster).is_some_and(|term| self.index.is_orphan(name, (term, own_term)))
        };
        let orphans = listing.iter().filter(|found| found.written_ms < before_ms && is_orphan(&found.name));

        let mut old = catalogue::revisions_in(listing, shard);
        old.retain(|_, written_ms| *written_ms < before_ms);
        // The last of them was still the current one at that time.
        old.pop_last();
        let catalogues = old.into_keys().map(|revision| catalogue::name_of(shard, revision));
        orphans.map(|found| found.name.clone()).chain(catalogues).collect()
    }
}
