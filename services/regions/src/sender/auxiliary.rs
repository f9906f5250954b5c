//! Sends the exemplars and the metadata of a shard. Both are small enough to be listed in each round.

use std::collections::HashSet;

use saturn_api::encode_message;
use saturn_model::{MetricMetadata, Selection, SeriesExemplars};
use saturn_proto::convert;
use saturn_proto::region::{Auxiliary, Digests, DigestsRequest, Empty, digests_request};

use super::transfer::Transfer;
use crate::digests::{class_message, exemplar_hash, metadata_hash};
use crate::error::Result;
use crate::peer::CALL_TIMEOUT;
use crate::scan::in_background;

/// Maximum number of series, and of metadata entries, in a batch.
const BATCH_SERIES: usize = 100;
const BATCH_METADATA: usize = 1000;

/// The hashes of the exemplars and the metadata that the peer has. `None` until they are compared.
#[derive(Default)]
pub(super) struct AuxiliarySender(Option<HashSet<u64>>);

/// What a shard has of a tenant.
struct Listing {
    exemplars: Vec<SeriesExemplars>,
    metadata: Vec<MetricMetadata>,
    exemplar_hashes: Vec<u64>,
    metadata_hashes: Vec<u64>,
}

impl AuxiliarySender {
    pub(super) async fn send(&mut self, transfer: &Transfer) -> Result<()> {
        let mut listing = Listing::read(transfer).await?;
        let all = listing.exemplar_hashes.iter().chain(&listing.metadata_hashes).copied().collect();
        let sent = match &mut self.0 {
            Some(sent) => sent,
            unknown => unknown.insert(listing.compare(transfer).await?),
        };

        listing.remove(sent);
        for mut batch in listing.batches() {
            batch.fence = Some(transfer.fence);
            let Empty {} = transfer.post_batch("auxiliary", encode_message(&batch), CALL_TIMEOUT).await?;
        }
        *sent = all;
        Ok(())
    }
}

impl Listing {
    async fn read(transfer: &Transfer) -> Result<Self> {
        let scan = transfer.shard.clone();
        in_background(move || {
            let exemplars =
                scan.engine.exemplars(scan.shard, &Selection::whole_tenant(scan.tenant.clone()))?;
            let mut metadata = scan.engine.metadata(scan.shard, &scan.tenant, None, usize::MAX).items;
            // The peer takes the last entry of a metric as the newest.
            metadata.reverse();

            let mut exemplar_hashes = Vec::new();
            for series in &exemplars {
                exemplar_hashes
                    .extend(series.exemplars.iter().map(|exemplar| exemplar_hash(&series.labels, exemplar)));
            }
            let metadata_hashes = metadata.iter().map(metadata_hash).collect();
            Ok(Self { exemplars, metadata, exemplar_hashes, metadata_hashes })
        })
        .await
    }

    /// The hashes of what the peer is known to have.
    async fn compare(&self, transfer: &Transfer) -> Result<HashSet<u64>> {
        if self.exemplars.is_empty() && self.metadata.is_empty() {
            return Ok(HashSet::new());
        }

        // The peer may keep older exemplars.
        let times =
            self.exemplars.iter().flat_map(|series| &series.exemplars).map(|exemplar| exemplar.timestamp.0);
        let part = digests_request::Part {
            class: Some(class_message(transfer.class_at(transfer.began_ms))),
            start_ms: times.min().unwrap_or(transfer.began_ms).max(0),
            end_ms: i64::MAX,
            ..digests_request::Part::default()
        };
        let request = DigestsRequest {
            fence: Some(transfer.fence),
            auxiliary: Some(part),
            ..DigestsRequest::default()
        };
        let theirs: Digests = transfer.peer.post("digests", &request).await?;

        let mut known = HashSet::new();
        for (hashes, sum) in
            [(&self.exemplar_hashes, theirs.exemplars), (&self.metadata_hashes, theirs.metadata)]
        {
            if hashes.iter().copied().fold(0, u64::wrapping_add) == sum {
                known.extend(hashes);
            }
        }
        Ok(known)
    }

    fn remove(&mut self, sent: &HashSet<u64>) {
        let mut is_new =
            self.exemplar_hashes.iter().chain(&self.metadata_hashes).map(|hash| !sent.contains(hash));
        self.exemplars.retain_mut(|series| {
            series.exemplars.retain(|_| is_new.next() == Some(true));
            !series.exemplars.is_empty()
        });
        self.metadata.retain(|_| is_new.next() == Some(true));
    }

    fn batches(&self) -> Vec<Auxiliary> {
        let of_series = |some: &[SeriesExemplars]| {
            let mut batch = Auxiliary::default();
            for (index, series) in (0..).zip(some) {
                batch.labels.push(series.labels.as_encoded().to_owned());
                batch.exemplars.extend(
                    series.exemplars.iter().map(|exemplar| convert::exemplar_to_message(index, exemplar)),
                );
            }
            batch
        };
        let of_metrics = |some: &[MetricMetadata]| Auxiliary {
            metadata: some.iter().map(convert::metadata_to_message).collect(),
            ..Auxiliary::default()
        };
        self.exemplars
            .chunks(BATCH_SERIES)
            .map(of_series)
            .chain(self.metadata.chunks(BATCH_METADATA).map(of_metrics))
            .collect()
    }
}
