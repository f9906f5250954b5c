//! The steps of an erasure. Each can be repeated.
//!
//! 1. `samples`: deletes the series, with their exemplars.
//! 2. `alerts`: waits until rules and notifications have ended theirs, and removes them from the shard stores. Ending them
//!    writes stale markers, so the series are then deleted again.
//! 3. `archive`: waits for the rewrite of their objects, and deletes all earlier objects and catalogues.
//! 4. `node NAME`: rewrites the node's files. This comes last, because the other steps write to them.
//! 5. `region NAME`: waits until the other region has taken steps 1 to 4.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use saturn_archive::ErasureStep;
use saturn_cluster::clock::rfc3339;
use saturn_cluster::store::ShardStore;
use saturn_cluster::{Service, Serving, ShardPosition, encode_json};
use saturn_model::{Selection, ShardId};
use saturn_ring::{NodeId, Replication};
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::record::{self, ALERTS, ARCHIVE, Erasure, REGION_PREFIX, SAMPLES};
use super::{Eraser, ErasureRequest, SERVICE};
use crate::archiver::{self, ArchiveRequest};
use crate::usage;

/// The number of shards that take a step concurrently.
const SHARDS_AT_ONCE: usize = 16;
/// How long a node may take to rewrite its files.
const FILES_TIMEOUT: Duration = Duration::from_hours(6);

/// One attempt to advance an erasure.
pub(super) struct Attempt<'a> {
    pub(super) eraser: &'a Eraser,
    pub(super) serving: &'a Serving,
    pub(super) store: &'a ShardStore,
    pub(super) erasure: Erasure,
}

impl Attempt<'_> {
    /// Takes all steps that are possible now. Fails only if their outcome cannot be stored.
    pub(super) async fn run(mut self) -> Result<()> {
        let copies = self.eraser.copies(self.serving, &self.erasure.series.tenant)?;
        self.erasure.update_copies(&copies);

        for name in [SAMPLES, ALERTS, ARCHIVE] {
            if self.erasure.is_done(name) {
                continue;
            }
            let outcome = match name {
                SAMPLES => self.delete_samples().await,
                ALERTS => self.erase_alerts().await,
                _ => self.erase_archive().await,
            };
            self.record(name, outcome).await?;
            if !self.erasure.is_done(name) {
                return Ok(());
            }
        }

        // One node at a time, so that the others serve at full speed.
        for (node, is_alive) in self.serving.cluster.member_liveness()? {
            let name = record::node_copy(&node);
            if !self.erasure.is_done(&name) {
                let outcome = if is_alive { self.purge_node(node).await } else { Err(anyhow!("it is down")) };
                self.record(&name, outcome).await?;
            }
        }

        let mut copies = self.erasure.report.copies.iter();
        if let Some(region) =
            copies.find(|copy| copy.name.starts_with(REGION_PREFIX) && copy.finished.is_none())
        {
            let name = region.name.clone();
            let outcome = self.check_peer().await;
            self.record(&name, outcome).await?;
        }
        Ok(())
    }

    async fn record(&mut self, name: &str, outcome: Result<()>) -> Result<()> {
        let now = rfc3339(self.eraser.node.clock.now_ms());
        let report = &mut self.erasure.report;
        if let Some(copy) = report.copies.iter_mut().find(|copy| copy.name == name) {
            copy.finished = outcome.is_ok().then(|| now.clone());
            copy.waiting_for = outcome.err().map(|error| format!("{error:#}"));
        }
        if report.copies.iter().all(|copy| copy.finished.is_some()) {
            tracing::info!(id = report.id, tenant = report.tenant, "finished an erasure");
            report.finished = Some(now);
        }

        if !record::open(self.store)?.contains(&self.erasure) {
            record::save(self.store, &self.erasure).await?;
        }
        Ok(())
    }

    async fn call_shards<T: DeserializeOwned>(
        &self,
        service: Service,
        request: &(impl Serialize + Sync),
    ) -> Result<Vec<T>> {
        let cluster = &self.serving.cluster;
        let call = async |shard| {
            cluster
                .call_leader_json(service, ShardId(shard), request)
                .await
                .with_context(|| format!("shard {shard}"))
        };
        futures::stream::iter(0..cluster.shard_count()?)
            .map(call)
            .buffered(SHARDS_AT_ONCE)
            .try_collect()
            .await
    }

    /// Returns what must happen before no shard store has the series.
    async fn erase_entries(&self) -> Result<Option<String>> {
        let request = ErasureRequest::Entries(self.erasure.series.clone());
        Ok(self.call_shards::<Option<String>>(SERVICE, &request).await?.into_iter().flatten().next())
    }

    fn is_standby(&self) -> bool {
        self.serving.coordinator.tenant(&self.erasure.series.tenant).standby_error().is_some()
    }

    /// A value that changes whenever a shard begins a restore.
    async fn restores(&self) -> Result<u64> {
        if self.eraser.archiver.is_none() {
            return Ok(0);
        }
        let ids: Vec<Option<Uuid>> =
            self.call_shards(archiver::SERVICE, &ArchiveRequest::LastRestore).await?;
        Ok(xxh3_64(&serde_json::to_vec(&ids)?))
    }

    /// Begins again if a restore may have brought the series back.
    async fn check_no_restore(&mut self) -> Result<()> {
        if self.restores().await? != self.erasure.restores {
            self.erasure.report.copies.iter_mut().for_each(|copy| copy.finished = None);
            bail!("the steps before it are repeated after a restore");
        }
        Ok(())
    }

    async fn delete_samples(&mut self) -> Result<()> {
        self.erasure.restores = self.restores().await?;
        if self.is_standby() {
            let primary = self.peer_erasure().await?;
            ensure!(primary.is_done(ALERTS), "the primary region has not deleted them yet");
            let tenant = self.serving.coordinator.tenant(&self.erasure.series.tenant);
            let has_applied =
                tenant.replication.as_ref().is_some_and(|state| state.deletions_done >= primary.deletions);
            ensure!(has_applied, "this standby has not applied the deletion yet");
            return Ok(());
        }

        // Pushed groups and aggregation rules would write their series again.
        self.erase_entries().await?;
        self.delete(&self.erasure.series.selections()).await
    }

    async fn delete(&self, selections: &[Selection]) -> Result<()> {
        let deleting = self.eraser.replicator.delete_series(&selections[0].tenant, selections);
        deleting.await.map_err(|error| anyhow!(error.into_plain().1))
    }

    /// Shards keep few deletions for a replica that is down, so none is spent on nothing.
    async fn delete_if_any(&self, selections: &[Selection]) -> Result<()> {
        for selection in selections {
            let listed = self.eraser.stored_series().labels(selection, 1).await;
            if !listed.map_err(|error| anyhow!(error.into_plain().1))?.0.is_empty() {
                return self.delete(selections).await;
            }
        }
        Ok(())
    }

    async fn erase_alerts(&mut self) -> Result<()> {
        if let Some(event) = self.erase_entries().await? {
            bail!("waiting for {event}");
        }

        let series = &self.erasure.series;
        if !self.is_standby() {
            self.delete_if_any(&series.selections()).await?;
        }
        self.delete_if_any(&usage::groups::selections_of(series)).await?;

        let erasures = series.selections();
        let conceal = |state: Option<&Replication>| Ok(state.map(|state| state.concealing(&erasures)));
        self.serving.cluster.update_replication(&series.tenant, conceal).await?;

        let tenant = self.serving.coordinator.tenant(&series.tenant);
        self.erasure.deletions = tenant.replication.as_ref().map_or(0, |state| state.deletions);
        Ok(())
    }

    async fn erase_archive(&mut self) -> Result<()> {
        self.check_no_restore().await?;
        self.rewrite_archive().await?;
        self.check_no_restore().await
    }

    async fn rewrite_archive(&self) -> Result<()> {
        let (cluster, service) = (&self.serving.cluster, archiver::SERVICE);
        if let Err(error) = self.call_shards::<u64>(service, &ArchiveRequest::Erase(ErasureStep::Check)).await
        {
            cluster.call_members(service, encode_json(&ArchiveRequest::Report(true))).await?;
            return Err(error);
        }

        let take_step = async |shard: u16, step| {
            let request = ArchiveRequest::Erase(step);
            let revision = cluster.call_leader_json::<u64>(service, ShardId(shard), &request).await;
            revision.with_context(|| format!("shard {shard}"))
        };
        let others =
            futures::stream::iter(1..cluster.shard_count()?).map(|shard| take_step(shard, ErasureStep::Seal));
        let revisions: Vec<u64> = others.buffered(SHARDS_AT_ONCE).try_collect().await?;
        let first = take_step(0, ErasureStep::Seal).await?;

        // A node that misses this reads the current objects after its next round.
        cluster.call_members(service, encode_json(&ArchiveRequest::ForgetObjects)).await?;
        take_step(0, ErasureStep::Purge(first)).await?;
        let others = futures::stream::iter((1..).zip(revisions));
        let purges = others.map(|(shard, revision)| take_step(shard, ErasureStep::Purge(revision)));
        purges.buffered(SHARDS_AT_ONCE).try_collect::<Vec<u64>>().await.map(drop)
    }

    async fn purge_node(&self, node: NodeId) -> Result<()> {
        let positions: Vec<ShardPosition> = self.call_shards(SERVICE, &ErasureRequest::Position).await?;
        let request = encode_json(&ErasureRequest::Files(self.erasure.series.clone(), positions));
        let response = self.serving.cluster.call_member_within(SERVICE, node, request, FILES_TIMEOUT).await?;
        serde_json::from_slice::<Result<(), String>>(&response)?.map_err(anyhow::Error::msg)
    }

    async fn peer_erasure(&self) -> Result<Erasure> {
        let theirs = self.eraser.erasures_of_peer(self.serving, &self.erasure.series.tenant).await?;
        let mut theirs = theirs.context("the other region must be upgraded")?.into_iter();
        let is_suspended = self.serving.coordinator.tenant(&self.erasure.series.tenant).is_suspended;
        theirs.find(|other| other.report.id == self.erasure.report.id).context(if is_suspended {
            "the replication of a suspended tenant pauses: run `saturnctl tenant resume`"
        } else {
            "the other region has not begun"
        })
    }

    async fn check_peer(&self) -> Result<()> {
        match self.peer_erasure().await?.next_local_copy() {
            None => Ok(()),
            Some(copy) => bail!("{}: {}", copy.name, copy.waiting_for.as_deref().unwrap_or("in progress")),
        }
    }
}
