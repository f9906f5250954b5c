//! `saturn`: the server.
//!
//! * [`routes`]: all endpoints on one page. Each request passes [`auth`] and [`limits`], and is answered in the terms of [`api`].
//! * [`ingest`]: a sample in. [`prometheus`]: a query out, by way of [`fanout`]. [`alerting`]: rules and notifications.
//!   [`admin`]: the endpoints of whoever runs the cluster. [`ui`]: pages for browsers.
//! * [`archiver`]: samples to the object store, and back.
//! * [`server`]: what a node does from start to end; [`node_state`]: how far it is; [`config`]: its settings; [`reload`]: those that
//!   change while it runs.
//! * [`demo`]: a whole cluster on this machine.
//!
//! The node's part in its cluster is the crate `saturn_cluster`.

mod admin;
mod alerting;
mod api;
mod archiver;
mod auth;
mod config;
mod demo;
mod fanout;
mod ingest;
mod limits;
mod node_state;
mod process;
mod prometheus;
mod reload;
mod routes;
mod server;
mod ui;

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::config::{Config, ConfigError};

/// Exit code for an invalid command line or configuration, as usual in Unix tools.
const EXIT_USAGE: u8 = 2;
/// How long a stopping node tries to send its last spans.
const SPAN_EXPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Niceness of the worker threads. When the CPU is saturated, they get a third of the time of other threads.
const WORKER_NICENESS: i32 = 5;

fn main() -> ExitCode {
    let matches = config::matches(config::command().subcommand(demo::command()));
    process::memory::tune_allocator();
    let runtime = || tokio::runtime::Runtime::new().expect("the system gives threads to a new process");
    if let Some(("demo", matches)) = matches.subcommand() {
        return report(runtime().block_on(demo::run(demo::Options::from_matches(matches))));
    }
    let read = move || Config::from_matches(&matches, &|name| std::env::var(name).ok());
    let config = match read() {
        Ok(config) => config,
        Err(ConfigError::Usage(usage)) => usage.exit(),
        Err(e) => {
            print_error(&anyhow::Error::new(e));
            return ExitCode::from(EXIT_USAGE);
        }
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
    let outcome = runtime().block_on(async {
        let stop = StopSignals::install();
        let (log_level, tracer) = process::logging::start(&config)?;
        demo::die_with_parent_if_child();
        saturn_cluster::failpoints::arm()?;
        saturn_cluster::Intervals::load()?;
        let outcome = server::serve(
            config,
            (Box::new(read), log_level),
            (control.handle().clone(), workers.handle().clone()),
            stop,
        )
        .await;
        // The collector may be unreachable.
        let _ = tracer.shutdown_with_timeout(SPAN_EXPORT_TIMEOUT);
        outcome
    });
    report(outcome)
}

/// SIGINT and SIGTERM.
pub(crate) struct StopSignals([Signal; 2]);

impl StopSignals {
    /// Installs the handlers. From then on, these signals do not kill the process.
    fn install() -> Self {
        let install = |kind| signal(kind).expect("signal handlers can be installed at start");
        Self([SignalKind::interrupt(), SignalKind::terminate()].map(install))
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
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
