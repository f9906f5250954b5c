//! Receiver settings for Microsoft Teams, Telegram and Discord.

use super::super::common::Credential;
use super::super::global::GlobalConfig;
use super::{Channel, CommonSettings, Decoder, KeyStatus, Node, check_required, default_if_empty};

/// Settings for Microsoft Teams with a connector (`msteams_configs`).
#[derive(Clone, Debug)]
pub struct Teams {
    /// The connector URL.
    pub webhook_url: Credential,
    /// The message title.
    pub title: String,
    /// The summary shown in message lists.
    pub summary: String,
    /// The message body.
    pub text: String,
}

impl Teams {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let mut teams = Self {
            webhook_url: Credential::default(),
            title: r#"{{ template "msteams.default.title" . }}"#.to_owned(),
            summary: r#"{{ template "msteams.default.summary" . }}"#.to_owned(),
            text: r#"{{ template "msteams.default.text" . }}"#.to_owned(),
        };
        let complete = decoder.fields(node, "msteams.plain", |decoder, key, value| {
            match key {
                "webhook_url" => teams.webhook_url.value = decoder.secret_url(value)?,
                "webhook_url_file" => teams.webhook_url.file = decoder.file(key, value),
                "title" => teams.title = decoder.string(value),
                "summary" => teams.summary = decoder.string(value),
                "text" => teams.text = decoder.string(value),
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete {
            check_required(&teams.webhook_url, "webhook_url")?;
        }
        Ok(Channel::Teams(teams))
    }
}

/// Settings for Microsoft Teams with a workflow (`msteamsv2_configs`).
#[derive(Clone, Debug)]
pub struct TeamsV2 {
    /// The workflow URL.
    pub webhook_url: Credential,
    /// The message title.
    pub title: String,
    /// The message body.
    pub text: String,
}

impl TeamsV2 {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let mut teams = Self {
            webhook_url: Credential::default(),
            title: r#"{{ template "msteamsv2.default.title" . }}"#.to_owned(),
            text: r#"{{ template "msteamsv2.default.text" . }}"#.to_owned(),
        };
        let complete = decoder.fields(node, "msteamsv2.plain", |decoder, key, value| {
            match key {
                "webhook_url" => teams.webhook_url.value = decoder.secret_url(value)?,
                "webhook_url_file" => teams.webhook_url.file = decoder.file(key, value),
                "title" => teams.title = decoder.string(value),
                "text" => teams.text = decoder.string(value),
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete {
            check_required(&teams.webhook_url, "webhook_url")?;
        }
        Ok(Channel::TeamsV2(teams))
    }
}

/// Settings for Telegram (`telegram_configs`).
#[derive(Clone, Debug)]
pub struct Telegram {
    /// The API URL. Not a template.
    pub api_url: String,
    /// The bot token.
    pub bot_token: Credential,
    /// The chat ID.
    pub chat_id: i64,
    /// The ID of a thread in the chat; 0 for none.
    pub message_thread_id: i64,
    /// The message body.
    pub message: String,
    /// Whether the message is delivered silently.
    pub disable_notifications: bool,
    /// `HTML`, `Markdown`, `MarkdownV2` or empty.
    pub parse_mode: String,
    /// Request timeout; 0 means that only the notification's deadline applies.
    pub timeout_ms: i64,
}

impl Telegram {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let mut telegram = Self {
            api_url: String::new(),
            bot_token: Credential::default(),
            chat_id: 0,
            message_thread_id: 0,
            message: r#"{{ template "telegram.default.message" . }}"#.to_owned(),
            disable_notifications: false,
            parse_mode: "HTML".to_owned(),
            timeout_ms: 0,
        };
        let mut chat_id_file = String::new();
        let complete = decoder.fields(node, "telegram.plain", |decoder, key, value| {
            match key {
                "api_url" => telegram.api_url = decoder.url(value)?,
                "bot_token" => telegram.bot_token.value = decoder.secret(value),
                "bot_token_file" => telegram.bot_token.file = decoder.file(key, value),
                "chat_id" => telegram.chat_id = decoder.int(value, "int64"),
                "chat_id_file" => chat_id_file = decoder.file(key, value),
                "message_thread_id" => telegram.message_thread_id = decoder.int(value, "int"),
                "message" => telegram.message = decoder.string(value),
                "disable_notifications" => telegram.disable_notifications = decoder.bool(value),
                "parse_mode" => telegram.parse_mode = decoder.string(value),
                "timeout" => telegram.timeout_ms = decoder.timeout_ms(value),
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete {
            telegram.check(&chat_id_file)?;
        }
        Ok(Channel::Telegram(telegram))
    }

    fn check(&self, chat_id_file: &str) -> Result<(), String> {
        self.bot_token.check("bot_token")?;
        match (self.chat_id, chat_id_file) {
            (0, "") => return Err("missing chat_id or chat_id_file on telegram_config".to_owned()),
            (0, _) | (_, "") => {}
            _ => return Err("at most one of chat_id & chat_id_file must be configured".to_owned()),
        }
        if ["", "Markdown", "MarkdownV2", "HTML"].contains(&self.parse_mode.as_str()) {
            return Ok(());
        }
        let text =
            "unknown parse_mode on telegram_config, must be Markdown, MarkdownV2, HTML or empty string";
        Err(text.to_owned())
    }

    pub(super) fn inherit(&mut self, global: &GlobalConfig) -> Result<(), String> {
        default_if_empty(&mut self.api_url, &global.telegram_api_url);
        self.bot_token
            .require(&global.telegram_bot_token, "missing bot_token or bot_token_file on telegram_config")
    }
}

/// Settings for Discord (`discord_configs`).
#[derive(Clone, Debug)]
pub struct Discord {
    /// The webhook URL.
    pub webhook_url: Credential,
    /// Message content outside the embed.
    pub content: String,
    /// The embed title.
    pub title: String,
    /// The embed description.
    pub message: String,
    /// The sender's display name. Not a template.
    pub username: String,
    /// The URL of the sender's avatar. Not a template.
    pub avatar_url: String,
}

impl Discord {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let mut discord = Self {
            webhook_url: Credential::default(),
            content: String::new(),
            title: r#"{{ template "discord.default.title" . }}"#.to_owned(),
            message: r#"{{ template "discord.default.message" . }}"#.to_owned(),
            username: String::new(),
            avatar_url: String::new(),
        };
        let complete = decoder.fields(node, "discord.plain", |decoder, key, value| {
            match key {
                "webhook_url" => discord.webhook_url.value = decoder.secret_url(value)?,
                "webhook_url_file" => discord.webhook_url.file = decoder.file(key, value),
                "content" => discord.content = decoder.string(value),
                "title" => discord.title = decoder.string(value),
                "message" => discord.message = decoder.string(value),
                "username" => discord.username = decoder.string(value),
                "avatar_url" => discord.avatar_url = decoder.string(value),
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete {
            check_required(&discord.webhook_url, "webhook_url")?;
        }
        Ok(Channel::Discord(discord))
    }
}
