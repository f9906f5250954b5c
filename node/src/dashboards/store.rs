//! Storage of a tenant's dashboards, as versioned documents with the path `dashboards/UID`. They are read on
//! demand, because most are rarely viewed.

use std::cmp::Reverse;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use saturn_api::{Precondition, entity_tag};
use saturn_cluster::documents::{Document, Documents, RequestError, encode_reply};
use saturn_cluster::families::{Backup, EntryKind, KeyFamily, Quota, Standby, family};
use saturn_cluster::store::{StoreError, key};
use saturn_dashboards::DASHBOARD_BYTES_MAX;
use saturn_model::TimestampMs;
use serde::{Deserialize, Serialize};

/// Maximum number of dashboards per tenant.
const DASHBOARDS_MAX: usize = 1000;
/// How much of its title a deleted dashboard keeps.
const DELETED_TITLE_BYTES_MAX: usize = 200;
/// The path of the link templates.
const LINKS_PATH: &str = "links";
/// The zstd level of dashboards, which are rarely written.
const COMPRESSION_LEVEL: i32 = 9;

pub(super) const ENTRIES: [KeyFamily; 2] = [
    family("desk/TENANT/dashboards/*", Quota::ByValue(dashboard_quota), Backup::OnChange, Standby::Copied),
    family("desk/TENANT/links", Quota::Of(EntryKind::Rules), Backup::OnChange, Standby::Copied),
];

/// A deleted dashboard counts as an earlier version.
fn dashboard_quota(value: &[u8]) -> EntryKind {
    let is_deleted = serde_json::from_slice(value).is_ok_and(|own: Dashboard| own.document.text.is_none());
    if is_deleted { EntryKind::Versions } else { EntryKind::Dashboards }
}

/// A stored dashboard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Dashboard {
    pub(super) uid: String,
    pub(super) title: String,
    pub(super) tags: Vec<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) folder: String,
    /// The text is the result of [`compress`].
    pub(super) document: Document,
}

/// A request about a tenant's dashboards.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum DashboardRequest {
    /// Returns all dashboards, without their JSON.
    List,
    /// Returns the current version of a dashboard, or an earlier one.
    Show { uid: String, version: Option<u64> },
    /// Stores a dashboard and returns its version. `based_on` is the version that the author edited.
    Set { dashboard: Dashboard, based_on: Option<u64> },
    /// Deletes a dashboard and returns the version of the deletion.
    Delete { uid: String, by: String },
    /// Returns all versions of a dashboard, without their JSON.
    Versions(String),
    /// Returns the link templates, if there are any.
    Links,
    /// Stores or deletes the link templates. The condition exists since metadata version 12.
    SetLinks {
        text: Option<String>,
        by: String,
        #[serde(default, skip_serializing_if = "Precondition::is_none")]
        condition: Precondition,
    },
    /// Returns the dashboards that were deleted last. It exists since metadata version 12.
    ListDeleted,
}

/// The dashboards of one tenant. The caller must not change them concurrently.
#[derive(Clone, Copy)]
pub(super) struct DashboardStore<'a>(pub(super) Documents<'a>);

fn path(uid: &str) -> String {
    key(["dashboards", uid])
}

fn not_found(uid: &str) -> RequestError {
    RequestError::rejected(404, format!("dashboard {uid} not found"))
}

impl DashboardStore<'_> {
    /// Handles a request, and returns the encoded reply.
    pub(super) async fn handle(
        self,
        request: DashboardRequest,
        now: TimestampMs,
    ) -> Result<Bytes, StoreError> {
        match request {
            DashboardRequest::List => encode_reply(self.list()),
            DashboardRequest::Show { uid, version } => encode_reply(self.show(&uid, version)),
            DashboardRequest::Set { dashboard, based_on } => {
                encode_reply(self.set(dashboard, based_on, now).await)
            }
            DashboardRequest::Delete { uid, by } => encode_reply(self.delete(&uid, by, now).await),
            DashboardRequest::Versions(uid) => encode_reply(self.versions(&uid)),
            DashboardRequest::Links => encode_reply(Ok(self.links()?.and_then(|document| document.text))),
            DashboardRequest::SetLinks { text, by, condition } => {
                encode_reply(self.set_links(text, by, condition, now).await)
            }
            DashboardRequest::ListDeleted => encode_reply(self.list_deleted()),
        }
    }

    fn links(self) -> Result<Option<Document>, StoreError> {
        Ok(self.0.current(LINKS_PATH)?.pop())
    }

    async fn set_links(
        self,
        text: Option<String>,
        by: String,
        condition: Precondition,
        at: TimestampMs,
    ) -> Result<(), RequestError> {
        let old = self.links()?;
        let old_text = old.as_ref().and_then(|old| old.text.as_deref());
        if old_text == text.as_deref() {
            return Ok(());
        }

        if !condition.holds(old_text.map(entity_tag).as_deref()) {
            let author = old.as_ref().map_or("someone else", |old| old.by.as_str());
            let text = format!(
                "the link templates were changed by {author} since you read them (err-saturn-edit-conflict)"
            );
            return Err(RequestError::rejected(412, text));
        }

        let new = Document { version: old.as_ref().map_or(0, |old| old.version) + 1, at, by, text };
        self.0.replace(LINKS_PATH, &new, &new, old.as_ref()).await
    }

    fn list(self) -> Result<Vec<Dashboard>, RequestError> {
        let mut dashboards: Vec<Dashboard> = self.0.current(&path(""))?;
        dashboards.retain_mut(|dashboard| dashboard.document.text.take().is_some());
        Ok(dashboards)
    }

    fn list_deleted(self) -> Result<Vec<Dashboard>, RequestError> {
        let mut dashboards: Vec<Dashboard> = self.0.current(&path(""))?;
        dashboards.retain(|dashboard| dashboard.document.text.is_none());
        dashboards.sort_by_key(|dashboard| Reverse(dashboard.document.at));
        dashboards.truncate(DASHBOARDS_MAX);
        Ok(dashboards)
    }

    fn show(self, uid: &str, version: Option<u64>) -> Result<Dashboard, RequestError> {
        let mut dashboard = self.find(uid)?.ok_or_else(|| not_found(uid))?;
        if let Some(version) = version.filter(|version| *version != dashboard.document.version) {
            let earlier =
                self.0.history(&path(uid))?.into_iter().find(|document| document.version == version);
            dashboard.document = earlier.ok_or_else(|| not_found(&format!("{uid} version {version}")))?;
        }
        if dashboard.document.text.is_some() { Ok(dashboard) } else { Err(not_found(uid)) }
    }

    fn versions(self, uid: &str) -> Result<Vec<Document>, RequestError> {
        let all = self
            .find(uid)?
            .map(|dashboard| dashboard.document)
            .into_iter()
            .chain(self.0.history(&path(uid))?);
        // The history shows only whether a version is a deletion.
        Ok(all.map(|document| Document { text: document.text.map(|_| String::new()), ..document }).collect())
    }

    async fn set(
        self,
        mut dashboard: Dashboard,
        based_on: Option<u64>,
        now: TimestampMs,
    ) -> Result<u64, RequestError> {
        let old = self.find(&dashboard.uid)?.map(|old| old.document);
        let current = old.as_ref().filter(|old| old.text.is_some());
        if let (Some(current), Some(based_on)) = (current, based_on)
            && current.version != based_on
        {
            let text = format!(
                "the dashboard was changed by {}: your edit is based on version {based_on}, but the current \
                 version is {}; reload it and try again",
                current.by, current.version
            );
            return Err(RequestError::rejected(409, text));
        }
        if let (Some(deletion), None, Some(1..)) = (&old, current, based_on)
            && based_on != Some(deletion.version)
        {
            let text = format!("the dashboard was deleted by {} while you edited it", deletion.by);
            return Err(RequestError::rejected(409, text));
        }
        if current.is_none() {
            let count = self.list()?.len();
            if count >= DASHBOARDS_MAX {
                return Err(RequestError::rejected(
                    400,
                    format!("the tenant has reached the limit of {count} dashboards: delete unused ones"),
                ));
            }
        }

        // A client may repeat a request whose response was lost.
        if let Some(current) = current.filter(|current| current.text == dashboard.document.text) {
            return Ok(current.version);
        }
        dashboard.document.at = now;
        self.store(dashboard, old).await
    }

    async fn delete(self, uid: &str, by: String, now: TimestampMs) -> Result<u64, RequestError> {
        let mut dashboard = self.show(uid, None)?;
        let old =
            std::mem::replace(&mut dashboard.document, Document { version: 0, at: now, by, text: None });
        // A deletion needs no room, so it keeps only enough to be found again.
        dashboard.title.truncate(dashboard.title.floor_char_boundary(DELETED_TITLE_BYTES_MAX));
        (dashboard.tags, dashboard.folder) = Default::default();
        self.store(dashboard, Some(old)).await
    }

    /// Stores the version after `old`, and returns its number.
    async fn store(self, mut dashboard: Dashboard, old: Option<Document>) -> Result<u64, RequestError> {
        dashboard.document.version = old.as_ref().map_or(0, |old| old.version) + 1;
        self.0.replace(&path(&dashboard.uid), &dashboard, &dashboard.document, old.as_ref()).await?;
        Ok(dashboard.document.version)
    }

    /// The current version of a dashboard, which may be a deletion.
    fn find(self, uid: &str) -> Result<Option<Dashboard>, StoreError> {
        Ok(self.0.current::<Dashboard>(&path(uid))?.into_iter().find(|dashboard| dashboard.uid == uid))
    }
}

/// Compresses the JSON of a dashboard, and encodes it as Base64.
pub(super) fn compress(text: &str) -> std::io::Result<String> {
    Ok(BASE64_STANDARD.encode(zstd::bulk::compress(text.as_bytes(), COMPRESSION_LEVEL)?))
}

/// Reverses [`compress`].
pub(super) fn decompress(compressed: &str) -> anyhow::Result<String> {
    Ok(String::from_utf8(zstd::bulk::decompress(&BASE64_STANDARD.decode(compressed)?, DASHBOARD_BYTES_MAX)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compressed_documents_are_small_and_round_trip() {
        let text = r#"{"type":"timeseries","title":"é"},"#.repeat(1000);
        let compressed = compress(&text).expect("text");
        assert!(compressed.len() < text.len() / 50, "{}", compressed.len());
        assert_eq!(decompress(&compressed).expect("valid"), text);
        assert!(decompress("no base64").is_err() && decompress("AAAA").is_err());
    }
}
