//! File and HTTP service discovery, which both read lists of target groups.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use saturn_formats::text_file;
use saturn_model::{Labels, text};
use serde::de::DeserializeOwned;

use super::{Sink, targets_of_groups};
use crate::client::{self, HttpClient};
use crate::config::discovery::{FileSdConfig, HttpSdConfig, TargetGroup};

/// The interval at which files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Parses JSON that a user may have written.
pub(super) fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> anyhow::Result<T> {
    Ok(saturn_formats::json::from_str(&text::decode(bytes)?)?)
}

fn read_file(path: &Path) -> anyhow::Result<Vec<Labels>> {
    let name = path.to_string_lossy();
    let groups: Option<Vec<TargetGroup>> = if name.to_lowercase().ends_with(".json") {
        parse_json(&std::fs::read(path)?)?
    } else {
        crate::config::parse(&text_file::read(path)?)?
    };
    Ok(targets_of_groups(&groups.unwrap_or_default(), &[("__meta_filepath", &name)]))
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
        let mut response = client::send(request.header("accept", "application/json")).await?;
        let content_type = client::header(response.headers(), "content-type");
        ensure!(
            content_type.starts_with("application/json"),
            "unsupported content type {content_type:?}: expected application/json"
        );
        let groups: Option<Vec<TargetGroup>> =
            parse_json(&client::body(&mut response).await?).context("invalid response")?;
        sink.set(targets_of_groups(&groups.unwrap_or_default(), &[("__meta_url", settings.url.0.as_str())]));
        Ok(())
    };
    sink.repeat(interval, attempt).await;
}
