//! Compatibility fixtures: the stored data of one release (three data directories, a standby region, an archive and an
//! agent's spool), and the responses that the release gave. Early releases lack some of these parts.
//!
//! `make fixture` writes one with the binaries of that release, and `tests/it/compatibility/` opens all of them. Nothing in a fixture
//! expires, so the tests give the same result in later years.

pub mod services;
pub mod standby;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::remote_write::{NativeHistogram, Series, compress, put_histograms};
use crate::{Agent, Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, free_ports, now_ms};

/// The tenant with raw samples, rules, silences and dashboards.
pub const TENANT: &str = "shop";
/// The tenant whose samples are downsampled on the nodes, and raw only in the archive.
const OLD_TENANT: &str = "old";
/// The file with the [`FixtureContents`].
pub const CONTENTS: &str = "contents.json";
const MINUTE: i64 = 60_000;
const DAY: i64 = 1440 * MINUTE;
/// Timeout of waits. A release build uses the production timers, so they are long.
const LIMIT: Duration = Duration::from_secs(300);
const NODES: usize = 3;

/// A request, and the response of the version that wrote the fixture.
#[derive(Debug, Serialize, Deserialize)]
pub struct RecordedResponse {
    /// The tenant of the request.
    pub tenant: String,
    /// The path with its query string.
    pub path: String,
    /// The body: JSON, or a string.
    pub response: Value,
    /// Whether a cluster that is restored from the archive gives it too.
    pub is_archived: bool,
}

/// The expected responses and the credentials of a fixture.
#[derive(Debug, Serialize, Deserialize)]
pub struct FixtureContents {
    /// Responses about samples, rules, silences, dashboards, tenants and keys.
    pub recorded: Vec<RecordedResponse>,
    /// `None` for release 0.1, which had only samples: no archive, spool, keys or rules.
    #[serde(flatten)]
    pub services: Option<ServiceContents>,
}

/// What the clients of a fixture's services need.
#[derive(Debug, Serialize, Deserialize)]
pub struct ServiceContents {
    /// An API key that may read [`TENANT`].
    pub key: String,
    /// An API key that was revoked.
    pub revoked_key: String,
    /// The time of the last of the samples in the spool.
    pub spooled_ms: i64,
    /// The sum of their values.
    pub spooled_sum: f64,
}

fn write_secret(dir: &Path, name: &str, secret: &str) -> Result<PathBuf> {
    let file = dir.join(name);
    std::fs::write(&file, secret)?;
    std::fs::set_permissions(&file, Permissions::from_mode(0o600))?;
    Ok(file)
}

fn encryption_flag(dir: &Path) -> Result<String> {
    let key = write_secret(dir, "encryption.key", "the secret of the disks under test")?;
    Ok(format!("--storage.encryption-key-file={}", key.display()))
}

/// Returns the options of a cluster whose archive and archive key are in `dir`.
pub fn options(dir: &Path) -> Result<ClusterOptions> {
    let key = write_secret(dir, "archive.key", "the secret of an archive under test")?;
    let extra_args = vec![
        "--cluster.shards=4".to_owned(),
        "--web.enable-admin-api".to_owned(),
        "--archive.release-above=100".to_owned(),
        format!("--archive.url={}", dir.join("archive").display()),
        format!("--archive.key-file={}", key.display()),
    ];
    Ok(ClusterOptions { nodes: NODES, with_secret: true, extra_args, ..ClusterOptions::default() })
}

/// Starts the cluster whose data directories are in `dir`. In a fixture with a standby, all but the first are encrypted.
pub async fn start(dir: &Path) -> Result<Cluster> {
    let data_dirs = (1..=NODES).map(|number| dir.join(format!("node-{number}"))).collect();
    let mut options = ClusterOptions { data_dirs, ..options(dir)? };
    // The time since the fixture was made is an outage, after which rules would wait for buffered samples.
    options.extra_args.push("--alerting.backlog-wait=0".to_owned());

    let mut cluster = Cluster::new(options)?;
    // The nodes warn of that outage.
    cluster.tolerate(LogTolerance::Warnings);
    if standby::exists(dir) {
        for index in 0..NODES {
            cluster.add_arg(index, format!("--cluster.region={}", standby::HOME));
        }
        for index in 1..NODES {
            cluster.add_arg(index, encryption_flag(dir)?);
        }
    }
    cluster.restart_all().await?;
    Ok(cluster)
}

/// The configuration of an agent that delivers its spool to `url`.
pub fn agent_config(url: &str) -> Value {
    json!({"agent": {
        "endpoints": [url], "tenant": TENANT, "instance": "edge", "host": {"profile": "off"}, "containers": "off", "heartbeat_interval": "1s",
    }})
}

/// Sends a GET request as the operator, and returns the body of the response: JSON, or a string.
pub async fn get(cluster: &Cluster, index: usize, tenant: &str, path: &str) -> Result<Value> {
    let endpoint = cluster.endpoint(index, tenant);
    let reply = endpoint
        .send(endpoint.request("GET", path)?.header("authorization", cluster.operator_authorization()?))
        .await?;
    ensure!(reply.status == 200, "{path}: {reply:?}");
    Ok(serde_json::from_str(&reply.text).unwrap_or(Value::String(reply.text)))
}

/// Gives a cluster tenant settings, rules, an Alertmanager configuration, a silence, a dashboard, [`services`] and two keys. Returns the keys, of which
/// the second is revoked.
pub fn configure(cluster: &Cluster) -> Result<[String; 2]> {
    let ctl = |args: &[&str]| cluster.saturnctl(0, &[args, &["--tenant", TENANT]].concat());
    let file = |name: &str, text: &str| {
        let file = cluster.dir().join(name);
        std::fs::write(&file, text).map(|()| file.display().to_string())
    };
    ctl(&["tenant", "set", "retention=forever", "shards=2", "series_max=5000"])?;
    services::configure(cluster, TENANT)?;
    let alert =
        "{alert: Always, expr: vector(1), labels: {severity: page}, annotations: {summary: always firing}}";
    let rules = format!(
        "groups: [{{name: checks, interval: 1s, rules: [{alert}, {{record: one, expr: vector(1)}}]}}]"
    );
    ctl(&["rules", "load", &file("web.yml", &rules)?])?;
    let receivers =
        "{route: {receiver: team, group_by: [alertname], group_wait: 0s}, receivers: [{name: team}]}";
    ctl(&["alerts", "config", "load", &file("alertmanager.yml", receivers)?])?;
    ctl(&[
        "alerts",
        "silence",
        "add",
        "job=batch",
        "--for",
        "36500d",
        "--comment",
        "retired",
        "--author",
        "test",
    ])?;
    let panel =
        json!({"type": "timeseries", "title": "Orders", "targets": [{"refId": "A", "expr": "orders_total"}]});
    let dashboard = json!({"uid": "orders", "title": "Orders", "tags": ["shop"], "panels": [panel]});
    ctl(&["dashboard", "load", &file("orders.json", &dashboard.to_string())?])?;
    let [key, revoked] = ["grafana", "leaked"].map(|name| ctl(&["key", "create", name, "--scope", "read"]));
    let (key, revoked) = (key?.trim().to_owned(), revoked?.trim().to_owned());
    cluster.saturnctl(0, &["key", "revoke", revoked.split('_').nth(1).context("a key has an id")?])?;
    Ok([key, revoked])
}

/// Writes a counter with resets, a gauge and a native histogram, with a sample every five minutes.
async fn write_samples(endpoint: &Endpoint, start_ms: i64, end_ms: i64) -> Result<()> {
    let times: Vec<i64> = (start_ms..end_ms).step_by(5 * 60_000).collect();
    let mut request = Vec::new();
    for (job, pace) in [("api", 3), ("cart", 7), ("mail", 11)] {
        let samples = |value: &dyn Fn(i64) -> f64| {
            times.iter().map(|time| (*time, value(time / MINUTE))).collect::<Vec<_>>()
        };
        let counter = samples(&|minute| (minute % 1000 * pace) as f64);
        let gauge = samples(&|minute| (minute * pace % 101) as f64 / 8.0);
        let series = [("orders_total", counter), ("load", gauge)]
            .map(|(name, samples)| Series::new(&[("__name__", name), ("job", job)], &samples));
        request.extend(crate::remote_write::encode(&series));
    }
    let histogram = |timestamp_ms: &i64| {
        let count = (timestamp_ms / MINUTE % 1000) as f64;
        let buckets = vec![count, 2.0 * count];
        NativeHistogram {
            timestamp_ms: *timestamp_ms,
            is_integer: true,
            count: 3.0 * count,
            sum: count,
            buckets,
            ..Default::default()
        }
    };
    put_histograms(
        &mut request,
        &[("__name__", "wait_seconds")],
        &[],
        &times.iter().map(histogram).collect::<Vec<_>>(),
    );
    let reply = endpoint.write_body(compress(&request)).await?;
    ensure!(reply.status == 204, "{reply:?}");
    Ok(())
}

/// Fills the cluster from the day that begins at `first_ms`: archived and downsampled days, a deletion, and samples that are only in the
/// write-ahead log.
async fn fill(cluster: &Cluster, first_ms: i64) -> Result<()> {
    let old = |settings: &[&str]| {
        cluster.saturnctl(0, &[&["tenant", "set", "--tenant", OLD_TENANT], settings].concat())
    };
    old(&["retention=forever"])?;
    for tenant in [TENANT, OLD_TENANT] {
        write_samples(&cluster.endpoint(0, tenant), first_ms, first_ms + 3 * DAY).await?;
    }
    let shop = cluster.endpoint(0, TENANT);
    let deletion =
        [("match[]", "load{job='mail'}".to_owned()), ("end", ((first_ms + DAY) / 1000).to_string())];
    let request = shop.request("POST", "/api/v1/admin/tsdb/delete_series")?.form(&deletion);
    ensure!(
        shop.send(request.header("authorization", cluster.operator_authorization()?)).await?.status == 204,
        "the deletion failed"
    );
    old(&["retention=3d", "retention_half_hours=forever", "retention_quarter_days=forever", "--yes"])?;
    for index in 0..NODES {
        eventually("the old days are archived and downsampled", LIMIT, async || {
            tokio::time::sleep(Duration::from_secs(2)).await;
            cluster.saturnctl(index, &["archive", "save"])?;
            let endpoint = cluster.endpoint(index, OLD_TENANT);
            for day in 0..3 {
                let result =
                    endpoint.query("max_over_time(load[7m])", first_ms + day * DAY + 617 * MINUTE).await?;
                ensure!(
                    result.warnings.iter().any(|warning| warning.starts_with("PromQL warning: approximate"))
                );
            }
            Ok(Some(()))
        })
        .await?;
    }
    cluster.saturnctl(0, &["archive", "save"])?;
    write_samples(&shop, first_ms + 9 * DAY, first_ms + 9 * DAY + 120 * MINUTE).await
}

/// The requests whose responses are recorded, with their tenant and whether the archive has their data.
fn requests(first_ms: i64) -> Vec<(&'static str, String, bool)> {
    let at = |days: i64, minutes: i64| (first_ms + days * DAY + minutes * MINUTE) / 1000;
    let mut requests = Vec::new();
    for tenant in [TENANT, OLD_TENANT] {
        let range = format!("start={}&end={}&step=30m", at(0, 60), at(3, 0));
        for query in [
            "orders_total",
            "max_over_time(load[1h])",
            "count_over_time(load[1h])",
            "histogram_count(wait_seconds)",
        ] {
            requests.push((tenant, format!("/api/v1/query_range?query={query}&{range}"), true));
        }
        // A quantile needs every sample, which the old tenant has only in the archive.
        requests.push((
            tenant,
            format!("/api/v1/query?query=quantile_over_time(0.9,load[2d])&time={}", at(2, 0)),
            true,
        ));
        requests.push((
            tenant,
            format!("/api/v1/series?match[]={{job!=''}}&start={}&end={}", at(0, 0), at(3, 0)),
            true,
        ));
    }
    for (days, is_archived) in [(1, true), (9, false)] {
        for metric in ["load", "orders_total", "wait_seconds"] {
            requests.push((
                TENANT,
                format!("/api/v1/query?query={metric}[3h]&time={}", at(days, 120)),
                is_archived,
            ));
        }
    }
    let settings = [
        "/config/v1/rules",
        "/am/api/v1/alerts",
        "/api/v2/silences",
        "/api/v1/dashboards/orders",
        "/api/v1/admin/tenants/shop",
        "/api/v1/admin/tenants/old",
        "/api/v1/admin/ingest/shop",
        "/api/v1/admin/keys",
    ];
    requests.extend(settings.into_iter().chain(services::PATHS).map(|path| (TENANT, path.to_owned(), true)));
    for metric in ["visits_total", "paired"] {
        requests.push((
            TENANT,
            format!("/api/v1/query?query={metric}[1h]&time={}", now_ms() / 1000 + 1),
            false,
        ));
    }
    requests
}

/// Has an agent without a reachable cluster spool some samples, and kills it. Returns the time of the last one and their sum.
async fn write_spool(dir: &Path, first_ms: i64) -> Result<(i64, f64)> {
    let ports = free_ports(2);
    let mut config = agent_config(&format!("http://127.0.0.1:{}", ports[0]));
    config["agent"]["gateway"] = json!({"listen": format!("127.0.0.1:{}", ports[1])});
    let mut agent = Agent::start(config)?;
    let gateway = Endpoint::plain(&format!("http://127.0.0.1:{}", ports[1]));
    for round in 1..=10_u8 {
        let sample = (first_ms + i64::from(round) * MINUTE, f64::from(round));
        let series =
            ["a", "b"].map(|queue| Series::new(&[("__name__", "spooled"), ("queue", queue)], &[sample]));
        eventually("the gateway accepts samples", LIMIT, async || {
            Ok((gateway.write(&series).await?.status == 204).then_some(()))
        })
        .await?;
    }
    agent.process()?.kill9()?;
    std::fs::rename(agent.dir().join("spool"), dir.join("spool"))?;
    Ok((first_ms + 10 * MINUTE, 110.0))
}

/// The name of a release's fixture.
pub fn file_name(release: &str) -> String {
    format!("release-{release}.tar.gz")
}

/// Writes the fixture of the binaries under test into the directory `out`, and returns its file.
pub async fn write(out: &Path, release: &str) -> Result<PathBuf> {
    let file = out.join(file_name(release));
    ensure!(!file.exists(), "{} exists: the fixture of a release never changes", file.display());

    let work = tempfile::tempdir()?;
    let dir = work.path();
    let first_ms = (now_ms() / DAY - 10) * DAY;
    let mut standby = standby::start(dir).await?;
    let mut cluster = start(dir).await?;
    let [key, revoked_key] = configure(&cluster)?;
    standby::connect(&cluster, &standby).await?;
    fill(&cluster, first_ms).await?;
    services::fill(&cluster.endpoint(0, TENANT), now_ms()).await?;
    cluster.spawn_saturnctl(0, &["region", "replicate", TENANT, "--to", standby::STANDBY]).await??;
    standby::wait_until_replicated(&standby).await?;

    let mut recorded = Vec::new();
    for (tenant, path, is_archived) in requests(first_ms) {
        let response = get(&cluster, 0, tenant, &path).await?;
        ensure!(
            response["warnings"].is_null() && response["data"]["result"] != json!([]),
            "{path}: {response}"
        );
        recorded.push(RecordedResponse { tenant: tenant.to_owned(), path, response, is_archived });
    }
    cluster.kill9_all()?;
    standby.kill9_all()?;
    cluster.finish().await?;
    standby.finish().await?;

    let (spooled_ms, spooled_sum) = write_spool(dir, first_ms).await?;
    let services = Some(ServiceContents { key, revoked_key, spooled_ms, spooled_sum });
    let contents = FixtureContents { recorded, services };
    std::fs::write(dir.join(CONTENTS), serde_json::to_vec(&contents)?)?;
    // RocksDB's logs and options hold paths of this machine, and opening needs neither.
    let excluded = ["LOG*", "OPTIONS-*", "archive-cache", "audit"].map(|name| format!("--exclude={name}"));
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--sparse"])
        .args(excluded)
        .arg("-czf")
        .arg(&file)
        .arg("-C")
        .arg(dir)
        .arg(".");
    ensure!(tar.status()?.success(), "{tar:?} failed");
    Ok(file)
}
