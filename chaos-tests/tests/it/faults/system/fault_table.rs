//! Short version of `make faults`: runs some of its scenarios for a few seconds each.

use std::time::Duration;

use anyhow::Result;
use saturn_chaos_tests::in_private_network;
use saturn_chaos_tests::scenarios::{Fault, FaultRunner};

const FAULT_DURATION: Duration = Duration::from_secs(6);
/// Pause between writes. It is longer than in `make faults`, which has the machine to itself.
const WRITE_PAUSE: Duration = Duration::from_millis(100);

#[test]
fn faults_lose_no_data_and_are_detected() -> Result<()> {
    in_private_network(async |network| {
        let dir = tempfile::tempdir()?;
        let mut runner = FaultRunner::start(network, dir.path(), WRITE_PAUSE).await?;
        let faults = [Fault::Pause, Fault::BrokenDisks, Fault::PowerCut];
        for (number, fault) in faults.into_iter().enumerate() {
            runner.run(fault, number % 3, FAULT_DURATION).await?.check()?;
        }
        runner.finish().await
    })
}
