//! Runs the conformance cases directly against the decoders, and checks that damaged input causes no panic.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use saturn_formats::decoders::{
    ContentEncoding, ExpositionFormat, IngestFormat, Points, Statsd, StatsdDialect, fuzz,
};
use saturn_formats::prometheus::relabel::{LabelMap, RelabelRule, relabel};
use saturn_model::MemoryPool;
use saturn_test_support::conformance::assert_compared;
use serde_json::{Value, json};

use super::expected::{
    CompareMode, bytes, compare, empty_points, files, items, otlp_settings, read, samples, text,
};

/// Runs all cases of a table, and reports every one that fails.
#[track_caller]
fn each_case(file: &str, expected: usize, check: impl Fn(&Value) -> Result<()>) -> Result<()> {
    let cases = read(file)?;
    let failed: Vec<_> = items(&cases)
        .iter()
        .filter_map(|case| Some(format!("{} {}: {:#}", case["name"], case["line"], check(case).err()?)))
        .collect();
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    assert_compared(items(&cases).len(), expected);
    Ok(())
}

/// Translates a rejection reason of the recorded Influx, Graphite and StatsD cases to Saturn's wording.
fn reason(recorded: &Value) -> &str {
    match text(recorded) {
        "a counter cannot fall" => "counter value must not be negative",
        "invalid rate" => "invalid sample rate",
        "more than three parts" => "too many fields: expected name, value and timestamp",
        "no name" => "missing metric name",
        "no type" => "missing metric type",
        "no value" => "missing value",
        "something follows the timestamp" => "unexpected text after the timestamp",
        "unknown type" => "unknown metric type",
        other => other,
    }
}

fn check(points: &Points, wanted: &Value, rejected: usize) -> Result<()> {
    ensure!(points.skipped.count == rejected, "{:?}", points.skipped);
    let found: BTreeMap<_, _> = points
        .metadata
        .iter()
        .map(|(name, said)| (name, [said.kind.to_string(), said.help.clone(), said.unit.clone()]))
        .collect();
    for (name, said) in wanted["metadata"].as_object().into_iter().flatten() {
        let is_stored = items(&wanted["stored"])
            .iter()
            .any(|sample| text(&sample["labels"]["__name__"]).starts_with(name));
        ensure!(
            !is_stored
                || found
                    .get(name)
                    .is_some_and(|found| *found == ["type", "help", "unit"].map(|key| text(&said[key]))),
            "{name}: {found:?}"
        );
    }
    compare(&samples(points), items(&wanted["stored"]), CompareMode::Decoded)
}

#[test]
fn lines_of_influx_and_graphite() -> Result<()> {
    let influx = IngestFormat::Influx { precision_ns: Some(1_000_000_000), database: Default::default() };
    for (file, expected, format) in
        [("influx-cases.json", 52, influx), ("graphite-cases.json", 26, IngestFormat::Graphite)]
    {
        each_case(file, expected, |case| {
            let mut points = empty_points(json!({}))?;
            format.decode(text(&case["line"]).as_bytes(), &mut points)?;
            ensure!(
                points.skipped.messages.concat().ends_with(reason(&case["refused"])),
                "{:?}",
                points.skipped
            );
            check(&points, case, case["refused"].is_string().into())
        })?;
    }
    Ok(())
}

#[test]
fn pushed_text() -> Result<()> {
    each_case("text-cases.json", 23, |case| {
        let syntax = if text(&case["content_type"]).contains("openmetrics") {
            ExpositionFormat::OpenMetrics
        } else {
            ExpositionFormat::Classic
        };
        let mut points = empty_points(json!({}))?;
        IngestFormat::Text(syntax).decode(text(&case["body"]).as_bytes(), &mut points)?;
        check(&points, case, items(&case["refused_lines"]).len())
    })
}

#[test]
fn datagrams_of_statsd() -> Result<()> {
    each_case("statsd-cases.json", 29, |case| {
        let (mut points, mut statsd) =
            (empty_points(json!({}))?, Statsd::new(StatsdDialect::Statsd, 1 << 20));
        items(&case["datagrams"])
            .iter()
            .try_for_each(|datagram| statsd.decode(text(datagram).as_bytes(), &mut points))?;
        statsd.flush(&mut points)?;
        let rejected = items(&case["refused"])
            .iter()
            .map(|one| format!("unable to parse '{}': {}", text(&one["line"]), reason(&one["reason"])));
        ensure!(
            rejected.eq(points.skipped.messages.clone())
                && points.skipped.ignored == items(&case["ignored"]).len(),
            "{:?}",
            points.skipped
        );
        compare(&samples(&points), items(&case["stored_after_one_interval"]), CompareMode::Stored)
    })
}

/// Nodes accumulate deltas, so for such cases only the first request is checked here. `recorded.rs` checks
/// the rest.
#[test]
fn translation_of_otlp() -> Result<()> {
    each_case("otlp-cases.json", 67, |case| {
        let count = if case["settings"]["delta"] == "cumulative" { 1 } else { usize::MAX };
        items(&case["requests"]).iter().zip(items(&case["expect"])).take(count).try_for_each(
            |(request, wanted)| {
                let mut points = empty_points(otlp_settings(case))?;
                IngestFormat::OtlpJson.decode(request.to_string().as_bytes(), &mut points)?;
                check(
                    &points,
                    wanted,
                    wanted["rejected_data_points"].as_u64().context("a count")?.try_into()?,
                )
            },
        )
    })
}

fn unpacked(file: &str) -> Result<Vec<u8>> {
    let (body, memory) = (bytes(file)?, MemoryPool::unlimited().empty_reservation());
    let encodings =
        [ContentEncoding::Gzip, ContentEncoding::Snappy, ContentEncoding::Zstd, ContentEncoding::Deflate];
    Ok(encodings
        .iter()
        .find_map(|encoding| encoding.decompress(&body, 1 << 20, &memory).ok())
        .unwrap_or(body))
}

#[test]
fn start_times_and_exemplars_of_protobuf() -> Result<()> {
    for (name, format) in
        [("remote-write-2", IngestFormat::RemoteWrite2), ("otlp-python-http", IngestFormat::Otlp)]
    {
        let (mut points, case) = (empty_points(json!({}))?, read(&format!("{name}.json"))?);
        format.decode(&unpacked(&format!("{name}.bin"))?, &mut points)?;
        check(&points, case["expect"].get(0).unwrap_or(&case), 0).context(name)?;
    }
    Ok(())
}

#[test]
fn relabel_rules() -> Result<()> {
    each_case("../agent/relabel_cases.json", 101, |case| {
        let scheme = case["scheme"]
            .as_str()
            .map_or_else(String::new, |scheme| format!("name_validation_scheme: {scheme}, "));
        let rules = serde_saphyr::from_str::<Vec<RelabelRule>>(
            &text(&case["config"]).replace("- {", &format!("- {{{scheme}")),
        );
        ensure!(rules.is_err() == case["config_error"].is_string(), "{rules:?}");
        let Ok(rules) = rules else { return Ok(()) };
        let mut labels: LabelMap<'_> = serde_json::from_value(case["input"].clone())?;
        labels.retain(|_, value| !value.is_empty());
        let found = if relabel(&rules, &mut labels) { json!(labels) } else { Value::Null };
        ensure!(found == case["expect"], "{found} instead of {}", case["expect"]);
        Ok(())
    })
}

#[test]
fn no_damage_makes_a_decoder_panic() -> Result<()> {
    let mut seeds = files(".bin")?.iter().map(|file| unpacked(file)).collect::<Result<Vec<_>>>()?;
    for file in files("-cases.json")? {
        for case in items(&read(&file)?) {
            seeds.extend(
                [&case["line"], &case["body"], &case["datagrams"][0]]
                    .iter()
                    .filter_map(|text| Some(text.as_str()?.into())),
            );
            seeds.extend(items(&case["requests"]).iter().map(|request| request.to_string().into_bytes()));
        }
    }
    assert_compared(seeds.len(), 236);
    let mut random = fastrand::Rng::with_seed(5);
    let mut below = |end: usize| random.usize(..end);
    for seed in seeds.iter().filter(|seed| !seed.is_empty()).cycle().take(10_000) {
        let mut body = seed.clone();
        for _ in 0..=below(3) {
            let (at, from) = (below(body.len()), below(seed.len()));
            match below(4) {
                0 => body[at] = below(256) as u8,
                1 => body.truncate(at + 1),
                2 => _ = body.splice(at..at, *b"99999999999999999"),
                _ => _ = body.splice(at..=at, seed[from..].iter().take(1 + below(12)).copied()),
            }
        }
        fuzz(&body);
    }
    Ok(())
}
