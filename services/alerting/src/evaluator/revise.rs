//! Evaluates a group's recording rules for some steps, and corrects their stored series.

use std::collections::{BTreeMap, BTreeSet};

use saturn_api::ApiError;
use saturn_ingest::AppendError;
use saturn_model::{GAP_MS_MAX, Labels, SeriesColumns, TimestampMs};
use saturn_promql::VectorSample;
use saturn_ruler::recompute::{
    CONTINUATION_MS, NEARBY_MS, PlannedRule, Results, Revision, Role, RuleSteps, SeriesResults, Steps,
};
use saturn_ruler::rules::Rule;

use super::Evaluator;
use super::derived::Derived;
use super::past_queries::{PastQueries, Priority};

/// The stored samples that are read at once, unless they belong to one series.
const READ_SAMPLES: usize = 500_000;
const READ_SERIES_MAX: usize = 10_000;
/// The number of samples from which corrections are written.
const WRITE_SAMPLES: usize = 100_000;
/// Maximum number of queries for the first increase of totals whose previous samples have different ages.
const SEAMS_MAX: usize = 4;

/// The reason why steps were not recomputed.
#[derive(derive_more::From)]
pub(super) enum Failure {
    #[from]
    Read(ApiError),
    Write(AppendError),
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Read(error) => error,
            Failure::Write(error) if error.is_retryable() => Self::unavailable(error.to_string()),
            Failure::Write(error) => Self::execution(error.to_string()),
        }
    }
}

/// The new results of one rule.
pub(super) struct Computed {
    pub(super) steps: RuleSteps,
    results: Results,
    /// The series of earlier versions of the rule, with their first steps.
    former: BTreeMap<Labels, i64>,
}

impl Computed {
    pub(super) fn samples(&self) -> usize {
        let Steps { first_ms, .. } = self.steps.steps;
        self.results.values().map(|results| results.range(first_ms..).count()).sum()
    }
}

/// The effect of correcting one rule's series.
#[derive(Default)]
pub(super) struct Revised {
    /// The first and the last changed timestamp.
    pub(super) changed: Option<(i64, i64)>,
    /// The number of written samples.
    pub(super) samples: usize,
    /// See [`Revision::accumulate`].
    pub(super) continues_until_ms: Option<i64>,
    /// The totals at the last step.
    pub(super) totals: Vec<VectorSample>,
}

/// One pass over some steps of a group.
pub(super) struct Reviser<'a> {
    evaluator: &'a Evaluator,
    derived: &'a Derived,
    queries: PastQueries<'a>,
    /// The metrics whose series all belong to the group, even if they have no result any more.
    pub(super) exclusive: BTreeSet<&'a str>,
    unwritten: Vec<SeriesColumns>,
    unwritten_samples: usize,
}

impl<'a> Reviser<'a> {
    pub(super) fn new(
        evaluator: &'a Evaluator,
        derived: &'a Derived,
        priority: Priority<'a>,
        bytes_max: usize,
    ) -> Self {
        let queries = PastQueries {
            context: &evaluator.context,
            tenant: evaluator.tenant(),
            group: &evaluator.group.rules,
            calendar: derived.plan.calendar.as_ref(),
            priority,
            bytes_max,
        };
        Self {
            evaluator,
            derived,
            queries,
            exclusive: BTreeSet::new(),
            unwritten: Vec::new(),
            unwritten_samples: 0,
        }
    }

    fn rule(&self, position: usize) -> (&'a PlannedRule, &'a Rule) {
        let planned = &self.derived.plan.rules[position];
        (planned, &self.evaluator.group.rules.rules[planned.index])
    }

    async fn add_results(
        &self,
        rule: &Rule,
        text: &str,
        steps: Steps,
        lookback_ms: Option<i64>,
        results: &mut Results,
    ) -> Result<(), ApiError> {
        let queries = match &self.derived.progress.lock().backlog.selectors {
            Some(selectors) => selectors.queries(&self.derived.plan, text, steps),
            None => vec![(steps, text.to_owned())],
        };

        for (steps, text) in queries {
            self.queries.add_results(rule, &text, steps, lookback_ms, results).await?;
        }
        Ok(())
    }

    /// Runs the queries of a rule. They look back far only if the input may have a gap.
    pub(super) async fn compute(&self, own: RuleSteps) -> Result<Computed, ApiError> {
        let (planned, rule) = self.rule(own.rule);
        let steps = own.steps;
        let (gaps_until_ms, former_rules) = {
            let backlog = &self.derived.progress.lock().backlog;
            (backlog.gaps_until_ms, backlog.former.clone())
        };
        let lookback_ms = (planned.spans_gaps && steps.first_ms <= gaps_until_ms).then_some(GAP_MS_MAX);

        let mut results = Results::new();
        match &planned.total {
            Some(total) if lookback_ms.is_some() => {
                self.add_results(rule, &total.increase, steps, lookback_ms, &mut results).await?;
                self.add_results(rule, &total.presence, steps, None, &mut results).await?;
            }
            Some(total) => self.add_results(rule, &total.step, steps, None, &mut results).await?,
            None => {
                // The steps before show which series have ended, and whether the source of events still exists.
                let earlier_ms = if planned.role == Role::SloEvents { NEARBY_MS } else { 1 };
                let extended =
                    Steps { first_ms: self.derived.plan.floor(steps.first_ms - earlier_ms), ..steps };
                self.add_results(rule, &rule.query, extended, lookback_ms, &mut results).await?;
            }
        }

        let mut former = Results::new();
        let applies = |until_ms| {
            steps.previous_ms() < until_ms && !matches!(self.queries.priority, Priority::Evaluation)
        };
        for earlier in
            former_rules.iter().filter(|earlier| earlier.name == rule.name && applies(earlier.until_ms))
        {
            self.add_results(rule, &earlier.query, steps, None, &mut former).await?;
        }
        former.retain(|labels, _| !results.contains_key(labels));
        let former =
            former.into_iter().filter_map(|(labels, own)| Some((labels, own.into_keys().next()?))).collect();
        Ok(Computed { steps: own, results, former })
    }

    /// Compares new results with the stored series. The corrections are stored once [`Reviser::flush`] returns. No regular
    /// evaluation may run meanwhile.
    pub(super) async fn revise(&mut self, mut computed: Computed) -> Result<Revised, Failure> {
        let RuleSteps { rule: position, steps } = computed.steps;
        let (planned, rule) = self.rule(position);
        let is_total = planned.total.is_some();
        let after_ms = steps.previous_ms() - steps.interval_ms;
        let until_ms = if is_total { self.queries.context.now().0.max(steps.last_ms) } else { steps.last_ms };
        let is_exclusive =
            self.exclusive.contains(rule.name.as_str()) && !self.queries.group.shares_series(rule);

        let all = Vec::from_iter(computed.results.keys().chain(computed.former.keys()).cloned());
        let samples = Steps { first_ms: after_ms, last_ms: until_ms, ..steps }.count();
        let size =
            if is_exclusive { usize::MAX } else { (READ_SAMPLES / samples.max(1)).clamp(1, READ_SERIES_MAX) };
        let mut parts = Vec::from_iter(all.chunks(size));
        parts.extend((is_exclusive && all.is_empty()).then_some(&all[..]));

        let mut revised = Revised::default();
        let mut seams = BTreeMap::new();
        for part in parts {
            let mut revisions =
                part.iter().map(|labels| (labels.clone(), Revision::new(labels.clone()))).collect();
            let series = Vec::from_iter(part);
            self.queries
                .load(rule, (after_ms, until_ms), (!is_exclusive).then_some(&series[..]), &mut revisions)
                .await?;
            if is_total {
                self.find_bases(&mut computed, &mut revisions, &mut seams).await?;
            }

            for (labels, mut revision) in revisions {
                self.apply(&computed, labels, &mut revision, &mut revised);
                self.queue(revision.into_changes(), &mut revised).await?;
            }
        }
        Ok(revised)
    }

    /// Reads the samples that totals continue, and measures the first increase from there.
    async fn find_bases(
        &self,
        computed: &mut Computed,
        revisions: &mut BTreeMap<Labels, Revision>,
        seams: &mut BTreeMap<i64, Results>,
    ) -> Result<(), ApiError> {
        let RuleSteps { rule: position, steps } = computed.steps;
        let (planned, rule) = self.rule(position);
        let Some(total) = &planned.total else { return Ok(()) };

        let unknown = revisions.iter().filter(|(_, revision)| !revision.has_value_before(steps));
        let unknown = Vec::from_iter(unknown.map(|(labels, _)| labels.clone()));
        let earlier = (steps.previous_ms() - CONTINUATION_MS - 1, steps.previous_ms() - steps.interval_ms);
        self.queries.load(rule, earlier, Some(&Vec::from_iter(&unknown)), revisions).await?;

        let first = Steps { last_ms: steps.first_ms, ..steps };
        for (labels, revision) in &*revisions {
            let own = computed.results.get_mut(labels).and_then(|results| results.get_mut(&steps.first_ms));
            let Some((increase, seam_ms)) = own.zip(revision.seam_ms(steps)) else { continue };
            if !seams.contains_key(&seam_ms) && seams.len() < SEAMS_MAX {
                let text = total.increase_over(steps.first_ms - seam_ms);
                self.add_results(rule, &text, first, Some(GAP_MS_MAX), seams.entry(seam_ms).or_default())
                    .await?;
            }
            if let Some(longer) =
                seams.get(&seam_ms).and_then(|results| results.get(labels)?.get(&steps.first_ms))
            {
                increase.clone_from(longer);
            }
        }
        Ok(())
    }

    fn apply(&self, computed: &Computed, labels: Labels, revision: &mut Revision, revised: &mut Revised) {
        let RuleSteps { rule: position, steps } = computed.steps;
        let (planned, _) = self.rule(position);
        let none = BTreeMap::new();
        let results = computed.results.get(&labels).unwrap_or(&none);

        // With retained input, the samples before the first result can be those of the input from before the rule.
        if let Some(first_ms) = computed.former.get(&labels) {
            revision.remove(Steps { first_ms: *first_ms, ..steps });
        } else if planned.total.is_some() {
            revised.continues_until_ms = revised.continues_until_ms.max(revision.accumulate(results, steps));
            let timestamp = TimestampMs(steps.last_ms);
            let value = revision.value_at(steps.last_ms).cloned();
            revised.totals.extend(value.map(|value| VectorSample { labels, timestamp, value }));
        } else {
            let first_result_ms = results.keys().next().filter(|_| self.derived.plan.retained.is_some());
            let first_ms = steps.first_ms.max(*first_result_ms.unwrap_or(&i64::MIN));
            let is_removable = |step_ms| self.is_removable(planned, results, step_ms);
            revision.correct(results, Steps { first_ms, ..steps }, is_removable);
        }
    }

    /// Whether a stored value is wrong if its step has no result.
    fn is_removable(&self, planned: &PlannedRule, results: &SeriesResults, step_ms: i64) -> bool {
        match (self.queries.priority, planned.role) {
            // The input of a user's backfill may have expired.
            (Priority::User(_), _) => false,
            // The source may have been deleted. If it has results nearby, its samples have only moved.
            (_, Role::SloEvents) => results.range(step_ms - NEARBY_MS..=step_ms + NEARBY_MS).next().is_some(),
            _ => true,
        }
    }

    async fn queue(&mut self, changes: SeriesColumns, revised: &mut Revised) -> Result<(), Failure> {
        if changes.is_empty() {
            return Ok(());
        }

        for time_ms in changes.timestamps.iter().chain(&changes.histograms.timestamps).copied() {
            let (first_ms, last_ms) = revised.changed.unwrap_or((time_ms, time_ms));
            revised.changed = Some((first_ms.min(time_ms), last_ms.max(time_ms)));
        }
        revised.samples += changes.len();
        self.unwritten_samples += changes.weight();
        self.unwritten.push(changes);
        if self.unwritten_samples >= WRITE_SAMPLES { self.flush().await } else { Ok(()) }
    }

    /// Stores the corrections so far.
    pub(super) async fn flush(&mut self) -> Result<(), Failure> {
        let series = std::mem::take(&mut self.unwritten);
        self.unwritten_samples = 0;
        if series.is_empty() {
            return Ok(());
        }
        self.queries
            .context
            .appender
            .append_series(self.queries.tenant, &series)
            .await
            .map_err(Failure::Write)
    }
}
