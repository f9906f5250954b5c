//! Tests the storage engine's crash safety with power cuts at random times and at every failpoint, some of
//! them repeated during recovery. After each cut the engine must open, with no acknowledged sample lost, no
//! value wrong and no deletion undone.
//!
//! `SATURN_CUTS` sets the number of cuts (`make long NAME=power-cuts` does 200), and `SATURN_SEED` reproduces a run.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::PowerCutDisk;
use saturn_chaos_tests::crash::{ExpectedState, WriterEvent};
use saturn_storage::FAILPOINTS;

/// Minimum number of cuts in a default run, which cuts once at every failpoint and at some random times.
const CUTS: usize = 26;
/// Number of cuts after which a run switches to a new data directory.
const CUTS_PER_DIRECTORY: usize = 13;
/// Timeout for reaching a failpoint.
const FAILPOINT_LIMIT: Duration = Duration::from_secs(40);
const OPEN_LIMIT: Duration = Duration::from_secs(60);

/// A writer process. It is killed when this is dropped.
struct CrashWriter {
    process: Child,
    events: Arc<Mutex<Vec<WriterEvent>>>,
    listener: Option<std::thread::JoinHandle<()>>,
}

impl CrashWriter {
    fn start(dir: &Path, expected: &ExpectedState, stop: Option<(&str, u64)>) -> Result<Self> {
        let from = expected.next().map(|number| number.to_string()).join(",");
        let mut command = Command::new(env!("CARGO_BIN_EXE_storage-crash-writer"));
        command.arg(dir).arg(from).stdout(Stdio::piped()).stderr(Stdio::null());
        if let Some((failpoint, times)) = stop {
            command.arg(failpoint).arg(times.to_string());
        }
        let mut process = command.spawn().context("storage-crash-writer")?;
        let lines = BufReader::new(process.stdout.take().context("a pipe")?).lines();
        let events = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&events);
        // Ignore a line that the kill truncated.
        let listen = move || {
            for line in lines.map_while(Result::ok) {
                if let Ok(event) = line.parse() {
                    shared.lock().expect("nobody panics with it").push(event);
                }
            }
        };
        Ok(Self { process, events, listener: Some(std::thread::spawn(listen)) })
    }

    /// Waits until the writer's events satisfy `wanted`. Returns `None` on timeout.
    fn wait(&mut self, limit: Duration, wanted: impl Fn(&[WriterEvent]) -> bool) -> Result<Option<()>> {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            let events = self.events.lock().expect("nobody panics with it");
            if let Some(WriterEvent::Failed(text)) =
                events.iter().find(|event| matches!(event, WriterEvent::Failed(_)))
            {
                bail!("the engine failed on a good disk: {text}");
            }
            if wanted(&events) {
                return Ok(Some(()));
            }
            drop(events);
            ensure!(self.process.try_wait()?.is_none(), "the writer died");
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(None)
    }

    /// Kills the writer while `cut` cuts the power, and records all of its events in `expected`.
    ///
    /// Operations that the writer reports as done during the cut do not count as done. Linux lets an
    /// fdatasync that races with the ioctl return success without having written (in 3 of 100 cuts of a plain
    /// file).
    fn kill(mut self, expected: &mut ExpectedState, cut: impl FnOnce() -> Result<()>) -> Result<()> {
        let before = self.events.lock().expect("nobody panics with it").len();
        cut()?;
        self.process.kill()?;
        self.process.wait()?;
        self.listener.take().context("once")?.join().expect("the listener does not panic");
        let events = self.events.lock().expect("nobody panics with it");
        let counts = |(at, event): &(usize, &WriterEvent)| {
            *at < before || !matches!(event, WriterEvent::Acked(..) | WriterEvent::Deleted(..))
        };
        events.iter().enumerate().filter(counts).for_each(|(_, event)| expected.record(event));
        Ok(())
    }
}

impl Drop for CrashWriter {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Statistics of a run.
#[derive(Debug, Default)]
struct RunStats {
    cuts: usize,
    again_in_recovery: usize,
    at_failpoints: BTreeMap<String, usize>,
    acked: u64,
    checked: u64,
}

struct Run {
    disk: PowerCutDisk,
    random: fastrand::Rng,
    expected: ExpectedState,
    directory: usize,
    stats: RunStats,
}

impl Run {
    fn dir(&self) -> std::path::PathBuf {
        self.disk.path().join(format!("data-{}", self.directory))
    }

    /// Runs a writer until `failpoint`, or for a random time, and cuts the power there.
    async fn cut(&mut self, failpoint: Option<&str>) -> Result<()> {
        let times = 1 + self.random.u64(..3);
        let stop =
            failpoint.map(|failpoint| (failpoint, if failpoint.starts_with("open: ") { 1 } else { times }));
        let mut writer = CrashWriter::start(&self.dir(), &self.expected, stop)?;
        let reached =
            |event: &[WriterEvent]| event.iter().any(|event| matches!(event, WriterEvent::Reached(_)));
        match failpoint {
            Some(failpoint) => {
                if writer.wait(FAILPOINT_LIMIT, reached)?.is_some() {
                    *self.stats.at_failpoints.entry(failpoint.to_owned()).or_default() += 1;
                }
            }
            None => {
                let opened = writer.wait(OPEN_LIMIT, |event| event.contains(&WriterEvent::Open))?;
                ensure!(opened.is_some(), "the engine does not open in {OPEN_LIMIT:?}");
                let acks = usize::try_from(self.random.u64(..300)).expect("small");
                let enough = |event: &[WriterEvent]| {
                    event.iter().filter(|s| matches!(s, WriterEvent::Acked(..))).count() > acks
                };
                ensure!(writer.wait(OPEN_LIMIT, enough)?.is_some(), "no {acks} appends in {OPEN_LIMIT:?}");
                std::thread::sleep(Duration::from_micros(self.random.u64(..5000)));
            }
        }
        writer.kill(&mut self.expected, || self.disk.cut())?;
        self.stats.cuts += 1;
        self.disk.remount().await
    }

    async fn one(&mut self, failpoint: Option<&str>) -> Result<()> {
        self.cut(failpoint).await?;
        while self.random.u64(..4) == 0 {
            let failpoints: Vec<&str> =
                FAILPOINTS.iter().copied().filter(|failpoint| failpoint.starts_with("open: ")).collect();
            let again = failpoints[usize::try_from(self.random.u64(..failpoints.len() as u64))?];
            self.cut(Some(again)).await.context("the cut during recovery")?;
            self.stats.again_in_recovery += 1;
        }
        let found = self.expected.check(&self.dir())?;
        self.stats.checked += found.required;
        if self.stats.cuts / CUTS_PER_DIRECTORY > self.directory {
            self.stats.acked += self.expected.acked();
            std::fs::remove_dir_all(self.dir())?;
            self.directory += 1;
            self.expected = ExpectedState::default();
        }
        Ok(())
    }
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_cuts_at_random_times_and_at_every_failpoint() -> Result<()> {
    let seed = setting("SATURN_SEED").unwrap_or_else(|| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::from(now.subsec_nanos())
    });
    let cuts = setting("SATURN_CUTS").map_or(CUTS, |cuts| usize::try_from(cuts).expect("a small number"));
    let temp_dir = tempfile::Builder::new().prefix("saturn-cuts-").tempdir()?;
    let disk = PowerCutDisk::create(temp_dir.path(), "disk")?;
    let (random, expected, stats) =
        (fastrand::Rng::with_seed(seed), ExpectedState::default(), RunStats::default());
    let mut run = Run { disk, random, expected, directory: 0, stats };
    // Four of five cuts are at failpoints, which are used in turn. The `join` failpoints are skipped, because
    // a run has fewer than the 32 days whose downsampled data is joined. A test of the engine covers them.
    let all: Vec<&str> =
        FAILPOINTS.iter().copied().filter(|failpoint| !failpoint.starts_with("join: ")).collect();
    let mut failpoints = all.iter().copied().cycle();
    let started = Instant::now();
    let mut number = 0;
    while run.stats.cuts < cuts || number < all.len() * 5 / 4 + 1 {
        number += 1;
        let failpoint = if number % 5 == 0 { None } else { failpoints.next() };
        run.one(failpoint).await.with_context(|| {
            format!("after {} cuts, the last at {failpoint:?}; SATURN_SEED={seed}", run.stats.cuts)
        })?;
    }
    run.stats.acked += run.expected.acked();
    println!("seed {seed}, {:?}: {:#?}", started.elapsed(), run.stats);
    let missed: Vec<&&str> =
        all.iter().filter(|failpoint| !run.stats.at_failpoints.contains_key(**failpoint)).collect();
    ensure!(missed.is_empty(), "no cut was at {missed:?}; SATURN_SEED={seed}");
    Ok(())
}
