//! Tests of exposition parsing, including cases recorded from Prometheus's parser.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use proptest::prelude::*;
use saturn_model::{Histogram, Labels};
use saturn_proto::rounds::Round;
use saturn_proto::senders::Value as Sample;
use saturn_test_support::conformance;
use serde_json::{Value, json};

use super::layout::{Kept, Layout, Pool, labels_of};
use super::*;

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn layout_of(page: &Page, reading: Reading) -> (Layout, anyhow::Result<()>) {
    let ((series, parsed), mut kept) = (page.series(reading), Kept::default());
    series.iter().for_each(|one| kept.push(labels_of(&one.labels()), one.clone()));
    (Layout::new(page, kept, Vec::new(), &Pool::default()), parsed)
}

fn round_of(page: &Page, reading: Reading) -> (Round, anyhow::Result<()>) {
    let (mut layout, parsed) = layout_of(page, reading);
    (layout.round(page, 0, 0), parsed)
}

fn parse(case: &Value) -> (Round, anyhow::Result<()>) {
    let [takes_native, keeps_classic, converts_classic, takes_start_times] =
        ["native_histograms", "keep_classic", "convert_classic_to_custom_buckets", "read_start_times"]
            .map(|key| case[key] == true);
    let (reading, mut page) = (
        Reading { takes_native, keeps_classic, converts_classic, takes_start_times, series_max: None },
        Page::default(),
    );
    let body =
        [text(&case["body"]).into(), BASE64_STANDARD.decode(text(&case["body_base64"])).expect("base64")]
            .concat();
    let syntax = syntax_of(text(&case["content_type"]), syntax_of(text(&case["fallback_type"]), None).ok());
    let read = syntax.and_then(|syntax| page.read(&body, syntax, reading));
    let (round, parsed) = round_of(&page, reading);
    (round, parsed.and(read))
}

/// Flattens a histogram to its count and sum, followed by the lower bound, upper bound and count of each
/// bucket.
fn numbers_of(histogram: &Histogram) -> Vec<f64> {
    let bound = |index: i32| match usize::try_from(index) {
        _ if !histogram.uses_custom_buckets() => {
            (f64::from(index) / f64::from(histogram.schema).exp2()).exp2()
        }
        Ok(index) => histogram.custom_values.get(index).copied().unwrap_or(f64::INFINITY),
        Err(_) => f64::NEG_INFINITY,
    };
    let mut buckets: Vec<_> =
        histogram.negative.iter().map(|(index, count)| [-bound(index), -bound(index - 1), count]).collect();
    buckets.reverse();
    buckets.push([-histogram.zero_threshold, histogram.zero_threshold, histogram.zero_count]);
    buckets.extend(histogram.positive.iter().map(|(index, count)| [bound(index - 1), bound(index), count]));
    [histogram.count, histogram.sum]
        .into_iter()
        .chain(buckets.into_iter().filter(|bucket| bucket[2] > 0.0).flatten())
        .collect()
}

/// Converts a recorded sample or exemplar to the form of [`described`].
fn expected(sample: &Value, default_ms: i64) -> Value {
    let pairs = sample["labels"].as_object().into_iter().flatten();
    let labels = Labels::from_pairs(pairs.map(|(name, value)| {
        (&name[..], if name == "__name__" { text(value).trim_start() } else { text(value) })
    }));
    let numbers: Vec<f64> = text(&sample["histogram"])
        .split(|sign| "{}[](), :".contains(sign))
        .filter_map(|word| word.parse().ok())
        .collect();
    let value =
        text(&sample["value"]).parse::<f64>().map_or(format!("{numbers:.12?}"), |value| value.to_string());
    let time_ms = sample["timestamp_ms"].as_i64().unwrap_or(default_ms);
    let exemplars: Vec<_> =
        items(&sample["exemplars"]).iter().map(|exemplar| expected(exemplar, time_ms)).collect();
    json!([
        labels.expect("valid").to_string(),
        value,
        time_ms,
        sample["start_timestamp_ms"].as_i64().unwrap_or_default(),
        exemplars
    ])
}

fn described(round: &Round, at: usize) -> Value {
    let point = round.point(at);
    let value = if let Some(Sample::Histogram(histogram)) = &point.value {
        format!("{:.12?}", numbers_of(histogram))
    } else {
        round.values[at].to_string()
    };
    let exemplars: Vec<_> = point
        .exemplars
        .iter()
        .map(|one| json!([one.labels.to_string(), one.value.to_string(), one.timestamp.0, 0, []]))
        .collect();
    json!([round.dictionary.series(at).labels.to_string(), value, point.time_ms, point.start_ms, exemplars])
}

#[test]
fn conformance_bodies_are_read_as_prometheus_reads_them() {
    let cases = conformance::json("agent/exposition_cases.json");
    conformance::assert_compared(items(&cases).len(), 117);
    for case in items(&cases) {
        let ((round, outcome), name) = (parse(case), &case["name"]);
        if let Some(ours) = text(&case["saturn"]).strip_prefix("refuse the scrape: ") {
            assert!(outcome.is_err_and(|error| error.to_string().contains(ours)), "{name}");
            continue;
        }
        assert_eq!(outcome.is_err(), case["error"].is_string(), "{name}: {outcome:?}");
        let samples: Vec<_> = items(&case["samples"]).iter().map(|sample| expected(sample, 0)).collect();
        assert_eq!(
            (0..round.values.len()).map(|at| described(&round, at)).collect::<Vec<_>>(),
            samples,
            "{name}"
        );
        let mut families: BTreeMap<&str, Value> = BTreeMap::new();
        for entry in items(&case["metadata"]).iter().filter(|_| outcome.is_ok()) {
            let family = families
                .entry(text(&entry["metric"]))
                .or_insert(json!({"type": "unknown", "help": "", "unit": ""}));
            entry.as_object().into_iter().flatten().for_each(|(key, value)| family[key] = value.clone());
        }
        for (metric, family) in families {
            let ours = round
                .dictionary
                .iter()
                .find_map(|series| series.metadata.filter(|ours| ours.metric == metric));
            let ours = ours.map(|ours| json!({"metric": metric, "type": ours.kind.to_string(), "help": ours.help, "unit": ours.unit}));
            assert_eq!(ours, Some(family), "{name}");
        }
    }
}

#[test]
fn a_layout_holds_while_only_values_change_and_sends_an_exemplar_once() {
    let page = |line: &str| {
        let mut page = Page::default();
        page.read(format!("{line}\n# EOF").as_bytes(), Syntax::OpenMetrics, Reading::default())
            .map(|()| page)
            .expect("valid")
    };
    let mut layout = layout_of(&page("a 1"), Reading::default()).0;
    assert_eq!(["a 2 # {} 5", "b 1", "a 1 7"].map(|line| layout.fits(&page(line))), [true, false, false]);
    assert_eq!(
        ["a 2 # {} 5", "a 2 # {} 5", "a 3 # {} 6"].map(|line| layout.round(&page(line), 0, 0).details.len()),
        [1, 0, 1]
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]
    #[test]
    fn any_body_is_read_or_refused(body in r#"(# TYPE a histogram\n|# HELP |# EOF|a_bucket\{le="1"\} 1\n|a_created|a_sum|NaN| # |[a1 {}",=\\\n\r@#ä]){0,14}"#) {
        let reading = Reading { converts_classic: true, takes_start_times: true, ..Reading::default() };
        for syntax in [Syntax::Classic, Syntax::OpenMetrics, Syntax::Protobuf] {
            let mut page = Page::default();
            let _ = page.read(body.as_bytes(), syntax, reading);
            let _ = round_of(&page, reading);
        }
    }

    #[test]
    fn collectors_can_write_any_text(name in "(?s).{1,4}", value in "(?s)(.|\\\\n|\n){1,6}") {
        let mut page = Page::default();
        page.put(&[&name], &[("a", &value)], 1.0);
        let labels = Labels::from_pairs([("__name__", &name[..]), ("a", &value)])?;
        prop_assert_eq!(round_of(&page, Reading::default()).0.dictionary.series(0).labels, labels);
    }
}
