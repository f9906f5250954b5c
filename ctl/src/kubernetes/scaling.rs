//! Keeps the members of the cluster in step with the pods of the StatefulSet.
//!
//! The hook drains the nodes before their pods are removed, and the controller forgets them afterwards. A pod that
//! comes back before that is undrained, and one that comes back later joins as a new node.

use std::time::Duration;

use saturn_proto::report::{MemberReport, NodeReport, PlanReport, RingReport};

use super::release::Release;
use crate::api::ApiClient;
use crate::apply::inventory::Inventory;
use crate::cluster::ring;
use crate::terminal::output::print_stderr;
use crate::terminal::table::pluralize;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The inventory of the nodes that the hook has drained. Those that an operator drains stay drained.
const DRAINED: &str = "drained";

fn is_surplus(release: &Release, member: &MemberReport) -> bool {
    let is_member = ["active", "draining"].contains(&&member.standing[..]);
    is_member && release.ordinal(&member.id).is_some_and(|ordinal| ordinal >= release.replicas)
}

fn shards_of(member: &MemberReport) -> usize {
    member.shards_owned.max(member.shards_leaving) + member.shards_coming
}

async fn change(api: &ApiClient, action: &str, member: &MemberReport) -> anyhow::Result<()> {
    api.admin_post::<PlanReport>(&format!("/api/v1/admin/ring/{action}"), &[("node", member.id.clone())])
        .await?;
    print_stderr(&format!("{action} {}\n", member.id));
    Ok(())
}

/// Waits while a node copies back lost data. The StatefulSet would not wait for a pod with a lower number. A
/// recovery that lacks a node cannot finish, so then this does not wait.
pub(super) async fn wait_for_recovery(api: &ApiClient, ring: &RingReport) {
    let report = async |api: &ApiClient| api.report::<NodeReport>("/api/v1/status/node").await;
    let mut progress = Progress::default();
    loop {
        let members = ring.members.iter().filter(|member| member.shards_owned > 0);
        let reports =
            futures::future::try_join_all(members.map(|member| api.on_member(member, &report))).await;
        let Some(node) = reports.into_iter().flatten().find(|node| node.lost_shards > 0) else { return };
        progress.wait(format!("{} is recovering {}", node.id, pluralize(node.lost_shards, "shard"))).await;
    }
}

/// Drains the members whose pods the release removes, and waits until the cluster no longer needs them.
pub(super) async fn drain_surplus(
    api: &ApiClient,
    release: &Release,
    ring: &RingReport,
) -> anyhow::Result<()> {
    let name = release.inventory(DRAINED);
    let inventory = Inventory(api, &name);
    let (surplus, kept): (Vec<_>, Vec<_>) =
        ring.members.iter().partition(|member| is_surplus(release, member));
    // A cluster that runs an older version has no inventories.
    let drained = inventory.entries().await;
    for member in kept.iter().filter(|member| drained.iter().any(|drained| drained.contains(&member.id))) {
        if member.standing == "draining" {
            change(api, "undrain", member).await?;
        }
        inventory.remove([member.id.clone()]).await?;
    }
    if surplus.is_empty() {
        return Ok(());
    }
    let factor = ring.replication_factor;
    anyhow::ensure!(
        release.replicas >= factor.into(),
        "the cluster's replication factor is {factor}: lower it first with `saturnctl ring replication`"
    );
    for member in surplus.iter().filter(|member| member.standing == "active") {
        if drained.is_ok() {
            inventory.add([member.id.clone()]).await?;
        }
        change(api, "drain", member).await?;
    }
    // The first node is always a metadata voter, and only voters know who the others are.
    let first = kept.iter().find(|member| release.ordinal(&member.id) == Some(0));
    let status = async |api: &ApiClient| api.report::<RingReport>(ring::STATUS).await;
    let mut progress = Progress::default();
    loop {
        let of_first = async { api.on_member(first?, &status).await.ok() };
        let report = match of_first.await {
            Some(report) => Ok(report),
            None => status(api).await,
        };
        match report.map(|report| obstacle(release, &report)) {
            Ok(None) => return Ok(()),
            Ok(Some(reason)) => progress.wait(reason).await,
            Err(error) => progress.wait(format!("{error:#}")).await,
        }
    }
}

/// Why the surplus pods cannot be stopped yet.
fn obstacle(release: &Release, ring: &RingReport) -> Option<String> {
    let mut surplus = ring.members.iter().filter(|member| is_surplus(release, member));
    let shards: usize = surplus.clone().map(shards_of).sum();
    if shards > 0 {
        let hint = if ring.is_paused { "; rebalancing is paused" } else { "" };
        Some(format!("{} left to move{hint}", pluralize(shards, "replica")))
    } else if ring.replicas_without_state > 0
        || surplus.any(|member| ring.metadata_voters.contains(&member.id))
    {
        Some("the metadata is moving to the remaining nodes".to_owned())
    } else {
        None
    }
}

/// Removes the drained members whose pods are gone.
pub(super) async fn forget_removed(api: &ApiClient, release: &Release) -> anyhow::Result<()> {
    let ring: RingReport = api.report(ring::STATUS).await?;
    for member in ring.members.iter().filter(|member| is_surplus(release, member)) {
        if member.standing == "draining" && shards_of(member) == 0 && member.state != "alive" {
            change(api, "forget", member).await?;
            Inventory(api, &release.inventory(DRAINED)).remove([member.id.clone()]).await?;
        }
    }
    Ok(())
}

/// Prints the reason for waiting whenever it changes.
#[derive(Default)]
struct Progress(String);

impl Progress {
    async fn wait(&mut self, reason: String) {
        if self.0 != reason {
            print_stderr(&format!("waiting: {reason}\n"));
            self.0 = reason;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
