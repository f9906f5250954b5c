//! A tenant's ingest settings. The keys are those of Prometheus where it has them.

use std::time::Duration;

use serde::{Deserialize, Deserializer};

use crate::prometheus::relabel::RelabelRule;

/// The attributes that `recommended` promotes: the list in Prometheus's guide.
const RECOMMENDED: [&str; 19] = [
    "service.instance.id",
    "service.name",
    "service.namespace",
    "service.version",
    "cloud.availability_zone",
    "cloud.region",
    "container.name",
    "deployment.environment",
    "deployment.environment.name",
    "k8s.cluster.name",
    "k8s.container.name",
    "k8s.cronjob.name",
    "k8s.daemonset.name",
    "k8s.deployment.name",
    "k8s.job.name",
    "k8s.namespace.name",
    "k8s.pod.name",
    "k8s.replicaset.name",
    "k8s.statefulset.name",
];

/// The relabeling, HA deduplication and translation settings of a tenant. See `docs/ingest/relabeling.md`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Settings")]
pub struct IngestSettings {
    /// Relabel rules that change or drop series.
    pub metric_relabel_configs: Vec<RelabelRule>,
    /// Deduplication of HA pairs.
    pub ha_pairs: HaPairs,
    /// Whether a counter that has just started gets a sample 0 at its start time.
    pub created_timestamp_zero_ingestion: bool,
    /// The aggregation rules need a PromQL parser, so the ruler reads them.
    #[serde(rename = "aggregation")]
    _aggregation: serde::de::IgnoredAny,
    pub(super) deltas: DeltaMode,
    pub(super) names: NameEscaping,
    pub(super) influx: InfluxSettings,
    pub(super) otlp: OtlpSettings,
}

/// The settings for deduplicating the samples of an HA pair of Prometheus servers.
#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HaPairs {
    /// If false, the samples of all replicas are stored, with all of their labels.
    pub enabled: bool,
    /// The label that identifies the pair.
    pub cluster_label: String,
    /// The label that identifies one server of the pair.
    pub replica_label: String,
    /// How far another replica must be ahead to take over.
    #[serde(deserialize_with = "duration")]
    pub failover_timeout: Duration,
}

impl Default for HaPairs {
    fn default() -> Self {
        let (cluster_label, replica_label) = ("cluster".into(), "__replica__".into());
        Self { enabled: true, cluster_label, replica_label, failover_timeout: Duration::from_secs(30) }
    }
}

/// Deserialises a duration of one second to one hour, such as `30s`.
///
/// # Errors
///
/// If the string is not such a duration.
pub fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(from)?;
    let parsed =
        text.parse::<jiff::SignedDuration>().ok().filter(|parsed| (1..=3600).contains(&parsed.as_secs()));
    let wrong = || serde::de::Error::custom(format!("invalid duration {text:?}: expected 1s to 1h"));
    parsed.map(jiff::SignedDuration::unsigned_abs).ok_or_else(wrong)
}

/// How delta values are handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[serde(rename = "Deltas")]
pub(super) enum DeltaMode {
    #[default]
    Accumulate,
    Store,
    Refuse,
}

/// How dots and other characters that Prometheus's classic names do not allow are handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[serde(rename = "Names")]
pub(super) enum NameEscaping {
    #[default]
    Underscores,
    Utf8,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Influx")]
pub(super) struct InfluxSettings {
    pub(super) db_label: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Otlp")]
pub(super) struct OtlpSettings {
    pub(super) translation_strategy: TranslationStrategy,
    promote_resource_attributes: Vec<String>,
    pub(super) promote_all_resource_attributes: bool,
    ignore_resource_attributes: Vec<String>,
    pub(super) keep_identifying_resource_attributes: bool,
    pub(super) promote_scope_metadata: bool,
    pub(super) convert_histograms_to_nhcb: bool,
    pub(super) type_and_unit_labels: bool,
    /// This setting and the next one default to true.
    pub(super) label_name_underscore_sanitization: Option<bool>,
    pub(super) label_name_preserve_multiple_underscores: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename = "Translation")]
pub(super) enum TranslationStrategy {
    #[default]
    UnderscoreEscapingWithSuffixes,
    UnderscoreEscapingWithoutSuffixes,
    NoUTF8EscapingWithSuffixes,
    #[serde(rename = "NoTranslation")]
    None,
}

impl OtlpSettings {
    /// Whether an attribute of a resource becomes a label of all its series.
    pub(super) fn promotes(&self, key: &str) -> bool {
        let is_named = |name: &String| name == key || name == "recommended" && RECOMMENDED.contains(&key);
        let is_wanted =
            self.promote_all_resource_attributes || self.promote_resource_attributes.iter().any(is_named);
        is_wanted && !self.ignore_resource_attributes.iter().any(is_named)
    }
}
