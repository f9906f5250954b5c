//! Sends oversized, deeply nested and amplifying input to every route of a node with 1 GiB of memory, while a
//! second tenant writes and queries. Large real documents must still load.

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use saturn_chaos_tests::remote_write::{Series, compress, snappy_claiming};
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, HttpResponse, LogTolerance, cpu_time, latency, now_ms,
};
use saturn_test_support::conformance;
use serde_json::{Value, json};

use crate::alerting::{configure, set_rules};
use crate::routes::{self, Route};

const MIB: usize = 1 << 20;
/// Limits of the node's CPU time for one request.
const REJECTED_WITHIN: Duration = Duration::from_secs(1);
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);
const JSON: (&str, &str) = ("content-type", "application/json");
const PROTOBUF: (&str, &str) = ("content-type", "application/x-protobuf");
const SNAPPY: (&str, &str) = ("content-encoding", "snappy");

/// One hostile input. Every route gets it.
#[derive(Default)]
struct Input {
    name: &'static str,
    parameters: Vec<(&'static str, String)>,
    headers: Vec<(&'static str, &'static str)>,
    body: Bytes,
    /// A path that reads this kind of input, and the limit that its error must name.
    expected: (&'static str, &'static str),
}

fn in_url(
    name: &'static str,
    (names, values): (&[&'static str], Vec<String>),
    expected: (&'static str, &'static str),
) -> Input {
    let pairs = names.iter().flat_map(|name| values.iter().map(|value| (*name, value.clone())));
    let range =
        [("start", "0"), ("end", "600"), ("step", "60")].map(|(name, value)| (name, value.to_owned()));
    Input { name, parameters: pairs.chain(range).collect(), expected, ..Input::default() }
}

fn in_body(
    name: &'static str,
    (headers, body): (&[(&'static str, &'static str)], impl Into<Bytes>),
    expected: (&'static str, &'static str),
) -> Input {
    Input { name, headers: headers.to_vec(), body: body.into(), expected, ..Input::default() }
}

fn list(count: usize, item: impl Fn(usize) -> Value) -> Vec<Value> {
    (0..count).map(item).collect()
}

/// A short regular expression that compiles to several megabytes.
fn large_regex(number: usize) -> String {
    format!(r"\pL{{150}}{number}")
}

fn hostile_parameters() -> Vec<Input> {
    let selectors = &["query", "match[]", "selector"];
    let join = |inner| format!(r#"label_join({inner},"a",""{})"#, r#","a""#.repeat(10));
    let replace = |inner: &str, regex: &str| format!("label_replace({inner},'b','$1','a','{regex}')");
    let joins = |depth| {
        (0..depth).fold(r#"label_replace(vector(1),"a","xxxxxxxx","","")"#.to_owned(), |inner, _| join(inner))
    };
    let matchers: Vec<String> = (0..200).map(|number| format!("a=~{:?}", large_regex(number))).collect();
    let literals = (0..10).map(|number| format!("{{a=~'[a-p][a-p][a-j]{}{number}'}}", "x".repeat(100)));
    let (work, query) = ("err-saturn-work-limit", "/api/v1/query");
    vec![
        in_url("growing labels", (&["query"], vec![joins(9)]), (query, work)),
        in_url(
            "large regexes",
            (selectors, vec![format!("{{{}}}", matchers.join(","))]),
            ("/api/v1/series", work),
        ),
        in_url(
            "capture groups",
            (&["query"], vec![replace("vector(1)", &"(x?)".repeat(4000))]),
            (query, work),
        ),
        in_url("slow match", (&["query"], vec![replace(&joins(4), &".*x.{1000}".repeat(5))]), (query, work)),
        in_url("large filters", (&["filter"], matchers), ("/api/v2/alerts", work)),
        in_url(
            "many literals",
            (&["match[]"], literals.cycle().take(300).collect()),
            ("/api/v1/labels", work),
        ),
        in_url(
            "deep query",
            (selectors, vec![format!("{}1{}", "(".repeat(3000), ")".repeat(3000))]),
            (query, "nested"),
        ),
        in_url("long query", (selectors, vec!["a".repeat(20_000)]), (query, "query_bytes_max")),
        in_url(
            "many parameters",
            (&["a"], vec![String::new(); 20_000]),
            (query, "limit of 10000 parameters"),
        ),
    ]
}

fn hostile_writes() -> Result<Vec<Input>> {
    let zeros = vec![0_u8; 64 * MIB];
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&zeros)?;
    let zstd = zstd::encode_all(&zeros[..], 1)?.repeat(32);
    let (write, otlp, decoded) = ("/api/v1/write", "/v1/metrics", "write_decoded_bytes_max");
    Ok(vec![
        in_body(
            "oversized",
            (&[JSON], Bytes::from(zeros).slice(..33 * MIB)),
            ("/api/v1/dashboards", "limit of 8 MiB"),
        ),
        in_body("gzip bomb", (&[JSON, ("content-encoding", "gzip")], gzip.finish()?), (otlp, decoded)),
        in_body("zstd bomb", (&[JSON, ("content-encoding", "zstd")], zstd), (otlp, decoded)),
        in_body("snappy bomb", (&[PROTOBUF, SNAPPY], snappy_claiming(3 << 30)), (write, decoded)),
        in_body(
            "empty messages",
            (&[PROTOBUF, SNAPPY], compress(&b"\x0a\x00".repeat(500_000))),
            ("/api/v1/read", "err-saturn-work-limit"),
        ),
    ])
}

fn hostile_documents() -> Vec<Input> {
    let objects = |count| format!("[{}{{}}]", r#"{"a":0},"#.repeat(count));
    let aliases =
        (1..12).map(|level| format!("a{level}: &a{level} [{}]\n", format!("*a{},", level - 1).repeat(9)));
    let matchers = list(100, |number| json!({"name": "a", "value": large_regex(number), "isRegex": true}));
    let [start, end] = ["2020-01-01T00:00:00Z", "2999-01-01T00:00:00Z"];
    let silence =
        json!({"matchers": matchers, "startsAt": start, "endsAt": end, "createdBy": "a", "comment": "b"});
    let upload = |config: Value| json!({"alertmanager_config": config.to_string()}).to_string();
    let slack = json!({"api_url": "https://example.com", "text": "{{ range 900000 }}{{ end }}"});
    let loops =
        json!({"route": {"receiver": "r"}, "receivers": [{"name": "r", "slack_configs": vec![slack; 200]}]});
    let route = json!({"receiver": "r", "group_by": ["a".repeat(300_000)], "routes": vec![json!({}); 5000]});
    let routes = json!({"route": route, "receivers": [{"name": "r"}]});
    let errors = json!({"name": "g".repeat(50_000), "rules": vec![json!({}); 1000]});
    let regexes =
        list(100, |number| json!({"record": "a", "expr": format!("up{{a=~`{}`}}", large_regex(number))}));
    let (work, rules, config) = ("err-saturn-work-limit", "/config/v1/rules/x", "/am/api/v1/alerts");
    [
        ("deep JSON", "[".repeat(100_000), ("/api/v2/alerts", "recursion limit")),
        ("deep YAML", "- ".repeat(100_000), (rules, "100 levels of nesting")),
        ("wide JSON", objects(130_000), ("/api/v1/dashboards", "work_memory_max")),
        ("very wide JSON", objects(1_800_000), ("/api/v2/alerts", work)),
        ("aliases", format!("a0: &a0 x\n{}", aliases.collect::<String>()), (rules, work)),
        ("regexes of a silence", silence.to_string(), ("/api/v2/silences", work)),
        ("regexes of rules", json!({"name": "g", "rules": regexes}).to_string(), (rules, work)),
        ("many errors", errors.to_string(), (rules, "more errors")),
        ("template loops", upload(loops), (config, work)),
        ("inherited routes", upload(routes), (config, work)),
    ]
    .map(|(name, body, expected)| in_body(name, (&[JSON], body), expected))
    .into()
}

/// Sends an input to a route, and checks the response and the CPU time of the node `pid`.
async fn send(endpoint: &Endpoint, pid: u32, route: &Route, input: &Input) -> Result<HttpResponse> {
    let request = endpoint.request(&route.method, &route.path_with("x"))?.query(&input.parameters);
    let request = input.headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let before = cpu_time(pid)?;
    let response = endpoint.send(request.body(input.body.clone())).await?;
    let took = cpu_time(pid)? - before;

    let HttpResponse { status, text, .. } = &response;
    let is_right = match status {
        ..400 => took < ANSWERED_WITHIN,
        // Alertmanager's API also uses 422 for a field of the wrong type.
        413 | 422 => {
            took < REJECTED_WITHIN
                && text.len() < 20_000
                && ["limit", "in body", "in path"].iter().any(|part| text.contains(part))
        }
        400..500 => took < REJECTED_WITHIN && text.len() < 20_000,
        _ => false,
    };
    ensure!(is_right, "status {status} and {} bytes after {took:?} of CPU time: {text:.300}", text.len());
    Ok(response)
}

/// Returns a line for each route and input with a wrong response.
async fn walk(endpoint: &Endpoint, pid: u32, inputs: &[Input]) -> Result<Vec<String>> {
    let (routes, mut problems) = (routes::all()?, Vec::new());
    for input in inputs {
        let mut is_named = false;
        for route in routes.iter().filter(|route| input.body.is_empty() || route.method.starts_with('P')) {
            match send(endpoint, pid, route, input).await {
                Ok(response) if route.path_with("x") == input.expected.0 && response.status >= 400 => {
                    is_named |= response.text.contains(input.expected.1);
                    if !is_named {
                        problems.push(format!("{}: {route:?}: {:.300}", input.name, response.text));
                    }
                }
                Ok(_) => {}
                Err(error) => problems.push(format!("{}: {route:?}: {error:#}", input.name)),
            }
        }
        problems.extend((!is_named).then(|| format!("{}: expected {:?}", input.name, input.expected)));
    }
    Ok(problems)
}

/// Writes and reads samples and alerts until `is_done`. Returns the number of rounds.
pub(super) async fn neighbour(endpoint: &Endpoint, is_done: &AtomicBool) -> Result<u32> {
    let mut round = 0;
    let mut slowest = Duration::ZERO;
    while !is_done.load(Ordering::Relaxed) {
        let (began, now) = (Instant::now(), now_ms());
        endpoint
            .write(&[Series::new(&[("__name__", "round")], &[(now, round.into())])])
            .await?
            .check(204, "")?;
        ensure!(endpoint.query("round{a!~'[x-z]+'}", now).await?.single()? == round.to_string());
        endpoint.get("/api/v2/alerts", &[]).await?.check(200, "[]")?;
        slowest = slowest.max(began.elapsed());
        round += 1;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    latency::report("another tenant beside hostile input", slowest);
    Ok(round)
}

#[tokio::test]
async fn an_import_ends_when_its_client_has_gone() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let endpoint = cluster.endpoint(0, "shop");
    let blank_lines = zstd::encode_all(&vec![b'\n'; 16 * MIB][..], 1)?;
    let import = |body: Vec<u8>| {
        anyhow::Ok(endpoint.request("POST", "/api/v1/import")?.header("content-encoding", "zstd").body(body))
    };
    let invalid = zstd::encode_all(&b" \r\n{\n"[..], 1)?;
    let response = endpoint.send(import([&blank_lines[..], &invalid].concat())?).await?;
    response.check(400, &format!("line {}:", 16 * MIB + 2))?;

    // The sockets hold the whole body, which expands to 1.6 GiB.
    let abandoned = import(blank_lines.repeat(100))?.timeout(Duration::from_millis(100)).send().await;
    ensure!(abandoned.is_err(), "{abandoned:?}");
    let pid = cluster.process(0)?.pid();
    let before = cpu_time(pid)?;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let took = cpu_time(pid)? - before;
    ensure!(took < REJECTED_WITHIN / 2, "the node has worked for {took:?}");
    cluster.finish().await
}

#[tokio::test]
async fn conformance_large_dashboards_load() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    for file in std::fs::read_dir(conformance::path("grafana/dashboards"))? {
        let dashboard: Value = serde_json::from_slice(&std::fs::read(file?.path())?)?;
        cluster.endpoint(0, "shop").post_json("/api/v1/dashboards", &dashboard).await?.check(200, "uid")?;
    }
    cluster.finish().await
}

/// A node runs these requests at a low priority, so other tests would starve them.
mod exclusive {
    use super::*;

    #[tokio::test]
    async fn large_documents_and_alert_batches_load() -> Result<()> {
        let cluster = Cluster::start(1).await?;
        let endpoint = cluster.endpoint(0, "shop");
        // About the size of TiKV's dashboard.
        let panel = |number| json!({"title": format!("panel {number}"), "targets": vec![json!({"expr": "x".repeat(200)}); 20]});
        let dashboard = json!({"uid": "large", "title": "Large", "panels": list(700, panel)});
        endpoint.post_json("/api/v1/dashboards", &dashboard).await?.check(200, "")?;
        endpoint.get("/api/v1/dashboards/large", &[]).await?.check(200, "panel 699")?;
        let rule = |number| {
            let expr = format!("sum by (pod) (rate(errors{{job=~'.*api-{number}.*', code=~'5..'}}[5m])) > 1");
            let annotations =
                json!({"summary": "{{ $labels.pod }} fails {{ $value | humanize }} requests per second"});
            json!({"alert": format!("Errors{number}"), "expr": expr, "for": "5m", "annotations": annotations})
        };
        set_rules(
            &endpoint,
            "all",
            &json!({"name": "g", "interval": "1h", "rules": list(500, rule)}).to_string(),
        )
        .await?;
        let routes = list(
            500,
            |number| json!({"receiver": format!("r{number}"), "matchers": [format!("team=~t{number}-.*")]}),
        );
        let slack = json!([{"api_url": "https://example.com"}]);
        let mut receivers = list(500, |number| json!({"name": format!("r{number}"), "slack_configs": slack}));
        receivers.push(json!({"name": "nobody"}));
        configure(
            &endpoint,
            &json!({"route": {"receiver": "nobody", "routes": routes}, "receivers": receivers}).to_string(),
        )
        .await?;
        let alert = |number| json!({"labels": {"alertname": "Down", "pod": format!("web-{number}")}, "annotations": {"text": "x".repeat(200)}});
        endpoint.post_json("/api/v2/alerts", &list(5000, alert).into()).await?.check(200, "")?;
        endpoint.get("/api/v2/alerts", &[]).await?.check(200, "web-4999")?;
        cluster.finish().await
    }

    mod system {
        use super::*;

        #[tokio::test]
        async fn every_route_survives_hostile_input() -> Result<()> {
            let inputs: Vec<Input> = [hostile_parameters(), hostile_writes()?, hostile_documents()]
                .into_iter()
                .flatten()
                .collect();
            let mut cluster = Cluster::start_with(ClusterOptions {
                nodes: 1,
                with_secret: true,
                memory_bytes_max: Some(1 << 30),
                extra_args: vec!["--web.enable-admin-api".to_owned()],
                ..ClusterOptions::default()
            })
            .await?;
            cluster.tolerate(LogTolerance::Warnings);
            let noisy =
                cluster.endpoint(0, "noisy").with_header("Authorization", &cluster.operator_authorization()?);
            let (quiet, is_done) = (cluster.endpoint(0, "quiet"), AtomicBool::new(false));
            noisy
                .write(&[Series::new(&[("__name__", "up"), ("a", "x")], &[(0, 1.0), (now_ms(), 1.0)])])
                .await?;
            let pid = cluster.pid(0)?;
            let walking = async {
                let problems = walk(&noisy, pid, &inputs).await;
                is_done.store(true, Ordering::Relaxed);
                problems
            };
            let (problems, rounds) = tokio::join!(walking, neighbour(&quiet, &is_done));
            let problems = problems?;
            ensure!(problems.is_empty(), "{}", problems.join("\n"));
            ensure!(rounds.context("the second tenant")? >= 10);
            cluster.finish().await
        }
    }
}
