//! Renders notifications as HTTP requests or emails, and classifies the receivers' responses.
//!
//! Rendering is a pure function of a committed delivery, so it gives the same result on every node. Secrets
//! appear in the requests, but never in errors or `Debug` output.

use std::collections::BTreeMap;

use saturn_model::TimestampMs;
use saturn_model::work::OverWork;
use sha2::{Digest, Sha256};

use super::config::{Channel, Credential, Integration, Secret, SigV4, TemplateFields};
use super::state::{Delivery, GroupNotification, NotificationTarget, ReportedAlert};
use super::yaml::{self, TypedNode as _};
use crate::template::{NotificationTemplates, TemplateAlert, TemplateData, TemplateError};

mod attachments;
mod body;
mod chats;
mod incidents;
mod jira;
mod mail;
mod markup;
mod messengers;
mod request;
mod responses;
mod slack;
mod sns;
mod webhook;

use body::Body;
pub use jira::JiraIssue;
pub use mail::Mail;
use markup::{Limit, Markup};
use request::join_url;
pub use request::{HttpRequest, encode_form};
pub use responses::{ReceiverResponse, SendError};

/// A rendered notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotificationPayload {
    /// HTTP requests to send in order, stopping at the first failure.
    Http(Vec<HttpRequest>),
    /// An email.
    Mail(Box<Mail>),
    /// A Jira issue to create or update.
    Jira(Box<JiraIssue>),
    /// Messages for WeChat.
    WeChat {
        /// The request for an access token.
        token: HttpRequest,
        /// The requests that need the token in their query string.
        messages: Vec<HttpRequest>,
    },
    /// Messages for Amazon SNS.
    Sns {
        /// The identity that must sign them.
        identity: SigV4,
        /// The unsigned requests.
        messages: Vec<HttpRequest>,
    },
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
    /// The template of a key, an address or a recipient yields none.
    #[error("the template of {0} yields no valid value for these alerts")]
    NoDestination(&'static str),
}

impl From<OverWork> for PayloadError {
    fn from(error: OverWork) -> Self {
        Self::Invalid(error.to_string())
    }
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
    /// The link to the alerts in the web UI; empty if there is none.
    pub page_url: &'a str,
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
    let data = template_data(&delivery.target, &delivery.notifications, context);
    let group_key = first.log_entry.group_key.as_str();
    let render =
        Renderer { context, data: &data, delivery, group_key, receipt: first.log_entry.receipt.as_deref() };
    let requests = match &integration.channel {
        Channel::Email(email) => {
            return Ok(NotificationPayload::Mail(Box::new(mail::render(email, &render)?)));
        }
        Channel::Webhook(webhook) => vec![webhook::render(webhook, &render)?],
        Channel::Slack(slack) => slack::render(slack, &render)?,
        Channel::PagerDuty(pagerduty) => vec![incidents::pagerduty(pagerduty, &render)?],
        Channel::Opsgenie(opsgenie) => incidents::opsgenie(opsgenie, &render)?,
        Channel::VictorOps(victorops) => vec![incidents::victorops(victorops, &render)?],
        Channel::IncidentIo(source) => webhook::incident_io(source, &render)?,
        Channel::Teams(teams) => chats::teams(teams, &render)?,
        Channel::TeamsV2(teams) => chats::teams_v2(teams, &render)?,
        Channel::Telegram(telegram) => chats::telegram(telegram, &render)?,
        Channel::Discord(discord) => chats::discord(discord, &render)?,
        Channel::Mattermost(mattermost) => attachments::mattermost(mattermost, &render)?,
        Channel::RocketChat(rocket) => attachments::rocket_chat(rocket, &render)?,
        Channel::Pushover(pushover) => messengers::pushover(pushover, &render)?,
        Channel::Webex(webex) => messengers::webex(webex, &render)?,
        Channel::WeChat(wechat) => return messengers::wechat(wechat, &render),
        Channel::Sns(sns) => return sns::render(sns, &render),
        Channel::Jira(jira) => return Ok(NotificationPayload::Jira(Box::new(jira::render(jira, &render)?))),
    };
    // The key lets a receiver detect duplicates, so each request has its own.
    let with_key = |(index, request): (usize, HttpRequest)| {
        let suffix = if index == 0 { String::new() } else { format!("-{index}") };
        request.with_header("Idempotency-Key", format!("{}{suffix}", delivery.id))
    };
    Ok(NotificationPayload::Http(requests.into_iter().enumerate().map(with_key).collect()))
}

/// Builds the template data. Combined notifications appear as one group with all their alerts.
fn template_data(
    target: &NotificationTarget,
    groups: &[GroupNotification],
    context: RenderContext<'_>,
) -> TemplateData {
    let mut notifications = groups.iter();
    let Some(first) = notifications.next() else {
        return TemplateData::default();
    };
    let mut data = TemplateData {
        receiver: target.receiver.clone(),
        alerts: first.alerts.iter().map(alert).collect(),
        notification_reason: first.reason.as_str().to_owned(),
        group_labels: first.group_labels.clone(),
        route_labels: first.route_labels.clone(),
        external_url: context.external_url.to_owned(),
        acknowledge_url: context.acknowledge_url.to_owned(),
        page_url: context.page_url.to_owned(),
    };
    for notification in notifications {
        data.alerts.extend(notification.alerts.iter().map(alert));
        data.group_labels.retain(|name, value| notification.group_labels.get(name) == Some(value));
        data.route_labels.retain(|name, value| notification.route_labels.get(name) == Some(value));
    }
    if groups.len() > 1 {
        data.notification_reason = format!(
            "{} groups combined into one notification to limit the number of notifications",
            groups.len()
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

    /// Expands a group of templates, and omits the empty results.
    fn fields(&self, fields: &TemplateFields) -> Result<BTreeMap<&'static str, String>, PayloadError> {
        let expanded = fields.iter().map(|(field, template)| Ok((field, self.text(field, template)?)));
        expanded.filter(|field| !matches!(field, Ok((_, text)) if text.is_empty())).collect()
    }

    /// Expands a template whose result must not be empty.
    fn destination(&self, field: &'static str, template: &str) -> Result<String, PayloadError> {
        match self.text(field, template)?.trim() {
            "" if template.contains("{{") => Err(PayloadError::NoDestination(field)),
            "" => Err(PayloadError::Invalid(format!("{field} cannot be empty"))),
            text => Ok(text.to_owned()),
        }
    }

    /// Expands a secret template. Errors reveal nothing of its content.
    fn secret(&self, field: &'static str, credential: &Credential) -> Result<Secret, PayloadError> {
        self.destination(field, credential.value.reveal()).map(Secret::new).map_err(|error| match error {
            PayloadError::Template { .. } => {
                PayloadError::Invalid(format!("cannot expand the template of secret field {field}"))
            }
            other => other,
        })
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
        hex::encode(Sha256::digest(self.group_key.as_bytes()))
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
