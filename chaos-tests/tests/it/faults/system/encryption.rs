//! Cuts the power of a standalone node while it turns on encryption, and while its master key is rotated.
//!
//! `SATURN_CUTS` sets the number of cuts of each kind, and `SATURN_SEED` their times.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, KeyFile, LogTolerance, PowerCutDisk, eventually, now_ms};

use crate::access::encryption::wait_for_doctor;

const TENANT: &str = "cuts";
const LIMIT: Duration = Duration::from_secs(60);
const SERIES: usize = 100;
const SAMPLES: usize = 300;
const WINDOW_MS: i64 = 7_200_000;
/// The number of table files that are encrypted while the node runs. Each takes a quarter of a second.
const WINDOWS: usize = 8;

struct Run {
    cluster: Cluster,
    disk: PowerCutDisk,
    random: fastrand::Rng,
    /// The number of acknowledged writes, and the sum of their values.
    writes: usize,
    sum: u64,
}

impl Run {
    /// Writes incompressible values of new series.
    async fn write(&mut self) -> Result<()> {
        let start_ms = now_ms() - (1 + (self.writes % WINDOWS) as i64) * WINDOW_MS;
        let mut all = Vec::new();
        for number in self.writes * SERIES..(self.writes + 1) * SERIES {
            let values = Vec::from_iter((0..SAMPLES).map(|_| self.random.u64(..1 << 28)));
            self.sum += values.iter().sum::<u64>();
            let samples = Vec::from_iter((start_ms..).zip(values.into_iter().map(|value| value as f64)));
            all.push(Series::new(&[("__name__", "m"), ("number", &number.to_string())], &samples));
        }
        self.writes += 1;
        self.cluster.endpoint(0, TENANT).write(&all).await?.check(204, "")
    }

    async fn cut_after(&mut self, time_max: Duration) -> Result<()> {
        tokio::time::sleep(time_max.mul_f64(self.random.f64())).await;
        self.disk.cut()?;
        // The node may have ended by itself, because its disk fails.
        self.cluster.kill9_all()?;
        self.disk.remount().await
    }

    async fn restart_and_check(&mut self) -> Result<()> {
        self.cluster.restart(0).await?;
        let endpoint = self.cluster.endpoint(0, TENANT);
        let result = endpoint.query("sum(sum_over_time(m[2d]))", now_ms()).await?.complete()?;
        ensure!(result.single()?.parse::<f64>()? == self.sum as f64, "{result:?} instead of {}", self.sum);
        Ok(())
    }
}

fn setting(name: &str, default: u64) -> Result<u64> {
    std::env::var(name).map_or(Ok(default), |text| text.parse().context(name.to_owned()))
}

#[tokio::test]
async fn power_cuts_during_activation_and_rotation_lose_nothing() -> Result<()> {
    let cuts = setting("SATURN_CUTS", 4)?;
    let dir = tempfile::tempdir()?;
    let disk = PowerCutDisk::create(dir.path(), "disk")?;
    let data_dir = disk.path().join("data");
    let mut cluster = Cluster::start_with(ClusterOptions {
        nodes: 1,
        data_dirs: vec![data_dir.clone()],
        extra_args: ["--web.enable-admin-api", "--storage.scrub.rate=1"].map(String::from).into(),
        ..ClusterOptions::default()
    })
    .await?;
    cluster.tolerate(LogTolerance::Errors);
    let mut run = Run {
        cluster,
        disk,
        random: fastrand::Rng::with_seed(setting("SATURN_SEED", 1)?),
        writes: 0,
        sum: 0,
    };
    for _ in 0..3 * WINDOWS {
        run.write().await?;
    }
    run.cluster.saturnctl(0, &["flush"])?;
    run.write().await?;
    run.cut_after(Duration::ZERO).await?;

    let key = KeyFile::create("0")?;
    run.cluster.add_arg(0, key.flag());
    let mut interrupted = 0;
    for _ in 0..cuts {
        // The first cut hits the start, and the second the encryption of table files.
        run.cluster.spawn(0)?;
        run.cut_after(Duration::from_millis(80)).await?;
        run.restart_and_check().await?;
        run.write().await?;
        let unfinished = data_dir.join("storage/rocks/encrypting");
        let copying = eventually("a file is copied", Duration::from_secs(1), async || {
            Ok(unfinished.exists().then_some(()))
        });
        interrupted += usize::from(copying.await.is_ok());
        run.cut_after(Duration::from_millis(300)).await?;
    }
    ensure!(interrupted > 0, "no cut has interrupted the activation");
    run.cluster.add_arg(0, "--storage.scrub.rate=0".to_owned());
    run.restart_and_check().await?;
    wait_for_doctor(&run.cluster, "no plain file is left", 1).await?;

    for round in 0..cuts {
        let [old, new] = [round, round + 1].map(|number| number.to_string());
        let before = std::fs::read(data_dir.join("data-key"))?;
        run.write().await?;
        key.set(&[&new, &old])?;

        // The cut follows within moments of the first copy's replacement.
        let deadline = std::time::Instant::now() + LIMIT;
        while std::fs::read(data_dir.join("data-key"))? == before {
            ensure!(std::time::Instant::now() < deadline, "the key is not rotated");
            std::thread::sleep(Duration::from_micros(200));
        }
        run.cut_after(Duration::ZERO).await?;
        run.restart_and_check().await?;
        wait_for_doctor(&run.cluster, "All checks passed", 1).await?;
    }

    run.cluster.terminate(0).await?;
    let [data_dir, key_file] = [data_dir, key.path()].map(|path| path.display().to_string());
    run.cluster.saturnctl(0, &["storage", "verify", &data_dir, "--key-file", &key_file])?;
    run.cluster.finish().await
}
