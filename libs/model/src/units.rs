//! Formats sizes and durations for messages that users read, and parses sizes.

use std::time::Duration;

const BYTE_UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

const DAY_MS: u128 = 24 * 60 * 60 * 1000;

/// The units of a Prometheus duration, with their lengths in milliseconds.
const DURATION_UNITS: [(&str, u128); 7] = [
    ("y", 365 * DAY_MS),
    ("w", 7 * DAY_MS),
    ("d", DAY_MS),
    ("h", 60 * 60 * 1000),
    ("m", 60 * 1000),
    ("s", 1000),
    ("ms", 1),
];

/// Formats a size in binary units with at most one decimal place: `512 B`, `1.5 GiB`, `256 MiB`.
pub fn format_bytes(bytes: u64) -> String {
    let mut power = 0;
    let mut tenths = u128::from(bytes) * 10;
    while tenths >= 10 * 1024 {
        power += 1;
        let unit = 1_u128 << (10 * power);
        tenths = (u128::from(bytes) * 10 + unit / 2) / unit;
    }
    let (whole, unit) = (tenths / 10, BYTE_UNITS[power]);
    match tenths % 10 {
        0 => format!("{whole} {unit}"),
        tenth => format!("{whole}.{tenth} {unit}"),
    }
}

/// Parses a size such as `4096`, `4GiB`, `1.5 GiB` or `4Gi`. As in Prometheus, `GB` means the same as `GiB`. A
/// fraction of a byte is dropped.
pub fn parse_bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));

    let unit = unit.to_ascii_lowercase();
    let power = match unit.strip_suffix('b').unwrap_or(&unit) {
        "" => return number.trim_end().parse().ok(),
        prefix => {
            let letter = prefix.strip_suffix('i').unwrap_or(prefix);
            1 + ["k", "m", "g", "t", "p", "e"].iter().position(|known| *known == letter)?
        }
    };

    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(digits.checked_mul(1 << (10 * power))? / divisor).ok()
}

/// Formats a duration as Prometheus does: `250ms`, `15s`, `1h30m`, `1y`.
///
/// Years and weeks are used only if they leave no remainder. Fractions of a millisecond are dropped.
pub fn format_duration(duration: Duration) -> String {
    let mut rest = duration.as_millis();
    if rest == 0 {
        return "0s".to_owned();
    }
    let mut text = String::new();
    for (unit, length) in DURATION_UNITS {
        if rest >= length && (length <= DAY_MS || rest.is_multiple_of(length)) {
            text.push_str(&(rest / length).to_string());
            text.push_str(unit);
            rest %= length;
        }
    }
    text
}

/// Limits an error message, which may quote a tenant's input, to a few kilobytes. The end is kept, because it
/// has the reason and the error ID.
pub fn shorten_message(mut message: String) -> String {
    const KEPT_BYTES: usize = 4 << 10;
    if message.len() > 2 * KEPT_BYTES + 100 {
        let cut =
            message.floor_char_boundary(KEPT_BYTES)..message.floor_char_boundary(message.len() - KEPT_BYTES);
        message.replace_range(cut.clone(), &format!(" [{} bytes omitted] ", cut.len()));
        message.shrink_to_fit();
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_use_the_largest_unit_that_fits() {
        for (bytes, expected) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1 KiB"),
            ((1 << 20) - 1, "1 MiB"),
            (256 << 20, "256 MiB"),
            (3 << 29, "1.5 GiB"),
            (u64::MAX, "16 EiB"),
        ] {
            assert_eq!(format_bytes(bytes), expected);
        }
    }

    #[test]
    fn sizes_are_parsed_with_and_without_a_unit() {
        for text in ["4294967296", "4294967296 B", "4GiB", " 4 GiB ", "4\u{a0}GiB", "4Gi", "4gb", "4096.0M"] {
            assert_eq!(parse_bytes(text), Some(4 << 30), "{text}");
        }
        assert_eq!(parse_bytes("1.5 KiB"), Some(1536));
        for text in ["", "GiB", "1.5", "1,5 GiB", "-1KiB", "1.2.3KiB", "4 iB", "4 GiBs", "1e3", "16 EiB"] {
            assert_eq!(parse_bytes(text), None, "{text}");
        }
    }

    #[test]
    fn durations_are_written_as_in_prometheus() {
        const DAY: u64 = 86_400_000;
        for (milliseconds, expected) in [
            (0, "0s"),
            (250, "250ms"),
            (1500, "1s500ms"),
            (15_000, "15s"),
            (5_400_000, "1h30m"),
            (14 * DAY, "2w"),
            (30 * DAY, "30d"),
            (365 * DAY, "1y"),
            (400 * DAY, "400d"),
        ] {
            assert_eq!(format_duration(Duration::from_millis(milliseconds)), expected);
        }
    }
}
