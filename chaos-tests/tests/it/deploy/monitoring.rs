//! Tests that the alert rules, runbooks and dashboards for monitoring Saturn agree with the nodes' metrics
//! and with each other.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, Signal, eventually, external_binary, now_ms,
};
use serde_json::Value;

use super::chart::{objects, render};
use crate::alerting::{WebhookReceiver, configure, set_rules};
use crate::protocols::{Brokers, wait_for_value};
use crate::tools::demo;

/// Timeout for a metric to appear. Some metrics need two scrapes or a periodic event.
const LIMIT: Duration = Duration::from_secs(120);
const END_LIMIT: Duration = Duration::from_secs(40);

/// The alert rule files, each with the name of the object that the chart creates from it.
const RULES: [(&str, &str); 3] =
    [("saturn", "my-saturn"), ("hosts", "my-saturn-hosts"), ("watchdog", "my-saturn-watchdog")];

fn deploy(path: &str) -> PathBuf {
    Path::new("../deploy").join(path)
}

fn promtool(args: [&str; 2]) -> Result<Command> {
    let mut command = Command::new(external_binary("promtool", "prometheus")?);
    command.args(args);
    Ok(command)
}

/// Runs a command. If it fails, the error contains its output.
fn succeeds(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{command:?}: {said}");
    Ok(())
}

/// The alert rules of one file.
fn rules_in(file: &str) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(deploy(&format!("alerts/{file}.yaml")))?;
    let file = objects(&text)?.pop().context("no rules")?;
    let groups = file["groups"].as_array().context("no groups")?;
    Ok(groups.iter().filter_map(|group| group["rules"].as_array()).flatten().cloned().collect())
}

/// The names of all rule files. The controller loads the last one.
fn rule_files() -> impl Iterator<Item = &'static str> {
    RULES.into_iter().map(|(file, _)| file).chain(["kubernetes"])
}

/// All alert rules.
fn rules() -> Result<Vec<Value>> {
    let files: Vec<Vec<Value>> = rule_files().map(rules_in).collect::<Result<_>>()?;
    Ok(files.concat())
}

/// Returns the dashboards by file name.
fn dashboards() -> Result<BTreeMap<String, Value>> {
    let mut dashboards = BTreeMap::new();
    for file in std::fs::read_dir(deploy("dashboards"))? {
        let file = file?;
        let dashboard = serde_json::from_str(&std::fs::read_to_string(file.path())?)?;
        dashboards.insert(file.file_name().to_string_lossy().into_owned(), dashboard);
    }
    ensure!(dashboards.len() >= 2, "{:?}", dashboards.keys());
    Ok(dashboards)
}

/// Values of the dashboard variables for the demo.
const VARIABLE_VALUES: [(&str, &str); 8] = [
    ("$__range", "1h"),
    ("$__rate_interval", "1m"),
    ("$__interval", "1m"),
    ("$instance", ".*"),
    ("$tenant", ".*"),
    ("$requests", "http_requests_total"),
    ("$durations", "http_request_duration_seconds_bucket"),
    ("$by", "service"),
];

/// Returns every query of every panel, with the panel's name.
fn panel_queries() -> Result<Vec<(String, String)>> {
    let mut queries = Vec::new();
    for (file, dashboard) in dashboards()? {
        for panel in dashboard["panels"].as_array().context("no panels")? {
            for target in panel["targets"].as_array().context("no targets")? {
                let query = target["expr"].as_str().context("no query")?;
                queries.push((format!("{file}, {}", panel["title"]), query.to_owned()));
            }
        }
    }
    Ok(queries)
}

/// Returns the queries of the panels that work on the demo, each with the panel's name and its tenant. The demo runs
/// without Kubernetes, so `make test-kubernetes` checks those panels and metrics.
pub(crate) fn demo_panel_queries() -> Result<Vec<(String, &'static str, String)>> {
    let panels = panel_queries()?.into_iter().filter(|(panel, _)| !panel.starts_with("kubernetes-"));
    let for_demo = |(panel, query): (String, String)| {
        let (job, tenant) = match panel.split('.').next() {
            Some("hosts" | "hosts-capacity") => ("host", "demo"),
            Some("services") => ("shop", "demo"),
            Some("saturn-tenants") => ("", "saturn-usage"),
            _ => ("saturn", "demo"),
        };
        // A forecast needs a day of history, and the demo has seconds.
        let query = query.replace(":1h]", ":30s]").replace(") > 24", ") > 0");
        let query = VARIABLE_VALUES
            .iter()
            .fold(query.replace("$job", job), |query, (name, value)| query.replace(name, value));
        (panel, tenant, query)
    };
    Ok(panels.map(for_demo).collect())
}

/// Returns the node metrics that a query uses.
fn metrics_in(query: &str) -> impl Iterator<Item = &str> {
    let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    // Tenant usage is written by the nodes, not scraped. The test on the demo covers the agent's metrics.
    let words = words.filter(|word| !word.starts_with("saturn_usage_") && !word.starts_with("saturn_agent_"));
    let words = words.filter(|word| !word.starts_with("saturn_controller_"));
    words.filter(|word| word.starts_with("saturn_") || word.starts_with("process_"))
}

/// Returns the metrics in `wanted` that a node's `/metrics` exposition lacks.
fn missing(wanted: &BTreeSet<String>, exposition: &str) -> Vec<String> {
    let series = exposition.lines().filter(|line| !line.starts_with('#'));
    let present: BTreeSet<&str> = series.filter_map(|line| line.split(['{', ' ']).next()).collect();
    wanted.iter().filter(|name| !present.contains(name.as_str())).cloned().collect()
}

/// Generates the reference page of all metrics from an exposition.
fn reference(exposition: &str) -> String {
    let said = |what: &str| -> BTreeMap<&str, &str> {
        exposition.lines().filter_map(|line| line.strip_prefix(what)?.split_once(' ')).collect()
    };
    let (helps, kinds) = (said("# HELP "), said("# TYPE "));
    let rows: String =
        helps.iter().map(|(name, help)| format!("| `{name}` | {} | {help} |\n", kinds[name])).collect();
    format!(
        "<!-- Written by `make reference`. -->
# Metrics

Each node exposes these metrics at `/metrics`. Metrics for the archive, certificates, rules, tenants and [Kafka](../ingest/kafka.md) appear only when
the feature is in use. The [agent](../agent/configuration.md) and [tenant usage](../operate/usage.md) have separate metrics.

| Metric | Type | Description |
|---|---|---|
{rows}")
}

#[test]
fn promtool_accepts_the_rules_and_their_tests() -> Result<()> {
    for file in rule_files() {
        succeeds(promtool(["check", "rules"])?.arg(deploy(&format!("alerts/{file}.yaml"))))?;
        let mut tests = String::new();
        for path in ["test", "days_test"].map(|end| deploy(&format!("alerts/{file}_{end}.yaml"))) {
            if path.exists() {
                succeeds(promtool(["test", "rules"])?.arg(&path))?;
                tests += &std::fs::read_to_string(path)?;
            }
        }
        for rule in rules_in(file)? {
            let name = rule["alert"].as_str().context("no name")?;
            ensure!(tests.contains(&format!("alertname=\"{name}\"")), "no test lets {name} fire");
        }
    }
    Ok(())
}

#[test]
fn the_chart_installs_the_same_rules_and_dashboards() -> Result<()> {
    let values = format!("--values={}", deploy("helm/saturn/ci/everything-values.yaml").display());
    let objects = objects(&render("1.35", &[&values, "--kube-version=1.35.0"])?)?;
    let find = |kind: &str, name: &str| {
        let mut objects = objects.iter();
        let found = objects.find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
        found.with_context(|| format!("the chart makes no {kind} {name}"))
    };

    for (file, name) in RULES {
        let installed = &find("PrometheusRule", name)?["spec"];
        let copy = tempfile::NamedTempFile::new()?;
        std::fs::write(copy.path(), installed.to_string())?;
        succeeds(promtool(["check", "rules"])?.arg(copy.path()))?;
        let installed = installed["groups"][0]["rules"].as_array().context("no rules")?;
        let rules = rules_in(file)?;
        ensure!(installed.len() == rules.len(), "{} of {} rules are installed", installed.len(), rules.len());
        for (installed, rule) in installed.iter().zip(&rules) {
            ensure!(installed["expr"] == rule["expr"], "{installed}");
            let link = installed["annotations"]["runbook_url"].as_str().unwrap_or_default();
            ensure!(link.starts_with("https://wiki.example.com/saturn/alerts#"), "{installed}");
        }
    }

    let files = &find("ConfigMap", "my-saturn-dashboards")?["data"];
    for (name, dashboard) in dashboards()? {
        let installed: Value = serde_json::from_str(files[&name].as_str().context("not installed")?)?;
        ensure!(installed == dashboard, "{name} differs");
    }
    Ok(())
}

#[test]
fn each_alert_has_a_runbook_and_each_runbook_an_alert() -> Result<()> {
    let page = std::fs::read_to_string(deploy("../docs/alerts.md"))?;
    let headings = page.lines().filter_map(|line| line.strip_prefix("## "));
    // Only the headings of alerts are a single word.
    let sections: BTreeSet<&str> = headings.filter(|heading| !heading.contains(' ')).collect();
    let rules = rules()?;
    let alerts: BTreeSet<&str> = rules.iter().filter_map(|rule| rule["alert"].as_str()).collect();
    ensure!(alerts == sections, "without a partner: {:?}", alerts.symmetric_difference(&sections));
    for rule in &rules {
        let name = rule["alert"].as_str().context("no name")?;
        let severity = rule["labels"]["severity"].as_str().context("no severity")?;
        ensure!(["page", "ticket", "info", "none"].contains(&severity), "{name}: {severity}");
        let begin = format!("## {name}\n\n**{severity}.** ");
        ensure!(page.contains(&begin), "the page does not say that the severity of {name} is {severity}");
        let link = format!("docs/alerts.md#{}", name.to_lowercase());
        ensure!(rule["annotations"]["runbook_url"] == link, "{name} does not link to {link}");
        for text in ["summary", "description"] {
            ensure!(rule["annotations"][text].is_string(), "{name} has no {text}");
        }
    }
    Ok(())
}

#[test]
fn panels_are_explained_and_leave_no_gap() -> Result<()> {
    for (file, dashboard) in dashboards()? {
        let mut cells = BTreeSet::new();
        for panel in dashboard["panels"].as_array().context("no panels")? {
            let name = format!("{file}, {}", panel["title"]);
            ensure!(panel["title"].as_str().is_some_and(|title| !title.is_empty()), "{file}: {panel}");
            ensure!(panel["description"].as_str().is_some_and(|text| text.ends_with('.')), "explain {name}");
            ensure!(panel["fieldConfig"]["defaults"]["unit"].is_string(), "{name} has no unit");
            let [x, y, width, height] =
                ["x", "y", "w", "h"].map(|key| panel["gridPos"][key].as_u64().unwrap_or_default());
            ensure!(width > 0 && height > 0 && x + width <= 24, "{name} is outside");
            for cell in (x..x + width).flat_map(|x| (y..y + height).map(move |y| (y, x))) {
                ensure!(cells.insert(cell), "{name} covers another panel");
            }
        }
        let rows = cells.last().map_or(0, |(y, _)| y + 1);
        ensure!(cells.len() as u64 == rows * 24, "{file} has gaps");
    }
    Ok(())
}

#[tokio::test]
async fn nodes_have_the_metrics_of_rules_and_panels_and_the_reference_has_every_metric() -> Result<()> {
    let mut cluster = Cluster::new(ClusterOptions {
        nodes: 3,
        intervals: vec![("usage", Duration::from_secs(1))],
        ..ClusterOptions::default()
    })?;
    cluster.tolerate(LogTolerance::Warnings);
    // Some metrics exist only if certificates, a file with users, Kafka, an archive or a standby are configured.
    let certificates = cluster.dir().join("certificates").display().to_string();
    cluster.saturnctl(0, &["certificate", "create", &certificates])?;
    let users = cluster.dir().join("web.yml");
    std::fs::write(&users, "basic_auth_users: {}\n")?;
    let brokers = Brokers::start()?;
    let sources = cluster.dir().join("sources.yml");
    std::fs::write(&sources, brokers.sources("otlp_json").to_string())?;
    cluster.add_arg(0, format!("--sources.file={}", sources.display()));
    for index in 0..cluster.size() {
        cluster.add_arg(index, format!("--cluster.tls-dir={certificates}"));
        cluster.add_arg(index, format!("--web.config.file={}", users.display()));
        cluster.add_arg(index, "--canary.tenant=canary".to_owned());
        cluster.add_arg(index, "--cluster.region=eu".to_owned());
        cluster.add_arg(index, format!("--archive.url={}", cluster.dir().join("archive").display()));
        cluster.spawn(index)?;
    }
    cluster.wait_ready().await?;
    let standby = crate::regions::start_standby(&cluster).await?;

    let mut queries: Vec<String> = panel_queries()?.into_iter().map(|(_, query)| query).collect();
    queries.extend(rules()?.iter().filter_map(|rule| rule["expr"].as_str().map(str::to_owned)));
    // These metrics appear shortly after the first rule is stored, and the reference needs them.
    queries
        .push("saturn_rule_lag_seconds saturn_rule_catch_up_slots_total saturn_notifications_total".into());
    // This one appears once the node has been assigned a partition.
    queries.push("saturn_node_kafka_lag_records".into());
    let wanted: BTreeSet<String> =
        queries.iter().flat_map(|query| metrics_in(query)).map(str::to_owned).collect();
    ensure!(wanted.len() > 30, "{wanted:?}");
    let (endpoint, inbox) = (cluster.endpoint(0, "demo"), WebhookReceiver::start().await?);
    let receiver = format!("{{name: hook, webhook_configs: [{{url: '{}'}}]}}", inbox.url);
    let config = format!("{{route: {{receiver: hook, group_wait: 0s}}, receivers: [{receiver}]}}");
    configure(&endpoint, &config).await?;
    set_rules(&endpoint, "ns", "{name: g, interval: 1s, rules: [{alert: A, expr: vector(1)}]}").await?;
    set_rules(&endpoint, "ns", "{name: r, recompute: true, rules: [{record: r, expr: m}]}").await?;
    crate::protocols::aggregate_one_sample(&cluster).await?;
    cluster
        .endpoint(0, "demo")
        .with_header("Host", "other.example.com")
        .get("/api/v1/labels", &[])
        .await?
        .check(403, "")?;
    let key =
        cluster.saturnctl(0, &["key", "create", "k", "--scope=read", "--tenant=demo", "--expires=3d"])?;
    cluster.endpoint(0, "demo").with_key(key.trim()).get("/api/v1/labels", &[]).await?.check(200, "")?;
    // A tenant that exceeds two limits.
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "limited", "series_max=0", "query_rate_max=1"])?;
    let limited = cluster.endpoint(0, "limited");
    limited.write(&[Series::new(&[("__name__", "m")], &[(now_ms(), 1.0)])]).await?;
    for _ in 0..15 {
        limited.get("/api/v1/labels", &[]).await?;
    }
    endpoint.write(&[Series::new(&[("__name__", "late")], &[(now_ms() - 40_000, 1.0)])]).await?;
    let conflict_ms = now_ms();
    for value in [1.0, 2.0] {
        endpoint.write(&[Series::new(&[("__name__", "conflict")], &[(conflict_ms, value)])]).await?;
    }
    let (exposition, all) = eventually("all metrics that rules and panels name", LIMIT, async || {
        // A counter with a result label appears with the first result.
        let written = endpoint.write(&[Series::new(&[("__name__", "m")], &[(now_ms(), 1.0)])]).await?;
        ensure!(written.status == 204, "{written:?}");
        endpoint.query("m", now_ms()).await?;
        let exposition = endpoint.get("/metrics", &[]).await?.text;
        // Each rule is evaluated by one node, and one node sends notifications.
        let mut all = exposition.clone();
        for index in 1..cluster.size() {
            all += &cluster.endpoint(index, "demo").get("/metrics", &[]).await?.text;
        }
        let missing = missing(&wanted, &all);
        ensure!(missing.is_empty(), "nodes do not have {missing:?}");
        Ok(Some((exposition, all)))
    })
    .await?;
    expect_test::expect_file!["../../../../docs/reference/metrics.md"].assert_eq(&reference(&all));
    let types = all.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    saturn_test_support::interface::check("metrics", types.map(str::to_owned));

    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), &exposition)?;
    succeeds(promtool(["check", "metrics"])?.stdin(File::open(file.path())?))?;
    tokio::try_join!(cluster.finish(), standby.finish()).map(drop)
}

#[tokio::test]
async fn each_panel_shows_something_on_the_demo() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let intervals = ["usage", "maintenance", "archive", "demo_failure", "replication"]
        .map(|name| (name, Duration::from_secs(5)));
    let (mut demo, url) = demo::start_with(&dir.path().join("data"), &["--regions=2"], &intervals).await?;
    let endpoint = Endpoint::for_tenant(&url, "demo");
    for (panel, tenant, query) in demo_panel_queries()? {
        let endpoint = Endpoint::for_tenant(&url, tenant);
        eventually(&format!("{panel} shows something: {query}"), LIMIT, async || {
            let result = endpoint.query(&query, now_ms()).await?.complete()?;
            Ok((!result.is_empty()).then_some(()))
        })
        .await?;
    }
    // Saturn must accept the rules, too.
    for rule in rules()? {
        let query = rule["expr"].as_str().context("no query")?;
        endpoint.query(query, now_ms()).await?.complete()?;
        let is_of_agent = |word: &&str| word.starts_with("saturn_agent_") && !word.contains("_monitors_");
        for metric in query.split([' ', '(', '{']).filter(is_of_agent) {
            wait_for_value(&endpoint, &format!("group({metric})"), "1").await?;
        }
    }
    demo.signal(Signal::Interrupt)?;
    let status = demo.wait_end(END_LIMIT).await?;
    ensure!(status.success(), "the demo ended with {status}:\n{}", demo.log_tail());
    Ok(())
}

/// Returns the number of canary checks with this outcome.
async fn canaries(cluster: &Cluster, outcome: &str) -> Result<u64> {
    let text = Endpoint::plain(&cluster.url(0)).get("/metrics", &[]).await?.text;
    let start = format!("saturn_canary_checks_total{{outcome=\"{outcome}\"}} ");
    let count = text.lines().find_map(|line| line.strip_prefix(&start));
    Ok(count.with_context(|| format!("no {start}"))?.parse()?)
}

#[tokio::test]
async fn canary_reads_through_other_nodes_and_detects_their_failure() -> Result<()> {
    let extra_args = vec!["--canary.tenant=canary".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() }).await?;
    cluster.tolerate(LogTolerance::Errors);
    eventually("test samples are found", LIMIT, async || {
        Ok((canaries(&cluster, "visible").await? >= 2).then_some(()))
    })
    .await?;
    let written = cluster.endpoint(1, "canary").query("count(saturn_canary)", now_ms()).await?;
    ensure!(written.complete()?.single()? == "3");
    ensure!(canaries(&cluster, "failed").await? + canaries(&cluster, "missing").await? == 0);
    cluster.kill9(1)?;
    cluster.kill9(2)?;
    eventually("test samples fail", LIMIT, async || {
        Ok((canaries(&cluster, "failed").await? > 0).then_some(()))
    })
    .await?;
    cluster.finish().await
}
