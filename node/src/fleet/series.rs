//! The series that record when each agent was last seen, and what it reported. This module does no I/O.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use saturn_formats::fleet::AgentReport;
use saturn_model::{Labels, LabelsBuilder, METRIC_NAME, STALE_NAN_BITS, SeriesColumns};

const LAST_SEEN: &str = "saturn_agent_last_seen_timestamp_seconds";
const CLOCK_OFFSET: &str = "saturn_agent_clock_offset_seconds";
const INFO: &str = "saturn_agent_info";
pub(super) const METRICS: [&str; 3] = [LAST_SEEN, CLOCK_OFFSET, INFO];
/// From this number of agents on, an agent whose report has not changed is left out of some writes.
const LARGE_AGENTS_MIN: usize = 1000;
/// How many writes in a row leave out such an agent.
const SKIPPED_WRITES_MAX: u8 = 3;

fn labels_of(agent: &AgentReport) -> LabelsBuilder {
    let mut labels = LabelsBuilder::new();
    agent.heartbeat.labels.iter().chain(&agent.tags).for_each(|(name, value)| _ = labels.set(name, value));
    labels.set("instance", &agent.heartbeat.name).set("job", "saturn-agent");
    labels
}

/// The samples that say when an agent was last seen, for each of `times`.
pub(super) fn last_seen_at(agent: &AgentReport, times: &[i64]) -> SeriesColumns {
    let values = times.iter().map(|time| (agent.last_seen_ms.min(*time) / 1000) as f64).collect();
    SeriesColumns::floats(labels_of(agent).set(METRIC_NAME, LAST_SEEN).build(), times.to_vec(), values)
}

/// The series of an agent as of a report.
struct SeriesOfAgent {
    last_seen: Labels,
    /// The series of the clock offset and of the facts. Silent agents lack them.
    details: Option<(Labels, Labels)>,
    report: Arc<AgentReport>,
    skipped_writes: u8,
}

impl SeriesOfAgent {
    fn new(report: &Arc<AgentReport>) -> Self {
        let (mut labels, facts) = (labels_of(report), &report.heartbeat.facts);
        let last_seen = labels.set(METRIC_NAME, LAST_SEEN).build();
        let details = (!report.is_silent && !facts.is_empty()).then(|| {
            let offset = labels.set(METRIC_NAME, CLOCK_OFFSET).build();
            let facts = ["version", "os", "kernel", "arch"].map(|name| facts.get_key_value(name));
            facts.into_iter().flatten().for_each(|(name, value)| _ = labels.set(name, value));
            (offset, labels.set(METRIC_NAME, INFO).build())
        });
        Self { last_seen, details, report: Arc::clone(report), skipped_writes: 0 }
    }

    fn has_labels_of(&self, other: &Arc<AgentReport>) -> bool {
        let own = &self.report;
        Arc::ptr_eq(own, other)
            || (own.is_silent, &own.tags, &own.heartbeat.labels, &own.heartbeat.facts)
                == (other.is_silent, &other.tags, &other.heartbeat.labels, &other.heartbeat.facts)
    }

    fn samples(&self) -> impl Iterator<Item = (Labels, f64)> {
        let offset_seconds = self.report.heartbeat.clock_offset_ms as f64 / 1000.0;
        let details = self.details.iter().cloned();
        std::iter::once((self.last_seen.clone(), (self.report.last_seen_ms / 1000) as f64))
            .chain(details.flat_map(move |(offset, info)| [(offset, offset_seconds), (info, 1.0)]))
    }

    fn labels(&self) -> impl Iterator<Item = Labels> {
        self.samples().map(|(labels, _)| labels)
    }
}

/// The series that were written last.
#[derive(Default)]
pub(super) struct AgentSeries {
    by_agent: HashMap<String, SeriesOfAgent>,
    /// The series whose stale markers have not been stored.
    ended: HashSet<Labels>,
    /// Whether the last samples were stored.
    is_written: bool,
}

impl AgentSeries {
    /// The series that the previous leader of an inventory wrote, which need stale markers when they end.
    pub(super) fn written_before(agents: &[Arc<AgentReport>], ended: &[Arc<AgentReport>]) -> Self {
        let ended = ended.iter().map(|agent| SeriesOfAgent::new(agent).last_seen).collect();
        let mut series = Self { ended, ..Self::default() };
        series.samples(agents);
        series
    }

    /// The samples of all agents, including silent ones, and stale markers for the series that ended since
    /// [`AgentSeries::confirm_written`]. A large inventory repeats unchanged samples less often.
    pub(super) fn samples(&mut self, agents: &[Arc<AgentReport>]) -> Vec<(Labels, f64)> {
        let mut before = std::mem::replace(&mut self.by_agent, HashMap::with_capacity(agents.len()));
        let may_skip = std::mem::take(&mut self.is_written) && agents.len() >= LARGE_AGENTS_MIN;
        let mut samples = Vec::new();
        for agent in agents {
            let (name, series) = match before.remove_entry(&agent.heartbeat.name) {
                Some((name, series)) if series.has_labels_of(agent) => {
                    let skips = may_skip
                        && Arc::ptr_eq(&series.report, agent)
                        && series.skipped_writes < SKIPPED_WRITES_MAX;
                    let skipped_writes = if skips { series.skipped_writes + 1 } else { 0 };
                    (name, SeriesOfAgent { report: Arc::clone(agent), skipped_writes, ..series })
                }
                former => {
                    let series = SeriesOfAgent::new(agent);
                    self.ended.extend(former.iter().flat_map(|(_, former)| former.labels()));
                    series.labels().for_each(|labels| _ = self.ended.remove(&labels));
                    (agent.heartbeat.name.clone(), series)
                }
            };
            if series.skipped_writes == 0 {
                samples.extend(series.samples());
            }
            self.by_agent.insert(name, series);
        }
        self.ended.extend(before.values().flat_map(SeriesOfAgent::labels));
        samples.extend(self.ended.iter().map(|labels| (labels.clone(), f64::from_bits(STALE_NAN_BITS))));
        samples
    }

    /// Records that the last samples were stored.
    pub(super) fn confirm_written(&mut self) {
        self.ended.clear();
        self.is_written = true;
    }

    /// Forgets the series of agents that another partition has taken over, so that they get no stale marker.
    pub(super) fn forget(&mut self, is_moved: impl Fn(&str) -> bool) {
        self.by_agent.retain(|name, _| !is_moved(name));
    }
}
