//! Finds the fields of the Prometheus Operator's objects that have no effect, such as those of a later version of its CRDs.

use std::collections::BTreeSet;

use serde_json::Value;

use super::jobs::{ENDPOINT_KEYS, SPEC_KEYS, items};
use super::references::http_paths;
use super::standalone::{HTTP2_KEY, is_discovery};

/// The fields that the conversions read by name. The first two only choose how Prometheus discovers the same targets, and
/// the labels of nodes are always attached.
const MONITOR: [&str; 9] = [
    "selectorMechanism",
    "serviceDiscoveryRole",
    "attachMetadata/node",
    "selector",
    "namespaceSelector/any",
    "namespaceSelector/matchNames",
    "jobLabel",
    "targetLabels",
    "podTargetLabels",
];
const ENDPOINT: [&str; 9] = [
    "port",
    "portNumber",
    "targetPort",
    "path",
    "scheme",
    "interval",
    "filterRunning",
    "relabelings",
    "metricRelabelings",
];
const PROBE: [&str; 14] = [
    "jobName",
    "module",
    "interval",
    "metricRelabelings",
    "prober/url",
    "prober/path",
    "prober/scheme",
    "targets/staticConfig/static",
    "targets/staticConfig/labels",
    "targets/staticConfig/relabelingConfigs",
    "targets/ingress/selector",
    "targets/ingress/namespaceSelector/any",
    "targets/ingress/namespaceSelector/matchNames",
    "targets/ingress/relabelingConfigs",
];
const SCRAPE_CONFIG: [&str; 9] = [
    "jobName",
    "scrapeInterval",
    "metricsPath",
    "scheme",
    "enableCompression",
    "nameValidationScheme",
    "nameEscapingScheme",
    "relabelings",
    "metricRelabelings",
];

/// The ignored fields of a ServiceMonitor or PodMonitor.
pub(super) fn of_monitor(spec: &Value) -> BTreeSet<String> {
    let mut known = Vec::from_iter(MONITOR.into_iter().chain(SPEC_KEYS).map(str::to_owned));
    for list in ["endpoints", "podMetricsEndpoints"] {
        let paths = ENDPOINT.into_iter().chain(ENDPOINT_KEYS).chain(http_paths());
        known.extend(paths.map(|path| format!("{list}/{path}")));
    }
    unknown_paths(spec, "", &known)
}

pub(super) fn of_probe(spec: &Value) -> BTreeSet<String> {
    let of_prober = http_paths().map(|path| format!("prober/{path}"));
    unknown_paths(spec, "", &Vec::from_iter(standalone_paths(&PROBE).chain(of_prober)))
}

/// Any other unsupported field of a discovery makes the whole object invalid instead.
pub(super) fn of_scrape_config(spec: &Value) -> BTreeSet<String> {
    let mut ignored = unknown_paths(spec, "", &Vec::from_iter(standalone_paths(&SCRAPE_CONFIG)));
    for list in Vec::from_iter(ignored.extract_if(.., |path| is_discovery(path))) {
        if items(&spec[&list]).any(|entry| entry[HTTP2_KEY] == true) {
            ignored.insert(format!("{list}.{HTTP2_KEY}"));
        }
    }
    ignored
}

fn standalone_paths(own: &'static [&'static str]) -> impl Iterator<Item = String> {
    own.iter().copied().chain(SPEC_KEYS).chain(ENDPOINT_KEYS).chain(http_paths()).map(str::to_owned)
}

/// `prefix` is the path of `value` with a final slash, or empty. The entries of a list have the path of the list.
fn unknown_paths(value: &Value, prefix: &str, known: &[String]) -> BTreeSet<String> {
    let mut unknown = BTreeSet::from_iter(items(value).flat_map(|item| unknown_paths(item, prefix, known)));
    for (key, value) in value.as_object().into_iter().flatten() {
        let path = format!("{prefix}{key}");
        let is_met = key.eq_ignore_ascii_case(HTTP2_KEY) && value == false;
        if is_met || value.is_null() || value == "" || known.contains(&path) {
            continue;
        }

        let inner = format!("{path}/");
        if known.iter().any(|known| known.starts_with(&inner)) {
            unknown.extend(unknown_paths(value, &inner, known));
        } else {
            unknown.insert(path.replace('/', "."));
        }
    }
    unknown
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_fields_without_an_effect_are_named() {
        let tls =
            json!({"ca": {"secret": {"name": "a", "key": "b"}}, "minVersion": "TLS13", "curves": ["X25519"]});
        let endpoints = json!([
            {"port": "a", "enableHttp2": false, "noProxy": "a", "params": {"a": ["b"]}},
            {"enableHttp2": true, "oauth2": {"tlsConfig": tls}},
        ]);
        let monitor = json!({"scrapeClass": "a", "jobLabel": "", "selector": {"matchLabels": {"a": "b"}}, "endpoints": endpoints});
        assert_eq!(
            Vec::from_iter(of_monitor(&monitor)),
            ["endpoints.enableHttp2", "endpoints.oauth2.tlsConfig.curves", "scrapeClass"]
        );

        let probe = json!({"prober": {"url": "a", "noProxy": "b"}, "targets": {"staticConfig": {"static": []}, "route": {}}});
        assert_eq!(Vec::from_iter(of_probe(&probe)), ["targets.route"]);

        let config = json!({"staticConfigs": [{}], "httpSDConfigs": [{"enableHTTP2": true}], "enableHTTP2": true, "nameValidationScheme": "Legacy"});
        assert_eq!(Vec::from_iter(of_scrape_config(&config)), ["enableHTTP2", "httpSDConfigs.enableHTTP2"]);
    }
}
