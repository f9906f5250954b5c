//! The rules that the write path applies.

use std::sync::Arc;

use foldhash::HashMap;
use saturn_aggregation::AggregationRule;
use saturn_model::{Labels, Matcher};

/// A tenant's rules that drop their input.
#[derive(Default)]
pub(crate) struct DroppingRules {
    pub(super) by_metric: HashMap<String, Vec<Arc<AggregationRule>>>,
    pub(crate) by_id: HashMap<u64, Arc<AggregationRule>>,
}

impl DroppingRules {
    pub(crate) fn new(all: Vec<AggregationRule>) -> Self {
        let mut rules = Self::default();
        for rule in all.into_iter().filter(|rule| !rule.keeps_input).map(Arc::new) {
            rules.by_metric.entry(rule.metric.clone()).or_default().push(Arc::clone(&rule));
            rules.by_id.insert(rule.id, rule);
        }
        rules
    }

    /// The rules that take a series as their input.
    pub(super) fn matching<'a>(
        &'a self,
        labels: &'a Labels,
    ) -> impl Iterator<Item = &'a Arc<AggregationRule>> {
        let matches = |matcher: &Matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default());
        self.by_metric
            .get(labels.metric_name())
            .into_iter()
            .flatten()
            .filter(move |rule| rule.matchers.iter().all(matches))
    }

    pub(crate) fn drops(&self, labels: &Labels) -> bool {
        self.matching(labels).next().is_some()
    }
}
