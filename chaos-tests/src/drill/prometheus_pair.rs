//! An HA pair of Prometheus 3 that scrapes the reference workload. Its own storage says what Saturn must have.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::deployment::Deployment;
use crate::comparison::{timestamp_ms, value};
use crate::servers::load_balancer::LoadBalancer;
use crate::workload::{HOUR_MS, Workload, WorkloadSeries};
use crate::{Endpoint, Exporter, Prometheus, PrometheusOptions, now_ms};

const SCRAPE_INTERVAL_MS: i64 = 5000;
/// The metric whose samples are compared.
const COMPARED: &str = "container_cpu_usage_seconds_total";
const SCRAPED: [&str; 3] = [COMPARED, "container_memory_working_set_bytes", "kube_pod_info"];

/// The values of each series by time.
type Samples = BTreeMap<String, BTreeMap<i64, f64>>;

pub(super) struct PrometheusPair {
    replicas: Vec<Prometheus>,
    /// The first replica reaches the load balancer through this.
    gate: LoadBalancer,
    balancer: SocketAddr,
    _exporter: Exporter,
}

/// The current values of the series whose pods run.
fn exposition(all: &[WorkloadSeries]) -> String {
    let now = now_ms();
    let mut text = String::new();
    for series in all {
        let latest = series.floats(now - 2 * series.interval_ms..now).pop();
        let Some((_, value)) = latest.filter(|(_, value)| !value.is_nan()) else { continue };

        let labels = series.labels.iter().filter(|(name, _)| name != "__name__");
        let labels = Vec::from_iter(labels.map(|(name, value)| format!("{name}={value:?}")));
        text += &format!("{}{{{}}} {value}\n", series.label("__name__"), labels.join(","));
    }
    text + "# EOF\n"
}

impl PrometheusPair {
    pub(super) async fn start(
        deployment: &Deployment,
        tenant: &str,
        balancer: SocketAddr,
        seed: u64,
    ) -> Result<Self> {
        let workload =
            Workload { seed, scale: 0.01, times: now_ms()..now_ms() + 2 * HOUR_MS, history_days: 0 };
        let series = workload.series(|name| SCRAPED.contains(&name));
        let exporter = Exporter::openmetrics(move |_| exposition(&series)).await?;
        let gate = LoadBalancer::start(Ipv4Addr::LOCALHOST, vec![balancer]).await?;

        let mut replicas = Vec::new();
        for (replica, address) in [("a", gate.address), ("b", balancer)] {
            let options = PrometheusOptions {
                scrape_interval: Duration::from_millis(SCRAPE_INTERVAL_MS.unsigned_abs()),
                external_labels: [("cluster", "prod"), ("__replica__", replica)]
                    .map(|(name, value)| (name.into(), value.into()))
                    .into(),
                scrape: vec![("kubelet".to_owned(), vec![exporter.address().to_owned()])],
                remote_write: vec![format!("https://{address}/api/v1/write")],
                remote_write_settings: format!(
                    "authorization: {}\ntls_config: {}",
                    json!({"credentials": deployment.key(tenant)}),
                    json!({"ca_file": deployment.ca_file()}),
                ),
                ..PrometheusOptions::default()
            };
            let dir = deployment.dir.join(format!("prometheus-{replica}"));
            std::fs::create_dir(&dir)?;
            replicas.push(Prometheus::start_version_3(&dir, &options).await?);
        }
        Ok(Self { replicas, gate, balancer, _exporter: exporter })
    }

    /// Disconnects the first replica during a future time range.
    pub(super) fn delay_one(&self, late: Range<i64>) {
        let gate = self.gate.clone();
        let balancer = self.balancer;
        tokio::spawn(async move {
            for (time_ms, backends) in [(late.start, Vec::new()), (late.end, vec![balancer])] {
                tokio::time::sleep(Duration::from_millis((time_ms - now_ms()).max(0).unsigned_abs())).await;
                gate.set_backends(backends);
            }
        });
    }

    /// Fails if a replica has dropped a request.
    pub(super) fn check_delivery(&self) -> Result<()> {
        let dropped = self.replicas.iter().flat_map(Prometheus::remote_write_errors).next();
        ensure!(dropped.is_none(), "Prometheus has logged {dropped:?}");
        Ok(())
    }

    /// Fails unless Saturn has one of the replicas' samples for each scrape interval until `end_ms`, and no other.
    pub(super) async fn check(&self, endpoint: &Endpoint, end_ms: i64) -> Result<()> {
        let stored = samples(endpoint, end_ms + SCRAPE_INTERVAL_MS).await?;
        let mut scraped = Samples::new();
        for replica in &self.replicas {
            for (series, points) in samples(&replica.endpoint(), end_ms + SCRAPE_INTERVAL_MS).await? {
                scraped.entry(series).or_default().extend(points);
            }
        }

        ensure!(
            !scraped.is_empty() && stored.keys().all(|series| scraped.contains_key(series)),
            "the series differ"
        );
        for (series, scraped) in &scraped {
            let none = BTreeMap::new();
            compare(stored.get(series).unwrap_or(&none), scraped, end_ms)
                .with_context(|| format!("HA pair: {series}"))?;
        }
        Ok(())
    }
}

async fn samples(endpoint: &Endpoint, end_ms: i64) -> Result<Samples> {
    let query = format!("{COMPARED}{{job=\"kubelet\"}}[2h]");
    let mut all = Samples::new();
    for series in endpoint.query(&query, end_ms).await?.complete()?.series() {
        let points = series["values"].as_array().context("no samples")?;
        let points = points.iter().map(|point| Ok((timestamp_ms(point)?, value(point)?)));
        all.insert(series["metric"].to_string(), points.collect::<Result<_>>()?);
    }
    Ok(all)
}

fn compare(stored: &BTreeMap<i64, f64>, scraped: &BTreeMap<i64, f64>, end_ms: i64) -> Result<()> {
    let invented = stored.iter().find(|(time, value)| scraped.get(time) != Some(value));
    ensure!(invented.is_none(), "no replica has scraped {invented:?}");

    // The replicas' scrapes are up to half an interval apart, and each varies a little.
    let mut neighbours = stored.keys().zip(stored.keys().skip(1));
    let double = neighbours.find(|(earlier, later)| *later - *earlier < SCRAPE_INTERVAL_MS * 4 / 10);
    ensure!(double.is_none(), "one interval has the samples at {double:?}");

    let near_ms = SCRAPE_INTERVAL_MS * 9 / 10;
    let mut due = scraped.range(..end_ms).map(|(time, _)| *time);
    let lost = due.find(|time| stored.range(time - near_ms..time + near_ms).next().is_none());
    ensure!(lost.is_none(), "the scrape at {lost:?} is lost");
    Ok(())
}
