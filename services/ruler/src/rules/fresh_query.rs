//! Rewrites an alerting rule's query so that missing samples cannot make it fire.
//!
//! The result is run with a lookback that reaches only to the end of the outage. The rewrite then:
//!
//! - restricts range functions to series that have such a fresh sample;
//! - replaces recorded series, which are not written meanwhile, with their rules' queries;
//! - drops conditions that missing samples could satisfy, such as `absent(x)` or `sum(x) < 10`.
//!
//! An early evaluation has the usual lookback, so it only drops conditions. Its samples may be older than those of the
//! regular evaluation, so it also drops those that depend on their age, and those that read recorded series.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{METRIC_NAME, MatchOp, Matcher};
use saturn_promql::ast::{
    AggregateOp, Binary, BinaryOp, Call, DurationSetting, Expr, ExprKind, Fill, TimeModifiers, UnaryOp,
    ValueType, VectorSelector,
};
use saturn_promql::{ParseLimits, parse, quote};
use serde::{Deserialize, Serialize};

use super::catch_up::metric_of;

/// Limits on the visited nodes and their depth. They also end the expansion of rules that read themselves.
const NODES_MAX: usize = 2_000;
const DEPTH_MAX: usize = 64;
/// Longest range over which a recorded series is recomputed.
const RECOMPUTED_MS_MAX: i64 = 3_600_000;

/// The recording rules of each metric.
pub type RecordedMetrics = BTreeMap<String, BTreeSet<RecordingDefinition>>;

/// The definition of a recording rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RecordingDefinition {
    /// The metric that it writes.
    pub name: String,
    /// Its query.
    pub query: String,
    /// The labels that it sets.
    pub labels: BTreeMap<String, String>,
    /// The labels that it adds to the series that lack them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub external_labels: BTreeMap<String, String>,
    /// The evaluation interval of its group.
    pub interval_ms: i64,
}

/// Returns the query for provisional evaluations, or `None` if the rule must wait for complete data.
pub fn fresh_query(query: &str, recorded: &RecordedMetrics) -> Option<String> {
    rewrite(query, Purpose::Provisional(recorded))
}

/// Returns the query for early evaluations, or `None` if the rule must wait for late samples.
pub(super) fn early_query(query: &str, is_recorded: &dyn Fn(&str) -> bool) -> Option<String> {
    rewrite(query, Purpose::Early { is_recorded })
}

fn rewrite(query: &str, purpose: Purpose<'_>) -> Option<String> {
    let mut rewriter = Rewriter { purpose, nodes: 0, depth: 0 };
    Some(rewriter.visit(query, &parse(query).ok()?)?.text)
}

#[derive(Clone, Copy)]
enum Purpose<'a> {
    Provisional(&'a RecordedMetrics),
    Early { is_recorded: &'a dyn Fn(&str) -> bool },
}

/// The direction in which missing samples distort a value. Samples are assumed not to be negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Bias {
    /// The value is exact, or an estimate such as an average.
    #[default]
    Neutral,
    Low,
    High,
    Unknown,
}

impl Bias {
    fn negated(self) -> Self {
        match self {
            Self::Low => Self::High,
            Self::High => Self::Low,
            other => other,
        }
    }

    fn plus(self, other: Self) -> Self {
        match (self, other) {
            (Self::Neutral, bias) | (bias, Self::Neutral) => bias,
            _ if self == other => self,
            _ => Self::Unknown,
        }
    }

    /// The bias after a function that is not monotonic.
    fn undirected(self) -> Self {
        self.plus(self.negated())
    }
}

/// A rewritten expression.
#[derive(Clone, Default)]
struct Rewritten {
    text: String,
    bias: Bias,
    metrics: BTreeSet<String>,
    /// The ranges and offsets of its selectors.
    windows: BTreeSet<String>,
    /// For a range that ends now: an instant query for its series that have fresh samples.
    fresh_series: Option<String>,
}

impl Rewritten {
    fn push(&mut self, part: &Self) {
        self.text += &part.text;
        self.bias = self.bias.plus(part.bias);
        self.metrics.extend(part.metrics.iter().cloned());
        self.windows.extend(part.windows.iter().cloned());
    }

    /// Lets this stand for an expression that has more series.
    fn into_part(self) -> Self {
        Self { bias: Bias::Unknown, ..self }
    }

    /// Returns the text of `expr` with its children replaced.
    fn splice(query: &str, expr: &Expr, children: &[Self]) -> Option<Self> {
        let (mut all, mut at) = (Self::default(), expr.span.start);
        for (child, rewritten) in expr.children().into_iter().zip(children) {
            all.text += query.get(at..child.span.start)?;
            all.push(rewritten);
            at = child.span.end;
        }
        all.text += query.get(at..expr.span.end)?;
        Some(all)
    }
}

struct Rewriter<'a> {
    purpose: Purpose<'a>,
    nodes: usize,
    depth: usize,
}

impl Rewriter<'_> {
    fn visit(&mut self, query: &str, expr: &Expr) -> Option<Rewritten> {
        if self.nodes >= NODES_MAX || self.depth >= DEPTH_MAX {
            return None;
        }
        (self.nodes, self.depth) = (self.nodes + 1, self.depth + 1);
        let rewritten = self.rewrite(query, expr);
        self.depth -= 1;
        rewritten.filter(|rewritten| rewritten.text.len() <= ParseLimits::default().query_bytes_max)
    }

    fn rewrite(&mut self, query: &str, expr: &Expr) -> Option<Rewritten> {
        let children = Vec::from_iter(expr.children().into_iter().map(|child| self.visit(query, child)));
        if let Some(side) = usable_side(expr, &children) {
            return side.clone().filter(|side| !side.metrics.is_empty()).map(Rewritten::into_part);
        }
        let mut children: Vec<Rewritten> = children.into_iter().collect::<Option<_>>()?;
        let is_early = matches!(self.purpose, Purpose::Early { .. });
        if is_early && depends_on_age(expr, &children) {
            return None;
        }
        let mut all = Rewritten::splice(query, expr, &children)?;
        match &expr.kind {
            ExprKind::VectorSelector(selector) => return self.selector(all.text, selector, None),
            ExprKind::MatrixSelector(matrix) => {
                return self.selector(all.text, &matrix.selector, Some(&matrix.range));
            }
            ExprKind::Subquery(subquery) => {
                all.windows.insert(format!("{:?}", (&subquery.range, &subquery.time)));
                all.fresh_series =
                    children.pop().filter(|_| ends_now(&subquery.time)).map(|inner| inner.text);
            }
            ExprKind::Call(call) => {
                all.bias = call_bias(call, all.bias)?;
                if !is_early
                    && let Some(fresh) = children.iter().find_map(|child| child.fresh_series.as_ref())
                {
                    all.text = format!("({} and {fresh})", all.text);
                }
            }
            ExprKind::Aggregate(aggregate) => all.bias = aggregate_bias(aggregate.op, all.bias),
            ExprKind::Binary(binary) => all.bias = binary_bias(binary, &children[0], &children[1])?,
            ExprKind::Unary(UnaryOp::Minus, _) => all.bias = all.bias.negated(),
            ExprKind::Paren(_) => all.fresh_series = children.pop()?.fresh_series,
            ExprKind::Number(_) | ExprKind::String(_) | ExprKind::Unary(..) => {}
        }
        Some(all)
    }

    fn selector(
        &mut self,
        text: String,
        selector: &VectorSelector,
        range: Option<&DurationSetting>,
    ) -> Option<Rewritten> {
        let (metric, is_current) =
            (metric_of(&selector.matchers).unwrap_or_default(), ends_now(&selector.time));
        let definitions = match self.purpose {
            Purpose::Provisional(recorded) => recorded.get(metric),
            // A selector without a name may match recorded series too.
            Purpose::Early { is_recorded } if metric.is_empty() || is_recorded(metric) => return None,
            Purpose::Early { .. } => None,
        };
        let mut all = match definitions.filter(|_| is_current) {
            Some(definitions) => {
                let mut all = self.recompute(definitions, &selector.matchers)?;
                if let Some(range) = range {
                    let DurationSetting::Fixed(range_ms @ ..=RECOMPUTED_MS_MAX) = range else { return None };
                    all.fresh_series = Some(all.text.clone());
                    all.text += &format!("[{range_ms}ms:{}ms]", definitions.first()?.interval_ms);
                }
                all
            }
            None => {
                let instant = text.rsplit_once('[').filter(|_| is_current && range.is_some());
                let fresh_series = instant.map(|(instant, _)| instant.to_owned());
                Rewritten { text, fresh_series, metrics: [metric.to_owned()].into(), ..Rewritten::default() }
            }
        };
        all.windows
            .extend((range.is_some() || !is_current).then(|| format!("{:?}", (range, &selector.time))));
        Some(all)
    }

    /// Returns an expression for the series that recording rules would write and that `matchers` select.
    fn recompute(
        &mut self,
        definitions: &BTreeSet<RecordingDefinition>,
        matchers: &[Matcher],
    ) -> Option<Rewritten> {
        let mut all = Rewritten::default();
        for RecordingDefinition { name, query, labels, external_labels, .. } in definitions {
            let mut open = Vec::new();
            let is_selected =
                matchers.iter().filter(|matcher| matcher.name() != METRIC_NAME).all(|matcher| {
                    let value = labels.get(matcher.name()).filter(|value| !value.is_empty());
                    open.extend(value.is_none().then_some(matcher));
                    value.is_none_or(|value| matcher.matches_within_budget(value))
                });
            if !is_selected {
                continue;
            }
            let expr = parse(query).ok()?;
            let mut part = self.visit(query, &expr)?;
            if expr.value_type() == ValueType::Scalar {
                part.text = format!("vector({})", part.text);
            }
            part.text = with_label(&part.text, METRIC_NAME, name);
            part.text = labels.iter().fold(part.text, |text, (name, value)| with_label(&text, name, value));
            for (name, value) in external_labels {
                part.text = with_default_label(&part.text, name, value);
            }
            part.text = open.into_iter().fold(part.text, |text, matcher| filtered(&text, matcher));
            all.text += if all.text.is_empty() { "(" } else { " or " };
            all.push(&part);
        }
        (!all.text.is_empty()).then(|| Rewritten { text: all.text + ")", ..all })
    }
}

/// For an `or` that cannot be kept whole, the side that can still fire, as in `up == 0 or absent(up)`.
fn usable_side<'a>(expr: &Expr, sides: &'a [Option<Rewritten>]) -> Option<&'a Option<Rewritten>> {
    let (ExprKind::Binary(binary), [left, right]) = (&expr.kind, sides) else { return None };
    let Binary { op: BinaryOp::Or, matching, .. } = &**binary else { return None };
    // A missing series on the left would then reveal some with other labels on the right.
    let hides_others = matching.on || !matching.labels.is_empty();
    match (left, right) {
        (_, None) => Some(left),
        (_, Some(right)) if hides_others && !right.metrics.is_empty() => Some(left),
        (None, _) => Some(right),
        _ => None,
    }
}

/// Whether an operation can give another value only because some of its input is a few seconds old: it reads the clock,
/// or compares series whose senders may have different delays.
fn depends_on_age(expr: &Expr, operands: &[Rewritten]) -> bool {
    match &expr.kind {
        ExprKind::Call(call) => matches!(call.function.name, "time" | "timestamp"),
        ExprKind::Binary(binary) if binary.op == BinaryOp::Subtract || binary.op.is_comparison() => {
            operands.iter().all(|operand| !operand.metrics.is_empty())
        }
        _ => false,
    }
}

fn ends_now(time: &TimeModifiers) -> bool {
    *time == TimeModifiers::default()
}

fn with_label(text: &str, name: &str, value: &str) -> String {
    format!(r#"label_replace({text}, {}, {}, "", "")"#, quote(name), quote(value.replace('$', "$$")))
}

fn with_default_label(text: &str, name: &str, value: &str) -> String {
    format!(r#"label_replace({text}, {0}, {1}, {0}, "")"#, quote(name), quote(value.replace('$', "$$")))
}

/// Applies a label matcher to any expression, by marking the matching series with a temporary label.
fn filtered(text: &str, matcher: &Matcher) -> String {
    let is_literal = matches!(matcher.op(), MatchOp::Equal | MatchOp::NotEqual);
    let pattern = if is_literal { regex::escape(matcher.value()) } else { matcher.value().to_owned() };
    let marked =
        format!(r#"label_replace({text}, "__match", "1", {}, {})"#, quote(matcher.name()), quote(&pattern));
    let operator = if matches!(matcher.op(), MatchOp::Equal | MatchOp::Regex) { "unless" } else { "and" };
    with_label(&format!("{marked} {operator} on (__match) vector(1)"), "__match", "")
}

fn call_bias(call: &Call, arguments: Bias) -> Option<Bias> {
    Some(match call.function.name {
        "absent" | "absent_over_time" => return None,
        "rate" | "increase" | "changes" | "resets" if arguments != Bias::Neutral => Bias::Unknown,
        "rate" | "increase" | "changes" | "resets" | "count_over_time" => Bias::Low,
        "sum_over_time" | "max_over_time" => arguments.plus(Bias::Low),
        "min_over_time" => arguments.plus(Bias::High),
        // All buckets lack the same samples.
        "histogram_quantile" | "histogram_fraction" | "histogram_avg" if arguments == Bias::Low => {
            Bias::Neutral
        }
        "avg_over_time" | "quantile_over_time" | "last_over_time" | "present_over_time" | "ceil"
        | "floor" | "round" | "clamp" | "clamp_min" | "clamp_max" | "label_replace" | "label_join"
        | "sort" | "sort_desc" | "histogram_count" | "histogram_sum" | "scalar" | "vector" => arguments,
        name if name != "irate" && call.function.args.contains(&ValueType::Matrix) => Bias::Unknown,
        _ => arguments.undirected(),
    })
}

fn aggregate_bias(op: AggregateOp, argument: Bias) -> Bias {
    match op {
        AggregateOp::Sum | AggregateOp::Max | AggregateOp::Topk => argument.plus(Bias::Low),
        AggregateOp::Min | AggregateOp::Bottomk => argument.plus(Bias::High),
        AggregateOp::Count | AggregateOp::CountValues => Bias::Low,
        AggregateOp::Group => Bias::Neutral,
        AggregateOp::Avg | AggregateOp::Quantile | AggregateOp::Limitk | AggregateOp::LimitRatio => argument,
        AggregateOp::Stddev | AggregateOp::Stdvar => Bias::Unknown,
    }
}

/// Returns `None` if missing samples can add series to the result.
fn binary_bias(binary: &Binary, left: &Rewritten, right: &Rewritten) -> Option<Bias> {
    let (sum, difference) = (left.bias.plus(right.bias), left.bias.plus(right.bias.negated()));
    let is_negative = |side: &Expr| constant(side).is_some_and(|value| value < 0.0);
    let is_zero = constant(&binary.right) == Some(0.0);
    // Both sides of an error ratio lack the same samples.
    let is_ratio = right.bias == Bias::Low
        && matches!(left.bias, Bias::Low | Bias::Unknown)
        && left.windows == right.windows
        && (!left.windows.is_empty() || left.metrics == right.metrics);
    let kept = if binary.left.value_type() == ValueType::Scalar { right.bias } else { left.bias };
    Some(match binary.op {
        BinaryOp::Unless => return None,
        _ if binary.matching.fill != Fill::default() => return None,
        BinaryOp::And => left.bias,
        BinaryOp::Or if is_zero => left.bias.plus(Bias::Low),
        BinaryOp::Or => Bias::Unknown,
        BinaryOp::Multiply | BinaryOp::Divide if is_negative(&binary.left) || is_negative(&binary.right) => {
            sum.undirected()
        }
        BinaryOp::Divide if is_ratio => Bias::Neutral,
        BinaryOp::Add | BinaryOp::Multiply => sum,
        BinaryOp::Subtract | BinaryOp::Divide => difference,
        op if !op.is_comparison() || binary.return_bool => sum.undirected(),
        _ if difference == Bias::Neutral => kept,
        BinaryOp::Greater | BinaryOp::GreaterEqual if difference == Bias::Low => kept,
        BinaryOp::Less | BinaryOp::LessEqual if difference == Bias::High => kept,
        BinaryOp::NotEqual if difference == Bias::Low && is_zero => kept,
        _ => return None,
    })
}

/// The value of a number, of `vector(number)`, or of a product with 0.
fn constant(expr: &Expr) -> Option<f64> {
    match &expr.without_parens().kind {
        ExprKind::Number(number) => Some(number.value),
        ExprKind::Unary(UnaryOp::Minus, inner) => constant(inner).map(|value| -value),
        ExprKind::Call(call) if call.function.name == "vector" => constant(call.args.first()?),
        ExprKind::Binary(binary) if binary.op == BinaryOp::Multiply => {
            [&binary.left, &binary.right].into_iter().filter_map(constant).find(|value| *value == 0.0)
        }
        _ => None,
    }
}
