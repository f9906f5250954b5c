//! Seeded runs of the reference workload with backlogs, scrape gaps, edits, restarts, kills and added shards. Once all
//! samples have arrived, error budgets and aggregates must equal a calculation from the samples that were sent.
//!
//! `SATURN_SEEDS` sets the number of runs (`make long NAME=recomputation` has 20), and `SATURN_SEED` the first seed. With an even
//! seed, the aggregation rules keep their input. With an odd seed they retain it, and the SLOs read their outputs.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fastrand::Rng;
use futures::StreamExt as _;
use saturn_chaos_tests::alerting::{WebhookReceiver, configure};
use saturn_chaos_tests::workload::{HOUR_MS, MINUTE_MS, ReferenceDeployment, Sender, TENANTS, Workload};
use saturn_chaos_tests::{ClusterOptions, Endpoint, LogTolerance, eventually, now_ms};

const TENANT: &str = TENANTS[0];
const LIMIT: Duration = Duration::from_secs(180);
const TOLERANCE: f64 = 1e-3;
const SENDERS: usize = 4;
const SCRAPE_INTERVAL_MS: i64 = 10_000;
/// The samples begin this long before the test.
const HISTORY_MS: i64 = 65 * MINUTE_MS;

const REQUESTS: &str = "http_requests_total";
const COUNT: &str = "http_request_duration_seconds_count";
const BUCKET: &str = "http_request_duration_seconds_bucket";
const NATIVE: &str = "rpc_duration_seconds";
/// Only the sender with the longest backlog has requests with this code.
const INCIDENT_CODE: &str = "503";

#[derive(Clone, Copy, Debug)]
enum Event {
    Restart,
    Kill,
    AddShards,
    EditSlos,
    EditAggregation,
    /// The backlog of this sender arrives.
    Reconnect(usize),
    /// A sender that was punctual begins a backlog.
    Disconnect,
}

/// Distributes the pods of the services to the senders.
fn senders(seed: u64, rng: &mut Rng) -> Vec<Sender> {
    let start_ms = now_ms() - HISTORY_MS;
    let workload = Workload { seed, scale: 0.02, times: start_ms..start_ms + 2 * HOUR_MS, history_days: 1 };
    let mut all = workload.series(|name| [REQUESTS, COUNT, BUCKET, NATIVE].contains(&name));
    all.retain(|series| {
        series.floats(workload.times.clone()).len() > 1 || series.label("__name__") == NATIVE
    });
    let pods = BTreeSet::from_iter(all.iter().map(|series| series.label("pod").to_owned()));

    let new_sender = |number| {
        let own = Vec::from_iter(pods.iter().skip(number).step_by(SENDERS).map(String::as_str));
        let mut series = Vec::from_iter(all.iter().filter(|one| own.contains(&one.label("pod"))).cloned());
        series.iter_mut().for_each(|one| one.interval_ms = SCRAPE_INTERVAL_MS);

        let gap_start = start_ms + rng.i64(5..45) * MINUTE_MS;
        let gap = gap_start..gap_start + rng.i64(MINUTE_MS..12 * MINUTE_MS);
        Sender { series, gap, start_ms, sent_until_ms: start_ms, is_connected: number >= 2 }
    };
    let mut senders = Vec::from_iter((0..SENDERS).map(new_sender));

    let successes = senders[0].series.iter().filter(|series| series.label("code") == "200");
    let mut failures = Vec::from_iter(successes.cloned());
    let codes = failures.iter_mut().flat_map(|series| &mut series.labels).filter(|(name, _)| name == "code");
    codes.for_each(|(_, code)| INCIDENT_CODE.clone_into(code));
    senders[0].series.extend(failures);
    senders
}

/// Only the SLO `incident` may alert: the others use less than half of their budget.
fn slos(latency_objective: u32) -> String {
    let rate = |selector: &str| format!("sum(rate({selector}[{{{{.window}}}}]))");
    let slo = |name: &str, objective: f64, errors: String, total: String| {
        format!(
            "- {{name: {name}, objective: {objective}, period: 2h, interval: 10s, \
             sli: {{events: {{error_query: '{errors}', total_query: '{total}'}}}}}}\n"
        )
    };
    let with_code = |code| rate(&format!("{REQUESTS}{{code=\"{code}\"}}"));
    let slow = format!("{} - {}", rate(COUNT), rate(&format!("{BUCKET}{{le=\"1.0\"}}")));

    let mut file = "version: prometheus/v1\nservice: web\nslos:\n".to_owned();
    file += &slo("errors", 95.0, with_code("500"), rate(REQUESTS));
    file += &slo("incident", 99.9, with_code(INCIDENT_CODE), rate(REQUESTS));
    file += &slo("latency", latency_objective.into(), slow, rate(COUNT));
    file
}

struct Run {
    rng: Rng,
    deployment: ReferenceDeployment,
    endpoints: Vec<Endpoint>,
    senders: Vec<Sender>,
    webhook: WebhookReceiver,
    is_retained: bool,
}

impl Run {
    async fn start(seed: u64) -> Result<Self> {
        let options = ClusterOptions {
            nodes: 3,
            extra_args: ["--cluster.shards=3", "--alerting.private-networks=127.0.0.0/8"]
                .map(str::to_owned)
                .into(),
            ..ClusterOptions::default()
        };
        let mut deployment = ReferenceDeployment::start(options).await?;
        deployment.cluster.tolerate(LogTolerance::Warnings);

        let mut rng = Rng::with_seed(seed);
        Ok(Self {
            senders: senders(seed, &mut rng),
            rng,
            endpoints: deployment.endpoints(TENANT),
            deployment,
            webhook: WebhookReceiver::start().await?,
            is_retained: seed % 2 == 1,
        })
    }

    /// Runs `saturnctl` until it succeeds. The last argument is a file with this text.
    async fn store(&self, command: &str, text: &str) -> Result<()> {
        let file = self.deployment.cluster.dir().join("input.yml").display().to_string();
        std::fs::write(&file, text)?;
        let args = Vec::from_iter(command.split(' ').chain([&file[..], "--tenant", TENANT]));
        eventually(command, LIMIT, async || {
            self.deployment.cluster.spawn_saturnctl(0, &args).await?.map(|_| Some(()))
        })
        .await
    }

    async fn store_aggregation(&self, interval: &str) -> Result<()> {
        let input = if self.is_retained { "keep_input: false, retain_input: 6h" } else { "keep_input: true" };
        let mut text = "aggregation:\n".to_owned();
        for (metric, output) in
            [(REQUESTS, "total"), (COUNT, "total"), (BUCKET, "total"), (NATIVE, "histogram")]
        {
            let name = self.output(metric);
            text += &format!(
                "- {{match: {metric}, without: [pod, instance], outputs: [{output}], name: '{name}', \
                 interval: {interval}, delay: 2s, {input}}}\n"
            );
        }
        self.store("tenant ingest --yes --file", &text).await
    }

    fn output(&self, metric: &str) -> String {
        if self.is_retained { metric.to_owned() } else { format!("job:{metric}") }
    }

    /// Stores the configuration, and sends the history up to the beginning of each backlog.
    async fn prepare(&mut self) -> Result<()> {
        let operator = self.deployment.cluster.operator_authorization()?;
        let endpoint = self.deployment.cluster.endpoint(0, TENANT).with_header("Authorization", &operator);
        configure(&endpoint, &self.webhook.config()).await?;
        self.store_aggregation("10s").await?;
        self.store("slo load", &slos(90)).await?;

        eventually("all rules have been evaluated", LIMIT, async || {
            let rules = self.endpoints[0].data("/api/v1/rules", &[]).await?.to_string();
            Ok((rules.contains("saturn:aggregation") && !rules.contains("unknown")).then_some(()))
        })
        .await?;

        let backlogs = [HOUR_MS, self.rng.i64(MINUTE_MS..HOUR_MS), 0, 0];
        for (sender, backlog_ms) in self.senders.iter_mut().zip(backlogs) {
            sender.send_until(&self.endpoints, now_ms() - backlog_ms).await?;
        }
        Ok(())
    }

    /// Lets the connected senders send for some seconds.
    async fn send(&mut self) -> Result<()> {
        for _ in 0..self.rng.u32(2..6) {
            for sender in self.senders.iter_mut().filter(|sender| sender.is_connected) {
                sender.send_until(&self.endpoints, now_ms()).await?;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    async fn cause(&mut self, event: Event) -> Result<()> {
        let node = self.rng.usize(..self.deployment.cluster.size());
        match event {
            Event::Restart => {
                self.deployment.cluster.terminate(node).await?;
                self.deployment.cluster.restart(node).await?;
            }
            Event::Kill => {
                self.deployment.cluster.kill9(node)?;
                self.send().await?;
                self.deployment.cluster.restart(node).await?;
            }
            Event::AddShards => {
                let add = || self.deployment.cluster.spawn_saturnctl(0, &["ring", "shards", "6", "--yes"]);
                eventually("shards are added", LIMIT, async || add().await?.map(Some)).await?;
            }
            Event::EditSlos => self.store("slo load", &slos(80)).await?,
            Event::EditAggregation => self.store_aggregation("15s").await?,
            Event::Reconnect(sender) => self.senders[sender].is_connected = true,
            Event::Disconnect => self.senders[2].is_connected = false,
        }
        self.send().await
    }

    /// The increase of the sent series of a metric. An empty label name selects all of them.
    fn sent(&self, metric: &str, label: &str, value: &str) -> f64 {
        let increase = |sender: &Sender| {
            let own = sender.series.iter().filter(|one| one.label("__name__") == metric);
            own.filter(|one| one.label(label) == value).map(|one| sender.increase(one)).sum::<f64>()
        };
        self.senders.iter().map(increase).sum()
    }

    async fn check_aggregates(&self) -> Result<()> {
        let selections = [
            (REQUESTS, "code", "200"),
            (REQUESTS, "code", "500"),
            (REQUESTS, "code", INCIDENT_CODE),
            (BUCKET, "le", "0.05"),
            (NATIVE, "le", ""),
        ];
        for (metric, label, value) in selections {
            let range = format!("{}{{{label}=\"{value}\"}}[2h]", self.output(metric));
            let increase = format!("sum(increase({range} anchored))");
            let query = if metric == NATIVE { format!("histogram_count({increase})") } else { increase };
            check_near(&query, self.value(&query).await?, self.sent(metric, label, value))?;
            ensure!(self.value(&format!("sum(resets({range}))")).await? == 0.0, "{range} has a reset");
        }
        Ok(())
    }

    async fn value(&self, query: &str) -> Result<f64> {
        Ok(self.endpoints[0].query(query, now_ms()).await?.complete()?.single()?.parse()?)
    }

    async fn check_budgets(&self) -> Result<()> {
        let share = |code| self.sent(REQUESTS, "code", code) / self.sent(REQUESTS, "", "");
        let slow = 1.0 - self.sent(BUCKET, "le", "1.0") / self.sent(COUNT, "", "");
        let expected = [
            ("errors", share("500") / 0.05),
            ("incident", share(INCIDENT_CODE) / 0.001),
            ("latency", slow / 0.2),
        ];

        let listed = self.endpoints[1].data("/api/v1/slos", &[]).await?;
        for (index, (name, used)) in expected.into_iter().enumerate() {
            let slo = &listed["slos"][index];
            let remaining = slo["series"][0]["budgetRemaining"].as_f64().with_context(|| slo.to_string())?;
            check_near(&format!("the used budget of {name}"), 1.0 - remaining, used)?;
        }
        Ok(())
    }

    fn check_alerts(&self) -> Result<()> {
        let received = self.webhook.received();
        let slos =
            BTreeSet::from_iter(received.iter().filter_map(|alert| alert.labels.get("sloth_slo").cloned()));
        ensure!(Vec::from_iter(&slos) == ["incident"], "these SLOs have alerted: {slos:?}");
        Ok(())
    }

    async fn run(&mut self, events: &[Event]) -> Result<()> {
        self.prepare().await?;
        for event in events {
            self.cause(*event).await.with_context(|| format!("{event:?}"))?;
        }
        self.senders.iter_mut().for_each(|sender| sender.is_connected = true);
        self.send().await?;

        eventually("the derived series are correct", LIMIT, async || {
            self.check_aggregates().await?;
            self.check_budgets().await?;
            self.check_alerts().map(Some)
        })
        .await
    }
}

fn check_near(what: &str, found: f64, expected: f64) -> Result<()> {
    ensure!((found - expected).abs() <= TOLERANCE * expected, "{what} is {found} instead of {expected}");
    Ok(())
}

async fn run_seed(seed: u64) -> Result<()> {
    use Event::{AddShards, Disconnect, EditAggregation, EditSlos, Kill, Reconnect, Restart};
    let mut run = Run::start(seed).await?;
    let mut events =
        [Restart, Kill, AddShards, EditSlos, EditAggregation, Reconnect(0), Reconnect(1), Disconnect];
    run.rng.shuffle(&mut events);

    run.run(&events).await.with_context(|| format!("SATURN_SEED={seed}, with {events:?}"))?;
    run.deployment.cluster.finish().await
}

fn setting(name: &'static str, default: u64) -> Result<u64> {
    std::env::var(name).map_or(Ok(default), |text| text.parse().context(name))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn budgets_and_aggregates_equal_a_direct_calculation() -> Result<()> {
    let first = setting("SATURN_SEED", 0)?;
    let seeds = first..first + setting("SATURN_SEEDS", 2)?;

    let outcomes: Vec<Result<()>> = futures::stream::iter(seeds).map(run_seed).buffered(2).collect().await;
    let failures =
        Vec::from_iter(outcomes.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")));
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
