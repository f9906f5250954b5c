//! Finds and reads the catalogues of a shard in the bucket.

use std::collections::BTreeMap;

use saturn_model::ShardId;
use saturn_ring::ArchiveCatalogue;
use saturn_storage::KeyValue;

use crate::bucket::{Bucket, ListedObject};
use crate::error::ArchiveError;
use crate::index::{ArchiveSpan, CLUSTER, SHARD_STORE, objects_in, shard_directory, term_of};

/// A catalogue that was read from the bucket.
#[derive(Clone, Debug)]
pub struct Catalogue {
    /// The revision in its name.
    pub revision: u64,
    /// Its content.
    pub content: ArchiveCatalogue,
}

/// The catalogues that a shard has in the bucket.
#[derive(Debug)]
pub struct Catalogues<'a> {
    bucket: &'a Bucket,
    shard: ShardId,
    /// Ascending.
    revisions: Vec<u64>,
}

pub(crate) fn name_of(shard: ShardId, revision: u64) -> String {
    format!("{}/{revision:09}", ArchiveCatalogue::prefix(shard))
}

/// The revisions of a shard's catalogues in a listing, each with the time at which the store received it.
pub(crate) fn revisions_in(listing: &[ListedObject], shard: ShardId) -> BTreeMap<u64, i64> {
    let prefix = ArchiveCatalogue::prefix(shard) + "/";
    listing
        .iter()
        .filter_map(|found| Some((found.name.strip_prefix(&prefix)?.parse().ok()?, found.written_ms)))
        .collect()
}

impl Catalogue {
    /// Reads the catalogue of a revision.
    ///
    /// # Errors
    /// `NotFound`, `Corrupt`, or an error of the store.
    pub async fn read(bucket: &Bucket, shard: ShardId, revision: u64) -> Result<Self, ArchiveError> {
        let name = name_of(shard, revision);
        let content = serde_json::from_slice(&bucket.read(&name).await?);
        Ok(Self {
            revision,
            content: content.map_err(|_| ArchiveError::corrupt(&name, "it is no catalogue"))?,
        })
    }

    /// The objects in a shard's listing that this catalogue's cluster wrote, for times of which it lists nothing. A later
    /// catalogue is then missing, or still to be written.
    pub fn unlisted_objects(&self, shard: ShardId, listing: &[ListedObject]) -> Vec<String> {
        let ArchiveCatalogue { cluster, index, .. } = &self.content;
        let directory = shard_directory(shard) + "/";
        let span_of = |name: &str| ArchiveSpan::of_key(name.strip_prefix(&directory)?.rsplit_once('.')?.0);
        let is_unlisted = |name: &&String| {
            term_of(name, *cluster).is_some_and(|term| term > 0)
                && !index.replaced.contains_key(*name)
                && span_of(name).is_some_and(|span| objects_in(index, span.range()).is_empty())
        };
        listing.iter().map(|found| &found.name).filter(is_unlisted).cloned().collect()
    }

    /// The cluster's settings as JSON. Only the catalogues of shard 0 list them.
    ///
    /// # Errors
    /// As [`Catalogue::read`].
    pub async fn settings(&self, bucket: &Bucket) -> Result<Option<Vec<u8>>, ArchiveError> {
        let Some(object) = self.content.index.objects.get(CLUSTER) else { return Ok(None) };
        bucket.read(&object.name).await.map(Some)
    }

    /// The entries of the shard store besides the index: rules, silences and dashboards.
    ///
    /// # Errors
    /// As [`Catalogue::read`].
    pub async fn entries(&self, bucket: &Bucket) -> Result<Vec<KeyValue>, ArchiveError> {
        let Some(object) = self.content.index.objects.get(SHARD_STORE) else { return Ok(Vec::new()) };
        let entries = postcard::from_bytes(&bucket.read(&object.name).await?);
        entries.map_err(|error| ArchiveError::corrupt(&object.name, error.to_string()))
    }
}

impl<'a> Catalogues<'a> {
    /// Lists the catalogues of a shard.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn list(bucket: &'a Bucket, shard: ShardId) -> Result<Self, ArchiveError> {
        let listing = bucket.list(&ArchiveCatalogue::prefix(shard)).await?;
        Ok(Self { bucket, shard, revisions: revisions_in(&listing, shard).into_keys().collect() })
    }

    /// The highest revision, or 0 if there is no catalogue.
    pub fn highest(&self) -> u64 {
        self.revisions.last().copied().unwrap_or(0)
    }

    /// Reads the current catalogue, if there is one.
    ///
    /// # Errors
    /// As [`Catalogue::read`].
    pub async fn latest(&self) -> Result<Option<Catalogue>, ArchiveError> {
        let Some(revision) = self.revisions.last() else { return Ok(None) };
        Catalogue::read(self.bucket, self.shard, *revision).await.map(Some)
    }

    /// Reads the catalogue that was the current one at a time, leaving out damaged ones.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn at(&self, at_ms: i64) -> Result<Option<Catalogue>, ArchiveError> {
        // A former owner may have gone on writing, so the times ascend only within each owner's revisions.
        let owners =
            self.revisions.chunk_by(|a, b| ArchiveCatalogue::owner_of(*a) == ArchiveCatalogue::owner_of(*b));
        for revisions in owners.rev() {
            if let Some(found) = self.search(revisions.to_vec(), at_ms).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    async fn search(&self, mut revisions: Vec<u64>, at_ms: i64) -> Result<Option<Catalogue>, ArchiveError> {
        let mut found = None;
        let mut next = revisions.len().saturating_sub(1);
        while let Some(revision) = revisions.get(next) {
            match Catalogue::read(self.bucket, self.shard, *revision).await {
                Ok(catalogue) if catalogue.content.at_ms <= at_ms => {
                    found = Some(catalogue);
                    revisions.drain(..=next);
                }
                Ok(_) => revisions.truncate(next),
                Err(error) if error.is_loss() => _ = revisions.remove(next),
                Err(error) => return Err(error),
            }
            next = revisions.len() / 2;
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use saturn_ring::{ArchiveIndex, ClusterId};

    use super::*;
    use crate::Cipher;

    #[tokio::test]
    async fn catalogues_are_ordered_by_owner_and_found_by_their_own_time() {
        let dir = tempfile::tempdir().unwrap();
        let bucket = Bucket::open(dir.path().to_str().unwrap(), Cipher::new(&[])).unwrap();
        let [second, eleventh] = [2, 11].map(|owner| ArchiveCatalogue::revision_base(owner) + 1);
        for (revision, at_ms) in [(eleventh, 90), (1, 10), (2, 20), (4, 40), (5, 70), (second, 60)] {
            let cluster = ClusterId(uuid::Uuid::nil());
            let content = ArchiveCatalogue { cluster, at_ms, index: ArchiveIndex::default(), shards: None };
            bucket
                .create(&name_of(ShardId(1), revision), &serde_json::to_vec(&content).unwrap())
                .await
                .unwrap();
        }
        bucket.publish(&name_of(ShardId(1), 3), b"damaged".to_vec()).await.unwrap();

        let catalogues = Catalogues::list(&bucket, ShardId(1)).await.unwrap();
        assert_eq!(catalogues.latest().await.unwrap().unwrap().revision, eleventh);
        for (at_ms, expected) in
            [(9, None), (10, Some(1)), (39, Some(2)), (59, Some(4)), (89, Some(second)), (90, Some(eleventh))]
        {
            assert_eq!(catalogues.at(at_ms).await.unwrap().map(|found| found.revision), expected, "{at_ms}");
        }
    }
}
