//! `saturn`: the server. It connects the crates that implement the services.
//!
//! - [`server`]: the lifecycle of a node. [`services`]: creates and starts its services.
//! - [`routes`]: collects their HTTP routes.
//! - [`config`]: the settings. [`reload`]: those that change at run time. [`process`]: logs and process metrics.
//! - Small services: [`admin`], [`archiver`], [`canary`], [`dashboards`], [`fleet`], [`ui`] and [`usage`].
//! - [`demo`]: a whole cluster on this machine. [`salvage`]: removes the damage from a data directory.

mod admin;
mod archiver;
mod canary;
mod config;
mod credentials;
mod dashboards;
mod demo;
mod encryption;
mod erasure;
mod fleet;
mod process;
mod recommendations;
mod reload;
mod routes;
mod salvage;
mod server;
mod services;
mod tenant_deletion;
mod ui;
mod usage;

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use crate::config::{Config, ConfigError};
use crate::process::signals::StopSignals;
use crate::server::Runtimes;

/// Exit code for an invalid command line or configuration, as usual in Unix tools.
const EXIT_USAGE: u8 = 2;
const VERSION_WITHOUT_UI: &str = concat!(env!("CARGO_PKG_VERSION"), " (built without the web UI)");
/// How long a stopping node tries to send its last spans.
const SPAN_EXPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Niceness of the worker threads. When the CPU is saturated, they get a third of the time of other threads.
const WORKER_NICENESS: i32 = 5;
/// Niceness of the threads that read for queries while these saturate the CPU.
const READER_NICENESS: i32 = 12;

fn main() -> ExitCode {
    let command =
        config::command().subcommands([demo::command(), config::check::command(), salvage::command()]);
    let matches =
        config::matches(if ui::is_embedded() { command } else { command.version(VERSION_WITHOUT_UI) });
    process::memory::tune_allocator();
    let runtime = || tokio::runtime::Runtime::new().expect("the system gives threads to a new process");
    if let Some(("demo", matches)) = matches.subcommand() {
        return report(runtime().block_on(demo::run(demo::Options::from_matches(matches))));
    }
    if let Some(("salvage", matches)) = matches.subcommand() {
        return report(salvage::run(matches));
    }
    let env = |name: &str| std::env::var(name).ok();
    if matches.subcommand_name() == Some("check") {
        return config::check::run(&matches, &env).map_or_else(report_invalid, |()| ExitCode::SUCCESS);
    }
    let read = move || Config::from_matches(&matches, &env);
    let config = match read() {
        Ok(config) => config,
        Err(error) => return report_invalid(error),
    };
    // Gossip and Raft have their own threads, so that heavy queries cannot cause elections.
    let control = runtime();
    // Writes run on worker threads, so that rejections and small requests do not wait behind them.
    let workers = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("saturn-work")
        // This sets the priority of the calling thread. If it fails, all threads have the same priority.
        .on_thread_start(|| _ = rustix::process::setpriority_process(None, WORKER_NICENESS))
        .build()
        .expect("the system gives threads to a new process");
    let readers = tokio::runtime::Builder::new_current_thread()
        .thread_name("saturn-read")
        .on_thread_start(|| _ = rustix::process::setpriority_process(None, READER_NICENESS))
        .build()
        .expect("it needs no resources yet");
    saturn_cluster::shared_reads::set_low_priority_runtime(readers.handle());
    let main = runtime();
    let outcome = main.block_on(async {
        let stop = StopSignals::install();
        let (log_level, tracer) = process::logging::start(&config)?;
        demo::die_with_parent_if_child();
        saturn_cluster::failpoints::arm()?;
        saturn_cluster::Intervals::load()?;
        let runtimes = Runtimes { control: control.handle().clone(), workers: workers.handle().clone() };
        let outcome = server::serve(config, Box::new(read), log_level, runtimes, stop).await;
        // The collector may be unreachable.
        let _ = tracer.shutdown_with_timeout(SPAN_EXPORT_TIMEOUT);
        outcome
    });

    saturn_cluster::tasks::shut_down(vec![main, readers]);
    let exit_code = report(outcome);

    // These may wait for a failed disk, which must not hide the error.
    saturn_cluster::tasks::shut_down(vec![workers, control]);
    exit_code
}

fn report_invalid(error: ConfigError) -> ExitCode {
    if let ConfigError::Usage(usage) = error {
        usage.exit();
    }
    print_error(&anyhow::Error::new(error));
    ExitCode::from(EXIT_USAGE)
}

fn report(outcome: anyhow::Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            print_error(&e);
            ExitCode::FAILURE
        }
    }
}

/// Prints the error that ends the process.
fn print_error(error: &anyhow::Error) {
    let _ = writeln!(std::io::stderr(), "saturn: {error:#}");
}
