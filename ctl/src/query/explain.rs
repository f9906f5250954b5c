//! `saturnctl query explain`: estimates the cost of a query without running it.

use clap::Args;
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
    let mib = |bytes: u64| bytes.div_ceil(1 << 20).to_string();
    let row = |read: &ReadReport| {
        let ReadReport { start, end, series, samples, selector, bytes } = read;
        vec![
            start.clone(),
            end.clone(),
            series.to_string(),
            samples.to_string(),
            mib(*bytes),
            selector.clone(),
        ]
    };
    let table = format_table(
        &["FROM", "TO", "SERIES", "SAMPLES", "MIB", "SELECTOR"],
        &plan.reads.iter().map(row).collect::<Vec<_>>(),
    );
    let took = match plan.seconds {
        Some(seconds) => format!("about {seconds:.3} s, at the pace of the latest queries\n"),
        None => "no query has run yet that says how long this takes\n".to_owned(),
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
FROM                  TO                    SERIES  SAMPLES  MIB  SELECTOR
2026-12-22T10:00:00Z  2026-12-22T11:00:00Z  7       1680     1    {__name__=\"up\"}
about 0.002 s, at the pace of the latest queries
";
        assert_eq!(text, expected);
    }
}
