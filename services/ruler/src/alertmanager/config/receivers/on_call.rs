//! Receiver settings for VictorOps and incident.io.

use std::collections::BTreeMap;

use super::super::common::Credential;
use super::super::global::GlobalConfig;
use super::{
    Channel, CommonSettings, Decoder, KeyStatus, Node, TemplateFields, call_template, check_required,
    default_if_empty,
};

/// The fields of a VictorOps event that custom fields cannot replace.
const RESERVED_FIELDS: [&str; 7] = [
    "entity_display_name",
    "entity_id",
    "entity_state",
    "message_type",
    "monitoring_tool",
    "routing_key",
    "state_message",
];

/// Settings for VictorOps (`victorops_configs`).
#[derive(Clone, Debug, Default)]
pub struct VictorOps {
    pub(crate) api_url: String,
    pub(crate) api_key: Credential,
    pub(crate) routing_key: String,
    pub(crate) message_type: String,
    pub(crate) state_message: String,
    pub(crate) fields: TemplateFields,
    pub(crate) custom_fields: BTreeMap<String, String>,
}

impl VictorOps {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let mut victorops = Self {
            state_message: call_template("victorops.default.state_message"),
            fields: TemplateFields::default()
                .with("entity_display_name", call_template("victorops.default.entity_display_name"))
                .with("monitoring_tool", call_template("victorops.default.monitoring_tool")),
            ..Self::default()
        };
        let complete = decoder.fields(node, "victorops.plain", |decoder, key, value| {
            match key {
                "api_url" => victorops.api_url = decoder.url(value)?,
                "api_key" => victorops.api_key.value = decoder.secret(value),
                "api_key_file" => victorops.api_key.file = decoder.file(key, value),
                "routing_key" => victorops.routing_key = decoder.string(value),
                "message_type" => victorops.message_type = decoder.string(value),
                "state_message" => victorops.state_message = decoder.string(value),
                "custom_fields" => victorops.custom_fields = decoder.string_map(value)?,
                _ if victorops.fields.decode(decoder, key, value) => {}
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete && victorops.routing_key.is_empty() {
            return Err("missing Routing key in VictorOps config".to_owned());
        }
        victorops.api_key.check("api_key")?;
        match RESERVED_FIELDS.iter().find(|name| victorops.custom_fields.contains_key(**name)) {
            Some(name) => Err(format!("custom_fields cannot set {name}, which VictorOps reserves")),
            None => Ok(Channel::VictorOps(victorops)),
        }
    }

    pub(super) fn inherit(&mut self, global: &GlobalConfig) -> Result<(), String> {
        default_if_empty(&mut self.api_url, &global.victorops_api_url);
        self.api_key.require(&global.victorops_api_key, "no global VictorOps API Key set")
    }
}

/// Settings for incident.io (`incidentio_configs`).
#[derive(Clone, Debug, Default)]
pub struct IncidentIo {
    pub(crate) url: Credential,
    pub(crate) token: Credential,
    pub(crate) max_alerts: u64,
    pub(crate) timeout_ms: i64,
}

impl IncidentIo {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let mut source = Self::default();
        let complete = decoder.fields(node, "incidentio.plain", |decoder, key, value| {
            match key {
                "url" => source.url.value = decoder.secret_url(value)?,
                "url_file" => source.url.file = decoder.file(key, value),
                "alert_source_token" => source.token.value = decoder.secret(value),
                "alert_source_token_file" => source.token.file = decoder.file(key, value),
                "max_alerts" => source.max_alerts = decoder.int(value, "uint64").unsigned_abs(),
                "timeout" => source.timeout_ms = decoder.timeout_ms(value),
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete {
            check_required(&source.url, "url")?;
        }
        source.token.check("alert_source_token")?;
        if source.token.is_set() && common.http.as_ref().is_some_and(|http| http.authorization.is_some()) {
            return Err("set only one of alert_source_token and http_config.authorization".to_owned());
        }
        Ok(Channel::IncidentIo(source))
    }
}
