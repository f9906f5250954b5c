//! A tenant that uses everything which depends on shard leaders, and records what its users observe.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use saturn_model::{Fingerprint, Labels, TenantId};

use crate::alerting::{BACKFILL_AGE_MS, WebhookReceiver, configure, set_rules};
use crate::load::probe::{Client, PRESENT_SERIES, Probe, RequestKind, samples_of};
use crate::remote_write::Series;
use crate::{Endpoint, eventually, now_ms};

const NAMESPACE: &str = "faults";
/// `evaluations` counts its own evaluations, and `Absent` must never fire.
const RULES: &str = "[{record: evaluations, expr: '(evaluations + 1) or vector(1)'}, \
    {alert: Signal, expr: 'last_over_time(signal[2h])'}, \
    {alert: Absent, expr: 'signal unless on () last_over_time(present[2h])'}]";
const LIMIT: Duration = Duration::from_secs(60);
const KINDS: [RequestKind; 7] = [
    RequestKind::Write,
    RequestKind::HaPair,
    RequestKind::Delta,
    RequestKind::Push,
    RequestKind::Selector,
    RequestKind::Aggregation,
    RequestKind::Listing,
];

/// Something that users wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Observation {
    /// Plain remote-write requests.
    Writes,
    /// Writes of HA pairs.
    HaPairs,
    /// OTLP deltas.
    Deltas,
    /// Pushgateway requests.
    Pushes,
    /// Selectors, aggregations and listings.
    Queries,
    /// The notification after a sample.
    Notifications,
}

impl Observation {
    fn of(kind: RequestKind) -> Self {
        match kind {
            RequestKind::Write => Self::Writes,
            RequestKind::HaPair => Self::HaPairs,
            RequestKind::Delta => Self::Deltas,
            RequestKind::Push => Self::Pushes,
            RequestKind::Selector | RequestKind::Aggregation | RequestKind::Listing => Self::Queries,
            RequestKind::Signal => Self::Notifications,
        }
    }
}

/// The observations of a tenant's users.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// The longest wait of each kind.
    pub waits: BTreeMap<Observation, Duration>,
    /// Lost or duplicated writes, incomplete results without a warning, and false notifications.
    pub wrong: Vec<String>,
    /// The number of places at which a rule evaluation is lost or repeated.
    pub irregular_evaluations: usize,
}

impl Observed {
    /// Records a wait, if it is the longest of its kind.
    pub fn add_wait(&mut self, observation: Observation, wait: Duration) {
        let longest = self.waits.entry(observation).or_default();
        *longest = wait.max(*longest);
    }
}

/// For each shard, whether the state of [`Users`] may be in it.
pub(crate) struct ChosenShards(pub(crate) Vec<bool>);

impl ChosenShards {
    pub(crate) fn any() -> Self {
        Self(vec![true])
    }

    /// Finds a name whose state is in one of the chosen shards.
    fn name(&self, prefix: &str, fingerprint: impl Fn(&str) -> Result<Fingerprint>) -> Result<String> {
        ensure!(self.0.contains(&true), "the node leads no shard");
        let count = u16::try_from(self.0.len())?;
        let is_chosen =
            |name: &String| fingerprint(name).is_ok_and(|key| self.0[usize::from(key.shard(count).0)]);
        (0..10_000)
            .map(|number| format!("{prefix}-{number}"))
            .find(is_chosen)
            .context("no name has such a shard")
    }

    pub(crate) fn tenant_name(&self, prefix: &str) -> Result<String> {
        self.name(prefix, |name| Ok(Fingerprint::of(&TenantId::new(name)?, "")))
    }

    fn sender_name(&self, tenant: &TenantId, kind: RequestKind, route: usize) -> Result<String> {
        self.name(&format!("client{route}"), |name| match kind {
            RequestKind::HaPair => Ok(Fingerprint::of(tenant, name)),
            _ => Ok(Fingerprint::of(tenant, Labels::from_pairs([("job", name)])?.as_encoded())),
        })
    }
}

/// The configuration of [`Users`].
pub(crate) struct UsersOptions {
    pub(crate) tenant: String,
    /// A client of the tenant for each node.
    pub(crate) nodes: Vec<Endpoint>,
    pub(crate) shards: ChosenShards,
    /// The nodes that have clients of their own. One more set of clients fails over between all nodes.
    pub(crate) pinned: Vec<usize>,
    pub(crate) pause: Duration,
    /// Also the shortest time between two alerts.
    pub(crate) rule_interval: Duration,
    pub(crate) webhook: WebhookReceiver,
}

/// The clients of one tenant.
pub(crate) struct Users {
    /// The targets of the clients that fail over.
    nodes: Arc<Mutex<Vec<Endpoint>>>,
    probes: Vec<Probe>,
    signals: Probe,
    /// The number of signals whose notifications were checked.
    checked_signals: usize,
    rule_interval: Duration,
    webhook: WebhookReceiver,
}

impl Users {
    /// Returns once every client has had a success.
    pub(crate) async fn start(options: UsersOptions) -> Result<Self> {
        let UsersOptions { tenant, nodes, shards, pinned, pause, rule_interval, webhook } = options;
        let tenant = TenantId::new(&tenant)?;

        let sample = [(now_ms() - BACKFILL_AGE_MS, 1.0)];
        let present =
            |part: usize| Series::new(&[("__name__", "present"), ("part", &part.to_string())], &sample);
        nodes[0].write(&(0..PRESENT_SERIES).map(present).collect::<Vec<_>>()).await?.check(204, "")?;

        let group =
            shards.name("group", |name| Ok(Fingerprint::of(&tenant, &format!("{NAMESPACE}\0{name}"))))?;
        configure(&nodes[0], &webhook.config()).await?;
        set_rules(
            &nodes[0],
            NAMESPACE,
            &format!("{{name: {group}, interval: {rule_interval:?}, rules: {RULES}}}"),
        )
        .await?;

        let pinned =
            Vec::from_iter(pinned.iter().map(|node| Arc::new(Mutex::new(vec![nodes[*node].clone()]))));
        let nodes = Arc::new(Mutex::new(nodes));
        let mut probes = Vec::new();
        for (route, targets) in pinned.iter().chain([&nodes]).enumerate() {
            for kind in KINDS {
                let name = shards.sender_name(&tenant, kind, route)?;
                probes.push(Probe::start(Client { kind, name, targets: Arc::clone(targets), pause }));
            }
        }
        let signals = Probe::start(Client {
            kind: RequestKind::Signal,
            name: String::new(),
            targets: Arc::clone(&nodes),
            pause: rule_interval.max(pause),
        });

        let users = Self { nodes, probes, signals, checked_signals: 0, rule_interval, webhook };
        eventually("the clients work", LIMIT, async || users.check_progress(0).map(Some)).await?;
        Ok(users)
    }

    /// Sends the clients that fail over to other nodes.
    pub(crate) fn redirect(&self, nodes: Vec<Endpoint>) {
        *self.nodes.lock() = nodes;
    }

    /// Fails unless every client has completed a request that it first sent after `since_ms`, and a sample of that
    /// time has caused a notification.
    pub(crate) fn check_progress(&self, since_ms: i64) -> Result<()> {
        let is_stalled =
            |probe: &&Probe| probe.successes().last().is_none_or(|last| last.first_sent_ms < since_ms);
        let mut stalled: Vec<_> =
            self.probes.iter().filter(is_stalled).map(|probe| describe(&probe.client)).collect();

        let signals = self.signals.successes();
        let mut recent = (0..signals.len()).filter(|id| signals[*id].first_sent_ms >= since_ms);
        if !recent.any(|id| self.notified_ms(id).is_some()) {
            stalled.push("notifications".to_owned());
        }
        ensure!(stalled.is_empty(), "no progress: {}", stalled.join(", "));
        Ok(())
    }

    /// The time of the notification for a signal, if that has arrived.
    fn notified_ms(&self, id: usize) -> Option<i64> {
        self.webhook.first_arrival_ms("id", &id.to_string())
    }

    /// Returns the waits since `from_ms`, and checks everything so far. The clients continue.
    pub(crate) async fn observe(&mut self, from_ms: i64) -> Observed {
        let mut observed = self.waits(from_ms);
        self.check_results(&mut observed).await;
        observed
    }

    fn waits(&self, from_ms: i64) -> Observed {
        let mut observed = Observed::default();
        for probe in &self.probes {
            observed.add_wait(Observation::of(probe.client.kind), probe.longest_gap(from_ms));
        }
        observed
    }

    async fn check_results(&mut self, observed: &mut Observed) {
        for probe in self.probes.iter().chain([&self.signals]) {
            let error = probe.check().await.err();
            observed.wrong.extend(error.map(|error| format!("{}: {error:#}", describe(&probe.client))));
        }

        let started = Instant::now();
        let signals = self.signals.successes();
        for (id, signal) in signals.iter().enumerate().skip(self.checked_signals) {
            let limit = LIMIT.saturating_sub(started.elapsed());
            let notified = eventually("the alert is notified", limit, async || Ok(self.notified_ms(id)));
            match notified.await {
                Ok(at_ms) => {
                    let delay = Duration::from_millis(at_ms.abs_diff(signal.first_sent_ms));
                    observed.add_wait(Observation::Notifications, delay);
                }
                Err(_) => observed.wrong.push(format!("the alert of signal {id} was not notified")),
            }
        }
        self.checked_signals = signals.len();

        let is_false =
            |(alert, states): &(String, Vec<bool>)| !alert.starts_with("Signal") || *states != [true];
        let false_alert = self.webhook.transitions().into_iter().find(is_false);
        observed
            .wrong
            .extend(false_alert.map(|(alert, states)| format!("{alert} was notified as firing: {states:?}")));
    }

    /// Stops the clients, and returns their observations since `from_ms`.
    pub(crate) async fn finish(mut self, from_ms: i64) -> Result<Observed> {
        let mut observed = self.waits(from_ms);
        for probe in [&mut self.signals].into_iter().chain(&mut self.probes) {
            let error = probe.stop().await.err();
            observed.wrong.extend(error.map(|error| format!("{}: {error:#}", describe(&probe.client))));
        }
        self.check_results(&mut observed).await;

        let endpoint = self.nodes.lock()[0].clone();
        let evaluations = samples_of(&endpoint, "evaluations").await?;
        let next =
            |(time_ms, count): (i64, usize)| (time_ms + self.rule_interval.as_millis() as i64, count + 1);
        observed.irregular_evaluations =
            evaluations.windows(2).filter(|pair| next(pair[0]) != pair[1]).count();

        endpoint.delete(&format!("/config/v1/rules/{NAMESPACE}")).await?.check(202, "")?;
        Ok(observed)
    }
}

fn describe(client: &Client) -> String {
    match client.targets.lock().as_slice() {
        [only] => format!("{:?} through {}", client.kind, only.url()),
        _ => format!("{:?} with failover", client.kind),
    }
}
