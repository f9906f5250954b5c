//! Finds the order in which recording rules must be backfilled, from their selectors.

use petgraph::algo::kosaraju_scc;
use petgraph::graph::DiGraph;
use saturn_aggregation::LOOKBACK_MS;
use saturn_model::{METRIC_NAME, Matcher};
use saturn_promql::ast::{DurationSetting, ExprKind};
use saturn_promql::{parse, quote};

use super::catch_up::RANGE_DEPENDENT_FUNCTIONS;
use super::group::{Rule, RuleGroup, RuleKind};

/// The result of a window of this length is misleading if its older part is missing.
const LONG_WINDOW_MS: i64 = 3_600_000;

/// The selectors of a query.
struct Inputs(Vec<Vec<Matcher>>);

impl Inputs {
    fn of<'a>(rules: impl IntoIterator<Item = &'a Rule>) -> Self {
        let mut all = Vec::new();
        for expr in rules.into_iter().filter_map(|rule| parse(&rule.query).ok()) {
            all.extend(expr.selectors().into_iter().map(<[Matcher]>::to_vec));
        }
        Self(all)
    }

    /// Whether a selector may match a series of a rule. Only its name and the labels that it sets are known.
    fn may_include(&self, group: &RuleGroup, rule: &Rule) -> bool {
        let may_match = |matcher: &Matcher| match matcher.name() {
            METRIC_NAME => matcher.matches(&rule.name),
            name => {
                let fixed = rule.labels.get(name).or_else(|| group.labels.get(name));
                fixed.is_none_or(|value| matcher.matches(value))
            }
        };
        self.0.iter().any(|matchers| matchers.iter().all(may_match))
    }
}

/// The samples that a selector reads for one evaluation.
struct Window {
    matchers: Vec<Matcher>,
    offset_ms: i64,
    range_ms: i64,
}

/// A query that has a result if each selector has a series at its offset.
fn presence_query<'a>(selectors: impl Iterator<Item = (&'a [Matcher], i64)>) -> String {
    let matcher =
        |matcher: &Matcher| format!("{}{}{}", quote(matcher.name()), matcher.op(), quote(matcher.value()));
    let mut terms = vec!["vector(1)".to_owned()];
    for (matchers, offset_ms) in selectors {
        let offset = if offset_ms == 0 { String::new() } else { format!(" offset {offset_ms}ms") };
        terms.push(format!("group({{{}}}{offset})", Vec::from_iter(matchers.iter().map(matcher)).join(",")));
    }
    terms.join(" and ")
}

impl Rule {
    /// A query that has a result while each selector of the rule has a series at the end of its window.
    pub fn input_query(&self) -> String {
        presence_query(self.windows().iter().map(|window| (&window.matchers[..], window.offset_ms)))
    }

    /// If the rule has long windows, a query that has a result while each of them has a series at its start.
    pub fn window_start_query(&self) -> Option<String> {
        let mut windows = self.windows();
        windows.retain(|window| window.range_ms >= LONG_WINDOW_MS);
        let starts = windows
            .iter()
            .map(|window| (&window.matchers[..], window.offset_ms + window.range_ms - LOOKBACK_MS));
        (!windows.is_empty()).then(|| presence_query(starts))
    }

    fn windows(&self) -> Vec<Window> {
        let ms = |duration: Option<&DurationSetting>| match duration {
            Some(DurationSetting::Fixed(ms)) => *ms,
            Some(DurationSetting::Computed(_)) | None => 0,
        };
        let Ok(expr) = parse(&self.query) else { return Vec::new() };
        let (mut windows, mut open) = (Vec::new(), vec![(&expr, 0, 0)]);
        while let Some((expr, offset_ms, range_ms)) = open.pop() {
            let (selector, time, range) = match &expr.kind {
                ExprKind::VectorSelector(selector) => (Some(selector), Some(&selector.time), None),
                ExprKind::MatrixSelector(matrix) => {
                    (Some(&matrix.selector), Some(&matrix.selector.time), Some(&matrix.range))
                }
                ExprKind::Subquery(subquery) => (None, Some(&subquery.time), Some(&subquery.range)),
                _ => (None, None, None),
            };
            let offset_ms = ms(time.and_then(|time| time.offset.as_ref())).saturating_add(offset_ms);
            let range_ms = ms(range).saturating_add(range_ms);
            windows.extend(selector.map(|own| Window {
                matchers: own.matchers.clone(),
                offset_ms,
                range_ms,
            }));
            open.extend(expr.children().into_iter().map(|child| (child, offset_ms, range_ms)));
        }
        windows
    }

    /// Whether the query gives other results in a range query than in instant queries.
    pub(crate) fn depends_on_query_range(&self) -> bool {
        RANGE_DEPENDENT_FUNCTIONS.iter().any(|word| self.query.contains(word))
    }
}

impl RuleGroup {
    /// The group's recording rules, in order.
    pub fn recording_rules(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(|rule| rule.kind == RuleKind::Recording)
    }

    /// The recording rules whose previous results the next evaluation may read: in the same rule, or in an earlier one.
    pub fn rules_with_feedback(&self) -> Vec<&Rule> {
        let mut read = Inputs(Vec::new());
        let is_read = |rule: &&Rule| {
            read.0.append(&mut Inputs::of([*rule]).0);
            read.may_include(self, rule)
        };
        self.recording_rules().filter(is_read).collect()
    }

    /// Whether a rule may read series of the metric that it records.
    pub fn reads_own_metric(&self, rule: &Rule) -> bool {
        Inputs::of([rule]).may_include(self, rule)
    }

    /// Whether each recording rule can be computed for a whole range before the next one.
    pub fn can_backfill_by_range(&self) -> bool {
        self.rules_with_feedback().is_empty() && !self.recording_rules().any(Rule::depends_on_query_range)
    }
}

/// Rules that are backfilled over the whole range before any others.
#[derive(Clone, Copy, Debug)]
pub struct BackfillPart<'a> {
    /// Their group.
    pub group: &'a RuleGroup,
    /// The position of one rule in the group, or `None` for all of its recording rules.
    pub rule: Option<usize>,
}

impl<'a> BackfillPart<'a> {
    /// The recording rules, in order.
    pub fn rules(self) -> impl Iterator<Item = &'a Rule> {
        let is_included = move |(position, rule): &(usize, &Rule)| {
            rule.kind == RuleKind::Recording && self.rule.is_none_or(|own| own == *position)
        };
        self.group.rules.iter().enumerate().filter(is_included).map(|(_, rule)| rule)
    }

    fn describe(self) -> String {
        match self.rule {
            Some(position) => format!("{} in group {}", self.group.rules[position].name, self.group.name),
            None => format!("group {}", self.group.name),
        }
    }
}

/// Orders the recording rules so that each comes after those whose series it reads. A group that must be evaluated step by
/// step stays whole.
///
/// # Errors
///
/// If rules of several groups form a cycle.
pub fn backfill_order(groups: &[RuleGroup]) -> Result<Vec<BackfillPart<'_>>, String> {
    let mut reads = DiGraph::<BackfillPart<'_>, ()>::new();
    for group in groups {
        if group.can_backfill_by_range() {
            let parts = (0..group.rules.len()).map(|position| BackfillPart { group, rule: Some(position) });
            parts.filter(|part| part.rules().next().is_some()).for_each(|part| _ = reads.add_node(part));
        } else {
            reads.add_node(BackfillPart { group, rule: None });
        }
    }

    for reader in reads.node_indices() {
        let inputs = Inputs::of(reads[reader].rules());
        for writer in reads.node_indices() {
            let part = reads[writer];
            if part.rules().any(|rule| inputs.may_include(part.group, rule)) {
                reads.add_edge(reader, writer, ());
            }
        }
    }

    // Each component comes after those that it has edges to.
    let mut ordered = Vec::new();
    for mut component in kosaraju_scc(&reads) {
        component.sort_unstable();
        if component.len() > 1 {
            let names = Vec::from_iter(component.iter().map(|node| reads[*node].describe()));
            return Err(format!("these rules read each other in a cycle: {}", names.join(", ")));
        }
        ordered.push(reads[component[0]]);
    }
    Ok(ordered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::parse_group;

    fn order(groups: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let parse =
            |(name, rules): &(&str, &str)| parse_group(&format!("{{name: {name}, rules: [{rules}]}}"));
        let groups = Vec::from_iter(groups.iter().map(|group| parse(group).expect("valid")));
        Ok(backfill_order(&groups)?.into_iter().map(BackfillPart::describe).collect())
    }

    #[test]
    fn rules_follow_those_that_their_selectors_match() {
        let ordered = order(&[
            ("all", r#"{record: all, expr: 'sum({__name__=~"share.*"})'}"#),
            ("base", "{record: base, expr: raw}, {alert: A, expr: all}, {record: share, expr: base / fleet}"),
            ("fleet", "{record: fleet, expr: sum(base)}"),
        ]);
        assert_eq!(
            ordered.expect("no cycle"),
            ["base in group base", "fleet in group fleet", "share in group base", "all in group all"]
        );
    }

    #[test]
    fn fixed_labels_tell_rules_of_one_metric_apart() {
        let ordered = order(&[
            ("sum", r#"{record: a, expr: 'sum(a{verb!="all"})', labels: {verb: all}}"#),
            ("part", "{record: a, expr: raw, labels: {verb: read}}"),
        ]);
        assert_eq!(ordered.expect("no cycle"), ["a in group part", "a in group sum"]);
    }

    #[test]
    fn a_group_that_reads_its_previous_results_stays_whole() {
        let rules = r#"{record: a, expr: '{__name__=~"b|c"}'}, {record: b, expr: raw}"#;
        assert_eq!(order(&[("g", rules)]).expect("no cycle"), ["group g"]);
    }

    #[test]
    fn a_cycle_between_groups_is_named() {
        let error = order(&[("one", "{record: a, expr: b}"), ("two", "{record: b, expr: a}")]);
        assert_eq!(
            error.expect_err("a cycle"),
            "these rules read each other in a cycle: a in group one, b in group two"
        );
    }
}
