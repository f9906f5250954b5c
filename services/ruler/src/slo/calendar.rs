//! A period that begins anew at fixed dates, such as the first of each month.

use std::borrow::Cow;

use jiff::civil::DateTime;
use jiff::tz::TimeZoneDatabase;
use jiff::{Span, ZonedDateTime};
use saturn_promql::format_duration;
use serde::{Deserialize, Serialize};

use crate::duration::{DAY_MS, HOUR_MS};

/// The calendar period of an SLO.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(try_from = "CalendarSpec", into = "CalendarSpec")]
pub struct Calendar {
    spec: CalendarSpec,
    start: ZonedDateTime,
    count: i64,
    unit: Unit,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CalendarSpec {
    pub(super) every: String,
    pub(super) start: String,
    #[serde(default, alias = "timeZone", skip_serializing_if = "Option::is_none")]
    pub(super) time_zone: Option<String>,
}

#[derive(Clone, Copy, Debug)]
enum Unit {
    Hour,
    Day,
    Month,
}

impl PartialEq for Calendar {
    fn eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}

impl From<Calendar> for CalendarSpec {
    fn from(calendar: Calendar) -> Self {
        calendar.spec
    }
}

fn parse_length(text: &str) -> Option<(i64, Unit)> {
    let (count, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let (factor, unit) = match unit {
        "h" => (1, Unit::Hour),
        "d" => (1, Unit::Day),
        "w" => (7, Unit::Day),
        "M" => (1, Unit::Month),
        "Q" => (3, Unit::Month),
        "Y" => (12, Unit::Month),
        _ => return None,
    };
    Some((factor * i64::from(count.parse::<u16>().ok().filter(|count| *count > 0)?), unit))
}

impl TryFrom<CalendarSpec> for Calendar {
    type Error = String;

    fn try_from(spec: CalendarSpec) -> Result<Self, String> {
        let CalendarSpec { every, start, time_zone } = &spec;
        let (count, unit) = parse_length(every).ok_or_else(|| {
            format!("invalid calendar period \"{every:.80}\": expected a number with h, d, w, M, Q or Y, such as 1M")
        })?;
        let zone = time_zone.as_deref().unwrap_or("UTC");
        let zone = TimeZoneDatabase::bundled().get(zone).map_err(|_| {
            format!("unknown time zone \"{zone:.80}\": expected a name such as Europe/Berlin")
        })?;

        // An offset would contradict the time zone.
        let is_local = !start.get(10..).unwrap_or_default().contains(['+', '-', '[']);
        let local = start.parse::<DateTime>().ok().filter(|_| is_local);
        let start = local.and_then(|local| local.to_zoned_datetime(zone).ok()).ok_or_else(|| {
            format!("invalid start \"{start:.80}\": expected a local time such as 2026-01-01 00:00:00")
        })?;
        Ok(Self { spec, start, count, unit })
    }
}

impl Calendar {
    /// The name of the time zone in which its periods begin.
    pub fn time_zone(&self) -> &str {
        self.spec.time_zone.as_deref().unwrap_or("UTC")
    }

    /// The usual length of a period, by which its series are named.
    pub(super) fn nominal_ms(&self) -> i64 {
        match self.unit {
            Unit::Hour => self.count * HOUR_MS,
            Unit::Day => self.count * DAY_MS,
            Unit::Month => (self.count / 12 * 365 + self.count % 12 * 30) * DAY_MS,
        }
    }

    /// No period is longer, even if the clocks change.
    pub(super) fn longest_ms(&self) -> i64 {
        match self.unit {
            Unit::Hour => self.nominal_ms(),
            Unit::Day => self.nominal_ms() + HOUR_MS,
            Unit::Month => (self.count / 12 * 366 + self.count % 12 * 31) * DAY_MS + HOUR_MS,
        }
    }

    /// The range that stands for the current period in the generated rules.
    pub(super) fn placeholder(&self) -> String {
        format_duration(self.longest_ms() + 1)
    }

    fn start_of(&self, period: i64) -> Option<i64> {
        let length = period.checked_mul(self.count)?;
        let span = match self.unit {
            Unit::Hour => Span::new().try_hours(length),
            Unit::Day => Span::new().try_days(length),
            Unit::Month => Span::new().try_months(length),
        };
        Some(self.start.checked_add(span.ok()?).ok()?.timestamp().as_millisecond())
    }

    /// The beginning of the period that contains a time. A period includes its end.
    pub fn start_ms(&self, time_ms: i64) -> i64 {
        let average_ms =
            if matches!(self.unit, Unit::Month) { self.count * 2_629_746_000 } else { self.nominal_ms() };
        let estimate = time_ms.saturating_sub(self.start.timestamp().as_millisecond()).div_euclid(average_ms);
        let mut starts = (estimate - 2..=estimate + 2).rev().filter_map(|period| self.start_of(period));
        starts.find(|start_ms| *start_ms < time_ms).unwrap_or(time_ms.saturating_sub(self.nominal_ms()))
    }

    /// Whether a generated query covers the current period.
    pub fn is_in(&self, query: &str) -> bool {
        query.contains(&self.placeholder())
    }

    /// A generated query, with the range from the beginning of the period up to a time.
    pub fn query_at<'a>(&self, query: &'a str, time_ms: i64) -> Cow<'a, str> {
        if !self.is_in(query) {
            return query.into();
        }
        query.replace(&self.placeholder(), &format_duration(time_ms - self.start_ms(time_ms))).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_follow_the_local_calendar() {
        let ms = |text: &str| text.parse::<jiff::Timestamp>().expect(text).as_millisecond();
        for (every, start, time, expected) in [
            ("1M", "2020-01-01 00:00:00", "2027-04-15T00:00Z", "2027-03-31T22:00Z"),
            ("1M", "2020-01-01", "2027-03-31T22:00Z", "2027-02-28T23:00Z"),
            ("1M", "2020-01-31 12:00:00", "2027-03-15T00:00Z", "2027-02-28T11:00Z"),
            ("1Q", "2030-01-01", "2027-02-01T00:00Z", "2026-12-31T23:00Z"),
            ("2w", "2027-03-15", "2027-04-01T00:00Z", "2027-03-28T22:00Z"),
            ("1Y", "2020-07-01", "2027-01-01T00:00Z", "2026-06-30T22:00Z"),
        ] {
            let spec = CalendarSpec {
                every: every.into(),
                start: start.into(),
                time_zone: Some("Europe/Berlin".into()),
            };
            let calendar = Calendar::try_from(spec).expect(start);
            assert_eq!(calendar.start_ms(ms(time)), ms(expected), "{every} from {start}");
            assert!(ms(time) - ms(expected) <= calendar.longest_ms());
        }
    }
}
