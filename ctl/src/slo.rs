//! `saturnctl slo`: loads, lists and deletes service level objectives.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, ensure};
use clap::{Args, Subcommand};
use reqwest::Method;
use saturn_formats::yaml::tree::Node;
use saturn_promql::format_duration;
use saturn_ruler::slo::{Slo, SloDocument, read_slos};
use serde::Deserialize;

use crate::api::{ApiClient, TenantArg};
use crate::documents::{self, Content, DocumentKind};
use crate::terminal::escape;
use crate::terminal::exit::Exit;
use crate::terminal::output::{self, Output};
use crate::terminal::table::format_table;

pub(crate) const PATH: &str = "/api/v1/slos";
const INVALID_DATA: &str = "in the last hour, the errors are negative, exceed the total, have other labels than the total, or \
                            subtract a series that does not exist: run both queries to check them";

#[derive(Subcommand)]
pub(crate) enum SloCommand {
    /// List the SLOs with their attainment, remaining error budget and burn rate.
    Ls(TenantArg),
    /// Print the definition of an SLO in Sloth's format.
    Get(SloArg),
    /// Upload the SLOs of Sloth, OpenSLO or Pyrra files, replacing those with the same service and name.
    #[command(after_help = "\
Example:
  saturnctl slo load slos/ --tenant payments")]
    Load {
        #[command(flatten)]
        files: SloFiles,
        #[command(flatten)]
        tenant: TenantArg,
    },
    /// Validate Sloth, OpenSLO or Pyrra files. Needs no server.
    Check {
        #[command(flatten)]
        files: SloFiles,
        /// Print the generated rules as a rule file, for example for `saturnctl rules test`.
        #[arg(long)]
        rules: bool,
    },
    /// Delete an SLO and its rules. Its recorded series are kept.
    Delete(SloArg),
}

#[derive(Args)]
pub(crate) struct SloFiles {
    /// SLO file, manifest, folder, or - for standard input.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Read the SLOs of Pyrra even if there are others.
    #[arg(long)]
    pyrra: bool,
}

#[derive(Args)]
pub(crate) struct SloArg {
    /// SERVICE/NAME, as shown by `saturnctl slo ls`.
    #[arg(value_parser = parse_id)]
    slo: String,
    #[command(flatten)]
    tenant: TenantArg,
}

fn parse_id(text: &str) -> Result<String, &'static str> {
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    };
    let id = text.split_once('/').filter(|(service, name)| is_name(service) && is_name(name));
    id.map(|_| text.to_owned()).ok_or("expected SERVICE/NAME")
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SloStatus {
    service: String,
    name: String,
    objective: f64,
    period_seconds: i64,
    period_start: Option<i64>,
    #[serde(default)]
    state: String,
    series: Vec<SeriesStatus>,
    firing: Vec<String>,
    backfilled: Option<f64>,
    error: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SeriesStatus {
    firing: Option<Vec<String>>,
    labels: BTreeMap<String, String>,
    attainment: Option<f64>,
    budget_remaining: Option<f64>,
    burn_rate: Option<f64>,
}

/// Converts documents, each with its origin, to SLOs. The error lists all problems.
pub(crate) fn convert(roots: &[(String, Node)]) -> anyhow::Result<Vec<(&str, Slo)>> {
    let documents: Vec<_> = roots.iter().map(|(origin, root)| SloDocument { origin, root }).collect();
    read_slos(&documents).map_err(|errors| anyhow!(errors.join("\n")))
}

/// Reads the SLOs of files. Documents of other kinds are skipped.
fn read(SloFiles { files, pyrra }: &SloFiles) -> anyhow::Result<Vec<Slo>> {
    let mut all = Vec::new();
    for file in documents::read(files)? {
        all.extend(file.documents().with_context(|| file.name())?);
    }
    let accepts_pyrra = *pyrra || !all.iter().any(|document| matches!(document.content, Content::Slo(_)));

    let mut roots = Vec::new();
    for document in all {
        let document = if accepts_pyrra { document.accept_pyrra() } else { document };
        document.check_readable(DocumentKind::Slo)?;
        match document.content {
            Content::Slo(root) => roots.push((document.origin, root)),
            Content::Unknown(text) => {
                let root = text.read().with_context(|| document.origin.clone())?;
                roots.push((document.origin, root));
            }
            _ => document.report_skipped(),
        }
    }

    let slos = convert(&roots)?;
    ensure!(
        !slos.is_empty(),
        "no SLO found: expected files for Sloth, OpenSLO objects of kind SLO, or objects of Pyrra"
    );
    Ok(slos.into_iter().map(|(_, slo)| slo).collect())
}

/// The state of a series of an SLO whose alerts of these severities fire.
fn state(slo: &SloStatus, firing: &[String]) -> String {
    match slo.backfilled {
        _ if slo.error.is_some() => "error".to_owned(),
        _ if slo.state == "invalid_data" => "invalid data".to_owned(),
        _ if !firing.is_empty() && slo.state != "no_data" => format!("firing: {}", firing.join(", ")),
        Some(done) if done < 1.0 => format!("backfilling, {:.0}%", done * 100.0),
        _ if slo.series.is_empty() => "no events".to_owned(),
        _ if slo.state == "no_data" => "no data".to_owned(),
        _ => "ok".to_owned(),
    }
}

fn describe(slos: &[SloStatus]) -> String {
    let number = |value: Option<f64>, format: fn(f64) -> String| value.map_or_else(|| "-".to_owned(), format);
    let (mut rows, mut errors) = (Vec::new(), String::new());
    for slo in slos {
        let id = format!("{}/{}", slo.service, slo.name);
        let none = [SeriesStatus::default()];
        for series in if slo.series.is_empty() { &none[..] } else { &slo.series } {
            let labels =
                Vec::from_iter(series.labels.iter().map(|(name, value)| format!("{name}={value:?}")));
            rows.push(vec![
                if labels.is_empty() { id.clone() } else { format!("{id}{{{}}}", labels.join(", ")) },
                format!("{}%", (slo.objective * 1e10).round() / 1e8),
                format_duration(slo.period_seconds * 1000) + slo.period_start.map_or("", |_| " (calendar)"),
                number(series.attainment, |ratio| format!("{:.3}%", ratio * 100.0)),
                number(series.budget_remaining, |ratio| format!("{:.1}%", ratio * 100.0)),
                number(series.burn_rate, |rate| format!("{rate:.1}")),
                state(slo, series.firing.as_ref().unwrap_or(&slo.firing)),
            ]);
        }
        if slo.state == "invalid_data" {
            errors += &format!("\n{id}: {INVALID_DATA}\n");
        }
        errors.extend(slo.error.as_ref().map(|error| format!("\n{id}: {}\n", escape::line(error))));
    }
    format_table(
        &["SLO", "OBJECTIVE", "PERIOD", "ATTAINMENT", "BUDGET LEFT", "BURN RATE (1H)", "STATE"],
        &rows,
    ) + &errors
}

pub(crate) async fn run(
    api: anyhow::Result<ApiClient>,
    command: &SloCommand,
    output: Output,
) -> anyhow::Result<Exit> {
    let lines = |ids: &[String], verb: &str| ids.iter().map(|id| format!("{verb} {id}\n")).collect();
    match command {
        SloCommand::Ls(tenant) => {
            let slos = api?.get(PATH, tenant.name(), &[]).await?.data["slos"].take();
            let parsed: Vec<SloStatus> = serde_json::from_value(slos.clone())?;
            output.print(&slos, |_| describe(&parsed))?;
        }
        SloCommand::Get(SloArg { slo, tenant }) => {
            let request = (Method::GET, &*format!("{PATH}/{slo}"));
            output::print(&api?.request_plain(request, tenant.name(), String::new()).await?)?;
        }
        SloCommand::Load { files, tenant } => {
            let (slos, api, mut stored, mut outcome) = (read(files)?, api?, Vec::new(), Ok(()));
            for slo in slos {
                let response = api.request_plain((Method::POST, PATH), tenant.name(), slo.to_yaml()).await;
                outcome = response
                    .map(|_| stored.push(slo.id()))
                    .with_context(|| format!("cannot store {}", slo.id()));
                if outcome.is_err() {
                    break;
                }
            }
            output.print(&stored[..], |ids| lines(ids, "stored")).and(outcome)?;
        }
        SloCommand::Check { files, rules: false } => {
            output
                .print(&Vec::from_iter(read(files)?.iter().map(Slo::id))[..], |ids| lines(ids, "valid:"))?;
        }
        SloCommand::Check { files, rules: true } => {
            let groups: Vec<_> = read(files)?.iter().map(Slo::rule_group).collect();
            output::print(&saturn_ruler::rules::namespaces_to_yaml(
                &[("groups", groups.iter().collect())].into(),
            ))?;
        }
        SloCommand::Delete(SloArg { slo, tenant }) => {
            api?.request_plain((Method::DELETE, &format!("{PATH}/{slo}")), tenant.name(), String::new())
                .await?;
            output::print_stderr(&format!("deleted {slo}\n"));
        }
    }
    Ok(Exit::Success)
}
