//! Copies the remote configurations and the tags of a tenant's agents to its standby region.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use saturn_cluster::{DerivedMetric, DocumentChanges, ServiceError, ServiceResult, StandbyDocuments};
use saturn_model::TenantId;
use serde_json::value::RawValue;

use super::Fleet;
use crate::fleet::inventory::{FleetRequest, InventoryError};
use crate::fleet::series::METRICS;

impl Fleet {
    async fn call_for_standby(
        &self,
        tenant: &TenantId,
        request: &FleetRequest,
    ) -> ServiceResult<Box<RawValue>> {
        match self.call_leader(tenant, request).await.map_err(ServiceError::unavailable)? {
            Ok(response) => Ok(response),
            Err(InventoryError::NotFound(text) | InventoryError::OverLimit(text)) => Err(rejected(text)),
            Err(InventoryError::Moved) => unreachable!("`call_leader` follows moved agents"),
        }
    }
}

fn rejected(message: String) -> ServiceError {
    saturn_cluster::Rejection { status: 400, message }.into()
}

impl StandbyDocuments for Fleet {
    fn derived_metrics<'a>(&'a self, _: &'a TenantId) -> BoxFuture<'a, ServiceResult<Vec<DerivedMetric>>> {
        let at_any_time = |name: &str| DerivedMetric { name: name.to_owned(), interval_ms: 1, phase_ms: 0 };
        Box::pin(std::future::ready(Ok(METRICS.map(at_any_time).into())))
    }

    fn export<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, ServiceResult<BTreeMap<String, String>>> {
        Box::pin(async {
            let response = self.call_for_standby(tenant, &FleetRequest::Export).await?;
            serde_json::from_str(response.get()).map_err(ServiceError::unavailable)
        })
    }

    fn import<'a>(
        &'a self,
        tenant: &'a TenantId,
        changes: DocumentChanges,
    ) -> BoxFuture<'a, ServiceResult<()>> {
        Box::pin(async {
            for (path, content) in changes {
                let request = FleetRequest::import(&path, content.as_deref());
                let request = request
                    .ok_or_else(|| rejected(format!("{path}: unknown format; upgrade this region")))?;
                self.call_for_standby(tenant, &request).await?;
            }
            Ok(())
        })
    }
}
