//! Converts deltas to cumulative totals, counting each exactly once.
//!
//! The series of one target have one leader, which adds their deltas and writes the totals like any other
//! samples (`deltas/leader.rs`). This file sends the deltas of a request to their leaders.

pub(crate) mod journal;
mod leader;

use std::time::Duration;

use foldhash::HashMap;
use futures::{StreamExt as _, TryStreamExt as _};
use saturn_formats::decoders::Point;
use saturn_model::{Fingerprint, append_label_pair, decode_label_pairs};

use crate::batch_builder::WriteSummary;
use crate::error::IngestError;
use crate::leader_state::total::{self, DeltaSource};
use crate::rpc::{AddDeltas, AddDeltasResponse, Delta, DeltaOrigins, LeaderRequest, call_leader};
use crate::writer::TenantWriter;

/// Series with the same values of these labels have the same leader, so most requests need only one.
const TARGET_LABELS: [&str; 3] = ["host", "instance", "job"];
/// Maximum number of deltas per call, and of concurrent calls per request.
const DELTAS_PER_CALL: usize = 2000;
const CALL_CONCURRENCY: usize = 32;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Sends deltas to their leaders. For a socket listener it retries instead of failing, because only this
/// function knows the timestamps that late deltas were given.
pub(crate) async fn add(
    writer: &TenantWriter,
    deltas: Vec<(&str, &Point)>,
    source: DeltaSource,
) -> Result<WriteSummary, IngestError> {
    let (mut by_target, mut target) = (HashMap::<String, Vec<(&str, Point)>>::default(), String::new());
    for (labels, point) in deltas {
        target.clear();
        let pairs = decode_label_pairs(labels).filter(|(name, _)| TARGET_LABELS.contains(name));
        pairs.for_each(|(name, value)| append_label_pair(&mut target, name, value));
        match by_target.get_mut(&target) {
            Some(deltas) => deltas.push((labels, point.clone())),
            None => _ = by_target.insert(target.clone(), vec![(labels, point.clone())]),
        }
    }
    let adding: Vec<_> =
        by_target.into_iter().map(|(target, deltas)| add_of_target(writer, target, deltas, source)).collect();
    let (mut adding, mut written) =
        (futures::stream::iter(adding).buffer_unordered(CALL_CONCURRENCY), WriteSummary::default());
    while let Some(more) = adding.try_next().await? {
        written.join(more);
    }
    Ok(written)
}

async fn add_of_target(
    writer: &TenantWriter,
    target: String,
    mut deltas: Vec<(&str, Point)>,
    source: DeltaSource,
) -> Result<WriteSummary, IngestError> {
    deltas.sort_by_key(|(labels, point)| (*labels, point.time_ms));
    if source != DeltaSource::Client {
        // Relabel rules may have merged several series into one.
        deltas.dedup_by(|next, kept| {
            let both = kept.1.value.as_ref().zip(next.1.value.as_ref()).filter(|_| next.0 == kept.0);
            both.and_then(|(a, b)| total::sum(a, b)).map(|sum| kept.1.value = Some(sum)).is_some()
        });
    }
    let (key, mut written, mut done) =
        (Fingerprint::of(&writer.tenant.id, &target), WriteSummary::default(), 0);
    while done < deltas.len() {
        let some = &deltas[done..deltas.len().min(done + DELTAS_PER_CALL)];
        let request = LeaderRequest::Add(AddDeltas {
            target: &target,
            source,
            deltas: some.iter().map(|(labels, point)| Delta::of(labels, point)).collect(),
        });
        let origins = DeltaOrigins { origins: some.iter().map(|(_, point)| point.origin).collect() };
        let end = done + some.len();
        match call_leader::<AddDeltasResponse, ()>(writer, key, (request, &origins)).await {
            Ok((added, ())) => {
                written.join(added.written);
                for (at, last_ms) in added.late {
                    let (labels, point) = deltas[done + at].clone();
                    deltas.push((
                        labels,
                        Point { time_ms: writer.ingest.clock.now_ms().max(last_ms + 1), ..point },
                    ));
                }
                done = end;
            }
            Err(error) if source == DeltaSource::Client || error.wait_seconds.is_none() => return Err(error),
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
    Ok(written)
}
