//! Sums the recorded usage over the periods of a time range.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures::future::try_join_all;
use saturn_api::ApiError;
use saturn_cluster::clock::rfc3339;
use saturn_cluster::{Intervals, Serving};
use saturn_model::{Labels, TenantId, TimestampMs};
use saturn_promql::{Value, quote};
use saturn_proto::report::{UsageGroupReport, UsageReport};
use saturn_query_frontend::QueryTime;

use super::{REFUSED_REQUESTS, REFUSED_SAMPLES, USAGE_TENANT, UsageRecorder, disk, groups, usage_context};

/// The subject of a report.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    /// `None` stands for all.
    pub(super) tenants: Option<&'a [TenantId]>,
    /// The usage label whose groups get a row each.
    pub(super) by: Option<&'a str>,
    /// Whether the usage from before a tenant's deletion counts. It belongs to an earlier owner of the name.
    pub(super) includes_deleted: bool,
}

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
    /// By the end of the period, the tenant, and the value of the group.
    rows: BTreeMap<(i64, String, String), UsageReport>,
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

    pub(super) fn into_rows(self, serving: &Serving) -> Vec<UsageReport> {
        let mut labels = BTreeMap::new();
        let complete = |mut row: UsageReport| {
            row.refused_samples = row.refused.values().map(|refused| refused.samples).sum();
            let label = TenantId::new(&row.tenant).ok().and_then(|tenant| {
                labels.entry(tenant).or_insert_with_key(|tenant| serving.cluster.usage_label(tenant)).as_ref()
            });
            match &mut row.group {
                Some(group) => {
                    let label =
                        label.filter(|label| *label.name == group.label && group.value != groups::OTHERS);
                    group.series_max =
                        label.map(|label| label.limit_of(&group.value)).filter(|max| *max != u64::MAX);
                }
                None => row.usage_label = label.map(|label| label.name.to_string()),
            }
            row
        };
        self.rows.into_values().map(complete).collect()
    }

    fn row(&mut self, labels: &Labels, by: Option<&str>, period_ms: Range<i64>) -> &mut UsageReport {
        let [tenant, value] = ["tenant", "value"].map(|name| labels.get(name).unwrap_or_default().to_owned());
        self.rows.entry((period_ms.end, tenant.clone(), value.clone())).or_insert_with(|| UsageReport {
            tenant,
            group: by.map(|label| UsageGroupReport { label: label.to_owned(), value, series_max: None }),
            from: rfc3339(period_ms.start),
            until: rfc3339(period_ms.end),
            ..UsageReport::default()
        })
    }
}

impl Scope<'_> {
    /// The matchers for its usage series, with braces.
    fn matchers(&self) -> String {
        let tenants = self.tenants.map(|tenants| Vec::from_iter(tenants.iter().map(pattern)).join("|"));
        let tenants = tenants.map(|names| format!("tenant=~\"{names}\""));
        let label = self.by.map(|label| format!("label={}", quote(label)));
        format!("{{{}}}", Vec::from_iter(tenants.into_iter().chain(label)).join(","))
    }
}

impl UsageRecorder {
    /// The first period begins with the range, and the last one ends with it.
    pub(super) async fn report(
        &self,
        scope: Scope<'_>,
        range_ms: Range<i64>,
        step_ms: i64,
    ) -> Result<Usage, ApiError> {
        let configs = self.node.state.serving()?.coordinator.tenants();
        let deleted_ms = |tenant: &TenantId| {
            configs.deleted_at_ms(tenant).filter(|at_ms| !scope.includes_deleted && *at_ms > range_ms.start)
        };
        let (reused, others): (Vec<_>, Vec<_>) =
            scope.tenants.into_iter().flatten().cloned().partition(|tenant| deleted_ms(tenant).is_some());

        let mut usage = Usage::default();
        if scope.tenants.is_none() || !others.is_empty() {
            let scope = Scope { tenants: scope.tenants.map(|_| &others[..]), ..scope };
            self.add_range(&mut usage, scope, range_ms.clone(), step_ms).await?;
        }
        for tenant in &reused {
            let scope = Scope { tenants: Some(std::slice::from_ref(tenant)), ..scope };
            let start_ms = deleted_ms(tenant).unwrap_or(range_ms.start).min(range_ms.end);
            let whole_ms = range_ms.end.min(start_ms + (range_ms.start - start_ms).rem_euclid(step_ms));
            self.add_periods(&mut usage, scope, start_ms..whole_ms, whole_ms - start_ms).await?;
            self.add_range(&mut usage, scope, whole_ms..range_ms.end, step_ms).await?;
        }
        Ok(usage)
    }

    async fn add_range(
        &self,
        usage: &mut Usage,
        scope: Scope<'_>,
        range_ms: Range<i64>,
        step_ms: i64,
    ) -> Result<(), ApiError> {
        let rest_ms = (range_ms.end - range_ms.start) % step_ms;
        let whole_end_ms = range_ms.end - rest_ms;
        self.add_periods(usage, scope, range_ms.start..whole_end_ms, step_ms).await?;
        self.add_periods(usage, scope, whole_end_ms..range_ms.end, rest_ms).await
    }

    /// Adds the periods of a range whose length is a multiple of the step.
    async fn add_periods(
        &self,
        usage: &mut Usage,
        scope: Scope<'_>,
        range_ms: Range<i64>,
        step_ms: i64,
    ) -> Result<(), ApiError> {
        if range_ms.is_empty() {
            return Ok(());
        }
        let start = TimestampMs(range_ms.start + step_ms);
        let time = QueryTime::Range { start, end: TimestampMs(range_ms.end), step_ms };

        let matchers = scope.matchers();
        let figures =
            if scope.by.is_some() { group_figures(&matchers, step_ms) } else { figures(&matchers, step_ms) };
        let queries =
            figures.iter().map(|figure| self.complete_response(usage_context(), figure.query.clone(), time));
        for (figure, response) in figures.iter().zip(try_join_all(queries).await?) {
            if response.warnings.iter().any(|warning| warning.contains("approximate")) {
                usage.estimated.insert(figure.name);
            }
            for_each_sample(&response.value, |labels, end_ms, value| {
                let row = usage.row(labels, scope.by, end_ms - step_ms..end_ms);
                let field = (figure.field)(row, labels.get("limit").unwrap_or_default());
                *field = (value.round() as u64).max(*field);
            });
        }
        self.add_stored_bytes(usage, scope, time, step_ms).await
    }

    /// A tenant's samples count for as long as its retention. The estimate cannot leave out those of a deleted tenant, so that
    /// has none meanwhile.
    async fn add_stored_bytes(
        &self,
        usage: &mut Usage,
        scope: Scope<'_>,
        time: QueryTime,
        step_ms: i64,
    ) -> Result<(), ApiError> {
        let serving = self.node.state.serving()?;
        let (configs, sample_bytes) = (serving.coordinator.tenants(), disk::mean_sample_bytes(&serving));
        let mut by_range: BTreeMap<u64, BTreeSet<TenantId>> = BTreeMap::new();
        for tenant in usage.rows.values().filter_map(|row| TenantId::new(&row.tenant).ok()) {
            by_range.entry(disk::stored_range_ms(&configs, &tenant)).or_default().insert(tenant);
        }

        let name = if scope.by.is_some() { groups::SAMPLES } else { "saturn_usage_samples" };
        for (range_ms, tenants) in by_range {
            let query =
                format!("sum by (tenant, value) (sum_over_time({name}{}[{range_ms}ms]))", scope.matchers());
            let response = self.complete_response(usage_context(), query, time).await?;
            for_each_sample(&response.value, |labels, end_ms, samples| {
                let tenant = labels.get("tenant").and_then(|name| TenantId::new(name).ok());
                let is_own = |tenant: &TenantId| {
                    let is_deleted = configs
                        .deleted_at_ms(tenant)
                        .is_some_and(|at_ms| (end_ms - range_ms.cast_signed()..end_ms).contains(&at_ms));
                    tenants.contains(tenant) && !is_deleted
                };
                if tenant.as_ref().is_some_and(is_own) {
                    usage.row(labels, scope.by, end_ms - step_ms..end_ms).stored_bytes =
                        (samples * sample_bytes) as u64;
                }
            });
        }
        Ok(())
    }
}

fn for_each_sample(value: &Value, mut each: impl FnMut(&Labels, i64, f64)) {
    let Value::Matrix(all) = value else { return };
    for series in all {
        series
            .timestamps
            .iter()
            .zip(&series.values)
            .for_each(|(time_ms, value)| each(&series.labels, *time_ms, *value));
    }
}

fn interval_hours() -> f64 {
    Intervals::get().usage.as_secs_f64() / 3600.0
}

fn group_figures(matchers: &str, step_ms: i64) -> Vec<Figure> {
    let over_period = |operator: &str, name: &str| {
        format!("{operator} by (tenant, value) ({operator}_over_time({name}{matchers}[{step_ms}ms]))")
    };
    let interval_ms = Intervals::get().usage.as_millis();
    vec![
        Figure {
            name: "samples",
            query: over_period("sum", groups::SAMPLES),
            field: |row, _| &mut row.samples,
        },
        Figure {
            name: "series-hours",
            query: format!("{} * {}", over_period("sum", groups::SERIES), interval_hours()),
            field: |row, _| &mut row.series_hours,
        },
        Figure {
            name: "peak series",
            query: over_period("max", groups::TOTAL_SERIES),
            field: |row, _| &mut row.series,
        },
        // The totals lag behind by an interval.
        Figure {
            name: "peak series",
            query: format!(
                "sum by (tenant, value) (last_over_time({}{matchers}[{interval_ms}ms]))",
                groups::SERIES
            ),
            field: |row, _| &mut row.series,
        },
    ]
}

fn figures(matcher: &str, step_ms: i64) -> Vec<Figure> {
    let sum = |by: &str, name: &str| format!("sum by ({by}) (sum_over_time({name}{matcher}[{step_ms}ms]))");
    let series = format!("sum by (tenant) (saturn_usage_series{matcher})");
    vec![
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
            query: format!("{} * {}", sum("tenant", "saturn_usage_series"), interval_hours()),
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
