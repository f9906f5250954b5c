//! Measures the latency from an acknowledged write that crosses a threshold to the notification.

use std::time::Duration;

use anyhow::Result;
use saturn_chaos_tests::placement::shard_leaders;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually, latency, now_ms};
use saturn_model::{Fingerprint, TenantId};

use super::{WebhookReceiver, configure, set_rules, signal};

const TENANT: &str = "team";
const ALERTS: usize = 200;

#[tokio::test]
async fn all_notifications_arrive_although_a_node_dies() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        nodes: 3,
        with_default_shards: true,
        ..ClusterOptions::default()
    })
    .await?;
    cluster.tolerate(LogTolerance::Warnings);
    // Kill the node that sends notifications. It also evaluates the rules of a third of the alerts.
    let leaders = shard_leaders(&cluster, 0).await?;
    let alertmanager_shard =
        Fingerprint::of(&TenantId::new(TENANT)?, "").shard(u16::try_from(leaders.len())?);
    let doomed = leaders[usize::from(alertmanager_shard.0)];
    let (endpoint, webhook) = (cluster.endpoint((doomed + 1) % 3, TENANT), WebhookReceiver::start().await?);
    // Saturn's defaults: group by alert name, a group wait of 5 seconds, and an evaluation interval of 15
    // seconds.
    let config = format!(
        "{{route: {{receiver: hook, group_by: [alertname], group_wait: 5s}}, \
         receivers: [{{name: hook, webhook_configs: [{{url: '{}'}}]}}]}}",
        webhook.url
    );
    configure(&endpoint, &config).await?;
    for id in 0..ALERTS {
        let rule = format!("{{alert: Signal{id}, expr: 'signal{{id=\"{id}\"}} > 0'}}");
        set_rules(&endpoint, "ns", &format!("{{name: g{id}, rules: [{rule}]}}")).await?;
    }
    signal(&endpoint, 0..ALERTS, 0.0).await?;
    let mut broken_ms = Vec::new();
    for id in 0..ALERTS {
        if id == ALERTS / 3 {
            cluster.kill9(doomed)?;
        }
        let written = eventually("a signal is written", Duration::from_secs(20), async || {
            signal(&endpoint, [id], 1.0).await.map(Some)
        });
        written.await?;
        broken_ms.push(now_ms());
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    let first_told = |id: usize| {
        let name = format!("Signal{id}");
        webhook
            .received()
            .into_iter()
            .find(|received| received.is_firing && received.labels["alertname"] == name)
    };
    eventually("all alerts are reported", Duration::from_secs(90), async || {
        Ok((0..ALERTS).all(|id| first_told(id).is_some()).then_some(()))
    })
    .await?;
    let latency =
        |(id, broken): (usize, &i64)| first_told(id).map_or(i64::MAX, |received| received.at_ms - broken);
    let mut latencies: Vec<i64> = broken_ms.iter().enumerate().map(latency).collect();
    latencies.sort_unstable();
    latency::report("a notification", Duration::from_millis(latencies[ALERTS * 99 / 100].unsigned_abs()));
    cluster.finish().await
}
