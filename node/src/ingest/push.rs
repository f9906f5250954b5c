//! A write request of any protocol. Rate limits and admission control apply before its body is read, and
//! worker threads decode and store it.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts as _, Request};
use axum::http::header::RETRY_AFTER;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use saturn_model::TakenMemory;
use saturn_proto::fleet::LANE_HEADER;
use saturn_proto::rounds::read_rows;
use saturn_proto::senders::isolation::ExtraLabels;
use saturn_proto::senders::{Encoding, Format};
use saturn_query_frontend::{Place, Standing};
use tokio::sync::oneshot;

use super::dictionaries::OfTenant;
use super::in_place::{self, Protocol};
use super::intake::Written;
use super::metrics::WriteOutcome;
use super::owners::deltas::Sender;
use super::store::{Refused, Store};
use super::{Ingest, points};
use crate::access::caller::Caller;
use crate::access::door::{BodyError, read_body};
use crate::access::tenant::Tenant;
use crate::quotas::{Bill, Good};

/// Extracts the message and its compression from a body.
pub(super) type Framing = fn(Bytes, Encoding) -> Result<(Bytes, Encoding), Refused>;

/// Extractor for a write request whose body has not been read yet.
pub(super) struct Push {
    pub(super) ingest: Ingest,
    pub(super) parts: Parts,
    body: Body,
    /// The name of the body's compression.
    pub(super) encoding: String,
    pub(super) framing: Framing,
}

impl FromRequest<Ingest> for Push {
    type Rejection = Infallible;

    async fn from_request(request: Request, ingest: &Ingest) -> Result<Self, Infallible> {
        let (parts, body) = request.into_parts();
        let mut push = Self {
            ingest: ingest.clone(),
            parts,
            body,
            encoding: String::new(),
            framing: |body, encoding| Ok((body, encoding)),
        };
        push.encoding = push.header("content-encoding");
        Ok(push)
    }
}

impl Push {
    /// A header value in lower case, or an empty string.
    pub(super) fn header(&self, name: &str) -> String {
        String::from_utf8_lossy(self.parts.headers.get(name).map_or(b"", HeaderValue::as_bytes))
            .to_ascii_lowercase()
    }

    /// The content type without its parameters.
    pub(super) fn media_type(&self) -> String {
        self.header("content-type").split(';').next().unwrap_or_default().trim().to_owned()
    }

    /// The values of a URL parameter.
    pub(super) fn parameters(&self, wanted: &str) -> Vec<String> {
        let pairs = form_urlencoded::parse(self.parts.uri.query().unwrap_or_default().as_bytes());
        pairs.filter(|(name, _)| name == wanted).map(|(_, value)| value.into_owned()).collect()
    }

    /// Returns when all valid samples are durable on a quorum. `format` is the result of the protocol's
    /// header checks.
    pub(super) async fn store(self, format: Result<Format, Refused>) -> Result<Written, Refused> {
        let metrics = Arc::clone(&self.ingest.metrics);
        let counting = metrics.begin();
        let answer = async { self.receive(format?).await }.await;
        counting.end(match &answer {
            Ok(written) if written.rejects.series == 0 => WriteOutcome::Stored,
            Ok(_) => WriteOutcome::PartlyInvalid,
            Err(refused) => refused.outcome,
        });
        answer
    }

    async fn receive(self, format: Format) -> Result<Written, Refused> {
        let Self { ingest, mut parts, body, encoding, framing } = self;
        let Tenant(tenant) = Tenant::from_request_parts(&mut parts, &()).await?;
        let caller = Caller::from_request_parts(&mut parts, &()).await?;
        let extra =
            ExtraLabels::from_query(parts.uri.query().unwrap_or_default()).map_err(Refused::invalid)?;
        let unknown = || {
            Refused::unsupported(format!(
                "content encoding {encoding:?} is not supported: expected gzip, zstd, deflate or snappy"
            ))
        };
        let encoding = Encoding::named(&encoding).ok_or_else(unknown)?;
        let (store, bill) = (Store::new(&ingest, &tenant.id)?, Bill::new(&tenant, &caller, Good::Samples));
        store.admit(&bill)?;
        let standing = Standing {
            tenant: tenant.id.clone(),
            is_critical: caller.is_critical(),
            running_max: usize::MAX,
        };
        ingest.gate.check(&standing)?;
        if parts.headers.get(LANE_HEADER).is_some_and(|lane| lane == "replay") && ingest.gate.is_busy() {
            return Err(Refused::unavailable(
                "this node is busy, and takes fresh samples first; try again later",
            ));
        }
        let (body, memory) =
            read_body(body, tenant.limits.write_body_bytes_max, &ingest.memory).await.map_err(refuse_body)?;
        let (message, place) = (framing(body, encoding)?, ingest.gate.place(standing));
        let (_caller, caller_is_gone) = oneshot::channel::<()>();
        // The worker acquires the permit, so that the permit is not idle until an HTTP thread is scheduled.
        let storing = async move {
            let place = tokio::select! {
                place = place => place?,
                _ = caller_is_gone => return Err(Refused::unavailable("the sender is gone")),
            };
            // Let started writes continue first: their clients are waiting for the log.
            tokio::task::yield_now().await;
            let written = at_place(place, decode_and_write(&store, format, &extra, message, memory)).await?;
            store.charge(&bill, &written);
            Ok(written)
        };
        ingest
            .work
            .spawn(storing)
            .await
            .map_err(|error| Refused::unavailable(format!("cannot store the request: {error}")))?
    }
}

/// Holds the admission permit until the work first waits.
pub(super) async fn at_place<T>(place: Place, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let begun = futures::poll!(&mut work);
    drop(place);
    match begun {
        Poll::Ready(done) => done,
        Poll::Pending => work.await,
    }
}

async fn decode_and_write(
    store: &Store,
    format: Format,
    extra: &ExtraLabels,
    (body, encoding): (Bytes, Encoding),
    memory: TakenMemory,
) -> Result<Written, Refused> {
    let bytes_max = store.tenant.limits.write_decoded_bytes_max;
    let request = encoding.unpack(&body, bytes_max, &memory)?;
    drop(body);
    // The batches take about half the size of the request.
    memory.grow(request.len() / 2).map_err(Refused::unavailable)?;
    if let Some(protocol) = Protocol::of(&format, &store.settings, &request).filter(|_| extra.is_empty()) {
        return store
            .write(request.len(), |intake| in_place::decode(protocol, request, intake, memory))
            .await;
    }
    let mut points = store.room(bytes_max);
    if format == Format::Rows {
        let missing =
            read_rows(&request, &OfTenant(&store.ingest.dictionaries, &store.tenant.id), &mut points)?;
        if !missing.is_empty() {
            let ids: String = missing.iter().take(1000).map(|id| format!("\n{id:032x}")).collect();
            let refused = Refused::new(
                StatusCode::CONFLICT,
                format!("send the rows again with these dictionaries:{ids}"),
            );
            return Err(Refused { outcome: WriteOutcome::UnknownDictionary, ..refused });
        }
    } else {
        format.decode(&request, &mut points)?;
    }
    drop(request);
    points.set_labels(extra)?;
    points::write(store, &Arc::new(points), Sender::Only).await
}

/// A body over the size limit is a permanent error. The client should retry after all other errors.
fn refuse_body(error: BodyError) -> Refused {
    match error {
        BodyError::TooLarge { .. } => Refused::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("{error} (tenant setting write_body_bytes_max)"),
        ),
        _ => Refused::unavailable(error),
    }
}

impl Refused {
    /// The error response, with a body in the protocol's own format.
    pub(super) fn with(&self, body: impl IntoResponse) -> Response {
        (self.status, self.wait_seconds.map(|seconds| [(RETRY_AFTER, seconds)]), body).into_response()
    }
}

/// The response of protocols with plain-text errors. A partly rejected request gets a 400, although the rest
/// is stored.
pub(super) fn plain_answer(answer: Result<Written, Refused>, success: StatusCode) -> Response {
    match answer {
        Ok(written) if written.rejects.series == 0 => success.into_response(),
        Ok(written) => (StatusCode::BAD_REQUEST, written.rejects.describe()).into_response(),
        Err(refused) => refused.with(format!("{}\n", refused.text)),
    }
}
