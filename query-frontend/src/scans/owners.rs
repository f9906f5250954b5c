//! Decides which part of a scan evaluates each series, so that it counts exactly once.
//!
//! A series is normally only in the shard that writes choose. After a change of its tenant's shards, it can be in
//! others too. The time of the change does not tell, because late samples go to the new shard. A scan that finds such
//! a series therefore stops, looks up the shards of all its series, and starts again.

use std::collections::HashMap;

use saturn_model::{Fingerprint, ShardId};
use saturn_ring::ShuffleShard;

use crate::scans::job::ScanError;

/// A series, and the shards from which its samples are read.
pub(crate) type Located = (Fingerprint, Vec<ShardId>);

#[derive(Debug)]
pub(crate) struct Owners {
    /// The shards that writes choose for the end of the selection.
    pub(crate) written: ShuffleShard,
    /// The version of the member list by which the shards were chosen.
    pub(crate) members_version: u64,
    /// The series that are not only where writes put them. `None` until they have been looked up.
    pub(crate) moved: Option<HashMap<Fingerprint, Vec<ShardId>>>,
}

impl Owners {
    /// Adds the sorted locations of all series.
    pub(crate) fn with_locations(self, locations: &[(Fingerprint, ShardId)]) -> Self {
        let moved = locations
            .chunk_by(|a, b| a.0 == b.0)
            .filter(|same| same.iter().any(|(series, shard)| self.written.shard_of(*series) != *shard))
            .map(|same| (same[0].0, same.iter().map(|(_, shard)| *shard).collect()));
        Self { moved: Some(moved.collect()), ..self }
    }

    /// Whether a series that was read from `shards` is evaluated as it is. A location that the lookup did not find
    /// is ignored, because its samples were acknowledged after the query began.
    pub(crate) fn is_whole(&self, series: Fingerprint, shards: &[ShardId]) -> Result<bool, ScanError> {
        let is_written = shards.contains(&self.written.shard_of(series));
        match self.moved.as_ref().map(|moved| moved.get(&series)) {
            None if !is_written => Err(ScanError::Misplaced),
            None | Some(None) => Ok(is_written),
            Some(Some(own)) => Ok(own.len() == 1 && shards.contains(&own[0])),
        }
    }

    /// The series with several shards that the part with `shards` must merge.
    pub(crate) fn divided(&self, shards: &[ShardId]) -> Vec<Located> {
        let all = self.moved.iter().flatten().filter(|(_, own)| own.len() > 1 && shards.contains(&own[0]));
        all.map(|(series, own)| (*series, own.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::TenantId;

    use super::*;

    #[test]
    fn each_series_has_one_owner_wherever_it_is_found() {
        let written = ShuffleShard::for_tenant(&TenantId::new("a").unwrap(), 0, 4);
        let owners = Owners { written, members_version: 0, moved: None };
        assert!(matches!(owners.is_whole(Fingerprint(1), &[ShardId(0)]), Err(ScanError::Misplaced)));

        let locations =
            [(0, 0), (1, 0), (2, 1), (2, 2)].map(|(series, shard)| (Fingerprint(series), ShardId(shard)));
        let owners = owners.with_locations(&locations);
        for (series, owner) in [(0, 0), (1, 0), (2, 1), (3, 3)] {
            let evaluates = |shard: &u16| {
                let shards = [ShardId(*shard)];
                owners.is_whole(Fingerprint(series), &shards).unwrap()
                    || owners.divided(&shards).iter().any(|(divided, _)| divided.0 == series)
            };
            assert_eq!(Vec::from_iter((0..4).filter(evaluates)), [owner], "series {series}");
        }
    }
}
