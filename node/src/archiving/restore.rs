//! Brings back what the archive has: into a new cluster all of it, into the one that wrote it the samples only.
//!
//! Each node fetches the samples of its own shards, and the leader of a shard's Raft group writes the group's rows. Doing it again changes nothing that is
//! there already, so a restore that broke off is repeated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use saturn_archive::ArchiveError;
use saturn_cluster::{ClusterSettings, Lead, Row};
use saturn_model::ShardId;
use saturn_proto::report::RestoreReport;
use saturn_ring::{ArchiveCatalogue, ArchiveIndex, ArchivedObject};
use saturn_storage::{ArchivedRow, Engine, ExportChunk, KeyValue, StorageError};
use serde::{Deserialize, Serialize};

use super::Archiving;
use super::shelf::{of_kind, summary, text};
use super::stored::{CLUSTER, ROWS, Span, catalogue_at, listed, replace, revision_of};
use crate::life::Serving;

/// The row that says that a group has its rows back.
const RESTORED: &str = "archive/restored";
/// Bytes of rows that are written at once.
const ROWS_BYTES: usize = 512 << 10;
/// How long the leaders of all shards may take to write their rows.
const ROWS_WITHIN: Duration = Duration::from_secs(300);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// What all members are asked to restore.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Order {
    /// As of when; `None`: the latest.
    at_ms: Option<i64>,
    /// Of older days only a few samples come back. The others are read in the archive.
    samples_from_ms: i64,
    /// Names the takeover of the archive: each group gets its rows back once for it. `None`: this cluster began the archive.
    token: Option<String>,
}

impl Archiving {
    /// Prepares the archive and the cluster, and says what all members have to do.
    pub(crate) async fn order_restore(
        &self,
        serving: &Serving,
        at_ms: Option<i64>,
        samples: Duration,
    ) -> anyhow::Result<Order> {
        let own = serving.cluster.settings()?;
        let (_, index) = self.latest(ShardId(0), at_ms).await?;
        let stored = index.objects.get(CLUSTER).context(match at_ms {
            Some(_) => "the archive has no state of that time: name a later one with --at",
            None => "the archive is empty: check --archive.url",
        })?;
        let settings: ClusterSettings =
            serde_json::from_slice(&self.shelf.reader.bucket().read(&stored.name).await?)?;
        if settings.shards != own.shards {
            bail!(
                "the archive is of a cluster with {} shards, and this one has {}: form a new cluster with --cluster.shards {}",
                settings.shards,
                own.shards,
                settings.shards
            );
        }
        let (mut owner, is_own) = self.owner(own.cluster).await?;
        if !is_own {
            // In this order, a restore that breaks off here begins anew.
            serving.cluster.take_settings(&settings).await?;
            owner += 1;
            self.own(own.cluster, owner).await?;
        }
        let samples_ms = i64::try_from(samples.as_millis()).unwrap_or(i64::MAX);
        let samples_from_ms = self.clock.now_ms().saturating_sub(samples_ms);
        let token = (owner > 1).then(|| owner.to_string());
        Ok(Order { at_ms, samples_from_ms, token })
    }

    /// The latest catalogue of a shard at some time, and the highest revision that there is.
    async fn latest(&self, shard: ShardId, at_ms: Option<i64>) -> anyhow::Result<(u64, ArchiveIndex)> {
        let bucket = self.shelf.reader.bucket();
        let all = bucket.list(&ArchiveCatalogue::folder(shard)).await?;
        let highest = all.iter().filter_map(|found| revision_of(&found.name)).max().unwrap_or(0);
        let Some(then) = catalogue_at(&all, shard, at_ms.unwrap_or(i64::MAX)) else {
            return Ok((highest, ArchiveIndex::default()));
        };
        let catalogue: ArchiveCatalogue = serde_json::from_slice(&bucket.read(then).await?)?;
        Ok((highest, catalogue.index))
    }

    /// Restores this node's shards in the background. `renewed` hears of shards whose rows have changed.
    pub(crate) fn begin_restore(
        self: &Arc<Self>,
        serving: Arc<Serving>,
        order: Order,
        renewed: impl Fn(ShardId) + Send + Sync + 'static,
    ) -> Result<(), String> {
        {
            let mut progress = self.progress.lock();
            if progress.restore.as_ref().is_some_and(|restore| restore.is_running) {
                return Err("this node is restoring already: see `saturnctl archive status`".into());
            }
            progress.restore = Some(RestoreReport { is_running: true, ..RestoreReport::default() });
        }
        let archiving = Arc::clone(self);
        saturn_cluster::tasks::spawn("restore from the archive", async move {
            let restored = archiving.restore(&serving, &order, &renewed).await;
            let mut progress = archiving.progress.lock();
            let report = progress.restore.get_or_insert_default();
            report.is_running = false;
            match restored {
                Ok(()) => {
                    tracing::info!(samples = report.samples, "restored this node's shards from the archive")
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::error!(error, "the restore from the archive failed; repeat it");
                    report.error = Some(error);
                }
            }
        });
        Ok(())
    }

    fn report(&self, change: impl FnOnce(&mut RestoreReport)) {
        change(self.progress.lock().restore.get_or_insert_default());
    }

    async fn restore(
        &self,
        serving: &Serving,
        order: &Order,
        renewed: &(impl Fn(ShardId) + Sync),
    ) -> anyhow::Result<()> {
        let shards = serving.cluster.held_shards()?;
        if let Some(token) = &order.token {
            let rows = self.restore_rows(serving, (order.at_ms, token), &shards, renewed);
            tokio::time::timeout(ROWS_WITHIN, rows)
                .await
                .context("the Raft groups of some shards have no leader")??;
            // Queries must find the old days as soon as the restore is done.
            self.shelf.refresh(&serving.cluster);
        }
        let mut all = Vec::new();
        for shard in shards {
            let (_, index) = self.latest(shard, order.at_ms).await?;
            let objects = index.objects.into_iter();
            all.extend(objects.filter_map(|(key, object)| Some((Span::of_key(&key)?, shard, object))));
        }
        // What is new comes first.
        all.sort_by_key(|(span, shard, _)| (std::cmp::Reverse(span.start), *shard));
        self.report(|report| report.objects = all.len() as u64);
        for (span, shard, object) in all {
            let samples = if span.is_day() && span.end.0 <= order.samples_from_ms {
                self.restore_kept(&serving.engine, (shard, span), &object).await
            } else {
                self.restore_samples(&serving.engine, (shard, span), &object).await
            };
            let samples = samples.with_context(|| format!("cannot restore {}", object.name))?;
            self.report(|report| {
                report.done += 1;
                report.samples += samples;
            });
        }
        Ok(())
    }

    /// Writes the rows of those groups that this node leads, until all have them.
    async fn restore_rows(
        &self,
        serving: &Serving,
        (at_ms, token): (Option<i64>, &str),
        shards: &[ShardId],
        renewed: &(impl Fn(ShardId) + Sync),
    ) -> anyhow::Result<()> {
        let has_rows = |shard: ShardId| {
            let rows = serving.cluster.rows(shard, RESTORED).unwrap_or_default();
            rows.iter().any(|(_, value)| value == token.as_bytes())
        };
        let mut missing: BTreeSet<ShardId> = shards.iter().copied().collect();
        while !missing.is_empty() {
            for lead in serving.cluster.leads().into_iter().filter(|lead| missing.contains(&lead.shard)) {
                if has_rows(lead.shard) {
                    continue;
                }
                self.write_rows(serving, lead, (at_ms, token)).await?;
                renewed(lead.shard);
            }
            missing.retain(|shard| !has_rows(*shard));
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    async fn write_rows(
        &self,
        serving: &Serving,
        lead: Lead,
        (at_ms, token): (Option<i64>, &str),
    ) -> anyhow::Result<()> {
        let (highest, then) = self.latest(lead.shard, at_ms).await?;
        let mut rows: Vec<Row> = Vec::new();
        if let Some(object) = then.objects.get(ROWS) {
            let stored = self.shelf.reader.bucket().read(&object.name).await?;
            let stored: Vec<KeyValue> = postcard::from_bytes(&stored)?;
            rows.extend(stored.into_iter().map(|(key, value)| Row { key, value: Some(value) }));
        }
        let mut index = ArchiveIndex::default();
        for (key, object) in then.objects {
            // This cluster counts its deletions from the beginning.
            let object = ArchivedObject { deleted_through: 0, ..object };
            rows.extend(replace(&mut index, (&key, Some(object)), 0));
        }
        // What comes now is later than all that was.
        rows.push(listed(highest));
        rows.push(Row { key: RESTORED.into(), value: Some(token.into()) });
        let size = |row: &Row| row.key.len() + row.value.as_ref().map_or(0, Vec::len);
        let (mut some, mut bytes) = (Vec::new(), 0);
        for row in rows {
            bytes += size(&row);
            some.push(row);
            if bytes >= ROWS_BYTES {
                serving.cluster.write_rows(lead, std::mem::take(&mut some)).await?;
                bytes = 0;
            }
        }
        Ok(serving.cluster.write_rows(lead, some).await?)
    }

    /// Restores only the downsampled data of a day. If its object has none, queries would not find the day, so the raw samples are restored.
    async fn restore_kept(
        &self,
        engine: &Engine,
        (shard, span): (ShardId, Span),
        object: &ArchivedObject,
    ) -> anyhow::Result<u64> {
        let rows = self.shelf.rows_of(object, |all| of_kind(all, ArchivedRow::Kept)).await?;
        if rows.is_empty() {
            return self.restore_samples(engine, (shard, span), object).await;
        }
        let engine = engine.clone();
        let import = move || {
            let mut importer = engine.importer(shard, engine.deleted_through(shard))?;
            let mut samples = 0;
            for (_, row) in rows {
                samples += importer.ingest(&[ExportChunk::from_bytes(&row)?])?.samples;
            }
            Ok::<_, StorageError>(samples)
        };
        Ok(tokio::task::spawn_blocking(import).await??)
    }

    async fn restore_samples(
        &self,
        engine: &Engine,
        (shard, span): (ShardId, Span),
        object: &ArchivedObject,
    ) -> anyhow::Result<u64> {
        let names = self.shelf.rows_of(object, |all| of_kind(all, ArchivedRow::Names)).await?;
        let names: Vec<Vec<u8>> = names.into_iter().map(|(_, row)| row).collect();
        let directory = self.shelf.reader.directory(&object.name, Some(summary(object))).await?;
        let (engine, shelf, name) = (engine.clone(), Arc::clone(&self.shelf), object.name.clone());
        let import = move || {
            let rows = of_kind(&directory, ArchivedRow::Page);
            let rows = shelf.reader.blocking_rows(&name, &rows, shelf.runtime());
            let invalid = |error: ArchiveError| StorageError::Invalid { reason: text(&error) };
            let mut importer = engine.importer(shard, engine.deleted_through(shard))?;
            importer.ingest_archived(
                (span.start, span.end),
                &names,
                &mut rows.map(|row| row.map_err(invalid)),
            )
        };
        Ok(tokio::task::spawn_blocking(import).await??.samples)
    }
}
