//! Continues a group after this region was promoted to be the primary of its tenant.
//!
//! The state of rules is not replicated, but their `ALERTS_FOR_STATE` series are. The group starts again at the
//! time up to which the copy was complete, with the alerts that were active then. The samples of the following
//! seconds may be lost, so for a while no alert resolves.

use std::sync::Arc;

use saturn_cluster::Intervals;
use saturn_cluster::store::remove;
use saturn_model::TimestampMs;
use saturn_ring::{Promotion, Replication};
use saturn_ruler::rules::{GroupState, RuleKind, RuleState};

use super::{Evaluator, restore};
use crate::error::AlertingError;
use crate::outages::tracker::Outage;
use crate::stored::REMOVED_PREFIX;

impl Evaluator {
    /// This region's side of the tenant's replication.
    pub(super) fn replication(&self) -> Option<Replication> {
        self.context.client.state.serving().ok()?.coordinator.tenant(self.tenant()).replication.clone()
    }

    /// Whether the group is not evaluated because this region is the standby of its tenant.
    pub(super) fn is_standby(&self) -> bool {
        self.replication().is_some_and(|replication| !replication.is_primary())
    }

    /// Whether an evaluation at this time must not resolve alerts.
    pub(super) fn is_holding_alerts(&self, at: TimestampMs) -> bool {
        let hold_ms = i64::try_from(Intervals::get().failover_hold.as_millis()).unwrap_or(i64::MAX);
        self.replication()
            .and_then(|replication| replication.promotion)
            .is_some_and(|promotion| at.0 - promotion.at_ms < hold_ms)
    }

    /// Whether the group existed before a promotion, and has not been evaluated up to it.
    pub(super) fn predates(&self, promotion: Promotion) -> bool {
        self.state().last_evaluation.unwrap_or(self.stored.document.at).0 < promotion.at_ms
    }

    /// Replaces the state of the group by the one that the former primary has recorded.
    pub(super) async fn take_over(&self, promotion: Promotion) -> Result<(), AlertingError> {
        let (context, group, schedule) = (&self.context, &self.group.rules, self.group.schedule);
        let complete = Outage::before(promotion, 0).start.0;
        let first = schedule.at_or_before(TimestampMs(complete - context.wait_ms(self.tenant(), group)));
        let cursor = TimestampMs(first.0 - schedule.interval_ms);
        let mut state = GroupState { last_evaluation: Some(cursor), ..GroupState::new(group) };
        for (rule, state) in
            group.rules.iter().zip(&mut state.rules).filter(|(rule, _)| rule.kind != RuleKind::Recording)
        {
            let active =
                restore::active_since(&context.querier, self.tenant(), rule, TimestampMs(complete)).await;
            *state = RuleState::active_since(active.ok_or(AlertingError::IncompleteResults)?);
        }
        let _evaluating = self.evaluating.lock().await;
        let (name, kept) = (&self.stored.name, self.stored.name.state_key(REMOVED_PREFIX));
        let outdated =
            self.store.scan(&name.state_key(""))?.into_iter().filter(|(key, _)| !key.starts_with(&kept));
        self.store.commit(outdated.map(|(key, _)| remove(key)).collect()).await?;
        self.store.commit(name.state_entries(state.entries())).await?;
        {
            let mut status = self.status.lock();
            (status.provisional, status.stored, status.withdrawn) = (None, Some(cursor), Vec::new());
        }
        let mut progress = self.group.progress.lock();
        (progress.state, progress.cursor) = (Arc::new(state), cursor);
        Ok(())
    }
}
