//! Sums the recorded usage over the periods of a time range.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use saturn_api::ApiError;
use saturn_cluster::Intervals;
use saturn_cluster::clock::rfc3339;
use saturn_model::{TenantId, TimestampMs};
use saturn_promql::Value;
use saturn_proto::report::UsageReport;
use saturn_query_frontend::QueryTime;

use super::{REFUSED_REQUESTS, REFUSED_SAMPLES, USAGE_TENANT, UsageRecorder, usage_context};

/// A field of a report, and the query for its value in the period up to a time.
struct Figure {
    name: &'static str,
    query: String,
    /// Takes the name of a limit.
    field: for<'a> fn(&'a mut UsageReport, &str) -> &'a mut u64,
}

/// The usage of some tenants in consecutive periods.
#[derive(Default)]
pub(super) struct Usage {
    /// By the end of the period, and by tenant.
    rows: BTreeMap<(i64, String), UsageReport>,
    /// The names of the figures that were estimated from downsampled data.
    estimated: BTreeSet<&'static str>,
}

impl Usage {
    pub(super) fn warnings(&self) -> Vec<String> {
        if self.estimated.is_empty() {
            return Vec::new();
        }
        let names = Vec::from_iter(self.estimated.iter().copied()).join(", ");
        vec![format!("estimated, because the raw samples of the tenant {USAGE_TENANT} have expired: {names}")]
    }

    pub(super) fn into_rows(self) -> Vec<UsageReport> {
        let with_sum = |row: UsageReport| UsageReport {
            refused_samples: row.refused.values().map(|refused| refused.samples).sum(),
            ..row
        };
        self.rows.into_values().map(with_sum).collect()
    }
}

impl UsageRecorder {
    /// The usage of these tenants, or of all. The first period begins with the range, and the last one ends with it.
    pub(super) async fn report(
        &self,
        tenants: Option<&[TenantId]>,
        range_ms: Range<i64>,
        step_ms: i64,
    ) -> Result<Usage, ApiError> {
        let names = tenants.map(|tenants| Vec::from_iter(tenants.iter().map(pattern)).join("|"));
        let matcher = names.map(|names| format!("{{tenant=~\"{names}\"}}")).unwrap_or_default();
        let rest_ms = (range_ms.end - range_ms.start) % step_ms;
        let whole_end_ms = range_ms.end - rest_ms;

        let mut usage = Usage::default();
        self.add_periods(&mut usage, &matcher, range_ms.start..whole_end_ms, step_ms).await?;
        self.add_periods(&mut usage, &matcher, whole_end_ms..range_ms.end, rest_ms).await?;
        Ok(usage)
    }

    /// Adds the periods of a range whose length is a multiple of the step.
    async fn add_periods(
        &self,
        usage: &mut Usage,
        matcher: &str,
        range_ms: Range<i64>,
        step_ms: i64,
    ) -> Result<(), ApiError> {
        if range_ms.is_empty() {
            return Ok(());
        }
        let start = TimestampMs(range_ms.start + step_ms);
        let time = QueryTime::Range { start, end: TimestampMs(range_ms.end), step_ms };

        for Figure { name, query, field } in figures(matcher, step_ms) {
            let response = self.complete_response(usage_context(), query, time).await?;
            if response.warnings.iter().any(|warning| warning.contains("approximate")) {
                usage.estimated.insert(name);
            }
            let Value::Matrix(all) = response.value else { continue };

            for series in all {
                let label = |name| series.labels.get(name).unwrap_or_default();
                for (end, value) in series.timestamps.iter().zip(&series.values) {
                    let row =
                        usage.rows.entry((*end, label("tenant").to_owned())).or_insert_with(|| UsageReport {
                            tenant: label("tenant").to_owned(),
                            from: rfc3339(end - step_ms),
                            until: rfc3339(*end),
                            ..UsageReport::default()
                        });
                    let figure = field(row, label("limit"));
                    *figure = (value.round() as u64).max(*figure);
                }
            }
        }
        Ok(())
    }
}

fn figures(matcher: &str, step_ms: i64) -> [Figure; 9] {
    let sum = |by: &str, name: &str| format!("sum by ({by}) (sum_over_time({name}{matcher}[{step_ms}ms]))");
    let series = format!("sum by (tenant) (saturn_usage_series{matcher})");
    let interval_hours = Intervals::get().usage.as_secs_f64() / 3600.0;
    [
        Figure {
            name: "samples",
            query: sum("tenant", "saturn_usage_samples"),
            field: |row, _| &mut row.samples,
        },
        Figure {
            name: "queries",
            query: sum("tenant", "saturn_usage_queries"),
            field: |row, _| &mut row.queries,
        },
        Figure {
            name: "samples read",
            query: sum("tenant", "saturn_usage_read_samples"),
            field: |row, _| &mut row.read_samples,
        },
        Figure {
            name: "rejections",
            query: sum("tenant, limit", REFUSED_REQUESTS),
            field: |row, limit| &mut row.refused.entry(limit.into()).or_default().requests,
        },
        Figure {
            name: "rejections",
            query: sum("tenant, limit", REFUSED_SAMPLES),
            field: |row, limit| &mut row.refused.entry(limit.into()).or_default().samples,
        },
        Figure {
            name: "series-hours",
            query: format!("{} * {interval_hours}", sum("tenant", "saturn_usage_series")),
            field: |row, _| &mut row.series_hours,
        },
        Figure {
            name: "peak series",
            query: format!("max_over_time({series}[{step_ms}ms:1m])"),
            field: |row, _| &mut row.series,
        },
        // The last period may end before its first full minute.
        Figure { name: "peak series", query: series, field: |row, _| &mut row.series },
        Figure {
            name: "peak hosts",
            query: format!("max by (tenant) (max_over_time(saturn_usage_hosts{matcher}[{step_ms}ms]))"),
            field: |row, _| &mut row.hosts,
        },
    ]
}

/// A quoted regular expression that matches one tenant name, which can contain dots, stars and parentheses.
fn pattern(tenant: &TenantId) -> String {
    let escaped = |letter: char| {
        let is_plain = letter.is_ascii_alphanumeric() || letter == '_' || letter == '-';
        if is_plain { letter.to_string() } else { format!("\\\\{letter}") }
    };
    tenant.as_str().chars().map(escaped).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenants_name_matches_only_itself() {
        let tenant = TenantId::new("a.b*(c)!_-'").expect("valid");
        let selector = format!("x{{tenant=~\"{}\"}}", pattern(&tenant));
        let matchers = saturn_promql::parse_selector(&selector).expect("valid");
        let matcher = matchers.iter().find(|matcher| matcher.name() == "tenant").expect("there");
        assert!(matcher.matches(tenant.as_str()) && !matcher.matches("axb*(c)!_-'"));
    }
}
