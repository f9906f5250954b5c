//! `saturnctl query explain`: estimates the cost of a query without running it.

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
        let ReadReport { start, end, series, samples, selector, bytes } = read;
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
    table + &took
}

#[cfg(test)]
mod tests {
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
        };
        let text = describe(&QueryPlanReport { reads: vec![read], seconds: Some(0.0021) });
        let expected = "\
FROM                  TO                    SERIES  SAMPLES  MEMORY  SELECTOR
2026-12-22T10:00:00Z  2026-12-22T11:00:00Z  7       1680     29 KiB  {__name__=\"up\"}
estimated duration: 2ms, based on recent queries
";
        assert_eq!(text, expected);
    }
}
