//! Tests rules under outages and late samples: no evaluation is skipped, and incomplete evaluations are
//! reported.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, eventually, now_ms};

use super::set_rules;

const LIMIT: Duration = Duration::from_secs(60);
const OUTAGE: Duration = Duration::from_secs(20);

#[tokio::test]
async fn missed_evaluations_are_caught_up() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "team");
    // The samples also cover the time of the outage.
    let start = now_ms() / 1000 * 1000;
    let samples: Vec<(i64, f64)> = (0..180).map(|n| (start + n * 1000, n as f64)).collect();
    let written = endpoint.write(&[Series::new(&[("__name__", "x")], &samples)]).await?;
    ensure!(written.status == 204, "{written:?}");
    // The second rule reads the output of the first.
    let rules = "{record: x:double, expr: x * 2}, {record: x:more, expr: 'x:double + 1'}";
    let group =
        format!("{{name: g, interval: 1s, align_evaluation_time_on_interval: true, rules: [{rules}]}}");
    set_rules(&endpoint, "ns", &group).await?;
    let recorded = async |at_ms: i64| {
        let result = cluster.endpoint(0, "team").query_range("x:more", start, at_ms, 1000).await?;
        Ok::<_, anyhow::Error>(result)
    };
    eventually("the rules are evaluated", LIMIT, async || {
        Ok((!recorded(now_ms()).await?.is_empty()).then_some(()))
    })
    .await?;
    let (died, _) = (now_ms() / 1000 * 1000, cluster.kill9(0)?);
    tokio::time::sleep(OUTAGE).await;
    cluster.restart(0).await?;
    let back = now_ms() / 1000 * 1000;

    let endpoint = cluster.endpoint(0, "team");
    eventually("all slots of the outage are there", LIMIT, async || {
        let query = "x:more == bool (x * 2 + 1)";
        let result = endpoint.query_range(query, died, back, 1000).await?;
        let values =
            result.series().first().and_then(|series| series["values"].as_array()).context("none yet")?;
        let right = values.iter().filter(|pair| pair[1] == "1").count();
        // If an evaluation is missing, the query returns the previous value, which fails this check.
        let all = usize::try_from((back - died) / 1000)? + 1;
        ensure!(right == all, "{right} of {all}");
        Ok(Some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn late_samples_are_reported_to_users() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "team");
    set_rules(&endpoint, "ns", "{name: g, rules: [{alert: Down, expr: up == 0}]}").await?;
    let rules = async || Ok::<_, anyhow::Error>(endpoint.get("/api/v1/rules", &[]).await?.text);
    ensure!(!rules().await?.contains("warnings"), "{}", rules().await?);
    let late = endpoint.write(&[Series::new(&[("__name__", "up")], &[(now_ms() - 50_000, 1.0)])]).await?;
    ensure!(late.status == 204, "{late:?}");
    let text = rules().await?;
    ensure!(text.contains("100% of recent write requests contained samples at least 30s old"), "{text}");
    cluster.finish().await
}
