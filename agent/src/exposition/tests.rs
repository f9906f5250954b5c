//! Tests of exposition parsing, including cases recorded from Prometheus's parser.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use proptest::prelude::*;
use saturn_formats::collection::Collection;
use saturn_formats::decoders::PointValue as Sample;
use saturn_model::{Histogram, Labels};
use saturn_test_support::conformance;
use serde_json::{Value, json};

use super::layout::{DictionaryPool, Layout, SelectedSeries, labels_of};
use super::*;

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn layout_of(exposition: &Exposition, options: ParseOptions) -> (Layout, anyhow::Result<()>) {
    let ((series, parsed), mut kept) = (exposition.series(options), SelectedSeries::default());
    series.iter().for_each(|one| kept.push(labels_of(&one.labels()), one.clone()));
    (Layout::new(exposition, kept, Vec::new(), &DictionaryPool::default()), parsed)
}

fn collection_of(exposition: &Exposition, options: ParseOptions) -> (Collection, anyhow::Result<()>) {
    let (mut layout, parsed) = layout_of(exposition, options);
    (layout.collection(exposition, 0, 0), parsed)
}

fn parse(case: &Value) -> (Collection, anyhow::Result<()>) {
    let [takes_native, keeps_classic, converts_classic, takes_start_times] =
        ["native_histograms", "keep_classic", "convert_classic_to_custom_buckets", "read_start_times"]
            .map(|key| case[key] == true);
    let (options, mut exposition) = (
        ParseOptions {
            native_histograms: takes_native,
            keep_classic_histograms: keeps_classic,
            convert_classic_histograms: converts_classic,
            start_timestamps: takes_start_times,
            ..ParseOptions::default()
        },
        Exposition::default(),
    );
    let body =
        [text(&case["body"]).into(), BASE64_STANDARD.decode(text(&case["body_base64"])).expect("base64")]
            .concat();
    let syntax = syntax_of(text(&case["content_type"]), syntax_of(text(&case["fallback_type"]), None).ok());
    let read = syntax.and_then(|syntax| exposition.parse(&body, syntax, options));
    let (collection, parsed) = collection_of(&exposition, options);
    (collection, parsed.and(read))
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

fn described(collection: &Collection, at: usize) -> Value {
    let point = collection.point(at);
    let value = if let Some(Sample::Histogram(histogram)) = &point.value {
        format!("{:.12?}", numbers_of(histogram))
    } else {
        collection.values[at].to_string()
    };
    let exemplars: Vec<_> = point
        .exemplars
        .iter()
        .map(|one| json!([one.labels.to_string(), one.value.to_string(), one.timestamp.0, 0, []]))
        .collect();
    json!([
        collection.dictionary.series(at).labels.to_string(),
        value,
        point.time_ms,
        point.start_ms,
        exemplars
    ])
}

#[test]
fn conformance_bodies_are_parsed_like_prometheus() {
    let cases = conformance::json("agent/exposition_cases.json");
    conformance::assert_compared(items(&cases).len(), 117);
    for case in items(&cases) {
        let ((collection, outcome), name) = (parse(case), &case["name"]);
        if let Some(ours) = text(&case["saturn"]).strip_prefix("refuse the scrape: ") {
            assert!(outcome.is_err_and(|error| error.to_string().contains(ours)), "{name}");
            continue;
        }
        assert_eq!(outcome.is_err(), case["error"].is_string(), "{name}: {outcome:?}");
        let samples: Vec<_> = items(&case["samples"]).iter().map(|sample| expected(sample, 0)).collect();
        assert_eq!(
            (0..collection.values.len()).map(|at| described(&collection, at)).collect::<Vec<_>>(),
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
            let ours = collection
                .dictionary
                .iter()
                .find_map(|series| series.metadata.filter(|ours| ours.metric == metric));
            let ours = ours.map(|ours| json!({"metric": metric, "type": ours.kind.to_string(), "help": ours.help, "unit": ours.unit}));
            assert_eq!(ours, Some(family), "{name}");
        }
    }
}

#[test]
fn layout_is_reused_for_new_values_and_exemplars_are_sent_once() {
    let exposition = |line: &str| {
        let mut exposition = Exposition::default();
        exposition
            .parse(
                format!("{line}\n# EOF").as_bytes(),
                ExpositionFormat::OpenMetrics,
                ParseOptions::default(),
            )
            .map(|()| exposition)
            .expect("valid")
    };
    let mut layout = layout_of(&exposition("a 1"), ParseOptions::default()).0;
    assert_eq!(
        ["a 2 # {} 5", "b 1", "a 1 7"].map(|line| layout.matches(&exposition(line))),
        [true, false, false]
    );
    assert_eq!(
        ["a 2 # {} 5", "a 2 # {} 5", "a 3 # {} 6"]
            .map(|line| layout.collection(&exposition(line), 0, 0).details.len()),
        [1, 0, 1]
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]
    #[test]
    fn arbitrary_bodies_are_parsed_or_rejected(body in r#"(# TYPE a histogram\n|# HELP |# EOF|a_bucket\{le="1"\} 1\n|a_created|a_sum|NaN| # |[a1 {}",=\\\n\r@#ä]){0,14}"#) {
        let options = ParseOptions { convert_classic_histograms: true, start_timestamps: true, ..ParseOptions::default() };
        for syntax in [ExpositionFormat::Classic, ExpositionFormat::OpenMetrics, ExpositionFormat::Protobuf] {
            let mut exposition = Exposition::default();
            let _ = exposition.parse(body.as_bytes(), syntax, options);
            let _ = collection_of(&exposition, options);
        }
    }

    #[test]
    fn collectors_can_write_any_string(name in "(?s).{1,4}", value in "(?s)(.|\\\\n|\n){1,6}") {
        let mut exposition = Exposition::default();
        exposition.put(&[&name], &[("a", &value)], 1.0);
        let labels = Labels::from_pairs([("__name__", &name[..]), ("a", &value)])?;
        prop_assert_eq!(collection_of(&exposition, ParseOptions::default()).0.dictionary.series(0).labels, labels);
    }
}

#[test]
fn metadata_after_the_samples_applies() {
    let body = "# HELP a First.\na 1\nb_bucket{le=\"1\"} 1\nb_count 1\nc_count 1\n# TYPE b histogram\n\
                # TYPE c gauge\n# TYPE a counter\nb_sum 1\n";
    let mut exposition = Exposition::default();
    exposition.parse(body.as_bytes(), ExpositionFormat::Classic, ParseOptions::default()).expect("valid");
    let describe = |one: series::ExposedSeries| {
        one.metadata
            .map_or("-".to_owned(), |family| format!("{} {:?} {}", family.metric, family.kind, family.help))
    };
    assert_eq!(
        exposition.series(ParseOptions::default()).0.into_iter().map(describe).collect::<Vec<_>>(),
        ["a Counter First.", "b Histogram ", "b Histogram ", "-", "b Histogram "]
    );
}

#[test]
fn the_way_a_text_is_saved_does_not_change_its_series() {
    let plain = "# TYPE a gauge\na{town=\"Köln\"} 1\n";
    let parsed = |bytes: &[u8], is_scrape| {
        let mut exposition = Exposition::default();
        if is_scrape {
            exposition.parse(bytes, ExpositionFormat::Classic, ParseOptions::default())
        } else {
            exposition.parse_user_text(bytes)
        }
        .map(|()| (exposition.shape_hash(), exposition.values))
        .map_err(|error| error.to_string())
    };
    let (expected, marked) = (parsed(plain.as_bytes(), true), format!("\u{feff}{plain}"));
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for is_scrape in [false, true] {
        assert_eq!(parsed(marked.as_bytes(), is_scrape), expected);
        assert_eq!(parsed(&utf16, is_scrape), expected);
        let error = parsed(b"a 1\nb{town=\"K\xf6ln\"} 1\n", is_scrape).expect_err("Windows-1252");
        assert!(error.starts_with("line 2: invalid UTF-8"), "{error}");
    }
    assert_eq!(parsed(plain.replace('\n', "\r\n").replace(' ', "\u{a0}").as_bytes(), false), expected);
}

#[test]
fn bounds_can_stay_as_prometheus_2_stored_them() {
    let body = b"# TYPE a histogram\na_bucket{le=\"1\"} 1\n# TYPE b summary\nb{quantile=\"0\"} 1\n";
    for (verbatim_bounds, expected) in [(false, ["1.0", "0.0"]), (true, ["1", "0"])] {
        let options = ParseOptions { verbatim_bounds, ..ParseOptions::default() };
        let mut exposition = Exposition::default();
        exposition.parse(body, ExpositionFormat::Classic, options).expect("valid");

        let (series, _) = exposition.series(options);
        assert_eq!(series[0].labels()["le"], expected[0]);
        assert_eq!(series[1].labels()["quantile"], expected[1]);
    }
}
