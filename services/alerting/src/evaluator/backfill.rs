//! Writes the results of a group's recording rules for a past range. It uses the group's own evaluation times and writes only
//! the samples that differ from the stored ones, so it can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering};

use saturn_api::ApiError;
use saturn_model::{Labels, TimestampMs};
use saturn_ruler::recompute::{Results, Revision, Steps};
use saturn_ruler::rules::Rule;

use super::past_queries::PastQueries;

const DAY_MS: i64 = 86_400_000;

/// The backfill of some rules of one group.
pub(crate) struct Backfill<'a> {
    pub(crate) past: PastQueries<'a>,
    pub(crate) rules: Vec<&'a Rule>,
    pub(crate) interval_ms: i64,
    /// `None` if the results are only estimates. They are then added to the stored samples, and the larger value wins.
    pub(crate) replacing: Option<Replacing<'a>>,
}

/// The metrics and rules that need special care when earlier results are replaced.
pub(crate) struct Replacing<'a> {
    /// The metrics that other groups record.
    pub(crate) shared_metrics: BTreeSet<&'a str>,
    /// The rules whose previous results the group reads. If there are any, a batch must have one step.
    pub(crate) with_feedback: Vec<&'a Rule>,
    /// Counts the earlier results that stay, because their input is incomplete.
    pub(crate) kept: AtomicUsize,
}

impl Backfill<'_> {
    /// Evaluates the rules in order for a range of evaluation times. Returns the number of results of each.
    pub(crate) async fn run(&self, times: RangeInclusive<TimestampMs>) -> Result<Vec<usize>, ApiError> {
        let offset_ms = self.past.group.offset_ms().unwrap_or(0);
        let steps = Steps {
            first_ms: times.start().0 - offset_ms,
            last_ms: times.end().0 - offset_ms,
            interval_ms: self.interval_ms,
        };

        // The group must read the step before, not its own earlier result for this step.
        for rule in self.replacing.iter().flat_map(|replacing| &replacing.with_feedback) {
            let results = self.results(rule, steps).await?;
            let mut revisions = self.stored(rule, steps, &results).await?;
            if revisions.values().any(|revision| !revision.is_empty())
                && !self.with_input(rule, steps).await?.is_empty()
            {
                revisions
                    .values_mut()
                    .for_each(|revision| revision.retract(steps.previous_ms(), steps.last_ms, &[]));
                self.write(rule, revisions).await?;
            }
        }

        let mut counts = Vec::new();
        for rule in &self.rules {
            let results = self.results(rule, steps).await?;
            let mut revisions = self.stored(rule, steps, &results).await?;
            counts.push(results.values().map(|own| own.range(steps.first_ms..).count()).sum());
            self.correct(rule, steps, results, &mut revisions).await?;
            self.write(rule, revisions).await?;
        }
        Ok(counts)
    }

    /// Includes the step before, which shows the series that end at the first step.
    async fn results(&self, rule: &Rule, steps: Steps) -> Result<Results, ApiError> {
        let before = Steps { first_ms: steps.previous_ms(), last_ms: steps.previous_ms(), ..steps };
        let mut results = Results::new();
        for steps in [steps, before] {
            self.past.add_results(rule, &rule.query, steps, None, &mut results).await?;
        }
        Ok(results)
    }

    /// The series that have results, and all others of the metric if only this rule records it, and does not read it.
    async fn stored(
        &self,
        rule: &Rule,
        steps: Steps,
        results: &Results,
    ) -> Result<BTreeMap<Labels, Revision>, ApiError> {
        let mut revisions: BTreeMap<Labels, Revision> =
            results.keys().map(|labels| (labels.clone(), Revision::new(labels.clone()))).collect();
        let Some(replacing) = &self.replacing else { return Ok(revisions) };

        let is_shared = replacing.shared_metrics.contains(rule.name.as_str())
            || self.past.group.shares_series(rule)
            || self.past.group.reads_own_metric(rule);
        let series = Vec::from_iter(results.keys());
        let times = (steps.previous_ms() - steps.interval_ms, steps.last_ms);
        self.past.load(rule, times, is_shared.then_some(&series[..]), &mut revisions).await?;

        self.check_not_downsampled(rule, steps, &revisions).await?;
        Ok(revisions)
    }

    /// The samples that downsampling has omitted cannot be retracted. A short range does not show that there are any, so this
    /// also reads whole days of one series.
    async fn check_not_downsampled(
        &self,
        rule: &Rule,
        steps: Steps,
        revisions: &BTreeMap<Labels, Revision>,
    ) -> Result<(), ApiError> {
        let midnight_before = |time_ms: i64| time_ms - time_ms.rem_euclid(DAY_MS);
        let mut whole_days = BTreeMap::new();
        if steps.first_ms < midnight_before(self.past.context.now().0)
            && let Some((labels, _)) = revisions.iter().find(|(_, revision)| !revision.is_empty())
        {
            let days = (midnight_before(steps.first_ms) - 1, midnight_before(steps.last_ms) + DAY_MS - 1);
            self.past.load(rule, days, Some(&[labels]), &mut whole_days).await?;
        }

        match revisions.iter().chain(&whole_days).find(|(_, revision)| revision.is_downsampled()) {
            Some((labels, _)) => Err(ApiError::execution(format!(
                "rule {}: the earlier results of {labels} are downsampled, and cannot be replaced: delete them first, or \
                 start later",
                rule.name
            ))),
            None => Ok(()),
        }
    }

    /// The steps at which a query has a result.
    async fn steps_of(&self, rule: &Rule, query: &str, steps: Steps) -> Result<BTreeSet<i64>, ApiError> {
        Ok(self
            .past
            .run(rule, query, steps, None)
            .await?
            .into_iter()
            .flat_map(|series| series.timestamps)
            .collect())
    }

    /// The steps whose long windows have input from their start on.
    async fn with_whole_windows(&self, rule: &Rule, steps: Steps) -> Result<BTreeSet<i64>, ApiError> {
        match rule.window_start_query() {
            Some(query) => self.steps_of(rule, &query, steps).await,
            None => Ok(steps.iter().collect()),
        }
    }

    /// The steps that have all of their input.
    async fn with_input(&self, rule: &Rule, steps: Steps) -> Result<BTreeSet<i64>, ApiError> {
        Ok(&self.steps_of(rule, &rule.input_query(), steps).await?
            & &self.with_whole_windows(rule, steps).await?)
    }

    /// A stored value that differs from the new result, or has none, is wrong only if the input of its step has not expired.
    async fn correct(
        &self,
        rule: &Rule,
        steps: Steps,
        mut results: Results,
        revisions: &mut BTreeMap<Labels, Revision>,
    ) -> Result<(), ApiError> {
        let has_value =
            |revision: &Revision, step_ms| revision.values_in(step_ms, steps.interval_ms).next().is_some();
        let (mut with_input, mut with_whole_windows) = (BTreeSet::new(), BTreeSet::new());
        if revisions.values().any(|revision| !revision.is_empty()) {
            with_whole_windows = self.with_whole_windows(rule, steps).await?;
            with_input = &self.steps_of(rule, &rule.input_query(), steps).await? & &with_whole_windows;
        }

        for (labels, revision) in revisions {
            let mut own = results.remove(labels).unwrap_or_default();
            for step_ms in steps.iter() {
                if !has_value(revision, step_ms) {
                    continue;
                }
                if !with_whole_windows.contains(&step_ms) {
                    own.remove(&step_ms);
                }
                if own.contains_key(&step_ms) {
                    continue;
                }
                if with_input.contains(&step_ms) {
                    let slot_ms = revision.slot(step_ms);
                    revision.retract(step_ms - steps.interval_ms, step_ms, &[slot_ms]);
                } else if let Some(replacing) = &self.replacing {
                    replacing.kept.fetch_add(1, Ordering::Relaxed);
                }
            }
            revision.correct(&own, steps, |step_ms| with_input.contains(&step_ms));
        }
        Ok(())
    }

    async fn write(&self, rule: &Rule, revisions: BTreeMap<Labels, Revision>) -> Result<(), ApiError> {
        let changes = revisions.into_values().map(Revision::into_changes);
        let changes = Vec::from_iter(changes.filter(|series| !series.is_empty()));
        if changes.is_empty() {
            return Ok(());
        }

        self.past.context.appender.append_series(self.past.tenant, &changes).await.map_err(|error| {
            if error.is_retryable() {
                ApiError::unavailable(error.to_string())
            } else {
                ApiError::execution(format!("rule {}: {error}", rule.name))
            }
        })
    }
}
