//! Tests the order of deletions, rule results and notifications of two regions that have both been the primary.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::{DAY_MS, HOUR_MS};
use saturn_chaos_tests::{eventually, now_ms};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::LIMIT;
use super::pair::{Pair, Region, day, minutes, spiky_day, spiky_totals, wait_until_downsampled};
use crate::alerting::{WebhookReceiver, configure, set_rules};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletions_of_both_primaries_apply_to_what_was_stored_before() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    for name in ["first", "second"] {
        eu.write(minutes(name, now_ms() - HOUR_MS, 10)).await?;
    }
    pair.replicate().await?;

    pair.split().await?;
    us.delete("first").await?;
    eu.delete("second").await?;
    eu.write_now("first").await?;
    us.write_now("second").await?;
    pair.set_cut(false);

    eu.catch_up().await?;
    eu.verify().await?;
    for region in [eu, us] {
        let counts = [region.count("first").await?, region.count("second").await?];
        ensure!(counts == [1, 1], "{}: {counts:?}", region.name);
    }
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equally_many_late_samples_of_both_primaries_reach_a_downsampled_day() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    let old = day(10);
    eu.set("retention=3d retention_30m=90d").await?;
    eu.write(spiky_day(old)).await?;
    wait_until_downsampled(&eu.cluster, &eu.endpoint(), old).await?;
    pair.replicate().await?;

    pair.split().await?;
    for (region, offset_ms, value) in [(eu, 1, 3.0), (us, 2, 7.0)] {
        let samples = [4000, 2000].map(|ms| (old + DAY_MS - ms + offset_ms, value));
        region.write(Series::new(&[("__name__", "orders")], &samples)).await?;
        region.cluster.flush_and_compact().await?;
    }
    pair.set_cut(false);
    eu.catch_up().await?;

    for region in [eu, us] {
        let totals = spiky_totals(&region.endpoint(), old).await?;
        ensure!(totals == ["5764", "24788"], "{}: {totals:?}", region.name);
    }
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_outlasts_a_handover_is_not_acknowledged() -> Result<()> {
    let pair = Pair::start().await?;
    pair.replicate().await?;
    let mut stream = TcpStream::connect(pair.eu.cluster.http_address(0)).await?;
    let head = "POST /api/v1/import/prometheus HTTP/1.1\r\nHost: localhost\r\nX-Scope-OrgID: shop\r\nContent-Length: 7\r\n\r\n";
    stream.write_all(format!("{head}load").as_bytes()).await?;

    pair.us.run("region failover shop --yes").await?;
    stream.write_all(b" 1\n").await?;
    let mut status = String::new();
    BufReader::new(stream).read_line(&mut status).await?;
    ensure!(status.contains("503"), "{status}");
    pair.finish().await
}

const RULES: &str = "{name: g, interval: 1s, rules: [\
    {record: down, expr: 'absent_over_time(beat[5s]) or vector(0)'}, {alert: Beating, expr: 'max_over_time(beat[5s])'}]}";

/// Writes `beat` for the next minutes, so that the rules see it however late they run.
async fn beat(region: &Region, seconds: std::ops::Range<i64>) -> Result<()> {
    let samples = Vec::from_iter(seconds.map(|second| (now_ms() + second * 1000, 1.0)));
    region.write(Series::new(&[("__name__", "beat")], &samples)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_are_recomputed_if_the_clients_have_stayed_with_the_former_primary() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    let reader = "{name: reader, interval: 1s, rules: [{record: 'down:copy', expr: 'down + 0'}]}";
    let recomputed = "{name: late, interval: 1s, recompute: true, \
        rules: [{record: 'down:late', expr: 'absent_over_time(beat[5s]) or vector(0)'}]}";
    eu.set("rule_interval_min=1s").await?;
    for group in [RULES, reader, recomputed] {
        set_rules(&eu.endpoint(), "shop", group).await?;
    }
    pair.replicate().await?;

    pair.split().await?;
    let split_ms = now_ms();
    beat(eu, -5..500).await?;
    let wait_for_downtime = async |region: &Region, expected: &str| {
        eventually("the region has the expected results", LIMIT, async || {
            for name in ["down", "down:copy", "down:late"] {
                let response =
                    region.endpoint().query(&format!("max_over_time({name}[3s])"), split_ms + 6000).await?;
                ensure!(response.single()? == expected, "{name} in {}: {response:?}", region.name);
            }
            Ok(Some(()))
        })
        .await
    };
    wait_for_downtime(us, "1").await?;

    pair.set_cut(false);
    wait_for_downtime(us, "0").await?;
    wait_for_downtime(eu, "0").await?;
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_superseded_primary_overrides_no_result_and_no_notification() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    let webhook = WebhookReceiver::start().await?;
    eu.set("rule_interval_min=1s").await?;
    configure(&eu.endpoint(), &webhook.config()).await?;
    beat(eu, -10..500).await?;
    set_rules(&eu.endpoint(), "shop", RULES).await?;
    let wait_for_notification = async |is_firing: bool| {
        let is_last = async || Ok(webhook.received().pop().filter(|alert| alert.is_firing == is_firing));
        eventually("the last notification is the expected one", LIMIT, is_last).await
    };
    wait_for_notification(true).await?;
    pair.replicate().await?;

    // The former primary loses its input, but not by a deletion that it would pass on.
    pair.split().await?;
    let split_ms = now_ms();
    set_rules(&eu.endpoint(), "shop", &RULES.replace("beat[", "lost[")).await?;
    eu.write(Series::new(
        &[("__name__", "down"), ("from", "client")],
        &Vec::from_iter((0..20).map(|at| (split_ms + at * 20, 7.0))),
    ))
    .await?;
    wait_for_notification(false).await?;
    let downtime = async |region: &Region| {
        let query = r#"max_over_time(down{from=""}[10m])"#;
        anyhow::Ok(region.endpoint().query(query, now_ms()).await?.single()?.to_owned())
    };
    eventually("the former primary records a downtime", LIMIT, async || {
        Ok((downtime(eu).await? == "1").then_some(()))
    })
    .await?;

    pair.set_cut(false);
    eu.catch_up().await?;
    eu.verify().await?;
    for region in [eu, us] {
        let recorded = region.endpoint().query(r#"down{from=""}[10m]"#, now_ms()).await?.result;
        ensure!(
            downtime(region).await? == "0",
            "{} has superseded results since {split_ms}: {recorded}",
            region.name
        );
        // One of them may have the timestamp of an evaluation.
        ensure!(
            region.count(r#"down{from="client"}"#).await? >= 19,
            "{} lacks a client's samples",
            region.name
        );
    }
    wait_for_notification(true).await?;
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failback_revives_no_pushed_group() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    let push = async |region: &Region, job: &str, value: u32| {
        let endpoint = region.endpoint();
        let request =
            endpoint.request("PUT", &format!("/metrics/job/{job}"))?.body(format!("done {value}\n"));
        endpoint.send(request).await?.check(200, "")
    };
    eu.set("push_keep_alive=1s").await?;
    push(eu, "backup", 100).await?;
    pair.replicate().await?;

    us.run("region failover shop --yes").await?;
    push(us, "backup", 200).await?;
    eu.catch_up().await?;
    eu.run("region failback shop --yes").await?;

    push(eu, "control", 1).await?;
    let is_kept_alive = async || Ok((eu.count(r#"done{job="control"}"#).await? > 3).then_some(()));
    eventually("groups are kept alive", LIMIT, is_kept_alive).await?;
    ensure!(eu.endpoint().query(r#"done{job="backup"}"#, now_ms()).await?.single()? == "200");
    pair.finish().await
}
