//! Tests that the SLOs and aggregates of the older release keep their series and history, and are recomputed.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{ClusterOptions, Endpoint, eventually, now_ms};
use serde_json::Value;

use super::upgrade::{old_server, start_old};

const LIMIT: Duration = Duration::from_secs(120);
const SLOS: &str = r#"
version: prometheus/v1
service: web
slos:
  - name: errors
    objective: 90
    period: 1h
    interval: 5s
    sli:
      events:
        error_query: sum(rate(requests_total{code="500"}[{{.window}}]))
        total_query: sum(rate(requests_total[{{.window}}]))
"#;
const INGEST: &str =
    "aggregation: [{match: requests_total, without: [pod], outputs: [total], interval: 5s, delay: 1s}]";
const DERIVED: &str = r#"{__name__=~"slo:.*|requests_total:total"}"#;
const MEASURED: &str = r#"{__name__=~"slo:sli_(errors|events):rate|requests_total:total"}"#;

/// Writes a counter that grows by `per_second` from 20 minutes before `start_ms`, for `seconds`.
async fn write(
    endpoint: &Endpoint,
    pod: &str,
    code: &str,
    start_ms: i64,
    per_second: i64,
    seconds: i64,
) -> Result<()> {
    let sample = |second| (start_ms - 1_200_000 + 1000 * second, (per_second * second) as f64);
    let samples = Vec::from_iter((0..=seconds).step_by(5).map(sample));
    let labels = [("__name__", "requests_total"), ("code", code), ("pod", pod)];
    endpoint.write(&[Series::new(&labels, &samples)]).await?.check(204, "")
}

async fn series(endpoint: &Endpoint, query: &str, time_ms: i64) -> Result<Vec<Value>> {
    let mut series = endpoint.query(query, time_ms).await?.complete()?.series().to_vec();
    series.sort_by_key(|one| one["metric"].to_string());
    Ok(series)
}

/// The labels of the derived series that have a sample since a time.
async fn written_since(endpoint: &Endpoint, since_ms: i64) -> Result<Vec<Value>> {
    let now = now_ms();
    let found =
        series(endpoint, &format!("last_over_time({DERIVED}[{}ms])", now - since_ms + 1), now).await?;
    Ok(found.into_iter().map(|one| one["metric"].clone()).collect())
}

#[tokio::test]
async fn slos_and_aggregates_keep_their_series_and_history() -> Result<()> {
    let old = old_server()?;
    let mut cluster = start_old(&old, ClusterOptions { nodes: 1, ..ClusterOptions::default() }, "eu").await?;
    let endpoint = cluster.endpoint(0, "shop");
    let start_ms = now_ms();
    write(&endpoint, "a", "200", start_ms, 99, 1700).await?;
    write(&endpoint, "a", "500", start_ms, 1, 1700).await?;

    let file = cluster.dir().join("input.yml").display().to_string();
    for (command, text) in [("slo load", SLOS), ("tenant ingest --file", INGEST)] {
        std::fs::write(&file, text)?;
        cluster.saturnctl(0, &Vec::from_iter(command.split(' ').chain([&file[..], "--tenant=shop"])))?;
    }
    // A restart recomputes the last two hours, which would add to a shorter history.
    eventually("the old release backfills the totals", LIMIT, async || {
        cluster
            .saturnctl(0, &["rules", "backfill", "saturn:aggregation", "--last=30m", "--tenant=shop"])
            .map(Some)
    })
    .await?;
    eventually("the old release has a history", LIMIT, async || {
        let is_backfilled = endpoint.data("/api/v1/slos", &[]).await?["slos"][0]["backfilled"] == 1.0;
        let totals = endpoint.query("count_over_time(requests_total:total[1h]) >= 240", now_ms()).await?;
        Ok((is_backfilled && totals.series().len() == 2).then_some(()))
    })
    .await?;

    let history_end_ms = now_ms() - 10_000;
    let history = series(&endpoint, &format!("{MEASURED}[1h]"), history_end_ms).await?;
    let names = written_since(&endpoint, start_ms).await?;
    cluster.terminate(0).await?;
    cluster.set_binary(0, None);
    cluster.restart(0).await?;

    let upgraded_ms = now_ms();
    eventually("all series continue", LIMIT, async || {
        let written = written_since(&endpoint, upgraded_ms + 5000).await?;
        let missing = Vec::from_iter(names.iter().filter(|name| !written.contains(name)));
        ensure!(missing.is_empty(), "{missing:?}");
        Ok(Some(()))
    })
    .await?;
    let kept = series(&endpoint, &format!("{MEASURED}[1h]"), history_end_ms).await?;
    ensure!(history.len() == 4 && kept == history, "{kept:?}\ninstead of\n{history:?}");

    write(&endpoint, "late", "500", start_ms, 100, 600).await?;
    eventually("a backlog corrects the old history", LIMIT, async || {
        let slos = endpoint.data("/api/v1/slos", &[]).await?;
        let attainment = slos["slos"][0]["series"][0]["attainment"].as_f64().unwrap_or(1.0);
        ensure!(attainment < 0.75, "{slos}");
        Ok(Some(()))
    })
    .await?;
    cluster.finish().await
}
