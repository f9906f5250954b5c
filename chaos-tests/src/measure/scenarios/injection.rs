//! Injects faults into a cluster.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;

use super::fault::Fault;
use crate::{Cluster, ClusterOptions, Faults, Links, LogTolerance, PowerCutDisk, Signal};

/// The pause after each node of a rolling restart.
const RESTART_PAUSE: Duration = Duration::from_secs(3);
const HOUR: Duration = Duration::from_secs(3600);
const EIO: i32 = 5;
const ENOSPC: i32 = 28;
/// More than a data directory leaves free.
const RESERVE_BYTES: u64 = 32 << 20;

/// A cluster whose disks and network can fail.
pub(crate) struct FaultyCluster {
    pub(crate) cluster: Cluster,
    links: Arc<dyn Links>,
    disks: Vec<PowerCutDisk>,
}

impl FaultyCluster {
    /// Creates nodes that do not run yet, with their disks in `dir`.
    pub(crate) fn new(options: ClusterOptions, links: Arc<dyn Links>, dir: &Path) -> Result<Self> {
        let disks = (0..options.nodes).map(|index| PowerCutDisk::create(dir, &format!("disk-{index}")));
        let disks: Vec<PowerCutDisk> = disks.collect::<Result<_>>()?;

        let data_dirs = disks.iter().map(|disk| disk.path().join("data")).collect();
        let mut cluster = Cluster::new(ClusterOptions { data_dirs, own_addresses: true, ..options })?;
        cluster.tolerate(LogTolerance::Errors);
        Ok(Self { cluster, links, disks })
    }

    /// Begins a fault. `victim` is the affected node.
    pub(crate) async fn begin(&mut self, fault: Fault, victim: usize) -> Result<()> {
        let nodes = self.cluster.size();
        let other = (victim + 2) % nodes;
        let faults = |faults| self.cluster.set_faults(victim, faults);
        let everywhere = |faults| (0..nodes).try_for_each(|node| self.cluster.set_faults(node, faults));
        let slow = Faults { sync_ms: 500, ..Faults::default() };
        match fault {
            Fault::Kill => self.cluster.kill9(victim),
            Fault::Pause => self.cluster.process(victim)?.signal(Signal::Stop),
            Fault::Isolate => self.links.isolate(victim, nodes),
            Fault::CutOneWay => self.links.cut(victim, other),
            Fault::CutPair => {
                self.links.cut(victim, other)?;
                self.links.cut(other, victim)
            }
            Fault::BlockedCalls => self.links.block_calls(victim),
            Fault::Loss => self.links.drop_percent(10),
            Fault::SlowDisk => faults(slow),
            Fault::SlowDisks => everywhere(slow),
            Fault::HungDisk => faults(Faults { hangs: true, ..Faults::default() }),
            Fault::BrokenDisk => faults(Faults { sync_errno: EIO.into(), ..Faults::no_writes(EIO) }),
            Fault::BrokenDisks => everywhere(Faults::no_writes(ENOSPC)),
            Fault::FullDisk => self.disks[victim].fill(RESERVE_BYTES),
            Fault::ClockAhead => faults(Faults::clock(HOUR, 1)),
            Fault::ClockBehind => faults(Faults::clock(HOUR, -1)),
            Fault::ClockByAYear => faults(Faults::clock(365 * 24 * HOUR, 1)),
            Fault::RollingRestart => {
                for node in 0..nodes {
                    self.cluster.terminate(node).await?;
                    self.cluster.restart(node).await?;
                    tokio::time::sleep(RESTART_PAUSE).await;
                }
                Ok(())
            }
            Fault::KillAll => self.cluster.kill9_all(),
            Fault::PowerCut => {
                // An fsync that races with the cut can succeed without having written, so nothing may be acknowledged after it.
                (0..nodes).try_for_each(|node| self.cluster.process(node)?.signal(Signal::Stop))?;
                self.disks.iter().try_for_each(PowerCutDisk::cut)?;
                self.cluster.kill9_all()?;
                for disk in &self.disks {
                    disk.remount().await?;
                }
                Ok(())
            }
        }
    }

    /// Ends it.
    pub(crate) async fn end(&mut self, fault: Fault, victim: usize) -> Result<()> {
        match fault {
            Fault::Kill => self.cluster.restart(victim).await,
            Fault::Pause => self.cluster.process(victim)?.signal(Signal::Continue),
            Fault::Isolate | Fault::CutOneWay | Fault::CutPair | Fault::BlockedCalls | Fault::Loss => {
                self.links.heal()
            }
            Fault::FullDisk => self.disks[victim].make_room(),
            Fault::RollingRestart => Ok(()),
            Fault::KillAll | Fault::PowerCut => self.cluster.restart_all().await,
            _ => {
                (0..self.cluster.size()).try_for_each(|node| self.cluster.set_faults(node, Faults::default()))
            }
        }
    }
}
