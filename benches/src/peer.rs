//! Runs the peers that Saturn is compared with: Debian's single-node VictoriaMetrics and Prometheus. Both
//! accept the same requests as Saturn.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use reqwest::Certificate;
use saturn_chaos_tests::{Endpoint, Process, SaturnBinaries, eventually, free_ports};
use tempfile::TempDir;

use crate::usage::disk_bytes;

/// Maximum startup time of a peer, including log replay.
const START_LIMIT: Duration = Duration::from_secs(300);

/// Maximum time for a peer's forced compaction.
const COMPACTION_LIMIT: Duration = Duration::from_secs(300);

/// The header for the user `bench` with the password `secret`.
const BASIC_AUTHORIZATION: &str = "Basic YmVuY2g6c2VjcmV0";

/// The kind of peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerKind {
    /// The server of the Debian package `victoria-metrics`.
    VictoriaMetrics,
    /// Prometheus 3 from Debian unstable, with its remote-write receiver.
    Prometheus,
}

/// A running peer and its data directory.
#[derive(Debug)]
pub struct Peer {
    kind: PeerKind,
    process: Process,
    address: String,
    endpoint: Endpoint,
    /// Flags besides the usual ones.
    flags: Vec<String>,
    dir: TempDir,
}

impl Peer {
    /// Starts a peer with an empty data directory.
    pub async fn start(kind: PeerKind) -> Result<Self> {
        let connect = |address: &str| Endpoint::plain(&format!("http://{address}"));
        Self::start_in(new_dir()?, kind, Vec::new(), connect).await
    }

    /// Starts VictoriaMetrics with TLS and a password.
    pub async fn secured() -> Result<Self> {
        let dir = new_dir()?;
        let certificates = create_certificates(dir.path())?;
        let authority = Certificate::from_pem(&fs::read(certificates.join("ca.crt"))?)?;
        let flags = vec![
            "-tls".to_owned(),
            format!("-tlsCertFile={}", certificates.join("tls.crt").display()),
            format!("-tlsKeyFile={}", certificates.join("tls.key").display()),
            "-httpAuth.username=bench".to_owned(),
            "-httpAuth.password=secret".to_owned(),
        ];

        let connect = |address: &str| {
            Endpoint::trusting(&format!("https://{address}"), Some(authority))
                .with_header("Authorization", BASIC_AUTHORIZATION)
        };
        Self::start_in(dir, PeerKind::VictoriaMetrics, flags, connect).await
    }

    async fn start_in(
        dir: TempDir,
        kind: PeerKind,
        flags: Vec<String>,
        connect: impl FnOnce(&str) -> Endpoint,
    ) -> Result<Self> {
        // Prometheus accepts samples from concurrent clients only with an out-of-order window.
        let config =
            "global: {}\nrule_files: [rules.yml]\nstorage:\n  tsdb:\n    out_of_order_time_window: 1h\n";
        fs::write(dir.path().join("prometheus.yml"), config)?;
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let process = spawn(kind, dir.path(), &address, &flags)?;
        let mut peer = Self { kind, process, endpoint: connect(&address), address, flags, dir };
        peer.wait_ready().await?;
        Ok(peer)
    }

    /// Returns the name shown in result tables.
    pub fn name(&self) -> &'static str {
        match self.kind {
            PeerKind::VictoriaMetrics => "VictoriaMetrics",
            PeerKind::Prometheus => "Prometheus",
        }
    }

    /// Returns the endpoint for writes and queries.
    pub fn endpoint(&self) -> Endpoint {
        self.endpoint.clone()
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    pub(crate) fn evaluates_rules(&self) -> bool {
        self.kind == PeerKind::Prometheus
    }

    /// Loads these rule groups into Prometheus.
    pub async fn set_rules(&self, groups: &[String]) -> Result<()> {
        ensure!(self.evaluates_rules(), "{} evaluates no rules", self.name());
        write_rule_file(self.dir.path(), groups)?;
        let response = self.endpoint().post_form("/-/reload", &[]).await?;
        ensure!(response.status == 200, "the rules were rejected: {}", response.text);
        Ok(())
    }

    fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    async fn wait_ready(&mut self) -> Result<()> {
        let endpoint = self.endpoint();
        let path = match self.kind {
            PeerKind::VictoriaMetrics => "/health",
            PeerKind::Prometheus => "/-/ready",
        };
        wait_ready(&mut self.process, &endpoint, path).await
    }

    /// Shuts the peer down cleanly and returns the disk usage of its data.
    pub async fn stop(mut self) -> Result<u64> {
        self.process.terminate().await?;
        disk_bytes(&self.data_dir())
    }

    /// Shuts the peer down cleanly, and restarts it on the same data. Returns the time that the start took.
    pub(crate) async fn restart(&mut self) -> Result<std::time::Duration> {
        self.process.terminate().await?;
        let started = std::time::Instant::now();
        self.process = spawn(self.kind, self.dir.path(), &self.address, &self.flags)?;
        self.wait_ready().await?;
        Ok(started.elapsed())
    }

    /// Kills the peer, restarts it on the same data, and waits until it is ready.
    pub async fn kill_and_restart(&mut self) -> Result<()> {
        self.process.kill9()?;
        self.process = spawn(self.kind, self.dir.path(), &self.address, &self.flags)?;
        self.wait_ready().await
    }

    /// Stops the peer. Returns the disk usage of its data after a full flush and, if the peer can be forced
    /// to compact, after full compaction.
    pub async fn measure_disk_usage(mut self) -> Result<(u64, Option<u64>)> {
        match self.kind {
            PeerKind::VictoriaMetrics => {
                self.process.terminate().await?;
                let flushed = disk_bytes(&self.data_dir())?;
                self.process = spawn(self.kind, self.dir.path(), &self.address, &self.flags)?;
                self.wait_ready().await?;
                self.force_compaction().await?;
                self.process.terminate().await?;
                Ok((flushed, Some(disk_bytes(&self.data_dir())?)))
            }
            PeerKind::Prometheus => {
                let request = self.endpoint().request("POST", "/api/v1/admin/tsdb/snapshot")?;
                let response = self.endpoint().send(request).await?;
                ensure!(response.status == 200, "no snapshot: {}", response.text);
                let flushed = disk_bytes(&self.data_dir().join("snapshots"))?;
                self.process.terminate().await?;
                Ok((flushed, None))
            }
        }
    }

    async fn force_compaction(&self) -> Result<()> {
        let endpoint = self.endpoint();
        ensure!(endpoint.get("/internal/force_merge", &[]).await?.status == 200, "no merge");
        eventually("all is merged", COMPACTION_LIMIT, async || {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let text = endpoint.get("/metrics", &[]).await?.text;
            let busy = text
                .lines()
                .filter(|line| {
                    line.starts_with("vm_active_merges") || line.starts_with("vm_active_force_merges")
                })
                .any(|line| !line.ends_with(" 0"));
            ensure!(!busy, "merges run");
            Ok(Some(()))
        })
        .await
    }
}

/// Waits until a peer process responds to `path` with status 200.
pub(crate) async fn wait_ready(process: &mut Process, endpoint: &Endpoint, path: &str) -> Result<()> {
    eventually("the peer is ready", START_LIMIT, async || {
        process.check_running()?;
        ensure!(endpoint.get(path, &[]).await?.status == 200, "not ready");
        Ok(Some(()))
    })
    .await
}

/// Writes rule groups into `rules.yml` in a directory, and returns its path.
pub(crate) fn write_rule_file(dir: &Path, groups: &[String]) -> Result<PathBuf> {
    let indented = groups.iter().map(|group| format!("- {}\n", group.trim_end().replace('\n', "\n  ")));
    let path = dir.join("rules.yml");
    fs::write(&path, format!("groups:\n{}", indented.collect::<String>()))?;
    Ok(path)
}

pub(crate) fn new_dir() -> Result<TempDir> {
    Ok(tempfile::Builder::new().prefix("saturn-bench-peer-").tempdir()?)
}

/// Creates a certificate for the loopback address and its authority, and returns their directory.
pub(crate) fn create_certificates(parent: &Path) -> Result<PathBuf> {
    let dir = parent.join("certificates");
    let mut command = Command::new(SaturnBinaries::locate().saturnctl);
    let output = command.args(["certificate", "create", "--host=127.0.0.1"]).arg(&dir).output()?;
    ensure!(output.status.success(), "no certificate: {}", String::from_utf8_lossy(&output.stderr));
    Ok(dir)
}

fn spawn(kind: PeerKind, dir: &Path, address: &str, flags: &[String]) -> Result<Process> {
    let data = dir.join("data");
    let (binary, args) = match kind {
        PeerKind::VictoriaMetrics => (
            "victoria-metrics",
            vec![
                format!("-storageDataPath={}", data.display()),
                format!("-httpListenAddr={address}"),
                "-retentionPeriod=100y".to_owned(),
                "-search.latencyOffset=0s".to_owned(),
            ],
        ),
        PeerKind::Prometheus => (
            "prometheus3",
            vec![
                format!("--storage.tsdb.path={}", data.display()),
                format!("--web.listen-address={address}"),
                format!("--config.file={}", dir.join("prometheus.yml").display()),
                "--storage.tsdb.retention.time=100y".to_owned(),
                "--web.enable-remote-write-receiver".to_owned(),
                "--web.enable-admin-api".to_owned(),
                "--web.enable-lifecycle".to_owned(),
                "--enable-feature=native-histograms".to_owned(),
            ],
        ),
    };
    // The environment can select a version other than Debian's.
    let other = std::env::var("VICTORIA_METRICS").ok().filter(|_| kind == PeerKind::VictoriaMetrics);
    let mut command = Command::new(other.as_deref().unwrap_or(binary));
    Process::spawn(binary, command.args(args).args(flags), &dir.join("log"))
        .with_context(|| format!("run `make peers`, or install {binary}"))
}
