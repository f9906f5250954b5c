//! One ingestion run: sends a load, measures CPU time, verifies the sample count, stops the system and
//! measures its disk usage.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use saturn_chaos_tests::{Endpoint, eventually};

use crate::usage::ended_children_cpu_seconds;
use crate::{Load, RunResult, SystemUnderTest, send_all};

/// Maximum time for acknowledged samples to become visible to queries.
const VISIBILITY_LIMIT: Duration = Duration::from_secs(30);

/// Measures ingestion into a freshly started, empty system, and stops the system afterwards.
pub async fn measure(system: SystemUnderTest, load: &Arc<Load>, clients: usize) -> Result<RunResult> {
    let name = system.name();
    let copies = system.copies();
    let cpu_of_others = ended_children_cpu_seconds()?;
    let cpu_at_start = system.cpu_seconds()?;
    let send_stats = send_all(load, &system.endpoints(), clients).await.with_context(|| name.clone())?;
    let cpu_at_last_ack = system.cpu_seconds()?;
    check_count(&system, load).await.with_context(|| name.clone())?;
    let cpu_of_check = system.cpu_seconds()? - cpu_at_last_ack;
    let disk_bytes = system.stop().await?;
    let cpu_in_all = ended_children_cpu_seconds()? - cpu_of_others;
    Ok(RunResult {
        name,
        copies,
        samples: load.samples,
        send_stats,
        cpu_seconds: cpu_at_last_ack - cpu_at_start,
        cpu_seconds_to_stop: cpu_in_all - cpu_at_start - cpu_of_check,
        disk_bytes,
    })
}

/// Checks through the last node that every sample is stored. Retries, because a peer may make samples visible
/// only some time after accepting them.
pub async fn check_count(system: &SystemUnderTest, load: &Load) -> Result<()> {
    let endpoint = system.query_endpoints().pop().context("no query endpoint")?;
    eventually("all samples are found", VISIBILITY_LIMIT, async || {
        let found = count(&endpoint, load).await?;
        ensure!(found == load.samples, "{} samples were acked, {found} are found", load.samples);
        Ok(Some(()))
    })
    .await
}

/// Counts the stored samples, one metric at a time to keep the queries small.
async fn count(endpoint: &Endpoint, load: &Load) -> Result<u64> {
    // Add one second because the range is left-open. This reaches less than one scrape interval before the
    // first sample.
    let range_seconds = load.span_ms / 1000 + 1;
    let mut found = 0;
    for metric in &load.metrics {
        let query = format!("sum(count_over_time({metric}[{range_seconds}s]))");
        let result = endpoint.query(&query, load.end_ms).await?.complete()?;
        if !result.is_empty() {
            found += result.single()?.parse::<u64>()?;
        }
    }
    Ok(found)
}
