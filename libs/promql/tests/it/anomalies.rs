//! Measures the precision and recall of the anomaly scores on synthetic series with labelled anomalies.

mod series;

use std::collections::BTreeMap;
use std::ops::Range;

use saturn_model::{Labels, SeriesColumns, TimestampMs};
use saturn_promql::promqltest::TestStore;
use saturn_promql::{EvalParams, Value, evaluate, parse};

use crate::scripts::report;
use series::{Difficulty, POINTS, Random, Series, TEST, WEEK, generate, shape};

const STEP_MS: i64 = 5 * 60_000;
/// An alert counts as correct if it comes up to this many steps (half an hour) late.
const LATE: usize = 6;

#[derive(Default)]
struct DetectionStats {
    true_alerts: usize,
    false_alerts: usize,
    detected: usize,
    anomalies: usize,
}

impl DetectionStats {
    fn precision(&self) -> f64 {
        self.true_alerts as f64 / (self.true_alerts + self.false_alerts) as f64
    }

    fn recall(&self) -> f64 {
        self.detected as f64 / self.anomalies as f64
    }
}

/// Runs a range query over the steps, and returns the result by the label `name`.
fn query(text: &str, series: &[Series], steps: Range<usize>) -> BTreeMap<String, SeriesColumns> {
    let mut store = TestStore::default();
    for one in series {
        let labels = Labels::from_pairs([("__name__", "m"), ("name", &one.name)]).expect("valid");
        store.insert(labels, (0..).step_by(STEP_MS as usize).zip(one.values.iter().copied()).collect());
    }
    let at = |step: usize| TimestampMs(step as i64 * STEP_MS);
    let params = EvalParams::range(at(steps.start), at(steps.end - 1), STEP_MS);
    let result = evaluate(&parse(text).expect("valid"), &params, &store, &|| false).expect("an answer");
    let Value::Matrix(matrix) = result.value else { panic!("not a matrix") };
    matrix.into_iter().map(|one| (one.labels.get("name").expect("a name").to_owned(), one)).collect()
}

/// Returns the step ranges in which alerts fire. An alert needs two consecutive scores above 1, and is merged
/// with the next one if that starts within half an hour.
fn alerts(scores: &SeriesColumns) -> Vec<(usize, usize)> {
    let mut found: Vec<(usize, usize)> = Vec::new();
    let mut run = 0;
    let last = scores.timestamps.last().map(|time| (time + STEP_MS, 0.0));
    for (time, score) in scores.timestamps.iter().copied().zip(scores.values.iter().copied()).chain(last) {
        let step = (time / STEP_MS) as usize;
        if score > 1.0 {
            run += 1;
            continue;
        }
        if run >= 2 {
            let start = step - run + 1;
            match found.last_mut().filter(|(_, end)| start < *end + LATE) {
                Some((_, end)) => *end = step,
                None => found.push((start, step)),
            }
        }
        run = 0;
    }
    found
}

fn measure(description: &str, text: &str, series: &[Series], steps: Range<usize>) -> DetectionStats {
    let scores = query(text, series, steps);
    let mut stats = DetectionStats::default();
    for one in series {
        let fired = alerts(&scores[&one.name]);
        let touches = |(a, b): (usize, usize), (start, end): (usize, usize)| a <= end + LATE && b >= start;
        let is_right = |alert: &&(usize, usize)| one.anomalies.iter().any(|mark| touches(**alert, *mark));
        let right = fired.iter().filter(is_right).count();
        stats.true_alerts += right;
        stats.false_alerts += fired.len() - right;
        stats.detected +=
            one.anomalies.iter().filter(|mark| fired.iter().any(|alert| touches(*alert, **mark))).count();
        stats.anomalies += one.anomalies.len();
    }
    let DetectionStats { true_alerts: right, false_alerts: wrong, detected: found, anomalies } = stats;
    let (precision, recall) = (stats.precision(), stats.recall());
    report(&format!(
        "{description}: precision {precision:.2} ({right} alerts right, {wrong} false), recall {recall:.2} ({found} of {anomalies})"
    ));
    stats
}

/// Asserts the precision and recall that the method achieves outside PromQL, minus two percentage points.
fn expect(mode: &str, difficulty: Difficulty, precision_percent: f64, recall_percent: f64) {
    let text = format!("anomaly_score(m, \"{mode}\")");
    let description = format!("{mode}, {}", if difficulty == Difficulty::Easy { "easy" } else { "hard" });
    let stats = measure(&description, &text, &generate(difficulty), TEST..POINTS);
    let percent = |share: f64| (share * 100.0).round();
    assert!(percent(stats.precision()) >= precision_percent - 2.0, "{description}: too many false alerts");
    assert!(percent(stats.recall()) >= recall_percent - 2.0, "{description}: too few anomalies found");
}

#[test]
fn weekly_easy() {
    expect("weekly", Difficulty::Easy, 100.0, 96.0);
}

#[test]
fn weekly_hard() {
    expect("weekly", Difficulty::Hard, 87.0, 74.0);
}

#[test]
fn agile_easy() {
    expect("weekly-agile", Difficulty::Easy, 93.0, 94.0);
}

#[test]
fn agile_hard() {
    expect("weekly-agile", Difficulty::Hard, 77.0, 93.0);
}

/// Twelve hosts share a load. Twenty times, one host deviates for an hour. Three times, the load of all hosts
/// doubles, which is not an outlier.
#[test]
fn outliers_among_hosts() {
    let mut random = Random(5);
    let own: Vec<f64> = (0..12).map(|_| 1.0 + 0.05 * random.gauss()).collect();
    let mut load =
        |own: &f64| (0..2 * WEEK).map(|i| 100.0 * shape(i) * own * (1.0 + 0.06 * random.gauss())).collect();
    let mut hosts: Vec<Series> = own
        .iter()
        .enumerate()
        .map(|(i, own)| Series { name: i.to_string(), values: load(own), anomalies: Vec::new() })
        .collect();
    for host in &mut hosts {
        for start in [500, 1400, 2300] {
            host.values[start..start + 60].iter_mut().for_each(|value| *value *= 2.0);
        }
    }
    for k in 0..20 {
        let (start, host) = (60 + 195 * k, &mut hosts[random.below(12)]);
        let factor = if k % 2 == 1 { 1.6 } else { 0.4 };
        host.values[start..start + 12].iter_mut().for_each(|value| *value *= factor);
        host.anomalies.push((start, start + 12));
    }
    let stats = measure("outliers", "outlier_score(m)", &hosts, 0..2 * WEEK);
    assert!(stats.false_alerts == 0 && stats.detected == 20);
}
