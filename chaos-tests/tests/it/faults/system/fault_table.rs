//! Short version of `make faults`: runs some of its scenarios for a few seconds each.

use std::time::Duration;

use anyhow::Result;
use saturn_chaos_tests::in_private_network;
use saturn_chaos_tests::scenarios::{Fault, FaultRunner};

const FAULT_DURATION: Duration = Duration::from_secs(6);
/// Pause between writes. It is longer than in `make faults`, which has the machine to itself.
const WRITE_PAUSE: Duration = Duration::from_millis(250);

fn run(faults: &'static [Fault]) -> Result<()> {
    in_private_network(async |network| {
        let dir = tempfile::tempdir()?;
        let mut runner = FaultRunner::start(network, dir.path(), 8, WRITE_PAUSE, 10 * WRITE_PAUSE).await?;
        for fault in faults {
            let victim = runner.leaders().await?[0];
            runner.run(*fault, victim, FAULT_DURATION).await?.check()?;
        }
        runner.finish().await
    })
}

#[test]
fn faults_lose_no_data_and_are_detected() -> Result<()> {
    run(&[Fault::ClockAhead, Fault::Pause, Fault::BrokenDisks, Fault::PowerCut])
}

#[test]
fn leader_with_a_hung_or_failed_disk_is_replaced() -> Result<()> {
    run(&[Fault::HungDisk, Fault::BrokenDisk])
}

#[test]
fn services_work_with_a_cut_link_or_blocked_calls() -> Result<()> {
    run(&[Fault::CutPair, Fault::BlockedCalls])
}

#[test]
fn slow_disks_keep_their_leaders_and_a_rolling_restart_loses_no_evaluation() -> Result<()> {
    run(&[Fault::SlowDisks, Fault::RollingRestart])
}
