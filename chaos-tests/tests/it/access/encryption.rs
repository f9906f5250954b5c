//! Tests of encrypted data directories: what their files reveal, and how keys are checked and rotated.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::alerting::set_rules;
use saturn_chaos_tests::damage::{copy_dir, files_in};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::{MINUTE_MS, ReferenceDeployment, Workload, deliver, write_requests};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, KeyFile, LogTolerance, eventually, now_ms};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(90);
const TENANT: &str = "payments";
const PASSWORD: &str = "Zq8xW3kVpL0d";
/// A tenant, two metrics, a label value of the workload and one of its own, a rule, and a password.
const PLANTED: [&str; 7] = [
    TENANT,
    "container_memory_working_set_bytes",
    "u7Hn2GfT5sYb",
    "namespace",
    "Kd93mRx1QzEv",
    "c4JwN6tBo8Ui",
    PASSWORD,
];
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// The bytes of a file, and everything that zstd and the WAL's LZ4 make of any part of it.
fn readable_forms(bytes: Vec<u8>) -> Vec<Vec<u8>> {
    let mut forms = Vec::new();
    for at in 0..bytes.len() {
        let rest = &bytes[at..];
        if rest.starts_with(&ZSTD_MAGIC) {
            let mut content = Vec::new();
            let _ = zstd::Decoder::with_buffer(rest)
                .and_then(|frame| frame.single_frame().read_to_end(&mut content));
            forms.push(content);
        }
        if rest.get(8) == Some(&3) {
            forms.extend(packed_wal_record(rest));
        }
    }
    forms.push(bytes);
    forms
}

fn packed_wal_record(bytes: &[u8]) -> Option<Vec<u8>> {
    let number = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
    let size = number(9).filter(|size| *size < 16 << 20)?;
    lz4_flex::block::decompress(bytes.get(13..8 + number(0)?)?, size).ok()
}

/// For each planted text, the files of a node that reveal it, without the digits of their names.
fn search(data_dir: &Path) -> Result<BTreeMap<&'static str, BTreeSet<String>>> {
    let pattern = regex::bytes::RegexSet::new(PLANTED)?;
    let mut found: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for file in files_in(data_dir) {
        let name = file.strip_prefix(data_dir)?.to_string_lossy().replace(|c: char| c.is_ascii_digit(), "");
        for form in readable_forms(fs::read(&file)?) {
            for index in pattern.matches(&form) {
                found.entry(PLANTED[index]).or_default().insert(name.clone());
            }
        }
    }
    Ok(found)
}

/// Waits until `doctor` prints a text this many times, and returns its output.
pub(crate) async fn wait_for_doctor(cluster: &Cluster, text: &str, times: usize) -> Result<String> {
    eventually(text, LIMIT, async || {
        let output = cluster.doctor(0)?;
        ensure!(output.matches(text).count() == times, "{output}");
        Ok(Some(output))
    })
    .await
}

/// Leaves data in table files, in the WAL and in the Raft log.
async fn work(deployment: &ReferenceDeployment, end_ms: i64) -> Result<()> {
    let workload = Workload { seed: 1, scale: 0.01, times: end_ms - 20 * MINUTE_MS..end_ms, history_days: 0 };
    let series = workload.series(|_| true);
    let endpoints = deployment.endpoints(TENANT);
    let write = async |from_ms: i64| {
        deliver(&endpoints, &write_requests(&series, from_ms..from_ms + 10 * MINUTE_MS, None)).await?;
        let labels = [("__name__", PLANTED[2]), ("team", PLANTED[4]), ("from", &from_ms.to_string())];
        endpoints[0].write(&[Series::new(&labels, &[(from_ms, 1.0)])]).await?.check(204, "")
    };
    write(workload.times.start).await?;
    deployment.cluster.flush_and_compact().await?;
    write(workload.times.start + 10 * MINUTE_MS).await?;

    // Only a head of some size gets a checkpoint.
    let pod = |pod: u32| Series::new(&[("__name__", "up"), ("pod", &pod.to_string())], &[(end_ms, 1.0)]);
    endpoints[0].write(&Vec::from_iter((0..10_000).map(pod))).await?.check(204, "")?;

    let config = deployment.cluster.dir().join("alertmanager.yml");
    let hook = format!(
        "{{url: 'https://hooks.invalid/{end_ms}', http_config: {{basic_auth: {{username: u, password: {PASSWORD}}}}}}}"
    );
    fs::write(
        &config,
        format!("{{route: {{receiver: hook}}, receivers: [{{name: hook, webhook_configs: [{hook}]}}]}}"),
    )?;
    deployment
        .cluster
        .saturnctl(0, &["alerts", "config", "load", "--tenant", TENANT, &config.to_string_lossy()])?;
    let key = deployment
        .cluster
        .saturnctl(0, &["key", "create", &format!("rules {end_ms}"), "--scope=rules", "--tenant", TENANT])?;
    let rules = format!("{{name: checks, rules: [{{alert: {}, expr: vector(0) > 1}}]}}", PLANTED[5]);
    set_rules(&deployment.cluster.endpoint(0, TENANT).with_key(key.trim()), "web", &rules).await
}

async fn count_samples(endpoint: &Endpoint, time_ms: i64) -> Result<String> {
    let query = format!("sum(count_over_time({}[20m]))", PLANTED[1]);
    Ok(endpoint.query(&query, time_ms).await?.complete()?.single()?.to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_file_reveals_anything_once_a_running_cluster_has_turned_on_encryption() -> Result<()> {
    let extra_args = ["--alerting.quorum-loss-receiver=hook", "--alerting.quorum-loss-tenant=payments"];
    let mut deployment = ReferenceDeployment::start(ClusterOptions {
        nodes: 3,
        extra_args: extra_args.map(String::from).into(),
        intervals: vec![("maintenance", Duration::from_secs(1)), ("quorum_loss", Duration::from_secs(8))],
        ..ClusterOptions::default()
    })
    .await?;
    deployment.cluster.tolerate(LogTolerance::Warnings);
    let data_dirs = Vec::from_iter(deployment.cluster.nodes().iter().map(|node| node.data_dir.clone()));
    let earlier_ms = now_ms() - 120 * MINUTE_MS;
    work(&deployment, earlier_ms).await?;
    let samples = count_samples(&deployment.endpoints(TENANT)[0], earlier_ms).await?;
    let copy = data_dirs[0].join("quorum-loss.json");
    eventually("the node has copied the receiver", LIMIT, async || Ok(copy.exists().then_some(()))).await?;

    // A start moves the index from RocksDB's log into table files.
    deployment.cluster.terminate(0).await?;
    deployment.cluster.restart(0).await?;
    deployment.cluster.terminate(0).await?;
    let found = search(&data_dirs[0])?;
    ensure!(found.len() == PLANTED.len(), "{found:#?}");
    let files: BTreeSet<&str> = found.values().flatten().map(String::as_str).collect();
    for kind in
        ["wal/.wal", "rocks/.sst", "checkpoint", "backfills", "raft/", "placement", "quorum-loss", "audit/"]
    {
        ensure!(files.iter().any(|file| file.contains(kind)), "{kind} is not among {files:#?}");
    }

    let key = KeyFile::create("first")?;
    for node in 0..3 {
        if node > 0 {
            deployment.cluster.terminate(node).await?;
        }
        deployment.cluster.add_arg(node, key.flag());
        deployment.cluster.restart(node).await?;
        let doctor = wait_for_doctor(&deployment.cluster, "no plain file is left", node + 1).await?;
        ensure!(doctor.matches("is not encrypted, unlike other nodes").count() == 2 - node, "{doctor}");
    }
    work(&deployment, now_ms()).await?;

    // A clean stop adds a checkpoint, and a kill leaves temporary files.
    deployment.cluster.terminate(0).await?;
    deployment.cluster.kill9_all()?;
    ensure!(data_dirs[0].join("storage/checkpoint").exists());
    for data_dir in &data_dirs {
        let found = search(data_dir)?;
        ensure!(found.is_empty(), "{}: {found:#?}", data_dir.display());
    }

    deployment.cluster.restart_all().await?;
    eventually("the samples are complete", LIMIT, async || {
        ensure!(count_samples(&deployment.endpoints(TENANT)[0], earlier_ms).await? == samples);
        Ok(Some(()))
    })
    .await?;
    ensure!(deployment.cluster.log_text(0)?.matches("from_checkpoint=true").count() == 3);
    let audit = deployment.cluster.saturnctl(0, &["audit", "search", "--action", "/config/v1/rules"])?;
    ensure!(audit.matches("/config/v1/rules/web").count() == 2, "{audit}");
    wait_for_doctor(&deployment.cluster, "notifies hook", 3).await?;
    deployment.cluster.finish().await
}

fn contents(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    files_in(dir).into_iter().map(|file| Ok((file.clone(), fs::read(file)?))).collect()
}

async fn ensure_refused(cluster: &mut Cluster, reason: &str) -> Result<()> {
    let data_dir = cluster.nodes()[0].data_dir.clone();
    let before = contents(&data_dir)?;
    let log = cluster.expect_start_failure(0).await?;
    ensure!(log.contains(reason) && log.contains("err-saturn-encryption-key"), "{log}");
    ensure!(contents(&data_dir)? == before, "the refused start has changed files");
    Ok(())
}

async fn report(cluster: &Cluster) -> Result<Value> {
    let reply = cluster.endpoint(0, TENANT).get("/api/v1/status/node", &[]).await?;
    Ok(serde_json::from_str::<Value>(&reply.text)?["data"]["encryption"].take())
}

async fn start_with_a_sample(flags: Vec<String>) -> Result<Cluster> {
    let intervals = vec![("maintenance", Duration::from_secs(1))];
    let extra_args = [flags, vec!["--web.enable-admin-api".to_owned()]].concat();
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 1, extra_args, intervals, ..ClusterOptions::default() })
            .await?;
    cluster.tolerate(LogTolerance::Errors);
    let series = Series::new(&[("__name__", "kept")], &[(now_ms(), 7.0)]);
    cluster.endpoint(0, TENANT).write(&[series]).await?.check(204, "")?;
    cluster.flush_and_compact().await?;
    Ok(cluster)
}

async fn ensure_sample(cluster: &Cluster) -> Result<()> {
    ensure!(cluster.endpoint(0, TENANT).query("kept", now_ms()).await?.complete()?.single()? == "7");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_or_wrong_key_stops_the_start_and_changes_no_file() -> Result<()> {
    let key = KeyFile::create("first")?;
    let mut cluster = start_with_a_sample(vec![key.flag()]).await?;
    let mut other = start_with_a_sample(vec![key.flag()]).await?;
    let data_dir = cluster.nodes()[0].data_dir.clone();
    cluster.kill9(0)?;
    other.kill9(0)?;

    key.set(&["wrong"])?;
    ensure_refused(&mut cluster, "encrypted with another key").await?;
    fs::remove_file(key.path())?;
    ensure_refused(&mut cluster, "cannot be read").await?;
    key.set(&["first"])?;

    let mut without_key = Cluster::new(ClusterOptions {
        nodes: 1,
        data_dirs: vec![data_dir.clone()],
        ..ClusterOptions::default()
    })?;
    without_key.tolerate(LogTolerance::Errors);
    ensure_refused(&mut without_key, "set --storage.encryption-key-file").await?;

    let data_key = fs::read(data_dir.join("data-key"))?;
    ["data-key", "data-key.copy"].iter().try_for_each(|name| fs::remove_file(data_dir.join(name)))?;
    ensure_refused(&mut cluster, "is missing").await?;
    fs::copy(other.nodes()[0].data_dir.join("data-key"), data_dir.join("data-key"))?;
    ensure_refused(&mut cluster, "belongs to another directory").await?;
    fs::write(data_dir.join("data-key"), data_key)?;

    let [dir, key_file] = [data_dir, key.path()].map(|path| path.display().to_string());
    for command in [["storage", "verify"], ["audit", "verify"]] {
        let error =
            cluster.saturnctl(0, &[&command[..], &[&dir]].concat()).err().context("it needs a key")?;
        ensure!(error.to_string().contains("err-saturn-encryption-key"), "{error}");
        cluster.saturnctl(0, &[&command[..], &[&dir, "--key-file", &key_file]].concat())?;
    }
    let salvage = |args: &[&str]| {
        Command::new(&cluster.binaries().saturn).args(["salvage", "--data-dir", &dir]).args(args).output()
    };
    ensure!(String::from_utf8(salvage(&[])?.stderr)?.contains("pass --key-file"));
    ensure!(salvage(&["--key-file", &key_file])?.stdout == b"The data directory is intact.\n");

    cluster.restart(0).await?;
    ensure_sample(&cluster).await?;
    without_key.finish().await?;
    other.finish().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_follows_a_rotation_and_reports_plain_copies() -> Result<()> {
    let mut cluster = start_with_a_sample(Vec::new()).await?;
    let data_dir = cluster.nodes()[0].data_dir.clone();
    cluster.terminate(0).await?;
    copy_dir(&data_dir.join("storage"), &data_dir.join("removed-1"))?;

    let key = KeyFile::create("first")?;
    cluster.add_arg(0, key.flag());
    cluster.restart(0).await?;
    wait_for_doctor(&cluster, "removed-1: move or delete them", 1).await?;
    fs::remove_dir_all(data_dir.join("removed-1"))?;
    wait_for_doctor(&cluster, "no plain file is left", 1).await?;
    let first_id = report(&cluster).await?["masterKeyId"].take();
    let tables = || -> Result<_> {
        let mut files = contents(&data_dir.join("storage/rocks"))?;
        files.retain(|file, _| file.extension().is_some_and(|extension| extension == "sst"));
        Ok(files)
    };
    let before = tables()?;

    key.set(&["second"])?;
    wait_for_doctor(&cluster, "add it again as the second line", 1).await?;
    cluster
        .endpoint(0, TENANT)
        .get("/metrics", &[])
        .await?
        .check(200, "saturn_encryption_key_file_valid 0")?;

    key.set(&["second", "first"])?;
    wait_for_doctor(&cluster, "All checks passed", 1).await?;
    ensure!(report(&cluster).await?["masterKeyId"] != first_id);
    ensure!(tables()?.iter().any(|(file, bytes)| before.get(file) == Some(bytes)), "the data was rewritten");

    key.set(&["second"])?;
    cluster.kill9(0)?;
    cluster.restart(0).await?;
    ensure_sample(&cluster).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_directory_of_the_volume_does_not_stop_the_activation() -> Result<()> {
    let mut cluster = start_with_a_sample(Vec::new()).await?;
    cluster.terminate(0).await?;
    let unreadable = cluster.nodes()[0].data_dir.join("lost+found");
    fs::DirBuilder::new().mode(0o000).create(&unreadable)?;
    if fs::read_dir(&unreadable).is_ok() {
        // The test runs as root, so the node must give up the capabilities that bypass permissions.
        let wrapper = cluster.dir().join("unprivileged");
        let saturn = cluster.binaries().saturn.display();
        let script =
            format!("#!/bin/sh\nexec setpriv --inh-caps=-all --bounding-set=-all '{saturn}' \"$@\"\n");
        fs::write(&wrapper, script)?;
        fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))?;
        cluster.set_binary(0, Some(&wrapper));
    }

    let key = KeyFile::create("first")?;
    cluster.add_arg(0, key.flag());
    cluster.restart(0).await?;
    wait_for_doctor(&cluster, "no plain file is left", 1).await?;
    fs::remove_dir(unreadable)?;
    cluster.finish().await
}
