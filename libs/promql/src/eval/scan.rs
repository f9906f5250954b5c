//! Scans: evaluate the pipelines of one selector for a few series at a time, on any number of threads and nodes.
//!
//! Each thread passes its series to a [`Scanner`]. Their [`ScanResult`]s are merged in any order. Every series must
//! reach exactly one scanner, with all its samples.

mod batch;
pub(super) mod numbered;
mod partial;
mod result;
mod scanner;
mod wire;

use std::sync::Arc;

use foldhash::HashMap;
use saturn_model::{Fingerprint, Matcher, TimestampMs};

use crate::ast::{ExprKind, Grouping};
use crate::eval::base::budget::Budget;
use crate::eval::base::counts::SampleCounts;
use crate::eval::base::grid::{Grid, ReferenceTime};
use crate::eval::base::names::METADATA;
use crate::eval::base::params::EvalParams;
use crate::eval::engine::{Held, NodeKey};
use crate::eval::plan::operations::selector_of;
use crate::eval::plan::pipeline::{Pipeline, Sink};
use crate::eval::plan::tree::{NodeId, QueryTree};
use numbered::SeriesNumbers;
pub(super) use partial::Output;
pub use result::ScanResult;
pub use scanner::Scanner;

/// The work that a query does with the series of one read.
#[derive(Debug)]
pub struct Scan {
    pub(super) tree: Arc<QueryTree>,
    pub(super) params: EvalParams,
    pub(super) budget: Budget,
    pub(super) pipelines: Vec<Pipeline>,
    pub(super) held: HashMap<NodeKey, Held>,
    /// Set if the scan belongs to a standing plan.
    pub(super) numbers: Option<Arc<SeriesNumbers>>,
}

impl Scan {
    /// The matchers of the selectors that the scan serves, as the query has them.
    pub fn selectors(&self) -> impl Iterator<Item = &[Matcher]> {
        let selectors =
            self.pipelines.iter().filter_map(|pipeline| selector_of(self.tree.expr(pipeline.source)));
        selectors.map(|selector| &selector.matchers[..])
    }

    /// The time of the query's first step.
    pub fn start(&self) -> TimestampMs {
        self.params.start
    }

    /// Whether the series are aggregated where they are stored, so that the size of the result does not depend on
    /// their number.
    pub fn is_aggregated(&self) -> bool {
        self.pipelines.iter().all(Pipeline::is_aggregated)
    }

    /// The names of the only labels that the result depends on, or `None` if it needs all. A source may omit the
    /// others, except as [`Scan::lacks_labels_of`] says.
    pub fn needed_labels(&self) -> Option<Vec<&str>> {
        if let Some(numbers) = &self.numbers {
            return (!numbers.is_empty()).then(Vec::new);
        }
        let mut names = METADATA.to_vec();
        for pipeline in &self.pipelines {
            if pipeline.uses_labels || pipeline.drops_names && !pipeline.has_one_metric {
                return None;
            }
            match (pipeline.sink, &self.tree.expr(pipeline.outermost()).kind) {
                (Sink::Presence, _) => {}
                (Sink::Groups(_), ExprKind::Aggregate(aggregate)) if !self.orders_by_members(pipeline) => {
                    let Grouping::By(kept) = &aggregate.grouping else { return None };
                    names.extend(kept.iter().map(String::as_str));
                }
                _ => return None,
            }
        }
        Some(names)
    }

    /// Whether a series needs all its labels, although the others do not.
    pub fn lacks_labels_of(&self, series: Fingerprint) -> bool {
        self.numbers.as_ref().is_some_and(|numbers| !numbers.is_empty() && !numbers.contains_key(&series))
    }

    /// Whether the result depends only on the newest sample of each series up to `end`. A source may omit the others.
    pub fn needs_only_newest(&self, end: TimestampMs) -> bool {
        self.pipelines.iter().all(|pipeline| {
            let ExprKind::VectorSelector(selector) = &self.tree.expr(pipeline.source).kind else {
                return false;
            };
            let grid = self.tree.nodes[pipeline.source].grid;
            let reference = ReferenceTime::of_selector(&selector.time, &self.params);
            let is_plain = selector.extension.is_none() && reference.longest_period_ms() == 0;
            is_plain
                && pipeline.sink != Sink::InfoTimes
                && grid.count == 1
                && reference.at(grid.start) == end.0
        })
    }

    /// Whether the groups of a pipeline must be in the order of their first members, as if the series had been read in
    /// the order of their labels. The result of a range query is sorted anyway.
    pub(super) fn orders_by_members(&self, pipeline: &Pipeline) -> bool {
        let Sink::Groups(id) = pipeline.sink else { return false };
        let ExprKind::Aggregate(aggregate) = &self.tree.expr(id).kind else { return false };
        let has_one_group = matches!(&aggregate.grouping, Grouping::By(labels) if labels.is_empty());
        self.params.is_instant() && !self.params.ignores_order && !has_one_group
    }

    /// The largest number of steps that a row can have.
    pub(super) fn steps_max(&self) -> usize {
        self.pipelines.iter().map(|pipeline| self.steps_max_of(pipeline)).max().unwrap_or(0).max(1)
    }

    pub(super) fn steps_max_of(&self, pipeline: &Pipeline) -> usize {
        let path = std::iter::successors(Some(pipeline.source), |id| self.tree.nodes[*id].parent);
        path.take_while(|id| *id >= pipeline.last())
            .map(|id| self.tree.nodes[id].grid.count)
            .max()
            .unwrap_or(0)
    }

    /// An empty counter for the samples that a node reads. Only the steps of the whole query are counted separately.
    pub(super) fn counter(&self, id: NodeId) -> SampleCounts {
        let grid = self.tree.nodes[id].grid;
        if grid == Grid::of(&self.params) { SampleCounts::new(grid.count) } else { SampleCounts::total() }
    }
}
