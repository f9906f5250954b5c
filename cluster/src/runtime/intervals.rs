//! The periods of a node's background work. Test builds can shorten them, so that black-box tests do not wait for minutes.
//!
//! Gossip and Raft timeouts are not among them: tests must meet those as they are in production.

use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

/// Environment variable with milliseconds by name, such as `maintenance=500,archive=1000`.
const VARIABLE: &str = "SATURN_TEST_INTERVALS";

static CURRENT: OnceLock<Intervals> = OnceLock::new();

/// The periods of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intervals {
    /// Between two rounds of retention and compaction.
    pub maintenance: Duration,
    /// Between two rounds of uploads to the archive.
    pub archive: Duration,
    /// Between two rounds that read back an object of each shard.
    pub archive_scrub: Duration,
    /// After this time, an attempt to fill missing ranges ends with the part in progress, so that queries can use what
    /// is filled.
    pub healing_commit: Duration,
    /// The time within which a write ends, including its background part. Younger samples may not have reached all nodes
    /// yet.
    pub write_settle: Duration,
    /// Between two records of the tenants' usage.
    pub usage: Duration,
    /// A node that has not heard from a majority for this long rejects administration with API keys.
    pub key_cut_off: Duration,
    /// Between two checks whether a node should hand rule groups to other nodes.
    pub rule_balancing: Duration,
    /// The demo's shop fails by itself after this time.
    pub demo_failure: Duration,
    /// The demo restarts a killed node after this time.
    pub demo_restart: Duration,
    /// Between a node's registration and the moment that it serves. Tests widen this gap.
    pub serving_delay: Duration,
    /// Added shards start this much earlier, so that tests need not wait for midnight.
    pub shards_backdating: Duration,
    /// Between two checks of another region, and two exchanges of a replicated tenant's state.
    pub region_poll: Duration,
    /// Between two rounds in which a shard sends its new samples to a standby.
    pub replication: Duration,
    /// The queries of a standby warn about its latest samples once its lag exceeds this.
    pub standby_lag: Duration,
    /// A planned failover rolls back after this time.
    pub handover: Duration,
    /// After a failover, firing alerts do not resolve for this long.
    pub failover_hold: Duration,
    /// A node that has had no quorum for this long notifies the operator.
    pub quorum_loss: Duration,
    /// Between two rounds of new handshakes with peers and regions.
    pub credentials: Duration,
}

impl Intervals {
    const PRODUCTION: Self = Self {
        maintenance: Duration::from_secs(60),
        archive: Duration::from_secs(60),
        archive_scrub: Duration::from_secs(86_400),
        healing_commit: Duration::from_secs(10),
        write_settle: Duration::from_secs(12),
        usage: Duration::from_secs(60),
        key_cut_off: Duration::from_secs(60),
        rule_balancing: Duration::from_secs(30),
        demo_failure: Duration::from_secs(60),
        demo_restart: Duration::from_secs(30),
        serving_delay: Duration::ZERO,
        shards_backdating: Duration::ZERO,
        region_poll: Duration::from_secs(5),
        replication: Duration::from_secs(20),
        standby_lag: Duration::from_secs(60),
        handover: Duration::from_secs(60),
        failover_hold: Duration::from_secs(300),
        quorum_loss: Duration::from_secs(120),
        credentials: Duration::from_secs(20),
    };

    /// The intervals of this process.
    pub fn get() -> &'static Self {
        CURRENT.get().unwrap_or(&Self::PRODUCTION)
    }

    /// Applies the intervals that the environment names, if any. Call it once, before background work starts.
    ///
    /// # Errors
    /// If they are malformed, or if this binary was not built with the tests.
    pub fn load() -> anyhow::Result<()> {
        let Ok(text) = std::env::var(VARIABLE) else { return Ok(()) };
        ensure!(fail::has_failpoints(), "{VARIABLE} is set, but only test builds can change their intervals");
        let intervals = Self::parse(&text).context(VARIABLE)?;
        CURRENT.get_or_init(|| intervals);
        Ok(())
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let mut intervals = Self::PRODUCTION;
        for entry in text.split(',') {
            let (name, ms) =
                entry.split_once('=').with_context(|| format!("{entry:?} is not NAME=MILLISECONDS"))?;
            let interval = match name {
                "maintenance" => &mut intervals.maintenance,
                "archive" => &mut intervals.archive,
                "archive_scrub" => &mut intervals.archive_scrub,
                "healing_commit" => &mut intervals.healing_commit,
                "write_settle" => &mut intervals.write_settle,
                "shards_backdating" => &mut intervals.shards_backdating,
                "region_poll" => &mut intervals.region_poll,
                "replication" => &mut intervals.replication,
                "standby_lag" => &mut intervals.standby_lag,
                "handover" => &mut intervals.handover,
                "failover_hold" => &mut intervals.failover_hold,
                "quorum_loss" => &mut intervals.quorum_loss,
                "credentials" => &mut intervals.credentials,
                "usage" => &mut intervals.usage,
                "key_cut_off" => &mut intervals.key_cut_off,
                "rule_balancing" => &mut intervals.rule_balancing,
                "demo_failure" => &mut intervals.demo_failure,
                "demo_restart" => &mut intervals.demo_restart,
                "serving_delay" => &mut intervals.serving_delay,
                _ => bail!("unknown interval {name:?}"),
            };
            *interval =
                Duration::from_millis(ms.parse::<std::num::NonZeroU64>().context(entry.to_owned())?.get());
        }
        Ok(intervals)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_intervals_change() {
        let (usage, archive) = (Duration::from_millis(5), Duration::from_secs(2));
        let expected = Intervals { usage, archive, ..Intervals::PRODUCTION };
        assert_eq!(Intervals::parse("usage=5,archive=2000").ok(), Some(expected));
        for invalid in ["", "usage", "usage=0", "usage=1s", "gossip=5"] {
            assert!(Intervals::parse(invalid).is_err(), "{invalid}");
        }
    }
}
