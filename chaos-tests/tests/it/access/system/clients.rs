//! Tests that Prometheus, vmagent and promtool work over TLS with API keys.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::{
    ClusterOptions, Process, Prometheus, PrometheusOptions, eventually, external_binary, free_ports,
};

use crate::access::users::{LIMIT, Node, status};

#[tokio::test]
async fn prometheus_and_vmagent_write_and_promtool_reads_with_keys_over_tls() -> Result<()> {
    let extra_args = vec!["--http.allow-anonymous=false".to_owned()];
    let options = ClusterOptions { with_secret: true, extra_args, ..ClusterOptions::default() };
    let node = Node::start_with("", options).await?;
    let client = node.client(None)?;
    eventually("the node is ready", LIMIT, async || {
        Ok((status(client.get(node.url("/-/ready"))).await? == 200).then_some(()))
    })
    .await?;
    let authority = node.dir.join("ca.pem");
    let key = |scope: &str| -> Result<String> {
        let mut command = Command::new(&node.cluster.binaries().saturnctl);
        command.args(["--address", &node.url(""), "--ca-file"]).arg(&authority);
        command.arg("--secret-file").arg(node.cluster.dir().join("cluster-secret"));
        let output = command.args(["key", "create", "a test", "--scope", scope, "--tenant", "a"]).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let file = node.dir.join(format!("{scope}.key"));
        fs::write(&file, output.stdout)?;
        Ok(file.display().to_string())
    };
    let (writer, reader) = (key("write")?, key("read")?);

    let settings = format!(
        "authorization: {{credentials_file: {writer}}}\ntls_config: {{ca_file: {}}}",
        authority.display()
    );
    let options = PrometheusOptions {
        remote_write: vec![node.url("/api/v1/write")],
        remote_write_settings: settings,
        ..PrometheusOptions::default()
    };
    let prometheus = Prometheus::start(node.cluster.dir(), &options).await?;

    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let config = node.dir.join("vmagent.yml");
    let scrape = format!(
        "scrape_configs:\n- job_name: vmagent\n  scrape_interval: 1s\n  static_configs: [{{targets: ['{address}']}}]\n"
    );
    fs::write(&config, scrape)?;
    let mut command = Command::new(external_binary("vmagent", "victoria-metrics")?);
    command
        .arg(format!("-httpListenAddr={address}"))
        .arg(format!("-promscrape.config={}", config.display()))
        .arg(format!("-remoteWrite.url={}", node.url("/api/v1/write")))
        .arg(format!("-remoteWrite.bearerTokenFile={writer}"))
        .arg(format!("-remoteWrite.tlsCAFile={}", authority.display()))
        .arg(format!("-remoteWrite.tmpDataPath={}", node.dir.join("vmagent").display()));
    let vmagent = Process::spawn("vmagent", &mut command, &node.dir.join("vmagent.log"))?;

    let secret = fs::read_to_string(&reader)?;
    let server = node.url("").replace("https://", &format!("https://:{}@", secret.trim()));
    let promtool = external_binary("promtool", "prometheus")?;
    for metric in ["prometheus_build_info", "vm_app_version"] {
        eventually(&format!("promtool finds {metric}"), LIMIT, async || {
            let mut command = Command::new(&promtool);
            command.env("SSL_CERT_FILE", &authority).args(["query", "instant", &server, metric]);
            let output = command.output().context("promtool")?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            Ok(String::from_utf8(output.stdout)?.contains(metric).then_some(()))
        })
        .await?;
    }
    ensure!(prometheus.remote_write_errors().is_empty(), "{:?}", prometheus.remote_write_errors());
    drop((prometheus, vmagent));
    node.finish().await
}
