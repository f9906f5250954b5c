//! Tests link templates from their file to their links.

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::Cluster;

#[tokio::test]
async fn templates_are_applied_resolved_and_pruned() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let file = cluster.dir().join("links.yml");
    let path = file.display().to_string();
    std::fs::write(
        &file,
        "links:\n  - {preset: jaeger, url: 'https://j'}\n  - {name: Logs, url: 'https://l/?q=${pod}'}\n",
    )?;
    ensure!(cluster.saturnctl(0, &["apply", &path])?.contains("create link templates of tenant anonymous"));
    ensure!(cluster.saturnctl(0, &["apply", &path])?.starts_with("0 changes"));
    let shown = cluster.saturnctl(0, &["links", "show", "trace_id=ab12", "pod=a&b=c"])?;
    ensure!(shown == "Trace in Jaeger: https://j/trace/ab12\nLogs: https://l/?q=a%26b%3Dc\n", "{shown}");
    ensure!(cluster.saturnctl(0, &["links", "show", "trace_id=ab12", "--tenant=other"])?.is_empty());

    std::fs::write(
        &file,
        "links:\n  - {preset: jaeger, url: 'https://j'}\n  - {name: x, url: 'javascript:alert(1)'}\n",
    )?;
    for command in [&["apply", &path][..], &["links", "load", &path]] {
        let error = format!("{:#}", cluster.saturnctl(0, command).err().context("accepted")?);
        ensure!(error.contains("links.yml") && error.contains("line 3: links[1]: url must begin"), "{error}");
    }
    std::fs::write(&file, "groups: []")?;
    cluster.saturnctl(0, &["apply", &path, "--prune"])?;
    cluster
        .endpoint(0, "anonymous")
        .get("/api/v1/link_templates", &[])
        .await?
        .check(404, "no link templates")?;
    cluster.finish().await
}
