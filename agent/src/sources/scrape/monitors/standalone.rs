//! Converts Probe and ScrapeConfig objects to jobs, which have their own discoveries.

use anyhow::{Context as _, bail, ensure};
use saturn_formats::kubernetes::snake_case;
use serde_json::{Map, Value, json};

use super::jobs::{META, MonitorJob, copy_settings, items, keep_job_name, relabel_rule, text};
use super::references::{References, is_http_key};
use crate::client::scalar_string;
use crate::config::agent::MonitorsConfig;

/// The discoveries of a ScrapeConfig that need no more than a monitor may use, with their keys in a job.
const DISCOVERIES: [(&str, &str); 6] = [
    ("staticConfigs", "static_configs"),
    ("fileSDConfigs", "file_sd_configs"),
    ("httpSDConfigs", "http_sd_configs"),
    ("dnsSDConfigs", "dns_sd_configs"),
    ("consulSDConfigs", "consul_sd_configs"),
    ("kubernetesSDConfigs", "kubernetes_sd_configs"),
];
/// The keys of a discovery that are copied. Others could name the agent's files.
const DISCOVERY_KEYS: [&str; 25] = [
    "targets",
    "labels",
    "files",
    "url",
    "refreshInterval",
    "followRedirects",
    "names",
    "type",
    "port",
    "server",
    "pathPrefix",
    "datacenter",
    "namespace",
    "partition",
    "scheme",
    "services",
    "tags",
    "tagSeparator",
    "nodeMeta",
    "filter",
    "allowStale",
    "role",
    "namespaces",
    "selectors",
    "attachMetadata",
];

/// The agent uses only HTTP/1.1, so this key has no effect.
pub(super) const HTTP2_KEY: &str = "enableHTTP2";

type Settings = Map<String, Value>;

/// The settings that both kinds have. `job` has the HTTP settings.
fn common_settings(name: String, spec: &Value, mut job: Settings) -> (Settings, Vec<Value>) {
    copy_settings(spec, spec, &mut job);
    job.insert("job_name".into(), name.into());
    job.insert(
        "metric_relabel_configs".into(),
        items(&spec["metricRelabelings"]).map(relabel_rule).collect(),
    );

    let mut relabeling = vec![keep_job_name()];
    relabeling.extend(text(&spec["jobName"]).map(|job| json!({"target_label": "job", "replacement": job})));
    (job, relabeling)
}

fn lowercase(value: &Value) -> Value {
    json!(text(value).map(|text| text.to_lowercase()))
}

/// Adds the agent's own connection to an entry of `kubernetes_sd_configs`.
pub(super) fn in_own_cluster(settings: &MonitorsConfig, mut discovery: Value) -> Value {
    discovery["cluster"] = true.into();
    discovery["api_server"] = json!(settings.api_server);
    discovery["kubeconfig_file"] = json!(settings.kubeconfig_file);
    discovery
}

/// `http` has the HTTP settings of the object and of its prober.
pub(super) fn probe(
    settings: &MonitorsConfig,
    name: String,
    object: &Value,
    http: Settings,
) -> anyhow::Result<MonitorJob> {
    let spec = &object["spec"];
    let prober = &spec["prober"];
    let address = text(&prober["url"]).context("prober.url is missing")?;
    let namespace = scalar_string(&object["metadata"]["namespace"]);
    let (mut job, mut relabeling) = common_settings(name, spec, http);

    let mut parameters: Settings = items(&spec["params"])
        .map(|entry| (scalar_string(&entry["name"]), entry["values"].clone()))
        .collect();
    parameters.extend(text(&spec["module"]).map(|module| ("module".to_owned(), json!([module]))));
    job.insert("params".into(), parameters.into());
    job.insert("scrape_interval".into(), json!(text(&spec["interval"])));
    job.insert("metrics_path".into(), text(&prober["path"]).unwrap_or("/probe".into()).into());
    job.insert("scheme".into(), lowercase(&prober["scheme"]));

    let listed = &spec["targets"]["staticConfig"];
    let ingress = &spec["targets"]["ingress"];
    let targets = if listed.is_object() {
        let mut labels = listed["labels"].as_object().cloned().unwrap_or_default();
        labels.entry("namespace").or_insert(namespace.into());
        job.insert("static_configs".into(), json!([{"targets": listed["static"], "labels": labels}]));
        relabeling.push(json!({"source_labels": ["__address__"], "target_label": "__param_target"}));
        listed
    } else {
        ensure!(ingress.is_object(), "targets needs staticConfig or ingress");
        let discovery = in_own_cluster(settings, ingress_discovery(ingress, &namespace)?);
        job.insert("kubernetes_sd_configs".into(), json!([discovery]));
        relabeling.extend(ingress_labels());
        ingress
    };

    relabeling.push(json!({"source_labels": ["__param_target"], "target_label": "instance"}));
    relabeling.push(json!({"target_label": "__address__", "replacement": address}));
    relabeling.extend(items(&targets["relabelingConfigs"]).map(relabel_rule));
    job.insert("relabel_configs".into(), relabeling.into());
    Ok(MonitorJob::standalone(job))
}

fn ingress_discovery(ingress: &Value, own_namespace: &str) -> anyhow::Result<Value> {
    let mut namespaces: Vec<String> =
        items(&ingress["namespaceSelector"]["matchNames"]).map(scalar_string).collect();
    if ingress["namespaceSelector"]["any"] == true {
        namespaces.clear();
    } else if namespaces.is_empty() {
        namespaces.push(own_namespace.to_owned());
    }
    check_namespaces(namespaces.iter().map(String::as_str))?;

    let labels = ingress["selector"]["matchLabels"].as_object().into_iter().flatten();
    let mut terms: Vec<String> =
        labels.map(|(name, value)| format!("{name}={}", scalar_string(value))).collect();
    for expression in items(&ingress["selector"]["matchExpressions"]) {
        let name = scalar_string(&expression["key"]);
        let values = Vec::from_iter(items(&expression["values"]).map(scalar_string)).join(",");
        terms.push(match expression["operator"].as_str().unwrap_or_default() {
            "In" => format!("{name} in ({values})"),
            "NotIn" => format!("{name} notin ({values})"),
            "Exists" => name,
            "DoesNotExist" => format!("!{name}"),
            other => {
                bail!("selector: unknown operator {other:?}: expected In, NotIn, Exists or DoesNotExist")
            }
        });
    }

    let selectors = [json!({"role": "ingress", "label": terms.join(",")})];
    Ok(json!({"role": "ingress", "namespaces": {"names": namespaces}, "selectors": selectors}))
}

/// The names become a part of the path of a request with the agent's token.
fn check_namespaces<'a>(mut names: impl Iterator<Item = &'a str>) -> anyhow::Result<()> {
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    names.find(|name| !is_name(name)).map_or(Ok(()), |name| bail!("invalid namespace {name:?}"))
}

fn ingress_labels() -> [Value; 4] {
    let url = [format!("{META}ingress_scheme"), "__address__".to_owned(), format!("{META}ingress_path")];
    [
        json!({"source_labels": url, "regex": "(.+);(.+);(.+)", "target_label": "__param_target", "replacement": "${1}://${2}${3}"}),
        json!({"source_labels": [format!("{META}namespace")], "target_label": "namespace"}),
        json!({"source_labels": [format!("{META}ingress_name")], "target_label": "ingress"}),
        json!({"source_labels": ["__address__"], "target_label": "__tmp_ingress_address"}),
    ]
}

/// Whether a key of a ScrapeConfig lists discoveries.
pub(super) fn is_discovery(key: &str) -> bool {
    key.ends_with("SDConfigs") || key == "staticConfigs"
}

pub(super) async fn scrape_config(
    settings: &MonitorsConfig,
    name: String,
    object: &Value,
    references: &mut References<'_>,
) -> anyhow::Result<MonitorJob> {
    let spec = &object["spec"];
    let (mut job, mut relabeling) = common_settings(name, spec, references.http_config(object, spec).await?);
    relabeling.extend(items(&spec["relabelings"]).map(relabel_rule));
    job.insert("relabel_configs".into(), relabeling.into());
    job.insert("scrape_interval".into(), json!(text(&spec["scrapeInterval"])));
    job.insert("metrics_path".into(), json!(text(&spec["metricsPath"])));
    job.insert("scheme".into(), lowercase(&spec["scheme"]));
    job.insert("enable_compression".into(), spec["enableCompression"].clone());
    job.insert("metric_name_validation_scheme".into(), lowercase(&spec["nameValidationScheme"]));
    let escaping = &spec["nameEscapingScheme"];
    let escaping = if escaping == "AllowUTF8" { json!("allow-utf-8") } else { lowercase(escaping) };
    job.insert("metric_name_escaping_scheme".into(), escaping);

    for (key, entries) in spec.as_object().into_iter().flatten().filter(|(key, _)| is_discovery(key)) {
        if items(entries).next().is_none() {
            continue;
        }
        let Some((_, setting)) = DISCOVERIES.iter().find(|(known, _)| known == key) else {
            bail!("{key} is not supported: expected {}", DISCOVERIES.map(|(known, _)| known).join(", "));
        };

        let mut converted = Vec::new();
        for entry in items(entries) {
            let http = references.http_config(object, entry).await;
            let discovery = http.and_then(|http| discovery(settings, object, entry, http));
            converted.push(discovery.with_context(|| key.clone())?);
        }
        job.insert((*setting).to_owned(), converted.into());
    }
    Ok(MonitorJob::standalone(job))
}

fn role_selector(selector: &Value) -> Value {
    json!({"role": lowercase(&selector["role"]), "label": selector["label"], "field": selector["field"]})
}

/// `converted` has the HTTP settings of the entry.
fn discovery(
    settings: &MonitorsConfig,
    object: &Value,
    entry: &Value,
    mut converted: Settings,
) -> anyhow::Result<Value> {
    let namespace = scalar_string(&object["metadata"]["namespace"]);
    ensure!(
        entry["files"].is_null() || settings.allows_files(&namespace),
        "files needs agent.monitors.read_files, or its namespace in agent.monitors.trusted_namespaces"
    );

    for (key, value) in entry.as_object().into_iter().flatten().filter(|(key, _)| !is_http_key(key)) {
        if key == HTTP2_KEY {
            continue;
        }
        ensure!(DISCOVERY_KEYS.contains(&key.as_str()), "{key} is not supported");
        let value = match key.as_str() {
            "role" | "scheme" => lowercase(value),
            "selectors" => items(value).map(role_selector).collect(),
            "namespaces" => {
                check_namespaces(items(&value["names"]).filter_map(Value::as_str))?;
                json!({"names": Vec::from_iter(items(&value["names"])), "own_namespace": value["ownNamespace"] == true})
            }
            _ => value.clone(),
        };
        converted.insert(snake_case(key), value);
    }

    if !converted.contains_key("role") {
        return Ok(converted.into());
    }

    // A proxy or another authority would get the agent's token.
    for key in entry.as_object().into_iter().flat_map(Map::keys) {
        ensure!(!is_http_key(key), "{key} is not supported");
    }
    Ok(in_own_cluster(settings, converted.into()))
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;
    use crate::client::HttpClient;
    use crate::config::job::Job;
    use crate::sources::scrape::target::Target;

    fn object(spec: &Value) -> Value {
        json!({"metadata": {"namespace": "shop", "name": "o"}, "spec": spec})
    }

    /// The URL and labels of a target.
    fn scraped(definition: &MonitorJob, discovered: &[(&str, &str)]) -> String {
        let mut job: Job = crate::config::parse(&definition.settings.to_string()).unwrap();
        job.apply_defaults(&Default::default()).unwrap();
        let target =
            Target::new(&job, &Labels::from_pairs(discovered.iter().copied()).unwrap()).unwrap().unwrap();
        let labels: Vec<_> = target.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        format!("{} {}", target.address.0, labels.join(" "))
    }

    async fn converted(spec: Value) -> anyhow::Result<MonitorJob> {
        let settings = MonitorsConfig::default();
        let client = HttpClient::new(&Default::default());
        let server = "http://127.0.0.1:1".to_owned().try_into()?;
        scrape_config(
            &settings,
            "j".into(),
            &object(&spec),
            &mut References::new(&settings, &client, &server),
        )
        .await
    }

    #[test]
    fn a_probe_asks_the_prober_about_its_targets() {
        let of = |targets: Value| {
            let spec = json!({"prober": {"url": "blackbox:9115"}, "module": "ok", "jobName": "web", "targets": targets});
            probe(&MonitorsConfig::default(), "j".into(), &object(&spec), Map::new()).unwrap()
        };

        let listed = of(json!({"staticConfig": {"static": ["example.com"]}}));
        assert_eq!(listed.settings["static_configs"][0]["labels"], json!({"namespace": "shop"}));
        assert_eq!(
            scraped(&listed, &[("__address__", "example.com")]),
            "http://blackbox:9115/probe?module=ok&target=example.com instance=example.com job=web"
        );

        let ingress = of(json!({"ingress": {"selector": {"matchLabels": {"a": "b"}}}}));
        assert_eq!(ingress.settings["kubernetes_sd_configs"][0]["selectors"][0]["label"], "a=b");
        let discovered = [
            ("__address__", "a"),
            ("__meta_kubernetes_ingress_scheme", "https"),
            ("__meta_kubernetes_ingress_path", "/b"),
            ("__meta_kubernetes_ingress_name", "i"),
        ];
        assert!(scraped(&ingress, &discovered).ends_with(" ingress=i instance=https://a/b job=web"));
    }

    #[tokio::test]
    async fn a_scrape_config_keeps_the_enforced_label() -> anyhow::Result<()> {
        let mut job = converted(json!({
            "scheme": "HTTPS",
            "metricsPath": "/m",
            "ec2SDConfigs": [],
            "staticConfigs": [{"targets": ["a:1"], "labels": {"camelCase": "b"}}],
            "httpSDConfigs": [{"url": "http://a", "enableHTTP2": false}],
            "scrapeProtocols": ["OpenMetricsText2.0.0", "PrometheusText1.0.0"],
            "dnsSDConfigs": [{"names": ["a"], "type": "A", "port": 1, "refreshInterval": "1m"}],
            "kubernetesSDConfigs": [{"role": "Pod", "namespaces": {"names": ["a"]}, "selectors": [{"role": "Pod", "label": "a"}]}],
            "relabelings": [{"targetLabel": "namespace", "replacement": "other"}],
        }))
        .await?;
        job.confine("namespace", "shop")?;

        let mut parsed: Job = crate::config::parse(&job.settings.to_string())?;
        parsed.apply_defaults(&Default::default())?;
        let foreign = Labels::from_pairs([("__address__", "a:1"), ("__meta_kubernetes_namespace", "a")])?;
        assert!(Target::new(&parsed, &foreign).unwrap().is_none());
        for (exposed, exported) in [("shop", None), ("mail", Some("mail"))] {
            let mut labels = [("namespace".into(), exposed.into())].into_iter().collect();
            saturn_formats::prometheus::relabel::relabel(&parsed.metric_relabel_configs, &mut labels);
            assert_eq!(labels["namespace"], "shop");
            assert_eq!(labels.get("exported_namespace").map(|value| &value[..]), exported);
        }

        assert_eq!(
            scraped(&job, &[("__address__", "a:1")]),
            "https://a:1/m instance=a:1 job=j namespace=shop"
        );
        Ok(())
    }

    #[tokio::test]
    async fn a_scrape_config_cannot_reach_the_files_of_the_agent() {
        for (spec, expected) in [
            (json!({"fileSDConfigs": [{"files": ["/a.json"]}]}), "fileSDConfigs: files needs"),
            (
                json!({"httpSDConfigs": [{"url": "http://a", "bearerTokenFile": "/a"}]}),
                "bearerTokenFile needs",
            ),
            (json!({"consulSDConfigs": [{"server": "a", "tokenFile": "/a"}]}), "tokenFile is not supported"),
            (
                json!({"kubernetesSDConfigs": [{"role": "Pod", "namespaces": {"names": ["../a"]}}]}),
                "invalid namespace",
            ),
            (
                json!({"kubernetesSDConfigs": [{"role": "Pod", "proxyUrl": "http://a"}]}),
                "proxyUrl is not supported",
            ),
            (json!({"azureSDConfigs": [{}]}), "azureSDConfigs is not supported"),
        ] {
            let error = converted(spec).await.err().map(|error| format!("{error:#}")).unwrap_or_default();
            assert!(error.contains(expected), "{error}");
        }
    }
}
