//! The nodes of the demo: child processes of this program, which are restarted when they die.

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use saturn_cluster::Intervals;
use serde_json::{Value, json};
use tokio::process::Child;

use super::{Stage, TENANT, say};

const CANARY_TENANT: &str = "canary";
const READY_WITHIN: Duration = Duration::from_secs(60);
/// Some Raft groups of a new cluster need a few seconds to elect a leader.
const CONNECT_WITHIN: Duration = Duration::from_secs(60);
const STOP_WITHIN: Duration = Duration::from_secs(20);
/// Marks a child of the demo, so that it ends with its parent.
const CHILD_VARIABLE: &str = "SATURN_DEMO_CHILD";

/// In a child of the demo: asks the kernel for SIGTERM when the parent dies, however it dies.
pub(crate) fn die_with_parent_if_child() {
    if std::env::var_os(CHILD_VARIABLE).is_some() {
        let asked = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM));
        if let Err(e) = asked {
            tracing::info!(
                error = %e,
                "cannot bind this node's life to the demo: it keeps running if the demo is killed"
            );
        }
    }
}

/// The identity, addresses and files of a node.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) id: String,
    pub(super) zone: String,
    pub(super) http: SocketAddr,
    pub(super) grpc: SocketAddr,
    pub(super) gossip: SocketAddr,
    pub(super) data_dir: PathBuf,
    pub(super) log: PathBuf,
}

struct Node {
    place: Place,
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
        let place = &self.place;
        let program = std::env::current_exe().context("cannot find the path of this program")?;
        let log = File::options().create(true).append(true).open(&place.log);
        let log = log.with_context(|| format!("cannot write {}", place.log.display()))?;
        let mut command = tokio::process::Command::new(program);
        command
            .arg("--data-dir")
            .arg(&place.data_dir)
            .args(["--node.id", &place.id, "--node.zone", &place.zone])
            .args(["--http.listen", &place.http.to_string(), "--grpc.listen", &place.grpc.to_string()])
            .args(["--gossip.listen", &place.gossip.to_string(), "--cluster.join", &self.join])
            .args(["--cluster.replication-factor", "3", "--tenant.default", TENANT])
            .args(["--canary.tenant", CANARY_TENANT])
            .arg("--archive.url")
            .arg(std::path::absolute(place.data_dir.with_file_name("archive"))?)
            .args(["--alerting.external-url", &self.url])
            .env(CHILD_VARIABLE, "1")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            // Only the parent receives Ctrl-C; it stops the children in order.
            .process_group(0)
            .kill_on_drop(true);
        self.child = Some(command.spawn().with_context(|| format!("cannot start {}", place.id))?);
        Ok(())
    }

    /// Reports it if the node's process has exited.
    fn notice_death(&mut self) -> anyhow::Result<()> {
        let Some(status) = self.child.as_mut().map(Child::try_wait).transpose()?.flatten() else {
            return Ok(());
        };
        (self.child, self.died) = (None, Instant::now());
        let Place { id, log, .. } = &self.place;
        let seconds = Intervals::get().demo_restart.as_secs();
        say(&format!(
            "{id} stopped ({status}). It starts again in {seconds} seconds. Its log: {}",
            log.display()
        ));
        Ok(())
    }
}

impl Nodes {
    pub(super) fn start(places: Vec<Place>, url: &str) -> anyhow::Result<Self> {
        let join: Vec<String> = places.iter().map(|place| place.gossip.to_string()).collect();
        let node = |place| Node {
            place,
            join: join.join(","),
            url: url.to_owned(),
            child: None,
            died: Instant::now(),
        };
        let mut nodes: Vec<Node> = places.into_iter().map(node).collect();
        nodes.iter_mut().try_for_each(Node::start)?;
        Ok(Self(nodes))
    }

    pub(super) fn places(&self) -> impl Iterator<Item = &Place> {
        self.0.iter().map(|node| &node.place)
    }

    /// Restarts the nodes that have been down for long enough.
    pub(super) fn look_after(&mut self) -> anyhow::Result<()> {
        for node in &mut self.0 {
            node.notice_death()?;
            if node.child.is_none() && node.died.elapsed() >= Intervals::get().demo_restart {
                node.start()?;
                say(&format!("{} starts again.", node.place.id));
            }
        }
        Ok(())
    }

    /// Kills a node with SIGKILL. Returns whether the node exists.
    pub(super) fn kill(&mut self, id: &str) -> anyhow::Result<bool> {
        let Some(node) = self.0.iter_mut().find(|node| node.place.id == id) else { return Ok(false) };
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
            json!({"id": node.place.id, "zone": node.place.zone, "startsInSeconds": down})
        };
        self.0.iter().map(state).collect()
    }

    pub(super) fn take_children(&mut self) -> Vec<Child> {
        self.0.iter_mut().filter_map(|node| node.child.take()).collect()
    }
}

/// Waits until all nodes can serve.
pub(super) async fn wait_until_ready(stage: &Stage) -> anyhow::Result<()> {
    let deadline = tokio::time::Instant::now() + READY_WITHIN;
    let places: Vec<Place> = stage.nodes.lock().places().cloned().collect();
    for place in places {
        loop {
            let ready = stage.http.get(format!("http://{}/-/ready", place.http)).send().await;
            if ready.is_ok_and(|reply| reply.status().is_success()) {
                break;
            }
            let log = place.log.display();
            stage.nodes.lock().0.iter_mut().try_for_each(Node::notice_death)?;
            if stage.nodes.lock().0.iter().any(|node| node.child.is_none()) {
                bail!("a node stopped during its start: see the logs beside {log}");
            }
            if tokio::time::Instant::now() > deadline {
                bail!("{} is not ready after {READY_WITHIN:?}: see its log, {log}", place.id);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}

/// Sends a request for the demo's tenant, and retries until a node accepts it.
pub(super) async fn send(
    stage: &Stage,
    request: impl Fn(&reqwest::Client, &str) -> reqwest::RequestBuilder,
) -> anyhow::Result<()> {
    let node = stage.nodes.lock().places().next().context("there are nodes")?.http;
    let deadline = Instant::now() + CONNECT_WITHIN;
    loop {
        let request = request(&stage.http, &format!("http://{node}"));
        let answer = request.header("x-scope-orgid", TENANT).send().await;
        let may_come = answer.as_ref().map_or(true, |answer| answer.status().is_server_error());
        if may_come && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(200)).await;
            continue;
        }
        let answer = answer.context("cannot set up the demo")?;
        let (status, url) = (answer.status(), answer.url().clone());
        if status.is_success() {
            return Ok(());
        }
        bail!("cannot set up the demo: {url} answers {status}: {}", answer.text().await?);
    }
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
        if tokio::time::timeout(STOP_WITHIN, child.wait()).await.is_err() {
            let _ = child.kill().await;
        }
    }
}
