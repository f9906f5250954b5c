//! `labels` benchmark: lists the values of a label over many days in which all series are replaced every hour.
//!
//! Run it with `make bench NAME=labels`. It fails if the listing takes more than 200 ms.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use saturn_benches::{Load, SystemUnderTest, describe_machine, median, send_all};
use saturn_chaos_tests::now_ms;
use saturn_chaos_tests::remote_write::{compress, encode_labels, put_series};

use crate::queries::{TimeRange, run_query, wait_until_idle};
use crate::query_set::BenchQuery;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const SERIES_PER_HOST: i64 = 50;
const LATENCY_MAX: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Days of history.
    #[arg(long, default_value_t = 30)]
    days: i64,
    /// Hosts with 50 series each that exist in each hour.
    #[arg(long, default_value_t = 100)]
    hosts: i64,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let flags = ["--storage.series-idle=1m", "--storage.tsdb.retention.time=100d", "--web.enable-admin-api"];
    let mut system = SystemUnderTest::saturn_with(&flags).await?;
    let end_ms = (now_ms() - 2 * HOUR_MS) / DAY_MS * DAY_MS;
    let range = TimeRange { start_ms: end_ms - options.days * DAY_MS, end_ms };
    for day in 0..options.days {
        let requests = (0..24).map(|hour| request(&options, range.start_ms + day * DAY_MS + hour * HOUR_MS));
        let samples = (24 * options.hosts * SERIES_PER_HOST).unsigned_abs();
        let load =
            Load { requests: requests.collect(), samples, metrics: Vec::new(), end_ms, span_ms: DAY_MS };
        send_all(&Arc::new(load), &system.endpoints(), 2).await?;
    }
    system.compact()?;
    // The series leave memory with the first flush after they have become idle.
    tokio::time::sleep(Duration::from_secs(130)).await;
    system.compact()?;
    system.kill_and_restart().await?;
    wait_until_idle(&system).await?;
    let endpoint = system.query_endpoints().pop().context("no endpoint")?;
    let (mut seconds, hosts) = (Vec::new(), options.days * 24 * options.hosts);
    for time in 0..11 {
        let listing = BenchQuery::List("/api/v1/label/instance/values", &[]);
        let (took, values) = run_query(&endpoint, listing, range, time).await?;
        ensure!(i64::try_from(values)? == hosts, "{values} of {hosts} hosts were listed");
        seconds.push(took.as_secs_f64());
    }
    system.stop().await?;
    let (first, median) = (seconds[0], median(seconds));
    println!("{}.", describe_machine());
    println!(
        "{hosts} values of {} series in {} days: {:.0} ms after a restart, and then {:.0} ms.",
        hosts * SERIES_PER_HOST,
        options.days,
        first * 1e3,
        median * 1e3
    );
    ensure!(first.max(median) <= LATENCY_MAX.as_secs_f64(), "the target is {LATENCY_MAX:?}");
    Ok(())
}

/// One sample of each series of the hour that begins at `time_ms`.
fn request(options: &Options, time_ms: i64) -> Vec<u8> {
    let mut request = Vec::new();
    for host in 0..options.hosts {
        for series in 0..SERIES_PER_HOST {
            let labels = [
                ("__name__".to_owned(), format!("metric_{series}")),
                ("instance".to_owned(), format!("host-{}-{host}", time_ms / HOUR_MS)),
                ("job".to_owned(), "node".to_owned()),
            ];
            put_series(&mut request, &encode_labels(&labels), &[(time_ms, 1.0)]);
        }
    }
    compress(&request)
}
