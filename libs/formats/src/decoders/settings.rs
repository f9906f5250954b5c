//! A tenant's ingest settings. The keys are those of Prometheus where it has them.

use std::collections::BTreeMap;
use std::time::Duration;

use saturn_model::{METRIC_NAME, MatchOp, Matcher, MetricAliases};
use serde::{Deserialize, Deserializer};
use smart_default::SmartDefault;

use crate::prometheus::exposition::is_legacy_name;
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

/// Maximum length of `replica_labels`. Each request is searched for all of them.
const REPLICA_LABELS_MAX: usize = 8;
/// Maximum length of `host_tags`. Each becomes a label of all series of a host.
const HOST_TAGS_MAX: usize = 8;
/// Beyond this, a tolerance is more likely a percentage without its sign.
const TOLERANCE_MAX: f64 = 0.2;
/// Labels that identify a target, or that have a meaning in PromQL.
const RESERVED_LABELS: [&str; 4] = ["instance", "job", "le", "quantile"];

/// The relabeling, HA deduplication and translation settings of a tenant. See `docs/ingest/relabeling.md`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Settings")]
pub struct IngestSettings {
    /// Relabel rules that change or drop series.
    pub metric_relabel_configs: Vec<RelabelRule>,
    /// The metrics that were renamed.
    pub metric_aliases: MetricAliases,
    /// Deduplication of HA pairs.
    pub ha_pairs: HaPairs,
    /// Whether a counter that has just started gets a sample 0 at its start time.
    pub created_timestamp_zero_ingestion: bool,
    /// The fleet tags that agents add to their samples.
    #[serde(deserialize_with = "host_tags")]
    pub host_tags: Vec<String>,
    /// Whether agents leave out steady samples.
    pub adaptive_sampling: Option<AdaptiveSampling>,
    /// The aggregation rules need a PromQL parser, so the ruler reads them.
    #[serde(rename = "aggregation")]
    _aggregation: serde::de::IgnoredAny,
    pub(super) deltas: Option<DeltaMode>,
    pub(super) names: NameEscaping,
    pub(super) influx: InfluxSettings,
    pub(super) otlp: OtlpSettings,
    /// It comes from the tenant setting `naming`.
    #[serde(skip)]
    pub(super) has_victoriametrics_names: bool,
}

impl IngestSettings {
    /// Makes the decoders produce the series that VictoriaMetrics produces with its default flags.
    pub fn use_victoriametrics_names(&mut self) {
        self.has_victoriametrics_names = true;
        self.names = NameEscaping::Utf8;
        self.otlp.translation_strategy.get_or_insert(TranslationStrategy::None);
        self.otlp.promote_all_resource_attributes |= self.otlp.promote_resource_attributes.is_empty();
        self.otlp.flattens_maps = true;
    }

    /// How the deltas of OTLP and Datadog are handled. VictoriaMetrics stores them unchanged, so totals would not continue
    /// its series.
    pub(super) fn delta_mode(&self) -> DeltaMode {
        let default = if self.has_victoriametrics_names { DeltaMode::Store } else { DeltaMode::Accumulate };
        self.deltas.unwrap_or(default)
    }
}

/// The settings for deduplicating the samples of an HA pair of Prometheus servers.
#[derive(Debug, Deserialize, SmartDefault)]
#[serde(default, deny_unknown_fields)]
pub struct HaPairs {
    /// If false, the samples of all replicas are stored, with all of their labels.
    #[default(true)]
    pub enabled: bool,
    /// The label that identifies the pair.
    #[default("cluster")]
    pub cluster_label: String,
    /// The label that identifies one server of the pair.
    #[default("__replica__")]
    pub replica_label: String,
    /// Further such labels. A series may have any of them.
    #[serde(deserialize_with = "replica_labels")]
    pub replica_labels: Vec<String>,
    /// If false, all series with a replica label but no cluster label belong to one pair.
    #[default(true)]
    pub require_cluster_label: bool,
    /// How far another replica must be ahead to take over.
    #[serde(deserialize_with = "duration")]
    #[default(Duration::from_secs(30))]
    pub failover_timeout: Duration,
}

impl HaPairs {
    /// The names of all labels that identify a server.
    pub fn all_replica_labels(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.replica_label).chain(&self.replica_labels).map(String::as_str)
    }

    /// Whether this label identifies a server.
    pub fn is_replica_label(&self, name: &str) -> bool {
        self.all_replica_labels().any(|label| label == name)
    }
}

fn replica_labels<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let names = Vec::<String>::deserialize(from)?;
    if names.len() > REPLICA_LABELS_MAX {
        return Err(serde::de::Error::custom(format!("more than {REPLICA_LABELS_MAX} replica labels")));
    }

    let is_invalid = |name: &&String| name.is_empty() || *name == METRIC_NAME || name.contains([',', ' ']);
    match names.iter().find(is_invalid) {
        None => Ok(names),
        Some(name) => Err(serde::de::Error::custom(format!(
            "invalid replica label {name:?}: expected a list such as [replica, prometheus_replica]"
        ))),
    }
}

fn host_tags<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let names = Vec::<String>::deserialize(from)?;
    if names.len() > HOST_TAGS_MAX {
        return Err(serde::de::Error::custom(format!("more than {HOST_TAGS_MAX} host tags")));
    }

    for name in &names {
        if !is_legacy_name(name, '_') {
            let text = format!("invalid host tag {name:?}: expected a list of names such as [role, team]");
            return Err(serde::de::Error::custom(text));
        }
        if name.starts_with("__") || RESERVED_LABELS.contains(&name.as_str()) {
            return Err(serde::de::Error::custom(format!(
                "the label {name} is reserved, and cannot be a host tag"
            )));
        }
    }
    Ok(names)
}

/// The settings of adaptive sampling, which the tenant's agents get with their heartbeats.
#[derive(Debug, Deserialize, SmartDefault)]
#[serde(default, deny_unknown_fields)]
pub struct AdaptiveSampling {
    /// With false, a tenant opts out of the settings for all tenants.
    #[default(true)]
    pub enabled: bool,
    /// By which share of a gauge's value the last sample may differ from it.
    #[serde(deserialize_with = "tolerance")]
    pub tolerance: f64,
    /// Hosts that match any of these fleet selectors send all samples.
    pub except_hosts: Vec<BTreeMap<String, String>>,
    /// Metrics whose name matches any of these keep all samples.
    #[serde(deserialize_with = "name_patterns")]
    pub except_metrics: Vec<Matcher>,
}

fn tolerance<'de, D: Deserializer<'de>>(from: D) -> Result<f64, D::Error> {
    let text = String::deserialize(from)?;
    let (number, whole) = text.strip_suffix('%').map_or((&text[..], 1.0), |percent| (percent, 100.0));
    let share = number.trim().parse::<f64>().map(|number| number / whole);
    share.ok().filter(|share| (0.0..=TOLERANCE_MAX).contains(share)).ok_or_else(|| {
        serde::de::Error::custom(format!(
            "invalid tolerance {text:?}: expected 0% to {}%",
            100.0 * TOLERANCE_MAX
        ))
    })
}

fn name_patterns<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Matcher>, D::Error> {
    let matcher = |pattern: &String| {
        if pattern.contains('=') {
            return Err(format!(
                "invalid metric {pattern:?}: expected a name or a regular expression, without labels"
            ));
        }
        Matcher::new(METRIC_NAME, MatchOp::Regex, pattern).map_err(|error| error.to_string())
    };
    Vec::<String>::deserialize(from)?
        .iter()
        .map(matcher)
        .collect::<Result<_, _>>()
        .map_err(serde::de::Error::custom)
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[serde(rename = "Deltas")]
pub(super) enum DeltaMode {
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
    /// The default is `db`. An empty name adds no label.
    pub(super) db_label: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Otlp")]
pub(super) struct OtlpSettings {
    pub(super) translation_strategy: Option<TranslationStrategy>,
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
    /// Whether each member of an attribute that is a map becomes a label.
    #[serde(skip)]
    pub(super) flattens_maps: bool,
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
