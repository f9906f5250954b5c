//! `saturnctl dashboard`: loads and prints dashboards as files, and adds annotations to their graphs.

pub(crate) mod files;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::Value;

use crate::api::{ApiClient, TenantArg};
use crate::terminal::exit::{Exit, report_warnings};
use crate::terminal::output::{self, Output};
use crate::terminal::table::{format_table, pluralize};
use crate::time::{self, Time};
use files::DashboardFile;

pub(crate) const PATH: &str = "/api/v1/dashboards";

#[derive(Subcommand)]
pub(crate) enum DashboardCommand {
    /// List the tenant's dashboards and the built-in ones.
    Ls(TenantArg),
    /// Print a dashboard as Grafana JSON.
    Get {
        /// Dashboard UID, as shown by `saturnctl dashboard ls`.
        uid: String,
        /// Print this version instead of the current one.
        #[arg(long, value_name = "NUMBER")]
        version: Option<u64>,
        #[command(flatten)]
        tenant: TenantArg,
    },
    /// Upload Grafana dashboard JSON files, replacing dashboards with the same UID. Warns about queries that
    /// are not valid PromQL.
    #[command(after_help = "\
Example:
  saturnctl dashboard load dashboards/*.json --tenant payments")]
    Load {
        /// Dashboard JSON file, ConfigMap manifest, folder, or - for standard input.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        #[command(flatten)]
        tenant: TenantArg,
    },
    /// Delete a dashboard. Its version history is kept.
    Delete {
        /// Dashboard UID, as shown by `saturnctl dashboard ls`.
        uid: String,
        #[command(flatten)]
        tenant: TenantArg,
    },
    /// Show the versions of a dashboard with author and time.
    History {
        /// Dashboard UID, as shown by `saturnctl dashboard ls`.
        uid: String,
        #[command(flatten)]
        tenant: TenantArg,
    },
    /// Add an annotation, such as a deployment, to all graphs of a tenant.
    #[command(after_help = "\
Example:
  saturnctl dashboard annotate 'payment 2.4.1 deployed' --label service=payment")]
    #[command(visible_alias = "mark")]
    Annotate(AnnotationArgs),
    /// Delete the annotations in a time range.
    DeleteAnnotations(AnnotationRange),
}

#[derive(Args)]
pub(crate) struct AnnotationRange {
    /// Start of the range: -1h, Unix seconds or 2026-01-01T00:00:00Z.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    start: Time,
    /// End of the range. Defaults to now.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    end: Option<Time>,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Args)]
pub(crate) struct AnnotationArgs {
    /// Text of the annotation.
    text: String,
    /// Label of the annotation. Repeatable.
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<String>,
    /// Time of the annotation: -5m, Unix seconds or 2026-01-01T00:00:00Z. Defaults to now.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    time: Option<Time>,
    #[command(flatten)]
    tenant: TenantArg,
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// The API path of a dashboard. Grafana's UIDs consist of letters, digits, `-` and `_`, so they need no
/// escaping.
pub(crate) fn path_of(uid: &str) -> String {
    format!("{PATH}/{uid}")
}

/// The parse errors of the queries of all panels in a part of a dashboard.
fn query_errors(part: &Value) -> Vec<String> {
    let is_of_logs = |owner: &Value| owner["datasource"]["type"] == "loki";
    let targets = part["targets"].as_array().into_iter().flatten();
    let own = targets.filter(|target| !is_of_logs(part) && !is_of_logs(target)).filter_map(|target| {
        let query = target["expr"].as_str().filter(|query| !query.trim().is_empty())?;
        let error = saturn_promql::parse(&with_durations(query)?).err()?;
        Some(format!("panel {:?} has an invalid query `{query}`: {error}", text(&part["title"])))
    });
    let lists = ["panels", "rows"].into_iter().filter_map(|key| part[key].as_array()).flatten();
    own.chain(lists.chain(part.get("dashboard")).flat_map(query_errors)).collect()
}

/// Substitutes a duration for each variable in square brackets. Returns `None` if the query has a variable
/// that could be anything.
fn with_durations(query: &str) -> Option<String> {
    let (mut plain, mut open, mut chars) = (String::new(), None, query.chars().peekable());
    while let Some(c) = chars.next() {
        match (open, c) {
            (None, '$') | (Some(']'), '[') => return None,
            (Some(']'), '$') => {
                while chars.next_if(|c| c.is_alphanumeric() || "_{}".contains(*c)).is_some() {}
                plain.push_str("5m");
                continue;
            }
            (None, '[') => open = Some(']'),
            (None, '"' | '\'' | '`') => open = Some(c),
            (Some('"' | '\''), '\\') => {
                plain.extend([c, chars.next()?]);
                continue;
            }
            (Some(end), _) if c == end => open = None,
            _ => {}
        }
        plain.push(c);
    }
    Some(plain)
}

pub(crate) async fn run(api: &ApiClient, command: &DashboardCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        DashboardCommand::Ls(tenant) => {
            let response = api.get(PATH, tenant.name(), &[]).await?;
            output.print(&response.data["dashboards"], |dashboards| {
                let row = |one: &Value| {
                    let version = one["version"].as_u64().unwrap_or(0);
                    let by = if version == 0 { "built-in".to_owned() } else { text(&one["by"]) };
                    vec![text(&one["uid"]), text(&one["title"]), version.to_string(), text(&one["time"]), by]
                };
                let rows: Vec<_> = dashboards.as_array().into_iter().flatten().map(row).collect();
                format_table(&["UID", "TITLE", "VERSION", "CHANGED", "BY"], &rows)
            })?;
            return Ok(report_warnings(&response.warnings));
        }
        DashboardCommand::Get { uid, version, tenant } => {
            let version: Vec<_> = version.iter().map(|version| ("version", version.to_string())).collect();
            let response = api.get(&path_of(uid), tenant.name(), &version).await?;
            output::print(&(serde_json::to_string_pretty(&response.data["dashboard"])? + "\n"))?;
            return Ok(report_warnings(&response.warnings));
        }
        DashboardCommand::Load { files, tenant } => {
            for DashboardFile { origin, json, .. } in files::load(files)? {
                let stored = api.request_plain((Method::POST, PATH), tenant.name(), json.to_string()).await;
                let stored: Value =
                    serde_json::from_str(&stored.with_context(|| format!("cannot store {origin}"))?)?;
                let (uid, version) = (text(&stored["data"]["uid"]), &stored["data"]["version"]);
                output::print_stderr(&format!("{origin}: {uid} version {version}\n"));
                for query_error in query_errors(&json) {
                    output::print_stderr(&format!(
                        "warning: {origin}: {query_error}. Rewrite the query in PromQL and load the file again\n"
                    ));
                }
            }
        }
        DashboardCommand::Delete { uid, tenant } => {
            api.request_plain((Method::DELETE, &path_of(uid)), tenant.name(), String::new()).await?;
            output::print_stderr(&format!("deleted {uid}\n"));
        }
        DashboardCommand::History { uid, tenant } => {
            let response = api.get(&format!("{}/versions", path_of(uid)), tenant.name(), &[]).await?;
            output.print(&response.data["versions"], |versions| {
                let row = |one: &Value| {
                    let what = if one["isDeleted"] == true { "deleted" } else { "changed" };
                    vec![one["version"].to_string(), text(&one["time"]), what.to_owned(), text(&one["by"])]
                };
                let rows: Vec<_> = versions.as_array().into_iter().flatten().map(row).collect();
                format_table(&["VERSION", "TIME", "ACTION", "BY"], &rows)
            })?;
        }
        DashboardCommand::Annotate(args) => {
            let mut form = vec![("text", args.text.clone())];
            form.extend(args.labels.iter().map(|label| ("label", label.clone())));
            form.extend(args.time.map(|time| ("time", time::unix_seconds(time.unix_ms(time::now_ms())))));
            let response = api.query("/api/v1/marks", args.tenant.name(), &form).await?;
            output.print(&response.data, |data| format!("added annotation at {}\n", text(&data["time"])))?;
        }
        DashboardCommand::DeleteAnnotations(range) => delete_annotations(api, range, output).await?,
    }
    Ok(Exit::Success)
}

async fn delete_annotations(api: &ApiClient, range: &AnnotationRange, output: Output) -> anyhow::Result<()> {
    let now = time::now_ms();
    let [start, end] =
        [range.start.unix_ms(now), range.end.map_or(now, |end| end.unix_ms(now))].map(time::unix_seconds);
    let path = format!("/api/v1/annotations?start={start}&end={end}");
    let response = api.request_plain((Method::DELETE, &path), range.tenant.name(), String::new()).await?;
    let response: Value = serde_json::from_str(&response)?;
    let count = usize::try_from(response["data"]["deleted"].as_u64().unwrap_or(0))?;
    output.print(&response["data"], |_| format!("deleted {}\n", pluralize(count, "annotation")))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_queries_that_are_invalid_for_all_variable_values_are_reported() {
        let panel = |title: &str, query: &str| json!({"title": title, "targets": [{"expr": query}]});
        let errors = query_errors(&json!({"dashboard": {"panels": [
            panel("good", r#"rate(a{b=~"\"[x]$c"}[$__rate_interval:${step}])"#),
            panel("unknown", "topk($n, a[[[range]]])"),
            panel("empty", ""),
            {"datasource": {"type": "loki"}, "targets": [{"expr": "{a=\"b\"} |= `c`"}]},
            {"type": "row", "panels": [panel("Orders", r#"sum(rate(a{b="$c"}[$d])) default 0"#)]},
        ]}}));
        assert!(
            matches!(&errors[..], [only] if only.starts_with("panel \"Orders\" has an invalid query")),
            "{errors:?}"
        );
    }

    #[test]
    fn builtin_dashboards_have_no_query_errors() -> anyhow::Result<()> {
        for file in std::fs::read_dir("../deploy/helm/saturn/files/dashboards")? {
            assert_eq!(query_errors(&serde_json::from_slice(&std::fs::read(file?.path())?)?), [""; 0]);
        }
        Ok(())
    }
}
