//! Runs the queries of an analysis with the tenants, limits and label filters of its caller.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use saturn_api::{ApiError, Charge, Limiter, Warnings};
use saturn_model::{Labels, SeriesColumns, TimestampMs};
use saturn_promql::Value;

use super::contribution::{Contribution, Role};
use super::timeline::{Change, Timeline};
use crate::frontend::{QueryRequest, QueryResponse, QueryTime};
use crate::global::GlobalView;

/// The source of an analysis, which collects the warnings of its queries.
pub(crate) struct Reader<'a> {
    pub(crate) view: &'a GlobalView,
    pub(crate) limiter: &'a Limiter,
    /// Each query counts towards these rate limits.
    pub(crate) charges: Vec<Charge>,
    pub(crate) regions: BTreeSet<String>,
    /// The options of all queries.
    pub(crate) template: QueryRequest,
    pub(crate) timeline: Timeline,
    pub(crate) warnings: Mutex<Warnings>,
}

fn add_new(known: &mut Vec<String>, more: Vec<String>) {
    for text in more {
        if !known.contains(&text) {
            known.push(text);
        }
    }
}

impl Reader<'_> {
    pub(super) fn timeline(&self) -> Timeline {
        self.timeline
    }

    pub(super) fn warn(&self, text: String) {
        add_new(&mut self.warnings.lock().warnings, vec![text]);
    }

    async fn run(&self, text: &str, time: QueryTime) -> Result<QueryResponse, ApiError> {
        let mut request = QueryRequest { text: text.to_owned(), time, ..self.template.clone() };
        // The analysis reads all metrics of some targets, which must not keep them from being reported as unused.
        request.context.counts_as_usage = false;
        for charge in &self.charges {
            self.limiter.charge(charge, 1);
        }

        let mut response = self.view.query(request, &self.regions).await?;
        self.limiter.count_read(&self.template.context.tenants[0], response.samples.read());
        let mut warnings = self.warnings.lock();
        add_new(&mut warnings.warnings, std::mem::take(&mut response.warnings));
        add_new(&mut warnings.missing, std::mem::take(&mut response.missing));
        Ok(response)
    }

    /// Evaluates a query at each step, and converts its series while their memory is reserved.
    pub(super) async fn range<T>(
        &self,
        text: &str,
        convert: impl FnOnce(&[SeriesColumns]) -> T,
    ) -> Result<T, ApiError> {
        let Timeline { start_ms, end_ms, step_ms, .. } = self.timeline;
        let time = QueryTime::Range { start: TimestampMs(start_ms), end: TimestampMs(end_ms), step_ms };
        match &self.run(text, time).await?.value {
            Value::Matrix(series) => Ok(convert(series)),
            _ => Ok(convert(&[])),
        }
    }

    /// The values of a query with one series, or `None` if they are histograms. A sum of no series is zero.
    pub(super) async fn total(&self, text: &str, is_sum: bool) -> Result<Option<Vec<f64>>, ApiError> {
        let convert = |series: &[SeriesColumns]| {
            let Some(only) = series.first() else { return Some(vec![f64::NAN; self.timeline.steps]) };
            let values = self.timeline.values(only).into_iter();
            let values = values.map(|value| if is_sum && value.is_nan() { 0.0 } else { value });
            only.histograms.timestamps.is_empty().then(|| values.collect())
        };
        self.range(text, convert).await
    }

    /// The contribution of each series of a query to a total before and during a change.
    pub(super) async fn contributions(
        &self,
        text: &str,
        role: Role,
        change: &Change,
    ) -> Result<Vec<Contribution>, ApiError> {
        let contribution = |series: &SeriesColumns| {
            Contribution::new(series.labels.clone(), &self.timeline.values(series), role, change)
        };
        self.range(text, |all| all.iter().map(contribution).collect()).await
    }

    /// The series that a selector has at any step.
    pub(super) async fn series(&self, selector: &str) -> Result<Vec<Labels>, ApiError> {
        let Timeline { start_ms, end_ms, .. } = self.timeline;
        let text = format!("last_over_time({selector}[{}s])", (end_ms - start_ms) / 1000);
        match &self.run(&text, QueryTime::Instant(TimestampMs(end_ms))).await?.value {
            Value::Vector(samples) => Ok(samples.iter().map(|sample| sample.labels.clone()).collect()),
            _ => Ok(Vec::new()),
        }
    }
}
