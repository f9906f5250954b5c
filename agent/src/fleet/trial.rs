//! Tracks the agent's remote configurations: the last known good one, and the one in its trial period. Both
//! are persisted across restarts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use saturn_formats::fleet::{ConfigOffer, RejectedConfig};
use serde::{Deserialize, Serialize};

use crate::cipher::Cipher;
use crate::fs_util;
use crate::output::Output;
use crate::platform::{files, process};

const STARTS_MAX: u8 = 3;
/// A new configuration may double the series and the memory use. Values up to these thresholds are always
/// allowed.
const SERIES_ALLOWED: usize = 10_000;
const BYTES_ALLOWED: f64 = (48 << 20) as f64;

/// Health indicators of the agent under one configuration.
#[derive(Default, Serialize, Deserialize)]
struct HealthSnapshot {
    /// The number of targets that are up, for each job that is scraped often enough to be judged within the
    /// trial period.
    up: BTreeMap<String, usize>,
    series: usize,
    resident_bytes: f64,
}

impl HealthSnapshot {
    fn of(output: &Output) -> Self {
        let (targets, config) = (output.health.targets(), &output.config);
        let jobs = config
            .scrape_configs
            .iter()
            .enumerate()
            .filter(|(_, job)| job.interval().0 + job.timeout().0 < config.agent.remote.probation.0);
        let up = jobs.map(|(at, job)| {
            (job.job_name.clone(), targets.values().filter(|target| **target == (Some(at), true)).count())
        });
        Self { up: up.collect(), series: output.series(), resident_bytes: process::resident_bytes() }
    }

    /// Fails if the agent is doing worse than `before`. Jobs that no longer exist are ignored, because they
    /// were removed on purpose.
    fn check_against(&self, before: &Self) -> anyhow::Result<()> {
        for (job, up) in &self.up {
            let were_up = before.up.get(job).copied().unwrap_or_default();
            ensure!(10 * up >= 9 * were_up, "job {job} has {up} targets up, down from {were_up}");
        }
        ensure!(
            self.series <= SERIES_ALLOWED.max(2 * before.series),
            "series count rose to {}, more than twice the previous {}",
            self.series,
            before.series
        );
        let mib = self.resident_bytes / f64::from(1 << 20);
        ensure!(
            self.resident_bytes <= BYTES_ALLOWED.max(2.0 * before.resident_bytes),
            "memory usage more than doubled to {mib:.0} MiB"
        );
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Trial {
    offer: ConfigOffer,
    before: HealthSnapshot,
    starts: u8,
    /// If this is set at startup, the agent has crashed during the trial.
    is_running: bool,
}

/// The persistent state of remote configuration: the last good, the trial and the last rejected
/// configuration.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RemoteConfigState {
    #[serde(skip)]
    path: PathBuf,
    #[serde(skip)]
    cipher: Cipher,
    good: Option<ConfigOffer>,
    trial: Option<Trial>,
    #[serde(rename = "refused")]
    pub(super) rejected: Option<RejectedConfig>,
}

impl RemoteConfigState {
    pub(crate) fn open(directory: &Path, cipher: Cipher) -> Self {
        let path = directory.join("remote-configuration");
        let stored =
            fs_util::read_state(&path, &cipher).and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let mut this = Self { path, cipher, ..stored.unwrap_or_default() };
        match &mut this.trial {
            Some(trial) if trial.is_running => {
                this.roll_back("the agent crashed or was killed during the trial period")
            }
            Some(trial) if trial.starts + 1 >= STARTS_MAX => {
                this.roll_back("the agent was started three times during the trial period")
            }
            Some(trial) => {
                (trial.starts, trial.is_running) = (trial.starts + 1, true);
                this.save();
            }
            None => {}
        }
        this
    }

    pub(crate) fn close(&mut self) {
        if let Some(trial) = &mut self.trial {
            trial.is_running = false;
            self.save();
        }
    }

    fn save(&self) {
        let content = serde_json::to_vec(self).expect("plain data can be written");
        let written = fs_util::write_state(&self.path, &content, &self.cipher);
        if let Err(error) = written.and_then(|()| files::sync(&self.path)) {
            tracing::warn!(%error, "cannot save the remote configuration; it will be lost on restart");
        }
    }

    pub(crate) fn current(&self) -> Option<&ConfigOffer> {
        self.trial.as_ref().map(|trial| &trial.offer).or(self.good.as_ref())
    }

    pub(super) fn is_on_trial(&self) -> bool {
        self.trial.is_some()
    }

    /// Abandons the current remote configuration and marks it as rejected, so that it is not applied again.
    pub(crate) fn roll_back(&mut self, reason: &str) {
        if let Some(ConfigOffer { id, .. }) =
            self.trial.take().map(|trial| trial.offer).or_else(|| self.good.take())
        {
            self.reject(id, reason);
        }
    }

    fn reject(&mut self, id: String, reason: &str) {
        tracing::warn!(
            configuration = id,
            reason,
            "rejected remote configuration (err-saturn-agent-remote-rejected)"
        );
        self.rejected = Some(RejectedConfig { id, reason: format!("{reason:.600}") });
        self.save();
    }

    /// Handles the configuration that the cluster offers. Returns whether the current configuration changed.
    pub(super) fn handle_offer(
        &mut self,
        offer: Option<ConfigOffer>,
        output: &Output,
        check: impl Fn(&str) -> anyhow::Result<()>,
    ) -> bool {
        let before = self.current().map(|current| current.id.clone());
        match offer {
            _ if offer.as_ref().map(|offer| &offer.id) == before.as_ref() => return false,
            Some(offer) if self.rejected.as_ref().is_some_and(|rejected| rejected.id == offer.id) => {
                return false;
            }
            Some(offer) if self.good.as_ref() == Some(&offer) => self.trial = None,
            Some(offer) => {
                if let Err(error) = check(&offer.text) {
                    self.reject(offer.id, &format!("{error:#}"));
                    return false;
                }
                let before =
                    self.trial.take().map_or_else(|| HealthSnapshot::of(output), |trial| trial.before);
                self.trial = Some(Trial { offer, before, starts: 0, is_running: true });
            }
            None => (self.good, self.trial) = (None, None),
        }
        self.save();
        true
    }

    /// Ends the trial period by keeping or rolling back the configuration. Returns whether the current
    /// configuration changed.
    pub(super) fn finish_trial(&mut self, output: &Output) -> bool {
        let Some(trial) = &self.trial else { return false };
        let delivered = output.cluster().and_then(|cluster| cluster.delivered_at.get());
        let delivered = delivered.filter(|at| at.elapsed() < output.config.agent.remote.probation.0 / 2);
        if let Err(error) = delivered
            .context("no recent samples were delivered to the cluster")
            .and_then(|_| HealthSnapshot::of(output).check_against(&trial.before))
        {
            let hint = output.health.problems().pop().map(|problem| format!("; {problem}"));
            self.roll_back(&format!("{error}{}", hint.unwrap_or_default()));
            return true;
        }
        tracing::info!(configuration = trial.offer.id, "remote configuration passed its trial period");
        (self.good, self.rejected) = (self.trial.take().map(|trial| trial.offer), None);
        self.save();
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on_trial(directory: &Path) -> RemoteConfigState {
        let offer = |id: &str| ConfigOffer { id: id.into(), text: String::new() };
        let trial =
            Trial { offer: offer("new"), before: HealthSnapshot::default(), starts: 0, is_running: true };
        let remote = RemoteConfigState {
            good: Some(offer("good")),
            trial: Some(trial),
            ..RemoteConfigState::open(directory, Cipher::default())
        };
        remote.save();
        remote
    }

    #[test]
    fn a_crash_or_three_starts_end_a_trial() {
        let directory = tempfile::tempdir().expect("folder");
        let restart = || {
            let mut remote = RemoteConfigState::open(directory.path(), Cipher::default());
            remote.close();
            remote.current().expect("there is a good one").id.clone()
        };
        on_trial(directory.path());
        assert_eq!(restart(), "good");
        on_trial(directory.path()).close();
        assert_eq!([restart(), restart(), restart()], ["new", "new", "good"]);
    }

    #[test]
    fn trial_fails_if_targets_go_down_or_series_grow_too_much() {
        let snapshot = |job: &str, up, series| HealthSnapshot {
            up: [(job.to_owned(), up)].into(),
            series,
            resident_bytes: 0.0,
        };
        let passes =
            [snapshot("a", 9, 40_000), snapshot("b", 0, 1), snapshot("a", 8, 1), snapshot("a", 10, 40_001)];
        assert_eq!(
            passes.map(|now| now.check_against(&snapshot("a", 10, 20_000)).is_ok()),
            [true, true, false, false]
        );
    }
}
