//! Implements `--wait`: polls until the shards have moved. The command only observes; the moves continue
//! without it.

use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use saturn_promql::format_duration;
use saturn_proto::report::RingReport;

use super::STATUS;
use super::status::describe;
use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_error};
use crate::terminal::progress::Progress;
use crate::terminal::table::pluralize;
use crate::time::duration;

/// Interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time for a change to reach the polled node.
const CHANGE_ARRIVES_WITHIN: Duration = Duration::from_secs(2);
/// How long the polled node may be unreachable, for example while it restarts.
const UNREACHABLE_MAX: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(crate) struct WaitArgs {
    /// Wait until all shards have moved. Interrupting the command does not stop the moves.
    #[arg(long)]
    pub(super) wait: bool,
    /// Timeout for --wait, such as 30m or 2h.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1d", requires = "wait")]
    timeout: Duration,
}

/// The condition that `--wait` waits for.
#[derive(Clone, Copy)]
pub(super) enum WaitGoal<'a> {
    /// All shards are on the nodes that the member list requires.
    Placed,
    /// All shards are placed, and this node is a member.
    Joined(&'a str),
    /// No shard is moving, regardless of where it belongs.
    NoMoves,
    /// The cluster has at least this many shards, and all can receive samples.
    Shards(u16),
}

impl WaitGoal<'_> {
    /// The number of moves that must finish first, or `None` if that is not known yet.
    fn moves_left(self, report: &RingReport) -> Option<usize> {
        match self {
            Self::NoMoves => Some(report.moves_under_way),
            Self::Shards(count) => (report.shards >= count).then(|| report.pending_shards().into()),
            Self::Joined(node) if !is_member(report, node) => None,
            Self::Placed | Self::Joined(_) => {
                Some(report.moves_planned? + report.moves_under_way + report.replicas_without_state)
            }
        }
    }

    /// Describes the progress towards the goal.
    fn describe(self, report: &RingReport) -> String {
        match (self.moves_left(report), self) {
            (Some(0), Self::Shards(_)) => "the new shards are ready".to_owned(),
            (_, Self::Shards(_)) => "waiting for a quorum of each shard to confirm the new shards".to_owned(),
            (None, Self::Joined(node)) if !is_member(report, node) => format!("{node} is not a member yet"),
            (None, _) => "there are fewer eligible nodes than replicas".to_owned(),
            (Some(0), Self::NoMoves) => "no shard is moving".to_owned(),
            (Some(0), _) => "all shards are in place".to_owned(),
            (Some(left), Self::Placed | Self::Joined(_)) if left == report.replicas_without_state => {
                format!("waiting for the Raft state of {}", pluralize(left, "replica"))
            }
            (Some(left), _) => {
                format!("{} left, {} in progress", pluralize(left, "move"), report.moves_under_way)
            }
        }
    }

    /// The reason why the goal can never be reached, if there is one.
    fn obstacle(self, report: &RingReport) -> Option<&'static str> {
        let waits = !matches!(self, Self::NoMoves | Self::Shards(_)) && report.moves_planned != Some(0);
        let is_stuck = report.is_paused && report.moves_under_way == 0 && waits;
        is_stuck.then_some(
            "rebalancing is paused, so the remaining moves cannot start: run `saturnctl ring rebalance \
             --resume`",
        )
    }
}

fn membership<'a>(report: &'a RingReport, node: &str) -> Option<&'a str> {
    report.members.iter().find(|member| member.id == node).map(|member| member.standing.as_str())
}

fn is_member(report: &RingReport, node: &str) -> bool {
    membership(report, node).is_some_and(|standing| !["stranger", "frontend"].contains(&standing))
}

pub(super) async fn join(
    api: &ApiClient,
    node: &str,
    waiting: &WaitArgs,
    output: Output,
) -> anyhow::Result<Exit> {
    let report: RingReport = api.report(STATUS).await?;
    if membership(&report, node) == Some("frontend") {
        bail!("{node} runs as a frontend, which holds no shards: start it without --roles=frontend");
    }
    if waiting.wait {
        return wait_until(WaitGoal::Joined(node), api, waiting, output).await;
    }
    if !is_member(&report, node) {
        bail!(
            "{node} is not a member: start it with --node.id={node}, --cluster.join and \
             --cluster.secret-file"
        );
    }
    output.print(&report, |_| format!("{node} is a member.\n"))?;
    Ok(Exit::Success)
}

/// Polls the ring until the goal is reached, and then shows its status.
pub(super) async fn wait_until(
    goal: WaitGoal<'_>,
    api: &ApiClient,
    waiting: &WaitArgs,
    output: Output,
) -> anyhow::Result<Exit> {
    let (started, mut last_response) = (Instant::now(), Instant::now());
    let mut progress = Progress::start();
    let (mut most, mut state) = (0, String::new());
    while started.elapsed() < waiting.timeout {
        match api.report::<RingReport>(STATUS).await {
            Ok(report) => {
                last_response = Instant::now();
                let left = goal.moves_left(&report);
                most = most.max(left.unwrap_or_default());
                state = goal.describe(&report);
                let is_fresh = started.elapsed() >= CHANGE_ARRIVES_WITHIN;
                if is_fresh && left == Some(0) {
                    progress.finish(&state);
                    output.print(&report, describe)?;
                    return Ok(Exit::Success);
                }
                if let Some(obstacle) = goal.obstacle(&report).filter(|_| is_fresh) {
                    bail!("{obstacle}");
                }
                progress.show(most - left.unwrap_or(most), most, &state);
            }
            Err(e) if last_response.elapsed() > UNREACHABLE_MAX => return Err(e),
            Err(_) => progress.show(0, 0, &format!("{} is not responding, retrying", api.address())),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    drop(progress);
    let waited = format_duration(i64::try_from(waiting.timeout.as_millis()).unwrap_or(i64::MAX));
    print_error(&format!("timed out after {waited} ({state}); the moves continue in the background"));
    Ok(Exit::TimedOut)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(planned: Option<usize>, under_way: usize, is_paused: bool) -> RingReport {
        RingReport {
            cluster: Some("c".into()),
            placement_version: 1,
            replication_factor: 3,
            shards: 64,
            under_replicated_shards: 0,
            replicas_without_state: 0,
            shards_without_quorum: 0,
            moves_under_way: under_way,
            moves_planned: planned,
            is_paused,
            leader: None,
            metadata_voters: Vec::new(),
            cells: 1,
            possible_cells: 1,
            shard_generations: Vec::new(),
            members: Vec::new(),
        }
    }

    #[test]
    fn each_goal_counts_its_moves() {
        let report = report(Some(3), 2, false);
        assert_eq!(WaitGoal::Placed.moves_left(&report), Some(5));
        assert_eq!(WaitGoal::NoMoves.moves_left(&report), Some(2));
        assert_eq!(WaitGoal::Joined("n9").moves_left(&report), None, "it is no member yet");
    }

    #[test]
    fn waiting_fails_if_moves_are_paused() {
        assert!(WaitGoal::Placed.obstacle(&report(Some(3), 0, true)).is_some());
        assert!(WaitGoal::Placed.obstacle(&report(Some(3), 1, true)).is_none(), "one is still under way");
        assert!(WaitGoal::Placed.obstacle(&report(Some(0), 0, true)).is_none(), "all is in place");
        assert!(WaitGoal::NoMoves.obstacle(&report(Some(3), 0, true)).is_none());
    }

    #[test]
    fn progress_is_reported_in_moves() {
        let described = |planned, under_way| WaitGoal::Placed.describe(&report(planned, under_way, false));
        assert_eq!(described(Some(9), 1), "10 moves left, 1 in progress");
        assert_eq!(described(Some(0), 0), "all shards are in place");
        assert_eq!(WaitGoal::NoMoves.describe(&report(Some(9), 0, true)), "no shard is moving");
        let text = WaitGoal::Joined("n9").describe(&report(Some(0), 0, false));
        assert_eq!(text, "n9 is not a member yet");
    }

    #[test]
    fn a_replica_without_raft_state_is_not_in_place() {
        let report = RingReport { replicas_without_state: 1, ..report(Some(0), 0, false) };
        assert_eq!(WaitGoal::Placed.moves_left(&report), Some(1));
        assert_eq!(WaitGoal::Placed.describe(&report), "waiting for the Raft state of 1 replica");
    }
}
