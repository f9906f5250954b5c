//! Which routes an alert takes, and which group it joins there.

use std::collections::BTreeSet;

use saturn_promql::quote;

use super::config::{Config, Route};
use super::matchers::{LabelSet, Matcher, format_matchers};

/// The routes of a configuration with everything that they inherit, the root first.
#[derive(Clone, Debug)]
pub struct RouteTree {
    routes: Vec<RouteNode>,
}

/// A route with everything that it inherits.
#[derive(Clone, Debug)]
pub struct RouteNode {
    /// The matchers from the root to here, as the keys of groups begin: `{}/{team="db"}`.
    pub key: String,
    /// The same with the places of the routes: no other route has it.
    pub id: String,
    /// Who is notified.
    pub receiver: String,
    /// The labels that make a group.
    pub group_by: BTreeSet<String>,
    /// Whether each label set is a group of its own.
    pub group_by_all: bool,
    /// How long a new group waits.
    pub group_wait_ms: i64,
    /// How often a group is looked at.
    pub group_interval_ms: i64,
    /// How long nothing new stays unsaid.
    pub repeat_interval_ms: i64,
    /// Names of the times in which nothing is sent.
    pub mute_time_intervals: Vec<String>,
    /// Names of the times outside of which nothing is sent.
    pub active_time_intervals: Vec<String>,
    /// Labels for the templates of receivers.
    pub labels: LabelSet,
    matchers: Vec<Matcher>,
    continues: bool,
    children: Vec<usize>,
}

impl RouteTree {
    /// The routes of a configuration.
    pub fn new(config: &Config) -> Self {
        let defaults = RouteNode {
            key: String::new(),
            id: String::new(),
            receiver: String::new(),
            group_by: BTreeSet::new(),
            group_by_all: false,
            group_wait_ms: 30_000,
            group_interval_ms: 300_000,
            repeat_interval_ms: 4 * 3_600_000,
            mute_time_intervals: Vec::new(),
            active_time_intervals: Vec::new(),
            labels: LabelSet::new(),
            matchers: Vec::new(),
            continues: false,
            children: Vec::new(),
        };
        let mut tree = Self { routes: Vec::new() };
        tree.add(&config.route, &defaults, "{}".to_owned(), "{}".to_owned());
        tree
    }

    fn add(&mut self, route: &Route, parent: &RouteNode, key: String, id: String) -> usize {
        let mut node = parent.clone();
        (node.key, node.id) = (key, id);
        node.matchers.clone_from(&route.matchers);
        node.continues = route.continues;
        node.children.clear();
        if !route.receiver.is_empty() {
            node.receiver.clone_from(&route.receiver);
        }
        if let Some(group_by) = &route.group_by {
            node.group_by = group_by.iter().cloned().collect();
            node.group_by_all = false;
        } else if route.group_by_all {
            node.group_by_all = true;
        }
        node.group_wait_ms = route.group_wait_ms.unwrap_or(node.group_wait_ms);
        node.group_interval_ms = route.group_interval_ms.unwrap_or(node.group_interval_ms);
        node.repeat_interval_ms = route.repeat_interval_ms.unwrap_or(node.repeat_interval_ms);
        node.mute_time_intervals.clone_from(&route.mute_time_intervals);
        node.active_time_intervals.clone_from(&route.active_time_intervals);
        node.labels.extend(route.labels.clone());
        let at = self.routes.len();
        self.routes.push(node.clone());
        for (place, child) in route.routes.iter().enumerate() {
            let matchers = format_matchers(&child.matchers);
            let (key, id) = (format!("{}/{matchers}", node.key), format!("{}/{matchers}/{place}", node.id));
            let child = self.add(child, &node, key, id);
            self.routes[at].children.push(child);
        }
        at
    }

    /// All routes, the root first.
    pub fn routes(&self) -> &[RouteNode] {
        &self.routes
    }

    /// The route of this id.
    pub fn find(&self, id: &str) -> Option<&RouteNode> {
        self.routes.iter().find(|route| route.id == id)
    }

    /// The routes that an alert takes, in order; at least the root.
    pub fn matching(&self, labels: &LabelSet) -> Vec<&RouteNode> {
        let mut found = Vec::new();
        self.collect(0, labels, &mut found);
        found
    }

    /// Adds what matches at or below a route; whether anything does.
    fn collect<'a>(&'a self, at: usize, labels: &LabelSet, found: &mut Vec<&'a RouteNode>) -> bool {
        let node = &self.routes[at];
        if !node.matchers.iter().all(|matcher| matcher.matches(labels)) {
            return false;
        }
        let before = found.len();
        for child in &node.children {
            if self.collect(*child, labels, found) && !self.routes[*child].continues {
                break;
            }
        }
        if found.len() == before {
            found.push(node);
        }
        true
    }
}

impl RouteNode {
    /// The labels of the group that an alert joins.
    pub fn group_labels(&self, labels: &LabelSet) -> LabelSet {
        let belongs = |name: &String| self.group_by_all || self.group_by.contains(name);
        labels
            .iter()
            .filter(|(name, _)| belongs(name))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }

    /// The key of a group, by which receivers know it: `{}/{team="db"}:{alertname="X"}`.
    pub fn group_key(&self, group_labels: &LabelSet) -> String {
        format!("{}:{}", self.key, format_labels(group_labels))
    }
}

/// Writes labels as a group key has them: `{a="1", b="2"}`.
pub(crate) fn format_labels(labels: &LabelSet) -> String {
    let written: Vec<String> =
        labels.iter().map(|(name, value)| format!("{name}={}", quote(value))).collect();
    format!("{{{}}}", written.join(", "))
}
