//! The system under test: processes that accept remote-write, and their data directories.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, peak_bytes, resident_bytes};

use crate::engine::measure_data_dir;
use crate::load::TENANT;
use crate::peer::{Peer, PeerKind, create_certificates};
use crate::usage::{disk_bytes, process_cpu_seconds, written_bytes};
use crate::victoria_metrics_cluster::{REPLICAS, VictoriaMetricsCluster};

/// How long a restart may take. This is far above any target, so that a slow restart is measured.
const RESTART_TIMEOUT: Duration = Duration::from_secs(600);

/// A value of the `--peer` flag.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum PeerSystem {
    /// Single-node VictoriaMetrics: the binary in `VICTORIA_METRICS`, or else Debian's.
    VictoriaMetrics,
    /// The cluster version with three replicas: the binaries in the directory `VICTORIA_METRICS_CLUSTER`.
    VictoriaMetricsCluster,
    /// Prometheus 3.
    Prometheus,
}

impl PeerSystem {
    /// Starts the peer with an empty data directory.
    pub async fn start(self) -> Result<SystemUnderTest> {
        match self {
            Self::VictoriaMetrics => SystemUnderTest::peer(PeerKind::VictoriaMetrics).await,
            Self::Prometheus => SystemUnderTest::peer(PeerKind::Prometheus).await,
            Self::VictoriaMetricsCluster => {
                Ok(SystemUnderTest::PeerCluster(VictoriaMetricsCluster::start().await?))
            }
        }
    }
}

/// A running Saturn cluster or peer.
#[derive(Debug)]
pub enum SystemUnderTest {
    /// A Saturn cluster whose replication factor is the number of nodes, up to three.
    Saturn(Cluster),
    /// A third-party single-node server.
    Peer(Peer),
    /// The cluster version of VictoriaMetrics.
    PeerCluster(VictoriaMetricsCluster),
}

impl SystemUnderTest {
    /// Starts `nodes` nodes of Saturn.
    pub async fn saturn(nodes: usize) -> Result<Self> {
        Self::start(ClusterOptions { nodes, with_default_shards: true, ..ClusterOptions::default() }).await
    }

    /// Starts `nodes` nodes of Saturn with TLS and an API key.
    pub async fn saturn_secured(nodes: usize) -> Result<Self> {
        let options = ClusterOptions {
            nodes,
            with_secret: true,
            with_default_shards: true,
            ..ClusterOptions::default()
        };
        let mut cluster = Cluster::new(options)?;
        cluster.enable_tls(&create_certificates(cluster.dir())?)?;
        cluster.restart_all().await?;
        cluster.use_key(TENANT)?;
        Self::prepare(cluster)
    }

    /// Starts VictoriaMetrics with TLS and a password.
    pub async fn peer_secured() -> Result<Self> {
        Ok(Self::Peer(Peer::secured().await?))
    }

    /// Starts one Saturn node with additional flags.
    pub async fn saturn_with(args: &[&str]) -> Result<Self> {
        let extra_args = args.iter().map(|arg| (*arg).to_owned()).collect();
        Self::start(ClusterOptions {
            nodes: 1,
            extra_args,
            with_default_shards: true,
            ..ClusterOptions::default()
        })
        .await
    }

    /// The value of one of the first node's own metrics, which has no labels.
    pub async fn own_metric(&self, name: &str) -> Result<f64> {
        let text = self.endpoints()[0].get("/metrics", &[]).await?.text;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value.with_context(|| format!("/metrics has no {name}"))?.parse()?)
    }

    /// Starts `nodes` nodes with another server binary.
    pub async fn other_build(nodes: usize, server: &Path) -> Result<Self> {
        let options = ClusterOptions { nodes, with_default_shards: true, ..ClusterOptions::default() };
        Self::start_build(options, Some(server)).await
    }

    /// Starts Saturn with these options, from the server binary of another build if one is given.
    pub async fn start_build(options: ClusterOptions, server: Option<&Path>) -> Result<Self> {
        let mut cluster = Cluster::new(options)?;
        (0..cluster.size()).for_each(|index| cluster.set_binary(index, server));
        cluster.restart_all().await?;
        Self::prepare(cluster)
    }

    /// Starts Saturn with these options.
    pub async fn start(options: ClusterOptions) -> Result<Self> {
        Self::prepare(Cluster::start_with(options).await?)
    }

    fn prepare(mut cluster: Cluster) -> Result<Self> {
        // Under full load a node may log warnings about its disk.
        cluster.tolerate(LogTolerance::Warnings);
        // A node can ingest and answer queries faster than the default rate limits allow.
        let limits = ["write_rate_max=unlimited", "query_rate_max=unlimited", "series_max=unlimited"];
        cluster.saturnctl(0, &[&["tenant", "set", "--all"][..], &limits].concat())?;
        Ok(Self::Saturn(cluster))
    }

    /// Starts a peer.
    pub async fn peer(kind: PeerKind) -> Result<Self> {
        Ok(Self::Peer(Peer::start(kind).await?))
    }

    /// Returns the name shown in result tables.
    pub fn name(&self) -> String {
        match self {
            Self::Saturn(cluster) => match cluster.size() {
                1 => "Saturn, 1 node".to_owned(),
                nodes => format!("Saturn, {nodes} nodes, {} replicas", self.copies()),
            },
            Self::Peer(peer) => format!("{}, 1 node", peer.name()),
            Self::PeerCluster(_) => format!("VictoriaMetrics cluster, {REPLICAS} replicas"),
        }
    }

    /// Returns the number of copies stored of each sample.
    pub fn copies(&self) -> u64 {
        match self {
            Self::Saturn(cluster) => cluster.size().min(3) as u64,
            Self::Peer(_) => 1,
            Self::PeerCluster(_) => REPLICAS as u64,
        }
    }

    /// Returns one endpoint per node that accepts writes.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        match self {
            Self::Saturn(cluster) => {
                (0..cluster.size()).map(|index| cluster.endpoint(index, TENANT)).collect()
            }
            Self::Peer(peer) => vec![peer.endpoint()],
            Self::PeerCluster(cluster) => vec![cluster.write_endpoint()],
        }
    }

    /// Returns one endpoint per node that serves queries. They differ from [`Self::endpoints`] only for the
    /// VictoriaMetrics cluster.
    pub fn query_endpoints(&self) -> Vec<Endpoint> {
        match self {
            Self::PeerCluster(cluster) => vec![cluster.query_endpoint()],
            Self::Saturn(_) | Self::Peer(_) => self.endpoints(),
        }
    }

    /// Whether the system evaluates rules itself.
    pub fn evaluates_rules(&self) -> bool {
        match self {
            Self::Saturn(_) => true,
            Self::Peer(peer) => peer.evaluates_rules(),
            Self::PeerCluster(_) => false,
        }
    }

    /// Loads these rule groups for evaluation.
    pub async fn set_rules(&self, groups: &[String]) -> Result<()> {
        let cluster = match self {
            Self::Saturn(cluster) => cluster,
            Self::Peer(peer) => return peer.set_rules(groups).await,
            Self::PeerCluster(_) => bail!("{} does not evaluate rules", self.name()),
        };
        let endpoint = cluster.endpoint(0, TENANT);
        for group in groups {
            let request = endpoint.request("POST", "/config/v1/rules/bench")?;
            let response = endpoint.send(request.body(group.clone())).await?;
            ensure!(response.status == 202, "the rules were rejected: {}", response.text);
        }
        Ok(())
    }

    /// Makes a cluster flush its heads.
    pub fn flush(&self) -> Result<()> {
        self.run_on_each_node("flush")
    }

    /// Makes a cluster flush its heads, and run all compactions that are due.
    pub fn compact(&self) -> Result<()> {
        self.flush()?;
        self.run_on_each_node("compact")
    }

    fn run_on_each_node(&self, command: &str) -> Result<()> {
        let Self::Saturn(cluster) = self else { return Ok(()) };
        (0..cluster.size()).try_for_each(|index| cluster.saturnctl(index, &[command]).map(drop))
    }

    /// Makes a cluster drop all series from memory, which normally takes an hour without samples.
    pub async fn evict_series(&mut self) -> Result<()> {
        let Self::Saturn(cluster) = self else { return Ok(()) };
        restart_flushed(cluster, "--storage.series-idle=1m").await?;
        tokio::time::sleep(Duration::from_secs(70)).await;
        restart_flushed(cluster, "--storage.series-idle=1h").await
    }

    /// User and system CPU time of all processes so far, in seconds.
    pub fn cpu_seconds(&self) -> Result<f64> {
        self.pids()?.iter().map(|pid| process_cpu_seconds(&pid.to_string())).sum()
    }

    /// Resident memory of all processes, in bytes.
    pub fn resident_bytes(&self) -> Result<u64> {
        self.pids()?.iter().map(|pid| resident_bytes(*pid)).sum()
    }

    /// The sum of the peak resident memory of each process, in bytes.
    pub fn peak_bytes(&self) -> Result<u64> {
        self.pids()?.iter().map(|pid| peak_bytes(*pid)).sum()
    }

    /// Bytes that all processes have written to disk so far.
    pub fn written_bytes(&self) -> Result<u64> {
        self.pids()?.iter().map(|pid| written_bytes(&pid.to_string())).sum()
    }

    /// The IDs of all processes.
    pub fn pids(&self) -> Result<Vec<u32>> {
        match self {
            Self::Saturn(cluster) => (0..cluster.size()).map(|index| cluster.pid(index)).collect(),
            Self::Peer(peer) => Ok(vec![peer.pid()]),
            Self::PeerCluster(cluster) => Ok(cluster.pids()),
        }
    }

    /// Kills and restarts every process. Returns the time until all were ready.
    pub async fn kill_and_restart(&mut self) -> Result<Duration> {
        let started = Instant::now();
        match self {
            Self::Saturn(cluster) => {
                cluster.set_ready_timeout(RESTART_TIMEOUT);
                cluster.kill9_all()?;
                cluster.restart_all().await?;
            }
            Self::Peer(peer) => peer.kill_and_restart().await?,
            Self::PeerCluster(cluster) => cluster.kill_and_restart().await?,
        }
        Ok(started.elapsed())
    }

    /// Shuts the system down cleanly and starts it again. Returns the time that the start took.
    pub async fn stop_and_restart(&mut self) -> Result<Duration> {
        let cluster = match self {
            Self::Saturn(cluster) => cluster,
            Self::Peer(peer) => return peer.restart().await,
            Self::PeerCluster(_) => bail!("the start of {} cannot be timed", self.name()),
        };
        for index in 0..cluster.size() {
            cluster.terminate(index).await?;
        }

        let started = Instant::now();
        cluster.set_ready_timeout(RESTART_TIMEOUT);
        cluster.restart_all().await?;
        Ok(started.elapsed())
    }

    /// Restarts every process, and keeps all acknowledged samples. For that, a peer must shut down cleanly.
    pub async fn restart_without_loss(&mut self) -> Result<()> {
        match self {
            Self::Saturn(_) => self.kill_and_restart().await.map(drop),
            Self::Peer(peer) => peer.restart().await.map(drop),
            Self::PeerCluster(cluster) => cluster.restart().await,
        }
    }

    /// Shuts all processes down cleanly and returns the disk usage of their data, in bytes.
    pub async fn stop(self) -> Result<u64> {
        match self {
            Self::Saturn(mut cluster) => {
                let bytes = stop_nodes(&mut cluster).await?;
                cluster.finish().await?;
                Ok(bytes)
            }
            Self::Peer(peer) => peer.stop().await,
            Self::PeerCluster(cluster) => cluster.stop().await,
        }
    }

    /// Stops the system. Returns the disk usage of its data after a full flush and, if the system can be
    /// forced to compact, after full compaction.
    pub async fn measure_disk_usage(self) -> Result<(u64, Option<u64>)> {
        match self {
            Self::Saturn(mut cluster) => {
                stop_nodes(&mut cluster).await?;
                let (mut flushed, mut compacted) = (0, 0);
                for node in cluster.nodes() {
                    let one = measure_data_dir(&node.data_dir)?;
                    (flushed, compacted) = (flushed + one.0, compacted + one.1);
                }
                cluster.finish().await?;
                Ok((flushed, Some(compacted)))
            }
            Self::Peer(peer) => peer.measure_disk_usage().await,
            Self::PeerCluster(cluster) => Ok((cluster.stop().await?, None)),
        }
    }
}

async fn restart_flushed(cluster: &mut Cluster, flag: &str) -> Result<()> {
    for index in 0..cluster.size() {
        cluster.saturnctl(index, &["flush"])?;
        cluster.add_arg(index, flag.to_owned());
    }
    cluster.set_ready_timeout(RESTART_TIMEOUT);
    cluster.kill9_all()?;
    cluster.restart_all().await
}

async fn stop_nodes(cluster: &mut Cluster) -> Result<u64> {
    for index in 0..cluster.size() {
        cluster.terminate(index).await?;
    }
    cluster.nodes().iter().map(|node| disk_bytes(&node.data_dir)).sum()
}
