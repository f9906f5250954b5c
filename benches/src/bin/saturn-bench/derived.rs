//! `derived` benchmark: the CPU time of SLOs and aggregates, compared with another build, and that of recomputing them.
//!
//! Run it with `make bench NAME=derived`. Both clusters run at the same time, and mostly wait.

use std::fmt::Write as _;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use saturn_benches::{SystemUnderTest, describe_machine};
use saturn_chaos_tests::now_ms;
use saturn_chaos_tests::remote_write::Series;

const NODES: usize = 3;
const INTERVAL_MS: i64 = 10_000;
const PODS: usize = 100;
const WARM_UP: Duration = Duration::from_secs(30);
const MEASURED: Duration = Duration::from_secs(60);
const STEADY_RATIO_MAX: f64 = 1.2;
const BACKLOG_MINUTES: [i64; 3] = [15, 30, 60];
/// The backlogs arrive among the samples of all pods for this time.
const HISTORY_MS: i64 = 3_600_000;
/// A recomputation has ended if it has not advanced for this long.
const QUIET: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The server binary of a build to compare with. It must have the same optimization level.
    old: PathBuf,
    /// Services, each with 200 series, an SLO and an aggregation rule.
    #[arg(long, default_value_t = 5)]
    services: usize,
}

/// A cluster that receives the counters of all services.
struct Subject {
    system: SystemUnderTest,
    services: usize,
    sent_until_ms: i64,
}

#[tokio::main]
pub(crate) async fn execute(Options { old, services }: Options) -> Result<()> {
    println!("{}.\n", describe_machine());
    let started_ms = now_ms();
    let new = |system| Subject { system, services, sent_until_ms: started_ms };
    let mut own = new(SystemUnderTest::saturn(NODES).await?);
    let mut other = new(SystemUnderTest::other_build(NODES, &old).await?);

    let (own_cost, other_cost) = tokio::try_join!(own.steady_cost(), other.steady_cost())?;
    drop(other);
    let ratio = own_cost / other_cost;
    println!("| Steady evaluation | This build | Other build | Ratio |\n|---|---|---|---|");
    println!("| CPU seconds per minute | {:.2} | {:.2} | {ratio:.2} |\n", 60.0 * own_cost, 60.0 * other_cost);

    own.send(0..PODS, started_ms - HISTORY_MS..started_ms).await?;
    own.wait_for_recomputation().await?;
    let usual = own.cpu_per_second(MEASURED / 2).await?;
    println!("| Backlog, minutes | Recomputed intervals | CPU seconds |\n|---|---|---|");
    for minutes in BACKLOG_MINUTES {
        let intervals_before = own.recomputed_intervals().await?;
        let cpu_seconds = own.backlog_cost(minutes, usual).await?;
        println!(
            "| {minutes} | {} | {cpu_seconds:.1} |",
            own.recomputed_intervals().await? - intervals_before
        );
    }

    ensure!(ratio <= STEADY_RATIO_MAX, "steady evaluation costs more than {STEADY_RATIO_MAX} times as much");
    Ok(())
}

impl Subject {
    /// Sends the samples that some pods of each service have in a time range.
    async fn send(&self, pods: Range<usize>, times: Range<i64>) -> Result<()> {
        let scrapes =
            (times.start / INTERVAL_MS + 1..=times.end / INTERVAL_MS).map(|scrape| scrape * INTERVAL_MS);
        for (service, endpoint) in (0..self.services).zip(self.system.endpoints().iter().cycle()) {
            let name = format!("service{service}_requests_total");
            let mut series = Vec::new();
            for pod in pods.clone().map(|pod| pod.to_string()) {
                for (code, per_ms) in [("200", 0.1), ("500", 0.0001)] {
                    let samples = Vec::from_iter(scrapes.clone().map(|time| (time, time as f64 * per_ms)));
                    series.push(Series::new(&[("__name__", &name), ("code", code), ("pod", &pod)], &samples));
                }
            }
            endpoint.write(&series).await?.check(204, "")?;
        }
        Ok(())
    }

    /// Sends punctual samples for some time, and returns the CPU seconds of all nodes per second.
    async fn cpu_per_second(&mut self, duration: Duration) -> Result<f64> {
        let began = Instant::now();
        let before = self.system.cpu_seconds()?;
        while began.elapsed() < duration {
            let now = now_ms();
            if now / INTERVAL_MS > self.sent_until_ms / INTERVAL_MS {
                self.send(0..PODS, self.sent_until_ms..now).await?;
                self.sent_until_ms = now;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok((self.system.cpu_seconds()? - before) / began.elapsed().as_secs_f64())
    }

    fn store_rules(&self) -> Result<()> {
        let SystemUnderTest::Saturn(cluster) = &self.system else { bail!("only Saturn has SLOs") };
        let mut slos = "version: prometheus/v1\nservice: web\nslos:\n".to_owned();
        let mut rules = "aggregation:\n".to_owned();
        for service in 0..self.services {
            let metric = format!("service{service}_requests_total");
            let rate = |filter: &str| format!("'sum(rate({metric}{filter}[{{{{.window}}}}]))'");
            let events = format!("error_query: {}, total_query: {}", rate(r#"{code="500"}"#), rate(""));
            writeln!(
                slos,
                "- {{name: s{service}, objective: 99, period: 6h, interval: 10s, sli: {{events: {{{events}}}}}}}"
            )?;
            writeln!(
                rules,
                "- {{match: {metric}, without: [pod], outputs: [total], interval: 10s, delay: 5s}}"
            )?;
        }

        let file = cluster.dir().join("input.yml").display().to_string();
        for (command, text) in [("slo load", slos), ("tenant ingest --file", rules)] {
            std::fs::write(&file, text)?;
            let args = command.split(' ').chain([&file[..], "--tenant", saturn_benches::TENANT]);
            cluster.saturnctl(0, &Vec::from_iter(args))?;
        }
        Ok(())
    }

    /// The CPU seconds per second that the rules add to ingestion.
    async fn steady_cost(&mut self) -> Result<f64> {
        self.cpu_per_second(WARM_UP / 2).await?;
        let without = self.cpu_per_second(MEASURED / 2).await?;

        self.store_rules()?;
        self.cpu_per_second(2 * WARM_UP).await?;
        Ok(self.cpu_per_second(MEASURED).await? - without)
    }

    /// Sends the backlog of a new pod of each service, and returns the CPU seconds above `usual` per second.
    async fn backlog_cost(&mut self, minutes: i64, usual: f64) -> Result<f64> {
        let began = Instant::now();
        let before = self.system.cpu_seconds()?;
        let pod = PODS + usize::try_from(minutes)?;
        self.send(pod..pod + 1, now_ms() - minutes * 60_000..now_ms()).await?;

        self.wait_for_recomputation().await?;
        Ok(self.system.cpu_seconds()? - before - usual * began.elapsed().as_secs_f64())
    }

    async fn wait_for_recomputation(&mut self) -> Result<()> {
        let mut intervals = f64::NAN;
        while std::mem::replace(&mut intervals, self.recomputed_intervals().await?) != intervals {
            self.cpu_per_second(QUIET).await?;
        }
        Ok(())
    }

    async fn recomputed_intervals(&self) -> Result<f64> {
        let mut sum = 0.0;
        for endpoint in self.system.endpoints() {
            let page = endpoint.get("/metrics", &[]).await?.text;
            for line in page.lines().filter(|line| line.starts_with("saturn_rule_recomputed_intervals_total"))
            {
                sum += line.rsplit(' ').next().context("no value")?.parse::<f64>()?;
            }
        }
        Ok(sum)
    }
}
