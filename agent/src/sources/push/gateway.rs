//! The gateway, which accepts remote write and OTLP (HTTP and gRPC) from a site, and forwards the heartbeats
//! of the site's agents.
//!
//! It responds once the samples are synced to its spool. While the spool is nearly full, clients get a 503
//! and keep their samples.

use std::fmt::Display;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::BodyExt as _;
use prost::Message as _;
use saturn_formats::collection::series_of;
use saturn_formats::decoders::isolation::{self, ExtraLabels, IsolationError, TENANT_HEADERS};
use saturn_formats::decoders::{
    ContentEncoding, DecodeError, ExportResponse, GRPC_EXPORT_PATH, IngestFormat, JsonResponse, PointValue,
    Points, Temporality, unframe,
};
use saturn_formats::fleet::{HEARTBEAT_PATH, QUEUE_HEADER};
use saturn_model::{MemoryPool, MemoryReservation, WireError};
use sha2::{Digest as _, Sha256};

use super::PushSource;
use crate::client::{header, inline_or_file};
use crate::clock;
use crate::config::agent::GatewayConfig as Settings;
use crate::output::QueueKind;
use crate::server::{self, Request, Response, response};

/// Maximum size of one request, both as received and decoded. `MEMORY_BYTES_MAX` limits all requests
/// together.
const BYTES_MAX: usize = 16 << 20;
const MEMORY_BYTES_MAX: usize = 64 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a request with deltas waits, so that one write of all totals serves many requests.
const SAVE_DELAY: Duration = Duration::from_millis(100);

struct Rejection(StatusCode, String);

fn unavailable(text: impl Display) -> Rejection {
    Rejection(StatusCode::SERVICE_UNAVAILABLE, format!("{text:#}"))
}

fn invalid(error: IsolationError) -> Rejection {
    Rejection(StatusCode::BAD_REQUEST, error.to_string())
}

impl<E: Into<DecodeError>> From<E> for Rejection {
    fn from(error: E) -> Self {
        match error.into() {
            DecodeError::Wire(error @ WireError::TooLarge { .. }) => {
                Self(StatusCode::PAYLOAD_TOO_LARGE, error.to_string())
            }
            DecodeError::Wire(error) => Self(StatusCode::BAD_REQUEST, error.to_string()),
            DecodeError::OutOfMemory(_) => unavailable(
                "too many concurrent requests to the gateway: retry later (err-saturn-agent-gateway-busy)",
            ),
        }
    }
}

impl Rejection {
    fn into_http(self) -> Response {
        let mut reply = response(self.0, "text/plain", self.1 + "\n");
        if self.0.is_server_error() {
            reply.headers_mut().insert("retry-after", fastrand::u16(2..10).into());
        }
        reply
    }

    fn into_grpc(self) -> Response {
        const INVALID_ARGUMENT: u16 = 3;
        const PERMISSION_DENIED: u16 = 7;
        const UNAVAILABLE: u16 = 14;
        let code = match self.0.as_u16() {
            503 => UNAVAILABLE,
            401 | 403 => PERMISSION_DENIED,
            _ => INVALID_ARGUMENT,
        };
        let mut reply = response(StatusCode::OK, "application/grpc", "");
        reply.headers_mut().insert("grpc-status", code.into());
        reply.headers_mut().insert("grpc-message", self.1.try_into().unwrap_or(HeaderValue::from_static("")));
        reply
    }
}

struct Gateway {
    source: Rc<PushSource>,
    token_file: Option<PathBuf>,
    memory: MemoryPool,
}

pub(super) async fn start(source: &Rc<PushSource>, settings: &Settings) -> anyhow::Result<()> {
    let (token_file, memory) = (settings.bearer_token_file.clone(), MemoryPool::new(MEMORY_BYTES_MAX));
    let gateway = Gateway { source: Rc::clone(source), token_file, memory };
    let reply = async move |request: Request| {
        let to_response = if request.uri().path() == GRPC_EXPORT_PATH {
            Rejection::into_grpc
        } else {
            Rejection::into_http
        };
        gateway.handle(request).await.unwrap_or_else(to_response)
    };
    server::start(settings.listen.0, "agent.gateway.listen", reply).await
}

async fn read(mut body: hyper::body::Incoming, memory: &MemoryReservation) -> Result<Bytes, Rejection> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let data = frame.map_err(unavailable)?.into_data().unwrap_or_default();
        memory.grow(data.len())?;
        bytes.extend_from_slice(&data);
        if bytes.len() > BYTES_MAX {
            return Err(WireError::TooLarge { what: "body", bytes: bytes.len(), bytes_max: BYTES_MAX }.into());
        }
    }
    Ok(bytes.into())
}

fn exported(points: &Points) -> ExportResponse {
    let messages = [&points.skipped.messages, points.notes.warnings.messages()].concat();
    ExportResponse::new(points.skipped.count, &messages)
}

/// The response to a JSON request, in the format of that request.
fn json_response(points: &Points) -> Response {
    if !points.notes.is_plain_json {
        return response(StatusCode::OK, "application/json", exported(points).to_json().to_string());
    }
    let body = JsonResponse {
        stored: points.iter().len(),
        dropped: 0,
        rejected: points.skipped.count,
        errors: &points.skipped.messages,
        warnings: points.notes.warnings.messages(),
    };
    response(StatusCode::ACCEPTED, "application/json", body.to_json().to_string())
}

fn remote_write_response(points: &Points) -> Response {
    let status = if points.skipped.count == 0 { StatusCode::NO_CONTENT } else { StatusCode::BAD_REQUEST };
    let mut reply = response(status, "text/plain", points.skipped.messages.join("\n"));
    let values = || points.iter().filter_map(|(_, point)| point.value.as_ref());
    let floats = values().filter(|value| matches!(value, PointValue::Float(_))).count();
    let counts =
        [floats, values().count() - floats, points.iter().map(|(_, point)| point.exemplars.len()).sum()];
    for (name, count) in saturn_formats::prometheus::remote_write2::WRITTEN_HEADERS.into_iter().zip(counts) {
        reply.headers_mut().insert(name, count.into());
    }
    reply
}

impl Gateway {
    fn authorize(&self, headers: &HeaderMap) -> Result<(), Rejection> {
        let token = inline_or_file(&None, &self.token_file).map_err(|_| {
            unavailable(
                "the gateway cannot read agent.gateway.bearer_token_file: check that file on its host",
            )
        })?;
        if token.is_some_and(|token| {
            Sha256::digest(format!("Bearer {token}")) != Sha256::digest(header(headers, "authorization"))
        }) {
            return Err(Rejection(
                StatusCode::UNAUTHORIZED,
                "missing or invalid bearer token: send the token from the gateway's \
                 agent.gateway.bearer_token_file (err-saturn-agent-gateway-token)"
                    .into(),
            ));
        }
        let own_tenant = self.source.output.config.agent.tenant.as_deref();
        let mut named = TENANT_HEADERS.into_iter().map(|name| header(headers, name));
        if let Some(tenant) = named.find(|tenant| !tenant.is_empty() && own_tenant != Some(tenant)) {
            return Err(Rejection(
                StatusCode::FORBIDDEN,
                format!(
                    "tenant {tenant:?} does not match the gateway's agent.tenant \
                     (err-saturn-agent-gateway-tenant)"
                ),
            ));
        }
        isolation::check_headers(|name| headers.contains_key(name)).map_err(invalid)
    }

    async fn handle(&self, request: Request) -> Result<Response, Rejection> {
        self.authorize(request.headers())?;
        let ((parts, body), memory) = (request.into_parts(), self.memory.empty_reservation());
        let body = tokio::time::timeout(BODY_TIMEOUT, read(body, &memory)).await.map_err(unavailable)??;
        let encoding = |key: &str, default: &str| {
            let name = Some(header(&parts.headers, key)).filter(|name| !name.is_empty()).unwrap_or(default);
            ContentEncoding::from_name(name).ok_or_else(|| {
                Rejection(
                    StatusCode::UNSUPPORTED_MEDIA_TYPE,
                    format!("content encoding {name:?} is not supported"),
                )
            })
        };
        let content_type = header(&parts.headers, "content-type");
        let queue = if header(&parts.headers, QUEUE_HEADER) == "replay" {
            QueueKind::Replay
        } else {
            QueueKind::Live
        };
        let extra = ExtraLabels::from_query(parts.uri.query().unwrap_or_default()).map_err(invalid)?;
        let store = async |format, message| self.store(format, message, &extra, queue).await;
        Ok(match parts.uri.path() {
            "/api/v1/write" | "/api/v1/push" => {
                let format = if content_type.contains("write.v2.") {
                    IngestFormat::RemoteWrite2
                } else {
                    IngestFormat::RemoteWrite
                };
                remote_write_response(&store(format, (body, encoding("content-encoding", "snappy")?)).await?)
            }
            "/v1/metrics" if content_type.starts_with("application/json") => {
                let points = store(IngestFormat::OtlpJson, (body, encoding("content-encoding", "")?)).await?;
                json_response(&points)
            }
            "/api/v1/metrics" => {
                let points = store(IngestFormat::Json, (body, encoding("content-encoding", "")?)).await?;
                json_response(&points)
            }
            "/v1/metrics" => {
                let points = store(IngestFormat::Otlp, (body, encoding("content-encoding", "")?)).await?;
                response(StatusCode::OK, "application/x-protobuf", exported(&points).encode_to_vec())
            }
            GRPC_EXPORT_PATH => {
                let points =
                    store(IngestFormat::Otlp, unframe(&body, encoding("grpc-encoding", "")?)?).await?;
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", 0.into());
                response(StatusCode::OK, "application/grpc", exported(&points).framed())
                    .map(|body| body.with_trailers(async { Some(Ok(trailers)) }).boxed())
            }
            HEARTBEAT_PATH => {
                response(StatusCode::OK, "application/json", self.forward_heartbeat(&body).await?)
            }
            _ => {
                return Err(Rejection(
                    StatusCode::NOT_FOUND,
                    "not found: the gateway accepts /api/v1/write, /api/v1/metrics and /v1/metrics".into(),
                ));
            }
        })
    }

    async fn forward_heartbeat(&self, body: &[u8]) -> Result<String, Rejection> {
        let output = &self.source.output;
        let cluster = output.cluster().ok_or_else(|| unavailable("the gateway has no agent.endpoints"))?;
        let mut answer = cluster.post_json(HEARTBEAT_PATH, body).await.map_err(unavailable)?;

        // Its own aggregation rules and its other receivers need every sample.
        let needs_all = !output.config.agent.aggregate.is_empty() || !output.config.remote_write.is_empty();
        if let Some(policy) = answer.pointer_mut("/data/sampling").filter(|_| needs_all) {
            policy.take();
        }
        Ok(answer.to_string())
    }

    async fn store(
        &self,
        format: IngestFormat,
        (body, encoding): (Bytes, ContentEncoding),
        extra: &ExtraLabels,
        queue: QueueKind,
    ) -> Result<Points, Rejection> {
        let output = &self.source.output;
        let spools = || output.receivers.iter().map(|receiver| receiver.queues.spool.borrow());
        let check_disk = || {
            spools().all(|spool| spool.is_on_disk()).then_some(()).ok_or_else(|| {
                unavailable(
                    "the gateway cannot write to its spool: run `saturn-agent status` on its host \
                     (err-saturn-agent-spool-write)",
                )
            })
        };
        check_disk()?;
        if spools().any(|spool| spool.is_nearly_full()) {
            return Err(unavailable(
                "the gateway's spool is full: restore delivery or raise agent.spool.max_bytes \
                 (err-saturn-agent-spool-full)",
            ));
        }
        let mut points =
            Points::new(Arc::default(), clock::now_ms(), (BYTES_MAX, self.memory.empty_reservation()));
        format
            .decode(&encoding.decompress(&body, BYTES_MAX, &self.memory.empty_reservation())?, &mut points)?;
        points.set_labels(extra)?;
        let (deltas, others): (Vec<_>, _) =
            series_of(&points).partition(|(_, point)| matches!(point.temporality, Temporality::Delta(_)));
        let has_deltas = !deltas.is_empty();
        self.source.totals.borrow_mut().add_once(deltas, &mut points.skipped, output);
        self.source.submit(others, queue);
        check_disk()?;
        if has_deltas {
            self.persist_totals().await?;
        }
        let syncs: Vec<_> = spools().map(|spool| spool.sync_task()).collect();
        let synced = tokio::task::spawn_blocking(move || syncs.into_iter().try_for_each(|sync| sync())).await;
        synced.map_err(unavailable)?.map_err(unavailable)?;
        Ok(points)
    }

    /// Totals reach the spool only with the next collection, so their state file must have the deltas until then.
    async fn persist_totals(&self) -> Result<(), Rejection> {
        tokio::time::sleep(SAVE_DELAY).await;
        let path = self.source.totals.borrow_mut().save_deltas(&self.source.output).ok_or_else(|| {
            unavailable(
                "the gateway cannot save its totals: run `saturn-agent status` on its host \
                 (err-saturn-agent-spool-write)",
            )
        })?;
        let synced = tokio::task::spawn_blocking(move || std::fs::File::open(path)?.sync_data()).await;
        synced.map_err(unavailable)?.map_err(unavailable)
    }
}
