//! Describes what a restore would do, for the operator who confirms it.

use std::collections::BTreeSet;

use anyhow::Result;
use futures::StreamExt as _;
use saturn_archive::merge::{knows, unknown_deletions, unseen_deletions};
use saturn_archive::{Catalogues, lists_deletions_since, shard_directory};
use saturn_cluster::Serving;
use saturn_model::{Selection, ShardId};
use saturn_proto::report::{DeletionReport, RestorePlanReport};
use saturn_ring::{ArchiveDeletion, ArchiveIndex};

use super::job::{RestoreOptions, RestoreScope};
use super::merge::complete_revision;
use super::start::Plan;
use crate::archiver::Archiver;
use crate::archiver::service::{ArchiveRequest, SERVICE};

/// Number of shards that are listed concurrently.
const SHARDS_AT_ONCE: usize = 16;

impl Archiver {
    pub(crate) async fn describe_restore(
        &self,
        serving: &Serving,
        options: &RestoreOptions,
    ) -> Result<RestorePlanReport> {
        let Plan { latest, chosen, claim, is_foreign, .. } = self.plan(serving, options).await?;
        let (latest, chosen) = (latest.catalogue, chosen.catalogue);
        // Every shard has every deletion.
        let own: ArchiveIndex =
            serving.cluster.call_leader_json(SERVICE, ShardId(0), &ArchiveRequest::ReadIndex).await?;
        let theirs = &latest.content.index;
        let is_behind = complete_revision(&own) < latest.revision;

        let mut report = RestorePlanReport {
            state_ms: chosen.content.at_ms,
            takes_over: claim.is_some(),
            restores_settings: is_foreign || options.with_settings,
            leaves_samples: is_behind && !options.scope.is_everything(),
            ..RestorePlanReport::default()
        };
        if is_behind {
            report.unlisted_objects = self.unlisted_objects(latest.content.shards.unwrap_or(0)).await;
        }
        if is_behind && complete_revision(&own) > 0 {
            let repeated = [unknown_deletions(&own, theirs), unseen_deletions(&own, theirs)].concat();
            report.repeated_deletions = reports(repeated.iter(), &RestoreScope::EVERYTHING);
            let known_until_ms = own.objects.values().map(|object| object.at_ms).max().unwrap_or(i64::MIN);
            report.has_unlisted_deletions |= !lists_deletions_since(&latest.content, known_until_ms);
        }
        if let Some(at_ms) = options.at_ms {
            let all = own
                .deletions
                .values()
                .chain(theirs.deletions.values().filter(|deletion| !knows(&own, deletion)));
            let later = all.filter(|deletion| deletion.at_ms.is_none_or(|made_ms| made_ms > at_ms));
            report.undone_deletions =
                reports(later.filter(|deletion| !knows(&chosen.content.index, deletion)), &options.scope);
            report.has_unlisted_deletions |=
                chosen.content.shards.is_none() || !lists_deletions_since(&latest.content, at_ms);
        }
        Ok(report)
    }

    /// See `Catalogue::unlisted_objects`. The restore itself reports the shards that cannot be read.
    async fn unlisted_objects(&self, shards: u16) -> Vec<String> {
        let bucket = self.view.bucket();
        let of_shard = |shard| async move {
            let listing = bucket.list(&shard_directory(shard)).await.ok()?;
            let latest = Catalogues::list(bucket, shard).await.ok()?.latest().await.ok()??;
            Some(latest.unlisted_objects(shard, &listing))
        };
        let found = futures::stream::iter(0..shards).map(ShardId).map(of_shard).buffered(SHARDS_AT_ONCE);
        found.map(Option::unwrap_or_default).concat().await
    }
}

/// The selections of deletions that may have samples in the scope.
fn reports<'a>(
    deletions: impl Iterator<Item = &'a ArchiveDeletion>,
    scope: &RestoreScope,
) -> Vec<DeletionReport> {
    let is_in_scope = |selection: &&Selection| {
        let overlaps = selection.start.0 < scope.times.end && scope.times.start <= selection.end.0;
        overlaps
            && (scope.series.is_empty()
                || scope.series.iter().any(|wanted| may_share_series(wanted, selection)))
    };

    let mut reports = BTreeSet::new();
    for deletion in deletions {
        reports.extend(
            deletion.selections.iter().filter(is_in_scope).map(|selection| report(selection, deletion.at_ms)),
        );
    }
    reports.into_iter().collect()
}

fn report(selection: &Selection, deleted_ms: Option<i64>) -> DeletionReport {
    let matchers: Vec<String> = selection.matchers.iter().map(|matcher| format!("{matcher:?}")).collect();
    DeletionReport {
        deleted_ms,
        tenant: selection.tenant.to_string(),
        selector: format!("{{{}}}", matchers.join(", ")),
        start_ms: Some(selection.start.0).filter(|start| *start > i64::MIN),
        end_ms: Some(selection.end.0).filter(|end| *end < i64::MAX),
    }
}

fn may_share_series(one: &Selection, other: &Selection) -> bool {
    let excludes = |listing: &Selection, testing: &Selection| {
        listing.matchers.iter().any(|listed| {
            let mut tests = testing.matchers.iter().filter(|test| test.name() == listed.name());
            listed
                .literal_values()
                .is_some_and(|values| tests.any(|test| !values.iter().any(|value| test.matches(value))))
        })
    };
    one.tenant == other.tenant && !excludes(one, other) && !excludes(other, one)
}
