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

const SERIES_BY_REGEX: &[(&str, &str)] =
    &[("match[]", r#"node_cpu_seconds_total{instance=~"10.0.0.1.*",mode=~"id.*"}"#)];

/// In the TSBS shapes, the application metrics stand for its CPU gauges. PromQL rejects a range function over
/// several metrics with the same labels, so those shapes use the CPU modes or an instant selector.
pub(crate) const QUERIES: [(&str, BenchQuery); 26] = [
    ("`sum by (mode) (rate(cpu[5m]))`", Range("sum by (mode) (rate(node_cpu_seconds_total[5m]))")),
    (
        "`histogram_quantile`",
        Range("histogram_quantile(0.9, sum by (le) (rate(http_request_duration_seconds_bucket[$w])))"),
    ),
    ("`topk` of hosts", Range("topk(5, sum by (instance) (rate(node_network_receive_bytes_total[$w])))")),
    (
        "Memory ratio join",
        Instant("node_memory_MemAvailable_bytes / on (instance) node_memory_MemTotal_bytes"),
    ),
    ("`up == 0`", Instant("up == 0")),
    ("One series", Range(r#"up{instance="10.0.0.3:9100"}"#)),
    ("TSBS single-groupby-1-1-1", Range(r#"max(max_over_time(app_metric_0{instance="10.0.0.3:9100"}[$w]))"#)),
    (
        "TSBS single-groupby-1-8-1",
        Range(r#"max(max_over_time(app_metric_0{instance=~"10\\.0\\.0\\.[1-8]:9100"}[$w]))"#),
    ),
    (
        "TSBS single-groupby-5-1-1",
        Range(r#"max by (__name__) ({__name__=~"app_metric_[0-4]",instance="10.0.0.3:9100"})"#),
    ),
    (
        "TSBS single-groupby-5-8-1",
        Range(r#"max by (__name__) ({__name__=~"app_metric_[0-4]",instance=~"10\\.0\\.0\\.[1-8]:9100"})"#),
    ),
    (
        "TSBS cpu-max-all-1",
        Range(r#"max by (mode) (max_over_time(node_cpu_seconds_total{instance="10.0.0.3:9100"}[$w]))"#),
    ),
    (
        "TSBS cpu-max-all-8",
        Range(
            r#"max by (mode) (max_over_time(node_cpu_seconds_total{instance=~"10\\.0\\.0\\.[1-8]:9100"}[$w]))"#,
        ),
    ),
    ("TSBS double-groupby-1", Range("avg by (instance) (avg_over_time(app_metric_0[$w]))")),
    ("TSBS double-groupby-5", Range(r#"avg by (__name__, instance) ({__name__=~"app_metric_[0-4]"})"#)),
    ("TSBS double-groupby-all", Range(r#"avg by (__name__, instance) ({__name__=~"app_metric_.*"})"#)),
    ("TSBS high-cpu-1", Range(r#"app_metric_0{instance="10.0.0.3:9100"} > 30"#)),
    ("TSBS high-cpu-all", Range("app_metric_0 > 80")),
    ("TSBS lastpoint", Instant(r#"{__name__=~"app_metric_.*"}"#)),
    ("TSBS groupby-orderby-limit", Instant("max(max_over_time(app_metric_0[5m]))")),
    ("Label names", List("/api/v1/labels", &[])),
    ("Metric names", List("/api/v1/label/__name__/values", &[])),
    ("Values of `instance`", List("/api/v1/label/instance/values", &[])),
    ("Series by two regular expressions", List("/api/v1/series", SERIES_BY_REGEX)),
    ("Label names, past range", PastList("/api/v1/labels", &[])),
    ("Values of `instance`, past range", PastList("/api/v1/label/instance/values", &[])),
    ("Series by two regular expressions, past range", PastList("/api/v1/series", SERIES_BY_REGEX)),
];
