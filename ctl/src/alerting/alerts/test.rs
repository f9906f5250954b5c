//! `saturnctl alerts test`: sends a test notification, and shows the response of each integration.

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::api::{ApiClient, TenantArg, parse_label};
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_error};
use crate::terminal::table::{format_table, pluralize};

#[derive(Args)]
pub(crate) struct TestArgs {
    /// Name of a receiver in the tenant's Alertmanager configuration.
    receiver: String,
    /// Labels of the test alert, as NAME=VALUE.
    #[arg(value_parser = parse_label)]
    labels: Vec<(String, String)>,
    /// Send the alert as resolved, which closes the incident that an earlier test has opened.
    #[arg(long)]
    resolved: bool,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Deserialize, Serialize)]
struct TestResults {
    results: Vec<IntegrationResult>,
}

#[derive(Deserialize, Serialize)]
struct IntegrationResult {
    integration: String,
    index: usize,
    delivered: bool,
    response: String,
}

pub(super) async fn run(api: &ApiClient, args: &TestArgs, output: Output) -> anyhow::Result<Exit> {
    let mut form = vec![("receiver", args.receiver.clone()), ("resolved", args.resolved.to_string())];
    form.extend(args.labels.iter().map(|(name, value)| ("label", format!("{name}={value}"))));
    let report: TestResults =
        serde_json::from_value(api.query("/api/v1/alerts/test", args.tenant.name(), &form).await?.data)?;
    output.print(&report, |report| {
        let row = |result: &IntegrationResult| {
            let outcome = if result.delivered { "delivered" } else { "failed" };
            vec![
                format!("{}_configs {}", result.integration, result.index + 1),
                outcome.to_owned(),
                result.response.clone(),
            ]
        };
        format_table(
            &["INTEGRATION", "RESULT", "RESPONSE"],
            &report.results.iter().map(row).collect::<Vec<_>>(),
        )
    })?;
    let failed = report.results.iter().filter(|result| !result.delivered).count();
    if failed == 0 {
        return Ok(Exit::Success);
    }
    print_error(&format!("{} of receiver {} failed", pluralize(failed, "integration"), args.receiver));
    Ok(Exit::Failure)
}
