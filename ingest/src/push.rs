//! A write request of any protocol. Rate limits and admission control apply before its body is read, and
//! worker threads decode and store it.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::header::RETRY_AFTER;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use saturn_api::{BodyError, Caller, Charge, Permit, Requester, Resource, Tenant, read_body};
use saturn_formats::collection::decode_compact;
use saturn_formats::decoders::isolation::ExtraLabels;
use saturn_formats::decoders::{ContentEncoding, IngestFormat, Points};
use saturn_formats::fleet::QUEUE_HEADER;
use saturn_model::MemoryReservation;
use tokio::sync::oneshot;

use super::batch_builder::WriteSummary;
use super::dictionaries::TenantDictionaries;
use super::metrics::WriteOutcome;
use super::writer::TenantWriter;
use super::zero_copy::{self, RemoteWriteVersion};
use crate::error::IngestError;
use crate::leader_state::total::DeltaSource;
use crate::state::Ingest;
use crate::tenant_label::TenantRouter;
use crate::unrecognized::warning_header;
use crate::{pipeline, pushgateway};

/// Extracts the message and its compression from a body.
pub(crate) type Framing = fn(Payload) -> Result<Payload, IngestError>;

/// A message and its compression.
pub(crate) struct Payload {
    pub(crate) body: Bytes,
    pub(crate) encoding: ContentEncoding,
}

/// Extractor for a write request whose body has not been read yet.
pub(crate) struct PushRequest {
    pub(crate) ingest: Ingest,
    pub(crate) parts: Arc<Parts>,
    body: Body,
    /// The name of the body's compression.
    pub(crate) encoding: String,
    pub(crate) framing: Framing,
}

impl FromRequest<Ingest> for PushRequest {
    type Rejection = Infallible;

    async fn from_request(request: Request, ingest: &Ingest) -> Result<Self, Infallible> {
        let (parts, body) = request.into_parts();
        let parts = Arc::new(parts);
        let mut push = Self { ingest: ingest.clone(), parts, body, encoding: String::new(), framing: Ok };
        push.encoding = push.header("content-encoding");
        Ok(push)
    }
}

impl PushRequest {
    /// A header value in lower case, or an empty string.
    pub(crate) fn header(&self, name: &str) -> String {
        String::from_utf8_lossy(self.parts.headers.get(name).map_or(b"", HeaderValue::as_bytes))
            .to_ascii_lowercase()
    }

    /// The content type without its parameters.
    pub(crate) fn media_type(&self) -> String {
        self.header("content-type").split(';').next().unwrap_or_default().trim().to_owned()
    }

    /// The values of a URL parameter.
    pub(crate) fn parameters(&self, wanted: &str) -> Vec<String> {
        let pairs = form_urlencoded::parse(self.parts.uri.query().unwrap_or_default().as_bytes());
        pairs.filter(|(name, _)| name == wanted).map(|(_, value)| value.into_owned()).collect()
    }

    /// Returns when all valid samples are durable on a quorum. `format` is the result of the protocol's
    /// header checks.
    pub(crate) async fn store(
        self,
        format: Result<IngestFormat, IngestError>,
    ) -> Result<WriteSummary, IngestError> {
        let metrics = Arc::clone(&self.ingest.metrics);
        let limits = Arc::clone(&self.ingest.limits);
        let request = Arc::clone(&self.parts);
        let timer = metrics.begin();
        let result = async { self.receive(format?).await }.await;
        match &result {
            Ok(written) => written.rejects.record_request(&limits.rejections, &request),
            Err(error) => error.record(&limits.rejections, &request),
        }

        timer.end(match &result {
            Ok(written) if written.rejects.series == 0 => WriteOutcome::Stored,
            Ok(_) => WriteOutcome::PartlyInvalid,
            Err(error) => error.outcome,
        });
        result
    }

    async fn receive(self, format: IngestFormat) -> Result<WriteSummary, IngestError> {
        let Self { ingest, parts, body, encoding, framing } = self;
        let Tenant(tenant) = Tenant::of(&parts)?;
        let caller = Caller::of(&parts);
        let extra =
            ExtraLabels::from_query(parts.uri.query().unwrap_or_default()).map_err(IngestError::invalid)?;
        let unknown = || {
            IngestError::unsupported(format!(
                "content encoding {encoding:?} is not supported: expected gzip, zstd, deflate or snappy"
            ))
        };
        let encoding = ContentEncoding::from_name(&encoding).ok_or_else(unknown)?;
        let writer = TenantWriter::new(&ingest, &tenant.id)?;
        let charge = admit(&writer, &parts, caller)?;
        let requester = Requester {
            tenant: tenant.id.clone(),
            is_critical: caller.is_critical(),
            running_max: usize::MAX,
        };
        ingest.admission.check(&requester)?;
        if parts.headers.get(QUEUE_HEADER).is_some_and(|lane| lane == "replay") && ingest.admission.is_busy()
        {
            return Err(IngestError::unavailable(
                "node is overloaded and prioritizes live samples over replayed ones; retry later",
            ));
        }
        let (body, memory) =
            read_body(body, tenant.limits.write_body_bytes_max, &ingest.memory).await.map_err(body_error)?;
        let (message, permit) = (framing(Payload { body, encoding })?, ingest.admission.acquire(requester));
        let (_caller, caller_is_gone) = oneshot::channel::<()>();
        // The worker acquires the permit, so that the permit is not idle until an HTTP thread is scheduled.
        let storing = async move {
            let permit = tokio::select! {
                permit = permit => permit?,
                _ = caller_is_gone => return Err(IngestError::unavailable("client disconnected")),
            };
            // Let started writes continue first: their clients are waiting for the log.
            tokio::task::yield_now().await;
            let router = TenantRouter::new(&writer, &parts, Caller::of(&parts));
            let write =
                Write { writer: &writer, router: router.as_ref(), method: &parts.method, extra: &extra };
            let written = with_permit(permit, write.decode_and_write(format, message, memory)).await?;
            match router {
                Some(_) => writer.ingest.limits.charge_rate(&charge, written.samples),
                None => writer.charge(&charge, &written),
            }
            writer.ingest.metrics.unrecognized.record(&tenant.id, parts.uri.path(), &written.notes.warnings);
            Ok(written)
        };
        ingest
            .workers
            .spawn(storing)
            .await
            .map_err(|error| IngestError::unavailable(format!("cannot store the request: {error}")))?
    }
}

/// Checks the limits that can reject the whole request. With a tenant label, those of the tenants apply later.
fn admit(writer: &TenantWriter, request: &Parts, caller: &Caller) -> Result<Charge, IngestError> {
    let limits = &writer.ingest.limits;
    if caller.grant_with_tenant_label().is_some() {
        if let Some(error) = writer.tenant.standby_error() {
            return Err(IngestError::unavailable(error));
        }

        let charge = Charge::of_key(&writer.tenant, caller, Resource::Samples);
        limits.admit(&charge).map_err(|error| writer.over_limit(&error))?;
        return Ok(charge);
    }

    let mut charge = Charge::new(&writer.tenant, caller, Resource::Samples);
    limits.add_agent(&mut charge, &writer.tenant, request);
    writer.admit(&charge)?;
    Ok(charge)
}

/// Holds the admission permit until the work first waits.
pub(crate) async fn with_permit<T>(permit: Permit, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let begun = futures::poll!(&mut work);
    drop(permit);
    match begun {
        Poll::Ready(done) => done,
        Poll::Pending => work.await,
    }
}

/// The destination of a request's samples.
struct Write<'a> {
    writer: &'a TenantWriter,
    router: Option<&'a TenantRouter<'a>>,
    method: &'a Method,
    extra: &'a ExtraLabels,
}

impl Write<'_> {
    async fn decode_and_write(
        &self,
        format: IngestFormat,
        Payload { body, encoding }: Payload,
        memory: MemoryReservation,
    ) -> Result<WriteSummary, IngestError> {
        let Self { writer, router, method, extra } = *self;
        let request = encoding.decompress(&body, writer.tenant.limits.write_decoded_bytes_max, &memory)?;
        drop(body);
        // The batches take about half the size of the request.
        memory.grow(request.len() / 2).map_err(IngestError::unavailable)?;

        if let Some(router) = router {
            if format == IngestFormat::RemoteWrite && extra.is_empty() {
                format.check_message_type(&request)?;
                return router.write_request(request, memory).await;
            }
        } else if let Some(version) =
            RemoteWriteVersion::of(&format, &writer.settings, &request).filter(|_| extra.is_empty())
        {
            format.check_message_type(&request)?;
            return zero_copy::write(writer, version, request, memory).await;
        }

        let mut points = self.decode(&format, &request)?;
        drop(request);
        let notes = std::mem::take(&mut points.notes);
        let written = match (format, router) {
            (IngestFormat::Push(..), Some(_)) => {
                let text = "a pushed group belongs to one tenant: use a key without a tenant label";
                return Err(IngestError::invalid(format!("{text} (err-saturn-tenant-label)")));
            }
            (IngestFormat::Push(_, group), None) => {
                pushgateway::write(writer, method, (group, extra), points).await?
            }
            (_, Some(router)) => router.write_points(points).await?,
            (_, None) => pipeline::write(writer, &Arc::new(points), DeltaSource::Client).await?,
        };
        Ok(WriteSummary { notes, ..written })
    }

    fn decode(&self, format: &IngestFormat, request: &[u8]) -> Result<Points, IngestError> {
        let writer = self.writer;
        let mut points = writer.buffer(writer.tenant.limits.write_decoded_bytes_max);
        if *format == IngestFormat::Compact {
            let dictionaries = TenantDictionaries(&writer.ingest.dictionaries, &writer.tenant.id);
            let missing = decode_compact(request, &dictionaries, &mut points)?;
            if !missing.is_empty() {
                let ids: String = missing.iter().take(1000).map(|id| format!("\n{id:032x}")).collect();
                let error = IngestError::new(
                    StatusCode::CONFLICT,
                    format!("unknown dictionaries; resend the rows with these dictionaries:{ids}"),
                );
                return Err(IngestError { outcome: WriteOutcome::UnknownDictionary, ..error });
            }
        } else if self.method != Method::DELETE {
            format.decode(request, &mut points)?;
        }

        points.set_labels(self.extra)?;
        Ok(points)
    }
}

/// A body over the size limit is a permanent error. The client should retry after all other errors.
pub(crate) fn body_error(error: BodyError) -> IngestError {
    match error {
        BodyError::TooLarge { .. } => IngestError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!(
                "{error} (tenant setting write_body_bytes_max): send smaller batches \
                 (err-saturn-write-too-large)"
            ),
        ),
        _ => IngestError::unavailable(error),
    }
}

impl IngestError {
    /// The error response, with a body in the protocol's own format.
    pub(crate) fn response(&self, body: impl IntoResponse) -> Response {
        (self.status, self.wait_seconds.map(|seconds| [(RETRY_AFTER, seconds)]), body).into_response()
    }
}

/// The response of protocols with plain-text errors. A partly rejected request gets a 400, although the rest
/// is stored.
pub(crate) fn plain_response(result: Result<WriteSummary, IngestError>, success: StatusCode) -> Response {
    match result {
        Ok(written) if written.rejects.series == 0 => {
            (success, warning_header(&written.notes.warnings), ()).into_response()
        }
        Ok(written) => (StatusCode::BAD_REQUEST, written.rejects.describe()).into_response(),
        Err(error) => error.response(format!("{}\n", error.message)),
    }
}
