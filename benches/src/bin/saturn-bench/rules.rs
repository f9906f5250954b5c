//! `rules` benchmark: CPU time of a rule set on the reference workload, beside Prometheus and vmalert.
//!
//! All systems receive the same samples at the same times, first without the rules and then with them. The difference is
//! reported. Run it with `make bench NAME=rules`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use futures::future::try_join_all;
use saturn_benches::{PeerSystem, SystemUnderTest, Vmalert, describe_machine};
use saturn_chaos_tests::now_ms;
use saturn_chaos_tests::workload::{HOUR_MS, MINUTE_MS, Workload, WorkloadSeries, deliver, write_requests};
use serde_json::{Value, json};

const INTERVAL_MS: i64 = 15_000;
/// The longest time for which Prometheus holds a sample before it sends it.
const BATCH_MS: i64 = 5000;
const HISTORY_MS: i64 = 20 * MINUTE_MS;
/// Intervals after loading the rules that are excluded from the measurement.
const WARM_UP_ROUNDS: usize = 4;
/// The largest relative difference between the numbers of recorded series. Pods come and go during the comparison.
const DIFFERENCE_MAX: f64 = 0.15;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// A rule file or a PrometheusRule manifest, such as that of the Kubernetes mixin. Without it, each namespace gets a
    /// group of ten small rules.
    #[arg(long)]
    rules: Option<PathBuf>,
    /// The size of the workload. Scale 1 has 10,000 containers in 100 namespaces.
    #[arg(long, default_value_t = 0.5)]
    scale: f64,
    /// Intervals of 15 seconds to measure without the rules, and as many with them.
    #[arg(long, default_value_t = 6)]
    rounds: usize,
    /// Sizes of the clusters to measure.
    #[arg(long, num_args = 0.., default_values_t = [1, 3])]
    nodes: Vec<usize>,
    /// Peers to measure. vmalert evaluates the rules of VictoriaMetrics.
    #[arg(long, num_args = 0.., default_values = ["prometheus", "victoria-metrics"])]
    peer: Vec<PeerSystem>,
}

/// A system, and the process that evaluates its rules if it does not do so itself.
struct Contestant {
    system: SystemUnderTest,
    vmalert: Option<Vmalert>,
}

impl Contestant {
    async fn set_rules(&mut self, groups: &[String]) -> Result<()> {
        if self.system.evaluates_rules() {
            return self.system.set_rules(groups).await;
        }
        self.vmalert = Some(Vmalert::start(&self.system, groups).await?);
        Ok(())
    }

    fn cpu_seconds(&self) -> Result<f64> {
        Ok(self.system.cpu_seconds()? + self.vmalert.as_ref().map_or(Ok(0.0), Vmalert::cpu_seconds)?)
    }

    async fn recorded_series(&self) -> Result<f64> {
        let query = r#"count(last_over_time({__name__=~".+:.+"}[30s]))"#;
        let result = self.system.query_endpoints()[0].query(query, now_ms() - MINUTE_MS).await?;
        Ok(result.single().with_context(|| self.system.name())?.parse()?)
    }
}

/// Sends the workload to all systems.
struct Scrapes {
    series: Vec<WorkloadSeries>,
    sent_until_ms: i64,
}

impl Scrapes {
    async fn send_until(&mut self, contestants: &[Contestant], until_ms: i64) -> Result<()> {
        let requests = write_requests(&self.series, self.sent_until_ms..until_ms, None);
        self.sent_until_ms = until_ms;
        let sending = contestants.iter().map(async |one| deliver(&one.system.endpoints(), &requests).await);
        try_join_all(sending).await.map(drop)
    }

    /// Sends some intervals in real time, and returns the share of a core that each system used meanwhile.
    async fn measure(&mut self, contestants: &[Contestant], rounds: usize) -> Result<Vec<f64>> {
        let cpu = || contestants.iter().map(Contestant::cpu_seconds).collect::<Result<Vec<f64>>>();
        let before = cpu()?;
        let start_ms = now_ms();
        let length_ms = i64::try_from(rounds)? * INTERVAL_MS;
        for batch in 1..=length_ms / BATCH_MS {
            self.send_until(contestants, now_ms()).await?;
            let pause_ms = start_ms + batch * BATCH_MS - now_ms();
            tokio::time::sleep(Duration::from_millis(pause_ms.try_into().unwrap_or(0))).await;
        }

        let seconds = (now_ms() - start_ms) as f64 / 1000.0;
        Ok(cpu()?.into_iter().zip(before).map(|(after, before)| (after - before) / seconds).collect())
    }
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let start_ms = now_ms() - HISTORY_MS;
    let workload =
        Workload { seed: 1, scale: options.scale, times: start_ms..start_ms + HOUR_MS, history_days: 0 };
    let groups = match &options.rules {
        Some(path) => read_groups(path)?,
        None => (0..(100.0 * options.scale) as usize).map(small_rules).collect(),
    };
    let rules: usize = groups.iter().filter_map(|group| group["rules"].as_array()).map(Vec::len).sum();
    let groups = Vec::from_iter(groups.iter().map(Value::to_string));
    let texts = groups.concat();
    let mut series = workload.series(|name| texts.contains(name));
    series.iter_mut().for_each(label_like_kube_prometheus);

    let mut contestants = Vec::new();
    for nodes in &options.nodes {
        contestants.push(Contestant { system: SystemUnderTest::saturn(*nodes).await?, vmalert: None });
    }
    for peer in &options.peer {
        contestants.push(Contestant { system: peer.start().await?, vmalert: None });
    }

    let mut scrapes = Scrapes { series, sent_until_ms: start_ms };
    scrapes.send_until(&contestants, now_ms()).await?;
    scrapes.measure(&contestants, 1).await?;
    let without = scrapes.measure(&contestants, options.rounds).await?;
    eprintln!("loading {rules} rules");
    try_join_all(contestants.iter_mut().map(|one| one.set_rules(&groups))).await?;
    scrapes.measure(&contestants, WARM_UP_ROUNDS).await?;
    let with = scrapes.measure(&contestants, options.rounds).await?;
    let recorded = try_join_all(contestants.iter().map(Contestant::recorded_series)).await?;

    println!("{}. {rules} rules, scale {}.\n", describe_machine(), options.scale);
    println!(
        "| System | Recorded series | Without rules, % of a core | With rules | The rules |\n|---|---|---|---|---|"
    );
    for (index, one) in contestants.iter().enumerate() {
        let [without, with] = [without[index], with[index]].map(|share| share * 100.0);
        println!(
            "| {} | {} | {without:.1} | {with:.1} | {:.1} |",
            one.system.name(),
            recorded[index],
            with - without
        );
    }
    let is_near = |count: &f64| (count / recorded[0] - 1.0).abs() <= DIFFERENCE_MAX;
    ensure!(recorded.iter().all(is_near), "the systems have recorded different series");

    for Contestant { system, vmalert } in contestants {
        drop(vmalert);
        system.stop().await?;
    }
    Ok(())
}

/// Reads the groups of a file, and gives all the same interval.
fn read_groups(path: &Path) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    let file: Value = saturn_formats::yaml::from_str(&text)?;
    let groups = file.get("spec").unwrap_or(&file)["groups"].as_array();
    let mut groups = groups.with_context(|| format!("{} has no rule groups", path.display()))?.clone();
    groups.iter_mut().for_each(|group| group["interval"] = format!("{INTERVAL_MS}ms").into());
    Ok(groups)
}

/// Gives the series of cAdvisor the target labels that the rules of kube-prometheus select.
fn label_like_kube_prometheus(series: &mut WorkloadSeries) {
    if series.label("job") == "cadvisor" {
        series.labels.retain(|(name, _)| name != "job");
        let labels = [("job", "kubelet"), ("metrics_path", "/metrics/cadvisor")];
        series.labels.extend(labels.map(|(name, value)| (name.to_owned(), value.to_owned())));
        series.labels.sort();
    }
}

/// Ten rules over the containers of one namespace. Half of them are alerts that do not fire.
fn small_rules(number: usize) -> Value {
    let namespace = format!(r#"{{namespace="ns-{number}"}}"#);
    let cpu = format!("rate(container_cpu_usage_seconds_total{namespace}[5m])");
    let memory = format!("container_memory_working_set_bytes{namespace}");
    let network = format!("rate(container_network_receive_bytes_total{namespace}[5m])");
    let restarts = format!("increase(kube_pod_container_status_restarts_total{namespace}[10m])");
    let rules = json!([
        {"record": "pod:cpu:rate5m", "expr": format!("sum by (namespace, pod) ({cpu})")},
        {"record": "namespace:cpu:rate5m", "expr": format!("sum by (namespace) ({cpu})")},
        {"record": "container:memory:max", "expr": format!("max by (namespace, container) ({memory})")},
        {"record": "namespace:memory:sum", "expr": format!("sum by (namespace) ({memory})")},
        {"record": "namespace:network:rate5m", "expr": format!("sum by (namespace) ({network})")},
        {"alert": "Memory", "expr": format!("{memory} > 1e15")},
        {"alert": "Cpu", "expr": format!("sum by (pod) ({cpu}) > 1000"), "for": "5m"},
        {"alert": "Network", "expr": format!("{network} > 1e15"), "for": "5m"},
        {"alert": "Restarts", "expr": format!("{restarts} > 1000"), "for": "1m"},
        {"alert": "Pending", "expr": format!("kube_pod_status_phase{namespace} > 1"), "for": "15m"},
    ]);
    json!({"name": format!("ns-{number}"), "interval": format!("{INTERVAL_MS}ms"), "rules": rules})
}
