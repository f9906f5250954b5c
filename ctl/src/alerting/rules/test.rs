//! `saturnctl rules test`: runs rule test files, each with the rule files that it refers to.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::Args;
use saturn_model::TimestampMs;
use saturn_promql::format_duration;
use saturn_ruler::rules::{Explain, Explanation, RuleGroup, TestFailure, TestReport, parse_test_file};
use serde::Serialize;

use super::{describe as describe_rules, ignored_documents, load};
use crate::read;
use crate::terminal::exit::Exit;
use crate::terminal::output::{self, Output};
use crate::terminal::table::{format_table, pluralize};

/// Maximum number of lines that explain one failure; the last ones are shown.
const EXPLANATIONS_MAX: usize = 40;

#[derive(Args)]
pub(crate) struct TestArgs {
    /// File with rule tests.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// For each missing or unexpected alert, show the value, state and reason at every evaluation.
    #[arg(long)]
    explain: bool,
}

/// The results of one test file.
#[derive(Debug, Serialize)]
#[serde(rename = "Tested")]
struct FileResult {
    file: String,
    /// The error that kept the file from being run.
    error: Option<String>,
    tests: Vec<TestReport>,
}

pub(super) fn run(args: &TestArgs, output: Output) -> anyhow::Result<Exit> {
    let explain = if args.explain { Explain::Yes } else { Explain::No };
    let test = |path: &PathBuf| {
        let (error, tests) = match run_file(path, explain) {
            Ok(tests) => (None, tests),
            Err(error) => (Some(format!("{error:#}")), Vec::new()),
        };
        FileResult { file: path.display().to_string(), error, tests }
    };
    let files: Vec<FileResult> = args.files.iter().map(test).collect();
    output.print(&files, |files| files.iter().map(describe).collect())?;
    let failed = files.iter().filter(|file| file.is_failed()).count();
    if failed == 0 {
        return Ok(Exit::Success);
    }
    output::print_error(&format!("{failed} of {} failed", pluralize(files.len(), "file")));
    Ok(Exit::Failure)
}

impl FileResult {
    fn is_failed(&self) -> bool {
        self.error.is_some() || self.tests.iter().any(|test| !test.failures.is_empty())
    }
}

fn run_file(path: &Path, explain: Explain) -> anyhow::Result<Vec<TestReport>> {
    let file = parse_test_file(&read(path)?).map_err(anyhow::Error::msg)?;
    let dir = path.parent().unwrap_or(Path::new(""));
    let mut groups: Vec<RuleGroup> = Vec::new();
    for pattern in &file.rule_files {
        let pattern = dir.join(pattern).display().to_string();
        let found = glob::glob(&pattern).with_context(|| format!("rule_files: {pattern}"))?;
        let found = found.collect::<Result<Vec<PathBuf>, _>>()?;
        if found.is_empty() {
            output::print_error(&format!("{}: no file matches {pattern}", path.display()));
        }
        for checked in if found.is_empty() { Vec::new() } else { load(&found, false)? } {
            if !checked.mistakes.is_empty() {
                bail!("a rule file has errors:\n{}", describe_rules(&checked).trim_end());
            }
            output::print_stderr(&ignored_documents(&checked).unwrap_or_default());
            groups.extend(checked.groups.into_iter().map(|named| named.group));
        }
    }
    Ok(file.run(&groups, explain))
}

fn describe(result: &FileResult) -> String {
    let FileResult { file, error, tests } = result;
    if let Some(error) = error {
        return format!("FAILED  {file}: {error}\n");
    }
    let mut text = String::new();
    for test in tests {
        for failure in &test.failures {
            text += &format!("FAILED  {file}: {}: {}", test.name, describe_failure(failure, test.start));
        }
    }
    let passed = tests.iter().filter(|test| test.failures.is_empty()).count();
    let checks: usize = tests.iter().map(|test| test.checks).sum();
    let failed = tests.len() - passed;
    text + &format!("{file}: {passed} passed, {failed} failed ({})\n", pluralize(checks, "check"))
}

fn describe_failure(failure: &TestFailure, start: TimestampMs) -> String {
    let TestFailure { text, expected, found, explanation, hint } = failure;
    let mut lines = format!("{text}\n");
    if failure.is_error() {
        return lines;
    }
    for (head, items) in [("expected", expected), ("found", found)] {
        let nothing = [String::from("nothing")];
        let items = if items.is_empty() { nothing.as_slice() } else { items };
        for (index, item) in items.iter().enumerate() {
            lines += &format!("  {:<9} {item}\n", if index == 0 { head } else { "" });
        }
    }
    if let Some(hint) = hint {
        lines += &format!("  {:<9} {hint}\n", "hint");
    }
    if explanation.is_empty() {
        return lines;
    }
    let first = explanation.len().saturating_sub(EXPLANATIONS_MAX);
    let rows: Vec<Vec<String>> = explanation[first..].iter().map(|one| row(one, start)).collect();
    let table = format_table(&["TIME", "SERIES", "VALUE", "STATE", "REASON"], &rows);
    lines + &table.lines().map(|line| format!("  {line}\n")).collect::<String>()
}

fn row(explanation: &Explanation, start: TimestampMs) -> Vec<String> {
    let Explanation { slot, series, value, state, reason } = explanation;
    let value = value.clone().unwrap_or_else(|| "-".into());
    vec![format_duration(slot.0 - start.0), series.to_string(), value, (*state).into(), reason.clone()]
}
