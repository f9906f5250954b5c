//! Tests `saturnctl rules backfill`.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, now_ms};

use super::set_rules;

const MINUTE_MS: i64 = 60_000;

#[tokio::test]
async fn backfilled_series_equal_their_queries() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "anonymous");
    let start = (now_ms() / MINUTE_MS - 120) * MINUTE_MS;
    let end = start + 59 * MINUTE_MS;
    let samples: Vec<_> = (0..60).map(|minute| (start + minute * MINUTE_MS, (minute % 5) as f64)).collect();
    endpoint.write(&[Series::new(&[("__name__", "x")], &samples)]).await?.check(204, "")?;
    for (name, rules) in [
        ("a_reader", "{record: 'x:more', expr: 'x:double + 1'}, {alert: High, expr: x > 0}"),
        (
            "b_writer",
            "{record: 'x:high', expr: x > 1, labels: {k: v}}, {record: 'x:double', expr: 'x:high * 2'}",
        ),
        ("c_recursive", "{record: 'x:count', expr: '(x:count or vector(0)) + 1'}"),
    ] {
        set_rules(
            &endpoint,
            "ns",
            &format!(
                "{{name: {name}, interval: 1m, align_evaluation_time_on_interval: true, rules: [{rules}]}}"
            ),
        )
        .await?;
    }
    let [from, to] = [start, end].map(|ms| (ms / 1000).to_string());
    let backfill = |names: &[&str]| {
        cluster.saturnctl(0, &[&["rules", "backfill", "--start", &from, "--end", &to], names].concat())
    };
    for names in [&["ns"][..], &["ns", "a_reader"]] {
        let output = backfill(names)?;
        ensure!(
            output.contains("ns/a_reader: 60 evaluations, 47 samples"),
            "36 values and 11 stale markers: {output}"
        );
        let recorded = endpoint.query_range("sum(x:more{k='v'})", start, end, MINUTE_MS).await?;
        let computed = endpoint.query_range("sum((x > 1) * 2 + 1)", start, end, MINUTE_MS).await?;
        ensure!(recorded.series() == computed.series(), "{recorded:?}");
    }
    ensure!(endpoint.query("x:count", end).await?.single()? == "60");
    ensure!(endpoint.query("ALERTS[1h]", end).await?.is_empty());
    ensure!(
        backfill(&["ns", "other"]).is_err_and(|error| error.to_string().contains("group other not found"))
    );
    cluster.finish().await
}
