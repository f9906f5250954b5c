//! What the leader of a shard's Raft group does for the archive, step by step as `ring/src/records/archive.rs` says.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use saturn_archive::{ArchiveError, Bucket};
use saturn_cluster::steps::reach;
use saturn_cluster::{Lead, Row};
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ring::{ArchiveCatalogue, ArchiveIndex, ArchivedObject, ClusterId, OPEN_TABLE, TenantSetting};
use saturn_storage::{ArchivedPages, ArchivedRow, Engine, StorageError};
use sha2::{Digest as _, Sha256};

use super::objects;
use super::shelf::of_kind;
use super::stored::{
    CLUSTER, PREFIX, ROWS, Span, catalogue, catalogue_at, folder, forget, listed, new_name, read_index,
    replace, revision_of, term_of,
};
use super::{Archiving, REPLACED_KEPT_MS, open_table};
use crate::life::Serving;

/// How long after its end a time is archived: late samples should have arrived, and replicas be compared.
const GRACE_MS: i64 = 3_600_000;
/// Time between two looks for objects that nobody needs.
const CLEAN_EVERY: Duration = Duration::from_secs(6 * 3600);
/// Rows that are forgotten at once.
const FORGOTTEN_MAX: usize = 1000;

/// One shard, as its leader sees it.
pub(super) struct Shard<'a> {
    archiving: &'a Archiving,
    serving: &'a Serving,
    lead: Lead,
    cluster: ClusterId,
    index: ArchiveIndex,
}

impl<'a> Shard<'a> {
    /// Reads what the group knows.
    pub(super) async fn open(
        archiving: &'a Archiving,
        serving: &'a Serving,
        (lead, cluster): (Lead, ClusterId),
    ) -> anyhow::Result<Self> {
        serving.cluster.confirm(lead).await?;
        let index = read_index(&serving.cluster.rows(lead.shard, PREFIX)?);
        let shard = Self { archiving, serving, lead, cluster, index };
        if !archiving.checked.lock().contains(&lead) {
            shard.check_catalogues().await?;
            archiving.checked.lock().insert(lead);
        }
        Ok(shard)
    }

    /// A group that lost its rows, or never got them back, must not begin anew: a restore would take the catalogues of before for the latest.
    async fn check_catalogues(&self) -> anyhow::Result<()> {
        let there = self.bucket().list(&ArchiveCatalogue::folder(self.lead.shard)).await?;
        let highest = there.iter().filter_map(|found| revision_of(&found.name)).max().unwrap_or(0);
        let known = self.index.revision();
        if known < highest {
            bail!(
                "the archive has catalogue {highest}, but this cluster knows only {known}: run `saturnctl archive restore`"
            );
        }
        Ok(())
    }

    /// Brings the archive up to date.
    pub(super) async fn archive(&mut self) -> anyhow::Result<()> {
        self.archive_rows().await?;
        let due = self.due().await?;
        self.archiving.progress.lock().waiting.insert(self.lead.shard, due.len());
        for span in due {
            self.archive_samples(span).await?;
            // A lost cluster gets back what is listed.
            self.list().await?;
            if let Some(waiting) = self.archiving.progress.lock().waiting.get_mut(&self.lead.shard) {
                *waiting = waiting.saturating_sub(1);
            }
        }
        self.expire().await?;
        self.list().await?;
        self.clean().await
    }

    fn bucket(&self) -> &Bucket {
        self.archiving.shelf.reader.bucket()
    }

    fn now_ms(&self) -> i64 {
        self.archiving.clock.now_ms()
    }

    /// Archives what the group has of rules, alerts and dashboards; shard 0 also what the cluster has decided.
    async fn archive_rows(&mut self) -> anyhow::Result<()> {
        let rows = self.serving.cluster.rows(self.lead.shard, "")?;
        let rows: Vec<_> = rows.into_iter().filter(|(key, _)| !key.starts_with(PREFIX.as_bytes())).collect();
        // What happens all the time is no reason for another object, and comes with the next one.
        let is_quiet = |key: &[u8]| {
            let key = String::from_utf8_lossy(key);
            !key.starts_with("event/") && !key.contains("/state/")
        };
        let changing = rows.iter().filter(|(key, _)| is_quiet(key));
        let hash = changing.fold(Sha256::new(), |hash, (key, value)| {
            let lengths = [key.len(), value.len()].map(|length| (length as u64).to_le_bytes());
            hash.chain_update(lengths.concat()).chain_update(key).chain_update(value)
        });
        if !rows.is_empty() || self.index.objects.contains_key(ROWS) {
            self.archive_content(ROWS, hash, postcard::to_allocvec(&rows)?).await?;
        }
        if self.lead.shard == ShardId(0) {
            let content = serde_json::to_vec(&self.serving.cluster.settings()?)?;
            self.archive_content(CLUSTER, Sha256::new().chain_update(&content), content).await?;
        }
        Ok(())
    }

    /// Archives a small object, if its hash is new.
    async fn archive_content(&mut self, key: &str, hash: Sha256, content: Vec<u8>) -> anyhow::Result<()> {
        let hash = u64::from_le_bytes(*hash.finalize().first_chunk().expect("a SHA-256 has 32 bytes"));
        if self.index.objects.get(key).is_some_and(|object| object.hash == hash) {
            return Ok(());
        }
        let name = new_name(self.lead.shard, key, (self.cluster, self.lead.term()));
        self.bucket().create(&name, &content).await?;
        let bytes = content.len() as u64;
        self.name(key, ArchivedObject { name, hash, bytes, ..ArchivedObject::default() }).await
    }

    /// Names an object that is uploaded.
    async fn name(&mut self, key: &str, object: ArchivedObject) -> anyhow::Result<()> {
        let (revision, at_ms) = (self.index.revision() + 1, self.now_ms());
        let object = ArchivedObject { revision, at_ms, ..object };
        let mut index = self.index.clone();
        let mut rows = replace(&mut index, (key, Some(object)), at_ms);
        if let Some(day) = Span::of_key(key).filter(|span| span.is_day()) {
            // The day has all that its windows had.
            let is_part = |key: &&String| {
                Span::of_key(key).is_some_and(|span| !span.is_day() && span.day_start() == day.start.0)
            };
            let parts: Vec<String> = index.objects.keys().filter(is_part).cloned().collect();
            parts.iter().for_each(|part| rows.extend(replace(&mut index, (part, None), at_ms)));
        }
        self.write(rows, index).await
    }

    async fn write(&mut self, rows: Vec<Row>, index: ArchiveIndex) -> anyhow::Result<()> {
        self.serving.cluster.write_rows(self.lead, rows).await?;
        self.index = index;
        Ok(())
    }

    /// The samples that are to be archived.
    async fn due(&self) -> anyhow::Result<Vec<Span>> {
        let (engine, shard, index, now_ms) =
            (self.serving.engine.clone(), self.lead.shard, self.index.clone(), self.now_ms());
        let kept = self.archiving.kept_ms().map(|kept| now_ms - kept);
        let due = tokio::task::spawn_blocking(move || due(&engine, shard, &index, (kept, now_ms)));
        due.await.context("cannot look for samples to archive")?
    }

    async fn archive_samples(&mut self, span: Span) -> anyhow::Result<()> {
        let (shard, key) = (self.lead.shard, span.key());
        let engine = &self.serving.engine;
        let before = match self.index.objects.get(&key) {
            // Other series of the day may have gone already.
            Some(object) if engine.is_thinned(shard, span.start) => {
                let pages =
                    self.archiving.shelf.rows_of(object, |all| of_kind(all, ArchivedRow::Page)).await?;
                Some(Arc::new(pages))
            }
            _ => None,
        };
        let name = new_name(shard, &key, (self.cluster, self.lead.term()));
        let from = (engine, &self.serving.cluster);
        let uploaded = objects::upload(self.bucket(), from, (shard, span, name), before).await?;
        let Some(object) = uploaded else {
            tracing::debug!(%shard, key, "the replicas differ, or one does not answer; archiving these samples later");
            return Ok(());
        };
        reach("archive: uploaded");
        self.archiving.metrics.uploaded(&object);
        // Nobody looks at a day again once it is named, so its tables come first.
        if span.is_day() {
            self.publish(span).await?;
        }
        self.name(&key, object).await?;
        reach("archive: named");
        Ok(())
    }

    /// Tenants that want open tables.
    fn with_tables(&self) -> anyhow::Result<BTreeSet<TenantId>> {
        let tenants = self.serving.cluster.settings()?.tenants;
        let setting = TenantSetting::named(OPEN_TABLE).expect("it is in the table");
        let wants = |tenant: &TenantId| tenants.value(Some(tenant), setting) == 1;
        let here =
            self.serving.engine.series_by_tenant(self.lead.shard).into_iter().map(|(tenant, _)| tenant);
        Ok(here.chain(tenants.records.keys().cloned()).filter(wants).collect())
    }

    /// Writes the open tables of a day.
    async fn publish(&self, day: Span) -> anyhow::Result<()> {
        let (shard, tenants, engine) = (self.lead.shard, self.with_tables()?, self.serving.engine.clone());
        if tenants.is_empty() {
            return Ok(());
        }
        let (wanting, shelf, objects) =
            (tenants.clone(), Arc::clone(&self.archiving.shelf), self.index.objects.clone());
        let read_archive = move |days: BTreeSet<TimestampMs>| {
            let mut archived = ArchivedPages::new();
            for day in days {
                // A day that was downsampled before there was an archive has no object.
                let Some(object) = objects.get(&Span::day(day.0).key()) else { continue };
                let pages = shelf.rows_of(object, |all| of_kind(all, ArchivedRow::Page));
                archived.insert(day, Arc::new(shelf.runtime().block_on(pages)?));
            }
            Ok(archived)
        };
        let tables = move || open_table::tables(&engine, (shard, day), &wanting, read_archive);
        let tables =
            tokio::task::spawn_blocking(tables).await.context("cannot make tables for the archive")??;
        if self.index.objects.contains_key(&day.key()) {
            // All samples of these tenants may have been deleted since.
            let empty = tenants.iter().filter(|tenant| !tables.contains_key(tenant));
            self.bucket().delete(empty.map(|tenant| open_table::name(tenant, shard, day)).collect()).await?;
        }
        for (tenant, table) in tables {
            self.bucket().publish(&open_table::name(&tenant, shard, day), table).await?;
        }
        Ok(())
    }

    /// Forgets samples that are kept for long enough.
    async fn expire(&mut self) -> anyhow::Result<()> {
        let Some(kept_ms) = self.archiving.kept_ms() else { return Ok(()) };
        let now_ms = self.now_ms();
        let is_old = |key: &&String| Span::of_key(key).is_some_and(|span| span.end.0 <= now_ms - kept_ms);
        let old: Vec<String> = self.index.objects.keys().filter(is_old).cloned().collect();
        if old.is_empty() {
            return Ok(());
        }
        let days = old.iter().filter_map(|key| Span::of_key(key)).filter(|span| span.is_day());
        let tenants = self.with_tables()?;
        let tables = days.flat_map(|day| tenants.iter().map(move |tenant| (tenant, day)));
        let tables = tables.map(|(tenant, day)| open_table::name(tenant, self.lead.shard, day)).collect();
        self.bucket().delete(tables).await?;
        let mut index = self.index.clone();
        let rows = old.iter().flat_map(|key| replace(&mut index, (key, None), now_ms)).collect();
        self.write(rows, index).await
    }

    /// Writes a catalogue, if there is none of the latest revision.
    async fn list(&mut self) -> anyhow::Result<()> {
        if !self.index.is_unlisted() {
            return Ok(());
        }
        let (revision, at_ms) = (self.index.revision(), self.now_ms());
        let listing = ArchiveCatalogue { cluster: self.cluster, at_ms, index: self.index.clone() };
        match self
            .bucket()
            .create(&catalogue(self.lead.shard, revision), &serde_json::to_vec(&listing)?)
            .await
        {
            // A leader before has written it, and has not come to the next step.
            Ok(()) | Err(ArchiveError::Exists(_)) => {}
            Err(error) => return Err(error.into()),
        }
        reach("archive: catalogue written");
        let index = ArchiveIndex { listed: revision, ..self.index.clone() };
        self.write(vec![listed(revision)], index).await?;
        reach("archive: listed");
        Ok(())
    }

    /// Deletes what was replaced some days ago, and what nobody names.
    async fn clean(&mut self) -> anyhow::Result<()> {
        let shard = self.lead.shard;
        let is_due =
            |cleaned: Option<&Instant>| cleaned.is_none_or(|cleaned| cleaned.elapsed() > CLEAN_EVERY);
        if !is_due(self.archiving.cleaned.lock().get(&shard)) {
            return Ok(());
        }
        let before_ms = self.now_ms() - REPLACED_KEPT_MS;
        let replaced = self.index.replaced.iter().filter(|(_, at_ms)| **at_ms < before_ms);
        let replaced: Vec<String> = replaced.map(|(name, _)| name.clone()).take(FORGOTTEN_MAX).collect();
        if !replaced.is_empty() {
            self.bucket().delete(replaced.clone()).await?;
            let rows = replaced.iter().map(|name| forget(name)).collect();
            let mut index = self.index.clone();
            index.replaced.retain(|name, _| !replaced.contains(name));
            self.write(rows, index).await?;
        }
        let (in_bucket, catalogues) =
            (self.bucket().list(&folder(shard)).await?, ArchiveCatalogue::folder(shard));
        let oldest_needed = catalogue_at(&in_bucket, shard, before_ms).unwrap_or_default().to_owned();
        let is_needless = |name: &str| match term_of(name, self.cluster) {
            Some(term) => self.index.is_orphan(name, (term, self.lead.term())),
            None => name.starts_with(&catalogues) && name < oldest_needed.as_str(),
        };
        let old =
            in_bucket.into_iter().filter(|found| found.written_ms < before_ms && is_needless(&found.name));
        let old: Vec<String> = old.map(|found| found.name).collect();
        if !old.is_empty() {
            self.bucket().delete(old).await?;
        }
        self.archiving.cleaned.lock().insert(shard, Instant::now());
        Ok(())
    }
}

/// What the archive lacks, the latest first. Blocks.
fn due(
    engine: &Engine,
    shard: ShardId,
    index: &ArchiveIndex,
    (kept_from, now_ms): (Option<i64>, i64),
) -> anyhow::Result<Vec<Span>> {
    let windows = engine.windows_on_disk(shard).into_iter().map(|window| Span::window(window.0));
    let is_over = |span: &Span| span.end.0 + GRACE_MS <= now_ms;
    let is_kept = |span: &Span| kept_from.is_none_or(|kept_from| kept_from < span.end.0);
    let windows: Vec<Span> = windows.filter(|window| is_over(window) && is_kept(window)).collect();
    let days: BTreeSet<i64> = windows.iter().map(|window| window.day_start()).collect();
    let mut due = Vec::new();
    for day in days.into_iter().rev().map(Span::day) {
        let object = index.objects.get(&day.key());
        if is_over(&day) && engine.is_merged(shard, day.start) {
            let is_current = || {
                Ok::<_, StorageError>(
                    engine.is_archived(shard, day.start)? && !engine.is_outdated(shard, day.start)?,
                )
            };
            if object.is_none() || !is_current()? {
                due.push(day);
            }
        } else if object.is_none() {
            let of_day = windows.iter().rev().filter(|window| window.day_start() == day.start.0);
            due.extend(of_day.filter(|window| !index.objects.contains_key(&window.key())));
        } else if engine.is_outdated(shard, day.start)? {
            due.push(day);
        }
    }
    Ok(due)
}
