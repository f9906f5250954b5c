//! Copies a tenant's rules, Alertmanager state and dashboards to its standby. The documents are divided into buckets
//! by their paths, and the standby fetches the buckets whose hashes differ.

use std::collections::BTreeMap;

use saturn_api::{RegionCall, RegionLink};
use saturn_cluster::store::ShardStore;
use saturn_model::TenantId;
use saturn_proto::region::Documents;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::error::Result;
use crate::state::{CALL_TIMEOUT, Replicator};

const BUCKETS: usize = 64;
/// A response includes no further bucket once it has this size.
const RESPONSE_BYTES: usize = 4 << 20;

fn bucket_of(path: &str) -> usize {
    (xxh3_64(path.as_bytes()) % BUCKETS as u64) as usize
}

fn hashes(documents: &BTreeMap<String, String>) -> Vec<u64> {
    let mut hashes = vec![0_u64; BUCKETS];
    for (path, content) in documents {
        let hash = &mut hashes[bucket_of(path)];
        *hash = hash.wrapping_add(xxh3_64_with_seed(content.as_bytes(), xxh3_64(path.as_bytes())));
    }
    hashes
}

/// The buckets of `documents` that differ from those with the hashes `theirs`.
pub(crate) fn differing(mut documents: BTreeMap<String, String>, theirs: &[u64]) -> Documents {
    let (mut response, mut bytes) = (Documents::default(), 0);
    for (bucket, hash) in (0..).zip(hashes(&documents)) {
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
fn changes(own: &BTreeMap<String, String>, fetched: Documents) -> Vec<(String, Option<String>)> {
    let is_fetched = |path: &str| fetched.buckets.iter().any(|bucket| *bucket as usize == bucket_of(path));
    let removed = own.keys().filter(|path| is_fetched(path) && !fetched.contents.contains_key(*path));
    let mut changes: Vec<_> = removed.map(|path| (path.clone(), None)).collect();
    let changed = fetched.contents.into_iter().filter(|(path, content)| own.get(path) != Some(content));
    changes.extend(changed.map(|(path, content)| (path, Some(content))));
    changes
}

impl Replicator {
    /// Fetches and stores the documents that differ from those of the primary.
    pub(crate) async fn copy_documents(
        &self,
        store: &ShardStore,
        tenant: &TenantId,
        link: &RegionLink,
    ) -> Result<()> {
        for _ in 0..BUCKETS {
            let own = self.node.export_documents(store, tenant).await?;
            let hashes = Vec::from_iter(hashes(&own).iter().map(|hash| format!("{hash:x}"))).join("-");
            let call = RegionCall {
                parameter: Some(("hashes", hashes)),
                ..RegionCall::get("documents", tenant, CALL_TIMEOUT)
            };
            let fetched: Documents = link.call(call).await?;
            let is_partial = fetched.is_partial;
            self.node.import_documents(store, tenant, changes(&own, fetched)).await?;
            if !is_partial {
                break;
            }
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
        let mut responses = 0;
        while hashes(&standby) != hashes(&primary) {
            let fetched = differing(primary.clone(), &hashes(&standby));
            for (path, content) in changes(&standby, fetched) {
                standby.remove(&path);
                standby.extend(content.map(|content| (path, content)));
            }
            responses += 1;
        }
        assert!(standby == primary && responses == 3, "{responses}");
        assert_eq!(differing(primary, &hashes(&standby)), Documents::default());
    }
}
