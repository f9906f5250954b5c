//! The calendar month of a report.

use clap::Args;
use jiff::civil::Date;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Span, Timestamp};

use crate::terminal::exit::UsageError;

/// The error for a report that does not cover the requested month.
pub(crate) const OTHER_PERIOD: &str = "the node has reported on another period than the month: upgrade it";

#[derive(Args)]
pub(crate) struct MonthArgs {
    /// Report on a calendar month, such as 2026-12, or `last`.
    #[arg(long, value_name = "TIME")]
    month: Option<String>,
    /// Time zone in which the month begins, such as Europe/Berlin. Defaults to UTC.
    #[arg(long, value_name = "NAME", requires = "month", value_parser = time_zone)]
    time_zone: Option<TimeZone>,
}

fn time_zone(name: &str) -> Result<TimeZone, &'static str> {
    TimeZoneDatabase::bundled().get(name).map_err(|_| "expected a name such as Europe/Berlin")
}

impl MonthArgs {
    /// The start and end in Unix milliseconds, if a month is given. The current month ends now.
    pub(crate) fn bounds_ms(&self, now_ms: i64) -> Result<Option<(i64, i64)>, UsageError> {
        let Some(month) = &self.month else { return Ok(None) };
        let zone = self.time_zone.clone().unwrap_or(TimeZone::UTC);
        let (start, end) = bounds_ms(month, &zone, now_ms).map_err(|_| {
            UsageError(format!("invalid month {month:?}: expected YYYY-MM, such as 2026-12, or last"))
        })?;

        if start >= now_ms {
            return Err(UsageError(format!("the month {month} has not begun")));
        }
        Ok(Some((start, end.min(now_ms))))
    }
}

fn bounds_ms(month: &str, zone: &TimeZone, now_ms: i64) -> Result<(i64, i64), jiff::Error> {
    let one_month = Span::new().months(1);
    let first: Date = if month == "last" {
        let today = zone.to_datetime(Timestamp::from_millisecond(now_ms)?).date();
        today.first_of_month().checked_sub(one_month)?
    } else {
        format!("{month}-01").parse()?
    };

    let midnight_ms = |day: Date| zone.to_timestamp(day.into()).map(Timestamp::as_millisecond);
    Ok((midnight_ms(first)?, midnight_ms(first.checked_add(one_month)?)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::rfc3339;

    fn bounds(month: &str, zone: &str) -> Result<String, String> {
        let now: Timestamp = "2026-10-31T23:30:00Z".parse().expect("valid");
        let args = MonthArgs { month: Some(month.to_owned()), time_zone: Some(time_zone(zone)?) };
        let (start, end) = args.bounds_ms(now.as_millisecond()).map_err(|error| error.0)?.expect("a month");
        Ok(format!("{} {}", rfc3339(start), rfc3339(end)))
    }

    #[test]
    fn a_month_follows_its_time_zone_and_ends_now_at_the_latest() {
        for (month, zone, expected) in [
            ("last", "UTC", "2026-09-01T00:00:00Z 2026-10-01T00:00:00Z"),
            ("last", "Europe/Berlin", "2026-09-30T22:00:00Z 2026-10-31T23:00:00Z"),
            ("2026-10", "UTC", "2026-10-01T00:00:00Z 2026-10-31T23:30:00Z"),
            ("2024-02", "Asia/Kolkata", "2024-01-31T18:30:00Z 2024-02-29T18:30:00Z"),
        ] {
            assert_eq!(bounds(month, zone).as_deref(), Ok(expected));
        }
        for (month, zone, expected) in [
            ("2026-11", "UTC", "has not begun"),
            ("2026-13", "UTC", "invalid month"),
            ("2026-10-01", "UTC", "invalid month"),
            ("2026-10", "Berlin", "such as Europe/Berlin"),
        ] {
            assert!(bounds(month, zone).is_err_and(|error| error.contains(expected)), "{month} {zone}");
        }
    }
}
