//! Checks that `doctor` names a fault, and passes once it is gone.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use crate::{Cluster, eventually};

/// How long a cluster may take to recover.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(240);
/// How long `doctor` must report no finding, because nodes exchange heartbeats only every few seconds.
const HEALTHY_FOR: Duration = Duration::from_secs(4);

/// Returns the problems that `doctor` reports through a node.
async fn findings(cluster: &Cluster, witness: usize) -> Result<Vec<String>> {
    let findings = cluster.findings(witness).await?;
    Ok(findings.into_iter().map(|[_, check, detail]| format!("{check}: {detail}")).collect())
}

/// Returns all findings, and fails unless one is from this check.
pub(crate) async fn expect_finding(cluster: &Cluster, witness: usize, check: &str) -> Result<Vec<String>> {
    let findings = findings(cluster, witness).await?;
    ensure!(findings.iter().any(|finding| finding.starts_with(check)), "doctor reports {findings:?}");
    Ok(findings)
}

/// Returns the time until `doctor` passes. If `reported` is empty, it receives the first findings.
pub(crate) async fn recovery(
    cluster: &Cluster,
    witness: usize,
    reported: &mut Vec<String>,
) -> Result<Duration> {
    let started = Instant::now();
    let mut healthy_since = None;
    eventually("doctor passes", RECOVERY_TIMEOUT, async || {
        let findings = findings(cluster, witness).await?;
        if reported.is_empty() {
            reported.clone_from(&findings);
        }
        if !findings.is_empty() {
            healthy_since = None;
            bail!("{}", findings.join("; "));
        }

        let since = *healthy_since.get_or_insert_with(Instant::now);
        Ok((since.elapsed() >= HEALTHY_FOR).then(|| since - started))
    })
    .await
}
