//! Tests the links that a node with TLS creates.

use anyhow::{Result, ensure};
use saturn_chaos_tests::eventually;
use serde_json::Value;

use super::users::{LIMIT, Node, status};

#[tokio::test]
async fn links_of_alerts_use_https() -> Result<()> {
    let node = Node::start("").await?;
    let client = node.client(None)?;
    let group = "{name: g, interval: 1s, rules: [{alert: Always, expr: vector(1)}]}";
    eventually("the rule is stored", LIMIT, async || {
        let request = client.post(node.url("/config/v1/rules/n")).body(group);
        Ok(status(request).await?.is_success().then_some(()))
    })
    .await?;

    let link = eventually("the alert fires", LIMIT, async || {
        let text = client.get(node.url("/api/v2/alerts")).send().await?.text().await?;
        let alerts: Value = serde_json::from_str(&text)?;
        Ok(alerts[0]["generatorURL"].as_str().map(str::to_owned))
    })
    .await?;
    ensure!(link.starts_with(&node.url("/")), "{link}");
    node.finish().await
}
