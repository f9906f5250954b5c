//! Describes the plan of a query for its user.

use std::collections::BTreeMap;

use saturn_model::SelectionEstimate;

use crate::eval::base::params::SelectorRequest;
use crate::eval::execution::Execution;
use crate::eval::plan::pipeline::{Pipeline, Sink};

/// The longest usual interval between the samples of a series.
const SCRAPE_INTERVAL_MS: u64 = 60_000;
/// The memory of a row besides its values, with typical labels.
const ROW_BYTES: u64 = 300;

/// One read of a query, and what happens to its series.
#[derive(Clone, Debug)]
pub struct ScanPlan {
    /// The scans of a round begin when those of the previous one have ended. The first round is 1.
    pub round: usize,
    /// The read, including the matchers that are copied across joins.
    pub request: SelectorRequest,
    /// One for each use of the series.
    pub stages: Vec<StagePlan>,
}

/// The operations on the series of a scan.
#[derive(Clone, Debug)]
pub struct StagePlan {
    /// The expression that runs on the nodes that store the series.
    pub on_storage: String,
    /// The kind of result that those nodes return.
    pub returns: &'static str,
    /// The expression that the node with the query applies to these rows as they arrive, if there is one.
    pub joined: Option<String>,
    sink: Sink,
    steps: u64,
    step_ms: u64,
}

impl StagePlan {
    /// Estimates the memory of the rows that are kept. It is 0 if they are aggregated while they are read.
    pub fn bytes(&self, read: SelectionEstimate) -> u64 {
        match self.sink {
            Sink::Groups(_) | Sink::Candidates(_) | Sink::Presence => 0,
            Sink::Samples => read.bytes(),
            Sink::Rows | Sink::Forwarded | Sink::InfoTimes => {
                // Short-lived series have few samples, and so few steps.
                let covered = read.samples.saturating_mul(SCRAPE_INTERVAL_MS) / self.step_ms.max(1);
                let values = read.series.saturating_mul(self.steps).min(covered);
                values.saturating_mul(8).saturating_add(read.series.saturating_mul(ROW_BYTES))
            }
        }
    }
}

impl Execution {
    /// The scans that have not begun, in the order of their selectors in the query.
    pub fn explain(&self) -> Vec<ScanPlan> {
        let mut plans = BTreeMap::new();
        for (round, scans) in (1..).zip(&self.rounds) {
            for scan in scans {
                let stages = scan.pipelines.iter().map(|pipeline| self.explain_stage(pipeline)).collect();
                plans.insert(
                    scan.pipelines[0].source,
                    ScanPlan { round, request: scan.request.clone(), stages },
                );
            }
        }
        plans.into_values().collect()
    }

    fn explain_stage(&self, pipeline: &Pipeline) -> StagePlan {
        let text = |id| self.tree.expr(id).without_parens().to_string();
        let (on_storage, returns) = match pipeline.sink {
            _ if pipeline.joined.is_some() => (text(pipeline.stored), "step values"),
            Sink::Rows | Sink::Forwarded => (text(pipeline.stored), "step values"),
            Sink::InfoTimes => ("the info series of info()".to_owned(), "step values"),
            Sink::Samples => (text(pipeline.stored), "samples"),
            Sink::Presence => (text(pipeline.stored), "steps with data"),
            Sink::Groups(aggregate) => (text(aggregate), "partial aggregates"),
            Sink::Candidates(aggregate) => (text(aggregate), "candidates"),
        };

        let grid = self.tree.nodes[pipeline.stored].grid;
        StagePlan {
            on_storage,
            returns,
            joined: pipeline.joined.map(|_| text(pipeline.outermost())),
            sink: pipeline.sink,
            steps: grid.count as u64,
            step_ms: grid.step_ms.unsigned_abs(),
        }
    }
}
