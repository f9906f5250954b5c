//! Commands for the alerts of a running cluster: listing, history, explanation, acknowledgement, silences and
//! configuration.

use std::time::Duration;

use clap::{Args, Subcommand};
use reqwest::Method;
use saturn_ruler::alertmanager::matchers::{Syntax, parse_matchers};
use serde_json::{Value, json};

use super::files::Files;
use crate::alerting::rules::live::{Source, changes, text_of, versions};
use crate::api::{Api, Refused, Tenant};
use crate::terminal::exit::{Exit, WrongUsage, warned};
use crate::terminal::output::{self, Output};
use crate::terminal::table::{counted, layout};
use crate::time::{self, DefaultRange, Range, now_ms, rfc3339, unix_seconds};

/// The API path of a tenant's Alertmanager configuration.
pub(crate) const CONFIGURATION: &str = "/am/api/v1/alerts";

#[derive(Subcommand)]
pub(crate) enum LiveCommand {
    /// List the alerts of rules that are pending or firing.
    Ls(Tenant),
    /// Show what happened: alerts, notifications, silences and who takes care, the newest first.
    History(History),
    /// Explain, evaluation by evaluation, why an alert fired or not.
    #[command(after_help = "\
Example:
  saturnctl alerts why web latency HighLatency --last 30m")]
    Why(Why),
    /// Take care of alerts: repeats stop until they are over.
    #[command(after_help = "\
Example:
  saturnctl alerts ack '{alertname=\"DiskFull\", instance=\"db-1\"}' --comment 'adding a disk'")]
    Ack(Ack),
    /// Silence alerts, and list and end silences.
    #[command(subcommand)]
    Silence(SilenceCommand),
}

#[derive(Args)]
pub(crate) struct History {
    /// Only what is about alerts that match, such as '{severity="page"}'.
    #[arg(long = "match", value_name = "SELECTOR")]
    selectors: Vec<String>,
    #[command(flatten)]
    range: Range,
    #[command(flatten)]
    tenant: Tenant,
}

#[derive(Args)]
pub(crate) struct Why {
    /// Namespace of the rule, as `saturnctl rules ls` shows it.
    namespace: String,
    /// Its group.
    group: String,
    /// Name of the alert.
    alert: String,
    #[command(flatten)]
    range: Range,
    #[command(flatten)]
    tenant: Tenant,
}

#[derive(Args)]
pub(crate) struct Ack {
    /// The alerts, such as '{alertname="DiskFull"}'.
    #[arg(value_name = "SELECTOR")]
    selector: String,
    /// What others should know.
    #[arg(long, value_name = "NAME", default_value = "")]
    comment: String,
    /// How long repeats stay away at most.
    #[arg(long = "for", value_name = "DURATION", value_parser = time::duration, default_value = "1d")]
    duration: Duration,
    #[command(flatten)]
    tenant: Tenant,
}

#[derive(Subcommand)]
pub(crate) enum SilenceCommand {
    /// Silence alerts that match all of these.
    #[command(after_help = "\
Example:
  saturnctl alerts silence add alertname=DiskFull 'instance=~db.*' --for 2h --comment 'known, #123'")]
    Add(Silence),
    /// List the silences that are active or will be.
    Ls(Tenant),
    /// End a silence.
    Expire {
        /// Its id, as `saturnctl alerts silence ls` shows it.
        id: String,
        #[command(flatten)]
        tenant: Tenant,
    },
}

#[derive(Args)]
pub(crate) struct Silence {
    /// Label matcher: NAME=VALUE, NAME!=VALUE, NAME=~REGEX or NAME!~REGEX.
    #[arg(required = true, value_name = "MATCHER")]
    matchers: Vec<String>,
    /// Why.
    #[arg(long, value_name = "NAME")]
    comment: String,
    /// How long.
    #[arg(long = "for", value_name = "DURATION", value_parser = time::duration, default_value = "1h")]
    duration: Duration,
    /// Who silences them; without a name, the user of this system.
    #[arg(long, value_name = "NAME", env = "USER", default_value = "saturnctl")]
    author: String,
    #[command(flatten)]
    tenant: Tenant,
}

/// The configuration that the cluster has.
#[derive(Subcommand)]
pub(crate) enum ConfigurationCommand {
    /// Print the configuration that is in force, as it was stored.
    Get(Source),
    /// Store a configuration file of Alertmanager. It is in force at once.
    Load {
        #[command(flatten)]
        files: Files,
        #[command(flatten)]
        tenant: Tenant,
    },
    /// Delete the configuration: nobody is notified, or whom the cluster's default names.
    Delete(Tenant),
    /// Show who changed the configuration, when, and what.
    History(Tenant),
    /// Bring back an older version.
    Restore {
        /// Version, as `saturnctl alerts config history` shows it.
        #[arg(long, value_name = "NUMBER")]
        version: u64,
        #[command(flatten)]
        tenant: Tenant,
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

pub(crate) async fn run(api: &Api, command: &LiveCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        LiveCommand::Ls(tenant) => {
            let answer = api.get("/api/v1/alerts", tenant.name(), &[]).await?;
            output.print(&answer.data, |data| {
                let alerts = data["alerts"].as_array().into_iter().flatten();
                let row = |alert: &Value| {
                    vec![
                        text(&alert["state"]),
                        text(&alert["activeAt"]),
                        text(&alert["value"]),
                        labels(&alert["labels"]),
                    ]
                };
                layout(&["STATE", "SINCE", "VALUE", "ALERT"], &alerts.map(row).collect::<Vec<_>>())
            })?;
            Ok(warned(&answer.warnings))
        }
        LiveCommand::History(args) => history(api, args, output).await,
        LiveCommand::Why(args) => why(api, args, output).await,
        LiveCommand::Ack(args) => {
            let form = [
                ("match", args.selector.clone()),
                ("comment", args.comment.clone()),
                ("for", format!("{}s", args.duration.as_secs())),
            ];
            let answer = api.query("/api/v1/alerts/acknowledge", args.tenant.name(), &form).await?;
            output.print(&answer.data, |data| {
                format!("acknowledged {}\n", counted(data["alerts"].as_u64().unwrap_or(0), "alert"))
            })?;
            Ok(Exit::Success)
        }
        LiveCommand::Silence(command) => silence(api, command, output).await,
    }
}

async fn history(api: &Api, args: &History, output: Output) -> anyhow::Result<Exit> {
    let (start, end) =
        args.range.bounds_ms(&DefaultRange { length: Duration::from_secs(86_400), age: Duration::ZERO })?;
    let mut parameters = vec![("start", unix_seconds(start)), ("end", unix_seconds(end))];
    parameters.extend(args.selectors.iter().map(|selector| ("match[]", selector.clone())));
    let answer = api.get("/api/v1/alerts/history", args.tenant.name(), &parameters).await?;
    output.print(&answer.data, |data| {
        let events = data["events"].as_array().into_iter().flatten();
        let row = |event: &Value| {
            vec![
                text(&event["time"]),
                text(&event["event"]),
                labels(&event["labels"]),
                text(&event["by"]),
                text(&event["detail"]),
            ]
        };
        layout(&["TIME", "EVENT", "ALERT", "BY", "DETAIL"], &events.map(row).collect::<Vec<_>>())
    })?;
    Ok(warned(&answer.warnings))
}

async fn why(api: &Api, args: &Why, output: Output) -> anyhow::Result<Exit> {
    let (start, end) = args.range.bounds_ms(&DefaultRange::LAST_HOUR)?;
    let parameters = [
        ("namespace", args.namespace.clone()),
        ("group", args.group.clone()),
        ("rule", args.alert.clone()),
        ("start", unix_seconds(start)),
        ("end", unix_seconds(end)),
    ];
    let answer = api.get("/api/v1/alerts/why", args.tenant.name(), &parameters).await?;
    output.print(&answer.data, |data| {
        let slots = data["slots"].as_array().into_iter().flatten();
        let row = |slot: &Value| {
            let time = rfc3339(slot["slot"].as_i64().unwrap_or_default());
            vec![
                time,
                text(&slot["state"]),
                text(&slot["value"]),
                text(&slot["series"]),
                text(&slot["reason"]),
            ]
        };
        layout(&["TIME", "STATE", "VALUE", "SERIES", "REASON"], &slots.map(row).collect::<Vec<_>>())
    })?;
    Ok(warned(&answer.warnings))
}

async fn silence(api: &Api, command: &SilenceCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        SilenceCommand::Add(args) => {
            let mut matchers = Vec::new();
            for text in &args.matchers {
                for matcher in parse_matchers(text, Syntax::Either).map_err(WrongUsage)? {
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
            let answer =
                api.plain((Method::POST, "/api/v2/silences"), args.tenant.name(), body.to_string()).await?;
            let answer: Value = serde_json::from_str(&answer)?;
            output.print(&answer, |answer| text(&answer["silenceID"]) + "\n")?;
        }
        SilenceCommand::Ls(tenant) => {
            let answer = api.plain((Method::GET, "/api/v2/silences"), tenant.name(), String::new()).await?;
            let silences: Vec<Value> = serde_json::from_str(&answer)?;
            let live = silences.into_iter().filter(|silence| silence["status"]["state"] != "expired");
            output.print(&live.collect::<Vec<_>>(), |silences| silence_table(silences))?;
        }
        SilenceCommand::Expire { id, tenant } => {
            let path = format!("/api/v2/silence/{id}");
            api.plain((Method::DELETE, &path), tenant.name(), String::new()).await?;
            output::tell(&format!("ended silence {id}\n"));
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
    layout(&["ID", "UNTIL", "ALERTS", "BY", "COMMENT"], &silences.iter().map(row).collect::<Vec<_>>())
}

pub(crate) async fn configure(
    api: &Api,
    command: &ConfigurationCommand,
    output: Output,
) -> anyhow::Result<Exit> {
    match command {
        ConfigurationCommand::Get(source) => {
            let text = source.get(api, CONFIGURATION).await;
            let is_missing =
                text.as_ref().is_err_and(|error| error.downcast_ref().is_some_and(Refused::is_not_found));
            anyhow::ensure!(
                !is_missing,
                "the tenant has no configuration: store one with `saturnctl alerts config load`"
            );
            output::print(&text?)?;
        }
        ConfigurationCommand::Load { files, tenant } => {
            let body = serde_saphyr::to_string(&files.read()?.1)?;
            api.plain((Method::POST, CONFIGURATION), tenant.name(), body).await?;
            output::tell("the configuration is in force\n");
        }
        ConfigurationCommand::Delete(tenant) => {
            api.plain((Method::DELETE, CONFIGURATION), tenant.name(), String::new()).await?;
            output::tell("deleted the configuration\n");
        }
        ConfigurationCommand::History(tenant) => {
            let versions = versions(api, Vec::new(), tenant).await?;
            output.print(&versions, |versions| changes(versions))?;
        }
        ConfigurationCommand::Restore { version, tenant } => {
            let text = text_of(versions(api, Vec::new(), tenant).await?, *version)?;
            api.plain((Method::POST, CONFIGURATION), tenant.name(), text).await?;
            output::tell(&format!("restored version {version}\n"));
        }
    }
    Ok(Exit::Success)
}
