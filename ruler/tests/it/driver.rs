//! Test helper that evaluates a rule group against an in-memory store, as a server would.

use saturn_model::{Labels, TimestampMs};
use saturn_promql::promqltest::Store;
use saturn_promql::{EvalParams, VectorSample, evaluate, parse};
use saturn_ruler::rules::{Answer, Changes, Evaluation, Group, GroupState, Step, Surroundings};

/// Evaluates a group once. Queries read from the store, and samples are written to it and also returned.
pub(crate) fn evaluate_slot(
    group: &Group,
    state: &GroupState,
    slot: TimestampMs,
    store: &mut Store,
) -> (GroupState, Changes, Vec<VectorSample>) {
    let external_labels = Labels::empty();
    let surroundings = Surroundings { external_labels: &external_labels, external_url: "" };
    let mut evaluation = Evaluation::new(group, state, slot, 0, surroundings);
    let mut written = Vec::new();
    loop {
        match evaluation.next() {
            Step::Query { text, time } => {
                let expr = parse(text).expect("rules are parsed when they are loaded");
                let answer = match evaluate(&expr, &EvalParams::instant(time), &*store, &|| false) {
                    Ok(result) => Answer::Complete(result.value),
                    Err(error) => Answer::Failed(error.to_string()),
                };
                evaluation.answer(answer);
            }
            Step::Write(samples) => {
                written.extend(samples.iter().cloned());
                let mut outcome = Ok(());
                for sample in samples {
                    outcome = outcome.and(store.append(&sample.labels, sample.timestamp.0, &sample.value));
                }
                evaluation.written(outcome);
            }
            Step::Done => break,
        }
    }
    let (state, changes) = evaluation.finish();
    (state, changes, written)
}
