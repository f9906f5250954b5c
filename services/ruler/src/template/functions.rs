//! Common definitions for template functions and methods: signatures, the environment and the cost meter.

pub(super) mod builtins;
pub(super) mod methods;
pub(super) mod notifications;
pub(super) mod numbers;
pub(super) mod rules;
pub(super) mod strings;

use std::cell::Cell;

use saturn_model::work;

use super::limits::{DEPTH_MAX, STEPS_MAX};
use super::value::{IntegerKind, ListKind, StructKind, TextKind, Value};

/// A function or method that templates can call.
pub(super) struct Function {
    pub(super) name: &'static str,
    pub(super) fixed: &'static [Parameter],
    /// The type of the variadic arguments, if there are any.
    pub(super) variadic: Option<Parameter>,
    pub(super) call: Call,
}

/// The implementation of a function. The number and types of the arguments are already checked. A method's
/// receiver comes first.
type Call = fn(&dyn Environment, &[Value]) -> Result<Value, String>;

/// Defines a function with a fixed number of arguments.
const fn fixed(name: &'static str, fixed: &'static [Parameter], call: Call) -> Function {
    Function { name, fixed, variadic: None, call }
}

/// Defines a variadic function.
const fn variadic(name: &'static str, fixed: &'static [Parameter], rest: Parameter, call: Call) -> Function {
    Function { name, fixed, variadic: Some(rest), call }
}

/// The type of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Parameter {
    /// Any value. Nil is passed as nil.
    Any,
    /// Any value. Nil is passed as a missing value. Go's builtins use this type.
    Reflected,
    Text,
    Texts,
    Values,
    Time,
    Duration,
    Sample,
    Samples,
}

impl Parameter {
    /// The name of the type in Go.
    pub(super) fn type_name(self) -> &'static str {
        match self {
            Self::Any => "interface {}",
            Self::Reflected => "reflect.Value",
            Self::Text => "string",
            Self::Texts => "[]string",
            Self::Values => "[]interface {}",
            Self::Time => "time.Time",
            Self::Duration => "time.Duration",
            Self::Sample => "*template.sample",
            Self::Samples => "template.queryResult",
        }
    }

    pub(super) fn accepts(self, value: &Value) -> bool {
        match (self, value) {
            (Self::Any | Self::Reflected, _)
            | (Self::Text, Value::Text(TextKind::Plain, _))
            | (Self::Time, Value::Time(_))
            | (Self::Duration, Value::Integer(IntegerKind::Duration, _)) => true,
            (Self::Sample, Value::Struct(structure)) => structure.kind == StructKind::Sample,
            (Self::Texts, Value::List(list)) => matches!(list.kind, ListKind::Texts | ListKind::Strings),
            (Self::Values, Value::List(list)) => list.kind == ListKind::Values,
            (Self::Samples, Value::List(list)) => list.kind == ListKind::Samples,
            _ => false,
        }
    }

    /// The nil value of the type, if it has one.
    pub(super) fn nil(self) -> Option<Value> {
        match self {
            Self::Any | Self::Sample => Some(Value::Nil),
            Self::Reflected => Some(Value::Missing),
            Self::Texts => Some(Value::flat_list(ListKind::Texts, Vec::new())),
            Self::Values => Some(Value::flat_list(ListKind::Values, Vec::new())),
            Self::Samples => Some(Value::flat_list(ListKind::Samples, Vec::new())),
            Self::Text | Self::Time | Self::Duration => None,
        }
    }
}

/// The environment that functions can access in addition to their arguments.
pub(super) trait Environment {
    /// The cost meter of the expansion.
    fn meter(&self) -> &Meter;

    /// The time of the expansion in milliseconds.
    fn now(&self) -> i64;

    /// The server's external URL.
    fn external_url(&self) -> &str;

    /// The acknowledgement link; empty if there is none.
    fn acknowledge_url(&self) -> &str {
        ""
    }

    /// The link to the alerts in the web UI; empty if there is none.
    fn page_url(&self) -> &str {
        ""
    }

    /// Runs an instant query.
    fn query(&self, expression: &str) -> Result<Value, String>;

    /// Expands a label of the notification's route.
    fn route_label(&self, name: &str) -> Result<String, String>;
}

/// Steps that each template operation is charged in addition to its own, for the interpreter's overhead.
const OPERATION_STEPS: usize = 3;

/// Tracks the steps and depth of an expansion, including nested expansions.
#[derive(Debug, Default)]
pub(super) struct Meter {
    steps: Cell<u64>,
    depth: Cell<usize>,
}

impl Meter {
    /// Charges steps to this expansion and to the work budget. Fails if either is exhausted.
    pub(super) fn charge(&self, steps: usize) -> Result<(), String> {
        self.steps.set(self.steps.get().saturating_add(steps as u64));
        if self.steps.get() > STEPS_MAX {
            Err(format!("template exceeds the limit of {STEPS_MAX} execution steps"))
        } else {
            work::charge_steps(steps.saturating_add(OPERATION_STEPS)).map_err(|error| error.to_string())
        }
    }

    /// Enters one nesting level. Fails if that exceeds the depth limit. The caller must call `leave`
    /// afterwards, unless it fails.
    pub(super) fn enter(&self) -> Result<(), String> {
        self.depth.set(self.depth.get() + 1);
        if self.depth.get() > DEPTH_MAX {
            return Err(format!("templates and actions nest more than {DEPTH_MAX} deep"));
        }
        Ok(())
    }

    pub(super) fn leave(&self) {
        self.depth.set(self.depth.get().saturating_sub(1));
    }
}

/// Returns the string in an argument whose parameter has a string type.
pub(super) fn text(value: &Value) -> &str {
    if let Value::Text(_, text) = value { text } else { "" }
}
