//! `saturnctl export`: reads samples in time slices, each of a size that suits a node's response, and writes them in order.

mod formats;
mod slices;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use saturn_formats::prometheus::columns::take_columns;

use self::formats::{Blocks, Format, OpenMetrics, Parquet};
use self::slices::TimeSlices;
use super::remote_read::{RemoteRead, labels_of};
use super::selection::{MONTH, SampleSelection, describe_days, is_selected};
use crate::api::{ApiClient, TenantArg};
use crate::terminal::exit::Exit;
use crate::terminal::output::print_stderr;
use crate::terminal::progress::Progress;
use crate::terminal::table::pluralize;

#[derive(Subcommand)]
pub(crate) enum ExportCommand {
    /// Export samples as OpenMetrics text, by default the last 30 days. The format has no native histograms.
    #[command(after_help = "\
Example, for Prometheus:
  saturnctl export openmetrics --last 7d --match '{job=\"node\"}' --file week.txt
  promtool tsdb create-blocks-from openmetrics week.txt DATA_DIRECTORY")]
    Openmetrics(FileExportArgs),
    /// Export samples as a Parquet file for DuckDB, Spark or pandas, by default the last 30 days.
    #[command(after_help = "\
Example:
  saturnctl export parquet --last 7d --match 'node_load1' --file week.parquet
  duckdb -c \"select labels['instance'], max(value) from 'week.parquet' group by all\"")]
    Parquet(ParquetExportArgs),
    /// Export samples, native histograms and stale markers as TSDB blocks, by default the last 30 days.
    #[command(after_help = "\
Example:
  saturnctl export prometheus-blocks --last 7d --dir blocks

Each block has two hours. `saturnctl import prometheus-blocks` reads them too.")]
    PrometheusBlocks(BlocksExportArgs),
}

#[derive(Args)]
pub(crate) struct BlocksExportArgs {
    #[command(flatten)]
    what: SampleSelection,
    /// Directory to which the blocks are added.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Args)]
pub(crate) struct ParquetExportArgs {
    #[command(flatten)]
    what: SampleSelection,
    /// Output file.
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
    /// Include native histograms, as JSON in the column `histogram`. Their `value` is their count.
    #[arg(long)]
    histograms: bool,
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

pub(crate) async fn run(api: ApiClient, command: ExportCommand) -> anyhow::Result<Exit> {
    let exporting = tokio::task::spawn_blocking(move || match &command {
        ExportCommand::Openmetrics(args) => {
            export(&api, &args.tenant, &args.what, || OpenMetrics::create(args.file.as_deref()))
        }
        ExportCommand::Parquet(args) => {
            export(&api, &args.tenant, &args.what, || Parquet::create(&args.file, args.histograms))
        }
        ExportCommand::PrometheusBlocks(args) => {
            export(&api, &args.tenant, &args.what, || Blocks::create(&args.dir))
        }
    });
    exporting.await?
}

fn export<F: Format>(
    api: &ApiClient,
    tenant: &TenantArg,
    what: &SampleSelection,
    create: impl FnOnce() -> anyhow::Result<F>,
) -> anyhow::Result<Exit> {
    // Invalid arguments must not truncate the file.
    let mut slices = TimeSlices::new(what.times(&MONTH)?);
    let selectors = what.matchers()?;
    let mut format = create()?;

    let source = RemoteRead { server: api, tenant: tenant.name(), allows_partial: what.partial };
    let mut progress = Progress::start();
    let mut downsampled = BTreeSet::new();
    let mut exported = 0;
    let mut histograms = 0;
    while let Some(times) = slices.next() {
        // A node reports a limit before it sends any series.
        let streams: Vec<_> = match selectors.iter().map(|matchers| source.read(matchers, &times)).collect() {
            Ok(streams) => streams,
            Err(error) if error.is_over_limit() && slices.shorten() => continue,
            Err(error) => return Err(error.into()),
        };

        let mut samples = 0;
        for (at, mut stream) in streams.into_iter().enumerate() {
            downsampled.append(&mut stream.downsampled);
            for series in stream {
                let mut series = series?;
                let (mut columns, invalid) = take_columns(&mut series);
                columns.labels = labels_of(&series)?;
                if let Some(error) = invalid.first() {
                    anyhow::bail!("{}: {error}", columns.labels);
                }

                if !is_selected(&selectors[..at], &columns.labels) {
                    samples += columns.weight();
                    histograms += columns.histograms.values.len();
                    exported += format.write(&columns)?;
                }
            }
        }

        if !format.end_slice(*times.end())? {
            return Ok(Exit::Success);
        }
        slices.advance(samples);
        slices.show(&mut progress, exported);
    }

    let skip_reason = format.without_histograms().filter(|_| histograms > 0);
    format.finish()?;
    progress.finish(&format!("exported {}", pluralize(exported, "sample")));
    let mut exit = Exit::Success;
    if !downsampled.is_empty() {
        print_stderr(&format!(
            "these days are downsampled, so the export has only a few of their samples: {}\n",
            describe_days(&downsampled)
        ));
        if !what.partial {
            print_stderr("to accept that, pass --partial\n");
            exit = Exit::Problem;
        }
    }
    if let Some(reason) = skip_reason {
        print_stderr(&format!("skipped {}: {reason}\n", pluralize(histograms, "native histogram")));
        exit = Exit::Problem;
    }
    Ok(exit)
}
