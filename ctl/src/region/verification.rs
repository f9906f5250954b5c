//! `saturnctl region verify`: waits for the comparison of a tenant's two copies.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use saturn_proto::region_report::{RegionsReport, VerificationReport};

use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_stderr};
use crate::terminal::table::pluralize;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The command gives up once a problem has lasted this long.
const PROBLEM_TIME_MAX: Duration = Duration::from_secs(60);

fn format_time(ms: i64) -> String {
    format!("{:.0}", jiff::Timestamp::from_millisecond(ms).unwrap_or_default())
}

/// The verified time range, and the last comparison of all samples.
pub(crate) fn describe_verified(report: &VerificationReport) -> String {
    let mut parts = vec![match (report.from_ms, report.until_ms) {
        (_, None) => "nothing yet".to_owned(),
        (None, Some(until_ms)) => format!("all samples until {}", format_time(until_ms)),
        (Some(from_ms), Some(until_ms)) => {
            format!("the samples from {} to {}", format_time(from_ms), format_time(until_ms))
        }
    }];

    let repaired = pluralize(report.repaired_series, "repair");
    parts.extend(
        report
            .last_began_ms
            .map(|at_ms| format!("last full comparison at {}, with {repaired}", format_time(at_ms))),
    );
    match &report.problem {
        Some(problem) => parts.push(format!("the running comparison is held up: {problem}")),
        None if report.is_running => parts.push("a comparison is running".to_owned()),
        None => {}
    }
    parts.join("; ")
}

/// Waits for the comparison that was last requested.
pub(super) async fn wait(
    api: &ApiClient,
    status_path: &str,
    tenant: &str,
    output: Output,
) -> anyhow::Result<Exit> {
    print_stderr(&format!(
        "Comparing the two copies of tenant {tenant}. That continues if you interrupt this command.\n"
    ));
    let mut healthy_at = Instant::now();
    loop {
        let report: RegionsReport = api.as_operator().report(status_path).await?;
        let own = report.tenants.into_iter().find(|own| own.tenant == tenant);
        let own = own.with_context(|| format!("tenant {tenant} is no longer replicated"))?;
        let verification = own.verification.clone().unwrap_or_default();
        if verification.requested_ms.is_some() && verification.last_began_ms >= verification.requested_ms {
            output.print(&own, |_| format!("Verified: {}.\n", describe_verified(&verification)))?;
            return Ok(Exit::Success);
        }

        match own.problem.or(verification.problem) {
            None => healthy_at = Instant::now(),
            Some(problem) if healthy_at.elapsed() > PROBLEM_TIME_MAX => {
                bail!(
                    "the comparison is held up, and continues in the background once that is over: {problem}"
                )
            }
            Some(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
