//! The state of a window on its way to the next leader of its shard.

use std::sync::Arc;

use prost::Message;
use saturn_aggregation::AggregationRule;
use saturn_model::Histogram;

use super::{Grid, Group, Input, RuleWindow, Step, Steps};

#[derive(Message)]
pub(crate) struct SavedWindow {
    #[prost(fixed64, tag = "1")]
    pub(crate) rule: u64,
    #[prost(int64, tag = "2")]
    since_ms: i64,
    #[prost(int64, tag = "3")]
    warm_from_ms: i64,
    #[prost(int64, tag = "4")]
    next_ms: i64,
    #[prost(message, repeated, tag = "5")]
    groups: Vec<SavedGroup>,
    #[prost(btree_map = "fixed64, int64", tag = "6")]
    ahead: std::collections::BTreeMap<u64, i64>,
}

#[derive(Message)]
struct SavedGroup {
    #[prost(string, tag = "1")]
    labels: String,
    #[prost(message, repeated, tag = "2")]
    inputs: Vec<SavedInput>,
    #[prost(message, repeated, tag = "3")]
    steps: Vec<SavedStep>,
    #[prost(double, optional, tag = "4")]
    total: Option<f64>,
    #[prost(bytes, optional, tag = "5")]
    histogram: Option<Vec<u8>>,
    #[prost(bool, repeated, tag = "6")]
    is_written: Vec<bool>,
}

#[derive(Message)]
struct SavedInput {
    #[prost(fixed64, tag = "1")]
    series: u64,
    #[prost(int64, tag = "2")]
    time_ms: i64,
    #[prost(int64, tag = "3")]
    life_ms: i64,
    #[prost(double, tag = "4")]
    float: f64,
    #[prost(bytes, optional, tag = "5")]
    histogram: Option<Vec<u8>>,
}

#[derive(Message)]
struct SavedStep {
    #[prost(int64, tag = "1")]
    time_ms: i64,
    #[prost(uint32, tag = "2")]
    count: u32,
    #[prost(double, repeated, tag = "3")]
    latest: Vec<f64>,
    #[prost(double, optional, tag = "4")]
    increase: Option<f64>,
    #[prost(bytes, optional, tag = "5")]
    histogram: Option<Vec<u8>>,
}

fn encode(histogram: &Histogram) -> Vec<u8> {
    let mut bytes = Vec::new();
    histogram.append_bytes(&mut bytes);
    bytes
}

fn decode(bytes: Option<Vec<u8>>) -> Option<Box<Histogram>> {
    Histogram::take_bytes(&mut &bytes?[..]).map(Box::new)
}

impl SavedInput {
    fn of<V>(series: u64, input: &Input<V>) -> Self {
        Self { series, time_ms: input.time_ms, life_ms: input.end_ms - input.time_ms, ..Self::default() }
    }
}

impl SavedGroup {
    fn of(labels: &str, group: &Group) -> Self {
        let floats = group.inputs.floats.iter();
        let floats =
            floats.map(|(series, input)| SavedInput { float: input.value, ..SavedInput::of(*series, input) });
        let histograms = group.inputs.histograms.iter().map(|(series, input)| SavedInput {
            histogram: Some(encode(&input.value)),
            ..SavedInput::of(*series, input)
        });
        let steps = group.steps.0.iter().map(|(time_ms, step)| SavedStep {
            time_ms: *time_ms,
            count: step.count,
            latest: step.latest.map(Vec::from).unwrap_or_default(),
            increase: step.increase,
            histogram: step.histogram.as_deref().map(encode),
        });

        Self {
            labels: labels.to_owned(),
            inputs: floats.chain(histograms).collect(),
            steps: steps.collect(),
            total: group.total,
            histogram: group.histogram.as_deref().map(encode),
            is_written: group.is_written.into(),
        }
    }

    fn restore(self) -> (Box<str>, Group) {
        let steps =
            self.steps.into_iter().map(|SavedStep { time_ms, count, latest, increase, histogram }| {
                (
                    time_ms,
                    Step { count, latest: latest.try_into().ok(), increase, histogram: decode(histogram) },
                )
            });
        let mut group = Group {
            steps: Steps(steps.collect()),
            total: self.total,
            histogram: decode(self.histogram),
            is_written: self.is_written.try_into().unwrap_or_default(),
            ..Group::default()
        };

        for SavedInput { series, time_ms, life_ms, float, histogram } in self.inputs {
            let end_ms = time_ms + life_ms;
            match decode(histogram) {
                Some(value) => {
                    _ = group.inputs.histograms.insert(series, Input { time_ms, end_ms, value: value.into() })
                }
                None => _ = group.inputs.floats.insert(series, Input { time_ms, end_ms, value: float }),
            }
        }
        (self.labels.into(), group)
    }
}

impl RuleWindow {
    pub(crate) fn save(&self) -> SavedWindow {
        SavedWindow {
            rule: self.rule.id,
            since_ms: self.since_ms,
            warm_from_ms: self.warm_from_ms,
            next_ms: self.grid.next_ms,
            groups: self.groups.iter().map(|(labels, group)| SavedGroup::of(labels, group)).collect(),
            ahead: self.ahead.iter().map(|(series, time_ms)| (*series, *time_ms)).collect(),
        }
    }

    pub(crate) fn restore(rule: Arc<AggregationRule>, saved: SavedWindow) -> Self {
        Self {
            since_ms: saved.since_ms,
            warm_from_ms: saved.warm_from_ms,
            grid: Grid { next_ms: saved.next_ms, interval_ms: rule.interval_ms },
            groups: saved.groups.into_iter().map(SavedGroup::restore).collect(),
            ahead: saved.ahead.into_iter().collect(),
            rule,
        }
    }
}
