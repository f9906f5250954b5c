//! Ends the alerts and series of rules that were removed from a group. The rules may be moving to another
//! group, so their state is kept until a successor has taken over, or until a grace period has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_cluster::store::{ShardStore, remove};
use saturn_model::{Labels, METRIC_NAME, MemoryReservation, TimestampMs};
use saturn_promql::{Value, VectorSample};
use saturn_ruler::rules::{
    GroupState, GroupStateEntry, OutgoingAlert, RemovedRules, RuleHealth, RuleKey, RuleQueryResult,
    RuleState, firing_labels, parse_group,
};

use crate::error::AlertingError;
use crate::evaluator::context::{EvaluationContext, TenantShare};
use crate::querier::RuleQuery;
use crate::rule_index::{FoundRule, GroupProgress, IndexedGroup, Registration};
use crate::stored::{GroupName, REMOVED_PREFIX};
use crate::timing::Timing;

const TEXT_KEY: &str = "text";
/// The time that a client has to add a rule elsewhere after it has removed it.
const GRACE: Duration = Duration::from_secs(30);
/// Maximum time to wait for a successor's first evaluation, or for an unavailable shard.
const WAIT_MAX: Duration = Duration::from_secs(900);
/// The pause between checks doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// The state entries that store the rules which a version of a group has removed.
pub(crate) fn entries(removed: &RemovedRules, version: u64) -> Vec<GroupStateEntry> {
    let entries =
        removed.state.entries().into_iter().chain([(TEXT_KEY.to_owned(), Some(removed.group.to_yaml()))]);
    entries.map(|(key, value)| (format!("{REMOVED_PREFIX}{version}/{key}"), value)).collect()
}

/// Decodes the removed rules among a group's state entries, by version.
pub(crate) fn from_entries(entries: &[(String, Vec<u8>)]) -> Vec<(u64, RemovedRules)> {
    let mut versions: BTreeMap<&str, BTreeMap<&str, &[u8]>> = BTreeMap::new();
    for (key, value) in entries {
        if let Some((version, key)) = key.strip_prefix(REMOVED_PREFIX).and_then(|key| key.split_once('/')) {
            versions.entry(version).or_default().insert(key, value);
        }
    }
    let decoded = versions.into_iter().filter_map(|(version, entries)| {
        let group = parse_group(str::from_utf8(entries.get(TEXT_KEY)?).ok()?).ok()?;
        Some((
            version.parse().ok()?,
            RemovedRules { state: GroupState::from_entries(&group, entries).ok()?, group },
        ))
    });
    decoded.collect()
}

/// The pending cleanup of the rules that one change has removed.
pub(crate) struct Cleanup {
    context: Arc<EvaluationContext>,
    store: Arc<ShardStore>,
    group: Registration,
    version: u64,
    share: Arc<TenantShare>,
    /// The state counts against the tenant's limit until it is gone.
    _memory: MemoryReservation,
}

impl Cleanup {
    pub(crate) fn new(
        context: Arc<EvaluationContext>,
        store: Arc<ShardStore>,
        name: GroupName,
        version: u64,
        removed: RemovedRules,
    ) -> Self {
        let RemovedRules { group: rules, state } = removed;
        let share = context.share(&name.tenant);
        let memory = share.memory.empty_reservation();
        memory.resize(state.bytes() + rules.to_yaml().len());
        let cursor = state.last_evaluation.unwrap_or(context.now());
        let progress = Mutex::new(GroupProgress { state: Arc::new(state), cursor, is_sent: true });
        let limits = store.limits(&name.tenant).unwrap_or_default();
        let Timing { schedule, ticks } = Timing::of(&name.tenant, &name.namespace, &rules, &limits);
        let group = context.index.register(IndexedGroup {
            name,
            rules,
            schedule,
            ticks,
            is_removed: true,
            pending: Mutex::default(),
            progress,
        });
        Self { context, store, group, version, share, _memory: memory }
    }

    /// Returns when the rules are gone. If this node fails before that, the next leader starts again.
    pub(crate) async fn run(self: Arc<Self>) {
        let (began, mut pause) = (Instant::now(), PAUSE_MAX / 4);
        loop {
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
            let this = Arc::clone(&self);
            match self
                .context
                .pool
                .run(&self.group.name.tenant, async move { this.try_finish(began.elapsed()).await })
                .await
            {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    tracing::info!(group = self.group.name.group, %error, "cannot clean up removed rules; retrying")
                }
            }
        }
    }

    async fn try_finish(&self, waited: Duration) -> Result<bool, AlertingError> {
        let (name, rules) = (&self.group.name, &self.group.rules);
        let keys = rules.rules.iter().flat_map(|rule| rules.related_keys(rule)).collect();
        let (mut found, is_complete) = self.context.client.find_rules(name, keys).await;
        let GroupProgress { state, cursor, .. } = self.group.progress.lock().clone();
        // Provisional alerts are ahead of the cursor, and a successor must first catch up with them.
        let alerts = state.rules.iter().flat_map(RuleState::all_alerts);
        let known_until = alerts.map(|alert| alert.evaluated_at).fold(cursor, Ord::max);
        let has_caught_up = |rule: &FoundRule| {
            rule.is_sent
                && rule.snapshot.state.health != RuleHealth::New
                && rule.next_evaluation > known_until
        };
        // A successor that has been removed too, after a later evaluation, cleans up after itself.
        let next = self.group.schedule.next_after(cursor);
        found.retain(|rule| !rule.is_removed || (rule.next_evaluation > next && has_caught_up(rule)));
        let keys: BTreeSet<RuleKey> = found.iter().map(|rule| rule.snapshot.key).collect();
        let have_all_moved = rules.rules.iter().all(|rule| keys.contains(&rules.identity_of(rule)));
        let are_all_ready = found.iter().all(has_caught_up);
        // After an outage, a client may still be retrying the other half of a move.
        let is_recovering = self
            .context
            .outages
            .recovery(&name.tenant, rules)
            .is_some_and(|recovery| recovery.is_waiting(self.context.now()));
        let is_due = are_all_ready && (have_all_moved || (waited >= GRACE && is_complete && !is_recovering));
        // Otherwise, quickly repeated changes could pile up copies of the state.
        let is_over_limit = self.share.memory.reserved() > self.share.memory.bytes_max();
        if !is_due && !is_over_limit && waited < WAIT_MAX {
            return Ok(false);
        }
        self.store.confirm().await?;
        match self.end_alerts(&found).await.and(self.end_series(&found).await) {
            Err(error) if waited < WAIT_MAX => return Err(error),
            Err(error) => {
                tracing::warn!(group = name.group, %error, "cannot end the alerts and series of removed rules")
            }
            Ok(()) => {}
        }
        let entries = self.store.scan(&name.state_key(&format!("{REMOVED_PREFIX}{}/", self.version)))?;
        self.store.commit(entries.into_iter().map(|(key, _)| remove(key)).collect()).await?;
        Ok(true)
    }

    /// The time of the first evaluation without the rules, unless that is still to come.
    fn ended_at(&self) -> TimestampMs {
        self.group
            .schedule
            .next_after(self.group.progress.lock().cursor)
            .min(TimestampMs(self.context.now().0 - 1000))
    }

    async fn end_alerts(&self, related: &[FoundRule]) -> Result<(), AlertingError> {
        // Only the built-in Alertmanager knows the other sources of an alert.
        let shares_source = |rule: &&FoundRule| rule.is_in_same_group || !self.context.notifier.is_built_in();
        let continued = firing_labels(related.iter().filter(shares_source).map(|rule| &rule.snapshot.state));
        let (ended_at, mut alerts) = (self.ended_at(), Vec::new());
        let state = Arc::clone(&self.group.progress.lock().state);
        for (rule, state) in self.group.rules.rules.iter().zip(&state.rules) {
            let ended = state.all_alerts().filter(|alert| !continued.contains(&alert.labels));
            alerts.extend(ended.filter_map(|alert| {
                OutgoingAlert::of(&self.group.rules, rule, alert, ended_at, self.context.server())
            }));
        }
        self.context.notifier.send(&self.group.name, &alerts, false).await
    }

    async fn end_series(&self, related: &[FoundRule]) -> Result<(), AlertingError> {
        if self.group.rules.is_shadow {
            return Ok(());
        }

        let offset_ms = self.group.rules.offset_ms().unwrap_or(0);
        let GroupProgress { state, cursor, .. } = self.group.progress.lock().clone();
        let mut markers = state.stale_markers(TimestampMs(self.ended_at().0 - offset_ms));
        let continued: BTreeSet<Labels> =
            related.iter().flat_map(|rule| rule.snapshot.state.written_series()).collect();
        markers.retain(|marker| !continued.contains(&marker.labels));
        let written = self.written_after(TimestampMs(cursor.0 - offset_ms), &markers).await?;
        markers.retain(|marker| !written.contains(&marker.labels));
        match self.context.appender.append(&self.group.name.tenant, &markers).await {
            Err(error) if error.is_retryable() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// The series with the metric names of `markers` that any rule or client has written after a time.
    async fn written_after(
        &self,
        time: TimestampMs,
        markers: &[VectorSample],
    ) -> Result<BTreeSet<Labels>, AlertingError> {
        let names: BTreeSet<&str> =
            markers.iter().filter_map(|marker| marker.labels.get(METRIC_NAME)).collect();
        let (now, mut found) = (self.context.now(), BTreeSet::new());
        for name in names {
            let text = format!("last_over_time({{__name__={name:?}}}[{}ms])", (now.0 - time.0).max(1));
            match self.context.querier.query(&self.group.name.tenant, RuleQuery::instant(&text, now)).await {
                RuleQueryResult::Complete(Value::Vector(samples)) => {
                    found.extend(samples.into_iter().map(|sample| sample.labels))
                }
                RuleQueryResult::Complete(_) => {}
                RuleQueryResult::Incomplete(reason) | RuleQueryResult::Failed(reason) => {
                    return Err(AlertingError::Query(reason));
                }
            }
        }
        Ok(found)
    }
}
