//! Tests conditional writes while the leaders run the older release.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::alerting::set_rules;
use saturn_chaos_tests::{ClusterOptions, eventually};

use super::upgrade::{old_server, start_old};

const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conditions_hold_while_the_leaders_run_the_last_release() -> Result<()> {
    let options = ClusterOptions { nodes: 3, ..ClusterOptions::default() };
    let mut cluster = start_old(&old_server()?, options, "eu").await?;
    cluster.terminate(0).await?;
    cluster.set_binary(0, None);
    cluster.restart(0).await?;

    let group = |alert: &str| format!("{{name: g, rules: [{{alert: {alert}, expr: up == 0}}]}}");
    for number in 0..6 {
        let endpoint = cluster.endpoint(0, &format!("team-{number}"));
        eventually("a group is stored", LIMIT, async || {
            set_rules(&endpoint, "n", &group("Theirs")).await.map(Some)
        })
        .await?;

        let create = async |namespace: &str| {
            let request = endpoint.request("POST", &format!("/config/v1/rules/{namespace}"))?;
            endpoint.send(request.header("If-None-Match", "*").body(group("Mine"))).await
        };
        create("n").await?.check(412, "already exists")?;
        create("other").await?.check(202, "")?;
        ensure!(endpoint.get("/config/v1/rules/n/g", &[]).await?.text.contains("Theirs"));
    }
    cluster.finish().await
}
