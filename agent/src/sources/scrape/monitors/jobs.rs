//! Converts the endpoints of ServiceMonitor and PodMonitor objects to scrape jobs. Their targets get the labels
//! that the Prometheus Operator gives them.

use std::collections::HashMap;

use anyhow::bail;
use saturn_formats::kubernetes::snake_case;
use serde_json::{Map, Value, json};

use crate::client::scalar_string;
use crate::exposition::sanitized;

pub(super) const META: &str = "__meta_kubernetes_";
/// The keys of an endpoint that a job has too, in snake case.
pub(super) const ENDPOINT_KEYS: [&str; 6] = [
    "scrapeTimeout",
    "params",
    "honorLabels",
    "honorTimestamps",
    "trackTimestampsStaleness",
    "followRedirects",
];
/// Likewise for an object's `spec`.
pub(super) const SPEC_KEYS: [&str; 15] = [
    "sampleLimit",
    "targetLimit",
    "labelLimit",
    "labelNameLengthLimit",
    "labelValueLengthLimit",
    "bodySizeLimit",
    "scrapeProtocols",
    "fallbackScrapeProtocol",
    "scrapeNativeHistograms",
    "scrapeClassicHistograms",
    "convertClassicHistogramsToNHCB",
    "nativeHistogramBucketLimit",
    "nativeHistogramMinBucketFactor",
    "extraScrapeMetrics",
    "keepDroppedTargets",
];

/// A kind of object whose jobs share a discovery.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum MonitorKind {
    Service,
    Pod,
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn text(value: &Value) -> Option<String> {
    Some(scalar_string(value)).filter(|text| !value.is_null() && !text.is_empty())
}

impl MonitorKind {
    /// The endpoints of an object with the names of their jobs.
    pub(super) fn endpoints(self, object: &Value) -> impl Iterator<Item = (String, &Value)> {
        let (kind, key) = if self == Self::Service {
            ("serviceMonitor", "endpoints")
        } else {
            ("podMonitor", "podMetricsEndpoints")
        };
        items(&object["spec"][key])
            .enumerate()
            .map(move |(at, endpoint)| (format!("{kind}/{}/{at}", full_name(object)), endpoint))
    }

    /// The meta label for a label of the objects that a monitor selects.
    fn label(self, word: &str, name: &str) -> String {
        format!("{META}{}_{word}_{}", if self == Self::Service { "service" } else { "pod" }, sanitized(name))
    }
}

pub(super) fn full_name(object: &Value) -> String {
    ["namespace", "name"].map(|key| scalar_string(&object["metadata"][key])).join("/")
}

/// A condition on a meta label.
#[derive(PartialEq)]
struct Requirement {
    label: String,
    values: Vec<String>,
    is_negated: bool,
}

/// The job of one endpoint.
#[derive(PartialEq)]
pub(super) struct MonitorJob {
    /// `None` if the job has its own discoveries.
    pub(super) kind: Option<MonitorKind>,
    requirements: Vec<Requirement>,
    /// The entry of `scrape_configs`.
    pub(super) settings: Value,
}

impl MonitorJob {
    /// `job` has the HTTP settings of the endpoint.
    pub(super) fn new(
        kind: MonitorKind,
        name: String,
        (object, endpoint): (&Value, &Value),
        mut job: Map<String, Value>,
    ) -> anyhow::Result<Self> {
        copy_settings(&object["spec"], endpoint, &mut job);

        let mut relabeling = vec![keep_job_name()];
        if let Some((label, pattern)) = wanted_port(kind, endpoint).filter(|(_, port)| is_pattern(port)) {
            relabeling.push(json!({"action": "keep", "source_labels": [label], "regex": pattern}));
        }
        relabeling.extend(target_labels(kind, object, endpoint));
        relabeling.extend(items(&endpoint["relabelings"]).map(relabel_rule));

        let more = [
            ("job_name", json!(name)),
            ("scrape_interval", json!(text(&endpoint["interval"]))),
            ("metrics_path", json!(text(&endpoint["path"]))),
            ("scheme", json!(text(&endpoint["scheme"]).map(|scheme| scheme.to_lowercase()))),
            ("relabel_configs", relabeling.into()),
            ("metric_relabel_configs", items(&endpoint["metricRelabelings"]).map(relabel_rule).collect()),
        ];
        job.extend(more.map(|(key, value)| (key.to_owned(), value)));
        Ok(Self {
            kind: Some(kind),
            requirements: requirements(kind, object, endpoint)?,
            settings: job.into(),
        })
    }

    /// A job that has its own discoveries.
    pub(super) fn standalone(job: Map<String, Value>) -> Self {
        Self { kind: None, requirements: Vec::new(), settings: job.into() }
    }

    /// Discovers targets only in one namespace, and names it in a label of all series, whatever the object's own
    /// relabeling does. Fails if the object asks for other namespaces by name.
    pub(super) fn confine(&mut self, label: &str, namespace: &str) -> anyhow::Result<()> {
        let discovered = format!("{META}namespace");
        let named = self.requirements.iter().filter(|requirement| requirement.label == discovered);
        if let Some(other) = named.flat_map(|requirement| &requirement.values).find(|name| *name != namespace)
        {
            bail!("selecting the namespace {other} needs {namespace} in agent.monitors.trusted_namespaces");
        }

        let set = json!({"target_label": label, "replacement": namespace});
        if let Some(rules) = self.settings["relabel_configs"].as_array_mut() {
            rules.insert(
                0,
                json!({"action": "keep", "source_labels": [discovered], "regex": format!("{namespace}|")}),
            );
            rules.push(set.clone());
        }
        // Series that differ only in that label must stay apart.
        if let Some(rules) = self.settings["metric_relabel_configs"].as_array_mut() {
            rules.push(json!({"source_labels": [label], "regex": namespace, "target_label": label, "replacement": ""}));
            rules.push(json!({"source_labels": [label], "regex": "(.+)", "target_label": format!("exported_{label}")}));
            rules.push(set);
        }
        Ok(())
    }

    pub(super) fn selects(&self, target: &HashMap<&str, &str>) -> bool {
        self.may_select(|label| Some(target.get(label).copied().unwrap_or_default()))
    }

    /// Checks the requirements on those labels whose values are `known`.
    pub(super) fn may_select<'a>(&self, known: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.requirements.iter().all(|Requirement { label, values, is_negated }| {
            known(label).is_none_or(|found| values.iter().any(|value| value == found) != *is_negated)
        })
    }
}

/// Copies the settings that differ from a job's only in their spelling.
pub(super) fn copy_settings(spec: &Value, endpoint: &Value, job: &mut Map<String, Value>) {
    for (keys, from) in [(&ENDPOINT_KEYS[..], endpoint), (&SPEC_KEYS[..], spec)] {
        let set = keys.iter().filter_map(|key| Some((snake_case(key), from.get(key)?.clone())));
        job.extend(set.filter(|(_, value)| value != ""));
    }
    job.entry("fallback_scrape_protocol").or_insert(json!("PrometheusText0.0.4"));
    // The target chooses among the offered protocols, so one that the agent cannot read need not be offered.
    if let Some(protocols) =
        job.get_mut("scrape_protocols").and_then(Value::as_array_mut).filter(|all| all.len() > 1)
    {
        protocols.retain(|protocol| protocol != "OpenMetricsText2.0.0");
    }
    if let Some(factor) = job.get_mut("native_histogram_min_bucket_factor")
        && let Some(number) = factor.as_str().and_then(quantity)
    {
        *factor = number.into();
    }
}

/// Parses a small quantity of Kubernetes, which spells 1.1 as `1100m`.
fn quantity(text: &str) -> Option<f64> {
    let scaled = [("m", "e-3"), ("u", "e-6"), ("n", "e-9")]
        .into_iter()
        .find_map(|(suffix, exponent)| Some([text.strip_suffix(suffix)?, exponent].concat()));
    scaled.as_deref().unwrap_or(text).parse().ok()
}

/// The first rule of every job.
pub(super) fn keep_job_name() -> Value {
    json!({"source_labels": ["job"], "target_label": "__tmp_prometheus_job_name"})
}

fn requirements(kind: MonitorKind, object: &Value, endpoint: &Value) -> anyhow::Result<Vec<Requirement>> {
    let (spec, mut all) = (&object["spec"], Vec::new());
    let mut require =
        |label: String, values: Vec<String>, is_negated| all.push(Requirement { label, values, is_negated });
    if spec["namespaceSelector"]["any"] != true {
        let mut names: Vec<String> =
            items(&spec["namespaceSelector"]["matchNames"]).map(scalar_string).collect();
        if names.is_empty() {
            names.push(scalar_string(&object["metadata"]["namespace"]));
        }
        require(format!("{META}namespace"), names, false);
    }
    let present = || vec!["true".to_owned()];
    for (name, value) in spec["selector"]["matchLabels"].as_object().into_iter().flatten() {
        require(kind.label("labelpresent", name), present(), false);
        require(kind.label("label", name), vec![scalar_string(value)], false);
    }
    for expression in items(&spec["selector"]["matchExpressions"]) {
        let (name, values) =
            (scalar_string(&expression["key"]), items(&expression["values"]).map(scalar_string).collect());
        match expression["operator"].as_str().unwrap_or_default() {
            operator @ ("In" | "NotIn") => require(kind.label("label", &name), values, operator == "NotIn"),
            operator @ ("Exists" | "DoesNotExist") => {
                require(kind.label("labelpresent", &name), present(), operator != "Exists")
            }
            other => {
                bail!("selector: unknown operator {other:?}: expected In, NotIn, Exists or DoesNotExist")
            }
        }
    }
    if let Some((label, port)) = wanted_port(kind, endpoint).filter(|(_, port)| !is_pattern(port)) {
        require(label, vec![port], false);
    }
    if endpoint["filterRunning"] != false {
        require(format!("{META}pod_phase"), vec!["Failed".into(), "Succeeded".into()], true);
    }
    Ok(all)
}

/// The meta label by which an endpoint selects a port, and a regular expression for its value.
fn wanted_port(kind: MonitorKind, endpoint: &Value) -> Option<(String, String)> {
    let named =
        if kind == MonitorKind::Service { "endpointslice_port_name" } else { "pod_container_port_name" };
    let target_port = if endpoint["targetPort"].is_number() {
        "pod_container_port_number"
    } else {
        "pod_container_port_name"
    };
    let ports = [("port", named), ("portNumber", "pod_container_port_number"), ("targetPort", target_port)];
    ports.into_iter().find_map(|(key, label)| Some((format!("{META}{label}"), text(&endpoint[key])?)))
}

fn is_pattern(port: &str) -> bool {
    !port.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// The relabeling that comes before that of the endpoint.
fn target_labels(kind: MonitorKind, object: &Value, endpoint: &Value) -> Vec<Value> {
    let spec = &object["spec"];
    let copy = |from: String, to: &str| json!({"source_labels": [from], "regex": "(.+)", "target_label": to});
    let meta = |name: &str| format!("{META}{name}");
    let mut rules = Vec::from(
        [("namespace", "namespace"), ("pod_name", "pod"), ("pod_container_name", "container")]
            .map(|(from, to)| copy(meta(from), to)),
    );
    if kind == MonitorKind::Service {
        // Monitors are written for the role `endpoints`, which Kubernetes has deprecated.
        let renamed = format!(
            "{META}endpointslice_(?:endpoint_(?:conditions_)?)?(port_name|port_protocol|address_target_kind|address_target_name|node_name|hostname|ready)"
        );
        rules.push(json!({"action": "labelmap", "regex": renamed, "replacement": meta("endpoint_$1")}));
        // An Endpoints object has the labels of its Service.
        let of_service = meta("service_(label(?:present)?_.+)");
        rules.push(json!({"action": "labelmap", "regex": of_service, "replacement": meta("endpoints_$1")}));
        rules.extend([&meta("endpoints_name"), "service", "job"].map(|to| copy(meta("service_name"), to)));
        let owner = [meta("endpoint_address_target_kind"), meta("endpoint_address_target_name")];
        rules.push(json!({"source_labels": owner, "regex": "Node;(.+)", "target_label": "node"}));
    } else {
        rules.push(json!({"target_label": "job", "replacement": full_name(object)}));
    }
    for (key, of) in [("targetLabels", MonitorKind::Service), ("podTargetLabels", MonitorKind::Pod)] {
        rules.extend(
            items(&spec[key]).filter_map(text).map(|name| copy(of.label("label", &name), &sanitized(&name))),
        );
    }
    rules.extend(text(&spec["jobLabel"]).map(|name| copy(kind.label("label", &name), "job")));
    let port = ["port", "portNumber", "targetPort"].into_iter().find_map(|key| text(&endpoint[key]));
    rules.extend(port.map(|port| json!({"target_label": "endpoint", "replacement": port})));
    rules
}

/// The Operator spells keys in camel case, accepts actions in any case, and takes most empty strings as unset.
pub(super) fn relabel_rule(rule: &Value) -> Value {
    let is_set =
        |(key, value): &(&String, &Value)| *value != "" || ["replacement", "separator"].contains(&&key[..]);
    let entries =
        rule.as_object().into_iter().flatten().filter(is_set).map(|(key, value)| match (&key[..], value) {
            ("action", Value::String(action)) => (key.clone(), json!(action.to_lowercase())),
            _ => (snake_case(key), value.clone()),
        });
    Value::Object(entries.collect())
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;
    use crate::config::job::Job;
    use crate::sources::scrape::target::Target;

    /// The URL and labels of a target, if the object's first endpoint selects it.
    fn scraped(kind: MonitorKind, spec: &Value, discovered: &[(&str, &str)]) -> Option<String> {
        let object = json!({"metadata": {"namespace": "shop", "name": "m"}, "spec": spec});
        let (name, endpoint) = kind.endpoints(&object).next().unwrap();
        let definition = MonitorJob::new(kind, name, (&object, endpoint), Map::new()).unwrap();
        let mut job: Job = crate::config::parse(&definition.settings.to_string()).unwrap();
        job.apply_defaults(&Default::default()).unwrap();
        let pairs: Vec<_> =
            discovered.iter().map(|(name, value)| (format!("{META}{name}"), *value)).collect();
        let pairs =
            pairs.iter().map(|(name, value)| (&name[..], *value)).chain([("__address__", "10.0.0.1:80")]);
        let labels = Some(Labels::from_pairs(pairs).unwrap())
            .filter(|labels| definition.selects(&labels.iter().collect()))?;
        let target = Target::new(&job, &labels).unwrap()?;
        let labels: Vec<_> = target.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Some(format!("{} {}", target.address, labels.join(" ")))
    }

    #[test]
    fn a_service_monitor_selects_a_port_and_labels_its_targets() {
        let relabelings = json!([{"action": "Replace", "sourceLabels": ["__meta_kubernetes_endpoint_node_name"], "targetLabel": "host"}]);
        let spec = json!({
            "selector": {"matchLabels": {"app.io/name": "till"}, "matchExpressions": [{"key": "canary", "operator": "DoesNotExist"}]},
            "jobLabel": "app.io/name",
            "podTargetLabels": ["team"],
            "sampleLimit": 10,
            "endpoints": [{"port": "web", "path": "/m", "scheme": "HTTPS", "interval": "5s", "honorLabels": true, "relabelings": relabelings}],
        });
        let target = [
            ("namespace", "shop"),
            ("endpointslice_port_name", "web"),
            ("service_label_app_io_name", "till"),
            ("service_labelpresent_app_io_name", "true"),
            ("service_name", "tills"),
            ("endpointslice_endpoint_node_name", "n1"),
            ("pod_name", "till-0"),
            ("pod_label_team", "a"),
        ];
        let expected = "https://10.0.0.1:80/m endpoint=web host=n1 instance=10.0.0.1:80 job=till namespace=shop pod=till-0 service=tills team=a";
        assert_eq!(scraped(MonitorKind::Service, &spec, &target).as_deref(), Some(expected));
        for other in [
            ("namespace", "b"),
            ("endpointslice_port_name", "b"),
            ("service_label_app_io_name", "b"),
            ("service_labelpresent_canary", "true"),
            ("pod_phase", "Failed"),
        ] {
            let target: Vec<_> =
                target.into_iter().filter(|(name, _)| *name != other.0).chain([other]).collect();
            assert_eq!(scraped(MonitorKind::Service, &spec, &target), None, "{other:?}");
        }
    }

    #[test]
    fn ports_are_patterns_and_empty_strings_are_unset() {
        let copy = |from: &str, to: &str| json!({"sourceLabels": [from], "targetLabel": to, "regex": ""});
        let relabelings = json!([
            copy("__meta_kubernetes_endpoints_label_app", "app"),
            copy("__tmp_prometheus_job_name", "monitor"),
            {"targetLabel": "namespace", "replacement": ""},
        ]);
        let spec =
            json!({"endpoints": [{"port": "web|http", "scrapeTimeout": "", "relabelings": relabelings}]});
        let with_port = |port| {
            let target = [
                ("namespace", "shop"),
                ("service_name", "s"),
                ("service_label_app", "till"),
                ("endpointslice_port_name", port),
            ];
            scraped(MonitorKind::Service, &spec, &target)
        };

        let expected = "http://10.0.0.1/metrics app=till endpoint=web|http instance=10.0.0.1:80 job=s \
                        monitor=serviceMonitor/shop/m/0 service=s";
        assert_eq!(with_port("http").as_deref(), Some(expected));
        assert_eq!(with_port("https"), None);
    }

    #[test]
    fn a_pod_monitor_can_select_all_namespaces_and_a_port_number() {
        let spec = json!({"selector": {}, "namespaceSelector": {"any": true}, "podMetricsEndpoints": [{"portNumber": 80}]});
        let target = [("namespace", "b"), ("pod_container_name", "c"), ("pod_container_port_number", "80")];
        let expected =
            "http://10.0.0.1/metrics container=c endpoint=80 instance=10.0.0.1:80 job=shop/m namespace=b";
        assert_eq!(scraped(MonitorKind::Pod, &spec, &target).as_deref(), Some(expected));
        assert_eq!(scraped(MonitorKind::Pod, &spec, &target[..2]), None);
    }

    #[test]
    fn histogram_settings_are_passed_on() {
        for factor in [json!("1100m"), json!("1.1"), json!(1.1)] {
            let spec = json!({"nativeHistogramMinBucketFactor": factor, "convertClassicHistogramsToNHCB": true, "extraScrapeMetrics": true});
            let mut settings = Map::new();
            copy_settings(&spec, &json!({}), &mut settings);

            let job: Job = crate::config::parse(&Value::Object(settings).to_string()).unwrap();
            assert_eq!(job.native_histogram_min_bucket_factor, 1.1);
            assert_eq!([job.convert_classic_histograms_to_nhcb, job.extra_scrape_metrics], [Some(true); 2]);
        }
    }
}
