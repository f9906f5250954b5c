//! The nodes of the demo: child processes of this program, which are restarted when they die.

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use regex::Regex;
use saturn_cluster::Intervals;
use saturn_model::format_duration;
use serde_json::{Value, json};
use tokio::process::Child;

use super::{Demo, TENANT, print_line};

pub(super) const CANARY_TENANT: &str = "canary";
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Some Raft groups of a new cluster need a few seconds to elect a leader.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Marks a child of the demo, so that it ends with its parent.
const CHILD_VARIABLE: &str = "SATURN_DEMO_CHILD";

/// In a child of the demo: asks the kernel for SIGTERM when the parent dies, however it dies.
pub(crate) fn die_with_parent_if_child() {
    if std::env::var_os(CHILD_VARIABLE).is_some() {
        let result = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM));
        if let Err(e) = result {
            tracing::info!(
                error = %e,
                "cannot set the parent death signal; this node keeps running if the demo is killed"
            );
        }
    }
}

/// The identity, addresses and files of a node.
#[derive(Clone)]
pub(super) struct NodeConfig {
    pub(super) id: String,
    pub(super) zone: String,
    pub(super) region: &'static str,
    /// The name of the region's archive, which lies beside the data directories.
    pub(super) archive: &'static str,
    pub(super) http: SocketAddr,
    pub(super) grpc: SocketAddr,
    pub(super) gossip: SocketAddr,
    pub(super) data_dir: PathBuf,
    pub(super) log: PathBuf,
}

struct Node {
    config: NodeConfig,
    /// The value of `--cluster.join`.
    join: String,
    /// The URL of the load balancer.
    url: String,
    child: Option<Child>,
    died: Instant,
}

/// All nodes of the demo.
pub(super) struct Nodes(Vec<Node>);

impl Node {
    fn start(&mut self) -> anyhow::Result<()> {
        let config = &self.config;
        let program = std::env::current_exe().context("cannot find the path of this program")?;
        let log = File::options().create(true).append(true).open(&config.log);
        let log = log.with_context(|| format!("cannot write {}", config.log.display()))?;
        let mut command = tokio::process::Command::new(program);
        command
            .arg("--data-dir")
            .arg(&config.data_dir)
            .args(["--node.id", &config.id, "--node.zone", &config.zone])
            .args(["--http.listen", &config.http.to_string(), "--grpc.listen", &config.grpc.to_string()])
            .args(["--gossip.listen", &config.gossip.to_string(), "--cluster.join", &self.join])
            .args(["--cluster.replication-factor", "3", "--tenant.default", TENANT])
            .args(["--canary.tenant", CANARY_TENANT, "--cluster.region", config.region])
            .arg("--archive.url")
            .arg(std::path::absolute(config.data_dir.with_file_name(config.archive))?)
            .args(["--alerting.external-url", &self.url])
            .env(CHILD_VARIABLE, "1")
            // A node sums the statistics of jemalloc's arenas ten times a second, which is slow without optimization.
            .env("MALLOC_CONF", "narenas:1")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            // Only the parent receives Ctrl-C; it stops the children in order.
            .process_group(0)
            .kill_on_drop(true);
        self.child = Some(command.spawn().with_context(|| format!("cannot start {}", config.id))?);
        Ok(())
    }

    /// Reports it if the node's process has exited.
    fn check_exit(&mut self) -> anyhow::Result<()> {
        let Some(status) = self.child.as_mut().map(Child::try_wait).transpose()?.flatten() else {
            return Ok(());
        };
        (self.child, self.died) = (None, Instant::now());
        let NodeConfig { id, log, .. } = &self.config;
        let seconds = Intervals::get().demo_restart.as_secs();
        print_line(&format!("{id} stopped ({status}). Restarting it in {seconds}s. Log: {}", log.display()));
        Ok(())
    }
}

impl Nodes {
    pub(super) fn start(configs: Vec<NodeConfig>, url: &str) -> anyhow::Result<Self> {
        let join: Vec<String> = configs.iter().map(|config| config.gossip.to_string()).collect();
        let node = |config| Node {
            config,
            join: join.join(","),
            url: url.to_owned(),
            child: None,
            died: Instant::now(),
        };
        let mut nodes: Vec<Node> = configs.into_iter().map(node).collect();
        nodes.iter_mut().try_for_each(Node::start)?;
        Ok(Self(nodes))
    }

    pub(super) fn configs(&self) -> impl Iterator<Item = &NodeConfig> {
        self.0.iter().map(|node| &node.config)
    }

    /// Restarts the nodes that have been down for long enough.
    pub(super) fn restart_dead(&mut self) -> anyhow::Result<()> {
        for node in &mut self.0 {
            node.check_exit()?;
            if node.child.is_none() && node.died.elapsed() >= Intervals::get().demo_restart {
                node.start()?;
                print_line(&format!("Restarting {}.", node.config.id));
            }
        }
        Ok(())
    }

    /// Kills a node with SIGKILL. Returns whether the node exists.
    pub(super) fn kill(&mut self, id: &str) -> anyhow::Result<bool> {
        let Some(node) = self.0.iter_mut().find(|node| node.config.id == id) else { return Ok(false) };
        if let Some(child) = &mut node.child {
            child.start_kill()?;
        }
        Ok(true)
    }

    /// The state of the nodes, for the web UI.
    pub(super) fn state(&self) -> Value {
        let state = |node: &Node| {
            let down = node
                .child
                .is_none()
                .then(|| Intervals::get().demo_restart.saturating_sub(node.died.elapsed()).as_secs());
            json!({"id": node.config.id, "zone": node.config.zone, "startsInSeconds": down})
        };
        self.0.iter().map(state).collect()
    }

    pub(super) fn take_children(&mut self) -> Vec<Child> {
        self.0.iter_mut().filter_map(|node| node.child.take()).collect()
    }
}

/// Waits until all nodes can serve.
pub(super) async fn wait_until_ready(demo: &Demo, nodes: &Mutex<Nodes>) -> anyhow::Result<()> {
    let deadline = tokio::time::Instant::now() + READY_TIMEOUT;
    let configs: Vec<NodeConfig> = nodes.lock().configs().cloned().collect();
    for config in configs {
        loop {
            let ready = demo.http.get(format!("http://{}/-/ready", config.http)).send().await;
            if ready.is_ok_and(|reply| reply.status().is_success()) {
                break;
            }
            let log = config.log.display();
            nodes.lock().0.iter_mut().try_for_each(Node::check_exit)?;
            if nodes.lock().0.iter().any(|node| node.child.is_none()) {
                bail!("a node exited during startup: see the logs in the same directory as {log}");
            }
            if tokio::time::Instant::now() > deadline {
                bail!("{} is not ready after {}: see {log}", config.id, format_duration(READY_TIMEOUT));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}

/// Sends a request for the demo's tenant, and retries until a node accepts it.
pub(super) async fn send(
    demo: &Demo,
    request: impl Fn(&reqwest::Client, &str) -> reqwest::RequestBuilder,
) -> anyhow::Result<()> {
    let response = request_with_retries(demo, request).await?;
    let (status, url) = (response.status(), response.url().clone());
    if status.is_success() {
        return Ok(());
    }
    bail!("cannot set up the demo: {url} returned {status}: {}", response.text().await?);
}

async fn request_with_retries(
    demo: &Demo,
    request: impl Fn(&reqwest::Client, &str) -> reqwest::RequestBuilder,
) -> anyhow::Result<reqwest::Response> {
    let node = demo.nodes.lock().configs().next().context("the demo has no nodes")?.http;
    let deadline = Instant::now() + SETUP_TIMEOUT;
    loop {
        let request = request(&demo.http, &format!("http://{node}"));
        let response = request.header("x-scope-orgid", TENANT).send().await;
        let is_retryable = response.as_ref().map_or(true, |response| response.status().is_server_error());
        if !is_retryable || Instant::now() >= deadline {
            return response.context("cannot set up the demo");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Points the demo's own URLs in a stored document at `base`, because its port may have changed. The rest is the user's.
pub(super) async fn update_address(demo: &Demo, path: &str, base: &str) -> anyhow::Result<()> {
    let response = request_with_retries(demo, |http, url| http.get(format!("{url}/{path}"))).await?;
    if !response.status().is_success() {
        return Ok(());
    }

    let stored = response.text().await?;
    let own_url = Regex::new(r"http://127\.0\.0\.1:\d+/demo\b").expect("valid");
    let updated = own_url.replace_all(&stored, format!("{base}/demo"));
    if updated == stored {
        return Ok(());
    }
    send(demo, |http, url| http.post(format!("{url}/{path}")).body(updated.to_string())).await
}

/// Stops processes, and waits until they have exited.
pub(super) async fn stop(children: Vec<Child>) {
    for child in &children {
        let pid = child.id().and_then(|id| rustix::process::Pid::from_raw(id.cast_signed()));
        if let Some(pid) = pid {
            // This fails only if the process has already exited.
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        }
    }
    for mut child in children {
        if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
            let _ = child.kill().await;
        }
    }
}
