//! Plans a query: a pipeline for each selector, grouped into scans that each read their series once, and ordered
//! into rounds so that the "one" side of a join is known before the other is read.

pub(super) mod filters;
pub(super) mod operations;
pub(super) mod pipeline;
pub(super) mod tree;

use std::collections::VecDeque;

use saturn_model::Matcher;

use crate::ast::ExprKind;
use crate::eval::base::grid::{positive_duration, request_of};
use crate::eval::base::params::{EvalParams, SelectorRequest};
use crate::eval::base::sample_use::SampleUse;
use crate::eval::info::info_request;
use crate::functions::FunctionId;
use pipeline::{Pipeline, PipelineBuilder, Sink};
use tree::{NodeId, QueryTree};

/// The optimizations that a plan may use. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Optimizations {
    /// Selectors are read as they are written, and all their rows are kept. This is the reference for tests.
    None,
    /// Matchers are copied across joins, and operations are applied to batches.
    Safe,
    /// Pipelines assume [`Pipeline::has_one_metric`] and [`Pipeline::spans_steps`], and the scan verifies that.
    Assumptions,
}

/// One read, and the pipelines that get its series.
#[derive(Debug)]
pub(crate) struct PlannedScan {
    pub(crate) request: SelectorRequest,
    pub(crate) pipelines: Vec<Pipeline>,
}

/// Returns the scans of each round.
pub(crate) fn plan(
    tree: &QueryTree,
    params: &EvalParams,
    level: Optimizations,
) -> VecDeque<Vec<PlannedScan>> {
    let exprs = tree.exprs();
    let builder = PipelineBuilder { tree, exprs: &exprs, level };
    let required = filters::required(tree, &exprs);

    let mut scans: Vec<PlannedScan> = Vec::new();
    for (id, required) in required.iter().enumerate() {
        let Some(mut request) = request_of_node(&builder, id, params) else { continue };
        let pipeline = builder.build(id);
        if level >= Optimizations::Safe && pipeline.sink != Sink::InfoTimes {
            restrict(&mut request, required);
        }

        match scans.iter_mut().find(|scan| can_share(&scan.request, &request)) {
            Some(scan) => {
                scan.request.start = scan.request.start.min(request.start);
                scan.request.end = scan.request.end.max(request.end);
                scan.pipelines.push(pipeline);
            }
            None => scans.push(PlannedScan { request, pipelines: vec![pipeline] }),
        }
    }

    std::iter::from_fn(|| (!scans.is_empty()).then(|| next_round(tree, &mut scans))).collect()
}

/// The read that a node needs. One with an invalid duration needs none, because its evaluation fails.
fn request_of_node(
    builder: &PipelineBuilder<'_>,
    id: NodeId,
    params: &EvalParams,
) -> Option<SelectorRequest> {
    let grid = &builder.tree.nodes[id].grid;
    match &builder.exprs[id].kind {
        _ if grid.count == 0 => None,
        ExprKind::VectorSelector(selector) => {
            Some(request_of(selector, (0, SampleUse::NEWEST), grid, params))
        }
        ExprKind::MatrixSelector(matrix) => {
            let range_ms = positive_duration(&matrix.range, params).ok()?;
            let sample_use =
                builder.caller(id).map_or(SampleUse::All, |(_, function)| SampleUse::of(function));
            Some(request_of(&matrix.selector, (range_ms, sample_use), grid, params))
        }
        ExprKind::Call(call) if call.function.id == FunctionId::Info => {
            Some(info_request(&call.args, grid, params))
        }
        _ => None,
    }
}

pub(super) fn restrict(request: &mut SelectorRequest, required: &[&Matcher]) {
    for matcher in required {
        if !request.matchers.contains(matcher) {
            request.matchers.push((*matcher).clone());
        }
    }
}

/// Whether one read serves both requests, and is no larger than the two together.
fn can_share(one: &SelectorRequest, other: &SelectorRequest) -> bool {
    one.hints.windows == other.hints.windows
        && one.start.max(other.start) <= one.end.min(other.end)
        && one.matchers.len() == other.matchers.len()
        && one.matchers.iter().all(|matcher| other.matchers.contains(matcher))
}

/// Removes the scans whose held operands depend on no open scan.
fn next_round(tree: &QueryTree, open: &mut Vec<PlannedScan>) -> Vec<PlannedScan> {
    let mut is_unread = vec![false; tree.nodes.len()];
    for pipeline in open.iter().flat_map(|scan| &scan.pipelines) {
        is_unread[pipeline.source] = true;
    }
    let is_ready = |pipeline: &Pipeline| {
        pipeline.held.iter().all(|operand| !is_unread[tree.nodes[*operand].subtree.clone()].contains(&true))
    };

    let ready = Vec::from_iter(open.extract_if(.., |scan| scan.pipelines.iter().all(is_ready)));
    if !ready.is_empty() {
        return ready;
    }

    // The scans wait for each other, as in `a / b or b / a`, so one selector is read twice.
    let scan = open.iter_mut().find(|scan| scan.pipelines.iter().any(is_ready));
    let scan = scan.expect("the innermost pipeline waits for no other");
    let pipelines = scan.pipelines.extract_if(.., |pipeline| is_ready(pipeline)).collect();
    vec![PlannedScan { request: scan.request.clone(), pipelines }]
}
