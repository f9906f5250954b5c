//! Tests of partial restores and incomplete archives.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::now_ms;

use super::damage::copy_dir;
use super::deployment::{Deployment, TENANT};
use super::model::{HOUR, Model, days_ago};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partial_restore_undoes_only_the_deletions_in_its_plan() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let mut deployment = Deployment::start(3, Some(archive.path()), &[]).await?;
    let mut model = Model::new(10);
    let [mistake, intended] = [(); 2].map(|()| model.add(10, days_ago(3), 30));
    deployment.write(&mistake).await?;
    deployment.write(&intended).await?;
    let saved = deployment.retry_saturnctl(&["archive", "save", "--all"]).await?;
    ensure!(saved.contains("Complete up to"), "{saved}");

    // Times on the command line have whole seconds.
    let before = (now_ms() / 1000 + 1).to_string();
    tokio::time::sleep(Duration::from_millis(1100)).await;
    deployment.delete(&mut model, &mistake).await?;
    deployment.delete(&mut model, &intended).await?;
    deployment.retry_saturnctl(&["archive", "save", "--all"]).await?;

    let whole_plan = deployment.saturnctl(&["archive", "restore", "--at", &before, "--dry-run"]).await?;
    ensure!(whole_plan.contains(r#"batch="0""#) && whole_plan.contains(r#"batch="1""#), "{whole_plan}");
    let selector = mistake.selector();
    let restore = ["archive", "restore", "--at", &before, "--tenant", TENANT, "--match", &selector];
    let plan = deployment.saturnctl(&[&restore[..], &["--dry-run"]].concat()).await?;
    ensure!(plan.contains(r#"batch="0""#) && !plan.contains(r#"batch="1""#), "{plan}");
    deployment.check(&model).await?;

    deployment.saturnctl(&[&restore[..], &["--yes"]].concat()).await?;
    model.set_deleted(&mistake, false);
    deployment.wait_healed(&model).await?;

    deployment.retry_saturnctl(&["archive", "save", "--all"]).await?;
    deployment.cluster.finish().await?;
    let mut restored = Deployment::start(1, Some(archive.path()), &[]).await?;
    restored.saturnctl(&["archive", "restore", "--yes"]).await?;
    ensure!(restored.check(&model).await?.is_none());
    restored.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_from_half_an_archive_fails_and_resumes() -> Result<()> {
    let [archive, copy] = [tempfile::tempdir()?, tempfile::tempdir()?];
    let original = Deployment::start(1, Some(archive.path()), &[]).await?;
    let mut model = Model::new(10);
    original.write(&model.add(20, days_ago(3), 30)).await?;
    original.write(&model.add(20, now_ms() / 1000 * 1000 - HOUR, 1)).await?;
    original.retry_saturnctl(&["archive", "save", "--all"]).await?;
    original.cluster.finish().await?;

    copy_dir(archive.path(), copy.path())?;
    std::fs::remove_dir_all(copy.path().join("shards/0001"))?;
    let mut restored = Deployment::start(1, Some(copy.path()), &[]).await?;
    for command in [&["archive", "verify"][..], &["archive", "restore", "--yes"]] {
        let error = restored.saturnctl(command).await.err().context("it has succeeded")?;
        ensure!(format!("{error:#}").contains("err-saturn-archive-incomplete"), "{error:#}");
    }
    ensure!(restored.check(&model).await?.is_some(), "no warning");

    copy_dir(&archive.path().join("shards/0001"), &archive.path().join("rest"))?;
    std::fs::rename(archive.path().join("rest"), copy.path().join("shards/0001"))?;
    restored.wait_healed(&model).await?;
    restored.cluster.finish().await
}
