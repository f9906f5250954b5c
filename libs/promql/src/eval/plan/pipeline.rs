//! Pipelines: the operations between a selector and the first one that needs all its series at once.

use saturn_model::{METRIC_NAME, MatchOp};
use serde::{Deserialize, Serialize};

use super::Optimizations;
use super::operations::{is_join, is_per_series, many_side, selector_of, written_label};
use super::tree::{NodeId, QueryTree};
use crate::ast::{AggregateOp, Expr, ExprKind, UnaryOp, ValueType};
use crate::eval::base::names::{METADATA, is_metadata};
use crate::functions::FunctionId;

/// The part of a query that is evaluated for a few series of one selector at a time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Pipeline {
    /// The selector, or the call of `info`.
    pub(crate) source: NodeId,
    /// The expression that is evaluated where the series are stored.
    pub(crate) stored: NodeId,
    /// The expression that the rows then pass on the node that runs the query, if they are joined.
    pub(crate) joined: Option<NodeId>,
    pub(crate) sink: Sink,
    /// The operands that are evaluated before the selector is read.
    pub(crate) held: Vec<NodeId>,
    /// Whether an operation may drop the metric name.
    pub(crate) drops_names: bool,
    /// Whether all series have the same name, and are assumed to have no type or unit.
    pub(crate) has_one_metric: bool,
    /// Whether an operation reads or writes other labels.
    pub(crate) uses_labels: bool,
    /// Whether an operation combines several steps of a series. This assumes that no two series are merged before it.
    pub(crate) spans_steps: bool,
}

/// The end of a pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Sink {
    /// Keeps all rows.
    Rows,
    /// Keeps the rows until they are sent to the node that joins them.
    Forwarded,
    /// Keeps the rows of the info series that a call of `info` reads.
    InfoTimes,
    /// Keeps the samples of the range selector that is the whole query.
    Samples,
    /// Keeps the steps at which any series has a value, for `absent` and `absent_over_time`.
    Presence,
    /// Keeps the groups of this aggregation.
    Groups(NodeId),
    /// Keeps the rows that this `topk`, `bottomk` or `limitk` may select.
    Candidates(NodeId),
}

impl Pipeline {
    /// The expression whose rows go to the sink.
    pub(crate) fn last(&self) -> NodeId {
        self.joined.unwrap_or(self.stored)
    }

    /// Whether the series are aggregated where they are stored.
    pub(crate) fn is_aggregated(&self) -> bool {
        self.joined.is_none() && matches!(self.sink, Sink::Groups(_))
    }

    /// The largest expression that the pipeline evaluates, if only in part.
    pub(crate) fn outermost(&self) -> NodeId {
        match self.sink {
            Sink::Groups(aggregate) | Sink::Candidates(aggregate) => aggregate,
            _ => self.last(),
        }
    }
}

/// Builds the pipelines of a query.
pub(super) struct PipelineBuilder<'a> {
    pub(super) tree: &'a QueryTree,
    pub(super) exprs: &'a [&'a Expr],
    pub(super) level: Optimizations,
}

impl PipelineBuilder<'_> {
    pub(super) fn build(&self, source: NodeId) -> Pipeline {
        let matchers = selector_of(self.exprs[source]).map_or(&[][..], |selector| &selector.matchers);
        let has_name =
            matchers.iter().any(|matcher| matcher.name() == METRIC_NAME && matcher.op() == MatchOp::Equal);
        let mut pipeline = Pipeline {
            source,
            stored: source,
            joined: None,
            sink: Sink::Rows,
            held: Vec::new(),
            drops_names: false,
            has_one_metric: has_name && self.level == Optimizations::Assumptions,
            uses_labels: false,
            spans_steps: false,
        };

        // Some functions need the samples themselves.
        match (&self.exprs[source].kind, self.caller(source)) {
            (ExprKind::Call(_), _) => return Pipeline { sink: Sink::InfoTimes, ..pipeline },
            (ExprKind::MatrixSelector(_), None) => return Pipeline { sink: Sink::Samples, ..pipeline },
            (_, Some((_, FunctionId::AbsentOverTime))) => {
                return Pipeline { sink: Sink::Presence, ..pipeline };
            }
            (ExprKind::MatrixSelector(_), Some((call, _)))
            | (_, Some((call, FunctionId::Timestamp | FunctionId::StartTimestamp))) => {
                self.append(&mut pipeline, call)
            }
            _ => {}
        }

        while let Some(next) = self.next_operation(&pipeline) {
            self.append(&mut pipeline, next);
        }
        Pipeline { sink: self.sink(pipeline.last()), ..pipeline }
    }

    /// The call that has this node as an argument, possibly in parentheses.
    pub(super) fn caller(&self, id: NodeId) -> Option<(NodeId, FunctionId)> {
        let parent = self.tree.nodes[id].parent?;
        match &self.exprs[parent].kind {
            ExprKind::Paren(_) => self.caller(parent),
            ExprKind::Call(call) => Some((parent, call.function.id)),
            _ => None,
        }
    }

    /// The parent of a node, unless it repeats the node's single step.
    fn consumer(&self, id: NodeId) -> Option<NodeId> {
        let node = &self.tree.nodes[id];
        node.parent.filter(|_| node.grid == node.wanted && self.level > Optimizations::None)
    }

    /// The next operation, if it can be applied to a few series at a time.
    fn next_operation(&self, pipeline: &Pipeline) -> Option<NodeId> {
        let parent = self.consumer(pipeline.last())?;
        let may_span_steps = self.level == Optimizations::Assumptions && pipeline.joined.is_none();
        let next = match &self.exprs[parent].kind {
            ExprKind::Subquery(_) if may_span_steps => self.caller(parent)?.0,
            _ => parent,
        };

        let is_possible = match &self.exprs[next].kind {
            ExprKind::Paren(_) => true,
            ExprKind::Unary(..) => may_span_steps,
            ExprKind::Call(call) => is_per_series(call),
            ExprKind::Binary(binary) => {
                !is_join(binary) || many_side(binary) == Some(self.tree.nodes[pipeline.last()].position)
            }
            _ => false,
        };
        // An operand is evaluated before the scan, so a selector that both have would be read twice.
        let is_repeated = |operand| self.has_selector(operand, pipeline.source);
        (is_possible && !self.other_operands(pipeline, next).any(is_repeated)).then_some(next)
    }

    fn append(&self, pipeline: &mut Pipeline, next: NodeId) {
        let operands = Vec::from_iter(self.other_operands(pipeline, next));
        pipeline.held.extend(operands.into_iter().filter(|operand| !self.is_constant(*operand)));
        pipeline.drops_names |= !matches!(self.exprs[next].kind, ExprKind::Paren(_));

        match &self.exprs[next].kind {
            // Like a range function, it rejects equal labels even at different steps.
            ExprKind::Unary(UnaryOp::Minus, _) => pipeline.spans_steps = true,
            ExprKind::Call(call) => {
                let is_subquery = |arg: &Expr| matches!(arg.without_parens().kind, ExprKind::Subquery(_));
                pipeline.spans_steps |= call.args.iter().any(is_subquery);
                if let Some(label) = written_label(call) {
                    pipeline.uses_labels = true;
                    pipeline.has_one_metric &= !METADATA.iter().any(|name| name.as_bytes() == label);
                }
            }
            ExprKind::Binary(binary) if is_join(binary) => {
                pipeline.joined = Some(next);
                pipeline.uses_labels = true;
                pipeline.has_one_metric &= !binary.matching.include.iter().any(|name| is_metadata(name));
            }
            _ => {}
        }
        *pipeline.joined.as_mut().unwrap_or(&mut pipeline.stored) = next;
    }

    fn sink(&self, last: NodeId) -> Sink {
        let Some(parent) = self.consumer(last) else { return Sink::Rows };
        match &self.exprs[parent].kind {
            ExprKind::Call(call) if call.function.id == FunctionId::Absent => Sink::Presence,
            ExprKind::Aggregate(aggregate) if aggregate.param.is_none() => Sink::Groups(parent),
            ExprKind::Aggregate(aggregate)
                if matches!(aggregate.op, AggregateOp::Topk | AggregateOp::Bottomk | AggregateOp::Limitk)
                    && self.is_constant(self.tree.nodes[parent].children[0]) =>
            {
                Sink::Candidates(parent)
            }
            _ => Sink::Rows,
        }
    }

    /// The operands of `operation` that the pipeline does not come from.
    fn other_operands(
        &self,
        pipeline: &Pipeline,
        operation: NodeId,
    ) -> impl Iterator<Item = NodeId> + use<'_> {
        let source = pipeline.source;
        let operands = self.tree.nodes[operation].children.iter().copied();
        operands.filter(move |operand| !self.tree.nodes[*operand].subtree.contains(&source))
    }

    fn subtree(&self, id: NodeId) -> &[&Expr] {
        &self.exprs[self.tree.nodes[id].subtree.clone()]
    }

    /// Whether no series is involved, so that every batch can evaluate the operand itself.
    fn is_constant(&self, operand: NodeId) -> bool {
        self.subtree(operand).iter().all(|expr| match &expr.kind {
            ExprKind::Call(call) => call.function.returns == ValueType::Scalar,
            _ => selector_of(expr).is_none(),
        })
    }

    fn has_selector(&self, operand: NodeId, selector: NodeId) -> bool {
        let matchers = |expr| selector_of(expr).map(|selector| &selector.matchers);
        self.subtree(operand).iter().any(|expr| matchers(expr) == matchers(self.exprs[selector]))
    }
}
