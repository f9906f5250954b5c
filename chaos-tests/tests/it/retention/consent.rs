//! Tests that samples expire only as the operator has asked, and that samples which would expire at once are rejected.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::DAY_MS;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, HttpResponse, LogTolerance, now_ms};
use saturn_proto::operator;
use serde_json::{Value, json};

const EXPIRES: &str = "err-saturn-samples-would-expire";
const EXPIRED: &str = "err-saturn-sample-expired";

async fn write(endpoint: &Endpoint, job: &str, days_ago: i64) -> Result<HttpResponse> {
    let samples = [(now_ms() - days_ago * DAY_MS, 1.0)];
    endpoint.write(&[Series::new(&[("__name__", "orders"), ("job", job)], &samples)]).await
}

/// Sends a form such as `set=retention=7d confirm=true` to a path below the tenant settings.
async fn change(endpoint: &Endpoint, path: &str, form: &str) -> Result<HttpResponse> {
    let pairs = form.split(' ').filter_map(|pair| pair.split_once('='));
    let form = Vec::from_iter(pairs.map(|(name, value)| (name, value.to_owned())));
    let request = endpoint.request("POST", &format!("/api/v1/admin/tenants{path}"))?.form(&form);
    endpoint.send(request.header("authorization", operator::authorization(operator::LOOPBACK_SECRET))).await
}

#[tokio::test]
async fn a_change_that_would_delete_stored_samples_needs_consent() -> Result<()> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let cluster = Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..Default::default() }).await?;
    let shop = cluster.endpoint(0, "shop");
    write(&shop, "web", 10).await?.check(204, "")?;
    write(&shop, "ledger", 300).await?.check(204, "")?;

    for (path, form, status) in [
        ("/shop", "set=retention=20d", 409),
        ("/shop", "set=retention_6h=200d", 409),
        ("/shop", "set=retention{job='web'}=5d", 409),
        ("", "set=retention=5d", 409),
        ("", "set=retention_6h=200d", 409),
        ("/other", "set=retention=1d", 200),
        ("/shop", "set=retention{job='web'}=20d", 200),
        ("/shop", "set=retention=180d", 200),
        // The new default overtakes the tenant's retention, whose tiers stay.
        ("", "set=retention=200d", 200),
        ("/shop", "set=retention{job='ledger'}=5y", 200),
        ("/shop", "set=retention=20d set=retention_30m=20d set=retention_6h=20d", 200),
        ("/shop", "unset=retention{job='ledger'}", 409),
    ] {
        let response = change(&shop, path, form).await?;
        ensure!(
            response.status == status && response.text.contains(EXPIRES) == (status == 409),
            "{form}: {response:?}"
        );
    }
    cluster.flush_and_compact().await?;
    ensure!(shop.query("count(count_over_time(orders[1y]))", now_ms()).await?.single()? == "2");

    let preview = change(&shop, "/shop", "set=retention{job='web'}=5d dry_run=true").await?;
    let expected =
        r#"tenant shop, series {job="web"}: retention, retention_30m, retention_6h: 5d instead of 20d"#;
    ensure!(
        serde_json::from_str::<Value>(&preview.text)?["data"]["expiring"] == json!([expected]),
        "{preview:?}"
    );
    change(&shop, "/shop", "set=retention{job='web'}=5d confirm=true").await?.check(200, "")?;
    cluster.finish().await
}

#[tokio::test]
async fn samples_beyond_every_retention_period_are_rejected() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let with_archive =
        vec![format!("--archive.url={}", archive.path().display()), "--archive.retention=5y".to_owned()];
    for (extra_args, kept_days) in [(Vec::new(), 730), (with_archive, 1825)] {
        let cluster =
            Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..Default::default() }).await?;
        let shop = cluster.endpoint(0, "shop");
        write(&shop, "web", kept_days).await?.check(204, "")?;
        write(&shop, "web", kept_days + 2).await?.check(400, EXPIRED)?;

        let line = json!({"metric": {"__name__": "orders"}, "values": [1], "timestamps": [now_ms() - 2000 * DAY_MS]});
        shop.post_json("/api/v1/import", &line).await?.check(400, EXPIRED)?;

        change(&shop, "/shop", "set=retention{job='ledger'}=7y").await?.check(200, "")?;
        write(&shop, "ledger", 2000).await?.check(204, "")?;
        write(&shop, "web", 2000).await?.check(400, EXPIRED)?;
        cluster.finish().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_changed_flag_takes_effect_or_stops_the_node() -> Result<()> {
    let flag = |period: &str| format!("--storage.tsdb.retention.time={period}");
    let options = ClusterOptions { nodes: 1, extra_args: vec![flag("15d")], ..Default::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Errors);
    let shop = cluster.endpoint(0, "shop");
    write(&shop, "web", 100).await?.check(400, EXPIRED)?;

    cluster.terminate(0).await?;
    cluster.add_arg(0, flag("1y"));
    cluster.restart(0).await?;
    write(&shop, "web", 100).await?.check(204, "")?;

    // An unchanged flag does not undo a later command.
    cluster.saturnctl(0, &["tenant", "set", "--all", "retention=200d"])?;
    cluster.terminate(0).await?;
    cluster.restart(0).await?;
    write(&shop, "web", 300).await?.check(400, EXPIRED)?;

    cluster.terminate(0).await?;
    cluster.add_arg(0, flag("7d"));
    let log = cluster.expect_start_failure(0).await?;
    ensure!(log.contains("`saturnctl tenant set --all retention=7d`"), "{log}");
    cluster.add_arg(0, flag("200d"));
    cluster.restart(0).await?;
    ensure!(shop.query("count_over_time(orders[1y])", now_ms()).await?.single()? == "1");
    cluster.finish().await
}
