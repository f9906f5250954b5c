//! `saturnctl archive`: shows the archive's status, uploads to it, verifies it, and restores from it.

mod save;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use saturn_archive::{Bucket, Cipher, ObjectReader, ObjectSummary};
use saturn_model::{ShardId, TimestampMs, format_bytes};
use saturn_proto::report::{ArchiveNodeReport, ArchiveReport};
use saturn_ring::{ArchiveCatalogue, ArchivedObject};
use saturn_storage::{ArchivedRow, StorageError, check_archived};
use serde::Serialize;
use tokio::runtime::Handle;

use crate::api::ApiClient;
use crate::read_secrets;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, confirm, print_stderr};
use crate::terminal::progress::Progress;
use crate::terminal::table::{format_table, pluralize};
use crate::time::{Time, duration, now_ms, rfc3339};

pub(super) const STATUS: &str = "/api/v1/status/archive";
/// Interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DAY_MS: i64 = 86_400_000;
const HOUR_MS: i64 = 3_600_000;

#[derive(Subcommand)]
pub(crate) enum ArchiveCommand {
    /// Show the contents of the archive and the pending uploads.
    Status,
    /// Upload all data that is due for archiving now and wait for completion, for example before an upgrade.
    Save {
        /// Replace lost or damaged objects with the data that the nodes still have, even if it is incomplete.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Read the whole archive and verify its checksums. Needs no cluster if you pass the URL.
    #[command(after_help = "\
Example:
  saturnctl archive verify s3://backups/saturn --archive-key-file archive.key

Object store credentials come from the same environment variables as on the nodes,
such as AWS_ACCESS_KEY_ID.
Exit codes: 0 the archive is intact, 3 it is damaged, 1 it could not be read.")]
    Verify(VerifyArgs),
    /// Restore a cluster from its archive: samples, tenants, keys, rules, alerts, silences and dashboards.
    #[command(after_help = "\
First form a new cluster with the same --cluster.shards and --archive.url. If you run this command on
the cluster that wrote the archive, it restores only samples that were lost or deleted since.

Example:
  saturnctl archive restore --at 2026-12-20")]
    Restore(RestoreArgs),
    /// Like restore, but copy only downsampled data to the nodes. Queries read raw samples from the archive.
    Attach(RestoreOptions),
}

#[derive(Args)]
pub(crate) struct VerifyArgs {
    /// Archive URL, as in --archive.url. Defaults to the cluster's archive.
    #[arg(value_name = "URL")]
    url: Option<String>,
    /// File with the archive's encryption secret, as in --archive.key-file.
    #[arg(long, value_name = "FILE")]
    archive_key_file: Option<PathBuf>,
    /// Also read objects that were written before encryption was enabled.
    #[arg(long = "archive.allow-unencrypted")]
    allows_unencrypted: bool,
}

#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// Restore raw samples up to this age. For older days, only downsampled data is restored, and queries
    /// read raw samples from the archive.
    #[arg(long, value_name = "DURATION", default_value = "30d", value_parser = duration)]
    samples: Duration,
    #[command(flatten)]
    back: RestoreOptions,
}

#[derive(Args)]
pub(crate) struct RestoreOptions {
    /// Restore the state at this time or at the end of this day, at most seven days ago. Defaults to the
    /// latest state.
    #[arg(long, value_name = "TIME", value_parser = day_or_time, allow_hyphen_values = true)]
    at: Option<Time>,
    /// For restore drills: never write to the archive, and do not restore the notification settings.
    #[arg(long, conflicts_with = "with_settings")]
    read_only: bool,
    /// On the cluster that owns the archive, also restore rules, silences, dashboards, tenant settings and
    /// keys.
    #[arg(long)]
    with_settings: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

fn day_or_time(text: &str) -> Result<Time, String> {
    let day: Result<jiff::Timestamp, _> = format!("{text}T00:00:00Z").parse();
    match day {
        Ok(day) => Ok(Time::At(day.as_millisecond() + DAY_MS - 1)),
        Err(_) => text.parse().map_err(|error| format!("{error}, or a date such as 2026-01-31")),
    }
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
        ArchiveCommand::Save { accept_loss } => save::run(api, *accept_loss, output).await,
        ArchiveCommand::Verify(args) => verify(api, args, output).await,
        ArchiveCommand::Restore(RestoreArgs { samples, back: options }) => {
            restore(api, *samples, options, output).await
        }
        ArchiveCommand::Attach(options) => restore(api, Duration::ZERO, options, output).await,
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
    let pending = report.nodes.iter().flat_map(|node| &node.pending);
    let pending: Vec<Vec<String>> = pending
        .map(|object| vec![object.shard.to_string(), object.key.clone(), object.reason.clone()])
        .collect();
    if !pending.is_empty() {
        text += &format!("\n{}", format_table(&["SHARD", "PENDING OBJECT", "REASON"], &pending));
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

async fn restore(
    api: &ApiClient,
    samples: Duration,
    args: &RestoreOptions,
    output: Output,
) -> anyhow::Result<Exit> {
    let report: ArchiveReport = api.report(STATUS).await?;
    let at_ms = args.at.map(|at| at.unix_ms(now_ms()));
    let when =
        at_ms.map_or("the latest state".to_owned(), |at_ms| format!("the state at {}", rfc3339(at_ms)));
    print_stderr(&format!("This restores {when} from {} to all nodes.\n", report.url));
    if !args.yes && !confirm("Start the restore?")? {
        return Ok(Exit::Refused);
    }
    let mut parameters = vec![("samples", format!("{}ms", samples.as_millis()))];
    parameters.extend([
        ("read_only", args.read_only.to_string()),
        ("with_settings", args.with_settings.to_string()),
    ]);
    parameters.extend(at_ms.map(|at_ms| ("time", format!("{}", at_ms as f64 / 1000.0))));
    api.admin_post::<()>("/api/v1/admin/archive/restore", &parameters).await?;
    let (nodes, mut progress) = (report.nodes.len(), Progress::start());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let report: ArchiveReport = api.report(STATUS).await?;
        let restores: Vec<_> = report.nodes.iter().filter_map(|node| node.restore.as_ref()).collect();
        let (done, all) =
            (restores.iter().map(|r| r.done).sum::<u64>(), restores.iter().map(|r| r.objects).sum::<u64>());
        if restores.iter().any(|restore| restore.is_running) {
            let text = format!("{done} of {} restored", pluralize(all, "object"));
            progress.show(
                usize::try_from(done).unwrap_or(0),
                usize::try_from(all).unwrap_or(0).max(1),
                &text,
            );
            continue;
        }
        progress.clear();
        if restores.len() < nodes {
            print_stderr(
                "A node stopped during the restore and will resume it when it restarts: see `saturnctl \
                 archive status`.\n",
            );
        }
        let has_failed = restores.len() < nodes || restores.iter().any(|restore| restore.error.is_some());
        output.print(&report, describe)?;
        return Ok(if has_failed { Exit::Failure } else { Exit::Success });
    }
}

/// The result of verifying an archive.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[serde(rename = "Verified")]
struct VerifyReport {
    shards: u64,
    objects: u64,
    series: u64,
    samples: u64,
    bytes: u64,
    damage: Vec<String>,
}

async fn verify(api: &ApiClient, args: &VerifyArgs, output: Output) -> anyhow::Result<Exit> {
    let url = match &args.url {
        Some(url) => url.clone(),
        None => {
            api.report::<ArchiveReport>(STATUS)
                .await
                .context("cannot get the archive URL from the cluster: pass it as an argument")?
                .url
        }
    };
    let secrets = args.archive_key_file.as_deref().map(read_secrets).transpose()?.unwrap_or_default();
    let secrets: Vec<&[u8]> = secrets.iter().map(Vec::as_slice).collect();
    let bucket = Bucket::open(&url, Cipher::new(&secrets).allowing_unencrypted(args.allows_unencrypted))?;
    let shards = bucket.list("shards").await?;
    let shard_of = |name: &str| name.split('/').nth(1)?.parse().ok().map(ShardId);
    let mut shards: Vec<ShardId> = shards.iter().filter_map(|found| shard_of(&found.name)).collect();
    shards.dedup();
    if shards.is_empty() {
        bail!("no archive found at {url}");
    }
    let reader = Arc::new(ObjectReader::without_cache(bucket)?);
    let (mut progress, mut summary_report) = (Progress::start(), VerifyReport::default());
    for (done, shard) in shards.iter().enumerate() {
        let bucket = reader.bucket();
        let catalogues = bucket.list(&ArchiveCatalogue::prefix(*shard)).await?;
        let Some(last) = catalogues.last() else { continue };
        summary_report.shards += 1;
        let catalogue: ArchiveCatalogue = serde_json::from_slice(&bucket.read(&last.name).await?)?;
        for (key, object) in catalogue.index.objects {
            progress.show(done, shards.len(), &format!("shard {shard}, {key}"));
            summary_report.objects += 1;
            summary_report.bytes += object.bytes;
            let Some(start) = start_of(&key) else {
                if let Err(error) = reader.bucket().read(&object.name).await {
                    summary_report.damage.push(format!("{:#}", anyhow::Error::new(error)));
                }
                continue;
            };
            match check(&reader, start, object).await {
                Ok((series, samples)) => {
                    summary_report.series += series;
                    summary_report.samples += samples;
                }
                Err(error) => summary_report.damage.push(format!("{error:#}")),
            }
        }
    }
    progress.clear();
    output.print(&summary_report, describe_check)?;
    Ok(if summary_report.damage.is_empty() { Exit::Success } else { Exit::Problem })
}

/// The start time of the object with this index key. Returns `None` for objects without samples.
fn start_of(key: &str) -> Option<TimestampMs> {
    let (kind, time) = key.split_once('/')?;
    let (day, hour) = time.split_once('T').unwrap_or((time, "0"));
    let day: jiff::Timestamp = format!("{day}T00:00:00Z").parse().ok()?;
    let hour: i64 = hour.parse().ok()?;
    ["day", "window"].contains(&kind).then(|| TimestampMs(day.as_millisecond() + hour * HOUR_MS))
}

async fn check(
    reader: &Arc<ObjectReader>,
    start: TimestampMs,
    object: ArchivedObject,
) -> anyhow::Result<(u64, u64)> {
    let summary = ObjectSummary { bytes: object.bytes, directory_bytes: object.directory_bytes };
    let directory = reader.directory(&object.name, Some(summary)).await?;
    let (reader, runtime, name) = (Arc::clone(reader), Handle::current(), object.name.clone());
    let check = move || -> anyhow::Result<(u64, u64)> {
        let of_kind = |kind| {
            let rows = directory.rows.iter().filter(|row| ArchivedRow::of(&row.key) == Some(kind));
            rows.cloned().collect::<Vec<_>>()
        };
        let (names, pages, downsampled) =
            (of_kind(ArchivedRow::Names), of_kind(ArchivedRow::Page), of_kind(ArchivedRow::Downsampled));
        let names: Result<Vec<_>, _> = reader.blocking_rows(&name, &names, &runtime).collect();
        reader.blocking_rows(&name, &downsampled, &runtime).try_for_each(|row| row.map(drop))?;
        let invalid =
            |error: saturn_archive::ArchiveError| StorageError::Invalid { reason: error.to_string() };
        let mut pages = reader.blocking_rows(&name, &pages, &runtime).map(|page| page.map_err(invalid));
        Ok(check_archived(start, &names?, &mut pages)?)
    };
    let found = tokio::task::spawn_blocking(check).await?.with_context(|| object.name.clone())?;
    if found != (object.series, object.samples) {
        bail!("{} has {} samples, expected {}", object.name, found.1, object.samples);
    }
    Ok(found)
}

fn describe_check(summary_report: &VerifyReport) -> String {
    let mut text = format!(
        "read {} of {}: {}, {}\n",
        pluralize(summary_report.objects, "object"),
        pluralize(summary_report.shards, "shard"),
        pluralize(summary_report.samples, "sample"),
        format_bytes(summary_report.bytes)
    );
    match &summary_report.damage[..] {
        [] => text += "the archive is intact\n",
        damage => damage.iter().for_each(|what| text += &format!("DAMAGED: {what}\n")),
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_means_its_end() {
        assert_eq!(day_or_time("1970-01-02"), Ok(Time::At(2 * DAY_MS - 1)));
        assert_eq!(day_or_time("1970-01-02T01:00:00Z"), Ok(Time::At(DAY_MS + HOUR_MS)));
        assert!(day_or_time("yesterday").expect_err("refused").contains("2026-01-31"));
    }

    #[test]
    fn keys_give_the_start_time() {
        assert_eq!(start_of("day/1970-01-02"), Some(TimestampMs(DAY_MS)));
        assert_eq!(start_of("window/1970-01-02T04"), Some(TimestampMs(DAY_MS + 4 * HOUR_MS)));
        assert_eq!([start_of("rows"), start_of("cluster"), start_of("day/x")], [None; 3]);
    }
}
