//! The metrics that cAdvisor, kube-state-metrics, node_exporter and the services export.

use std::ops::Range;

use super::series::Signal::{self, Constant, Events, Gauge, Histogram, Seconds};
use super::series::{WorkloadSeries, derive_seed, random};
use super::topology::{Pod, Topology};
use super::{HOUR_MS, MINUTE_MS};

const GIB: f64 = (1 << 30) as f64;
const REQUESTS_PER_SECOND: f64 = 40.0;
/// The bounds of the classic histogram, and the share of requests within each.
const BUCKETS: [(&str, f64); 6] =
    [("0.01", 0.2), ("0.05", 0.6), ("0.25", 0.85), ("1.0", 0.97), ("5.0", 0.995), ("+Inf", 1.0)];

/// Something that has metrics: a scrape target, or an object that a target describes.
#[derive(Clone)]
struct Source {
    labels: Vec<(&'static str, String)>,
    interval_ms: i64,
    life: Range<i64>,
    target_seed: u64,
    value_seed: u64,
}

impl Source {
    /// An object within this one, with values of its own.
    fn with(&self, labels: &[(&'static str, &str)]) -> Self {
        let mut source = self.clone();
        for &(name, value) in labels {
            source.labels.push((name, value.to_owned()));
            source.value_seed = derive_seed(source.value_seed, value);
        }
        source
    }

    fn of_pod(&self, pod: &Pod) -> Self {
        Self { life: pod.life.clone(), ..self.with(&[("namespace", &pod.namespace), ("pod", &pod.name)]) }
    }
}

struct Collector<'a> {
    topology: &'a Topology,
    is_wanted: &'a dyn Fn(&str) -> bool,
    series: Vec<WorkloadSeries>,
}

pub(super) fn series_of(topology: &Topology, is_wanted: &dyn Fn(&str) -> bool) -> Vec<WorkloadSeries> {
    let mut collector = Collector { topology, is_wanted, series: Vec::new() };
    for node in &topology.nodes {
        collector.node(node);
    }
    for namespace in &topology.namespaces {
        let backup = collector.target("backup", "backup:8080", HOUR_MS).with(&[("namespace", namespace)]);
        collector.add(&backup, "backup_size_bytes", &[], Gauge(20.0 * GIB));
    }
    for pod in &topology.pods {
        collector.cadvisor(pod);
        collector.pod_state(pod);
        if pod.is_service {
            collector.service(pod);
        }
    }
    collector.series
}

impl Collector<'_> {
    fn target(&self, job: &str, instance: &str, interval_ms: i64) -> Source {
        let seed = derive_seed(self.topology.seed, instance);
        Source {
            labels: vec![("cluster", "prod".into()), ("instance", instance.into()), ("job", job.into())],
            interval_ms,
            life: self.topology.start_ms..i64::MAX,
            target_seed: seed,
            value_seed: seed,
        }
    }

    fn kube_state_metrics(&self) -> Source {
        self.target("kube-state-metrics", "kube-state-metrics:8080", MINUTE_MS)
    }

    fn add(&mut self, source: &Source, name: &str, more: &[(&str, &str)], signal: Signal) {
        if !(self.is_wanted)(name) {
            return;
        }

        let mut labels = vec![("__name__".to_owned(), name.to_owned())];
        labels.extend(source.labels.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));
        labels.extend(more.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
        labels.sort();
        self.series.push(WorkloadSeries {
            labels,
            interval_ms: source.interval_ms,
            life: source.life.clone(),
            origin_ms: self.topology.start_ms,
            signal,
            target_seed: source.target_seed,
            value_seed: source.value_seed,
        });
    }

    fn node(&mut self, node: &str) {
        let exporter = self.target("node-exporter", &format!("{node}:9100"), 30_000).with(&[("node", node)]);
        self.add(&exporter, "node_memory_MemTotal_bytes", &[], Constant(64.0 * GIB));
        self.add(&exporter, "node_memory_MemAvailable_bytes", &[], Gauge(24.0 * GIB));
        for cpu in ["0", "1", "2", "3"] {
            for (mode, share) in [("idle", 0.5), ("iowait", 0.02), ("system", 0.1), ("user", 0.3)] {
                let source = exporter.with(&[("cpu", cpu), ("mode", mode)]);
                self.add(&source, "node_cpu_seconds_total", &[], Seconds(share));
            }
        }

        let state = self.kube_state_metrics().with(&[("node", node)]);
        for (resource, amount) in [("cpu", 4.0), ("memory", 60.0 * GIB)] {
            self.add(&state, "kube_node_status_allocatable", &[("resource", resource)], Constant(amount));
        }
    }

    fn cadvisor(&mut self, pod: &Pod) {
        let source = self.target("cadvisor", &format!("{}:10250", pod.node), 15_000).of_pod(pod);
        self.add(
            &source,
            "container_network_receive_bytes_total",
            &[("interface", "eth0")],
            Events(50_000.0),
        );

        for name in pod.containers() {
            let id = format!("/kubepods/burstable/pod{:016x}/{name}", source.value_seed);
            let image = format!("example.com/{}/{name}:1.0", pod.owner);
            let container = source.with(&[("container", name), ("id", &id), ("image", &image)]);
            self.add(&container, "container_cpu_usage_seconds_total", &[], Seconds(0.1));
            self.add(&container, "container_memory_working_set_bytes", &[], Gauge(GIB / 4.0));
        }
    }

    fn pod_state(&mut self, pod: &Pod) {
        let source = self.kube_state_metrics().of_pod(pod);
        let uid = format!("{:016x}", source.value_seed);
        let source = source.with(&[("uid", &uid)]);

        let kind = if pod.is_job { "Job" } else { "ReplicaSet" };
        let info = [("created_by_kind", kind), ("host_network", "false"), ("node", &pod.node)];
        self.add(&source, "kube_pod_info", &info, Constant(1.0));
        self.add(
            &source,
            "kube_pod_owner",
            &[("owner_kind", kind), ("owner_name", &pod.owner)],
            Constant(1.0),
        );
        for (phase, value) in [("Pending", 0.0), ("Running", 1.0)] {
            self.add(&source, "kube_pod_status_phase", &[("phase", phase)], Constant(value));
        }

        for name in pod.containers() {
            let container = source.with(&[("container", name)]);
            let request = [("node", pod.node.as_str()), ("resource", "cpu"), ("unit", "core")];
            let cores = if *name == "proxy" { 0.125 } else { 0.5 };
            self.add(&container, "kube_pod_container_resource_requests", &request, Constant(cores));
            self.add(&container, "kube_pod_container_status_restarts_total", &[], Events(0.000_1));
        }
    }

    fn service(&mut self, pod: &Pod) {
        let source = self.target(&pod.owner, &format!("{}:8080", pod.name), 30_000).of_pod(pod);
        self.add(&source, "http_requests_total", &[("code", "200")], Events(REQUESTS_PER_SECOND));
        self.add(&source, "rpc_duration_seconds", &[], Histogram(REQUESTS_PER_SECOND));

        self.add(&source, "http_request_duration_seconds_count", &[], Events(REQUESTS_PER_SECOND));
        self.add(&source, "http_request_duration_seconds_sum", &[], Seconds(REQUESTS_PER_SECOND / 8.0));
        for (bound, share) in BUCKETS {
            let signal = Events(REQUESTS_PER_SECOND * share);
            self.add(&source, "http_request_duration_seconds_bucket", &[("le", bound)], signal);
        }

        // This series appears with the first error.
        let first_error = pod.life.start + (random(source.value_seed, 0) * 4.0 * HOUR_MS as f64) as i64;
        if first_error < pod.life.end - MINUTE_MS {
            let failing = Source { life: first_error..pod.life.end, ..source };
            self.add(
                &failing,
                "http_requests_total",
                &[("code", "500")],
                Events(REQUESTS_PER_SECOND / 100.0),
            );
        }
    }
}
