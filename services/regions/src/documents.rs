//! Copies sets of documents, such as a tenant's rules, Alertmanager state and dashboards. They are divided into buckets
//! by their paths, and a region fetches the buckets whose hashes differ.

use std::collections::BTreeMap;

use saturn_cluster::DocumentChanges;
use saturn_cluster::store::ShardStore;
use saturn_model::TenantId;
use saturn_proto::region::Documents;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::error::{Result, unless_rejected};
use crate::peer::Peer;
use crate::state::Replicator;

const BUCKETS: usize = 64;
/// A response includes no further bucket once it has this size.
const RESPONSE_BYTES: usize = 4 << 20;

/// The hashes of documents by their paths.
pub(crate) type DocumentHashes = BTreeMap<String, u64>;

fn bucket_of(path: &str) -> usize {
    (xxh3_64(path.as_bytes()) % BUCKETS as u64) as usize
}

pub(crate) fn document_hash(path: &str, content: &str) -> u64 {
    xxh3_64_with_seed(content.as_bytes(), xxh3_64(path.as_bytes()))
}

pub(crate) fn hashes_of(documents: &BTreeMap<String, String>) -> DocumentHashes {
    documents.iter().map(|(path, content)| (path.clone(), document_hash(path, content))).collect()
}

fn bucket_hashes(documents: &DocumentHashes) -> Vec<u64> {
    let mut sums = vec![0_u64; BUCKETS];
    for (path, hash) in documents {
        let sum = &mut sums[bucket_of(path)];
        *sum = sum.wrapping_add(*hash);
    }
    sums
}

/// The buckets of `documents` that differ from those with the hashes `theirs`.
pub(crate) fn differing(mut documents: BTreeMap<String, String>, theirs: &[u64]) -> Documents {
    let (mut response, mut bytes) = (Documents::default(), 0);
    for (bucket, hash) in (0..).zip(bucket_hashes(&hashes_of(&documents))) {
        if theirs.get(bucket as usize) == Some(&hash) {
            continue;
        }
        if bytes > RESPONSE_BYTES {
            response.is_partial = true;
            break;
        }
        response.buckets.push(bucket);
        for (path, content) in documents.extract_if(.., |path, _| bucket_of(path) == bucket as usize) {
            bytes += path.len() + content.len();
            response.contents.insert(path, content);
        }
    }
    response
}

/// The changes that make the fetched buckets of `own` equal to those of the primary. Removals come first, so that
/// they make room.
fn changes(own: &DocumentHashes, fetched: Documents) -> DocumentChanges {
    let is_fetched = |path: &str| fetched.buckets.iter().any(|bucket| *bucket as usize == bucket_of(path));
    let removed = own.keys().filter(|path| is_fetched(path) && !fetched.contents.contains_key(*path));
    let mut changes: Vec<_> = removed.map(|path| (path.clone(), None)).collect();

    let is_changed =
        |(path, content): &(String, String)| own.get(path) != Some(&document_hash(path, content));
    changes
        .extend(fetched.contents.into_iter().filter(is_changed).map(|(path, content)| (path, Some(content))));
    changes
}

/// The changes that make `own` equal to a set of the peer.
pub(crate) async fn fetch_changes(
    peer: &Peer,
    set: &str,
    mut own: DocumentHashes,
) -> Result<DocumentChanges> {
    let mut all = Vec::new();
    for _ in 0..BUCKETS {
        let fetched = peer.documents(set, &bucket_hashes(&own)).await?;
        let is_partial = fetched.is_partial;
        for (path, content) in changes(&own, fetched) {
            own.remove(&path);
            own.extend(content.as_ref().map(|content| (path.clone(), document_hash(&path, content))));
            all.push((path, content));
        }
        if !is_partial {
            break;
        }
    }
    Ok(all)
}

impl Replicator {
    /// Fetches and stores the rules, silences and dashboards that differ from those of the primary.
    pub(crate) async fn copy_documents(
        &self,
        store: &ShardStore,
        tenant: &TenantId,
        peer: &Peer,
    ) -> Result<()> {
        let own = hashes_of(&self.node.export_documents(store, tenant).await?);
        let changes = fetch_changes(peer, "documents", own).await?;
        Ok(self.node.import_documents(store, tenant, changes).await?)
    }

    /// In a restored primary, stores the documents of the standby. Those that it lacks may be new, so they stay.
    pub(crate) async fn take_back_documents(&self, store: &ShardStore, peer: &Peer) -> Result<()> {
        let own = hashes_of(&self.node.export_documents(store, &peer.own_tenant).await?);
        let changes = fetch_changes(peer, "documents", own).await?;

        for change in changes.into_iter().filter(|(_, content)| content.is_some()) {
            let imported = self.node.import_documents(store, &peer.own_tenant, vec![change]).await;
            unless_rejected(imported.map_err(Into::into))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_responses_make_any_two_sets_equal() {
        let documents = |numbers: std::ops::Range<usize>, bytes: usize| -> BTreeMap<String, String> {
            numbers.map(|number| (format!("rules/{number}"), "x".repeat(bytes + number % 2))).collect()
        };
        let (primary, mut standby) = (documents(50..150, 100_000), documents(0..100, 100_001));
        let hashes = |documents: &BTreeMap<String, String>| bucket_hashes(&hashes_of(documents));
        let mut responses = 0;
        while hashes(&standby) != hashes(&primary) {
            let fetched = differing(primary.clone(), &hashes(&standby));
            for (path, content) in changes(&hashes_of(&standby), fetched) {
                standby.remove(&path);
                standby.extend(content.map(|content| (path, content)));
            }
            responses += 1;
        }
        assert!(standby == primary && responses == 3, "{responses}");
        assert_eq!(differing(primary, &hashes(&standby)), Documents::default());
    }
}
