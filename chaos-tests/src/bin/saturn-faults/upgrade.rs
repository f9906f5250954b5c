//! `make upgrade OLD=FILE`: a rolling upgrade from an older release, with a partial rollback, under write and
//! read load.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, Reader, WriteOutcome, Writer, WriterOptions, eventually,
    now_ms,
};

const TENANT: &str = "demo";
/// Samples that must be acknowledged after each step, and how long that may take.
const ACKED: (usize, Duration) = (2000, Duration::from_secs(60));
/// How soon all nodes must use the new metadata version.
const METADATA_UPGRADE_WITHIN: Duration = Duration::from_secs(30);

/// Writes samples from three days ago to the old release, and has it flush them to table files. Returns their
/// last timestamp.
async fn store_history(endpoint: &Endpoint) -> Result<i64> {
    let end = now_ms() - 3 * 86_400_000;
    let samples: Vec<_> =
        (-5000..=0).map(|step: i32| (end + i64::from(step) * 15_000, f64::from(step).sin())).collect();
    let series = ["history", "gone"].map(|name| Series::new(&[("__name__", name)], &samples));
    ensure!(endpoint.write(&series).await?.status == 204, "the old version takes no samples");
    // A deletion that matches samples triggers a flush.
    let deleted =
        endpoint.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "gone".to_owned())]).await?;
    ensure!(deleted.status == 204, "{deleted:?}");
    Ok(end)
}

async fn read_history(endpoint: &Endpoint, end: i64) -> Result<String> {
    let result = endpoint.query(r#"{__name__=~"history|gone"}[1d]"#, end).await?.complete()?;
    ensure!(result.series().len() == 1, "the history is missing, or what was deleted is back");
    Ok(result.series()[0].to_string())
}

#[tokio::main]
pub(crate) async fn execute(old: PathBuf) -> Result<()> {
    ensure!(old.is_file(), "{} is no file: it must be the server of the older version", old.display());
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let mut cluster = Cluster::new(ClusterOptions {
        nodes: 3,
        extra_args,
        with_default_shards: true,
        ..ClusterOptions::default()
    })?;
    cluster.tolerate(LogTolerance::Warnings);
    for index in 0..3 {
        cluster.set_binary(index, Some(&old));
        cluster.spawn(index)?;
    }
    cluster.wait_ready().await?;
    let targets: Vec<Endpoint> = (0..3).map(|index| cluster.endpoint(index, TENANT)).collect();
    let end = store_history(&targets[0]).await?;
    let before = read_history(&targets[0], end).await?;
    let options =
        WriterOptions { number: 1, lanes: 40, targets: targets.clone(), retries: 40, pause: Writer::PAUSE };
    let writer = Writer::start(options);
    let reader = Reader::start(targets, writer.counter());
    writer.wait_acked(ACKED.0, ACKED.1).await?;

    let began = now_ms();
    let (new, back) = (None, Some(old.as_path()));
    for (index, binary) in [(0, new), (1, new), (1, back), (0, back), (2, new), (1, new), (0, new)] {
        cluster.terminate(index).await?;
        cluster.set_binary(index, binary);
        let started = std::time::Instant::now();
        cluster.restart(index).await?;
        let version = if binary.is_none() { "new" } else { "old" };
        println!("node-{} is {version}, ready after {:.1} s", index + 1, started.elapsed().as_secs_f64());
        writer.wait_acked(ACKED.0, ACKED.1).await?;
    }
    eventually("all speak the new level of metadata", METADATA_UPGRADE_WITHIN, async || {
        let history = cluster.saturnctl(0, &["ring", "history"])?;
        ensure!(history.contains("metadata level"), "{history}");
        Ok(Some(()))
    })
    .await?;
    // Restart all nodes, so that the new release reads metadata that was written in both versions.
    for index in 0..3 {
        cluster.terminate(index).await?;
        cluster.restart(index).await?;
        writer.wait_acked(ACKED.0, ACKED.1).await?;
    }

    let gap = reader.longest_gap(began, now_ms());
    let results = reader.stop().await?;
    let history = writer.stop().await?;
    let (acked, failed) = (history.count(WriteOutcome::Acked), history.count(WriteOutcome::Unknown));
    let write_gap = history.longest_gap(began, now_ms());
    println!(
        "{acked} samples acknowledged, {failed} failed permanently, {results} complete query results; longest gaps {:.1} s and {:.1} s",
        write_gap.as_secs_f64(),
        gap.as_secs_f64(),
    );
    ensure!(failed == 0, "{failed} writes failed for good");
    for index in 0..3 {
        ensure!(
            read_history(&cluster.endpoint(index, TENANT), end).await? == before,
            "the history has changed"
        );
        history.check(&cluster.endpoint(index, TENANT)).await?;
    }
    println!("every node returns all acknowledged samples, and old samples are unchanged");
    cluster.finish().await
}
