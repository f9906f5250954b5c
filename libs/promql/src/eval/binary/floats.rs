//! Applies an arithmetic or comparison operator to whole rows of floats.

use crate::ast::{Binary, BinaryOp, Cardinality};
use crate::eval::base::row::{ABSENT, is_absent};
use crate::eval::element::{compare, scalar_result};

/// The operand that a row is combined with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OtherOperand {
    Right,
    LeftScalar,
    /// A filtering comparison keeps this operand's value.
    LeftVector,
}

impl OtherOperand {
    /// The operand that the "many" side of a join is combined with.
    pub(crate) fn of_many_side(binary: &Binary) -> Self {
        if binary.matching.cardinality == Cardinality::OneToMany { Self::LeftVector } else { Self::Right }
    }
}

/// Replaces `own` by the results. None of `others` is absent.
pub(crate) fn combine_floats(binary: &Binary, own: &mut [f64], others: &[f64], side: OtherOperand) {
    // Each arm is compiled into its own loop, which then uses vector instructions.
    match binary.op {
        BinaryOp::Add => apply(own, others, side, |left, right| left + right),
        BinaryOp::Subtract => apply(own, others, side, |left, right| left - right),
        BinaryOp::Multiply => apply(own, others, side, |left, right| left * right),
        BinaryOp::Divide => apply(own, others, side, |left, right| left / right),
        op if op.is_comparison() && !binary.return_bool => apply(own, others, side, |left, right| {
            let kept = if side == OtherOperand::LeftScalar { right } else { left };
            if compare(op, left, right) { kept } else { ABSENT }
        }),
        op => apply(own, others, side, |left, right| scalar_result(op, left, right)),
    }
}

fn apply(own: &mut [f64], others: &[f64], side: OtherOperand, operator: impl Fn(f64, f64) -> f64) {
    for (own, other) in own.iter_mut().zip(others) {
        let result =
            if side == OtherOperand::Right { operator(*own, *other) } else { operator(*other, *own) };
        *own = if is_absent(*own) { ABSENT } else { result };
    }
}
