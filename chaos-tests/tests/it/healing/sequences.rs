//! Seeded sequences of damage, snapshots, moves, deletions, restores and failbacks. No result may be wrong without a
//! warning, no deleted sample may return, and the cluster must heal without a command.
//!
//! `SATURN_SEEDS` sets the number of sequences (`make long NAME=healing` runs 200), and `SATURN_SEED` the first seed.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fastrand::Rng;
use futures::StreamExt as _;
use saturn_chaos_tests::damage::{FileKind, damage, files_in};
use saturn_chaos_tests::{Signal, now_ms, placement};
use tempfile::TempDir;

use super::deployment::{Deployment, TENANT};
use super::model::{HOUR, Model, days_ago};

const FAULTS_PER_SEQUENCE: usize = 3;
const SEQUENCE_LIMIT: Duration = Duration::from_secs(600);
/// Number of sequences that run concurrently. They mostly wait.
const AT_ONCE: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// A file of one node is damaged.
    Damage(FileKind),
    /// Two nodes have damaged samples.
    DamageTwice,
    /// One node returns to a snapshot while all are down, and they start in any order.
    Snapshot,
    /// All nodes return to snapshots of different moments, and start in any order.
    SnapshotsOfAll,
    NewDisk,
    /// A node is replaced, while it or another one has damaged samples.
    Move,
    ArchiveDamage,
    /// A new cluster takes the place of the old one.
    Restore,
    /// Another cluster owns the archive for a while.
    Failback,
}

struct Sequence {
    rng: Rng,
    model: Model,
    deployment: Deployment,
    archive: TempDir,
    steps: Vec<String>,
}

/// Consecutive seeds begin with different faults.
fn faults(seed: u64, rng: &mut Rng) -> Vec<Fault> {
    use Fault::{ArchiveDamage, DamageTwice, Failback, Move, NewDisk, Restore, Snapshot, SnapshotsOfAll};
    let mut all =
        vec![Snapshot, Failback, Move, ArchiveDamage, DamageTwice, Restore, NewDisk, SnapshotsOfAll];
    all.extend(FileKind::ALL.map(Fault::Damage));

    let first = all[(seed % all.len() as u64) as usize];
    let others = std::iter::repeat_with(|| all[rng.usize(..all.len())]);
    std::iter::once(first).chain(others).take(FAULTS_PER_SEQUENCE).collect()
}

impl Sequence {
    async fn run(&mut self, faults: &[Fault]) -> Result<()> {
        for days in [4, 3] {
            self.deployment.write(&self.model.add(24, days_ago(days), 24)).await?;
        }
        self.deployment.cluster.flush_and_compact().await?;

        for fault in faults {
            self.work().await?;
            self.steps.push(format!("{fault:?}"));
            match *fault {
                Fault::Damage(kind) => self.damage_node(kind).await?,
                Fault::DamageTwice => self.damage_two_nodes().await?,
                Fault::Snapshot => self.roll_back().await?,
                Fault::SnapshotsOfAll => self.roll_back_all().await?,
                Fault::NewDisk => self.lose_disk().await?,
                Fault::Move => self.replace_node().await?,
                Fault::ArchiveDamage => self.damage_archive().await?,
                Fault::Restore => self.restore().await?,
                Fault::Failback => self.fail_back().await?,
            }
            self.deployment.wait_healed(&self.model).await?;
        }
        Ok(())
    }

    /// Writes late and recent samples, and perhaps deletes, flushes and compacts.
    async fn work(&mut self) -> Result<()> {
        let late = self.model.add(10, days_ago(self.rng.i64(2..6)) + self.rng.i64(0..20) * HOUR, 6);
        self.deployment.write(&late).await?;
        if self.rng.bool() {
            let batch = self.rng.choice(self.model.live().split_off(1)).context("no batch")?;
            self.steps.push(format!("deleted {}", batch.selector()));
            self.deployment.delete(&mut self.model, &batch).await?;
        }
        if self.rng.bool() {
            self.deployment.cluster.flush_and_compact().await?;
        }
        self.deployment.write(&self.model.add(10, now_ms() / 1000 * 1000 - 3 * HOUR, 3)).await
    }

    fn any_member(&mut self) -> usize {
        self.deployment.members[self.rng.usize(..self.deployment.members.len())]
    }

    async fn stop(&mut self, node: usize) -> Result<()> {
        let is_killed = self.rng.bool();
        self.steps.push(format!("{} node-{}", if is_killed { "killed" } else { "stopped" }, node + 1));
        if is_killed {
            self.deployment.cluster.kill9(node)
        } else {
            self.deployment.cluster.terminate(node).await
        }
    }

    fn damage_file(&mut self, node: usize, kind: FileKind) -> Result<()> {
        let file = self.rng.choice(kind.files(&self.deployment.data_dir(node)));
        let step =
            file.map_or(Ok(format!("no file of kind {kind:?}")), |file| damage(&file, &mut self.rng))?;
        self.steps.push(step);
        Ok(())
    }

    /// Pauses the node, so that it removes no file meanwhile.
    fn damage_running(&mut self, node: usize, kind: FileKind) -> Result<()> {
        self.deployment.cluster.process(node)?.signal(Signal::Stop)?;
        self.damage_file(node, kind)?;
        self.deployment.cluster.process(node)?.signal(Signal::Continue)
    }

    async fn damage_node(&mut self, kind: FileKind) -> Result<()> {
        let node = self.any_member();
        if matches!(kind, FileKind::Samples | FileKind::Index) && self.rng.bool() {
            return self.damage_running(node, kind);
        }

        self.stop(node).await?;
        self.damage_file(node, kind)?;
        if self.rng.bool() {
            self.work().await?;
        }
        self.deployment.cluster.spawn(node)
    }

    async fn damage_two_nodes(&mut self) -> Result<()> {
        placement::equal_replicas(&self.deployment.cluster, &self.deployment.members).await?;
        let intact = self.any_member();
        let damaged = Vec::from_iter(self.deployment.running().into_iter().filter(|node| *node != intact));
        for node in &damaged {
            self.stop(*node).await?;
            self.damage_file(*node, FileKind::Samples)?;
        }
        damaged.into_iter().try_for_each(|node| self.deployment.cluster.spawn(node))
    }

    async fn roll_back(&mut self) -> Result<()> {
        let node = self.any_member();
        self.stop(node).await?;
        self.deployment.take_snapshot(node)?;
        self.deployment.cluster.restart(node).await?;
        self.work().await?;
        self.deployment.wait_healed(&self.model).await?;

        for member in self.deployment.members.clone() {
            self.stop(member).await?;
        }
        self.deployment.restore_snapshot(node)?;
        self.start_in_any_order().await
    }

    async fn roll_back_all(&mut self) -> Result<()> {
        placement::equal_replicas(&self.deployment.cluster, &self.deployment.members).await?;
        for member in self.shuffled_members() {
            self.steps.push(format!("took a snapshot of node-{}", member + 1));
            self.deployment.take_snapshot(member)?;
            // These change the member list and the shards' groups, but no samples.
            let limit = format!("series_max={}", self.rng.u32(10_000..20_000));
            self.deployment.retry_saturnctl(&["tenant", "set", "--tenant", TENANT, &limit]).await?;
            self.save().await?;
        }

        self.deployment.cluster.kill9_all()?;
        self.deployment.members.iter().try_for_each(|member| self.deployment.restore_snapshot(*member))?;
        self.start_in_any_order().await?;
        self.deployment.wait_healed(&self.model).await?;
        // The archive is newer than the snapshots.
        self.run_restore().await
    }

    fn shuffled_members(&mut self) -> Vec<usize> {
        let mut members = self.deployment.members.clone();
        self.rng.shuffle(&mut members);
        members
    }

    async fn start_in_any_order(&mut self) -> Result<()> {
        for member in self.shuffled_members() {
            let pause = Duration::from_secs(self.rng.u64(..6));
            self.steps.push(format!("started node-{}, and waited {pause:?}", member + 1));
            self.deployment.cluster.spawn(member)?;
            self.deployment.check_for(&self.model, pause).await?;
        }
        Ok(())
    }

    async fn lose_disk(&mut self) -> Result<()> {
        let node = self.any_member();
        self.stop(node).await?;
        std::fs::remove_dir_all(self.deployment.data_dir(node))?;
        self.work().await?;
        self.deployment.cluster.spawn(node)
    }

    async fn replace_node(&mut self) -> Result<()> {
        // The first node stays, because new nodes join through it.
        let zone = self.rng.usize(1..3);
        let old = self.deployment.members[zone];
        let id = self.deployment.cluster.nodes()[old].id.clone();
        self.damage_node(FileKind::Samples).await?;

        let new = self.deployment.cluster.add(&format!("zone-{}", zone + 1));
        self.deployment.cluster.restart(new).await?;
        self.deployment.members.push(new);
        self.deployment.retry_saturnctl(&["ring", "drain", &id, "--yes"]).await?;
        self.work().await?;
        self.deployment.check(&self.model).await?;

        self.deployment.members.swap_remove(zone);
        placement::settled(&self.deployment.cluster, 0, &self.deployment.members).await?;
        self.deployment.cluster.terminate(old).await?;
        self.deployment.retry_saturnctl(&["ring", "forget", &id, "--yes"]).await.map(drop)
    }

    async fn save(&self) -> Result<()> {
        self.deployment.retry_saturnctl(&["archive", "save", "--all"]).await.map(drop)
    }

    async fn damage_archive(&mut self) -> Result<()> {
        self.save().await?;
        let mut objects = files_in(self.archive.path());
        objects.sort_by_key(|file| file.metadata().and_then(|file| file.modified()).ok());
        // The newest objects are current ones, of all kinds.
        let newest = objects.split_off(objects.len().saturating_sub(20));
        let owner = files_in(&self.archive.path().join("owner")).pop();
        for object in self.rng.choose_multiple(newest.into_iter().chain(owner), 4) {
            self.steps.push(damage(&object, &mut self.rng)?);
        }
        self.deployment.retry_saturnctl(&["archive", "verify"]).await.map(drop)
    }

    /// Starts another cluster from the archive, and returns the former one, whose nodes are down.
    async fn fail_over(&mut self) -> Result<Deployment> {
        self.save().await?;
        self.deployment.cluster.kill9_all()?;
        self.deployment.cluster.check_logs()?;

        let new = Deployment::start(3, Some(self.archive.path()), &[]).await?;
        let former = std::mem::replace(&mut self.deployment, new);
        self.run_restore().await?;
        Ok(former)
    }

    async fn run_restore(&mut self) -> Result<()> {
        self.deployment.saturnctl(&["archive", "restore", "--yes"]).await?;
        self.deployment.check(&self.model).await.map(drop)
    }

    async fn restore(&mut self) -> Result<()> {
        self.fail_over().await?.cluster.finish().await
    }

    async fn fail_back(&mut self) -> Result<()> {
        let original = self.fail_over().await?;
        self.work().await?;
        self.save().await?;
        std::mem::replace(&mut self.deployment, original).cluster.finish().await?;

        self.steps.push("started the original cluster".to_owned());
        for node in self.deployment.members.clone() {
            self.deployment.cluster.spawn(node)?;
        }
        self.deployment.cluster.wait_ready().await?;
        self.run_restore().await?;
        self.deployment.wait_healed(&self.model).await?;

        // The archive still has the samples of both.
        self.restore().await
    }
}

async fn run_seed(seed: u64) -> Result<()> {
    let mut rng = Rng::with_seed(seed);
    let faults = faults(seed, &mut rng);
    let archive = tempfile::tempdir()?;
    let deployment = Deployment::start(3, Some(archive.path()), &[]).await?;
    let mut sequence = Sequence { rng, model: Model::new(5), deployment, archive, steps: Vec::new() };

    let outcome = tokio::time::timeout(SEQUENCE_LIMIT, sequence.run(&faults)).await;
    if let Err(error) = outcome.context("a step hangs").flatten() {
        let steps = sequence.steps.join("\n  ");
        let logs = sequence.deployment.cluster.dir().display();
        return Err(error.context(format!(
            "archive in {}, logs in {logs}, after:\n  {steps}\n",
            sequence.archive.keep().display()
        )));
    }
    sequence.deployment.cluster.finish().await
}

pub(super) fn setting(name: &str, default: u64) -> Result<u64> {
    std::env::var(name).map_or(Ok(default), |text| text.parse().context(name.to_owned()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clusters_heal_and_never_return_wrong_results() -> Result<()> {
    let first = setting("SATURN_SEED", 0)?;
    let seeds = first..first + setting("SATURN_SEEDS", 3)?;

    let runs = futures::stream::iter(seeds).map(|seed| async move { (seed, run_seed(seed).await) });
    let mut outcomes = runs.buffer_unordered(AT_ONCE);
    let mut failed = Vec::new();
    while let Some((seed, outcome)) = outcomes.next().await {
        match outcome {
            Ok(()) => println!("seed {seed} passed"),
            Err(error) => {
                println!("SATURN_SEED={seed} failed: {error:#}");
                failed.push(seed);
            }
        }
    }
    ensure!(failed.is_empty(), "these seeds failed: {failed:?}");
    Ok(())
}
