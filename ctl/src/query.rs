//! `saturnctl query`: runs instant and range queries in PromQL.

pub(crate) mod changes;
mod explain;
mod running;
pub(crate) mod series;
mod top;

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde_json::Value;

use crate::api::{ApiClient, Envelope, PartialArg, TenantArg};
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_stderr};
use crate::terminal::plot;
use crate::time::{self, DefaultRange, RangeArgs, Time};

#[derive(Subcommand)]
pub(crate) enum QueryCommand {
    /// Run an instant query, by default at the current time.
    Instant(InstantQuery),
    /// Run a range query, by default over the last hour.
    #[command(after_help = "\
Examples:
  saturnctl query range 'rate(http_requests_total[5m])' --last 6h
  saturnctl query range up --start now-2d --end now-1d --step 1h")]
    Range(RangeQuery),
    /// Estimate how many series and samples a range query reads, and how long it takes, without running it.
    #[command(after_help = "\
Example:
  saturnctl query explain 'sum by (job) (rate(http_requests_total[5m]))' --last 7d")]
    Explain(explain::ExplainArgs),
    /// Rank the label values and metrics that explain a change in a query's result.
    Changes(changes::Args),
    /// List the running queries on all nodes, longest-running first.
    Running,
    /// List recent and slow queries on all nodes, sorted by time, duration or samples read.
    #[command(after_help = "\
Example:
  saturnctl query log --sort samples --limit 5")]
    Log(running::LogArgs),
    /// Rank the queries of all nodes by their total cost.
    #[command(after_help = "\
Example:
  saturnctl query top --sort samples --last 1h --tenant payments")]
    Top(top::TopArgs),
    /// Cancel a running query.
    Kill {
        /// Query ID, as shown by `saturnctl query running`.
        #[arg(value_name = "ID")]
        id: String,
    },
}

#[derive(Args)]
pub(crate) struct InstantQuery {
    /// PromQL expression.
    query: String,
    /// Evaluation time: -5m, now-5m, 1767225600 (Unix seconds) or 2026-01-01T00:00:00Z.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    time: Option<Time>,
    /// Print a trace of the query across all nodes to standard error. Spans can overlap in time.
    #[arg(long)]
    trace: bool,
    /// Query these regions: names separated by commas, or '*' for all. Series get the label __region__.
    #[arg(long, value_name = "NAME")]
    regions: Option<String>,
    #[command(flatten)]
    partial: PartialArg,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Args)]
pub(crate) struct RangeQuery {
    /// PromQL expression.
    query: String,
    #[command(flatten)]
    range: RangeArgs,
    /// Query resolution step: 15s, 1m, or a number of seconds. The default gives up to 250 points.
    #[arg(long, value_name = "DURATION", value_parser = time::step)]
    step: Option<Duration>,
    /// Draw a graph or list the values. Defaults to a graph on a terminal, and to values otherwise.
    #[arg(long = "as", value_name = "FORMAT", value_enum)]
    form: Option<RangeFormat>,
    /// Print a trace of the query across all nodes to standard error. Spans can overlap in time.
    #[arg(long)]
    trace: bool,
    /// Query these regions: names separated by commas, or '*' for all. Series get the label __region__.
    #[arg(long, value_name = "NAME")]
    regions: Option<String>,
    #[command(flatten)]
    partial: PartialArg,
    #[command(flatten)]
    tenant: TenantArg,
}

/// How the result of a range query is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum RangeFormat {
    Graph,
    Values,
}

pub(crate) async fn run(api: &ApiClient, command: &QueryCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        QueryCommand::Instant(args) => instant(api, args, output).await,
        QueryCommand::Range(args) => range(api, args, output).await,
        QueryCommand::Explain(args) => explain::run(api, args, output).await,
        QueryCommand::Changes(args) => changes::run(api, args, output).await,
        QueryCommand::Running => running::running(api, output).await,
        QueryCommand::Log(args) => running::log(api, args, output).await,
        QueryCommand::Top(args) => top::run(api, args, output).await,
        QueryCommand::Kill { id } => running::kill(api, id).await,
    }
}

async fn instant(api: &ApiClient, args: &InstantQuery, output: Output) -> anyhow::Result<Exit> {
    let mut form = vec![("query", args.query.clone())];
    form.extend(args.time.map(|time| ("time", time::unix_seconds(time.unix_ms(time::now_ms())))));
    form.extend(args.trace.then(|| ("trace", "1".to_owned())));
    form.extend(args.regions.clone().map(|regions| ("regions", regions)));
    form.extend(args.partial.parameter());
    let response = api.query("/api/v1/query", args.tenant.name(), &form).await?;
    show(&response, &args.tenant, output, describe)
}

async fn range(api: &ApiClient, args: &RangeQuery, output: Output) -> anyhow::Result<Exit> {
    let bounds = args.range.bounds_ms(&DefaultRange::LAST_HOUR)?;
    let step = args.step.unwrap_or_else(|| time::default_step(bounds));
    let mut form = vec![
        ("query", args.query.clone()),
        ("start", time::unix_seconds(bounds.0)),
        ("end", time::unix_seconds(bounds.1)),
        ("step", step.as_secs_f64().to_string()),
    ];
    form.extend(args.trace.then(|| ("trace", "1".to_owned())));
    form.extend(args.regions.clone().map(|regions| ("regions", regions)));
    form.extend(args.partial.parameter());
    let response = api.query("/api/v1/query_range", args.tenant.name(), &form).await?;
    let default = if std::io::stdout().is_terminal() { RangeFormat::Graph } else { RangeFormat::Values };
    let describe = match args.form.unwrap_or(default) {
        RangeFormat::Graph => graph,
        RangeFormat::Values => describe,
    };
    show(&response, &args.tenant, output, describe)
}

/// Draws a graph of the series. Native histograms cannot be drawn, so they are listed instead.
fn graph(data: &Value) -> String {
    let line = |one: &Value| {
        let number = |text: &Value| text.as_str().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN);
        let values = one["values"].as_array().into_iter().flatten();
        let points = values.filter_map(|point| Some((point[0].as_f64()?, number(&point[1])))).collect();
        plot::Line { name: series(&one["metric"]), points }
    };
    let lines: Vec<_> = data["result"].as_array().into_iter().flatten().map(line).collect();
    plot::draw(&lines).unwrap_or_else(|| describe(data))
}

/// Prints the result of a query, and its warnings, infos and trace on standard error.
pub(crate) fn show(
    response: &Envelope,
    tenant: &TenantArg,
    output: Output,
    describe: fn(&Value) -> String,
) -> anyhow::Result<Exit> {
    response.warnings.iter().for_each(|warning| print_stderr(&format!("warning: {warning}\n")));
    response.infos.iter().for_each(|info| print_stderr(&format!("info: {info}\n")));
    print_stderr(&spans(&response.trace, 0));
    let text = describe(&response.data);
    if text.is_empty() {
        let tenant_name = tenant.name().map_or_else(
            || "the node's default tenant; select another with --tenant".to_owned(),
            |name| format!("tenant {name}"),
        );
        print_stderr(&format!("no data for {tenant_name}\n"));
    }
    output.print(&response.data, |_| text)?;
    Ok(if response.is_incomplete { Exit::Incomplete } else { Exit::Success })
}

/// Formats a trace with one line per span, each below its parent.
fn spans(trace: &Value, depth: usize) -> String {
    let Some(text) = trace["message"].as_str() else { return String::new() };
    let ms = trace["duration_msec"].as_f64().unwrap_or_default();
    let own = format!("{ms:>9.1} ms  {:1$}{text}\n", "", 2 * depth);
    let parts = trace["children"].as_array().into_iter().flatten();
    own + &parts.map(|part| spans(part, depth + 1)).collect::<String>()
}

/// One line per sample, as promtool prints them: `series => value @[time]`.
fn describe(data: &Value) -> String {
    let result = &data["result"];
    match data["resultType"].as_str() {
        Some("scalar" | "string") => format!("{}\n", point(result)),
        Some("vector") => {
            let line = |s: &Value| format!("{} => {}\n", series(&s["metric"]), points(s));
            result.as_array().into_iter().flatten().map(line).collect()
        }
        _ => {
            let block = |s: &Value| format!("{} =>\n{}\n", series(&s["metric"]), points(s));
            result.as_array().into_iter().flatten().map(block).collect()
        }
    }
}

/// The samples of a series, one per line: floats, then native histograms.
fn points(series: &Value) -> String {
    let listed = ["values", "histograms"].iter().filter_map(|key| series[key].as_array()).flatten();
    let single = ["value", "histogram"].iter().filter_map(|key| series.get(key));
    let lines: Vec<String> = listed.chain(single).map(point).collect();
    lines.join("\n")
}

fn point(point: &Value) -> String {
    let value = match &point[1] {
        Value::String(number) => number.clone(),
        histogram => self::histogram(histogram),
    };
    format!("{value} @[{}]", point[0])
}

/// A native histogram as promtool prints it: `{count:3, sum:4.5, (1,2]:3}`.
fn histogram(histogram: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut parts =
        vec![format!("count:{}", text(&histogram["count"])), format!("sum:{}", text(&histogram["sum"]))];
    for bucket in histogram["buckets"].as_array().into_iter().flatten() {
        // The boundary rule says which bounds are inclusive.
        let (open, close) = match bucket[0].as_u64() {
            Some(0) => ('(', ']'),
            Some(1) => ('[', ')'),
            Some(2) => ('(', ')'),
            _ => ('[', ']'),
        };
        let (lower, upper, count) = (text(&bucket[1]), text(&bucket[2]), text(&bucket[3]));
        parts.push(format!("{open}{lower},{upper}{close}:{count}"));
    }
    format!("{{{}}}", parts.join(", "))
}

/// Formats a series as a selector that matches it.
pub(crate) fn series(metric: &Value) -> String {
    let name = metric["__name__"].as_str().unwrap_or_default();
    let (before, quoted) =
        if is_plain(name) { (name, None) } else { ("", Some(metric["__name__"].to_string())) };
    let labels = metric.as_object().into_iter().flatten().filter(|(name, _)| *name != "__name__");
    let pair = |(name, value): (&String, &Value)| {
        if is_plain(name) {
            format!("{name}={value}")
        } else {
            format!("{}={value}", Value::from(name.as_str()))
        }
    };
    let pairs: Vec<String> = quoted.into_iter().chain(labels.map(pair)).collect();
    format!("{before}{{{}}}", pairs.join(", "))
}

/// Whether a name needs no quotes in PromQL.
fn is_plain(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b':';
    name.bytes().all(allowed) && !name.starts_with(|first: char| first.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_trace_is_a_tree() {
        let part = json!({"duration_msec": 2.25, "message": "b: Select"});
        let trace = json!({"duration_msec": 12.0, "message": "a: query", "children": [part]});
        assert_eq!(spans(&trace, 0), "     12.0 ms  a: query\n      2.2 ms    b: Select\n");
        assert_eq!(spans(&Value::Null, 0), "");
    }

    #[test]
    fn prints_like_promtool() {
        let vector = json!({"resultType": "vector", "result": [
            {"metric": {"__name__": "up", "job": "a"}, "value": [1.5, "1"]}]});
        assert_eq!(describe(&vector), "up{job=\"a\"} => 1 @[1.5]\n");
        let matrix = json!({"resultType": "matrix", "result": [
            {"metric": {}, "values": [[1, "1"], [2, "NaN"]]}]});
        assert_eq!(describe(&matrix), "{} =>\n1 @[1]\nNaN @[2]\n");
        let scalar = json!({"resultType": "scalar", "result": [4, "2"]});
        assert_eq!(describe(&scalar), "2 @[4]\n");
    }

    #[test]
    fn names_are_quoted_where_promql_needs_it() {
        assert_eq!(series(&json!({"__name__": "http.hits", "a.b": "1"})), r#"{"http.hits", "a.b"="1"}"#);
        assert_eq!(series(&json!({"__name__": "a:b", "c": "1"})), r#"a:b{c="1"}"#);
        assert_eq!(series(&json!({})), "{}");
    }

    #[test]
    fn native_histograms_are_printed() {
        let histogram =
            json!({"count": "4", "sum": "2.5", "buckets": [[3, "-0.001", "0.001", "1"], [0, "2", "4", "3"]]});
        let text = "{count:4, sum:2.5, [-0.001,0.001]:1, (2,4]:3} @[7]";
        let vector = json!({"resultType": "vector", "result": [{"metric": {}, "histogram": [7, histogram]}]});
        assert_eq!(describe(&vector), format!("{{}} => {text}\n"));
        let matrix =
            json!({"resultType": "matrix", "result": [{"metric": {}, "histograms": [[7, histogram]]}]});
        assert_eq!(describe(&matrix), format!("{{}} =>\n{text}\n"));
    }
}
