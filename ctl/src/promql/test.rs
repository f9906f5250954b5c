//! `saturnctl promql test`: runs scripts in the language of Prometheus's promqltest on Saturn's own engine.
//!
//! Each file begins with empty storage. Every evaluation counts once; it passes when all its forms do: as
//! written, pinned with `@`, and as a range query.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use saturn_promql::NameRemoval;
use saturn_promql::promqltest::{ScriptFailure, ScriptReport, run_script};
use serde_json::json;

use crate::terminal::exit::Exit;
use crate::terminal::output::{self, Output};

#[derive(Args)]
pub(crate) struct TestArgs {
    /// Script to run.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// When functions drop the metric name.
    #[arg(long, value_name = "WHEN", value_enum, default_value_t = NameRemovalArg::Delayed)]
    name_removal: NameRemovalArg,
}

/// When functions drop metric names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum NameRemovalArg {
    /// At the end of the query, as Prometheus's test suite expects.
    Delayed,
    /// Immediately, as servers do.
    Immediate,
}

pub(crate) fn run(args: &TestArgs, output: Output) -> anyhow::Result<Exit> {
    let name_removal = match args.name_removal {
        NameRemovalArg::Delayed => NameRemoval::Delayed,
        NameRemovalArg::Immediate => NameRemoval::Immediate,
    };
    let run = |file: &PathBuf| match saturn_formats::text_file::read(file) {
        Ok(text) => run_script(&text, name_removal),
        Err(e) => ScriptReport {
            failures: vec![ScriptFailure { line: 0, text: format!("cannot read the file: {e}") }],
            ..ScriptReport::default()
        },
    };
    let scores: Vec<(String, ScriptReport)> =
        args.files.iter().map(|file| (file.display().to_string(), run(file))).collect();
    match output {
        Output::Json => output.print(&as_json(&scores), serde_json::Value::to_string)?,
        Output::Table | Output::Csv => output::print(&describe(&scores))?,
    };
    let is_passed = scores.iter().all(|(_, score)| score.failures.is_empty());
    Ok(if is_passed { Exit::Success } else { Exit::Problem })
}

fn describe(scores: &[(String, ScriptReport)]) -> String {
    let mut text = String::new();
    let (mut passed, mut failed) = (0, 0);
    for (file, score) in scores {
        for failure in &score.failures {
            text += &format!("FAILED  {file}:{}: {}\n", failure.line, failure.text);
        }
        let failures = score.failures.len();
        text += &format!("{file}: {} passed, {failures} failed ({} queries)\n", score.passed, score.queries);
        (passed, failed) = (passed + score.passed, failed + failures);
    }
    text + &format!("total: {passed} passed, {failed} failed\n")
}

fn as_json(scores: &[(String, ScriptReport)]) -> serde_json::Value {
    let failure = |failure: &ScriptFailure| json!({"line": failure.line, "text": failure.text});
    let file = |(file, score): &(String, ScriptReport)| {
        let failures: Vec<_> = score.failures.iter().map(failure).collect();
        json!({"file": file, "passed": score.passed, "queries": score.queries, "failures": failures})
    };
    scores.iter().map(file).collect()
}
