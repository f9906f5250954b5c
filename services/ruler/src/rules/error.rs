//! The error type for rule files, with source positions.

use std::fmt;

use saturn_formats::yaml::tree::Position;
use serde::Serialize;

/// One error in a rule file.
///
/// `at` is the position for users and editors. `Display` formats the error as Prometheus does, which prints
/// zero, one or two positions depending on the kind of error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RuleFileError {
    /// The position of the error.
    pub at: Position,
    /// The message, which names the group and the rule.
    pub text: String,
    /// The positions that Prometheus prints.
    #[serde(skip)]
    printed_positions: Vec<Position>,
}

impl RuleFileError {
    /// Creates an error whose position Prometheus also prints.
    pub(super) fn new(at: Position, text: String) -> Self {
        Self { at, text, printed_positions: vec![at] }
    }

    /// Creates an error for which Prometheus prints other positions, or none.
    pub(super) fn with_printed_positions(at: Position, text: String, printed: &[Position]) -> Self {
        Self { at, text, printed_positions: printed.to_vec() }
    }
}

impl fmt::Display for RuleFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for position in &self.printed_positions {
            write!(f, "{position}: ")?;
        }
        f.write_str(&self.text)
    }
}
