//! Keeps the members of the cluster in step with the pods of the StatefulSet.
//!
//! Nodes are drained before their pods are removed, and forgotten afterwards. A pod that
//! comes back before that is undrained, and one that comes back later joins as a new node.

use std::time::Duration;

use saturn_proto::report::{MemberReport, PlanReport, RingReport};

use super::release::Release;
use crate::api::ApiClient;
use crate::apply::inventory::Inventory;
use crate::cluster::ring;
use crate::terminal::output::print_stderr;
use crate::terminal::table::pluralize;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The inventory of the nodes that a release has drained. Those that an operator drains stay drained.
const DRAINED: &str = "drained";
/// Marks a StatefulSet in which the controller runs more pods than this number until they are drained.
pub(super) const DRAINING_ANNOTATION: &str = "saturn/draining-to";

pub(super) fn is_surplus(release: &Release, member: &MemberReport) -> bool {
    let is_member = ["active", "draining"].contains(&&member.standing[..]);
    is_member && release.ordinal(&member.id).is_some_and(|ordinal| ordinal >= release.replicas)
}

pub(super) fn shards_of(member: &MemberReport) -> usize {
    member.shards_owned.max(member.shards_leaving) + member.shards_coming
}

async fn change(api: &ApiClient, action: &str, member: &MemberReport) -> anyhow::Result<()> {
    api.admin_post::<PlanReport>(&format!("/api/v1/admin/ring/{action}"), &[("node", member.id.clone())])
        .await?;
    print_stderr(&format!("{action} {}\n", member.id));
    Ok(())
}

/// Drains the members whose pods the release removes, and waits until the cluster no longer needs them.
pub(super) async fn drain_surplus(
    api: &ApiClient,
    release: &Release,
    ring: &RingReport,
) -> anyhow::Result<()> {
    undrain_kept(api, release, ring).await?;
    if !ring.members.iter().any(|member| is_surplus(release, member)) {
        return Ok(());
    }
    start_drains(api, release, ring).await?;

    let mut progress = Progress::default();
    loop {
        match obstacle(api, release, ring).await {
            Ok(None) => return Ok(()),
            Ok(Some(reason)) => progress.wait(reason).await,
            Err(error) => progress.wait(format!("{error:#}")).await,
        }
    }
}

/// Undrains the members that an earlier release was about to remove.
async fn undrain_kept(api: &ApiClient, release: &Release, ring: &RingReport) -> anyhow::Result<()> {
    let name = release.inventory(DRAINED);
    let inventory = Inventory(api, &name);
    let drained = inventory.entries().await?;

    for member in
        ring.members.iter().filter(|member| !is_surplus(release, member) && drained.contains(&member.id))
    {
        if member.standing == "draining" {
            change(api, "undrain", member).await?;
        }
        inventory.remove([member.id.clone()]).await?;
    }
    Ok(())
}

pub(super) async fn start_drains(
    api: &ApiClient,
    release: &Release,
    ring: &RingReport,
) -> anyhow::Result<()> {
    let factor = ring.replication_factor;
    anyhow::ensure!(
        release.replicas >= factor.into(),
        "the cluster's replication factor is {factor}: lower it first with `saturnctl ring replication`"
    );

    let name = release.inventory(DRAINED);
    let inventory = Inventory(api, &name);
    for member in
        ring.members.iter().filter(|member| is_surplus(release, member) && member.standing == "active")
    {
        if inventory.entries().await.is_ok() {
            inventory.add([member.id.clone()]).await?;
        }
        change(api, "drain", member).await?;
    }
    Ok(())
}

/// Why the surplus pods cannot be stopped yet. `known` is any earlier report.
pub(super) async fn obstacle(
    api: &ApiClient,
    release: &Release,
    known: &RingReport,
) -> anyhow::Result<Option<String>> {
    // The first node is always a metadata voter, and only voters know who the others are.
    let first = known.members.iter().find(|member| release.ordinal(&member.id) == Some(0));
    let status = async |api: &ApiClient| api.report::<RingReport>(ring::STATUS).await;
    let of_first = async { api.on_member(first?, &status).await.ok() };

    let ring = match of_first.await {
        Some(ring) => ring,
        None => status(api).await?,
    };
    Ok(obstacle_in(release, &ring))
}

fn obstacle_in(release: &Release, ring: &RingReport) -> Option<String> {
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
pub(super) async fn forget_removed(
    api: &ApiClient,
    release: &Release,
    ring: &RingReport,
) -> anyhow::Result<()> {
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
pub(super) struct Progress(String);

impl Progress {
    pub(super) fn report(&mut self, reason: String) {
        if self.0 != reason {
            print_stderr(&format!("waiting: {reason}\n"));
            self.0 = reason;
        }
    }

    pub(super) async fn wait(&mut self, reason: String) {
        self.report(reason);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
