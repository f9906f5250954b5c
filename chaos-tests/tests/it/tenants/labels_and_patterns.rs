//! Tests keys whose label chooses the tenant of each series, and queries over tenant patterns.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::placement::shard_leaders;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, HttpResponse, LogTolerance, eventually, now_ms};

use crate::access::keys::{authenticated_cluster, create, id};
use crate::alerting::{set_rules, signal};

const LIMIT: Duration = Duration::from_secs(40);
const BY_TENANT: &str = "sum by (__tenant_id__) (orders)";
const MAPPING: [&str; 4] =
    ["--scope=write", "--tenant=home", "--tenant-label=namespace", "--tenant-prefix=ns-"];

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
    let collector = client(&cluster, 0, &create(&cluster, &MAPPING)?);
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

    cluster.saturnctl(0, &["tenant", "set", "--tenant=ns-shop", "query_rate_max=1", "query_series_max=1"])?;
    for _ in 0..50 {
        as_tenant(&platform, "platform|~ns-*").get("/api/v1/query", &query).await?.check(200, "ns-shop")?;
    }
    let both =
        client(&cluster, 1, &create(&cluster, &["--scope=read", "--tenant=ns-shop", "--tenant=home"])?);
    as_tenant(&both, "home|~ns-*").get("/api/v1/query", &query).await?.check(422, "query_series_max")?;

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
    let key = create(&cluster, &MAPPING)?;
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

fn set_ingest(cluster: &Cluster, tenant: &str, settings: &str) -> Result<()> {
    let file = cluster.dir().join("ingest.yml");
    std::fs::write(&file, settings)?;
    cluster
        .saturnctl(0, &["tenant", "ingest", "--tenant", tenant, "--file", &file.display().to_string()])
        .map(drop)
}

/// The sum of the node's own series that contain all of these texts.
async fn metric(endpoint: &Endpoint, texts: &[&str]) -> Result<f64> {
    let exposition = endpoint.get("/metrics", &[]).await?.text;
    let lines = exposition.lines().filter(|line| texts.iter().all(|text| line.contains(text)));
    Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
}

#[tokio::test]
async fn tenants_share_batches_but_not_limits_or_usage() -> Result<()> {
    const PODS: usize = 40;
    let mut cluster = authenticated_cluster(3).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let collector = client(&cluster, 0, &create(&cluster, &MAPPING)?);
    let platform = client(&cluster, 0, &create(&cluster, &["--scope=read", "--all-tenants"])?);
    cluster.saturnctl(0, &["tenant", "set", "--tenant=ns-0", "series_max=8"])?;
    cluster.saturnctl(0, &["tenant", "set", "--tenant=ns-1", "series_per_metric_max=8"])?;
    cluster.saturnctl(0, &["tenant", "set", "--tenant=ns-2", "labels_per_series_max=3"])?;

    let id = "long".repeat(50);
    let series = |number: usize| {
        let [namespace, pod] = [number / PODS, number % PODS].map(|number| number.to_string());
        let labels = [("__name__", "orders"), ("id", &id), ("namespace", &namespace), ("pod", &pod)];
        Series::new(&labels, &[(now_ms(), 1.0)])
    };
    let response = collector.write(&Vec::from_iter((0..50 * PODS).map(series))).await?;
    response.check(400, "tenant ns-2: ")?;
    expect(&platform, "~*", &format!("count({BY_TENANT} == {PODS})"), "=47").await?;

    for (tenant, limit) in [("ns-0", "series_max"), ("ns-1", "series_per_metric_max"), ("ns-3", "")] {
        let label = format!("tenant={tenant:?}");
        let stored = metric(&platform, &["saturn_tenant_samples_total", &label]).await?;
        let rejected = metric(&platform, &["saturn_tenant_refused_samples_total", &label, limit]).await?;
        ensure!(stored + rejected == PODS as f64, "{tenant}: {stored} stored and {rejected} rejected");
        ensure!((rejected == 0.0) == limit.is_empty(), "{tenant}: {rejected} rejected");
        expect(&platform, tenant, "sum(orders)", &format!("={stored}")).await?;
    }

    // Each of 8 shards has three replicas, which get it again with labels. A batch for each tenant makes 2,300.
    let batches = metric(&platform, &["_append_batches_total"]).await?;
    ensure!((24.0..500.0).contains(&batches), "{batches} batches");
    cluster.finish().await
}

#[tokio::test]
async fn an_ha_pair_is_deduplicated_in_all_tenants_by_the_settings_of_its_own() -> Result<()> {
    let mut cluster = authenticated_cluster(3).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let collector = client(&cluster, 0, &create(&cluster, &MAPPING)?);
    let platform = client(&cluster, 1, &create(&cluster, &["--scope=read", "--all-tenants"])?);
    set_ingest(&cluster, "home", "ha_pairs: {replica_label: server}")?;
    set_ingest(&cluster, "ns-c", "metric_relabel_configs: [{target_label: team, replacement: c}]")?;

    let start_ms = now_ms() - 200_000;
    let scrape = async |server: &str, number: i64, namespaces: &[&str]| {
        let time_ms = start_ms + number * 10_000 + i64::from(server == "standby") * 1000;
        let series = |namespace: &&str| {
            let labels =
                [("__name__", "orders"), ("cluster", "x"), ("namespace", namespace), ("server", server)];
            Series::new(&labels, &[(time_ms, 1.0)])
        };
        collector.write(&Vec::from_iter(namespaces.iter().map(series))).await?.check(204, "")
    };
    for number in 0..12 {
        // The elected server misses two scrapes of one namespace.
        let seen: &[&str] = if (5..7).contains(&number) { &["a", "c"] } else { &["a", "b", "c"] };
        scrape("elected", number, seen).await?;
        if number < 10 {
            scrape("standby", number, &["a", "b", "c"]).await?;
        }
    }
    let samples = "count_over_time(orders[1h])";
    expect(&platform, "~*", samples, "ns-a=12 ns-b=12 ns-c=12").await?;

    // A new leader must find the stored samples in each tenant.
    cluster.kill9_all()?;
    cluster.restart_all().await?;
    scrape("standby", 10, &["a", "b", "c"]).await?;
    for number in 12..17 {
        scrape("elected", number, &["a", "b", "c"]).await?;
    }
    scrape("standby", 11, &["a", "b", "c"]).await?;
    expect(&platform, "~*", samples, "ns-a=17 ns-b=17 ns-c=17").await?;
    expect(&platform, "~*", r#"orders{team="c"}"#, "ns-c=1").await?;
    cluster.finish().await
}

#[tokio::test]
async fn the_invalid_series_of_one_tenant_cost_no_other_its_samples() -> Result<()> {
    let cluster = authenticated_cluster(1).await?;
    let collector = client(&cluster, 0, &create(&cluster, &MAPPING)?);
    let platform = client(&cluster, 0, &create(&cluster, &["--scope=read", "--all-tenants"])?);

    let replica = "r".repeat(300);
    let series = [("a", ""), ("b", &replica), ("c", "")].map(|(namespace, replica)| {
        let labels =
            [("__name__", "orders"), ("__replica__", replica), ("cluster", "x"), ("namespace", namespace)];
        Series::new(&labels, &[(now_ms(), 1.0)])
    });
    collector.write(&series).await?.check(400, "tenant ns-b: too many HA clusters")?;

    let text = format!(
        "orders{{namespace=\"d\"}} 1\norders{{namespace=\"b\",cluster=\"x\",__replica__={replica:?}}} 1\n"
    );
    let request = collector.request("POST", "/api/v1/import/prometheus")?.body(text);
    collector.send(request).await?.check(400, "tenant ns-b: too many HA clusters")?;
    expect(&platform, "~*", BY_TENANT, "ns-a=1 ns-c=1 ns-d=1").await?;
    cluster.finish().await
}

#[tokio::test]
async fn new_tenants_are_admitted_and_limited_while_their_directory_is_down() -> Result<()> {
    let extra_args = ["--cluster.replication-factor=1", "--web.enable-admin-api"].map(String::from).into();
    let options = ClusterOptions { nodes: 3, with_secret: true, extra_args, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let key = create(&cluster, &MAPPING)?;
    cluster.saturnctl(0, &["key", "set", id(&key)?, "tenants_max=10"])?;
    let directory = shard_leaders(&cluster, 0).await?[0];
    let collector = client(&cluster, (directory + 1) % 3, &key);
    cluster.kill9(directory)?;

    let mut stored = Vec::new();
    for number in 0..10 {
        let response = write(&collector, &[&number.to_string()]).await?;
        match response.check(204, "") {
            Ok(()) => stored.push(format!("ns-{number}=1")),
            Err(_) => response.check(503, "quorum")?,
        }
    }
    ensure!(!stored.is_empty(), "the other shards take no new tenants");
    write(&collector, &["10"]).await?.check(400, "cannot create tenant ns-10")?;

    cluster.restart(directory).await?;
    expect(&Endpoint::plain(&cluster.url(directory)), "~ns-*", BY_TENANT, &stored.join(" ")).await?;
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

    // A recorded series matches its source, and the limits of a team do not apply.
    cluster.saturnctl(0, &["tenant", "set", "--tenant=team-a", "query_series_max=1"])?;
    write(&cluster.endpoint(0, "team-a"), &["a1", "a2"]).await?.check(204, "")?;
    write(&cluster.endpoint(0, "team-b"), &["b"]).await?.check(204, "")?;
    let merged = "name: m\ninterval: 1s\nsource_tenants: [platform, ~team-*]\nmerge_tenants: True\n\
                  rules: [{record: twice, expr: 2 * orders}, {record: ratio, expr: twice / orders}]";
    set_rules(&platform, "n", merged).await?;
    expect(&Endpoint::plain(&cluster.url(0)), "platform", "ratio", "=2 =2 =2").await?;
    cluster.finish().await
}

#[tokio::test]
async fn merged_tenants_count_a_series_once_that_has_moved_between_them() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    cluster.saturnctl(0, &["tenant", "rule-sources", "home", "--add=~ns-*"])?;
    let start_ms = now_ms() - 30_000;
    for (tenant, namespace, offset_ms, value) in [
        ("home", "a", 0, 1.0),
        ("ns-a", "a", 29_000, 2.0),
        ("home", "", 29_000, 4.0),
        ("ns-b", "b", 29_000, 8.0),
    ] {
        let series = |pod: usize| {
            let labels = [("__name__", "orders"), ("namespace", namespace), ("pod", &pod.to_string())];
            Series::new(&labels, &[(start_ms + offset_ms, value)])
        };
        cluster.endpoint(0, tenant).write(&Vec::from_iter((0..100).map(series))).await?.check(204, "")?;
    }

    let rules = [
        ("latest", "sum(orders)", "=1400"),
        ("old", "count(orders == 1) or vector(0)", "=0"),
        ("changed", "sum(changes(orders[1h]))", "=100"),
        ("rows", "count_over_time(orders{pod=\"0\"}[1h])", "=1 =1 =2"),
    ];
    let group = serde_json::json!({
        "name": "g", "interval": "1s", "source_tenants": ["home", "~ns-*"], "merge_tenants": true,
        "rules": rules.map(|(name, query, _)| serde_json::json!({"record": name, "expr": query})),
    });
    set_rules(&cluster.endpoint(0, "home"), "n", &group.to_string()).await?;
    for (name, _, expected) in rules {
        expect(&Endpoint::plain(&cluster.url(0)), "home", name, expected).await?;
    }
    cluster.finish().await
}

#[tokio::test]
async fn patterns_find_a_restored_tenant() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let extra_args =
        vec![format!("--archive.url={}", archive.path().display()), "--web.enable-admin-api".into()];
    let options = || ClusterOptions { nodes: 1, extra_args: extra_args.clone(), ..ClusterOptions::default() };
    let lost = Cluster::start_with(options()).await?;
    let old = Series::new(&[("__name__", "orders")], &[(now_ms() - 3 * 86_400_000, 1.0)]);
    lost.endpoint(0, "ns-old").write(&[old]).await?.check(204, "")?;
    lost.saturnctl(0, &["archive", "save", "--all"])?;
    lost.finish().await?;

    let mut cluster = Cluster::start_with(options()).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let platform = Endpoint::plain(&cluster.url(0));
    write(&cluster.endpoint(0, "ns-new"), &[""]).await?.check(204, "")?;
    expect(&platform, "~ns-*", "count_over_time(orders[5d])", "ns-new=1").await?;

    cluster.saturnctl(0, &["archive", "restore", "--yes"])?;
    expect(&platform, "~ns-*", "count_over_time(orders[5d])", "ns-new=1 ns-old=1").await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_collector_keeps_its_samples_while_its_tenants_are_in_another_region() -> Result<()> {
    let extra_args = vec!["--cluster.region=eu".to_owned()];
    let mut eu =
        Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;
    let mut us = crate::regions::start_standby(&eu).await?;
    eu.tolerate(LogTolerance::Warnings);
    us.tolerate(LogTolerance::Warnings);
    us.saturnctl(0, &["region", "replicate", "promoted", "--to", "eu"])?;
    let key = create(&us, &["--scope=write", "--all-tenants", "--tenant-label=namespace"])?;

    for (home, namespace, status) in
        [("replicated", "a", 503), ("promoted", "replicated", 503), ("local", "replicated", 400)]
    {
        let collector = us.endpoint(0, home).with_key(&key);
        eventually(home, LIMIT, async || {
            write(&collector, &[namespace]).await?.check(status, "standby").map(Some)
        })
        .await?;
    }
    us.finish().await?;
    eu.finish().await
}
