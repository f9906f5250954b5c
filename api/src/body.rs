//! Request bodies: the timeout for slow clients, and reading within the memory budget.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use saturn_model::{MemoryPool, MemoryReservation, format_bytes, format_duration};
use tokio::time::{Instant, Sleep, timeout};

use crate::error::ApiError;

/// A request body must deliver this many bytes in each [`BODY_READ_PERIOD`], or end.
const BODY_BYTES_MIN: u64 = 10 << 10;
const BODY_READ_PERIOD: Duration = Duration::from_secs(10);
/// An unread request body is drained for this long, and up to [`DRAIN_BYTES_MAX`]. A client that is
/// disconnected while it sends does not see the error response.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const DRAIN_BYTES_MAX: usize = 64 << 20;

/// The client sends the request body too slowly.
#[derive(Debug, thiserror::Error)]
#[error(
    "request body is arriving too slowly: less than {} in {}",
    format_bytes(BODY_BYTES_MIN),
    format_duration(BODY_READ_PERIOD)
)]
pub(crate) struct BodyTooSlow;

/// A body that must arrive at a minimum rate while it is being read.
pub(crate) struct PacedBody {
    /// `None` once the body has been read to its end.
    body: Option<Incoming>,
    /// Set while the body is being read.
    deadline: Option<Pin<Box<Sleep>>>,
    /// Bytes received since the deadline was set.
    bytes: u64,
}

impl PacedBody {
    pub(crate) fn new(body: Incoming) -> Self {
        Self { body: Some(body), deadline: None, bytes: 0 }
    }
}

impl Drop for PacedBody {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) {
            tokio::spawn(timeout(DRAIN_TIMEOUT, discard(body)));
        }
    }
}

async fn discard(mut body: Incoming) {
    let mut left = DRAIN_BYTES_MAX;
    while let Some(Ok(frame)) = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
    {
        let Some(rest) = left.checked_sub(frame.data_ref().map_or(0, Bytes::len)) else { break };
        left = rest;
    }
}

impl http_body::Body for PacedBody {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(context) {
            if !matches!(frame, Some(Ok(_))) {
                this.body = None;
            }
            let bytes = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref().map(Bytes::len));
            this.bytes += bytes.unwrap_or(0) as u64;
            if this.bytes >= BODY_BYTES_MIN {
                (this.deadline, this.bytes) = (None, 0);
            }
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        let new = || Box::pin(tokio::time::sleep_until(Instant::now() + BODY_READ_PERIOD));
        ready!(this.deadline.get_or_insert_with(new).as_mut().poll(context));
        Poll::Ready(Some(Err(BodyTooSlow.into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), Incoming::size_hint)
    }
}

/// The reason why a request body could not be read.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The body exceeds the size limit.
    #[error("request body exceeds the limit of {}", format_bytes(*bytes_max as u64))]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// The node has no memory for the body.
    #[error(transparent)]
    OutOfMemory(#[from] saturn_model::OutOfMemory),
    /// The client is too slow, or disconnected.
    #[error("cannot read the request body: {0}")]
    Broken(String),
}

/// Reads a whole body. Takes memory from the budget as the bytes arrive.
pub async fn read_body(
    mut body: Body,
    bytes_max: usize,
    memory: &MemoryPool,
) -> Result<(Bytes, MemoryReservation), BodyError> {
    let taken = memory.empty_reservation();
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(BodyError::TooLarge { bytes_max });
    }
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(0);
    let mut bytes = Vec::new();
    loop {
        let frame = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
        let Some(frame) = frame else { break };
        let frame = frame.map_err(|error| BodyError::Broken(describe(&error)))?;
        let Ok(data) = frame.into_data() else { continue };
        if bytes.len() + data.len() > bytes_max {
            return Err(BodyError::TooLarge { bytes_max });
        }
        taken.grow(data.len())?;
        // Few steps mean few copies. A client that announces much and sends little still gets little.
        let needed = bytes.len() + data.len();
        if needed > bytes.capacity() && needed <= announced {
            bytes.reserve_exact(announced.min(16 * needed) - bytes.len());
        }
        bytes.extend_from_slice(&data);
    }
    Ok((bytes.into(), taken))
}

/// The message of the root cause. The errors that wrap it add nothing.
fn describe(error: &axum::Error) -> String {
    let mut error: &dyn std::error::Error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> Self {
        let text = error.to_string();
        match error {
            BodyError::TooLarge { .. } => Self::too_large(text),
            BodyError::OutOfMemory(_) => Self::unavailable(text),
            BodyError::Broken(_) => Self::bad_data(text),
        }
    }
}
