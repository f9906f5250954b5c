//! "What changed?": ranks the label values that explain a change in a query's result, and finds other metrics of the same
//! targets that changed at that time. It reads only with ordinary queries of the caller.
//!
//! 1. `measure.rs` reduces the query to one total, and `timeline.rs` compares that with the time before.
//! 2. `ranking.rs` divides the change among the label values of the total's series, and of their info metrics
//!    (`attributes.rs`).
//! 3. `related.rs` reads the other metrics of the targets that contributed most.

mod attributes;
mod contribution;
mod measure;
mod ranking;
mod reader;
mod related;
mod selector;
mod timeline;

use saturn_api::ApiError;
use saturn_promql::ast::Expr;
use serde::Serialize;

use self::attributes::{Attribute, Attributes};
use self::contribution::Contribution;
use self::measure::Measure;
use self::ranking::{Candidate, rank};
pub(crate) use self::reader::Reader;
use self::related::RelatedMetric;
use self::timeline::Change;
pub(crate) use self::timeline::Timeline;

/// The result of an analysis.
#[derive(Serialize)]
pub(crate) struct ChangeReport {
    outcome: ChangeOutcome,
    /// The total that was analyzed.
    query: String,
    baseline: Option<PeriodMean>,
    /// The part of the selected range that differs most from the baseline.
    change: Option<PeriodMean>,
    /// The Unix time at which the total left the baseline, if it did.
    onset: Option<f64>,
    causes: Vec<ChangeCause>,
    metrics: Vec<RelatedMetric>,
}

#[derive(Serialize)]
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
#[derive(Serialize)]
struct PeriodMean {
    start: f64,
    end: f64,
    mean: f64,
}

/// A label value whose series account for much more of the change than of the total.
#[derive(Serialize)]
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

/// Analyzes the result of `expr` in the reader's time range.
pub(crate) async fn analyze(reader: &Reader<'_>, expr: &Expr) -> Result<ChangeReport, ApiError> {
    let measure = Measure::of(expr)?;
    let query = measure.query(Expr::to_string);
    let total = reader.total(&query, measure.is_sum()).await?;
    let mut report = ChangeReport {
        outcome: ChangeOutcome::NoData,
        query,
        baseline: None,
        change: None,
        onset: None,
        causes: Vec::new(),
        metrics: Vec::new(),
    };

    let timeline = reader.timeline();
    let Some(change) = Change::find(&total, timeline.first_selected) else { return Ok(report) };
    let period = |steps: &std::ops::Range<usize>, mean| PeriodMean {
        start: timeline.seconds_at(steps.start),
        end: timeline.seconds_at(steps.end - 1),
        mean,
    };
    report.baseline = Some(period(&change.baseline, change.before));
    report.change = Some(period(&change.window, change.after));
    if !change.is_significant() {
        report.outcome = ChangeOutcome::Unchanged;
        return Ok(report);
    }

    report.onset = Some(timeline.seconds_at(change.onset));

    let contributions = measure.contributions(reader, &change).await?;
    let attributes = Attributes::read(reader, &contributions).await;
    let candidates = rank(&contributions, &attributes, &measure.distinguishing_labels());
    let suspects: Vec<&Contribution> = match candidates.first() {
        Some(first) => first.members.iter().map(|index| &contributions[*index]).collect(),
        None => contributions.iter().collect(),
    };
    let node = candidates.first().and_then(Candidate::node);
    report.metrics =
        related::find(reader, &change, related::targets(&suspects, &contributions, node), expr).await;

    report.outcome =
        if candidates.is_empty() { ChangeOutcome::Unexplained } else { ChangeOutcome::Explained };
    report.causes = candidates.into_iter().map(|candidate| cause(&measure, candidate)).collect();
    Ok(report)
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
