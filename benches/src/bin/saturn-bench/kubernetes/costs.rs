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

use super::requests::{REQUESTS, Request, View};
use crate::queries::wait_until_idle;

/// A request is repeated for this long, because the kernel reports CPU time in ticks.
const MEASURED_TIME: Duration = Duration::from_secs(1);
/// The largest relative difference between the sizes of two systems' results.
const DIFFERENCE_MAX: f64 = 0.05;

pub(crate) struct Cost {
    pub(super) cpu_ms: f64,
    pub(super) latency_ms: f64,
    /// The series or label values in the result.
    items: usize,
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

/// Writes the metrics that the requests read.
pub(crate) async fn fill(system: &mut SystemUnderTest, workload: &Workload) -> Result<()> {
    eprintln!("writing scale {} to {}", workload.scale, system.name());
    let mut listed = workload.series(|name| name == "kube_pod_info");
    listed.iter_mut().for_each(|series| series.interval_ms = HOUR_MS);
    write(system, &listed, workload.history(), DAY_MS).await?;

    let texts: String = REQUESTS.iter().map(|(_, request)| request.text()).collect();
    let series = workload.series(|name| texts.contains(name));
    write(system, &series, workload.times.clone(), HOUR_MS).await?;

    system.compact()?;
    system.restart_without_loss().await?;
    wait_until_idle(system).await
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

/// Returns the cost of each of the [`REQUESTS`].
pub(crate) async fn measure_costs(system: &SystemUnderTest, workload: &Workload) -> Result<Vec<Cost>> {
    let mut costs = Vec::new();
    for (name, request) in REQUESTS {
        let cost = measure_cost(system, *request, View::day_until(workload.times.end)).await;
        let cost = cost.with_context(|| format!("{}: {name}", system.name()))?;
        eprintln!("{name}: {:.1} CPU ms, {} items", cost.cpu_ms, cost.items);
        costs.push(cost);
    }
    Ok(costs)
}

async fn measure_cost(system: &SystemUnderTest, request: Request, view: View) -> Result<Cost> {
    let send = sender(system, request, view);
    let response: Value = serde_json::from_str(&send().await?)?;
    ensure!(response["warnings"].is_null(), "the result has warnings: {}", response["warnings"]);
    let data = &response["data"];
    let items = data["result"].as_array().or(data.as_array()).context("the result is not a list")?.len();

    let cpu_before = system.cpu_seconds()?;
    let started = Instant::now();
    let mut runs = 0.0;
    while started.elapsed() < MEASURED_TIME {
        send().await?;
        runs += 1.0;
    }
    Ok(Cost {
        latency_ms: started.elapsed().as_secs_f64() * 1000.0 / runs,
        cpu_ms: (system.cpu_seconds()? - cpu_before) * 1000.0 / runs,
        items,
    })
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
pub(super) async fn repeated_share(scale: f64) -> Result<f64> {
    const REPEATS: i64 = 10;
    let end = now_ms() / HOUR_MS * HOUR_MS;
    let workload = Workload { seed: 1, scale, times: end - 31 * DAY_MS..end, history_days: 0 };
    let system = start_saturn(1).await?;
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
    for (((name, request), own), other) in REQUESTS.iter().zip(saturn).zip(peer) {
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
