//! Formats floats as Go's `strconv.FormatFloat` does.

/// Maximum number of fraction digits that can be non-zero. The smallest float has 1074.
const FRACTION_DIGITS_MAX: usize = 1074;

/// Formats a number with one of the verbs `e`, `E`, `f`, `g`, `G`, `x` and `X`. Without a precision, it uses
/// the fewest digits that round-trip.
pub(in crate::template) fn format_float(value: f64, verb: char, precision: Option<usize>) -> String {
    if value.is_nan() {
        return "NaN".into();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.into();
    }
    let text = match verb {
        'f' | 'F' => match precision {
            None => value.to_string(),
            Some(digits) => fixed(digits, |digits| format!("{value:.digits$}")),
        },
        'e' | 'E' => exponential(value, precision),
        'x' | 'X' => hexadecimal(value),
        _ => general(value, precision),
    };
    if verb.is_ascii_uppercase() { text.to_uppercase() } else { text }
}

/// Formats at most [`FRACTION_DIGITS_MAX`] digits with `write`, and pads the rest with zeros.
fn fixed(digits: usize, write: impl Fn(usize) -> String) -> String {
    let written = digits.min(FRACTION_DIGITS_MAX);
    write(written) + &"0".repeat(digits - written)
}

/// Splits Rust's exponential notation into mantissa and exponent.
fn split(text: &str) -> (&str, i32) {
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
    (mantissa, exponent.parse().unwrap_or(0))
}

/// Joins a mantissa and an exponent, which gets a sign and at least two digits.
fn join(mantissa: &str, exponent: i32) -> String {
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{mantissa}e{sign}{:02}", exponent.abs())
}

fn exponential(value: f64, precision: Option<usize>) -> String {
    let Some(digits) = precision else {
        let text = format!("{value:e}");
        let (mantissa, exponent) = split(&text);
        return join(mantissa, exponent);
    };
    let text = format!("{value:.*e}", digits.min(FRACTION_DIGITS_MAX));
    let (mantissa, exponent) = split(&text);
    join(&fixed(digits, |_| mantissa.to_string()), exponent)
}

fn general(value: f64, precision: Option<usize>) -> String {
    let digits = precision.map(|digits| digits.clamp(1, FRACTION_DIGITS_MAX));
    let text = digits.map_or_else(|| format!("{value:e}"), |digits| format!("{value:.*e}", digits - 1));
    let (mantissa, exponent) = split(&text);
    let mantissa =
        if mantissa.contains('.') { mantissa.trim_end_matches('0').trim_end_matches('.') } else { mantissa };
    let limit = digits.map_or(6, |digits| i32::try_from(digits).unwrap_or(i32::MAX));
    if value != 0.0 && !(-4..limit).contains(&exponent) {
        return join(mantissa, exponent);
    }
    let written = mantissa.bytes().filter(u8::is_ascii_digit).count();
    let fraction = i32::try_from(written).unwrap_or(i32::MAX) - 1 - exponent;
    // Format the rounded number, because the original value could produce extra digits.
    let rounded: f64 = text.parse().unwrap_or(value);
    format!("{rounded:.*}", usize::try_from(fraction).unwrap_or(0))
}

/// Formats like `0x1.8p+01`: a hexadecimal mantissa and a binary exponent.
fn hexadecimal(value: f64) -> String {
    let bits = value.to_bits();
    let sign = if value.is_sign_negative() { "-" } else { "" };
    let (mut fraction, exponent) = (bits & ((1 << 52) - 1), (bits >> 52) & 0x7ff);
    if value == 0.0 {
        return format!("{sign}0x0p+00");
    }
    let mut exponent = i32::try_from(exponent).unwrap_or(0) - 1023;
    if exponent == -1023 {
        // Normalise a subnormal number by shifting its first digit in front of the point.
        let shift = fraction.leading_zeros() - 11;
        fraction = (fraction << shift) & ((1 << 52) - 1);
        exponent = -1022 - i32::try_from(shift).unwrap_or(0);
    }
    let digits = format!("{fraction:013x}");
    let digits = digits.trim_end_matches('0');
    let point = if digits.is_empty() { "" } else { "." };
    let exponent_sign = if exponent < 0 { '-' } else { '+' };
    format!("{sign}0x1{point}{digits}p{exponent_sign}{:02}", exponent.abs())
}
