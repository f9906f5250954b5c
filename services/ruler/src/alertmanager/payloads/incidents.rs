//! Renders events for PagerDuty, Opsgenie and VictorOps.

use serde_json::{Value, json};

use super::super::config::{Opsgenie, PagerDuty, VictorOps};
use super::{
    HttpRequest, Limit, Markup, PayloadError, Renderer, Secret, join_url, non_empty_fields, truncate,
};
use crate::template::AlertStatus;

/// Maximum length of a PagerDuty summary, in characters.
const SUMMARY_MAX: usize = 1024;
/// Maximum size of a PagerDuty event, in bytes.
const EVENT_BYTES_MAX: usize = 512_000;
/// Replaces the details if they make an event too large.
const TOO_LARGE: &str =
    "Custom details have been removed because the original event exceeds the maximum size of 512KB";
/// Maximum length of an Opsgenie alert title, in characters.
const MESSAGE_MAX: usize = 130;
const OPSGENIE_LIMIT: Limit = Limit::Characters(15_000);
const VICTOROPS_LIMIT: Limit = Limit::Characters(20_480);
/// The URL of the PagerDuty Events API v1.
const EVENTS_V1_URL: &str = "https://events.pagerduty.com/generic/2010-04-15/create_event.json";

pub(super) fn pagerduty(pagerduty: &PagerDuty, renderer: &Renderer<'_>) -> Result<HttpRequest, PayloadError> {
    let details =
        renderer.unless_too_large(renderer.json("details", &Value::Object(pagerduty.details.clone())))?;
    let build = |details: &Value| {
        if pagerduty.service_key.is_set() {
            event_v1(pagerduty, renderer, details)
        } else {
            event_v2(pagerduty, renderer, details)
        }
    };
    let request = match details.as_ref().map(build).transpose()? {
        Some(request) if request.body.reveal().len() <= EVENT_BYTES_MAX => request,
        _ => {
            // JSON may need six bytes for a character.
            let alerts = renderer.alert_list(Markup::Plain, Limit::Bytes(EVENT_BYTES_MAX / 7), 1).concat();
            build(&json!({ "error": TOO_LARGE, "alerts": alerts }))?
        }
    };
    Ok(request.with_timeout(pagerduty.timeout_ms))
}

fn action(renderer: &Renderer<'_>) -> &'static str {
    if renderer.data.status() == AlertStatus::Resolved { "resolve" } else { "trigger" }
}

/// Renders an event for the Events API v2.
fn event_v2(
    pagerduty: &PagerDuty,
    renderer: &Renderer<'_>,
    details: &Value,
) -> Result<HttpRequest, PayloadError> {
    let text = |field, template: &str| renderer.text(field, template);
    let severity = if pagerduty.severity.is_empty() { "error" } else { &pagerduty.severity };
    let mut payload = non_empty_fields([
        ("class", text("class", &pagerduty.class)?),
        ("component", text("component", &pagerduty.component)?),
        ("group", text("group", &pagerduty.group)?),
    ]);
    payload.insert("summary", truncate(text("description", &pagerduty.description)?, SUMMARY_MAX).into());
    payload.insert("source", text("source", &pagerduty.source)?.into());
    payload.insert("severity", text("severity", severity)?.into());
    payload.insert("custom_details", details.clone());
    let mut event = non_empty_fields([
        ("client", text("client", &pagerduty.client)?),
        ("client_url", text("client_url", &pagerduty.client_url)?),
        ("routing_key", renderer.secret("routing_key", &pagerduty.routing_key)?.reveal().to_owned()),
    ]);
    event.insert("dedup_key", renderer.incident_key().into());
    event.insert("event_action", action(renderer).into());
    event.insert("payload", json!(payload));
    let mut images = Vec::new();
    for [src, alt, href] in &pagerduty.images {
        let (src, alt, href) = (text("images", src)?, text("images", alt)?, text("images", href)?);
        if !src.is_empty() {
            images.push(json!({"src": src, "alt": alt, "href": href}));
        }
    }
    let mut links = Vec::new();
    for [href, label] in &pagerduty.links {
        let (href, label) = (text("links", href)?, text("links", label)?);
        if !href.is_empty() {
            links.push(json!({"href": href, "text": label}));
        }
    }
    for (name, list) in [("images", images), ("links", links)] {
        if !list.is_empty() {
            event.insert(name, list.into());
        }
    }
    HttpRequest::post(Secret::new(&*pagerduty.url), &event)
}

/// Renders an event for the Events API v1.
fn event_v1(
    pagerduty: &PagerDuty,
    renderer: &Renderer<'_>,
    details: &Value,
) -> Result<HttpRequest, PayloadError> {
    let text = |field, template: &str| renderer.text(field, template);
    let action = action(renderer);
    let mut event = non_empty_fields([
        ("service_key", renderer.secret("service_key", &pagerduty.service_key)?.reveal().to_owned()),
        ("description", truncate(text("description", &pagerduty.description)?, SUMMARY_MAX)),
    ]);
    event.insert("incident_key", renderer.incident_key().into());
    event.insert("event_type", action.into());
    event.insert("details", details.clone());
    if action == "trigger" {
        event.extend(non_empty_fields([
            ("client", text("client", &pagerduty.client)?),
            ("client_url", text("client_url", &pagerduty.client_url)?),
        ]));
    }
    HttpRequest::post(Secret::new(EVENTS_V1_URL), &event)
}

pub(super) fn opsgenie(
    opsgenie: &Opsgenie,
    renderer: &Renderer<'_>,
) -> Result<Vec<HttpRequest>, PayloadError> {
    let text = |field, template: &str| renderer.text(field, template);
    let (base, alias) = (&opsgenie.api_url, renderer.incident_key());
    let alert_url =
        |action: &str| Secret::new(format!("{base}v2/alerts/{alias}/{action}?identifierType=alias"));
    let source = text("source", &opsgenie.source)?;
    let mut requests = if renderer.data.status() == AlertStatus::Resolved {
        vec![HttpRequest::post(alert_url("close"), &json!({ "source": source }))?]
    } else {
        let message = truncate(text("message", &opsgenie.message)?, MESSAGE_MAX);
        let description = renderer.fitted("description", &opsgenie.description, OPSGENIE_LIMIT)?;
        let mut details = renderer.data.common_labels();
        for (name, template) in &opsgenie.details {
            details.insert(name.clone(), text("details", template)?);
        }
        let mut alert = non_empty_fields([
            ("description", description.clone()),
            ("note", text("note", &opsgenie.note)?),
            ("priority", text("priority", &opsgenie.priority)?),
            ("entity", text("entity", &opsgenie.entity)?),
        ]);
        alert.insert("alias", alias.clone().into());
        alert.insert("message", message.clone().into());
        alert.insert("details", json!(details));
        alert.insert("source", source.into());
        for (name, list) in [
            ("responders", responders(opsgenie, renderer)?),
            ("tags", split(&text("tags", &opsgenie.tags)?)),
            ("actions", split(&text("actions", &opsgenie.actions)?)),
        ] {
            if !list.is_empty() {
                alert.insert(name, list.into());
            }
        }
        let mut requests = vec![HttpRequest::post(Secret::new(format!("{base}v2/alerts")), &alert)?];
        if opsgenie.update_alerts {
            for (action, value) in [("message", message), ("description", description)] {
                let update = HttpRequest::post(alert_url(action), &non_empty_fields([(action, value)]))?;
                requests.push(HttpRequest { method: "PUT", ..update });
            }
        }
        requests
    };
    let key = renderer.secret("api_key", &opsgenie.api_key)?;
    for request in &mut requests {
        request.headers.push(("Authorization".to_owned(), Secret::new(format!("GenieKey {}", key.reveal()))));
    }
    Ok(requests)
}

/// Splits at commas and drops empty items. The items are not trimmed.
fn split(text: &str) -> Vec<Value> {
    text.trim().split(',').filter(|part| !part.is_empty()).map(Value::from).collect()
}

fn responders(opsgenie: &Opsgenie, renderer: &Renderer<'_>) -> Result<Vec<Value>, PayloadError> {
    let text = |template: &str| renderer.text("responders", template);
    let mut responders = Vec::new();
    for responder in &opsgenie.responders {
        let kind = text(&responder.kind)?.to_lowercase();
        let name = text(&responder.name)?;
        if kind == "teams" {
            responders.extend(split(&name).into_iter().map(|team| json!({"name": team, "type": "team"})));
            continue;
        }
        let mut fields = non_empty_fields([
            ("id", text(&responder.id)?),
            ("name", name),
            ("username", text(&responder.username)?),
        ]);
        // Skip responders whose templates expand to nothing for these alerts.
        if !fields.is_empty() {
            fields.insert("type", kind.into());
            responders.push(json!(fields));
        }
    }
    Ok(responders)
}

pub(super) fn victorops(victorops: &VictorOps, renderer: &Renderer<'_>) -> Result<HttpRequest, PayloadError> {
    let mut event = json!(renderer.fields(&victorops.fields)?);
    event["entity_id"] = renderer.incident_key().into();
    event["message_type"] = match renderer.text("message_type", &victorops.message_type)?.as_str() {
        _ if renderer.data.status() == AlertStatus::Resolved => "RECOVERY",
        kind @ ("INFO" | "WARNING") => kind,
        _ => "CRITICAL",
    }
    .into();
    event["state_message"] =
        renderer.fitted("state_message", &victorops.state_message, VICTOROPS_LIMIT)?.into();
    for (name, template) in &victorops.custom_fields {
        event[name] = renderer.text("custom_fields", template)?.into();
    }
    // The routing key may come from a label, and must stay one segment of the path.
    let routing_key = renderer.text("routing_key", &victorops.routing_key)?;
    let routing_key =
        form_urlencoded::byte_serialize(routing_key.as_bytes()).collect::<String>().replace('+', "%20");
    let path = format!("{}/{routing_key}", victorops.api_key.value.reveal());
    HttpRequest::post(Secret::new(join_url(&victorops.api_url, &path)), &event)
}
