//! `archive` benchmark: the bytes that one late sample in an archived day costs, and the memory for rewriting that day.
//! It measures a small day and one ten times as large.
//!
//! Run it with `make bench NAME=archive`. It fails if a target is missed.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use saturn_benches::{Fleet, SystemUnderTest, describe_machine, send_all};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::DAY_MS;
use saturn_chaos_tests::{ClusterOptions, eventually, now_ms, reset_peak};

const CLIENTS: usize = 4;
const SAVE_TIMEOUT: Duration = Duration::from_secs(600);
const MEMORY_RATIO_MAX: f64 = 1.5;
const LATE_SHARE_MAX: f64 = 0.01;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Hosts in the small day, with a hundred series each.
    #[arg(long, default_value_t = 10)]
    hosts: usize,
}

struct Cost {
    /// The peak resident memory of the node while it rewrites the day.
    peak_bytes: u64,
    /// The bytes that are compacted and uploaded for the late sample, relative to those of the day's object.
    late_share: f64,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}.\n", describe_machine());
    println!(
        "| Samples | Object | Memory before | Peak memory | Compacted | Uploaded |\n|---|---|---|---|---|---|"
    );
    let small = measure(options.hosts).await?;
    let large = measure(10 * options.hosts).await?;

    let memory_ratio = large.peak_bytes as f64 / small.peak_bytes as f64;
    println!("\nThe large day needs {memory_ratio:.2} times the memory.");
    ensure!(memory_ratio <= MEMORY_RATIO_MAX, "the ratio exceeds {MEMORY_RATIO_MAX}");
    ensure!(
        large.late_share < LATE_SHARE_MAX,
        "a late sample costs {:.2} of its day's bytes",
        large.late_share
    );
    Ok(())
}

async fn measure(hosts: usize) -> Result<Cost> {
    let bucket = tempfile::tempdir()?;
    let extra_args = vec![
        format!("--archive.url={}", bucket.path().display()),
        "--cluster.shards=1".to_owned(),
        "--web.enable-admin-api".to_owned(),
    ];
    let mut system =
        SystemUnderTest::start(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;

    let day_ms = (now_ms() / DAY_MS - 3) * DAY_MS;
    let load = Arc::new(Fleet::new(hosts).backfill_load(0..1, day_ms));
    send_all(&load, &system.endpoints(), CLIENTS).await?;
    save(&system).await?;
    let object_bytes = system.own_metric("saturn_archive_uploaded_bytes_total").await?;

    // The allocator must not reuse what the load has left.
    system.stop_and_restart().await?;
    let resident_bytes = system.resident_bytes()?;
    system.pids()?.into_iter().try_for_each(reset_peak)?;

    let late = Series::new(&[("__name__", "late")], &[(day_ms + 1, 1.0)]);
    system.endpoints()[0].write(&[late]).await?.check(204, "")?;
    save(&system).await?;

    let compacted = system.own_metric("saturn_storage_merged_bytes_total").await?;
    let uploaded = system.own_metric("saturn_archive_uploaded_bytes_total").await?;
    ensure!(uploaded > 0.0, "the late sample was not archived");

    // A deletion rewrites the whole day.
    let deletion = system.endpoints()[0].request("POST", "/api/v1/admin/tsdb/delete_series")?;
    system.endpoints()[0].send(deletion.query(&[("match[]", "up")])).await?.check(204, "")?;
    save(&system).await?;
    let peak_bytes = system.peak_bytes()?;
    let rewritten = system.own_metric("saturn_archive_uploaded_bytes_total").await? - uploaded;
    ensure!(rewritten > object_bytes / 2.0, "the day was not rewritten");

    println!(
        "| {} | {object_bytes} B | {} MiB | {} MiB | {compacted} B | {uploaded} B |",
        load.samples,
        resident_bytes >> 20,
        peak_bytes >> 20
    );

    system.stop().await?;
    Ok(Cost { peak_bytes, late_share: (compacted + uploaded) / object_bytes })
}

/// Flushes, compacts and archives everything.
async fn save(system: &SystemUnderTest) -> Result<()> {
    let SystemUnderTest::Saturn(cluster) = system else { anyhow::bail!("only Saturn has an archive") };
    system.compact()?;
    eventually("the archive is saved", SAVE_TIMEOUT, async || {
        cluster.saturnctl(0, &["archive", "save"]).map(Some)
    })
    .await
    .map(drop)
}
