//! Tests that cost recommendations save series without changing what their readers get.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, Signal, eventually, now_ms};
use serde_json::{Value, json};

use crate::alerting::set_rules;
use crate::deploy::monitoring::demo_panel_queries;
use crate::tools::demo;

const LIMIT: Duration = Duration::from_secs(120);
const PATH: &str = "/api/v1/cardinality/recommendations";

/// The recommendations by metric: `drop`, or the grouping.
fn actions(report: &Value) -> BTreeMap<&str, String> {
    let all = report["recommendations"].as_array().into_iter().flatten();
    let action = |rule: &Value| {
        rule["grouping"].as_str().map_or("drop".into(), |kind| format!("{kind} {}", rule["labels"]))
    };
    all.map(|one| (one["metric"].as_str().unwrap_or_default(), action(&one["aggregation"]))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_reader_keeps_what_it_needs() -> Result<()> {
    let intervals = vec![("usage", Duration::from_secs(1))];
    let cluster = Cluster::start_with(ClusterOptions {
        nodes: 3,
        with_secret: true,
        intervals,
        ..ClusterOptions::default()
    })
    .await?;
    let (endpoint, now) = (cluster.endpoint(0, "shop"), now_ms());
    let samples = Vec::from_iter((-8..12).map(|step| (now + step * 15_000, (step + 10) as f64)));
    for metric in ["unused", "ruled", "fast", "shown", "queried", "detailed", "federated", "unmatched"] {
        let series = |pod: usize| {
            let [pod, code, team] = [pod, pod % 2, pod % 3].map(|value| value.to_string());
            Series::new(&[("__name__", metric), ("pod", &pod), ("code", &code), ("team", &team)], &samples)
        };
        endpoint.write(&Vec::from_iter((0..60).map(series))).await?.check(204, "")?;
    }
    let rules =
        "[{record: r, expr: 'sum by (code) (rate(ruled[5m]))'}, {alert: A, expr: 'sum(rate(fast[1m])) < 0'}]";
    set_rules(&endpoint, "n", &format!("{{name: g, rules: {rules}}}")).await?;
    let panel = json!({"type": "timeseries", "targets": [{"expr": "sum without (pod) (rate(shown[$__rate_interval]))"}]});
    endpoint
        .post_json("/api/v1/dashboards", &json!({"uid": "d", "title": "d", "panels": [panel]}))
        .await?
        .check(200, "")?;
    cluster
        .saturnctl(0, &["key", "create", "k", "--tenant=shop", "--scope=read", "--selector={team=\"1\"}"])?;
    for query in [
        "sum(increase(queried[5m]))",
        "sum(rate(detailed[5m])) / max(rate(detailed[5m]))",
        r#"missing{team="none"} unless unmatched"#,
    ] {
        cluster.endpoint(1, "shop").query(query, now).await?.complete()?;
    }
    endpoint.get("/federate", &[("match[]", "federated")]).await?.check(200, "")?;
    let expected = [
        ("queried", r#"by ["team"]"#),
        ("ruled", r#"by ["code","team"]"#),
        ("shown", r#"without ["pod"]"#),
        ("unused", "drop"),
    ];
    let expected = BTreeMap::from(expected.map(|(metric, action)| (metric, action.to_owned())));
    let check = async || {
        let report = endpoint.data(PATH, &[]).await?;
        ensure!(actions(&report) == expected, "{report}");
        Ok(Some(()))
    };
    eventually("the queries are recorded", LIMIT, check).await?;
    // The analysis itself reads metrics, which must not count.
    tokio::time::sleep(Duration::from_secs(3)).await;
    check().await?;

    let recommend =
        |more: &[&str]| cluster.saturnctl(0, &[&["metrics", "recommend", "--tenant=shop"], more].concat());
    ensure!(recommend(&[])?.contains("4 recommendations would save 225 of"));
    ensure!(recommend(&["--apply", "--dry-run"])?.contains("+    keep_input: false"));
    ensure!(recommend(&["--apply"]).is_err() && recommend(&["--apply", "--yes", "--metric=fast"]).is_err());
    let operator = endpoint.clone().with_header("Authorization", &cluster.operator_authorization()?);
    operator
        .post_form("/api/v1/admin/recommendations/shop", &[("confirm", "0".into())])
        .await?
        .check(409, "preview")?;
    check().await?;
    recommend(&["--apply", "--yes"])?;

    // A new cluster has not recorded the reads of 30 days, so a drop must be named.
    let left = recommend(&[])?;
    ensure!(left.starts_with("1 recommendation ") && left.contains("unused"), "{left}");
    let past =
        Series::new(&[("__name__", "saturn_usage_series"), ("tenant", "shop")], &[(now - 7_200_000, 1.0)]);
    cluster.endpoint(0, "saturn-usage").write(&[past]).await?.check(204, "")?;
    for (flag, is_dropped) in [("--last=3h", false), ("--last=1h", true), ("--metric=unused", true)] {
        let preview = recommend(&["--apply", "--dry-run", flag])?;
        ensure!(preview.contains("action: drop") == is_dropped, "{flag}: {preview}");
    }
    recommend(&["--apply", "--yes", "--last=1h"])?;
    ensure!(recommend(&[])?.starts_with("0 recommendations"));
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn input_is_retained_unless_the_user_chooses_to_drop_it() -> Result<()> {
    let options = ClusterOptions { nodes: 1, with_secret: true, ..ClusterOptions::default() };
    let cluster = Cluster::start_with(options).await?;
    let endpoint = cluster.endpoint(0, "shop");
    let now = now_ms();
    let samples = Vec::from_iter((-8..12).map(|step| (now + step * 15_000, (step + 10) as f64)));
    let series = |pod: usize| Series::new(&[("__name__", "orders"), ("pod", &pod.to_string())], &samples);
    endpoint.write(&Vec::from_iter((0..60).map(series))).await?.check(204, "")?;
    set_rules(&endpoint, "n", "{name: g, rules: [{record: r, expr: 'sum(rate(orders[5m]))'}]}").await?;

    // Without a terminal, the command prints the preview and declines its own prompt.
    let preview = |flags: &[&str]| -> Result<String> {
        let args = [&["metrics", "recommend", "--tenant=shop", "--apply", "--metric=orders"], flags].concat();
        Ok(String::from_utf8(cluster.saturnctl_command(0, &args).output()?.stdout)?)
    };
    let expect = async |flags: &[&str], wanted: &str| {
        eventually(wanted, LIMIT, async || {
            let text = preview(flags)?;
            ensure!(text.contains(wanted), "{flags:?}: {text}");
            Ok(Some(()))
        })
        .await
    };
    expect(&[], "retain_input: 6h").await?;
    expect(&["--retain-input=0"], "dropped at once.").await?;
    expect(&["--dry-run"], "retain_input: 6h").await?;
    expect(&["--dry-run", "--retain-input=2h"], "retain_input: 2h").await?;

    let operator = endpoint.clone().with_header("Authorization", &cluster.operator_authorization()?);
    let response = operator.post_form("/api/v1/admin/recommendations/shop", &[]).await?;
    response.check(200, r#""retainInputSeconds":21600"#)?;

    cluster.saturnctl(0, &["tenant", "set", "series_max=100", "--tenant=shop"])?;
    operator.post_form("/api/v1/admin/recommendations/shop", &[]).await?.check(409, "series_max")?;
    expect(&["--retain-input=0"], "dropped at once.").await?;
    cluster.saturnctl(0, &["tenant", "set", "series_max=1000", "--tenant=shop"])?;
    expect(&[], "retain_input: 6h").await?;

    let applied = preview(&["--yes"])?;
    ensure!(applied.contains("keep_input: false") && applied.contains("retain_input: 6h"), "{applied}");
    let rules = cluster.saturnctl(0, &["metrics", "aggregations", "--tenant=shop"])?;
    ensure!(rules.contains("retained for 6h"), "{rules}");
    cluster.finish().await
}

/// The label sets of the result of each query that has one.
async fn results(endpoint: &Endpoint, queries: &[String], time_ms: i64) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for query in queries {
        // A short lookback shows at once if a metric has ended.
        let parameters =
            [("query", &query[..]), ("time", &(time_ms / 1000).to_string()), ("lookback_delta", "20s")];
        let data = endpoint.data("/api/v1/query", &parameters).await?;
        let is_ranking = query.contains("topk") || query.contains("bottomk");
        let series = data["result"].as_array().into_iter().flatten();
        all.extend(
            series.map(|series| {
                format!("{query}: {}", if is_ranking { &Value::Null } else { &series["metric"] })
            }),
        );
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_demo_saves_a_fifth_of_its_series_and_keeps_its_results() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut demo, url) = demo::start(&dir.path().join("data"), &[]).await?;
    let endpoint = Endpoint::for_tenant(&url, "demo");
    let report = eventually("the agent has scraped everything", LIMIT, async || {
        let report = endpoint.data(PATH, &[]).await?;
        Ok((endpoint.query("count(up)", now_ms()).await?.single()? == "5").then_some(report))
    })
    .await?;
    let (found, all) = (actions(&report), report["recommendations"].as_array().context("no list")?);
    ensure!(!found.contains_key("traces_service_graph_request_total"), "the service map needs it");
    ensure!(
        found["cart_operations_total"] == r#"by ["operation"]"#
            && found["cart_debug_cache_entries"] == "drop"
    );
    let saved: u64 = all.iter().filter_map(|one| one["savedSeries"].as_u64()).sum();
    ensure!(5 * saved >= report["series"].as_u64().context("no series")?, "{report}");

    let operator = endpoint.clone().with_header(
        "Authorization",
        &saturn_proto::operator::authorization(saturn_proto::operator::LOOPBACK_SECRET),
    );
    let preview = eventually("the recommendations are applied", LIMIT, async || {
        let post = async |form: &[(&str, String)]| {
            let response = operator.post_form("/api/v1/admin/recommendations/demo", form).await?;
            response
                .check(200, "")
                .and_then(|()| Ok(serde_json::from_str::<Value>(&response.text)?["data"].take()))
        };
        // The demo is too young to drop metrics that are not named.
        let report = endpoint.data(PATH, &[]).await?;
        let mut form =
            Vec::from_iter(actions(&report).into_keys().map(|metric| ("metric", metric.to_owned())));
        let preview = post(&form).await?;
        form.push(("confirm", preview["preview"].as_str().context("no preview")?.to_owned()));
        post(&form).await.map(Some)
    });
    let (applied, applied_ms) = (preview.await?, now_ms());
    let rules = endpoint.data("/api/v1/rules", &[]).await?;
    let rules = rules["groups"]
        .as_array()
        .into_iter()
        .flatten()
        .flat_map(|group| group["rules"].as_array())
        .flatten();
    let queries = Vec::from_iter(
        rules
            .filter_map(|rule| Some(rule["query"].as_str()?.to_owned()))
            .chain(demo_panel_queries()?.into_iter().map(|(.., query)| query)),
    );
    for (metric, _) in actions(&applied).into_iter().filter(|(_, action)| action == "drop") {
        let is_read = |query: &&String| {
            query.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == metric)
        };
        ensure!(!queries.iter().any(|query| is_read(&query)), "{metric} is dropped");
    }
    let aggregated = actions(&applied)
        .into_iter()
        .filter(|(_, action)| action != "drop")
        .map(|(metric, _)| metric.to_owned());
    let aggregated = Vec::from_iter(aggregated);
    let affected = Vec::from_iter(
        queries.into_iter().filter(|query| aggregated.iter().any(|metric| query.contains(metric))),
    );
    let before = results(&endpoint, &affected, applied_ms).await?;

    // Half of the storefront's requests view a cart.
    let ratio = r#"sum(increase(cart_operations_total{operation="view", pod=""}[30s] anchored))
        / sum(increase(http_requests_total{service="storefront", code="200"}[30s] anchored))"#;
    eventually("the aggregate continues the input", LIMIT, async || {
        let time_ms = now_ms() - 30_000;
        let ratio: f64 = endpoint.query(ratio, time_ms).await?.single()?.parse()?;
        ensure!(time_ms > applied_ms + 40_000 && (0.4..0.6).contains(&ratio), "{ratio}");
        let after = results(&endpoint, &affected, time_ms).await?;
        ensure!(before.is_subset(&after), "{:?}", Vec::from_iter(before.difference(&after)));
        let input = r#"count_over_time({__name__=~"cart_.+", pod!=""}[20s])"#;
        Ok(endpoint.query(input, time_ms).await?.is_empty().then_some(()))
    })
    .await?;
    demo.signal(Signal::Interrupt)?;
    ensure!(demo.wait_end(LIMIT).await?.success(), "{}", demo.log_tail());
    Ok(())
}
