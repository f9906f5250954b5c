//! `saturnctl archive`: shows the archive's status, uploads to it, verifies it, and restores from it.

mod restore;
mod save;
mod verify;

use std::collections::BTreeSet;

use std::time::Duration;

use clap::Subcommand;
use saturn_model::format_bytes;
use saturn_proto::report::{ArchiveNodeReport, ArchiveReport};

use crate::api::ApiClient;
use crate::terminal::escape;
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::terminal::table::{format_table, is_cut, pluralize};
use crate::time::rfc3339;

pub(super) const STATUS: &str = "/api/v1/status/archive";
/// Interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Subcommand)]
pub(crate) enum ArchiveCommand {
    /// Show the contents of the archive and the pending uploads.
    Status,
    /// Upload all data that is due for archiving now and wait for completion, for example before an upgrade.
    Save(save::SaveArgs),
    /// Read the whole archive and verify its checksums. Needs no cluster if you pass the URL.
    #[command(after_help = "\
Example:
  saturnctl archive verify s3://backups/saturn --archive-key-file archive.key

Object store credentials come from the same environment variables as on the nodes,
such as AWS_ACCESS_KEY_ID.
Exit codes: 0 the archive is intact, 3 it is damaged, 1 it could not be read.")]
    Verify(verify::VerifyArgs),
    /// Restore a cluster from its archive: samples, tenants, keys, rules, alerts, silences and dashboards.
    #[command(after_help = "\
First form a new cluster with the same --cluster.shards and --archive.url. If you run this command on
the cluster that wrote the archive, it restores only samples that were lost or deleted since.

Examples:
  saturnctl archive restore
  saturnctl archive restore --at 2026-12-20 --tenant shop --match orders_total")]
    Restore(restore::RestoreArgs),
}

pub(crate) async fn run(api: &ApiClient, command: &ArchiveCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        ArchiveCommand::Status => {
            let report: ArchiveReport = api.report(STATUS).await?;
            let has_failed = report.nodes.iter().any(|node| {
                node.error.is_some() || node.restore.as_ref().is_some_and(|restore| restore.error.is_some())
            });
            output.print(&report, describe)?;
            Ok(if has_failed { Exit::Problem } else { Exit::Success })
        }
        ArchiveCommand::Save(args) => save::run(api, args, output).await,
        ArchiveCommand::Verify(args) => verify::run(api, args, output).await,
        ArchiveCommand::Restore(args) => restore::run(api, args, output).await,
    }
}

fn describe(report: &ArchiveReport) -> String {
    let all = |of: fn(&ArchiveNodeReport) -> u64| report.nodes.iter().map(of).sum::<u64>();
    let encrypted = if report.is_encrypted { "encrypted" } else { "not encrypted" };
    let first = report.nodes.iter().filter_map(|node| node.first_ms).min();
    let last = report.nodes.iter().filter_map(|node| node.last_ms).max();
    let times = match first.zip(last) {
        Some((first, last)) => format!(", from {} to {}", rfc3339(first), rfc3339(last)),
        None => String::new(),
    };
    let mut text = format!(
        "{}, {encrypted}\n{} in {}, {}{times}\n",
        report.url,
        pluralize(all(|node| node.samples), "sample"),
        pluralize(all(|node| node.objects), "object"),
        format_bytes(all(|node| node.bytes)),
    );
    let storage_class_bytes = all(|node| node.storage_class_bytes);
    if storage_class_bytes > 0 {
        text += &format!("{} of them in the storage class for old days\n", format_bytes(storage_class_bytes));
    }
    if let Some(covered_ms) = covered_ms(report) {
        text += &format!("Complete up to {}\n", rfc3339(covered_ms));
    }

    let row = |node: &ArchiveNodeReport| {
        vec![
            node.node.clone(),
            node.shards.to_string(),
            node.waiting.to_string(),
            node.done_ms.map_or("never".to_owned(), rfc3339),
            node.error.clone().unwrap_or_else(|| "-".to_owned()),
        ]
    };
    let rows: Vec<Vec<String>> = report.nodes.iter().map(row).collect();
    text += &format!("\n{}", format_table(&["NODE", "SHARDS", "PENDING", "LAST SYNC", "ERROR"], &rows));
    // An error ends with its cause.
    if let Some(error) =
        report.nodes.iter().filter_map(|node| node.error.as_deref()).find(|error| is_cut(error))
    {
        text += &format!("\nError: {}\n", escape::line(error));
    }

    let pending = report.nodes.iter().flat_map(|node| &node.pending);
    let pending: Vec<Vec<String>> = pending
        .map(|object| vec![object.shard.to_string(), object.key.clone(), object.reason.clone()])
        .collect();
    if !pending.is_empty() {
        text += &format!("\n{}", format_table(&["SHARD", "PENDING OBJECT", "REASON"], &pending));
    }
    if let Some(error) = report.nodes.iter().find_map(|node| node.cleanup_error.as_ref()) {
        text += &format!("\nOld objects are not removed: {error}\n");
    }
    if let Some(error) = report.nodes.iter().find_map(|node| node.storage_class_error.as_ref()) {
        text += &format!("\nOld days are not moved to their storage class: {}\n", escape::line(error));
    }
    for days in BTreeSet::from_iter(report.nodes.iter().filter_map(|node| node.offline_deletions.as_ref())) {
        text += &format!("\nDeleted samples stay in these offline days until you thaw them: {days}\n");
    }
    for node in &report.nodes {
        let Some(restore) = &node.restore else { continue };
        let state = match (&restore.error, restore.is_running) {
            (Some(error), _) => format!("failed: {error}"),
            (None, true) => "in progress".to_owned(),
            (None, false) => "finished".to_owned(),
        };
        text += &format!(
            "\nRestore on {} {state}: {} of {}, {}\n",
            node.node,
            restore.done,
            pluralize(restore.objects, "object"),
            pluralize(restore.samples, "sample")
        );
    }
    text
}

/// The time before which the archive has all samples, if all nodes know theirs.
fn covered_ms(report: &ArchiveReport) -> Option<i64> {
    report.nodes.iter().map(|node| node.covered_ms).min().flatten()
}
