//! Serverset and Nerve service discovery, whose members are stored as JSON in ZooKeeper nodes.
//!
//! The three required requests (`zookeeper.jute`) are implemented here, because the ZooKeeper crates bring a
//! second async runtime.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::{Buf as _, Bytes};
use saturn_model::Labels;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{MetaLabels, Sink, WATCH_PAUSE, entries};
use crate::client::{self, scalar_string};
use crate::config::discovery::ZooKeeperSdConfig;

const EXISTS: i32 = 3;
const GET_DATA: i32 = 4;
const GET_CHILDREN: i32 = 8;
const NO_NODE: i32 = -101;
/// The request id that marks a message as a watch event.
const EVENT: i32 = -1;
const SESSION_MS: i32 = 30_000;

pub(super) fn serverset(path: &str, member: &Value) -> Option<Labels> {
    let (mut meta, endpoint) = (MetaLabels::new("serverset"), member.get("serviceEndpoint")?);
    meta.set("path", path);
    meta.set("shard", 0);
    meta.copy("", member, &[("status", "/status"), ("shard", "/shard")]);
    meta.copy_all("endpoint_", endpoint);
    for (name, other) in entries(&member["additionalEndpoints"]) {
        ["host", "port"]
            .iter()
            .for_each(|part| meta.set(&format!("endpoint_{part}_{name}"), scalar_string(&other[part])));
    }
    Some(meta.into_target(endpoint["host"].as_str()?, &scalar_string(&endpoint["port"])))
}

pub(super) fn nerve(path: &str, member: &Value) -> Option<Labels> {
    let mut meta = MetaLabels::new("nerve");
    meta.set("path", path);
    meta.copy("endpoint_", member, &[("host", "/host"), ("port", "/port"), ("name", "/name")]);
    Some(meta.into_target(member["host"].as_str()?, &scalar_string(&member["port"])))
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

fn take_buffer(from: &mut Bytes) -> anyhow::Result<Bytes> {
    let len = usize::try_from(from.try_get_i32()?).unwrap_or_default();
    ensure!(len <= from.len(), "truncated ZooKeeper response");
    Ok(from.split_to(len))
}

struct Session {
    stream: TcpStream,
    timeout: Duration,
    has_changed: bool,
}

impl Session {
    async fn open(server: &str, limit: Duration) -> anyhow::Result<Self> {
        let server = if server.contains(':') { server.to_owned() } else { format!("{server}:2181") };
        let mut session = Self {
            stream: timeout(limit, TcpStream::connect(server)).await??,
            timeout: limit,
            has_changed: false,
        };
        // Protocol version and last transaction id, timeout, session id, password.
        let handshake = [&[0; 12][..], &SESSION_MS.to_be_bytes(), &[0; 8], &with_length(&[0; 16])].concat();
        session.stream.write_all(&with_length(&handshake)).await?;
        session.receive().await?;
        Ok(session)
    }

    async fn receive(&mut self) -> anyhow::Result<Bytes> {
        let len = timeout(self.timeout, self.stream.read_u32()).await?? as usize;
        ensure!(
            len <= client::BODY_BYTES_MAX,
            "invalid response: the server does not appear to be ZooKeeper"
        );
        let mut message = vec![0; len];
        timeout(self.timeout, self.stream.read_exact(&mut message)).await??;
        Ok(message.into())
    }

    /// Runs a read operation on a node and sets a watch. Returns `None` if the node does not exist.
    async fn request(&mut self, operation: i32, path: &str) -> anyhow::Result<Option<Bytes>> {
        let request =
            [&1_i32.to_be_bytes()[..], &operation.to_be_bytes(), &with_length(path.as_bytes()), &[1]]
                .concat();
        self.stream.write_all(&with_length(&request)).await?;
        loop {
            let mut response = self.receive().await?;
            match (response.try_get_i32()?, response.try_get_i64()?, response.try_get_i32()?) {
                (EVENT, ..) => self.has_changed = true,
                (_, _, 0) => return Ok(Some(response)),
                (_, _, NO_NODE) => return Ok(None),
                (_, _, code) => bail!("ZooKeeper returned error {code} for {path}"),
            }
        }
    }

    /// Returns the nodes at and below `paths` that contain JSON.
    async fn members(&mut self, mut paths: Vec<String>) -> anyhow::Result<Vec<(String, Value)>> {
        let mut members = Vec::new();
        while let Some(path) = paths.pop() {
            let Some((mut data, mut children)) =
                self.request(GET_DATA, &path).await?.zip(self.request(GET_CHILDREN, &path).await?)
            else {
                self.has_changed |= self.request(EXISTS, &path).await?.is_some();
                continue;
            };
            for _ in 0..children.try_get_i32()? {
                paths.push(format!(
                    "{}/{}",
                    path.trim_end_matches('/'),
                    str::from_utf8(&take_buffer(&mut children)?)?
                ));
            }
            members
                .extend(serde_json::from_slice(&take_buffer(&mut data)?).ok().map(|member| (path, member)));
        }
        Ok(members)
    }
}

pub(super) async fn run(
    settings: &ZooKeeperSdConfig,
    sink: Sink<'_>,
    target: fn(&str, &Value) -> Option<Labels>,
) {
    let mut servers = settings.servers.iter().cycle();
    let attempt = async || {
        let server = servers.next().context("no ZooKeeper servers configured")?;
        let mut session = Session::open(server, settings.timeout.map_or(client::TIMEOUT, |time| time.0))
            .await
            .context(server.clone())?;
        loop {
            sink.set(
                session
                    .members(settings.paths.clone())
                    .await?
                    .iter()
                    .filter_map(|(path, member)| target(path, member))
                    .collect(),
            );
            while !std::mem::take(&mut session.has_changed) {
                tokio::time::sleep(WATCH_PAUSE).await;
                // Any request keeps the session alive, and pending events arrive before its response.
                session.request(EXISTS, "/").await?;
            }
        }
    };
    sink.repeat(WATCH_PAUSE, attempt).await;
}
