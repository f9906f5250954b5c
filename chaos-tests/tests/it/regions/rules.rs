//! Tests rules that query other tenants and regions.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms};

use super::{LIMIT, options};
use crate::access::keys::create;
use crate::alerting::{WebhookReceiver, configure, set_rules, signal};

const GROUP: &str = "
name: g
interval: 1s
source_tenants: [a, b]
source_regions: ['*']
rules:
- {record: total, expr: sum(signal)}
- {alert: High, expr: 'max by (__region__, __tenant_id__) (signal) > 5'}
";

async fn start(name: &str) -> Result<Cluster> {
    let extra_args =
        vec![format!("--cluster.region={name}"), "--alerting.private-networks=127.0.0.1/32".to_owned()];
    let mut cluster = Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..options() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    Ok(cluster)
}

async fn wait_for_error(endpoint: &Endpoint, text: &str) -> Result<()> {
    eventually(text, LIMIT, async || endpoint.get("/api/v1/rules", &[]).await?.check(200, text).map(Some))
        .await
}

#[tokio::test]
async fn rules_read_permitted_sources_and_ignore_incomplete_results() -> Result<()> {
    let (eu, mut us, webhook) = tokio::try_join!(start("eu"), start("us"), WebhookReceiver::start())?;
    let (platform, store) = (eu.endpoint(0, "platform"), async |endpoint: &Endpoint| {
        set_rules(endpoint, "global", GROUP).await.err().map(|error| error.to_string()).unwrap_or_default()
    });
    eu.saturnctl(0, &["tenant", "set", "--all", "rule_interval_min=1s"])?;
    eu.saturnctl(0, &["region", "add", "us", "--url", &us.url(0)])?;
    for (cluster, tenant, value) in
        [(&eu, "a", 1.0), (&eu, "b", 2.0), (&eu, "c", 100.0), (&us, "a", 4.0), (&us, "b", 8.0)]
    {
        signal(&cluster.endpoint(0, tenant), [0], value).await?;
    }
    configure(&platform, &webhook.config()).await?;

    eu.saturnctl(0, &["tenant", "rule-sources", "platform", "--add", "a"])?;
    ensure!(store(&platform).await.contains("may not query tenant b"));
    eu.saturnctl(0, &["tenant", "rule-sources", "platform", "--add", "b"])?;
    let key = create(&eu, &["--scope", "rules", "--scope", "read", "--tenant", "platform", "--tenant", "a"])?;
    ensure!(store(&platform.clone().with_key(&key)).await.contains("may not read all series of tenant b"));
    let unknown = set_rules(&platform, "global", &GROUP.replace("'*'", "asia")).await;
    ensure!(unknown.is_err_and(|error| error.to_string().contains("unknown region")));
    set_rules(&platform, "global", GROUP).await?;
    let alert = eventually("the alert fires", LIMIT, async || Ok(webhook.received().pop())).await?;
    ensure!((&*alert.labels["__region__"], &*alert.labels["__tenant_id__"]) == ("us", "b"), "{alert:?}");

    us.kill9(0)?;
    wait_for_error(&platform, "region us").await?;
    us.restart(0).await?;
    eu.saturnctl(0, &["tenant", "rule-sources", "platform", "--remove", "b"])?;
    wait_for_error(&platform, "may not query tenant b").await?;
    // A resolution would be sent within the group interval.
    tokio::time::sleep(Duration::from_secs(2)).await;
    ensure!(webhook.received().len() == 1, "{:?}", webhook.received());
    let recorded = platform.query("min_over_time(total[1h]) + max_over_time(total[1h])", now_ms()).await?;
    ensure!(recorded.single()? == "30", "{recorded:?}");
    tokio::try_join!(eu.finish(), us.finish()).map(drop)
}
