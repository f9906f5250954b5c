//! `saturnctl rules`: checks rule files, runs rule tests in promtool's format, and lints rules for likely
//! errors. None of that needs a server. `live.rs` has the commands for the rules of a running cluster.
//!
//! The exit codes are those of promtool, so that this can replace it in CI: 1 for errors and failed tests, 3
//! for warnings.

pub(crate) mod live;
mod test;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use saturn_ruler::rules::{Group, Mistake, Surveyed, Warning, parse_rule_file};
use serde::Serialize;

use crate::api::Api;
use crate::terminal::exit::Exit;
use crate::terminal::output::{self, Output};
use crate::terminal::table::counted;
use crate::{read, time};
use test::Test;

#[derive(Subcommand)]
pub(crate) enum RulesCommand {
    /// Check rule files as a server loads them, and name every mistake with its line.
    Check(Files),
    /// Run rule tests in promtool's format.
    #[command(after_help = "\
Example:
  saturnctl rules test alerts.test.yml --explain")]
    Test(Test),
    /// Find rules that load, but hardly do what their author wants.
    Lint(Lint),
    #[command(flatten)]
    Live(live::LiveCommand),
}

#[derive(Args)]
pub(crate) struct Files {
    /// Rule file.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
}

#[derive(Args)]
pub(crate) struct Lint {
    #[command(flatten)]
    files: Files,
    /// Time between two scrapes, and between two evaluations of groups that do not set it.
    #[arg(long, value_name = "DURATION", value_parser = time::step, default_value = "15s")]
    interval: Duration,
}

/// The content and errors of a loaded rule file.
#[derive(Debug, Serialize)]
struct Checked {
    file: String,
    /// The namespace that the file declares, or else the file's name.
    #[serde(skip)]
    namespace: String,
    #[serde(skip)]
    groups: Vec<Group>,
    rules: usize,
    mistakes: Vec<Mistake>,
    /// The line at which a second YAML document begins. That document is ignored.
    ignored_from_line: Option<usize>,
}

pub(crate) async fn run(api: &Api, command: &RulesCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        RulesCommand::Check(args) => check(args, output),
        RulesCommand::Test(args) => test::run(args, output),
        RulesCommand::Lint(args) => lint(args, output),
        RulesCommand::Live(command) => live::run(api, command, output).await,
    }
}

/// Loads a rule file.
fn load(path: &Path) -> anyhow::Result<Checked> {
    let text = String::from_utf8_lossy(&read(path)?).into_owned();
    let (file, mistakes) = match parse_rule_file(&text) {
        Ok(file) => (file, Vec::new()),
        Err(mistakes) => (Default::default(), mistakes),
    };
    let stem = || path.file_stem().unwrap_or(path.as_os_str()).to_string_lossy().into_owned();
    Ok(Checked {
        namespace: file.namespace.unwrap_or_else(stem),
        file: path.display().to_string(),
        rules: file.groups.iter().map(|group| group.rules.len()).sum(),
        groups: file.groups,
        mistakes,
        ignored_from_line: file.ignored_from.map(|at| at.line),
    })
}

fn check(args: &Files, output: Output) -> anyhow::Result<Exit> {
    let files = args.files.iter().map(|path| load(path)).collect::<anyhow::Result<Vec<Checked>>>()?;
    output.print(&files, |files| files.iter().map(describe).collect())?;
    Ok(complain_of(&files))
}

/// Reports on standard error whether files have errors, and returns the exit code.
fn complain_of(files: &[Checked]) -> Exit {
    let mistakes: usize = files.iter().map(|file| file.mistakes.len()).sum();
    if mistakes == 0 {
        return Exit::Success;
    }
    let wrong = files.iter().filter(|file| !file.mistakes.is_empty()).count();
    output::complain(&format!("{} in {}", counted(mistakes, "mistake"), counted(wrong, "rule file")));
    Exit::Failure
}

/// Formats errors as `FILE:LINE:COLUMN: text`, which editors and CI understand.
fn describe(checked: &Checked) -> String {
    let Checked { file, groups, rules, mistakes, ignored_from_line, .. } = checked;
    if !mistakes.is_empty() {
        return mistakes.iter().map(|mistake| format!("{file}:{}: {}\n", mistake.at, mistake.text)).collect();
    }
    let ignored = ignored_from_line.map(|line| {
        format!("{file}:{line}: warning: a second YAML document begins here, which has no effect\n")
    });
    let summary = format!("{file}: {} in {}\n", counted(rules, "rule"), counted(groups.len(), "group"));
    let federated = groups.iter().filter(|group| !group.source_tenants.is_empty()).map(|group| {
        format!(
            "{file}: warning: group {:?} has source_tenants, but rules read only their own tenant\n",
            group.name
        )
    });
    ignored.into_iter().chain(federated).chain([summary]).collect()
}

fn lint(args: &Lint, output: Output) -> anyhow::Result<Exit> {
    let files = args.files.files.iter().map(|path| load(path)).collect::<anyhow::Result<Vec<Checked>>>()?;
    if files.iter().any(|file| !file.mistakes.is_empty()) {
        let wrong = files.iter().filter(|file| !file.mistakes.is_empty());
        output::tell(&wrong.map(describe).collect::<String>());
        return Ok(complain_of(&files));
    }
    let interval_ms = i64::try_from(args.interval.as_millis()).unwrap_or(i64::MAX / 8);
    let surveyed = Surveyed::new(files.iter().flat_map(|file| &file.groups), interval_ms);
    let found: Vec<Linted<'_>> = files
        .iter()
        .map(|file| Linted {
            file: &file.file,
            warnings: file.groups.iter().flat_map(|group| surveyed.lint(group)).collect(),
        })
        .collect();
    output.print(&found, |found| {
        let lines = found.iter().flat_map(|Linted { file, warnings }| {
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
struct Linted<'a> {
    file: &'a str,
    warnings: Vec<Warning>,
}
