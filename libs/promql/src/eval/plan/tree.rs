//! A query whose nodes are numbered in preorder, so that plans can refer to them on every thread and node.

use std::ops::Range;
use std::sync::Arc;

use crate::ast::{Expr, ExprKind};
use crate::eval::base::grid::{Grid, subquery_grid};
use crate::eval::base::params::EvalParams;
use crate::eval::engine::ResetHints;
use crate::eval::invariance::is_evaluated_once;
use crate::functions::FunctionId;

/// The number of a node. The root has 0.
pub(crate) type NodeId = usize;

/// The place of a node in its query.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) parent: Option<NodeId>,
    /// The index among the children of the parent.
    pub(crate) position: usize,
    pub(crate) children: Vec<NodeId>,
    /// The node and its descendants.
    pub(crate) subtree: Range<NodeId>,
    /// The steps at which the parent needs its value. There are none if it is not evaluated.
    pub(crate) wanted: Grid,
    /// The steps at which it is evaluated: only the first, if the value is the same at all.
    pub(crate) grid: Grid,
    pub(crate) resets: ResetHints,
}

#[derive(Debug)]
pub(crate) struct QueryTree {
    pub(crate) root: Arc<Expr>,
    pub(crate) nodes: Vec<Node>,
}

impl QueryTree {
    pub(crate) fn new(root: Arc<Expr>, params: &EvalParams) -> Self {
        let mut nodes: Vec<Node> = Vec::new();
        let mut open = vec![(&*root, None::<NodeId>, Grid::of(params), ResetHints::FromSource)];
        while let Some((expr, parent, wanted, resets)) = open.pop() {
            let id = nodes.len();
            let position = parent.map_or(0, |parent| nodes[parent].children.len());
            if let Some(parent) = parent {
                nodes[parent].children.push(id);
            }

            let grid = if is_evaluated_once(expr, &wanted) { Grid { count: 1, ..wanted } } else { wanted };
            nodes.push(Node {
                parent,
                position,
                children: Vec::new(),
                subtree: id..id + 1,
                wanted,
                grid,
                resets,
            });
            for (position, child) in expr.children().into_iter().enumerate().rev() {
                open.push((
                    child,
                    Some(id),
                    grid_of_child(expr, position, grid, params),
                    resets.within(expr),
                ));
            }
        }

        for id in (0..nodes.len()).rev() {
            if let Some(&last) = nodes[id].children.last() {
                nodes[id].subtree.end = nodes[last].subtree.end;
            }
        }
        Self { root, nodes }
    }

    pub(crate) fn expr(&self, id: NodeId) -> &Expr {
        let mut at = 0;
        let mut expr = &*self.root;
        while at != id {
            let children = &self.nodes[at].children;
            let position = children.partition_point(|child| *child <= id) - 1;
            at = children[position];
            expr = expr.children()[position];
        }
        expr
    }

    /// All expressions, by their numbers.
    pub(crate) fn exprs(&self) -> Vec<&Expr> {
        let mut exprs = Vec::with_capacity(self.nodes.len());
        let mut open = vec![&*self.root];
        while let Some(expr) = open.pop() {
            exprs.push(expr);
            open.extend(expr.children().into_iter().rev());
        }
        exprs
    }
}

fn grid_of_child(expr: &Expr, position: usize, grid: Grid, params: &EvalParams) -> Grid {
    let none = Grid { count: 0, ..grid };
    match &expr.kind {
        // An invalid duration makes the evaluation fail before it reads.
        ExprKind::Subquery(subquery) if grid.count > 0 => {
            subquery_grid(subquery, &grid, params).unwrap_or(none)
        }
        // This argument only selects labels.
        ExprKind::Call(call) if call.function.id == FunctionId::Info && position == 1 => none,
        _ => grid,
    }
}
