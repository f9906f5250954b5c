//! Go's `Sprintf`: parses format strings and applies their verbs.

use super::verbs::Flags;
use super::{Buffer, Printer};
use crate::template::value::{IntegerKind, Value};

/// Maximum width and precision.
const SIZE_MAX: usize = 1_000_000;

/// Formats values according to a format string. As in Go, format errors are embedded in the output.
pub(in crate::template) fn sprintf(format: &str, values: &[Value]) -> Result<String, String> {
    let mut buffer = Buffer::default();
    let mut parser = FormatParser { rest: format, values, next: 0, reordered: false, is_index_valid: true };
    while let Some(at) = parser.rest.find('%') {
        buffer.push(&parser.rest[..at]);
        parser.rest = &parser.rest[at + 1..];
        parser.verb(&mut buffer);
        if buffer.is_full() {
            break;
        }
    }
    buffer.push(parser.rest);
    if !parser.reordered && parser.next < values.len() {
        buffer.push("%!(EXTRA ");
        for (index, value) in values[parser.next..].iter().enumerate() {
            if index > 0 {
                buffer.push(", ");
            }
            if !matches!(value, Value::Missing | Value::Nil) {
                buffer.push(&format!("{}=", value.type_name()));
            }
            Printer { buffer: &mut buffer, plain: false }.value(value, &Flags::VALUE, 0);
        }
        buffer.push(")");
    }
    buffer.finish()
}

struct FormatParser<'a> {
    rest: &'a str,
    values: &'a [Value],
    /// The index of the value for the next verb.
    next: usize,
    /// Whether an explicit index such as `%[1]d` was used, which disables the check for extra values.
    reordered: bool,
    /// Whether the indexes of the current verb are valid.
    is_index_valid: bool,
}

impl FormatParser<'_> {
    /// Parses the flags and verb after a `%`, and writes the formatted value.
    fn verb(&mut self, buffer: &mut Buffer) {
        let mut flags = Flags::default();
        self.is_index_valid = true;
        while let Some(sign) = self.rest.chars().next().filter(|c| "#0+- ".contains(*c)) {
            match sign {
                '#' => flags.sharp = true,
                '0' => flags.zero = true,
                '+' => flags.plus = true,
                '-' => flags.minus = true,
                _ => flags.space = true,
            }
            self.rest = &self.rest[1..];
        }
        let mut indexed = self.index();
        if let Some(rest) = self.rest.strip_prefix('*') {
            self.rest = rest;
            match self.size_value() {
                Some(width) => {
                    flags.width = usize::try_from(width.unsigned_abs()).ok();
                    flags.minus |= width < 0;
                }
                None => buffer.push("%!(BADWIDTH)"),
            }
            indexed = false;
        } else {
            flags.width = self.size();
            self.is_index_valid &= !(indexed && flags.width.is_some());
        }
        if let Some(rest) = self.rest.strip_prefix('.') {
            self.rest = rest;
            self.is_index_valid &= !indexed;
            indexed = self.index();
            if let Some(rest) = self.rest.strip_prefix('*') {
                self.rest = rest;
                flags.precision = self.size_value().and_then(|precision| usize::try_from(precision).ok());
                if flags.precision.is_none() {
                    buffer.push("%!(BADPREC)");
                }
                indexed = false;
            } else {
                flags.precision = Some(self.size().unwrap_or(0));
            }
        }
        if !indexed {
            self.index();
        }
        let Some(verb) = self.rest.chars().next() else { return buffer.push("%!(NOVERB)") };
        self.rest = &self.rest[verb.len_utf8()..];
        self.write(buffer, verb, flags);
    }

    fn write(&mut self, buffer: &mut Buffer, verb: char, mut flags: Flags) {
        flags.verb = verb;
        if verb == '%' {
            return buffer.push("%");
        }
        if !self.is_index_valid {
            return buffer.push(&format!("%!{verb}(BADINDEX)"));
        }
        let Some(value) = self.values.get(self.next) else {
            return buffer.push(&format!("%!{verb}(MISSING)"));
        };
        self.next += 1;
        if verb == 'v' {
            (flags.go_syntax, flags.sharp) = (flags.sharp, false);
            (flags.plus_value, flags.plus) = (flags.plus, false);
        }
        if verb == 'T' {
            let name = if matches!(value, Value::Nil) { "<nil>" } else { value.type_name() };
            flags.verb = 's';
            return Printer { buffer, plain: false }.value(&Value::text(name), &flags, 0);
        }
        Printer { buffer, plain: false }.value(value, &flags, 0);
    }

    /// Parses an argument index such as `[2]`, if there is one.
    fn index(&mut self) -> bool {
        let Some(inner) = self.rest.strip_prefix('[') else { return false };
        self.reordered = true;
        let Some((number, rest)) = inner.split_once(']') else {
            (self.rest, self.is_index_valid) = (inner, false);
            return false;
        };
        self.rest = rest;
        let index = number.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        match index.filter(|index| *index < self.values.len()) {
            Some(index) => self.next = index,
            None => self.is_index_valid = false,
        }
        index.is_some()
    }

    /// Parses a width or precision.
    fn size(&mut self) -> Option<usize> {
        let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let size = self.rest[..digits].parse().ok().filter(|size| *size <= SIZE_MAX);
        self.rest = &self.rest[digits..];
        size
    }

    /// Takes a width or precision from the next value, for `*`.
    fn size_value(&mut self) -> Option<i64> {
        let value = self.values.get(self.next)?;
        self.next += 1;
        match value {
            Value::Integer(IntegerKind::Int | IntegerKind::Int64 | IntegerKind::Byte, size) => {
                Some(*size).filter(|size| size.unsigned_abs() <= SIZE_MAX as u64)
            }
            _ => None,
        }
    }
}
