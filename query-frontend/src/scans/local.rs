//! Scans shards of this node. The other replicas only report the series for which they have different samples.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use saturn_cluster::shared_reads::{Threads, WorkQueue, read_shared};
use saturn_cluster::{Replica, SeriesVisitor, ShardScan};
use saturn_model::{Fingerprint, QueryWindows, Selection, SeriesColumns, TimestampMs, work};
use saturn_replication::{Freshness, PeerDigests, ReadPosition, ShardRejection};
use tracing::{Instrument as _, info_span};

use crate::error::QueryError;
use crate::scans::comparison_cache::{Comparison, Differing};
use crate::scans::job::ScanError;
use crate::scans::part::{Feed, Part, ScanContext};
use crate::scans::quorum;
use crate::scans::window_cache::{LATENESS_MS, REWIND_MS, cacheable_windows};
use crate::scans::window_key::WindowKey;

type FallibleVisitor<'a> = &'a mut dyn FnMut(Fingerprint, &SeriesColumns) -> Result<(), ScanError>;

/// One pass over the shards of a part.
struct Pass {
    /// The samples that are compared with the other replicas.
    compared: Selection,
    evaluated: Evaluated,
}

/// The samples that a pass evaluates.
enum Evaluated {
    Nothing,
    Compared,
    /// The whole selection, through the window cache. Its older samples were compared before.
    LongWindows(QueryWindows, Arc<Comparison>),
}

pub(crate) async fn scan(part: &Arc<Part>, position: Option<&ReadPosition>) -> Result<(), ScanError> {
    let ScanContext { job, owners, serving, .. } = &*part.context;
    let mut pass = Pass { compared: job.selection.clone(), evaluated: Evaluated::Compared };
    let mut differing = Differing::new();
    if let Some(windows) = cacheable_windows(&serving.replica, &job.selection).filter(|_| job.uses_cache) {
        let older = Box::pin(compare_older(part, windows, position)).await?;
        differing.clone_from(&older.differing);
        pass.compared.start = TimestampMs(older.before_ms).min(job.selection.end);
        pass.evaluated = Evaluated::LongWindows(windows, older);
    }
    differing.extend(run(part, pass, Freshness { position, age_max: job.age_max }).await?);
    serving.coordinator.count_differing(differing.len());

    let mut incomplete = owners.divided(&part.shards);
    for (shard, fingerprint) in differing {
        if owners.is_whole(fingerprint, &[shard])? {
            incomplete.push((fingerprint, vec![shard]));
        }
    }
    tokio::select! {
        biased;
        outcome = quorum::scan_series(part, incomplete, position) => outcome,
        () = part.until_cut_off() => Err(ScanError::Declined),
    }
}

/// Compares all but the newest samples of long windows, unless an earlier query has.
async fn compare_older(
    part: &Arc<Part>,
    windows: QueryWindows,
    position: Option<&ReadPosition>,
) -> Result<Arc<Comparison>, ScanError> {
    let ScanContext { job, serving, resources, .. } = &*part.context;
    let key = WindowKey::new(job, windows, &part.shards);
    let comparison = Arc::new(match resources.comparisons.get(&key, serving, &job.selection).await {
        Some(known) => known,
        None => compare_before(part, windows.first_ms - LATENESS_MS).await?,
    });
    resources.comparisons.insert(key, Arc::clone(&comparison));

    if let Some(position) = position {
        for (node, at) in comparison.position.nodes_read() {
            position.add_node(node, at);
        }
    }
    Ok(comparison)
}

async fn compare_before(part: &Arc<Part>, before_ms: i64) -> Result<Comparison, ScanError> {
    let ScanContext { job, serving, .. } = &*part.context;
    let start_ms = job.selection.start.0 - REWIND_MS;
    let compared =
        Selection { start: TimestampMs(start_ms), end: TimestampMs(before_ms - 1), ..job.selection.clone() };

    let (position, _) = serving.coordinator.begin_read(std::slice::from_ref(&compared.tenant), None).await;
    let freshness = Freshness { position: Some(&position), ..Freshness::default() };
    let differing = run(part, Pass { compared, evaluated: Evaluated::Nothing }, freshness).await?;
    Ok(Comparison { start_ms, before_ms, position, differing })
}

async fn run(part: &Arc<Part>, pass: Pass, freshness: Freshness<'_>) -> Result<Differing, ScanError> {
    let ScanContext { job, serving, owners, .. } = &*part.context;
    let digests = tokio::select! {
        biased;
        digests = serving.coordinator.peer_digests(&pass.compared, job.series_max, &part.shards, freshness) => digests,
        () = part.until_cut_off() => return Err(ScanError::Declined),
    };
    let mut digests = digests.map_err(QueryError::from)?.ok_or(ScanError::Declined)?;
    skip_unmatched(&part.context, &pass, &mut digests);
    // The skipped shards say nothing about the size of the others.
    let parts = (owners.written.len() * digests.len()).div_ceil(part.shards.len().max(1));

    let threads = serving.replica.threads(&pass.compared);
    part.record_progress();
    part.set_may_hang(matches!(threads, Threads::UpTo(_)));
    // Rules are not interactive, so they leave the other cores to dashboards.
    let threads = if job.age_max.is_zero() { threads } else { Threads::UpTo(1) };

    let own = Arc::clone(part);
    let reading = read_shared(digests, threads, move |queue| scan_shards(&own, &pass, parts, queue));
    let differing = reading.instrument(info_span!("scan locally")).await.map_err(QueryError::from)??;
    part.set_may_hang(false);
    Ok(differing.into_iter().flatten().collect())
}

/// Removes the shards in which no replica has a matching series.
fn skip_unmatched(context: &ScanContext, pass: &Pass, digests: &mut Vec<PeerDigests>) {
    let ScanContext { job, serving, owners, .. } = context;
    let read = match pass.evaluated {
        Evaluated::Nothing | Evaluated::Compared => &pass.compared,
        Evaluated::LongWindows(..) => &job.selection,
    };

    let shards = Vec::from_iter(digests.iter().map(|digests| (digests.shard, digests.epoch)));
    let mut skippable = serving.replica.skippable_shards(&shards, read, owners.members_version).into_iter();
    digests.retain(|digests| skippable.next() != Some(true) || !digests.is_empty());
}

/// Scans shards until none is left. The whole query is expected to read `parts` shards like these.
fn scan_shards(
    part: &Part,
    pass: &Pass,
    parts: usize,
    queue: &WorkQueue<PeerDigests>,
) -> Result<Differing, ScanError> {
    let ScanContext { job, owners, .. } = &*part.context;
    let labels = job.needed_labels();
    let mut feed = Feed::new(part);
    let mut differing = Differing::new();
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
        let skipped = read_shard(&part.context, pass, &source, digests, &mut add)?;
        differing.extend(skipped.into_iter().map(|fingerprint| (shard, fingerprint)));

        read += 1;
        if owners.moved.is_none() {
            feed.check_extrapolated(read, parts)?;
        }
    }

    feed.finish()?;
    Ok(differing)
}

/// Passes the evaluated series of a shard to `each`, if they equal those of the other replicas. Returns the series
/// whose compared samples differ.
fn read_shard(
    context: &ScanContext,
    pass: &Pass,
    source: &ShardScan<'_>,
    mut digests: PeerDigests,
    each: FallibleVisitor<'_>,
) -> Result<BTreeSet<Fingerprint>, ScanError> {
    let ScanContext { job, serving, resources, .. } = context;
    let replica = &serving.replica;
    match &pass.evaluated {
        Evaluated::Nothing => compare(replica, source, &pass.compared, digests),
        Evaluated::Compared => {
            let mut compare_and_add = |fingerprint, series: &SeriesColumns| {
                if digests.check_series(series, fingerprint) { each(fingerprint, series) } else { Ok(()) }
            };
            until_error(&mut compare_and_add, |visit| replica.scan_shard(source, &pass.compared, visit))?;
            Ok(digests.into_differing())
        }
        Evaluated::LongWindows(windows, older) => {
            let differing = compare(replica, source, &pass.compared, digests)?;
            let mut add = |fingerprint, series: &SeriesColumns| {
                let differs = differing.contains(&fingerprint)
                    || older.differing.contains(&(source.shard, fingerprint));
                if differs { Ok(()) } else { each(fingerprint, series) }
            };
            until_error(&mut add, |visit| {
                resources.window_cache.scan_shard(replica, source, job, *windows, visit)
            })?;
            Ok(differing)
        }
    }
}

/// Returns the series that differ from `digests`. Reads only the samples that checksums have not confirmed.
fn compare(
    replica: &Replica,
    source: &ShardScan<'_>,
    selection: &Selection,
    mut digests: PeerDigests,
) -> Result<BTreeSet<Fingerprint>, ScanError> {
    let start = selection.start.max(TimestampMs(digests.compared_from()));
    if start <= selection.end {
        let unconfirmed = Selection { start, ..selection.clone() };
        let mut check = |fingerprint, series: &SeriesColumns| {
            digests.check_series(series, fingerprint);
            Ok(())
        };
        until_error(&mut check, |visit| replica.scan_shard(source, &unconfirmed, visit))?;
    }
    Ok(digests.into_differing())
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
