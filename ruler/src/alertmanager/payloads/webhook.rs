//! Renders webhook bodies: Alertmanager's format (version 4), or a custom payload from the configuration.

use serde::Serialize;

use super::super::config::Webhook;
use super::{HttpRequest, PayloadError, Renderer};
use crate::template::TemplateData;

/// Alertmanager's webhook body, with the fields in Alertmanager's order.
#[derive(Serialize)]
struct Message<'a> {
    #[serde(flatten)]
    data: &'a TemplateData,
    version: &'static str,
    #[serde(rename = "groupKey")]
    group_key: &'a str,
    #[serde(rename = "truncatedAlerts")]
    truncated_alerts: usize,
}

pub(super) fn render(webhook: &Webhook, render: &Renderer<'_>) -> Result<HttpRequest, PayloadError> {
    let url = render.secret("url", &webhook.url)?;
    let mut data = render.data.clone();
    let all = data.alerts.len();
    if let Ok(max @ 1..) = usize::try_from(webhook.max_alerts) {
        data.alerts.truncate(max);
    }
    let truncated_alerts = all - data.alerts.len();
    let request = match &webhook.payload {
        Some(payload) => {
            let render = Renderer { data: &data, ..*render };
            HttpRequest::post(url, &render.json("payload", payload)?)?
        }
        None => {
            let group_key = render.group_key;
            HttpRequest::post(url, &Message { data: &data, version: "4", group_key, truncated_alerts })?
        }
    };
    Ok(request.with_timeout(webhook.timeout_ms))
}
