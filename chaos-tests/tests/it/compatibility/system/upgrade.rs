//! A rolling upgrade with a partial rollback, under write and read load. `SATURN_OLD_SERVER` is the server of
//! the older release, whose `saturnctl` and agent stay in use.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, Reader, SaturnBinaries, WriteOutcome, Writer,
    WriterOptions, eventually, now_ms,
};

use super::services::Services;

const TENANT: &str = "demo";
/// Samples that must be acknowledged after each step.
const ACKED: usize = 2000;
const LIMIT: Duration = Duration::from_secs(120);
/// Between two writes, and between two queries.
const WRITE_PAUSE: Duration = Duration::from_millis(50);
const READ_PAUSE: Duration = Duration::from_millis(500);

/// Writes samples from three days ago to the old release, and has it flush them to table files. Returns their
/// last timestamp.
async fn store_history(endpoint: &Endpoint) -> Result<i64> {
    let end = now_ms() - 3 * 86_400_000;
    let samples: Vec<_> =
        (-5000..=0).map(|step: i32| (end + i64::from(step) * 15_000, f64::from(step).sin())).collect();
    let series = ["history", "gone"].map(|name| Series::new(&[("__name__", name)], &samples));
    ensure!(endpoint.write(&series).await?.status == 204, "the old version takes no samples");
    // A deletion that matches samples triggers a flush.
    let deleted =
        endpoint.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "gone".to_owned())]).await?;
    ensure!(deleted.status == 204, "{deleted:?}");
    Ok(end)
}

async fn read_history(endpoint: &Endpoint, end: i64) -> Result<String> {
    let result = endpoint.query(r#"{__name__=~"history|gone"}[1d]"#, end).await?.complete()?;
    ensure!(result.series().len() == 1, "the history is missing, or what was deleted is back");
    Ok(result.series()[0].to_string())
}

pub(super) fn old_server() -> Result<PathBuf> {
    std::env::var_os("SATURN_OLD_SERVER")
        .map(PathBuf::from)
        .context("SATURN_OLD_SERVER is not set: run `make upgrade`")
}

/// A program of the older release. If only its server is there, the current program is used.
fn old_program(old: &Path, name: &str) -> PathBuf {
    let program = old.with_file_name(name);
    if program.is_file() { program } else { SaturnBinaries::locate().saturn.with_file_name(name) }
}

pub(super) async fn start_old(old: &Path, mut options: ClusterOptions, region: &str) -> Result<Cluster> {
    options.extra_args.push("--web.enable-admin-api".to_owned());
    options.extra_args.push(format!("--cluster.region={region}"));

    let mut cluster = Cluster::new(options)?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.set_saturnctl(old_program(old, "saturnctl"));
    for index in 0..cluster.size() {
        cluster.set_binary(index, Some(old));
    }
    cluster.restart_all().await?;
    Ok(cluster)
}

async fn start_services(old: &Path, primary: &Cluster) -> Result<Services> {
    let standby = start_old(old, ClusterOptions { nodes: 1, ..ClusterOptions::default() }, "us").await?;
    Services::start(primary, standby, &old_program(old, "saturn-agent")).await
}

/// Restarts nodes one by one, each with the old server or the current one, and checks the cluster after each.
async fn roll(
    cluster: &mut Cluster,
    steps: &[(usize, Option<&Path>)],
    writer: &Writer,
    services: &mut Services,
) -> Result<()> {
    for &(index, server) in steps {
        cluster.terminate(index).await?;
        cluster.set_binary(index, server);
        cluster.restart(index).await?;

        let step = format!("node {index} runs the {} server", if server.is_some() { "old" } else { "new" });
        writer.wait_acked(ACKED, LIMIT).await.context(step.clone())?;
        services.check(cluster, index).await.context(step)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgrade_and_rollback_lose_nothing_and_old_clients_keep_working() -> Result<()> {
    let old = old_server()?;
    let options = ClusterOptions { nodes: 3, with_default_shards: true, ..ClusterOptions::default() };
    let mut cluster = start_old(&old, options, "eu").await?;
    let nodes: Vec<Endpoint> = (0..3).map(|index| cluster.endpoint(index, TENANT)).collect();
    let end = store_history(&nodes[0]).await?;
    let before = read_history(&nodes[0], end).await?;
    let mut services = start_services(&old, &cluster).await?;

    let options =
        WriterOptions { number: 1, lanes: 40, targets: nodes.clone(), retries: 40, pause: WRITE_PAUSE };
    let writer = Writer::start(options);
    let reader = Reader::with_pause(nodes.clone(), writer.counter(), READ_PAUSE);
    writer.wait_acked(ACKED, LIMIT).await?;

    let began = now_ms();
    let back = Some(old.as_path());
    let steps = [(0, None), (1, None), (1, back), (0, back), (2, None), (1, None), (0, None)];
    roll(&mut cluster, &steps, &writer, &mut services).await?;
    eventually("all nodes use the new metadata version", LIMIT, async || {
        let history = cluster.saturnctl(0, &["ring", "history"])?;
        ensure!(history.contains("metadata level 13"), "{history}");
        Ok(Some(()))
    })
    .await?;
    // The new release must read metadata that both releases wrote.
    roll(&mut cluster, &[(0, None), (1, None), (2, None)], &writer, &mut services).await?;

    let read_gap = reader.longest_gap(began, now_ms());
    let results = reader.stop().await?;
    let history = writer.stop().await?;
    let write_gap = history.longest_gap(began, now_ms());
    println!("{} samples acknowledged, longest gap {write_gap:.1?}", history.count(WriteOutcome::Acked));
    println!("{results} complete query results, longest gap {read_gap:.1?}");
    let failed = history.count(WriteOutcome::Unknown);
    ensure!(failed == 0, "{failed} writes failed permanently");
    for node in &nodes {
        ensure!(read_history(node, end).await? == before, "the history has changed");
        history.check(node).await?;
    }

    services.finish(&cluster).await?;
    cluster.finish().await
}
