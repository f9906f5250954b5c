//! `saturnctl alerts diff`: compares when alerts fired in Saturn and in the system that it replaces.

mod firing;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use rangemap::RangeSet;
use saturn_promql::format_duration;
use serde::Serialize;

use crate::api::{ApiClient, TenantArg};
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::terminal::table::{format_table, pluralize};
use crate::time::{self, DefaultRange, RangeArgs, rfc3339};
use firing::{FiringTimes, Labels};

const LAST_DAY: DefaultRange = DefaultRange { length: Duration::from_hours(24), age: Duration::ZERO };
/// The other system's alerts are read with this many steps within the tolerance.
const STEPS_PER_TOLERANCE: i64 = 8;

#[derive(Args)]
pub(crate) struct DiffArgs {
    /// Label to ignore on both sides, such as an external label that only one has. Repeatable.
    #[arg(long = "ignore-label", value_name = "NAME")]
    ignored_labels: Vec<String>,
    /// How much earlier or later an alert may fire or resolve. Use twice the evaluation interval.
    #[arg(long, value_name = "DURATION", value_parser = time::duration, default_value = "2m")]
    tolerance: Duration,
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Side {
    Saturn,
    Other,
}

/// A time during which an alert fired on one side only.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Difference {
    labels: Labels,
    only_in: Side,
    start_ms: i64,
    end_ms: i64,
}

#[derive(Serialize)]
struct Comparison {
    /// The number of alerts that fired on either side.
    alerts: usize,
    agreeing: usize,
    differences: Vec<Difference>,
}

pub(super) async fn run(api: &ApiClient, args: &DiffArgs, output: Output) -> anyhow::Result<Exit> {
    let (start, end) = args.range.bounds_ms(&LAST_DAY)?;
    let range = start..end.min(time::now_ms());
    ensure!(!range.is_empty(), "the time range is empty or in the future");

    let tenant = args.tenant.name();
    let tolerance_ms = time::millis(args.tolerance);
    let step_ms = (tolerance_ms / STEPS_PER_TOLERANCE).max(1000);
    let saturn = firing::of_rules(api, tenant, &range).await?.without(&args.ignored_labels);
    let other = firing::of_alerts_series(api, tenant, &range, step_ms).await?.without(&args.ignored_labels);

    let comparison = compare(&saturn, &other, &range, tolerance_ms);
    ensure!(
        comparison.alerts > 0,
        "no alert fired on either side, which proves nothing: select a longer range"
    );
    output.print(&comparison, describe)?;
    Ok(if comparison.differences.is_empty() { Exit::Success } else { Exit::Problem })
}

fn compare(saturn: &FiringTimes, other: &FiringTimes, range: &Range<i64>, tolerance_ms: i64) -> Comparison {
    let all = BTreeSet::from_iter(saturn.0.keys().chain(other.0.keys()));
    let mut comparison = Comparison { alerts: all.len(), agreeing: 0, differences: Vec::new() };
    let never = RangeSet::new();

    for labels in all {
        let [in_saturn, in_other] = [saturn, other].map(|side| side.0.get(labels).unwrap_or(&never));
        let before = comparison.differences.len();
        for (only_in, own, rest) in [(Side::Saturn, in_saturn, in_other), (Side::Other, in_other, in_saturn)]
        {
            let times = own.iter().flat_map(|episode| unmatched(episode, rest, range, tolerance_ms));
            comparison.differences.extend(times.map(|times| Difference {
                labels: labels.clone(),
                only_in,
                start_ms: times.start,
                end_ms: times.end,
            }));
        }
        comparison.agreeing += usize::from(comparison.differences.len() == before);
    }
    comparison.differences.sort_by_key(|difference| difference.start_ms);
    comparison
}

/// The parts of an episode of firing that the other side lacks.
fn unmatched(
    episode: &Range<i64>,
    other: &RangeSet<i64>,
    range: &Range<i64>,
    tolerance_ms: i64,
) -> Vec<Range<i64>> {
    let nearby = episode.start.saturating_sub(tolerance_ms)..episode.end.saturating_add(tolerance_ms);
    // The counterpart of an episode at an end of the range may lie outside of it.
    let may_have_counterpart =
        other.overlaps(&nearby) || nearby.start < range.start || nearby.end > range.end;
    other.gaps(episode).filter(|gap| !may_have_counterpart || gap.end - gap.start > tolerance_ms).collect()
}

fn describe(Comparison { alerts, agreeing, differences }: &Comparison) -> String {
    let summary = format!("{agreeing} of {} agree.\n", pluralize(*alerts, "alert"));
    if differences.is_empty() {
        return summary;
    }

    let row = |Difference { labels, only_in, start_ms, end_ms }: &Difference| {
        let labels = Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}={value:?}")));
        vec![
            rfc3339(start_ms / 1000 * 1000),
            format_duration((end_ms - start_ms + 999) / 1000 * 1000),
            if *only_in == Side::Saturn { "Saturn" } else { "other system" }.to_owned(),
            format!("{{{}}}", labels.join(", ")),
        ]
    };
    format_table(&["FROM", "FOR", "FIRED ONLY IN", "ALERT"], &Vec::from_iter(differences.iter().map(row)))
        + &summary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_differences_beyond_the_tolerance_are_reported() {
        let fired = |episodes: &[(i64, i64)]| {
            FiringTimes([(Labels::new(), episodes.iter().map(|(start, end)| *start..*end).collect())].into())
        };
        for (saturn, other, expected) in [
            (&[(100, 200)][..], &[(110, 190)][..], &[][..]),
            (&[(100, 200)], &[(111, 200)], &[(Side::Saturn, 100, 111)]),
            (&[(100, 103)], &[(105, 108)], &[]),
            (&[(100, 103)], &[], &[(Side::Saturn, 100, 103)]),
            (&[(100, 200), (300, 400)], &[(100, 400)], &[(Side::Other, 200, 300)]),
            (&[(0, 5), (995, 1000)], &[], &[]),
            (&[], &[(0, 1000)], &[(Side::Other, 0, 1000)]),
        ] {
            let found = compare(&fired(saturn), &fired(other), &(0..1000), 10);
            let spans =
                Vec::from_iter(found.differences.iter().map(|one| (one.only_in, one.start_ms, one.end_ms)));
            assert_eq!(
                (&spans[..], found.agreeing),
                (expected, usize::from(expected.is_empty())),
                "{saturn:?}"
            );
        }
    }
}
