//! A test cluster of real `saturn` processes on loopback.

use std::ffi::OsStr;
use std::fs::Permissions;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use reqwest::Certificate;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use crate::hosts::faults::{self, FaultSwitch};
use crate::hosts::ports::free_ports;
use crate::servers::logs::unexpected;
use crate::servers::process::{MemoryLimit, Process};
use crate::wait::eventually;
use crate::{Endpoint, Faults, LogTolerance, PrivateNetwork, SaturnBinaries, Signal, Site};

/// How long a node may take from its start until it can serve.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The environment variable that names the failpoint at which a node dies.
const DIE_AT: &str = "SATURN_DIE_AT";

/// Shards of a cluster that does not ask for the server's default. Idle Raft groups cost CPU time, which other tests need.
const FEW_SHARDS: u16 = 8;

/// The configuration of a test cluster.
#[derive(Debug, Default)]
pub struct ClusterOptions {
    /// Number of nodes. A single node is started without `--cluster.join`.
    pub nodes: usize,
    /// Number of zones, to which nodes are assigned round-robin. With 0, each node has its own.
    pub zones: usize,
    /// Whether it has the server's default number of shards instead of 8, unless `extra_args` set the number.
    pub with_default_shards: bool,
    /// Shorter periods of background work, by the names of the fields of `saturn_cluster::Intervals`.
    pub intervals: Vec<(&'static str, Duration)>,
    /// The nodes' data directories. If empty, the cluster creates its own.
    pub data_dirs: Vec<PathBuf>,
    /// Arguments for all nodes, after the cluster's own.
    pub extra_args: Vec<String>,
    /// Variables of the nodes' environment, and of `saturnctl`.
    pub environment: Vec<(String, String)>,
    /// Whether clocks and disks of the nodes can fail: see [`Cluster::set_faults`].
    pub with_faults: bool,
    /// Whether each node has an address of its own, as [`PrivateNetwork::address`] says.
    pub own_addresses: bool,
    /// The network namespace of the nodes, if it is not the test's. They serve HTTP on all its addresses.
    pub site: Option<Site>,
    /// The value of `--cluster.join`, instead of the list of all nodes.
    pub join: Option<String>,
    /// Whether the cluster has a secret.
    pub with_secret: bool,
    /// The memory limit of all nodes together. A node that exceeds it is killed. Needs root.
    pub memory_bytes_max: Option<u64>,
}

/// One node, running or not.
#[derive(Debug)]
pub struct Node {
    /// Its `--node.id`, which also names its log files.
    pub id: String,
    /// Its data directory.
    pub data_dir: PathBuf,
    http: String,
    args: Vec<String>,
    process: Option<Process>,
    logs: Vec<PathBuf>,
    faults: Option<FaultSwitch>,
    /// The source address of its connections, if not 127.0.0.1.
    source: Option<Ipv4Addr>,
    /// The server, if not the one under test.
    binary: Option<PathBuf>,
    /// Its network namespace, if not that of the test.
    site: Option<Site>,
}

/// A running cluster. A test that succeeds ends with [`Cluster::finish`]. Otherwise the directory with logs
/// and data is kept, and its name is printed.
#[derive(Debug)]
pub struct Cluster {
    binaries: SaturnBinaries,
    nodes: Vec<Node>,
    /// The join list for nodes that are added later. They also get `extra_args`.
    join: String,
    extra_args: Vec<String>,
    tolerance: LogTolerance,
    ready_timeout: Duration,
    /// The library that is preloaded for fault injection.
    fault_library: Option<PathBuf>,
    memory_limit: Option<MemoryLimit>,
    /// The CA of the HTTP listeners, if they use TLS.
    authority: Option<Certificate>,
    /// The API key that [`Cluster::endpoint`] sends.
    key: Option<String>,
    environment: Vec<(String, String)>,
    /// The file with the cluster's secret, if it has one.
    secret: Option<PathBuf>,
    // Declared after the nodes, so that their processes are killed before the directory is dropped.
    dir: Option<TempDir>,
}

fn write_secret(dir: &Path) -> Result<PathBuf> {
    let file = dir.join("cluster-secret");
    std::fs::write(&file, "the secret of a cluster under test")?;
    std::fs::set_permissions(&file, Permissions::from_mode(0o600))?;
    Ok(file)
}

/// An entry of [`ClusterOptions::intervals`] for tests that count all samples of a node: usage samples are otherwise written at each full minute.
pub const NO_USAGE_SAMPLES: (&str, Duration) = ("usage", Duration::from_secs(100 * 365 * 86_400));

/// The environment variable with which a test build of the server shortens periods of its background work.
pub fn short_intervals(intervals: &[(&str, Duration)]) -> Option<(String, String)> {
    let entries: Vec<String> =
        intervals.iter().map(|(name, time)| format!("{name}={}", time.as_millis())).collect();
    (!entries.is_empty()).then(|| ("SATURN_TEST_INTERVALS".to_owned(), entries.join(",")))
}

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

impl Node {
    /// `addresses`: for HTTP, gRPC and gossip.
    fn new(id: String, zone: &str, data_dir: PathBuf, addresses: &[SocketAddr], more: Vec<String>) -> Self {
        let http = addresses[0].to_string();
        let mut args = vec![
            format!("--node.id={id}"),
            format!("--node.zone={zone}"),
            format!("--http.listen={http}"),
            format!("--grpc.listen={}", addresses[1]),
            format!("--gossip.listen={}", addresses[2]),
        ];
        args.extend(more);
        let (process, logs) = (None, Vec::new());
        Self { id, data_dir, http, args, process, logs, faults: None, source: None, binary: None, site: None }
    }

    fn move_to(&mut self, site: &Site) {
        let loopback = Ipv4Addr::LOCALHOST.to_string();
        for arg in self.args.iter_mut().filter(|arg| arg.starts_with("--http.listen=")) {
            *arg = arg.replace(&loopback, "0.0.0.0");
        }
        self.http = self.http.replace(&loopback, &site.address.to_string());
        self.site = Some(site.clone());
    }
}

impl Cluster {
    /// Starts `nodes` nodes, each in a zone of its own, and waits until all can serve.
    pub async fn start(nodes: usize) -> Result<Self> {
        Self::start_with(ClusterOptions { nodes, ..ClusterOptions::default() }).await
    }

    /// Starts a cluster and waits until all nodes can serve.
    pub async fn start_with(options: ClusterOptions) -> Result<Self> {
        let mut cluster = Self::new(options)?;
        for index in 0..cluster.nodes.len() {
            cluster.spawn(index)?;
        }
        cluster.wait_ready().await?;
        Ok(cluster)
    }

    /// Makes a cluster of nodes that do not run yet.
    pub fn new(options: ClusterOptions) -> Result<Self> {
        let ClusterOptions {
            nodes: count,
            zones,
            data_dirs,
            mut extra_args,
            with_faults,
            own_addresses,
            join,
            with_secret,
            mut environment,
            ..
        } = options;
        if !options.with_default_shards && !extra_args.iter().any(|arg| arg.starts_with("--cluster.shards")) {
            extra_args.push(format!("--cluster.shards={FEW_SHARDS}"));
        }
        environment.extend(short_intervals(&options.intervals));
        let memory_limit = options.memory_bytes_max.map(MemoryLimit::create).transpose()?;
        ensure!(data_dirs.is_empty() || data_dirs.len() == count, "want one data folder a node");
        let dir = tempfile::Builder::new().prefix("saturn-test-").tempdir()?;
        let secret = with_secret.then(|| write_secret(dir.path())).transpose()?;
        extra_args.extend(secret.iter().map(|file| format!("--cluster.secret-file={}", file.display())));
        let addresses: Vec<SocketAddr> = if own_addresses {
            let of_node =
                |index| [9090, 9095, 7946].map(|port| (PrivateNetwork::address(index), port).into());
            (0..count).flat_map(of_node).collect()
        } else {
            free_ports(3 * count).into_iter().map(address).collect()
        };
        let all = || addresses.chunks(3).map(|node| node[2].to_string()).collect::<Vec<_>>().join(",");
        let join = join.unwrap_or_else(all);
        let nodes = addresses.chunks(3).enumerate().map(|(index, node_addresses)| {
            let number = index + 1;
            let id = format!("node-{number}");
            let data_dir = data_dirs.get(index).cloned().unwrap_or_else(|| dir.path().join(&id));
            let zone = format!("zone-{}", if zones == 0 { number } else { index % zones + 1 });
            let mut args = Vec::new();
            if count > 1 {
                args.push(format!("--cluster.join={join}"));
            }
            args.extend(extra_args.iter().cloned());
            let source = own_addresses.then(|| PrivateNetwork::address(index));
            Node { source, ..Node::new(id, &zone, data_dir, node_addresses, args) }
        });
        let mut nodes: Vec<Node> = nodes.collect();
        options.site.iter().for_each(|site| nodes.iter_mut().for_each(|node| node.move_to(site)));
        let needs_library = with_faults || own_addresses;
        let fault_library = needs_library.then(|| faults::compile(dir.path())).transpose()?;
        for node in nodes.iter_mut().filter(|_| needs_library) {
            node.faults = Some(FaultSwitch::create(dir.path().join(format!("{}.faults", node.id)))?);
        }
        let (binaries, tolerance, dir) = (SaturnBinaries::locate(), LogTolerance::Quiet, Some(dir));
        Ok(Self {
            binaries,
            nodes,
            join,
            extra_args,
            tolerance,
            fault_library,
            memory_limit,
            ready_timeout: READY_TIMEOUT,
            authority: None,
            key: None,
            environment,
            secret,
            dir,
        })
    }

    /// Lets the clock and the disk of a node fail from now on, or work again. The node must have been started with
    /// [`ClusterOptions::with_faults`].
    pub fn set_faults(&self, index: usize, faults: Faults) -> Result<()> {
        self.nodes[index].faults.as_ref().context("the cluster has no faults")?.set(faults)
    }

    /// Adds a node that does not run yet and that joins the others; returns its index.
    pub fn add(&mut self, zone: &str) -> usize {
        let id = format!("node-{}", self.nodes.len() + 1);
        let data_dir = self.dir().join(&id);
        let mut args = vec![format!("--cluster.join={}", self.join)];
        args.extend(self.extra_args.iter().cloned());
        let addresses: Vec<SocketAddr> = free_ports(3).into_iter().map(address).collect();
        self.nodes.push(Node::new(id, zone, data_dir, &addresses, args));
        self.nodes.len() - 1
    }

    /// Gives a node that does not run one more argument, in place of one of the same name.
    pub fn add_arg(&mut self, index: usize, arg: String) {
        let args = &mut self.nodes[index].args;
        let name = arg.split_once('=').map_or(arg.as_str(), |(name, _)| name).to_owned();
        args.retain(|known| known.split_once('=').is_none_or(|(known, _)| known != name));
        args.push(arg);
    }

    /// Has a node start as another version from now on, or as the one under test.
    pub fn set_binary(&mut self, index: usize, binary: Option<&Path>) {
        self.nodes[index].binary = binary.map(Path::to_owned);
    }

    /// Runs another version of `saturnctl` from now on.
    pub fn set_saturnctl(&mut self, binary: PathBuf) {
        self.binaries.saturnctl = binary;
    }

    /// Gives a node that does not run another address of its own.
    pub fn set_address(&mut self, index: usize, address: Ipv4Addr) {
        for (flag, port) in [("http", 9090), ("grpc", 9095), ("gossip", 7946)] {
            self.add_arg(index, format!("--{flag}.listen={address}:{port}"));
        }
        let node = &mut self.nodes[index];
        (node.http, node.source) = (format!("{address}:9090"), Some(address));
    }

    /// Moves a node that does not run to a site of its own, in which it has this address.
    pub(crate) fn set_site(&mut self, index: usize, site: Site, address: Ipv4Addr) {
        self.set_address(index, address);
        self.nodes[index].site = Some(site);
    }

    /// Makes nodes that do not run use TLS for HTTP and between each other, with the files of `certificate create`.
    pub fn enable_tls(&mut self, certificates: &Path) -> Result<()> {
        let file = |name: &str| certificates.join(name).display().to_string();
        let web = self.dir().join("web.yml");
        let tls = serde_json::json!({"tls_server_config": {"cert_file": file("tls.crt"), "key_file": file("tls.key")}});
        std::fs::write(&web, tls.to_string())?;

        for index in 0..self.size() {
            self.add_arg(index, format!("--cluster.tls-dir={}", certificates.display()));
            self.add_arg(index, format!("--web.config.file={}", web.display()));
        }
        self.environment.push(("SATURN_CA_FILE".to_owned(), file("ca.crt")));
        self.authority = Some(Certificate::from_pem(&std::fs::read(file("ca.crt"))?)?);
        Ok(())
    }

    /// The gossip addresses that nodes are told to join.
    pub fn join_list(&self) -> &str {
        &self.join
    }

    /// Sets which log levels are allowed from now on. The tolerance only grows.
    pub fn tolerate(&mut self, tolerance: LogTolerance) {
        self.tolerance = self.tolerance.max(tolerance);
    }

    /// Sets how long a node may take to become ready.
    pub fn set_ready_timeout(&mut self, timeout: Duration) {
        self.ready_timeout = timeout;
    }

    /// The binaries that run.
    pub fn binaries(&self) -> &SaturnBinaries {
        &self.binaries
    }

    /// Returns the cluster's directory, for files of the test.
    pub fn dir(&self) -> &Path {
        self.dir.as_ref().expect("only `finish` takes the folder").path()
    }

    /// All nodes.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// How many nodes there are, running or not.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// The node's HTTP API as `tenant`.
    pub fn endpoint(&self, index: usize, tenant: &str) -> Endpoint {
        let endpoint = self.client(&self.url(index)).with_tenant(tenant);
        match &self.key {
            Some(key) => endpoint.with_key(key),
            None => endpoint,
        }
    }

    /// Creates an API key that reads and writes a tenant, and has [`Cluster::endpoint`] send it.
    pub fn use_key(&mut self, tenant: &str) -> Result<()> {
        let args = ["key", "create", tenant, "--scope=read", "--scope=write", "--tenant", tenant];
        self.key = Some(self.saturnctl(0, &args)?.trim().to_owned());
        Ok(())
    }

    /// A client that trusts the cluster's certificates.
    pub(crate) fn client(&self, url: &str) -> Endpoint {
        Endpoint::trusting(url, self.authority.clone())
    }

    /// The URL of a node's HTTP API.
    pub fn url(&self, index: usize) -> String {
        let scheme = if self.authority.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.nodes[index].http)
    }

    /// `IP:PORT` of a node's HTTP API.
    pub fn http_address(&self, index: usize) -> &str {
        &self.nodes[index].http
    }

    /// The process id of a node that runs.
    pub fn pid(&self, index: usize) -> Result<u32> {
        Ok(self.nodes[index].process.as_ref().context("the node does not run")?.pid())
    }

    /// The process of a node that runs.
    pub fn process(&mut self, index: usize) -> Result<&mut Process> {
        self.nodes[index].process.as_mut().context("the node does not run")
    }

    /// Sets the data directory of a stopped node for its next start.
    pub fn set_data_dir(&mut self, index: usize, data_dir: &Path) {
        self.nodes[index].data_dir = data_dir.to_owned();
    }

    /// Returns a node's arguments, including the common ones but not its data directory.
    pub fn node_args(&self, index: usize) -> &[String] {
        &self.nodes[index].args
    }

    /// Returns all log output of a node since its first start.
    pub fn log_text(&self, index: usize) -> Result<String> {
        let read = |log| Ok(String::from_utf8_lossy(&std::fs::read(log)?).into_owned());
        self.nodes[index].logs.iter().map(read).collect()
    }

    /// The log file of a node's latest start.
    pub fn log_path(&self, index: usize) -> Option<&Path> {
        self.nodes[index].logs.last().map(PathBuf::as_path)
    }

    /// Runs `saturn salvage` on the disk of a stopped node, with its faults. Returns the report.
    pub fn salvage(&self, index: usize) -> Result<String> {
        let node = &self.nodes[index];
        let mut command = saturn_command(&self.binaries.saturn);
        command.arg("salvage").arg("--data-dir").arg(&node.data_dir);
        if let Some(file) =
            node.args.iter().find_map(|arg| arg.strip_prefix("--storage.encryption-key-file="))
        {
            command.args(["--key-file", file]);
        }
        if let (Some(faults), Some(library)) = (&node.faults, &self.fault_library) {
            faults.apply(library, &node.data_dir, &mut command);
        }
        output_of(command)
    }

    /// Runs `saturnctl` against a node; it must succeed. Returns what it printed.
    pub fn saturnctl(&self, index: usize, args: &[&str]) -> Result<String> {
        output_of(self.saturnctl_command(index, args))
    }

    /// Runs `saturnctl` in a background thread, for commands that may wait for nodes that the caller starts
    /// meanwhile.
    pub fn spawn_saturnctl(&self, index: usize, args: &[&str]) -> JoinHandle<Result<String>> {
        let command = self.saturnctl_command(index, args);
        tokio::task::spawn_blocking(move || output_of(command))
    }

    /// The `Authorization` header with which a request proves that it knows the cluster's secret.
    pub fn operator_authorization(&self) -> Result<String> {
        let secret = std::fs::read(self.secret.as_ref().context("the cluster has no secret")?)?;
        Ok(saturn_proto::operator::authorization(&secret))
    }

    /// Has every running node flush its samples and run a round of maintenance. Needs `--web.enable-admin-api`.
    pub async fn flush_and_compact(&self) -> Result<()> {
        for index in (0..self.size()).filter(|index| self.nodes[*index].process.is_some()) {
            for command in ["flush", "compact"] {
                self.spawn_saturnctl(index, &[command]).await??;
            }
        }
        Ok(())
    }

    /// Returns the output of `saturnctl doctor` through a node, whether it finds problems or not.
    pub fn doctor(&self, index: usize) -> Result<String> {
        let output = self.saturnctl_command(index, &["doctor"]).output()?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the subject, check and detail of each problem that `doctor` finds.
    pub async fn findings(&self, index: usize) -> Result<Vec<[String; 3]>> {
        let mut command = self.saturnctl_command(index, &["-o", "json", "doctor"]);
        // `doctor` waits for unresponsive nodes, and must not block the caller's load.
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        let findings: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout)
            .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
        let bad = findings.iter().filter(|finding| finding["verdict"] != "ok");
        let text =
            |finding: &serde_json::Value, key: &str| finding[key].as_str().unwrap_or_default().to_owned();
        Ok(bad.map(|finding| ["subject", "check", "detail"].map(|key| text(finding, key))).collect())
    }

    /// The command that [`Self::saturnctl`] runs.
    pub fn saturnctl_command(&self, index: usize, args: &[&str]) -> Command {
        let mut command = Command::new(&self.binaries.saturnctl);
        command.arg("--address").arg(self.url(index)).args(args);
        command.envs(self.environment.iter().cloned());
        command.envs(self.secret.as_ref().map(|file| ("SATURN_CLUSTER_SECRET_FILE", file)));
        command
    }

    /// Starts a node without waiting for it.
    pub fn spawn(&mut self, index: usize) -> Result<()> {
        self.start_process(index, None)
    }

    fn start_process(&mut self, index: usize, dies_at: Option<&str>) -> Result<()> {
        let dir = self.dir().to_owned();
        let node = &mut self.nodes[index];
        ensure!(node.process.is_none(), "{} runs already", node.id);
        let log = dir.join(format!("{}.{}.log", node.id, node.logs.len() + 1));
        let binary = node.binary.as_ref().unwrap_or(&self.binaries.saturn);
        let mut command = saturn_command(if node.site.is_some() { Path::new("nsenter") } else { binary });
        if let Some(site) = &node.site {
            command.arg(format!("--net={}", site.namespace.display())).arg(binary);
        }
        command.arg("--data-dir").arg(&node.data_dir).args(&node.args);
        command.envs(self.environment.iter().cloned());
        command.envs(dies_at.map(|step| (DIE_AT, step)));
        command.envs(node.source.map(|source| ("FAULTS_ADDRESS", source.to_string())));
        if let (Some(faults), Some(library)) = (&node.faults, &self.fault_library) {
            faults.apply(library, &node.data_dir, &mut command);
        }
        if let Some(limit) = &self.memory_limit {
            command = limit.apply(&command);
        }
        node.process = Some(Process::spawn(&node.id, &mut command, &log)?);
        node.logs.push(log);
        Ok(())
    }

    /// Waits until every node that was started can serve.
    pub async fn wait_ready(&mut self) -> Result<()> {
        for index in 0..self.nodes.len() {
            if self.nodes[index].process.is_some() {
                self.wait_node_ready(index).await?;
            }
        }
        Ok(())
    }

    async fn wait_node_ready(&mut self, index: usize) -> Result<()> {
        let endpoint = self.client(&self.url(index));
        let node = &mut self.nodes[index];
        let process = node.process.as_mut().context("the node does not run")?;
        let what = format!("{} is ready", node.id);
        let ready = eventually(&what, self.ready_timeout, async || {
            if process.ended()?.is_some() {
                return Ok(Some(false));
            }
            let reply = endpoint.get("/-/ready", &[]).await?;
            ensure!(reply.status == 200, "status {}: {}", reply.status, reply.text);
            Ok(Some(true))
        });
        let ready = ready.await;
        process.check_running()?;
        ready.with_context(|| format!("log of {}:\n{}", node.id, process.log_tail()))?;
        Ok(())
    }

    /// Kills a node with SIGKILL.
    pub fn kill9(&mut self, index: usize) -> Result<()> {
        self.process(index)?.kill9()?;
        self.nodes[index].process = None;
        // The others rightly warn of it, unless it is back before they notice.
        if self.nodes.iter().any(|node| node.process.is_some()) {
            self.tolerate(LogTolerance::Warnings);
        }
        Ok(())
    }

    /// Kills all nodes with SIGKILL, each before any is waited for.
    pub fn kill9_all(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            if let Some(process) = &mut node.process {
                process.signal_kill()?;
            }
        }
        self.nodes
            .iter_mut()
            .filter_map(|node| node.process.take())
            .try_for_each(|mut process| process.kill9())
    }

    /// Ends a node with SIGTERM; it must end in time and without an error.
    pub async fn terminate(&mut self, index: usize) -> Result<()> {
        self.process(index)?.terminate().await?;
        self.nodes[index].process = None;
        Ok(())
    }

    /// Starts a node that does not run, and waits until it can serve.
    pub async fn restart(&mut self, index: usize) -> Result<()> {
        self.spawn(index)?;
        self.wait_node_ready(index).await
    }

    /// Starts a node that must exit by itself with an error. Returns its log.
    pub async fn expect_start_failure(&mut self, index: usize) -> Result<String> {
        self.spawn(index)?;
        eventually("the node fails", READY_TIMEOUT, async || Ok(self.take_failure(index).transpose())).await?
    }

    /// Returns the log of a node that has exited with an error, or `None` if it still runs.
    pub fn take_failure(&mut self, index: usize) -> Result<Option<String>> {
        let process = self.process(index)?;
        let Some(status) = process.ended()? else { return Ok(None) };
        let text = process.log_text();
        self.nodes[index].process = None;
        ensure!(status.code().is_some_and(|code| code != 0), "it ended with {status}:\n{text}");
        Ok(Some(text))
    }

    /// Starts a node that dies when it first reaches the failpoint `step`, and waits until it can serve or
    /// has died there.
    pub async fn start_with_failpoint(&mut self, index: usize, step: &str) -> Result<()> {
        self.start_process(index, Some(step))?;
        let ready = self.wait_node_ready(index).await;
        if ready.is_err() && self.nodes[index].process.as_ref().is_some_and(|process| process.died_at(step)) {
            return Ok(());
        }
        ready
    }

    /// Returns whether a node has died at the failpoint that it was started with. Any other exit is an error.
    pub fn has_died(&mut self, index: usize, step: &str) -> Result<bool> {
        let process = self.process(index)?;
        let Some(status) = process.ended()? else { return Ok(false) };
        ensure!(
            status.signal() == Some(libc::SIGKILL) && process.died_at(step),
            "ended with {status} and not at {step:?}:\n{}",
            process.log_tail()
        );
        self.nodes[index].process = None;
        Ok(true)
    }

    /// Starts all nodes that do not run, and waits until they can serve.
    pub async fn restart_all(&mut self) -> Result<()> {
        for index in 0..self.nodes.len() {
            if self.nodes[index].process.is_none() {
                self.spawn(index)?;
            }
        }
        self.wait_ready().await
    }

    /// Checks the logs, stops all nodes, and removes the directory.
    pub async fn finish(mut self) -> Result<()> {
        self.check_logs()?;
        // Nodes that stop one after the other may log warnings about those that stopped before.
        self.tolerate(LogTolerance::Warnings);
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            process.signal(Signal::Terminate)?;
        }
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            process.wait_clean_end().await?;
        }
        self.check_logs()?;
        if let Some(dir) = self.dir.take() {
            dir.close()?;
        }
        Ok(())
    }

    /// Fails when a log has a line that this test does not expect.
    pub fn check_logs(&self) -> Result<()> {
        for log in self.nodes.iter().flat_map(|node| &node.logs) {
            let text = String::from_utf8_lossy(&std::fs::read(log)?).into_owned();
            let lines = unexpected(&text, self.tolerance);
            let shown = lines[..lines.len().min(10)].join("\n");
            ensure!(lines.is_empty(), "{} has {} unexpected lines:\n{shown}", log.display(), lines.len());
        }
        Ok(())
    }
}

impl Drop for Cluster {
    #[expect(clippy::print_stderr, reason = "the runner shows it with the failed test")]
    fn drop(&mut self) {
        if let Some(dir) = self.dir.take() {
            eprintln!("logs and data are kept in {}", dir.keep().display());
        }
    }
}

/// Runs a command that must succeed, and returns its output.
fn output_of(mut command: Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{command:?} ended with {}:\n{out}{err}", output.status);
    Ok(out.into_owned())
}

/// Returns a server command without the `SATURN_` variables of this process's environment.
pub(crate) fn saturn_command(binary: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("SATURN_") {
            command.env_remove(name);
        }
    }
    command
}
