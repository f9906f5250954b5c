//! Plans and starts a restore, on the node that gets the request.

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use saturn_archive::{ArchiveError, Catalogue, Catalogues, Owner};
use saturn_cluster::{ClusterSettings, Serving, encode_json};
use saturn_model::ShardId;
use uuid::Uuid;

use super::job::{RestoreOptions, RestoreRequest};
use crate::archiver::Archiver;
use crate::archiver::service::{ArchiveRequest, SERVICE};

/// Number of shards that get their job concurrently.
const SHARDS_AT_ONCE: usize = 32;

/// A catalogue of shard 0, and the settings that it lists.
#[derive(Clone)]
pub(super) struct ArchivedState {
    pub(super) catalogue: Catalogue,
    settings: ClusterSettings,
}

/// A reason why a restore cannot begin, and which repeating the request does not remove.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct RestoreConflict(String);

fn conflict(reason: impl Into<String>) -> RestoreConflict {
    RestoreConflict(reason.into())
}

/// The starting point of a restore.
pub(super) struct Plan {
    pub(super) latest: ArchivedState,
    /// The state to restore.
    pub(super) chosen: ArchivedState,
    /// The owner after the restore, if it changes.
    pub(super) claim: Option<Owner>,
    owner: u64,
    /// Whether this cluster has never written the archive, and does not continue one that has.
    pub(super) is_foreign: bool,
}

impl Archiver {
    async fn read_state(&self, catalogue: Option<Catalogue>) -> Result<Option<ArchivedState>> {
        let Some(catalogue) = catalogue else { return Ok(None) };
        let Some(stored) = catalogue.settings(self.view.bucket()).await? else { return Ok(None) };
        Ok(Some(ArchivedState { catalogue, settings: serde_json::from_slice(&stored)? }))
    }

    /// Returns the latest state and the one to restore.
    async fn read_states(&self, at_ms: Option<i64>) -> Result<(ArchivedState, ArchivedState)> {
        let catalogues = Catalogues::list(self.view.bucket(), ShardId(0)).await?;
        let latest = async { self.read_state(catalogues.latest().await?).await }.await;
        let Some(at_ms) = at_ms else {
            let latest = latest.map_err(|error| match ArchiveError::is_lost_object(&error) {
                true => error.context("the latest state is unreadable: restore an earlier one with --at"),
                false => error,
            })?;
            let latest =
                latest.context(conflict("the archive is empty, or lacks shard 0: check --archive.url"))?;
            return Ok((latest.clone(), latest));
        };

        let chosen = self.read_state(catalogues.at(at_ms).await?).await?;
        let chosen = chosen
            .context(conflict("the archive has no state for that time: pass a later time with --at"))?;
        match latest {
            Err(error) if !ArchiveError::is_unreadable_object(&error) => Err(error),
            latest => Ok((latest.ok().flatten().unwrap_or_else(|| chosen.clone()), chosen)),
        }
    }

    pub(super) async fn plan(&self, serving: &Serving, options: &RestoreOptions) -> Result<Plan> {
        let cluster = &serving.cluster;
        let own = cluster.settings()?;
        let (latest, chosen) = self.read_states(options.at_ms).await?;
        if chosen.settings.shards != own.shards {
            bail!(conflict(format!(
                "the archive's cluster was formed with {archived} shards, but this one with {}: form a new cluster with \
                 --cluster.shards {archived} (err-saturn-archive-shard-count)",
                own.shards,
                archived = chosen.settings.shards,
            )));
        }

        let bucket = self.view.bucket();
        let is_recovered = cluster.former_cluster() == Some(chosen.settings.cluster);
        let is_foreign = !is_recovered && !Owner::has_been(bucket, own.cluster).await?;
        ensure!(
            is_foreign || !options.is_read_only,
            conflict("--read-only cannot be used on the cluster that wrote the archive")
        );

        let current = Owner::read(bucket).await?.context(conflict("the archive has no owner"))?;
        let next = Owner { number: current.number + 1, cluster: own.cluster, is_inferred: false };
        let claim = (current.cluster != own.cluster && !options.is_read_only).then_some(next);
        Ok(Plan { latest, chosen, claim, owner: claim.unwrap_or(current).number, is_foreign })
    }

    /// Returns once every shard has its job. The leaders and replicas do the rest.
    pub(crate) async fn start_restore(&self, serving: &Serving, options: RestoreOptions) -> Result<()> {
        let cluster = &serving.cluster;
        let Plan { latest, chosen, claim, owner, is_foreign } = self.plan(serving, &options).await?;
        ensure!(
            options.scope.is_everything() || cluster.restoring_ranges() == 0,
            conflict("another restore is not finished: see `saturnctl shard missing`")
        );

        cluster.import_generations(&latest.settings.tenants.generations).await?;
        if latest.settings.cluster != cluster.settings()?.cluster
            || latest.settings.tenants != cluster.settings()?.tenants
        {
            cluster.import_sample_layout(&latest.settings.tenants, is_foreign).await?;
        }
        if is_foreign || options.with_settings {
            cluster.import_settings(&chosen.settings.clone().with_secrets_of(&latest.settings)).await?;
        }

        let request = RestoreRequest {
            id: Uuid::new_v4(),
            options,
            started_ms: self.clock.now_ms(),
            owner,
            archived_shards: latest.catalogue.content.shards.unwrap_or(0),
            is_foreign,
        };
        let id = request.id;
        let begin = &ArchiveRequest::BeginRestore(Box::new(request));
        let jobs = futures::stream::iter(0..cluster.shard_count()?)
            .map(|shard| cluster.call_leader_json::<()>(SERVICE, ShardId(shard), begin));
        jobs.buffer_unordered(SHARDS_AT_ONCE)
            .try_collect::<()>()
            .await
            .context("not all shards have begun; repeat the command")?;

        // This comes last, because an owner would give a shard without a job an empty catalogue.
        if let Some(claim) = claim {
            claim.store(self.view.bucket(), self.clock.now_ms()).await?;
        }
        cluster.call_members(SERVICE, encode_json(&ArchiveRequest::RestoreStarted(id))).await?;
        Ok(())
    }
}
