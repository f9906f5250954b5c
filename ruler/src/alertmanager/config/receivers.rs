//! Configuration of receivers and their integrations.
//!
//! The string fields of a channel are templates unless their documentation says otherwise.

use super::super::yaml::{Decoder, KeyStatus};
use super::common::{Credential, HttpClientConfig};
use super::global::GlobalConfig;
use super::unsupported::{self, UnsupportedChannel};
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
    http: Option<HttpClientConfig>,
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
    Unsupported(UnsupportedChannel),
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
            Self::Unsupported(other) => other.kind,
        }
    }
}

/// Settings common to all integration types.
pub(super) struct CommonSettings {
    pub(super) send_resolved: bool,
    pub(super) http: Option<HttpClientConfig>,
}

impl CommonSettings {
    /// Decodes a key that is not specific to the integration type.
    pub(super) fn decode_field(
        &mut self,
        decoder: &mut Decoder,
        key: &str,
        value: &Node,
    ) -> Result<KeyStatus, String> {
        match key {
            "send_resolved" => self.send_resolved = decoder.bool(value),
            "http_config" if value.is_null() => {}
            "http_config" => self.http = Some(HttpClientConfig::decode(decoder, value)?),
            _ => return Ok(KeyStatus::Unknown),
        }
        Ok(KeyStatus::Decoded)
    }
}

type DecodeChannel = fn(&mut Decoder, &Node, &mut CommonSettings) -> Result<Channel, String>;

impl Receiver {
    pub(super) fn decode(decoder: &mut Decoder, node: &Node) -> Result<Self, String> {
        let mut receiver = Self::default();
        let complete = decoder.fields(node, "config.plain", |decoder, key, value| {
            let (send_resolved, decode): (bool, DecodeChannel) = match key {
                "name" => {
                    receiver.name = decoder.string(value);
                    return Ok(KeyStatus::Decoded);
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
                    let Some(other) = unsupported::find(key) else {
                        return Ok(KeyStatus::Unknown);
                    };
                    let new = decoder.list(value, key, |decoder, item| other.decode(decoder, item))?;
                    receiver.integrations.extend(new.into_iter().map(Integration::unsupported));
                    return Ok(KeyStatus::Decoded);
                }
            };
            let mut index = 0;
            let new = decoder.list(value, key, |decoder, item| {
                if item.is_null() {
                    return Err(format!("missing {} config", key.trim_end_matches("_configs")));
                }
                let mut common = CommonSettings { send_resolved, http: None };
                let channel = decode(decoder, item, &mut common)?;
                index += 1;
                Ok(Integration {
                    index: index - 1,
                    send_resolved: common.send_resolved,
                    http: common.http,
                    channel,
                })
            })?;
            receiver.integrations.extend(new);
            Ok(KeyStatus::Decoded)
        })?;
        if complete && receiver.name.is_empty() {
            return Err("missing name in receiver".to_owned());
        }
        Ok(receiver)
    }
}

impl Integration {
    fn unsupported(other: UnsupportedChannel) -> Self {
        Self { index: 0, send_resolved: true, http: None, channel: Channel::Unsupported(other) }
    }

    /// The HTTP client settings.
    pub fn http(&self) -> HttpClientConfig {
        self.http.clone().unwrap_or_default()
    }

    /// Fills in unset values from the `global` section.
    pub(super) fn inherit(&mut self, global: &GlobalConfig) -> Result<(), String> {
        match &mut self.channel {
            Channel::Email(email) => email.inherit(global)?,
            Channel::Slack(slack) => slack.inherit(global, &mut self.http)?,
            Channel::PagerDuty(pagerduty) => default_if_empty(&mut pagerduty.url, &global.pagerduty_url),
            Channel::Opsgenie(opsgenie) => opsgenie.inherit(global)?,
            Channel::Telegram(telegram) => telegram.inherit(global)?,
            Channel::Unsupported(other) => other.check_global(global)?,
            Channel::Webhook(_) | Channel::Teams(_) | Channel::TeamsV2(_) | Channel::Discord(_) => {}
        }
        self.http.get_or_insert_with(|| global.http.clone());
        Ok(())
    }
}

/// Sets `text` to `default` if it is empty.
pub(super) fn default_if_empty(text: &mut String, default: &str) {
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
