//! Sends a tenant's notifications when they are due, and records their outcomes.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use saturn_cluster::store::StoreError;
use saturn_cluster::{failpoints, tasks};
use saturn_model::TimestampMs;
use saturn_model::work::WorkLimits;
use saturn_ring::Replication;
use saturn_ruler::alertmanager::notifier::DeliveryOutcome;
use saturn_ruler::alertmanager::payloads::RenderContext;
use saturn_ruler::alertmanager::state::{Delivery, NotificationReason};
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use saturn_ruler::template::fingerprint;
use tokio::sync::Semaphore;

use super::{SENDING_MAX, TenantState, TenantStore, for_stored_state};
use crate::config::RETRY_INTERVAL;
use crate::networks::PRIVATE_ADDRESS_ERROR;
use crate::outages::tracker::Outage;
use crate::sender::SendReport;
use crate::stored::{Event, EventKind};
use crate::tenant_store::context::NotificationContext;
use crate::ui_links;

/// A stalled receiver holds its requests for minutes, and must leave room for the others.
const SENDING_PER_TARGET_MAX: usize = SENDING_MAX / 4;
/// The history event of a larger notification does not list its alerts.
const EVENT_ALERTS_MAX: usize = 50;

impl TenantStore {
    /// Sends notifications when they are due. Returns when this node no longer leads the shard.
    pub(super) async fn notify(self: &Arc<Self>) {
        let mut has_taken_over = false;
        let mut reunited_ms = 0;
        loop {
            if self.standby_error().is_some() {
                has_taken_over = false;
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
            if !std::mem::replace(&mut has_taken_over, true) && self.take_over().await.is_err() {
                return;
            }
            let next = self.state.lock().await.notifier.next_wake();
            let pause = next.map(|time| u64::try_from(time.0 - self.context.now().0).unwrap_or(0));
            let sleep = async {
                match pause {
                    Some(ms) => tokio::time::sleep(Duration::from_millis(ms)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = sleep => {}
                () = self.notifier_changed.notified() => {}
            }
            let repeated = self.repeat_after_reunion(&mut reunited_ms).await;
            if let Err(error) = repeated.and(self.flush().await) {
                tracing::debug!(
                    tenant = %self.tenant, %error,
                    "this node stopped sending notifications for a tenant"
                );
                return;
            }
        }
    }

    /// Continues the work of the previous leader, or of the former primary region.
    async fn take_over(&self) -> Result<(), StoreError> {
        let mut state = self.state.lock().await;
        if let Some(promotion) = self.replication().and_then(|replication| replication.promotion) {
            let outage = Outage::before(promotion, self.context.outages.wait_ms_max);
            let changes = state.notifier.extend_alerts(outage.start..outage.end, outage.deadline);
            self.change(&mut state, changes, Vec::new()).await?;
        }
        // This node's settings may differ from those of the previous leader.
        let changes = state.notifier.regroup(self.context.now());
        self.change(&mut state, changes, Vec::new()).await
    }

    /// Notifies of firing alerts again, because a former primary without input may have reported them as resolved.
    /// `handled_ms` is the last end of a period with two primaries for which that was done.
    async fn repeat_after_reunion(&self, handled_ms: &mut i64) -> Result<(), StoreError> {
        let primary = self.replication().filter(Replication::is_primary);
        let reunited_ms = primary.map_or(0, |replication| replication.order.reunited_ms);
        if reunited_ms <= *handled_ms {
            return Ok(());
        }

        let mut state = self.state.lock().await;
        let changes = state.notifier.repeat_notifications(TimestampMs(reunited_ms));
        *handled_ms = reunited_ms;
        self.change(&mut state, changes, Vec::new()).await
    }

    /// Keeps alerts from expiring because their senders could not renew them.
    pub(super) async fn extend_alerts_after_outage(&self, state: &mut TenantState) -> Result<(), StoreError> {
        let outage = self.context.outages.recent(&self.tenant, self.store.shard());
        // The end of an outage that is still going on moves with the clock.
        let is_new = |end: TimestampMs| state.extended_for.is_none_or(|known| end.0 - known.0 >= 1000);
        let Some(outage) = outage.filter(|outage| is_new(outage.end)) else { return Ok(()) };
        state.extended_for = Some(outage.end);
        let changes = state.notifier.extend_alerts(outage.start..outage.end, outage.deadline);
        self.change(state, changes, Vec::new()).await
    }

    async fn flush(self: &Arc<Self>) -> Result<(), StoreError> {
        let mut state = self.state.lock().await;
        if self.standby_error().is_some() {
            return Ok(());
        }
        self.extend_alerts_after_outage(&mut state).await?;
        let now = self.context.now();
        let limits = self.store.limits(&self.tenant)?;
        // Each notification holds a copy of its alerts, so new ones wait while too many are undelivered.
        let has_room = state.notifier.state().pending_bytes() < limits.work_memory_max;
        if has_room {
            let budget =
                self.context.pool.budget(&self.tenant, WorkLimits { steps_max: u64::MAX, ..limits.work() });
            let changes = budget.enter(|| state.notifier.tick(now));
            self.change(&mut state, changes, Vec::new()).await?;
        }
        state.sending_to.retain(|_, permits| Arc::strong_count(permits) > 1);
        for delivery in state.notifier.take_deliveries(now) {
            failpoints::hit("notification: committed");
            let (tenant_store, active) = (Arc::clone(self), Arc::clone(&state.active_config));
            let work = for_stored_state(limits.work());
            let permits = state.sending_to.entry(delivery.target.clone());
            let permits =
                Arc::clone(permits.or_insert_with(|| Arc::new(Semaphore::new(SENDING_PER_TARGET_MAX))));
            tasks::spawn("notification", async move {
                let _permits = (permits.acquire().await, tenant_store.sending.acquire().await);
                let this = Arc::clone(&tenant_store);
                let delivering = async move { this.deliver(&active, &delivery, work).await };
                tenant_store.context.pool.run(&tenant_store.tenant, delivering).await;
            });
        }
        drop(state);
        if !has_room {
            self.context
                .client
                .state
                .record_blocked("work_memory_max", &format!("notifications of tenant {}", self.tenant));
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    async fn deliver(&self, active: &TenantAlertmanagerConfig, delivery: &Delivery, work: WorkLimits) {
        if self.is_closed.load(Ordering::Relaxed) {
            return;
        }
        let budget = self.context.pool.budget(&self.tenant, work);
        let NotificationContext { links, sender, metrics, .. } = &*self.context;
        let external_url = links.external_url.as_str();
        let acknowledge_url = links.create(&self.tenant, delivery);
        let page_url = ui_links::notification_page(external_url, &self.tenant, delivery);
        let context = RenderContext {
            templates: &active.templates,
            external_url,
            acknowledge_url: &acknowledge_url,
            page_url: &page_url,
            now: self.context.now(),
        };
        let target = &delivery.target;
        let mut report = match active.config.integration(target) {
            Some(integration) => {
                let sending =
                    AssertUnwindSafe(Arc::clone(&budget).scope(sender.send(integration, delivery, context)));
                sending
                    .catch_unwind()
                    .await
                    .unwrap_or_else(|_| SendReport::failed("internal error: see the node's log"))
            }
            None => SendReport::failed("the receiver was removed"),
        };
        if report.outcome == DeliveryOutcome::Failed
            && budget.exceeded().is_some_and(|error| error.setting().is_none())
        {
            report.outcome = DeliveryOutcome::Retry { after_ms: None, sent: 0 };
        }
        drop(budget);
        failpoints::hit("notification: sent");
        let now = self.context.now();
        metrics.record_notification(&target.kind, &report.outcome, || latency_ms(delivery, now));
        if !report.is_delivered() {
            let (tenant, receiver, error) = (&self.tenant, &target.receiver, &report.detail);
            tracing::warn!(%tenant, receiver, kind = target.kind, error, "notification delivery failed");
            if error.contains(PRIVATE_ADDRESS_ERROR) {
                let subject = format!("notifications of tenant {tenant} to the receiver {receiver:?}");
                self.context.client.state.record_blocked("--alerting.private-networks", &subject);
            }
        }
        let mut state = self.state.lock().await;
        let TenantState { failures, notifier, .. } = &mut *state;
        failures.record(delivery, &report, notifier.state(), now);
        let changes = state.notifier.record_outcome(now, &delivery.id, &report.outcome);
        if let Err(error) =
            self.change(&mut state, changes, vec![delivery_event(delivery, &report, now)]).await
        {
            tracing::info!(
                tenant = %self.tenant, %error,
                "cannot store the result of a notification; the next shard leader may resend it with the \
                 same idempotency key"
            );
        }
        failpoints::hit("notification: settled");
    }
}

/// The history event for a notification attempt.
fn delivery_event(delivery: &Delivery, attempt: &SendReport, now: TimestampMs) -> Event {
    let kind = if attempt.is_delivered() { EventKind::Notified } else { EventKind::NotificationFailed };
    let alerts = || delivery.notifications.iter().flat_map(|report| &report.alerts);
    let resolved = alerts().filter(|alert| alert.resolved_at.is_some()).count();
    let reason = delivery.notifications.first().map_or("", |report| report.reason.as_str());
    let mut detail = format!(
        "{} ({}): {reason}, {} firing, {resolved} resolved",
        delivery.target.receiver,
        delivery.target.kind,
        alerts().count() - resolved,
    );
    if !attempt.is_delivered() {
        detail += &format!(": {}", attempt.detail);
    }
    let mut labels = alerts().next().map(|alert| alert.labels.clone()).unwrap_or_default();
    for alert in alerts() {
        labels.retain(|name, value| alert.labels.get(name) == Some(value));
    }
    let is_listed = alerts().count() <= EVENT_ALERTS_MAX;
    let ids = alerts().filter(|_| is_listed).map(|alert| fingerprint(&alert.labels)).collect();
    Event { at: now, kind, labels, by: String::new(), detail, alerts: ids, matchers: Vec::new() }
}

/// The time since the latest of the newly notified alerts started firing.
fn latency_ms(delivery: &Delivery, now: TimestampMs) -> Option<i64> {
    let is_news = |reason: NotificationReason| {
        matches!(reason, NotificationReason::First | NotificationReason::NewAlerts)
    };
    let reports = delivery.notifications.iter().filter(|report| is_news(report.reason));
    let firing = reports.flat_map(|report| &report.alerts).filter(|alert| alert.resolved_at.is_none());
    firing.map(|alert| now.0 - alert.starts_at.0).min()
}
