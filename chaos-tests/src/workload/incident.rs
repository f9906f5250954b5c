//! A service whose errors and latency rise because of one version, node, zone or endpoint, generated from a seed.
//!
//! Its series name only the pod and the endpoint. The rest is in the metrics of kube-state-metrics. With or without an
//! incident, traffic and errors wander, single pods fail briefly, pods are replaced, and half of the seeds have a
//! harmless rollout.

use std::ops::Range;

use fastrand::Rng;

use super::MINUTE_MS;
use super::series::STALE_MARKER;
use crate::remote_write::{Series, compress, encode};

/// The minutes that are scraped, once each.
const MINUTES: usize = 90;
/// Each endpoint with its share of the requests.
const ENDPOINTS: [(&str, f64); 4] = [("/items", 0.55), ("/search", 0.25), ("/cart", 0.15), ("/pay", 0.05)];
const ZONES: usize = 3;
const PODS_PER_NODE: usize = 20;
const REQUESTS_PER_MINUTE: f64 = 600.0;
const ERROR_RATIO: f64 = 0.003;
const SERIES_PER_REQUEST: usize = 500;
const BAD_VERSION: &str = "v3";

/// The kind of label value that causes an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Culprit {
    /// A rollout to 5% to 100% of the pods.
    Version,
    /// The node of 20 pods.
    Node,
    /// One of three zones.
    Zone,
    /// One of four endpoints.
    Endpoint,
}

/// The samples of the service, and the truth about them.
#[derive(Debug)]
pub struct Incident {
    /// The label and value of the cause. `None` if there is no incident.
    pub cause: Option<(&'static str, String)>,
    series: Vec<Series>,
}

struct Pod {
    name: String,
    node: usize,
    version: &'static str,
    life: Range<usize>,
}

/// The kind of failure of the service.
struct Scenario {
    rng: Rng,
    end_ms: i64,
    nodes: usize,
    cause: Option<(Culprit, usize)>,
    /// The first minute of the incident, and the fraction of the affected requests that fail.
    start: usize,
    severity: f64,
    /// The factors for all requests and for all errors in each minute.
    traffic: Vec<f64>,
    errors: Vec<f64>,
}

impl Incident {
    /// The error ratio of the service.
    pub const ERROR_RATIO: &str =
        r#"sum(rate(requests_total{code="500"}[5m])) / sum(rate(requests_total[5m]))"#;
    /// The number of its errors.
    pub const ERRORS: &str = r#"sum(rate(requests_total{code="500"}[5m]))"#;
    /// A quantile of its latency, which does not have the label `endpoint`.
    pub const LATENCY: &str =
        "histogram_quantile(0.99, sum by (le) (rate(request_duration_seconds_bucket[5m])))";
    /// A gauge that rises on the affected pods.
    pub const SYMPTOM: &str = "database_connections";

    /// Generates 90 minutes until `end_ms`. The incident begins in the last 6 to 15 of them.
    pub fn new(seed: u64, pods: usize, culprit: Option<Culprit>, end_ms: i64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let nodes = pods / PODS_PER_NODE;
        let mut scenario = Scenario {
            end_ms,
            nodes,
            cause: culprit.map(|culprit| (culprit, rng.usize(..nodes))),
            start: MINUTES - rng.usize(6..=15),
            severity: 0.1 + 0.4 * rng.f64(),
            traffic: wandering(&mut rng, 0.1),
            errors: wandering(&mut rng, 0.15),
            rng,
        };

        let mut series = Vec::new();
        for pod in scenario.pods(pods) {
            series.extend(scenario.series_of(&pod));
        }
        for node in 0..nodes {
            let labels = [("node", &*node_name(node)), ("label_zone", &zone_name(node))];
            series.push(scenario.series("kube_node_labels", &labels, 0, 0..MINUTES, |_| 1.0));
        }

        let cause = scenario.cause.map(|(culprit, number)| match culprit {
            Culprit::Version => ("label_version", BAD_VERSION.to_owned()),
            Culprit::Node => ("node", node_name(number)),
            Culprit::Zone => ("label_zone", zone_name(number)),
            Culprit::Endpoint => ("endpoint", ENDPOINTS[number % ENDPOINTS.len()].0.to_owned()),
        });
        Self { cause, series }
    }

    /// The bodies of remote write requests with all samples.
    pub fn requests(&self) -> Vec<Vec<u8>> {
        self.series.chunks(SERIES_PER_REQUEST).map(|series| compress(&encode(series))).collect()
    }
}

fn node_name(node: usize) -> String {
    format!("node-{node}")
}

fn zone_name(node: usize) -> String {
    format!("zone-{}", node % ZONES)
}

/// A number from the standard normal distribution.
fn normal(rng: &mut Rng) -> f64 {
    (-2.0 * (1.0 - rng.f64()).ln()).sqrt() * (std::f64::consts::TAU * rng.f64()).cos()
}

/// A number from the Poisson distribution.
fn count(rng: &mut Rng, mean: f64) -> f64 {
    if mean > 20.0 {
        return (mean + mean.sqrt() * normal(rng)).round().max(0.0);
    }
    let mut events = 0.0;
    let mut product = rng.f64();
    while product > (-mean).exp() {
        events += 1.0;
        product *= rng.f64();
    }
    events
}

/// A factor for each minute that drifts around 1 with this standard deviation.
fn wandering(rng: &mut Rng, deviation: f64) -> Vec<f64> {
    let mut level = normal(rng);
    let next = |_| {
        level = 0.8 * level + 0.6 * normal(rng);
        (deviation * level).exp()
    };
    (0..MINUTES).map(next).collect()
}

impl Scenario {
    /// The pods that successively fill so many places.
    fn pods(&mut self, places: usize) -> Vec<Pod> {
        let rng = &mut self.rng;
        let harmless = rng.bool().then(|| (rng.usize(10..MINUTES - 5), 0.1 + 0.9 * rng.f64()));
        let harmful =
            matches!(self.cause, Some((Culprit::Version, _))).then(|| (self.start, 0.05 + 0.95 * rng.f64()));

        let mut pods = Vec::new();
        for place in 0..places {
            // A replacement has a minute, and a version unless it keeps the earlier one.
            let mut replacements = Vec::from_iter((rng.f64() < 0.1).then(|| (rng.usize(1..MINUTES), None)));
            for (rollout, version) in [(harmless, "v2"), (harmful, BAD_VERSION)] {
                if let Some((start, _)) = rollout.filter(|(_, fraction)| rng.f64() < *fraction) {
                    replacements.push((start + rng.usize(..3), Some(version)));
                }
            }
            replacements.sort();
            replacements.push((MINUTES, None));

            let (mut born, mut version) = (0, "v1");
            for (minute, next) in replacements {
                let name = format!("api-{place}-{born}");
                let node = rng.usize(..self.nodes);
                pods.extend((born < minute).then_some(Pod { name, node, version, life: born..minute }));
                born = minute;
                version = next.unwrap_or(version).max(version);
            }
        }
        pods
    }

    /// Whether the incident hits a pod's requests for an endpoint.
    fn affects(&self, pod: &Pod, endpoint: usize, minute: usize) -> bool {
        minute >= self.start
            && self.cause.is_some_and(|(culprit, number)| match culprit {
                Culprit::Version => pod.version == BAD_VERSION,
                Culprit::Node => pod.node == number,
                Culprit::Zone => pod.node % ZONES == number % ZONES,
                Culprit::Endpoint => endpoint == number % ENDPOINTS.len(),
            })
    }

    /// The successful and the failed requests of a pod, for each endpoint and minute.
    fn requests_of(&mut self, pod: &Pod) -> Vec<Vec<[f64; 2]>> {
        let load = (0.4 * normal(&mut self.rng)).exp();
        let flakiness = (0.7 * normal(&mut self.rng)).exp();
        let blip_start = self.rng.usize(..MINUTES * 10);
        let blip = blip_start..blip_start + self.rng.usize(1..=3);

        let mut requests = vec![vec![[0.0; 2]; MINUTES]; ENDPOINTS.len()];
        for (endpoint, (_, share)) in ENDPOINTS.iter().enumerate() {
            for minute in pod.life.clone() {
                let mut ratio = ERROR_RATIO * flakiness * self.errors[minute];
                ratio += if blip.contains(&minute) { 0.2 } else { 0.0 };
                ratio += if self.affects(pod, endpoint, minute) { self.severity } else { 0.0 };
                let all = REQUESTS_PER_MINUTE * share * load * self.traffic[minute];
                requests[endpoint][minute] =
                    [1.0 - ratio, ratio].map(|part| count(&mut self.rng, all * part));
            }
        }
        requests
    }

    fn series_of(&mut self, pod: &Pod) -> Vec<Series> {
        let requests = self.requests_of(pod);
        let phase_ms = self.rng.i64(0..MINUTE_MS);
        let restart = self.rng.usize(..MINUTES * 20);
        let noise = wandering(&mut self.rng, 0.1);

        let gauge =
            |name: &str, extra: &[(&str, &str)], first: usize, value: &mut dyn FnMut(usize) -> f64| {
                let labels = [&[("namespace", "shop"), ("pod", &*pod.name)], extra].concat();
                self.series(name, &labels, phase_ms, first..pod.life.end, value)
            };
        let counter = |name: &str, extra: &[(&str, &str)], first: usize, increase: &dyn Fn(usize) -> f64| {
            let mut total = 0.0;
            gauge(name, extra, first, &mut |minute| {
                total = increase(minute) + if minute == restart { 0.0 } else { total };
                total
            })
        };

        let born = pod.life.start;
        let mut connections =
            |minute: usize| noise[minute] * if self.affects(pod, 0, minute) { 40.0 } else { 10.0 };
        let mut series = vec![
            gauge("kube_pod_info", &[("node", &node_name(pod.node))], born, &mut |_| 1.0),
            gauge("kube_pod_labels", &[("label_version", pod.version)], born, &mut |_| 1.0),
            gauge(Incident::SYMPTOM, &[], born, &mut connections),
            gauge("memory_bytes", &[], born, &mut |minute| 1e8 * noise[MINUTES - 1 - minute]),
        ];
        for ((endpoint, _), counts) in ENDPOINTS.iter().zip(&requests) {
            for (index, code) in ["200", "500"].into_iter().enumerate() {
                // A series appears with its first request.
                let Some(first) = pod.life.clone().find(|minute| counts[*minute][index] > 0.0) else {
                    continue;
                };
                let labels = [("endpoint", *endpoint), ("code", code)];
                series.push(counter("requests_total", &labels, first, &|minute| counts[minute][index]));
            }
        }

        // The requests that fail are also the slow ones.
        for (bound, slow_part) in [("0.1", 0.0), ("1", 0.1), ("10", 1.0), ("+Inf", 1.0)] {
            let increase = |minute: usize| {
                requests.iter().map(|counts| counts[minute][0] + slow_part * counts[minute][1]).sum()
            };
            series.push(counter("request_duration_seconds_bucket", &[("le", bound)], born, &increase));
        }
        series
    }

    fn series(
        &self,
        name: &str,
        labels: &[(&str, &str)],
        phase_ms: i64,
        minutes: Range<usize>,
        mut value: impl FnMut(usize) -> f64,
    ) -> Series {
        let time = |minute: usize| self.end_ms - (MINUTES - minute) as i64 * MINUTE_MS + phase_ms;
        let mut samples = Vec::from_iter(minutes.clone().map(|minute| (time(minute), value(minute))));
        samples.extend((minutes.end < MINUTES).then(|| (time(minutes.end), STALE_MARKER)));

        let mut labels = [&[("__name__", name)], labels].concat();
        labels.sort();
        Series::new(&labels, &samples)
    }
}
