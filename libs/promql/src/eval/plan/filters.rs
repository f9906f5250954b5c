//! Copies label matchers across joins. In `a{namespace="x"} * on (namespace) b`, only the series of `b` in that
//! namespace can have a partner, so the others are not read.

use saturn_model::Matcher;

use super::operations::{is_join, is_per_series, many_side, selector_of, written_label};
use super::tree::{NodeId, QueryTree};
use crate::ast::{AggregateOp, Binary, BinaryOp, Cardinality, Expr, ExprKind, ValueType};
use crate::eval::aggregate::retains_label;
use crate::functions::FunctionId;

/// Maximum number of matchers that are copied to one expression.
const MATCHERS_MAX: usize = 16;

/// For each node, matchers that a series of its value must satisfy to affect the result of the query.
pub(crate) fn required<'a>(tree: &QueryTree, exprs: &[&'a Expr]) -> Vec<Vec<&'a Matcher>> {
    let satisfied = satisfied(tree, exprs);

    let mut required: Vec<Vec<&Matcher>> = vec![Vec::new(); exprs.len()];
    for (id, node) in tree.nodes.iter().enumerate() {
        let Some(parent) = node.parent else { continue };
        let mut own = Vec::new();
        add(&mut own, &required[parent], |label| passes_on(exprs[parent], exprs[id], node.position, label));

        if let ExprKind::Binary(binary) = &exprs[parent].kind
            && needs_partner(binary, node.position)
        {
            let other: NodeId = tree.nodes[parent].children[1 - node.position];
            add(&mut own, &satisfied[other], |label| binary.matching.compares(label));
        }
        required[id] = own;
    }
    required
}

/// For each node, matchers that all series of its value satisfy.
fn satisfied<'a>(tree: &QueryTree, exprs: &[&'a Expr]) -> Vec<Vec<&'a Matcher>> {
    let mut satisfied: Vec<Vec<&Matcher>> = vec![Vec::new(); exprs.len()];
    for (id, expr) in exprs.iter().enumerate().rev() {
        let matchers = selector_of(expr).into_iter().flat_map(|selector| &selector.matchers);
        let mut own = Vec::from_iter(matchers.filter(|matcher| is_worth_copying(matcher)).take(MATCHERS_MAX));

        for (position, child) in tree.nodes[id].children.iter().enumerate() {
            let is_optional = matches!(&expr.kind, ExprKind::Binary(binary)
                if binary.op == BinaryOp::Or || binary.op == BinaryOp::Unless && position == 1);
            if !is_optional {
                add(&mut own, &satisfied[*child], |label| passes_on(expr, exprs[*child], position, label));
            }
        }
        satisfied[id] = own;
    }
    satisfied
}

/// Functions drop some reserved labels, and others select tenants and regions. Testing whether a label exists costs
/// more than it saves.
fn is_worth_copying(matcher: &Matcher) -> bool {
    !matcher.name().starts_with("__") && !matches!(matcher.value(), "" | ".*" | ".+")
}

fn add<'a>(all: &mut Vec<&'a Matcher>, more: &[&'a Matcher], accepts_label: impl Fn(&str) -> bool) {
    for matcher in more {
        if all.len() < MATCHERS_MAX && !all.contains(matcher) && accepts_label(matcher.name()) {
            all.push(matcher);
        }
    }
}

/// Whether a series of an operand has no effect unless the other operand has one with its signature.
fn needs_partner(binary: &Binary, position: usize) -> bool {
    many_side(binary).is_some() && (binary.op != BinaryOp::Unless || position == 1) && is_join(binary)
}

/// Whether a series of `operand` affects only those series of `expr` that have the same value of `label`.
fn passes_on(expr: &Expr, operand: &Expr, position: usize, label: &str) -> bool {
    use FunctionId::{HistogramFraction, HistogramQuantile, Sort, SortByLabel, SortByLabelDesc, SortDesc};
    if matches!(operand.value_type(), ValueType::Scalar | ValueType::String) {
        return false;
    }

    match &expr.kind {
        ExprKind::Call(call) => match call.function.id {
            Sort | SortDesc | SortByLabel | SortByLabelDesc => true,
            HistogramQuantile | HistogramFraction => label != "le",
            _ => is_per_series(call) && written_label(call) != Some(label.as_bytes()),
        },
        ExprKind::Aggregate(aggregate) => {
            aggregate.op != AggregateOp::CountValues && retains_label(&aggregate.grouping, label)
        }
        ExprKind::Binary(binary) if is_join(binary) => {
            let matching = &binary.matching;
            let keeps_labels = binary.op.is_set() || matching.cardinality != Cardinality::OneToOne;
            let is_kept = matching.compares(label) || keeps_labels && many_side(binary) == Some(position);
            is_kept && !matching.includes(label) && !matching.has_fill()
        }
        _ => true,
    }
}
