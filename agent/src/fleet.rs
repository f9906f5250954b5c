//! Heartbeats to the cluster. The agent reports its status, and receives the cluster's time and the remote
//! configuration to run.

pub(crate) mod probation;

use std::time::Duration;

use anyhow::Context as _;
use saturn_proto::fleet::{HEARTBEAT_PATH, Heartbeat, HeartbeatAnswer};
use serde::Deserialize as _;
use tokio::time::{Instant, sleep_until};

use crate::clock::{ms, now_ms};
use crate::config::Config;
use crate::outlet::Outlet;
use crate::sources::host::files::Roots;
use crate::sources::host::system;
use probation::Remote;

const INTERVAL: Duration = Duration::from_mins(1);
/// The factor by which heartbeats are more frequent while there may be changes to report.
const HURRY: u32 = 6;
/// Maximum round-trip time for a response to be used in estimating the clock offset.
const ROUND_TRIP_MS_MAX: i64 = 1000;

async fn send(outlet: &Outlet, heartbeat: &Heartbeat) -> anyhow::Result<HeartbeatAnswer> {
    let cluster = outlet.cluster().context("agent.endpoints is empty")?;
    let answer = cluster.ask(HEARTBEAT_PATH, &serde_json::to_vec(heartbeat)?).await?;
    HeartbeatAnswer::deserialize(&answer["data"]).context("invalid answer")
}

/// Removes the host from the inventory.
pub(crate) async fn retire(outlet: &Outlet) -> anyhow::Result<()> {
    send(
        outlet,
        &Heartbeat { name: outlet.config.agent.instance.clone(), retires: true, ..Heartbeat::default() },
    )
    .await
    .map(drop)
}

fn update(heartbeat: &mut Heartbeat, outlet: &Outlet, remote: &Remote) {
    let spools = || outlet.receivers.iter().map(|receiver| receiver.lanes.spool.borrow());
    (heartbeat.targets_up, heartbeat.targets_down) = outlet.health.up_and_down();
    heartbeat.waiting_samples =
        spools().filter(|spool| spool.has_backlog()).map(|spool| spool.books.waiting).sum();
    heartbeat.spool_bytes = spools().map(|spool| spool.bytes() as u64).sum();
    // Omit heartbeat problems, because they are over if this heartbeat arrives.
    let problems = outlet.health.problems().into_iter().filter(|problem| !problem.starts_with("heartbeat"));
    heartbeat.problems = problems.take(3).map(|problem| format!("{problem:.300}")).collect();
    heartbeat.running = remote.current().map(|current| current.id.clone());
    (heartbeat.is_on_probation, heartbeat.refused) = (remote.is_on_probation(), remote.refused.clone());
}

/// Sends heartbeats until the agent has to switch to another configuration. `local` is the text of the local
/// file.
pub(crate) async fn follow(outlet: &Outlet, roots: &Roots, remote: &mut Remote, local: &str) {
    let settings = &outlet.config.agent;
    if outlet.cluster().is_none() && !remote.is_on_probation() {
        return std::future::pending().await;
    }
    let interval = settings.heartbeat_interval.map_or(INTERVAL, |time| time.0);
    let mut heartbeat = Heartbeat {
        name: settings.instance.clone(),
        boot_id: roots.read("proc/sys/kernel/random/boot_id").unwrap_or_default(),
        labels: outlet.config.global.external_labels.clone(),
        facts: system::facts(roots),
        interval_ms: u32::try_from(ms(interval)).unwrap_or(u32::MAX),
        takes_config: settings.remote.enabled,
        ..Heartbeat::default()
    };
    let (verdict_at, mut pause) =
        (Instant::now() + settings.remote.probation.0, interval.mul_f64(fastrand::f64()) / (2 * HURRY));
    let mut failures = 0_u64;
    loop {
        let next = Instant::now() + pause.mul_f64(1.0 - fastrand::f64() / 10.0);
        sleep_until(if remote.is_on_probation() { next.min(verdict_at) } else { next }).await;
        if Instant::now() >= verdict_at && remote.judge(outlet) {
            return;
        }
        update(&mut heartbeat, outlet, remote);
        let (sent_ms, told_offset_ms) = (now_ms(), heartbeat.clock_offset_ms);
        let answer = outlet.health.note("heartbeat", send(outlet, &heartbeat).await);
        // Retry soon, so that one lost heartbeat does not make the host appear silent.
        failures = if answer.is_some() { 0 } else { failures + 1 };
        pause = if failures <= 2 { interval / HURRY } else { interval };
        let Some(answer) = answer else { continue };
        if now_ms() - sent_ms < ROUND_TRIP_MS_MAX {
            heartbeat.clock_offset_ms = sent_ms.midpoint(now_ms()).saturating_sub(answer.now_ms);
        }
        if remote.consider(answer.offer.filter(|_| settings.remote.enabled), outlet, |text| {
            Config::new(local, Some(text)).map(drop)
        }) {
            return;
        }
        let has_news =
            heartbeat.refused != remote.refused || heartbeat.clock_offset_ms.abs_diff(told_offset_ms) > 1000;
        if !has_news && !remote.is_on_probation() {
            pause = interval;
        }
    }
}
