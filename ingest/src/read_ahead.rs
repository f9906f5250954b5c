//! Reads a request body ahead of its consumer.
//!
//! The server notices a closed connection only after it has read what the client has sent. The megabytes in the sockets can
//! expand to gigabytes of work, which must not go on without a client.

use std::collections::VecDeque;

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures::stream::Fuse;
use futures::{FutureExt as _, StreamExt as _};
use saturn_model::MemoryReservation;

use crate::error::IngestError;

/// Linux's default limit on the send buffer of a socket.
const AHEAD_BYTES_MAX: usize = 4 << 20;

pub(crate) struct ReadAhead {
    body: Fuse<BodyDataStream>,
    parts: VecDeque<Bytes>,
    bytes: usize,
    bytes_max: usize,
    memory: MemoryReservation,
}

fn broken(error: axum::Error) -> IngestError {
    IngestError::unavailable(format!("cannot read the request body: {error}"))
}

impl ReadAhead {
    /// `memory` grows with the parts that wait.
    pub(crate) fn new(body: Body, memory: MemoryReservation) -> Self {
        let body = body.into_data_stream().fuse();
        Self { body, parts: VecDeque::new(), bytes: 0, bytes_max: AHEAD_BYTES_MAX, memory }
    }

    /// Takes in the parts that have arrived, as far as there is memory for them.
    pub(crate) fn fill(&mut self) -> Result<(), IngestError> {
        while self.bytes < self.bytes_max
            && let Some(Some(part)) = self.body.next().now_or_never()
        {
            let part = part.map_err(broken)?;
            self.bytes += part.len();
            self.parts.push_back(part);
            if self.memory.grow(self.bytes.saturating_sub(self.memory.bytes())).is_err() {
                self.bytes_max = 0;
            }
        }
        Ok(())
    }

    /// Returns `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, IngestError> {
        let Some(part) = self.parts.pop_front() else {
            return self.body.next().await.transpose().map_err(broken);
        };
        self.bytes -= part.len();
        Ok(Some(part))
    }
}
