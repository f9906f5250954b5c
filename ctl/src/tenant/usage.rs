//! `saturnctl tenant usage`: shows the usage of tenants, and compares it with proposed limits.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use jiff::Timestamp;
use saturn_proto::report::{TenantReport, UsageReport};

use crate::api::ApiClient;
use crate::month::{MonthArgs, OTHER_PERIOD};
use crate::terminal::csv::{self, CsvRow};
use crate::terminal::exit::{Exit, UsageError};
use crate::terminal::output::{Output, print_stderr};
use crate::terminal::table::format_table;
use crate::time::{self, DefaultRange, RangeArgs};

const USAGE: &str = "/api/v1/status/usage";
const LAST_DAY: DefaultRange = DefaultRange { length: Duration::from_secs(24 * 3600), age: Duration::ZERO };
const HOUR: Duration = Duration::from_hours(1);
const LONGER_THAN_A_MONTH: Duration = Duration::from_hours(32 * 24);
/// The headings of [`counts`] in a table and in CSV.
const COUNTS: [(&str, &str); 8] = [
    ("SAMPLES", "samples"),
    ("SERIES", "peak_series"),
    ("SERIES-HOURS", "series_hours"),
    ("HOSTS", "peak_hosts"),
    ("QUERIES", "queries"),
    ("SAMPLES READ", "samples_read"),
    ("SAMPLES REJECTED", "samples_rejected"),
    ("REQUESTS REJECTED", "requests_rejected"),
];

#[derive(Args)]
pub(crate) struct UsageArgs {
    /// Name of the tenant. Defaults to all tenants.
    #[arg(value_name = "TENANT")]
    name: Option<String>,
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    month: MonthArgs,
    /// Period that each row covers. Defaults to 1h, or to all of --month.
    #[arg(long, value_name = "DURATION", value_parser = time::duration)]
    step: Option<Duration>,
}

impl UsageArgs {
    /// The parameters for the time range and its periods.
    fn periods(&self, month: Option<(i64, i64)>) -> Result<Vec<(&'static str, String)>, UsageError> {
        let (start, end) = match month {
            Some(month) if self.range.is_default() => month,
            Some(_) => {
                return Err(UsageError("--month cannot be used with --last, --start or --end".to_owned()));
            }
            None => self.range.bounds_ms(&LAST_DAY)?,
        };

        // The last period is cut off at the end.
        let default_step = if month.is_some() { LONGER_THAN_A_MONTH } else { HOUR };
        let step = self.step.unwrap_or(default_step).as_secs_f64();
        let mut parameters = vec![("end", time::unix_seconds(end)), ("step", step.to_string())];
        if month.is_some() || !self.range.is_default() {
            parameters.push(("start", time::unix_seconds(start)));
        }
        Ok(parameters)
    }
}

pub(super) async fn show(api: &ApiClient, args: &UsageArgs, output: Output) -> anyhow::Result<Exit> {
    let month = args.month.bounds_ms(time::now_ms())?;
    let mut parameters = args.periods(month)?;
    parameters.extend(args.name.iter().map(|name| ("tenant", name.clone())));
    let response = api.get(USAGE, None, &parameters).await?;
    for warning in &response.warnings {
        print_stderr(&format!("warning: {warning}\n"));
    }

    let usage: Vec<UsageReport> = serde_json::from_value(response.data)?;
    if let Some((start_ms, end_ms)) = month {
        let is_in_month = |text: &str| {
            text.parse().is_ok_and(|time: Timestamp| (start_ms..=end_ms).contains(&time.as_millisecond()))
        };
        ensure!(usage.iter().all(|row| is_in_month(&row.from) && is_in_month(&row.until)), OTHER_PERIOD);
    }

    if output == Output::Csv {
        let header = [&["from", "until", "tenant"][..], &COUNTS.map(|(_, name)| name)].concat();
        csv::print(&header, usage.iter().map(csv_row))?;
    } else {
        output.print(&usage, |usage| describe(usage))?;
    }
    Ok(Exit::Success)
}

fn counts(usage: &UsageReport) -> [u64; COUNTS.len()] {
    [
        usage.samples,
        usage.series,
        usage.series_hours,
        usage.hosts,
        usage.queries,
        usage.read_samples,
        usage.refused_samples,
        usage.refused.values().map(|refused| refused.requests).sum(),
    ]
}

fn csv_row(usage: &UsageReport) -> CsvRow {
    CsvRow {
        texts: vec![usage.from.clone(), usage.until.clone(), usage.tenant.clone()],
        numbers: counts(usage).map(|count| Some(count as f64)).into(),
    }
}

fn describe(usage: &[UsageReport]) -> String {
    let row = |usage: &UsageReport| {
        let counts = counts(usage).map(|count| count.to_string());
        [usage.from.clone(), usage.tenant.clone()].into_iter().chain(counts).collect()
    };
    let header = [&["FROM", "TENANT"][..], &COUNTS.map(|(title, _)| title)].concat();
    format_table(&header, &usage.iter().map(row).collect::<Vec<_>>())
}

/// Compares new limits with what a tenant used within the last day.
pub(super) async fn compare(
    api: &ApiClient,
    name: &str,
    current: &TenantReport,
    proposed: &TenantReport,
) -> anyhow::Result<String> {
    let end = time::now_ms();
    let parameters = [
        ("start", time::unix_seconds(end - 24 * 3_600_000)),
        ("end", time::unix_seconds(end)),
        ("step", "3600".to_owned()),
        ("tenant", name.to_owned()),
    ];
    let usage: Vec<UsageReport> = api.report_with(USAGE, None, &parameters).await?;
    Ok(describe_comparison(&usage, current, proposed))
}

fn describe_comparison(usage: &[UsageReport], current: &TenantReport, proposed: &TenantReport) -> String {
    let most = |count: fn(&UsageReport) -> u64| usage.iter().map(count).max().unwrap_or(0);
    let used = |setting: &str| match setting {
        "series_max" => Some(most(|usage| usage.series)),
        "hosts_max" => Some(most(|usage| usage.hosts)),
        "write_rate_max" => Some(most(|usage| usage.samples).div_ceil(3600)),
        "query_rate_max" => Some(most(|usage| usage.queries).div_ceil(3600)),
        _ => None,
    };
    let mut rows = Vec::new();
    for (before, after) in current.settings.iter().zip(&proposed.settings) {
        if before.value == after.value {
            continue;
        }
        let used = used(&after.name);
        let is_over = used.zip(after.value.parse().ok()).is_some_and(|(used, max): (u64, u64)| used > max);
        let note = if is_over { "usage exceeds the new limit" } else { "" };
        let used = used.map_or_else(|| "-".to_owned(), |used| used.to_string());
        rows.push(vec![after.name.clone(), before.value.clone(), after.value.clone(), used, note.to_owned()]);
    }
    if rows.is_empty() {
        return "nothing would change\n".to_owned();
    }
    format_table(&["SETTING", "CURRENT", "NEW", "USED", ""], &rows)
        + "\nUSED is the peak hourly value in the last day.\n"
}

#[cfg(test)]
mod tests {
    use saturn_proto::report::TenantSettingReport;

    use super::*;

    #[test]
    fn limit_below_the_usage_is_flagged() {
        let report = |series: &str, retention: &str| {
            let setting = |name: &str, value: &str| TenantSettingReport {
                name: name.into(),
                value: value.into(),
                origin: "tenant".into(),
                effective: None,
                help: String::new(),
            };
            let settings =
                vec![setting("series_max", series), setting("retention", retention), setting("shards", "0")];
            TenantReport {
                tenant: Some("demo".into()),
                settings,
                blocked_queries: Vec::new(),
                expiring: Vec::new(),
            }
        };
        let usage = [UsageReport { series: 500, ..UsageReport::default() }];
        let (current, proposed) = (report("unlimited", "15d"), report("100", "30d"));
        let text = describe_comparison(&usage, &current, &proposed);
        assert!(text.contains("series_max  unlimited  100  500   usage exceeds the new limit"), "{text}");
        assert!(text.contains("retention   15d        30d  -\n") && !text.contains("shards"), "{text}");
        assert_eq!(describe_comparison(&usage, &current, &current), "nothing would change\n");
    }
}
