//! Black-box tests of the archive: queries of archived samples, and the restore of a lost cluster.

mod bucket;
mod more_shards;
mod restores;
mod system;
mod tenant_deletion;
mod tenant_retention;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, Endpoint, eventually, now_ms};
use saturn_proto::report::ArchiveReport;

const MINUTE: i64 = 60_000;
const DAY: i64 = 24 * 60 * MINUTE;
const JOBS: [&str; 6] = ["api", "cart", "mail", "pay", "search", "shop"];
const ARCHIVED_WITHIN: Duration = Duration::from_secs(90);
/// Short maintenance and archive intervals. Samples are archived once their day has been compacted.
const INTERVALS: [(&str, Duration); 2] =
    [("maintenance", Duration::from_secs(1)), ("archive", Duration::from_secs(2))];

/// Writes an archive key file, and returns its path.
pub(crate) fn key_file(dir: &Path) -> Result<String> {
    use std::os::unix::fs::PermissionsExt as _;
    let file = dir.join("archive.key");
    std::fs::write(&file, "the secret of an archive under test")?;
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600))?;
    Ok(file.display().to_string())
}

/// Returns the start of the first day that the tests archive.
fn first_day() -> i64 {
    now_ms().div_euclid(DAY) * DAY - 6 * DAY
}

/// Number of days that the tests archive. The last one ended several days ago.
const DAYS: i64 = 3;

/// Writes gauges with one sample per minute of these days. Returns the number of samples.
async fn fill(endpoint: &Endpoint) -> Result<u64> {
    let minutes: Vec<i64> = (0..DAYS * 24 * 60).collect();
    for (job, pace) in JOBS.into_iter().zip(7_u32..) {
        for minutes in minutes.chunks(1000) {
            let value = |minute: i64| (minute * i64::from(pace) % 1013) as f64;
            let samples: Vec<(i64, f64)> =
                minutes.iter().map(|minute| (first_day() + minute * MINUTE, value(*minute))).collect();
            let response =
                endpoint.write(&[Series::new(&[("__name__", "load"), ("job", job)], &samples)]).await?;
            ensure!(response.status == 204, "{response:?}");
        }
    }
    // A deletion that matches a series flushes the samples to disk.
    let gone = [Series::new(&[("__name__", "gone")], &[(first_day(), 1.0)])];
    ensure!(endpoint.write(&gone).await?.status == 204, "written");
    let form = [("match[]", "gone".to_owned())];
    let response = endpoint.post_form("/api/v1/admin/tsdb/delete_series", &form).await?;
    ensure!(response.status == 204, "{response:?}");
    Ok((JOBS.len() * minutes.len()) as u64)
}

fn status(cluster: &Cluster, index: usize) -> Result<ArchiveReport> {
    // The command exits with code 3 if a node has a problem.
    Ok(serde_json::from_str(&cluster.saturnctl(index, &["archive", "status", "--output", "json"])?)?)
}

/// Waits until the archive holds `samples` samples, all of them in complete days.
async fn wait_archived(cluster: &Cluster, index: usize, samples: u64) -> Result<()> {
    eventually("the samples are archived", ARCHIVED_WITHIN, async || {
        // A compaction must run first.
        cluster.saturnctl(index, &["archive", "save"])?;
        let nodes = status(cluster, index)?.nodes;
        let sum = |of: fn(&saturn_proto::report::ArchiveNodeReport) -> u64| nodes.iter().map(of).sum::<u64>();
        let (shards, objects) = (sum(|node| node.shards), sum(|node| node.objects));
        let is_done = sum(|node| node.samples) == samples && sum(|node| node.waiting) == 0;
        Ok((is_done && objects == DAYS as u64 * shards).then_some(()))
    })
    .await
}
