//! Short version of `make faults`: runs some of its scenarios for a few seconds each.

use std::time::Duration;

use anyhow::Result;
use saturn_chaos_tests::in_private_network;
use saturn_chaos_tests::scenarios::{Fault, Stage};

const LASTING: Duration = Duration::from_secs(6);
/// Pause between writes. It is longer than in `make faults`, which has the machine to itself.
const WRITE_PAUSE: Duration = Duration::from_millis(100);

#[test]
fn faults_lose_nothing_and_are_seen() -> Result<()> {
    in_private_network(async |network| {
        let folder = tempfile::tempdir()?;
        let mut stage = Stage::start(network, folder.path(), WRITE_PAUSE).await?;
        let faults = [Fault::Pause, Fault::BrokenDisks, Fault::PowerCut];
        for (number, fault) in faults.into_iter().enumerate() {
            stage.suffer(fault, number % 3, LASTING).await?.check()?;
        }
        stage.finish().await
    })
}
