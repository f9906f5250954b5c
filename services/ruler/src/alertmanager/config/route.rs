//! Configuration of routes and inhibition rules.

use std::collections::BTreeSet;

use saturn_formats::yaml::tree::Node;
use saturn_model::MatchOp;
use saturn_promql::quote;

use super::super::go_compat::compile_anchored;
use super::super::matchers::{LabelSet, Matcher, MatcherSyntax, parse_matchers};
use super::super::yaml::{Decoder, KeyStatus, Step};

/// A route as configured. Unset values are inherited from the parent route.
#[derive(Clone, Debug, Default)]
pub struct Route {
    /// The name of the receiver.
    pub receiver: String,
    /// The labels to group alerts by.
    pub group_by: Option<Vec<String>>,
    /// Whether to group by all labels, so that each label set is its own group.
    pub group_by_all: bool,
    /// The matchers that an alert must satisfy.
    pub matchers: Vec<Matcher>,
    /// Names of the time intervals during which the route is muted.
    pub mute_time_intervals: Vec<String>,
    /// Names of the time intervals outside of which the route is muted.
    pub active_time_intervals: Vec<String>,
    /// Whether matching continues with the following sibling routes.
    pub continues: bool,
    /// Delay before the first notification of a new group.
    pub group_wait_ms: Option<i64>,
    /// Interval between flushes of a group.
    pub group_interval_ms: Option<i64>,
    /// Time after which an unchanged notification is repeated.
    pub repeat_interval_ms: Option<i64>,
    /// Labels that are passed to the receiver's templates.
    pub labels: LabelSet,
    /// The child routes.
    pub routes: Vec<Route>,
}

impl Route {
    pub(super) fn decode(decoder: &mut Decoder, node: &Node) -> Result<Self, String> {
        let mut route = Self::default();
        let mut group_by = None;
        let mut deprecated = Vec::new();
        let complete = decoder.fields(node, "config.plain", |decoder, key, value| {
            match key {
                "receiver" => route.receiver = decoder.string(value),
                "group_by" if value.is_null() => {}
                "group_by" => group_by = Some(decoder.strings(value)?),
                "match" => deprecated.extend(equal_matchers(decoder, value)?),
                "match_re" => deprecated.extend(regex_matchers(decoder, value)?),
                "matchers" => route.matchers = matchers(decoder, value)?,
                "mute_time_intervals" => route.mute_time_intervals = decoder.strings(value)?,
                "active_time_intervals" => route.active_time_intervals = decoder.strings(value)?,
                "continue" => route.continues = decoder.bool(value),
                "labels" => route.labels = decoder.string_map(value)?,
                "routes" => route.routes = decoder.list(value, "[]*config.Route", Self::decode)?,
                "group_wait" => route.group_wait_ms = Some(decoder.duration_ms(value)?),
                "group_interval" => route.group_interval_ms = Some(decoder.duration_ms(value)?),
                "repeat_interval" => route.repeat_interval_ms = Some(decoder.duration_ms(value)?),
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete {
            check_names(&deprecated)?;
            route.set_group_by(group_by)?;
            route.check_intervals_not_zero()?;
        }
        route.matchers.extend(deprecated);
        route.matchers.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));
        Ok(route)
    }

    fn set_group_by(&mut self, configured: Option<Vec<String>>) -> Result<(), String> {
        let Some(names) = configured else {
            return Ok(());
        };
        self.group_by_all = names.iter().any(|name| name == "...");
        if let Some(name) = names.iter().find(|name| name.is_empty()) {
            return Err(format!("invalid label name {} in group_by list", quote(name)));
        }
        let names: Vec<String> = names.into_iter().filter(|name| name != "...").collect();
        if self.group_by_all && !names.is_empty() {
            return Err("cannot have wildcard group_by (`...`) and other labels at the same time".to_owned());
        }
        let mut seen = BTreeSet::new();
        if let Some(name) = names.iter().find(|name| !seen.insert(*name)) {
            return Err(format!("duplicated label {} in group_by", quote(name)));
        }
        self.group_by = (!self.group_by_all).then_some(names);
        Ok(())
    }

    fn check_intervals_not_zero(&self) -> Result<(), String> {
        let fields =
            [("group_interval", self.group_interval_ms), ("repeat_interval", self.repeat_interval_ms)];
        match fields.into_iter().find(|(_, value)| *value == Some(0)) {
            Some((name, _)) => Err(format!("{name} cannot be zero")),
            None => Ok(()),
        }
    }

    /// Checks the constraints that apply only to the root route.
    pub(super) fn check_root(&self) -> Result<(), String> {
        let fail = |text: &str| Err(text.to_owned());
        if self.receiver.is_empty() {
            return fail("root route must specify a default receiver");
        }
        if !self.matchers.is_empty() {
            return fail("root route must not have any matchers");
        }
        if !self.mute_time_intervals.is_empty() {
            return fail("root route must not have any mute time intervals");
        }
        if !self.active_time_intervals.is_empty() {
            return fail("root route must not have any active time intervals");
        }
        Ok(())
    }

    /// Runs `check` on each child route. After an error, `path` leads to the invalid route.
    fn check_children(
        &self,
        path: &mut Vec<Step>,
        check: impl Fn(&Self, &mut Vec<Step>) -> Result<(), String>,
    ) -> Result<(), String> {
        let depth = path.len();
        for (index, route) in self.routes.iter().enumerate() {
            path.extend([Step::key("routes"), Step::Index(index)]);
            check(route, path)?;
            path.truncate(depth);
        }
        Ok(())
    }

    pub(super) fn check_receivers(
        &self,
        names: &BTreeSet<String>,
        path: &mut Vec<Step>,
    ) -> Result<(), String> {
        self.check_children(path, |route, path| route.check_receivers(names, path))?;
        if self.receiver.is_empty() || names.contains(&self.receiver) {
            return Ok(());
        }
        path.push(Step::key("receiver"));
        Err(format!("undefined receiver {} used in route", quote(&self.receiver)))
    }

    pub(super) fn check_intervals(
        &self,
        names: &BTreeSet<String>,
        path: &mut Vec<Step>,
    ) -> Result<(), String> {
        self.check_children(path, |route, path| route.check_intervals(names, path))?;
        let mut used = self.active_time_intervals.iter().chain(&self.mute_time_intervals);
        match used.find(|name| !names.contains(*name)) {
            Some(name) => Err(format!("undefined time interval {} used in route", quote(name))),
            None => Ok(()),
        }
    }
}

/// An inhibition rule: firing source alerts suppress notifications for target alerts.
#[derive(Clone, Debug, Default)]
pub struct InhibitRule {
    /// The rule's name; may be empty.
    pub name: String,
    /// Matchers for the inhibiting alerts.
    pub source_matchers: Vec<Matcher>,
    /// Matchers for the inhibited alerts.
    pub target_matchers: Vec<Matcher>,
    /// Labels that must be equal in the source and target alerts.
    pub equal: Vec<String>,
}

impl InhibitRule {
    pub(super) fn decode(decoder: &mut Decoder, node: &Node) -> Result<Self, String> {
        let mut rule = Self::default();
        let mut deprecated = Vec::new();
        let complete = decoder.fields(node, "common.plain", |decoder, key, value| {
            match key {
                "name" => rule.name = decoder.string(value),
                "source_match" => deprecated
                    .extend(equal_matchers(decoder, value)?.into_iter().map(|matcher| (true, matcher))),
                "source_match_re" => {
                    deprecated
                        .extend(regex_matchers(decoder, value)?.into_iter().map(|matcher| (true, matcher)));
                }
                "source_matchers" => rule.source_matchers.extend(matchers(decoder, value)?),
                "target_match" => {
                    deprecated
                        .extend(equal_matchers(decoder, value)?.into_iter().map(|matcher| (false, matcher)));
                }
                "target_match_re" => {
                    deprecated
                        .extend(regex_matchers(decoder, value)?.into_iter().map(|matcher| (false, matcher)));
                }
                "target_matchers" => rule.target_matchers.extend(matchers(decoder, value)?),
                "equal" => rule.equal = decoder.strings(value)?,
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        if complete {
            check_names(deprecated.iter().map(|(_, matcher)| matcher))?;
            if let Some(name) = rule.equal.iter().find(|name| name.is_empty()) {
                return Err(format!("invalid label name {} in equal list", quote(name)));
            }
        }
        for (is_source, matcher) in deprecated {
            if is_source { &mut rule.source_matchers } else { &mut rule.target_matchers }.push(matcher);
        }
        Ok(rule)
    }
}

fn matchers(decoder: &mut Decoder, node: &Node) -> Result<Vec<Matcher>, String> {
    let mut matchers = Vec::new();
    for line in decoder.strings(node)? {
        let read = parse_matchers(&line, MatcherSyntax::Either)?;
        if parse_matchers(&line, MatcherSyntax::Utf8).as_ref() != Ok(&read) {
            let suggested: Vec<String> = read.iter().map(Matcher::to_string).collect();
            let warning = format!(
                "line {}: matcher {line:?} uses deprecated syntax: write {}",
                node.at.line,
                suggested.join(",")
            );
            decoder.warnings.push(warning);
        }
        matchers.extend(read);
    }
    Ok(matchers)
}

/// Decodes the deprecated `match` field.
fn equal_matchers(decoder: &mut Decoder, node: &Node) -> Result<Vec<Matcher>, String> {
    let pairs = decoder.string_map(node)?;
    pairs.into_iter().map(|(name, value)| Matcher::new(name, MatchOp::Equal, value)).collect()
}

/// Decodes the deprecated `match_re` field. Its patterns are anchored a second time, which is visible in
/// group keys.
fn regex_matchers(decoder: &mut Decoder, node: &Node) -> Result<Vec<Matcher>, String> {
    let pairs = decoder.string_map(node)?;
    let anchored = |(name, pattern): (String, String)| {
        compile_anchored(&pattern)?;
        Matcher::new(name, MatchOp::Regex, format!("^(?:{pattern})$"))
    };
    pairs.into_iter().map(anchored).collect()
}

/// Checks label names in the deprecated fields, which allow only the legacy Prometheus character set.
fn check_names<'a>(matchers: impl IntoIterator<Item = &'a Matcher>) -> Result<(), String> {
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    match matchers.into_iter().find(|matcher| !is_name(matcher.name())) {
        Some(matcher) => Err(format!("invalid label name {}", quote(matcher.name()))),
        None => Ok(()),
    }
}
