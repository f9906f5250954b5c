//! Stores the samples that the peer of a tenant sends, and answers its requests for checksums.

use std::time::Duration;

use saturn_cluster::Serving;
use saturn_ingest::AppendError;
use saturn_model::{SeriesColumns, ShardId, TenantId, WINDOW_MS, WireError};
use saturn_proto::region::{Fence, Samples, SamplesResponse, Sums, SumsRequest};
use tokio::time::Instant;

use crate::codec::Decoder;
use crate::error::{ReplicationError, Result};
use crate::scan::{MINUTE_MS, Scan, in_background};
use crate::state::{Replicator, Session, replication_of};

/// An unused session is dropped after this time.
const SESSION_IDLE_MAX: Duration = Duration::from_secs(300);
/// Approximate memory of a decoded sample, with its copies for the replicas.
const SAMPLE_BYTES: usize = 150;
/// How long a node waits to learn of a deletion.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(5);

/// Rejects a request whose sender has read its samples in another term, or before a deletion.
fn check_fence(serving: &Serving, tenant: &TenantId, fence: Option<Fence>) -> Result<()> {
    let state = replication_of(serving, tenant)?;
    let own = Fence { receiver_id: state.id, term: state.term, deletions: state.deletions };
    if fence == Some(own) && (state.is_primary() || state.deletions_done == state.deletions) {
        return Ok(());
    }
    Err(ReplicationError::Conflict(format!(
        "the regions are still exchanging a promotion or deletion of tenant {tenant}"
    )))
}

impl Replicator {
    /// Stores a batch. A session has only one node, which is the leader of a shard.
    pub(crate) async fn receive(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        batch: Samples,
    ) -> Result<SamplesResponse> {
        let _receiving = self.receiving.read().await;
        check_fence(serving, tenant, batch.fence)?;
        let key = (tenant.clone(), batch.shard);
        let known = self.sessions.lock().remove(&key);
        let mut session = match known
            .filter(|session| (session.id, session.next_sequence) == (batch.session, batch.sequence))
        {
            Some(session) => session,
            None if batch.sequence == 0 => {
                let memory = self.node.memory.low_priority().empty_reservation();
                Session {
                    id: batch.session,
                    next_sequence: 0,
                    decoder: Decoder::default(),
                    used: Instant::now(),
                    memory,
                }
            }
            None => {
                return Err(ReplicationError::Conflict(
                    "the receiving node has changed; the sender starts again".into(),
                ));
            }
        };
        let _memory = self.node.memory.low_priority().reserve(batch.timestamps.len() * SAMPLE_BYTES)?;
        let decoding = in_background(move || {
            let before = session.decoder.bytes();
            let series = session
                .decoder
                .decode(&batch)
                .ok_or_else(|| WireError::Invalid("invalid batch of samples".into()))?;
            session.memory.grow(session.decoder.bytes() - before)?;
            Ok((session, series))
        });
        let (session, series) = decoding.await?;
        let rejection = match self.appender.append_replicated(tenant, &series).await {
            Ok(()) => String::new(),
            Err(AppendError::Rejected(reason)) => reason,
            Err(error) => return Err(ReplicationError::Unavailable(error.to_string())),
        };
        self.metrics.received_samples.inc_by(series.iter().map(SeriesColumns::len).sum::<usize>() as u64);
        self.sessions.lock().insert(
            key,
            Session { next_sequence: session.next_sequence + 1, used: Instant::now(), ..session },
        );
        Ok(SamplesResponse { rejection })
    }

    pub(crate) fn drop_idle_sessions(&self) {
        self.sessions.lock().retain(|_, session| session.used.elapsed() < SESSION_IDLE_MAX);
    }

    /// Waits until this node no longer stores batches that were read before the deletion `number`.
    pub(crate) async fn drain(&self, serving: &Serving, tenant: &TenantId, number: u64) -> Result<()> {
        let began = Instant::now();
        while replication_of(serving, tenant)?.deletions < number {
            if began.elapsed() > DELETION_WAIT_MAX {
                return Err(ReplicationError::Unavailable(format!(
                    "{} has not learned of a deletion",
                    serving.cluster.id()
                )));
            }
            tokio::time::sleep(DELETION_WAIT_MAX / 100).await;
        }
        drop(self.receiving.write().await);
        Ok(())
    }
}

/// The checksums of a shard that this node leads. If the regions shard the tenant differently, they never match,
/// and the sender sends the samples.
pub(crate) async fn sums(
    serving: &Serving,
    (tenant, shard): (&TenantId, ShardId),
    request: SumsRequest,
) -> Result<Sums> {
    check_fence(serving, tenant, request.fence)?;
    let (start, length) = (request.start_ms, i64::from(request.minutes) * MINUTE_MS);
    let end = start.checked_add(length).filter(|_| (1..=WINDOW_MS).contains(&length));
    let range = start..end.ok_or_else(|| WireError::Invalid("invalid range of checksums".into()))?;
    let scan = Scan { engine: serving.engine.clone(), tenant: tenant.clone(), shard, range };
    Ok(Sums { sums: scan.sums().await? })
}
