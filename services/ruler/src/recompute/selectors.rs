//! The selectors that have taken input for an aggregation rule. That input is not stored under its name, so the steps
//! before an edit of `match` must still read it.

use saturn_model::Matcher;
use saturn_promql::ast::{Expr, ExprKind, VectorSelector};
use saturn_promql::{parse, parse_selector};
use serde::{Deserialize, Serialize};

use super::plan::Plan;
use super::ranges::Steps;
use crate::aggregation::RetainedInput;

/// With more edits within the retention, the steps before the oldest are left as they are.
const FORMER_MAX: usize = 8;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct FormerSelector {
    selector: String,
    /// The time of the edit.
    until_ms: i64,
}

/// The selectors of a rule whose input is retained.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Selectors {
    current: String,
    /// Oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former: Vec<FormerSelector>,
}

impl Selectors {
    pub(super) fn new(input: &RetainedInput) -> Self {
        Self { current: input.selector.clone(), former: Vec::new() }
    }

    /// Handles an edit at `saved_ms`. Returns the time up to which steps can no longer be recomputed, if that changes.
    pub(super) fn follow(&mut self, input: &RetainedInput, saved_ms: i64) -> Option<i64> {
        let replaced = std::mem::replace(&mut self.current, input.selector.clone());
        self.former.push(FormerSelector { selector: replaced, until_ms: saved_ms });
        self.former.retain(|former| former.selector != input.selector);

        let excess = self.former.len().saturating_sub(FORMER_MAX);
        self.former.drain(..excess).next_back().map(|former| former.until_ms)
    }

    /// Splits steps at the edits. Each part has the form of a query that reads all of its input.
    pub fn queries(&self, plan: &Plan, query: &str, steps: Steps) -> Vec<(Steps, String)> {
        let mut parts = Vec::new();
        let mut rest = steps;
        for (position, former) in self.former.iter().enumerate() {
            let part = Steps { last_ms: rest.last_ms.min(plan.ceil(former.until_ms)), ..rest };
            if part.first_ms <= part.last_ms {
                parts.push((part, also_reading(query, &self.former[position..])));
                rest.first_ms = part.last_ms + steps.interval_ms;
            }
        }

        if rest.first_ms <= rest.last_ms {
            parts.push((rest, query.to_owned()));
        }
        parts
    }
}

/// A generated query that reads the union of its own input and that of other selectors.
fn also_reading(query: &str, others: &[FormerSelector]) -> String {
    let Ok(mut expr) = parse(query) else { return query.to_owned() };
    let others = Vec::from_iter(others.iter().filter_map(|other| parse_selector(&other.selector).ok()));

    let mut open = vec![&mut expr];
    while let Some(node) = open.pop() {
        if selector_of(node).is_none() {
            open.extend(node.children_mut());
            continue;
        }

        let mut operands = vec![node.to_string()];
        operands.extend(others.iter().map(|matchers| with_matchers(node.clone(), matchers).to_string()));
        *node = parse(&format!("({})", operands.join(" or "))).expect("each operand is an instant vector");
    }
    expr.to_string()
}

fn with_matchers(mut node: Expr, matchers: &[Matcher]) -> Expr {
    if let Some(selector) = selector_of(&mut node) {
        selector.name.clear();
        selector.matchers = matchers.to_vec();
    }
    node
}

/// The selector of an instant vector that comes directly from stored series.
fn selector_of(node: &mut Expr) -> Option<&mut VectorSelector> {
    match &mut node.kind {
        ExprKind::VectorSelector(selector) => Some(selector),
        ExprKind::Call(call) => match &mut call.args.first_mut()?.kind {
            ExprKind::MatrixSelector(matrix) => Some(&mut matrix.selector),
            _ => None,
        },
        _ => None,
    }
}
