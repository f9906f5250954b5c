//! `saturnctl promql diff`: sends the same range queries to two servers and compares their results.
//!
//! The rules are those of Prometheus's compliance tester: label sets and timestamps must be equal, values
//! must agree within a relative 0.00001, and NaN equals NaN. A query that is expected to fail must fail on
//! both sides.

mod expand;
mod sources;
mod test;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use reqwest::header::{HeaderName, HeaderValue};
use saturn_dashboards::QueryWindow;
use serde::Serialize;
use serde_json::Value;

use crate::api::{ApiClient, TenantArg, parse_header};
use crate::terminal::escape;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_error};
use crate::time::{self, DefaultRange, RangeArgs};
use crate::tls_files::TlsFiles;
use expand::ExpandArgs;
use sources::QuerySources;
use test::TestArgs;

/// Largest relative difference of two values that count as equal.
const TOLERANCE: f64 = 0.00001;
const DEFAULT_STEP: Duration = Duration::from_secs(10);
/// The most steps that Prometheus accepts.
const STEPS_MAX: i64 = 11_000;
/// The default range ends two minutes ago, because the newest samples may not have reached both servers.
const DEFAULT_RANGE: DefaultRange =
    DefaultRange { length: Duration::from_secs(600), age: Duration::from_secs(120) };

#[derive(Subcommand)]
pub(crate) enum PromqlCommand {
    /// Run queries on two servers and compare the results. By default, covers the 10 minutes that
    /// ended 2 minutes ago.
    #[command(after_help = "\
Labels and timestamps must be equal. Values may differ by a relative error of 0.00001.
Without --queries, --rules or --dashboards, the queries of the tenant's rules and dashboards are compared.

Examples:
  saturnctl promql diff --reference http://prometheus:9090 --last 1y
  saturnctl promql diff --reference http://prometheus:9090 \\
    --queries queries.json --ignore-label replica --last 1h")]
    Diff(Box<DiffArgs>),
    /// Run test scripts in Prometheus's promqltest format. Needs no server.
    Test(TestArgs),
    /// Print a query with functions such as anomaly_score expanded to standard PromQL. Needs no server.
    #[command(after_help = "\
Example:
  saturnctl promql expand 'anomaly_score(sum by (job) (rate(http_requests_total[5m]))) > 1'")]
    Expand(ExpandArgs),
}

#[derive(Args)]
pub(crate) struct DiffArgs {
    /// HTTP address of the reference server.
    #[arg(long, value_name = "URL")]
    reference: String,
    /// Header to send to the reference server, such as 'X-Scope-OrgID: payments'. Repeatable.
    #[arg(long, value_name = "HEADER", value_parser = parse_header)]
    reference_header: Vec<(HeaderName, HeaderValue)>,
    /// PEM file with the CA certificate of the servers at --reference and --test, if the system does not trust it.
    #[arg(long, value_name = "FILE")]
    reference_ca_file: Option<PathBuf>,
    /// PEM file with a client certificate for the servers at --reference and --test.
    #[arg(long, value_name = "FILE")]
    reference_client_cert_file: Option<PathBuf>,
    /// PEM file with the private key of that certificate, unless the same file has both.
    #[arg(long, value_name = "FILE")]
    reference_client_key_file: Option<PathBuf>,
    /// HTTP address of the server to test. Defaults to the node at --address, with your credentials.
    #[arg(long, value_name = "URL")]
    test: Option<String>,
    #[command(flatten)]
    sources: QuerySources,
    /// Label to ignore in both results, such as replica. Repeatable.
    #[arg(long = "ignore-label", value_name = "NAME")]
    ignored_labels: Vec<String>,
    #[command(flatten)]
    range: RangeArgs,
    /// Query resolution step: 15s, 1m, or a number of seconds. Defaults to 10s, or more for a long range.
    #[arg(long, value_name = "DURATION", value_parser = time::step)]
    step: Option<Duration>,
    #[command(flatten)]
    tenant: TenantArg,
}

/// The comparison of the two results of one query.
#[derive(Debug, Serialize)]
#[serde(rename = "Verdict")]
struct Comparison {
    expr: String,
    /// The rule or dashboard that has the query.
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
    /// The first difference, or `None` if the results agree.
    difference: Option<String>,
    /// Whether both results are empty, which proves little.
    empty: bool,
}

pub(crate) async fn run(api: &ApiClient, command: &PromqlCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        PromqlCommand::Diff(args) => diff(api, args, output).await,
        PromqlCommand::Test(args) => test::run(args, output),
        PromqlCommand::Expand(args) => expand::run(args, output),
    }
}

async fn diff(api: &ApiClient, args: &DiffArgs, output: Output) -> anyhow::Result<Exit> {
    let tls = TlsFiles {
        flag_prefix: "reference-",
        ca: args.reference_ca_file.as_deref(),
        client_cert: args.reference_client_cert_file.as_deref(),
        client_key: args.reference_client_key_file.as_deref(),
    };
    let reference = tls.client(&args.reference, &args.reference_header)?;
    let other = args.test.as_ref().map(|address| tls.client(address, &[])).transpose()?;
    let test = other.as_ref().unwrap_or(api);
    let (start, end) = args.range.bounds_ms(&DEFAULT_RANGE)?;
    let step = args.step.unwrap_or_else(|| default_step(start, end));
    // Align the range, because VictoriaMetrics and Mimir move result timestamps to multiples of the step.
    let past_step = if args.range.is_relative() { start.rem_euclid(time::millis(step)) } else { 0 };
    let (start, end) = (start - past_step, end - past_step);

    let window = QueryWindow { range_ms: end - start, step_ms: time::millis(step) };
    let queries = args.sources.read(api, args.tenant.name(), window).await?;
    let mut comparisons = Vec::new();
    for query in queries {
        let form = |expr: &str| {
            [
                ("query", expr.to_owned()),
                ("start", time::unix_seconds(start)),
                ("end", time::unix_seconds(end)),
                ("step", step.as_secs_f64().to_string()),
            ]
        };
        let reference_expr = query.reference_expr.as_ref().unwrap_or(&query.expr);
        let expected = reference.query("/api/v1/query_range", None, &form(reference_expr)).await;
        let got = test.query("/api/v1/query_range", args.tenant.name(), &form(&query.expr)).await;

        let ignored_labels = [&args.ignored_labels[..], &query.ignored_labels].concat();
        let empty = [&expected, &got]
            .iter()
            .all(|response| response.as_ref().is_ok_and(|response| response.data["result"][0].is_null()));
        let difference = match (expected, got) {
            (Ok(_), Ok(_)) if query.fail => {
                Some("the query succeeds on both servers, but is expected to fail".to_owned())
            }
            (Ok(expected), Ok(got)) => {
                compare(&expected.data["result"], &got.data["result"], &ignored_labels)
            }
            (Err(_), Err(_)) if query.fail => None,
            (Err(e), Err(_)) => Some(format!("the query fails on both servers: {e:#}")),
            (Err(e), Ok(_)) => Some(format!("the query fails only on the reference: {e:#}")),
            (Ok(_), Err(e)) => Some(format!("the query fails only on the tested server: {e:#}")),
        };
        comparisons.push(Comparison { expr: query.expr, source: query.source, difference, empty });
    }
    output.print(&comparisons, |comparisons| describe(comparisons))?;
    if comparisons.iter().any(|comparison| comparison.difference.is_some()) {
        return Ok(Exit::Problem);
    }
    if comparisons.iter().all(|comparison| comparison.empty) {
        print_error(
            "nothing was compared: no query returned data. Check the tenant, the time range and the queries",
        );
        return Ok(Exit::Problem);
    }
    Ok(Exit::Success)
}

fn default_step(start_ms: i64, end_ms: i64) -> Duration {
    if (end_ms - start_ms) / time::millis(DEFAULT_STEP) <= STEPS_MAX {
        return DEFAULT_STEP;
    }
    time::default_step((start_ms, end_ms))
}

impl Comparison {
    fn title(&self) -> String {
        match &self.source {
            Some(source) => escape::line(&format!("{source}: {}", self.expr)),
            None => self.expr.clone(),
        }
    }
}

fn describe(comparisons: &[Comparison]) -> String {
    let differing = comparisons
        .iter()
        .filter_map(|comparison| Some((comparison.title(), comparison.difference.as_ref()?)));
    let lines: Vec<String> =
        differing.map(|(expr, difference)| format!("DIFFERS  {expr}\n         {difference}\n")).collect();
    let empty = comparisons.iter().filter(|comparison| comparison.empty && comparison.difference.is_none());
    let empty: Vec<String> = empty.map(|comparison| format!("EMPTY    {}\n", comparison.title())).collect();
    let agreeing = comparisons.len() - lines.len() - empty.len();
    let rest =
        if empty.is_empty() { String::new() } else { format!(", and {} returned no data", empty.len()) };
    format!("{}{}{agreeing} of {} queries agree{rest}.\n", empty.concat(), lines.concat(), comparisons.len())
}

/// A series of a matrix: its labels and its samples, floats before histograms.
type Series<'a> = (String, Vec<&'a Value>);

/// The first difference between two matrices, if there is one. The order of series is ignored.
fn compare(expected: &Value, got: &Value, ignored_labels: &[String]) -> Option<String> {
    let (expected, mut got) = (by_labels(expected, ignored_labels), by_labels(got, ignored_labels));
    if expected.len() != got.len() {
        return Some(format!("{} series, expected {}", got.len(), expected.len()));
    }
    for (index, (labels, points)) in expected.iter().enumerate() {
        // Without the ignored labels, several series may have the same label set; any of them may match.
        let mut alike = got[index..].iter().take_while(|(other, _)| other == labels);
        match alike.position(|(_, other)| same_points(points, other)) {
            Some(offset) => got.swap(index, index + offset),
            None => return Some(difference(&expected[index], &got[index])),
        }
    }
    None
}

fn difference((expected_labels, expected): &Series<'_>, (got_labels, got): &Series<'_>) -> String {
    if expected_labels != got_labels {
        return format!("series {got_labels}, expected {expected_labels}");
    }
    if expected.len() != got.len() {
        return format!("{} samples of {got_labels}, expected {}", got.len(), expected.len());
    }
    let differing = expected.iter().zip(got).find(|(expected, got)| !same(expected, got));
    let (expected, got) = differing.expect("series that agree are not described");
    format!("{got} of {got_labels}, expected {expected}")
}

/// The series of a matrix, sorted by their labels without the ignored ones.
fn by_labels<'a>(matrix: &'a Value, ignored_labels: &[String]) -> Vec<Series<'a>> {
    let series = |one: &'a Value| {
        let mut labels = one["metric"].clone();
        if let Some(labels) = labels.as_object_mut() {
            labels.retain(|name, _| !ignored_labels.contains(name));
        }
        let points = ["values", "histograms"].iter().filter_map(|key| one[key].as_array()).flatten();
        // serde_json's maps are sorted by key, so equal label sets print alike.
        (labels.to_string(), points.collect())
    };
    let mut all: Vec<Series<'a>> = matrix.as_array().into_iter().flatten().map(series).collect();
    all.sort_by(|a, b| a.0.cmp(&b.0));
    all
}

fn same_points(expected: &[&Value], got: &[&Value]) -> bool {
    expected.len() == got.len() && expected.iter().zip(got).all(|(expected, got)| same(expected, got))
}

/// Whether two samples, or parts of them, agree. Sample values are strings; timestamps and bucket kinds are
/// numbers, and must be equal.
fn same(expected: &Value, got: &Value) -> bool {
    match (expected, got) {
        (Value::String(expected), Value::String(got)) => match (expected.parse(), got.parse()) {
            (Ok(expected), Ok(got)) => same_value(expected, got),
            _ => expected == got,
        },
        (Value::Number(expected), Value::Number(got)) => expected.as_f64() == got.as_f64(),
        (Value::Array(expected), Value::Array(got)) => {
            expected.len() == got.len() && expected.iter().zip(got).all(|(expected, got)| same(expected, got))
        }
        (Value::Object(expected), Value::Object(got)) => {
            expected.len() == got.len()
                && expected.iter().all(|(key, value)| got.get(key).is_some_and(|other| same(value, other)))
        }
        _ => expected == got,
    }
}

fn same_value(expected: f64, got: f64) -> bool {
    let both_finite = expected.is_finite() && got.is_finite();
    let within = (expected - got).abs() <= TOLERANCE * expected.abs().min(got.abs());
    expected == got || (expected.is_nan() && got.is_nan()) || (both_finite && within)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_default_step_grows_only_where_servers_would_reject_it() {
        const DAY_MS: i64 = 86_400_000;
        assert_eq!(default_step(0, DAY_MS), DEFAULT_STEP);
        for days in [2, 365, 3650] {
            assert!(days * DAY_MS / time::millis(default_step(0, days * DAY_MS)) <= STEPS_MAX);
        }
    }

    #[test]
    fn differences_are_reported() {
        let a = json!([{"metric": {"a": "1"}, "values": [[1, "1"], [2, "NaN"]]}, {"metric": {}, "values": [[1, "2"]]}]);
        let reordered = json!([{"metric": {}, "values": [[1, "2.000001"]]}, {"metric": {"a": "1"}, "values": [[1, "1"], [2, "NaN"]]}]);
        assert_eq!(compare(&a, &reordered, &[]), None);
        let other_value = json!([{"metric": {"a": "1"}, "values": [[1, "1.1"], [2, "NaN"]]}, {"metric": {}, "values": [[1, "2"]]}]);
        assert_eq!(
            compare(&a, &other_value, &[]).expect("differs"),
            r#"[1,"1.1"] of {"a":"1"}, expected [1,"1"]"#
        );
        assert_eq!(compare(&a, &json!([]), &[]).expect("differs"), "0 series, expected 2");
    }

    #[test]
    fn ignored_labels_do_not_affect_the_comparison() {
        let series = |replica: &str, value: &str| json!({"metric": {"a": "1", "replica": replica}, "values": [[1, value]]});
        let (expected, got) =
            (json!([series("x", "1"), series("y", "2")]), json!([series("v", "2"), series("w", "1")]));
        assert!(compare(&expected, &got, &[]).is_some());
        assert_eq!(compare(&expected, &got, &["replica".to_owned()]), None);
        let other = json!([series("v", "2"), series("w", "3")]);
        assert!(compare(&expected, &other, &["replica".to_owned()]).is_some());
    }

    #[test]
    fn native_histograms_are_compared() {
        let matrix = |count: &str| {
            let histogram = json!({"count": count, "sum": "1.5", "buckets": [[0, "1", "2", count]]});
            json!([{"metric": {}, "histograms": [[1, histogram]]}])
        };
        assert_eq!(compare(&matrix("3"), &matrix("3.000001"), &[]), None);
        assert!(compare(&matrix("3"), &matrix("4"), &[]).is_some());
    }

    #[test]
    fn infinities_and_signs_count() {
        assert!(same_value(f64::INFINITY, f64::INFINITY));
        assert!(!same_value(f64::INFINITY, f64::NEG_INFINITY));
        assert!(!same_value(1.0, -1.0));
        assert!(!same_value(0.0, 1e-9));
    }
}
