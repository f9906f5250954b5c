//! Tests keys whose label chooses the tenant of each series, and queries over tenant patterns.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, HttpResponse, LogTolerance, eventually, now_ms};

use crate::access::keys::{authenticated_cluster, create, id};
use crate::alerting::{set_rules, signal};

const LIMIT: Duration = Duration::from_secs(40);
const BY_TENANT: &str = "sum by (__tenant_id__) (orders)";

fn client(cluster: &Cluster, node: usize, key: &str) -> Endpoint {
    Endpoint::plain(&cluster.url(node)).with_key(key)
}

/// Writes a series with the value 1 for each namespace. The empty one has no such label.
async fn write(endpoint: &Endpoint, namespaces: &[&str]) -> Result<HttpResponse> {
    let series = |namespace: &&str| {
        Series::new(&[("__name__", "orders"), ("namespace", namespace)], &[(now_ms(), 1.0)])
    };
    endpoint.write(&namespaces.iter().map(series).collect::<Vec<_>>()).await
}

/// Waits until a query returns these tenants and values, as `TENANT=VALUE`.
async fn expect(endpoint: &Endpoint, tenants: &str, query: &str, expected: &str) -> Result<()> {
    let endpoint = endpoint.clone().with_header("X-Scope-OrgID", tenants);
    eventually(&format!("{query} of {tenants} is {expected}"), LIMIT, async || {
        let response = endpoint.query(query, now_ms()).await?.complete()?;
        let describe = |series: &serde_json::Value| {
            let [tenant, value] = [&series["metric"]["__tenant_id__"], &series["value"][1]];
            format!("{}={}", tenant.as_str().unwrap_or_default(), value.as_str().unwrap_or_default())
        };
        let mut found: Vec<String> = response.series().iter().map(describe).collect();
        found.sort();
        ensure!(found.join(" ") == expected, "{found:?}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
async fn each_team_reads_its_own_namespace_and_the_platform_reads_all() -> Result<()> {
    let cluster = authenticated_cluster(3).await?;
    let mapping = ["--scope=write", "--tenant=home", "--tenant-label=namespace", "--tenant-prefix=ns-"];
    let collector = client(&cluster, 0, &create(&cluster, &mapping)?);
    let platform = client(&cluster, 1, &create(&cluster, &["--scope=read", "--all-tenants"])?);
    let team = client(&cluster, 2, &create(&cluster, &["--scope=read", "--tenant=ns-shop"])?);

    write(&collector, &["shop", "mail", ""]).await?.check(204, "")?;
    let text =
        "# HELP orders Orders.\norders{namespace=\"shop\",from=\"text\"} 2\norders{namespace=\"ads\"} 4\n";
    collector
        .send(collector.request("POST", "/api/v1/import/prometheus")?.body(text))
        .await?
        .check(204, "")?;

    expect(&platform, "~*", BY_TENANT, "home=1 ns-ads=4 ns-mail=1 ns-shop=3").await?;
    expect(&platform, "home|~ns-*s*", BY_TENANT, "home=1 ns-ads=4 ns-shop=3").await?;
    expect(&platform, "~ns-*", r#"sum(orders{__tenant_id__!="ns-ads"})"#, "=4").await?;
    expect(&team, "~*", BY_TENANT, "ns-shop=3").await?;
    expect(&team, "ns-shop", BY_TENANT, "=3").await?;
    // This is the name of a tenant.
    expect(&platform, "*", BY_TENANT, "").await?;

    let as_tenant = |endpoint: &Endpoint, tenant| endpoint.clone().with_header("X-Scope-OrgID", tenant);
    let query = [("query", "orders")];
    as_tenant(&team, "ns-mail")
        .get("/api/v1/query", &query)
        .await?
        .check(403, "err-saturn-tenant-forbidden")?;
    as_tenant(&team, "~ns-m*")
        .get("/api/v1/query", &query)
        .await?
        .check(400, "no permitted tenant matches")?;
    as_tenant(&platform, "ns-ads").get("/api/v1/metadata", &[]).await?.check(200, "Orders.")?;
    write(&as_tenant(&collector, "~*"), &["shop"]).await?.check(400, "only one tenant")?;
    write(&as_tenant(&collector, "ns-shop"), &[""]).await?.check(403, "err-saturn-tenant-forbidden")?;
    cluster.finish().await
}

#[tokio::test]
async fn a_rejected_tenant_holds_back_no_other() -> Result<()> {
    let mut cluster = authenticated_cluster(1).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let listed = ["--scope=write", "--tenant=home", "--tenant=a", "--tenant-label=namespace"];
    let listed = client(&cluster, 0, &create(&cluster, &listed)?).with_header("X-Scope-OrgID", "home");
    let key = create(
        &cluster,
        &["--scope=write", "--tenant=home", "--tenant-label=namespace", "--tenant-prefix=ns-"],
    )?;
    let collector = client(&cluster, 0, &key);
    let platform = client(&cluster, 0, &create(&cluster, &["--scope=read", "--all-tenants"])?);

    write(&listed, &["a", "b"]).await?.check(400, "the key may not write tenant b")?;
    write(&collector, &["not valid", "1"]).await?.check(400, "invalid tenant name")?;
    cluster.saturnctl(0, &["key", "set", id(&key)?, "tenants_max=3"])?;
    write(&collector, &["1", "2", "3", "4"]).await?.check(400, "cannot create tenant ns-4")?;
    expect(&platform, "~*", BY_TENANT, "a=1 ns-1=1 ns-2=1 ns-3=1").await?;

    cluster.saturnctl(0, &["tenant", "delete", "ns-3", "--yes"])?;
    cluster.saturnctl(0, &["tenant", "suspend", "home"])?;
    let limits = ["write_rate_max=1", "write_burst_max=1", "delay_writes=yes"];
    cluster.saturnctl(0, &[&["tenant", "set", "--tenant=ns-2"], &limits[..]].concat())?;
    eventually("a deletion makes room, and the other rejections are named", LIMIT, async || {
        let response = write(&collector, &["", "2", "3", "4"]).await?;
        response.check(400, "tenant home is suspended")?;
        response.check(400, "tenant ns-2 exceeded its rate limit")?;
        ensure!(!response.text.contains("ns-4"), "{}", response.text);
        Ok(Some(()))
    })
    .await?;
    expect(&platform, "~*", BY_TENANT, "a=1 ns-1=1 ns-2=1 ns-4=1").await?;
    cluster.finish().await
}

#[tokio::test]
async fn rules_query_the_patterns_that_an_operator_allows() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    cluster.saturnctl(0, &["tenant", "set", "--all", "rule_interval_min=1s"])?;
    let platform = cluster.endpoint(0, "platform");
    let group = "name: g\ninterval: 1s\nsource_tenants: [platform, ~team-*]\nrules: [{record: total, expr: sum(signal)}]";

    cluster.saturnctl(0, &["tenant", "rule-sources", "platform", "--add=~team-a*"])?;
    let refused = set_rules(&platform, "n", group).await;
    ensure!(refused.is_err_and(|error| error.to_string().contains("may not query tenant ~team-*")));
    cluster.saturnctl(0, &["tenant", "rule-sources", "platform", "--add=~t*"])?;
    set_rules(&platform, "n", group).await?;

    for (tenant, value) in [("team-a", 1.0), ("team-b", 2.0), ("toys", 4.0)] {
        signal(&cluster.endpoint(0, tenant), [0], value).await?;
    }
    expect(&Endpoint::plain(&cluster.url(0)), "platform", "total", "=3").await?;
    cluster.finish().await
}
