//! Parses times, ranges and steps as operators type them: `-1h`, `now-5m`, Unix seconds, RFC 3339,
//! `--last 1h`.

use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use saturn_promql::parse_duration;

use crate::terminal::exit::UsageError;

/// The last second of the year 9999. A larger number was probably meant as milliseconds.
const UNIX_SECONDS_MAX: f64 = 253_402_300_799.0;
/// Round step sizes, in seconds.
const STEPS_SECONDS: [i64; 16] =
    [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21_600, 43_200];
const DAY_SECONDS: i64 = 86_400;
/// Maximum number of points per series in the result of a range query without an explicit step.
const POINTS_MAX: i64 = 250;

/// A point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Time {
    /// An offset from now in milliseconds; negative for the past.
    FromNow(i64),
    /// Milliseconds since the Unix epoch.
    At(i64),
}

impl Time {
    pub(crate) fn unix_ms(self, now_ms: i64) -> i64 {
        match self {
            Self::FromNow(offset_ms) => now_ms + offset_ms,
            Self::At(ms) => ms,
        }
    }
}

impl FromStr for Time {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let offset = text.strip_prefix("now").unwrap_or(text);
        if offset.is_empty() && !text.is_empty() {
            return Ok(Self::FromNow(0));
        }
        if let Some(Ok(ms)) = offset.strip_prefix('-').map(parse_duration) {
            return Ok(Self::FromNow(-ms));
        }
        if let Some(Ok(ms)) = offset.strip_prefix('+').map(parse_duration) {
            return Ok(Self::FromNow(ms));
        }
        if let Ok(seconds) = text.parse::<f64>()
            && (0.0..=UNIX_SECONDS_MAX).contains(&seconds)
        {
            return Ok(Self::At((seconds * 1000.0).round() as i64));
        }
        let in_utc = |_| jiff::tz::Offset::UTC.to_timestamp(text.parse()?);
        text.parse::<jiff::Timestamp>().or_else(in_utc).map(|time| Self::At(time.as_millisecond())).map_err(|_| {
            "expected now, a relative time such as -1h or now-1h, Unix seconds, a date such as 2026-01-31, or \
             RFC 3339 such as 2026-01-31T12:00:00Z"
                .to_owned()
        })
    }
}

/// Parses a duration above zero, such as `1h30m`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let ms = parse_duration(text).ok().and_then(|ms| u64::try_from(ms).ok()).filter(|ms| *ms > 0);
    ms.map(Duration::from_millis).ok_or_else(|| "expected a duration such as 30s, 5m, 1h30m or 7d".to_owned())
}

/// Parses a duration that may be `0`.
pub(crate) fn duration_or_zero(text: &str) -> Result<Duration, String> {
    if ["0", "0s"].contains(&text) { Ok(Duration::ZERO) } else { duration(text) }
}

/// Parses a duration, or a number of seconds as in Prometheus's API.
pub(crate) fn step(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    match seconds.filter(|step| step.as_millis() > 0) {
        Some(step) => Ok(step),
        None => duration(text),
    }
}

/// A time range.
#[derive(Args, Debug)]
pub(crate) struct RangeArgs {
    /// Length of the range, such as 30m, 1h or 7d. The range ends at --end, or now.
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "start")]
    last: Option<Duration>,
    /// Start of the range: -1h, now-1h, 1767225600 (Unix seconds) or 2026-01-01T00:00:00Z.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    start: Option<Time>,
    /// End of the range, in the same formats as --start.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    end: Option<Time>,
}

/// The time range of a command for which no times are given.
pub(crate) struct DefaultRange {
    pub(crate) length: Duration,
    /// How long ago the range ends.
    pub(crate) age: Duration,
}

impl DefaultRange {
    pub(crate) const LAST_HOUR: Self = Self { length: Duration::from_secs(3600), age: Duration::ZERO };
}

impl RangeArgs {
    /// Whether the user has given neither a start nor an end.
    pub(crate) fn is_relative(&self) -> bool {
        self.start.is_none() && self.end.is_none()
    }

    /// Whether the user has given no flag at all.
    pub(crate) fn is_default(&self) -> bool {
        self.is_relative() && self.last.is_none()
    }

    /// The start and end of the range in Unix milliseconds.
    pub(crate) fn bounds_ms(&self, default: &DefaultRange) -> Result<(i64, i64), UsageError> {
        let now = now_ms();
        let end = self.end.map_or(now - millis(default.age), |end| end.unix_ms(now));
        let length = self.last.unwrap_or(default.length);
        let start = self.start.map_or(end - millis(length), |start| start.unix_ms(now));
        if start > end {
            let text = format!("the range starts at {}, after its end at {}", rfc3339(start), rfc3339(end));
            return Err(UsageError(text));
        }
        Ok((start, end))
    }
}

/// The shortest round step that gives a range at most [`POINTS_MAX`] points.
pub(crate) fn default_step((start_ms, end_ms): (i64, i64)) -> Duration {
    let least = (end_ms - start_ms + 1000 * POINTS_MAX - 1) / (1000 * POINTS_MAX);
    let step = STEPS_SECONDS.into_iter().find(|step| *step >= least);
    let whole_days = (least + DAY_SECONDS - 1) / DAY_SECONDS * DAY_SECONDS;
    Duration::from_secs(step.unwrap_or(whole_days).unsigned_abs())
}

pub(crate) fn now_ms() -> i64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

pub(crate) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Formats a timestamp as Unix seconds, for Prometheus's API.
pub(crate) fn unix_seconds(ms: i64) -> String {
    format!("{}.{:03}", ms.div_euclid(1000), ms.rem_euclid(1000))
}

/// Formats a timestamp as RFC 3339.
pub(crate) fn rfc3339(ms: i64) -> String {
    jiff::Timestamp::from_millisecond(ms).map_or_else(|_| format!("{ms} ms"), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn times_have_many_forms() {
        let parsed = |text: &str| text.parse::<Time>().map_err(|_| ());
        assert_eq!(parsed("now"), Ok(Time::FromNow(0)));
        assert_eq!(parsed("-1h"), Ok(Time::FromNow(-HOUR_MS)));
        assert_eq!(parsed("now-1h30m"), Ok(Time::FromNow(-HOUR_MS * 3 / 2)));
        assert_eq!(parsed("now+5m"), Ok(Time::FromNow(300_000)));
        assert_eq!(parsed("1435781451.781"), Ok(Time::At(1_435_781_451_781)));
        assert_eq!(parsed("2015-07-01T20:10:51.781Z"), Ok(Time::At(1_435_781_451_781)));
        assert_eq!(
            ["1970-01-02", "1970-01-02 01:00"].map(parsed),
            [24, 25].map(|hours| Ok(Time::At(hours * HOUR_MS)))
        );
        // A negative number without a unit is ambiguous (seconds ago, or before 1970), and milliseconds are
        // rejected.
        for wrong in ["", "1h", "-300", "now-300", "yesterday", "--end", "NaN", "1435781451781"] {
            assert_eq!(parsed(wrong), Err(()), "{wrong}");
        }
    }

    #[test]
    fn range_is_derived_from_the_given_flags() {
        let range = |last, start, end| RangeArgs { last, start, end };
        let bounds = |range: RangeArgs| range.bounds_ms(&DefaultRange::LAST_HOUR).map_err(|e| e.to_string());
        let (start, end) = bounds(range(None, None, None)).expect("the last hour");
        assert!(end - start == HOUR_MS && (now_ms() - end).abs() < 10_000, "{start} to {end}");
        let at = |ms| Some(Time::At(ms));
        assert_eq!(bounds(range(None, None, at(2 * HOUR_MS))), Ok((HOUR_MS, 2 * HOUR_MS)));
        assert_eq!(bounds(range(Some(Duration::from_secs(60)), None, at(60_000))), Ok((0, 60_000)));
        assert_eq!(bounds(range(None, at(5), at(6))), Ok((5, 6)));
        let error = bounds(range(None, at(2000), at(1000))).expect_err("the wrong way round");
        assert!(error.contains("1970-01-01T00:00:02Z, after"), "{error}");
    }

    #[test]
    fn the_step_fits_the_range() {
        let step = |hours: i64| default_step((0, hours * HOUR_MS)).as_secs();
        assert_eq!((step(0), step(1), step(24), step(24 * 30)), (1, 15, 600, 21_600));
        assert_eq!(step(24 * 365), 2 * 86_400);
    }

    #[test]
    fn steps_are_durations_or_seconds() {
        assert_eq!(super::step("15"), Ok(Duration::from_secs(15)));
        assert_eq!(super::step("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(super::step("1m30s"), Ok(Duration::from_secs(90)));
        for wrong in ["0", "0s", "-1", "1 minute", "inf"] {
            assert!(super::step(wrong).is_err(), "{wrong}");
        }
        assert!(duration("15").is_err(), "a duration needs a unit");
    }

    #[test]
    fn seconds_keep_their_fraction() {
        assert_eq!((unix_seconds(1500), unix_seconds(-500)), ("1.500".into(), "-1.500".into()));
    }
}
