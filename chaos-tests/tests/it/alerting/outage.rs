//! Tests alerts while rules wait for the clients' backlog after an outage.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually, now_ms};
use serde_json::json;

use super::{WebhookReceiver, configure, set_rules, signal};

const LIMIT: Duration = Duration::from_secs(60);
const OUTAGE: Duration = Duration::from_secs(10);

#[tokio::test]
async fn only_fresh_samples_change_alerts_until_the_wait_reaches_its_limit() -> Result<()> {
    let extra_args = vec!["--alerting.backlog-wait=25s".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..Default::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let (endpoint, webhook) = (cluster.endpoint(0, "team"), WebhookReceiver::start().await?);
    configure(&endpoint, &webhook.config()).await?;
    for (name, rule) in [
        ("recorded", "record: 'signal:max', expr: max(signal)"),
        ("fresh", "alert: Fresh, expr: 'signal:max > 0', for: 2s"),
        ("absent", "alert: Absent, expr: 'absent_over_time(beat[8s]) and on() beat'"),
        ("present", "alert: Present, expr: 'present_over_time(beat[8s])'"),
        ("deleted", "alert: Deleted, expr: vector(1)"),
    ] {
        set_rules(&endpoint, "ns", &format!("{{name: {name}, interval: 1s, rules: [{{{rule}}}]}}")).await?;
    }
    // A client writes a sample, and renews an alert that would expire during the outage.
    let client = async |metric: &str, time_ms: i64| {
        endpoint.write(&[Series::new(&[("__name__", metric)], &[(time_ms, 1.0)])]).await?.check(204, "")?;
        let ends_at = (jiff::Timestamp::now() + OUTAGE).to_string();
        endpoint
            .post_json("/api/v2/alerts", &json!([{"labels": {"alertname": "Posted"}, "endsAt": ends_at}]))
            .await?
            .check(200, "")
    };
    let mut expected: BTreeMap<String, _> =
        ["Deleted", "Posted", "Present"].map(|name| (name.into(), vec![true])).into();
    let reached = |expected: &BTreeMap<_, _>| {
        ensure!(webhook.transitions() == *expected, "{:?}", webhook.transitions());
        Ok(Some(()))
    };
    eventually("the alerts fire", LIMIT, async || {
        client("beat", now_ms()).await.and_then(|()| reached(&expected))
    })
    .await?;
    endpoint.delete("/config/v1/rules/ns/deleted").await?.check(202, "")?;
    let stopped_ms = now_ms();
    cluster.terminate(0).await?;
    tokio::time::sleep(OUTAGE).await;
    cluster.restart(0).await?;
    tokio::time::sleep(Duration::from_secs(2)).await;

    signal(&endpoint, [0], 1.0).await?;
    expected.insert("Fresh".into(), vec![true]);
    eventually("a fresh sample fires", LIMIT, async || {
        client("backlog", stopped_ms).await.and_then(|()| reached(&expected))
    })
    .await?;
    endpoint.get("/api/v1/rules", &[]).await?.check(200, "waiting for the samples that clients buffered")?;
    ensure!(endpoint.query("signal:max", now_ms()).await?.is_empty(), "nothing is recorded yet");

    // The backlog never ends, and `beat` is not part of it.
    expected.extend([
        ("Absent".into(), vec![true]),
        ("Present".into(), vec![true, false]),
        ("Deleted".into(), vec![true, false]),
    ]);
    eventually("the wait ends", LIMIT, async || {
        client("backlog", stopped_ms).await.and_then(|()| reached(&expected))
    })
    .await?;
    eventually("the series of the deleted rule end", LIMIT, async || {
        Ok(endpoint.query("ALERTS{alertname='Deleted'}", now_ms()).await?.is_empty().then_some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_rule_that_moves_after_a_crash_records_no_step_twice() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let endpoint = cluster.endpoint(0, "team");
    let group = |name| format!("{{name: {name}, interval: 1s, rules: [{{record: one, expr: vector(1)}}]}}");
    let count = async |until_ms| {
        let result = endpoint.query("count_over_time(one[1h]) or vector(0)", until_ms).await?.complete()?;
        anyhow::Ok(result.single()?.parse::<u32>()?)
    };

    set_rules(&endpoint, "ns", &group("before")).await?;
    let (until_ms, recorded) = eventually("some steps are recorded", LIMIT, async || {
        let until_ms = now_ms() - 4000;
        let recorded = count(until_ms).await?;
        Ok((recorded >= 5 && count(now_ms()).await? > recorded).then_some((until_ms, recorded)))
    })
    .await?;
    cluster.kill9(0)?;
    tokio::time::sleep(OUTAGE).await;
    cluster.restart(0).await?;

    eventually("the rule moves", LIMIT, async || set_rules(&endpoint, "ns", &group("after")).await.map(Some))
        .await?;
    endpoint.delete("/config/v1/rules/ns/before").await?.check(202, "")?;
    let moved_ms = now_ms();
    eventually("the rule continues", LIMIT, async || {
        Ok((count(now_ms()).await? > count(moved_ms).await?).then_some(()))
    })
    .await?;
    let now = count(until_ms).await?;
    ensure!(now == recorded, "{now} samples instead of {recorded}");
    cluster.finish().await
}
