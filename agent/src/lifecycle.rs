//! The agent's lifecycle: startup, configuration reloads and shutdown.
//!
//! A restart loses no data, so a configuration change is implemented as a restart within the process: all
//! tasks end and start again.

use std::cell::RefCell;
use std::fs::File;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use http::StatusCode;
use saturn_formats::collection::Collection;
use tokio::io::AsyncWriteExt as _;
use tokio::task::LocalSet;
use tokio::time::{sleep, timeout};

use crate::cipher::Cipher;
use crate::clock::{self, Schedule, hash};
use crate::config::Config;
use crate::config::agent::{Burst, Trigger};
use crate::exposition::local_source::LocalSource;
use crate::fleet::trial::RemoteConfigState;
use crate::output::Output;
use crate::platform::control::{Signals, StatusListener};
use crate::platform::host::Roots;
use crate::platform::{Signal, files};
use crate::server::{self, Request, response};
use crate::sources::host::HostCollector;
use crate::sources::scrape::group::{MEMBER_PATH, describe_member};
use crate::sources::{push, scrape, scripts};
use crate::{encryption, fleet, status};

/// How long the live queues may keep sending before the agent stops. Unsent samples stay in the spool.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping agent may send its backlog after that. Kubernetes kills a pod after 30 seconds.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(25);

/// Locks the spool directory, because two agents sharing it would corrupt it. Returns `None` if the directory
/// is unusable, which the spool reports itself.
fn lock(directory: &Path) -> anyhow::Result<Option<File>> {
    let Ok(file) = files::open_private_directory(directory) else { return Ok(None) };
    let is_taken = matches!(file.try_lock(), Err(std::fs::TryLockError::WouldBlock));
    ensure!(
        !is_taken,
        "spool directory {} is in use by another agent: stop that agent or change agent.spool.path \
         (err-saturn-agent-spool-locked)",
        directory.display()
    );
    Ok(Some(file))
}

enum NextAction {
    Stop(Rc<Output>),
    /// Reload with this text of the local file.
    Reload(String),
    ApplyRemote,
}

/// Runs the agent until it is told to stop. `read` returns the validated local configuration, and is called
/// again for each reload.
pub(crate) async fn run(
    read: impl Fn() -> anyhow::Result<(String, Config)>,
    roots: &Roots,
) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let (mut local, spool) = read().map(|(text, config)| (text, config.agent.spool))?;
    let _lock = lock(&spool.path)?;
    let cipher = encryption::open(&spool)?;
    let mut remote = RemoteConfigState::open(&spool.path, cipher.clone());
    let mut previous = None;
    let output = loop {
        let one_configuration = async {
            let config = Config::new(&local, remote.current().map(|current| &current.text[..]))?;
            ensure!(config.agent.spool.path == spool.path, "changing agent.spool.path requires a restart");
            ensure!(
                config.agent.spool.encryption_key_file == spool.encryption_key_file,
                "changing agent.spool.encryption_key_file requires a restart"
            );
            let output = start(config, cipher.clone(), roots).await?;
            previous = None;
            tracing::info!(
                instance = output.config.agent.instance,
                remote = remote.current().map(|current| &current.id),
                "running"
            );
            let signaled = async {
                while signals.next().await == Signal::Reload {
                    if let Some((text, _)) = output.health.record("reload", read()) {
                        return NextAction::Reload(text);
                    }
                }
                NextAction::Stop(Rc::clone(&output))
            };
            let next = tokio::select! {
                next = signaled => next,
                () = fleet::run_heartbeats(&output, roots, &mut remote, &local) => NextAction::ApplyRemote,
            };
            let _ = timeout(FLUSH_TIMEOUT, output.flush()).await;
            Ok(next)
        };
        let outcome = LocalSet::new().run_until(one_configuration).await;
        match outcome {
            Ok(NextAction::Stop(output)) => break output,
            Ok(NextAction::Reload(text)) => previous = Some(std::mem::replace(&mut local, text)),
            Ok(NextAction::ApplyRemote) => {}
            // Roll back only if the remote configuration is invalid. It is not to blame for a port that is in
            // use.
            Err(error)
                if remote
                    .current()
                    .is_some_and(|current| Config::new(&local, Some(&current.text)).is_err()) =>
            {
                remote.roll_back(&format!("{error:#}"))
            }
            Err(error) => {
                let Some(text) = previous.take() else { return Err(error) };
                tracing::error!(
                    error = format!("{error:#}"),
                    "cannot apply the new configuration; keeping the previous one"
                );
                local = text;
            }
        }
    };
    remote.close();

    // The spool may not outlive the process, as in a container without a volume.
    tokio::select! {
        _ = timeout(BACKLOG_TIMEOUT, output.deliver_backlog()) => {}
        () = async { while signals.next().await != Signal::Stop {} } => {}
    }
    let samples = output.waiting_samples();
    if samples > 0 {
        tracing::info!(samples, "stopping with undelivered samples in the spool");
    }
    Ok(())
}

/// Starts all components of a configuration.
async fn start(config: Config, cipher: Cipher, roots: &Roots) -> anyhow::Result<Rc<Output>> {
    let output = Output::start(Arc::new(config), cipher)?;
    let latest = Rc::<RefCell<Vec<Collection>>>::default();
    if let Some(address) = output.config.agent.listen {
        let (output, latest) = (Rc::clone(&output), Rc::clone(&latest));
        server::start(address.0, "agent.listen", async move |request| {
            handle_request(&request, &output, &latest.borrow())
        })
        .await?;
    }
    push::start(&output).await?;
    scrape::start(&output)?;
    scripts::start(&output);
    output.spawn(|output| collect(HostCollector::new(&output.config, roots), output, latest));
    output.spawn(serve_status);
    output.spawn(end_vanished_sources);
    Ok(output)
}

/// Collects the metrics of the host and of the agent itself at each interval.
async fn collect(mut host: HostCollector, output: Rc<Output>, latest: Rc<RefCell<Vec<Collection>>>) {
    let Output { config, health, pool, .. } = &*output;
    let instance = &config.agent.instance;
    let (mut schedule, mut agent_source) = (
        Schedule::new(config.interval(), hash(&[instance])),
        LocalSource::new("agent", "saturn-agent", instance),
    );
    let mut burst_until = Instant::now();
    loop {
        let (time_ms, began) = (schedule.tick().await, Instant::now());
        let mut collections = Vec::from(host.collections(time_ms, pool, health));
        health.set("round_duration_seconds", began.elapsed().as_micros() as f64 / 1e6);
        collections.push(agent_source.collection(&status::own_metrics(&output), time_ms, pool));
        latest.replace(collections.clone());
        collections.into_iter().for_each(|collection| output.submit(collection));
        if let Some(Burst { when: Trigger::Pressure, interval, r#for }) = &config.agent.burst {
            if host.is_under_pressure() {
                burst_until = began + r#for.0;
            }
            schedule.interval = if began < burst_until { interval.0 } else { config.interval() };
        }
    }
}

fn handle_request(request: &Request, output: &Output, latest: &[Collection]) -> server::Response {
    let settings = &output.config.agent;
    match (request.uri().path(), &settings.group) {
        ("/metrics", _) => response(
            StatusCode::OK,
            "text/plain; version=0.0.4; charset=utf-8",
            status::format_exposition(latest),
        ),
        ("/" | "/status", _) => {
            response(StatusCode::OK, "text/plain; charset=utf-8", status::status_text(output))
        }
        (MEMBER_PATH, Some(group)) => describe_member(&group.name, output),
        _ => response(StatusCode::NOT_FOUND, "text/plain", "not found: use /metrics or /status\n"),
    }
}

/// Answers `saturn-agent status`.
async fn serve_status(output: Rc<Output>) {
    let spool = &output.config.agent.spool.path;
    let subject = format!("status socket of {}", spool.display());
    // On Windows, the pipe of the last configuration closes only once the runtime has waited.
    sleep(Duration::from_millis(1)).await;
    let mut listener = loop {
        match output.health.record(&subject, StatusListener::bind(spool)) {
            Some(listener) => break listener,
            None => sleep(FLUSH_TIMEOUT).await,
        }
    };
    loop {
        match listener.accept().await {
            Ok(mut stream) => {
                _ = timeout(FLUSH_TIMEOUT, stream.write_all(status::status_text(&output).as_bytes())).await
            }
            Err(_) => sleep(FLUSH_TIMEOUT).await,
        }
    }
}

/// Ends the series of sources from before this start that have not reappeared. In an agent group, they get no
/// stale markers, because another agent may have taken them over.
async fn end_vanished_sources(output: Rc<Output>) {
    let (config, settings) = (&output.config, &output.config.agent);
    let intervals = config
        .scrape_configs
        .iter()
        .map(|job| job.interval())
        .chain(settings.exec.iter().filter_map(|script| script.interval));
    let longest = intervals
        .chain(settings.aggregate.iter().map(|rule| rule.interval))
        .fold(config.interval(), |longest, one| longest.max(one.0));
    sleep((2 * longest).max(5 * config.interval())).await;
    for source in output.unclaimed() {
        if settings.group.is_some() {
            output.hand_over(source)
        } else {
            output.end_source(source, clock::now_ms())
        }
    }
}

/// Decommissions a host: delivers its backlog, ends all its series, and removes it from the inventory.
pub(crate) async fn retire(config: Config) -> anyhow::Result<()> {
    let _lock = lock(&config.agent.spool.path)?;
    let cipher = encryption::open(&config.agent.spool)?;
    let output = Output::start(Arc::new(config), cipher)?;
    output.unclaimed().into_iter().for_each(|source| output.end_source(source, clock::now_ms()));
    output.flush().await;
    for receiver in &output.receivers {
        ensure!(
            receiver.queues.drain().await,
            "cannot deliver the remaining samples: {}",
            output.health.problems().join("; ")
        );
    }
    if output.cluster().is_some() {
        fleet::retire(&output).await.context("cannot remove the host from the fleet")?;
    }
    Ok(())
}
