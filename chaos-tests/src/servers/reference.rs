//! The reference servers that results are compared with: Debian's Prometheus, Alertmanager and node_exporter.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use smart_default::SmartDefault;

use crate::Endpoint;
use crate::hosts::ports::free_ports;
use crate::servers::process::Process;
use crate::wait::eventually;

/// How long a reference server may take to start.
const START_LIMIT: Duration = Duration::from_secs(30);

/// The configuration of a Prometheus server.
#[derive(Debug, SmartDefault)]
pub struct PrometheusOptions {
    /// Time between two scrapes.
    #[default(Duration::from_secs(1))]
    pub scrape_interval: Duration,
    /// Labels that it adds to the series that it sends.
    pub external_labels: BTreeMap<String, String>,
    /// Jobs, each with the addresses `HOST:PORT` that it scrapes. Prometheus adds itself as `prometheus`.
    pub scrape: Vec<(String, Vec<String>)>,
    /// URLs that every sample is written to. The tenant must be in the path or the user: Debian's build of
    /// Prometheus 2.42 takes `headers` in its configuration and does not send them.
    pub remote_write: Vec<String>,
    /// Extra settings of each remote-write URL, as lines of YAML.
    pub remote_write_settings: String,
    /// If set, exemplars are sent, and metadata at this interval. With `None`, no exemplars are sent, and
    /// metadata each minute.
    pub send_auxiliary_every: Option<Duration>,
    /// Extra sections of its configuration.
    pub extra_config: String,
    /// Flags beside those for its files and address.
    pub extra_args: Vec<String>,
}

/// A Prometheus server with its data in a directory of the test.
#[derive(Debug)]
pub struct Prometheus {
    process: Process,
    address: String,
}

/// A single-node VictoriaMetrics with a year of retention.
#[derive(Debug)]
pub struct VictoriaMetrics {
    process: Process,
    address: String,
}

impl VictoriaMetrics {
    /// Starts it with its files in `dir`.
    pub async fn start(dir: &Path) -> Result<Self> {
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let mut command = Command::new(external_binary("victoria-metrics", "victoria-metrics")?);
        command.arg(format!("-httpListenAddr={address}")).arg("-retentionPeriod=12");
        command.arg(format!("-storageDataPath={}", dir.join("victoria").display()));

        let mut process = Process::spawn("victoria-metrics", &mut command, &dir.join("victoria.log"))?;
        wait_ready(&mut process, &address, "/health").await?;
        Ok(Self { process, address })
    }

    /// Its process ID.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Its HTTP API.
    pub fn endpoint(&self) -> Endpoint {
        Endpoint::plain(&format!("http://{}", self.address))
    }
}

impl Prometheus {
    /// Starts Prometheus and waits until it is ready. Its files go to `dir`.
    pub async fn start(dir: &Path, options: &PrometheusOptions) -> Result<Self> {
        Self::start_binary(&external_binary("prometheus", "prometheus")?, dir, options).await
    }

    /// Like [`Self::start`], for Prometheus 3.
    pub async fn start_version_3(dir: &Path, options: &PrometheusOptions) -> Result<Self> {
        Self::start_binary(&external_binary("prometheus3", "prometheus")?, dir, options).await
    }

    async fn start_binary(binary: &Path, dir: &Path, options: &PrometheusOptions) -> Result<Self> {
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let config = dir.join("prometheus.yml");
        std::fs::write(&config, config_text(options, &address))?;
        let mut command = Command::new(binary);
        command
            .arg(format!("--config.file={}", config.display()))
            .arg(format!("--storage.tsdb.path={}", dir.join("prometheus").display()))
            .arg(format!("--web.listen-address={address}"))
            .args(&options.extra_args);
        let mut process = Process::spawn("prometheus", &mut command, &dir.join("prometheus.log"))?;
        wait_ready(&mut process, &address, "/-/ready").await?;
        Ok(Self { process, address })
    }

    /// Its process ID.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Its HTTP API.
    pub fn endpoint(&self) -> Endpoint {
        Endpoint::plain(&format!("http://{}", self.address))
    }

    /// Fails if it has ended.
    pub fn check_running(&mut self) -> Result<()> {
        self.process.check_running()
    }

    /// Returns the lines of its log that report remote-write errors.
    pub fn remote_write_errors(&self) -> Vec<String> {
        let log = self.process.log_text();
        let is_error = |line: &&str| {
            line.contains("component=remote")
                && (line.contains("level=error") || line.contains("non-recoverable"))
        };
        log.lines().filter(is_error).map(str::to_owned).collect()
    }
}

/// An Alertmanager without peers.
#[derive(Debug)]
pub struct Alertmanager {
    _process: Process,
    address: String,
}

impl Alertmanager {
    /// The base of the links in its notifications.
    pub const EXTERNAL_URL: &str = "http://alerts.example.com";

    fn command() -> Result<Command> {
        Ok(Command::new(external_binary("prometheus-alertmanager", "prometheus-alertmanager")?))
    }

    /// The minor version of the installed Alertmanager, such as 25 for 0.25.0.
    pub fn minor_version() -> Result<u32> {
        let text = String::from_utf8(Self::command()?.arg("--version").output()?.stdout)?;
        Ok(text.split('.').nth(1).context("Alertmanager printed no version")?.parse()?)
    }

    /// Starts Alertmanager with a configuration and waits until it is ready. Its files go to `dir`.
    pub async fn start(dir: &Path, config: &str) -> Result<Self> {
        let (address, file) = (format!("127.0.0.1:{}", free_ports(1)[0]), dir.join("alertmanager.yml"));
        std::fs::write(&file, config)?;
        let mut command = Self::command()?;
        command
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.path={}", dir.join("alertmanager").display()))
            .arg(format!("--web.listen-address={address}"))
            .arg(format!("--web.external-url={}", Self::EXTERNAL_URL))
            .arg("--cluster.listen-address=")
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env_remove("AWS_CA_BUNDLE");
        let mut process = Process::spawn("alertmanager", &mut command, &dir.join("alertmanager.log"))?;
        wait_ready(&mut process, &address, "/-/ready").await?;
        Ok(Self { _process: process, address })
    }

    /// Its `HOST:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }
}

/// A node_exporter of this host.
#[derive(Debug)]
pub struct NodeExporter {
    process: Process,
    address: String,
}

impl NodeExporter {
    /// Starts node_exporter and waits until it responds. Its log goes to `dir`.
    pub async fn start(dir: &Path) -> Result<Self> {
        let binary = external_binary("prometheus-node-exporter", "prometheus-node-exporter")?;
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let mut command = Command::new(binary);
        command.arg(format!("--web.listen-address={address}"));
        let mut process = Process::spawn("node_exporter", &mut command, &dir.join("node_exporter.log"))?;
        wait_ready(&mut process, &address, "/").await?;
        Ok(Self { process, address })
    }

    /// Returns its process id.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// `HOST:PORT` to scrape.
    pub fn address(&self) -> &str {
        &self.address
    }
}

pub(crate) async fn wait_ready(process: &mut Process, address: &str, path: &str) -> Result<()> {
    let endpoint = Endpoint::plain(&format!("http://{address}"));
    let what = format!("http://{address}{path}");
    let ready = eventually(&what, START_LIMIT, async || {
        if process.ended()?.is_some() {
            return Ok(Some(()));
        }
        let reply = endpoint.get(path, &[]).await?;
        ensure!(reply.status == 200, "status {}", reply.status);
        Ok(Some(()))
    });
    let ready = ready.await;
    process.check_running()?;
    ready
}

/// Returns `PATH`, followed by the directories into which `make system-deps` puts the peers.
pub fn search_path() -> Result<OsString> {
    let own = std::env::var_os("PATH").context("no PATH")?;
    let cache = std::env::home_dir().context("no home")?.join(".cache/saturn");
    let peers = [cache.join("peers/bin"), cache.join("python/bin")];
    Ok(std::env::join_paths(std::env::split_paths(&own).chain(peers))?)
}

/// Finds an external program in the [`search_path`].
pub fn external_binary(name: &str, package: &str) -> Result<PathBuf> {
    let found = std::env::split_paths(&search_path()?).map(|dir| dir.join(name)).find(|path| path.is_file());
    found.with_context(|| {
        format!("{name} is missing: run `make system-deps`, or install the package {package}")
    })
}

fn config_text(options: &PrometheusOptions, own_address: &str) -> String {
    let interval = options.scrape_interval.as_millis();
    let mut text = format!(
        "global:\n  scrape_interval: {interval}ms\n  scrape_timeout: {}ms\n  evaluation_interval: 15s\n  \
         external_labels: {}\nscrape_configs:\n",
        interval * 9 / 10,
        serde_json::json!(options.external_labels)
    );
    let own = ("prometheus".to_owned(), vec![own_address.to_owned()]);
    for (job, addresses) in std::iter::once(&own).chain(&options.scrape) {
        let targets = addresses.iter().map(|address| format!("'{address}'")).collect::<Vec<_>>().join(", ");
        text.push_str(&format!("- job_name: {job}\n  static_configs:\n  - targets: [{targets}]\n"));
    }
    if !options.remote_write.is_empty() {
        text.push_str("remote_write:\n");
    }
    for url in &options.remote_write {
        // With one shard, samples arrive in timestamp order.
        text.push_str(&format!(
            "- url: {url}\n  queue_config:\n    batch_send_deadline: 500ms\n    max_shards: 1\n"
        ));
        text.extend(options.remote_write_settings.lines().map(|line| format!("  {line}\n")));
        if let Some(every) = options.send_auxiliary_every {
            text.push_str(&format!(
                "  send_exemplars: true\n  metadata_config:\n    send_interval: {}ms\n",
                every.as_millis()
            ));
        }
    }
    text + &options.extra_config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_names_every_target() {
        let options = PrometheusOptions {
            scrape: vec![("saturn".to_owned(), vec!["127.0.0.1:1".to_owned(), "127.0.0.1:2".to_owned()])],
            remote_write: vec!["http://127.0.0.1:1/t/road/api/v1/write".to_owned()],
            ..PrometheusOptions::default()
        };
        let text = config_text(&options, "127.0.0.1:9");
        assert!(text.contains(
            "- job_name: saturn\n  static_configs:\n  - targets: ['127.0.0.1:1', '127.0.0.1:2']\n"
        ));
        assert!(text.contains("- url: http://127.0.0.1:1/t/road/api/v1/write\n"));
    }

    #[test]
    fn missing_binary_error_has_an_install_hint() {
        let error = external_binary("no-such-peer", "a-package").expect_err("missing").to_string();
        assert!(error.contains("install the package a-package"), "{error}");
    }
}
