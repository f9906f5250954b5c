//! `saturnctl rules`: checks rule files, runs rule tests in promtool's format, and lints rules for likely
//! errors. None of that needs a server. `live.rs` has the commands for the rules of a running cluster.
//!
//! The exit codes are those of promtool, so that this can replace it in CI: 1 for errors and failed tests, 3
//! for warnings.

mod backfill;
pub(crate) mod files;
pub(crate) mod live;
pub(crate) mod options;
pub(crate) mod other_writers;
mod test;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use saturn_ruler::rules::{LintWarning, RuleGroup, RuleLinter, unset_external_labels};
use serde::Serialize;

use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::{self, Output};
use crate::terminal::table::pluralize;
use crate::time;
use files::{CheckedRuleFile, load};
use options::GroupOptions;
use test::TestArgs;

#[derive(Subcommand)]
pub(crate) enum RulesCommand {
    /// Validate rule files and report each error with its line. Needs no server.
    #[command(after_help = "Exits with code 1 if a file has errors, as promtool does.")]
    Check(RuleFiles),
    /// Run rule unit tests in promtool's format. Needs no server.
    #[command(after_help = "\
Exits with code 1 if a test fails, as promtool does.

Example:
  saturnctl rules test alerts.test.yml --explain")]
    Test(TestArgs),
    /// Find valid rules that are unlikely to work as intended. Needs no server.
    #[command(after_help = "\
Warns about:
  - a label that contains the alert's value: each new value starts a new alert
  - a `for` that is shorter than the evaluation interval
  - a metric name with colons that is nearly the name of a recording rule
  - rate() and similar functions over less than two scrape intervals
  - predict_linear() over a range shorter than half of the prediction time

Pass all rule files at once, so that all recording rule names are known.
Exits with code 3 if there are warnings.")]
    Lint(LintArgs),
    #[command(flatten)]
    Live(live::LiveCommand),
    /// Evaluate stored recording rules over a past range, and replace their results.
    #[command(after_help = "\
It is safe to interrupt and repeat. Earlier results stay where their input is incomplete.

Example:
  saturnctl rules backfill web latency --last 7d")]
    Backfill(backfill::BackfillArgs),
}

#[derive(Args)]
pub(crate) struct RuleFiles {
    /// Rule file, PrometheusRule or VMRule manifest, folder, or - for standard input.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    options: GroupOptions,
}

impl RuleFiles {
    fn load(&self) -> anyhow::Result<Vec<CheckedRuleFile>> {
        let mut files = load(&self.files, self.options.vmrules)?;
        files::apply_options(&mut files, &self.options);
        Ok(files)
    }
}

#[derive(Args)]
pub(crate) struct LintArgs {
    #[command(flatten)]
    files: RuleFiles,
    /// Scrape interval, and the evaluation interval of groups that do not set one.
    #[arg(long, value_name = "DURATION", value_parser = time::step, default_value = "15s")]
    interval: Duration,
}

pub(crate) async fn run(api: &ApiClient, command: &RulesCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        RulesCommand::Check(args) => check(args, output),
        RulesCommand::Test(args) => test::run(args, output),
        RulesCommand::Lint(args) => lint(args, output),
        RulesCommand::Backfill(args) => backfill::run(api, args, output).await,
        RulesCommand::Live(command) => live::run(api, command, output).await,
    }
}

fn check(args: &RuleFiles, output: Output) -> anyhow::Result<Exit> {
    let files = args.load()?;
    for warning in files.iter().flat_map(external_label_warnings) {
        output::print_stderr(&warning);
    }

    output.print(&files, |files| files.iter().map(describe).collect())?;
    Ok(report_errors(&files))
}

/// Reports on standard error whether files have errors, and returns the exit code.
fn report_errors(files: &[CheckedRuleFile]) -> Exit {
    let mistakes: usize = files.iter().map(|file| file.mistakes.len()).sum();
    if mistakes == 0 {
        return Exit::Success;
    }
    let invalid = files.iter().filter(|file| !file.mistakes.is_empty()).count();
    output::print_error(&format!("{} in {}", pluralize(mistakes, "error"), pluralize(invalid, "rule file")));
    Exit::Failure
}

/// Formats errors as `FILE:LINE:COLUMN: text`, which editors and CI understand.
pub(crate) fn describe(checked: &CheckedRuleFile) -> String {
    let CheckedRuleFile { file, groups, rules, mistakes, .. } = checked;
    if !mistakes.is_empty() {
        return mistakes.iter().map(|error| format!("{file}:{}: {}\n", error.at, error.text)).collect();
    }
    let summary = format!("{file}: {} in {}\n", pluralize(rules, "rule"), pluralize(groups.len(), "group"));
    ignored_documents(checked).into_iter().chain([summary]).collect()
}

fn ignored_documents(checked: &CheckedRuleFile) -> Option<String> {
    let line = checked.ignored_from_line?;
    let file = &checked.file;
    Some(format!(
        "{file}:{line}: warning: the YAML document that starts here is not a rule file, and is ignored\n"
    ))
}

fn external_label_warnings(checked: &CheckedRuleFile) -> impl Iterator<Item = String> {
    let warnings = groups_of(checked).flat_map(unset_external_labels);
    warnings.map(|warning| format!("{}:{}: warning: {}\n", checked.file, warning.at, warning.text))
}

/// The lines to print about a file whose groups are stored.
pub(crate) fn load_warnings(checked: &CheckedRuleFile) -> String {
    let empty = groups_of(checked).filter(|group| group.rules.is_empty());
    let empty =
        empty.map(|group| format!("skipped {}: the group {:?} has no rules\n", checked.file, group.name));
    ignored_documents(checked).into_iter().chain(empty).chain(external_label_warnings(checked)).collect()
}

fn groups_of(file: &CheckedRuleFile) -> impl Iterator<Item = &RuleGroup> + Clone {
    file.groups.iter().map(|named| &named.group)
}

fn lint(args: &LintArgs, output: Output) -> anyhow::Result<Exit> {
    let files = args.files.load()?;
    if files.iter().any(|file| !file.mistakes.is_empty()) {
        let invalid = files.iter().filter(|file| !file.mistakes.is_empty());
        output::print_stderr(&invalid.map(describe).collect::<String>());
        return Ok(report_errors(&files));
    }
    output::print_stderr(&files.iter().filter_map(ignored_documents).collect::<String>());
    // The nodes may set these labels, so they do not affect the exit code.
    output::print_stderr(&files.iter().flat_map(external_label_warnings).collect::<String>());

    let interval_ms = i64::try_from(args.interval.as_millis()).unwrap_or(i64::MAX / 8);
    let linter = RuleLinter::new(files.iter().flat_map(groups_of), interval_ms);
    let found: Vec<LintReport<'_>> = files
        .iter()
        .map(|file| LintReport {
            file: &file.file,
            warnings: groups_of(file).flat_map(|group| linter.lint(group)).collect(),
        })
        .collect();
    output.print(&found, |found| {
        let lines = found.iter().flat_map(|LintReport { file, warnings }| {
            warnings.iter().map(move |warning| format!("{file}:{}: {}\n", warning.at, warning.text))
        });
        let text: String = lines.collect();
        if text.is_empty() { "no warnings\n".into() } else { text }
    })?;
    let is_clean = found.iter().all(|file| file.warnings.is_empty());
    Ok(if is_clean { Exit::Success } else { Exit::Problem })
}

/// The lint warnings of one file.
#[derive(Debug, Serialize)]
#[serde(rename = "Linted")]
struct LintReport<'a> {
    file: &'a str,
    warnings: Vec<LintWarning>,
}
