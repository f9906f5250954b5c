//! Tests Kubernetes dashboards on the reference workload: their limits, their plans, and changes of the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::workload::{
    DAY_MS, MINUTE_MS, ReferenceDeployment, TENANTS, Workload, deliver, otlp_deltas, write_requests,
};
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, NO_USAGE_SAMPLES, QueryResponse, SeriesOrder, Signal,
    compare, eventually, now_ms,
};
use saturn_proto::report::{QueryPlanReport, RingReport};
use serde_json::json;

use super::cache_consistency::count;

const TENANT: &str = TENANTS[0];
const LIMIT: Duration = Duration::from_secs(120);
const PANELS: [&str; 6] = [
    "sum by (namespace) (8 * rate(container_cpu_usage_seconds_total[5m]))",
    "sum(max by (namespace, pod) (container_memory_working_set_bytes))",
    "topk(3, container_memory_working_set_bytes)",
    "sum by (node) (rate(container_cpu_usage_seconds_total[5m]) * on (namespace, pod) group_left (node) kube_pod_info)",
    "sum(quantile_over_time(0.9, container_memory_working_set_bytes[30m]))",
    "sum by (job) (rate(rpc_duration_seconds[5m]))",
];

fn midnight() -> i64 {
    (now_ms() / DAY_MS - 1) * DAY_MS
}

fn hour_around(time_ms: i64) -> Workload {
    Workload {
        seed: 3,
        scale: 0.01,
        times: time_ms - 30 * MINUTE_MS..time_ms + 30 * MINUTE_MS,
        history_days: 0,
    }
}

async fn fill(cluster: &Cluster, workload: &Workload) -> Result<()> {
    let series = workload.series(|name| PANELS.iter().any(|query| query.contains(name)));
    deliver(&[cluster.endpoint(0, TENANT)], &write_requests(&series, workload.times.clone(), None)).await
}

async fn panel(endpoint: &Endpoint, query: &str, workload: &Workload, step: &str) -> Result<QueryResponse> {
    let [start, end] = [workload.times.start, workload.times.end].map(|ms| (ms / 1000).to_string());
    let parameters = [("query", query), ("start", &start), ("end", &end), ("step", step), ("nocache", "1")];
    QueryResponse::parse(&endpoint.get("/api/v1/query_range", &parameters).await?.text)?.complete()
}

async fn check_panels(reference: &Cluster, cluster: &Cluster, workload: &Workload) -> Result<()> {
    for query in PANELS {
        let expected = panel(&reference.endpoint(0, TENANT), query, workload, "4m").await?;
        let actual = panel(&cluster.endpoint(0, TENANT), query, workload, "4m").await.context(query)?;
        ensure!(!expected.is_empty(), "{query}");
        compare(&expected, &actual, SeriesOrder::Matters).context(query)?;
    }
    Ok(())
}

#[tokio::test]
async fn panels_stream_within_limits_and_beside_a_paused_node() -> Result<()> {
    let workload = hour_around(midnight());
    let reference = Cluster::start(1).await?;
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 6, zones: 3, ..ClusterOptions::default() }).await?;
    fill(&reference, &workload).await?;
    fill(&cluster, &workload).await?;

    // Each metric of the containers has 24,000 samples.
    cluster.saturnctl(0, &["tenant", "set", "--tenant", TENANT, "query_samples_max=8000"])?;
    check_panels(&reference, &cluster, &workload).await?;
    let too_large = "count(kube_pod_info) or container_memory_working_set_bytes";
    let error =
        panel(&cluster.endpoint(0, TENANT), too_large, &workload, "5s").await.err().context("it fits")?;
    ensure!(error.to_string().contains("`container_memory_working_set_bytes` exceeds"), "{error}");

    let join = r#"sum(8 * container_memory_working_set_bytes{namespace="ns-1"} * on (namespace, pod) group_left () kube_pod_info)"#;
    let plan = cluster.saturnctl(0, &["-o", "json", "query", "explain", join, "--tenant", TENANT])?;
    let plan: QueryPlanReport = serde_json::from_str(&plan)?;
    let is_planned = plan.reads.iter().all(|read| read.selector.contains("ns-1") && read.nodes.len() > 1);
    let many_side = plan.reads.iter().find(|read| read.round == 2).context("no second round")?;
    ensure!(is_planned && many_side.stages[0].on_storage.starts_with("8 * "), "{plan:?}");

    cluster.tolerate(LogTolerance::Warnings);
    let plan = cluster.saturnctl(0, &["-o", "json", "query", "explain", PANELS[0], "--tenant", TENANT])?;
    let readers = &serde_json::from_str::<QueryPlanReport>(&plan)?.reads[0].nodes;
    let paused =
        (1..6).find(|index| readers.contains(&cluster.nodes()[*index].id)).context("no other reader")?;
    cluster.process(paused)?.signal(Signal::Stop)?;
    check_panels(&reference, &cluster, &workload).await?;
    cluster.process(paused)?.signal(Signal::Continue)?;

    reference.finish().await?;
    cluster.finish().await
}

#[tokio::test]
async fn pushdown_continues_across_a_change_of_the_shard_count() -> Result<()> {
    let midnight = midnight();
    let backdating = Duration::from_millis((now_ms() - midnight + DAY_MS / 2).unsigned_abs());
    let options = ClusterOptions {
        nodes: 6,
        zones: 3,
        extra_args: vec!["--cluster.shards=2".to_owned()],
        intervals: vec![("shards_backdating", backdating), NO_USAGE_SAMPLES],
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.saturnctl(0, &["ring", "shards", "8", "--yes"])?;
    eventually("the shards start", LIMIT, async || {
        let ring: RingReport =
            serde_json::from_str(&cluster.saturnctl(0, &["-o", "json", "ring", "status"])?)?;
        Ok((ring.shards == 8 && ring.pending_shards() == 0).then_some(()))
    })
    .await?;

    let workload = hour_around(midnight);
    let reference = Cluster::start(1).await?;
    fill(&reference, &workload).await?;
    fill(&cluster, &workload).await?;
    cluster.saturnctl(0, &["tenant", "set", "--tenant", TENANT, "query_samples_max=8000"])?;

    check_panels(&reference, &cluster, &workload).await?;
    ensure!(count(&cluster, "saturn_query_frontend_aggregated_selectors_total").await? > 0.0);
    reference.finish().await?;
    cluster.finish().await
}

#[tokio::test]
async fn the_workload_arrives_once_and_its_pods_are_listed() -> Result<()> {
    let deployment =
        ReferenceDeployment::start(ClusterOptions { nodes: 3, ..ClusterOptions::default() }).await?;
    let endpoints = deployment.endpoints(TENANT);
    let end = now_ms() / MINUTE_MS * MINUTE_MS;
    let workload = Workload { seed: 4, scale: 0.01, times: end - 10 * MINUTE_MS..end, history_days: 0 };
    let series = workload.series(|name| name == "kube_pod_info" || name.ends_with("_bucket"));

    for replica in ["a", "b"] {
        deliver(&endpoints, &write_requests(&series, workload.times.clone(), Some(replica))).await?;
    }
    let pods = Vec::from_iter(series.iter().filter(|series| series.label("__name__") == "kube_pod_info"));
    let scrapes =
        pods.iter().flat_map(|pod| pod.floats(workload.times.clone())).filter(|(_, value)| *value == 1.0);
    let stored = endpoints[1].query("sum(count_over_time(kube_pod_info[1h]))", end).await?;
    assert_eq!(stored.single()?, scrapes.count().to_string());

    let exemplars = [("query", "http_request_duration_seconds_bucket")];
    endpoints[1].get("/api/v1/query_exemplars", &exemplars).await?.check(200, "trace_id")?;

    let counters = workload.series(|name| name == "http_request_duration_seconds_count");
    let deltas = otlp_deltas("orders", &counters[..1], workload.times.clone());
    endpoints[0].post_json("/v1/metrics", &deltas).await?.check(200, "")?;
    let samples = counters[0].floats(workload.times.clone());
    let increase = samples[samples.len() - 1].1 - samples[0].1;
    assert_eq!(endpoints[1].query("orders_total", end).await?.single()?, increase.to_string());

    let since = workload.times.start;
    let scraped =
        pods.iter().filter(|pod| pod.label("namespace") == "ns-0" && !pod.floats(since..end).is_empty());
    let expected = json!(BTreeSet::from_iter(scraped.map(|pod| pod.label("pod"))));
    let parameters =
        [("match[]", r#"kube_pod_info{namespace="ns-0"}"#), ("start", &(since / 1000).to_string())];
    assert_eq!(endpoints[2].data("/api/v1/label/pod/values", &parameters).await?, expected);
    deployment.cluster.finish().await
}
