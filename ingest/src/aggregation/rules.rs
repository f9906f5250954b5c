//! The rules that the write path applies.

use std::sync::Arc;

use foldhash::HashMap;
use saturn_aggregation::{AggregationRule, AggregationRules, InputStorage, RETAINED_PREFIX};
use saturn_model::{Labels, METRIC_NAME, Matcher};

/// The type of a series' samples in one request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SampleType {
    Float,
    Histogram,
    /// Both, or only stale markers, which are floats for both types.
    Unknown,
}

/// The labels under which an input is retained.
pub(crate) fn retained_labels(input: &Labels) -> Labels {
    let name = format!("{RETAINED_PREFIX}{}", input.metric_name());
    input.to_builder().set(METRIC_NAME, &name).build()
}

/// A tenant's rules, with an index of those that take their input out of the requests.
#[derive(Default)]
pub(crate) struct DroppingRules {
    pub(crate) all: AggregationRules,
    /// The rules that are computed in memory.
    pub(crate) by_id: HashMap<u64, Arc<AggregationRule>>,
    has_any: bool,
}

impl DroppingRules {
    pub(crate) fn new(all: AggregationRules) -> Self {
        let in_memory = all.all().iter().filter(|rule| rule.input == InputStorage::Dropped);
        Self {
            by_id: in_memory.map(|rule| (rule.id, Arc::clone(rule))).collect(),
            has_any: all.all().iter().any(|rule| rule.input != InputStorage::Kept),
            all,
        }
    }

    /// Whether all series are stored as they are sent.
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_any
    }

    /// The rules that take a series as their input. They all do the same with it. No rule takes samples that none of its
    /// outputs could use.
    pub(crate) fn matching<'a>(
        &'a self,
        labels: &'a Labels,
        sample_type: SampleType,
    ) -> impl Iterator<Item = &'a Arc<AggregationRule>> {
        let matches = |matcher: &Matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default());
        let reads = move |rule: &&Arc<AggregationRule>| match sample_type {
            SampleType::Float => rule.reads_floats(),
            SampleType::Histogram => rule.reads_histograms(),
            SampleType::Unknown => true,
        };

        let rules = self.all.of_metric(labels.metric_name()).iter().filter(reads);
        rules.filter(move |rule| rule.input != InputStorage::Kept && rule.matchers.iter().all(matches))
    }
}
