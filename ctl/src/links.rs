//! `saturnctl links`: manages the templates of links to traces and logs.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Subcommand;
use reqwest::Method;
use serde_json::Value;

use crate::api::{ApiClient, TenantArg, parse_label};
use crate::terminal::escape;
use crate::terminal::exit::Exit;
use crate::terminal::output::{self, Output};
use crate::time::{DefaultRange, RangeArgs, unix_seconds};

pub(crate) const PATH: &str = "/api/v1/link_templates";

#[derive(Subcommand)]
pub(crate) enum LinksCommand {
    /// Print the tenant's link templates.
    Get(TenantArg),
    /// Replace the tenant's link templates.
    Load {
        /// YAML file with the key `links`.
        file: PathBuf,
        #[command(flatten)]
        tenant: TenantArg,
    },
    /// Delete the tenant's link templates.
    Delete(TenantArg),
    /// Print the links for the labels of a series, an alert or an exemplar. Covers the last hour by default.
    #[command(after_help = "\
Example:
  saturnctl links show service=checkout trace_id=4bf92f3577b34da6")]
    Show {
        /// A label.
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = parse_label)]
        labels: Vec<(String, String)>,
        #[command(flatten)]
        range: RangeArgs,
        #[command(flatten)]
        tenant: TenantArg,
    },
}

pub(crate) async fn run(api: &ApiClient, command: &LinksCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        LinksCommand::Get(tenant) => {
            output::print(&api.request_plain((Method::GET, PATH), tenant.name(), String::new()).await?)?
        }
        LinksCommand::Load { file, tenant } => {
            let response = api.request_plain((Method::POST, PATH), tenant.name(), crate::read(file)?).await;
            response.with_context(|| file.display().to_string())?;
            output::print_stderr("stored the link templates\n");
        }
        LinksCommand::Delete(tenant) => {
            api.request_plain((Method::DELETE, PATH), tenant.name(), String::new()).await?;
            output::print_stderr("deleted the link templates\n");
        }
        LinksCommand::Show { labels, range, tenant } => {
            let (start, end) = range.bounds_ms(&DefaultRange::LAST_HOUR)?;
            let mut parameters = vec![("start", unix_seconds(start)), ("end", unix_seconds(end))];
            parameters.extend(labels.iter().map(|(name, value)| ("label", format!("{name}={value}"))));
            let data = api.get("/api/v1/links", tenant.name(), &parameters).await?.data;
            let line = |link: &Value| {
                let [name, url] =
                    ["name", "url"].map(|key| escape::line(link[key].as_str().unwrap_or_default()));
                format!("{name}: {url}\n")
            };
            output
                .print(&data["links"], |links| links.as_array().into_iter().flatten().map(line).collect())?;
        }
    }
    Ok(Exit::Success)
}
