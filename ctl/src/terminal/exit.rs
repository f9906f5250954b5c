//! The exit codes that `saturnctl --help` and `docs/reference/commands.md` guarantee to scripts.

use std::process::ExitCode;

use super::output;
use crate::api::ApiError;

/// The outcome of a command, by its exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The command did its work and found no problem.
    Success = 0,
    /// The command failed, and says why on standard error.
    Failure = 1,
    /// The command line is invalid. clap exits with the same code.
    Usage = 2,
    /// A check did its work and found a problem.
    Problem = 3,
    /// Nothing was changed, because it would do harm or was not confirmed.
    Refused = 4,
    /// `--wait` timed out. The operation continues in the background.
    TimedOut = 5,
    /// There is a result, but a part of the cluster did not contribute to it.
    Incomplete = 6,
}

/// The exit codes as `--help` lists them.
pub(crate) const CODES: &str = "\
Exit codes:
  0  success
  1  the command failed; see standard error
  2  invalid command line
  3  a check found a problem (doctor, verify and diff commands, promql test, rules lint, ring can-stop, apply --exit-code)
  4  nothing was changed: the change would lose data or was not confirmed
  5  --wait timed out; the operation continues in the background
  6  the result is incomplete: some nodes did not respond";

/// Prints the warnings of a response. With any warning, the result counts as incomplete.
pub(crate) fn report_warnings(warnings: &[String]) -> Exit {
    warnings.iter().for_each(|warning| output::print_error(warning));
    if warnings.is_empty() { Exit::Success } else { Exit::Incomplete }
}

/// A command-line error that clap cannot detect.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UsageError(pub(crate) String);

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

impl From<&anyhow::Error> for Exit {
    fn from(error: &anyhow::Error) -> Self {
        if error.is::<UsageError>() {
            Self::Usage
        } else if error.downcast_ref::<ApiError>().is_some_and(ApiError::is_harmful) {
            Self::Refused
        } else {
            Self::Failure
        }
    }
}
