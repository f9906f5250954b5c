//! Takes every declared kind of stored entry through quotas, failover, tenant deletion and restore, and compares the
//! keys on disk with the declarations. A new kind fails here until [`REQUESTS`] creates it.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use regex::Regex;
use saturn_chaos_tests::fixture::services::{send_as_replica, send_delta};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, HttpResponse, LogTolerance, eventually, free_ports, now_ms,
};
use saturn_model::{Labels, SeriesColumns};
use saturn_proto::import::{BATCH_TYPE, DAY_MS, PROGRESS_PATH, SAMPLES_PATH};
use saturn_proto::operator::{LOOPBACK_SECRET, authorization};
use saturn_storage::{ColumnCodec, GroupLog, HistoryRecord, SourceResolution};
use serde_json::json;

use super::stored_state::store;
use crate::regions::start_standby;

/// Generated from the declarations.
const DECLARATIONS: &str = include_str!("../../../../docs/internals/stored-entries.md");
const LIMIT: Duration = Duration::from_secs(90);
const TENANT: &str = "replicated";
/// Its keys begin like those of [`TENANT`].
const NEIGHBOR: &str = "replicated2";
/// The Raft group that is not a shard.
const CLUSTER_GROUP: u32 = 0;

/// Requests that store entries, each with the setting that limits it and the status of its rejection.
const REQUESTS: [(&str, &str, u16); 10] = [
    ("alertmanager", "rules_bytes_max", 400),
    ("rules", "rules_bytes_max", 400),
    ("links", "rules_bytes_max", 400),
    ("dashboards", "dashboards_bytes_max", 400),
    ("alerts", "alerts_bytes_max", 400),
    ("silences", "silences_bytes_max", 400),
    ("annotations", "annotations_bytes_max", 400),
    ("agents", "agents_bytes_max", 429),
    ("pairs", "agents_bytes_max", 400),
    ("pushes", "pushed_bytes_max", 400),
];

async fn send(endpoint: &Endpoint, request: &str, version: u64) -> Result<HttpResponse> {
    let post =
        async |path, body: &'static str| endpoint.send(endpoint.request("POST", path)?.body(body)).await;
    match request {
        "alertmanager" => {
            // Nothing listens there, so the notifications stay pending.
            let receiver = json!({"name": "r", "webhook_configs": [{"url": format!("http://127.0.0.1:{}", free_ports(1)[0])}]});
            let config = json!({"route": {"receiver": "r", "group_wait": "0s"}, "receivers": [receiver]});
            endpoint.post_json("/am/api/v1/alerts", &json!({"alertmanager_config": config.to_string()})).await
        }
        "rules" => {
            let rules = json!([{"record": "one", "expr": format!("vector({version})")}, {"alert": "A", "expr": "vector(1)"}]);
            endpoint
                .post_json("/config/v1/rules/ns", &json!({"name": "g", "interval": "1s", "rules": rules}))
                .await
        }
        "links" => {
            post("/api/v1/link_templates", "links: [{name: Logs, url: 'https://logs.example.com/'}]").await
        }
        "agents" => {
            let heartbeat = json!({"name": "host", "bootId": "1", "intervalMs": 60_000});
            endpoint.post_json("/api/v1/agents/heartbeat", &heartbeat).await
        }
        "pairs" => send_as_replica(endpoint, "eu", 1, now_ms()).await,
        "pushes" => post("/metrics/job/backup", "backup_files 7\n").await,
        // Only a delta that arrives out of order needs the journal.
        "deltas" => send_delta(endpoint, "web", now_ms() - 60_000 * version as i64).await,
        kind => store(endpoint, kind, version).await,
    }
}

/// Imports downsampled data, and saves a checkpoint.
async fn import(endpoint: &Endpoint) -> Result<()> {
    let day = (now_ms() / DAY_MS - 3) * DAY_MS;
    let series = SeriesColumns::floats(Labels::from_pairs([("__name__", "old")])?, vec![day + 1], vec![1.0]);
    let record = HistoryRecord::encode(&mut ColumnCodec::default(), &series, SourceResolution::OneHour, "");
    let request = endpoint.request("POST", &format!("{SAMPLES_PATH}?day={day}"))?;
    endpoint.send(request.header("content-type", BATCH_TYPE).body(record)).await?.check(200, "")?;

    let progress = json!({"status": {"name": "old"}, "checkpoints": {"1": "{}"}});
    endpoint.post_json(PROGRESS_PATH, &progress).await?.check(200, "")?;
    Ok(())
}

/// Sends a sample to an aggregation rule that drops its input.
async fn aggregate(cluster: &Cluster, tenant: &str) -> Result<()> {
    let file = cluster.dir().join("ingest.yml");
    std::fs::write(&file, "aggregation: [{match: input, by: [], outputs: [sum], keep_input: false}]")?;
    cluster.saturnctl(0, &["tenant", "ingest", "--tenant", tenant, "--file", &file.display().to_string()])?;

    let sample = Series::new(&[("__name__", "input")], &[(now_ms(), 1.0)]);
    cluster.endpoint(0, tenant).write(&[sample]).await?.check(204, "")
}

async fn fill(cluster: &Cluster, tenant: &str) -> Result<()> {
    let endpoint = &cluster.endpoint(0, tenant);
    import(endpoint).await?;
    aggregate(cluster, tenant).await?;

    let requests = REQUESTS.map(|(request, ..)| (request, 1));
    for (request, version) in requests.into_iter().chain([("rules", 2), ("deltas", 1), ("deltas", 2)]) {
        let response = send(endpoint, request, version).await?;
        ensure!(response.status < 300, "{request}: {response:?}");
    }
    cluster.saturnctl(0, &["agents", "tag", "host", "role=db", "--tenant", tenant]).map(drop)
}

/// Leaves the tenant `limited` no room, and checks the rejections of all nodes.
async fn check_rejections(cluster: &Cluster) -> Result<()> {
    let settings = BTreeSet::from(REQUESTS.map(|(_, setting, _)| format!("{setting}=0")));
    let command =
        ["tenant", "set", "--tenant", "limited"].into_iter().chain(settings.iter().map(String::as_str));
    cluster.saturnctl(0, &command.collect::<Vec<_>>())?;

    for endpoint in (0..cluster.size()).map(|node| cluster.endpoint(node, "limited")) {
        for (request, setting, status) in REQUESTS {
            send(&endpoint, request, 1).await?.check(status, setting).context(request)?;
        }
    }
    Ok(())
}

struct Family {
    pattern: &'static str,
    keys: Regex,
    quota: &'static str,
    backup: &'static str,
    standby: &'static str,
}

fn families() -> Vec<Family> {
    let parse = |row: &'static str| {
        let cells: Vec<_> = row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect();
        let keys = regex::escape(cells[1])
            .replace(r"\*\*", ".*")
            .replace(r"\*", "[^/]*")
            .replace("TENANT", "([^/]+)");
        let keys = Regex::new(&format!("(?s)^{keys}$")).expect("it is escaped");
        Family { pattern: cells[1], keys, quota: cells[2], backup: cells[3], standby: cells[4] }
    };
    DECLARATIONS.lines().filter(|line| line.starts_with("| `")).map(parse).collect()
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let output = Command::new("cp").arg("-rT").args([from, to]).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// The patterns of the keys of a tenant, and of those without one. Fails if any key is undeclared.
fn stored(cluster: &Cluster, tenant: &str, families: &[Family]) -> Result<BTreeSet<&'static str>> {
    let dir = tempfile::tempdir()?;
    copy(&cluster.nodes()[0].data_dir.join("raft"), dir.path())?;

    let log = GroupLog::open(dir.path(), &Default::default())?;
    let shards = log.groups()?.into_iter().filter(|group| *group != CLUSTER_GROUP);
    let entries: Vec<_> = shards.map(|group| log.store_entries(group, &[])).collect::<Result<_, _>>()?;

    let mut patterns = BTreeSet::new();
    for (key, _) in entries.concat() {
        let key = String::from_utf8_lossy(&key);
        let found = families.iter().find_map(|family| Some((family, family.keys.captures(&key)?)));
        let (family, captures) = found.unwrap_or_else(|| panic!("{key} is not declared"));
        if captures.get(1).is_none_or(|owner| owner.as_str() == tenant) {
            patterns.insert(family.pattern);
        }
    }
    Ok(patterns)
}

/// Waits until a tenant has entries of the families for which `expected` is true, and none of those for which it is false.
async fn expect(
    step: &str,
    cluster: &Cluster,
    tenant: &str,
    expected: impl Fn(&Family) -> Option<bool>,
) -> Result<()> {
    let families = families();
    ensure!(families.iter().any(|family| expected(family).is_some()), "{step} checks nothing");
    eventually(step, LIMIT, async || {
        let stored = stored(cluster, tenant, &families)?;
        let is_wrong = |family: &&Family| expected(family) == Some(!stored.contains(family.pattern));
        let wrong: Vec<_> = families.iter().filter(is_wrong).map(|family| family.pattern).collect();
        ensure!(wrong.is_empty(), "wrong: {wrong:?}; stored: {stored:?}");
        Ok(Some(()))
    })
    .await
}

async fn start(archive: &Path) -> Result<Cluster> {
    let flags = [
        "--cluster.shards=1",
        "--cluster.region=eu",
        "--web.enable-admin-api",
        &format!("--archive.url={}", archive.display()),
    ];
    let intervals =
        ["archive", "region_poll", "replication"].map(|name| (name, Duration::from_secs(1))).into();
    let options = ClusterOptions {
        nodes: 1,
        extra_args: flags.map(str::to_owned).into(),
        intervals,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    Ok(cluster)
}

#[tokio::test]
async fn every_family_goes_through_quotas_failover_deletion_and_restore() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let eu = start(archive.path()).await?;
    let mut us = start_standby(&eu).await?;
    us.tolerate(LogTolerance::Warnings);
    eu.saturnctl(0, &["tenant", "set", "--tenant", NEIGHBOR, "versions_bytes_max=0"])?;
    eu.saturnctl(0, &["series", "delete", "gone", "--tenant", "erased", "--erase", "--yes", "--wait"])?;
    fill(&eu, TENANT).await?;
    fill(&eu, NEIGHBOR).await?;
    let inventory = [("add", "an object".to_owned())];
    Endpoint::plain(&eu.url(0))
        .with_header("Authorization", &authorization(LOOPBACK_SECRET))
        .post_form("/api/v1/admin/inventories/git", &inventory)
        .await?
        .check(200, "")?;
    expect("the standby is known", &eu, TENANT, |family| {
        (family.pattern == "standby/TENANT/peer/**").then_some(true)
    })
    .await?;
    eu.saturnctl(0, &["archive", "save"])?;
    eu.saturnctl(0, &["archive", "restore", "--tenant", TENANT, "--yes"])?;
    expect("every family has entries", &eu, TENANT, |_| Some(true)).await?;

    let backup = tempfile::tempdir()?;
    eu.saturnctl(0, &["archive", "save"])?;
    eventually("the archive is copied", LIMIT, async || copy(archive.path(), backup.path()).map(Some))
        .await?;

    check_rejections(&eu).await?;
    expect("quotas", &eu, "limited", |family| (!family.quota.starts_with("None")).then_some(false)).await?;

    let replicated = |family: &Family| (family.standby != "Local").then_some(true);
    expect("replication", &us, TENANT, replicated).await?;
    us.saturnctl(0, &["region", "failover", TENANT, "--yes"])?;
    expect("failover", &us, TENANT, replicated).await?;

    us.saturnctl(0, &["region", "replicate", TENANT, "--stop"])?;
    let delete = async || eu.saturnctl(0, &["tenant", "delete", TENANT, "--yes"]).map(Some);
    eventually("the tenant is deleted", LIMIT, delete).await?;
    expect("deletion", &eu, TENANT, |family| Some(!family.pattern.contains("TENANT"))).await?;
    let unaffected =
        |family: &Family| Some(family.quota != "Versions" && !family.pattern.starts_with("standby/"));
    expect("another tenant after the deletion", &eu, NEIGHBOR, unaffected).await?;
    us.finish().await?;
    eu.finish().await?;

    let drill = start(backup.path()).await?;
    drill.saturnctl(0, &["archive", "restore", "--yes", "--read-only"])?;
    expect("a drill", &drill, TENANT, |family| (family.backup == "NotForDrills").then_some(false)).await?;
    drill.finish().await?;

    let restored = start(backup.path()).await?;
    restored.saturnctl(0, &["archive", "restore", "--yes"])?;
    expect("restore", &restored, TENANT, |_| Some(true)).await?;
    restored.finish().await
}

/// A rejection that is mistaken for a failure is retried, and ends as 503.
#[tokio::test]
async fn rejections_keep_their_status_through_every_node() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    cluster.tolerate(LogTolerance::Warnings);
    check_rejections(&cluster).await?;

    let endpoint = cluster.endpoint(0, "limited");
    let sample = [(now_ms(), 1.0)];
    let paired = Series::new(&[("__name__", "paired"), ("__replica__", "1"), ("cluster", "eu")], &sample);
    endpoint
        .write(&[paired, Series::new(&[("__name__", "plain")], &sample)])
        .await?
        .check(400, "agents_bytes_max")?;
    ensure!(endpoint.query("plain", now_ms()).await?.single()? == "1");
    cluster.finish().await
}
