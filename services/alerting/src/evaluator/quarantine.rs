//! Sets a rule group aside that repeatedly crashes its evaluator. Its rules fail with the reason, on every
//! node, until the group is changed or the quarantine ends.

use std::sync::atomic::Ordering;
use std::time::Duration;

use saturn_cluster::clock;
use saturn_cluster::store::put;
use saturn_model::Fingerprint;

use super::Evaluator;
use crate::error::AlertingError;

/// The key of the end of a quarantine, in Unix milliseconds, among the group's state entries.
pub(crate) const QUARANTINE_KEY: &str = "quarantine";
/// A group is quarantined after this many crashes in a row on one node.
const CRASHES_MAX: u64 = 3;
/// After this time, the group gets one more attempt, in case the crashes had another cause.
const QUARANTINE_MS: i64 = 3_600_000;
/// How long a suspect waits for other suspects.
const SUSPECT_WAIT_MAX: Duration = Duration::from_secs(5);

impl Evaluator {
    /// The id of this version of the group in the crash log.
    pub(super) fn crash_id(&self) -> u64 {
        let version = format!("{}{}", self.stored.name.prefix(), self.stored.document.version);
        Fingerprint::of(self.tenant(), &version).0 as u64
    }

    /// Why the group is not evaluated, if it is quarantined.
    pub(crate) fn quarantine_reason(&self) -> Option<String> {
        let until = self.quarantined_until_ms.load(Ordering::Relaxed);
        (self.context.now().0 < until).then(|| {
            format!(
                "rule group is quarantined until {}, because its evaluation crashed {CRASHES_MAX} times in a row: \
                 change or delete it (err-saturn-rule-group-quarantined)",
                clock::rfc3339(until)
            )
        })
    }

    /// Groups that were running during a crash take turns until they have succeeded once, so that the next
    /// crash counts only against its cause.
    pub(super) async fn wait_for_other_suspects(&self) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        if self.context.crashes.count(self.crash_id()) == 0 || self.quarantine_reason().is_some() {
            return None;
        }
        tokio::time::timeout(SUSPECT_WAIT_MAX, self.context.suspects.lock()).await.ok()
    }

    /// Starts the quarantine if the group has crashed too often.
    pub(super) async fn quarantine_if_due(&self) -> Result<(), AlertingError> {
        if self.context.crashes.count(self.crash_id()) < CRASHES_MAX {
            return Ok(());
        }
        let until = self.context.now().0 + QUARANTINE_MS;
        self.store.commit(vec![put(self.stored.name.state_key(QUARANTINE_KEY), &until)]).await?;
        self.quarantined_until_ms.store(until, Ordering::Relaxed);
        self.context.crashes.set(self.crash_id(), CRASHES_MAX - 1);
        let name = &self.stored.name;
        tracing::error!(
            tenant = %name.tenant, namespace = name.namespace, group = name.group,
            "quarantined a rule group that repeatedly crashed this node (err-saturn-rule-group-quarantined)"
        );
        Ok(())
    }
}
