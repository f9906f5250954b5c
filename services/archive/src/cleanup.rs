//! Archive cleanup: compares a shard's index with the store, and removes expired and replaced objects.

use std::collections::HashSet;
use std::time::Instant;

use anyhow::{Result, bail};
use saturn_ring::ArchiveCatalogue;

use crate::bucket::ListedObject;
use crate::index::{
    ArchiveSpan, catalogue, catalogue_at, remove_replaced_write, revision_of, sample_objects,
    shard_directory, term_of,
};
use crate::parquet_export;
use crate::upload::{ArchiveRound, Archiver, ShardGroup};

/// How long replaced objects are retained. This limits how far back a restore can go.
const REPLACED_RETENTION_MS: i64 = 7 * 86_400_000;
/// Maximum number of replaced objects that are deleted per round.
const DELETED_PER_ROUND_MAX: usize = 1000;

impl<G: ShardGroup> Archiver<'_, G> {
    /// Lists the store if that is due, and records the objects that it has lost.
    pub(crate) async fn check_store(&mut self) -> Result<Option<Vec<ListedObject>>> {
        if !self.state.is_listing_due() {
            return Ok(None);
        }
        let ArchiveRound { shard, view, .. } = self.round;
        let (listing, catalogues) =
            (view.bucket().list(&shard_directory(shard)).await?, ArchiveCatalogue::prefix(shard));
        let present: HashSet<&str> = listing.iter().map(|found| found.name.as_str()).collect();
        let revisions =
            present.iter().filter(|name| name.starts_with(&catalogues)).filter_map(|name| revision_of(name));
        // A group that lost its entries, or never had them restored, must not start over: a restore would
        // mistake the earlier catalogues for the latest.
        let (highest, known) = (revisions.max().unwrap_or(0), self.index.revision());
        if known < highest {
            bail!(
                "archive is at catalogue revision {highest}, but this cluster only knows revision {known}: \
                 run `saturnctl archive restore` (err-saturn-archive-restore-required)"
            );
        }
        view.record_listing(&self.index, &present);
        if self.index.listed > 0 && !present.contains(catalogue(shard, self.index.listed).as_str()) {
            // A new revision gets a new catalogue.
            self.replace(&[], None).await?;
        }
        self.state.listed = Some(Instant::now());
        Ok(Some(listing))
    }

    /// Applies the archive's own retention.
    pub(crate) async fn expire(&mut self) -> Result<()> {
        let spans = sample_objects(&self.index).map(|(span, _)| span);
        let old: Vec<ArchiveSpan> = spans.filter(|span| span.end.0 <= self.retention_cutoff()).collect();
        if old.is_empty() {
            return Ok(());
        }
        let ArchiveRound { shard, view, parquet_tenants: ref table_tenants, .. } = self.round;
        let days = old.iter().filter(|span| span.is_day());
        let tables: Vec<String> = days
            .flat_map(|day| table_tenants.iter().map(|tenant| parquet_export::name(tenant, shard, *day)))
            .collect();
        view.bucket().delete(tables).await?;
        self.replace(&old.iter().map(|span| span.key()).collect::<Vec<_>>(), None).await
    }

    /// Deletes objects that were replaced more than a week ago, and old objects that no index refers to.
    pub(crate) async fn clean(&mut self, listing: Vec<ListedObject>) -> Result<()> {
        let ArchiveRound { shard, view, writer: (cluster, own_term), retention_ms, .. } = self.round;
        let before_ms = retention_ms - REPLACED_RETENTION_MS;
        let replaced = self.index.replaced.iter().filter(|(_, at_ms)| **at_ms < before_ms);
        let replaced: Vec<String> =
            replaced.map(|(name, _)| name.clone()).take(DELETED_PER_ROUND_MAX).collect();
        if !replaced.is_empty() {
            view.bucket().delete(replaced.clone()).await?;
            let writes = replaced.iter().map(|name| remove_replaced_write(name)).collect();
            let mut index = self.index.clone();
            index.replaced.retain(|name, _| !replaced.contains(name));
            self.write(writes, index).await?;
        }
        let (catalogues, oldest_needed) =
            (ArchiveCatalogue::prefix(shard), catalogue_at(&listing, shard, before_ms).unwrap_or_default());
        let is_unreferenced = |name: &str| match term_of(name, cluster) {
            Some(term) => self.index.is_orphan(name, (term, own_term)),
            None => name.starts_with(&catalogues) && name < oldest_needed,
        };
        let old = listing.iter().filter(|found| found.written_ms < before_ms && is_unreferenced(&found.name));
        let old: Vec<String> = old.map(|found| found.name.clone()).collect();
        if !old.is_empty() {
            view.bucket().delete(old).await?;
        }
        Ok(())
    }
}
