//! Admission control and metrics for bulk imports and writes of history, which yield to live traffic.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_api::{FairQueue, Permit, QueueLimits, Requester};
use saturn_cluster::imports::protocol::SampleCounts;
use saturn_cluster::tasks;
use saturn_model::TenantId;
use tokio::runtime::Handle;

use crate::admission::WriteAdmission;
use crate::error::IngestError;
use crate::import_pace::{Begun, ImportPace};

/// Maximum number of waiting requests per core.
const QUEUE_MAX: usize = 8;

type ByOutcome = Family<[(&'static str, &'static str); 1], Counter>;

/// Limits the number of running import requests. Tenants take turns.
pub(crate) struct ImportAdmission {
    queue: FairQueue,
    batches: ByOutcome,
    samples: ByOutcome,
    pub(crate) pace: ImportPace,
    paused_seconds: Counter<f64, AtomicU64>,
}

/// The turn of a running request. Once it is dropped, the next one waits for the pause that live writes need.
pub(crate) struct ImportTurn {
    admission: Arc<ImportAdmission>,
    permit: Option<Permit>,
    begun: Begun,
    started: Instant,
    runtime: Handle,
}

impl Drop for ImportTurn {
    fn drop(&mut self) {
        let pause = self.admission.pace.end(self.begun, self.started.elapsed());
        if pause.is_zero() {
            return;
        }

        self.admission.paused_seconds.inc_by(pause.as_secs_f64());
        let permit = self.permit.take();
        self.runtime.spawn(async move {
            tokio::time::sleep(pause).await;
            drop(permit);
        });
    }
}

impl ImportAdmission {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let running = Gauge::default();
        let limits = QueueLimits {
            running_max: tasks::cores().div_ceil(2),
            spare: 0,
            queue_max: tasks::cores() * QUEUE_MAX,
        };
        let own = Self {
            queue: FairQueue::new(limits, running.clone()),
            batches: Family::default(),
            samples: Family::default(),
            pace: ImportPace::default(),
            paused_seconds: Counter::default(),
        };

        let registry = registry.sub_registry_with_prefix("saturn_import");
        registry.register("requests_running", "Bulk import requests currently being processed", running);
        registry.register("batches", "Batches of bulk imports, by outcome", own.batches.clone());
        registry.register("samples", "Samples of bulk imports, by outcome", own.samples.clone());
        let help = "Time that bulk imports have paused because they slowed live writes";
        registry.register("paused_seconds", help, own.paused_seconds.clone());

        own.count_samples(SampleCounts::default());
        for outcome in ["accepted", "delayed", "invalid"] {
            own.batches.get_or_create(&[("outcome", outcome)]).inc_by(0);
        }
        own
    }

    /// Waits for the tenant's turn. Fails while live writes have to wait.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        tenant: &TenantId,
        live: &WriteAdmission,
    ) -> Result<ImportTurn, IngestError> {
        let permit = self.permit(tenant).await?;
        if live.is_busy() {
            return Err(delayed("the node is busy with live samples"));
        }
        Ok(self.begin(permit))
    }

    /// Waits for the turn of a write request with history.
    pub(crate) async fn wait_for_turn(
        self: &Arc<Self>,
        tenant: &TenantId,
    ) -> Result<ImportTurn, IngestError> {
        Ok(self.begin(self.permit(tenant).await?))
    }

    async fn permit(&self, tenant: &TenantId) -> Result<Permit, IngestError> {
        let requester = Requester { tenant: tenant.clone(), is_critical: false, running_max: usize::MAX };
        self.queue.acquire(requester).await.map_err(|_| delayed("too many imports are waiting"))
    }

    fn begin(self: &Arc<Self>, permit: Permit) -> ImportTurn {
        ImportTurn {
            admission: Arc::clone(self),
            permit: Some(permit),
            begun: self.pace.begin(),
            started: Instant::now(),
            runtime: Handle::current(),
        }
    }

    pub(crate) fn count_batch(&self, error: Option<&IngestError>) {
        let outcome = error
            .map_or("accepted", |error| if error.wait_seconds.is_some() { "delayed" } else { "invalid" });
        self.batches.get_or_create(&[("outcome", outcome)]).inc();
    }

    pub(crate) fn count_samples(&self, counts: SampleCounts) {
        for (outcome, count) in counts.by_outcome() {
            self.samples.get_or_create(&[("outcome", outcome)]).inc_by(count);
        }
    }
}

/// The error for an import that must wait.
pub(crate) fn delayed(reason: &str) -> IngestError {
    IngestError::unavailable(format!("{reason}; retry later (err-saturn-import-unavailable)"))
}
