//! Tests of partial restores and incomplete archives.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::damage::{copy_dir, files_in};
use saturn_chaos_tests::{eventually, now_ms};
use serde_json::Value;

use super::deployment::{Deployment, LIMIT, TENANT};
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_conflicts_with_an_unfinished_one_of_other_samples() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let original = Deployment::start(1, Some(archive.path()), &[]).await?;
    original.write(&Model::new(10).add(20, days_ago(3), 1)).await?;
    original.retry_saturnctl(&["archive", "save", "--all"]).await?;
    original.cluster.finish().await?;

    std::fs::remove_dir_all(archive.path().join("shards/0001"))?;
    let restored = Deployment::start(1, Some(archive.path()), &[]).await?;
    let key = restored.saturnctl(&["key", "create", "operator", "--scope=admin", "--all-tenants"]).await?;
    let admin = restored.endpoint(0).with_key(key.trim());
    let restore =
        async |scope: &[(&str, String)]| admin.post_form("/api/v1/admin/archive/restore", scope).await;

    restore(&[("tenant", TENANT.to_owned())]).await?.check(200, "")?;
    restore(&[]).await?.check(409, "another restore is not finished")?;
    restore(&[("tenant", "other".to_owned())]).await?.check(409, "another restore is not finished")?;
    restored.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_maximum_lag_uploads_open_windows_without_a_command() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let mut original = Deployment::start(1, Some(archive.path()), &["--archive.lag-max=5m"]).await?;
    let mut model = Model::new(1);
    original.write(&model.add(5, now_ms() / 1000 * 1000 - HOUR, 1)).await?;

    // A new leader does not wait for the lag to grow.
    let written = now_ms();
    original.cluster.terminate(0).await?;
    original.cluster.restart(0).await?;
    eventually("the archive covers the write", LIMIT, async || {
        let status: Value =
            serde_json::from_str(&original.saturnctl(&["archive", "status", "-o", "json"]).await?)?;
        Ok(status["nodes"][0]["coveredMs"].as_i64().filter(|covered_ms| *covered_ms >= written))
    })
    .await?;
    original.cluster.finish().await?;

    let mut restored = Deployment::start(1, Some(archive.path()), &[]).await?;
    restored.saturnctl(&["archive", "restore", "--yes"]).await?;
    ensure!(restored.check(&model).await?.is_none());
    restored.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_rehearsal_repeats_the_later_deletions() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let production = Deployment::start(1, Some(archive.path()), &[]).await?;
    let mut model = Model::new(10);
    let [kept, deleted] = [(); 2].map(|()| model.add(10, days_ago(3), 24));
    production.write(&kept).await?;
    production.write(&deleted).await?;
    production.retry_saturnctl(&["archive", "save", "--all"]).await?;

    let mut rehearsal = Deployment::start(1, Some(archive.path()), &[]).await?;
    rehearsal.saturnctl(&["archive", "restore", "--yes", "--read-only"]).await?;
    production.delete(&mut model, &deleted).await?;
    production.retry_saturnctl(&["archive", "save", "--all"]).await?;
    production.cluster.finish().await?;

    let plan = rehearsal.saturnctl(&["archive", "restore", "--dry-run"]).await?;
    ensure!(plan.contains("It repeats these deletions") && plan.contains(r#"batch="1""#), "{plan}");
    rehearsal.saturnctl(&["archive", "restore", "--yes"]).await?;
    ensure!(rehearsal.check(&model).await?.is_none());
    rehearsal.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn omissions_of_a_limited_restore_and_of_a_lost_catalogue_are_reported() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let flags = ["--cluster.shards=1"];
    let original = Deployment::start(1, Some(archive.path()), &flags).await?;
    let mut model = Model::new(10);
    original.write(&model.add(10, days_ago(4), 24)).await?;
    original.cluster.flush_and_compact().await?;
    original.retry_saturnctl(&["archive", "save"]).await?;
    let catalogues = archive.path().join("shards/0000/catalogue");
    let earlier = files_in(&catalogues);
    original.write(&Model::new(10).add(10, days_ago(3), 1)).await?;
    original.retry_saturnctl(&["archive", "save"]).await?;
    original.cluster.finish().await?;

    files_in(&catalogues).iter().filter(|file| !earlier.contains(file)).try_for_each(std::fs::remove_file)?;
    let mut restored = Deployment::start(1, Some(archive.path()), &flags).await?;
    let error = restored.saturnctl(&["archive", "verify"]).await.err().context("it is intact")?;
    ensure!(format!("{error:#}").contains("no catalogue lists"), "{error:#}");
    let plan = restored.saturnctl(&["archive", "restore", "--dry-run", "--tenant", "other"]).await?;
    ensure!(plan.contains("which no catalogue lists") && plan.contains("Queries omit"), "{plan}");

    restored.saturnctl(&["archive", "restore", "--yes", "--tenant", "other"]).await?;
    ensure!(restored.cluster.doctor(0)?.contains("only some archived samples are restored"));
    // The nodes have never had the other samples, so a restore that cannot fetch them makes queries warn.
    files_in(&archive.path().join("shards/0000/day")).iter().try_for_each(std::fs::remove_file)?;
    ensure!(restored.saturnctl(&["archive", "restore", "--yes"]).await.is_err());
    ensure!(restored.check(&model).await?.is_some());
    restored.cluster.finish().await
}
