//! Converts Pyrra's `ServiceLevelObjective` objects. The namespace becomes the service.

use std::collections::BTreeMap;

use saturn_formats::yaml::from_node;
use saturn_model::{METRIC_NAME, MatchOp, Matcher};
use saturn_promql::ast::ExprKind;
use saturn_promql::{parse, quote};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::SloDocument;
use super::definition::{Alerting, DataAlert, Events, Indicator, Name, Slo, SloSpec, StandardAlert};
use crate::duration::ConfigDuration;

pub(super) const API_GROUP: &str = "pyrra.dev/";
pub(super) const KIND: &str = "ServiceLevelObjective";
const API_VERSION: &str = "pyrra.dev/v1alpha1";
const WINDOW: &str = "{{.window}}";

type Texts = BTreeMap<String, String>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Object {
    api_version: String,
    kind: String,
    metadata: Metadata,
    spec: Spec,
}

#[derive(Deserialize)]
struct Metadata {
    name: Name,
    namespace: Option<Name>,
    labels: Option<Texts>,
    annotations: Option<Texts>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Spec {
    description: Option<String>,
    target: String,
    window: ConfigDuration,
    indicator: Indicators,
    alerting: Option<AlertOptions>,
    /// These three say how and where Pyrra's own rules are evaluated.
    #[serde(rename = "partial_response_strategy")]
    _partial_response_strategy: Option<IgnoredAny>,
    #[serde(rename = "performanceOverAccuracy")]
    _performance_over_accuracy: Option<IgnoredAny>,
    #[serde(rename = "ruleOutput")]
    _rule_output: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Indicators {
    ratio: Option<Ratio>,
    latency: Option<Latency>,
    #[serde(rename = "latencyNative")]
    latency_native: Option<NativeLatency>,
    bool_gauge: Option<BoolGauge>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Ratio {
    errors: Metric,
    total: Metric,
    grouping: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Latency {
    success: Metric,
    total: Metric,
    grouping: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NativeLatency {
    total: Metric,
    latency: ConfigDuration,
    grouping: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BoolGauge {
    metric: Selector,
    grouping: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Metric {
    metric: Selector,
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Selector {
    text: String,
    matchers: Vec<Matcher>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct AlertOptions {
    disabled: Option<bool>,
    burnrates: Option<bool>,
    absent: Option<bool>,
    name: Option<String>,
    absent_name: Option<String>,
    severities: Option<Severities>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Severities {
    absent: Option<String>,
    fast_burn: Option<String>,
    medium_burn: Option<String>,
    slow_burn: Option<String>,
    long_term_burn: Option<String>,
}

impl TryFrom<String> for Selector {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let expr = parse(&text).map_err(|error| format!("invalid selector: {error}"))?;
        match &expr.kind {
            ExprKind::VectorSelector(selector)
                if selector.time.at.is_none() && selector.time.offset.is_none() =>
            {
                Ok(Self { text: expr.to_string(), matchers: selector.matchers.clone() })
            }
            _ => Err("expected a selector, such as requests_total{job=\"web\"}".into()),
        }
    }
}

impl Selector {
    /// The sum of a function over the window.
    fn sum(&self, function: &str, grouping: Option<&[String]>) -> String {
        let labels = Vec::from_iter(grouping.unwrap_or_default().iter().map(quote)).join(", ");
        format!("sum by ({labels}) ({function}({}[{WINDOW}]))", self.text)
    }

    /// The labels that all selected series have, which Pyrra copies to its alerts.
    fn fixed_labels(&self) -> impl Iterator<Item = (String, String)> {
        let is_fixed = |matcher: &&Matcher| matcher.op() == MatchOp::Equal && matcher.name() != METRIC_NAME;
        self.matchers
            .iter()
            .filter(is_fixed)
            .map(|matcher| (matcher.name().to_owned(), matcher.value().to_owned()))
    }
}

/// The queries of an indicator, and the selector of all its events.
struct Queries<'a> {
    errors: String,
    total: String,
    events: &'a Selector,
}

impl Indicators {
    fn queries(&self) -> Result<Queries<'_>, String> {
        match self {
            Self { ratio: Some(ratio), latency: None, latency_native: None, bool_gauge: None } => {
                Ok(ratio.queries())
            }
            Self { ratio: None, latency: Some(latency), latency_native: None, bool_gauge: None } => {
                Ok(latency.queries())
            }
            Self { ratio: None, latency: None, latency_native: Some(native), bool_gauge: None } => {
                Ok(native.queries())
            }
            Self { ratio: None, latency: None, latency_native: None, bool_gauge: Some(gauge) } => {
                Ok(gauge.queries())
            }
            _ => {
                Err("indicator must have exactly one of ratio, latency, latencyNative and bool_gauge".into())
            }
        }
    }
}

impl Ratio {
    fn queries(&self) -> Queries<'_> {
        let rate = |metric: &Metric| metric.metric.sum("rate", self.grouping.as_deref());
        Queries { errors: rate(&self.errors), total: rate(&self.total), events: &self.total.metric }
    }
}

impl Latency {
    fn queries(&self) -> Queries<'_> {
        let rate = |metric: &Metric| metric.metric.sum("rate", self.grouping.as_deref());
        let total = rate(&self.total);
        let errors = format!("{total} - {}", rate(&self.success));
        Queries { errors, total, events: &self.total.metric }
    }
}

impl NativeLatency {
    fn queries(&self) -> Queries<'_> {
        let histogram = self.total.metric.sum("rate", self.grouping.as_deref());
        let seconds = self.latency.0 as f64 / 1000.0;
        let total = format!("histogram_count({histogram})");
        let errors = format!("{total} * histogram_fraction({seconds}, Inf, {histogram})");
        Queries { errors, total, events: &self.total.metric }
    }
}

impl BoolGauge {
    fn queries(&self) -> Queries<'_> {
        let total = self.metric.sum("count_over_time", self.grouping.as_deref());
        let errors = format!("{total} - {}", self.metric.sum("sum_over_time", self.grouping.as_deref()));
        Queries { errors, total, events: &self.metric }
    }
}

/// The labels or annotations that Pyrra passes on, without their prefix.
fn propagated(all: Option<Texts>) -> Texts {
    let own = |(name, value): (String, String)| Some((name.strip_prefix(API_GROUP)?.to_owned(), value));
    all.into_iter().flatten().filter_map(own).collect()
}

fn severity_label(severity: String) -> Texts {
    [("severity".to_owned(), severity)].into()
}

/// Two of Pyrra's burn rates share an alert.
fn shared_severity(pair: [Option<String>; 2], default: &str) -> Result<Texts, String> {
    let [one, other] = pair.map(|severity| severity.unwrap_or_else(|| default.to_owned()));
    if one != other {
        return Err("severities: fastBurn must equal mediumBurn, and slowBurn must equal longTermBurn".into());
    }
    Ok(severity_label(one))
}

impl AlertOptions {
    fn into_alerting(self, labels: Texts, annotations: Texts) -> Result<Alerting, String> {
        let Severities { absent, fast_burn, medium_burn, slow_burn, long_term_burn } =
            self.severities.unwrap_or_default();
        let disable = self.disabled == Some(true) || self.burnrates == Some(false);
        let burn_alert = |labels| StandardAlert { disable, labels, annotations: Texts::new() };
        let no_data_alert = DataAlert {
            name: self.absent_name.unwrap_or_else(|| "SLOMetricAbsent".to_owned()),
            labels: severity_label(absent.unwrap_or_else(|| "critical".to_owned())),
        };

        Ok(Alerting {
            name: self.name.unwrap_or_default(),
            labels,
            annotations,
            page_alert: burn_alert(shared_severity([fast_burn, medium_burn], "critical")?),
            ticket_alert: burn_alert(shared_severity([slow_burn, long_term_burn], "warning")?),
            burn_rate_alerts: Vec::new(),
            no_data_alert: (self.absent != Some(false)).then_some(no_data_alert),
            invalid_data_alert: None,
        })
    }
}

impl Object {
    fn into_slo(self) -> Result<Slo, String> {
        let Self { api_version, kind, metadata, spec } = self;
        if api_version != API_VERSION || kind != KIND {
            return Err(format!("expected the kind {KIND} with the apiVersion {API_VERSION}"));
        }

        let invalid_target =
            |_| format!("invalid target \"{:.80}\": expected a percentage, such as 99.9", spec.target);
        let percent: f64 = spec.target.trim().parse().map_err(invalid_target)?;

        let Queries { errors, total, events } = spec.indicator.queries()?;
        let mut alert_labels = Texts::from_iter(events.fixed_labels());
        alert_labels.insert("slo".to_owned(), metadata.name.as_str().to_owned());
        let events = Events { error_query: errors.try_into()?, total_query: total.try_into()? };
        let mut alerting = spec
            .alerting
            .unwrap_or_default()
            .into_alerting(alert_labels, propagated(metadata.annotations))?;
        // Pyrra's alert for absent metrics also covers the bucket.
        alerting.invalid_data_alert =
            alerting.no_data_alert.clone().filter(|_| spec.indicator.latency.is_some());

        let service = metadata.namespace.map_or_else(|| Name::try_from("default".to_owned()), Ok)?;
        let spec = SloSpec {
            name: metadata.name,
            description: spec.description.unwrap_or_default(),
            objective: percent.try_into()?,
            period: Some(spec.window),
            calendar: None,
            interval: None,
            labels: propagated(metadata.labels),
            plugins: None,
            sli: Indicator { events: Some(events), ..Indicator::default() },
            alerting,
        };
        Ok(Slo { service, spec })
    }
}

pub(super) fn read(document: SloDocument<'_>) -> Result<Slo, String> {
    let object: Object = from_node(document.root).map_err(|error| document.describe(&error))?;
    object.into_slo().map_err(|problem| document.error(document.root, "", problem))
}
