//! The replica's side of a bulk import.
//!
//! An import can wait for a flush, so it does not hold the locks of appends. Instead, it checks its epochs again at the end.
//! Whatever it confirms was then stored before any newer record, and so is part of every later copy of the shard.

use prost::Message as _;
use saturn_model::{MemoryReservation, Selection, ShardId};
use saturn_proto::convert;
use saturn_proto::peer::history_request::Step;
use saturn_proto::peer::{HistoryReply, HistoryRequest, history_reply, history_request};
use saturn_replication::ShardRejection;
use saturn_ring::{AccessKind, Epoch};
use saturn_storage::{HistoryKey, HistoryLookup, ShardHistory, StoredSeries};
use tonic::Status;

use crate::peers::replica::{Replica, rejection_of};
use crate::peers::wire;
use crate::runtime::tasks;

/// Maximum size of the samples in one request or reply.
pub(crate) const PAYLOAD_BYTES_MAX: usize = wire::MESSAGE_BYTES_MAX / 2;

type ShardResult = Result<history_reply::Shard, ShardRejection>;

/// Handles a local or remote request. `held` grows with the reply.
pub(crate) async fn handle(
    replica: Replica,
    request: HistoryRequest,
    held: MemoryReservation,
) -> Result<HistoryReply, Status> {
    let selection =
        request.selection.as_ref().ok_or_else(|| Status::invalid_argument("the selection is missing"))?;
    let selection = convert::selection_from_message(selection)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    if request.step() == Step::Unspecified {
        return Err(Status::unimplemented("unknown step; a newer version of saturn may have sent it"));
    }

    let handler = Handler { replica, request, selection, held };
    let results = tasks::run_low_priority(move || {
        if handler.request.step() == Step::Store { handler.store() } else { handler.read() }
    });
    let results = results.await.map_err(|error| Status::internal(error.to_string()))?;

    let refused = |rejection| history_reply::Shard {
        refusal: Some(wire::rejection_message(rejection)),
        ..Default::default()
    };
    Ok(HistoryReply { shards: results.into_iter().map(|result| result.unwrap_or_else(refused)).collect() })
}

struct Handler {
    replica: Replica,
    request: HistoryRequest,
    selection: Selection,
    held: MemoryReservation,
}

/// No record has an invalid number, so the epoch check rejects it.
fn id_of(shard: &history_request::Shard) -> ShardId {
    ShardId(u16::try_from(shard.shard).unwrap_or(u16::MAX))
}

impl Handler {
    fn store(&self) -> Vec<ShardResult> {
        let check = |shard: &history_request::Shard| {
            self.replica.check(id_of(shard), Epoch(shard.epoch), AccessKind::Write)
        };
        let admitted: Vec<_> = self.request.shards.iter().map(check).collect();

        let placement = self.replica.placement.load();
        let mut parts = Vec::new();
        for (shard, _) in self.request.shards.iter().zip(&admitted).filter(|(_, admitted)| admitted.is_ok()) {
            let deleted_through =
                placement.record(id_of(shard)).map_or(0, |record| record.deleted_through().0);
            parts.push(ShardHistory { shard: id_of(shard), deleted_through, segments: &shard.data });
        }
        let stored = self
            .replica
            .engine
            .import_history(&self.selection.tenant, self.selection.start, &parts)
            .map_err(rejection_of);

        let confirm = |(shard, admitted): (_, Result<(), ShardRejection>)| {
            admitted?;
            stored.clone()?;
            check(shard).map(|()| history_reply::Shard::default())
        };
        self.request.shards.iter().zip(admitted).map(confirm).collect()
    }

    fn read(&self) -> Vec<ShardResult> {
        let check = |shard: &history_request::Shard| {
            self.replica.check_read(id_of(shard), Epoch(shard.epoch), &self.selection.times())
        };
        let mut bytes_left = PAYLOAD_BYTES_MAX;
        let read_shard = |shard| {
            check(shard)?;
            let reply = if self.request.step() == Step::Count {
                self.count(shard)?
            } else {
                self.look_up(shard, bytes_left)?
            };

            bytes_left = bytes_left.saturating_sub(reply.encoded_len());
            self.held.grow(reply.encoded_len()).map_err(|error| ShardRejection::Failed(error.to_string()))?;
            check(shard).map(|()| reply)
        };
        self.request.shards.iter().map(read_shard).collect()
    }

    fn count(&self, shard: &history_request::Shard) -> ShardResult {
        let counts =
            self.replica.engine.count_samples(id_of(shard), &self.selection).map_err(rejection_of)?;
        Ok(history_reply::Shard { counts: counts.into_iter().collect(), ..Default::default() })
    }

    fn look_up(&self, shard: &history_request::Shard, bytes_max: usize) -> ShardResult {
        let lookup = HistoryLookup {
            tenant: self.selection.tenant.clone(),
            times: self.selection.start.0..=self.selection.end.0,
            with_neighbors: self.request.with_neighbors,
        };
        let keys: Vec<HistoryKey> = shard.data.as_chunks().0.iter().copied().map(HistoryKey).collect();
        let stored = self
            .replica
            .engine
            .stored_history(id_of(shard), &lookup, &keys, bytes_max as u64)
            .map_err(rejection_of)?;

        let message = |series: StoredSeries| history_reply::Series {
            samples: series.samples.into(),
            before: series.before.map(f64::to_bits),
            after: series.after.map(f64::to_bits),
            is_live: series.is_live,
        };
        Ok(history_reply::Shard {
            series: stored.series.into_iter().map(message).collect(),
            series_of_day: stored.series_of_day,
            is_backlogged: stored.is_backlogged,
            ..Default::default()
        })
    }
}
