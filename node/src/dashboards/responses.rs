//! The JSON of the dashboard API.

use saturn_cluster::clock;
use saturn_cluster::documents::Document;
use saturn_dashboards::Report;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;

use super::built_in::BuiltInDashboard;
use super::store::Dashboard;

#[derive(Serialize, JsonSchema)]
pub(super) struct DashboardList {
    pub(super) dashboards: Vec<DashboardSummary>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct DashboardSummary {
    uid: String,
    title: String,
    tags: Vec<String>,
    folder: String,
    /// 0 for a built-in dashboard that was not changed.
    version: u64,
    /// The time of that version.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    /// Its author.
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<String>,
    /// For a built-in dashboard, a selector of the series that it requires.
    #[serde(skip_serializing_if = "Option::is_none")]
    needs: Option<String>,
}

impl DashboardSummary {
    pub(super) fn of_stored(Dashboard { uid, title, tags, folder, document }: Dashboard) -> Self {
        let time = Some(clock::rfc3339(document.at.0));
        Self { uid, title, tags, folder, version: document.version, time, by: Some(document.by), needs: None }
    }

    pub(super) fn of_built_in(built_in: &BuiltInDashboard) -> Self {
        Self {
            uid: built_in.uid.clone(),
            title: built_in.title.clone(),
            tags: built_in.tags.clone(),
            folder: String::new(),
            version: 0,
            time: None,
            by: None,
            needs: Some(built_in.needs.clone()),
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct StoredDashboard<'a> {
    /// The dashboard in Grafana's JSON format.
    pub(super) dashboard: &'a RawValue,
    pub(super) version: u64,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct CheckedDashboard {
    pub(super) uid: Option<String>,
    pub(super) title: String,
    /// The converted dashboard, with `convert=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) dashboard: Option<serde_json::Value>,
    #[serde(flatten)]
    pub(super) report: Report,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct SavedDashboard {
    #[serde(flatten)]
    pub(super) change: DashboardChange,
    #[serde(flatten)]
    pub(super) report: Report,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct DashboardChange {
    pub(super) uid: String,
    /// The new version.
    pub(super) version: u64,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct DashboardVersions {
    /// Newest first.
    pub(super) versions: Vec<DashboardVersion>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct DashboardVersion {
    version: u64,
    time: String,
    by: String,
    is_deleted: bool,
}

impl DashboardVersion {
    pub(super) fn of(Document { version, at, by, text }: Document) -> Self {
        Self { version, time: clock::rfc3339(at.0), by, is_deleted: text.is_none() }
    }
}
