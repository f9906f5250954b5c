//! Scans shards of this node. The other replicas only report the series for which they have different samples.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use saturn_cluster::shared_reads::{Threads, read_shared};
use saturn_cluster::tasks::read_blocking;
use saturn_cluster::{FoundSeries, NeededSamples, Replica, SeriesVisitor, ShardScan, inline, rejection_of};
use saturn_model::{Fingerprint, QueryWindows, Selection, SeriesColumns, ShardId, TimestampMs, work};
use saturn_promql::ScanResult;
use saturn_replication::{Freshness, PeerDigests, ReadPosition, ShardRejection};
use saturn_ring::Epoch;
use tracing::{Instrument as _, info_span};

use crate::error::QueryError;
use crate::scans::comparison_cache::{Comparison, Differing};
use crate::scans::job::{ScanError, ScanJob};
use crate::scans::part::{Feed, Part, ScanContext};
use crate::scans::quorum;
use crate::scans::window_cache::{LATENESS_MS, REWIND_MS, cacheable_windows};
use crate::scans::window_key::WindowKey;

/// A scan of about this many samples takes half a millisecond. Finding a series costs as much as some samples.
const INLINE_SAMPLES_MAX: u64 = 100_000;
const SAMPLES_PER_SERIES: u64 = 60;
/// The scrape interval that an estimate assumes.
const USUAL_INTERVAL_MS: u64 = 15_000;

type FallibleVisitor<'a> = &'a mut dyn FnMut(Fingerprint, &SeriesColumns) -> Result<(), ScanError>;

/// One pass over the shards of a part.
struct Pass {
    /// The samples that are compared with the other replicas.
    compared: Selection,
    evaluated: Evaluated,
}

impl Pass {
    /// All samples that the pass reads.
    fn read<'a>(&'a self, job: &'a ScanJob) -> &'a Selection {
        match self.evaluated {
            Evaluated::Nothing | Evaluated::Compared => &self.compared,
            Evaluated::LongWindows(..) => &job.selection,
        }
    }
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
    serving
        .coordinator
        .count_differing(differing.iter().filter(|(_, series)| !job.scan.lacks_labels_of(*series)).count());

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
    part.record_progress();

    // The search must follow the comparison, or it could miss a series that the checksums have confirmed.
    let shards = Vec::from_iter(digests.iter().map(|digests| (digests.shard, digests.epoch)));
    let pass = Arc::new(pass);
    let span = info_span!("scan locally");
    let found = search(part, &pass, &shards).instrument(span.clone()).await?;
    digests.retain(|digests| found.has_shard(digests.shard) || !digests.is_empty());
    // The skipped shards say nothing about the size of the others.
    let parts = (owners.written.len() * digests.len()).div_ceil(part.shards.len().max(1));

    let scan = LocalScan { part: Arc::clone(part), pass: Arc::clone(&pass), found, parts };
    let differing =
        if digests.is_empty() { Differing::new() } else { scan.run(digests).instrument(span).await? };
    part.set_may_hang(false);

    let is_admitted = serving.replica.admits_all(&shards, pass.read(job), owners.members_version);
    if is_admitted { Ok(differing) } else { Err(ScanError::Declined) }
}

async fn search(
    part: &Arc<Part>,
    pass: &Arc<Pass>,
    shards: &[(ShardId, Epoch)],
) -> Result<FoundSeries, ScanError> {
    let search = |part: &Part, pass: &Pass, shards: &[_]| {
        let ScanContext { job, serving, owners, .. } = &*part.context;
        serving.replica.search(shards, pass.read(job), owners.members_version).map_err(scan_error)
    };
    if let Some(found) = inline::attempt(|| search(part, pass, shards)) {
        return found;
    }

    part.set_may_hang(true);
    let part = Arc::clone(part);
    let pass = Arc::clone(pass);
    let shards = shards.to_vec();
    read_blocking(move || search(&part, &pass, &shards)).await.map_err(QueryError::from)?
}

/// A pass after its search.
struct LocalScan {
    part: Arc<Part>,
    pass: Arc<Pass>,
    found: FoundSeries,
    /// The whole query is expected to read this many shards like those of the pass.
    parts: usize,
}

impl LocalScan {
    async fn run(self, digests: Vec<PeerDigests>) -> Result<Differing, ScanError> {
        let part = Arc::clone(&self.part);
        let ScanContext { job, serving, .. } = &*part.context;
        let threads = serving.replica.threads(&self.pass.compared);
        if matches!(threads, Threads::UpTo(_))
            && self.is_small()
            && let Some(scanned) = inline::attempt(|| self.scan_inline(&digests))
        {
            let (result, differing) = scanned?;
            return part.deliver_small(result).await.map(|()| differing);
        }

        part.record_progress();
        part.set_may_hang(matches!(threads, Threads::UpTo(_)));
        let threads = match threads {
            // Rules are not interactive, so they leave the other cores to dashboards.
            Threads::UpTo(_) if !job.age_max.is_zero() => Threads::Critical(1),
            Threads::UpTo(most) if job.is_critical => Threads::Critical(most),
            Threads::UpTo(most) => Threads::Yielding(most),
            threads => threads,
        };
        let reading = read_shared(digests, threads, move |queue| {
            let mut feed = Feed::new(&self.part);
            let differing =
                self.scan_shards(std::iter::from_fn(|| queue.take()), &mut feed, &|| queue.check_pace())?;
            feed.finish().map(|()| differing)
        });
        Ok(reading.await.map_err(QueryError::from)??.into_iter().flatten().collect())
    }

    /// Whether an inline attempt is likely to succeed, and a second thread would save little.
    fn is_small(&self) -> bool {
        let job = &self.part.context.job;
        let range_ms =
            if self.needs_only_newest() { 0 } else { job.selection.end.0.abs_diff(job.selection.start.0) };
        let samples = self.found.count().saturating_mul(SAMPLES_PER_SERIES + range_ms / USUAL_INTERVAL_MS);
        matches!(self.pass.evaluated, Evaluated::Compared) && samples <= INLINE_SAMPLES_MAX
    }

    fn needs_only_newest(&self) -> bool {
        let job = &self.part.context.job;
        job.scan.needs_only_newest(job.selection.end)
    }

    fn scan_inline(&self, digests: &[PeerDigests]) -> Result<(ScanResult, Differing), ScanError> {
        let mut feed = Feed::new(&self.part);
        let differing = self.scan_shards(digests.iter().cloned(), &mut feed, &|| {})?;
        Ok((feed.take()?, differing))
    }

    /// Passes the series of these shards to `feed`, if they equal those of the other replicas. Returns the others, and
    /// those whose labels are needed but were not read.
    fn scan_shards(
        &self,
        shards: impl Iterator<Item = PeerDigests>,
        feed: &mut Feed<'_>,
        on_series: &dyn Fn(),
    ) -> Result<Differing, ScanError> {
        let ScanContext { job, owners, serving, .. } = &*self.part.context;
        let labels = job.needed_labels();
        let mut reader = serving.replica.reader(&self.pass.compared, labels.as_deref(), job.series_max);
        let only_newest = self.needs_only_newest();
        let on_progress = || {
            self.part.record_progress();
            on_series();
        };

        let mut differing = Differing::new();
        for (read, mut digests) in (1..).zip(shards) {
            self.part.record_progress();
            let PeerDigests { shard, epoch, .. } = digests;
            let mut add = |fingerprint, series: &SeriesColumns| {
                if job.scan.lacks_labels_of(fingerprint) {
                    differing.insert((shard, fingerprint));
                } else if owners.is_whole(fingerprint, &[shard])? {
                    feed.add(fingerprint, series)?;
                }
                Ok(())
            };

            let skipped = if let Evaluated::Compared = self.pass.evaluated {
                let needed = if only_newest && digests.is_empty() {
                    NeededSamples::Newest
                } else {
                    NeededSamples::Selected
                };
                let mut compare_and_add = |fingerprint, series: &SeriesColumns| {
                    on_progress();
                    if digests.check_series(series, fingerprint) { add(fingerprint, series) } else { Ok(()) }
                };
                until_error(&mut compare_and_add, |visit| {
                    reader.for_each((&self.found, shard), needed, visit).map_err(rejection_of)
                })?;
                digests.into_differing()
            } else {
                let members_version = owners.members_version;
                let series_max = job.series_max;
                let labels = labels.as_deref();
                let source = ShardScan {
                    shard,
                    epoch,
                    members_version,
                    series_max,
                    labels,
                    on_progress: &on_progress,
                };
                self.read_long_windows(&source, digests, &mut add)?
            };
            differing.extend(skipped.into_iter().map(|fingerprint| (shard, fingerprint)));

            if owners.moved.is_none() {
                feed.check_extrapolated(read, self.parts)?;
            }
        }
        Ok(differing)
    }

    /// Compares a shard, and passes the other series to `each` if the pass evaluates any. Returns those that differ.
    fn read_long_windows(
        &self,
        source: &ShardScan<'_>,
        digests: PeerDigests,
        each: FallibleVisitor<'_>,
    ) -> Result<BTreeSet<Fingerprint>, ScanError> {
        let ScanContext { job, serving, resources, .. } = &*self.part.context;
        let differing = compare(&serving.replica, source, &self.pass.compared, digests)?;
        if let Evaluated::LongWindows(windows, older) = &self.pass.evaluated {
            let mut add = |fingerprint, series: &SeriesColumns| {
                let differs = differing.contains(&fingerprint)
                    || older.differing.contains(&(source.shard, fingerprint));
                if differs { Ok(()) } else { each(fingerprint, series) }
            };
            until_error(&mut add, |visit| {
                resources.window_cache.scan_shard(&serving.replica, source, job, *windows, visit)
            })?;
        }
        Ok(differing)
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

    ended.map_err(scan_error).and(outcome)
}

fn scan_error(rejection: ShardRejection) -> ScanError {
    match rejection {
        ShardRejection::TooManySeries(reason) => QueryError::Execution(reason).into(),
        _ => ScanError::Declined,
    }
}
