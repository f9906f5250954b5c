//! Collects the queries of `saturnctl promql diff` from a file, and from a tenant's rules and dashboards.

use std::collections::HashSet;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use saturn_dashboards::{QueryWindow, panel_queries};
use saturn_ruler::rules::RuleGroup;
use serde::Deserialize;

use crate::alerting::rules::files::stored_groups;
use crate::api::ApiClient;
use crate::dashboard;
use crate::terminal::escape;
use crate::terminal::output::print_stderr;

#[derive(Args)]
pub(super) struct QuerySources {
    /// JSON file with a list of queries: [{"expr": "up"}, {"expr": "sum(", "fail": true}].
    #[arg(long, value_name = "FILE")]
    queries: Option<PathBuf>,
    /// Compare the queries of the tenant's rules. Their external labels are ignored.
    #[arg(long)]
    rules: bool,
    /// Compare the queries of the tenant's dashboards, with the saved values of their variables.
    #[arg(long)]
    dashboards: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename = "Query")]
pub(super) struct DiffQuery {
    pub(super) expr: String,
    /// Whether the query is invalid and must be rejected.
    #[serde(default)]
    pub(super) fail: bool,
    /// The query for the reference server, if that needs another one.
    #[serde(skip)]
    pub(super) reference_expr: Option<String>,
    #[serde(skip)]
    pub(super) ignored_labels: Vec<String>,
    #[serde(skip)]
    pub(super) source: Option<String>,
}

impl QuerySources {
    pub(super) async fn read(
        &self,
        api: &ApiClient,
        tenant: Option<&str>,
        window: QueryWindow,
    ) -> anyhow::Result<Vec<DiffQuery>> {
        let mut queries: Vec<DiffQuery> = match &self.queries {
            Some(path) => saturn_formats::json::from_str(&crate::read(path)?)
                .with_context(|| format!("{} is not a JSON list of queries", path.display()))?,
            None => Vec::new(),
        };

        let reads_all = self.queries.is_none() && !self.rules && !self.dashboards;
        let mut stored = Vec::new();
        if self.rules || reads_all {
            for (namespace, group) in stored_groups(api, tenant).await.context("cannot read the rules")? {
                stored.extend(of_group(&namespace, &group)?);
            }
        }
        if self.dashboards || reads_all {
            stored.extend(of_dashboards(api, tenant, window).await.context("cannot read the dashboards")?);
        }

        let mut seen = HashSet::new();
        queries.extend(stored.into_iter().filter(|query| seen.insert(query.expr.clone())));
        Ok(queries)
    }
}

fn of_group(namespace: &str, group: &RuleGroup) -> anyhow::Result<Vec<DiffQuery>> {
    let name = format!("{namespace}/{}", group.name);
    if group.has_sources() {
        report_skipped(&format!("rule group {name}"), "it queries other tenants or regions");
        return Ok(Vec::new());
    }

    // The series in Prometheus do not have its external labels.
    let mut original = group.clone();
    for label in group.external_labels.keys() {
        original.input_filter.remove(label);
    }

    let mut queries = Vec::new();
    for rule in &group.rules {
        queries.push(DiffQuery {
            expr: rule.query.clone(),
            fail: false,
            reference_expr: Some(original.query_for(&rule.expr).map_err(anyhow::Error::msg)?),
            ignored_labels: group.external_labels.keys().cloned().collect(),
            source: Some(format!("rule {name}/{}", rule.name)),
        });
    }
    Ok(queries)
}

async fn of_dashboards(
    api: &ApiClient,
    tenant: Option<&str>,
    window: QueryWindow,
) -> anyhow::Result<Vec<DiffQuery>> {
    let listing = api.get(dashboard::PATH, tenant, &[]).await?;
    let all = listing.data["dashboards"].as_array().into_iter().flatten();
    // The built-in dashboards have version 0.
    let uids = all.filter(|one| one["version"] != 0).filter_map(|one| one["uid"].as_str());

    let mut queries = Vec::new();
    for uid in uids {
        let response = api.get(&dashboard::path_of(uid), tenant, &[("convert", "true".into())]).await?;
        for query in panel_queries(&response.data["dashboard"], window) {
            let source = format!("dashboard {uid}, panel {:?}", query.panel);
            match query.expr {
                Ok(expr) => queries.push(DiffQuery {
                    expr,
                    reference_expr: query.metricsql,
                    source: Some(source),
                    ..DiffQuery::default()
                }),
                Err(reason) => report_skipped(&source, &reason),
            }
        }
    }
    Ok(queries)
}

fn report_skipped(source: &str, reason: &str) {
    print_stderr(&(escape::line(&format!("skipped {source}: {reason}")) + "\n"));
}
