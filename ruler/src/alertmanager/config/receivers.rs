//! Configuration of receivers and their integrations.
//!
//! The string fields of a channel are templates unless their documentation says otherwise.

use super::super::yaml::{Decoder, Key};
use super::common::{Credential, HttpClient};
use super::global::Global;
use super::others::{self, Other};
use crate::yaml::Node;

mod chats;
mod email;
mod incidents;
mod slack;
mod webhook;

pub use chats::{Discord, Teams, TeamsV2, Telegram};
pub use email::{Email, Threading};
pub use incidents::{Opsgenie, PagerDuty, Responder};
pub use slack::{Slack, SlackAction, SlackConfirm, SlackField};
pub use webhook::Webhook;

/// A named notification receiver with its integrations.
#[derive(Clone, Debug, Default)]
pub struct Receiver {
    /// The name that routes refer to.
    pub name: String,
    /// The integrations. Each one gets every notification.
    pub integrations: Vec<Integration>,
}

/// One integration of a receiver, such as an entry of `webhook_configs`.
#[derive(Clone, Debug)]
pub struct Integration {
    /// The index among the receiver's integrations of the same type.
    pub index: usize,
    /// Whether to notify about resolved alerts.
    pub send_resolved: bool,
    /// HTTP client settings; `None` until [`Integration::inherit`] applies the default.
    http: Option<HttpClient>,
    /// The integration type and its settings.
    pub channel: Channel,
}

/// The type of an integration, with its settings.
#[derive(Clone, Debug)]
pub enum Channel {
    /// A generic webhook.
    Webhook(Webhook),
    /// Email.
    Email(Email),
    /// Slack.
    Slack(Slack),
    /// PagerDuty.
    PagerDuty(PagerDuty),
    /// Opsgenie.
    Opsgenie(Opsgenie),
    /// Microsoft Teams through a connector.
    Teams(Teams),
    /// Microsoft Teams through a workflow.
    TeamsV2(TeamsV2),
    /// Telegram.
    Telegram(Telegram),
    /// Discord.
    Discord(Discord),
    /// A type that Saturn does not support.
    Other(Other),
}

impl Channel {
    /// The integration type: the part of the key before `_configs`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Webhook(_) => "webhook",
            Self::Email(_) => "email",
            Self::Slack(_) => "slack",
            Self::PagerDuty(_) => "pagerduty",
            Self::Opsgenie(_) => "opsgenie",
            Self::Teams(_) => "msteams",
            Self::TeamsV2(_) => "msteamsv2",
            Self::Telegram(_) => "telegram",
            Self::Discord(_) => "discord",
            Self::Other(other) => other.kind,
        }
    }
}

/// Settings common to all integration types.
pub(super) struct Shared {
    pub(super) send_resolved: bool,
    pub(super) http: Option<HttpClient>,
}

impl Shared {
    /// Decodes a key that is not specific to the integration type.
    pub(super) fn read(&mut self, decoder: &mut Decoder, key: &str, value: &Node) -> Result<Key, String> {
        match key {
            "send_resolved" => self.send_resolved = decoder.bool(value),
            "http_config" if value.is_null() => {}
            "http_config" => self.http = Some(HttpClient::decode(decoder, value)?),
            _ => return Ok(Key::Unknown),
        }
        Ok(Key::Read)
    }
}

type DecodeChannel = fn(&mut Decoder, &Node, &mut Shared) -> Result<Channel, String>;

impl Receiver {
    pub(super) fn decode(decoder: &mut Decoder, node: &Node) -> Result<Self, String> {
        let mut receiver = Self::default();
        let complete = decoder.fields(node, "config.plain", |decoder, key, value| {
            let (send_resolved, decode): (bool, DecodeChannel) = match key {
                "name" => {
                    receiver.name = decoder.text(value);
                    return Ok(Key::Read);
                }
                "webhook_configs" => (true, Webhook::decode),
                "email_configs" => (false, Email::decode),
                "slack_configs" => (false, Slack::decode),
                "pagerduty_configs" => (true, PagerDuty::decode),
                "opsgenie_configs" => (true, Opsgenie::decode),
                "msteams_configs" => (true, Teams::decode),
                "msteamsv2_configs" => (true, TeamsV2::decode),
                "telegram_configs" => (true, Telegram::decode),
                "discord_configs" => (true, Discord::decode),
                _ => {
                    let Some(other) = others::find(key) else {
                        return Ok(Key::Unknown);
                    };
                    let new = decoder.list(value, key, |decoder, item| other.decode(decoder, item))?;
                    receiver.integrations.extend(new.into_iter().map(Integration::other));
                    return Ok(Key::Read);
                }
            };
            let mut index = 0;
            let new = decoder.list(value, key, |decoder, item| {
                if item.is_null() {
                    return Err(format!("missing {} config", key.trim_end_matches("_configs")));
                }
                let mut shared = Shared { send_resolved, http: None };
                let channel = decode(decoder, item, &mut shared)?;
                index += 1;
                Ok(Integration {
                    index: index - 1,
                    send_resolved: shared.send_resolved,
                    http: shared.http,
                    channel,
                })
            })?;
            receiver.integrations.extend(new);
            Ok(Key::Read)
        })?;
        if complete && receiver.name.is_empty() {
            return Err("missing name in receiver".to_owned());
        }
        Ok(receiver)
    }
}

impl Integration {
    fn other(other: Other) -> Self {
        Self { index: 0, send_resolved: true, http: None, channel: Channel::Other(other) }
    }

    /// The HTTP client settings.
    pub fn http(&self) -> HttpClient {
        self.http.clone().unwrap_or_default()
    }

    /// Fills in unset values from the `global` section.
    pub(super) fn inherit(&mut self, global: &Global) -> Result<(), String> {
        match &mut self.channel {
            Channel::Email(email) => email.inherit(global)?,
            Channel::Slack(slack) => slack.inherit(global, &mut self.http)?,
            Channel::PagerDuty(pagerduty) => or_text(&mut pagerduty.url, &global.pagerduty_url),
            Channel::Opsgenie(opsgenie) => opsgenie.inherit(global)?,
            Channel::Telegram(telegram) => telegram.inherit(global)?,
            Channel::Other(other) => other.check_global(global)?,
            Channel::Webhook(_) | Channel::Teams(_) | Channel::TeamsV2(_) | Channel::Discord(_) => {}
        }
        self.http.get_or_insert_with(|| global.http.clone());
        Ok(())
    }
}

/// Sets `text` to `default` if it is empty.
pub(super) fn or_text(text: &mut String, default: &str) {
    if text.is_empty() {
        default.clone_into(text);
    }
}

/// Checks that exactly one of the webhook URL and its file is set.
fn check_webhook(address: &Credential, name: &str) -> Result<(), String> {
    if !address.is_set() {
        return Err(format!("one of {name} or {name}_file must be configured"));
    }
    address.check(name)
}
