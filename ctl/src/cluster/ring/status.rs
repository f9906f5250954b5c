//! `saturnctl ring status`: prints the state of the ring once, or continuously with `--watch`.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use saturn_proto::report::{MemberReport, RingReport};

use super::STATUS;
use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, is_stdout_closed, print_error, redraw_screen};
use crate::terminal::table::format_table;

/// Interval between the polls of `--watch`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn show(api: &ApiClient, output: Output) -> anyhow::Result<Exit> {
    let report: RingReport = api.report(STATUS).await?;
    output.print(&report, describe)?;
    Ok(Exit::Success)
}

/// Runs `--watch`. On a terminal it redraws the status; otherwise it prints the status whenever it changes.
pub(super) async fn watch(api: &ApiClient, output: Output) -> anyhow::Result<Exit> {
    let redraws = output == Output::Table && io::stdout().is_terminal();
    let mut latest = Some(api.report::<RingReport>(STATUS).await?);
    while let Some(report) = latest {
        if redraws {
            redraw_screen(&describe(&report))?;
        } else {
            output.print(&report, describe)?;
        }
        latest = next(api, &report).await;
    }
    Ok(Exit::Success)
}

/// Waits for the first report that differs from the one shown. Returns `None` once standard output is closed.
/// The node may restart meanwhile.
async fn next(api: &ApiClient, shown: &RingReport) -> Option<RingReport> {
    let mut is_unreachable = false;
    while !is_stdout_closed() {
        tokio::time::sleep(POLL_INTERVAL).await;
        match api.report::<RingReport>(STATUS).await {
            Ok(report) if is_unreachable || report != *shown => return Some(report),
            Err(e) if !is_unreachable => {
                print_error(&format!("{e:#}; retrying"));
                is_unreachable = true;
            }
            _ => {}
        }
    }
    None
}

pub(super) fn describe(report: &RingReport) -> String {
    let mut text = match &report.cluster {
        Some(cluster) => format!("cluster {cluster}"),
        None => "the cluster is not formed yet".to_owned(),
    };
    text += &format!(", {} shards, replication factor {}", report.shards, report.replication_factor);
    if let Some(leader) = &report.leader {
        text += &format!(", leader {leader}");
    }
    text += "\n\n";
    let mut header = vec!["NODE", "ZONE", "HEALTH", "SINCE", "MEMBERSHIP", "SHARDS", "HTTP ADDRESS"];
    let mut rows: Vec<Vec<String>> = report.members.iter().map(row).collect();
    if report.members.iter().any(|member| member.cell > Some(1)) {
        header.push("CELL");
        for (row, member) in rows.iter_mut().zip(&report.members) {
            row.push(member.cell.map_or_else(|| "-".into(), |cell| cell.to_string()));
        }
    }
    text += &format_table(&header, &rows);
    text.push('\n');
    text += &match (report.shards_without_quorum, report.under_replicated_shards) {
        (0, 0) => "All replicas of all shards are up.\n".to_owned(),
        (0, fewer) if report.replicas_without_state > 0 => format!(
            "{fewer} shards have a replica that is down or lacks state; reads and writes still succeed.\n"
        ),
        (0, fewer) => format!("{fewer} shards have a replica down; reads and writes still succeed.\n"),
        (none, _) => {
            format!(
                "{none} shards have no quorum: writes to them fail, and query results may be incomplete.\n"
            )
        }
    };
    for member in &report.members {
        member.problems.iter().for_each(|problem| text += &format!("{}: {problem}.\n", member.id));
    }
    text += &match (report.moves_planned, report.moves_under_way) {
        (Some(0), 0) => String::new(),
        (Some(planned), under_way) => format!("Shard moves: {under_way} in progress, {planned} pending.\n"),
        (None, _) => "Shards cannot move: there are fewer eligible nodes than replicas.\n".to_owned(),
    };
    for generation in &report.shard_generations {
        let (before, shards) = (generation.shards_before, generation.shards);
        text += &match &generation.from {
            Some(from) => format!("Samples from {from} on use {shards} shards instead of {before}.\n"),
            None => format!("The cluster is growing from {before} to {shards} shards.\n"),
        };
    }
    text.extend(cell_advice(report).map(|advice| format!("The cluster {advice}\n")));
    if report.is_paused {
        text += "Rebalancing is paused. To resume it, run: saturnctl ring rebalance --resume\n";
    }
    text
}

/// Describes the missing cells, if the members could form more.
pub(crate) fn cell_advice(RingReport { cells, possible_cells, .. }: &RingReport) -> Option<String> {
    (cells < possible_cells).then(|| {
        format!(
            "has {cells} of {possible_cells} possible cells, so more pairs of failed nodes can stop a shard than \
             necessary. Preview the change with: saturnctl ring plan cells"
        )
    })
}

fn row(member: &MemberReport) -> Vec<String> {
    let moves = match (member.shards_coming, member.shards_leaving) {
        (0, 0) => String::new(),
        (coming, leaving) => format!(" (+{coming} -{leaving})"),
    };
    let membership = match member.standing.as_str() {
        "stranger" => "not a member",
        _ if member.is_drained => "drained",
        other => other,
    };
    let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".into());
    vec![
        member.id.clone(),
        member.zone.clone(),
        member.state.clone(),
        or_dash(&member.since),
        membership.to_owned(),
        format!("{}{moves}", member.shards_owned),
        or_dash(&member.http_address),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> RingReport {
        let member = |id: &str, state: &str| MemberReport {
            id: id.into(),
            zone: "a".into(),
            cell: Some(1),
            state: state.into(),
            shards_owned: 64,
            shards_coming: 0,
            shards_leaving: 0,
            standing: "active".into(),
            is_drained: false,
            weight: 100,
            since: Some("2026-01-01T00:00:00Z".into()),
            version: None,
            generation: String::new(),
            http_address: Some("127.0.0.1:9090".into()),
            grpc_address: None,
            gossip_address: None,
            problems: if state == "down" { vec!["its clock is wrong".into()] } else { Vec::new() },
        };
        RingReport {
            cluster: Some("c".into()),
            placement_version: 1,
            replication_factor: 3,
            shards: 64,
            under_replicated_shards: 64,
            replicas_without_state: 0,
            shards_without_quorum: 0,
            moves_under_way: 0,
            moves_planned: Some(0),
            is_paused: false,
            leader: Some("n1".into()),
            metadata_voters: vec!["n1".into(), "n2".into()],
            cells: 1,
            possible_cells: 1,
            shard_generations: Vec::new(),
            members: vec![member("n1", "alive"), member("n2", "down")],
        }
    }

    #[test]
    fn table_shows_members_and_problems() {
        assert_eq!(
            describe(&report()),
            "cluster c, 64 shards, replication factor 3, leader n1\n\n\
             NODE  ZONE  HEALTH  SINCE                 MEMBERSHIP  SHARDS  HTTP ADDRESS\n\
             n1    a     alive   2026-01-01T00:00:00Z  active      64      127.0.0.1:9090\n\
             n2    a     down    2026-01-01T00:00:00Z  active      64      127.0.0.1:9090\n\n\
             64 shards have a replica down; reads and writes still succeed.\nn2: its clock is wrong.\n"
        );
    }

    #[test]
    fn moves_are_in_the_table() {
        let mut report = report();
        report.members[0].shards_coming = 2;
        (report.moves_under_way, report.moves_planned, report.is_paused) = (2, Some(7), true);
        let text = describe(&report);
        assert!(text.contains("64 (+2 -0)"), "{text}");
        assert!(text.contains("2 in progress, 7 pending.\nRebalancing is paused"), "{text}");
    }
}
