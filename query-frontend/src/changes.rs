//! "What changed?": ranks the label values that explain a change in a query's result, and finds other metrics of the same
//! targets that changed at that time. It reads only with ordinary queries of the caller.
//!
//! 1. `signals.rs` reduces the query to totals (`measure.rs`), and `timeline.rs` compares each with the time before.
//! 2. `ranking.rs` divides a change among the label values of the total's series, and of their info metrics
//!    (`attributes.rs`).
//! 3. `related.rs` reads the other metrics of the targets that contributed most.

mod attributes;
mod contribution;
mod measure;
mod population;
mod ranking;
mod reader;
mod related;
mod selector;
mod signals;
mod terms;
mod timeline;

use saturn_api::ApiError;
use saturn_promql::ast::Expr;
use schemars::JsonSchema;
use serde::Serialize;

use self::attributes::{Attribute, Attributes};
use self::contribution::Contribution;
use self::measure::Measure;
use self::ranking::{Candidate, rank};
pub(crate) use self::reader::Reader;
use self::related::{RelatedMetric, Targets};
use self::signals::Signal;
use self::timeline::Change;
pub(crate) use self::timeline::Timeline;

/// The number of changed totals whose series are read.
const ATTEMPTS_MAX: usize = 3;
/// A total that differs by so many standard deviations may hide a part that differs much more.
const HINT_DEVIATIONS: f64 = 2.0;
/// Such a part must change by this fraction of its value.
const PART_RELATIVE_SIZE_MIN: f64 = 0.75;

/// The result of an analysis.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ChangeReport {
    outcome: ChangeOutcome,
    /// The total that was analyzed.
    query: String,
    /// The other totals of the query that were compared with their past.
    other_queries: Vec<String>,
    /// The number of the total's series, if they were read.
    series: Option<usize>,
    baseline: Option<PeriodMean>,
    /// The part of the selected range that differs most from the baseline.
    change: Option<PeriodMean>,
    /// The Unix time at which the total left the baseline, if it did.
    onset: Option<f64>,
    causes: Vec<ChangeCause>,
    metrics: Vec<RelatedMetric>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum ChangeOutcome {
    /// The selected range or the time before it has too few values.
    NoData,
    /// The total stayed within its usual variation.
    Unchanged,
    /// The total changed, but no label value stands out.
    Unexplained,
    Explained,
}

/// The mean of the total between two Unix times in seconds.
#[derive(Serialize, JsonSchema)]
struct PeriodMean {
    start: f64,
    end: f64,
    mean: f64,
}

/// A label value whose series account for much more of the change than of the total.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ChangeCause {
    #[serde(flatten)]
    attribute: Attribute,
    /// Other label values that select the same series.
    equivalents: Vec<Attribute>,
    /// Its fraction of the change.
    explained: f64,
    /// Its fraction of the total.
    share: f64,
    /// The total of its series.
    query: String,
    /// The total of all other series.
    others_query: String,
}

/// A total, compared with its past.
struct Total {
    measure: Measure,
    is_secondary: bool,
    /// `None` if it has too few values.
    change: Option<Change>,
}

/// The series of a total, and the label values that explain its change.
struct Breakdown {
    contributions: Vec<Contribution>,
    candidates: Vec<Candidate>,
}

/// Analyzes the result of `expr` in the reader's time range.
pub(crate) async fn analyze(reader: &Reader<'_>, expr: &Expr) -> Result<ChangeReport, ApiError> {
    let mut totals = Vec::new();
    for signal in signals::of(expr)? {
        totals.push(Total::read(reader, signal).await?);
    }
    totals.sort_by(|a, b| a.is_secondary.cmp(&b.is_secondary).then(b.size().total_cmp(&a.size())));

    let found = search(reader, &totals).await?;
    let compared = totals.iter().find(|total| total.change.is_some()).unwrap_or(&totals[0]);
    let mut report = found.as_ref().map_or(compared, |found| found.total).report(reader.timeline());
    let queries = totals.iter().map(|total| total.measure.total_query());
    report.other_queries = queries.filter(|query| *query != report.query).collect();

    let Some(Found { total, change, breakdown }) = found else { return Ok(report) };
    report.onset = Some(reader.timeline().seconds_at(change.onset));
    report.series = Some(breakdown.contributions.iter().filter(|one| !one.is_empty()).count());
    report.metrics = related::find(reader, change, breakdown.targets(), expr).await;
    report.causes = breakdown.candidates.into_iter().map(|one| cause(&total.measure, one)).collect();
    report.outcome =
        if report.causes.is_empty() { ChangeOutcome::Unexplained } else { ChangeOutcome::Explained };
    Ok(report)
}

/// A total that has changed.
struct Found<'a> {
    total: &'a Total,
    change: &'a Change,
    breakdown: Breakdown,
}

/// Returns the first changed total that has a cause, or else the first changed one.
async fn search<'a>(reader: &Reader<'_>, totals: &'a [Total]) -> Result<Option<Found<'a>>, ApiError> {
    let changes = || totals.iter().filter_map(|total| Some((total, total.change.as_ref()?)));
    let mut unexplained = None;
    for (total, change) in changes().filter(|(_, change)| change.is_significant()).take(ATTEMPTS_MAX) {
        let found =
            Found { total, change, breakdown: Breakdown::read(reader, &total.measure, change).await? };
        if !found.breakdown.candidates.is_empty() {
            return Ok(Some(found));
        }
        unexplained.get_or_insert(found);
    }
    if unexplained.is_some() {
        return Ok(unexplained);
    }

    let hint = changes().find(|(total, change)| !total.is_secondary && change.exceeds(HINT_DEVIATIONS));
    let Some((total, change)) = hint else { return Ok(None) };
    let mut breakdown = Breakdown::read(reader, &total.measure, change).await?;
    breakdown.candidates.truncate(1);
    let Some(part) = breakdown.candidates.first() else { return Ok(None) };
    let has_changed = has_changed_itself(reader, &total.measure, change, part).await?;
    Ok(has_changed.then_some(Found { total, change, breakdown }))
}

/// Whether a part that was there before has left its own usual variation by far.
async fn has_changed_itself(
    reader: &Reader<'_>,
    measure: &Measure,
    change: &Change,
    part: &Candidate,
) -> Result<bool, ApiError> {
    let query = measure.query(|series| part.attribute.filter(series, true));
    let Some(values) = reader.total(&query, false).await? else { return Ok(false) };
    let has_past = change.baseline.iter().all(|step| !values[*step].is_nan());
    let own = Change::between(&values, change.baseline.clone(), change.window.clone());
    Ok(has_past
        && own.is_some_and(|own| own.is_significant() && own.relative_size() >= PART_RELATIVE_SIZE_MIN))
}

impl Total {
    async fn read(
        reader: &Reader<'_>,
        Signal { mut measure, is_secondary }: Signal,
    ) -> Result<Self, ApiError> {
        let mut values = reader.total(&measure.total_query(), measure.is_sum()).await?;
        if values.is_none()
            && let Some(observations) = measure.of_observations()
        {
            measure = observations;
            values = reader.total(&measure.total_query(), measure.is_sum()).await?;
        }

        let change = values.and_then(|values| Change::find(&values, reader.timeline().first_selected));
        Ok(Self { measure, is_secondary, change })
    }

    fn size(&self) -> f64 {
        // The size is NaN if both means are zero.
        self.change.as_ref().map_or(0.0, Change::relative_size).max(0.0)
    }

    /// The report if the total has not changed.
    fn report(&self, timeline: Timeline) -> ChangeReport {
        let period = |first: usize, last: usize, mean| PeriodMean {
            start: timeline.seconds_at(first),
            end: timeline.seconds_at(last),
            mean,
        };
        let change = self.change.as_ref();
        ChangeReport {
            outcome: if change.is_some() { ChangeOutcome::Unchanged } else { ChangeOutcome::NoData },
            query: self.measure.total_query(),
            other_queries: Vec::new(),
            series: None,
            baseline: change
                .and_then(|it| Some(period(*it.baseline.first()?, *it.baseline.last()?, it.before))),
            change: change.map(|it| period(it.window.start, it.window.end - 1, it.after)),
            onset: None,
            causes: Vec::new(),
            metrics: Vec::new(),
        }
    }
}

impl Breakdown {
    async fn read(reader: &Reader<'_>, measure: &Measure, change: &Change) -> Result<Self, ApiError> {
        let mut contributions = measure.contributions(reader, change).await?;
        if Contribution::sum(&contributions).size == 0.0 {
            let population = population::read(reader, measure, &contributions, change).await;
            contributions.extend(population);
        }

        let attributes = Attributes::read(reader, &contributions).await;
        let candidates = rank(&contributions, &attributes, &measure.distinguishing_labels());
        Ok(Self { contributions, candidates })
    }

    /// The targets of the first cause, or else those that contributed most.
    fn targets(&self) -> Vec<Targets> {
        let first = self.candidates.first();
        let mut suspects: Vec<&Contribution> = match first {
            Some(first) => first.members.iter().map(|index| &self.contributions[*index]).collect(),
            None => self.contributions.iter().collect(),
        };
        suspects.retain(|one| !one.is_empty());
        related::targets(&suspects, &self.contributions, first.and_then(Candidate::node))
    }
}

fn cause(measure: &Measure, candidate: Candidate) -> ChangeCause {
    let Candidate { attribute, equivalents, explained, share, .. } = candidate;
    ChangeCause {
        query: measure.query(|series| attribute.filter(series, true)),
        others_query: measure.query(|series| attribute.filter(series, false)),
        attribute,
        equivalents,
        explained,
        share,
    }
}
