//! Evaluates template commands: constants, field accesses, and function and method calls.

use super::{ErrorLocation, Frame, Result};
use crate::template::functions::{Function, Parameter, builtins, methods};
use crate::template::syntax::{Command, Number, Operand, Term};
use crate::template::value::{IntegerKind, Value};

/// A call whose arguments have not been evaluated yet.
struct Call<'t> {
    function: &'static Function,
    /// The location to report if the function itself fails.
    location: ErrorLocation<'t>,
    inputs: CallInputs<'t>,
    /// The receiver, if this is a method call.
    receiver: Option<Value>,
}

/// The inputs of a function or method: its arguments and the piped value.
struct CallInputs<'t> {
    arguments: &'t [Operand],
    /// The result of the previous command, which becomes the last argument.
    last: Option<Value>,
}

impl CallInputs<'_> {
    const EMPTY: Self = Self { arguments: &[], last: None };

    fn is_empty(&self) -> bool {
        self.arguments.is_empty() && self.last.is_none()
    }
}

impl<'t> Frame<'t, '_> {
    /// Evaluates a command. `last` is the result of the previous command in the pipeline.
    pub(super) fn command(
        &mut self,
        dot: &Value,
        command: &'t Command,
        last: Option<Value>,
    ) -> Result<Value> {
        let operand = &command.operands[0];
        let inputs = CallInputs { arguments: &command.operands[1..], last };
        match &operand.term {
            Term::Field(_) | Term::Chain(..) => return self.fields(dot, operand, inputs),
            Term::Variable(names) if names.len() > 1 => return self.fields(dot, operand, inputs),
            Term::Function(name) => {
                let location = ErrorLocation { position: operand.position, node: command };
                return self.function(dot, operand, name, location, inputs);
            }
            _ => {}
        }
        let location = ErrorLocation::operand(operand);
        if !matches!(operand.term, Term::Pipe(_)) {
            self.location = location;
        }
        if !inputs.is_empty() {
            return self.error(format!("can't give argument to non-function {}", location.node));
        }
        match &operand.term {
            Term::Nil => self.error("nil is not a command"),
            Term::Pipe(pipe) => self.nested(|frame| frame.pipe(dot, pipe)),
            _ => self.plain(dot, operand),
        }
    }

    /// Evaluates an operand that is not a call.
    fn plain(&mut self, dot: &Value, operand: &'t Operand) -> Result<Value> {
        match &operand.term {
            Term::Dot => Ok(dot.clone()),
            Term::Bool(truth) => Ok(Value::Bool(*truth)),
            Term::Text { text, .. } => Ok(Value::text(text.as_str())),
            Term::Number(number) => self.number(number),
            Term::Variable(names) => {
                let variable = self.variables.iter().rev().find(|(name, _)| *name == names[0]);
                match variable {
                    Some((_, value)) => Ok(value.clone()),
                    None => self.error(format!("undefined variable: {}", names[0])),
                }
            }
            _ => Ok(Value::Missing),
        }
    }

    /// Evaluates a number whose type is not determined by its use. Its syntax decides between integer and
    /// float.
    fn number(&mut self, number: &Number) -> Result<Value> {
        let text = number.text.as_str();
        let is_hexadecimal = text.len() > 2 && text.to_ascii_lowercase().starts_with("0x");
        let is_integer = text.starts_with('\'') || (is_hexadecimal && !text.contains(['p', 'P']));
        if !is_integer && text.contains(['.', 'e', 'E', 'p', 'P']) {
            return Ok(Value::Float(number.float));
        }
        match number.integer {
            Some(integer) => Ok(Value::int(integer)),
            None => self.error(format!("{text} overflows int")),
        }
    }

    /// Evaluates a chain of fields and methods. The last one receives the arguments.
    fn fields(&mut self, dot: &Value, operand: &'t Operand, inputs: CallInputs<'t>) -> Result<Value> {
        let location = ErrorLocation::operand(operand);
        self.location = location;
        let (mut receiver, names) = match &operand.term {
            Term::Field(names) => (dot.clone(), names.as_slice()),
            Term::Chain(inner, names) => {
                if matches!(inner.term, Term::Nil) {
                    return self.error(format!("indirection through explicit nil in {operand}"));
                }
                (self.argument(dot, None, inner)?, names.as_slice())
            }
            Term::Variable(names) => (self.plain(dot, operand)?, &names[1..]),
            _ => (Value::Missing, &[][..]),
        };
        if let Some((name, before)) = names.split_last() {
            for name in before {
                receiver = self.field(dot, location, name, CallInputs::EMPTY, &receiver)?;
            }
            receiver = self.field(dot, location, name, inputs, &receiver)?;
        }
        Ok(receiver)
    }

    fn field(
        &mut self,
        dot: &Value,
        location: ErrorLocation<'t>,
        name: &str,
        inputs: CallInputs<'t>,
        receiver: &Value,
    ) -> Result<Value> {
        if let Some(function) = methods::find(receiver, name) {
            let receiver = Some(receiver.clone());
            return self.call(dot, Call { function, location, inputs, receiver });
        }
        let has_arguments = !inputs.is_empty();
        match receiver {
            Value::Missing => return Ok(Value::Missing),
            Value::Nil => return self.error(format!("nil pointer evaluating interface {{}}.{name}")),
            Value::Struct(structure) => {
                if let Some(value) = structure.get(name) {
                    if has_arguments {
                        return self.error(format!("{name} has arguments but cannot be invoked as function"));
                    }
                    return Ok(value.clone());
                }
            }
            Value::Map(_) if has_arguments => {
                return self.error(format!("{name} is not a method but has arguments"));
            }
            Value::Map(map) => return Ok(map.get(name)),
            _ => {}
        }
        self.error(format!("can't evaluate field {name} in type {}", receiver.type_name()))
    }

    fn function(
        &mut self,
        dot: &Value,
        operand: &'t Operand,
        name: &str,
        location: ErrorLocation<'t>,
        inputs: CallInputs<'t>,
    ) -> Result<Value> {
        self.location = ErrorLocation::operand(operand);
        let own = self.context.functions.iter().find(|function| function.name == name);
        let Some(function) =
            own.or_else(|| builtins::FUNCTIONS.iter().find(|function| function.name == name))
        else {
            return self.error(format!("{name:?} is not a defined function"));
        };
        self.call(dot, Call { function, location, inputs, receiver: None })
    }

    fn call(&mut self, dot: &Value, call: Call<'t>) -> Result<Value> {
        let Call { function, location, inputs: CallInputs { arguments, last }, receiver } = call;
        let (name, fixed) = (function.name, function.fixed);
        let count = arguments.len() + usize::from(last.is_some());
        if function.variadic.is_none() && count != fixed.len() {
            return self.error(format!("wrong number of args for {name}: want {} got {count}", fixed.len()));
        }
        if count < fixed.len() {
            let (want, got) = (fixed.len(), arguments.len());
            return self.error(format!("wrong number of args for {name}: want at least {want} got {got}"));
        }
        if let "and" | "or" = name {
            return self.short_circuit(dot, name == "or", arguments, last);
        }
        let parameter = |index: usize| fixed.get(index).copied().or(function.variadic);
        let mut values = Vec::with_capacity(count + 1);
        values.extend(receiver);
        for (index, argument) in arguments.iter().enumerate() {
            values.push(self.argument(dot, parameter(index), argument)?);
        }
        if let Some(last) = last {
            values.push(self.check_type(last, parameter(count - 1))?);
        }
        if name == "call" {
            // Function values do not exist here, so `call` always fails.
            self.location = location;
            let callee = arguments.first().map_or_else(String::new, ToString::to_string);
            return match values.first() {
                None | Some(Value::Missing | Value::Nil) => self.error("error calling call: call of nil"),
                Some(value) => {
                    let type_name = value.type_name();
                    self.error(format!("error calling call: non-function {callee} of type {type_name}"))
                }
            };
        }
        let read: usize = values.iter().map(size).sum();
        let charged = self.context.environment.meter().charge(1 + read / 64);
        self.with_location(charged)?;
        match (function.call)(self.context.environment, &values) {
            Ok(value) => {
                self.with_location(self.context.environment.meter().charge(size(&value) / 64))?;
                Ok(value)
            }
            Err(error) => {
                self.location = location;
                self.error(format!("error calling {name}: {error}"))
            }
        }
    }

    /// Evaluates `and` or `or`: returns the first value that decides the result, or else the last. Later
    /// arguments are not evaluated.
    fn short_circuit(
        &mut self,
        dot: &Value,
        deciding: bool,
        arguments: &'t [Operand],
        last: Option<Value>,
    ) -> Result<Value> {
        let mut value = Value::Missing;
        for argument in arguments {
            value = self.argument(dot, Some(Parameter::Reflected), argument)?;
            if value.is_truthy() == deciding {
                return Ok(value);
            }
        }
        Ok(last.unwrap_or(value))
    }

    /// Evaluates an argument for `parameter`. `None` means that the operand is the receiver of a field chain.
    fn argument(&mut self, dot: &Value, parameter: Option<Parameter>, operand: &'t Operand) -> Result<Value> {
        self.location = ErrorLocation::operand(operand);
        let value = match &operand.term {
            Term::Dot => dot.clone(),
            Term::Nil => {
                let parameter = parameter.unwrap_or(Parameter::Any);
                return match parameter.nil() {
                    Some(value) => Ok(value),
                    None => self.error(format!("cannot assign nil to {}", parameter.type_name())),
                };
            }
            Term::Field(_) | Term::Chain(..) => self.fields(dot, operand, CallInputs::EMPTY)?,
            Term::Variable(names) if names.len() > 1 => self.fields(dot, operand, CallInputs::EMPTY)?,
            Term::Variable(_) => self.plain(dot, operand)?,
            Term::Pipe(pipe) => self.nested(|frame| frame.pipe(dot, pipe))?,
            Term::Function(name) => {
                self.function(dot, operand, name, ErrorLocation::operand(operand), CallInputs::EMPTY)?
            }
            Term::Bool(_) | Term::Number(_) | Term::Text { .. } => {
                return self.constant(dot, parameter.unwrap_or(Parameter::Any), operand);
            }
        };
        self.check_type(value, parameter)
    }

    /// Converts a constant to the type of its parameter, if possible.
    fn constant(&mut self, dot: &Value, parameter: Parameter, operand: &'t Operand) -> Result<Value> {
        match (parameter, &operand.term) {
            (Parameter::Any | Parameter::Reflected, _) | (Parameter::Text, Term::Text { .. }) => {
                self.plain(dot, operand)
            }
            (Parameter::Text, _) => self.error(format!("expected string; found {operand}")),
            (Parameter::Duration, Term::Number(Number { integer: Some(integer), .. })) => {
                Ok(Value::Integer(IntegerKind::Duration, *integer))
            }
            (Parameter::Duration, _) => self.error(format!("expected integer; found {operand}")),
            _ => self.error(format!("can't handle {operand} for arg of type {}", parameter.type_name())),
        }
    }

    /// Checks that a value has the type of its parameter.
    fn check_type(&mut self, value: Value, parameter: Option<Parameter>) -> Result<Value> {
        let Some(parameter) = parameter else { return Ok(value) };
        match value {
            Value::Missing => match parameter.nil() {
                Some(nil) => Ok(nil),
                None => self.error(format!("invalid value; expected {}", parameter.type_name())),
            },
            value if parameter.accepts(&value) => Ok(value),
            value => {
                let (expected, got) = (parameter.type_name(), value.type_name());
                self.error(format!("wrong type for value; expected {expected}; got {got}"))
            }
        }
    }
}

/// The size of a value for the step budget: the bytes of a string, or the items of a list or map.
fn size(value: &Value) -> usize {
    match value {
        Value::Text(_, text) => text.len(),
        Value::List(list) => list.items.len(),
        Value::Map(map) => map.entries.len(),
        _ => 0,
    }
}
