//! "What changed?" on seeded incidents among 1,000 pods.
//!
//! `SATURN_SEEDS` sets the number of incidents, and of periods without one (`make long NAME=incidents` runs 50), and `SATURN_SEED`
//! the first seed. The thresholds of the analysis were chosen with seeds below 1000.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::{Culprit, Incident, MINUTE_MS, deliver};
use saturn_chaos_tests::{Cluster, Endpoint, latency, now_ms};
use serde_json::Value;

const PODS: usize = 1000;
const CULPRITS: [Culprit; 4] = [Culprit::Version, Culprit::Node, Culprit::Zone, Culprit::Endpoint];
const SELECTED_MS: i64 = 15 * MINUTE_MS;

fn setting(name: &'static str, default: u64) -> Result<u64> {
    std::env::var(name).map_or(Ok(default), |text| text.parse().context(name))
}

async fn analyze(endpoint: &Endpoint, query: &str, end_ms: i64) -> Result<Value> {
    let [start, end] = [end_ms - SELECTED_MS, end_ms].map(|ms| (ms / 1000).to_string());
    endpoint.data("/api/v1/changes", &[("query", query), ("start", &start), ("end", &end)]).await
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Whether a cause is this label value, or has exactly its series.
fn names(cause: &Value, label: &str, value: &str) -> bool {
    items(&cause["equivalents"]).chain([cause]).any(|one| one["label"] == label && one["value"] == value)
}

/// Returns whether the report is right.
#[expect(clippy::print_stdout, reason = "the result of each seed")]
async fn run_seed(cluster: &Cluster, seed: u64, has_incident: bool) -> Result<bool> {
    let culprit = has_incident.then_some(CULPRITS[seed as usize % CULPRITS.len()]);
    let end_ms = now_ms() / MINUTE_MS * MINUTE_MS;
    let incident = Incident::new(2 * seed + u64::from(has_incident), PODS, culprit, end_ms);
    let endpoint = cluster.endpoint(0, &format!("seed-{seed}-{has_incident}"));
    deliver(std::slice::from_ref(&endpoint), &incident.requests()).await?;

    let query = match seed % 3 {
        0 => Incident::ERRORS,
        1 if culprit != Some(Culprit::Endpoint) => Incident::LATENCY,
        _ => Incident::ERROR_RATIO,
    };
    let began = Instant::now();
    let report = analyze(&endpoint, query, end_ms).await?;
    latency::report("a search for a cause", began.elapsed());

    let rank = incident
        .cause
        .as_ref()
        .and_then(|(label, value)| items(&report["causes"]).position(|cause| names(cause, label, value)));
    let is_right =
        if has_incident { rank.is_some_and(|rank| rank < 3) } else { report["outcome"] != "explained" };
    println!("seed {seed}: {:?} has the rank {rank:?} for {query}: {}", incident.cause, report["outcome"]);
    if !is_right {
        println!("{report}");
    }
    Ok(is_right)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn causes_rank_in_the_top_three_and_noise_has_none() -> Result<()> {
    let count = setting("SATURN_SEEDS", 4)?;
    let first = setting("SATURN_SEED", 1000)?;
    let cluster = Cluster::start(1).await?;

    let (mut found, mut false_claims) = (0, 0);
    for seed in first..first + count {
        found += u64::from(run_seed(&cluster, seed, true).await?);
        false_claims += u64::from(!run_seed(&cluster, seed, false).await?);
    }
    println!(
        "{found} of {count} causes rank in the top three; {false_claims} of {count} periods without one claim a cause"
    );
    ensure!(found * 10 >= count * 9 && false_claims * 10 <= count);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn findings_come_with_queries_that_show_them_within_the_callers_limits() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "shop");
    let end_ms = now_ms() / MINUTE_MS * MINUTE_MS;
    let value = async |query: &Value| {
        let response = endpoint.query(query.as_str().context("no query")?, end_ms).await?.complete()?;
        anyhow::Ok(response.single()?.parse::<f64>()?)
    };
    let incident = Incident::new(7, 200, Some(Culprit::Zone), end_ms);
    let (label, zone) = incident.cause.clone().context("no cause")?;
    deliver(std::slice::from_ref(&endpoint), &incident.requests()).await?;

    for query in
        [Incident::ERROR_RATIO, Incident::ERRORS, Incident::LATENCY, "avg(database_connections) > 15"]
    {
        let report = analyze(&endpoint, query, end_ms).await?;
        let cause = &report["causes"][0];
        ensure!(names(cause, label, &zone), "{report}");
        ensure!(value(&cause["query"]).await? > 3.0 * value(&cause["othersQuery"]).await?, "{cause}");
    }
    let report = analyze(&endpoint, Incident::ERROR_RATIO, end_ms).await?;
    let symptom =
        items(&report["metrics"]).find(|metric| metric["name"] == Incident::SYMPTOM).context("no symptom")?;
    ensure!((30.0..50.0).contains(&value(&symptom["query"]).await?), "{symptom}");
    ensure!(items(&report["metrics"]).all(|metric| metric["name"] != "memory_bytes"), "{report}");

    let text = cluster.saturnctl(0, &["query", "changes", Incident::ERROR_RATIO, "--tenant", "shop"])?;
    ensure!(text.contains(&format!("1. {label}={zone:?}")) && text.contains(Incident::SYMPTOM), "{text}");

    // Label filters also hide the info metrics and the other metrics.
    let [start, end] = [end_ms - SELECTED_MS, end_ms].map(|ms| (ms / 1000).to_string());
    let mut parameters = vec![("query", Incident::ERROR_RATIO), ("start", &start), ("end", &end)];
    parameters.push(("extra_filters[]", r#"{endpoint=~".+"}"#));
    let filtered = endpoint.data("/api/v1/changes", &parameters).await?;
    ensure!(filtered["outcome"] == "unexplained" && items(&filtered["metrics"]).count() == 0, "{filtered}");

    // The results cache has the earlier queries, which would not have to select any series.
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "shop", "query_series_max=100"])?;
    parameters[0].1 = "sum(rate(requests_total[4m]))";
    endpoint.get("/api/v1/changes", &parameters).await?.check(422, "query_series_max")?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_without_a_comparable_past_are_told_so() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "shop");
    let now = now_ms();
    let young = Series::new(&[("__name__", "queue")], &[(now - MINUTE_MS, 5.0)]);
    endpoint.write(&[young]).await?.check(204, "")?;

    for query in ["queue", "sum(missing)"] {
        ensure!(analyze(&endpoint, query, now).await?["outcome"] == "no_data", "{query}");
    }
    for (query, start, text) in
        [("queue[5m]", "1", "instant vector"), ("sum(", "1", "query"), ("queue", "9", "after its start")]
    {
        endpoint
            .get("/api/v1/changes", &[("query", query), ("start", start), ("end", "9")])
            .await?
            .check(400, text)?;
    }
    cluster.finish().await
}
