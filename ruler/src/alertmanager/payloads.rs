//! Renders notifications as HTTP requests or emails, and classifies the receivers' responses.
//!
//! Rendering is a pure function of a committed delivery, so it gives the same result on every node. Secrets
//! appear in the requests, but never in errors or `Debug` output.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use saturn_model::TimestampMs;
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::config::{Channel, Credential, HttpClientConfig, Integration, Secret};
use super::state::{Delivery, ReportedAlert};
use super::yaml;
use crate::template::{NotificationTemplates, TemplateAlert, TemplateData, TemplateError, to_go_json};

mod chats;
mod incidents;
mod mail;
mod responses;
mod slack;
mod webhook;

pub use mail::Mail;
pub use responses::{ReceiverResponse, ResponseVerdict, classify_response};

/// A rendered notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotificationPayload {
    /// HTTP requests to send in order, stopping at the first failure.
    Http(Vec<HttpRequest>),
    /// An email.
    Mail(Box<Mail>),
}

/// An HTTP request to a receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpRequest {
    /// `POST` or `PUT`.
    pub method: &'static str,
    /// The URL. It is secret because it often contains a key.
    pub url: Secret,
    /// Header names and values.
    pub headers: Vec<(String, Secret)>,
    /// The JSON body. It is secret because it may contain a key.
    pub body: Secret,
    /// The request timeout, if the receiver configures one.
    pub timeout_ms: Option<i64>,
}

/// An error from rendering a notification. It is permanent: a retry would fail the same way.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PayloadError {
    /// A template of the receiver failed.
    #[error("cannot expand the template of {field}: {source}")]
    Template {
        /// The configuration key of the template.
        field: &'static str,
        /// The template error.
        source: TemplateError,
    },
    /// The configuration does not produce a valid request.
    #[error("{0}")]
    Invalid(String),
}

/// Inputs for rendering that do not come from the notification itself.
#[derive(Clone, Copy, Debug)]
pub struct RenderContext<'a> {
    /// The tenant's templates.
    pub templates: &'a NotificationTemplates,
    /// The server's external URL, without a trailing slash.
    pub external_url: &'a str,
    /// The acknowledgement link; empty if there is none.
    pub acknowledge_url: &'a str,
    /// The time of the attempt.
    pub now: TimestampMs,
}

/// Renders a delivery for an integration.
pub fn render(
    integration: &Integration,
    delivery: &Delivery,
    context: RenderContext<'_>,
) -> Result<NotificationPayload, PayloadError> {
    let Some(first) = delivery.notifications.first() else {
        return Err(PayloadError::Invalid("the notification is empty".to_owned()));
    };
    let data = template_data(delivery, context);
    let group_key = first.log_entry.group_key.as_str();
    let render =
        Renderer { context, data: &data, delivery, group_key, receipt: first.log_entry.receipt.as_deref() };
    let http = integration.http();
    let requests = match &integration.channel {
        Channel::Email(email) => {
            return Ok(NotificationPayload::Mail(Box::new(mail::render(email, &render)?)));
        }
        Channel::Webhook(webhook) => vec![webhook::render(webhook, &render)?],
        Channel::Slack(slack) => slack::render(slack, &render)?,
        Channel::PagerDuty(pagerduty) => vec![incidents::pagerduty(pagerduty, &render)?],
        Channel::Opsgenie(opsgenie) => incidents::opsgenie(opsgenie, &render)?,
        Channel::Teams(teams) => vec![chats::teams(teams, &render)?],
        Channel::TeamsV2(teams) => vec![chats::teams_v2(teams, &render)?],
        Channel::Telegram(telegram) => vec![chats::telegram(telegram, &render)?],
        Channel::Discord(discord) => vec![chats::discord(discord, &render)?],
        Channel::Unsupported(other) => {
            return Err(PayloadError::Invalid(format!("{}_configs is not supported", other.kind)));
        }
    };
    Ok(NotificationPayload::Http(
        requests.into_iter().map(|request| request.with_common_headers(&http, &delivery.id)).collect(),
    ))
}

/// Builds the template data. Combined notifications appear as one group with all their alerts.
fn template_data(delivery: &Delivery, context: RenderContext<'_>) -> TemplateData {
    let mut notifications = delivery.notifications.iter();
    let Some(first) = notifications.next() else {
        return TemplateData::default();
    };
    let mut data = TemplateData {
        receiver: delivery.target.receiver.clone(),
        alerts: first.alerts.iter().map(alert).collect(),
        notification_reason: first.reason.as_str().to_owned(),
        group_labels: first.group_labels.clone(),
        route_labels: first.route_labels.clone(),
        external_url: context.external_url.to_owned(),
        acknowledge_url: context.acknowledge_url.to_owned(),
    };
    for notification in notifications {
        data.alerts.extend(notification.alerts.iter().map(alert));
        data.group_labels.retain(|name, value| notification.group_labels.get(name) == Some(value));
        data.route_labels.retain(|name, value| notification.route_labels.get(name) == Some(value));
    }
    if delivery.notifications.len() > 1 {
        data.notification_reason = format!(
            "{} groups combined into one notification to limit the number of notifications",
            delivery.notifications.len()
        );
    }
    data
}

fn alert(reported: &ReportedAlert) -> TemplateAlert {
    TemplateAlert {
        labels: reported.labels.clone(),
        annotations: reported.annotations.clone(),
        starts_at: reported.starts_at,
        resolved_at: reported.resolved_at,
        generator_url: reported.generator_url.clone(),
    }
}

/// Expands the templates of a receiver for one delivery.
struct Renderer<'a> {
    context: RenderContext<'a>,
    data: &'a TemplateData,
    delivery: &'a Delivery,
    group_key: &'a str,
    /// The receipt from the first message of the group.
    receipt: Option<&'a str>,
}

impl Renderer<'_> {
    fn text(&self, field: &'static str, template: &str) -> Result<String, PayloadError> {
        if !template.contains("{{") {
            return Ok(template.to_owned());
        }
        let expanded = self.context.templates.expand_text(template, self.data, self.context.now);
        expanded.map_err(|source| PayloadError::Template { field, source })
    }

    fn html(&self, field: &'static str, template: &str) -> Result<String, PayloadError> {
        let expanded = self.context.templates.expand_html(template, self.data, self.context.now);
        expanded.map_err(|source| PayloadError::Template { field, source })
    }

    /// Expands a secret template. Errors reveal nothing of its content.
    fn secret(&self, field: &'static str, credential: &Credential) -> Result<Secret, PayloadError> {
        let text = self.text(field, credential.value.reveal()).map_err(|_| {
            PayloadError::Invalid(format!("cannot expand the template of secret field {field}"))
        })?;
        if text.trim().is_empty() {
            return Err(PayloadError::Invalid(format!("{field} cannot be empty")));
        }
        Ok(Secret::new(text.trim()))
    }

    /// Expands every string in a JSON value. Each result is parsed as YAML, so `{{ len .Alerts }}` becomes a
    /// number.
    fn json(
        &self,
        field: &'static str,
        value: &serde_json::Value,
    ) -> Result<serde_json::Value, PayloadError> {
        Ok(match value {
            serde_json::Value::String(template) => {
                let text = self.text(field, template)?;
                match yaml::parse(&text) {
                    Ok(None) => serde_json::Value::Null,
                    Ok(Some(node)) if !node.to_json().is_string() => node.to_json(),
                    _ => text.into(),
                }
            }
            serde_json::Value::Array(items) => {
                items.iter().map(|item| self.json(field, item)).collect::<Result<_, _>>()?
            }
            serde_json::Value::Object(entries) => {
                let entry = |(name, value): (&String, &serde_json::Value)| {
                    Ok((self.text(field, name)?, self.json(field, value)?))
                };
                serde_json::Value::Object(entries.iter().map(entry).collect::<Result<_, PayloadError>>()?)
            }
            other => other.clone(),
        })
    }

    /// The key that identifies the group's incident in an incident service.
    fn incident_key(&self) -> String {
        Sha256::digest(self.group_key.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl HttpRequest {
    fn post(url: Secret, body: &impl Serialize) -> Result<Self, PayloadError> {
        let body = to_go_json(body)
            .map_err(|error| PayloadError::Invalid(format!("cannot encode the request body: {error}")))?;
        Ok(Self {
            method: "POST",
            url,
            headers: Vec::new(),
            body: Secret::new(body + "\n"),
            timeout_ms: None,
        })
    }

    fn with_timeout(mut self, timeout_ms: i64) -> Self {
        self.timeout_ms = (timeout_ms > 0).then_some(timeout_ms);
        self
    }

    /// Adds the headers common to all requests. The idempotency key lets a receiver detect duplicates.
    fn with_common_headers(mut self, http: &HttpClientConfig, id: &str) -> Self {
        let mut add = |name: &str, value: Secret| self.headers.push((name.to_owned(), value));
        add("Content-Type", Secret::new("application/json"));
        add("Idempotency-Key", Secret::new(id));
        if let Some(basic_auth) = &http.basic_auth {
            let user = format!("{}:{}", basic_auth.username, basic_auth.password.value.reveal());
            add("Authorization", Secret::new(format!("Basic {}", BASE64_STANDARD.encode(user))));
        }
        if let Some((scheme, credentials)) = &http.authorization {
            add("Authorization", Secret::new(format!("{scheme} {}", credentials.value.reveal())));
        }
        for (name, values) in &http.headers {
            values.iter().for_each(|value| add(name, value.clone()));
        }
        self
    }
}

/// Truncates a string to `characters_max` characters, ending in `…` if it was longer.
fn truncate(text: String, characters_max: usize) -> String {
    if text.chars().count() <= characters_max {
        return text;
    }
    text.chars().take(characters_max - 1).chain(['…']).collect()
}

/// Collects the pairs with non-empty values into a JSON map.
fn non_empty_fields<const N: usize>(
    pairs: [(&'static str, String); N],
) -> BTreeMap<&'static str, serde_json::Value> {
    pairs.into_iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name, text.into())).collect()
}
