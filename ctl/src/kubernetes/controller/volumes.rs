//! Expands the volumes of the nodes to `storage.size`.

use anyhow::{Context as _, ensure};
use jiff::{SignedDuration, Timestamp};

use crate::kubernetes::claims::Claim;
use crate::kubernetes::client::KubernetesClient;
use crate::kubernetes::release::Release;
use crate::kubernetes::workload::Pod;
use crate::terminal::output::print_stderr;

/// How long a driver may take to expand a file system that is in use.
const ONLINE_RESIZE_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);

/// A claim that cannot grow does not hold up the others.
pub(super) async fn expand(release: &Release) -> anyhow::Result<()> {
    let kubernetes = KubernetesClient::new()?;
    let mut errors = Vec::new();
    for claim in Claim::list(&kubernetes, release).await?.iter().filter(|claim| claim.is_too_small(release)) {
        let expanded = claim.expand(&kubernetes, release, "").await;
        match expanded.with_context(|| format!("cannot expand {}", claim.name)) {
            Ok(()) => print_stderr(&format!("expanding {} to {}\n", claim.name, release.storage_size)),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    ensure!(errors.is_empty(), "{}", errors.join("; "));
    Ok(())
}

/// The pods whose file systems grow only when they are mounted again.
pub(super) async fn awaiting_restart<'a>(
    kubernetes: &KubernetesClient,
    release: &Release,
    pods: &'a [Pod],
) -> anyhow::Result<Vec<&'a Pod>> {
    let claims = Claim::list(kubernetes, release).await?;
    let needs_restart = |pod: &&Pod| {
        let pending_since =
            claims.iter().find(|claim| claim.pod == pod.name).and_then(|claim| claim.resize_pending_since);
        pending_since
            .is_some_and(|since| pod.created < since && since + ONLINE_RESIZE_TIMEOUT < Timestamp::now())
    };
    Ok(pods.iter().filter(needs_restart).collect())
}
