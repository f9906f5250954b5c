//! Go's builtin template functions.

use std::rc::Rc;

use super::Parameter::{Any, Reflected, Text};
use super::strings::{escape_html, escape_js, escape_query};
use super::{Function, fixed, text, variadic};
use crate::template::print::{Buffer, print_action, sprint, sprintf, sprintln};
use crate::template::value::{BasicKind, IntegerKind, List, StructKind, Value};

/// The builtins. `and`, `or` and `call` are listed only for their signatures: the executor implements them,
/// because they evaluate their arguments differently.
pub(in crate::template) const FUNCTIONS: &[Function] = &[
    variadic("and", &[Reflected], Reflected, |_, _| Ok(Value::Missing)),
    variadic("or", &[Reflected], Reflected, |_, _| Ok(Value::Missing)),
    variadic("call", &[Reflected], Reflected, |_, _| Ok(Value::Missing)),
    fixed("not", &[Reflected], |_, values| Ok(Value::Bool(!values[0].is_truthy()))),
    variadic("eq", &[Reflected], Reflected, |_, values| {
        equals_any(&values[0], &values[1..]).map(Value::Bool)
    }),
    fixed("ne", &[Reflected, Reflected], |_, values| {
        equals_any(&values[0], &values[1..]).map(|equal| Value::Bool(!equal))
    }),
    fixed("lt", &[Reflected, Reflected], |_, values| less(&values[0], &values[1]).map(Value::Bool)),
    fixed("le", &[Reflected, Reflected], |_, values| less_or_equal(values).map(Value::Bool)),
    fixed("gt", &[Reflected, Reflected], |_, values| less_or_equal(values).map(|is| Value::Bool(!is))),
    fixed("ge", &[Reflected, Reflected], |_, values| {
        less(&values[0], &values[1]).map(|is_less| Value::Bool(!is_less))
    }),
    fixed("len", &[Reflected], |_, values| length(&values[0])),
    variadic("index", &[Reflected], Reflected, |_, values| {
        if matches!(values[0], Value::Missing | Value::Nil) {
            return Err("index of untyped nil".into());
        }
        values[1..].iter().try_fold(values[0].clone(), |item, key| index(&item, key))
    }),
    variadic("slice", &[Reflected], Reflected, |_, values| slice(&values[0], &values[1..])),
    variadic("print", &[], Any, |_, values| sprint(values).map(Value::text)),
    variadic("println", &[], Any, |_, values| sprintln(values).map(Value::text)),
    variadic("printf", &[Text], Any, |_, values| sprintf(text(&values[0]), &values[1..]).map(Value::text)),
    variadic("html", &[], Any, |_, values| Ok(Value::text(escape_html(&joined(values)?)))),
    variadic("js", &[], Any, |_, values| Ok(Value::text(escape_js(&joined(values)?)))),
    variadic("urlquery", &[], Any, |_, values| Ok(Value::text(escape_query(&joined(values)?)))),
];

/// Formats the arguments of an escaping function. A single argument is printed as an action would print it.
fn joined(values: &[Value]) -> Result<String, String> {
    if let [value] = values {
        let mut buffer = Buffer::default();
        print_action(&mut buffer, value);
        return buffer.finish();
    }
    sprint(values)
}

fn equals_any(left: &Value, others: &[Value]) -> Result<bool, String> {
    if others.is_empty() {
        return Err("missing argument for comparison".into());
    }
    for right in others {
        if equals(left, right)? {
            return Ok(true);
        }
    }
    Ok(false)
}

#[expect(clippy::float_cmp, reason = "that is what the function does")]
fn equals(left: &Value, right: &Value) -> Result<bool, String> {
    let is_nothing = |value: &Value| matches!(value, Value::Missing | Value::Nil);
    Ok(match (left, right) {
        (Value::Bool(left), Value::Bool(right)) => left == right,
        (Value::Integer(_, left), Value::Integer(_, right)) => left == right,
        (Value::Float(left), Value::Float(right)) => left == right,
        (Value::Text(_, left), Value::Text(_, right)) => left == right,
        (Value::Time(left), Value::Time(right)) => left == right,
        _ if is_nothing(left) || is_nothing(right) => is_nothing(left) && is_nothing(right),
        _ if left.basic().is_none() && right.basic().is_none() => return equals_compound(left, right),
        _ => return Err(incompatible(left, right)),
    })
}

/// Compares lists, maps and structs. Go can only compare structs that contain neither lists nor maps.
fn equals_compound(left: &Value, right: &Value) -> Result<bool, String> {
    let shape = |value: &Value| match value {
        Value::List(_) => 'l',
        Value::Map(_) => 'm',
        Value::Struct(structure) if matches!(structure.kind, StructKind::Data | StructKind::Sample) => 'p',
        _ => 's',
    };
    let printed = |value: &Value| {
        let mut buffer = Buffer::default();
        print_action(&mut buffer, value);
        buffer.text().to_string()
    };
    let (left_type, right_type) = (left.type_name(), right.type_name());
    if shape(left) != shape(right) {
        let (left, right) = (printed(left), printed(right));
        return Err(format!("non-comparable types {left}: {left_type}, {right_type}: {right}"));
    }
    match (left, right) {
        (_, Value::Time(_)) => Ok(false),
        (Value::Struct(left), Value::Struct(right)) if shape(&Value::Struct(right.clone())) == 'p' => {
            Ok(Rc::ptr_eq(left, right))
        }
        (_, Value::Struct(structure)) if structure.kind == StructKind::Pair => {
            Ok(left_type == right_type && printed(left) == printed(right))
        }
        _ => Err(format!("non-comparable type {}: {right_type}", printed(right))),
    }
}

fn incompatible(left: &Value, right: &Value) -> String {
    format!("incompatible types for comparison: {} and {}", left.type_name(), right.type_name())
}

fn less(left: &Value, right: &Value) -> Result<bool, String> {
    let unordered = || "invalid type for comparison".to_string();
    let kinds = (left.basic().ok_or_else(unordered)?, right.basic().ok_or_else(unordered)?);
    match (left, right) {
        (Value::Integer(_, left), Value::Integer(_, right)) => Ok(left < right),
        (Value::Float(left), Value::Float(right)) => Ok(left < right),
        (Value::Text(_, left), Value::Text(_, right)) => Ok(left < right),
        _ if kinds == (BasicKind::Bool, BasicKind::Bool) => Err(unordered()),
        _ => Err(incompatible(left, right)),
    }
}

fn less_or_equal(values: &[Value]) -> Result<bool, String> {
    Ok(less(&values[0], &values[1])? || equals(&values[0], &values[1])?)
}

fn length(value: &Value) -> Result<Value, String> {
    match value {
        Value::Text(_, text) => Ok(Value::count(text.len())),
        Value::List(list) => Ok(Value::count(list.items.len())),
        Value::Map(map) => Ok(Value::count(map.entries.len())),
        Value::Missing | Value::Nil => Err("reflect: call of reflect.Value.Type on zero Value".into()),
        _ => Err(format!("len of type {}", value.type_name().trim_start_matches('*'))),
    }
}

/// Converts an index to a position in `0..=length`.
fn position(index: &Value, length: usize) -> Result<usize, String> {
    match index {
        Value::Integer(_, number) => usize::try_from(*number)
            .ok()
            .filter(|index| *index <= length)
            .ok_or_else(|| format!("index out of range: {number}")),
        Value::Missing | Value::Nil => Err("cannot index slice/array with nil".into()),
        _ => Err(format!("cannot index slice/array with type {}", index.type_name())),
    }
}

fn index(item: &Value, key: &Value) -> Result<Value, String> {
    // An index equal to the length passes the bounds check, which is shared with `slice`. As in Go, the
    // lookup then rejects it.
    match item {
        Value::List(list) => {
            let position = position(key, list.items.len())?;
            list.items.get(position).cloned().ok_or_else(|| "reflect: slice index out of range".into())
        }
        Value::Text(_, text) => {
            let position = position(key, text.len())?;
            let byte = text.as_bytes().get(position).ok_or("reflect: string index out of range")?;
            Ok(Value::Integer(IntegerKind::Byte, i64::from(*byte)))
        }
        Value::Map(map) => match key {
            Value::Missing | Value::Nil => Err("value is nil; should be of type string".into()),
            _ if Text.accepts(key) => Ok(map.get(text(key))),
            _ => Err(format!("value has type {}; should be string", key.type_name())),
        },
        Value::Missing | Value::Nil => Err("index of nil pointer".into()),
        _ => Err(format!("can't index item of type {}", item.type_name().trim_start_matches('*'))),
    }
}

fn slice(item: &Value, indexes: &[Value]) -> Result<Value, String> {
    if indexes.len() > 3 {
        return Err(format!("too many slice indexes: {}", indexes.len()));
    }
    let length = match item {
        Value::Text(..) if indexes.len() == 3 => return Err("cannot 3-index slice a string".into()),
        Value::Text(_, text) => text.len(),
        Value::List(list) => list.items.len(),
        Value::Missing | Value::Nil => return Err("slice of untyped nil".into()),
        _ => return Err(format!("can't slice item of type {}", item.type_name().trim_start_matches('*'))),
    };
    let mut bounds = [0, length, length];
    for (bound, index) in bounds.iter_mut().zip(indexes) {
        *bound = position(index, length)?;
    }
    let [start, end, capacity] = bounds;
    for (low, high) in [(start, end), (end, capacity)] {
        if low > high {
            return Err(format!("invalid slice index: {low} > {high}"));
        }
    }
    Ok(match item {
        // A partial UTF-8 character becomes the replacement character.
        Value::Text(kind, text) => {
            Value::Text(*kind, String::from_utf8_lossy(&text.as_bytes()[start..end]).into())
        }
        Value::List(list) => {
            let List { kind, items, .. } = &**list;
            Value::list(*kind, items[start..end].to_vec())?
        }
        _ => Value::Missing,
    })
}
