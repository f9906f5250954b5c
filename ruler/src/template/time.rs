//! Times and durations as Go writes and reads them.

mod layout;

use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp, ZonedDateTime};

/// A point in time, seen in a time zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Time(ZonedDateTime);

/// The months by number from 1.
const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// The days of the week by number from 0.
const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// The name that stands behind a number, or Go's text for one without a name.
fn name_of(names: &[&str], index: i64, kind: &str, number: i64) -> String {
    let name = usize::try_from(index).ok().and_then(|index| names.get(index));
    name.map_or_else(|| format!("%!{kind}({number})"), ToString::to_string)
}

pub(super) fn month_name(month: i64) -> String {
    name_of(&MONTHS, month - 1, "Month", month)
}

pub(super) fn weekday_name(weekday: i64) -> String {
    name_of(&WEEKDAYS, weekday, "Weekday", weekday)
}

impl Time {
    /// Go's zero time, which stands for none.
    pub(super) fn zero() -> Self {
        let start = jiff::civil::date(1, 1, 1).to_zoned_datetime(TimeZone::UTC);
        Self(start.unwrap_or_else(|_| Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC)))
    }

    /// A time in UTC; the nearest that there is if the year has more than four digits.
    pub(super) fn from_milliseconds(milliseconds: i64) -> Self {
        let nearest = if milliseconds < 0 { Timestamp::MIN } else { Timestamp::MAX };
        let time = Timestamp::from_millisecond(milliseconds).unwrap_or(nearest);
        Self(time.to_zoned_datetime(TimeZone::UTC))
    }

    /// The same time in another zone, if its name is known.
    pub(super) fn in_zone(&self, name: &str) -> Result<Self, String> {
        let zone = match name {
            "" | "UTC" | "Local" => TimeZone::UTC,
            // The database is part of the program, so that all nodes write the same.
            name => TimeZoneDatabase::bundled().get(name).map_err(|_| format!("unknown time zone {name}"))?,
        };
        Ok(Self(self.0.with_time_zone(zone)))
    }

    pub(super) fn is_zero(&self) -> bool {
        self.0.timestamp() == Self::zero().0.timestamp()
    }

    pub(super) fn nanoseconds(&self) -> i128 {
        self.0.timestamp().as_nanosecond()
    }

    /// This time and a duration; the nearest time that there is.
    pub(super) fn add(&self, nanoseconds: i64) -> Self {
        let sum = self.0.saturating_add(SignedDuration::from_nanos(nanoseconds));
        Self(sum)
    }

    /// Year, month, day, hour, minute, second, nanosecond, day of the week and of the year.
    pub(super) fn part(&self, name: &str) -> Option<i64> {
        let time = &self.0;
        Some(match name {
            "Year" => time.year().into(),
            "Month" => time.month().into(),
            "Day" => time.day().into(),
            "Hour" => time.hour().into(),
            "Minute" => time.minute().into(),
            "Second" => time.second().into(),
            "Nanosecond" => time.subsec_nanosecond().into(),
            "Weekday" => time.weekday().to_sunday_zero_offset().into(),
            "YearDay" => time.day_of_year().into(),
            _ => return None,
        })
    }

    /// Hours and minutes of the zone east of UTC, in seconds, and its short name.
    fn zone(&self) -> (i32, String) {
        let info = self.0.time_zone().to_offset_info(self.0.timestamp());
        let (seconds, name) = (info.offset().seconds(), info.abbreviation().to_string());
        // An offset without a place has no name.
        let is_unnamed = seconds != 0 && self.0.time_zone().iana_name().is_none();
        (seconds, if is_unnamed { layout::format_offset(seconds, "-0700") } else { name })
    }

    /// The time in a layout that shows how Go's reference time would look in it.
    pub(super) fn format(&self, layout: &str) -> String {
        layout::format(self, layout)
    }

    /// Reads a time in UTC.
    pub(super) fn parse(layout: &str, text: &str) -> Result<Self, String> {
        layout::parse(layout, text)
    }
}

impl std::fmt::Display for Time {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.format("2006-01-02 15:04:05.999999999 -0700 MST"))
    }
}

/// A duration as Go writes it: `1h30m0s`, `1.5s`, `20ms`.
pub(super) fn format_duration(nanoseconds: i64) -> String {
    let sign = if nanoseconds < 0 { "-" } else { "" };
    let magnitude = nanoseconds.unsigned_abs();
    let fraction = |unit: u64| {
        let digits = unit.ilog10() as usize;
        let fraction = format!("{:0digits$}", magnitude % unit);
        let fraction = fraction.trim_end_matches('0');
        if fraction.is_empty() || digits == 0 { String::new() } else { format!(".{fraction}") }
    };
    match magnitude {
        0 => "0s".into(),
        1..1_000 => format!("{sign}{magnitude}ns"),
        1_000..1_000_000 => format!("{sign}{}{}µs", magnitude / 1_000, fraction(1_000)),
        1_000_000..1_000_000_000 => format!("{sign}{}{}ms", magnitude / 1_000_000, fraction(1_000_000)),
        _ => {
            let seconds = magnitude / 1_000_000_000;
            let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
            let hours_text = if hours > 0 { format!("{hours}h") } else { String::new() };
            let minutes_text = if hours > 0 || minutes > 0 { format!("{minutes}m") } else { String::new() };
            format!("{sign}{hours_text}{minutes_text}{}{}s", seconds % 60, fraction(1_000_000_000))
        }
    }
}
