//! `saturnctl archive verify`: reads the objects of the latest catalogues, and has damaged ones uploaded again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use saturn_archive::{
    ArchiveError, ArchiveSpan, Bucket, Catalogue, Catalogues, Cipher, ListedObject, ObjectReader,
    ObjectSummary, Owner, StreamedObject, shard_directory,
};
use saturn_model::{Days, ShardId, TimestampMs, format_bytes};
use saturn_proto::report::ArchiveReport;
use saturn_ring::ArchivedObject;
use serde::Serialize;
use tokio::runtime::Handle;

use super::{STATUS, save};
use crate::api::ApiClient;
use crate::read_secrets;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_stderr};
use crate::terminal::progress::Progress;
use crate::terminal::table::pluralize;

/// How long a running cluster may take to list an object that it has uploaded.
const CATALOGUE_WAIT: Duration = Duration::from_secs(10);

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
    /// Have the cluster upload damaged objects again, if its nodes still have their samples.
    #[arg(long)]
    repair: bool,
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
    /// The number of objects in an offline storage class. Only their size is checked, and no other figure includes them.
    offline_objects: u64,
    /// Their days.
    #[serde(skip_serializing_if = "Days::is_empty", serialize_with = "as_text")]
    offline_days: Days,
    /// The errors of the other objects that the store has not served.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unchecked: Vec<String>,
}

fn as_text<S: serde::Serializer>(days: &Days, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(days)
}

/// The result for one shard.
#[derive(Default)]
struct ShardCheck {
    report: VerifyReport,
    /// The names of the damaged objects.
    damaged: Vec<String>,
    /// The number of shards that its catalogue states.
    stated_shards: Option<u16>,
    has_catalogue: bool,
}

pub(super) async fn run(api: &ApiClient, args: &VerifyArgs, output: Output) -> anyhow::Result<Exit> {
    let url = match &args.url {
        Some(url) => url.clone(),
        None => {
            let report = api.report::<ArchiveReport>(STATUS).await;
            report.context("cannot get the archive URL from the cluster: pass it as an argument")?.url
        }
    };
    let secrets = args.archive_key_file.as_deref().map(read_secrets).transpose()?.unwrap_or_default();
    let secrets: Vec<&[u8]> = secrets.iter().map(Vec::as_slice).collect();
    let bucket = Bucket::open(&url, Cipher::new(&secrets).allowing_unencrypted(args.allows_unencrypted))?;
    let reader = Arc::new(ObjectReader::without_cache(bucket)?);

    let mut checks = BTreeMap::new();
    check_shards(&reader, &url, &mut checks).await?;
    let mut report = summarize(reader.bucket(), &checks).await?;
    if args.repair && !report.damage.is_empty() {
        report.damage.iter().for_each(|damage| print_stderr(&format!("repairing: {damage}\n")));
        let damaged = checks.values().flat_map(|check| &check.damaged);
        save::save(api, &Vec::from_iter(damaged.map(|name| ("damaged", name.clone())))).await?;

        checks.retain(|_, check| check.has_catalogue && check.report.damage.is_empty());
        check_shards(&reader, &url, &mut checks).await?;
        report = summarize(reader.bucket(), &checks).await?;
    }

    output.print(&report, describe)?;
    Ok(if !report.damage.is_empty() {
        Exit::Problem
    } else if !report.unchecked.is_empty() {
        Exit::Incomplete
    } else {
        Exit::Success
    })
}

/// Checks the shards of the bucket that are not in `checks` yet.
async fn check_shards(
    reader: &Arc<ObjectReader>,
    url: &str,
    checks: &mut BTreeMap<ShardId, ShardCheck>,
) -> anyhow::Result<()> {
    let listing = reader.bucket().list("shards").await?;
    let shard_of = |name: &str| name.split('/').nth(1)?.parse().ok().map(ShardId);
    let shards: BTreeSet<ShardId> = listing.iter().filter_map(|found| shard_of(&found.name)).collect();
    if shards.is_empty() {
        bail!("no archive found at {url}");
    }

    let mut progress = Progress::start();
    for shard in &shards {
        if !checks.contains_key(shard) {
            let show =
                |key: &str| progress.show(checks.len(), shards.len(), &format!("shard {shard}, {key}"));
            let check = check_shard(reader, *shard, show).await?;
            checks.insert(*shard, check);
        }
    }
    progress.clear();
    Ok(())
}

async fn check_shard(
    reader: &Arc<ObjectReader>,
    shard: ShardId,
    mut show: impl FnMut(&str),
) -> anyhow::Result<ShardCheck> {
    let mut outcome = ShardCheck { has_catalogue: true, ..ShardCheck::default() };
    let catalogue = match Catalogues::list(reader.bucket(), shard).await?.latest().await {
        Ok(Some(catalogue)) => catalogue,
        Ok(None) => return Ok(ShardCheck::default()),
        Err(error @ ArchiveError::Corrupt { .. }) => {
            outcome.report.damage.push(error.to_string());
            return Ok(outcome);
        }
        Err(error) => return Err(error.into()),
    };

    let listing = reader.bucket().list(&shard_directory(shard)).await?;
    outcome.report.damage = unlisted_objects(reader.bucket(), shard, &catalogue, &listing).await?;
    outcome.stated_shards = catalogue.content.shards;
    outcome.report.shards = 1;
    for (key, object) in catalogue.content.index.objects {
        show(&key);
        let ArchivedObject { name, bytes, .. } = object.clone();
        let span = ArchiveSpan::of_key(&key);
        let counted = match span {
            Some(span) => check(reader, span.start, object).await,
            None => reader.bucket().read(&name).await.map(|_| (0, 0)).map_err(Into::into),
        };
        if let Some(span) = span.filter(|_| counted.as_ref().is_err_and(ArchiveError::is_offline_object)) {
            outcome.report.offline_objects += 1;
            outcome.report.offline_days.insert(span.start.0);
            if listing.iter().any(|found| found.name == name && found.bytes != bytes) {
                outcome.report.damage.push(format!("the offline object {name} does not have {bytes} bytes"));
                outcome.damaged.push(name);
            }
            continue;
        }

        outcome.report.objects += 1;
        outcome.report.bytes += bytes;
        match counted {
            Ok((series, samples)) => {
                outcome.report.series += series;
                outcome.report.samples += samples;
            }
            Err(error) if ArchiveError::is_outage(&error) => return Err(error),
            Err(error)
                if ArchiveError::is_unreadable_object(&error) && !ArchiveError::is_lost_object(&error) =>
            {
                outcome.report.unchecked.push(format!("{error:#}"));
            }
            Err(error) => {
                outcome.report.damage.push(format!("{error:#}"));
                outcome.damaged.push(name);
            }
        }
    }
    Ok(outcome)
}

/// Describes the objects whose catalogue is missing.
async fn unlisted_objects(
    bucket: &Bucket,
    shard: ShardId,
    catalogue: &Catalogue,
    listing: &[ListedObject],
) -> anyhow::Result<Vec<String>> {
    if catalogue.unlisted_objects(shard, listing).is_empty() {
        return Ok(Vec::new());
    }

    tokio::time::sleep(CATALOGUE_WAIT).await;
    let latest = Catalogues::list(bucket, shard).await?.latest().await?;
    let unlisted = latest.as_ref().unwrap_or(catalogue).unlisted_objects(shard, listing);
    Ok(unlisted
        .iter()
        .map(|name| format!("no catalogue lists {name} (err-saturn-archive-incomplete)"))
        .collect())
}

async fn summarize(bucket: &Bucket, checks: &BTreeMap<ShardId, ShardCheck>) -> anyhow::Result<VerifyReport> {
    // This fails if neither the owner nor a catalogue is readable, as with a wrong key.
    let owner = Owner::read(bucket).await?;

    let mut all = VerifyReport::default();
    for VerifyReport {
        shards,
        objects,
        series,
        samples,
        bytes,
        damage,
        offline_objects,
        offline_days,
        unchecked,
    } in checks.values().map(|check| &check.report)
    {
        all.shards += shards;
        all.objects += objects;
        all.series += series;
        all.samples += samples;
        all.bytes += bytes;
        all.damage.extend_from_slice(damage);
        all.offline_objects += offline_objects;
        all.offline_days.join(offline_days);
        all.unchecked.extend_from_slice(unchecked);
    }

    let Some(stated) = checks.values().filter_map(|check| check.stated_shards).max() else { return Ok(all) };
    let absent =
        (0..stated).map(ShardId).filter(|shard| checks.get(shard).is_none_or(|check| !check.has_catalogue));
    all.damage.extend(
        absent.map(|shard| {
            format!("shard {shard} of {stated} has no catalogue (err-saturn-archive-incomplete)")
        }),
    );
    let has_owner = match owner {
        Some(owner) => !owner.is_inferred || owner.is_offline(bucket).await,
        None => false,
    };
    if !has_owner {
        all.damage.push("the object that names the archive's owner is missing or damaged".to_owned());
    }
    Ok(all)
}

async fn check(
    reader: &Arc<ObjectReader>,
    start: TimestampMs,
    object: ArchivedObject,
) -> anyhow::Result<(u64, u64)> {
    let summary = ObjectSummary { bytes: object.bytes, directory_bytes: object.directory_bytes };
    let directory = reader.directory(&object.name, Some(summary)).await?;
    let rows = StreamedObject::new(reader.bucket(), &object.name, directory, &Handle::current());
    let counts = (object.series, object.samples);
    tokio::task::spawn_blocking(move || rows.verify(start, &object)).await??;
    Ok(counts)
}

fn describe(report: &VerifyReport) -> String {
    let mut text = format!(
        "read {} of {}: {}, {}\n",
        pluralize(report.objects, "object"),
        pluralize(report.shards, "shard"),
        pluralize(report.samples, "sample"),
        format_bytes(report.bytes)
    );
    report.damage.iter().for_each(|what| text += &format!("DAMAGED: {what}\n"));
    report.unchecked.iter().for_each(|why| text += &format!("NOT CHECKED: {why}\n"));
    if report.offline_objects > 0 {
        let objects = pluralize(report.offline_objects, "object");
        text += &format!("OFFLINE: checked only the size of {objects} of {}\n", report.offline_days);
    }
    if report.damage.is_empty() && report.unchecked.is_empty() {
        text += if report.offline_objects > 0 {
            "all other objects are intact\n"
        } else {
            "the archive is intact\n"
        };
    }
    text
}
