//! Parses and formats Prometheus durations, such as `1h30m`, `5m`, `250ms` and `0`.
//!
//! A year is always 365 days and a week 7 days. Source: `model.ParseDuration` and `Duration.String` in
//! prometheus/common.

/// The units in milliseconds, from largest to smallest. A duration must list them in this order.
const UNITS: [(&str, i64); 7] = [
    ("y", 365 * 86_400_000),
    ("w", 7 * 86_400_000),
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Maximum duration: the number of nanoseconds must fit in 63 bits.
const DURATION_MS_MAX: i64 = i64::MAX / 1_000_000;

/// An error from parsing a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDuration {
    /// The string is empty.
    #[error("empty duration string")]
    Empty,
    /// The string is not in duration syntax.
    #[error("not a valid duration string: {text:?}")]
    Malformed {
        /// The input.
        text: String,
    },
    /// The string has an unknown unit.
    #[error("unknown unit {unit:?} in duration {text:?}")]
    UnknownUnit {
        /// The unknown unit.
        unit: String,
        /// The input.
        text: String,
    },
    /// The duration exceeds 292 years.
    #[error("duration out of range")]
    OutOfRange,
}

/// Parses a Prometheus duration as milliseconds.
pub fn parse_duration(text: &str) -> Result<i64, InvalidDuration> {
    match text {
        "" => return Err(InvalidDuration::Empty),
        "0" => return Ok(0),
        _ => {}
    }
    let malformed = || InvalidDuration::Malformed { text: text.into() };
    let mut rest = text;
    let mut total_ms: i64 = 0;
    let mut next_unit = 0;
    while !rest.is_empty() {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let letters = rest[digits..].bytes().take_while(|byte| !byte.is_ascii_digit()).count();
        if digits == 0 || letters == 0 {
            return Err(malformed());
        }
        let (number, unit) = (&rest[..digits], &rest[digits..digits + letters]);
        let Some(index) = UNITS.iter().position(|(name, _)| *name == unit) else {
            return Err(InvalidDuration::UnknownUnit { unit: unit.into(), text: text.into() });
        };
        if index < next_unit {
            return Err(malformed());
        }
        next_unit = index + 1;
        let number: i64 = number.parse().map_err(|_| InvalidDuration::OutOfRange)?;
        total_ms = number
            .checked_mul(UNITS[index].1)
            .and_then(|part| total_ms.checked_add(part))
            .filter(|total| *total <= DURATION_MS_MAX)
            .ok_or(InvalidDuration::OutOfRange)?;
        rest = &rest[digits + letters..];
    }
    Ok(total_ms)
}

/// Formats milliseconds as a Prometheus duration, with a leading `-` if negative. Years and weeks are used
/// only if they leave no remainder.
pub fn format_duration(milliseconds: i64) -> String {
    let sign = if milliseconds < 0 { "-" } else { "" };
    sign.to_owned()
        + &saturn_model::format_duration(std::time::Duration::from_millis(milliseconds.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_like_prometheus() {
        for (text, want) in [
            ("0", 0),
            ("0s", 0),
            ("5m", 300_000),
            ("1h30m", 5_400_000),
            ("1m30ms", 60_030),
            ("4s180ms", 4_180),
            ("1y", 365 * 86_400_000),
            ("2w3d", 17 * 86_400_000),
        ] {
            assert_eq!(parse_duration(text), Ok(want), "{text}");
        }
        for text in ["", "1", "5mm", "5m1h", "5m1m", "1.5h", "-1m", "m", "5m 1s", "5y1hs", "300y"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_unit_ends_at_the_next_digit() {
        let error = |text| parse_duration(text).expect_err("no duration").to_string();
        assert_eq!(error("5 minutes"), r#"unknown unit " minutes" in duration "5 minutes""#);
        assert_eq!(error("1.5m"), r#"unknown unit "." in duration "1.5m""#);
        assert_eq!(error("5\u{20ac}"), "unknown unit \"\u{20ac}\" in duration \"5\u{20ac}\"");
    }

    #[test]
    fn formats_like_prometheus() {
        for (milliseconds, want) in [
            (0, "0s"),
            (324_000, "5m24s"),
            (86_400_000, "1d"),
            (8 * 86_400_000, "8d"),
            (14 * 86_400_000, "2w"),
            (365 * 86_400_000, "1y"),
            (-60_000, "-1m"),
            (1_500, "1s500ms"),
        ] {
            assert_eq!(format_duration(milliseconds), want);
        }
    }

    proptest! {
        #[test]
        fn durations_round_trip(milliseconds in 0..=DURATION_MS_MAX) {
            prop_assert_eq!(parse_duration(&format_duration(milliseconds)), Ok(milliseconds));
        }
    }
}
