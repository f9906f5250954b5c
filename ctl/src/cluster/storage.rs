//! `saturnctl storage inspect|verify|stats DIR`: reads the data directory of a stopped node without changing
//! it.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use saturn_model::Tier;
use saturn_model::{TenantId, format_bytes};
use saturn_promql::parse_selector;
use saturn_storage::{
    CheckReport, Corruption, OfflineInspector, OfflineStats, SegmentInfo, SeriesInfo, WalRecordInfo,
};
use serde_json::{Value, json};

use crate::cluster::key_file::KeyFileArg;
use crate::terminal::exit::Exit;
use crate::terminal::output::{self, Output};
use crate::terminal::table::{format_table, pluralize};
use crate::time::rfc3339;

#[derive(Subcommand)]
pub(crate) enum StorageCommand {
    /// List the contents of a data directory: segments, series and their chunks, or write-ahead log records.
    /// Changes no files.
    Inspect(InspectArgs),
    /// Verify all checksums in a data directory and list any corruption. Changes no files.
    #[command(
        after_help = "Exit codes: 0 the data is intact, 3 it is damaged, 1 the directory could not be read."
    )]
    Verify(DirArg),
    /// Show the number of series and samples, and the bytes per sample for each file type. Changes no files.
    Stats(DirArg),
}

#[derive(Args)]
pub(crate) struct DirArg {
    /// Data directory of a stopped node.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    #[command(flatten)]
    key: KeyFileArg,
}

#[derive(Args)]
pub(crate) struct InspectArgs {
    /// Data directory of a stopped node.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    #[command(flatten)]
    key: KeyFileArg,
    /// List matching series with their chunks, such as 'up{job="a"}'.
    #[arg(long, value_name = "SELECTOR", conflicts_with = "wal")]
    series: Option<String>,
    /// List only the series of this tenant. Defaults to all tenants.
    #[arg(long, value_name = "NAME", requires = "series")]
    tenant: Option<String>,
    /// Maximum number of series to list.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    /// List the records of the write-ahead log.
    #[arg(long)]
    wal: bool,
}

pub(crate) fn run(command: &StorageCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        StorageCommand::Inspect(args) => inspect(args, output),
        StorageCommand::Verify(args) => verify(args, output),
        StorageCommand::Stats(args) => stats(args, output),
    }
}

fn inspect(args: &InspectArgs, output: Output) -> anyhow::Result<Exit> {
    let offline = OfflineInspector::open(&args.dir, &args.key.encryption_of(&args.dir)?)?;
    if args.wal {
        let mut records = Vec::new();
        let read = offline.wal_records(|record| records.push(record));
        let all = || records.iter().map(record_json).collect();
        print(output, all, || describe_records(&records))?;
        read?;
        return Ok(Exit::Success);
    }
    let Some(selector) = &args.series else {
        let segments = offline.segments();
        let all = || segments.iter().map(segment_json).collect();
        print(output, all, || describe_segments(&segments))?;
        return Ok(Exit::Success);
    };
    let matchers = parse_selector(selector).with_context(|| format!("invalid selector {selector:?}"))?;
    let tenant = args.tenant.as_deref().map(TenantId::new).transpose().context("--tenant")?;
    let series = offline.series(tenant.as_ref(), &matchers, args.limit)?;
    print(output, || series.iter().map(series_json).collect(), || describe_series(&series))?;
    Ok(Exit::Success)
}

/// Prints a result as JSON or as a table. The storage crate's types are not serializable, so the caller
/// builds both.
fn print(output: Output, json: impl FnOnce() -> Value, table: impl FnOnce() -> String) -> anyhow::Result<()> {
    match output {
        Output::Json => output.print(&json(), Value::to_string),
        Output::Table | Output::Csv => output::print(&table()),
    }
}

fn describe_segments(segments: &[SegmentInfo]) -> String {
    let header = ["SHARD", "WINDOW", "SEGMENT", "FIRST SAMPLE", "LAST SAMPLE", "SERIES", "SAMPLES"];
    let row = |s: &SegmentInfo| {
        vec![
            s.shard.to_string(),
            rfc3339(s.window_start_ms),
            s.number.to_string(),
            rfc3339(s.first_ms),
            rfc3339(s.last_ms),
            s.series.to_string(),
            s.samples.to_string(),
        ]
    };
    format_table(&header, &segments.iter().map(row).collect::<Vec<_>>())
}

fn segment_json(segment: &SegmentInfo) -> Value {
    json!({
        "shard": segment.shard.0, "windowStartMs": segment.window_start_ms, "segment": segment.number,
        "firstMs": segment.first_ms, "lastMs": segment.last_ms, "series": segment.series,
        "samples": segment.samples,
    })
}

fn describe_series(series: &[SeriesInfo]) -> String {
    let mut text = String::new();
    for one in series {
        text += &format!(
            "{} of tenant {}, shard {}, ordinal {}\n",
            one.labels, one.tenant, one.shard, one.ordinal
        );
        for (segment, chunks) in &one.segments {
            match chunks {
                Ok(chunks) => chunks.iter().for_each(|chunk| {
                    let (first, last) = (rfc3339(chunk.first_ms), rfc3339(chunk.last_ms));
                    text += &format!(
                        "  segment {}: {}, {first} to {last}",
                        segment.number,
                        pluralize(chunk.samples, "sample")
                    );
                    text += &format!(", {}, {} bytes\n", chunk.codec, chunk.value_bytes);
                }),
                Err(corruption) => text += &format!("  segment {}: DAMAGED: {corruption}\n", segment.number),
            }
        }
    }
    text
}

fn series_json(series: &SeriesInfo) -> Value {
    let segments: Vec<Value> = series
        .segments
        .iter()
        .map(|(segment, chunks)| {
            let mut value = segment_json(segment);
            match chunks {
                Ok(chunks) => {
                    let chunk = |c: &saturn_storage::ChunkInfo| {
                        json!({
                            "codec": c.codec, "samples": c.samples, "firstMs": c.first_ms, "lastMs": c.last_ms,
                            "valueBytes": c.value_bytes,
                        })
                    };
                    value["chunks"] = chunks.iter().map(chunk).collect();
                }
                Err(text) => value["damage"] = text.as_str().into(),
            }
            value
        })
        .collect();
    let labels: serde_json::Map<String, Value> =
        series.labels.iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
    json!({
        "tenant": series.tenant.as_str(), "labels": labels, "shard": series.shard.0, "ordinal": series.ordinal,
        "segments": segments,
    })
}

fn record_json(record: &WalRecordInfo) -> Value {
    json!({
        "shard": record.shard.0, "tenant": record.tenant.as_str(), "bytes": record.bytes,
        "newSeries": record.new_series, "series": record.series, "samples": record.samples,
        "firstMs": record.range_ms.map(|range| range.0), "lastMs": record.range_ms.map(|range| range.1),
    })
}

fn describe_records(records: &[WalRecordInfo]) -> String {
    let header =
        ["SHARD", "TENANT", "BYTES", "NEW SERIES", "SERIES", "SAMPLES", "FIRST SAMPLE", "LAST SAMPLE"];
    let row = |r: &WalRecordInfo| {
        let time = |time: Option<i64>| time.map_or("-".to_owned(), rfc3339);
        vec![
            r.shard.to_string(),
            r.tenant.to_string(),
            r.bytes.to_string(),
            r.new_series.to_string(),
            r.series.to_string(),
            r.samples.to_string(),
            time(r.range_ms.map(|range| range.0)),
            time(r.range_ms.map(|range| range.1)),
        ]
    };
    format_table(&header, &records.iter().map(row).collect::<Vec<_>>())
}

fn verify(args: &DirArg, output: Output) -> anyhow::Result<Exit> {
    let report = OfflineInspector::verify(&args.dir, &args.key.encryption_of(&args.dir)?)?;
    print(output, || report_json(&report), || describe_report(&report))?;
    Ok(if report.is_clean() { Exit::Success } else { Exit::Problem })
}

fn report_json(report: &CheckReport) -> Value {
    let corruption = |d: &Corruption| {
        json!({
            "file": d.file, "shard": d.shard.map(|shard| shard.0), "segment": d.segment,
            "firstMs": d.range_ms.map(|range| range.0), "lastMs": d.range_ms.map(|range| range.1),
            "series": d.series, "seriesCount": d.series_count, "what": d.description,
        })
    };
    let corruption: Vec<Value> = report.corruptions.iter().map(corruption).collect();
    json!({
        "segments": report.segments, "samples": report.samples, "rows": report.rows,
        "bytes": report.bytes, "damage": corruption, "moreDamage": report.unlisted_corruptions,
    })
}

fn describe_report(report: &CheckReport) -> String {
    let mut text: String =
        report.corruptions.iter().map(|corruption| format!("DAMAGED  {corruption}\n")).collect();
    if report.unlisted_corruptions > 0 {
        text += &format!("and {} more corruptions\n", report.unlisted_corruptions);
    }
    let verdict = if report.is_clean() { "no damage" } else { "DAMAGED" };
    let CheckReport { segments, samples, rows, bytes, .. } = report;
    let size = format_bytes(*bytes);
    if !report.is_clean() {
        text += "Replicas heal by themselves. For a node without other replicas, run `saturn salvage`.\n";
    }
    text + &format!("{segments} segments, {samples} samples, {rows} rows, {size} read: {verdict}\n")
}

fn stats(args: &DirArg, output: Output) -> anyhow::Result<Exit> {
    let stats = OfflineInspector::open(&args.dir, &args.key.encryption_of(&args.dir)?)?.stats()?;
    print(output, || stats_json(&stats), || stats_text(&stats))?;
    Ok(Exit::Success)
}

/// The size in bytes of each kind of file.
fn kinds(stats: &OfflineStats) -> Vec<(&'static str, u64)> {
    let raw = stats.data_bytes - stats.tier_bytes.iter().sum::<u64>();
    let tiers = Tier::finest_first().map(|tier| (tier_kind(tier), stats.tier_bytes[tier.index()]));
    let others = [("index", stats.index_bytes), ("meta", stats.meta_bytes), ("other", stats.other_bytes)];
    [("data", raw)].into_iter().chain(tiers).chain(others).collect()
}

/// Scripts know the first tiers by these names.
fn tier_kind(tier: Tier) -> &'static str {
    match tier {
        Tier::FIVE_MINUTES => "five-minutes",
        Tier::THIRTY_MINUTES => "half-hours",
        Tier::SIX_HOURS => "quarter-days",
        _ => tier.name(),
    }
}

#[expect(clippy::cast_precision_loss, reason = "a ratio for people")]
fn per_sample(bytes: u64, samples: u64) -> Option<f64> {
    (samples > 0).then(|| bytes as f64 / samples as f64)
}

fn stats_json(stats: &OfflineStats) -> Value {
    let kind = |(name, bytes): (&str, u64)| {
        (name.to_owned(), json!({"bytes": bytes, "bytesPerSample": per_sample(bytes, stats.samples)}))
    };
    let files: serde_json::Map<String, Value> = kinds(stats).into_iter().map(kind).collect();
    json!({
        "formatVersion": stats.format_version, "shards": stats.shards, "segments": stats.segments,
        "windows": stats.windows, "tombstones": stats.tombstones, "series": stats.series,
        "samples": stats.samples, "firstMs": stats.range_ms.map(|range| range.0),
        "lastMs": stats.range_ms.map(|range| range.1), "files": files,
        "wal": {
            "bytes": stats.wal_bytes, "segments": stats.wal_segments, "records": stats.wal_records,
            "samples": stats.wal_samples, "newSeries": stats.wal_new_series,
            "bytesPerSample": per_sample(stats.wal_bytes, stats.wal_samples),
        },
    })
}

fn stats_text(stats: &OfflineStats) -> String {
    let mut text = format!(
        "format {}: {} series, {} samples in {} segments of {} shards and {} windows, {} tombstones\n",
        stats.format_version,
        stats.series,
        stats.samples,
        stats.segments,
        stats.shards,
        stats.windows,
        stats.tombstones
    );
    if let Some((first, last)) = stats.range_ms {
        text.push_str(&format!("samples from {} to {}\n", rfc3339(first), rfc3339(last)));
    }
    text.push_str(&format!(
        "write-ahead log: {} files, {} records, {} samples, {} new series\n\n",
        stats.wal_segments, stats.wal_records, stats.wal_samples, stats.wal_new_series
    ));
    let row = |name: &str, bytes: u64, samples: u64| {
        let ratio = per_sample(bytes, samples).map_or("-".to_owned(), |ratio| format!("{ratio:.3}"));
        vec![name.to_owned(), bytes.to_string(), ratio]
    };
    let mut rows: Vec<Vec<String>> =
        kinds(stats).into_iter().map(|(name, bytes)| row(name, bytes, stats.samples)).collect();
    rows.push(row("wal", stats.wal_bytes, stats.wal_samples));
    text + &format_table(&["FILES", "BYTES", "BYTES/SAMPLE"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stats_are_readable_and_an_empty_directory_has_no_ratio() {
        let stats = OfflineStats {
            format_version: 3,
            samples: 1000,
            data_bytes: 250,
            wal_bytes: 40,
            range_ms: Some((1, 2)),
            ..OfflineStats::default()
        };
        let text = stats_text(&stats);
        assert!(
            text.contains("1000 samples")
                && text.contains("0.250")
                && text.contains("from 1970-01-01T00:00:00.001Z to 1970"),
            "{text}"
        );
        assert!(
            text.lines().last().is_some_and(|line| line.starts_with("wal") && line.ends_with('-')),
            "{text}"
        );
        let json = stats_json(&stats);
        assert_eq!(json["files"]["data"]["bytesPerSample"], 0.25);
        assert_eq!(json["wal"]["bytesPerSample"], Value::Null);
    }
}
