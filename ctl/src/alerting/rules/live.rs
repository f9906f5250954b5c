//! Commands for the rules of a running cluster: listing, reading, loading, deleting, history and restore.

use std::collections::HashMap;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use reqwest::{Method, Url};
use saturn_ruler::rules::Group;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use similar::TextDiff;

use super::{complain_of, load};
use crate::api::{Api, Tenant, parse_label};
use crate::terminal::exit::{Exit, WrongUsage, warned};
use crate::terminal::output::{self, Output};
use crate::terminal::table::{counted, layout};

#[derive(Subcommand)]
pub(crate) enum LiveCommand {
    /// List the rules with their states.
    Ls(Tenant),
    /// Print groups of rules as YAML: all, one, or those of a namespace as a rule file.
    Get(Place),
    /// Store the groups of rule files. Each replaces the group of its name.
    #[command(after_help = "\
Example:
  saturnctl rules load alerts.yml --namespace web")]
    Load(Load),
    /// Delete a group, or all groups of a namespace.
    Delete(Named),
    /// Show who changed a group, when, and what.
    History(Named),
    /// Bring back an older version of a group.
    Restore(Restore),
}

#[derive(Args)]
pub(crate) struct Place {
    /// Namespace, as `saturnctl rules ls` shows it.
    namespace: Option<String>,
    /// Group in it.
    group: Option<String>,
    #[command(flatten)]
    source: Source,
}

/// Whose text is printed, and from where.
#[derive(Args)]
pub(crate) struct Source {
    /// If the cluster has lost its quorum: take what this node has. It may lack the last changes.
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    tenant: Tenant,
}

impl Source {
    /// Fetches the body at a path of the API.
    pub(crate) async fn get(&self, api: &Api, path: &str) -> anyhow::Result<String> {
        let parameters = if self.partial { "?partial_response=true" } else { "" };
        api.plain((Method::GET, &format!("{path}{parameters}")), self.tenant.name(), String::new()).await
    }
}

#[derive(Args)]
pub(crate) struct Named {
    /// Namespace, as `saturnctl rules ls` shows it.
    namespace: String,
    /// Group in it.
    group: Option<String>,
    #[command(flatten)]
    tenant: Tenant,
}

#[derive(Args)]
pub(crate) struct Load {
    /// Rule file.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Namespace of the groups; without one, the key `namespace` of each file, or its name without the ending.
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Add this label to all groups, such as the external label site=eu. Repeat it for further labels.
    #[arg(long, value_name = "TEXT", value_parser = parse_label)]
    label: Vec<(String, String)>,
    #[command(flatten)]
    tenant: Tenant,
}

#[derive(Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    group: Named,
    /// Version, as `saturnctl rules history` shows it.
    #[arg(long, value_name = "NUMBER")]
    version: u64,
}

/// One version of a stored document.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Version {
    pub(crate) version: u64,
    pub(crate) time: String,
    pub(crate) by: String,
    pub(crate) text: Option<String>,
}

#[derive(Deserialize)]
struct Versions {
    versions: Vec<Version>,
}

/// The path of a namespace, or of a group in it.
pub(crate) fn path(namespace: &str, group: Option<&str>) -> anyhow::Result<String> {
    let mut url = Url::parse("http://host/config/v1/rules")?;
    let mut segments = url.path_segments_mut().ok().context("it has a path")?;
    segments.push(namespace).extend(group);
    drop(segments);
    Ok(url.path().to_owned())
}

pub(crate) async fn run(api: &Api, command: &LiveCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        LiveCommand::Ls(tenant) => list(api, tenant, output).await,
        LiveCommand::Get(Place { namespace, group, source }) => {
            let path = match namespace {
                Some(namespace) => path(namespace, group.as_deref())?,
                None => "/config/v1/rules".to_owned(),
            };
            let mut text = source.get(api, &path).await?;
            if let (Some(_), None, Some((_namespace, groups))) = (namespace, group, text.split_once('\n')) {
                text = format!("groups:\n{groups}");
            }
            output::print(&text)?;
            Ok(Exit::Success)
        }
        LiveCommand::Load(args) => store(api, args, output).await,
        LiveCommand::Delete(Named { namespace, group, tenant }) => {
            let path = path(namespace, group.as_deref())?;
            api.plain((Method::DELETE, &path), tenant.name(), String::new()).await?;
            let what =
                group.as_ref().map_or_else(|| namespace.clone(), |group| format!("{namespace}/{group}"));
            output::tell(&format!("deleted {what}\n"));
            Ok(Exit::Success)
        }
        LiveCommand::History(args) => {
            let versions = versions(api, place(args)?, &args.tenant).await?;
            output.print(&versions, |versions| changes(versions))?;
            Ok(Exit::Success)
        }
        LiveCommand::Restore(Restore { group, version }) => {
            let versions = versions(api, place(group)?, &group.tenant).await?;
            let text = text_of(versions, *version)?;
            api.plain((Method::POST, &path(&group.namespace, None)?), group.tenant.name(), text).await?;
            output::tell(&format!("restored version {version}\n"));
            Ok(Exit::Success)
        }
    }
}

fn place(args: &Named) -> Result<Vec<(&'static str, String)>, WrongUsage> {
    let group = args.group.clone().ok_or_else(|| WrongUsage("expected a namespace and a group".into()))?;
    Ok(vec![("namespace", args.namespace.clone()), ("group", group)])
}

/// Fetches all versions of a document, newest first.
pub(crate) async fn versions(
    api: &Api,
    place: Vec<(&'static str, String)>,
    tenant: &Tenant,
) -> anyhow::Result<Vec<Version>> {
    let found: Versions = api.report_of("/api/v1/alerting/versions", tenant.name(), &place).await?;
    Ok(found.versions)
}

/// The content of the version with this number.
pub(crate) fn text_of(versions: Vec<Version>, wanted: u64) -> anyhow::Result<String> {
    let found = versions.into_iter().find(|version| version.version == wanted);
    found.and_then(|version| version.text).with_context(|| format!("there is no text of version {wanted}"))
}

/// Formats each version with its diff from the previous one.
pub(crate) fn changes(versions: &[Version]) -> String {
    let empty = String::new();
    let text =
        |version: Option<&Version>| version.and_then(|version| version.text.clone()).unwrap_or_default();
    let describe = |(place, version): (usize, &Version)| {
        let (old, new) = (text(versions.get(place + 1)), text(Some(version)));
        let diff = TextDiff::from_lines(&old, &new).unified_diff().context_radius(3).to_string();
        let what = if version.text.is_some() { &empty } else { &" deleted it".to_owned() };
        format!("version {}, {}, {}{what}\n{diff}\n", version.version, version.time, version.by)
    };
    versions.iter().enumerate().map(describe).collect()
}

async fn list(api: &Api, tenant: &Tenant, output: Output) -> anyhow::Result<Exit> {
    let answer = api.get("/api/v1/rules", tenant.name(), &[("exclude_alerts", "true".into())]).await?;
    output.print(&answer.data, |data| {
        let groups = data["groups"].as_array().into_iter().flatten();
        let rows = groups.flat_map(|group| {
            let rules = group["rules"].as_array().into_iter().flatten();
            rules.map(move |rule| row(group, rule))
        });
        layout(&["NAMESPACE", "GROUP", "RULE", "STATE", "HEALTH", "LAST ERROR"], &rows.collect::<Vec<_>>())
    })?;
    Ok(warned(&answer.warnings))
}

fn row(group: &Value, rule: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let state = if rule["type"] == "recording" { "recording".into() } else { text(&rule["state"]) };
    let (namespace, group) = (text(&group["file"]), text(&group["name"]));
    vec![namespace, group, text(&rule["name"]), state, text(&rule["health"]), text(&rule["lastError"])]
}

/// A group that was stored.
#[derive(Serialize)]
struct Stored {
    namespace: String,
    group: String,
    rules: usize,
}

async fn store(api: &Api, args: &Load, output: Output) -> anyhow::Result<Exit> {
    let files = args.files.iter().map(|path| load(path)).collect::<anyhow::Result<Vec<_>>>()?;
    if files.iter().any(|file| !file.mistakes.is_empty()) {
        output::tell(&files.iter().map(super::describe).collect::<String>());
        return Ok(complain_of(&files));
    }
    let (mut groups, mut origins) = (Vec::new(), HashMap::new());
    for file in &files {
        let namespace = args.namespace.as_ref().unwrap_or(&file.namespace);
        for group in file.groups.iter().filter(|group| !group.rules.is_empty()) {
            if let Some(other) = origins.insert((namespace, &group.name), &file.file) {
                anyhow::bail!(
                    "{other} and {} both have the group {namespace}/{}: load each with its own --namespace",
                    file.file,
                    group.name
                );
            }
            let labels = args.label.iter().cloned().chain(group.labels.clone()).collect();
            groups.push((namespace.clone(), Group { labels, ..group.clone() }));
        }
    }
    let mut stored = Vec::new();
    for (namespace, group) in groups {
        api.plain((Method::POST, &path(&namespace, None)?), args.tenant.name(), group.to_yaml()).await?;
        stored.push(Stored { namespace, rules: group.rules.len(), group: group.name });
    }
    output.print(&stored, |stored| {
        let line =
            |one: &Stored| format!("{}/{}: {}\n", one.namespace, one.group, counted(one.rules, "rule"));
        stored.iter().map(line).collect()
    })?;
    Ok(Exit::Success)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_leave_their_place_in_a_path() {
        assert_eq!(path("a/b c", Some("x%2Fy")).expect("valid"), "/config/v1/rules/a%2Fb%20c/x%252Fy");
    }

    #[test]
    fn a_version_shows_what_it_changed() {
        let version = |version: u64, text: Option<&str>| Version {
            version,
            time: "2026-01-01T00:00:00Z".into(),
            by: "ann".into(),
            text: text.map(str::to_owned),
        };
        let text = changes(&[version(3, None), version(2, Some("a\nc\n")), version(1, Some("a\nb\n"))]);
        assert!(text.starts_with("version 3, 2026-01-01T00:00:00Z, ann deleted it\n"), "{text}");
        assert!(
            text.contains("version 2, 2026-01-01T00:00:00Z, ann\n@@ -1,2 +1,2 @@\n a\n-b\n+c\n"),
            "{text}"
        );
    }
}
