//! Computes the values of a node from those of its inputs. The labels of a series are looked at only when it first has a
//! value.

use saturn_model::Labels;

use super::node::{LabelTable, Node, Operand, Operation, UNKNOWN, place, unusual};
use crate::ast::{AggregateOp, Binary, Cardinality, VectorMatching};
use crate::error::EvalError;
use crate::eval::aggregate::group_labels;
use crate::eval::aggregate::rank::key_of;
use crate::eval::aggregate::totals::Totals;
use crate::eval::base::names::without_metadata;
use crate::eval::base::params::{IsCancelled, NameRemoval};
use crate::eval::base::row::{ABSENT, is_absent};
use crate::eval::binary::floats::{OtherOperand, combine_floats};
use crate::eval::binary::vector_matching::result_name;
use crate::eval::functions::label_functions::LabelWriter;

/// An input of a node, and the numbers that its series lead to.
struct Input<'a> {
    operand: Operand<'a>,
    targets: &'a mut Vec<usize>,
    cancelled: IsCancelled<'a>,
}

impl Input<'_> {
    /// Gives a target in `table` to the series that have their first value.
    fn map(
        &mut self,
        table: &mut LabelTable,
        mut target_of: impl FnMut(&Labels) -> Result<Labels, EvalError>,
    ) -> Result<(), EvalError> {
        self.targets.resize(self.operand.values.len(), UNKNOWN);
        for (number, _) in self.operand.present() {
            if self.targets[number] == UNKNOWN {
                self.check_cancelled()?;
                self.targets[number] = table.number(target_of(&self.operand.labels[number])?);
            }
        }
        Ok(())
    }

    fn map_to_signatures(
        &mut self,
        table: &mut LabelTable,
        matching: &VectorMatching,
    ) -> Result<(), EvalError> {
        self.map(table, |labels| Ok(labels.filter(|name| matching.compares(name))))
    }

    fn check_cancelled(&self) -> Result<(), EvalError> {
        if (self.cancelled)() { Err(EvalError::Cancelled) } else { Ok(()) }
    }

    /// The target and value of each series that has one.
    fn mapped(&self) -> impl Iterator<Item = (usize, f64)> {
        self.operand.present().map(|(number, value)| (self.targets[number], value))
    }

    /// The values of the series whose numbers satisfy `keeps`.
    fn filtered(&self, keeps: impl Fn(usize) -> bool) -> Vec<f64> {
        let values = self.operand.values.iter().enumerate();
        values
            .map(|(number, value)| if is_absent(*value) || keeps(number) { *value } else { ABSENT })
            .collect()
    }
}

impl Node {
    /// Replaces the values of a node that is not a read. `earlier` has its inputs.
    pub(super) fn compute(&mut self, earlier: &[Self], cancelled: IsCancelled<'_>) -> Result<(), EvalError> {
        let Self { operation, inputs, table, signatures, targets, pairs, .. } = self;
        let input = |(index, targets): (&usize, _)| Input {
            operand: Operand::of(earlier, *index),
            targets,
            cancelled,
        };
        let mut inputs = Vec::from_iter(inputs.iter().zip(targets).map(input));

        self.values = match (&*operation, &mut inputs[..]) {
            (Operation::DropName, all) => relabeled(all, table, |labels| Ok(without_metadata(labels)))?,
            (Operation::Union, all) => relabeled(all, table, |labels| Ok(labels.clone()))?,
            (Operation::WriteLabel(call), all) => {
                // Most evaluations have no new series, and need no regular expression.
                let mut writer = None;
                relabeled(all, table, |labels| {
                    let writer = match &mut writer {
                        Some(writer) => writer,
                        none => none.insert(LabelWriter::new(call)?),
                    };
                    Ok(writer.apply(labels)?.unwrap_or_else(|| labels.clone()))
                })?
            }
            (Operation::WithScalar(binary, scalar, side), [input]) => {
                let mut values = input.operand.values.to_vec();
                combine_floats(binary, &mut values, &vec![*scalar; input.operand.values.len()], *side);
                values
            }
            (Operation::Aggregate(op, grouping), [input]) => {
                input.map(table, |labels| Ok(group_labels(labels, grouping)))?;
                Totals::of_groups(*op, table.len(), input.mapped())
            }
            (Operation::Rank(op, grouping, count), [input]) => {
                input.map(table, |labels| Ok(group_labels(labels, grouping)))?;
                ranked(input, table.len(), *op, *count)
            }
            (Operation::Filter(matching, needs_partner), [own, other]) => {
                own.map_to_signatures(table, matching)?;
                other.map_to_signatures(table, matching)?;
                let mut has_partner = vec![false; table.len()];
                other.mapped().for_each(|(signature, _)| has_partner[signature] = true);
                own.filtered(|number| has_partner[own.targets[number]] == *needs_partner)
            }
            (Operation::Join(binary), [many, one]) => {
                many.map_to_signatures(signatures, &binary.matching)?;
                one.map_to_signatures(signatures, &binary.matching)?;
                Join { binary, many, one, signatures: signatures.len() }.evaluate(table, pairs)?
            }
            _ => unreachable!("{operation:?} has other inputs"),
        };
        Ok(())
    }
}

/// The series of all inputs, with other labels.
fn relabeled(
    inputs: &mut [Input<'_>],
    table: &mut LabelTable,
    mut relabel: impl FnMut(&Labels) -> Result<Labels, EvalError>,
) -> Result<Vec<f64>, EvalError> {
    inputs.iter_mut().try_for_each(|input| input.map(table, &mut relabel))?;
    let mut values = vec![ABSENT; table.len()];
    inputs
        .iter()
        .flat_map(Input::mapped)
        .try_for_each(|(number, value)| place(&mut values, number, value))?;
    Ok(values)
}

/// Keeps the best `count` series of each group. The smaller labels win a tie.
fn ranked(input: &Input<'_>, groups: usize, op: AggregateOp, count: usize) -> Vec<f64> {
    let mut sizes = vec![0; groups];
    input.mapped().for_each(|(group, _)| sizes[group] += 1);

    let contenders = input.operand.present().filter(|(number, _)| sizes[input.targets[*number]] > count);
    let mut contenders = Vec::from_iter(contenders.map(|(number, value)| {
        (input.targets[number], key_of(op, value), &input.operand.labels[number], number)
    }));
    contenders.sort_unstable();

    let mut values = input.operand.values.to_vec();
    for (.., number) in contenders.chunk_by(|one, other| one.0 == other.0).flat_map(|group| &group[count..]) {
        values[*number] = ABSENT;
    }
    values
}

/// An arithmetic or comparison operator between two inputs that lead to their signatures.
struct Join<'a> {
    binary: &'a Binary,
    many: &'a Input<'a>,
    one: &'a Input<'a>,
    signatures: usize,
}

impl Join<'_> {
    fn evaluate(
        &self,
        table: &mut LabelTable,
        pairs: &mut Vec<(usize, usize)>,
    ) -> Result<Vec<f64>, EvalError> {
        let Self { binary, many, one, .. } = *self;
        if many.operand.present().next().is_none() {
            return Ok(vec![ABSENT; table.len()]);
        }
        let mut partners = vec![UNKNOWN; self.signatures];
        for (number, _) in one.operand.present() {
            if std::mem::replace(&mut partners[one.targets[number]], number) != UNKNOWN {
                return Err(unusual("several partners"));
            }
        }

        pairs.resize(many.operand.values.len(), (UNKNOWN, UNKNOWN));
        let matches = many.operand.present().map(|(number, _)| (number, partners[many.targets[number]]));
        let matches = Vec::from_iter(matches.filter(|(_, partner)| *partner != UNKNOWN));
        for &(number, partner) in &matches {
            if pairs[number].0 != partner {
                pairs[number] = (partner, table.number(self.labels_of(number, partner)?));
            }
        }

        let mut values = vec![ABSENT; table.len()];
        let mut others = vec![0.0; table.len()];
        let is_one_to_one = binary.matching.cardinality == Cardinality::OneToOne;
        for (number, partner) in matches {
            if is_one_to_one && std::mem::replace(&mut partners[many.targets[number]], UNKNOWN) == UNKNOWN {
                return Err(unusual("several matches"));
            }
            let (_, result) = pairs[number];
            place(&mut values, result, many.operand.values[number])?;
            others[result] = one.operand.values[partner];
        }
        combine_floats(binary, &mut values, &others, OtherOperand::of_many_side(binary));
        Ok(values)
    }

    fn labels_of(&self, number: usize, partner: usize) -> Result<Labels, EvalError> {
        self.many.check_cancelled()?;
        let included = self.one.operand.labels[partner].filter(|name| self.binary.matching.includes(name));
        let name = self.many.operand.labels[number].clone().into();
        Ok(result_name(self.binary, &name, &included, NameRemoval::Immediate)?.labels)
    }
}
