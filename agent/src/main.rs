//! `saturn-agent`, the lightweight collector that runs on every monitored host. It uses one thread, plus
//! one for service discovery and extra threads for calls that can block.
//!
//! - `sources.rs` produces collections, mostly by way of `exposition.rs`.
//! - `output.rs` writes every collection to a spool (`spool.rs`) for each receiver, and sends it from there.
//! - `lifecycle.rs` starts and stops these components according to `config.rs`. `fleet.rs` sends heartbeats
//!   and tries out remote configurations.
//! - `health.rs` tracks problems, and `status.rs` reports them. `check.rs` and `inspect.rs` have the
//!   read-only commands.
//! - `platform.rs` has all code that differs between Linux and Windows.

mod check;
mod cipher;
mod client;
mod clock;
mod config;
mod encryption;
mod exposition;
mod fleet;
mod fs_util;
mod health;
mod inspect;
mod lifecycle;
mod output;
mod platform;
mod server;
mod sources;
mod spool;
mod status;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt as _;

use config::Config;
use config::agent::Profile;
use config::units::Selector;
use platform::control;
use platform::host::Roots;
use sources::host::HostCollector;

/// Collects host metrics, scrapes Prometheus targets and buffers the samples on disk until they are sent.
#[derive(Parser)]
#[command(version)]
struct Cli {
    /// Configuration file; also accepts a prometheus.yml [default: /etc/saturn-agent/agent.yml, and on Windows
    /// %ProgramFiles%\saturn-agent\agent.yml].
    #[arg(long = "config.file", alias = "config", value_name = "FILE", global = true)]
    file: Option<PathBuf>,
    /// Send host metrics to this Saturn URL without a configuration file. Can be repeated.
    #[arg(long, value_name = "URL", conflicts_with = "file")]
    endpoint: Vec<String>,
    /// Log level: error, warn, info or debug.
    #[arg(long = "log.level", value_name = "LEVEL", default_value = "info", global = true)]
    level: LevelFilter,
    /// For `saturn demo`: exit when the parent process exits.
    #[arg(long, hide = true)]
    end_with_parent: bool,
    #[command(flatten)]
    roots: Roots,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Check that the agent can start on this host with the configuration file.
    Check {
        /// Instead, check that the agent would accept this remote configuration on top of its own.
        #[arg(long, value_name = "FILE", value_parser = |path: &str| std::path::absolute(path))]
        remote: Option<PathBuf>,
    },
    /// Show the status of the running agent. Exits with 1 if it reports a problem.
    Status,
    /// Collect the host metrics once and print them.
    Once {
        /// Host profile to use instead of agent.host.profile.
        #[arg(long)]
        profile: Option<Profile>,
    },
    /// Probe all listening ports of this host for /metrics and print matching scrape jobs.
    Discover,
    /// Print the targets of all jobs as JSON, before and after relabeling.
    Targets,
    /// Show the effect of each relabeling rule on the discovered targets or on a series.
    Relabel {
        /// Show only this job.
        #[arg(long)]
        job: Option<String>,
        /// Apply metric_relabel_configs to this series, such as 'http_requests_total{code="200"}'.
        series: Option<String>,
        #[arg(long, hide = true)]
        explain: bool,
    },
    /// Decommission this host: mark its series stale and remove it from the fleet. Stop the agent first.
    Retire,
}

impl Cli {
    fn read(&self) -> anyhow::Result<(String, Config)> {
        let Some(file) = &self.file else {
            let text = serde_json::json!({"agent": {"endpoints": self.endpoint}}).to_string();
            return Config::new(&text, None).map(|config| (text, config)).context("invalid --endpoint");
        };
        let text = config::read(file)?;
        let config =
            Config::new(&text, None).with_context(|| format!("invalid configuration {}", file.display()))?;
        if !config.agent.exec.is_empty() {
            config::ensure_trusted(file)?;
        }
        config.warn_about_ignored_keys();
        config.warn_about_exposed_secrets();
        Ok((text, config))
    }

    /// Runs a subcommand and returns its output.
    async fn execute(&self, command: &Command) -> anyhow::Result<String> {
        let ((local, mut config), mut text) = (self.read()?, String::new());
        match command {
            Command::Check { remote: Some(file) } => {
                Config::new(&local, Some(&config::read(file)?))
                    .with_context(|| format!("invalid remote configuration {}", file.display()))?;
                text = format!("{} is valid\n", file.display());
            }
            Command::Check { remote: None } => {
                let name = self.file.as_deref().unwrap_or("--endpoint".as_ref()).display();
                text = format!("{name} {}\n", check::verdict(&local, &config)?);
            }
            Command::Status => {
                let spool = &config.agent.spool.path;
                text =
                    control::connect_status(spool).and_then(std::io::read_to_string).with_context(|| {
                        format!(
                            "cannot connect to a running agent with the spool directory {}",
                            spool.display()
                        )
                    })?;
            }
            Command::Once { profile } => {
                config.agent.host.profile = profile.unwrap_or(config.agent.host.profile);
                text =
                    status::format_exposition(&HostCollector::new(&config.into(), &self.roots).collections(
                        0,
                        &Default::default(),
                        &Default::default(),
                    ));
            }
            Command::Discover => text = inspect::local_jobs(&self.roots, &config.agent.instance).await,
            Command::Targets => {
                let targets =
                    futures::future::try_join_all(config.scrape_configs.iter().map(inspect::targets)).await?;
                text = serde_json::to_string_pretty(&targets.concat())? + "\n";
            }
            Command::Relabel { job: wanted, series, .. } => {
                config
                    .scrape_configs
                    .retain(|job| wanted.as_ref().is_none_or(|wanted| *wanted == job.job_name));
                anyhow::ensure!(!config.scrape_configs.is_empty(), "no matching job in scrape_configs");
                for job in &config.scrape_configs {
                    text += &match series.clone().map(Selector::try_from).transpose()? {
                        Some(series) => inspect::explain(
                            &job.metric_relabel_configs,
                            series.0.iter().map(|one| (one.name().into(), one.value().into())).collect(),
                        ),
                        None => inspect::explain_targets(job).await,
                    };
                }
            }
            Command::Retire => {
                text = format!("{} is retired\n", config.agent.instance);
                tokio::task::LocalSet::new().run_until(lifecycle::retire(config)).await?;
            }
        }
        Ok(text)
    }

    fn run(mut self) -> anyhow::Result<ExitCode> {
        let logs = tracing_logfmt::builder().with_target(false).layer().with_writer(control::log);
        tracing::subscriber::set_global_default(tracing_subscriber::registry().with(self.level).with(logs))?;
        let default_file =
            Some(platform::files::default_config()).filter(|file| file.exists() && self.endpoint.is_empty());
        self.file = self.file.or(default_file).map(std::path::absolute).transpose()?;
        // As in Prometheus, paths in the configuration are relative to its directory.
        if let Some(directory) = self.file.as_ref().and_then(|file| file.parent()) {
            std::env::set_current_dir(directory)
                .with_context(|| format!("cannot change to directory {}", directory.display()))?;
        }
        platform::process::prepare(self.end_with_parent)?;
        let runtime =
            tokio::runtime::Builder::new_current_thread().max_blocking_threads(16).enable_all().build()?;
        let text = match &self.command {
            Some(command) => runtime.block_on(self.execute(command)),
            None => runtime.block_on(lifecycle::run(|| self.read(), &self.roots)).map(|()| String::new()),
        };
        // Do not wait for blocking tasks, because a DNS lookup may hang.
        runtime.shutdown_background();
        let text = text?;
        let _ = std::io::stdout().write_all(text.as_bytes());
        Ok(u8::from(matches!(self.command, Some(Command::Status)) && !text.ends_with(status::NO_PROBLEMS))
            .into())
    }
}

fn main() -> ExitCode {
    // Abort on any panic, so that an agent with a dead task does not appear healthy.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
    control::run(|| {
        Cli::parse().run().unwrap_or_else(|error| {
            let _ = control::log().write_all(format!("saturn-agent: {error:#}\n").as_bytes());
            ExitCode::FAILURE
        })
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory as _;
    use regex::Regex;
    use saturn_test_support::interface;

    #[test]
    fn the_reference_has_every_command() {
        let mut agent = super::Cli::command();
        let mut page = format!(
            "<!-- Written by `make reference`. -->\n# saturn-agent commands\n\n```text\n{}```\n",
            agent.render_help()
        );
        for command in super::Cli::command().get_subcommands() {
            let name = format!("saturn-agent {}", command.get_name());
            page +=
                &format!("\n## {name}\n\n```text\n{}```\n", command.clone().bin_name(&name).render_help());
        }
        expect_test::expect_file!["../../docs/reference/saturn-agent.md"].assert_eq(&page);
        interface::check("saturn-agent", interface::of_command("saturn-agent", &super::Cli::command()));
    }

    #[test]
    fn configuration_docs_list_every_key() {
        let page = std::fs::read_to_string("../docs/agent/configuration.md").expect("the page");
        let (_, fields) =
            include_str!("config/agent.rs").split_once("struct Settings {").expect("the section");
        let fields = fields.lines().take_while(|line| !line.contains("serde(skip)"));
        for (key, _) in fields.filter_map(|line| line.trim().strip_prefix("pub(crate) ")?.split_once(':')) {
            assert!(page.contains(&format!("`{key}`")), "docs/agent/configuration.md lacks {key}");
        }
    }

    #[test]
    fn the_reference_has_every_metric() -> anyhow::Result<()> {
        let page = std::fs::read_to_string("../docs/agent/configuration.md")?;
        let (_, table) = page.split_once("## Agent metrics").expect("the section");
        let names = |pattern: &str, text: &str| -> anyhow::Result<BTreeSet<String>> {
            Ok(Regex::new(pattern)?.captures_iter(text).map(|found| found[1].to_owned()).collect())
        };
        let listed: String = table.lines().filter_map(|row| row.split('|').nth(1)).collect();
        let mut made = names(r#" put\("(\w+)""#, include_str!("status.rs"))?;
        for file in glob::glob("src/**/*.rs")? {
            let named = r#"(?:health\.(?:count|set)\("|&\["saturn_agent_)(\w+)""#;
            made.extend(names(named, &std::fs::read_to_string(file?)?)?);
        }
        assert_eq!(names(r"`(\w+)", &listed)?, made);
        interface::check("agent-metrics", made.iter().map(|name| format!("saturn_agent_{name}")));
        Ok(())
    }
}
