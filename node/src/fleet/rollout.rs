//! Staged rollout of a remote configuration: first to one agent, then to a growing share, for as long as
//! nearly all of them accept it. This module does no I/O.

use std::collections::BTreeMap;

use saturn_formats::fleet::{AgentReport, ConfigOffer, ConfigReport};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The percentage of agents in each step, besides the first agent.
const PERCENTS: [u64; 4] = [0, 1, 10, 100];

/// A remote configuration and its rollout options.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RolloutSpec {
    pub(crate) text: String,
    pub(crate) selector: BTreeMap<String, String>,
    pub(crate) by: String,
    pub(crate) step_ms: i64,
    pub(crate) is_at_once: bool,
}

/// One version of a remote configuration.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) id: String,
    #[serde(rename = "order")]
    pub(crate) spec: RolloutSpec,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
enum State {
    Rolling { step: usize, since_ms: i64 },
    Done,
    Stopped(String),
}

/// The state of a configuration's rollout.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Rollout {
    pub(crate) latest: Version,
    /// The last version that reached all agents. Agents that the latest version has not reached run this one.
    proven: Option<Version>,
    state: State,
    /// The first selected agent that sent a heartbeat.
    canary: Option<String>,
}

/// How a rollout's latest version fares on some agents.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    /// The agents that were offered the version.
    reached: usize,
    /// Those that run it, and have ended its trial period.
    kept: usize,
    failed: usize,
    /// One agent on which it failed, with the reason.
    failure: Option<String>,
    /// An agent that can be the canary, if the rollout has none.
    pub(crate) candidate: Option<String>,
}

impl Tally {
    /// Adds the tally of other agents.
    pub(crate) fn add(self, other: &Self) -> Self {
        Self {
            reached: self.reached + other.reached,
            kept: self.kept + other.kept,
            failed: self.failed + other.failed,
            failure: self.failure.or_else(|| other.failure.clone()),
            candidate: self.candidate.or_else(|| other.candidate.clone()),
        }
    }
}

/// Whether an agent's name (`instance`), tags, labels or facts match a selector.
pub(crate) fn selects(selector: &BTreeMap<String, String>, agent: &AgentReport) -> bool {
    let get = |name: &String| {
        [&agent.tags, &agent.heartbeat.labels, &agent.heartbeat.facts]
            .into_iter()
            .find_map(|known| known.get(name))
    };
    selector.iter().all(|(name, value)| {
        if name == "instance" { agent.heartbeat.name == *value } else { get(name) == Some(value) }
    })
}

impl Version {
    fn is_for(&self, agent: &AgentReport) -> bool {
        agent.heartbeat.takes_config && selects(&self.spec.selector, agent)
    }

    fn runs_on(&self, agent: &AgentReport) -> bool {
        agent.heartbeat.running.as_ref() == Some(&self.id)
    }

    /// The reason why this version failed on an agent, if it did.
    fn failure<'a>(&self, agent: &'a AgentReport) -> Option<&'a str> {
        let rejection = agent.heartbeat.refused.as_ref().filter(|refused| refused.id == self.id);
        rejection
            .map(|refused| &refused.reason[..])
            .or((agent.is_silent && agent.offered.as_ref() == Some(&self.id))
                .then_some("the agent stopped sending heartbeats"))
    }

    pub(crate) fn offer(&self, agent: &AgentReport) -> ConfigOffer {
        let is_known = self.runs_on(agent) || self.failure(agent).is_some();
        ConfigOffer {
            id: self.id.clone(),
            text: if is_known { String::new() } else { self.spec.text.clone() },
        }
    }
}

impl Rollout {
    pub(crate) fn new(latest: Version, before: Option<Self>, now_ms: i64) -> Self {
        let step = if latest.spec.is_at_once { PERCENTS.len() - 1 } else { 0 };
        let proven = before
            .and_then(|before| if before.state == State::Done { Some(before.latest) } else { before.proven });
        Self { latest, proven, state: State::Rolling { step, since_ms: now_ms }, canary: None }
    }

    pub(crate) fn needs_canary(&self) -> bool {
        self.canary.is_none() && matches!(self.state, State::Rolling { .. })
    }

    /// The version that an agent should run. With `can_be_canary`, it becomes the canary if there is none.
    pub(crate) fn version_for(&self, agent: &AgentReport, can_be_canary: bool) -> Option<&Version> {
        let name = &agent.heartbeat.name;
        let is_reached = match self.state {
            State::Done => return Some(&self.latest).filter(|latest| latest.is_for(agent)),
            State::Stopped(_) => false,
            State::Rolling { step, .. } => {
                self.canary.as_ref().map_or(can_be_canary, |canary| canary == name)
                    || xxh3_64(format!("{name} {}", self.latest.id).as_bytes()) % 100 < PERCENTS[step]
            }
        };
        is_reached
            .then_some(&self.latest)
            .into_iter()
            .chain(&self.proven)
            .find(|version| version.is_for(agent))
    }

    /// Makes an agent the canary, unless there is one. Returns whether the state changed.
    pub(crate) fn set_canary(&mut self, name: &str, now_ms: i64) -> bool {
        let (State::Rolling { since_ms, .. }, None) = (&mut self.state, &self.canary) else { return false };
        (self.canary, *since_ms) = (Some(name.to_owned()), now_ms);
        true
    }

    /// Counts the agents that the latest version has reached, if the rollout is in progress.
    pub(crate) fn tally<'a>(&self, agents: impl Iterator<Item = &'a AgentReport>) -> Tally {
        let (latest, mut tally) = (&self.latest, Tally::default());
        let agents = agents.take_while(|_| matches!(self.state, State::Rolling { .. }));
        for agent in agents.filter(|agent| agent.offered.as_ref() == Some(&latest.id)) {
            tally.reached += 1;
            tally.kept += usize::from(latest.runs_on(agent) && !agent.heartbeat.is_on_probation);
            if let Some(reason) = latest.failure(agent) {
                tally.failed += 1;
                tally.failure.get_or_insert_with(|| format!("{}: {reason}", agent.heartbeat.name));
            }
        }
        tally
    }

    /// Stops the rollout if it failed on over 1% of its agents. Otherwise takes the next step, if the tally
    /// `is_complete`. Returns whether the state changed.
    pub(crate) fn advance(&mut self, tally: Tally, is_complete: bool, now_ms: i64) -> bool {
        let State::Rolling { step, since_ms } = self.state else { return false };
        if tally.candidate.is_some_and(|candidate| self.set_canary(&candidate, now_ms)) {
            return true;
        }
        self.state = match tally.failure {
            Some(failure) if 100 * tally.failed > tally.reached => State::Stopped(failure),
            _ if !is_complete || now_ms - since_ms < self.latest.spec.step_ms => return false,
            // The canary was retired, or is no longer selected.
            _ if tally.reached == 0 => return self.canary.take().is_some(),
            _ if 10 * tally.kept < 9 * tally.reached => return false,
            _ if step + 1 < PERCENTS.len() => State::Rolling { step: step + 1, since_ms: now_ms },
            _ => State::Done,
        };
        true
    }

    pub(crate) fn report<'a>(&self, agents: impl Iterator<Item = &'a AgentReport>) -> ConfigReport {
        let (latest, mut reason) = (&self.latest, None);
        let state = match &self.state {
            State::Rolling { step: 0, .. } => "1 agent".to_owned(),
            State::Rolling { step, .. } => format!("{} %", PERCENTS[*step]),
            State::Done => "done".to_owned(),
            State::Stopped(why) => {
                reason = Some(why.clone());
                "stopped".to_owned()
            }
        };
        let agents: Vec<_> = agents.filter(|agent| latest.is_for(agent)).collect();
        ConfigReport {
            id: latest.id.clone(),
            selector: latest.spec.selector.clone(),
            by: latest.spec.by.clone(),
            state,
            reason,
            agents: agents.len(),
            running: agents.iter().filter(|agent| latest.runs_on(agent)).count(),
            failed: agents.iter().filter(|agent| latest.failure(agent).is_some()).count(),
        }
    }
}
