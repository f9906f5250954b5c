//! Tests the Windows agent under Wine, with a real cluster. `make test-windows` builds it.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::{Agent, Cluster, Endpoint, now_ms};
use saturn_formats::fleet::FleetReport;
use serde_json::{Value, json};

use super::{free_address, items, small_cluster, target, text, until};
use crate::protocols::wait_for_value;

const TENANT: &str = "anonymous";
const INTERVAL_MS: i64 = 1000;
const CMD: &str = r"C:\windows\system32\cmd.exe";

fn under_wine(agent: &Agent) -> Result<Command> {
    let program = std::env::home_dir().context("no home")?.join(".cache/saturn/windows/saturn-agent.exe");
    ensure!(program.exists(), "{} is missing: run `make test-windows`", program.display());
    let mut command = Command::new(std::path::absolute("../xtask/wine.sh")?);
    command.arg(program).arg("--config.file").arg(windows_path(&agent.dir().join("agent.yml")));
    Ok(command)
}

fn windows_path(path: &Path) -> String {
    format!("Z:{}", path.display()).replace('/', r"\")
}

fn write_with_mode(path: &Path, content: &str, mode: u32) -> Result<()> {
    std::fs::write(path, content)?;
    Ok(std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?)
}

async fn fleet(store: &Endpoint) -> Result<FleetReport> {
    Ok(serde_json::from_value(store.data("/api/v1/agents", &[]).await?)?)
}

async fn check_sources(store: &Endpoint, statsd: &str) -> Result<()> {
    let cores = std::thread::available_parallelism()?.to_string();
    wait_for_value(
        store,
        "count(windows_cpu_time_seconds_total{job='node', instance='win-1', mode='idle'})",
        &cores,
    )
    .await?;
    wait_for_value(store, "greeting", "7").await?;
    wait_for_value(store, "saturn_agent_exec_success{name='open'}", "0").await?;
    wait_for_value(store, "sum(m{job='shop'})", "1").await?;

    std::net::UdpSocket::bind("127.0.0.1:0")?.send_to(b"orders:3|c", statsd)?;
    wait_for_value(store, "orders_total", "3").await?;
    until("the fleet has the host", async || {
        let facts = fleet(store).await?.agents.pop().context("no agent")?.heartbeat.facts;
        ensure!(
            facts["platform"] == "windows" && facts["os"].contains("Windows") && facts["cpus"] == cores,
            "{facts:?}"
        );
        Ok(())
    })
    .await
}

/// Wine has neither a load average nor counters of disk I/O.
async fn check_dashboard(store: &Endpoint) -> Result<()> {
    let dashboard: Value =
        serde_json::from_str(&std::fs::read_to_string("../deploy/dashboards/hosts.json")?)?;
    let panels = items(&dashboard["panels"]).iter();
    for panel in
        panels.filter(|panel| !["Load per core", "Disk utilization"].contains(&text(&panel["title"])))
    {
        for target in items(&panel["targets"]) {
            let query = text(&target["expr"])
                .replace("$job", "node")
                .replace("$instance", "win-1")
                .replace("$__rate_interval", "1m");
            until(text(&panel["title"]), async || {
                ensure!(!store.query(&query, now_ms()).await?.is_empty(), "{query}");
                Ok(())
            })
            .await?;
        }
    }
    Ok(())
}

async fn check_outage_and_kill(cluster: &mut Cluster, agent: &mut Agent, store: &Endpoint) -> Result<()> {
    let began_ms = now_ms();
    cluster.kill9(0)?;
    tokio::time::sleep(Duration::from_secs(10)).await;
    // The collection of the last interval may not have been spooled yet.
    let spooled_ms = now_ms() - 2 * INTERVAL_MS;
    agent.process()?.kill9()?;
    agent.restart_as(&mut under_wine(agent)?)?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    cluster.restart(0).await?;

    let seconds = (spooled_ms - began_ms) / INTERVAL_MS;
    until("the backlog arrives", async || {
        for metric in ["windows_memory_available_bytes", "greeting", "m"] {
            let found = store.query(&format!("count_over_time({metric}[{seconds}s])"), spooled_ms).await?;
            ensure!(found.single()? == seconds.to_string(), "{metric} has {found:?} in {seconds}s");
        }
        Ok(())
    })
    .await
}

async fn check_remote_configuration(cluster: &Cluster, store: &Endpoint) -> Result<()> {
    let file = cluster.dir().join("remote.yml");
    std::fs::write(&file, "agent: {labels: {site: oslo}}")?;
    cluster.saturnctl(
        0,
        &["agents", "config", "set", "windows", &file.display().to_string(), "--label", "platform=windows"],
    )?;
    wait_for_value(store, "count(windows_os_info{site='oslo'})", "1").await?;
    wait_for_value(store, "absent(windows_os_info{site=''})", "1").await?;
    until("the trial ends", async || {
        let heartbeat = fleet(store).await?.agents.pop().context("no agent")?.heartbeat;
        ensure!(heartbeat.running.is_some() && !heartbeat.is_on_probation, "{heartbeat:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_windows_agent_delivers_through_an_outage_and_a_kill_and_takes_a_configuration() -> Result<()> {
    let mut cluster = small_cluster(1).await?;
    let (store, statsd) = (cluster.endpoint(0, TENANT), free_address());
    let open_script = cluster.dir().join("open.cmd");
    write_with_mode(&open_script, "@echo forged 1", 0o777)?;

    let mut agent = Agent::new(json!({
        "agent": {
            "endpoints": [cluster.url(0)], "instance": "win-1", "interval": format!("{INTERVAL_MS}ms"),
            "heartbeat_interval": "2s", "remote": {"probation": "8s"}, "processes": {}, "statsd": {"listen": statsd},
            "spool": {"encryption_key_file": "spool.key"},
            "exec": [
                {"name": "echo", "command": [CMD, "/c", "echo", "greeting", "7"]},
                {"name": "open", "command": [CMD, "/c", windows_path(&open_script)]},
            ],
        },
        "scrape_configs": [{"job_name": "shop", "static_configs": [{"targets": [target().await?]}]}],
    }))?;
    let key = agent.dir().join("spool.key");
    write_with_mode(&key, "the secret of a spool under test\r\n", 0o644)?;
    agent.restart_as(&mut under_wine(&agent)?)?;
    agent.process()?.wait_end(Duration::from_secs(60)).await?;
    ensure!(agent.process()?.log_text().contains("spool.key is accessible to other users"));

    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600))?;
    agent.restart_as(&mut under_wine(&agent)?)?;
    check_sources(&store, &statsd).await?;
    check_dashboard(&store).await?;
    check_outage_and_kill(&mut cluster, &mut agent, &store).await?;
    check_remote_configuration(&cluster, &store).await?;
    drop(agent);
    cluster.finish().await
}
