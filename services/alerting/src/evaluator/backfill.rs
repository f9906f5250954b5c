//! Writes the results of a group's recording rules for a past range. It uses the group's own evaluation times and writes only
//! the samples that differ from the stored ones, so it can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use saturn_api::ApiError;
use saturn_model::{Labels, TimestampMs};
use saturn_ruler::recompute::{Results, Revision, SeriesResults, Steps};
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
            revisions.values_mut().for_each(|revision| revision.clear(steps));
            self.write(rule, revisions).await?;
        }

        let mut counts = Vec::new();
        for rule in &self.rules {
            let results = self.results(rule, steps).await?;
            let mut revisions = self.stored(rule, steps, &results).await?;
            self.correct(rule, steps, &results, &mut revisions).await?;
            self.write(rule, revisions).await?;
            counts.push(results.values().map(|own| own.range(steps.first_ms..).count()).sum());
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

    /// The series that have results, and all others of the metric if only this rule records it.
    async fn stored(
        &self,
        rule: &Rule,
        steps: Steps,
        results: &Results,
    ) -> Result<BTreeMap<Labels, Revision>, ApiError> {
        let mut revisions: BTreeMap<Labels, Revision> =
            results.keys().map(|labels| (labels.clone(), Revision::new(labels.clone()))).collect();
        let Some(replacing) = &self.replacing else { return Ok(revisions) };

        let is_shared =
            replacing.shared_metrics.contains(rule.name.as_str()) || self.past.group.shares_series(rule);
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

    /// A stored value without a new result is wrong only if the input of its step has not expired.
    async fn correct(
        &self,
        rule: &Rule,
        steps: Steps,
        results: &Results,
        revisions: &mut BTreeMap<Labels, Revision>,
    ) -> Result<(), ApiError> {
        let none = SeriesResults::new();
        let results_of = |labels: &Labels| results.get(labels).unwrap_or(&none);
        let has_surplus = revisions.iter().any(|(labels, revision)| {
            let own = results_of(labels);
            steps.iter().any(|step_ms| !own.contains_key(&step_ms) && revision.value_at(step_ms).is_some())
        });

        let mut with_input = BTreeSet::new();
        if has_surplus {
            let found = self.past.run(rule, &rule.input_query(), steps, None).await?;
            with_input.extend(found.into_iter().flat_map(|series| series.timestamps));
        }
        for (labels, revision) in revisions {
            revision.correct(results_of(labels), steps, |step_ms| with_input.contains(&step_ms));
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
