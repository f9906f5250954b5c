//! Tests when rules are evaluated: the tenant's interval, `alert_interval`, and alerts that fire ahead of late samples.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, Endpoint, eventually, now_ms};

use super::{WebhookReceiver, configure, set_rules};

const LIMIT: Duration = Duration::from_secs(90);

/// The milliseconds between the last three samples of a series.
async fn last_gaps(endpoint: &Endpoint, selector: &str) -> Result<Vec<i64>> {
    let result = endpoint.query(&format!("{selector}[5m]"), now_ms()).await?;
    let values =
        result.series().first().and_then(|series| series["values"].as_array()).context("no samples")?;
    let times =
        values.iter().rev().take(3).filter_map(|pair| Some((pair[0].as_f64()? * 1000.0).round() as i64));
    Ok(Vec::from_iter(times).windows(2).map(|pair| pair[0] - pair[1]).collect())
}

async fn until_gaps(endpoint: &Endpoint, selector: &str, gap_ms: i64) -> Result<()> {
    eventually(&format!("{selector} has a sample each {gap_ms} ms"), LIMIT, async || {
        let gaps = last_gaps(endpoint, selector).await?;
        ensure!(gaps == [gap_ms; 2], "{gaps:?}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
async fn running_groups_and_subqueries_follow_the_tenants_intervals() -> Result<()> {
    const ALWAYS: &str = "ALERTS{alertname='Always'}";
    const ACTIVE_SINCE: &str = "ALERTS_FOR_STATE{alertname='Always'}";
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "team");
    let steps = "count_over_time(vector(1)[10m:])";
    ensure!(endpoint.query(steps, now_ms()).await?.single()? == "40");
    let alerts = "{alert: Always, expr: vector(1)}, {alert: Recorded, expr: steps > 0}";
    let rules = format!("[{{record: steps, expr: '{steps}'}}, {alerts}]");
    set_rules(&endpoint, "ns", &format!("{{name: g, rules: {rules}}}")).await?;

    cluster.saturnctl(0, &["tenant", "set", "--tenant=team", "evaluation_interval=3s"])?;
    until_gaps(&endpoint, ALWAYS, 3000).await?;
    ensure!(endpoint.query("steps", now_ms()).await?.single()? == "200");
    ensure!(cluster.endpoint(0, "other").query(steps, now_ms()).await?.single()? == "40");
    endpoint.get("/api/v1/rules", &[]).await?.check(200, r#""interval":3,"#)?;
    let active_since = endpoint.query(ACTIVE_SINCE, now_ms()).await?.single()?.to_owned();

    cluster
        .saturnctl(0, &["tenant", "set", "--tenant=team", "alert_interval=10ms", "rule_interval_min=1s"])?;
    until_gaps(&endpoint, ALWAYS, 1000).await?;
    tokio::time::sleep(Duration::from_secs(4)).await;
    ensure!(last_gaps(&endpoint, "steps").await? == [3000; 2]);
    ensure!(last_gaps(&endpoint, "ALERTS{alertname='Recorded'}").await? == [3000; 2]);
    let why = [("namespace", "ns"), ("group", "g"), ("rule", "Always")];
    endpoint.get("/api/v1/alerts/why", &why).await?.check(200, "one evaluation every 3s")?;
    ensure!(endpoint.query(ACTIVE_SINCE, now_ms()).await?.single()? == active_since);
    cluster.finish().await
}

#[tokio::test]
async fn a_threshold_fires_ahead_of_late_samples_and_absence_waits_for_them() -> Result<()> {
    const DELAY_MS: i64 = 28_000;
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "team");
    let webhook = WebhookReceiver::start().await?;
    configure(&endpoint, &webhook.config()).await?;
    let write = async |name: &str, time_ms: i64, value: f64| {
        endpoint.write(&[Series::new(&[("__name__", name)], &[(time_ms, value)])]).await?.check(204, "")
    };
    write("slow", now_ms() - DELAY_MS, 1.0).await?;

    let rules = "[{alert: High, expr: load > 5}, {alert: Gone, expr: absent(load)}]";
    write("load", now_ms() - DELAY_MS, 0.0).await?;
    set_rules(&endpoint, "ns", &format!("{{name: g, alert_interval: 1s, rules: {rules}}}")).await?;
    let rules_have = async |text| endpoint.get("/api/v1/rules", &[]).await?.check(200, text);
    eventually("the rules are evaluated", LIMIT, async || rules_have(r#""health":"ok""#).await.map(Some))
        .await?;
    // The node measures the delays soon after it has loaded the first rule.
    tokio::time::sleep(Duration::from_secs(3)).await;

    let start_ms = now_ms();
    write("load", start_ms, 9.0).await?;
    let first = async |is_firing: bool| {
        let found = async || Ok(webhook.received().into_iter().find(|alert| alert.is_firing == is_firing));
        eventually("a notification arrives", LIMIT, found).await
    };
    first(true).await?;
    rules_have(r#""state":"firing""#).await?;
    ensure!(endpoint.query("ALERTS", now_ms()).await?.is_empty(), "a regular evaluation has fired the alert");

    // The series seems to end, until a late sample continues it.
    let end_ms = now_ms();
    write("load", end_ms, f64::from_bits(saturn_model::STALE_NAN_BITS)).await?;
    tokio::time::sleep(Duration::from_secs(5)).await;
    write("load", end_ms + 1, 0.0).await?;
    ensure!(first(false).await?.at_ms - end_ms >= DELAY_MS, "the resolution has not waited");
    ensure!(
        webhook.transitions() == [("High".to_owned(), vec![true, false])].into(),
        "{:?}",
        webhook.transitions()
    );
    cluster.finish().await
}

#[tokio::test]
async fn an_early_alert_is_in_the_history_and_ends_if_it_gets_a_for() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "team");
    let webhook = WebhookReceiver::start().await?;
    configure(&endpoint, &webhook.config()).await?;
    let write = async |time_ms: i64, value: f64| {
        endpoint.write(&[Series::new(&[("__name__", "load")], &[(time_ms, value)])]).await?.check(204, "")
    };
    let set_for = async |duration: &str| {
        let rule = format!("{{alert: High, expr: load > 5, for: {duration}}}");
        set_rules(&endpoint, "ns", &format!("{{name: g, alert_interval: 1s, rules: [{rule}]}}")).await
    };
    let until_notified = async |states: &[bool]| {
        let has_arrived = || webhook.transitions().get("High").is_some_and(|found| found == states);
        eventually("the notifications arrive", LIMIT, async || Ok(has_arrived().then_some(()))).await
    };
    write(now_ms() - 10_000, 0.0).await?;
    set_for("0s").await?;
    let is_evaluated =
        async || endpoint.get("/api/v1/rules", &[]).await?.check(200, r#""health":"ok""#).map(Some);
    eventually("the rule is evaluated", LIMIT, is_evaluated).await?;

    write(now_ms(), 9.0).await?;
    until_notified(&[true]).await?;
    ensure!(cluster.saturnctl(0, &["alerts", "history", "--tenant=team"])?.contains("firing"));
    set_for("10m").await?;
    until_notified(&[true, false]).await?;
    cluster.finish().await
}

/// Waits until the rules have been evaluated, and then run no query for several ticks.
async fn until_quiet(endpoint: &Endpoint) -> Result<()> {
    let queries = async || endpoint.own_metric("saturn_query_frontend_query_duration_seconds_count").await;
    eventually("five seconds pass without a query", LIMIT, async || {
        endpoint.get("/api/v1/rules", &[]).await?.check(200, r#""health":"ok""#)?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let before = queries().await?;
        tokio::time::sleep(Duration::from_secs(5)).await;
        Ok((queries().await? == before).then_some(()))
    })
    .await
}

#[tokio::test]
async fn samples_of_known_and_new_series_trigger_rules_that_run_no_queries() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "team");
    let webhook = WebhookReceiver::start().await?;
    configure(&endpoint, &webhook.config()).await?;
    let sample =
        |name: &str, time_ms: i64, value: f64| Series::new(&[("__name__", name)], &[(time_ms, value)]);
    endpoint.write(&[sample("known", now_ms() - 25_000, 0.0)]).await?.check(204, "")?;
    let rules = "[{alert: Known, expr: known > 5}, {alert: New, expr: new > 5}]";
    set_rules(&endpoint, "ns", &format!("{{name: g, alert_interval: 1s, rules: {rules}}}")).await?;
    until_quiet(&endpoint).await?;

    endpoint.write(&["known", "new"].map(|name| sample(name, now_ms(), 9.0))).await?.check(204, "")?;
    eventually("both alerts fire", LIMIT, async || Ok((webhook.transitions().len() == 2).then_some(())))
        .await?;
    ensure!(
        endpoint.query("ALERTS", now_ms()).await?.is_empty(),
        "a regular evaluation has fired the alerts"
    );
    cluster.finish().await
}

#[tokio::test]
async fn a_rule_that_runs_in_batches_is_pending_at_each_tick_of_its_for() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "team");
    set_rules(
        &endpoint,
        "ns",
        "{name: g, alert_interval: 1s, rules: [{alert: A, expr: load > 5, for: 15s}]}",
    )
    .await?;
    until_quiet(&endpoint).await?;

    endpoint
        .write(&[Series::new(&[("__name__", "load")], &[(now_ms() + 5000, 9.0)])])
        .await?
        .check(204, "")?;
    until_gaps(&endpoint, "ALERTS{alertstate='firing'}", 1000).await?;
    let pending = endpoint.query("count_over_time(ALERTS{alertstate='pending'}[5m])", now_ms()).await?;
    ensure!(pending.single()? == "15");
    cluster.finish().await
}

#[tokio::test]
async fn invalid_alert_intervals_are_rejected() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    for (keys, error) in [
        ("interval: 15s, alert_interval: 2s", "interval must be a multiple of alert_interval"),
        ("alert_interval: 1s, recompute: true", "cannot be combined with recompute"),
    ] {
        let group = format!("{{name: g, {keys}, rules: [{{alert: A, expr: up == 0}}]}}");
        let outcome = set_rules(&cluster.endpoint(0, "team"), "ns", &group).await;
        ensure!(outcome.as_ref().is_err_and(|found| found.to_string().contains(error)), "{outcome:?}");
    }
    cluster.finish().await
}
