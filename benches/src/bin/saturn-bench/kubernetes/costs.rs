//! Writes the reference workload to a system, and measures the CPU time and memory of requests.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use saturn_benches::{SystemUnderTest, geometric_mean};
use saturn_chaos_tests::workload::{
    DAY_MS, HOUR_MS, MINUTE_MS, Workload, WorkloadSeries, deliver, write_requests,
};
use saturn_chaos_tests::{ClusterOptions, now_ms, peak_bytes, reset_peak, resident_bytes};
use serde_json::Value;

use super::requests::{REQUESTS, Request, Requests, View};
use crate::queries::wait_until_idle;

/// In its turn, a system repeats a request for this long, because the kernel reports CPU time in ticks.
const TURN_TIME: Duration = Duration::from_millis(350);
const TURNS: usize = 3;
/// A request gets no further turn after this time.
const REQUEST_TIME: Duration = Duration::from_secs(5);
/// The largest relative difference between the sizes of two systems' results.
const DIFFERENCE_MAX: f64 = 0.05;

pub(crate) struct Cost {
    pub(super) cpu_ms: f64,
    pub(super) latency_ms: f64,
    /// The series or label values in the result.
    items: usize,
}

/// The CPU time of the one of the [`REQUESTS`] with this name.
pub(crate) fn cpu_ms_of(costs: &[Cost], name: &str) -> Result<f64> {
    let at =
        REQUESTS.iter().position(|(own, _)| *own == name).with_context(|| format!("no request {name:?}"))?;
    Ok(costs[at].cpu_ms)
}

/// A day of scrapes that ends at the last full hour, after 27 days of rollouts.
pub(crate) fn workload(scale: f64) -> Workload {
    let end = now_ms() / HOUR_MS * HOUR_MS;
    Workload { seed: 1, scale, times: end - DAY_MS..end, history_days: 27 }
}

pub(crate) async fn start_saturn(nodes: usize) -> Result<SystemUnderTest> {
    let flags = ["--memory.max=2048", "--web.enable-admin-api", "--storage.tsdb.retention.time=40d"];
    let extra_args = flags.map(String::from).into();
    let options = ClusterOptions {
        nodes,
        zones: 3,
        with_default_shards: true,
        extra_args,
        ..ClusterOptions::default()
    };
    SystemUnderTest::start(options).await
}

/// Writes the metrics that the [`REQUESTS`] read.
pub(crate) async fn fill(system: &mut SystemUnderTest, workload: &Workload) -> Result<()> {
    fill_for(REQUESTS, system, workload).await
}

/// Writes the metrics that some requests read. As on a node that has received them live, only the series of the last
/// hour stay in memory.
pub(super) async fn fill_for(
    requests: &Requests,
    system: &mut SystemUnderTest,
    workload: &Workload,
) -> Result<()> {
    eprintln!("writing scale {} to {}", workload.scale, system.name());
    let texts: String = requests.iter().map(|(_, request)| request.text()).collect();
    let all = workload.series(|name| texts.contains(name));
    let last_hour = workload.times.end - HOUR_MS..workload.times.end;
    let (idle, active): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|series| series.floats(last_hour.clone()).is_empty());

    write_with_history(system, &idle, workload).await?;
    system.evict_series().await?;
    write_with_history(system, &active, workload).await?;

    system.compact()?;
    system.restart_without_loss().await?;
    wait_until_idle(system).await
}

async fn write_with_history(
    system: &SystemUnderTest,
    series: &[WorkloadSeries],
    workload: &Workload,
) -> Result<()> {
    let listed = series.iter().filter(|series| series.label("__name__") == "kube_pod_info");
    let mut hourly = Vec::from_iter(listed.cloned());
    hourly.iter_mut().for_each(|series| series.interval_ms = HOUR_MS);
    write(system, &hourly, workload.history(), DAY_MS).await?;
    write(system, series, workload.times.clone(), HOUR_MS).await
}

async fn write(
    system: &SystemUnderTest,
    series: &[WorkloadSeries],
    times: Range<i64>,
    slice_ms: i64,
) -> Result<()> {
    let endpoints = system.endpoints();
    for start in times.step_by(usize::try_from(slice_ms)?) {
        let requests = write_requests(series, start..start + slice_ms, None);
        let (first, second) = requests.split_at(requests.len() / 2);
        tokio::try_join!(deliver(&endpoints, first), deliver(&endpoints, second))?;
    }
    Ok(())
}

/// Returns the cost of each request on two systems. They take turns, because a machine's speed drifts.
pub(super) async fn measure_costs(
    requests: &Requests,
    systems: [&SystemUnderTest; 2],
    workload: &Workload,
) -> Result<[Vec<Cost>; 2]> {
    let view = View::day_until(workload.times.end);
    let mut columns = [Vec::new(), Vec::new()];
    for &(name, request) in requests {
        eprintln!("measuring: {name}");
        let mut meters = Vec::new();
        for system in systems {
            let meter = Meter::warm_up(system, request, view).await;
            meters.push(meter.with_context(|| format!("{}: {name}", system.name()))?);
        }

        let started = Instant::now();
        for _ in (0..TURNS).take_while(|_| started.elapsed() < REQUEST_TIME) {
            for meter in &mut meters {
                meter.take_turn(request, view).await.context(name)?;
            }
        }
        for (column, meter) in columns.iter_mut().zip(meters) {
            column.push(meter.cost());
        }
    }
    Ok(columns)
}

/// The totals of one request on one system.
struct Meter<'a> {
    system: &'a SystemUnderTest,
    items: usize,
    runs: u32,
    cpu_seconds: f64,
    elapsed: Duration,
}

impl<'a> Meter<'a> {
    async fn warm_up(system: &'a SystemUnderTest, request: Request, view: View) -> Result<Self> {
        let response: Value = serde_json::from_str(&sender(system, request, view)().await?)?;
        ensure!(response["warnings"].is_null(), "the result has warnings: {}", response["warnings"]);

        let data = &response["data"];
        let items = data["result"].as_array().or(data.as_array()).context("the result is not a list")?.len();
        Ok(Self { system, items, runs: 0, cpu_seconds: 0.0, elapsed: Duration::ZERO })
    }

    async fn take_turn(&mut self, request: Request, view: View) -> Result<()> {
        let send = sender(self.system, request, view);
        let cpu_before = self.system.cpu_seconds()?;
        let started = Instant::now();
        while started.elapsed() < TURN_TIME {
            send().await?;
            self.runs += 1;
        }

        self.elapsed += started.elapsed();
        self.cpu_seconds += self.system.cpu_seconds()? - cpu_before;
        Ok(())
    }

    fn cost(&self) -> Cost {
        let ms_per_run = |seconds: f64| seconds * 1000.0 / f64::from(self.runs);
        Cost {
            cpu_ms: ms_per_run(self.cpu_seconds),
            latency_ms: ms_per_run(self.elapsed.as_secs_f64()),
            items: self.items,
        }
    }
}

/// Returns a function that sends the request and returns the body of the response.
fn sender(
    system: &SystemUnderTest,
    request: Request,
    view: View,
) -> impl AsyncFn() -> Result<String> + use<> {
    let endpoint = system.query_endpoints().swap_remove(0);
    let parameters = request.parameters(view);
    async move || {
        let prepared = endpoint.request("GET", &request.path())?.query(&parameters);
        let response = endpoint.send(prepared.timeout(Duration::from_secs(120))).await?;
        response.check(200, "")?;
        Ok(response.text)
    }
}

/// Returns the most memory that a request adds to a process, in MiB. The system is restarted first, because
/// the request could otherwise reuse memory that earlier ones have freed.
pub(super) async fn added_mib(system: &mut SystemUnderTest, request: Request, view: View) -> Result<f64> {
    system.restart_without_loss().await?;
    wait_until_idle(system).await?;
    let mut before = Vec::new();
    for pid in system.pids()? {
        reset_peak(pid)?;
        before.push((pid, resident_bytes(pid)?));
    }

    sender(system, request, view)().await?;

    let mut added = 0;
    for (pid, resident) in before {
        added = peak_bytes(pid)?.saturating_sub(resident).max(added);
    }
    Ok(added as f64 / f64::from(1 << 20))
}

/// Returns the CPU time of a rule over 30 days in its later evaluations, relative to the first.
pub(super) async fn repeated_share(scale: f64, nodes: usize) -> Result<f64> {
    const REPEATS: i64 = 10;
    let end = now_ms() / HOUR_MS * HOUR_MS;
    let workload = Workload { seed: 1, scale, times: end - 31 * DAY_MS..end, history_days: 0 };
    let system = start_saturn(nodes).await?;
    write(&system, &workload.series(|name| name == "http_requests_total"), workload.times, DAY_MS).await?;
    system.compact()?;
    wait_until_idle(&system).await?;

    let endpoint = &system.query_endpoints()[0];
    let mut cpu_seconds = Vec::new();
    for minutes in (0..=REPEATS).rev() {
        let before = system.cpu_seconds()?;
        let query = "sum by (job) (increase(http_requests_total[30d]))";
        let result = endpoint.query(query, end - minutes * MINUTE_MS - 7000).await?.complete()?;
        ensure!(!result.is_empty(), "{query} has no result");
        cpu_seconds.push(system.cpu_seconds()? - before);
    }

    system.stop().await?;
    Ok(cpu_seconds[1..].iter().sum::<f64>() / REPEATS as f64 / cpu_seconds[0])
}

/// Checks that two systems returned about the same number of items.
pub(crate) fn check_results(saturn: &[Cost], peer: &[Cost]) -> Result<()> {
    check_results_of(REQUESTS, saturn, peer)
}

pub(super) fn check_results_of(requests: &Requests, saturn: &[Cost], peer: &[Cost]) -> Result<()> {
    for (((name, request), own), other) in requests.iter().zip(saturn).zip(peer) {
        let is_near = match request {
            // VictoriaMetrics lists whole days, and ranks other series because it computes `rate` differently.
            Request::List { .. } => (1..=other.items).contains(&own.items),
            Request::Range(text) if text.starts_with("topk") => own.items > 0 && other.items > 0,
            _ => own.items.abs_diff(other.items) as f64 <= DIFFERENCE_MAX * own.items as f64,
        };
        ensure!(is_near, "{name}: the results have {} and {} items", own.items, other.items);
    }
    Ok(())
}

pub(crate) fn mean_cpu_ms(costs: &[Cost]) -> f64 {
    geometric_mean(&Vec::from_iter(costs.iter().map(|cost| cost.cpu_ms)))
}
