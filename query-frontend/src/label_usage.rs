//! Finds the labels that the result of a query depends on. An aggregation rule can remove the others.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::LazyLock;

use saturn_model::{METRIC_NAME, MatchOp, Matcher};
use saturn_promql::FunctionId;
use saturn_promql::ast::{AggregateOp, DurationSetting, Expr, ExprKind, Grouping};

/// A usage with more or longer names counts as that of all labels, which bounds the records about it.
const LABELS_MAX: usize = 12;
const NAME_BYTES_MAX: usize = 100;
/// An alert with a shorter range would notice that aggregates are written with a delay. All longer ranges count as this one.
const SAFE_RANGE_MS: i64 = 300_000;

/// The series that `info` reads unless it is told otherwise.
static TARGET_INFO: LazyLock<[Matcher; 1]> = LazyLock::new(|| {
    [Matcher::new(METRIC_NAME, MatchOp::Equal, "target_info").expect("no regular expression")]
});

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

/// The needs of a metric's readers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricUsage {
    /// The labels.
    pub labels: LabelUsage,
    /// The shortest range of their summed rates. If there are none, the metric may be a gauge.
    pub rate_range_ms: Option<i64>,
}

impl MetricUsage {
    /// The usage of a reader that needs the series as they are.
    pub const ALL: Self = Self { labels: LabelUsage::ALL, rate_range_ms: None };

    /// The usage of a listing of label values.
    pub fn of_listing(labels: LabelUsage) -> Self {
        Self { labels, rate_range_ms: None }
    }

    /// Whether no reader needs samples.
    pub fn is_listing(&self) -> bool {
        self.rate_range_ms.is_none() && self.labels != LabelUsage::ALL
    }

    /// The usage of both readers together.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let labels = self.labels.union(&other.labels);
        if labels == LabelUsage::ALL {
            return Self::ALL;
        }
        Self { labels, rate_range_ms: self.rate_range_ms.into_iter().chain(other.rate_range_ms).min() }
    }
}

/// How a query reads one selector.
pub struct SelectorUsage<'a> {
    /// The selector.
    pub matchers: &'a [Matcher],
    /// The labels that the query needs of it.
    pub labels: LabelUsage,
    /// The range of the rate, if the query only sums that.
    pub range_ms: Option<i64>,
    /// The labels by which the query groups or joins its series first.
    pub grouped_by: &'a [String],
}

impl<'a> SelectorUsage<'a> {
    fn whole(matchers: &'a [Matcher], grouped_by: &'a [String]) -> Self {
        Self { matchers, labels: LabelUsage::ALL, range_ms: None, grouped_by }
    }

    /// The usage of the selected metrics. An instant query may be an alert, which depends on the newest samples.
    pub fn metric_usage(&self, is_instant: bool) -> MetricUsage {
        match self.range_ms {
            Some(range_ms)
                if self.labels != LabelUsage::ALL && (!is_instant || range_ms >= SAFE_RANGE_MS) =>
            {
                MetricUsage { labels: self.labels.clone(), rate_range_ms: Some(range_ms.min(SAFE_RANGE_MS)) }
            }
            _ => MetricUsage::ALL,
        }
    }
}

/// The usage of each selector of a query. Only a sum of `rate` or `increase` needs less than all labels, because it
/// equals the rate of the summed increases.
pub fn selector_usages(expr: &Expr) -> Vec<SelectorUsage<'_>> {
    let mut usages = Vec::new();
    let mut open: Vec<(&Expr, &[String])> = vec![(expr, &[])];
    while let Some((expr, outer)) = open.pop() {
        let grouped_by = grouping_of_operands(expr, outer);
        match (summed_rate(expr), &expr.kind) {
            (Some(usage), _) => usages.push(SelectorUsage { grouped_by, ..usage }),
            (None, ExprKind::VectorSelector(_) | ExprKind::MatrixSelector(_)) => {
                usages.extend(
                    expr.selectors().into_iter().map(|matchers| SelectorUsage::whole(matchers, grouped_by)),
                );
            }
            (None, ExprKind::Call(call)) if call.function.id == FunctionId::Info => {
                open.extend(call.args.first().map(|series| (series, grouped_by)));
                let names_metrics =
                    |matchers: &&[Matcher]| matchers.iter().any(|matcher| matcher.name() == METRIC_NAME);
                let written = call.args.get(1).and_then(|selector| selector.selectors().pop());
                usages.push(SelectorUsage::whole(
                    written.filter(names_metrics).unwrap_or(&TARGET_INFO[..]),
                    &[],
                ));
            }
            (None, _) => open.extend(expr.children().into_iter().map(|child| (child, grouped_by))),
        }
    }
    usages
}

/// The labels by which the series of an expression's operands are grouped or joined, if `outer` are those of its own.
fn grouping_of_operands<'a>(expr: &'a Expr, outer: &'a [String]) -> &'a [String] {
    use FunctionId::{Info, LabelJoin, LabelReplace, Scalar};
    match &expr.kind {
        ExprKind::Aggregate(aggregate) => match &aggregate.grouping {
            Grouping::By(labels) => labels,
            // `count_values` adds a label.
            Grouping::Without(_) if aggregate.param.is_some() => &[],
            Grouping::Without(_) => outer,
        },
        ExprKind::Binary(binary) if binary.matching.on => &binary.matching.labels,
        // In these cases, the labels may come from elsewhere.
        ExprKind::Binary(binary) if !binary.matching.labels.is_empty() => &[],
        ExprKind::Call(call) if matches!(call.function.id, Info | LabelJoin | LabelReplace | Scalar) => &[],
        _ => outer,
    }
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
        grouped_by: &[],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_know_their_first_grouping() {
        for (query, expected) in [
            ("max by (a) (sum by (a, b) (rate(x[5m])))", "x a,b;"),
            ("avg by (a) (2 * abs(x))", "x a;"),
            ("sum by (a) (x * on (b) group_left (a) y)", "y b;x b;"),
            ("sum by (a) (label_replace(x, 'a', '1', '', ''))", "x ;"),
            ("sum by (a) (info(x, {a=~'.+'}))", "target_info ;x ;"),
        ] {
            let expr = saturn_promql::parse(query).expect(query);
            let describe = |usage: &SelectorUsage<'_>| {
                format!("{} {};", usage.matchers[0].value(), usage.grouped_by.join(","))
            };
            assert_eq!(selector_usages(&expr).iter().map(describe).collect::<String>(), expected, "{query}");
        }
    }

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
