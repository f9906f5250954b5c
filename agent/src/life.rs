//! The agent's lifecycle: startup, configuration reloads and shutdown.
//!
//! A restart loses no data, so a configuration change is implemented as a restart within the process: all
//! tasks end and start again.

use std::cell::RefCell;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use http::StatusCode;
use saturn_proto::rounds::Round;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::LocalSet;
use tokio::time::{sleep, timeout};

use crate::clock::{self, Schedule, hash};
use crate::config::Config;
use crate::config::agent::{Burst, Trigger};
use crate::fleet::probation::Remote;
use crate::outlet::Outlet;
use crate::page::feed::Feed;
use crate::server::{self, Request, response};
use crate::sources::host::Host;
use crate::sources::host::files::Roots;
use crate::sources::scrape::group::MEMBER_PATH;
use crate::sources::{pushed, scrape, scripts};
use crate::{fleet, status};

/// How long the live queues may keep sending before the agent stops. Unsent samples stay in the spool.
const FLUSH_FOR: Duration = Duration::from_secs(2);

pub(crate) fn status_socket(config: &Config) -> PathBuf {
    config.agent.spool.path.join("status")
}

/// Locks the spool directory, because two agents sharing it would corrupt it. Returns `None` if the directory
/// is unusable, which the spool reports itself.
fn lock(folder: &Path) -> anyhow::Result<Option<File>> {
    let Ok(file) =
        DirBuilder::new().recursive(true).mode(0o700).create(folder).and_then(|()| File::open(folder))
    else {
        return Ok(None);
    };
    let is_taken = matches!(file.try_lock(), Err(std::fs::TryLockError::WouldBlock));
    ensure!(!is_taken, "another agent uses {}: stop it, or set another agent.spool.path", folder.display());
    Ok(Some(file))
}

enum Next {
    Stop,
    /// Reload with this text of the local file.
    Reload(String),
    FollowRemote,
}

/// Runs the agent until SIGTERM or SIGINT. `read` returns the validated local configuration, and is called
/// again on each SIGHUP.
pub(crate) async fn run(
    read: impl Fn() -> anyhow::Result<(String, Config)>,
    roots: &Roots,
) -> anyhow::Result<()> {
    let (mut term, mut interrupt, mut hangup) =
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?, signal(SignalKind::hangup())?);
    let (mut local, folder) = read().map(|(text, config)| (text, config.agent.spool.path))?;
    let (_lock, mut remote, mut former) = (lock(&folder)?, Remote::open(&folder), None);
    loop {
        let one_configuration = async {
            let config = Config::new(&local, remote.current().map(|current| &current.text[..]))?;
            ensure!(config.agent.spool.path == folder, "agent.spool.path changes only with a restart");
            let outlet = start(config, roots).await?;
            former = None;
            tracing::info!(
                instance = outlet.config.agent.instance,
                remote = remote.current().map(|current| &current.id),
                "running"
            );
            let reloading = async {
                loop {
                    hangup.recv().await;
                    if let Some((text, _)) = outlet.health.note("reload", read()) {
                        return Next::Reload(text);
                    }
                }
            };
            let next = tokio::select! {
                _ = term.recv() => Next::Stop,
                _ = interrupt.recv() => Next::Stop,
                next = reloading => next,
                () = fleet::follow(&outlet, roots, &mut remote, &local) => Next::FollowRemote,
            };
            let _ = timeout(FLUSH_FOR, outlet.flush()).await;
            Ok(next)
        };
        let outcome = LocalSet::new().run_until(one_configuration).await;
        match outcome {
            Ok(Next::Stop) => break,
            Ok(Next::Reload(text)) => former = Some(std::mem::replace(&mut local, text)),
            Ok(Next::FollowRemote) => {}
            // Roll back only if the remote configuration is invalid. It is not to blame for a port that is in
            // use.
            Err(error)
                if remote
                    .current()
                    .is_some_and(|current| Config::new(&local, Some(&current.text)).is_err()) =>
            {
                remote.go_back(&format!("{error:#}"))
            }
            Err(error) => {
                let Some(text) = former.take() else { return Err(error) };
                tracing::error!(
                    error = format!("{error:#}"),
                    "cannot use the new configuration; going on with the old one"
                );
                local = text;
            }
        }
    }
    remote.close();
    Ok(())
}

/// Starts all components of a configuration.
async fn start(config: Config, roots: &Roots) -> anyhow::Result<Rc<Outlet>> {
    let (outlet, latest) = (Outlet::start(Rc::new(config))?, Rc::<RefCell<Vec<Round>>>::default());
    if let Some(address) = outlet.config.agent.listen {
        let (outlet, latest) = (Rc::clone(&outlet), Rc::clone(&latest));
        server::start(address, "agent.listen", async move |request| {
            page(&request, &outlet, &latest.borrow())
        })
        .await?;
    }
    pushed::start(&outlet).await?;
    scrape::start(&outlet);
    scripts::start(&outlet);
    outlet.spawn(|outlet| collect(Host::new(&outlet.config, roots), outlet, latest));
    outlet.spawn(tell_status);
    outlet.spawn(end_vanished_sources);
    Ok(outlet)
}

/// Collects the metrics of the host and of the agent itself at each interval.
async fn collect(mut host: Host, outlet: Rc<Outlet>, latest: Rc<RefCell<Vec<Round>>>) {
    let Outlet { config, health, pool, .. } = &*outlet;
    let instance = &config.agent.instance;
    let (mut schedule, mut own) =
        (Schedule::new(config.interval(), hash(&[instance])), Feed::new("agent", "saturn-agent", instance));
    let mut burst_until = Instant::now();
    loop {
        let (time_ms, began) = (schedule.tick().await, Instant::now());
        let mut rounds = Vec::from(host.rounds(time_ms, pool, health));
        health.set("round_duration_seconds", began.elapsed().as_micros() as f64 / 1e6);
        rounds.push(own.round(&status::own_page(&outlet), time_ms, pool));
        latest.replace(rounds.clone());
        rounds.into_iter().for_each(|round| outlet.take(round));
        if let Some(Burst { when: Trigger::Pressure, interval, r#for }) = &config.agent.burst {
            if host.is_under_pressure() {
                burst_until = began + r#for.0;
            }
            schedule.interval = if began < burst_until { interval.0 } else { config.interval() };
        }
    }
}

fn page(request: &Request, outlet: &Outlet, latest: &[Round]) -> server::Response {
    let settings = &outlet.config.agent;
    match (request.uri().path(), &settings.group) {
        ("/metrics", _) => {
            response(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", status::exposition(latest))
        }
        ("/" | "/status", _) => {
            response(StatusCode::OK, "text/plain; charset=utf-8", status::in_words(outlet))
        }
        (MEMBER_PATH, Some(group)) => response(
            StatusCode::OK,
            "application/json",
            serde_json::json!([group.name, settings.instance]).to_string(),
        ),
        _ => response(StatusCode::NOT_FOUND, "text/plain", "the agent has /metrics and /status\n"),
    }
}

/// Serves the status on a Unix socket, so that `saturn-agent status` needs no port.
async fn tell_status(outlet: Rc<Outlet>) {
    let path = status_socket(&outlet.config);
    let _ = std::fs::remove_file(&path);
    let Some(listener) = outlet.health.note(&format!("socket {}", path.display()), UnixListener::bind(&path))
    else {
        return;
    };
    loop {
        match listener.accept().await {
            Ok((mut stream, _)) => {
                _ = timeout(FLUSH_FOR, stream.write_all(status::in_words(&outlet).as_bytes())).await
            }
            Err(_) => sleep(FLUSH_FOR).await,
        }
    }
}

/// Ends the series of sources from before this start that have not reappeared. In an agent group, they get no
/// stale markers, because another agent may have taken them over.
async fn end_vanished_sources(outlet: Rc<Outlet>) {
    let (config, settings) = (&outlet.config, &outlet.config.agent);
    let intervals = config
        .scrape_configs
        .iter()
        .map(|job| job.interval())
        .chain(settings.exec.iter().filter_map(|script| script.interval));
    let longest = intervals
        .chain(settings.aggregate.iter().map(|rule| rule.interval))
        .fold(config.interval(), |longest, one| longest.max(one.0));
    sleep((2 * longest).max(5 * config.interval())).await;
    for source in outlet.unclaimed() {
        if settings.group.is_some() { outlet.hand_over(source) } else { outlet.end(source, clock::now_ms()) }
    }
}

/// Decommissions a host: delivers its backlog, ends all its series, and removes it from the inventory.
pub(crate) async fn retire(config: Config) -> anyhow::Result<()> {
    let _lock = lock(&config.agent.spool.path)?;
    let outlet = Outlet::start(Rc::new(config))?;
    outlet.unclaimed().into_iter().for_each(|source| outlet.end(source, clock::now_ms()));
    outlet.flush().await;
    for receiver in &outlet.receivers {
        ensure!(
            receiver.lanes.drain().await,
            "cannot deliver the last samples: {}",
            outlet.health.problems().join("; ")
        );
    }
    if outlet.cluster().is_some() {
        fleet::retire(&outlet).await.context("cannot tell the cluster")?;
    }
    Ok(())
}
