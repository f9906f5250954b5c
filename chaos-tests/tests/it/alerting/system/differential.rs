//! Feeds the same samples and rules to Saturn and to Prometheus with Alertmanager. Only Saturn suffers
//! outages, leader changes and rule moves, during which its client buffers. Both must report the same
//! incidents and record the same series. `SATURN_SEED` selects another script.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::placement::shard_leaders;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Alertmanager, Cluster, ClusterOptions, Endpoint, LogTolerance, Prometheus, PrometheusOptions, eventually,
    now_ms,
};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::alerting::{WebhookReceiver, configure, set_rules};

const TENANT: &str = "team";
const HOSTS: usize = 12;
/// The seconds of the script that have samples, and those in which the recorded series are compared.
const SCRIPT: Range<i64> = -2..400;
const COMPARED: Range<i64> = 5..85;
/// The client writes this many seconds ahead, so that a busy machine does not make samples late.
const LEAD: i64 = 5;
const OUTAGE: Duration = Duration::from_secs(14);
const CLIENT_BACKOFF: Duration = Duration::from_secs(4);
const LIMIT: Duration = Duration::from_secs(150);

/// One sample per second for each series.
#[derive(Clone)]
struct Script {
    start_ms: i64,
    /// For each host, the seconds in which its load is high, and those in which it sends no heartbeat.
    incidents: Vec<[Range<i64>; 2]>,
}

impl Script {
    fn new(random: &mut fastrand::Rng) -> Self {
        let mut incident = || {
            let start = random.i64(3..62);
            start..start + random.i64(16..22)
        };
        let incidents = (0..HOSTS).map(|_| [incident(), incident()]).collect();
        Self { start_ms: now_ms() / 1000 * 1000, incidents }
    }

    fn second(&self) -> i64 {
        (now_ms() - self.start_ms) / 1000
    }

    fn series(&self, seconds: Range<i64>) -> Vec<Series> {
        let series = |name: &str, host: usize, value: &dyn Fn(i64) -> Option<i64>| {
            let sample = |second| Some((self.start_ms + second * 1000, value(second)? as f64));
            let samples: Vec<_> = seconds.clone().filter_map(sample).collect();
            let labels = [("__name__", name), ("host", &host.to_string())];
            (!samples.is_empty()).then(|| Series::new(&labels, &samples))
        };
        let mut all = vec![series("queue", 0, &|second| Some((0..80).contains(&second).into()))];
        for (host, [high, silent]) in self.incidents.iter().enumerate() {
            let load = |second: i64| second.rem_euclid(7) + 100 * i64::from(high.contains(&second));
            all.push(series("load", host, &|second| Some(load(second))));
            all.push(series("beat", host, &|second| (!silent.contains(&second)).then_some(1)));
        }
        all.into_iter().flatten().collect()
    }

    /// Writes through any node that accepts the samples, and keeps them until one does.
    async fn send(self, nodes: Vec<Endpoint>) {
        let mut next = SCRIPT.start;
        while next < SCRIPT.end {
            let (end, mut pause) = ((self.second() + LEAD).max(next + 1), CLIENT_BACKOFF);
            for node in &nodes {
                if node.write(&self.series(next..end)).await.is_ok_and(|response| response.status == 204) {
                    (next, pause) = (end, Duration::from_secs(1));
                    break;
                }
            }
            sleep(pause).await;
        }
    }
}

/// The range of 4999 ms selects five samples, whether or not it includes its start as in Prometheus 2.
fn rule_groups() -> Vec<Value> {
    let rules = [
        json!([
            {"record": "load:sum5s", "expr": "sum_over_time(load[4999ms])"},
            {"record": "load:headroom", "expr": "10000 - sum(load:sum5s)"},
        ]),
        json!([
            {"alert": "Busy", "expr": "load > 50", "for": "3s"},
            {"alert": "Always", "expr": "max_over_time(queue[4999ms]) >= 0", "for": "2s"},
            {"alert": "Backlog", "expr": "queue > 0", "for": "65s"},
        ]),
        json!([
            {"alert": "Overloaded", "expr": "load:sum5s > 450"},
            {"alert": "NeverAbsent", "expr": "absent_over_time(load[4999ms])", "for": "3s"},
            {"alert": "Silent", "expr": "load unless count_over_time(beat[4999ms])", "for": "3s"},
        ]),
    ];
    let group = |(at, rules)| json!({"name": format!("g{at}"), "interval": "1s", "rules": rules});
    rules.into_iter().enumerate().map(group).collect()
}

/// Moves an alerting rule to another group, and then renames all groups.
async fn move_rules(endpoint: &Endpoint, groups: &mut [Value], random: &mut fastrand::Rng) -> Result<()> {
    let store = async |group: &Value| {
        let text = group.to_string();
        eventually("a group is stored", LIMIT, async || set_rules(endpoint, "ns", &text).await.map(Some))
            .await
    };
    let delete = async |name: &str| {
        let path = format!("/config/v1/rules/ns/{name}");
        eventually("a group is deleted", LIMIT, async || {
            endpoint.delete(&path).await?.check(202, "").map(Some)
        })
        .await
    };
    groups.swap(1, 2);
    let rule = groups[2]["rules"].as_array_mut().and_then(Vec::pop).context("no rule")?;
    groups[1]["rules"].as_array_mut().context("no rules")?.insert(0, rule);
    for at in if random.bool() { [1, 2] } else { [2, 1] } {
        store(&groups[at]).await?;
    }
    for group in groups {
        let old = group["name"].as_str().context("no name")?.to_owned();
        group["name"] = format!("{old}x").into();
        if random.bool() {
            store(group).await?;
            delete(&old).await?;
        } else {
            delete(&old).await?;
            store(group).await?;
        }
    }
    Ok(())
}

/// Kills one, two and three nodes in a random order, and moves the rules after each fault.
async fn inject_faults(cluster: &mut Cluster, random: &mut fastrand::Rng) -> Result<()> {
    let (mut groups, mut counts) = (rule_groups(), [1, 2, 3]);
    random.shuffle(&mut counts);
    for count in counts {
        sleep(Duration::from_secs(random.u64(6..10))).await;
        let leader = random.choice(shard_leaders(cluster, 0).await?).unwrap_or(0);
        (0..count).try_for_each(|offset| cluster.kill9((leader + offset) % 3))?;
        sleep(if count == 1 { OUTAGE / 2 } else { OUTAGE }).await;
        cluster.restart_all().await?;
        move_rules(&cluster.endpoint(0, TENANT), &mut groups, random).await?;
    }
    Ok(())
}

/// The recorded values by series and second. The two servers evaluate at different times within a second.
async fn recorded(endpoint: &Endpoint, script: &Script) -> Result<BTreeMap<(String, i64), Value>> {
    let response = endpoint.query("{__name__=~'load:.+'}[10m]", now_ms()).await?.complete()?;
    let mut values = BTreeMap::new();
    for series in response.series() {
        for pair in series["values"].as_array().context("no values")? {
            let second = pair[0].as_f64().context("no time")? as i64 - script.start_ms / 1000;
            let other = values.insert((series["metric"].to_string(), second), pair[1].clone());
            ensure!(other.is_none_or(|other| other == pair[1]), "two values in second {second}");
        }
    }
    values.retain(|(_, second), _| COMPARED.contains(second));
    Ok(values)
}

async fn compare_series(saturn: &Endpoint, prometheus: &Endpoint, script: &Script) -> Result<()> {
    let (got, wanted) = (recorded(saturn, script).await?, recorded(prometheus, script).await?);
    let all = (HOSTS + 1) * COMPARED.count();
    let lacking = COMPARED.filter(|second| got.keys().filter(|key| key.1 == *second).count() <= HOSTS);
    ensure!(got.len() == all, "Saturn lacks samples in the seconds {:?}", lacking.collect::<Vec<_>>());
    // Prometheus skips evaluations on a busy machine.
    ensure!(wanted.len() > all / 2, "Prometheus recorded {} of {all} samples", wanted.len());
    for (key, value) in &wanted {
        ensure!(got.get(key) == Some(value), "{key:?}: {:?} instead of {value}", got.get(key));
    }
    let [start, end] = [COMPARED.start, COMPARED.end].map(|second| script.start_ms + second * 1000);
    let gaps = saturn.query_range("absent(load:headroom)", start, end, 50).await?.complete()?;
    ensure!(gaps.is_empty(), "stale markers interrupt the series: {:?}", gaps.series());
    Ok(())
}

#[tokio::test]
async fn outages_and_rule_moves_change_no_incident_and_no_recorded_series() -> Result<()> {
    let seed = std::env::var("SATURN_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let random = &mut fastrand::Rng::with_seed(seed);
    let extra_args = vec!["--cluster.shards=4".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..Default::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let (got, wanted) = (WebhookReceiver::start().await?, WebhookReceiver::start().await?);
    let (saturn, rules) = (cluster.endpoint(0, TENANT), cluster.dir().join("rules.yml"));
    configure(&saturn, &got.config()).await?;
    let alertmanager = Alertmanager::start(cluster.dir(), &wanted.config()).await?;
    std::fs::write(&rules, "groups: []")?;
    let options = PrometheusOptions {
        scrape_interval: Duration::from_secs(60),
        extra_config: format!(
            "rule_files: [{rules:?}]\nalerting: {{alertmanagers: [{{static_configs: [{{targets: [{:?}]}}]}}]}}\n",
            alertmanager.address()
        ),
        // Prometheus drops the alerts that fire before it has discovered its Alertmanager.
        extra_args: [
            "--web.enable-remote-write-receiver",
            "--web.enable-lifecycle",
            "--rules.alert.resend-delay=4s",
        ]
        .map(str::to_owned)
        .into(),
        ..PrometheusOptions::default()
    };
    let server = Prometheus::start(cluster.dir(), &options).await?;
    let (prometheus, script) = (server.endpoint(), Script::new(random));
    let client = tokio::spawn(script.clone().send((0..3).map(|at| cluster.endpoint(at, TENANT)).collect()));
    for group in rule_groups() {
        set_rules(&saturn, "ns", &group.to_string()).await?;
    }
    prometheus.write(&script.series(SCRIPT)).await?.check(204, "")?;
    std::fs::write(&rules, json!({"groups": rule_groups()}).to_string())?;
    prometheus.post_form("/-/reload", &[]).await?.check(200, "")?;

    inject_faults(&mut cluster, random).await?;
    eventually("both have evaluated the script", LIMIT, async || {
        let evaluated = saturn.query("timestamp(load:headroom)", now_ms()).await?.single()?.parse::<f64>()?;
        Ok((evaluated as i64 > script.start_ms / 1000 + COMPARED.end + 5).then_some(()))
    })
    .await?;
    let incidents = eventually("both report the same incidents", Duration::from_secs(40), async || {
        let (got, wanted) = (got.transitions(), wanted.transitions());
        ensure!(wanted.len() == 3 * HOSTS + 2, "Alertmanager reported {wanted:?}");
        let differing = got.keys().chain(wanted.keys()).filter(|alert| got.get(*alert) != wanted.get(*alert));
        let differing: BTreeMap<_, _> =
            differing.map(|alert| (alert, [got.get(alert), wanted.get(alert)])).collect();
        ensure!(differing.is_empty(), "Saturn and Alertmanager differ: {differing:?}");
        Ok(Some(()))
    });
    let outcomes = [incidents.await, compare_series(&saturn, &prometheus, &script).await];
    ensure!(outcomes.iter().all(Result::is_ok), "seed {seed}: {outcomes:?}");
    client.abort();
    cluster.finish().await
}
