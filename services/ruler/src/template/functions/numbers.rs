//! The `humanize` family of template functions, and conversions of numbers to times and durations.

use saturn_promql::quote;

use crate::template::print::format_float;
use crate::template::time::Time;
use crate::template::value::{IntegerKind, TextKind, Value};

/// Formats a value with four significant digits.
fn short(value: f64) -> String {
    format_float(value, 'g', Some(4))
}

/// Converts a number, numeric string or duration to a float.
#[expect(clippy::cast_precision_loss, reason = "as in Go")]
pub(super) fn to_float(value: &Value) -> Result<f64, String> {
    match value {
        Value::Float(number) => Ok(*number),
        Value::Text(TextKind::Plain, text) => parse_float(text),
        Value::Integer(IntegerKind::Int | IntegerKind::Int64, number) => Ok(*number as f64),
        Value::Integer(IntegerKind::Duration, nanoseconds) => {
            Ok((nanoseconds / 1_000_000_000) as f64 + (nanoseconds % 1_000_000_000) as f64 / 1e9)
        }
        Value::Nil | Value::Missing => Err("can't convert <nil> to float".into()),
        _ => Err(format!("can't convert {} to float", value.type_name())),
    }
}

/// Go's `ParseFloat`.
fn parse_float(text: &str) -> Result<f64, String> {
    let problem = |what: &str| format!("strconv.ParseFloat: parsing {}: {what}", quote(text));
    let magnitude = text.strip_prefix(['+', '-']).unwrap_or(text).to_ascii_lowercase();
    let is_named = matches!(magnitude.as_str(), "inf" | "infinity" | "nan");
    let signed_nan = magnitude == "nan" && magnitude.len() != text.len();
    let value: f64 = text.parse().map_err(|_| problem("invalid syntax"))?;
    if signed_nan {
        return Err(problem("invalid syntax"));
    }
    if value.is_infinite() && !is_named { Err(problem("value out of range")) } else { Ok(value) }
}

/// Formats a number with an SI prefix: `k`, `M` and so on for large values, and `m`, `u` and so on for small
/// ones.
pub(super) fn humanize(mut value: f64) -> String {
    if value == 0.0 || !value.is_finite() {
        return short(value);
    }
    if value.abs() >= 1.0 {
        return with_prefix(value, 1000.0, &["k", "M", "G", "T", "P", "E", "Z", "Y"]);
    }
    let prefix = scale_up(&mut value);
    short(value) + prefix
}

pub(super) fn humanize_1024(value: f64) -> String {
    if value.abs() <= 1.0 || !value.is_finite() {
        return short(value);
    }
    with_prefix(value, 1024.0, &["ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi"])
}

fn with_prefix(mut value: f64, factor: f64, prefixes: &[&'static str]) -> String {
    let mut prefix = "";
    for next in prefixes {
        if value.abs() < factor {
            break;
        }
        (prefix, value) = (next, value / factor);
    }
    short(value) + prefix
}

/// Scales a small number up until its magnitude is at least 1, and returns the matching SI prefix.
fn scale_up(value: &mut f64) -> &'static str {
    let mut prefix = "";
    for next in ["m", "u", "n", "p", "f", "a", "z", "y"] {
        if value.abs() >= 1.0 {
            break;
        }
        (prefix, *value) = (next, *value * 1000.0);
    }
    prefix
}

#[expect(clippy::cast_possible_truncation, reason = "whole seconds are wanted")]
pub(super) fn humanize_duration(mut value: f64) -> String {
    if !value.is_finite() {
        return short(value);
    }
    if value == 0.0 {
        return short(value) + "s";
    }
    if value.abs() < 1.0 {
        let prefix = scale_up(&mut value);
        return format!("{}{prefix}s", short(value));
    }
    let sign = if value < 0.0 { "-" } else { "" };
    let whole = value.abs() as i64;
    let (days, hours, minutes, seconds) = (whole / 86400, whole / 3600 % 24, whole / 60 % 60, whole % 60);
    if days != 0 {
        format!("{sign}{days}d {hours}h {minutes}m {seconds}s")
    } else if hours != 0 {
        format!("{sign}{hours}h {minutes}m {seconds}s")
    } else if minutes != 0 {
        format!("{sign}{minutes}m {seconds}s")
    } else {
        format!("{sign}{}s", short(value.abs()))
    }
}

pub(super) fn humanize_percentage(value: f64) -> String {
    short(value * 100.0) + "%"
}

pub(super) fn humanize_timestamp(value: f64) -> Result<String, String> {
    if value.is_finite() { Ok(to_time(value)?.to_string()) } else { Ok(short(value)) }
}

/// Converts Unix seconds to a time, truncated to milliseconds.
#[expect(clippy::cast_possible_truncation, reason = "the range is checked first")]
pub(super) fn to_time(seconds: f64) -> Result<Time, String> {
    if !seconds.is_finite() {
        return Err("value is NaN or Inf".into());
    }
    let nanoseconds = seconds * 1e9;
    if !(-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&nanoseconds) {
        let seconds = format_float(seconds, 'g', None);
        return Err(format!(
            "{seconds} cannot be represented as a nanoseconds timestamp since it overflows int64"
        ));
    }
    Ok(Time::from_milliseconds(nanoseconds as i64 / 1_000_000))
}

#[expect(clippy::cast_possible_truncation, reason = "a duration that is too long becomes the longest")]
pub(super) fn to_duration(seconds: f64) -> Value {
    Value::Integer(IntegerKind::Duration, (seconds * 1e9) as i64)
}
