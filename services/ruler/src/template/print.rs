//! Formats template values as Go's `fmt` package does.

mod float;
mod format;
mod verbs;

use std::rc::Rc;

use saturn_model::format_bytes;

use super::limits::OUTPUT_BYTES_MAX;
use super::time::{format_duration, month_name, weekday_name};
use super::value::{IntegerKind, ListKind, Map, MapKind, Struct, StructKind, Value};
use verbs::{Flags, pad};

pub(super) use float::format_float;
pub(super) use format::sprintf;

/// A string buffer that stops growing at the output limit. Writes never fail; the overflow is reported by
/// `finish`.
#[derive(Default)]
pub(super) struct Buffer {
    text: String,
    is_full: bool,
}

impl Buffer {
    pub(super) fn push(&mut self, text: &str) {
        if self.text.len() + text.len() > OUTPUT_BYTES_MAX {
            self.is_full = true;
        }
        if !self.is_full {
            self.text.push_str(text);
        }
    }

    /// Whether the limit has been exceeded. Loops must check this, because a value can contain another value
    /// many times over.
    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Returns the string, or an error if the limit was exceeded.
    pub(super) fn finish(self) -> Result<String, String> {
        if self.is_full {
            Err(format!("string exceeds the limit of {}", format_bytes(OUTPUT_BYTES_MAX as u64)))
        } else {
            Ok(self.text)
        }
    }
}

/// Prints the value of an action. Pointers are dereferenced.
pub(super) fn print_action(buffer: &mut Buffer, value: &Value) {
    match value {
        Value::Missing | Value::Nil => buffer.push("<no value>"),
        Value::Struct(structure) => Printer { buffer, plain: false }.structure(structure, &Flags::VALUE),
        _ => Printer { buffer, plain: false }.value(value, &Flags::VALUE, 0),
    }
}

/// Go's `Sprint`: adds a space between operands if neither is a string.
pub(super) fn sprint(values: &[Value]) -> Result<String, String> {
    let mut buffer = Buffer::default();
    let is_text = |value: &Value| matches!(value, Value::Text(..));
    for (index, value) in values.iter().enumerate() {
        if index > 0 && !is_text(value) && !is_text(&values[index - 1]) {
            buffer.push(" ");
        }
        Printer { buffer: &mut buffer, plain: false }.value(value, &Flags::VALUE, 0);
    }
    buffer.finish()
}

/// Go's `Sprintln`: adds spaces between all operands, and a newline.
pub(super) fn sprintln(values: &[Value]) -> Result<String, String> {
    let mut buffer = Buffer::default();
    for (index, value) in values.iter().enumerate() {
        if index > 0 {
            buffer.push(" ");
        }
        Printer { buffer: &mut buffer, plain: false }.value(value, &Flags::VALUE, 0);
    }
    buffer.push("\n");
    buffer.finish()
}

/// The result of the value's Go `String` method, if its type has one.
pub(super) fn string_method(value: &Value) -> Option<String> {
    let pairs = |pairs: &mut dyn Iterator<Item = (&str, &Value)>| {
        let mut buffer = Buffer::default();
        for (index, (name, value)) in pairs.enumerate() {
            let Value::Text(_, value) = value else { continue };
            for part in [if index > 0 { ", " } else { "" }, name, "=", value] {
                buffer.push(part);
            }
        }
        buffer.text
    };
    match value {
        Value::Time(time) => Some(time.to_string()),
        Value::Integer(IntegerKind::Duration, nanoseconds) => Some(format_duration(*nanoseconds)),
        Value::Integer(IntegerKind::Month, month) => Some(month_name(*month)),
        Value::Integer(IntegerKind::Weekday, weekday) => Some(weekday_name(*weekday)),
        Value::Map(map) if map.kind == MapKind::Labels => {
            Some(pairs(&mut sorted_labels(map).map(|(name, value)| (&**name, value))))
        }
        Value::List(list) if list.kind == ListKind::Pairs => {
            Some(pairs(&mut list.items.iter().filter_map(|item| {
                let Value::Struct(pair) = item else { return None };
                let Some(Value::Text(_, name)) = pair.get("Name") else { return None };
                Some((&**name, pair.get("Value")?))
            })))
        }
        _ => None,
    }
}

/// Iterates over labels in notification order: `alertname` first, then by name.
pub(super) fn sorted_labels(map: &Map) -> impl Iterator<Item = (&Rc<str>, &Value)> {
    let is_name = |entry: &(&Rc<str>, &Value)| &**entry.0 == "alertname";
    let first = map.entries.iter().filter(is_name);
    first.chain(map.entries.iter().filter(move |entry| !is_name(entry)))
}

struct Printer<'b> {
    buffer: &'b mut Buffer,
    /// Whether `String` methods are ignored. Bad-verb errors print the underlying value.
    plain: bool,
}

impl Printer<'_> {
    fn value(&mut self, value: &Value, flags: &Flags, depth: usize) {
        if matches!(value, Value::Missing | Value::Nil) {
            return match flags.verb {
                'v' if depth == 0 => self.buffer.push(&pad("<nil>", flags)),
                verb if depth == 0 => self.buffer.push(&format!("%!{verb}(<nil>)")),
                _ => self.buffer.push(if flags.go_syntax { "interface {}(nil)" } else { "<nil>" }),
            };
        }
        let uses_string_method =
            !self.plain && !flags.go_syntax && matches!(flags.verb, 'v' | 's' | 'x' | 'X' | 'q');
        if let Some(text) = string_method(value).filter(|_| uses_string_method) {
            return self.scalar(verbs::string(&text, flags), value, flags);
        }
        match value {
            Value::Missing | Value::Nil => {}
            Value::Bool(truth) => self.scalar(verbs::boolean(*truth, flags), value, flags),
            Value::Integer(kind, number) => {
                self.scalar(verbs::integer(*number, *kind == IntegerKind::Byte, flags), value, flags);
            }
            Value::Float(number) => self.scalar(verbs::float(*number, flags), value, flags),
            Value::Text(_, text) => self.scalar(verbs::string(text, flags), value, flags),
            Value::Time(time) => self.buffer.push(&format!("{{{time}}}")),
            Value::List(list) => {
                let items = list.items.iter().map(|item| (String::new(), item));
                self.items(items, ["[", "]"], value, flags, depth);
            }
            Value::Map(map) => {
                let plain = self.plain;
                let entries = map.entries.iter().map(|(name, item)| {
                    let mut label = Buffer::default();
                    Printer { buffer: &mut label, plain }.value(&Value::text(name.clone()), flags, depth);
                    label.push(":");
                    (label.text, item)
                });
                self.items(entries, ["map[", "]"], value, flags, depth);
            }
            Value::Struct(structure) => {
                if matches!(structure.kind, StructKind::Data | StructKind::Sample) {
                    self.buffer.push("&");
                }
                self.structure(structure, flags);
            }
        }
    }

    fn structure(&mut self, structure: &Rc<Struct>, flags: &Flags) {
        let named = flags.plus_value || flags.go_syntax;
        let fields = structure.fields.iter().map(|(name, item)| {
            let name = if named { format!("{name}:") } else { String::new() };
            (name, item)
        });
        self.items(fields, ["{", "}"], &Value::Struct(structure.clone()), flags, 0);
    }

    fn items<'v>(
        &mut self,
        items: impl Iterator<Item = (String, &'v Value)>,
        [open, close]: [&str; 2],
        whole: &Value,
        flags: &Flags,
        depth: usize,
    ) {
        let (open, separator, close) = if flags.go_syntax {
            (format!("{}{{", whole.type_name().trim_start_matches('*')), ", ", "}")
        } else {
            (open.to_string(), " ", close)
        };
        self.buffer.push(&open);
        for (index, (label, item)) in items.enumerate() {
            if self.buffer.is_full() {
                return;
            }
            if index > 0 {
                self.buffer.push(separator);
            }
            self.buffer.push(&label);
            self.value(item, flags, depth + 1);
        }
        self.buffer.push(close);
    }

    /// Writes a formatted scalar, or Go's bad-verb error if `text` is `None`.
    fn scalar(&mut self, text: Option<String>, value: &Value, flags: &Flags) {
        if let Some(text) = text {
            return self.buffer.push(&text);
        }
        self.buffer.push(&format!("%!{}({}=", flags.verb, value.type_name()));
        let flags = Flags { verb: 'v', ..flags.clone() };
        Printer { buffer: self.buffer, plain: true }.value(value, &flags, 0);
        self.buffer.push(")");
    }
}
