//! `saturnctl query changes`: ranks the label values and metrics that explain a change in a query's result.

use std::fmt::Write as _;
use std::time::Duration;

use serde_json::Value;

use crate::api::{ApiClient, Envelope, PartialArg, TenantArg};
use crate::terminal::exit::{Exit, report_warnings};
use crate::terminal::output::Output;
use crate::terminal::table::format_number;
use crate::time::{DefaultRange, RangeArgs, rfc3339, unix_seconds};

const LAST_QUARTER_HOUR: DefaultRange =
    DefaultRange { length: Duration::from_secs(900), age: Duration::ZERO };

#[derive(clap::Args)]
pub(crate) struct Args {
    /// PromQL expression. The range, by default the last 15 minutes, is compared with the time before it.
    query: String,
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    partial: PartialArg,
    #[command(flatten)]
    tenant: TenantArg,
}

pub(super) async fn run(api: &ApiClient, args: &Args, output: Output) -> anyhow::Result<Exit> {
    let response =
        fetch(api, &args.tenant, &args.partial, &args.query, args.range.bounds_ms(&LAST_QUARTER_HOUR)?)
            .await?;
    output.print(&response.data, describe)?;
    Ok(report_warnings(&response.warnings))
}

pub(crate) async fn fetch(
    api: &ApiClient,
    tenant: &TenantArg,
    partial: &PartialArg,
    query: &str,
    (start_ms, end_ms): (i64, i64),
) -> anyhow::Result<Envelope> {
    let mut form =
        vec![("query", query.to_owned()), ("start", unix_seconds(start_ms)), ("end", unix_seconds(end_ms))];
    form.extend(partial.parameter());
    api.query("/api/v1/changes", tenant.name(), &form).await
}

pub(crate) fn describe(report: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let number = |value: &Value| format_number(&value.to_string());
    let percent = |value: &Value| format!("{:.0}%", 100.0 * value.as_f64().unwrap_or_default());

    let mut lines = text(&report["query"]) + "\n";
    let [before, after] = ["baseline", "change"].map(|period| number(&report[period]["mean"]));
    let since = rfc3339(report["onset"].as_f64().unwrap_or_default() as i64 * 1000);
    lines += &match report["outcome"].as_str() {
        Some("no_data") => "has too few values in the range, or before it\n".to_owned(),
        Some("unchanged") => {
            format!("stayed within its usual variation: {before} before, and {after} in the range\n")
        }
        Some("unexplained") if report["series"] == 1 => {
            format!("went from {before} to {after} at {since}; its only series cannot be divided by label\n")
        }
        Some("unexplained") => {
            format!("went from {before} to {after} at {since}; no label value stands out\n")
        }
        _ => format!("went from {before} to {after} at {since}\n"),
    };

    for other in report["otherQueries"].as_array().into_iter().flatten() {
        let _ = writeln!(lines, "also examined: {}", text(other));
    }
    for (index, cause) in report["causes"].as_array().into_iter().flatten().enumerate() {
        let _ = writeln!(
            lines,
            "\n{}. {}={}: {} of the change, {} of the total\n   {}",
            index + 1,
            text(&cause["label"]),
            cause["value"],
            percent(&cause["explained"]),
            percent(&cause["share"]),
            text(&cause["query"]),
        );
    }
    for metric in report["metrics"].as_array().into_iter().flatten() {
        let [before, after] = ["before", "after"].map(|name| number(&metric[name]));
        let _ = writeln!(
            lines,
            "\nalso {}: from {before} to {after}\n   {}",
            text(&metric["name"]),
            text(&metric["query"])
        );
    }
    lines
}
