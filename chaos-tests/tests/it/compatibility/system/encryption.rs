//! Tests encryption with the data and the server of an earlier release.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, KeyFile, LogTolerance, now_ms};

use super::upgrade::old_server;
use crate::access::encryption::wait_for_doctor;

#[tokio::test]
async fn the_data_of_an_earlier_release_is_encrypted_and_then_needs_the_key() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let options = |extra_args| ClusterOptions {
        nodes: 1,
        data_dirs: vec![dir.path().into()],
        extra_args,
        ..ClusterOptions::default()
    };
    let mut old = Cluster::new(options(Vec::new()))?;
    old.tolerate(LogTolerance::Errors);
    old.set_binary(0, Some(&old_server()?));
    old.restart(0).await?;
    old.endpoint(0, "shop")
        .write(&[Series::new(&[("__name__", "kept")], &[(now_ms(), 7.0)])])
        .await?
        .check(204, "")?;
    old.kill9(0)?;

    let key = KeyFile::create("first")?;
    let mut new = Cluster::start_with(options(vec![key.flag()])).await?;
    new.tolerate(LogTolerance::Warnings);
    wait_for_doctor(&new, "no plain file is left", 1).await?;
    new.terminate(0).await?;

    let log = old.expect_start_failure(0).await?;
    ensure!(log.contains("--storage.encryption-key-file"), "{log}");
    new.restart(0).await?;
    ensure!(new.endpoint(0, "shop").query("kept", now_ms()).await?.complete()?.single()? == "7");
    old.finish().await?;
    new.finish().await
}
