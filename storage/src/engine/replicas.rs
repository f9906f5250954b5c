//! The engine's interface for comparing and exchanging samples with other replicas.

use std::ops::Range;

use saturn_model::{Fingerprint, ShardHashes, ShardId, TimestampMs};

use super::Engine;
use crate::auxiliary::ExportedAuxiliary;
use crate::error::StorageError;
use crate::exchange::checksums::{self, WindowChecksums};
use crate::exchange::day_cache::DayDigest;
use crate::exchange::import::{self, Importer};
use crate::exchange::snapshot::{self, ShardSnapshot};
use crate::exchange::{compacted_days, day_digest, digest};
use crate::segments::keys::{WINDOW_MS, Window};

fn window_at(start: TimestampMs) -> Result<Window, StorageError> {
    let window = Window::of(start.0).filter(|window| window.start() == start.0);
    window.ok_or_else(|| StorageError::Invalid {
        reason: format!("timestamp {start} is not the start of a 2h window"),
    })
}

impl Engine {
    /// Computes a digest of the shard's samples in the 2 h window that begins at `window_start`. Equal
    /// samples give equal digests on every node, regardless of how they were written. The digest has 256
    /// buckets, selected by the fingerprint's highest byte. Blocks.
    ///
    /// # Errors
    /// `Invalid` if no window begins there; `Corrupt` if stored data is corrupt.
    pub fn digest(&self, shard: ShardId, window_start: TimestampMs) -> Result<[u64; 256], StorageError> {
        Ok(self.digest_slices(shard, window_start, i64::MIN..i64::MAX, WINDOW_MS)?.swap_remove(0))
    }

    /// Like [`Engine::digest`], but only of the samples within `times`, and with one digest per time slice of
    /// the window. `slice_ms` must divide the window.
    ///
    /// # Errors
    /// Those of [`Engine::digest`].
    pub fn digest_slices(
        &self,
        shard: ShardId,
        window_start: TimestampMs,
        times: Range<i64>,
        slice_ms: i64,
    ) -> Result<Vec<[u64; 256]>, StorageError> {
        let window = window_at(window_start)?;
        if slice_ms <= 0 || WINDOW_MS % slice_ms != 0 {
            let reason = format!("slices of {slice_ms} ms do not divide a window of {WINDOW_MS} ms");
            return Err(StorageError::Invalid { reason });
        }
        digest::digest(&self.inner.store, shard, window, times, slice_ms)
    }

    /// Computes a digest of a whole day, which is the same before and after downsampling. Blocks.
    ///
    /// # Errors
    /// `Invalid` if no day begins there; `Corrupt` if stored data is corrupt.
    pub fn day_digest(&self, shard: ShardId, day: TimestampMs) -> Result<DayDigest, StorageError> {
        day_digest::compute(&self.inner.store, shard, day)
    }

    /// The checksums of the 2 h window that begins at `window_start`. Reads no samples.
    ///
    /// # Errors
    /// `Invalid` if no window begins there.
    pub fn checksums(
        &self,
        shard: ShardId,
        window_start: TimestampMs,
    ) -> Result<WindowChecksums, StorageError> {
        let (window, shard) = (window_at(window_start)?, self.inner.store.existing_shard(shard));
        Ok(shard.map_or(WindowChecksums::EMPTY, |shard| checksums::of_window(&shard, window)))
    }

    /// The sum of the checksums of the windows in a time range, if all are known. Reads no samples.
    pub fn checksum_of(&self, shard: ShardId, range: Range<i64>) -> Option<u64> {
        let shard = self.inner.store.existing_shard(shard)?;
        let windows = shard.head.lock().checksums(range, saturn_model::WINDOW_MS);
        windows.into_iter().try_fold(0_u64, |sum, window| Some(sum.wrapping_add(window?)))
    }

    /// The sum of [`Engine::stored_periods`] for each minute of a window. Returns `None` if these are not known.
    pub fn change_sums_by_minute(&self, shard: ShardId, window_start: TimestampMs) -> Option<Vec<u64>> {
        let (window, shard) = (window_at(window_start).ok()?, self.inner.store.existing_shard(shard)?);
        shard.head.lock().change_sums_by_minute(window)
    }

    /// The checksums of the time range of a query. Reads no samples.
    pub fn shard_hashes(&self, shard: ShardId, from: TimestampMs, to: TimestampMs) -> ShardHashes {
        let shard = self.inner.store.existing_shard(shard);
        shard.map(|shard| checksums::of_query(&shard, (from.0, to.0))).unwrap_or_default()
    }

    /// Compares another replica's hashes with this node's. Returns the time before which both provably have
    /// the same samples, starting at `from`.
    pub fn same_before(
        &self,
        shard: ShardId,
        (from, to): (TimestampMs, TimestampMs),
        remote: &ShardHashes,
    ) -> Option<TimestampMs> {
        checksums::same_before((from.0, to.0), &self.shard_hashes(shard, from, to), remote).map(TimestampMs)
    }

    /// Like [`Engine::shard_hashes`], but one set of checksums for all these shards.
    pub fn summed_hashes(&self, shards: &[ShardId], from: TimestampMs, to: TimestampMs) -> ShardHashes {
        let all = self.inner.store.shards.read();
        let own = Vec::from_iter(shards.iter().filter_map(|shard| all.get(shard).cloned()));
        drop(all);
        checksums::sum_of_query(&own, (from.0, to.0))
    }

    /// Like [`Engine::same_before`], for another replica's [`Engine::summed_hashes`] of the same shards.
    pub fn all_same_before(
        &self,
        shards: &[ShardId],
        (from, to): (TimestampMs, TimestampMs),
        remote: &ShardHashes,
    ) -> Option<TimestampMs> {
        checksums::same_before((from.0, to.0), &self.summed_hashes(shards, from, to), remote).map(TimestampMs)
    }

    /// A reference for each of these series that is in memory. It names no other series in the shard while the ID of
    /// [`Engine::read_position`] stays the same.
    pub fn series_references(&self, shard: ShardId, series: &[Fingerprint]) -> Vec<Option<u32>> {
        let shard = self.inner.store.existing_shard(shard);
        shard.map_or_else(|| vec![None; series.len()], |shard| shard.ordinals_of(series))
    }

    /// The series of each of these [references](Engine::series_references), if it is still in memory.
    pub fn referenced_series(&self, shard: ShardId, references: &[u32]) -> Vec<Option<Fingerprint>> {
        let shard = self.inner.store.existing_shard(shard);
        shard.map_or_else(|| vec![None; references.len()], |shard| shard.fingerprints_of(references))
    }

    /// Takes a snapshot of the shard for another replica: see [`ShardSnapshot`]. The in-memory samples are
    /// copied under the shard's lock; table files stay until the snapshot is dropped. Blocks while a flush or
    /// compaction runs. An unknown shard is empty.
    pub fn snapshot(&self, shard: ShardId) -> ShardSnapshot<'_> {
        snapshot::snapshot(&self.inner.store, shard)
    }

    /// Returns an importer that writes another replica's export, or a backfill, into new segments, bypassing
    /// the head and the WAL. See [`Importer::ingest`]. `deleted_through` is the source's
    /// [`Engine::deleted_through`]; nothing is imported while this shard's value differs. Blocks.
    ///
    /// # Errors
    /// `Corrupt` if the rows of the shard's series cannot be read.
    pub fn importer(&self, shard: ShardId, deleted_through: u64) -> Result<Importer<'_>, StorageError> {
        import::importer(&self.inner.store, shard, deleted_through)
    }

    /// Exports the shard's current exemplars and metadata in chunks of about `chunk_bytes`, for another
    /// replica ([`Importer::ingest_auxiliary`]). The exemplars of one series may span several chunks.
    pub fn export_auxiliary(&self, shard: ShardId, chunk_bytes: usize) -> Vec<ExportedAuxiliary> {
        let Some(known) = self.inner.store.existing_shard(shard) else { return Vec::new() };
        known.auxiliary.lock().export(shard, chunk_bytes)
    }

    /// The start times of the windows in which the shard may have samples on disk, ascending. Reads no
    /// samples.
    pub fn windows_on_disk(&self, shard: ShardId) -> Vec<TimestampMs> {
        let Some(shard) = self.inner.store.existing_shard(shard) else { return Vec::new() };
        let (segments, _) = shard.segments_and_tombstones();
        let windows = snapshot::windows_on_disk(&segments).into_iter();
        windows.map(|window| TimestampMs(window.start())).collect()
    }

    /// The start times of the windows in which the shard may have samples, ascending. Reads no samples.
    pub fn windows(&self, shard: ShardId) -> Vec<TimestampMs> {
        self.windows_from(shard, 0)
    }

    /// Like [`Engine::windows`], but only for the head and the segments from number `first_segment` on.
    fn windows_from(&self, shard: ShardId, first_segment: u64) -> Vec<TimestampMs> {
        let Some(shard) = self.inner.store.existing_shard(shard) else { return Vec::new() };
        let head = shard.head.lock();
        let (mut windows, mut segments) = (head.windows(), head.segments.to_vec());
        drop(head);
        segments.retain(|segment| segment.key.segment >= first_segment);
        windows.extend(snapshot::windows_on_disk(&segments));
        windows.into_iter().map(|window| TimestampMs(window.start())).collect()
    }

    /// Returns the shard's windows that may have received samples since the marker `since`, and the current
    /// marker. Markers belong to this data directory and survive restarts; 0 means the beginning. Reads no
    /// samples. Blocks while a flush runs.
    pub fn changed_windows(&self, shard: ShardId, since: u64) -> (Vec<TimestampMs>, u64) {
        // Add one, so that 0 is never a marker.
        let marker = *self.inner.store.next_segment.lock() + 1;
        // A marker from the future belongs to a data directory that this one has replaced.
        let first_segment = if since > marker { 0 } else { since.saturating_sub(1) };
        (self.windows_from(shard, first_segment), marker)
    }

    /// The start times of the days that [`ShardSnapshot::export_days`] can export, ascending.
    pub fn exportable_days(&self, shard: ShardId) -> Vec<TimestampMs> {
        let store = &self.inner.store;
        store
            .existing_shard(shard)
            .map(|shard| compacted_days::exportable_days(store, &shard))
            .unwrap_or_default()
    }
}
