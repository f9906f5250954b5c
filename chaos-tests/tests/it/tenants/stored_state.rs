//! Tests the limits on a tenant's rules, dashboards, alerts, silences and annotations, and the replication of
//! a shard that holds many of them.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::placement::shard_leaders;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, Faults, HttpResponse, LogTolerance, eventually, now_ms,
};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(90);
const FAR: &str = "2999-01-01T00:00:00Z";
const KINDS: [&str; 5] = ["rules", "dashboards", "alerts", "silences", "annotations"];

async fn cluster_with_one_shard(nodes: usize) -> Result<Cluster> {
    let extra_args = vec!["--cluster.shards=1".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes, extra_args, ..ClusterOptions::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    Ok(cluster)
}

fn alert(name: &str, text: &str) -> Value {
    json!({"labels": {"alertname": name}, "annotations": {"text": text}, "endsAt": FAR})
}

/// Stores one entry of a kind, with 900 bytes that do not compress well.
pub(super) async fn store(endpoint: &Endpoint, kind: &str, number: u64) -> Result<HttpResponse> {
    let (name, mut random) = (format!("entry{number}"), fastrand::Rng::with_seed(number));
    let text: String = (0..900).map(|_| random.alphanumeric()).collect();
    let matchers = [json!({"name": "a", "value": name, "isRegex": false})];
    let (path, body) = match kind {
        "rules" => (
            "/config/v1/rules/ns",
            json!({"name": name, "interval": "1h", "rules": [{"record": "a", "expr": "1", "labels": {"a": text}}]}),
        ),
        "dashboards" => ("/api/v1/dashboards", json!({"uid": name, "title": name, "description": text})),
        "alerts" => ("/api/v2/alerts", json!([alert(&name, &text)])),
        "silences" => (
            "/api/v2/silences",
            json!({"matchers": matchers, "startsAt": "2020-01-01T00:00:00Z", "endsAt": FAR, "createdBy": "a", "comment": text}),
        ),
        _ => return endpoint.post_form("/api/v1/annotations", &[("text", name + &text)]).await,
    };
    endpoint.post_json(path, &body).await
}

async fn list(endpoint: &Endpoint, kind: &str) -> Result<HttpResponse> {
    let version = if matches!(kind, "alerts" | "silences") { 2 } else { 1 };
    endpoint.get(&format!("/api/v{version}/{kind}"), &[]).await
}

/// Stores entries until the limit rejects one. Returns their number.
async fn fill(endpoint: &Endpoint, kind: &str) -> Result<u64> {
    for number in 0..30 {
        let response = store(endpoint, kind, number).await?;
        if response.status >= 300 {
            return response.check(400, &format!("{kind}_bytes_max")).map(|()| number);
        }
    }
    bail!("no limit applies")
}

/// Deletes all entries of a kind.
async fn clear(endpoint: &Endpoint, kind: &str, count: u64) -> Result<()> {
    let paths: Vec<String> = match kind {
        "rules" => vec!["/config/v1/rules/ns".to_owned()],
        "dashboards" => (0..count).map(|number| format!("/api/v1/dashboards/entry{number}")).collect(),
        "annotations" => vec![format!("/api/v1/annotations?start=0&end={}", now_ms() / 1000 + 60)],
        "silences" => {
            let silences: Vec<Value> = serde_json::from_str(&list(endpoint, kind).await?.text)?;
            silences
                .iter()
                .filter_map(|one| Some(format!("/api/v2/silence/{}", one["id"].as_str()?)))
                .collect()
        }
        _ => {
            let resolved = |number| json!({"labels": {"alertname": format!("entry{number}")}, "endsAt": jiff::Timestamp::now().to_string()});
            return endpoint
                .post_json("/api/v2/alerts", &(0..count).map(resolved).collect())
                .await?
                .check(200, "");
        }
    };
    for path in paths {
        let response = endpoint.delete(&path).await?;
        ensure!(response.status < 300, "{path}: {response:?}");
    }
    Ok(())
}

#[tokio::test]
async fn each_kind_has_a_limit_per_tenant_and_deleting_frees_space() -> Result<()> {
    let mut cluster = cluster_with_one_shard(1).await?;
    let (noisy, quiet) = (cluster.endpoint(0, "noisy"), cluster.endpoint(0, "quiet"));
    let set = |cluster: &Cluster, bytes: usize| {
        let settings = KINDS.map(|kind| format!("{kind}_bytes_max={bytes}"));
        let args =
            ["tenant", "set", "--tenant", "noisy"].into_iter().chain(settings.iter().map(String::as_str));
        cluster.saturnctl(0, &args.collect::<Vec<_>>())
    };
    set(&cluster, 10_000)?;
    let mut counts = Vec::new();
    for kind in KINDS {
        counts.push(fill(&noisy, kind).await.context(kind)?);
        ensure!(store(&quiet, kind, 0).await?.status < 300, "{kind} of the other tenant");
        ensure!(cluster.doctor(0)?.contains(&format!("change {kind}_bytes_max")));
    }
    ensure!(counts.iter().all(|count| *count >= 4), "{counts:?}");
    // Entries above a lowered limit stay readable, also for a new leader.
    set(&cluster, 5000)?;
    cluster.terminate(0).await?;
    cluster.restart(0).await?;
    for (kind, count) in KINDS.into_iter().zip(counts) {
        let last = format!("entry{}", count - 1);
        eventually(kind, LIMIT, async || list(&noisy, kind).await?.check(200, &last).map(Some)).await?;
        store(&noisy, kind, 100).await?.check(400, "err-saturn-stored-state-limit").context(kind)?;
        clear(&noisy, kind, count).await.context(kind)?;
        let response = store(&noisy, kind, 100).await?;
        ensure!(response.status < 300, "{kind} after the deletion: {response:?}");
    }
    let deleted =
        cluster.saturnctl(0, &["dashboard", "delete-annotations", "--tenant", "quiet", "--start", "-1h"])?;
    ensure!(deleted == "deleted 1 annotation\n", "{deleted}");
    list(&noisy, "annotations").await?.check(200, "entry100")?;
    cluster.finish().await
}

#[tokio::test]
async fn oldest_versions_make_room_for_new_ones() -> Result<()> {
    let cluster = cluster_with_one_shard(1).await?;
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "shop", "versions_bytes_max=1000"])?;
    let endpoint = cluster.endpoint(0, "shop");
    for version in 1..=15 {
        let dashboard = json!({"uid": "d", "title": format!("version {version}")});
        endpoint.post_json("/api/v1/dashboards", &dashboard).await?.check(200, "")?;
    }
    endpoint.get("/api/v1/dashboards/d", &[("version", "14")]).await?.check(200, "version 14")?;
    endpoint.get("/api/v1/dashboards/d", &[("version", "1")]).await?.check(404, "")?;
    cluster.finish().await
}

#[tokio::test]
async fn history_loses_its_oldest_events_and_new_agents_are_rejected() -> Result<()> {
    let cluster = cluster_with_one_shard(1).await?;
    cluster.saturnctl(
        0,
        &["tenant", "set", "--tenant", "shop", "history_bytes_max=4000", "agents_bytes_max=1"],
    )?;
    let endpoint = cluster.endpoint(0, "shop");
    for number in 0..10 {
        store(&endpoint, "silences", number).await?.check(200, "")?;
    }
    let history = endpoint.get("/api/v1/alerts/history", &[]).await?.text;
    ensure!(history.contains("entry9") && !history.contains("entry0"), "{history}");
    for (name, is_accepted) in [("first", true), ("second", false), ("first", true)] {
        let heartbeat = json!({"name": name, "bootId": "1", "intervalMs": 60_000});
        let response = endpoint.post_json("/api/v1/agents/heartbeat", &heartbeat).await?;
        if is_accepted { response.check(200, "")? } else { response.check(429, "agents_bytes_max")? }
    }
    cluster.finish().await
}

/// A gRPC message holds at most 64 MiB.
#[tokio::test]
async fn node_catches_up_with_a_shard_of_more_than_64_mib() -> Result<()> {
    let mut cluster = cluster_with_one_shard(3).await?;
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "large", "alerts_bytes_max=unlimited"])?;
    let leader = eventually("a leader", LIMIT, async || Ok(shard_leaders(&cluster, 0).await?.pop())).await?;
    let (behind, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.terminate(behind).await?;
    let (large, small) = (cluster.endpoint(leader, "large"), cluster.endpoint(leader, "small"));
    let post = async |endpoint: &Endpoint, alerts: Value| {
        eventually("alerts are stored", LIMIT, async || {
            endpoint.post_json("/api/v2/alerts", &alerts).await?.check(200, "").map(Some)
        })
        .await
    };
    let text = "x".repeat(1 << 16);
    for batch in 0..66 {
        post(&large, (0..16).map(|number| alert(&format!("A{batch}_{number}"), &text)).collect()).await?;
    }
    // After these entries the log is cut, so the node needs a snapshot.
    for number in 0..210 {
        post(&small, json!([alert("B", &number.to_string())])).await?;
    }
    cluster.restart(behind).await?;
    cluster.terminate(other).await?;
    post(&small, json!([alert("B", "with the node that was behind")])).await?;
    cluster.finish().await
}

#[tokio::test]
async fn voter_that_stays_behind_counts_as_missing() -> Result<()> {
    let extra_args = vec!["--cluster.shards=1".to_owned()];
    let options = ClusterOptions { nodes: 3, with_faults: true, extra_args, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Errors);
    let leader = eventually("a leader", LIMIT, async || Ok(shard_leaders(&cluster, 0).await?.pop())).await?;
    let (behind, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let (endpoint, mut number) = (cluster.endpoint(other, "shop"), 0);
    cluster.set_faults(behind, Faults { sync_ms: 15_000, ..Faults::default() })?;
    eventually("the ring status reports the voter", LIMIT, async || {
        number += 1;
        store(&endpoint, "alerts", number).await?;
        let status = endpoint.data("/api/v1/status/ring", &[]).await?;
        Ok((status["replicasWithoutState"] == 1 && status["underReplicatedShards"] == 1).then_some(()))
    })
    .await?;
    cluster.set_faults(behind, Faults::default())?;
    eventually("the voter has caught up", LIMIT, async || {
        Ok(cluster
            .saturnctl(other, &["ring", "status"])?
            .contains("All replicas of all shards are up")
            .then_some(()))
    })
    .await?;
    cluster.finish().await
}
