//! Builds the responses of Prometheus's rules and alerts API from rule groups and their state. The server
//! only serializes them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use saturn_model::{Labels, Matcher, TimestampMs};
use saturn_promql::parse_selector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use sha2::{Digest as _, Sha256};

use super::alert::{AlertState, RuleAlert};
use super::group::{AlertRelabeling, InputFilter, Rule, RuleGroup, RuleKind};
use super::state::{GroupState, RuleHealth, RuleState};

/// A rule group with its state and timings.
#[derive(Clone, Copy, Debug)]
pub struct GroupView<'a> {
    /// The name of the group's file or namespace.
    pub file: &'a str,
    /// The group definition.
    pub group: &'a RuleGroup,
    /// The evaluation interval, which may be the server's default.
    pub interval_ms: i64,
    /// The group's state.
    pub state: &'a GroupState,
    /// The time and duration of each rule's last evaluation. May be empty on a node that did not evaluate the
    /// group.
    pub timings: &'a [EvaluationTiming],
}

/// The start time and duration of an evaluation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Timing")]
pub struct EvaluationTiming {
    /// The start time.
    pub at: TimestampMs,
    /// The duration in seconds.
    pub seconds: f64,
}

/// The filter and pagination parameters of `GET /api/v1/rules`.
#[derive(Clone, Debug, Default)]
pub struct RulesFilter {
    /// Only rules of this type.
    pub rule_type: Option<RuleType>,
    /// Only rules with one of these names; all if empty.
    pub names: Vec<String>,
    /// Only groups with one of these names; all if empty.
    pub groups: Vec<String>,
    /// Only groups in one of these files or namespaces; all if empty.
    pub files: Vec<String>,
    /// Only rules whose labels, before template expansion, satisfy all matchers of at least one list.
    pub matchers: Vec<Vec<Matcher>>,
    /// Whether alerts are omitted from the response.
    pub excludes_alerts: bool,
    /// Maximum number of groups per response.
    pub group_limit: Option<usize>,
    /// The pagination token from the previous response.
    pub token: Option<String>,
}

/// The type of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleType {
    /// Alerting rules.
    Alert,
    /// Recording rules.
    Record,
}

/// An invalid request parameter. The server responds with status 400 and this message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidParameter(String);

impl InvalidParameter {
    fn new(name: &str, reason: &str) -> Self {
        Self(format!("invalid parameter {name:?}: {reason}"))
    }
}

impl RulesFilter {
    /// Parses the parameters of a request. Unknown parameters are ignored.
    pub fn from_parameters<'a>(
        parameters: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, InvalidParameter> {
        let mut filter = Self::default();
        for (name, value) in parameters {
            match name {
                "type" => filter.rule_type = rule_type(value)?,
                // Grafana sends these without brackets.
                "rule_name[]" | "rule_name" => filter.names.push(value.into()),
                "rule_group[]" | "rule_group" => filter.groups.push(value.into()),
                "file[]" | "file" => filter.files.push(value.into()),
                "match[]" => {
                    let matchers = parse_selector(value);
                    let matchers = matchers.map_err(|e| InvalidParameter::new(name, &e.to_string()))?;
                    filter.matchers.push(matchers);
                }
                "exclude_alerts" => filter.excludes_alerts = flag(name, value)?,
                "group_limit" if !value.is_empty() => filter.group_limit = Some(limit(name, value)?),
                "group_next_token" if !value.is_empty() => filter.token = Some(value.into()),
                _ => {}
            }
        }
        if filter.token.is_some() && filter.group_limit.is_none() {
            let reason = "group_limit needs to be present in order to paginate over the groups";
            return Err(InvalidParameter::new("group_next_token", reason));
        }
        Ok(filter)
    }

    fn matches_group(&self, view: &GroupView<'_>) -> bool {
        let contains = |list: &[String], name: &str| list.is_empty() || list.iter().any(|one| one == name);
        contains(&self.groups, &view.group.name) && contains(&self.files, view.file)
    }

    fn matches_rule(&self, group: &RuleGroup, rule: &Rule) -> bool {
        let rule_type = match rule.kind {
            RuleKind::Recording => RuleType::Record,
            RuleKind::Alerting(_) => RuleType::Alert,
        };
        let labels = group.labels_of(rule);
        let satisfies = |matchers: &Vec<Matcher>| {
            matchers
                .iter()
                .all(|one| one.matches_within_budget(labels.get(one.name()).copied().unwrap_or_default()))
        };
        self.rule_type.is_none_or(|requested| requested == rule_type)
            && (self.names.is_empty() || self.names.contains(&rule.name))
            && (self.matchers.is_empty() || self.matchers.iter().any(satisfies))
    }
}

fn rule_type(value: &str) -> Result<Option<RuleType>, InvalidParameter> {
    match value {
        "" => Ok(None),
        "alert" => Ok(Some(RuleType::Alert)),
        "record" => Ok(Some(RuleType::Record)),
        _ => Err(InvalidParameter::new("type", &format!("not supported value {value:?}"))),
    }
}

fn flag(name: &str, value: &str) -> Result<bool, InvalidParameter> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(InvalidParameter::new(name, &format!("expected true or false, found {value:?}"))),
    }
}

fn limit(name: &str, value: &str) -> Result<usize, InvalidParameter> {
    let number = value.parse::<i32>();
    let number = number
        .map_err(|e| InvalidParameter::new(name, &format!("group_limit needs to be a valid number: {e}")))?;
    let positive = usize::try_from(number).ok().filter(|number| *number > 0);
    positive.ok_or_else(|| InvalidParameter::new(name, "group_limit needs to be greater than 0"))
}

/// The response data of `GET /api/v1/rules`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[serde(rename = "RulesAnswer")]
#[schemars(rename = "RulesResponse")]
pub struct RulesResponse {
    /// The groups, sorted by file and name.
    pub groups: Vec<ApiRuleGroup>,
    /// The pagination token for the next request, if more groups follow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_next_token: Option<String>,
}

/// A rule group in an API response.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "the fields are those of Prometheus's API")]
#[serde(rename = "GroupAnswer")]
#[schemars(rename = "RuleGroup")]
pub struct ApiRuleGroup {
    pub name: String,
    pub file: String,
    pub rules: Vec<ApiRule>,
    pub interval: Seconds,
    pub limit: usize,
    pub evaluation_time: f64,
    pub last_evaluation: String,
    /// Whether the group runs in shadow mode. Prometheus has neither this field nor the other optional ones.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shadow: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub external_labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "InputFilter::is_empty")]
    #[schemars(with = "String")]
    pub input_filter: InputFilter,
    #[serde(skip_serializing_if = "AlertRelabeling::is_empty")]
    #[schemars(with = "Vec<serde_json::Value>")]
    pub alert_relabel_configs: AlertRelabeling,
}

/// A rule in an API response.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "the fields are those of Prometheus's API")]
#[serde(rename = "RuleAnswer")]
#[schemars(rename = "Rule")]
pub struct ApiRule {
    #[serde(flatten)]
    pub alerting: Option<ApiAlertingFields>,
    pub name: String,
    pub query: String,
    /// The expression as written, if `query` has its macros expanded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    pub health: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    pub evaluation_time: f64,
    pub last_evaluation: String,
    #[serde(rename = "type")]
    #[schemars(extend("enum" = ["alerting", "recording"]))]
    pub rule_type: &'static str,
}

/// The fields that only alerting rules have.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "the fields are those of Prometheus's API")]
#[serde(rename = "AlertingAnswer")]
#[schemars(rename = "ApiAlertingFields")]
pub struct ApiAlertingFields {
    #[schemars(extend("enum" = ["unknown", "inactive", "pending", "firing"]))]
    pub state: &'static str,
    pub duration: Seconds,
    pub keep_firing_for: Seconds,
    pub annotations: BTreeMap<String, String>,
    pub alerts: Vec<ApiAlert>,
}

/// A pending or firing alert in an API response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "the fields are those of Prometheus's API")]
#[serde(rename = "AlertAnswer")]
#[schemars(rename = "ActiveAlert")]
pub struct ApiAlert {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub state: &'static str,
    pub active_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_firing_since: Option<String>,
    pub value: String,
}

/// The response data of `GET /api/v1/alerts`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename = "AlertsAnswer")]
#[schemars(rename = "AlertsResponse")]
pub struct AlertsResponse {
    /// The pending and firing alerts.
    pub alerts: Vec<ApiAlert>,
}

/// A duration in milliseconds that serializes as seconds, as an integer if it has no fraction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(inline, description = "Seconds.")]
pub struct Seconds(#[schemars(with = "f64")] pub i64);

impl Serialize for Seconds {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[expect(clippy::cast_precision_loss, reason = "durations are below 2^53 ms")]
        match self.0 % 1000 {
            0 => serializer.serialize_i64(self.0 / 1000),
            _ => serializer.serialize_f64(self.0 as f64 / 1000.0),
        }
    }
}

/// Builds the response to `GET /api/v1/rules`.
pub fn rules_response(
    groups: &[GroupView<'_>],
    filter: &RulesFilter,
) -> Result<RulesResponse, InvalidParameter> {
    let mut groups: Vec<&GroupView<'_>> = groups.iter().filter(|view| filter.matches_group(view)).collect();
    groups.sort_by_key(|view| (view.file, view.group.name.as_str()));
    if let Some(token) = &filter.token {
        let start = groups.iter().position(|view| pagination_token(view) == *token);
        let unknown =
            || InvalidParameter(format!("invalid group_next_token '{token}'. were rule groups changed?"));
        groups.drain(..start.ok_or_else(unknown)?);
    }
    let mut response = RulesResponse::default();
    for view in groups {
        let group = api_group(view, filter);
        if group.rules.is_empty() {
            continue;
        }
        if filter.group_limit == Some(response.groups.len()) {
            response.group_next_token = Some(pagination_token(view));
            break;
        }
        response.groups.push(group);
    }
    Ok(response)
}

/// Builds the response to `GET /api/v1/alerts`.
pub fn alerts_response(groups: &[GroupView<'_>]) -> AlertsResponse {
    // Programs act on this list, so it counts as a notification.
    let rules = groups.iter().filter(|view| !view.group.is_shadow).flat_map(|view| &view.state.rules);
    AlertsResponse { alerts: rules.flat_map(active_alerts).collect() }
}

/// The pagination token for a response that starts with this group.
fn pagination_token(view: &GroupView<'_>) -> String {
    let hash = Sha256::digest(format!("{};{}", view.file, view.group.name));
    hex::encode(hash)
}

fn api_group(view: &GroupView<'_>, filter: &RulesFilter) -> ApiRuleGroup {
    let GroupView { group, state, .. } = view;
    let timing = |index: usize| {
        let at = state.last_evaluation.unwrap_or_default();
        view.timings.get(index).copied().unwrap_or(EvaluationTiming { at, seconds: 0.0 })
    };
    let rules = group.rules.iter().zip(&state.rules).enumerate();
    let rules = rules.filter(|(_, (rule, _))| filter.matches_rule(group, rule));
    ApiRuleGroup {
        name: group.name.clone(),
        file: view.file.into(),
        rules: rules
            .map(|(index, (rule, state))| {
                let mut response = api_rule(group, rule, state, timing(index));
                if let Some(alerting) = response.alerting.as_mut().filter(|_| filter.excludes_alerts) {
                    alerting.alerts.clear();
                }
                response
            })
            .collect(),
        interval: Seconds(view.interval_ms),
        limit: group.limit,
        shadow: group.is_shadow,
        external_labels: group.external_labels.clone(),
        input_filter: group.input_filter.clone(),
        alert_relabel_configs: group.alert_relabeling.clone(),
        evaluation_time: view.timings.iter().map(|timing| timing.seconds).sum(),
        last_evaluation: time_or_zero(state.last_evaluation, timing(0).at),
    }
}

fn api_rule(group: &RuleGroup, rule: &Rule, state: &RuleState, timing: EvaluationTiming) -> ApiRule {
    let owned = |labels: BTreeMap<&str, &str>| -> BTreeMap<String, String> {
        labels.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
    };
    let labels = owned(group.labels_of(rule));
    let alerting = match &rule.kind {
        RuleKind::Recording => None,
        RuleKind::Alerting(alerting) => Some(ApiAlertingFields {
            state: rule_state(state),
            duration: Seconds(alerting.for_ms),
            keep_firing_for: Seconds(alerting.keep_firing_for_ms),
            annotations: alerting.annotations.clone(),
            alerts: active_alerts(state).collect(),
        }),
    };
    let (health, last_error) = match &state.health {
        RuleHealth::New => ("unknown", None),
        RuleHealth::Ok => ("ok", None),
        RuleHealth::Failed(reason) => ("err", Some(reason.clone())),
        RuleHealth::Incomplete { missing, .. } => ("unknown", Some(missing.clone())),
    };
    let evaluated = (state.health != RuleHealth::New).then_some(timing.at);
    ApiRule {
        rule_type: if alerting.is_some() { "alerting" } else { "recording" },
        labels: Some(labels).filter(|labels| alerting.is_some() || !labels.is_empty()),
        alerting,
        name: rule.name.clone(),
        query: rule.query.clone(),
        expr: rule.macro_expr().map(str::to_owned),
        health,
        last_error,
        evaluation_time: timing.seconds,
        last_evaluation: time_or_zero(evaluated, timing.at),
    }
}

/// The most severe state among a rule's alerts.
fn rule_state(state: &RuleState) -> &'static str {
    let states = || state.alerts.values().map(|alert| alert.state);
    if states().any(|state| matches!(state, AlertState::Firing { .. })) {
        "firing"
    } else if states().any(|state| state == AlertState::Pending) {
        "pending"
    } else if state.health == RuleHealth::New {
        "unknown"
    } else {
        "inactive"
    }
}

fn active_alerts(state: &RuleState) -> impl Iterator<Item = ApiAlert> {
    state.alerts.values().filter(|alert| alert.state.is_active()).map(api_alert)
}

fn api_alert(alert: &RuleAlert) -> ApiAlert {
    let pairs =
        |labels: &Labels| labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let keep_firing_since = match alert.state {
        AlertState::Firing { keep_firing_since, .. } => keep_firing_since,
        _ => None,
    };
    ApiAlert {
        labels: pairs(&alert.labels),
        annotations: alert.annotations.clone(),
        state: alert.state.as_str(),
        active_at: rfc3339(alert.active_at),
        keep_firing_since: keep_firing_since.map(rfc3339),
        value: exponential(alert.value),
    }
}

/// Formats `at`, or Go's zero time (year 1) if `is_known` is `None`.
fn time_or_zero(is_known: Option<TimestampMs>, at: TimestampMs) -> String {
    is_known.map_or_else(|| "0001-01-01T00:00:00Z".into(), |_| rfc3339(at))
}

fn rfc3339(time: TimestampMs) -> String {
    Timestamp::from_millisecond(time.0).unwrap_or(Timestamp::UNIX_EPOCH).to_string()
}

/// Formats a value like `9e+00`: the shortest digits that round-trip, with an exponent of at least two
/// digits.
fn exponential(value: f64) -> String {
    if value.is_nan() {
        return "NaN".into();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.into();
    }
    let text = format!("{value:e}");
    match text.split_once("e-") {
        Some((digits, exponent)) => format!("{digits}e-{exponent:0>2}"),
        None => text
            .split_once('e')
            .map_or(text.clone(), |(digits, exponent)| format!("{digits}e+{exponent:0>2}")),
    }
}
