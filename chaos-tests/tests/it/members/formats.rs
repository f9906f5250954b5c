//! Opens single-node data directories of the first metadata versions. `compatibility/stored_data.rs` has the
//! fixtures of the releases.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually};

/// Timestamp of the sample in the fixtures.
const SAMPLE_TIME_MS: i64 = 1_797_500_000_000;
const LIMIT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn metadata_version_0_is_opened_and_upgraded() -> Result<()> {
    open("level-0.tar.gz").await
}

#[tokio::test]
async fn metadata_version_1_is_opened_and_upgraded() -> Result<()> {
    open("level-1.tar.gz").await
}

#[tokio::test]
async fn metadata_version_2_is_opened_and_upgraded() -> Result<()> {
    open("level-2.tar.gz").await
}

/// Opens a fixture whose node had stored two series, deleted one of them, and paused rebalancing.
async fn open(archive: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let archive = Path::new("testdata/data-directories").join(archive);
    let status = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(dir.path()).status()?;
    ensure!(status.success(), "tar ended with {status}");
    let options = ClusterOptions {
        nodes: 1,
        data_dirs: vec![dir.path().join("node-1")],
        extra_args: ["--cluster.shards=2", "--storage.tsdb.retention.time=forever"]
            .map(str::to_owned)
            .to_vec(),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_with(options).await?;
    // The node warns that its clock has jumped since the fixture was made.
    cluster.tolerate(LogTolerance::Warnings);
    for _ in 0..2 {
        let endpoint = cluster.endpoint(0, "demo");
        ensure!(endpoint.query("kept", SAMPLE_TIME_MS + 1000).await?.complete()?.single()? == "42");
        ensure!(endpoint.query("count(removed) or vector(0)", SAMPLE_TIME_MS + 1000).await?.single()? == "0");
        eventually("the next level is in force", LIMIT, async || {
            let history = cluster.saturnctl(0, &["ring", "history"])?;
            let level = "all members use metadata level 13";
            let tenants = "the cluster now decides the tenant settings";
            let all = ["with 1 nodes", "rebalancing is paused", level, tenants];
            ensure!(all.iter().all(|what| history.contains(what)), "{history}");
            Ok(Some(()))
        })
        .await?;
        cluster.terminate(0).await?;
        cluster.restart(0).await?;
    }
    cluster.finish().await
}
