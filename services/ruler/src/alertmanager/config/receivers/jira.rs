//! Receiver settings for Jira.

use super::super::global::GlobalConfig;
use super::{Channel, CommonSettings, Decoder, KeyStatus, Node, call_template, default_if_empty};
use crate::alertmanager::yaml::TypedNode as _;

/// Settings for Jira (`jira_configs`).
#[derive(Clone, Debug, Default)]
pub struct Jira {
    pub(crate) api_url: String,
    /// Whether this is Jira Cloud. If `None`, the host name decides.
    pub(crate) is_cloud: Option<bool>,
    pub(crate) project: String,
    pub(crate) issue_type: String,
    pub(crate) summary: IssueText,
    pub(crate) description: IssueText,
    pub(crate) labels: Vec<String>,
    pub(crate) priority: String,
    pub(crate) fields: serde_json::Map<String, serde_json::Value>,
    pub(crate) reopen_transition: String,
    pub(crate) resolve_transition: String,
    pub(crate) wont_fix_resolution: String,
    pub(crate) reopen_duration_ms: i64,
}

/// The summary or the description of an issue.
#[derive(Clone, Debug, Default)]
pub(crate) struct IssueText {
    pub(crate) template: String,
    /// Whether later notifications overwrite it.
    pub(crate) is_updated: bool,
}

impl IssueText {
    fn decode(&mut self, decoder: &mut Decoder, node: &Node) -> Result<(), String> {
        if node.scalar().is_some() {
            self.template = decoder.string(node);
            return Ok(());
        }
        decoder.fields(node, "jira.plain", |decoder, key, value| {
            match key {
                "template" => self.template = decoder.string(value),
                "enable_update" => self.is_updated = decoder.bool(value),
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        Ok(())
    }
}

impl Jira {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let mut jira = Self {
            summary: IssueText { template: call_template("jira.default.summary"), is_updated: true },
            description: IssueText { template: call_template("jira.default.description"), is_updated: true },
            priority: call_template("jira.default.priority"),
            ..Self::default()
        };
        let complete = decoder.fields(node, "jira.plain", |decoder, key, value| {
            match key {
                "api_url" => jira.api_url = decoder.url(value)?,
                "api_type" => match decoder.string(value).as_str() {
                    "auto" => {}
                    kind @ ("cloud" | "datacenter") => jira.is_cloud = Some(kind == "cloud"),
                    other => {
                        return Err(format!(
                            "invalid api_type {other:?}: expected auto, cloud or datacenter"
                        ));
                    }
                },
                "project" => jira.project = decoder.string(value),
                "issue_type" => jira.issue_type = decoder.string(value),
                "summary" => jira.summary.decode(decoder, value)?,
                "description" => jira.description.decode(decoder, value)?,
                "labels" => jira.labels = decoder.strings(value)?,
                "priority" => jira.priority = decoder.string(value),
                "fields" => {
                    decoder.fields(value, "map[string]interface {}", |_, key, value| {
                        jira.fields.insert(key.to_owned(), value.to_json());
                        Ok(KeyStatus::Decoded)
                    })?;
                }
                "reopen_transition" => jira.reopen_transition = decoder.string(value),
                "resolve_transition" => jira.resolve_transition = decoder.string(value),
                "wont_fix_resolution" => jira.wont_fix_resolution = decoder.string(value),
                "reopen_duration" => jira.reopen_duration_ms = decoder.duration_ms(value)?,
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        for (key, value) in [("project", &jira.project), ("issue_type", &jira.issue_type)] {
            if complete && value.is_empty() {
                return Err(format!("missing {key} in jira_config"));
            }
        }
        Ok(Channel::Jira(jira))
    }

    pub(super) fn inherit(&mut self, global: &GlobalConfig) -> Result<(), String> {
        default_if_empty(&mut self.api_url, &global.jira_api_url);
        if self.api_url.is_empty() { Err("no global Jira Cloud URL set".to_owned()) } else { Ok(()) }
    }
}
