//! HA deduplication: several Prometheus servers scrape the same targets, and each series gets one sample per
//! scrape interval from any of them.
//!
//! The node that receives a request builds its batches without the replica label, and offers their samples to
//! the shard leader of the pair (`ha_tracker/leader.rs`). It writes the accepted ones. A standby's sample that
//! the elected replica may still cover is acknowledged, held in memory, and offered again.

mod leader;
mod offers;
pub(crate) mod replicas;
mod selection;

use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_model::{MemoryReservation, TenantId};
use saturn_replication::{LabelSource, ShardWrite};

pub(crate) use self::offers::elections;
use self::offers::{Decisions, decide};
use self::replicas::Replicas;
use self::selection::{CompressedLabels, remove_tenants, select};
use crate::batch_builder::{Batches, WriteSummary};
use crate::decoded_memory::DecodedMemory;
use crate::error::IngestError;
use crate::leader_state::coverage::Verdict;
use crate::state::Ingest;
use crate::writer::TenantWriter;

/// Deferred samples are given up after this long without a leader or a quorum.
const DEFERRED_MAX: Duration = Duration::from_secs(600);
/// Approximate memory of a deferred sample without its labels.
const SAMPLE_BYTES: usize = 48;

/// Writes the batches of a request without the duplicates. `replicas` has the sender of each series.
pub(crate) async fn write(
    writer: &TenantWriter,
    mut batches: Batches,
    labels: Arc<dyn LabelSource>,
    replicas: Replicas,
) -> Result<WriteSummary, IngestError> {
    if replicas.is_empty() {
        return writer.write(batches, labels).await;
    }
    let decisions = decide(writer, (&batches.shards, &*labels), &replicas, Duration::ZERO).await?;
    if !decisions.keeps_everything() {
        let undecided = select(&batches.shards, &decisions, Verdict::Undecided);
        let stored = select(&batches.shards, &decisions, Verdict::Store);
        let kept = summarize(&stored);
        batches.written = WriteSummary {
            dropped: batches.written.dropped + batches.written.samples - kept.samples,
            dropped_histograms: batches.written.histograms.saturating_sub(kept.histograms),
            dropped_exemplars: batches.written.exemplars.saturating_sub(kept.exemplars),
            samples: kept.samples,
            histograms: kept.histograms,
            exemplars: kept.exemplars,
            ..batches.written
        };
        for (samples, message) in &decisions.rejections {
            batches.written.dropped -= samples;
            batches.written.rejects.add_several(*samples, std::slice::from_ref(message));
        }
        batches.shards = stored;
        if !undecided.is_empty() {
            Deferred::spawn(writer, undecided, &*labels, replicas);
        }
    }
    let written = writer.write(batches, labels).await?;
    writer.ingest.metrics.ha_filled_samples.inc_by(decisions.filled);
    Ok(written)
}

fn summarize(shards: &[ShardWrite]) -> WriteSummary {
    let mut summary = WriteSummary::default();
    for ShardWrite { batch, .. } in shards {
        summary.samples += batch.sample_count();
        summary.histograms += batch.histograms.len();
        summary.exemplars += batch.exemplars.len();
    }
    summary
}

/// The undecided samples of an acknowledged request.
struct Deferred {
    shards: Vec<ShardWrite>,
    labels: Arc<CompressedLabels>,
    replicas: Replicas,
    arrived: Instant,
    _memory: MemoryReservation,
}

impl Deferred {
    fn spawn(writer: &TenantWriter, shards: Vec<ShardWrite>, labels: &dyn LabelSource, replicas: Replicas) {
        let (ingest, samples) = (&writer.ingest, summarize(&shards).samples);
        let labels = Arc::new(CompressedLabels::of(&shards, labels));
        let others =
            shards.iter().map(|write| write.batch.histograms.size_bytes() + write.batch.auxiliary_bytes());
        let bytes = samples * SAMPLE_BYTES + labels.held_bytes() + replicas.bytes() + others.sum::<usize>();
        let Ok(memory) = ingest.deferred_memory.reserve(bytes) else {
            ingest.metrics.ha_unchecked_samples.inc_by(samples as u64);
            return;
        };
        let deferred = Self { shards, labels, replicas, arrived: Instant::now(), _memory: memory };
        let timeout = writer.sender_settings.ha_pairs.failover_timeout;
        let sender = writer.sender.id.clone();
        ingest.workers.spawn(deferred.run(ingest.clone(), sender, writer.tenant.id.clone(), timeout));
    }

    async fn run(mut self, ingest: Ingest, sender: TenantId, tenant: TenantId, timeout: Duration) {
        let mut pause = timeout / 30;
        while !self.shards.is_empty() && self.arrived.elapsed() < DEFERRED_MAX + timeout {
            tokio::time::sleep(pause).await;
            pause = (pause * 3).min(timeout / 4);

            let writer = TenantWriter::new(&ingest, &sender).and_then(|writer| writer.for_tenant(&tenant));
            let Ok(writer) = writer else { continue };
            remove_tenants(&mut self.shards, |tenant| {
                writer.for_tenant(tenant).is_ok_and(|own| own.is_closed())
            });
            if !self.shards.is_empty() {
                // After an error, the same samples are offered again.
                _ = self.offer(&writer).await;
            }
        }
        ingest.metrics.ha_unchecked_samples.inc_by(summarize(&self.shards).samples as u64);
    }

    async fn offer(&mut self, writer: &TenantWriter) -> Result<(), IngestError> {
        let decisions: Decisions =
            decide(writer, (&self.shards, &*self.labels), &self.replicas, self.arrived.elapsed()).await?;
        let shards = select(&self.shards, &decisions, Verdict::Store);
        let batches = Batches { written: summarize(&shards), shards, memory: DecodedMemory::default() };
        let written = writer.write_unobserved(batches, Arc::clone(&self.labels) as _).await?;
        writer.charge_tenant(&written, "HA standby");
        writer.ingest.metrics.ha_filled_samples.inc_by(decisions.filled);
        self.shards = select(&self.shards, &decisions, Verdict::Undecided);
        Ok(())
    }
}
