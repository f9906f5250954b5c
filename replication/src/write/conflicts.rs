//! Collects the samples of a write that have lost a conflict.
//!
//! One replica's report is enough: repair spreads the value that it keeps. Any two quorums share a replica, so a
//! write learns of every acknowledged value that beats it.

use std::collections::BTreeMap;

use saturn_model::{LostSamples, TenantId};

use super::request::WriteRequest;
use crate::RejectedNewSeries;

/// The largest reported loss of each series, by the index of its shard in the request and its index in the batch.
#[derive(Default)]
pub(super) struct Conflicts(BTreeMap<(usize, u32), LostSamples>);

impl Conflicts {
    pub(super) fn add(&mut self, shard: usize, reported: Vec<LostSamples>) {
        for lost in reported {
            let known = self.0.entry((shard, lost.series)).or_insert(lost);
            known.samples = known.samples.max(lost.samples);
        }
    }

    /// One rejection for each tenant.
    pub(super) fn rejections(
        self,
        request: &WriteRequest,
    ) -> impl Iterator<Item = RejectedNewSeries> + use<> {
        let mut by_tenant: BTreeMap<Option<TenantId>, RejectedNewSeries> = BTreeMap::new();
        for ((shard, series), lost) in self.0 {
            let write = &request.shards[shard];
            let number = write.series[series as usize];
            if request.labels.is_derived(number) {
                continue;
            }

            let tenant = write.batch.series_tenants.get(series as usize).cloned();
            let rejected = by_tenant.entry(tenant.clone()).or_insert_with(|| RejectedNewSeries {
                tenant,
                example: Some(request.labels.labels(number)),
                limit: RejectedNewSeries::CONFLICT.to_owned(),
                reason: format!(
                    "duplicate sample for timestamp {}: the series has another value at that time, and the larger \
                     one is kept; give each source its own labels (err-saturn-conflicting-samples)",
                    lost.timestamp_ms
                ),
                ..RejectedNewSeries::default()
            });
            rejected.series += 1;
            rejected.samples += lost.samples as usize;
        }
        by_tenant.into_values()
    }
}
