//! Evaluates binary operations between vectors. One side is indexed, and the series of the other are matched with it
//! one at a time, so they may come in batches.
//!
//! Source: `VectorBinop`, `VectorAnd`, `VectorOr`, `VectorUnless` and `resultMetric` in `engine.go`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use foldhash::HashMap;
use saturn_model::{Labels, append_label_pair};
use xxhash_rust::xxh3::xxh3_64;

use crate::ast::{Binary, BinaryOp, Cardinality};
use crate::error::EvalError;
use crate::eval::base::block::{Block, Series, SeriesName};
use crate::eval::base::claims::{Claims, Collision};
use crate::eval::base::grid::Grid;
use crate::eval::base::label_growth::charge_growth;
use crate::eval::base::names::{Duplicates, is_metadata, merge_duplicates, without_metadata};
use crate::eval::base::params::{NameRemoval, SampleValue};
use crate::eval::base::row::{Cell, Row};
use crate::eval::binary::floats::{OtherOperand, combine_floats};
use crate::eval::binary::partners::{Partners, encode_signature};
use crate::eval::element::{ElementAnnotation, combine, is_trim};
use crate::eval::engine::Evaluator;
use crate::span::Span;

impl Evaluator<'_> {
    pub(super) fn vectors(
        &self,
        binary: &Binary,
        span: Span,
        mut left: Block,
        right: Block,
        grid: &Grid,
    ) -> Result<Block, EvalError> {
        if binary.op == BinaryOp::Or {
            let hidden = Partners::of_signatures(self.budget, self.cancelled, binary, &left, grid.count)?;
            left.append(self.filter_by_partners(binary, right, &hidden)?)?;
            return merge_duplicates(left, Duplicates::MergeDisjoint);
        }

        let is_swapped = binary.matching.cardinality == Cardinality::OneToMany;
        let (many, one) = if is_swapped { (right, left) } else { (left, right) };
        self.join(binary, span, many, &Partners::new(self.budget, self.cancelled, binary, one, grid.count)?)
    }

    /// Applies any operator but `or` to the series of the "many" side.
    pub(in crate::eval) fn join(
        &self,
        binary: &Binary,
        span: Span,
        many: Block,
        partners: &Partners,
    ) -> Result<Block, EvalError> {
        if binary.op.is_set() {
            return self.filter_by_partners(binary, many, partners);
        }
        partners.check_unique(&binary.matching, &many)?;

        let own_claims = RefCell::default();
        let claims = self.batch.map_or(&own_claims, |batch| batch.claims);
        claims.borrow_mut().begin_operation();
        let mut pairing = Pairing {
            binary,
            partners,
            claims,
            name_removal: self.params.name_removal,
            result: many.empty_like(),
            matched: HashMap::default(),
            annotations: BTreeMap::new(),
        };

        let mut signature = String::new();
        for series in many.into_series() {
            self.check_cancelled()?;
            encode_signature(&series.name.labels, &binary.matching, &mut signature);
            pairing.add(&series, &signature)?;
        }
        if let Some(value) = binary.matching.fill.left {
            pairing.add_unmatched_partners(value)?;
        }
        own_claims.borrow_mut().check()?;

        for annotation in pairing.annotations.into_values() {
            annotation.add_to(&mut self.annotations(), binary.op, span);
        }
        // Colliding matches also give equal labels, but have their own message.
        self.after_relabeling(pairing.result, Duplicates::MergeDisjoint)
            .map_err(|error| claims.borrow_mut().check().map_or_else(EvalError::from, |()| error))
    }

    /// Keeps the values that have a partner for `and`, and those that have none for the other set operators.
    fn filter_by_partners(
        &self,
        binary: &Binary,
        mut block: Block,
        partners: &Partners,
    ) -> Result<Block, EvalError> {
        let mut signature = String::new();
        for Series { name, row } in &mut block.series {
            self.check_cancelled()?;
            encode_signature(&name.labels, &binary.matching, &mut signature);
            for (steps, partner) in partners.during(&signature, row.steps()) {
                if partner.is_some() != (binary.op == BinaryOp::And) {
                    row.remove(steps);
                }
            }
        }
        Ok(block)
    }
}

/// The state of an arithmetic, comparison or trim operator. As in Prometheus, `fill_left` applies to the "many"
/// side and `fill_right` to the "one" side, even with `group_right`.
struct Pairing<'a> {
    binary: &'a Binary,
    partners: &'a Partners,
    claims: &'a RefCell<Claims>,
    name_removal: NameRemoval,
    result: Block,
    /// The steps at which each signature had a match. Only `fill_left` needs them.
    matched: HashMap<Box<str>, Row>,
    /// Only the last annotation of each step is reported.
    annotations: BTreeMap<usize, ElementAnnotation>,
}

/// The results of one series with the partners that contribute the same labels.
#[derive(Default)]
struct Output {
    values: Row,
    /// Has values at the steps with a match, including those that a comparison has filtered out.
    matched: Row,
}

impl Pairing<'_> {
    fn add(&mut self, many: &Series, signature: &str) -> Result<(), EvalError> {
        let matching = &self.binary.matching;
        let has_only_floats = !many.row.has_histograms() && !is_trim(self.binary.op);

        let mut outputs: BTreeMap<Labels, Output> = BTreeMap::new();
        for (steps, partner) in self.partners.during(signature, many.row.steps()) {
            if let Some(partner) = partner.map(|at| self.partners.get(at)) {
                let output = outputs.entry(partner.included.clone()).or_default();
                if has_only_floats && !partner.row.has_histograms() {
                    self.combine_floats(&many.row, &partner.row, steps, output);
                } else {
                    self.combine_cells(&many.row, &partner.row, steps, output);
                }
            } else if let Some(value) = matching.fill.right {
                let included = labels_of(signature).filter(|name| matching.includes(name));
                let filled = Row::of_floats(steps.start, vec![value; steps.len()]);
                self.combine_cells(&many.row, &filled, steps, outputs.entry(included).or_default());
            }
        }

        for (included, output) in outputs {
            let name = result_name(self.binary, &many.name, &included, self.name_removal)?;
            self.record_matches(signature, &name, &output.matched);
            self.result.push(name, output.values)?;
        }
        Ok(())
    }

    /// Pairs the fill value with the partners that no series has matched.
    fn add_unmatched_partners(&mut self, value: f64) -> Result<(), EvalError> {
        for (signature, runs) in self.partners.signatures() {
            let matched = self.matched.remove(signature).unwrap_or_default();
            let mut row = Row::default();
            for step in runs.iter().flat_map(|run| run.steps.clone()) {
                if matched.get(step).is_none() {
                    row.set_float(step, value);
                }
            }
            self.add(&Series { name: labels_of(signature).into(), row }, signature)?;
        }
        Ok(())
    }

    fn is_swapped(&self) -> bool {
        self.binary.matching.cardinality == Cardinality::OneToMany
    }

    fn combine_floats(&self, many: &Row, one: &Row, steps: Range<usize>, output: &mut Output) {
        let own = many.values_at(steps.clone());
        output.matched.values_at_mut(steps.clone()).copy_from_slice(own);

        let results = output.values.values_at_mut(steps.clone());
        results.copy_from_slice(own);
        combine_floats(self.binary, results, one.values_at(steps), OtherOperand::of_many_side(self.binary));
    }

    fn combine_cells(&mut self, many: &Row, one: &Row, steps: Range<usize>, output: &mut Output) {
        let (left, right) = if self.is_swapped() { (one, many) } else { (many, one) };
        for step in steps {
            let cells: Option<(Cell<'_>, Cell<'_>)> = left.get(step).zip(right.get(step));
            let Some((left, right)) = cells else { continue };
            let outcome = combine(self.binary.op, left, right);
            if let Some(annotation) = outcome.value.as_ref().err().copied().or(outcome.annotation) {
                self.annotations.insert(step, annotation);
            }

            let Ok(value) = outcome.value else { continue };
            output.matched.set_float(step, 1.0);
            if self.binary.return_bool {
                output.values.set(step, SampleValue::Float(f64::from(outcome.holds)));
            } else if outcome.holds {
                output.values.set(step, value);
            }
        }
    }

    fn record_matches(&mut self, signature: &str, name: &SeriesName, matched: &Row) {
        let mut claims = self.claims.borrow_mut();
        if self.binary.matching.cardinality == Cardinality::OneToOne {
            claims.add(Collision::Partner, 0, &labels_of(signature).into(), matched);
        } else {
            claims.add(Collision::Match, xxh3_64(signature.as_bytes()), name, matched);
        }

        if self.binary.matching.fill.left.is_some() {
            let all = self.matched.entry(signature.into()).or_default();
            for run in matched.runs() {
                all.values_at_mut(run).fill(1.0);
            }
        }
    }
}

/// Arithmetic drops the metric name immediately, even with delayed name removal.
pub(crate) fn result_name(
    binary: &Binary,
    many: &SeriesName,
    included: &Labels,
    name_removal: NameRemoval,
) -> Result<SeriesName, EvalError> {
    let Binary { op, matching, return_bool, .. } = binary;
    let is_kept = |name: &str| match matching.cardinality {
        _ if op.is_arithmetic() && is_metadata(name) => false,
        Cardinality::OneToOne => matching.labels.iter().any(|label| label == name) == matching.on,
        _ => !matching.includes(name),
    };

    let mut encoded = String::with_capacity(many.labels.as_encoded().len() + included.as_encoded().len());
    let mut added = included.iter().peekable();
    for (name, value) in many.labels.iter().filter(|(name, _)| is_kept(name)) {
        while let Some((name, value)) = added.next_if(|(added, _)| *added < name) {
            append_label_pair(&mut encoded, name, value);
        }
        append_label_pair(&mut encoded, name, value);
    }
    for (name, value) in added {
        append_label_pair(&mut encoded, name, value);
    }
    let labels = labels_of(&encoded);
    charge_growth(&many.labels, &labels)?;

    if *return_bool && name_removal == NameRemoval::Immediate {
        return Ok(without_metadata(&labels).into());
    }
    Ok(SeriesName { labels, drop_name: *return_bool || many.drop_name && !op.is_arithmetic() })
}

fn labels_of(encoded: &str) -> Labels {
    Labels::from_encoded(encoded).expect("the names are distinct and in order")
}
