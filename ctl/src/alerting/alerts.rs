//! `saturnctl alerts`: checks an Alertmanager configuration and shows its routing, without a server.
//! `live.rs` has the commands for the alerts of a running cluster.

mod diff;
pub(crate) mod files;
pub(crate) mod fragments;
pub(crate) mod live;
pub(crate) mod secret_files;
mod show;
mod test;

use std::sync::Arc;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use saturn_model::TimestampMs;
use saturn_ruler::alertmanager::check::{template_errors, timeline, warnings};
use saturn_ruler::alertmanager::matchers::LabelSet;
use saturn_ruler::alertmanager::payloads::RenderContext;
use saturn_ruler::alertmanager::routing::RouteTree;
use saturn_ruler::template::NotificationTemplates;
use serde::Serialize;

use self::secret_files::MissingSecrets;
use crate::api::{ApiClient, parse_label};
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_error};
use crate::time::now_ms;
use files::ConfigFiles;

#[derive(Subcommand)]
pub(crate) enum AlertsCommand {
    #[command(flatten)]
    Live(live::LiveCommand),
    /// Send a test notification to a receiver, and show the response of each integration.
    #[command(after_help = "\
Exits with code 1 if an integration fails.

Example:
  saturnctl alerts test on-call severity=critical")]
    Test(test::TestArgs),
    /// Compare when alerts fired in shadow mode and in another system, by default over the last day.
    #[command(after_help = "\
The other system must write its ALERTS series to the same tenant. Exits with code 3 if an alert differs.

Example:
  saturnctl alerts diff --last 14d --ignore-label replica")]
    Diff(diff::DiffArgs),
    /// Check, test and manage the Alertmanager configuration.
    #[command(subcommand)]
    Config(ConfigCommand),
}

#[derive(Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check an Alertmanager configuration file for errors, failing templates and surprising settings. Needs
    /// no server.
    Check(ConfigFiles),
    /// Show which receivers are notified of an alert with the given labels, and when. Needs no server.
    #[command(after_help = "\
Example:
  saturnctl alerts config route alertmanager.yml severity=critical team=db")]
    Route(RouteArgs),
    #[command(flatten)]
    Live(live::ConfigurationCommand),
}

#[derive(Args)]
pub(crate) struct RouteArgs {
    #[command(flatten)]
    files: ConfigFiles,
    /// Labels of the alert, as NAME=VALUE.
    #[arg(required = true, value_parser = parse_label)]
    labels: Vec<(String, String)>,
}

/// The errors and warnings of a configuration check.
#[derive(Serialize)]
#[serde(rename = "Checked")]
struct ConfigCheckReport {
    errors: Vec<String>,
    warnings: Vec<String>,
}

/// The receivers of an alert, and the timeline of its notifications.
#[derive(Serialize)]
#[serde(rename = "Routed")]
struct RouteReport {
    receivers: Vec<String>,
    timeline: Vec<String>,
}

pub(crate) async fn run(api: &ApiClient, command: &AlertsCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        AlertsCommand::Live(command) => live::run(api, command, output).await,
        AlertsCommand::Test(args) => test::run(api, args, output).await,
        AlertsCommand::Diff(args) => diff::run(api, args, output).await,
        AlertsCommand::Config(ConfigCommand::Check(files)) => check(files, output),
        AlertsCommand::Config(ConfigCommand::Route(args)) => route(args, output),
        AlertsCommand::Config(ConfigCommand::Live(command)) => live::configure(api, command, output).await,
    }
}

fn check(files: &ConfigFiles, output: Output) -> anyhow::Result<Exit> {
    let (config, bundle) = files.read(MissingSecrets::Skip)?;
    let templates = bundle.template_files.iter().map(|(name, text)| (name.as_str(), text.as_str()));
    let templates = NotificationTemplates::new(templates).context("a template is invalid")?;
    let context = RenderContext {
        templates: &templates,
        external_url: "http://saturn.example.com",
        acknowledge_url: "",
        page_url: "",
        now: TimestampMs(now_ms()),
    };
    let report = ConfigCheckReport { errors: template_errors(&config, context), warnings: warnings(&config) };
    output.print(&report, |ConfigCheckReport { errors, warnings }| {
        let line = |kind: &str, text: &String| format!("{kind}: {text}\n");
        let errors = errors.iter().map(|text| line("error", text));
        let text: String = errors.chain(warnings.iter().map(|text| line("warning", text))).collect();
        if text.is_empty() { "no errors\n".to_owned() } else { text }
    })?;
    if report.errors.is_empty() {
        return Ok(Exit::Success);
    }
    print_error(&format!("{} has errors that would make notifications fail", files.file.display()));
    Ok(Exit::Failure)
}

fn route(args: &RouteArgs, output: Output) -> anyhow::Result<Exit> {
    let config = Arc::new(args.files.read(MissingSecrets::Skip)?.0);
    let labels: LabelSet = args.labels.iter().cloned().collect();
    let tree = RouteTree::new(&config);
    let receivers = tree.matching(&labels).into_iter().map(|route| route.receiver.clone()).collect();
    let events = timeline(&config, &labels, TimestampMs(now_ms()));
    let report = RouteReport { receivers, timeline: events.iter().map(ToString::to_string).collect() };
    output.print(&report, |report| {
        let lines = report.timeline.iter().map(|line| format!("{line}\n"));
        format!("receivers: {}\n\n", report.receivers.join(", ")) + &lines.collect::<String>()
    })?;
    Ok(Exit::Success)
}
