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

#[tokio::test]
async fn a_delivered_backlog_does_not_delay_alerts() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "team");
    for age_ms in (0..60).rev().map(|scrapes| scrapes * 5000) {
        let series = Series::new(&[("__name__", "old")], &[(now_ms() - age_ms, 1.0)]);
        endpoint.write(&[series]).await?.check(204, "")?;
    }
    set_rules(&endpoint, "ns", "{name: g, interval: 1s, rules: [{alert: Down, expr: up == 0}]}").await?;
    let rules_have = async |text| endpoint.get("/api/v1/rules", &[]).await?.check(200, text);
    rules_have("contained samples at least 30s old").await?;
    // The node measures the delays soon after it has loaded the first rule.
    tokio::time::sleep(Duration::from_secs(3)).await;

    endpoint.write(&[Series::new(&[("__name__", "up")], &[(now_ms(), 0.0)])]).await?.check(204, "")?;
    let below_the_longest_wait = Duration::from_secs(25);
    eventually("the alert fires", below_the_longest_wait, async || rules_have("firing").await.map(Some))
        .await?;
    cluster.finish().await
}

#[tokio::test]
async fn rules_wait_for_the_samples_of_their_source_tenants() -> Result<()> {
    const DELAY_MS: i64 = 20_000;
    let cluster = Cluster::start(1).await?;
    let platform = cluster.endpoint(0, "platform");
    let write = async |age_ms: i64| {
        let late = Series::new(&[("__name__", "up")], &[(now_ms() - age_ms, 1.0)]);
        cluster.endpoint(0, "team").write(&[late]).await?.check(204, "")
    };
    write(DELAY_MS).await?;
    cluster.saturnctl(0, &["tenant", "rule-sources", "platform", "--add=~t*"])?;
    let all = cluster.endpoint(0, "~t*");
    eventually("the tenant is listed", LIMIT, async || all.query("up", now_ms()).await.map(Some)).await?;

    let start_ms = now_ms();
    let rules = "[{record: fresh, expr: 'count(last_over_time(up[5s]))'}]";
    set_rules(&platform, "ns", &format!("{{name: g, interval: 1s, source_tenants: [~t*], rules: {rules}}}"))
        .await?;
    eventually("an evaluation has its input", 2 * LIMIT, async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        write(DELAY_MS).await?;
        let recorded = platform.query(&format!("timestamp(fresh) > {}", start_ms / 1000), now_ms()).await?;
        Ok((!recorded.is_empty()).then_some(()))
    })
    .await?;

    for _ in 0..10 {
        write(50_000).await?;
    }
    platform.get("/api/v1/rules", &[]).await?.check(200, "contained samples at least 30s old")?;
    cluster.finish().await
}

#[tokio::test]
async fn merged_groups_fire_on_fresh_samples_while_they_wait_for_a_backlog() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let platform = cluster.endpoint(0, "platform");
    let team = cluster.endpoint(0, "team");
    cluster.saturnctl(0, &["tenant", "rule-sources", "platform", "--add=team"])?;
    let group = "name: g\ninterval: 1s\nsource_tenants: [platform, team]\nmerge_tenants: true\n\
                 rules: [{record: twice, expr: 2 * errors}, {alert: Failing, expr: twice > 1}]";
    set_rules(&platform, "ns", group).await?;
    let rules_have = async |text| platform.get("/api/v1/rules", &[]).await?.check(200, text);
    eventually("the rules are evaluated", LIMIT, async || rules_have(r#""health":"ok""#).await.map(Some))
        .await?;

    let outage_ms = now_ms();
    cluster.terminate(0).await?;
    cluster.restart(0).await?;
    let without_backlog_ms = now_ms() + 15_000;

    eventually("the alert fires", LIMIT, async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let backlog = Series::new(&[("__name__", "old")], &[(outage_ms, 1.0)]);
        let fresh = Series::new(&[("__name__", "errors")], &[(now_ms(), 1.0)]);
        team.write(&[backlog, fresh]).await?.check(204, "")?;
        rules_have(r#""state":"firing""#).await?;
        Ok((now_ms() > without_backlog_ms).then_some(()))
    })
    .await?;
    ensure!(platform.query("twice", now_ms()).await?.is_empty(), "the group has not waited");
    cluster.finish().await
}
