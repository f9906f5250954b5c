//! Tests that PromQL returns the samples that real client programs wrote.

use std::process::Command;

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Endpoint, NodeExporter, Process, eventually, external_binary, free_ports};
use serde_json::json;

use super::{LIMIT, cluster_with, post, python, wait_for_value};

/// The value that `clients.py` sends.
const VALUE: &str = "0.30000000000000004";

/// Runs each `sh` block of the documentation. The sentence after the block names the series to expect.
#[tokio::test]
async fn documented_commands_store_the_documented_series() -> Result<()> {
    let ports = free_ports(2);
    let listener = |protocol, port| json!({"protocol": protocol, "address": format!("127.0.0.1:{port}"), "tenant": "demo", "interval": "1s"});
    let cluster =
        cluster_with(&[json!({"listeners": [listener("statsd", ports[0]), listener("graphite", ports[1])]})])
            .await?;
    let mut count = 0;
    for page in std::fs::read_dir("../docs/ingest")? {
        let page = std::fs::read_to_string(page?.path())?;
        let blocks =
            |kind: &'static str| page.split(kind).skip(1).filter_map(|block| block.split_once("```"));
        for (settings, _) in
            blocks("```yaml\n").filter(|(text, _)| text.starts_with("metric_relabel_configs"))
        {
            super::set_ingest(&cluster, "other", settings)?;
        }
        for (command, behind) in blocks("```sh\n") {
            let command = command.replace("http://127.0.0.1:9090", &(cluster.url(0) + "/t/demo"));
            let command = command
                .replace("/2003", &format!("/{}", ports[1]))
                .replace("/8125", &format!("/{}", ports[0]));
            ensure!(Command::new("bash").args(["-ec", &command]).status()?.success(), "{command}");
            wait_for_value(
                &cluster.endpoint(0, "demo"),
                &format!("count({})", behind.split('`').nth(1).unwrap_or_default()),
                "1",
            )
            .await?;
            count += 1;
        }
    }
    ensure!(count >= 7, "only {count} commands");
    cluster.finish().await
}

mod system {
    use super::*;

    #[tokio::test]
    async fn client_libraries_authenticate_with_their_native_api_key_option() -> Result<()> {
        let (ports, dir) = (free_ports(2), tempfile::tempdir()?);
        let (otlp, socket) =
            (format!("127.0.0.1:{}", ports[0]), dir.path().join("socket").display().to_string());
        let listener = |protocol, address| json!({"protocol": protocol, "address": address, "tenant": "shop", "interval": "1s"});
        let listeners =
            [listener("statsd", format!("127.0.0.1:{}", ports[1])), listener("dogstatsd", socket.clone())];
        let cluster = cluster_with(&[json!({"otlp": [otlp], "listeners": listeners})]).await?;
        let (key, shop) = (cluster.saturnctl(0, &["tenant", "create", "shop"])?, cluster.endpoint(0, "shop"));
        for (job, url) in
            [("http", format!("{}/v1/metrics", cluster.url(0))), ("grpc", format!("http://{otlp}"))]
        {
            let said = python(&["otlp", job, &url, key.trim()])?;
            ensure!(said == "SUCCESS\nSUCCESS", "{said}");
            wait_for_value(
                &shop,
                &format!("room_temperature_celsius{{job='{job}'}} * on (job) target_info{{host_name='h1'}}"),
                VALUE,
            )
            .await?;
            wait_for_value(&shop, &format!("histogram_sum(wait_seconds{{job='{job}'}})"), VALUE).await?;
            wait_for_value(&shop, &format!("orders_total{{job='{job}', http_route='/cart'}}"), "7").await?;
        }
        python(&["others", &cluster.url(0), key.trim(), &ports[1].to_string(), &socket])?;
        for query in [
            "influx_load{room='a b'}",
            "datadog_load{host='h1'}",
            "-dogstatsd_load",
            "statsd_load",
            "pushed_load{job='nightly/db'}",
        ] {
            wait_for_value(&shop, query, VALUE).await?;
        }
        wait_for_value(&shop, "histogram_avg(statsd_wait)", "0.25").await?;

        cluster.saturnctl(0, &["tenant", "suspend", "shop"])?;
        for (key, code) in [(key.trim(), "PERMISSION_DENIED"), ("wrong", "UNAUTHENTICATED")] {
            let said = python(&["otlp", "grpc", &cluster.url(0), key])?;
            ensure!(said.contains(code), "{said}");
        }
        cluster.finish().await
    }

    #[tokio::test]
    async fn collectd_and_vmagent_write_and_go_programs_push() -> Result<()> {
        let ports = free_ports(2);
        let graphite =
            json!({"protocol": "graphite", "address": format!("127.0.0.1:{}", ports[0]), "tenant": "shop"});
        let cluster = cluster_with(&[json!({"listeners": [graphite]})]).await?;
        let (dir, url, shop) = (cluster.dir(), cluster.url(0) + "/t/shop", cluster.endpoint(0, "shop"));
        let binary = external_binary("collectd", "collectd-core")?.canonicalize()?;
        let plugins = binary.with_file_name("../lib/collectd");
        let types = binary.with_file_name("../share/collectd/types.db");
        let config = format!(
            "PluginDir {plugins:?}\nTypesDB {types:?}\n\
             Hostname h1\nInterval 1\nBaseDir {dir:?}\nLoadPlugin memory\nLoadPlugin write_graphite\nLoadPlugin write_http\n\
             <Plugin write_http>\n<Node saturn>\nURL \"{url}/collectd\"\nFormat JSON\nBufferSize 1024\n</Node>\n</Plugin>\n\
             <Plugin write_graphite>\n<Node saturn>\nHost \"127.0.0.1\"\nPort \"{}\"\nProtocol udp\n</Node>\n</Plugin>\n",
            ports[0]
        );
        std::fs::write(dir.join("collectd.conf"), config)?;
        let mut command = Command::new(binary);
        let mut collectd = Process::spawn(
            "collectd",
            command.arg("-fC").arg(dir.join("collectd.conf")),
            &dir.join("collectd.log"),
        )?;
        wait_for_value(&shop, "count(collectd_memory{instance='h1', memory='free'} > 0)", "1").await?;
        collectd.terminate().await?;
        wait_for_value(&shop, "sum(sum_over_time(h1_memory_memory_free[1m])) - sum(sum_over_time(collectd_memory{memory='free'}[1m]))", "0").await?;

        // The first request is too large, and must not block the next one.
        cluster.saturnctl(0, &["tenant", "set", "--tenant", "shop", "write_decoded_bytes_max=200000"])?;
        let mut command = Command::new(external_binary("vmagent", "victoria-metrics")?);
        command.args([
            format!("-httpListenAddr=127.0.0.1:{}", ports[1]),
            format!("-remoteWrite.url={url}/api/v1/write"),
        ]);
        let vmagent = Process::spawn(
            "vmagent",
            command.arg("-remoteWrite.queues=1").current_dir(dir),
            &dir.join("vmagent.log"),
        )?;
        let agent = Endpoint::plain(&format!("http://127.0.0.1:{}", ports[1]));
        let large = format!("large{{a=\"{}\"}} 1\n", "x".repeat(1000)).repeat(900);
        eventually("vmagent listens", LIMIT, async || {
            post(&agent, "/api/v1/import/prometheus", &[], &*large).await.map(Some)
        })
        .await?;
        eventually("vmagent drops it", LIMIT, async || {
            Ok(vmagent.log_text().contains("write_decoded_bytes_max").then_some(()))
        })
        .await?;
        post(&agent, "/api/v1/import/prometheus", &[], "small 0.25\n").await?;
        wait_for_value(&shop, "small", "0.25").await?;

        // Go's client pushes the same protobuf format that it exposes to scrapers.
        let protobuf =
            "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";
        let exporter = NodeExporter::start(dir).await?;
        let scrape = Endpoint::plain(&format!("http://{}", exporter.address())).request("GET", "/metrics")?;
        let (body, go) =
            (scrape.header("accept", protobuf).send().await?.bytes().await?, cluster.endpoint(0, "go"));
        let response = post(&go, "/metrics/job/go", &[("content-type", protobuf)], body).await?;
        ensure!(response.status == 200, "{response:?}");
        wait_for_value(
            &go,
            "node_exporter_build_info{job='go'} and on () go_gc_duration_seconds{quantile='1.0'}",
            "1",
        )
        .await?;
        drop(vmagent);
        cluster.finish().await
    }
}
