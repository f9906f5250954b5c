//! Tests every ingest protocol with recorded requests, with real clients, and under faults.

mod aggregation;
mod clients;
mod conflicts;
mod counts;
#[path = "../../../libs/formats/tests/it/expected.rs"]
mod expected;
mod failover;
mod kafka;
mod other_systems;
mod pushgateway;
mod recorded;
mod responses;
mod system;

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, HttpResponse, LogTolerance, eventually, external_binary, now_ms,
};
use serde_json::Value;

pub(crate) use self::aggregation::aggregate_one_sample;
pub(crate) use self::kafka::Brokers;

const LIMIT: Duration = Duration::from_secs(60);

/// Starts a cluster with one node for each of these ingest source configurations.
async fn cluster_with(sources: &[Value]) -> Result<Cluster> {
    let extra_args =
        ["--storage.tsdb.retention.time=forever", "--cluster.shards=8", "--web.enable-admin-api"]
            .map(str::to_owned)
            .to_vec();
    let mut cluster =
        Cluster::new(ClusterOptions { nodes: sources.len(), extra_args, ..ClusterOptions::default() })?;
    cluster.tolerate(LogTolerance::Warnings);
    for (index, sources) in sources.iter().enumerate() {
        let file = cluster.dir().join(format!("sources-{index}.yml"));
        std::fs::write(&file, sources.to_string())?;
        cluster.add_arg(index, format!("--sources.file={}", file.display()));
        cluster.spawn(index)?;
    }
    cluster.wait_ready().await?;
    Ok(cluster)
}

fn set_ingest(cluster: &Cluster, tenant: &str, settings: &str) -> Result<String> {
    let file = cluster.dir().join("ingest.yml");
    std::fs::write(&file, settings)?;
    cluster.saturnctl(0, &["tenant", "ingest", "--tenant", tenant, "--file", &file.display().to_string()])
}

async fn post(
    endpoint: &Endpoint,
    path: &str,
    headers: &[(&str, &str)],
    body: impl Into<Vec<u8>>,
) -> Result<HttpResponse> {
    let request = headers
        .iter()
        .fold(endpoint.request("POST", path)?, |request, (name, value)| request.header(*name, *value));
    endpoint.send(request.body(body.into())).await
}

const JSON: &[(&str, &str)] = &[("content-type", "application/json")];

/// Waits until a query returns this single value.
pub(crate) async fn wait_for_value(endpoint: &Endpoint, query: &str, value: &str) -> Result<()> {
    eventually(query, LIMIT, async || {
        let result = endpoint.query(query, now_ms()).await?.complete()?;
        ensure!(result.single()? == value, "{result:?} instead of {value}");
        Ok(Some(()))
    })
    .await
}

/// Runs a function of `clients.py`, and returns its output.
pub(crate) fn python(args: &[&str]) -> Result<String> {
    let python = external_binary("dogshell", "datadog, from PyPI")?.with_file_name("python");
    let output = Command::new(python)
        .arg("tests/it/protocols/clients.py")
        .args(args)
        .env("no_proxy", "127.0.0.1")
        .output()?;
    ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
