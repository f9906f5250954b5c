//! Receiver settings for generic webhooks.

use super::super::common::{Credential, check_url};
use super::{Channel, CommonSettings, Decoder, KeyStatus, Node, check_required};
use crate::alertmanager::yaml::TypedNode as _;

/// Settings for a webhook that receives notifications as JSON (`webhook_configs`).
#[derive(Clone, Debug, Default)]
pub struct Webhook {
    /// The URL, which may be a template.
    pub url: Credential,
    /// Maximum number of alerts per notification; 0 for no limit.
    pub max_alerts: u64,
    /// Request timeout; 0 means that only the notification's deadline applies.
    pub timeout_ms: i64,
    /// A custom body that replaces Alertmanager's format. Every string in it is a template.
    pub payload: Option<serde_json::Value>,
}

impl Webhook {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let mut webhook = Self::default();
        let complete = decoder.fields(node, "webhook.plain", |decoder, key, value| {
            match key {
                "url" => {
                    webhook.url.value = decoder.secret(value);
                    let text = webhook.url.value.reveal();
                    if !text.is_empty() && text != "<secret>" && !text.contains("{{") {
                        check_url(text).map_err(|error| format!("invalid URL: {error}"))?;
                    }
                }
                "url_file" => webhook.url.file = decoder.file(key, value),
                "max_alerts" => webhook.max_alerts = decoder.int(value, "uint64").unsigned_abs(),
                "timeout" => webhook.timeout_ms = decoder.timeout_ms(value),
                "payload" if value.is_null() => {}
                "payload" => webhook.payload = Some(value.to_json()),
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete {
            check_required(&webhook.url, "url")?;
        }
        Ok(Channel::Webhook(webhook))
    }
}
