//! Tests of API keys: their scopes, their propagation to all nodes, and their expiry and revocation.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use reqwest::{Client, StatusCode};
use saturn_chaos_tests::remote_write::{Series, compress, encode};
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, Signal, eventually, latency, now_ms};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(30);
/// An isolated node rejects changes after this time. The default is a minute.
const CUT_OFF_AFTER: Duration = Duration::from_secs(15);

/// Starts a cluster that rejects unauthenticated clients.
pub(crate) async fn authenticated_cluster(nodes: usize) -> Result<Cluster> {
    authenticated_cluster_with(nodes, &[]).await
}

/// Starts such a cluster with shorter intervals. See `ClusterOptions`.
pub(crate) async fn authenticated_cluster_with(
    nodes: usize,
    intervals: &[(&'static str, Duration)],
) -> Result<Cluster> {
    let extra_args = vec!["--http.allow-anonymous=false".to_owned(), "--web.enable-admin-api".to_owned()];
    let options = ClusterOptions {
        nodes,
        with_secret: true,
        extra_args,
        intervals: intervals.to_vec(),
        ..ClusterOptions::default()
    };
    Cluster::start_with(options).await
}

/// Creates a key and returns it.
pub(crate) fn create(cluster: &Cluster, args: &[&str]) -> Result<String> {
    let created = cluster.saturnctl(0, &[&["key", "create", "a test"], args].concat())?;
    Ok(created.trim().to_owned())
}

pub(crate) fn id(key: &str) -> Result<&str> {
    key.split('_').nth(1).context("a key has an id")
}

/// A client that has a key.
struct KeyClient<'a> {
    cluster: &'a Cluster,
    key: String,
}

impl KeyClient<'_> {
    async fn get(&self, node: usize, path: &str) -> Result<(StatusCode, String)> {
        let request = Client::new().get(format!("{}{path}", self.cluster.url(node)));
        let reply = request.bearer_auth(&self.key).send().await?;
        Ok((reply.status(), reply.text().await?))
    }

    async fn post(&self, node: usize, path: &str) -> Result<StatusCode> {
        let request = Client::new().post(format!("{}{path}", self.cluster.url(node)));
        Ok(request.bearer_auth(&self.key).send().await?.status())
    }

    /// Writes a sample, with the key as a password, as Prometheus does.
    async fn write(&self, node: usize, metric: &str) -> Result<StatusCode> {
        let series = Series::new(&[("__name__", metric)], &[(now_ms(), 1.0)]);
        let request = Client::new().post(format!("{}/api/v1/write", self.cluster.url(node)));
        let request = request.basic_auth("", Some(&self.key)).body(compress(&encode(&[series])));
        Ok(request.send().await?.status())
    }
}

#[tokio::test]
async fn key_allows_only_its_scopes_and_tenants() -> Result<()> {
    let cluster = authenticated_cluster(1).await?;
    let holder = |args: &[&str]| anyhow::Ok(KeyClient { cluster: &cluster, key: create(&cluster, args)? });
    let writer = holder(&["--scope", "write", "--tenant", "a"])?;
    let reader = holder(&["--scope", "read", "--tenant", "a"])?;
    let both = holder(&["--scope", "read", "--tenant", "a", "--tenant", "b"])?;
    let admin = holder(&["--scope", "admin", "--all-tenants"])?;

    ensure!(writer.write(0, "mine").await? == 204);
    ensure!(reader.write(0, "mine").await? == 403);
    ensure!(reader.get(0, "/api/v1/query?query=mine").await?.1.contains("mine"));
    ensure!(writer.get(0, "/api/v1/query?query=mine").await?.0 == 403);
    // The tenant comes from the key. A path may only name the same tenant.
    ensure!(reader.get(0, "/t/a/api/v1/query?query=mine").await?.1.contains("mine"));
    ensure!(reader.get(0, "/t/b/api/v1/query?query=mine").await?.0 == 403);
    ensure!(both.get(0, "/api/v1/query?query=mine").await?.0 == 400);
    ensure!(both.get(0, "/t/b/api/v1/query?query=mine").await?.0 == 200);
    // Cluster-wide endpoints require a key for all tenants.
    for path in ["/metrics", "/api/v1/status/ring", "/api/v1/status/config", "/api/v1/admin/keys"] {
        ensure!(reader.get(0, path).await?.0 == 403, "{path}");
    }
    ensure!(admin.get(0, "/api/v1/admin/keys").await?.0 == 200);
    ensure!(admin.get(0, "/api/v1/query?query=up").await?.0 == 403);
    ensure!(reader.post(0, "/api/v1/admin/tsdb/delete_series?match[]=mine").await? == 403);
    ensure!(admin.post(0, "/t/a/api/v1/admin/tsdb/delete_series?match[]=mine").await? == 204);

    let scraper = holder(&["--scope", "metrics"])?;
    let reader_of_all = holder(&["--scope", "read", "--all-tenants"])?;
    ensure!(scraper.get(0, "/metrics").await?.0 == 200 && reader_of_all.get(0, "/metrics").await?.0 == 200);
    for path in ["/t/a/api/v1/query?query=mine", "/api/v1/status/ring"] {
        ensure!(scraper.get(0, path).await?.0 == 403, "{path}");
    }

    // A posted alert can inhibit others, so a sender of samples may post none.
    for (scope, status) in [("write", 403), ("alerts", 200), ("rules", 200)] {
        let endpoint =
            cluster.endpoint(0, "a").with_key(&create(&cluster, &["--scope", scope, "--tenant", "a"])?);
        let alerts = serde_json::json!([{"labels": {"alertname": "A"}}]);
        endpoint.post_json("/api/v2/alerts", &alerts).await?.check(status, "")?;
    }

    // A page of another site cannot use the credentials that a browser sends automatically.
    let foreign = Client::new().post(format!("{}/api/v1/admin/repair", cluster.url(0)));
    let foreign = foreign.bearer_auth(&admin.key).header("Sec-Fetch-Site", "cross-site").send().await?;
    ensure!(foreign.status() == 403);

    let mut texts = Vec::new();
    let other =
        KeyClient { cluster: &cluster, key: format!("saturn_{}_{}", id(&reader.key)?, "0".repeat(64)) };
    let none = KeyClient { cluster: &cluster, key: "saturn_00000000_".to_owned() };
    for stranger in [other, none, KeyClient { cluster: &cluster, key: "else".to_owned() }] {
        let (status, text) = stranger.get(0, "/api/v1/query?query=mine").await?;
        ensure!(status == 401, "{text}");
        texts.push(text);
    }
    texts.dedup();
    ensure!(texts.len() == 1, "the answers differ: {texts:?}");
    cluster.finish().await
}

#[tokio::test]
async fn revocation_reaches_all_nodes_and_isolated_node_rejects_changes() -> Result<()> {
    let mut cluster = authenticated_cluster_with(3, &[("key_cut_off", CUT_OFF_AFTER)]).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let writer = create(&cluster, &["--scope", "write", "--tenant", "a"])?;
    let admin = create(&cluster, &["--scope", "admin", "--scope", "read", "--all-tenants"])?;
    let status = async |cluster: &Cluster, node: usize, key: &str| {
        KeyClient { cluster, key: key.to_owned() }.write(node, "m").await
    };
    for node in 0..3 {
        ensure!(status(&cluster, node, &writer).await? == 204, "node {node} does not know a new key");
    }
    let listed: Value = serde_json::from_str(&cluster.saturnctl(2, &["-o", "json", "key", "ls"])?)?;
    let used = listed.as_array().context("a list")?.iter().filter(|key| key["lastUsed"].is_string()).count();
    ensure!(used == 1, "{listed}");

    // During the overlap, both secrets are valid.
    let renewed = cluster.saturnctl(1, &["key", "rotate", id(&writer)?, "--overlap", "3s"])?;
    let renewed = renewed.trim().to_owned();
    ensure!(status(&cluster, 2, &writer).await? == 204 && status(&cluster, 2, &renewed).await? == 204);
    eventually("the old secret ends", LIMIT, async || {
        Ok((status(&cluster, 2, &writer).await? == 401).then_some(()))
    })
    .await?;
    ensure!(status(&cluster, 2, &renewed).await? == 204);

    // The third node is suspended while the key is revoked, and learns of it as soon as it resumes.
    cluster.process(2)?.signal(Signal::Stop)?;
    cluster.saturnctl(0, &["key", "revoke", id(&renewed)?]).ok();
    for node in 0..2 {
        ensure!(status(&cluster, node, &renewed).await? == 401, "node {node} takes a revoked key");
    }
    cluster.process(2)?.signal(Signal::Continue)?;
    let resumed = Instant::now();
    eventually("the third node knows it", LIMIT, async || {
        Ok((status(&cluster, 2, &renewed).await? == 401).then_some(()))
    })
    .await?;
    latency::report("a revocation on a resumed node", resumed.elapsed());

    // An isolated node accepts writes with keys that it can verify, but no changes.
    let writer = create(&cluster, &["--scope", "write", "--tenant", "a"])?;
    cluster.kill9(0)?;
    cluster.kill9(1)?;
    // The others may have created a key, or changed its scopes.
    ensure!(status(&cluster, 2, "saturn_0_new").await? == 503 && status(&cluster, 2, &admin).await? == 503);
    let admin = KeyClient { cluster: &cluster, key: admin };
    eventually("the third node refuses changes", CUT_OFF_AFTER + Duration::from_secs(15), async || {
        let (status, text) = admin.get(2, "/api/v1/admin/keys").await?;
        Ok((status == 503 && text.contains("over a minute")).then_some(()))
    })
    .await?;
    ensure!(admin.get(2, "/api/v1/status/ring").await?.0 == 200);
    // Two of three replicas are gone, so the write has no quorum, but the key is accepted.
    ensure!(status(&cluster, 2, &writer).await? == 503, "a key that it can verify is refused");
    cluster.restart(0).await?;
    cluster.restart(1).await?;
    eventually("it takes samples again", LIMIT, async || {
        Ok((status(&cluster, 2, &writer).await? == 204).then_some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_query_reads_several_tenants_if_the_key_covers_them() -> Result<()> {
    let cluster = authenticated_cluster(1).await?;
    let now = now_ms();
    let [a, all] = [&["--tenant", "a"][..], &["--all-tenants"]]
        .map(|whose| create(&cluster, &[&["--scope", "read", "--scope", "write"], whose].concat()));
    let (a, all) = (a?, all?);
    let ask = async |key: &str, tenants: &str, path: &str| -> Result<(u16, Value)> {
        let request = Client::new().get(format!("{}{path}", cluster.url(0))).bearer_auth(key);
        let reply = request.header("X-Scope-OrgID", tenants).send().await?;
        Ok((reply.status().as_u16(), reply.json().await?))
    };
    let write = async |tenants: &str, value: f64| -> Result<u16> {
        let body = compress(&encode(&[Series::new(&[("__name__", "m")], &[(now, value)])]));
        let request = Client::new().post(format!("{}/api/v1/write", cluster.url(0))).bearer_auth(&all);
        Ok(request.header("X-Scope-OrgID", tenants).body(body).send().await?.status().as_u16())
    };
    ensure!([write("a", 1.0).await?, write("b", 2.0).await?, write("a|b", 3.0).await?] == [204, 204, 400]);

    let values = async |query: &str| -> Result<String> {
        let (_, answer) = ask(&all, "b|a", &format!("/api/v1/query?query={query}")).await?;
        let result = answer["data"]["result"].as_array().context("a result")?;
        let mut values: Vec<String> =
            result.iter().map(|series| format!("{} {}", series["metric"], series["value"][1])).collect();
        values.sort();
        Ok(values.join(", "))
    };
    let both = r#"{"__name__":"m","__tenant_id__":"a"} "1", {"__name__":"m","__tenant_id__":"b"} "2""#;
    ensure!(values("m").await? == both, "{}", values("m").await?);
    ensure!(values("sum(m)").await? == r#"{} "3""#);
    ensure!(values(r#"m{__tenant_id__!="a"}"#).await?.ends_with("\"2\""));
    for (path, wanted) in [
        ("/api/v1/labels", r#"["__name__","__tenant_id__"]"#),
        ("/api/v1/label/__tenant_id__/values", r#"["a","b"]"#),
        (
            "/api/v1/series?match[]=m",
            r#"[{"__name__":"m","__tenant_id__":"a"},{"__name__":"m","__tenant_id__":"b"}]"#,
        ),
    ] {
        let (_, answer) = ask(&all, "a|b", path).await?;
        let data = answer["data"].to_string();
        ensure!(data == wanted, "{path}: {data}");
    }
    ensure!(ask(&a, "a|b", "/api/v1/query?query=m").await?.0 == 400);
    ensure!(ask(&all, "a|b", "/api/v1/metadata").await?.0 == 200);
    ensure!(ask(&all, "a|b", "/api/v1/status/tsdb").await?.0 == 400);
    cluster.finish().await
}
