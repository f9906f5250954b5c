//! Converts deltas to cumulative totals, counting each exactly once.
//!
//! The series of one target have one leader, which adds their deltas and writes the totals like any other
//! samples. These samples are the only state: a leader reads an unknown total from a quorum. It responds only
//! if it led its group both before and after the write, so the next leader finds everything that was
//! acknowledged. A repeated delta is recognized by its timestamp.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _};
use saturn_cluster::Leadership;
use saturn_formats::decoders::{Point, PointValue, Temporality};
use saturn_model::{
    Exemplar, Fingerprint, Histogram, Labels, Limits, MatchOp, Matcher, SampleBudget, Selection, TimestampMs,
    append_label_pair, decode_label_pairs,
};
use saturn_replication::{Completeness, Freshness};

use crate::batch_builder::{WriteSummary, allowed_times};
use crate::error::IngestError;
use crate::leader_state::total::{self, DeltaOutcome, DeltaSource, Total};
use crate::leader_state::{TargetTotals, Totals};
use crate::rpc::{AddDeltas, AddDeltasResponse, Delta, LeaderRequest, call_leader};
use crate::writer::TenantWriter;

/// Series with the same values of these labels have the same leader, so most requests need only one.
const TARGET_LABELS: [&str; 3] = ["host", "instance", "job"];
/// A total without a sample for this long starts again from zero.
const LOOK_BACK_MS: i64 = 3_600_000;
/// Maximum number of deltas per call, concurrent calls per request, and totals per read.
const DELTAS_PER_CALL: usize = 2000;
const CALL_CONCURRENCY: usize = 32;
const TOTALS_PER_READ: usize = 250;
/// A read filters by a label only if the pattern of its values is at most this long.
const PATTERN_BYTES_MAX: usize = 32 << 10;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Delta {
    fn of((labels, point): &(&str, Point)) -> Self {
        let mut histogram = Vec::new();
        if let Some(PointValue::Histogram(value)) = &point.value {
            value.append_bytes(&mut histogram);
        }
        let exemplar = |exemplar: &Exemplar| {
            (exemplar.timestamp.0, exemplar.value, exemplar.labels.as_encoded().to_owned())
        };
        Self {
            labels: (*labels).to_owned(),
            times_ms: (point.start_ms, point.time_ms),
            layout: if let Temporality::Delta(layout) = point.temporality { layout } else { 0 },
            float: point.value.as_ref().map_or(0.0, PointValue::sum),
            histogram,
            exemplars: point.exemplars.iter().map(exemplar).collect(),
        }
    }

    fn point(&self) -> Option<(Labels, Point)> {
        let value = match &self.histogram[..] {
            [] => PointValue::Float(self.float),
            mut bytes => PointValue::Histogram(Arc::new(Histogram::take_bytes(&mut bytes)?)),
        };
        let exemplars = self.exemplars.iter().filter_map(|(time_ms, value, labels)| {
            Some(Exemplar {
                timestamp: TimestampMs(*time_ms),
                value: *value,
                labels: Labels::from_encoded(labels).ok()?,
            })
        });
        let ((start_ms, time_ms), kind) = (self.times_ms, Temporality::Delta(self.layout));
        Some((
            Labels::from_encoded(&self.labels).ok()?,
            Point {
                time_ms,
                start_ms,
                value: Some(value),
                temporality: kind,
                exemplars: exemplars.collect(),
            },
        ))
    }
}

/// Sends deltas to their leaders. For a socket listener it retries instead of failing, because only this
/// function knows the timestamps that late deltas were given.
pub(crate) async fn add(
    writer: &TenantWriter,
    deltas: Vec<(&str, &Point)>,
    source: DeltaSource,
) -> Result<WriteSummary, IngestError> {
    let mut by_target: HashMap<String, Vec<(&str, Point)>> = HashMap::new();
    for (labels, point) in deltas {
        let mut target = String::new();
        let pairs = decode_label_pairs(labels).filter(|(name, _)| TARGET_LABELS.contains(name));
        pairs.for_each(|(name, value)| append_label_pair(&mut target, name, value));
        by_target.entry(target).or_default().push((labels, point.clone()));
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
        let end = deltas.len().min(done + DELTAS_PER_CALL);
        let request = AddDeltas {
            target: target.clone(),
            source,
            deltas: deltas[done..end].iter().map(Delta::of).collect(),
        };
        match call_leader::<AddDeltasResponse>(writer, key, &LeaderRequest::Add(request)).await {
            Ok(added) => {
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
            Err(error) if source == DeltaSource::Client => return Err(error),
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
    Ok(written)
}

impl Totals {
    pub(crate) async fn add(
        &self,
        writer: &TenantWriter,
        lead: Leadership,
        request: AddDeltas,
    ) -> Result<AddDeltasResponse, IngestError> {
        let deltas: Option<Vec<_>> = request.deltas.iter().map(Delta::point).collect();
        let deltas = deltas
            .ok_or_else(|| IngestError::unavailable("received invalid delta samples from another node"))?;
        let target = Arc::clone(
            self.0
                .lock()
                .entry((writer.tenant.id.clone(), Fingerprint::of(&writer.tenant.id, &request.target)))
                .or_default(),
        );
        let (mut target, cluster) = (target.lock().await, &writer.serving.cluster);
        cluster.confirm_leadership(lead).await.map_err(IngestError::unavailable)?;
        if target.lead != Some(lead) {
            *target = TargetTotals { lead: Some(lead), ..TargetTotals::default() };
        }
        target.write(writer).await?;
        let unknown: Vec<_> =
            deltas.iter().filter(|(labels, _)| !target.totals.contains_key(labels)).cloned().collect();
        for some in unknown.chunks(TOTALS_PER_READ) {
            target.read(writer, some).await?;
        }
        let mut added = target.add(writer, deltas, request.source).inspect_err(|_| target.totals.clear())?;
        let written = target.write(writer).await?;
        if written.rejects.series > 0 {
            // Series that a limit rejects must not accumulate here. The others are read again.
            unknown.iter().for_each(|(labels, _)| _ = target.totals.remove(labels));
        }
        added.written.join(written);
        cluster.confirm_leadership(lead).await.map_err(IngestError::unavailable)?;
        Ok(added)
    }
}

impl TargetTotals {
    fn add(
        &mut self,
        writer: &TenantWriter,
        deltas: Vec<(Labels, Point)>,
        source: DeltaSource,
    ) -> Result<AddDeltasResponse, IngestError> {
        let (mut added, mut points, now) =
            (AddDeltasResponse::default(), writer.buffer(usize::MAX), Instant::now());
        for (at, (labels, delta)) in deltas.into_iter().enumerate() {
            let (total, used) = self.totals.entry(labels.clone()).or_insert_with(|| (Total::default(), now));
            *used = now;
            match total.add(&delta, source) {
                // A total that was read back may be on only one replica, so it is written again.
                DeltaOutcome::Added | DeltaOutcome::Repeated => points.push_encoded(
                    labels.as_encoded(),
                    Point { exemplars: delta.exemplars, ..total.last.clone() },
                )?,
                DeltaOutcome::Late => added.late.push((at, total.last.time_ms)),
                DeltaOutcome::Rejected(reason) => {
                    added.written.rejects.add(1, || format!("{:.500}: {reason}", labels.to_string()))
                }
            }
        }
        self.unwritten = Some(Arc::new(points));
        Ok(added)
    }

    async fn write(&mut self, writer: &TenantWriter) -> Result<WriteSummary, IngestError> {
        let Some(points) = &self.unwritten else { return Ok(WriteSummary::default()) };
        let written = writer.write_points(points, |_| true).await?;
        self.unwritten = None;
        Ok(written)
    }

    /// Reads the totals of these deltas from a quorum.
    async fn read(&mut self, writer: &TenantWriter, deltas: &[(Labels, Point)]) -> Result<(), IngestError> {
        let wanted: BTreeSet<&Labels> = deltas.iter().map(|(labels, _)| labels).collect();
        let first_ms = deltas.iter().map(|(_, delta)| delta.time_ms).min().unwrap_or_default();
        let (start, end) = (
            TimestampMs(first_ms - LOOK_BACK_MS),
            TimestampMs(*allowed_times(&writer.tenant.limits, writer.ingest.clock.latest_ms()).end()),
        );
        let selection = Selection {
            tenant: writer.tenant.id.clone(),
            matchers: matchers(&wanted),
            start,
            end,
            windows: None,
        };
        // The tenant's limits apply only to its queries.
        let limits = Limits::default();
        let budget = Arc::new(SampleBudget::new(
            limits.query_samples_max,
            limits.query_memory_max,
            &writer.ingest.memory.low_priority(),
        ));
        let found = writer
            .serving
            .coordinator
            .select(&selection, limits.query_series_max, &budget, Freshness::default())
            .await;
        let found = found.map_err(|error| {
            IngestError::unavailable(format!("cannot read the running totals of delta series: {error}"))
        })?;
        if matches!(found.completeness, Completeness::Partial { .. }) {
            return Err(IngestError::unavailable(
                "cannot read the running totals of delta series: some shards have no quorum",
            ));
        }
        let own = found.value.iter().filter(|series| wanted.contains(&series.labels));
        self.totals
            .extend(own.map(|series| (series.labels.clone(), (Total::of_samples(series), Instant::now()))));
        Ok(())
    }
}

/// Matchers that select all of these series, and few others.
fn matchers(series: &BTreeSet<&Labels>) -> Vec<Matcher> {
    let of_name = |name: &str| {
        let values: BTreeSet<&str> =
            series.iter().map(|labels| labels.get(name).unwrap_or_default()).collect();
        let pattern = values.into_iter().map(regex_syntax::escape).collect::<Vec<_>>().join("|");
        (pattern.len() <= PATTERN_BYTES_MAX).then(|| Matcher::new(name, MatchOp::Regex, &pattern).ok())?
    };
    series.first().into_iter().flat_map(|first| first.iter()).filter_map(|(name, _)| of_name(name)).collect()
}
