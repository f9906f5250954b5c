//! Rejected samples, expiring keys, expensive queries and the audit log.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, Endpoint, LogTolerance, eventually, now_ms};
use serde_json::Value;

use crate::access::keys::{authenticated_cluster, create, id};

const LIMIT: Duration = Duration::from_secs(30);
const REJECTIONS: &str = "/api/v1/rejections";
const ALL_REJECTIONS: &str = "/api/v1/status/rejections";

fn client(cluster: &Cluster, node: usize, key: &str) -> Endpoint {
    Endpoint::plain(&cluster.url(node)).with_key(key)
}

fn series(labels: &[(&str, &str)], offset_ms: i64) -> Series {
    Series::new(&[&[("__name__", "orders")], labels].concat(), &[(now_ms() + offset_ms, 1.0)])
}

/// One line for each record: the tenant, the reason, the requests and the samples.
async fn rejections(reader: &Endpoint, path: &str) -> Result<BTreeSet<String>> {
    let report = reader.data(path, &[]).await?;
    let line = |one: &Value| {
        let [tenant, reason] = ["tenant", "reason"].map(|name| one[name].as_str().unwrap_or("-"));
        format!("{tenant} {reason} {} {}", one["requests"], one["samples"])
    };
    Ok(report["rejections"].as_array().context("a list")?.iter().map(line).collect())
}

fn lines(all: &[&str]) -> BTreeSet<String> {
    all.iter().map(|line| (*line).to_owned()).collect()
}

#[tokio::test]
async fn the_records_of_all_nodes_are_merged_and_a_missing_node_is_named() -> Result<()> {
    let mut cluster = authenticated_cluster(3).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let key = create(&cluster, &["--scope=write", "--scope=read", "--tenant=shop"])?;
    let admin = client(&cluster, 0, &create(&cluster, &["--scope=read", "--scope=admin", "--all-tenants"])?);
    cluster.saturnctl(1, &["tenant", "set", "--tenant=shop", "past_max=1h", "labels_per_series_max=2"])?;

    for node in 0..3 {
        let shop = client(&cluster, node, &key);
        let batch = [series(&[], 0), series(&[], -7_200_000), series(&[("a", "1"), ("b", "2")], 0)];
        shop.write(&batch).await?.check(400, "2 samples")?;
        shop.query("sum(orders)", now_ms()).await?;
    }
    let shop = client(&cluster, 0, &key);
    for path in ["/write", "/api/v1/import", "/api/v1/import/prometheus"] {
        shop.send(shop.request("POST", path)?.body("{not a sample\n")).await?.check(400, "")?;
    }
    shop.write_body("not snappy").await?.check(400, "")?;

    let expected = [
        "shop past_max 3 3",
        "shop labels_per_series_max 3 3",
        "shop invalid_sample 3 3",
        "shop invalid_request 1 0",
    ];
    let found = rejections(&shop, REJECTIONS).await?;
    ensure!(found == lines(&expected), "{found:?}");
    let counter = "saturn_tenant_rejected_samples_total{tenant=\"shop\",reason=\"past_max\"} 1";
    admin.get("/metrics", &[]).await?.check(200, counter)?;
    let text = cluster.saturnctl(2, &["tenant", "rejections", "shop"])?;
    for part in ["(a test)", "raise labels_per_series_max", "a=\"1\", b=\"2\"}: series has 3 labels"] {
        ensure!(text.contains(part), "{part} is not in:\n{text}");
    }

    let top = cluster.saturnctl(2, &["query", "top", "--tenant=shop", "--sort=count", "-o=json"])?;
    let top = &serde_json::from_str::<Value>(&top)?["queries"][0];
    ensure!(top["query"] == "sum(orders)" && top["count"] == 3 && top["samples"] == 3, "{top}");
    let audit = cluster.saturnctl(2, &["audit", "search", "--tenant=shop", "--actor=operator"])?;
    let rows: Vec<&str> = audit.lines().skip(1).collect();
    ensure!(rows.len() == 2 && rows[0].contains("set=past_max=1h") && rows[1].contains("/keys"), "{audit}");
    admin.get("/api/v1/admin/audit", &[("limit", "1")]).await?.check(200, "\"isTruncated\":true")?;
    shop.get("/api/v1/admin/audit", &[]).await?.check(403, "")?;

    cluster.kill9(2)?;
    for path in [ALL_REJECTIONS, "/api/v1/status/query_costs", "/api/v1/admin/audit"] {
        let response = admin.get(path, &[]).await?;
        response.check(200, "\"missingNodes\":[\"node-3\"]")?;
        response.check(200, "of node node-3 are missing")?;
    }
    Ok(())
}

#[tokio::test]
async fn a_denied_write_counts_only_for_its_own_key_and_tenant() -> Result<()> {
    let mut cluster = authenticated_cluster(1).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let with = |args: &[&str]| anyhow::Ok(client(&cluster, 0, &create(&cluster, args)?));
    let expired = create(&cluster, &["--scope=write", "--tenant=shop", "--expires=1ms"])?;
    let revoked = create(&cluster, &["--scope=write", "--all-tenants"])?;
    let expiring = create(&cluster, &["--scope=write", "--tenant=shop", "--expires=3d"])?;
    let (reader, operator) =
        (with(&["--scope=read", "--tenant=shop"])?, with(&["--scope=read", "--all-tenants"])?);
    let write = async |key: &str, tenant: &str, status| {
        let sender = client(&cluster, 0, key).with_header("X-Scope-OrgID", tenant);
        sender.write(&[series(&[], 0)]).await?.check(status, "")
    };

    cluster.saturnctl(0, &["tenant", "set", "--tenant=bank", "series_max=0"])?;
    write(&revoked, "bank", 400).await?;
    cluster.saturnctl(0, &["key", "revoke", id(&revoked)?])?;
    write(&revoked, "bank", 401).await?;
    write(&revoked, "invented", 401).await?;
    write(&expired, "bank", 401).await?;
    write(&expiring, "bank", 403).await?;
    write(&format!("saturn_{}_guess", id(&expired)?), "shop", 401).await?;
    reader.write(&[series(&[], 0)]).await?.check(403, "")?;
    let collector = with(&["--scope=write", "--tenant=home", "--tenant=shop", "--tenant-label=team"])?;
    let batch = [series(&[("team", "shop")], 7_200_000), series(&[("team", "bank")], 0)];
    let collector = collector.with_header("X-Scope-OrgID", "home");
    collector.write(&batch).await?.check(400, "")?;
    let unreadable = collector.request("POST", "/api/v1/import/prometheus")?.body("m{team=\"shop\" 1\n");
    collector.send(unreadable).await?.check(400, "")?;

    let own = [
        "shop key_expired 1 0",
        "shop tenant_forbidden 1 0",
        "shop permission_denied 1 0",
        "shop future_max 1 1",
    ];
    let others = [
        "bank series_max 1 1",
        "bank key_revoked 1 0",
        "home tenant_label 1 1",
        "- invalid_sample 1 1",
        "- key_revoked 1 0",
        "- unauthenticated 1 0",
    ];
    let found = (rejections(&reader, REJECTIONS).await?, rejections(&operator, ALL_REJECTIONS).await?);
    ensure!(found == (lines(&own), lines(&[&own[..], &others].concat())), "{found:?}");
    reader.get(ALL_REJECTIONS, &[]).await?.check(403, "")?;
    let restricted = with(&["--scope=read", "--tenant=shop", "--selector={team=\"a\"}"])?;
    restricted.get(REJECTIONS, &[]).await?.check(403, "restricted to some series")?;

    let metric = format!("saturn_api_key_expiry_timestamp_seconds{{key=\"{}\"", id(&expiring)?);
    operator.get("/metrics", &[]).await?.check(200, &metric)?;
    let doctor =
        eventually("doctor finds no failure", LIMIT, async || cluster.saturnctl(0, &["doctor"]).map(Some))
            .await?;
    for (key, part) in [(&expiring, "and is in use"), (&expired, "but is still used")] {
        let id = id(key)?;
        ensure!(doctor.lines().any(|line| line.contains(id) && line.contains(part)), "{doctor}");
    }
    cluster.finish().await
}

#[tokio::test]
async fn a_conditional_change_does_not_overwrite_another() -> Result<()> {
    let cluster = authenticated_cluster(1).await?;
    let admin = client(&cluster, 0, &create(&cluster, &["--scope=admin", "--all-tenants"])?);
    let post = async |path: &str, form: &[(&str, &str)]| {
        let form = Vec::from_iter(form.iter().map(|(name, value)| (*name, (*value).to_owned())));
        admin.post_form(&format!("/api/v1/admin/{path}"), &form).await
    };
    let rule =
        |action| format!("metric_relabel_configs: [{{source_labels: [a], regex: b, action: {action}}}]");
    let (drop, keep) = (rule("drop"), rule("keep"));

    for (path, change, values, condition) in [
        ("tenants/shop", "set", ["series_max=1", "series_max=2"], ("expect", "series_max=5000000")),
        ("ingest/shop", "text", [&drop[..], &keep[..]], ("expect_text", "")),
        ("blocked_queries/add?query=up", "reason", ["mine", "yours"], ("expect_reason", "")),
    ] {
        let [first, second] = values.map(|value| [(change, value), condition]);
        let (first, second) = tokio::try_join!(post(path, &first), post(path, &second))?;
        let (saved, refused) = if first.status == 200 { (first, second) } else { (second, first) };
        saved.check(200, "")?;
        refused.check(409, "err-saturn-setting-changed")?;
    }
    post("tenants/shop", &[("set", "series_max=3"), ("expect", "series=1")])
        .await?
        .check(400, "unknown setting")?;
    post("tenants/shop", &[("set", "series_max=3")]).await?.check(200, "")?;
    cluster.finish().await
}
