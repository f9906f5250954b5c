//! Metrics of rule evaluation and notifications. Names that start with `prometheus_` are those of Prometheus.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use saturn_model::TenantId;
use saturn_ruler::alertmanager::notifier::DeliveryOutcome;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TenantLabel {
    tenant: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DeliveryLabels {
    integration: String,
    outcome: &'static str,
}

/// The counters, gauges and histograms of the alerting service.
pub(crate) struct AlertingMetrics {
    evaluations: Family<TenantLabel, Counter>,
    failures: Family<TenantLabel, Counter>,
    incomplete: Family<TenantLabel, Counter>,
    groups: Histogram,
    caught_up: Family<TenantLabel, Counter>,
    lag_seconds: Family<TenantLabel, Gauge<f64, AtomicU64>>,
    notifications: Family<DeliveryLabels, Counter>,
    latency_seconds: Histogram,
    busy: Gauge<f64, AtomicU64>,
    quarantined: Family<TenantLabel, Gauge>,
    recovering: Family<TenantLabel, Gauge>,
    shadow: Family<TenantLabel, Gauge>,
    failing_backfills: Family<TenantLabel, Gauge>,
    recomputed: Family<TenantLabel, Counter>,
    corrected: Family<TenantLabel, Counter>,
    recomputation_lag_seconds: Family<TenantLabel, Gauge>,
}

/// The number of rules in one evaluation of a group, by outcome.
pub(crate) struct RuleCounts {
    pub(crate) all: usize,
    pub(crate) failed: usize,
    pub(crate) incomplete: usize,
}

fn tenant_label(tenant: &TenantId) -> TenantLabel {
    TenantLabel { tenant: tenant.to_string() }
}

fn set_counts(family: &Family<TenantLabel, Gauge>, counts: &BTreeMap<TenantId, i64>) {
    family.clear();
    for (tenant, count) in counts {
        family.get_or_create(&tenant_label(tenant)).set(*count);
    }
}

impl AlertingMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self {
            evaluations: Family::default(),
            failures: Family::default(),
            incomplete: Family::default(),
            groups: Histogram::new(exponential_buckets(0.001, 4.0, 10)),
            caught_up: Family::default(),
            lag_seconds: Family::default(),
            notifications: Family::default(),
            latency_seconds: Histogram::new(exponential_buckets(0.5, 2.0, 10)),
            busy: Gauge::default(),
            quarantined: Family::default(),
            recovering: Family::default(),
            shadow: Family::default(),
            failing_backfills: Family::default(),
            recomputed: Family::default(),
            corrected: Family::default(),
            recomputation_lag_seconds: Family::default(),
        };
        let mut register = |name: &str, help: &str, counter: &Family<TenantLabel, Counter>| {
            registry.register(name, help, counter.clone());
        };
        register("prometheus_rule_evaluations", "Rule evaluations", &metrics.evaluations);
        register("prometheus_rule_evaluation_failures", "Failed rule evaluations", &metrics.failures);
        register(
            "saturn_rule_slots_incomplete",
            "Rule evaluations whose result was discarded because some shards did not respond",
            &metrics.incomplete,
        );
        register(
            "saturn_rule_catch_up_slots",
            "Missed rule group evaluations that were caught up after an interruption",
            &metrics.caught_up,
        );
        let help = "Past evaluations of recording rules that were repeated for late samples, edits or the history of an SLO";
        register("saturn_rule_recomputed_intervals", help, &metrics.recomputed);
        register("saturn_rule_corrected_samples", "Samples that recomputations wrote", &metrics.corrected);
        let help = "Duration of rule group evaluations";
        registry.register("prometheus_rule_group_duration_seconds", help, metrics.groups.clone());
        let help = "Evaluation lag of the tenant's most delayed rule group";
        registry.register("saturn_rule_lag_seconds", help, metrics.lag_seconds.clone());
        let help = "Notification attempts, by integration and result";
        registry.register("saturn_notifications", help, metrics.notifications.clone());
        let help =
            "Time from the evaluation at which an alert fired to the delivery of its first notification";
        registry.register("saturn_alert_latency_seconds", help, metrics.latency_seconds.clone());
        let help =
            "Fraction of this node's rule evaluation capacity in use; from 0.7, rules move to other nodes";
        registry.register("saturn_rule_busy_ratio", help, metrics.busy.clone());
        let help = "Rule groups that are not evaluated, because they repeatedly crashed a node";
        registry.register("saturn_rule_groups_quarantined", help, metrics.quarantined.clone());
        let help =
            "Rule groups that wait for an outage to end, or for the samples that clients buffered during it";
        registry.register("saturn_rule_groups_recovering", help, metrics.recovering.clone());
        let help = "Rule groups in shadow mode, which record no series and send no alerts";
        registry.register("saturn_rule_groups_shadow", help, metrics.shadow.clone());
        let help = "SLOs whose history cannot be backfilled";
        registry.register("saturn_slo_backfills_failing", help, metrics.failing_backfills.clone());
        let help = "Time for which the tenant's slowest group has been recomputing without catching up";
        registry.register(
            "saturn_rule_recomputation_lag_seconds",
            help,
            metrics.recomputation_lag_seconds.clone(),
        );
        metrics
    }

    /// Records an evaluation of a group.
    pub(crate) fn record_evaluation(&self, tenant: &TenantId, rules: RuleCounts, seconds: f64) {
        let RuleCounts { all, failed, incomplete } = rules;
        for (family, count) in [
            (&self.evaluations, all),
            (&self.failures, failed),
            (&self.incomplete, incomplete),
            (&self.caught_up, 0),
        ] {
            family.get_or_create(&tenant_label(tenant)).inc_by(count as u64);
        }
        self.groups.observe(seconds);
    }

    /// Sets how far each tenant's rules lag behind on this node.
    pub(crate) fn set_lags(&self, lags_ms: &BTreeMap<TenantId, i64>) {
        self.lag_seconds.clear();
        for (tenant, lag_ms) in lags_ms {
            self.lag_seconds.get_or_create(&tenant_label(tenant)).set(*lag_ms as f64 / 1000.0);
        }
    }

    /// Sets the numbers of quarantined and recovering groups of each tenant with rules on this node.
    pub(crate) fn set_group_counts(
        &self,
        quarantined: &BTreeMap<TenantId, i64>,
        recovering: &BTreeMap<TenantId, i64>,
    ) {
        set_counts(&self.quarantined, quarantined);
        set_counts(&self.recovering, recovering);
    }

    pub(crate) fn set_shadow_groups(&self, counts: &BTreeMap<TenantId, i64>) {
        set_counts(&self.shadow, counts);
    }

    pub(crate) fn set_failing_backfills(&self, counts: &BTreeMap<TenantId, i64>) {
        set_counts(&self.failing_backfills, counts);
    }

    /// Sets the lags of all recomputed groups on this node.
    pub(crate) fn set_recomputation_lags<'a>(&self, lags_ms: impl Iterator<Item = (&'a TenantId, i64)>) {
        let mut longest = BTreeMap::new();
        for (tenant, lag_ms) in lags_ms {
            let seconds = longest.entry(tenant.clone()).or_default();
            *seconds = (lag_ms / 1000).max(*seconds);
            self.record_recomputation(tenant, 0, 0);
        }
        set_counts(&self.recomputation_lag_seconds, &longest);
    }

    pub(crate) fn record_recomputation(&self, tenant: &TenantId, intervals: usize, samples: usize) {
        self.recomputed.get_or_create(&tenant_label(tenant)).inc_by(intervals as u64);
        self.corrected.get_or_create(&tenant_label(tenant)).inc_by(samples as u64);
    }

    pub(crate) fn set_busy(&self, share: f64) {
        self.busy.set(share);
    }

    pub(crate) fn record_catch_up(&self, tenant: &TenantId) {
        self.caught_up.get_or_create(&tenant_label(tenant)).inc();
    }

    pub(crate) fn record_notification(
        &self,
        kind: &str,
        outcome: &DeliveryOutcome,
        latency_ms: impl FnOnce() -> Option<i64>,
    ) {
        let outcome = match outcome {
            DeliveryOutcome::Delivered { .. } => {
                if let Some(latency_ms) = latency_ms() {
                    self.latency_seconds.observe(latency_ms as f64 / 1000.0);
                }
                "delivered"
            }
            DeliveryOutcome::Retry { .. } => "retried",
            DeliveryOutcome::Failed => "failed",
        };
        let labels = DeliveryLabels { integration: kind.to_owned(), outcome };
        self.notifications.get_or_create(&labels).inc();
    }
}
