//! Schemas of the receiver types that Saturn does not support. Their fields are still validated, so that a
//! file that Alertmanager accepts is rejected for one reason only: the type of its receivers.

use std::collections::BTreeSet;

use super::super::yaml::{Decoder, KeyStatus};
use super::common::HttpClientConfig;
use super::global::GlobalConfig;
use crate::yaml::Node;

/// The expected type of a field.
#[derive(Clone, Copy, Debug)]
enum FieldType {
    Text,
    Secret,
    /// The name of a file.
    File,
    Url,
    SecretUrl,
    Bool,
    Number,
    /// A Go duration.
    Timeout,
    /// A Prometheus duration.
    Duration,
    Any,
}

/// An inheritable credential: its key in the receiver, its key in `global`, and the error if neither is set.
type InheritedKey = (&'static str, &'static str, &'static str);

/// The schema of one receiver type.
#[derive(Debug)]
pub(super) struct Schema {
    /// The receiver type: the part of the key before `_configs`.
    kind: &'static str,
    fields: &'static [(FieldType, &'static str)],
    /// Keys of which one must be set, with the error.
    required: &'static [(&'static str, &'static str)],
    inherited: &'static [InheritedKey],
}

/// An integration of an unsupported type.
#[derive(Clone, Debug)]
pub struct UnsupportedChannel {
    /// The receiver type: the part of the key before `_configs`.
    pub kind: &'static str,
    /// Credentials that must come from `global`.
    missing: Vec<InheritedKey>,
}

static SCHEMAS: [Schema; 9] = [
    Schema {
        kind: "wechat",
        fields: &[
            (FieldType::Text, "corp_id message to_user to_party to_tag agent_id message_type"),
            (FieldType::Secret, "api_secret"),
            (FieldType::File, "api_secret_file"),
            (FieldType::Url, "api_url"),
        ],
        required: &[],
        inherited: &[
            ("api_secret", "wechat_api_secret", "no global Wechat Api Secret set either inline or in a file"),
            ("corp_id", "wechat_api_corp_id", "no global Wechat CorpID set"),
        ],
    },
    Schema {
        kind: "pushover",
        fields: &[
            (FieldType::Text, "title message url url_title device sound priority"),
            (FieldType::Secret, "user_key token"),
            (FieldType::File, "user_key_file token_file"),
            (FieldType::Timeout, "retry expire ttl"),
            (FieldType::Bool, "html monospace"),
        ],
        required: &[
            ("user_key user_key_file", "one of user_key or user_key_file must be configured"),
            ("token token_file", "one of token or token_file must be configured"),
        ],
        inherited: &[],
    },
    Schema {
        kind: "victorops",
        fields: &[
            (FieldType::Text, "routing_key message_type state_message entity_display_name monitoring_tool"),
            (FieldType::Secret, "api_key"),
            (FieldType::File, "api_key_file"),
            (FieldType::Url, "api_url"),
            (FieldType::Any, "custom_fields"),
        ],
        required: &[("routing_key", "missing Routing key in VictorOps config")],
        inherited: &[("api_key", "victorops_api_key", "no global VictorOps API Key set")],
    },
    Schema {
        kind: "sns",
        fields: &[
            (FieldType::Text, "api_url topic_arn phone_number target_arn subject message"),
            (FieldType::Any, "sigv4 attributes"),
            (FieldType::Bool, "use_aws_http_client"),
        ],
        required: &[(
            "topic_arn phone_number target_arn",
            "must provide either a Target ARN, Topic ARN, or Phone Number for SNS config",
        )],
        inherited: &[],
    },
    Schema {
        kind: "webex",
        fields: &[(FieldType::Text, "message room_id"), (FieldType::Url, "api_url")],
        required: &[
            ("room_id", "missing room_id on webex_config"),
            ("http_config.authorization", "missing webex_configs.http_config.authorization"),
        ],
        inherited: &[],
    },
    Schema {
        kind: "jira",
        fields: &[
            (FieldType::Text, "api_type project priority issue_type reopen_transition resolve_transition"),
            (FieldType::Text, "wont_fix_resolution"),
            (FieldType::Url, "api_url"),
            (FieldType::Duration, "reopen_duration"),
            (FieldType::Any, "summary description labels fields"),
        ],
        required: &[
            ("project", "missing project in jira_config"),
            ("issue_type", "missing issue_type in jira_config"),
        ],
        inherited: &[("api_url", "jira_api_url", "no global Jira Cloud URL set")],
    },
    Schema {
        kind: "rocketchat",
        fields: &[
            (FieldType::Text, "channel color title title_link text emoji icon_url image_url thumb_url"),
            (FieldType::Secret, "token_id token"),
            (FieldType::File, "token_id_file token_file"),
            (FieldType::Url, "api_url"),
            (FieldType::Bool, "short_fields link_names"),
            (FieldType::Any, "fields actions"),
        ],
        required: &[],
        inherited: &[
            (
                "token_id",
                "rocketchat_token_id",
                "no global Rocketchat TokenID set either inline or in a file",
            ),
            ("token", "rocketchat_token", "no global Rocketchat Token set either inline or in a file"),
        ],
    },
    Schema {
        kind: "mattermost",
        fields: &[
            (
                FieldType::Text,
                "channel username text fallback color pretext author_name author_link author_icon",
            ),
            (
                FieldType::Text,
                "title title_link thumb_url footer footer_icon image_url icon_url icon_emoji type",
            ),
            (FieldType::SecretUrl, "webhook_url"),
            (FieldType::File, "webhook_url_file"),
            (FieldType::Any, "fields attachments props priority"),
        ],
        required: &[],
        inherited: &[(
            "webhook_url",
            "mattermost_webhook_url",
            "missing webhook_url or webhook_url_file on mattermost_config",
        )],
    },
    Schema {
        kind: "incidentio",
        fields: &[
            (FieldType::Url, "url"),
            (FieldType::Secret, "alert_source_token"),
            (FieldType::File, "url_file alert_source_token_file"),
            (FieldType::Number, "max_alerts"),
            (FieldType::Timeout, "timeout"),
        ],
        required: &[("url url_file", "one of url or url_file must be configured")],
        inherited: &[],
    },
];

/// Looks up the schema for a receiver key such as `wechat_configs`.
pub(super) fn find(key: &str) -> Option<&'static Schema> {
    let kind = key.strip_suffix("_configs")?;
    SCHEMAS.iter().find(|schema| schema.kind == kind)
}

impl FieldType {
    fn check(self, decoder: &mut Decoder, key: &str, node: &Node) -> Result<(), String> {
        match self {
            Self::Text => drop(decoder.string(node)),
            Self::Secret => drop(decoder.secret(node)),
            Self::File => drop(decoder.file(key, node)),
            Self::Url => drop(decoder.url(node)?),
            Self::SecretUrl => drop(decoder.secret_url(node)?),
            Self::Bool => drop(decoder.bool(node)),
            Self::Number => drop(decoder.int(node, "uint64")),
            Self::Timeout => drop(decoder.timeout_ms(node)),
            Self::Duration => drop(decoder.duration_ms(node)?),
            Self::Any => {}
        }
        Ok(())
    }
}

impl Schema {
    pub(super) fn decode(&self, decoder: &mut Decoder, node: &Node) -> Result<UnsupportedChannel, String> {
        if node.is_null() {
            return Err(format!("missing {} config", self.kind));
        }
        let mut set = BTreeSet::new();
        let type_name = format!("{}.plain", self.kind);
        let complete = decoder.fields(node, &type_name, |decoder, key, value| {
            if !value.text().is_empty() {
                set.insert(key.to_owned());
            }
            let has = |names: &str| names.split(' ').any(|name| name == key);
            match key {
                "send_resolved" => drop(decoder.bool(value)),
                "http_config" => {
                    if HttpClientConfig::decode(decoder, value)?.authorization.is_some() {
                        set.insert("http_config.authorization".to_owned());
                    }
                }
                _ => match self.fields.iter().find(|(_, names)| has(names)) {
                    Some((kind, _)) => kind.check(decoder, key, value)?,
                    None => return Ok(KeyStatus::Unknown),
                },
            }
            Ok(KeyStatus::Decoded)
        })?;
        let absent = |names: &str| !names.split(' ').any(|name| set.contains(name));
        if let Some((_, error)) = self.required.iter().find(|(names, _)| complete && absent(names)) {
            return Err((*error).to_owned());
        }
        let is_missing = |(key, ..): &&InheritedKey| absent(key) && !set.contains(&format!("{key}_file"));
        Ok(UnsupportedChannel {
            kind: self.kind,
            missing: self.inherited.iter().filter(is_missing).copied().collect(),
        })
    }
}

impl UnsupportedChannel {
    pub(super) fn check_global(&self, global: &GlobalConfig) -> Result<(), String> {
        match self.missing.iter().find(|(_, name, _)| !global.has_unsupported_default(name)) {
            Some((.., error)) => Err((*error).to_owned()),
            None => Ok(()),
        }
    }
}
