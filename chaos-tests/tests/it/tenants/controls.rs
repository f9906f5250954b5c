//! Tests blocked queries, the rate limit per agent, and reads of several tenants.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::{Series, Series2, compress, encode2};
use saturn_chaos_tests::{Cluster, LogTolerance, now_ms};

use crate::alerting::set_rules;

#[tokio::test]
async fn blocked_queries_are_rejected_on_every_node_with_their_reason() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    cluster.saturnctl(
        0,
        &["tenant", "block-query", "--tenant", "shop", "sum(rate(up[5m]))", "--reason", "use the rule"],
    )?;
    cluster.saturnctl(
        0,
        &["tenant", "block-query", "--all", "--regex", "legacy_.*", "--reason", "it is retired"],
    )?;
    ensure!(cluster.saturnctl(1, &["tenant", "show", "shop"])?.contains("use the rule"));
    let run = async |index, tenant, query| {
        let parameters = [("query", query), ("start", "0"), ("end", "60"), ("step", "15")];
        let path = if index == 0 { "/api/v1/query" } else { "/api/v1/query_range" };
        cluster.endpoint(index, tenant).get(path, &parameters).await
    };
    for index in 0..3 {
        for (tenant, query, status, text) in [
            ("shop", "sum (rate(up[300s])) # the same", 400, "use the rule (err-saturn-query-blocked)"),
            ("other|shop", "sum(rate(up[5m]))", 400, "use the rule"),
            ("other", "sum(rate(up[5m]))", 200, ""),
            ("shop", "sum(rate(up[6m]))", 200, ""),
            ("other", "1 + legacy_total", 400, "it is retired"),
        ] {
            run(index, tenant, query).await?.check(status, text)?;
        }
    }
    cluster.saturnctl(0, &["tenant", "unblock-query", "--tenant", "shop", "sum( rate(up[5m]) )"])?;
    run(1, "shop", "sum(rate(up[5m]))").await?.check(200, "")?;
    ensure!(
        cluster.saturnctl(0, &["tenant", "block-query", "--all", "--regex", "(", "--reason", "a"]).is_err()
    );
    cluster.finish().await
}

#[tokio::test]
async fn one_agent_cannot_use_up_the_rate_of_its_tenant() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "shop", "agent_write_rate_max=1"])?;
    let write = async |agent: Option<&str>| {
        let endpoint = cluster.endpoint(0, "shop");
        let endpoint =
            agent.into_iter().fold(endpoint, |endpoint, name| endpoint.with_header("x-saturn-agent", name));
        let samples: Vec<_> = (0..1000).map(|age| (now_ms() - 1000 + age, 1.0)).collect();
        endpoint
            .write(&[Series::new(&[("__name__", "m"), ("agent", agent.unwrap_or("none"))], &samples)])
            .await
    };
    // One request may exceed the burst. Other senders count by their address.
    for agent in [Some("web-1"), Some("web-2"), None] {
        write(agent).await?.check(204, "")?;
        write(agent).await?.check(503, "agent_write_rate_max")?;
    }
    cluster.finish().await
}

#[tokio::test]
async fn endpoints_that_grafana_calls_accept_several_tenants() -> Result<()> {
    let (cluster, now) = (Cluster::start(1).await?, now_ms());
    for tenant in ["heron", "zebra"] {
        let endpoint = cluster.endpoint(0, tenant);
        let series = Series2 {
            labels_refs: vec![1, 2],
            samples: vec![(now, 1.0)],
            exemplars: vec![(vec![3, 3], 1.0, now)],
            metadata: Some((1, 3, 0)),
        };
        let body = compress(&encode2(&["", "__name__", "up", tenant], &[series]));
        let request = endpoint.request("POST", "/api/v1/write")?;
        let request =
            request.header("content-type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
        endpoint.send(request.body(body)).await?.check(204, "")?;
        set_rules(&endpoint, "ns", "{name: g, rules: [{record: a, expr: up}]}").await?;
    }
    let both = cluster.endpoint(0, "heron|zebra");
    for (path, text) in [
        ("metadata", r#""help":"TENANT""#),
        ("query_exemplars?query=up", r#""__tenant_id__":"TENANT""#),
        ("rules", r#""TENANT/ns""#),
        ("label/__tenant_id__/values", "TENANT"),
        ("series?match[]=up", "TENANT"),
        ("alerts", "success"),
        ("status/buildinfo", "version"),
        ("format_query?query=up", "up"),
    ] {
        let response = both.get(&format!("/api/v1/{path}"), &[]).await?;
        ["heron", "zebra"]
            .iter()
            .try_for_each(|tenant| response.check(200, &text.replace("TENANT", tenant)))?;
    }
    cluster.finish().await
}
