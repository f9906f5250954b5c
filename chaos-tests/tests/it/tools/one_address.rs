//! Tests that `saturnctl` needs to reach only one node.

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance};

#[tokio::test]
async fn the_contacted_node_asks_the_others() -> Result<()> {
    let extra_args = ["--cluster.shards=4", "--web.enable-admin-api"].map(str::to_owned).into();
    let mut cluster = Cluster::new(ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() })?;
    cluster.tolerate(LogTolerance::Warnings);
    // The third node cannot be reached directly, because it requires a TLS certificate that no client trusts.
    let certificates = cluster.dir().join("certificates").display().to_string();
    cluster.saturnctl(0, &["certificate", "create", &certificates])?;
    let web = cluster.dir().join("web.yml");
    std::fs::write(
        &web,
        format!("tls_server_config: {{cert_file: {certificates}/tls.crt, key_file: {certificates}/tls.key}}"),
    )?;
    cluster.add_arg(2, format!("--web.config.file={}", web.display()));
    for (index, host) in ["a", "b", "a"].into_iter().enumerate() {
        cluster.add_arg(index, format!("--node.host={host}"));
        cluster.spawn(index)?;
    }
    let ctl = |command: &str| cluster.saturnctl(0, &command.split(' ').collect::<Vec<_>>());
    let findings = saturn_chaos_tests::eventually(
        "all nodes are ready",
        std::time::Duration::from_secs(60),
        async || {
            let findings = cluster.doctor(0)?;
            Ok((findings.matches("ready at").count() == 3 && findings.contains("all 4 shards"))
                .then_some(findings))
        },
    )
    .await?;
    ensure!(findings.contains("several replicas of 4 shards share the host a"), "{findings}");
    for command in
        ["query running", "key ls", "clock confirm", "repair --node node-3", "reload --node node-3"]
    {
        ctl(command)?;
    }
    ensure!(ctl("flush --node node-3")? == "node-3: flush done.\n");
    let report = Endpoint::plain(&cluster.url(0)).get("/api/v1/status/node", &[("node", "node-3")]).await?;
    ensure!(report.text.contains(r#""id":"node-3""#), "{report:?}");
    let error = format!("{:#}", ctl("flush --node node-9").unwrap_err());
    ensure!(error.contains("node-9"), "{error}");
    cluster.finish().await
}
