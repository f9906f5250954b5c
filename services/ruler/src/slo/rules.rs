//! Generates the rules of an SLO.
//!
//! The first two rules record the bad events and all events of each interval. Everything else is a ratio of their
//! sums, so it is weighted by events, and does not read the source metrics again. Those other series have the names
//! and labels that Sloth gives them.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::METRIC_NAME;
use saturn_promql::{format_duration, parse, quote};
use xxhash_rust::xxh3::xxh3_64;

use super::definition::{DAY_MS, HOUR_MS, MINUTE_MS, NoDataAlert, Slo, StandardAlert};
use super::query::Increases;
use crate::rules::{AlertingOptions, Rule, RuleGroup, RuleKind};

const ERRORS: &str = "slo:sli_errors:rate";
const TOTAL: &str = "slo:sli_events:rate";
/// A hash of the SLI on the recorded events. A changed SLI gets new series, and with them a new history.
pub const SLI_LABEL: &str = "sloth_sli";
const DEFAULT_ALERT_NAME: &str = "ErrorBudgetBurn";
const DEFAULT_NO_DATA_ALERT_NAME: &str = "SLOWithoutData";
/// The alert for missing data fires after this time without recorded events. It covers two of the longest intervals.
const NO_DATA_WINDOW: &str = "10m";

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
    /// The queries for the bad events and for all events of an interval. `>= 0` removes NaN, which a histogram
    /// without observations produces.
    fn event_queries(&self, increases: Increases) -> [String; 2] {
        let query = |query: &super::query::IndicatorQuery| {
            format!("({}) >= 0", query.for_interval(self.interval_ms(), increases))
        };
        match (&self.spec.sli.events, &self.spec.sli.raw) {
            (Some(events), _) => {
                let total = query(&events.total_query);
                [format!("{} or 0 * ({total})", query(&events.error_query)), total]
            }
            (None, raw) => {
                let ratio = raw.as_ref().map(|raw| query(&raw.error_ratio_query)).unwrap_or_default();
                [ratio.clone(), format!("0 * ({ratio}) + 1")]
            }
        }
    }

    fn sli_hash(&self) -> String {
        let sli =
            serde_json::to_vec(&(&self.spec.sli, self.interval_ms())).expect("plain data can be written");
        format!("{:08x}", xxh3_64(&sli) >> 32)
    }

    /// The matchers of the recorded events.
    fn events_selector(&self) -> String {
        let (service, name, hash) = (self.service(), self.name(), self.sli_hash());
        format!(r#"{{sloth_service="{service}",sloth_slo="{name}",{SLI_LABEL}="{hash}"}}"#)
    }

    /// The query for the fraction of bad events in a window, such as `1h`. It has no result without events.
    pub fn error_ratio_query(&self, window: &str) -> String {
        let selector = self.events_selector();
        format!(
            "sum_over_time({ERRORS}{selector}[{window}]) / (sum_over_time({TOTAL}{selector}[{window}]) > 0)"
        )
    }

    fn burn_rate_query(&self, window_ms: i64) -> String {
        format!("{} / {}", self.error_ratio_query(&format_duration(window_ms)), self.error_budget())
    }

    /// A query that selects the series whose exemplars may show bad events. A histogram has its exemplars on all
    /// its buckets.
    pub fn exemplar_query(&self) -> String {
        let [errors, _] = match &self.spec.sli.events {
            Some(events) => {
                [&events.error_query; 2].map(|query| query.for_interval(MINUTE_MS, Increases::AsWritten))
            }
            None => self.event_queries(Increases::AsWritten),
        };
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

    /// The group with only the rules that read the source metrics. The history of an SLO consists of their series.
    pub fn history_group(&self, is_downsampled: bool) -> RuleGroup {
        let queries =
            self.event_queries(if is_downsampled { Increases::AsWritten } else { Increases::Anchored });
        let rule = |(name, query)| {
            Rule::new(name, query, texts([(SLI_LABEL, &self.sli_hash())]), RuleKind::Recording)
        };
        self.group_of([ERRORS, TOTAL].into_iter().zip(queries).map(rule).collect())
    }

    /// The labels of a rule that reads the recorded events.
    fn labels_with(&self, more: impl IntoIterator<Item = (String, String)>) -> BTreeMap<String, String> {
        self.spec.labels.clone().into_iter().chain(more).chain(texts([(SLI_LABEL, "")])).collect()
    }

    /// All recording and alerting rules.
    pub fn rule_group(&self) -> RuleGroup {
        let (mut rules, period_ms) = (self.history_group(false).rules, self.period_ms());
        let record = |name: &str, query: String, labels| {
            Rule::new(name, query, self.labels_with(labels), RuleKind::Recording)
        };
        let windows = FAST_BURNS.iter().chain(&SLOW_BURNS).flat_map(|burn| [burn.short_ms, burn.long_ms]);
        let windows: BTreeSet<i64> =
            windows.filter(|window| *window < period_ms).chain([period_ms]).collect();
        for window in windows.into_iter().map(format_duration) {
            let name = format!("slo:sli_error:ratio_rate{window}");
            rules.push(record(&name, self.error_ratio_query(&window), texts([("sloth_window", &window)])));
        }
        let (percent, days) =
            (serde_json::json!(self.spec.objective).to_string(), period_ms as f64 / DAY_MS as f64);
        rules.push(record(
            "sloth_slo_info",
            "vector(1)".into(),
            texts([("sloth_objective", percent.trim_end_matches(".0"))]),
        ));
        for (name, query) in [
            ("slo:objective:ratio", format!("vector({})", self.objective())),
            ("slo:error_budget:ratio", format!("vector({})", self.error_budget())),
            ("slo:time_period:days", format!("vector({days})")),
            ("slo:current_burn_rate:ratio", self.burn_rate_query(5 * MINUTE_MS)),
            ("slo:period_burn_rate:ratio", self.burn_rate_query(period_ms)),
            ("slo:period_error_budget_remaining:ratio", format!("1 - {}", self.burn_rate_query(period_ms))),
        ] {
            rules.push(record(name, query, BTreeMap::new()));
        }
        rules.extend(self.alerts());
        self.group_of(rules)
    }

    fn alerts(&self) -> Vec<Rule> {
        let (alerting, mut rules) = (&self.spec.alerting, Vec::new());
        for (severity, options, burns) in
            [("page", &alerting.page_alert, FAST_BURNS), ("ticket", &alerting.ticket_alert, SLOW_BURNS)]
        {
            let burns = burns.iter().filter(|burn| burn.long_ms <= self.period_ms() && !options.disable);
            let conditions: Vec<String> = burns
                .map(|Burn { short_ms, long_ms, factor }| {
                    let [long, short] = [long_ms, short_ms].map(|window| self.burn_rate_query(*window));
                    format!("({long} > {factor} and {short} > {factor})")
                })
                .collect();
            if !conditions.is_empty() {
                rules.push(self.alert(severity, options, conditions.join(" or "), 0));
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
            rules.push(self.alert(
                &alert.severity,
                &options,
                query,
                alert.pending.map_or(0, |pending| pending.0),
            ));
        }
        rules.extend(alerting.no_data_alert.as_ref().map(|alert| self.no_data_alert(alert)));
        rules
    }

    fn no_data_alert(&self, alert: &NoDataAlert) -> Rule {
        let query = format!("absent_over_time({TOTAL}{}[{NO_DATA_WINDOW}])", self.events_selector());
        let summary = format!("The queries of SLO {} return no data", self.id());
        let options = StandardAlert {
            labels: alert.labels.clone(),
            annotations: texts([("summary", &summary)]),
            ..StandardAlert::default()
        };

        let name = if alert.name.is_empty() { DEFAULT_NO_DATA_ALERT_NAME } else { &alert.name };
        Rule { name: name.to_owned(), ..self.alert("no_data", &options, query, 0) }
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
