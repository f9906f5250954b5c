//! The routing tree: matches alerts to routes and computes their group keys.

use std::collections::BTreeSet;

use saturn_promql::quote;

use super::config::{AlertmanagerConfig, Route};
use super::matchers::{LabelSet, Matcher, format_matchers};

/// All routes of a configuration, with inherited settings resolved. The root comes first.
#[derive(Clone, Debug)]
pub struct RouteTree {
    routes: Vec<RouteNode>,
}

/// A route with its inherited settings resolved.
#[derive(Clone, Debug)]
pub struct RouteNode {
    /// The matchers from the root to this route, such as `{}/{team="db"}`. Group keys start with it.
    pub key: String,
    /// Like `key`, but with the index of each route among its siblings, which makes it unique.
    pub id: String,
    /// The name of the receiver.
    pub receiver: String,
    /// The labels to group alerts by.
    pub group_by: BTreeSet<String>,
    /// Whether to group by all labels, so that each label set is its own group.
    pub group_by_all: bool,
    /// Delay before the first notification of a new group.
    pub group_wait_ms: i64,
    /// Interval between flushes of a group.
    pub group_interval_ms: i64,
    /// Time after which an unchanged notification is repeated.
    pub repeat_interval_ms: i64,
    /// Names of the time intervals during which the route is muted.
    pub mute_time_intervals: Vec<String>,
    /// Names of the time intervals outside of which the route is muted.
    pub active_time_intervals: Vec<String>,
    /// Labels that are passed to the receiver's templates.
    pub labels: LabelSet,
    matchers: Vec<Matcher>,
    continues: bool,
    children: Vec<usize>,
}

impl RouteTree {
    /// Builds the routing tree of a configuration.
    pub fn new(config: &AlertmanagerConfig) -> Self {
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
        for (index, child) in route.routes.iter().enumerate() {
            let matchers = format_matchers(&child.matchers);
            let (key, id) = (format!("{}/{matchers}", node.key), format!("{}/{matchers}/{index}", node.id));
            let child = self.add(child, &node, key, id);
            self.routes[at].children.push(child);
        }
        at
    }

    /// All routes, the root first.
    pub fn routes(&self) -> &[RouteNode] {
        &self.routes
    }

    /// Looks up a route by id.
    pub fn find(&self, id: &str) -> Option<&RouteNode> {
        self.routes.iter().find(|route| route.id == id)
    }

    /// Returns the routes that match an alert, in order. The root matches if no other route does.
    pub fn matching(&self, labels: &LabelSet) -> Vec<&RouteNode> {
        let mut found = Vec::new();
        self.collect(0, labels, &mut found);
        found
    }

    /// Adds the matching routes of the subtree at `at` to `found`. Returns whether there were any.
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
    /// The labels of the group that an alert with `labels` belongs to.
    pub fn group_labels(&self, labels: &LabelSet) -> LabelSet {
        let belongs = |name: &String| self.group_by_all || self.group_by.contains(name);
        labels
            .iter()
            .filter(|(name, _)| belongs(name))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }

    /// The group key that receivers see, such as `{}/{team="db"}:{alertname="X"}`.
    pub fn group_key(&self, group_labels: &LabelSet) -> String {
        format!("{}:{}", self.key, format_labels(group_labels))
    }
}

/// Formats labels as in a group key: `{a="1", b="2"}`.
pub fn format_labels(labels: &LabelSet) -> String {
    let pairs: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={}", quote(value))).collect();
    format!("{{{}}}", pairs.join(", "))
}
