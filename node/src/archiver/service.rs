//! Handles the archive requests that one node sends to all members.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use saturn_cluster::{Service, ServiceError, ServiceRequest, encode_json};
use serde::{Deserialize, Serialize};

use super::Archiver;
use crate::archiver::eviction::Eviction;
use crate::archiver::restore::RestorePlan;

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

/// The service of the archiver. A node without an archive rejects all requests.
pub(crate) struct ArchiveService(pub(crate) Option<Arc<Archiver>>);

impl Service for ArchiveService {
    fn handle(self: Arc<Self>, request: ServiceRequest) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
        Box::pin(async move {
            let missing = || {
                ServiceError::failed(
                    "no archive is configured on this node: set --archive.url on all nodes \
                     (err-saturn-archive-not-configured)",
                )
            };
            let archiver = self.0.as_ref().ok_or_else(missing)?;
            let report = match request.json()? {
                ArchiveRequest::Report(false) => archiver.node_report(),
                ArchiveRequest::Report(true) => archiver.trigger(false),
                ArchiveRequest::AcceptLoss => archiver.trigger(true),
                ArchiveRequest::Restore(plan) => {
                    let begun = archiver.begin_restore(archiver.state.serving()?, plan);
                    begun.map_err(|error| ServiceError::failed(format!("{error:#}")))?;
                    return Ok(encode_json(&()));
                }
                ArchiveRequest::Evict(eviction) => {
                    archiver.evict(&eviction);
                    return Ok(encode_json(&()));
                }
            };
            Ok(encode_json(&report))
        })
    }
}
