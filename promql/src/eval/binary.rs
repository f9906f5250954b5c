//! Evaluates binary operations that involve a scalar. Operations between vectors are in `vector_matching`,
//! and operations on two samples in `element`.
//!
//! Source: `VectorscalarBinop` in Prometheus's `engine.go`.

pub(super) mod vector_matching;

use crate::ast::{Binary, BinaryOp};
use crate::error::EvalError;
use crate::eval::base::block::{Block, Cell, Column};
use crate::eval::base::grid::Grid;
use crate::eval::base::names::Duplicates;
use crate::eval::base::params::SampleValue;
use crate::eval::element::{ElementAnnotation, combine, scalar_result};
use crate::eval::engine::{Evaluator, StepValues};
use crate::span::Span;

/// Which side of the operator the scalar is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScalarSide {
    Left,
    Right,
}

impl Evaluator<'_> {
    /// Applies an operator to already evaluated operands.
    pub(super) fn binary(
        &self,
        binary: &Binary,
        span: Span,
        (left, right): (StepValues, StepValues),
        grid: &Grid,
    ) -> Result<StepValues, EvalError> {
        match (left, right) {
            (StepValues::Scalar(_), StepValues::Scalar(_)) if is_trim(binary.op) => {
                let op = binary.op.symbol();
                Err(EvalError::Execution(format!("operator \"{op}\" not allowed for Scalar operations")))
            }
            (StepValues::Scalar(left), StepValues::Scalar(right)) => {
                let pairs = left.into_iter().zip(right);
                let values = pairs.map(|(a, b)| scalar_result(binary.op, a, b)).collect();
                Ok(StepValues::Scalar(values))
            }
            (StepValues::Vector(block), StepValues::Scalar(scalar)) => {
                self.with_scalar(binary, span, block, (&scalar, ScalarSide::Right)).map(StepValues::Vector)
            }
            (StepValues::Scalar(scalar), StepValues::Vector(block)) => {
                self.with_scalar(binary, span, block, (&scalar, ScalarSide::Left)).map(StepValues::Vector)
            }
            (StepValues::Vector(left), StepValues::Vector(right)) => {
                self.vectors(binary, span, (&left, &right), grid).map(StepValues::Vector)
            }
            _ => Err(EvalError::Invalid(
                "binary expression must contain only scalar and instant vector types".into(),
            )),
        }
    }

    fn with_scalar(
        &self,
        binary: &Binary,
        span: Span,
        block: Block,
        (scalar, side): (&[f64], ScalarSide),
    ) -> Result<Block, EvalError> {
        let op = binary.op;
        let mut result = block.empty_like();
        let mut column = Column::new(block.steps());
        let mut pending: Vec<ElementAnnotation> = Vec::new();
        for (name, row) in block.rows() {
            self.check_cancelled()?;
            column.clear();
            for (step, cell) in row.cells() {
                let number = Cell::Float(scalar[step]);
                let outcome = match side {
                    ScalarSide::Right => combine(op, cell, number),
                    ScalarSide::Left => combine(op, number, cell),
                };
                match outcome.value {
                    Err(annotation) if !pending.contains(&annotation) => pending.push(annotation),
                    Err(_) => {}
                    Ok(_) if binary.return_bool => {
                        column.set(step, SampleValue::Float(f64::from(u8::from(outcome.holds))));
                    }
                    // A filtering comparison keeps the vector's value, whichever side the vector is on.
                    Ok(_) if op.is_comparison() && outcome.holds => column.set(step, cell.into()),
                    Ok(_) if op.is_comparison() => {}
                    Ok(value) => column.set(step, value),
                }
            }
            result.push_row(name.clone(), column.as_row())?;
        }
        for annotation in pending {
            annotation.add_to(&mut self.annotations(), op, span);
        }
        if drops_name(binary) { self.drop_names(result, Duplicates::MergeDisjoint) } else { Ok(result) }
    }
}

fn is_trim(op: BinaryOp) -> bool {
    matches!(op, BinaryOp::TrimLower | BinaryOp::TrimUpper)
}

/// Whether the operation drops the metric name. Trimming a histogram does not.
pub(super) fn drops_name(binary: &Binary) -> bool {
    binary.return_bool || binary.op.is_arithmetic()
}
