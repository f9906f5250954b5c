//! An SLO, an aggregate and a recording rule over the samples of two senders, one of which has a backlog.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::deployment::{Deployment, LIMIT, saturnctl_patiently};
use crate::comparison::{timestamp_ms, value};
use crate::workload::{HOUR_MS, Sender, Workload};
use crate::{Endpoint, eventually, now_ms};

const REQUESTS: &str = "http_requests_total";
const TOLERANCE: f64 = 1e-3;
const SEND_INTERVAL: Duration = Duration::from_secs(5);
/// Of scrapes and of evaluations.
const INTERVAL_MS: i64 = 10_000;
const ERROR_BUDGET: f64 = 0.05;

/// Each `saturnctl` command, with the text of its file.
const CONFIGURATION: [(&str, &str); 3] = [
    (
        "tenant ingest --file",
        "aggregation: [{match: http_requests_total, without: [pod, instance], outputs: [total], \
         name: 'job:http_requests_total', interval: 10s, delay: 2s, keep_input: true}]",
    ),
    (
        "slo load",
        r#"{version: prometheus/v1, service: web, slos: [{name: errors, objective: 95, period: 2h, interval: 10s, sli: {events: {
            error_query: 'sum(rate(http_requests_total{code="500"}[{{.window}}]))',
            total_query: 'sum(rate(http_requests_total[{{.window}}]))'}}}]}"#,
    ),
    (
        "rules load",
        "groups: [{name: requests, interval: 10s, recompute: true, rules: [{record: requests, expr: sum(http_requests_total)}]}]",
    ),
];

pub(super) struct DerivedSeries {
    stop: oneshot::Receiver<()>,
    task: JoinHandle<Result<Vec<Sender>>>,
    /// Empty while they send.
    senders: Vec<Sender>,
}

fn senders(seed: u64) -> Vec<Sender> {
    let start_ms = now_ms();
    let workload = Workload { seed, scale: 0.02, times: start_ms..start_ms + 2 * HOUR_MS, history_days: 1 };
    let mut all = workload.series(|name| name == REQUESTS);
    for series in &mut all {
        series.interval_ms = INTERVAL_MS;
    }

    let second_half = all.split_off(all.len() / 2);
    let sender = |series| Sender { series, gap: 0..0, start_ms, sent_until_ms: start_ms, is_connected: true };
    vec![sender(all), sender(second_half)]
}

async fn send(
    mut senders: Vec<Sender>,
    endpoint: Endpoint,
    late: Range<i64>,
    mut running: oneshot::Sender<()>,
) -> Result<Vec<Sender>> {
    loop {
        let is_last = timeout(SEND_INTERVAL, running.closed()).await.is_ok();
        let now = now_ms();
        senders[0].is_connected = is_last || !late.contains(&now);
        for sender in &mut senders {
            if sender.is_connected {
                sender.send_until(std::slice::from_ref(&endpoint), now).await?;
            }
        }

        if is_last {
            return Ok(senders);
        }
    }
}

impl DerivedSeries {
    /// Stores the configuration, and starts the senders. The first is disconnected during `late`.
    pub(super) async fn start(
        deployment: &Deployment,
        tenant: &str,
        endpoint: Endpoint,
        seed: u64,
        late: Range<i64>,
    ) -> Result<Self> {
        let file = deployment.dir.join("derived.yml");
        for (command, text) in CONFIGURATION {
            std::fs::write(&file, text)?;
            let command = format!("{command} {} --tenant={tenant}", file.display());
            saturnctl_patiently(deployment.cluster(deployment.primary), 0, &command).await?;
        }
        eventually("all rules have been evaluated", LIMIT, async || {
            let rules = endpoint.data("/api/v1/rules", &[("exclude_alerts", "true")]).await?.to_string();
            Ok((rules.contains("saturn:aggregation") && !rules.contains("unknown")).then_some(()))
        })
        .await?;

        let (running, stop) = oneshot::channel();
        let task = tokio::spawn(send(senders(seed), endpoint, late, running));
        Ok(Self { stop, task, senders: Vec::new() })
    }

    /// Sends the remaining samples.
    pub(super) async fn stop(&mut self) -> Result<()> {
        self.stop.close();
        self.senders = (&mut self.task).await??;
        Ok(())
    }

    /// The number of requests with a code in the sent samples.
    fn sent(&self, code: &str) -> f64 {
        let of_sender = |sender: &Sender| {
            let series = sender.series.iter().filter(|series| series.label("code") == code);
            series.map(|series| sender.increase(series)).sum::<f64>()
        };
        self.senders.iter().map(of_sender).sum()
    }

    /// Compares the input and the derived series with a direct calculation.
    pub(super) async fn check_series(&self, endpoint: &Endpoint) -> Result<()> {
        let count = format!("sum(count_over_time({REQUESTS}[2h]))");
        let stored: usize = endpoint.query(&count, now_ms()).await?.complete()?.single()?.parse()?;
        let sent: usize = self.senders.iter().map(Sender::sent_floats).sum();
        ensure!(stored == sent, "{stored} of {sent} samples of {REQUESTS} are stored");

        for code in ["200", "500"] {
            let query = format!("sum(increase(job:{REQUESTS}{{code=\"{code}\"}}[2h] anchored))");
            let found = endpoint.query(&query, now_ms()).await?.complete()?.single()?.parse()?;
            check_near(&query, found, self.sent(code))?;
        }

        self.check_recorded(endpoint).await
    }

    /// Compares the SLO's error budget with a direct calculation.
    pub(super) async fn check_budget(&self, endpoint: &Endpoint) -> Result<()> {
        let slos = endpoint.data("/api/v1/slos", &[]).await?;
        let remaining =
            slos["slos"][0]["series"][0]["budgetRemaining"].as_f64().with_context(|| slos.to_string())?;
        let error_ratio = self.sent("500") / (self.sent("200") + self.sent("500"));
        check_near("the used error budget", 1.0 - remaining, error_ratio / ERROR_BUDGET)
    }

    async fn check_recorded(&self, endpoint: &Endpoint) -> Result<()> {
        let Sender { start_ms, sent_until_ms, .. } =
            *self.senders.first().context("the senders have failed")?;
        let recorded = endpoint.query("requests[2h]", sent_until_ms).await?.complete()?;
        let recorded = recorded.result[0]["values"].as_array().context("nothing is recorded")?;

        // Any evaluation gives the phase of the schedule.
        let first_ms = start_ms + (timestamp_ms(&recorded[0])? - start_ms).rem_euclid(INTERVAL_MS);
        let direct =
            endpoint.query_range(&format!("sum({REQUESTS})"), first_ms, sent_until_ms, INTERVAL_MS).await?;
        let direct = direct.result[0]["values"].as_array().context("no samples")?;

        for (recorded, direct) in recorded.iter().zip(direct) {
            let is_equal =
                timestamp_ms(recorded)? == timestamp_ms(direct)? && value(recorded)? == value(direct)?;
            ensure!(is_equal, "{recorded} is recorded instead of {direct}");
        }
        ensure!(
            recorded.len() == direct.len(),
            "{} of {} evaluations are recorded",
            recorded.len(),
            direct.len()
        );
        Ok(())
    }
}

fn check_near(what: &str, found: f64, expected: f64) -> Result<()> {
    ensure!((found - expected).abs() <= TOLERANCE * expected, "{what} is {found} instead of {expected}");
    Ok(())
}
