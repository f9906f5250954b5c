//! Computes the outputs of one rule from a stream of samples, without I/O.
//!
//! An output has a sample at each *step*. The result equals that of the rule's PromQL if each series' samples arrive in
//! order, and before their step is closed. Only the last sample of each input is kept: when a newer one replaces it, it
//! is added to the open steps in between.

pub(super) mod saved;

use std::collections::hash_map::Entry;
use std::sync::Arc;

use foldhash::HashMap;
use saturn_aggregation::{AggregateOutput, AggregationRule, LOOKBACK_MS};
use saturn_model::{
    CountKind, CounterResetHint, ErasedSeries, GAP_MS_MAX, Histogram, Labels, METRIC_NAME, STALE_NAN_BITS,
    SeriesColumns, is_stale_nan,
};
use saturn_promql::{histogram_difference, histogram_sum};

/// The approximate memory of an input series with floats, and of a group without its labels.
pub(super) const INPUT_BYTES: usize = 48;
pub(super) const GROUP_BYTES: usize = 500;
/// A sample that is further in the future counts at its arrival, so that it does not block the following ones.
const AHEAD_MS_MAX: i64 = 60_000;

/// The kinds of values of input series.
pub(super) trait InputValue: Sized {
    fn is_stale(&self) -> bool;
    /// The memory of an input series with this value.
    fn bytes(&self) -> usize;
    fn inputs(group: &mut Inputs) -> &mut HashMap<u64, Input<Self>>;
    /// Adds a value that is the latest of its series at a step.
    fn add_latest(&self, step: &mut Step);
    /// Adds the increase of a counter from `previous` to this value.
    fn add_increase(&self, previous: &Self, step: &mut Step);
}

impl InputValue for f64 {
    fn is_stale(&self) -> bool {
        is_stale_nan(*self)
    }

    fn bytes(&self) -> usize {
        INPUT_BYTES
    }

    fn inputs(group: &mut Inputs) -> &mut HashMap<u64, Input<Self>> {
        &mut group.floats
    }

    fn add_latest(&self, step: &mut Step) {
        step.count += 1;
        let first = [*self; 3];
        step.latest =
            Some(step.latest.map_or(first, |[sum, min, max]| [sum + self, self.min(min), self.max(max)]));
    }

    fn add_increase(&self, previous: &Self, step: &mut Step) {
        let increase = if self < previous { *self } else { self - previous };
        step.increase =
            Some(step.increase.unwrap_or(0.0) + if increase.is_finite() { increase } else { 0.0 });
    }
}

impl InputValue for Arc<Histogram> {
    fn is_stale(&self) -> bool {
        Histogram::is_stale(self)
    }

    fn bytes(&self) -> usize {
        INPUT_BYTES + self.size_bytes()
    }

    fn inputs(group: &mut Inputs) -> &mut HashMap<u64, Input<Self>> {
        &mut group.histograms
    }

    fn add_latest(&self, step: &mut Step) {
        step.count += 1;
        step.histogram.get_or_insert_with(|| Box::new(empty_like(self)));
    }

    fn add_increase(&self, previous: &Self, step: &mut Step) {
        let has_grown = |difference: &Histogram| {
            let buckets = difference.positive.counts().iter().chain(difference.negative.counts());
            buckets.chain([&difference.count, &difference.zero_count]).all(|count| *count >= 0.0)
        };
        let is_reset = self.hint == CounterResetHint::Reset || self.schema > previous.schema;
        let difference =
            histogram_difference(self, previous).filter(|difference| !is_reset && has_grown(difference));
        add_histogram(&mut step.histogram, difference.as_ref().unwrap_or(self));
    }
}

fn empty_like(histogram: &Histogram) -> Histogram {
    let Histogram { schema, zero_threshold, .. } = *histogram;
    Histogram {
        schema,
        zero_threshold,
        custom_values: Arc::clone(&histogram.custom_values),
        ..Histogram::default()
    }
}

/// A histogram whose buckets cannot be merged replaces the sum.
fn add_histogram(sum: &mut Option<Box<Histogram>>, added: &Histogram) {
    let merged = sum.as_ref().and_then(|sum| histogram_sum(sum, added)).unwrap_or_else(|| added.clone());
    *sum = Some(Box::new(Histogram { hint: CounterResetHint::Unknown, ..merged }));
}

/// The last sample of an input series.
pub(super) struct Input<V> {
    time_ms: i64,
    /// The first time at which the series has no value, because of a stale marker or the lookback.
    end_ms: i64,
    value: V,
}

#[derive(Default)]
pub(super) struct Inputs {
    floats: HashMap<u64, Input<f64>>,
    histograms: HashMap<u64, Input<Arc<Histogram>>>,
}

/// The partial outputs of a group at one step.
#[derive(Default)]
pub(super) struct Step {
    count: u32,
    /// The sum, minimum and maximum of the latest floats.
    latest: Option<[f64; 3]>,
    increase: Option<f64>,
    histogram: Option<Box<Histogram>>,
}

/// The open steps of a group, by their times.
#[derive(Default)]
struct Steps(Vec<(i64, Step)>);

impl Steps {
    fn at(&mut self, time_ms: i64) -> &mut Step {
        let at = self.0.partition_point(|(other, _)| *other < time_ms);
        if self.0.get(at).is_none_or(|(other, _)| *other != time_ms) {
            self.0.insert(at, (time_ms, Step::default()));
        }
        &mut self.0[at].1
    }
}

/// The inputs that have the same output labels.
#[derive(Default)]
struct Group {
    inputs: Inputs,
    steps: Steps,
    total: Option<f64>,
    histogram: Option<Box<Histogram>>,
    /// For each kind of output, whether its last sample is a value.
    is_written: [bool; 6],
}

/// The fate of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Added {
    /// It is in time, or a repetition.
    InTime,
    /// Its step is closed. Its increase counts in the next open step, unless a later sample of its series has included it.
    Late,
    /// It is older than any sample that is remembered.
    TooOld,
    /// Its series is new, and there is no memory for it.
    Rejected,
}

/// The times of the steps that are not closed yet.
#[derive(Clone, Copy)]
struct Grid {
    next_ms: i64,
    interval_ms: i64,
}

impl Grid {
    /// The steps of a rule from a time on.
    fn of(rule: &AggregationRule, from_ms: i64) -> Self {
        let all = Self { next_ms: -rule.delay_ms, interval_ms: rule.interval_ms };
        Self { next_ms: all.step_of(from_ms), ..all }
    }

    fn last_closed_ms(self) -> i64 {
        self.next_ms - self.interval_ms
    }

    /// The first open step at or after a time.
    fn step_of(self, time_ms: i64) -> i64 {
        let ahead = (time_ms - self.next_ms).max(0).unsigned_abs();
        self.next_ms + ahead.next_multiple_of(self.interval_ms.unsigned_abs()).cast_signed()
    }
}

/// The state of one rule in one shard.
pub(crate) struct RuleWindow {
    rule: Arc<AggregationRule>,
    /// When the first sample arrived. Earlier steps may belong to a leader whose state is lost.
    since_ms: i64,
    /// The first step for which the latest values of all inputs are known.
    warm_from_ms: i64,
    grid: Grid,
    /// By the encoded labels that the rule keeps.
    groups: HashMap<Box<str>, Group>,
    /// The timestamps of the last samples that were from the future, by series.
    ahead: HashMap<u64, i64>,
}

/// The arrival of samples.
pub(super) struct Arrival<R> {
    pub(super) now_ms: i64,
    /// Is asked for the memory of a new series.
    pub(super) reserve: R,
}

impl RuleWindow {
    pub(super) fn new(rule: Arc<AggregationRule>, now_ms: i64) -> Self {
        Self {
            since_ms: now_ms,
            warm_from_ms: now_ms + rule.interval_ms,
            // One millisecond is left for the zero with which a counter starts.
            grid: Grid::of(&rule, now_ms + 2),
            rule,
            groups: HashMap::default(),
            ahead: HashMap::default(),
        }
    }

    /// Whether another version of the rule has the same input, and its first output the same series.
    pub(super) fn can_continue_as(&self, new: &AggregationRule) -> bool {
        let old = &self.rule;
        let has_same_groups = old.is_by == new.is_by && old.labels == new.labels;
        has_same_groups
            && old.matchers == new.matchers
            && old.output_names().next() == new.output_names().next()
    }

    /// Continues with an edited rule. The increases of the open steps move to the new steps.
    pub(super) fn continue_as(&mut self, rule: Arc<AggregationRule>, now_ms: i64) {
        let is_same_grid = rule.interval_ms == self.rule.interval_ms && rule.delay_ms == self.rule.delay_ms;
        self.rule = rule;
        if is_same_grid {
            return;
        }

        self.grid = Grid::of(&self.rule, self.grid.last_closed_ms().max(self.since_ms + 1) + 1);
        self.warm_from_ms = self.warm_from_ms.max(now_ms);
        for group in self.groups.values_mut() {
            for (time_ms, old) in std::mem::take(&mut group.steps.0) {
                let step = group.steps.at(self.grid.step_of(time_ms));
                if let Some(increase) = old.increase.or(old.latest.map(|_| 0.0)) {
                    *step.increase.get_or_insert(0.0) += increase;
                }
                if let Some(increase) = old.histogram {
                    add_histogram(&mut step.histogram, &increase);
                }
            }
        }
    }

    /// How long the last sample of an input is needed.
    fn memory_ms(&self) -> i64 {
        if self.rule.outputs.iter().any(|output| output.is_counter()) { GAP_MS_MAX } else { LOOKBACK_MS }
    }

    /// The time at which a sample counts. `None` for a sample from the future that is not the newest.
    fn effective_ms(&mut self, series: u64, time_ms: i64, now_ms: i64) -> Option<i64> {
        if time_ms <= now_ms + AHEAD_MS_MAX {
            return Some(time_ms);
        }

        let newest_ms = self.ahead.entry(series).or_insert(i64::MIN);
        (time_ms > *newest_ms).then(|| {
            *newest_ms = time_ms;
            now_ms
        })
    }

    /// Adds a sample.
    pub(super) fn add<V: InputValue>(
        &mut self,
        (labels, series): (&str, u64),
        (sent_ms, value): (i64, V),
        Arrival { now_ms, reserve }: &mut Arrival<impl FnMut(usize) -> bool>,
    ) -> Added {
        let grid = self.grid;
        let closed_ms = grid.last_closed_ms();
        if sent_ms <= closed_ms - GAP_MS_MAX {
            return Added::TooOld;
        }
        let Some(mut time_ms) = self.effective_ms(series, sent_ms, *now_ms) else { return Added::InTime };
        let is_ahead = time_ms != sent_ms;

        // Before the first step is closed, only a backlog is late.
        let late_until_ms = if closed_ms > self.since_ms { closed_ms } else { closed_ms - LOOKBACK_MS };
        let timing = if time_ms <= late_until_ms { Added::Late } else { Added::InTime };
        if time_ms <= closed_ms - self.memory_ms() {
            return Added::Late;
        }
        let group = match self.groups.get_mut(labels) {
            Some(group) => group,
            None if value.is_stale() => return timing,
            None if reserve(GROUP_BYTES + labels.len()) => self.groups.entry(labels.into()).or_default(),
            None => return Added::Rejected,
        };
        if value.is_stale() {
            // The stale marker of a histogram may be a float.
            let floats = group.inputs.floats.get_mut(&series).map(|input| (input.time_ms, &mut input.end_ms));
            let histograms =
                group.inputs.histograms.get_mut(&series).map(|input| (input.time_ms, &mut input.end_ms));
            for (_, end_ms) in floats.into_iter().chain(histograms).filter(|(last_ms, _)| *last_ms < time_ms)
            {
                *end_ms = time_ms.min(*end_ms);
            }
            return timing;
        }
        let inputs = V::inputs(&mut group.inputs);
        if is_ahead && let Some(last) = inputs.get(&series) {
            time_ms = time_ms.max(last.time_ms + 1);
        }
        let new = Input { time_ms, end_ms: time_ms + LOOKBACK_MS, value };
        let input = match inputs.entry(series) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(_) if !reserve(new.value.bytes()) => return Added::Rejected,
            Entry::Vacant(entry) => {
                entry.insert(new);
                return timing;
            }
        };
        if time_ms <= input.time_ms {
            return if time_ms == input.time_ms { Added::InTime } else { timing };
        }
        let mut step_ms = grid.step_of(input.time_ms);
        while step_ms < time_ms.min(input.end_ms) {
            input.value.add_latest(group.steps.at(step_ms));
            step_ms += grid.interval_ms;
        }
        new.value.add_increase(&input.value, group.steps.at(grid.step_of(time_ms)));
        *input = new;
        timing
    }

    /// Whether the delay of the next step has passed.
    pub(crate) fn is_due(&self, now_ms: i64) -> bool {
        self.grid.next_ms + self.rule.delay_ms <= now_ms
    }

    /// Closes the next step, and appends its samples to `outputs`.
    pub(crate) fn close(&mut self, outputs: &mut Vec<SeriesColumns>) {
        let Grid { next_ms: time_ms, interval_ms } = self.grid;
        let rule = &self.rule;
        let is_warm = time_ms >= self.warm_from_ms;
        let forgotten_ms = time_ms - self.memory_ms();
        // A counter starts at zero after the last sample that the previous leader can have written.
        let zero_ms = self.since_ms.max(time_ms - interval_ms) + 1;

        self.ahead.retain(|_, newest_ms| *newest_ms > time_ms);
        self.groups.retain(|labels, group| {
            let labels = Labels::from_encoded(labels).unwrap_or_default();

            let is_open = group.steps.0.first().is_some_and(|(first, _)| *first == time_ms);
            let mut step = if is_open { group.steps.0.remove(0).1 } else { Step::default() };
            close_inputs(&mut group.inputs.floats, time_ms, forgotten_ms, &mut step);
            close_inputs(&mut group.inputs.histograms, time_ms, forgotten_ms, &mut step);
            for output in &rule.outputs {
                let name = rule.output_name(*output, labels.metric_name());
                let mut series = SeriesColumns::floats(
                    labels.to_builder().set(METRIC_NAME, &name).build(),
                    Vec::new(),
                    Vec::new(),
                );
                let has_value = group.append(*output, &step, [zero_ms, time_ms], is_warm, &mut series);
                if std::mem::replace(&mut group.is_written[*output as usize], has_value) && !has_value {
                    push_float(&mut series, time_ms, f64::from_bits(STALE_NAN_BITS));
                }
                outputs.extend((!series.is_empty()).then_some(series));
            }
            !(group.inputs.floats.is_empty()
                && group.inputs.histograms.is_empty()
                && group.steps.0.is_empty())
                || rule.outputs.iter().any(|output| group.is_written[*output as usize])
        });
        self.grid.next_ms += interval_ms;
    }

    /// Forgets the inputs of erased outputs, so that these get no further sample.
    pub(super) fn erase(&mut self, series: &ErasedSeries) {
        let rule = &self.rule;
        self.groups.retain(|labels, _| {
            let labels = Labels::from_encoded(labels).unwrap_or_default();
            let mut names = rule.outputs.iter().map(|output| rule.output_name(*output, labels.metric_name()));
            !names.any(|name| {
                series.contains(|label| if label == METRIC_NAME { Some(&name) } else { labels.get(label) })
            })
        });
    }

    /// The number of input series, and the memory of the state.
    pub(super) fn size(&self) -> (usize, usize) {
        self.groups.iter().fold(
            (0, INPUT_BYTES * self.ahead.len()),
            |(series, bytes), (labels, Group { inputs, .. })| {
                let histograms: usize = inputs.histograms.values().map(|input| input.value.bytes()).sum();
                let own = GROUP_BYTES + labels.len() + INPUT_BYTES * inputs.floats.len() + histograms;
                (series + inputs.floats.len() + inputs.histograms.len(), bytes + own)
            },
        )
    }
}

/// Adds the inputs whose last sample is their value at a step, and forgets those that no later step needs.
fn close_inputs<V: InputValue>(
    inputs: &mut HashMap<u64, Input<V>>,
    time_ms: i64,
    forgotten_ms: i64,
    step: &mut Step,
) {
    inputs.retain(|_, input| {
        if (input.time_ms..input.end_ms).contains(&time_ms) {
            input.value.add_latest(step);
        }
        input.time_ms > forgotten_ms
    });
    if inputs.capacity() > 4 * inputs.len() {
        inputs.shrink_to_fit();
    }
}

fn push_float(series: &mut SeriesColumns, time_ms: i64, value: f64) {
    series.timestamps.push(time_ms);
    series.values.push(value);
}

fn push_histogram(series: &mut SeriesColumns, time_ms: i64, value: Histogram) {
    if let Ok(value) = value.validate(CountKind::Float) {
        series.histograms.timestamps.push(time_ms);
        series.histograms.values.push(Arc::new(value));
    }
}

impl Group {
    /// Appends the samples of one output for a closed step. Returns whether it has a value.
    fn append(
        &mut self,
        output: AggregateOutput,
        step: &Step,
        [zero_ms, time_ms]: [i64; 2],
        is_warm: bool,
        series: &mut SeriesColumns,
    ) -> bool {
        let latest = |at: usize| step.latest.map(|latest| latest[at]).filter(|_| is_warm);
        let value = match output {
            AggregateOutput::Sum => latest(0),
            AggregateOutput::Min => latest(1),
            AggregateOutput::Max => latest(2),
            AggregateOutput::Count => (is_warm && step.count > 0).then_some(step.count.into()),
            AggregateOutput::Total => step.increase.or(step.latest.map(|_| 0.0)).map(|increase| {
                if self.total.is_none() {
                    push_float(series, zero_ms, 0.0);
                }
                *self.total.insert(self.total.unwrap_or(0.0) + increase)
            }),
            AggregateOutput::Histogram => {
                let Some(increase) = &step.histogram else { return false };
                if self.histogram.is_none() {
                    push_histogram(series, zero_ms, empty_like(increase));
                }
                add_histogram(&mut self.histogram, increase);
                self.histogram
                    .iter()
                    .for_each(|total| push_histogram(series, time_ms, Histogram::clone(total)));
                return true;
            }
        };
        value.map(|value| push_float(series, time_ms, value)).is_some()
    }
}

#[cfg(test)]
mod tests;
