//! Read handlers of the Alertmanager API: list alerts, groups and silences.

use std::cmp::Reverse;
use std::sync::Arc;

use saturn_model::work::{self, CompiledRegex};
use saturn_model::{MatchOp, TimestampMs};
use saturn_promql::quote;

use super::super::go_compat::compile_anchored;
use super::super::matchers::{LabelSet, Matcher, MatcherSyntax, parse_matchers};
use super::super::notifier::{Inhibitor, Notifier, compare_labels};
use super::super::silences::SilenceState;
use super::super::state::{NotifierRecord, StoredAlert};
use super::types::{GettableGroup, ReceiverName};
use super::{ApiResponse, Suppression, gettable_alert, gettable_silence};

/// The decoded query parameters of a request, in order.
type Parameters = [(String, String)];

/// Alert filter built from the query parameters.
struct Filter {
    matchers: Vec<Matcher>,
    receiver: Option<Arc<CompiledRegex>>,
    active: bool,
    silenced: bool,
    inhibited: bool,
    muted: bool,
}

fn matchers(parameters: &Parameters) -> Result<Vec<Matcher>, ApiResponse> {
    let mut matchers = Vec::new();
    for (_, text) in parameters.iter().filter(|(name, _)| name == "filter") {
        matchers.extend(parse_matchers(text, MatcherSyntax::Either).map_err(ApiResponse::bad_request)?);
    }
    Ok(matchers)
}

/// Charges the filters of a listing to the work budget. The listing itself reports invalid ones.
pub fn charge_filters(parameters: &Parameters) {
    let _ = (matchers(parameters), Filter::parse(parameters));
}

impl Filter {
    fn parse(parameters: &Parameters) -> Result<Self, ApiResponse> {
        let flag = |name: &str| match parameters.iter().rev().find(|(other, _)| other == name) {
            None => Ok(true),
            Some((_, value)) => match value.to_lowercase().as_str() {
                "true" | "1" | "yes" | "ok" | "y" | "on" | "t" | "" => Ok(true),
                "false" | "0" | "no" | "n" | "off" | "f" => Ok(false),
                _ => {
                    let text = format!("{name} in query must be of type boolean: {}", quote(value));
                    Err(ApiResponse::malformed(601, text))
                }
            },
        };
        let receiver = parameters.iter().find(|(name, value)| name == "receiver" && !value.is_empty());
        let receiver = receiver.map(|(_, pattern)| compile_anchored(pattern)).transpose();
        Ok(Self {
            active: flag("active")?,
            silenced: flag("silenced")?,
            inhibited: flag("inhibited")?,
            muted: flag("muted")?,
            matchers: matchers(parameters)?,
            receiver: receiver.map_err(|error| {
                ApiResponse::bad_request(format!("failed to parse receiver param: {error}"))
            })?,
        })
    }

    fn matches_receiver(&self, name: &str) -> bool {
        self.receiver.as_ref().is_none_or(|receiver| {
            receiver.check_match(name).and_then(|()| work::charge_steps(receiver.typical_steps(name))).is_ok()
                && receiver.is_match(name)
        })
    }

    fn matches(&self, alert: &StoredAlert, suppression: &Suppression) -> bool {
        let hidden = (!self.active && !suppression.is_suppressed())
            || (!self.silenced && !suppression.silenced_by.is_empty())
            || (!self.inhibited && !suppression.inhibited_by.is_empty())
            || (!self.muted && !suppression.muted_by.is_empty());
        !hidden && self.matchers.iter().all(|matcher| filter_matches(matcher, &alert.labels))
    }
}

/// Whether `labels` pass a filter matcher. `a!=""` passes every label set that has the label, even if the
/// matcher itself does not match.
fn filter_matches(matcher: &Matcher, labels: &LabelSet) -> bool {
    let is_negative = matches!(matcher.op(), MatchOp::NotEqual | MatchOp::NotRegex);
    let exists = labels.contains_key(matcher.name());
    (matcher.value().is_empty() && exists == is_negative) || matcher.matches(labels)
}

/// `GET /api/v2/alerts`.
pub fn get_alerts(notifier: &Notifier, parameters: &Parameters, now: TimestampMs) -> ApiResponse {
    let filter = match Filter::parse(parameters) {
        Ok(filter) => filter,
        Err(response) => return response,
    };
    let mut inhibitor = Inhibitor::new(notifier.config(), notifier.state(), now);
    let mut listed = Vec::new();
    for record in notifier.state().records().take_while(|_| work::check().is_ok()) {
        let NotifierRecord::Alert(alert) = record else {
            continue;
        };
        let receivers = receivers(notifier, alert);
        if alert.is_resolved(now) || !receivers.iter().any(|name| filter.matches_receiver(name)) {
            continue;
        }
        let suppression = Suppression::find(notifier, &mut inhibitor, alert, now);
        if filter.matches(alert, &suppression) {
            listed.push(gettable_alert(alert, &suppression, &receivers));
        }
    }
    // Alerts are stored by fingerprint, which is Alertmanager's order.
    ApiResponse::ok(&listed)
}

fn receivers<'a>(notifier: &'a Notifier, alert: &StoredAlert) -> Vec<&'a str> {
    notifier.routes().matching(&alert.labels).into_iter().map(|route| route.receiver.as_str()).collect()
}

/// `GET /api/v2/alerts/groups`.
pub fn get_groups(notifier: &Notifier, parameters: &Parameters, now: TimestampMs) -> ApiResponse {
    let filter = match Filter::parse(parameters) {
        Ok(filter) => filter,
        Err(response) => return response,
    };
    let mut inhibitor = Inhibitor::new(notifier.config(), notifier.state(), now);
    let mut groups = Vec::new();
    for record in notifier.state().records().take_while(|_| work::check().is_ok()) {
        let NotifierRecord::Group(group) = record else {
            continue;
        };
        let Some(route) =
            notifier.routes().find(&group.route).filter(|route| filter.matches_receiver(&route.receiver))
        else {
            continue;
        };
        let mut alerts = notifier.state().alerts_of(&group.id);
        alerts.retain(|alert| !alert.is_resolved(now));
        alerts.sort_by(|a, b| compare_labels(&a.labels, &b.labels));
        let mut listed = Vec::new();
        for alert in alerts.into_iter().take_while(|_| work::check().is_ok()) {
            let suppression = Suppression::find(notifier, &mut inhibitor, alert, now);
            if filter.matches(alert, &suppression) {
                listed.push(gettable_alert(alert, &suppression, &receivers(notifier, alert)));
            }
        }
        if !listed.is_empty() {
            groups.push(GettableGroup {
                labels: group.labels.clone(),
                route_labels: route.labels.clone(),
                receiver: ReceiverName { name: route.receiver.clone() },
                alerts: listed,
            });
        }
    }

    groups.sort_by(|group, other| {
        let by_labels =
            group.labels.len().cmp(&other.labels.len()).then_with(|| group.labels.cmp(&other.labels));
        by_labels.then_with(|| group.receiver.name.cmp(&other.receiver.name))
    });
    ApiResponse::ok(&groups)
}

/// `GET /api/v2/silences`. Active silences come first, ordered by end time.
pub fn get_silences(notifier: &Notifier, parameters: &Parameters, now: TimestampMs) -> ApiResponse {
    let matchers = match matchers(parameters) {
        Ok(matchers) => matchers,
        Err(response) => return response,
    };
    let creators: Vec<&String> =
        parameters.iter().filter(|(name, _)| name == "creator").map(|(_, value)| value).collect();
    let mut silences: Vec<_> = notifier.state().silences().collect();
    silences.retain(|silence| {
        let has_all = matchers.iter().all(|matcher| silence.matchers.contains(matcher));
        has_all && (creators.is_empty() || creators.contains(&&silence.created_by))
    });
    silences.sort_by_key(|silence| {
        let state = silence.state(now);
        let order = match state {
            SilenceState::Active => (silence.ends_at, Reverse(TimestampMs(0))),
            SilenceState::Pending => (silence.starts_at, Reverse(TimestampMs(0))),
            SilenceState::Expired => (TimestampMs(0), Reverse(silence.ends_at)),
        };
        (state, order)
    });
    let listed = silences.into_iter().map(|silence| gettable_silence(silence, silence.state(now)));
    ApiResponse::ok(&Vec::from_iter(listed))
}

/// `GET /api/v2/silence/{id}`.
pub fn get_silence(notifier: &Notifier, id: &str, now: TimestampMs) -> ApiResponse {
    if let Err(response) = check_id(id) {
        return response;
    }
    match notifier.state().silences().find(|silence| silence.id == id) {
        Some(silence) => ApiResponse::ok(&gettable_silence(silence, silence.state(now))),
        None => ApiResponse::empty(404),
    }
}

/// Checks that the id of a silence is a UUID.
pub(super) fn check_id(id: &str) -> Result<(), ApiResponse> {
    let lengths = id.split('-').map(str::len);
    let is_uuid = lengths.eq([8, 4, 4, 4, 12]) && id.chars().all(|c| c == '-' || c.is_ascii_hexdigit());
    if is_uuid {
        return Ok(());
    }
    Err(ApiResponse::malformed(601, format!("silenceID in path must be of type uuid: {}", quote(id))))
}
