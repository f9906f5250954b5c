//! The `info` function, which adds the labels of info metrics to the series that they describe.
//!
//! A series matches an info series if they have the same identifying labels, `instance` and `job`. Source:
//! Prometheus's `info.go`.

use std::collections::HashMap;

use saturn_model::{GapAggregate, Labels, METRIC_NAME, MatchOp, Matcher, QueryWindows, TimestampMs};

use crate::ast::{Expr, ExprKind};
use crate::error::EvalError;
use crate::eval::base::block::{Block, Cell};
use crate::eval::base::grid::{Grid, ReferenceTime, unique_matchers};
use crate::eval::base::label_growth::charge_labels;
use crate::eval::base::names::BlockBuilder;
use crate::eval::base::params::{EvalParams, SelectorHints, SelectorRequest};
use crate::eval::binary::vector_matching::describe;
use crate::eval::engine::Evaluator;
use crate::eval::select::SamplePart;

const IDENTIFYING_LABELS: [&str; 2] = ["instance", "job"];
const DEFAULT_INFO_METRIC: &str = "target_info";

/// The matchers of the second argument.
struct InfoMatchers {
    /// Matchers on the metric name, which select the info metrics.
    names: Vec<Matcher>,
    /// Matchers on data labels, which select and constrain the labels to add. If empty, all labels are added.
    data: Vec<Matcher>,
}

impl InfoMatchers {
    fn of(args: &[Expr]) -> Self {
        let selector = match args.get(1).map(|arg| &arg.without_parens().kind) {
            Some(ExprKind::VectorSelector(selector)) => selector.matchers.as_slice(),
            _ => &[],
        };
        let (mut names, data): (Vec<Matcher>, Vec<Matcher>) =
            unique_matchers(selector).into_iter().partition(|matcher| matcher.name() == METRIC_NAME);
        let default = match (names.is_empty(), names.iter().any(is_positive)) {
            (true, _) => Matcher::new(METRIC_NAME, MatchOp::Equal, DEFAULT_INFO_METRIC),
            // If all name matchers are negative, they apply to all info metrics.
            (false, false) => Matcher::new(METRIC_NAME, MatchOp::Regex, ".+_info"),
            (false, true) => return Self { names, data },
        };
        names.push(default.expect("the default conditions are valid"));
        Self { names, data }
    }

    /// Whether a metric is an info metric itself.
    fn is_info_metric(&self, name: &str) -> bool {
        self.names.iter().all(|matcher| matcher.matches_within_budget(name))
    }

    /// Whether a series without a matching info series is dropped.
    fn need_info(&self) -> bool {
        self.data.iter().any(|matcher| !matcher.matches_empty())
    }

    fn includes_label(&self, label: &str) -> bool {
        label != METRIC_NAME && (self.data.is_empty() || self.data.iter().any(|m| m.name() == label))
    }
}

fn is_positive(matcher: &Matcher) -> bool {
    matches!(matcher.op(), MatchOp::Equal | MatchOp::Regex)
}

/// The reference time of the first selector in `expr`.
fn reference_of(expr: &Expr, params: &EvalParams) -> ReferenceTime {
    let mut open = vec![(expr, ReferenceTime::STEP)];
    while let Some((expr, reference)) = open.pop() {
        let inner = match &expr.kind {
            ExprKind::VectorSelector(selector) => return reference.then(&selector.time, params),
            ExprKind::MatrixSelector(matrix) => return reference.then(&matrix.selector.time, params),
            ExprKind::Subquery(subquery) => reference.then(&subquery.time, params),
            _ => reference,
        };
        open.extend(expr.children().into_iter().rev().map(|child| (child, inner)));
    }
    ReferenceTime::STEP
}

/// The read request for the info series that a call of `info` may need.
pub(super) fn info_request(args: &[Expr], grid: &Grid, params: &EvalParams) -> SelectorRequest {
    let InfoMatchers { mut names, data } = InfoMatchers::of(args);
    names.extend(data);
    let reference = args.first().map_or(ReferenceTime::STEP, |arg| reference_of(arg, params));
    let start = reference.at(grid.start).saturating_sub(params.lookback_ms).saturating_add(1);
    let step_ms = if grid.count > 1 { grid.step_ms } else { 0 };
    let (first_ms, last_ms) = (reference.at(grid.start), reference.at(grid.last()));
    let step = if first_ms == last_ms { 0 } else { step_ms };
    let windows =
        QueryWindows { first_ms, last_ms, step_ms: step, range_ms: 0, aggregate: Some(GapAggregate::Values) };
    let windows = (start < params.raw_since.0).then_some(windows);
    SelectorRequest {
        matchers: names,
        start: TimestampMs(start),
        end: TimestampMs(reference.at(grid.last())),
        hints: SelectorHints { step_ms, range_ms: 0, windows },
    }
}

/// The values of the identifying labels.
type Identity = [Option<String>; 2];

fn identity(labels: &Labels) -> Identity {
    IDENTIFYING_LABELS.map(|name| labels.get(name).filter(|value| !value.is_empty()).map(str::to_owned))
}

/// The info series at one step: maps metric name and identity to the series' index and its sample's time.
type InfoAt<'a> = HashMap<(&'a str, &'a Identity), (usize, f64)>;

impl Evaluator<'_> {
    pub(super) fn info(&self, args: &[Expr], grid: &Grid) -> Result<Block, EvalError> {
        let base = self.vector(&args[0], grid)?;
        if grid.count == 0 {
            return Ok(base);
        }
        let matchers = InfoMatchers::of(args);
        let enriched: Vec<bool> = base
            .names
            .iter()
            .map(|name| !matchers.is_info_metric(name.labels.get(METRIC_NAME).unwrap_or("")))
            .collect();
        let identities: Vec<Identity> = base.names.iter().map(|name| identity(&name.labels)).collect();
        let info = self.info_series(args, grid, (&identities, &enriched))?;
        let info_identities: Vec<Identity> = info.0.names.iter().map(|name| identity(&name.labels)).collect();
        let mut result = BlockBuilder::new(base.empty_like());
        for step in 0..grid.count {
            self.check_cancelled()?;
            let at_step = match base.any_at(step) {
                true => info_at(&info, &info_identities, step)?,
                false => continue,
            };
            for (index, name) in base.names.iter().enumerate() {
                let Some(cell) = base.row(index).get(step) else { continue };
                let labels = match enriched[index] {
                    false => Some(name.labels.clone()),
                    true => {
                        let matching = at_step
                            .iter()
                            .filter(|((_, identity), _)| **identity == identities[index])
                            .map(|(_, (series, _))| &info.0.names[*series].labels);
                        with_info(&name.labels, matching, &matchers)?
                    }
                };
                if let Some(labels) = labels {
                    let added = labels.as_encoded().len().saturating_sub(name.labels.as_encoded().len());
                    let known = result.block.len();
                    let row = result.row(labels, name.drop_name)?;
                    if row == known {
                        charge_labels(&name.labels, added)?;
                    }
                    result.set(row, step, cell.into())?;
                }
            }
        }
        Ok(result.block)
    }

    /// Loads the values and sample timestamps of the info series that match some base series on each
    /// identifying label.
    fn info_series(
        &self,
        args: &[Expr],
        grid: &Grid,
        (identities, enriched): (&[Identity], &[bool]),
    ) -> Result<(Block, Block), EvalError> {
        let request = info_request(args, grid, self.params);
        let reference = reference_of(&args[0], self.params);
        let values = self.instant_samples(&request, reference, grid, SamplePart::Value)?;
        let times = self.instant_samples(&request, reference, grid, SamplePart::Timestamp)?;
        let bases: Vec<&Identity> =
            identities.iter().zip(enriched).filter(|(_, enriched)| **enriched).map(|(id, _)| id).collect();
        let has_any = |part: usize| bases.iter().any(|identity| identity[part].is_some());
        let agrees = |identity: &Identity| {
            (0..IDENTIFYING_LABELS.len()).all(|part| {
                !has_any(part)
                    || bases.iter().any(|base| base[part].is_some() && base[part] == identity[part])
            })
        };
        let identified = has_any(0) || has_any(1);
        let kept: Vec<usize> = (0..values.len())
            .filter(|index| identified && agrees(&identity(&values.names[*index].labels)))
            .collect();
        Ok((values.select(&kept)?, times.select(&kept)?))
    }
}

/// Collects the info series at one step. If several have the same metric and identity, the newest is used.
fn info_at<'a>(
    (values, times): &'a (Block, Block),
    identities: &'a [Identity],
    step: usize,
) -> Result<InfoAt<'a>, EvalError> {
    let mut info = InfoAt::new();
    for (index, identity) in identities.iter().enumerate() {
        match values.row(index).get(step) {
            None => continue,
            Some(Cell::Histogram(_)) => {
                return Err(EvalError::Execution("info sample should be float".into()));
            }
            Some(Cell::Float(_)) => {}
        }
        let time = times.row(index).float(step).unwrap_or(0.0);
        let labels = &values.names[index].labels;
        let known = info.entry((labels.metric_name(), identity)).or_insert((index, time));
        if known.0 == index {
            continue;
        }
        if known.1 == time {
            return Err(EvalError::Execution(format!(
                "found duplicate series for info metric: existing {} @ {}, new {} @ {}",
                describe(&values.names[known.0].labels),
                known.1 * 1000.0,
                describe(labels),
                time * 1000.0,
            )));
        }
        if known.1 < time {
            *known = (index, time);
        }
    }
    Ok(info)
}

/// Adds the labels of the info series to a series. Returns `None` if an info series is required and there is
/// none.
fn with_info<'a>(
    base: &Labels,
    info: impl Iterator<Item = &'a Labels>,
    matchers: &InfoMatchers,
) -> Result<Option<Labels>, EvalError> {
    let mut added: Vec<(&str, &str)> = Vec::new();
    let mut found = false;
    for labels in info {
        found = true;
        for (name, value) in labels.iter().filter(|(name, _)| matchers.includes_label(name)) {
            match added.iter().find(|(known, _)| *known == name) {
                Some((_, known)) if *known != value => {
                    return Err(EvalError::Execution(format!("conflicting label: {name}")));
                }
                Some(_) => {}
                // The series' own labels are not overwritten.
                None if base.get(name).is_some() => {}
                None => added.push((name, value)),
            }
        }
    }
    if !found && matchers.need_info() {
        return Ok(None);
    }
    let mut builder = base.to_builder();
    for (name, value) in added {
        builder.set(name, value);
    }
    Ok(Some(builder.build()))
}
