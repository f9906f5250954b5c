//! The losses that this node has found on its own disk, in `losses.json`.
//!
//! A loss is *pending* until the shard's record lists it as a missing range (`shards/healing.rs`). Coordinators do not
//! know of it yet, so the replica rejects reads of its time range. Before metadata version 12, a loss stays pending
//! until it is filled.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, RwLock};
use saturn_encryption::Encryption;
use saturn_model::ShardId;
use saturn_ring::{Epoch, Generation, LossCause, MissingChange, MissingRange, MissingRanges, NodeId};
use saturn_storage::{Loss, SegmentLoss};
use serde::{Deserialize, Serialize};

use crate::runtime::state_files::{self, DamagedFile};

pub(super) const FILE: &str = "losses.json";
/// Maximum number of damaged segments whose details are kept.
const SEGMENTS_MAX: usize = 64;
/// Maximum number of lost series that are listed for a segment.
const SERIES_MAX: usize = 4096;
/// Series are listed if at most one in this many is lost. Otherwise it is cheaper to copy the whole segment.
const SERIES_SHARE: u64 = 8;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct LossFile {
    /// How often the node has lost its Raft log.
    noticed: u32,
    /// The directory's generation before it last lost its Raft log.
    former: Option<Generation>,
    /// Pending losses that may affect any shard and time.
    disk: BTreeSet<LossCause>,
    /// The other pending losses. Their `since` is a value of `additions`.
    shards: BTreeMap<u16, MissingRanges>,
    additions: u64,
    segments: Vec<DamagedSegment>,
}

/// The details of a damaged segment, with which it can be healed cheaply and from any source.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct DamagedSegment {
    shard: ShardId,
    pub(crate) range: Range<i64>,
    /// The fingerprints of the lost series, if those are few.
    pub(crate) series: Option<Vec<u128>>,
    /// The start and the checksum of each window before the loss, where known.
    pub(crate) checksums: Vec<(i64, u64)>,
    pub(crate) was_downsampled: bool,
}

/// The contents of `losses.json`. Each change is durable when it returns, and blocks until then.
#[derive(Debug)]
pub(crate) struct LocalLosses {
    me: NodeId,
    path: PathBuf,
    encryption: Encryption,
    /// Held during a change, so that readers do not wait for the disk.
    writing: Mutex<()>,
    file: RwLock<LossFile>,
}

impl LossFile {
    fn has_pending(&self) -> bool {
        !self.disk.is_empty() || !self.shards.is_empty()
    }

    fn change_shard(&mut self, shard: ShardId, change: &MissingChange) {
        let pending = self.shards.remove(&shard.0).unwrap_or_default();
        let pending = pending.changed(change, Epoch(self.additions));
        if !pending.is_empty() {
            self.shards.insert(shard.0, pending);
        }
    }

    fn add_segment(&mut self, shard: ShardId, range: &Range<i64>, loss: SegmentLoss) {
        let are_few =
            loss.series.len() <= SERIES_MAX && loss.series.len() as u64 * SERIES_SHARE <= loss.series_before;
        let mut segment = DamagedSegment {
            shard,
            range: range.clone(),
            series: are_few.then(|| loss.series.iter().map(|series| series.0).collect()),
            checksums: loss.checksums,
            was_downsampled: loss.was_downsampled,
        };

        // Neither checksum covers both losses and the samples that arrived between them.
        let starts: BTreeSet<i64> = segment.checksums.iter().map(|(start, _)| *start).collect();
        for earlier in self.segments.iter_mut().filter(|earlier| earlier.shard == shard) {
            let overlaps = earlier.range.start < range.end && range.start < earlier.range.end;
            if overlaps || earlier.checksums.iter().any(|(start, _)| starts.contains(start)) {
                earlier.checksums.clear();
                segment.checksums.clear();
            }
        }

        if self.segments.len() >= SEGMENTS_MAX {
            self.segments.iter_mut().for_each(|earlier| earlier.checksums.clear());
            segment.checksums.clear();
            self.segments.remove(0);
        }
        self.segments.push(segment);
    }
}

impl LocalLosses {
    pub(crate) fn open(dir: &Path, me: &NodeId, encryption: Encryption) -> anyhow::Result<Self> {
        let path = dir.join(FILE);
        let file: LossFile = match state_files::load_either(&path, &encryption) {
            Err(error) if error.is::<DamagedFile>() => {
                tracing::error!(
                    error = format!("{error:#}"),
                    "repairing all shards (err-saturn-data-damaged)"
                );
                LossFile { noticed: 1, disk: [LossCause::DamagedStorage].into(), ..LossFile::default() }
            }
            loaded => loaded?.unwrap_or_default(),
        };
        Ok(Self { me: me.clone(), path, encryption, writing: Mutex::default(), file: RwLock::new(file) })
    }

    fn update(&self, change: impl FnOnce(&mut LossFile)) -> anyhow::Result<()> {
        let _one_at_a_time = self.writing.lock();
        let mut next = self.file.read().clone();
        change(&mut next);

        if next != *self.file.read() {
            state_files::store_twice(&self.path, &next, &self.encryption)?;
            *self.file.write() = next;
        }
        Ok(())
    }

    fn addition(&self, range: Range<i64>, cause: LossCause) -> MissingChange {
        MissingChange::Add(vec![MissingRange {
            node: self.me.clone(),
            range,
            cause,
            since: Epoch::default(),
        }])
    }

    /// How often this node has lost its Raft log.
    pub(crate) fn noticed(&self) -> u32 {
        self.file.read().noticed
    }

    /// The generation that the cluster may still know this directory by.
    pub(crate) fn former(&self) -> Option<Generation> {
        self.file.read().former
    }

    /// Makes the next `DataDir::open` give up the Raft log and this generation. `cause` is set if samples are lost too.
    pub(crate) fn request_renewal(
        &self,
        generation: Generation,
        cause: Option<LossCause>,
    ) -> anyhow::Result<()> {
        self.update(|file| {
            file.noticed = file.noticed.saturating_add(1);
            file.former = Some(generation);
            file.disk.extend(cause);
        })
    }

    /// Forgets the former generation, which a recovered cluster does not know.
    pub(crate) fn forget_former(&self) -> anyhow::Result<()> {
        self.update(|file| file.former = None)
    }

    /// Records that this directory replaces a lost one.
    pub(crate) fn record_replacement(&self) -> anyhow::Result<()> {
        self.update(|file| {
            file.noticed = 1;
            file.disk.insert(LossCause::NewDisk);
        })
    }

    /// Records a loss that may affect any shard and time.
    pub(crate) fn add_disk(&self, cause: LossCause) -> anyhow::Result<()> {
        self.update(|file| _ = file.disk.insert(cause))
    }

    pub(crate) fn add(&self, shard: ShardId, range: Range<i64>, cause: LossCause) -> anyhow::Result<()> {
        self.update(|file| {
            file.additions += 1;
            file.change_shard(shard, &self.addition(range, cause));
        })
    }

    /// Records what a salvage of the storage is about to remove.
    pub(crate) fn add_damage(&self, loss: Loss) -> anyhow::Result<()> {
        tracing::error!(
            shard = loss.shard.map(|shard| shard.0),
            damage = loss.description,
            "removing damaged data (err-saturn-data-damaged)"
        );
        match (loss.shard, loss.segment) {
            (None, _) => self.add_disk(LossCause::DamagedStorage),
            (Some(shard), None) => self.add(shard, loss.range, LossCause::DamagedStorage),
            (Some(shard), Some(segment)) => self.update(|file| {
                file.additions += 1;
                file.add_segment(shard, &loss.range, segment);
                file.change_shard(shard, &self.addition(loss.range, LossCause::DamagedSegment));
            }),
        }
    }

    /// Turns the losses of the whole disk into losses of each shard, and ends open ranges at `until_ms`, after which
    /// no lost sample can lie.
    pub(crate) fn narrow(&self, shard_count: u16, until_ms: i64) -> anyhow::Result<()> {
        self.update(|file| {
            let limited = |missing: &MissingRange| match missing.range.end {
                i64::MAX => MissingRange { range: missing.range.start..until_ms, ..missing.clone() },
                _ => missing.clone(),
            };
            for pending in file.shards.values_mut() {
                *pending = pending.iter().map(limited).collect();
            }

            for cause in std::mem::take(&mut file.disk) {
                file.additions += 1;
                let addition = self.addition(i64::MIN..until_ms, cause);
                (0..shard_count).for_each(|shard| file.change_shard(ShardId(shard), &addition));
            }
        })
    }

    /// Removes pending losses that are recorded, filled or accepted. Those that have grown since stay.
    pub(crate) fn remove(&self, removed: Vec<(ShardId, Vec<MissingRange>)>) -> anyhow::Result<()> {
        self.update(|file| {
            for (shard, ranges) in removed {
                file.change_shard(shard, &MissingChange::Clear(ranges));
            }
        })
    }

    /// Forgets the details of damaged segments, unless their range `is_missing`.
    pub(crate) fn forget_segments(
        &self,
        is_missing: impl Fn(ShardId, &Range<i64>) -> bool,
    ) -> anyhow::Result<()> {
        self.update(|file| file.segments.retain(|segment| is_missing(segment.shard, &segment.range)))
    }

    pub(crate) fn damaged_segment_count(&self) -> usize {
        self.file.read().segments.len()
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.file.read().has_pending()
    }

    /// Whether a loss of the whole disk is not [narrowed](Self::narrow) yet.
    pub(crate) fn affects_all_shards(&self) -> bool {
        !self.file.read().disk.is_empty()
    }

    /// The highest `since` of the pending losses.
    pub(crate) fn additions(&self) -> Epoch {
        Epoch(self.file.read().additions)
    }

    /// Whether a pending loss overlaps these sample times.
    pub(crate) fn lacks(&self, shard: ShardId, times: &Range<i64>) -> bool {
        let file = self.file.read();
        !file.disk.is_empty()
            || file.shards.get(&shard.0).is_some_and(|pending| pending.lacks(&self.me, times))
    }

    /// Whether [`LocalLosses::lacks`] is false for all shards and times.
    pub(crate) fn is_empty(&self) -> bool {
        let file = self.file.read();
        file.disk.is_empty() && file.shards.is_empty()
    }

    pub(crate) fn pending(&self, shard: ShardId) -> MissingRanges {
        self.file.read().shards.get(&shard.0).cloned().unwrap_or_default()
    }

    pub(crate) fn pending_shards(&self) -> Vec<ShardId> {
        self.file.read().shards.keys().copied().map(ShardId).collect()
    }

    pub(crate) fn damaged_segments(&self, shard: ShardId) -> Vec<DamagedSegment> {
        self.file.read().segments.iter().filter(|segment| segment.shard == shard).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::Fingerprint;

    use super::*;

    const SHARD: ShardId = ShardId(1);

    fn open(dir: &tempfile::TempDir) -> LocalLosses {
        LocalLosses::open(dir.path(), &NodeId::new("a").unwrap(), Encryption::default()).unwrap()
    }

    fn damage(range: Range<i64>) -> Loss {
        let segment = SegmentLoss {
            has_read_errors: false,
            series: vec![Fingerprint(u128::MAX)],
            series_before: 100,
            checksums: vec![(range.start, 7)],
            was_downsampled: false,
        };
        Loss { shard: Some(SHARD), range, description: String::new(), segment: Some(segment) }
    }

    #[test]
    fn a_loss_of_the_disk_affects_all_shards_until_each_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        open(&dir).add_disk(LossCause::OlderSnapshot).unwrap();
        assert!(open(&dir).lacks(ShardId(900), &(500..501)));

        let losses = open(&dir);
        losses.narrow(2, 100).unwrap();
        assert!(losses.lacks(SHARD, &(99..101)) && !losses.lacks(SHARD, &(100..101)));

        losses.remove(vec![(SHARD, losses.pending(SHARD).iter().cloned().collect())]).unwrap();
        assert_eq!(open(&dir).pending_shards(), [ShardId(0)]);
    }

    #[test]
    fn a_loss_that_has_grown_is_not_removed_and_has_no_checksums() {
        let dir = tempfile::tempdir().unwrap();
        let losses = open(&dir);
        losses.add_damage(damage(0..10)).unwrap();
        let first = losses.pending(SHARD);
        let segment = &open(&dir).damaged_segments(SHARD)[0];
        assert_eq!((&segment.series, &segment.checksums), (&Some(vec![u128::MAX]), &vec![(0, 7)]));

        losses.add_damage(damage(0..10)).unwrap();
        losses.remove(vec![(SHARD, first.iter().cloned().collect())]).unwrap();
        assert!(losses.lacks(SHARD, &(0..1)));
        assert!(losses.damaged_segments(SHARD).iter().all(|segment| segment.checksums.is_empty()));
    }

    #[test]
    fn an_unreadable_file_affects_all_shards() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE), r#"{"notic"#).unwrap();
        assert!(open(&dir).affects_all_shards());
    }
}
