//! Tests that percentiles stay accurate after raw samples expire, wherever the downsampled data goes.

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::{DAY_MS, HOUR_MS, MINUTE_MS};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually};

use crate::archive::key_file;
use crate::regions::pair::{Pair, day};

const LIMIT: Duration = Duration::from_secs(120);
/// Raw samples for a week, one minute for 30 days, and one hour for a year.
const POLICY: &str =
    "retention=7d retention_1m=30d retention_1h=1y quantile_sketches{__name__='latency'}=yes";

/// A day of one-second samples.
struct Day {
    shape: &'static str,
    start_ms: i64,
    /// The period of the finest tier that the policy still retains.
    resolution: &'static str,
    values: Vec<f64>,
}

static DAYS: LazyLock<[Day; 2]> = LazyLock::new(|| {
    let mut random = fastrand::Rng::with_seed(7);
    let mut day_of =
        |value: fn(f64, f64) -> f64| Vec::from_iter((0..86_400).map(|_| value(random.f64(), random.f64())));
    let skewed = day_of(|one, _| 0.02 / (1.0 - one).powf(0.9));
    let bimodal = day_of(|one, other| if other < 0.93 { 3.0 + one } else { 700.0 + 300.0 * one });
    [
        Day { shape: "skewed", start_ms: day(10), resolution: "1m", values: skewed },
        Day { shape: "bimodal", start_ms: day(40), resolution: "1h", values: bimodal },
    ]
});

async fn write(endpoint: &Endpoint) -> Result<()> {
    for Day { shape, start_ms, values, .. } in &*DAYS {
        let samples = Vec::from_iter((start_ms + 500..).step_by(1000).zip(values.iter().copied()));
        let series = Series::new(&[("__name__", "latency"), ("shape", shape)], &samples);
        endpoint.write(&[series]).await?.check(204, "")?;
    }
    Ok(())
}

/// Compares percentiles with those of the raw samples, and checks that they come from the expected tier.
async fn check(endpoint: &Endpoint) -> Result<()> {
    for Day { shape, start_ms, resolution, values } in &*DAYS {
        let minutes = |ms: i64| usize::try_from(ms / MINUTE_MS);
        for (from_ms, to_ms) in [(0, DAY_MS), (5 * HOUR_MS, 6 * HOUR_MS)] {
            let mut sorted = values[60 * minutes(from_ms)?..60 * minutes(to_ms)?].to_vec();
            sorted.sort_by(f64::total_cmp);

            for percent in [50, 95, 99] {
                let query = format!(
                    "quantile_over_time(0.{percent}, latency{{shape='{shape}'}}[{}ms])",
                    to_ms - from_ms
                );
                let response = endpoint.query(&query, start_ms + to_ms).await?;
                ensure!(
                    response.warnings.concat().contains(&format!("{resolution} resolution")),
                    "{query}: {response:?}"
                );

                let rank = (sorted.len() - 1) * percent / 100;
                let accepted = 0.98 * sorted[rank]..=1.02 * sorted[rank + 1];
                ensure!(
                    accepted.contains(&response.single()?.parse::<f64>()?),
                    "{query}: {response:?}, not {accepted:?}"
                );
            }
        }
    }
    Ok(())
}

async fn wait_until_accurate(cluster: &Cluster, endpoint: &Endpoint) -> Result<()> {
    eventually("percentiles come from sketches", LIMIT, async || {
        cluster.flush_and_compact().await?;
        check(endpoint).await.map(Some)
    })
    .await
}

fn set(cluster: &Cluster, settings: &str) -> Result<()> {
    let words = ["tenant", "set", "--yes", "--tenant", "old"].into_iter().chain(settings.split(' '));
    cluster.saturnctl(0, &Vec::from_iter(words)).map(drop)
}

async fn start(nodes: usize, mut extra_args: Vec<String>) -> Result<Cluster> {
    extra_args.extend(["--cluster.shards=2".to_owned(), "--web.enable-admin-api".to_owned()]);
    let intervals = vec![("maintenance", Duration::from_secs(1)), ("archive", Duration::from_secs(2))];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes, extra_args, intervals, ..ClusterOptions::default() })
            .await?;
    cluster.tolerate(LogTolerance::Errors);
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn percentiles_survive_a_move_of_all_replicas() -> Result<()> {
    let mut cluster = start(3, Vec::new()).await?;
    set(&cluster, "retention=forever")?;
    write(&cluster.endpoint(0, "old")).await?;
    cluster.flush_and_compact().await?;
    set(&cluster, POLICY)?;
    for index in 0..3 {
        wait_until_accurate(&cluster, &cluster.endpoint(index, "old")).await?;
    }

    for index in 0..3 {
        cluster.kill9(index)?;
        cluster.set_data_dir(index, &cluster.dir().join(format!("new-disk-{index}")));
        cluster.restart(index).await?;
        eventually("the new disk is filled", LIMIT, async || {
            Ok(cluster.log_text(index)?.contains("repaired the disk").then_some(()))
        })
        .await?;
    }
    for index in 0..3 {
        check(&cluster.endpoint(index, "old")).await?;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn percentiles_survive_a_restore() -> Result<()> {
    let source = start(1, Vec::new()).await?;
    set(&source, POLICY)?;
    write(&source.endpoint(0, "old")).await?;
    wait_until_accurate(&source, &source.endpoint(0, "old")).await?;

    // The archive is added once the raw samples are gone, so it cannot answer from them.
    let dir = tempfile::tempdir()?;
    let archive = vec![
        format!("--archive.url=file://{}/bucket", dir.path().display()),
        format!("--archive.key-file={}", key_file(dir.path())?),
    ];
    std::fs::create_dir(dir.path().join("bucket"))?;
    let mut source = source;
    source.terminate(0).await?;
    archive.iter().for_each(|flag| source.add_arg(0, flag.clone()));
    source.restart(0).await?;
    eventually("the days are archived", LIMIT, async || source.saturnctl(0, &["archive", "save"]).map(Some))
        .await?;
    source.finish().await?;

    let restored = start(1, archive).await?;
    restored.saturnctl(0, &["archive", "restore", "--yes"])?;
    wait_until_accurate(&restored, &restored.endpoint(0, "old")).await?;
    restored.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn percentiles_survive_a_failover() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    eu.set(POLICY).await?;
    write(&eu.endpoint()).await?;
    wait_until_accurate(&eu.cluster, &eu.endpoint()).await?;

    pair.replicate().await?;
    pair.split().await?;
    check(&us.endpoint()).await?;
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_second_samples_are_kept_for_a_day_and_minutes_for_a_month() -> Result<()> {
    let cluster = start(1, Vec::new()).await?;
    let endpoint = cluster.endpoint(0, "old");
    set(&cluster, "retention=forever")?;
    write(&endpoint).await?;
    set(&cluster, "retention=1d retention_1m=30d")?;

    let [recent, expired] = &*DAYS;
    let maximum = recent.values[3600..3660].iter().copied().fold(f64::MIN, f64::max);
    eventually("only the minutes of the last month are left", LIMIT, async || {
        cluster.flush_and_compact().await?;
        let response = endpoint.query("max_over_time(latency[1m])", recent.start_ms + 61 * MINUTE_MS).await?;
        ensure!(response.single()?.parse::<f64>()? == maximum, "{response:?}");

        let response = endpoint.query("count_over_time(latency[10s])", recent.start_ms + 30_000).await?;
        ensure!(response.warnings.concat().contains("1m resolution"), "{response:?}");

        let response = endpoint.query("absent_over_time(latency[1d])", expired.start_ms + DAY_MS).await?;
        Ok((response.single()? == "1").then_some(()))
    })
    .await?;
    cluster.finish().await
}
