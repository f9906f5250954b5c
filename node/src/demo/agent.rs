//! The agent of the demo. It collects the metrics of this host, and scrapes the nodes and the shop.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tokio::process::Command;

use super::{Demo, NODES, TENANT, sibling_program};

const FIRST_SAMPLES_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the agent, and waits until each of its targets has a sample.
pub(super) async fn start(demo: &Demo, address: SocketAddr, dir: &Path) -> anyhow::Result<()> {
    let describe = |node: &super::NodeConfig| {
        (
            json!(format!("http://{}", node.http)),
            json!({"targets": [node.http], "labels": {"zone": node.zone}}),
        )
    };
    let (mut endpoints, nodes): (Vec<_>, Vec<_>) = demo.nodes.lock().configs().map(describe).unzip();
    endpoints.extend(
        demo.standby
            .lock()
            .configs()
            .map(|node| json!({"url": format!("http://{}", node.http), "priority": 1})),
    );
    let config = json!({
        "agent": {
            "endpoints": endpoints, "tenant": TENANT, "interval": "5s", "heartbeat_interval": "15s",
            "host": {"job": "host"}, "processes": {"top": 5}, "spool": {"path": "spool"},
        },
        "scrape_configs": [
            {"job_name": "saturn", "static_configs": nodes},
            {"job_name": "shop", "metrics_path": "/demo/metrics", "honor_labels": true, "static_configs": [{"targets": [address]}]},
        ],
    });
    let (file, log) = (dir.join("agent.yml"), dir.join("agent.log"));
    std::fs::write(&file, format!("{config:#}\n"))?;
    let mut command = Command::new(sibling_program("saturn-agent"));
    command
        .arg("--end-with-parent")
        .arg("--config.file")
        .arg(file)
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    let child = command.stderr(std::fs::File::create(&log)?).process_group(0).kill_on_drop(true).spawn();
    *demo.agent.lock() =
        Some(child.context("cannot start saturn-agent: install it in the same directory as saturn")?);
    let began = Instant::now();
    loop {
        let response = demo
            .http
            .get(format!("http://{address}/api/v1/query?query=up"))
            .send()
            .await?
            .json::<Value>()
            .await;
        if response.is_ok_and(|response| {
            response["data"]["result"].as_array().is_some_and(|found| found.len() >= usize::from(NODES) + 2)
        }) {
            return Ok(());
        }
        ensure!(
            began.elapsed() < FIRST_SAMPLES_TIMEOUT,
            "the agent is not sending samples: see {}",
            log.display()
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
