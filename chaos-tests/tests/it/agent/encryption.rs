//! Tests the encryption of the agent's spool.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Result, ensure};
use axum::Router;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use saturn_chaos_tests::Agent;
use serde_json::json;

use super::{Receiver, serve, until};

const PLANTED: &str = "zqxjkvwpfgyb";
const OLD_KEY: &str = "the old key of the spool\n";
const NEW_KEY: &str = "the new key of the spool\n";

/// The names of the files that have the planted label value, as they are or after decompression.
fn revealing_files(directory: &Path) -> Result<Vec<String>> {
    let reveals = |bytes: &[u8]| bytes.windows(PLANTED.len()).any(|window| window == PLANTED.as_bytes());
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            names.extend(revealing_files(&path)?);
        } else if let Ok(bytes) = fs::read(&path) {
            let unpacked = saturn_formats::snappy::decompress(bytes.get(8..).unwrap_or_default(), 1 << 20);
            if reveals(&bytes) || unpacked.is_ok_and(|unpacked| reveals(&unpacked)) {
                names.push(path.display().to_string());
            }
        }
    }
    Ok(names)
}

fn write_keys(agent: &Agent, keys: &[&str]) -> Result<()> {
    let path = agent.dir().join("spool.key");
    fs::write(&path, keys.concat())?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o600))?)
}

/// Fails unless the agent and its `check` command both exit with this reason.
async fn ensure_refused(agent: &Agent, reason: &str) -> Result<()> {
    for args in [&["check"][..], &[]] {
        let mut command = tokio::process::Command::from(agent.command());
        let output =
            tokio::time::timeout(super::LIMIT, command.args(args).kill_on_drop(true).output()).await??;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && error.contains(reason), "{args:?}: {error}");
    }
    Ok(())
}

#[tokio::test]
async fn a_backlog_survives_activation_wrong_keys_and_a_rotation_and_is_unreadable() -> Result<()> {
    let scrapes = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&scrapes);
    let page = async move || format!("m{{team=\"{PLANTED}\"}} {}\n", counter.fetch_add(1, Ordering::SeqCst));
    let target = serve(Router::new().fallback(page)).await?;
    let is_down = Arc::new(AtomicBool::new(true));
    let outage = Arc::clone(&is_down);
    let receiver = Receiver::with_interceptor(move |_| {
        outage.load(Ordering::SeqCst).then(|| StatusCode::BAD_GATEWAY.into_response())
    })
    .await?;

    // Returns values that are in the spool. The first may have gone to a killed agent, and the last is on its way.
    let collect = async || {
        let first = scrapes.load(Ordering::SeqCst);
        until("four scrapes", async || {
            ensure!(scrapes.load(Ordering::SeqCst) >= first + 4);
            Ok(())
        })
        .await?;
        anyhow::Ok([first as f64 + 1.0, first as f64 + 2.0])
    };

    let mut plain = receiver.config(json!([{"job_name": "j", "static_configs": [{"targets": [target]}]}]));
    plain["agent"]["aggregate"] =
        json!([{"match": "m", "by": ["team"], "outputs": ["total"], "interval": "1s", "keep_input": true}]);
    let mut encrypted = plain.clone();
    encrypted["agent"]["spool"]["encryption_key_file"] = "spool.key".into();
    let mut agent = Agent::start(plain.clone())?;
    let spool = agent.dir().join("spool");
    let mut expected = Vec::from(collect().await?);
    until("the label value is readable", async || {
        let files = revealing_files(&spool)?.join(" ");
        ensure!(files.contains("dictionaries/") && files.contains("aggregate-"), "{files}");
        Ok(())
    })
    .await?;

    write_keys(&agent, &[OLD_KEY])?;
    agent.configure(encrypted.clone())?;
    agent.restart()?;
    expected.extend(collect().await?);
    ensure!(revealing_files(&spool)? == [""; 0]);

    agent.process()?.kill9()?;
    write_keys(&agent, &[NEW_KEY])?;
    ensure_refused(&agent, "encrypted with another key").await?;
    agent.configure(plain)?;
    ensure_refused(&agent, "set agent.spool.encryption_key_file").await?;

    agent.configure(encrypted)?;
    write_keys(&agent, &[NEW_KEY, OLD_KEY])?;
    agent.restart()?;
    expected.extend(collect().await?);

    write_keys(&agent, &[NEW_KEY])?;
    is_down.store(false, Ordering::SeqCst);
    agent.restart()?;
    until("the backlog arrives", async || {
        let values = Vec::from_iter(receiver.samples_of("m{").into_iter().map(|(_, value)| value));
        ensure!(expected.iter().all(|value| values.contains(value)), "{values:?} lacks some of {expected:?}");
        Ok(())
    })
    .await?;
    ensure!(revealing_files(&spool)? == [""; 0]);
    Ok(())
}
