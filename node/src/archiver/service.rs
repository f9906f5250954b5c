//! Handles the archive requests that one node sends to all members.

use std::sync::Arc;

use saturn_cluster::families::{Backup, KeyFamily, Quota, Standby, family};
use saturn_cluster::{Json, Service, ServiceCall, ServiceError, ServiceResult, encode_json};
use serde::{Deserialize, Serialize};

use super::Archiver;
use crate::archiver::eviction::Eviction;
use crate::archiver::restore::RestorePlan;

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
    /// Starts to restore the node's shards.
    Restore(RestorePlan),
    /// Drops archived days before their retention ends.
    #[serde(rename = "Release")]
    Evict(Eviction),
}

pub(crate) async fn handle(
    archiver: Option<Arc<Archiver>>,
    Json(request): Json<ArchiveRequest>,
    _: ServiceCall,
) -> ServiceResult {
    let missing = "no archive is configured on this node: set --archive.url on all nodes \
                   (err-saturn-archive-not-configured)";
    let archiver = archiver.ok_or_else(|| ServiceError::unavailable(missing))?;
    let report = match request {
        ArchiveRequest::Report(false) => archiver.node_report(),
        ArchiveRequest::Report(true) => archiver.trigger(false),
        ArchiveRequest::AcceptLoss => archiver.trigger(true),
        ArchiveRequest::Restore(plan) => {
            archiver.begin_restore(archiver.state.serving()?, plan).map_err(ServiceError::unavailable)?;
            return Ok(encode_json(&()));
        }
        ArchiveRequest::Evict(eviction) => {
            archiver.evict(&eviction);
            return Ok(encode_json(&()));
        }
    };
    Ok(encode_json(&report))
}
