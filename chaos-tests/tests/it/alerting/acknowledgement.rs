//! Tests the acknowledgement links in notifications.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Cluster, Endpoint, eventually};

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
