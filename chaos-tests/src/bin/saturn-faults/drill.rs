//! `make faults NAME=drill`: runs the release drill, and prints a line for each step.

use std::time::Duration;

use anyhow::Result;
use saturn_chaos_tests::PrivateNetwork;
use saturn_chaos_tests::drill::{self, DrillOptions, StepReport};

pub(crate) fn execute(options: &DrillOptions) -> Result<()> {
    // The clients have their own threads, so that the commands of a step do not delay them. Threads inherit the network.
    let network = PrivateNetwork::enter()?;
    let runtime = tokio::runtime::Runtime::new()?;

    println!("The longest waits in seconds: writes, HA pairs, deltas, pushes, queries, notifications.");
    let outcome = runtime.block_on(drill::run(&network, options, print));
    runtime.shutdown_timeout(Duration::from_secs(1));
    outcome.inspect(|()| println!("The drill has passed."))
}

fn print(step: &StepReport) {
    let seconds = step.began.as_secs();
    let waits: String = step.waits.values().map(|wait| format!("{:6.1}", wait.as_secs_f64())).collect();
    println!("{:02}:{:02}  {:<46}{waits}", seconds / 60, seconds % 60, step.name);
    for problem in &step.problems {
        println!("       FAILED: {problem}");
    }
}
