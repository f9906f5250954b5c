//! Catch-up after an outage: computes the results of many missed evaluations with one range query per rule,
//! which is much cheaper than one instant query per evaluation.

use std::collections::{BTreeMap, HashMap};

use saturn_model::TimestampMs;
use saturn_promql::{Value, VectorSample};
use saturn_query_frontend::QueryTime;
use saturn_ruler::rules::{RuleQueryResult, split_by_timestamp};

use crate::querier::{Querier, RuleQuery};
use crate::rule_index::IndexedGroup;

/// Maximum number of evaluations whose results are held at once.
pub(crate) const EVALUATIONS_MAX: usize = 60;

/// Query results for upcoming evaluations, by query and time.
#[derive(Default)]
pub(crate) struct PrefetchedResults {
    /// The evaluation times whose results have not been fetched yet.
    times: Vec<TimestampMs>,
    /// When the first of the evaluations began.
    pub(super) began: Option<TimestampMs>,
    results: HashMap<String, BTreeMap<TimestampMs, Vec<VectorSample>>>,
}

impl PrefetchedResults {
    /// Prepares for consecutive evaluation times.
    pub(crate) fn new(times: &[TimestampMs]) -> Self {
        Self { times: times.to_vec(), ..Self::default() }
    }

    /// Runs the queries of a group for all times, unless that is done. Queries with an incomplete result, or
    /// that cannot be run as range queries, run at each evaluation as usual, and so do all from the
    /// first whose result exceeds `bytes_max` in total.
    pub(crate) async fn fetch(&mut self, querier: &Querier, indexed: &IndexedGroup, bytes_max: usize) {
        let ticks = std::mem::take(&mut self.times);
        if ticks.len() < 2 {
            return;
        }
        let tenant = &indexed.name.tenant;
        let group = &indexed.rules;
        let offset_ms = group.offset_ms().unwrap_or(0);
        let mut open = group.prefetchable_queries();
        let mut bytes = 0;
        for rule in group.rules.iter().filter(|rule| open.remove(rule.query.as_str())) {
            let text = rule.query.as_str();
            let schedule = indexed.timing().of_rule(group, rule);
            let times = Vec::from_iter(ticks.iter().copied().filter(|at| schedule.includes(*at)));
            let [first, .., last] = times[..] else { continue };
            let time = QueryTime::Range {
                start: TimestampMs(first.0 - offset_ms),
                end: TimestampMs(last.0 - offset_ms),
                step_ms: schedule.interval_ms,
            };
            if let RuleQueryResult::Complete(Value::Matrix(series)) =
                querier.query(tenant, RuleQuery::new(text, time).of_group(group)).await
            {
                bytes +=
                    series.iter().map(|series| series.weight() * size_of::<VectorSample>()).sum::<usize>();
                if bytes > bytes_max {
                    break;
                }
                let mut found = split_by_timestamp(&series);
                let none = times.iter().map(|at| (TimestampMs(at.0 - offset_ms), Vec::new()));
                let mut all: BTreeMap<_, _> = none.collect();
                all.append(&mut found);
                self.results.insert(text.to_owned(), all);
            }
        }
    }

    /// Removes and returns the result of a query at one time, if it was prefetched.
    pub(crate) fn take(&mut self, text: &str, time: TimestampMs) -> Option<RuleQueryResult> {
        let samples = self.results.get_mut(text)?.remove(&time)?;
        Some(RuleQueryResult::Complete(Value::Vector(samples)))
    }
}
