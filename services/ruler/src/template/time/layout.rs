//! Formats and parses times with Go layouts, which are written as the reference time
//! `Mon Jan 2 15:04:05 MST 2006`.

use jiff::civil::Date;
use jiff::tz::{Offset, TimeZone};

use super::{MONTHS, Time, WEEKDAYS};

/// A placeholder in a layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    LongMonth,
    Month,
    MonthNumber,
    TwoDigitMonth,
    LongWeekday,
    Weekday,
    Day,
    SpacedDay,
    TwoDigitDay,
    SpacedYearDay,
    YearDay,
    Hour,
    Hour12,
    TwoDigitHour12,
    Minute,
    TwoDigitMinute,
    Second,
    TwoDigitSecond,
    Year,
    TwoDigitYear,
    UpperAmPm,
    LowerAmPm,
    ZoneName,
    /// A zone offset. `z` prints UTC as `Z`, `colons` adds separators, and `fields` selects how many of
    /// hours, minutes and seconds appear.
    Offset {
        z: bool,
        colons: bool,
        fields: u8,
    },
    /// Fractional seconds, with the number of digits and whether trailing zeros are omitted.
    Fraction {
        digits: usize,
        trims: bool,
    },
}

/// The placeholders and their spelling. The first match wins.
const PARTS: [(&str, Part); 33] = [
    ("January", Part::LongMonth),
    ("Jan", Part::Month),
    ("Monday", Part::LongWeekday),
    ("Mon", Part::Weekday),
    ("MST", Part::ZoneName),
    ("002", Part::YearDay),
    ("01", Part::TwoDigitMonth),
    ("02", Part::TwoDigitDay),
    ("03", Part::TwoDigitHour12),
    ("04", Part::TwoDigitMinute),
    ("05", Part::TwoDigitSecond),
    ("06", Part::TwoDigitYear),
    ("15", Part::Hour),
    ("1", Part::MonthNumber),
    ("2006", Part::Year),
    ("2", Part::Day),
    ("__2", Part::SpacedYearDay),
    ("_2", Part::SpacedDay),
    ("3", Part::Hour12),
    ("4", Part::Minute),
    ("5", Part::Second),
    ("PM", Part::UpperAmPm),
    ("pm", Part::LowerAmPm),
    ("-070000", Part::Offset { z: false, colons: false, fields: 3 }),
    ("-07:00:00", Part::Offset { z: false, colons: true, fields: 3 }),
    ("-0700", Part::Offset { z: false, colons: false, fields: 2 }),
    ("-07:00", Part::Offset { z: false, colons: true, fields: 2 }),
    ("-07", Part::Offset { z: false, colons: false, fields: 1 }),
    ("Z070000", Part::Offset { z: true, colons: false, fields: 3 }),
    ("Z07:00:00", Part::Offset { z: true, colons: true, fields: 3 }),
    ("Z0700", Part::Offset { z: true, colons: false, fields: 2 }),
    ("Z07:00", Part::Offset { z: true, colons: true, fields: 2 }),
    ("Z07", Part::Offset { z: true, colons: false, fields: 1 }),
];

/// Returns the placeholder at the start of `layout`, and its length.
fn part_at(layout: &str) -> Option<(Part, usize)> {
    if let Some(fraction) = layout.strip_prefix(['.', ',']) {
        let digit = fraction.chars().next().filter(|c| ['0', '9'].contains(c))?;
        let rest = fraction.trim_start_matches(digit);
        let digits = fraction.len() - rest.len();
        let ends = !rest.starts_with(|c: char| c.is_ascii_digit());
        return ends.then_some((Part::Fraction { digits, trims: digit == '9' }, digits + 1));
    }
    let (text, part) = PARTS.iter().find(|(text, part)| {
        let Some(rest) = layout.strip_prefix(text) else { return false };
        match part {
            Part::Month | Part::Weekday => !rest.starts_with(|c: char| c.is_ascii_lowercase()),
            // `_2006` is an underscore followed by the year.
            Part::SpacedDay => !rest.starts_with("006"),
            _ => true,
        }
    })?;
    Some((*part, text.len()))
}

/// Splits a layout at its first placeholder: the prefix, the placeholder with its spelling, and the suffix.
fn next_part(layout: &str) -> (&str, Option<(Part, &str)>, &str) {
    for (at, _) in layout.char_indices() {
        if let Some((part, length)) = part_at(&layout[at..]) {
            return (&layout[..at], Some((part, &layout[at..at + length])), &layout[at + length..]);
        }
    }
    (layout, None, "")
}

pub(super) fn format(time: &Time, layout: &str) -> String {
    let mut text = String::new();
    let mut rest = layout;
    while !rest.is_empty() {
        let (before, part, suffix) = next_part(rest);
        text.push_str(before);
        if let Some((part, pattern)) = part {
            text.push_str(&format_part(time, part, pattern));
        }
        rest = suffix;
    }
    text
}

fn format_part(time: &Time, part: Part, pattern: &str) -> String {
    let value = |name| time.part(name).unwrap_or_default();
    let name = |names: &[&'static str], index: i64| {
        usize::try_from(index).ok().and_then(|index| names.get(index)).copied().unwrap_or_default()
    };
    let hour12 = (value("Hour") + 11) % 12 + 1;
    match part {
        Part::LongMonth => name(&MONTHS, value("Month") - 1).into(),
        Part::Month => name(&MONTHS, value("Month") - 1)[..3].into(),
        Part::MonthNumber => value("Month").to_string(),
        Part::TwoDigitMonth => format!("{:02}", value("Month")),
        Part::LongWeekday => name(&WEEKDAYS, value("Weekday")).into(),
        Part::Weekday => name(&WEEKDAYS, value("Weekday"))[..3].into(),
        Part::Day => value("Day").to_string(),
        Part::SpacedDay => format!("{:2}", value("Day")),
        Part::TwoDigitDay => format!("{:02}", value("Day")),
        Part::SpacedYearDay => format!("{:3}", value("YearDay")),
        Part::YearDay => format!("{:03}", value("YearDay")),
        Part::Hour => format!("{:02}", value("Hour")),
        Part::Hour12 => hour12.to_string(),
        Part::TwoDigitHour12 => format!("{hour12:02}"),
        Part::Minute => value("Minute").to_string(),
        Part::TwoDigitMinute => format!("{:02}", value("Minute")),
        Part::Second => value("Second").to_string(),
        Part::TwoDigitSecond => format!("{:02}", value("Second")),
        Part::Year if value("Year") < 0 => format!("-{:04}", -value("Year")),
        Part::Year => format!("{:04}", value("Year")),
        Part::TwoDigitYear => format!("{:02}", value("Year").rem_euclid(100)),
        Part::UpperAmPm => if value("Hour") < 12 { "AM" } else { "PM" }.into(),
        Part::LowerAmPm => if value("Hour") < 12 { "am" } else { "pm" }.into(),
        Part::ZoneName => time.zone().1,
        Part::Offset { .. } => format_offset(time.zone().0, pattern),
        Part::Fraction { digits, trims } => {
            let nanoseconds = format!("{:09}", value("Nanosecond"));
            let fraction = nanoseconds.get(..digits).unwrap_or(&nanoseconds);
            let fraction = if trims { fraction.trim_end_matches('0') } else { fraction };
            if fraction.is_empty() { String::new() } else { format!("{}{fraction}", &pattern[..1]) }
        }
    }
}

/// Formats an offset like `pattern`, such as `-07:00` or `Z0700`.
pub(super) fn format_offset(seconds: i32, pattern: &str) -> String {
    if seconds == 0 && pattern.starts_with('Z') {
        return "Z".into();
    }
    let colons = pattern.contains(':');
    let fields = pattern.bytes().filter(u8::is_ascii_digit).count() / 2;
    let sign = if seconds < 0 { '-' } else { '+' };
    let colon = if colons { ":" } else { "" };
    let seconds = seconds.abs();
    let mut text = format!("{sign}{:02}", seconds / 3600);
    if fields > 1 {
        text.push_str(&format!("{colon}{:02}", seconds / 60 % 60));
    }
    if fields > 2 {
        text.push_str(&format!("{colon}{:02}", seconds % 60));
    }
    text
}

/// The components of a time that have been parsed so far.
#[derive(Default)]
struct ParsedFields {
    year: i64,
    month: Option<i64>,
    day: Option<i64>,
    year_day: Option<i64>,
    hour: i64,
    minute: i64,
    second: i64,
    nanosecond: i64,
    /// Whether the time is PM, if the input says AM or PM.
    afternoon: Option<bool>,
    offset: Option<i32>,
}

/// An error from parsing one placeholder.
enum FieldError {
    Syntax,
    Range(&'static str),
}

pub(super) fn parse(layout: &str, text: &str) -> Result<Time, String> {
    let whole = format!("parsing time {text:?} as {layout:?}: ");
    let cannot = |value: &str, expected: &str| format!("{whole}cannot parse {value:?} as {expected:?}");
    let mut fields = ParsedFields::default();
    let (mut layout_rest, mut rest) = (layout, text);
    loop {
        let (before, part, suffix) = next_part(layout_rest);
        rest = skip(rest, before).map_err(|rest| cannot(rest, before))?;
        let Some((part, pattern)) = part else { break };
        let held = rest;
        layout_rest = suffix;
        match fields.part(part, &mut rest, suffix) {
            Ok(()) => {}
            Err(FieldError::Syntax) => return Err(cannot(held, pattern)),
            Err(FieldError::Range(field_name)) => {
                return Err(format!("parsing time {text:?}: {field_name} out of range"));
            }
        }
    }
    if !rest.is_empty() {
        return Err(format!("parsing time {text:?}: extra text: {rest:?}"));
    }
    fields.time().ok_or_else(|| format!("parsing time {text:?}: day out of range"))
}

/// Skips the literal text between placeholders. Any run of spaces matches any other.
fn skip<'a>(mut text: &'a str, between: &str) -> Result<&'a str, &'a str> {
    let mut expected = between;
    while let Some(c) = expected.chars().next() {
        if c == ' ' {
            if text.starts_with(|c| c != ' ') {
                return Err(text);
            }
            (expected, text) = (expected.trim_start_matches(' '), text.trim_start_matches(' '));
            continue;
        }
        text = text.strip_prefix(c).ok_or(text)?;
        expected = &expected[c.len_utf8()..];
    }
    Ok(text)
}

/// Consumes a number of at most `digits_max` digits, or of exactly that many if `fixed`.
fn take_number(text: &mut &str, digits_max: usize, fixed: bool) -> Result<i64, FieldError> {
    let digits = text.bytes().take(digits_max).take_while(u8::is_ascii_digit).count();
    if digits == 0 || (fixed && digits < digits_max) {
        return Err(FieldError::Syntax);
    }
    let number = text[..digits].parse().map_err(|_| FieldError::Syntax)?;
    *text = &text[digits..];
    Ok(number)
}

/// Consumes one of `names`, ignoring case.
fn take_name(text: &mut &str, names: &[&str], length: Option<usize>) -> Result<i64, FieldError> {
    for (index, name) in (0..).zip(names) {
        let name = &name[..length.unwrap_or(name.len())];
        if text.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name)) {
            *text = &text[name.len()..];
            return Ok(index);
        }
    }
    Err(FieldError::Syntax)
}

/// Consumes fractional seconds, including the leading separator.
fn take_fraction(text: &mut &str, digits: Option<usize>) -> Result<i64, FieldError> {
    let fraction = text.strip_prefix(['.', ',']).ok_or(FieldError::Syntax)?;
    let found = fraction.bytes().take_while(u8::is_ascii_digit).count();
    let taken = digits.unwrap_or(found);
    if found < taken || taken == 0 {
        return Err(FieldError::Syntax);
    }
    let nanoseconds = format!("{:0<9}", &fraction[..taken.min(9)]).parse().map_err(|_| FieldError::Syntax)?;
    *text = &fraction[taken..];
    Ok(nanoseconds)
}

fn within(
    number: i64,
    range: std::ops::RangeInclusive<i64>,
    field_name: &'static str,
) -> Result<i64, FieldError> {
    if range.contains(&number) { Ok(number) } else { Err(FieldError::Range(field_name)) }
}

impl ParsedFields {
    fn part(&mut self, part: Part, text: &mut &str, suffix: &str) -> Result<(), FieldError> {
        match part {
            Part::LongMonth => self.month = Some(1 + take_name(text, &MONTHS, None)?),
            Part::Month => self.month = Some(1 + take_name(text, &MONTHS, Some(3))?),
            Part::MonthNumber | Part::TwoDigitMonth => {
                let month = take_number(text, 2, part == Part::TwoDigitMonth)?;
                self.month = Some(within(month, 1..=12, "month")?);
            }
            Part::LongWeekday => {
                take_name(text, &WEEKDAYS, None)?;
            }
            Part::Weekday => {
                take_name(text, &WEEKDAYS, Some(3))?;
            }
            Part::Day | Part::SpacedDay | Part::TwoDigitDay => {
                if part == Part::SpacedDay {
                    *text = text.strip_prefix(' ').unwrap_or(text);
                }
                self.day = Some(take_number(text, 2, part == Part::TwoDigitDay)?);
            }
            Part::SpacedYearDay | Part::YearDay => {
                if part == Part::SpacedYearDay {
                    *text = text.trim_start_matches(' ');
                }
                self.year_day = Some(take_number(text, 3, part == Part::YearDay)?);
            }
            Part::Hour => self.hour = within(take_number(text, 2, false)?, 0..=23, "hour")?,
            Part::Hour12 | Part::TwoDigitHour12 => {
                let hour = take_number(text, 2, part == Part::TwoDigitHour12)?;
                self.hour = within(hour, 0..=12, "hour")?;
            }
            Part::Minute | Part::TwoDigitMinute => {
                let minute = take_number(text, 2, part == Part::TwoDigitMinute)?;
                self.minute = within(minute, 0..=59, "minute")?;
            }
            Part::Second | Part::TwoDigitSecond => {
                let second = take_number(text, 2, part == Part::TwoDigitSecond)?;
                self.second = within(second, 0..=59, "second")?;
                // A fraction may follow even if the layout has none.
                let pattern = matches!(part_at(suffix), Some((Part::Fraction { .. }, _)));
                if !pattern && let Ok(nanosecond) = take_fraction(text, None) {
                    self.nanosecond = nanosecond;
                }
            }
            Part::Year => self.year = take_number(text, 4, true)?,
            Part::TwoDigitYear => {
                let year = take_number(text, 2, true)?;
                self.year = if year >= 69 { 1900 + year } else { 2000 + year };
            }
            Part::UpperAmPm | Part::LowerAmPm => {
                let names = if part == Part::UpperAmPm { ["AM", "PM"] } else { ["am", "pm"] };
                let index = names.iter().position(|name| text.starts_with(name)).ok_or(FieldError::Syntax)?;
                self.afternoon = Some(index == 1);
                *text = &text[2..];
            }
            Part::ZoneName => {
                // As in Go, a zone abbreviation alone is treated as UTC.
                let letters = text.bytes().take(5).take_while(u8::is_ascii_uppercase).count();
                if letters < 3 {
                    return Err(FieldError::Syntax);
                }
                *text = &text[letters..];
            }
            Part::Offset { z, colons, fields } => self.offset = Some(take_offset(text, z, colons, fields)?),
            Part::Fraction { digits, trims: false } => self.nanosecond = take_fraction(text, Some(digits))?,
            Part::Fraction { .. } => {
                if let Ok(nanosecond) = take_fraction(text, None) {
                    self.nanosecond = nanosecond;
                }
            }
        }
        Ok(())
    }

    fn time(&self) -> Option<Time> {
        let hour = match self.afternoon {
            Some(true) if self.hour < 12 => self.hour + 12,
            Some(false) if self.hour == 12 => 0,
            _ => self.hour,
        };
        let year = i16::try_from(self.year).ok()?;
        let date = match self.year_day {
            Some(day) => {
                let date = Date::new(year, 1, 1).ok()?.with().day_of_year(i16::try_from(day).ok()?).build();
                date.ok()?
            }
            None => {
                let month = i8::try_from(self.month.unwrap_or(1)).ok()?;
                Date::new(year, month, i8::try_from(self.day.unwrap_or(1)).ok()?).ok()?
            }
        };
        let [hour, minute, second] = [hour, self.minute, self.second].map(|part| i8::try_from(part).ok());
        let clock = date.at(hour?, minute?, second?, i32::try_from(self.nanosecond).ok()?);
        let zone = match self.offset {
            None | Some(0) => TimeZone::UTC,
            Some(seconds) => Offset::from_seconds(seconds).ok()?.to_time_zone(),
        };
        clock.to_zoned_datetime(zone).ok().map(Time)
    }
}

fn take_offset(text: &mut &str, z: bool, colons: bool, fields: u8) -> Result<i32, FieldError> {
    if z && let Some(rest) = text.strip_prefix('Z') {
        *text = rest;
        return Ok(0);
    }
    let sign = match text.chars().next() {
        Some('+') => 1,
        Some('-') => -1,
        _ => return Err(FieldError::Syntax),
    };
    *text = &text[1..];
    let mut seconds = 0;
    for (field, unit) in (0..fields).zip([3600, 60, 1]) {
        if colons && field > 0 {
            *text = text.strip_prefix(':').ok_or(FieldError::Syntax)?;
        }
        seconds += take_number(text, 2, true)? * unit;
    }
    i32::try_from(sign * seconds).map_err(|_| FieldError::Syntax)
}
