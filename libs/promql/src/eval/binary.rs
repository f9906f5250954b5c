//! Evaluates binary operations that involve a scalar. Operations between vectors are in `vector_matching`,
//! and operations on two samples in `element`.
//!
//! Source: `VectorscalarBinop` in Prometheus's `engine.go`.

pub(super) mod floats;
pub(super) mod partners;
pub(super) mod vector_matching;

use crate::ast::Binary;
use crate::error::EvalError;
use crate::eval::base::block::Block;
use crate::eval::base::grid::Grid;
use crate::eval::base::names::Duplicates;
use crate::eval::base::params::SampleValue;
use crate::eval::base::row::{Cell, Row};
use crate::eval::element::{ElementAnnotation, combine, is_trim, scalar_result};
use crate::eval::engine::{Evaluator, StepValues};
use crate::span::Span;
use floats::{OtherOperand, combine_floats};

impl Evaluator<'_> {
    /// Applies an operator to already evaluated operands.
    pub(super) fn binary(
        &self,
        binary: &Binary,
        span: Span,
        left: StepValues,
        right: StepValues,
        grid: &Grid,
    ) -> Result<StepValues, EvalError> {
        let block = match (left, right) {
            (StepValues::Scalar(_), StepValues::Scalar(_)) if is_trim(binary.op) => {
                let op = binary.op.symbol();
                Err(EvalError::Execution(format!("operator \"{op}\" not allowed for Scalar operations")))
            }
            (StepValues::Scalar(left), StepValues::Scalar(right)) => {
                let pairs = left.into_iter().zip(right);
                return Ok(StepValues::Scalar(pairs.map(|(a, b)| scalar_result(binary.op, a, b)).collect()));
            }
            (StepValues::Vector(block), StepValues::Scalar(scalar)) => {
                self.with_scalar(binary, span, block, &scalar, OtherOperand::Right)
            }
            (StepValues::Scalar(scalar), StepValues::Vector(block)) => {
                self.with_scalar(binary, span, block, &scalar, OtherOperand::LeftScalar)
            }
            (StepValues::Vector(left), StepValues::Vector(right)) => {
                self.vectors(binary, span, left, right, grid)
            }
            _ => Err(EvalError::Invalid(
                "binary expression must contain only scalar and instant vector types".into(),
            )),
        };
        block.map(StepValues::Vector)
    }

    fn with_scalar(
        &self,
        binary: &Binary,
        span: Span,
        mut block: Block,
        scalar: &[f64],
        side: OtherOperand,
    ) -> Result<Block, EvalError> {
        let mut annotations = Vec::new();
        for row in block.rows_mut() {
            self.check_cancelled()?;
            if row.has_histograms() || is_trim(binary.op) {
                *row = combine_cells(binary, row, scalar, side, &mut annotations);
            } else {
                let steps = row.steps();
                combine_floats(binary, row.values_at_mut(steps.clone()), &scalar[steps], side);
            }
        }

        for annotation in annotations {
            annotation.add_to(&mut self.annotations(), binary.op, span);
        }
        let drops_name = binary.return_bool || binary.op.is_arithmetic();
        if drops_name { self.drop_names(block, Duplicates::MergeDisjoint) } else { Ok(block) }
    }
}

/// Combines a row that may have histograms with a scalar.
fn combine_cells(
    binary: &Binary,
    row: &Row,
    scalar: &[f64],
    side: OtherOperand,
    annotations: &mut Vec<ElementAnnotation>,
) -> Row {
    let op = binary.op;
    let mut result = Row::spanning(row.steps());
    for (step, cell) in row.cells() {
        let number = Cell::Float(scalar[step]);
        let outcome =
            if side == OtherOperand::Right { combine(op, cell, number) } else { combine(op, number, cell) };
        match outcome.value {
            Err(annotation) if !annotations.contains(&annotation) => annotations.push(annotation),
            Err(_) => {}
            Ok(_) if binary.return_bool => result.set(step, SampleValue::Float(f64::from(outcome.holds))),
            // A filtering comparison keeps the vector's value, whichever side the vector is on.
            Ok(_) if op.is_comparison() && outcome.holds => result.set(step, cell.into()),
            Ok(_) if op.is_comparison() => {}
            Ok(value) => result.set(step, value),
        }
    }
    result
}
