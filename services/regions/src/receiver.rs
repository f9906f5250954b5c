//! Stores the samples, exemplars and metadata that the peer of a tenant sends.

use std::time::Duration;

use saturn_cluster::Serving;
use saturn_ingest::{AppendError, CopiedHistory};
use saturn_model::{SeriesColumns, SeriesExemplars, TenantId, WireError};
use saturn_proto::convert;
use saturn_proto::region::{Auxiliary, Fence, History, Samples, SamplesResponse};
use tokio::time::Instant;

use crate::codec::Decoder;
use crate::error::{ReplicationError, Result};
use crate::scan::in_background;
use crate::state::{Replicator, Session, fence_of, replication_of};

/// An unused session is dropped after this time.
const SESSION_IDLE_MAX: Duration = Duration::from_secs(300);
/// Approximate memory of a decoded sample, with its copies for the replicas.
const SAMPLE_BYTES: usize = 150;
/// How long a node waits to learn of a deletion.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(5);

impl Replicator {
    /// Rejects a request whose sender has read its samples in another term, or before a deletion.
    pub(crate) fn check_fence(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        fence: Option<Fence>,
    ) -> Result<()> {
        let state = replication_of(serving, tenant)?;
        let own = fence_of(&state);
        let is_current = |fence: Fence| {
            let is_time_known = fence.last_deletion_ms != 0 && own.last_deletion_ms != 0;
            if is_time_known {
                fence == own
            } else {
                Fence { last_deletion_ms: own.last_deletion_ms, ..fence } == own
            }
        };

        let now_ms = self.node.clock.now_ms();
        let is_deleting = if state.is_primary() {
            state.order.running_deletions.iter().any(|deadline_ms| now_ms < *deadline_ms)
        } else {
            !state.shares_all_deletions()
        };

        if fence.is_some_and(is_current) && !is_deleting {
            return Ok(());
        }
        Err(ReplicationError::Conflict(format!(
            "the regions are still exchanging a promotion or deletion of tenant {tenant}"
        )))
    }

    /// Stores history as a bulk import does. Returns the number of samples.
    pub(crate) async fn receive_history(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        batch: History,
    ) -> Result<usize> {
        let History { fence, day_ms, raw, downsampled } = batch;
        self.check_fence(serving, tenant, fence)?;
        let prepared =
            self.ingest.prepare_history(tenant, CopiedHistory { day_ms, raw, downsampled }).await?;
        let samples = prepared.samples;

        let _receiving = self.receiving.read().await;
        self.check_fence(serving, tenant, fence)?;
        prepared.store().await?;
        self.metrics.received_samples.inc_by(samples as u64);
        Ok(samples)
    }

    /// Stores exemplars and metadata, within this region's limits. Returns their number.
    pub(crate) async fn receive_auxiliary(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        batch: Auxiliary,
    ) -> Result<usize> {
        let mut series = Vec::new();
        for text in &batch.labels {
            series.push(SeriesExemplars { labels: convert::labels_from_text(text)?, exemplars: Vec::new() });
        }
        for message in &batch.exemplars {
            let own = series.get_mut(message.series as usize);
            let own = own.ok_or_else(|| WireError::Invalid("an exemplar has no series".into()))?;
            own.exemplars.push(convert::exemplar_from_message(message)?);
        }
        let metadata = batch.metadata.iter().map(convert::metadata_from_message).collect();

        let _receiving = self.receiving.read().await;
        self.check_fence(serving, tenant, batch.fence)?;
        match self.ingest.appender().append_replicated_auxiliary(tenant, &series, metadata).await {
            Ok(()) | Err(AppendError::Rejected(_)) => Ok(batch.exemplars.len() + batch.metadata.len()),
            Err(error) => Err(ReplicationError::Unavailable(error.to_string())),
        }
    }

    /// Stores a batch. A session has only one node, which is the leader of a shard.
    pub(crate) async fn receive(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        batch: Samples,
    ) -> Result<SamplesResponse> {
        let _receiving = self.receiving.read().await;
        self.check_fence(serving, tenant, batch.fence)?;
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
        let rejection = match self.ingest.appender().append_replicated(tenant, &series).await {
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
