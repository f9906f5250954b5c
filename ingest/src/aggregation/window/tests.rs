//! Tests of the outputs that a window computes.

use std::collections::BTreeMap;

use proptest::prelude::*;
use saturn_formats::yaml;
use saturn_model::Buckets;

use super::*;

const INTERVAL: i64 = 60_000;
const DELAY: i64 = 30_000;

fn window(outputs: &str) -> (RuleWindow, String) {
    let rule =
        yaml::from_str(&format!("{{match: x, by: [], outputs: [{outputs}], interval: 1m, delay: 30s}}"))
            .unwrap();
    (
        RuleWindow::new(Arc::new(rule), -1_000_000),
        Labels::from_pairs([(METRIC_NAME, "x")]).unwrap().as_encoded().to_owned(),
    )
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
    fn outputs_equal_their_definitions(all in prop::collection::vec((series(), 0..DELAY), 1..5)) {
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
        let end = arrivals.last().map_or(0, |last| last.0) + 3 * LOOKBACK_MS;
        for (now, id, time, value) in arrivals {
            close_until(&mut window, now, &mut outputs);
            window.add((&labels, id as u64), (time, value), |_| true);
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
                let visible = own.iter().filter(|(time, _)| (step - INTERVAL - LOOKBACK_MS + 1..=step).contains(time));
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
        window.add((&labels, 1), (time, value), |_| true)
    };
    let added = [
        add(0, 0, 10.0),
        add(70_000, 20_000, 17.0),
        add(70_000, 20_000, 17.0),
        add(70_000, -400_000, 1.0),
        add(130_000, 125_000, 18.0),
    ];
    assert_eq!(added, [Added::InTime, Added::Late, Added::InTime, Added::Late, Added::InTime]);
    assert_eq!(values(&outputs, "x:total"), [(-29_999, 0.0), (30_000, 0.0), (90_000, 7.0)].into());
}

#[test]
fn a_new_leader_starts_counters_at_zero_and_gauges_after_an_interval() {
    let ((template, labels), mut outputs) = (window("total, sum"), Vec::new());
    let mut window = RuleWindow::new(template.rule, 10_000);
    for (time, value) in [(9_000, 100.0), (24_000, 103.0), (80_000, 110.0)] {
        assert_eq!(window.add((&labels, 1), (time, value), |_| true), Added::InTime);
    }
    assert_eq!(window.add((&labels, 2), (80_000, 1.0), |_| false), Added::Rejected);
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
        window.add((&labels, series), (time, Arc::new(value)), |_| true);
    }
    close_until(&mut window, 60_000, &mut outputs);
    let [zero, merged] = &outputs[0].histograms.values[..] else { panic!("{outputs:?}") };
    assert_eq!((zero.count, merged.count, merged.schema), (0.0, 27.0, 0));
    assert_eq!(Vec::from_iter(merged.positive.iter()), [(1, 5.0), (2, 22.0)]);
}
