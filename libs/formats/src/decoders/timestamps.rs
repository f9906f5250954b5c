//! Converts timestamps to milliseconds, and detects those that a client sent in the wrong unit.

/// The units of Unix timestamps, each with its number of nanoseconds.
const UNITS: [(&str, i64); 4] =
    [("seconds", 1_000_000_000), ("milliseconds", 1_000_000), ("microseconds", 1000), ("nanoseconds", 1)];
const DAY_MS: i64 = 24 * 3_600_000;
/// A timestamp is plausible from this long ago until a day from now.
const PLAUSIBLE_AGE_MS: i64 = 10 * 365 * DAY_MS;

/// Converts seconds to whole milliseconds. It adds a microsecond, because the nearest float may lie slightly
/// below a decimal number.
pub(super) fn seconds_to_ms(seconds: f64) -> i64 {
    (seconds * 1000.0 + 0.001).floor() as i64
}

/// Converts a Unix timestamp to milliseconds, and infers its unit from its magnitude.
pub(super) fn infer_ms(time: i64) -> i64 {
    match time.unsigned_abs().checked_ilog10().unwrap_or(0) {
        ..11 => time * 1000,
        11..14 => time,
        14..17 => time.div_euclid(1000),
        17.. => time.div_euclid(1_000_000),
    }
}

/// Like [`infer_ms`], for a timestamp that may have a fraction.
pub(super) fn infer_float_ms(time: f64) -> i64 {
    if time < 1e11 { seconds_to_ms(time) } else { infer_ms(time as i64) }
}

/// Converts a timestamp that should be in seconds. One that is evidently in another unit is converted from
/// that.
pub(super) fn probably_seconds_to_ms(time: f64, now_ms: i64) -> i64 {
    match WrongUnit::detect(time as i64, 1_000_000_000, now_ms) {
        Some(_) => infer_float_ms(time),
        None => seconds_to_ms(time),
    }
}

/// A timestamp that is implausible in the unit of its protocol, but recent in another unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("timestamp {time} appears to be in {actual}: expected {expected} (err-saturn-timestamp-unit)")]
pub struct WrongUnit {
    time: i64,
    expected: &'static str,
    actual: &'static str,
}

impl WrongUnit {
    /// Checks a timestamp whose unit should be `unit_ns` nanoseconds. Others that are merely old pass, because
    /// test data often begins at the Unix epoch.
    #[inline]
    pub fn detect(time: i64, unit_ns: i64, now_ms: i64) -> Option<Self> {
        // Nearly all timestamps end here.
        if time
            .checked_mul(unit_ns)
            .is_some_and(|ns| (Self::passes_from_ms(now_ms)..=now_ms + DAY_MS).contains(&(ns / 1_000_000)))
        {
            return None;
        }
        let recent = i128::from((now_ms - PLAUSIBLE_AGE_MS).max(PLAUSIBLE_AGE_MS)) * 1_000_000
            ..=i128::from(now_ms + DAY_MS) * 1_000_000;
        let is_recent = |unit_ns: i64| recent.contains(&(i128::from(time) * i128::from(unit_ns)));
        let (expected, _) = UNITS.into_iter().find(|(_, ns)| *ns == unit_ns)?;
        let (actual, _) = UNITS.into_iter().find(|(_, ns)| *ns != unit_ns && is_recent(*ns))?;
        Some(Self { time, expected, actual })
    }

    /// The timestamp in milliseconds, converted from the unit that it appears to be in.
    pub fn corrected_ms(self) -> i64 {
        infer_ms(self.time)
    }

    /// From this time up to the present, every timestamp in milliseconds passes.
    pub fn passes_from_ms(now_ms: i64) -> i64 {
        now_ms / 2
    }

    /// Checks a timestamp in milliseconds.
    #[inline]
    pub fn detect_ms(time_ms: i64, now_ms: i64) -> Option<Self> {
        Self::detect(time_ms, 1_000_000, now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    #[test]
    fn every_other_unit_is_detected() {
        for (expected, unit_ns) in UNITS {
            for (actual, sent_ns) in UNITS {
                let time = (NOW_MS - DAY_MS) * 1_000_000 / sent_ns;
                let wanted = (expected != actual).then_some(WrongUnit { time, expected, actual });
                assert_eq!(WrongUnit::detect(time, unit_ns, NOW_MS), wanted);
            }
        }
    }

    #[test]
    fn old_timestamps_are_accepted() {
        for time_ms in [0, 1, 1_800_000, 7 * DAY_MS, 365 * DAY_MS, 900_000_000_000] {
            assert_eq!(WrongUnit::detect_ms(time_ms, NOW_MS), None, "{time_ms}");
        }
        assert!(WrongUnit::detect_ms(NOW_MS / 1000, NOW_MS).is_some());
    }
}
