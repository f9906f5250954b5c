//! `saturnctl query top`: ranks the queries of all nodes by their total cost.

use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use saturn_proto::report::{QueryCost, QueryCostReport, QueryCostsReport};

use super::running::shorten_query;
use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_stderr};
use crate::terminal::table::format_table;
use crate::time;

#[derive(Args)]
pub(crate) struct TopArgs {
    /// Rank by total duration, number of runs, total samples read, or the most samples in memory.
    #[arg(long, value_name = "NAME", default_value = "duration")]
    #[arg(value_parser = PossibleValuesParser::new(QueryCost::ALL.map(QueryCost::name)))]
    sort: String,
    /// Period to add up, at most 24h. Its start is rounded down to the hour.
    #[arg(long, value_name = "DURATION", value_parser = time::duration, default_value = "24h")]
    last: Duration,
    /// Show only queries of this tenant.
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Maximum number of queries to show.
    #[arg(long, value_name = "N", default_value = "20", value_parser = clap::value_parser!(u16).range(1..=200))]
    limit: u16,
}

pub(super) async fn run(api: &ApiClient, args: &TopArgs, output: Output) -> anyhow::Result<Exit> {
    let mut parameters = vec![
        ("sort", args.sort.clone()),
        ("last", args.last.as_secs_f64().to_string()),
        ("limit", args.limit.to_string()),
    ];
    parameters.extend(args.tenant.clone().map(|tenant| ("tenant", tenant)));

    let response = api.get("/api/v1/status/query_costs", None, &parameters).await?;
    if response.data["isTruncated"] == true {
        print_stderr(&format!("info: only the {} most expensive queries are listed\n", args.limit));
    }
    output.print_response(response, describe)
}

fn describe(report: &QueryCostsReport) -> String {
    let row = |query: &QueryCostReport| {
        let others = if query.other_tenants > 0 {
            format!(" and {} more", query.other_tenants)
        } else {
            String::new()
        };
        vec![
            format!("{:.3}", query.seconds),
            format!("{:.3}", query.seconds_max),
            query.count.to_string(),
            query.failures.to_string(),
            query.samples.to_string(),
            query.peak_samples.to_string(),
            query.tenants.join(" ") + &others,
            query.by.clone(),
            shorten_query(&query.query),
        ]
    };
    let header = ["SECONDS", "SLOWEST", "RUNS", "FAILED", "SAMPLES", "PEAK SAMPLES", "TENANT", "BY", "QUERY"];
    format_table(&header, &Vec::from_iter(report.queries.iter().map(row)))
}
