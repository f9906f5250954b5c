//! Deletes series of a tenant that may be replicated.

use saturn_api::ApiError;
use saturn_cluster::ClusterError;
use saturn_model::{Selection, TenantId};

use crate::state::Replicator;

impl Replicator {
    /// Deletes samples of a tenant, and records the deletion for its standby.
    ///
    /// # Errors
    ///
    /// If this region is the standby, or the deletion is not complete. The caller can repeat it.
    pub async fn delete_series(&self, tenant: &TenantId, selections: &[Selection]) -> Result<(), ApiError> {
        let serving = self.node.state.serving()?;
        if let Some(state) = &serving.coordinator.tenant(tenant).replication {
            if let Some(error) = state.standby_error(tenant) {
                return Err(ApiError::conflict(error));
            }
            if !state.has_room_for_deletion() {
                return Err(ApiError::unavailable(format!(
                    "nothing was deleted, because too many deletions wait for the standby in region {}: see `saturnctl region ls`",
                    state.peer
                )));
            }
        }
        let selections = selections.to_vec();
        let tenant = tenant.clone();
        // The deletion is recorded even if the client disconnects.
        let deleting = tokio::spawn(async move {
            let deleted = serving.cluster.delete_series(&selections).await;
            // After a partial deletion, the senders restore in the standby what is left here.
            if !matches!(deleted, Err(ClusterError::Invalid(_))) {
                let recording = serving.cluster.update_replication(&tenant, |state| match state {
                    Some(state) if state.is_primary() => Ok(Some(state.with_deletion(selections.clone()))),
                    Some(state) => {
                        Err(ClusterError::Unsafe(state.standby_error(&tenant).unwrap_or_default()))
                    }
                    None => Ok(None),
                });
                if serving.coordinator.tenant(&tenant).replication.is_some() {
                    recording.await?;
                }
            }
            deleted
        });
        Ok(deleting.await.map_err(|error| ApiError::internal(error.to_string()))??)
    }
}
