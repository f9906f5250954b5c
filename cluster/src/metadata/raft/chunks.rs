//! Reassembles Raft messages that are too large for one call, such as the snapshot of a shard with many
//! alerts.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use saturn_proto::peer::RaftRequest;

/// Size of a chunk, and of the largest message that is sent whole.
pub(super) const CHUNK_BYTES: usize = 2 << 20;
/// A transfer without a chunk for this long has been abandoned.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The received parts of unfinished messages, by transfer.
#[derive(Default)]
pub(super) struct Reassembly(Mutex<HashMap<u64, (Vec<u8>, Instant)>>);

impl Reassembly {
    /// Stores a part that is not the last one.
    pub(super) fn add(&self, request: &RaftRequest) -> anyhow::Result<()> {
        let bytes = self.append(request)?;
        self.0.lock().insert(request.transfer, (bytes, Instant::now()));
        Ok(())
    }

    /// Returns the whole payload that ends with this request.
    pub(super) fn finish(&self, request: &RaftRequest) -> anyhow::Result<Bytes> {
        if request.transfer == 0 { Ok(request.payload.clone()) } else { Ok(self.append(request)?.into()) }
    }

    /// Drops the parts of abandoned transfers.
    pub(super) fn evict_idle(&self) {
        self.0.lock().retain(|_, (_, used)| used.elapsed() < IDLE_TIMEOUT);
    }

    fn append(&self, request: &RaftRequest) -> anyhow::Result<Vec<u8>> {
        let mut bytes = self.0.lock().remove(&request.transfer).map(|(bytes, _)| bytes).unwrap_or_default();
        anyhow::ensure!(
            bytes.len() as u64 == request.offset,
            "earlier parts of the Raft message are missing"
        );
        bytes.extend_from_slice(&request.payload);
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(transfer: u64, offset: u64, payload: &'static str) -> RaftRequest {
        RaftRequest { transfer, offset, payload: payload.into(), ..Default::default() }
    }

    #[test]
    fn parts_are_joined_and_a_gap_is_an_error() {
        let reassembly = Reassembly::default();
        reassembly.add(&part(1, 0, "ab")).unwrap();
        reassembly.add(&part(2, 0, "xy")).unwrap();
        assert_eq!(reassembly.finish(&part(1, 2, "c")).unwrap(), "abc");
        assert!(reassembly.finish(&part(2, 4, "z")).is_err());
        assert_eq!(reassembly.finish(&part(0, 0, "whole")).unwrap(), "whole");
    }
}
