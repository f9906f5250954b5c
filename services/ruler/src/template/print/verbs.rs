//! Applies `fmt` verbs to strings, numbers and booleans. Each function returns `None` if the verb does not
//! apply to the type.

use std::fmt::Write;

use saturn_promql::{is_printable, quote, quote_as};

use super::float::format_float;

/// A verb with its flags, width and precision.
#[derive(Clone, Debug, Default)]
pub(super) struct Flags {
    pub(super) verb: char,
    pub(super) width: Option<usize>,
    pub(super) precision: Option<usize>,
    pub(super) minus: bool,
    pub(super) plus: bool,
    pub(super) sharp: bool,
    pub(super) space: bool,
    pub(super) zero: bool,
    /// `%+v`: prints the field names of structs.
    pub(super) plus_value: bool,
    /// `%#v`: prints the value in Go syntax.
    pub(super) go_syntax: bool,
}

impl Flags {
    /// `%v`
    pub(super) const VALUE: Self = Self {
        verb: 'v',
        width: None,
        precision: None,
        minus: false,
        plus: false,
        sharp: false,
        space: false,
        zero: false,
        plus_value: false,
        go_syntax: false,
    };
}

/// Pads a string to the width.
pub(super) fn pad(text: &str, flags: &Flags) -> String {
    let missing = flags.width.unwrap_or(0).saturating_sub(text.chars().count());
    if flags.minus {
        return format!("{text}{}", " ".repeat(missing));
    }
    let fill = if flags.zero { "0" } else { " " };
    format!("{}{text}", fill.repeat(missing))
}

/// Pads with spaces, for values that already include their zeros or cannot be padded with zeros.
fn pad_with_spaces(text: &str, flags: &Flags) -> String {
    pad(text, &Flags { zero: false, ..flags.clone() })
}

pub(super) fn boolean(value: bool, flags: &Flags) -> Option<String> {
    matches!(flags.verb, 't' | 'v').then(|| pad(if value { "true" } else { "false" }, flags))
}

pub(super) fn string(text: &str, flags: &Flags) -> Option<String> {
    let cut = || {
        let end = flags.precision.and_then(|precision| text.char_indices().nth(precision));
        end.map_or(text, |(end, _)| &text[..end])
    };
    match flags.verb {
        'v' if flags.go_syntax => Some(pad(&quote(cut()), flags)),
        'v' | 's' => Some(pad(cut(), flags)),
        'q' if flags.sharp && !cut().contains(|c: char| c == '`' || (c.is_control() && c != '\t')) => {
            Some(pad(&format!("`{}`", cut()), flags))
        }
        'q' if flags.plus => Some(pad(&quote_as(cut(), '"', is_visible_ascii), flags)),
        'q' => Some(pad(&quote(cut()), flags)),
        'x' | 'X' => Some(hexadecimal(text, flags)),
        _ => None,
    }
}

/// Formats the bytes of a string as hexadecimal.
fn hexadecimal(text: &str, flags: &Flags) -> String {
    let prefix = if flags.sharp { "0x" } else { "" };
    let length = flags.precision.map_or(text.len(), |precision| precision.min(text.len()));
    let mut digits = String::with_capacity(2 * length);
    for (index, byte) in text.bytes().take(length).enumerate() {
        if index > 0 && flags.space {
            digits.push(' ');
        }
        if index == 0 || flags.space {
            digits.push_str(prefix);
        }
        // Writing to a string does not fail.
        let _ = write!(digits, "{byte:02x}");
    }
    let digits = if flags.verb == 'X' { digits.to_uppercase() } else { digits };
    pad(&digits, flags)
}

pub(super) fn integer(value: i64, unsigned: bool, flags: &Flags) -> Option<String> {
    let magnitude = value.unsigned_abs();
    let digits = match flags.verb {
        'v' if flags.go_syntax && unsigned => format!("0x{magnitude:x}"),
        'v' | 'd' => magnitude.to_string(),
        'b' => format!("{magnitude:b}"),
        'o' | 'O' => format!("{magnitude:o}"),
        'x' => format!("{magnitude:x}"),
        'X' => format!("{magnitude:X}"),
        'c' => return Some(pad(&character(value).to_string(), flags)),
        'q' if flags.plus => {
            return Some(pad(&quote_as(character(value).to_string(), '\'', is_visible_ascii), flags));
        }
        'q' => return Some(pad(&quote_as(character(value).to_string(), '\'', is_printable), flags)),
        'U' => return Some(unicode(value, flags)),
        _ => return None,
    };
    let sign = match (value < 0, flags.plus, flags.space) {
        (true, ..) => "-",
        (_, true, _) => "+",
        (_, _, true) => " ",
        _ => "",
    };
    if flags.precision == Some(0) && value == 0 {
        return Some(pad_with_spaces("", flags));
    }
    let zeros = match (flags.precision, flags.width) {
        (Some(precision), _) => precision,
        (None, Some(width)) if flags.zero && !flags.minus => width - sign.len().min(width),
        _ => 0,
    };
    let digits = format!("{}{digits}", "0".repeat(zeros.saturating_sub(digits.len())));
    let prefix = match flags.verb {
        'O' => "0o",
        'b' if flags.sharp => "0b",
        'o' if flags.sharp && !digits.starts_with('0') => "0",
        'x' if flags.sharp => "0x",
        'X' if flags.sharp => "0X",
        _ => "",
    };
    Some(pad_with_spaces(&format!("{sign}{prefix}{digits}"), flags))
}

fn character(code: i64) -> char {
    u32::try_from(code).ok().and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER)
}

/// Formats like `U+0041`. The `#` flag appends the character itself.
fn unicode(code: i64, flags: &Flags) -> String {
    let digits = flags.precision.unwrap_or(0).max(4);
    let shown = if flags.sharp { format!(" '{}'", character(code)) } else { String::new() };
    pad_with_spaces(&format!("U+{code:0digits$X}{shown}"), flags)
}

pub(super) fn float(value: f64, flags: &Flags) -> Option<String> {
    let digits = match flags.verb {
        'v' => format_float(value, 'g', flags.precision),
        'g' | 'G' | 'x' | 'X' => format_float(value, flags.verb, flags.precision),
        'e' | 'E' | 'f' | 'F' => format_float(value, flags.verb, flags.precision.or(Some(6))),
        _ => return None,
    };
    let (sign, digits) = match digits.strip_prefix(['-', '+']) {
        Some(rest) if digits.starts_with('-') => ("-", rest),
        rest => (if flags.plus { "+" } else { "" }, rest.unwrap_or(&digits)),
    };
    let sign = if sign.is_empty() && flags.space { " " } else { sign };
    if !value.is_finite() {
        // Infinity always has a sign.
        let sign = if value == f64::INFINITY && sign.is_empty() { "+" } else { sign };
        return Some(pad_with_spaces(&format!("{sign}{digits}"), flags));
    }
    if flags.zero && !flags.minus {
        let width = flags.width.unwrap_or(0).saturating_sub(sign.len());
        return Some(format!("{sign}{}", pad(digits, &Flags { width: Some(width), ..flags.clone() })));
    }
    Some(pad(&format!("{sign}{digits}"), flags))
}

fn is_visible_ascii(c: char) -> bool {
    c.is_ascii() && is_printable(c)
}
