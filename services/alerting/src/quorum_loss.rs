//! Notifies the operator that alerting cannot work, because this node has no quorum. It uses nothing but this node's copy of
//! an Alertmanager configuration, so routes, silences and inhibitions do not apply.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use saturn_cluster::documents::Document;
use saturn_cluster::{Encryption, Intervals, encode_json, replace_file};
use saturn_model::{Labels, TimestampMs};
use saturn_ruler::alertmanager::check::single_alert_delivery;
use saturn_ruler::alertmanager::config::Integration;
use saturn_ruler::alertmanager::payloads::RenderContext;
use saturn_ruler::alertmanager::routing::format_labels;
use saturn_ruler::alertmanager::state::ReportedAlert;
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;
use uuid::Uuid;

use crate::config::{QuorumLossConfig, RETRY_INTERVAL};
use crate::rpc::TenantRequest;
use crate::tenant_store::active_config;
use crate::tenant_store::context::NotificationContext;

const ALERT_NAME: &str = "SaturnQuorumLost";
/// A recovery must last, the configuration is fetched, and a failed notification is retried, at this part of the time after
/// which the alert fires.
const SHORT_PART: u32 = 8;
const REPEAT_INTERVAL_MS: i64 = 4 * 3_600_000;

/// The contents of the file. A node may have to fire or resolve the alert after a restart.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Saved {
    configuration: Option<Document>,
    incident: Option<Incident>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Incident {
    alert: ReportedAlert,
    /// Identifies the current notification in all attempts.
    notification: Uuid,
    /// When each integration received the firing alert, by its position in the receiver.
    notified: BTreeMap<usize, TimestampMs>,
}

/// The alert `SaturnQuorumLost` of this node.
pub struct QuorumLossAlert {
    config: QuorumLossConfig,
    encryption: Encryption,
    context: Arc<NotificationContext>,
    external_labels: Labels,
    saved: watch::Sender<Saved>,
    config_problem: Mutex<Option<String>>,
}

impl QuorumLossAlert {
    pub(crate) fn new(
        config: QuorumLossConfig,
        encryption: Encryption,
        context: Arc<NotificationContext>,
        external_labels: Labels,
    ) -> Self {
        let stored = std::fs::read(&config.file).unwrap_or_default();
        let saved =
            encryption.decode_line(&config.file, &stored).and_then(|json| serde_json::from_slice(&json).ok());
        let saved = watch::Sender::new(saved.unwrap_or_default());
        Self { config, encryption, context, external_labels, saved, config_problem: Mutex::default() }
    }

    /// The name of the receiver.
    pub fn receiver(&self) -> String {
        self.config.receiver.clone()
    }

    /// Why the receiver cannot be notified, for `saturnctl doctor`.
    pub fn problem(&self) -> Option<String> {
        self.config_problem.lock().clone()
    }

    /// Never returns.
    pub(crate) async fn run(&self) {
        tokio::join!(self.save(), self.copy_configuration(), self.watch_quorum());
    }

    fn active_config(&self) -> Arc<TenantAlertmanagerConfig> {
        match &self.config.tenant {
            Some(tenant) => active_config(&self.context, tenant, self.saved.borrow().configuration.as_ref()),
            None => Arc::clone(&self.context.fallback),
        }
    }

    fn integrations<'a>(&self, active: &'a TenantAlertmanagerConfig) -> &'a [Integration] {
        active.config.receiver(&self.config.receiver).map_or(&[], |receiver| &receiver.integrations)
    }

    /// Nothing waits for the file, because a failed disk may be the reason for the alert.
    async fn save(&self) {
        let mut saved = self.saved.subscribe();
        while saved.changed().await.is_ok() {
            let json = encode_json(&*saved.borrow_and_update());
            let file = self.config.file.clone();
            let stored = self.encryption.encode_line(&file, json.into());
            let writing = tokio::task::spawn_blocking(move || replace_file(&file, &stored?));
            if !matches!(writing.await, Ok(Ok(()))) {
                sleep(RETRY_INTERVAL).await;
                saved.mark_changed();
            }
        }
    }

    async fn copy_configuration(&self) {
        self.context.client.state.until_serving().await;
        loop {
            if let Some(tenant) = &self.config.tenant
                && let Ok(Ok(current)) =
                    self.context.client.call_tenant_store(tenant, TenantRequest::Configuration).await
                && self.saved.borrow().configuration != current
            {
                self.saved.send_modify(|saved| saved.configuration = current);
            }

            let problem = self.check_receiver().await;
            *self.config_problem.lock() = problem;
            sleep(short_interval()).await;
        }
    }

    async fn check_receiver(&self) -> Option<String> {
        let mut active = (*self.active_config()).clone();
        if self.integrations(&active).is_empty() {
            return Some(
                "the Alertmanager configuration has no such receiver with an integration".to_owned(),
            );
        }
        active.config.receivers.retain(|receiver| receiver.name == self.config.receiver);
        self.context.sender.warnings(&active).await.into_iter().next()
    }

    async fn watch_quorum(&self) {
        let mut lost_since = None;
        let mut last_lost = Instant::now();
        let mut next_attempt = Instant::now();
        loop {
            sleep(RETRY_INTERVAL).await;
            let Ok(cluster) = self.context.client.state.cluster() else { continue };
            let known = self.saved.borrow().incident.clone();
            let mut incident = known.clone();
            let is_firing = known.as_ref().is_some_and(|incident| incident.alert.resolved_at.is_none());

            if let Some(reason) = cluster.quorum_problem() {
                last_lost = Instant::now();
                let lost_for = lost_since.get_or_insert(last_lost).elapsed();
                if lost_for >= Intervals::get().quorum_loss && !is_firing {
                    incident = Some(self.new_incident(cluster.id().as_str(), &reason, lost_for));
                }
            } else if last_lost.elapsed() >= short_interval() {
                lost_since = None;
                if let Some(incident) = incident.as_mut().filter(|_| is_firing) {
                    incident.alert.resolved_at = Some(self.context.now());
                    incident.notification = Uuid::new_v4();
                }
            }

            if incident != known || Instant::now() >= next_attempt {
                next_attempt = Instant::now() + short_interval();
                if let Some(open) = incident {
                    incident = self.notify(open).await;
                }
            }
            if incident != known {
                self.saved.send_modify(|saved| saved.incident = incident);
            }
        }
    }

    fn new_incident(&self, node: &str, reason: &str, lost_for: Duration) -> Incident {
        let own = [("alertname", ALERT_NAME), ("severity", "critical"), ("node", node)];
        let labels = self.external_labels.iter().chain(own);
        let annotations = [
            ("summary", format!("Saturn node {node} has no quorum, so other alerts may not be sent")),
            ("description", format!("Node {node} reports that {reason}. Run `saturnctl doctor`.")),
        ];

        let alert = ReportedAlert {
            labels: labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            annotations: annotations.map(|(name, text)| (name.to_owned(), text)).into(),
            starts_at: TimestampMs(self.context.now().0 - lost_for.as_millis() as i64),
            resolved_at: None,
            generator_url: self.context.links.external_url.clone(),
        };
        Incident { alert, notification: Uuid::new_v4(), notified: BTreeMap::new() }
    }

    /// Notifies the integrations that do not know the alert's state. Returns `None` once all know of its end.
    async fn notify(&self, mut incident: Incident) -> Option<Incident> {
        let active = self.active_config();
        let integrations = self.integrations(&active);
        let now = self.context.now();
        let is_resolved = incident.alert.resolved_at.is_some();
        if is_resolved {
            incident.notified.retain(|at, _| integrations.get(*at).is_some_and(|own| own.send_resolved));
        } else if incident.notified.values().any(|sent| now.0 - sent.0 >= REPEAT_INTERVAL_MS) {
            incident.notified.clear();
            incident.notification = Uuid::new_v4();
        }

        let due: Vec<usize> =
            (0..integrations.len()).filter(|at| incident.notified.contains_key(at) == is_resolved).collect();
        let outcomes = join_all(due.iter().map(|at| self.send(&active, *at, &incident))).await;
        for (at, _) in due.into_iter().zip(outcomes).filter(|(_, is_delivered)| *is_delivered) {
            if is_resolved {
                incident.notified.remove(&at);
            } else {
                incident.notified.insert(at, now);
            }
        }
        (!is_resolved || !incident.notified.is_empty()).then_some(incident)
    }

    async fn send(&self, active: &TenantAlertmanagerConfig, position: usize, incident: &Incident) -> bool {
        let receiver = &self.config.receiver;
        let integration = &self.integrations(active)[position];
        let mut delivery = single_alert_delivery(integration.target(receiver), incident.alert.clone());
        delivery.id = format!("{:032x}", incident.notification.as_u128() ^ position as u128);
        // With one group for all nodes, the recovery of one would close the incidents of the others.
        for group in &mut delivery.notifications {
            group.group_labels.clone_from(&incident.alert.labels);
            group.group = format!("{{}}:{}", format_labels(&group.group_labels));
            group.log_entry.group_key.clone_from(&group.group);
        }

        let NotificationContext { links, sender, metrics, .. } = &*self.context;
        let render = RenderContext {
            templates: &active.templates,
            external_url: &links.external_url,
            acknowledge_url: "",
            page_url: "",
            now: self.context.now(),
        };
        let report = sender.send(integration, &delivery, render).await;
        metrics.record_notification(&delivery.target.kind, &report.outcome, || None);
        if !report.is_delivered() {
            tracing::warn!(receiver, error = report.detail, "cannot send {ALERT_NAME}; retrying");
        }
        report.is_delivered()
    }
}

fn short_interval() -> Duration {
    Intervals::get().quorum_loss / SHORT_PART
}
