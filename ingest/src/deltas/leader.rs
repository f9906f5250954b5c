//! Adds the deltas of a target as its shard leader.
//!
//! The stored samples and the journal are the only durable state, and a leader reads an unknown total from
//! them. It responds only if it led its group both before and after the write, so the next leader finds
//! everything that was acknowledged.

use std::sync::Arc;
use std::time::Instant;

use foldhash::HashMap;
use saturn_cluster::Leadership;
use saturn_formats::decoders::{Point, Points};
use saturn_model::{Fingerprint, Labels};

use super::journal::{Journal, Records};
use crate::batch_builder::{WriteSummary, allowed_times};
use crate::error::IngestError;
use crate::leader_state::total::{DeltaContext, DeltaOutcome, Total};
use crate::leader_state::{LeaderCache, TargetTotals, TotalsVersion};
use crate::rejections::reason_of;
use crate::rpc::{AddDeltas, AddDeltasResponse, DeltaOrigins};
use crate::stored_samples;
use crate::writer::TenantWriter;

/// A total without a sample for this long starts again from zero.
const LOOK_BACK_MS: i64 = 3_600_000;
/// The samples of a former primary region may be this far ahead of the promotion that replaced it.
const CLOCK_SKEW_MS_MAX: i64 = 300_000;

/// A delta with the labels and the fingerprint of its series.
struct SeriesDelta<'a> {
    labels: &'a str,
    series: u128,
    point: Point,
}

/// The result of adding deltas in memory.
struct Added {
    response: AddDeltasResponse,
    samples: Points,
    records: Records,
    /// The changed totals that had a sample before, each with the timestamp of that sample.
    previous: Vec<(u128, i64)>,
}

fn invalid_request() -> IngestError {
    IngestError::unavailable("received invalid delta samples from another node")
}

/// Whether a former primary region may have later samples of a total than the one at this time.
fn may_be_outdated(writer: &TenantWriter, time_ms: i64) -> bool {
    let promotion = writer.tenant.replication.as_ref().and_then(|state| state.promotion);
    promotion
        .is_some_and(|promotion| !promotion.is_complete && time_ms <= promotion.at_ms + CLOCK_SKEW_MS_MAX)
}

impl LeaderCache {
    pub(crate) async fn add_deltas(
        &self,
        writer: &TenantWriter,
        lead: Leadership,
        request: AddDeltas<'_>,
        origins: DeltaOrigins,
    ) -> Result<AddDeltasResponse, IngestError> {
        let key = (writer.tenant.id.clone(), Fingerprint::of(&writer.tenant.id, request.target));
        let mut target = self.totals.lock_or_create(lead, key, TargetTotals::default).await;
        let outcome = target.handle(writer, lead, request, origins).await;
        // After an error, the next request must write the unwritten totals.
        target.keep();
        outcome
    }
}

impl TargetTotals {
    async fn handle(
        &mut self,
        writer: &TenantWriter,
        lead: Leadership,
        request: AddDeltas<'_>,
        origins: DeltaOrigins,
    ) -> Result<AddDeltasResponse, IngestError> {
        let (tenant, cluster, clock) = (&writer.tenant.id, &writer.serving.cluster, &writer.ingest.clock);
        let origins = origins.origins.into_iter().chain(std::iter::repeat(0));
        let deltas = request.deltas.iter().zip(origins).map(|(delta, origin)| {
            let (labels, point) = (delta.labels, Point { origin, ..delta.point()? });
            Some(SeriesDelta { labels, series: Fingerprint::of(tenant, labels).0, point })
        });
        let deltas: Vec<_> = deltas.collect::<Option<_>>().ok_or_else(invalid_request)?;
        let journal = Journal::new(cluster, lead, tenant, Fingerprint::of(tenant, request.target));

        cluster.confirm_leadership(lead).await?;
        let version = TotalsVersion {
            deletions: cluster.deletion_stamp(),
            term: writer.tenant.replication.as_ref().map_or(0, |state| state.term),
        };
        self.require(version);
        self.write(writer).await?;
        let unknown = self.read(writer, &journal, &deltas).await?;
        let earliest_ms = *allowed_times(&writer.tenant.limits, clock.latest_ms()).start();
        // The margin lets a sample that was in range here still be in range when it is written.
        let earliest_ms = if earliest_ms > 0 { earliest_ms + 1000 } else { 0 };
        let context = DeltaContext { source: request.source, earliest_ms };
        // If one of the next two steps fails, memory is ahead of everything that is stored.
        self.version = None;
        let Added { mut response, samples, records, previous } = self.add(writer, deltas, context)?;
        if !records.is_empty() {
            journal.append(self.next_entry, &records, clock.now_ms()).await?;
            self.next_entry += 1;
        }
        (self.version, self.unwritten) = (Some(version), Some(Arc::new(samples)));
        let written = self.write(writer).await;
        if cluster.deletion_stamp() != version.deletions {
            self.raced.extend(previous);
        }
        let written = written?;
        if written.rejects.series > 0 {
            // Series that a limit rejects must not accumulate here. The others are read again.
            unknown.iter().for_each(|series| _ = self.totals.remove(series));
        }
        response.written.join(written);
        cluster.confirm_leadership(lead).await?;
        Ok(response)
    }

    /// Drops the totals unless they are valid in this version.
    fn require(&mut self, version: TotalsVersion) {
        if self.version != Some(version) {
            let raced = std::mem::take(&mut self.raced);
            *self = Self { version: Some(version), raced, ..Self::default() };
        }
    }

    fn add(
        &mut self,
        writer: &TenantWriter,
        deltas: Vec<SeriesDelta<'_>>,
        context: DeltaContext,
    ) -> Result<Added, IngestError> {
        let (response, records, previous) = Default::default();
        let mut added = Added { response, samples: writer.buffer(usize::MAX), records, previous };
        let (mut deltas, mut unwritten, now) =
            (deltas.into_iter().enumerate().peekable(), Vec::new(), Instant::now());
        while let Some(&(_, SeriesDelta { labels, series, .. })) = deltas.peek() {
            let (total, used) = self.totals.entry(series).or_insert_with(|| (Total::default(), now));
            added.previous.extend(total.value.is_some().then_some((series, total.time_ms)));
            let mut is_repeated = false;
            *used = now;
            while let Some((at, delta)) = deltas.next_if(|(_, delta)| delta.series == series) {
                match total.add(delta.point, context, &mut unwritten) {
                    DeltaOutcome::Added => {}
                    DeltaOutcome::Repeated => is_repeated = true,
                    DeltaOutcome::Late => added.response.late.push((at, total.time_ms)),
                    DeltaOutcome::Rejected(reason) => {
                        let error = reason.to_string();
                        let series = || {
                            format!("{:.500}", Labels::from_encoded(labels).unwrap_or_default().to_string())
                        };
                        added.response.written.rejects.add_series(1, reason_of(&error), series, &error);
                    }
                }
            }
            if is_repeated && unwritten.is_empty() {
                // A total that was read back may be on only one replica, so it is written again.
                let last = Point { time_ms: total.time_ms, value: total.value.clone(), ..Point::default() };
                added.samples.push_encoded(labels, last)?;
            }
            for sample in unwritten.drain(..) {
                let (time_ms, value, exemplars) =
                    (sample.record.time_ms, Some(sample.value), sample.exemplars);
                added
                    .samples
                    .push_encoded(labels, Point { time_ms, value, exemplars, ..Point::default() })?;
                added.records.extend(sample.needs_record.then_some((series, sample.record)));
            }
        }
        Ok(added)
    }

    async fn write(&mut self, writer: &TenantWriter) -> Result<WriteSummary, IngestError> {
        let Some(points) = &self.unwritten else { return Ok(WriteSummary::default()) };
        let written = writer.write_totals(points).await?;
        self.unwritten = None;
        Ok(written)
    }

    /// Reads the totals of these deltas that are not in memory, and returns their fingerprints.
    async fn read(
        &mut self,
        writer: &TenantWriter,
        journal: &Journal<'_>,
        deltas: &[SeriesDelta<'_>],
    ) -> Result<Vec<u128>, IngestError> {
        let (mut unknown, mut first_ms) = (HashMap::default(), i64::MAX);
        for delta in deltas.iter().filter(|delta| !self.totals.contains_key(&delta.series)) {
            unknown.insert(delta.series, Labels::from_encoded(delta.labels).map_err(|_| invalid_request())?);
            first_ms = first_ms.min(delta.point.time_ms);
        }
        if unknown.is_empty() {
            return Ok(Vec::new());
        }
        let stored =
            stored_samples::read(writer, unknown.values().collect(), first_ms - LOOK_BACK_MS).await?;
        let stored: HashMap<_, _> = stored.into_iter().collect();
        let (records, next_entry) = journal.read()?;
        self.next_entry = self.next_entry.max(next_entry);
        for (series, labels) in &unknown {
            let mut samples = stored.get(labels).map_or(&[][..], Vec::as_slice);
            let last_ms = samples.last().map(|(time_ms, _)| *time_ms);
            // If the sample before a write that raced with a deletion is gone, the written total includes
            // deleted deltas.
            let raced = self.raced.remove(series);
            if let Some(Err(at)) =
                raced.map(|previous_ms| samples.binary_search_by_key(&previous_ms, |sample| sample.0))
            {
                samples = &samples[..at];
            }
            let records = records.get(series).map_or(&[][..], Vec::as_slice);
            let mut total = Total::recover(samples, records, writer.ingest.clock.now_ms());
            total.time_ms = last_ms.map_or(total.time_ms, |last_ms| last_ms.max(total.time_ms));
            if may_be_outdated(writer, total.time_ms) {
                // Once those samples arrive, a continued total would fall slightly, and count again as a whole.
                total.value = None;
            }
            self.totals.insert(*series, (total, Instant::now()));
        }
        Ok(unknown.into_keys().collect())
    }
}
