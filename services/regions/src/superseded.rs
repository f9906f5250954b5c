//! The rule results of a former primary that ran on after a forced failover. The new primary has computed its own, so they
//! are not returned to it, and are then deleted.
//!
//! Clients may write metrics of the same names. So only samples at the times of evaluations are withheld, and the new
//! primary sends the others again after the deletion.

use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;

use saturn_cluster::{Serving, StandbyService};
use saturn_model::{METRIC_NAME, MatchOp, Matcher, Selection, SeriesColumns, TenantId, TimestampMs};
use saturn_proto::region::sender_context::DerivedMetric;

use crate::deletion::delete_locally;
use crate::error::Result;
use crate::state::Replicator;

/// Each recomputation can move a result one millisecond before its evaluation time.
const SHIFT_MS_MAX: i64 = 8;

/// Recognizes the results. The default has none.
#[derive(Default)]
pub(crate) struct Superseded {
    pub(crate) from_ms: Option<i64>,
    by_name: HashMap<String, Vec<DerivedMetric>>,
}

impl Superseded {
    pub(crate) fn new(from_ms: i64, metrics: Vec<DerivedMetric>) -> Self {
        let mut by_name: HashMap<String, Vec<DerivedMetric>> = HashMap::new();
        for metric in metrics {
            by_name.entry(metric.name.clone()).or_default().push(metric);
        }
        Self { from_ms: Some(from_ms), by_name }
    }

    pub(crate) fn remove_from(&self, series: &mut SeriesColumns) {
        let Some(from_ms) = self.from_ms else { return };
        let Some(metrics) = self.by_name.get(series.labels.metric_name()) else { return };
        if !series.omitted.is_empty() || !series.histograms.omitted.is_empty() {
            return;
        }

        let is_due = |metric: &DerivedMetric, time: i64| {
            (metric.phase_ms - time).rem_euclid(metric.interval_ms.max(1)) <= SHIFT_MS_MAX
        };
        series.retain(|time| time < from_ms || !metrics.iter().any(|metric| is_due(metric, time)));
    }
}

impl Replicator {
    /// The metrics that this region has computed for a tenant. It keeps its own rules until their results are deleted.
    pub(crate) async fn derived_metrics(&self, tenant: &TenantId) -> Result<Vec<DerivedMetric>> {
        let mut all = Vec::new();
        for service in [StandbyService::Alerting, StandbyService::Agents] {
            let metrics = self.node.services.standby_documents(service)?.derived_metrics(tenant).await?;
            all.extend(metrics.into_iter().map(|metric| DerivedMetric {
                name: metric.name,
                interval_ms: metric.interval_ms,
                phase_ms: metric.phase_ms,
            }));
        }
        Ok(all)
    }

    pub(crate) async fn delete_superseded(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        times: RangeInclusive<i64>,
    ) -> Result<()> {
        let names =
            BTreeSet::from_iter(self.derived_metrics(tenant).await?.into_iter().map(|metric| metric.name));
        let matchers = names.iter().filter_map(|name| Matcher::new(METRIC_NAME, MatchOp::Equal, name).ok());
        let selection = |matcher| Selection {
            matchers: vec![matcher],
            start: TimestampMs(*times.start()),
            end: TimestampMs(*times.end()),
            ..Selection::whole_tenant(tenant.clone())
        };
        delete_locally(serving, &Vec::from_iter(matchers.filter(|_| !times.is_empty()).map(selection))).await
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;

    #[test]
    fn the_samples_of_clients_and_earlier_results_stay() {
        let superseded = Superseded::new(
            2000,
            vec![DerivedMetric { name: "down".into(), interval_ms: 1000, phase_ms: 300 }],
        );
        let kept = |name| {
            let labels = Labels::from_pairs([("__name__", name)]).expect("valid");
            let mut series = SeriesColumns::floats(labels, vec![1300, 2299, 2300, 2301, 2700], vec![1.0; 5]);
            superseded.remove_from(&mut series);
            series.timestamps
        };
        assert_eq!(kept("down"), [1300, 2301, 2700]);
        assert_eq!(kept("up").len(), 5);
    }
}
