//! `saturnctl query explain`: shows the plan of a query and estimates its cost, without running it.

use std::time::Duration;

use clap::Args;
use saturn_model::{format_bytes, format_duration};
use saturn_proto::report::{QueryPlanReport, ReadReport};

use crate::api::{ApiClient, TenantArg};
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::terminal::table::format_table;
use crate::time::{self, DefaultRange, RangeArgs};

#[derive(Args)]
pub(crate) struct ExplainArgs {
    /// PromQL expression.
    query: String,
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    tenant: TenantArg,
}

pub(super) async fn run(api: &ApiClient, args: &ExplainArgs, output: Output) -> anyhow::Result<Exit> {
    let bounds = args.range.bounds_ms(&DefaultRange::LAST_HOUR)?;
    let form = [
        ("query", args.query.clone()),
        ("start", time::unix_seconds(bounds.0)),
        ("end", time::unix_seconds(bounds.1)),
        ("step", time::default_step(bounds).as_secs_f64().to_string()),
    ];
    let plan: QueryPlanReport = api.report_with("/api/v1/explain_query", args.tenant.name(), &form).await?;
    output.print(&plan, describe)?;
    Ok(Exit::Success)
}

fn describe(plan: &QueryPlanReport) -> String {
    let row = |read: &ReadReport| {
        let ReadReport { start, end, series, samples, selector, bytes, .. } = read;
        vec![
            start.clone(),
            end.clone(),
            series.to_string(),
            samples.to_string(),
            format_bytes(*bytes),
            selector.clone(),
        ]
    };
    let table = format_table(
        &["FROM", "TO", "SERIES", "SAMPLES", "MEMORY", "SELECTOR"],
        &plan.reads.iter().map(row).collect::<Vec<_>>(),
    );
    let took = match plan.seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()) {
        Some(time) => format!("estimated duration: {}, based on recent queries\n", format_duration(time)),
        None => "estimated duration: unknown, because no query has run yet\n".to_owned(),
    };

    let mut scans = Vec::from_iter(plan.reads.iter().filter(|read| !read.stages.is_empty()));
    scans.sort_by_key(|read| read.round);
    table + &took + &scans.into_iter().map(describe_scan).collect::<String>()
}

/// Says what happens to the series of a read, and where.
fn describe_scan(read: &ReadReport) -> String {
    let mut text = format!("\nround {}: {} read {}\n", read.round, read.nodes.join(", "), read.selector);
    for stage in &read.stages {
        text += &format!("  on those nodes: {}\n", stage.on_storage);
        text += &format!("  they return:    {}\n", stage.returns);
        if let Some(joined) = &stage.joined {
            text += &format!("  query frontend: {joined}\n");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use saturn_proto::report::StageReport;

    use super::*;

    #[test]
    fn a_plan_has_a_line_for_each_selector() {
        let read = ReadReport {
            selector: "{__name__=\"up\"}".into(),
            start: "2026-12-22T10:00:00Z".into(),
            end: "2026-12-22T11:00:00Z".into(),
            series: 7,
            samples: 1680,
            bytes: 29_680,
            round: 2,
            nodes: vec!["a".into(), "b".into()],
            stages: vec![StageReport {
                on_storage: "8 * up".into(),
                returns: "step values".into(),
                joined: Some("8 * up and x".into()),
            }],
        };
        let text = describe(&QueryPlanReport { reads: vec![read], seconds: Some(0.0021) });
        let expected = "\
FROM                  TO                    SERIES  SAMPLES  MEMORY  SELECTOR
2026-12-22T10:00:00Z  2026-12-22T11:00:00Z  7       1680     29 KiB  {__name__=\"up\"}
estimated duration: 2ms, based on recent queries

round 2: a, b read {__name__=\"up\"}
  on those nodes: 8 * up
  they return:    step values
  query frontend: 8 * up and x
";
        assert_eq!(text, expected);
    }
}
