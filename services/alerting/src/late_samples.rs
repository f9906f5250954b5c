//! Asks all nodes for the late samples in the input of this node's recomputed groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use saturn_cluster::{Cluster, Serving};
use saturn_model::{MetricWatch, TenantId, WatchReport};
use saturn_ring::NodeId;

use crate::evaluator::Evaluator;
use crate::evaluator::changes::Poll;
use crate::rpc::{AlertingRequest, SERVICE};
use crate::service::Alerting;

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Groups that start within this time share their first request.
const STARTS_COMBINED: Duration = Duration::from_millis(100);

/// The watches of one tenant's groups as one.
fn merge(mut all: MetricWatch, more: MetricWatch) -> MetricWatch {
    all.inputs.extend(more.inputs);
    all.outputs.extend(more.outputs);
    all.late_before_ms = all.late_before_ms.max(more.late_before_ms);
    all.period_ms = all.period_ms.max(more.period_ms);
    all
}

impl Alerting {
    /// Never returns.
    pub(crate) async fn follow_late_samples(&self) {
        loop {
            let _ = tokio::time::timeout(POLL_INTERVAL, self.evaluation.needs_watch.notified()).await;
            tokio::time::sleep(STARTS_COMBINED).await;
            if self.evaluation.is_enabled
                && let Ok(cluster) = self.client.state.cluster()
            {
                self.poll_late_samples(&cluster).await;
            }
        }
    }

    /// Answers a watch on this node. The late samples of a metric's aliases count as its own.
    pub(crate) fn watch_with_aliases(&self, serving: &Serving, watch: &MetricWatch) -> WatchReport {
        let aliases = self.evaluation.ingest.aliases(&watch.tenant);
        let pairs = watch.inputs.iter().flat_map(|input| aliases.of(input).map(move |alias| (input, alias)));
        let pairs = Vec::from_iter(pairs);

        let mut widened = watch.clone();
        widened.inputs.extend(pairs.iter().map(|(_, alias)| (*alias).to_owned()));
        let stored = serving.replica.watch(&widened);
        let mut report = stored.clone();
        for (input, alias) in pairs {
            if let Some(late) = stored.late.get(alias) {
                report.late.entry(input.clone()).or_default().extend_from_slice(late);
            }
        }
        report
    }

    async fn poll_late_samples(&self, cluster: &Cluster) {
        let began_ms = self.now().0;
        let mut by_tenant = BTreeMap::<TenantId, Vec<(Arc<Evaluator>, MetricWatch)>>::new();
        for evaluator in self.led_shards.evaluators() {
            if let Some(watch) = evaluator.watch(began_ms) {
                by_tenant.entry(evaluator.tenant().clone()).or_default().push((evaluator, watch));
            }
        }
        if by_tenant.is_empty() {
            return;
        }

        let merged =
            by_tenant.values().filter_map(|groups| groups.iter().map(|(_, own)| own.clone()).reduce(merge));
        let request = AlertingRequest::Watch(merged.collect());
        let Ok(responses) = cluster.call_members_json::<Vec<WatchReport>>(SERVICE, &request).await else {
            return;
        };
        let responses =
            Vec::from_iter(responses.into_iter().filter_map(|(node, reports)| Some((node, reports.ok()?))));
        let responding: BTreeSet<NodeId> = responses.iter().map(|(node, _)| node.clone()).collect();
        let is_complete = cluster.meets_every_quorum(&responding);
        let ended_ms = self.now().0;

        for (index, groups) in by_tenant.values().enumerate() {
            let reports =
                responses.iter().filter_map(|(node, reports)| Some((node, reports.get(index)?))).collect();
            let poll = Poll { cluster, began_ms, ended_ms, is_complete, reports };
            for (evaluator, watch) in groups {
                evaluator.note_late_samples(watch, &poll);
            }
            tokio::task::yield_now().await;
        }
    }
}
