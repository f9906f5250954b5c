//! Decides whether nodes can stop without costing a shard or the member list its quorum. It uses only reports that every
//! release serves, because it also guards upgrades.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use saturn_proto::report::{MemberReport, NodeReport, RingReport, ShardReport};
use serde::Serialize;

use super::STATUS;
use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;

/// How long a member may take to report its state.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);

/// The contribution of a member to a quorum, from none to all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Down,
    /// It may serve some requests, but nobody can rely on it.
    Impaired,
    /// It accepts writes, and still copies data that it has lost.
    Recovering,
    Healthy,
}

/// The health of all members, and the groups of members that need a majority.
#[derive(Debug, Default)]
pub(crate) struct Quorums {
    pub(crate) health: BTreeMap<String, Health>,
    pub(crate) zones: BTreeMap<String, String>,
    /// Each distinct group, with the name of one of its users.
    pub(crate) groups: BTreeMap<BTreeSet<String>, String>,
}

impl Quorums {
    pub(crate) async fn fetch(api: &ApiClient) -> anyhow::Result<Self> {
        let ring: RingReport = api.report(STATUS).await?;
        ensure!(ring.cluster.is_some(), "the cluster is not formed");
        let shards: Vec<ShardReport> = api.report("/api/v1/status/shards").await?;
        let is_member = |member: &&MemberReport| ["active", "draining"].contains(&&member.standing[..]);
        let members: Vec<&MemberReport> = ring.members.iter().filter(is_member).collect();

        let reports = join_all(members.iter().map(|member| ask(api, member, "/api/v1/status/node"))).await;
        let mut quorums = Self::default();
        for (member, report) in members.iter().zip(&reports) {
            quorums.health.insert(member.id.clone(), health_of(member, report.as_ref()));
            quorums.zones.insert(member.id.clone(), member.zone.clone());
        }
        for unreachable in reports.iter().flatten().flat_map(|report| report.unreachable.keys()) {
            quorums
                .health
                .entry(unreachable.clone())
                .and_modify(|health| *health = Health::Impaired.min(*health));
        }

        shards.iter().rev().for_each(|shard| quorums.add_shard(shard));
        let mut voters = ring.metadata_voters.clone();
        let mut responsive = members.iter().zip(&reports).filter(|(_, report)| report.is_some());
        while voters.is_empty() {
            let (member, _) = responsive.next().context("no metadata voter responds")?;
            voters = ask::<RingReport>(api, member, STATUS).await.map_or(voters, |ring| ring.metadata_voters);
        }
        quorums.groups.entry(voters.into_iter().collect()).or_insert("the member list".to_owned());
        Ok(quorums)
    }

    /// A shard that is moving needs a quorum of its replicas both before and after the move.
    fn add_shard(&mut self, shard: &ShardReport) {
        let name = format!("shard {}", shard.shard);
        if let Some(moving) = &shard.moving {
            let staying =
                shard.slots.iter().enumerate().filter(|(slot, _)| *slot != usize::from(moving.slot));
            let after = staying.map(|(_, node)| node).chain([&moving.to]);
            self.groups.insert(after.cloned().collect(), name.clone());
        }
        self.groups.insert(shard.slots.iter().cloned().collect(), name);
    }

    pub(crate) fn health_of(&self, node: &str) -> Health {
        self.health.get(node).copied().unwrap_or(Health::Down)
    }

    pub(crate) fn are_all_healthy(&self) -> bool {
        self.health.values().all(|health| *health == Health::Healthy)
    }

    /// The reason why these nodes cannot stop together. A majority must remain that is as useful as they are.
    pub(crate) fn obstacle(&self, stopping: &BTreeSet<&str>) -> Option<String> {
        self.groups.iter().find_map(|(group, name)| {
            let (leaving, staying): (Vec<&str>, Vec<&str>) =
                group.iter().map(String::as_str).partition(|node| stopping.contains(node));
            let best =
                leaving.iter().map(|node| self.health_of(node)).max().filter(|best| *best > Health::Down)?;

            let needed = best.max(Health::Recovering);
            let (fit, unfit): (Vec<&str>, Vec<&str>) =
                staying.iter().partition(|node| self.health_of(node) >= needed);
            if 2 * fit.len() > group.len() {
                return None;
            }

            let causes: String = unfit.iter().map(|node| format!("; {}", self.describe(node))).collect();
            Some(format!("{name} would have no quorum without {}{causes}", leaving.join(" and ")))
        })
    }

    fn describe(&self, node: &str) -> String {
        match self.health_of(node) {
            Health::Down => format!("{node} is down"),
            Health::Impaired => format!("{node} does not respond reliably, or rejects writes"),
            Health::Recovering => format!("{node} is copying data that it has lost"),
            Health::Healthy => format!("{node} is healthy"),
        }
    }
}

async fn ask<T: serde::de::DeserializeOwned>(
    api: &ApiClient,
    member: &MemberReport,
    path: &str,
) -> Option<T> {
    let report = async |api: &ApiClient| api.report::<T>(path).await;
    tokio::time::timeout(MEMBER_TIMEOUT, api.on_member(member, &report)).await.ok()?.ok()
}

fn health_of(member: &MemberReport, report: Option<&NodeReport>) -> Health {
    match report {
        None if member.state == "down" => Health::Down,
        None => Health::Impaired,
        Some(report) if !report.ready => Health::Down,
        Some(report) if report.storage_problem.is_some() || member.state != "alive" => Health::Impaired,
        Some(report) if report.lost_shards > 0 => Health::Recovering,
        Some(_) => Health::Healthy,
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StopCheck {
    can_stop: bool,
    obstacle: Option<String>,
}

/// `saturnctl ring can-stop`.
pub(super) async fn check(api: &ApiClient, nodes: &[String], output: Output) -> anyhow::Result<Exit> {
    let quorums = Quorums::fetch(api).await?;
    if let Some(unknown) = nodes.iter().find(|node| !quorums.health.contains_key(*node)) {
        anyhow::bail!("{unknown} is not a member that stores samples; see `saturnctl ring status`");
    }

    let obstacle = quorums.obstacle(&nodes.iter().map(String::as_str).collect());
    let result = StopCheck { can_stop: obstacle.is_none(), obstacle };
    output.print(&result, |result| match &result.obstacle {
        None => format!("{} can stop: no shard loses its quorum\n", nodes.join(", ")),
        Some(obstacle) => format!("{obstacle}\n"),
    })?;
    Ok(if result.can_stop { Exit::Success } else { Exit::Problem })
}

#[cfg(test)]
mod tests {
    use saturn_proto::report::SlotMoveReport;

    use super::Health::{Down, Healthy, Impaired, Recovering};
    use super::*;

    /// Whether `a` can stop, if a shard is on the first three of the nodes `a` to `d`.
    fn can_stop(health: [Health; 4], moving: Option<SlotMoveReport>) -> bool {
        let nodes = ["a", "b", "c", "d"].map(str::to_owned);
        let mut quorums =
            Quorums { health: nodes.clone().into_iter().zip(health).collect(), ..Quorums::default() };
        quorums.add_shard(&ShardReport {
            shard: 0,
            epoch: 1,
            slots: nodes[..3].to_vec(),
            moving,
            leader: None,
            sealed_windows: 0,
            deletions: 0,
            digest: None,
            history: Vec::new(),
        });
        quorums.obstacle(&["a"].into()).is_none()
    }

    #[test]
    fn a_node_can_stop_if_a_majority_as_useful_remains() {
        for (health, expected) in [
            ([Healthy, Healthy, Healthy, Down], true),
            ([Healthy, Healthy, Down, Healthy], false),
            ([Healthy, Healthy, Impaired, Healthy], false),
            ([Healthy, Healthy, Recovering, Healthy], false),
            ([Recovering, Healthy, Recovering, Healthy], true),
            ([Recovering, Healthy, Down, Healthy], false),
            ([Impaired, Healthy, Healthy, Healthy], true),
            ([Impaired, Healthy, Impaired, Healthy], false),
            ([Down, Down, Down, Down], true),
        ] {
            assert_eq!(can_stop(health, None), expected, "{health:?}");
        }
    }

    #[test]
    fn the_target_of_a_move_counts_too() {
        let moving =
            || Some(SlotMoveReport { slot: 2, to: "d".into(), step: "begun".into(), progress: None });
        assert!(can_stop([Healthy; 4], moving()));
        assert!(!can_stop([Healthy, Healthy, Healthy, Down], moving()));
    }
}
