//! All clients of the drill, and their checks.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::agents::Agents;
use super::deployment::{Deployment, LIMIT, Region, saturnctl};
use super::derived::DerivedSeries;
use super::history::ImportedHistory;
use super::prometheus_pair::PrometheusPair;
use crate::alerting::WebhookReceiver;
use crate::load::history::WRITER_METRIC;
use crate::load::users::{ChosenShards, Users, UsersOptions};
use crate::scenarios::Observed;
use crate::servers::load_balancer::LoadBalancer;
use crate::workload::TENANTS;
use crate::{
    Endpoint, History, Reader, WideAreaNetwork, WriteOutcome, Writer, WriterOptions, eventually, now_ms,
};

/// The tenant of the Prometheus pair, the agents, the traceable writes and the import.
const PLATFORM: &str = TENANTS[0];
/// The tenant with an SLO, an aggregate and a recording rule.
const PAYMENTS: &str = TENANTS[1];

const USER_PAUSE: Duration = Duration::from_millis(300);
const RULE_INTERVAL: Duration = Duration::from_secs(5);
const WRITE_PAUSE: Duration = Duration::from_millis(500);
const READ_PAUSE: Duration = Duration::from_secs(2);
const HEALTH_INTERVAL: Duration = Duration::from_secs(1);

/// A tenant's load balancer, which sends connections to the ready nodes of its primary.
struct Ingress {
    balancer: LoadBalancer,
    nodes: Arc<Mutex<Vec<(SocketAddr, Endpoint)>>>,
}

impl Ingress {
    async fn start(deployment: &Deployment) -> Result<Self> {
        let balancer = LoadBalancer::start(Ipv4Addr::LOCALHOST, Vec::new()).await?;
        let ingress = Self { balancer: balancer.clone(), nodes: Arc::default() };
        ingress.switch_to(deployment, deployment.primary)?;

        let nodes = Arc::clone(&ingress.nodes);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(HEALTH_INTERVAL).await;
                let checked = nodes.lock().clone();
                let mut ready = Vec::new();
                for (address, node) in checked {
                    let response = timeout(HEALTH_INTERVAL, node.get("/-/ready", &[])).await;
                    ready.extend(
                        matches!(response, Ok(Ok(response)) if response.status == 200).then_some(address),
                    );
                }

                // The region may have changed meanwhile.
                let current = nodes.lock();
                if !ready.is_empty() && current.iter().any(|(address, _)| ready.contains(address)) {
                    balancer.set_backends(ready);
                }
            }
        });
        Ok(ingress)
    }

    fn switch_to(&self, deployment: &Deployment, region: Region) -> Result<()> {
        let cluster = deployment.cluster(region);
        let node =
            |index| anyhow::Ok((cluster.http_address(index).parse()?, cluster.client(&cluster.url(index))));
        let mut nodes = self.nodes.lock();
        *nodes = (0..cluster.size()).map(node).collect::<Result<_>>()?;
        self.balancer.set_backends(nodes.iter().map(|(address, _)| *address).collect());
        Ok(())
    }

    fn client(&self, deployment: &Deployment, tenant: &str) -> Endpoint {
        deployment.client(&format!("https://{}", self.balancer.address), tenant)
    }
}

/// Writes whose samples are checked one by one. Each step has its own writer and reader.
struct TracedWrites {
    endpoint: Endpoint,
    running: Option<(Writer, Reader)>,
    histories: Vec<History>,
    /// Some times, with the number of samples that were acknowledged before each.
    progress: BTreeMap<i64, usize>,
}

impl TracedWrites {
    fn acked(&self) -> usize {
        let earlier: usize = self.histories.iter().map(|history| history.count(WriteOutcome::Acked)).sum();
        earlier + self.running.as_ref().map_or(0, |(writer, _)| writer.acked())
    }

    fn start(&mut self) {
        let earlier = self.acked();
        let targets = vec![self.endpoint.clone()];
        let number = self.histories.len() as u32;
        let writer = Writer::start(WriterOptions {
            number,
            lanes: 20,
            targets: targets.clone(),
            retries: 40,
            pause: WRITE_PAUSE,
        });

        let counter = writer.counter();
        self.running = Some((writer, Reader::with_pause(targets, move || earlier + counter(), READ_PAUSE)));
    }

    async fn stop_and_check(&mut self) -> Result<()> {
        let (writer, reader) = self.running.take().context("no writer runs")?;
        let history = writer.stop().await?;
        self.histories.push(history.clone());

        let complete_results = reader.stop().await;
        history.check(&self.endpoint).await?;
        ensure!(complete_results? > 0, "the reader got no complete result");
        Ok(())
    }
}

pub(super) struct Clients {
    seed: u64,
    ingresses: BTreeMap<&'static str, Ingress>,
    users: BTreeMap<&'static str, Users>,
    writes: TracedWrites,
    pair: PrometheusPair,
    pub(super) agents: Agents,
    pub(super) history: ImportedHistory,
    /// The last release does not recompute them after late samples, so they begin after the upgrade.
    derived: Option<DerivedSeries>,
}

impl Clients {
    pub(super) async fn start(deployment: &Deployment, seed: u64) -> Result<Self> {
        let mut ingresses = BTreeMap::new();
        let mut users = BTreeMap::new();
        for tenant in TENANTS {
            let options = UsersOptions {
                tenant: tenant.to_owned(),
                nodes: deployment.nodes(deployment.primary, tenant),
                shards: ChosenShards::any(),
                pinned: Vec::new(),
                pause: USER_PAUSE,
                rule_interval: RULE_INTERVAL,
                webhook: WebhookReceiver::start_at(WideAreaNetwork::TEST_ADDRESS).await?,
            };
            users.insert(tenant, Users::start(options).await?);
            ingresses.insert(tenant, Ingress::start(deployment).await?);
        }

        let ingress = &ingresses[PLATFORM];
        let endpoint = ingress.client(deployment, PLATFORM);
        let mut writes =
            TracedWrites { endpoint, running: None, histories: Vec::new(), progress: BTreeMap::new() };
        writes.start();

        Ok(Self {
            seed,
            pair: PrometheusPair::start(deployment, PLATFORM, ingress.balancer.address, seed).await?,
            agents: Agents::start(deployment, PLATFORM)?,
            history: ImportedHistory::new(PLATFORM, seed),
            derived: None,
            ingresses,
            users,
            writes,
        })
    }

    /// Begins the derived series, and disconnects one of their senders and one Prometheus during `late`.
    pub(super) async fn begin_backlogs(&mut self, deployment: &Deployment, late: Range<i64>) -> Result<()> {
        let endpoint = self.ingresses[PAYMENTS].client(deployment, PAYMENTS);
        self.derived =
            Some(DerivedSeries::start(deployment, PAYMENTS, endpoint, self.seed, late.clone()).await?);
        self.pair.delay_one(late);
        Ok(())
    }

    /// Sends a tenant's clients to another region. The agents find it themselves.
    pub(super) fn redirect(&self, deployment: &Deployment, tenant: &str, region: Region) -> Result<()> {
        self.users[tenant].redirect(deployment.nodes(region, tenant));
        self.ingresses[tenant].switch_to(deployment, region)
    }

    /// Fails if the standby lacks samples from before its reported lag.
    pub(super) async fn check_standby(&mut self, deployment: &Deployment) -> Result<()> {
        let acked = self.writes.acked();
        self.writes.progress.insert(now_ms(), acked);

        let Some(until_ms) = deployment.replicated_until_ms(PLATFORM).await? else { return Ok(()) };
        let Some((&time_ms, &expected)) = self.writes.progress.range(..until_ms).next_back() else {
            return Ok(());
        };

        // Later samples are not counted, because they would hide missing ones.
        let standby = deployment.operator(deployment.primary.other(), PLATFORM)?;
        let count = format!("sum(count_over_time({WRITER_METRIC}[2h])) or vector(0)");
        let found: usize = standby.query(&count, time_ms).await?.single()?.parse()?;
        ensure!(found >= expected, "the standby has {found} of the {expected} samples from before its lag");
        Ok(())
    }

    /// Returns what the users of both tenants have observed since `from_ms`.
    pub(super) async fn observe(&mut self, from_ms: i64) -> Observed {
        let mut all = Observed::default();
        for (tenant, users) in &mut self.users {
            add(&mut all, tenant, users.observe(from_ms).await);
        }

        let checks = [self.writes.stop_and_check().await, self.pair.check_delivery()];
        self.writes.start();
        all.wrong.extend(describe(PLATFORM, checks));
        all
    }

    /// Stops the clients, and returns everything that is missing or wrong in any copy of their data.
    pub(super) async fn finish(mut self, deployment: &Deployment) -> Result<Vec<String>> {
        // The last step has just started a new writer and reader.
        tokio::time::sleep(2 * READ_PAUSE).await;

        let mut all = Observed::default();
        let end_ms = now_ms();
        let mut derived = self.derived.take().context("there are no derived series")?;
        let stopped = [self.writes.stop_and_check().await, derived.stop().await];
        all.wrong.extend(describe("the last writes", stopped));
        for (tenant, users) in std::mem::take(&mut self.users) {
            add(&mut all, tenant, users.finish(end_ms).await?);
        }

        let primary = deployment.operator(deployment.primary, PLATFORM)?;
        let payments = deployment.operator(deployment.primary, PAYMENTS)?;
        let backlogs = eventually("the backlogs have arrived", LIMIT, async || {
            self.pair.check(&primary, end_ms).await?;
            self.agents.check(&primary, end_ms).await?;
            derived.check_series(&payments).await?;
            derived.check_budget(&payments).await.map(Some)
        });
        all.wrong.extend(describe("the primary", [backlogs.await, self.agents.check_fleet(&primary).await]));

        deployment.wait_until_replicated().await?;
        let restored = deployment.restore_elsewhere().await?;
        let standby = deployment.operator(deployment.primary.other(), PLATFORM)?;
        for (name, copy) in [
            ("the primary", primary),
            ("the standby", standby),
            ("a restore", restored.endpoint(0, PLATFORM)),
        ] {
            all.wrong.extend(describe(name, self.check_samples(&copy, end_ms).await));
        }
        let standby = deployment.operator(deployment.primary.other(), PAYMENTS)?;
        for (name, copy) in [("the standby", standby), ("a restore", restored.endpoint(0, PAYMENTS))] {
            all.wrong.extend(describe(name, [derived.check_series(&copy).await]));
        }
        restored.finish().await?;
        Ok(all.wrong)
    }

    async fn check_samples(&self, endpoint: &Endpoint, end_ms: i64) -> Vec<Result<()>> {
        let mut checks = vec![
            self.pair.check(endpoint, end_ms).await,
            self.agents.check(endpoint, end_ms).await,
            self.history.check(endpoint).await,
        ];
        for history in &self.writes.histories {
            checks.push(history.check(endpoint).await);
        }
        checks
    }

    pub(super) async fn delete_one_sample(&self, deployment: &Deployment) -> Result<()> {
        let operator = deployment.operator(deployment.primary, PLATFORM)?;
        let series = format!("{WRITER_METRIC}{{lane=\"0\"}}");
        let time = operator.query(&format!("timestamp({series})"), now_ms()).await?.single()?.to_owned();

        let form = [("match[]", series), ("start", time.clone()), ("end", time)];
        operator.post_form("/api/v1/admin/tsdb/delete_series", &form).await?.check(204, "")
    }

    pub(super) async fn silence_one_alert(&self, deployment: &Deployment) -> Result<()> {
        let signals = self.writes.endpoint.query("count(signal)", now_ms()).await?;
        let future_id = signals.single()?.parse::<usize>()? + 1;
        let silence = format!(
            "alerts silence add id={future_id} --for=2h --comment=planted --author=drill --tenant={PLATFORM}"
        );
        saturnctl(deployment.cluster(deployment.primary), 0, &silence).await.map(drop)
    }
}

fn add(all: &mut Observed, tenant: &str, observed: Observed) {
    for (observation, wait) in observed.waits {
        all.add_wait(observation, wait);
    }
    all.wrong.extend(observed.wrong.iter().map(|text| format!("{tenant}: {text}")));
}

fn describe(subject: &str, checks: impl IntoIterator<Item = Result<()>>) -> impl Iterator<Item = String> {
    checks.into_iter().filter_map(Result::err).map(move |error| format!("{subject}: {error:#}"))
}
