//! The queries that benchmarks run against a [`Fleet`](saturn_benches::Fleet): dashboard panels, the query shapes
//! of the TSBS DevOps suite, and listings.

use BenchQuery::{Instant, List, PastList, Range};

/// A benchmarked query.
#[derive(Clone, Copy)]
pub(crate) enum BenchQuery {
    /// Range query over the whole time range. `$w` stands for the window that Grafana uses for
    /// `$__rate_interval`.
    Range(&'static str),
    /// Instant query at the end of the time range.
    Instant(&'static str),
    /// Listing request over the whole time range: the path, and its other parameters.
    List(&'static str, &'static [(&'static str, &'static str)]),
    /// The same over the first half of the time range.
    PastList(&'static str, &'static [(&'static str, &'static str)]),
}

/// How the selectors of successive requests relate.
#[derive(Clone, Copy)]
pub(crate) enum Selectors {
    /// They are the same, as when a dashboard is refreshed.
    Repeated,
    /// This is the one with this number, among selectors that all differ. The fleet has at least [`HOSTS_MIN`] hosts.
    Fresh(usize),
}

pub(crate) const HOSTS_MIN: usize = 256;

impl Selectors {
    /// Replaces the variables of a query: `$host` by an instance, and `$eight` by a pattern for eight. `$new` is a
    /// matcher and `$or` an alternative of a pattern, which change no result.
    pub(crate) fn expand(self, text: &str) -> String {
        let [host, eight, new, or] = match self {
            Self::Repeated => ["10.0.0.3:9100", r"10\\.0\\.0\\.[1-8]:9100", "", ""].map(String::from),
            Self::Fresh(number) => {
                let host = |at: usize| format!("10.0.0.{}:9100", (number + 31 * at) % HOSTS_MIN);
                let eight = Vec::from_iter((0..8).map(|at| host(at).replace('.', r"\\."))).join("|");
                [
                    host(0),
                    format!("({eight})"),
                    format!(r#"job!="other-{number}""#),
                    format!("|other-{number}"),
                ]
            }
        };
        text.replace("$host", &host).replace("$eight", &eight).replace("$new", &new).replace("$or", &or)
    }
}

const SERIES_BY_REGEX: &[(&str, &str)] =
    &[("match[]", r#"node_cpu_seconds_total{instance=~"10.0.0.1.*$or",mode=~"id.*"}"#)];

/// In the TSBS shapes, the application metrics stand for its CPU gauges. PromQL rejects a range function over
/// several metrics with the same labels, so those shapes use the CPU modes or an instant selector.
pub(crate) const QUERIES: [(&str, BenchQuery); 26] = [
    ("`sum by (mode) (rate(cpu[5m]))`", Range("sum by (mode) (rate(node_cpu_seconds_total{$new}[5m]))")),
    (
        "`histogram_quantile`",
        Range("histogram_quantile(0.9, sum by (le) (rate(http_request_duration_seconds_bucket{$new}[$w])))"),
    ),
    (
        "`topk` of hosts",
        Range("topk(5, sum by (instance) (rate(node_network_receive_bytes_total{$new}[$w])))"),
    ),
    (
        "Memory ratio join",
        Instant("node_memory_MemAvailable_bytes{$new} / on (instance) node_memory_MemTotal_bytes{$new}"),
    ),
    ("`up == 0`", Instant("up{$new} == 0")),
    ("One series", Range(r#"up{instance="$host"}"#)),
    ("TSBS single-groupby-1-1-1", Range(r#"max(max_over_time(app_metric_0{instance="$host"}[$w]))"#)),
    ("TSBS single-groupby-1-8-1", Range(r#"max(max_over_time(app_metric_0{instance=~"$eight"}[$w]))"#)),
    (
        "TSBS single-groupby-5-1-1",
        Range(r#"max by (__name__) ({__name__=~"app_metric_[0-4]",instance="$host"})"#),
    ),
    (
        "TSBS single-groupby-5-8-1",
        Range(r#"max by (__name__) ({__name__=~"app_metric_[0-4]",instance=~"$eight"})"#),
    ),
    (
        "TSBS cpu-max-all-1",
        Range(r#"max by (mode) (max_over_time(node_cpu_seconds_total{instance="$host"}[$w]))"#),
    ),
    (
        "TSBS cpu-max-all-8",
        Range(r#"max by (mode) (max_over_time(node_cpu_seconds_total{instance=~"$eight"}[$w]))"#),
    ),
    ("TSBS double-groupby-1", Range("avg by (instance) (avg_over_time(app_metric_0{$new}[$w]))")),
    ("TSBS double-groupby-5", Range(r#"avg by (__name__, instance) ({__name__=~"app_metric_[0-4]",$new})"#)),
    ("TSBS double-groupby-all", Range(r#"avg by (__name__, instance) ({__name__=~"app_metric_.*",$new})"#)),
    ("TSBS high-cpu-1", Range(r#"app_metric_0{instance="$host"} > 30"#)),
    ("TSBS high-cpu-all", Range("app_metric_0{$new} > 80")),
    ("TSBS lastpoint", Instant(r#"{__name__=~"app_metric_.*",$new}"#)),
    ("TSBS groupby-orderby-limit", Instant("max(max_over_time(app_metric_0{$new}[5m]))")),
    ("Label names", List("/api/v1/labels", &[])),
    ("Metric names", List("/api/v1/label/__name__/values", &[])),
    ("Values of `instance`", List("/api/v1/label/instance/values", &[])),
    ("Series by two regular expressions", List("/api/v1/series", SERIES_BY_REGEX)),
    ("Label names, past range", PastList("/api/v1/labels", &[])),
    ("Values of `instance`, past range", PastList("/api/v1/label/instance/values", &[])),
    ("Series by two regular expressions, past range", PastList("/api/v1/series", SERIES_BY_REGEX)),
];
