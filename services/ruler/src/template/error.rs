//! The error type for parsing and executing templates.

use thiserror::Error;

/// An error from parsing or executing a template. The messages match Go's.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TemplateError {
    /// The template has a syntax error, so it fails with any data.
    #[error("{0}")]
    Parse(String),
    /// The template failed with the given data.
    #[error("{0}")]
    Execute(String),
}
