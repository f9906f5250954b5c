//! Compares queries across two regions with one cluster that holds all their data.

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use saturn_chaos_tests::remote_write::{NativeHistogram, Series, compress, put_histograms};
use saturn_chaos_tests::{
    Cluster, Endpoint, QueryResponse, REGION_NAMES, SeriesOrder, TwoRegions, compare, eventually,
    in_private_network, now_ms,
};
use serde_json::json;

use crate::regions::{LIMIT, TENANT, options, query_all, write};

const QUERIES: usize = 1000;
const SPAN_MS: i64 = 1_800_000;

/// Writes a region's series to it, and with the label `__region__` to the reference. Most label sets exist in both
/// regions. Series have gaps, resets and stale markers.
async fn load(
    rng: &mut fastrand::Rng,
    region: &str,
    [own, reference]: [&Endpoint; 2],
    start_ms: i64,
) -> Result<()> {
    let (mut all, mut histograms) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for number in 0..36 {
        let (job, instance) = (format!("j{}", number / 3 % 3), format!("i{}", number / 9));
        let name = ["requests_total", "temperature", "latency"][number % 3];
        let labels = [("__name__", name), ("__region__", region), ("instance", &instance), ("job", &job)];
        let (gap, phase, mut value) = (rng.i64(0..120), rng.i64(0..15_000), 0.0);
        let mut samples = Vec::new();
        for step in (0..120).filter(|step| !(gap + 1..gap + 30).contains(step)) {
            value = if rng.u8(..) < 4 || name == "temperature" {
                rng.f64() * 50.0
            } else {
                value + rng.f64() * 9.0
            };
            let is_stale = step == gap && number % 2 == 0 && name != "latency";
            samples.push((
                start_ms + step * 15_000 + phase,
                if is_stale { f64::from_bits(saturn_model::STALE_NAN_BITS) } else { value },
            ));
        }
        if rng.u8(..) < 40 {
            continue;
        }
        for (at, labels) in [&[labels[0], labels[2], labels[3]][..], &labels].into_iter().enumerate() {
            if name != "latency" {
                all[at].push(Series::new(labels, &samples));
                continue;
            }
            let histogram = |(timestamp_ms, value): &(i64, f64)| {
                let buckets = vec![value.floor(), (value / 2.0).floor()];
                NativeHistogram {
                    timestamp_ms: *timestamp_ms,
                    count: buckets.iter().sum(),
                    sum: *value,
                    buckets,
                    ..NativeHistogram::default()
                }
            };
            put_histograms(
                &mut histograms[at],
                labels,
                &[],
                &samples.iter().map(histogram).collect::<Vec<_>>(),
            );
        }
    }
    for (at, endpoint) in [own, reference].into_iter().enumerate() {
        write(endpoint, &all[at]).await?;
        endpoint.write_body(compress(&histograms[at])).await?.check(204, "")?;
    }
    Ok(())
}

fn pick<'a>(rng: &mut fastrand::Rng, choices: &[&'a str]) -> &'a str {
    choices[rng.usize(..choices.len())]
}

fn selector(rng: &mut fastrand::Rng, name: &str) -> String {
    let matchers = [
        "",
        "",
        "",
        r#"job="j1""#,
        r#"instance=~"i[02]""#,
        r#"__region__="us""#,
        r#"__region__!~"u.",job!="j0""#,
    ];
    format!("{name}{{{}}}", pick(rng, &matchers))
}

/// An expression with the labels of the series, and values that are all different.
fn operand(rng: &mut fastrand::Rng) -> String {
    let [counter, gauge] = ["requests_total", "temperature"].map(|name| selector(rng, name));
    let time = pick(rng, &["", "", "", " offset 2m", " @ end()"]);
    match rng.u8(..9) {
        0 | 1 => format!("{gauge}{time}"),
        2 | 3 => format!("{}({counter}[2m]{time})", pick(rng, &["rate", "increase", "irate"])),
        4 => format!("{}({gauge}[3m])", pick(rng, &["avg_over_time", "max_over_time", "last_over_time"])),
        5 => format!("{counter} / {} {gauge}", pick(rng, &["", "on (job, instance, __region__)"])),
        6 => format!("abs({gauge}) > 20 or {counter} * 2"),
        7 => format!("{gauge} - on (job) group_left () avg by (job) (requests_total)"),
        _ => format!("quantile_over_time(scalar(count({counter})) / 100, {gauge}[2m])"),
    }
}

fn aggregation(rng: &mut fastrand::Rng, operand: &str) -> String {
    let groupings = [
        "",
        "by (job)",
        "by (__region__)",
        "by (job, __region__)",
        "without (instance)",
        "without (__region__)",
    ];
    let grouping = pick(rng, &groupings);
    let (op, parameter) = match pick(
        rng,
        &["sum", "sum", "avg", "min", "max", "count", "group", "stdvar", "topk", "bottomk", "quantile"],
    ) {
        op @ ("topk" | "bottomk") => (op, "2, "),
        op @ "quantile" => (op, "0.7, "),
        op => (op, ""),
    };
    format!("{op} {grouping} ({parameter}{operand})")
}

fn random_query(rng: &mut fastrand::Rng) -> String {
    let (inner, latency) = (operand(rng), selector(rng, "latency"));
    let first = aggregation(rng, &inner);
    match rng.u8(..12) {
        0 => format!("{} / on () group_left () max({})", first, operand(rng)),
        1 => format!("{}({first})", pick(rng, &["sum", "max by (job)", "count"])),
        2 => format!("max_over_time(({first})[5m:1m])"),
        3 => format!("histogram_sum({} by (job) (rate({latency}[3m])))", pick(rng, &["sum", "avg"])),
        4 => format!("histogram_quantile(0.9, sum(rate({latency}[3m])))"),
        5 => format!("{first} or absent({}) or vector(0)", selector(rng, "missing")),
        6 => format!(r#"sum by (place) (label_replace({inner}, "place", "$1", "__region__", "(.).*"))"#),
        _ => first,
    }
}

async fn compare_query(
    endpoints: [&Endpoint; 2],
    query: String,
    (time_ms, is_range): (i64, bool),
) -> Result<bool> {
    let seconds = |ms: i64| (ms / 1000).to_string();
    let (path, mut form) = match is_range {
        true => (
            "/api/v1/query_range",
            vec![("start", seconds(time_ms - 600_000)), ("end", seconds(time_ms)), ("step", "47".into())],
        ),
        false => ("/api/v1/query", vec![("time", seconds(time_ms))]),
    };
    // The reference has no region name, so it ignores the parameter.
    form.extend([("query", query.clone()), ("regions", "*".into())]);
    let run = async |endpoint: &Endpoint| QueryResponse::parse(&endpoint.post_form(path, &form).await?.text);
    let (expected, actual) = (
        run(endpoints[0]).await.with_context(|| query.clone())?,
        run(endpoints[1]).await.with_context(|| query.clone())?,
    );
    compare(&expected, &actual, SeriesOrder::Any)
        .with_context(|| format!("{form:?}: {:?}", actual.warnings))?;
    Ok(!expected.is_empty())
}

async fn check_lists(endpoint: &Endpoint, reference: &Endpoint) -> Result<()> {
    for path in
        ["/api/v1/series", "/api/v1/labels", "/api/v1/label/job/values", "/api/v1/label/__region__/values"]
    {
        for selector in [r#"{job=~"j.+"}"#, r#"temperature{__region__="us"}"#] {
            let parameters = [("match[]", selector), ("regions", "eu,us")];
            let (expected, actual) =
                (reference.data(path, &parameters[..1]).await?, endpoint.data(path, &parameters).await?);
            ensure!(
                expected == actual && actual != json!([]),
                "{path} {selector}: expected {expected}, got {actual}"
            );
        }
    }
    ensure!(
        endpoint.data("/api/v1/label/__region__/values", &[]).await? == json!([]),
        "a local list has regions"
    );
    endpoint.get("/api/v1/labels", &[("regions", "asia")]).await?.check(400, "expected eu, us, *")?;
    endpoint
        .get("/federate", &[("match[]", "up"), ("regions", "*")])
        .await?
        .check(400, "reads only the region")
}

#[test]
fn queries_across_regions_equal_those_of_one_cluster() -> Result<()> {
    in_private_network(async |network| {
        let (regions, reference) =
            tokio::try_join!(TwoRegions::start(&network, [options(), options()]), Cluster::start(1))?;
        let (mut rng, start_ms, expected) =
            (fastrand::Rng::with_seed(51), now_ms() - SPAN_MS - 20_000, reference.endpoint(0, TENANT));
        for (name, cluster) in REGION_NAMES.into_iter().zip(&regions.clusters) {
            load(&mut rng, name, [&cluster.endpoint(0, TENANT), &expected], start_ms).await?;
        }
        let endpoints: Vec<Endpoint> =
            (0..6).map(|at| regions.clusters[at / 3].endpoint(at % 3, TENANT)).collect();
        let comparisons = (0..QUERIES).map(|number| {
            let time = (start_ms + rng.i64(SPAN_MS / 3..SPAN_MS), rng.bool());
            compare_query([&expected, &endpoints[number % 6]], random_query(&mut rng), time)
        });
        let have_results: Vec<bool> = stream::iter(comparisons).buffer_unordered(8).try_collect().await?;
        let count = have_results.into_iter().filter(|has_result| *has_result).count();
        ensure!(count > QUERIES * 8 / 10, "only {count} queries have results");
        let eu = &endpoints[0];
        check_lists(eu, &expected).await?;

        // First the requests time out, and then the failed checks make them fail at once.
        regions.network.set_cut(true);
        let all = "count by (__region__) (count_over_time(temperature[1h]))";
        let partial = query_all(eu, all).await?;
        ensure!(
            partial.series().len() == 1 && partial.warnings.concat().contains("region us"),
            "{partial:?}"
        );
        let strict = [("query", all), ("regions", "*")];
        eu.get("/api/v1/query", &strict).await?.check(503, "region us")?;
        eu.get("/api/v1/labels", &strict).await?.check(503, "region us")?;
        query_all(eu, r#"count(temperature{__region__="eu"})"#).await?.complete()?;
        eventually("doctor names the region", LIMIT, async || {
            Ok(regions.clusters[0]
                .findings(0)
                .await?
                .iter()
                .any(|[subject, ..]| subject == "region us")
                .then_some(()))
        })
        .await?;
        regions.network.set_cut(false);
        eventually("the region is back", LIMIT, async || query_all(eu, all).await?.complete().map(Some))
            .await?;
        tokio::try_join!(regions.finish(), reference.finish()).map(drop)
    })
}
