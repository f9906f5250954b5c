//! Finds the dashboard in a file, and says what a file is if it has none.

use serde_json::Value;

use crate::json::{fill, items, take, text};
use crate::{InvalidDashboard, resource};

/// Maximum length of a uid, as in Grafana.
const UID_BYTES_MAX: usize = 40;
const EXPECTED: &str = "expected a Grafana JSON object with a title and panels";

/// Whether an object with this `apiVersion` and `kind` is a dashboard resource of Grafana 12 or later.
pub fn is_resource(api_version: &str, kind: &str) -> bool {
    api_version.starts_with("dashboard.grafana.app/")
        && matches!(kind, "Dashboard" | "DashboardWithAccessInfo")
}

/// Returns the dashboard of an export, of a request or response of Grafana's API, or of a resource.
///
/// # Errors
/// If the file is no Grafana dashboard, or is damaged.
pub fn unwrap(mut file: Value) -> Result<Value, InvalidDashboard> {
    let mut dashboard = if file["dashboard"].is_object() {
        let mut dashboard = take(&mut file, "dashboard");
        let folder = take(&mut file, "meta.folderTitle");
        fill(&mut dashboard, "folder", Some(folder).filter(|folder| folder != "General"));
        dashboard
    } else {
        file
    };
    if is_resource(text(&dashboard["apiVersion"]), text(&dashboard["kind"])) {
        let name = take(&mut dashboard, "metadata.name");
        dashboard = take(&mut dashboard, "spec");
        if !dashboard.is_object() {
            return Err(InvalidDashboard("the resource has no spec".into()));
        }
        fill(&mut dashboard, "uid", name);
    }
    validate(&dashboard).map_err(InvalidDashboard)?;
    Ok(dashboard)
}

/// Describes a file that is something else.
fn foreign_kind(file: &Value) -> Option<String> {
    let has = |key: &str| !file[key].is_null();
    let kind = match file {
        Value::Array(_) => "a JSON array",
        _ if !file.is_object() => "a single JSON value",
        _ if has("panels") || has("rows") || resource::is_v2(file) => return None,
        _ if file["kind"] == "Dashboard" && file["spec"]["layouts"].is_array() => "a Perses dashboard",
        _ if has("kind") => return Some(format!("an object of kind {:.80}", file["kind"].to_string())),
        _ if has("widgets") => "a dashboard with widgets, as Datadog, CloudWatch and SigNoz export them",
        _ if has("pages") => "a New Relic dashboard",
        _ if has("attributes") || has("objects") => "a Kibana export",
        _ if has("groups") => "a rule file: load it with `saturnctl rules load`",
        _ if has("type") && (has("targets") || has("gridPos")) => {
            "a single panel: paste it into the JSON editor of a new panel"
        }
        _ if file["status"] == "error" || has("message") && !has("title") => "an error response",
        _ => return None,
    };
    Some(kind.to_owned())
}

fn validate(dashboard: &Value) -> Result<(), String> {
    if let Some(kind) = foreign_kind(dashboard) {
        return Err(format!("{EXPECTED}, but this is {kind}"));
    }
    if text(&dashboard["title"]).is_empty() {
        return Err(format!("{EXPECTED}, but the title is missing"));
    }
    let uid = text(&dashboard["uid"]);
    if uid.len() > UID_BYTES_MAX {
        return Err(format!(
            "the uid {uid:.80} has {} characters, over the limit of {UID_BYTES_MAX}",
            uid.len()
        ));
    }
    if resource::is_v2(dashboard) && !dashboard["layout"].is_object() {
        return Err("it has elements, but no layout".into());
    }
    for key in ["templating", "annotations"].into_iter().filter(|key| dashboard[*key].is_object()) {
        check_objects(&dashboard[key]["list"], &format!("{key}.list"))?;
    }
    check_panels(dashboard, "")
}

fn check_objects(list: &Value, path: &str) -> Result<(), String> {
    if !list.is_null() && !list.is_array() {
        return Err(format!("{path} must be a list"));
    }
    let position = items(list).iter().position(|item| !item.is_object());
    position.map_or(Ok(()), |index| Err(format!("{path}[{index}] must be an object")))
}

/// Checks the lists of a dashboard, a row or a panel.
fn check_panels(parent: &Value, prefix: &str) -> Result<(), String> {
    let lists =
        if prefix.is_empty() { &["panels", "rows"][..] } else { &["panels", "targets", "transformations"] };
    for key in lists {
        check_objects(&parent[*key], &format!("{prefix}{key}"))?;
        for (index, child) in
            items(&parent[*key]).iter().enumerate().filter(|_| matches!(*key, "panels" | "rows"))
        {
            check_panels(child, &format!("{prefix}{key}[{index}]."))?;
        }
    }
    Ok(())
}
