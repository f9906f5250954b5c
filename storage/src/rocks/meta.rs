//! Loads the `meta` column family at startup.

use std::collections::HashMap;

use saturn_model::ShardId;

use super::{CHECKSUMS, MetaCopy, ResidentSeries, Rocks};
use crate::error::{FORMAT_VERSION_ERROR, StorageError};
use crate::segments::keys::{
    FORMAT_VERSION, FORMAT_VERSION_MIN, FORMAT_VERSION_ROLLBACK, META_DELETED, META_NEXT_SEGMENT,
    META_ORDINALS, META_REPLAY_FROM, META_RESIDENT, META_SEGMENT, META_TIER_SEGMENT, META_TOMBSTONE,
    META_VERSION, META_WRITES, Segment, TierSegment, Tombstone,
};

/// The content of the `meta` column family at startup.
#[derive(Debug, Default)]
pub(crate) struct Meta {
    /// The format version. `None` in a directory whose first startup never completed.
    pub(crate) version: Option<u32>,
    pub(crate) next_segment: u64,
    /// The first WAL file to replay. `None` in a directory whose first startup never completed.
    pub(crate) replay_from: Option<u64>,
    /// Number of the last synced write.
    pub(super) writes: u64,
    pub(crate) segments: Vec<Segment>,
    pub(crate) tier_data: Vec<TierSegment>,
    pub(crate) tombstones: Vec<Tombstone>,
    /// For each shard, the number of the last agreed deletion that this node has applied.
    pub(crate) deleted: HashMap<ShardId, u64>,
    /// For each shard, the bound below which ordinals are never assigned again.
    pub(crate) ordinals: HashMap<ShardId, u32>,
    pub(crate) resident: Vec<ResidentSeries>,
    /// The keys of checksums whose segments an earlier release has removed or downsampled.
    pub(super) orphaned_checksums: Vec<Vec<u8>>,
}

impl Meta {
    /// Whether a release before the last one wrote the data.
    pub(crate) fn is_outdated(&self) -> bool {
        self.version.is_some_and(|version| version < FORMAT_VERSION_ROLLBACK)
    }
}

impl Rocks {
    /// Loads all rows of `meta`, and the checksums of the segments.
    pub(crate) fn load_meta(&self) -> Result<Meta, StorageError> {
        let mut meta = self.load_meta_rows(MetaCopy::First)?;
        self.writes.check(meta.writes).map_err(|reason| self.inconsistent(reason))?;
        self.load_checksums(&mut meta)?;
        Ok(meta)
    }

    pub(super) fn load_meta_rows(&self, copy: MetaCopy) -> Result<Meta, StorageError> {
        let mut meta = Meta { next_segment: 1, ..Meta::default() };
        let mut version = None;
        let loaded = self.each_meta_row(copy, |key, value| {
            match key {
                META_VERSION => version = Some(u32::from_le_bytes(value.try_into().ok()?)),
                META_NEXT_SEGMENT => meta.next_segment = u64::from_le_bytes(value.try_into().ok()?),
                META_WRITES => meta.writes = u64::from_le_bytes(value.try_into().ok()?),
                META_REPLAY_FROM => meta.replay_from = Some(u64::from_le_bytes(value.try_into().ok()?)),
                [META_SEGMENT, ..] => meta.segments.push(Segment::from_row(key, value)?),
                [META_TIER_SEGMENT, ..] => meta.tier_data.push(TierSegment::from_row(key, value)?),
                [META_TOMBSTONE, ..] => meta.tombstones.push(Tombstone::from_row(key, value)?),
                [META_RESIDENT, ..] => meta.resident.push(ResidentSeries::from_row(key, value)?),
                [META_DELETED, shard @ ..] => {
                    let shard = ShardId(u16::from_be_bytes(shard.try_into().ok()?));
                    meta.deleted.insert(shard, u64::from_le_bytes(value.try_into().ok()?));
                }
                [META_ORDINALS, shard @ ..] => {
                    let shard = ShardId(u16::from_be_bytes(shard.try_into().ok()?));
                    meta.ordinals.insert(shard, u32::from_le_bytes(value.try_into().ok()?));
                }
                _ => return None,
            }
            Some(())
        });
        // Check the version first, because rows of another version may look corrupt.
        match version {
            Some(version) if !(FORMAT_VERSION_MIN..=FORMAT_VERSION).contains(&version) => {
                return Err(self.inconsistent(format!(
                    "unsupported data format version {version}: this version of Saturn reads versions \
                     {FORMAT_VERSION_MIN} to {FORMAT_VERSION} ({FORMAT_VERSION_ERROR})"
                )));
            }
            version => meta.version = version,
        }
        loaded.map(|()| meta)
    }

    pub(super) fn load_checksums(&self, meta: &mut Meta) -> Result<(), StorageError> {
        self.for_each_row(CHECKSUMS, &[META_SEGMENT], |key, value| {
            let at = meta.segments.binary_search_by(|segment| segment.key.to_row_key().as_slice().cmp(key));
            if at.ok().and_then(|at| meta.segments[at].decode_checksums(value)).is_none() {
                meta.orphaned_checksums.push(key.to_vec());
            }
            Some(())
        })
    }
}
