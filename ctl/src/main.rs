//! `saturnctl`: the command-line tool for operators.
//!
//! It uses the HTTP API of any one node. `storage` and `audit verify` read a data directory instead, and `rules`,
//! `promql test` and `promql expand` need neither. Output and exit codes are in [`terminal`];
//! `docs/reference/commands.md` shows every command.

mod access;
mod agents;
mod alerting;
mod api;
mod apply;
mod cluster;
mod dashboard;
mod documents;
mod hints;
mod kubernetes;
mod links;
mod month;
mod profile;
mod promql;
mod query;
mod region;
mod slo;
mod tenant;
mod terminal;
mod time;
mod tls_files;
mod transfer;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use reqwest::header::{HeaderName, HeaderValue};
use saturn_model::text::has_byte_order_mark;
use saturn_proto::report::ReloadReport;

use crate::access::{audit, certificate, key, login, session};
use crate::alerting::{alerts, rules};
use crate::api::{ApiClient, Credentials, NodeArg};
use crate::cluster::{archive, clock, doctor, maintenance, ring, shard, storage};
use crate::profile::{Profile, overrides};
use crate::query::series;
use crate::tenant::metrics;
use crate::terminal::exit::{self, Exit};
use crate::terminal::output::{self, Output};
use crate::tls_files::TlsFiles;

/// The help heading of the flags that all commands have.
const GLOBAL: &str = "Global options";
const ADDRESS: &str = "http://127.0.0.1:9090";
const EXAMPLES: &str = "\
Examples:
  saturnctl ring status
  saturnctl query range 'rate(http_requests_total[5m])' --last 6h
  saturnctl doctor
";

/// Operate a Saturn cluster through any of its nodes.
#[derive(Parser)]
#[command(name = "saturnctl", version, after_help = format!("{EXAMPLES}\n{}", exit::CODES))]
struct Cli {
    /// HTTP address of any node. Defaults to http://127.0.0.1:9090.
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL,
        value_name = "URL",
        env = "SATURN_ADDRESS"
    )]
    address: Option<String>,
    /// File with the cluster secret, which authorizes administrative commands.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE", env = "SATURN_CLUSTER_SECRET_FILE")]
    secret_file: Option<PathBuf>,
    /// File with an API key.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE", env = "SATURN_KEY_FILE")]
    key_file: Option<PathBuf>,
    /// User name for basic authentication.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "NAME", env = "SATURN_USER")]
    #[arg(requires = "password_file")]
    user: Option<String>,
    /// File with the password of --user.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE", env = "SATURN_PASSWORD_FILE")]
    password_file: Option<PathBuf>,
    /// PEM file with the CA certificate of the nodes, if the system does not trust it.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE", env = "SATURN_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// PEM file with a client certificate, for nodes that require mutual TLS.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE", env = "SATURN_CLIENT_CERT_FILE")]
    client_cert_file: Option<PathBuf>,
    /// PEM file with the private key of the client certificate, unless the same file has both.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE", env = "SATURN_CLIENT_KEY_FILE")]
    client_key_file: Option<PathBuf>,
    /// Extra `Name: value` header to send with each request, for example for a proxy. Repeatable.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "HEADER", value_parser = api::parse_header)]
    header: Vec<(HeaderName, HeaderValue)>,
    /// Profile in saturnctl.yaml to use. With this flag, the SATURN_ variables are ignored. Other flags override it.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "NAME", env = "SATURN_PROFILE")]
    profile: Option<String>,
    /// Output format.
    #[arg(short, long, global = true, help_heading = GLOBAL, value_name = "FORMAT", value_enum)]
    #[arg(default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run PromQL queries, and list or cancel running queries.
    #[command(subcommand)]
    Query(query::QueryCommand),
    /// List, delete or erase the series that match selectors. A list covers the last hour by default.
    Series(series::SeriesArgs),
    /// List label names or the values of one label. Covers the last hour by default.
    Labels(series::LabelsArgs),
    /// Show cluster membership, and add, drain, replace or remove nodes.
    #[command(subcommand)]
    Ring(ring::RingCommand),
    /// Register other regions, replicate tenants to a standby region, and fail over.
    #[command(subcommand)]
    Region(region::RegionCommand),
    /// Show shards and their replicas.
    #[command(subcommand)]
    Shard(shard::ShardCommand),
    /// Analyze cardinality, series churn and unused metrics, and reduce their cost.
    #[command(subcommand)]
    Metrics(metrics::MetricsCommand),
    /// Manage tenants and their settings and limits, and show their usage.
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// Create, list, rotate and revoke API keys.
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Sign in with the cluster's single sign-on. Later commands without other credentials use the session.
    Login(login::LoginArgs),
    /// Remove the session of `saturnctl login` from this host.
    Logout,
    /// Revoke the sessions of users.
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// Make the cluster match files: replication factor, tenants, keys, rules, SLOs, Alertmanager configurations and
    /// dashboards.
    Apply(apply::ApplyArgs),
    /// Check the health of all nodes: reachability, clocks, disks and replication.
    Doctor,
    /// Compare the shards on a node with their other replicas, and copy missing samples to it.
    Repair(shard::RepairArgs),
    /// Flush the in-memory samples of a node to disk.
    Flush(maintenance::MaintenanceArgs),
    /// Apply retention and run all due compactions on a node now.
    Compact(maintenance::MaintenanceArgs),
    /// Reload the configuration of a node.
    Reload(NodeArg),
    /// Confirm node clocks after a clock jump.
    #[command(subcommand)]
    Clock(clock::ClockCommand),
    /// Create TLS certificates for the nodes of a cluster.
    #[command(subcommand)]
    Certificate(certificate::CertificateCommand),
    /// Search and verify the audit logs of the nodes.
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Inspect and verify the data directory of a stopped node.
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// List, acknowledge and silence alerts, and manage the Alertmanager configuration.
    #[command(subcommand)]
    Alerts(alerts::AlertsCommand),
    /// List, tag and configure the hosts that run saturn-agent.
    #[command(alias = "agent")]
    Agents(agents::AgentsArgs),
    /// Manage dashboards and add annotations.
    #[command(subcommand)]
    Dashboard(dashboard::DashboardCommand),
    /// Manage the links from exemplars to traces, and from series and alerts to logs.
    #[command(subcommand)]
    Links(links::LinksCommand),
    /// Check and test rule files, and manage the rules of a cluster.
    #[command(subcommand)]
    Rules(rules::RulesCommand),
    /// Manage service level objectives, and show their error budgets.
    #[command(subcommand)]
    Slo(slo::SloCommand),
    /// Show, verify and restore the archive (the backup in object storage).
    #[command(subcommand)]
    Archive(archive::ArchiveCommand),
    /// Export samples to an OpenMetrics or Parquet file, or to Prometheus blocks.
    #[command(subcommand)]
    Export(transfer::export::ExportCommand),
    /// Import historical samples from another system.
    #[command(subcommand)]
    Import(transfer::import::ImportCommand),
    /// Compare query results between two servers, run PromQL test scripts, or expand a query.
    #[command(subcommand)]
    Promql(promql::PromqlCommand),
    /// Run the tasks of the Helm chart in a Kubernetes pod.
    #[command(subcommand)]
    Kubernetes(kubernetes::KubernetesCommand),
    /// List the profiles, and select the default one.
    #[command(subcommand)]
    Profile(profile::commands::ProfileCommand),
    /// Print the completion script for a shell.
    #[command(after_help = "\
Example:
  source <(saturnctl completion bash)")]
    Completion {
        /// Name of the shell.
        shell: clap_complete::Shell,
    },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let matches = match overrides::parse(Cli::command()) {
        Ok(matches) => matches,
        Err(error) => return reject(&error).into(),
    };
    let exit = run(&matches).await.unwrap_or_else(|e| {
        output::print_error(&format!("{e:#}"));
        Exit::from(&e)
    });
    exit.into()
}

/// Exits with clap's message, unless there is a better hint.
fn reject(error: &clap::Error) -> Exit {
    let arguments =
        Vec::from_iter(std::env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned()));
    let is_unknown = matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument);
    let Some(hint) = hints::hint(&Cli::command(), &arguments).filter(|_| is_unknown) else { error.exit() };
    output::print_stderr(&format!(
        "{}\nhint: {hint}\n",
        error.to_string().lines().next().unwrap_or_default()
    ));
    Exit::Usage
}

fn completion(shell: clap_complete::Shell) -> anyhow::Result<Exit> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "saturnctl", &mut script);
    output::print_file(&String::from_utf8(script)?).map(|()| Exit::Success)
}

/// Reads a text file in UTF-8 or UTF-16.
fn read(file: &Path) -> anyhow::Result<String> {
    saturn_formats::text_file::read(file).with_context(|| format!("cannot read {}", file.display()))
}

/// Reads an API key or a password: the first line that is not blank, trimmed.
fn read_password(file: &Path) -> anyhow::Result<String> {
    let text = read(file)?;
    let line = text.lines().map(str::trim).find(|line| !line.is_empty());
    line.map(str::to_owned).with_context(|| format!("{} contains no secret", file.display()))
}

/// Loads the credentials. Any credential on the command line replaces all of those in the profile. Without any, the
/// session at the address applies.
fn credentials(cli: &Cli, profile: &Profile, address: &str) -> anyhow::Result<Credentials> {
    let is_given = cli.secret_file.is_some() || cli.key_file.is_some() || cli.user.is_some();
    let Profile { secret_file, key_file, user, password_file, .. } = if is_given {
        let (secret_file, key_file) = (cli.secret_file.clone(), cli.key_file.clone());
        let (user, password_file) = (cli.user.clone(), cli.password_file.clone());
        Profile { secret_file, key_file, user, password_file, ..Profile::default() }
    } else {
        profile.clone()
    };
    let password = password_file.as_deref().map(read_password).transpose()?;

    let uses_session = secret_file.is_none() && user.is_none() && !matches!(cli.command, Command::Login(_));
    let session = || login::stored_token(address).filter(|_| uses_session);
    Ok(Credentials {
        secret: secret_file.as_deref().map(read_secret).transpose()?,
        key: key_file.as_deref().map(read_password).transpose()?.or_else(session),
        user: user.zip(password),
        tenant: profile.tenant.clone(),
        headers: cli.header.iter().cloned().collect(),
        tls: tls_files(cli, profile).load()?,
    })
}

/// A client certificate on the command line never uses the key of the profile.
fn tls_files<'a>(cli: &'a Cli, profile: &'a Profile) -> TlsFiles<'a> {
    let key_of_profile = profile.client_key_file.as_deref().filter(|_| cli.client_cert_file.is_none());
    TlsFiles {
        flag_prefix: "",
        ca: cli.ca_file.as_deref().or(profile.ca_file.as_deref()),
        client_cert: cli.client_cert_file.as_deref().or(profile.client_cert_file.as_deref()),
        client_key: cli.client_key_file.as_deref().or(key_of_profile),
    }
}

/// Reads a secret as the nodes do: the first line, trimmed. A second line exists during a rotation.
fn read_secret(file: &Path) -> anyhow::Result<Vec<u8>> {
    Ok(read_secrets(file)?.swap_remove(0))
}

/// All secrets of a file, at least one. Like the nodes, it takes them as bytes and does not decode them.
fn read_secrets(file: &Path) -> anyhow::Result<Vec<Vec<u8>>> {
    let content = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    if has_byte_order_mark(&content) {
        output::print_stderr(&format!(
            "warning: {} has a byte order mark or is UTF-16, which changes the secret: unless the nodes use \
             the same file, save it as UTF-8 without a byte order mark\n",
            file.display()
        ));
    }
    let lines = content.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let secrets: Vec<Vec<u8>> = lines.filter(|line| !line.is_empty()).map(<[u8]>::to_vec).collect();
    if secrets.is_empty() {
        bail!("{} contains no secret", file.display());
    }
    Ok(secrets)
}

async fn run(matches: &ArgMatches) -> anyhow::Result<Exit> {
    let cli = Cli::from_arg_matches(matches)?;
    let is_report = matches!(
        cli.command,
        Command::Tenant(tenant::TenantCommand::Usage(_)) | Command::Slo(slo::SloCommand::Ls(_))
    );
    if cli.output == Output::Csv && !is_report {
        let text = "only `tenant usage` and `slo ls` print CSV: use --output json";
        return Err(terminal::exit::UsageError(text.to_owned()).into());
    }

    // These commands must work when the default profile does not exist.
    if let Command::Profile(command) = &cli.command {
        return profile::commands::run(command, cli.profile.as_deref(), cli.output);
    }

    let profile = Profile::read(cli.profile.as_deref())?;
    overrides::check_variables(&profile, matches)?;

    let address = cli.address.as_ref().or(profile.address.as_ref()).map_or(ADDRESS, String::as_str);
    // Defer errors, because offline commands need no credentials: `certificate create` creates the file that
    // SATURN_CA_FILE names.
    let connect = || credentials(&cli, &profile, address).and_then(|own| ApiClient::new(address, own));
    if let Command::Kubernetes(command) = &cli.command {
        return kubernetes::run(&connect, command).await;
    }
    let api = connect();
    match cli.command {
        Command::Query(command) => query::run(&api?, &command, cli.output).await,
        Command::Series(series::SeriesArgs { command: Some(command), .. }) => {
            tenant::deletion::run(&api?, &command, cli.output).await
        }
        Command::Series(args) => series::series(&api?, &args, cli.output).await,
        Command::Labels(args) => series::labels(&api?, &args, cli.output).await,
        Command::Ring(command) => ring::run(&api?, command, cli.output).await,
        Command::Region(command) => region::run(&api?, &command, cli.output).await,
        Command::Shard(command) => shard::run(&api?, &command, cli.output).await,
        Command::Metrics(command) => metrics::run(&api?, &command, cli.output).await,
        Command::Tenant(command) => tenant::run(&api?, &command, cli.output).await,
        Command::Key(command) => key::run(&api?, &command, cli.output).await,
        Command::Login(args) => login::login(&api?, &args, cli.output).await,
        Command::Logout => login::logout(&api?, cli.output),
        Command::Session(command) => session::run(&api?, &command, cli.output).await,
        Command::Apply(args) => {
            let tenant_source = matches.subcommand().and_then(|(_, apply)| apply.value_source("tenant"));
            apply::run(api, &args, tenant_source == Some(ValueSource::CommandLine), cli.output).await
        }
        Command::Kubernetes(_) | Command::Profile(_) => unreachable!("it is handled above"),
        Command::Completion { shell } => completion(shell),
        Command::Doctor => doctor::run(&api?, cli.output).await,
        Command::Repair(args) => shard::repair(&api?, &args, cli.output).await,
        Command::Flush(args) => maintenance::run(&api?, "flush", &args, cli.output).await,
        Command::Compact(args) => maintenance::run(&api?, "compact", &args, cli.output).await,
        Command::Reload(node) => reload(&node.select(&api?), cli.output).await,
        Command::Clock(command) => clock::run(&api?, &command, cli.output).await,
        Command::Certificate(command) => certificate::run(&command, cli.output),
        Command::Audit(command) => audit::run(api, &command, cli.output).await,
        Command::Storage(command) => storage::run(&command, cli.output),
        Command::Alerts(command) => alerts::run(&api?, &command, cli.output).await,
        Command::Agents(args) => agents::run(&api?, &args, cli.output).await,
        Command::Dashboard(command) => dashboard::run(&api?, &command, cli.output).await,
        Command::Links(command) => links::run(&api?, &command, cli.output).await,
        Command::Rules(command) => rules::run(&api?, &command, cli.output).await,
        Command::Slo(command) => slo::run(api, &command, cli.output).await,
        Command::Archive(command) => archive::run(&api?, &command, cli.output).await,
        Command::Export(command) => transfer::export::run(api?, command).await,
        Command::Import(command) => transfer::import::run(api?, command, cli.output).await,
        Command::Promql(command) => promql::run(&api?, &command, cli.output).await,
    }
}

async fn reload(api: &ApiClient, output: Output) -> anyhow::Result<Exit> {
    let report: ReloadReport = api.admin_post("/-/reload", &[]).await?;
    output.print(&report, |report| {
        let line = |what: &str, flags: &[String]| match flags {
            [] => String::new(),
            flags => format!("{what}: {}\n", flags.join(", ")),
        };
        let text = line("applied", &report.applied) + &line("requires a restart", &report.needs_restart);
        if text.is_empty() { "no settings changed\n".to_owned() } else { text }
    })?;
    Ok(Exit::Success)
}

#[cfg(test)]
mod tests {
    use saturn_test_support::interface;

    use super::*;

    /// Collects all runnable commands, such as `ring drain`, with their definitions.
    fn commands(parent: &str, command: &clap::Command, found: &mut Vec<(String, clap::Command)>) {
        for child in command.get_subcommands().filter(|child| child.get_name() != "help") {
            let path = format!("{parent} {}", child.get_name());
            // The subcommands of `ring plan` are the commands that it previews.
            if child.get_name() != "plan" {
                commands(&path, child, found);
            }
            if !child.is_subcommand_required_set() {
                found.push((path, child.clone()));
            }
        }
    }

    fn all_commands() -> Vec<(String, clap::Command)> {
        let mut found = Vec::new();
        commands("saturnctl", &Cli::command(), &mut found);
        found
    }

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_documentation_names_every_command_and_exit_code() {
        let path = "../docs/reference/commands.md";
        let document = std::fs::read_to_string(path).expect(path);
        for (command, _) in all_commands() {
            assert!(document.contains(&command), "docs/reference/commands.md does not show `{command}`");
        }
        for line in exit::CODES.lines().skip(1) {
            let (code, meaning) = line.trim().split_once("  ").expect("a code and its meaning");
            let row = format!("| {code} | {meaning} |");
            assert!(document.contains(&row), "docs/reference/commands.md must contain this row:\n{row}");
        }
    }

    #[tokio::test]
    async fn certificate_create_works_when_the_ca_file_is_configured_but_missing() {
        let temp_dir = tempfile::tempdir().expect("a folder");
        let dir = temp_dir.path().display().to_string();
        let matches = Cli::command().get_matches_from([
            "saturnctl",
            "--ca-file",
            &format!("{dir}/ca.crt"),
            "certificate",
            "create",
            &dir,
        ]);
        run(&matches).await.expect("made");
        assert!(temp_dir.path().join("ca.crt").exists());
    }

    /// A row for each command that takes arguments or has no subcommands.
    fn rows(path: &str, command: &clap::Command) -> String {
        let row = |child: &clap::Command| {
            let path = format!("{path}{}", child.get_name());
            let below = rows(&format!("{path} "), child);
            if child.has_subcommands() && child.get_positionals().next().is_none() {
                return below;
            }
            let about = child.get_about().map(ToString::to_string).unwrap_or_default();
            format!(
                "| `{path}` | {} |\n{below}",
                about.split(". ").next().unwrap_or_default().replace('|', "\\|")
            )
        };
        command.get_subcommands().map(row).collect()
    }

    #[test]
    fn the_reference_has_every_command() {
        let head = "<!-- Generated by `make reference`. Do not edit. -->\n# saturnctl command reference\n\n\
                    `saturnctl COMMAND --help` shows the flags of a command. For connection flags, profiles, time \
                    formats and exit codes, see [saturnctl](commands.md).\n\n| Command | Purpose |\n|---|---|\n";
        expect_test::expect_file!["../../docs/reference/saturnctl.md"]
            .assert_eq(&(head.to_owned() + &rows("", &Cli::command())));
    }

    #[test]
    fn the_reference_has_the_public_interface() {
        use Exit::{Failure, Incomplete, Problem, Refused, Success, TimedOut, Usage};
        let codes = [Success, Failure, Usage, Problem, Refused, TimedOut, Incomplete];
        let codes = codes.map(|exit| format!("exit code {}: {exit:?}", exit as u8));
        interface::check(
            "saturnctl",
            interface::of_command("saturnctl", &Cli::command()).into_iter().chain(codes),
        );
    }

    /// A value's name says what to type, and the same name has the same meaning everywhere.
    #[test]
    fn flag_values_use_known_names() {
        const KNOWN: [&str; 15] = [
            "DIR",
            "DURATION",
            "FILE",
            "FORMAT",
            "HEADER",
            "N",
            "NAME",
            "NAME=VALUE",
            "NUMBER",
            "SCOPE",
            "SELECTOR",
            "TEXT",
            "TIME",
            "URL",
            "WHEN",
        ];
        for (path, command) in all_commands() {
            let takes_value = |arg: &&clap::Arg| arg.get_long().is_some() && arg.get_action().takes_values();
            for flag in command.get_arguments().filter(takes_value) {
                let names = flag.get_value_names().unwrap_or_default();
                assert!(flag.get_help().is_some(), "{path}: --{} has no help", flag.get_id());
                let is_known = names.len() == 1 && KNOWN.contains(&names[0].as_str());
                assert!(is_known, "{path}: --{} takes {names:?}", flag.get_id());
            }
        }
    }
}
