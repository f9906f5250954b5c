//! `saturnctl tenant usage`: shows the usage of tenants, and compares it with proposed limits.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use jiff::Timestamp;
use saturn_model::format_bytes;
use saturn_proto::report::{ProjectedDiskReport, TenantReport, UsageReport};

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
/// A column of numbers in the report.
struct Column {
    title: &'static str,
    csv_name: &'static str,
    value: fn(&UsageReport) -> Option<u64>,
}

const SAMPLES: Column = Column { title: "SAMPLES", csv_name: "samples", value: |row| Some(row.samples) };
const SERIES: Column = Column { title: "SERIES", csv_name: "peak_series", value: |row| Some(row.series) };
const SERIES_HOURS: Column =
    Column { title: "SERIES-HOURS", csv_name: "series_hours", value: |row| Some(row.series_hours) };
const STORED_BYTES: Column =
    Column { title: "STORED BYTES", csv_name: "stored_bytes", value: |row| Some(row.stored_bytes) };
const TENANT_COLUMNS: &[Column] = &[
    SAMPLES,
    SERIES,
    SERIES_HOURS,
    STORED_BYTES,
    Column { title: "HOSTS", csv_name: "peak_hosts", value: |row| Some(row.hosts) },
    Column { title: "QUERIES", csv_name: "queries", value: |row| Some(row.queries) },
    Column { title: "SAMPLES READ", csv_name: "samples_read", value: |row| Some(row.read_samples) },
    Column {
        title: "SAMPLES REJECTED",
        csv_name: "samples_rejected",
        value: |row| Some(row.refused_samples),
    },
    Column {
        title: "REQUESTS REJECTED",
        csv_name: "requests_rejected",
        value: |row| Some(row.refused.values().map(|refused| refused.requests).sum()),
    },
];
const GROUP_COLUMNS: &[Column] = &[
    SAMPLES,
    SERIES,
    SERIES_HOURS,
    STORED_BYTES,
    Column { title: "SERIES LIMIT", csv_name: "series_max", value: |row| row.group.as_ref()?.series_max },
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
    /// Show a row for each value of this label, which must be the tenant's usage_label.
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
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
    parameters.extend(args.by.iter().map(|label| ("by", label.clone())));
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

    ensure!(
        args.by.is_none() || usage.iter().all(|row| row.group.is_some()),
        "the node runs a version that has no usage by label"
    );

    let by = args.by.as_deref();
    if output == Output::Csv {
        let numbers = columns(by).iter().map(|column| column.csv_name);
        let header = Vec::from_iter(["from", "until", "tenant"].into_iter().chain(by).chain(numbers));
        csv::print(&header, usage.iter().map(|row| csv_row(row, columns(by))))?;
    } else {
        output.print(&usage, |usage| describe(usage, by))?;
    }
    Ok(Exit::Success)
}

fn columns(by: Option<&str>) -> &'static [Column] {
    if by.is_some() { GROUP_COLUMNS } else { TENANT_COLUMNS }
}

fn csv_row(row: &UsageReport, columns: &[Column]) -> CsvRow {
    let group = row.group.iter().map(|group| &group.value);
    CsvRow {
        texts: [&row.from, &row.until, &row.tenant].into_iter().chain(group).cloned().collect(),
        numbers: columns.iter().map(|column| (column.value)(row).map(|count| count as f64)).collect(),
    }
}

fn describe(usage: &[UsageReport], by: Option<&str>) -> String {
    let cells = |row: &UsageReport| {
        let group =
            row.group.iter().map(|group| if group.value.is_empty() { "(none)" } else { &group.value });
        let texts = [&*row.from, &row.tenant].into_iter().chain(group).map(str::to_owned);
        let number = |column: &Column| (column.value)(row).map_or_else(|| "-".to_owned(), |n| n.to_string());
        texts.chain(columns(by).iter().map(number)).collect()
    };
    let label = by.map(str::to_uppercase);
    let numbers = columns(by).iter().map(|column| column.title);
    let header = Vec::from_iter(["FROM", "TENANT"].into_iter().chain(label.as_deref()).chain(numbers));
    format_table(&header, &Vec::from_iter(usage.iter().map(cells)))
}

/// The effect of a change of retention on the disks, as a paragraph.
pub(super) fn describe_projection(report: &TenantReport) -> String {
    let Some(ProjectedDiskReport { before_bytes, after_bytes }) = report.projected_disk else {
        return String::new();
    };
    format!(
        "\nProjected disk use of all replicas, at the ingestion rate of the last hour: {} (before: {})\n",
        format_bytes(after_bytes),
        format_bytes(before_bytes)
    )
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
    for after in &proposed.settings {
        let before = current.settings.iter().find(|before| before.name == after.name);
        let before = before.map_or("-", |before| &before.value);
        if before == after.value {
            continue;
        }
        let used = used(&after.name);
        let is_over = used.zip(after.value.parse().ok()).is_some_and(|(used, max): (u64, u64)| used > max);
        let note = if is_over { "usage exceeds the new limit" } else { "" };
        let used = used.map_or_else(|| "-".to_owned(), |used| used.to_string());
        rows.push(vec![after.name.clone(), before.to_owned(), after.value.clone(), used, note.to_owned()]);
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
                projected_disk: None,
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
