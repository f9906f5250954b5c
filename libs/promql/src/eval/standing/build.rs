//! Turns queries into the nodes of a standing plan.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::HashMap;
use saturn_model::Matcher;

use super::node::{Node, Operation, Read};
use crate::ast::{
    Aggregate, AggregateOp, Binary, BinaryOp, Call, Cardinality, DurationSetting, Expr, ExprKind, UnaryOp,
    ValueType,
};
use crate::error::EvalError;
use crate::eval::base::params::{EvalParams, NameRemoval};
use crate::eval::binary::floats::OtherOperand;
use crate::eval::element::{is_trim, scalar_result};
use crate::eval::functions::label_functions::LabelWriter;
use crate::eval::functions::range_functions::keeps_name;
use crate::eval::plan::filters::required;
use crate::eval::plan::operations::{is_join, selector_of, written_label};
use crate::eval::plan::tree::{NodeId, QueryTree};
use crate::functions::FunctionId;
use crate::go_compat::to_integer;

/// Maximum size of a query, which also limits the depth of recursion.
const NODES_MAX: usize = 256;
/// Longer windows have a cache of their own.
const RANGE_MS_MAX: i64 = 24 * 3_600_000;

/// The nodes of all queries. Each follows its inputs.
#[derive(Default)]
pub(super) struct Graph {
    pub(super) nodes: Vec<Node>,
    /// By their operations and inputs.
    indexes: HashMap<String, usize>,
    pub(super) plans: HashMap<String, Arc<QueryPlan>>,
    /// Whether so many series have ended that the graph should be built again. Numbers are never reused.
    pub(super) is_outdated: bool,
}

/// The nodes of one query.
#[derive(Default)]
pub(super) struct QueryPlan {
    pub(super) nodes: BTreeSet<usize>,
    /// The largest subexpressions that have a node.
    pub(super) outputs: Vec<(NodeId, usize)>,
}

/// Whether each selector is read for one step, and only for its value or by a function that [`Read`] can apply.
pub(super) fn is_supported(tree: &QueryTree, params: &EvalParams) -> bool {
    if !params.is_instant() || params.name_removal == NameRemoval::Delayed || tree.nodes.len() > NODES_MAX {
        return false;
    }
    let is_supported = |expr: &&Expr| match &expr.kind {
        ExprKind::Subquery(_) => false,
        ExprKind::MatrixSelector(matrix) => matches!(matrix.range, DurationSetting::Fixed(..=RANGE_MS_MAX)),
        ExprKind::Call(call) if takes_range(call) => {
            let is_plain = |arg: &Expr| arg.value_type() == ValueType::Matrix || constant(arg).is_some();
            call.function.id != FunctionId::AbsentOverTime && call.args.iter().all(is_plain)
        }
        ExprKind::Call(call) => {
            !matches!(call.function.id, FunctionId::Timestamp | FunctionId::StartTimestamp | FunctionId::Info)
        }
        _ => true,
    };
    tree.root.value_type() != ValueType::Matrix && tree.exprs().iter().all(is_supported)
}

fn takes_range(call: &Call) -> bool {
    call.function.args.contains(&ValueType::Matrix)
}

/// The value of an expression that has only numbers.
fn constant(expr: &Expr) -> Option<f64> {
    match &expr.without_parens().kind {
        ExprKind::Number(number) => Some(number.value),
        ExprKind::Unary(op, inner) => {
            constant(inner).map(|value| if *op == UnaryOp::Minus { -value } else { value })
        }
        ExprKind::Binary(binary) if !is_trim(binary.op) => {
            Some(scalar_result(binary.op, constant(&binary.left)?, constant(&binary.right)?))
        }
        _ => None,
    }
}

impl Graph {
    /// Returns the plan of a [supported](is_supported) query, and adds its nodes if it is new.
    pub(super) fn plan(&mut self, query: &str, tree: &QueryTree) -> Result<Arc<QueryPlan>, EvalError> {
        if let Some(plan) = self.plans.get(query) {
            return Ok(Arc::clone(plan));
        }

        let exprs = tree.exprs();
        // Invalid arguments are errors even without series.
        for expr in &exprs {
            if let ExprKind::Call(call) = &expr.kind
                && written_label(call).is_some()
            {
                LabelWriter::new(call)?;
            }
        }
        let required = required(tree, &exprs);
        let mut builder =
            Builder { graph: self, tree, exprs: &exprs, required: &required, plan: QueryPlan::default() };
        let root = builder.visit(0);
        builder.plan.outputs.extend(root.map(|index| (0, index)));

        let plan = Arc::new(builder.plan);
        self.plans.insert(query.to_owned(), Arc::clone(&plan));
        Ok(plan)
    }
}

struct Builder<'a> {
    graph: &'a mut Graph,
    tree: &'a QueryTree,
    exprs: &'a [&'a Expr],
    /// See [`required`].
    required: &'a [Vec<&'a Matcher>],
    plan: QueryPlan,
}

impl Builder<'_> {
    /// Returns the node of an expression. If it cannot have one, those of its operands become outputs.
    fn visit(&mut self, id: NodeId) -> Option<usize> {
        let expr = self.exprs[id];
        match &expr.kind {
            ExprKind::VectorSelector(_) => return Some(self.read(id, true)),
            ExprKind::Call(call) if takes_range(call) => {
                return Some(self.read(id, keeps_name(call.function.id)));
            }
            _ => {}
        }

        let children = &self.tree.nodes[id].children;
        let inputs = Vec::from_iter(children.iter().map(|child| self.visit(*child)));
        let first = inputs.iter().flatten().next().copied()?;
        let node = match &expr.kind {
            ExprKind::Paren(_) => Some(first),
            ExprKind::Call(call) if written_label(call).is_some() => Some(self.write_label(call, first)),
            ExprKind::Aggregate(aggregate) => self.aggregate(aggregate, first),
            ExprKind::Binary(binary) if is_trim(binary.op) || binary.matching.has_fill() => None,
            ExprKind::Binary(binary) if is_join(binary) => {
                inputs[0].zip(inputs[1]).map(|(left, right)| self.join(binary, left, right))
            }
            ExprKind::Binary(binary) => self.with_scalar(binary, first),
            _ => None,
        };
        if node.is_none() {
            let outputs = children.iter().zip(inputs).filter_map(|(child, input)| Some((*child, input?)));
            self.plan.outputs.extend(outputs);
        }
        node
    }

    /// Returns the node with this operation and inputs. `description` must tell it from all others with these inputs.
    fn node(&mut self, description: &str, operation: Operation, inputs: &[usize]) -> usize {
        let Graph { nodes, indexes, .. } = &mut *self.graph;
        let index = *indexes.entry(format!("{inputs:?} {description}")).or_insert_with(|| {
            nodes.push(Node::new(operation, inputs, nodes));
            nodes.len() - 1
        });
        self.plan.nodes.insert(index);
        index
    }

    /// Like [`Builder::node`], for an operation that holds no part of the query.
    fn plain(&mut self, operation: Operation, inputs: &[usize]) -> usize {
        self.node(&format!("{operation:?}"), operation, inputs)
    }

    fn read(&mut self, id: NodeId, keeps_name: bool) -> usize {
        let mut subtree = self.tree.nodes[id].subtree.clone();
        let selector =
            subtree.find(|id| selector_of(self.exprs[*id]).is_some()).expect("it reads a selector");
        let matchers = Vec::from_iter(self.required[selector].iter().copied().cloned());

        let parts =
            Vec::from_iter(matchers.iter().map(|matcher| (matcher.name(), matcher.op(), matcher.value())));
        let description = format!("{} {parts:?}", self.exprs[id]);
        let read =
            Read { expr: Arc::new(self.exprs[id].clone()), matchers, keeps_name, numbers: Arc::default() };
        self.node(&description, Operation::Read(read), &[])
    }

    fn write_label(&mut self, call: &Call, input: usize) -> usize {
        let mut call = call.clone();
        call.args[0].kind = ExprKind::String(Vec::new());
        let args = Vec::from_iter(call.args.iter().map(|arg| &arg.without_parens().kind));
        let description = format!("{} {args:?}", call.function.name);
        self.node(&description, Operation::WriteLabel(call), &[input])
    }

    fn aggregate(&mut self, aggregate: &Aggregate, input: usize) -> Option<usize> {
        let Aggregate { op, grouping, param, .. } = aggregate;
        let operation = match (op, param) {
            (_, None) => Operation::Aggregate(*op, grouping.clone()),
            (AggregateOp::Topk | AggregateOp::Bottomk, Some(param)) => {
                let count = constant(param).filter(|count| (1.0..1e9).contains(count))?;
                Operation::Rank(*op, grouping.clone(), usize::try_from(to_integer(count)).ok()?)
            }
            _ => return None,
        };
        Some(self.plain(operation, &[input]))
    }

    fn with_scalar(&mut self, binary: &Binary, input: usize) -> Option<usize> {
        let (scalar, side) = match constant(&binary.right) {
            Some(scalar) => (scalar, OtherOperand::Right),
            None => (constant(&binary.left)?, OtherOperand::LeftScalar),
        };
        let node = self.plain(Operation::WithScalar(operator_of(binary), scalar, side), &[input]);
        let drops_name = binary.return_bool || binary.op.is_arithmetic();
        Some(if drops_name { self.plain(Operation::DropName, &[node]) } else { node })
    }

    fn join(&mut self, binary: &Binary, left: usize, right: usize) -> usize {
        let filter = |needs_partner| Operation::Filter(binary.matching.clone(), needs_partner);
        match binary.op {
            BinaryOp::And => self.plain(filter(true), &[left, right]),
            BinaryOp::Unless => self.plain(filter(false), &[left, right]),
            BinaryOp::Or => {
                let unhidden = self.plain(filter(false), &[right, left]);
                self.plain(Operation::Union, &[left, unhidden])
            }
            _ => {
                let is_swapped = binary.matching.cardinality == Cardinality::OneToMany;
                let inputs = if is_swapped { [right, left] } else { [left, right] };
                self.plain(Operation::Join(operator_of(binary)), &inputs)
            }
        }
    }
}

/// A binary expression without its operands.
fn operator_of(binary: &Binary) -> Box<Binary> {
    let none = || Expr { span: Default::default(), kind: ExprKind::String(Vec::new()) };
    Box::new(Binary { left: none(), right: none(), matching: binary.matching.clone(), ..*binary })
}
