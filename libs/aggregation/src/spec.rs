//! An aggregation rule as it is written, and its validation.

use std::collections::BTreeSet;
use std::fmt;

use saturn_model::{METRIC_NAME, MatchOp, Matcher};
use saturn_promql::{parse_duration, parse_selector};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::rule::{AggregateOutput, AggregationRule, InputStorage, LOOKBACK_MS, RETAINED_PREFIX};

/// The shortest time for which input can be retained.
pub const RETAIN_MS_MIN: i64 = 3_600_000;
/// The longest time for which input can be retained.
pub const RETAIN_MS_MAX: i64 = 7 * 24 * 3_600_000;
/// Maximum number of metrics that one rule lists.
const METRICS_MAX: usize = 100;

/// Nodes identify a rule by the hash of its JSON, so a new key must be left out of that unless it is set.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct RuleSpec {
    #[serde(rename = "match")]
    selectors: Selectors,
    by: Option<BTreeSet<String>>,
    without: Option<BTreeSet<String>>,
    outputs: BTreeSet<AggregateOutput>,
    name: Option<String>,
    interval: Option<String>,
    delay: Option<String>,
    keep_input: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retain_input: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_metric_names: Option<bool>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Selectors {
    One(String),
    List(Vec<String>),
}

impl<'de> Deserialize<'de> for Selectors {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OneOrList;

        impl<'de> Visitor<'de> for OneOrList {
            type Value = Selectors;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a selector or a list of selectors")
            }

            fn visit_str<E>(self, text: &str) -> Result<Selectors, E> {
                Ok(Selectors::One(text.to_owned()))
            }

            fn visit_bool<E>(self, name: bool) -> Result<Selectors, E> {
                Ok(Selectors::One(name.to_string()))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Selectors, A::Error> {
                std::iter::from_fn(|| items.next_element().transpose())
                    .collect::<Result<_, _>>()
                    .map(Selectors::List)
            }
        }
        deserializer.deserialize_any(OneOrList)
    }
}

/// The rules of one item of the list: one for each metric or pattern that it names.
#[derive(Deserialize)]
#[serde(try_from = "RuleSpec")]
pub(crate) struct WrittenRule(pub(crate) Vec<AggregationRule>);

fn duration_ms(text: Option<&str>) -> Result<Option<i64>, String> {
    let parse = |text| {
        parse_duration(text)
            .map_err(|_| format!("invalid duration \"{text:.80}\": expected a value such as 30s"))
    };
    text.map(parse).transpose()
}

impl RuleSpec {
    fn input(&self) -> Result<InputStorage, String> {
        match (self.keep_input.unwrap_or(true), duration_ms(self.retain_input.as_deref())?) {
            (true, None) => Ok(InputStorage::Kept),
            (true, Some(_)) => Err("retain_input needs keep_input: false".into()),
            (false, None | Some(0)) => Ok(InputStorage::Dropped),
            (false, Some(ms @ RETAIN_MS_MIN..=RETAIN_MS_MAX)) => Ok(InputStorage::Retained(ms)),
            (false, Some(_)) => Err("retain_input must be from 1h to 7d".into()),
        }
    }

    fn check_outputs(&self) -> Result<(), String> {
        let is_invalid = |name: &String| {
            name.is_empty()
                || name.contains(['{', '}'])
                || (name.starts_with(RETAINED_PREFIX) && self.retain_input.is_some())
                || self.outputs.len() > 1
        };
        let keeps_names = self.keep_metric_names == Some(true);
        let problem = if self.outputs.is_empty() {
            "outputs must list at least one of total, histogram, sum, count, min and max"
        } else if self.name.as_ref().is_some_and(is_invalid) {
            "name must be a metric name, and needs exactly one output"
        } else if keeps_names
            && (self.name.is_some() || self.outputs.len() > 1 || self.keep_input != Some(false))
        {
            "keep_metric_names needs exactly one output, keep_input: false, and no name"
        } else {
            return Ok(());
        };
        Err(problem.into())
    }

    /// The rule without its input.
    fn template(&self) -> Result<AggregationRule, String> {
        let (labels, is_by) = match (&self.by, &self.without) {
            (Some(labels), None) => (labels, true),
            (None, Some(labels)) => (labels, false),
            _ => return Err("expected either by or without".into()),
        };
        if labels.contains(METRIC_NAME) || labels.contains("") {
            return Err(format!("by and without cannot list {METRIC_NAME} or an empty name"));
        }

        let interval_ms = duration_ms(self.interval.as_deref())?.unwrap_or(60_000);
        let delay_ms = duration_ms(self.delay.as_deref())?.unwrap_or(15_000);
        if ![interval_ms, delay_ms].iter().all(|ms| (1000..=LOOKBACK_MS).contains(ms)) {
            return Err("interval and delay must be from 1s to 5m".into());
        }
        self.check_outputs()?;

        Ok(AggregationRule {
            id: xxh3_64(&serde_json::to_vec(self).expect("plain data can be written")),
            selector: String::new(),
            metric: None,
            matchers: Vec::new(),
            labels: labels.clone(),
            is_by,
            outputs: self.outputs.iter().copied().collect(),
            name: self.name.clone(),
            keeps_names: self.keep_metric_names == Some(true),
            interval_ms,
            delay_ms,
            input: self.input()?,
        })
    }
}

/// The rules for the metrics of one selector.
fn with_selector(template: &AggregationRule, selector: &str) -> Result<Vec<AggregationRule>, String> {
    let matchers = parse_selector(selector).map_err(|error| format!("match: {error}"))?;
    let rule = AggregationRule { selector: selector.to_owned(), matchers, ..template.clone() };
    let is_plain = |matcher: &&Matcher| matcher.op() == MatchOp::Equal && !matcher.value().is_empty();
    let plain = rule.name_matchers().find(is_plain).map(|matcher| matcher.value().to_owned());
    if plain.is_some() {
        return Ok(vec![AggregationRule { metric: plain, ..rule }]);
    }

    let accepts =
        |metric: &&String| !metric.is_empty() && rule.name_matchers().all(|name| name.matches(metric));
    let listed = rule.name_matchers().find_map(Matcher::literal_values);
    let rules = match listed {
        Some(metrics) => metrics.iter().filter(accepts).map(|metric| rule.for_metric(metric)).collect(),
        None => Vec::from_iter(rule.name_matchers().next().map(|_| rule.clone())),
    };
    if rules.is_empty() {
        return Err(
            r#"match must name metrics, as in http_requests_total{job="web"} or {__name__=~"http_.+"}"#
                .into(),
        );
    }
    Ok(rules)
}

impl TryFrom<RuleSpec> for WrittenRule {
    type Error = String;

    fn try_from(spec: RuleSpec) -> Result<Self, String> {
        let template = spec.template()?;
        let selectors = match &spec.selectors {
            Selectors::One(selector) => std::slice::from_ref(selector),
            Selectors::List(selectors) => selectors,
        };

        let mut rules = Vec::new();
        for selector in selectors {
            rules.extend(with_selector(&template, selector)?);
            if rules.len() > METRICS_MAX {
                return Err(format!(
                    "match lists more than {METRICS_MAX} metrics: use a pattern, or several rules"
                ));
            }
        }
        if rules.is_empty() {
            return Err("match must list at least one selector".into());
        }
        if spec.name.is_some() && (rules.len() > 1 || rules[0].metric.is_none()) {
            return Err("name needs exactly one input metric: use keep_metric_names for several".into());
        }

        for (index, rule) in (1..).zip(rules.iter_mut().skip(1)) {
            rule.id = xxh3_64_with_seed(&template.id.to_le_bytes(), index);
        }
        Ok(Self(rules))
    }
}
