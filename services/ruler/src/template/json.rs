//! Serializes template values as Go's `encoding/json` does.

use super::data::to_go_json;
use super::print::{Buffer, format_float};
use super::value::{StructKind, Value};

pub(super) fn to_json(value: &Value) -> Result<String, String> {
    let mut buffer = Buffer::default();
    write(&mut buffer, value)?;
    buffer.finish()
}

fn write(buffer: &mut Buffer, value: &Value) -> Result<(), String> {
    match value {
        Value::Missing | Value::Nil => buffer.push("null"),
        Value::Bool(truth) => buffer.push(if *truth { "true" } else { "false" }),
        Value::Integer(_, number) => buffer.push(&number.to_string()),
        Value::Float(number) => buffer.push(&float(*number)?),
        Value::Text(_, text) => buffer.push(&quoted(text)?),
        Value::Time(time) => buffer.push(&quoted(&time.format("2006-01-02T15:04:05.999999999Z07:00"))?),
        Value::List(list) => {
            buffer.push("[");
            for (index, item) in list.items.iter().enumerate() {
                if buffer.is_full() {
                    return Ok(());
                }
                buffer.push(if index > 0 { "," } else { "" });
                write(buffer, item)?;
            }
            buffer.push("]");
        }
        Value::Map(map) => object(buffer, map.entries.iter().map(|(name, item)| (&**name, item)))?,
        Value::Struct(structure) => {
            let fields = structure.fields.iter().filter(|(name, _)| !name.is_empty());
            let named = fields.map(|(name, item)| (field_name(structure.kind, name), item));
            let collected: Vec<(String, &Value)> = named.collect();
            object(buffer, collected.iter().map(|(name, item)| (name.as_str(), *item)))?;
        }
    }
    Ok(())
}

fn object<'a>(buffer: &mut Buffer, fields: impl Iterator<Item = (&'a str, &'a Value)>) -> Result<(), String> {
    buffer.push("{");
    for (index, (name, item)) in fields.enumerate() {
        if buffer.is_full() {
            return Ok(());
        }
        buffer.push(if index > 0 { "," } else { "" });
        buffer.push(&quoted(name)?);
        buffer.push(":");
        write(buffer, item)?;
    }
    buffer.push("}");
    Ok(())
}

fn quoted(text: &str) -> Result<String, String> {
    to_go_json(&text).map_err(|error| error.to_string())
}

/// The JSON name of a struct field. Fields of notification data start with a lowercase letter, and
/// `NotificationReason` uses snake case.
fn field_name(kind: StructKind, name: &str) -> String {
    match (kind, name) {
        (StructKind::Data | StructKind::Alert, "NotificationReason") => "notification_reason".into(),
        (StructKind::Data | StructKind::Alert, _) => name[..1].to_lowercase() + &name[1..],
        _ => name.into(),
    }
}

/// Formats a float in plain notation from 1e-6 up to 1e21, and with an exponent otherwise.
fn float(number: f64) -> Result<String, String> {
    if !number.is_finite() {
        return Err(format!("json: unsupported value: {}", format_float(number, 'g', None)));
    }
    let magnitude = number.abs();
    if magnitude == 0.0 || (1e-6..1e21).contains(&magnitude) {
        return Ok(format_float(number, 'f', None));
    }
    // `1e-09` is written `1e-9`.
    Ok(format_float(number, 'e', None).replace("e-0", "e-"))
}
