//! Handler for VictoriaMetrics's `/api/v1/import`, a stream of JSON lines of any length.
//!
//! The lines are converted to remote-write batches while they arrive. Each batch is stored like a separate
//! request, so the same limits and ingest settings apply.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest as _, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_ENCODING;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use prost::encoding::message;
use saturn_api::{Requester, Tenant};
use saturn_formats::decoders::json_lines::{LineError, parse_line};
use saturn_formats::decoders::{ContentEncoding, Decompressed, IngestFormat, StreamDecompressor};
use saturn_formats::prometheus::remote_read::TimeSeries;
use saturn_model::{MemoryReservation, TenantId, format_bytes};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::batch_builder::WriteSummary;
use crate::error::IngestError;
use crate::push::{PushRequest, plain_response};
use crate::read_ahead::ReadAhead;
use crate::rejections::Rejections;
use crate::state::Ingest;
use crate::writer::TenantWriter;

/// Bytes that are decompressed in one step.
const STEP_BYTES: usize = 64 << 10;
/// Maximum decoded size of a batch.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// Upper bounds for the decoded size of a sample and of a label, without the text of the labels.
const SAMPLE_BYTES: usize = 128;
const LABEL_BYTES: usize = 16;
/// The most memory that the samples of a line take per byte of its text.
const PARSED_BYTES: usize = 8;
/// An import stops after this many invalid lines, because the body probably has another format.
const INVALID_LINES_MAX: usize = 1000;
/// How long an import that has begun waits for a rate limit or an unavailable shard.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

/// `POST /api/v1/import`
pub(crate) async fn import(State(ingest): State<Ingest>, request: Request) -> Response {
    let workers = ingest.workers.clone();
    let (_caller, caller_is_gone) = oneshot::channel::<()>();
    let importing = workers.spawn(async move {
        let (parts, body) = request.into_parts();
        let (limits, request) = (Arc::clone(&ingest.limits), parts.clone());
        let record = |error: &IngestError| error.record(&limits.rejections, &request);
        let mut import = Import::new(ingest, parts).inspect_err(record)?;

        let outcome = tokio::select! {
            outcome = import.run(body) => outcome,
            _ = caller_is_gone => return Err(IngestError::unavailable("client disconnected")),
        };
        import.invalid.record_request(&limits.rejections, &request);
        if let Err(error) = &outcome
            && !import.has_failed_batch
        {
            record(error);
        }

        match outcome {
            Ok(()) => Ok(import.written),
            Err(error) if import.stored_lines == 0 => Err(error),
            Err(error) => {
                let progress = format!("the first {} lines were imported", import.stored_lines);
                Err(IngestError { message: format!("{}; {progress}", error.message), ..error })
            }
        }
    });
    let result = importing
        .await
        .unwrap_or_else(|error| Err(IngestError::unavailable(format!("cannot store the request: {error}"))));
    plain_response(result, StatusCode::NO_CONTENT)
}

/// The state of one import.
struct Import {
    ingest: Ingest,
    /// The request that each batch repeats.
    parts: Parts,
    tenant: TenantId,
    decompressor: StreamDecompressor,
    line_bytes_max: usize,
    batch_bytes_max: usize,
    /// A remote-write request with the samples that are not stored yet.
    batch: Vec<u8>,
    /// The size of the batch if each sample has its own labels, as during relabeling.
    batch_bytes: usize,
    /// The number of lines that are in the batch or stored.
    lines: usize,
    stored_lines: usize,
    /// The invalid lines. Each batch records its own rejections.
    invalid: Rejections,
    has_failed_batch: bool,
    has_begun: bool,
    written: WriteSummary,
    _memory: MemoryReservation,
}

impl Import {
    fn new(ingest: Ingest, mut parts: Parts) -> Result<Self, IngestError> {
        let Tenant(tenant) = Tenant::of(&parts)?;
        let encoding = parts.headers.remove(CONTENT_ENCODING);
        let encoding = encoding.as_ref().map_or("".into(), |name| String::from_utf8_lossy(name.as_bytes()));
        let decompressor =
            ContentEncoding::from_name(&encoding).and_then(StreamDecompressor::new).ok_or_else(|| {
                IngestError::unsupported(format!(
                    "content encoding {encoding:?} is not supported: expected gzip, zstd or deflate"
                ))
            })?;
        let limits = &tenant.limits;
        let batch_bytes_max =
            BATCH_BYTES_MAX.min(limits.write_body_bytes_max).min(limits.write_decoded_bytes_max / 2);
        let memory = ingest.memory.reserve(decompressor.memory_bytes() + batch_bytes_max / 4);
        Ok(Self {
            _memory: memory.map_err(IngestError::unavailable)?,
            ingest,
            parts,
            tenant: tenant.id.clone(),
            decompressor,
            line_bytes_max: limits.write_decoded_bytes_max,
            batch_bytes_max,
            batch: Vec::new(),
            batch_bytes: 0,
            lines: 0,
            stored_lines: 0,
            invalid: Rejections::default(),
            has_failed_batch: false,
            has_begun: false,
            written: WriteSummary::default(),
        })
    }

    async fn run(&mut self, body: Body) -> Result<(), IngestError> {
        let mut body = ReadAhead::new(body, self.ingest.memory.empty_reservation());
        let mut step = vec![0; STEP_BYTES];
        let mut line = Vec::new();
        let line_memory = self.ingest.memory.empty_reservation();
        while let Some(len) = self.read(&mut body, &mut step).await? {
            for part in step[..len].split_inclusive(|byte| *byte == b'\n') {
                if line.is_empty() && part.ends_with(b"\n") && part.trim_ascii().is_empty() {
                    self.lines += 1;
                    continue;
                }
                if line.len() + part.len() > self.line_bytes_max {
                    return Err(self.line_too_long());
                }
                line.extend_from_slice(part);
                // The buffer keeps the size of the longest line.
                line_memory
                    .grow(line.len().saturating_sub(line_memory.bytes()))
                    .map_err(IngestError::unavailable)?;
                if part.ends_with(b"\n") {
                    self.add_line(&line).await?;
                    line.clear();
                }
            }
        }
        self.add_line(&line).await?;
        self.store().await?;

        let warnings = &self.written.notes.warnings;
        self.ingest.metrics.unrecognized.record(&self.tenant, self.parts.uri.path(), warnings);
        Ok(())
    }

    /// Decompresses the next part of the body into `buffer`. Returns its length, or `None` at the end.
    async fn read(&mut self, body: &mut ReadAhead, buffer: &mut [u8]) -> Result<Option<usize>, IngestError> {
        // A small body can expand to any amount of text, so each step queues with the writes of other tenants.
        tokio::task::yield_now().await;
        body.fill()?;
        let requester =
            Requester { tenant: self.tenant.clone(), is_critical: false, running_max: usize::MAX };
        let deadline = self.retry_deadline();
        while let Err(full) = self.ingest.admission.acquire(requester.clone()).await {
            wait_to_retry(full.into(), deadline).await?;
        }
        loop {
            match self.decompressor.read(buffer).map_err(IngestError::invalid)? {
                Decompressed::Bytes(len) => return Ok(Some(len)),
                Decompressed::End => return Ok(None),
                Decompressed::NeedsInput => self.decompressor.supply(body.next().await?),
            }
        }
    }

    fn line_too_long(&self) -> IngestError {
        let message = format!(
            "line {} exceeds the limit of {} (tenant setting write_decoded_bytes_max): export with \
             max_rows_per_line=10000 (err-saturn-write-too-large)",
            self.lines + 1,
            format_bytes(self.line_bytes_max as u64)
        );
        IngestError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    }

    async fn add_line(&mut self, line: &[u8]) -> Result<(), IngestError> {
        let _memory =
            self.ingest.memory.reserve(line.len() * PARSED_BYTES).map_err(IngestError::unavailable)?;
        match parse_line(line, self.ingest.clock.now_ms(), &mut self.written.notes.warnings) {
            Ok(Some(series)) => self.add_series(series).await?,
            Ok(None) => {}
            Err(error) => {
                let message = format!("line {}: {error}", self.lines + 1);
                if error == LineError::Utf16 {
                    return Err(IngestError::invalid(message));
                }
                self.invalid.add(1, message.clone());
                self.written.rejects.add(1, message);
                if self.invalid.samples == INVALID_LINES_MAX {
                    return Err(IngestError::invalid(format!(
                        "giving up after {INVALID_LINES_MAX} invalid lines, such as {}",
                        self.written.rejects.messages.join("; ")
                    )));
                }
            }
        }
        self.lines += 1;
        Ok(())
    }

    /// Adds the samples of a series to the batch, and stores the batch whenever it is full.
    async fn add_series(&mut self, mut series: TimeSeries) -> Result<(), IngestError> {
        let labels = series.labels.iter().map(|label| LABEL_BYTES + label.name.len() + label.value.len());
        // The query string is at least as long as the labels that `extra_label` adds.
        let sample_bytes = SAMPLE_BYTES + labels.sum::<usize>() + self.parts.uri.query().map_or(0, str::len);
        for samples in
            std::mem::take(&mut series.samples).chunks((self.batch_bytes_max / sample_bytes).max(1))
        {
            let bytes = samples.len() * sample_bytes;
            if !self.batch.is_empty() && self.batch_bytes + bytes > self.batch_bytes_max {
                self.store().await?;
            }
            series.samples = samples.to_vec();
            message::encode(1, &series, &mut self.batch);
            self.batch_bytes += bytes;
        }
        Ok(())
    }

    async fn store(&mut self) -> Result<(), IngestError> {
        let (batch, deadline) = (Bytes::from(std::mem::take(&mut self.batch)), self.retry_deadline());
        let written = loop {
            let writer = TenantWriter::new(&self.ingest, &self.tenant)?;
            writer.check_role(&self.tenant)?;
            if self.has_begun && writer.is_closed() {
                let message = format!(
                    "tenant {} was suspended during the import (err-saturn-tenant-suspended)",
                    self.tenant
                );
                return Err(IngestError::new(StatusCode::FORBIDDEN, message));
            }
            let request = Request::from_parts(self.parts.clone(), Body::from(batch.clone()));
            let Ok(push) = PushRequest::from_request(request, &self.ingest).await;
            match push.store(Ok(IngestFormat::RemoteWrite)).await {
                Ok(written) => break written,
                Err(error) => {
                    let waited = wait_to_retry(error, deadline).await;
                    self.has_failed_batch = waited.is_err();
                    waited?;
                }
            }
        };
        self.written.join(written);
        (self.batch_bytes, self.stored_lines, self.has_begun) = (0, self.lines, true);
        Ok(())
    }

    /// The time until which temporary errors are retried. Once a batch is stored, waiting is cheaper than an
    /// error, after which the client would send the whole body again.
    fn retry_deadline(&self) -> Instant {
        Instant::now() + if self.has_begun { RETRY_TIMEOUT } else { Duration::ZERO }
    }
}

/// Waits as long as a temporary error asks. Returns the error if it is permanent, or if that takes too long.
async fn wait_to_retry(error: IngestError, deadline: Instant) -> Result<(), IngestError> {
    let retry_at = error.wait_seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds.max(1)));
    tokio::time::sleep_until(retry_at.filter(|time| *time <= deadline).ok_or(error)?).await;
    Ok(())
}
