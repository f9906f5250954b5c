//! Receiver settings for Pushover, Webex and WeChat.

use std::ops::RangeInclusive;

use super::super::common::Credential;
use super::super::global::GlobalConfig;
use super::{
    Channel, CommonSettings, Decoder, KeyStatus, Node, TemplateFields, call_template, check_required,
    default_if_empty,
};

/// Settings for Pushover (`pushover_configs`).
#[derive(Clone, Debug, Default)]
pub struct Pushover {
    pub(crate) user_key: Credential,
    pub(crate) token: Credential,
    pub(crate) message: String,
    pub(crate) fields: TemplateFields,
    /// How often and for how long Pushover repeats an emergency message.
    pub(crate) retry_seconds: i64,
    pub(crate) expire_seconds: i64,
    pub(crate) ttl_seconds: i64,
    pub(crate) html: bool,
    pub(crate) monospace: bool,
}

impl Pushover {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let mut pushover = Self {
            message: call_template("pushover.default.message"),
            fields: TemplateFields::new(&["url_title", "device", "sound"])
                .with("title", call_template("pushover.default.title"))
                .with("url", call_template("pushover.default.url"))
                .with("priority", r#"{{ if eq .Status "firing" }}2{{ else }}0{{ end }}"#),
            retry_seconds: 60,
            expire_seconds: 3600,
            ..Self::default()
        };
        let complete = decoder.fields(node, "pushover.plain", |decoder, key, value| {
            match key {
                "user_key" => pushover.user_key.value = decoder.secret(value),
                "user_key_file" => pushover.user_key.file = decoder.file(key, value),
                "token" => pushover.token.value = decoder.secret(value),
                "token_file" => pushover.token.file = decoder.file(key, value),
                "message" => pushover.message = decoder.string(value),
                "retry" => pushover.retry_seconds = seconds_within(decoder, value, 30..=i64::MAX),
                "expire" => pushover.expire_seconds = seconds_within(decoder, value, 0..=10_800),
                "ttl" => pushover.ttl_seconds = decoder.timeout_ms(value) / 1000,
                "html" => pushover.html = decoder.bool(value),
                "monospace" => pushover.monospace = decoder.bool(value),
                _ if pushover.fields.decode(decoder, key, value) => {}
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete {
            check_required(&pushover.user_key, "user_key")?;
            check_required(&pushover.token, "token")?;
        }
        if pushover.html && pushover.monospace {
            return Err("at most one of monospace & html must be configured".to_owned());
        }
        Ok(Channel::Pushover(pushover))
    }
}

/// Reads a duration. Pushover would reject every message if it were out of range.
fn seconds_within(decoder: &mut Decoder, node: &Node, range: RangeInclusive<i64>) -> i64 {
    let seconds = decoder.timeout_ms(node) / 1000;
    let allowed = seconds.clamp(*range.start(), *range.end());
    if allowed != seconds {
        decoder.warn(node, &format!("is beyond Pushover's limit, so {allowed}s is used"));
    }
    allowed
}

/// Settings for Webex (`webex_configs`).
#[derive(Clone, Debug, Default)]
pub struct Webex {
    pub(crate) api_url: String,
    pub(crate) room_id: String,
    pub(crate) message: String,
}

impl Webex {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let mut webex = Self { message: call_template("webex.default.message"), ..Self::default() };
        let complete = decoder.fields(node, "webex.plain", |decoder, key, value| {
            match key {
                "api_url" => webex.api_url = decoder.url(value)?,
                "room_id" => webex.room_id = decoder.string(value),
                "message" => webex.message = decoder.string(value),
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete && webex.room_id.is_empty() {
            return Err("missing room_id on webex_config".to_owned());
        }
        if complete && common.http.as_ref().is_none_or(|http| http.authorization.is_none()) {
            return Err("missing webex_configs.http_config.authorization".to_owned());
        }
        Ok(Channel::Webex(webex))
    }
}

/// Settings for WeChat Work (`wechat_configs`).
#[derive(Clone, Debug, Default)]
pub struct WeChat {
    pub(crate) api_url: String,
    pub(crate) api_secret: Credential,
    pub(crate) corp_id: String,
    pub(crate) recipients: TemplateFields,
    pub(crate) message: String,
    pub(crate) is_markdown: bool,
}

impl WeChat {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let mut wechat = Self { message: call_template("wechat.default.message"), ..Self::default() };
        for key in ["to_user", "to_party", "to_tag", "agent_id"] {
            wechat.recipients = wechat.recipients.with(key, call_template(&format!("wechat.default.{key}")));
        }
        decoder.fields(node, "wechat.plain", |decoder, key, value| {
            match key {
                "api_url" => wechat.api_url = decoder.url(value)?,
                "api_secret" => wechat.api_secret.value = decoder.secret(value),
                "api_secret_file" => wechat.api_secret.file = decoder.file(key, value),
                "corp_id" => wechat.corp_id = decoder.string(value),
                "message" => wechat.message = decoder.string(value),
                "message_type" => match decoder.string(value).as_str() {
                    "" | "text" => {}
                    "markdown" => wechat.is_markdown = true,
                    other => {
                        return Err(format!("invalid message_type {other:?}: expected text or markdown"));
                    }
                },
                _ if wechat.recipients.decode(decoder, key, value) => {}
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        wechat.api_secret.check("api_secret")?;
        Ok(Channel::WeChat(wechat))
    }

    pub(super) fn inherit(&mut self, global: &GlobalConfig) -> Result<(), String> {
        default_if_empty(&mut self.api_url, &global.wechat_api_url);
        default_if_empty(&mut self.corp_id, &global.wechat_api_corp_id);
        self.api_secret.require(
            &global.wechat_api_secret,
            "no global Wechat Api Secret set either inline or in a file",
        )?;
        if self.corp_id.is_empty() { Err("no global Wechat CorpID set".to_owned()) } else { Ok(()) }
    }
}
