//! Gives the services of a node access to bulk imports, and to the types of their requests.

use saturn_model::TenantId;
pub use saturn_proto::import as protocol;
pub use saturn_storage::{
    ColumnCodec, DownsampledRecord, HISTORY_SERIES_WEIGHT_MAX, HistoryEncoder, HistoryKey, HistoryRecord,
    SourceResolution, StoredSeries,
};

use crate::handle::{Cluster, ClusterError};
use crate::services::tenant_directory::TenantLimit;
use crate::shards::history::HistoryClient;

impl Cluster {
    /// Returns the client for bulk imports.
    ///
    /// # Errors
    ///
    /// Before this node serves.
    pub fn history_client(&self) -> Result<HistoryClient, ClusterError> {
        Ok(self.serving()?.history.clone())
    }

    /// Adds a tenant to the directory, which would not notice its imported samples.
    ///
    /// # Errors
    ///
    /// If the directory has no leader.
    pub async fn list_tenant(&self, tenant: &TenantId) -> Result<(), ClusterError> {
        let unlimited = TenantLimit { prefix: String::new(), tenants_max: usize::MAX };
        self.add_tenants(&[tenant.clone()].into(), &unlimited).await.map(drop)
    }
}
