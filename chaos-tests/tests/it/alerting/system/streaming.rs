//! Compares rules with `alert_interval: 1s` with those of Prometheus 3 at that interval, second by second. The samples have
//! churn, resets and stale markers. Only Saturn gets some of them late, moves shards and loses a leader. `SATURN_SEED`
//! selects another script.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::placement::{settled, shard_leaders};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Alertmanager, Cluster, ClusterOptions, Endpoint, LogTolerance, Prometheus, PrometheusOptions, eventually,
    now_ms,
};
use saturn_model::STALE_NAN_BITS;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::alerting::{WebhookReceiver, configure, set_rules};

const TENANT: &str = "team";
const PODS: usize = 12;
/// The seconds of the script that have samples, and those in which the results are compared.
const SCRIPT: Range<i64> = -1..300;
const COMPARED: Range<i64> = 15..100;
/// Every other pod's samples are this many seconds late.
const LATENESS: i64 = 4;
/// A sender that is even later makes Saturn's rules wait long enough for a busy machine. From 30 on, it is a backlog.
const WAIT: i64 = 20;
/// If Prometheus skips an evaluation, its alerts may be pending for longer during this many seconds.
const SKIP_EFFECT: i64 = 5;
const LIMIT: Duration = Duration::from_secs(200);

/// One pod, with its times in seconds of the script.
#[derive(Clone)]
struct Pod {
    life: Range<i64>,
    overload: Range<i64>,
    restart: i64,
}

#[derive(Clone)]
struct Script {
    start_ms: i64,
    pods: Vec<Pod>,
}

impl Script {
    fn new(random: &mut fastrand::Rng) -> Self {
        let mut pod = || {
            let start = random.i64(15..45);
            let overload = start + 5..start + random.i64(20..25);
            Pod { life: start..start + random.i64(30..40), overload, restart: start + random.i64(3..12) }
        };
        Self { start_ms: now_ms() / 1000 * 1000, pods: (0..PODS).map(|_| pod()).collect() }
    }

    fn second(&self) -> i64 {
        (now_ms() - self.start_ms) / 1000
    }

    /// The samples that are sent in these seconds, with or without their delays.
    fn series(&self, seconds: Range<i64>, has_delays: bool) -> Vec<Series> {
        let series = |name: &str, pod: usize, delay: i64, value: &dyn Fn(i64) -> Option<f64>| {
            let times = seconds.clone().map(|second| second - delay * i64::from(has_delays));
            let samples = Vec::from_iter(
                times.filter_map(|second| Some((self.start_ms + second * 1000, value(second)?))),
            );
            (!samples.is_empty())
                .then(|| Series::new(&[("__name__", name), ("pod", &pod.to_string())], &samples))
        };

        let mut all = vec![series("slow", 0, WAIT, &|_| Some(1.0))];
        for (number, pod) in self.pods.iter().enumerate() {
            let scraped = |second: i64, value: i64| match pod.life.contains(&second) {
                true => Some(value as f64),
                false => (second == pod.life.end).then(|| f64::from_bits(STALE_NAN_BITS)),
            };
            let load =
                |second: i64| scraped(second, second % 7 + 100 * i64::from(pod.overload.contains(&second)));
            let requests = |second: i64| {
                scraped(second, 3 * if second < pod.restart { second } else { second - pod.restart })
            };
            let delay = LATENESS * (number as i64 % 2);
            all.extend([series("load", number, delay, &load), series("requests", number, delay, &requests)]);
        }
        all.into_iter().flatten().collect()
    }

    /// Writes each second through any node that accepts the samples.
    async fn send(self, nodes: Vec<Endpoint>) {
        let mut next = SCRIPT.start;
        while next < SCRIPT.end {
            let end = (self.second() + 1).max(next + 1);
            for node in &nodes {
                if node
                    .write(&self.series(next..end, true))
                    .await
                    .is_ok_and(|response| response.status == 204)
                {
                    next = end;
                    break;
                }
            }
            sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Their results do not depend on the time within a second, nor on the threshold, which an edit changes.
fn rules(threshold: i64) -> [Vec<Value>; 3] {
    [
        vec![
            json!({"record": "all:tick", "expr": "vector(1)"}),
            json!({"record": "pod:requests:irate", "expr": "irate(requests[5s])"}),
            json!({"record": "all:load:sum", "expr": "sum(load)"}),
            json!({"record": "pod:load:share", "expr": "load / on () group_left sum(load + 1)"}),
            json!({"alert": "Restarted", "expr": "resets(requests[15s]) > 0"}),
        ],
        vec![
            json!({"record": "pod:load:avg", "expr": "avg_over_time(load[5s])"}),
            json!({"alert": "Hot", "expr": format!("max_over_time(load[5s]) > {threshold}"), "keep_firing_for": "2s"}),
            json!({"alert": "Gone", "expr": "count_over_time(load[15s]) unless load", "for": "2s"}),
        ],
        // This group runs in batches, and on triggers.
        vec![
            json!({"alert": "Busy", "expr": format!("load > {threshold}"), "for": "3s"}),
            json!({"alert": "Overloaded", "expr": format!("load > {threshold}")}),
        ],
    ]
}

/// Loads the rules into both systems. Saturn records every other second.
async fn load_rules(
    saturn: &Endpoint,
    prometheus: &Endpoint,
    cluster: &Cluster,
    threshold: i64,
) -> Result<()> {
    let all = json!({"groups": [{"name": "all", "interval": "1s", "rules": rules(threshold).concat()}]});
    std::fs::write(cluster.dir().join("rules.yml"), all.to_string())?;
    prometheus.post_form("/-/reload", &[]).await?.check(200, "")?;
    for (number, rules) in rules(threshold).into_iter().enumerate() {
        let group =
            json!({"name": format!("g{number}"), "interval": "2s", "alert_interval": "1s", "rules": rules});
        let store = async || set_rules(saturn, "ns", &group.to_string()).await.map(Some);
        eventually("a group is stored", LIMIT, store).await?;
    }
    Ok(())
}

/// The samples that rules have written, by second and series.
async fn written(
    endpoint: &Endpoint,
    script: &Script,
    name: &str,
) -> Result<BTreeMap<i64, BTreeMap<String, Value>>> {
    let response = endpoint.query(&format!("{name}[10m]"), now_ms()).await?.complete()?;
    let mut seconds = BTreeMap::<i64, BTreeMap<_, _>>::new();
    for series in response.series() {
        for pair in series["values"].as_array().context("no values")? {
            let second = pair[0].as_f64().context("no time")? as i64 - script.start_ms / 1000;
            let earlier =
                seconds.entry(second).or_default().insert(series["metric"].to_string(), pair[1].clone());
            ensure!(earlier.is_none(), "{name} has two samples in second {second}");
        }
    }
    Ok(seconds)
}

async fn compare_series(saturn: &Endpoint, prometheus: &Endpoint, script: &Script) -> Result<()> {
    // Prometheus skips evaluations on a busy machine.
    let ticks = written(prometheus, script, "all:tick").await?;
    let is_reliable =
        |second: &i64| (second - SKIP_EFFECT..=*second).all(|earlier| ticks.contains_key(&earlier));
    let seconds = BTreeSet::from_iter(COMPARED.filter(is_reliable));
    ensure!(seconds.len() > COMPARED.count() / 2, "Prometheus has evaluated only {seconds:?}");

    for name in ["ALERTS", "pod:requests:irate", "all:load:sum", "pod:load:share", "pod:load:avg"] {
        let got = written(saturn, script, name).await?;
        let wanted = written(prometheus, script, name).await?;
        let first = got.keys().next().with_context(|| format!("Saturn has not written {name}"))?;
        for second in &seconds {
            let is_due = name == "ALERTS" || (second - first) % 2 == 0;
            let wanted = wanted.get(second).filter(|_| is_due);
            ensure!(
                got.get(second) == wanted,
                "{name} in second {second}: {:?} instead of {wanted:?}",
                got.get(second)
            );
        }
    }
    Ok(())
}

#[tokio::test]
async fn alerts_and_recorded_samples_equal_those_of_prometheus_3() -> Result<()> {
    let seed = std::env::var("SATURN_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let random = &mut fastrand::Rng::with_seed(seed);
    let extra_args = vec!["--cluster.shards=4".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..Default::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let got = WebhookReceiver::start().await?;
    let wanted = WebhookReceiver::start().await?;
    let saturn = cluster.endpoint(0, TENANT);
    configure(&saturn, &got.config()).await?;

    let alertmanager = Alertmanager::start(cluster.dir(), &wanted.config()).await?;
    let rule_file = cluster.dir().join("rules.yml");
    std::fs::write(&rule_file, "groups: []")?;
    let alerting = json!({"alertmanagers": [{"static_configs": [{"targets": [alertmanager.address()]}]}]});
    let flags =
        ["--web.enable-remote-write-receiver", "--web.enable-lifecycle", "--rules.alert.resend-delay=4s"];
    let options = PrometheusOptions {
        scrape_interval: Duration::from_secs(60),
        extra_config: format!("rule_files: [{rule_file:?}]\nalerting: {alerting}\n"),
        extra_args: flags.map(str::to_owned).into(),
        ..PrometheusOptions::default()
    };
    let server = Prometheus::start_version_3(cluster.dir(), &options).await?;
    let prometheus = server.endpoint();

    let script = Script::new(random);
    prometheus.write(&script.series(SCRIPT, false)).await?.check(204, "")?;
    // Each node must have seen the delay before it evaluates a rule.
    let nodes = Vec::from_iter((0..3).map(|node| cluster.endpoint(node, TENANT)));
    for node in &nodes {
        node.write(&script.series(SCRIPT.start..0, true)).await?.check(204, "")?;
    }
    let client = tokio::spawn(script.clone().send(nodes));
    load_rules(&saturn, &prometheus, &cluster, 50).await?;

    sleep(Duration::from_secs(random.u64(25..35))).await;
    let leader = random.choice(shard_leaders(&cluster, 0).await?).unwrap_or(0);
    cluster.kill9(leader)?;
    sleep(Duration::from_secs(8)).await;
    cluster.restart(leader).await?;
    load_rules(&saturn, &prometheus, &cluster, 60).await?;
    let added = cluster.add("zone-1");
    cluster.restart(added).await?;
    cluster.saturnctl(0, &["ring", "join", "node-4"])?;
    settled(&cluster, 0, &[0, 1, 2, added]).await?;

    eventually("Saturn has evaluated the script", LIMIT, async || {
        let last = written(&saturn, &script, "all:tick").await?.into_keys().last();
        Ok(last.filter(|second| *second > COMPARED.end + WAIT))
    })
    .await?;
    let incidents = eventually("both report the same incidents", Duration::from_secs(40), async || {
        ensure!(wanted.transitions().len() == 5 * PODS, "Alertmanager reported {:?}", wanted.transitions());
        ensure!(got.transitions() == wanted.transitions(), "Saturn reported {:?}", got.transitions());
        Ok(Some(()))
    });
    let outcomes = [incidents.await, compare_series(&saturn, &prometheus, &script).await];
    ensure!(outcomes.iter().all(Result::is_ok), "seed {seed}: {outcomes:?}");
    client.abort();
    cluster.finish().await
}
