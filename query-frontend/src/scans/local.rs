//! Scans shards of this node. The other replicas only report the series for which they have different samples.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use saturn_cluster::shared_reads::{Threads, WorkQueue, read_shared};
use saturn_cluster::{SeriesVisitor, ShardScan};
use saturn_model::{Fingerprint, Selection, SeriesColumns, TimestampMs, work};
use saturn_replication::{Freshness, PeerDigests, ReadPosition, ShardRejection};
use tracing::{Instrument as _, info_span};

use crate::error::QueryError;
use crate::scans::job::ScanError;
use crate::scans::owners::Located;
use crate::scans::part::{Feed, Part, ScanContext};
use crate::scans::quorum;
use crate::scans::window_cache::cacheable_windows;

/// The cache of long windows saves little if the replicas must compare the samples of a longer time.
const COMPARED_MS_MAX: i64 = 6 * 3_600_000;

type FallibleVisitor<'a> = &'a mut dyn FnMut(Fingerprint, &SeriesColumns) -> Result<(), ScanError>;

pub(crate) async fn scan(part: &Arc<Part>, position: Option<&ReadPosition>) -> Result<(), ScanError> {
    let ScanContext { job, owners, serving, .. } = &*part.context;
    let freshness = Freshness { position, age_max: job.age_max };
    let shards = part.shards.iter().copied().collect();
    let digests = serving.coordinator.peer_digests(&job.selection, job.series_max, shards, freshness).await;
    let digests = digests.map_err(QueryError::from)?.ok_or(ScanError::Declined)?;

    let threads = serving.replica.threads(&job.selection);
    part.record_progress();
    part.set_may_hang(matches!(threads, Threads::UpTo(_)));
    // Rules are not interactive, so they leave the other cores to dashboards.
    let threads = if job.age_max.is_zero() { threads } else { Threads::UpTo(1) };

    let own = Arc::clone(part);
    let reading = read_shared(digests, threads, move |queue| scan_shards(&own, queue));
    let mut incomplete =
        reading.instrument(info_span!("scan locally")).await.map_err(QueryError::from)??.concat();
    part.set_may_hang(false);

    serving.coordinator.count_differing(incomplete.len());
    incomplete.extend(owners.divided(&part.shards));
    quorum::scan_series(part, incomplete, position).await
}

/// Scans shards until none is left. Returns the series that differ between replicas.
fn scan_shards(part: &Part, queue: &WorkQueue<PeerDigests>) -> Result<Vec<Located>, ScanError> {
    let ScanContext { job, owners, .. } = &*part.context;
    let labels = job.needed_labels();
    let mut feed = Feed::new(part);
    let mut differing = Vec::new();
    let mut read = 0;
    let on_progress = || {
        part.record_progress();
        queue.check_pace();
    };

    while let Some(digests) = queue.take() {
        let shard = digests.shard;
        let source = ShardScan {
            shard,
            epoch: digests.epoch,
            members_version: owners.members_version,
            series_max: job.series_max,
            labels: labels.as_deref(),
            on_progress: &on_progress,
        };
        let mut add = |fingerprint, series: &SeriesColumns| {
            if owners.is_whole(fingerprint, &[shard])? { feed.add(series) } else { Ok(()) }
        };

        part.record_progress();
        for fingerprint in read_shard(&part.context, &source, digests, &mut add)? {
            if owners.is_whole(fingerprint, &[shard])? {
                differing.push((fingerprint, vec![shard]));
            }
        }

        read += 1;
        if owners.moved.is_none() {
            feed.check_extrapolated(read, owners.written.len())?;
        }
    }

    feed.finish()?;
    Ok(differing)
}

/// Passes the series of a shard that equal those of the other replicas to `each`, and returns the rest.
fn read_shard(
    context: &ScanContext,
    source: &ShardScan<'_>,
    mut digests: PeerDigests,
    each: FallibleVisitor<'_>,
) -> Result<BTreeSet<Fingerprint>, ScanError> {
    let ScanContext { job, serving, resources, .. } = context;
    let replica = &serving.replica;
    let compared_from = TimestampMs(digests.compared_from());
    let uses_cache = job.uses_cache && job.selection.end.0.saturating_sub(compared_from.0) <= COMPARED_MS_MAX;

    let Some(windows) = cacheable_windows(replica, &job.selection).filter(|_| uses_cache) else {
        let mut compare_and_add = |fingerprint, series: &SeriesColumns| {
            if digests.check_series(series, fingerprint) { each(fingerprint, series) } else { Ok(()) }
        };
        until_error(&mut compare_and_add, |visit| replica.scan_shard(source, &job.selection, visit))?;
        return Ok(digests.into_differing());
    };

    // The cache omits samples, so the comparison needs a read of its own.
    if compared_from <= job.selection.end {
        let compared = Selection { start: compared_from, ..job.selection.clone() };
        let mut compare = |fingerprint, series: &SeriesColumns| {
            digests.check_series(series, fingerprint);
            Ok(())
        };
        until_error(&mut compare, |visit| replica.scan_shard(source, &compared, visit))?;
    }

    let differing = digests.into_differing();
    let mut add = |fingerprint, series: &SeriesColumns| {
        if differing.contains(&fingerprint) { Ok(()) } else { each(fingerprint, series) }
    };
    until_error(&mut add, |visit| resources.window_cache.scan_shard(replica, source, job, windows, visit))?;
    Ok(differing)
}

/// Runs `read` until `each` fails, or the scan is cancelled.
fn until_error(
    each: FallibleVisitor<'_>,
    read: impl FnOnce(SeriesVisitor<'_>) -> Result<(), ShardRejection>,
) -> Result<(), ScanError> {
    let mut outcome = Ok(());
    let ended = read(&mut |fingerprint, series| {
        outcome = if work::is_cancelled() { Err(ScanError::Declined) } else { each(fingerprint, series) };
        if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });

    match ended {
        Ok(()) => outcome,
        Err(ShardRejection::TooManySeries(reason)) => Err(QueryError::Execution(reason).into()),
        Err(_) => Err(ScanError::Declined),
    }
}
