//! The faults of the drill.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;
use fastrand::Rng;

use super::deployment::{LIMIT, NODES, SITES, ZONES, saturnctl, saturnctl_patiently};
use super::operations::Operator;
use crate::damage::{FileKind, copy_dir, damage};
use crate::scenarios::Fault;
use crate::{Links as _, eventually};

/// The faults that impair one node.
const NODE_FAULTS: [Fault; 12] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Isolate,
    Fault::CutOneWay,
    Fault::CutPair,
    Fault::BlockedCalls,
    Fault::SlowDisk,
    Fault::HungDisk,
    Fault::BrokenDisk,
    Fault::FullDisk,
    Fault::ClockAhead,
    Fault::ClockBehind,
];

pub(super) fn node_fault(rng: &mut Rng) -> Fault {
    NODE_FAULTS[rng.usize(..NODE_FAULTS.len())]
}

/// Something that goes wrong in the home region.
#[derive(Clone, Copy, Debug)]
pub enum Disruption {
    /// A fault of the fault table.
    Node(Fault),
    /// Both nodes of a zone are killed.
    Zone,
    /// A node's volume returns from a snapshot.
    Snapshot,
    /// A table file has a flipped bit, or is truncated.
    DamagedFile,
    /// A node is drained while another one has a fault, and gets its shards back.
    Drain,
    /// The archive's bucket is unreachable.
    Bucket,
    /// The regions cannot reach each other.
    RegionLink,
}

impl fmt::Display for Disruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(fault) => f.write_str(fault.to_possible_value().ok_or(fmt::Error)?.get_name()),
            Self::Zone => f.write_str("zone"),
            Self::Snapshot => f.write_str("snapshot"),
            Self::DamagedFile => f.write_str("damaged-file"),
            Self::Drain => f.write_str("drain"),
            Self::Bucket => f.write_str("bucket"),
            Self::RegionLink => f.write_str("region-link"),
        }
    }
}

impl FromStr for Disruption {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let names = || Vec::from_iter(Self::all().iter().map(ToString::to_string)).join(", ");
        Self::all()
            .into_iter()
            .find(|one| one.to_string() == name)
            .ok_or_else(|| format!("expected {}", names()))
    }
}

impl Disruption {
    pub(super) fn all() -> Vec<Self> {
        let of_table = NODE_FAULTS.into_iter().chain([Fault::PowerCut]).map(Self::Node);
        let others =
            [Self::Zone, Self::Snapshot, Self::DamagedFile, Self::Drain, Self::Bucket, Self::RegionLink];
        of_table.chain(others).collect()
    }

    /// Begins the disruption, lets it last, and ends it.
    pub(super) async fn cause(self, operator: &mut Operator, victim: usize) -> Result<()> {
        match self {
            Self::Node(fault) => operator.inject(fault, victim).await,
            Self::Zone => kill_zone(operator, victim).await,
            Self::Snapshot => restore_snapshot(operator, victim).await,
            Self::DamagedFile => damage_file(operator, victim).await,
            Self::Drain => drain(operator, victim).await,
            Self::Bucket => cut_off_bucket(operator).await,
            Self::RegionLink => cut_regions(operator).await,
        }
    }
}

async fn kill_zone(operator: &mut Operator, victim: usize) -> Result<()> {
    for node in (victim % ZONES..NODES).step_by(ZONES) {
        operator.deployment.home.cluster.kill9(node)?;
    }
    let held = operator.hold_until_found("reachable", (victim + 1) % NODES).await;
    operator.deployment.home.cluster.restart_all().await.and(held)
}

async fn restore_snapshot(operator: &mut Operator, victim: usize) -> Result<()> {
    let snapshot = operator.deployment.dir.join("snapshot");
    let cluster = &mut operator.deployment.home.cluster;
    let data_dir = cluster.nodes()[victim].data_dir.clone();
    cluster.kill9(victim)?;
    copy_dir(&data_dir, &snapshot)?;
    cluster.restart(victim).await?;
    operator.hold().await?;

    let cluster = &mut operator.deployment.home.cluster;
    cluster.kill9(victim)?;
    copy_dir(&snapshot, &data_dir)?;
    cluster.restart(victim).await?;
    operator.hold().await
}

async fn damage_file(operator: &mut Operator, victim: usize) -> Result<()> {
    let cluster = &mut operator.deployment.home.cluster;
    saturnctl(cluster, victim, "flush").await?;
    cluster.kill9(victim)?;

    let files = FileKind::Index.files(&cluster.nodes()[victim].data_dir);
    let file = operator.rng.choice(files).context("the node has no table")?;
    let done = damage(&file, &mut operator.rng)?;
    cluster.restart(victim).await.context(done)?;

    // Without a scrub, only a read of that place would notice.
    let node =
        cluster.endpoint(victim, "any").with_header("Authorization", &cluster.operator_authorization()?);
    let scrub = node.post_form("/api/v1/admin/tsdb/scrub", &[]).await?;
    ensure!(scrub.status == 200 || scrub.status == 503, "{scrub:?}");
    operator.hold().await?;

    eventually("the damage is healed", LIMIT, async || {
        Ok((node.own_metric("saturn_storage_scrub_damage").await? == 0).then_some(()))
    })
    .await
}

async fn drain(operator: &mut Operator, victim: usize) -> Result<()> {
    let witness = (victim + 1) % NODES;
    let drained = operator.deployment.home.cluster.nodes()[(victim + 2) % NODES].id.clone();
    saturnctl(&operator.deployment.home.cluster, witness, &format!("ring drain {drained} --yes")).await?;

    let fault = node_fault(&mut operator.rng);
    let injected = operator.inject(fault, victim).await.with_context(|| fault.to_string());

    for action in ["drain", "undrain"] {
        let command = format!("ring {action} {drained} --yes --wait --timeout=3m");
        saturnctl_patiently(&operator.deployment.home.cluster, witness, &command).await?;
    }
    injected
}

async fn cut_off_bucket(operator: &mut Operator) -> Result<()> {
    operator.deployment.archive.set_reachable(false)?;
    let held = operator.hold_until_found("archive", 0).await;
    operator.deployment.archive.set_reachable(true).and(held)
}

async fn cut_regions(operator: &mut Operator) -> Result<()> {
    for home in 0..NODES {
        for remote in NODES..SITES {
            operator.deployment.network.cut(home, remote)?;
            operator.deployment.network.cut(remote, home)?;
        }
    }
    let held = operator.hold_until_found("standby", 0).await;
    operator.deployment.network.heal().and(held)
}
