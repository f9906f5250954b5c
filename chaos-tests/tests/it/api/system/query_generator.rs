//! Generates PromQL of every shape for the reference workload.
//!
//! Two servers may add in a different order and break ties differently. So the generator tracks which results are
//! exact, and applies operations that magnify a rounding error, such as `floor` or `==`, only to those.

use std::ops::Range;

use fastrand::Rng;

type Names = Vec<&'static str>;

/// Metrics with the labels that identify their series, and some that do not.
const COUNTERS: &[(&str, &str)] = &[
    ("container_cpu_usage_seconds_total", "namespace pod container instance"),
    ("container_network_receive_bytes_total", "namespace pod instance"),
    ("kube_pod_container_status_restarts_total", "namespace pod container"),
    ("node_cpu_seconds_total", "node cpu mode"),
    ("http_requests_total", "namespace pod job code"),
];
const GAUGES: &[(&str, &str)] = &[
    ("container_memory_working_set_bytes", "namespace pod container instance"),
    ("kube_pod_info", "namespace pod node"),
    ("kube_pod_owner", "namespace pod owner_name"),
    ("kube_pod_status_phase", "namespace pod phase"),
    ("kube_pod_container_resource_requests", "namespace pod container node"),
    ("node_memory_MemAvailable_bytes", "node"),
    ("backup_size_bytes", "namespace"),
];
const MATCHERS: &str = r#"namespace="ns-0" namespace="ns-1" namespace!="ns-0" namespace=~"ns-[12]" namespace=""
    pod=~"app[07]-.*" pod!~"app.*" pod=~".*[12]" pod!="" container="app" container!="proxy" container=~"task|"
    node="node-1" node!~"node-[01]" mode!="idle" code=~"5.." phase="Running" owner_name=~"app[1-7]""#;

/// An expression whose value is an instant vector of floats.
#[derive(Clone)]
struct Vector {
    text: String,
    labels: Names,
    is_exact: bool,
}

pub(super) struct QueryGenerator {
    pub(super) rng: Rng,
    /// The time range of the samples.
    pub(super) times: Range<i64>,
}

impl QueryGenerator {
    pub(super) fn query(&mut self, is_instant: bool) -> String {
        let depth = self.rng.usize(1..=3);
        match self.rng.u8(..30) {
            0 | 1 => self.native_histograms(),
            2 => self.scalar(depth),
            3 if is_instant => self.selector(GAUGES, "[3m]").text,
            4 if is_instant => format!("({})[10m:2m]", self.vector(depth - 1).text),
            5 => self.several_metrics(),
            6 => self.doubtful_join(),
            7..=10 => self.filtered_join(),
            _ => self.vector(depth).text,
        }
    }

    /// One of the words of a text.
    fn word(&mut self, words: &'static str) -> &'static str {
        self.rng.choice(Vec::from_iter(words.split_whitespace())).expect("there are words")
    }

    fn one_in(&mut self, count: u8) -> bool {
        self.rng.u8(..count) == 0
    }

    fn some_of(&mut self, labels: &[&'static str]) -> Names {
        labels.iter().copied().filter(|_| !self.one_in(3)).collect()
    }

    fn modifier(&mut self) -> String {
        match self.rng.u8(..24) {
            0 | 1 => format!(" offset {}", self.word("1m 17m 1h 90s -4m")),
            2 => format!(" @ {}", self.rng.i64(self.times.clone()) / 1000),
            3 => format!(" @ {}", self.word("start() end()")),
            _ => String::new(),
        }
    }

    fn window(&mut self) -> &'static str {
        self.word("[1m] [2m] [5m] [5m] [13m] [70m]")
    }

    fn selector(&mut self, metrics: &[(&'static str, &'static str)], window: &str) -> Vector {
        let (name, labels) = metrics[self.rng.usize(..metrics.len())];
        let labels: Names = labels.split(' ').collect();

        let mut matchers = Vec::new();
        for _ in 0..self.rng.u8(..4) {
            let matcher = self.word(MATCHERS);
            if labels.iter().any(|label| matcher.starts_with(label)) || self.one_in(20) {
                matchers.push(matcher);
            }
        }
        // Prometheus reorders matchers while it reads, which would change the labels of `absent`.
        matchers.sort_by_key(|matcher| matcher.contains(['!', '~']) || matcher.ends_with(r#""""#));

        let text = format!("{name}{{{}}}{window}{}", matchers.join(","), self.modifier());
        Vector { text, labels, is_exact: true }
    }

    fn vector(&mut self, depth: usize) -> Vector {
        let Some(below) = depth.checked_sub(1) else { return self.leaf() };
        let input = self.vector(below);
        match self.rng.u8(..20) {
            0..=4 => self.aggregation(input),
            5 => self.ranking(input),
            6 | 7 => self.function(input),
            8 | 9 => self.with_scalar(input, below),
            10 | 11 => self.relabeled(input),
            12 => self.subquery(input),
            13 | 14 => self.set_operation(input, below),
            15 => self.with_pod_info(input),
            16 => self.share(input),
            _ => self.join(input, below),
        }
    }

    fn leaf(&mut self) -> Vector {
        let window = self.window();
        match self.rng.u8(..20) {
            0..=6 => self.selector(GAUGES, ""),
            7..=12 => {
                let input = self.selector(COUNTERS, window);
                call(self.word("rate(_) rate(_) increase(_) irate(_)"), input, false)
            }
            13..=16 => {
                let metrics = if self.one_in(3) { COUNTERS } else { GAUGES };
                let input = self.selector(metrics, window);
                self.over_time(input)
            }
            17 => {
                let metric = [("http_request_duration_seconds_bucket", "namespace pod job")];
                let input = self.selector(&metric, window);
                let labels = self.some_of(&input.labels);
                let buckets = format!("sum by (le, {}) (rate({}))", labels.join(","), input.text);
                let text = format!("histogram_quantile({}, {buckets})", self.word("0.5 0.9 0.99"));
                Vector { text, labels, is_exact: false }
            }
            18 => {
                let text = self.native_histograms();
                let function = self.word(
                    "histogram_count(_) histogram_sum(_) histogram_avg(_) histogram_quantile(0.83,_)
                     histogram_fraction(0,0.2,_)",
                );
                call(function, Vector { text, labels: vec!["namespace", "pod"], is_exact: false }, false)
            }
            _ => {
                let input = self.selector(GAUGES, "");
                call(self.word("timestamp(_) absent(_)"), input, true)
            }
        }
    }

    fn native_histograms(&mut self) -> String {
        let metric = [("rpc_duration_seconds", "namespace pod")];
        let input = if self.one_in(3) {
            self.selector(&metric, "")
        } else {
            let window = self.window();
            let input = self.selector(&metric, window);
            call(self.word("rate(_) increase(_) last_over_time(_)"), input, false)
        };
        call(self.word("_ sum(_) sum(_)by(namespace) avg(_)by(namespace) sum(8*_)by(pod)"), input, false).text
    }

    fn over_time(&mut self, input: Vector) -> Vector {
        match self.rng.u8(..10) {
            0 if input.is_exact => call(self.word("changes(_) resets(_) idelta(_)"), input, true),
            1 if input.is_exact => {
                call(self.word("abs(delta(_)) stddev_over_time(_) stdvar_over_time(_)"), input, false)
            }
            2 | 3 => {
                call(self.word("count_over_time(_) present_over_time(_) absent_over_time(_)"), input, true)
            }
            4..=6 => {
                call(self.word("sum_over_time(_) avg_over_time(_) quantile_over_time(0.9,_)"), input, false)
            }
            _ => {
                let is_exact = input.is_exact;
                call(self.word("max_over_time(_) min_over_time(_) last_over_time(_)"), input, is_exact)
            }
        }
    }

    fn subquery(&mut self, input: Vector) -> Vector {
        let text =
            format!("({}){}{}", input.text, self.word("[5m:1m] [20m:5m] [7m:100s] [4m:]"), self.modifier());
        self.over_time(Vector { text, ..input })
    }

    fn aggregation(&mut self, input: Vector) -> Vector {
        let labels = self.some_of(&input.labels);
        let grouping = if self.one_in(4) {
            let dropped =
                Names::from_iter(input.labels.iter().copied().filter(|name| !labels.contains(name)));
            format!("without (id, uid, image, {})", dropped.join(","))
        } else {
            format!("by ({})", labels.join(","))
        };

        let (operation, is_exact) = match self.rng.u8(..12) {
            0 if input.is_exact => (r#"count_values("value",_)"#, true),
            1 if input.is_exact && !input.text.contains("timestamp") => {
                (self.word("stddev(_) stdvar(_)"), false)
            }
            2 | 3 => (self.word("count(_) group(_)"), true),
            4..=6 => (self.word("min(_) max(_)"), input.is_exact),
            _ => (self.word("sum(_) sum(_) sum(_) avg(_) quantile(0.7,_)"), false),
        };
        call(&format!("{operation} {grouping}"), Vector { labels, ..input }, is_exact)
    }

    fn ranking(&mut self, input: Vector) -> Vector {
        let operation = self.word("topk bottomk");
        let count = self.word("1 3 10");
        if self.one_in(2) {
            // These values have no ties.
            let input = self.selector(&GAUGES[..1], "");
            let by = self.some_of(&["namespace", "container"]).join(",");
            return Vector { text: format!("{operation} by ({by}) ({count}, {})", input.text), ..input };
        }

        let labels = self.some_of(&input.labels);
        let by = labels.join(",");
        let text = format!("sum by ({by}) ({operation} by ({by}) ({count}, {}))", input.text);
        Vector { text, labels, is_exact: false }
    }

    fn function(&mut self, input: Vector) -> Vector {
        let is_exact = input.is_exact;
        match self.rng.u8(..6) {
            0 | 1 if is_exact => call(self.word("floor(_) ceil(_) round(_,5) sgn(_)"), input, true),
            2 => call(self.word("sqrt(_) ln(2+abs(_)) atan(_)"), input, false),
            3 => call(self.word("absent(_) timestamp(_)"), input, true),
            _ => call(self.word("abs(_) -(_) clamp_max(_,100) clamp(_,0.05,1e8) sort(_)"), input, is_exact),
        }
    }

    fn relabeled(&mut self, mut input: Vector) -> Vector {
        // The first statement keeps the overwritten label, so that the series stay distinct.
        let kept = format!(r#"label_join({}, "former", "/", "former", "namespace")"#, input.text);
        input.text = match self.rng.u8(..3) {
            0 => format!(r#"label_replace({kept}, "namespace", "ns-1", "namespace", "ns-[02]")"#),
            1 => format!(r#"label_replace({kept}, "namespace", "ns-$1", "pod", ".*([0-3])")"#),
            _ => kept,
        };
        input
    }

    fn scalar(&mut self, depth: usize) -> String {
        match self.rng.u8(..6) {
            0 => format!("scalar(count({}))", self.vector(depth / 2).text),
            1 => "(time() % 720 + 1)".to_owned(),
            _ => self.word("8 0.5 100").to_owned(),
        }
    }

    fn with_scalar(&mut self, input: Vector, depth: usize) -> Vector {
        let (operator, scalar) = match self.rng.u8(..5) {
            0 if input.is_exact => (self.word("== != >= <=bool % -"), self.word("1 2 5").to_owned()),
            1 | 2 => (self.word("> < >bool"), self.word("0.0912347 3.7182931 271828182.845").to_owned()),
            _ => (self.word("* * /"), self.scalar(depth)),
        };
        let text = if self.one_in(3) {
            format!("{scalar} {operator} ({})", input.text)
        } else {
            format!("({}) {operator} {scalar}", input.text)
        };
        Vector { text, ..input }
    }

    fn common_labels(&mut self, left: &Vector, right: &Vector) -> Names {
        let common = Names::from_iter(left.labels.iter().copied().filter(|name| right.labels.contains(name)));
        self.some_of(&common)
    }

    fn set_operation(&mut self, left: Vector, depth: usize) -> Vector {
        let right = self.vector(depth);
        let matching = match self.rng.u8(..5) {
            0 => String::new(),
            1 => "ignoring (job, instance, container, id, image, uid, node, phase)".to_owned(),
            _ => format!("on ({})", self.common_labels(&left, &right).join(",")),
        };
        let text = format!("({}) {} {matching} ({})", left.text, self.word("and unless or"), right.text);
        Vector { text, is_exact: left.is_exact && right.is_exact, ..left }
    }

    fn join(&mut self, many: Vector, depth: usize) -> Vector {
        let other = self.vector(depth);
        let is_exact = many.is_exact && other.is_exact;
        let operator = self.word(if is_exact { "* / + - > <= !=bool" } else { "* /" });

        let common = self.common_labels(&many, &other);
        let on = common.join(",");
        let one = format!("max by ({on}) ({})", other.text);
        let Vector { text: many, labels, .. } = many;
        let (text, labels) = match self.rng.u8(..5) {
            0 => (format!("min by ({on}) ({many}) {operator} {one}"), common),
            1 => (
                format!("min by (cluster, {on}) ({many}) {operator} ignoring (cluster) group_left () {one}"),
                common,
            ),
            2 => (format!("{one} {operator} on ({on}) group_right () ({many})"), labels),
            _ => (format!("({many}) {operator} on ({on}) group_left () {one}"), labels),
        };
        Vector { text, labels, is_exact }
    }

    fn with_pod_info(&mut self, mut input: Vector) -> Vector {
        let info = self.selector(&GAUGES[1..2], "");
        let info = call(self.word("_ topk(1,_)by(namespace,pod) max(_)by(namespace,pod,node)"), info, true);
        input.text = format!("({}) * on (namespace, pod) group_left (node) {}", input.text, info.text);
        if !input.labels.contains(&"node") {
            input.labels.push("node");
        }
        input
    }

    /// Uses an expression twice.
    fn share(&mut self, input: Vector) -> Vector {
        let labels = self.some_of(&input.labels);
        let text =
            format!("sum by ({}) ({1}) / on () group_left () max(abs({1}))", labels.join(","), input.text);
        Vector { text, labels, is_exact: false }
    }

    /// Joins a filtered selector with an operation that a copied matcher may not be allowed to cross.
    fn filtered_join(&mut self) -> String {
        let input = self.selector(&GAUGES[..1], "");
        let filter = self.word(r#"{namespace="ns-1"} {namespace!="ns-0"}"#);
        let other = match self.rng.u8(..3) {
            0 => self.relabeled(input).text,
            1 => format!("topk(10, {})", input.text),
            _ => {
                return format!(
                    "{} and on (namespace) (kube_pod_info{filter} or kube_pod_owner)",
                    input.text
                );
            }
        };
        format!("{other} {} on (namespace) kube_pod_info{filter}", self.word("and and unless"))
    }

    /// Some of these queries fail, because series are equal without their names.
    fn several_metrics(&mut self) -> String {
        let names = self
            .word("container_(cpu|memory).* container_(cpu|network).* node_memory.* kube_pod_(info|owner)");
        let selector = format!(r#"{{__name__=~"{names}",{}}}"#, self.word(MATCHERS));
        let template = self.word(
            "count(#)by(__name__) sum(2*#) sum(rate(#[5m])) max(last_over_time(#[5m]))by(__name__,pod)",
        );
        template.replace('#', &selector)
    }

    /// Most of these queries fail, because a side has several series in a group.
    fn doubtful_join(&mut self) -> String {
        let [left, right] = [(); 2].map(|()| GAUGES[self.rng.usize(..GAUGES.len())].0);
        let on = self.some_of(&["namespace", "pod", "container"]).join(",");
        let side = if self.one_in(2) { self.word("group_left() group_right()") } else { "" };
        format!("sum({left} * on ({on}) {side} {right})")
    }
}

/// Puts an expression in the place of the `_` that is not part of a name.
fn call(template: &str, input: Vector, is_exact: bool) -> Vector {
    let is_place = |at: &usize| !template[at + 1..].starts_with(char::is_alphabetic);
    let at = template.match_indices('_').map(|(at, _)| at).find(is_place).expect("the template has a place");
    let text = format!("{}{}{}", &template[..at], input.text, &template[at + 1..]);
    Vector { text, is_exact, ..input }
}
