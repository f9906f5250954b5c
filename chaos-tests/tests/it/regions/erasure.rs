//! Tests that an erasure reaches every copy: both regions, a replica that is down, and the archives.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually, now_ms};
use saturn_proto::report::ErasureReport;

use super::pair::day;
use super::{LIMIT, TENANT, check_equal, options, register, until_no_risk, write};
use crate::alerting::{configure, set_rules};

const CUSTOMER: &str = "Wolfeschlegelstein-4711";

async fn start_region(name: &str, nodes: usize, bucket: &Path) -> Result<Cluster> {
    let extra_args = vec![
        format!("--cluster.region={name}"),
        "--cluster.shards=2".to_owned(),
        "--web.enable-admin-api".to_owned(),
        format!("--archive.url={}", bucket.display()),
    ];
    let mut options = ClusterOptions { nodes, extra_args, ..options() };
    let intervals = ["maintenance", "archive", "usage", "write_settle"];
    options.intervals.extend(intervals.map(|name| (name, Duration::from_secs(2))));
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    Ok(cluster)
}

/// The files below a directory that have the customer's name as it is written. The audit log keeps the selector of a plain deletion.
fn files_with_customer(dir: &Path) -> Result<String> {
    Ok(String::from_utf8(
        Command::new("grep").args(["-rlsF", "--exclude-dir=audit", CUSTOMER]).arg(dir).output()?.stdout,
    )?)
}

fn ctl(cluster: &Cluster, command: &str) -> Result<String> {
    cluster.saturnctl(0, &Vec::from_iter(command.split(' ')))
}

/// Writes closed days and recent samples of two customers. An alert fires for each while its samples are recent.
async fn fill(eu: &Cluster) -> Result<()> {
    ctl(eu, "tenant set --tenant shop usage_label=customer parquet_export=yes")?;
    let endpoint = eu.endpoint(0, TENANT);
    for customer in [CUSTOMER, "other"] {
        let old = (0..2 * 24 * 60).map(|minute| (day(5) + minute * 60_000, minute as f64));
        let samples = Vec::from_iter(old.chain([(now_ms(), 1.0)]));
        write(&endpoint, &[Series::new(&[("__name__", "invoices"), ("customer", customer)], &samples)])
            .await?;
    }
    let rules = "{name: g, interval: 1s, rules: [{alert: Late, expr: invoices > 0}, {record: 'copied', expr: invoices}]}";
    configure(
        &endpoint,
        "{route: {receiver: a, group_wait: 0s, group_interval: 1s}, receivers: [{name: a}]}",
    )
    .await?;
    set_rules(&endpoint, "billing", rules).await?;
    eventually("the alerts fire", LIMIT, async || {
        Ok(ctl(eu, "alerts ls --tenant shop")?.contains(CUSTOMER).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_customer_is_in_no_file_of_any_region() -> Result<()> {
    let buckets = [tempfile::tempdir()?, tempfile::tempdir()?];
    let (mut eu, us) =
        tokio::try_join!(start_region("eu", 3, buckets[0].path()), start_region("us", 1, buckets[1].path()))?;
    register(&eu, "us", &us).await?;
    register(&us, "eu", &eu).await?;
    fill(&eu).await?;
    ctl(&eu, "region replicate shop --to us")?;
    until_no_risk(&us).await?;
    ctl(&eu, &format!("series delete unrelated{{customer='{CUSTOMER}'}} --tenant shop --yes"))?;
    for region in [&eu, &us] {
        region.flush_and_compact().await?;
        ctl(region, "archive save --all")?;
        ensure!(!files_with_customer(region.dir())?.is_empty(), "the search cannot find the name");
    }

    eu.kill9(2)?;
    let preview =
        ctl(&eu, &format!("series delete {{customer='{CUSTOMER}'}} --tenant shop --erase --dry-run"))?;
    ensure!(preview.contains("invoices") && preview.contains("copied"), "{preview}");
    ctl(&eu, &format!("series delete {{customer='{CUSTOMER}'}} --tenant shop --erase --yes"))?;
    eventually("only the node that is down remains", 2 * LIMIT, async || {
        let status = ctl(&eu, "series deletions")?;
        ensure!(status.contains("it is down") && status.contains("in progress"), "{status}");
        Ok(Some(()))
    })
    .await?;

    eu.spawn(2)?;
    eu.wait_ready().await?;
    for region in [&eu, &us] {
        until_erased(region).await?;
    }

    for dir in [eu.dir(), us.dir(), buckets[0].path(), buckets[1].path()] {
        let found = files_with_customer(dir)?;
        ensure!(found.is_empty(), "{found}");
    }
    for region in [&eu, &us] {
        ensure!(ctl(region, "labels customer --tenant shop --last 10d")? == "other\n");
        ensure!(!ctl(region, "alerts history --tenant shop -o json")?.contains(CUSTOMER));
        ensure!(!ctl(region, "tenant usage --by customer")?.contains(CUSTOMER));
    }
    ensure!(
        check_equal(&eu.endpoint(2, TENANT), &us.endpoint(0, TENANT), "invoices").await? == 2 * 24 * 60 + 1
    );

    // Compression hides the name in a bucket, so its contents are restored.
    for bucket in &buckets {
        let restored = start_region("check", 1, bucket.path()).await?;
        ctl(&restored, "archive restore --read-only --yes")?;
        ensure!(ctl(&restored, "labels customer --tenant shop --last 10d")? == "other\n");
        ensure!(files_with_customer(restored.dir())?.is_empty());
        restored.finish().await?;
    }
    tokio::try_join!(eu.finish(), us.finish()).map(drop)
}

async fn until_erased(cluster: &Cluster) -> Result<()> {
    eventually("the erasure is complete", LIMIT, async || {
        let all: Vec<ErasureReport> = serde_json::from_str(&ctl(cluster, "series deletions -o json")?)?;
        ensure!(all.len() == 1 && all[0].finished.is_some(), "{all:?}");
        Ok(Some(()))
    })
    .await
}

fn invoice(customer: &str) -> Series {
    Series::new(&[("__name__", "invoices"), ("customer", customer), ("pod", "a")], &[(now_ms(), 1.0)])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_during_an_erasure_brings_nothing_back() -> Result<()> {
    let bucket = tempfile::tempdir()?;
    let lost = start_region("eu", 1, bucket.path()).await?;
    write(&lost.endpoint(0, TENANT), &[invoice(CUSTOMER), invoice("other")]).await?;
    ctl(&lost, "archive save --all")?;
    lost.finish().await?;

    let new = start_region("eu", 1, bucket.path()).await?;
    ctl(&new, &format!("series delete {{customer='{CUSTOMER}'}} --tenant shop --erase --yes"))?;
    eventually("the erasure waits for the archive", LIMIT, async || {
        Ok(ctl(&new, "series deletions")?.contains("archive: waiting: ").then_some(()))
    })
    .await?;
    ctl(&new, "archive restore --yes")?;

    until_erased(&new).await?;
    ensure!(ctl(&new, "labels customer --tenant shop")? == "other\n");
    ensure!(files_with_customer(new.dir())?.is_empty() && files_with_customer(bucket.path())?.is_empty());
    new.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aggregation_rule_does_not_write_an_erased_series_again() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let file = cluster.dir().join("ingest.yml");
    let rule =
        "{match: invoices, without: [pod], outputs: [sum], keep_input: false, interval: 2s, delay: 2s}";
    std::fs::write(&file, format!("aggregation: [{rule}]"))?;
    ctl(&cluster, &format!("tenant ingest --tenant shop --file {}", file.display()))?;
    let endpoint = cluster.endpoint(0, TENANT);
    eventually("there are aggregates", LIMIT, async || {
        write(&endpoint, &[invoice(CUSTOMER), invoice("other")]).await?;
        Ok(ctl(&cluster, "labels customer --tenant shop")?.contains(CUSTOMER).then_some(()))
    })
    .await?;

    ctl(&cluster, &format!("series delete {{customer='{CUSTOMER}'}} --tenant shop --erase --yes --wait"))?;
    let later = format!("timestamp({{customer='other'}}) > {}", now_ms() / 1000 + 2);
    eventually("the rule has written again", LIMIT, async || {
        Ok((!endpoint.query(&later, now_ms()).await?.is_empty()).then_some(()))
    })
    .await?;
    ensure!(ctl(&cluster, "labels customer --tenant shop")? == "other\n");
    cluster.finish().await
}
