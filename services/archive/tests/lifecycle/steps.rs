//! The steps of a lifecycle test sequence, and the checks after each step.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_archive::{ArchiveSpan, sample_objects};
use saturn_model::{GapAggregate, QueryWindows, SeriesColumns, ShardBatch, ShardId, Tier, TimestampMs};
use saturn_storage::{Engine, Retention, RetentionPolicy};
use tempfile::TempDir;

use crate::cluster::{ADDED_SHARD, Bug, Cluster, REPLICAS, SHARD, repair};
use crate::reference::{
    DAY, HOUR, MINUTE, ReferenceModel, SERIES, Sample, batch, format_time, selection, tenant,
};

/// Samples are written into the days before this one.
const DAYS: i64 = 3;
const SCRAPE: i64 = 5 * MINUTE;
const ALL: RangeInclusive<i64> = 1..=DAYS * DAY;

/// The retention of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TenantRetention {
    Unlimited,
    DownsampledOnly,
    /// Downsampled data in all tiers, with sketches.
    AllTiers,
    /// The standard tiers expire with the raw samples.
    OptionalTiers,
    Short,
}

pub(crate) struct Sequence {
    cluster: Cluster,
    random: u64,
    /// From this time on, half of the series are in the added shard.
    added_from: Option<i64>,
    reference: ReferenceModel,
    /// The samples that a restore must and may bring back.
    archived: ReferenceModel,
    /// The replicas that may have missed writes.
    lagging: BTreeSet<usize>,
    retention: [TenantRetention; 2],
    /// Whether the 30-minute tier may expire.
    has_hourly_periods: bool,
    is_archive_unavailable: bool,
    /// Days of which the store has lost an object that is not replaced yet.
    lost_days: BTreeSet<i64>,
    /// The number of raw samples of each day in the latest catalogue.
    archive_floor: BTreeMap<i64, u64>,
    /// How many samples of each day were deleted since the last complete upload.
    deleted: BTreeMap<i64, u64>,
    writes: Vec<(usize, Vec<i64>)>,
    pub(crate) history: Vec<String>,
    _dir: TempDir,
}

impl Sequence {
    pub(crate) fn new(seed: u64, bug: Option<Bug>) -> Result<Self> {
        // The engines sync often, and no step depends on a real disk.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
        let mut cluster = Cluster::new(dir.path(), (DAYS + 3) * DAY, seed % 4 != 3)?;
        let added_from = [Some(DAY), None, Some(2 * DAY), None, None][usize::try_from(seed % 5)?];
        cluster.shards.extend(added_from.map(|_| ADDED_SHARD));
        cluster.bug = bug;
        cluster.deletions_wait_from_ms = (seed % 7 == 1).then_some(0);
        Ok(Self {
            cluster,
            added_from,
            random: seed,
            reference: ReferenceModel::default(),
            archived: ReferenceModel::default(),
            lagging: BTreeSet::new(),
            retention: [TenantRetention::Unlimited; 2],
            has_hourly_periods: seed % 3 == 1,
            is_archive_unavailable: false,
            lost_days: BTreeSet::new(),
            archive_floor: BTreeMap::new(),
            deleted: BTreeMap::new(),
            writes: Vec::new(),
            history: Vec::new(),
            _dir: dir,
        })
    }

    fn below(&mut self, end: i64) -> i64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % end.unsigned_abs()).cast_signed()
    }

    fn one_of(&mut self, count: usize) -> usize {
        usize::try_from(self.below(i64::try_from(count).expect("small"))).expect("not negative")
    }

    fn log(&mut self, step: String) {
        self.history.push(step);
    }

    pub(crate) fn run(&mut self, steps: usize) -> Result<()> {
        for step in 0..steps {
            match if step < 4 { 0 } else { self.below(100) } {
                0..10 => self.write_scrapes(),
                10..16 => self.write_late(),
                16..20 => self.import_again(),
                20..27 => self.delete(),
                27..36 => self.change_retention(),
                36..39 => self.flush(),
                39..53 => self.compact(),
                53..63 => self.settle(),
                63..72 => self.upload(0),
                72..74 => self.upload(365 * DAY),
                74..77 => self.evict(),
                77..80 => self.toggle_archive(),
                80..82 => self.lose_object(),
                82..87 => self.replace_disk(),
                87..90 => self.restore(),
                90..93 => self.lose_cluster(),
                93..98 => self.kill(),
                _ => self.repair_all(),
            }?;
            self.check()?;
        }
        self.finish()
    }

    /// Once all faults are over, all expired samples must be dropped, and a restore must bring back all archived ones.
    fn finish(&mut self) -> Result<()> {
        if self.is_archive_unavailable {
            self.toggle_archive()?;
        }
        self.retention = [TenantRetention::DownsampledOnly; 2];
        self.apply_retention();
        (0..3).try_for_each(|_| self.settle())?;
        for (replica, engine) in self.cluster.up() {
            let raw: Vec<_> = self
                .cluster
                .shards
                .iter()
                .flat_map(|shard| engine.days(*shard))
                .filter(|day| !day.raw_windows.is_empty())
                .collect();
            ensure!(raw.is_empty(), "replica {replica} never drops the raw samples of {raw:?}");
        }
        let windows = self.windows_without_day()?;
        ensure!(windows.is_empty(), "{windows:?} never become objects of days");
        self.check()?;
        self.lose_cluster()?;
        self.check()
    }

    fn write_scrapes(&mut self) -> Result<()> {
        let (series, start) = (self.one_of(SERIES), self.below(DAYS * 24) * HOUR);
        let end = (start + [HOUR / 3, 5 * HOUR, DAY, 2 * DAY][self.one_of(4)]).min(DAYS * DAY);
        self.write(series, (start / SCRAPE..end / SCRAPE).map(|scrape| scrape * SCRAPE + 7000).collect())
    }

    fn write_late(&mut self) -> Result<()> {
        let (series, time) = (self.one_of(SERIES), self.below(DAYS * DAY / MINUTE) * MINUTE + 31_000);
        self.write(series, vec![time])
    }

    fn import_again(&mut self) -> Result<()> {
        let earlier = self.one_of(self.writes.len());
        let (series, times) = self.writes[earlier].clone();
        self.write(series, times)
    }

    fn write(&mut self, series: usize, times: Vec<i64>) -> Result<()> {
        let added_from = self.added_from.filter(|_| series >= SERIES / 2).unwrap_or(i64::MAX);
        let (earlier, later) = times.split_at(times.partition_point(|time| *time < added_from));
        let parts =
            [(SHARD, earlier), (ADDED_SHARD, later)].into_iter().filter(|(_, times)| !times.is_empty());
        for (shard, times) in parts {
            self.write_to(shard, series, times)?;
        }
        self.writes.push((series, times));
        Ok(())
    }

    /// Writes to the replicas that are up. Sometimes one of three misses the write.
    fn write_to(&mut self, shard: ShardId, series: usize, times: &[i64]) -> Result<()> {
        let (mut up, batch) = (self.cluster.up(), Arc::new(ShardBatch { shard, ..batch(series, times) }));
        if up.len() == REPLICAS && self.below(3) == 0 {
            up.remove(self.one_of(REPLICAS));
        }
        let mut stored = BTreeSet::new();
        for (replica, engine) in &up {
            if self.cluster.runtime.block_on(engine.append(vec![Arc::clone(&batch)]))?[0].rejected.is_empty()
            {
                stored.insert(*replica);
            }
        }
        self.log(format!(
            "write series {series} from {} to {}: stored by {stored:?}",
            format_time(times[0]),
            format_time(times[times.len() - 1])
        ));
        let samples = || times.iter().map(|time| (series, *time));
        self.reference.may.extend(samples());
        self.archived.may.extend(samples());
        if stored.len() >= 2 {
            self.reference.must.extend(samples());
        }
        self.lagging.extend((0..REPLICAS).filter(|replica| !stored.contains(replica)));
        Ok(())
    }

    fn delete(&mut self) -> Result<()> {
        self.start_all()?;
        let (series, start) = (self.one_of(SERIES), self.below(DAYS * DAY / MINUTE) * MINUTE);
        let range =
            [start..=start + 12 * MINUTE, start..=start + 9 * HOUR, 0..=DAYS * DAY][self.one_of(3)].clone();
        self.log(format!(
            "delete series {series} from {} to {}",
            format_time(*range.start()),
            format_time(*range.end())
        ));
        self.cluster.delete(&selection(series, &range, None))?;
        for (_, time) in self.archived.may.range((series, *range.start())..=(series, *range.end())) {
            *self.deleted.entry(time / DAY).or_default() += 1;
        }
        let period = if self.has_hourly_periods { HOUR } else { HOUR / 2 };
        self.reference.delete(series, &range, period);
        // Until the next upload, a restore may bring the deleted samples back.
        let may = self.archived.may.clone();
        self.archived.delete(series, &range, period);
        self.archived.may = may;
        if self.below(2) == 0 {
            self.cluster.up().iter().try_for_each(|(_, engine)| engine.clean_tombstones())?;
        }
        Ok(())
    }

    fn change_retention(&mut self) -> Result<()> {
        let of_tenant = self.one_of(2);
        self.retention[of_tenant] = [
            TenantRetention::DownsampledOnly,
            TenantRetention::AllTiers,
            if self.has_hourly_periods {
                TenantRetention::OptionalTiers
            } else {
                TenantRetention::DownsampledOnly
            },
            TenantRetention::Unlimited,
            TenantRetention::Short,
        ][self.one_of(5)];
        self.apply_retention();
        Ok(())
    }

    fn apply_retention(&mut self) {
        self.log(format!("retention {:?}", self.retention));
        let short = Some(Duration::from_secs(2 * 86_400));
        let ladder = |keeps| match keeps {
            TenantRetention::Unlimited => RetentionPolicy::default(),
            TenantRetention::DownsampledOnly => {
                RetentionPolicy { samples: short, ..RetentionPolicy::default() }
            }
            TenantRetention::AllTiers => {
                RetentionPolicy { samples: short, tiers: [None; Tier::COUNT], has_sketches: true }
            }
            TenantRetention::OptionalTiers => RetentionPolicy::raw_only(short)
                .with_tier(Tier::ONE_HOUR, None)
                .with_tier(Tier::ONE_DAY, None),
            TenantRetention::Short => RetentionPolicy::raw_only(short),
        };
        let tenants = (0..2).map(|series| (tenant(series), ladder(self.retention[series]))).collect();
        self.cluster.set_retention(Retention { tenants, ..Retention::default() });
    }

    fn flush(&mut self) -> Result<()> {
        let replica = self.one_of(REPLICAS);
        self.log(format!("flush {replica}"));
        Ok(self.cluster.engine(replica).map_or(Ok(()), |engine| engine.flush())?)
    }

    fn compact(&mut self) -> Result<()> {
        let replica = self.one_of(REPLICAS);
        // Spans of 32 days get a tier compaction once they have ended.
        if self.below(8) == 0 {
            self.cluster.now_ms.store(40 * DAY, Ordering::Relaxed);
            self.log("a month passes".into());
        }
        let flushes = self.below(4) > 0;
        self.log(format!("compact {replica}, flush: {flushes}"));
        self.cluster.engine(replica).map_or(Ok(()), |engine| self.maintain(&engine, flushes))
    }

    fn maintain(&mut self, engine: &Engine, flushes: bool) -> Result<()> {
        self.reference.must.retain(|(series, _)| self.retention[series % 2] != TenantRetention::Short);
        self.cluster.refresh()?;
        if flushes {
            engine.flush()?;
        }
        Ok(engine.maintain(TimestampMs(self.cluster.now_ms.load(Ordering::Relaxed)))?)
    }

    /// Runs all background work, as a few idle minutes would.
    fn settle(&mut self) -> Result<()> {
        self.repair_all()?;
        for _ in 0..2 {
            self.log("compact all".into());
            self.cluster.up().iter().try_for_each(|(_, engine)| self.maintain(engine, true))?;
            self.upload(0)?;
        }
        self.cluster.up().iter().try_for_each(|(_, engine)| self.maintain(engine, true))
    }

    /// Runs an archiving round, as `saturnctl archive save` does.
    fn upload(&mut self, jump_ms: i64) -> Result<()> {
        let Some(engine) = self.cluster.engine(self.cluster.leader()).filter(|_| self.cluster.has_archive)
        else {
            return Ok(());
        };
        self.repair(self.cluster.leader())?;
        engine.flush()?;
        let uploaded = self.cluster.upload(jump_ms, false);
        self.log(format!(
            "upload by {} with its clock {} days ahead: {uploaded:?}",
            self.cluster.leader(),
            jump_ms / DAY
        ));
        if self.is_archive_unavailable {
            ensure!(uploaded.is_err(), "an unavailable archive is reported as up to date");
            return Ok(());
        }
        let pending = uploaded?;
        for pending in &pending {
            let day = ArchiveSpan::of_key(&pending.key).context("a key of samples")?.start.0 / DAY;
            ensure!(pending.is_loss && self.lost_days.contains(&day), "{pending:?} without a lost object");
            // The operator accepts the loss.
            self.archive_floor.remove(&day);
            self.archived.must.retain(|(_, time)| time / DAY != day);
        }
        if !pending.is_empty() {
            ensure!(self.cluster.upload(0, true)?.is_empty(), "a loss cannot be accepted");
        }
        for (_, object) in self.cluster.objects()? {
            ensure!(
                self.cluster.bucket().join(&object.name).exists(),
                "the archive is called up to date, but lacks {}",
                object.name
            );
        }
        self.check_archive()?;
        self.lost_days.clear();
        if self.cluster.deletions_wait_from_ms.is_none() {
            self.deleted.clear();
        }
        self.archived.must.extend(&self.reference.must);
        self.archived.may = self.reference.may.clone();
        Ok(())
    }

    fn evict(&mut self) -> Result<()> {
        let before = (1 + self.below(DAYS)) * DAY;
        self.log(format!("evict before {}", format_time(before)));
        self.cluster.evict(before);
        Ok(())
    }

    /// Begins or ends an outage. A cluster without an archive gets one instead.
    fn toggle_archive(&mut self) -> Result<()> {
        let (bucket, away) = (self.cluster.bucket(), self.cluster.bucket().with_extension("away"));
        if !self.cluster.has_archive {
            self.log("add an archive".into());
            self.start_all()?;
            self.cluster.has_archive = true;
            return (0..REPLICAS).try_for_each(|replica| {
                self.cluster.stop(replica);
                self.cluster.start(replica)
            });
        }
        self.is_archive_unavailable = !self.is_archive_unavailable;
        self.log(format!("archive away: {}", self.is_archive_unavailable));
        if self.is_archive_unavailable {
            std::fs::rename(&bucket, away)?;
            std::fs::write(bucket, "")?;
        } else {
            std::fs::remove_file(&bucket)?;
            std::fs::rename(away, bucket)?;
        }
        self.cluster.refresh()
    }

    fn lose_object(&mut self) -> Result<()> {
        if self.is_archive_unavailable {
            return Ok(());
        }
        let objects = self.cluster.objects()?;
        let chosen = self.one_of(objects.len().max(1));
        let Some((key, object)) = objects.get(chosen) else { return Ok(()) };
        self.log(format!("lose {key}"));
        let day = ArchiveSpan::of_key(key).context("a key of samples")?.start.0 / DAY;
        self.lost_days.insert(day);
        self.archived.must.retain(|(_, time)| time / DAY != day);
        let _ = std::fs::remove_file(self.cluster.bucket().join(&object.name));
        Ok(())
    }

    /// Replaces a replica's disk. A wiped disk is repaired from all other replicas. A move first copies the
    /// departing replica, and is then repaired in the same way.
    fn replace_disk(&mut self) -> Result<()> {
        self.start_all()?;
        let (replica, is_move) = (self.one_of(REPLICAS), self.below(2) == 0);
        self.log(format!("{} {replica}", if is_move { "move" } else { "wipe" }));
        if is_move {
            (0..REPLICAS).filter(|other| *other != replica).try_for_each(|other| self.repair(other))?;
        }
        self.cluster.wipe(replica)?;
        self.repair(replica)
    }

    fn restore(&mut self) -> Result<()> {
        if !self.cluster.has_archive || self.is_archive_unavailable || !self.lost_days.is_empty() {
            return Ok(());
        }
        self.start_all()?;
        let raw_from = self.below(DAYS + 1) * DAY;
        self.log(format!("restore on the running cluster, raw from {}", format_time(raw_from)));
        self.cluster.restore(raw_from)
    }

    fn lose_cluster(&mut self) -> Result<()> {
        if !self.cluster.has_archive || self.is_archive_unavailable || !self.lost_days.is_empty() {
            return Ok(());
        }
        let raw_from = self.below(DAYS + 1) * DAY;
        self.log(format!("restore into a new cluster, raw from {}", format_time(raw_from)));
        self.cluster.recreate()?;
        self.lagging.clear();
        self.reference = self.archived.clone();
        // The new cluster accepts a write before the restore reaches its day.
        if self.below(3) == 0 {
            self.write_late()?;
            let late: Vec<Sample> = self.reference.must.difference(&self.archived.must).copied().collect();
            // The sample cannot be distinguished from a duplicate if it lies in a gap of the data that is
            // then attached.
            late.iter().for_each(|sample| _ = self.reference.must.remove(sample));
        }
        self.cluster.restore(raw_from)
    }

    fn kill(&mut self) -> Result<()> {
        self.start_all()?;
        let replica = self.one_of(REPLICAS);
        self.log(format!("kill {replica}"));
        self.cluster.stop(replica);
        Ok(())
    }

    fn start_all(&mut self) -> Result<()> {
        (0..REPLICAS)
            .filter(|replica| self.cluster.engine(*replica).is_none())
            .collect::<Vec<_>>()
            .into_iter()
            .try_for_each(|replica| {
                self.log(format!("start {replica}"));
                self.cluster.start(replica)
            })
    }

    fn repair(&mut self, replica: usize) -> Result<()> {
        let own = self.cluster.engine(replica).context("the replica is down")?;
        self.cluster.up().iter().filter(|(other, _)| *other != replica).try_for_each(|(_, other)| {
            self.cluster.shards.iter().try_for_each(|shard| repair(*shard, &own, other))
        })?;
        self.lagging.remove(&replica);
        Ok(())
    }

    fn repair_all(&mut self) -> Result<()> {
        self.start_all()?;
        self.log("repair".into());
        (0..REPLICAS).try_for_each(|replica| self.repair(replica))
    }

    /// Checks the result of each replica that is not lagging, and the merged result of each pair.
    fn check(&mut self) -> Result<()> {
        self.cluster.refresh()?;
        let up = self.cluster.up();
        let windows = |step_ms, figure| QueryWindows {
            first_ms: step_ms,
            last_ms: *ALL.end(),
            step_ms,
            range_ms: step_ms,
            aggregate: Some(figure),
        };
        let looks = [
            windows(DAY, GapAggregate::Sum),
            windows(6 * HOUR, GapAggregate::Sum),
            windows(HOUR, GapAggregate::Sum),
            windows(HOUR / 2, GapAggregate::Sum),
            QueryWindows::for_raw_samples(*ALL.start(), *ALL.end()),
        ];
        for (series, look) in (0..SERIES).flat_map(|series| looks.map(|look| (series, look))) {
            let read = |engine: &Engine| {
                let mut parts = Vec::new();
                for shard in &self.cluster.shards {
                    parts.extend(engine.select(*shard, &selection(series, &ALL, Some(look)), 10)?);
                }
                Ok(parts)
            };
            let parts =
                up.iter().map(|(_, engine)| read(engine)).collect::<Result<Vec<Vec<SeriesColumns>>>>()?;
            let copies =
                parts.iter().map(|parts| join_shards(parts)).collect::<Result<Vec<SeriesColumns>>>()?;
            for (at, ((replica, _), copy)) in up.iter().zip(&copies).enumerate() {
                let context = || format!("replica {replica}, step {}, {:?}", look.step_ms, look.aggregate);
                if !self.lagging.contains(replica) {
                    self.reference.check(series, &ALL, copy).with_context(context)?;
                }
                let mut merged = copy.clone();
                merged.merge_copy(&copies[(at + 1) % copies.len()]);
                // Where replicas differ in a gap, the coordinator reads the raw samples instead.
                if look.aggregate == Some(GapAggregate::Values) || !merged.has_downsampled_conflict() {
                    self.reference
                        .check(series, &ALL, &merged)
                        .with_context(|| format!("{} and the next", context()))?;
                }
            }
        }
        self.check_archive()
    }

    /// The windows that have an object although their day has none.
    fn windows_without_day(&self) -> Result<Vec<String>> {
        let mut windows = Vec::new();
        for shard in &self.cluster.shards {
            let index = self.cluster.runtime.block_on(self.cluster.latest_index(*shard))?;
            let has_day = |span: &ArchiveSpan| {
                index.objects.contains_key(&ArchiveSpan::day(span.start.0 / DAY * DAY).key())
            };
            windows.extend(
                sample_objects(&index).filter(|(span, _)| !has_day(span)).map(|(span, _)| span.key()),
            );
        }
        Ok(windows)
    }

    fn check_archive(&mut self) -> Result<()> {
        if self.is_archive_unavailable {
            return Ok(());
        }
        let mut days: BTreeMap<i64, u64> = BTreeMap::new();
        for (key, object) in self.cluster.objects()? {
            *days.entry(ArchiveSpan::of_key(&key).context("a key of samples")?.start.0 / DAY).or_default() +=
                object.samples;
        }
        for (day, before) in &self.archive_floor {
            let (now, deleted) =
                (days.get(day).copied().unwrap_or(0), self.deleted.get(day).copied().unwrap_or(0));
            ensure!(
                now + deleted >= *before,
                "the archive shrank from {before} to {now} samples of day {day}; {deleted} were deleted"
            );
        }
        self.archive_floor = days;
        Ok(())
    }
}

/// Joins the parts of a series as the coordinator does.
fn join_shards(parts: &[SeriesColumns]) -> Result<SeriesColumns> {
    let mut joined = parts.first().cloned().unwrap_or_default();
    parts.iter().skip(1).for_each(|part| joined.merge_copy(part));
    ensure!(!joined.has_downsampled_conflict(), "the shards' parts of a series conflict");
    Ok(joined)
}
