//! Tests acknowledgements, and their links in notifications.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::{Cluster, Endpoint, eventually};
use serde_json::{Value, json};

use super::{WebhookReceiver, configure, set_rules, signal};

const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn link_acknowledges_alerts_only_after_confirmation() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (endpoint, webhook) = (cluster.endpoint(0, "team"), WebhookReceiver::start().await?);
    let config = format!(
        "{{route: {{receiver: hook, group_by: [alertname], group_wait: 0s, group_interval: 1s, repeat_interval: 2s}}, \
         receivers: [{{name: hook, webhook_configs: [{{url: '{}'}}]}}]}}",
        webhook.url
    );
    configure(&endpoint, &config).await?;
    let rule = "{alert: Signal, expr: signal > 0, annotations: {summary: 'a <b>bold</b> one'}}";
    set_rules(&endpoint, "ns", &format!("{{name: g, interval: 1s, rules: [{rule}]}}")).await?;
    signal(&endpoint, [7], 1.0).await?;
    eventually("the alert is repeated", LIMIT, async || Ok((webhook.received().len() > 2).then_some(())))
        .await?;

    let link = webhook.received()[0].acknowledge_url.clone();
    let path = link.strip_prefix(endpoint.url()).unwrap_or(&link);
    // The link needs no other credential and no tenant header.
    let anonymous = Endpoint::plain(endpoint.url());
    let page = anonymous.get(path, &[]).await?;
    ensure!(page.status == 200 && page.text.contains("id=7"), "{link}: {page:?}");
    ensure!(page.text.contains("a &lt;b&gt;bold&lt;/b&gt; one"), "{}", page.text);
    let received = webhook.received().len();
    eventually("to look at the page changes nothing", LIMIT, async || {
        Ok((webhook.received().len() > received).then_some(()))
    })
    .await?;

    let form = [("by", "Ann".to_owned()), ("comment", "a new disk".to_owned()), ("for", "1h".to_owned())];
    let (start, end) = path.split_at(path.len() - 10);
    let forged = format!("{start}{}{}", if end.starts_with('x') { 'y' } else { 'x' }, &end[1..]);
    ensure!(anonymous.post_form(&forged, &form).await?.status == 403, "a forged link counts");
    let long = [("by", "Ann".to_owned()), ("comment", "x".repeat(2000))];
    let rejected = anonymous.post_form(path, &long).await?;
    ensure!(rejected.status == 400 && rejected.text.contains("limit of 1000"), "{rejected:?}");
    let taken = anonymous.post_form(path, &form).await?;
    ensure!(taken.status == 200 && taken.text.contains("Acknowledged by Ann"), "{taken:?}");
    let history = endpoint.data("/api/v1/alerts/history", &[]).await?.to_string();
    ensure!(history.contains("Ann (via link)") && history.contains("a new disk"), "{history}");
    // A notification that was in flight when the link was used may still arrive.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let received = webhook.received().len();
    tokio::time::sleep(Duration::from_secs(6)).await;
    ensure!(webhook.received().len() == received, "the alert is repeated though somebody takes care");

    signal(&endpoint, [7], 0.0).await?;
    eventually("its end is told", LIMIT, async || {
        Ok(webhook.received().last().is_some_and(|received| !received.is_firing).then_some(()))
    })
    .await?;
    let last = webhook.received().pop().map(|received| received.acknowledge_url);
    ensure!(last == Some(String::new()), "{last:?}");
    cluster.finish().await
}

/// The comments of the acknowledgements that last.
async fn acknowledged(endpoint: &Endpoint) -> Result<Vec<String>> {
    let status = endpoint.data("/api/v1/alerts/notifications", &[]).await?;
    let all = status["acknowledgements"].as_array().into_iter().flatten();
    Ok(all.map(|one| one["comment"].as_str().unwrap_or_default().to_owned()).collect())
}

#[tokio::test]
async fn acknowledgements_cover_their_alerts_and_outlast_changes_of_the_routes() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "team");
    let webhook = WebhookReceiver::start().await?;
    let config = |routes: &str| {
        format!(
            "{{route: {{receiver: nobody, group_wait: 0s, group_interval: 1s, routes: [{routes}]}}, \
             receivers: [{{name: nobody}}, {{name: hook, webhook_configs: [{{url: '{}'}}]}}]}}",
            webhook.url
        )
    };
    configure(&endpoint, &config("{receiver: hook, matchers: [team=db]}")).await?;
    let rules = "{alert: Slow, expr: vector(1), labels: {team: db}}, \
                 {alert: Slow, expr: vector(1), labels: {team: db, instance: two}}, {alert: Other, expr: vector(1)}";
    set_rules(&endpoint, "ns", &format!("{{name: g, interval: 1s, rules: [{rules}]}}")).await?;
    let alerts = eventually("all alerts fire, and are notified", LIMIT, async || {
        let alerts: Vec<Value> = serde_json::from_str(&endpoint.get("/api/v2/alerts", &[]).await?.text)?;
        Ok((alerts.len() == 3 && !webhook.received().is_empty()).then_some(alerts))
    })
    .await?;

    let is_general = |alert: &&Value| alert["labels"] == json!({"alertname": "Slow", "team": "db"});
    let fingerprint = alerts.iter().find(is_general).and_then(|alert| alert["fingerprint"].as_str());
    let one = ("fingerprint", fingerprint.context("no such alert")?.to_owned());
    let form = |name, value: &str| [one.clone(), (name, value.to_owned())];
    endpoint.post_form("/api/v1/alerts/acknowledge", &form("for", "0s")).await?.check(400, "positive")?;
    endpoint.post_form("/api/v1/alerts/acknowledge", &form("comment", "one")).await?.check(200, "")?;
    ensure!(acknowledged(&endpoint).await? == ["one"]);
    let undone = cluster.saturnctl(0, &["alerts", "ack", "--undo", "{team=\"db\"}", "--tenant", "team"])?;
    ensure!(undone == "unacknowledged 1 alert\n" && acknowledged(&endpoint).await?.is_empty(), "{undone}");

    let link = webhook.received()[0].acknowledge_url.clone();
    let path = link.strip_prefix(endpoint.url()).unwrap_or(&link);
    let moved =
        "{receiver: nobody, continue: true}, {receiver: hook, group_by: [instance], matchers: [team=~db]}";
    configure(&endpoint, &config(moved)).await?;
    endpoint.get(path, &[]).await?.check(200, "<h1>2 alerts</h1>")?;
    let form = [("by", "Ann".to_owned()), ("comment", "link".to_owned())];
    endpoint.post_form(path, &form).await?.check(200, "Acknowledged by Ann")?;
    configure(&endpoint, &config("{receiver: hook}")).await?;
    ensure!(acknowledged(&endpoint).await? == ["link", "link"]);
    cluster.finish().await
}
