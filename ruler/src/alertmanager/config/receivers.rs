//! Receivers, and the ways to reach them.
//!
//! Texts of a channel are templates unless their field says otherwise.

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

/// Somebody who can be notified, in one or more ways.
#[derive(Clone, Debug, Default)]
pub struct Receiver {
    /// The name that routes use.
    pub name: String,
    /// The ways; each gets every notification.
    pub integrations: Vec<Integration>,
}

/// One way to reach a receiver.
#[derive(Clone, Debug)]
pub struct Integration {
    /// Its place among those of the same kind.
    pub index: usize,
    /// Whether it is told that alerts are over.
    pub send_resolved: bool,
    /// How to make HTTP requests; `None` until [`Integration::inherit`] brings the default.
    http: Option<HttpClient>,
    /// The kind, with its settings.
    pub channel: Channel,
}

/// The kinds of ways, with their settings.
#[derive(Clone, Debug)]
pub enum Channel {
    /// Any HTTP server.
    Webhook(Webhook),
    /// Mail.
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
    /// One that Saturn does not deliver to.
    Other(Other),
}

impl Channel {
    /// The word before `_configs`.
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

/// What all kinds have.
pub(super) struct Shared {
    pub(super) send_resolved: bool,
    pub(super) http: Option<HttpClient>,
}

impl Shared {
    /// Reads a key that its kind does not know.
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

    /// How to make HTTP requests.
    pub fn http(&self) -> HttpClient {
        self.http.clone().unwrap_or_default()
    }

    /// Takes what is missing from the section `global`.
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

/// Takes the default if there is no text.
pub(super) fn or_text(text: &mut String, default: &str) {
    if text.is_empty() {
        default.clone_into(text);
    }
}

/// Checks the address of a webhook, which must be there.
fn check_webhook(address: &Credential, name: &str) -> Result<(), String> {
    if !address.is_set() {
        return Err(format!("one of {name} or {name}_file must be configured"));
    }
    address.check(name)
}
