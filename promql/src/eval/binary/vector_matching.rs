//! Evaluates binary operations between vectors, including vector matching and the set operators.
//!
//! A series' signature (the labels used for matching) does not depend on the step, so series are grouped
//! once. Within a group, each step is matched separately, because different series may have the same
//! signature at different times.
//!
//! Source: `VectorBinop`, `VectorAnd`, `VectorOr`, `VectorUnless` and `resultMetric` in `engine.go`.

use std::collections::HashMap;

use saturn_model::{Labels, METRIC_NAME};

use crate::ast::{Binary, BinaryOp, Cardinality, VectorMatching};
use crate::error::EvalError;
use crate::eval::base::block::{Block, Cell, SeriesName};
use crate::eval::base::grid::Grid;
use crate::eval::base::label_growth::charge_growth;
use crate::eval::base::names::{BlockBuilder, Duplicates, merge_duplicates, without_metadata};
use crate::eval::base::params::SampleValue;
use crate::eval::element::{ElementAnnotation, combine};
use crate::eval::engine::Evaluator;
use crate::go_compat::quote;
use crate::span::Span;

/// The indexes of the series on both sides that share one signature.
#[derive(Default)]
struct MatchGroup {
    /// The series of the "many" side.
    many: Vec<usize>,
    /// The series of the "one" side. At most one may be present at each step.
    one: Vec<usize>,
}

impl Evaluator<'_> {
    pub(in crate::eval) fn vectors(
        &self,
        binary: &Binary,
        span: Span,
        (left, right): (&Block, &Block),
        grid: &Grid,
    ) -> Result<Block, EvalError> {
        match binary.op {
            BinaryOp::And | BinaryOp::Unless => self.intersect(binary, left, right),
            BinaryOp::Or => self.union(&binary.matching, left, right),
            _ => self.pair(binary, span, (left, right), grid),
        }
    }

    /// Evaluates `and` and `unless`: keeps the left samples whose signature is present, or absent, on the
    /// right.
    fn intersect(&self, binary: &Binary, left: &Block, right: &Block) -> Result<Block, EvalError> {
        let signatures = presence_by_signature(right, &binary.matching);
        let wanted = binary.op == BinaryOp::And;
        let mut result = left.empty_like();
        for (name, row) in left.rows() {
            self.check_cancelled()?;
            let matched = signatures.get(&signature(&name.labels, &binary.matching));
            if matched.is_none() && wanted {
                continue;
            }
            result.push_row(name.clone(), row)?;
            if let Some(matched) = matched {
                let kept = result.row_mut(result.len() - 1);
                kept.present
                    .iter_mut()
                    .zip(matched)
                    .for_each(|(present, other)| *present &= *other == wanted);
            }
        }
        Ok(result)
    }

    /// Evaluates `or`: all left samples, plus the right samples whose signature is absent on the left.
    fn union(&self, matching: &VectorMatching, left: &Block, right: &Block) -> Result<Block, EvalError> {
        let signatures = presence_by_signature(left, matching);
        let mut result = left.empty_like();
        for (name, row) in left.rows() {
            result.push_row(name.clone(), row)?;
        }
        for (name, row) in right.rows() {
            self.check_cancelled()?;
            result.push_row(name.clone(), row)?;
            if let Some(hidden) = signatures.get(&signature(&name.labels, matching)) {
                let kept = result.row_mut(result.len() - 1);
                kept.present.iter_mut().zip(hidden).for_each(|(present, hidden)| *present &= !*hidden);
            }
        }
        merge_duplicates(result, Duplicates::MergeDisjoint)
    }

    /// Evaluates arithmetic, comparison and trim operators on each pair of matching series.
    fn pair(
        &self,
        binary: &Binary,
        span: Span,
        (left, right): (&Block, &Block),
        grid: &Grid,
    ) -> Result<Block, EvalError> {
        let swapped = binary.matching.cardinality == Cardinality::OneToMany;
        let (many, one) = if swapped { (right, left) } else { (left, right) };
        let fill = binary.matching.fill;
        let fills = fill.left.is_some() || fill.right.is_some();
        // Steps at which one side is empty are skipped, unless fill values are given.
        let evaluated_steps = (0..grid.count).filter(|step| {
            let (many, one) = (many.any_at(*step), one.any_at(*step));
            (many && one) || (fills && (many || one))
        });
        let mut pairing = Pairing {
            binary,
            many,
            one,
            swapped,
            delays_name_removal: self.delays_name_removal(),
            steps: evaluated_steps.collect(),
            result: BlockBuilder::new(left.empty_like()),
            annotations: HashMap::new(),
        };
        for (signature, group) in match_groups(many, one, &binary.matching) {
            self.check_cancelled()?;
            pairing.add(&signature, &group)?;
        }
        // Only the last annotation of each step is reported.
        for (_, annotation) in pairing.annotations.into_values() {
            annotation.add_to(&mut self.annotations(), binary.op, span);
        }
        Ok(pairing.result.block)
    }
}

/// The state of one vector-to-vector operation.
struct Pairing<'a> {
    binary: &'a Binary,
    many: &'a Block,
    one: &'a Block,
    /// Whether the "many" side is the right operand.
    swapped: bool,
    delays_name_removal: bool,
    /// The steps that are evaluated.
    steps: Vec<usize>,
    result: BlockBuilder,
    /// The last annotation of each step, with the position of the series that caused it.
    annotations: HashMap<usize, (usize, ElementAnnotation)>,
}

/// The indexes of a series on the "many" and the "one" side. `None` means that the side uses its fill value.
type Pair = (Option<usize>, Option<usize>);

impl Pairing<'_> {
    fn add(&mut self, signature: &Labels, group: &MatchGroup) -> Result<(), EvalError> {
        let mut rows = HashMap::new();
        // The result rows used at the current step, to detect duplicates on the "many" side.
        let mut used = Vec::new();
        // As in Prometheus, `fill_left` and `fill_right` refer to the sides after `group_right` has swapped
        // them.
        let fill = self.binary.matching.fill;
        for at in 0..self.steps.len() {
            let step = self.steps[at];
            used.clear();
            let one = self.only_one(signature, &group.one, step)?;
            if one.is_some() || fill.right.is_some() {
                for many in &group.many {
                    if self.many.row(*many).present[step] {
                        self.set((Some(*many), one), step, signature, (&mut rows, &mut used))?;
                    }
                }
            }
            if used.is_empty() && one.is_some() && fill.left.is_some() {
                self.set((None, one), step, signature, (&mut rows, &mut used))?;
            }
        }
        Ok(())
    }

    /// Returns the series of the "one" side that is present at `step`. Fails if there are two.
    fn only_one(
        &self,
        signature: &Labels,
        candidates: &[usize],
        step: usize,
    ) -> Result<Option<usize>, EvalError> {
        let mut present = candidates.iter().filter(|index| self.one.row(**index).present[step]);
        let first = present.next();
        match (first, present.next()) {
            (Some(first), Some(second)) => {
                let side = if self.swapped { "left" } else { "right" };
                let mut series = [*first, *second].map(|index| describe(&self.one.names[index].labels));
                series.sort();
                Err(EvalError::Execution(format!(
                    "found duplicate series for the match group {} on the {side} hand-side of the operation: \
                     [{}];many-to-many matching not allowed: matching labels must be unique on one side",
                    describe(signature),
                    series.join(", ")
                )))
            }
            _ => Ok(first.copied()),
        }
    }

    fn check_unique(&self, row: usize, used: &[usize]) -> Result<(), EvalError> {
        let one_to_one = self.binary.matching.cardinality == Cardinality::OneToOne;
        if one_to_one && !used.is_empty() {
            return Err(EvalError::Execution(
                "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)"
                    .into(),
            ));
        }
        if used.contains(&row) {
            return Err(EvalError::Execution(
                "multiple matches for labels: grouping labels must ensure unique matches".into(),
            ));
        }
        Ok(())
    }

    /// Computes the result of one pair at one step.
    fn set(
        &mut self,
        pair: Pair,
        step: usize,
        signature: &Labels,
        (rows, used): (&mut HashMap<Pair, usize>, &mut Vec<usize>),
    ) -> Result<(), EvalError> {
        let fill = self.binary.matching.fill;
        let filled = |value: Option<f64>| value.map(Cell::Float);
        let many = pair.0.map_or_else(|| filled(fill.left), |index| self.many.row(index).get(step));
        let one = pair.1.map_or_else(|| filled(fill.right), |index| self.one.row(index).get(step));
        let (Some(many), Some(one)) = (many, one) else { return Ok(()) };
        let (left, right) = if self.swapped { (one, many) } else { (many, one) };
        let outcome = combine(self.binary.op, left, right);
        if let Some(annotation) = outcome.value.as_ref().err().copied().or(outcome.annotation) {
            // Filled series come after all others.
            let position = pair.0.unwrap_or_else(|| self.many.len() + pair.1.unwrap_or(0));
            let last = self.annotations.entry(step).or_insert((position, annotation));
            if position >= last.0 {
                *last = (position, annotation);
            }
        }
        let Ok(value) = outcome.value else { return Ok(()) };
        let row = match rows.get(&pair) {
            Some(row) => *row,
            None => {
                let row = self.result_row(pair, signature)?;
                rows.insert(pair, row);
                row
            }
        };
        // Matches must be unique even if a comparison then filters them out.
        self.check_unique(row, used)?;
        used.push(row);
        match self.binary.return_bool {
            true => self.result.set(row, step, SampleValue::Float(f64::from(u8::from(outcome.holds)))),
            false if outcome.holds => self.result.set(row, step, value),
            false => Ok(()),
        }
    }

    fn result_row(&mut self, pair: Pair, signature: &Labels) -> Result<usize, EvalError> {
        let filled = SeriesName::from(signature.clone());
        let many = pair.0.map_or(&filled, |index| &self.many.names[index]);
        let one = pair.1.map_or(&filled, |index| &self.one.names[index]);
        let arithmetic = self.binary.op.is_arithmetic();
        let mut labels = result_labels(&many.labels, &one.labels, &self.binary.matching, arithmetic);
        charge_growth(&many.labels, &labels)?;
        let mut drop_name = many.drop_name && !arithmetic;
        if self.binary.return_bool {
            if self.delays_name_removal {
                drop_name = true;
            } else {
                labels = without_metadata(&labels);
            }
        }
        self.result.row(labels, drop_name)
    }
}

/// Computes the labels of a result. Arithmetic drops the metric name immediately, even with delayed name
/// removal.
fn result_labels(many: &Labels, one: &Labels, matching: &VectorMatching, arithmetic: bool) -> Labels {
    let mut labels = if arithmetic { without_metadata(many) } else { many.clone() };
    let is_listed = |name: &str| matching.labels.iter().any(|label| label == name);
    if matching.cardinality == Cardinality::OneToOne {
        labels = labels.filter(|name| is_listed(name) == matching.on);
    }
    if matching.include.is_empty() {
        return labels;
    }
    let mut builder = labels.to_builder();
    for name in &matching.include {
        builder.set(name, one.get(name).unwrap_or(""));
    }
    builder.build()
}

/// The labels that are used for matching.
fn signature(labels: &Labels, matching: &VectorMatching) -> Labels {
    let is_listed = |name: &str| matching.labels.iter().any(|label| label == name);
    if matching.on {
        labels.filter(is_listed)
    } else {
        labels.filter(|name| name != METRIC_NAME && !is_listed(name))
    }
}

/// For each signature, the steps at which it is present.
fn presence_by_signature(block: &Block, matching: &VectorMatching) -> HashMap<Labels, Vec<bool>> {
    let mut signatures: HashMap<Labels, Vec<bool>> = HashMap::new();
    for (name, row) in block.rows() {
        let presence =
            signatures.entry(signature(&name.labels, matching)).or_insert_with(|| vec![false; block.steps()]);
        presence.iter_mut().zip(row.present).for_each(|(any, present)| *any |= *present);
    }
    signatures
}

/// Groups the series of both sides by signature, in order of first appearance on the "many" side.
fn match_groups(many: &Block, one: &Block, matching: &VectorMatching) -> Vec<(Labels, MatchGroup)> {
    let mut index_of: HashMap<Labels, usize> = HashMap::new();
    let mut groups: Vec<(Labels, MatchGroup)> = Vec::new();
    let mut position = |labels: &Labels, groups: &mut Vec<(Labels, MatchGroup)>| {
        let signature = signature(labels, matching);
        *index_of.entry(signature.clone()).or_insert_with(|| {
            groups.push((signature, MatchGroup::default()));
            groups.len() - 1
        })
    };
    for (index, name) in many.names.iter().enumerate() {
        let at = position(&name.labels, &mut groups);
        groups[at].1.many.push(index);
    }
    for (index, name) in one.names.iter().enumerate() {
        let at = position(&name.labels, &mut groups);
        groups[at].1.one.push(index);
    }
    groups
}

/// Formats labels like Go's `labels.String`, with the metric name as an ordinary label.
pub(in crate::eval) fn describe(labels: &Labels) -> String {
    let pairs: Vec<String> =
        labels.iter().map(|(name, value)| format!("{name}={}", quote(value.as_bytes()))).collect();
    format!("{{{}}}", pairs.join(", "))
}
