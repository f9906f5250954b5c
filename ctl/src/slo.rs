//! `saturnctl slo`: loads, lists and deletes service level objectives.

mod list;

use std::path::PathBuf;

use anyhow::{Context as _, anyhow, ensure};
use clap::{Args, Subcommand};
use reqwest::Method;
use saturn_formats::yaml::tree::Node;
use saturn_ruler::slo::{Slo, SloDocument, read_slos};

use crate::api::{ApiClient, TenantArg};
use crate::documents::{self, Content, DocumentKind};
use crate::terminal::exit::Exit;
use crate::terminal::output::{self, Output};

pub(crate) const PATH: &str = "/api/v1/slos";

#[derive(Subcommand)]
pub(crate) enum SloCommand {
    /// List the SLOs with their attainment, remaining error budget and burn rate.
    #[command(after_help = "\
Example:
  saturnctl slo ls --month last --time-zone Europe/Berlin -o csv")]
    Ls(list::ListArgs),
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

pub(crate) async fn run(
    api: anyhow::Result<ApiClient>,
    command: &SloCommand,
    output: Output,
) -> anyhow::Result<Exit> {
    let lines = |ids: &[String], verb: &str| ids.iter().map(|id| format!("{verb} {id}\n")).collect();
    match command {
        SloCommand::Ls(args) => return list::run(&api?, args, output).await,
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
