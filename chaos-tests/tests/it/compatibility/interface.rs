//! Tests the parts of the public interface that only running programs show: response fields and exit codes.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::fixture::{self, TENANT};
use saturn_chaos_tests::remote_write::{Series2, compress, encode2};
use saturn_chaos_tests::{Agent, Cluster, LogTolerance, SaturnBinaries, eventually, now_ms};
use saturn_test_support::interface;
use serde_json::{Value, json};

/// Objects whose keys are data, and lists that are empty in some runs. `fields.txt` has the fields of the latter.
const OPAQUE: [&str; 12] = [
    "metric",
    "labels",
    "annotations",
    "seriesLabels",
    "groupLabels",
    "dashboard",
    "refused",
    "unreachable",
    "moves",
    "problems",
    "warnings",
    "infos",
];
/// Every endpoint gets all of these, and uses the ones that it knows.
const PARAMETERS: &str = "query=orders_total&match[]=orders_total&step=60&label_names[]=job&stats=all&namespace=web&group=checks&rule=Always";
pub(super) const COMMANDS: [&str; 27] = [
    "query instant orders_total --tenant shop",
    "query range orders_total --tenant shop",
    "query explain orders_total --tenant shop",
    "series orders_total --tenant shop",
    "ring status",
    "ring owners orders_total --tenant shop",
    "ring history",
    "shard ls --digest",
    "metrics cardinality --tenant shop",
    "tenant ls",
    "tenant show shop",
    "tenant shards shop",
    "key ls",
    "doctor",
    "repair",
    "reload",
    "alerts ls --tenant shop",
    "alerts silence ls --tenant shop",
    "agents ls --tenant shop",
    "dashboard ls --tenant shop",
    "rules ls --tenant shop",
    "archive status",
    "slo ls --tenant shop",
    "metrics aggregations --tenant shop",
    "metrics recommend --tenant shop",
    "agents config ls --tenant shop",
    "region ls",
];

/// Adds the path of each field, such as `.data.members[].id`.
fn add_fields(path: &str, value: &Value, fields: &mut BTreeSet<String>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| add_fields(&format!("{path}[]"), item, fields)),
        Value::Object(object) => {
            for (key, value) in object {
                let path = format!("{path}.{key}");
                if !OPAQUE.contains(&key.as_str()) {
                    add_fields(&path, value, fields);
                }
                fields.insert(path);
            }
        }
        _ => {}
    }
}

/// The parameters without which a route would omit some of its fields.
fn own_parameters(route: &str) -> &'static str {
    if route.ends_with("/route") || route.ends_with("/links") {
        "&label=alertname=Always"
    } else if route == "/api/v1/admin/audit" {
        // Only a truncated list has warnings.
        "&limit=1"
    } else {
        ""
    }
}

async fn response_fields(cluster: &Cluster) -> Result<BTreeSet<String>> {
    let mut fields = BTreeSet::new();
    // The audit log must show the change that the test has made in this second.
    let end = now_ms() / 1000 + 1;
    let routes = interface::read("routes");
    for route in routes
        .iter()
        .filter_map(|route| route.strip_suffix(" GET"))
        .filter(|route| route.starts_with("/api/"))
    {
        let name = if route.contains("/label/") { "job" } else { TENANT };
        let path = route.replace("{name}", name).replace("{uid}", "orders");
        let request = format!("{path}?{PARAMETERS}&start={}&end={end}{}", end - 600, own_parameters(route));
        // Some endpoints need other parameters. The reference list says which endpoints must respond.
        if let Ok(response) = fixture::get(cluster, 0, TENANT, &request).await {
            add_fields(&format!("GET {route} "), &response, &mut fields);
        }
    }
    for command in COMMANDS {
        let args: Vec<&str> = command.split(' ').chain(["-o", "json"]).collect();
        let output = cluster.spawn_saturnctl(0, &args).await??;
        add_fields(
            &format!("saturnctl {command} "),
            &serde_json::from_str(&output).context(command)?,
            &mut fields,
        );
    }
    // The keys of this response are flags, which have their own list.
    fields.retain(|field| !field.starts_with("GET /api/v1/status/flags .data."));
    // The OpenAPI document only describes the other responses.
    fields.retain(|field| !field.starts_with("GET /api/v1/openapi.json "));
    Ok(fields)
}

#[tokio::test]
async fn the_reference_has_the_fields_of_responses() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut options = fixture::options(dir.path())?;
    options.nodes = 1;
    options.intervals.push(("usage", Duration::from_secs(1)));
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    fixture::configure(&cluster)?;
    let mut agent_config = fixture::agent_config(&cluster.url(0));
    agent_config["agent"]["interval"] = json!("1s");
    let _agent = Agent::start(agent_config)?;
    cluster.saturnctl(0, &["dashboard", "annotate", "deployed", "--time=-1m", "--tenant", TENANT])?;
    let (shop, time_ms) = (cluster.endpoint(0, TENANT), now_ms() - 2000);
    let (samples, exemplars) = (vec![(time_ms, 1.0)], vec![(vec![3, 4], 1.0, time_ms)]);
    let series = Series2 { labels_refs: vec![1, 2, 3, 4], samples, exemplars, metadata: Some((1, 4, 0)) };
    let request = shop
        .request("POST", "/api/v1/write")?
        .header("content-type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
    let response = shop
        .send(request.body(compress(&encode2(&["", "__name__", "orders_total", "job", "api"], &[series]))))
        .await?;
    ensure!(response.status == 204, "{response:?}");

    // Alerts, their history and the agent's heartbeat take a few seconds to appear.
    let limit = Duration::from_secs(60);
    eventually("an alert fires and the agent is known", limit, async || {
        let alerts = shop.get("/api/v2/alerts/groups", &[]).await?.text;
        Ok((alerts.contains("Always") && shop.get("/api/v1/agents", &[]).await?.text.contains("edge"))
            .then_some(()))
    })
    .await?;

    let listed = interface::read("responses");
    let mut fields = BTreeSet::new();
    eventually("all listed fields appear", limit, async || {
        fields.extend(response_fields(&cluster).await?);
        let missing = Vec::from_iter(listed.difference(&fields));
        ensure!(missing.is_empty(), "removed from the public interface; restore them: {missing:#?}");
        Ok(Some(()))
    })
    .await?;
    interface::check_observed("responses", fields);
    cluster.finish().await
}

#[test]
fn the_reference_has_the_exit_codes_of_the_server_and_the_agent() -> Result<()> {
    let binaries = SaturnBinaries::locate();
    let mut entries = Vec::new();
    for (program, args) in [
        (&binaries.saturn, "--version"),
        (&binaries.saturn, "--no-such-flag"),
        (&binaries.saturn, "--cluster.shards=0"),
        (
            &binaries.saturn,
            "--data-dir=/dev/null/data --http.listen=127.0.0.1:0 --grpc.listen=127.0.0.1:0 --gossip.listen=127.0.0.1:0",
        ),
        (&binaries.agent(), "--version"),
        (&binaries.agent(), "--no-such-flag"),
        (&binaries.agent(), "--config.file=/dev/null/agent.yml check"),
    ] {
        let code = Command::new(program).args(args.split(' ')).output()?.status.code().context(args)?;
        entries.push(format!("{} {args}: {code}", program.file_name().context("a file")?.display()));
    }
    interface::check("exit-codes", entries);
    Ok(())
}

#[tokio::test]
async fn a_wait_that_times_out_has_its_own_exit_code() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut join = Command::new(&cluster.binaries().saturnctl);
    let output = join
        .args(["--address", &cluster.url(0), "ring", "join", "absent", "--wait", "--timeout", "1s"])
        .output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(5) && said.contains("timed out after 1s"), "{output:?}");
    cluster.finish().await
}
