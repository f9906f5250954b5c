//! Renders the requests that keep one Jira issue for each alert group.

use serde_json::{Map, Value, json};

use super::super::config::Jira;
use super::{HttpRequest, Limit, PayloadError, Renderer, Secret, join_url, truncate};
use crate::template::AlertStatus;

/// Maximum length of a summary, in characters.
const SUMMARY_MAX: usize = 255;
const DESCRIPTION_LIMIT: Limit = Limit::Characters(32_767);
/// In version 3 of the API, the limit applies to the encoded document.
const DOCUMENT_LIMIT: Limit = Limit::Characters(28_000);

/// The intended state of a group's issue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JiraIssue {
    /// The search for an existing issue.
    pub search: HttpRequest,
    /// The request to send if there is none. Resolved alerts need no new issue.
    pub create: Option<HttpRequest>,
    /// The request to send otherwise, once the issue's key is appended to its URL.
    pub update: HttpRequest,
    /// Whether the issue should be done.
    pub is_done: bool,
    /// The name of the transition to that state; empty if none is configured.
    pub transition: String,
}

pub(super) fn render(jira: &Jira, renderer: &Renderer<'_>) -> Result<JiraIssue, PayloadError> {
    let is_done = renderer.data.status() == AlertStatus::Resolved;
    // Alertmanager uses the same label, so its open issues are continued.
    let label = format!("ALERT{{{}}}", renderer.incident_key());
    let project = renderer.destination("project", &jira.project)?;
    let post = |fields: &Map<String, Value>| {
        HttpRequest::post(Secret::new(join_url(&jira.api_url, "issue")), &json!({"fields": fields}))
    };
    let mut fields = fields(jira, &project, &label, renderer)?;
    let create = (!is_done).then(|| post(&fields)).transpose()?;
    fields.retain(|name, _| {
        (name != "summary" || jira.summary.is_updated)
            && (name != "description" || jira.description.is_updated)
    });
    Ok(JiraIssue {
        search: search(jira, &project, &label, is_done)?,
        create,
        update: HttpRequest { method: "PUT", ..post(&fields)? },
        is_done,
        transition: if is_done { &jira.resolve_transition } else { &jira.reopen_transition }.clone(),
    })
}

fn search(jira: &Jira, project: &str, label: &str, is_done: bool) -> Result<HttpRequest, PayloadError> {
    let mut conditions = Vec::new();
    if !jira.wont_fix_resolution.is_empty() {
        conditions
            .push(format!("(resolution is EMPTY or resolution != {})", json!(jira.wont_fix_resolution)));
    }
    conditions.push(match jira.reopen_duration_ms / 60_000 {
        minutes @ 1.. if !is_done && !jira.reopen_transition.is_empty() => {
            format!("(resolutiondate is EMPTY OR resolutiondate >= -{minutes}m)")
        }
        _ => "statusCategory != Done".to_owned(),
    });
    conditions.extend([format!("project={}", json!(project)), format!("labels={}", json!(label))]);
    let query = conditions.join(" and ") + " order by status ASC,resolutiondate DESC";
    let is_hosted = || jira.api_url.split('/').nth(2).is_some_and(|host| host.ends_with("atlassian.net"));
    let url = match jira.is_cloud.unwrap_or_else(is_hosted) {
        true => join_url(&jira.api_url, "search/jql").replacen("/rest/api/2/", "/rest/api/3/", 1),
        false => join_url(&jira.api_url, "search"),
    };
    HttpRequest::post(Secret::new(url), &json!({"jql": query, "fields": ["status"], "maxResults": 2}))
}

fn fields(
    jira: &Jira,
    project: &str,
    label: &str,
    renderer: &Renderer<'_>,
) -> Result<Map<String, Value>, PayloadError> {
    // Jira rejects line breaks in a summary, and labels that are empty or contain spaces.
    let summary = renderer.text("summary", &jira.summary.template)?.replace(['\r', '\n'], " ");
    let mut labels = vec![label.to_owned()];
    for template in &jira.labels {
        labels.push(renderer.text("labels", template)?.trim().replace(char::is_whitespace, "_"));
    }
    labels.retain(|label| !label.is_empty());
    labels.sort();
    let priority = renderer.text("priority", &jira.priority)?;
    let is_version_3 = jira.api_url.trim_end_matches('/').ends_with("/3");
    let limit = if is_version_3 { DOCUMENT_LIMIT } else { DESCRIPTION_LIMIT };
    let description = renderer.fitted("description", &jira.description.template, limit)?;
    let encode = |text: String| if is_version_3 { document(&text) } else { text.into() };
    let standard = [
        ("project", Some(json!({"key": project}))),
        ("issuetype", Some(json!({"name": renderer.text("issue_type", &jira.issue_type)?}))),
        ("summary", Some(truncate(summary, SUMMARY_MAX).into())),
        ("labels", Some(labels.into())),
        ("priority", (!priority.is_empty()).then(|| json!({"name": priority}))),
        ("description", (!description.trim().is_empty()).then(|| encode(description))),
    ];
    let mut fields: Map<String, Value> =
        standard.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    for (name, value) in &jira.fields {
        fields.insert(name.clone(), renderer.json("fields", value)?);
    }
    Ok(fields)
}

/// Version 3 of the API takes a document in Atlassian's JSON format. Other text becomes one paragraph.
fn document(text: &str) -> Value {
    serde_json::from_str(text).ok().filter(Value::is_object).unwrap_or_else(|| {
        let content = [json!({"type": "text", "text": text})];
        json!({"type": "doc", "version": 1, "content": [{"type": "paragraph", "content": content}]})
    })
}
