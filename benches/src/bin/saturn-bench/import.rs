//! `import` benchmark: CPU time of importing blocks into three replicas, including their compaction, and the memory of the client.
//!
//! Run it with `make bench NAME=import OLD=DIRECTORY`. Both builds must have the same profile.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use saturn_benches::describe_machine;
use saturn_chaos_tests::workload::{DAY_MS, TENANTS, Workload, write_blocks};
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, Process, cpu_time, now_ms, peak_bytes};

const RATIO_MAX: f64 = 1.0 / 3.0;
const CLIENT_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Directory with `saturn` and `saturnctl` of the build to compare with.
    old: Option<PathBuf>,
    /// Scale of the reference workload.
    #[arg(long, default_value_t = 0.02)]
    scale: f64,
    /// Number of days.
    #[arg(long, default_value_t = 4)]
    days: i64,
    /// Also import a source of this many times the scale, unless it is 1.
    #[arg(long, default_value_t = 10)]
    factor: u16,
}

#[derive(Default)]
struct Cost {
    client: Duration,
    nodes: Duration,
    compaction: Duration,
    elapsed: Duration,
    client_bytes: u64,
}

impl Cost {
    fn cpu(&self) -> Duration {
        self.client + self.nodes + self.compaction
    }

    fn print(&self, build: &str, samples: usize) {
        let [client, nodes, compaction, all] = [self.client, self.nodes, self.compaction, self.cpu()]
            .map(|time| time.as_nanos() / samples as u128);
        println!(
            "| {build} | {samples} | {client} | {nodes} | {compaction} | {all} | {:.0?} | {} |",
            self.elapsed,
            self.client_bytes >> 20
        );
    }
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}\n", describe_machine());
    println!(
        "| Build | Samples | Client, ns | Nodes, ns | Compaction, ns | CPU per sample, ns | Duration | Client, MiB |"
    );
    println!("|---|---|---|---|---|---|---|---|");

    let blocks = tempfile::tempdir()?;
    let samples = generate(options.scale, options.days, blocks.path())?;
    let own = import(None, blocks.path(), samples).await?;
    own.print("this", samples);

    let mut ratio = None;
    if let Some(old) = &options.old {
        let other = import(Some(old), blocks.path(), samples).await?;
        other.print("other", samples);
        ratio = Some(own.cpu().div_duration_f64(other.cpu()));
    }

    let mut client_bytes = own.client_bytes;
    if options.factor > 1 {
        let blocks = tempfile::tempdir()?;
        let samples = generate(options.scale * f64::from(options.factor), options.days, blocks.path())?;
        let large = import(None, blocks.path(), samples).await?;
        large.print("this", samples);
        client_bytes = large.client_bytes;
    }

    if let Some(ratio) = ratio {
        println!("\nThis build takes {ratio:.2} of the other's CPU time.");
        ensure!(ratio <= RATIO_MAX, "the ratio exceeds {RATIO_MAX:.2}");
    }
    ensure!(client_bytes < CLIENT_BYTES_MAX, "the client needs too much memory");
    Ok(())
}

fn generate(scale: f64, days: i64, dir: &Path) -> Result<usize> {
    let end = (now_ms() / DAY_MS - 2) * DAY_MS;
    let workload = Workload { seed: 1, scale, times: end - days * DAY_MS..end, history_days: 0 };
    write_blocks(&workload.series(|_| true), workload.times, dir)
}

async fn start_cluster(binaries: Option<&Path>) -> Result<Cluster> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let mut cluster = Cluster::new(ClusterOptions {
        nodes: 3,
        zones: 3,
        with_default_shards: true,
        extra_args,
        ..ClusterOptions::default()
    })?;
    cluster.tolerate(LogTolerance::Warnings);
    if let Some(dir) = binaries {
        (0..cluster.size()).for_each(|index| cluster.set_binary(index, Some(&dir.join("saturn"))));
        cluster.set_saturnctl(dir.join("saturnctl"));
    }

    cluster.restart_all().await?;
    cluster.saturnctl(
        0,
        &["tenant", "set", "--tenant", TENANTS[0], "retention=forever", "write_rate_max=100000000"],
    )?;
    Ok(cluster)
}

async fn import(binaries: Option<&Path>, blocks: &Path, samples: usize) -> Result<Cost> {
    let cluster = start_cluster(binaries).await?;
    let cpu_of_nodes =
        || (0..cluster.size()).map(|index| cpu_time(cluster.pid(index)?)).sum::<Result<Duration>>();
    let mut command = cluster.saturnctl_command(
        0,
        &["import", "prometheus-blocks", &blocks.display().to_string(), "--tenant", TENANTS[0]],
    );

    let mut cost = Cost::default();
    let before = cpu_of_nodes()?;
    let started = Instant::now();
    let mut client = Process::spawn("saturnctl", &mut command, &cluster.dir().join("import.log"))?;
    let status = loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        cost.client = cpu_time(client.pid())?;
        cost.client_bytes = peak_bytes(client.pid()).unwrap_or(cost.client_bytes);
        if let Some(status) = client.ended()? {
            break status;
        }
    };
    ensure!(
        status.success() && client.log_text().contains(&format!("imported {samples} ")),
        "{}",
        client.log_text()
    );
    cost.nodes = cpu_of_nodes()? - before;

    cluster.flush_and_compact().await?;
    cost.compaction = cpu_of_nodes()? - before - cost.nodes;
    cost.elapsed = started.elapsed();
    cluster.finish().await?;
    Ok(cost)
}
