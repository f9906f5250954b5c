//! `saturnctl promql diff`: sends the same range queries to two servers and compares their results.
//!
//! The rules are those of Prometheus's compliance tester: label sets and timestamps must be equal, values
//! must agree within a relative 0.00001, and NaN equals NaN. A query that is expected to fail must fail on
//! both sides.

mod expand;
mod test;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use reqwest::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::{Api, Tenant, parse_header};
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::time::{self, DefaultRange, Range};
use expand::Expand;
use test::Test;

/// Largest relative difference of two values that count as equal.
const TOLERANCE: f64 = 0.00001;
/// The default range ends two minutes ago, because the newest samples may not have reached both servers.
const DEFAULT_RANGE: DefaultRange =
    DefaultRange { length: Duration::from_secs(600), age: Duration::from_secs(120) };

#[derive(Subcommand)]
pub(crate) enum PromqlCommand {
    /// Compare the answers of two servers to the queries of a file, by default over 10 minutes until 2 minutes ago.
    #[command(after_help = "\
Example:
  saturnctl promql diff --reference http://prometheus:9090 \\
      --queries queries.json --ignore-label replica --last 1h")]
    Diff(Diff),
    /// Run test scripts in the language of Prometheus's promqltest. Needs no server.
    Test(Test),
    /// Write out functions that stand for longer queries, such as anomaly_score. Needs no server.
    #[command(after_help = "\
Example:
  saturnctl promql expand 'anomaly_score(sum by (job) (rate(http_requests_total[5m]))) > 1'")]
    Expand(Expand),
}

#[derive(Args)]
pub(crate) struct Diff {
    /// HTTP address of the server whose answers count as right.
    #[arg(long, value_name = "URL")]
    reference: String,
    /// Header for that server, such as 'X-Scope-OrgID: payments'. Repeat it for further headers.
    #[arg(long, value_name = "HEADER", value_parser = parse_header)]
    reference_header: Vec<(HeaderName, HeaderValue)>,
    /// HTTP address of the server to test; without it, the node at --address, with your credentials.
    #[arg(long, value_name = "URL")]
    test: Option<String>,
    /// JSON file with a list of queries: [{"expr": "up"}, {"expr": "sum(", "fail": true}].
    #[arg(long, value_name = "FILE")]
    queries: PathBuf,
    /// Ignore this label in both answers, such as replica. Repeat it for further labels.
    #[arg(long = "ignore-label", value_name = "NAME")]
    ignored_labels: Vec<String>,
    #[command(flatten)]
    range: Range,
    /// Time between two points: 15s, 1m, or a number of seconds.
    #[arg(long, value_name = "DURATION", value_parser = time::step, default_value = "10s")]
    step: Duration,
    #[command(flatten)]
    tenant: Tenant,
}

#[derive(Debug, Deserialize)]
struct Query {
    expr: String,
    /// Whether the query is invalid and must be rejected.
    #[serde(default)]
    fail: bool,
}

/// The comparison of the two results of one query.
#[derive(Debug, Serialize)]
struct Verdict {
    expr: String,
    /// The first difference, or `None` if the results agree.
    difference: Option<String>,
    /// Whether both results are empty, which proves little.
    empty: bool,
}

pub(crate) async fn run(api: &Api, command: &PromqlCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        PromqlCommand::Diff(args) => diff(api, args, output).await,
        PromqlCommand::Test(args) => test::run(args, output),
        PromqlCommand::Expand(args) => expand::run(args, output),
    }
}

async fn diff(api: &Api, args: &Diff, output: Output) -> anyhow::Result<Exit> {
    let text = std::fs::read_to_string(&args.queries)
        .with_context(|| format!("cannot read {}", args.queries.display()))?;
    let queries: Vec<Query> = serde_json::from_str(&text)
        .with_context(|| format!("{} is not a JSON list of queries", args.queries.display()))?;
    let reference = Api::foreign(&args.reference, &args.reference_header)?;
    let other = args.test.as_ref().map(|address| Api::foreign(address, &[])).transpose()?;
    let test = other.as_ref().unwrap_or(api);
    let (start, end) = args.range.bounds_ms(&DEFAULT_RANGE)?;
    // Align the range, because VictoriaMetrics and Mimir move result timestamps to multiples of the step.
    let past_step = if args.range.is_relative() { start.rem_euclid(time::millis(args.step)) } else { 0 };
    let (start, end) = (start - past_step, end - past_step);
    let mut verdicts = Vec::new();
    for query in queries {
        let form = [
            ("query", query.expr.clone()),
            ("start", time::unix_seconds(start)),
            ("end", time::unix_seconds(end)),
            ("step", args.step.as_secs_f64().to_string()),
        ];
        let wanted = reference.query("/api/v1/query_range", None, &form).await;
        let got = test.query("/api/v1/query_range", args.tenant.name(), &form).await;
        let empty = [&wanted, &got]
            .iter()
            .all(|answer| answer.as_ref().is_ok_and(|answer| answer.data["result"][0].is_null()));
        let difference = match (wanted, got) {
            (Ok(_), Ok(_)) if query.fail => Some("both servers answer, but the query should fail".to_owned()),
            (Ok(wanted), Ok(got)) => {
                compare(&wanted.data["result"], &got.data["result"], &args.ignored_labels)
            }
            (Err(_), Err(_)) if query.fail => None,
            (Err(e), Err(_)) => Some(format!("the query fails on both servers: {e:#}")),
            (Err(e), Ok(_)) => Some(format!("the query fails only on the reference: {e:#}")),
            (Ok(_), Err(e)) => Some(format!("the query fails only on the tested server: {e:#}")),
        };
        verdicts.push(Verdict { expr: query.expr, difference, empty });
    }
    output.print(&verdicts, |verdicts| describe(verdicts))?;
    let agree = verdicts.iter().all(|verdict| verdict.difference.is_none());
    Ok(if agree { Exit::Success } else { Exit::Problem })
}

fn describe(verdicts: &[Verdict]) -> String {
    let differing = verdicts.iter().filter_map(|verdict| Some((&verdict.expr, verdict.difference.as_ref()?)));
    let lines: Vec<String> =
        differing.map(|(expr, difference)| format!("DIFFERS  {expr}\n         {difference}\n")).collect();
    let agreeing = verdicts.len() - lines.len();
    let empty = verdicts.iter().filter(|verdict| verdict.empty);
    let empty: String = empty.map(|verdict| format!("EMPTY    {}\n", verdict.expr)).collect();
    format!("{empty}{}{agreeing} of {} queries agree.\n", lines.concat(), verdicts.len())
}

/// A series of a matrix: its labels and its samples, floats before histograms.
type Series<'a> = (String, Vec<&'a Value>);

/// The first difference between two matrices, if there is one. The order of series is ignored.
fn compare(wanted: &Value, got: &Value, ignored_labels: &[String]) -> Option<String> {
    let (wanted, mut got) = (by_labels(wanted, ignored_labels), by_labels(got, ignored_labels));
    if wanted.len() != got.len() {
        return Some(format!("{} series, expected {}", got.len(), wanted.len()));
    }
    for (index, (labels, points)) in wanted.iter().enumerate() {
        // Without the ignored labels, several series may have the same label set; any of them may match.
        let mut alike = got[index..].iter().take_while(|(other, _)| other == labels);
        match alike.position(|(_, other)| same_points(points, other)) {
            Some(offset) => got.swap(index, index + offset),
            None => return Some(difference(&wanted[index], &got[index])),
        }
    }
    None
}

fn difference((wanted_labels, wanted): &Series<'_>, (got_labels, got): &Series<'_>) -> String {
    if wanted_labels != got_labels {
        return format!("series {got_labels}, expected {wanted_labels}");
    }
    if wanted.len() != got.len() {
        return format!("{} samples of {got_labels}, expected {}", got.len(), wanted.len());
    }
    let differing = wanted.iter().zip(got).find(|(wanted, got)| !same(wanted, got));
    let (wanted, got) = differing.expect("series that agree are not described");
    format!("{got} of {got_labels}, expected {wanted}")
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

fn same_points(wanted: &[&Value], got: &[&Value]) -> bool {
    wanted.len() == got.len() && wanted.iter().zip(got).all(|(wanted, got)| same(wanted, got))
}

/// Whether two samples, or parts of them, agree. Sample values are strings; timestamps and bucket kinds are
/// numbers, and must be equal.
fn same(wanted: &Value, got: &Value) -> bool {
    match (wanted, got) {
        (Value::String(wanted), Value::String(got)) => match (wanted.parse(), got.parse()) {
            (Ok(wanted), Ok(got)) => same_value(wanted, got),
            _ => wanted == got,
        },
        (Value::Number(wanted), Value::Number(got)) => wanted.as_f64() == got.as_f64(),
        (Value::Array(wanted), Value::Array(got)) => {
            wanted.len() == got.len() && wanted.iter().zip(got).all(|(wanted, got)| same(wanted, got))
        }
        (Value::Object(wanted), Value::Object(got)) => {
            wanted.len() == got.len()
                && wanted.iter().all(|(key, value)| got.get(key).is_some_and(|other| same(value, other)))
        }
        _ => wanted == got,
    }
}

fn same_value(wanted: f64, got: f64) -> bool {
    let both_finite = wanted.is_finite() && got.is_finite();
    let within = (wanted - got).abs() <= TOLERANCE * wanted.abs().min(got.abs());
    wanted == got || (wanted.is_nan() && got.is_nan()) || (both_finite && within)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn differences_are_named() {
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
    fn ignored_labels_count_for_nothing() {
        let series = |replica: &str, value: &str| json!({"metric": {"a": "1", "replica": replica}, "values": [[1, value]]});
        let (wanted, got) =
            (json!([series("x", "1"), series("y", "2")]), json!([series("v", "2"), series("w", "1")]));
        assert!(compare(&wanted, &got, &[]).is_some());
        assert_eq!(compare(&wanted, &got, &["replica".to_owned()]), None);
        let other = json!([series("v", "2"), series("w", "3")]);
        assert!(compare(&wanted, &other, &["replica".to_owned()]).is_some());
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
