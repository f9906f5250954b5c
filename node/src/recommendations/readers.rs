//! Finds the readers of each active metric, and the labels that they need. Where a query cannot be understood, every
//! metric that it mentions counts as needed with all its labels.

use std::collections::{BTreeMap, BTreeSet};

use saturn_alerting::Alerting;
use saturn_api::{ApiError, Params};
use saturn_dashboards::{DashboardQuery, VARIABLE, queries_of};
use saturn_model::work::{self, WorkBudget};
use saturn_model::{METRIC_NAME, MatchOp, Matcher, TenantId};
use saturn_promql::{parse, parse_selector};
use saturn_query_frontend::{LabelUsage, selector_usages};

use crate::dashboards::Dashboards;
use crate::usage::UsageRecorder;

/// Maximum number of readers that a recommendation names.
const NAMES_MAX: usize = 5;
/// Maximum number of different selectors without a metric name. Each needs a count of all series.
const NAMELESS_MAX: usize = 100;

/// The needs of all readers of one metric.
pub(super) struct MetricReaders {
    pub(super) labels: LabelUsage,
    /// The shortest range with which a rule reads it.
    pub(super) rule_range_ms: i64,
    pub(super) names: BTreeSet<String>,
}

pub(super) struct Readers {
    /// The active metrics that have readers.
    pub(super) metrics: BTreeMap<String, MetricReaders>,
    /// The metrics that rules write.
    pub(super) recorded: BTreeSet<String>,
    /// The labels by which API keys restrict every query.
    pub(super) of_keys: LabelUsage,
    active: BTreeSet<String>,
    /// The selectors without a metric name, each with its reader.
    nameless: Vec<(Vec<Matcher>, String)>,
}

fn has_variable(matcher: &Matcher) -> bool {
    matcher.name().contains(VARIABLE) || matcher.value().contains(VARIABLE)
}

impl Readers {
    fn new(active: BTreeSet<String>) -> Self {
        let (metrics, recorded, nameless) = Default::default();
        Self { metrics, recorded, of_keys: LabelUsage::By(BTreeSet::new()), active, nameless }
    }

    /// Also returns the start of the records of queries.
    pub(super) async fn find(
        usage: &UsageRecorder,
        alerting: &Alerting,
        dashboards: &Dashboards,
        tenant: &TenantId,
        active: &[(String, u64)],
        last_ms: i64,
    ) -> Result<(Self, Option<i64>), ApiError> {
        let mut readers = Self::new(active.iter().map(|(name, _)| name.clone()).collect());
        let serving = usage.node.state.serving()?;
        // Each document has the budget that it had when it was stored. A result that it cuts short is an error.
        let limits = serving.coordinator.tenant(tenant).limits.work();
        let within_budget =
            |read: &mut dyn FnMut()| WorkBudget::standalone(limits).enter(|| (read(), work::check()).1);
        for (namespace, group) in alerting.rule_groups(tenant).await? {
            let name = format!("rule group {namespace}/{}", group.name);
            readers.recorded.extend(group.recording_rules().map(|rule| rule.name.clone()));
            within_budget(&mut || {
                group.rules.iter().for_each(|rule| readers.add_query(&rule.query, &name, true))
            })?;
            tokio::task::yield_now().await;
        }
        for uid in dashboards.uids(tenant).await? {
            let (dashboard, name) = (dashboards.json(tenant, &uid).await?, format!("dashboard {uid}"));
            within_budget(&mut || {
                queries_of(&dashboard).iter().for_each(|query| readers.add_dashboard_query(query, &name))
            })?;
            tokio::task::yield_now().await;
        }
        let mut counted = BTreeSet::new();
        for (matchers, name) in std::mem::take(&mut readers.nameless) {
            if !counted.insert(format!("{matchers:?}")) {
                continue;
            }
            let matchers = if counted.len() > NAMELESS_MAX { Vec::new() } else { matchers };
            let is_everything = matchers.is_empty();
            let counts = usage
                .queries
                .count_by_metric(&serving.coordinator.tenant(tenant), &Params::from_iter([]), matchers)
                .await?;
            for (metric, _) in counts.series_by_metric {
                readers.add(&metric, &LabelUsage::ALL, None, &name);
            }
            if is_everything {
                break;
            }
        }
        let (queried, since) = usage.read_metrics(tenant, last_ms).await?;
        queried.iter().for_each(|(metric, labels)| readers.add(metric, labels, None, ""));
        for key in serving.cluster.keys()?.values().filter(|key| key.grant.covers(tenant)) {
            for selector in &key.grant.selectors {
                let labels = parse_selector(selector)
                    .map_or(LabelUsage::ALL, |matchers| LabelUsage::of_matchers(&matchers));
                readers.of_keys = readers.of_keys.union(&labels);
            }
        }
        Ok((readers, since))
    }

    fn add(&mut self, metric: &str, labels: &LabelUsage, rule_range_ms: Option<i64>, name: &str) {
        if !self.active.contains(metric) {
            return;
        }
        let new =
            || MetricReaders { labels: labels.clone(), rule_range_ms: i64::MAX, names: BTreeSet::new() };
        let readers = self.metrics.entry(metric.to_owned()).or_insert_with(new);
        readers.labels = readers.labels.union(labels);
        readers.rule_range_ms = readers.rule_range_ms.min(rule_range_ms.unwrap_or(i64::MAX));
        if !name.is_empty() && readers.names.len() < NAMES_MAX {
            readers.names.insert(name.to_owned());
        }
    }

    fn add_selector(
        &mut self,
        matchers: &[Matcher],
        labels: &LabelUsage,
        rule_range_ms: Option<i64>,
        name: &str,
    ) {
        let (LabelUsage::By(names) | LabelUsage::Without(names)) = labels;
        let is_known = !names
            .iter()
            .map(String::as_str)
            .chain(matchers.iter().map(Matcher::name))
            .any(|name| name.contains(VARIABLE));
        let labels = if is_known { labels } else { &LabelUsage::ALL };
        let Some(metric) =
            matchers.iter().find(|matcher| matcher.name() == METRIC_NAME && !matcher.matches_empty())
        else {
            let known: Vec<_> = matchers.iter().filter(|matcher| !has_variable(matcher)).cloned().collect();
            self.nameless
                .extend((!known.iter().all(Matcher::matches_empty)).then(|| (known, name.to_owned())));
            return;
        };
        if metric.op() == MatchOp::Equal && !has_variable(metric) {
            return self.add(metric.value(), labels, rule_range_ms, name);
        }
        // The recorded queries show which values a variable for the whole name has had.
        if metric.value() != VARIABLE {
            let pattern = Matcher::new(METRIC_NAME, MatchOp::Regex, &metric.value().replace(VARIABLE, ".*"));
            let pattern = pattern.ok().filter(|_| has_variable(metric));
            self.add_matching(pattern.as_ref().unwrap_or(metric), labels, rule_range_ms, name);
        }
    }

    fn add_matching(
        &mut self,
        pattern: &Matcher,
        labels: &LabelUsage,
        rule_range_ms: Option<i64>,
        name: &str,
    ) {
        let matching = self.active.iter().filter(|metric| pattern.matches_within_budget(metric));
        for metric in matching.cloned().collect::<Vec<_>>() {
            self.add(&metric, labels, rule_range_ms, name);
        }
    }

    fn add_query(&mut self, query: &str, name: &str, is_rule: bool) {
        work::temporarily(|| {
            // A variable may also be the parameter of an aggregation.
            let with_numbers = || {
                ["k", "quantile"].iter().fold(query.to_owned(), |query, end| {
                    query.replace(&format!("{end}({VARIABLE},"), &format!("{end}(1,"))
                })
            };
            let Ok(expr) = parse(query).or_else(|_| parse(&with_numbers())) else {
                let words = query.split(|c: char| !c.is_alphanumeric() && !"_:.".contains(c));
                let quoted = query.split(['"', '\'']);
                for word in words.chain(quoted) {
                    let patterns =
                        word.contains(VARIABLE).then(|| Matcher::new(METRIC_NAME, MatchOp::Equal, word));
                    match patterns.and_then(Result::ok) {
                        Some(pattern) => self.add_selector(&[pattern], &LabelUsage::ALL, None, name),
                        None => self.add(word, &LabelUsage::ALL, None, name),
                    }
                }
                return;
            };
            for usage in selector_usages(&expr) {
                self.add_selector(usage.matchers, &usage.labels, usage.range_ms.filter(|_| is_rule), name);
            }
        });
    }

    fn add_dashboard_query(&mut self, query: &DashboardQuery, name: &str) {
        match query {
            DashboardQuery::Expression(query) => self.add_query(query, name, false),
            DashboardQuery::LabelValues { selector, label } => match parse_selector(selector) {
                Ok(matchers) => {
                    let labels =
                        LabelUsage::of_matchers(&matchers).union(&LabelUsage::By([label.clone()].into()));
                    self.add_selector(&matchers, &labels, None, name);
                }
                Err(_) => self.add_query(selector, name, false),
            },
            DashboardQuery::MetricNames(pattern) => {
                let pattern = Matcher::new(
                    METRIC_NAME,
                    MatchOp::Regex,
                    &format!(".*(?:{}).*", pattern.replace(VARIABLE, ".*")),
                );
                // A list of all metrics is no reason to keep any.
                if let Some(pattern) = pattern.ok().filter(|pattern| !pattern.matches("-")) {
                    self.add_matching(&pattern, &LabelUsage::ALL, None, name);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn dashboard_queries_need_what_their_variables_could_select() {
        for (query, expected) in [
            (r#"sum by (a) (rate(x_total{b=~"$b"}[$__rate_interval]))"#, "x_total by:a,b;"),
            ("topk($n, sum(rate(x_total[${range}])))", "x_total by:;"),
            ("sum by ($group) (rate(x_total[5m]))", "x_total ;"),
            (r#"sum(rate(x_total{$label="a"}[5m]))"#, "x_total ;"),
            ("sum(rate(x_total{$filter}[5m])) $more y", "x_total ;y ;"),
            ("${prefix}_total", "x_total ;"),
            ("$metric", ""),
            (r#"sum(rate({__name__=~"x.*|y"}[1m]))"#, "x_total by:;y by:;"),
            (r#"label_values(x_total{a="1"}, b)"#, "x_total by:a,b;"),
            ("query_result(topk(3, y))", "y ;"),
            ("metrics(_tot)", "x_total ;"),
            ("metrics(.*)", ""),
        ] {
            let mut readers = Readers::new(["x_total", "y"].map(str::to_owned).into());
            let dashboard = json!({"templating": {"list": [{"type": "query", "query": query}]}});
            queries_of(&dashboard).iter().for_each(|query| readers.add_dashboard_query(query, "d"));
            let found: String =
                readers.metrics.iter().map(|(metric, read)| format!("{metric} {};", read.labels)).collect();
            assert_eq!(found, expected, "{query}");
        }
    }
}
