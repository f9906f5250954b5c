//! One endpoint of a receiver: protocol negotiation, response classification and a circuit breaker.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use reqwest::Response;
use saturn_formats::collection::{self, COMPACT_CONTENT_TYPE, COMPACT_PATH, Collection};
use saturn_formats::fleet::{QUEUE_HEADER, REPLAY_RATE_HEADER};
use saturn_formats::prometheus::remote_write2::WRITTEN_HEADERS;
use saturn_formats::snappy;

use crate::client::{self, HttpClient};
use crate::clock::hash;
use crate::config::agent::{self, Settings, WriteProtocol};
use crate::config::units::HttpUrl;

/// The number of consecutive failures that opens the circuit.
const FAILURES_MAX: u32 = 3;
const OPEN_MIN: Duration = Duration::from_secs(30);
const OPEN_MAX: Duration = Duration::from_mins(5);
/// Maximum size of the parts of a collection that an endpoint does not accept whole.
const PART_SAMPLES_MAX: usize = 10_000;
/// How long a fallback protocol is used before the preferred one is tried again.
const FALLBACK_FOR: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum QueueKind {
    /// The live queue, which sends fresh collections immediately.
    Live,
    /// The replay queue, which sends the backlog, oldest first.
    Replay,
}

/// The client and request settings that all endpoints of a receiver share.
pub(super) struct Transport {
    pub(super) client: HttpClient,
    pub(super) headers: BTreeMap<String, String>,
    pub(super) timeout: Duration,
    pub(super) protocol: WriteProtocol,
}

/// The result of a send that must not be repeated.
#[derive(Default)]
pub(super) struct SendOutcome {
    /// The number of samples that the receiver rejected permanently.
    pub(super) rejected: u64,
    /// The receiver's error message for the rejected samples.
    pub(super) error_message: Option<String>,
    /// The replay rate that the receiver requests. Only a receiver that accepts out-of-order samples sets it.
    pub(super) replay_rate: Option<u64>,
}

/// A failed send. The collections must be sent again.
pub(super) struct SendError {
    pub(super) error: anyhow::Error,
    /// The HTTP status; `None` if there was no response.
    pub(super) status: Option<u16>,
    pub(super) retry_after: Duration,
}

impl From<anyhow::Error> for SendError {
    fn from(error: anyhow::Error) -> Self {
        Self { error, status: None, retry_after: Duration::ZERO }
    }
}

pub(super) struct Endpoint {
    /// The URL as configured.
    pub(super) address: HttpUrl,
    write: HttpUrl,
    pub(super) subject: String,
    failures: Cell<u32>,
    pub(super) failed_at: Cell<Option<Instant>>,
    open_for: Cell<Duration>,
    fallback: Cell<Option<(WriteProtocol, Instant)>>,
    /// Maximum number of samples per request. Each 413 response halves it.
    samples_max: Cell<usize>,
}

/// Selects the endpoints that this agent uses, in the order in which it tries them.
///
/// Within a priority, all agents of a tenant select the same few endpoints (shuffle sharding), so that one
/// tenant's overload does not affect others. Hosts are spread evenly over those, and each host sticks to its
/// first choice, whose caches know its series. Both steps use rendezvous hashing.
pub(super) fn select_endpoints(settings: &Settings) -> Vec<HttpUrl> {
    let mut by_priority: BTreeMap<u8, Vec<HttpUrl>> = BTreeMap::new();
    for endpoint in &settings.endpoints {
        let (address, priority) = match endpoint {
            agent::EndpointConfig::Plain(address) => (address, 0),
            agent::EndpointConfig::Ranked { url, priority } => (url, *priority),
        };
        by_priority.entry(priority).or_default().push(address.clone());
    }
    for addresses in by_priority.values_mut() {
        if let Some(tenant) = &settings.tenant {
            addresses.sort_by_cached_key(|address| hash(&[tenant, &address.to_string()]));
            addresses.truncate(settings.endpoints_per_tenant.map_or(3, usize::from));
        }
        addresses.sort_by_cached_key(|address| hash(&[&settings.instance, &address.to_string()]));
    }
    by_priority.into_values().flatten().collect()
}

fn number(response: &Response, header: &str) -> Option<u64> {
    client::header(response.headers(), header).parse().ok()
}

/// The number of samples that the receiver reports as written.
fn samples_written(response: &Response) -> Option<u64> {
    WRITTEN_HEADERS[..2].iter().filter_map(|header| number(response, header)).reduce(u64::saturating_add)
}

/// Splits collections that are too large for one request. The parts of a single collection need dictionaries of
/// their own, so they are small and built one by one, which lets scrapes run in between.
fn parts(collections: &[Collection]) -> impl Iterator<Item = Vec<Collection>> {
    let len = if let [only] = collections { only.values.len() } else { collections.len() };
    let part_len = len.div_ceil(2).clamp(1, PART_SAMPLES_MAX);

    (0..len).step_by(part_len).map(move |start| {
        let range = start..len.min(start + part_len);
        match collections {
            [only] => vec![only.subset(range)],
            _ => collections[range].to_vec(),
        }
    })
}

impl Transport {
    pub(super) async fn post(
        &self,
        address: &HttpUrl,
        headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> anyhow::Result<Response> {
        let headers =
            self.headers.iter().map(|(name, value)| (&name[..], &value[..])).chain(headers.iter().copied());
        let request = headers
            .fold(self.client.post(address).await?, |request, (name, value)| request.header(name, value));
        request.timeout(self.timeout).body(body).send().await.map_err(client::root_cause)
    }
}

impl Endpoint {
    pub(super) fn new(address: HttpUrl, write: HttpUrl) -> Self {
        let (failures, failed_at, open_for, fallback) = Default::default();
        Self {
            subject: format!("endpoint {address}"),
            address,
            write,
            failures,
            failed_at,
            open_for,
            fallback,
            samples_max: usize::MAX.into(),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.failed_at.get().is_some_and(|failed_at| failed_at.elapsed() < self.open_for.get())
    }

    pub(super) fn record_failure(&self) {
        self.failures.update(|failures| failures.saturating_add(1));
        self.failed_at.set(Some(Instant::now()));
        let open_for = self
            .failures
            .get()
            .checked_sub(FAILURES_MAX)
            .map(|more| OPEN_MAX.min(OPEN_MIN * (1 << more.min(4))));
        self.open_for.set(open_for.unwrap_or_default().mul_f64(0.5 + fastrand::f64()));
    }

    pub(super) fn record_success(&self) {
        self.failures.set(0);
        self.failed_at.set(None);
    }

    /// Sends collections, split into as many requests as the endpoint needs.
    pub(super) async fn send(
        &self,
        transport: &Transport,
        collections: &[Collection],
        queue: QueueKind,
    ) -> Result<SendOutcome, SendError> {
        let size: usize = collections.iter().map(|collection| collection.values.len()).sum();
        if size <= self.samples_max.get() {
            let response = self.negotiate(transport, collections, queue).await?;
            if response.status() != 413 || size <= 1 {
                return classify_response(response, collections).await;
            }
            self.samples_max.set((size / 2).max(100));
        }
        let mut all = SendOutcome::default();
        for part in parts(collections) {
            let one = Box::pin(self.send(transport, &part, queue)).await?;
            all = SendOutcome {
                rejected: all.rejected + one.rejected,
                error_message: all.error_message.or(one.error_message),
                ..one
            };
        }
        Ok(all)
    }

    /// Sends one request with the best protocol that the endpoint supports, and returns the response.
    async fn negotiate(
        &self,
        transport: &Transport,
        collections: &[Collection],
        queue: QueueKind,
    ) -> anyhow::Result<Response> {
        let fallback = self.fallback.get().filter(|(_, since)| since.elapsed() < FALLBACK_FOR);
        let (mut protocol, mut lacks_dictionaries) =
            (fallback.map_or(transport.protocol, |(protocol, _)| protocol), false);
        loop {
            let (content_type, version, body) = match protocol {
                WriteProtocol::Compact => (
                    COMPACT_CONTENT_TYPE,
                    "2.0.0",
                    collection::encode_compact(collections, |_| lacks_dictionaries),
                ),
                WriteProtocol::RemoteWrite2 => (
                    "application/x-protobuf;proto=io.prometheus.write.v2.Request",
                    "2.0.0",
                    collection::remote_write_2(collections),
                ),
                WriteProtocol::RemoteWrite1 => {
                    ("application/x-protobuf", "0.1.0", collection::remote_write_1(collections))
                }
            };
            let address = if protocol == WriteProtocol::Compact {
                &self.address.join_path(COMPACT_PATH)
            } else {
                &self.write
            };
            let mut headers = vec![
                ("content-type", content_type),
                ("content-encoding", "snappy"),
                ("x-prometheus-remote-write-version", version),
            ];
            headers.extend((queue == QueueKind::Replay).then_some((QUEUE_HEADER, "replay")));
            let packed = snappy::compress(&body);
            drop(body);
            let response = transport.post(address, &headers, packed).await?;
            protocol = match (protocol, response.status().as_u16(), samples_written(&response)) {
                // Resend with all dictionaries, because behind a load balancer the next request may reach
                // another node.
                (WriteProtocol::Compact, 409, _) if !std::mem::replace(&mut lacks_dictionaries, true) => {
                    continue;
                }
                (WriteProtocol::Compact, 404 | 405 | 409 | 415, _)
                | (WriteProtocol::Compact, 200..300 | 400, None) => WriteProtocol::RemoteWrite2,
                // An old receiver treats a 2.0 request as an empty 1.0 request.
                (WriteProtocol::RemoteWrite2, 415, _)
                | (WriteProtocol::RemoteWrite2, 200..300 | 400, None) => WriteProtocol::RemoteWrite1,
                _ => return Ok(response),
            };
            let fallback =
                if protocol == WriteProtocol::RemoteWrite1 { "remote-write-1" } else { "remote-write-2" };
            tracing::info!(
                endpoint = %self.address,
                protocol = fallback,
                "falling back to an older protocol for 1h"
            );
            self.fallback.set(Some((protocol, Instant::now())));
        }
    }
}

async fn classify_response(response: Response, collections: &[Collection]) -> Result<SendOutcome, SendError> {
    let samples = collections.iter().map(|collection| collection.samples() as u64).sum::<u64>();
    let (status, replay_rate) = (response.status().as_u16(), number(&response, REPLAY_RATE_HEADER));
    let rejected = match status {
        200..300 => samples.saturating_sub(samples_written(&response).unwrap_or(samples)),
        400 | 409 | 413 | 422 => samples.saturating_sub(samples_written(&response).unwrap_or_default()),
        // Retry all other statuses. A 401 or 404 indicates a problem with the endpoint, not with the samples.
        _ => {
            let retry_after =
                Duration::from_secs(number(&response, "retry-after").unwrap_or(1)).min(OPEN_MAX);
            return Err(SendError {
                error: anyhow!(client::error_message(response).await),
                status: Some(status),
                retry_after,
            });
        }
    };
    let error_message = if rejected > 0 { Some(client::error_message(response).await) } else { None };
    Ok(SendOutcome { rejected, error_message, replay_rate })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use saturn_formats::collection::{Dictionary, DictionaryEntry};

    use super::*;

    fn order(tenant: &str, host: usize) -> Vec<String> {
        let near: String = (0..12).map(|node| format!(", 'http://n{node}'")).collect();
        let text = format!(
            "{{tenant: {tenant}, instance: h{host}, endpoints: [{{url: 'http://far', priority: 1}}{near}]}}"
        );
        select_endpoints(&crate::config::parse(&text).expect("valid"))
            .iter()
            .map(HttpUrl::to_string)
            .collect()
    }

    #[test]
    fn tenant_hosts_spread_over_the_tenants_endpoints() {
        let firsts = |tenant| (0..40).map(|host| order(tenant, host).swap_remove(0)).collect::<BTreeSet<_>>();
        assert_eq!(firsts("a"), order("a", 0)[..3].iter().cloned().collect());
        assert_ne!(firsts("a"), firsts("b"));
        assert_eq!(order("a", 0)[3..], ["http://far"]);
    }

    #[test]
    fn a_large_collection_is_split_once_into_small_parts() {
        let values: Vec<f64> = (0..=2 * PART_SAMPLES_MAX).map(|value| value as f64).collect();
        let series = vec![DictionaryEntry::new(Default::default()); values.len()];
        let whole = [Collection::new(1, Dictionary::new(series).into(), 0, values)];

        let parts: Vec<_> = parts(&whole).flatten().map(|part| part.values).collect();

        assert_eq!(parts.len(), 3);
        assert_eq!(parts.concat(), whole[0].values);
    }
}
