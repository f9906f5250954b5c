//! Finds the labels that the result of a query depends on. An aggregation rule can remove the others.

use std::collections::BTreeSet;
use std::fmt;

use saturn_model::{METRIC_NAME, Matcher};
use saturn_promql::FunctionId;
use saturn_promql::ast::{AggregateOp, DurationSetting, Expr, ExprKind, Grouping};

/// A usage with more or longer names counts as that of all labels, which bounds the records about it.
const LABELS_MAX: usize = 12;
const NAME_BYTES_MAX: usize = 100;

/// The labels of a metric that its readers need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LabelUsage {
    /// Only sums of rates by these labels.
    By(BTreeSet<String>),
    /// Only sums of rates without these labels. If there are none, the series themselves are needed.
    Without(BTreeSet<String>),
}

impl LabelUsage {
    /// The usage of a reader that needs the series as they are.
    pub const ALL: Self = Self::Without(BTreeSet::new());

    /// The usage of both readers together.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::By(a), Self::By(b)) => Self::By(a | b),
            (Self::Without(a), Self::Without(b)) => Self::Without(a & b),
            (Self::By(kept), Self::Without(removed)) | (Self::Without(removed), Self::By(kept)) => {
                Self::Without(removed - kept)
            }
        }
        .bounded()
    }

    /// The usage of a reader that only selects series with these matchers.
    pub fn of_matchers<'a>(matchers: impl IntoIterator<Item = &'a Matcher>) -> Self {
        let names = matchers.into_iter().map(Matcher::name).filter(|name| *name != METRIC_NAME);
        Self::By(names.map(str::to_owned).collect()).bounded()
    }

    fn bounded(self) -> Self {
        let (Self::By(names) | Self::Without(names)) = &self;
        let is_plain =
            |name: &String| name.len() <= NAME_BYTES_MAX && !name.is_empty() && !name.contains(',');
        if names.len() <= LABELS_MAX && names.iter().all(is_plain) { self } else { Self::ALL }
    }

    /// Reverses `Display`. Any other text stands for all labels.
    pub fn parse(text: &str) -> Self {
        let names = |list: &str| list.split_terminator(',').map(str::to_owned).collect();
        match text.split_once(':') {
            Some(("by", list)) => Self::By(names(list)),
            Some(("without", list)) => Self::Without(names(list)),
            _ => Self::ALL,
        }
    }
}

/// `by:a,b` or `without:a,b`, and nothing for all labels.
impl fmt::Display for LabelUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, names) = match self {
            Self::Without(names) if names.is_empty() => return Ok(()),
            Self::Without(names) => ("without", names),
            Self::By(names) => ("by", names),
        };
        write!(f, "{kind}:{}", Vec::from_iter(names.iter().map(String::as_str)).join(","))
    }
}

/// How a query reads one selector.
pub struct SelectorUsage<'a> {
    /// The selector.
    pub matchers: &'a [Matcher],
    /// The labels that the query needs of it.
    pub labels: LabelUsage,
    /// The range of the rate, if `labels` are not all.
    pub range_ms: Option<i64>,
}

/// The usage of each selector of a query. Only a sum of `rate` or `increase` needs less than all labels, because it
/// equals the rate of the summed increases.
pub fn selector_usages(expr: &Expr) -> Vec<SelectorUsage<'_>> {
    let (mut usages, mut open) = (Vec::new(), vec![expr]);
    while let Some(expr) = open.pop() {
        match (summed_rate(expr), &expr.kind) {
            (Some(usage), _) => usages.push(usage),
            (None, ExprKind::VectorSelector(_) | ExprKind::MatrixSelector(_)) => {
                let whole = |matchers| SelectorUsage { matchers, labels: LabelUsage::ALL, range_ms: None };
                usages.extend(expr.selectors().into_iter().map(whole));
            }
            (None, _) => open.extend(expr.children()),
        }
    }
    usages
}

fn summed_rate(expr: &Expr) -> Option<SelectorUsage<'_>> {
    let ExprKind::Aggregate(sum) = &expr.kind else { return None };
    let ExprKind::Call(call) = &sum.expr.without_parens().kind else { return None };
    let ExprKind::MatrixSelector(matrix) = &call.args.first()?.without_parens().kind else { return None };
    let DurationSetting::Fixed(range_ms) = matrix.range else { return None };
    if sum.op != AggregateOp::Sum || !matches!(call.function.id, FunctionId::Rate | FunctionId::Increase) {
        return None;
    }
    let names = |names: &[String]| names.iter().filter(|name| *name != METRIC_NAME).cloned().collect();
    let grouped = match &sum.grouping {
        Grouping::By(kept) => LabelUsage::By(names(kept)),
        Grouping::Without(removed) => LabelUsage::Without(names(removed)),
    };
    let matchers = &matrix.selector.matchers;
    Some(SelectorUsage {
        matchers,
        labels: grouped.union(&LabelUsage::of_matchers(matchers)),
        range_ms: Some(range_ms),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sums_of_rates_need_less_than_all_labels() {
        for (query, expected) in [
            ("sum(rate(x[5m]))", "by:"),
            ("histogram_quantile(0.9, sum by (le) ((increase(x{job='a'}[5m]))))", "by:job,le"),
            ("sum by (a) (rate(x[5m])) / on (a) sum by (a, b) (rate(x[1h] offset 1d))", "by:a,b"),
            ("sum without (pod, node) (rate(x{node='n'}[5m]))", "without:pod"),
            ("sum without (pod, a) (rate(x[5m])) or sum by (a) (rate(x[5m]))", "without:pod"),
            ("max_over_time(sum(rate(x[5m]))[1h:])", "by:"),
            ("sum(rate(x[5m])) + count(x)", ""),
            ("sum(x)", ""),
            ("avg(rate(x[5m]))", ""),
            ("sum(irate(x[5m]))", ""),
            ("sum(rate(x[5m]) > 1)", ""),
            ("sum(rate(x[1h:1m]))", ""),
            ("sum by ('a,b') (rate(x[5m]))", ""),
        ] {
            let expr = saturn_promql::parse(query).expect(query);
            let usage = selector_usages(&expr)
                .into_iter()
                .map(|usage| usage.labels)
                .reduce(|a, b| a.union(&b))
                .unwrap();
            assert_eq!(
                (usage.to_string(), LabelUsage::parse(expected)),
                (expected.to_owned(), usage),
                "{query}"
            );
        }
    }
}
