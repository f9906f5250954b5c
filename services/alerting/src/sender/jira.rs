//! Creates, updates, resolves and reopens the Jira issue of an alert group.

use saturn_ruler::alertmanager::config::Secret;
use saturn_ruler::alertmanager::payloads::{HttpRequest, JiraIssue, ReceiverResponse, SendError};
use serde_json::json;

use super::Attempt;

impl Attempt<'_> {
    /// Brings the issue into the intended state. It starts with a search, so it can be repeated.
    pub(super) async fn sync_issue(&self, issue: JiraIssue) -> Result<ReceiverResponse, SendError> {
        // The names of transitions depend on the language.
        let call = |request: HttpRequest| self.call(request.with_header("Accept-Language", "en"));
        let response = call(issue.search).await?;
        let found = response.json();
        let found = found["issues"].as_array().ok_or_else(|| {
            SendError::permanent(format!("no issues in Jira's search result, with {}", response.summary()))
        })?;
        let Some(existing) = found.first() else {
            return if let Some(create) = issue.create { call(create).await } else { Ok(response) };
        };
        let url = format!("{}/{}", issue.update.url.reveal(), existing["key"].as_str().unwrap_or_default());
        let response = call(HttpRequest { url: Secret::new(&url), ..issue.update }).await?;
        let is_done = existing["fields"]["status"]["statusCategory"]["key"] == "done";
        if is_done == issue.is_done || issue.transition.is_empty() {
            return Ok(response);
        }
        let url = Secret::new(url + "/transitions");
        let offered = call(HttpRequest::get(url.clone())).await?.json();
        let transition = offered["transitions"]
            .as_array()
            .and_then(|all| all.iter().find(|one| one["name"] == issue.transition));
        let transition = transition.ok_or_else(|| {
            SendError::permanent(format!(
                "issue {} has no transition {:?}",
                existing["key"], issue.transition
            ))
        })?;
        call(HttpRequest::post(url, &json!({"transition": {"id": transition["id"]}}))?).await
    }
}
