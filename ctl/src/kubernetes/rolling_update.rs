//! Holds up an upgrade until Kubernetes can restart the pods without costing a shard its quorum.
//!
//! Kubernetes replaces the pods from the last to the first. It waits for each, but ignores those with lower numbers.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::client::KubernetesClient;
use super::release::Release;
use super::scaling::Progress;
use super::workload::Workload;
use crate::api::ApiClient;
use crate::cluster::ring::quorum::{Health, Quorums};
use crate::terminal::output::print_stderr;

/// How long a node may take to return. The error should come before Helm's default timeout.
const WAIT_MAX: Duration = Duration::from_secs(90);

pub(super) async fn wait_until_safe(api: &ApiClient, release: &Release) -> anyhow::Result<()> {
    let kubernetes = KubernetesClient::new()?;
    let pods: Vec<String> =
        (0..release.replicas).map(|ordinal| format!("{}-{ordinal}", release.name)).collect();
    let mut deadline = Instant::now() + WAIT_MAX;
    let mut progress = Progress::default();
    loop {
        let quorums = match Workload::read(&kubernetes, release).await?.quorums(api).await {
            Ok(quorums) => quorums,
            Err(error) if Instant::now() < deadline => {
                progress.wait(format!("cannot check the quorums: {error:#}")).await;
                continue;
            }
            Err(error) => {
                print_stderr(&format!("warning: continuing without checking the quorums: {error:#}\n"));
                return Ok(());
            }
        };

        // A recovery ends without help, however long it takes.
        if quorums.health.values().all(|health| *health >= Health::Recovering) {
            deadline = Instant::now() + WAIT_MAX;
        }
        let Some(reason) = obstacle(quorums, &pods) else { return Ok(()) };
        ensure!(
            Instant::now() < deadline,
            "cannot restart the pods: {reason}. If this change is the repair, set controller.managePods=true, which \
             replaces broken pods first. To accept the outage, use --no-hooks"
        );
        progress.wait(reason).await;
    }
}

fn obstacle(mut quorums: Quorums, pods: &[String]) -> Option<String> {
    // Waiting protects no group that tolerates no failure, or that has already lost its quorum.
    let health = &quorums.health;
    quorums.groups.retain(|group, _| {
        let serving = group.iter().filter(|node| health.get(*node) >= Some(&Health::Recovering)).count();
        group.len() > 2 && 2 * serving > group.len()
    });

    for pod in pods.iter().rev() {
        if let Some(reason) = quorums.obstacle(&[pod.as_str()].into()) {
            return Some(reason);
        }
        quorums.health.insert(pod.clone(), Health::Healthy);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::Health::{Down, Healthy, Impaired, Recovering};
    use super::*;

    #[test]
    fn an_update_waits_only_if_it_would_cause_the_outage() {
        for (health, is_safe) in [
            (&[Healthy, Healthy, Healthy][..], true),
            (&[Down, Healthy, Healthy], false),
            (&[Healthy, Impaired, Healthy], false),
            (&[Recovering, Healthy, Healthy], false),
            (&[Healthy, Healthy, Down], true),
            (&[Down, Down, Healthy], true),
            (&[Down, Healthy, Healthy, Healthy, Healthy], true),
            (&[Healthy], true),
        ] {
            let pods: Vec<String> = (0..health.len()).map(|ordinal| ordinal.to_string()).collect();
            let quorums = Quorums {
                health: pods.iter().cloned().zip(health.iter().copied()).collect(),
                groups: [(pods.iter().cloned().collect(), "shard 0".to_owned())].into(),
                ..Quorums::default()
            };
            assert_eq!(obstacle(quorums, &pods).is_none(), is_safe, "{health:?}");
        }
    }
}
