//! The simulated shop of the demo: four services with realistic metrics. When payments become slow, checkouts
//! fail and orders queue up.

use std::f64::consts::TAU;

use saturn_model::{Labels, MetricMetadata, MetricType};

/// Duration of an incident that is not repaired.
const BROKEN_MS: i64 = 300_000;
const INSTANCES: [&str; 2] = ["shop-1", "shop-2"];
/// The metrics of these pods have more series than the rules and dashboards need.
const CART_PODS: usize = 40;
/// Bounds of the histograms, in seconds.
const BOUNDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// Maximum number of orders that are processed per second.
const ORDERS_PER_SECOND: f64 = 12.0;

/// A service and its normal load.
struct Service {
    name: &'static str,
    requests_per_second: f64,
    seconds: f64,
    /// The added error rate and the latency factor during an incident.
    incident: (f64, f64),
}

const SERVICES: [Service; 4] = [
    Service { name: "storefront", requests_per_second: 42.0, seconds: 0.03, incident: (0.0, 1.2) },
    Service { name: "catalog", requests_per_second: 27.0, seconds: 0.012, incident: (0.0, 1.0) },
    Service { name: "checkout", requests_per_second: 7.0, seconds: 0.09, incident: (0.22, 9.0) },
    Service { name: "payment", requests_per_second: 6.0, seconds: 0.06, incident: (0.35, 25.0) },
];

/// The calls between services, each with the index of its server.
const CALLS: [(&str, usize); 4] = [("user", 0), ("storefront", 1), ("storefront", 2), ("checkout", 3)];

/// The counters of one instance of a service.
#[derive(Clone, Default)]
struct Counts {
    succeeded: f64,
    failed: f64,
    seconds: f64,
    within: [f64; BOUNDS.len()],
}

/// The state of the simulation.
pub(super) struct Shop {
    now_ms: i64,
    broken_until_ms: i64,
    orders_waiting: f64,
    counts: [[Counts; INSTANCES.len()]; SERVICES.len()],
}

impl Shop {
    pub(super) fn new(now_ms: i64) -> Self {
        Self { now_ms, broken_until_ms: i64::MIN, orders_waiting: 0.0, counts: Default::default() }
    }

    pub(super) fn is_broken(&self) -> bool {
        self.now_ms < self.broken_until_ms
    }

    pub(super) fn break_down(&mut self) {
        self.broken_until_ms = self.now_ms + BROKEN_MS;
    }

    pub(super) fn repair(&mut self) {
        self.broken_until_ms = i64::MIN;
    }

    /// Simulates the traffic up to a time.
    pub(super) fn advance_to(&mut self, now_ms: i64) {
        let seconds = (now_ms - self.now_ms).max(0) as f64 / 1000.0;
        self.now_ms = now_ms;
        let time = now_ms as f64 / 1000.0;
        // Customers come in waves, long and short ones.
        let wave = |period: f64, height: f64| height * (time / period * TAU).sin();
        let crowd = 1.0 + wave(5400.0, 0.3) + wave(433.0, 0.08) + wave(47.0, 0.05);
        let is_broken = self.is_broken();
        for (service, instances) in SERVICES.iter().zip(&mut self.counts) {
            let (added_errors, slower) = if is_broken { service.incident } else { (0.0, 1.0) };
            for (number, counts) in instances.iter_mut().enumerate() {
                let share = 0.5 + 0.04 * ((time / 31.0 + number as f64 * 2.0).sin());
                let requests = service.requests_per_second * crowd * share * seconds;
                let failed = requests * (0.002 + added_errors);
                counts.failed += failed;
                counts.succeeded += requests - failed;
                let mean = service.seconds * slower * (1.0 + wave(211.0, 0.15));
                counts.seconds += requests * mean;
                for (within, bound) in counts.within.iter_mut().zip(BOUNDS) {
                    *within += requests * (1.0 - (-bound / mean).exp());
                }
            }
        }
        let done = if is_broken { 4.0 } else { ORDERS_PER_SECOND };
        self.orders_waiting = (self.orders_waiting + (7.0 * crowd - done) * seconds).max(2.0 + 1.5 * crowd);
    }

    /// All series with their values, always in the same order.
    pub(super) fn values(&self) -> Vec<(Labels, f64)> {
        let mut values = Vec::new();
        let mut put = |name: &str, more: &[(&str, &str)], value: f64| {
            let pairs = more.iter().copied().chain([("__name__", name), ("job", "shop")]);
            values.push((Labels::from_pairs(pairs).expect("valid labels"), value.floor()));
        };
        for (service, instances) in SERVICES.iter().zip(&self.counts) {
            for (instance, counts) in INSTANCES.iter().zip(instances) {
                let of = [("service", service.name), ("instance", instance)];
                put("http_requests_total", &[of[0], of[1], ("code", "200")], counts.succeeded);
                put("http_requests_total", &[of[0], of[1], ("code", "500")], counts.failed);
                let total = counts.succeeded + counts.failed;
                let bounds = BOUNDS.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
                for (bound, within) in bounds.zip(counts.within.into_iter().chain([total])) {
                    let labels = [of[0], of[1], ("le", bound.as_str())];
                    put("http_request_duration_seconds_bucket", &labels, within);
                }
                put("http_request_duration_seconds_count", &of, total);
                put("http_request_duration_seconds_sum", &of, counts.seconds);
            }
        }
        for (client, server) in CALLS {
            let (of, service) =
                ([("client", client), ("server", SERVICES[server].name)], &self.counts[server]);
            let sum = |value: &dyn Fn(&Counts) -> f64| service.iter().map(value).sum::<f64>();
            let total = sum(&|counts| counts.succeeded + counts.failed);
            put("traces_service_graph_request_total", &of, total);
            put("traces_service_graph_request_failed_total", &of, sum(&|counts| counts.failed));
            put("traces_service_graph_request_server_seconds_count", &of, total);
            put("traces_service_graph_request_server_seconds_sum", &of, sum(&|counts| counts.seconds));
        }
        for (number, pod) in (0..CART_PODS).map(|number| (number, format!("cart-{number}"))) {
            let share = self.counts[0][number % INSTANCES.len()].succeeded / CART_PODS as f64;
            for (operation, weight) in [("add", 0.5), ("view", 1.0), ("remove", 0.1)] {
                put("cart_operations_total", &[("pod", &pod), ("operation", operation)], share * weight);
            }
            put("cart_debug_cache_entries", &[("pod", &pod)], 100.0 + number as f64);
        }
        put("orders_waiting", &[("instance", INSTANCES[0])], self.orders_waiting);
        values
    }

    /// The series and values of some requests that were traced: a failed checkout and a payment.
    pub(super) fn sampled_requests(&self) -> [(Labels, f64); 2] {
        let labels = |name, service, last| {
            let pairs =
                [("__name__", name), ("job", "shop"), ("instance", INSTANCES[0]), ("service", service), last];
            Labels::from_pairs(pairs).expect("valid labels")
        };
        let (seconds, bound) = if self.is_broken() { (2.1, "2.5") } else { (0.16, "0.25") };
        let seconds = seconds * (1.0 + 0.15 * (self.now_ms as f64 / 1e5).sin());
        [
            (labels("http_requests_total", "checkout", ("code", "500")), 1.0),
            (labels("http_request_duration_seconds_bucket", "payment", ("le", bound)), seconds),
        ]
    }

    /// The metadata of the shop's metrics.
    pub(super) fn metadata() -> [MetricMetadata; 3] {
        let about = |metric: &str, kind, help: &str| MetricMetadata {
            metric: metric.into(),
            kind,
            help: help.into(),
            unit: String::new(),
        };
        [
            about("http_requests_total", MetricType::Counter, "HTTP requests handled by the shop's services"),
            about("http_request_duration_seconds", MetricType::Histogram, "HTTP request latency in seconds"),
            about("orders_waiting", MetricType::Gauge, "Paid orders that are waiting to be processed"),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The share of checkouts that failed since an earlier state.
    fn failed_checkouts(before: &Counts, after: &Counts) -> f64 {
        let failed = after.failed - before.failed;
        failed / (failed + after.succeeded - before.succeeded)
    }

    #[test]
    fn the_shop_breaks_and_recovers() {
        let mut shop = Shop::new(0);
        shop.advance_to(60_000);
        let before = shop.counts[2][0].clone();
        assert!(failed_checkouts(&Counts::default(), &before) < 0.01);
        shop.break_down();
        shop.advance_to(120_000);
        assert!(failed_checkouts(&before, &shop.counts[2][0]) > 0.2);
        assert!(shop.orders_waiting > 50.0);
        shop.advance_to(60_000 + BROKEN_MS);
        assert!(!shop.is_broken());
        shop.advance_to(3_600_000);
        assert!(shop.orders_waiting < 10.0);
        for (labels, value) in shop.values() {
            assert!(value >= 0.0, "{labels:?}");
        }
    }
}
