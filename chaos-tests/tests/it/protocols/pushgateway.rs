//! Tests the groups of the Pushgateway routes.

use anyhow::{Result, ensure};
use prost::Message as _;
use saturn_chaos_tests::{Endpoint, HttpResponse, eventually, now_ms};
use saturn_formats::prometheus::client_model::{CONTENT_TYPE, Family, HISTOGRAM, Histogram, Metric};
use serde_json::json;

use super::{LIMIT, cluster_with, wait_for_value};

async fn push(endpoint: &Endpoint, method: &str, job: &str, body: &str) -> Result<HttpResponse> {
    eventually("the group has a leader", LIMIT, async || {
        let request = endpoint.request(method, &format!("/metrics/job/{job}"))?.body(body.to_owned());
        Ok(Some(endpoint.send(request).await?).filter(|response| response.status != 503))
    })
    .await
}

async fn push_native_histogram(endpoint: &Endpoint) -> Result<HttpResponse> {
    let histogram = Histogram { count: 3, zero_count: 3, zero_threshold: 0.001, ..Histogram::default() };
    let metrics = vec![Metric { histogram: Some(histogram), ..Metric::default() }];
    let family = Family { name: "latency".into(), kind: HISTOGRAM, metrics, ..Family::default() };
    let request = endpoint.request("PUT", "/metrics/job/go")?.header("content-type", CONTENT_TYPE);
    endpoint.send(request.body(family.encode_length_delimited_to_vec())).await
}

/// The names of a job's current series, each followed by its label `n`.
async fn current(endpoint: &Endpoint, job: &str) -> Result<String> {
    let result = endpoint.query(&format!("{{job='{job}'}}"), now_ms() + 1000).await?.complete()?;
    let name = |series: &serde_json::Value| {
        ["__name__", "n"].map(|key| series["metric"][key].as_str().unwrap_or_default()).concat()
    };
    let mut names: Vec<String> = result.series().iter().map(name).collect();
    names.sort();
    Ok(names.join(" "))
}

#[tokio::test]
async fn pushes_replace_their_group_and_are_kept_alive_across_a_restart() -> Result<()> {
    let mut cluster = cluster_with(&[json!({})]).await?;
    let shop = cluster.endpoint(0, "shop");
    push(&shop, "PUT", "other", "a 1\n").await?.check(200, "")?;
    for (method, body, status, wanted) in [
        ("PUT", "a{n=\"1\"} 1\na{n=\"2\"} 1\nb 1\n", 200, "a1 a2 b push_time_seconds"),
        ("POST", "a{n=\"3\"} 1\n", 200, "a3 b push_time_seconds"),
        ("PUT", "c 1\ninvalid\n", 400, "a3 b c push_time_seconds"),
        ("PUT", "b 2\n", 200, "b push_time_seconds"),
        ("DELETE", "", 202, ""),
        ("PUT", "b 1\n", 200, "b push_time_seconds"),
    ] {
        push(&shop, method, "backup", body).await?.check(status, "")?;
        let found = current(&shop, "backup").await?;
        ensure!(found == wanted, "{found} after {method} {body}");
    }
    ensure!(current(&shop, "other").await? == "a push_time_seconds");

    cluster.saturnctl(0, &["tenant", "set", "--tenant", "shop", "push_keep_alive=0"])?;
    push(&shop, "PUT", "once", "o 1\n").await?.check(200, "")?;
    cluster.saturnctl(
        0,
        &["tenant", "set", "--tenant", "shop", "push_keep_alive=1s", "pushed_bytes_max=2000"],
    )?;
    push(&shop, "PUT", "backup", "b 7\n").await?.check(200, "")?;
    push_native_histogram(&shop).await?.check(200, "")?;
    let large: Vec<String> = (0..200).map(|number| format!("large{number} 1\n")).collect();
    push(&shop, "PUT", "backup", &large.concat()).await?.check(400, "pushed_bytes_max")?;
    cluster.kill9(0)?;
    let killed = now_ms() as f64 / 1000.0;
    cluster.restart(0).await?;
    wait_for_value(&shop, &format!("b and timestamp(b) > {killed}"), "7").await?;
    wait_for_value(&shop, &format!("push_time_seconds{{job='backup'}} < bool {killed}"), "1").await?;
    wait_for_value(&shop, &format!("histogram_count(latency) and timestamp(latency) > {killed}"), "3")
        .await?;
    // The first group was pushed with the default setting, and the second while it was off.
    wait_for_value(&shop, &format!("a{{job='other'}} and timestamp(a) > {killed}"), "1").await?;
    wait_for_value(&shop, "count_over_time(o[1h])", "1").await?;

    push(&shop, "DELETE", "backup", "").await?.check(202, "")?;
    push(&shop, "PUT", "witness", "w 1\n").await?.check(200, "")?;
    wait_for_value(&shop, "count_over_time(w[1h]) > bool 2", "1").await?;
    ensure!(current(&shop, "backup").await?.is_empty(), "a deleted group is kept alive");
    cluster.finish().await
}

#[tokio::test]
async fn values_are_kept_alive_as_they_are_stored_and_as_new_rules_allow() -> Result<()> {
    let cluster = cluster_with(&[json!({})]).await?;
    let shop = cluster.endpoint(0, "shop");
    let set_rules = |rules: &str| {
        let file = cluster.dir().join("ingest.yml");
        std::fs::write(&file, format!("metric_relabel_configs: [{rules}]"))?;
        cluster.saturnctl(0, &["tenant", "ingest", "--tenant", "shop", "--file", &file.display().to_string()])
    };
    // Applied again, these would drop every series.
    let first = "{source_labels: [env], regex: '', action: drop}, {regex: env, action: labeldrop}";
    set_rules(first)?;
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "shop", "push_keep_alive=1s"])?;
    let body = "twice 5\ntwice 3\nsecret 1\norders{email=\"a@example.com\"} 2\n";
    push(&shop, "PUT", "backup/env/prod", body).await?.check(400, "")?;

    set_rules(&format!(
        "{first}, {{source_labels: [__name__], regex: secret, action: drop}}, {{regex: email, action: labeldrop}}"
    ))?;
    wait_for_value(&shop, "count_over_time(orders{email=''}[1h]) > bool 2", "1").await?;
    wait_for_value(&shop, "min_over_time(twice[1h])", "5").await?;
    for dropped in ["secret", "orders{email!=''}"] {
        let query = format!("timestamp({dropped}) < bool scalar(timestamp(twice))");
        let result = shop.query(&query, now_ms()).await?;
        ensure!(result.series().len() == 1 && result.series()[0]["value"][1] == "1", "{dropped}: {result:?}");
    }
    cluster.finish().await
}
