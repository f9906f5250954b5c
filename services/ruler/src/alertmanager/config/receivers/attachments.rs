//! Receiver settings for Mattermost and Rocket.Chat, whose messages have Slack-style attachments.

use super::super::common::Credential;
use super::super::global::GlobalConfig;
use super::{
    Channel, CommonSettings, Decoder, KeyStatus, Node, SlackField, TemplateFields, call_template,
    default_if_empty,
};

const MATTERMOST_ATTACHMENT_KEYS: [&str; 12] = [
    "fallback",
    "color",
    "pretext",
    "author_name",
    "author_link",
    "author_icon",
    "title",
    "title_link",
    "thumb_url",
    "footer",
    "footer_icon",
    "image_url",
];

/// An attachment of a message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attachment {
    pub(crate) text: String,
    pub(crate) properties: TemplateFields,
    /// The cells of the attachment's table.
    pub(crate) fields: Vec<SlackField>,
}

impl Attachment {
    fn decode_field(
        &mut self,
        decoder: &mut Decoder,
        key: &str,
        value: &Node,
        service: &str,
    ) -> Result<KeyStatus, String> {
        match key {
            "text" => self.text = decoder.string(value),
            "fields" => {
                self.fields =
                    decoder.list(value, key, |decoder, item| SlackField::decode(decoder, item, service))?
            }
            _ if self.properties.decode(decoder, key, value) => {}
            _ => return Ok(KeyStatus::Unknown),
        }
        Ok(KeyStatus::Decoded)
    }
}

/// Settings for Mattermost (`mattermost_configs`).
#[derive(Clone, Debug, Default)]
pub struct Mattermost {
    pub(crate) webhook_url: Credential,
    pub(crate) fields: TemplateFields,
    /// The only attachment, unless `attachments` has some. Its text then becomes that of the message.
    pub(crate) main: Attachment,
    pub(crate) attachments: Vec<Attachment>,
    pub(crate) card: String,
    pub(crate) priority: String,
    pub(crate) requested_ack: bool,
    pub(crate) persistent_notifications: bool,
}

impl Mattermost {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let default = |name: &str| call_template(&format!("mattermost.default.{name}"));
        let properties = TemplateFields::new(&MATTERMOST_ATTACHMENT_KEYS)
            .with("color", default("color"))
            .with("title", default("title"))
            .with("title_link", default("titlelink"))
            .with("fallback", default("fallback"));
        let mut mattermost = Self {
            fields: TemplateFields::new(&["channel", "icon_url", "icon_emoji", "type"])
                .with("username", default("username")),
            main: Attachment { text: default("text"), properties, fields: Vec::new() },
            ..Self::default()
        };
        decoder.fields(node, "mattermost.plain", |decoder, key, value| {
            match key {
                "webhook_url" => mattermost.webhook_url.value = decoder.secret_url(value)?,
                "webhook_url_file" => mattermost.webhook_url.file = decoder.file(key, value),
                "attachments" => {
                    mattermost.attachments = decoder.list(value, key, Self::decode_attachment)?
                }
                "props" | "priority" => mattermost.decode_section(decoder, key, value)?,
                _ if mattermost.fields.decode(decoder, key, value) => {}
                _ if common.decode_field(decoder, key, value)? == KeyStatus::Decoded => {}
                _ => return mattermost.main.decode_field(decoder, key, value, "Mattermost"),
            }
            Ok(KeyStatus::Decoded)
        })?;
        mattermost.webhook_url.check("webhook_url")?;
        Ok(Channel::Mattermost(mattermost))
    }

    fn decode_attachment(decoder: &mut Decoder, node: &Node) -> Result<Attachment, String> {
        let mut attachment = Attachment {
            properties: TemplateFields::new(&MATTERMOST_ATTACHMENT_KEYS),
            ..Attachment::default()
        };
        decoder.fields(node, "mattermost.MattermostAttachment", |decoder, key, value| {
            attachment.decode_field(decoder, key, value, "Mattermost")
        })?;
        Ok(attachment)
    }

    fn decode_section(&mut self, decoder: &mut Decoder, section: &str, node: &Node) -> Result<(), String> {
        decoder.fields(node, section, |decoder, key, value| {
            match (section, key) {
                ("props", "card") => self.card = decoder.string(value),
                ("priority", "priority") => self.priority = decoder.string(value),
                ("priority", "requested_ack") => self.requested_ack = decoder.bool(value),
                ("priority", "persistent_notifications") => {
                    self.persistent_notifications = decoder.bool(value)
                }
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        Ok(())
    }

    pub(super) fn inherit(&mut self, global: &GlobalConfig) -> Result<(), String> {
        self.webhook_url.require(
            &global.mattermost_webhook_url,
            "missing webhook_url or webhook_url_file on mattermost_config",
        )
    }
}

/// Settings for Rocket.Chat (`rocketchat_configs`).
#[derive(Clone, Debug, Default)]
pub struct RocketChat {
    pub(crate) api_url: String,
    pub(crate) token_id: Credential,
    pub(crate) token: Credential,
    pub(crate) fields: TemplateFields,
    pub(crate) icon_url: String,
    pub(crate) attachment: Attachment,
    pub(crate) actions: Vec<TemplateFields>,
}

impl RocketChat {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let default = |name: &str| call_template(&format!("rocketchat.default.{name}"));
        let properties = TemplateFields::new(&["image_url", "thumb_url"])
            .with("color", r#"{{ if eq .Status "firing" }}red{{ else }}green{{ end }}"#)
            .with("title", default("title"))
            .with("title_link", default("titlelink"));
        let mut rocket = Self {
            fields: TemplateFields::new(&["channel"]).with("emoji", default("emoji")),
            icon_url: default("iconurl"),
            attachment: Attachment { text: default("text"), properties, fields: Vec::new() },
            ..Self::default()
        };
        let mut short_fields = false;
        decoder.fields(node, "rocketchat.plain", |decoder, key, value| {
            match key {
                "api_url" => rocket.api_url = decoder.url(value)?,
                "token_id" => rocket.token_id.value = decoder.secret(value),
                "token_id_file" => rocket.token_id.file = decoder.file(key, value),
                "token" => rocket.token.value = decoder.secret(value),
                "token_file" => rocket.token.file = decoder.file(key, value),
                "icon_url" => rocket.icon_url = decoder.string(value),
                "short_fields" => short_fields = decoder.bool(value),
                "link_names" => decoder.warn(value, "is ignored, as in Alertmanager"),
                "actions" => rocket.actions = decoder.list(value, key, Self::decode_action)?,
                _ if rocket.fields.decode(decoder, key, value) => {}
                _ if common.decode_field(decoder, key, value)? == KeyStatus::Decoded => {}
                _ => return rocket.attachment.decode_field(decoder, key, value, "Rocketchat"),
            }
            Ok(KeyStatus::Decoded)
        })?;
        rocket.attachment.fields.iter_mut().for_each(|field| _ = field.short.get_or_insert(short_fields));
        rocket.token.check("token")?;
        rocket.token_id.check("token_id")?;
        Ok(Channel::RocketChat(rocket))
    }

    fn decode_action(decoder: &mut Decoder, node: &Node) -> Result<TemplateFields, String> {
        let mut action = TemplateFields::new(&["text", "url", "msg"]);
        decoder.fields(node, "rocketchat.RocketchatAttachmentAction", |decoder, key, value| {
            match key {
                "type" if decoder.string(value) == "button" => {}
                "type" | "imageurl" | "iswebview" | "webviewheightratio" | "msginchatwindow"
                | "msgprocessingtype" => {
                    decoder.warn(value, "is ignored, as in Alertmanager");
                }
                _ if action.decode(decoder, key, value) => {}
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        Ok(action)
    }

    pub(super) fn inherit(&mut self, global: &GlobalConfig) -> Result<(), String> {
        default_if_empty(&mut self.api_url, &global.rocketchat_api_url);
        self.token_id.require(
            &global.rocketchat_token_id,
            "no global Rocketchat TokenID set either inline or in a file",
        )?;
        self.token
            .require(&global.rocketchat_token, "no global Rocketchat Token set either inline or in a file")
    }
}
