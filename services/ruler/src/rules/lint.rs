//! Lints rules that are valid but probably do not do what their author intends.

use std::collections::BTreeSet;

use saturn_formats::yaml::tree::Position;
use saturn_model::{METRIC_NAME, MatchOp};
use saturn_promql::ast::{BinaryOp, Call, DurationSetting, Expr, ExprKind};
use saturn_promql::{format_duration, parse};
use serde::Serialize;

use super::group::{Rule, RuleGroup, RuleKind};

/// Functions that need at least two samples in their range.
const TWO_SAMPLE_FUNCTIONS: [&str; 7] =
    ["rate", "increase", "irate", "delta", "idelta", "deriv", "predict_linear"];
/// Maximum edit distance at which a metric name counts as a typo of a recorded name.
const TYPO_MAX: usize = 2;

/// A lint warning about a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LintWarning {
    /// The rule's position in its file.
    pub at: Position,
    /// The message, which names the rule and the problem.
    pub text: String,
}

/// A linter for rule groups, with the context that its checks need.
#[derive(Clone, Debug)]
pub struct RuleLinter<'a> {
    /// The scrape interval, which is also the evaluation interval of groups that do not set one.
    pub interval_ms: i64,
    /// The names of all recording rules, including those of other files.
    pub recorded: BTreeSet<&'a str>,
}

impl<'a> RuleLinter<'a> {
    /// Creates a linter that knows the recording rules of all `groups`.
    pub fn new(groups: impl IntoIterator<Item = &'a RuleGroup>, interval_ms: i64) -> Self {
        let rules = groups.into_iter().flat_map(|group| &group.rules);
        let recording = rules.filter(|rule| rule.kind == RuleKind::Recording);
        Self { interval_ms, recorded: recording.map(|rule| rule.name.as_str()).collect() }
    }

    /// Returns the warnings for the rules of a group.
    pub fn lint(&self, group: &RuleGroup) -> Vec<LintWarning> {
        let mut warnings = Vec::new();
        for (number, rule) in (1..).zip(&group.rules) {
            let head = format!("group {:?}, rule {number}, {:?}", group.name, rule.name);
            let found = check_alert(group, rule, group.interval_ms.unwrap_or(self.interval_ms)).into_iter();
            let texts = found.chain(parse(&rule.expr).map(|expr| self.check_expr(&expr)).unwrap_or_default());
            warnings.extend(texts.map(|text| LintWarning { at: rule.at, text: format!("{head}: {text}") }));
        }
        warnings
    }

    fn check_expr(&self, expr: &Expr) -> Vec<String> {
        let mut found = Vec::new();
        let matchers = expr.selectors().into_iter().flatten();
        let names = matchers.filter(|one| one.name() == METRIC_NAME && one.op() == MatchOp::Equal);
        found.extend(names.filter_map(|matcher| self.check_name(matcher.value())));
        let mut open = vec![expr];
        while let Some(expr) = open.pop() {
            if let ExprKind::Call(call) = &expr.kind {
                found.extend(self.check_range(call));
                found.extend(check_forecast(call));
            }
            open.extend(expr.children());
        }
        // Functions such as `anomaly_score` expand to a query that repeats their argument, which duplicates
        // warnings.
        let mut seen = BTreeSet::new();
        found.retain(|text| seen.insert(text.clone()));
        found
    }

    /// Checks for a misspelt recording rule name. By convention, only recorded metrics have colons in their
    /// names.
    fn check_name(&self, name: &str) -> Option<String> {
        if !name.contains(':') || self.recorded.contains(name) {
            return None;
        }
        let near = |other: &&&str| strsim::damerau_levenshtein(other, name) <= TYPO_MAX;
        let suggestion = self.recorded.iter().find(near)?;
        Some(format!("no rule records {name}; did you mean {suggestion}?"))
    }

    fn check_range(&self, call: &Call) -> Option<String> {
        let name = call.function.name;
        let range_ms = range_ms(call).filter(|_| TWO_SAMPLE_FUNCTIONS.contains(&name))?;
        (range_ms < 2 * self.interval_ms).then(|| {
            let (range, interval) = (format_duration(range_ms), format_duration(self.interval_ms));
            let wanted = format_duration(4 * self.interval_ms);
            format!(
                "{name} over {range} needs two samples, but at an interval of {interval} the range often \
                 contains only one; use {wanted} or more"
            )
        })
    }
}

/// Warns about templates that read external labels which their group does not have.
pub fn unset_external_labels(group: &RuleGroup) -> Vec<LintWarning> {
    let mut warnings = Vec::new();
    for (number, rule) in (1..).zip(&group.rules) {
        let RuleKind::Alerting(alerting) = &rule.kind else { continue };
        let templates =
            group.labels_of(rule).into_values().chain(alerting.annotations.values().map(String::as_str));

        for name in BTreeSet::from_iter(templates.flat_map(external_labels_in)) {
            let variable = match name {
                None if group.external_labels.is_empty() => "$externalLabels".to_owned(),
                Some(name) if !group.external_labels.contains_key(name) => format!("$externalLabels.{name}"),
                _ => continue,
            };
            let text = format!(
                "group {:?}, rule {number}, {:?}: {variable} is empty, unless the nodes set it with \
                 --alerting.external-labels; pass --external-label {}=VALUE",
                group.name,
                rule.name,
                name.unwrap_or("NAME")
            );
            warnings.push(LintWarning { at: rule.at, text });
        }
    }
    warnings
}

/// The external labels that a template reads. `None` stands for a use of all of them.
fn external_labels_in(template: &str) -> Vec<Option<&str>> {
    let mut names = Vec::new();
    for variable in ["$externalLabels", ".ExternalLabels"] {
        for rest in actions_of(template).flat_map(|action| action.split(variable).skip(1)) {
            names.push(match rest.strip_prefix('.') {
                Some(field) => field.split(|c: char| !c.is_alphanumeric() && c != '_').next(),
                // The argument of `index`.
                None => rest.trim_start().strip_prefix('"').and_then(|key| key.split('"').next()),
            });
        }
    }
    names
}

fn actions_of(template: &str) -> impl Iterator<Item = &str> {
    template.split("{{").skip(1).filter_map(|rest| Some(rest.split_once("}}")?.0))
}

fn check_alert(group: &RuleGroup, rule: &Rule, interval_ms: i64) -> Vec<String> {
    let RuleKind::Alerting(alerting) = &rule.kind else { return Vec::new() };
    let mut found = Vec::new();
    for (name, _) in group.labels_of(rule).into_iter().filter(|(_, text)| prints_value(text)) {
        let harm = if alerting.for_ms > 0 { " and restarts the `for` duration" } else { "" };
        found.push(format!(
            "label {name:?} contains the sample value, so each new value creates a new alert{harm}; use an \
             annotation"
        ));
    }
    if alerting.for_ms > 0 && alerting.for_ms < interval_ms {
        let (wanted, interval) = (format_duration(alerting.for_ms), format_duration(interval_ms));
        found.push(format!(
            "`for` is {wanted}, but the rule is evaluated every {interval}: the alert fires after {interval}"
        ));
    }
    found
}

/// Whether a template prints the sample's value. Conditions on the value are harmless, because they rarely
/// change the label.
fn prints_value(template: &str) -> bool {
    let mut printing = actions_of(template).filter(|action| {
        let first = action.trim_start_matches('-').split_whitespace().next().unwrap_or_default();
        !["if", "else", "with", "end"].contains(&first)
    });
    printing.any(|action| action.contains("$value") || action.contains(".Value"))
}

fn check_forecast(call: &Call) -> Option<String> {
    let [_, horizon] = call.args.as_slice() else { return None };
    let range_ms = range_ms(call).filter(|_| call.function.name == "predict_linear")?;
    let horizon_ms = constant(horizon)? * 1000.0;
    #[expect(clippy::cast_precision_loss, reason = "an approximate comparison")]
    let is_short = (range_ms as f64) < horizon_ms / 2.0;
    is_short.then(|| {
        let range = format_duration(range_ms);
        format!(
            "predict_linear extrapolates more than twice its range of {range}, which causes false alerts; \
             use a range of at least half the prediction horizon"
        )
    })
}

/// The duration of a call's range selector, if it is constant.
fn range_ms(call: &Call) -> Option<i64> {
    let range = call.args.iter().find_map(|arg| match &arg.without_parens().kind {
        ExprKind::MatrixSelector(matrix) => Some(&matrix.range),
        _ => None,
    });
    match range {
        Some(DurationSetting::Fixed(milliseconds)) => Some(*milliseconds),
        _ => None,
    }
}

/// Evaluates a constant expression such as `4 * 3600`.
fn constant(expr: &Expr) -> Option<f64> {
    match &expr.without_parens().kind {
        ExprKind::Number(number) => Some(number.value),
        ExprKind::Binary(binary) => {
            let (left, right) = (constant(&binary.left)?, constant(&binary.right)?);
            match binary.op {
                BinaryOp::Add => Some(left + right),
                BinaryOp::Subtract => Some(left - right),
                BinaryOp::Multiply => Some(left * right),
                BinaryOp::Divide => Some(left / right),
                _ => None,
            }
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::parse_rule_file;

    /// Returns the warnings for one rule, without the prefix that names the rule.
    fn warnings(rule: &str) -> Vec<String> {
        let text = format!(
            "groups:\n- name: g\n  interval: 1m\n  rules:\n  - {{record: 'job:errors:rate5m', expr: up}}\n  - {{{rule}}}\n"
        );
        let file = parse_rule_file(&text).expect("valid");
        let linter = RuleLinter::new(&file.groups, 15_000);
        let found = linter.lint(&file.groups[0]).into_iter();
        found.map(|warning| warning.text.rsplit_once("\": ").expect("a head").1.to_owned()).collect()
    }

    fn assert_warns(rule: &str, part: &str) {
        let found = warnings(rule);
        assert!(found.len() == 1 && found[0].contains(part), "{rule}: {found:?}");
    }

    #[test]
    fn warns_about_values_in_labels() {
        assert_warns("alert: A, expr: up, labels: {v: '{{ $value | humanize }}'}", "annotation");
        assert_warns(
            "alert: A, expr: up, for: 5m, labels: {v: '{{- .Value }}'}",
            "restarts the `for` duration",
        );
        let harmless = "alert: A, expr: up, labels: {v: '{{ if gt $value 5.0 }}page{{ end }}', w: $value}";
        assert_eq!(warnings(harmless), [""; 0]);
    }

    #[test]
    fn warns_about_unset_external_labels() {
        let unset = |labels: &str, action: &str| {
            let rule = format!("alert: A, expr: up, annotations: {{a: '{{{{ {action} }}}}'}}");
            let text = format!("groups: [{{name: g, external_labels: {{{labels}}}, rules: [{{{rule}}}]}}]");
            unset_external_labels(&parse_rule_file(&text).expect("valid").groups[0])
        };

        for action in
            ["$externalLabels.site", ".ExternalLabels.site | title", r#"index $externalLabels "site""#]
        {
            assert!(unset("", action)[0].text.contains("$externalLabels.site is empty"));
            assert_eq!(unset("site: eu", action), []);
        }
        assert!(unset("", "$externalLabels")[0].text.contains("$externalLabels is empty"));
    }

    #[test]
    fn warns_about_for_shorter_than_the_interval() {
        assert_warns("alert: A, expr: up, for: 30s", "fires after 1m");
        assert_eq!(warnings("alert: A, expr: up, for: 1m"), [""; 0]);
    }

    #[test]
    fn warns_about_misspelt_recording_rule_names() {
        assert_warns("alert: A, expr: 'job:error:rate5m > 1'", "did you mean job:errors:rate5m?");
        assert_eq!(warnings("alert: A, expr: 'job:errors:rate5m > job:latency:p99'"), [""; 0]);
    }

    #[test]
    fn warns_about_ranges_with_one_sample() {
        assert_warns("record: a, expr: 'sum(rate(x[20s]))'", "rate over 20s");
        assert_warns("alert: A, expr: 'anomaly_score(sum(rate(x[20s]))) > 1'", "rate over 20s");
        assert_eq!(warnings("record: a, expr: 'rate(x[30s]) + max_over_time(x[10s])'"), [""; 0]);
    }

    #[test]
    fn warns_about_forecasts_from_short_ranges() {
        assert_warns(
            "alert: A, expr: 'predict_linear(x[1h], 4 * 3600) < 0'",
            "at least half the prediction horizon",
        );
        assert_eq!(warnings("alert: A, expr: 'predict_linear(x[2h], 4 * 3600) < 0'"), [""; 0]);
    }
}
