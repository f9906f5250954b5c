//! Runs test scripts. Each instant evaluation is also run with `@` pinning at other times, and as a range
//! query.

use saturn_model::TimestampMs;

use super::check::{check_annotations, check_column, check_value};
use super::script::{Command, CommandKind, Eval, ScriptFailure, Steps, parse_script};
use super::store::TestStore;
use super::strategies::Strategy;
use crate::ast::{At, Expr, ExprKind};
use crate::{EvalError, EvalParams, NameRemoval, QueryResult, StartTimestamps, evaluate, parse};

/// Maximum number of samples that an evaluation may hold, as in Prometheus's runner.
const SAMPLES_MAX: usize = 10_000;

/// Functions whose value depends on the evaluation time even with `@`.
const UNPINNABLE: [&str; 15] = [
    "days_in_month",
    "day_of_month",
    "day_of_week",
    "day_of_year",
    "end",
    "hour",
    "minute",
    "month",
    "predict_linear",
    "range",
    "start",
    "step",
    "time",
    "timestamp",
    "year",
];

/// The results of running a script.
#[derive(Debug, Default)]
pub struct ScriptReport {
    /// The number of evaluations that passed in all their variants.
    pub passed: usize,
    /// The number of queries run, including the pinned and range variants.
    pub queries: usize,
    /// The commands that failed.
    pub failures: Vec<ScriptFailure>,
}

/// Runs a script. If the script cannot be parsed, nothing runs and the parse error is the only failure.
pub fn run_script(text: &str, name_removal: NameRemoval) -> ScriptReport {
    let mut report = ScriptReport::default();
    let commands = match parse_script(text) {
        Ok(commands) => commands,
        Err(failure) => {
            report.failures.push(failure);
            return report;
        }
    };
    let mut runner = Runner { store: TestStore::default(), name_removal, queries: 0 };
    for Command { line, kind } in commands {
        let outcome = match &kind {
            CommandKind::Clear => {
                runner.store = TestStore::default();
                continue;
            }
            CommandKind::Load(load) => runner.store.load(load),
            CommandKind::Eval(eval) => {
                let outcome = runner.eval(eval).map_err(|text| format!("{}: {text}", eval.query));
                report.passed += usize::from(outcome.is_ok());
                outcome
            }
        };
        report.failures.extend(outcome.err().map(|text| ScriptFailure { line, text }));
    }
    report.queries = runner.queries;
    report
}

struct Runner {
    store: TestStore,
    name_removal: NameRemoval,
    queries: usize,
}

impl Runner {
    /// Runs an evaluation in all its variants.
    fn eval(&mut self, eval: &Eval) -> Result<(), String> {
        let expr = parse(&eval.query).map_err(|e| e.to_string())?;
        if eval.step_ms != 0 {
            return self.check(&expr, &eval.query, eval, (eval.start_ms, eval.end_ms, eval.step_ms));
        }
        let time = eval.start_ms;
        self.check_instant(&expr, &eval.query, eval, time)?;
        let Some(pinned) = pin(&expr, time) else {
            return Ok(());
        };
        let query = pinned.to_string();
        let pinned = parse(&query).map_err(|e| format!("printed as {query:?}: {e}"))?;
        let times =
            if time == 0 { vec![-1000, 0, 1000] } else { vec![-10 * time, 0, time / 5, time, 10 * time] };
        for other in times {
            self.check_instant(&pinned, &query, eval, other)
                .map_err(|text| format!("pinned as {query:?} at {other}: {text}"))?;
        }
        Ok(())
    }

    /// Runs an instant query, then the range query around it.
    fn check_instant(&mut self, expr: &Expr, query: &str, eval: &Eval, time: i64) -> Result<(), String> {
        self.check(expr, query, eval, (time, time, 0))?;
        let expected = &eval.expected;
        let depends_on_range = ["start()", "end()", "range()", "step()"].iter().any(|f| query.contains(f));
        let failed = expected.fail.is_some();
        if failed || expected.range_vector.is_some() || expected.string.is_some() || depends_on_range {
            return Ok(());
        }
        let result = self.run(expr, (time - 60_000, time + 60_000, 60_000));
        let result = result.map_err(|e| format!("as a range query: {e}"))?;
        check_column(&result.value, time, expected).map_err(|e| format!("as a range query: {e}"))?;
        Ok(())
    }

    fn check(&mut self, expr: &Expr, query: &str, eval: &Eval, steps: Steps) -> Result<(), String> {
        check_result(self.run(expr, steps), query, eval)?;
        for strategy in Strategy::ALL.into_iter().filter(|strategy| *strategy != Strategy::Local) {
            let result = strategy.evaluate(expr, &self.params(steps), &self.store, &|| false);
            check_result(result, query, eval).map_err(|e| format!("{strategy:?}: {e}"))?;
        }
        Ok(())
    }

    fn run(&mut self, expr: &Expr, steps: Steps) -> Result<QueryResult, EvalError> {
        self.queries += 1;
        evaluate(expr, &self.params(steps), &self.store, &|| false)
    }

    fn params(&self, (start, end, step): Steps) -> EvalParams {
        let mut params = EvalParams::range(TimestampMs(start), TimestampMs(end), step);
        params.name_removal = self.name_removal;
        params.start_timestamps = StartTimestamps::Used;
        params.samples_max = SAMPLES_MAX;
        params
    }
}

fn check_result(result: Result<QueryResult, EvalError>, query: &str, eval: &Eval) -> Result<(), String> {
    match (result, &eval.expected.fail) {
        (Ok(_), Some(_)) => Err("want a failure".into()),
        (Ok(result), None) => {
            check_annotations(&result.annotations, query, &eval.expected)?;
            check_value(&result.value, eval)?;
            Ok(())
        }
        (Err(error), Some(wanted)) if wanted.matches(&error.to_string()) => Ok(()),
        (Err(error), _) => Err(format!("failed: {error}")),
    }
}

/// Adds `@ time` to all selectors. Returns `None` if the expression depends on the evaluation time in another
/// way.
fn pin(expr: &Expr, time: i64) -> Option<Expr> {
    let mut pinned = expr.clone();
    pin_node(&mut pinned, At::Timestamp(time)).then_some(pinned)
}

fn pin_node(expr: &mut Expr, at: At) -> bool {
    let timestamp_is_set = |at: &Option<At>| matches!(at, Some(At::Timestamp(_)));
    match &mut expr.kind {
        ExprKind::Number(_) | ExprKind::String(_) => true,
        ExprKind::VectorSelector(selector) => {
            if !timestamp_is_set(&selector.time.at) {
                selector.time.at = Some(at);
            }
            true
        }
        ExprKind::MatrixSelector(matrix) => {
            if !timestamp_is_set(&matrix.selector.time.at) {
                matrix.selector.time.at = Some(at);
            }
            true
        }
        ExprKind::Subquery(subquery) => {
            let mut unchanged = subquery.expr.clone();
            if !timestamp_is_set(&subquery.time.at) {
                subquery.time.at = Some(at);
            }
            // The inside of a pinned subquery is left unchanged, but must still be checked for unpinnable
            // functions.
            pin_node(&mut unchanged, at)
        }
        ExprKind::Call(call) => {
            !UNPINNABLE.contains(&call.function.name) && call.args.iter_mut().all(|arg| pin_node(arg, at))
        }
        ExprKind::Aggregate(aggregate) => {
            aggregate.param.as_mut().is_none_or(|param| pin_node(param, at))
                && pin_node(&mut aggregate.expr, at)
        }
        ExprKind::Binary(binary) => pin_node(&mut binary.left, at) && pin_node(&mut binary.right, at),
        ExprKind::Unary(_, inner) | ExprKind::Paren(inner) => pin_node(inner, at),
    }
}
