//! Model-based tests: after any random sequence of operations, the engine must return the same samples as a
//! simple map.
//!
//! The operations are: append and import (floats and native histograms, in and out of order, duplicates,
//! conflicts), flush, compaction up to days, delete, clean, drop a shard, retention by windows or by days,
//! checkpoint, reopen, a kill at rest, and a kill at any failpoint of these operations. A
//! failure names its seed; `SATURN_SEED=<seed>` runs only that seed, and `SATURN_RUNS=<n>` runs more seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_encryption::{DataKey, Encryption};
use saturn_model::{
    Buckets, CounterResetHint, Fingerprint, Histogram, Labels, MatchOp, STALE_NAN_BITS, Sample, Selection,
    SeriesColumns, ShardBatch, ShardHashes, ShardId, TenantId, TimestampMs, WINDOW_MS, float_beats_histogram,
    resolve, resolve_histograms,
};
use tempfile::TempDir;

#[path = "../tests/it/support.rs"]
#[expect(dead_code, reason = "shared with the integration tests")]
mod support;

use crate::copy::copy_dir;
use support::{LabelMode, append, labels, matcher, tenant};

use crate::exchange::{digest, hash};
use crate::segments::disk_index;
use crate::segments::keys::Window;
use crate::{
    Engine, EngineOptions, ExportChunk, ExportCursor, ExportedSeries, FAILPOINTS, FailpointHook, ReadLimits,
    Retention, RetentionPolicy, StorageError,
};

const SHARDS: u16 = 3;
const RUNS: u64 = 500;
const DAY_MS: i64 = 12 * WINDOW_MS;

const DELETED: &str = "delete: tombstones written";
const IMPORTED: &str = "import: committed";
const DROPPED: &str = "drop: committed";

/// The failpoint at which the next operation fails.
type Armed = Arc<Mutex<Option<&'static str>>>;

/// The failpoints at which an operation may fail: all except those that are final for the engine.
fn steps() -> Vec<&'static str> {
    let survivable = |step: &&&str| !step.starts_with("open: ") && !step.starts_with("wal: ");
    FAILPOINTS.iter().filter(survivable).copied().collect()
}

/// The retention of a run. Half of the runs expire by windows, so that compaction stops there, and half by
/// days.
#[derive(Clone, Copy)]
struct TestRetention {
    step_ms: i64,
    ms: i64,
    /// How much shorter the retention of tenant beta is.
    beta_less_ms: i64,
}

impl TestRetention {
    fn of_run(seed: u64) -> Self {
        if seed % 4 < 2 {
            Self { step_ms: WINDOW_MS, ms: DAY_MS, beta_less_ms: 2 * WINDOW_MS }
        } else {
            Self { step_ms: DAY_MS, ms: 20 * DAY_MS, beta_less_ms: DAY_MS }
        }
    }
}

/// Every fifth run flushes and compacts each shard on its own, and every third one is encrypted.
fn open(dir: &Path, armed: &Armed, seed: u64) -> Engine {
    let time = TestRetention::of_run(seed);
    let armed = Arc::clone(armed);
    let retention = |ms: i64| RetentionPolicy::raw_only(Some(Duration::from_millis(ms.cast_unsigned())));
    let encryption =
        seed.is_multiple_of(3).then(|| Encryption::new(DataKey::derive("test", b"secret"), false));
    let options = EngineOptions {
        encryption: encryption.unwrap_or_default(),
        wal_segment_bytes: 4096,
        // The model decides when maintenance runs.
        maintenance_interval: Duration::from_secs(86_400),
        retention: Retention {
            sketches: Vec::new(),
            default: retention(time.ms),
            tenants: [(tenant("beta"), retention(time.ms - time.beta_less_ms))].into(),
            series: Vec::new(),
        },
        reserve_bytes: 0,
        group_bytes: if seed.is_multiple_of(5) { 1 } else { u64::MAX },
        threads: SHARDS.into(),
        // A series without new samples is evicted by the next flush.
        series_idle: Duration::ZERO,
        failpoints: FailpointHook::new(move |step| match armed.lock().take_if(|armed| *armed == step) {
            Some(_) => Err(std::io::Error::other("injected")),
            None => Ok(()),
        }),
        ..EngineOptions::new(dir)
    };
    Engine::open(options, &mut Registry::default()).expect("opened")
}

/// Creates a temporary directory, in memory if possible, where syncs cost nothing.
fn temp_dir() -> TempDir {
    let memory = Path::new("/dev/shm");
    let temp_dir = if memory.is_dir() { TempDir::new_in(memory) } else { TempDir::new() };
    temp_dir.expect("temporary directory")
}

/// A seeded generator.
struct Random(fastrand::Rng);

impl Random {
    fn next(&mut self) -> u64 {
        self.0.u64(..)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.0.u64(..bound)
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        let at = usize::try_from(self.below(from.len() as u64)).expect("an index");
        &from[at]
    }

    fn time(&mut self) -> i64 {
        let offset = i64::try_from(self.below(40)).expect("small");
        match self.below(4) {
            0 => offset * 1000,
            1 => WINDOW_MS - 20 + offset,
            2 => -offset * 500_000,
            _ => offset * WINDOW_MS / 4,
        }
    }

    /// Series with odd numbers have histograms, too.
    fn sample(&mut self, labels: &Labels) -> Value {
        let odd = labels.get("job") == Some("odd");
        if odd && self.one_in(2) { Value::Histogram(self.histogram()) } else { Value::Float(self.value()) }
    }

    fn histogram(&mut self) -> Arc<Histogram> {
        let mut histogram = Histogram { sum: self.value(), ..Histogram::default() };
        if self.one_in(5) {
            return Arc::new(histogram);
        }
        let hints = [CounterResetHint::Unknown, CounterResetHint::Reset, CounterResetHint::Gauge];
        histogram.hint = *self.pick(&hints);
        histogram.schema = *self.pick(&[0, 3, saturn_model::CUSTOM_BUCKETS_SCHEMA]);
        histogram.zero_count = self.value();
        let first = *self.pick(&[-3, 0, 5]);
        let buckets: Vec<(i32, f64)> =
            (0..*self.pick(&[0, 1, 5])).map(|i| (first + 2 * i, self.value())).collect();
        histogram.positive = Buckets::from_indexed(buckets);
        if self.one_in(3) {
            histogram.negative = Buckets::from_indexed([(1, self.value())]);
            histogram.custom_values = Arc::from([self.value()]);
        }
        histogram.count = self.value();
        Arc::new(histogram)
    }

    fn value(&mut self) -> f64 {
        let nan_with_payload = f64::from_bits(0x7ff8_0000_dead_beef);
        let values = [1.0, 2.0, -0.0, 0.0, 1.25, f64::from_bits(STALE_NAN_BITS), nan_with_payload];
        if self.one_in(3) { f64::from_bits(self.next()) } else { *self.pick(&values) }
    }
}

type Key = (TenantId, String);
type SeriesSamples = (Labels, Vec<(i64, Value)>);

/// A float or histogram sample.
#[derive(Clone, Debug)]
enum Value {
    Float(f64),
    Histogram(Arc<Histogram>),
}

impl Value {
    fn resolve(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::Float(a), Self::Float(b)) => Self::Float(resolve(*a, *b)),
            (Self::Histogram(a), Self::Histogram(b)) => Self::Histogram(resolve_histograms(a, b).clone()),
            (Self::Float(a), Self::Histogram(b)) | (Self::Histogram(b), Self::Float(a)) => {
                match float_beats_histogram(*a, b) {
                    true => Self::Float(*a),
                    false => Self::Histogram(b.clone()),
                }
            }
        }
    }

    /// The bits of a float, or the bytes of a histogram.
    fn bits(&self) -> (u64, Vec<u8>) {
        match self {
            Self::Float(value) => (value.to_bits(), Vec::new()),
            Self::Histogram(histogram) => {
                let mut bytes = Vec::new();
                histogram.append_bytes(&mut bytes);
                (0, bytes)
            }
        }
    }

    fn digest_bits(&self) -> u64 {
        match self {
            Self::Float(value) => value.to_bits(),
            Self::Histogram(histogram) => hash::histogram_bits(histogram),
        }
    }
}

struct World {
    seed: u64,
    random: Random,
    temp_dir: TempDir,
    dir: PathBuf,
    copies: u32,
    armed: Armed,
    retention: TestRetention,
    engine: Option<Engine>,
    universe: Vec<(TenantId, Labels)>,
    /// Per series: its samples by time.
    model: BTreeMap<Key, BTreeMap<i64, Value>>,
    /// Earlier shard hashes for some time ranges, with the samples that existed then.
    recorded_hashes: Vec<(ShardId, Selection, ShardHashes, Contents)>,
}

/// The bits of samples, by time and series.
type Contents = BTreeMap<(i64, Key), (u64, Vec<u8>)>;

impl World {
    fn new(seed: u64) -> Self {
        let mut universe = Vec::new();
        for name in ["alpha", "beta"] {
            for i in 0..8 {
                let job = if i % 2 == 0 { "even" } else { "odd" };
                universe
                    .push((tenant(name), labels(&[("__name__", "m"), ("i", &i.to_string()), ("job", job)])));
            }
            universe.push((tenant(name), labels(&[("__name__", "alone")])));
        }
        let folder = temp_dir();
        let dir = folder.path().join("0");
        let armed = Armed::default();
        let retention = TestRetention::of_run(seed);
        let engine = Some(open(&dir, &armed, seed));
        let (random, model) = (Random(fastrand::Rng::with_seed(seed)), BTreeMap::new());
        Self {
            seed,
            random,
            temp_dir: folder,
            dir,
            copies: 0,
            armed,
            retention,
            engine,
            universe,
            model,
            recorded_hashes: Vec::new(),
        }
    }

    fn engine(&self) -> &Engine {
        self.engine.as_ref().expect("open between operations")
    }

    fn shard_of(tenant: &TenantId, labels: &Labels) -> ShardId {
        Fingerprint::of(tenant, labels.as_encoded()).shard(SHARDS)
    }

    fn append(&mut self) {
        let mut batches: BTreeMap<(TenantId, ShardId), Vec<SeriesSamples>> = BTreeMap::new();
        for _ in 0..=self.random.below(6) {
            let (tenant, labels) = self.random.pick(&self.universe).clone();
            let most = if self.random.one_in(10) { 80 } else { 6 };
            let count = self.random.below(most);
            let samples: Vec<(i64, Value)> =
                (0..count).map(|_| (self.random.time(), self.random.sample(&labels))).collect();
            let hashes = self.model.entry((tenant.clone(), labels.as_encoded().into())).or_default();
            for (timestamp, value) in &samples {
                hashes
                    .entry(*timestamp)
                    .and_modify(|hashes| *hashes = hashes.resolve(value))
                    .or_insert_with(|| value.clone());
            }
            let shard = Self::shard_of(&tenant, &labels);
            batches.entry((tenant, shard)).or_default().push((labels, samples));
        }
        let send = if self.random.one_in(3) { LabelMode::WithLabels } else { LabelMode::FingerprintsOnly };
        let batches: Vec<_> = batches
            .iter()
            .map(|((tenant, shard), series)| {
                let labels: Vec<Labels> = series.iter().map(|(l, _)| l.clone()).collect();
                (batch(tenant, *shard, send, series), labels)
            })
            .collect();
        let outcomes =
            append(self.engine(), batches.iter().map(|(b, _)| b.clone()).collect()).expect("appended");
        let resend: Vec<_> = outcomes
            .iter()
            .zip(&batches)
            .filter(|(outcome, _)| !outcome.unknown.is_empty())
            .map(|(outcome, (batch, labels))| subset(batch, &outcome.unknown, labels))
            .collect();
        let again = append(self.engine(), resend).expect("appended");
        assert!(again.iter().all(|outcome| outcome.unknown.is_empty()));
    }

    /// Imports samples of one series as from a replica: atomically, bypassing the head and the WAL.
    fn import(&mut self) {
        let (tenant, labels) = self.random.pick(&self.universe).clone();
        let shard = Self::shard_of(&tenant, &labels);
        let samples: Vec<(i64, Value)> =
            (0..=self.random.below(20)).map(|_| (self.random.time(), self.random.sample(&labels))).collect();
        let mut windows: BTreeMap<Window, SeriesColumns> = BTreeMap::new();
        for (timestamp, value) in &samples {
            let window = Window::of(*timestamp).expect("in range");
            let columns = windows.entry(window).or_default();
            match value {
                Value::Float(value) => columns.merge(&[*timestamp], &[*value]),
                Value::Histogram(histogram) => {
                    columns.merge_histograms(&[*timestamp], std::slice::from_ref(histogram))
                }
            }
        }
        let chunk = |(window, columns): (Window, SeriesColumns)| ExportChunk {
            shard,
            window_start: TimestampMs(window.start()),
            series: vec![ExportedSeries {
                tier_data: Vec::new(),
                tenant: tenant.clone(),
                columns: SeriesColumns { labels: labels.clone(), ..columns },
            }],
            next: ExportCursor::from_bytes(&[0; ExportCursor::BYTES]).expect("as long as it must be"),
        };
        let chunks: Vec<ExportChunk> = windows.into_iter().map(chunk).collect();
        let armed = self.arm();
        let done = self.engine().importer(shard, 0).and_then(|mut importer| importer.ingest(&chunks));
        if self.handle_result(done, armed) && armed != Some(IMPORTED) {
            return;
        }
        let hashes = self.model.entry((tenant, labels.as_encoded().into())).or_default();
        for (timestamp, value) in samples {
            hashes
                .entry(timestamp)
                .and_modify(|hashes| *hashes = hashes.resolve(&value))
                .or_insert_with(|| value.clone());
        }
    }

    fn step(&mut self) {
        match self.random.below(29) {
            0..9 => self.append(),
            9 | 10 => self.import(),
            11..14 => self.flush(),
            14..16 => self.maintain(),
            16 | 17 => self.delete(),
            18 => {
                self.engine().close().expect("closed");
                self.engine = None;
                self.engine = Some(open(&self.dir, &self.armed, self.seed));
            }
            19 => self.kill(),
            20 => self.engine().clean_tombstones().expect("cleaned"),
            21 => self.drop_shard(),
            22..26 => self.checkpoint(),
            _ => self.check(),
        }
    }

    /// Continues with the directory that a kill at this point would leave.
    fn kill(&mut self) {
        self.copies += 1;
        let copy = self.temp_dir.path().join(self.copies.to_string());
        copy_dir(&self.dir, &copy);
        self.engine = None;
        std::fs::remove_dir_all(&self.dir).expect("removed");
        self.dir = copy;
        self.engine = Some(open(&self.dir, &self.armed, self.seed));
    }

    /// Sometimes arms a random failpoint, and returns it.
    fn arm(&mut self) -> Option<&'static str> {
        let step = self.random.one_in(2).then(|| *self.random.pick(&steps()));
        *self.armed.lock() = step;
        step
    }

    /// Handles the result of an operation. Returns whether it failed at the armed failpoint.
    fn handle_result<T>(&mut self, done: Result<T, StorageError>, armed: Option<&'static str>) -> bool {
        *self.armed.lock() = None;
        let Err(error) = done else {
            return false;
        };
        assert!(matches!(error, StorageError::Unavailable { .. }) && armed.is_some(), "{error:?}");
        // A process that keeps running cannot know whether a half-finished write took effect.
        let uncertain =
            ["flush: committed", "merge: committed", "retention: committed", DELETED, IMPORTED, DROPPED];
        if uncertain.contains(&armed.expect("armed")) || self.random.one_in(2) {
            self.kill();
        }
        true
    }

    fn flush(&mut self) {
        let armed = self.arm();
        let done = self.engine().flush();
        self.handle_result(done, armed);
    }

    fn checkpoint(&mut self) {
        let armed = self.arm();
        let done = self.engine().checkpoint();
        self.handle_result(done, armed);
    }

    /// Runs retention, and compacts the remaining windows.
    fn maintain(&mut self) {
        if self.random.one_in(2) {
            // Nothing has expired, so only windows with many segments are due, plus ended spans if retention
            // is by days.
            let by_day = [-30 * WINDOW_MS, 7 * WINDOW_MS, 13 * WINDOW_MS];
            let now = if self.retention.step_ms == DAY_MS { *self.random.pick(&by_day) } else { by_day[0] };
            let armed = self.arm();
            let done = self.engine().maintain(TimestampMs(now));
            self.handle_result(done, armed);
            return;
        }
        // Flush first, because samples in memory would outlive their window.
        self.engine().flush().expect("flushed");
        let steps = if self.retention.step_ms == DAY_MS {
            *self.random.pick(&[-1, 0, 0])
        } else {
            *self.random.pick(&[-4, -3, -2, -1, 0, 1])
        };
        let cutoff = steps * self.retention.step_ms;
        let armed = self.arm();
        let now = TimestampMs(cutoff + self.retention.ms);
        let done = self.engine().maintain(now);
        for ((tenant, _), samples) in &mut self.model {
            let cutoff =
                if tenant.as_str() == "beta" { cutoff + self.retention.beta_less_ms } else { cutoff };
            *samples = samples.split_off(&cutoff);
        }
        if self.handle_result(done, armed) {
            // A round that failed leaves the rest to the next one.
            self.engine().maintain(now).expect("maintained");
        }
    }

    fn delete(&mut self) {
        let selection = self.selection(&["alpha", "beta", "nobody"]);
        let armed = self.arm();
        let done = self.engine().delete_series(&selection);
        let failed = self.handle_result(done, armed);
        if failed && armed != Some(DELETED) {
            return;
        }
        for ((tenant, encoded), samples) in &mut self.model {
            let labels = Labels::from_encoded(encoded).expect("own labels");
            if *tenant == selection.tenant && matches(&selection, &labels) {
                samples.retain(|t, _| !(selection.start.0..=selection.end.0).contains(t));
            }
        }
    }

    fn drop_shard(&mut self) {
        let shard = *self.random.pick(&[0, 1, 2].map(ShardId));
        let in_shard = |(tenant, encoded): &Key| Fingerprint::of(tenant, encoded).shard(SHARDS) == shard;
        let has_samples = self.model.iter().any(|(key, samples)| in_shard(key) && !samples.is_empty());
        assert!(!has_samples || self.engine().holds_shard(shard));
        let armed = self.arm();
        let done = self.engine().drop_shards(&[shard]);
        assert!(done.is_err() || !self.engine().holds_shard(shard));
        if self.handle_result(done, armed) && armed != Some(DROPPED) {
            return;
        }
        self.model.retain(|key, _| !in_shard(key));
    }

    fn selection(&mut self, tenants: &[&str]) -> Selection {
        let a = self.random.time();
        let b = self.random.time();
        let (start, end) = if self.random.one_in(3) { (i64::MIN, i64::MAX) } else { (a.min(b), a.max(b)) };
        let matchers = match self.random.below(5) {
            0 => vec![matcher("job", MatchOp::Equal, "even")],
            1 => vec![matcher("job", MatchOp::NotEqual, "even"), matcher("i", MatchOp::Regex, "1|3|4")],
            2 => vec![matcher("i", MatchOp::NotRegex, "[0-3]")],
            3 => vec![matcher("job", MatchOp::Equal, "")],
            _ => Vec::new(),
        };
        let tenant = tenant(self.random.pick::<&str>(tenants));
        Selection { tenant, matchers, start: TimestampMs(start), end: TimestampMs(end), windows: None }
    }

    fn check(&mut self) {
        let mut selection = self.selection(&["alpha"]);
        for name in ["alpha", "beta", "nobody"] {
            selection.tenant = tenant(name);
            self.compare(&selection);
        }
        self.compare_digests(self.random.0.get_seed() % 8);
        self.compare_hashes(&selection);
    }

    /// Asserts that equal shard hashes imply equal samples.
    fn compare_hashes(&mut self, selection: &Selection) {
        for (shard, earlier, hashes, before) in &self.recorded_hashes {
            let range = (earlier.start, earlier.end);
            if let Some(same) = self.engine().same_before(*shard, range, hashes) {
                let now = self.contents(*shard, earlier);
                let until = |contents: &Contents| -> Contents {
                    contents.clone().into_iter().take_while(|((t, _), _)| *t < same.0).collect()
                };
                assert_eq!(until(&now), until(before), "{earlier:?} before {same:?}");
            }
        }
        for shard in (0..SHARDS).map(ShardId) {
            let hashes = self.engine().shard_hashes(shard, selection.start, selection.end);
            let contents = self.contents(shard, selection);
            self.recorded_hashes.push((shard, selection.clone(), hashes, contents));
        }
    }

    /// The samples of all tenants in the selected times.
    fn contents(&self, shard: ShardId, selection: &Selection) -> Contents {
        let own = self
            .model
            .iter()
            .filter(|((tenant, encoded), _)| Fingerprint::of(tenant, encoded).shard(SHARDS) == shard);
        let all = own.flat_map(|(key, samples)| {
            let selected = samples.range(selection.start.0..=selection.end.0);
            selected.map(move |(t, value)| ((*t, key.clone()), value.bits()))
        });
        all.collect()
    }

    /// Compares the digests of the `n`th window, counting from window -2.
    fn compare_digests(&self, n: u64) {
        let start = (i64::try_from(n).expect("small") - 2) * WINDOW_MS;
        let window = Window::of(start).expect("in range");
        for shard in (0..SHARDS).map(ShardId) {
            let mut want = [0_u64; digest::BUCKETS];
            for ((tenant, encoded), samples) in &self.model {
                let fingerprint = Fingerprint::of(tenant, encoded);
                for (t, value) in
                    samples.range(start..window.end()).filter(|_| fingerprint.shard(SHARDS) == shard)
                {
                    let bucket = &mut want[hash::bucket_of(fingerprint)];
                    *bucket = bucket
                        .wrapping_add(hash::SeriesHash::of(fingerprint).sample(*t, value.digest_bits()));
                }
            }
            assert_eq!(self.engine().digest(shard, TimestampMs(start)).expect("digested"), want);
        }
    }

    /// Reads a shard through both read interfaces.
    fn read(&self, shard: ShardId, selection: &Selection) -> Vec<SeriesColumns> {
        let selected = self.engine().select(shard, selection, 100).expect("selected");
        let mut streamed = Vec::new();
        let limits = ReadLimits { series_max: 100, bytes_max: u64::MAX };
        let stream = self.engine().select_stream(shard, selection, limits).expect("selected");
        let read = stream.for_each(|_, series| {
            streamed.push(series.clone());
            ControlFlow::Continue(())
        });
        read.expect("read");
        assert_eq!(format!("{streamed:?}"), format!("{selected:?}"));
        selected
    }

    fn compare(&self, selection: &Selection) {
        let (start, end) = (selection.start.0, selection.end.0);
        let mut want: BTreeMap<String, BTreeMap<i64, (u64, Vec<u8>)>> = BTreeMap::new();
        for ((tenant, encoded), samples) in &self.model {
            let labels = Labels::from_encoded(encoded).expect("own labels");
            let in_range: BTreeMap<_, _> =
                samples.range(start..=end).map(|(t, value)| (*t, value.bits())).collect();
            if *tenant == selection.tenant && matches(selection, &labels) && !in_range.is_empty() {
                want.insert(labels.to_string(), in_range);
            }
        }
        let mut got = BTreeMap::new();
        let mut listed = BTreeSet::new();
        let shards: Vec<ShardId> = (0..SHARDS).map(ShardId).collect();
        let found = self.engine().search(&shards, selection).expect("searched");
        for shard in (0..SHARDS).map(ShardId) {
            let is_skipped = !found.has_shard(shard);
            for columns in self.read(shard, selection) {
                assert!(!is_skipped, "{selection:?}");
                let floats = columns.values.iter().map(|v| Value::Float(*v).bits());
                let mut samples: BTreeMap<_, _> = columns.timestamps.iter().copied().zip(floats).collect();
                let histograms = columns.histograms.values.iter();
                let histograms = histograms.map(|histogram| Value::Histogram(histogram.clone()).bits());
                samples.extend(columns.histograms.timestamps.iter().copied().zip(histograms));
                assert_eq!(samples.len(), columns.len(), "a time twice");
                assert!(got.insert(columns.labels.to_string(), samples).is_none(), "a series twice");
            }
            let series = self.engine().series(shard, selection, 100).expect("listed").items;
            listed.extend(series.iter().map(Labels::to_string));
        }
        let values = self.engine().label_values(&shards, selection, "job", 100).expect("listed").items;
        let names = self.engine().label_names(&shards, selection, 100).expect("listed").items;
        assert_eq!(got, want, "{selection:?}");
        assert!(listed.is_superset(&want.keys().cloned().collect()), "{selection:?}");
        assert!(want.is_empty() || names.iter().any(|name| name == "__name__"), "{selection:?}");
        for job in ["even", "odd"] {
            let needed = want.keys().any(|labels| labels.contains(job));
            assert!(!needed || values.iter().any(|value| value == job), "{selection:?}");
        }
    }
}

fn matches(selection: &Selection, labels: &Labels) -> bool {
    selection.matchers.iter().all(|m| m.matches(labels.get(m.name()).unwrap_or("")))
}

fn batch(tenant: &TenantId, shard: ShardId, send: LabelMode, series: &[SeriesSamples]) -> Arc<ShardBatch> {
    let mut batch = ShardBatch::new(tenant.clone(), shard);
    for ((labels, samples), index) in series.iter().zip(0..) {
        batch.push_series(Fingerprint::of(tenant, labels.as_encoded()));
        for (timestamp, value) in samples {
            let timestamp = TimestampMs(*timestamp);
            match value {
                Value::Float(value) => batch.push_sample(Sample { timestamp, value: *value }),
                Value::Histogram(histogram) => batch.push_histogram(timestamp, histogram.clone()),
            }
        }
        if send == LabelMode::WithLabels {
            batch.labels.push((index, labels.clone()));
        }
    }
    Arc::new(batch)
}

fn subset(batch: &ShardBatch, unknown: &[u32], labels: &[Labels]) -> std::sync::Arc<ShardBatch> {
    batch.subset_with_labels(unknown, |index| labels[index as usize].clone()).into()
}

fn run(seed: u64) {
    let mut world = World::new(seed);
    for _ in 0..=world.random.below(40) {
        world.step();
    }
    world.check();
    world.compare(&support::everything(&tenant("alpha")));
    world.compare(&support::everything(&tenant("beta")));
    for window in 0..13 {
        world.compare_digests(window);
    }
    world.engine().flush().expect("flushed");
    disk_index::verify(world.engine().store());
    world.compare(&support::everything(&tenant("alpha")));
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// A failing run names its seed in the panic's message.
fn run_seeds(seeds: impl Iterator<Item = u64>) {
    for seed in seeds {
        if std::panic::catch_unwind(|| run(seed)).is_err() {
            panic!("the model and the engine differ: SATURN_SEED={seed}");
        }
    }
}

#[test]
fn the_engine_is_a_map_even_seeds() {
    match env_number("SATURN_SEED") {
        Some(seed) => run(seed),
        None => run_seeds((0..env_number("SATURN_RUNS").unwrap_or(RUNS)).filter(|seed| seed % 2 == 0)),
    }
}

#[test]
fn the_engine_is_a_map_odd_seeds() {
    if env_number("SATURN_SEED").is_none() {
        run_seeds((0..env_number("SATURN_RUNS").unwrap_or(RUNS)).filter(|seed| seed % 2 == 1));
    }
}
