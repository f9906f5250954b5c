//! The properties of functions and operators that the planner relies on.

use crate::ast::{Binary, BinaryOp, Call, Cardinality, Expr, ExprKind, ValueType, VectorSelector};
use crate::eval::functions::calendar::date_part;
use crate::eval::functions::instant_functions::value_function;
use crate::functions::FunctionId;

/// Whether each series of a function's result depends on only one series of its argument.
pub(super) fn is_per_series(call: &Call) -> bool {
    use FunctionId::{
        AbsentOverTime, Clamp, ClampMax, ClampMin, HistogramAvg, HistogramCount, HistogramStddev,
        HistogramStdvar, HistogramSum, LabelJoin, LabelReplace, Round, StartTimestamp, Timestamp,
    };
    match call.function.id {
        AbsentOverTime => false,
        Clamp | ClampMax | ClampMin | Round | Timestamp | StartTimestamp | LabelJoin | LabelReplace
        | HistogramAvg | HistogramCount | HistogramStddev | HistogramStdvar | HistogramSum => true,
        id => {
            call.function.args.contains(&ValueType::Matrix)
                || value_function(id).is_some()
                || date_part(id, 0.0).is_some()
        }
    }
}

/// The label that a call of `label_replace` or `label_join` writes.
pub(crate) fn written_label(call: &Call) -> Option<&[u8]> {
    if !matches!(call.function.id, FunctionId::LabelReplace | FunctionId::LabelJoin) {
        return None;
    }
    match &call.args[1].without_parens().kind {
        ExprKind::String(name) => Some(name),
        _ => unreachable!("no function or operator returns a string"),
    }
}

/// Whether both operands are vectors.
pub(crate) fn is_join(binary: &Binary) -> bool {
    binary.right.value_type() == ValueType::Vector && binary.left.value_type() == ValueType::Vector
}

/// The position of the operand of a join from which all series of the result derive, if there is one.
pub(super) fn many_side(binary: &Binary) -> Option<usize> {
    let is_one_sided = binary.op != BinaryOp::Or && !binary.matching.has_fill();
    is_one_sided.then_some(usize::from(binary.matching.cardinality == Cardinality::OneToMany))
}

pub(crate) fn selector_of(expr: &Expr) -> Option<&VectorSelector> {
    match &expr.kind {
        ExprKind::VectorSelector(selector) => Some(selector),
        ExprKind::MatrixSelector(matrix) => Some(&matrix.selector),
        _ => None,
    }
}
