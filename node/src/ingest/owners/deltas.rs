//! Converts deltas to cumulative totals, counting each exactly once (ADR 35).
//!
//! The series of one target have one leader, which adds their deltas and writes the totals like any other
//! samples. These samples are the only state: a leader reads an unknown total from a quorum. It responds only
//! if it led its group both before and after the write, so the next leader finds everything that was
//! acknowledged. A repeated delta is recognized by its timestamp.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _};
use saturn_cluster::Lead;
use saturn_model::{
    Exemplar, Fingerprint, Histogram, Labels, Limits, MatchOp, Matcher, Selection, TimestampMs,
    append_label_pair, decode_label_pairs,
};
use saturn_proto::senders::{Kind, Point, Value};
use saturn_replication::{Completeness, Freshness};
use serde::{Deserialize, Serialize};

use super::known::{Target, Totals};
pub(crate) use super::total::Sender;
use super::total::{self, Fate, Total};
use super::{Question, ask};
use crate::ingest::intake::{Written, allowed_times};
use crate::ingest::store::{Refused, Store};

/// Series with the same values of these labels have the same leader, so most requests need only one.
const TARGET_LABELS: [&str; 3] = ["host", "instance", "job"];
/// A total without a sample for this long starts again from zero.
const LOOK_BACK_MS: i64 = 3_600_000;
/// Maximum number of deltas per call, concurrent calls per request, and totals per read.
const DELTAS_TOGETHER: usize = 2000;
const QUESTIONS_AT_ONCE: usize = 32;
const READ_TOGETHER: usize = 250;
/// A read filters by a label only if the pattern of its values is at most this long.
const PATTERN_BYTES_MAX: usize = 32 << 10;
const TRY_AGAIN: Duration = Duration::from_secs(1);

/// A request to add the deltas of one target.
#[derive(Serialize, Deserialize)]
pub(super) struct Addition {
    target: String,
    sender: Sender,
    deltas: Vec<Delta>,
}

/// The wire form of a delta.
#[derive(Serialize, Deserialize)]
struct Delta {
    labels: String,
    times_ms: (i64, i64),
    layout: u32,
    float: f64,
    /// Empty for a float.
    histogram: Vec<u8>,
    exemplars: Vec<(i64, f64, String)>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Added {
    written: Written,
    /// The indexes of the deltas that are [`DeltaOutcome::Late`], each with the timestamp of its total.
    late: Vec<(usize, i64)>,
}

impl Delta {
    fn of((labels, point): &(&str, Point)) -> Self {
        let mut histogram = Vec::new();
        if let Some(Value::Histogram(value)) = &point.value {
            value.append_bytes(&mut histogram);
        }
        let exemplar = |exemplar: &Exemplar| {
            (exemplar.timestamp.0, exemplar.value, exemplar.labels.as_encoded().to_owned())
        };
        Self {
            labels: (*labels).to_owned(),
            times_ms: (point.start_ms, point.time_ms),
            layout: if let Kind::Delta(layout) = point.kind { layout } else { 0 },
            float: point.value.as_ref().map_or(0.0, Value::sum),
            histogram,
            exemplars: point.exemplars.iter().map(exemplar).collect(),
        }
    }

    fn point(&self) -> Option<(Labels, Point)> {
        let value = match &self.histogram[..] {
            [] => Value::Float(self.float),
            mut bytes => Value::Histogram(Arc::new(Histogram::take_bytes(&mut bytes)?)),
        };
        let exemplars = self.exemplars.iter().filter_map(|(time_ms, value, labels)| {
            Some(Exemplar {
                timestamp: TimestampMs(*time_ms),
                value: *value,
                labels: Labels::from_encoded(labels).ok()?,
            })
        });
        let ((start_ms, time_ms), kind) = (self.times_ms, Kind::Delta(self.layout));
        Some((
            Labels::from_encoded(&self.labels).ok()?,
            Point { time_ms, start_ms, value: Some(value), kind, exemplars: exemplars.collect() },
        ))
    }
}

/// Sends deltas to their leaders. For a socket listener it retries instead of failing, because only this
/// function knows the timestamps that late deltas were given.
pub(in crate::ingest) async fn add(
    store: &Store,
    deltas: Vec<(&str, &Point)>,
    sender: Sender,
) -> Result<Written, Refused> {
    let mut by_target: HashMap<String, Vec<(&str, Point)>> = HashMap::new();
    for (labels, point) in deltas {
        let mut target = String::new();
        let pairs = decode_label_pairs(labels).filter(|(name, _)| TARGET_LABELS.contains(name));
        pairs.for_each(|(name, value)| append_label_pair(&mut target, name, value));
        by_target.entry(target).or_default().push((labels, point.clone()));
    }
    let adding: Vec<_> =
        by_target.into_iter().map(|(target, deltas)| add_of_target(store, target, deltas, sender)).collect();
    let (mut adding, mut written) =
        (futures::stream::iter(adding).buffer_unordered(QUESTIONS_AT_ONCE), Written::default());
    while let Some(more) = adding.try_next().await? {
        written.join(more);
    }
    Ok(written)
}

async fn add_of_target(
    store: &Store,
    target: String,
    mut deltas: Vec<(&str, Point)>,
    sender: Sender,
) -> Result<Written, Refused> {
    deltas.sort_by_key(|(labels, point)| (*labels, point.time_ms));
    if sender != Sender::Only {
        // Relabel rules may have merged several series into one.
        deltas.dedup_by(|next, kept| {
            let both = kept.1.value.as_ref().zip(next.1.value.as_ref()).filter(|_| next.0 == kept.0);
            both.and_then(|(a, b)| total::sum(a, b)).map(|sum| kept.1.value = Some(sum)).is_some()
        });
    }
    let (key, mut written, mut done) = (Fingerprint::of(&store.tenant.id, &target), Written::default(), 0);
    while done < deltas.len() {
        let end = deltas.len().min(done + DELTAS_TOGETHER);
        let addition = Addition {
            target: target.clone(),
            sender,
            deltas: deltas[done..end].iter().map(Delta::of).collect(),
        };
        match ask::<Added>(store, key, &Question::Add(addition)).await {
            Ok(added) => {
                written.join(added.written);
                for (at, last_ms) in added.late {
                    let (labels, point) = deltas[done + at].clone();
                    deltas.push((
                        labels,
                        Point { time_ms: store.ingest.clock.now_ms().max(last_ms + 1), ..point },
                    ));
                }
                done = end;
            }
            Err(refused) if sender == Sender::Only => return Err(refused),
            Err(_) => tokio::time::sleep(TRY_AGAIN).await,
        }
    }
    Ok(written)
}

impl Totals {
    pub(super) async fn add(&self, store: &Store, lead: Lead, addition: Addition) -> Result<Added, Refused> {
        let deltas: Option<Vec<_>> = addition.deltas.iter().map(Delta::point).collect();
        let deltas = deltas.ok_or_else(|| Refused::unavailable("another node sent damaged deltas"))?;
        let target =
            Arc::clone(self.0.lock().entry(Fingerprint::of(&store.tenant.id, &addition.target)).or_default());
        let (mut target, cluster) = (target.lock().await, &store.serving.cluster);
        cluster.confirm(lead).await.map_err(Refused::unavailable)?;
        if target.lead != Some(lead) {
            *target = Target { lead: Some(lead), ..Target::default() };
        }
        target.write(store).await?;
        let unknown: Vec<_> =
            deltas.iter().filter(|(labels, _)| !target.totals.contains_key(labels)).cloned().collect();
        for some in unknown.chunks(READ_TOGETHER) {
            target.read(store, some).await?;
        }
        let mut added = target.add(store, deltas, addition.sender).inspect_err(|_| target.totals.clear())?;
        let written = target.write(store).await?;
        if written.rejects.series > 0 {
            // Series that a limit rejects must not accumulate here. The others are read again.
            unknown.iter().for_each(|(labels, _)| _ = target.totals.remove(labels));
        }
        added.written.join(written);
        cluster.confirm(lead).await.map_err(Refused::unavailable)?;
        Ok(added)
    }
}

impl Target {
    fn add(&mut self, store: &Store, deltas: Vec<(Labels, Point)>, sender: Sender) -> Result<Added, Refused> {
        let (mut added, mut points, now) = (Added::default(), store.room(usize::MAX), Instant::now());
        for (at, (labels, delta)) in deltas.into_iter().enumerate() {
            let (total, used) = self.totals.entry(labels.clone()).or_insert_with(|| (Total::default(), now));
            *used = now;
            match total.add(&delta, sender) {
                // A total that was read back may be on only one replica, so it is written again.
                Fate::Added | Fate::Repeated => points.push_encoded(
                    labels.as_encoded(),
                    Point { exemplars: delta.exemplars, ..total.last.clone() },
                )?,
                Fate::Late => added.late.push((at, total.last.time_ms)),
                Fate::Refused(reason) => {
                    added.written.rejects.add(1, || format!("{:.500}: {reason}", labels.to_string()))
                }
            }
        }
        self.unwritten = Some(Arc::new(points));
        Ok(added)
    }

    async fn write(&mut self, store: &Store) -> Result<Written, Refused> {
        let Some(points) = &self.unwritten else { return Ok(Written::default()) };
        let written = store.write_points(points, |_| true).await?;
        self.unwritten = None;
        Ok(written)
    }

    /// Reads the totals of these deltas from a quorum.
    async fn read(&mut self, store: &Store, deltas: &[(Labels, Point)]) -> Result<(), Refused> {
        let wanted: BTreeSet<&Labels> = deltas.iter().map(|(labels, _)| labels).collect();
        let first_ms = deltas.iter().map(|(_, delta)| delta.time_ms).min().unwrap_or_default();
        let (start, end) = (
            TimestampMs(first_ms - LOOK_BACK_MS),
            TimestampMs(*allowed_times(&store.tenant.limits, store.ingest.clock.latest_ms()).end()),
        );
        let selection = Selection {
            tenant: store.tenant.id.clone(),
            matchers: matchers(&wanted),
            start,
            end,
            windows: None,
        };
        // The tenant's limits apply only to its queries.
        let limits = Limits::default();
        let budget = store.serving.frontend.budget(&limits);
        let found = store
            .serving
            .coordinator
            .select(&selection, limits.query_series_max, &budget, Freshness::default())
            .await;
        let found = found
            .map_err(|error| Refused::unavailable(format!("cannot read the totals of deltas: {error}")))?;
        if matches!(found.completeness, Completeness::Partial { .. }) {
            return Err(Refused::unavailable("cannot read the totals of deltas: some shards have no quorum"));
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
