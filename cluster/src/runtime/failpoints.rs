//! Failpoints that kill this process at a named step of a move, an alert or an archive upload. Like SIGKILL,
//! they flush nothing and notify no other node.
//!
//! The black-box tests set [`ENV_VAR`] to one of the names in `ring/src/failpoints.rs`. The failpoints use
//! the `fail` crate, and exist only in binaries that are built together with those tests
//! (`chaos-tests/Cargo.toml`). All other binaries fail to start if the variable is set.

use std::io::Write as _;

use anyhow::ensure;
use saturn_model::ShardId;
use saturn_ring::RecordStep;
use saturn_ring::failpoints::{ALERTING_FAILPOINTS, ARCHIVE_FAILPOINTS, MOVE_FAILPOINTS, TENANT_FAILPOINTS};

/// Environment variable that names the failpoint.
const ENV_VAR: &str = "SATURN_DIE_AT";

/// Activates the failpoint that the environment names, if any.
///
/// # Errors
///
/// If there is no such failpoint, or this binary has none at all.
pub fn arm() -> anyhow::Result<()> {
    let Ok(step) = std::env::var(ENV_VAR) else { return Ok(()) };
    ensure!(fail::has_failpoints(), "{ENV_VAR} is set, but this binary was built without failpoints");
    ensure!(is_known(&step), "{ENV_VAR} is {step:?}, which is not a known failpoint");
    let name = step.clone();
    fail::cfg_callback(step, move || die(&name)).map_err(anyhow::Error::msg)
}

fn die(step: &str) {
    let _ = writeln!(std::io::stderr(), "saturn: dies at {step:?}, as {ENV_VAR} says");
    let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    // The signal stops all threads, so this is only a fallback.
    std::process::abort()
}

fn is_known(step: &str) -> bool {
    MOVE_FAILPOINTS.iter().any(|(name, _)| *name == step)
        || ALERTING_FAILPOINTS.contains(&step)
        || ARCHIVE_FAILPOINTS.contains(&step)
        || TENANT_FAILPOINTS.contains(&step)
}

/// Kills the process if the failpoint `step` is active.
pub fn hit(step: &str) {
    if fail::has_failpoints() {
        assert!(is_known(step), "{step:?} is not in the list of steps");
    }
    fail::fail_point!(step);
}

/// Marks a point in committing a step of a shard's record.
pub(crate) fn hit_record_step(step: &RecordStep, phase: &str) {
    let name = match step {
        RecordStep::Begin { .. } => "begin",
        RecordStep::Activate { .. } => "activate",
        RecordStep::Finish { .. } => "finish",
        RecordStep::Abort
        | RecordStep::Settle { .. }
        | RecordStep::Resize { .. }
        | RecordStep::RequireMembers { .. } => return,
    };
    if fail::has_failpoints() {
        hit(&format!("{name}: {phase}"));
    }
}

/// Marks a point in changing the voters of a shard's group or of the member list's group.
pub(crate) fn hit_voter_change(shard: Option<ShardId>, phase: &str) {
    let name = if shard.is_some() { "voters" } else { "metadata voters" };
    if fail::has_failpoints() {
        hit(&format!("{name}: {phase}"));
    }
}
