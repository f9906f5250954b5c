//! File, HTTP and etcd service discovery, which all read lists of target groups.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use saturn_model::Labels;
use serde_json::{Value, json};

use super::{Sink, WATCH_PAUSE, WATCH_TIMEOUT, WatchEvents, items, targets_of_groups};
use crate::client::{self, HttpClient, scalar_string};
use crate::config::discovery::{EtcdSdConfig, FileSdConfig, HttpSdConfig, TargetGroup};

/// The interval at which files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

fn read_file(path: &Path) -> anyhow::Result<Vec<Labels>> {
    let (text, name) = (std::fs::read_to_string(path)?, path.to_string_lossy());
    let groups: Vec<TargetGroup> =
        if name.ends_with(".json") { serde_json::from_str(&text)? } else { crate::config::parse(&text)? };
    Ok(targets_of_groups(&groups, &[("__meta_filepath", &name)]))
}

pub(super) async fn files(settings: &FileSdConfig, sink: Sink<'_>) {
    type Version = Option<(SystemTime, u64)>;
    let mut known: BTreeMap<PathBuf, (Version, Vec<Labels>)> = BTreeMap::new();
    let attempt = async || {
        let (mut before, mut outcome) = (std::mem::take(&mut known), Ok(()));
        for pattern in &settings.files {
            for path in glob::glob(pattern)?.flatten() {
                let version = path.metadata().and_then(|file| Ok((file.modified()?, file.len()))).ok();
                let entry =
                    known.entry(path.clone()).or_insert_with(|| before.remove(&path).unwrap_or_default());
                if entry.0 != version {
                    let read = read_file(&path).with_context(|| path.display().to_string());
                    outcome = outcome.and(read.map(|targets| *entry = (version, targets)));
                }
            }
        }
        sink.set_with_outcome(known.values().flat_map(|(_, targets)| targets.clone()).collect(), outcome);
        Ok(())
    };
    sink.repeat(settings.refresh_interval.map_or(POLL_INTERVAL, |time| time.0.min(POLL_INTERVAL)), attempt)
        .await;
}

pub(super) async fn http(settings: &HttpSdConfig, sink: Sink<'_>) {
    let (client, interval) = (
        HttpClient::new(&settings.http),
        settings.refresh_interval.map_or(Duration::from_mins(1), |time| time.0),
    );
    let attempt = async || {
        let request = client
            .get(&settings.url)
            .await?
            .header("x-prometheus-refresh-interval-seconds", interval.as_secs_f64().to_string());
        let response = client::send(request.header("accept", "application/json")).await?;
        let content_type = client::header(response.headers(), "content-type");
        ensure!(
            content_type.starts_with("application/json"),
            "unsupported content type {content_type:?}: expected application/json"
        );
        let groups: Option<Vec<TargetGroup>> = client::json(response).await?;
        sink.set(targets_of_groups(&groups.unwrap_or_default(), &[("__meta_url", settings.url.0.as_str())]));
        Ok(())
    };
    sink.repeat(interval, attempt).await;
}

/// Discovers targets through etcd's v3 JSON gateway. Any watch event, including a compacted revision,
/// triggers a new listing.
pub(super) async fn etcd(settings: &EtcdSdConfig, sink: Sink<'_>) {
    let (client, mut endpoints) = (HttpClient::new(&settings.http), settings.endpoints.iter().cycle());
    let (key, range_end) = (
        BASE64_STANDARD.encode(&settings.prefix),
        BASE64_STANDARD.encode([settings.prefix.as_bytes(), &[0xff]].concat()),
    );
    let mut known: BTreeMap<String, Vec<Labels>> = BTreeMap::new();
    let attempt = async || {
        let endpoint = endpoints.next().context("no etcd endpoints configured")?;
        let request = client
            .post(&endpoint.join_path("/v3/kv/range"))
            .await?
            .json(&json!({"key": key, "range_end": range_end}));
        let list: Value = client::json(client::send(request).await?).await?;
        let (mut before, mut outcome) = (std::mem::take(&mut known), Ok(()));
        for pair in items(&list["kvs"]) {
            let [name, value] = ["key", "value"]
                .map(|part| BASE64_STANDARD.decode(scalar_string(&pair[part])).unwrap_or_default());
            let name = String::from_utf8_lossy(&name).into_owned();
            let entry = known.entry(name.clone()).or_insert(before.remove(&name).unwrap_or_default());
            let group = serde_json::from_slice(&value).with_context(|| format!("key {name}"));
            outcome = outcome
                .and(group.map(|group| *entry = targets_of_groups(&[group], &[("__meta_etcd_key", &name)])));
        }
        sink.set_with_outcome(known.values().flatten().cloned().collect(), outcome);
        let revision: u64 =
            scalar_string(&list["header"]["revision"]).parse().context("etcd response has no revision")?;
        let watch = json!({"create_request": {"key": key, "range_end": range_end, "start_revision": revision.saturating_add(1)}});
        let request =
            client.post(&endpoint.join_path("/v3/watch")).await?.json(&watch).timeout(WATCH_TIMEOUT);
        let mut events = WatchEvents(client::send(request).await?, Vec::new());
        while events.next().await?.is_some_and(|event| event["result"]["created"] == true) {}
        Ok(())
    };
    sink.repeat(WATCH_PAUSE, attempt).await;
}
