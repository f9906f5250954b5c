//! Tests of the outputs that a window computes.

use std::collections::BTreeMap;

use proptest::prelude::*;
use prost::Message as _;
use saturn_aggregation::read_aggregation_rules;
use saturn_formats::yaml;
use saturn_model::Buckets;

use super::saved::SavedWindow;
use super::*;

const INTERVAL: i64 = 60_000;
const DELAY: i64 = 30_000;

fn rule(outputs: &str, timing: &str) -> Arc<AggregationRule> {
    let text = format!("aggregation: [{{match: x, by: [], outputs: [{outputs}], {timing}}}]");
    Arc::clone(&read_aggregation_rules(&yaml::read_document(&text).unwrap()).unwrap().all()[0])
}

fn window(outputs: &str) -> (RuleWindow, String) {
    (
        RuleWindow::new(rule(outputs, "interval: 1m, delay: 30s"), -1_000_000),
        Labels::from_pairs([(METRIC_NAME, "x")]).unwrap().as_encoded().to_owned(),
    )
}

fn at(now_ms: i64) -> Arrival<impl FnMut(usize) -> bool> {
    Arrival { now_ms, reserve: |_| true }
}

fn close_until(window: &mut RuleWindow, now_ms: i64, outputs: &mut Vec<SeriesColumns>) {
    while window.is_due(now_ms) {
        window.close(outputs);
    }
}

/// The values of an output by their times.
fn values(outputs: &[SeriesColumns], name: &str) -> BTreeMap<i64, f64> {
    let series = outputs.iter().filter(|series| series.labels.metric_name() == name);
    let samples =
        series.flat_map(|series| series.timestamps.iter().copied().zip(series.values.iter().copied()));
    samples.filter(|(_, value)| !is_stale_nan(*value)).collect()
}

/// A series as gaps between samples, values with `None` for a stale marker, and whether a sample is sent twice.
fn series() -> impl Strategy<Value = Vec<(i64, Option<u8>, bool)>> {
    let gap =
        prop_oneof![8 => 1..40_i64, 1 => Just(30), 1 => 200..500_i64].prop_map(|seconds| seconds * 1000);
    prop::collection::vec((gap, prop::option::weighted(0.9, any::<u8>()), any::<bool>()), 0..40)
}

proptest! {
    #[test]
    fn outputs_equal_their_definitions(all in prop::collection::vec((series(), 0..DELAY), 1..5), handover_every in 1..50_i64) {
        let (mut samples, mut arrivals) = (Vec::new(), Vec::new());
        for (id, (series, lag)) in all.iter().enumerate() {
            let (mut time, mut own) = (0, Vec::new());
            for (gap, value, is_repeated) in series {
                time += gap;
                own.push((time, value.map(f64::from)));
                let value = value.map_or(f64::from_bits(STALE_NAN_BITS), f64::from);
                arrivals.extend([0, 45_000].iter().take(1 + usize::from(*is_repeated)).map(|later| (time + lag + later, id, time, value)));
            }
            samples.push(own);
        }
        arrivals.sort_by_key(|arrival| arrival.0);
        let ((mut window, labels), mut outputs) = (window("total, sum, count, min, max"), Vec::new());
        let end = arrivals.last().map_or(0, |last| last.0) + GAP_MS_MAX + LOOKBACK_MS;
        for (now, id, time, value) in arrivals {
            close_until(&mut window, now, &mut outputs);
            window.add((&labels, id as u64), (time, value), &mut at(now));
            if time / 1000 % handover_every == 0 {
                let saved = SavedWindow::decode(&window.save().encode_to_vec()[..]).unwrap();
                window = RuleWindow::restore(window.rule, saved);
            }
        }
        close_until(&mut window, end, &mut outputs);
        prop_assert_eq!(window.size(), (0, 0));

        let [total, sum, count, min, max] = ["total", "sum", "count", "min", "max"].map(|name| values(&outputs, &format!("x:{name}")));
        for step in (INTERVAL - DELAY..end - DELAY).step_by(INTERVAL as usize) {
            let latest = samples.iter().filter_map(|own| own.iter().rfind(|(time, _)| (step - LOOKBACK_MS + 1..=step).contains(time))?.1);
            let latest: Vec<f64> = latest.collect();
            let fold = |fold: fn(f64, f64) -> f64| latest.iter().copied().reduce(fold);
            let expected = [fold(|a, b| a + b), fold(f64::min), fold(f64::max), fold(f64::max).map(|_| latest.len() as f64)];
            prop_assert_eq!([&sum, &min, &max, &count].map(|output| output.get(&step).copied()), expected, "at {}", step);
            let mut increase = 0.0;
            for own in &samples {
                let visible = own.iter().filter(|(time, _)| (step - INTERVAL - GAP_MS_MAX + 1..=step).contains(time));
                let visible: Vec<(i64, f64)> = visible.filter_map(|(time, value)| Some((*time, (*value)?))).collect();
                for pair in visible.windows(2).filter(|pair| pair[1].0 > step - INTERVAL) {
                    increase += if pair[1].1 < pair[0].1 { pair[1].1 } else { pair[1].1 - pair[0].1 };
                }
            }
            let before = total.range(..step).next_back().map_or(0.0, |(_, value)| *value);
            prop_assert_eq!(total.get(&step).map_or(0.0, |value| value - before), increase, "at {}", step);
        }
    }
}

#[test]
fn a_late_increase_counts_in_the_next_step() {
    let ((mut window, labels), mut outputs) = (window("total"), Vec::new());
    close_until(&mut window, 0, &mut outputs);
    let mut add = |now, time, value: f64| {
        close_until(&mut window, now, &mut outputs);
        window.add((&labels, 1), (time, value), &mut at(now))
    };
    let added = [
        add(0, 0, 10.0),
        add(70_000, 20_000, 17.0),
        add(70_000, 20_000, 17.0),
        add(70_000, -400_000, 1.0),
        add(70_000, -GAP_MS_MAX, 1.0),
        add(130_000, 125_000, 18.0),
    ];
    assert_eq!(added, [Added::InTime, Added::Late, Added::InTime, Added::Late, Added::TooOld, Added::InTime]);
    assert_eq!(values(&outputs, "x:total"), [(-29_999, 0.0), (30_000, 0.0), (90_000, 7.0)].into());
}

#[test]
fn a_new_leader_starts_counters_at_zero_and_gauges_after_an_interval() {
    let ((template, labels), mut outputs) = (window("total, sum"), Vec::new());
    let mut window = RuleWindow::new(template.rule, 10_000);
    for (time, value) in [(9_000, 100.0), (24_000, 103.0), (80_000, 110.0)] {
        assert_eq!(window.add((&labels, 1), (time, value), &mut at(time)), Added::InTime);
    }
    assert_eq!(
        window.add((&labels, 2), (80_000, 1.0), &mut Arrival { now_ms: 80_000, reserve: |_| false }),
        Added::Rejected
    );
    close_until(&mut window, 120_000, &mut outputs);
    assert_eq!(values(&outputs, "x:total"), [(10_001, 0.0), (30_000, 3.0), (90_000, 10.0)].into());
    assert_eq!(values(&outputs, "x:sum"), [(90_000, 110.0)].into());
}

#[test]
fn histograms_are_merged_across_resets_and_schemas() {
    let ((mut window, labels), mut outputs) = (window("histogram"), Vec::new());
    close_until(&mut window, 0, &mut outputs);
    // The third sample of the first series has a higher count, but one bucket has fallen.
    for (series, time, schema, counts) in [
        (1, 1, 0, [5.0, 5.0]),
        (1, 2, 0, [6.0, 7.0]),
        (1, 3, 0, [1.0, 20.0]),
        (2, 1, 1, [1.0, 1.0]),
        (2, 2, 1, [2.0, 3.0]),
    ] {
        let (positive, count) = (Buckets::from_indexed((1..).zip(counts)), counts.iter().sum());
        let value = Histogram { schema, count, sum: count, positive, ..Histogram::default() };
        window.add((&labels, series), (time, Arc::new(value)), &mut at(time));
    }
    close_until(&mut window, 60_000, &mut outputs);
    let [zero, merged] = &outputs[0].histograms.values[..] else { panic!("{outputs:?}") };
    assert_eq!((zero.count, merged.count, merged.schema), (0.0, 27.0, 0));
    assert_eq!(Vec::from_iter(merged.positive.iter()), [(1, 5.0), (2, 22.0)]);
}

/// The increase of the total after samples that are given as arrival, timestamp and value.
fn total_after(
    samples: impl IntoIterator<Item = (i64, i64, f64)>,
    mut edit: impl FnMut(&mut RuleWindow, i64),
) -> f64 {
    let (mut window, labels) = window("total");
    let mut outputs = Vec::new();
    let mut end = 0;
    for (now, time, value) in samples {
        close_until(&mut window, now, &mut outputs);
        edit(&mut window, now);
        window.add((&labels, 1), (time, value), &mut at(now));
        end = now + 3 * INTERVAL;
    }
    close_until(&mut window, end, &mut outputs);

    let totals = Vec::from_iter(values(&outputs, "x:total").into_values());
    assert!(totals.is_sorted(), "{totals:?}");
    totals[totals.len() - 1] - totals[0]
}

#[test]
fn the_backlog_of_an_hour_counts_in_any_order() {
    let backlog = (1..=60).map(|minute| (61 * INTERVAL, minute * INTERVAL, minute as f64));
    assert_eq!(total_after([(0, 0, 0.0)].into_iter().chain(backlog.clone()), |_, _| {}), 60.0);
    assert_eq!(total_after([(0, 0, 0.0)].into_iter().chain(backlog.rev()), |_, _| {}), 60.0);
}

#[test]
fn samples_from_the_future_count_at_their_arrival() {
    let once =
        [(0, 0, 0.0), (1000, 540_000, 1.0), (2000, 2000, 5.0), (3000, 540_000, 1.0), (4000, 4000, 7.0)];
    assert_eq!(total_after(once, |_, _| {}), 7.0);

    let always = [(0, 540_000, 0.0), (1000, 541_000, 2.0), (1000, 542_000, 3.0), (2000, 541_000, 2.0)];
    assert_eq!(total_after(always, |_, _| {}), 3.0);
}

#[test]
fn an_edit_of_the_timing_loses_no_increase() {
    for timing in ["interval: 1m, delay: 100s", "interval: 1m, delay: 1s", "interval: 7s, delay: 30s"] {
        let samples = (0..=40).map(|scrape| (scrape * 15_000, scrape * 15_000, scrape as f64));
        let edit = |window: &mut RuleWindow, now| {
            if now == 315_000 {
                let edited = rule("total, max", timing);
                assert!(window.can_continue_as(&edited));
                window.continue_as(edited, now);
            }
        };
        assert_eq!(total_after(samples, edit), 40.0, "{timing}");
    }
}
