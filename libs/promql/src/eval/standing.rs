//! Standing plans, for instant queries that are repeated, such as those of a rule group.
//!
//! Most of the work of such a query is on labels, which seldom change. A standing plan numbers the series of each
//! subexpression, and remembers which group, partner and result each number leads to. It then computes only values, and
//! reads labels only for new series. Equal subexpressions of all queries share one node.
//!
//! A plan covers selectors and the common operations on floats (`standing/build.rs`). The ordinary evaluator does the rest
//! of a query. A plan reports no errors of its own: it fails on anything unusual, and the caller runs the query again
//! without it.

mod build;
mod node;
mod operations;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use foldhash::HashMap;
use saturn_model::{Fingerprint, Labels, MemoryPool, MemoryReservation, TimestampMs};

use crate::annotations::Annotations;
use crate::error::EvalError;
use crate::eval::base::block::Block;
use crate::eval::base::budget::Budget;
use crate::eval::base::counts::SampleCounts;
use crate::eval::base::params::{EvalParams, IsCancelled, SelectorRequest};
use crate::eval::base::row::{Row, is_absent};
use crate::eval::engine::{Computed, NodeKey};
use crate::eval::plan::tree::QueryTree;
use crate::eval::scan::{Scan, ScanResult};
use build::{Graph, QueryPlan, is_supported};
use node::Round;

/// A query whose plan has failed runs without one for this long.
const PAUSE_MS: u64 = 600_000;

/// The standing plans of some queries, which run one after the other.
#[derive(derive_more::Debug)]
#[debug("StandingPlans")]
pub struct StandingPlans {
    /// A running query takes it, and returns it only if it succeeds.
    kept: Mutex<Option<Kept>>,
    /// The time at which the plan of each query has last failed.
    failures: Mutex<HashMap<String, TimestampMs>>,
    round: AtomicU64,
    pools: [MemoryPool; 2],
}

struct Kept {
    graph: Graph,
    memory: [MemoryReservation; 2],
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl StandingPlans {
    /// Creates plans that must fit into both pools.
    pub fn new(pools: [MemoryPool; 2]) -> Self {
        Self { kept: Mutex::default(), failures: Mutex::default(), round: AtomicU64::new(0), pools }
    }

    /// Makes later queries read their samples again. Until then, those for the same time share values.
    pub fn forget_values(&self) {
        self.round.fetch_add(1, Ordering::Relaxed);
    }

    /// Frees all plans.
    pub fn clear(&self) {
        lock(&self.kept).take();
    }

    /// Whether a query may read a known series that `is_wanted`, or one of the `new` ones. Without a plan, it may.
    pub fn may_read(&self, query: &str, is_wanted: &dyn Fn(Fingerprint) -> bool, new: &[&Labels]) -> bool {
        let kept = lock(&self.kept);
        let Some((graph, plan)) =
            kept.as_ref().and_then(|kept| Some((&kept.graph, kept.graph.plans.get(query)?)))
        else {
            return true;
        };
        plan.nodes.iter().any(|index| graph.nodes[*index].may_read(is_wanted, new))
    }

    /// Records that the plan of a query has failed, so that its next executions are ordinary ones.
    pub fn record_failure(&self, query: &str, at: TimestampMs) {
        lock(&self.failures).insert(query.to_owned(), at);
    }

    /// Whether the plan of a query has failed recently.
    pub fn has_failed(&self, query: &str, at: TimestampMs) -> bool {
        lock(&self.failures).get(query).is_some_and(|failed| failed.0.abs_diff(at.0) < PAUSE_MS)
    }
}

/// One execution of a standing plan.
#[derive(derive_more::Debug)]
#[debug("StandingRun")]
pub(super) struct StandingRun {
    plans: Arc<StandingPlans>,
    kept: Kept,
    plan: Arc<QueryPlan>,
    round: Round,
}

impl StandingRun {
    /// Fails if the query cannot have a standing plan.
    pub(super) fn new(
        plans: &Arc<StandingPlans>,
        query: &str,
        tree: &QueryTree,
        params: &EvalParams,
    ) -> Result<Self, EvalError> {
        if !is_supported(tree, params) {
            return Err(node::unusual("this query"));
        }
        let mut kept = lock(&plans.kept).take().unwrap_or_else(|| Kept {
            graph: Graph::default(),
            memory: plans.pools.each_ref().map(MemoryPool::empty_reservation),
        });
        let plan = kept.graph.plan(query, tree)?;
        let round = Round { number: plans.round.load(Ordering::Relaxed), time: params.start };
        Ok(Self { plans: Arc::clone(plans), kept, plan, round })
    }

    /// The scans of the selectors that no other query has read in this round.
    pub(super) fn scans(&self, params: &EvalParams, budget: &Budget) -> Vec<(SelectorRequest, Arc<Scan>)> {
        let nodes = self.plan.nodes.iter().map(|index| &self.kept.graph.nodes[*index]);
        nodes
            .filter(|node| node.round != Some(self.round))
            .filter_map(|node| node.scan(params, budget))
            .collect()
    }

    /// Takes the results of those scans. Returns the values of the subexpressions that the plan covers.
    pub(super) fn finish(
        mut self,
        results: Vec<ScanResult>,
        tree: &QueryTree,
        budget: &Budget,
        cancelled: IsCancelled<'_>,
    ) -> Result<HashMap<NodeKey, Computed>, EvalError> {
        let Kept { graph, memory } = &mut self.kept;
        let mut results = results.into_iter();
        let mut counts = SampleCounts::new(1);
        for index in &self.plan.nodes {
            let (earlier, later) = graph.nodes.split_at_mut(*index);
            let node = &mut later[0];
            if node.round.replace(self.round) == Some(self.round) {
                continue;
            }

            let bytes = node.bytes();
            if node.is_read() {
                let read = results.next().expect("each scan has a result").into_numbered(cancelled)?;
                counts.add(&read.counts);
                graph.is_outdated |= node.accept(read)?;
            } else {
                node.compute(earlier, cancelled)?;
            }
            let growth = node.bytes().saturating_sub(bytes);
            memory.iter().try_for_each(|memory| memory.grow(growth))?;
        }

        let mut computed = HashMap::default();
        for (id, index) in &self.plan.outputs {
            let mut block = Block::new(budget);
            let output = node::Operand::of(&graph.nodes, *index);
            for (labels, value) in
                output.labels.iter().zip(output.values).filter(|(_, value)| !is_absent(**value))
            {
                block.push(labels.clone().into(), Row::of_floats(0, vec![*value]))?;
            }
            // Some operations depend on the order of their input.
            if *id > 0 {
                block.sort_by_labels();
            }
            block.settle()?;

            let counts = std::mem::replace(&mut counts, SampleCounts::new(1));
            computed.insert(
                NodeKey::of(tree.expr(*id)),
                Computed { block, counts, annotations: Annotations::default() },
            );
        }
        *lock(&self.plans.kept) = (!graph.is_outdated).then_some(self.kept);
        Ok(computed)
    }
}
