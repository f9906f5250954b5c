//! The record of which cluster writes to a bucket. Each new owner adds an object with the next number.

use saturn_model::ShardId;
use saturn_ring::{ArchiveCatalogue, ClusterId};
use serde::{Deserialize, Serialize};

use crate::bucket::Bucket;
use crate::catalogue::{Catalogue, Catalogues};
use crate::error::ArchiveError;
use crate::index::OWNERS;

/// With a wrong key, no catalogue of any shard is readable.
const SHARDS_SEARCHED: u16 = 4;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct OwnerObject {
    cluster: ClusterId,
    since_ms: i64,
}

/// The current owner of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Its sequence number, from 1.
    pub number: u64,
    /// The cluster.
    pub cluster: ClusterId,
    /// Whether its object is missing, damaged or offline, so that it is only known from the catalogues.
    pub is_inferred: bool,
}

fn name_of(number: u64) -> String {
    format!("{OWNERS}/{number:06}")
}

async fn numbers(bucket: &Bucket) -> Result<Vec<u64>, ArchiveError> {
    let listing = bucket.list(OWNERS).await?;
    Ok(listing.iter().filter_map(|found| found.name.rsplit_once('/')?.1.parse().ok()).collect())
}

async fn read(bucket: &Bucket, number: u64) -> Result<ClusterId, ArchiveError> {
    let name = name_of(number);
    let owner = serde_json::from_slice::<OwnerObject>(&bucket.read(&name).await?);
    owner.map(|owner| owner.cluster).map_err(|error| ArchiveError::corrupt(&name, error.to_string()))
}

/// Any intact catalogue by the owner that has written the latest one of shard 0.
async fn catalogue_of_last_writer(bucket: &Bucket) -> Result<Option<Catalogue>, ArchiveError> {
    let first = Catalogues::list(bucket, ShardId(0)).await?;
    let damage = match first.latest().await {
        Err(error) if error.is_loss() => error,
        latest => return latest,
    };

    let writer = ArchiveCatalogue::owner_of(first.highest());
    for shard in (0..SHARDS_SEARCHED).map(ShardId) {
        let intact = Catalogues::list(bucket, shard).await?.at(i64::MAX).await?;
        if intact.as_ref().is_some_and(|found| ArchiveCatalogue::owner_of(found.revision) >= writer) {
            return Ok(intact);
        }
    }
    Err(damage)
}

impl Owner {
    /// Reads the owner. Returns `None` if the bucket is unused.
    ///
    /// # Errors
    /// If the store fails, or neither the owner's object nor a catalogue is readable.
    pub async fn read(bucket: &Bucket) -> Result<Option<Self>, ArchiveError> {
        let last = numbers(bucket).await?.into_iter().max();
        let mut damage = None;
        if let Some(number) = last {
            match read(bucket, number).await {
                Ok(cluster) => return Ok(Some(Self { number, cluster, is_inferred: false })),
                Err(error) if error.is_loss() || error.is_offline() => damage = Some(error),
                Err(error) => return Err(error),
            }
        }

        let Some(latest) = catalogue_of_last_writer(bucket).await? else {
            return damage.map_or(Ok(None), Err);
        };
        let number = ArchiveCatalogue::owner_of(latest.revision).max(last.unwrap_or(0));
        Ok(Some(Self { number, cluster: latest.content.cluster, is_inferred: true }))
    }

    /// Whether this owner's object is in an offline storage class.
    pub async fn is_offline(&self, bucket: &Bucket) -> bool {
        read(bucket, self.number).await.is_err_and(|error| error.is_offline())
    }

    /// Whether a cluster has ever been the owner.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn has_been(bucket: &Bucket, cluster: ClusterId) -> Result<bool, ArchiveError> {
        for number in numbers(bucket).await? {
            match read(bucket, number).await {
                Ok(owner) if owner == cluster => return Ok(true),
                Err(error) if !error.is_loss() && !error.is_offline() => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(Self::read(bucket).await?.is_some_and(|owner| owner.cluster == cluster))
    }

    /// Whether the store answers a request that does not depend on any object.
    pub async fn is_store_responding(bucket: &Bucket) -> bool {
        bucket.exists(&name_of(1)).await.is_ok()
    }

    /// Writes this owner's object. Read the owner again afterwards: another cluster may have been first.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn store(&self, bucket: &Bucket, now_ms: i64) -> Result<(), ArchiveError> {
        let object = OwnerObject { cluster: self.cluster, since_ms: now_ms };
        let (name, content) =
            (name_of(self.number), serde_json::to_vec(&object).expect("plain data can be written"));
        match bucket.create(&name, &content).await {
            Err(ArchiveError::Exists(_)) if self.is_inferred => bucket.overwrite(&name, &content).await,
            Ok(()) | Err(ArchiveError::Exists(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Whether another owner has followed the one with this number.
pub(crate) async fn has_successor(bucket: &Bucket, number: u64) -> Result<bool, ArchiveError> {
    bucket.exists(&name_of(number + 1)).await
}

/// The error of a cluster that is not the owner.
#[derive(Debug, thiserror::Error)]
#[error(
    "another cluster writes to this archive: choose another prefix with --archive.url, or take over the archive with \
     `saturnctl archive restore` (err-saturn-archive-in-use)"
)]
pub struct NotOwner;

#[cfg(test)]
mod tests {
    use saturn_ring::ArchiveIndex;
    use uuid::Uuid;

    use super::*;
    use crate::Cipher;

    #[tokio::test]
    async fn the_owner_is_inferred_from_any_intact_catalogue_of_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let bucket = Bucket::open(dir.path().to_str().unwrap(), Cipher::new(&[])).unwrap();
        let name = |shard, owner| {
            crate::catalogue::name_of(ShardId(shard), ArchiveCatalogue::revision_base(owner) + 1)
        };
        let write = async |shard, owner: u64| {
            let cluster = ClusterId(Uuid::from_u128(owner.into()));
            let content =
                ArchiveCatalogue { cluster, at_ms: 0, index: ArchiveIndex::default(), shards: None };
            bucket.create(&name(shard, owner), &serde_json::to_vec(&content).unwrap()).await.unwrap();
        };

        write(0, 1).await;
        for damaged in [name_of(2), name(0, 2)] {
            bucket.publish(&damaged, b"damaged".to_vec()).await.unwrap();
        }
        assert!(Owner::read(&bucket).await.is_err(), "the former owner must not take over again");

        write(1, 2).await;
        let expected = Owner { number: 2, cluster: ClusterId(Uuid::from_u128(2)), is_inferred: true };
        assert_eq!(Owner::read(&bucket).await.unwrap(), Some(expected));
    }
}
