//! The fault matrix: each file and folder of a real data directory, with each kind of damage, on a standalone node and on one
//! of three replicas, plain and encrypted.
//!
//! A replica must be unaffected or heal by itself. A standalone node may instead name `saturn salvage`, which must keep what
//! the damage has not touched. No result may be wrong or incomplete without a warning.
//!
//! `SATURN_SEED` selects the sample. `SATURN_CASE` limits a run to the cases whose names contain that text.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use fastrand::Rng;
use futures::future::join_all;
use saturn_chaos_tests::damage::{FileFault, FileKind, FilePart, copy_dir, kinds_of_paths};
use saturn_chaos_tests::remote_write::{Series, compress, encode_labels, put_exemplar};
use saturn_chaos_tests::{ClusterOptions, Faults, KeyFile, eventually, now_ms, placement};

use super::deployment::{Deployment, LIMIT, TENANT};
use super::model::{Batch, HOUR, Model, days_ago};
use super::sequences::setting;

/// The time within which a node must serve, or name its damage.
const CASE_LIMIT: Duration = Duration::from_secs(90);
const CHECK_EVERY: Duration = Duration::from_millis(700);
/// A node writes a checkpoint at its stop only if its WAL has more than 1 MiB.
const FILLER_SERIES: usize = 150;
const FILLER_LABEL_BYTES: usize = 8000;
const UNREADABLE: &str = "stored samples are unreadable";
const RULES: &str =
    "groups: [{name: precious, interval: 1h, rules: [{alert: Never, expr: absent(vector(1))}]}]";

#[derive(Clone, Copy, Debug)]
struct Setup {
    nodes: usize,
    is_encrypted: bool,
}

/// A stopped deployment whose directories are restored for each case. The first node is damaged.
struct Bench {
    deployment: Deployment,
    model: Model,
    /// The batches in table files.
    flushed: Vec<Batch>,
    /// It was deleted between the older copy and the intact one.
    deleted: Batch,
    _key: KeyFile,
}

impl Bench {
    async fn create(setup: Setup) -> Result<Self> {
        let key = KeyFile::create("first")?;
        let key_flag = key.flag();
        let mut flags = vec!["--cluster.shards=1", "--storage.scrub.interval=1s"];
        flags.extend(setup.is_encrypted.then_some(key_flag.as_str()));
        // No write is in flight when a node starts, so it need not wait for any before it catches up.
        let intervals = vec![("write_settle", Duration::from_secs(2))];
        let options =
            ClusterOptions { nodes: setup.nodes, with_faults: true, intervals, ..ClusterOptions::default() };
        let deployment = Deployment::start_with(options, None, &flags).await?;

        let mut model = Model::new(60);
        let deleted = model.add(2, days_ago(5), 24);
        deployment.write(&deleted).await?;
        let mut exemplar = Vec::new();
        let labels = encode_labels(&[("__name__".to_owned(), "traced".to_owned())]);
        put_exemplar(&mut exemplar, &labels, "abc", (now_ms(), 1.0));
        deployment.endpoint(0).write_body(compress(&exemplar)).await?.check(204, "")?;

        let mut bench = Self { deployment, model, flushed: Vec::new(), deleted, _key: key };
        bench.write_day(4).await?;
        bench.stop_and_copy("older").await?;

        for intact in 1..setup.nodes {
            bench.deployment.cluster.add_arg(intact, "--storage.scrub.interval=0s".to_owned());
        }
        bench.deployment.cluster.restart_all().await?;
        bench.deployment.delete(&mut bench.model, &bench.deleted).await?;
        bench.write_day(3).await?;
        bench.write_recent().await?;
        bench.stop_and_copy("intact").await?;
        ensure!(bench.copy_of(0, "intact").join("storage/checkpoint").exists());
        Ok(bench)
    }

    async fn write_day(&mut self, age_days: i64) -> Result<()> {
        let batch = self.model.add(20, days_ago(age_days), 24);
        self.deployment.write(&batch).await?;
        self.flushed.push(batch);
        placement::equal_replicas(&self.deployment.cluster, &self.deployment.members).await?;
        self.deployment.cluster.flush_and_compact().await
    }

    /// Writes what stays in the WAL, the checkpoint and the Raft log.
    async fn write_recent(&mut self) -> Result<()> {
        let Self { deployment, model, .. } = self;
        let now = now_ms() / 1000 * 1000;
        deployment.write(&model.add(20, now - HOUR, 1)).await?;
        let filler = |_| {
            let text: String =
                std::iter::repeat_with(fastrand::alphanumeric).take(FILLER_LABEL_BYTES).collect();
            Series::new(&[("__name__", "filler"), ("text", &text)], &[(now, 1.0)])
        };
        let series: Vec<Series> = (0..FILLER_SERIES).map(filler).collect();
        deployment.cluster.endpoint(0, "other").write(&series).await?.check(204, "")?;
        deployment.write(&model.add(20, now - HOUR, 1)).await?;

        let rules = deployment.cluster.dir().join("rules.yml");
        std::fs::write(&rules, RULES)?;
        deployment.retry_saturnctl(&["rules", "load", &rules.to_string_lossy(), "--tenant", TENANT]).await?;
        Ok(())
    }

    fn copy_of(&self, node: usize, name: &str) -> PathBuf {
        self.deployment.cluster.dir().join(format!("{name}-{node}"))
    }

    async fn stop_and_copy(&mut self, name: &str) -> Result<()> {
        placement::equal_replicas(&self.deployment.cluster, &self.deployment.members).await?;
        for node in self.deployment.running() {
            self.deployment.cluster.terminate(node).await?;
            copy_dir(&self.deployment.data_dir(node), &self.copy_of(node, name))?;
        }
        Ok(())
    }

    fn paths(&self) -> Vec<PathBuf> {
        kinds_of_paths(&self.copy_of(0, "intact"))
    }

    fn applies(&self, fault: FileFault, path: &Path) -> bool {
        fault.applies(&self.copy_of(0, "intact").join(path), &self.copy_of(0, "older").join(path))
    }

    /// Returns the descriptions of the cases that fail.
    #[expect(clippy::print_stdout, reason = "the time of each case")]
    async fn run(mut self, setup: Setup, cases: Vec<(FileFault, PathBuf)>) -> Result<Vec<String>> {
        let wanted = std::env::var("SATURN_CASE").unwrap_or_default();
        let mut failures = Vec::new();
        for (fault, path) in cases {
            let name = format!("{} {fault:?}", path.display());
            if !name.contains(&wanted) {
                continue;
            }
            let began = Instant::now();
            let outcome = tokio::time::timeout(CASE_LIMIT + LIMIT, self.run_case(fault, &path)).await;
            let log = self.deployment.cluster.log_path(0);
            match outcome.context("a step hangs").flatten() {
                Ok(()) => println!("{name} passed in {:.1?}", began.elapsed()),
                Err(error) => {
                    println!("{name} failed: {error:#}\n  log: {log:?}");
                    failures.push(format!("{setup:?} {name}"));
                }
            }
            self.deployment.cluster.kill9_all()?;
        }
        if failures.is_empty() {
            self.deployment.cluster.finish().await?;
        }
        Ok(failures)
    }

    async fn run_case(&mut self, fault: FileFault, path: &Path) -> Result<()> {
        for node in &self.deployment.members {
            copy_dir(&self.copy_of(*node, "intact"), &self.deployment.data_dir(*node))?;
        }
        let target = self.deployment.data_dir(0).join(path);
        // While the file is open, no other one gets its inode.
        let _held = std::fs::File::open(&target)?;
        let faults: Faults = fault.inject(&target, &self.copy_of(0, "older").join(path))?;
        self.deployment.cluster.set_faults(0, faults)?;
        for intact in 1..self.deployment.members.len() {
            self.deployment.cluster.spawn(intact)?;
        }
        self.deployment.cluster.wait_ready().await?;
        self.deployment.cluster.spawn(0)?;

        let report = self.settle().await?;
        if self.deployment.members.len() == 1 {
            self.check_kept(path, &report)
                .await
                .with_context(|| format!("after this salvage: {report:?}"))?;
            if !self.deployment.missing_ranges().await?.is_empty() {
                self.deployment.retry_saturnctl(&["shard", "accept-loss", "--yes"]).await?;
            }
            self.wait_intact().await?;
        } else {
            ensure!(report.is_none(), "a replica needs an operator");
            self.wait_intact().await?;
            placement::equal_replicas(&self.deployment.cluster, &self.deployment.members).await?;
            ensure!(self.model.check(&self.deployment.endpoint(0)).await?.is_none());
            ensure!(self.has_rules().await?, "the rules are lost");
        }

        let new = self.model.clone().add(1, now_ms() / 1000 * 1000 - HOUR, 1);
        self.deployment.write(&new).await?;
        ensure!(new.is_complete(&self.deployment.endpoint(0)).await?, "a new write is lost");
        Ok(())
    }

    /// Waits until the damaged node serves and has scrubbed its disk. Returns the report of the salvage, if it asked for one.
    async fn settle(&mut self) -> Result<Option<String>> {
        let Self { deployment, model, deleted, .. } = self;
        let began = Instant::now();
        let mut report = None;
        loop {
            let mut failure = deployment.cluster.take_failure(0)?;
            if failure.is_none() {
                // A node with unreadable samples goes on serving the others.
                failure =
                    Some(deployment.cluster.process(0)?.log_text()).filter(|log| log.contains(UNREADABLE));
                if failure.is_some() {
                    ensure!(deployment.saturnctl(&["doctor"]).await.is_err(), "doctor passes");
                    deployment.cluster.terminate(0).await?;
                }
            }
            if let Some(log) = failure {
                ensure!(log.contains("saturn salvage --data-dir"), "the node names no remedy: {log}");
                ensure!(report.is_none(), "the node fails again after {report:?}: {log}");
                let text = report.insert(deployment.cluster.salvage(0)?);
                deployment.cluster.restart(0).await?;
                if text.contains("LOST: recent deletions") {
                    deployment.delete(model, deleted).await?;
                }
            }

            model.check(&deployment.endpoint(0)).await?;
            // The second scrub begins after the repairs of the first.
            match deployment.scrubs(0).await {
                Ok(scrubs) if scrubs >= 2.0 => return Ok(report),
                _ if began.elapsed() < CASE_LIMIT => tokio::time::sleep(CHECK_EVERY).await,
                problem => bail!("not settled within {CASE_LIMIT:?}: {problem:?}"),
            }
        }
    }

    /// Waits until no damage and no warning is left.
    async fn wait_intact(&self) -> Result<()> {
        let deployment = &self.deployment;
        eventually("the damage is gone", CASE_LIMIT, async || {
            deployment.scrubs_if_intact(&[0]).await?;
            deployment
                .endpoint(0)
                .query("count(count_over_time(sample[10d]))", now_ms())
                .await?
                .complete()
                .map(Some)
        })
        .await
        .map(drop)
    }

    /// Checks that a standalone node has lost only what was in the damaged path, and says so.
    async fn check_kept(&self, path: &Path, report: &Option<String>) -> Result<()> {
        let endpoint = self.deployment.endpoint(0);
        let holds_data =
            path.extension().is_some_and(|kind| ["sst", "log", "wal"].map(Some).contains(&kind.to_str()));
        let is_folder = self.copy_of(0, "intact").join(path).is_dir();
        let may_lose = |folder: &str| path.starts_with(folder) && (holds_data || is_folder);

        endpoint.query("sample[10d]", now_ms()).await?;
        if let Some(warning) = self.model.check(&endpoint).await? {
            ensure!(may_lose("storage"), "samples are intact, but a query warns: {warning}");
            ensure!(!self.deployment.missing_ranges().await?.is_empty(), "no range is missing: {warning}");
            let mut kept = Vec::new();
            for batch in self.model.live() {
                kept.push(batch.is_complete(&endpoint).await?);
            }
            if path.starts_with("storage/wal") {
                ensure!(
                    kept[..self.flushed.len()].iter().all(|is_kept| *is_kept),
                    "tables are lost: {kept:?}"
                );
            } else if !is_folder {
                ensure!(kept.contains(&true), "one file has cost all samples");
            }
        }
        if !self.has_rules().await? {
            ensure!(may_lose("raft"), "the rules are lost, although their files are intact");
            ensure!(report.is_some(), "the rules are lost without a message");
        }
        Ok(())
    }

    async fn has_rules(&self) -> Result<bool> {
        let endpoint = self.deployment.endpoint(0);
        eventually("the rules are listed", CASE_LIMIT, async || {
            let response = endpoint.get("/config/v1/rules", &[]).await?;
            ensure!(response.status < 500, "{response:?}");
            Ok(Some(response.text.contains("precious")))
        })
        .await
    }
}

fn verdict(outcomes: Vec<Result<Vec<String>>>) -> Result<()> {
    let failures = outcomes.into_iter().collect::<Result<Vec<_>>>()?.concat();
    ensure!(failures.is_empty(), "{} cases failed:\n{}", failures.len(), failures.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sample_of_damaged_files_is_survived() -> Result<()> {
    let seed = setting("SATURN_SEED", 0)?;
    let run = async |(nodes, is_encrypted, count): (usize, bool, usize)| {
        let setup = Setup { nodes, is_encrypted };
        let bench = Bench::create(setup).await?;
        let mut cases = Vec::new();
        for path in bench.paths() {
            let faults = FileFault::ALL.into_iter().filter(|fault| bench.applies(*fault, &path));
            cases.extend(faults.map(|fault| (fault, path.clone())));
        }
        let sample = Rng::with_seed(seed).choose_multiple(cases, count);
        bench.run(setup, sample).await
    };
    verdict(join_all([(1, false, 8), (1, true, 8), (3, seed % 2 == 1, 3)].map(run)).await)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standalone_node_keeps_samples_that_are_unreadable_for_a_while() -> Result<()> {
    let Bench { mut deployment, model, .. } = Bench::create(Setup { nodes: 1, is_encrypted: false }).await?;
    // The first table of a day has the raw samples.
    let table = FileKind::Samples.files(&deployment.data_dir(0)).remove(0);
    deployment.cluster.restart(0).await?;
    deployment.cluster.set_faults(0, FileFault::BadSector(FilePart::Header).inject(&table, &table)?)?;
    eventually("the node names the damage", LIMIT, async || {
        model.check(&deployment.endpoint(0)).await?;
        Ok(deployment.cluster.log_text(0)?.contains(UNREADABLE).then_some(()))
    })
    .await?;

    deployment.cluster.set_faults(0, Faults::default())?;
    deployment.wait_healed(&model).await?;
    deployment.cluster.finish().await
}

mod system {
    use std::process::Command;
    use std::sync::Mutex;

    use saturn_chaos_tests::PowerCutDisk;
    use tokio::runtime::Builder;

    use super::*;

    /// The deployments mostly wait, but even idle nodes take CPU time.
    const AT_ONCE: usize = 5;

    async fn run_fault(setup: Setup, fault: FileFault) -> Result<Vec<String>> {
        let bench = Bench::create(setup).await?;
        let paths = bench.paths().into_iter().filter(|path| bench.applies(fault, path));
        let cases: Vec<_> = paths.map(|path| (fault, path)).collect();
        ensure!(cases.len() >= 3, "{fault:?} applies only to {cases:?}");
        bench.run(setup, cases).await
    }

    /// Each kind of fault has its own deployment.
    fn run_all(setup: Setup) -> Result<()> {
        let left = Mutex::new(FileFault::ALL.to_vec());
        let work = || {
            let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
            let faults = std::iter::from_fn(|| left.lock().expect("no panic").pop());
            Vec::from_iter(faults.map(|fault| runtime.block_on(run_fault(setup, fault))))
        };
        verdict(std::thread::scope(|scope| {
            let threads = Vec::from_iter((0..AT_ONCE).map(|_| scope.spawn(work)));
            threads.into_iter().flat_map(|thread| thread.join().expect("no panic")).collect()
        }))
    }

    #[tokio::test]
    async fn folders_on_their_own_volumes_are_salvaged() -> Result<()> {
        let mut bench = Bench::create(Setup { nodes: 1, is_encrypted: false }).await?;
        let data_dir = bench.deployment.data_dir(0);
        let mut disks = Vec::new();
        for folder in ["storage", "raft"] {
            std::fs::remove_dir_all(data_dir.join(folder))?;
            disks.push(PowerCutDisk::create(&data_dir, folder)?);
        }
        // A bad sector is identified by its inode, so the two disks must use different ones.
        let padding = (0..500).map(|_| tempfile::tempfile_in(data_dir.join("storage")));
        let padding = padding.collect::<std::io::Result<Vec<_>>>()?;
        let folders = ["storage", "raft"].map(|folder| bench.copy_of(0, "intact").join(folder));
        ensure!(Command::new("cp").arg("-a").args(folders).arg(&data_dir).status()?.success());
        drop(padding);

        let table = FileKind::Samples.files(&data_dir).remove(0);
        let faults = FileFault::BadSector(FilePart::Header).inject(&table, &table)?;
        bench.deployment.cluster.set_faults(0, faults)?;
        std::fs::remove_file(data_dir.join("raft/CURRENT"))?;
        bench.deployment.cluster.spawn(0)?;

        let report = bench.settle().await?;
        ensure!(report.is_some(), "the node has not asked for a salvage");
        bench.check_kept(table.strip_prefix(&data_dir)?, &report).await?;
        bench.deployment.cluster.kill9_all()?;
        drop(disks);
        bench.deployment.cluster.finish().await
    }

    #[test]
    fn a_standalone_node_survives_any_damaged_file() -> Result<()> {
        run_all(Setup { nodes: 1, is_encrypted: false })
    }

    #[test]
    fn an_encrypted_standalone_node_survives_any_damaged_file() -> Result<()> {
        run_all(Setup { nodes: 1, is_encrypted: true })
    }

    #[test]
    fn a_replica_heals_any_damaged_file() -> Result<()> {
        run_all(Setup { nodes: 3, is_encrypted: false })
    }

    #[test]
    fn an_encrypted_replica_heals_any_damaged_file() -> Result<()> {
        run_all(Setup { nodes: 3, is_encrypted: true })
    }
}
