//! The rules that the write path applies.

use std::sync::Arc;

use foldhash::HashMap;
use saturn_aggregation::AggregationRule;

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
}
