//! Identifies the long windows of a selector, at whichever time its query is evaluated.

use saturn_model::{GapAggregate, MatchOp, QueryWindows, ShardId, TenantId};

use crate::scans::job::ScanJob;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct WindowKey {
    tenant: TenantId,
    shards: Vec<ShardId>,
    matchers: Vec<(String, MatchOp, String)>,
    labels: Option<Vec<String>>,
    range_ms: i64,
    aggregate: Option<GapAggregate>,
    offset_ms: i64,
}

impl WindowKey {
    pub(super) fn new(job: &ScanJob, windows: QueryWindows, shards: &[ShardId]) -> Self {
        let matchers = job.selection.matchers.iter();
        Self {
            tenant: job.selection.tenant.clone(),
            shards: shards.to_vec(),
            matchers: matchers
                .map(|matcher| (matcher.name().into(), matcher.op(), matcher.value().into()))
                .collect(),
            labels: job.needed_labels().map(|names| names.iter().map(ToString::to_string).collect()),
            range_ms: windows.range_ms,
            aggregate: windows.aggregate,
            offset_ms: job.scan.start().0.saturating_sub(windows.first_ms),
        }
    }

    /// The memory of a key in a cache.
    pub(super) fn bytes(&self) -> usize {
        let matchers = self.matchers.iter().flat_map(|(name, _, value)| [name, value]);
        let texts = matchers.chain(self.labels.iter().flatten()).map(|text| size_of::<String>() + text.len());
        2 * (size_of::<Self>() + size_of_val(&self.shards[..]) + texts.sum::<usize>())
    }
}
