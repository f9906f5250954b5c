//! Query admission: one fair queue limits concurrent reads, and a second one runs queries one at a time after
//! they ran out of memory. Rules and other critical requests have their own queues, so they never wait for dashboards.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use saturn_api::{FairQueue, Permit, QueueFull, QueueLimits, Requester, Tenants};
use saturn_model::{Limits, MemoryPool, TenantId};
use saturn_ring::BlockedQuery;

use crate::error::QueryError;

/// How often a query that waits for memory checks whether enough is free.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The tenants, limits and caller of a read request.
#[derive(Clone, Debug)]
pub struct QueryContext {
    /// The tenants whose data is queried. Never empty.
    pub tenants: Vec<TenantId>,
    /// Whether a pattern has selected them.
    pub is_pattern: bool,
    /// If set, series get no label for their tenant, and equal series of this tenant and another count as one. Queries
    /// across regions do not support that.
    pub merged_into: Option<TenantId>,
    /// The limits that apply to these tenants.
    pub limits: Limits,
    /// Whether the request uses the capacity of rules.
    pub is_critical: bool,
    /// The caller's name, for the query log.
    pub caller: String,
    /// Whether the metrics that the request reads are recorded as used.
    pub counts_as_usage: bool,
    /// The rules of these tenants that reject queries.
    pub blocked_queries: Vec<Arc<[BlockedQuery]>>,
}

impl QueryContext {
    /// The context of an HTTP request. With several tenants, the strictest of their limits apply.
    pub fn of_request(tenants: &Tenants) -> Self {
        let limits = tenants.limiting().map(|tenant| tenant.limits.clone());
        Self {
            tenants: tenants.iter().map(|tenant| tenant.id.clone()).collect(),
            is_pattern: tenants.is_pattern(),
            merged_into: None,
            limits: limits.reduce(|all, limits| all.strictest(&limits)).unwrap_or_default(),
            is_critical: tenants.is_critical(),
            caller: tenants.caller().to_owned(),
            counts_as_usage: true,
            blocked_queries: tenants.limiting().flat_map(blocked_queries).collect(),
        }
    }

    /// Whether series get the label that names their tenant.
    pub(crate) fn is_federated(&self) -> bool {
        (self.tenants.len() > 1 || self.is_pattern) && self.merged_into.is_none()
    }

    /// Fails if a pattern has selected the tenants: other regions may have further ones.
    pub(crate) fn check_for_regions(&self) -> Result<(), QueryError> {
        let reason = "a tenant pattern cannot be combined with other regions: name the tenants".to_owned();
        if self.is_pattern { Err(QueryError::Invalid { parameter: "region", reason }) } else { Ok(()) }
    }

    /// The context of an anonymous request for one tenant.
    pub fn of_tenant(tenant: &saturn_replication::Tenant) -> Self {
        let (tenants, limits) = (vec![tenant.id.clone()], tenant.limits.clone());
        Self {
            tenants,
            is_pattern: false,
            merged_into: None,
            limits,
            is_critical: false,
            caller: String::new(),
            counts_as_usage: true,
            blocked_queries: Vec::from_iter(blocked_queries(tenant)),
        }
    }
}

fn blocked_queries(tenant: &saturn_replication::Tenant) -> Option<Arc<[BlockedQuery]>> {
    (!tenant.blocked_queries.is_empty()).then(|| Arc::clone(&tenant.blocked_queries))
}

/// The queues of read requests.
pub(crate) struct Admission {
    ordinary: Queues,
    critical: Queues,
}

/// The queues of one kind of request.
struct Queues {
    queue: FairQueue,
    /// Queue for queries that ran out of memory while other queries were running.
    heavy: FairQueue,
    /// Queue for the scans of other nodes. If they shared `queue` with the queries that wait for
    /// them, two full nodes would deadlock.
    pushdowns: FairQueue,
    memory: MemoryPool,
}

/// Permission to read. Dropping it admits the next request.
pub struct QueryPermit {
    _permit: Permit,
    _heavy: Option<Permit>,
}

impl Admission {
    /// Creates the queues. The gauge `running` counts admitted requests.
    pub(crate) fn new(limits: QueueLimits, running: Gauge, memory: MemoryPool) -> Self {
        let queues = |memory| Queues {
            queue: FairQueue::new(limits, running.clone()),
            heavy: FairQueue::new(QueueLimits { running_max: 1, spare: 0, ..limits }, Gauge::default()),
            pushdowns: FairQueue::new(limits, Gauge::default()),
            memory,
        };
        Self { critical: queues(memory.for_request(true)), ordinary: queues(memory) }
    }

    fn queues(&self, context: &QueryContext) -> &Queues {
        if context.is_critical { &self.critical } else { &self.ordinary }
    }

    /// Waits until the request may run.
    pub(crate) async fn admit(&self, context: &QueryContext) -> Result<QueryPermit, QueryError> {
        Ok(QueryPermit {
            _permit: self.queues(context).queue.acquire(requester(context)).await?,
            _heavy: None,
        })
    }

    /// Waits until a scan for another node may run.
    pub(crate) async fn admit_pushdown(&self, context: &QueryContext) -> Result<QueryPermit, QueryError> {
        let permit = self.queues(context).pushdowns.acquire(requester(context)).await?;
        Ok(QueryPermit { _permit: permit, _heavy: None })
    }

    /// Admits a request that ran out of memory: waits until no other such request runs and half of the memory
    /// is free.
    pub(crate) async fn admit_heavy(&self, context: &QueryContext) -> Result<QueryPermit, QueryError> {
        let Queues { queue, heavy, memory, .. } = self.queues(context);
        let heavy = heavy.acquire(requester(context)).await?;
        while memory.reserved() > memory.bytes_max() / 2 {
            tokio::time::sleep(MEMORY_POLL_INTERVAL).await;
        }
        Ok(QueryPermit { _permit: queue.acquire(requester(context)).await?, _heavy: Some(heavy) })
    }
}

fn requester(context: &QueryContext) -> Requester {
    let tenant = context.tenants.first().expect("somebody's data is asked for").clone();
    // Within a queue, all requests are equal.
    Requester { tenant, is_critical: false, running_max: context.limits.queries_running_max }
}

impl From<QueueFull> for QueryError {
    fn from(full: QueueFull) -> Self {
        Self::Overloaded { running_max: full.running_max, queue_max: full.queue_max }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admission(running: usize, queue: usize, memory: &MemoryPool) -> Admission {
        Admission::new(
            QueueLimits { running_max: running, spare: 0, queue_max: queue },
            Gauge::default(),
            memory.clone(),
        )
    }

    fn context(tenant: &str) -> QueryContext {
        let tenants = vec![TenantId::new(tenant).expect("valid")];
        QueryContext {
            tenants,
            limits: Limits::default(),
            is_pattern: false,
            merged_into: None,
            is_critical: false,
            caller: String::new(),
            counts_as_usage: true,
            blocked_queries: Vec::new(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pushdowns_wait_for_each_other_but_not_for_queries() {
        let (admission, context) = (admission(1, 9, &MemoryPool::unlimited()), context("a"));
        let admit =
            async || tokio::time::timeout(Duration::from_secs(1), admission.admit_pushdown(&context)).await;
        let _query = admission.admit(&context).await.expect("the queue is empty");
        let first = admit().await;
        assert!(matches!(first, Ok(Ok(_))) && admit().await.is_err());
        drop(first);
        assert!(matches!(admit().await, Ok(Ok(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn rules_do_not_wait_for_dashboards() {
        let admission = admission(1, 0, &MemoryPool::unlimited());
        let dashboard = context("a");
        let _query = admission.admit(&dashboard).await.expect("the queue is empty");
        let _scan = admission.admit_pushdown(&dashboard).await.expect("the queue is empty");
        assert!(matches!(admission.admit(&dashboard).await, Err(QueryError::Overloaded { .. })));

        let rule = QueryContext { is_critical: true, ..context("a") };
        assert!(admission.admit(&rule).await.is_ok());
        assert!(admission.admit_pushdown(&rule).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn heavy_queries_wait_for_memory_and_for_each_other() {
        let memory = MemoryPool::new(100);
        let admission = admission(9, 9, &memory);
        let taken = memory.reserve(60).expect("fits");
        let begun = tokio::time::Instant::now();
        let first = async {
            let turn = admission.admit_heavy(&context("a")).await.expect("some time");
            let waited = begun.elapsed();
            tokio::time::sleep(Duration::from_secs(5)).await;
            drop(turn);
            waited
        };
        let second = async {
            admission.admit_heavy(&context("a")).await.map(drop).expect("some time");
            begun.elapsed()
        };
        let free = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            drop(taken);
        };
        let (first, second, ()) = tokio::join!(first, second, free);
        assert_eq!((first.as_secs(), second.as_secs()), (2, 7));
    }
}
