//! A tenant that uses everything which depends on shard leaders, and records what its users observe.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_model::{Fingerprint, Labels, TenantId};

use crate::alerting::{BACKFILL_AGE_MS, WebhookReceiver, configure, set_rules};
use crate::load::probe::{Client, PRESENT_SERIES, Probe, RequestKind, samples_of};
use crate::remote_write::Series;
use crate::{Cluster, Endpoint, eventually, now_ms};

const NAMESPACE: &str = "faults";
const RULE_INTERVAL: Duration = Duration::from_secs(1);
/// `evaluations` counts its own evaluations, and `Absent` must never fire.
const RULES: &str = "[{record: evaluations, expr: '(evaluations + 1) or vector(1)'}, \
    {alert: Signal, expr: 'last_over_time(signal[1h])'}, \
    {alert: Absent, expr: 'signal unless on () last_over_time(present[1h])'}]";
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

/// The configuration of [`Users`].
pub(crate) struct UsersOptions {
    /// The start of the tenant's name.
    pub(crate) prefix: String,
    /// For each shard, whether the tenant's state may be in it.
    pub(crate) shards: Vec<bool>,
    /// The nodes that have clients of their own. One more set of clients fails over between all nodes.
    pub(crate) pinned: Vec<usize>,
    pub(crate) pause: Duration,
}

impl UsersOptions {
    /// Finds a name whose state is in one of the chosen shards.
    fn name(&self, prefix: &str, fingerprint: impl Fn(&str) -> Result<Fingerprint>) -> Result<String> {
        ensure!(self.shards.contains(&true), "the node leads no shard");
        let count = u16::try_from(self.shards.len())?;
        let is_chosen =
            |name: &String| fingerprint(name).is_ok_and(|key| self.shards[usize::from(key.shard(count).0)]);
        (0..10_000)
            .map(|number| format!("{prefix}-{number}"))
            .find(is_chosen)
            .context("no name has such a shard")
    }

    fn sender_name(&self, tenant: &TenantId, kind: RequestKind, route: usize) -> Result<String> {
        self.name(&format!("client{route}"), |name| match kind {
            RequestKind::HaPair => Ok(Fingerprint::of(tenant, name)),
            _ => Ok(Fingerprint::of(tenant, Labels::from_pairs([("job", name)])?.as_encoded())),
        })
    }
}

/// The clients of one tenant.
pub(crate) struct Users {
    endpoint: Endpoint,
    probes: Vec<Probe>,
    signals: Probe,
    webhook: WebhookReceiver,
}

impl Users {
    /// Returns once every client has had a success.
    pub(crate) async fn start(cluster: &Cluster, options: &UsersOptions) -> Result<Self> {
        let tenant = options.name(&options.prefix, |name| Ok(Fingerprint::of(&TenantId::new(name)?, "")))?;
        let all: Vec<_> = (0..cluster.size()).map(|node| cluster.endpoint(node, &tenant)).collect();
        let endpoint = all[0].clone();
        let tenant = TenantId::new(&tenant)?;

        let sample = [(now_ms() - BACKFILL_AGE_MS, 1.0)];
        let present =
            |part: usize| Series::new(&[("__name__", "present"), ("part", &part.to_string())], &sample);
        endpoint.write(&(0..PRESENT_SERIES).map(present).collect::<Vec<_>>()).await?.check(204, "")?;

        let webhook = WebhookReceiver::start().await?;
        let group =
            options.name("group", |name| Ok(Fingerprint::of(&tenant, &format!("{NAMESPACE}\0{name}"))))?;
        configure(&endpoint, &webhook.config()).await?;
        set_rules(
            &endpoint,
            NAMESPACE,
            &format!("{{name: {group}, interval: {RULE_INTERVAL:?}, rules: {RULES}}}"),
        )
        .await?;

        let pinned = options.pinned.iter().map(|node| vec![all[*node].clone()]);
        let mut probes = Vec::new();
        for (route, targets) in pinned.chain([all.clone()]).enumerate() {
            for kind in KINDS {
                let name = options.sender_name(&tenant, kind, route)?;
                probes.push(Probe::start(Client {
                    kind,
                    name,
                    targets: targets.clone(),
                    pause: options.pause,
                }));
            }
        }
        let signals = Probe::start(Client {
            kind: RequestKind::Signal,
            name: String::new(),
            targets: all,
            pause: RULE_INTERVAL.max(options.pause),
        });

        let users = Self { endpoint, probes, signals, webhook };
        eventually("the clients work", LIMIT, async || users.check_progress(0).map(Some)).await?;
        Ok(users)
    }

    /// Fails unless every client has completed a request that it first sent after `since_ms`, and a sample of that
    /// time has caused a notification.
    pub(crate) fn check_progress(&self, since_ms: i64) -> Result<()> {
        let is_stalled =
            |probe: &&Probe| probe.successes().last().is_none_or(|last| last.first_sent_ms < since_ms);
        let mut stalled: Vec<_> =
            self.probes.iter().filter(is_stalled).map(|probe| describe(&probe.client)).collect();
        if !self.notification_delays(since_ms).iter().any(Option::is_some) {
            stalled.push("notifications".to_owned());
        }

        ensure!(stalled.is_empty(), "no progress: {}", stalled.join(", "));
        Ok(())
    }

    /// For each signal since `since_ms`, the time until its notification, if that has arrived.
    fn notification_delays(&self, since_ms: i64) -> Vec<Option<Duration>> {
        let received = self.webhook.received();
        let signals = self.signals.successes().into_iter().map(|success| success.first_sent_ms).enumerate();
        let delay = |(id, sent_ms): (usize, i64)| {
            let id = id.to_string();
            let alert = received.iter().find(|alert| alert.labels.get("id") == Some(&id))?;
            Some(Duration::from_millis(alert.at_ms.abs_diff(sent_ms)))
        };
        signals.filter(|(_, sent_ms)| *sent_ms >= since_ms).map(delay).collect()
    }

    /// Stops the clients, and returns their observations since `from_ms`.
    pub(crate) async fn finish(mut self, from_ms: i64) -> Result<Observed> {
        let mut observed = Observed::default();
        for probe in &self.probes {
            observed.add_wait(Observation::of(probe.client.kind), probe.longest_gap(from_ms));
        }
        for probe in [&mut self.signals].into_iter().chain(&mut self.probes) {
            let error = probe.finish().await.err();
            observed.wrong.extend(error.map(|error| format!("{}: {error:#}", describe(&probe.client))));
        }

        let all_delays = async || Ok(self.notification_delays(0).into_iter().collect::<Option<Vec<_>>>());
        for delay in eventually("all alerts are notified", LIMIT, all_delays).await? {
            observed.add_wait(Observation::Notifications, delay);
        }
        let is_false =
            |(alert, states): &(String, Vec<bool>)| !alert.starts_with("Signal") || *states != [true];
        let false_alert = self.webhook.transitions().into_iter().find(is_false);
        observed
            .wrong
            .extend(false_alert.map(|(alert, states)| format!("{alert} was notified as firing: {states:?}")));

        let evaluations = samples_of(&self.endpoint, "evaluations").await?;
        let next = |(time_ms, count): (i64, usize)| (time_ms + RULE_INTERVAL.as_millis() as i64, count + 1);
        observed.irregular_evaluations =
            evaluations.windows(2).filter(|pair| next(pair[0]) != pair[1]).count();

        self.endpoint.delete(&format!("/config/v1/rules/{NAMESPACE}")).await?.check(202, "")?;
        Ok(observed)
    }
}

fn describe(client: &Client) -> String {
    match client.targets.as_slice() {
        [only] => format!("{:?} through {}", client.kind, only.url()),
        _ => format!("{:?} with failover", client.kind),
    }
}
