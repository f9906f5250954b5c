//! The definition of an SLO: Sloth's format, with the additional keys `period`, `calendar`, `interval`,
//! `burn_rate_alerts`, `no_data_alert` and `invalid_data_alert`. Sloth's Kubernetes objects spell the same keys in camel case.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use super::calendar::Calendar;
use super::query::IndicatorQuery;
use crate::duration::{ConfigDuration, DAY_MS, HOUR_MS, MINUTE_MS};

const NAME_BYTES_MAX: usize = 200;
/// Bounds the samples that one evaluation reads. A year of minutes fits.
const INTERVALS_PER_PERIOD_MAX: i64 = 600_000;

type Texts = BTreeMap<String, String>;

/// A service level objective.
#[derive(Clone, Debug, PartialEq)]
pub struct Slo {
    pub(super) service: Name,
    pub(super) spec: SloSpec,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SlothFile {
    #[serde(default)]
    version: String,
    service: Name,
    #[serde(default, skip_serializing)]
    pub(super) labels: Texts,
    #[serde(default, rename = "slo_plugins", alias = "sloPlugins", skip_serializing)]
    _plugins: Option<Plugin>,
    slos: Vec<SloSpec>,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SloSpec {
    pub(super) name: Name,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) description: String,
    pub(super) objective: Objective,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) period: Option<ConfigDuration>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) calendar: Option<Calendar>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) interval: Option<ConfigDuration>,
    #[serde(default, skip_serializing_if = "Texts::is_empty")]
    pub(super) labels: Texts,
    #[serde(default, skip_serializing)]
    pub(super) plugins: Option<Plugin>,
    pub(super) sli: Indicator,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) alerting: Alerting,
}

/// Exactly one of `events` and `raw` is set.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Indicator {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) events: Option<Events>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) raw: Option<RawRatio>,
    #[serde(skip_serializing)]
    pub(super) plugin: Option<Plugin>,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Events {
    #[serde(alias = "errorQuery")]
    pub(super) error_query: IndicatorQuery,
    #[serde(alias = "totalQuery")]
    pub(super) total_query: IndicatorQuery,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRatio {
    #[serde(alias = "errorRatioQuery")]
    pub(super) error_ratio_query: IndicatorQuery,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Alerting {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) name: String,
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub(super) labels: Texts,
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub(super) annotations: Texts,
    #[serde(alias = "pageAlert", skip_serializing_if = "is_default")]
    pub(super) page_alert: StandardAlert,
    #[serde(alias = "ticketAlert", skip_serializing_if = "is_default")]
    pub(super) ticket_alert: StandardAlert,
    #[serde(alias = "burnRateAlerts", skip_serializing_if = "Vec::is_empty")]
    pub(super) burn_rate_alerts: Vec<BurnRateAlert>,
    #[serde(alias = "noDataAlert", skip_serializing_if = "Option::is_none")]
    pub(super) no_data_alert: Option<DataAlert>,
    #[serde(alias = "invalidDataAlert", skip_serializing_if = "Option::is_none")]
    pub(super) invalid_data_alert: Option<DataAlert>,
}

/// The options of the alert for an SLI without a result, or with an impossible one.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename = "NoDataAlert")]
pub(super) struct DataAlert {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) name: String,
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub(super) labels: Texts,
}

/// The options of the alert for a fast or a slow burn.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct StandardAlert {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) disable: bool,
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub(super) labels: Texts,
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub(super) annotations: Texts,
}

/// An alert on the burn rate of one window.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BurnRateAlert {
    pub(super) severity: String,
    pub(super) window: ConfigDuration,
    #[serde(default)]
    pub(super) op: Comparison,
    pub(super) threshold: f64,
    #[serde(default, rename = "for", skip_serializing_if = "Option::is_none")]
    pub(super) pending: Option<ConfigDuration>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Comparison {
    #[default]
    Gt,
    Gte,
    Lt,
    Lte,
}

impl Comparison {
    pub(super) fn operator(self) -> &'static str {
        match self {
            Self::Gt => ">",
            Self::Gte => ">=",
            Self::Lt => "<",
            Self::Lte => "<=",
        }
    }
}

/// A key of Sloth's plugins, which are Go programs. It cannot be deserialized.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Plugin {}

impl<'de> Deserialize<'de> for Plugin {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(serde::de::Error::custom("Sloth plugins are not supported: define the SLI with events or raw"))
    }
}

/// The name of a service or an SLO.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "String")]
pub(super) struct Name(String);

impl Name {
    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Name {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let is_valid = text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.len() <= NAME_BYTES_MAX
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        if is_valid {
            return Ok(Self(text));
        }
        Err(format!(
            "invalid name {:?}: expected up to {NAME_BYTES_MAX} letters, digits, \"-\", \"_\" or \".\", starting with a \
             letter or digit",
            format!("{text:.80}")
        ))
    }
}

/// The percentage of good events that an SLO demands.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "f64")]
pub(super) struct Objective(f64);

impl TryFrom<f64> for Objective {
    type Error = String;

    fn try_from(percent: f64) -> Result<Self, String> {
        let rounded = without_rounding_error(percent);
        if rounded > 0.0 && rounded < 100.0 {
            return Ok(Self(rounded));
        }
        Err(format!("invalid objective of {percent}%: expected more than 0 and less than 100, such as 99.9"))
    }
}

/// Makes `100 - 99.9` equal to `0.1`.
fn without_rounding_error(value: f64) -> f64 {
    (value * 1e12).round() / 1e12
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl SlothFile {
    pub(super) fn of(slo: &Slo) -> Self {
        let (version, service) = ("prometheus/v1".to_owned(), slo.service.clone());
        Self { version, service, labels: Texts::new(), _plugins: None, slos: vec![slo.spec.clone()] }
    }

    pub(super) fn into_slos(self) -> impl Iterator<Item = Slo> {
        self.slos.into_iter().map(move |mut spec| {
            spec.labels = self.labels.clone().into_iter().chain(spec.labels).collect();
            Slo { service: self.service.clone(), spec }
        })
    }
}

impl Slo {
    /// The service that the SLO belongs to.
    pub fn service(&self) -> &str {
        &self.service.0
    }

    /// The name, which is unique within the service.
    pub fn name(&self) -> &str {
        &self.spec.name.0
    }

    /// `SERVICE/NAME`, which is also the name of the rule group.
    pub fn id(&self) -> String {
        format!("{}/{}", self.service(), self.name())
    }

    /// The description. May be empty.
    pub fn description(&self) -> &str {
        &self.spec.description
    }

    /// The labels of the recorded series and the alerts.
    pub fn labels(&self) -> &BTreeMap<String, String> {
        &self.spec.labels
    }

    /// The fraction of events that must be good.
    pub fn objective(&self) -> f64 {
        without_rounding_error(self.spec.objective.0 / 100.0)
    }

    /// The fraction of events that may be bad.
    pub fn error_budget(&self) -> f64 {
        without_rounding_error(1.0 - self.objective())
    }

    /// The length of the rolling period, or the usual length of a calendar period.
    pub fn period_ms(&self) -> i64 {
        let rolling_ms = self.spec.period.map_or(30 * DAY_MS, |period| period.0);
        self.calendar().map_or(rolling_ms, Calendar::nominal_ms)
    }

    /// The calendar period, unless the period is rolling.
    pub fn calendar(&self) -> Option<&Calendar> {
        self.spec.calendar.as_ref()
    }

    /// The beginning of the period up to a time.
    pub fn period_start_ms(&self, time_ms: i64) -> i64 {
        self.calendar().map_or_else(|| time_ms - self.period_ms(), |calendar| calendar.start_ms(time_ms))
    }

    /// The age up to which events can be part of the period.
    pub fn history_ms(&self) -> i64 {
        self.calendar().map_or(self.period_ms(), Calendar::longest_ms)
    }

    /// The evaluation interval of the rules.
    pub fn interval_ms(&self) -> i64 {
        self.spec.interval.map_or(MINUTE_MS, |interval| interval.0)
    }

    /// Checks the constraints between keys.
    pub(super) fn check(&self) -> Result<(), String> {
        let (period, interval) = (self.period_ms(), self.interval_ms());
        let is_valid = |alert: &BurnRateAlert| {
            (interval..=period).contains(&alert.window.0) && alert.threshold.is_finite()
        };
        let problem = if self.spec.sli.events.is_some() == self.spec.sli.raw.is_some() {
            "sli must have either events or raw".to_owned()
        } else if self.spec.period.is_some() && self.spec.calendar.is_some() {
            "expected either period or calendar".to_owned()
        } else if !(HOUR_MS..=366 * DAY_MS).contains(&period) {
            "the period must be from 1h to 366d".to_owned()
        } else if interval < 1000 || 5 * MINUTE_MS % interval != 0 {
            "interval must be at least 1s and divide 5m, such as 15s or 1m".to_owned()
        } else if period / interval > INTERVALS_PER_PERIOD_MAX {
            format!("the period has more than {INTERVALS_PER_PERIOD_MAX} intervals: raise interval")
        } else if !self.spec.alerting.burn_rate_alerts.iter().all(is_valid) {
            "a burn rate alert needs a finite threshold, and a window between the interval and the period"
                .to_owned()
        } else {
            return Ok(());
        };
        Err(problem)
    }
}
