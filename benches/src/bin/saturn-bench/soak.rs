//! `soak` test: runs one Saturn node for a long time at up to half of its peak throughput, with series churn,
//! deletions, queries and compactions. Every query result is compared with a model, and memory usage is
//! tracked.
//!
//! Run it with `make bench NAME=soak`. Data time runs faster than wall-clock time: each round over all series advances
//! it by 15 s. A sample's value is a function of its series and timestamp, so the model needs no memory.

mod health;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use saturn_benches::{Load, SystemUnderTest, describe_machine, send_all};
use saturn_chaos_tests::remote_write::{compress, encode_labels, put_series};
use saturn_chaos_tests::{Endpoint, now_ms};
use tokio::sync::mpsc;

use self::health::Health;

/// Time between two samples of a series, in milliseconds.
const INTERVAL_MS: i64 = 15_000;

/// How far data time lags wall-clock time at the start, in milliseconds. Data time must never overtake the
/// wall clock.
const INITIAL_LAG_MS: i64 = 20 * 24 * 3_600_000;

/// Lifetime of a pod before it is replaced, in milliseconds of data time.
const POD_LIFE_MS: i64 = 2 * 3_600_000;

/// Series of one pod.
const SERIES_PER_POD: u64 = 100;

/// Pods in one request.
const PODS_PER_REQUEST: usize = 20;

/// Number of rounds sent at full speed to find the peak throughput.
const PEAK_ROUNDS: usize = 40;

/// Range of the selector in verification queries, in milliseconds.
const CHECKED_MS: i64 = 5 * 60_000;

/// Interval between memory measurements.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// How long to run after the peak was found.
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// Series at a time.
    #[arg(long, default_value_t = 100_000)]
    series: u64,
}

/// Reference model that defines which series exist and which samples they hold.
#[derive(Debug, Clone, Copy)]
struct Model {
    pods: u64,
    first_ms: i64,
}

/// A pod, identified by its position and its generation at that position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Pod {
    position: u64,
    generation: i64,
}

impl Model {
    /// Returns the pod at a position at the given time. The pods of different positions are replaced at
    /// different times.
    fn pod(&self, position: u64, time_ms: i64) -> Pod {
        let offset = (mix(position) % POD_LIFE_MS.unsigned_abs()).cast_signed();
        Pod { position, generation: (time_ms + offset) / POD_LIFE_MS }
    }

    fn value(pod: Pod, series: u64, time_ms: i64) -> f64 {
        let own = mix(mix(pod.position ^ pod.generation.unsigned_abs() << 32) ^ series);
        let step = (time_ms / INTERVAL_MS).unsigned_abs();
        match own % 8 {
            // A request counter.
            0 | 1 => (step * (1 + own % 50) + mix(own ^ step) % 50) as f64,
            // CPU seconds, in hundredths.
            2 => (step * (own % 1500) + mix(own ^ step) % 100) as f64 / 100.0,
            // A gauge.
            3 => (mix(own ^ step) % 10_000) as f64 / 100.0,
            // Most series are constant.
            _ => (own % 100) as f64,
        }
    }

    /// Returns the samples of a series in the left-open window that ends at `end_ms`.
    fn samples(&self, pod: Pod, series: u64, end_ms: i64) -> Vec<(i64, f64)> {
        let first = (end_ms - CHECKED_MS).div_euclid(INTERVAL_MS) + 1;
        let times = (first..=end_ms.div_euclid(INTERVAL_MS)).map(|step| step * INTERVAL_MS);
        let lives = times.filter(|time| *time >= self.first_ms && self.pod(pod.position, *time) == pod);
        lives.map(|time| (time, Self::value(pod, series, time))).collect()
    }
}

/// Builds the write requests. It caches the encoded labels of the live pods, because encoding them takes
/// longer than a node needs to store a sample.
struct RequestBuilder {
    model: Model,
    /// For each position: the current pod and the encoded labels of its series.
    pods: Vec<(Pod, Vec<Vec<u8>>)>,
}

impl RequestBuilder {
    fn new(model: Model) -> Self {
        let pods = (0..model.pods).map(|position| model.pod(position, model.first_ms));
        Self { model, pods: pods.map(|pod| (pod, encoded_labels(pod))).collect() }
    }

    /// Returns the requests of one round.
    fn round(&mut self, time_ms: i64) -> Vec<Vec<u8>> {
        let (mut requests, mut request) = (Vec::new(), Vec::new());
        for pods in self.pods.chunks_mut(PODS_PER_REQUEST) {
            request.clear();
            for (pod, labels) in pods {
                let living = self.model.pod(pod.position, time_ms);
                if living != *pod {
                    (*pod, *labels) = (living, encoded_labels(living));
                }
                for (series, labels) in (0..).zip(labels) {
                    put_series(&mut request, labels, &[(time_ms, Model::value(living, series, time_ms))]);
                }
            }
            requests.push(compress(&request));
        }
        requests
    }

    /// Builds the rounds from `first_ms` on in a thread, so that the node does not wait for them.
    fn spawn(mut self, first_ms: i64) -> mpsc::Receiver<Vec<Vec<u8>>> {
        let (sender, rounds) = mpsc::channel(1);
        std::thread::spawn(move || {
            (0_i64..).try_for_each(|round| sender.blocking_send(self.round(first_ms + round * INTERVAL_MS)))
        });
        rounds
    }
}

fn encoded_labels(pod: Pod) -> Vec<Vec<u8>> {
    let owned = |series| labels(pod, series).map(|(name, value)| (name.to_owned(), value));
    (0..SERIES_PER_POD).map(|series| encode_labels(&owned(series))).collect()
}

fn labels(pod: Pod, series: u64) -> [(&'static str, String); 6] {
    [
        ("__name__", format!("soak_metric_{}_total", series / 10)),
        ("container", format!("app-{}", pod.position % 7)),
        ("core", (series % 10).to_string()),
        ("job", "soak".to_owned()),
        ("namespace", format!("team-{}", pod.position % 40)),
        ("pod", pod_name(pod)),
    ]
}

fn pod_name(pod: Pod) -> String {
    format!("app-{}-{:08x}", pod.position, mix(pod.generation.unsigned_abs()) & 0xffff_ffff)
}

/// The splitmix64 hash, used as a deterministic source of pseudo-random numbers.
fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

/// Progress counters shared by the tasks.
#[derive(Debug, Default)]
struct Progress {
    /// Timestamp of the last fully acknowledged round.
    acked_ms: AtomicI64,
    samples: AtomicU64,
    queries: AtomicU64,
    deletes: AtomicU64,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    // By default an idle series stays in memory for an hour of real time, so no pod of this run would be
    // evicted. Deletions are collected for about half a day of sample time.
    let flags =
        ["--web.enable-admin-api=true", "--storage.series-idle=1m", "--storage.deletion-interval=10m"];
    let system = SystemUnderTest::saturn_with(&flags).await?;
    let endpoint = system.endpoints().pop().context("an endpoint")?;
    let pods = (options.series / SERIES_PER_POD).max(1);
    let first_ms = (now_ms() / INTERVAL_MS - INITIAL_LAG_MS / INTERVAL_MS) * INTERVAL_MS;
    let model = Model { pods, first_ms };
    let (mut builder, mut time_ms) = (RequestBuilder::new(model), first_ms);

    let mut requests = Vec::new();
    for _ in 0..PEAK_ROUNDS {
        requests.push(builder.round(time_ms));
        time_ms += INTERVAL_MS;
    }
    let started = Instant::now();
    for round in requests {
        send_round(&endpoint, round).await?;
    }
    let round_seconds_at_peak = started.elapsed().as_secs_f64() / PEAK_ROUNDS as f64;
    let series = (pods * SERIES_PER_POD) as f64;
    println!("{}.\n", describe_machine());
    println!("peak: {:.0} samples/s; from here on half of it", series / round_seconds_at_peak);

    let progress = Arc::new(Progress::default());
    progress.acked_ms.store(time_ms - INTERVAL_MS, Ordering::Relaxed);
    let length = Duration::from_secs(60 * options.minutes);
    let checker = tokio::spawn(check(model, endpoint.clone(), Arc::clone(&progress)));
    let (mut rounds, started) = (builder.spawn(time_ms), Instant::now());
    let mut health = Health::default();
    let mut next_memory_poll = Duration::ZERO;
    let mut next_round = Duration::ZERO;
    while started.elapsed() < length {
        ensure!(time_ms < now_ms(), "the data's clock has reached the wall's: run shorter");
        send_round(&endpoint, rounds.recv().await.context("the load ended")?).await?;
        progress.acked_ms.store(time_ms, Ordering::Relaxed);
        progress.samples.fetch_add(pods * SERIES_PER_POD, Ordering::Relaxed);
        time_ms += INTERVAL_MS;
        if started.elapsed() >= next_memory_poll {
            next_memory_poll += MEMORY_POLL_INTERVAL;
            health.observe(&system, started.elapsed().div_duration_f64(length)).await?;
        }
        if checker.is_finished() {
            break;
        }
        next_round += Duration::from_secs_f64(2.0 * round_seconds_at_peak);
        tokio::time::sleep(next_round.saturating_sub(started.elapsed())).await;
    }
    checker.abort();
    match checker.await {
        Ok(result) => return result,
        Err(error) if error.is_cancelled() => {}
        Err(error) => bail!(error),
    }
    let elapsed = started.elapsed();
    let samples = progress.samples.load(Ordering::Relaxed);
    println!(
        "{samples} samples in {:.1} minutes, {:.0} a second",
        elapsed.as_secs_f64() / 60.0,
        samples as f64 / elapsed.as_secs_f64()
    );
    println!("{:.1} hours of sample time", (time_ms - first_ms) as f64 / 3.6e6);
    println!(
        "{} query results compared with the model, {} pods deleted, no difference, no error",
        progress.queries.load(Ordering::Relaxed),
        progress.deletes.load(Ordering::Relaxed)
    );
    health.print();
    let disk_bytes = system.stop().await?;
    println!("{:.2} bytes on disk per sample", disk_bytes as f64 / samples as f64);
    ensure!(progress.deletes.load(Ordering::Relaxed) > 0, "no pod was deleted: run longer");
    health.check()
}

async fn send_round(endpoint: &Endpoint, requests: Vec<Vec<u8>>) -> Result<()> {
    let load = Arc::new(Load { requests, samples: 0, metrics: Vec::new(), end_ms: 0, span_ms: 0 });
    send_all(&load, std::slice::from_ref(endpoint), 8).await.map(drop)
}

/// Runs verification queries and deletions sequentially, until the task is aborted or a result is wrong.
async fn check(model: Model, endpoint: Endpoint, progress: Arc<Progress>) -> Result<()> {
    let mut deleted = HashSet::new();
    for number in 0_u64.. {
        let acked_ms = progress.acked_ms.load(Ordering::Relaxed);
        let span = (acked_ms - model.first_ms) / INTERVAL_MS + 1;
        let draw = |salt: u64, bound: u64| mix(number ^ salt << 56) % bound;
        // Half of the queries target the newest data, as dashboard queries do.
        let steps = if number % 2 == 0 { span.min(240) } else { span };
        let time_ms = acked_ms - draw(1, steps.unsigned_abs()).cast_signed() * INTERVAL_MS;
        let pod = model.pod(draw(2, model.pods), time_ms);
        let series = draw(3, SERIES_PER_POD);
        let samples = model.samples(pod, series, time_ms);
        let expected = if deleted.contains(&pod) { &[][..] } else { &samples };
        compare(&endpoint, pod, series, time_ms, expected).await?;
        progress.queries.fetch_add(1, Ordering::Relaxed);
        // A pod that no longer exists can be deleted entirely. Only odd iterations query such old pods.
        if number % 500 == 1
            && model.pod(pod.position, acked_ms + POD_LIFE_MS / 8).generation > pod.generation + 1
        {
            delete(&endpoint, pod).await?;
            deleted.insert(pod);
            progress.deletes.fetch_add(1, Ordering::Relaxed);
            compare(&endpoint, pod, series, time_ms, &[]).await?;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

async fn compare(
    endpoint: &Endpoint,
    pod: Pod,
    series: u64,
    time_ms: i64,
    expected: &[(i64, f64)],
) -> Result<()> {
    let matchers = labels(pod, series).map(|(name, value)| format!("{name}=\"{value}\"")).join(",");
    let query = format!("{{{matchers}}}[{}s]", CHECKED_MS / 1000);
    let result = endpoint.query(&query, time_ms).await?.complete()?;
    let mut got = Vec::new();
    for one in result.series() {
        for pair in one["values"].as_array().context("a matrix")? {
            let time = pair[0].as_f64().context("a time")?;
            let value: f64 = pair[1].as_str().context("a value")?.parse()?;
            got.push(((time * 1000.0).round() as i64, value));
        }
    }
    ensure!(got == expected, "{query} at {time_ms}: want {expected:?}, got {got:?}");
    Ok(())
}

async fn delete(endpoint: &Endpoint, pod: Pod) -> Result<()> {
    let matcher = format!("{{pod=\"{}\"}}", pod_name(pod));
    let request = endpoint.request("POST", "/api/v1/admin/tsdb/delete_series")?;
    let response = endpoint.send(request.query(&[("match[]", matcher.as_str())])).await?;
    ensure!(response.status == 204, "delete of {matcher}: status {}: {}", response.status, response.text);
    Ok(())
}
