//! Tests the kernels for windows that repeat at regular intervals, which random timestamps do not reach.

use std::collections::BTreeMap;

use fastrand::Rng;
use saturn_model::{Labels, TimestampMs};
use saturn_promql::promqltest::TestStore;
use saturn_promql::{EvalParams, evaluate, parse};

use crate::properties::columns;

const INTERVAL_MS: i64 = 15_000;
const SCRAPES: i64 = 400;
const FUNCTIONS: [&str; 7] =
    ["rate", "increase", "delta", "sum_over_time", "avg_over_time", "min_over_time", "max_over_time"];

/// A counter that is sometimes reset, not scraped, or has a special value.
fn counter(random: &mut Rng) -> BTreeMap<i64, f64> {
    let mut samples = BTreeMap::new();
    let mut total = random.f64() * 1000.0;
    for scrape in 0..SCRAPES {
        total += random.f64() * 10.0;
        let value = match random.u8(..) {
            0 => continue,
            1 => [f64::NAN, f64::INFINITY, -1.0][random.usize(..3)],
            2 | 3 => {
                total = random.f64();
                total
            }
            _ => total,
        };
        samples.insert(scrape * INTERVAL_MS + 7, value);
    }
    samples
}

#[test]
fn each_step_has_the_bits_of_its_instant_query() {
    for seed in 0..12 {
        let mut random = Rng::with_seed(seed);
        let mut store = TestStore::default();
        store.insert(Labels::from_pairs([("__name__", "c_total")]).unwrap(), counter(&mut random));
        let step_ms = INTERVAL_MS * random.i64(1..6);

        for function in FUNCTIONS {
            let query = format!("{function}(c_total[{}s])", random.u32(30..400));
            let expr = parse(&query).unwrap();
            let points = |params: EvalParams| {
                let series = columns(evaluate(&expr, &params, &store, &|| false).unwrap().value);
                let points = series.into_iter().flat_map(|one| one.timestamps.into_iter().zip(one.values));
                Vec::from_iter(points.map(|(time, value)| (time, (!value.is_nan()).then(|| value.to_bits()))))
            };

            let steps = SCRAPES * INTERVAL_MS / step_ms + 5;
            let range = points(EvalParams::range(TimestampMs(0), TimestampMs(steps * step_ms), step_ms));
            let instants =
                (0..=steps).flat_map(|step| points(EvalParams::instant(TimestampMs(step * step_ms))));
            assert!(range.len() > 70, "seed {seed}: {query}");
            assert_eq!(range, Vec::from_iter(instants), "seed {seed}: {query}");
        }
    }
}
