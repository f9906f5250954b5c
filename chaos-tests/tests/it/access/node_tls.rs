//! Tests mutual TLS between nodes, and that a running cluster can enable it without downtime.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, LogTolerance, eventually, now_ms};

const LIMIT: Duration = Duration::from_secs(60);

fn tls(dir: &Path) -> String {
    format!("--cluster.tls-dir={}", dir.display())
}

fn create(cluster: &Cluster, dir: &Path) -> Result<()> {
    cluster.saturnctl(0, &["certificate", "create", &dir.display().to_string()]).map(drop)
}

async fn write_and_read(cluster: &Cluster, metric: &str) -> Result<()> {
    let endpoint = cluster.endpoint(0, "demo");
    let series: Vec<Series> = (0..50)
        .map(|number| Series::new(&[("__name__", metric), ("n", &number.to_string())], &[(now_ms(), 1.0)]))
        .collect();
    ensure!(endpoint.write(&series).await?.status == 204);
    for node in 0..3 {
        let found = cluster.endpoint(node, "demo").query(&format!("count({metric})"), now_ms()).await?;
        ensure!(found.single()? == "50", "node {node} finds {}", found.single()?);
    }
    Ok(())
}

#[tokio::test]
async fn rolling_restart_enables_tls_and_rejects_untrusted_nodes() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    cluster.tolerate(LogTolerance::Warnings);
    write_and_read(&cluster, "before").await?;
    let certificates = cluster.dir().join("certificates");
    create(&cluster, &certificates)?;
    for index in 0..3 {
        cluster.add_arg(index, tls(&certificates));
        cluster.add_arg(index, "--cluster.tls-optional=true".to_owned());
        cluster.terminate(index).await?;
        cluster.restart(index).await?;
        write_and_read(&cluster, &format!("with_{index}")).await?;
    }
    for index in 0..3 {
        cluster.add_arg(index, "--cluster.tls-optional=false".to_owned());
        cluster.terminate(index).await?;
        cluster.restart(index).await?;
        write_and_read(&cluster, &format!("only_{index}")).await?;
    }

    // A node without a certificate cannot join, nor can a node whose certificate comes from another
    // authority.
    let foreign = cluster.dir().join("foreign");
    create(&cluster, &foreign)?;
    let (plain, stranger) = (cluster.add("zone-1"), cluster.add("zone-2"));
    cluster.add_arg(stranger, tls(&foreign));
    cluster.spawn(plain)?;
    cluster.spawn(stranger)?;
    eventually("a member says why", LIMIT, async || {
        let logs = [0, 1, 2].map(|member| cluster.log_text(member));
        let is_said = logs.into_iter().any(|log| log.is_ok_and(|log| log.contains("connected without TLS")));
        Ok(is_said.then_some(()))
    })
    .await?;
    eventually("both still wait", LIMIT, async || {
        let logs = [plain, stranger].map(|node| cluster.log_text(node));
        Ok(logs.into_iter().all(|log| log.is_ok_and(|log| log.contains("not ready yet"))).then_some(()))
    })
    .await?;
    let members = cluster.saturnctl(0, &["-o", "json", "ring", "status"])?;
    let members: serde_json::Value = serde_json::from_str(&members)?;
    let active =
        members["members"].as_array().map(|all| all.iter().filter(|one| one["standing"] == "active").count());
    ensure!(active == Some(3), "{members}");
    cluster.kill9(plain)?;
    cluster.kill9(stranger)?;
    write_and_read(&cluster, "after").await
}
