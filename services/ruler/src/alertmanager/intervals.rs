//! Time intervals during which routes are muted or active, such as `monday:friday`, `09:00` to `17:00`, in a
//! time zone.
//!
//! A timestamp is in an interval if every field matches, and a field matches if any of its ranges does. The
//! time zone database is bundled with the binary, so that all nodes agree.

use std::sync::OnceLock;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use saturn_formats::yaml::tree::Node;
use saturn_model::TimestampMs;

use super::yaml::{self, Decoder, InvalidConfig, KeyStatus};

const WEEKDAYS: [&str; 7] = ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// A named list of time intervals that routes refer to.
#[derive(Clone, Debug)]
pub struct NamedInterval {
    /// The name that routes use.
    pub name: String,
    /// The intervals. A timestamp matches if it is in any of them.
    pub intervals: Vec<TimeInterval>,
}

/// An inclusive range: first and last value.
type Range = (i64, i64);

/// Parses one range of a field.
type ParseRange = fn(&str) -> Result<Range, String>;

/// A recurring time interval, defined by conditions on the date and time.
#[derive(Clone, Debug, Default)]
pub struct TimeInterval {
    /// Minutes of the day; the end is excluded.
    times: Option<Vec<Range>>,
    weekdays: Option<Vec<Range>>,
    days_of_month: Option<Vec<Range>>,
    months: Option<Vec<Range>>,
    years: Option<Vec<Range>>,
    location: Option<TimeZone>,
}

impl NamedInterval {
    /// Whether `time` is in any of the intervals.
    pub fn contains(&self, time: TimestampMs) -> bool {
        self.intervals.iter().any(|interval| interval.contains(time))
    }

    pub(crate) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        missing_name_error: &str,
    ) -> Result<Self, String> {
        let mut named = Self { name: String::new(), intervals: Vec::new() };
        let complete = decoder.fields(node, "config.plain", |decoder, key, value| {
            match key {
                "name" => named.name = decoder.string(value),
                "time_intervals" => named.intervals = decode_list(decoder, value)?,
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete && named.name.is_empty() { Err(missing_name_error.to_owned()) } else { Ok(named) }
    }
}

/// Parses a standalone list of time intervals.
pub fn parse_intervals(text: &str) -> Result<Vec<TimeInterval>, InvalidConfig> {
    let Some(root) = yaml::parse(text).map_err(InvalidConfig)? else {
        return Ok(Vec::new());
    };
    let mut decoder = Decoder::default();
    let intervals = decode_list(&mut decoder, &root).map_err(InvalidConfig)?;
    decoder.finish().map_err(InvalidConfig)?;
    Ok(intervals)
}

fn decode_list(decoder: &mut Decoder, node: &Node) -> Result<Vec<TimeInterval>, String> {
    decoder.list(node, "[]timeinterval.TimeInterval", TimeInterval::decode)
}

impl TimeInterval {
    fn decode(decoder: &mut Decoder, node: &Node) -> Result<Self, String> {
        let mut interval = Self::default();
        decoder.fields(node, "timeinterval.TimeInterval", |decoder, key, value| {
            let (field, type_name, read): (_, _, ParseRange) = match key {
                "times" => {
                    interval.times = Some(decoder.list(value, "[]timeinterval.TimeRange", time_range)?);
                    return Ok(KeyStatus::Decoded);
                }
                "location" => {
                    interval.location = Some(time_zone(&decoder.string(value))?);
                    return Ok(KeyStatus::Decoded);
                }
                "weekdays" => (&mut interval.weekdays, "[]timeinterval.WeekdayRange", weekdays),
                "days_of_month" => {
                    (&mut interval.days_of_month, "[]timeinterval.DayOfMonthRange", days_of_month)
                }
                "months" => (&mut interval.months, "[]timeinterval.MonthRange", months),
                "years" => (&mut interval.years, "[]timeinterval.YearRange", years),
                _ => return Ok(KeyStatus::Unknown),
            };
            *field = Some(decoder.list(value, type_name, |decoder, item| read(&decoder.string(item)))?);
            Ok(KeyStatus::Decoded)
        })?;
        Ok(interval)
    }

    /// Whether `time` satisfies all conditions.
    pub fn contains(&self, time: TimestampMs) -> bool {
        let Ok(time) = Timestamp::from_millisecond(time.0) else {
            return false;
        };
        let zone = self.location.clone().unwrap_or(TimeZone::UTC);
        let time: DateTime = time.to_zoned_datetime(zone).datetime();
        let minute = i64::from(time.hour()) * 60 + i64::from(time.minute());
        let within = |ranges: &Option<Vec<Range>>, value: i64| match ranges {
            Some(ranges) => ranges.iter().any(|(first, last)| (*first..=*last).contains(&value)),
            None => true,
        };
        within(&self.times, minute)
            && within(&self.weekdays, i64::from(time.date().weekday().to_sunday_zero_offset()))
            && within(&self.months, i64::from(time.month()))
            && within(&self.years, i64::from(time.year()))
            && self.contains_day(i64::from(time.day()), i64::from(time.date().days_in_month()))
    }

    /// Negative days count from the end of the month. Ranges are clamped to the length of the month.
    fn contains_day(&self, day: i64, days: i64) -> bool {
        let Some(ranges) = &self.days_of_month else {
            return true;
        };
        let resolve = |day: i64| if day < 0 { days + day + 1 } else { day };
        ranges.iter().any(|(first, last)| {
            let (first, last) = (resolve(*first), resolve(*last));
            first <= days && (first..=last.min(days)).contains(&day)
        })
    }
}

fn time_zone(name: &str) -> Result<TimeZone, String> {
    /// The database is compiled into the binary, so reading it does no IO.
    static BUNDLED: OnceLock<TimeZoneDatabase> = OnceLock::new();
    if name.is_empty() || name == "UTC" {
        return Ok(TimeZone::UTC);
    }
    BUNDLED.get_or_init(TimeZoneDatabase::bundled).get(name).map_err(|_| format!("unknown time zone {name}"))
}

fn time_range(decoder: &mut Decoder, node: &Node) -> Result<Range, String> {
    let (mut start, mut end) = (String::new(), String::new());
    let complete = decoder.fields(node, "timeinterval.yamlTimeRange", |decoder, key, value| {
        match key {
            "start_time" => start = decoder.string(value),
            "end_time" => end = decoder.string(value),
            _ => return Ok(KeyStatus::Unknown),
        }
        Ok(KeyStatus::Decoded)
    })?;
    if !complete {
        return Ok((0, 0));
    }
    if start.is_empty() || end.is_empty() {
        return Err("both start and end times must be provided".to_owned());
    }
    let (start, end) = (minute_of_day(&start)?, minute_of_day(&end)?);
    if start >= end {
        return Err("start time cannot be equal or greater than end time".to_owned());
    }
    Ok((start, end - 1))
}

/// Reads `09:00`; `24:00` is the end of the day.
fn minute_of_day(text: &str) -> Result<i64, String> {
    let bytes = text.as_bytes();
    let has_form =
        bytes.len() == 5 && bytes[2] == b':' && [0, 1, 3, 4].into_iter().all(|at| bytes[at].is_ascii_digit());
    let minute = has_form.then(|| {
        let number = |at: usize| i64::from(bytes[at] - b'0') * 10 + i64::from(bytes[at + 1] - b'0');
        (number(0), number(3))
    });
    match minute {
        Some((24, 0)) => Ok(1440),
        Some((hour @ 0..=23, minute @ 0..=59)) => Ok(hour * 60 + minute),
        _ => Err(format!("couldn't parse timestamp {text}, invalid format")),
    }
}

/// Reads `a:b` or `a`, in any case.
fn range(text: &str, member: impl Fn(&str) -> Result<i64, String>) -> Result<Range, String> {
    let text = text.to_lowercase();
    match text.split(':').collect::<Vec<_>>().as_slice() {
        [only] => member(only).map(|only| (only, only)),
        [first, last] => Ok((member(first)?, member(last)?)),
        _ => Err(format!("couldn't parse range {text}, invalid format")),
    }
}

/// Go's `strconv.Atoi`.
fn number(text: &str) -> Result<i64, String> {
    text.parse().map_err(|_| format!("strconv.Atoi: parsing {}: invalid syntax", saturn_promql::quote(text)))
}

/// The zero-based index of a name in a list.
fn index_of(names: &[&str], text: &str) -> Option<i64> {
    names.iter().position(|name| *name == text).and_then(|at| i64::try_from(at).ok())
}

fn weekdays(text: &str) -> Result<Range, String> {
    let (first, last) =
        range(text, |day| index_of(&WEEKDAYS, day).ok_or_else(|| format!("{day} is not a valid weekday")))?;
    if first > last { Err("start day cannot be before end day".to_owned()) } else { Ok((first, last)) }
}

fn days_of_month(text: &str) -> Result<Range, String> {
    let (first, last) = range(text, number)?;
    if let Some(day) = [first, last].into_iter().find(|day| *day == 0 || !(-31..=31).contains(day)) {
        return Err(format!("{day} is not a valid day of the month: out of range"));
    }
    if first < 0 && last > 0 {
        return Err("end day must be negative if start day is negative".to_owned());
    }
    // The order of a range is checked against the shortest month.
    let in_february = |day: i64| if day < 0 { 28 + day } else { day };
    if in_february(first) > in_february(last) {
        return Err(format!("end day {last} is always before start day {first}"));
    }
    Ok((first, last))
}

fn months(text: &str) -> Result<Range, String> {
    let month = |text: &str| match index_of(&MONTHS, text) {
        Some(index) => Ok(index + 1),
        None => text.parse().map_err(|_| format!("{text} is not a valid month")),
    };
    let (first, last) = range(text, month)?;
    if first <= last {
        return Ok((first, last));
    }
    let name = |month: i64| {
        usize::try_from(month - 1).ok().and_then(|at| MONTHS.get(at)).copied().unwrap_or_default()
    };
    Err(format!("end month {} is before start month {}", name(last), name(first)))
}

fn years(text: &str) -> Result<Range, String> {
    let (first, last) = range(text, number)?;
    if first <= last {
        Ok((first, last))
    } else {
        Err(format!("end year {last} is before start year {first}"))
    }
}
