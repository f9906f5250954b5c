//! `saturnctl export` and `saturnctl import`: copy historical samples to and from files and other systems.
//!
//! Samples are read in time slices, each of a size that suits a node's response, and written in order.
//! Writing the same samples twice changes nothing, so an interrupted import can simply be repeated.

mod blocks;
mod openmetrics;
mod parquet;
mod prometheus;
mod victoriametrics;
mod writer;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use reqwest::header::{HeaderName, HeaderValue};
use saturn_formats::prometheus::remote_read::TimeSeries;
use saturn_model::Matcher;
use saturn_promql::{parse_duration, parse_selector};
use saturn_proto::report::TenantReport;

use crate::api::{ApiClient, TenantArg, parse_header, parse_label};
use crate::terminal::exit::{Exit, UsageError};
use crate::terminal::output::{Output, print_stderr};
use crate::terminal::progress::Progress;
use crate::terminal::table::pluralize;
use crate::time::{DefaultRange, RangeArgs, now_ms, rfc3339};
use writer::RemoteWriter;

#[derive(Subcommand)]
pub(crate) enum ExportCommand {
    /// Export samples as OpenMetrics text, by default the last 30 days. Native histograms are skipped.
    #[command(after_help = "\
Example, for Prometheus:
  saturnctl export openmetrics --last 7d --match '{job=\"node\"}' --file week.txt
  promtool tsdb create-blocks-from openmetrics week.txt DATA_DIRECTORY")]
    Openmetrics(FileExportArgs),
    /// Export samples as a Parquet file for DuckDB, Spark or pandas, by default the last 30 days. Native
    /// histograms are skipped.
    #[command(after_help = "\
Example:
  saturnctl export parquet --last 7d --match 'node_load1' --file week.parquet
  duckdb -c \"select labels['instance'], max(value) from 'week.parquet' group by all\"")]
    Parquet(ParquetExportArgs),
}

#[derive(Args)]
pub(crate) struct ParquetExportArgs {
    #[command(flatten)]
    what: SampleSelection,
    /// Output file.
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Args)]
pub(crate) struct FileExportArgs {
    #[command(flatten)]
    what: SampleSelection,
    /// Output file. Defaults to standard output.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Subcommand)]
pub(crate) enum ImportCommand {
    /// Import samples and native histograms over remote read, by default the last 30 days.
    #[command(after_help = "\
Examples:
  saturnctl import prometheus http://old:9090 --last 1y --tenant payments
  saturnctl import prometheus http://name:password@mimir:8080/prometheus \\
    --source-header 'X-Scope-OrgID: payments'

The source can be any server with a remote read endpoint at URL/api/v1/read, such as Prometheus, Mimir,
Thanos or Saturn. The tenant's limits apply. An interrupted import is safe to repeat.")]
    Prometheus(ServerImportArgs),
    /// Import TSDB blocks of Prometheus, Thanos, Mimir or Cortex from a directory, by default all of them.
    #[command(after_help = "\
Example:
  saturnctl import prometheus-blocks /var/lib/prometheus/metrics2 --tenant payments

Native histograms are imported, tombstones are applied, and Thanos external labels are added to the
series. Downsampled blocks and the write-ahead log are skipped. Prometheus's optional encodings (XOR2,
histograms with start timestamps) are not supported: use `saturnctl import prometheus` for those.
The tenant's limits apply. An interrupted import is safe to repeat.")]
    PrometheusBlocks(BlocksImportArgs),
    /// Import samples from a VictoriaMetrics server, by default the last 30 days.
    #[command(after_help = "\
Example:
  saturnctl import victoriametrics http://old:8428 --last 1y --tenant payments

The tenant's limits apply. An interrupted import is safe to repeat.")]
    Victoriametrics(ServerImportArgs),
    /// Import an OpenMetrics text file. Every sample must have a timestamp.
    #[command(after_help = "\
Example:
  saturnctl import openmetrics week.txt --tenant payments

The tenant's limits apply. An interrupted import is safe to repeat.")]
    Openmetrics(FileImportArgs),
}

#[derive(Args)]
pub(crate) struct ServerImportArgs {
    /// URL of the source server, including any path prefix.
    #[arg(value_name = "URL")]
    url: String,
    /// Header to send to the source server, such as 'X-Scope-OrgID: payments'. Repeatable.
    #[arg(long, value_name = "HEADER", value_parser = parse_header)]
    source_header: Vec<(HeaderName, HeaderValue)>,
    #[command(flatten)]
    what: SampleSelection,
    #[command(flatten)]
    into: ImportTarget,
}

#[derive(Args)]
pub(crate) struct FileImportArgs {
    /// Input file, or `-` for standard input.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    into: ImportTarget,
}

#[derive(Args)]
pub(crate) struct BlocksImportArgs {
    /// A Prometheus data directory, a snapshot, a directory of blocks copied from a bucket, or one block.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    #[command(flatten)]
    what: SampleSelection,
    #[command(flatten)]
    into: ImportTarget,
}

/// The destination of an import.
#[derive(Args)]
struct ImportTarget {
    #[command(flatten)]
    tenant: TenantArg,
    /// Add this label to series that lack it, such as the external label site=eu. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    /// Import even if some samples are older than the tenant's retention.
    #[arg(long)]
    force: bool,
}

/// The samples to transfer.
#[derive(Args)]
struct SampleSelection {
    /// Include only matching series, such as 'up{job="a"}'. Repeatable.
    #[arg(long = "match", value_name = "SELECTOR")]
    selectors: Vec<String>,
    #[command(flatten)]
    range: RangeArgs,
    /// If the source is a Saturn cluster without a quorum, read the data that its remaining nodes have.
    #[arg(long)]
    partial: bool,
}

const DAY_MS: i64 = 24 * 3_600_000;
const MONTH: DefaultRange = DefaultRange { length: Duration::from_secs(30 * 24 * 3600), age: Duration::ZERO };
const ALL_TIME: DefaultRange = DefaultRange { length: Duration::from_hours(100 * 365 * 24), ..MONTH };

impl SampleSelection {
    fn bounds_ms(&self) -> Result<(i64, i64), UsageError> {
        self.range.bounds_ms(&MONTH)
    }

    /// The matchers of each selector. A series must match any one of the lists.
    fn matchers(&self) -> anyhow::Result<Vec<Vec<Matcher>>> {
        let all = [r#"{__name__!=""}"#.to_owned()];
        let selectors = if self.selectors.is_empty() { &all[..] } else { &self.selectors };
        let parse = |text: &String| {
            parse_selector(text).map_err(|e| UsageError(format!("invalid selector {text:?}: {e}")).into())
        };
        selectors.iter().map(parse).collect()
    }
}

/// Removes duplicate series, because several selectors may match the same one.
fn dedup_series(mut series: Vec<TimeSeries>) -> Vec<TimeSeries> {
    fn key(series: &TimeSeries) -> Vec<(&str, &str)> {
        series.labels.iter().map(|label| (label.name.as_str(), label.value.as_str())).collect()
    }
    series.sort_by(|a, b| key(a).cmp(&key(b)));
    series.dedup_by(|a, b| a.labels == b.labels);
    series
}

/// Splits a time range into slices, and adapts their length to the number of samples.
struct TimeSlices {
    from: i64,
    to: i64,
    length: i64,
    start: i64,
}

impl TimeSlices {
    const SAMPLES: usize = 500_000;
    const SHORTEST: i64 = 60_000;
    const LONGEST: i64 = 24 * 3_600_000;

    fn new((from, to): (i64, i64)) -> Self {
        Self { from, to, length: 3_600_000, start: from }
    }

    /// The first and the last millisecond of the next slice.
    fn next(&self) -> Option<(i64, i64)> {
        (self.from <= self.to).then(|| (self.from, self.to.min(self.from + self.length - 1)))
    }

    /// Advances past the current slice, which had `samples` samples.
    fn advance(&mut self, samples: usize) {
        self.from += self.length;
        if samples < Self::SAMPLES / 4 {
            self.length = (self.length * 2).min(Self::LONGEST);
        } else if samples > Self::SAMPLES {
            self.shorten();
        }
    }

    /// Halves the length of the next slice. Returns `false` if it is already the shortest.
    fn shorten(&mut self) -> bool {
        let can = self.length > Self::SHORTEST;
        self.length = (self.length / 2).max(Self::SHORTEST);
        can
    }

    fn show(&self, progress: &mut Progress, samples: u64) {
        let days = |ms: i64| usize::try_from(ms / 3_600_000).unwrap_or(0);
        let text = format!("up to {}, {}", rfc3339(self.from.min(self.to)), pluralize(samples, "sample"));
        progress.show(days(self.from - self.start), days(self.to - self.start).max(1), &text);
    }
}

pub(crate) async fn export(api: &ApiClient, command: &ExportCommand) -> anyhow::Result<Exit> {
    match command {
        ExportCommand::Openmetrics(args) => openmetrics::export(api, args).await,
        ExportCommand::Parquet(args) => parquet::export(api, args).await,
    }
}

pub(crate) async fn import(api: &ApiClient, command: &ImportCommand, output: Output) -> anyhow::Result<Exit> {
    let (ImportCommand::Prometheus(ServerImportArgs { into, .. })
    | ImportCommand::Victoriametrics(ServerImportArgs { into, .. })
    | ImportCommand::PrometheusBlocks(BlocksImportArgs { into, .. })
    | ImportCommand::Openmetrics(FileImportArgs { into, .. })) = command;
    let (retention, mut writer) =
        (RetentionCheck::fetch(api, into).await?, RemoteWriter::new(api, into.tenant.name(), &into.label));
    if let ImportCommand::Prometheus(args) | ImportCommand::Victoriametrics(args) = command {
        retention.check(args.what.bounds_ms()?.0)?;
    }
    match command {
        ImportCommand::Prometheus(args) => prometheus::import(args, &mut writer).await?,
        ImportCommand::PrometheusBlocks(args) => blocks::import(args, &retention, &mut writer).await?,
        ImportCommand::Victoriametrics(args) => victoriametrics::import(args, &mut writer).await?,
        ImportCommand::Openmetrics(args) => openmetrics::import(args, &retention, &mut writer).await?,
    }
    writer.finish(output).await
}

/// The start of a tenant's retention. Older samples are rejected, because a day that expires during the
/// import would be left incomplete.
#[derive(Default)]
struct RetentionCheck {
    /// The earliest accepted timestamp; `None` accepts all samples.
    from_ms: Option<i64>,
    advice: String,
}

impl RetentionCheck {
    async fn fetch(api: &ApiClient, into: &ImportTarget) -> anyhow::Result<Self> {
        if into.force {
            return Ok(Self::default());
        }
        let lookup = async {
            let name = match into.tenant.name() {
                Some(name) => name.to_owned(),
                None => api.default_tenant().await?,
            };
            let report: TenantReport =
                api.admin_report(&format!("/api/v1/admin/tenants/{name}"), &[]).await?;
            anyhow::Ok((name, report.settings.into_iter().find(|setting| setting.name == "retention")))
        };
        let (name, retention) = lookup.await.unwrap_or_else(|error| {
            print_stderr(&format!(
                "cannot read the tenant's retention ({error:#}): make sure that it covers the imported time \
                 range\n"
            ));
            Default::default()
        });
        let Some(retention) = retention.filter(|retention| retention.value != "forever") else {
            return Ok(Self::default());
        };
        let retention_ms = parse_duration(&retention.value).map_err(|error| anyhow::anyhow!("{error}"))?;
        // Restore the setting to its origin: a tenant-level retention would also shorten the downsampling
        // tiers that the tenant inherits from the defaults.
        let revert = match retention.origin.as_str() {
            "tenant" => format!("set --tenant {name} retention={}", retention.value),
            _ => format!("unset --tenant {name} retention"),
        };
        let advice = format!(
            "the tenant's retention is {}: run `saturnctl tenant set --tenant {name} retention=forever` \
             before the import and `saturnctl tenant {revert}` after it, or pass --force and lose the \
             older samples",
            retention.value
        );
        // Retention drops whole days.
        Ok(Self { from_ms: Some((now_ms() - retention_ms).div_euclid(DAY_MS) * DAY_MS), advice })
    }

    fn check(&self, time_ms: i64) -> anyhow::Result<()> {
        if self.from_ms.is_some_and(|from_ms| time_ms < from_ms) {
            bail!("the import goes back to {}, but {}", rfc3339(time_ms), self.advice);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_cover_the_range_and_adapt_to_the_data() {
        let hour = 3_600_000;
        let mut slices = TimeSlices::new((1000, 1000 + 100 * hour));
        let mut seen = Vec::new();
        while let Some(piece) = slices.next() {
            seen.push(piece);
            slices.advance(if piece.0 < 50 * hour { 10 } else { 10_000_000 });
        }
        assert!(seen.windows(2).all(|pair| pair[0].1 + 1 == pair[1].0), "{seen:?}");
        assert_eq!((seen[0].0, seen[seen.len() - 1].1), (1000, 1000 + 100 * hour));
        assert!(seen.iter().any(|piece| piece.1 - piece.0 + 1 == 24 * hour));
        assert!(seen[seen.len() - 2].1 - seen[seen.len() - 2].0 <= 6 * hour, "{seen:?}");
        slices.length = 2 * TimeSlices::SHORTEST;
        assert_eq!([slices.shorten(), slices.shorten()], [true, false]);
    }
}
