//! The command line of imports.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, value_parser};
use reqwest::header::{HeaderName, HeaderValue};

use crate::api::{TenantArg, parse_header, parse_label};
use crate::terminal::exit::UsageError;
use crate::time::duration;
use crate::tls_files::TlsFiles;
use crate::transfer::selection::SampleSelection;

#[derive(Subcommand)]
pub(crate) enum ImportCommand {
    /// Import samples and native histograms over remote read, by default the last 30 days.
    #[command(after_help = "\
Examples:
  saturnctl import prometheus http://old:9090 --last 1y --tenant payments
  saturnctl import prometheus http://name:password@mimir:8080/prometheus \\
    --source-header 'X-Scope-OrgID: payments'

The source can be any server with a remote read endpoint at URL/api/v1/read, such as Prometheus, Mimir
or Saturn. For Thanos, import its bucket. Repeat the command to resume an interrupted import.")]
    Prometheus(ServerImportArgs),
    /// Import TSDB blocks of Prometheus, Thanos, Mimir or Cortex from a directory or bucket, by default all of them.
    #[command(after_help = "\
Examples:
  saturnctl import prometheus-blocks /var/lib/prometheus/metrics2 --tenant payments
  saturnctl import prometheus-blocks s3://mimir/payments --tenant payments

Tombstones are applied, Thanos external labels are added to the series, and replicas are merged.
Downsampled blocks are imported where the raw ones are gone. The write-ahead log is not read.
Repeat the command to resume an interrupted import.")]
    PrometheusBlocks(BlocksImportArgs),
    /// Import samples from a VictoriaMetrics server, by default the last 30 days.
    #[command(after_help = "\
Example:
  saturnctl import victoriametrics http://old:8428 --last 1y --tenant payments

Write live samples to Saturn first, so that the import can match rounded values to them.
Repeat the command to resume an interrupted import.")]
    Victoriametrics(ServerImportArgs),
    /// Import an OpenMetrics text file. Every sample must have a timestamp.
    #[command(after_help = "\
Example:
  saturnctl import openmetrics week.txt --tenant payments

Repeat the command to resume an interrupted import.")]
    Openmetrics(FileImportArgs),
    /// List the running and recent imports of a tenant.
    #[command(after_help = "\
Example:
  saturnctl import status --tenant payments")]
    Status(TenantArg),
}

#[derive(Args)]
pub(crate) struct ServerImportArgs {
    /// URL of the source server, including any path prefix.
    #[arg(value_name = "URL")]
    pub(super) url: String,
    /// Header to send to the source server, such as 'X-Scope-OrgID: payments'. Repeatable.
    #[arg(long, value_name = "HEADER", value_parser = parse_header)]
    pub(super) source_header: Vec<(HeaderName, HeaderValue)>,
    /// PEM file with the CA certificate of the source server, if the system does not trust it.
    #[arg(long, value_name = "FILE")]
    source_ca_file: Option<PathBuf>,
    /// PEM file with a client certificate for the source server.
    #[arg(long, value_name = "FILE")]
    source_client_cert_file: Option<PathBuf>,
    /// PEM file with the private key of that certificate, unless the same file has both.
    #[arg(long, value_name = "FILE")]
    source_client_key_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) what: SampleSelection,
    #[command(flatten)]
    pub(super) job: JobArgs,
}

impl ServerImportArgs {
    pub(super) fn source_tls(&self) -> TlsFiles<'_> {
        TlsFiles {
            flag_prefix: "source-",
            ca: self.source_ca_file.as_deref(),
            client_cert: self.source_client_cert_file.as_deref(),
            client_key: self.source_client_key_file.as_deref(),
        }
    }
}

#[derive(Args)]
pub(crate) struct FileImportArgs {
    /// Input file, or `-` for standard input.
    #[arg(value_name = "FILE")]
    pub(super) file: PathBuf,
    #[command(flatten)]
    pub(super) job: JobArgs,
}

#[derive(Args)]
pub(crate) struct BlocksImportArgs {
    /// A Prometheus data directory, a snapshot, one block, or a bucket's directory as s3://, gs:// or az://.
    #[arg(value_name = "DIR")]
    pub(super) folder: PathBuf,
    /// Do not merge blocks that differ in an external label whose name ends in "replica".
    #[arg(long)]
    pub(super) keep_replicas: bool,
    #[command(flatten)]
    pub(super) what: SampleSelection,
    #[command(flatten)]
    pub(super) job: JobArgs,
}

/// The options of all sources.
#[derive(Args)]
pub(super) struct JobArgs {
    #[command(flatten)]
    pub(super) tenant: TenantArg,
    /// Add this label to series that lack it, such as the external label site=eu. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_label)]
    pub(super) label: Vec<(String, String)>,
    /// Remove this label, and merge the HA replicas that it distinguishes. Repeatable.
    #[arg(long, value_name = "NAME")]
    pub(super) replica_label: Vec<String>,
    /// Add samples between those that another writer has stored in a series, instead of only filling its gaps.
    #[arg(long)]
    pub(super) interleave: bool,
    /// Replace the stored samples of each series wherever the source has it, instead of only filling its gaps.
    #[arg(long, conflicts_with = "interleave")]
    pub(super) replace: bool,
    /// Import even if some samples are older than the tenant's retention.
    #[arg(long)]
    pub(super) force: bool,
    /// Import nothing, and list the days and metrics in which Saturn lacks samples of the source.
    #[arg(long)]
    pub(super) verify_only: bool,
    /// Number of days to import at the same time.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = value_parser!(u16).range(1..=256))]
    pub(super) parallel: u16,
    /// Split the import into this many parts, to run on several machines.
    #[arg(long, value_name = "N", requires = "part", value_parser = value_parser!(u16).range(1..=128))]
    pub(super) parts: Option<u16>,
    /// The part to import, from 0.
    #[arg(long, value_name = "N", requires = "parts")]
    pub(super) part: Option<u16>,
    /// Save the progress under this name, to resume on another machine. Defaults to one for this host and command.
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,
    /// Ignore the saved progress.
    #[arg(long)]
    pub(super) restart: bool,
    /// How long to wait for Saturn or the source while it is unavailable.
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = duration)]
    pub(super) retry_for: Duration,
}

impl JobArgs {
    pub(super) fn check(&self) -> Result<(), UsageError> {
        if let Some(name) =
            self.replica_label.iter().find(|name| *name == "__name__" || name.contains([',', '=', ' ']))
        {
            return Err(UsageError(format!(
                "invalid --replica-label {name:?}: expected the name of one label"
            )));
        }
        match self.part.zip(self.parts) {
            Some((part, parts)) if part >= parts => {
                Err(UsageError(format!("--part must be from 0 to {}", parts - 1)))
            }
            _ => Ok(()),
        }
    }

    /// Whether this part imports a period, which is counted from the Unix epoch. So parts agree even if they begin at
    /// different times.
    pub(super) fn owns(&self, period: i64) -> bool {
        self.part
            .zip(self.parts)
            .is_none_or(|(part, parts)| period.rem_euclid(parts.into()) == i64::from(part))
    }
}
