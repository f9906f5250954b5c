//! Finds the readers of each active metric, and the labels that they need. Where a query cannot be understood, every
//! metric that it mentions counts as needed with all its labels.

use std::collections::{BTreeMap, BTreeSet};

use saturn_alerting::Alerting;
use saturn_api::ApiError;
use saturn_dashboards::{DashboardQuery, VARIABLE, queries_of};
use saturn_model::work::{self, WorkBudget};
use saturn_model::{METRIC_NAME, MatchOp, Matcher, TenantId};
use saturn_promql::{parse, parse_selector};
use saturn_query_frontend::{LabelUsage, MetricUsage, ReadTarget, has_label, selector_usages, selects_names};
use saturn_ruler::rules::{Rule, RuleKind};

use crate::dashboards::Dashboards;
use crate::usage::UsageRecorder;
use crate::usage::reads::MetricFinder;

/// Maximum number of readers that a recommendation names.
const NAMES_MAX: usize = 5;

/// The needs of all readers of one metric.
pub(super) struct MetricReaders {
    pub(super) usage: MetricUsage,
    pub(super) names: BTreeSet<String>,
}

pub(super) struct Readers {
    /// The active metrics that have readers.
    pub(super) metrics: BTreeMap<String, MetricReaders>,
    /// The metrics that rules write.
    pub(super) recorded: BTreeSet<String>,
    /// The labels by which API keys and the ad hoc filters of dashboards restrict queries of any metric.
    pub(super) of_filters: LabelUsage,
    active: BTreeSet<String>,
    nameless: Vec<NamelessReader>,
}

/// A reader of a selector without a metric name.
struct NamelessReader {
    target: ReadTarget,
    usage: MetricUsage,
    name: String,
}

fn has_variable(matcher: &Matcher) -> bool {
    matcher.name().contains(VARIABLE) || matcher.value().contains(VARIABLE)
}

impl Readers {
    fn new(active: BTreeSet<String>) -> Self {
        let (metrics, recorded, nameless) = Default::default();
        Self { metrics, recorded, of_filters: LabelUsage::By(BTreeSet::new()), active, nameless }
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
            within_budget(&mut || group.rules.iter().for_each(|rule| readers.add_rule(rule, &name)))?;
            tokio::task::yield_now().await;
        }
        for (slo, query) in alerting.slo_exemplar_queries(tenant).await? {
            within_budget(&mut || readers.add_query(&query, &format!("SLO {slo}"), true))?;
        }
        for uid in dashboards.uids(tenant).await? {
            let (dashboard, name) = (dashboards.json(tenant, &uid).await?, format!("dashboard {uid}"));
            within_budget(&mut || {
                queries_of(&dashboard).iter().for_each(|query| readers.add_dashboard_query(query, &name))
            })?;
            tokio::task::yield_now().await;
        }

        let mut finder = MetricFinder::new(usage, tenant, active);
        for NamelessReader { target, usage, name } in std::mem::take(&mut readers.nameless) {
            for metric in finder.find(&target, &usage).await? {
                readers.add(metric, &usage, &name);
            }
        }
        let recorded = finder.recorded_reads(last_ms).await?;
        recorded.metrics.iter().for_each(|(metric, usage)| readers.add(metric, usage, ""));

        for key in serving.cluster.keys()?.values().filter(|key| key.grant.covers(tenant)) {
            for selector in &key.grant.selectors {
                let labels = parse_selector(selector)
                    .map_or(LabelUsage::ALL, |matchers| LabelUsage::of_matchers(&matchers));
                readers.of_filters = readers.of_filters.union(&labels);
            }
        }
        Ok((readers, recorded.since))
    }

    fn add(&mut self, metric: &str, usage: &MetricUsage, name: &str) {
        if !self.active.contains(metric) {
            return;
        }

        let new = || MetricReaders { usage: usage.clone(), names: BTreeSet::new() };
        let readers = self.metrics.entry(metric.to_owned()).or_insert_with(new);
        readers.usage = readers.usage.union(usage);
        if !name.is_empty() && readers.names.len() < NAMES_MAX {
            readers.names.insert(name.to_owned());
        }
    }

    fn add_selector(&mut self, matchers: &[Matcher], usage: &MetricUsage, name: &str) {
        let (LabelUsage::By(names) | LabelUsage::Without(names)) = &usage.labels;
        let mut names = names.iter().map(String::as_str).chain(matchers.iter().map(Matcher::name));
        let usage = if names.any(|name| name.contains(VARIABLE)) { MetricUsage::ALL } else { usage.clone() };

        let Some(metric) = matchers.iter().find(|matcher| selects_names(matcher)) else {
            return self.add_nameless(matchers, usage, name);
        };
        if metric.op() == MatchOp::Equal && !has_variable(metric) {
            return self.add(metric.value(), &usage, name);
        }
        // The recorded queries show which values a variable for the whole name has had.
        if metric.value() != VARIABLE {
            let pattern = Matcher::new(METRIC_NAME, MatchOp::Regex, &metric.value().replace(VARIABLE, ".*"));
            let pattern = pattern.ok().filter(|_| has_variable(metric));
            self.add_matching(pattern.as_ref().unwrap_or(metric), &usage, name);
        }
    }

    fn add_nameless(&mut self, matchers: &[Matcher], usage: MetricUsage, name: &str) {
        let known = Vec::from_iter(matchers.iter().filter(|matcher| !has_variable(matcher)).cloned());
        if known.iter().all(Matcher::matches_empty) {
            return;
        }

        let usage = if usage.is_listing() { usage } else { MetricUsage::ALL };
        for target in ReadTarget::of(&known) {
            self.nameless.push(NamelessReader { target, usage: usage.clone(), name: name.to_owned() });
        }
    }

    fn add_matching(&mut self, pattern: &Matcher, usage: &MetricUsage, name: &str) {
        let matching = self.active.iter().filter(|metric| pattern.matches_within_budget(metric));
        for metric in matching.cloned().collect::<Vec<_>>() {
            self.add(&metric, usage, name);
        }
    }

    fn add_rule(&mut self, rule: &Rule, name: &str) {
        self.add_query(&rule.query, name, true);

        // Templates run their queries only while the alert is active.
        let RuleKind::Alerting(options) = &rule.kind else { return };
        let templates = options.annotations.values().chain(rule.labels.values());
        for template in templates.filter(|text| text.contains("{{") && text.contains("query")) {
            self.add_mentions(template, name);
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
                return self.add_mentions(query, name);
            };
            for selector in selector_usages(&expr) {
                self.add_selector(selector.matchers, &selector.metric_usage(is_rule), name);
            }
        });
    }

    /// Adds the metrics whose names occur in a text.
    fn add_mentions(&mut self, text: &str, name: &str) {
        let words = text.split(|c: char| !c.is_alphanumeric() && !"_:.".contains(c));
        let quoted = text.split(['"', '\'', '\\']);
        for word in words.chain(quoted) {
            let patterns = word.contains(VARIABLE).then(|| Matcher::new(METRIC_NAME, MatchOp::Equal, word));
            match patterns.and_then(Result::ok) {
                Some(pattern) => self.add_selector(&[pattern], &MetricUsage::ALL, name),
                None => self.add(word, &MetricUsage::ALL, name),
            }
        }
    }

    fn add_dashboard_query(&mut self, query: &DashboardQuery, name: &str) {
        match query {
            DashboardQuery::Expression(query) => self.add_query(query, name, false),
            DashboardQuery::LabelValues { selector, label } => match parse_selector(selector) {
                Ok(mut matchers) => {
                    matchers.push(has_label(label));
                    let usage = MetricUsage::of_listing(LabelUsage::of_matchers(&matchers));
                    self.add_selector(&matchers, &usage, name);
                }
                Err(_) => self.add_query(selector, name, false),
            },
            DashboardQuery::FilterLabel(label) => {
                self.of_filters = self.of_filters.union(&LabelUsage::of_matchers([&has_label(label)]));
            }
            DashboardQuery::MetricNames(pattern) => {
                let pattern = Matcher::new(
                    METRIC_NAME,
                    MatchOp::Regex,
                    &format!(".*(?:{}).*", pattern.replace(VARIABLE, ".*")),
                );
                // A list of all metrics is no reason to keep any.
                if let Some(pattern) = pattern.ok().filter(|pattern| !pattern.matches("-")) {
                    self.add_matching(&pattern, &MetricUsage::ALL, name);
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
            let found: String = readers
                .metrics
                .iter()
                .map(|(metric, read)| format!("{metric} {};", read.usage.labels))
                .collect();
            assert_eq!(found, expected, "{query}");
        }
    }
}
