//! Reads the dashboards of files, and gives each a UID that is the same every time.

use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use saturn_dashboards::{DASHBOARD_BYTES_MAX, Report};
use saturn_model::format_bytes;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::documents::{self, Content, DocumentKind, InputFile};

/// A dashboard that has a title and a UID.
pub(crate) struct DashboardFile {
    pub(crate) origin: String,
    pub(crate) uid: String,
    pub(crate) json: Value,
    pub(crate) report: Report,
}

impl DashboardFile {
    /// Without a UID of its own, a dashboard gets a hash of its title and its name. If one of `earlier` has that
    /// already, the hash covers the whole path.
    pub(crate) fn new(
        (file, origin, manifest): (&InputFile, String, Option<String>),
        json: Value,
        earlier: &[Self],
    ) -> anyhow::Result<Self> {
        let mut json = saturn_dashboards::unwrap(json).with_context(|| origin.clone())?;
        let converted = saturn_dashboards::convert(json.clone()).with_context(|| origin.clone())?;
        let text = |key: &str| json[key].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        let title = text("title").unwrap_or_default();
        let hash = |name: &str| hex::encode(&Sha256::digest(format!("{title}\0{name}"))[..16]);
        let uid = text("uid").unwrap_or_else(|| {
            let uid = hash(&manifest.unwrap_or_else(|| file.stem()));
            if earlier.iter().any(|other| other.uid == uid) { hash(&origin) } else { uid }
        });
        json["uid"] = uid.clone().into();
        let limit = format_bytes(DASHBOARD_BYTES_MAX as u64);
        ensure!(
            json.to_string().len() <= DASHBOARD_BYTES_MAX,
            "{origin}: the dashboard exceeds the limit of {limit}"
        );
        Ok(Self { origin, uid, json, report: saturn_dashboards::report(&converted) })
    }
}

/// Reads dashboard files, ConfigMaps and folders. Documents of other kinds are skipped in a folder and in
/// manifests, and are errors elsewhere.
pub(super) fn load(paths: &[PathBuf]) -> anyhow::Result<Vec<DashboardFile>> {
    let mut all = Vec::new();
    for file in documents::read(paths)? {
        for document in file.documents().with_context(|| format!("cannot read {}", file.name()))? {
            document.check_readable(DocumentKind::Dashboard)?;
            let is_json = file.path.extension().is_some_and(|extension| extension == "json");
            match document.content {
                Content::Dashboard(json) => {
                    all.push(DashboardFile::new((&file, document.origin, document.manifest), json, &all)?);
                }
                Content::Unknown(_) if is_json => bail!(not_a_dashboard(&file)),
                _ if file.below.is_none() && document.manifest.is_none() => bail!(not_a_dashboard(&file)),
                _ => document.report_skipped(),
            }
        }
    }
    ensure!(
        !all.is_empty(),
        "no dashboard found: expected Grafana JSON files, or ConfigMaps that contain them"
    );
    Ok(all)
}

fn not_a_dashboard(file: &InputFile) -> String {
    let text = match saturn_model::text::decode(&file.bytes) {
        Ok(text) => text,
        Err(error) => return format!("{}: {error}", file.name()),
    };
    match saturn_formats::json::from_str::<Value>(&text) {
        Err(error) => format!("{}: the dashboard is not valid JSON: {error}", file.name()),
        Ok(json) => match saturn_dashboards::unwrap(json) {
            Err(error) => format!("{}: {error}", file.name()),
            Ok(_) => format!("{}: expected a Grafana dashboard", file.name()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboards_without_a_uid_get_stable_and_distinct_ones() -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        for name in ["a", "b"] {
            std::fs::create_dir(folder.path().join(name))?;
            std::fs::write(folder.path().join(name).join("shop.json"), r#"{"title": "Shop", "uid": null}"#)?;
        }
        let uids = |path: PathBuf| anyhow::Ok(Vec::from_iter(load(&[path])?.into_iter().map(|one| one.uid)));
        let both = uids(folder.path().into())?;
        assert!(both.len() == 2 && both[0] != both[1], "{both:?}");
        assert_eq!(uids(folder.path().join("a/shop.json"))?, both[..1]);
        Ok(())
    }
}
