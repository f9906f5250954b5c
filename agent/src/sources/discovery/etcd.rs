//! etcd service discovery, through the v3 JSON gateway. Any watch event, including a compacted revision,
//! triggers a new listing.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use reqwest::{Response, StatusCode};
use saturn_model::Labels;
use serde_json::{Value, json};

use super::lists::parse_json;
use super::{Sink, WATCH_PAUSE, WATCH_TIMEOUT, WatchEvents, items, targets_of_groups};
use crate::client::{self, HttpClient, inline_or_file, scalar_string};
use crate::config::discovery::EtcdSdConfig;
use crate::config::http::{BasicAuth, HttpConfig};
use crate::config::units::HttpUrl;

/// A client that exchanges `basic_auth` for a token, because etcd accepts only its own tokens. It does so
/// only after a 401, so `basic_auth` also works for a proxy in front of an etcd without users.
struct EtcdClient<'a> {
    user: Option<&'a BasicAuth>,
    configured: HttpClient,
    without_user: HttpClient,
    token: Option<String>,
}

impl EtcdClient<'_> {
    async fn authenticate(&self, endpoint: &HttpUrl, user: &BasicAuth) -> anyhow::Result<String> {
        let name = inline_or_file(&user.username, &user.username_file)?;
        let password = inline_or_file(&user.password, &user.password_file)?;
        let request = self.without_user.post(&endpoint.join_path("/v3/auth/authenticate")).await?;
        let request = request.json(&json!({"name": name, "password": password}));
        let response: Value = client::json(client::send_with_reason(request).await?).await?;
        Ok(response["token"].as_str().context("response has no token")?.to_owned())
    }

    async fn post(
        &mut self,
        endpoint: &HttpUrl,
        path: &str,
        body: &Value,
        timeout: Duration,
    ) -> anyhow::Result<Response> {
        let (address, mut user) = (endpoint.join_path(path), self.user);
        loop {
            let request = match &self.token {
                Some(token) => self.without_user.post(&address).await?.header("authorization", token),
                None => self.configured.post(&address).await?,
            };
            let response = request.json(body).timeout(timeout).send().await.map_err(client::root_cause)?;
            if response.status() == StatusCode::OK {
                return Ok(response);
            }
            // A token can also cause a 400, after a change to the users.
            self.token = None;
            let Some(user) = user.take().filter(|_| response.status() == StatusCode::UNAUTHORIZED) else {
                bail!("server returned HTTP status {}", client::error_message(response).await);
            };
            self.token = Some(self.authenticate(endpoint, user).await.context("cannot authenticate")?);
        }
    }
}

pub(super) async fn run(settings: &EtcdSdConfig, sink: Sink<'_>) {
    let mut etcd = EtcdClient {
        user: settings.http.basic_auth.as_ref(),
        configured: HttpClient::new(&settings.http),
        without_user: HttpClient::new(&HttpConfig { basic_auth: None, ..settings.http.clone() }),
        token: None,
    };
    let mut endpoints = settings.endpoints.iter().cycle();
    let (key, range_end) = (
        BASE64_STANDARD.encode(&settings.prefix),
        BASE64_STANDARD.encode([settings.prefix.as_bytes(), &[0xff]].concat()),
    );
    let mut known: BTreeMap<String, Vec<Labels>> = BTreeMap::new();
    let attempt = async || {
        let endpoint = endpoints.next().context("no etcd endpoints configured")?;
        let range = json!({"key": key, "range_end": range_end});
        let list: Value =
            client::json(etcd.post(endpoint, "/v3/kv/range", &range, client::TIMEOUT).await?).await?;
        let (mut before, mut outcome) = (std::mem::take(&mut known), Ok(()));
        for pair in items(&list["kvs"]) {
            let [name, value] = ["key", "value"]
                .map(|part| BASE64_STANDARD.decode(scalar_string(&pair[part])).unwrap_or_default());
            let name = String::from_utf8_lossy(&name).into_owned();
            let entry = known.entry(name.clone()).or_insert(before.remove(&name).unwrap_or_default());
            let group = parse_json(&value).with_context(|| format!("key {name}"));
            outcome = outcome
                .and(group.map(|group| *entry = targets_of_groups(&[group], &[("__meta_etcd_key", &name)])));
        }
        sink.set_with_outcome(known.values().flatten().cloned().collect(), outcome);
        let revision: u64 =
            scalar_string(&list["header"]["revision"]).parse().context("etcd response has no revision")?;
        let watch = json!({"create_request": {"key": key, "range_end": range_end, "start_revision": revision.saturating_add(1)}});
        let mut events =
            WatchEvents(etcd.post(endpoint, "/v3/watch", &watch, WATCH_TIMEOUT).await?, Vec::new());
        let is_open =
            |event: Value| event["result"]["created"] == true && event["result"]["canceled"] != true;
        while events.next().await?.is_some_and(is_open) {}
        Ok(())
    };
    sink.repeat(WATCH_PAUSE, attempt).await;
}
