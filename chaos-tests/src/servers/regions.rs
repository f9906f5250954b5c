//! Two regions of three nodes each, with 100 ms of round-trip delay between them.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_proto::region_report::{RegionsReport, ReplicationReport};

use crate::hosts::wide_area::WideAreaNetwork;
use crate::{Cluster, ClusterOptions, Endpoint, LogTolerance, PrivateNetwork, eventually, now_ms};

/// The names of the regions, by their indexes.
pub const REGION_NAMES: [&str; 2] = ["eu", "us"];
const ROUND_TRIP: Duration = Duration::from_millis(100);
const LIMIT: Duration = Duration::from_secs(120);

/// Two clusters that have registered each other.
pub struct TwoRegions {
    /// The clusters.
    pub clusters: [Cluster; 2],
    /// The link between them.
    pub network: WideAreaNetwork,
}

async fn start_region(network: &WideAreaNetwork, index: u8, mut options: ClusterOptions) -> Result<Cluster> {
    options.extra_args.extend([
        format!("--cluster.region={}", REGION_NAMES[usize::from(index)]),
        format!("--alerting.private-networks={}/32", WideAreaNetwork::TEST_ADDRESS),
        "--http.allow-anonymous=true".to_owned(),
        "--web.enable-admin-api".to_owned(),
    ]);
    let mut cluster = Cluster::start_with(ClusterOptions {
        nodes: 3,
        site: Some(network.site(index)),
        with_secret: true,
        ..options
    })
    .await?;
    // The nodes warn that they need no authentication.
    cluster.tolerate(LogTolerance::Warnings);
    Ok(cluster)
}

impl TwoRegions {
    /// Starts both regions, each with its options.
    pub async fn start(network: &PrivateNetwork, [first, second]: [ClusterOptions; 2]) -> Result<Self> {
        let network = WideAreaNetwork::new(network, 2, |_, _| ROUND_TRIP)?;
        let clusters = tokio::try_join!(start_region(&network, 0, first), start_region(&network, 1, second))?;
        let regions = Self { clusters: clusters.into(), network };
        regions.register().await.map(|()| regions)
    }

    /// Registers each region with the other, with a new key.
    async fn register(&self) -> Result<()> {
        for (own, index) in [(&self.clusters[0], 1), (&self.clusters[1], 0)] {
            let (other, file) = (&self.clusters[usize::from(index)], own.dir().join("region.key"));
            let key = [
                "key",
                "create",
                "region",
                "--all-tenants",
                "--scope",
                "read",
                "--scope",
                "write",
                "--scope",
                "rules",
            ];
            let key = eventually("a key is created", LIMIT, async || {
                other.spawn_saturnctl(0, &key).await?.map(Some)
            })
            .await?;
            std::fs::write(&file, key)?;
            let mut args = vec![format!("--region-key-file={}", file.display()), "--timeout=3s".to_owned()];
            for node in 0..other.size() {
                let (_, port) = other.http_address(node).rsplit_once(':').context("no port")?;
                args.push(format!("--url=http://{}:{port}", WideAreaNetwork::remote_address(index)));
            }
            let add = ["region", "add", REGION_NAMES[usize::from(index)], "--allow-http"];
            let args: Vec<&str> = add.into_iter().chain(args.iter().map(String::as_str)).collect();
            eventually("the region is registered", LIMIT, async || {
                own.spawn_saturnctl(0, &args).await?.map(Some)
            })
            .await?;
        }
        Ok(())
    }

    /// Replaces a region by an empty one with the same name.
    pub async fn rebuild(&mut self, index: u8, options: ClusterOptions) -> Result<()> {
        let new = start_region(&self.network, index, options).await?;
        std::mem::replace(&mut self.clusters[usize::from(index)], new).finish().await?;
        self.register().await
    }

    /// A region's report of the only replicated tenant.
    pub async fn replication(&self, index: usize) -> Result<ReplicationReport> {
        let data = Endpoint::plain(&self.clusters[index].url(0)).data("/api/v1/status/regions", &[]).await?;
        serde_json::from_value::<RegionsReport>(data)?.tenants.pop().context("no tenant is replicated")
    }

    /// Waits until a standby reports that it has everything that its primary has acknowledged so far.
    pub async fn wait_until_replicated(&self, standby: usize) -> Result<()> {
        let began_ms = now_ms();
        eventually("the standby is up to date", LIMIT, async || {
            let (asked_ms, report) = (now_ms(), self.replication(standby).await?);
            let is_complete = report.role == "standby" && !report.is_first_copy && !report.is_returning;
            ensure!(
                is_complete && report.lag_seconds * 1000.0 < (asked_ms - began_ms) as f64,
                "{report:?}; {:?}",
                self.replication(1 - standby).await
            );
            Ok(Some(()))
        })
        .await
    }

    /// Ends both clusters, and checks their logs.
    pub async fn finish(self) -> Result<()> {
        let [first, second] = self.clusters;
        tokio::try_join!(first.finish(), second.finish()).map(drop)
    }
}
