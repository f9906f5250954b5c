//! Selects the alerts to send to the Alertmanager.
//!
//! An alert is sent when it starts firing, again every [`SendOptions::resend_delay_ms`] so that it does not
//! expire there, and when it resolves. Resending continues while the rule fails or its data is incomplete,
//! because an error never resolves an alert.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use saturn_model::{Labels, TimestampMs};
use serde::Serialize;

use super::alert::{AlertState, RuleAlert};
use super::evaluation::ServerContext;
use super::group::{Rule, RuleGroup};
use super::state::{GroupState, RuleState};

/// Maximum number of alerts in one request to an Alertmanager.
pub const ALERTS_PER_REQUEST_MAX: usize = 256;

/// Options for sending a group's alerts.
#[derive(Clone, Copy, Debug)]
pub struct SendOptions<'a> {
    /// Time after which an alert is sent again.
    pub resend_delay_ms: i64,
    /// Time after which a firing alert expires, unless it is sent again.
    pub lifetime_ms: i64,
    /// The server's external labels and URL.
    pub server: ServerContext<'a>,
}

/// An alert in the request format of Alertmanager's API v2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OutgoingAlert {
    /// The alert's labels, plus the external labels, after relabeling.
    pub labels: BTreeMap<String, String>,
    /// The alert's annotations.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The time at which the alert started firing.
    pub starts_at: String,
    /// The time at which the alert was resolved, or at which it expires unless it is resent.
    pub ends_at: String,
    /// A link to the alert's expression.
    #[serde(rename = "generatorURL")]
    pub generator_url: String,
    /// The time of the evaluation that expanded the annotations. It is not part of Alertmanager's format.
    #[serde(skip)]
    pub evaluated_at: Option<TimestampMs>,
}

impl OutgoingAlert {
    /// Creates an alert that does not come from a rule.
    pub fn new<const L: usize, const A: usize>(
        labels: [(&str, &str); L],
        annotations: [(&str, &str); A],
        starts_at: TimestampMs,
        ends_at: TimestampMs,
    ) -> Self {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Self {
            labels: labels.into_iter().map(owned).collect(),
            annotations: annotations.into_iter().map(owned).collect(),
            starts_at: rfc3339_millis(starts_at),
            ends_at: rfc3339_millis(ends_at),
            generator_url: String::new(),
            evaluated_at: None,
        }
    }

    /// Converts the alert of a rule, unless it is pending or its group does not send it. If it is firing, it
    /// lasts until `ends_at`.
    pub fn of(
        group: &RuleGroup,
        rule: &Rule,
        alert: &RuleAlert,
        ends_at: TimestampMs,
        server: ServerContext<'_>,
    ) -> Option<Self> {
        let (starts_at, ends_at) = match alert.state {
            AlertState::Pending => return None,
            AlertState::Firing { since, .. } => (since, ends_at),
            AlertState::Resolved { fired_at, at } => (fired_at, at),
        };
        Some(Self {
            labels: sent_labels(group, &alert.labels, server)?,
            annotations: alert.annotations.clone(),
            starts_at: rfc3339_millis(starts_at),
            ends_at: rfc3339_millis(ends_at.max(starts_at)),
            generator_url: graph_url(server.external_url, &rule.query),
            evaluated_at: Some(alert.evaluated_at),
        })
    }
}

/// Returns the alerts of a group to send after an evaluation, in rule order, and marks them as sent in
/// `state`. An alert is not resolved while any rule of the group fires it.
///
/// Call this after every evaluation, once its changes are committed.
pub fn alerts_to_send(
    group: &RuleGroup,
    state: &mut GroupState,
    eval_time: TimestampMs,
    options: &SendOptions<'_>,
) -> Vec<OutgoingAlert> {
    let expires_at = TimestampMs(eval_time.0.saturating_add(options.lifetime_ms));
    let firing = firing_labels(&state.rules);
    // Relabeling can give several alerts the same labels.
    let firing = LazyCell::new(|| {
        BTreeSet::from_iter(firing.iter().filter_map(|labels| sent_labels(group, labels, options.server)))
    });

    let mut posted = Vec::new();
    for (rule, state) in group.rules.iter().zip(&mut state.rules) {
        for alert in state.alerts.values_mut().chain(state.provisional.values_mut()) {
            if !is_due(alert, eval_time, options.resend_delay_ms) {
                continue;
            }
            alert.sent_at = Some(eval_time);
            let outgoing = OutgoingAlert::of(group, rule, alert, expires_at, options.server);
            posted.extend(outgoing.filter(|sent| alert.state.is_firing() || !firing.contains(&sent.labels)));
        }
    }
    posted
}

/// The ends of the firing alerts that the `next` version of a group drops, or sends with other labels.
pub fn relabeled_alerts(
    group: &RuleGroup,
    next: &RuleGroup,
    state: &GroupState,
    now: TimestampMs,
    server: ServerContext<'_>,
) -> Vec<OutgoingAlert> {
    let firing = firing_labels(&state.rules);
    let continued: BTreeSet<_> =
        firing.iter().filter_map(|labels| sent_labels(next, labels, server)).collect();

    let mut ended = Vec::new();
    for (rule, state) in group.rules.iter().zip(&state.rules) {
        let alerts = state.all_alerts().filter(|alert| alert.state.is_firing());
        ended.extend(alerts.filter_map(|alert| OutgoingAlert::of(group, rule, alert, now, server)));
    }
    ended.retain(|alert| !continued.contains(&alert.labels));
    ended
}

/// Whether [`alerts_to_send`] has anything to do.
pub fn has_alerts_to_send(state: &GroupState, eval_time: TimestampMs, options: &SendOptions<'_>) -> bool {
    state
        .rules
        .iter()
        .flat_map(RuleState::all_alerts)
        .any(|alert| is_due(alert, eval_time, options.resend_delay_ms))
}

/// The labels of the alerts that any of these rules fires.
pub fn firing_labels<'a>(rules: impl IntoIterator<Item = &'a RuleState>) -> BTreeSet<Labels> {
    let alerts = rules.into_iter().flat_map(RuleState::all_alerts);
    alerts.filter(|alert| alert.state.is_firing()).map(|alert| alert.labels.clone()).collect()
}

fn is_due(alert: &RuleAlert, eval_time: TimestampMs, resend_delay_ms: i64) -> bool {
    let Some(sent_at) = alert.sent_at else { return alert.state != AlertState::Pending };
    let newly_resolved = matches!(alert.state, AlertState::Resolved { at, .. } if at > sent_at);
    newly_resolved || sent_at.0 + resend_delay_ms < eval_time.0
}

/// The labels with which a group sends an alert, or `None` if it does not send it.
pub fn sent_labels(
    group: &RuleGroup,
    labels: &Labels,
    server: ServerContext<'_>,
) -> Option<BTreeMap<String, String>> {
    if group.is_shadow {
        return None;
    }
    let pairs = server.external_labels.iter().chain(labels.iter());
    group.alert_relabeling.apply(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

/// Escapes the value of a URL's query parameter, as Go does.
pub fn escape_parameter(value: &str) -> String {
    let mut escaped = String::with_capacity(value.len());
    for byte in value.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
                escaped.push(char::from(byte));
            }
            b' ' => escaped.push('+'),
            _ => escaped += &format!("%{byte:02X}"),
        }
    }
    escaped
}

/// The URL of a graph of `query`.
fn graph_url(external_url: &str, query: &str) -> String {
    format!("{}/graph?g0.expr={}&g0.tab=1", external_url.trim_end_matches('/'), escape_parameter(query))
}

/// Formats a timestamp as RFC 3339 with milliseconds.
fn rfc3339_millis(time: TimestampMs) -> String {
    format!("{:.3}", Timestamp::from_millisecond(time.0).unwrap_or(Timestamp::UNIX_EPOCH))
}
