//! Tests adaptive sampling, with real agents and with a recording of a host.
//!
//! `testdata/host-recording.zst` has an agent's `/metrics` at every 15 seconds, each followed by an empty line. Meanwhile, the
//! host ran this test suite, and one of its file systems filled up and became read-only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Agent, Cluster, Endpoint, now_ms};
use saturn_formats::collection::{Collection, series_of};
use saturn_formats::decoders::{ExpositionFormat, IngestFormat, Points};
use saturn_formats::fleet::SamplingPolicy;
use saturn_formats::sampling::{Pace, Sampler};
use saturn_model::{Labels, MemoryPool};
use serde_json::{Value, json};

use super::{STALE, items, small_cluster, text, until};

const INTERVAL_MS: i64 = 15_000;
const TOLERANCE: f64 = 0.01;

fn recording(start_ms: i64) -> Result<Vec<Collection>> {
    let all = String::from_utf8(zstd::decode_all(std::fs::File::open("testdata/host-recording.zst")?)?)?;
    let collection = |(at, page): (i64, &str)| {
        let time_ms = start_ms + at * INTERVAL_MS;
        let mut points =
            Points::new(Arc::default(), time_ms, (usize::MAX, MemoryPool::unlimited().empty_reservation()));
        IngestFormat::Text(ExpositionFormat::Classic).decode(format!("{page}\n").as_bytes(), &mut points)?;
        Ok(Collection::from_points(0, time_ms, series_of(&points)))
    };
    (0..).zip(all.split_terminator("\n\n")).map(collection).collect()
}

/// Adds stale markers as an agent does. Returns the number of the other samples.
async fn write(endpoint: &Endpoint, collections: &[Collection]) -> Result<usize> {
    let mut all: BTreeMap<Labels, Vec<(i64, f64)>> = BTreeMap::new();
    for collection in collections {
        for (at, series) in collection.dictionary.iter().enumerate() {
            let point = collection.point(at);
            all.entry(series.labels)
                .or_default()
                .extend(point.value.map(|value| (point.time_ms, value.sum())));
        }
    }
    let samples = all.values().map(Vec::len).sum();
    for pair in
        collections.iter().filter(|collection| collection.is_regular).collect::<Vec<_>>().array_windows()
    {
        let [before, now] =
            pair.map(|one| BTreeSet::from_iter(one.dictionary.iter().map(|series| series.labels)));
        before
            .difference(&now)
            .for_each(|ended| all.entry(ended.clone()).or_default().push((pair[1].time_ms, STALE)));
    }

    let series = Vec::from_iter(
        all.iter().map(|(labels, samples)| Series::new(&Vec::from_iter(labels.iter()), samples)),
    );
    endpoint.write(&series).await?.check(204, "")?;
    Ok(samples)
}

/// The results of a query at every interval, by series and time.
async fn results(
    endpoint: &Endpoint,
    query: &str,
    times: [i64; 2],
) -> Result<BTreeMap<(String, String), f64>> {
    let response = endpoint.query_range(query, times[0], times[1], INTERVAL_MS).await?;
    let mut results = BTreeMap::new();
    for series in response.series() {
        for point in items(&series["values"]) {
            results.insert((series["metric"].to_string(), point[0].to_string()), text(&point[1]).parse()?);
        }
    }
    Ok(results)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recorded_host_needs_half_the_samples_for_the_same_values_and_alerts() -> Result<()> {
    let start_ms = now_ms() - 2 * 3_600_000;
    let complete = recording(start_ms)?;
    let times = [start_ms, complete.last().context("a recording")?.time_ms];
    let policy = SamplingPolicy { tolerance: TOLERANCE, lookback_ms: 300_000, except_metrics: Vec::new() };
    let (mut sampler, mut thinned) = (Sampler::default(), Vec::new());
    for (at, mut collection) in complete.iter().cloned().enumerate() {
        // As an agent does, every five minutes.
        collection.includes_metadata = at % 20 == 0;
        thinned.extend(sampler.thin(
            &mut collection,
            &policy,
            Pace { interval_ms: INTERVAL_MS, send_every_ms: 0 },
        ));
        thinned.push(collection);
    }

    let cluster = small_cluster(1).await?;
    let [all, adaptive] = ["all", "adaptive"].map(|tenant| cluster.endpoint(0, tenant));
    let (collected, sent) = (write(&all, &complete).await?, write(&adaptive, &thinned).await?);
    println!("adaptive sampling sends {sent} of {collected} samples");
    ensure!(2 * sent <= collected, "{sent} of {collected} samples");
    let both = async |query: &str| {
        anyhow::Ok((results(&all, query, times).await?, results(&adaptive, query, times).await?))
    };

    let (exact, found) = both("{__name__=~'.+'}").await?;
    for (key, value) in &exact {
        let is_near = found.get(key).is_some_and(|found| (found - value).abs() <= TOLERANCE * value.abs());
        ensure!(is_near, "{key:?}: {:?} instead of {value}", found.get(key));
    }

    let names = complete[0].dictionary.iter().map(|series| series.labels.metric_name().to_owned());
    let is_counter =
        |name: &String| name.ends_with("_total") || name.contains("_netstat_") || name.contains("_vmstat_");
    for name in BTreeSet::from_iter(names.filter(is_counter)) {
        for range in ["1m", "5m"] {
            let (exact, found) = both(&format!("increase({name}[{range}]) > 0")).await?;
            ensure!(exact == found, "{name} increases differently in {range}");
        }
    }

    let rules: Value = serde_saphyr::from_str(&std::fs::read_to_string("../deploy/alerts/hosts.yaml")?)?;
    let mut active = Vec::new();
    for rule in items(&rules["groups"][0]["rules"]) {
        let (exact, found) = both(text(&rule["expr"])).await?;
        ensure!(exact.keys().eq(found.keys()), "{} is active at other times", rule["alert"]);
        active.extend((!exact.is_empty()).then(|| text(&rule["alert"])));
    }
    ensure!(
        ["HostDiskFull", "HostDiskFillsUp", "HostOverloaded"].iter().all(|alert| active.contains(alert)),
        "{active:?}"
    );
    cluster.finish().await
}

/// The number of recent samples that a host has of a steady gauge, and of `up`.
async fn recent_samples(store: &Endpoint, instance: &str) -> Result<[u32; 2]> {
    let mut counts = [0; 2];
    for (count, metric) in counts.iter_mut().zip(["node_memory_MemTotal_bytes", "up"]) {
        let query = format!("count_over_time({metric}{{instance='{instance}'}}[3s] offset 1s)");
        *count = store.query(&query, now_ms()).await?.single()?.parse()?;
    }
    Ok(counts)
}

async fn wait_for_sampling(store: &Endpoint, instance: &str, is_thinned: bool) -> Result<()> {
    until(instance, async || {
        let [steady, up] = recent_samples(store, instance).await?;
        ensure!(
            up >= 8 && if is_thinned { steady <= up / 2 } else { steady == up },
            "{steady} of {up} samples"
        );
        Ok(())
    })
    .await
}

fn set_ingest(cluster: &Cluster, settings: &str) -> Result<String> {
    let file = cluster.dir().join("ingest.yml");
    std::fs::write(&file, settings)?;
    cluster.saturnctl(0, &["tenant", "ingest", "--tenant", "hosts", "--file", &file.display().to_string()])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agents_follow_the_lookback_and_the_exemptions_of_their_tenant() -> Result<()> {
    let mut cluster = small_cluster(1).await?;
    let store = cluster.endpoint(0, "hosts");
    let start = |instance: &str| {
        Agent::start(json!({"agent": {
            "endpoints": [cluster.url(0)], "tenant": "hosts", "instance": instance, "interval": "250ms",
            "heartbeat_interval": "1s", "host": {"profile": "small"}, "containers": "off",
        }}))
    };
    let _agents = [start("web")?, start("db")?];
    wait_for_sampling(&store, "web", false).await?;

    cluster.saturnctl(0, &["tenant", "set", "--tenant", "hosts", "query_lookback=5s"])?;
    set_ingest(&cluster, "adaptive_sampling: {except_hosts: [{tier: critical}]}")?;
    wait_for_sampling(&store, "db", true).await?;
    cluster.saturnctl(0, &["agents", "tag", "--tenant", "hosts", "db", "tier=critical"])?;
    wait_for_sampling(&store, "db", false).await?;
    wait_for_sampling(&store, "web", true).await?;

    // The backlog of an outage is complete, and no instant value is missing afterwards.
    cluster.kill9(0)?;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let outage_end_ms = now_ms();
    cluster.restart(0).await?;
    wait_for_sampling(&store, "web", true).await?;
    let count = async |metric| {
        store.query(&format!("count_over_time({metric}{{instance='web'}}[2s])"), outage_end_ms).await
    };
    ensure!(count("node_memory_MemTotal_bytes").await?.single()? == count("up").await?.single()?);
    let gaps = "up{instance='web'} unless on (instance) node_memory_MemTotal_bytes";
    ensure!(store.query_range(gaps, now_ms() - 60_000, now_ms() - 1000, 250).await?.is_empty());

    let rule = "{match: node_memory_MemTotal_bytes, by: [job], outputs: [sum], keep_input: false}";
    set_ingest(&cluster, &format!("adaptive_sampling: {{except_metrics: [a]}}\naggregation: [{rule}]"))?;
    let answer =
        store.post_json("/api/v1/agents/heartbeat", &json!({"name": "other", "intervalMs": 60_000})).await?;
    let policy: SamplingPolicy =
        serde_json::from_value(serde_json::from_str::<Value>(&answer.text)?["data"]["sampling"].take())?;
    ensure!(
        policy.except_metrics.iter().map(|matcher| matcher.value()).eq(["a", "node_memory_MemTotal_bytes"])
    );

    set_ingest(&cluster, "adaptive_sampling: {enabled: false}")?;
    wait_for_sampling(&store, "web", false).await?;
    set_ingest(&cluster, "adaptive_sampling: {enabled: true}")?;
    wait_for_sampling(&store, "web", true).await?;
    let file = cluster.dir().join("slo.yml");
    let sli =
        "{raw: {error_ratio_query: 'avg(avg_over_time(node_memory_MemTotal_bytes[{{.window}}]) == bool 0)'}}";
    std::fs::write(
        &file,
        format!("version: prometheus/v1\nservice: web\nslos: [{{name: memory, objective: 99, sli: {sli}}}]"),
    )?;
    cluster.saturnctl(0, &["slo", "load", "--tenant", "hosts", &file.display().to_string()])?;
    wait_for_sampling(&store, "web", false).await?;

    cluster.saturnctl(0, &["tenant", "set", "--tenant", "hosts", "query_lookback=5m", "past_max=1m"])?;
    let heartbeat = json!({"name": "other", "intervalMs": 60_000});
    let answer = store.post_json("/api/v1/agents/heartbeat", &heartbeat).await?.text;
    ensure!(serde_json::from_str::<Value>(&answer)?["data"]["sampling"]["lookbackMs"] == 30_000, "{answer}");
    cluster.finish().await
}
