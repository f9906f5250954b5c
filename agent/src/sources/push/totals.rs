//! The current values of StatsD series and OTLP delta series. Deltas are accumulated into totals here, where
//! one process sees the whole series.
//!
//! Each collection is saved before it is sent, so that a restart continues from values that are at least as
//! high as any that the cluster has stored.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use saturn_formats::collection::{self, Collection, DictionaryEntry};
use saturn_formats::decoders::{Point, PointValue, Points, SkippedItems, Temporality};
use saturn_formats::deltas::{DeltaId, RecentDeltas, TOO_OLD};
use saturn_model::{Buckets, CountKind, Histogram, Labels, MemoryPool};

use crate::clock::{hash, now_ms};
use crate::fs_util;
use crate::output::{Output, QueueKind};

const SERIES_MAX: usize = 20_000;
/// The time after which an idle series ends.
const IDLE_MS_MAX: i64 = 5 * 60_000;

struct Total {
    series: DictionaryEntry,
    /// The current value, with the timestamp of the newest delta.
    point: Point,
    recent: RecentDeltas,
    /// The timestamp of the zero sample, or 0.
    started_ms: i64,
    until_ms: i64,
}

pub(super) struct Totals {
    path: PathBuf,
    totals: BTreeMap<Labels, Total>,
    /// The time of the last collection.
    collected_ms: i64,
    /// The first samples of new totals, until they are submitted. Without them, `rate` and `increase` would
    /// miss the first delta.
    zeros: Vec<(DictionaryEntry, Point)>,
    /// Whether the saved totals lack deltas of the gateway.
    has_unsaved: bool,
}

/// Creates an unlimited point buffer, for data that the agent has produced or limited itself.
pub(super) fn unlimited_points() -> Points {
    Points::new(Arc::default(), now_ms(), (usize::MAX, MemoryPool::unlimited().empty_reservation()))
}

fn source_id() -> u64 {
    hash(&["totals"])
}

/// Adds two values. Returns `None` if their types or bucket layouts are incompatible.
fn sum(a: &PointValue, b: &PointValue) -> Option<PointValue> {
    let (mut a, mut b) = match (a, b) {
        (PointValue::Float(a), PointValue::Float(b)) => return Some(PointValue::Float(a + b)),
        (PointValue::Histogram(a), PointValue::Histogram(b)) => (Histogram::clone(a), Histogram::clone(b)),
        _ => return None,
    };
    a.lower_schema_to(b.schema);
    b.lower_schema_to(a.schema);
    if (a.schema, a.zero_threshold, &a.custom_values) != (b.schema, b.zero_threshold, &b.custom_values) {
        return None;
    }
    for (ours, theirs) in [(&mut a.positive, &b.positive), (&mut a.negative, &b.negative)] {
        let mut counts: BTreeMap<_, _> = ours.iter().collect();
        theirs.iter().for_each(|(index, count)| *counts.entry(index).or_default() += count);
        *ours = Buckets::from_indexed(counts);
    }
    let all = Histogram {
        count: a.count + b.count,
        sum: a.sum + b.sum,
        zero_count: a.zero_count + b.zero_count,
        ..a
    };
    Some(PointValue::Histogram(Arc::new(all.validate(CountKind::Float).ok()?)))
}

fn reject(rejected: &mut SkippedItems, series: &Labels, reason: &str) {
    rejected.count += 1;
    if rejected.messages.is_empty() {
        rejected.messages.push(format!("{}: {reason}", series.metric_name()));
    }
}

impl Totals {
    pub(super) fn open(output: &Output) -> Self {
        let path = output.config.agent.spool.path.join("totals");
        let mut this = Self {
            path,
            totals: BTreeMap::new(),
            collected_ms: now_ms() - 2,
            zeros: Vec::new(),
            has_unsaved: false,
        };
        let mut points = unlimited_points();
        // If the saved totals cannot be read, counters restart, and their start timestamps show that.
        let _ = collection::decode_compact(
            &fs_util::read_state(&this.path, &output.cipher).unwrap_or_default(),
            &(),
            &mut points,
        );
        collection::series_of(&points)
            .for_each(|(series, point)| this.add(series, point, IDLE_MS_MAX, output));
        this.totals.values_mut().for_each(|total| total.recent.forget_until(total.point.time_ms));
        this
    }

    /// Adds the deltas of a request that the client may have repeated. As on a node, each delta counts once.
    pub(super) fn add_once(
        &mut self,
        mut deltas: Vec<(DictionaryEntry, Point)>,
        rejected: &mut SkippedItems,
        output: &Output,
    ) {
        deltas.sort_by_key(|(_, point)| point.time_ms);
        for (series, point) in deltas {
            let (id, labels) = (DeltaId::of(&point), series.labels.clone());
            let recent = self.totals.get(&labels).map(|total| &total.recent);
            let is_too_old = recent.is_some_and(|recent| recent.is_too_old(id.time_ms));
            if is_too_old {
                reject(rejected, &labels, TOO_OLD);
            }
            if is_too_old || recent.is_some_and(|recent| recent.contains(id)) {
                output.health.count("deltas_ignored_total", 1);
                continue;
            }
            let is_finite = point.value.as_ref().is_none_or(|value| value.sum().is_finite());
            let has_room = self.totals.len() < SERIES_MAX || self.totals.contains_key(&labels);
            self.add(series, point, IDLE_MS_MAX, output);
            if !is_finite {
                reject(rejected, &labels, "a delta must be finite");
            } else if !has_room {
                reject(rejected, &labels, "too many delta series (err-saturn-agent-pushed-series-limit)");
            } else if let Some(total) = self.totals.get_mut(&labels) {
                total.recent.insert(id);
                self.has_unsaved = true;
            }
        }
        self.submit_zeros(output);
    }

    /// Adds a delta, or sets any other value. The series is then kept for `ttl_ms`.
    pub(super) fn add(&mut self, series: DictionaryEntry, mut point: Point, ttl_ms: i64, output: &Output) {
        let Some(value) = point.value.as_ref().filter(|value| value.sum().is_finite()) else { return };
        let before = self.totals.remove(&series.labels);
        if before.is_none() && self.totals.len() >= SERIES_MAX {
            output.health.count("statsd_overflow_total", 1);
            let name = series.labels.metric_name();
            return output.health.report_problem(
                "pushed series",
                format!(
                    "limit of {SERIES_MAX} series reached, rejecting new series such as {name}: reduce \
                     label cardinality (err-saturn-agent-pushed-series-limit)"
                ),
            );
        }
        let mut started_ms = before.as_ref().map_or(0, |total| total.started_ms);
        if matches!(point.temporality, Temporality::Delta(_)) {
            let total = before.as_ref().map(|total| &total.point);
            if let Some((sum, total)) =
                total.and_then(|total| Some((sum(total.value.as_ref()?, value)?, total)))
            {
                (point.value, point.start_ms) = (Some(sum), total.start_ms);
                point.time_ms = point.time_ms.max(total.time_ms);
            } else {
                let zero = Point { value: Some(value.zero()), ..Point::float(self.collected_ms + 1, 0.0) };
                // Of two starts within one interval, only the first can have a sample.
                if before.as_ref().is_none_or(|total| total.started_ms < zero.time_ms) {
                    self.zeros.push((series.clone(), zero));
                }
                started_ms = self.collected_ms + 1;
            }
        }
        let recent = before.map(|total| total.recent).unwrap_or_default();
        self.totals.insert(
            series.labels.clone(),
            Total { series, point, recent, started_ms, until_ms: now_ms() + ttl_ms },
        );
    }

    /// Submits the first samples of the totals that have started since the last call.
    pub(super) fn submit_zeros(&mut self, output: &Output) {
        if !self.zeros.is_empty() {
            let zeros = Collection::from_points(source_id(), self.collected_ms + 1, self.zeros.drain(..));
            output.submit_to(Collection { is_regular: false, ..zeros }, QueueKind::Live);
        }
    }

    /// Saves the deltas that the gateway is about to acknowledge. Returns the file to sync, or `None` on failure.
    pub(super) fn save_deltas(&mut self, output: &Output) -> Option<PathBuf> {
        if self.has_unsaved {
            self.save(output);
        }
        (!self.has_unsaved).then(|| self.path.clone())
    }

    pub(super) fn save(&mut self, output: &Output) {
        let collection = Collection::from_points(
            0,
            now_ms(),
            self.totals.values().map(|total| (total.series.clone(), total.point.clone())),
        );
        let content =
            collection::encode_compact(&[Collection { includes_metadata: true, ..collection }], |_| true);
        let written = fs_util::write_state(&self.path, &content, &output.cipher);
        if output.health.record("pushed series state file", written).is_some() {
            self.has_unsaved = false;
        }
    }

    pub(super) fn collection(&mut self, time_ms: i64, output: &Output) -> Collection {
        self.collected_ms = time_ms;
        self.totals.retain(|_, total| total.until_ms > time_ms);
        if self.totals.len() < SERIES_MAX {
            output.health.clear_problem("pushed series");
        }
        self.save(output);
        let points = self.totals.values_mut().map(|Total { series, point, .. }| {
            (
                series.clone(),
                Point { time_ms, exemplars: std::mem::take(&mut point.exemplars), ..point.clone() },
            )
        });
        Collection::from_points(source_id(), time_ms, points)
    }
}
