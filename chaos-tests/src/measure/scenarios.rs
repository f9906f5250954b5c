//! Measures the impact of faults on a cluster of three nodes under load, and what its operator sees, with one
//! result per fault.
//!
//! Each node has a writer and a reader that use only that node, and one more writer rotates over the nodes
//! like clients behind a load balancer. The result is the longest time without a success among the clients of
//! unaffected nodes. In the end, every acknowledged sample must be in a complete result of every node.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

use crate::{
    Cluster, ClusterOptions, Faults, LogTolerance, PowerCutDisk, PrivateNetwork, Reader, Signal, Writer,
    WriterOptions, eventually, now_ms,
};

const NODES: usize = 3;
const TENANT: &str = "faults";
/// How long a cluster may take to recover.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(240);
/// How long `doctor` must report no finding, because nodes exchange heartbeats only every few seconds.
const HEALTHY_FOR: Duration = Duration::from_secs(4);
/// Duration of the load before a fault.
const WARM_UP: Duration = Duration::from_secs(3);
const HOUR: Duration = Duration::from_secs(3600);
const EIO: i32 = 5;
const ENOSPC: i32 = 28;
/// More than a data directory leaves free.
const RESERVE_BYTES: u64 = 32 << 20;

/// A fault that is injected into the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL of one node, which is started again.
    Kill,
    /// SIGSTOP of one node.
    Pause,
    /// One node is isolated from all others.
    Isolate,
    /// Packets of one node to another are lost, and not those the other way.
    CutOneWay,
    /// Two nodes do not reach each other.
    CutPair,
    /// A tenth of all packets between nodes is lost.
    Loss,
    /// fsync takes half a second on one node.
    SlowDisk,
    /// Every write and fsync fails on one node.
    BrokenDisk,
    /// No node can write to its disk.
    BrokenDisks,
    /// The disk of one node is really full.
    FullDisk,
    /// The clock of one node is an hour ahead.
    ClockAhead,
    /// The clock of one node is an hour behind.
    ClockBehind,
    /// The clock of one node is a year ahead.
    ClockByAYear,
    /// One node after the other is stopped and started.
    RollingRestart,
    /// SIGKILL of all nodes, which are started again.
    KillAll,
    /// All disks lose what was not synced, and all nodes die.
    PowerCut,
}

impl Fault {
    /// All faults, in the order of the table.
    pub const ALL: [Self; 16] = [
        Self::Kill,
        Self::Pause,
        Self::Isolate,
        Self::CutOneWay,
        Self::CutPair,
        Self::Loss,
        Self::SlowDisk,
        Self::BrokenDisk,
        Self::BrokenDisks,
        Self::FullDisk,
        Self::ClockAhead,
        Self::ClockBehind,
        Self::ClockByAYear,
        Self::RollingRestart,
        Self::KillAll,
        Self::PowerCut,
    ];

    /// Returns whether the fault affects all nodes.
    fn hits_all(self) -> bool {
        matches!(self, Self::BrokenDisks | Self::RollingRestart | Self::KillAll | Self::PowerCut | Self::Loss)
    }

    /// Returns whether some node can be queried while the fault lasts.
    fn is_observable(self) -> bool {
        !matches!(self, Self::RollingRestart | Self::KillAll | Self::PowerCut)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kill => "one node is killed (SIGKILL) and restarted",
            Self::Pause => "one node is frozen (SIGSTOP)",
            Self::Isolate => "one node is partitioned from the others",
            Self::CutOneWay => "one-way partition between two nodes",
            Self::CutPair => "two nodes cannot reach each other",
            Self::Loss => "10% packet loss between nodes",
            Self::SlowDisk => "fsync takes 500 ms on one node",
            Self::BrokenDisk => "writes and fsync fail on one node",
            Self::BrokenDisks => "writes fail on all nodes (ENOSPC)",
            Self::FullDisk => "the disk of one node is full",
            Self::ClockAhead => "the clock of one node is an hour ahead",
            Self::ClockBehind => "the clock of one node is an hour behind",
            Self::ClockByAYear => "the clock of one node is a year ahead",
            Self::RollingRestart => "rolling restart",
            Self::KillAll => "all nodes are killed and restarted",
            Self::PowerCut => "all nodes lose power",
        })
    }
}

/// The measurements for one fault.
#[derive(Clone, Debug)]
pub struct FaultResult {
    /// The fault.
    pub fault: Fault,
    /// The longest time without an acknowledged write, among the clients of unaffected nodes.
    pub write_gap: Duration,
    /// The longest time without a query result, among the same clients.
    pub query_gap: Duration,
    /// The time from the end of the fault until `doctor` reported no finding.
    pub recovered_after: Duration,
    /// Acknowledged samples that were checked.
    pub acked: usize,
    /// Number of those samples that were missing in the end.
    pub lost: usize,
    /// Other errors in query results.
    pub wrong: Vec<String>,
    /// The findings of `doctor` during the fault, or else right after it.
    pub findings: Vec<String>,
}

impl FaultResult {
    /// Fails if something was lost or wrong, or if the operator saw nothing.
    pub fn check(&self) -> Result<()> {
        if self.lost > 0 || !self.wrong.is_empty() {
            bail!("{}: {} samples lost; {}", self.fault, self.lost, self.wrong.join("; "));
        }
        // `doctor` runs well after the last restart, when a fast cluster has caught up.
        if self.findings.is_empty() && self.fault != Fault::RollingRestart {
            bail!("{}: the operator saw nothing", self.fault);
        }
        Ok(())
    }
}

/// A cluster whose disks and network can fail.
pub struct FaultRunner {
    cluster: Cluster,
    network: PrivateNetwork,
    disks: Vec<PowerCutDisk>,
    writers: u32,
    write_pause: Duration,
}

impl FaultRunner {
    /// Starts the cluster, with its disks in `dir`. Each writer waits for `write_pause` between two requests,
    /// and each reader five times as long.
    pub async fn start(network: PrivateNetwork, dir: &Path, write_pause: Duration) -> Result<Self> {
        let disks: Vec<PowerCutDisk> = (0..NODES)
            .map(|index| PowerCutDisk::create(dir, &format!("disk-{index}")))
            .collect::<Result<_>>()?;
        let options = ClusterOptions {
            nodes: NODES,
            data_dirs: disks.iter().map(|disk| disk.path().join("data")).collect(),
            own_addresses: true,
            with_default_shards: true,
            ..ClusterOptions::default()
        };
        let mut cluster = Cluster::start_with(options).await?;
        cluster.tolerate(LogTolerance::Errors);
        Ok(Self { cluster, network, disks, writers: 0, write_pause })
    }

    /// Ends the cluster.
    pub async fn finish(self) -> Result<()> {
        self.cluster.finish().await
    }

    /// Injects a fault for `duration`, and measures its impact. `victim` is the affected node.
    pub async fn run(&mut self, fault: Fault, victim: usize, duration: Duration) -> Result<FaultResult> {
        let witness = (victim + 1) % NODES;
        let writers: Vec<Writer> = (0..=NODES).map(|index| self.start_writer(index)).collect();
        let readers: Vec<Reader> = (0..NODES)
            .map(|index| {
                Reader::with_pause(
                    vec![self.cluster.endpoint(index, TENANT)],
                    writers[index].counter(),
                    5 * self.write_pause,
                )
            })
            .collect();
        tokio::time::sleep(WARM_UP).await;
        let began = now_ms();
        if fault == Fault::PowerCut {
            writers.iter().for_each(Writer::distrust_acks);
        }
        self.begin(fault, victim).await.with_context(|| fault.to_string())?;
        tokio::time::sleep(duration).await;
        let mut reported = if fault.is_observable() { self.findings(witness).await? } else { Vec::new() };
        writers.iter().for_each(Writer::trust_acks);
        self.end(fault, victim).await.with_context(|| fault.to_string())?;
        let ended = Instant::now();
        let mut healthy_since = None;
        let recovered = eventually("doctor is content", RECOVERY_TIMEOUT, async || {
            let findings = self.findings(witness).await?;
            if !findings.is_empty() {
                healthy_since = None;
                let text = findings.join("; ");
                if reported.is_empty() {
                    reported = findings;
                }
                bail!("{text}");
            }
            let since = *healthy_since.get_or_insert_with(Instant::now);
            Ok((since.elapsed() >= HEALTHY_FOR).then_some(since))
        });
        let recovered_after = recovered.await.with_context(|| fault.to_string())? - ended;
        let until = now_ms();
        let mut result = FaultResult {
            fault,
            write_gap: Duration::ZERO,
            query_gap: Duration::ZERO,
            recovered_after,
            acked: 0,
            lost: 0,
            wrong: Vec::new(),
            findings: reported,
        };
        let is_spared = |index: usize| fault.hits_all() || index != victim;
        for (index, reader) in readers.into_iter().enumerate() {
            let gap = reader.longest_gap(began, until);
            if is_spared(index) {
                result.query_gap = result.query_gap.max(gap);
            }
            result.wrong.extend(reader.stop().await.err().map(|error| format!("{error:#}")));
        }
        for (index, writer) in writers.into_iter().enumerate() {
            let history = writer.stop().await?;
            // The rotating writer is excluded, because it waits for an unresponsive node until its request
            // times out.
            if index < NODES && is_spared(index) {
                result.write_gap = result.write_gap.max(history.longest_gap(began, until));
            }
            result.acked += history.count(crate::WriteOutcome::Acked);
            for node in 0..NODES {
                let discrepancies = history.compare(&self.cluster.endpoint(node, TENANT)).await?;
                result.lost = result.lost.max(discrepancies.missing.len());
                result.wrong.extend(discrepancies.changed.into_iter().chain(discrepancies.phantom).take(3));
            }
        }
        Ok(result)
    }

    /// Starts the writer of node `index`. With index `NODES`, the writer rotates over all nodes.
    fn start_writer(&mut self, index: usize) -> Writer {
        self.writers += 1;
        let all: Vec<_> = (0..NODES).map(|node| self.cluster.endpoint(node, TENANT)).collect();
        let (targets, retries) = if index == NODES { (all, 40) } else { (vec![all[index].clone()], 0) };
        let pause = self.write_pause;
        Writer::start(WriterOptions { number: self.writers, lanes: 20, targets, retries, pause })
    }

    async fn begin(&mut self, fault: Fault, victim: usize) -> Result<()> {
        let other = (victim + 2) % NODES;
        let faults = |faults| self.cluster.set_faults(victim, faults);
        match fault {
            Fault::Kill => self.cluster.kill9(victim),
            Fault::Pause => self.cluster.process(victim)?.signal(Signal::Stop),
            Fault::Isolate => self.network.isolate(victim, NODES),
            Fault::CutOneWay => self.network.cut(victim, other),
            Fault::CutPair => {
                self.network.cut(victim, other)?;
                self.network.cut(other, victim)
            }
            Fault::Loss => self.network.drop_percent(10),
            Fault::SlowDisk => faults(Faults { sync_ms: 500, ..Faults::default() }),
            Fault::BrokenDisk => faults(Faults { sync_errno: EIO.into(), ..Faults::no_writes(EIO) }),
            Fault::BrokenDisks => {
                (0..NODES).try_for_each(|node| self.cluster.set_faults(node, Faults::no_writes(ENOSPC)))
            }
            Fault::FullDisk => self.disks[victim].fill(RESERVE_BYTES),
            Fault::ClockAhead => faults(Faults::clock(HOUR, 1)),
            Fault::ClockBehind => faults(Faults::clock(HOUR, -1)),
            Fault::ClockByAYear => faults(Faults::clock(365 * 24 * HOUR, 1)),
            Fault::RollingRestart => {
                for node in 0..NODES {
                    self.cluster.terminate(node).await?;
                    self.cluster.restart(node).await?;
                    tokio::time::sleep(WARM_UP).await;
                }
                Ok(())
            }
            Fault::KillAll => self.cluster.kill9_all(),
            Fault::PowerCut => {
                self.disks.iter().try_for_each(PowerCutDisk::cut)?;
                self.cluster.kill9_all()?;
                for disk in &self.disks {
                    disk.remount().await?;
                }
                Ok(())
            }
        }
    }

    async fn end(&mut self, fault: Fault, victim: usize) -> Result<()> {
        match fault {
            Fault::Kill => self.cluster.restart(victim).await,
            Fault::Pause => self.cluster.process(victim)?.signal(Signal::Continue),
            Fault::Isolate | Fault::CutOneWay | Fault::CutPair | Fault::Loss => self.network.heal(),
            Fault::FullDisk => self.disks[victim].make_room(),
            Fault::RollingRestart => Ok(()),
            Fault::KillAll | Fault::PowerCut => self.cluster.restart_all().await,
            _ => (0..NODES).try_for_each(|node| self.cluster.set_faults(node, Faults::default())),
        }
    }

    /// Returns the problems that `doctor` reports through this node.
    async fn findings(&self, through: usize) -> Result<Vec<String>> {
        let findings = self.cluster.findings(through).await?;
        Ok(findings.into_iter().map(|[_, check, detail]| format!("{check}: {detail}")).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rolling_restart_may_go_unreported() {
        let unseen = |fault| FaultResult {
            fault,
            write_gap: Duration::ZERO,
            query_gap: Duration::ZERO,
            recovered_after: Duration::ZERO,
            acked: 1,
            lost: 0,
            wrong: Vec::new(),
            findings: Vec::new(),
        };
        let allowed: Vec<Fault> =
            Fault::ALL.into_iter().filter(|fault| unseen(*fault).check().is_ok()).collect();
        assert_eq!(allowed, [Fault::RollingRestart]);
    }
}
