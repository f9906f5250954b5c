//! Compares periods with the peer, and sends the series that it lacks.
//!
//! A period is divided into *parts* by the keys of its series, so that each request is short. One digest shows whether the
//! peer has a part. If not, it lists the digests of its series.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_proto::region::{Digest, Digests, DigestsRequest, digests, digests_request};
use saturn_storage::{HistoryKey, StoredPeriod};

use super::history_batches;
use super::progress::contains;
use super::transfer::Transfer;
use crate::digests::{PARTS_MAX, add_digest, class_message, covers, digest_of, listed_id};
use crate::error::Result;
use crate::horizons::Wanted;
use crate::scan::{Resolution, Scan, in_background};

/// The bounds of the weight of the samples in one request. It shrinks while the peer is too slow.
const WEIGHT_MAX: usize = 16 << 20;
const WEIGHT_MIN: usize = 64 << 10;
/// The weight of a series besides its samples.
const SERIES_WEIGHT: usize = 256;
/// No further period is added to a request after this time.
const READ_TIME: Duration = Duration::from_secs(1);

/// The rest of a time range in which the tenant's shards do not change.
#[derive(Clone)]
struct Piece {
    times: Range<i64>,
    first_key: Option<HistoryKey>,
    /// The period that is done after this piece.
    completes: Option<StoredPeriod>,
}

/// The first series of a piece.
struct Part {
    piece: Piece,
    series: Vec<(HistoryKey, Digest)>,
    sum: Digest,
    /// The first series of the piece that did not fit.
    next_key: Option<HistoryKey>,
}

impl Part {
    fn is_whole(&self) -> bool {
        self.piece.first_key.is_none() && self.next_key.is_none()
    }

    fn message(&self, transfer: &Transfer) -> digests_request::Part {
        let bytes = |key: Option<HistoryKey>| key.map(|key| key.0.to_vec()).unwrap_or_default();
        digests_request::Part {
            class: Some(class_message(transfer.class_at(self.piece.times.start))),
            start_ms: self.piece.times.start,
            end_ms: self.piece.times.end,
            first_key: bytes(self.piece.first_key),
            last_key: bytes(self.next_key.and(self.series.last().map(|(key, _)| *key))),
        }
    }
}

/// The outcome of one step.
#[derive(Default)]
pub(super) struct Step {
    pub(super) completed: Vec<StoredPeriod>,
    pub(super) sent_series: u64,
}

/// A queue of periods to compare.
pub(super) struct Comparison {
    pieces: VecDeque<Piece>,
    wanted: Arc<Wanted>,
    weight: usize,
}

/// By their starts: the digests of time ranges that the peer has. Other tenants change the periods of a shard too.
#[derive(Default)]
pub(super) struct Confirmed(BTreeMap<i64, Digest>);

impl Confirmed {
    pub(super) fn retain(&mut self, stored: &[StoredPeriod]) {
        self.0.retain(|start, _| contains(stored, *start));
    }
}

impl Comparison {
    pub(super) fn new(
        transfer: &Transfer,
        wanted: Wanted,
        periods: impl Iterator<Item = StoredPeriod>,
    ) -> Self {
        let mut pieces = VecDeque::new();
        for period in periods {
            let mut from_ms = period.times.start;
            while from_ms < period.times.end {
                let (generation, _) = transfer.tenant.write_shards.generation_at(from_ms);
                let end = generation.end().saturating_add(1).min(period.times.end);
                let completes = (end == period.times.end).then(|| period.clone());
                pieces.push_back(Piece { times: from_ms..end, first_key: None, completes });
                from_ms = end;
            }
        }
        Self { pieces, wanted: Arc::new(wanted), weight: WEIGHT_MAX }
    }

    pub(super) fn is_done(&self) -> bool {
        self.pieces.is_empty()
    }

    pub(super) fn includes(&self, times: &Range<i64>) -> bool {
        self.pieces.iter().any(|piece| times.contains(&piece.times.start))
    }

    /// Compares and sends the next parts. Those in `confirmed` are skipped, and the others are added to it.
    pub(super) async fn step(&mut self, transfer: &Transfer, confirmed: &mut Confirmed) -> Result<Step> {
        let parts = self.read(transfer).await?;
        let is_open = |part: &&Part| {
            let is_confirmed = part.is_whole() && confirmed.0.get(&part.piece.times.start) == Some(&part.sum);
            !part.series.is_empty() && !is_confirmed
        };
        let open = Vec::from_iter(parts.iter().filter(is_open));
        let answers = ask(transfer, &open, false).await?;

        if answers.is_empty()
            && open.first().is_some_and(|part| part.series.len() > 1)
            && self.weight > WEIGHT_MIN
        {
            self.weight /= 4;
            return Ok(Step::default());
        }
        self.weight = WEIGHT_MAX.min(self.weight + self.weight / 8);

        // If the peer cannot read even a small part in time, that is sent as a whole.
        let handled = answers.len().max(1).min(open.len());
        let mut step = Step::default();
        for (at, part) in open[..handled].iter().enumerate() {
            let theirs = answers.get(at).and_then(|answer| answer.sum).unwrap_or_default();
            step.sent_series += repair(transfer, part, theirs).await?;
        }

        let left_ms = open.get(handled).map(|part| part.piece.times.start);
        for part in parts.into_iter().take_while(|part| Some(part.piece.times.start) != left_ms) {
            self.advance(part, confirmed, &mut step);
        }
        Ok(step)
    }

    fn advance(&mut self, part: Part, confirmed: &mut Confirmed, step: &mut Step) {
        if part.is_whole() {
            confirmed.0.insert(part.piece.times.start, part.sum);
        }

        self.pieces.pop_front();
        match part.next_key {
            Some(key) => self.pieces.push_front(Piece { first_key: Some(key), ..part.piece }),
            None => step.completed.extend(part.piece.completes),
        }
    }

    async fn read(&self, transfer: &Transfer) -> Result<Vec<Part>> {
        let pieces = Vec::from_iter(self.pieces.iter().take(PARTS_MAX).cloned());
        let mut reader =
            PartReader { shard: transfer.shard.clone(), wanted: Arc::clone(&self.wanted), room: self.weight };

        in_background(move || {
            let began = Instant::now();
            let mut parts = Vec::new();
            for piece in pieces {
                parts.push(reader.read(piece)?);
                if reader.room == 0 || began.elapsed() > READ_TIME {
                    break;
                }
            }
            Ok(parts)
        })
        .await
    }
}

struct PartReader {
    shard: Scan,
    wanted: Arc<Wanted>,
    /// The weight that the request may still get.
    room: usize,
}

impl PartReader {
    fn read(&mut self, piece: Piece) -> Result<Part> {
        let scan = self.shard.within(piece.times.clone());
        let first_key = piece.first_key;
        let mut part = Part { piece, series: Vec::new(), sum: Digest::default(), next_key: None };
        if !self.wanted.includes_any(&scan.range) {
            return Ok(part);
        }

        scan.for_each(
            Resolution::Finest,
            |key| Some(key) >= first_key,
            |key, series| {
                if self.room == 0 {
                    part.next_key = Some(key);
                    return ControlFlow::Break(());
                }

                self.room = self.room.saturating_sub(series.weight() + SERIES_WEIGHT);
                if self.wanted.includes(&series.labels, &scan.range) {
                    let digest = digest_of(key, series);
                    add_digest(&mut part.sum, digest);
                    part.series.push((key, digest));
                }
                ControlFlow::Continue(())
            },
        )?;
        Ok(part)
    }
}

/// The peer's digests of the first of these parts.
async fn ask(transfer: &Transfer, parts: &[&Part], lists_series: bool) -> Result<Vec<digests::Part>> {
    if parts.is_empty() {
        return Ok(Vec::new());
    }

    let parts = parts.iter().map(|part| part.message(transfer)).collect();
    let request = DigestsRequest { fence: Some(transfer.fence), parts, lists_series, auxiliary: None };
    Ok(transfer.peer.post::<Digests>("digests", &request).await?.parts)
}

/// Sends the series of a part that the peer lacks, and returns their number. `theirs` is its digest of the part.
async fn repair(transfer: &Transfer, part: &Part, theirs: Digest) -> Result<u64> {
    // If both regions have accepted writes, downsampled data can differ with equal counts.
    let is_contested = transfer.shard.superseded.from_ms.is_some();
    let covers = |theirs: Digest, own: Digest| covers(theirs, own) && (!is_contested || own.downsampled == 0);
    if covers(theirs, part.sum) {
        return Ok(0);
    }

    let has_any = theirs != Digest::default();
    let listed = if has_any { ask(transfer, &[part], true).await?.pop() } else { None };
    let listed = listed.unwrap_or_default().series;
    let is_lacking = |(key, own): &&(HistoryKey, Digest)| {
        listed.get(&listed_id(*key)).is_none_or(|theirs| !covers(*theirs, *own))
    };
    let lacking = HashSet::from_iter(part.series.iter().filter(is_lacking).map(|(key, _)| key.fingerprint()));

    let count = lacking.len() as u64;
    if count > 0 {
        history_batches::send(transfer, part.piece.times.clone(), lacking).await?;
    }
    Ok(count)
}
