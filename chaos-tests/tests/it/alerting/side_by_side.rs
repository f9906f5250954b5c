//! Tests the steps of a migration of rules: shadow mode, the comparison, and the switch.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, eventually, now_ms};

use super::{WebhookReceiver, configure};

const MANIFEST: &str = "
apiVersion: operator.victoriametrics.com/v1beta1
kind: VMRule
metadata: {name: shop}
spec:
  groups:
    - name: orders
      interval: 1s
      params: {}
      rules:
        - {record: 'new:orders', expr: sum(orders)}
        - {record: 'old:orders', expr: sum(orders)}
        - {alert: Orders, expr: sum(orders) == 1}
        - {alert: Gone, expr: 'absent(new:orders)'}
";

async fn wait_for(what: &str, holds: impl AsyncFn() -> Result<bool>) -> Result<()> {
    eventually(what, Duration::from_secs(60), async || Ok(holds().await?.then_some(()))).await
}

#[tokio::test]
async fn rules_in_shadow_mode_have_no_effect_until_they_are_activated() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "anonymous");
    // Without this name, Grafana cannot create the first configuration.
    ensure!(endpoint.data("/am/api/v1/status/buildinfo", &[]).await?["application"] == "Grafana Mimir");
    let webhook = WebhookReceiver::start().await?;
    configure(&endpoint, &webhook.config()).await?;

    let series = [("orders", "eu"), ("orders", "us"), ("old:orders", "eu")]
        .map(|(name, site)| Series::new(&[("__name__", name), ("site", site)], &[(now_ms(), 1.0)]));
    endpoint.write(&series).await?.check(204, "")?;

    let folder = tempfile::tempdir()?;
    std::fs::write(folder.path().join("rules.yml"), MANIFEST)?;
    let path = folder.path().display().to_string();
    let unasked = cluster.saturnctl_command(0, &["apply", &path]).output()?;
    ensure!(String::from_utf8(unasked.stderr)?.contains("--vmrules"));
    ensure!(!cluster.saturnctl(0, &["rules", "ls"])?.contains("orders"));

    cluster.saturnctl(
        0,
        &["apply", &path, "--vmrules", "--shadow", "--external-label=site=eu", "--input-filter={site='eu'}"],
    )?;
    wait_for("the alert fires", async || {
        Ok(cluster.saturnctl(0, &["rules", "ls"])?.contains("firing (shadow)"))
    })
    .await?;

    // The reference has both sites, unlike the Prometheus server of one.
    let diff = ["promql", "diff", "--reference", &cluster.url(0), "--start=-5s", "--end=-0s", "--step=1s"];
    let compared = String::from_utf8(cluster.saturnctl_command(0, &diff).output()?.stdout)?;
    ensure!(compared.contains("DIFFERS  rule shop/orders/new:orders"), "{compared}");

    let backfill = cluster.saturnctl(0, &["rules", "backfill", "shop", "--last=1m"]);
    ensure!(backfill.is_err_and(|error| error.to_string().contains("is in shadow mode")));
    ensure!(endpoint.query("{__name__=~'new:orders|ALERTS.*'}", now_ms()).await?.is_empty());
    ensure!(webhook.received().is_empty());

    wait_for("both alerts fire", async || {
        Ok(cluster.saturnctl(0, &["rules", "ls"])?.matches("firing (shadow)").count() == 2)
    })
    .await?;
    // The other system has had `Orders` since Saturn did, and one alert that Saturn has not had.
    let history = endpoint.data("/api/v1/alerts/history", &[("match[]", "{alertname='Orders'}")]).await?;
    let fired: jiff::Timestamp = history["events"][0]["time"].as_str().context("an event")?.parse()?;
    let recorded = |name, time_ms| {
        let labels = [
            ("__name__", "ALERTS"),
            ("alertname", name),
            ("alertstate", "firing"),
            ("replica", "a"),
            ("site", "eu"),
        ];
        Series::new(&labels, &[(time_ms, 1.0)])
    };
    let series = [recorded("Orders", fired.as_millisecond()), recorded("Missed", now_ms() - 1_800_000)];
    endpoint.write(&series).await?.check(204, "")?;
    let diff = ["alerts", "diff", "--last=1h", "--ignore-label=replica"];
    let diff = cluster.saturnctl_command(0, &diff).output()?;
    let listed = String::from_utf8(diff.stdout)?;
    let rows = Vec::from_iter(listed.lines().skip(1));
    let is_missed = |row: &str| row.contains(r#"5m   other system   {alertname="Missed", site="eu"}"#);
    ensure!(matches!(rows[..], [row, "2 of 3 alerts agree."] if is_missed(row)), "{listed}");
    ensure!(diff.status.code() == Some(3));

    let warnings = cluster.saturnctl_command(0, &["rules", "activate", "--all"]).output()?.stderr;
    let warnings = String::from_utf8(warnings)?;
    ensure!(warnings.contains("another writer has recently recorded old:orders."), "{warnings}");
    wait_for("the notification arrives", async || Ok(!webhook.received().is_empty())).await?;
    ensure!(webhook.received()[0].labels["site"] == "eu");
    wait_for("the series is recorded", async || {
        Ok(!endpoint.query("new:orders{site='eu'} == 1", now_ms()).await?.is_empty())
    })
    .await?;
    ensure!(webhook.received().iter().all(|alert| alert.labels["alertname"] == "Orders"));
    cluster.finish().await
}
