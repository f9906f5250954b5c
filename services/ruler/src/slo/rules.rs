//! Generates the rules of an SLO.
//!
//! The first rules record the bad events and all events of each interval. Unless the SLI must be evaluated over each
//! window, everything else is a ratio of their sums, so it does not read the source metrics again. Those other series have
//! the names and labels that Sloth gives them.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{METRIC_NAME, MatchOp, Matcher};
use saturn_promql::{format_duration, parse, quote};

use super::definition::{DataAlert, Slo, StandardAlert};
use super::measurement::{ERRORS, GOOD, Measurement, SLI_LABEL, TOTAL};
use super::query::Increases;
use crate::duration::{DAY_MS, HOUR_MS, MINUTE_MS};
use crate::rules::{AlertingOptions, Rule, RuleGroup, RuleKind};

const GOOD_IN_PERIOD: &str = "slo:sli_good:present_in_period";
const DEFAULT_ALERT_NAME: &str = "ErrorBudgetBurn";
/// A backlog that is still arriving can make values impossible for a short time.
const INVALID_DATA_FOR_MS: i64 = 10 * MINUTE_MS;

/// A condition that holds while the burn rate exceeds `factor` in both windows.
struct Burn {
    short_ms: i64,
    long_ms: i64,
    factor: f64,
}

/// In 30 days, these use 2% and 5% of the budget, and the slow ones 10% each.
const FAST_BURNS: [Burn; 2] = [
    Burn { short_ms: 5 * MINUTE_MS, long_ms: HOUR_MS, factor: 14.4 },
    Burn { short_ms: 30 * MINUTE_MS, long_ms: 6 * HOUR_MS, factor: 6.0 },
];
const SLOW_BURNS: [Burn; 2] = [
    Burn { short_ms: 2 * HOUR_MS, long_ms: DAY_MS, factor: 3.0 },
    Burn { short_ms: 6 * HOUR_MS, long_ms: 3 * DAY_MS, factor: 1.0 },
];

fn texts<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

impl Slo {
    /// A query that selects the series whose exemplars may show bad events. A histogram has its exemplars on all
    /// its buckets.
    pub fn exemplar_query(&self) -> String {
        let sli = &self.spec.sli;
        let query = sli
            .events
            .as_ref()
            .map(|events| &events.error_query)
            .or(sli.raw.as_ref().map(|raw| &raw.error_ratio_query));
        let errors =
            query.map(|query| query.for_interval(MINUTE_MS, Increases::AsWritten)).unwrap_or_default();
        let Ok(expr) = parse(&errors) else { return errors };
        let selectors = expr.selectors().into_iter().map(|matchers| {
            let matchers = matchers.iter().filter(|matcher| matcher.name() != "le").map(|matcher| {
                match matcher.value().strip_suffix("_count").filter(|_| matcher.name() == METRIC_NAME) {
                    Some(histogram) => {
                        format!("{METRIC_NAME}=~{}", quote(format!("{histogram}_(count|bucket)")))
                    }
                    None => format!("{}{}{}", quote(matcher.name()), matcher.op(), quote(matcher.value())),
                }
            });
            format!("{{{}}}", Vec::from_iter(matchers).join(","))
        });
        Vec::from_iter(selectors.collect::<BTreeSet<_>>()).join(" or ")
    }

    /// A matcher of the metric name for each selector of the SLI.
    pub fn input_metrics(&self) -> Vec<Matcher> {
        let sli = &self.spec.sli;
        let of_events = sli.events.iter().flat_map(|events| [&events.error_query, &events.total_query]);
        let queries = of_events.chain(sli.raw.iter().map(|raw| &raw.error_ratio_query));
        let name_of =
            |matchers: &[Matcher]| match matchers.iter().find(|matcher| matcher.name() == METRIC_NAME) {
                Some(name) => name.clone(),
                None => Matcher::new(METRIC_NAME, MatchOp::Regex, ".+").expect("the expression is valid"),
            };
        let exprs = queries.filter_map(|query| query.parse(MINUTE_MS).ok());
        exprs.flat_map(|expr| Vec::from_iter(expr.selectors().into_iter().map(name_of))).collect()
    }

    fn group_of(&self, rules: Vec<Rule>) -> RuleGroup {
        let id = format!("{}-{}", self.service(), self.name());
        let labels =
            texts([("sloth_id", &id), ("sloth_service", self.service()), ("sloth_slo", self.name())]);
        RuleGroup {
            name: self.id(),
            interval_ms: Some(self.interval_ms()),
            labels,
            rules,
            ..RuleGroup::default()
        }
    }

    /// The group with only the rules that record events. The history of an SLO consists of their series.
    pub fn history_group(&self, is_downsampled: bool) -> RuleGroup {
        let increases = if is_downsampled { Increases::AsWritten } else { Increases::Anchored };
        self.group_of(self.measurement().event_rules(increases))
    }

    /// Whether a generated rule belongs to the [history](Slo::history_group).
    pub fn records_events(rule: &Rule) -> bool {
        [ERRORS, TOTAL, GOOD].contains(&rule.name.as_str())
    }

    /// All recording and alerting rules.
    pub fn rule_group(&self) -> RuleGroup {
        let measurement = self.measurement();
        let mut rules = measurement.event_rules(Increases::Anchored);
        rules.extend(measurement.good_in_period().map(|query| measurement.event_rule(GOOD_IN_PERIOD, query)));
        rules.extend(measurement.ratio_rules());
        rules.extend(self.summary_rules());
        rules.extend(measurement.burn_alerts());
        rules.extend(measurement.data_alerts());
        self.group_of(rules)
    }

    /// The labels of a rule that reads the recorded events.
    fn labels_with(&self, more: impl IntoIterator<Item = (String, String)>) -> BTreeMap<String, String> {
        self.spec.labels.clone().into_iter().chain(more).chain(texts([(SLI_LABEL, "")])).collect()
    }

    fn record(&self, name: &str, query: String, labels: BTreeMap<String, String>) -> Rule {
        Rule::new(name, query, self.labels_with(labels), RuleKind::Recording)
    }

    /// The burn rate of a window, from its recorded ratio.
    fn recorded_burn_rate(&self, window_ms: i64) -> String {
        let window = format_duration(window_ms);
        let mut labels = self.group_of(Vec::new()).labels;
        labels.extend(self.labels_with(texts([("sloth_window", &window)])));
        let matchers =
            Vec::from_iter(labels.iter().map(|(name, value)| format!("{}={}", quote(name), quote(value))));
        format!("slo:sli_error:ratio_rate{window}{{{}}} / {}", matchers.join(","), self.error_budget())
    }

    fn summary_rules(&self) -> Vec<Rule> {
        let percent = serde_json::json!(self.spec.objective).to_string();
        let info = texts([("sloth_objective", percent.trim_end_matches(".0"))]);
        let constant = |name, value: f64| self.record(name, format!("vector({value})"), BTreeMap::new());
        let burn = |name, query| self.record(name, query, texts([("sloth_window", "")]));
        let period = self.recorded_burn_rate(self.period_ms());
        vec![
            self.record("sloth_slo_info", "vector(1)".into(), info),
            constant("slo:objective:ratio", self.objective()),
            constant("slo:error_budget:ratio", self.error_budget()),
            constant("slo:time_period:days", self.period_ms() as f64 / DAY_MS as f64),
            burn("slo:current_burn_rate:ratio", self.recorded_burn_rate(5 * MINUTE_MS)),
            burn("slo:period_burn_rate:ratio", period.clone()),
            burn("slo:period_error_budget_remaining:ratio", format!("1 - {period}")),
        ]
    }

    fn alert(&self, severity: &str, options: &StandardAlert, query: String, for_ms: i64) -> Rule {
        let alerting = &self.spec.alerting;
        let summary = format!(
            r#"SLO {} uses its error budget at {{{{ $value | printf "%.1f" }}}} times the sustainable rate"#,
            self.id()
        );
        let annotations = texts([("summary", &summary)])
            .into_iter()
            .chain(alerting.annotations.clone())
            .chain(options.annotations.clone());
        let labels = alerting
            .labels
            .clone()
            .into_iter()
            .chain(options.labels.clone())
            .chain(texts([("sloth_severity", severity)]));
        let name = if alerting.name.is_empty() { DEFAULT_ALERT_NAME } else { &alerting.name };
        let options = AlertingOptions { for_ms, keep_firing_for_ms: 0, annotations: annotations.collect() };
        Rule::new(name, query, self.labels_with(labels), RuleKind::Alerting(options))
    }
}

impl Measurement<'_> {
    fn event_rule(&self, name: &str, query: String) -> Rule {
        Rule::new(name, query, texts([(SLI_LABEL, &self.hash)]), RuleKind::Recording)
    }

    fn event_rules(&self, increases: Increases) -> Vec<Rule> {
        self.event_queries(increases).into_iter().map(|(name, query)| self.event_rule(name, query)).collect()
    }

    /// Restricts a query to the series for which the SLI has a result.
    fn checked(&self, query: String) -> String {
        match self.good_in_period() {
            Some(_) => format!("({query}) and {GOOD_IN_PERIOD}{}", self.selector),
            None => query,
        }
    }

    fn ratio_rules(&self) -> Vec<Rule> {
        let period_ms = self.slo.period_ms();
        let windows = FAST_BURNS.iter().chain(&SLOW_BURNS).flat_map(|burn| [burn.short_ms, burn.long_ms]);
        let windows: BTreeSet<i64> =
            windows.filter(|window| *window < period_ms).chain([period_ms]).collect();

        let rule = |window_ms| {
            let window = format_duration(window_ms);
            let range = if window_ms == period_ms { self.period_window() } else { window.clone() };
            let query = self.checked(self.unchecked_ratio(&range));
            self.slo.record(
                &format!("slo:sli_error:ratio_rate{window}"),
                query,
                texts([("sloth_window", &window)]),
            )
        };
        windows.into_iter().map(rule).collect()
    }

    fn burn_rate_query(&self, window_ms: i64) -> String {
        format!("{} / {}", self.unchecked_ratio(&format_duration(window_ms)), self.slo.error_budget())
    }

    fn burn_alerts(&self) -> Vec<Rule> {
        let slo = self.slo;
        let alerting = &slo.spec.alerting;
        let mut rules = Vec::new();
        for (severity, options, burns) in
            [("page", &alerting.page_alert, FAST_BURNS), ("ticket", &alerting.ticket_alert, SLOW_BURNS)]
        {
            let burns = burns.iter().filter(|burn| burn.long_ms <= slo.period_ms() && !options.disable);
            let conditions = Vec::from_iter(burns.map(|Burn { short_ms, long_ms, factor }| {
                let [long, short] = [long_ms, short_ms].map(|window| self.burn_rate_query(*window));
                format!("({long} > {factor} and {short} > {factor})")
            }));
            if !conditions.is_empty() {
                rules.push(slo.alert(severity, options, self.checked(conditions.join(" or ")), 0));
            }
        }

        for alert in &alerting.burn_rate_alerts {
            let query = format!(
                "{} {} {}",
                self.burn_rate_query(alert.window.0),
                alert.op.operator(),
                alert.threshold
            );
            // The window keeps two alerts of one severity apart.
            let labels =
                texts([("severity", &alert.severity), ("sloth_window", &format_duration(alert.window.0))]);
            let options = StandardAlert { labels, ..StandardAlert::default() };
            let for_ms = alert.pending.map_or(0, |pending| pending.0);
            rules.push(slo.alert(&alert.severity, &options, self.checked(query), for_ms));
        }
        rules
    }

    fn data_alerts(&self) -> impl Iterator<Item = Rule> {
        let slo = self.slo;
        let alerting = &slo.spec.alerting;
        let options = |alert: &DataAlert, problem: &str| StandardAlert {
            labels: alert.labels.clone(),
            annotations: texts([("summary", &format!("The queries of SLO {} return {problem}", slo.id()))]),
            ..StandardAlert::default()
        };
        let name = |alert: &DataAlert, default: &str| {
            if alert.name.is_empty() { default } else { &alert.name }.to_owned()
        };

        let no_data = alerting.no_data_alert.as_ref().map(|alert| Rule {
            name: name(alert, "SLOWithoutData"),
            ..slo.alert("no_data", &options(alert, "no data"), self.no_data_query(), 0)
        });
        let invalid_data = alerting.invalid_data_alert.as_ref().map(|alert| Rule {
            name: name(alert, "SLOInvalidData"),
            ..slo.alert(
                "invalid_data",
                &options(alert, "impossible values"),
                self.invalid_data_query(),
                INVALID_DATA_FOR_MS,
            )
        });
        no_data.into_iter().chain(invalid_data)
    }
}
