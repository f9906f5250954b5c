//! `saturnctl agents`: lists a tenant's agents, and manages their tags and remote configurations.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use reqwest::{Method, Url};
use saturn_formats::fleet::{AgentReport, ConfigReport, FleetReport};
use serde::Deserialize;
use serde_json::Value;

use crate::api::ApiClient;
use crate::terminal::escape;
use crate::terminal::exit::Exit;
use crate::terminal::output::{self, Output};
use crate::terminal::table::{format_table, pluralize};
use crate::{read, time};

pub(crate) const PATH: &str = "/api/v1/agents";

#[derive(Args)]
pub(crate) struct AgentsArgs {
    /// Tenant to use. Defaults to the node's default tenant.
    #[arg(long, env = "SATURN_TENANT", value_name = "NAME", global = true)]
    tenant: Option<String>,
    #[command(subcommand)]
    command: Option<AgentsCommand>,
}

#[derive(Default, Args)]
struct AgentFilter {
    /// Select only agents with this tag, label or host fact. Repeatable.
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<String>,
}

#[derive(Default, Args)]
struct ListArgs {
    #[command(flatten)]
    filter: AgentFilter,
    /// Select only agents whose name contains this text, ignoring case.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// List all agents instead of the first 1,000.
    #[arg(long)]
    all: bool,
}

#[derive(Subcommand)]
enum AgentsCommand {
    /// List the agents, unhealthy ones first. This is the default command.
    #[command(alias = "list")]
    Ls(ListArgs),
    /// List the agents that have missed two heartbeats.
    Silent(ListArgs),
    /// Show the details of an agent.
    Show {
        /// Name of the agent, which is the `instance` label of its host.
        name: String,
    },
    /// Set tags on an agent. Tags select remote configurations and are added as labels to alerts about silent
    /// hosts. Those in the tenant's ingest setting `host_tags` are also added to the host's samples.
    Tag {
        /// Name of the agent.
        name: String,
        /// Tags as NAME=VALUE. An empty value (NAME=) removes the tag.
        #[arg(required = true)]
        tags: Vec<String>,
    },
    /// Remove a decommissioned host from the inventory, so that it is not reported as silent.
    Retire {
        /// Name of the agent.
        name: String,
    },
    /// Manage the remote configurations of agents.
    #[command(subcommand)]
    Config(ConfigCommand),
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// List the remote configurations and their rollout progress.
    Ls,
    /// Print the latest version of a remote configuration.
    Get {
        /// Name of the configuration.
        name: String,
    },
    /// Roll out a configuration in stages: one agent, 1%, 10%, then all. The rollout stops if agents reject
    /// it.
    #[command(after_help = "\
Example:
  saturnctl agents config set databases postgres.yml --label role=db")]
    Set {
        /// Name of the configuration.
        name: String,
        /// YAML file with the settings and scrape jobs that override those of the agents.
        file: PathBuf,
        #[command(flatten)]
        filter: AgentFilter,
        /// Minimum duration of each rollout stage.
        #[arg(long, value_name = "DURATION", default_value = "10m")]
        step: String,
        /// Roll out to all agents at once. Each agent still rolls back automatically on failure.
        #[arg(long)]
        at_once: bool,
    },
    /// Delete a remote configuration. Its agents revert to their local configuration.
    Delete {
        /// Name of the configuration.
        name: String,
    },
}

/// A listing, and the cursor of its next page.
#[derive(Deserialize)]
struct Page {
    #[serde(flatten)]
    report: FleetReport,
    next: Option<String>,
}

impl AgentFilter {
    fn with(&self, more: &[(&'static str, &str)]) -> Vec<(&'static str, String)> {
        let labels = self.labels.iter().map(|label| ("label", label.clone()));
        labels.chain(more.iter().map(|(name, value)| (*name, (*value).to_owned()))).collect()
    }
}

fn path(kind: &str, name: &str, parameters: &[(&str, String)]) -> String {
    let mut url = Url::parse_with_params("http://node/api/v1/agents", parameters).expect("it is valid");
    url.path_segments_mut().expect("it has a path").extend([kind, name]);
    format!("{}?{}", url.path(), url.query().unwrap_or_default())
}

pub(crate) fn config_path(name: &str, parameters: &[(&str, String)]) -> String {
    path("configs", name, parameters)
}

fn pairs(pairs: &BTreeMap<String, String>) -> String {
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
}

fn problems(agent: &AgentReport) -> impl Iterator<Item = String> {
    let rejected = agent
        .heartbeat
        .refused
        .iter()
        .map(|rejected| format!("rejected {}: {}", rejected.id, rejected.reason));
    agent.heartbeat.problems.iter().cloned().chain(rejected)
}

const COLUMNS: [&str; 7] =
    ["NAME", "LAST SEEN", "TARGETS UP", "PENDING SAMPLES", "CLOCK OFFSET", "CONFIGURATION", "TAGS"];

fn row(agent @ AgentReport { heartbeat, .. }: &AgentReport) -> Vec<String> {
    let seen = format!("{}s ago", (time::now_ms() - agent.last_seen_ms).max(0) / 1000);
    vec![
        heartbeat.name.clone(),
        if agent.is_silent {
            format!("silent since {}", time::rfc3339(agent.last_seen_ms / 1000 * 1000))
        } else {
            seen
        },
        format!(
            "{} of {}",
            heartbeat.targets_up,
            heartbeat.targets_up.saturating_add(heartbeat.targets_down)
        ),
        heartbeat.waiting_samples.to_string(),
        format!("{:+}ms", heartbeat.clock_offset_ms),
        [
            heartbeat.running.as_deref().unwrap_or("local"),
            if heartbeat.is_on_probation { " (trial period)" } else { "" },
        ]
        .concat(),
        pairs(&agent.tags),
    ]
}

fn list(FleetReport { agents, total, silent, .. }: &FleetReport) -> String {
    let table = format_table(&COLUMNS, &agents.iter().map(row).collect::<Vec<_>>());
    let problem_lines: String = agents
        .iter()
        .flat_map(|agent| {
            problems(agent).map(|text| escape::line(&format!("{}: {text}", agent.heartbeat.name)) + "\n")
        })
        .collect();
    let cut = if agents.len() < *total {
        format!("; showing {}, filter with --label or --search, or pass --all", agents.len())
    } else {
        String::new()
    };
    format!("{table}\n{problem_lines}{}, {silent} silent{cut}\n", pluralize(total, "agent"))
}

fn show(agent: &AgentReport) -> String {
    let lines = COLUMNS.map(str::to_lowercase).into_iter().zip(row(agent));
    let lines =
        lines.chain([("labels".into(), pairs(&agent.heartbeat.labels))]).chain(agent.heartbeat.facts.clone());
    let lines = lines.chain(problems(agent).map(|text| ("problem".into(), text)));
    let lines = lines.filter(|(_, value)| !value.is_empty());
    lines.map(|(name, value)| escape::line(&format!("{name:16} {value}")) + "\n").collect()
}

fn configs(all: &[ConfigReport]) -> String {
    let row = |one: &ConfigReport| {
        let selector = if one.selector.is_empty() { "all".to_owned() } else { pairs(&one.selector) };
        vec![
            one.id.clone(),
            selector,
            one.state.clone(),
            format!("{} of {}", one.running, one.agents),
            one.failed.to_string(),
            one.by.clone(),
        ]
    };
    let reasons: String = all
        .iter()
        .filter_map(|one| {
            Some(format!("\nrollout of {} stopped: {}\n", one.id, escape::line(one.reason.as_ref()?)))
        })
        .collect();
    let header = ["CONFIGURATION", "SELECTOR", "ROLLOUT", "RUNNING", "FAILED", "BY"];
    format_table(&header, &all.iter().map(row).collect::<Vec<_>>()) + &reasons
}

/// Fetches the first page of a listing, or all pages.
async fn fetch(
    api: &ApiClient,
    tenant: Option<&str>,
    args: &ListArgs,
    more: &[(&'static str, &str)],
) -> anyhow::Result<FleetReport> {
    let mut parameters = args.filter.with(more);
    parameters.extend(args.search.clone().map(|text| ("search", text)));

    let mut first: Page = api.report_with(PATH, tenant, &parameters).await?;
    while let Some(cursor) = first.next.take().filter(|_| args.all) {
        let parameters = [&parameters[..], &[("after", cursor)]].concat();
        let page: Page = api.report_with(PATH, tenant, &parameters).await?;
        first.report.agents.extend(page.report.agents);
        first.next = page.next;
    }

    Ok(first.report)
}

/// Removes an agent from the fleet.
pub(crate) async fn retire(api: &ApiClient, tenant: Option<&str>, name: &str) -> anyhow::Result<()> {
    api.request_plain((Method::DELETE, &path("hosts", name, &[])), tenant, String::new()).await.map(drop)
}

pub(crate) async fn run(api: &ApiClient, args: &AgentsArgs, output: Output) -> anyhow::Result<Exit> {
    let tenant = args.tenant.as_deref();
    let report = async |parameters: &[_]| {
        anyhow::Ok(serde_json::from_value::<FleetReport>(api.get(PATH, tenant, parameters).await?.data)?)
    };
    let send = async |method, path: String, body| {
        anyhow::Ok(serde_json::from_str::<Value>(&api.request_plain((method, &path), tenant, body).await?)?)
    };
    match args.command.as_ref().unwrap_or(&AgentsCommand::Ls(ListArgs::default())) {
        AgentsCommand::Ls(args) => output.print(&fetch(api, tenant, args, &[]).await?, list)?,
        AgentsCommand::Silent(args) => {
            output.print(&fetch(api, tenant, args, &[("silent", "true")]).await?, list)?
        }
        AgentsCommand::Show { name } => {
            let found = report(&[("label", format!("instance={name}"))]).await?.agents.pop();
            output.print(&found.with_context(|| format!("agent {name:?} not found"))?, show)?;
        }
        AgentsCommand::Tag { name, tags } => {
            send(
                Method::POST,
                path("hosts", name, &tags.iter().map(|tag| ("tag", tag.clone())).collect::<Vec<_>>()),
                String::new(),
            )
            .await?;
            output::print_stderr(&format!("tagged {name}\n"));
        }
        AgentsCommand::Retire { name } => {
            retire(api, tenant, name).await?;
            output::print_stderr(&format!("retired {name}\n"));
        }
        AgentsCommand::Config(ConfigCommand::Ls) => {
            output.print(&report(&[("limit", "1".into())]).await?.configs[..], configs)?
        }
        AgentsCommand::Config(ConfigCommand::Get { name }) => {
            output::print_file(
                send(Method::GET, config_path(name, &[]), String::new()).await?["data"]["text"]
                    .as_str()
                    .unwrap_or_default(),
            )?;
        }
        AgentsCommand::Config(ConfigCommand::Set { name, file, filter, step, at_once }) => {
            let text = read(file)?;
            let stored = send(
                Method::POST,
                config_path(name, &filter.with(&[("step", step), ("at_once", &at_once.to_string())])),
                text,
            )
            .await?;
            output::print_stderr(&format!(
                "rolling out {}; follow it with `saturnctl agents config ls`\n",
                stored["data"]["id"].as_str().unwrap_or(name)
            ));
        }
        AgentsCommand::Config(ConfigCommand::Delete { name }) => {
            send(Method::DELETE, config_path(name, &[]), String::new()).await?;
            output::print_stderr(&format!("deleted {name}\n"));
        }
    }
    Ok(Exit::Success)
}
