//! Commands for the alerts of a running cluster: listing, history, explanation, acknowledgement, silences and
//! configuration.

use std::time::Duration;

use clap::{Args, Subcommand};
use reqwest::Method;
use saturn_ruler::alertmanager::matchers::{MatcherSyntax, parse_matchers};
use serde_json::{Value, json};

use super::files::ConfigFiles;
use super::secret_files::MissingSecrets;
use super::show;
use crate::alerting::rules::live::{ReadSource, content_of, describe_changes, print_yaml, versions};
use crate::api::{ApiClient, ApiError, PartialArg, TenantArg};
use crate::terminal::exit::{Exit, UsageError, report_warnings};
use crate::terminal::output::{self, Output};
use crate::terminal::table::{format_number, format_table, pluralize};
use crate::time::{self, DefaultRange, RangeArgs, now_ms, rfc3339, unix_seconds};

/// The API path of a tenant's Alertmanager configuration.
pub(crate) const CONFIGURATION: &str = "/am/api/v1/alerts";

#[derive(Subcommand)]
pub(crate) enum LiveCommand {
    /// List pending and firing alerts.
    Ls {
        #[command(flatten)]
        partial: PartialArg,
        #[command(flatten)]
        tenant: TenantArg,
    },
    /// Show one alert with its annotations, rule, notifications and history.
    #[command(after_help = "\
Examples:
  saturnctl alerts show 5d3f0c2a9b7e4411
  saturnctl alerts show HighErrorRate --changes")]
    Show(show::ShowArgs),
    /// Show the history of alerts, notifications, silences and acknowledgements, newest first.
    History(HistoryArgs),
    /// Show the value, state and reason of each evaluation of an alerting rule.
    #[command(after_help = "\
Example:
  saturnctl alerts why web latency HighLatency --last 30m")]
    Why(WhyArgs),
    /// Acknowledge alerts, which pauses their repeat notifications.
    #[command(after_help = "\
Example:
  saturnctl alerts ack '{alertname=\"DiskFull\", instance=\"db-1\"}' --comment 'adding a disk'")]
    Ack(AckArgs),
    /// Add, list and expire silences.
    #[command(subcommand)]
    Silence(SilenceCommand),
}

#[derive(Args)]
pub(crate) struct HistoryArgs {
    /// Show only events of matching alerts, such as '{severity="page"}'.
    #[arg(long = "match", value_name = "SELECTOR")]
    selectors: Vec<String>,
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    partial: PartialArg,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Args)]
pub(crate) struct WhyArgs {
    /// Rule namespace, as shown by `saturnctl rules ls`.
    namespace: String,
    /// Name of the rule group.
    group: String,
    /// Name of the alert.
    alert: String,
    /// Position of the rule in its group, from 0, if several rules have this name.
    #[arg(long, value_name = "N")]
    index: Option<usize>,
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Args)]
pub(crate) struct AckArgs {
    /// Selector for the alerts, such as '{alertname="DiskFull"}'.
    #[arg(value_name = "SELECTOR")]
    selector: String,
    /// Comment to store with the acknowledgement.
    #[arg(long, value_name = "TEXT", default_value = "")]
    comment: String,
    /// Maximum duration of the acknowledgement.
    #[arg(long = "for", value_name = "DURATION", value_parser = time::duration, default_value = "1d")]
    duration: Duration,
    /// End the acknowledgement, so that repeat notifications resume.
    #[arg(long, conflicts_with_all = ["comment", "duration"])]
    undo: bool,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Subcommand)]
pub(crate) enum SilenceCommand {
    /// Silence the alerts that match all given matchers.
    #[command(after_help = "\
Example:
  saturnctl alerts silence add alertname=DiskFull 'instance=~db.*' --for 2h --comment 'known, #123'")]
    Add(SilenceArgs),
    /// List active and pending silences.
    Ls(TenantArg),
    /// Expire a silence.
    Expire {
        /// Silence ID, as shown by `saturnctl alerts silence ls`.
        id: String,
        #[command(flatten)]
        tenant: TenantArg,
    },
}

#[derive(Args)]
pub(crate) struct SilenceArgs {
    /// Label matcher: NAME=VALUE, NAME!=VALUE, NAME=~REGEX or NAME!~REGEX.
    #[arg(required = true, value_name = "MATCHER")]
    matchers: Vec<String>,
    /// Reason for the silence.
    #[arg(long, short, value_name = "TEXT")]
    comment: String,
    /// Duration of the silence.
    #[arg(long = "for", alias = "duration", short = 'd', value_name = "DURATION")]
    #[arg(value_parser = time::duration, default_value = "1h")]
    duration: Duration,
    /// Author of the silence. Defaults to the current user.
    #[arg(long, value_name = "NAME", env = "USER", default_value = "saturnctl")]
    author: String,
    #[command(flatten)]
    tenant: TenantArg,
}

/// Commands for the stored Alertmanager configuration.
#[derive(Subcommand)]
pub(crate) enum ConfigurationCommand {
    /// Print the tenant's current Alertmanager configuration.
    Get(ReadSource),
    /// Upload an Alertmanager configuration file. It takes effect immediately.
    Load {
        #[command(flatten)]
        files: ConfigFiles,
        #[command(flatten)]
        tenant: TenantArg,
    },
    /// Delete the tenant's configuration. The cluster's default (--alerting.config-file) then applies, if
    /// there is one.
    Delete(TenantArg),
    /// Show the versions of the configuration with author, time and diff.
    History(TenantArg),
    /// Restore an earlier version of the configuration.
    Restore {
        /// Version to restore, as shown by `saturnctl alerts config history`.
        #[arg(long, value_name = "NUMBER")]
        version: u64,
        #[command(flatten)]
        tenant: TenantArg,
    },
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Formats labels as PromQL does.
fn labels(value: &Value) -> String {
    let pairs = value.as_object().into_iter().flatten();
    let pairs: Vec<String> = pairs.map(|(name, value)| format!("{name}={value}")).collect();
    format!("{{{}}}", pairs.join(", "))
}

pub(crate) async fn run(api: &ApiClient, command: &LiveCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        LiveCommand::Ls { partial, tenant } => {
            let response = api.get("/api/v1/alerts", tenant.name(), partial.parameter().as_slice()).await?;
            output.print(&response.data, |data| {
                let alerts = data["alerts"].as_array().into_iter().flatten();
                let row = |alert: &Value| {
                    vec![
                        text(&alert["state"]),
                        text(&alert["activeAt"]),
                        format_number(&text(&alert["value"])),
                        labels(&alert["labels"]),
                    ]
                };
                format_table(&["STATE", "SINCE", "VALUE", "ALERT"], &alerts.map(row).collect::<Vec<_>>())
            })?;
            show::report_failures(api, tenant).await;
            Ok(report_warnings(&response.warnings))
        }
        LiveCommand::Show(args) => show::run(api, args, output).await,
        LiveCommand::History(args) => history(api, args, output).await,
        LiveCommand::Why(args) => why(api, args, output).await,
        LiveCommand::Ack(args) => acknowledge(api, args, output).await,
        LiveCommand::Silence(command) => silence(api, command, output).await,
    }
}

async fn acknowledge(api: &ApiClient, args: &AckArgs, output: Output) -> anyhow::Result<Exit> {
    let mut form = vec![("match", args.selector.clone())];
    if !args.undo {
        form.extend([("comment", args.comment.clone()), ("for", format!("{}s", args.duration.as_secs()))]);
    }

    let verb = if args.undo { "unacknowledge" } else { "acknowledge" };
    let response = api.query(&format!("/api/v1/alerts/{verb}"), args.tenant.name(), &form).await?;
    output.print(&response.data, |data| {
        format!("{verb}d {}\n", pluralize(data["alerts"].as_u64().unwrap_or(0), "alert"))
    })?;
    Ok(Exit::Success)
}

async fn history(api: &ApiClient, args: &HistoryArgs, output: Output) -> anyhow::Result<Exit> {
    let (start, end) =
        args.range.bounds_ms(&DefaultRange { length: Duration::from_secs(86_400), age: Duration::ZERO })?;
    let mut parameters = vec![("start", unix_seconds(start)), ("end", unix_seconds(end))];
    parameters.extend(args.selectors.iter().map(|selector| ("match[]", selector.clone())));
    parameters.extend(args.partial.parameter());
    let response = api.get("/api/v1/alerts/history", args.tenant.name(), &parameters).await?;
    output.print(&response.data, |data| {
        let events = data["events"].as_array().into_iter().flatten();
        let row = |event: &Value| {
            let matchers = Vec::from_iter(event["matchers"].as_array().into_iter().flatten().map(text));
            vec![
                text(&event["time"]),
                text(&event["event"]),
                if matchers.is_empty() { labels(&event["labels"]) } else { matchers.join(", ") },
                text(&event["by"]),
                text(&event["detail"]),
            ]
        };
        format_table(&["TIME", "EVENT", "ALERT", "BY", "DETAIL"], &events.map(row).collect::<Vec<_>>())
    })?;
    if response.data["isTruncated"] == true {
        output::print_stderr("the oldest events are left out: select a shorter range\n");
    }
    Ok(report_warnings(&response.warnings))
}

async fn why(api: &ApiClient, args: &WhyArgs, output: Output) -> anyhow::Result<Exit> {
    let (start, end) = args.range.bounds_ms(&DefaultRange::LAST_HOUR)?;
    let mut parameters = vec![
        ("namespace", args.namespace.clone()),
        ("group", args.group.clone()),
        ("rule", args.alert.clone()),
        ("start", unix_seconds(start)),
        ("end", unix_seconds(end)),
    ];
    parameters.extend(args.index.map(|index| ("index", index.to_string())));
    let response = api.get("/api/v1/alerts/why", args.tenant.name(), &parameters).await?;
    for info in &response.infos {
        output::print_stderr(&format!("{info}: select another with --index\n"));
    }
    output.print(&response.data, |data| {
        let evaluations = data["slots"].as_array().into_iter().flatten();
        let row = |evaluation: &Value| {
            let time = rfc3339(evaluation["slot"].as_i64().unwrap_or_default());
            vec![
                time,
                text(&evaluation["state"]),
                format_number(&text(&evaluation["value"])),
                text(&evaluation["series"]),
                text(&evaluation["reason"]),
            ]
        };
        format_table(
            &["TIME", "STATE", "VALUE", "SERIES", "REASON"],
            &evaluations.map(row).collect::<Vec<_>>(),
        )
    })?;
    Ok(report_warnings(&response.warnings))
}

async fn silence(api: &ApiClient, command: &SilenceCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        SilenceCommand::Add(args) => {
            let mut matchers = Vec::new();
            for text in &args.matchers {
                for matcher in parse_matchers(text, MatcherSyntax::Either).map_err(UsageError)? {
                    let op = matcher.op().to_string();
                    matchers.push(json!({
                        "name": matcher.name(),
                        "value": matcher.value(),
                        "isEqual": op.starts_with('='),
                        "isRegex": op.ends_with('~'),
                    }));
                }
            }
            let now = now_ms();
            let ends = now + i64::try_from(args.duration.as_millis())?;
            let body = json!({
                "matchers": matchers,
                "startsAt": rfc3339(now),
                "endsAt": rfc3339(ends),
                "createdBy": args.author,
                "comment": args.comment,
            });
            let response = api
                .request_plain((Method::POST, "/api/v2/silences"), args.tenant.name(), body.to_string())
                .await?;
            let response: Value = serde_json::from_str(&response)?;
            output.print(&response, |response| text(&response["silenceID"]) + "\n")?;
        }
        SilenceCommand::Ls(tenant) => {
            let response =
                api.request_plain((Method::GET, "/api/v2/silences"), tenant.name(), String::new()).await?;
            let silences: Vec<Value> = serde_json::from_str(&response)?;
            let live = silences.into_iter().filter(|silence| silence["status"]["state"] != "expired");
            output.print(&live.collect::<Vec<_>>(), |silences| silence_table(silences))?;
        }
        SilenceCommand::Expire { id, tenant } => {
            let path = format!("/api/v2/silence/{id}");
            api.request_plain((Method::DELETE, &path), tenant.name(), String::new()).await?;
            output::print_stderr(&format!("expired silence {id}\n"));
        }
    }
    Ok(Exit::Success)
}

fn silence_table(silences: &[Value]) -> String {
    let matcher = |matcher: &Value| {
        let op = match (matcher["isEqual"] != false, matcher["isRegex"] == true) {
            (true, false) => "=",
            (false, false) => "!=",
            (true, true) => "=~",
            (false, true) => "!~",
        };
        format!("{}{op}{}", text(&matcher["name"]), matcher["value"])
    };
    let row = |silence: &Value| {
        let matchers = silence["matchers"].as_array().into_iter().flatten().map(matcher).collect::<Vec<_>>();
        let field = |name: &str| text(&silence[name]);
        vec![field("id"), field("endsAt"), matchers.join(" "), field("createdBy"), field("comment")]
    };
    format_table(&["ID", "UNTIL", "ALERTS", "BY", "COMMENT"], &silences.iter().map(row).collect::<Vec<_>>())
}

pub(crate) async fn configure(
    api: &ApiClient,
    command: &ConfigurationCommand,
    output: Output,
) -> anyhow::Result<Exit> {
    match command {
        ConfigurationCommand::Get(source) => {
            let text = source.get(api, CONFIGURATION).await;
            let is_missing =
                text.as_ref().is_err_and(|error| error.downcast_ref().is_some_and(ApiError::is_not_found));
            anyhow::ensure!(
                !is_missing,
                "the tenant has no Alertmanager configuration: upload one with `saturnctl alerts config \
                 load`"
            );
            print_yaml(&text?, output)?;
        }
        ConfigurationCommand::Load { files, tenant } => {
            let body = serde_saphyr::to_string(&files.read(MissingSecrets::Fail)?.1)?;
            let warnings = api.request_plain((Method::POST, CONFIGURATION), tenant.name(), body).await?;
            output::print_stderr(&format!("{warnings}loaded the configuration\n"));
        }
        ConfigurationCommand::Delete(tenant) => {
            api.request_plain((Method::DELETE, CONFIGURATION), tenant.name(), String::new()).await?;
            output::print_stderr("deleted the configuration\n");
        }
        ConfigurationCommand::History(tenant) => {
            let versions = versions(api, Vec::new(), tenant).await?;
            output.print(&versions, |versions| describe_changes(versions))?;
        }
        ConfigurationCommand::Restore { version, tenant } => {
            let text = content_of(versions(api, Vec::new(), tenant).await?, *version)?;
            let warnings = api.request_plain((Method::POST, CONFIGURATION), tenant.name(), text).await?;
            output::print_stderr(&format!("{warnings}restored version {version}\n"));
        }
    }
    Ok(Exit::Success)
}
