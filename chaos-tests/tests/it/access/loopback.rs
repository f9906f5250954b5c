//! Tests that a node on a loopback address trusts neither the pages of other sites nor its tenants' webhooks,
//! and that it keeps secrets out of its audit log and status.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually};
use saturn_proto::operator::{LOOPBACK_SECRET, authorization};
use serde_json::json;

use super::keys;
use crate::alerting::{WebhookReceiver, configure};

const LIMIT: Duration = Duration::from_secs(60);

async fn restart_with(cluster: &mut Cluster, args: &[&str]) -> Result<()> {
    cluster.terminate(0).await?;
    args.iter().for_each(|arg| cluster.add_arg(0, (*arg).to_owned()));
    cluster.restart(0).await
}

#[tokio::test]
async fn other_sites_are_rejected_until_they_are_allowed() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let page = cluster.endpoint(0, "shop").with_header("Origin", "http://app.example.com");
    let rebound = cluster.endpoint(0, "shop").with_header("Host", "saturn.example.com");
    let write =
        async |endpoint: &Endpoint| endpoint.send(endpoint.request("POST", "/write")?.body("m v=1")).await;
    write(&page).await?.check(403, "--http.allowed-origins")?;
    page.post_json("/api/v1/dashboards", &json!({"title": "a"}))
        .await?
        .check(403, "err-saturn-foreign-site")?;
    rebound.get("/api/v1/labels", &[]).await?.check(403, "--http.allowed-hosts")?;
    write(&cluster.endpoint(0, "shop").with_header("Origin", &cluster.url(0))).await?.check(204, "")?;
    let doctor = cluster.doctor(0)?;
    ensure!(
        doctor.contains("http://app.example.com") && doctor.contains("change --http.allowed-hosts"),
        "{doctor}"
    );

    ensure!(cors_origin(&page, "GET").await?.is_none() && cors_origin(&page, "OPTIONS").await?.is_none());

    let allowed = [
        "--http.allowed-origins=http://app.example.com",
        "--http.allowed-hosts=saturn.example.com",
        r"--web.cors.origin=http://(app|reader)\.example\.com",
    ];
    restart_with(&mut cluster, &allowed).await?;
    write(&page).await?.check(204, "")?;
    rebound.get("/api/v1/labels", &[]).await?.check(200, "")?;
    let reader = cluster.endpoint(0, "shop").with_header("Origin", "http://reader.example.com");
    let other = cluster.endpoint(0, "shop").with_header("Origin", "http://app.example.com.other.test");
    for method in ["OPTIONS", "GET"] {
        ensure!(cors_origin(&reader, method).await?.as_deref() == Some("http://reader.example.com"));
        ensure!(cors_origin(&other, method).await?.is_none());
    }
    write(&reader).await?.check(403, "--http.allowed-origins")?;
    cluster.finish().await
}

#[tokio::test]
async fn the_visitors_of_a_proxy_need_a_key_once_the_cluster_has_one() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let visitor =
        |cluster: &Cluster| cluster.endpoint(0, "shop").with_header("X-Forwarded-For", "203.0.113.7");
    let labels =
        async |endpoint: Endpoint, status| endpoint.get("/api/v1/labels", &[]).await?.check(status, "");
    labels(visitor(&cluster), 200).await?;
    let as_operator = visitor(&cluster).with_header("Authorization", &authorization(LOOPBACK_SECRET));
    ensure!(as_operator.get("/api/v1/admin/keys", &[]).await?.status == 401, "the default secret is public");

    let key = keys::create(&cluster, &["--scope", "read", "--tenant", "shop"])?;
    labels(visitor(&cluster), 401).await?;
    labels(visitor(&cluster).with_header("Authorization", "Basic c2hvcDo="), 401).await?;
    labels(visitor(&cluster).with_key(&key), 200).await?;
    labels(cluster.endpoint(0, "shop"), 200).await?;
    cluster.saturnctl(0, &["key", "revoke", keys::id(&key)?])?;
    labels(visitor(&cluster), 401).await?;

    restart_with(&mut cluster, &["--http.allow-anonymous"]).await?;
    labels(visitor(&cluster), 200).await?;
    cluster.finish().await
}

/// Returns the origin that may read a response, after checking the other CORS headers.
async fn cors_origin(page: &Endpoint, method: &str) -> Result<Option<String>> {
    let request = page.request(method, "/api/v1/labels")?.header("Access-Control-Request-Method", "GET");
    let response = request.send().await?;
    let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
    let Some(origin) = header("access-control-allow-origin") else { return Ok(None) };
    let allowed = header("access-control-allow-headers").unwrap_or_default();
    ensure!(response.status() == 200 && header("access-control-allow-credentials").is_none(), "{response:?}");
    ensure!(method == "GET" || (allowed.contains("authorization") && allowed.contains("x-scope-orgid")));
    Ok(Some(origin.to_owned()))
}

/// Routes a tenant's alerts to a webhook, and posts an alert.
async fn notify(endpoint: &Endpoint, url: &str) -> Result<()> {
    let route = json!({"receiver": "hook", "group_wait": "0s"});
    let config = json!({"route": route, "receivers": [{"name": "hook", "webhook_configs": [{"url": url}]}]});
    configure(endpoint, &config.to_string()).await?;
    endpoint.post_json("/api/v2/alerts", &json!([{"labels": {"alertname": "A"}}])).await?.check(200, "")
}

async fn wait_for_history(endpoint: &Endpoint, text: &str) -> Result<()> {
    eventually(text, LIMIT, async || {
        endpoint.get("/api/v1/alerts/history", &[]).await?.check(200, text).map(Some)
    })
    .await
}

#[tokio::test]
async fn node_with_a_secret_notifies_private_addresses_only_if_configured_and_never_itself() -> Result<()> {
    let options = ClusterOptions { nodes: 1, with_secret: true, ..ClusterOptions::default() };
    let (mut cluster, webhook) = (Cluster::start_with(options).await?, WebhookReceiver::start().await?);
    cluster.tolerate(LogTolerance::Warnings);
    notify(&cluster.endpoint(0, "blocked"), &webhook.url).await?;
    wait_for_history(&cluster.endpoint(0, "blocked"), "err-saturn-receiver-private-address").await?;
    ensure!(
        webhook.received().is_empty() && cluster.doctor(0)?.contains("change --alerting.private-networks")
    );

    restart_with(&mut cluster, &["--alerting.private-networks=127.0.0.0/8"]).await?;
    notify(&cluster.endpoint(0, "allowed"), &webhook.url).await?;
    eventually("the webhook is called", LIMIT, async || Ok(webhook.received().pop())).await?;
    for host in ["127.0.0.1", "localhost"] {
        let endpoint = cluster.endpoint(0, host);
        notify(&endpoint, &format!("{}/-/healthy", cluster.url(0).replace("127.0.0.1", host))).await?;
        wait_for_history(&endpoint, "is an address of this Saturn node").await?;
    }
    cluster.finish().await
}

#[tokio::test]
async fn secrets_reach_neither_the_audit_log_nor_the_status() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (endpoint, url) = (cluster.endpoint(0, "shop"), "https://example.com");
    let oauth2 = json!({
        "client_id": "client", "client_secret": "hidden", "token_url": url, "endpoint_params": {"key": "hidden"},
        "proxy_url": "http://user:hidden@example.com", "proxy_connect_header": {"A": ["hidden"]},
    });
    let http = json!({"oauth2": oauth2, "http_headers": {"X-Token": {"values": ["hidden"]}}});
    let hook = json!({"url": format!("{url}/hidden"), "http_config": http});
    let config = json!({"route": {"receiver": "r"}, "receivers": [{"name": "r", "webhook_configs": [hook]}]});
    // This is curl's default content type.
    let request = endpoint
        .request("POST", "/am/api/v1/alerts")?
        .header("content-type", "application/x-www-form-urlencoded");
    endpoint
        .send(request.body(json!({"alertmanager_config": config.to_string()}).to_string()))
        .await?
        .check(201, "")?;
    let status = endpoint.get("/api/v2/status", &[]).await?;
    ensure!(status.text.contains("client") && !status.text.contains("hidden"), "{status:?}");
    let file =
        std::fs::read_dir(cluster.nodes()[0].data_dir.join("audit"))?.next().context("an audit log")??;
    let log = std::fs::read_to_string(file.path())?;
    ensure!(log.contains("POST /am/api/v1/alerts") && !log.contains("hidden"), "{log}");
    cluster.finish().await
}

mod system {
    use super::*;

    #[tokio::test]
    async fn http2_accepts_the_same_long_urls_as_http1() -> Result<()> {
        let cluster = Cluster::start(1).await?;
        let url = format!("{}/api/v1/labels?padding={}", cluster.url(0), "x".repeat(30_000));
        for version in ["--http1.1", "--http2-prior-knowledge"] {
            let output = std::process::Command::new("curl")
                .args(["--silent", "--noproxy", "*", version, &url])
                .output()?;
            ensure!(String::from_utf8_lossy(&output.stdout).contains("success"), "{version}: {output:?}");
        }
        cluster.finish().await
    }
}
