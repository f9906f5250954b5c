//! The running total of one series' deltas. This module does no I/O.
//!
//! A new leader must recognize the deltas that a total includes. Usually the stored samples show them: a
//! delta ends at a sample, starts at the previous one, and equals their difference. Any other delta, such as
//! one that was overtaken, needs a [`JournalRecord`], which is committed before its sample is written. A
//! record without a sample is void.

use std::sync::Arc;

use saturn_formats::decoders::{Point, PointValue, Temporality};
use saturn_formats::deltas::{DeltaId, RecentDeltas, TOO_OLD, WINDOW_MS};
use saturn_model::{CountKind, Exemplar};
use serde::{Deserialize, Serialize};

/// Journal records are kept for this long.
pub(crate) const JOURNAL_RETENTION_MS: i64 = 3_600_000;
/// An earlier start timestamp counts as unknown: a sample at that time would be outside most rate windows.
const INTERVAL_MAX_MS: i64 = 5 * 60_000;
/// A delta adjoins a sample if it starts within this time of it.
const START_TOLERANCE_MS: i64 = 100;
/// Without a start timestamp, a pause of this length is a gap, and the delta is assumed to take a second.
const GAP_MS: i64 = 90_000;
const ASSUMED_INTERVAL_MS: i64 = 1000;

/// The sender of a series' deltas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DeltaSource {
    /// A client, whose timestamps are authoritative.
    #[serde(rename = "Only")]
    Client,
    /// One of several StatsD listeners, identified by a random number. It may give a delta a later timestamp.
    Listener(u32),
}

/// The outcome of adding a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeltaOutcome {
    Added,
    /// The total already includes it.
    Repeated,
    /// Another listener was first. The delta must be sent again with a later timestamp.
    Late,
    Rejected(&'static str),
}

/// The properties of a request that affect how its deltas are added.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeltaContext {
    pub(crate) source: DeltaSource,
    /// The earliest timestamp that the tenant may write.
    pub(crate) earliest_ms: i64,
}

/// The deltas that one sample of a total added.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct JournalRecord {
    /// The timestamp of the sample.
    pub(crate) time_ms: i64,
    /// The origin of the deltas of later samples that have no record.
    origin: Option<u64>,
    deltas: Vec<DeltaId>,
}

/// A sample to write.
#[derive(Debug)]
pub(crate) struct TotalSample {
    pub(crate) value: PointValue,
    pub(crate) exemplars: Vec<Exemplar>,
    pub(crate) record: JournalRecord,
    /// Whether the record must be committed first.
    pub(crate) needs_record: bool,
}

/// The sum and the count of a value.
type Amount = [f64; 2];

fn amount(value: &PointValue) -> Amount {
    [value.sum(), value.count()]
}

/// Two consecutive samples, which stand for the delta between them.
#[derive(Clone, Copy, Debug)]
struct Step {
    times_ms: [i64; 2],
    amounts: [Amount; 2],
    /// `None` matches any origin.
    origin: Option<u64>,
}

impl Step {
    fn matches(&self, delta: &Point, added: Amount) -> bool {
        let ([from_ms, to_ms], [before, after]) = (self.times_ms, self.amounts);
        to_ms == delta.time_ms
            && [before[0] + added[0], before[1] + added[1]] == after
            && (delta.start_ms == 0 || (delta.start_ms - from_ms).abs() <= START_TOLERANCE_MS)
    }
}

/// What a total that was read back knows besides its journal records.
#[derive(Debug, Default)]
struct Recovered {
    steps: Vec<Step>,
    /// The timestamps of void records. A sample at one of them needs a record that replaces the void one.
    void_ms: Vec<i64>,
}

/// The cumulative value of a series, and its recent deltas.
#[derive(Debug)]
pub(crate) struct Total {
    /// The timestamp of the last sample.
    pub(crate) time_ms: i64,
    /// `None` before the first delta.
    pub(crate) value: Option<PointValue>,
    /// Unknown for a total that was read back.
    layout: Option<u32>,
    /// The origin of the last delta, if it is known.
    origin: Option<u64>,
    /// The timestamp of the last sample that has a record.
    recorded_ms: i64,
    recent: RecentDeltas,
    recovered: Option<Box<Recovered>>,
}

impl Default for Total {
    fn default() -> Self {
        let (value, layout, origin, recent, recovered) = Default::default();
        Self { time_ms: -1, value, layout, origin, recorded_ms: i64::MIN, recent, recovered }
    }
}

impl Total {
    /// Continues from the stored samples and the journal records of a series, each in the order of writing.
    pub(crate) fn recover(samples: &[(i64, PointValue)], journal: &[JournalRecord], now_ms: i64) -> Self {
        let (mut total, mut recovered) = (Self::default(), Recovered::default());
        let records: foldhash::HashMap<i64, &JournalRecord> =
            journal.iter().map(|record| (record.time_ms, record)).collect();
        for (time_ms, value) in samples.iter().filter(|(_, value)| value.sum().is_finite()) {
            if let Some(record) = records.get(time_ms) {
                record.deltas.iter().for_each(|id| total.recent.insert(*id));
                (total.origin, total.recorded_ms) = (record.origin, *time_ms);
            } else {
                recovered.steps.push(total.step_to(*time_ms, value));
            }
            (total.time_ms, total.value) = (*time_ms, Some(value.clone()));
        }
        if total.value.is_some() {
            // The records of older deltas may have expired.
            let expired_ms = total.time_ms.min(now_ms - JOURNAL_RETENTION_MS);
            total.recent.forget_until(expired_ms.max(total.time_ms - WINDOW_MS - 1));
        }
        recovered.steps.retain(|step| step.times_ms[1] >= total.time_ms - WINDOW_MS);
        recovered.void_ms = records.into_keys().filter(|time_ms| *time_ms > total.time_ms).collect();
        total.recovered = (recovered.steps.len() + recovered.void_ms.len() > 0).then(|| Box::new(recovered));
        total
    }

    /// Adds a delta, and appends the resulting samples to `unwritten`, which has only samples of this total.
    pub(crate) fn add(
        &mut self,
        mut delta: Point,
        context: DeltaContext,
        unwritten: &mut Vec<TotalSample>,
    ) -> DeltaOutcome {
        let (Some(value), Temporality::Delta(layout)) = (delta.value.clone(), delta.temporality) else {
            return DeltaOutcome::Rejected("sample is not a delta");
        };
        if !value.sum().is_finite() {
            return DeltaOutcome::Rejected("delta must be a finite number");
        }
        let start_ms = normalize(&mut delta, context);
        let (id, is_client) = (DeltaId::of(&delta), context.source == DeltaSource::Client);
        let is_late = delta.time_ms <= self.time_ms;
        if is_late && self.includes(&delta, id, is_client) {
            return DeltaOutcome::Repeated;
        } else if is_late && self.recent.is_too_old(delta.time_ms) {
            return DeltaOutcome::Rejected(TOO_OLD);
        } else if is_late && !is_client {
            return DeltaOutcome::Late;
        }
        let continued = self.value.as_ref().filter(|_| self.layout.is_none_or(|known| known == layout));
        let continued = continued.and_then(|total| sum(total, &value));
        if is_late && continued.is_none() && self.value.is_some() {
            return DeltaOutcome::Rejected(
                "delta has other buckets than a newer delta of the series: check whether two clients send \
                 the same labels",
            );
        }
        self.layout = Some(layout);
        self.add_baseline(&delta, start_ms, (continued.is_none().then(|| value.zero()), context), unwritten);
        let (added, total) = (amount(&value), continued.unwrap_or(value));
        let is_evident = self.step_to(delta.time_ms, &total).matches(&delta, added)
            && delta.time_ms > self.time_ms
            && self.origin.is_none_or(|origin| origin == delta.origin)
            && (delta.origin & Point::RELABELED == 0
                || self.recorded_ms > delta.time_ms - JOURNAL_RETENTION_MS / 2);
        if delta.time_ms > self.time_ms || unwritten.last().is_none_or(|last| last.record.deltas.is_empty()) {
            self.push(delta.time_ms.max(self.time_ms + 1), total.clone(), unwritten);
        }
        let sample = unwritten.last_mut().expect("it has the last sample");
        if is_client {
            (self.origin, sample.needs_record) = (Some(delta.origin), sample.needs_record || !is_evident);
        }
        if sample.needs_record {
            (sample.record.origin, self.recorded_ms) = (self.origin, self.time_ms);
        }
        sample.record.deltas.push(id);
        sample.exemplars.append(&mut delta.exemplars);
        (sample.value, self.value) = (total.clone(), Some(total));
        self.recent.insert(id);
        DeltaOutcome::Added
    }

    /// Adds a sample at the start of a delta's interval, unless there is one: `rate` and `increase` see a
    /// delta only as the difference of two samples. If the total starts with the delta, `zero` is set.
    fn add_baseline(
        &mut self,
        delta: &Point,
        start_ms: i64,
        (zero, context): (Option<PointValue>, DeltaContext),
        unwritten: &mut Vec<TotalSample>,
    ) {
        let (has_gap, start_ms) = match start_ms {
            0 => (delta.time_ms - self.time_ms > GAP_MS, delta.time_ms - ASSUMED_INTERVAL_MS),
            _ => (start_ms - self.time_ms > START_TOLERANCE_MS, start_ms),
        };
        let time_ms = start_ms.max(self.time_ms + 1).max(context.earliest_ms);
        if let Some(zero) = zero {
            self.push(time_ms, zero, unwritten);
        } else if let Some(total) = self.value.clone().filter(|_| has_gap && time_ms < delta.time_ms) {
            self.push(time_ms, total, unwritten);
        }
    }

    fn push(&mut self, time_ms: i64, value: PointValue, unwritten: &mut Vec<TotalSample>) {
        let needs_record = self.recovered.as_ref().is_some_and(|known| known.void_ms.contains(&time_ms));
        self.recovered.take_if(|known| {
            let steps = known.steps.last().map(|step| step.times_ms[1]);
            known.void_ms.iter().copied().chain(steps).all(|known_ms| known_ms < time_ms - WINDOW_MS)
        });
        (self.time_ms, self.value) = (time_ms, Some(value.clone()));
        let record = JournalRecord { time_ms, origin: self.origin, deltas: Vec::new() };
        unwritten.push(TotalSample { value, exemplars: Vec::new(), record, needs_record });
    }

    fn step_to(&self, time_ms: i64, value: &PointValue) -> Step {
        let amounts = [self.value.as_ref().map_or([0.0; 2], amount), amount(value)];
        Step { times_ms: [self.time_ms, time_ms], amounts, origin: self.origin }
    }

    fn includes(&mut self, delta: &Point, id: DeltaId, has_origin: bool) -> bool {
        if self.recent.contains(id) {
            return true;
        }
        let (Some(Recovered { steps, .. }), Some(value)) = (self.recovered.as_deref_mut(), &delta.value)
        else {
            return false;
        };
        let Ok(at) = steps.binary_search_by_key(&delta.time_ms, |step| step.times_ms[1]) else {
            return false;
        };
        let step = &mut steps[at];
        let is_same = step.matches(delta, amount(value))
            && (!has_origin || step.origin.is_none_or(|origin| origin == delta.origin));
        // A step stands for one delta, so the same value from another origin is a new delta.
        step.origin = if is_same && has_origin { Some(delta.origin) } else { step.origin };
        is_same
    }
}

/// Clears the fields of a delta that must not tell it from others. Returns its usable start timestamp, or 0.
fn normalize(delta: &mut Point, context: DeltaContext) -> i64 {
    if let DeltaSource::Listener(number) = context.source {
        // The intervals of several listeners overlap.
        (delta.start_ms, delta.origin) = (0, u64::from(number) << 1);
    }
    let is_usable = delta.start_ms > 0 && (1..=INTERVAL_MAX_MS).contains(&(delta.time_ms - delta.start_ms));
    let start_ms = if is_usable { delta.start_ms } else { 0 };
    delta.start_ms = start_ms;
    start_ms
}

/// Adds two values. Returns `None` if their types or buckets are incompatible.
pub(crate) fn sum(a: &PointValue, b: &PointValue) -> Option<PointValue> {
    match (a, b) {
        (PointValue::Float(a), PointValue::Float(b)) => Some(PointValue::Float(a + b)),
        (PointValue::Histogram(a), PointValue::Histogram(b)) if a.custom_values == b.custom_values => {
            Some(PointValue::Histogram(Arc::new(
                saturn_promql::histogram_sum(a, b)?.validate(CountKind::Float).ok()?,
            )))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
