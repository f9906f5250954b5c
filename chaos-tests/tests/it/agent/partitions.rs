//! Tests an agent inventory that is large enough to be partitioned.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms};
use saturn_formats::fleet::HEARTBEAT_PATH;
use serde_json::{Value, json};

const AGENTS: usize = 2000;
const LIMIT: Duration = Duration::from_secs(60);

async fn heartbeat(endpoint: &Endpoint, number: usize) -> Result<Value> {
    let heartbeat = json!({"name": format!("h{number:04}"), "intervalMs": 600_000, "takesConfig": true});
    let response = endpoint.post_json(HEARTBEAT_PATH, &heartbeat).await?;
    response.check(200, "")?;
    Ok(serde_json::from_str::<Value>(&response.text)?["data"].take())
}

async fn wait_for_value(endpoint: &Endpoint, query: &str, expected: usize) -> Result<()> {
    eventually(query, LIMIT, async || {
        let value = endpoint.query(query, now_ms()).await?;
        ensure!(value.single()? == expected.to_string(), "{}", value.single()?);
        Ok(Some(()))
    })
    .await
}

/// Registers enough agents for a partitioned inventory, and tags the first 20. Returns an endpoint of each node.
async fn fill_inventory(cluster: &mut Cluster) -> Result<Vec<Endpoint>> {
    cluster.tolerate(LogTolerance::Warnings);
    let nodes: Vec<Endpoint> = (0..cluster.size()).map(|index| cluster.endpoint(index, "big")).collect();
    for number in 0..AGENTS {
        heartbeat(&nodes[number % nodes.len()], number).await?;
        if number < 20 {
            let tag = [("tag", "ring=first".to_owned())];
            nodes[0].post_form(&format!("/api/v1/agents/hosts/h{number:04}"), &tag).await?.check(200, "")?;
        }
    }
    eventually("the inventory is partitioned", LIMIT, async || {
        let logs = (0..nodes.len()).map(|index| cluster.log_text(index)).collect::<Result<String>>()?;
        Ok((logs.matches("handed over a partition").count() >= 7).then_some(()))
    })
    .await?;
    Ok(nodes)
}

#[tokio::test]
async fn partitioned_inventory_is_restored_and_deleted_with_its_tenant() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let extra_args = vec!["--web.enable-admin-api".into(), format!("--archive.url={}", dir.path().display())];
    let options = || ClusterOptions { nodes: 1, extra_args: extra_args.clone(), ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options()).await?;
    fill_inventory(&mut cluster).await?;
    cluster.saturnctl(0, &["archive", "save"])?;
    cluster.finish().await?;

    let mut cluster = Cluster::start_with(options()).await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.saturnctl(0, &["archive", "restore", "--yes"])?;
    let node = cluster.endpoint(0, "big");
    let total = async |selector: &[(&str, &str)]| {
        anyhow::Ok(node.data("/api/v1/agents", selector).await?["total"].take())
    };
    try_join_all((0..40).map(|number| heartbeat(&node, number))).await?;
    assert_eq!(total(&[]).await?, AGENTS);
    assert_eq!(total(&[("label", "ring=first")]).await?, 20);

    cluster.saturnctl(0, &["tenant", "delete", "big", "--yes"])?;
    cluster.saturnctl(0, &["tenant", "resume", "big"])?;
    try_join_all((0..40).map(|number| heartbeat(&node, number))).await?;
    assert_eq!(total(&[]).await?, 40);
    assert_eq!(total(&[("label", "ring=first")]).await?, 0);
    cluster.finish().await
}

#[tokio::test]
async fn partitioned_inventory_keeps_agents_tags_and_configurations() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let nodes = fill_inventory(&mut cluster).await?;
    let config = nodes[1].request("POST", "/api/v1/agents/configs/c?label=ring%3Dfirst&at_once=true")?;
    nodes[1].send(config.body("{}")).await?.check(200, "c@1")?;
    nodes[2].delete("/api/v1/agents/hosts/h1999").await?.check(200, "")?;
    // Concurrent heartbeats are forwarded in batches, once the partitions have written their series.
    wait_for_value(&nodes[0], "count(saturn_agent_last_seen_timestamp_seconds)", AGENTS - 1).await?;
    for node in nodes.iter().chain(&nodes) {
        let responses = try_join_all((0..60).map(|number| heartbeat(node, number))).await?;
        for (number, response) in responses.iter().enumerate() {
            ensure!((response["offer"]["id"] == "c@1") == (number < 20), "h{number}: {response}");
        }
    }

    cluster.kill9(0)?;
    for number in 0..30 {
        let response =
            eventually("a leader responds", LIMIT, async || heartbeat(&nodes[1], number).await.map(Some))
                .await?;
        ensure!((response["offer"]["id"] == "c@1") == (number < 20), "h{number}: {response}");
    }
    let listed = nodes[2].data("/api/v1/agents", &[("limit", "3")]).await?;
    let names: Vec<&Value> =
        listed["agents"].as_array().into_iter().flatten().map(|agent| &agent["name"]).collect();
    ensure!(listed["total"] == AGENTS - 1 && names == ["h0000", "h0001", "h0002"], "{listed}");
    ensure!(listed["configs"][0]["agents"] == 20, "{listed}");
    wait_for_value(&nodes[1], r#"count(saturn_agent_last_seen_timestamp_seconds{ring="first"})"#, 20).await?;

    nodes[1].delete("/api/v1/admin/agents").await?.check(200, "")?;
    for number in 0..10 {
        ensure!(heartbeat(&nodes[1], number).await?["offer"].is_null());
    }
    ensure!(nodes[2].data("/api/v1/agents", &[]).await?["total"] == 10);
    cluster.finish().await
}
