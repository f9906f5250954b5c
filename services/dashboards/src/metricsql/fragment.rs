//! A converted part of a query, and MetricsQL's implicit conversions between types.

use saturn_model::work;

/// Some conversions repeat their argument, so nested ones grow exponentially.
pub(super) const BYTES_MAX: usize = 16 << 10;
/// The subquery for all steps of a graph. A range excludes its start.
const WHOLE_RANGE: &str = "[$__range + 1ms:$__interval] @ end()";

/// The reason why a query is not converted.
#[derive(Debug)]
pub(super) enum Failure {
    /// It is invalid or too large, or variables hide its structure.
    Unreadable,
    /// It uses this feature, which has no equivalent.
    Unsupported(String),
}

pub(super) type Converted = Result<Fragment, Failure>;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum QueryKind {
    Instant,
    Range,
}

/// The type of a fragment.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Shape {
    Scalar,
    String,
    /// A series selector, whose `offset` and `@` begin at this position of the text.
    Selector(usize),
    Vector,
    /// At most one series, which has no labels.
    Total,
    Matrix,
    /// A variable decides.
    Unknown,
}

/// A PromQL expression.
#[derive(Clone)]
pub(super) struct Fragment {
    pub(super) text: String,
    pub(super) shape: Shape,
}

impl Fragment {
    pub(super) fn new(shape: Shape, text: String) -> Converted {
        if text.len() > BYTES_MAX || work::charge_steps(1 + text.len() / 64).is_err() {
            return Err(Failure::Unreadable);
        }
        Ok(Self { text, shape })
    }

    pub(super) fn has_no_labels(&self) -> bool {
        matches!(self.shape, Shape::Scalar | Shape::Total)
    }

    /// The text as an instant vector or a scalar.
    pub(super) fn instant(&self) -> String {
        match self.shape {
            Shape::Matrix => format!("last_over_time({})", self.text),
            _ => self.text.clone(),
        }
    }

    pub(super) fn vector(&self) -> String {
        match self.shape {
            Shape::Scalar => format!("vector({})", self.text),
            _ => self.instant(),
        }
    }

    pub(super) fn scalar(&self) -> String {
        match self.shape {
            Shape::Scalar | Shape::String | Shape::Unknown => self.text.clone(),
            _ => format!("scalar({})", self.instant()),
        }
    }

    pub(super) fn lacks_range(&self) -> bool {
        !matches!(self.shape, Shape::Matrix | Shape::String | Shape::Unknown)
    }

    /// The text as a range vector, over `range` unless it has its own.
    pub(super) fn matrix(&self, range: &str) -> Result<String, Failure> {
        match self.shape {
            _ if !self.lacks_range() => Ok(self.text.clone()),
            Shape::Selector(end) => Ok(format!("{}[{range}]{}", &self.text[..end], &self.text[end..])),
            // In a subquery, MetricsQL would use the range of that subquery.
            _ if self.text.contains(WHOLE_RANGE) => {
                Err(Failure::Unsupported("this implicit subquery".into()))
            }
            _ => Ok(format!("({})[{range}:$__interval]", self.vector())),
        }
    }

    /// The range vector of all steps of the graph.
    pub(super) fn whole_range(&self) -> String {
        format!("({}){WHOLE_RANGE}", self.vector())
    }

    /// MetricsQL treats NaN as a missing value.
    pub(super) fn without_nan(&self) -> Converted {
        Self::new(Shape::Vector, format!("({}) >= -Inf", self.vector()))
    }
}
