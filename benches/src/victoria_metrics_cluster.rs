//! Runs the cluster version of VictoriaMetrics with three replicas: three `vmstorage` processes, one
//! `vminsert` and one `vmselect`.
//!
//! Debian has no package of it. `VICTORIA_METRICS_CLUSTER` names the directory that contains the binaries.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use saturn_chaos_tests::{Endpoint, Process, free_ports};
use tempfile::TempDir;

use crate::peer::wait_ready;
use crate::usage::disk_bytes;

/// Number of `vmstorage` processes, and the replication factor.
pub(crate) const REPLICAS: usize = 3;

/// A running cluster and its data directory.
#[derive(Debug)]
pub struct VictoriaMetricsCluster {
    /// In startup order.
    components: Vec<Component>,
    processes: Vec<Process>,
    write_url: String,
    query_url: String,
    dir: TempDir,
}

#[derive(Debug)]
struct Component {
    binary: &'static str,
    http_address: String,
    args: Vec<String>,
}

impl VictoriaMetricsCluster {
    /// Starts a cluster with an empty data directory.
    pub(crate) async fn start() -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("saturn-bench-peer-").tempdir()?;
        let addresses: Vec<String> =
            free_ports(3 * REPLICAS + 2).iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let (insert, select) = (&addresses[0], &addresses[1]);
        let mut cluster = Self {
            components: components(&dir.path().join("data"), insert, select, &addresses[2..]),
            processes: Vec::new(),
            write_url: format!("http://{insert}/insert/0/prometheus"),
            query_url: format!("http://{select}/select/0/prometheus"),
            dir,
        };
        cluster.spawn_all().await?;
        Ok(cluster)
    }

    async fn spawn_all(&mut self) -> Result<()> {
        let binaries = std::env::var_os("VICTORIA_METRICS_CLUSTER").map(PathBuf::from).context(
            "set VICTORIA_METRICS_CLUSTER to the directory that contains vmstorage, vminsert and vmselect",
        )?;
        for (index, Component { binary, http_address, args }) in self.components.iter().enumerate() {
            let mut command = Command::new(binaries.join(binary));
            command.arg(format!("-httpListenAddr={http_address}")).args(args);
            let log = self.dir.path().join(format!("{index}.log"));
            let mut process = Process::spawn(binary, &mut command, &log)?;
            wait_ready(&mut process, &Endpoint::plain(&format!("http://{http_address}")), "/health").await?;
            self.processes.push(process);
        }
        Ok(())
    }

    pub(crate) fn write_endpoint(&self) -> Endpoint {
        Endpoint::plain(&self.write_url)
    }

    pub(crate) fn query_endpoint(&self) -> Endpoint {
        Endpoint::plain(&self.query_url)
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    /// Kills all processes, restarts them on the same data, and waits until they are ready.
    pub(crate) async fn kill_and_restart(&mut self) -> Result<()> {
        self.processes.drain(..).try_for_each(|mut process| process.kill9())?;
        self.spawn_all().await
    }

    /// Shuts the cluster down cleanly, restarts it on the same data, and waits until it is ready.
    pub(crate) async fn restart(&mut self) -> Result<()> {
        self.terminate_all().await?;
        self.spawn_all().await
    }

    /// Shuts the cluster down cleanly and returns the disk usage of all replicas.
    pub(crate) async fn stop(mut self) -> Result<u64> {
        self.terminate_all().await?;
        disk_bytes(&self.dir.path().join("data"))
    }

    async fn terminate_all(&mut self) -> Result<()> {
        // `vminsert` must stop before `vmstorage`, so that it can deliver its buffers.
        while let Some(mut process) = self.processes.pop() {
            process.terminate().await?;
        }
        Ok(())
    }
}

/// Describes the processes. `storage` holds three addresses for each `vmstorage`: HTTP, insert and select.
fn components(data: &Path, insert: &str, select: &str, storage: &[String]) -> Vec<Component> {
    let nodes = storage.chunks(3);
    let client = |binary, http_address: &str, column: usize, more: &[&str]| Component {
        binary,
        http_address: http_address.to_owned(),
        args: (nodes.clone().map(|node| format!("-storageNode={}", node[column])))
            .chain([format!("-replicationFactor={REPLICAS}")])
            .chain(more.iter().map(|arg| (*arg).to_owned()))
            .collect(),
    };
    let storage_nodes = nodes.clone().enumerate().map(|(index, node)| Component {
        binary: "vmstorage",
        http_address: node[0].clone(),
        args: vec![
            format!("-storageDataPath={}", data.join(index.to_string()).display()),
            format!("-vminsertAddr={}", node[1]),
            format!("-vmselectAddr={}", node[2]),
            "-retentionPeriod=100y".to_owned(),
        ],
    });
    // Without deduplication, a query would return each sample once per replica.
    let select_args = ["-dedup.minScrapeInterval=1ms", "-search.latencyOffset=0s"];
    storage_nodes
        .chain([client("vminsert", insert, 1, &[]), client("vmselect", select, 2, &select_args)])
        .collect()
}
