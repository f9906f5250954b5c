//! Tests an archive whose old days are in a cheaper storage class, or offline.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, QueryResponse, eventually};

use super::tiered_store::{Access, Provider, TieredStore};
use crate::archive::{ARCHIVED_WITHIN, DAY, DAYS, INTERVALS, JOBS, fill, first_day, status, wait_archived};

const SAMPLES_PER_DAY: usize = 24 * 60;

fn date(day: i64) -> String {
    jiff::Timestamp::from_millisecond(first_day() + day * DAY)
        .expect("a recent day")
        .strftime("%F")
        .to_string()
}

/// Each node has only some of the shards, so queries read through the other one too.
async fn start(store: &TieredStore, flags: &[&str]) -> Result<Cluster> {
    let url = format!("--archive.url={}", store.url());
    let always = [
        "--web.enable-admin-api",
        "--cluster.shards=4",
        "--cluster.replication-factor=1",
        "--archive.release-above=100",
        &url,
    ];
    let mut cluster = Cluster::start_with(ClusterOptions {
        nodes: 2,
        environment: store.environment(),
        extra_args: always.iter().chain(flags).map(ToString::to_string).collect(),
        intervals: INTERVALS.into(),
        ..ClusterOptions::default()
    })
    .await?;
    cluster.tolerate(LogTolerance::Warnings);
    Ok(cluster)
}

async fn saturnctl(cluster: &Cluster, command: &str) -> Result<String> {
    cluster.spawn_saturnctl(0, &Vec::from_iter(command.split(' '))).await?
}

async fn until(what: &str, mut check: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    eventually(what, ARCHIVED_WITHIN, async || check().await.map(Some)).await
}

/// Counts the raw samples of some days.
async fn count(cluster: &Cluster, days: std::ops::Range<i64>, is_partial: bool) -> Result<QueryResponse> {
    let form = [
        ("query", format!("sum(count_over_time(load[{}d]))", days.end - days.start)),
        ("time", jiff::Timestamp::from_millisecond(first_day() + days.end * DAY - 1)?.to_string()),
        ("max_source_resolution", "0s".to_owned()),
        ("partial_response", is_partial.to_string()),
    ];
    QueryResponse::parse(&cluster.endpoint(0, "old").post_form("/api/v1/query", &form).await?.text)
}

async fn wait_for_samples(cluster: &Cluster, days: std::ops::Range<i64>, series: usize) -> Result<()> {
    let expected = (days.clone().count() * series * SAMPLES_PER_DAY).to_string();
    until("the days are complete", async || {
        let found = count(cluster, days.clone(), false).await?;
        ensure!(found.single()? == expected, "{found:?} instead of {expected}");
        Ok(())
    })
    .await
}

/// The first two days have reached the age. Nothing else may get the class.
async fn check_old_days_move(cluster: &mut Cluster, store: &TieredStore, class: &str) -> Result<()> {
    ensure!(store.classes().is_empty());
    for index in 0..2 {
        cluster.terminate(index).await?;
        cluster.add_arg(index, format!("--archive.storage-class={class}"));
        cluster.add_arg(index, "--archive.storage-class-after=4d".to_owned());
    }
    cluster.restart_all().await?;

    until("the old days are moved", async || {
        let nodes = status(cluster, 0)?.nodes;
        let shards: u64 = nodes.iter().map(|node| node.shards).sum();
        ensure!(
            store.classes().len() as u64 == 2 * shards && nodes.iter().all(|node| node.error.is_none()),
            "{nodes:?}"
        );
        Ok(())
    })
    .await?;
    let days = store.classes().into_iter().map(|(name, class)| {
        (name.split_once("/day/").map_or(name.clone(), |(_, rest)| rest[..10].to_owned()), class)
    });
    ensure!(BTreeSet::from_iter(days) == [0, 1].map(|day| (date(day), class.to_owned())).into());
    ensure!(saturnctl(cluster, "archive status").await?.contains("in the storage class for old days"));
    Ok(())
}

async fn expire_raw_samples(cluster: &Cluster) -> Result<()> {
    saturnctl(cluster, "tenant set --tenant old retention=2d retention_30m=30d --yes").await?;
    for index in 0..2 {
        let endpoint = cluster.endpoint(index, "old");
        until("the raw samples expire", async || {
            ensure!(endpoint.has_applied_retention().await?);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn check_queries(cluster: &Cluster, offline_days: &str) -> Result<()> {
    let named = format!("most samples of {offline_days} are offline");
    let refusal = format!("{:#}", count(cluster, 0..DAYS, false).await.expect_err("offline days"));
    ensure!(refusal.contains(&named) && refusal.contains("err-saturn-archive-offline"), "{refusal}");

    let partial = count(cluster, 0..DAYS, true).await?;
    ensure!(partial.warnings.iter().any(|warning| warning.contains(&named)), "{partial:?}");
    ensure!(partial.single()?.parse::<usize>()? >= JOBS.len() * SAMPLES_PER_DAY, "{partial:?}");
    wait_for_samples(cluster, 1..2, JOBS.len()).await
}

/// A deletion cannot reach an offline day, which must hold up no backup.
async fn check_deletion(cluster: &Cluster) -> Result<()> {
    saturnctl(cluster, "series delete --tenant old load{job=\"api\"} --yes").await?;
    until("the deletion waits", async || {
        saturnctl(cluster, "archive save").await?;
        let status = saturnctl(cluster, "archive status").await?;
        ensure!(status.contains(&format!("until you thaw them: {}, {}", date(0), date(2))), "{status}");
        Ok(())
    })
    .await
}

/// A cluster need not wait for the thaw, and gets the days later.
async fn check_restore_without_thaw(store: &TieredStore) -> Result<()> {
    let cluster = start(store, &[]).await?;
    let refusal = saturnctl(&cluster, "archive restore --read-only --yes").await.expect_err("offline days");
    ensure!(format!("{refusal:#}").contains("saturnctl shard accept-loss --force"), "{refusal:#}");
    saturnctl(&cluster, "shard accept-loss --force --yes").await?;
    until("listings work", async || {
        let listed = cluster
            .endpoint(0, "old")
            .post_form("/api/v1/labels", &[("match[]", "load".to_owned())])
            .await?
            .text;
        ensure!(listed.contains("\"job\""), "{listed}");
        Ok(())
    })
    .await?;

    store.set_access("/day/", Access::Online);
    until("the days are restored", async || {
        saturnctl(&cluster, "archive restore --read-only --yes").await.map(drop)
    })
    .await?;
    wait_for_samples(&cluster, 0..DAYS, JOBS.len() - 1).await?;
    for day in [0, 2] {
        store.set_access(&format!("/day/{}", date(day)), Access::Offline);
    }
    cluster.finish().await
}

async fn check_restore(store: &TieredStore, offline_days: &str) -> Result<()> {
    let cluster = start(store, &[]).await?;
    let refusal =
        format!("{:#}", saturnctl(&cluster, "archive restore --yes").await.expect_err("offline days"));
    ensure!(refusal.contains(&format!("has {offline_days} only offline")), "{refusal}");
    wait_for_samples(&cluster, 1..2, JOBS.len() - 1).await?;
    ensure!(count(&cluster, 0..1, false).await.is_err(), "an offline day looks complete");

    store.set_access("/day/", Access::Online);
    wait_for_samples(&cluster, 0..DAYS, JOBS.len() - 1).await?;
    let samples = (JOBS.len() - 1) * SAMPLES_PER_DAY * DAYS as usize;
    until("the deletion is applied", async || {
        saturnctl(&cluster, "archive save").await?;
        let verified = saturnctl(&cluster, "archive verify").await?;
        ensure!(
            verified.contains(&format!(" {samples} samples")) && verified.contains("the archive is intact"),
            "{verified}"
        );
        Ok(())
    })
    .await?;
    ensure!(!cluster.log_text(0)?.contains("object-lost"));
    cluster.finish().await
}

async fn check_storage_classes(provider: Provider, class: &str) -> Result<()> {
    let store = TieredStore::start(provider).await?;
    let mut cluster = start(&store, &[]).await?;
    let samples = fill(&cluster.endpoint(0, "old")).await?;
    wait_archived(&cluster, 0, samples).await?;
    check_old_days_move(&mut cluster, &store, class).await?;

    expire_raw_samples(&cluster).await?;

    store.set_access("/owner/", Access::Offline);
    store.set_access(&format!("/day/{}", date(0)), Access::Offline);
    store.set_access(&format!("/day/{}", date(2)), Access::Thawing);
    let offline_days = format!("{}, {}", date(0), date(2));
    check_queries(&cluster, &offline_days).await?;
    let verified = saturnctl(&cluster, "archive verify").await?;
    ensure!(
        verified.contains(&format!("objects of {offline_days}\nall other objects are intact")),
        "{verified}"
    );

    store.set_access(&format!("/day/{}", date(2)), Access::Online);
    wait_for_samples(&cluster, 1..DAYS, JOBS.len()).await?;
    store.set_access(&format!("/day/{}", date(2)), Access::Offline);
    check_deletion(&cluster).await?;
    cluster.finish().await?;

    check_restore_without_thaw(&store).await?;
    store.set_access("/owner/", Access::Offline);
    check_restore(&store, &offline_days).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_days_in_s3_move_go_offline_and_come_back() -> Result<()> {
    check_storage_classes(Provider::S3, "GLACIER_IR").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_days_in_azure_move_go_offline_and_come_back() -> Result<()> {
    check_storage_classes(Provider::Azure, "Cold").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_names_the_offline_days_that_a_parquet_table_overlaps() -> Result<()> {
    let store = TieredStore::start(Provider::S3).await?;
    let cluster = start(&store, &[]).await?;
    saturnctl(&cluster, "tenant set --tenant old parquet_export=yes --yes").await?;
    let samples = fill(&cluster.endpoint(0, "old")).await?;
    wait_archived(&cluster, 0, samples).await?;
    expire_raw_samples(&cluster).await?;

    for day in [0, 2] {
        store.set_access(&format!("/day/{}", date(day)), Access::Offline);
    }
    let times = format!("--start {day}T10:00:00Z --end {day}T11:00:00Z", day = date(1));
    saturnctl(&cluster, &format!("series delete --tenant old load {times} --yes")).await?;
    let wait_for_days = async |days: Option<String>| {
        until("the status names the days", async || {
            saturnctl(&cluster, "archive save").await?;
            let status = saturnctl(&cluster, "archive status").await?;
            let named = status.split_once("until you thaw them: ").and_then(|(_, rest)| rest.lines().next());
            ensure!(named == days.as_deref(), "{status}");
            Ok(())
        })
        .await
    };
    wait_for_days(Some(format!("{}, {}", date(0), date(2)))).await?;
    store.set_access("/day/", Access::Online);
    wait_for_days(None).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undoing_a_deletion_needs_no_thaw_of_other_days() -> Result<()> {
    let store = TieredStore::start(Provider::S3).await?;
    let cluster = start(&store, &[]).await?;
    let samples = fill(&cluster.endpoint(0, "old")).await?;
    wait_archived(&cluster, 0, samples).await?;
    saturnctl(&cluster, "archive save").await?;
    store.set_access(&format!("/day/{}", date(0)), Access::Offline);

    let before = jiff::Timestamp::now();
    saturnctl(&cluster, &format!("series delete --tenant old load --start {}T10:00:00Z --yes", date(2)))
        .await?;
    saturnctl(&cluster, &format!("archive restore --at {before:.3} --tenant old --yes")).await?;
    wait_for_samples(&cluster, 0..DAYS, JOBS.len()).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_class_that_the_store_rejects_is_reported_and_loses_nothing() -> Result<()> {
    let store = TieredStore::start(Provider::S3).await?;
    let mut cluster = start(&store, &[]).await?;
    let samples = fill(&cluster.endpoint(0, "old")).await?;
    wait_archived(&cluster, 0, samples).await?;
    for index in 0..2 {
        cluster.terminate(index).await?;
        cluster.add_arg(index, "--archive.storage-class=GLACIER_RI".to_owned());
        cluster.add_arg(index, "--archive.storage-class-after=2d".to_owned());
    }
    cluster.restart_all().await?;

    until("the status names the error", async || {
        let status = saturnctl(&cluster, "archive status").await?;
        ensure!(status.contains("not moved") && status.contains("InvalidStorageClass"), "{status}");
        Ok(())
    })
    .await?;
    wait_archived(&cluster, 0, samples).await?;
    cluster.finish().await
}
