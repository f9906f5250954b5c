//! The archiving round of a shard's leader. It follows the steps in `ring/src/records/archive_index.rs`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use saturn_model::{Days, ShardId, TenantId};
use saturn_ring::{ArchiveCatalogue, ArchiveIndex, ArchivedObject, ClusterId};
use saturn_storage::{DayState, Engine, KeyValue, StoredObject};
use sha2::{Digest as _, Sha256};

use crate::catalogue;
use crate::error::ArchiveError;
use crate::index::{
    ArchiveSpan, CLUSTER, LISTED, PREFIX, SHARD_STORE, ShardDeletions, StoreWrite, changed_write,
    listed_write, new_name, objects_in, pending_deletions, read_index, replace, with_deletions,
};
use crate::object_upload::{self, ObjectSpec, UploadOutcome};
use crate::ownership::{self, NotOwner, Owner};
use crate::parquet_export;
use crate::storage_class::StorageClass;
use crate::view::ArchiveView;

/// Time between two listings of a shard's objects.
const LIST_EVERY: Duration = Duration::from_secs(3600);
/// A round ends after this many consecutive objects for which the store has failed.
const FAILURES_MAX: u32 = 3;

/// A shard's Raft group and replicas, as its leader sees them within one term.
pub trait ShardGroup: Sync {
    /// The shard store entries whose keys begin with `prefix`.
    ///
    /// # Errors
    /// If they cannot be read.
    fn entries(&self, prefix: &str) -> Result<Vec<KeyValue>>;

    /// The deletions in the shard's record.
    ///
    /// # Errors
    /// If the node does not know the record.
    fn deletions(&self) -> Result<ShardDeletions>;

    /// Whether the entry with `key` changes so often that a change must not trigger an upload.
    fn changes_often(&self, _key: &[u8]) -> bool {
        false
    }

    /// Writes shard store entries atomically.
    fn write_entries(&self, entries: Vec<StoreWrite>) -> impl Future<Output = Result<()>> + Send;

    /// Copies the samples of a span that this node lacks from a quorum of the replicas.
    fn fetch_missing_samples(&self, span: ArchiveSpan) -> impl Future<Output = Result<()>> + Send;

    /// Failpoint hook, called at each of `saturn_ring::failpoints::ARCHIVE_FAILPOINTS`.
    fn reach(&self, _step: &str) {}

    /// Reports the number of objects that this round still has to write.
    fn report_waiting(&self, _objects: usize) {}

    /// Reports the keys of the days that this round leaves out, because an import is adding to them.
    fn report_importing(&self, _days: Vec<String>) {}

    /// Reports an uploaded object.
    fn report_uploaded(&self, _object: &ArchivedObject) {}
}

/// The state that a leader keeps between the rounds of its term.
#[derive(Debug, Default)]
pub struct ArchiveLeaderState {
    /// The time of the last listing of the store.
    pub(crate) listed: Option<Instant>,
    /// For each span: the version of this node's segments and the revision of its objects when the two were compared.
    pub(crate) compared: HashMap<ArchiveSpan, (u64, u64)>,
    /// The same for the compacted segments of each day, without its late samples.
    pub(crate) compacted: HashMap<ArchiveSpan, (u64, u64)>,
    /// The same versions for spans that cannot be rewritten without losing samples, with the reason.
    rejected: HashMap<ArchiveSpan, ((u64, u64), String)>,
    /// The spans that lack no samples, and that were found offline since the last listing, with the days to thaw.
    pub(crate) offline: HashMap<ArchiveSpan, Days>,
    /// Those of their days that have deleted or expired samples.
    pub offline_deletions: Days,
    /// The days that could not be moved to their storage class, each with the error, or with `None` if it is offline.
    pub(crate) unmoved: BTreeMap<ArchiveSpan, Option<String>>,
    /// Why the last cleanup could not delete objects. That holds up nothing else.
    pub cleanup_error: Option<String>,
}

impl ArchiveLeaderState {
    /// Why a day could not be moved to its storage class. That holds up nothing else.
    pub fn storage_class_error(&self) -> Option<String> {
        self.unmoved.values().find_map(Clone::clone)
    }

    /// Makes the next round compare the index with a listing of the store.
    pub fn request_listing(&mut self) {
        self.listed = None;
    }

    /// Whether the next round lists the store. The first round of a term does, and then one round each hour.
    pub fn is_listing_due(&self) -> bool {
        self.listed.is_none_or(|listed| listed.elapsed() >= LIST_EVERY)
    }
}

/// An object that a round could not write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingObject {
    /// The key of the object, such as `day/2026-01-31`.
    pub key: String,
    /// The reason for the failure.
    pub reason: String,
    /// Whether the archive has lost samples, so that waiting will not help.
    pub is_loss: bool,
}

/// How long the archive keeps the samples of one tenant.
#[derive(Clone, Copy, Debug)]
pub struct TenantRetention {
    /// The period in milliseconds.
    pub period_ms: u64,
    /// Whether the operator has set it. Otherwise it spares the days that releases up to 0.4.0 have archived for good.
    pub is_explicit: bool,
}

/// The inputs of one archiving round.
#[derive(Debug)]
pub struct ArchiveRound<'a> {
    /// The node's view of the archive.
    pub view: &'a Arc<ArchiveView>,
    /// The node's storage engine.
    pub engine: &'a Engine,
    /// The shard.
    pub shard: ShardId,
    /// The cluster, and the term of the shard's leader.
    pub writer: (ClusterId, u64),
    /// The wall clock.
    pub now_ms: i64,
    /// The retention clock, which does not follow untrusted clock jumps. Every deletion by age uses it.
    pub retention_ms: i64,
    /// The tenants with Parquet export enabled.
    pub parquet_tenants: BTreeSet<TenantId>,
    /// The tenants whose samples leave the archive before those of the others.
    pub tenant_retentions: BTreeMap<TenantId, TenantRetention>,
    /// The class of old days, if they have one of their own.
    pub storage_class: Option<&'a StorageClass>,
    /// Whether a day is rewritten only because it has reached the age for that class.
    pub moves_old_day: bool,
    /// For shard 0: the settings of the cluster, as JSON.
    pub settings: Option<Vec<u8>>,
    /// Whether lost objects are replaced with the samples that the nodes have, even if those are fewer.
    pub accepts_loss: bool,
    /// Whether windows are archived before they are over.
    pub includes_open_windows: bool,
    /// Whether days are archived although an import may still add to them.
    pub includes_imports: bool,
    /// Deletions from this time on are not yet a reason to rewrite an object.
    pub deletions_wait_from_ms: Option<i64>,
    /// Whether one object is read back and verified.
    pub scrubs: bool,
    /// The number of this cluster as an owner of the bucket.
    pub owner: u64,
    /// The number of shards.
    pub shard_count: u16,
}

/// The state of this node's data in a span.
#[derive(Debug, Default)]
pub(crate) struct LocalSpan {
    pub(crate) version: u64,
    pub(crate) has_raw: bool,
    /// Set if the span is a day of which this node has data.
    pub(crate) day: Option<DayState>,
}

/// A span whose objects must be written.
pub(crate) struct DueSpan {
    pub(crate) span: ArchiveSpan,
    pub(crate) local: LocalSpan,
    /// Whether it is enough to upload the late samples of the day.
    pub(crate) is_late: bool,
    /// Otherwise its objects have all samples, and at most some that are deleted.
    pub(crate) may_lack_samples: bool,
}

/// When the entries of the shard store are uploaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowsUpload {
    /// Only after a change of those that seldom change.
    OnChange,
    Always,
}

/// A round in progress.
pub(crate) struct Archiver<'a, G> {
    pub(crate) round: ArchiveRound<'a>,
    pub(crate) group: &'a G,
    pub(crate) state: &'a mut ArchiveLeaderState,
    pub(crate) index: ArchiveIndex,
    pub(crate) deletions: ShardDeletions,
    started: Instant,
}

impl<'a> ArchiveRound<'a> {
    /// Brings the shard's archive up to date. The leader must have applied all committed entries of its
    /// group.
    ///
    /// # Errors
    /// If the store or the group fails. An error that affects only one object is returned as a pending object.
    pub async fn run<G: ShardGroup>(
        self,
        group: &'a G,
        state: &'a mut ArchiveLeaderState,
    ) -> Result<Vec<PendingObject>> {
        self.open(group, state).await?.run().await
    }

    pub(crate) async fn open<G: ShardGroup>(
        self,
        group: &'a G,
        state: &'a mut ArchiveLeaderState,
    ) -> Result<Archiver<'a, G>> {
        // A deletion leaves the record only after it is in the shard store, so this read order misses none.
        let (deletions, entries) = (group.deletions()?, group.entries(PREFIX)?);
        let index = with_deletions(read_index(&entries), &deletions);
        let mut archiver = Archiver { round: self, group, state, index, deletions, started: Instant::now() };
        if !entries.iter().any(|(key, _)| key == LISTED.as_bytes()) {
            // Only groups that have an archive copy deletions to the shard store.
            archiver.group.write_entries(vec![listed_write(0)]).await?;
            archiver.deletions = group.deletions()?;
        }
        Ok(archiver)
    }
}

impl<G: ShardGroup> Archiver<'_, G> {
    async fn run(&mut self) -> Result<Vec<PendingObject>> {
        let listing = self.check_store().await?;
        self.begin_own_revisions().await?;
        self.archive_shard_store(RowsUpload::OnChange).await?;
        self.expire().await?;
        self.expire_tenants().await?;
        self.narrow_deletions().await?;
        self.write_catalogue().await?;
        if self.round.scrubs {
            self.scrub().await;
        }

        let pending = self.archive_due_spans().await?;
        if self.round.moves_old_day && self.round.storage_class.is_some() {
            self.move_old_day().await?;
        }
        let mut to_thaw = Days::default();
        self.state
            .offline
            .iter()
            .filter(|(span, _)| !self.is_intact(**span))
            .for_each(|(_, days)| to_thaw.join(days));
        self.state.offline_deletions = to_thaw;
        self.narrow_deletions().await?;
        self.write_catalogue().await?;
        if let Some(listing) = listing {
            self.clean(&listing).await?;
        }
        Ok(pending)
    }

    /// Whether the index has no revision of this owner yet.
    pub(crate) fn precedes_own_revisions(&self) -> bool {
        self.index.revision() <= ArchiveCatalogue::revision_base(self.round.owner)
    }

    /// Gives every shard a catalogue, which follows all that a former owner can write.
    async fn begin_own_revisions(&mut self) -> Result<()> {
        if !self.precedes_own_revisions() {
            return Ok(());
        }
        let changed = ArchiveCatalogue::revision_base(self.round.owner) + 1;
        self.write(vec![changed_write(changed)], ArchiveIndex { changed, ..self.index.clone() }).await
    }

    async fn archive_due_spans(&mut self) -> Result<Vec<PendingObject>> {
        let due = self.due_spans().await?;
        let (mut pending, mut failures) = (Vec::new(), 0);
        for (at, next) in due.iter().enumerate() {
            self.group.report_waiting(due.len() - at + pending.len());
            let import = self.unarchived_import(next.span)?;
            let (reason, is_loss) = match self.archive_span(next).await {
                Ok(None) => {
                    failures = 0;
                    // Write the catalogue now, because a restore only finds catalogued objects.
                    self.write_catalogue().await?;
                    if let Some(import) = import {
                        self.group.write_entries(vec![import]).await?;
                    }
                    continue;
                }
                Ok(Some(loss)) => (loss, true),
                // Reads and restores leave out its deleted samples meanwhile, so the archive is complete.
                Err(error) if ArchiveError::is_offline_object(&error) && !next.may_lack_samples => {
                    let days = self.days_to_thaw([next.span]).await;
                    self.state.offline.insert(next.span, days);
                    continue;
                }
                Err(error) => {
                    failures += u32::from(ArchiveError::is_outage(&error));
                    if failures == FAILURES_MAX
                        || error.is::<WriteFailed>()
                        || self.is_store_down(&error).await
                    {
                        return Err(error);
                    }
                    (format!("{error:#}"), false)
                }
            };
            pending.push(PendingObject { key: next.span.key(), reason, is_loss });
        }
        self.group.report_waiting(pending.len());
        Ok(pending)
    }

    /// Brings a span up to date. If that would lose samples, returns the reason instead.
    pub(crate) async fn archive_span(&mut self, due: &DueSpan) -> Result<Option<String>> {
        let is_done = match &due.local.day {
            Some(day) if due.is_late => self.archive_late_samples(day).await?,
            _ => false,
        };
        if !is_done && let Some(loss) = self.archive_samples(due.span, due.local.version).await? {
            return Ok(Some(loss));
        }

        self.mark_current(due.span, &due.local);
        Ok(None)
    }

    /// Whether an error is due to an outage of the whole store, and not to one object.
    pub(crate) async fn is_store_down(&self, error: &anyhow::Error) -> bool {
        ArchiveError::is_outage(error) && !Owner::is_store_responding(self.round.view.bucket()).await
    }

    pub(crate) async fn check_still_owner(&self) -> Result<()> {
        let has_successor = ownership::has_successor(self.round.view.bucket(), self.round.owner).await?;
        if has_successor { Err(NotOwner.into()) } else { Ok(()) }
    }

    /// Archives the group's rules, alerts and dashboards, and the settings of the cluster.
    pub(crate) async fn archive_shard_store(&mut self, upload: RowsUpload) -> Result<()> {
        let entries = self.group.entries("")?;
        let entries: Vec<_> =
            entries.into_iter().filter(|(key, _)| !key.starts_with(PREFIX.as_bytes())).collect();
        // Frequently changing entries do not trigger a new object; they are included in the next one.
        let changing = entries.iter().filter(|(key, _)| !self.group.changes_often(key));
        let hash = changing.fold(Sha256::new(), |hash, (key, value)| {
            let lengths = [key.len(), value.len()].map(|length| (length as u64).to_le_bytes());
            hash.chain_update(lengths.concat()).chain_update(key).chain_update(value)
        });
        if upload == RowsUpload::Always {
            self.index.objects.entry(SHARD_STORE.to_owned()).and_modify(|object| object.hash = 0);
        }
        if !entries.is_empty() || self.index.objects.contains_key(SHARD_STORE) {
            self.archive_content(SHARD_STORE, hash, postcard::to_vec(&entries)?).await?;
        }
        if let Some(content) = self.round.settings.take() {
            self.archive_content(CLUSTER, Sha256::new().chain_update(&content), content).await?;
        }
        Ok(())
    }

    /// Archives a small object, if its hash is new.
    async fn archive_content(&mut self, key: &str, hash: Sha256, content: Vec<u8>) -> Result<()> {
        let hash = u64::from_le_bytes(*hash.finalize().first_chunk().expect("a SHA-256 has 32 bytes"));
        let view = self.round.view;
        if self
            .index
            .objects
            .get(key)
            .is_some_and(|object| object.hash == hash && view.unreadable(object).is_none())
        {
            return Ok(());
        }
        let name = new_name(self.round.shard, key, self.round.writer);
        view.bucket().create(&name, &content).await?;
        let object = ArchivedObject { name, hash, bytes: content.len() as u64, ..ArchivedObject::default() };
        self.replace(&[], Some((key, object))).await
    }

    /// Removes objects from the index, and adds an uploaded one.
    pub(crate) async fn replace(
        &mut self,
        removed: &[String],
        added: Option<(&str, ArchivedObject)>,
    ) -> Result<()> {
        let (revision, at_ms) = (self.index.revision() + 1, self.round.now_ms.max(self.round.retention_ms));
        let mut index = ArchiveIndex { changed: revision, ..self.index.clone() };
        let mut entries = vec![changed_write(revision)];
        for key in removed.iter().filter(|key| added.as_ref().is_none_or(|(added, _)| added != key)) {
            entries.extend(replace(&mut index, (key, None), at_ms));
        }
        if let Some((key, object)) = added {
            entries.extend(replace(
                &mut index,
                (key, Some(ArchivedObject { revision, at_ms, ..object })),
                at_ms,
            ));
        }
        self.write(entries, index).await
    }

    pub(crate) async fn write(&mut self, entries: Vec<StoreWrite>, index: ArchiveIndex) -> Result<()> {
        self.group.write_entries(entries).await.context(WriteFailed)?;
        self.index = index;
        Ok(())
    }

    /// A number that changes with the objects of a span.
    pub(crate) fn revision_of(&self, span: ArchiveSpan) -> u64 {
        objects_in(&self.index, span.range()).iter().map(|(_, object)| object.revision).max().unwrap_or(0)
    }

    /// Reads the objects of a time range. Also returns the sample count and error of each lost one. An object that the
    /// store refuses still exists, so it is an error that no operator can accept.
    pub(crate) async fn load(
        &self,
        range: std::ops::Range<i64>,
    ) -> Result<(Vec<StoredObject>, Vec<(u64, ArchiveError)>)> {
        let (mut objects, mut lost) = (Vec::new(), Vec::new());
        for (span, object) in objects_in(&self.index, range) {
            match self.round.view.load(span, object, pending_deletions(&self.index, span, object)).await {
                Ok(stored) => objects.push(stored),
                Err(error) if error.is_loss() => lost.push((object.samples, error)),
                Err(error) => return Err(error.into()),
            }
        }
        Ok((objects, lost))
    }

    /// Replaces the objects of a span with their union with the nodes' samples. If that would lose samples,
    /// returns the reason instead.
    async fn archive_samples(&mut self, span: ArchiveSpan, version: u64) -> Result<Option<String>> {
        let ArchiveRound { shard, accepts_loss, .. } = self.round;
        let versions = (version, self.revision_of(span));
        let existing = objects_in(&self.index, span.range());
        let is_lost = self.has_lost_object(span);
        if let Some((_, reason)) =
            self.state.rejected.get(&span).filter(|(then, _)| *then == versions && is_lost && !accepts_loss)
        {
            return Ok(Some(reason.clone()));
        }
        let keys: Vec<String> = existing.iter().map(|(span, _)| span.key()).collect();
        let samples: u64 = existing.iter().map(|(_, object)| object.samples).sum();
        self.group.fetch_missing_samples(span).await?;
        let (replaced, lost) = self.load(span.range()).await?;
        let mut edges = Vec::new();
        for edge in self.parquet_edges(span) {
            edges.extend(self.load(edge).await?.0);
        }
        let accepted: u64 = lost.iter().filter(|_| accepts_loss).map(|(samples, _)| samples).sum();
        let (key, replaced) = (span.key(), Arc::new(replaced));
        let spec = ObjectSpec {
            name: new_name(shard, &key, self.round.writer),
            engine: self.round.engine.clone(),
            shard,
            span,
            storage_class: self.storage_class_of(span),
            late: None,
            replaced: Arc::clone(&replaced),
            deleted_through: self.deletions.through,
            samples_min: samples - accepted,
        };
        let object = match object_upload::upload(self.round.view.bucket(), spec).await? {
            UploadOutcome::Object(object) => Some(object),
            UploadOutcome::Empty => None,
            UploadOutcome::Conflict => unreachable!("only late samples can conflict"),
            UploadOutcome::Shrunk(missing) => {
                let cause = lost
                    .first()
                    .map_or("the new object would be smaller".to_owned(), |(_, cause)| cause.to_string());
                let reason = format!("{cause}, and {missing} of its samples are no longer on the nodes");
                self.state.rejected.insert(span, (versions, reason.clone()));
                return Ok(Some(reason));
            }
        };
        if let Some(object) = &object {
            self.group.reach("archive: uploaded");
            self.group.report_uploaded(object);
        }
        // A day is not revisited once it is in the index, so write its Parquet tables first.
        if span.is_day() {
            self.export_parquet(span, Arc::unwrap_or_clone(replaced), edges).await?;
        }
        if object.is_some() || !keys.is_empty() {
            self.replace(&keys, object.map(|object| (key.as_str(), object))).await?;
            self.group.reach("archive: named");
        }
        Ok(None)
    }

    /// The times before and after a span that its Parquet tables include, if it has any.
    fn parquet_edges(&self, span: ArchiveSpan) -> Vec<std::ops::Range<i64>> {
        if !span.is_day() || self.round.parquet_tenants.is_empty() {
            return Vec::new();
        }
        let range = parquet_export::range(span);
        vec![*range.start()..span.start.0, span.end.0..range.end() + 1]
    }

    /// The days of the offline objects that a rewrite of these spans reads.
    pub(crate) async fn days_to_thaw(&self, spans: impl IntoIterator<Item = ArchiveSpan>) -> Days {
        let mut read = BTreeMap::new();
        for span in spans {
            for times in self.parquet_edges(span).into_iter().chain([span.range()]) {
                read.extend(objects_in(&self.index, times));
            }
        }

        let mut probes = Vec::new();
        for (span, object) in read {
            probes.push(async move { self.round.view.is_offline(object).await.then_some(span.start.0) });
        }
        futures::future::join_all(probes).await.into_iter().flatten().collect()
    }

    /// Writes the Parquet tables of a day. `archived` are the objects that the day's new object replaces, and `edges` those
    /// of its [edges](Self::parquet_edges).
    async fn export_parquet(
        &mut self,
        day: ArchiveSpan,
        mut archived: Vec<StoredObject>,
        edges: Vec<StoredObject>,
    ) -> Result<()> {
        let ArchiveRound { shard, view, .. } = self.round;
        let parquet_tenants = self.round.parquet_tenants.clone();
        // A deleted tenant has no settings any more.
        let deleting =
            archived.iter().flat_map(|object| &object.deletions).map(|deletion| deletion.tenant.clone());
        let mut outdated: BTreeSet<TenantId> = deleting.collect();
        if !parquet_tenants.is_empty() {
            outdated.extend(parquet_tenants.iter().filter(|_| !archived.is_empty()).cloned());
            archived.extend(edges);
            let (engine, tenants) = (self.round.engine.clone(), parquet_tenants.clone());
            let view = Arc::clone(view);
            let tables = tokio::task::spawn_blocking(move || {
                parquet_export::tables(&view, &engine, (shard, day), &archived, &tenants)
            });
            for (tenant, table) in tables.await.context("cannot build Parquet files for the archive")?? {
                let name = parquet_export::name(&tenant, shard, day);
                self.keep_table(&name).await?;
                table.complete().await?;
                outdated.remove(&tenant);
            }
        }
        self.remove_tables(outdated.iter().map(|tenant| parquet_export::name(tenant, shard, day)).collect())
            .await
    }

    /// Writes a catalogue, unless the latest revision already has one.
    pub(crate) async fn write_catalogue(&mut self) -> Result<()> {
        if !self.index.is_unlisted() {
            return Ok(());
        }
        self.check_still_owner().await?;

        let ArchiveRound { shard, view, now_ms, writer: (cluster, _), shard_count, .. } = self.round;
        let revision = self.index.revision();
        let at_ms = now_ms.saturating_add(i64::try_from(self.started.elapsed().as_millis()).unwrap_or(0));
        let listing =
            ArchiveCatalogue { cluster, at_ms, index: self.index.clone(), shards: Some(shard_count) };
        match view.bucket().create(&catalogue::name_of(shard, revision), &serde_json::to_vec(&listing)?).await
        {
            // An earlier leader wrote the catalogue but did not reach the next step.
            Ok(()) | Err(ArchiveError::Exists(_)) => {}
            Err(error) => return Err(error.into()),
        }
        self.group.reach("archive: catalogue written");
        let index = ArchiveIndex { listed: revision, ..self.index.clone() };
        self.write(vec![listed_write(revision)], index).await?;
        self.group.reach("archive: listed");
        Ok(())
    }
}

/// Error for a failed index write. The write may have taken effect, so the round must end and read the
/// entries again.
#[derive(Debug, thiserror::Error)]
#[error("cannot update the archive index")]
pub(crate) struct WriteFailed;
