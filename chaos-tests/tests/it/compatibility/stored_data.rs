//! Opens the fixture of each release (see `saturn_chaos_tests::fixture`), and compares the responses
//! with those recorded from that release.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::fixture::{
    self, CONTENTS, FixtureContents, RecordedResponse, ServiceContents, TENANT, standby,
};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Agent, Cluster, ClusterOptions, LogTolerance, eventually, now_ms};
use saturn_model::settings::TenantSetting;
use serde_json::Value;
use tempfile::TempDir;

const FIXTURES: &str = "testdata/formats";
/// The tenant settings whose built-in default has changed. No release stores a built-in default.
const CHANGED_DEFAULTS: [&str; 2] = ["delay_writes", "push_keep_alive"];
const LIMIT: Duration = Duration::from_secs(60);
/// Maximum random delay before the agent starts to send its backlog.
const BACKLOG_DELAY_MAX: Duration = Duration::from_secs(60);

/// Unpacks each fixture into its own directory.
fn fixtures() -> Result<Vec<(PathBuf, TempDir, FixtureContents)>> {
    let mut all = Vec::new();
    for file in std::fs::read_dir(FIXTURES)? {
        let (file, dir) = (file?.path(), tempfile::tempdir()?);
        let mut tar = Command::new("tar");
        ensure!(tar.arg("-xzf").arg(&file).arg("-C").arg(dir.path()).status()?.success(), "{tar:?} failed");
        let contents = serde_json::from_slice(&std::fs::read(dir.path().join(CONTENTS))?)?;
        all.push((file, dir, contents));
    }
    ensure!(!all.is_empty(), "{FIXTURES} is empty");
    Ok(all)
}

/// Whether a response contains everything that the recorded response did. Fields and tenant settings may be
/// added, and help reworded. The last use of a key is not stored.
pub(super) fn includes(now: &Value, then: &Value) -> bool {
    match (now, then) {
        _ if then["origin"] == "built in" && CHANGED_DEFAULTS.iter().any(|name| then["name"] == *name) => {
            now["origin"] == then["origin"] && now["name"] == then["name"]
        }
        // Earlier releases showed a tier that the tenant's `retention` decides as inherited.
        _ if now["origin"] == "retention" && then["origin"] != "tenant" => {
            now["name"] == then["name"] && now["value"] == then["value"]
        }
        (Value::Object(now), Value::Object(then)) => then.iter().all(|(key, then)| {
            now.get(key)
                .is_some_and(|now| ["help", "lastUsed"].contains(&key.as_str()) || includes(now, then))
        }),
        (Value::Array(now), Value::Array(then))
            if then.first().is_some_and(|setting| setting["origin"].is_string()) =>
        {
            // Earlier releases showed some settings under their stored names.
            let mut then = then.clone();
            for setting in &mut then {
                setting["name"] =
                    TenantSetting::shown_name(setting["name"].as_str().unwrap_or_default()).into();
            }
            let is_known = |setting: &Value| then.iter().any(|old| old["name"] == setting["name"]);
            then.iter().all(|old| now.iter().any(|setting| includes(setting, old)))
                && now.iter().all(|setting| is_known(setting) || setting["origin"] == "built in")
        }
        (Value::Array(now), Value::Array(then)) => {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| includes(now, then))
        }
        _ => now == then,
    }
}

/// Checks that every node returns the recorded responses, without warnings.
async fn compare(cluster: &Cluster, recorded: &[&RecordedResponse], more_than: usize) -> Result<()> {
    ensure!(recorded.len() > more_than, "only {} responses were recorded", recorded.len());
    for index in 0..cluster.size() {
        for RecordedResponse { tenant, path, response, .. } in recorded {
            // Shards elect their leaders after a start.
            let now = eventually(path, LIMIT, async || {
                let now = fixture::get(cluster, index, tenant, path).await?;
                ensure!(now["warnings"].is_null(), "{}", now["warnings"]);
                Ok(Some(now))
            });
            let now = now.await?;
            ensure!(
                includes(&now, response),
                "node {index}, {tenant}, {path}:\n{now}\ninstead of\n{response}"
            );
        }
    }
    Ok(())
}

/// Checks that API keys, ingest settings and rules are in effect, and not merely listed.
async fn check_in_effect(cluster: &Cluster, dir: &Path, contents: &ServiceContents) -> Result<()> {
    let (shop, start_ms) = (cluster.endpoint(1, TENANT), now_ms());
    for (key, status) in [(&contents.key, 200), (&contents.revoked_key, 401)] {
        let response = shop.send(shop.request("GET", "/api/v1/labels")?.bearer_auth(key)).await?;
        ensure!(response.status == status, "{response:?}");
    }
    let series = ["debug_new", "new"].map(|name| Series::new(&[("__name__", name)], &[(start_ms, 1.0)]));
    ensure!(shop.write(&series).await?.status == 204);
    ensure!(
        shop.query("count({__name__=~'.*new'})", start_ms).await?.single()? == "1",
        "the relabel rule is gone"
    );
    // The rules first evaluate the last hour, 3,600 times. Any sample that is newer than the fixture comes from this version.
    let age = std::fs::metadata(dir.join(CONTENTS))?.modified()?.elapsed()?;
    let newer = format!(
        "count(present_over_time(ALERTS{{alertname='Always', alertstate='firing'}}[{}s]))",
        age.as_secs().min(86_400)
    );
    eventually("the rules are evaluated", LIMIT, async || {
        Ok((shop.query(&newer, now_ms()).await?.single()? == "1").then_some(()))
    })
    .await
}

async fn open_data_directories(dir: &Path, contents: &FixtureContents) -> Result<()> {
    let mut cluster = fixture::start(dir).await?;
    // The nodes were down for a long time, so they do not trust their clocks, and retention waits for that.
    cluster.saturnctl(0, &["clock", "confirm"])?;
    let recorded: Vec<&RecordedResponse> = contents.recorded.iter().collect();
    compare(&cluster, &recorded, 20).await.context("as it was opened")?;
    cluster.flush_and_compact().await?;
    cluster.kill9_all()?;
    cluster.restart_all().await?;
    compare(&cluster, &recorded, 20).await.context("after this version rewrote it")?;
    if let Some(services) = &contents.services {
        check_in_effect(&cluster, dir, services).await?;
    }
    cluster.finish().await
}

/// The standby has the tenant's history without its primary, and then follows that again.
async fn open_standby(dir: &Path, contents: &FixtureContents) -> Result<()> {
    let copy = standby::start(dir).await?;
    let is_copied = |one: &&RecordedResponse| {
        let paths =
            ["/api/v1/query", "/api/v1/series", "/config/v1/rules", "/api/v1/slos", "/api/v1/link_templates"];
        one.tenant == TENANT && one.is_archived && paths.iter().any(|path| one.path.starts_with(path))
    };
    let copied = Vec::from_iter(contents.recorded.iter().filter(is_copied));
    compare(&copy, &copied, 10).await.context("without its primary")?;

    let primary = fixture::start(dir).await?;
    standby::connect(&primary, &copy).await?;
    let time_ms = now_ms();
    let series = Series::new(&[("__name__", "new")], &[(time_ms, 7.0)]);
    primary.endpoint(0, TENANT).write(&[series]).await?.check(204, "")?;
    standby::wait_until_replicated(&copy).await?;
    ensure!(copy.endpoint(0, TENANT).query("new", time_ms).await?.single()? == "7");
    compare(&copy, &copied, 10).await.context("with its primary")?;
    primary.finish().await?;
    copy.finish().await
}

async fn restore_archive(dir: &Path, contents: &FixtureContents) -> Result<()> {
    let Some(services) = &contents.services else { return Ok(()) };
    let mut cluster = Cluster::start_with(fixture::options(dir)?).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let [archive, key] = ["archive", "archive.key"].map(|name| dir.join(name).display().to_string());
    let verified = cluster.saturnctl(0, &["archive", "verify", &archive, "--archive-key-file", &key])?;
    ensure!(verified.contains("the archive is intact"), "{verified}");
    cluster.saturnctl(0, &["archive", "restore", "--yes"])?;
    compare(&cluster, &contents.recorded.iter().filter(|one| one.is_archived).collect::<Vec<_>>(), 20)
        .await?;
    check_in_effect(&cluster, dir, services).await?;
    cluster.finish().await
}

async fn deliver_spool(dir: &Path, contents: &FixtureContents) -> Result<()> {
    let Some(contents) = &contents.services else { return Ok(()) };
    let extra_args = vec!["--storage.tsdb.retention.time=forever".to_owned()];
    let cluster =
        Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;
    let mut agent = Agent::new(fixture::agent_config(&cluster.url(0)))?;
    std::fs::rename(dir.join("spool"), agent.dir().join("spool"))?;
    // The agent drops files that are older than `spool.max_age`.
    for file in std::fs::read_dir(agent.dir().join("spool/saturn"))? {
        File::open(file?.path())?.set_modified(SystemTime::now())?;
    }
    agent.restart()?;
    eventually("the spooled samples arrive", BACKLOG_DELAY_MAX + LIMIT, async || {
        let answer =
            cluster.endpoint(0, TENANT).query("sum(sum_over_time(spooled[1h]))", contents.spooled_ms).await?;
        ensure!(answer.single()? == contents.spooled_sum.to_string(), "{answer:?}");
        Ok(Some(()))
    })
    .await?;
    drop(agent);
    cluster.finish().await
}

#[tokio::test]
async fn the_data_directories_of_each_release_open_without_loss() -> Result<()> {
    for (file, dir, contents) in fixtures()? {
        open_data_directories(dir.path(), &contents).await.with_context(|| file.display().to_string())?;
    }
    Ok(())
}

#[tokio::test]
async fn the_archive_of_each_release_is_restored_without_loss() -> Result<()> {
    for (file, dir, contents) in fixtures()? {
        restore_archive(dir.path(), &contents).await.with_context(|| file.display().to_string())?;
    }
    Ok(())
}

#[tokio::test]
async fn the_spool_of_each_release_is_delivered_without_loss() -> Result<()> {
    // Concurrently, because each agent waits before it sends its backlog.
    let deliveries = fixtures()?.into_iter().map(async |(file, dir, contents)| {
        deliver_spool(dir.path(), &contents).await.with_context(|| file.display().to_string())
    });
    futures::future::try_join_all(deliveries).await.map(drop)
}

#[tokio::test]
async fn the_standby_of_each_release_continues_without_loss() -> Result<()> {
    let mut all = fixtures()?;
    all.retain(|(_, dir, _)| standby::exists(dir.path()));
    ensure!(!all.is_empty(), "no fixture has a standby");
    for (file, dir, contents) in all {
        open_standby(dir.path(), &contents).await.with_context(|| file.display().to_string())?;
    }
    Ok(())
}

#[test]
fn each_release_has_a_fixture() -> Result<()> {
    let changelog = std::fs::read_to_string("../CHANGELOG.md")?;
    // Only a released version has a date.
    let releases = changelog.lines().filter_map(|line| Some(line.strip_prefix("## ")?.split_once(" (")?.0));
    let expected = BTreeSet::from_iter(releases.chain(["0.1"]).map(fixture::file_name));

    let mut stored = BTreeSet::new();
    for file in std::fs::read_dir(FIXTURES)? {
        stored.insert(file?.file_name().to_string_lossy().into_owned());
    }
    ensure!(stored == expected, "{FIXTURES} has {stored:?} instead of {expected:?}: run `make fixture`");
    Ok(())
}
