//! The series and times that an export or import covers.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::Args;
use saturn_model::{Labels, Matcher};
use saturn_promql::parse_selector;
use saturn_proto::import::DAY_MS;

use crate::terminal::exit::UsageError;
use crate::time::{DefaultRange, RangeArgs, rfc3339};

pub(super) const MONTH: DefaultRange =
    DefaultRange { length: Duration::from_hours(30 * 24), age: Duration::ZERO };
pub(super) const ALL_TIME: DefaultRange =
    DefaultRange { length: Duration::from_hours(100 * 365 * 24), ..MONTH };

/// A time range in milliseconds.
pub(super) type Times = RangeInclusive<i64>;

/// The samples to transfer.
#[derive(Args, Debug)]
pub(super) struct SampleSelection {
    /// Include only matching series, such as 'up{job="a"}'. Repeatable.
    #[arg(long = "match", value_name = "SELECTOR")]
    pub(super) selectors: Vec<String>,
    #[command(flatten)]
    range: RangeArgs,
    /// If the source is a Saturn cluster without a quorum, read the data that its remaining nodes have. An export
    /// also accepts downsampled days.
    #[arg(long)]
    pub(super) partial: bool,
}

impl SampleSelection {
    pub(super) fn times(&self, default: &DefaultRange) -> Result<Times, UsageError> {
        self.range.bounds_ms(default).map(|(start, end)| start..=end)
    }

    /// The matchers of each selector. A series must match any one of the lists.
    pub(super) fn matchers(&self) -> Result<Vec<Vec<Matcher>>, UsageError> {
        let all = [r#"{__name__!=""}"#.to_owned()];
        let selectors = if self.selectors.is_empty() { &all[..] } else { &self.selectors };
        let parse = |text: &String| {
            parse_selector(text).map_err(|e| UsageError(format!("invalid selector {text:?}: {e}")))
        };
        selectors.iter().map(parse).collect()
    }
}

pub(super) fn is_selected(selectors: &[Vec<Matcher>], labels: &Labels) -> bool {
    let matches = |matcher: &Matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default());
    selectors.iter().any(|matchers| matchers.iter().all(matches))
}

/// The number of the day in UTC.
pub(super) fn day_of(time_ms: i64) -> i64 {
    time_ms.div_euclid(DAY_MS)
}

pub(super) fn days_of(times: &Times) -> RangeInclusive<i64> {
    day_of(*times.start())..=day_of(*times.end())
}

/// The part of a time range that lies in a day.
pub(super) fn within_day(times: &Times, day: i64) -> Times {
    let start = day.saturating_mul(DAY_MS);
    intersection(times, &(start..=start.saturating_add(DAY_MS - 1)))
}

pub(super) fn intersection(a: &Times, b: &Times) -> Times {
    *a.start().max(b.start())..=*a.end().min(b.end())
}

pub(super) fn date(day: i64) -> String {
    rfc3339(day.saturating_mul(DAY_MS)).trim_end_matches("T00:00:00Z").to_owned()
}

/// Lists days, with consecutive ones as a range.
pub(super) fn describe_days(days: &BTreeSet<i64>) -> String {
    let days = Vec::from_iter(days.iter().copied());
    let describe = |run: &[i64]| match run {
        [first, .., last] => format!("{} to {}", date(*first), date(*last)),
        _ => date(run[0]),
    };
    Vec::from_iter(days.chunk_by(|a, b| a + 1 == *b).map(describe)).join(", ")
}
