//! Lets one batch at a time work on a tenant's day. Two that look up the same series at once would both store it, and so
//! double the samples of an HA pair.
//!
//! The leader of the tenant's shard keeps the leases in memory. So after it changes, one pair of batches can still overlap.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_cluster::{Json, Service, ServiceCall, ServiceResult, Serving, encode_json};
use saturn_model::TenantId;
use serde::{Deserialize, Serialize};

use crate::error::IngestError;
use crate::import_admission::delayed;

pub(crate) const SERVICE: Service = Service::new("import-leases");

const DURATION: Duration = Duration::from_secs(15);
const RENEW_EVERY: Duration = Duration::from_secs(3);
const POLL_EVERY: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub(crate) struct LeaseRequest {
    tenant: TenantId,
    day_ms: i64,
    holder: u64,
    is_release: bool,
}

struct Lease {
    holder: u64,
    until: Instant,
}

/// The leases that this node has granted, by tenant and day.
#[derive(Clone, Default)]
pub(crate) struct DayLeases(Arc<Mutex<HashMap<(TenantId, i64), Lease>>>);

/// Responds with whether the caller holds the lease.
pub(crate) async fn handle(
    leases: DayLeases,
    Json(request): Json<LeaseRequest>,
    call: ServiceCall,
) -> ServiceResult {
    call.leadership()?;
    let LeaseRequest { tenant, day_ms, holder, is_release } = request;
    let now = Instant::now();
    let mut leases = leases.0.lock();
    leases.retain(|_, lease| now < lease.until && lease.holder != holder);
    if is_release {
        return Ok(encode_json(&false));
    }

    let lease = leases.entry((tenant, day_ms)).or_insert(Lease { holder, until: now + DURATION });
    Ok(encode_json(&(lease.holder == holder)))
}

/// Runs `work` while it holds the lease of a day.
pub(super) async fn with_lease<T>(
    serving: &Serving,
    tenant: &TenantId,
    day_ms: i64,
    work: impl Future<Output = Result<T, IngestError>>,
) -> Result<T, IngestError> {
    let holder = getrandom::u64().map_err(IngestError::unavailable)?;
    let request = LeaseRequest { tenant: tenant.clone(), day_ms, holder, is_release: false };
    let started = Instant::now();
    while !request.send(serving).await? {
        if started.elapsed() > WAIT_MAX {
            return Err(delayed("another import is writing to this day"));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }

    let renew = async {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            let _ = request.send(serving).await;
        }
    };
    let outcome = tokio::select! {
        outcome = work => outcome,
        never = renew => never,
    };

    // Otherwise, it expires.
    let _ = LeaseRequest { is_release: true, ..request }.send(serving).await;
    outcome
}

impl LeaseRequest {
    async fn send(&self, serving: &Serving) -> Result<bool, IngestError> {
        let shard = serving.tenant_shard(&self.tenant);
        serving
            .cluster
            .call_leader_json(SERVICE, shard, self)
            .await
            .map_err(|error| delayed(&error.to_string()))
    }
}
