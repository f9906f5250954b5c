//! The servers of the drill: six nodes in three zones, a standby region of three nodes, and an archive.
//!
//! Each node has its own network namespace. TLS and API keys are on.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_proto::region_report::{RegionsReport, ReplicationReport};

use crate::scenarios::doctor;
use crate::scenarios::injection::FaultyCluster;
use crate::servers::load_balancer::LoadBalancer;
use crate::workload::TENANTS;
use crate::{
    Cluster, ClusterOptions, Endpoint, KeyFile, LogTolerance, ObjectStore, PrivateNetwork, WideAreaNetwork,
    eventually, now_ms,
};

/// The number of nodes in the home region.
pub(super) const NODES: usize = 6;
pub(super) const ZONES: usize = 3;
/// The sites of all nodes, those of the home region first.
pub(super) const SITES: usize = NODES + ZONES;
/// Idle Raft groups cost CPU time, and all nodes share one machine.
const HOME_SHARDS: &str = "--cluster.shards=16";
pub(super) const LIMIT: Duration = Duration::from_mins(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Region {
    Home,
    Remote,
}

impl Region {
    pub(super) const ALL: [Self; 2] = [Self::Home, Self::Remote];

    fn name(self) -> &'static str {
        match self {
            Self::Home => "eu",
            Self::Remote => "us",
        }
    }

    pub(super) fn other(self) -> Self {
        match self {
            Self::Home => Self::Remote,
            Self::Remote => Self::Home,
        }
    }

    fn sites(self) -> std::ops::Range<u8> {
        match self {
            Self::Home => 0..NODES as u8,
            Self::Remote => NODES as u8..SITES as u8,
        }
    }

    fn options(self) -> ClusterOptions {
        let join = Vec::from_iter(
            self.sites().map(|site| format!("{}:7946", WideAreaNetwork::remote_address(site))),
        );
        let extra_args = vec![
            format!("--cluster.region={}", self.name()),
            format!("--alerting.private-networks={}/32", WideAreaNetwork::TEST_ADDRESS),
            "--web.enable-admin-api".to_owned(),
        ];
        ClusterOptions {
            nodes: join.len(),
            zones: ZONES,
            join: Some(join.join(",")),
            with_secret: true,
            extra_args,
            ..ClusterOptions::default()
        }
    }
}

fn round_trip(from: usize, to: usize) -> Duration {
    if (from < NODES) != (to < NODES) {
        Duration::from_millis(100)
    } else if from % ZONES != to % ZONES {
        Duration::from_millis(2)
    } else {
        Duration::from_micros(200)
    }
}

/// A bucket that all sites reach through a proxy.
pub(super) struct Archive {
    store: ObjectStore,
    proxy: LoadBalancer,
    key: KeyFile,
}

impl Archive {
    async fn start(dir: &Path) -> Result<Self> {
        let store = ObjectStore::start(dir).await?;
        let proxy =
            LoadBalancer::start(WideAreaNetwork::TEST_ADDRESS, vec![store.address().parse()?]).await?;
        Ok(Self { store, proxy, key: KeyFile::create("archive")? })
    }

    fn configure(&self, options: &mut ClusterOptions) {
        options.extra_args.extend([
            HOME_SHARDS.to_owned(),
            format!("--archive.url=s3://{}/drill", ObjectStore::BUCKET),
            format!("--archive.key-file={}", self.key.path().display()),
        ]);
        options.environment.extend(self.store.environment());
        options.environment.push(("AWS_ENDPOINT".to_owned(), format!("http://{}", self.proxy.address)));
    }

    pub(super) fn set_reachable(&self, is_reachable: bool) -> Result<()> {
        let store: SocketAddr = self.store.address().parse()?;
        self.proxy.set_backends(Vec::from_iter(is_reachable.then_some(store)));
        Ok(())
    }
}

pub(super) struct Deployment {
    pub(super) home: FaultyCluster,
    pub(super) remote: Cluster,
    /// The region that accepts the tenants' writes.
    pub(super) primary: Region,
    pub(super) network: Arc<WideAreaNetwork>,
    pub(super) archive: Archive,
    pub(super) storage_key: KeyFile,
    /// For the files of the drill.
    pub(super) dir: PathBuf,
    pub(super) old_server: PathBuf,
    keys: BTreeMap<&'static str, String>,
}

/// Runs `saturnctl` through a node, without blocking the clients. No word of `command` has a space.
pub(super) async fn saturnctl(cluster: &Cluster, node: usize, command: &str) -> Result<String> {
    cluster.spawn_saturnctl(node, &Vec::from_iter(command.split(' '))).await?
}

/// Repeats a command until it succeeds.
pub(super) async fn saturnctl_patiently(cluster: &Cluster, node: usize, command: &str) -> Result<String> {
    eventually(command, LIMIT, async || saturnctl(cluster, node, command).await.map(Some)).await
}

impl Deployment {
    /// Starts everything on the last release, and replicates both tenants.
    pub(super) async fn start(network: &PrivateNetwork, old_server: &Path, dir: &Path) -> Result<Self> {
        let network = Arc::new(WideAreaNetwork::new(network, SITES as u8, round_trip)?);
        let archive = Archive::start(dir).await?;
        let mut options = Region::Home.options();
        archive.configure(&mut options);

        let mut deployment = Self {
            home: FaultyCluster::new(options, Arc::<WideAreaNetwork>::clone(&network), dir)?,
            remote: Cluster::new(Region::Remote.options())?,
            primary: Region::Home,
            network,
            archive,
            storage_key: KeyFile::create("storage")?,
            dir: dir.to_owned(),
            old_server: old_server.to_owned(),
            keys: BTreeMap::new(),
        };
        deployment.start_nodes().await?;
        deployment.connect_regions().await?;

        for tenant in TENANTS {
            let home = &deployment.home.cluster;
            let create =
                format!("key create {tenant} --scope=read --scope=write --scope=rules --tenant={tenant}");
            deployment.keys.insert(tenant, saturnctl_patiently(home, 0, &create).await?.trim().to_owned());
            saturnctl_patiently(home, 0, &format!("region replicate {tenant} --to=us")).await?;
        }
        Ok(deployment)
    }

    async fn start_nodes(&mut self) -> Result<()> {
        let certificates = self.dir.join("certificates");
        let mut create = format!("certificate create {} --host=127.0.0.1", certificates.display());
        for site in 0..SITES as u8 {
            create += &format!(" --host={}", WideAreaNetwork::remote_address(site));
        }
        saturnctl(&self.remote, 0, &create).await?;

        let old_server = self.old_server.clone();
        for region in Region::ALL {
            let sites = Vec::from_iter(region.sites().map(|number| (self.network.site(number), number)));
            let cluster = self.cluster_mut(region);
            cluster.tolerate(LogTolerance::Warnings);
            cluster.enable_tls(&certificates)?;
            cluster.set_saturnctl(old_server.with_file_name("saturnctl"));
            for (node, (site, number)) in sites.into_iter().enumerate() {
                cluster.set_site(node, site, WideAreaNetwork::remote_address(number));
                cluster.set_binary(node, Some(&old_server));
            }
        }
        tokio::try_join!(self.home.cluster.restart_all(), self.remote.restart_all()).map(drop)
    }

    async fn connect_regions(&self) -> Result<()> {
        for region in Region::ALL {
            let other = self.cluster(region.other());
            let create = "key create region --all-tenants --scope=read --scope=write --scope=rules";
            let file = self.dir.join("region.key");
            std::fs::write(&file, saturnctl_patiently(other, 0, create).await?)?;

            let mut add =
                format!("region add {} --region-key-file={}", region.other().name(), file.display());
            add += &format!(" --region-ca-file={}", self.ca_file().display());
            for node in 0..other.size() {
                add += &format!(" --url={}", other.url(node));
            }
            saturnctl_patiently(self.cluster(region), 0, &add).await?;
        }
        Ok(())
    }

    pub(super) fn cluster(&self, region: Region) -> &Cluster {
        match region {
            Region::Home => &self.home.cluster,
            Region::Remote => &self.remote,
        }
    }

    pub(super) fn cluster_mut(&mut self, region: Region) -> &mut Cluster {
        match region {
            Region::Home => &mut self.home.cluster,
            Region::Remote => &mut self.remote,
        }
    }

    pub(super) fn ca_file(&self) -> PathBuf {
        self.dir.join("certificates/ca.crt")
    }

    pub(super) fn key(&self, tenant: &str) -> &str {
        &self.keys[tenant]
    }

    /// A client with a tenant's key.
    pub(super) fn client(&self, url: &str, tenant: &str) -> Endpoint {
        self.remote.client(url).with_tenant(tenant).with_key(self.key(tenant))
    }

    /// Such a client for each node of a region.
    pub(super) fn nodes(&self, region: Region, tenant: &str) -> Vec<Endpoint> {
        let cluster = self.cluster(region);
        (0..cluster.size()).map(|node| self.client(&cluster.url(node), tenant)).collect()
    }

    /// A client of a region's first node, with the cluster secret.
    pub(super) fn operator(&self, region: Region, tenant: &str) -> Result<Endpoint> {
        let cluster = self.cluster(region);
        Ok(cluster.endpoint(0, tenant).with_header("Authorization", &cluster.operator_authorization()?))
    }

    /// Waits until `doctor` passes in both regions.
    pub(super) async fn wait_until_healthy(&self) -> Result<()> {
        for region in Region::ALL {
            let recovery = doctor::recovery(self.cluster(region), 0, &mut Vec::new()).await;
            recovery.with_context(|| format!("region {}", region.name()))?;
        }
        Ok(())
    }

    /// The time before which the standby claims to have everything of a tenant, if it makes such a claim.
    pub(super) async fn replicated_until_ms(&self, tenant: &str) -> Result<Option<i64>> {
        let asked_ms = now_ms();
        let data = self.operator(self.primary.other(), tenant)?.data("/api/v1/status/regions", &[]).await?;
        let reports = serde_json::from_value::<RegionsReport>(data)?.tenants;

        let is_complete = |report: &&ReplicationReport| {
            report.tenant == tenant
                && report.role == "standby"
                && !report.is_first_copy
                && !report.is_returning
        };
        Ok(reports
            .iter()
            .find(is_complete)
            .map(|report| asked_ms - (report.lag_seconds * 1000.0).ceil() as i64))
    }

    /// Waits until the standby claims to have everything that was acknowledged so far.
    pub(super) async fn wait_until_replicated(&self) -> Result<()> {
        let began_ms = now_ms();
        for tenant in TENANTS {
            eventually("the standby is up to date", LIMIT, async || {
                let until_ms = self.replicated_until_ms(tenant).await?;
                ensure!(until_ms >= Some(began_ms), "it has tenant {tenant} until {until_ms:?}");
                Ok(Some(()))
            })
            .await?;
        }
        Ok(())
    }

    /// Archives everything, and restores it to a new node.
    pub(super) async fn restore_elsewhere(&self) -> Result<Cluster> {
        saturnctl(&self.home.cluster, 0, "archive save --all").await?;

        let mut options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
        self.archive.configure(&mut options);
        let mut restored = Cluster::start_with(options).await?;
        restored.tolerate(LogTolerance::Errors);
        saturnctl(&restored, 0, "archive restore --read-only --yes").await?;
        Ok(restored)
    }

    /// Ends the nodes, and checks their logs.
    pub(super) async fn finish(self) -> Result<()> {
        tokio::try_join!(self.home.cluster.finish(), self.remote.finish()).map(drop)
    }
}
