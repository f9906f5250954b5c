//! Sends the alerts of rules to the built-in Alertmanager, or to external ones.

use std::time::Duration;

use anyhow::Context as _;
use saturn_model::TenantId;
use saturn_ruler::alertmanager::notifier::AlertSource;
use saturn_ruler::rules::{ALERTS_PER_REQUEST_MAX, OutgoingAlert, SendOptions, ServerContext};
use serde_json::json;

use crate::error::{AlertingError, with_causes};
use crate::rpc::AlertingClient;
use crate::stored::GroupName;
use crate::ui_links::graph_of_tenant;

/// Maximum number of alerts per request to the built-in Alertmanager, which has a work budget for each
/// request.
const BATCH_ALERTS_MAX: usize = 1000;
/// The built-in Alertmanager gets a firing alert at least this often, so that its annotations stay current.
const BUILT_IN_RESEND_MS: i64 = 40_000;
/// An alert stays valid there for this long, so that an outage of its group's shard does not resolve it.
const BUILT_IN_LIFETIME_MS: i64 = 3_600_000;
/// How often a firing alert is resent to external Alertmanagers, as in Prometheus.
const EXTERNAL_RESEND_MS: i64 = 60_000;
const EXTERNAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The destination of the alerts that rules produce.
pub(crate) struct AlertNotifier {
    /// The URLs of external Alertmanagers. If there are none, alerts go to the tenant's store.
    alertmanagers: Vec<String>,
    /// The operator has chosen these URLs, so the network policy does not apply.
    http: reqwest::Client,
    client: AlertingClient,
}

impl AlertNotifier {
    pub(crate) fn new(alertmanagers: Vec<String>, client: AlertingClient) -> anyhow::Result<Self> {
        let tls = saturn_tls::ClientOptions { http2: true, ..Default::default() }.build()?;
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .timeout(EXTERNAL_TIMEOUT)
            .build()
            .context("cannot create an HTTP client")?;
        Ok(Self { alertmanagers, http, client })
    }

    pub(crate) fn is_built_in(&self) -> bool {
        self.alertmanagers.is_empty()
    }

    /// When a group with this interval sends its alerts.
    pub(crate) fn options<'a>(&self, interval_ms: i64, server: ServerContext<'a>) -> SendOptions<'a> {
        let (resend_delay_ms, lifetime_ms) = match self.is_built_in() {
            true => ((BUILT_IN_RESEND_MS - interval_ms).max(0), BUILT_IN_LIFETIME_MS),
            false => (EXTERNAL_RESEND_MS, 4 * EXTERNAL_RESEND_MS),
        };
        SendOptions { resend_delay_ms, lifetime_ms: lifetime_ms.max(interval_ms.saturating_mul(4)), server }
    }

    /// Sends the alerts of a group. `is_late` says that the group is catching up.
    pub(crate) async fn send(
        &self,
        group: &GroupName,
        alerts: &[OutgoingAlert],
        is_late: bool,
    ) -> Result<(), AlertingError> {
        let with_tenant = |alert: &OutgoingAlert| OutgoingAlert {
            generator_url: graph_of_tenant(&alert.generator_url, &group.tenant),
            ..alert.clone()
        };
        let alerts = Vec::from_iter(alerts.iter().map(with_tenant));
        if !self.is_built_in() {
            return self.forward(&group.tenant, &alerts).await;
        }
        let encode = |alert: &OutgoingAlert| {
            let mut json = json!(alert);
            json["evaluatedAt"] = json!(alert.evaluated_at);
            json
        };
        // A rejected batch must not keep the others from being renewed.
        let mut outcome = Ok(());
        for batch in alerts.chunks(BATCH_ALERTS_MAX) {
            let source = AlertSource::Rules { group: group.id(), is_late };
            let reply =
                self.client.post_alerts(&group.tenant, batch.iter().map(encode).collect(), source).await?;
            if reply.status != 200 {
                outcome = Err(AlertingError::AlertsRejected(reply.body));
            }
        }
        outcome
    }

    /// Sends alerts to external Alertmanagers. Succeeds if at least one accepts them.
    async fn forward(&self, tenant: &TenantId, alerts: &[OutgoingAlert]) -> Result<(), AlertingError> {
        let mut last = Err(AlertingError::NoAlertmanager);
        for url in &self.alertmanagers {
            let mut outcome = Ok(());
            for part in alerts.chunks(ALERTS_PER_REQUEST_MAX) {
                let call =
                    self.http.post(format!("{url}/api/v2/alerts")).header("X-Scope-OrgID", tenant.as_str());
                outcome = match call.json(part).send().await {
                    Ok(response) if response.status().is_success() => outcome,
                    Ok(response) => {
                        Err(AlertingError::AlertmanagerStatus { url: url.clone(), status: response.status() })
                    }
                    Err(error) => Err(AlertingError::AlertmanagerUnreachable {
                        url: url.clone(),
                        reason: with_causes(&error.without_url()),
                    }),
                };
            }
            last = last.or(outcome);
        }
        last
    }
}
