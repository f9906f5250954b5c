//! `saturnctl query running`, `log` and `kill`: list and cancel the queries of a cluster.

use clap::{Args, ValueEnum};
use saturn_proto::report::{QueryReport, RingReport};

use crate::api::ApiClient;
use crate::cluster::ring;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_error, print_stderr};
use crate::terminal::table::format_table;

/// Maximum number of characters of a query that a table shows.
const QUERY_CHARS_MAX: usize = 80;

#[derive(Args)]
pub(crate) struct LogArgs {
    /// Sort order.
    #[arg(long, value_name = "NAME", value_enum, default_value_t = SortOrder::Time)]
    sort: SortOrder,
    /// Show only queries of this tenant.
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Maximum number of queries to show.
    #[arg(long, value_name = "N", default_value = "20")]
    limit: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum SortOrder {
    /// Newest first.
    Time,
    /// Slowest first.
    Duration,
    /// Most samples read first.
    Samples,
}

/// Fetches the queries of all nodes. The exit code says whether all nodes responded.
async fn all_queries(api: &ApiClient) -> anyhow::Result<(Vec<QueryReport>, Exit)> {
    let ring: RingReport = api.report(ring::STATUS).await?;
    let (mut queries, mut exit) = (Vec::new(), Exit::Success);
    let list = async |api: &ApiClient| api.report::<Vec<QueryReport>>("/api/v1/status/queries").await;
    let lists =
        futures::future::join_all(ring.members.iter().map(|member| api.on_member(member, &list))).await;
    for (member, found) in ring.members.iter().zip(lists) {
        match found {
            Ok(found) => queries.extend(found),
            Err(error) => {
                print_error(&format!("cannot list the queries on {}: {:#}", member.id, error.root_cause()));
                exit = Exit::Incomplete;
            }
        }
    }
    Ok((queries, exit))
}

pub(super) async fn running(api: &ApiClient, output: Output) -> anyhow::Result<Exit> {
    let (mut queries, exit) = all_queries(api).await?;
    queries.retain(|query| query.is_running);
    queries.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
    output.print(&queries, |queries| describe(queries))?;
    Ok(exit)
}

pub(super) async fn log(api: &ApiClient, args: &LogArgs, output: Output) -> anyhow::Result<Exit> {
    let (mut queries, exit) = all_queries(api).await?;
    queries.retain(|query| args.tenant.as_ref().is_none_or(|tenant| query.tenants.contains(tenant)));
    match args.sort {
        // The timestamp strings sort chronologically.
        SortOrder::Time => queries.sort_by(|a, b| b.began.cmp(&a.began)),
        SortOrder::Duration => queries.sort_by(|a, b| b.seconds.total_cmp(&a.seconds)),
        SortOrder::Samples => queries.sort_by_key(|query| std::cmp::Reverse(query.samples)),
    }
    queries.truncate(args.limit);
    output.print(&queries, |queries| describe(queries))?;
    Ok(exit)
}

pub(super) async fn kill(api: &ApiClient, id: &str) -> anyhow::Result<Exit> {
    let node = id.rsplit_once('.').map_or(id, |(node, _)| node);
    let ring: RingReport = api.report(ring::STATUS).await?;
    let member = ring.members.iter().find(|member| member.id == node);
    let member = member.ok_or_else(|| {
        anyhow::anyhow!("query {id} is not running: list running queries with `saturnctl query running`")
    })?;
    let path = format!("/api/v1/admin/queries/{id}/kill");
    let _: String = api.on_member(member, async |api| api.admin_post(&path, &[]).await).await?;
    print_stderr(&format!("canceled query {id}\n"));
    Ok(Exit::Success)
}

/// The beginning of a query, on one line.
pub(super) fn shorten_query(query: &str) -> String {
    let mut text: String = query.split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some((cut, _)) = text.char_indices().nth(QUERY_CHARS_MAX) {
        text.truncate(cut);
        text.push_str("...");
    }
    text
}

fn describe(queries: &[QueryReport]) -> String {
    let row = |query: &QueryReport| {
        let state = match &query.error {
            _ if query.is_running => "running",
            Some(_) => "failed",
            None => "ok",
        };
        vec![
            query.id.clone(),
            query.began.clone(),
            format!("{:.3}", query.seconds),
            query.samples.to_string(),
            state.to_owned(),
            query.tenants.join(" "),
            query.by.clone(),
            shorten_query(&query.query),
        ]
    };
    let header = ["ID", "STARTED", "SECONDS", "SAMPLES", "STATE", "TENANT", "BY", "QUERY"];
    format_table(&header, &queries.iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_query_takes_one_line() {
        let query = QueryReport {
            id: "n1.7".into(),
            by: "anonymous".into(),
            tenants: vec!["demo".into()],
            query: format!("sum(\n  {}up)", "up + ".repeat(50)),
            range_seconds: 0.0,
            began: "2026-12-21T10:00:00Z".into(),
            seconds: 1.5,
            is_running: true,
            samples: 0,
            error: None,
        };
        let text = describe(&[query]);
        assert_eq!(text.lines().count(), 2);
        assert!(
            text.contains(
                "n1.7  2026-12-21T10:00:00Z  1.500    0        running  demo    anonymous  sum( up"
            ),
            "{text}"
        );
        assert!(text.ends_with("...\n"));
    }
}
