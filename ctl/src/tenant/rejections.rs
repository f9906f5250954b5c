//! `saturnctl tenant rejections`: shows why writes were rejected, and what to do about it.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use saturn_proto::report::{RejectionReport, RejectionsReport};

use crate::api::{ApiClient, ApiError};
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::terminal::table::format_table;
use crate::time;

#[derive(Args)]
pub(crate) struct RejectionsArgs {
    /// Name of the tenant. Defaults to all tenants, or to the only one that the credentials can read.
    #[arg(value_name = "TENANT")]
    name: Option<String>,
    /// Show the senders with a rejection within this time. Their counts begin with their first rejection.
    #[arg(long, value_name = "DURATION", value_parser = time::duration, default_value = "24h")]
    last: Duration,
    /// Maximum number of rows to show.
    #[arg(long, value_name = "N", default_value = "50", value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
}

pub(super) async fn show(api: &ApiClient, args: &RejectionsArgs, output: Output) -> anyhow::Result<Exit> {
    let last_ms = i64::try_from(args.last.as_millis()).unwrap_or(i64::MAX);
    let start_ms = time::now_ms().saturating_sub(last_ms).max(0);
    let parameters = [("start", time::unix_seconds(start_ms)), ("limit", args.limit.to_string())];

    let of_tenant = || api.get("/api/v1/rejections", args.name.as_deref(), &parameters);
    let response = match &args.name {
        Some(_) => of_tenant().await?,
        None => match api.get("/api/v1/status/rejections", None, &parameters).await {
            Err(error) if error.downcast_ref().is_some_and(ApiError::is_forbidden) => of_tenant().await?,
            response => response?,
        },
    };
    output.print_response(response, describe)
}

fn describe(report: &RejectionsReport) -> String {
    if report.rejections.is_empty() {
        return "No writes were rejected.\n".to_owned();
    }

    let header = ["TENANT", "SENDER", "ADDRESS", "REASON", "REQUESTS", "SAMPLES", "FIRST", "LAST"];
    let mut text = format_table(&header, &Vec::from_iter(report.rejections.iter().map(row)));

    let mut by_reason: BTreeMap<&str, Vec<&RejectionReport>> = BTreeMap::new();
    for record in &report.rejections {
        by_reason.entry(&record.reason).or_default().push(record);
    }
    for (reason, records) in by_reason {
        text += &format!("\n{reason}: {}\n", records[0].remedy);
        for record in records {
            let Some(example) = record.examples.first() else { continue };
            let series = example.series.as_ref().map(|series| format!("{series}: ")).unwrap_or_default();
            let error = example.error.replace('\n', " ");
            text += &format!("  {}, {}: {series}{error}\n", tenant(record), record.sender);
        }
    }
    text
}

fn tenant(record: &RejectionReport) -> &str {
    record.tenant.as_deref().unwrap_or("(unknown)")
}

fn row(record: &RejectionReport) -> Vec<String> {
    let name = record.key_name.as_ref().map(|name| format!(" ({name})")).unwrap_or_default();
    let samples = if record.samples == 0 { "all".to_owned() } else { record.samples.to_string() };
    vec![
        tenant(record).to_owned(),
        format!("{}{name}", record.sender),
        record.address.clone(),
        record.reason.clone(),
        record.requests.to_string(),
        samples,
        time::rfc3339(record.first_ms / 1000 * 1000),
        time::rfc3339(record.last_ms / 1000 * 1000),
    ]
}
