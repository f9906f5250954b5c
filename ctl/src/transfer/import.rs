//! `saturnctl import`: copies history into the bulk import API.
//!
//! A source (`sources/`) divides its samples into tasks of whole days. `job.rs` runs those in parallel: each passes its series
//! to a sink (`sink.rs`), which sends them in batches (`target.rs`) and saves checkpoints in the cluster. At the end,
//! `verify.rs` compares Saturn with the source.

mod args;
mod checkpoint;
mod held_records;
mod job;
mod parallel;
mod retention;
mod sink;
mod sources;
mod status;
mod summary;
mod target;
mod tracker;
mod verify;

pub(crate) use self::args::ImportCommand;
use self::job::Job;
use self::retention::RetentionCheck;
use self::sources::Source;
use self::sources::blocks::Blocks;
use self::sources::openmetrics::OpenMetricsFile;
use self::sources::server::{Protocol, Server};
use self::target::Target;
use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;

pub(crate) async fn run(api: ApiClient, command: ImportCommand, output: Output) -> anyhow::Result<Exit> {
    tokio::task::spawn_blocking(move || match &command {
        ImportCommand::Status(tenant) => status::list(&api, tenant, output),
        ImportCommand::Prometheus(args) => {
            import(&api, &args.job, output, |_| Server::new(Protocol::RemoteRead, args))
        }
        ImportCommand::Victoriametrics(args) => {
            import(&api, &args.job, output, |_| Server::new(Protocol::VictoriaMetrics, args))
        }
        ImportCommand::PrometheusBlocks(args) => import(&api, &args.job, output, |_| Blocks::open(args)),
        ImportCommand::Openmetrics(args) => {
            import(&api, &args.job, output, |retention| OpenMetricsFile::open(args, retention))
        }
    })
    .await?
}

fn import<S: Source>(
    api: &ApiClient,
    args: &args::JobArgs,
    output: Output,
    open: impl FnOnce(RetentionCheck) -> anyhow::Result<S>,
) -> anyhow::Result<Exit> {
    args.check()?;
    let retention = super::http::block_on(RetentionCheck::fetch(api, args));
    let source = open(retention.clone())?;
    let target = Target::new(api, args, source.is_rounded(), source.is_file());
    Job { args, source: &source, target: &target, retention: &retention }.run()?.print(args, output)
}
