//! Converts OpenSLO objects, in the versions `v1` and `v1alpha`. Each objective becomes one SLO.

use std::collections::BTreeMap;

use saturn_formats::yaml::documents::{entries, get, items};
use saturn_formats::yaml::from_node;
use saturn_formats::yaml::tree::Node;
use saturn_model::work;
use serde::de::DeserializeOwned;

use super::SloDocument;
use super::calendar::{Calendar, CalendarSpec};
use super::definition::{
    Alerting, BurnRateAlert, Comparison, DataAlert, Events, Indicator, Name, RawRatio, Slo, SloSpec,
};
use super::query::IndicatorQuery;
use crate::duration::{ConfigDuration, DAY_MS, HOUR_MS, MINUTE_MS};

type Result<T> = std::result::Result<T, String>;

/// The kinds that matter only when an SLO refers to them.
const OTHER_KINDS: [&str; 6] =
    ["SLI", "DataSource", "Service", "AlertPolicy", "AlertCondition", "AlertNotificationTarget"];
const SPEC_KEYS: [&str; 9] = [
    "description",
    "service",
    "indicator",
    "indicatorRef",
    "timeWindow",
    "timeWindows",
    "budgetingMethod",
    "objectives",
    "alertPolicies",
];
const OBJECTIVE_KEYS: [&str; 8] = [
    "displayName",
    "op",
    "value",
    "target",
    "targetPercent",
    "timeSliceTarget",
    "timeSliceWindow",
    "ratioMetrics",
];
const RATIO_KEYS: [&str; 7] = ["counter", "incremental", "good", "bad", "total", "raw", "rawType"];
/// The number of keys that a lookup compares in one step of the work budget.
const KEYS_PER_STEP: usize = 8;

/// A value with its key, for errors.
#[derive(Clone, Copy)]
struct Field<'a, 'b> {
    document: SloDocument<'a>,
    /// The documents to which references can point.
    all: &'b [SloDocument<'a>],
    key: &'a str,
    node: &'a Node,
}

impl<'a> Field<'a, '_> {
    fn error(self, message: impl Into<String>) -> String {
        self.document.error(self.node, self.key, message)
    }

    fn unsupported<T>(self, feature: &str) -> Result<T> {
        Err(self.error(format!("{feature} not supported")))
    }

    fn get(self, key: &'a str) -> Option<Self> {
        lookup(self.node, key).filter(|node| !node.is_null()).map(|node| Self { key, node, ..self })
    }

    fn require(self, key: &'a str) -> Result<Self> {
        self.get(key).ok_or_else(|| self.error(format!("missing required key {key:?}")))
    }

    fn items(self) -> Result<Vec<Self>> {
        self.parse::<Vec<serde::de::IgnoredAny>>()?;
        Ok(items(self.node).iter().map(|node| Self { node, ..self }).collect())
    }

    /// Charges a copy of the value. It is copied again for each objective and each reference that leads to it.
    fn charge_copy(self) -> Result<()> {
        let (bytes, _) = self.node.size();
        work::charge_bytes(bytes).map_err(|error| error.to_string())
    }

    fn parse<T: DeserializeOwned>(self) -> Result<T> {
        self.charge_copy()?;
        from_node(self.node).map_err(|error| self.error(error.message))
    }

    /// Rejects other keys, so that a misspelled one is not ignored.
    fn allow(self, keys: &[&str]) -> Result<Self> {
        let Some((key, _)) = entries(self.node).iter().find(|(key, _)| !keys.contains(&key.text())) else {
            return Ok(self);
        };
        let message =
            format!("unknown key {:?}: expected {}", format!("{:.80}", key.text()), keys.join(", "));
        Err(self.document.error(key, self.key, message))
    }

    /// The `spec` of the object that this field names.
    fn resolve(self, kind: &str) -> Result<Self> {
        self.charge_copy()?;
        let name = self.node.text();
        let is_named = |other: &&SloDocument<'a>| {
            let own_name = || lookup(lookup(other.root, "metadata")?, "name");
            lookup(other.root, "kind").map(Node::text) == Some(kind)
                && own_name().map_or("", Node::text) == name
        };
        // An object in the same file comes first.
        let found = self.all.iter().filter(is_named).min_by_key(|other| other.origin != self.document.origin);
        let missing = || self.error(format!("{kind} {name:?} not found: load it together with the SLO"));
        let document = *found.ok_or_else(missing)?;
        Self { document, key: "", node: document.root, ..self }.require("spec")
    }

    /// The `spec` of an object that is given inline or by a reference.
    fn inline_or(self, reference: &'a str, kind: &str) -> Result<Self> {
        self.get(reference).map_or_else(|| self.require("spec"), |name| name.resolve(kind))
    }

    /// A duration such as `4w`. A number counts minutes.
    fn duration_ms(self) -> Result<i64> {
        self.charge_copy()?;
        let text = self.node.text();
        let (count, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
        let duration = unit_ms(unit)
            .zip(count.parse::<u32>().ok())
            .and_then(|(unit, count)| unit.checked_mul(count.into()));
        duration.ok_or_else(|| {
            self.error("invalid duration: expected a number with m, h, d, w, M, Q or Y, such as 4w")
        })
    }

    fn derived(self, query: String) -> Result<IndicatorQuery> {
        query.try_into().map_err(|error: String| self.error(error))
    }
}

/// The value of a key. If the search exceeds the work budget, the next copy fails.
fn lookup<'a>(node: &'a Node, key: &str) -> Option<&'a Node> {
    let _ = work::charge_steps(1 + entries(node).len() / KEYS_PER_STEP);
    get(node, key)
}

fn unit_ms(unit: &str) -> Option<i64> {
    Some(match unit {
        "" | "m" | "Minute" => MINUTE_MS,
        "h" | "Hour" => HOUR_MS,
        "d" | "Day" => DAY_MS,
        "w" | "Week" => 7 * DAY_MS,
        "M" | "Month" => 30 * DAY_MS,
        "Q" | "Quarter" => 90 * DAY_MS,
        "Y" | "Year" => 365 * DAY_MS,
        _ => return None,
    })
}

/// Returns the SLOs of a document, each with the node of its objective.
pub(super) fn read<'a>(document: SloDocument<'a>, all: &[SloDocument<'a>]) -> Result<Vec<(&'a Node, Slo)>> {
    let root = Field { document, all, key: "", node: document.root };
    let (version, kind) = (root.require("apiVersion")?, root.require("kind")?);
    if !["openslo.com/v1", "openslo/v1", "openslo/v1alpha"].contains(&version.node.text()) {
        return version.unsupported(&format!("the version {:.80} is", version.node.text()));
    }
    match kind.node.text() {
        "SLO" => {}
        other if OTHER_KINDS.contains(&other) => return Ok(Vec::new()),
        _ => return Err(kind.error(format!("unknown kind: expected SLO, {}", OTHER_KINDS.join(", ")))),
    }
    let (metadata, spec) = (root.require("metadata")?, root.require("spec")?.allow(&SPEC_KEYS)?);
    let name = metadata.require("name")?;
    let (period, calendar) = time_window(spec)?;
    let objectives = spec.require("objectives")?.items()?;
    if objectives.is_empty() {
        return Err(spec.error("expected at least one objective"));
    }
    let description = spec.get("description").or(metadata.get("displayName"));
    let mut slos = Vec::new();
    for (index, objective) in objectives.iter().enumerate() {
        if let Some(own) =
            ["indicator", "indicatorRef", "compositeWeight"].into_iter().find_map(|key| objective.get(key))
        {
            return own.unsupported("composite SLOs are");
        }
        for shared in description.into_iter().chain(metadata.get("labels")) {
            shared.charge_copy()?;
        }

        let suffix = if objectives.len() > 1 { format!("-{index}") } else { String::new() };
        let slo = SloSpec {
            sli: indicator(spec, objective.allow(&OBJECTIVE_KEYS)?)?,
            name: Name::try_from(format!("{}{suffix}", name.node.text()))
                .map_err(|error| name.error(error))?,
            description: description.map_or("", |text| text.node.text()).to_owned(),
            objective: match objective.get("targetPercent") {
                Some(percent) => percent.parse()?,
                None => {
                    let target = objective.require("target")?;
                    (target.parse::<f64>()? * 100.0)
                        .try_into()
                        .map_err(|error: String| target.error(error))?
                }
            },
            period,
            calendar: calendar.clone(),
            interval: None,
            labels: labels(metadata),
            plugins: None,
            alerting: alerting(spec)?,
        };
        slos.push((objective.node, Slo { service: spec.require("service")?.parse()?, spec: slo }));
    }
    Ok(slos)
}

/// Several values of a label are joined with commas.
fn labels(metadata: Field<'_, '_>) -> BTreeMap<String, String> {
    let labels = metadata.get("labels").map(|labels| entries(labels.node)).unwrap_or_default();
    let value =
        |node: &Node| node.text().to_owned() + &Vec::from_iter(items(node).iter().map(Node::text)).join(",");
    labels.iter().map(|(name, node)| (name.text().to_owned(), value(node))).collect()
}

/// The rolling period or the calendar of an SLO.
fn time_window(spec: Field<'_, '_>) -> Result<(Option<ConfigDuration>, Option<Calendar>)> {
    let Some(windows) = spec.get("timeWindow").or(spec.get("timeWindows")) else { return Ok((None, None)) };
    let [window] = windows.items()?[..] else {
        return Err(windows.error("expected exactly one time window"));
    };
    window.allow(&["duration", "isRolling", "calendar", "count", "unit"])?;

    match (window.get("isRolling").map(Field::parse).transpose()?, window.get("calendar")) {
        (Some(true), Some(calendar)) => Err(calendar.error("a rolling time window cannot have a calendar")),
        (Some(false), _) | (None, Some(_)) => Ok((None, Some(calendar(window)?))),
        (_, None) => Ok((Some(period(window)?), None)),
    }
}

fn calendar(window: Field<'_, '_>) -> Result<Calendar> {
    let every = match window.get("unit") {
        None => window.require("duration")?.parse()?,
        Some(unit) => {
            let units =
                [("Hour", "h"), ("Day", "d"), ("Week", "w"), ("Month", "M"), ("Quarter", "Q"), ("Year", "Y")];
            let (_, letter) =
                units.into_iter().find(|(name, _)| *name == unit.node.text()).ok_or_else(|| {
                    unit.error("unknown unit of a calendar: expected Hour, Day, Week, Month, Quarter or Year")
                })?;
            format!("{}{letter}", window.require("count")?.parse::<u32>()?)
        }
    };

    let calendar = window.require("calendar")?.allow(&["startTime", "timeZone"])?;
    let start = calendar.require("startTime")?.parse()?;
    let time_zone = calendar.get("timeZone").map(Field::parse).transpose()?;
    Calendar::try_from(CalendarSpec { every, start, time_zone }).map_err(|error| calendar.error(error))
}

fn period(window: Field<'_, '_>) -> Result<ConfigDuration> {
    let ms = match window.get("unit") {
        None => window.require("duration")?.duration_ms()?,
        Some(unit) => {
            let unknown =
                || unit.error("unknown unit: expected Minute, Hour, Day, Week, Month, Quarter or Year");
            unit_ms(unit.node.text())
                .ok_or_else(unknown)?
                .saturating_mul(window.require("count")?.parse::<u32>()?.into())
        }
    };
    Ok(ConfigDuration(ms))
}

/// The query of a metric, which must be PromQL.
fn query(metric: Field<'_, '_>) -> Result<IndicatorQuery> {
    let (kind, holder) = match metric.get("metricSource") {
        None => (metric.get("source"), metric),
        Some(source) => {
            let referenced =
                || source.get("metricSourceRef").map(|name| name.resolve("DataSource")?.require("type"));
            (source.get("type").map(Ok).or_else(referenced).transpose()?, source.require("spec")?)
        }
    };
    let is_promql = |kind: &Field<'_, '_>| {
        let name = kind.node.text().to_lowercase();
        ["prometheus", "thanos", "mimir", "cortex", "saturn"].iter().any(|known| name.contains(known))
    };
    if let Some(kind) = kind.filter(|kind| !is_promql(kind)) {
        return kind.unsupported(&format!("the metric source {:.80} is", kind.node.text()));
    }
    holder.get("promql").map_or_else(|| holder.require("query"), Ok)?.parse()
}

fn raw(error_ratio_query: IndicatorQuery) -> Indicator {
    Indicator { raw: Some(RawRatio { error_ratio_query }), ..Indicator::default() }
}

fn indicator(spec: Field<'_, '_>, objective: Field<'_, '_>) -> Result<Indicator> {
    let measured = match objective.get("ratioMetrics") {
        Some(ratio) => ratio_indicator(ratio)?,
        None => {
            let sli = match spec.get("indicatorRef") {
                Some(name) => name.resolve("SLI")?,
                None => spec.require("indicator").map(|inline| inline.get("spec").unwrap_or(inline))?,
            };
            match sli.get("thresholdMetric") {
                None => ratio_indicator(sli.require("ratioMetric")?)?,
                Some(metric) => {
                    let (op, value) =
                        (objective.require("op")?.parse::<Comparison>()?, objective.require("value")?);
                    // The first comparison removes NaN, so a quantile without observations counts as no event.
                    let (query, limit) = (query(metric)?.operand(), value.parse::<f64>()?);
                    raw(value.derived(format!("1 - (({query} >= -Inf) {} bool {limit})", op.operator()))?)
                }
            }
        }
    };
    let Some(method) = spec.get("budgetingMethod").filter(|method| method.node.text() != "Occurrences")
    else {
        return Ok(measured);
    };
    if !["Timeslices", "RatioTimeslices"].contains(&method.node.text()) {
        return Err(method.error("unknown method: expected Occurrences, Timeslices or RatioTimeslices"));
    }
    if let Some(window) = objective.get("timeSliceWindow")
        && window.duration_ms()? != MINUTE_MS
    {
        return window.unsupported("time slices other than 1m are");
    }
    let ratio = match (measured.events, measured.raw) {
        (Some(Events { error_query, total_query }), _) => {
            IndicatorQuery::ratio_of_slices(&error_query, &total_query)
        }
        (None, raw) => raw.map(|raw| raw.error_ratio_query.operand()).unwrap_or_default(),
    };
    let slices = match objective.get("timeSliceTarget").filter(|_| method.node.text() == "Timeslices") {
        Some(target) => format!("1 - {ratio} < bool {}", target.parse::<f64>()?),
        None if method.node.text() == "Timeslices" && objective.get("op").is_none() => {
            return Err(objective.error("missing required key \"timeSliceTarget\""));
        }
        None => ratio,
    };
    Ok(raw(method.derived(slices)?))
}

fn ratio_indicator(ratio: Field<'_, '_>) -> Result<Indicator> {
    if let Some(metric) = ratio.allow(&RATIO_KEYS)?.get("raw") {
        let kind = ratio.require("rawType")?;
        return match kind.node.text() {
            "failure" => Ok(raw(query(metric)?)),
            "success" => Ok(raw(metric.derived(format!("1 - {}", query(metric)?.operand()))?)),
            _ => Err(kind.error("expected success or failure")),
        };
    }
    let is_counter =
        ratio.get("counter").or(ratio.get("incremental")).map(Field::parse).transpose()? == Some(true);
    let events =
        |metric: Field<'_, '_>| query(metric)?.as_events(is_counter).map_err(|error| metric.error(error));
    let total_query = events(ratio.require("total")?)?;
    let error_query = match (ratio.get("good"), ratio.get("bad")) {
        (Some(good), None) => {
            let total = total_query.operand();
            good.derived(format!("{total} - ({} or 0 * {total})", events(good)?.operand()))?
        }
        (None, Some(bad)) => events(bad)?,
        _ => return Err(ratio.error("expected either good or bad")),
    };
    Ok(Indicator { events: Some(Events { error_query, total_query }), ..Indicator::default() })
}

/// Alert policies replace the alerts for a fast and a slow burn. The Alertmanager decides who is notified.
fn alerting(spec: Field<'_, '_>) -> Result<Alerting> {
    let (mut alerting, policies) =
        (Alerting::default(), spec.get("alertPolicies").map(Field::items).transpose()?);
    let policies = policies.unwrap_or_default();
    for (severity, alert) in [("page", &mut alerting.page_alert), ("ticket", &mut alerting.ticket_alert)] {
        alert.disable = !policies.is_empty();
        alert.labels.extend(policies.is_empty().then(|| ("severity".to_owned(), severity.to_owned())));
    }
    for policy in policies {
        let policy = policy.inline_or("alertPolicyRef", "AlertPolicy")?;
        if policy.get("alertWhenNoData").map(Field::parse).transpose()? == Some(true) {
            alerting.no_data_alert = Some(DataAlert::default());
        }
        if policy.get("alertWhenBreaching").map(Field::parse).transpose()? == Some(false) {
            continue;
        }
        for condition in policy.require("conditions")?.items()? {
            let spec = condition.inline_or("conditionRef", "AlertCondition")?;
            let condition = spec.require("condition")?.allow(&[
                "kind",
                "op",
                "threshold",
                "lookbackWindow",
                "alertAfter",
            ])?;
            if let Some(kind) =
                condition.get("kind").filter(|kind| !kind.node.text().eq_ignore_ascii_case("burnrate"))
            {
                return kind.unsupported(&format!("the condition {:.80} is", kind.node.text()));
            }
            alerting.burn_rate_alerts.push(BurnRateAlert {
                severity: spec.require("severity")?.parse()?,
                window: ConfigDuration(condition.require("lookbackWindow")?.duration_ms()?),
                op: condition.get("op").map(Field::parse).transpose()?.unwrap_or_default(),
                threshold: condition.require("threshold")?.parse()?,
                pending: condition.get("alertAfter").map(Field::duration_ms).transpose()?.map(ConfigDuration),
            });
        }
    }
    Ok(alerting)
}
