//! Error types for parsing and evaluation, classified by how the caller can handle them.

use saturn_model::OutOfMemory;
use saturn_model::work::OverWork;

use crate::span::LineColumn;
use crate::{SourceError, Span};

/// An error from parsing or checking a query.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{at}: parse error: {message}{}", hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default())]
pub struct ParseError {
    /// The kind of error.
    pub kind: ParseErrorKind,
    /// The byte range of the error in the query.
    pub span: Span,
    /// The line and column at which `span` starts.
    pub at: LineColumn,
    /// The message, which matches Prometheus's.
    pub message: String,
    /// The PromQL equivalent, if the query looks like MetricsQL.
    pub hint: Option<String>,
}

/// Kinds of parse errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParseErrorKind {
    /// The query violates the grammar.
    Syntax,
    /// The syntax is valid, but the types or modifiers are not.
    Check,
    /// The query exceeds one of the [`crate::ParseLimits`].
    TooLarge,
}

/// An error from evaluating a query.
#[derive(Debug, Clone, thiserror::Error)]
pub enum EvalError {
    /// The query is invalid regardless of the data.
    #[error("{0}")]
    Invalid(String),
    /// The query fails on this data, for example because vector matching is ambiguous.
    #[error("{0}")]
    Execution(String),
    /// The query exceeds its limit on samples in memory.
    #[error("query processing would load too many samples into memory in query execution")]
    TooManySamples {
        /// The exceeded limit (`samples_max`).
        limit: usize,
        /// The part of the query that needs the samples.
        part: Option<Span>,
    },
    /// The query exceeds its limit on memory.
    #[error("{}", saturn_model::OverBudget::Bytes { bytes_max: *limit })]
    TooManyBytes {
        /// The exceeded limit (`bytes_max`).
        limit: usize,
        /// The part of the query that needs the memory.
        part: Option<Span>,
    },
    /// The node's memory budget is exhausted.
    #[error("{error}")]
    OutOfMemory {
        /// The rejected reservation.
        error: OutOfMemory,
        /// The part of the query that needs the memory.
        part: Option<Span>,
    },
    /// The caller cancelled the evaluation.
    #[error("query was canceled in expression evaluation")]
    Cancelled,
    /// The data could not be read.
    #[error(transparent)]
    Source(#[from] SourceError),
}

impl EvalError {
    /// The part of the query that exceeds a limit, if this is such an error.
    pub(crate) fn part_mut(&mut self) -> Option<&mut Option<Span>> {
        match self {
            Self::TooManySamples { part, .. }
            | Self::TooManyBytes { part, .. }
            | Self::OutOfMemory { part, .. } => Some(part),
            _ => None,
        }
    }

    /// Names the part of the query that exceeds a limit, unless a smaller one is known.
    pub(crate) fn in_part(mut self, span: Span) -> Self {
        if let Some(part) = self.part_mut() {
            part.get_or_insert(span);
        }
        self
    }
}

impl From<OutOfMemory> for EvalError {
    fn from(error: OutOfMemory) -> Self {
        Self::OutOfMemory { error, part: None }
    }
}

impl From<OverWork> for EvalError {
    fn from(error: OverWork) -> Self {
        match error {
            OverWork::Memory(error) => error.into(),
            OverWork::Cancelled => Self::Cancelled,
            OverWork::Bytes(_) | OverWork::Steps(_) => Self::Execution(error.to_string()),
        }
    }
}
