//! Kills the shard leaders that evaluate rules and send notifications at every failpoint. No alert transition
//! may be lost, and a repeated notification must have the same idempotency key. Without a quorum, no
//! notification is sent.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::placement::shard_leaders;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually, latency, now_ms};
use saturn_model::{Fingerprint, TenantId};
use saturn_ring::failpoints::ALERTING_FAILPOINTS;

use super::{WebhookReceiver, configure, set_rules, signal};

const TENANT: &str = "team";
const SHARDS: u16 = 4;
/// Two cores can evaluate this many rules per second on three nodes, with time to spare for other work.
const GROUPS: usize = 50;
const LIMIT: Duration = Duration::from_secs(60);

// The binaries are built together with this test, and so with its features.
const _: () = assert!(fail::has_failpoints());

struct FailoverTest {
    cluster: Cluster,
    webhook: WebhookReceiver,
    shards: u16,
    groups: usize,
    /// Number of state changes of each alert so far.
    changes: usize,
}

impl FailoverTest {
    async fn start(shards: u16, groups: usize, interval: &str) -> Result<Self> {
        let extra_args =
            vec![format!("--cluster.shards={shards}"), "--cluster.replication-factor=3".to_owned()];
        let options = ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() };
        let mut cluster = Cluster::start_with(options).await?;
        cluster.tolerate(LogTolerance::Warnings);
        let webhook = WebhookReceiver::start().await?;
        let endpoint = cluster.endpoint(0, TENANT);
        configure(&endpoint, &webhook.config()).await?;
        for id in 0..groups {
            let rule = format!("{{alert: Signal, expr: 'signal{{id=\"{id}\"}} > 0'}}");
            set_rules(&endpoint, "ns", &format!("{{name: g{id}, interval: {interval}, rules: [{rule}]}}"))
                .await?;
        }
        Ok(Self { cluster, webhook, shards, groups, changes: 0 })
    }

    /// Restarts the node that sends notifications, so that it dies at a failpoint.
    async fn arm_failpoint(&mut self, failpoint: &str) -> Result<usize> {
        let store_shard = Fingerprint::of(&TenantId::new(TENANT)?, "").shard(self.shards).0;
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            let leaders = async |ask: usize| {
                eventually("all groups have leaders", LIMIT, async || {
                    let leaders = shard_leaders(&self.cluster, ask).await?;
                    Ok((leaders.len() == usize::from(self.shards)).then_some(leaders))
                })
                .await
            };
            let leader = leaders(0).await?[usize::from(store_shard)];
            self.cluster.kill9(leader)?;
            self.cluster.start_with_failpoint(leader, failpoint).await?;
            // A leader that restarts before its failure is detected becomes leader again.
            let others = (leader + 1) % self.cluster.size();
            let leaders = eventually("all groups have leaders", LIMIT, async || {
                let leaders = shard_leaders(&self.cluster, others).await?;
                Ok((leaders.len() == usize::from(self.shards)).then_some(leaders))
            });
            if leaders.await?[usize::from(store_shard)] == leader {
                return Ok(leader);
            }
            self.cluster.kill9(leader)?;
            self.cluster.restart(leader).await?;
        }
        bail!("no node leads that led before it was started anew")
    }

    /// Makes all alerts fire or resolves them all, by writing through the live node `through`.
    async fn change(&mut self, through: usize) -> Result<()> {
        let value = if self.changes.is_multiple_of(2) { 1.0 } else { 0.0 };
        self.changes += 1;
        let endpoint = self.cluster.endpoint(through, TENANT);
        eventually("the signals are written", LIMIT, async || {
            signal(&endpoint, 0..self.groups, value).await.map(Some)
        })
        .await
    }

    /// Waits until every state change of every alert has been notified, in order.
    async fn wait_all_notified(&self) -> Result<()> {
        let wanted: Vec<bool> = (0..self.changes).map(|change| change.is_multiple_of(2)).collect();
        eventually("every transition is reported", LIMIT, async || {
            let transitions = self.webhook.transitions();
            let wrong = transitions.iter().find(|(_, received)| **received != wanted);
            ensure!(
                wrong.is_none() && transitions.len() == self.groups,
                "{} alerts, {wrong:?}",
                transitions.len()
            );
            Ok(Some(()))
        })
        .await
    }
}

#[tokio::test]
async fn no_transition_is_lost_when_leaders_die() -> Result<()> {
    let mut test = FailoverTest::start(SHARDS, GROUPS, "1s").await?;
    test.change(0).await?;
    test.wait_all_notified().await?;
    for failpoint in ALERTING_FAILPOINTS {
        let doomed = test.arm_failpoint(failpoint).await.with_context(|| format!("at {failpoint:?}"))?;
        test.change((doomed + 1) % 3).await?;
        eventually(&format!("a node dies at {failpoint:?}"), LIMIT, async || {
            Ok(test.cluster.has_died(doomed, failpoint)?.then_some(()))
        })
        .await?;
        test.wait_all_notified().await.with_context(|| format!("after the death at {failpoint:?}"))?;
        test.cluster.restart(doomed).await?;
    }
    test.cluster.finish().await
}

/// The group has an interval of 30 s. The new leader must send the alerts that the old leader stored without
/// waiting for the next evaluation.
#[tokio::test]
async fn new_leader_sends_stored_alerts_immediately() -> Result<()> {
    let failpoint = "rules: committed";
    let mut test = FailoverTest::start(1, 1, "30s").await?;
    let doomed = test.arm_failpoint(failpoint).await?;
    test.change((doomed + 1) % 3).await?;
    eventually("the owner dies after it has stored the alert", LIMIT, async || {
        Ok(test.cluster.has_died(doomed, failpoint)?.then_some(()))
    })
    .await?;
    let died = Instant::now();
    // The next evaluation resolves the alert, so only the stored one can be notified as firing.
    test.change((doomed + 1) % 3).await?;
    eventually("the stored alert is notified", LIMIT, async || {
        Ok(test.webhook.received().iter().any(|received| received.is_firing).then_some(()))
    })
    .await?;
    latency::report("a stored alert after a failover", died.elapsed());
    test.cluster.finish().await
}

#[tokio::test]
async fn new_group_misses_no_evaluation_if_its_leader_dies_before_the_first() -> Result<()> {
    const INTERVAL_MS: i64 = 5_000;
    let mut cluster = Cluster::start(1).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let endpoint = cluster.endpoint(0, TENANT);
    set_rules(&endpoint, "ns", "{name: g, interval: 5s, rules: [{record: one, expr: vector(1)}]}").await?;
    let saved_ms = now_ms();
    cluster.kill9(0)?;
    tokio::time::sleep(Duration::from_millis(INTERVAL_MS.unsigned_abs())).await;
    cluster.restart(0).await?;
    eventually("the evaluation during the outage is recorded", LIMIT, async || {
        Ok((!endpoint.query("one", saved_ms + INTERVAL_MS).await?.is_empty()).then_some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn minority_sends_no_notifications() -> Result<()> {
    // With one shard, one node evaluates the rule and notifies.
    let mut test = FailoverTest::start(1, GROUPS, "1s").await?;
    let endpoint = test.cluster.endpoint(0, TENANT);
    let rule = "{alert: Late, expr: 'late > 0', for: 8s}";
    set_rules(&endpoint, "ns", &format!("{{name: g0, interval: 1s, rules: [{rule}]}}")).await?;
    // The replaced rule may run once more, and would fire on `signal`.
    endpoint.write(&[Series::new(&[("__name__", "late")], &[(now_ms(), 1.0)])]).await?.check(204, "")?;
    eventually("the alert is pending", LIMIT, async || {
        let alerts = endpoint.data("/api/v1/alerts", &[]).await?;
        Ok(alerts.to_string().contains("pending").then_some(()))
    })
    .await?;
    // The leader stays up. It has the pending alert, but must not send it without a quorum.
    let leader = *shard_leaders(&test.cluster, 0).await?.first().context("the shard has no leader")?;
    for follower in (0..3).filter(|node| *node != leader) {
        test.cluster.kill9(follower)?;
    }
    tokio::time::sleep(Duration::from_secs(20)).await;
    ensure!(test.webhook.received().is_empty(), "{:?}", test.webhook.received());
    test.cluster.restart_all().await?;
    eventually("the majority notifies", LIMIT, async || {
        Ok(test
            .webhook
            .received()
            .iter()
            .any(|received| received.labels["alertname"] == "Late")
            .then_some(()))
    })
    .await?;
    test.cluster.finish().await
}

mod exclusive {
    use super::*;

    /// A restarted node leads no shards. It takes over rules if the other nodes are overloaded.
    #[tokio::test]
    async fn overloaded_nodes_hand_over_rules() -> Result<()> {
        let extra_args =
            [format!("--cluster.shards={}", 4 * SHARDS), "--alerting.max-concurrent-groups=1".to_owned()];
        let intervals = vec![("rule_balancing", Duration::from_secs(3))];
        let options = ClusterOptions {
            nodes: 3,
            extra_args: extra_args.into(),
            intervals,
            ..ClusterOptions::default()
        };
        let mut cluster = Cluster::start_with(options).await?;
        cluster.tolerate(LogTolerance::Warnings);
        // Number of shards led by the node that will be restarted. It is unknown while any shard has no
        // leader.
        let led = async |cluster: &Cluster| {
            let leaders = shard_leaders(cluster, 0).await?;
            let are_all_known = leaders.len() == usize::from(4 * SHARDS);
            Ok::<_, anyhow::Error>(
                are_all_known.then(|| leaders.iter().filter(|leader| **leader == 1).count()),
            )
        };
        eventually("all groups have leaders", LIMIT, async || led(&cluster).await).await?;
        cluster.kill9(1)?;
        eventually("the others lead all groups", LIMIT, async || {
            Ok(led(&cluster).await?.filter(|led| *led == 0))
        })
        .await?;
        cluster.restart(1).await?;
        let endpoint = cluster.endpoint(0, TENANT);
        // Create twice as much work as two nodes can do, whatever the speed of the machine.
        let query = "count_over_time(vector(1)[1h:10ms])";
        let began = Instant::now();
        for _ in 0..10 {
            endpoint.data("/api/v1/query", &[("query", query)]).await?;
        }
        let groups = (10.0 * 4.0 / began.elapsed().as_secs_f64()) as usize;
        // Checked before the first group exists, because the handover can begin before the last one does.
        ensure!(led(&cluster).await? == Some(0), "the restarted node leads a shard without an overload");
        for group in 0..groups {
            let rule = format!("{{record: 'x:count', expr: '{query}'}}");
            set_rules(&endpoint, "ns", &format!("{{name: g{group}, interval: 1s, rules: [{rule}]}}")).await?;
        }
        eventually("the node has taken over rules", 2 * LIMIT, async || {
            Ok(led(&cluster).await?.filter(|led| *led > 0))
        })
        .await?;
        cluster.finish().await
    }
}
