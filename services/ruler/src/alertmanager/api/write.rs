//! Write handlers of the Alertmanager API: post alerts, and create or expire silences.

use jiff::Timestamp;
use saturn_model::{MatchOp, TimestampMs, shorten_message};
use serde_json::{Map, Value};

use super::super::matchers::LabelSet;
use super::super::notifier::{AlertSource, Notifier, PostedAlert, SilenceError, SilenceRequest};
use super::query::check_id;
use super::types::{AlertmanagerError, CreatedSilence};
use super::{ApiResponse, WriteResponse};

/// Maximum number of alerts in one request.
const ALERTS_MAX: usize = 10_000;
/// Maximum number of invalid alerts that a response names.
const ERRORS_MAX: usize = 10;

/// Error response for a body that cannot be parsed.
fn parse_error(body_name: &str, reason: &str) -> ApiResponse {
    let message = shorten_message(format!("parsing {body_name} body from \"\" failed, because {reason}"));
    ApiResponse::new(400, &AlertmanagerError::WithCode { code: 400, message })
}

/// Go's name for the type of a JSON value.
fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Typed access to the fields of one JSON object in a request body.
struct Fields<'a> {
    /// The name of the body in errors.
    body_name: &'static str,
    /// Prefix for field names in errors, such as `matchers.0.`.
    prefix: String,
    fields: &'a Map<String, Value>,
}

impl<'a> Fields<'a> {
    fn get(&self, name: &str) -> Option<&'a Value> {
        self.fields.get(name).filter(|value| !value.is_null())
    }

    fn required(&self, name: &str) -> Result<&'a Value, ApiResponse> {
        let missing = || ApiResponse::malformed(602, format!("{}{name} in body is required", self.prefix));
        self.get(name).ok_or_else(missing)
    }

    fn type_error(&self, name: &str, value: &Value, requested: &str) -> ApiResponse {
        let reason =
            format!("json: cannot unmarshal {} into Go struct field {name} of type {requested}", kind(value));
        parse_error(self.body_name, &reason)
    }

    fn string(&self, name: &str) -> Result<Option<&'a str>, ApiResponse> {
        let Some(value) = self.get(name) else {
            return Ok(None);
        };
        value.as_str().map(Some).ok_or_else(|| self.type_error(name, value, "string"))
    }

    fn bool(&self, name: &str) -> Result<Option<bool>, ApiResponse> {
        let Some(value) = self.get(name) else {
            return Ok(None);
        };
        value.as_bool().map(Some).ok_or_else(|| self.type_error(name, value, "bool"))
    }

    /// Reads a timestamp. Go's zero time counts as absent.
    fn time(&self, name: &str) -> Result<Option<TimestampMs>, ApiResponse> {
        let Some(text) = self.string(name)?.filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let time: Timestamp = text.parse().map_err(|_| {
            parse_error(
                self.body_name,
                &format!("parsing time {text:?}: {name} must look like 2006-01-02T15:04:05Z"),
            )
        })?;
        let time = TimestampMs(time.as_millisecond());
        Ok((time.0 > -62_135_596_800_000).then_some(time))
    }

    fn labels(&self, name: &str) -> Result<LabelSet, ApiResponse> {
        let Some(value) = self.get(name) else {
            return Ok(LabelSet::new());
        };
        serde_json::from_value(value.clone()).map_err(|_| self.type_error(name, value, "models.LabelSet"))
    }
}

/// `POST /api/v2/alerts`. Valid alerts are accepted even if others in the request are invalid.
pub fn post_alerts(
    notifier: &Notifier,
    source: &AlertSource,
    body: &Value,
    now: TimestampMs,
) -> WriteResponse {
    post_selected_alerts(notifier, source, body, now, |_| true)
}

/// Like [`post_alerts`], but ignores new alerts. A tenant at its limit can still renew and resolve its
/// alerts.
pub fn post_known_alerts(
    notifier: &Notifier,
    source: &AlertSource,
    body: &Value,
    now: TimestampMs,
) -> WriteResponse {
    post_selected_alerts(notifier, source, body, now, |alert| notifier.state().has_alert(&alert.labels))
}

fn post_selected_alerts(
    notifier: &Notifier,
    source: &AlertSource,
    body: &Value,
    now: TimestampMs,
    is_selected: impl Fn(&PostedAlert) -> bool,
) -> WriteResponse {
    let items = match body {
        Value::Array(items) if items.len() <= ALERTS_MAX => items,
        Value::Array(items) => {
            let text = format!("request has {} alerts, exceeding the limit of {ALERTS_MAX}", items.len());
            return ApiResponse::bad_request(text).into();
        }
        _ => {
            let reason =
                format!("json: cannot unmarshal {} into Go value of type models.PostableAlerts", kind(body));
            return parse_error("alerts", &reason).into();
        }
    };
    let (mut alerts, mut errors) = (Vec::new(), Vec::new());
    for (index, item) in items.iter().enumerate() {
        match read_alert(index, item, source) {
            Ok(alert) => match check_alert(&alert) {
                Ok(()) => alerts.extend(Some(alert).filter(&is_selected)),
                Err(error) => errors.push(error),
            },
            Err(response) => return response.into(),
        }
    }
    errors.truncate(ERRORS_MAX);
    let response =
        if errors.is_empty() { ApiResponse::empty(200) } else { ApiResponse::bad_request(errors.join("\n")) };
    WriteResponse { response, changes: notifier.receive_from(source, now, alerts) }
}

fn read_alert(index: usize, item: &Value, source: &AlertSource) -> Result<PostedAlert, ApiResponse> {
    let Value::Object(fields) = item else {
        let reason =
            format!("json: cannot unmarshal {} into Go value of type models.PostableAlert", kind(item));
        return Err(parse_error("alerts", &reason));
    };
    let fields = Fields { body_name: "alerts", prefix: format!("{index}."), fields };
    fields.required("labels")?;
    let mut labels = fields.labels("labels")?;
    // An empty value is the same as no label.
    labels.retain(|_, value| !value.is_empty());
    Ok(PostedAlert {
        labels,
        annotations: fields.labels("annotations")?,
        starts_at: fields.time("startsAt")?,
        ends_at: fields.time("endsAt")?,
        generator_url: fields.string("generatorURL")?.unwrap_or_default().to_owned(),
        evaluated_at: item["evaluatedAt"]
            .as_i64()
            .filter(|_| matches!(source, AlertSource::Rules { .. }))
            .map(TimestampMs),
    })
}

fn check_alert(alert: &PostedAlert) -> Result<(), String> {
    if let (Some(start), Some(end)) = (alert.starts_at, alert.ends_at)
        && end < start
    {
        return Err("start time must be before end time".to_owned());
    }
    if alert.labels.is_empty() {
        return Err("at least one label pair required".to_owned());
    }
    for (kind, names) in [("label", &alert.labels), ("annotation", &alert.annotations)] {
        if names.contains_key("") {
            return Err(format!("invalid {kind} set: invalid name \"\""));
        }
    }
    Ok(())
}

/// `POST /api/v2/silences`. `new_id`, a UUID, is used if a new silence is created.
pub fn post_silence(notifier: &Notifier, body: &Value, now: TimestampMs, new_id: &str) -> WriteResponse {
    let requested = match read_silence(body) {
        Ok(requested) => requested,
        Err(response) => return response.into(),
    };
    match notifier.set_silence(now, &requested, new_id) {
        Ok((id, changes)) => {
            WriteResponse { response: ApiResponse::ok(&CreatedSilence { silence_id: id }), changes }
        }
        Err(error @ SilenceError::NotFound) => {
            ApiResponse { status: 404, body: Some(error.to_string().into()) }.into()
        }
        Err(error @ SilenceError::Invalid(_)) => ApiResponse::bad_request(error.to_string()).into(),
    }
}

fn read_silence(body: &Value) -> Result<SilenceRequest, ApiResponse> {
    let Value::Object(fields) = body else {
        let reason =
            format!("json: cannot unmarshal {} into Go value of type models.PostableSilence", kind(body));
        return Err(parse_error("silence", &reason));
    };
    let fields = Fields { body_name: "silence", prefix: String::new(), fields };
    // The error names the first missing field in alphabetical order.
    for name in ["comment", "createdBy", "endsAt", "matchers"] {
        fields.required(name)?;
    }
    let matchers = match fields.required("matchers")? {
        Value::Array(items) if items.is_empty() => {
            return Err(ApiResponse::malformed(612, "matchers in body should have at least 1 items"));
        }
        Value::Array(items) => items,
        other => return Err(fields.type_error("matchers", other, "models.Matchers")),
    };
    let matchers = matchers.iter().enumerate().map(|(index, item)| read_matcher(index, item));
    let matchers = matchers.collect::<Result<_, _>>()?;
    fields.required("startsAt")?;
    let text = |name| Ok(fields.string(name)?.unwrap_or_default().to_owned());
    Ok(SilenceRequest {
        id: text("id")?,
        matchers,
        starts_at: fields.time("startsAt")?.unwrap_or(TimestampMs(0)),
        ends_at: fields.time("endsAt")?.unwrap_or(TimestampMs(0)),
        created_by: text("createdBy")?,
        comment: text("comment")?,
    })
}

fn read_matcher(index: usize, item: &Value) -> Result<(String, MatchOp, String), ApiResponse> {
    let Value::Object(fields) = item else {
        let reason = format!("json: cannot unmarshal {} into Go value of type models.Matcher", kind(item));
        return Err(parse_error("silence", &reason));
    };
    let fields = Fields { body_name: "silence", prefix: format!("matchers.{index}."), fields };
    for name in ["isRegex", "name", "value"] {
        fields.required(name)?;
    }
    let op = match (fields.bool("isEqual")?.unwrap_or(true), fields.bool("isRegex")?.unwrap_or(false)) {
        (true, false) => MatchOp::Equal,
        (false, false) => MatchOp::NotEqual,
        (true, true) => MatchOp::Regex,
        (false, true) => MatchOp::NotRegex,
    };
    let text = |name| Ok(fields.string(name)?.unwrap_or_default().to_owned());
    Ok((text("name")?, op, text("value")?))
}

/// `DELETE /api/v2/silence/{id}`: expires the silence immediately.
pub fn delete_silence(notifier: &Notifier, id: &str, now: TimestampMs) -> WriteResponse {
    if let Err(response) = check_id(id) {
        return response.into();
    }
    match notifier.expire_silence(now, id) {
        Ok(changes) => WriteResponse { response: ApiResponse::empty(200), changes },
        Err(_) => ApiResponse::empty(404).into(),
    }
}
