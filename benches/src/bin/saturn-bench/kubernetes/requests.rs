//! The requests of Kubernetes dashboards, their variables, and rules.

use Request::{Instant, List, Range};
use saturn_chaos_tests::workload::{DAY_MS, MINUTE_MS};

#[derive(Clone, Copy)]
pub(super) enum Request {
    /// A range query.
    Range(&'static str),
    /// A query at the end of the range.
    Instant(&'static str),
    /// The series of a selector, or the values of one of their labels.
    List { label: Option<&'static str>, selector: &'static str, days: i64 },
}

/// The time range of a panel.
#[derive(Clone, Copy)]
pub(super) struct View {
    pub(super) end_ms: i64,
    pub(super) length_ms: i64,
    pub(super) step_ms: i64,
}

impl View {
    pub(super) fn day_until(end_ms: i64) -> Self {
        Self { end_ms, length_ms: DAY_MS, step_ms: MINUTE_MS }
    }
}

/// Abbreviations in the queries.
const ABBREVIATIONS: [(&str, &str); 3] = [
    ("$cpu", "container_cpu_usage_seconds_total"),
    ("$memory", "container_memory_working_set_bytes"),
    ("$network", "container_network_receive_bytes_total"),
];

/// Requests with their names.
pub(super) type Requests = [(&'static str, Request)];

pub(super) const REQUESTS: &Requests = &[
    ("A constant", Instant("vector(1)")),
    ("No series", Instant(r#"$memory{pod="none"}"#)),
    ("One series", Range(r#"node_memory_MemAvailable_bytes{node="node-1"}"#)),
    ("Series by two regular expressions", Instant(r#"$memory{pod=~"app7-.*", container=~"app|task"}"#)),
    (
        "Series of a deployment, 28 days",
        List { label: None, selector: r#"kube_pod_info{pod=~"app7-.*"}"#, days: 28 },
    ),
    ("Namespaces, 28 days", List { label: Some("namespace"), selector: "kube_pod_info", days: 28 }),
    (
        "Pods of a namespace, 28 days",
        List { label: Some("pod"), selector: r#"kube_pod_info{namespace="ns-3"}"#, days: 28 },
    ),
    (
        "Pods of a namespace",
        List { label: Some("pod"), selector: r#"kube_pod_info{namespace="ns-3"}"#, days: 1 },
    ),
    ("CPU by namespace", Range("sum by (namespace) (rate($cpu[5m]))")),
    ("Bits received by namespace", Range("sum by (namespace) (8 * rate($network[5m]))")),
    ("Memory without duplicates", Range("sum(max by (namespace, pod, container) ($memory))")),
    ("Top five containers", Range("topk(5, rate($cpu[5m]))")),
    (
        "CPU by node, with a join",
        Range("sum by (node) (rate($cpu[5m]) * on (namespace, pod) group_left (node) kube_pod_info)"),
    ),
    (
        "Each namespace's share",
        Range("sum by (namespace) (rate($cpu[5m])) / on () group_left () sum(rate($cpu[5m]))"),
    ),
    ("Memory percentile over a day", Instant("quantile_over_time(0.95, $memory[1d])")),
    ("Peak CPU over a day", Instant("max_over_time(rate($cpu[5m])[1d:5m])")),
    ("Peak of a sum over a day", Instant("max_over_time(sum(rate($network[5m]))[1d:5m])")),
    ("Increase over a day", Instant("sum by (namespace) (increase($cpu[1d]))")),
    ("Series by metric", Instant(r#"count by (__name__) ({job="cadvisor"})"#)),
    ("Memory of job pods", Range(r#"sum by (pod) ($memory{container="task"})"#)),
    ("CPU of one namespace's pods", Range(r#"sum by (pod) (rate($cpu{namespace="ns-3"}[5m]))"#)),
    (
        "One namespace by workload",
        Range(
            r#"sum by (owner_name) (
                 rate($cpu{namespace="ns-3"}[5m]) * on (namespace, pod) group_left (owner_name) kube_pod_owner)"#,
        ),
    ),
    (
        "Traffic outside the host network",
        Range(
            r#"avg by (namespace) (rate($network[5m]) * on (namespace, pod) group_left ()
                 topk by (namespace, pod) (1, max by (namespace, pod) (kube_pod_info{host_network="false"})))"#,
        ),
    ),
    (
        "CPU against requests",
        Range(
            r#"sum by (namespace) (rate($cpu[5m]))
                 / sum by (namespace) (kube_pod_container_resource_requests{resource="cpu"})"#,
        ),
    ),
    ("Node utilization", Range(r#"1 - avg by (node) (rate(node_cpu_seconds_total{mode="idle"}[5m]))"#)),
    (
        "Latency percentile",
        Range("histogram_quantile(0.99, sum by (job, le) (rate(http_request_duration_seconds_bucket[5m])))"),
    ),
    (
        "Error ratio",
        Range(
            r#"sum by (job) (rate(http_requests_total{code=~"5.."}[5m]))
                 / sum by (job) (rate(http_requests_total[5m]))"#,
        ),
    ),
    (
        "Rule: CPU of containers with their nodes",
        Instant(
            "sum by (namespace, pod, container) (irate($cpu[5m])) * on (namespace, pod) group_left (node)
               topk by (namespace, pod) (1, max by (namespace, pod, node) (kube_pod_info))",
        ),
    ),
    (
        "Rule: requests of running pods",
        Instant(
            r#"sum by (namespace) (kube_pod_container_resource_requests * on (namespace, pod) group_left ()
                 max by (namespace, pod) (kube_pod_status_phase{phase=~"Pending|Running"} == 1))"#,
        ),
    ),
    (
        "Alert: pending pods",
        Instant(
            r#"kube_pod_status_phase{phase="Pending"} > 0
                 unless on (namespace, pod) kube_pod_owner{owner_kind="Job"}"#,
        ),
    ),
];

impl Request {
    /// The query or selector.
    pub(super) fn text(self) -> String {
        let (Range(text) | Instant(text) | List { selector: text, .. }) = self;
        ABBREVIATIONS.iter().fold(text.to_owned(), |text, (short, name)| text.replace(short, name))
    }

    pub(super) fn path(self) -> String {
        match self {
            Range(_) => "/api/v1/query_range".to_owned(),
            Instant(_) => "/api/v1/query".to_owned(),
            List { label: None, .. } => "/api/v1/series".to_owned(),
            List { label: Some(label), .. } => format!("/api/v1/label/{label}/values"),
        }
    }

    pub(super) fn parameters(self, view: View) -> Vec<(&'static str, String)> {
        let seconds = |ms: i64| (ms / 1000).to_string();
        let end = seconds(view.end_ms);
        let no_cache = ("nocache", "1".to_owned());
        match self {
            Range(_) => vec![
                ("query", self.text()),
                ("start", seconds(view.end_ms - view.length_ms)),
                ("end", end),
                ("step", seconds(view.step_ms)),
                no_cache,
            ],
            Instant(_) => vec![("query", self.text()), ("time", end), no_cache],
            List { days, .. } => {
                vec![("match[]", self.text()), ("start", seconds(view.end_ms - days * DAY_MS)), ("end", end)]
            }
        }
    }
}
