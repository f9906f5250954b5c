//! `saturnctl shard` and `saturnctl repair`: list shards, and repair their replicas.

use anyhow::Context as _;
use clap::{Args, Subcommand};
use saturn_proto::report::{RepairReport, RingReport, ShardReport, SlotMoveReport};

use crate::api::{ApiClient, NodeArg};
use crate::cluster::missing::{self, AcceptLossArgs};
use crate::cluster::ring::{self, describe_history};
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::terminal::progress::Progress;
use crate::terminal::table::{format_table, pluralize};

#[derive(Subcommand)]
pub(crate) enum ShardCommand {
    /// List all shards with their replicas and the moves in progress.
    Ls {
        #[command(flatten)]
        digest: DigestArg,
    },
    /// Show one shard with its history.
    Show {
        /// Shard number.
        #[arg(value_name = "NUMBER")]
        shard: u16,
        #[command(flatten)]
        digest: DigestArg,
    },
    /// List the time ranges that replicas lack, and how far they have fetched them.
    #[command(
        after_help = "Exit codes: 0 all ranges can be filled, 3 some have no source, 1 the request failed."
    )]
    Missing,
    /// Give up the missing ranges that have no source, so that queries of them succeed again.
    AcceptLoss(AcceptLossArgs),
}

#[derive(Args)]
pub(crate) struct DigestArg {
    /// Include a digest of the samples on the node at --address, for comparing replicas. Reads all samples
    /// and requires the cluster secret.
    #[arg(long)]
    digest: bool,
}

#[derive(Args)]
pub(crate) struct RepairArgs {
    /// Repair only this shard.
    #[arg(long, value_name = "NUMBER")]
    shard: Option<u16>,
    #[command(flatten)]
    node: NodeArg,
}

pub(crate) async fn run(api: &ApiClient, command: &ShardCommand, output: Output) -> anyhow::Result<Exit> {
    let (mut parameters, digest, describe): (_, _, fn(&[ShardReport]) -> String) = match command {
        ShardCommand::Ls { digest } => (vec![], digest, table),
        ShardCommand::Show { shard, digest } => (vec![("shard", shard.to_string())], digest, describe_one),
        ShardCommand::Missing => return missing::list(api, output).await,
        ShardCommand::AcceptLoss(args) => return missing::accept_loss(api, args, output).await,
    };
    let path = "/api/v1/status/shards";
    let reports: Vec<ShardReport> = if digest.digest {
        parameters.push(("digest", "true".to_owned()));
        api.admin_report(path, &parameters).await?
    } else {
        api.report_with(path, None, &parameters).await?
    };
    output.print(&reports[..], describe)?;
    Ok(Exit::Success)
}

fn describe_one(reports: &[ShardReport]) -> String {
    let mut text = table(reports);
    for shard in reports {
        text += &format!("\n{} two-hour windows are identical on all replicas\n", shard.sealed_windows);
        if shard.deletions > 0 {
            text += &format!("{} deletions are waiting for a replica that is down\n", shard.deletions);
        }
        if !shard.history.is_empty() {
            text += &format!("\n{}", describe_history(&shard.history, "EPOCH"));
        }
    }
    text
}

fn table(reports: &[ShardReport]) -> String {
    let row = |report: &ShardReport| {
        let mut row = vec![
            report.shard.to_string(),
            report.epoch.to_string(),
            report.slots.join(" "),
            report.leader.clone().unwrap_or_else(|| "-".into()),
            report.moving.as_ref().map_or_else(|| "-".into(), |moving| describe_move(report, moving)),
        ];
        row.extend(report.digest.clone());
        row
    };
    let rows: Vec<Vec<String>> = reports.iter().map(row).collect();
    let mut header = vec!["SHARD", "EPOCH", "REPLICAS", "LEADER", "MOVE"];
    if reports.iter().any(|report| report.digest.is_some()) {
        header.push("DIGEST");
    }
    format_table(&header, &rows)
}

/// Formats a move, such as `n1 to n4: copying, 3 of 9 windows, 12 MiB`.
fn describe_move(report: &ShardReport, moving: &SlotMoveReport) -> String {
    let from = report.slots.get(usize::from(moving.slot)).map_or("?", String::as_str);
    let step = match moving.step.as_str() {
        "begun" => "copying",
        "activated" => "finishing",
        other => other,
    };
    let progress = moving.progress.as_ref().map(|progress| {
        let (done, total) = (progress.windows_done, progress.windows_total);
        format!(", {done} of {total} windows, {} MiB", progress.bytes >> 20)
    });
    format!("{from} to {}: {step}{}", moving.to, progress.unwrap_or_default())
}

/// Repairs shards with one request each, because each may take long.
pub(crate) async fn repair(api: &ApiClient, args: &RepairArgs, output: Output) -> anyhow::Result<Exit> {
    let shards: Vec<u16> = match args.shard {
        Some(shard) => vec![shard],
        None => (0..api.report::<RingReport>(ring::STATUS).await?.shards).collect(),
    };
    let api = args.node.select(api);
    let mut report = RepairReport { shards: 0, failed: 0, taken: 0 };
    let mut progress = Progress::start();
    for (done, shard) in shards.iter().enumerate() {
        progress.show(done, shards.len(), &format!("{done} of {} shards compared", shards.len()));
        let one: RepairReport = api
            .admin_post("/api/v1/admin/repair", &[("shard", shard.to_string())])
            .await
            .with_context(|| format!("shard {shard} (after {done} of {} shards)", shards.len()))?;
        report.shards += one.shards;
        report.failed += one.failed;
        report.taken += one.taken;
    }
    progress.clear();
    output.print(&report, describe_repair)?;
    Ok(if report.failed == 0 { Exit::Success } else { Exit::Incomplete })
}

fn describe_repair(report: &RepairReport) -> String {
    let compared = format!("{} compared", pluralize(report.shards, "shard"));
    let mut text = match report.taken {
        0 => format!("{compared}: no samples were missing.\n"),
        taken => format!("{compared}: copied samples from {}.\n", pluralize(taken, "differing replica")),
    };
    if report.failed > 0 {
        text += &format!("{} could not be compared with all replicas.\n", pluralize(report.failed, "shard"));
    }
    text
}

#[cfg(test)]
mod tests {
    use saturn_proto::report::MoveProgress;

    use super::*;

    #[test]
    fn a_move_names_both_nodes() {
        let progress =
            MoveProgress { seconds: 1.0, bytes: 12 << 20, samples: 5, windows_done: 3, windows_total: 9 };
        let moving =
            SlotMoveReport { slot: 1, to: "n4".into(), step: "begun".into(), progress: Some(progress) };
        let report = ShardReport {
            shard: 7,
            epoch: 2,
            slots: vec!["n1".into(), "n2".into(), "n3".into()],
            moving: Some(moving),
            leader: None,
            sealed_windows: 0,
            deletions: 0,
            digest: None,
            history: Vec::new(),
        };
        assert_eq!(
            table(&[report]),
            "SHARD  EPOCH  REPLICAS  LEADER  MOVE\n\
             7      2      n1 n2 n3  -       n2 to n4: copying, 3 of 9 windows, 12 MiB\n"
        );
    }

    #[test]
    fn repair_reports_what_it_found() {
        let text = |failed, taken| describe_repair(&RepairReport { shards: 64, failed, taken });
        assert_eq!(text(0, 0), "64 shards compared: no samples were missing.\n");
        assert!(text(2, 5).contains("copied samples from 5 differing replicas"), "{}", text(2, 5));
        assert!(text(2, 5).contains("2 shards could not be compared"), "{}", text(2, 5));
    }
}
