//! Renders webhook bodies: Alertmanager's format (version 4), or a custom payload from the configuration.
//! incident.io takes the same format.

use serde::Serialize;

use super::super::config::{IncidentIo, Webhook};
use super::{HttpRequest, PayloadError, Renderer, truncate};
use crate::template::{TemplateData, to_go_json};

/// Maximum size of a request to incident.io.
const INCIDENT_IO_BYTES_MAX: usize = 512_000;
/// The length to which annotations are cut if a single alert exceeds that size, in characters.
const ANNOTATION_MAX: usize = 4096;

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
    let (data, truncated_alerts) = limited(render.data, webhook.max_alerts);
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

/// Applies `max_alerts`. Also returns the number of omitted alerts.
fn limited(all: &TemplateData, max_alerts: u64) -> (TemplateData, usize) {
    let mut data = all.clone();
    if let Ok(max @ 1..) = usize::try_from(max_alerts) {
        data.alerts.truncate(max);
    }
    let omitted = all.alerts.len() - data.alerts.len();
    (data, omitted)
}

/// Spreads the alerts over as many requests as their size needs.
pub(super) fn incident_io(
    source: &IncidentIo,
    render: &Renderer<'_>,
) -> Result<Vec<HttpRequest>, PayloadError> {
    let url = render.secret("url", &source.url)?;
    let (mut data, truncated_alerts) = limited(render.data, source.max_alerts);
    let (mut batches, mut requests) = (vec![std::mem::take(&mut data.alerts)], Vec::new());
    while let Some(alerts) = batches.pop() {
        data.alerts = alerts;
        if to_go_json(&data)
            .is_ok_and(|json| json.len() + 2 * render.group_key.len() + 64 > INCIDENT_IO_BYTES_MAX)
        {
            let [alert] = &mut data.alerts[..] else {
                batches
                    .extend([data.alerts.split_off(data.alerts.len() / 2), std::mem::take(&mut data.alerts)]);
                continue;
            };
            alert
                .annotations
                .values_mut()
                .for_each(|text| *text = truncate(std::mem::take(text), ANNOTATION_MAX));
        }
        let message = Message { data: &data, version: "1", group_key: render.group_key, truncated_alerts };
        let request = HttpRequest::post(url.clone(), &message)?.with_timeout(source.timeout_ms);
        requests.push(match source.token.value.reveal() {
            "" => request,
            token => request.with_header("Authorization", format!("Bearer {token}")),
        });
    }
    Ok(requests)
}
