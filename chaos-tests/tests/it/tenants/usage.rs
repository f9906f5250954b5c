//! Tests usage reports.

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, now_ms};
use serde_json::Value;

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
