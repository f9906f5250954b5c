//! Test helper that evaluates a rule group against an in-memory store, as a server would.

use saturn_model::{Labels, TimestampMs};
use saturn_promql::promqltest::TestStore;
use saturn_promql::{EvalParams, VectorSample, evaluate, parse};
use saturn_ruler::rules::{
    EvaluationStep, GroupChanges, GroupEvaluation, GroupState, RuleGroup, RuleQueryResult, ServerContext,
};

/// Evaluates a group once. Queries read from the store, and samples are written to it and also returned.
pub(crate) fn evaluate_group(
    group: &RuleGroup,
    state: &GroupState,
    eval_time: TimestampMs,
    store: &mut TestStore,
) -> (GroupState, GroupChanges, Vec<VectorSample>) {
    let external_labels = Labels::empty();
    let server = ServerContext { external_labels: &external_labels, external_url: "" };
    let mut evaluation = GroupEvaluation::new(group, state, eval_time, 0, server);
    let mut written = Vec::new();
    loop {
        match evaluation.next() {
            EvaluationStep::Query { text, time } => {
                let expr = parse(text).expect("rules are parsed when they are loaded");
                let answer = match evaluate(&expr, &EvalParams::instant(time), &*store, &|| false) {
                    Ok(result) => RuleQueryResult::Complete(result.value),
                    Err(error) => RuleQueryResult::Failed(error.to_string()),
                };
                evaluation.complete_query(answer);
            }
            EvaluationStep::Write(samples) => {
                written.extend(samples.iter().cloned());
                let mut outcome = Ok(());
                for sample in samples {
                    outcome = outcome.and(store.append(&sample.labels, sample.timestamp.0, &sample.value));
                }
                evaluation.complete_write(outcome);
            }
            EvaluationStep::Done => break,
        }
    }
    let (state, changes) = evaluation.finish();
    (state, changes, written)
}
