//! Sends the reference workload to Saturn and to Prometheus 3, and compares their results for generated queries.
//! `SATURN_TEST_QUERIES` and `SATURN_SEED` choose the queries.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fastrand::Rng;
use saturn_chaos_tests::workload::{
    DAY_MS, HOUR_MS, MINUTE_MS, ReferenceDeployment, TENANTS, Workload, WorkloadSeries, deliver,
    write_requests,
};
use saturn_chaos_tests::{
    ClusterOptions, Endpoint, HttpResponse, LogTolerance, Prometheus, PrometheusOptions, QueryResponse,
    SeriesOrder, compare, now_ms,
};

use super::query_generator::QueryGenerator;

const QUERIES: u64 = 300;
const REPORTED_MAX: usize = 20;
const SLICE_MS: i64 = 10 * MINUTE_MS;

#[derive(Clone, Debug)]
struct Request {
    query: String,
    end_ms: i64,
    step_ms: i64,
    /// 0 for an instant query.
    steps: i64,
}

impl Request {
    fn generate(generator: &mut QueryGenerator) -> Self {
        let rng = &mut generator.rng;
        let steps = if rng.u8(..3) == 0 { 0 } else { rng.i64(2..30) };
        let step_ms = [15_000, 60_000, 96_000, 300_000][rng.usize(..4)];
        let end_ms = rng.i64(generator.times.clone()) + SLICE_MS;
        Self { query: generator.query(steps == 0), end_ms: end_ms - end_ms % step_ms, step_ms, steps }
    }

    async fn send(&self, endpoint: &Endpoint, uses_cache: bool) -> Result<HttpResponse> {
        let seconds = |ms: i64| (ms / 1000).to_string();
        let mut form = vec![("query", self.query.clone())];
        if !uses_cache {
            form.push(("nocache", "1".to_owned()));
        }
        if self.steps == 0 {
            form.push(("time", seconds(self.end_ms)));
            return endpoint.post_form("/api/v1/query", &form).await;
        }

        form.push(("start", seconds(self.end_ms - self.steps * self.step_ms)));
        form.push(("end", seconds(self.end_ms)));
        form.push(("step", seconds(self.step_ms)));
        endpoint.post_form("/api/v1/query_range", &form).await
    }

    async fn check(&self, saturn: &Endpoint, expected: &HttpResponse) -> Result<()> {
        agree(expected, &self.send(saturn, false).await?).context("without the results cache")?;
        if self.steps > 0 {
            // As for a dashboard that refreshes, the cache has all steps but the last two.
            Self { end_ms: self.end_ms - 2 * self.step_ms, ..self.clone() }.send(saturn, true).await?;
        }
        agree(expected, &self.send(saturn, true).await?).context("with the results cache")
    }
}

fn agree(expected: &HttpResponse, actual: &HttpResponse) -> Result<()> {
    ensure!(expected.status == actual.status, "want {:.300}, got {:.300}", expected.text, actual.text);
    if expected.status != 200 {
        return Ok(());
    }
    compare(&QueryResponse::parse(&expected.text)?, &QueryResponse::parse(&actual.text)?, SeriesOrder::Any)
}

fn setting(name: &'static str, default: u64) -> Result<u64> {
    std::env::var(name).map_or(Ok(default), |text| text.parse().context(name))
}

fn slices(times: &Range<i64>) -> impl Iterator<Item = Range<i64>> {
    times.clone().step_by(SLICE_MS as usize).map(|start| start..start + SLICE_MS)
}

/// Leaves the first hour in segments, the rest in memory, and one node without some samples.
async fn fill(
    deployment: &mut ReferenceDeployment,
    series: &[WorkloadSeries],
    times: &Range<i64>,
) -> Result<()> {
    let endpoints = deployment.endpoints(TENANTS[0]);
    let mut late = Vec::new();
    for (number, slice) in slices(times).enumerate() {
        let requests = write_requests(series, slice, None);
        match number {
            4 => late = requests,
            _ => deliver(&endpoints, &requests).await?,
        }
        if number == 5 {
            deployment.cluster.flush_and_compact().await?;
        }
    }

    let other_tenant = write_requests(series, times.end..times.end + MINUTE_MS, None);
    deliver(&deployment.endpoints(TENANTS[1]), &other_tenant).await?;

    if endpoints.len() > 1 {
        deployment.cluster.tolerate(LogTolerance::Warnings);
        deployment.cluster.kill9(1)?;
    }
    deliver(&endpoints, &late).await?;
    deployment.cluster.restart_all().await
}

async fn compare_with_prometheus(nodes: usize) -> Result<()> {
    let seed = setting("SATURN_SEED", 1)? * 10 + nodes as u64;
    let midnight = (now_ms() - 2 * HOUR_MS) / DAY_MS * DAY_MS;
    let workload =
        Workload { seed, scale: 0.01, times: midnight - HOUR_MS..midnight + HOUR_MS, history_days: 0 };
    let series = workload.series(|_| true);

    let mut deployment =
        ReferenceDeployment::start(ClusterOptions { nodes, ..ClusterOptions::default() }).await?;
    let flags = ["--web.enable-remote-write-receiver", "--enable-feature=native-histograms"];
    let options = PrometheusOptions {
        // A scrape of itself would make the workload too old for Prometheus.
        scrape_interval: Duration::from_secs(10_000 * 86_400),
        extra_args: flags.map(String::from).into(),
        ..PrometheusOptions::default()
    };
    let prometheus = Prometheus::start_version_3(deployment.cluster.dir(), &options).await?;
    let reference = [prometheus.endpoint()];
    for slice in slices(&workload.times) {
        deliver(&reference, &write_requests(&series, slice, None)).await?;
    }
    fill(&mut deployment, &series, &workload.times).await?;

    let endpoints = deployment.endpoints(TENANTS[0]);
    let mut generator = QueryGenerator { rng: Rng::with_seed(seed), times: workload.times };
    let count = setting("SATURN_TEST_QUERIES", QUERIES)?;
    let mut differences = Vec::new();
    let mut with_data = 0;
    for (number, endpoint) in (0..count).zip(endpoints.iter().cycle()) {
        let request = Request::generate(&mut generator);
        let expected = request.send(&reference[0], true).await?;
        ensure!(matches!(expected.status, 200 | 422), "{request:?}: {expected:?}");
        with_data += u64::from(expected.text.contains("\"metric\""));

        if let Err(error) = request.check(endpoint, &expected).await {
            differences.push(format!("query {number}, {request:?}\n    {error:#}"));
        }
        if differences.len() == REPORTED_MAX {
            break;
        }
    }

    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    ensure!(with_data > count / 2, "only {with_data} of {count} queries returned series");
    drop(prometheus);
    deployment.cluster.finish().await
}

#[tokio::test]
async fn generated_queries_agree_with_prometheus_on_one_node() -> Result<()> {
    compare_with_prometheus(1).await
}

#[tokio::test]
async fn generated_queries_agree_with_prometheus_on_six_nodes() -> Result<()> {
    compare_with_prometheus(6).await
}
