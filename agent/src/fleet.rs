//! Heartbeats to the cluster. The agent reports its status, and receives the cluster's time, its host tags, the
//! policy for adaptive sampling and the remote configuration to run.

pub(crate) mod trial;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use saturn_formats::fleet::{HEARTBEAT_PATH, Heartbeat, HeartbeatResponse};
use serde::Deserialize as _;
use tokio::time::{Instant, sleep_until};

use crate::clock::{ms, now_ms};
use crate::config::Config;
use crate::output::Output;
use crate::platform::host::{self, Roots};
use trial::RemoteConfigState;

const INTERVAL: Duration = Duration::from_mins(1);
/// The factor by which heartbeats are more frequent while there may be changes to report.
const FAST_HEARTBEAT_FACTOR: u32 = 6;
/// Maximum round-trip time for a response to be used in estimating the clock offset.
const ROUND_TRIP_MS_MAX: i64 = 1000;

async fn send(output: &Output, heartbeat: &Heartbeat) -> anyhow::Result<HeartbeatResponse> {
    let cluster = output.cluster().context("agent.endpoints is empty")?;
    let response = cluster.post_json(HEARTBEAT_PATH, &serde_json::to_vec(heartbeat)?).await?;
    HeartbeatResponse::deserialize(&response["data"]).context("invalid response")
}

/// Removes the host from the inventory.
pub(crate) async fn retire(output: &Output) -> anyhow::Result<()> {
    send(
        output,
        &Heartbeat { name: output.config.agent.instance.clone(), retires: true, ..Heartbeat::default() },
    )
    .await
    .map(drop)
}

fn facts(roots: &Roots) -> BTreeMap<String, String> {
    let own = [("version", env!("CARGO_PKG_VERSION")), ("platform", std::env::consts::OS)];
    let all = own.map(|(name, value)| (name, value.to_owned())).into_iter().chain(host::facts(roots));
    all.filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.to_owned(), value)).collect()
}

fn update(heartbeat: &mut Heartbeat, output: &Output, remote: &RemoteConfigState) {
    let spools = || output.receivers.iter().map(|receiver| receiver.queues.spool.borrow());
    (heartbeat.targets_up, heartbeat.targets_down) = output.health.up_and_down();
    heartbeat.waiting_samples =
        spools().filter(|spool| spool.has_backlog()).map(|spool| spool.counters.waiting).sum();
    heartbeat.spool_bytes = spools().map(|spool| spool.bytes() as u64).sum();
    // Omit heartbeat problems, because they are over if this heartbeat arrives.
    let problems = output.health.problems().into_iter().filter(|problem| !problem.starts_with("heartbeat"));
    heartbeat.problems = problems.take(3).map(|problem| format!("{problem:.300}")).collect();
    heartbeat.running = remote.current().map(|current| current.id.clone());
    (heartbeat.is_on_probation, heartbeat.refused) = (remote.is_on_trial(), remote.rejected.clone());
}

/// Sends heartbeats until the agent has to switch to another configuration. `local` is the text of the local
/// file.
pub(crate) async fn run_heartbeats(
    output: &Output,
    roots: &Roots,
    remote: &mut RemoteConfigState,
    local: &str,
) {
    let settings = &output.config.agent;
    if output.cluster().is_none() && !remote.is_on_trial() {
        return std::future::pending().await;
    }
    let interval = settings.heartbeat_interval.map_or(INTERVAL, |time| time.0);
    let mut heartbeat = Heartbeat {
        name: settings.instance.clone(),
        boot_id: host::boot_id(roots),
        labels: output.config.global.external_labels.clone(),
        facts: facts(roots),
        interval_ms: u32::try_from(ms(interval)).unwrap_or(u32::MAX),
        takes_config: settings.remote.enabled,
        ..Heartbeat::default()
    };
    let (trial_ends_at, mut pause) = (
        Instant::now() + settings.remote.probation.0,
        interval.mul_f64(fastrand::f64()) / (2 * FAST_HEARTBEAT_FACTOR),
    );
    let mut failures = 0_u64;
    loop {
        let next = Instant::now() + pause.mul_f64(1.0 - fastrand::f64() / 10.0);
        sleep_until(if remote.is_on_trial() { next.min(trial_ends_at) } else { next }).await;
        if Instant::now() >= trial_ends_at && remote.finish_trial(output) {
            return;
        }
        update(&mut heartbeat, output, remote);
        let (sent_ms, reported_offset_ms) = (now_ms(), heartbeat.clock_offset_ms);
        let response = output.health.record("heartbeat", send(output, &heartbeat).await);
        // Retry soon, so that one lost heartbeat does not make the host appear silent.
        failures = if response.is_some() { 0 } else { failures + 1 };
        pause = if failures <= 2 { interval / FAST_HEARTBEAT_FACTOR } else { interval };
        // Behind a gateway, only a failed heartbeat shows that samples are held up.
        output.set_sampling(response.as_ref().and_then(|response| response.sampling.clone()));
        let Some(response) = response else { continue };
        if now_ms() - sent_ms < ROUND_TRIP_MS_MAX {
            heartbeat.clock_offset_ms = sent_ms.midpoint(now_ms()).saturating_sub(response.now_ms);
        }
        if let Some(tags) = response.host_tags {
            output.set_host_tags(tags);
        }
        if remote.handle_offer(response.offer.filter(|_| settings.remote.enabled), output, |text| {
            Config::new(local, Some(text)).map(drop)
        }) {
            return;
        }
        let has_changes = heartbeat.refused != remote.rejected
            || heartbeat.clock_offset_ms.abs_diff(reported_offset_ms) > 1000;
        if !has_changes && !remote.is_on_trial() {
            pause = interval;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use clap::{Args as _, Command, FromArgMatches as _};
    use saturn_formats::fleet::ConfigOffer;
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn by_default_a_broken_configuration_is_rolled_back_within_four_minutes() {
        let dir = tempfile::tempdir().unwrap();
        let local = json!({"agent": {"spool": {"path": dir.path()}}, "remote_write": [{"url": "http://127.0.0.1:1/"}]});
        let config = Arc::new(Config::new(&local.to_string(), None).unwrap());
        let flags = Roots::augment_args(Command::new("agent")).get_matches_from(["agent"]);
        let roots = Roots::from_arg_matches(&flags).unwrap();
        let mut remote = RemoteConfigState::open(dir.path(), Default::default());

        let began = Instant::now();
        let trial = async {
            let output = Output::start(Arc::clone(&config), Default::default()).unwrap();
            let offer = ConfigOffer { id: "web@1".to_owned(), text: String::new() };
            assert!(remote.handle_offer(Some(offer), &output, |_| Ok(())));
            run_heartbeats(&output, &roots, &mut remote, "").await;
        };
        tokio::task::LocalSet::new().run_until(trial).await;

        assert_eq!(remote.rejected.unwrap().id, "web@1");
        assert_eq!(began.elapsed().as_secs(), config.agent.remote.probation.0.as_secs());
        // The offer arrives with a normal heartbeat, and a fast one reports the rollback.
        assert!(INTERVAL + began.elapsed() + INTERVAL / FAST_HEARTBEAT_FACTOR < Duration::from_mins(4));
    }
}
