//! The relabeled targets of one job. A discovered target is relabeled once, when it appears or changes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use saturn_model::Labels;
use xxhash_rust::xxh3::xxh3_128;

use super::target::Target;
use crate::clock::hash;
use crate::config::job::Job;
use crate::health::Health;
use crate::sources::discovery::GroupKey;

pub(super) type TargetsById = HashMap<u64, Arc<Target>>;

/// The outcome of relabeling each target of a group, by the hash of its discovered labels. The labels
/// themselves can take many kilobytes.
type Group = BTreeMap<u128, anyhow::Result<Option<Arc<Target>>>>;

#[derive(Default)]
pub(super) struct TargetSet {
    groups: BTreeMap<GroupKey, Group>,
    is_published: bool,
}

impl TargetSet {
    /// Replaces the targets of one group.
    pub(super) fn replace<'a>(
        &mut self,
        job: &Job,
        key: &GroupKey,
        discovered: impl IntoIterator<Item = &'a Labels>,
    ) {
        let mut before = self.groups.remove(key).unwrap_or_default();
        let mut group = Group::new();
        for labels in discovered {
            let id = xxh3_128(labels.as_encoded().as_bytes());
            if group.contains_key(&id) {
                continue;
            }
            let outcome = if let Some(known) = before.remove(&id) {
                known
            } else {
                self.is_published = false;
                Target::new(job, labels).map(|kept| kept.map(Arc::new))
            };
            group.insert(id, outcome);
        }

        if !before.is_empty() {
            self.is_published = false;
        }
        if !group.is_empty() {
            self.groups.insert(key.clone(), group);
        }
    }

    /// Returns all targets, unless nothing has changed since the last call, and reports an invalid one. A target
    /// whose labels are unchanged keeps its id, and therefore its series, when its address changes.
    pub(super) fn take_update(&mut self, job: &Job, health: &Health) -> Option<TargetsById> {
        if self.is_published {
            return None;
        }
        self.is_published = true;

        let outcomes = self.groups.values().flat_map(Group::values);
        let error = outcomes.clone().find_map(|outcome| outcome.as_ref().err());
        health.record(&format!("job {}", job.job_name), error.map_or(Ok(()), Err));

        let distinct: BTreeSet<&Arc<Target>> = outcomes.flatten().flatten().collect();
        let mut targets = TargetsById::new();
        for target in distinct {
            let id_with = |more: &str| hash(&[&job.job_name, target.labels.as_encoded(), more]);
            let mut id = id_with("");
            if targets.contains_key(&id) {
                id = id_with(target.address.0.as_str());
            }
            targets.insert(id, Arc::clone(target));
        }
        Some(targets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_targets_are_relabeled_and_only_changes_are_published() {
        let job = Job::default();
        let health = Health::default();
        let mut set = TargetSet::default();
        let mut discover = |addresses: &[&str]| {
            let labels = |address: &&str| Labels::from_pairs([("__address__", *address)]).unwrap();
            let discovered: Vec<_> = addresses.iter().map(labels).collect();
            set.replace(&job, &GroupKey::default(), &discovered);
            set.take_update(&job, &health)
        };

        let first = discover(&["a:1"]).unwrap();
        assert!(discover(&["a:1", "a:1"]).is_none());

        let second = discover(&["b:1", "a:1", "in/valid"]).unwrap();
        assert_eq!(second.len(), 2);
        assert!(first.iter().all(|(id, target)| Arc::ptr_eq(target, &second[id])));
        assert_eq!(health.problems().len(), 1);

        assert!(discover(&[]).unwrap().is_empty());
        assert!(health.problems().is_empty());
    }
}
