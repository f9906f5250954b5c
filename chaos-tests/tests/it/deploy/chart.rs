//! Tests the Helm chart with two versions of the real `helm`: the manifests are valid and secure, and invalid
//! values are rejected.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use saturn_chaos_tests::{Agent, SaturnBinaries, external_binary, free_ports};
use serde_json::{Value, json};

/// Kubernetes versions to test, each with a contemporary `helm`.
const VERSIONS: [&str; 2] = ["1.32", "1.35"];
/// The oldest Kubernetes that the chart allows.
const OLDEST: &str = "1.28";

pub(super) fn chart_dir() -> PathBuf {
    PathBuf::from("../deploy/helm/saturn")
}

/// Returns the path of the `helm` or `kubectl` that is contemporary with a Kubernetes version.
pub(super) fn tool(version: &str, name: &str) -> Result<PathBuf> {
    let cache = std::env::home_dir().context("no home")?.join(".cache/saturn/kubernetes");
    let program = cache.join(version).join(name).join(name);
    ensure!(program.is_file(), "{} is missing: run `make system-deps`", program.display());
    Ok(program)
}

/// Runs `helm`. Returns whether it succeeded, and its output.
fn helm(version: &str, args: &[&str]) -> Result<(bool, String)> {
    let mut command = Command::new(tool(version, "helm")?);
    let output = command.args(&args[..1]).arg(chart_dir()).args(&args[1..]).output()?;
    let text = if output.status.success() { output.stdout } else { output.stderr };
    Ok((output.status.success(), String::from_utf8(text)?))
}

/// Renders the chart with these arguments.
pub(super) fn render(version: &str, args: &[&str]) -> Result<String> {
    let (is_good, text) =
        helm(version, &[&["template", "--name-template=my", "--namespace=metrics"], args].concat())?;
    ensure!(is_good, "{args:?}: {text}");
    Ok(text)
}

/// Parses the objects in a YAML stream.
pub(super) fn objects(text: &str) -> Result<Vec<Value>> {
    let objects: Vec<Option<Value>> = serde_saphyr::from_multiple(text)?;
    Ok(objects.into_iter().flatten().collect())
}

/// Checks objects against the strict schemas of a version of Kubernetes.
pub(super) fn validate(text: &str, version: &str) -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), text)?;
    let mut command = Command::new(external_binary("kubernetes-validate", "kubernetes-validate (PyPI)")?);
    let output = command.args(["--strict", "--no-warn", "-k", version]).arg(file.path()).output()?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success() && said.contains("passed"), "Kubernetes {version}: {said}");
    Ok(())
}

/// Checks a pod against the `restricted` Pod Security Standard and other good practices.
fn check_pod(name: &str, pod: &Value) -> Result<()> {
    let security = &pod["securityContext"];
    ensure!(security["seccompProfile"]["type"] == "RuntimeDefault", "{name}: {security}");
    // The agent's purpose is to observe the host and its pods.
    if !name.contains("DaemonSet") {
        ensure!(security["runAsNonRoot"] == true && security["runAsUser"] == 65532, "{name}: {security}");
    }
    if !["-agent", "-scraper", "-controller", "-prepare"].iter().any(|user| name.contains(user)) {
        ensure!(pod["automountServiceAccountToken"] == false, "{name} can use the API of Kubernetes");
    }
    let init_containers = pod["initContainers"].as_array().into_iter().flatten();
    for container in pod["containers"].as_array().context("containers")?.iter().chain(init_containers) {
        let security = &container["securityContext"];
        ensure!(security["readOnlyRootFilesystem"] == true, "{name}: {container}");
        ensure!(security["allowPrivilegeEscalation"] == false, "{name}: {container}");
        ensure!(security["capabilities"]["drop"][0] == "ALL", "{name}: {container}");
        ensure!(container["resources"]["limits"]["memory"].is_string(), "{name}: {container}");
        if container["name"] == "saturn" {
            for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
                ensure!(container[probe]["httpGet"].is_object(), "{name} has no {probe}");
            }
        }
    }
    Ok(())
}

#[test]
fn rendered_manifests_are_valid_and_secure() -> Result<()> {
    let examples = std::fs::read_dir(chart_dir().join("ci"))?.map(|file| Ok(file?.path()));
    let examples: Vec<PathBuf> = examples.collect::<Result<_>>()?;
    ensure!(examples.len() >= 3, "{examples:?}");
    for version in VERSIONS {
        let (is_good, text) = helm(version, &["lint", "--strict"])?;
        ensure!(is_good, "{text}");
        for example in &examples {
            let values = format!("--values={}", example.display());
            let newest = render(version, &[&values, "--kube-version=1.35.0"])?;
            validate(&newest, "1.35")?;
            let oldest = render(version, &[&values, "--kube-version=1.28.0"])?;
            validate(&oldest, OLDEST)?;
            let mut pods = 0;
            for object in objects(&newest)? {
                let name = format!("{} {}", object["kind"], object["metadata"]["name"]);
                let pod = if object["kind"] == "Pod" {
                    &object["spec"]
                } else {
                    &object["spec"]["template"]["spec"]
                };
                if pod["containers"].is_array() {
                    check_pod(&name, pod)?;
                    pods += 1;
                }
            }
            ensure!(pods >= 2, "{example:?} has {pods} kinds of pods");
        }
    }
    Ok(())
}

/// `helm upgrade --reuse-values` replaces the chart's defaults with those of the installed version.
#[test]
fn renders_are_identical_even_without_the_defaults_of_new_values() -> Result<()> {
    let added = std::fs::read_to_string(chart_dir().join("files/added-values.yaml"))?;
    let mut unset = Vec::new();
    for (key, value) in objects(&added)?[0].as_object().context("no values")? {
        match value
            .as_object()
            .filter(|_| ["agent", "frontends", "serviceAccount", "storage"].contains(&&key[..]))
        {
            Some(inner) => unset.extend(inner.keys().map(|inner| format!("--set={key}.{inner}=null"))),
            None => unset.push(format!("--set={key}=null")),
        }
    }
    let unset: Vec<&str> = unset.iter().map(String::as_str).collect();
    let values = "--set=agent.enabled=true,frontends.replicas=1";
    ensure!(render("1.35", &[values])? == render("1.35", &[&unset[..], &[values]].concat())?);
    let everything = format!("--values={}", chart_dir().join("ci/everything-values.yaml").display());
    ensure!(render("1.35", &[&everything])? == render("1.35", &[&everything])?);
    Ok(())
}

/// Flux appends the digest of a chart from a registry to its version.
#[test]
fn build_metadata_in_the_version_changes_no_manifest() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let destination = format!("--destination={}", folder.path().display());
    let mut rendered = Vec::new();
    for version in ["1.0.0", "1.0.0+9f86d081884c"] {
        let (is_packaged, text) = helm("1.35", &["package", "--version", version, &destination])?;
        ensure!(is_packaged, "{text}");

        let package = folder.path().join(format!("saturn-{version}.tgz"));
        let mut template = Command::new(tool("1.35", "helm")?);
        let output = template.arg("template").arg(package).arg("--set=monitoring.enabled=true").output()?;
        rendered.push(String::from_utf8(output.stdout)?);
    }
    ensure!(rendered[0].contains("helm.sh/chart: saturn-1.0.0\n") && rendered[0] == rendered[1]);
    Ok(())
}

#[test]
fn the_hook_may_change_only_the_secrets_that_it_generates() -> Result<()> {
    let patchable = |values: &str| -> Result<Vec<Value>> {
        let objects = objects(&render("1.35", &["--show-only=templates/prepare.yaml", "--set", values])?)?;
        let rules = objects.iter().filter_map(|object| object["rules"].as_array()).flatten();
        Ok(rules
            .filter(|rule| rule["resources"][0] == "secrets" && rule["verbs"] != json!(["create"]))
            .map(|rule| rule["resourceNames"].clone())
            .collect())
    };
    ensure!(patchable("keys.a.scopes={read}")? == [json!(["my-saturn-cluster", "my-saturn-key-a"])]);
    ensure!(patchable("secret.existing=own")?.is_empty());
    Ok(())
}

/// Runs the commands with which the hook validates a release. Returns the values that they reject.
fn values_rejected_by_hook(values: &str) -> Result<Vec<String>> {
    let objects = objects(&render("1.35", &["--show-only=templates/prepare.yaml", "--set", values])?)?;
    let of_kind = |kind: &str| objects.iter().find(|object| object["kind"] == kind).context("no such object");
    let items = &of_kind("Job")?["spec"]["template"]["spec"]["volumes"][1]["projected"]["sources"][0]["secret"]
        ["items"];

    let folder = tempfile::tempdir()?;
    for item in items.as_array().context("no files")? {
        let (key, path) = item["key"].as_str().zip(item["path"].as_str()).context("no file")?;
        if !path.contains('/') {
            let encoded = of_kind("Secret")?["data"][key].as_str().context("no content")?;
            std::fs::write(folder.path().join(path), BASE64.decode(encoded)?)?;
        }
    }

    let release: Value =
        serde_saphyr::from_str(&std::fs::read_to_string(folder.path().join("release.yml"))?)?;
    let checks: BTreeMap<String, Vec<String>> = serde_json::from_value(release["checks"].clone())?;
    let mut rejected = Vec::new();
    for (value, words) in checks {
        let program = SaturnBinaries::locate().saturn.with_file_name(words[0].trim_start_matches("/bin/"));
        let mut command = Command::new(program);
        command.args(words[1..].iter().map(|word| word.replace("/etc/saturn/release/", "")));
        command.current_dir(&folder).env("NODE_NAME", "host").env("POD_NAME", "pod");
        for name in release["hiddenVariables"][&value].as_array().into_iter().flatten() {
            command.env_remove(name.as_str().context("no name")?);
        }
        if !command.output()?.status.success() {
            rejected.push(value);
        }
    }
    Ok(rejected)
}

#[test]
fn the_hook_rejects_mistakes_in_every_rendered_file() -> Result<()> {
    // The scrapers' port would conflict with other tests.
    let scrapers = format!("monitoring.enabled=true,monitoring.config.agent.listen=:{}", free_ports(1)[0]);
    let valid = format!("tls.secret=tls,sources.otlp={{:4317}},archive.url=s3://a/b,{scrapers}");
    ensure!(values_rejected_by_hook(&valid)?.is_empty());

    for (mistake, value) in [
        ("webConfig.basic_auth_user.a=b", "webConfig"),
        ("webConfig.basic_auth_users.a=plain", "webConfig"),
        ("sources.otlp={localhost}", "sources"),
        ("archive.url=s4://a/b", "config"),
        ("config.http.listen=9090", "config"),
        ("config.http.listen=:9095", "config"),
        ("config.cluster.replication_factor=2", "config"),
        ("alerting.quorumLossReceiver=unknown", "config"),
        (&format!("{scrapers},monitoring.config.agent.series_limt=1"), "monitoring.config"),
    ] {
        ensure!(values_rejected_by_hook(mistake)? == [value], "{mistake}");
    }
    Ok(())
}

#[test]
fn the_controller_restarts_the_pods_unless_it_is_told_not_to() -> Result<()> {
    for (values, is_partitioned) in [
        ("replicas=3", true),
        ("controller.managePods=false", false),
        ("controller.enabled=false", false),
        ("updateStrategy.type=OnDelete", false),
    ] {
        let objects = objects(&render("1.35", &["--show-only=templates/nodes.yaml", "--set", values])?)?;
        let set = objects.iter().find(|object| object["kind"] == "StatefulSet").context("no StatefulSet")?;
        ensure!(set["spec"]["updateStrategy"]["rollingUpdate"].is_object() == is_partitioned, "{values}");
    }
    Ok(())
}

/// Kubernetes cannot add claims to a StatefulSet, so one with claims has another name.
#[test]
fn scrapers_have_a_volume_if_the_release_has_the_database() -> Result<()> {
    let remote = "server.enabled=false,agent.endpoints={http://a}";
    for (values, size, class) in [
        ("replicas=3", json!("2Gi"), Value::Null),
        ("storage.class=fast", json!("2Gi"), json!("fast")),
        ("storage.class=fast,monitoring.spool.size=1Gi", json!("1Gi"), Value::Null),
        ("monitoring.spool.size=", Value::Null, Value::Null),
        (remote, Value::Null, Value::Null),
        (&format!("{remote},monitoring.spool.size=1Gi"), json!("1Gi"), Value::Null),
    ] {
        let args = ["--show-only=templates/scraper.yaml", "--set=monitoring.enabled=true", "--set", values];
        let objects = objects(&render("1.35", &args)?)?;
        let set = objects.iter().find(|object| object["kind"] == "StatefulSet").context("no StatefulSet")?;
        let claim = &set["spec"]["volumeClaimTemplates"][0]["spec"];

        ensure!(claim["resources"]["requests"]["storage"] == size, "{values}: {claim}");
        ensure!(claim["storageClassName"] == class, "{values}: {claim}");
        ensure!((set["metadata"]["name"] == "my-saturn-scraper") == size.is_null(), "{values}");
    }
    Ok(())
}

#[test]
fn prometheus_gets_a_key_for_metrics_and_grafana_accepts_partial_results() -> Result<()> {
    let rendered = render("1.35", &["--set=serviceMonitor.enabled=true,grafanaDatasource.enabled=true"])?;
    ensure!(rendered.contains("customQueryParameters: partial_response=true"));

    let objects = objects(&rendered)?;
    let monitor = objects.iter().find(|object| object["kind"] == "ServiceMonitor").context("no monitor")?;
    let credentials = &monitor["spec"]["endpoints"][0]["authorization"]["credentials"];
    ensure!(*credentials == json!({"name": "my-saturn-key-service-monitor", "key": "key"}), "{credentials}");

    let is_of_controller =
        |object: &&Value| object["kind"] == "Secret" && object["metadata"]["name"] == "my-saturn-controller";
    let secret = objects.iter().find(is_of_controller).context("no Secret")?;
    let mut scopes = Vec::new();
    for encoded in secret["data"].as_object().context("no files")?.values().filter_map(Value::as_str) {
        let file: Value = serde_saphyr::from_str(&String::from_utf8(BASE64.decode(encoded)?)?)?;
        scopes.extend(file["keys"]["service-monitor"]["scopes"].as_array().cloned().unwrap_or_default());
    }
    ensure!(scopes == ["metrics"], "{scopes:?}");
    Ok(())
}

#[test]
fn all_built_in_alerts_query_the_tenants_of_the_namespaces() -> Result<()> {
    let values = "--set=monitoring.enabled=true,monitoring.namespaceTenantPrefix=ns-";
    let objects = objects(&render("1.35", &["--show-only=templates/controller.yaml", values])?)?;
    let secret = objects.iter().find(|object| object["kind"] == "Secret").context("no Secret")?;

    let mut groups = Vec::new();
    for encoded in secret["data"].as_object().context("no files")?.values().filter_map(Value::as_str) {
        let file: Value = serde_saphyr::from_str(&String::from_utf8(BASE64.decode(encoded)?)?)?;
        groups.extend(file["groups"].as_array().cloned().unwrap_or_default());
    }
    ensure!(groups.len() >= 2);
    for group in groups {
        ensure!(group["source_tenants"][1] == "~ns-*" && group["merge_tenants"] == true, "{}", group["name"]);
    }
    Ok(())
}

#[test]
fn presets_and_the_global_registry_apply_unless_overridden() -> Result<()> {
    for (values, expected) in [
        ("preset=", "storage: 600Gi"),
        ("preset=large", "storage: 3Ti"),
        ("service.ipFamilyPolicy=PreferDualStack", "ipFamilyPolicy: PreferDualStack"),
        ("preset=large,storage.size=1Ti", "storage: 1Ti"),
        ("preset=large,storage.size=1Ti", "memory: 8Gi"),
        (
            "global.imageRegistry=mirror.example.com,image.repository=example.com/a/b",
            "image: mirror.example.com/a/b:",
        ),
    ] {
        ensure!(render("1.35", &["--set", values])?.contains(expected), "{values}");
    }
    ensure!(!render("1.35", &["--set=podSecurityContext.runAsUser=null"])?.contains("runAsUser"));
    Ok(())
}

#[test]
fn agent_accepts_the_configuration_of_the_chart() -> Result<()> {
    let objects = objects(&render(
        "1.35",
        &["--set=agent.enabled=true,tls.secret=tls,agent.config.agent.interval=5s"],
    )?)?;
    let file =
        objects.iter().find_map(|object| object["data"]["agent.yml"].as_str()).context("no configuration")?;
    ensure!(file.contains("https://my-saturn.metrics.svc:9090") && file.contains("interval: 5s"), "{file}");
    let agent = Agent::new(serde_saphyr::from_str(file)?)?;
    let variables =
        [("NODE_NAME", "n1"), ("KUBERNETES_SERVICE_HOST", "127.0.0.1"), ("KUBERNETES_SERVICE_PORT", "1")];
    let output = agent.command().arg("targets").envs(variables).output()?;
    ensure!(
        output.status.success() && String::from_utf8_lossy(&output.stderr).contains("of job kubernetes-pods"),
        "{output:?}"
    );
    Ok(())
}

#[test]
fn values_configure_the_scrapers() -> Result<()> {
    let config = |values: &str| -> Result<Value> {
        let args = ["--show-only=templates/scraper.yaml", "--set=monitoring.enabled=true", "--set", values];
        let objects = objects(&render("1.35", &args)?)?;
        let file = objects.iter().find_map(|object| object["data"]["agent.yml"].as_str());
        Ok(serde_saphyr::from_str(file.context("no configuration")?)?)
    };

    let default = config("monitoring.config=null")?;
    ensure!(default["agent"]["series_limit"] == 300_000, "{default}");

    let raised = config("monitoring.config.agent.series_limit=2000000")?;
    ensure!(raised["agent"]["series_limit"] == 2_000_000, "{raised}");
    ensure!(raised["agent"]["group"] == default["agent"]["group"], "{raised}");

    let extended = config("monitoring.config.scrape_configs[0].job_name=own")?;
    ensure!(extended["scrape_configs"][2]["job_name"] == "own", "{extended}");
    Ok(())
}

#[test]
fn notification_links_lead_to_the_ingress_or_the_service() -> Result<()> {
    for (values, expected) in [
        ("alerting=null", "external_url: http://my-saturn.metrics.svc:9090"),
        (
            "ingress.enabled=true,ingress.hosts={*.example.com,a.example.com},ingress.tlsSecret=s",
            "external_url: https://a.example.com",
        ),
        ("config.alerting.external_url=http://b.example.com", "external_url: http://b.example.com"),
        (r"config.alerting\.external_url=http://c.example.com", "external_url: http://c.example.com"),
        ("alerting.privateNetworks={10.0.0.0/8,fd00::/8}", "private_networks: 10.0.0.0/8,fd00::/8"),
    ] {
        let rendered = render("1.35", &["--set", values])?;
        ensure!(rendered.contains(expected) && rendered.matches("external_url").count() == 1, "{values}");
    }
    Ok(())
}

#[test]
fn cors_is_off_unless_an_origin_is_set() -> Result<()> {
    ensure!(!render("1.35", &[])?.contains("cors:"));
    let rendered = render("1.35", &["--set=cors.origin=https://a"])?;
    ensure!(rendered.contains("      cors:\n        origin: https://a\n"), "{rendered}");
    Ok(())
}

#[test]
fn invalid_values_are_rejected_with_clear_errors() -> Result<()> {
    for (set, expected) in [
        ("replicas=0", "/replicas': minimum: got 0, want 1"),
        (
            "replicas=2",
            "replicas is 2, but replicationFactor is 3: replicas must be at least replicationFactor",
        ),
        (
            "monitoring.enabled=true,monitoring.namespaceTenantPrefix=ns-,monitoring.rules.namespaceTenants.a=b",
            "sends its series to ns-a",
        ),
        ("replica=4", "'replica' not allowed"),
        ("storage.size=50", "/storage/size'"),
        ("keys.a.scopes={wirte}", "/keys/a/scopes/0"),
        ("server.enabled=false,agent.enabled=true", "agent.endpoints is required"),
        (
            "controller.enabled=false,tenants.a.settings.shards=1",
            "need server.enabled and controller.enabled",
        ),
    ] {
        let args = ["template", "--kube-version=1.30.0", "--set", set];
        let (is_good, text) = helm("1.35", &args)?;
        ensure!(!is_good && text.contains(expected), "{set}: {text}");
    }
    Ok(())
}
