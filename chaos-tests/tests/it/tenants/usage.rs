//! Tests usage reports, and the usage and limits of groups.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, eventually, now_ms};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(30);
const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

#[tokio::test]
async fn a_report_counts_exactly_its_range() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    cluster.saturnctl(0, &["tenant", "set", "--all", "retention=90d"])?;
    let today = TimeZone::UTC.to_datetime(Timestamp::from_millisecond(now_ms())?).date();
    let last_month = today.first_of_month().yesterday()?.first_of_month();
    let start_ms = TimeZone::UTC.to_timestamp(last_month.into())?.as_millisecond();

    // Each minute of the six hours before and after the month begins has 10 samples and 120 series.
    let recorded = |name, value| {
        let samples = Vec::from_iter((-359..=360).map(|minute| (start_ms + minute * MINUTE_MS, value)));
        Series::new(&[("__name__", name), ("node", "a"), ("tenant", "-shop")], &samples)
    };
    let series = [recorded("saturn_usage_samples", 10.0), recorded("saturn_usage_series", 120.0)];
    cluster.endpoint(0, "saturn-usage").write(&series).await?.check(204, "")?;
    let usage = |flags: &str| {
        let flags = Vec::from_iter(flags.split(' '));
        cluster.saturnctl(0, &[&["tenant", "usage"], &flags[..], &["--", "-shop"]].concat())
    };

    let month = last_month.strftime("%Y-%m");
    for (zone, expected) in [("UTC", ",'-shop,3600,120,720,"), ("Asia/Kolkata", ",'-shop,6900,120,1380,")] {
        let csv = usage(&format!("--month {month} --time-zone {zone} -o csv"))?;
        ensure!(
            csv.lines().count() == 2 && csv.contains(expected) && csv.ends_with(",0,0,0,0,0\n"),
            "{zone}: {csv}"
        );
    }

    let start = (start_ms + 7 * MINUTE_MS) / 1000;
    let end = (start_ms + 5 * HOUR_MS) / 1000;
    for (step, expected) in [("2h", &[1200, 1200, 530][..]), ("31d", &[2930])] {
        let rows: Vec<Value> =
            serde_json::from_str(&usage(&format!("--start {start} --end {end} --step {step} -o json"))?)?;
        let samples = Vec::from_iter(rows.iter().filter_map(|row| row["samples"].as_u64()));
        let until: Timestamp = rows.last().and_then(|row| row["until"].as_str()).context("a row")?.parse()?;
        ensure!(samples == expected && until.as_second() == end, "{rows:?}");
    }

    let error = format!("{:#}", cluster.saturnctl(0, &["tenant", "ls", "-o", "csv"]).unwrap_err());
    ensure!(error.contains("only `tenant usage` and `slo ls` print CSV"), "{error}");
    cluster.finish().await
}

#[tokio::test]
async fn groups_have_their_own_limits_and_dropped_series_stay_uncounted() -> Result<()> {
    let (extra_args, intervals) =
        (vec!["--cluster.shards=1".to_owned()], vec![("usage", Duration::from_secs(1))]);
    let options = ClusterOptions { nodes: 1, extra_args, intervals, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    let limits = ["usage_label=team", "series_per_group_max=100", r#"series_per_group_max{team=""}=5"#];
    cluster.saturnctl(0, &[&["tenant", "set", "--tenant", "shop"], &limits[..]].concat())?;

    let endpoint = cluster.endpoint(0, "shop");
    let write = async |metric: &str, team: &str, count: u32, time_ms: i64| {
        let series = |n: u32| {
            let labels = [("__name__", metric), ("n", &n.to_string()), ("team", team)];
            Series::new(&labels[..if team.is_empty() { 2 } else { 3 }], &[(time_ms, 1.0)])
        };
        anyhow::Ok(endpoint.write(&Vec::from_iter((0..count).map(series))).await?.status)
    };
    ensure!(
        write("bad", "search", 500, now_ms()).await? == 400
            && write("good", "search", 20, now_ms()).await? == 400
    );
    ensure!(
        write("good", "checkout", 20, now_ms()).await? == 204
            && write("good", "", 50, now_ms()).await? == 400
    );
    ensure!(write("good", "late", 30, now_ms() - 2 * HOUR_MS).await? == 204);
    eventually("the samples of all groups are recorded", LIMIT, async || {
        let report =
            cluster.saturnctl(0, &["tenant", "usage", "shop", "--by=team", "--step=2d", "-o", "json"])?;
        let rows: Vec<Value> = serde_json::from_str(&report)?;
        let samples =
            |value: &str| Some(rows.iter().find(|row| row["group"]["value"] == value)?["samples"].clone());
        ensure!(
            samples("checkout") == Some(20.into()) && samples("__other__") == Some(30.into()),
            "{report}"
        );
        Ok(Some(()))
    })
    .await?;

    let file = cluster.dir().join("ingest.yml");
    std::fs::write(&file, "metric_relabel_configs: [{source_labels: [__name__], regex: bad, action: drop}]")?;
    cluster.saturnctl(0, &["tenant", "ingest", "--tenant", "shop", "--file", &file.to_string_lossy()])?;
    for metric in ["before_restart", "after_restart"] {
        eventually("the team has room", LIMIT, async || {
            Ok((write(metric, "search", 20, now_ms()).await? == 204).then_some(()))
        })
        .await?;
        cluster.terminate(0).await?;
        cluster.restart(0).await?;
    }
    cluster.finish().await
}
