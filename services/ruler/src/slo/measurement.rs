//! The queries that measure an SLO: its events in one interval, its error ratio in a window, and the health of its SLI.

use saturn_promql::format_duration;
use xxhash_rust::xxh3::xxh3_64;

use super::definition::Slo;
use super::intervals::Method;
use super::query::{Increases, IndicatorQuery, WINDOW};

pub(super) const ERRORS: &str = "slo:sli_errors:rate";
pub(super) const TOTAL: &str = "slo:sli_events:rate";
/// Exists for each interval in which the good events of a difference have a result.
pub(super) const GOOD: &str = "slo:sli_good:present";
/// A hash of the SLI on the recorded events. A changed SLI gets new series, and with them a new history.
pub const SLI_LABEL: &str = "sloth_sli";

const HOUR_MS: i64 = 3_600_000;
/// An SLI has no data after this time without a result. It covers two of the longest intervals.
const NO_DATA_WINDOW: &str = "10m";
/// The window in which the values of an SLI are checked.
const VALIDITY_WINDOW: &str = "1h";
/// Requests in flight can take a ratio slightly out of its range. It may leave it by the error budget, up to this.
const TOLERANCE_MAX: f64 = 0.01;

/// The queries of one SLO.
pub struct Measurement<'a> {
    pub(super) slo: &'a Slo,
    method: Method,
    /// The value of [`SLI_LABEL`].
    pub(super) hash: String,
    /// The matchers of the recorded events.
    pub(super) selector: String,
}

impl Slo {
    /// Analyzes the SLI.
    pub fn measurement(&self) -> Measurement<'_> {
        let sli =
            serde_json::to_vec(&(&self.spec.sli, self.interval_ms())).expect("plain data can be written");
        let hash = format!("{:08x}", xxh3_64(&sli) >> 32);
        let selector = format!(
            r#"{{sloth_service="{}",sloth_slo="{}",{SLI_LABEL}="{hash}"}}"#,
            self.service(),
            self.name()
        );
        Measurement { slo: self, method: Method::of(&self.spec.sli), hash, selector }
    }
}

impl Measurement<'_> {
    /// The metrics that are recorded for each interval, with their queries.
    pub(super) fn event_queries(&self, increases: Increases) -> Vec<(&'static str, String)> {
        let query = |query: &IndicatorQuery| query.for_interval(self.slo.interval_ms(), increases);
        let (errors, total, good) = match &self.method {
            Method::Events { errors, total, good } => (errors, Some(total), good.as_ref()),
            Method::Slices(ratio) => (ratio, None, None),
            Method::Windows { errors, total, .. } => (errors, total.as_ref(), None),
        };

        // The comparisons remove NaN, which a histogram without observations produces. A difference can be negative in
        // one interval, and make up for it in the next.
        let errors = format!("({}) > -Inf", query(errors));
        let mut queries = match total.map(|total| format!("({}) >= 0", query(total))) {
            Some(total) => vec![(ERRORS, format!("{errors} or 0 * ({total})")), (TOTAL, total)],
            None => vec![(ERRORS, errors.clone()), (TOTAL, format!("0 * ({errors}) + 1"))],
        };
        queries.extend(good.map(|good| (GOOD, format!("group without () ({})", query(good)))));
        queries
    }

    /// The same measurement from the source metrics, for times at which no events were recorded.
    pub fn without_events(self) -> Self {
        let method = match &self.method {
            Method::Events { errors, total, good: Some(good) } => {
                let period = format_duration(self.slo.period_ms());
                let all = total.operand();
                let checked = format!("({} or 0 * {all}) and {}", errors.operand(), good.for_window(&period));
                let errors = IndicatorQuery::unchecked(checked);
                Method::Windows { errors, total: Some(total.clone()), is_absence_zero: false }
            }
            Method::Events { errors, total, good: None } => {
                Method::Windows { errors: errors.clone(), total: Some(total.clone()), is_absence_zero: true }
            }
            Method::Slices(ratio) => {
                let slice = ratio.for_interval(self.slo.interval_ms(), Increases::Anchored);
                let interval = format_duration(self.slo.interval_ms());
                let mean = format!("avg_over_time((({slice}) > -Inf)[{WINDOW}:{interval}])");
                Method::Windows {
                    errors: IndicatorQuery::unchecked(mean),
                    total: None,
                    is_absence_zero: false,
                }
            }
            Method::Windows { .. } => return self,
        };
        Self { method, ..self }
    }

    /// A query that has a result if events were recorded for the interval that ends at its time.
    pub fn recorded_events_query(&self) -> String {
        format!("present_over_time({TOTAL}{}[{}])", self.selector, format_duration(self.slo.interval_ms()))
    }

    /// Whether the SLI is evaluated over each window, because its intervals do not add up.
    pub fn reads_whole_windows(&self) -> bool {
        matches!(self.method, Method::Windows { .. })
    }

    /// A query for the series whose good events have had a result in the period, if the errors depend on them. Without
    /// any, they are probably misspelled, and the SLI has no result.
    pub(super) fn good_in_period(&self) -> Option<String> {
        let period = format_duration(self.slo.period_ms());
        matches!(self.method, Method::Events { good: Some(_), .. })
            .then(|| format!("present_over_time({GOOD}{}[{period}])", self.selector))
    }

    /// The errors and the total of a window, if the SLI has both.
    fn events_in(&self, window: &str) -> Option<[String; 2]> {
        match &self.method {
            Method::Windows { errors, total, .. } => {
                Some([errors.for_window(window), total.as_ref()?.for_window(window)])
            }
            _ => Some(
                [ERRORS, TOTAL].map(|metric| format!("sum_over_time({metric}{}[{window}])", self.selector)),
            ),
        }
    }

    /// The error ratio without the condition of [`Measurement::good_in_period`].
    pub(super) fn unchecked_ratio(&self, window: &str) -> String {
        match (&self.method, self.events_in(window)) {
            (Method::Windows { is_absence_zero: true, .. }, Some([errors, total])) => {
                format!("({errors} > -Inf or 0 * {total}) / ({total} > 0)")
            }
            (_, Some([errors, total])) => format!("{errors} / ({total} > 0)"),
            (
                Method::Windows { errors: ratio, .. }
                | Method::Events { errors: ratio, .. }
                | Method::Slices(ratio),
                None,
            ) => {
                format!("({} > -Inf)", ratio.for_window(window))
            }
        }
    }

    /// The query for the fraction of bad events in a window, such as `1h`. It has no result without events.
    pub fn error_ratio_query(&self, window: &str) -> String {
        let ratio = self.unchecked_ratio(window);
        match self.good_in_period() {
            Some(condition) => format!("({ratio} and {condition})"),
            None => ratio,
        }
    }

    /// The query for the fraction of the hours in a period for which the SLI has a result, with or without events.
    pub fn coverage_query(&self, period_ms: i64) -> String {
        let step_ms = period_ms.min(HOUR_MS);
        let (period, step) = (format_duration(period_ms), format_duration(step_ms));
        let result = self.events_in(&step).map_or_else(|| self.unchecked_ratio(&step), |[_, total]| total);
        format!("clamp_max(count_over_time(({result})[{period}:{step}]) / {}, 1)", period_ms / step_ms)
    }

    /// The range of the period. For a calendar, it is a placeholder.
    pub(super) fn period_window(&self) -> String {
        self.slo
            .calendar()
            .map_or_else(|| format_duration(self.slo.period_ms()), |calendar| calendar.placeholder())
    }

    /// A query that has a result if the SLI has had none recently.
    pub fn no_data_query(&self) -> String {
        match &self.method {
            Method::Windows { errors, total, .. } => {
                format!("absent{}", total.as_ref().unwrap_or(errors).for_window(NO_DATA_WINDOW))
            }
            _ => format!("absent_over_time({TOTAL}{}[{NO_DATA_WINDOW}])", self.selector),
        }
    }

    /// A query that has a result if the SLI's recent values are impossible: a ratio outside of its range, errors without
    /// events of the same labels, or events without a ratio.
    pub fn invalid_data_query(&self) -> String {
        let ratio = self.error_ratio_query(VALIDITY_WINDOW);
        let limit = 0.5 + self.slo.error_budget().min(TOLERANCE_MAX);
        let out_of_range = format!("abs({ratio} - 0.5) > {limit}");
        match self.events_in(VALIDITY_WINDOW) {
            Some([errors, total]) => {
                format!("{out_of_range} or ({errors} > 0 unless {total} > 0) or ({total} > 0 unless {ratio})")
            }
            None => out_of_range,
        }
    }
}
