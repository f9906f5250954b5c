//! The JSON of Alertmanager's API v2.
#![expect(missing_docs, reason = "the types and fields are those of Alertmanager's API")]

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::super::matchers::LabelSet;
use super::super::silences::SilenceState;

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GettableAlert {
    pub fingerprint: String,
    pub labels: LabelSet,
    pub annotations: LabelSet,
    pub starts_at: String,
    pub ends_at: String,
    pub updated_at: String,
    #[serde(rename = "generatorURL", skip_serializing_if = "Option::is_none")]
    pub generator_url: Option<String>,
    pub receivers: Vec<ReceiverName>,
    pub status: AlertStatus,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AlertStatus {
    /// `active` or `suppressed`.
    pub state: String,
    pub silenced_by: Vec<String>,
    pub inhibited_by: Vec<String>,
    pub muted_by: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ReceiverName {
    pub name: String,
}

#[derive(Serialize, JsonSchema)]
pub struct GettableReceiver {
    pub name: String,
    pub labels: ReceiverName,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GettableGroup {
    pub labels: LabelSet,
    pub route_labels: LabelSet,
    pub receiver: ReceiverName,
    pub alerts: Vec<GettableAlert>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GettableSilence {
    pub id: String,
    pub matchers: Vec<SilenceMatcher>,
    pub starts_at: String,
    pub ends_at: String,
    pub updated_at: String,
    pub created_by: String,
    pub comment: String,
    pub status: SilenceStatus,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SilenceMatcher {
    pub name: String,
    pub value: String,
    pub is_regex: bool,
    #[serde(default = "always")]
    pub is_equal: bool,
}

fn always() -> bool {
    true
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SilenceStatus {
    pub state: SilenceState,
}

#[derive(Serialize, JsonSchema)]
pub struct CreatedSilence {
    #[serde(rename = "silenceID")]
    pub silence_id: String,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AlertmanagerStatus {
    pub cluster: AlertmanagerCluster,
    pub config: OriginalConfig,
    /// The start time.
    pub uptime: String,
    pub version_info: VersionInfo,
}

#[derive(Serialize, JsonSchema)]
pub struct AlertmanagerCluster {
    pub status: &'static str,
    /// Always empty.
    pub peers: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
pub struct OriginalConfig {
    /// The configuration as YAML, without secrets.
    pub original: String,
}

/// The fields that Saturn has no value for are empty.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VersionInfo {
    pub version: String,
    pub revision: String,
    pub branch: String,
    pub build_user: String,
    pub build_date: String,
    pub go_version: String,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub enum AlertmanagerError {
    Text(String),
    WithCode { code: u16, message: String },
}

// `write.rs` reads requests field by field, to give Alertmanager's errors. These types only describe them.

#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct PostableAlert {
    pub labels: LabelSet,
    pub annotations: Option<LabelSet>,
    #[schemars(extend("format" = "date-time"))]
    pub starts_at: Option<String>,
    #[schemars(extend("format" = "date-time"))]
    pub ends_at: Option<String>,
    #[schemars(rename = "generatorURL")]
    pub generator_url: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct PostableSilence {
    /// The silence to update.
    pub id: Option<String>,
    #[schemars(length(min = 1))]
    pub matchers: Vec<SilenceMatcher>,
    #[schemars(extend("format" = "date-time"))]
    pub starts_at: String,
    #[schemars(extend("format" = "date-time"))]
    pub ends_at: String,
    pub created_by: String,
    pub comment: String,
}
