//! The faults, and what a cluster must do during each.

use std::fmt;
use std::time::Duration;

use crate::load::users::Observation;

/// A fault that is injected into the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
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
    /// One node responds to the others, but cannot call them.
    BlockedCalls,
    /// A tenth of all packets between nodes is lost.
    Loss,
    /// fsync takes half a second on one node.
    SlowDisk,
    /// fsync takes half a second on all nodes.
    SlowDisks,
    /// Reads, writes and fsync do not return on one node.
    HungDisk,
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
    pub const ALL: [Self; 19] = [
        Self::Kill,
        Self::Pause,
        Self::Isolate,
        Self::CutOneWay,
        Self::CutPair,
        Self::BlockedCalls,
        Self::SlowDisk,
        Self::HungDisk,
        Self::BrokenDisk,
        Self::FullDisk,
        Self::ClockAhead,
        Self::ClockBehind,
        Self::ClockByAYear,
        Self::RollingRestart,
        Self::Loss,
        Self::SlowDisks,
        Self::BrokenDisks,
        Self::KillAll,
        Self::PowerCut,
    ];

    /// Whether the fault leaves one node half working.
    pub fn is_partial(self) -> bool {
        matches!(
            self,
            Self::Pause
                | Self::CutOneWay
                | Self::CutPair
                | Self::SlowDisk
                | Self::HungDisk
                | Self::BrokenDisk
                | Self::FullDisk
        )
    }

    /// Whether the fault affects all nodes.
    pub(super) fn hits_all(self) -> bool {
        self.is_outage() || matches!(self, Self::RollingRestart | Self::Loss | Self::SlowDisks)
    }

    /// Whether no node can store anything while the fault lasts.
    pub(crate) fn is_outage(self) -> bool {
        matches!(self, Self::BrokenDisks | Self::KillAll | Self::PowerCut)
    }

    /// The check of `doctor` that must fail during the fault. `None` if `doctor` can only run after it.
    pub(crate) fn failed_check(self) -> Option<&'static str> {
        match self {
            Self::Kill | Self::Pause => Some("reachable"),
            Self::Isolate => Some("replication"),
            Self::CutOneWay | Self::CutPair | Self::BlockedCalls | Self::Loss => Some("network"),
            Self::SlowDisk | Self::SlowDisks | Self::HungDisk | Self::BrokenDisk | Self::BrokenDisks => {
                Some("disk")
            }
            Self::FullDisk => Some("storage"),
            Self::ClockAhead | Self::ClockBehind | Self::ClockByAYear => Some("clock"),
            Self::RollingRestart | Self::KillAll | Self::PowerCut => None,
        }
    }

    /// The longest acceptable wait. There is none if all nodes are impaired at once.
    pub(crate) fn wait_limit(self, observation: Observation) -> Option<Duration> {
        let is_planned = self == Self::RollingRestart;
        let seconds = match observation {
            Observation::Writes => 2,
            Observation::HaPairs | Observation::Deltas | Observation::Pushes if is_planned => 2,
            Observation::HaPairs | Observation::Deltas | Observation::Pushes => 15,
            Observation::Queries => 5,
            Observation::Notifications => 30,
        };
        (is_planned || !self.hits_all()).then_some(Duration::from_secs(seconds))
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
            Self::BlockedCalls => "a firewall drops the outgoing calls of one node",
            Self::Loss => "10% packet loss between nodes",
            Self::SlowDisk => "fsync takes 500 ms on one node",
            Self::SlowDisks => "fsync takes 500 ms on all nodes",
            Self::HungDisk => "the disk of one node hangs",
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
