//! A source whose expositions come from the agent itself or from a script. Its series only get the `job` and
//! `instance` labels added.

use std::collections::HashSet;
use std::sync::Arc;

use saturn_formats::collection::Collection;
use saturn_model::{MetricMetadata, MetricType};

use super::layout::{DictionaryPool, Layout, SelectedSeries, labels_of};
use super::{Exposition, ParseOptions};
use crate::clock::hash;

pub(crate) struct LocalSource {
    source: u64,
    labels: [(&'static str, String); 2],
    layout: Option<Layout>,
}

/// Derives the metric type from the name. The agent's own metrics follow the naming conventions.
fn metadata_of(name: &str) -> Option<Arc<MetricMetadata>> {
    let begins = |starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
    let is_typed = begins(&["node_", "windows_", "container_", "namedprocess_", "saturn_agent_"])
        && !begins(&["node_netstat_", "node_vmstat_", "node_zfs_arc_"]);
    let kind = if name.ends_with("_total") { MetricType::Counter } else { MetricType::Gauge };
    is_typed.then(|| {
        Arc::new(MetricMetadata { metric: name.to_owned(), kind, help: String::new(), unit: String::new() })
    })
}

impl LocalSource {
    pub(crate) fn new(name: &str, job: &str, instance: &str) -> Self {
        Self {
            source: hash(&[name]),
            labels: [("job", job.to_owned()), ("instance", instance.to_owned())],
            layout: None,
        }
    }

    pub(crate) fn collection(
        &mut self,
        exposition: &Exposition,
        time_ms: i64,
        pool: &DictionaryPool,
    ) -> Collection {
        self.filtered_collection(exposition, time_ms, pool, |_, _| true)
    }

    /// Builds a collection from the series that `is_wanted` selects by name and line. The selection must be
    /// the same each time, and the exposition must be valid.
    pub(crate) fn filtered_collection(
        &mut self,
        exposition: &Exposition,
        time_ms: i64,
        pool: &DictionaryPool,
        is_wanted: impl Fn(&str, usize) -> bool,
    ) -> Collection {
        self.layout.take_if(|layout| !layout.matches(exposition));
        let layout = self.layout.get_or_insert_with(|| {
            let (mut kept, mut seen) = (SelectedSeries::default(), HashSet::new());
            for mut one in exposition.series(ParseOptions::default()).0 {
                let defaults = self.labels.iter().map(|(name, value)| ((*name).into(), value.into()));
                let labels = labels_of(&defaults.chain(one.labels()).collect());
                one.metadata = one.metadata.or_else(|| metadata_of(labels.metric_name()));
                if is_wanted(labels.metric_name(), one.line) && seen.insert(labels.clone()) {
                    kept.push(labels, one);
                }
            }
            Layout::new(exposition, kept, Vec::new(), pool)
        });
        layout.collection(exposition, self.source, time_ms)
    }
}
