//! Handles the archive requests that one node sends to all members, or to the leader of a shard.

use std::sync::Arc;

use saturn_archive::ErasureStep;
use saturn_cluster::families::{Backup, KeyFamily, Quota, Standby, family};
use saturn_cluster::{Json, Rejection, Service, ServiceCall, ServiceError, ServiceResult, encode_json};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Archiver;
use crate::archiver::eviction::Eviction;
use crate::archiver::group::{LedShard, read_shard_index};
use crate::archiver::restore::job::{RestoreJob, RestoreRequest};
use crate::archiver::schedule::SaveOptions;

pub(crate) const SERVICE: Service = Service::new("archiver");
pub(crate) const INDEX: KeyFamily =
    family("archive/**", Quota::BoundedBy("the retention of the archive"), Backup::OnChange, Standby::Local);

/// A request to the archiver of a node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ArchiveRequest {
    /// Returns the node's status. With `true`, also starts a round.
    #[serde(rename = "Archive")]
    Report(bool),
    /// Starts a round that replaces lost objects with the nodes' samples, and returns the node's status.
    #[serde(rename = "AcceptArchiveLoss")]
    AcceptLoss,
    /// Starts a round with options, and returns the node's status.
    SaveArchive(SaveOptions),
    /// Gives a shard the job of a restore.
    BeginRestore(Box<RestoreRequest>),
    /// Announces that all shards have the job with this id.
    RestoreStarted(Uuid),
    /// Returns a shard's index.
    ReadIndex,
    /// Drops archived days before their retention ends.
    #[serde(rename = "Release")]
    Evict(Eviction),
    /// Runs a step of an erasure in a shard.
    Erase(ErasureStep),
    /// Returns the ID of the last restore of a shard.
    LastRestore,
    /// Makes the node read only the current objects, and empties its cache.
    ForgetObjects,
}

impl From<SaveOptions> for ArchiveRequest {
    fn from(options: SaveOptions) -> Self {
        match options {
            _ if options.includes_open_windows || !options.damaged.is_empty() => Self::SaveArchive(options),
            _ if options.accepts_loss => Self::AcceptLoss,
            _ => Self::Report(true),
        }
    }
}

pub(crate) async fn handle(
    archiver: Option<Arc<Archiver>>,
    Json(request): Json<ArchiveRequest>,
    call: ServiceCall,
) -> ServiceResult {
    let missing = "no archive is configured on this node: set --archive.url on all nodes \
                   (err-saturn-archive-not-configured)";
    let archiver = archiver.ok_or_else(|| ServiceError::unavailable(missing))?;
    Ok(match request {
        ArchiveRequest::Report(false) => encode_json(&archiver.node_report()),
        ArchiveRequest::Report(true) => encode_json(&archiver.trigger(SaveOptions::default())),
        ArchiveRequest::AcceptLoss => {
            encode_json(&archiver.trigger(SaveOptions { accepts_loss: true, ..SaveOptions::default() }))
        }
        ArchiveRequest::SaveArchive(options) => encode_json(&archiver.trigger(options)),
        ArchiveRequest::BeginRestore(request) => {
            let shard = LedShard {
                archiver: &archiver,
                serving: &*archiver.state.serving()?,
                lead: call.leadership()?,
            };
            encode_json(&shard.begin_restore(*request).await.map_err(service_error)?)
        }
        ArchiveRequest::RestoreStarted(id) => {
            archiver.restores.lock().begin(id);
            archiver.reset_progress();
            archiver.restore_wake.notify_one();
            encode_json(&())
        }
        ArchiveRequest::ReadIndex => {
            let (index, _) = read_shard_index(&archiver.state.cluster()?, call.leadership()?.shard)?;
            encode_json(&index)
        }
        ArchiveRequest::Evict(eviction) => encode_json(&archiver.evict(&eviction)),
        ArchiveRequest::Erase(step) => {
            let serving = archiver.state.serving()?;
            let shard = LedShard { archiver: &archiver, serving: &serving, lead: call.leadership()? };
            encode_json(&shard.erase(step).await.map_err(service_error)?)
        }
        ArchiveRequest::LastRestore => {
            let job = RestoreJob::read(&archiver.state.cluster()?, call.leadership()?.shard);
            encode_json(&job.map_err(service_error)?.map(|job| job.id()))
        }
        ArchiveRequest::ForgetObjects => {
            encode_json(&archiver.forget_objects(&*archiver.state.serving()?).await)
        }
    })
}

/// Only errors of the cluster are worth a retry.
fn service_error(error: anyhow::Error) -> ServiceError {
    match error.downcast::<saturn_cluster::ClusterError>() {
        Ok(error) => error.into(),
        Err(error) => Rejection { status: 409, message: format!("{error:#}") }.into(),
    }
}
