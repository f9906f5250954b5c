//! Tests node settings: conflicting tenant flags, the node's series limit, and configuration reloads.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, HttpResponse, LogTolerance, Signal, eventually, now_ms, placement,
};

const TENANT: &str = "settings";
const SERIES: usize = 200;
const LIMIT: Duration = Duration::from_secs(30);

async fn write(
    endpoint: &Endpoint,
    name: &str,
    range: std::ops::Range<usize>,
    time_ms: i64,
) -> Result<HttpResponse> {
    let series = |i: usize| Series::new(&[("__name__", name), ("i", &i.to_string())], &[(time_ms, 1.0)]);
    endpoint.write(&range.map(series).collect::<Vec<_>>()).await
}

/// The cluster uses one node's flags, and the other nodes report that theirs are ignored. All query results
/// are complete.
#[tokio::test]
async fn nodes_with_conflicting_flags_behave_the_same() -> Result<()> {
    let mut cluster = Cluster::new(ClusterOptions { nodes: 3, ..ClusterOptions::default() })?;
    cluster.tolerate(LogTolerance::Warnings);
    for (index, spread) in ["16/16", "8/8", "0"].into_iter().enumerate() {
        cluster.add_arg(index, format!("--shuffle-sharding.shards-per-tenant={spread}"));
        cluster.spawn(index)?;
    }
    cluster.wait_ready().await?;
    let now = now_ms();
    for index in 0..3 {
        let response = write(&cluster.endpoint(index, TENANT), &format!("m{index}"), 0..SERIES, now).await?;
        ensure!(response.status == 204, "{response:?}");
    }
    for index in 0..3 {
        for name in ["m0", "m1", "m2"] {
            let answer = cluster.endpoint(index, TENANT).query(&format!("count({name})"), now + 1000).await?;
            ensure!(answer.complete()?.single()? == SERIES.to_string(), "node {index}, {name}");
        }
    }
    let logs = (0..3).map(|index| cluster.log_text(index)).collect::<Result<Vec<String>>>()?;
    let ignoring = logs.iter().filter(|log| log.contains("ignoring a flag")).count();
    ensure!(ignoring == 2, "{ignoring} nodes say that their flag is ignored");
    cluster.finish().await
}

/// Beyond the limit, new series are rejected with a non-retryable error that names the limit. Existing series
/// are still accepted.
#[tokio::test]
async fn node_at_its_series_limit_rejects_new_series() -> Result<()> {
    let extra_args = vec!["--storage.max-series=300".to_owned()];
    let options = ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() };
    let cluster = Cluster::start_with(options).await?;
    let endpoint = cluster.endpoint(0, TENANT);
    let now = now_ms();
    let first = write(&endpoint, "old", 0..290, now - 3000).await?;
    ensure!(first.status == 204, "{first:?}");
    let mut refused = None;
    for batch in 0..10 {
        let response = write(&endpoint, "new", batch * 50..batch * 50 + 50, now - 2000).await?;
        if response.status != 204 {
            refused = Some(response);
        }
    }
    let refused = refused.ok_or_else(|| anyhow::anyhow!("500 series too many were taken"))?;
    ensure!(refused.status == 400 && refused.text.contains("--storage.max-series"), "{refused:?}");
    let again = write(&endpoint, "old", 0..290, now - 1000).await?;
    ensure!(again.status == 204, "series that were there go on: {again:?}");
    let answer = endpoint.query("count(count_over_time(old[1m]) == 2)", now).await?.complete()?;
    ensure!(answer.single()? == "290", "{answer:?}");
    cluster.finish().await
}

#[tokio::test]
async fn a_full_replica_catches_up_on_the_series_that_it_has_rejected() -> Result<()> {
    let mut cluster = Cluster::new(ClusterOptions { nodes: 3, ..ClusterOptions::default() })?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.add_arg(2, "--storage.max-series=10".to_owned());
    (0..3).try_for_each(|index| cluster.spawn(index))?;
    cluster.wait_ready().await?;
    let doctor_passes = async || Ok(Some(cluster.spawn_saturnctl(0, &["doctor"]).await??));
    eventually("doctor passes", 3 * LIMIT, doctor_passes).await?;

    let endpoint = cluster.endpoint(0, TENANT);
    for batch in 0..4 {
        write(&endpoint, "new", batch * 50..batch * 50 + 50, now_ms() - 1000).await?;
    }
    eventually("doctor names the replica", LIMIT, async || {
        let failure = cluster.spawn_saturnctl(0, &["doctor"]).await?.err();
        Ok(failure.filter(|error| format!("{error:#}").contains("may be missing writes")))
    })
    .await?;

    eventually("doctor passes again", 3 * LIMIT, doctor_passes).await?;
    placement::equal_replicas(&cluster, &[0, 1, 2]).await?;
    cluster.finish().await
}

/// Whether the node's metric reports that the last configuration reload succeeded.
async fn is_reloaded(cluster: &Cluster) -> Result<bool> {
    let text = Endpoint::plain(&cluster.url(0)).get("/metrics", &[]).await?.text;
    Ok(text.lines().any(|line| line == "saturn_node_config_last_reload_successful 1"))
}

#[tokio::test]
async fn reload_applies_changed_settings_or_reports_them() -> Result<()> {
    let mut cluster = Cluster::new(ClusterOptions { nodes: 1, ..ClusterOptions::default() })?;
    cluster.tolerate(LogTolerance::Errors);
    let file = cluster.dir().join("saturn.yml");
    std::fs::write(&file, "log: {level: info}\n")?;
    cluster.add_arg(0, format!("--config.file={}", file.display()));
    cluster.restart(0).await?;
    let endpoint = Endpoint::plain(&cluster.url(0));
    let level = async || {
        let flags = endpoint.data("/api/v1/status/flags", &[]).await?;
        anyhow::Ok(flags["log.level"].as_str().unwrap_or_default().to_owned())
    };
    ensure!(cluster.saturnctl(0, &["reload"])? == "no settings changed\n");

    std::fs::write(&file, "log: {level: debug}\nstorage: {max_series: 5000}\n")?;
    let said = cluster.saturnctl(0, &["reload"])?;
    ensure!(said == "applied: log.level\nrequires a restart: storage.max-series\n", "{said}");
    ensure!(level().await? == "debug" && is_reloaded(&cluster).await?);

    std::fs::write(&file, "log: {level: loud}\n")?;
    let refused = cluster.saturnctl(0, &["reload"]).expect_err("there is no such level");
    ensure!(format!("{refused:#}").contains("invalid value \"loud\" for --log.level"), "{refused:#}");
    ensure!(level().await? == "debug" && !is_reloaded(&cluster).await?);

    std::fs::write(&file, "log: {level: warn}\n")?;
    cluster.process(0)?.signal(Signal::Hangup)?;
    eventually("SIGHUP does the same", LIMIT, async || Ok((level().await? == "warn").then_some(()))).await?;
    ensure!(is_reloaded(&cluster).await?);
    let told = cluster.log_text(0)?.matches("reloaded the configuration").count();
    ensure!(told == 2, "the last time was below the new level, but it was logged {told} times");
    cluster.finish().await
}
