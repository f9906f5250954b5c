//! What is wrong in a rule file, and where.

use std::fmt;

use serde::Serialize;

use crate::yaml::Position;

/// One mistake in a rule file.
///
/// `at` is the place for people and editors. `Display` writes the mistake as Prometheus does, which names a place for
/// some kinds of mistakes, two for one of them, and none for others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mistake {
    /// Where it is.
    pub at: Position,
    /// What is wrong, with the group and the rule.
    pub text: String,
    /// The places that Prometheus names.
    #[serde(skip)]
    named: Vec<Position>,
}

impl Mistake {
    /// A mistake whose place Prometheus names as well.
    pub(super) fn new(at: Position, text: String) -> Self {
        Self { at, text, named: vec![at] }
    }

    /// A mistake for which Prometheus names other places, or none.
    pub(super) fn named_at(at: Position, text: String, named: &[Position]) -> Self {
        Self { at, text, named: named.to_vec() }
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for place in &self.named {
            write!(f, "{place}: ")?;
        }
        f.write_str(&self.text)
    }
}
