//! A cluster whose results are compared with a model.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::damage::copy_dir;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, Signal, eventually, placement};
use serde_json::Value;

use super::model::{Batch, Model};

pub(super) const TENANT: &str = "healing";
pub(super) const LIMIT: Duration = Duration::from_secs(150);
const CHECK_EVERY: Duration = Duration::from_millis(400);

pub(super) struct Deployment {
    pub(super) cluster: Cluster,
    /// The nodes that are members.
    pub(super) members: Vec<usize>,
}

impl Deployment {
    /// Starts a cluster. `flags` replace the defaults of these tests.
    pub(super) async fn start(nodes: usize, archive: Option<&Path>, flags: &[&str]) -> Result<Self> {
        Self::start_with(ClusterOptions { nodes, ..ClusterOptions::default() }, archive, flags).await
    }

    pub(super) async fn start_with(
        options: ClusterOptions,
        archive: Option<&Path>,
        flags: &[&str],
    ) -> Result<Self> {
        let defaults = [
            "--web.enable-admin-api",
            "--cluster.shards=2",
            "--storage.scrub.interval=3s",
            "--archive.release-above=100",
        ];
        let is_replaced =
            |default: &&str| flags.iter().any(|flag| flag.split('=').next() == default.split('=').next());
        let kept = defaults.into_iter().filter(|default| !is_replaced(default));
        let mut extra_args: Vec<String> = kept.chain(flags.iter().copied()).map(str::to_owned).collect();
        extra_args.extend(archive.map(|dir| format!("--archive.url={}", dir.display())));

        let second = Duration::from_secs(1);
        let mut intervals = vec![("maintenance", 5 * second), ("archive", second), ("archive_scrub", second)];
        intervals.extend(&options.intervals);
        let members = (0..options.nodes).collect();
        let mut cluster = Cluster::start_with(ClusterOptions { extra_args, intervals, ..options }).await?;
        cluster.tolerate(LogTolerance::Errors);
        Ok(Self { cluster, members })
    }

    pub(super) fn data_dir(&self, node: usize) -> PathBuf {
        self.cluster.nodes()[node].data_dir.clone()
    }

    pub(super) fn endpoint(&self, node: usize) -> Endpoint {
        self.cluster.endpoint(node, TENANT)
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.members.iter().copied().filter(|node| self.cluster.pid(*node).is_ok()).collect()
    }

    pub(super) async fn saturnctl(&self, args: &[&str]) -> Result<String> {
        self.cluster.spawn_saturnctl(self.running()[0], args).await?
    }

    /// Repeats a command until it succeeds, because a shard may be electing a leader.
    pub(super) async fn retry_saturnctl(&self, args: &[&str]) -> Result<String> {
        eventually(&args.join(" "), LIMIT, async || self.saturnctl(args).await.map(Some)).await
    }

    pub(super) async fn write(&self, batch: &Batch) -> Result<()> {
        let endpoint = self.endpoint(self.running()[0]);
        eventually("a write succeeds", LIMIT, async || batch.write(&endpoint).await.map(Some)).await
    }

    pub(super) async fn delete(&self, model: &mut Model, batch: &Batch) -> Result<()> {
        let endpoint = self.endpoint(self.running()[0]);
        let form = [("match[]", batch.selector())];
        eventually("a deletion succeeds", LIMIT, async || {
            endpoint.post_form("/api/v1/admin/tsdb/delete_series", &form).await?.check(204, "").map(Some)
        })
        .await?;
        model.set_deleted(batch, true);
        Ok(())
    }

    fn snapshot_dir(&self, node: usize) -> PathBuf {
        self.cluster.dir().join(format!("snapshot-{node}"))
    }

    /// Copies a node's data directory as of one moment.
    pub(super) fn take_snapshot(&mut self, node: usize) -> Result<()> {
        let signal = |cluster: &mut Cluster, signal| {
            cluster.process(node).map_or(Ok(()), |process| process.signal(signal))
        };
        signal(&mut self.cluster, Signal::Stop)?;
        copy_dir(&self.data_dir(node), &self.snapshot_dir(node))?;
        signal(&mut self.cluster, Signal::Continue)
    }

    pub(super) fn restore_snapshot(&self, node: usize) -> Result<()> {
        copy_dir(&self.snapshot_dir(node), &self.data_dir(node))
    }

    pub(super) async fn missing_ranges(&self) -> Result<Vec<Value>> {
        let response = self.endpoint(self.running()[0]).get("/api/v1/status/shards/missing", &[]).await?;
        let body: Value = serde_json::from_str(&response.text)?;
        body["data"].as_array().cloned().context(response.text)
    }

    pub(super) async fn metric(&self, node: usize, name: &str) -> Result<f64> {
        let text = self.endpoint(node).get("/metrics", &[]).await?.text;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value.with_context(|| format!("no metric {name}"))?.parse()?)
    }

    /// Checks the results of all running nodes. Returns why one is not complete.
    pub(super) async fn check(&mut self, model: &Model) -> Result<Option<String>> {
        let mut incomplete = None;
        for node in self.running() {
            self.cluster.process(node)?.check_running()?;
            incomplete = model.check(&self.endpoint(node)).await?.or(incomplete);
        }
        Ok(incomplete)
    }

    pub(super) async fn check_for(&mut self, model: &Model, time: Duration) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < time {
            self.check(model).await?;
            tokio::time::sleep(CHECK_EVERY).await;
        }
        Ok(())
    }

    /// Checks results until all are complete, no node lacks anything, and each has scrubbed its disk without a finding.
    pub(super) async fn wait_healed(&mut self, model: &Model) -> Result<()> {
        let began = Instant::now();
        let mut clean_since = None;
        loop {
            let problem = match self.check(model).await? {
                Some(incomplete) => Err(anyhow::Error::msg(incomplete)),
                None => self.scrubs_if_intact(&self.running()).await,
            };
            match problem {
                // The first scrub may have begun before the damage.
                Ok(scrubs)
                    if scrubs
                        .iter()
                        .zip(clean_since.get_or_insert_with(|| scrubs.clone()))
                        .all(|(now, then)| *now >= *then + 2.0) =>
                {
                    break;
                }
                Ok(_) if began.elapsed() < LIMIT => {}
                Err(_) if began.elapsed() < LIMIT => clean_since = None,
                problem => bail!("not healed within {LIMIT:?}: {problem:?}"),
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
        placement::equal_replicas(&self.cluster, &self.members).await?;
        self.cluster.check_logs()
    }

    /// The number of scrubs of each of these nodes. Fails if one has a problem.
    pub(super) async fn scrubs_if_intact(&self, nodes: &[usize]) -> Result<Vec<f64>> {
        let missing = self.missing_ranges().await?;
        ensure!(missing.is_empty(), "{missing:?}");

        let mut scrubs = Vec::new();
        for &node in nodes {
            scrubs.push(self.scrubs(node).await?);
            for name in ["saturn_storage_scrub_damage", "saturn_node_behind"] {
                ensure!(self.metric(node, name).await? == 0.0, "{name} of {}", self.cluster.nodes()[node].id);
            }
        }
        Ok(scrubs)
    }

    /// The number of a node's scrubs since its start. Fails if it is not ready.
    pub(super) async fn scrubs(&self, node: usize) -> Result<f64> {
        self.endpoint(node).get("/-/ready", &[("recovered", "true")]).await?.check(200, "")?;
        self.metric(node, "saturn_storage_scrub_runs_total").await
    }
}
