//! Verifies an import: compares the number of samples that the source had of each metric and day with the number that Saturn has.
//!
//! The numbers also differ if Saturn has further samples of these metrics, such as live ones, which could hide a loss. So such days are read
//! from the source again, and compared sample by sample.

use std::collections::BTreeMap;

use super::checkpoint::{Checkpoint, Task, digest};
use super::sink::{Missing, Mode, Sink};
use super::sources::Source;
use super::target::Target;
use crate::terminal::output::print_stderr;
use crate::transfer::selection::{Times, date, within_day};

/// Returns the samples of a task that Saturn lacks.
pub(super) fn verify(
    source: &dyn Source,
    target: &Target<'_>,
    task: &Task,
    state: &mut Checkpoint,
) -> anyhow::Result<Missing> {
    let mut differing = Vec::new();
    let mut lost = Missing::new();
    for (day, expected) in &state.days {
        let times = within_day(&state.times, *day);
        let Some(counts) = target.count(&times, &expected.labels)? else {
            if !source.is_repeatable() {
                print_stderr(&format!(
                    "warning: {} is not verified: the credentials cannot read the tenant\n",
                    date(*day)
                ));
            }
            differing.push(*day);
            continue;
        };

        if !has_same_counts(source, &times, &counts, expected.digest) {
            differing.push(*day);
        }
        if let shortfall @ 1.. = expected.stored.saturating_sub(counts.values().sum()) {
            lost.insert(*day, BTreeMap::from([("unknown metrics".to_owned(), shortfall)]));
        }
    }

    let Some((first, last)) = differing.first().zip(differing.last()).filter(|_| source.is_repeatable())
    else {
        return Ok(lost);
    };
    let times = *within_day(&state.times, *first).start()..=*within_day(&state.times, *last).end();

    // Samples that reached the source after they were read are no loss.
    let is_completed = source.is_growing(*times.end()) && lost.is_empty();
    let mode = if is_completed { Mode::Complete } else { Mode::Compare };
    let mut sink = Sink::new(target, mode, Checkpoint::new(&Task { times, ..task.clone() }));
    source.read(&mut sink)?;
    sink.finish()?;

    if is_completed {
        state.samples.stored += sink.state.samples.stored;
    }
    sink.state.problems.iter().for_each(|problem| state.add_problem(problem));

    // The source may have dropped a day since. A time range that cuts downsampled data cannot be counted, though.
    lost.retain(|day, _| !sink.state.days.contains_key(day));
    lost.append(&mut sink.missing);
    Ok(lost)
}

/// Whether Saturn's counts have the expected digest, apart from metrics that the source lacks.
fn has_same_counts(
    source: &dyn Source,
    times: &Times,
    counts: &BTreeMap<String, u64>,
    expected: u64,
) -> bool {
    let all = || counts.iter().map(|(metric, count)| (metric, *count));
    if digest(all()) == expected {
        return true;
    }

    let Some(listed) = source.metrics(times) else { return false };
    digest(all().filter(|(metric, _)| listed.binary_search(metric).is_ok())) == expected
}
